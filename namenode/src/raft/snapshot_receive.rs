//! Receives snapshots: one at a time, each into a file of its own, and within limits of time and disk space.
//!
//! The file is named after the transfer's first message, which names one leader and one state. A note beside it has
//! the number of bytes that are synced. Both stay after a break or a restart, for the sender to resume. The digest at
//! the end covers all bytes, whichever connection brought them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::disk::{self, Access, Disk, FileType, Handle, SharedDisk};
use cairn_proto::control::{RaftBytes, SnapshotPart};
use futures::{Stream, StreamExt};
use tokio::sync::OwnedMutexGuard;
use tonic::Status;

use super::snapshot::Received;
use super::snapshot_send::MAX_PATIENCE;
use super::wire::Progress;
use crate::repeated_log::RepeatedLog;
use crate::store::snapshot_format;

/// Maximum time between two parts of a snapshot: a silent sender must not block the next one.
pub const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of received bytes between two syncs, and two checks of the free disk space.
const SYNC_BYTES: u64 = 32 << 20;
/// Number of bytes that a received snapshot must leave free on the disk for the log.
pub const LEAVE_BYTES: u64 = 256 << 20;
/// Maximum ratio of the size of a store to that of its snapshot: the store's pages are not full.
const STORE_FACTOR: u64 = 2;

/// Receives snapshots, one at a time.
#[derive(Debug)]
pub struct SnapshotReceiver {
    disk: SharedDisk,
    dir: PathBuf,
    busy: Arc<tokio::sync::Mutex<()>>,
    /// Whether a transfer has ended since the last sweep.
    was_used: AtomicBool,
}

impl SnapshotReceiver {
    /// Returns a receiver whose files are in `dir`.
    pub fn new(disk: SharedDisk, dir: PathBuf) -> SnapshotReceiver {
        SnapshotReceiver { disk, dir, busy: Arc::default(), was_used: AtomicBool::new(false) }
    }

    /// Reserves the receiver. The caller keeps the guard until the received snapshot is installed.
    pub fn begin(&self) -> Result<OwnedMutexGuard<()>, Status> {
        let busy = |_| Status::unavailable("another snapshot is being received");
        self.busy.clone().try_lock_owned().map_err(busy)
    }

    /// Whether a transfer has ended lately, also by a break or a refusal.
    pub fn was_used(&self) -> bool {
        self.was_used.load(Ordering::Relaxed)
    }

    /// Returns how much of the transfer with this first message is on the disk.
    pub async fn progress(&self, head: &RaftBytes) -> Result<Progress, Status> {
        let (is_busy, path) = (self.busy.try_lock().is_err(), self.path(head));
        Ok(Progress::Received { bytes: self.on_disk(move |disk| Ok(synced(disk, &path))).await?, is_busy })
    }

    /// Writes the stream into the transfer's file from `offset` on, and verifies the file. A truncated snapshot must
    /// not reach the library, which treats a snapshot that cannot be installed as a failed disk. A sender without an
    /// `offset` cannot resume.
    pub async fn receive(
        &self,
        head: &RaftBytes,
        offset: Option<u64>,
        parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Unpin),
    ) -> Result<Received, Status> {
        let path = self.path(head);
        let written = self.write(&path, offset, parts).await;
        self.was_used.store(true, Ordering::Relaxed);
        let failure = match written {
            Ok(None) => match self.verify(path).await {
                Ok(received) => return Ok(received),
                Err(failure) => failure,
            },
            Ok(Some(broken)) if offset.is_some() => return Err(broken),
            Ok(Some(failure)) | Err(failure) => failure,
        };
        self.clear().await;
        Err(failure)
    }

    /// Removes what is left of transfers that no sender resumes. Runs until it is aborted.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(MAX_PATIENCE).await;
            if let Ok(_turn) = self.begin()
                && !self.was_used.swap(false, Ordering::Relaxed)
            {
                self.clear().await;
            }
        }
    }

    fn path(&self, head: &RaftBytes) -> PathBuf {
        self.dir.join(format!("{}.snapshot", &blake3::hash(&head.payload).to_hex()[..32]))
    }

    /// Writes parts until the stream ends, and syncs them. Returns why the stream broke, if it did.
    async fn write(
        &self,
        path: &Path,
        offset: Option<u64>,
        parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Unpin),
    ) -> Result<Option<Status>, Status> {
        let mut at = offset.unwrap_or(0);
        let file = self.open(path.to_owned(), at).await?;
        self.check_room(at).await?;
        let mut noted = at;
        let broken = loop {
            let part = match next(parts).await {
                Ok(Some(part)) if part.is_last => break None,
                Ok(Some(part)) => part,
                // A cancelled call looks like the end of its stream.
                Ok(None) => break offset.map(|_| Status::unavailable("the snapshot's stream ended early")),
                Err(status) => break Some(status),
            };
            let (handle, offset) = (file.clone(), at);
            at += part.data.len() as u64;
            self.on_disk(move |_| handle.write_at(&part.data, offset)).await?;
            if at - noted >= SYNC_BYTES {
                self.sync(&file, path, at).await?;
                noted = at;
            }
        };
        self.sync(&file, path, at).await?;
        Ok(broken)
    }

    async fn open(&self, path: PathBuf, at: u64) -> Result<Handle, Status> {
        if at == 0 {
            self.clear().await;
        }
        let dir = self.dir.clone();
        self.on_disk(move |disk| match at {
            0 => disk::create_dirs(disk, &dir).and_then(|()| disk.open(&path, Access::Create)),
            _ if at <= synced(disk, &path) => disk.open(&path, Access::Write),
            _ => Err(io::Error::other(format!("the {at} bytes that it continues are not here"))),
        })
        .await
    }

    /// Makes the first `length` bytes durable, and notes that.
    async fn sync(&self, file: &Handle, path: &Path, length: u64) -> Result<(), Status> {
        let (file, note) = (file.clone(), Received::note_of(path));
        self.on_disk(move |disk| {
            file.sync_data()?;
            disk::replace(disk, &note, &length.to_le_bytes())
        })
        .await?;
        self.check_room(length).await
    }

    async fn verify(&self, path: PathBuf) -> Result<Received, Status> {
        let received = Received::new(self.disk.clone(), path);
        let check =
            move |_: &dyn Disk| Ok(received.read().and_then(snapshot_format::verify).map(|()| received));
        self.on_disk(check).await?.map_err(|error| Status::data_loss(error.to_string()))
    }

    async fn clear(&self) {
        let dir = self.dir.clone();
        let remove = move |disk: &dyn Disk| match disk.remove_dir_all(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        if let Err(status) = self.on_disk(remove).await {
            let (error, path) = (status.message(), self.dir.display());
            tracing::warn!(error, %path, "cannot remove unfinished snapshots");
        }
    }

    async fn check_room(&self, received: u64) -> Result<(), Status> {
        let dir = self.dir.clone();
        let space = self.on_disk(move |disk| disk.space(&dir)).await?;
        if space.available < needed(received) {
            let (left, dir) = (space.available >> 20, self.dir.display());
            let refusal = format!("no room for a snapshot: {left} MiB are left on the disk of {dir}");
            // The leader retries every second.
            static LINES: RepeatedLog = RepeatedLog::new();
            if LINES.admit("no room") {
                tracing::warn!("{refusal}; make room there");
            }
            return Err(Status::resource_exhausted(refusal));
        }
        Ok(())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let disk = self.disk.clone();
        let done = run_blocking(&self.disk, move || work(&*disk)).await.map_err(io::Error::other);
        done.and_then(|done| done).map_err(|error| Status::internal(format!("receiving a snapshot: {error}")))
    }
}

/// Returns the number of bytes of the file at `path` that are known to be synced.
fn synced(disk: &dyn Disk, path: &Path) -> u64 {
    let note = disk::read(disk, &Received::note_of(path)).ok().and_then(|note| note.try_into().ok());
    match (note.map(u64::from_le_bytes), disk.look(path)) {
        (Some(noted), Ok(Some(FileType::File { length }))) if noted <= length => noted,
        _ => 0,
    }
}

/// Returns the next part, or an error if the sender is silent for too long.
pub async fn next(
    parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Unpin),
) -> Result<Option<SnapshotPart>, Status> {
    match tokio::time::timeout(PART_TIMEOUT, parts.next()).await {
        Ok(part) => part.transpose(),
        Err(_) => Err(Status::deadline_exceeded("the sender of a snapshot fell silent")),
    }
}

/// Returns the number of bytes that must be free when `received` bytes of a snapshot are on the disk. The
/// snapshot stays there while the new store is made from it, beside the old store.
fn needed(received: u64) -> u64 {
    received.saturating_mul(STORE_FACTOR).saturating_add(LEAVE_BYTES)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_metadata::memory::MemoryStore;
    use cairn_metadata::store::{Durability, Store, Table};
    use cairn_simulated_disk::SimulatedDisk;
    use tonic::Code;

    use super::*;

    const DIR: &str = "/node/incoming";

    fn receiver(disk: &SimulatedDisk) -> SnapshotReceiver {
        SnapshotReceiver::new(Arc::new(disk.mount()), DIR.into())
    }

    fn head(name: &'static str) -> RaftBytes {
        RaftBytes { payload: name.into(), ..RaftBytes::default() }
    }

    /// Returns a snapshot of two blocks, with `byte` in all its values.
    fn snapshot(byte: u8) -> Vec<u8> {
        let (store, value, mut whole) = (MemoryStore::default(), vec![byte; 300 << 10], Vec::new());
        store
            .write(Durability::Applied, &mut |txn| {
                (0..2).try_for_each(|key| txn.put(Table::Inode, &[key], &value))
            })
            .unwrap();
        snapshot_format::write(&*store.snapshot().unwrap(), &mut whole).unwrap();
        whole
    }

    fn parts_of(
        data: &[u8],
        is_last: bool,
    ) -> impl Stream<Item = Result<SnapshotPart, Status>> + Unpin + use<> {
        let part = SnapshotPart { data: Bytes::copy_from_slice(data), ..SnapshotPart::default() };
        let last = is_last.then(|| SnapshotPart { is_last, ..SnapshotPart::default() });
        futures::stream::iter([part].into_iter().chain(last).map(Ok))
    }

    async fn received(receiver: &SnapshotReceiver, name: &'static str) -> u64 {
        match receiver.progress(&head(name)).await.unwrap() {
            Progress::Received { bytes, .. } => bytes,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_snapshot_is_refused_where_the_store_that_it_becomes_has_no_room() {
        let (whole, disk) = (snapshot(1), SimulatedDisk::new(1));
        // With the note.
        let room = whole.len() as u64 + 8;
        let needed = needed(whole.len() as u64);
        for (left, ends) in [
            (LEAVE_BYTES - 1, Some(Code::ResourceExhausted)),
            (needed + room - 1, Some(Code::ResourceExhausted)),
            (needed + room, None),
        ] {
            disk.limit("/node", left);
            let ended = receiver(&disk).receive(&head("a"), None, &mut parts_of(&whole, false)).await;
            assert_eq!(ended.err().map(|status| status.code()), ends, "{left} bytes left");
            assert_eq!(disk.files(DIR), Vec::<PathBuf>::new(), "nothing stays");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_whose_sender_falls_silent_is_given_up() {
        let disk = SimulatedDisk::new(1);
        let receiver = Arc::new(receiver(&disk));
        for (offset, kept) in [(None, 0), (Some(0), 1000)] {
            let mut parts = parts_of(&[7; 1000], false).chain(futures::stream::pending());
            let given_up = receiver.receive(&head("a"), offset, &mut parts).await;
            assert_eq!(given_up.err().map(|status| status.code()), Some(Code::DeadlineExceeded));
            assert_eq!((received(&receiver, "a").await, disk.files(DIR).is_empty()), (kept, kept == 0));
        }
        tokio::time::timeout(MAX_PATIENCE * 3, receiver.sweep()).await.unwrap_err();
        assert_eq!(disk.files(DIR), Vec::<PathBuf>::new(), "nothing stays");
    }

    #[tokio::test]
    async fn a_transfer_resumes_after_a_power_cut_but_never_with_another_state() {
        let (whole, other) = (snapshot(1), snapshot(2));
        // Between the blocks, so that only the digest can tell a mixture.
        let half = 8 + (whole.len() - 56) / 2;
        for (name, rest, from, ends) in [
            ("a", &whole, half, None),
            ("a", &whole, half - 100, None),
            ("a", &whole, half + 1, Some(Code::Internal)),
            ("b", &other, half, Some(Code::Internal)),
            ("a", &other, half, Some(Code::DataLoss)),
        ] {
            let disk = SimulatedDisk::new(1);
            let broken =
                receiver(&disk).receive(&head("a"), Some(0), &mut parts_of(&whole[..half], false)).await;
            assert_eq!(broken.unwrap_err().code(), Code::Unavailable);
            disk.crash();
            let receiver = receiver(&disk);
            assert_eq!((received(&receiver, "a").await, received(&receiver, "b").await), (half as u64, 0));
            let ended =
                receiver.receive(&head(name), Some(from as u64), &mut parts_of(&rest[from..], true)).await;
            assert_eq!(ended.err().map(|status| status.code()), ends, "{name} from {from}");
            assert_eq!(disk.files(DIR), Vec::<PathBuf>::new(), "nothing stays");
        }
    }

    #[test]
    fn one_at_a_time() {
        let receiver = receiver(&SimulatedDisk::new(1));
        let turn = receiver.begin().unwrap();
        assert_eq!(receiver.begin().unwrap_err().code(), Code::Unavailable);
        drop(turn);
        assert!(receiver.begin().is_ok());
    }
}
