//! Sync of a chunk whose chain has ended: the client sends a request to each datanode.

use std::sync::Arc;

use cairn_proto::data::StatReplicaReply;
use cairn_proto::{ErrorCode, Result, fs};

use crate::connection::channel::Channel;
use crate::data_path::read::Pool;
use crate::types::patience::Setback;

/// Syncs the replicas of a chunk on their datanodes.
pub(crate) struct ReplicaSync {
    channel: Channel,
    pool: Arc<Pool>,
}

/// How much of a chunk is on disk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Durable {
    /// At least one datanode has all the requested bytes on disk, and all that answered have synced theirs.
    All,
    /// No datanode has more than this many bytes: the rest is lost.
    UpTo(u64),
    /// A datanode that may have more does not answer.
    Unknown(Setback),
}

impl ReplicaSync {
    pub(crate) fn new(channel: Channel, pool: Arc<Pool>) -> ReplicaSync {
        ReplicaSync { channel, pool }
    }

    /// Syncs all reachable replicas of the chunk, and returns whether its first `end` bytes are on disk.
    pub(crate) async fn sync(&self, chunk: u64, end: u64) -> Result<Durable> {
        let info = match self.channel.chunk(chunk).await {
            Err(error) if error.code == ErrorCode::ChunkNotFound => return Ok(Durable::UpTo(0)),
            info => info?,
        };
        if is_in_stripe(&info) {
            return Ok(if info.length >= end { Durable::All } else { Durable::UpTo(info.length) });
        }
        let stats = counted(&info.replicas).into_iter().map(|replica| self.pool.sync(replica, chunk));
        Ok(match durable(&futures::future::join_all(stats).await, end) {
            // Committed bytes belong to the chunk, even if no replica has them any more.
            Durable::UpTo(length) => Durable::UpTo(length.max(info.length)),
            all_or_unknown => all_or_unknown,
        })
    }
}

/// Whether the chunk is a part of a stripe. Then it is on disk, whichever datanodes answer: a stripe is formed of sealed
/// replicas only, and later copies are on disk before they count.
pub(crate) fn is_in_stripe(chunk: &fs::ChunkInfo) -> bool {
    chunk.coding != 0
}

/// Returns the replicas that must be on disk: not those on dead datanodes, nor bad ones if any is good.
pub(crate) fn counted(replicas: &[fs::ReplicaInfo]) -> Vec<&fs::ReplicaInfo> {
    let living = || replicas.iter().filter(|replica| replica.liveness() != fs::Liveness::Dead);
    let good: Vec<_> = living().filter(|replica| !replica.bad).collect();
    if good.is_empty() { living().collect() } else { good }
}

/// `stats`: the answers for all replicas that count, each after a sync.
fn durable(stats: &[Result<StatReplicaReply>], end: u64) -> Durable {
    let longest = stats.iter().flatten().map(|stat| stat.length).max().unwrap_or(0);
    let answers = |stat: &Result<StatReplicaReply>| match stat {
        Ok(_) => true,
        Err(error) => matches!(error.code, ErrorCode::ChunkNotFound | ErrorCode::Corrupt),
    };
    if longest >= end {
        Durable::All
    } else if !stats.is_empty() && stats.iter().all(answers) {
        Durable::UpTo(longest)
    } else {
        Durable::Unknown(setback_of(stats))
    }
}

/// Returns why the answers of the replicas that count have not sufficed.
pub(crate) fn setback_of(stats: &[Result<StatReplicaReply>]) -> Setback {
    let is_away = |stat: &Result<StatReplicaReply>| {
        stat.as_ref().is_err_and(|error| Setback::of(error) == Setback::Outage)
    };
    if stats.iter().any(is_away) { Setback::Outage } else { Setback::Fault }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_lost_only_when_every_datanode_says_that_it_lacks_them() {
        let has = |length| Ok(StatReplicaReply { length, ..StatReplicaReply::default() });
        let fails = |code: ErrorCode| Err(code.into());
        assert_eq!(durable(&[has(7), has(3)], 7), Durable::All);
        assert_eq!(durable(&[has(7), fails(ErrorCode::Unavailable)], 7), Durable::All);
        assert_eq!(durable(&[has(3), fails(ErrorCode::Unavailable)], 7), Durable::Unknown(Setback::Outage));
        assert_eq!(durable(&[has(3), fails(ErrorCode::Unverified)], 7), Durable::Unknown(Setback::Outage));
        assert_eq!(durable(&[has(3), has(5), fails(ErrorCode::ChunkNotFound)], 7), Durable::UpTo(5));
        assert_eq!(durable(&[], 7), Durable::Unknown(Setback::Fault));
    }

    #[test]
    fn bad_replicas_count_only_if_none_is_good() {
        let replica = |node, bad, dead| {
            let liveness = if dead { fs::Liveness::Dead } else { fs::Liveness::Live };
            fs::ReplicaInfo { node, bad, liveness: liveness.into(), ..Default::default() }
        };
        let of = |replicas: &[fs::ReplicaInfo]| {
            counted(replicas).into_iter().map(|replica| replica.node).collect::<Vec<_>>()
        };
        let (good, bad, dead) = (replica(1, false, false), replica(2, true, false), replica(3, false, true));
        assert_eq!(of(&[good.clone(), bad.clone(), dead.clone()]), [1]);
        assert_eq!(of(&[bad, dead.clone()]), [2]);
        assert!(of(&[dead]).is_empty());
    }
}
