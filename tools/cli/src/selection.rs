//! The local clusters of this user, and the selected one, which commands without a configuration use.
//!
//! `cairn cluster` writes these files; this module only reads them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::config::ConfigDirs;

/// The file that makes a directory a cluster's.
pub const CLUSTER_FILE: &str = "cluster.json";

/// Whether there is a cluster in `dir`, running or not.
pub fn has_cluster(dir: &Path) -> bool {
    dir.join(CLUSTER_FILE).exists()
}

/// Returns the directory of the cluster that a file of the user's state names in its first line.
pub fn named_in(file: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().next().filter(|line| !line.is_empty()).map(PathBuf::from)
}

/// Returns the directory of the selected cluster. It stays selected after its removal: otherwise a second
/// `cairn cluster rm` would delete another cluster.
pub fn selected(dirs: &ConfigDirs) -> Option<PathBuf> {
    [dirs.last(), dirs.current()].into_iter().flatten().find_map(|file| named_in(&file))
}

/// Returns the directory for a cluster of which none is given.
pub fn default_dir(dirs: &ConfigDirs) -> Option<PathBuf> {
    dirs.data_home.as_ref().map(|data| data.join("cairn/cluster"))
}

/// Returns the directories of all clusters that this user has started and not removed.
pub fn known(dirs: &ConfigDirs) -> Vec<PathBuf> {
    let registered = dirs.clusters().and_then(|dir| fs::read_dir(dir).ok());
    let registered = registered.into_iter().flatten().flatten().filter_map(|entry| named_in(&entry.path()));
    let others = [selected(dirs), dirs.current().and_then(|file| named_in(&file)), default_dir(dirs)];
    let found = registered.chain(others.into_iter().flatten()).filter(|dir| has_cluster(dir));
    let found: BTreeSet<PathBuf> = found.filter_map(|dir| dir.canonicalize().ok()).collect();
    found.into_iter().collect()
}

/// Returns the next step for a user whose cluster in `dir` does not exist.
pub fn remedy_for_missing(dir: &Path, dirs: &ConfigDirs) -> String {
    match known(dirs).is_empty() {
        true => format!("there is no cluster in {}; `cairn cluster up` makes one", dir.display()),
        false => format!(
            "there is no cluster in {}; `cairn cluster ls` lists the others, and `cairn cluster use DIR` selects one",
            dir.display()
        ),
    }
}

/// Returns why a command without a configuration finds no running cluster, if this user has local clusters.
pub fn why_none_runs(dirs: &ConfigDirs) -> Option<String> {
    let selected = selected(dirs)?;
    if has_cluster(&selected) {
        let dir = selected.display();
        return Some(format!(
            "the cluster in {dir} is stopped; `cairn cluster up` starts it, and `cairn cluster ls` lists all"
        ));
    }
    (!known(dirs).is_empty()).then(|| remedy_for_missing(&selected, dirs))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn a_removed_cluster_stays_selected_and_no_other_takes_its_place() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path().canonicalize().unwrap();
        let dirs = ConfigDirs {
            state_home: Some(home.join("state")),
            data_home: Some(home.join("data")),
            ..ConfigDirs::default()
        };
        assert_eq!((selected(&dirs), why_none_runs(&dirs)), (None, None));
        let first = default_dir(&dirs).unwrap();
        let second = home.join("second");
        for dir in [&first, &second] {
            write(&dir.join(CLUSTER_FILE), "{}");
        }
        write(&dirs.last().unwrap(), &format!("{}\n", second.display()));
        write(&dirs.clusters().unwrap().join("1"), &format!("{}\n", second.display()));
        assert_eq!(known(&dirs), [first.clone(), second.clone()]);
        assert!(why_none_runs(&dirs).unwrap().contains("is stopped"));
        fs::remove_dir_all(&second).unwrap();
        assert_eq!(selected(&dirs), Some(second.clone()));
        assert_eq!(known(&dirs), [first]);
        assert!(why_none_runs(&dirs).unwrap().contains("cluster use"));
    }
}
