//! Progress of scrubbing: which replica comes next, and when a pass begins. Pure; times are passed in.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_proto::fs::ScrubInfo;
use serde::{Deserialize, Serialize};

/// The only version of the file that this program reads and writes.
const FORMAT: u32 = 1;
/// Maximum number of replicas in the queue of requested ones.
const MAX_REQUESTED: usize = 100_000;
/// Maximum number of bad replicas that are kept over a restart; others are found again.
const MAX_BAD: usize = 10_000;

/// State of one directory's scrubbing that is kept over restarts.
///
/// A pass reads the replicas in order of their chunks' ids, so a single number tells which of them it has
/// read, and the times of two passes tell since when the others have not been read: no time is kept for each
/// replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    format: u32,
    /// When the current or the last pass began, in nanoseconds since the epoch.
    pub began_ns: i64,
    /// When the last complete pass ended; 0: never.
    pub full_ns: i64,
    /// Lowest chunk that the current pass has not reached; `None` without a pass.
    pub next: Option<u64>,
    /// Replicas read in the current pass.
    pub verified: u64,
    /// Number of replicas when the pass began.
    pub total: u64,
    /// Bad replicas found so far. This and the next three are the whole datanode's.
    pub found: u64,
    /// When the last one was found; 0: not known.
    #[serde(default)]
    pub found_ns: i64,
    /// Bad replicas that were replaced or deleted.
    pub mended: u64,
    /// Replicas that are still bad, with the reason.
    pub bad: BTreeMap<u64, String>,
    #[serde(skip)]
    requested: BTreeSet<u64>,
}

impl Progress {
    /// Reads the output of [`Progress::encode`]. Returns `None` for anything else: then a new pass begins.
    pub fn decode(text: &[u8]) -> Option<Progress> {
        serde_json::from_slice(text).ok().filter(|progress: &Progress| progress.format == FORMAT)
    }

    /// Returns the progress of a directory without a file, which joins the pass of `other`.
    pub fn inherited(other: Option<&Progress>) -> Progress {
        other.map_or_else(Progress::default, |other| Progress { verified: 0, total: 0, ..other.clone() })
    }

    /// Encodes the state for the file.
    pub fn encode(&self) -> Vec<u8> {
        let bad = self.bad.iter().take(MAX_BAD).map(|(chunk, reason)| (*chunk, reason.clone())).collect();
        let saved = Progress { format: FORMAT, bad, ..self.clone() };
        serde_json::to_vec_pretty(&saved).unwrap_or_default()
    }

    /// Queues replicas that are read before all others.
    pub fn request(&mut self, chunks: &[u64]) {
        let room = MAX_REQUESTED.saturating_sub(self.requested.len());
        self.requested.extend(chunks.iter().take(room));
    }

    /// Removes and returns the first queued replica.
    pub fn take_requested(&mut self) -> Option<u64> {
        self.requested.pop_first()
    }

    /// Starts a pass over `total` replicas from the first one on.
    pub fn begin(&mut self, total: u64, now_ns: i64) {
        self.began_ns = now_ns;
        self.next = Some(0);
        (self.verified, self.total) = (0, total);
    }

    /// Corrects the size of the current pass: `left` replicas are still ahead.
    pub fn resume(&mut self, left: u64) {
        self.total = self.verified.saturating_add(left);
    }

    /// Records that the current pass has read a replica.
    pub fn passed(&mut self, chunk: u64) {
        self.verified += 1;
        self.next = chunk.checked_add(1);
    }

    /// Records the end of the pass.
    pub fn finish(&mut self, now_ns: i64) {
        self.next = None;
        self.full_ns = now_ns;
    }

    /// Returns when the next pass begins; `None` during a pass.
    pub fn due_ns(&self, period: Duration) -> Option<i64> {
        if self.next.is_some() {
            return None;
        }
        let period = i64::try_from(period.as_nanos()).unwrap_or(i64::MAX);
        Some(self.began_ns.saturating_add(period))
    }

    /// Whether a pass should begin now. A clock that was set back does not delay the pass by more than a
    /// period.
    pub fn is_due(&self, period: Duration, now_ns: i64) -> bool {
        self.due_ns(period).is_some_and(|due| now_ns >= due || now_ns < self.began_ns)
    }

    /// Returns the approximate number of replicas still to read in the current pass.
    pub fn left(&self) -> u64 {
        if self.next.is_none() { 0 } else { self.total.saturating_sub(self.verified).max(1) }
    }
}

/// Returns the progress of a datanode from that of its directories, without the findings. A pass is complete when it is
/// so in all of them.
pub fn summary(all: &[&Progress], period: Duration) -> ScrubInfo {
    let running = all.iter().filter(|one| one.next.is_some()).map(|one| one.began_ns).min();
    let due = all.iter().map(|one| one.due_ns(period)).min().flatten();
    ScrubInfo {
        enabled: !period.is_zero(),
        verified: all.iter().map(|one| one.verified).fold(0, u64::saturating_add),
        left: all.iter().map(|one| one.left()).fold(0, u64::saturating_add),
        pass_began_ns: running.or(all.iter().map(|one| one.began_ns).max()).unwrap_or(0),
        full_pass_ns: all.iter().map(|one| one.full_ns).min().unwrap_or(0),
        next_pass_ns: due.filter(|_| !period.is_zero()).unwrap_or(0),
        ..ScrubInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const HOUR_NS: i64 = 3_600_000_000_000;

    #[test]
    fn a_pass_begins_a_period_after_the_last_one_began() {
        let mut progress = Progress::default();
        assert!(progress.is_due(HOUR, HOUR_NS * 1000), "there never was one");
        progress.begin(2, 10);
        assert!(!progress.is_due(HOUR, i64::MAX), "one is under way");
        progress.passed(7);
        assert_eq!((progress.next, progress.left()), (Some(8), 1));
        progress.passed(9);
        progress.finish(20);
        assert_eq!((progress.left(), progress.full_ns), (0, 20));
        assert!(!progress.is_due(HOUR, HOUR_NS));
        assert!(progress.is_due(HOUR, 10 + HOUR_NS));
        assert!(progress.is_due(HOUR, 9), "the clock was set back");
    }

    #[test]
    fn a_pass_of_the_datanode_ends_with_that_of_its_last_directory() {
        let (mut one, mut other) = (Progress::default(), Progress::default());
        one.begin(1, 10);
        other.begin(3, 11);
        one.passed(1);
        other.passed(2);
        one.finish(20);
        let info = summary(&[&one, &other], HOUR);
        assert_eq!((info.verified, info.left, info.full_pass_ns, info.next_pass_ns), (2, 2, 0, 0));
        other.finish(30);
        let info = summary(&[&one, &other], HOUR);
        assert_eq!((info.left, info.full_pass_ns, info.next_pass_ns), (0, 20, 10 + HOUR_NS));
    }

    #[test]
    fn progress_survives_its_encoding_and_other_text_is_ignored() {
        let mut progress = Progress::default();
        progress.begin(5, 1);
        progress.passed(3);
        progress.bad.insert(4, "x".into());
        let text = progress.encode();
        assert_eq!(Progress::decode(&text).unwrap(), Progress { format: FORMAT, ..progress });
        for bad in [&b""[..], b"{}", b"\xff", &text[..text.len() / 2]] {
            assert_eq!(Progress::decode(bad), None);
        }
    }

    #[test]
    fn requested_replicas_come_first_and_their_number_is_limited() {
        let mut progress = Progress::default();
        progress.request(&(0..2 * MAX_REQUESTED as u64).collect::<Vec<_>>());
        assert_eq!(progress.requested.len(), MAX_REQUESTED);
        assert_eq!(progress.take_requested(), Some(0));
    }
}
