//! The files of one directory, as a function of a seed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const FILES_PER_DIRECTORY: u64 = 100;

/// Every file is a slice of these random bytes, from any offset. So the test, which is not optimized, computes
/// nothing for each byte, and misplaced data still differs from what belongs there.
static POOL: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut pool = vec![0; 64 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut pool);
    pool
});

/// A tree of files. Its names depend only on their number, so another seed overwrites all of them.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    pub seed: u64,
    pub files: u64,
    pub mean_bytes: u64,
}

pub struct Entry {
    /// Path below the tree's root.
    pub path: String,
    pub bytes: &'static [u8],
}

impl Content {
    pub fn entries(self) -> impl Iterator<Item = Entry> {
        let pool: &'static [u8] = POOL.as_slice();
        let mean = self.mean_bytes as usize;
        let mut random = SmallRng::seed_from_u64(self.seed);

        (0..self.files).map(move |index| {
            let length = random.random_range(mean / 2..=mean + mean / 2);
            let offset = random.random_range(0..=pool.len() - length);
            let path = format!("d{}/f{index}", index / FILES_PER_DIRECTORY);
            Entry { path, bytes: &pool[offset..offset + length] }
        })
    }

    pub fn total_bytes(self) -> u64 {
        self.entries().map(|entry| entry.bytes.len() as u64).sum()
    }

    /// Writes the files into an empty directory.
    pub fn write(self, root: &Path) -> Result<()> {
        for directory in 0..self.files.div_ceil(FILES_PER_DIRECTORY) {
            fs::create_dir(root.join(format!("d{directory}")))?;
        }
        for entry in self.entries() {
            fs::write(root.join(&entry.path), entry.bytes)?;
        }
        Ok(())
    }

    /// Fails unless `root` has exactly these files with these bytes.
    pub fn compare(self, root: &Path) -> Result<()> {
        let mut unexpected = list_files(root)?;

        for entry in self.entries() {
            let path = root.join(&entry.path);
            ensure!(unexpected.remove(&path), "{} is missing from its directory", path.display());

            let found = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            if found != entry.bytes {
                let equal =
                    found.iter().zip(entry.bytes).take_while(|(found, wanted)| found == wanted).count();
                bail!(
                    "{} differs from {self:?}: it has {} of {} bytes, and the first {equal} are right",
                    path.display(),
                    found.len(),
                    entry.bytes.len()
                );
            }
        }

        ensure!(unexpected.is_empty(), "files exist that the model lacks: {unexpected:?}");
        Ok(())
    }
}

/// Returns all files below `root`, except git's own.
pub fn list_files(root: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut directories = vec![root.to_path_buf()];

    while let Some(directory) = directories.pop() {
        for entry in
            fs::read_dir(&directory).with_context(|| format!("cannot list {}", directory.display()))?
        {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                files.insert(entry.path());
            } else if entry.file_name() != ".git" {
                directories.push(entry.path());
            }
        }
    }
    Ok(files)
}
