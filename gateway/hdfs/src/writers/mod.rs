//! Files that are being written through this gateway, and their leases.
//!
//! What a gateway knows about a writer is rebuilt from the cluster whenever it is missing: after the gateway was
//! restarted, after its session was lost, after an error, and when a client comes from another gateway. So a
//! [`Writer`] that has failed is never repaired; the client's next call begins a new one.

mod block_starts;
mod inode_locks;
mod table;
mod writer;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_engine::Cluster;
use cairn_gateway::rules::lease::{self, Lease, RELEASE_PATIENCE};
use cairn_proto::fs::{Attr, Cred, LockConflict, NodeRef};
use cairn_proto::{Error, ErrorCode, ROOT_INODE};
use futures::StreamExt;

use crate::config::Config;
use crate::exception::{Exception, Result};
use crate::paths;
use crate::protocol::permission::EXECUTE;
use inode_locks::InodeLocks;
use table::{LEASE_TIMEOUT, Table, watch};

pub use writer::{Author, Writer};

/// Time for which a client that comes from another gateway waits for a lease that somebody else has. If that one's gateway
/// has died, the lease ends within 30 s; clients retry for longer.
const RESUME_PATIENCE: Duration = Duration::from_secs(10);
/// Maximum number of files that are written at the same time: a session cannot have more locks.
const MAX_WRITERS: usize = 60_000;
/// Age of a file's time of modification at which its close sets it. That takes a Raft round, which small files are spared.
const MTIME_PRECISION: Duration = Duration::from_secs(1);
/// The bit of a mode that allows to write.
const WRITE: u32 = 2;
/// Number of files that are closed at the same time.
const CLOSES_AT_ONCE: usize = 64;

/// The files by inode.
pub struct Writers {
    cluster: Cluster,
    /// Size of the blocks of a file that has none of its own.
    default_block_size: u64,
    /// Whether the cluster has no other gateway.
    is_alone: bool,
    /// Whether clients prove who they are.
    is_authenticated: bool,
    table: Arc<Table>,
    /// Held while a file gets a new writer, by inode.
    changing: InodeLocks,
}

impl Writers {
    /// Creates the record of a gateway without writers.
    pub fn new(cluster: &Cluster, config: &Config) -> Writers {
        let table = Arc::default();
        watch(cluster, &table);
        Writers {
            cluster: cluster.clone(),
            default_block_size: config.block_size_bytes,
            is_alone: config.gateways.iter().all(|name| *name == config.host()),
            is_authenticated: config.keytab.is_some(),
            table,
            changing: InodeLocks::default(),
        }
    }

    fn block_size(&self, file: &Attr) -> u64 {
        if file.block_size == 0 { self.default_block_size } else { file.block_size }
    }

    /// Whether a file is being written, through any gateway, or has another exclusive lock.
    pub async fn is_written(&self, inode: u64) -> cairn_proto::Result<bool> {
        self.is_locked(inode, |_| true).await
    }

    async fn is_locked(&self, inode: u64, counts: fn(&LockConflict) -> bool) -> cairn_proto::Result<bool> {
        let writer = self.find(inode);
        Ok(match lease::holder(&self.cluster, inode).await?.filter(counts) {
            // A lease of this gateway without a writer is about to be released.
            Some(held) => writer.is_some() || Some(held.session) != self.cluster.session_id(),
            // A writer whose create was repeated here may not have its lease yet.
            None => writer.is_some_and(|writer| writer.ended().is_none() && !writer.lease.is_held()),
        })
    }

    /// Whether a file is being written, for readers. The only gateway needs no query.
    pub async fn is_under_construction(&self, inode: u64) -> cairn_proto::Result<bool> {
        if self.is_alone {
            Ok(self.find(inode).is_some())
        } else {
            self.is_locked(inode, lease::is_of_writer).await
        }
    }

    /// Returns a file's writer.
    pub fn find(&self, inode: u64) -> Option<Arc<Writer>> {
        self.table.lock().get(&inode).cloned()
    }

    /// Begins to write a file that was just created, with a lock for its client. If the client has repeated the call,
    /// that lock is another gateway's, and the lease is taken over while the client goes on.
    pub fn begin(
        &self,
        author: Author,
        file: Attr,
        lock_owner: u64,
        lock_session: u64,
    ) -> Result<Arc<Writer>> {
        let lease = Arc::new(Lease::of_new_file(&self.cluster, file.inode, lock_owner, lock_session));
        let writer = self.add(Writer::new(&self.cluster, author, file, 0, self.block_size(&file), lease))?;
        if !writer.lease.is_held() {
            let soon = Arc::clone(&writer);
            // The first write waits for it, too, and reports the error.
            cairn_host::spawn(async move { soon.take_first_lease().await });
        }
        Ok(writer)
    }

    /// Begins to write an existing file that nobody writes. All its earlier writers are refused from now on.
    pub async fn reopen(&self, author: Author, inode: u64) -> Result<Arc<Writer>> {
        let _one_at_a_time = self.changing.lock(inode).await;
        let lease = Arc::new(Lease::new(&self.cluster, inode, &author.client));
        let (file, epoch) = self.take_unwritten(&author.path, inode, &lease).await?;
        self.add(Writer::new(&self.cluster, author, file, epoch, self.block_size(&file), lease))
    }

    /// Changes a file that nobody writes. All its earlier writers are refused from now on.
    pub async fn exclusively<T>(
        &self,
        author: &Author,
        inode: u64,
        change: impl AsyncFnOnce(Attr) -> Result<T>,
    ) -> Result<T> {
        let _one_at_a_time = self.changing.lock(inode).await;
        let lease = Lease::of_call(&self.cluster, inode, &author.client);
        let (file, _) = self.take_unwritten(&author.path, inode, &lease).await?;
        let changed = change(file).await;
        lease.release().await;
        changed
    }

    /// Takes a file from its writer, at whichever gateway. False: the file has a lock that is not a writer's lease.
    pub async fn recover(&self, author: &Author, inode: u64) -> Result<bool> {
        let _one_at_a_time = self.changing.lock(inode).await;
        if let Some(writer) = self.find(inode) {
            self.table.close(&writer).await;
        }
        let lease = Lease::of_call(&self.cluster, inode, &author.client);
        let taken = take_over(&author.path, &lease, true).await?;
        lease.release().await;
        Ok(taken.is_some())
    }

    /// As [`take_over`], for a file that nobody may be writing.
    async fn take_unwritten(&self, path: &str, inode: u64, lease: &Lease) -> Result<(Attr, u64)> {
        if let Some(other) = self.find(inode) {
            if other.ended().is_none() && other.idle_for() < LEASE_TIMEOUT && !other.lease.was_taken().await {
                return Err(Exception::being_created(format!("{path} is being written by {}", other.client)));
            }
            self.table.close(&other).await;
        }
        if let Some(taken) = take_over(path, lease, false).await? {
            return Ok(taken);
        }
        Err(Exception::being_created(match lease::holder(&self.cluster, inode).await {
            Ok(Some(held)) if lease::is_of_writer(&held) => {
                format!("{path} is being written by a client of another gateway")
            }
            _ => format!("{path} is locked by another call, or by a program on a mount"),
        }))
    }

    /// Returns the writer of a file for another call of its client. A client that this gateway does not know may have
    /// begun elsewhere, or before an error: it goes on if nobody else has written the file meanwhile. `epoch` is that
    /// of the client's last block, if it has one.
    pub async fn resume(&self, author: Author, inode: u64, epoch: Option<u64>) -> Result<Arc<Writer>> {
        if let Some(writer) = self.current(&author, inode).await? {
            return Ok(writer);
        }
        let _one_at_a_time = self.changing.lock(inode).await;
        if let Some(writer) = self.current(&author, inode).await? {
            return Ok(writer);
        }
        let writer = self.rebuild(author, inode, epoch).await?;
        writer.connected();
        self.add(writer)
    }

    /// As [`Writers::resume`], for a connection to the data port. The client's calls may go to another gateway; then this
    /// one has the lease for a block only.
    pub async fn resume_block(&self, author: Author, inode: u64, epoch: u64) -> Result<Arc<Writer>> {
        self.close_if_taken(inode, |writer| writer.epoch != epoch).await;
        if let Some(writer) = self.current(&author, inode).await? {
            return if writer.epoch == epoch { Ok(writer) } else { Err(not_the_writer(&author, inode)) };
        }
        let _one_at_a_time = self.changing.lock(inode).await;
        if let Some(writer) = self.current(&author, inode).await? {
            return Ok(writer);
        }
        let is_guest = self.find(inode).is_none();
        let mut writer = self.rebuild(author, inode, Some(epoch)).await?;
        writer.is_guest = is_guest;
        self.add(writer)
    }

    /// Returns the client's writer if there is one that has not failed. An error that the user can do something about is
    /// returned once.
    pub async fn current(&self, author: &Author, inode: u64) -> Result<Option<Arc<Writer>>> {
        self.close_if_taken(inode, |writer| !writer.is_of(author)).await;
        let Some(writer) = self.find(inode) else { return Ok(None) };
        let is_same = writer.is_of(author);
        match writer.ended() {
            None if !is_same => Err(not_the_writer(author, inode)),
            Some(_) if !is_same => Ok(None),
            None => {
                writer.touch();
                Ok(Some(writer))
            }
            Some(error) if is_for_the_user(&error) && !writer.was_reported() => {
                Err(Exception::at(&author.path, error))
            }
            Some(_) => Ok(None),
        }
    }

    /// Closes a writer that is in the way, if another gateway has taken its lease: nothing tells of that before its next commit.
    async fn close_if_taken(&self, inode: u64, is_in_the_way: impl Fn(&Writer) -> bool) {
        if let Some(writer) = self.find(inode).filter(|writer| is_in_the_way(writer))
            && writer.lease.was_taken().await
        {
            self.table.close(&writer).await;
        }
    }

    /// Checks an authenticated client that names a file by its number and is not its writer here. Numbers can be guessed and
    /// names of clients are no secrets, so the user must be able to reach the file, and own it or be allowed to write it.
    pub async fn check_unknown_author(&self, author: &Author, inode: u64) -> Result<()> {
        if !self.is_authenticated {
            return Ok(());
        }
        let (cluster, root) = (&self.cluster, Cred::root());
        let checked = async {
            check_reachable(cluster, &author.cred, inode).await?;
            if cluster.stat(&root, paths::by_inode(inode), false).await?.uid != author.cred.uid {
                cluster.access(&author.cred, paths::by_inode(inode), false, WRITE).await?;
            }
            Ok::<_, Error>(())
        };
        // The error's text, and the path of another client's writer, may have names that the user must not see.
        checked.await.map_err(|error| Exception::at(&format!("inode {inode}"), error.code.into()))
    }

    async fn rebuild(&self, author: Author, inode: u64, epoch: Option<u64>) -> Result<Writer> {
        let failed = |error| Exception::at(&author.path, error);
        self.check_unknown_author(&author, inode).await?;
        check_may_write(&self.cluster, &author, inode).await?;
        // Before the lock, too: a client that was shut out must not hold up the file's next writer, nor wait for it.
        if lease::epoch(&self.cluster, inode).await.map_err(failed)? != epoch.unwrap_or(0) {
            if let Some(ended) =
                self.find(inode).filter(|writer| writer.is_of(&author) && writer.ended().is_some())
            {
                self.table.close(&ended).await;
            }
            return Err(not_the_writer(&author, inode));
        }
        let lease = match self.find(inode) {
            Some(failed) if failed.client == author.client => {
                failed.settle().await;
                Arc::clone(&failed.lease)
            }
            _ => Arc::new(Lease::new(&self.cluster, inode, &author.client)),
        };
        let file = match lease.acquire(RESUME_PATIENCE, false).await {
            Ok(file) => file,
            Err(error) if error.code == ErrorCode::Busy => {
                let message =
                    format!("{}: another gateway holds the lease; retry until it is released", author.path);
                return Err(Exception::retriable(message));
            }
            Err(error) => return Err(failed(error)),
        };
        let current = lease.epoch().await.map_err(failed)?;
        let is_same = epoch.map_or(current == 0 && file.size == 0, |epoch| epoch == current);
        if !is_same || file.nlink == 0 {
            lease.release().await;
            // A deleted file exists until the leader knows that nobody has it open.
            let is_deleted = file.nlink == 0;
            return Err(if is_deleted {
                failed(ErrorCode::Stale.into())
            } else {
                not_the_writer(&author, inode)
            });
        }
        tracing::info!(path = author.path, client = author.client, length = file.size, "writer resumed");
        Ok(Writer::new(&self.cluster, author, file, current, self.block_size(&file), lease))
    }

    fn add(&self, writer: Writer) -> Result<Arc<Writer>> {
        let writer = Arc::new(writer);
        let mut table = self.table.lock();
        if table.len() >= MAX_WRITERS {
            let lease = Arc::clone(&writer.lease);
            cairn_host::spawn(async move { lease.release().await });
            return Err(Exception::retriable(format!(
                "{MAX_WRITERS} files are being written through this gateway"
            )));
        }
        table.insert(writer.inode, Arc::clone(&writer));
        Ok(writer)
    }

    /// Returns the file that is being written here and has this block.
    pub fn of_block(&self, block: u64) -> Option<u64> {
        let table = self.table.lock();
        table.values().find(|writer| writer.blocks().start_of(block).is_some()).map(|writer| writer.inode)
    }

    /// Closes a file for its author, who has to be its last writer. `epoch` is that of the last block, if there is one.
    pub async fn complete(
        &self,
        author: &Author,
        writer: Option<Arc<Writer>>,
        file: &Attr,
        epoch: Option<u64>,
    ) -> Result<()> {
        let (inode, failed) = (file.inode, |error| Exception::at(&author.path, error));
        if let Some(writer) = writer {
            let marked =
                if is_old(file) && !writer.is_dirty() { writer.lease.mark_modified().await } else { Ok(()) };
            match marked {
                Ok(()) => return self.finish(&writer).await,
                Err(error) if error.code == ErrorCode::Busy => {}
                Err(error) => return Err(failed(error)),
            }
        }
        // The call is repeated, or the lease is at another gateway, or was recovered there.
        if let Some(ended) = self.find(inode).filter(|writer| writer.client == author.client) {
            self.table.close(&ended).await;
        }
        let current = lease::epoch(&self.cluster, inode).await.map_err(failed)?;
        if epoch.map_or(file.size > 0, |epoch| epoch != current) {
            return Err(not_the_writer(author, inode));
        }
        if !lease::is_held_by(&self.cluster, inode, &author.client).await.map_err(failed)? {
            return Ok(());
        }
        // Otherwise the file would stay open until the session of a dead gateway ends.
        let lease = Lease::new(&self.cluster, inode, &author.client);
        let marked = async {
            lease.acquire(Duration::ZERO, false).await?;
            lease.mark_modified().await
        }
        .await;
        lease.release().await;
        marked.or_else(|error| if error.code == ErrorCode::Busy { Ok(()) } else { Err(failed(error)) })
    }

    /// Ends the writer of a file that was replaced by another one: from now on, it gets no byte acknowledged.
    pub fn end_replaced(&self, inode: u64) {
        if let Some(writer) = self.find(inode) {
            writer.end(closed(&writer));
        }
        self.forget(inode);
    }

    /// Ends a writer of whose client no more calls will come.
    pub fn forget(&self, inode: u64) {
        let Some(writer) = self.find(inode) else { return };
        let table = Arc::clone(&self.table);
        cairn_host::spawn(async move { table.close(&writer).await });
    }

    /// Ends a writer whose client has written through another gateway meanwhile: up to `end`, which is in the file, but
    /// was not written here. Returns whether that is so.
    pub async fn end_overtaken(&self, writer: &Arc<Writer>, end: u64, file: &Attr) -> bool {
        let is_overtaken = writer.length().await < end && end <= file.size;
        if is_overtaken {
            self.table.close(writer).await;
        }
        is_overtaken
    }

    /// Returns all writers that accept bytes.
    pub fn all(&self) -> Vec<Arc<Writer>> {
        self.table.lock().values().filter(|writer| writer.ended().is_none()).cloned().collect()
    }

    /// Keeps the leases of a client.
    pub fn renew(&self, client: &str) {
        self.table.lock().values().filter(|writer| writer.client == client).for_each(|writer| writer.touch());
    }

    /// Commits what a client has written, and gives up the lease.
    pub async fn finish(&self, writer: &Arc<Writer>) -> Result<()> {
        writer.check_valid().map_err(|error| writer.exception(error))?;
        if let Err(error) = writer.commit(false).await {
            writer.end(error.clone());
            return Err(writer.exception(error));
        }
        writer.end(closed(writer));
        self.table.remove(writer);
        let (writer, is_alone) = (Arc::clone(writer), self.is_alone);
        let released = cairn_host::spawn(async move {
            writer.settle().await;
            if is_alone { writer.lease.release_soon().await } else { writer.lease.release().await }
        });
        // For other gateways, the file is open as long as it has the lock.
        if !is_alone {
            _ = released.await;
        }
        Ok(())
    }

    /// Ends the connection of a client that writes a block here while its calls go to another gateway.
    pub async fn end_block(&self, writer: &Arc<Writer>) {
        if writer.is_guest {
            self.table.close(writer).await;
        }
    }

    /// Commits what was written, and gives up the leases.
    pub async fn close(&self) {
        let writers: Vec<_> = self.table.lock().values().cloned().collect();
        let closes: Vec<_> = writers.iter().map(|writer| self.table.close(writer)).collect();
        futures::stream::iter(closes).buffer_unordered(CLOSES_AT_ONCE).collect::<()>().await;
    }
}

/// Takes the lease of a file, and begins its next epoch. `None`: somebody else has a lock. `evicts`: a writer loses its lease.
async fn take_over(path: &str, lease: &Lease, evicts: bool) -> Result<Option<(Attr, u64)>> {
    let taken = async {
        Ok::<_, Error>((lease.acquire(RELEASE_PATIENCE, evicts).await?, lease.begin_epoch().await?))
    };
    let error = match taken.await {
        Ok(taken) => return Ok(Some(taken)),
        Err(error) => error,
    };
    lease.release().await;
    if error.code == ErrorCode::Busy { Ok(None) } else { Err(Exception::at(path, error)) }
}

/// Whether the time of modification is too far from the present for a file that is closed now.
fn is_old(file: &Attr) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.abs_diff(Duration::from_nanos(file.mtime_ns.max(0) as u64)) >= MTIME_PRECISION
}

/// Returns an error unless a user may search all directories above a file.
async fn check_reachable(cluster: &Cluster, cred: &Cred, inode: u64) -> cairn_proto::Result<()> {
    let usage = cluster.usage(&Cred::root(), NodeRef { inode, path: "..".into() }).await?;
    let directory = usage.tree.ok_or(ErrorCode::Stale)?.path;
    let path = directory.slice(usize::from(directory.starts_with(b"/"))..);
    cluster.access(cred, NodeRef { inode: ROOT_INODE, path }, false, EXECUTE).await.map(drop)
}

/// Returns an error unless the author may write a file. Its owner may, whatever the mode: it may have been created so. So
/// may the holder of its lease.
async fn check_may_write(cluster: &Cluster, author: &Author, inode: u64) -> Result<()> {
    let at = paths::by_inode(inode);
    let refused: Error = match cluster.access(&author.cred, at.clone(), false, WRITE).await {
        // A file with several names may have been opened by another one.
        Ok(file) if file.uid == author.cred.uid || file.nlink != 1 => return Ok(()),
        Ok(_) => match check_reachable(cluster, &author.cred, inode).await {
            Ok(()) => return Ok(()),
            // The error's text may have names that the user must not see.
            Err(error) => error.code.into(),
        },
        Err(error) => error,
    };
    match cluster.stat(&author.cred, at, false).await {
        Ok(file) if file.uid == author.cred.uid => Ok(()),
        Ok(_) if lease::is_held_by(cluster, inode, &author.client).await.unwrap_or(false) => Ok(()),
        _ => Err(Exception::at(&author.path, refused)),
    }
}

/// Returns the error for bytes that come after the end.
fn closed(writer: &Writer) -> Error {
    ErrorCode::SessionExpired.because(format!("{}: the file is closed, or its lease has ended", writer.path))
}

fn not_the_writer(author: &Author, inode: u64) -> Exception {
    let Author { path, client, .. } = author;
    Exception::lease_expired(format!("{path} (inode {inode}) is not open for writing by {client}"))
}

/// Whether the user can do something about an error, so that it has to be reported. Others are overcome by a new attempt.
fn is_for_the_user(error: &Error) -> bool {
    use ErrorCode::*;
    matches!(error.code, QuotaExceeded | NoSpace | PermissionDenied | NotPermitted | FileTooBig | ReadOnly)
}
