//! Chooses the pages of a datanode's inventory that the leader calls for, one at a time.
//!
//! A walk goes once round all chunk ids. It asks for digests of ranges, and for the replicas only of those ranges whose
//! digests differ from the records. It may begin anywhere, so one that was interrupted is resumed where it stopped: then it
//! makes progress however often the stream breaks, and yet relies on nothing that an earlier stream has brought.

use std::collections::{BTreeMap, VecDeque};

use cairn_proto::control::{InventoryPage, RangeDigest};
use cairn_proto::inventory::{first_of, range_of};

/// The pages that are still to be called for.
#[derive(Debug, Clone, Default)]
pub struct InventoryWalk(VecDeque<InventoryPage>);

impl InventoryWalk {
    /// Begins anew, where the last walk stopped. `digests`: the leader has some to compare.
    pub fn begin(&mut self, digests: bool) {
        let start = self.0.front().map_or(0, |page| first_of(range_of(page.first)));
        self.0 = [InventoryPage { first: start, next: 0, digests }].into();
        if start != 0 {
            self.0.push_back(InventoryPage { first: 0, next: start, digests });
        }
    }

    /// Returns the page to call for; `None`: the walk has ended.
    pub fn page(&self) -> Option<InventoryPage> {
        self.0.front().copied()
    }

    /// Notes that the current page was compared below the chunk id `next` (0: to the end), and that the digests of these
    /// ranges, which ascend, differ.
    pub fn advance(&mut self, next: u64, differing: &[u64]) {
        let Some(page) = self.0.pop_front() else { return };
        if next != 0 && (page.next == 0 || next < page.next) {
            self.0.push_front(InventoryPage { first: next, ..page });
        }
        for run in differing.chunk_by(|one, other| one + 1 == *other).rev() {
            let (first, next) = (first_of(run[0]), first_of(run[run.len() - 1] + 1));
            self.0.push_front(InventoryPage { first, next, digests: false });
        }
    }
}

/// Returns the ranges in which the reported digests are not the recorded ones, in ascending order.
pub fn differing(reported: &[RangeDigest], mut recorded: BTreeMap<u64, u64>) -> Vec<u64> {
    for RangeDigest { range, digest } in reported {
        let rest = recorded.entry(*range).or_default();
        *rest = rest.wrapping_sub(*digest);
    }
    recorded.into_iter().filter_map(|(range, rest)| (rest != 0).then_some(range)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(first: u64, next: u64, digests: bool) -> Option<InventoryPage> {
        Some(InventoryPage { first, next, digests })
    }

    #[test]
    fn only_ranges_that_differ_are_listed() {
        let reported = [(1, 5), (2, 6), (3, 7), (6, 9)].map(|(range, digest)| RangeDigest { range, digest });
        let ranges = differing(&reported, [(1, 5), (2, 8), (5, 1), (6, 9)].into());
        assert_eq!(ranges, [2, 3, 5]);
        let mut walk = InventoryWalk::default();
        walk.begin(true);
        walk.advance(first_of(7), &ranges);
        assert_eq!(walk.page(), page(first_of(2), first_of(4), false));
        walk.advance(first_of(2) + 9, &[]);
        assert_eq!(walk.page(), page(first_of(2) + 9, first_of(4), false));
        walk.advance(first_of(4), &[]);
        assert_eq!(walk.page(), page(first_of(5), first_of(6), false));
        walk.advance(first_of(6), &[]);
        assert_eq!(walk.page(), page(first_of(7), 0, true));
        walk.advance(0, &[]);
        assert_eq!(walk.page(), None);
    }

    #[test]
    fn an_interrupted_walk_goes_on_where_it_stopped_and_comes_round() {
        let mut walk = InventoryWalk::default();
        walk.begin(false);
        walk.advance(first_of(3) + 1, &[]);
        walk.begin(false);
        assert_eq!(walk.page(), page(first_of(3), 0, false));
        walk.advance(0, &[]);
        assert_eq!(walk.page(), page(0, first_of(3), false));
        walk.advance(first_of(3), &[]);
        assert_eq!(walk.page(), None);
    }
}
