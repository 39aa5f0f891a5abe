//! Planners, which decide from a view of datanodes and replicas what the leader should do about them.
//!
//! Every planner is a function of its arguments. Times are milliseconds on the leader's monotonic clock
//! (garbage: nanoseconds of the log's time), randomness is a seed. The replication manager
//! (`namenode/src/replication/`) executes the plans and then plans again. No plan is remembered, so one that
//! was wrong, late or lost is simply replaced by the next.

pub mod at_risk;
pub mod backoff;
pub mod balance;
pub mod chunk_health;
pub mod class_moves;
pub mod class_scarcity;
mod class_space;
pub mod class_supply;
pub mod commit_recovery;
pub mod compact;
pub mod displacement;
pub mod garbage;
pub mod inventory_walk;
pub mod liveness;
pub mod lost_part;
pub mod misplacement;
pub mod placement;
pub mod proof;
pub mod random;
pub mod reachability;
pub mod reconcile;
pub mod repair;
pub mod repair_queue;
pub mod scheduler;
pub mod short_chains;
pub mod space;
pub mod striping;
pub mod tail_length;
pub mod trash;
pub mod usage;
pub mod what_if;

#[cfg(test)]
mod model;

use std::collections::BTreeMap;

use cairn_proto::control::FileSystem;
use cairn_proto::fs::{AdminState, Liveness};
use cairn_proto::ladder::datanode_reserve;

pub use self::class_space::ClassSpace;

/// A datanode as planners see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// Liveness as determined by the leader.
    pub liveness: Liveness,
    /// Administrative state, set by the operator.
    pub admin: AdminState,
    /// Host that the datanode runs on.
    pub host: String,
    /// Failure domain of that host.
    pub rack: String,
    /// Free bytes, less those promised to copies in progress.
    pub available: u64,
    /// Of the free bytes, those reserved for compaction: without them, no garbage could be compacted.
    pub kept: u64,
    /// Total bytes, used and free.
    pub capacity: u64,
    /// A disk works, even if it is too small to have any capacity.
    pub has_disks: bool,
    /// Of the used bytes, those that are not of replicas: no work of the cluster frees them.
    pub non_replica: u64,
    /// Of several disks, the one that gets the next chunk when all are nearly full.
    pub best_disk: Option<BestDisk>,
    /// It is dead, but repair waits for its return: it is in maintenance, or has much data ([`liveness::repair_wait_ms`]).
    pub is_awaited: bool,
    /// Its space by storage class; empty if no disk has a class.
    pub classes: Vec<ClassSpace>,
}

/// The disk of a datanode that has the most room. A chunk has to fit on one disk, whatever their sum is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BestDisk {
    /// Its reserve in bytes.
    pub reserve: u64,
    /// Its free bytes.
    pub available: u64,
}

impl BestDisk {
    /// Chooses as the datanode does; `None` if it has a single disk.
    pub fn of(disks: &[FileSystem]) -> Option<BestDisk> {
        let reserve = |disk: &FileSystem| datanode_reserve(disk.capacity);
        let best =
            disks.iter().max_by_key(|disk| (disk.available.saturating_sub(reserve(disk)), disk.available))?;
        (disks.len() > 1).then(|| BestDisk { reserve: reserve(best), available: best.available })
    }
}

impl Node {
    /// Whether the datanode counts as present: its heartbeats arrive, or the leader is too new to have
    /// received one.
    pub fn is_present(&self) -> bool {
        matches!(self.liveness, Liveness::Live | Liveness::Unknown)
    }

    /// Whether the datanode's replicas are to be moved to others.
    pub fn is_leaving(&self) -> bool {
        self.admin == AdminState::Decommissioning
    }

    /// Returns the free bytes without those reserved for compaction.
    pub fn for_writers(&self) -> u64 {
        self.available.saturating_sub(self.kept)
    }

    /// Returns the bytes that replicas have or can have.
    fn for_replicas(&self) -> u64 {
        self.capacity.saturating_sub(self.non_replica)
    }

    /// Whether new replicas may be placed on the datanode.
    pub fn takes_replicas(&self) -> bool {
        self.is_present() && self.admin == AdminState::Normal
    }
}

#[cfg(test)]
impl Node {
    /// Returns a datanode with ample space.
    fn roomy(liveness: Liveness, host: String) -> Node {
        Node {
            liveness,
            admin: AdminState::Normal,
            host,
            rack: String::new(),
            available: 1 << 40,
            kept: 0,
            capacity: 1 << 41,
            non_replica: 0,
            best_disk: None,
            is_awaited: false,
            has_disks: true,
            classes: Vec::new(),
        }
    }

    /// Returns `count` live datanodes, each on its own host, numbered from 1.
    fn live(count: u32) -> Nodes {
        (1..=count).map(|id| (id, Node::roomy(Liveness::Live, format!("h{id}")))).collect()
    }
}

/// Every registered datanode by number.
pub type Nodes = BTreeMap<u32, Node>;
