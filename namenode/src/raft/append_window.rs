//! The append requests that a member has not answered yet. Pure.
//!
//! Several are in flight, so that one client's entry does not wait for the fsync of another's.

use std::collections::VecDeque;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use super::types::Types;
use super::wire::AppendRange;

/// Maximum number of requests in flight to one member.
pub const MAX_IN_FLIGHT: usize = 8;
/// Number of bytes in flight from which no request follows. On a slow link, more would only delay the heartbeats.
const FULL_BYTES: usize = 256 << 10;
/// Timeout for opening a stream, and for a request in addition to its transfer time. It includes the receiver's fsync.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum bandwidth to a member, in bytes per second: half of its share if four followers are behind 2 Mbit/s. This only
/// bounds the wait for a member that is connected and hangs; the connection detects silence much earlier.
const SLOWEST_LINK: u64 = 32 << 10;

/// The requests in the order in which they were sent, which is that of their answers.
#[derive(Debug, Default)]
pub struct AppendWindow(VecDeque<InFlight>);

#[derive(Debug)]
struct InFlight {
    range: AppendRange,
    bytes: usize,
    /// When it was sent, or when the one before it was answered.
    since: Instant,
}

impl AppendWindow {
    /// Records a request of so many encoded bytes.
    pub fn record_request(&mut self, request: &AppendEntriesRequest<Types>, bytes: usize, now: Instant) {
        assert!(self.0.len() < MAX_IN_FLIGHT, "a request is sent only if there is room");
        self.0.push_back(InFlight { range: AppendRange::of(request), bytes, since: now });
    }

    /// Returns the index with which a further request would begin, if one is in flight and there is room.
    pub fn next_index(&self) -> Option<u64> {
        let bytes: usize = self.0.iter().map(|sent| sent.bytes).sum();
        let has_room = self.0.len() < MAX_IN_FLIGHT && bytes < FULL_BYTES;
        self.0.back().filter(|_| has_room).map(|newest| newest.range.last.next_index())
    }

    /// Returns when the next answer is overdue; `None`: nothing is in flight.
    pub fn deadline(&self) -> Option<Instant> {
        let oldest = self.0.front()?;
        let way_ms = (oldest.bytes as u64).saturating_mul(1_000) / SLOWEST_LINK;
        Some(oldest.since + APPEND_TIMEOUT + Duration::from_millis(way_ms))
    }

    /// Records the next answer, and returns the range of the request that it is for.
    pub fn record_answer(&mut self, now: Instant) -> AppendRange {
        let answered = self.0.pop_front().expect("an answer is awaited only for a request");
        if let Some(next) = self.0.front_mut() {
            next.since = now;
        }
        answered.range
    }
}

#[cfg(test)]
mod tests {
    use super::super::commit_position::tests::{id, request};
    use super::*;

    fn window(requests: &[AppendEntriesRequest<Types>]) -> AppendWindow {
        let mut window = AppendWindow::default();
        requests.iter().for_each(|request| window.record_request(request, 100, Instant::now()));
        window
    }

    #[test]
    fn each_answer_acknowledges_only_its_own_request() {
        let (mut window, now) = (window(&[request(1, 2), request(3, 1), request(4, 1)]), Instant::now());

        assert_eq!(window.record_answer(now).last, Some(id(3)));
        assert_eq!(window.next_index(), Some(6));
        assert_eq!(window.record_answer(now).previous, Some(id(3)));
        assert_eq!(window.record_answer(now).last, Some(id(5)));
        assert_eq!(window.deadline(), None);
    }

    #[test]
    fn the_window_is_bounded_in_requests_and_bytes() {
        let many = Vec::from_iter((0..MAX_IN_FLIGHT as u64).map(|index| request(index, 1)));
        assert_eq!(window(&many).next_index(), None);

        let mut large = AppendWindow::default();
        large.record_request(&request(1, 1), FULL_BYTES, Instant::now());
        assert_eq!(large.next_index(), None);
    }

    #[test]
    fn a_long_request_has_the_time_of_a_slow_link_after_the_answer_before_it() {
        let mut window = window(&[request(1, 1)]);
        window.record_request(&request(2, 1), 2 << 20, Instant::now());

        let answered = Instant::now() + Duration::from_secs(4);
        window.record_answer(answered);
        assert_eq!(window.deadline(), Some(answered + APPEND_TIMEOUT + Duration::from_secs(64)));
    }
}
