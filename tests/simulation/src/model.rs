//! The possible contents of a client's own directory, given the results of its operations.
//!
//! A directory has one writer, so its content follows from the results which that writer received. After an
//! operation with an unknown outcome two states are possible until the writer reads the directory. Where
//! written bytes may not have been committed, each byte may be the old or the new one.

use std::collections::BTreeMap;

/// A change of a file that may or may not have happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Bytes at an offset.
    Write(usize, Vec<u8>),
    /// A new size.
    Size(usize),
}

impl Edit {
    /// Applies the change.
    pub fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Edit::Write(offset, bytes) => {
                if content.len() < offset + bytes.len() {
                    content.resize(offset + bytes.len(), 0);
                }
                content[*offset..offset + bytes.len()].copy_from_slice(bytes);
            }
            Edit::Size(size) => content.resize(*size, 0),
        }
    }
}

/// A file's content as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    /// The content that is known to be committed.
    pub base: Vec<u8>,
    /// Edits that may have been applied to it.
    pub possible_edits: Vec<Edit>,
}

impl Content {
    /// Content that is known to be committed.
    pub fn committed(content: Vec<u8>) -> Content {
        Content { base: content, possible_edits: Vec::new() }
    }

    /// Returns the content with all edits applied.
    pub fn with_all_edits(&self) -> Vec<u8> {
        let mut content = self.base.clone();
        self.possible_edits.iter().for_each(|edit| edit.apply(&mut content));
        content
    }

    /// Returns whether `found` is a possible content.
    pub fn allows(&self, found: &[u8]) -> bool {
        if self.possible_edits.is_empty() {
            return found == self.base;
        }
        if !self.may_have_size(found.len()) {
            return false;
        }
        found.iter().enumerate().all(|(at, byte)| {
            // A hole, where the file was made longer.
            let old = self.base.get(at).copied();
            old.unwrap_or(0) == *byte
                || self.possible_edits.iter().any(|edit| match edit {
                    Edit::Write(offset, bytes) => {
                        at.checked_sub(*offset).and_then(|at| bytes.get(at)) == Some(byte)
                    }
                    Edit::Size(size) => at >= *size && *byte == 0,
                })
        })
    }

    /// Returns whether the file may have `size` bytes.
    fn may_have_size(&self, size: usize) -> bool {
        let ends = self.possible_edits.iter().map(|edit| match edit {
            Edit::Write(offset, bytes) => offset + bytes.len(),
            Edit::Size(size) => *size,
        });
        ends.chain([self.base.len()]).any(|end| end == size)
    }
}

/// A directory at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryState {
    /// Files by name; two names of one file have the same number.
    pub names: BTreeMap<String, u64>,
    /// Contents of the files, by number.
    pub files: BTreeMap<u64, Content>,
}

impl DirectoryState {
    /// Returns the content of the file with this name.
    pub fn file(&self, name: &str) -> Option<&Content> {
        self.files.get(self.names.get(name)?)
    }

    /// Returns the content of the file with this name, for changes.
    pub fn file_mut(&mut self, name: &str) -> Option<&mut Content> {
        self.files.get_mut(self.names.get(name)?)
    }

    /// Removes files without a name.
    pub fn remove_unlinked(&mut self) {
        let names = &self.names;
        self.files.retain(|file, _| names.values().any(|named| named == file));
    }
}

/// A snapshot of a client's directory.
#[derive(Debug, Clone)]
pub struct SnapshotModel {
    /// The state of the directory when the snapshot was created.
    pub state: DirectoryState,
    /// Whether the snapshot is known to exist. Otherwise it may exist: it is being created or removed.
    pub is_confirmed: bool,
}

/// The known state of one client's directory.
#[derive(Debug, Clone)]
pub struct Model {
    /// The possible states. There is one, unless an operation is in progress or its outcome is unknown.
    pub states: Vec<DirectoryState>,
    /// Whether the directory is known to have been created.
    pub created: bool,
    /// Its snapshots, by name.
    pub snapshots: BTreeMap<String, SnapshotModel>,
    last_file: u64,
}

impl Default for Model {
    /// An empty directory.
    fn default() -> Model {
        Model {
            states: vec![DirectoryState::default()],
            created: false,
            snapshots: BTreeMap::new(),
            last_file: 1,
        }
    }
}

impl Model {
    /// Allocates a number for a new file.
    pub fn allocate_file(&mut self) -> u64 {
        self.last_file += 1;
        self.last_file
    }

    /// Returns the current state, without an operation in progress.
    pub fn current(&self) -> DirectoryState {
        self.states.first().cloned().unwrap_or_default()
    }

    /// Records the start of an operation that may lead to the state `after`.
    pub fn begin(&mut self, mut after: DirectoryState) {
        after.remove_unlinked();
        self.states.truncate(1);
        self.states.push(after);
    }

    /// Records the outcome of the operation: the directory is in this state.
    pub fn complete(&mut self, mut state: DirectoryState) {
        state.remove_unlinked();
        self.states = vec![state];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_is_the_old_one_or_the_new_one() {
        let possible_edits = vec![Edit::Write(1, vec![7, 8, 9])];
        let content = Content { base: vec![1, 2], possible_edits };
        assert!(content.allows(&[1, 2]));
        assert!(content.allows(&[1, 7, 8, 9]));
        assert!(content.allows(&[1, 2, 8, 9]));
        assert!(!content.allows(&[1, 2, 8]), "no size between the two");
        assert!(!content.allows(&[1, 3, 8, 9]), "no edit has this byte");
        assert_eq!(content.with_all_edits(), [1, 7, 8, 9]);
    }

    #[test]
    fn sizes_are_those_before_and_after_each_edit() {
        let possible_edits = vec![Edit::Write(1, vec![7, 8, 9]), Edit::Size(3)];
        let content = Content { base: vec![1, 2], possible_edits };
        let sizes: Vec<usize> = (0..6).filter(|size| content.may_have_size(*size)).collect();
        assert_eq!(sizes, [2, 3, 4]);
    }

    #[test]
    fn a_file_without_a_name_is_removed() {
        let mut model = Model::default();
        let mut state = model.current();
        state.files.insert(2, Content::default());
        model.complete(state);
        assert!(model.current().files.is_empty());
    }
}
