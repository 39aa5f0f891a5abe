//! The two times of a log entry.
//!
//! The *log time* never runs backwards and takes no part in the steps of a clock. It measures ages: of garbage, items
//! of the trash, holds and recorded calls. The *date* follows the leader's clock, and is what users see: on files,
//! snapshots, backups and events. Below feature level 12 the two are equal.

use cairn_proto::store::{ClockSetBack, Meta, Snapshot};

use crate::levels::LEVEL_0_4;

/// The date waits for a clock that is behind by at most this, as that of the next leader often is.
const MAX_WAIT_NS: i64 = 1_000_000_000;

/// Returns the date of the last entry, in nanoseconds since the epoch.
pub fn date(meta: &Meta) -> i64 {
    date_at(meta, meta.time_ns)
}

/// Converts a log time to a date, by the clock of the last entry.
pub fn date_at(meta: &Meta, log_time_ns: i64) -> i64 {
    log_time_ns.saturating_add(meta.date_offset_ns)
}

/// Moves both times to those of the next entry.
pub(crate) fn advance(meta: &mut Meta, clock_ns: i64, log_time_ns: Option<i64>) {
    let Some(log_time_ns) = log_time_ns.filter(|_| meta.feature_level >= LEVEL_0_4) else {
        meta.time_ns = meta.time_ns.max(clock_ns.saturating_sub(meta.date_offset_ns));
        return;
    };

    let is_set_back = date(meta).saturating_sub(clock_ns) > MAX_WAIT_NS;
    let date_ns = if is_set_back { clock_ns } else { clock_ns.max(date(meta)) };
    meta.time_ns = meta.time_ns.max(log_time_ns);
    meta.date_offset_ns = date_ns.saturating_sub(meta.time_ns);

    // Later changes may now look older than the snapshots that exist.
    if meta.snapshots == 0 {
        meta.clock_set_back = None;
    } else if is_set_back {
        let earliest_ns = meta.clock_set_back.map_or(date_ns, |old| old.earliest_ns.min(date_ns));
        meta.clock_set_back = Some(ClockSetBack { next_snapshot: meta.next_snapshot, earliest_ns });
    }
}

/// Returns a lower bound of the dates of all entries since the snapshot `seq`.
pub(crate) fn earliest_date_since(meta: &Meta, seq: u64, snapshot: &Snapshot) -> i64 {
    let step = meta.clock_set_back.filter(|step| seq < step.next_snapshot);
    step.map_or(snapshot.time_ns, |step| step.earliest_ns.min(snapshot.time_ns))
}

#[cfg(test)]
mod tests {
    use crate::levels::LEVEL_0_3;

    use super::*;

    const HOUR: i64 = 3_600_000_000_000;

    fn at_level(feature_level: u32) -> Meta {
        Meta { feature_level, time_ns: 10 * HOUR, ..Meta::default() }
    }

    /// Returns the date and the log time after an entry.
    fn after(meta: &mut Meta, clock_ns: i64, log_time_ns: Option<i64>) -> (i64, i64) {
        advance(meta, clock_ns, log_time_ns);
        (date(meta), meta.time_ns)
    }

    #[test]
    fn only_the_date_follows_the_steps_of_a_clock() {
        let meta = &mut at_level(LEVEL_0_4);
        assert_eq!(after(meta, 18 * HOUR, Some(10 * HOUR + 1)), (18 * HOUR, 10 * HOUR + 1));
        assert_eq!(after(meta, 2 * HOUR, Some(10 * HOUR + 2)), (2 * HOUR, 10 * HOUR + 2));
        assert_eq!(after(meta, 2 * HOUR - 5, Some(HOUR)), (2 * HOUR, 10 * HOUR + 2), "a leader that lags");
        assert_eq!(after(meta, 0, None), (2 * HOUR, 10 * HOUR + 2));
        assert_eq!(after(meta, 3 * HOUR, None), (3 * HOUR, 11 * HOUR + 2));
    }

    #[test]
    fn released_feature_levels_have_one_time() {
        let meta = &mut at_level(LEVEL_0_3);
        assert_eq!(after(meta, 18 * HOUR, Some(11 * HOUR)), (18 * HOUR, 18 * HOUR));
        assert_eq!(after(meta, 12 * HOUR, Some(12 * HOUR)), (18 * HOUR, 18 * HOUR));
    }

    #[test]
    fn a_step_back_lowers_the_bound_of_earlier_snapshots_only() {
        let meta = &mut Meta { snapshots: 1, next_snapshot: 2, ..at_level(LEVEL_0_4) };
        let snapshot = Snapshot { time_ns: 9 * HOUR, ..Snapshot::default() };
        for hour in [3, 12, 5] {
            advance(meta, hour * HOUR, Some(10 * HOUR));
        }
        assert_eq!([1, 2].map(|seq| earliest_date_since(meta, seq, &snapshot)), [3 * HOUR, 9 * HOUR]);
    }
}
