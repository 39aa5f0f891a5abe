//! Decides when full datanodes count as "no space", although the leader still places chunks on them.

use std::time::Duration;

use tokio::time::Instant;

/// Time that the leader has to learn that the datanodes are full.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A series of chains that datanodes have refused as full.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Sum of the pauses between the attempts. An attempt itself may wait while the leader frees space, which must not count.
    paused: Duration,
    /// Time of the last refusal, and the pause that was to follow it.
    last: Option<(Instant, Duration)>,
}

impl Refusals {
    /// Records a refusal that `pause` will follow. Returns whether the series has lasted too long.
    pub fn record(&mut self, now: Instant, pause: Duration) -> bool {
        self.paused = match self.last.replace((now, pause)) {
            Some((at, pause)) if now <= at + pause + REFUSAL_TIMEOUT => self.paused + pause.min(now - at),
            _ => Duration::ZERO,
        };
        self.paused >= REFUSAL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_the_leader_does_not_count_as_refusals() {
        let start = Instant::now();
        let gives_up_at = |seconds: &[u64]| {
            let mut refusals = Refusals::default();
            let mut seconds = seconds.iter().copied();
            seconds.find(|at| refusals.record(start + Duration::from_secs(*at), Duration::from_secs(1)))
        };
        assert_eq!(gives_up_at(&[0, 1, 2, 3, 4, 5, 6]), Some(5));
        assert_eq!(gives_up_at(&[0, 1, 2, 7, 8]), None);
        assert_eq!(gives_up_at(&[0, 1, 2, 3, 4, 60, 61]), None);
    }
}
