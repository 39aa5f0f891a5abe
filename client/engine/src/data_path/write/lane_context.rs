//! What the lanes of a client share: their chains, the datanodes to avoid, and whether the cluster has space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_host::net::Network;
use cairn_proto::data::GrantRequest;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::chain::{Chain, NO_NODE};
use super::spread::Member;
use super::{ChunkAllocator, ChunkRequest, GrantPool, LaneKey, LanePools, WriteConfig};
use crate::connection::link::Link;
use crate::connection::released_chunks::ReleasedChunks;
use crate::data_path::data_connection::{self, Connection};
use crate::data_path::suspects::Suspects;
use crate::types::backoff::Backoff;
use crate::types::metrics::Counters;

/// Time for which a "no space" answer counts, unless a chunk was allocated since.
const NO_SPACE_TTL: Duration = Duration::from_secs(5);
/// Time for which new chunks avoid a full datanode; its heartbeats have reported its free space by then.
const FULL_NODE_TTL: Duration = Duration::from_secs(2);
/// Interval at which a failed datanode is probed while new chunks avoid it.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of chains above which the oldest ended one is dropped.
const MAX_CHAINS: usize = 512;

/// State that all lanes of a client share.
pub(super) struct LaneContext {
    pub(super) allocator: Arc<dyn ChunkAllocator>,
    link: Link,
    pub(super) write_config: WriteConfig,
    pub(super) counters: Arc<Counters>,
    pub(super) chains: Chains,
    pub(super) closed: AtomicBool,
    pub(super) releases: Arc<ReleasedChunks>,
    /// Datanodes to avoid: until when, and whether they are only full.
    excluded: Mutex<BTreeMap<u32, (Instant, bool)>>,
    /// The same datanodes except full ones, so that readers avoid them too.
    suspects: Arc<Suspects>,
    /// The last allocation, if the namenode had no space for it.
    full: Mutex<Option<NoSpace>>,
    /// A bit for each number of replicas whose new chunks may get commit records. If this client dies, its session lasts until
    /// datanodes of these chunks answer.
    recording: AtomicU64,
    /// That of the last chain that was opened.
    retransmission_time: Mutex<Duration>,
}

/// An allocation for which the namenode had no space.
struct NoSpace {
    at: Instant,
    error: Error,
    /// Files were removed since, so the error does not count any more.
    is_outdated: bool,
}

/// Chains by chunk, kept for a while after they ended: for syncs, and for reads of uncommitted bytes.
#[derive(Default)]
pub(super) struct Chains(Mutex<BTreeMap<u64, Arc<Chain>>>);

impl LaneContext {
    pub(super) fn new(
        allocator: Arc<dyn ChunkAllocator>,
        network: Arc<dyn Network>,
        write_config: WriteConfig,
        counters: Arc<Counters>,
        suspects: Arc<Suspects>,
    ) -> LaneContext {
        LaneContext {
            releases: allocator.releases(),
            link: allocator.link().unwrap_or_else(|| Link::new(network)),
            allocator,
            write_config,
            counters,
            chains: Chains::default(),
            closed: AtomicBool::new(false),
            excluded: Mutex::default(),
            suspects,
            full: Mutex::default(),
            recording: AtomicU64::new(0),
            retransmission_time: Mutex::default(),
        }
    }

    /// Lets new chunks with this number of replicas get commit records.
    pub(super) fn expect_records(&self, replication: u32) {
        self.recording.fetch_or(1u64.rotate_left(replication), Ordering::Relaxed);
    }

    /// Tries once to allocate a chunk and open its chain. `ChainBroken` and `DiskFull` are failures of the chain.
    pub(super) async fn open_chain(
        self: &Arc<Self>,
        key: LaneKey,
        member: Option<Member>,
        (pool, grant): (&Arc<GrantPool>, GrantRequest),
    ) -> Result<(Arc<Chain>, Connection)> {
        let replication = key.replication();
        let classes = key.classes();
        let with_records = self.recording.load(Ordering::Relaxed) & 1u64.rotate_left(replication) != 0;
        let (exclude, is_owed) = (self.excluded_now(), grant.is_owed);
        let avoids_full = self.excluded.lock().values().any(|(_, is_full)| *is_full);
        let request =
            ChunkRequest { replication, classes, exclude, with_records, prefers_host: true, is_owed };
        let chain = Chain::new(match member {
            Some(member) => member.allocate(&*self.allocator, request).await?,
            None => self.allocator.allocate(request).await?,
        });
        if !with_records {
            chain.forbid_records();
        }
        if avoids_full && chain.is_short() && !is_owed {
            // The leader takes them for failed ones until they report their space. Full disks must not cost a replica.
            self.include_full();
            self.abandon(&chain);
            return Err(ErrorCode::DiskFull.because("too few datanodes have room"));
        }
        match chain.open((pool, grant), &self.link, &self.allocator.cluster_id(), &self.write_config).await {
            Ok(connection) => {
                *self.retransmission_time.lock() = connection.retransmission_time();
                self.chains.insert(Arc::clone(&chain));
                Ok((chain, connection))
            }
            Err((error, node)) => {
                Counters::add(&self.counters.chain_failures, 1);
                let chunk = chain.chunk;
                tracing::warn!(chunk, node, %error, "cannot open the write chain; retrying on other datanodes");
                self.abandon(&chain);
                self.blame(&chain.replicas, node, error.code).await;
                let is_full = error.code == ErrorCode::DiskFull;
                Err(if is_full { error } else { Error::new(ErrorCode::ChainBroken, error.to_string()) })
            }
        }
    }

    /// Seals a chunk that gets no bytes, without delaying the next attempt.
    fn abandon(self: &Arc<Self>, chain: &Arc<Chain>) {
        self.releases.end(chain.chunk);
        let (context, chain) = (Arc::clone(self), Arc::clone(chain));
        cairn_host::spawn(async move { context.seal(&chain, 0).await });
    }

    /// Lets new chunks use the datanodes again that were full.
    pub(super) fn include_full(&self) {
        self.excluded.lock().retain(|_, (_, is_full)| !*is_full);
    }

    pub(super) fn note_full(&self, error: Option<Error>) {
        *self.full() = error.map(|error| NoSpace { at: Instant::now(), error, is_outdated: false });
    }

    fn full(&self) -> MutexGuard<'_, Option<NoSpace>> {
        self.full.lock()
    }

    /// Returns the last "no space" error, if it came after `since` and no chunk was allocated later.
    pub(super) fn full_since(&self, since: Instant) -> Option<Error> {
        let full = self.full();
        full.as_ref().filter(|full| full.at >= since && !full.is_outdated).map(|full| full.error.clone())
    }

    /// Returns the last "no space" error, if it is recent and no chunk was allocated later.
    pub(super) fn full_lately(&self) -> Option<Error> {
        self.full_since(Instant::now().checked_sub(NO_SPACE_TTL)?)
    }

    /// Returns the datanodes that new chunks should avoid for now.
    pub(super) fn excluded_now(&self) -> Vec<u32> {
        let mut excluded = self.excluded.lock();
        let now = Instant::now();
        excluded.retain(|_, (until, _)| *until > now);
        excluded.keys().copied().collect()
    }

    /// Excludes the datanode `node`, or if that is 0, those that fail a probe. If all answer, the first one:
    /// it would have reported a stalled datanode downstream by now, so its own disk hangs.
    pub(super) async fn blame(self: &Arc<Self>, replicas: &[fs::ReplicaInfo], node: u32, reason: ErrorCode) {
        if node != 0 {
            return self.exclude_until_restart(replicas, node, reason);
        }
        let probes = replicas
            .iter()
            .map(|replica| self.answers(&replica.address).map(|answers| (!answers).then_some(replica.node)));
        let mut silent: Vec<u32> = futures::future::join_all(probes).await.into_iter().flatten().collect();
        if silent.is_empty() {
            silent.extend(replicas.first().map(|head| head.node));
        }
        silent.into_iter().for_each(|node| self.exclude_until_restart(replicas, node, reason));
    }

    /// Excludes one of `replicas`. Avoiding it after its restart would fill the other datanodes, and strand its space.
    pub(super) fn exclude_until_restart(
        self: &Arc<Self>,
        replicas: &[fs::ReplicaInfo],
        node: u32,
        reason: ErrorCode,
    ) {
        let is_new = reason != ErrorCode::DiskFull && !self.excluded_now().contains(&node);
        self.exclude([node], reason);
        if is_new && let Some(replica) = replicas.iter().find(|replica| replica.node == node) {
            cairn_host::spawn(Arc::clone(self).include_after_restart(node, replica.address.clone()));
        }
    }

    async fn include_after_restart(self: Arc<Self>, node: u32, address: String) {
        // An answer alone proves nothing: a datanode whose disk hangs gives one, too.
        let mut was_down = false;
        while !self.closed.load(Ordering::Relaxed) && self.excluded_now().contains(&node) {
            match self.probe(&address).await {
                Ok(()) if was_down => return self.include(&[node]),
                Ok(()) => {}
                Err(error) => was_down |= error.code == ErrorCode::Unavailable,
            }
            tokio::time::sleep(RESTART_CHECK_INTERVAL * if was_down { 1 } else { 4 }).await;
        }
    }

    /// Returns the time for each step of a probe, at the distance of the datanodes.
    pub(super) fn probe_timeout(&self) -> Duration {
        self.write_config.probe_timeout() + *self.retransmission_time.lock()
    }

    /// Returns whether a datanode completes a handshake in time.
    pub(super) async fn answers(&self, address: &str) -> bool {
        self.probe(address).await.is_ok()
    }

    async fn probe(&self, address: &str) -> Result<()> {
        let (cluster_id, timeout) = (self.allocator.cluster_id(), self.probe_timeout());
        data_connection::dial(&self.link, address, &cluster_id, timeout).await.map(drop)
    }

    /// Lets new chunks use these datanodes again.
    pub(super) fn include(&self, nodes: &[u32]) {
        self.excluded.lock().retain(|node, _| !nodes.contains(node));
    }

    pub(super) fn exclude(&self, nodes: impl IntoIterator<Item = u32>, reason: ErrorCode) {
        let is_full = reason == ErrorCode::DiskFull;
        let until = Instant::now() + if is_full { FULL_NODE_TTL } else { self.write_config.exclude_for };
        let mut excluded = self.excluded.lock();
        for node in nodes.into_iter().filter(|&node| node != NO_NODE) {
            excluded.insert(node, (until, is_full));
            if !is_full {
                self.suspects.note(node);
            }
        }
    }

    /// Seals the chunk, and retries for as long as the namenodes are away: an unsealed chunk is not repaired,
    /// and only the session's end would seal it otherwise.
    pub(super) async fn seal(&self, chain: &Chain, length: u64) {
        let (chunk, session) = (chain.chunk, chain.session);
        let mut backoff = Backoff::new();
        while let Err(error) = self.allocator.seal(session, chunk, length, chain.synced()).await {
            tracing::debug!(chunk, length, %error, "sealing the chunk failed; retrying");
            if error.code.is_final()
                || self.closed.load(Ordering::Relaxed)
                || self.allocator.session() != session
            {
                return;
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }
}

impl LanePools {
    /// Discards the last "no space" answer.
    pub(crate) fn retry_allocation(&self) {
        if let Some(full) = &mut *self.context.full() {
            full.is_outdated = true;
        }
    }

    /// Returns whether a recent allocation found no space, even if files were removed since.
    pub(crate) fn was_full(&self) -> bool {
        self.context.full().as_ref().is_some_and(|full| full.at.elapsed() < NO_SPACE_TTL)
    }
}

impl Chains {
    fn insert(&self, chain: Arc<Chain>) {
        let mut chains = self.0.lock();
        while chains.len() >= MAX_CHAINS {
            let Some(oldest) = chains.iter().find(|(_, chain)| chain.ended()).map(|(&chunk, _)| chunk) else {
                break;
            };
            chains.remove(&oldest);
        }
        chains.insert(chain.chunk, chain);
    }

    pub(super) fn get(&self, chunk: u64) -> Option<Arc<Chain>> {
        self.0.lock().get(&chunk).cloned()
    }
}
