//! The Raft group of namenodes. Only this folder uses the Raft library; other code sees a [`RaftHandle`].
//!
//! Version and pitfalls of the library: `docs/internals/decisions/0001-raft-library.md`.

mod append_answers;
mod append_link;
mod append_stream;
mod append_window;
mod campaign;
mod commit_position;
mod contact;
mod divergence;
mod first_members;
mod force_new_cluster;
#[cfg(test)]
mod golden_tests;
mod heartbeat;
mod log_storage;
mod members;
mod network;
pub(crate) mod observer;
mod progress;
mod quorum;
mod retention;
mod roll_call;
mod service;
mod snapshot;
mod snapshot_receive;
mod snapshot_send;
mod standing;
mod state_machine;
mod types;
mod wire;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::blocking::run_blocking;
use cairn_host::disk::SharedDisk;
use cairn_proto::fs::Outcome;
use cairn_proto::{Error, ErrorCode};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardToLeader, InitializeError, LinearizableReadError, RaftError,
};
use openraft::impls::OneshotResponder;
use openraft::{Instant, LinearizerOption, LogIdOptionExt, Raft, RaftMetrics, ServerState, SnapshotPolicy};
use tokio::sync::watch;
use tokio::task::AbortHandle;

#[cfg(test)]
pub use first_members::append_for_test;
pub use first_members::write_first_members;
pub use force_new_cluster::{StoredGroup, apply_whole_log, begin_log, force_new_cluster};
pub use network::MESSAGE_LIMIT;
pub use service::RaftService;
pub use snapshot::highest_id;
pub use snapshot_send::send_parts;
pub use types::batch_of;

use crate::disk_space::DiskSpace;
use crate::disk_watchdog;
use crate::fatal::FatalSignal;
use crate::leader::inode_leases::InodeLeases;
use crate::log::Log;
use crate::membership::features::RequiredLevel;
use crate::store::RedbStore;
use campaign::Campaign;
use contact::Contact;
use first_members::to_nodes;
use log_storage::LogStorage;
use network::Network;
use quorum::Quorum;
use retention::{Purger, Retention};
use snapshot_receive::SnapshotReceiver;
use standing::Standing;
use state_machine::StateMachine;
use types::{Proposal, Types};

/// Maximum time for which a read waits until the leader has confirmed its leadership.
const READ_WAIT: Duration = Duration::from_millis(1500);
/// Maximum time to send and install a snapshot, which is a whole store. A transfer without progress ends much
/// earlier (`snapshot_send.rs`).
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Minimum time without an acknowledgement from a majority after which the leader rejects proposals.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of commits that may wait to be applied: ten minutes' worth on a follower. At this limit, the library neither
/// sends nor answers heartbeats.
const MAX_UNAPPLIED_COMMITS: u64 = 1 << 16;

/// Settings of the Raft group.
#[derive(Debug, Clone)]
pub struct GroupSettings {
    /// Minimum and maximum election timeout of a follower, in milliseconds.
    pub election_timeout_ms: (u64, u64),
    /// Interval between the leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Number of entries between two Raft snapshots, up to which the log may be purged.
    pub snapshot_every: u64,
    /// Number of applied entries kept in the log for followers that lag.
    pub log_keep: u64,
    /// Size up to which the log is kept for an absent member; `None`: it follows the size of the store.
    pub log_keep_bytes: Option<u64>,
    /// Interval between checkpoints, which make the store durable.
    pub checkpoint_every: Duration,
    /// Directory of received snapshots until they are installed.
    pub incoming: PathBuf,
    /// Network to the other members.
    pub network: Arc<dyn cairn_host::net::Network>,
    /// The certificate that it uses, if any.
    pub tls: Option<cairn_host::tls::Tls>,
    /// Disk with the log and the store.
    pub disk: SharedDisk,
    /// The space on it.
    pub space: DiskSpace,
    /// Leases that applied commands invalidate.
    pub leases: InodeLeases,
    /// The feature level that applied commands raise, and that the other members must support.
    pub required_level: RequiredLevel,
    /// Incarnation of the group: members exchange messages only with their own.
    pub incarnation: u64,
    /// Sees the namespace after each entry.
    pub observer: Option<observer::Observer>,
}

impl GroupSettings {
    /// Returns settings with short times for a group in the directory of a test.
    #[cfg(test)]
    fn of_test(dir: &std::path::Path, disk: SharedDisk) -> GroupSettings {
        GroupSettings {
            election_timeout_ms: (100, 200),
            heartbeat_ms: 20,
            snapshot_every: 100,
            log_keep: 100,
            log_keep_bytes: None,
            checkpoint_every: Duration::from_secs(1),
            incoming: dir.join("incoming"),
            network: cairn_host::Env::default().network,
            tls: None,
            required_level: RequiredLevel::new(disk.clone(), dir.into()),
            space: DiskSpace::open(disk.clone(), dir, 0),
            disk,
            leases: InodeLeases::default(),
            incarnation: 0,
            observer: None,
        }
    }

    /// Returns the length of a leader's lease: for this time after a message from the leader, no member votes
    /// for another one. The library uses the same value.
    fn lease(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms.1)
    }

    /// Returns for how long a member may be silent: `floor`, or longer where the lease is set for distant members.
    fn silence_limit(&self, floor: Duration) -> Duration {
        floor.max(self.lease() / 2)
    }
}

/// The leader of the group, as far as this namenode knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// Whether this namenode considers itself the leader.
    pub leads: bool,
    /// The leader's id and address, if known.
    pub leader: Option<(u64, String)>,
}

impl Leadership {
    /// Returns the leader's address, or an empty string if no leader is known.
    pub fn address(&self) -> String {
        self.leader.as_ref().map(|(_, address)| address.clone()).unwrap_or_default()
    }
}

/// A handle on the running group; clones share it.
#[derive(Clone)]
pub struct RaftHandle {
    raft: Raft<Types, StateMachine>,
    id: u64,
    cluster_id: String,
    settings: Arc<GroupSettings>,
    log: Log,
    store: Arc<RedbStore>,
    /// Serializes membership changes.
    changing: Arc<tokio::sync::Mutex<()>>,
    loops: Arc<BackgroundTasks>,
    contact: Contact,
    standing: watch::Receiver<Standing>,
    campaign: Campaign,
    retention: Retention,
    receiver: Arc<SnapshotReceiver>,
    alarm: FatalSignal,
}

/// Background loops that end with the group.
struct BackgroundTasks(Vec<AbortHandle>);

impl Drop for BackgroundTasks {
    fn drop(&mut self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

/// Waits for the outcomes of a batch.
pub type Pending = BoxFuture<'static, Result<Vec<Outcome>, Error>>;

impl RaftHandle {
    /// Starts this namenode's Raft node on a recovered log and store.
    pub async fn start(
        id: u64,
        cluster_id: String,
        log: Log,
        store: Arc<RedbStore>,
        settings: GroupSettings,
        alarm: FatalSignal,
    ) -> Result<RaftHandle, Error> {
        let config = raft_config(&cluster_id, &settings)?;
        // The store is durable as it was opened, but not after the library has applied the log again.
        let opened =
            snapshot::current(&store).map_err(|error| ErrorCode::Io.because(error.to_string()))?.meta;
        let retention = Retention::default();
        retention.record_snapshot(opened.last_log_id.next_index());
        let network = Network {
            id,
            cluster_id: cluster_id.clone(),
            incarnation: settings.incarnation,
            disk: settings.disk.clone(),
            space: settings.space.clone(),
            network: settings.network.clone(),
            log: log.clone(),
            retention: retention.clone(),
            contact: Contact::new(settings.required_level.clone()),
            heartbeat: Duration::from_millis(settings.heartbeat_ms),
            heartbeat_timeout: settings
                .silence_limit(heartbeat::HEARTBEAT_TIMEOUT)
                .min(network::MESSAGE_TIMEOUT),
        };
        let contact = network.contact.clone();
        let (machine, checkpoints) =
            StateMachine::new(store.clone(), retention.clone(), &settings, alarm.clone());
        let raft = Raft::new(id, config, network, LogStorage(log.clone()), machine)
            .await
            .map_err(|error| ErrorCode::Io.because(format!("starting Raft: {error}")))?;
        let checkpointing = state_machine::checkpoint_loop(
            store.clone(),
            checkpoints,
            settings.checkpoint_every,
            disk_watchdog::CHECK_INTERVAL,
            alarm.clone(),
        );
        let (published, standing) = watch::channel(Standing::of(&raft.server_metrics().borrow_watched()));
        let campaign = Campaign::new(raft.clone(), standing.clone());
        let quorum = || Quorum {
            raft: raft.clone(),
            id,
            log: log.clone(),
            contact: contact.clone(),
            standing: standing.clone(),
            campaign: campaign.clone(),
            lease: settings.lease(),
            heartbeat: Duration::from_millis(settings.heartbeat_ms),
        };
        let receiver = Arc::new(SnapshotReceiver::new(settings.disk.clone(), settings.incoming.clone()));
        let purger = Purger {
            receiver: receiver.clone(),
            raft: raft.clone(),
            log: log.clone(),
            store: store.clone(),
            retention: retention.clone(),
            space: settings.space.clone(),
            log_keep: settings.log_keep,
            log_keep_bytes: settings.log_keep_bytes,
        };
        let loops = vec![
            alarm.spawn("the task that purges the log", purger.run()),
            alarm.spawn("the task that removes unfinished snapshots", receiver.clone().sweep()),
            alarm.spawn(
                "the task that times elections",
                campaign.clone().run(contact.clone(), settings.lease()),
            ),
            alarm.spawn("the task that hands over", quorum().keep_lease()),
            alarm.spawn("the task that reports who is silent", quorum().report_silence()),
            alarm.spawn("the task that makes the store durable", checkpointing),
            alarm.spawn(
                "the task that watches Raft",
                standing::publish(raft.clone(), published, alarm.clone()),
            ),
            alarm.spawn(
                "the task that watches the log",
                watch_log(log.clone(), disk_watchdog::CHECK_INTERVAL, alarm.clone()),
            ),
        ];
        let changing = Arc::default();
        Ok(RaftHandle {
            raft,
            id,
            cluster_id,
            settings: Arc::new(settings),
            log,
            store,
            changing,
            loops: Arc::new(BackgroundTasks(loops)),
            contact,
            standing,
            campaign,
            retention,
            receiver,
            alarm,
        })
    }

    /// Returns this namenode's id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the id of the cluster that this namenode serves.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the error with which proposals are rejected now, or `None` if this namenode accepts them.
    pub fn refusal(&self) -> Option<Error> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader {
            // New entries would wait until a majority is back.
            return (!has_recent_quorum(&metrics, self.settings.silence_limit(QUORUM_TIMEOUT))).then(|| {
                ErrorCode::NoLeader.because("the leader has no contact with a majority of the namenodes")
            });
        }
        let leader = metrics.current_leader.and_then(|leader| metrics.membership_config.get_node(&leader));
        Some(match leader {
            Some(node) => ErrorCode::NotLeader.because(node.addr.clone()),
            None => ErrorCode::NoLeader.into(),
        })
    }

    /// Creates the initial membership and campaigns. Does nothing if there is a membership already.
    pub async fn initialize(&self, members: &BTreeMap<u64, String>) -> Result<(), Error> {
        match self.raft.initialize(to_nodes(members)).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(ErrorCode::Io.because(format!("forming the group: {error}"))),
        }
    }

    /// Keeps this namenode from campaigning for `delay`; it votes meanwhile.
    pub fn postpone_campaign(&self, delay: Duration) {
        self.campaign.postpone(delay);
    }

    /// Returns the current term and leader, as far as this namenode knows them.
    pub fn leadership(&self) -> Leadership {
        Standing::of(&self.raft.server_metrics().borrow_watched()).leadership
    }

    /// Waits until [`RaftHandle::leadership`] differs from `known`; `None` when the group has stopped.
    pub async fn leadership_after(&self, known: &Leadership) -> Option<Leadership> {
        let mut standing = self.standing.clone();
        loop {
            let now = self.leadership();
            if now != *known {
                return Some(now);
            }
            standing.changed().await.ok()?;
        }
    }

    /// Returns the index of the last entry applied to the store.
    pub fn applied(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_applied.map_or(0, |id| id.index())
    }

    /// Returns the index of the last entry in this namenode's log.
    pub fn last_log(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// Appends an encoded `CommandBatch` to the log, in the order of calls. The future gets the outcomes or
    /// an error later. After `Unavailable`, it is unknown whether the batch will be applied.
    pub async fn write(&self, batch: Bytes) -> Result<Pending, Error> {
        self.renew_lease().await;
        let (responder, applied) = OneshotResponder::new_pair();
        self.raft.client_write_ff(Proposal(batch), Some(responder)).await.map_err(stopped)?;
        Ok(Box::pin(async move {
            match applied.await {
                Ok(Ok(response)) => Ok(response.data.0),
                Ok(Err(error)) => Err(refused(error)),
                Err(_) => Err(ErrorCode::Unavailable.because("the namenode is stopping")),
            }
        }))
    }

    /// Waits for a limited time until the leader's lease is valid. The library accepts proposals only if a
    /// majority has acknowledged a message sent within the lease. With a high latency between the members, it
    /// is valid again and again, but not all the time.
    async fn renew_lease(&self) {
        let lease = self.settings.lease();
        if has_recent_quorum(&self.raft.metrics().borrow_watched(), lease / 2) {
            return;
        }
        // The rest of the lease is enough for the proposal to arrive.
        let option = LinearizerOption::new(Some(lease * 19 / 20), true).with_wait_timeout(READ_WAIT);
        // If there is no lease, the proposal itself fails with the reason.
        drop(self.raft.get_read_linearizer(option).await);
    }

    /// Waits until a read of the store sees all writes acknowledged before the call. Uses the leader's lease.
    pub async fn ensure_readable(&self) -> Result<(), Error> {
        let option = LinearizerOption::new(None, true).with_wait_timeout(READ_WAIT);
        let ready = async {
            let linearizer = self.raft.get_read_linearizer(option).await?;
            linearizer.try_await_ready(&self.raft, Some(READ_WAIT)).await.map_err(RaftError::Fatal)
        };
        match ready.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ErrorCode::NoLeader.because("the new leader is still catching up")),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => Err(forward(&to)),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ErrorCode::NoLeader.because("the leader has no contact with a majority of the namenodes"))
            }
            Err(RaftError::Fatal(error)) => Err(stopped(error)),
        }
    }

    /// Stops the Raft node and makes the store durable.
    pub async fn shutdown(&self) {
        self.alarm.disarm();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "stopping Raft");
        }
        self.loops.0.iter().for_each(AbortHandle::abort);
        let store = self.store.clone();
        let error = match run_blocking(&self.settings.disk, move || store.checkpoint()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(error, "cannot sync the store at shutdown; the Raft log has its latest changes");
    }
}

/// Whether a majority has acknowledged a message sent within the last `window`. A new leader, which has sent
/// none yet, counts as heard.
fn has_recent_quorum(metrics: &RaftMetrics<Types>, window: Duration) -> bool {
    let alone = metrics.membership_config.voter_ids().count() <= 1;
    alone || metrics.last_quorum_acked.is_none_or(|at| at.elapsed() < window)
}

fn raft_config(cluster_id: &str, settings: &GroupSettings) -> Result<Arc<openraft::Config>, Error> {
    let config = openraft::Config {
        cluster_name: cluster_id.to_owned(),
        election_timeout_min: settings.election_timeout_ms.0,
        election_timeout_max: settings.election_timeout_ms.1,
        heartbeat_interval: settings.heartbeat_ms,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign without a pre-vote.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_every.max(1)),
        // The library purges nothing by itself (`retention.rs`).
        max_in_snapshot_log_to_keep: u64::MAX,
        // If a follower's disk lost the end of its acknowledged log, the leader sends those entries again.
        // Otherwise it would for ever send entries that follow on the missing ones. Entries accepted by a
        // majority stay accepted. The library warns of wiped voters, which lose their votes with their log:
        // here a wiped voter never returns, since ids are not reused (`members.rs`).
        allow_log_reversion: Some(true),
        state_machine_channel_size: Some(MAX_UNAPPLIED_COMMITS),
        install_snapshot_timeout: SNAPSHOT_LIMIT.as_millis() as u64,
        ..openraft::Config::default()
    };
    let config =
        config.validate().map_err(|error| ErrorCode::Invalid.because(format!("Raft options: {error}")))?;
    Ok(Arc::new(config))
}

/// Raises the alarm if an operation of the log's writer does not complete. `step` is
/// [`disk_watchdog::CHECK_INTERVAL`].
async fn watch_log(log: Log, step: Duration, alarm: FatalSignal) {
    disk_watchdog::until_hung(|| log.under_way(), step).await;
    alarm.raise("the disk does not answer: the log is not written");
}

fn stopped(error: Fatal<Types>) -> Error {
    ErrorCode::Unavailable.because(format!("the namenode is stopping: {error}"))
}

fn forward(to: &ForwardToLeader<Types>) -> Error {
    match &to.leader_node {
        Some(node) => ErrorCode::NotLeader.because(node.addr.clone()),
        None => ErrorCode::NoLeader.into(),
    }
}

fn refused(error: ClientWriteError<Types>) -> Error {
    match error {
        ClientWriteError::ForwardToLeader(to) => forward(&to),
        // The next leader may still commit the entry.
        ClientWriteError::LogEntryDiscarded(_) => {
            ErrorCode::Unavailable.because("the leader changed before the change was known to be made")
        }
        other => ErrorCode::Unavailable.because(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogOptions;

    #[tokio::test]
    async fn a_log_that_is_not_written_raises_the_alarm() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path(), LogOptions::default(), cairn_host::disk::real()).unwrap();
        assert_eq!(log.under_way(), None);
        let (release, held) = std::sync::mpsc::channel::<()>();
        let hang = move |_| assert!(held.recv().is_err());
        log.save_vote(Bytes::from_static(b"vote"), Box::new(hang)).unwrap();
        let alarm = FatalSignal::default();
        watch_log(log.clone(), Duration::from_millis(5), alarm.clone()).await;
        assert!(alarm.raised().await.starts_with("the disk does not answer"));
        drop(release);
        log.close();
        assert_eq!(log.under_way(), None);
    }
}
