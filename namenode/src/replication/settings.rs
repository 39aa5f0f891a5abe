//! Timeouts and rate limits of the replication manager.

use std::time::Duration;

use cairn_metadata::backup_hold::{DEFAULT_HOLD_MS, Hold};
use cairn_metadata::settings::{COMPACTION_RATE, DEAD_AFTER_MS, REPAIR_RATE, SUSPECT_AFTER_MS};
use cairn_metadata::trash::{DEFAULT_MAX_NAMES, DEFAULT_MIN_AGE_MS};
use cairn_metadata::{restore, settings};
use cairn_planner::liveness::LivenessTimeouts;
use cairn_planner::scheduler::Budget;
use cairn_planner::space::Scarcity;
use cairn_proto::limits::CHUNK_SIZE;
use cairn_proto::store::Meta;
use cairn_proto::trash::{MAX_NAMES_SETTING, MIN_AGE_SETTING};

/// Concurrent copies for each disk of a datanode.
const COPIES_PER_DISK: usize = 2;
/// Bytes a second of repair for each disk, a quarter of what a hard disk gives, and the least for a datanode.
const REPAIR_RATES: (u64, u64) = (50 << 20, 200 << 20);
/// Bytes a second of compaction and coding for each disk.
const SAVING_RATE: u64 = 20 << 20;
/// Maximum factor by which that rises when space is scarce.
const FULL_CLUSTER_SPEEDUP: u64 = 8;
/// Maximum number of disks that count for one datanode.
const MAX_DISKS: u32 = 256;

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
    /// Longest time after its last message for which repair waits for a dead datanode with much data.
    pub repair_wait: Duration,
    /// Maximum number of concurrent copies to one datanode, and from one datanode; `None`: by its disks.
    pub copies_per_node: Option<usize>,
    /// Bytes a second that a datanode may send for repair, and receive; 0: no limit; `None`: by its disks.
    pub copy_bytes_per_second: Option<u64>,
    /// Minimum rate of a copy in bytes per second; a slower copy times out.
    pub copy_slowest_bytes_per_second: u64,
    /// Time after which an order times out, besides the time its bytes need.
    pub order_timeout: Duration,
    /// Whether chunks that are mostly garbage, or many and small, are compacted.
    pub compaction: bool,
    /// Percentage of live bytes below which a sealed chunk is mostly garbage.
    pub compaction_live_percent: u32,
    /// Bytes a second that a datanode may send for compaction and coding, and receive; 0: no limit; `None`: by its disks.
    pub compaction_bytes_per_second: Option<u64>,
    /// Time without a change after which a chunk is compacted.
    pub compaction_after: Duration,
    /// Interval of the reconcile loop.
    pub round: Duration,
    /// Minimum interval between the starts of two passes of a scan.
    pub scan_interval: Duration,
    /// Whether all chunks are audited. Without that, work that the index does not list is never done.
    pub audit: bool,
    /// Chunk records that the most urgent scans read in one round.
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
            repair_wait: Duration::from_secs(900),
            copies_per_node: None,
            copy_bytes_per_second: None,
            copy_slowest_bytes_per_second: 2 << 20,
            order_timeout: Duration::from_secs(20),
            compaction: true,
            compaction_live_percent: 50,
            compaction_bytes_per_second: None,
            compaction_after: Duration::from_secs(60),
            round: Duration::from_millis(200),
            scan_interval: Duration::from_secs(1),
            audit: true,
            scan_slice: 2048,
            inventory_delay: Duration::from_secs(15),
            capabilities: false,
            hold: Hold::default(),
            kept_below: 0,
        }
    }
}

impl Settings {
    /// Returns the settings with those that the cluster has instead.
    pub(super) fn under(&self, meta: &Meta) -> Settings {
        let value = |name| settings::value(meta, name);
        let span = |name, configured| value(name).map_or(configured, Duration::from_millis);
        let suspect_after = span(SUSPECT_AFTER_MS, self.suspect_after);
        Settings {
            // Set one by one, they may contradict each other for a while.
            dead_after: span(DEAD_AFTER_MS, self.dead_after).max(suspect_after),
            suspect_after,
            repair_wait: span(settings::REPAIR_WAIT_MS, self.repair_wait),
            copy_bytes_per_second: value(REPAIR_RATE).or(self.copy_bytes_per_second),
            compaction_bytes_per_second: value(COMPACTION_RATE).or(self.compaction_bytes_per_second),
            hold: Hold::of(meta),
            kept_below: restore::unaccepted(meta).map_or(0, |restore| restore.first_chunk),
            ..self.clone()
        }
    }

    /// Returns the value of a setting that the cluster does not have.
    pub(super) fn configured(&self, name: &str) -> Option<u64> {
        match name {
            settings::BACKUP_HOLD_MS => Some(DEFAULT_HOLD_MS),
            settings::MIN_REPLICAS => Some(1),
            MAX_NAMES_SETTING => Some(DEFAULT_MAX_NAMES),
            MIN_AGE_SETTING => Some(DEFAULT_MIN_AGE_MS),
            DEAD_AFTER_MS => Some(millis(self.dead_after)),
            SUSPECT_AFTER_MS => Some(millis(self.suspect_after)),
            settings::REPAIR_WAIT_MS => Some(millis(self.repair_wait)),
            REPAIR_RATE => Some(self.copy_pace()),
            COMPACTION_RATE => Some(self.budget(1, Scarcity::default()).saving_rate),
            _ => None,
        }
    }

    /// Returns what a datanode with so many disks may do in the background. Compaction speeds up when writers wait for space.
    pub(super) fn budget(&self, disks: u32, scarcity: Scarcity) -> Budget {
        let disks = disks.clamp(1, MAX_DISKS);
        let saving_rate = self.compaction_bytes_per_second.unwrap_or(SAVING_RATE * u64::from(disks));
        Budget {
            disks: disks as usize,
            copies: self.copies_per_node.unwrap_or(COPIES_PER_DISK * disks as usize),
            copy_rate: self
                .copy_bytes_per_second
                .unwrap_or((REPAIR_RATES.0 * u64::from(disks)).max(REPAIR_RATES.1)),
            saving_rate: scarcity.between(saving_rate, saving_rate.saturating_mul(FULL_CLUSTER_SPEEDUP)),
        }
    }

    /// Returns the limit of one copy, in bytes a second; 0: none.
    pub(super) fn copy_pace(&self) -> u64 {
        self.budget(1, Scarcity::default()).copy_rate
    }

    /// Returns the limit of one of `orders` orders that save space and read from the same disks, in bytes a second; 0: none.
    /// It is fast enough that the order does not time out.
    pub(super) fn saving_pace(&self, scarcity: Scarcity, orders: usize) -> u64 {
        match self.budget(1, scarcity).saving_rate {
            0 => 0,
            rate => (rate / orders as u64).max(self.copy_slowest_bytes_per_second.saturating_mul(2)),
        }
    }

    pub(super) fn liveness_timeouts(&self) -> LivenessTimeouts {
        LivenessTimeouts {
            suspect_after_ms: millis(self.suspect_after),
            dead_after_ms: millis(self.dead_after),
        }
    }
}

/// Returns the size of a full chunk in bytes, also before the cluster's record is read.
pub fn chunk_size(meta: &Meta) -> u64 {
    if meta.chunk_size == 0 { CHUNK_SIZE } else { meta.chunk_size }
}

pub fn millis(duration: Duration) -> u64 {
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
        let settings = vec![set(REPAIR_RATE, 7), set(SUSPECT_AFTER_MS, 60_000)];
        let now = configured.under(&Meta { settings, ..Meta::default() });
        assert_eq!((now.copy_bytes_per_second, now.suspect_after), (Some(7), Duration::from_secs(60)));
        let rates =
            |settings: &Settings| [1, 12].map(|disks| settings.budget(disks, Scarcity::default()).copy_rate);
        assert_eq!(
            (rates(&now), rates(&configured)),
            ([7, 7], [200 << 20, 600 << 20]),
            "a limit that is set holds"
        );
        assert_eq!(now.dead_after, Duration::from_secs(60), "never before it is suspect");
        let hold = Hold::of(&Meta::default());
        assert_eq!(configured.under(&Meta::default()), Settings { hold, ..configured.clone() });
        assert_eq!(configured.configured(DEAD_AFTER_MS), Some(10_000));
    }
}
