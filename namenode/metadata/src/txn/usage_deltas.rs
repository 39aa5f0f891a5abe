//! Changes of directory usage that the running command has made so far.

use std::collections::BTreeMap;

/// Change of a directory's usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UsageDelta {
    pub names: i64,
    pub bytes: i64,
    /// Of the bytes, those that came only because their file lost its name in an older directory.
    pub inherited: i64,
}

/// Changes of the running command so far, by the directory that has the names.
#[derive(Debug, Default)]
pub(crate) struct UsageDeltas {
    changes: BTreeMap<u64, UsageDelta>,
    /// Files that lost their name in their oldest directory, with the directory that inherited their bytes,
    /// and how many.
    inherited: BTreeMap<u64, (u64, i64)>,
    /// Bytes of files without names, by the directory that they are charged to. It may be gone.
    pub removed: BTreeMap<u64, i64>,
}

impl UsageDeltas {
    pub fn names(&mut self, directory: u64, names: i64) {
        self.note(directory, UsageDelta { names, ..UsageDelta::default() });
    }

    pub fn bytes(&mut self, directory: u64, bytes: i64) {
        self.note(directory, UsageDelta { bytes, ..UsageDelta::default() });
    }

    pub fn removed_bytes(&mut self, directory: u64, bytes: i64) {
        *self.removed.entry(directory).or_default() += bytes;
    }

    /// Notes that so many bytes of a directory are there only because their file lost a name.
    pub fn inherit(&mut self, file: u64, directory: u64, bytes: i64) {
        self.inherited.insert(file, (directory, bytes));
    }

    /// Notes that the bytes of a file are no longer where they were inherited.
    pub fn disinherit(&mut self, file: u64) {
        self.inherited.remove(&file);
    }

    fn note(&mut self, directory: u64, change: UsageDelta) {
        let noted = self.changes.entry(directory).or_default();
        noted.names += change.names;
        noted.bytes += change.bytes;
        noted.inherited += change.inherited;
    }

    /// Returns the change of each directory.
    pub fn summed(mut self) -> BTreeMap<u64, UsageDelta> {
        for (directory, inherited) in std::mem::take(&mut self.inherited).into_values() {
            self.note(directory, UsageDelta { inherited, ..UsageDelta::default() });
        }
        self.changes
    }
}
