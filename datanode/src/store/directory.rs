//! One data directory: its paths, its state, and what happens when its disk fails.

mod files;
mod space;

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use cairn_host::disk::{self, Disk, DiskLock, SharedDisk};
use cairn_proto::fs::Encryption;
use cairn_proto::ladder::Supply;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};
use parking_lot::{Mutex, RwLock};

use super::allocation::Allocated;
use super::choose_directory::Writers;
use super::hang_detector::HangDetector;
use super::index::Index;
use super::pending_reports::PendingReports;
use super::replica::Replica;
use super::start_tasks::TrackedDisk;

pub use space::SpaceUsage;

/// Maximum number of sealed chunks in each directory whose files are kept open between reads.
const OPEN_FILES: usize = 256;

/// The kind of disk that a directory is on, as configured or as detected at the start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Medium {
    pub class: StorageClass,
    pub encryption: Encryption,
}

/// An open data directory, locked against other processes.
#[derive(Debug)]
pub struct Directory {
    disk: SharedDisk,
    path: PathBuf,
    device: u64,
    medium: Medium,
    reserve: u64,
    pub(super) usage: Arc<SpaceUsage>,
    reports: Arc<PendingReports>,
    used: AtomicU64,
    /// Free bytes at the last measurement, with the changes since.
    pub(super) room: AtomicI64,
    inodes: Mutex<Supply>,
    pub(super) allocated: Allocated,
    /// Bytes that an ordinary user can fill on its file system at the last measurement, less the reserve.
    total: AtomicU64,
    pub(super) index: Index,
    /// Chunks whose replicas count and are here.
    pub(super) chunks: RwLock<BTreeSet<u64>>,
    pub(super) writers: Arc<Writers>,
    /// Tracks the requests that its disk has not answered yet.
    pub(super) hang_detector: Arc<HangDetector>,
    /// Whether its file system is copy-on-write, once a file has been asked.
    is_copy_on_write: OnceLock<bool>,
    /// Why its disk is fenced, if it is.
    fenced: OnceLock<String>,
    /// The request that its disk does not answer, while the disk hangs.
    hung: Mutex<Option<&'static str>>,
    /// Its replicas are moved to the other directories.
    draining: AtomicBool,
    /// Held during a probe.
    probing: Mutex<()>,
    open: Mutex<VecDeque<Weak<Replica>>>,
    activity: AtomicU64,
    /// The scrubber's file, as the start has found it: only the start gives up on a disk that hangs before it is monitored.
    scrub_progress: Option<Vec<u8>>,
    /// Holds the lock for as long as the directory is in use.
    _lock: Option<Box<dyn DiskLock>>,
    #[cfg(test)]
    pub(super) faults: InjectedFaults,
}

/// Errors that tests make a disk return.
#[cfg(test)]
#[derive(Debug, Default)]
pub struct InjectedFaults {
    pub write: std::sync::atomic::AtomicI32,
    pub sync: std::sync::atomic::AtomicI32,
}

impl Directory {
    /// Name of the file that keeps the progress of scrubbing.
    pub(crate) const SCRUB_FILE: &str = "SCRUB";

    /// Creates a directory whose lock is held, unless its disk is read-only.
    pub(super) fn new(
        TrackedDisk { disk, hang_detector }: TrackedDisk,
        path: PathBuf,
        medium: Medium,
        lock: Option<Box<dyn DiskLock>>,
        reserve: u64,
        usage: Arc<SpaceUsage>,
        reports: Arc<PendingReports>,
    ) -> Directory {
        let device = disk.space(&path).map(|space| space.device).unwrap_or(0);
        Directory {
            scrub_progress: disk::read(&*disk, &path.join(Directory::SCRUB_FILE)).ok(),
            disk,
            path,
            device,
            medium,
            reserve,
            usage,
            reports,
            used: AtomicU64::new(0),
            room: AtomicI64::new(0),
            inodes: Mutex::default(),
            allocated: Allocated::default(),
            total: AtomicU64::new(0),
            index: Index::default(),
            chunks: RwLock::default(),
            writers: Arc::default(),
            hang_detector,
            is_copy_on_write: OnceLock::new(),
            fenced: OnceLock::new(),
            hung: Mutex::default(),
            draining: AtomicBool::new(false),
            probing: Mutex::default(),
            open: Mutex::new(VecDeque::new()),
            activity: AtomicU64::new(0),
            _lock: lock,
            #[cfg(test)]
            faults: InjectedFaults::default(),
        }
    }

    /// Returns the content of the scrubber's file at the start.
    pub(crate) fn scrub_progress(&self) -> Option<&[u8]> {
        self.scrub_progress.as_deref()
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the disk that the directory is on.
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the reports that wait for the namenode.
    pub fn reports(&self) -> &PendingReports {
        &self.reports
    }

    /// Returns the device that the directory is on: directories on one device share its space.
    pub fn device(&self) -> u64 {
        self.device
    }

    /// Returns the storage class of its disk.
    pub fn class(&self) -> StorageClass {
        self.medium.class
    }

    /// Returns whether its disk is encrypted.
    pub fn encryption(&self) -> Encryption {
        self.medium.encryption
    }

    /// Returns the path of a chunk's data file.
    pub fn data_path(&self, chunk: u64) -> PathBuf {
        self.subdirectory(chunk).join(format!("{chunk:016x}.data"))
    }

    /// Returns the path of a chunk's checksum file.
    pub fn sums_path(&self, chunk: u64) -> PathBuf {
        self.subdirectory(chunk).join(format!("{chunk:016x}.crc"))
    }

    /// Returns the subdirectory that holds a chunk's files.
    pub fn subdirectory(&self, chunk: u64) -> PathBuf {
        self.path.join("chunks").join(format!("{:02x}", chunk & 0xff))
    }

    /// Returns the path of a new file that does not count until it is renamed; a start removes leftover ones.
    pub fn tmp_path(&self, name: &str) -> PathBuf {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        self.path.join("tmp").join(format!("{name}.{}", NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// Whether its disk is fenced.
    pub fn is_fenced(&self) -> bool {
        self.fenced.get().is_some()
    }

    /// Whether its disk hangs. The replicas on it are unchanged, but cannot be reached.
    pub fn is_hung(&self) -> bool {
        self.hung.lock().is_some()
    }

    /// Whether its disk is neither fenced nor hung.
    pub fn is_usable(&self) -> bool {
        !self.is_fenced() && !self.is_hung()
    }

    /// Checks whether the disk answers; called once a second. A disk that hangs is not used, as if it had
    /// failed, until it has answered the request that hung: a disk, or a network to it, may come back.
    /// Returns `true` if the disk begins to hang.
    pub fn check_disk(&self) -> bool {
        let now = self.hang_detector.check();
        let before = std::mem::replace(&mut *self.hung.lock(), now);
        let directory = self.path.display();
        match (before, now) {
            (None, Some(request)) => {
                tracing::error!(%directory, request, "disk not responding; its directory is suspended")
            }
            (Some(_), None) => tracing::info!(%directory, "disk responding again; its directory is resumed"),
            _ => return false,
        }
        self.reports.request_full();
        now.is_some()
    }

    /// Stops placing new replicas in the directory, and has its replicas moved.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Whether its replicas are moved to the other directories.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Returns why the directory is not used.
    pub fn failure(&self) -> Option<String> {
        let hung = || self.hung.lock().map(|request| format!("the disk does not answer: {request}"));
        self.fenced.get().cloned().or_else(hung)
    }

    /// Fences the disk until the next start: its replicas are reported gone.
    pub fn fence(&self, cause: &str) {
        if self.fenced.set(cause.to_owned()).is_ok() {
            tracing::error!(
                directory = %self.path.display(),
                cause,
                "data directory failed: its replicas are copied from other datanodes; replace the disk"
            );
            // Its replicas are copied elsewhere, and need the room there.
            self.lost(self.used());
            self.reports.request_full();
        }
    }

    /// Fails if the disk is fenced or hangs. A hang says nothing against the replicas on it.
    pub fn check_usable(&self) -> Result<()> {
        self.check_not_fenced()?;
        if self.is_hung() {
            let detail = format!("{}: the disk does not answer", self.path.display());
            return Err(ErrorCode::Unavailable.because(detail));
        }
        Ok(())
    }

    /// Fails if the disk is fenced. For operations that have waited for a disk that hung, and have its
    /// answer.
    pub fn check_not_fenced(&self) -> Result<()> {
        if self.is_fenced() {
            return Err(ErrorCode::DiskFailed.because(self.path.display().to_string()));
        }
        Ok(())
    }

    /// Records that a sealed replica's files were opened. If too many are open, closes the oldest ones.
    pub fn opened(&self, replica: &Arc<Replica>) {
        let oldest = {
            let mut open = self.open.lock();
            open.push_back(Arc::downgrade(replica));
            if open.len() > OPEN_FILES { open.pop_front() } else { None }
        };
        // Without the queue's lock: closing takes the replica's own.
        if let Some(replica) = oldest.and_then(|oldest| oldest.upgrade()) {
            replica.close_files();
        }
    }

    /// Records a read or write for a client or another datanode: background work yields to it.
    pub fn record_client_io(&self) {
        self.activity.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a number that grows with every use other than background work.
    pub fn activity(&self) -> u64 {
        self.activity.load(Ordering::Relaxed)
    }

    /// Returns the number of its replicas.
    pub fn replica_count(&self) -> u64 {
        self.chunks.read().len() as u64
    }

    /// Counts its replicas from chunk `first` on.
    pub fn count_from(&self, first: u64) -> u64 {
        self.chunks.read().range(first..).count() as u64
    }
}
