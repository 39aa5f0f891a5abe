//! Ends a chain with fewer datanodes than wanted as soon as a longer one can be had.
//!
//! Repair completes sealed chunks only, and a slow writer would take days to fill its chunk.

use std::time::Duration;

use cairn_proto::fs::{AdminState, DatanodeInfo, Liveness};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::chain::Chain;
use super::lane_context::LaneContext;

/// Interval at which a short chain asks the leader for the datanodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time between two chains of a lane that are ended early.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Free bytes that a datanode must have beside the chunk: it keeps some for compaction, and the status counts these.
const SPARE_BYTES: u64 = 128 << 20;

/// Limits how often a lane ends its chains early. The next one may be short again, if a datanode seems well and fails
/// each chain: then every attempt costs a chunk and a stall.
#[derive(Default)]
pub(super) struct Pace {
    /// Time of the last early end, and the pause after it.
    last: Option<(Instant, Duration)>,
}

impl Pace {
    /// Returns whether a chain may end now, and counts it if so.
    fn take_turn(&mut self, now: Instant) -> bool {
        let pause = match self.last {
            Some((at, pause)) if now < at + pause => return false,
            Some((at, pause)) if now < at + pause + MAX_PAUSE => (pause * 2).min(MAX_PAUSE),
            _ => CHECK_INTERVAL,
        };
        self.last = Some((now, pause));
        true
    }
}

/// Returns whether the leader would place a chunk of `capacity` bytes on the datanode.
pub(super) fn takes_chunks(datanode: &DatanodeInfo, capacity: u64) -> bool {
    datanode.liveness() == Liveness::Live
        && datanode.admin() == AdminState::Normal
        && datanode.available >= capacity.saturating_add(SPARE_BYTES)
}

/// Has a short chain finish once the next one would be longer. Never returns: it runs beside the chain.
pub(super) async fn watch(chain: &Chain, context: &LaneContext, pace: &Mutex<Pace>) -> ! {
    while chain.is_short() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let usable = usable_datanodes(chain, context).await;
        if usable.len() > chain.replicas.len() && pace.lock().take_turn(Instant::now()) {
            let (chunk, replicas) = (chain.chunk, chain.replicas.len());
            tracing::info!(chunk, replicas, "more datanodes are available: ending a short write chain");
            context.include(&usable);
            chain.finish();
            break;
        }
    }
    std::future::pending().await
}

/// Lists the datanodes that a new chain could have. One on which a chain has failed lately must answer this client.
async fn usable_datanodes(chain: &Chain, context: &LaneContext) -> Vec<u32> {
    let datanodes = context.allocator.datanodes().await.unwrap_or_default();
    let excluded = context.excluded_now();
    let candidates: Vec<_> =
        datanodes.iter().filter(|datanode| takes_chunks(datanode, chain.capacity)).collect();
    let mut usable = Vec::new();
    for datanode in candidates {
        if !excluded.contains(&datanode.node) || context.answers(&datanode.address).await {
            usable.push(datanode.node);
        }
    }
    usable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_ends_that_do_not_help_become_rare_and_a_later_outage_starts_anew() {
        let (start, mut pace) = (Instant::now(), Pace::default());
        let mut turns = |seconds: std::ops::Range<u64>| -> Vec<u64> {
            seconds.filter(|&second| pace.take_turn(start + Duration::from_secs(second))).collect()
        };
        assert_eq!(turns(0..100), [0, 2, 6, 14, 30, 60, 90]);
        assert_eq!(turns(200..207), [200, 202, 206]);
    }

    #[test]
    fn only_live_datanodes_in_service_and_with_room_count() {
        let well = DatanodeInfo { liveness: Liveness::Live.into(), available: 1 << 30, ..Default::default() };
        assert!(takes_chunks(&well, 1 << 20));
        for other in [
            DatanodeInfo { liveness: Liveness::Suspect.into(), ..well.clone() },
            DatanodeInfo { admin: AdminState::Maintenance.into(), ..well.clone() },
            DatanodeInfo { available: 1 << 20, ..well.clone() },
        ] {
            assert!(!takes_chunks(&other, 1 << 20), "{other:?}");
        }
    }
}
