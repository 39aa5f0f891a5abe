//! Names as the simulated disk keeps them: ordered like paths, compared like bytes.

use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// A path with NUL in place of each slash, so that the content of a directory directly follows it; the root
/// is empty. Comparing two keys takes a fraction of the time that comparing the components of two paths
/// takes, which would be a twelfth of a run of the simulation.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathKey(Vec<u8>);

impl PathKey {
    /// Returns the key of an absolute path without `.` and `..`.
    pub fn of(path: &Path) -> PathKey {
        let mut bytes = path.as_os_str().as_bytes().to_vec();
        while bytes.last() == Some(&b'/') {
            bytes.pop();
        }
        bytes.iter_mut().filter(|byte| **byte == b'/').for_each(|byte| *byte = 0);
        PathKey(bytes)
    }

    pub fn path(&self) -> PathBuf {
        if self.0.is_empty() {
            return PathBuf::from("/");
        }
        let bytes = self.0.iter().map(|byte| if *byte == 0 { b'/' } else { *byte }).collect();
        PathBuf::from(std::ffi::OsString::from_vec(bytes))
    }

    fn split(&self) -> Option<(&[u8], &[u8])> {
        let at = self.0.iter().rposition(|byte| *byte == 0)?;
        Some((&self.0[..at], &self.0[at + 1..]))
    }

    /// Returns the directory that contains this name, or `None` for the root.
    pub fn parent(&self) -> Option<PathKey> {
        self.split().map(|(parent, _)| PathKey(parent.to_vec()))
    }

    /// Whether this name is directly in `dir`, not deeper.
    pub fn is_in(&self, dir: &PathKey) -> bool {
        self.split().is_some_and(|(parent, _)| parent == dir.0)
    }

    /// Whether this name is `prefix` or below it.
    pub fn is_below(&self, prefix: &PathKey) -> bool {
        self.0
            .strip_prefix(prefix.0.as_slice())
            .is_some_and(|rest| rest.first().is_none_or(|byte| *byte == 0))
    }

    /// Returns the last component; empty for the root.
    pub fn last(&self) -> &OsStr {
        OsStr::from_bytes(self.split().map_or(&[], |(_, last)| last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_ordered_and_related_as_paths_are() {
        let paths = ["/", "/a", "/a/b", "/a/b/c", "/a b", "/a!", "/a!/b", "/ab", "/b"].map(Path::new);
        for one in paths {
            let name = PathKey::of(one);
            assert_eq!(name.path(), one);
            assert_eq!(name.parent().map(|parent| parent.path()), one.parent().map(Path::to_owned));
            assert_eq!(name.last(), one.file_name().unwrap_or_default());
            for other in paths {
                assert_eq!(name.cmp(&PathKey::of(other)), one.cmp(other), "{one:?} {other:?}");
                assert_eq!(name.is_below(&PathKey::of(other)), one.starts_with(other), "{one:?} {other:?}");
                assert_eq!(name.is_in(&PathKey::of(other)), one.parent() == Some(other), "{one:?} {other:?}");
            }
        }
    }
}
