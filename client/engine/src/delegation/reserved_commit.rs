//! Commits among the delegated operations, and the places that they reserve before their bytes are on disk.
//!
//! The commit of a closed file reserves its place at the close, so that no later change is applied without it. One that the
//! datanodes have on record does so before its bytes are sent. If this client dies, the leader applies the records in order,
//! after the operations that were applied before. So a commit may be recorded only if all earlier changes are applied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::limits::MAX_COMMIT_RECORDS;
use cairn_proto::{ErrorCode, Result, fs};
use parking_lot::MutexGuard;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::op_queue::{Ops, delegated};
use super::{BufferedFile, Delegations, State};
use crate::write_back::errseq::ErrSeqCursor;
use crate::write_back::fate::CommitGuard;
use crate::write_back::order::Change;
use crate::write_back::records::{Part, Settled};

/// Maximum number of pending operations with which another commit is recorded: a replica keeps no more records.
const MAX_PENDING: u64 = MAX_COMMIT_RECORDS as u64;
/// Time in which a recalled reservation is usually returned.
const RECALL_DELAY: Duration = Duration::from_millis(20);

type Outcome = oneshot::Receiver<Result<fs::outcome::Result>>;

/// The three ways in which a commit, and so an `fsync`, reaches the namenodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitPath {
    /// Down the write chain with its bytes, and later as a delegated operation.
    Record,
    /// As a delegated operation: the namenode may not know the file yet, and later operations must not overtake it.
    Queue,
    /// As a mutation of its own.
    Mutation,
}

/// A commit as a delegated operation.
#[derive(Clone)]
pub(crate) struct QueuedCommit {
    pub(crate) file: fs::FileCommit,
    /// The time of the writes.
    pub(crate) time_ns: i64,
    /// The file is truncated to zero first, in the same entry of the log.
    pub(crate) truncates: bool,
    /// The writes in the replay log that it stores.
    pub(crate) settles: Option<Settled>,
    /// Unless it is that of a replay.
    pub(crate) guard: Option<CommitGuard>,
    /// The close or the truncation that it stores.
    pub(crate) change: Option<Change>,
}

/// The place of a commit in the order of delegated operations, while its bytes are on their way.
pub(crate) struct ReservedCommit {
    delegations: Arc<Delegations>,
    pub(crate) session: u64,
    pub(crate) number: u64,
    /// Number of the last operation that is applied.
    pub(crate) applied: u64,
    /// `None`: the commit was submitted.
    outcome: Option<Outcome>,
}

/// The place of a closed file, until its bytes are due.
pub(super) struct ClosedFile {
    pub(super) number: u64,
    file: Arc<dyn BufferedFile>,
    outcome: Outcome,
}

/// The bytes of closed files are being stored, for the places up to a number.
#[derive(Clone, Copy)]
pub(super) struct Filling {
    pub(super) until: u64,
    pub(super) since: Instant,
}

impl ClosedFile {
    /// Returns the time since which the place waits for bytes that may follow a truncation.
    pub(super) fn held_since(&self) -> Option<Instant> {
        self.file.held_since(self.number)
    }
}

impl QueuedCommit {
    pub(crate) fn into_ops(self) -> Ops {
        let mut ops = Vec::new();
        if let (true, Some(fs::file_commit::Target::Inode(inode))) = (self.truncates, &self.file.target) {
            let at = Some(fs::NodeRef { inode: *inode, ..Default::default() });
            ops.push(fs::mutation::Op::SetAttr(fs::SetAttr { at, size: Some(0), ..Default::default() }));
        }
        ops.push(fs::mutation::Op::Commit(fs::CommitExtents { files: vec![self.file] }));
        Ops {
            ops: ops.into_iter().map(|op| delegated(self.time_ns, None, op)).collect(),
            part: self.settles.map(Part::of_writes),
            guard: self.guard,
            change: self.change,
        }
    }
}

impl State {
    /// Returns the fastest way for a commit of this file; `cursor`: the losses that its descriptor has reported.
    fn commit_path(&self, inode: u64, cursor: Option<&ErrSeqCursor>) -> CommitPath {
        if self.tree.node(inode).is_none() {
            let is_pending = self.pending_inodes.contains_key(&inode);
            return if is_pending { CommitPath::Queue } else { CommitPath::Mutation };
        }
        let can_record = self.defers(inode)
            && self.last_change.max(self.last_closed) <= self.completed
            && self.submitted - self.completed < MAX_PENDING
            && cursor.is_some_and(|cursor| cursor.check(&self.losses()).is_none());
        if can_record { CommitPath::Record } else { CommitPath::Queue }
    }

    /// Reserves the next place. Returns its number, and the receiver of its outcome.
    fn reserve(&mut self) -> Option<(u64, Outcome)> {
        let (reply, outcome) = oneshot::channel();
        Some((self.push_back(Ops::default(), None, Some(reply))?, outcome))
    }
}

impl Delegations {
    /// Returns the fastest way for a commit of this file. Without a `cursor`, it is not recorded.
    pub(crate) fn commit_path(&self, inode: u64, cursor: Option<&ErrSeqCursor>) -> CommitPath {
        self.lock().commit_path(inode, cursor)
    }

    /// Adds a commit whose bytes are on disk, and waits for its outcome. The namenode may have to recall something first:
    /// reservations below a quota, or the file itself after a revocation.
    pub(crate) async fn commit(&self, mut commit: QueuedCommit) -> Result<fs::outcome::Result> {
        if let Some(fs::file_commit::Target::Inode(inode)) = commit.file.target {
            commit.file.checks_quota = self.is_below_quota(inode);
        }

        let (session, deadline) = (self.lock().session.clone(), self.patience.deadline());
        loop {
            match self.perform(commit.clone().into_ops()).await {
                Err(error) if error.code == ErrorCode::Delegated && self.patience.is_over(deadline) => {
                    return Err(ErrorCode::Timeout.because(error.detail));
                }
                Err(error) if error.code == ErrorCode::Delegated => tokio::time::sleep(RECALL_DELAY).await,
                done => return done,
            }
            if session.as_ref().is_none_or(|session| session.expired()) {
                return Err(ErrorCode::SessionExpired.because("its delegated operations are lost"));
            }
        }
    }

    /// Reserves the next place for a commit of this file, if it may be recorded now.
    pub(crate) fn reserve_recorded(
        self: &Arc<Self>,
        inode: u64,
        cursor: &ErrSeqCursor,
    ) -> Option<ReservedCommit> {
        let mut state = self.lock();
        if state.commit_path(inode, Some(cursor)) != CommitPath::Record {
            return None;
        }
        let (number, outcome) = state.reserve()?;
        state.last_recorded = number;
        Some(self.reserved(&state, number, outcome))
    }

    /// Reserves the next place for a closed file, if `close` has a commit for that number. False: the commits of the file
    /// cannot wait.
    pub(crate) fn reserve_closed(
        &self,
        file: Arc<dyn BufferedFile>,
        close: impl FnOnce(u64) -> bool,
    ) -> bool {
        let mut state = self.lock();
        if !state.defers(file.number()) {
            return false;
        }
        if close(state.submitted + 1)
            && let Some((number, outcome)) = state.reserve()
        {
            state.last_closed = number;
            state.closed.push_back(ClosedFile { number, file, outcome });
        }
        self.wake_sender(&mut state);
        true
    }

    fn reserved(self: &Arc<Self>, state: &State, number: u64, outcome: Outcome) -> ReservedCommit {
        let session = state.session.as_ref().map_or(0, |session| session.id());
        ReservedCommit {
            delegations: Arc::clone(self),
            session,
            number,
            applied: state.completed,
            outcome: Some(outcome),
        }
    }

    /// Has the closed files fill their places, up to the number `until`.
    pub(super) fn fill_closed(self: &Arc<Self>, mut state: MutexGuard<'_, State>, until: u64) {
        state.filling = Some(Filling { until, since: Instant::now() });
        let due = state.closed.partition_point(|closed| closed.number <= until);
        let due: Vec<ClosedFile> = state.closed.drain(..due).collect();
        let mut files: BTreeMap<u64, (Arc<dyn BufferedFile>, Vec<ReservedCommit>)> = BTreeMap::new();
        for ClosedFile { number, file, outcome } in due {
            let (_, places) = files.entry(file.number()).or_insert((file, Vec::new()));
            places.push(self.reserved(&state, number, outcome));
        }
        drop(state);
        // All bytes are sent before the first sync, so that one covers them.
        files.values().for_each(|(file, _)| Arc::clone(file).push());
        for (file, places) in files.into_values() {
            file.start_filling(places);
        }
    }

    /// Sends nothing more if a closed file still lacks its bytes: they are about to be dropped, and later changes must not
    /// be applied without them.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.is_stopped = state.queue.iter().any(|queued| queued.ops.is_empty());
        let closed = std::mem::take(&mut state.closed);
        drop(state);
        drop(closed);
    }

    /// Returns whether the datanodes may have commits on record that are not applied yet.
    pub(crate) fn has_recorded_commits(&self) -> bool {
        let state = self.lock();
        state.last_recorded > state.completed
    }

    /// Waits until the namenodes have applied all commits that the datanodes may have on record.
    pub(crate) async fn wait_for_recorded_commits(&self) -> Result<()> {
        let until = self.lock().last_recorded;
        self.wait_until(until).await
    }
}

impl ReservedCommit {
    /// Returns whether its commit can still be applied: neither has its session ended, nor was the client closed.
    pub(crate) fn is_awaited(&self) -> bool {
        let state = self.delegations.lock();
        !state.is_stopped && state.queue.binary_search_by_key(&self.number, |queued| queued.number).is_ok()
    }

    /// Has the commit applied in its place, and returns its outcome.
    pub(crate) fn submit(
        mut self,
        commit: QueuedCommit,
    ) -> impl Future<Output = Result<fs::outcome::Result>> + use<> {
        self.fill(commit.into_ops());
        let outcome = self.outcome.take();
        async move {
            let outcome = futures::future::OptionFuture::from(outcome).await.and_then(|outcome| outcome.ok());
            outcome.unwrap_or_else(|| {
                Err(ErrorCode::SessionExpired.because("its delegated operations are lost"))
            })
        }
    }

    fn fill(&self, ops: Ops) {
        let mut state = self.delegations.lock();
        // After the end of its session, the queue has later numbers only.
        if let Ok(index) = state.queue.binary_search_by_key(&self.number, |queued| queued.number) {
            let place = &mut state.queue[index];
            debug_assert!(place.ops.is_empty() && !ops.ops.is_empty(), "a place is filled once");
            place.fill(ops);
        }
        self.delegations.wake_sender(&mut state);
    }
}

impl Drop for ReservedCommit {
    /// Commits nothing, so that the operations behind the reserved place can go on.
    fn drop(&mut self) {
        if self.outcome.is_some() {
            self.fill(Ops::nothing());
        }
    }
}
