//! Releases that wait for the end of an outage, or for room for the bytes that were written under their locks.

use cairn_proto::fs::{LockMode, LockRange};
use cairn_proto::lock;

use super::{LockOwner, Locks};

/// What keeps the locks of one owner in the cluster after it has given them up.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    /// Unlocks and downgrades that have returned to the program. They do not overlap.
    pub(super) requests: Vec<LockRange>,
    /// Tells whether a request was added during a commit, which then may lack its bytes.
    pub(super) stamp: u64,
    /// The release after a close has failed.
    pub(super) is_stalled: bool,
}

impl Deferred {
    /// Forgets the requests for a range on which the owner has made a later one.
    pub(super) fn cut(&mut self, range: LockRange) {
        if !self.requests.is_empty() {
            self.requests =
                lock::set_range(&self.requests, &LockRange { mode: LockMode::Unlocked.into(), ..range });
        }
    }
}

impl Locks {
    /// Records an unlock or a downgrade for later. False: it would also take a lock, which only the cluster can grant.
    pub(crate) fn defer(&self, owner: LockOwner, range: LockRange) -> bool {
        let stamp = self.next_stamp();
        let mut all = self.held();
        let Some(held) = all.get_mut(&owner).filter(|held| !held.releasing) else { return false };
        let covers = |held: &LockRange| held.start <= range.start && range.end <= held.end;
        if range.mode() != LockMode::Unlocked && !held.ranges.iter().any(covers) {
            return false;
        }
        held.deferred.cut(range);
        held.deferred.requests.push(range);
        held.deferred.stamp = stamp;
        self.record(owner, Some(held));
        true
    }

    fn next_stamp(&self) -> u64 {
        let mut queue = self.queue();
        queue.next += 1;
        queue.next
    }

    /// Whether any release waits for a commit that has failed before.
    pub(crate) fn has_waiting_releases(&self) -> bool {
        self.held().values().any(|held| held.deferred.is_stalled || !held.deferred.requests.is_empty())
    }

    /// Returns the owners that have deferred requests, each with the stamp of its latest one.
    pub(crate) fn deferring(&self) -> Vec<(LockOwner, u64)> {
        let all = self.held();
        let deferring = all.iter().filter(|(_, held)| !held.deferred.requests.is_empty());
        deferring.map(|(owner, held)| (*owner, held.deferred.stamp)).collect()
    }

    /// Returns a deferred request, with its session and a handle, unless one was added after that with this stamp.
    pub(crate) fn next_deferred(&self, owner: LockOwner, stamp: u64) -> Option<(LockRange, u64, u64)> {
        let all = self.held();
        let held = all.get(&owner).filter(|held| held.deferred.stamp == stamp)?;
        Some((*held.deferred.requests.first()?, held.session, *held.handles.first()?))
    }

    /// Keeps non-blocking requests from waiting for a release that has failed.
    pub(crate) fn note_stalled(&self, owner: LockOwner) {
        self.held().entry(owner).and_modify(|held| held.deferred.is_stalled = true);
    }
}
