//! Leases: who may write a file, for all gateways and for `cairn dfs`.
//!
//! A lease is a lock in the cluster on the whole file. It ends with the session of the gateway that holds it, and from
//! then on the namenodes accept no more bytes that were written in that session. So whoever takes the lock next sees
//! everything that its predecessor could ever commit.
//!
//! A client may come to another gateway with a file that it has begun elsewhere. Then the lock passes to the new gateway at
//! once: the number of its owner tells which client it is for. Whether somebody else has written the file since then shows
//! in its *epoch*: the number of its writers that were not the first, kept in an attribute.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use cairn_engine::{Cluster, Locked};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    Attr, CommitExtents, Cred, FileCommit, LockConflict, LockHolder, LockKind, LockMode, LockRange, SetLock,
    SetXattr, file_commit, file_outcome, outcome,
};
use cairn_proto::lock::END_OF_FILE;
use cairn_proto::path::by_inode;
use cairn_proto::{ErrorCode, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Time for which a call waits for a lease that its holder is about to release: another call has it, or the only gateway
/// releases a completed file in the background.
pub const RELEASE_PATIENCE: Duration = Duration::from_secs(1);
/// The attribute with a file's epoch; a file without it is in epoch 0. Only root reads and sets it.
const EPOCH: &[u8] = b"trusted.cairn.hdfs_epoch";
/// Interval at which leases of completed files are released: the namenodes store those of one moment together.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
/// Tells the lease of a writer from other locks, such as those of mounts. A lock's owner has 32 bits for the client, these 16,
/// and 16 of a counter.
const WRITER_MARK: u16 = 0xc41e;
/// Shortest and longest time between two attempts to take a lock that somebody else holds.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));

/// One writer's lease, or its wish for one.
pub struct Lease {
    cluster: Cluster,
    inode: u64,
    /// Number that tells this lease from all others.
    owner: u64,
    session: Mutex<Option<u64>>,
    /// Whether the lease was given up for good. Held while it is taken or given up.
    is_over: tokio::sync::Mutex<bool>,
}

impl Lease {
    /// Creates a lease that is not taken yet.
    pub fn new(cluster: &Cluster, inode: u64, client: &str) -> Lease {
        Lease::of_new_file(cluster, inode, lock_owner(client), 0)
    }

    /// As [`Lease::new`], for one call. Nobody can take it away but the same call at another gateway.
    pub fn of_call(cluster: &Cluster, inode: u64, client: &str) -> Lease {
        Lease::of_new_file(cluster, inode, owner(&format!("a call of {client}"), 0), 0)
    }

    /// Takes the lease for a command that changes a file; `Busy`: somebody writes it. Returns the file as it is then.
    pub async fn for_command(cluster: &Cluster, inode: u64) -> Result<(Lease, Attr)> {
        // Clients with the same name take leases from each other.
        let name = format!("command {:x}", RandomState::new().hash_one(inode));
        let lease = Lease::of_call(cluster, inode, &name);
        let file = lease.acquire(RELEASE_PATIENCE, false).await?;
        match lease.begin_epoch().await {
            // A user's certificate cannot set the epoch. To a writer without a lease, the command is then like a mount.
            Err(error) if error.code != ErrorCode::NotPermitted => {
                lease.release().await;
                Err(error)
            }
            _ => Ok((lease, file)),
        }
    }

    /// Creates the lease of a file that was created in `session` with a lock of this owner; `session` 0: it has no lock yet.
    pub fn of_new_file(cluster: &Cluster, inode: u64, owner: u64, session: u64) -> Lease {
        let session = Mutex::new((session != 0).then_some(session));
        Lease { cluster: cluster.clone(), inode, owner, session, is_over: tokio::sync::Mutex::default() }
    }

    /// Returns the owner of the lock.
    pub fn owner(&self) -> u64 {
        self.owner
    }

    /// Takes the lease, and waits for its holder for at most `patience`; `Busy`: somebody still has it. Returns the file
    /// as its last writer has left it. `evicts`: any writer loses it at once.
    pub async fn acquire(&self, patience: Duration, evicts: bool) -> Result<Attr> {
        let is_over = self.is_over.lock().await;
        if *is_over {
            return Err(
                ErrorCode::SessionExpired.because(format!("inode {}: the lease has ended", self.inode))
            );
        }
        let deadline = Instant::now() + patience;
        let mut delay = RETRY_DELAY.0;
        let mut request = self.request(LockMode::Exclusive);
        loop {
            match self.cluster.set_lock(request, None).await? {
                Locked::Done { session, attr } => {
                    *self.session() = Some(session);
                    // A session that is lost from now on takes the lease away; one lost before has not.
                    if self.is_held() {
                        return Ok(attr);
                    }
                }
                // The client has come from another gateway, or writes again before its last lease is released.
                Locked::Refused(held)
                    if (is_same_client(held.owner, self.owner) || (evicts && is_of_writer(&held)))
                        && (request.replaces.is_none() || Instant::now() < deadline) =>
                {
                    request.replaces = Some(LockHolder { session: held.session, owner: held.owner });
                }
                Locked::Refused(_) if Instant::now() >= deadline => {
                    return Err(ErrorCode::Busy.because(format!("inode {}", self.inode)));
                }
                Locked::Refused(_) => {
                    tokio::time::sleep(delay).await;
                    delay = (delay * 2).min(RETRY_DELAY.1);
                }
            }
        }
    }

    /// Whether the lease is taken, and its session alive.
    pub fn is_held(&self) -> bool {
        let session = *self.session();
        session.is_some() && session == self.cluster.session_id()
    }

    /// Whether the lease was held, and another gateway has taken it. After an error, that is not known.
    pub async fn was_taken(&self) -> bool {
        let is_own = |held: LockConflict| held.owner == self.owner && self.is_of(held.session);
        self.is_held() && holder(&self.cluster, self.inode).await.is_ok_and(|held| !held.is_some_and(is_own))
    }

    /// Returns the epoch of the file.
    pub async fn epoch(&self) -> Result<u64> {
        epoch(&self.cluster, self.inode).await
    }

    /// Begins the next epoch of the file: all earlier writers are refused from now on.
    pub async fn begin_epoch(&self) -> Result<u64> {
        let next = self.epoch().await? + 1;
        let (at, name) = (Some(by_inode(self.inode)), Bytes::from_static(EPOCH));
        let set = SetXattr { at, name, value: next.to_string().into(), ..SetXattr::default() };
        self.cluster.set_xattr(&Cred::root(), set).await?;
        // If the session was lost in between, the last writer may have resumed in its own epoch.
        let lost = || ErrorCode::Unavailable.because("the gateway has lost its session");
        self.is_held().then_some(next).ok_or_else(lost)
    }

    /// Sets the file's time of modification; `Busy`: the lease was taken.
    pub async fn mark_modified(&self) -> Result<()> {
        let target = Some(file_commit::Target::Inode(self.inode));
        let files = vec![FileCommit { target, lock_owner: self.owner, ..FileCommit::default() }];
        let done = self.cluster.mutate(&Cred::root(), Op::Commit(CommitExtents { files })).await?;
        let outcome::Result::Commit(mut done) = done else { return Err(ErrorCode::Malformed.into()) };
        match done.files.pop().and_then(|file| file.result) {
            Some(file_outcome::Result::Error(error)) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Whether the lease was taken in this session.
    pub fn is_of(&self, session: u64) -> bool {
        *self.session() == Some(session)
    }

    /// As [`Lease::release`], with others of the next moments.
    pub async fn release_soon(&self) {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let passed = since_epoch.as_nanos() % RELEASE_INTERVAL.as_nanos();
        tokio::time::sleep(RELEASE_INTERVAL - Duration::from_nanos(passed as u64)).await;
        self.release().await;
    }

    /// Gives up the lease for good. If that fails, it ends with the session.
    pub async fn release(&self) {
        let mut is_over = self.is_over.lock().await;
        *is_over = true;
        let Some(session) = self.session().take() else { return };
        if let Err(error) = self.cluster.set_lock(self.request(LockMode::Unlocked), Some(session)).await
            && !matches!(error.code, ErrorCode::SessionExpired | ErrorCode::Stale | ErrorCode::NotFound)
        {
            tracing::warn!(inode = self.inode, %error, "lease not released; it ends with this gateway's session");
        }
    }

    fn request(&self, mode: LockMode) -> SetLock {
        request(self.inode, self.owner, mode)
    }

    fn session(&self) -> MutexGuard<'_, Option<u64>> {
        self.session.lock()
    }
}

/// Returns the owner of the lease for a client that writes, unlike that of its other leases.
pub fn lock_owner(client: &str) -> u64 {
    owner(client, WRITER_MARK)
}

fn owner(client: &str, mark: u16) -> u64 {
    static COUNTER: AtomicU16 = AtomicU16::new(0);
    let hash = blake3::hash(client.as_bytes());
    let client = hash.as_bytes().first_chunk().map_or(0, |first| u32::from_be_bytes(*first));
    u64::from(client) << 32 | u64::from(mark) << 16 | u64::from(COUNTER.fetch_add(1, Ordering::Relaxed))
}

fn is_same_client(one: u64, other: u64) -> bool {
    one >> 32 == other >> 32
}

/// Whether a lock is the lease of a writer. That of a mount names its process.
pub fn is_of_writer(held: &LockConflict) -> bool {
    (held.owner >> 16) as u16 == WRITER_MARK && held.range.is_some_and(|range| range.pid == 0)
}

/// Returns the exclusive lock on a file.
pub async fn holder(cluster: &Cluster, inode: u64) -> Result<Option<LockConflict>> {
    // An owner that nobody is: every lease conflicts.
    cluster.lock_conflict(request(inode, 0, LockMode::Shared)).await
}

/// Waits for a lease that is about to be released; `Busy`: the file is still being written.
pub async fn require_closed(cluster: &Cluster, inode: u64) -> Result<()> {
    let deadline = Instant::now() + RELEASE_PATIENCE;
    while holder(cluster, inode).await?.is_some() {
        if Instant::now() >= deadline {
            return Err(ErrorCode::Busy.because(format!("inode {inode}")));
        }
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
    Ok(())
}

/// Whether a client has the lease of a file, at any gateway.
pub async fn is_held_by(cluster: &Cluster, inode: u64, client: &str) -> Result<bool> {
    Ok(holder(cluster, inode).await?.is_some_and(|held| is_same_client(held.owner, lock_owner(client))))
}

/// Returns the epoch of a file.
pub async fn epoch(cluster: &Cluster, inode: u64) -> Result<u64> {
    let value = cluster.get_xattr(&Cred::root(), by_inode(inode), Bytes::from_static(EPOCH)).await;
    match value {
        Ok(value) => {
            let number = std::str::from_utf8(&value).ok().and_then(|text| text.parse().ok());
            number.ok_or_else(|| ErrorCode::Malformed.because(format!("the epoch of inode {inode}")))
        }
        Err(error) if error.code == ErrorCode::NoAttribute => Ok(0),
        Err(error) => Err(error),
    }
}

fn request(inode: u64, owner: u64, mode: LockMode) -> SetLock {
    let range = LockRange { start: 0, end: END_OF_FILE, mode: mode.into(), pid: 0 };
    SetLock { inode, kind: LockKind::Flock.into(), owner, range: Some(range), replaces: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_a_lock_tells_the_client_and_the_lock() {
        let (one, again, other) = (lock_owner("a"), lock_owner("a"), lock_owner("b"));
        assert!(is_same_client(one, again) && !is_same_client(one, other));
        assert_ne!(one, again);
        let held = |owner, pid| LockConflict {
            owner,
            range: Some(LockRange { pid, ..LockRange::default() }),
            ..LockConflict::default()
        };
        assert!(
            is_of_writer(&held(one, 0))
                && !is_of_writer(&held(one, 7))
                && !is_of_writer(&held(owner("a", 0), 0))
        );
    }
}
