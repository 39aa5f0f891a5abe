//! Names and attributes of inodes that the leader has leased to this client: it invalidates them before they
//! change.
//!
//! The leader's part is `namenode/src/leader/inode_leases.rs`. The stream task learns from answers and applies
//! invalidations in the order of their messages.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::control::LeaseRenewal;
use cairn_proto::fs::{
    Attr, Created, FileKind, NodeRef, Outcome, Stat, UpdateAtimes, answer, outcome, query,
};
use cairn_proto::path::is_plain_name;
use cairn_proto::snapshot::{is_snapshot_dir, is_whole_snapshot, lease_of};
use cairn_proto::{Error, ErrorCode, path};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::metadata_cache::inode_table::{Authority, Grant, InodeTable};
use crate::metadata_cache::loans::{LOAN_LAPSE, Loans};
use crate::metadata_cache::names::Names;
use crate::types::messages::by_number;

/// Maximum number of names and attributes; beyond it, all are dropped. Each takes some 200 bytes.
const MAX_ENTRIES: usize = 128 << 10;
/// Number of recent invalidations that late answers are compared with.
const RECENT_INVALIDATIONS: usize = 16 << 10;
/// Time for which an inode counts as shared after another client has changed it.
const SHARED_FOR: Duration = Duration::from_secs(1);

/// Leased names and attributes.
#[derive(Debug, Default)]
pub(super) struct InodeLeases {
    cache: Mutex<Cache>,
    pub(super) inodes: Arc<InodeTable>,
    /// Number of times that all leases have ended.
    ends: AtomicU64,
    /// See [`crate::Cluster::request_lease_renewals`].
    pub(super) wants_renewals: AtomicBool,
}

/// A position in the series of invalidations.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseCursor {
    ends: u64,
    invalidated: u64,
}

#[derive(Debug, Default)]
struct Cache {
    /// Time until which the leases are valid.
    trusted_until: Option<Instant>,
    attrs: HashMap<u64, Grant>,
    /// Renewed attributes that nobody has asked for yet. In the inode table, they would overtake the outcome of the own
    /// change that they show, which would look like another client's.
    renewed: HashMap<u64, Attr>,
    /// Time until which no lease is used: a renewal shows a change, and the state before it is still lent.
    paused_until: Option<Instant>,
    names: Names,
    /// Recent invalidations, with their numbers in ascending order.
    recent: VecDeque<(u64, u64)>,
    /// Numbers of the last invalidation, and of the last one that `recent` has lost.
    invalidated: u64,
    forgotten: u64,
    loans: Loans,
    /// Invalidations that wait for loans, in order: the number before them, and the time at which the loans lapse.
    held: VecDeque<(u64, Instant)>,
    /// Inodes that this client and another one are changing, with the time until which they count as such.
    shared: HashMap<u64, Instant>,
}

/// Returns whether leases cover what `at` leads to. Of `.snapshot` they cover only the names.
fn is_leasable(at: &Option<NodeRef>) -> bool {
    at.as_ref().is_some_and(|at| match at.path.is_empty() {
        true => !is_snapshot_dir(at.inode),
        false => is_plain_name(&at.path),
    })
}

/// Returns whether the client asks for a lease on the answer to a query.
pub(super) fn wants_lease(op: &query::Op) -> bool {
    match op {
        query::Op::Stat(ask) => !ask.follow && is_leasable(&ask.at),
        query::Op::List(ask) => ask.at.as_ref().is_some_and(|at| at.path.is_empty()) && is_leasable(&ask.at),
        _ => false,
    }
}

impl Cache {
    fn make_room(&mut self) {
        if self.attrs.len() + self.renewed.len() + self.names.count() >= MAX_ENTRIES {
            self.attrs = HashMap::new();
            self.renewed = HashMap::new();
            self.names = Names::default();
        }
    }

    fn is_usable(&self, now: Instant) -> bool {
        self.trusted_until.is_some_and(|until| now < until)
            && self.paused_until.is_none_or(|until| until <= now)
    }

    fn add_attr(&mut self, attr: &Attr, inodes: &InodeTable) {
        self.attrs.remove(&attr.inode);
        self.renewed.remove(&attr.inode);
        // The client itself decides about directories that are delegated to it.
        if !attr.delegated {
            self.attrs.extend(inodes.lease(attr).map(|lease| (attr.inode, lease)));
        }
    }

    /// Drops the names and attributes in a snapshot, given the number of its lease.
    fn remove_snapshot(&mut self, lease: u64) {
        self.attrs.retain(|inode, _| lease_of(*inode) != lease);
        self.names.remove_where(|directory| lease_of(directory) == lease);
    }

    fn attr(&self, inode: u64) -> Option<Attr> {
        self.attrs.get(&inode)?.attr_if(Authority::Leased)
    }
}

impl InodeLeases {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    /// Returns the attributes that `at` leads to, or that there is no such name, if a lease says so now.
    pub(super) fn stat(&self, at: &NodeRef) -> Option<Result<Attr, Error>> {
        let mut cache = self.lock();
        if !cache.is_usable(Instant::now()) {
            return None;
        }
        let inode = match at.path.is_empty() {
            true => at.inode,
            false => match cache.names.get(at.inode, &at.path)? {
                Some(inode) => inode,
                None => return Some(Err(ErrorCode::NotFound.because(path::shown(&at.path)))),
            },
        };
        if let Some(attr) = cache.renewed.remove(&inode) {
            cache.add_attr(&attr, &self.inodes);
        }
        cache.attr(inode).map(Ok)
    }

    /// Returns whether a lease covers a lookup of this name, and so the permission to search its directory.
    pub(super) fn has_name(&self, at: &NodeRef) -> bool {
        let cache = self.lock();
        cache.is_usable(Instant::now()) && cache.names.get(at.inode, &at.path).is_some()
    }

    /// Lends attributes, and their name in `parent`, if they are leased for as long as the loan lasts.
    pub(super) fn lend(&self, attr: &Attr, parent: Option<u64>) -> bool {
        let (mut cache, now) = (self.lock(), Instant::now());
        // The lease on the directory is not needed: an inode that loses a name gets a new version.
        cache.trusted_until.is_some_and(|until| now + LOAN_LAPSE <= until)
            && cache.attr(attr.inode).is_some_and(|leased| leased.version == attr.version)
            && cache.loans.lend(attr, parent, now)
    }

    /// Learns from an answer with a lease; `invalidation` is the number of the last invalidation before it.
    pub(super) fn learn(&self, op: &query::Op, answer: &answer::Result, invalidation: u64) {
        let mut cache = self.lock();
        if cache.forgotten > invalidation {
            return;
        }
        cache.make_room();
        let late: Vec<u64> = cache
            .recent
            .iter()
            .rev()
            .take_while(|(number, _)| *number > invalidation)
            .map(|&(_, inode)| inode)
            .collect();
        let is_late = |inode: u64| late.contains(&lease_of(inode));

        match (op, answer) {
            (query::Op::Stat(ask), answer) => {
                let Some(at) = &ask.at else { return };
                let found = match answer {
                    answer::Result::Attr(attr) => Some(attr),
                    answer::Result::Error(error) if error.code == ErrorCode::NotFound as u32 => None,
                    _ => return,
                };
                if !at.path.is_empty() && !is_late(at.inode) {
                    cache.names.add(at.inode, at.path.clone(), found.map(|attr| attr.inode));
                }
                if let Some(attr) = found.filter(|attr| !is_late(attr.inode)) {
                    cache.add_attr(attr, &self.inodes);
                }
            }
            (query::Op::List(ask), answer::Result::Listing(listing)) => {
                let Some(directory) = ask.at.as_ref().map(|at| at.inode) else { return };
                let is_current = !is_late(directory);
                for entry in &listing.entries {
                    let Some(attr) = &entry.attr else { continue };
                    if is_current && is_plain_name(&entry.name) {
                        cache.names.add(directory, entry.name.clone(), Some(attr.inode));
                    }
                    if !is_late(attr.inode) {
                        cache.add_attr(attr, &self.inodes);
                    }
                }
                if let Some(attr) = listing.directory.as_ref().filter(|_| is_current) {
                    cache.add_attr(attr, &self.inodes);
                }
            }
            _ => {}
        }
    }

    /// As [`InodeLeases::learn`], from the outcome of a create.
    pub(super) fn learn_new_file(&self, outcome: &Outcome, invalidation: u64) {
        if let Some(outcome::Result::Created(Created { attr: Some(attr), .. })) = outcome.result {
            let stat = query::Op::Stat(Stat {
                at: Some(by_number(attr.inode)),
                follow: false,
                skips_buffered: false,
            });
            self.learn(&stat, &answer::Result::Attr(attr), invalidation);
        }
    }

    pub(super) fn wants_renewals(&self) -> bool {
        self.wants_renewals.load(Ordering::Relaxed)
    }

    /// Learns from a renewal, after the invalidations of its message.
    pub(super) fn learn_renewal(&self, renewal: &LeaseRenewal) {
        let Some(attr) = renewal.attr else { return };
        let mut cache = self.lock();
        cache.make_room();
        if renewal.is_awaited {
            cache.paused_until = cache.held.iter().map(|&(_, lapses)| lapses).max();
        }
        cache.attrs.remove(&attr.inode);
        cache.renewed.insert(attr.inode, attr);
        if attr.kind() == FileKind::Directory {
            cache.names.renew(attr.inode, renewal);
        }

        let now = Instant::now();
        if renewal.is_shared && cache.shared.insert(attr.inode, now + SHARED_FOR).is_none() {
            cache.shared.retain(|_, until| now < *until);
        }
    }

    /// Returns whether another client has just changed one of these inodes, which this one changes, too.
    pub(super) fn is_any_shared(&self, inodes: &[u64]) -> bool {
        let (cache, now) = (self.lock(), Instant::now());
        inodes.iter().any(|inode| cache.shared.get(inode).is_some_and(|until| now < *until))
    }

    /// As [`InodeTable::note_reads`], for renewed attributes.
    pub(super) fn note_reads(&self, reads: &UpdateAtimes) {
        let mut cache = self.lock();
        for read in &reads.files {
            if let Some(attr) = cache.renewed.get_mut(&read.inode) {
                attr.atime_ns = attr.atime_ns.max(read.atime_ns);
            }
        }
    }

    /// Drops what is known of these inodes; `number` is that of the last invalidation.
    pub(super) fn invalidate(&self, inodes: &[u64], number: u64) {
        let (mut cache, now) = (self.lock(), Instant::now());
        if let Some(lapses) = inodes.iter().filter_map(|&inode| cache.loans.end_lease(inode, now)).max() {
            let before = cache.invalidated;
            cache.held.push_back((before, lapses));
        }
        for (back, inode) in inodes.iter().rev().enumerate().rev() {
            let invalidation = number.saturating_sub(back as u64);
            cache.attrs.remove(inode);
            cache.renewed.remove(inode);
            if is_whole_snapshot(*inode) {
                cache.remove_snapshot(*inode);
            }
            match self.wants_renewals() {
                true => cache.names.suspend(*inode, invalidation),
                false => cache.names.remove(*inode),
            }
            cache.recent.push_back((invalidation, *inode));
        }
        cache.invalidated = cache.invalidated.max(number);
        while cache.recent.len() > RECENT_INVALIDATIONS {
            cache.forgotten = cache.recent.pop_front().map_or(cache.forgotten, |(number, _)| number);
        }
    }

    /// As [`crate::Cluster::ended_leases`].
    pub(super) fn ended_since(&self, cursor: &mut LeaseCursor) -> Option<Vec<u64>> {
        let cache = self.lock();
        let last =
            std::mem::replace(cursor, LeaseCursor { ends: self.ends(), invalidated: cache.invalidated });
        let is_complete = last.ends == cursor.ends
            && cache.forgotten <= last.invalidated
            && cache.trusted_until.is_some_and(|until| Instant::now() < until);
        let later = cache.recent.iter().rev().take_while(|(number, _)| *number > last.invalidated);
        is_complete.then(|| later.map(|&(_, inode)| inode).collect())
    }

    /// Records that the leader waits for an acknowledgement.
    pub(super) fn note_waiter(&self) {
        self.lock().loans.note_waiter(Instant::now());
    }

    /// Returns the number of the last invalidation that may be acknowledged and, if later ones wait for a loan, the
    /// time at which that changes.
    pub(super) fn invalidated(&self) -> (u64, Option<Instant>) {
        let (mut cache, now) = (self.lock(), Instant::now());
        while cache.held.front().is_some_and(|(_, lapses)| *lapses <= now) {
            cache.held.pop_front();
        }
        cache.held.front().map_or((cache.invalidated, None), |&(before, lapses)| (before, Some(lapses)))
    }

    /// Records that the leader has answered a message that was sent at `sent`.
    pub(super) fn renew(&self, sent: Instant, trust: Duration) {
        let mut cache = self.lock();
        if !trust.is_zero() {
            cache.trusted_until = cache.trusted_until.max(Some(sent + trust));
        }
    }

    /// Ends all leases: the next stream may lead to another leader. Returns the time at which their loans lapse.
    pub(super) fn end(&self) -> Option<Instant> {
        let mut cache = self.lock();
        self.ends.fetch_add(1, Ordering::AcqRel);
        std::mem::take(&mut *cache).loans.last_lapse()
    }

    /// Returns the number of calls of [`InodeLeases::end`].
    pub(super) fn ends(&self) -> u64 {
        self.ends.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_proto::fs::{AtimeUpdate, DirectoryEntry, ListDirectory, Listing};
    use cairn_proto::snapshot::number;

    use super::*;
    use crate::fake::at;

    const TRUST: Duration = Duration::from_millis(400);

    fn stat(inode: u64, name: &str) -> query::Op {
        query::Op::Stat(Stat { at: Some(at(inode, name)), follow: false, skips_buffered: false })
    }

    fn attr(inode: u64) -> answer::Result {
        answer::Result::Attr(Attr { inode, ..Attr::default() })
    }

    fn found(leases: &InodeLeases, inode: u64, name: &str) -> Option<u64> {
        leases.stat(&at(inode, name)).map(|found| found.map_or(0, |attr| attr.inode))
    }

    #[tokio::test(start_paused = true)]
    async fn answers_are_valid_until_they_are_invalidated_or_lapse() {
        let leases = InodeLeases::default();
        let sent = Instant::now();
        leases.learn(&stat(1, "a"), &attr(7), 0);
        let absent = answer::Result::Error(Error::from(ErrorCode::NotFound).into());
        leases.learn(&stat(1, "b"), &absent, 0);
        assert_eq!(found(&leases, 1, "a"), None, "the leader has answered nothing yet");
        leases.renew(sent, TRUST);
        assert_eq!((found(&leases, 1, "a"), found(&leases, 7, "")), (Some(7), Some(7)));
        assert_eq!((found(&leases, 1, "b"), found(&leases, 1, "c")), (Some(0), None));
        leases.invalidate(&[7], 1);
        assert_eq!((found(&leases, 1, "a"), found(&leases, 1, "b")), (None, Some(0)));
        leases.invalidate(&[1], 2);
        assert_eq!((found(&leases, 1, "b"), leases.invalidated()), (None, (2, None)));
        leases.learn(&stat(1, "a"), &attr(7), 2);
        tokio::time::advance(TRUST).await;
        assert_eq!(found(&leases, 1, "a"), None);
        leases.renew(Instant::now(), TRUST);
        assert_eq!(found(&leases, 1, "a"), Some(7), "what was not invalidated meanwhile is valid again");
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_is_older_than_an_invalidation_is_not_learned() {
        let leases = InodeLeases::default();
        leases.renew(Instant::now(), TRUST);
        leases.invalidate(&[1, 7], 6);
        leases.learn(&stat(1, "a"), &attr(7), 5);
        assert_eq!((found(&leases, 1, "a"), found(&leases, 7, "")), (None, None));
        leases.learn(&stat(1, "a"), &attr(8), 5);
        assert_eq!(
            (found(&leases, 1, "a"), found(&leases, 8, "")),
            (Some(8), Some(8)),
            "number 5 was of inode 1"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_invalidation_is_acknowledged_when_the_loan_has_lapsed() {
        let leases = InodeLeases::default();
        let (seven, start) = (Attr { inode: 7, ..Attr::default() }, Instant::now());
        leases.renew(start, TRUST);
        assert!(!leases.lend(&seven, Some(1)), "not leased");
        leases.learn(&stat(1, "a"), &attr(7), 0);
        assert!(!leases.lend(&Attr { version: 1, ..seven }, Some(1)), "another version");
        assert!(leases.lend(&seven, Some(1)));
        leases.invalidate(&[5], 1);
        leases.invalidate(&[7], 2);
        leases.invalidate(&[6], 3);
        assert_eq!(leases.invalidated(), (1, Some(start + LOAN_LAPSE)));
        tokio::time::advance(LOAN_LAPSE).await;
        assert_eq!(leases.invalidated(), (3, None));
        leases.learn(&stat(8, ""), &attr(8), 3);
        tokio::time::advance(TRUST - LOAN_LAPSE - crate::LOAN).await;
        assert!(!leases.lend(&Attr { inode: 8, ..seven }, None), "the loan would outlast the lease");
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_shows_the_change_of_another_client_only_after_the_loan() {
        for is_awaited in [false, true] {
            let leases = InodeLeases::default();
            let old = Attr { inode: 7, ..Attr::default() };
            let new = Attr { version: 1, ..old };
            leases.renew(Instant::now(), TRUST);
            leases.learn(&stat(7, ""), &attr(7), 0);
            assert!(leases.lend(&old, None));
            leases.invalidate(&[7], 1);
            leases.learn_renewal(&LeaseRenewal { attr: Some(new), is_awaited, ..LeaseRenewal::default() });
            assert_eq!(found(&leases, 7, "").is_none(), is_awaited);
            tokio::time::advance(LOAN_LAPSE).await;
            assert_eq!(leases.stat(&at(7, "")), Some(Ok(new)));
        }
    }

    /// Otherwise the mount would take each later read for one that changes the access time.
    #[tokio::test(start_paused = true)]
    async fn own_access_times_are_shown() {
        let leases = InodeLeases::default();
        leases.renew(Instant::now(), TRUST);
        leases.learn(&stat(7, ""), &attr(7), 0);
        let files = [7, 8].map(|inode| AtimeUpdate { inode, atime_ns: 5, version: 0 }).to_vec();
        leases.inodes.note_reads(&UpdateAtimes { files });
        assert_eq!(leases.stat(&at(7, "")).unwrap().unwrap().atime_ns, 5);
    }

    /// Has the leases learn a listing of directory 1 in a snapshot, in which `a` is inode 7.
    fn list_snapshot(leases: &InodeLeases, seq: u64, invalidation: u64) {
        let attr = Some(Attr { inode: number(seq, 7), ..Attr::default() });
        let entries = vec![DirectoryEntry { name: "a".into(), attr }];
        let ask = ListDirectory { at: Some(at(number(seq, 1), "")), ..ListDirectory::default() };
        let listing = answer::Result::Listing(Listing { entries, ..Listing::default() });
        leases.learn(&query::Op::List(ask), &listing, invalidation);
    }

    #[tokio::test(start_paused = true)]
    async fn one_invalidation_ends_the_leases_in_one_snapshot() {
        let leases = InodeLeases::default();
        let known = |seq| [found(&leases, number(seq, 1), "a"), found(&leases, number(seq, 7), "")];
        leases.renew(Instant::now(), TRUST);
        list_snapshot(&leases, 3, 0);
        list_snapshot(&leases, 4, 0);
        assert_eq!(known(3), [Some(number(3, 7)); 2]);

        leases.invalidate(&[number(3, 0)], 1);
        assert_eq!((known(3), known(4)), ([None; 2], [Some(number(4, 7)); 2]));
        list_snapshot(&leases, 3, 0);
        assert_eq!(known(3), [None; 2], "the invalidation has overtaken this answer");
    }

    #[tokio::test(start_paused = true)]
    async fn leases_cover_the_names_of_snapshots_but_not_their_directory() {
        let leases = InodeLeases::default();
        leases.renew(Instant::now(), TRUST);
        leases.learn(&stat(number(0, 1), "s"), &attr(number(3, 1)), 0);
        assert_eq!(found(&leases, number(0, 1), "s"), Some(number(3, 1)));
        assert!(wants_lease(&stat(number(0, 1), "s")) && !wants_lease(&stat(number(0, 1), "")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_listing_answers_lookups() {
        let leases = InodeLeases::default();
        leases.renew(Instant::now(), TRUST);
        let entry = |name: &'static str, inode| DirectoryEntry {
            name: Bytes::from_static(name.as_bytes()),
            attr: Some(Attr { inode, ..Attr::default() }),
        };
        let entries = vec![entry("a", 7), entry(".snapshot", 8)];
        let directory = Some(Attr { inode: 1, ..Attr::default() });
        let listing = Listing { entries, end: true, directory, ..Listing::default() };
        let ask = query::Op::List(ListDirectory { at: Some(at(1, "")), ..ListDirectory::default() });
        assert!(wants_lease(&ask) && !wants_lease(&stat(1, "a/b")) && !wants_lease(&stat(1, "..")));
        leases.learn(&ask, &answer::Result::Listing(listing), 0);
        assert_eq!((found(&leases, 1, "a"), found(&leases, 1, "")), (Some(7), Some(1)));
        assert_eq!(found(&leases, 1, ".snapshot"), None);
        leases.end();
        assert_eq!(found(&leases, 1, "a"), None);
    }
}
