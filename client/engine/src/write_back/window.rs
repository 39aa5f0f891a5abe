//! How many acknowledged bytes may wait for the datanodes: as many as these have lately taken in [`DRAIN_TIME`]. Pure.
//!
//! As in TCP's delivery rate estimation, each append measures the bytes that were delivered while it was in flight.

use std::time::Duration;

use tokio::time::Instant;

/// Time in which the backlog is to reach the datanodes, beyond a round trip. The rest of a second is for sync and commit.
const DRAIN_TIME: Duration = Duration::from_millis(400);
/// Longest time that counts as a round trip, and not as a queue.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(600);
/// Time after which a window that was not used starts anew, as in RFC 7661: the link may be another one by now.
const VALID_FOR: Duration = Duration::from_secs(3);
const INITIAL_BYTES: u64 = 1 << 20;
const MIN_BYTES: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Window {
    bytes: u64,
    /// When an append has last confirmed at least half of `bytes`.
    validated: Option<Instant>,
    /// Number of bytes that the datanodes have taken so far.
    delivered: u64,
    /// The shortest time of an append so far.
    round_trip: Duration,
}

/// The start of an append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    at: Instant,
    delivered: u64,
}

impl Default for Window {
    fn default() -> Window {
        Window { bytes: INITIAL_BYTES, validated: None, delivered: 0, round_trip: MAX_ROUND_TRIP }
    }
}

impl Window {
    pub(crate) fn bytes(&self, now: Instant) -> u64 {
        let is_valid = self.validated.is_some_and(|at| now < at + VALID_FOR);
        if is_valid { self.bytes } else { self.bytes.min(INITIAL_BYTES) }
    }

    pub(crate) fn send(&self, now: Instant) -> Sent {
        Sent { at: now, delivered: self.delivered }
    }

    /// Records that the datanodes have taken an append.
    pub(crate) fn deliver(&mut self, sent: Sent, length: u64, now: Instant) {
        let took = now.saturating_duration_since(sent.at).max(Duration::from_micros(1));
        self.delivered += length;
        self.round_trip = self.round_trip.min(took);

        // At most doubled: a short burst says little about the rate.
        let factor = (DRAIN_TIME + self.round_trip).div_duration_f64(took).min(2.0);
        let fitting = ((self.delivered - sent.delivered) as f64 * factor) as u64;
        // After a prompt append, few bytes only mean that programs have written few.
        self.bytes = if factor < 1.0 { fitting.max(MIN_BYTES) } else { fitting.max(self.bytes(now)) };
        if fitting >= self.bytes / 2 {
            self.validated = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Keeps the window full. Returns the time that the last append has taken, and the share of the link that was used.
    fn saturate(window: &mut Window, bytes_per_second: u64, round_trip: Duration) -> (Duration, f64) {
        const LENGTH: u64 = 32 << 10;
        let transfer = Duration::from_secs_f64(LENGTH as f64 / bytes_per_second as f64);
        let start = Instant::now();
        let (mut now, mut free_at, mut took, mut count) = (start, start, Duration::ZERO, 0);
        let mut in_flight = VecDeque::new();
        while now < start + Duration::from_secs(100) {
            while in_flight.len() as u64 * LENGTH <= window.bytes(now) {
                free_at = free_at.max(now) + transfer;
                in_flight.push_back((window.send(now), free_at + round_trip));
            }
            let (sent, done) = in_flight.pop_front().unwrap();
            (now, took, count) = (done, done - sent.at, count + 1);
            window.deliver(sent, LENGTH, now);
        }
        (took, (transfer * count).div_duration_f64(now - start))
    }

    #[test]
    fn the_backlog_drains_within_a_second_and_fills_the_link() {
        for rate in [250_000, 12_500_000, 125_000_000] {
            for round_trip in [1, 100, 600].map(Duration::from_millis) {
                let (took, used) = saturate(&mut Window::default(), rate, round_trip);
                assert!(
                    took < round_trip + 2 * DRAIN_TIME && used > 0.9,
                    "{rate}, {round_trip:?}: {took:?}, {used}"
                );
            }
        }
    }

    #[test]
    fn a_trickle_keeps_no_large_window() {
        let (mut window, start) = (Window::default(), Instant::now());
        window.deliver(window.send(start), 8 * INITIAL_BYTES, start);
        let later = start + VALID_FOR / 2;
        window.deliver(window.send(later), 100, later);
        assert_eq!(
            [later, start + VALID_FOR].map(|now| window.bytes(now)),
            [16 * INITIAL_BYTES, INITIAL_BYTES]
        );
    }

    #[test]
    fn the_window_shrinks_with_the_link() {
        let mut window = Window::default();
        saturate(&mut window, 12_500_000, Duration::ZERO);
        assert!(saturate(&mut window, 1_250_000, Duration::ZERO).0 < 2 * DRAIN_TIME);
    }
}
