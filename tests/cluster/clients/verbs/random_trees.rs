//! Seeded trees for the tests that compare a command with the program whose syntax it has.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Few names, so that two trees and the patterns meet often.
const NAMES: [&str; 7] = ["a", "b", "ab", "A.log", "a.keep", ".h", "7 x"];
/// Ages in seconds, each just past a whole minute, so that none crosses the next one while two programs look at it.
const AGES: [i64; 5] = [601, 661, 36 * 3600 + 1, 60 * 3600 + 1, -3600];

/// Returns the seeds of a test: the first `usual` ones, or as `CAIRN_COMPARE_SEEDS=FROM..TO` says.
pub fn seeds(usual: u64) -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("CAIRN_COMPARE_SEEDS") else { return 0..usual };
    let (from, to) = text.split_once("..").expect("CAIRN_COMPARE_SEEDS=FROM..TO");
    from.parse().expect("a number")..to.parse().expect("a number")
}

pub fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("a choice")
}

/// Makes the tree of a seed, with files, links and directories. Ages count from `now`.
pub fn plant(root: &Path, seed: u64, now: SystemTime) {
    grow(root, &mut StdRng::seed_from_u64(seed), now, 0);
}

fn grow(directory: &Path, random: &mut StdRng, now: SystemTime, depth: u32) {
    fs::create_dir_all(directory).unwrap();
    for name in NAMES {
        if !random.random_ratio(if depth == 0 { 5 } else { 2 }, 7) {
            continue;
        }
        let path = directory.join(name);
        match random.random_range(0..7) {
            0..3 if depth < 3 => grow(&path, random, now, depth + 1),
            3 => symlink(pick(random, &["a", "b", "../a", "nowhere"]), &path).unwrap(),
            _ => {
                fs::write(&path, vec![pick(random, b"xy"); pick(random, &[0, 1, 1, 513])]).unwrap();
                finish(&path, pick(random, &[0o600, 0o640, 0o644, 0o755]), random, now);
            }
        }
    }
    finish(directory, pick(random, &[0o700, 0o750, 0o755]), random, now);
}

fn finish(path: &Path, mode: u32, random: &mut StdRng, now: SystemTime) {
    let age = pick(random, &AGES);
    let span = Duration::from_secs(age.unsigned_abs());
    File::open(path).unwrap().set_modified(if age < 0 { now + span } else { now - span }).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Describes each entry of a local tree, by its path below the root.
pub fn described(root: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut waiting = vec![root.to_path_buf()];
    while let Some(path) = waiting.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        let description = if metadata.is_symlink() {
            format!("link to {}", path.read_link().unwrap().display())
        } else if metadata.is_dir() {
            waiting.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            format!("directory {:o}", metadata.mode())
        } else {
            let content = fs::read(&path).unwrap();
            format!(
                "file {:o}, {} times {:?}, of {}",
                metadata.mode(),
                content.len(),
                content.first(),
                metadata.mtime()
            )
        };
        found.insert(path.strip_prefix(root).unwrap().to_str().unwrap().to_owned(), description);
    }
    found
}
