//! Group commit: many clients' commands in one log entry, with one timestamp and one fsync.
//!
//! Commands wait in one bounded queue. While fewer than a few entries are in flight, all queued commands (up to a
//! limit) form the next entry; so a single command is sent at once, and under load entries grow by themselves.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::trace::{self, RequestId};
use cairn_proto::fs::{Command, Cred, Mutation, Outcome, mutation, outcome};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Error, ErrorCode};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::fatal::FatalSignal;
use crate::membership::log_clock::LogClock;
use crate::metrics::{Metrics, mutation_name, mutation_number};
use crate::raft::{Pending, RaftHandle};

/// Maximum number of queued commands.
const MAX_QUEUED_COMMANDS: usize = 16 << 10;
/// Maximum number of commands in one entry.
const BATCH_COMMANDS: usize = 2048;
/// Maximum encoded size of one entry in bytes, unless one command alone is larger.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of entries in flight.
const ENTRIES_AHEAD: usize = 3;
/// Time for which [`Proposer::propose`] waits for an outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);

/// Called with the outcome of a command, or with the error that prevented it.
pub type OnOutcome = Box<dyn FnOnce(Result<Outcome, Error>) + Send>;

/// Returns a command of the leader itself, without a session.
pub fn own(op: mutation::Op) -> Command {
    Command { cred: Some(Cred::root()), mutation: Some(Mutation { op: Some(op) }), ..Command::default() }
}

/// Proposes commands to the log. Clones share one queue.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
    group: RaftHandle,
    counters: Arc<Metrics>,
}

struct Waiting {
    command: Command,
    bytes: usize,
    queued: QueuedCommand,
}

/// The callback for an outcome, and the data to count the command with.
struct QueuedCommand {
    request: RequestId,
    on_outcome: OnOutcome,
    operation: usize,
    since: Instant,
    counters: Arc<Metrics>,
}

impl QueuedCommand {
    fn complete(self, result: Result<Outcome, Error>) {
        let done =
            matches!(&result, Ok(Outcome { result }) if !matches!(result, Some(outcome::Result::Error(_))));
        let took = self.since.elapsed();
        self.counters.mutations.record(self.operation, done, took);
        trace::done(self.request, mutation_name(self.operation), took, !done);
        (self.on_outcome)(result);
    }
}

impl Proposer {
    /// Starts the queue of a group; it ends when the last clone is dropped.
    pub fn start(
        group: RaftHandle,
        clock: LogClock,
        counters: Arc<Metrics>,
        alarm: &FatalSignal,
    ) -> Proposer {
        let (queue, waiting) = mpsc::channel(MAX_QUEUED_COMMANDS);
        alarm.spawn("the task that fills the log", drain(group.clone(), clock, counters.clone(), waiting));
        Proposer { queue, group, counters }
    }

    /// Proposes a command and waits for its outcome. After an error the command was not executed; only after
    /// `Unavailable` that is unknown.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        let (sender, outcome) = oneshot::channel();
        // The caller may have stopped waiting.
        let on_outcome = Box::new(move |result| drop(sender.send(result)));
        self.submit(RequestId::default(), command, on_outcome).await;
        match tokio::time::timeout(OUTCOME_TIMEOUT, outcome).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ErrorCode::Unavailable.because("the namenode is stopping")),
            Err(_) => Err(ErrorCode::Unavailable.because("no majority of the namenodes answers")),
        }
    }

    /// Queues a command on behalf of `request`; waits while the queue is full. `on_outcome` is called exactly
    /// once, possibly before this returns.
    pub async fn submit(&self, request: RequestId, command: Command, on_outcome: OnOutcome) {
        let op = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
        let operation = op.map_or(usize::MAX, mutation_number);
        let counters = self.counters.clone();
        let queued = QueuedCommand { request, on_outcome, operation, since: Instant::now(), counters };
        if let Some(error) = self.group.refusal() {
            return queued.complete(Err(error));
        }
        let bytes = command.encoded_len();
        if bytes > MAX_MESSAGE {
            return queued.complete(Err(ErrorCode::TooLarge.because(format!("a change of {bytes} bytes"))));
        }
        if let Err(unsent) = self.queue.send(Waiting { command, bytes, queued }).await {
            unsent.0.queued.complete(Err(ErrorCode::Unavailable.because("the namenode is stopping")));
        }
    }
}

async fn drain(
    group: RaftHandle,
    clock: LogClock,
    counters: Arc<Metrics>,
    mut waiting: mpsc::Receiver<Waiting>,
) {
    let entries = Arc::new(Semaphore::new(ENTRIES_AHEAD));
    let mut deferred: Option<Waiting> = None;
    loop {
        let Ok(permit) = entries.clone().acquire_owned().await else { return };
        let Some(first) = (match deferred.take() {
            Some(first) => Some(first),
            None => waiting.recv().await,
        }) else {
            return;
        };
        let mut bytes = first.bytes;
        let mut commands = vec![first.command];
        let mut completions = vec![first.queued];
        while commands.len() < BATCH_COMMANDS {
            let Ok(next) = waiting.try_recv() else { break };
            if bytes + next.bytes > BATCH_BYTES {
                deferred = Some(next);
                break;
            }
            bytes += next.bytes;
            commands.push(next.command);
            completions.push(next.queued);
        }
        let batch = clock.entry(commands);
        counters.proposed(completions.len());
        let since = Instant::now();
        // In order: the next entry is submitted only after this one.
        match group.write(Bytes::from(batch.encode_to_vec())).await {
            Ok(pending) => {
                let counters = counters.clone();
                drop(tokio::spawn(async move {
                    deliver(pending, completions, permit, || counters.commits.observe(since.elapsed())).await;
                }));
            }
            Err(error) => completions.into_iter().for_each(|queued| queued.complete(Err(error.clone()))),
        }
    }
}

/// Reports the outcome of every command; `applied` is called if the entry was applied.
async fn deliver(
    pending: Pending,
    completions: Vec<QueuedCommand>,
    permit: OwnedSemaphorePermit,
    applied: impl FnOnce(),
) {
    let result = pending.await;
    drop(permit);
    match result {
        Ok(outcomes) => {
            applied();
            let mut outcomes = outcomes.into_iter();
            for queued in completions {
                let missing = || ErrorCode::Io.because("the log gave no outcome for a command");
                queued.complete(outcomes.next().ok_or_else(missing));
            }
        }
        Err(error) => completions.into_iter().for_each(|queued| queued.complete(Err(error.clone()))),
    }
}
