//! What a lapse or a revocation means for the uncommitted writes of one file.
//!
//! Their commits may be under way when the client learns of it, and rest on what it has lost. So each commit has a
//! [`CommitGuard`], which is applied whenever it is about to be sent.

use std::sync::Arc;

use cairn_proto::fs::mutation::Op;
use cairn_proto::{Error, Result, fs};
use parking_lot::Mutex;

/// How the writes may be committed. A later state prevails.
#[derive(Clone, Debug, Default, PartialEq)]
enum State {
    #[default]
    AsWritten,
    /// Other clients may have changed the file.
    Contested(Contest),
    /// They were made under a lock that is lost.
    Lost(Error),
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Contest {
    /// The file's size after the leader had applied its commit records; 0 if there were none.
    recovered_size: u64,
    /// They may have been made under a lock that is lost. Then they count only if nobody has looked at the file.
    needs_delegation: Option<Error>,
}

/// The fate of the writes that a file has at one time. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fate(Arc<Mutex<State>>);

/// What a commit stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Writes,
    /// Only appends, whose offsets this client has chosen under a delegation.
    Appends,
    /// Bytes whose commit record the datanodes have acknowledged. The leader applies these before it revokes anything.
    Recorded,
    /// Bytes that are not acknowledged: their caller waits for this commit.
    Call,
}

/// The fate of one commit.
#[derive(Clone, Debug)]
pub(crate) struct CommitGuard {
    pub(crate) fate: Fate,
    pub(crate) content: Content,
    /// The time of the writes. A program has set any other modification time in the commit.
    pub(crate) written_ns: i64,
}

impl Fate {
    pub(crate) fn is_as_written(&self) -> bool {
        *self.0.lock() == State::AsWritten
    }

    /// Notes that a delegation or a lock may have been revoked.
    pub(crate) fn contest(&self, recovered_size: u64) {
        self.change_contest(|contest| contest.recovered_size = contest.recovered_size.max(recovered_size));
    }

    /// Has the writes fail with `error` unless the file's directory is still delegated.
    pub(crate) fn require_delegation(&self, error: Error) {
        self.change_contest(|contest| contest.needs_delegation = Some(error));
    }

    fn change_contest(&self, change: impl FnOnce(&mut Contest)) {
        let mut state = self.0.lock();
        if *state == State::AsWritten {
            *state = State::Contested(Contest::default());
        }
        if let State::Contested(contest) = &mut *state {
            change(contest);
        }
    }

    pub(crate) fn lose(&self, error: Error) {
        *self.0.lock() = State::Lost(error);
    }
}

impl CommitGuard {
    /// Whether programs rely on the commit already, so that neither a timeout nor a signal may end it.
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.content != Content::Call
    }

    /// Adapts a commit that is a mutation of its own, or fails if it must not be sent.
    fn apply(&self, commit: &mut fs::CommitExtents) -> Result<()> {
        let Some(contest) = self.contest()? else { return Ok(()) };
        commit.files.iter_mut().for_each(|file| self.adapt(file, &contest));
        contest.needs_delegation.map_or(Ok(()), Err)
    }

    /// As [`CommitGuard::apply`], for any mutation that changes content.
    pub(crate) fn apply_to_mutation(&self, op: &mut Op) -> Result<()> {
        match op {
            Op::Commit(commit) => self.apply(commit),
            Op::ClearRange(fs::ClearRange { mtime_ns, .. })
            | Op::CloneRange(fs::CloneRange { mtime_ns, .. }) => {
                if self.contest()?.is_some() {
                    self.drop_time_of_writes(mtime_ns);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// As [`CommitGuard::apply`], for a delegated commit with the truncation before it.
    pub(crate) fn apply_to_delegated(&self, ops: &mut [fs::DelegatedOp]) -> Result<()> {
        let Some(contest) = self.contest()? else { return Ok(()) };
        for op in ops {
            op.set_lateness(fs::Lateness::Write);
            op.needs_delegation = contest.needs_delegation.is_some() && self.content != Content::Recorded;
            if let Some(Op::Commit(commit)) = op.mutation.as_mut().and_then(|it| it.op.as_mut()) {
                commit.files.iter_mut().for_each(|file| self.adapt(file, &contest));
            }
        }
        Ok(())
    }

    fn contest(&self) -> Result<Option<Contest>> {
        match &*self.fate.0.lock() {
            State::AsWritten => Ok(None),
            State::Contested(contest) => Ok(Some(contest.clone())),
            State::Lost(error) => Err(error.clone()),
        }
    }

    /// With the time of its arrival, `make` and incremental backups that have run meanwhile see the change.
    fn drop_time_of_writes(&self, mtime_ns: &mut Option<i64>) {
        mtime_ns.take_if(|mtime_ns| *mtime_ns == self.written_ns);
    }

    fn adapt(&self, file: &mut fs::FileCommit, contest: &Contest) {
        self.drop_time_of_writes(&mut file.mtime_ns);
        match self.content {
            // As on NFS, the later write-back wins.
            Content::Writes | Content::Call => {}
            Content::Appends if file.mode() == fs::CommitMode::Append => {}
            Content::Appends => move_to_end(file, contest.recovered_size),
            // A second time, it would undo what others have written since.
            Content::Recorded => file.extents.clear(),
        }
    }
}

/// Has the namenode choose the offset of appended bytes, since others may have appended, too. Leaves out those below `stored`.
fn move_to_end(file: &mut fs::FileCommit, stored: u64) {
    file.extents.retain(|extent| extent.file_offset + extent.length > stored);
    let start = file.extents.iter().map(|extent| extent.file_offset).min().unwrap_or(0).max(stored);

    for extent in &mut file.extents {
        let skipped = start.saturating_sub(extent.file_offset);
        extent.chunk_offset += skipped;
        extent.length -= skipped;
        extent.file_offset = extent.file_offset + skipped - start;
    }
    file.mode = fs::CommitMode::Append.into();
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use super::*;

    fn extent(file_offset: u64, chunk_offset: u64, length: u64) -> fs::Extent {
        fs::Extent { file_offset, chunk: 7, chunk_offset, length }
    }

    fn commit() -> fs::CommitExtents {
        let extents = vec![extent(100, 0, 10), extent(110, 50, 10), extent(120, 90, 5)];
        fs::CommitExtents { files: vec![fs::FileCommit { extents, ..Default::default() }] }
    }

    #[test]
    fn contested_appends_go_to_the_end_without_the_bytes_that_the_leader_has_recovered() {
        let guard = CommitGuard { fate: Fate::default(), content: Content::Appends, written_ns: 0 };
        let mut sent = commit();
        guard.apply(&mut sent).unwrap();
        assert_eq!(sent, commit());

        guard.fate.contest(114);
        for _attempt in 0..2 {
            guard.apply(&mut sent).unwrap();
            assert_eq!(sent.files[0].mode(), fs::CommitMode::Append);
            assert_eq!(sent.files[0].extents, [extent(0, 54, 6), extent(6, 90, 5)]);
        }
    }

    #[test]
    fn a_late_commit_keeps_only_a_time_that_a_program_has_set() {
        let guard = CommitGuard { fate: Fate::default(), content: Content::Writes, written_ns: 5 };
        guard.fate.contest(0);
        for (mtime_ns, expected) in [(5, None), (4, Some(4))] {
            let mut sent = commit();
            sent.files[0].mtime_ns = Some(mtime_ns);
            guard.apply(&mut sent).unwrap();
            assert_eq!(sent.files[0].mtime_ns, expected);
        }
    }

    #[test]
    fn other_writes_keep_their_offsets_until_a_lock_is_lost() {
        let guard = CommitGuard { fate: Fate::default(), content: Content::Writes, written_ns: 0 };
        let mut sent = commit();
        guard.fate.contest(114);
        guard.apply(&mut sent).unwrap();
        assert_eq!(sent, commit());

        guard.fate.lose(ErrorCode::Io.into());
        guard.fate.contest(0);
        assert_eq!(guard.apply(&mut sent).unwrap_err().code, ErrorCode::Io);
    }
}
