//! Which ended leases are renewed without a query, and when.
//!
//! A kernel asks for a directory again after each change in it. So a client that changes an inode gets a new lease with the
//! invalidation, also for the next few changes by others. One that only reads gets none: each change would wait for it.
//!
//! One that goes on changing a directory also gets the hashes of its names, which tell that a new name is free.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use cairn_metadata::Confinement;
use cairn_proto::control::LeaseRenewal;
use cairn_proto::control::lease_renewal::Coverage;
use cairn_proto::fs::{Cred, FileKind};
use tokio::time::Instant;

use super::{InodeLeases, LeaseStream, RECENT_CHANGES, Table};

/// Maximum number of names in one renewal.
pub const MAX_NAMES: usize = 1024;
/// Number of renewals that a client gets after its last own change of a directory.
pub(super) const RENEWALS_PER_CHANGE: u32 = 8;
/// Number of own changes of a directory after which a client gets all names. Few changes would not repay that.
const CHANGES_BEFORE_LISTING: u64 = 4;
/// Number of own changes of a directory after which a client first gets the hashes of its names.
pub(super) const CHANGES_BEFORE_HASHES: usize = 16;
/// Number of names that are worth hashing for each own change so far.
pub(super) const HASHES_PER_CHANGE: usize = 256;
/// Maximum number of hashes in one renewal.
pub(super) const MAX_HASHES: usize = 64 << 10;
/// Maximum number of inodes that are tracked for one session; beyond it, the one that was invalidated first is dropped.
const MAX_TRACKED: usize = 64;

/// The rights with which renewals are read.
#[derive(Debug, Clone)]
pub struct Rights {
    /// Credentials of the client's lookups.
    pub cred: Cred,
    /// The part of the namespace that its certificate is confined to.
    pub confinement: Option<Confinement>,
}

/// The renewals that a stream may send now.
#[derive(Debug)]
pub struct DueRenewals {
    /// The rights of its client.
    pub rights: Rights,
    /// As [`InodeLeases::latest_change`].
    pub latest_change: u64,
    /// The leases.
    pub leases: Vec<EndedLease>,
}

/// A lease that is to be renewed.
#[derive(Debug)]
pub struct EndedLease {
    /// Its inode.
    pub inode: u64,
    /// Number of the invalidation that has ended it.
    pub invalidation: u64,
    /// The names that have changed since; `None`: too many.
    pub changed: Option<BTreeSet<Bytes>>,
    /// The client is to get all names.
    pub wants_listing: bool,
    /// The client is to get the hashes of all names, if they are no more than this.
    pub max_hashes: Option<usize>,
}

/// The state of a session that wants renewals.
#[derive(Debug)]
pub(super) struct Subscription {
    rights: Rights,
    tracked: BTreeMap<u64, Tracked>,
    unsent_hashes: Option<UnsentHashes>,
}

/// Hashes that wait for their renewal. In a busy directory, a change overtakes most renewals that take as long as hashing.
#[derive(Debug)]
struct UnsentHashes {
    directory: u64,
    /// As [`EndedLease::invalidation`]. They were read after it, so the names that have changed since complete them.
    invalidation: u64,
    hashes: Vec<u32>,
}

/// When the names of a directory are hashed for a client.
#[derive(Debug, Default)]
struct HashSchedule {
    /// Own changes since the last renewal that has replaced all that the client knew.
    changes: usize,
    /// `changes` at the last attempt.
    tried_at: usize,
}

impl HashSchedule {
    /// Returns the maximum number of names to hash, if an attempt is due. Attempts are repeated, because a higher maximum
    /// may suffice, and a client may drop its cache.
    fn due(&self) -> Option<usize> {
        let is_due = self.changes >= CHANGES_BEFORE_HASHES.max(4 * self.tried_at);
        is_due.then(|| MAX_HASHES.min(self.changes * HASHES_PER_CHANGE))
    }
}

/// An inode on which a session has lately lost a lease.
#[derive(Debug, Default)]
struct Tracked {
    /// Number of the first invalidation since the last renewal, and the position in [`ChangedNames`] before it.
    ended: Option<(u64, u64)>,
    last_invalidation: u64,
    renewals_left: u32,
    own_changes: u64,
    /// `own_changes` at the last renewal.
    renewed_at: u64,
    /// The change of another session has ended a lease since the last renewal.
    is_shared: bool,
    hashing: HashSchedule,
}

/// The latest names that were added, replaced or removed, with their directories.
#[derive(Debug, Default)]
pub(super) struct ChangedNames {
    names: VecDeque<(u64, Bytes)>,
    /// Number of names that `names` has lost.
    forgotten: u64,
}

impl ChangedNames {
    fn position(&self) -> u64 {
        self.forgotten + self.names.len() as u64
    }

    fn since(&self, position: u64, directory: u64) -> Option<BTreeSet<Bytes>> {
        let later = self.names.range(position.checked_sub(self.forgotten)? as usize..);
        let mut names = later.filter(|(parent, _)| *parent == directory).map(|(_, name)| name.clone());
        let first: BTreeSet<Bytes> = names.by_ref().take(MAX_NAMES).collect();
        names.next().is_none().then_some(first)
    }
}

impl Table {
    /// Records that the latest invalidation of a session was for a change of `inode` by the session `changer`.
    pub(super) fn note_ended_lease(&mut self, inode: u64, session: u64, changer: u64) {
        let Some(holder) = self.sessions.get_mut(&session) else { return };
        let Some(Subscription { tracked, .. }) = &mut holder.subscription else { return };
        let entry = tracked.entry(inode).or_default();
        entry.ended.get_or_insert((holder.issued, self.changed_names.position()));
        entry.last_invalidation = holder.issued;
        entry.is_shared |= changer != session && changer != 0;

        if tracked.len() > MAX_TRACKED
            && let Some((&oldest, _)) = tracked.iter().min_by_key(|(_, entry)| entry.last_invalidation)
        {
            tracked.remove(&oldest);
        }
    }

    /// Records that a session has changed an inode. Another one's change may have ended its lease just before.
    pub(super) fn note_own_change(&mut self, inode: u64, session: u64) {
        if let Some(entry) = self.tracked(session).and_then(|tracked| tracked.get_mut(&inode)) {
            entry.own_changes += 1;
            entry.hashing.changes += 1;
            entry.renewals_left = RENEWALS_PER_CHANGE;
        }
    }

    fn tracked(&mut self, session: u64) -> Option<&mut BTreeMap<u64, Tracked>> {
        Some(&mut self.sessions.get_mut(&session)?.subscription.as_mut()?.tracked)
    }

    fn take_hashes(&mut self, session: u64, renewal: &LeaseRenewal) -> Option<Vec<u32>> {
        let unsent = &mut self.sessions.get_mut(&session)?.subscription.as_mut()?.unsent_hashes;
        let directory = renewal.attr?.inode;
        let taken = unsent.take_if(|it| {
            it.directory == directory && renewal.coverage == Some(Coverage::ChangedSince(it.invalidation))
        })?;
        Some(taken.hashes)
    }

    /// Whether a change of `inode` waits for another client than that of `session`, which must not see it before.
    fn waits_for_others(&self, inode: u64, session: u64, now: Instant) -> bool {
        let waits = |command: (u64, u64)| {
            self.changes.get(&command).is_some_and(|change| {
                let mut awaited = change.waits.iter().flat_map(|&one| self.awaited(one, change.round, now));
                awaited.any(|(_, holder)| holder != command.0 && holder != session)
            })
        };
        self.earlier_lapse(now).is_some() || self.changes_of(&[inode]).any(waits)
    }
}

impl InodeLeases {
    /// Records the names that a command changes, with their directories; to be called after [`InodeLeases::invalidate`].
    pub fn record_names(&self, names: Vec<(u64, Vec<u8>)>) {
        let mut table = self.lock();
        if table.leads {
            let log = &mut table.changed_names;
            log.names.extend(names.into_iter().map(|(directory, name)| (directory, Bytes::from(name))));
            let excess = log.names.len().saturating_sub(RECENT_CHANGES);
            log.names.drain(..excess);
            log.forgotten += excess as u64;
        }
    }
}

impl LeaseStream {
    /// Has leases renewed from now on, with these rights.
    pub fn subscribe(&self, rights: Rights) {
        let mut table = self.leases.lock();
        if let Some(holder) =
            table.sessions.get_mut(&self.session).filter(|holder| holder.stream == self.stream)
        {
            holder.subscription = Some(match holder.subscription.take() {
                Some(old) => Subscription { rights, ..old },
                None => Subscription { rights, tracked: BTreeMap::new(), unsent_hashes: None },
            });
        }
    }

    /// Returns the leases to renew, if there are any; to be called after [`LeaseStream::add_to`], and before a view is taken.
    pub fn due_renewals(&self) -> Option<DueRenewals> {
        let table = self.leases.lock();
        let holder = table.sessions.get(&self.session).filter(|holder| holder.stream == self.stream)?;
        let Subscription { rights, tracked, .. } = holder.subscription.as_ref()?;
        let mut leases = Vec::new();
        for (&inode, entry) in tracked {
            if let Some((invalidation, position)) = entry.ended
                && entry.renewals_left > 0
                && !table.uncommitted.contains(&inode)
                && !table.waits_for_others(inode, self.session, Instant::now())
            {
                let changed = table.changed_names.since(position, inode);
                let lacks_names = entry.renewed_at < CHANGES_BEFORE_LISTING || changed.is_none();
                let wants_listing = lacks_names && entry.own_changes >= CHANGES_BEFORE_LISTING;
                let max_hashes = entry.hashing.due();
                leases.push(EndedLease { inode, invalidation, changed, wants_listing, max_hashes });
            }
        }
        (!leases.is_empty()).then(|| DueRenewals {
            rights: rights.clone(),
            latest_change: table.committed,
            leases,
        })
    }

    /// Records an attempt to hash the names for a due renewal, and keeps the hashes for it. `None`: they were too many.
    pub fn record_hashes(&self, lease: &EndedLease, hashes: Option<Vec<u32>>) {
        let mut table = self.leases.lock();
        let holder = table.sessions.get_mut(&self.session).filter(|holder| holder.stream == self.stream);
        if let Some(subscription) = holder.and_then(|holder| holder.subscription.as_mut())
            && let Some(entry) = subscription.tracked.get_mut(&lease.inode)
        {
            entry.hashing.tried_at = entry.hashing.changes;
            subscription.unsent_hashes = hashes.map(|hashes| UnsentHashes {
                directory: lease.inode,
                invalidation: lease.invalidation,
                hashes,
            });
        }
    }

    /// Grants a renewal that was due at `latest_change`, and returns it as it is sent. `None`: it stays due.
    pub fn renew(&self, latest_change: u64, renewal: LeaseRenewal) -> Option<LeaseRenewal> {
        let attr = renewal.attr?;
        let mut table = self.leases.lock();

        // The client has to drop all that a change has ended before it sees any part of the change.
        let holder = table.sessions.get(&self.session)?;
        if holder.stream != self.stream || !holder.unsent.is_empty() {
            return None;
        }
        table.grant(self.session, latest_change, &[attr.inode])?;

        // A file is renewed only after an own change: whoever writes it next tends to go on.
        let tracked = table.tracked(self.session)?;
        let is_shared =
            tracked.get_mut(&attr.inode).is_some_and(|entry| std::mem::take(&mut entry.is_shared));
        if attr.kind() != FileKind::Directory {
            tracked.remove(&attr.inode);
        } else if let Some(entry) = tracked.get_mut(&attr.inode) {
            entry.ended = None;
            entry.renewals_left = entry.renewals_left.saturating_sub(1);
            entry.renewed_at = entry.own_changes;
            if !matches!(renewal.coverage, Some(Coverage::ChangedSince(_))) {
                entry.hashing = HashSchedule::default();
            }
        }
        let name_hashes = table.take_hashes(self.session, &renewal).unwrap_or_default();
        let is_awaited = table.is_changing(&[attr.inode], Instant::now());
        Some(LeaseRenewal { session: self.session, is_awaited, is_shared, name_hashes, ..renewal })
    }

    /// Gives up the renewal of an inode that cannot be leased.
    pub fn cancel_renewal(&self, inode: u64) {
        if let Some(tracked) = self.leases.lock().tracked(self.session) {
            tracked.remove(&inode);
        }
    }
}
