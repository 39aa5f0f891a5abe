//! Write path: lanes append bytes to open chunks and report the chunk range of each append.
//!
//! A [`chain`] is one open chunk with the connection to its first datanode. A [`lane`] always has a chain to
//! write into: it opens the next one before the current is full, abandons one that fails, and ends a [`short_chain`]
//! early. [`lane_pools`] shares lanes among files. A large file has [`own_lanes`], which are [`spread`] over the
//! datanodes. A chain takes only what its [`grant`] covers, and writes are admitted from the [`grant_pool`].

mod chain;
mod claim_lane;
mod file_run;
mod grant;
mod grant_pool;
mod lane;
mod lane_context;
mod lane_key;
mod lane_pools;
mod own_lanes;
mod piece;
mod record;
mod refusals;
mod replica_sync;
mod short_chain;
mod spread;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{Result, fs};
use futures::future::BoxFuture;

use crate::connection::link::Link;
use crate::connection::released_chunks::{ChunkHold, ReleasedChunks};

pub(crate) use chain::Chain;
pub(crate) use file_run::FilePosition;
pub(crate) use grant_pool::{GrantPool, Promise};
pub(crate) use lane::Lane;
pub(crate) use lane_key::LaneKey;
pub(crate) use lane_pools::LanePools;
pub(crate) use own_lanes::OwnLanes;
pub(crate) use piece::Append;
pub(crate) use record::UnplacedCommit;
pub(crate) use replica_sync::{Durable, ReplicaSync, counted, is_in_stripe, setback_of};

/// Range of a chunk that holds appended bytes, acknowledged by every replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChunkRange {
    pub(crate) chunk: u64,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// Keeps the chunk from being released while this range may still be committed.
    pub(crate) hold: Option<Arc<ChunkHold>>,
}

/// A new open chunk.
#[derive(Clone, Debug)]
pub(crate) struct Allocated {
    pub(crate) info: fs::ChunkInfo,
    /// Maximum length of the chunk, in bytes.
    pub(crate) capacity: u64,
    /// Session that owns the chunk.
    pub(crate) session: u64,
}

/// What a lane wants of a new chunk.
#[derive(Clone, Debug)]
pub(crate) struct ChunkRequest {
    pub(crate) replication: u32,
    pub(crate) classes: fs::Classes,
    /// Datanodes to avoid if possible.
    pub(crate) exclude: Vec<u32>,
    /// The chunk may get commit records.
    pub(crate) with_records: bool,
    /// The first replica should be on this machine.
    pub(crate) prefers_host: bool,
    /// It is for acknowledged bytes that have lost their grant.
    pub(crate) is_owed: bool,
}

/// Interface of the lanes to the namenode.
pub(crate) trait ChunkAllocator: Send + Sync + 'static {
    /// Allocates a chunk.
    fn allocate(&self, request: ChunkRequest) -> BoxFuture<'_, Result<Allocated>>;
    /// Returns the maximum length of a chunk, in bytes.
    fn chunk_size(&self) -> BoxFuture<'_, Result<u64>>;
    /// Seals a chunk of the given session at `length`, or at the length that is left if no datanode has that
    /// much any more. `synced`: bytes that are known to be on disk.
    fn seal(&self, session: u64, chunk: u64, length: u64, synced: u64) -> BoxFuture<'_, Result<()>>;
    /// Lists the datanodes as the leader sees them.
    fn datanodes(&self) -> BoxFuture<'_, Result<Vec<fs::DatanodeInfo>>>;
    /// Returns whether writes must pause because the session may be about to expire.
    fn fenced(&self) -> bool;
    /// Returns the current session; 0: none. Chunks of another session are lost to this client.
    fn session(&self) -> u64;
    /// Returns the cluster's id, which connections to datanodes need.
    fn cluster_id(&self) -> String;
    /// Returns the link to the namenodes, whose delay is known before the first chain opens.
    fn link(&self) -> Option<Link> {
        None
    }

    /// Returns the record of released chunks, which is reported to the leader.
    fn releases(&self) -> Arc<ReleasedChunks> {
        Arc::default()
    }
}

/// Settings of the lanes, from [`crate::Config`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteConfig {
    pub(crate) lanes: usize,
    pub(crate) window_bytes: u64,
    pub(crate) stall_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) idle: Duration,
    pub(crate) exclude_for: Duration,
}

/// The longest round trip for which the configured window is enough, and the factor by which it grows at most.
const WINDOW_GROWTH: (Duration, f64) = (Duration::from_millis(2), 4.0);

impl WriteConfig {
    /// Maximum number of unacknowledged bytes of a chain whose first datanode is so far away. They are in memory anyway.
    fn window(&self, round_trip: Duration) -> u64 {
        let (near, most) = WINDOW_GROWTH;
        (self.window_bytes as f64 * round_trip.div_duration_f64(near).clamp(1.0, most)) as u64
    }

    /// Time for a datanode of a stalled chain to complete a handshake before it is blamed for the stall.
    fn probe_timeout(&self) -> Duration {
        self.connect_timeout / 4
    }

    /// Time for a chain of so many datanodes to open. Each datanode waits half a connection timeout for each
    /// one downstream, and its report of a silent one must still arrive in time.
    fn opening_timeout(&self, datanodes: usize) -> Duration {
        self.connect_timeout * (datanodes.max(3) as u32 + 1) / 2
    }

    /// Time for which a chain of so many datanodes may delay an acknowledgement. The first datanode waits an
    /// eighth of its own timeout and a tick longer for each one below the second, and its report must still
    /// arrive in time.
    fn chain_stall_timeout(&self, datanodes: usize) -> Duration {
        const WITHIN: usize = 4;
        self.stall_timeout + self.stall_timeout / 5 * datanodes.saturating_sub(WITHIN) as u32
    }
}
