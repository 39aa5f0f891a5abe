//! The source of the [log time](cairn_metadata::time): a leader continues that of the last entry with its monotonic clock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_authority::nanoseconds;
use cairn_host::clock::Clock;
use cairn_metadata::time;
use cairn_proto::Error;
use cairn_proto::fs::{Command, CommandBatch, outcome};
use cairn_proto::store::Meta;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use crate::raft::RaftHandle;

/// Maximum log time between the last entry and a takeover. Only dates tell that time, and they may be wrong.
const MAX_GAP: Duration = Duration::from_secs(900);
/// Time without entries after which a leader writes an empty one, so that idle time is not lost to [`MAX_GAP`].
const MAX_IDLE: Duration = Duration::from_secs(300);
/// Interval of the checks for steps and for an idle log.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The smallest step of the date that is reported.
const MIN_STEP: Duration = Duration::from_secs(30);
/// Time for which a step is reported.
const REPORT_TIME: Duration = Duration::from_secs(600);

/// A larger jump forward is in doubt, for as long.
const DOUBT: Duration = Duration::from_secs(86_400);

/// Shows the log time, and stamps entries. Clones share it.
#[derive(Debug, Clone)]
pub struct LogClock {
    date: Arc<dyn Clock>,
    /// `None` before this namenode has led.
    running: Arc<Mutex<Option<Running>>>,
}

/// The log time since a takeover.
#[derive(Debug)]
struct Running {
    start: Instant,
    /// The log time at `start`.
    start_ns: i64,
    last_entry: Instant,
    /// The date minus the log time, when they were last compared.
    offset_ns: i64,
    /// The last step of the date in seconds, and when it was noticed.
    step: Option<(i32, Instant)>,
    /// The last offset that was not in doubt, and when it was seen.
    believed: (i64, Instant),
}

impl Running {
    fn now_ns(&self) -> i64 {
        self.start_ns.saturating_add(nanoseconds(self.start.elapsed()))
    }

    /// Notes a step if the date has not moved as the log time has.
    fn compare(&mut self, date_ns: i64) {
        let offset_ns = date_ns.saturating_sub(self.now_ns());
        let step_ns = offset_ns.saturating_sub(self.offset_ns);
        self.offset_ns = offset_ns;
        if step_ns.saturating_abs() >= nanoseconds(MIN_STEP) {
            let seconds = (step_ns / 1_000_000_000).clamp(i32::MIN.into(), i32::MAX.into()) as i32;
            tracing::warn!(seconds, "clock stepped: new file times follow it; check the time source");
            self.step = Some((seconds, Instant::now()));
        }

        let (believed_ns, seen) = self.believed;
        if offset_ns.saturating_sub(believed_ns) < nanoseconds(DOUBT) || seen.elapsed() >= DOUBT {
            self.believed = (offset_ns, Instant::now());
        }
    }
}

impl Clock for LogClock {
    fn now_ns(&self) -> i64 {
        self.running.lock().as_ref().map_or_else(|| self.date.now_ns(), Running::now_ns)
    }
}

impl LogClock {
    /// Creates the clock of a namenode that has not led yet.
    pub fn new(date: Arc<dyn Clock>) -> LogClock {
        LogClock { date, running: Arc::default() }
    }

    /// Continues the log time of `meta`. To be called at a takeover.
    pub fn resume(&self, meta: &Meta) {
        let gap_ns = self.date.now_ns().saturating_sub(time::date(meta));
        let counted_ns = gap_ns.clamp(0, nanoseconds(MAX_GAP));
        *self.running.lock() = Some(Running {
            start: Instant::now(),
            start_ns: meta.time_ns.saturating_add(counted_ns),
            last_entry: Instant::now(),
            // A long gap may be an outage, so only a negative one is reported as a step.
            offset_ns: meta.date_offset_ns.saturating_add(gap_ns.max(0) - counted_ns),
            step: None,
            believed: (meta.date_offset_ns, Instant::now()),
        });
    }

    /// Resumes if the log is ahead of this clock. The entry that forms a cluster or raises an old one may have set the log
    /// time to the date.
    pub fn catch_up(&self, meta: &Meta) {
        if meta.time_ns > self.now_ns() {
            self.resume(meta);
        }
    }

    /// Returns an entry with the present times.
    pub fn entry(&self, commands: Vec<Command>) -> CommandBatch {
        let mut running = self.running.lock();
        let time_ns = self.date.now_ns();
        if let Some(running) = running.as_mut() {
            running.compare(time_ns);
            running.last_entry = Instant::now();
        }
        CommandBatch { time_ns, log_time_ns: running.as_ref().map(Running::now_ns), commands }
    }

    /// Writes one entry with these commands, past the proposer's queue. Fails with the first command that is refused.
    pub async fn write(&self, group: &RaftHandle, commands: Vec<Command>) -> Result<(), Error> {
        let entry = Bytes::from(self.entry(commands).encode_to_vec());
        for outcome in group.write(entry).await?.await? {
            if let Some(outcome::Result::Error(error)) = outcome.result {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Returns by how many seconds the date has recently stepped, or 0.
    pub fn recent_step_s(&self) -> i32 {
        let step = self.running.lock().as_ref().and_then(|running| running.step);
        step.filter(|(_, at)| at.elapsed() < REPORT_TIME).map_or(0, |(seconds, _)| seconds)
    }

    /// Returns the size of a recent jump forward, or of a long outage, which looks the same; 0 without one.
    pub fn doubted_ns(&self) -> i64 {
        self.running.lock().as_mut().map_or(0, |running| {
            running.compare(self.date.now_ns());
            running.offset_ns.saturating_sub(running.believed.0)
        })
    }

    /// Looks for a step, and returns whether the log needs an entry: it lacks a step, or has been idle.
    fn check(&self) -> bool {
        self.running.lock().as_mut().is_some_and(|running| {
            running.compare(self.date.now_ns());
            running.last_entry.elapsed() >= MAX_IDLE
                || running.step.is_some_and(|(_, at)| at > running.last_entry)
        })
    }

    /// Keeps the times in the log current while this namenode `leads`; runs until it is dropped.
    pub async fn keep(self, group: RaftHandle, leads: impl Fn() -> bool) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if leads()
                && self.check()
                && let Err(error) = self.write(&group, Vec::new()).await
            {
                tracing::debug!(%error, "log time not recorded");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    const DAY: i64 = 86_400_000_000_000;

    #[derive(Debug)]
    struct Set(AtomicI64);

    impl Clock for Set {
        fn now_ns(&self) -> i64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    /// Takes over a log whose last entry has the log time of day 1 and the date of day 5.
    fn take_over(date_ns: i64) -> (Arc<Set>, LogClock) {
        let date = Arc::new(Set(date_ns.into()));
        let clock = LogClock::new(date.clone());
        clock.resume(&Meta { time_ns: DAY, date_offset_ns: 4 * DAY, ..Meta::default() });
        (date, clock)
    }

    #[tokio::test(start_paused = true)]
    async fn a_takeover_counts_a_limited_gap() {
        for (date_ns, gap_ns, step_s) in
            [(5 * DAY + 7, 7, 0), (400 * DAY, nanoseconds(MAX_GAP), 0), (4 * DAY, 0, -86_400)]
        {
            let (_, clock) = take_over(date_ns);
            let entry = clock.entry(Vec::new());
            assert_eq!((entry.time_ns, entry.log_time_ns), (date_ns, Some(DAY + gap_ns)));
            assert_eq!(clock.recent_step_s(), step_s);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_is_reported_for_a_while_and_ages_nothing() {
        let (date, clock) = take_over(5 * DAY);
        date.0.fetch_add(DAY, Ordering::Relaxed);
        assert_eq!(clock.entry(Vec::new()).log_time_ns, Some(DAY));
        assert_eq!((clock.check(), clock.recent_step_s()), (false, 86_400));

        tokio::time::advance(REPORT_TIME).await;
        date.0.fetch_add(nanoseconds(REPORT_TIME), Ordering::Relaxed);
        assert_eq!((clock.check(), clock.recent_step_s()), (true, 0));
        assert_eq!(clock.now_ns(), DAY + nanoseconds(REPORT_TIME));
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_forward_is_in_doubt_until_it_is_corrected_or_a_day_old() {
        let (date, clock) = take_over(5 * DAY);
        for (day, doubted) in [(205, 200), (5, 0), (105, 100)] {
            date.0.store(day * DAY, Ordering::Relaxed);
            assert_eq!(clock.doubted_ns(), doubted * DAY);
        }
        tokio::time::advance(DOUBT).await;
        assert_eq!(clock.doubted_ns(), 0);
        assert!(take_over(205 * DAY).1.doubted_ns() > 199 * DAY);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_log_that_is_ahead_moves_the_clock_and_ends_a_doubt() {
        let (_, clock) = take_over(9 * DAY);
        let now_ns = clock.now_ns();
        clock.catch_up(&Meta { time_ns: now_ns, date_offset_ns: 9 * DAY - now_ns, ..Meta::default() });
        assert!(clock.doubted_ns() > 3 * DAY);

        clock.catch_up(&Meta { time_ns: 9 * DAY, ..Meta::default() });
        assert_eq!((clock.now_ns(), clock.doubted_ns()), (9 * DAY, 0));
    }
}
