//! Two copiers sync a tree into the cluster and two out of it, while a program changes the tree and copiers are killed.
//! No copy ever has content that its name never had.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_engine::filesystem::is_draft_name;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::random_trees::{pick, seeds};
use super::small;
use crate::support::{Killed, digests, text};

/// Changes a tree, each time in one system call, and remembers what each name has held.
struct Writer {
    root: PathBuf,
    random: StdRng,
    /// The length of a large file.
    large: usize,
    changes: usize,
    /// The digests of the present files.
    files: BTreeMap<PathBuf, String>,
    history: HashSet<(PathBuf, String)>,
}

impl Writer {
    fn name(&mut self) -> PathBuf {
        let directory = Path::new(pick(&mut self.random, &["", "a", "a/b"]));
        fs::create_dir_all(self.root.join(directory)).unwrap();
        directory.join(self.random.random_range(0..6).to_string())
    }

    fn note(&mut self, name: PathBuf, digest: String) {
        self.files.insert(name.clone(), digest.clone());
        self.history.insert((name, digest));
    }

    fn content(&mut self, name: PathBuf, length: usize) -> Vec<u8> {
        let content = (self.changes as u64).to_le_bytes().repeat(length / 8);
        self.note(name, blake3::hash(&content).to_hex().to_string());
        content
    }

    fn change(&mut self) {
        self.changes += 1;
        let name = self.name();
        let path = self.root.join(&name);
        match (self.files.contains_key(&name), self.random.random_range(0..40)) {
            (true, 0..16) => {
                let content = self.content(name, path.metadata().unwrap().len() as usize);
                File::options().write(true).open(path).unwrap().write_all_at(&content, 0).unwrap();
            }
            (true, 16..24) => {
                let (other, digest) = (self.name(), self.files.remove(&name).unwrap());
                fs::rename(path, self.root.join(&other)).unwrap();
                self.note(other, digest);
            }
            (true, 24..30) => {
                fs::remove_file(path).unwrap();
                self.files.remove(&name);
            }
            (true, 30) if name.starts_with("a") => {
                fs::remove_dir_all(self.root.join("a")).unwrap();
                self.files.retain(|name, _| !name.starts_with("a"));
            }
            _ => {
                // Size and time could not tell two files apart that were written in one tick of the clock.
                let base =
                    if name == Path::new("0") { self.large } else { pick(&mut self.random, &[0, 200_000]) };
                let new = self.root.with_extension("new");
                fs::write(&new, self.content(name, base + 8 * self.changes)).unwrap();
                fs::rename(new, path).unwrap();
            }
        }
    }

    fn check(&self, copy: &Path, case: &str) {
        for version in digests(copy) {
            let is_draft = is_draft_name(version.0.file_name().unwrap().as_encoded_bytes());
            assert!(
                is_draft || self.history.contains(&version),
                "{case}: {version:?} in {copy:?} never existed"
            );
        }
    }
}

fn sync_while_busy(seed: u64, rounds: usize) {
    let cluster = small();
    let [tree, back, seen] = ["tree", "back", "seen"].map(|name| cluster.scratch(name));
    let (files, history) = Default::default();
    let mut writer = Writer {
        root: tree.clone(),
        random: StdRng::seed_from_u64(seed),
        large: 9 << 20,
        changes: 0,
        files,
        history,
    };
    (0..40).for_each(|_| writer.change());
    let lines = [[text(&tree), "cairn:/t"], ["cairn:/t", text(&back)]]
        .map(|[from, to]| ["sync", "-q", "--delete", "--force", from, to]);
    lines.iter().for_each(|line| drop(cluster.ok(line)));
    for round in 1..=rounds {
        let case = format!("seed {seed}, round {round}");
        // Now and then, a file is large enough to be continued.
        writer.large = if round % 20 == 0 { 64 << 20 } else { 9 << 20 };
        let mut copiers = [0, 1, 0, 1].map(|line| Killed(cluster.spawn(&lines[line])));
        for _ in 0..20 {
            writer.change();
            std::thread::sleep(Duration::from_millis(writer.random.random_range(0..30)));
            if let Some(copier) = copiers.get_mut(writer.random.random_range(0..40)) {
                copier.0.kill().unwrap();
            }
        }
        for Killed(copier) in &mut copiers {
            let said = std::io::read_to_string(copier.stderr.take().unwrap()).unwrap();
            // One copier may remove the directory that another one is filling.
            let code = copier.wait().unwrap().code();
            assert!(matches!(code, None | Some(0 | 1 | 24)) && !said.contains("panicked"), "{case}: {said}");
        }
        // The last request of a killed copier may still arrive.
        let got = cluster.run(&["get", "/t", text(&seen)]);
        assert!(matches!(got.status.code(), Some(0 | 24)), "{case}: {got:?}");
        writer.check(&seen, &case);
        writer.check(&back, &case);
        fs::remove_dir_all(&seen).unwrap();
    }
    for line in lines {
        cluster.ok(&line);
        cluster.ok(&["verify", "--times", line[4], line[5]]);
    }
    assert_eq!(digests(&back), writer.files, "seed {seed}");
    assert_eq!(cluster.ok(&["find", "/t", "-name", ".*"]), "", "seed {seed}: drafts are swept");
}

#[test]
fn each_copy_is_a_version_that_existed() {
    seeds(1).for_each(|seed| sync_while_busy(seed, 4));
}

#[test]
#[ignore = "long: `just verify-all` runs it"]
fn that_holds_for_200_rounds() {
    seeds(1).for_each(|seed| sync_while_busy(seed, 200));
}
