//! The names under which programs have lately reached inodes. Messages about uncommitted files need them when no namenode answers.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Maximum number of inodes in a generation, of which there are two.
const MAX_INODES: usize = 28_000;
/// Maximum number of names in a path. Renames by other clients can make old names form a cycle.
const MAX_DEPTH: usize = 256;

/// The directory and the name of each inode.
type Generation = HashMap<u64, (u64, Box<[u8]>)>;

/// The last known paths in one mount.
pub(crate) struct LastPaths {
    root: u64,
    /// The young one first.
    generations: Mutex<[Generation; 2]>,
}

impl LastPaths {
    pub(crate) fn new(root: u64) -> LastPaths {
        LastPaths { root, generations: Mutex::default() }
    }

    pub(crate) fn record(&self, inode: u64, parent: u64, name: &[u8]) {
        let [young, old] = &mut *self.generations.lock();
        if matches!(name, b"." | b"..")
            || young.get(&inode).is_some_and(|known| known.0 == parent && *known.1 == *name)
        {
            return;
        }
        if young.len() >= MAX_INODES {
            *old = std::mem::take(young);
        }
        young.insert(inode, (parent, name.into()));
        // A working directory is not looked up again.
        let mut above = parent;
        while let Some(known) = old.remove(&above) {
            above = young.entry(above).or_insert(known).0;
        }
    }

    pub(crate) fn name_of(&self, inode: u64) -> Option<Box<[u8]>> {
        self.generations.lock().iter().find_map(|known| known.get(&inode)).map(|(_, name)| name.clone())
    }

    /// Returns a path that begins with the mount point, or with `(inode N)` where a name is unknown.
    pub(crate) fn of(&self, mut inode: u64, mount_point: &Path) -> PathBuf {
        let (generations, mut names) = (self.generations.lock(), Vec::new());
        while inode != self.root
            && names.len() < MAX_DEPTH
            && let Some((parent, name)) = generations.iter().find_map(|known| known.get(&inode))
        {
            names.push(OsStr::from_bytes(name));
            inode = *parent;
        }
        let mut path =
            if inode == self.root { mount_point.into() } else { PathBuf::from(format!("(inode {inode})")) };
        path.extend(names.iter().rev());
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_files_are_forgotten_and_the_directories_of_new_ones_are_not() {
        let (paths, last) = (LastPaths::new(1), 3 * MAX_INODES as u64);
        paths.record(2, 1, b"a");
        paths.record(3, 2, b"b");
        (4..=last).for_each(|inode| paths.record(inode, 3, b"file"));
        assert_eq!(paths.of(last, Path::new("/mnt")), Path::new("/mnt/a/b/file"));
        assert_eq!(paths.of(4, Path::new("/mnt")), Path::new("(inode 4)"));
        paths.record(2, 3, b"cycle");
        assert!(paths.of(last, Path::new("/mnt")).ends_with("cycle/b/file"));
    }
}
