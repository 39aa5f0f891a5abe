//! When a schedule runs, and when it is overdue.
//!
//! Runs are due at the multiples of the interval since the epoch, and the schedule records the last one. So all leaders
//! agree on them: a run is not repeated, and after a time without a leader, one run makes up for those that were missed.

use cairn_proto::fs::ScheduleInfo;
use cairn_proto::store::Schedule;

const MINUTE_NS: i64 = 60_000_000_000;
const HOUR_NS: i64 = 60 * MINUTE_NS;

fn nanos(every_ms: u64) -> i64 {
    i64::try_from(every_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000).max(1)
}

/// Returns the time of the run that is due, if one is.
pub fn due(schedule: &Schedule, now_ns: i64) -> Option<i64> {
    let due_ns = now_ns - now_ns.rem_euclid(nanos(schedule.every_ms));
    is_open(schedule, due_ns).then_some(due_ns)
}

/// Whether the run of this time is still to be done. A last run far in the future is that of a wrong clock.
pub(super) fn is_open(schedule: &Schedule, due_ns: i64) -> bool {
    due_ns > schedule.run_ns || schedule.run_ns.saturating_sub(due_ns) > nanos(schedule.every_ms).max(HOUR_NS)
}

/// Returns the time for which the next success is due.
pub(super) fn next(schedule: &Schedule) -> i64 {
    schedule.done_ns.saturating_add(nanos(schedule.every_ms)).max(schedule.set_ns)
}

/// Whether half an interval has passed since the run after the last success was due.
pub(crate) fn is_half_an_interval_late(schedule: &Schedule, now_ns: i64) -> bool {
    now_ns.saturating_sub(next(schedule)) >= nanos(schedule.every_ms) / 2
}

/// Whether a run is late, or a namenode has not written its backup. A run has half an interval to succeed, but at least
/// a minute and at most an hour.
pub fn is_overdue(info: &ScheduleInfo, now_ns: i64) -> bool {
    let every_ns = nanos(info.every_ms);
    let is_late = |due_ns: i64| now_ns.saturating_sub(due_ns) > (every_ns / 2).clamp(MINUTE_NS, HOUR_NS);
    is_late(info.next_ns)
        || info
            .backups
            .iter()
            .any(|last| !last.failure.is_empty() || is_late(last.due_ns.saturating_add(every_ns)))
}

/// Returns an interval in the largest unit that divides it, as `90m`.
pub fn interval_text(every_ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (size, unit) =
        units.into_iter().find(|(size, _)| every_ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", every_ms / size)
}

/// Returns a time in UTC as a part of a name: `20261126-211500`.
pub fn stamp(time_ns: i64) -> String {
    let name = crate::snapshot::name::of_time(time_ns);
    name.trim_start_matches('s').split('.').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::ScheduledBackup;

    use super::*;

    fn hourly(run_ns: i64) -> Schedule {
        Schedule { every_ms: 3_600_000, run_ns, done_ns: run_ns, ..Schedule::default() }
    }

    #[test]
    fn a_run_is_due_once_in_each_interval() {
        assert_eq!(due(&hourly(0), 100 * HOUR_NS + 5), Some(100 * HOUR_NS), "the first one at once");
        let ran = hourly(100 * HOUR_NS);
        assert_eq!(due(&ran, 101 * HOUR_NS - 1), None);
        assert_eq!(due(&ran, 100 * HOUR_NS - MINUTE_NS), None, "the next leader's clock is behind");
        assert_eq!(due(&ran, 101 * HOUR_NS), Some(101 * HOUR_NS));
        assert_eq!(due(&ran, 107 * HOUR_NS + 5), Some(107 * HOUR_NS), "one for all that were missed");
        assert_eq!(due(&ran, 50 * HOUR_NS), Some(50 * HOUR_NS), "a wrong clock was set right");
    }

    #[test]
    fn a_late_run_and_a_namenode_without_its_backup_are_overdue() {
        let next_ns = next(&hourly(100 * HOUR_NS));
        let info = ScheduleInfo { every_ms: 3_600_000, next_ns, ..ScheduleInfo::default() };
        assert!(!is_overdue(&info, 101 * HOUR_NS + 30 * MINUTE_NS));
        assert!(is_overdue(&info, 101 * HOUR_NS + 31 * MINUTE_NS));
        for (hour, failure, expected) in [(100, "", false), (99, "", true), (100, "disk full", true)] {
            let last = ScheduledBackup { namenode: 2, due_ns: hour * HOUR_NS, failure: failure.into() };
            let info = ScheduleInfo { backups: vec![last], ..info.clone() };
            assert_eq!(is_overdue(&info, 101 * HOUR_NS), expected, "{hour} {failure}");
        }
        assert_eq!(next(&Schedule { set_ns: 100 * HOUR_NS, ..hourly(0) }), 100 * HOUR_NS);
    }

    #[test]
    fn intervals_and_times_become_parts_of_names() {
        assert_eq!([86_400_000, 5_400_000, 1_500].map(interval_text), ["1d", "90m", "1500ms"]);
        assert_eq!(stamp(1_795_727_700_123_456_789), "20261126-211500");
    }
}
