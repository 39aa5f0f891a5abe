//! Group commit: many clients' commands in one log entry, with one timestamp and one fsync.
//!
//! Commands wait in one bounded queue. While fewer than a few entries are in flight, all queued commands (up to a
//! limit) form the next entry; so a single command is sent at once, and under load entries grow by themselves.
//!
//! An entry costs each namenode far more than a command does. So it overlaps earlier entries only if it has as many commands as
//! they have together: two clients never wait for each other, and eight share two entries instead of spreading over three.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::trace::{self, RequestId};
use cairn_proto::fs::{Command, Cred, Mutation, Outcome, mutation, outcome};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Error, ErrorCode};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::fatal::FatalSignal;
use crate::membership::apply_backlog;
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
/// Number of commands that are worth an entry, however many are in flight.
const ENOUGH_COMMANDS: usize = 32;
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

    /// Returns the pause that the followers' backlog asks for between two changes. The queue itself never waits, since renewals
    /// and repairs share it.
    pub fn delay(&self) -> Duration {
        apply_backlog::delay(&self.group)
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

/// The receiving end of the queue, which cuts it into entries.
struct Batcher {
    waiting: mpsc::Receiver<Waiting>,
    /// The command that the last entry had no room for.
    deferred: Option<Waiting>,
    entries: Arc<Semaphore>,
    commands_in_flight: watch::Sender<usize>,
}

/// Counts an entry and its commands as in flight, until it is dropped.
struct InFlight {
    _entry: OwnedSemaphorePermit,
    commands: usize,
    total: watch::Sender<usize>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.total.send_modify(|total| *total -= self.commands);
    }
}

impl Batcher {
    fn new(waiting: mpsc::Receiver<Waiting>) -> Batcher {
        let entries = Arc::new(Semaphore::new(ENTRIES_AHEAD));
        Batcher { waiting, deferred: None, entries, commands_in_flight: watch::Sender::new(0) }
    }

    /// Waits until the next entry is due, and returns its commands. `None`: the queue has ended.
    async fn next_entry(&mut self) -> Option<(Vec<Waiting>, InFlight)> {
        let _entry = self.entries.clone().acquire_owned().await.ok()?;
        let first = match self.deferred.take() {
            Some(first) => first,
            None => self.waiting.recv().await?,
        };

        let mut bytes = first.bytes;
        let mut commands = vec![first];
        while commands.len() < BATCH_COMMANDS {
            let Some(next) = self.further_command(commands.len()).await else { break };
            if bytes + next.bytes > BATCH_BYTES {
                self.deferred = Some(next);
                break;
            }
            bytes += next.bytes;
            commands.push(next);
        }

        self.commands_in_flight.send_modify(|total| *total += commands.len());
        let in_flight = InFlight { _entry, commands: commands.len(), total: self.commands_in_flight.clone() };
        Some((commands, in_flight))
    }

    /// Returns a queued command, and waits for one only while the `gathered` ones are too few for an entry.
    async fn further_command(&mut self, gathered: usize) -> Option<Waiting> {
        if let Ok(next) = self.waiting.try_recv() {
            return Some(next);
        }

        let mut in_flight = self.commands_in_flight.subscribe();
        tokio::select! {
            biased;
            _ = in_flight.wait_for(|total| gathered >= ENOUGH_COMMANDS.min(*total)) => None,
            next = self.waiting.recv() => next,
        }
    }
}

async fn drain(group: RaftHandle, clock: LogClock, counters: Arc<Metrics>, waiting: mpsc::Receiver<Waiting>) {
    let mut batcher = Batcher::new(waiting);
    while let Some((entry, in_flight)) = batcher.next_entry().await {
        let (commands, completions): (Vec<Command>, Vec<QueuedCommand>) =
            entry.into_iter().map(|waiting| (waiting.command, waiting.queued)).unzip();
        let batch = clock.entry(commands);
        counters.proposed(completions.len());
        let since = Instant::now();
        // In order: the next entry is submitted only after this one.
        match group.write(Bytes::from(batch.encode_to_vec())).await {
            Ok(pending) => {
                let counters = counters.clone();
                drop(tokio::spawn(async move {
                    deliver(pending, completions, in_flight, || counters.commits.observe(since.elapsed()))
                        .await;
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
    in_flight: InFlight,
    applied: impl FnOnce(),
) {
    let result = pending.await;
    drop(in_flight);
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

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    fn submit(queue: &mpsc::Sender<Waiting>, count: usize, bytes: usize) {
        for _ in 0..count {
            let queued = QueuedCommand {
                request: RequestId::default(),
                on_outcome: Box::new(drop),
                operation: 0,
                since: Instant::now(),
                counters: Arc::default(),
            };
            assert!(queue.try_send(Waiting { command: Command::default(), bytes, queued }).is_ok());
        }
    }

    fn start() -> (mpsc::Sender<Waiting>, Batcher) {
        let (queue, waiting) = mpsc::channel(MAX_QUEUED_COMMANDS);
        (queue, Batcher::new(waiting))
    }

    #[test]
    fn an_entry_overlaps_others_once_it_has_as_many_commands() {
        let (queue, mut batcher) = start();
        let mut lone = || {
            submit(&queue, 1, 10);
            batcher.next_entry().now_or_never().flatten().expect("two clients never wait")
        };
        let _both = [lone(), lone()];

        let mut third = pin!(batcher.next_entry());
        submit(&queue, 1, 10);
        assert!(third.as_mut().now_or_never().is_none());
        submit(&queue, 1, 10);
        assert_eq!(third.now_or_never().flatten().unwrap().0.len(), 2);
    }

    #[test]
    fn a_lone_command_goes_when_the_entry_before_it_ends() {
        let (queue, mut batcher) = start();
        submit(&queue, 4, 10);
        let first = batcher.next_entry().now_or_never().flatten().unwrap();

        let mut second = pin!(batcher.next_entry());
        submit(&queue, 1, 10);
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert_eq!(second.now_or_never().flatten().unwrap().0.len(), 1);
    }

    #[test]
    fn a_large_or_full_entry_does_not_wait() {
        for (count, bytes, taken) in [(ENOUGH_COMMANDS, 10, ENOUGH_COMMANDS), (2, BATCH_BYTES, 1)] {
            let (queue, mut batcher) = start();
            submit(&queue, 2 * ENOUGH_COMMANDS, 10);
            let _first = batcher.next_entry().now_or_never().flatten().unwrap();

            submit(&queue, count, bytes);
            assert_eq!(batcher.next_entry().now_or_never().flatten().unwrap().0.len(), taken);
        }
    }
}
