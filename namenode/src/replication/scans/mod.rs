//! Decides which chunk records a round reads ([`reading`] reads them).
//!
//! Most jobs have a scan that goes again and again through the chunks that may have work for it, a slice in each round, in the
//! order of ids: those that the index of the state machine lists, those on datanodes that are away, and those that the job
//! remembers. So a pass takes time by the work that there is, and nothing is lost if a round fails or the leader changes.
//! The audit goes through all chunks, slowly unless repair is catching up.
//! While a cluster has no index, the other scans do so, too.

pub mod reading;

use std::collections::BTreeMap;

use cairn_metadata::chunk_index::List;

/// What has started a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// Its interval is over. Periodic work is done only in these rounds.
    Timer,
    /// An answer or a report, which the next step should follow at once.
    Event,
}

/// What a scan looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Replicas to seal, to copy or to drop.
    Repair,
    /// Chunks to purge.
    Purge,
    /// Chunks to compact, and stripes to dissolve.
    Compaction,
    /// Garbage that the index does not list: beside the bytes of snapshots, and anywhere while space is scarce.
    Survey,
    /// Chunks to join to stripes.
    Coding,
    /// Replicas to move to their storage class.
    Classes,
    /// Chunks of snapshots that keep files from their storage class.
    Displacement,
    /// Anything; and the figures that only all chunks together give.
    Audit,
}

impl Purpose {
    pub const ALL: [Purpose; 8] = [
        Purpose::Repair,
        Purpose::Purge,
        Purpose::Compaction,
        Purpose::Survey,
        Purpose::Coding,
        Purpose::Classes,
        Purpose::Displacement,
        Purpose::Audit,
    ];
}

/// Chunks that a scan goes through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    All,
    List(List),
    /// Those with bytes that are kept for snapshots.
    Kept,
    /// Those that the records place on a datanode.
    Node(u32),
    /// The next of those that a job remembers, in ascending order: as many as the slice reads at most.
    Remembered(Vec<u64>),
}

/// The next step of a scan: up to `limit` chunks of its sources, from the id `from` on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slice {
    pub purpose: Purpose,
    pub from: u64,
    pub limit: usize,
    pub sources: Vec<Source>,
}

/// How far a scan has come: its complete passes, and the id at which it goes on.
type Position = (u64, u64);

#[derive(Debug, Default)]
struct Scan {
    position: Position,
    begun_ms: Option<u64>,
    /// The position at which it will have seen all chunks since datanodes last came or went.
    caught_up: Position,
}

/// The positions of all scans.
#[derive(Debug)]
pub struct Scans {
    scans: BTreeMap<Purpose, Scan>,
    /// The position at which the scan for repair will have seen all chunks since replicas may last have been lost.
    losses_found: Position,
}

impl Default for Scans {
    fn default() -> Scans {
        let scans = Purpose::ALL.map(|purpose| (purpose, Scan { caught_up: (1, 0), ..Scan::default() }));
        Scans { scans: scans.into(), losses_found: (1, 0) }
    }
}

impl Scans {
    /// Notes that the replicas of a datanode count differently now. `may_be_lost`: more has changed than the operator's
    /// plans for it.
    pub fn node_changed(&mut self, may_be_lost: bool) {
        for scan in self.scans.values_mut() {
            scan.caught_up = (scan.position.0 + 1, scan.position.1);
        }
        if may_be_lost {
            self.losses_found = self.scans[&Purpose::Repair].caught_up;
        }
    }

    /// Returns the id from which a scan reads in this round, if it does. Passes begin at least `interval_ms` apart, and go on
    /// in timed rounds; but lost replicas are looked for without a pause.
    pub fn next(&mut self, purpose: Purpose, trigger: Trigger, interval_ms: u64, now_ms: u64) -> Option<u64> {
        let hurries = matches!(purpose, Purpose::Repair | Purpose::Audit) && !self.is_up_to_date();
        let scan = self.scans.get_mut(&purpose)?;
        let (from, has_rested) =
            (scan.position.1, scan.begun_ms.is_none_or(|begun| now_ms >= begun + interval_ms));
        if !hurries && (trigger == Trigger::Event || (from == 0 && !has_rested)) {
            return None;
        }
        if from == 0 {
            scan.begun_ms = Some(now_ms);
        }
        Some(from)
    }

    /// Moves a scan to the id where the reading stopped; 0 is the end.
    pub fn advance(&mut self, purpose: Purpose, next: u64) {
        let position = &mut self.scans.entry(purpose).or_default().position;
        *position = (position.0 + u64::from(next == 0), next);
    }

    /// Returns the number of complete passes of a scan.
    pub fn passes(&self, purpose: Purpose) -> u64 {
        self.scans[&purpose].position.0
    }

    /// Whether a scan has seen all its chunks since the leader began, and since datanodes last came or went.
    pub fn has_caught_up(&self, purpose: Purpose) -> bool {
        self.scans[&purpose].position >= self.scans[&purpose].caught_up
    }

    /// Whether all that repair has to do is known.
    pub fn is_up_to_date(&self) -> bool {
        self.has_caught_up(Purpose::Repair)
    }

    /// Whether more chunks may lack replicas than are known to.
    pub fn may_find_losses(&self) -> bool {
        self.scans[&Purpose::Repair].position < self.losses_found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_waits_for_its_time_unless_replicas_may_be_lost() {
        let mut scans = Scans::default();
        assert_eq!(scans.next(Purpose::Purge, Trigger::Event, 1000, 5), None);
        assert_eq!(scans.next(Purpose::Repair, Trigger::Event, 1000, 5), Some(0));
        scans.advance(Purpose::Repair, 0);
        assert!(scans.is_up_to_date() && !scans.may_find_losses());
        assert_eq!(scans.next(Purpose::Repair, Trigger::Timer, 1000, 1004), None);
        assert_eq!(scans.next(Purpose::Repair, Trigger::Timer, 1000, 1005), Some(0));
        scans.advance(Purpose::Repair, 50);
        assert_eq!(scans.next(Purpose::Repair, Trigger::Event, 1000, 1006), None);
        scans.node_changed(true);
        // The chunks of the datanode that the pass has left behind are read in the next one.
        for (from, next) in [(50, 0), (0, 49), (49, 51)] {
            assert!(scans.may_find_losses());
            assert_eq!(scans.next(Purpose::Repair, Trigger::Event, 1000, 1007), Some(from));
            scans.advance(Purpose::Repair, next);
        }
        scans.node_changed(false);
        assert!(!scans.may_find_losses() && !scans.is_up_to_date());
    }
}
