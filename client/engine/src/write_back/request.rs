//! The context in which a task makes changes: the request that it executes, and the records that its mutation stores.

use std::sync::Arc;

use cairn_proto::fs::mutation::Op;
use cairn_proto::mutation_properties::Fencing;

use super::ReplayLog;
use super::fate::CommitGuard;
use super::records::Part;

tokio::task_local! {
    static REQUEST: Option<u64>;
    static PROGRESS: u64;
    static PARTS: Vec<Part>;
    static GUARD: Option<CommitGuard>;
}

/// A request that a successor gets again if this process ends before the answer. Drop it after the answer.
///
/// It may make one change that cannot be repeated, such as an append or a rename. If a predecessor has made that change for
/// the same number, the call returns the earlier result.
pub struct Request {
    pub(super) log: Arc<ReplayLog>,
    pub(super) number: u64,
}

impl Request {
    /// Runs `work` as a part of the request with this number, or of none.
    pub fn scope<F: Future>(number: Option<u64>, work: F) -> impl Future<Output = F::Output> {
        REQUEST.scope(number, work)
    }

    /// As [`Request::scope`], for one of the mutations that change a long range. Its result includes the bytes `done` before.
    pub(crate) fn step<F: Future>(
        number: Option<u64>,
        done: u64,
        work: F,
    ) -> impl Future<Output = F::Output> {
        REQUEST.scope(number, PROGRESS.scope(done, work))
    }

    /// Returns the number of the request that the calling task executes.
    pub fn current() -> Option<u64> {
        REQUEST.try_with(|number| *number).ok().flatten()
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.log.end_request(self.number);
    }
}

/// Returns the current request if a second execution of `op` could have another result or undo another client's change.
pub(crate) fn of(op: &Op) -> Option<u64> {
    if is_change(op) { Request::current() } else { None }
}

/// Returns whether `op` is one of those with which a mount changes files and names.
fn is_change(op: &Op) -> bool {
    op.properties().fencing == Fencing::Fenced
}

/// Returns whether `op` is a change that no program relies on yet, and so is subject to [`super::WriteBack::check_fence`].
pub(crate) fn is_refusable(op: &Op) -> bool {
    is_change(op) && !stores_acknowledged(op)
}

/// Returns whether a mutation of the calling task commits buffered writes.
pub(crate) fn stores_acknowledged(op: &Op) -> bool {
    guard_of(op).is_some_and(|guard| guard.is_acknowledged())
}

/// Runs `work`, whose one commit or series of delegated operations stores these records.
pub(crate) fn storing<F: Future>(parts: Vec<Part>, work: F) -> impl Future<Output = F::Output> {
    PARTS.scope(parts, work)
}

/// Runs `work`, whose one change of content has this guard.
pub(crate) fn guarded<F: Future>(guard: Option<CommitGuard>, work: F) -> impl Future<Output = F::Output> {
    GUARD.scope(guard, work)
}

/// Returns the guard of a mutation of the calling task.
pub(crate) fn guard_of(op: &Op) -> Option<CommitGuard> {
    let changes_content = matches!(op, Op::Commit(_) | Op::ClearRange(_) | Op::CloneRange(_));
    if changes_content { GUARD.try_with(Clone::clone).ok().flatten() } else { None }
}

/// What depends on the outcome of a mutation.
pub(crate) struct Purpose {
    pub(super) request: Option<u64>,
    /// See [`Request::step`].
    pub(super) done: u64,
    pub(super) parts: Vec<Part>,
}

impl Purpose {
    /// Returns the purpose of a mutation of the calling task, if a successor would need its outcome.
    pub(crate) fn of(op: &Op) -> Option<Purpose> {
        let parts = match op {
            Op::Commit(_) | Op::ApplyDelegatedOps(_) => PARTS.try_with(Clone::clone).unwrap_or_default(),
            _ => Vec::new(),
        };
        // A commit of earlier writes is not the request's own change.
        let request = if parts.is_empty() { of(op) } else { None };
        Some(Purpose { request, done: PROGRESS.try_with(|done| *done).unwrap_or(0), parts })
            .filter(|purpose| purpose.request.is_some() || !purpose.parts.is_empty())
    }
}
