//! One file that is being written.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_engine::{Cluster, File};
use cairn_gateway::rules::lease::Lease;
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::time::Instant;

use super::block_starts::BlockStarts;
use crate::exception::Exception;

/// Time for which a new file's writer waits for the lease: only somebody who appends to the new file can have it.
const LEASE_PATIENCE: Duration = Duration::from_secs(2);
/// The bits of a mode for set-user-id and set-group-id.
const SET_IDS: u32 = 0o6000;

/// A client that writes a file. Its bytes come from the data port, and from WebHDFS.
pub struct Writer {
    /// The file.
    pub inode: u64,
    /// The path by which the client began to write, for messages.
    pub path: String,
    /// The name that the client gives itself.
    pub client: String,
    /// The user that the client acts for.
    pub user: String,
    /// The address from which the client calls.
    pub address: IpAddr,
    /// Number of writers that the file had before, except for its first one.
    pub epoch: u64,
    /// Size of the file's blocks.
    pub block_size: u64,
    /// Where the blocks begin that the client writes.
    blocks: Mutex<BlockStarts>,
    pub(super) lease: Arc<Lease>,
    /// Whether the lease is given up after a block: another gateway has the client's calls.
    pub(super) is_guest: bool,
    file: File,
    /// Length of the file when this writer got it.
    found: u64,
    /// End of the bytes that arrived.
    length: tokio::sync::Mutex<u64>,
    /// Why no more bytes are accepted.
    ended: RwLock<Option<Error>>,
    /// Whether the client was told why.
    reported: AtomicBool,
    /// Whether the client has connected to a data port with its present block.
    connected: AtomicBool,
    /// Whether the lease is being given up because the client is gone.
    given_up: AtomicBool,
    seen: Mutex<Instant>,
}

/// Who writes.
#[derive(Clone)]
pub struct Author {
    /// The path by which the client named the file.
    pub path: String,
    /// The name that the client gives itself.
    pub client: String,
    /// The user that the client acts for.
    pub user: String,
    /// The user's numbers.
    pub cred: Cred,
    /// The address from which the client calls.
    pub address: IpAddr,
}

impl Writer {
    pub(super) fn new(
        cluster: &Cluster,
        author: Author,
        file: Attr,
        epoch: u64,
        block_size: u64,
        lease: Arc<Lease>,
    ) -> Writer {
        let Author { path, client, user, cred, address } = author;
        // The lease is the right to write, whatever happens to owner and mode. But root's writes keep these bits.
        let content = cluster.open(&if file.mode & SET_IDS == 0 { Cred::root() } else { cred }, file);
        // Mounts and commands ask for no lease, and their bytes must not be overwritten.
        content.expect_size(file.size);
        // Once the lock has passed to another gateway, nothing more comes from this one.
        content.guard(lease.owner());
        // A client that resumes sends only the bytes behind the end of the file.
        content.set_sequential();
        Writer {
            inode: file.inode,
            path,
            client,
            user,
            address,
            epoch,
            block_size,
            blocks: Mutex::new(BlockStarts::new(file.inode, block_size, file.size)),
            lease,
            is_guest: false,
            file: content,
            found: file.size,
            length: tokio::sync::Mutex::new(file.size),
            ended: RwLock::default(),
            reported: AtomicBool::new(false),
            connected: AtomicBool::new(false),
            given_up: AtomicBool::new(false),
            seen: Mutex::new(Instant::now()),
        }
    }

    /// Returns the file's attributes, with the bytes that arrived.
    pub fn attr(&self) -> Attr {
        self.file.attr()
    }

    /// Fails if the quota of the file's user or group refuses a byte at this offset.
    pub async fn check_growth(&self, offset: u64) -> Result<()> {
        self.file.check_growth(offset + 1).await
    }

    /// Returns where the blocks begin that the client writes.
    pub fn blocks(&self) -> MutexGuard<'_, BlockStarts> {
        self.blocks.lock()
    }

    /// Records that the client gets another block.
    pub fn begin_block(&self) {
        self.connected.store(false, Ordering::Relaxed);
    }

    /// Records that the client has connected to a data port with its present block.
    pub fn connected(&self) {
        self.connected.store(true, Ordering::Relaxed);
    }

    /// Whether the client's connection for its present block has ended early.
    pub fn is_recovering(&self) -> bool {
        self.connected.load(Ordering::Relaxed)
    }

    /// Returns the end of the bytes that arrived.
    pub async fn length(&self) -> u64 {
        *self.length.lock().await
    }

    /// Adds bytes at an offset of the file. Bytes that the file has already are the same ones, sent again; an offset
    /// past its end is an error.
    pub async fn write(&self, offset: u64, mut data: Bytes) -> Result<()> {
        self.touch();
        if !self.lease.is_held() {
            self.take_first_lease().await?;
        }
        let mut length = self.length.lock().await;
        let Some(known) = length.checked_sub(offset) else {
            let detail = format!("{}: bytes from {} to {offset} are missing", self.path, *length);
            return Err(ErrorCode::Invalid.because(detail));
        };
        // A client that resumes sends what was not acknowledged. Another program may have appended in its place.
        let old = self.found.saturating_sub(offset).min(data.len() as u64) as usize;
        if old > 0 && self.file.read_at(offset, old).await? != data[..old] {
            return Err(ErrorCode::Busy.because(format!("another program has written at {offset}")));
        }
        if known >= data.len() as u64 {
            return Ok(());
        }
        data.advance(known as usize);
        let end = *length + data.len() as u64;
        self.while_valid(self.file.write_at(*length, data)).await?;
        *length = end;
        Ok(())
    }

    /// Commits all bytes that were written before: from now on, all readers see them, and they outlive this gateway.
    /// `to_disk`: waits until they are on the disks of all replicas.
    pub async fn commit(&self, to_disk: bool) -> Result<()> {
        self.secure(async {
            if to_disk { self.file.sync().await } else { self.file.flush().await }?;
            Ok(self.file.committed_size())
        })
        .await
    }

    /// As [`Writer::commit`], if more bytes will come: listings may show these late.
    pub async fn publish(&self, to_disk: bool) -> Result<()> {
        self.secure(self.file.publish(to_disk)).await
    }

    /// Runs `flush`, and checks that the size that it returns has all bytes that were written before.
    async fn secure(&self, flush: impl Future<Output = Result<u64>>) -> Result<()> {
        self.touch();
        let written = self.length().await;
        let size = flush.await?;
        // Otherwise, the size may be the work of the file's next writer.
        self.check_valid()?;
        if size < written {
            let detail = format!("{}: the file ends at {size} of {written} written bytes", self.path);
            return Err(ErrorCode::Io.because(detail));
        }
        Ok(())
    }

    /// Takes the lease of a file that this client has just created. Nobody has written it but this client, or its new
    /// content would be overwritten.
    pub(super) async fn take_first_lease(&self) -> Result<()> {
        self.check_valid()?;
        // One caller at a time.
        let length = self.length.lock().await;
        if self.lease.is_held() {
            return Ok(());
        }
        let file = self.lease.acquire(LEASE_PATIENCE, false).await?;
        if *length == 0 && file.size == 0 && self.lease.epoch().await? == 0 {
            return Ok(());
        }
        drop(length);
        let lost = ErrorCode::SessionExpired.because(format!("{}: the lease was lost", self.path));
        self.end(lost.clone());
        self.lease.release().await;
        Err(lost)
    }

    /// Accepts no more bytes, and drops those that are not committed.
    pub fn end(&self, error: Error) {
        {
            // Waits for a write that is being buffered right now, so that no byte comes after this.
            let mut ended = self.ended.write();
            if ended.is_some() {
                // The file may have another writer by now, with bytes of its own.
                return;
            }
            *ended = Some(error.clone());
        }
        self.file.abandon(error);
    }

    /// Waits for a commit that was under way when the writer ended.
    pub(super) async fn settle(&self) {
        // The error is known.
        _ = self.file.commit().await;
        _ = self.file.flush().await;
    }

    /// Returns why the writer accepts no more bytes, if that is so.
    pub fn ended(&self) -> Option<Error> {
        self.ended.read().clone()
    }

    /// Whether the client was told why no more bytes are accepted. From now on, it was.
    pub(super) fn was_reported(&self) -> bool {
        self.reported.swap(true, Ordering::Relaxed)
    }

    /// Whether the lease was being given up before. From now on, it is.
    pub(super) fn was_given_up(&self) -> bool {
        self.given_up.swap(true, Ordering::Relaxed)
    }

    /// Returns an error if the writer accepts no more bytes.
    pub fn check_valid(&self) -> Result<()> {
        self.ended().map_or(Ok(()), Err)
    }

    /// Whether bytes wait for a commit, which sets the time of modification.
    pub(super) fn is_dirty(&self) -> bool {
        self.file.dirty_bytes() > 0
    }

    /// Whether the writer is that of this client.
    pub(super) fn is_of(&self, author: &Author) -> bool {
        self.client == author.client && self.user == author.user
    }

    /// Returns what the client is told about an error of writing.
    pub fn exception(&self, error: Error) -> Exception {
        match error.code {
            ErrorCode::Busy => Exception::lease_expired(format!("{}: {}", self.path, error.detail)),
            _ => Exception::at(&self.path, error),
        }
    }

    /// Records a sign of life of the client.
    pub fn touch(&self) {
        *self.seen() = Instant::now();
    }

    /// Returns the time since the client's last sign of life.
    pub(super) fn idle_for(&self) -> Duration {
        self.seen().elapsed()
    }

    fn seen(&self) -> MutexGuard<'_, Instant> {
        self.seen.lock()
    }

    /// Runs `write` for as long as the writer has not ended. Each step excludes [`Writer::end`]: once the lease is lost,
    /// no byte gets into the buffers, from where it would be committed in a later session.
    async fn while_valid<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        let mut write = pin!(write);
        poll_fn(|context| {
            let ended = self.ended.read();
            match &*ended {
                Some(error) => Poll::Ready(Err(error.clone())),
                None => write.as_mut().poll(context),
            }
        })
        .await
    }
}
