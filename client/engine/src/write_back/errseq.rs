//! Write-back errors, and which descriptors have reported them.
//!
//! As Linux does it for local file systems (`errseq_t`): each error is reported once to every descriptor that
//! was open when it happened, whichever of them caused it. Only the latest error is kept, so that neither
//! many errors nor descriptors that never sync take memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use cairn_proto::{Error, ErrorCode};

/// The position of a cursor that has to report a loss of an earlier process.
const INHERITED: u64 = u64::MAX;
static INHERITED_LOSS: LazyLock<Error> = LazyLock::new(|| {
    ErrorCode::Io
        .because("changes of names that were not synced may be lost with an earlier process of the mount")
});

/// Number of errors of one kind, and the latest of them.
#[derive(Default)]
pub(crate) struct ErrSeq {
    count: u64,
    /// Number of errors at the time of the last report.
    reported: u64,
    /// Number of the last error that has revoked the descriptors.
    revoked: u64,
    latest: Option<Error>,
}

impl ErrSeq {
    /// Records an error.
    pub(crate) fn record(&mut self, error: Error) {
        self.count += 1;
        self.latest = Some(error);
    }

    /// Has the next error revoke the descriptors that are open: their offsets rest on what is lost.
    pub(crate) fn revoke(&mut self) {
        self.revoked = self.count + 1;
    }

    /// Whether the latest error was not reported yet.
    pub(crate) fn has_unreported(&self) -> bool {
        self.count > self.reported
    }

    /// Returns the latest error if it was not reported yet, and marks it as reported.
    pub(crate) fn take_unreported(&mut self) -> Option<Error> {
        let is_unreported = self.has_unreported();
        self.reported = self.count;
        self.latest.clone().filter(|_| is_unreported)
    }
}

/// Number of errors of one kind at the last report of a descriptor. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ErrSeqCursor(Arc<AtomicU64>);

impl ErrSeqCursor {
    /// Creates a cursor that reports only errors from now on.
    pub(crate) fn sample(losses: &ErrSeq) -> ErrSeqCursor {
        ErrSeqCursor(Arc::new(AtomicU64::new(losses.count)))
    }

    /// As [`ErrSeqCursor::sample`], but also reports earlier errors that no cursor has reported yet: they may
    /// concern a new descriptor as much as older ones.
    pub(crate) fn since_last_reported(losses: &ErrSeq) -> ErrSeqCursor {
        ErrSeqCursor(Arc::new(AtomicU64::new(losses.reported)))
    }

    /// Has the cursor report a loss that it had yet to report in an earlier process.
    pub(crate) fn inherit(&self) {
        self.0.store(INHERITED, Ordering::Relaxed);
    }

    /// Returns whether an error after the cursor has revoked the descriptors.
    pub(crate) fn is_revoked(&self, losses: &ErrSeq) -> bool {
        losses.revoked > self.0.load(Ordering::Relaxed)
    }

    /// Returns the latest error, if this cursor has not reported it.
    pub(crate) fn check<'a>(&self, losses: &'a ErrSeq) -> Option<&'a Error> {
        match self.0.load(Ordering::Relaxed) {
            INHERITED => Some(&INHERITED_LOSS),
            seen => losses.latest.as_ref().filter(|_| losses.count > seen),
        }
    }

    /// As [`ErrSeqCursor::check`], and marks the error as reported.
    pub(crate) fn check_and_advance(&self, losses: &mut ErrSeq) -> Option<Error> {
        let loss = self.check(losses).cloned()?;
        self.0.store(losses.count, Ordering::Relaxed);
        losses.reported = losses.count;
        Some(loss)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use super::*;

    #[test]
    fn several_errors_are_reported_once_by_each_cursor() {
        let mut losses = ErrSeq::default();
        let (one, two) = (ErrSeqCursor::sample(&losses), ErrSeqCursor::sample(&losses));
        losses.record(ErrorCode::Io.into());
        losses.record(ErrorCode::QuotaExceeded.into());
        for cursor in [&one, &two] {
            assert_eq!(
                cursor.check_and_advance(&mut losses).map(|error| error.code),
                Some(ErrorCode::QuotaExceeded)
            );
            assert!(cursor.check_and_advance(&mut losses).is_none());
        }
        losses.record(ErrorCode::Io.into());
        assert!(
            one.clone().check_and_advance(&mut losses).is_some()
                && one.check_and_advance(&mut losses).is_none()
        );
    }

    #[test]
    fn an_unreported_error_is_reported_by_later_cursors() {
        let mut losses = ErrSeq::default();
        losses.record(ErrorCode::Io.into());
        let (strict, one, two) = (
            ErrSeqCursor::sample(&losses),
            ErrSeqCursor::since_last_reported(&losses),
            ErrSeqCursor::since_last_reported(&losses),
        );
        assert!(strict.check_and_advance(&mut losses).is_none());
        assert!(one.check_and_advance(&mut losses).is_some());
        assert!(ErrSeqCursor::since_last_reported(&losses).check_and_advance(&mut losses).is_none());
        assert!(two.check_and_advance(&mut losses).is_some(), "it was there before that");
    }
}
