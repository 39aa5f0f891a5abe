//! The lanes of a client, shared among its files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_host::net::Network;
use cairn_proto::{Error, fs};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::lane::Lane;
use super::lane_context::LaneContext;
use super::spread::DatanodeCount;
use super::{Chain, ChunkAllocator, GrantPool, LaneKey, OwnLanes, WriteConfig, claim_lane};
use crate::data_path::suspects::Suspects;
use crate::types::metrics::Counters;

/// Number of lanes among which the sequentially written files of one policy divide their runs.
const MAX_WIDTH: usize = 8;

/// All lanes, by [`LaneKey`].
pub(crate) struct LanePools {
    pub(super) context: Arc<LaneContext>,
    pools: Mutex<BTreeMap<LaneKey, LanePool>>,
    turn: AtomicUsize,
    datanodes: Arc<DatanodeCount>,
}

#[derive(Default)]
struct LanePool {
    grants: Arc<GrantPool>,
    shared: Vec<Arc<Lane>>,
    free: Vec<Arc<Lane>>,
    claims: Option<Arc<Lane>>,
    /// Number of files with lanes of their own.
    streams: usize,
}

impl LanePools {
    pub(crate) fn new(
        allocator: Arc<dyn ChunkAllocator>,
        network: Arc<dyn Network>,
        write_config: WriteConfig,
        counters: Arc<Counters>,
        suspects: Arc<Suspects>,
    ) -> Arc<LanePools> {
        Arc::new(LanePools {
            context: Arc::new(LaneContext::new(allocator, network, write_config, counters, suspects)),
            pools: Mutex::default(),
            turn: AtomicUsize::new(0),
            datanodes: Arc::default(),
        })
    }

    /// Returns a shared lane for a small append, in turn.
    pub(crate) fn shared(&self, key: LaneKey) -> Arc<Lane> {
        self.shared_at(key, self.turn.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns a shared lane: the same one for the same `turn`, once all are started and while there is space.
    pub(crate) fn shared_at(&self, key: LaneKey, turn: usize) -> Arc<Lane> {
        let mut pools = self.pools();
        let LanePool { shared: lanes, grants, .. } = pools.entry(key).or_default();
        if self.context.full_lately().is_some()
            && let Some(ready) = lanes.iter().find(|lane| lane.is_ready())
        {
            return Arc::clone(ready);
        }
        let wanted = self.context.write_config.lanes.max(1);
        if lanes.len() < wanted {
            let lane = Lane::start(key, Arc::clone(grants), Arc::clone(&self.context));
            lanes.push(Arc::clone(&lane));
            return lane;
        }
        Arc::clone(&lanes[turn % lanes.len()])
    }

    /// Returns the shared lane that gets the grants for buffered bytes: one with a chunk, if there is any.
    pub(crate) fn granting(&self, key: LaneKey) -> Arc<Lane> {
        let ready =
            self.pools().get(&key).and_then(|pool| pool.shared.iter().find(|lane| lane.is_ready()).cloned());
        ready.unwrap_or_else(|| self.shared(key))
    }

    /// Returns the lane of the claims, which is started if necessary.
    pub(crate) fn claiming(&self, key: LaneKey) -> Arc<Lane> {
        let start = || claim_lane::start(key, &self.context);
        Arc::clone(self.pools().entry(key).or_default().claims.get_or_insert_with(start))
    }

    pub(super) fn claim_lane(&self, key: LaneKey) -> Option<Arc<Lane>> {
        self.pools().get(&key)?.claims.clone()
    }

    /// Returns whether so many bytes of a policy are granted and not promised.
    pub(crate) fn has_grants(&self, key: LaneKey, bytes: u64) -> bool {
        self.pools().get(&key).is_some_and(|pool| pool.grants.shortage(bytes) == 0)
    }

    /// Lets the next chunks of a policy get commit records.
    pub(crate) fn expect_records(&self, key: LaneKey) {
        self.context.expect_records(key.replication());
    }

    /// Reserves a lane for one file, unless `most` files of its policy have lanes of their own.
    pub(crate) fn own(self: &Arc<LanePools>, key: LaneKey, most: usize) -> Option<OwnLanes> {
        {
            let mut pools = self.pools();
            let pool = pools.entry(key).or_default();
            if pool.streams >= most {
                return None;
            }
            pool.streams += 1;
        }
        Some(OwnLanes::new(self.take_lane(key, &[]), key, self))
    }

    /// Returns a free or a new lane, if possible none whose open chunk begins on one of the datanodes `taken`.
    pub(super) fn take_lane(&self, key: LaneKey, taken: &[u32]) -> Arc<Lane> {
        let mut pools = self.pools();
        let LanePool { free, grants, .. } = pools.entry(key).or_default();
        let apart = free.iter().rposition(|lane| lane.head().is_none_or(|head| !taken.contains(&head)));
        let lane = apart.map(|index| free.remove(index)).or_else(|| free.pop());
        lane.unwrap_or_else(|| Lane::start(key, Arc::clone(grants), Arc::clone(&self.context)))
    }

    /// Takes back the lanes of a file. They go on with the appends that they have.
    pub(super) fn end_stream(&self, key: LaneKey, lanes: Vec<Arc<Lane>>) {
        match self.pools().get_mut(&key) {
            Some(pool) => {
                pool.streams = pool.streams.saturating_sub(1);
                // The first lane is taken first again: its chunk may be on this machine.
                pool.free.extend(lanes.into_iter().rev());
            }
            None => lanes.iter().for_each(|lane| lane.close()),
        }
    }

    /// Returns the length of a run: the bytes of a file that go into one lane at least.
    pub(crate) fn run_bytes(&self) -> u64 {
        (self.context.write_config.window_bytes / 2).max(1)
    }

    /// Updates the number of datanodes on which [`LanePools::width`] rests.
    pub(crate) async fn count_datanodes(&self) {
        self.datanodes.refresh(&self.context.allocator, self.run_bytes()).await;
    }

    /// Returns the number of lanes that a file may have: chains that share disks are no faster than one.
    pub(crate) fn width(&self, key: LaneKey) -> usize {
        if self.was_full() {
            return 1;
        }
        let streams = self.pools().get(&key).map_or(1, |pool| pool.streams.max(1));
        self.datanodes.chains(key, MAX_WIDTH / streams)
    }

    /// Returns the number of a file's lanes whose chains begin on this machine, if it has a datanode.
    pub(super) fn local_lanes(&self, key: LaneKey) -> usize {
        self.datanodes.chains_per_disk(key)
    }

    /// Waits until the first `length` bytes of a chunk written here are on the disks of its whole chain.
    /// False: the chain has ended, so that it cannot sync them.
    pub(crate) async fn sync(&self, chunk: u64, length: u64) -> bool {
        match self.context.chains.get(chunk) {
            Some(chain) => chain.sync(length).await,
            None => false,
        }
    }

    /// Returns the last "no space" error, if it came after `since` and no chunk was allocated later.
    pub(crate) fn full_since(&self, since: Instant) -> Option<Error> {
        self.context.full_since(since)
    }

    /// Returns the last "no space" error, if it is recent and no chunk was allocated later.
    pub(crate) fn full(&self) -> Option<Error> {
        self.context.full_lately()
    }

    /// Returns the chain of a chunk written here.
    pub(crate) fn chain(&self, chunk: u64) -> Option<Arc<Chain>> {
        self.context.chains.get(chunk)
    }

    /// Returns what a read needs to know of a chunk written here.
    pub(crate) fn chunk_info(&self, chunk: u64) -> Option<fs::ChunkInfo> {
        let chain = self.context.chains.get(chunk)?;
        Some(fs::ChunkInfo {
            chunk,
            replicas: chain.replicas.clone(),
            classes: chain.classes,
            ..Default::default()
        })
    }

    /// Closes the lanes; appends that are not acknowledged fail.
    pub(crate) fn close(&self) {
        self.context.closed.store(true, Ordering::Relaxed);
        for pool in std::mem::take(&mut *self.pools()).into_values() {
            pool.shared.iter().chain(&pool.free).chain(&pool.claims).for_each(|lane| lane.close());
        }
    }

    fn pools(&self) -> MutexGuard<'_, BTreeMap<LaneKey, LanePool>> {
        self.pools.lock()
    }
}

impl Drop for LanePools {
    fn drop(&mut self) {
        self.close();
    }
}
