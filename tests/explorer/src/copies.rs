//! Two copiers sync a tree into the cluster and two out of it, while a program changes the tree and copiers are killed.
//! No copy ever has content that its name never had, and a last quiet run verifies.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use cairn_engine::filesystem::is_draft_name;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Cluster, Settings};
use crate::finding::Finding;
use crate::site::Site;

/// A content: a number that is repeated up to a length. `None`: any other content.
type Version = Option<(u64, usize)>;

/// Where the tree is that the program changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// On the local disk.
    Disk,
    /// On a mount; the copiers read it from the cluster.
    Mount,
}

/// Changes a tree, and remembers what each name has held.
struct Writer {
    origin: Origin,
    root: PathBuf,
    random: StdRng,
    /// The length of a large file.
    large: usize,
    changes: usize,
    files: BTreeMap<PathBuf, Version>,
    history: HashSet<(PathBuf, Version)>,
}

impl Writer {
    fn name(&mut self) -> Result<PathBuf> {
        let directory = Path::new(["", "a", "a/b"][self.random.random_range(0..3)]);
        fs::create_dir_all(self.root.join(directory))?;
        Ok(directory.join(self.random.random_range(0..6).to_string()))
    }

    fn note(&mut self, name: PathBuf, version: Version) {
        self.files.insert(name.clone(), version);
        self.history.insert((name, version));
    }

    fn content(&mut self, name: PathBuf, length: usize) -> Vec<u8> {
        self.note(name, Some((self.changes as u64, length)));
        (self.changes as u64).to_le_bytes().repeat(length / 8)
    }

    fn pause(&mut self) {
        sleep(Duration::from_millis(self.random.random_range(0..30)));
    }

    fn overwrite(&mut self, path: &Path, content: &[u8]) -> Result<()> {
        let (file, mut at) = (File::options().write(true).open(path)?, 0);
        if self.origin == Origin::Mount {
            // Where the kernel may split a write.
            at = content.len() / 8192 * 4096;
            file.write_all_at(&content[..at], 0)?;
            // The close of a reader commits that half.
            File::open(path)?;
            self.pause();
        }
        file.write_all_at(&content[at..], at as u64)
    }

    fn change(&mut self) -> Result<()> {
        self.changes += 1;
        let name = self.name()?;
        let path = self.root.join(&name);
        match (self.files.contains_key(&name), self.random.random_range(0..40)) {
            (true, 0..16) => {
                let content = self.content(name, path.metadata()?.len() as usize);
                self.overwrite(&path, &content)
            }
            (true, 16..24) => {
                let (other, version) = (self.name()?, self.files.remove(&name).flatten());
                self.note(other.clone(), version);
                fs::rename(path, self.root.join(other))
            }
            (true, 24..30) => {
                self.files.remove(&name);
                fs::remove_file(path)
            }
            (true, 30) if name.starts_with("a") => {
                self.files.retain(|name, _| !name.starts_with("a"));
                fs::remove_dir_all(self.root.join("a"))
            }
            _ => {
                // Size and time could not tell two files apart that were written in one tick of the clock.
                let base = if name == Path::new("0") {
                    self.large
                } else {
                    200_000 * self.random.random_range(0..2_usize)
                };
                let new = self.root.with_extension("new");
                fs::write(&new, self.content(name, base + 8 * self.changes))?;
                fs::rename(new, path)
            }
        }
    }

    fn check(&self, copy: &Path) -> Result<()> {
        let is_draft = |path: &Path| is_draft_name(path.file_name().unwrap_or_default().as_encoded_bytes());
        match versions(copy)?.into_iter().find(|found| !is_draft(&found.0) && !self.history.contains(found)) {
            Some(found) => Err(Error::other(format!("{found:?} in {} never existed", copy.display()))),
            None => Ok(()),
        }
    }
}

/// Returns the files of a tree by their paths below it.
fn versions(root: &Path) -> Result<BTreeMap<PathBuf, Version>> {
    let (mut found, mut waiting) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let path = directory.join(entry?.file_name());
            if root.join(&path).is_dir() {
                waiting.push(path);
                continue;
            }
            let bytes = fs::read(root.join(&path))?;
            let number = bytes.first_chunk().filter(|_| bytes.starts_with(&bytes[8..]));
            found.insert(path, number.map(|number| (u64::from_le_bytes(*number), bytes.len())));
        }
    }
    Ok(found)
}

/// A cluster for copiers. Dropping it removes its processes, mounts and files.
pub struct Copies(Cluster);

impl Copies {
    /// Starts a cluster.
    pub fn start(settings: Settings) -> Result<Copies> {
        Cluster::start(settings, 1).map(Copies)
    }

    /// Syncs a new tree in so many rounds, each with 20 changes and four copiers.
    pub fn run(&mut self, origin: Origin, seed: u64, rounds: usize) -> Result<Option<Finding>> {
        let scratch = tempfile::tempdir_in(self.0.scratch())?;
        let mounts = self.0.begin(&Vec::from_iter((origin == Origin::Mount).then(|| "defaults".into())))?;
        let work = scratch.path().file_name().unwrap_or_default();
        let mounted = mounts.first().and_then(|top| top.ancestors().nth(2)).map(|point| point.join(work));
        let root = mounted.as_deref().unwrap_or(scratch.path()).join("tree");
        let (random, (files, history)) = (StdRng::seed_from_u64(seed), Default::default());
        let mut writer = Writer { origin, root, random, large: 9 << 20, changes: 0, files, history };
        let remote = format!("cairn:/{}", work.display());
        let failure = self.sync(&mut writer, scratch.path(), &remote, rounds).err();
        let logged = self.0.end().into_iter().next();
        self.0.output(&["rm", "-rf", "--skip-trash", &remote])?;
        let detail = failure.map(|error| format!("{origin:?}, after {} changes: {error}", writer.changes));
        Ok(detail.map(|detail| Finding::new("copy", "sync", detail)).or(logged))
    }

    fn sync(&self, writer: &mut Writer, local: &Path, remote: &str, rounds: usize) -> Result<()> {
        let [on_disk, back, seen] =
            ["tree", "back", "seen"].map(|name| local.join(name).display().to_string());
        let tree = if writer.origin == Origin::Mount { format!("{remote}/tree") } else { on_disk };
        let copy = format!("{remote}/copy");
        // Only a copy out of the cluster reads what a mount writes; the other one shares it.
        let fetched = if writer.origin == Origin::Mount { &tree } else { &copy };
        let lines = [[&tree, &copy], [fetched, &back]]
            .map(|[from, to]| ["sync", "-q", "--delete", "--force", from.as_str(), to.as_str()]);
        (0..40).try_for_each(|_| writer.change())?;
        lines.iter().try_for_each(|line| self.0.output(line).map(drop))?;
        for round in 1..=rounds {
            // Now and then, a file is large enough to be continued.
            writer.large = if round % 20 == 0 { 64 << 20 } else { 9 << 20 };
            self.round(writer, &lines)?;
            // The last request of a killed copier may still arrive.
            let got = self.0.command(&["get", &copy, &seen]).output()?;
            if !matches!(got.status.code(), Some(0 | 24)) {
                return Err(Error::other(format!("{got:?}")));
            }
            writer.check(seen.as_ref())?;
            writer.check(back.as_ref())?;
            fs::remove_dir_all(&seen)?;
        }
        for line in lines {
            self.0.output(&line)?;
            self.0.output(&["verify", "--times", line[4], line[5]])?;
        }
        let (found, drafts) = (versions(back.as_ref())?, self.0.output(&["find", &copy, "-draft"])?);
        if found != writer.files || !drafts.is_empty() {
            return Err(Error::other(format!(
                "{found:?} in the place of {:?}; drafts: {}",
                writer.files,
                drafts.escape_ascii()
            )));
        }
        Ok(())
    }

    fn round(&self, writer: &mut Writer, lines: &[[&str; 6]]) -> Result<()> {
        let start = |line: &[&str; 6]| self.0.command(line).stderr(Stdio::piped()).spawn();
        let mut copiers = lines.iter().chain(lines).map(start).collect::<Result<Vec<_>>>()?;
        let mut result = (0..20).try_for_each(|_| {
            writer.change()?;
            writer.pause();
            copiers.get_mut(writer.random.random_range(0..40_usize)).map_or(Ok(()), |copier| copier.kill())
        });
        for copier in copiers {
            let output = copier.wait_with_output()?;
            // One copier may remove the directory that another one is filling.
            let is_expected = matches!(output.status.code(), None | Some(0 | 1 | 23 | 24));
            if !is_expected || String::from_utf8_lossy(&output.stderr).contains("panicked") {
                result = Err(Error::other(format!("{output:?}")));
            }
        }
        result
    }
}
