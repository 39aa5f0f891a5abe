//! The names that this client knows of leased directories. Pure.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use cairn_proto::control::LeaseRenewal;
use cairn_proto::control::lease_renewal::Coverage;
use cairn_proto::path::{is_plain_name, name_hash};

/// Number of ended leases whose names are kept for a renewal.
const MAX_ENDED: usize = 128;
/// Number of hashes that take as much memory as one name.
const HASHES_PER_NAME: usize = 50;

/// Names by directory.
#[derive(Debug, Default)]
pub(crate) struct Names {
    leased: HashMap<u64, Directory>,
    /// Names that only a renewal makes valid again, each with its directory and the number of its invalidation.
    ended: VecDeque<(u64, u64, Directory)>,
    /// Sum of [`Directory::weight`] in both.
    count: usize,
}

#[derive(Debug, Default)]
struct Directory {
    /// `None`: there is no such name.
    names: HashMap<Bytes, Option<u64>>,
    /// The sorted hashes that all other names are among; `None`: nothing is known of other names.
    others: Option<Box<[u32]>>,
}

impl Directory {
    fn merge(mut self, other: Directory) -> Directory {
        self.names.extend(other.names);
        self.others = other.others.or(self.others);
        self
    }

    /// Returns whether a name does not exist unless it is in `names`.
    fn rules_out(&self, name: &[u8]) -> bool {
        self.others.as_ref().is_some_and(|hashes| hashes.binary_search(&name_hash(name)).is_err())
    }

    /// Returns the memory, as a number of names that need as much.
    fn weight(&self) -> usize {
        self.names.len() + self.others.as_ref().map_or(0, |hashes| hashes.len().div_ceil(HASHES_PER_NAME))
    }
}

impl Names {
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the inode of a name, or that there is none, if that is known.
    pub(crate) fn get(&self, directory: u64, name: &[u8]) -> Option<Option<u64>> {
        let known = self.leased.get(&directory).filter(|_| is_plain_name(name))?;
        known.names.get(name).copied().or_else(|| known.rules_out(name).then_some(None))
    }

    pub(crate) fn add(&mut self, directory: u64, name: Bytes, inode: Option<u64>) {
        let known = self.leased.entry(directory).or_default();
        if inode.is_none() && known.rules_out(&name) {
            self.count -= usize::from(known.names.remove(&name).is_some());
        } else {
            self.count += usize::from(known.names.insert(name, inode).is_none());
        }
    }

    /// Drops the names of a directory whose lease has ended.
    pub(crate) fn remove(&mut self, directory: u64) {
        self.count -= self.leased.remove(&directory).map_or(0, |known| known.weight());
    }

    /// As [`Names::remove`], for each directory that has ended.
    pub(crate) fn remove_where(&mut self, has_ended: impl Fn(u64) -> bool) {
        let ended = self.leased.extract_if(|directory, _| has_ended(*directory));
        self.count -= ended.map(|(_, known)| known.weight()).sum::<usize>();
    }

    /// As [`Names::remove`], if a renewal may follow.
    pub(crate) fn suspend(&mut self, directory: u64, invalidation: u64) {
        self.ended.extend(self.leased.remove(&directory).map(|known| (directory, invalidation, known)));
        if self.ended.len() > MAX_ENDED {
            self.count -= self.ended.pop_front().map_or(0, |(_, _, known)| known.weight());
        }
    }

    /// Applies the renewal of a directory's lease.
    pub(crate) fn renew(&mut self, directory: u64, renewal: &LeaseRenewal) {
        // A lookup may have got a lease meanwhile.
        self.suspend(directory, u64::MAX);

        // Keep what was true at some time since the changes in the renewal began.
        let mut kept = Vec::new();
        while let Some(index) = self.ended.iter().position(|(ended, ..)| *ended == directory)
            && let Some((_, invalidation, known)) = self.ended.remove(index)
        {
            self.count -= known.weight();
            if matches!(renewal.coverage, Some(Coverage::ChangedSince(since)) if since <= invalidation) {
                kept.push(known);
            }
        }
        let mut known = kept.into_iter().reduce(Directory::merge).unwrap_or_default();
        if matches!(renewal.coverage, Some(Coverage::All(_))) || !renewal.name_hashes.is_empty() {
            let mut hashes: Box<[u32]> = renewal.name_hashes.as_slice().into();
            hashes.sort_unstable();
            known.others = Some(hashes);
        }
        self.count += known.weight();
        self.leased.insert(directory, known);

        // Copies, because a name would keep its whole message in memory.
        for changed in &renewal.names {
            self.add(directory, Bytes::copy_from_slice(&changed.name), changed.inode);
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::control::LeasedName;
    use cairn_proto::fs::Empty;

    use super::*;

    fn renewal(coverage: Option<Coverage>, name: &'static str, inode: Option<u64>) -> LeaseRenewal {
        LeaseRenewal {
            coverage,
            names: vec![LeasedName { name: name.into(), inode }],
            ..LeaseRenewal::default()
        }
    }

    #[test]
    fn names_outlast_an_invalidation_only_if_the_renewal_has_all_changes_since() {
        for (since, is_kept) in [(Some(4), true), (Some(5), true), (Some(6), false), (None, false)] {
            let mut names = Names::default();
            names.renew(1, &renewal(Some(Coverage::All(Empty {})), "a", Some(7)));
            names.add(1, "b".into(), Some(8));
            assert_eq!((names.get(1, b"c"), names.get(1, b"a/c")), (Some(None), None));
            names.suspend(1, 5);
            assert_eq!((names.get(1, b"a"), names.get(1, b"c")), (None, None));

            names.renew(1, &renewal(since.map(Coverage::ChangedSince), "b", None));
            assert_eq!(names.get(1, b"a"), is_kept.then_some(Some(7)));
            assert_eq!(names.get(1, b"b"), Some(None));
            assert_eq!(names.get(1, b"c"), is_kept.then_some(None));
            assert_eq!(names.count(), 1);
        }
    }

    /// Returns directory 1 with the hashes of `old0` to `old99`, after which `new` was created.
    fn hashed() -> Names {
        let name_hashes = (0..100).map(|number| name_hash(format!("old{number}").as_bytes())).collect();
        let mut names = Names::default();
        names.renew(
            1,
            &LeaseRenewal { name_hashes, ..renewal(Some(Coverage::ChangedSince(1)), "new", Some(7)) },
        );
        names
    }

    #[test]
    fn hashes_rule_out_only_names_that_are_neither_among_them_nor_newer() {
        let mut names = hashed();
        assert!((0..100).all(|number| names.get(1, format!("old{number}").as_bytes()).is_none()));
        assert_eq!((names.get(1, b"new"), names.get(1, b"free")), (Some(Some(7)), Some(None)));

        names.add(1, "old0".into(), None);
        names.add(1, "new".into(), None);
        assert_eq!((names.get(1, b"old0"), names.get(1, b"new")), (Some(None), Some(None)));
        assert_eq!(names.count(), 1 + 100 / HASHES_PER_NAME);
        names.remove(1);
        assert_eq!(names.count(), 0);
    }

    #[test]
    fn hashes_outlast_an_invalidation_only_if_the_renewal_has_all_changes_since() {
        for (since, is_kept) in [(Some(5), true), (Some(6), false), (None, false)] {
            let mut names = hashed();
            names.suspend(1, 5);
            names.add(1, "old0".into(), Some(9));
            assert_eq!(names.get(1, b"free"), None, "the lease of a lookup does not revive them");

            names.renew(1, &renewal(since.map(Coverage::ChangedSince), "newer", Some(8)));
            assert_eq!(names.get(1, b"free"), is_kept.then_some(None));
            assert_eq!(names.get(1, b"new"), is_kept.then_some(Some(7)));
            assert_eq!((names.get(1, b"newer"), names.get(1, b"old1")), (Some(Some(8)), None));
        }
    }
}
