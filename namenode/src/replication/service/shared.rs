//! The leader's state behind its lock, and the rounds and proposals that work on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_host::clock::Clock;
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{chunk_index, events, records, settings};
use cairn_proto::fs::{Command, FsStats, Outcome};
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::fatal::FatalSignal;
use crate::leader::capabilities::Capabilities;
use crate::propose::own;
use crate::replication::datanodes::proposal::Proposal;
use crate::replication::datanodes::registry::Past;
use crate::replication::now::Now;
use crate::replication::round;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::round::order_results;
use crate::replication::scans::Trigger;
use crate::replication::scans::reading;
use crate::replication::settings::{Settings, millis};

/// Proposes a command to the log and waits for its outcome.
pub type Propose = Arc<dyn Fn(Command) -> BoxFuture<'static, Result<Outcome, Error>> + Send + Sync>;

/// Delay of a round after a wake-up, so that several answers are processed together.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// State and services that the replication manager's tasks share.
pub struct Shared {
    pub store: Arc<dyn Store>,
    pub propose: Propose,
    pub clock: Arc<dyn Clock>,
    pub settings: Settings,
    pub capabilities: Capabilities,
    pub alarm: FatalSignal,
    pub origin: Instant,
    /// The cluster is in safe mode, as of the last round or change of a setting.
    pub safe_mode: AtomicBool,
    /// Held while `safe_mode` is read from the store, so that the latest state is the last to be written.
    pub safe_mode_refresh: Mutex<()>,
    /// Held from the check that datanodes may go until their new state is in force.
    pub departures: tokio::sync::Mutex<()>,
    pub state: Mutex<State>,
    pub wake: Notify,
}

/// The leader's state; `None` while this namenode does not lead.
#[derive(Default)]
pub struct State {
    /// Number of leaderships so far.
    pub generations: u64,
    pub leader: Option<LeaderState>,
}

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn now_ms(&self) -> u64 {
        millis(self.origin.elapsed())
    }

    /// Runs `work` on the leader's state, then submits the proposals that it made. Returns `None` if this
    /// namenode does not lead, or if `generation` is over.
    pub fn with<R>(
        self: &Arc<Self>,
        generation: Option<u64>,
        work: impl FnOnce(&mut LeaderState, u64) -> R,
    ) -> Option<R> {
        let mut state = self.lock();
        let leader = state.leader.as_mut()?;
        if generation.is_some_and(|generation| generation != leader.generation) {
            return None;
        }
        let result = work(leader, self.now_ms());
        let generation = leader.generation;
        let outbox = std::mem::take(&mut leader.replicas.proposals.outbox);
        drop(state);
        for proposal in outbox {
            cairn_host::spawn(propose(self.clone(), generation, proposal));
        }
        Some(result)
    }

    /// Runs `body` over a view of the store.
    pub fn read<R>(&self, mut body: impl FnMut(&dyn View) -> Result<R, StoreError>) -> Result<R, Error> {
        let mut result = None;
        self.store.read(&mut |view| body(view).map(|found| result = Some(found))).map_err(unreadable)?;
        result.ok_or_else(|| ErrorCode::Io.because("the store has not run a read"))
    }

    pub fn read_stats(&self) -> Result<FsStats, Error> {
        self.read(cairn_metadata::stats)
    }

    pub fn read_chunk(&self, chunk: u64) -> Result<Option<Chunk>, Error> {
        self.read(|view| records::chunk(view, chunk))
    }

    /// Tells a new leader what earlier ones knew of each datanode, so that the wait for a dead one goes on.
    pub fn recall_datanodes(self: &Arc<Self>, generation: u64) {
        let now_ns = self.clock.now_ns();
        let read = self.read(|view| {
            let log = events::log(view)?;
            let past = |(node, _)| {
                let silent_ns =
                    events::silent_since(&log, node).map_or(0, |since_ns| now_ns.saturating_sub(since_ns));
                let silent_ms = u64::try_from(silent_ns / 1_000_000).unwrap_or(0);
                Ok((node, Past { bytes: chunk_index::bytes_on(view, node)?, silent_ms }))
            };
            records::datanodes(view)?.into_iter().map(past).collect::<Result<Vec<_>, _>>()
        });
        match read {
            Ok(all) => drop(self.with(Some(generation), |leader, _| {
                for (node, past) in all {
                    leader.replicas.registry.datanodes.entry(node).or_default().past = past;
                }
            })),
            Err(error) => self.alarm.raise(format!("reading the datanodes' records: {error}")),
        }
    }

    /// Reads whether the cluster is in safe mode.
    pub fn refresh_safe_mode(&self) {
        let _one_at_a_time = self.safe_mode_refresh.lock();
        let mut is_safe = false;
        let read = self.store.read(&mut |view| {
            let meta = records::meta(view)?.unwrap_or_default();
            is_safe = settings::value(&meta, settings::SAFE_MODE) == Some(1);
            Ok(())
        });
        match read {
            Ok(()) => self.safe_mode.store(is_safe, Ordering::Relaxed),
            Err(error) => self.alarm.raise(format!("reading the settings: {error}")),
        }
    }

    /// Runs one round. Returns false if the leadership is over.
    pub fn round(self: &Arc<Self>, generation: u64, trigger: Trigger) -> bool {
        if trigger == Trigger::Timer {
            match self.read(|view| Ok((records::meta(view)?.unwrap_or_default(), records::datanodes(view)?)))
            {
                Ok((meta, records)) => {
                    self.refresh_safe_mode();
                    self.with(Some(generation), |leader, now_ms| {
                        leader.set_datanodes(records, meta.next_node, now_ms);
                        leader.set_meta(meta, &self.settings, now_ms);
                    });
                }
                Err(error) => self.alarm.raise(format!("reading the datanodes' records: {error}")),
            }
        }
        let begun = self.with(Some(generation), |leader, now_ms| {
            round::begin(leader, trigger, Now { ms: now_ms, ns: self.clock.now_ns() })
        });
        let Some((request, answered)) = begun else { return false };
        match reading::read(self.store.as_ref(), &request) {
            Ok(mut read) => self.with(Some(generation), |leader, now_ms| {
                // Also between the timed rounds: by an older record, garbage that a backup holds would be given up.
                leader.set_meta(std::mem::take(&mut read.meta), &self.settings, now_ms);
                if round::end(leader, read, answered, Now { ms: now_ms, ns: self.clock.now_ns() }) {
                    self.wake.notify_one();
                }
            }),
            Err(error) => {
                // A leader that cannot read what to repair is worse than none.
                self.alarm.raise(format!("reading chunk records: {error}"));
                self.with(Some(generation), |leader, _| {
                    leader.replicas.rechecks.extend(request.rechecks);
                    leader.replicas.proposals.answered.extend(answered);
                })
            }
        }
        .is_some()
    }
}

/// Submits a proposal and processes its answer.
async fn propose(shared: Arc<Shared>, generation: u64, proposal: Proposal) {
    let answer = (shared.propose)(own(proposal.operation())).await;
    shared.with(Some(generation), |leader, now_ms| {
        order_results::proposal_done(leader, &proposal, answer, now_ms);
    });
    shared.wake.notify_one();
}

/// Runs the reconcile loop until the leadership ends.
pub async fn watch(shared: Arc<Shared>, generation: u64) {
    let mut next = Instant::now() + shared.settings.round;
    // Rounds take at most half of the time: each costs something for every datanode, and answers need the lock.
    let mut took = Duration::ZERO;
    loop {
        let trigger = tokio::select! {
            () = tokio::time::sleep_until(next) => Trigger::Timer,
            () = shared.wake.notified() => {
                tokio::time::sleep(BATCH_DELAY.max(took).min(shared.settings.round)).await;
                Trigger::Event
            }
        };
        if trigger == Trigger::Timer {
            next = Instant::now() + shared.settings.round;
        }
        let begun = Instant::now();
        if !shared.round(generation, trigger) {
            return;
        }
        took = begun.elapsed();
    }
}

/// The error for requests that only the leader serves.
pub fn not_leading() -> Error {
    ErrorCode::NotLeader.because("datanodes register with the leader")
}

/// The error for a store that cannot be read.
pub fn unreadable(error: StoreError) -> Error {
    ErrorCode::Io.because(error.to_string())
}
