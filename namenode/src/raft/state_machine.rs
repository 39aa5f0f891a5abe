//! The namespace as the Raft library's state machine. One transaction of the store applies many entries.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::timer::next_tick;
use cairn_metadata::store::{Durability, Store, StoreError, Txn};
use cairn_proto::fs::{Command, CommandBatch, mutation};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use prost::Message;

use super::GroupSettings;
use super::observer::Observer;
use super::retention::Retention;
use super::snapshot::{self, APPLIED, Builder, Content, HIGHEST_ID, Snapshot, put, put_membership};
use super::types::{Entry, LogId, Outcomes, SnapshotMeta, StoredMembership, Types};
use super::wire;
use crate::disk_watchdog;
use crate::fatal::{self, FatalSignal};
use crate::leader::inode_leases::InodeLeases;
use crate::membership::features::{RequiredLevel, stored_level};
use crate::store::RedbStore;

/// Maximum number of entries in one transaction.
const GROUP_ENTRIES: usize = 256;

/// Applies entries to a store.
pub struct StateMachine {
    store: Arc<RedbStore>,
    retention: Retention,
    leases: InodeLeases,
    required_level: RequiredLevel,
    observer: Option<Observer>,
    checkpoints: Arc<Checkpoints>,
    alarm: FatalSignal,
}

impl Drop for StateMachine {
    fn drop(&mut self) {
        // The library's task for the state machine has ended. Unless the namenode stops, that is a panic,
        // which is reported nowhere else.
        self.alarm.raise("the task that applies the log ended");
    }
}

/// State shared by the state machine and the checkpoint loop.
#[derive(Debug, Default)]
pub struct Checkpoints {
    /// Grows at the start and at the end of each transaction.
    applied: AtomicU64,
}

impl StateMachine {
    /// Returns a state machine over `store`, and the state for its checkpoint loop.
    pub fn new(
        store: Arc<RedbStore>,
        retention: Retention,
        settings: &GroupSettings,
        alarm: FatalSignal,
    ) -> (StateMachine, Arc<Checkpoints>) {
        let checkpoints = Arc::new(Checkpoints::default());
        let (leases, required_level) = (settings.leases.clone(), settings.required_level.clone());
        let machine = StateMachine {
            store,
            retention,
            leases,
            required_level,
            observer: settings.observer.clone(),
            checkpoints: checkpoints.clone(),
            alarm,
        };
        (machine, checkpoints)
    }

    /// Applies the first of `entries` in one transaction, and returns their outcomes.
    fn apply_some(&self, entries: &[Entry]) -> io::Result<Vec<Outcomes>> {
        let StateMachine { store, leases, required_level, observer, checkpoints, .. } = self;
        checkpoints.applied.fetch_add(1, Ordering::Relaxed);
        // In place: the store gives up the worker if it has to wait.
        let result = apply_while_warm(store, entries, leases, required_level, observer.as_ref());
        // A checkpoint may have come before the transaction began.
        checkpoints.applied.fetch_add(1, Ordering::Relaxed);
        result.map_err(snapshot::other)
    }
}

/// Makes the store durable every `every` if entries were applied since the last time. This bounds the replay
/// after a crash and lets the engine reuse its freed pages. `step` is [`disk_watchdog::CHECK_INTERVAL`].
pub async fn checkpoint_loop(
    store: Arc<RedbStore>,
    state: Arc<Checkpoints>,
    every: Duration,
    step: Duration,
    alarm: FatalSignal,
) {
    let mut covered = 0;
    loop {
        next_tick(every).await;
        let applied = state.applied.load(Ordering::Relaxed);
        if applied == covered {
            continue;
        }
        // It waits for the running transaction, which may have many pages to read.
        let shared = store.clone();
        let checkpoint = run_blocking(store.disk(), move || shared.checkpoint());
        let result = disk_watchdog::while_progressing(checkpoint, || store.calls().finished(), step).await;
        let Some(result) = result else {
            return alarm.raise("the disk does not answer: the store is not made durable");
        };
        match result {
            Ok(Ok(())) => covered = applied,
            Ok(Err(error)) => return alarm.raise(format!("making the store durable: {error}")),
            Err(error) => return alarm.raise(format!("making the store durable: {error}")),
        }
    }
}

/// Applies `entries` and records the last applied log id, in as few transactions as the store allows.
pub(super) fn apply(
    store: &RedbStore,
    entries: &[Entry],
    leases: &InodeLeases,
    required_level: &RequiredLevel,
    observer: Option<&Observer>,
) -> Result<Vec<Outcomes>, StoreError> {
    let mut outcomes = Vec::with_capacity(entries.len());
    while outcomes.len() < entries.len() {
        outcomes.extend(apply_while_warm(
            store,
            &entries[outcomes.len()..],
            leases,
            required_level,
            observer,
        )?);
    }
    Ok(outcomes)
}

/// Applies the first of `entries` in one transaction, and returns their outcomes. A panic in the metadata code becomes an
/// error: it must end the process, not only one task.
fn apply_while_warm(
    store: &RedbStore,
    entries: &[Entry],
    leases: &InodeLeases,
    required_level: &RequiredLevel,
    observer: Option<&Observer>,
) -> Result<Vec<Outcomes>, StoreError> {
    let attempt = || {
        let mut outcomes = Vec::with_capacity(entries.len());
        store.write(Durability::Applied, &mut |txn| {
            for entry in entries {
                store.demand().reach(entry.log_id.index());
                outcomes.push(apply_entry(txn, entry, leases, required_level)?);
                if let Some(Observer(observe)) = observer {
                    observe(entry.log_id.index(), txn);
                }
                // A long transaction would change more pages than the cache holds, and hide its entries from read-ahead.
                if store.demand().is_cold() {
                    break;
                }
            }
            match entries[..outcomes.len()].last() {
                Some(last) => put(txn, APPLIED, &wire::LogId::from(last.log_id)),
                None => Ok(()),
            }
        })?;
        leases.committed();
        Ok(outcomes)
    };
    catch_unwind(AssertUnwindSafe(attempt)).unwrap_or_else(|panic| {
        Err(StoreError::Damaged(format!(
            "applying a command panicked: {}",
            fatal::panic_message(panic.as_ref())
        )))
    })
}

fn apply_entry(
    txn: &mut dyn Txn,
    entry: &Entry,
    leases: &InodeLeases,
    required_level: &RequiredLevel,
) -> Result<Outcomes, StoreError> {
    match &entry.payload {
        EntryPayload::Blank => Ok(Outcomes::default()),
        EntryPayload::Normal(proposal) => {
            let index = entry.log_id.index();
            let batch = CommandBatch::decode(proposal.0.clone())
                .map_err(|error| StoreError::Damaged(format!("log record {index}: {error}")))?;
            // First, so that no store has a level that its directory does not show, or that this program lacks.
            if let Some(level) = raised_level(&batch) {
                required_level.raise(level).map_err(|error| StoreError::Engine(error.to_string()))?;
            }
            let mut changed = |command: &Command, inodes: &[u64], names| {
                leases.invalidate((command.session, command.seq), inodes);
                leases.record_names(names);
            };
            Ok(Outcomes(cairn_metadata::apply_and_report(txn, &batch, &mut changed)?))
        }
        EntryPayload::Membership(membership) => {
            let highest = membership.nodes().map(|(&id, _)| id).max().unwrap_or(0);
            let highest = highest.max(snapshot::highest_id(txn)?);
            put(txn, HIGHEST_ID, &highest)?;
            let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
            put_membership(txn, &stored)?;
            Ok(Outcomes::default())
        }
    }
}

/// Returns the feature level to which a batch raises the cluster's, if it does.
fn raised_level(batch: &CommandBatch) -> Option<u32> {
    let level = |command: &Command| match command.mutation.as_ref()?.op.as_ref()? {
        mutation::Op::RaiseFeatureLevel(raise) if command.session == 0 => Some(raise.level),
        _ => None,
    };
    batch.commands.iter().filter_map(level).max()
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Content;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = snapshot::current(&self.store).map_err(snapshot::other)?.meta;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        let (mut group, mut responders) = (Vec::new(), Vec::new());
        loop {
            while group.len() < GROUP_ENTRIES
                && let Some((entry, responder)) = entries.next().await.transpose()?
            {
                group.push(entry);
                responders.push(responder);
            }
            if group.is_empty() {
                return Ok(());
            }

            // A transaction may end early. Its replies do not wait for the rest of the group.
            let outcomes = self.apply_some(&group)?;
            group.drain(..outcomes.len());
            for (responder, outcomes) in responders.drain(..outcomes.len()).zip(outcomes) {
                if let Some(responder) = responder {
                    responder.send(outcomes);
                }
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.store.clone(), self.retention.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, content: Content) -> io::Result<()> {
        snapshot::install(self.store.clone(), meta.clone(), content).await?;
        self.required_level.raise(stored_level(&*self.store).unwrap_or(0)).map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshot = snapshot::current(&self.store).map_err(snapshot::other)?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

#[cfg(test)]
mod tests {
    use cairn_host::disk::{CachedRead, real};
    use cairn_proto::fs::{InitializeCluster, OpenSession};

    use super::*;
    use crate::log::Position;
    use crate::propose::own;
    use crate::raft::types::{Proposal, log_id};
    use crate::store::slow_disk::SlowDisk;
    use crate::tests::mkdir;

    fn entry(index: u64, commands: Vec<Command>) -> Entry {
        let batch = CommandBatch { time_ns: 1, log_time_ns: None, commands };
        let payload = EntryPayload::Normal(Proposal(batch.encode_to_vec().into()));
        Entry { log_id: log_id(Position { term: 1, index }), payload }
    }

    #[test]
    fn a_transaction_ends_with_the_first_entry_that_misses() {
        let dir = tempfile::tempdir().unwrap();
        let (path, leases) = (dir.path().join("s"), InodeLeases::default());
        let level = RequiredLevel::new(real(), dir.path().into());
        let make = |seq: u64| Command { session: 1, seq, ..own(mkdir(&format!("{seq:0200}"))) };
        let last_applied = |store: &RedbStore| {
            snapshot::describe(&*store.snapshot().unwrap()).unwrap().last_log_id.unwrap().index()
        };

        let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
        let form = InitializeCluster { cluster_id: "c".into(), ..InitializeCluster::default() };
        let begin =
            [mutation::Op::InitializeCluster(form), mutation::Op::OpenSession(OpenSession::default())];
        let entries = [entry(1, begin.map(own).into()), entry(2, (1..500).map(make).collect())];
        apply(&store, &entries, &leases, &level, None).unwrap();
        store.checkpoint().unwrap();
        drop(store);

        // Without a cache, since a debug build reads the whole store when it opens it.
        let store = RedbStore::open(&path, 0, Arc::new(SlowDisk::new(CachedRead::Miss))).unwrap();
        let entries = [3, 4, 5].map(|index| entry(index, vec![make(500 + index)]));
        assert_eq!(apply_while_warm(&store, &entries, &leases, &level, None).unwrap().len(), 1);
        assert_eq!(last_applied(&store), 3);
        assert_eq!(apply(&store, &entries[1..], &leases, &level, None).unwrap().len(), 2);
        assert_eq!(last_applied(&store), 5);
    }

    #[tokio::test]
    async fn a_checkpoint_that_does_not_end_raises_the_alarm() {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("s"), 1 << 20, cairn_host::disk::real()).unwrap();
        let (store, alarm, state) =
            (Arc::new(store), FatalSignal::default(), Arc::new(Checkpoints::default()));
        let (release, held) = std::sync::mpsc::channel::<()>();
        let writer = store.clone();
        let hanging = std::thread::spawn(move || {
            writer.write(Durability::Applied, &mut |_| {
                // As long as this transaction lasts, no other one begins.
                let _ = held.recv();
                Ok(())
            })
        });
        state.applied.store(1, Ordering::Relaxed);
        let step = Duration::from_millis(2);
        checkpoint_loop(store, state, step * 10, step, alarm.clone()).await;
        assert!(alarm.raised().await.starts_with("the disk does not answer"));
        drop(release);
        hanging.join().unwrap().unwrap();
    }
}
