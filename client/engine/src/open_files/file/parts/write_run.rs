//! Decides when appends or direct writes earn the delegation of their file: it saves commits only if one client writes several
//! times between two flushes. Pure.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

/// Number of writes in a row after which the delegation is requested.
const MIN_WRITES: u64 = 8;
/// Maximum time from the end of one of them to the start of the next.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Writes that each took a commit, with no flush, no pause and no other client's write between them. The last shows in a
/// *position*: the end of the file for appends, and the version of the last foreign change for direct writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteRun {
    count: u64,
    /// Where and when the last one has ended.
    last: Option<(u64, Instant)>,
}

impl WriteRun {
    /// Records a write that led from one position to another, and took this time.
    pub(crate) fn record(&mut self, positions: Range<u64>, time: Range<Instant>) {
        let follows =
            self.last.is_some_and(|(end, at)| end == positions.start && time.start <= at + MAX_PAUSE);
        self.count = if follows { self.count + 1 } else { 1 };
        self.last = Some((positions.end, time.end));
    }

    /// Returns whether to ask before the next write, at `position`. A request that fails is repeated when the run is twice as long.
    pub(crate) fn earns_delegation(&self, position: u64) -> bool {
        self.count >= MIN_WRITES
            && self.count.is_power_of_two()
            && self.last.is_some_and(|(end, _)| end == position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns after which of 40 appends of one byte there is a request, if they are so far apart.
    fn requests(stride: u64, pause: Duration) -> Vec<u32> {
        let (mut run, start) = (WriteRun::default(), Instant::now());
        let earns = |&number: &u32| {
            let (offset, now) = (u64::from(number) * stride, start + pause * number);
            run.record(offset..offset + 1, now..now);
            run.earns_delegation(offset + 1)
        };
        (1..=40).filter(earns).collect()
    }

    #[test]
    fn only_a_busy_and_sole_appender_asks_and_ever_more_rarely() {
        assert_eq!(requests(1, MAX_PAUSE), [8, 16, 32]);
        assert!(requests(2, Duration::ZERO).is_empty(), "another client appends in between");
        assert!(requests(1, MAX_PAUSE * 2).is_empty());
    }
}
