//! Loans: a caller may keep an inode's attributes and name for a moment, without asking again.
//!
//! A mount lends them to its kernel, which cannot be made to drop a name without a lock that a waiting system call may
//! hold. So a loan is never taken back. It is short instead, and the client gives up its right to the inode, a lease or a
//! delegation, only when the loan has lapsed.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use cairn_proto::fs::{Attr, FileKind};
use tokio::time::Instant;

/// Time for which a loan is valid ([`crate::Cluster::lend`]).
pub const LOAN: Duration = Duration::from_millis(10);
/// Time after which a loan is certainly over: a kernel rounds up to its ticks, and begins to count a little later.
pub const LOAN_LAPSE: Duration = Duration::from_millis(30);
/// Time after another client's change has waited for a loan in which the inode is not lent again, so that the next ones need not wait.
const CONTENTION: Duration = Duration::from_secs(2);
/// Number of records below which lapsed ones are not removed.
const MIN_SWEEP: usize = 1024;

/// What is known of one inode. Times in the past have no meaning.
#[derive(Debug, Clone, Copy)]
struct Record {
    lapses: Instant,
    contended_until: Instant,
    /// The directory of a file whose name was lent, or 0.
    directory: u64,
}

/// The loans of leased inodes.
#[derive(Debug, Default)]
pub(crate) struct Loans {
    records: HashMap<u64, Record>,
    sweep_at: usize,
    /// Inodes, lent or contended, whose leases have just ended, each with the time of that.
    ended: VecDeque<(u64, Instant)>,
}

impl Loans {
    fn record(&mut self, inode: u64, now: Instant) -> &mut Record {
        if self.records.len() >= self.sweep_at {
            self.records.retain(|_, record| record.lapses.max(record.contended_until) > now);
            self.sweep_at = MIN_SWEEP.max(2 * self.records.len());
        }
        self.records.entry(inode).or_insert(Record { lapses: now, contended_until: now, directory: 0 })
    }

    fn contended_until(&self, inode: u64, now: Instant) -> Option<Instant> {
        self.records.get(&inode).map(|record| record.contended_until).filter(|until| *until > now)
    }

    /// Records a loan; `parent` is the directory of its name. Returns false if the inode is changed too often.
    pub(crate) fn lend(&mut self, attr: &Attr, parent: Option<u64>, now: Instant) -> bool {
        // Who changes one file of a directory often goes on with the next. Its subdirectories are another matter.
        let directory = parent.filter(|_| attr.kind() != FileKind::Directory);
        if let Some(until) = directory.and_then(|directory| self.contended_until(directory, now)) {
            // Nor is it lent without its name: after an own change of it, the loan would delay all later acknowledgements.
            let record = self.record(attr.inode, now);
            record.contended_until = record.contended_until.max(until);
        }
        if self.contended_until(attr.inode, now).is_some() {
            return false;
        }
        let record = self.record(attr.inode, now);
        record.lapses = now + LOAN_LAPSE;
        record.directory = directory.unwrap_or(record.directory);
        true
    }

    /// Records that the lease on an inode has ended. Returns the time at which its loan lapses, if there is one.
    pub(crate) fn end_lease(&mut self, inode: u64, now: Instant) -> Option<Instant> {
        self.forget_ended(now);
        let record =
            self.records.get(&inode).filter(|record| record.lapses.max(record.contended_until) > now)?;
        self.ended.push_back((inode, now));
        Some(record.lapses).filter(|lapses| *lapses > now)
    }

    /// Records that another client waits for the leases that have just ended. Own changes wait for none.
    pub(crate) fn note_waiter(&mut self, now: Instant) {
        self.forget_ended(now);
        for (inode, _) in std::mem::take(&mut self.ended) {
            let record = self.record(inode, now);
            record.contended_until = now + CONTENTION;
            if let directory @ 1.. = record.directory {
                self.record(directory, now).contended_until = now + CONTENTION;
            }
        }
    }

    fn forget_ended(&mut self, now: Instant) {
        while self.ended.front().is_some_and(|(_, at)| *at + LOAN_LAPSE <= now) {
            self.ended.pop_front();
        }
    }

    /// Returns the time at which all loans have lapsed.
    pub(crate) fn last_lapse(&self) -> Option<Instant> {
        self.records.values().map(|record| record.lapses).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inode(inode: u64, kind: FileKind) -> Attr {
        Attr { inode, kind: kind.into(), ..Attr::default() }
    }

    #[test]
    fn only_the_first_change_in_a_directory_waits_for_a_loan() {
        let (mut loans, now) = (Loans::default(), Instant::now());
        assert!(loans.lend(&inode(7, FileKind::File), Some(1), now));
        assert_eq!(loans.end_lease(8, now), None);
        assert_eq!(loans.end_lease(7, now), Some(now + LOAN_LAPSE));
        assert!(loans.lend(&inode(8, FileKind::File), Some(1), now), "it may have been an own change");
        loans.note_waiter(now);
        assert!(!loans.lend(&inode(7, FileKind::File), None, now));
        assert!(!loans.lend(&inode(8, FileKind::File), Some(1), now));
        assert!(!loans.lend(&inode(8, FileKind::File), None, now), "nor for fstat");
        assert!(loans.lend(&inode(9, FileKind::Directory), Some(1), now));
        let later = now + CONTENTION / 2;
        assert_eq!(loans.end_lease(1, later), None);
        loans.note_waiter(later);
        assert!(
            !loans.lend(&inode(8, FileKind::File), Some(1), now + CONTENTION),
            "it is still being changed"
        );
        assert!(loans.lend(&inode(8, FileKind::File), Some(1), later + CONTENTION));
    }

    #[test]
    fn lapsed_loans_are_forgotten() {
        let (mut loans, mut now) = (Loans::default(), Instant::now());
        for number in 0..10 * MIN_SWEEP as u64 {
            now += LOAN;
            assert!(loans.lend(&inode(number, FileKind::File), None, now));
        }
        assert!(loans.records.len() <= MIN_SWEEP);
        assert_eq!(loans.last_lapse(), Some(now + LOAN_LAPSE));
        assert_eq!(loans.end_lease(10 * MIN_SWEEP as u64 - 1, now + LOAN_LAPSE), None);
    }
}
