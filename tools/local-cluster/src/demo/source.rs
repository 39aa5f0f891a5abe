//! The local files that the demo copies, with digests to verify them later.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail};
use cairn_cli::config::env_path;
use cairn_proto::sort::SharedSort;

/// A file to be copied.
#[derive(Debug, Clone)]
pub struct Sample {
    /// Path below the source.
    pub path: PathBuf,
    /// Size in bytes.
    pub size: u64,
    /// Digest of the content.
    pub digest: blake3::Hash,
}

/// The files, and the directories they need.
#[derive(Debug, Default)]
pub struct Source {
    /// Directory that contains them.
    pub root: PathBuf,
    /// The files.
    pub files: Vec<Sample>,
    /// Parents before children.
    pub directories: BTreeSet<PathBuf>,
    /// Bytes of all files.
    pub bytes: u64,
}

/// Maximum size of a small file in bytes.
const SMALL: u64 = 1 << 20;
/// Maximum number of files that are listed, however large the tree is.
const SEEN: usize = 200_000;

/// Limits of the selection.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Maximum number of files.
    pub files: usize,
    /// Maximum number of bytes.
    pub bytes: u64,
}

/// Trees that exist on machines where only the program was installed.
const SYSTEM: [&str; 2] = ["/usr/lib", "/usr/share"];

/// Returns a tree with many files: the Rust toolchain, else downloaded crates, else programs of the system.
pub fn default_root() -> Result<PathBuf> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let printed =
        Command::new(rustc).args(["--print", "sysroot"]).output().ok().filter(|it| it.status.success());
    let toolchain = printed.map(|it| PathBuf::from(String::from_utf8_lossy(&it.stdout).trim()));
    let cargo = env_path("CARGO_HOME").or_else(|| Some(env_path("HOME")?.join(".cargo")));
    let mut trees = toolchain
        .into_iter()
        .chain(cargo.map(|cargo| cargo.join("registry")))
        .chain(SYSTEM.map(PathBuf::from));
    trees.find(|path| path.is_dir()).context("found no tree to copy; give one with --source DIR")
}

/// Chooses files below `root` within `bounds` and hashes them.
pub fn survey(root: &Path, bounds: Bounds) -> Result<Source> {
    let root = root.canonicalize().with_context(|| format!("cannot read {}", root.display()))?;
    let chosen = if root.is_file() {
        if root.metadata()?.len() > bounds.bytes {
            bail!(
                "{} is larger than the {} bytes that --bytes and the free space allow",
                root.display(),
                bounds.bytes
            );
        }
        vec![root.file_name().map(PathBuf::from).unwrap_or_default()]
    } else {
        choose(&root, bounds)?
    };
    let base = if root.is_file() { root.parent().unwrap_or(&root).to_path_buf() } else { root };
    let mut files = hash_all(&base, &chosen)?;
    files.shared_sort_by(|a, b| a.path.cmp(&b.path));
    let mut directories = BTreeSet::new();
    for file in &files {
        let above = file.path.ancestors().skip(1).filter(|path| !path.as_os_str().is_empty());
        directories.extend(above.map(Path::to_path_buf));
    }
    let bytes = files.iter().map(|file| file.size).sum();
    Ok(Source { root: base, files, directories, bytes })
}

/// Selects many small files and the largest that fit. Small ones get at most half of the bytes and nine
/// tenths of the files before the large ones are selected.
fn choose(root: &Path, bounds: Bounds) -> Result<Vec<PathBuf>> {
    let (small, mut large): (Vec<_>, Vec<_>) = list(root).into_iter().partition(|&(_, size)| size <= SMALL);
    large.shared_sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    let mut chosen = Vec::new();
    let mut left = bounds;
    let first = Bounds { files: bounds.files - bounds.files / 10, bytes: bounds.bytes / 2 };
    let small = take(small, first, &mut left, &mut chosen);
    let now = left;
    take(large, now, &mut left, &mut chosen);
    let now = left;
    take(small, now, &mut left, &mut chosen);
    if chosen.is_empty() {
        bail!("there are no files below {} that fit in {} bytes", root.display(), bounds.bytes);
    }
    Ok(chosen)
}

/// Moves files to `chosen` as long as they fit `within`, and subtracts them from `left`. Returns the others.
fn take(
    files: Vec<(PathBuf, u64)>,
    mut within: Bounds,
    left: &mut Bounds,
    chosen: &mut Vec<PathBuf>,
) -> Vec<(PathBuf, u64)> {
    let mut others = Vec::new();
    for (path, size) in files {
        if size > within.bytes || within.files == 0 {
            others.push((path, size));
            continue;
        }
        for bounds in [&mut within, &mut *left] {
            bounds.bytes = bounds.bytes.saturating_sub(size);
            bounds.files = bounds.files.saturating_sub(1);
        }
        chosen.push(path);
    }
    others
}

/// Returns the files below `root` with their sizes, in the order of their names.
fn list(root: &Path) -> Vec<(PathBuf, u64)> {
    let files = cairn_transfer::local::files(root).take(SEEN);
    files.filter_map(|(path, it)| Some((path.strip_prefix(root).ok()?.into(), it.len()))).collect()
}

fn hash_all(root: &Path, paths: &[PathBuf]) -> Result<Vec<Sample>> {
    let next = AtomicUsize::new(0);
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let hash_some = || {
        let mut samples = Vec::new();
        while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
            let full = root.join(path);
            // Files that cannot be read are left out.
            let mut hasher = blake3::Hasher::new();
            if fs::File::open(&full).and_then(|file| hasher.update_reader(file).map(drop)).is_ok() {
                samples.push(Sample { path: path.clone(), size: hasher.count(), digest: hasher.finalize() });
            }
        }
        samples
    };
    let samples: Vec<Sample> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(hash_some)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap_or_default()).collect()
    });
    if samples.is_empty() {
        bail!("no file below {} can be read", root.display());
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_stays_within_its_bounds() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        for (name, size) in [("1", 10), ("a/2", 3 << 20), ("a/b/3", 20), ("a/b/4", 30)] {
            fs::write(dir.path().join(name), vec![7; size]).unwrap();
        }
        let chosen = |files, bytes| {
            let source = survey(dir.path(), Bounds { files, bytes }).unwrap();
            let names: Vec<String> =
                source.files.iter().map(|file| file.path.display().to_string()).collect();
            (names.join(" "), source.bytes)
        };
        assert_eq!(chosen(10, 4 << 20), ("1 a/2 a/b/3 a/b/4".into(), (3 << 20) + 60));
        assert_eq!(chosen(10, 100), ("1 a/b/3 a/b/4".into(), 60));
        assert_eq!(chosen(1, 100), ("1".into(), 10));
        let source = survey(dir.path(), Bounds { files: 10, bytes: 100 }).unwrap();
        assert_eq!(source.files[0].digest, blake3::hash(&[7; 10]));
        let directories: Vec<&str> = source.directories.iter().filter_map(|path| path.to_str()).collect();
        assert_eq!(directories, ["a", "a/b"]);
        assert!(survey(&dir.path().join("none"), Bounds { files: 1, bytes: 1 }).is_err());
    }
}
