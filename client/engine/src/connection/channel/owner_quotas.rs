//! The users and groups that are over their quotas, as the leader last listed them.
//!
//! The list comes only with replies, so that of an idle client may be old. It admits at once, but is confirmed before it refuses.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_proto::fs::{Cred, OverQuota, StatFs, owner, query};
use cairn_proto::{ROOT_INODE, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Channel;

/// Age up to which the list may refuse without a query.
const LIST_TTL: Duration = Duration::from_secs(1);
/// Time for which a refusal waits for that query.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The user and the group of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owners {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// What an operation adds to the usage of its owners.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addition {
    /// Any limit refuses it.
    Inode,
    /// Only a limit of bytes refuses them. Otherwise the last file that a limit of inodes allows could not be written.
    Bytes,
}

#[derive(Default)]
pub(super) struct OverQuotaList {
    /// Spares all operations the lock while the list is empty.
    has_owners: AtomicBool,
    is_ignored: AtomicBool,
    listed: Mutex<Listed>,
    /// Held during a confirmation, so that concurrent callers share it.
    confirming: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Listed {
    users: BTreeMap<u32, OverQuota>,
    groups: BTreeMap<u32, OverQuota>,
    confirmed: Option<Instant>,
}

impl OverQuotaList {
    /// Takes the list that the leader has sent.
    pub(super) fn replace(&self, owners: &[OverQuota]) {
        let mut listed = Listed { confirmed: Some(Instant::now()), ..Listed::default() };
        for &over in owners {
            match over.owner.and_then(|owner| owner.id) {
                Some(owner::Id::Uid(uid)) => _ = listed.users.insert(uid, over),
                Some(owner::Id::Gid(gid)) => _ = listed.groups.insert(gid, over),
                Some(owner::Id::DefaultUser(_)) | None => {}
            }
        }
        *self.listed.lock() = listed;
        self.has_owners.store(!owners.is_empty(), Ordering::Relaxed);
    }

    fn has_owners(&self) -> bool {
        self.has_owners.load(Ordering::Relaxed) && !self.is_ignored.load(Ordering::Relaxed)
    }

    fn note_confirmed(&self) {
        self.listed.lock().confirmed = Some(Instant::now());
    }

    fn is_recent(&self) -> bool {
        self.listed.lock().confirmed.is_some_and(|at| at.elapsed() <= LIST_TTL)
    }
}

impl Channel {
    /// Returns whether any owner is over its quota, by a list that may be old.
    pub(crate) fn has_owners_over_quota(&self) -> bool {
        self.shared.over_quota.has_owners()
    }

    /// Has this client refuse nothing for an owner from now on.
    pub(crate) fn ignore_owner_quotas(&self) {
        self.shared.over_quota.is_ignored.store(true, Ordering::Relaxed);
    }

    /// Returns the quota that refuses an addition, by a list that may be old.
    pub(crate) fn refusing_quota(&self, owners: Owners, addition: Addition) -> Option<OverQuota> {
        if !self.has_owners_over_quota() {
            return None;
        }
        let refuses = |over: &OverQuota| {
            addition == Addition::Inode || over.exceeded.is_some_and(|limit| limit.max_bytes.is_some())
        };
        let listed = self.shared.over_quota.listed.lock();
        [listed.users.get(&owners.uid), listed.groups.get(&owners.gid)]
            .into_iter()
            .flatten()
            .copied()
            .find(refuses)
    }

    /// Fails if a quota of these owners refuses an addition.
    pub(crate) async fn check_owners(&self, owners: Owners, addition: Addition) -> Result<()> {
        if self.refusing_quota(owners, addition).is_none() {
            return Ok(());
        }
        Box::pin(self.confirm_over_quota()).await;
        self.refusing_quota(owners, addition).map_or(Ok(()), |over| Err(over.error()))
    }

    async fn confirm_over_quota(&self) {
        let list = &self.shared.over_quota;
        let _one_at_a_time = list.confirming.lock().await;
        if !list.is_recent() {
            // Any reply brings a list that has changed, except that to a renewal, which names no inode. In an outage, the
            // last list holds.
            let ask = query::Op::StatFs(StatFs { inode: ROOT_INODE, check: None });
            let _ = timeout(CONFIRMATION_TIMEOUT, self.query(&Cred::root(), ask)).await;
            list.note_confirmed();
        }
    }
}
