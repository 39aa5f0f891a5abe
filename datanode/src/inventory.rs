//! Builds the pages of the inventory that the leader orders.

use cairn_proto::control::{Inventory, InventoryPage, RangeDigest};
use cairn_proto::inventory::{first_of, range_of, reported};

/// Maximum number of replicas in a page, and that are taken from the store at once.
const REPLICAS: usize = 2048;
/// Number of replicas after which a page of digests ends with the range: heartbeats wait meanwhile.
const DIGESTED_REPLICAS: usize = 100_000;
/// Maximum number of digests in a page.
const DIGESTS: usize = 1024;

/// Builds a page. `replicas` returns up to so many from a chunk on.
pub(crate) fn page(ordered: InventoryPage, replicas: impl Fn(u64, usize) -> Inventory) -> Inventory {
    let read = |first| ending_at(replicas(first, REPLICAS), ordered.next);
    if !ordered.digests {
        return read(ordered.first);
    }
    let mut page = Inventory { first: ordered.first, next: ordered.next, ..Inventory::default() };
    let (mut first, mut count) = (ordered.first, 0);
    loop {
        let some = read(first);
        for report in &some.replicas {
            let range = range_of(report.chunk);
            if let Some(last) = page.digests.last_mut().filter(|last| last.range == range) {
                last.digest = last.digest.wrapping_add(reported(report));
            } else if count >= DIGESTED_REPLICAS || page.digests.len() >= DIGESTS {
                return Inventory { next: first_of(range), ..page };
            } else {
                page.digests.push(RangeDigest { range, digest: reported(report) });
            }
            count += 1;
        }
        if some.next == ordered.next {
            return page;
        }
        first = some.next;
    }
}

/// Cuts a page off at the chunk id `next`, if it goes further; 0 is no end.
pub(crate) fn ending_at(mut page: Inventory, next: u64) -> Inventory {
    if next != 0 && (page.next == 0 || page.next > next) {
        page.replicas.retain(|report| report.chunk < next);
        page.next = next;
    }
    page
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cairn_proto::control::ReplicaReport;

    use super::*;

    fn report(chunk: u64) -> ReplicaReport {
        ReplicaReport { chunk, length: 5, sealed: true, ..ReplicaReport::default() }
    }

    #[test]
    fn pages_of_digests_cover_each_ordered_replica_once() {
        // Close together, and one in a range.
        for (step, count) in [(1, 250_000), (70_000, 3_000)] {
            let replicas = |first: u64, limit: usize| {
                let mut ids = (first.div_ceil(step)..count).map(|at| at * step);
                let replicas = ids.by_ref().take(limit).map(report).collect();
                Inventory { first, next: ids.next().unwrap_or(0), replicas, digests: Vec::new() }
            };
            for (first, next) in [(0, 0), (first_of(1), 0), (0, first_of(3))] {
                let mut wanted: BTreeMap<u64, u64> = BTreeMap::new();
                for id in
                    (0..count).map(|at| at * step).filter(|id| *id >= first && (next == 0 || *id < next))
                {
                    let digest = wanted.entry(range_of(id)).or_default();
                    *digest = digest.wrapping_add(reported(&report(id)));
                }
                let (mut from, mut found) = (first, Vec::new());
                loop {
                    let page = page(InventoryPage { first: from, next, digests: true }, replicas);
                    assert!(page.digests.len() <= DIGESTS && page.replicas.is_empty());
                    found.extend(page.digests.iter().map(|one| (one.range, one.digest)));
                    from = page.next;
                    if from == next {
                        break;
                    }
                }
                assert_eq!(found, wanted.into_iter().collect::<Vec<_>>());
            }
        }
    }
}
