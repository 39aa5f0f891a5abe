//! The queue of delegated operations: sent in order, each once, many in one message.
//!
//! A commit may have a place in it before its bytes are on disk ([`super::reserved_commit`]).

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::limits::MAX_DELEGATED_OPS;
use cairn_proto::{Error, ErrorCode, Result, fs};
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::revocation::Acknowledged;
use super::{BufferedFiles, ClosedFile, Delegations, State};
use crate::connection::channel::NO_TIMEOUT;
use crate::connection::session::{MutationSeq, Session};
use crate::connection::traffic::current_user;
use crate::types::messages::empty_commit;
use crate::write_back::errseq::ErrSeqCursor;
use crate::write_back::fate::CommitGuard;
use crate::write_back::order::{Change, Standing};
use crate::write_back::records::{Operation, Part};
use crate::write_back::{Item, Request, WriteBack, request};

/// Time for which an operation without a waiter is delayed for batching.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// The same for the content of closed files, whose batch costs a sync of the datanodes.
const CONTENT_DELAY: Duration = Duration::from_millis(250);
/// Time for which a truncation holds up later operations while its bytes may still come, and the same if a caller waits.
const HOLD_TIME: Duration = Duration::from_millis(800);
const URGENT_HOLD_TIME: Duration = Duration::from_millis(100);
/// Number of queued operations that are sent without delay.
const BATCH_OPS: usize = 1024;
/// Maximum encoded size of one message, in bytes, unless a single operation is larger.
const BATCH_BYTES: usize = 1 << 20;
/// Number of pending operations at which callers have to wait.
const MAX_QUEUED_OPS: usize = 8192;
/// Age of the oldest pending operation at which no further one is acknowledged.
const MAX_PENDING_AGE: Duration = Duration::from_secs(1);
/// Time without a completed operation after which callers have to wait.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which the sending task checks whether its client still exists.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A delegated operation that is queued, or sent and not done.
pub(super) struct QueuedOp {
    /// Among all delegated operations of this client.
    pub(super) number: u64,
    /// Applied in one entry of the log. Empty: a commit whose bytes are not on disk yet. Nothing may overtake it.
    pub(super) ops: Vec<fs::DelegatedOp>,
    /// What the last of them stores of the replay log.
    pub(super) part: Option<Part>,
    /// Of a commit.
    pub(super) guard: Option<CommitGuard>,
    /// The acknowledged change that it stores.
    pub(super) change: Option<Change>,
    /// That change was sent as a late one.
    pub(super) is_late: bool,
    /// The inode that the namenode does not know, or knows with its old content or name, before the operation is applied.
    pub(super) pending_inode: Option<u64>,
    reply: Option<Reply>,
    /// The request in which it was queued.
    request: Option<u64>,
    queued_at: Instant,
}

/// [`QueuedOp::ops`], [`QueuedOp::part`], [`QueuedOp::guard`] and [`QueuedOp::change`].
#[derive(Default)]
pub(crate) struct Ops {
    pub(crate) ops: Vec<fs::DelegatedOp>,
    pub(crate) part: Option<Part>,
    pub(crate) guard: Option<CommitGuard>,
    pub(crate) change: Option<Change>,
}

impl Ops {
    /// Returns one operation that creates nothing, and is not in the replay log.
    pub(super) fn single(time_ns: i64, op: fs::mutation::Op) -> Ops {
        Ops { ops: vec![delegated(time_ns, None, op)], ..Ops::default() }
    }

    /// Returns an operation without effect, which keeps the numbers of the others.
    pub(super) fn nothing() -> Ops {
        Ops::single(0, empty_commit())
    }
}

impl QueuedOp {
    pub(super) fn fill(&mut self, ops: Ops) {
        Ops { ops: self.ops, part: self.part, guard: self.guard, change: self.change } = ops;
        self.is_late = false;
    }

    /// Leaves the place empty. A caller that waits for it gets `error`.
    pub(super) fn fail(&mut self, error: Error) {
        self.fill(Ops::nothing());

        // The receiver may be gone. The empty place has one that always is.
        if let Some(reply) = self.reply.replace(oneshot::channel().0) {
            drop(reply.send(Err(error)));
        }
    }

    /// Fails a commit that is not acknowledged, if its caller has given up or must make no change any more.
    pub(super) fn withdraw_if_fenced(&mut self, write_back: &WriteBack) {
        if self.guard.as_ref().is_none_or(CommitGuard::is_acknowledged) {
            return;
        }

        let checked = match self.reply.as_ref().is_some_and(Reply::is_closed) {
            true => Err(ErrorCode::Timeout.into()),
            false => write_back.check_fence(self.request),
        };
        if let Err(error) = checked {
            self.fail(error);
        }
    }

    /// Applies the guard of a commit. One that must not be sent fails.
    fn check(&mut self) {
        if let Some(Err(error)) = self.guard.as_ref().map(|guard| guard.apply_to_delegated(&mut self.ops)) {
            self.fail(error);
        }
    }
}

type Reply = oneshot::Sender<Result<fs::outcome::Result>>;

/// What the sending task does next.
enum Step {
    /// Waits until then, or for a change of the queue.
    Wait(Instant),
    /// Has the bytes of closed files stored, for the places up to this number.
    Fill(u64),
    Send,
}

/// A message of the sending task.
pub(super) enum Outgoing {
    Ops(Vec<QueuedOp>),
    /// Asks whether these late truncations conflict.
    Checks(Vec<Change>),
}

/// Returns the delegated operation for a mutation that was made at `time_ns`; `inode`: the one that it creates.
pub(super) fn delegated(time_ns: i64, inode: Option<u64>, op: fs::mutation::Op) -> fs::DelegatedOp {
    let mutation = Some(fs::Mutation { op: Some(op) });
    fs::DelegatedOp { time_ns, inode: inode.unwrap_or(0), mutation, ..Default::default() }
}

fn first_op(ops: &[fs::DelegatedOp]) -> Option<&fs::mutation::Op> {
    ops.first()?.mutation.as_ref()?.op.as_ref()
}

/// Returns whether an operation creates an inode.
pub(super) fn creates(op: &fs::mutation::Op) -> bool {
    use fs::mutation::Op;
    matches!(op, Op::Create(_) | Op::Mkdir(_) | Op::Mknod(_) | Op::Symlink(_))
}

impl State {
    /// Returns whether the leader does not apply operations, so that no more of them should be acknowledged.
    pub(super) fn is_stalled(&self) -> bool {
        self.submitted - self.completed >= MAX_QUEUED_OPS as u64
            || self.pending_since.is_some_and(|since| since.elapsed() > STALL_TIMEOUT)
            || (self.has_pending() && self.write_back.log.get().is_some_and(|log| log.is_full()))
    }

    fn is_overdue(&self) -> bool {
        self.has_pending() && self.oldest_pending.is_some_and(|since| since.elapsed() > MAX_PENDING_AGE)
    }

    /// Returns whether delegated operations are pending.
    pub(super) fn has_pending(&self) -> bool {
        self.submitted > self.completed
    }

    /// Returns whether the session may have expired without this client's knowledge.
    pub(super) fn is_fenced(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.fenced(Instant::now()))
    }

    /// Adds a delegated operation; `inode`: the inode that it creates, truncates or leaves without a name.
    /// `subjects`: the files and directories that would show older content without it.
    pub(super) fn push(
        &mut self,
        time_ns: i64,
        inode: Option<u64>,
        op: fs::mutation::Op,
        subjects: Vec<u64>,
    ) {
        debug_assert!(inode.is_some() || !creates(&op), "a new inode has its number");
        let created = inode.filter(|_| creates(&op));
        let request = request::of(&op);
        // A successor opens the files by itself, and the end of the session closes them.
        let is_change =
            self.session.is_some() && !matches!(op, fs::mutation::Op::Open(_) | fs::mutation::Op::Close(_));
        let user = current_user();
        let change = is_change.then(|| self.write_back.order.lock().add(user.unwrap_or_default(), None));

        let op = delegated(time_ns, created, op);
        let items = Item::of(&op);
        let log = self.write_back.log.get().filter(|_| is_change);
        let stamp = log.map(|log| {
            log.operation(Operation { op: op.clone(), subjects: subjects.clone(), user }, request)
        });

        let ops = Ops { ops: vec![op], part: stamp.map(Part::of_operation), guard: None, change };
        if let Some(number) = self.push_back(ops, inode, None) {
            self.last_change = number;
            self.acknowledged.push_back(Acknowledged { change, stamp, subjects, items });
        }
    }

    /// Gives operations their place in the order, and returns its number.
    pub(super) fn push_back(
        &mut self,
        Ops { ops, part, guard, change }: Ops,
        pending_inode: Option<u64>,
        reply: Option<Reply>,
    ) -> Option<u64> {
        // The session may have ended since the caller's check. The operation would never be sent, and all
        // waiters would wait for it. Dropping `reply` tells its receiver that there is no outcome.
        self.session.as_ref()?;
        self.submitted += 1;
        if let Some(fs::mutation::Op::ReturnDelegations(_)) = first_op(&ops) {
            // The leader relies on it that no commit is recorded while a return is pending.
            (self.returns, self.last_change) = (self.returns + 1, self.submitted);
        }
        let queued_at = Instant::now();
        self.pending_since.get_or_insert(queued_at);
        self.oldest_pending.get_or_insert(queued_at);
        if let Some(pending_inode) = pending_inode {
            self.pending_inodes.insert(pending_inode, self.submitted);
        }
        self.queue.push_back(QueuedOp {
            number: self.submitted,
            ops,
            part,
            guard,
            change,
            is_late: false,
            pending_inode,
            reply,
            request: Request::current(),
            queued_at,
        });
        Some(self.submitted)
    }

    fn next_step(&self, now: Instant) -> Step {
        let Some(first) = self.queue.front().filter(|_| !self.is_stopped) else {
            return Step::Wait(now + CLIENT_CHECK_INTERVAL);
        };
        let since = self.pending_since.unwrap_or(now);
        let is_full = self.queue.len() >= BATCH_OPS;
        let started = self
            .filling
            .map_or(0, |filling| self.queue.partition_point(|queued| queued.number <= filling.until));
        // From the back, since places are mostly filled in order.
        if self.queue.range(..started).rev().any(|queued| queued.ops.is_empty()) {
            // Files that share a sync should share an entry of the log.
            if let Some(due) =
                self.filling.map(|filling| filling.since + BATCH_DELAY).filter(|&due| now < due)
            {
                return Step::Wait(due);
            }
        } else if let Some(closed) = self.closed.front() {
            let (is_urgent, is_next) = (closed.number <= self.urgent, closed.number == first.number);
            let (delay, hold) = if is_urgent || is_full {
                (Duration::ZERO, URGENT_HOLD_TIME)
            } else {
                (CONTENT_DELAY, HOLD_TIME)
            };
            let held_until = |closed: &ClosedFile| closed.held_since().map(|since| since + hold);
            let due = held_until(closed).unwrap_or(since + delay);
            if now >= due && (is_urgent || is_next) {
                let last = if is_urgent { self.urgent } else { self.submitted };
                let held = self.closed.iter().skip(1).find(|closed| held_until(closed) > Some(now));
                return Step::Fill(held.map_or(last, |held| last.min(held.number - 1)));
            }
            if is_next {
                return Step::Wait(due);
            }
        }
        if first.ops.is_empty() {
            Step::Wait(now + CLIENT_CHECK_INTERVAL)
        } else if self.urgent > self.completed || is_full || now >= since + BATCH_DELAY {
            Step::Send
        } else {
            Step::Wait(since + BATCH_DELAY)
        }
    }

    /// Takes the next operations out of the queue, in the form in which they are sent.
    pub(super) fn take(&mut self) -> Vec<QueuedOp> {
        let (mut ops, mut bytes) = (0, 0);
        let mut batch = Vec::new();
        while let Some(next) = self.queue.front().filter(|next| !next.ops.is_empty()) {
            let standing = self.standing(next);
            ops += next.ops.len();
            bytes += next.ops.iter().map(|op| op.encoded_len() + 8).sum::<usize>();
            let is_full = ops > MAX_DELEGATED_OPS || (bytes > BATCH_BYTES && !batch.is_empty());
            if is_full || standing == Standing::Lost {
                break;
            }

            let mut next = self.queue.pop_front().expect("the queue has a first operation");
            next.check();
            next.mark(standing);
            batch.push(next);
            if standing == (Standing::Late { lapse: 0 }) {
                // Without the number of a lapse, the namenodes would go on after its rejection.
                break;
            }
        }
        batch
    }

    /// Has operations that were not attempted sent again, before all others.
    fn put_back(&mut self, ops: impl DoubleEndedIterator<Item = QueuedOp>) {
        ops.rev().for_each(|queued| self.queue.push_front(queued));
    }

    /// Records the outcomes of a batch. False: an acknowledged operation was rejected.
    fn record_outcomes(
        &mut self,
        batch: Vec<QueuedOp>,
        outcomes: Vec<fs::Outcome>,
        files: &dyn BufferedFiles,
    ) -> bool {
        let mut all_done = true;
        let (mut batch, mut outcomes) = (batch.into_iter(), outcomes.into_iter());
        while let Some(queued) = batch.next() {
            let result = result_of(outcomes.by_ref().take(queued.ops.len()));
            match (queued.change, rejection_in(&result)) {
                (Some(change), None) => self.write_back.order.lock().note_stored(change),
                (Some(change), Some(rejection)) if queued.is_late => {
                    self.put_back(std::iter::once(queued).chain(batch));
                    self.reject_late(change, &rejection);
                    self.drop_lost(files);
                    break;
                }
                // A truncation whose bytes are rejected leaves a size that this client does not know.
                (_, Some(_)) if queued.ops.len() > 1 && result.is_ok() => all_done = false,
                _ => {}
            }
            all_done &= self.complete(queued, result);
        }

        self.pending_since = self.has_pending().then(Instant::now);
        self.oldest_pending = self.queue.front().map(|queued| queued.queued_at);
        all_done
    }

    /// Records the result of the next operation. False: it was acknowledged, and is rejected.
    fn complete(&mut self, queued: QueuedOp, result: Result<fs::outcome::Result>) -> bool {
        self.completed += 1;
        debug_assert_eq!(queued.number, self.completed, "operations are done in order");
        if let Some(inode) = queued.pending_inode
            && self.pending_inodes.get(&inode) == Some(&queued.number)
        {
            self.pending_inodes.remove(&inode);
        }

        // Another client may have removed the file that a late open names. That loses no change.
        let is_late_open = queued.change.is_none() && queued.number <= self.last_contested;
        match (queued.reply, result) {
            // The receiver may be gone.
            (Some(reply), result) => drop(reply.send(result)),
            (None, Err(error)) if !is_late_open => {
                tracing::error!(%error, "delegated change failed: an acknowledged change is lost");
                let lost = Vec::from_iter(self.acknowledged.pop_front());
                self.lose_operations(&lost, &error.clone().into());
                self.losses().record(error);
                return false;
            }
            (None, _) => drop(self.acknowledged.pop_front()),
        }
        true
    }
}

/// Returns the result of operations that share a place: the first error, or else the outcome of the last.
fn result_of(outcomes: impl Iterator<Item = fs::Outcome>) -> Result<fs::outcome::Result> {
    let is_error = |outcome: &fs::Outcome| matches!(outcome.result, Some(fs::outcome::Result::Error(_)));
    let outcome = outcomes.reduce(|first, next| if is_error(&first) { first } else { next });
    match outcome.unwrap_or_default().result {
        Some(fs::outcome::Result::Error(error)) => Err(Error::from(error)),
        Some(result) => Ok(result),
        None => Err(ErrorCode::Malformed.because("a delegated operation without an outcome")),
    }
}

/// Returns the error of an operation, or of the file that it commits.
fn rejection_in(result: &Result<fs::outcome::Result>) -> Option<Error> {
    match result {
        Ok(fs::outcome::Result::Commit(commit)) => commit.files.iter().find_map(|file| match &file.result {
            Some(fs::file_outcome::Result::Error(error)) => Some(error.clone().into()),
            _ => None,
        }),
        Ok(_) => None,
        Err(error) => Some(error.clone()),
    }
}

impl Delegations {
    /// Adds delegated operations for one entry of the log, and waits for the outcome of the last, or the first error.
    pub(super) async fn perform(&self, mut ops: Ops) -> Result<fs::outcome::Result> {
        ops.part = ops.part.or_else(|| Part::of_request(request::of(first_op(&ops.ops)?)));
        // A commit of buffered writes that had timed out would be made again, and be applied twice.
        let is_lasting = ops.guard.as_ref().is_some_and(CommitGuard::is_acknowledged);
        let deadline = if is_lasting { Instant::now() + NO_TIMEOUT } else { self.patience.deadline() };

        let (reply, outcome) = oneshot::channel();
        self.lock().push_back(ops, None, Some(reply));
        self.hurry(u64::MAX);

        match self.patience.wait(deadline, outcome).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(ErrorCode::SessionExpired.because("its delegated operations are lost")),
            None => Err(ErrorCode::Timeout.because("delegated operations are not applied")),
        }
    }

    /// Waits until all operations so far are applied. If any was lost since `cursor` last reported an error,
    /// returns the latest loss.
    pub(crate) async fn flush(&self, cursor: &ErrSeqCursor) -> Result<()> {
        self.wait_until_applied().await?;
        cursor.check_and_advance(&mut self.lock().losses()).map_or(Ok(()), Err)
    }

    /// As [`Delegations::flush`], for the client as a whole.
    pub(crate) async fn flush_all(&self) -> Result<()> {
        self.flush(&self.cursor).await
    }

    /// As [`Delegations::flush`], for operations that must only come later: losses are not reported.
    pub(crate) async fn wait_until_applied(&self) -> Result<()> {
        self.wait_until(u64::MAX).await
    }

    /// As [`Delegations::wait_until_applied`], for a change that must not be made without the operations before it.
    pub(crate) async fn wait_to_follow(&self) -> Result<()> {
        let session =
            Some(self.lock()).filter(|state| state.has_pending()).and_then(|state| state.session.clone());
        self.wait_until_applied().await?;
        match session {
            Some(session) if session.expired() => {
                Err(ErrorCode::SessionExpired.because("earlier changes may be lost"))
            }
            _ => Ok(()),
        }
    }

    /// Waits until all changes of names and attributes are applied; the content of closed files may follow.
    pub(crate) async fn wait_for_changes(&self) -> Result<()> {
        let until = self.lock().last_change;
        self.wait_until(until).await
    }

    /// Waits until the namenode has applied or rejected the creation, truncation or removal of the inode.
    pub(crate) async fn wait_for_inode(&self, inode: u64) -> Result<()> {
        let Some(until) = self.lock().pending_inodes.get(&inode).copied() else { return Ok(()) };
        self.wait_until(until).await
    }

    /// Has the operations up to this number sent at once, and waits until they are done.
    pub(crate) async fn wait_until(&self, number: u64) -> Result<()> {
        let Some(until) = self.hurry(number) else { return Ok(()) };
        self.wait_while(&self.done, "delegated operations are not applied", |state| state.completed < until)
            .await
    }

    /// Has the operations up to this number sent at once. Returns the number of the last, unless all are done.
    pub(super) fn hurry(&self, number: u64) -> Option<u64> {
        let mut state = self.lock();
        let until = Some(number.min(state.submitted)).filter(|&until| until > state.completed)?;
        state.urgent = state.urgent.max(until);
        self.work.notify_one();
        Some(until)
    }

    /// Waits until another delegated operation may be acknowledged.
    pub(super) async fn throttle(&self) -> Result<()> {
        let wait = |state: &State| state.is_overdue() || state.is_stalled() || state.is_fenced();
        self.wait_while(&self.done, "earlier delegated operations are not applied", wait).await
    }

    /// Returns whether delegated operations are pending.
    pub(crate) fn has_pending(&self) -> bool {
        self.lock().has_pending()
    }

    /// Handles the outcome of a batch; `None`: a revocation has kept it from being executed. True: all delegations are to be returned.
    pub(super) fn complete_batch(
        &self,
        session: &Session,
        batch: Vec<QueuedOp>,
        outcome: Result<Option<fs::outcome::Result>>,
    ) -> bool {
        let mut state = self.lock();
        if state.session.as_ref().is_none_or(|own| own.id() != session.id()) {
            // Even if the batch was applied, it was counted as lost with its session.
            return false;
        }
        let sent: usize = batch.iter().map(|queued| queued.ops.len()).sum();
        let done = match outcome {
            Ok(Some(fs::outcome::Result::DelegatedOps(done))) if done.outcomes.len() == sent => done,
            Ok(None) => {
                state.put_back(batch.into_iter());
                return false;
            }
            Err(error) if session.expired() => {
                tracing::debug!(%error, "session ended before its delegated changes were applied");
                return false;
            }
            rejected => {
                // The whole batch was rejected and not applied; or a newer or broken namenode has answered.
                let malformed = || ErrorCode::Malformed.because("the outcome of delegated operations");
                let error = rejected.err().unwrap_or_else(malformed);
                let outcome = fs::Outcome { result: Some(fs::outcome::Result::Error(error.into())) };
                fs::DelegatedOpsOutcome { outcomes: vec![outcome; sent], must_return: true }
            }
        };
        let all_done = state.record_outcomes(batch, done.outcomes, &*self.open_files);
        drop(state);
        self.done.notify_waiters();
        done.must_return || !all_done
    }

    /// Wakes the sending task if the queue needs it earlier than it would wake by itself. To wake a thread for each
    /// operation costs more than the operation.
    pub(super) fn wake_sender(&self, state: &mut State) {
        let Some(until) = state.sender_sleeps_until else { return };
        if !matches!(state.next_step(Instant::now()), Step::Wait(due) if due >= until) {
            state.sender_sleeps_until = None;
            self.work.notify_one();
        }
    }

    /// Takes one step, and returns the message if one is to be sent.
    pub(super) async fn next_message(self: &Arc<Delegations>) -> Option<(MutationSeq, Outgoing)> {
        let until = {
            let mut state = self.lock();
            state.sender_sleeps_until = None;
            match state.next_step(Instant::now()) {
                Step::Send => {
                    // Before the checks: a revocation that they miss then keeps the message from being executed.
                    let seq = state.session.as_ref()?.next_seq();
                    return Some((seq, state.outgoing(&*self.open_files)));
                }
                Step::Fill(until) => {
                    self.fill_closed(state, until);
                    return None;
                }
                Step::Wait(until) => *state.sender_sleeps_until.insert(until),
            }
        };
        let _ = timeout_at(until, self.work.notified()).await;
        None
    }
}
