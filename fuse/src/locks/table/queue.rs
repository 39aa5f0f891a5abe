//! The requests that wait for a lock: their order, and deadlocks among them.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_proto::fs::{LockConflict, LockKind, LockRange};
use cairn_proto::lock;
use tokio::sync::Notify;

use super::{LockOwner, Locks};

struct QueueEntry {
    ticket: u64,
    owner: LockOwner,
    range: LockRange,
    /// The owner that last blocked this request, if it is on this mount and has released no lock since.
    blocked_by: Option<u64>,
    /// Owners that released a lock since the latest query began: a conflict with them in its
    /// reply may be over.
    released: BTreeSet<u64>,
    wakeup: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct WaitQueue {
    pub(super) next: u64,
    entries: Vec<QueueEntry>,
}

impl Locks {
    /// Records a release by the owner. Whether other requests still wait for it shows only at
    /// their next query.
    pub(super) fn released(&self, owner: LockOwner) {
        for entry in &mut self.queue().entries {
            if (entry.owner.inode, entry.owner.kind) == (owner.inode, owner.kind) {
                entry.released.insert(owner.id);
                entry.blocked_by = entry.blocked_by.filter(|id| *id != owner.id);
            }
        }
    }

    /// Adds a request to the queue for a lock.
    pub(crate) fn enqueue(&self, owner: LockOwner, range: LockRange) -> Waiter<'_> {
        let mut queue = self.queue();
        let ticket = queue.next;
        queue.next += 1;
        let wakeup = Arc::new(Notify::new());
        let (blocked_by, released) = (None, BTreeSet::new());
        queue.entries.push(QueueEntry { ticket, owner, range, blocked_by, released, wakeup: wakeup.clone() });
        Waiter { locks: self, ticket, owner, wakeup }
    }

    pub(super) fn wake(&self, inode: u64) {
        for entry in &self.queue().entries {
            if entry.owner.inode == inode {
                entry.wakeup.notify_one();
            }
        }
    }
}

/// A request's entry in the queue, until it is dropped.
pub(crate) struct Waiter<'a> {
    locks: &'a Locks,
    ticket: u64,
    owner: LockOwner,
    wakeup: Arc<Notify>,
}

impl Waiter<'_> {
    /// Returns the owner that waits.
    pub(crate) fn owner(&self) -> LockOwner {
        self.owner
    }

    /// Waits until the locks or the queue of the file change.
    pub(crate) async fn woken(&self) {
        self.wakeup.notified().await;
    }

    /// Whether no other owner on this mount has waited longer for a conflicting lock.
    pub(crate) fn is_first(&self) -> bool {
        let queue = self.locks.queue();
        let Some(own) = queue.entries.iter().find(|entry| entry.ticket == self.ticket) else { return true };
        let is_ahead = |entry: &&QueueEntry| {
            entry.ticket < self.ticket
                && entry.owner != self.owner
                && (entry.owner.inode, entry.owner.kind) == (self.owner.inode, self.owner.kind)
                && lock::conflict(&entry.range, &own.range)
        };
        !queue.entries.iter().any(|entry| is_ahead(&entry))
    }

    /// Records that a query for conflicting locks is about to be sent.
    pub(crate) fn begin_query(&self) {
        let mut queue = self.locks.queue();
        if let Some(own) = queue.entries.iter_mut().find(|entry| entry.ticket == self.ticket) {
            own.released.clear();
        }
    }

    /// Records the conflict that blocks this request. Returns whether its owner waits in turn for this one,
    /// with `fcntl` locks, so that neither wait would ever end.
    pub(crate) fn is_deadlocked(&self, conflict: &LockConflict, session: Option<u64>) -> bool {
        let mut queue = self.locks.queue();
        let blocked_by = (Some(conflict.session) == session).then_some(conflict.owner);
        let Some(own) = queue.entries.iter_mut().find(|entry| entry.ticket == self.ticket) else {
            return false;
        };
        let blocked_by = blocked_by.filter(|owner| !own.released.contains(owner));
        own.blocked_by = blocked_by;
        if self.owner.kind != LockKind::Fcntl {
            return false;
        }
        let waits_for = |owner: u64| {
            let waiting =
                |entry: &&QueueEntry| entry.owner.kind == LockKind::Fcntl && entry.owner.id == owner;
            queue.entries.iter().filter(waiting).find_map(|entry| entry.blocked_by)
        };
        let mut at = blocked_by;
        for _ in 0..=queue.entries.len() {
            match at {
                Some(owner) if owner == self.owner.id => return true,
                Some(owner) => at = waits_for(owner),
                None => return false,
            }
        }
        false
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.locks.queue().entries.retain(|entry| entry.ticket != self.ticket);
        self.locks.wake(self.owner.inode);
    }
}
