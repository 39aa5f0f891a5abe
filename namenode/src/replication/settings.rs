//! Timeouts and rate limits of the replication manager.

use std::time::Duration;

use cairn_metadata::backup_hold::{DEFAULT_HOLD_MS, Hold};
use cairn_metadata::{restore, settings};
use cairn_planner::liveness::LivenessTimeouts;
use cairn_proto::store::Meta;

/// Settings of the replication manager; the defaults suit a cluster of any size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Time without a message after which a datanode gets no new chunks and is read from last.
    pub suspect_after: Duration,
    /// Time without a message after which a datanode is dead: its replicas are re-created elsewhere.
    pub dead_after: Duration,
    /// Time for which a sealed chunk is kept after it became garbage. A writer whose operation takes longer,
    /// because datanodes or namenodes do not answer, may find its data deleted and fail.
    pub garbage_grace: Duration,
    /// Maximum number of concurrent copies to one datanode, and from one datanode.
    pub copies_per_node: usize,
    /// Maximum number of concurrent copies in the cluster; the number of live datanodes, if that is larger.
    pub copies_total: usize,
    /// Bytes a second that repair may copy for each live datanode; 0: no limit.
    pub copy_bytes_per_second: u64,
    /// Minimum rate of a copy in bytes per second; a slower copy times out.
    pub copy_slowest_bytes_per_second: u64,
    /// Time after which an order times out, besides the time its bytes need.
    pub order_timeout: Duration,
    /// Time after which the leader ends a write chain that could have more datanodes. Longer than a writer avoids the
    /// datanodes on which it has failed.
    pub short_chain_timeout: Duration,
    /// Whether chunks that are mostly garbage, or many and small, are compacted.
    pub compaction: bool,
    /// Percentage of live bytes below which a sealed chunk is mostly garbage.
    pub compaction_live_percent: u32,
    /// Bytes a second that compaction may write for each live datanode; 0: no limit.
    pub compaction_bytes_per_second: u64,
    /// Time without a change after which a chunk is compacted.
    pub compaction_after: Duration,
    /// Interval of the reconcile loop.
    pub round: Duration,
    /// Minimum interval between the starts of two scans of the chunk table.
    pub scan_interval: Duration,
    /// Chunk records read in one round.
    pub scan_slice: usize,
    /// Delay before a datanode's inventory is requested again to settle a doubt.
    pub inventory_delay: Duration,
    /// Whether datanodes check capabilities.
    pub capabilities: bool,
    /// The garbage that is held for backups of the metadata.
    pub hold: Hold,
    /// Chunks with a lower id are from before a restore that is not accepted yet: none of their replicas is deleted.
    pub kept_below: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            suspect_after: Duration::from_secs(3),
            dead_after: Duration::from_secs(10),
            garbage_grace: Duration::from_secs(180),
            copies_per_node: 2,
            copies_total: 256,
            copy_bytes_per_second: 200 << 20,
            copy_slowest_bytes_per_second: 2 << 20,
            order_timeout: Duration::from_secs(20),
            short_chain_timeout: Duration::from_secs(40),
            compaction: true,
            compaction_live_percent: 50,
            compaction_bytes_per_second: 20 << 20,
            compaction_after: Duration::from_secs(60),
            round: Duration::from_millis(200),
            scan_interval: Duration::from_secs(1),
            scan_slice: 4096,
            inventory_delay: Duration::from_secs(15),
            capabilities: false,
            hold: Hold::default(),
            kept_below: 0,
        }
    }
}

/// Names of the settings that a running cluster may have instead of the configuration.
const DEAD_AFTER: &str = "dead_after_ms";
const SUSPECT_AFTER: &str = "suspect_after_ms";
const REPAIR_RATE: &str = "repair_bytes_per_second";
const COMPACTION_RATE: &str = "compaction_bytes_per_second";

impl Settings {
    /// Returns the settings with those that the cluster has instead.
    pub(super) fn under(&self, meta: &Meta) -> Settings {
        let value = |name| settings::value(meta, name);
        let span = |name, configured| value(name).map_or(configured, Duration::from_millis);
        let suspect_after = span(SUSPECT_AFTER, self.suspect_after);
        Settings {
            // Set one by one, they may contradict each other for a while.
            dead_after: span(DEAD_AFTER, self.dead_after).max(suspect_after),
            suspect_after,
            copy_bytes_per_second: value(REPAIR_RATE).unwrap_or(self.copy_bytes_per_second),
            compaction_bytes_per_second: value(COMPACTION_RATE).unwrap_or(self.compaction_bytes_per_second),
            hold: Hold::of(meta),
            kept_below: restore::unaccepted(meta).map_or(0, |restore| restore.first_chunk),
            ..self.clone()
        }
    }

    /// Returns the value of a setting that the cluster does not have.
    pub(super) fn configured(&self, name: &str) -> Option<u64> {
        match name {
            settings::BACKUP_HOLD_MS => Some(DEFAULT_HOLD_MS),
            DEAD_AFTER => Some(millis(self.dead_after)),
            SUSPECT_AFTER => Some(millis(self.suspect_after)),
            REPAIR_RATE => Some(self.copy_bytes_per_second),
            COMPACTION_RATE => Some(self.compaction_bytes_per_second),
            _ => None,
        }
    }

    pub(super) fn liveness_timeouts(&self) -> LivenessTimeouts {
        LivenessTimeouts {
            suspect_after_ms: millis(self.suspect_after),
            dead_after_ms: millis(self.dead_after),
        }
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    duration.as_millis().min(u128::from(u64::MAX)) as u64
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Setting;

    use super::*;

    #[test]
    fn the_cluster_has_the_last_word() {
        let configured = Settings::default();
        let set = |name: &str, value| Setting { name: name.into(), value };
        let settings = vec![set(REPAIR_RATE, 7), set(SUSPECT_AFTER, 60_000)];
        let now = configured.under(&Meta { settings, ..Meta::default() });
        assert_eq!((now.copy_bytes_per_second, now.suspect_after), (7, Duration::from_secs(60)));
        assert_eq!(now.dead_after, Duration::from_secs(60), "never before it is suspect");
        let hold = Hold::of(&Meta::default());
        assert_eq!(configured.under(&Meta::default()), Settings { hold, ..configured.clone() });
        assert_eq!(configured.configured(DEAD_AFTER), Some(10_000));
    }
}
