//! Locks held by programs of this mount, and the requests that wait for one.
//!
//! The cluster grants the locks. The mount keeps track of them to release them at a close, to find those that
//! are lost with a session, and to serve waiting requests in order.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_proto::fs::{LockKind, LockMode, LockRange};
use cairn_proto::lock;
use parking_lot::{Mutex as StdMutex, MutexGuard};
use tokio::sync::Mutex;

use self::deferred::Deferred;
use self::queue::WaitQueue;
pub(crate) use self::queue::Waiter;
use crate::callers::programs::Program;
use crate::ledger::entries::{FCNTL_LOCKS, FLOCK_LOCKS, LocksEntry};
use crate::ledger::{Key, Ledger};
use crate::locks::fence::Fence;

mod deferred;
mod queue;

/// Maximum number of lock requests in flight. Requests of one owner are sent one after another.
const MAX_CONCURRENT: usize = 64;
/// Time after the close of a descriptor in which the kernel may still report that it was the last one.
const CLOSE_WINDOW: Duration = Duration::from_secs(1);

/// An owner of locks on a file, or of a request for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LockOwner {
    /// The file.
    pub inode: u64,
    /// Of `flock` or of `fcntl`.
    pub kind: LockKind,
    /// The kernel's number for a process or an open file description.
    pub id: u64,
}

impl LockOwner {
    fn key(self) -> Key {
        [if self.kind == LockKind::Flock { FLOCK_LOCKS } else { FCNTL_LOCKS }, self.inode, self.id]
    }

    /// Returns the owner whose locks the ledger has under this key.
    pub(crate) fn of_key([kind, inode, id]: Key) -> LockOwner {
        LockOwner { inode, kind: if kind == FLOCK_LOCKS { LockKind::Flock } else { LockKind::Fcntl }, id }
    }
}

/// Locks of one owner on one file.
#[derive(Debug)]
struct OwnerLocks {
    session: u64,
    ranges: Vec<LockRange>,
    /// The handles through which the locks were taken.
    handles: BTreeSet<u64>,
    /// All locks are to be released: the owner has closed the file.
    releasing: bool,
    /// When a descriptor of one of the handles was last closed.
    closed_at: Option<Instant>,
    /// Who has closed it.
    closed_by: Option<Program>,
    /// Who has made the requests, and opened their handles.
    programs: BTreeSet<Program>,
    /// The inodes of which pages were refused under these locks.
    refusals: BTreeSet<u64>,
    deferred: Deferred,
}

impl OwnerLocks {
    fn exclusive(&self) -> Option<&LockRange> {
        self.ranges.iter().find(|range| range.mode() == LockMode::Exclusive)
    }

    fn exclusive_holders(&self) -> impl Iterator<Item = (u64, BTreeSet<Program>)> {
        let is_held = !self.releasing && self.exclusive().is_some();
        self.handles.iter().filter(move |_| is_held).map(|&handle| (handle, self.programs.clone()))
    }
}

/// Whether the locks of an owner on a file are about to be released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseState {
    /// The owner has no locks that this mount knows of.
    Released,
    /// The locks are being released.
    Releasing,
    /// A descriptor was closed a moment ago. It may have been the last one.
    MayRelease,
    /// There is no sign of a release, or it may take any time.
    Held,
}

/// The locks of one mount.
pub(crate) struct Locks {
    held: StdMutex<BTreeMap<LockOwner, OwnerLocks>>,
    queue: StdMutex<WaitQueue>,
    owner_mutexes: [Mutex<()>; MAX_CONCURRENT],
    /// Held while a process joins an SQLite WAL index. It has the inode whose refusal was logged last.
    pub wal_index: Mutex<Option<u64>>,
    pub fence: Fence,
    /// Number of revocations so far. Held while one is handled, and while a granted lock is recorded.
    pub revocations: StdMutex<u64>,
    ledger: Arc<Ledger>,
}

impl Locks {
    /// Returns an empty table, which keeps a copy in `ledger`.
    pub(crate) fn new(ledger: Arc<Ledger>) -> Locks {
        Locks {
            held: StdMutex::default(),
            queue: StdMutex::default(),
            owner_mutexes: std::array::from_fn(|_| Mutex::default()),
            wal_index: Mutex::default(),
            fence: Fence::default(),
            revocations: StdMutex::default(),
            ledger,
        }
    }

    /// Adds locks of a predecessor.
    pub(crate) fn restore(&self, owner: LockOwner, entry: LocksEntry) {
        let LocksEntry { session, ranges, handles, is_releasing: releasing, deferred } = entry;
        let locks = OwnerLocks {
            session,
            ranges,
            handles: handles.into_iter().collect(),
            releasing,
            closed_at: None,
            closed_by: None,
            programs: BTreeSet::new(),
            refusals: BTreeSet::new(),
            deferred: Deferred { requests: deferred, ..Deferred::default() },
        };
        let mut held = self.held();
        self.record(owner, Some(&locks));
        held.insert(owner, locks);
    }

    /// Notes in the ledger that a request is about to be sent, or with `None` that it has its answer. If the process crashes in
    /// between, the successor has to release what the cluster may have granted.
    pub(crate) fn record_request(&self, owner: LockOwner, session_and_handle: Option<(u64, u64)>) {
        let held = self.held();
        match (held.get(&owner), session_and_handle) {
            (None, Some((session, handle))) => {
                self.ledger.put(
                    owner.key(),
                    &LocksEntry { session, handles: vec![handle], ..LocksEntry::default() },
                );
            }
            (held, _) => self.record(owner, held),
        }
    }

    /// Puts the locks that an owner has now into the ledger.
    fn record(&self, owner: LockOwner, held: Option<&OwnerLocks>) {
        let Some(OwnerLocks { session, ranges, handles, releasing, deferred, .. }) = held else {
            return self.ledger.remove(owner.key());
        };
        let (ranges, handles) = (ranges.clone(), handles.iter().copied().collect());
        self.ledger.put(
            owner.key(),
            &LocksEntry {
                session: *session,
                ranges,
                handles,
                is_releasing: *releasing,
                deferred: deferred.requests.clone(),
            },
        );
    }

    /// Waits until the requests that are under way have their answers.
    pub(crate) async fn until_no_request(&self) {
        for mutex in &self.owner_mutexes {
            drop(mutex.lock().await);
        }
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<LockOwner, OwnerLocks>> {
        self.held.lock()
    }

    fn queue(&self) -> MutexGuard<'_, WaitQueue> {
        self.queue.lock()
    }

    /// Returns the mutex to hold during a lock request of this owner, so that this table changes in the same
    /// order as the cluster's.
    pub(crate) fn owner_mutex(&self, owner: LockOwner) -> &Mutex<()> {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        &self.owner_mutexes[hasher.finish() as usize % MAX_CONCURRENT]
    }

    /// Records that the cluster executed a request through `handle`, in `session`: `range` is locked, or
    /// unlocked, as its mode says.
    pub(crate) fn update(&self, owner: LockOwner, handle: u64, session: u64, range: LockRange) {
        let mut held = self.held();
        let nothing = || OwnerLocks {
            session,
            ranges: Vec::new(),
            handles: BTreeSet::new(),
            releasing: false,
            closed_at: None,
            closed_by: None,
            programs: BTreeSet::new(),
            refusals: BTreeSet::new(),
            deferred: Deferred::default(),
        };
        let mut entry = held.remove(&owner).unwrap_or_else(nothing);
        if entry.session != session {
            entry.ranges.clear();
            entry.deferred.requests.clear();
            entry.session = session;
        }
        entry.ranges = lock::set_range(&entry.ranges, &range);
        entry.deferred.cut(range);
        if range.mode() != LockMode::Unlocked {
            entry.handles.insert(handle);
        }
        if !entry.ranges.is_empty() {
            held.insert(owner, entry);
        }
        self.record(owner, held.get(&owner));
        drop(held);
        if range.mode() != LockMode::Exclusive {
            self.released(owner);
        }
        // A request may wait for just this change.
        self.wake(owner.inode);
    }

    /// Records a rejected request. A rejected change of an `flock` releases the old lock all the same.
    pub(crate) fn rejected(&self, owner: LockOwner, range: &LockRange) {
        let mut held = self.held();
        let changes = |held: &OwnerLocks| held.ranges.iter().any(|held| held.mode != range.mode);
        if owner.kind == LockKind::Flock && held.get(&owner).is_some_and(changes) {
            held.remove(&owner);
            self.record(owner, None);
            drop(held);
            self.released(owner);
            self.wake(owner.inode);
        }
    }

    /// Returns the session in which the owner holds locks, if it holds any.
    pub(crate) fn session_of(&self, owner: LockOwner) -> Option<u64> {
        self.held().get(&owner).map(|held| held.session)
    }

    /// Has the exclusive locks of a file's `users` report its refused pages at their release.
    pub(crate) fn note_refusal(&self, inode: u64, users: &BTreeSet<Program>) {
        for held in self.held().values_mut().filter(|held| held.exclusive().is_some()) {
            if users.contains(&Program::Unknown) || !held.programs.is_disjoint(users) {
                held.refusals.insert(inode);
            }
        }
    }

    /// Returns, once, what [`Locks::note_refusal`] has recorded.
    pub(crate) fn take_refusals(&self, owner: LockOwner) -> BTreeSet<u64> {
        self.held().get_mut(&owner).map(|held| std::mem::take(&mut held.refusals)).unwrap_or_default()
    }

    /// Returns the session of an exclusive lock, if any is held.
    pub(crate) fn session_of_exclusive(&self) -> Option<u64> {
        self.held().values().find(|held| held.exclusive().is_some()).map(|held| held.session)
    }

    /// Returns the files of which a program holds an exclusive lock on such a range.
    pub(crate) fn exclusively_locked(&self, program: Program, fits: impl Fn(&LockRange) -> bool) -> Vec<u64> {
        let has_range = |held: &OwnerLocks| {
            held.ranges.iter().any(|range| range.mode() == LockMode::Exclusive && fits(range))
        };
        let all = self.held();
        all.iter()
            .filter(|(_, held)| held.programs.contains(&program) && has_range(held))
            .map(|(owner, _)| owner.inode)
            .collect()
    }

    /// Returns the handles through which programs hold exclusive locks in a session, each with those programs.
    pub(crate) fn exclusive_in(&self, session: u64) -> Vec<(u64, BTreeSet<Program>)> {
        let all = self.held();
        all.values().filter(|held| held.session == session).flat_map(OwnerLocks::exclusive_holders).collect()
    }

    /// As [`Locks::exclusive_in`], for one owner.
    pub(crate) fn exclusive_of(&self, owner: LockOwner) -> Vec<(u64, BTreeSet<Program>)> {
        self.held().get(&owner).into_iter().flat_map(OwnerLocks::exclusive_holders).collect()
    }

    /// Marks all locks of the owner for release, because it has closed the file. False if there are none.
    pub(crate) fn mark_for_release(&self, owner: LockOwner) -> bool {
        let mut held = self.held();
        let Some(held) = held.get_mut(&owner) else { return false };
        held.releasing = true;
        self.record(owner, Some(held));
        true
    }

    /// Whether the owner's locks are still marked for release.
    pub(crate) fn is_marked_for_release(&self, owner: LockOwner) -> bool {
        self.held().get(&owner).is_some_and(|held| held.releasing)
    }

    /// Records that a descriptor of `handle` is being closed. If it is the last one, the kernel reports that
    /// only after `close` has returned.
    pub(crate) fn descriptor_closed(&self, inode: u64, handle: u64, closer: impl Fn() -> Program) {
        let mut held = self.held();
        for (_, held) in of_inode(&mut held, inode).filter(|(_, held)| held.handles.contains(&handle)) {
            (held.closed_at, held.closed_by) = (Some(Instant::now()), Some(closer()));
        }
    }

    /// Whether the owner's locks are about to be released. `is_open` tells whether a handle is still open.
    pub(crate) fn release_state(&self, owner: LockOwner, is_open: impl Fn(u64) -> bool) -> ReleaseState {
        let held = self.held();
        let Some(held) = held.get(&owner) else { return ReleaseState::Released };
        if held.deferred.is_stalled {
            ReleaseState::Held
        } else if held.releasing || !held.handles.iter().any(|&handle| is_open(handle)) {
            ReleaseState::Releasing
        } else if held.closed_at.is_some_and(|at| at.elapsed() < CLOSE_WINDOW) {
            ReleaseState::MayRelease
        } else {
            ReleaseState::Held
        }
    }

    /// Whether the owner holds a lock that overlaps `range`.
    pub(crate) fn overlaps(&self, owner: LockOwner, range: &LockRange) -> bool {
        let overlaps = |held: &LockRange| held.start <= range.end && range.start <= held.end;
        self.held().get(&owner).is_some_and(|held| held.ranges.iter().any(overlaps))
    }

    /// Returns the parts of `range` on which the owner has exclusive locks.
    pub(crate) fn exclusive_within(&self, owner: LockOwner, range: &LockRange) -> Vec<std::ops::Range<u64>> {
        let held = self.held();
        let exclusive = held
            .get(&owner)
            .into_iter()
            .flat_map(|held| &held.ranges)
            .filter(|held| held.mode() == LockMode::Exclusive);
        exclusive
            .map(|held| held.start.max(range.start)..held.end.min(range.end).saturating_add(1))
            .filter(|part| !part.is_empty())
            .collect()
    }

    /// Adds programs that use the owner's locks, if it holds any.
    pub(crate) fn add_programs(&self, owner: LockOwner, programs: impl IntoIterator<Item = Program>) {
        self.held().entry(owner).and_modify(|held| held.programs.extend(programs));
    }

    /// Returns the programs whose files the owner's locks cover. The one that closed last may have inherited them.
    pub(crate) fn programs_of(&self, owner: LockOwner) -> BTreeSet<Program> {
        let all = self.held();
        let known =
            all.get(&owner).into_iter().flat_map(|held| held.programs.iter().copied().chain(held.closed_by));
        known.chain([Program::Unknown]).collect()
    }

    /// Returns the handles through which the owner took its locks.
    pub(crate) fn handles_of(&self, owner: LockOwner) -> Vec<u64> {
        self.held().get(&owner).map_or_else(Vec::new, |held| held.handles.iter().copied().collect())
    }

    /// Removes a handle that is closed for good. Returns the owners that lose their locks by it.
    pub(crate) fn handle_closed(&self, inode: u64, handle: u64) -> Vec<LockOwner> {
        let mut held = self.held();
        of_inode(&mut held, inode)
            .filter_map(|(owner, held)| {
                (held.handles.remove(&handle) && held.handles.is_empty()).then_some(*owner)
            })
            .collect()
    }

    /// Removes the locks of an expired session. Returns their owners, with the handles that took them.
    pub(crate) fn remove_session(&self, session: u64) -> Vec<(LockOwner, Vec<u64>)> {
        let mut held = self.held();
        let lost: Vec<LockOwner> =
            held.iter().filter(|(_, held)| held.session == session).map(|(owner, _)| *owner).collect();
        let gone: Vec<(LockOwner, Vec<u64>)> = lost
            .into_iter()
            .filter_map(|owner| Some((owner, held.remove(&owner)?.handles.into_iter().collect())))
            .collect();
        gone.iter().for_each(|(owner, _)| self.record(*owner, None));
        drop(held);
        gone.iter().for_each(|(owner, _)| self.released(*owner));
        gone
    }

    #[cfg(test)]
    /// Whether no lock is held.
    pub(crate) fn is_empty(&self) -> bool {
        self.held().is_empty()
    }
}

fn of_inode(
    held: &mut BTreeMap<LockOwner, OwnerLocks>,
    inode: u64,
) -> impl Iterator<Item = (&LockOwner, &mut OwnerLocks)> {
    let first = LockOwner { inode, kind: LockKind::Unspecified, id: 0 };
    held.range_mut(first..).take_while(move |(owner, _)| owner.inode == inode)
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::LockConflict;

    use super::*;

    fn owner(owner: u64) -> LockOwner {
        LockOwner { inode: 5, kind: LockKind::Fcntl, id: owner }
    }

    fn range(start: u64, end: u64, mode: LockMode) -> LockRange {
        LockRange { start, end, mode: mode.into(), pid: 1 }
    }

    fn all(mode: LockMode) -> LockRange {
        range(0, lock::END_OF_FILE, mode)
    }

    #[test]
    fn released_ranges_are_not_recorded() {
        let locks = Locks::new(Ledger::for_tests());
        locks.update(owner(1), 7, 3, range(0, 9, LockMode::Exclusive));
        locks.update(owner(1), 7, 3, range(5, 9, LockMode::Unlocked));
        assert!(locks.overlaps(owner(1), &range(4, 8, LockMode::Shared)));
        assert!(!locks.overlaps(owner(1), &range(5, 8, LockMode::Shared)));
        locks.update(owner(1), 7, 3, range(0, 4, LockMode::Unlocked));
        assert!(locks.is_empty());
    }

    #[test]
    fn the_last_close_of_a_handle_releases_its_locks_and_no_others() {
        let locks = Locks::new(Ledger::for_tests());
        locks.update(owner(1), 7, 3, all(LockMode::Shared));
        locks.update(owner(1), 8, 3, all(LockMode::Shared));
        locks.update(owner(2), 7, 3, all(LockMode::Shared));
        locks.update(LockOwner { inode: 6, ..owner(3) }, 7, 3, all(LockMode::Shared));
        assert_eq!(locks.handle_closed(5, 7), [owner(2)]);
        assert_eq!(locks.handle_closed(5, 7), []);
        assert_eq!(locks.handle_closed(5, 8), [owner(1)]);
    }

    #[test]
    fn locks_may_be_released_shortly_after_a_close() {
        let locks = Locks::new(Ledger::for_tests());
        let open = |_| true;
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::Released);
        locks.update(owner(1), 7, 3, all(LockMode::Exclusive));
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::Held);
        locks.descriptor_closed(5, 8, || Program::Unknown);
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::Held, "that was another open");
        locks.descriptor_closed(5, 7, || Program::Unknown);
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::MayRelease);
        assert_eq!(locks.release_state(owner(1), |_| false), ReleaseState::Releasing);
        assert!(locks.mark_for_release(owner(1)));
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::Releasing);
        locks.update(owner(1), 0, 3, all(LockMode::Unlocked));
        assert_eq!(locks.release_state(owner(1), open), ReleaseState::Released);
    }

    #[test]
    fn a_lost_session_loses_only_its_own_locks() {
        let locks = Locks::new(Ledger::for_tests());
        locks.update(owner(1), 7, 3, all(LockMode::Shared));
        locks.update(owner(2), 8, 4, all(LockMode::Shared));
        assert_eq!(locks.remove_session(3), [(owner(1), vec![7])]);
        assert_eq!(locks.remove_session(3), []);
        assert_eq!(locks.session_of(owner(2)), Some(4));
    }

    #[test]
    fn a_rejected_change_of_an_flock_releases_the_old_one() {
        let locks = Locks::new(Ledger::for_tests());
        let flock = LockOwner { kind: LockKind::Flock, ..owner(1) };
        locks.update(flock, 7, 3, all(LockMode::Shared));
        locks.rejected(flock, &all(LockMode::Shared));
        assert_eq!(locks.session_of(flock), Some(3));
        locks.rejected(flock, &all(LockMode::Exclusive));
        assert_eq!(locks.session_of(flock), None);
        locks.update(owner(1), 7, 3, all(LockMode::Shared));
        locks.rejected(owner(1), &all(LockMode::Exclusive));
        assert_eq!(locks.session_of(owner(1)), Some(3), "fcntl keeps what it had");
    }

    #[test]
    fn the_oldest_of_conflicting_requests_is_first() {
        let locks = Locks::new(Ledger::for_tests());
        let first = locks.enqueue(owner(1), range(0, 9, LockMode::Exclusive));
        let second = locks.enqueue(owner(2), range(5, 5, LockMode::Shared));
        let beside = locks.enqueue(owner(3), range(10, 19, LockMode::Exclusive));
        let shared = locks.enqueue(owner(4), range(5, 5, LockMode::Shared));
        assert!(first.is_first() && !second.is_first() && beside.is_first() && !shared.is_first());
        drop(first);
        assert!(second.is_first() && shared.is_first());
    }

    #[tokio::test]
    async fn a_waiter_is_woken_by_a_release() {
        let locks = Locks::new(Ledger::for_tests());
        locks.update(owner(1), 7, 3, all(LockMode::Exclusive));
        let waiter = locks.enqueue(owner(2), all(LockMode::Exclusive));
        locks.update(owner(1), 7, 3, all(LockMode::Unlocked));
        waiter.woken().await;
    }

    #[test]
    fn a_released_lock_makes_no_deadlock() {
        let held_by = |owner| LockConflict { range: None, session: 9, owner, attr: None };
        let byte = |at, mode| range(at, at, mode);
        let locks = Locks::new(Ledger::for_tests());
        // Each owner locks the next byte before it releases the last one, around and around.
        locks.update(owner(1), 7, 9, byte(0, LockMode::Exclusive));
        let two = locks.enqueue(owner(2), byte(0, LockMode::Exclusive));
        two.begin_query();
        assert!(!two.is_deadlocked(&held_by(1), Some(9)));
        locks.update(owner(1), 7, 9, byte(1, LockMode::Exclusive));
        locks.update(owner(1), 7, 9, byte(0, LockMode::Unlocked));
        let one = locks.enqueue(owner(1), byte(2, LockMode::Exclusive));
        assert!(!one.is_deadlocked(&held_by(2), Some(9)), "two does not wait for one any more");
        // A conflict that was reported before the release does not count either.
        assert!(!two.is_deadlocked(&held_by(1), Some(9)));
        assert!(!one.is_deadlocked(&held_by(2), Some(9)));
        two.begin_query();
        assert!(two.is_deadlocked(&held_by(1), Some(9)), "now it does");
        assert_eq!(locks.remove_session(9).len(), 1);
        assert!(!one.is_deadlocked(&held_by(2), Some(9)), "lost with its session");
    }

    #[test]
    fn a_cycle_of_waiters_is_a_deadlock_and_a_chain_is_none() {
        let locks = Locks::new(Ledger::for_tests());
        let held_by = |owner, session| LockConflict { range: None, session, owner, attr: None };
        let one = locks.enqueue(owner(1), all(LockMode::Exclusive));
        let two = locks.enqueue(LockOwner { inode: 6, ..owner(2) }, all(LockMode::Exclusive));
        let three = locks.enqueue(LockOwner { inode: 7, ..owner(3) }, all(LockMode::Exclusive));
        assert!(!one.is_deadlocked(&held_by(2, 9), Some(9)));
        assert!(!two.is_deadlocked(&held_by(3, 9), Some(9)));
        assert!(!three.is_deadlocked(&held_by(1, 8), Some(9)), "another mount's owner 1");
        assert!(three.is_deadlocked(&held_by(1, 9), Some(9)));
        drop(two);
        assert!(!three.is_deadlocked(&held_by(1, 9), Some(9)));
    }
}
