//! The shell around the leader's state: its lock, the tasks and streams that drive it, and the calls of the rest of the namenode.

mod class_status;
pub mod datanode_stream;
mod decommission;
mod leader_probe;
pub mod observation;
mod open_chunks;
mod recent_heads;
pub mod shared;
pub mod status;
pub mod trash;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_host::clock::Clock;
use cairn_metadata::store::Store;
use cairn_planner::placement::PlacementRequest;
use cairn_proto::control::{
    BalanceReply, BalanceRequest, ClientReplicaReport, DatanodeMessage, ForgetDatanodeRequest,
    NamenodeMessage, ScrubRequest, SetDatanodeRequest,
};
use cairn_proto::fs::{self, ChunkState, Liveness};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_proto::{Error, ErrorCode};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use self::shared::{Propose, Shared, not_leading, watch};
use crate::fatal::FatalSignal;
use crate::leader::capabilities::Capabilities;
use crate::propose::Proposer;
use crate::replication::datanodes::registry::DatanodeEntry;
use crate::replication::now::Now;
use crate::replication::repair::health_map::HealthCounts;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::scans::{Purpose, Trigger};
use crate::replication::settings::{Settings, chunk_size};

/// Manages datanodes and replicas while this namenode leads. Cheap to clone.
#[derive(Clone)]
pub struct ReplicationManager(pub(super) Arc<Shared>);

impl ReplicationManager {
    /// Creates a manager that is idle until [`ReplicationManager::lead`].
    pub fn new(
        store: Arc<dyn Store>,
        proposer: Proposer,
        clock: Arc<dyn Clock>,
        settings: Settings,
        alarm: FatalSignal,
    ) -> ReplicationManager {
        let propose: Propose = Arc::new(move |command| {
            let proposer = proposer.clone();
            Box::pin(async move { proposer.propose(command).await })
        });
        ReplicationManager::with(store, propose, clock, settings, alarm)
    }

    pub(super) fn with(
        store: Arc<dyn Store>,
        propose: Propose,
        clock: Arc<dyn Clock>,
        settings: Settings,
        alarm: FatalSignal,
    ) -> ReplicationManager {
        let capabilities = Capabilities::new(settings.capabilities, store.clone(), clock.clone());
        ReplicationManager(Arc::new(Shared {
            store,
            capabilities,
            propose,
            clock,
            settings,
            alarm,
            origin: Instant::now(),
            safe_mode: AtomicBool::new(false),
            safe_mode_refresh: Mutex::default(),
            departures: tokio::sync::Mutex::default(),
            state: Mutex::default(),
            wake: Notify::new(),
        }))
    }

    /// Starts to lead: begins with empty soft state and starts the reconcile loop.
    pub async fn lead(&self, term: u64) {
        let generation = {
            let mut state = self.0.lock();
            if state.leader.as_ref().is_some_and(|leader| leader.term == term) {
                return;
            }
            state.generations += 1;
            let generation = state.generations;
            let now_ms = self.0.now_ms();
            state.leader = Some(LeaderState::new(term, generation, now_ms, self.0.settings.clone()));
            generation
        };
        // The first round runs here, because queries may arrive as soon as this returns.
        self.0.recall_datanodes(generation);
        self.0.round(generation, Trigger::Timer);
        self.0.alarm.spawn("the reconcile loop", watch(self.0.clone(), generation));
    }

    /// Stops leading: ends the streams and drops orders and plans.
    pub async fn follow(&self) {
        self.0.lock().leader = None;
        self.0.wake.notify_one();
    }

    /// Chooses datanodes for a new chunk, the client's host first: at least one, fewer than wanted if few can
    /// take it.
    pub fn choose_targets(
        &self,
        request: &fs::AllocateChunk,
        default_replication: u32,
    ) -> Result<Vec<u32>, Error> {
        let wanted = if request.replication == 0 { default_replication } else { request.replication };
        let stats = self.0.read_stats()?;
        self.0
            .with(None, |leader, now_ms| {
                let nodes = &leader.replicas.registry.nodes;
                let replicas = cairn_planner::placement::attainable(
                    nodes,
                    wanted.clamp(1, MAX_REPLICATION) as usize,
                    default_replication as usize,
                );
                let avoid = request.exclude.iter().copied().collect();
                let request = PlacementRequest {
                    replicas,
                    classes: request.classes.unwrap_or_default(),
                    min_replicas: cairn_metadata::settings::min_replicas(&leader.meta) as usize,
                    is_owed: request.is_owed,
                    room: chunk_size(&leader.meta),
                    host: &request.client_host,
                    avoid: &avoid,
                    seed: rand::random(),
                };
                let passes = leader.scans.passes(Purpose::Purge);
                let chosen = leader.space.reclaim.choose(&leader.replicas, passes, &request, &stats, now_ms);
                if chosen.as_ref().is_err_and(|error| error.code == cairn_proto::ErrorCode::Unavailable) {
                    leader.space.purges.writer_waited_ms = Some(now_ms);
                }
                chosen
            })
            .ok_or_else(not_leading)?
    }

    /// Queues a chunk that was just sealed, so that its replicas are sealed soon: a client may wait for that.
    /// The scan would reach it later.
    pub fn recheck_chunk(&self, chunk: u64) {
        self.0.with(None, |leader, _| leader.replicas.recheck(chunk));
        self.0.wake.notify_one();
    }

    /// Notes that a session has yet to commit bytes of these chunks.
    pub fn keep_uncommitted(&self, session: u64, chunks: &[u64]) {
        // A session is heard within its lease, which is no longer than the grace period; not each message has the list.
        let for_ms = (self.0.settings.garbage_grace.as_millis() as u64).saturating_mul(2);
        self.0
            .with(None, |leader, now_ms| leader.replicas.uncommitted.renew(session, chunks, now_ms, for_ms));
    }

    /// As [`ReplicationManager::keep_uncommitted`], for a session that cannot say which chunks they are.
    pub fn keep_all_uncommitted(&self, session: u64) {
        let for_ms = (self.0.settings.garbage_grace.as_millis() as u64).saturating_mul(2);
        self.0.with(None, |leader, now_ms| leader.replicas.uncommitted.renew_all(session, now_ms, for_ms));
    }

    /// Notes that a session will commit no more bytes of these chunks: without live ones they are garbage.
    pub fn released(&self, session: u64, chunks: &[u64]) {
        self.0.with(None, |leader, _| {
            for &chunk in chunks {
                leader.release(chunk, session);
                leader.replicas.recheck(chunk);
            }
        });
    }

    /// Adds the leader's soft state to an answer: liveness and the order in which to read replicas, free
    /// space, the progress of repair. Does nothing if this namenode does not lead.
    pub fn complete_answer(&self, answer: &mut fs::Answer) {
        let now_ns = self.0.clock.now_ns();
        let configured = &self.0.settings;
        self.0.with(None, |leader, now_ms| {
            status::complete_answer(leader, answer, Now { ms: now_ms, ns: now_ns }, configured);
        });
    }

    /// Whether the cluster rejects changes.
    pub fn is_in_safe_mode(&self) -> bool {
        self.0.safe_mode.load(Ordering::Relaxed)
    }

    /// Follows a setting that has just been changed.
    pub fn settings_changed(&self) {
        self.0.refresh_safe_mode();
    }

    /// Returns the time since this namenode started, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    /// Returns the most chunks that lacked replicas at a time since the last call.
    pub fn take_most_lacking(&self) -> u64 {
        self.0.with(None, |leader, _| leader.repair.queue.take_most_lacking()).unwrap_or(0)
    }

    /// Returns the log time, in nanoseconds.
    pub fn now_ns(&self) -> i64 {
        self.0.clock.now_ns()
    }

    /// Returns the signer of clients' capabilities for chunks.
    pub fn capabilities(&self) -> &Capabilities {
        &self.0.capabilities
    }

    /// Returns the number of chunks in each state per range of ids, and the number of ids in a range; `None`
    /// if this namenode does not lead.
    pub fn health_map(&self) -> Option<(Vec<HealthCounts>, u64)> {
        self.0.with(None, |leader, _| leader.repair.audit.health_map.read())
    }

    /// Serves a datanode's stream until it ends.
    pub async fn serve_datanode(
        &self,
        incoming: Streaming<DatanodeMessage>,
        outgoing: mpsc::Sender<Result<NamenodeMessage, Status>>,
    ) {
        datanode_stream::serve(&self.0, incoming, outgoing).await;
    }

    /// Checks a replica that a client reported as bad. The fault may be in the client's network, so the
    /// datanode is ordered to seal the replica once more, which fails if the replica is short or missing.
    /// Corruption on disk was already reported by the datanode when it read the replica for the client.
    pub fn report_bad(&self, bad: ClientReplicaReport) {
        let Ok(Some(record)) = self.0.read_chunk(bad.chunk) else { return };
        if record.state() != ChunkState::Sealed || !record.replicas.contains(&bad.node) {
            return;
        }
        tracing::info!(
            chunk = bad.chunk,
            node = bad.node,
            reason = bad.reason,
            "bad replica reported by a client"
        );
        self.0.with(None, |leader, now_ms| {
            leader.replicas.queue_check(bad.node, bad.chunk, record.length, now_ms);
        });
        self.0.wake.notify_one();
    }
}

impl ReplicationManager {
    /// Whether a request to balance is in force.
    pub fn is_balancing(&self) -> bool {
        self.0.with(None, |leader, now_ms| leader.moves.balancer.is_active(now_ms)) == Some(true)
    }

    /// Balances for a limited time, and returns the progress. A threshold of 0 ends it.
    pub fn balance(&self, request: &BalanceRequest) -> Result<BalanceReply, Error> {
        if request.threshold_percent > 100 {
            let detail = format!("a threshold of {} %", request.threshold_percent);
            return Err(ErrorCode::Invalid.because(detail));
        }
        let reply = self.0.with(None, |leader, now_ms| {
            let uses_classes = leader.sums().tiered_chunks > 0;
            leader.moves.balancer.request(request, uses_classes, now_ms);
            let totals = leader.repair.queue.totals();
            let waiting = totals.to_copy() + totals.missing;
            leader.moves.balancer.report(
                &leader.replicas.registry.nodes,
                waiting,
                leader.scans.is_up_to_date(),
            )
        });
        reply.ok_or_else(not_leading)
    }

    /// Sets the administrative state of datanodes, and returns them. Fails before it has changed any if the cluster
    /// could not do without them, unless `force` is set.
    pub async fn set_state(&self, request: &SetDatanodeRequest) -> Result<Vec<u32>, Error> {
        decommission::set_state(&self.0, request).await
    }

    /// Removes a dead datanode from the records of some chunks, and after the last of them its own record.
    pub async fn forget(&self, request: &ForgetDatanodeRequest) -> Result<fs::DatanodeForgotten, Error> {
        decommission::forget(&self.0, request).await
    }
}

/// Maximum number of chunks that one scrub request may name.
const MAX_SCRUB: usize = 100_000;

impl ReplicationManager {
    /// Orders datanodes to read and verify their replicas; returns how many do.
    pub fn scrub(&self, request: &ScrubRequest) -> Result<u32, Error> {
        if request.chunks.len() > MAX_SCRUB {
            let detail = format!(
                "{} chunks to scrub; name at most {MAX_SCRUB}, or none for all",
                request.chunks.len()
            );
            return Err(ErrorCode::TooLarge.because(detail));
        }
        let mut holders: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for &chunk in &request.chunks {
            let record = self.0.read_chunk(chunk)?;
            let record = record.ok_or_else(|| ErrorCode::ChunkNotFound.because(format!("chunk {chunk}")))?;
            record.replicas.iter().for_each(|node| holders.entry(*node).or_default().push(chunk));
        }
        self.0.with(None, |leader, now_ms| scrub(leader, request, holders, now_ms)).ok_or_else(not_leading)?
    }
}

fn scrub(
    leader: &mut LeaderState,
    request: &ScrubRequest,
    mut holders: BTreeMap<u32, Vec<u64>>,
    now_ms: u64,
) -> Result<u32, Error> {
    // One that is away for a moment gets the order when it is back.
    let registry = &leader.replicas.registry;
    let is_present = |(node, entry): &(&u32, &DatanodeEntry)| {
        entry.stream.is_some() || registry.liveness(**node) != Liveness::Dead
    };
    let present: Vec<u32> = registry.datanodes.iter().filter(is_present).map(|(node, _)| *node).collect();
    if request.node != 0 && !present.contains(&request.node) {
        let detail =
            format!("datanode {} is not registered; `cairn status` lists those that are", request.node);
        return Err(ErrorCode::Unavailable.because(detail));
    }
    let mut sent = 0;
    for node in present.into_iter().filter(|node| request.node == 0 || request.node == *node) {
        let chunks = holders.remove(&node).unwrap_or_default();
        if !request.chunks.is_empty() && chunks.is_empty() {
            continue;
        }
        leader.replicas.registry.datanodes.entry(node).or_default().queue_scrub(chunks);
        leader.replicas.send_scrubs(node, now_ms);
        sent += 1;
    }
    Ok(sent)
}
