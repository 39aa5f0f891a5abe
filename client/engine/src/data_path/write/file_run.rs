//! The bytes at the end of a chunk that follow each other in one file.

/// An offset in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FilePosition {
    pub(crate) inode: u64,
    pub(crate) offset: u64,
}

/// The last such run of a chunk.
#[derive(Debug, Default)]
pub(super) struct FileRun {
    /// Its offset in the chunk, and in its file.
    start: Option<(u64, FilePosition)>,
    /// The namenodes may take it for the file's tail, so no other byte may follow.
    pub(super) is_tail: bool,
}

impl FileRun {
    /// Notes bytes for `position` at the end of the chunk. False: they must go to another chunk.
    pub(super) fn admit(&mut self, chunk_end: u64, position: Option<FilePosition>) -> bool {
        if position.and_then(|position| self.in_chunk(position)) == Some(chunk_end) {
            return true;
        }
        if !self.is_tail {
            self.start = position.map(|position| (chunk_end, position));
        }
        !self.is_tail
    }

    /// Returns the offset in the chunk that a position has, or will have if the run goes on.
    pub(super) fn in_chunk(&self, position: FilePosition) -> Option<u64> {
        let (chunk_offset, first) = self.start.filter(|(_, first)| first.inode == position.inode)?;
        Some(chunk_offset + position.offset.checked_sub(first.offset)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_bytes_of_its_file_follow_a_tail() {
        let at = |inode, offset| FilePosition { inode, offset };
        let mut run = FileRun::default();
        assert!(run.admit(0, Some(at(8, 0))) && run.admit(10, None) && run.admit(20, Some(at(7, 100))));
        assert_eq!([at(7, 105), at(7, 99), at(8, 5)].map(|at| run.in_chunk(at)), [Some(25), None, None]);
        run.is_tail = true;
        for other in [None, Some(at(8, 110)), Some(at(7, 111)), Some(at(7, 109))] {
            assert!(!run.admit(30, other), "{other:?}");
        }
        assert!(run.admit(30, Some(at(7, 110))));
        assert_eq!(run.in_chunk(at(7, 115)), Some(35));
    }
}
