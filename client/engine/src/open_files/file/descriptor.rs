//! The losses that a descriptor has reported.
//!
//! Each loss is reported once by every descriptor that was open when it happened ([`crate::write_back::errseq`]).

use cairn_proto::{Error, ErrorCode, Result};

use super::Inode;
use super::inode::State;
use super::parts::overwrite_mark::Author;
use crate::quota::Holder;
use crate::write_back::errseq::ErrSeqCursor;
use crate::write_back::{Call, Verdict, verdict};

/// The error cursors of one descriptor. Clones share them.
#[derive(Clone)]
pub(crate) struct Descriptor {
    /// Among the descriptors of the file, from 1 on.
    pub(super) number: u64,
    /// Losses of bytes that were written to the file.
    bytes: ErrSeqCursor,
    /// Those of them for which a write was rejected.
    rejected: ErrSeqCursor,
    /// The same losses, but never advanced.
    pub(super) since_open: ErrSeqCursor,
    /// Losses of delegated operations.
    pub(super) names: ErrSeqCursor,
    /// See [`File::in_session`](super::File::in_session).
    pub(super) sessions_lost: Option<u64>,
    /// See [`File::written_by`](super::File::written_by).
    pub(super) author: Author,
    /// Keeps the record of its truncation.
    pub(super) holder: Holder,
}

impl State {
    /// Fails if the file has a loss that fails its descriptors. A write that has waited through the outage must not be stored:
    /// its program gets that error.
    fn check_usable(&self) -> Result<()> {
        match self.write_back.losses.of(self.entry.attr().inode) {
            Some(loss) if verdict(loss.cause, Call::Use, true) != Verdict::Works => Err(loss.error),
            _ => Ok(()),
        }
    }
}

impl Descriptor {
    /// Creates the cursors for a file that is opened now.
    pub(crate) fn new(inode: &Inode) -> Descriptor {
        let names = inode.client.namespace.delegations.error_cursor();
        let mut state = inode.state();
        state.descriptors += 1;
        Descriptor {
            number: state.descriptors,
            bytes: ErrSeqCursor::sample(&state.losses),
            rejected: ErrSeqCursor::sample(&state.losses),
            since_open: ErrSeqCursor::sample(&state.losses),
            sessions_lost: None,
            author: Author::Library,
            holder: Holder::default(),
            names,
        }
    }

    /// Returns whether its writes are pages that a program has stored already.
    pub(super) fn writes_pages(&self) -> bool {
        self.sessions_lost.is_some()
    }

    /// Returns the latest loss of bytes, if this descriptor has not reported it.
    pub(super) fn check<'a>(&self, state: &'a State) -> Option<&'a Error> {
        self.bytes.check(&state.losses)
    }

    /// As [`Descriptor::check`], and marks the loss as reported.
    pub(super) fn check_and_advance(&self, state: &mut State) -> Option<Error> {
        self.bytes.check_and_advance(&mut state.losses)
    }

    /// Fails if a write at an offset must not be accepted. The end of a session is counted before it takes the lock of
    /// `state` to drop the writes. So a write is refused here or dropped there, and none passes into the next session.
    pub(super) fn check_write(&self, inode: &Inode, state: &State) -> Result<()> {
        if self.sessions_lost.is_some_and(|lost| lost != inode.client.channel.sessions_lost()) {
            return Err(ErrorCode::SessionExpired.because("cached writes were lost with their session"));
        }
        self.check_offsets(state)?;
        state.check_usable()
    }

    /// Fails if changes of the file were lost with its delegation since it was opened. The program's offsets rest on
    /// them: its next bytes would land in the old content, behind a hole, or on those of another client.
    fn check_offsets(&self, state: &State) -> Result<()> {
        if !self.since_open.is_revoked(&state.losses) {
            return Ok(());
        }
        Err(ErrorCode::Io.because("earlier changes of the file were lost with its delegation; open it again"))
    }

    /// As [`Descriptor::check_offsets`], but only once for each loss: the namenode chooses the offset of an append.
    pub(super) fn check_append(&self, state: &mut State) -> Result<()> {
        self.check_offsets(state).or_else(|error| {
            self.rejected.check_and_advance(&mut state.losses).map_or(Ok(()), |_| Err(error))
        })?;
        state.check_usable()
    }

    /// Returns whether the next append has to report a loss. The file may have been delegated again since.
    pub(super) fn has_append_error(&self, state: &State) -> bool {
        self.has_quota_error(state)
            || state.check_usable().is_err()
            || (self.since_open.is_revoked(&state.losses) && self.rejected.check(&state.losses).is_some())
    }

    /// Returns whether a quota has rejected bytes, and neither a flush nor a write has reported that.
    pub(super) fn has_quota_error(&self, state: &State) -> bool {
        self.check(state).is_some_and(|error| error.code == ErrorCode::QuotaExceeded)
            && self.rejected.check(&state.losses).is_some()
    }

    /// As [`Descriptor::write_error`], but only for bytes over a quota: the loss of a session does not concern the
    /// offset of an append.
    pub(super) fn check_quota(&self, state: &mut State) -> Result<()> {
        self.has_quota_error(state).then(|| self.write_error(state)).flatten().map_or(Ok(()), Err)
    }

    /// Returns the error to reject a write with: bytes were over a quota or lost with their session, and no flush or write
    /// has reported it. A flush still reports it, but a program that never flushes must be able to continue.
    pub(super) fn write_error(&self, state: &mut State) -> Option<Error> {
        // After a revocation, `check_offsets` rejects all writes.
        self.check_offsets(state).ok()?;
        self.check(state)
            .filter(|error| matches!(error.code, ErrorCode::QuotaExceeded | ErrorCode::SessionExpired))?;
        self.rejected.check_and_advance(&mut state.losses)
    }
}
