//! The replicas of one datanode. The only folder that touches files.
//!
//! Everything here blocks: callers are threads of the data plane, or tasks' blocking threads.

mod absent_disks;
mod allocation;
mod choose_directory;
mod classes;
mod close;
mod commits;
#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod damage_tests;
mod directory;
mod drain;
mod duplicates;
mod encryption;
mod ended_chunks;
pub mod format;
mod grant;
mod hang_detector;
mod identity;
mod incarnation;
mod incoming;
mod index;
mod inventory;
mod journal;
mod lookup;
mod open;
mod open_appender;
mod open_log;
mod open_shared;
mod pending_reports;
mod prewritten;
mod read;
mod read_ahead;
mod read_only;
mod rebuild;
mod recover;
mod relocate;
mod remains;
mod replica;
mod running_hash;
mod savings;
mod seal;
mod start_tasks;
#[cfg(test)]
mod tests;
mod unchecked;
mod vanished;
mod verify;

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_host::disk::{self, SharedDisk};
use cairn_proto::control::OrderResult;
use cairn_proto::fs::FailedDirectory;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::watch::{Receiver, Sender};

pub use absent_disks::{absent_disks, examine_directory};
pub use classes::detect_class;
pub use directory::Directory;
pub use format::Seal;
pub use incoming::Incoming;
pub use open_appender::ChainPosition;
pub(crate) use open_appender::NewReplica;
pub use open_shared::SharedReplica;
pub use pending_reports::{PendingReports, Report};
pub use read::ReadBuffers;
pub(crate) use replica::is_damage;
pub use replica::{AppendDecision, Appender, Replica, ReplicaState, Upstream};

use choose_directory::{Purpose, Turns};
use classes::ClassDigest;
use directory::SpaceUsage;
use duplicates::DuplicateReplicas;
use ended_chunks::EndedChunks;
use identity::Identity;
use lookup::Replicas;
use replica::State;

/// Time for which an operation waits for another one on the same chunk.
const CHUNK_LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Data directories; at least one.
    pub dirs: Vec<PathBuf>,
    /// Storage classes of some of them; those of the others are detected.
    pub classes: BTreeMap<PathBuf, StorageClass>,
    /// Whether all directories count as encrypted, whatever the kernel reports.
    pub assume_encrypted: bool,
    /// Bytes of each file system that are left free.
    pub reserve_bytes: u64,
    /// Maximum number of bytes that all replicas together may hold.
    pub capacity_limit: Option<u64>,
    /// Whether large appends use direct I/O.
    pub bypass_page_cache: bool,
    /// The disk that the directories are on.
    pub disk: SharedDisk,
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            dirs: Vec::new(),
            classes: BTreeMap::new(),
            assume_encrypted: false,
            reserve_bytes: 0,
            capacity_limit: None,
            bypass_page_cache: true,
            disk: disk::real(),
        }
    }
}

/// All replicas of a datanode, over all its directories.
#[derive(Debug)]
pub struct Store {
    disk: SharedDisk,
    bypass_page_cache: bool,
    dirs: Vec<Arc<Directory>>,
    /// Directories that could not be opened at the start.
    lost: Vec<FailedDirectory>,
    new: Vec<String>,
    usage: Arc<SpaceUsage>,
    reports: Arc<PendingReports>,
    identity: Mutex<Vec<Identity>>,
    replicas: RwLock<Replicas>,
    turns: Mutex<Turns>,
    class_digest: ClassDigest,
    duplicates: DuplicateReplicas,
    ended_chunks: Mutex<EndedChunks>,
    /// Number of times that a disk has begun to hang.
    hangs: Sender<u64>,
    locked_chunks: Mutex<HashSet<u64>>,
    released: Condvar,
    /// The datanode is being decommissioned: it accepts no appends.
    leaving: AtomicBool,
    /// Bytes that compression had saved at the last measurement.
    saved_bytes: AtomicU64,
}

/// The exclusive right to create, seal, replace or delete the files of one chunk.
pub(crate) struct ChunkLock<'a> {
    store: &'a Store,
    chunk: u64,
}

impl Store {
    /// Returns the disk that the directories are on.
    pub fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    /// Returns the id of the datanode.
    pub fn uuid(&self) -> String {
        self.identity.lock().first().map(|identity| identity.datanode.clone()).unwrap_or_default()
    }

    /// Returns the id of the datanode's cluster; `None` before the first registration.
    pub fn cluster_id(&self) -> Option<String> {
        let id = self.identity.lock().first()?.cluster_id.clone();
        (!id.is_empty()).then_some(id)
    }

    /// Joins a cluster, durably; fails if the datanode belongs to another one.
    pub fn adopt_cluster(&self, cluster_id: &str) -> Result<()> {
        let mut identities = self.identity.lock();
        for (identity, dir) in identities.iter_mut().zip(&self.dirs) {
            if identity.cluster_id == cluster_id {
                continue;
            }
            if !identity.cluster_id.is_empty() {
                return Err(wrong_cluster(dir, &identity.cluster_id, cluster_id));
            }
            let adopted = Identity { cluster_id: cluster_id.to_owned(), ..identity.clone() };
            if !dir.is_fenced() {
                identity::save(dir.disk(), dir.path(), &adopted)?;
            }
            *identity = adopted;
        }
        Ok(())
    }

    /// Returns the reports that wait for the namenode.
    pub fn reports(&self) -> &PendingReports {
        &self.reports
    }

    /// Sets whether the datanode is being decommissioned.
    pub fn set_leaving(&self, leaving: bool) {
        if self.leaving.swap(leaving, Ordering::Relaxed) != leaving {
            tracing::info!(leaving, "decommissioning state changed");
        }
    }

    /// Whether an append of so many bytes may use direct I/O.
    pub fn may_bypass_page_cache(&self, bytes: usize) -> bool {
        self.bypass_page_cache && bytes >= cairn_host::disk::MIN_DIRECT_BYTES
    }

    /// Fails while the datanode is being decommissioned: a chunk that is open here could never be copied
    /// elsewhere.
    pub fn check_accepts_appends(&self) -> Result<()> {
        if self.leaving.load(Ordering::Relaxed) {
            return Err(ErrorCode::Unavailable.because("this datanode is being taken out of service"));
        }
        Ok(())
    }

    /// Seals a replica at `length`.
    pub fn seal(&self, chunk: u64, length: u64) -> Result<Seal> {
        self.check_reachable(chunk)?;
        let lock = self.lock_chunk(chunk)?;
        let replica = self.get_locked(&lock)?;
        self.verify_unchecked(&replica)?;
        // An earlier seal proves nothing against damage found since.
        if replica.phase() == ReplicaState::Sealed && self.reports.is_bad(chunk) {
            return Err(ErrorCode::Corrupt.because(format!("chunk {chunk}: found bad since it was sealed")));
        }
        let seal = replica.seal(length).inspect_err(|error| {
            if is_damage(error.code) {
                self.reports.bad(chunk, &error.to_string());
            }
        })?;
        replica.dir().index.add(replica.dir(), chunk, &seal);
        Ok(seal)
    }

    /// Syncs a chunk, whichever chain wrote it, and returns the synced length.
    pub fn sync(&self, chunk: u64) -> Result<u64> {
        self.check_responding(chunk)?;
        let lock = self.lock_chunk(chunk)?;
        let replica = self.get_locked(&lock)?;
        self.verify_unchecked(&replica)?;
        replica.sync()
    }

    /// Ends the chain that writes an open chunk, also one that has not arrived yet. Returns the commit records whose bytes
    /// are on disk, as the answer to the leader's order.
    pub fn end_writes(&self, chunk: u64) -> Result<OrderResult> {
        self.check_reachable(chunk)?;
        let lock = self.lock_chunk(chunk)?;
        let found = self.get_locked(&lock).inspect_err(|_| self.ended_chunks.lock().insert(chunk));
        let replica = found.map_err(|error| match self.failed_directories().first() {
            Some(failed) if error.code == ErrorCode::ChunkNotFound => {
                ErrorCode::DiskFailed.because(format!("chunk {chunk} may be in {}", failed.path))
            }
            _ => error,
        })?;
        self.verify_unchecked(&replica)?;
        replica.end_writes()
    }

    /// Removes a replica; a missing one is no error.
    pub fn delete(&self, chunk: u64) -> Result<()> {
        self.check_responding(chunk)?;
        self.duplicates.check_responding(chunk)?;
        let _lock = self.lock_chunk(chunk)?;
        self.remove_replica(chunk)
    }

    /// Fails at once if the chunk's disk hangs: the operation would wait, and delay others meanwhile.
    fn check_responding(&self, chunk: u64) -> Result<()> {
        match self.replicas.read().get(&chunk) {
            Some(replica) if replica.dir().is_hung() => replica.dir().check_usable(),
            _ => Ok(()),
        }
    }

    /// As [`Store::check_responding`], for the namenode, which counts no replica on a disk that hangs.
    /// `Unavailable` would leave the replica in doubt, and uncopied, for as long as the disk hangs.
    fn check_reachable(&self, chunk: u64) -> Result<()> {
        self.check_responding(chunk).map_err(|error| ErrorCode::DiskFailed.because(error.detail))
    }

    /// Checks which disks answer; called once a second.
    pub fn check_disks(&self) {
        let hanging = self.dirs.iter().filter(|dir| dir.check_disk()).count() as u64;
        if hanging > 0 {
            self.hangs.send_modify(|hangs| *hangs += hanging);
        }
    }

    /// Returns a receiver that is notified whenever a disk begins to hang.
    pub fn hangs(&self) -> Receiver<u64> {
        self.hangs.subscribe()
    }

    /// Starts to receive a copy of a sealed chunk; returns the seal if an intact replica is here already.
    /// `replace`: the replica here is bad, whatever its state says. The copy goes to `class` if that has room.
    pub fn incoming_on(
        &self,
        class: StorageClass,
        chunk: u64,
        length: u64,
        blake3: &[u8],
        replace: bool,
    ) -> Result<Result<Incoming, Seal>> {
        if !replace
            && let Ok(replica) = self.get(chunk)
            && let Some(seal) = replica.seal_record()
            && seal.length == length
            && (blake3.is_empty() || *blake3 == seal.blake3)
            && !self.reports.is_bad(chunk)
        {
            return Ok(Err(seal));
        }
        Incoming::new(chunk, length, self.choose_directory(class, length, Purpose::Copy)?).map(Ok)
    }

    /// The same on any class.
    #[cfg(test)]
    pub(crate) fn incoming(
        &self,
        chunk: u64,
        length: u64,
        blake3: &[u8],
        replace: bool,
    ) -> Result<Result<Incoming, Seal>> {
        self.incoming_on(StorageClass::NONE, chunk, length, blake3, replace)
    }

    /// Removes a replica from the inventory and its files from the disk.
    pub(crate) fn remove_replica(&self, chunk: u64) -> Result<()> {
        let held = self.replicas.read().get(&chunk).cloned();
        let duplicates = self.duplicates.remove(chunk, None);
        let Some(replica) = held else { return duplicates };
        let dir = replica.dir().clone();
        {
            let mut state = replica.lock();
            dir.lost(replica.length().min(dir.used()));
            replica.set_state(&mut state, State::Gone);
        }
        if !dir.is_fenced()
            && let Err(error) = dir.remove_files(chunk)
        {
            // The replica stays in the inventory; otherwise the next order would find nothing and report it as
            // gone.
            let reason = format!("it could not be deleted: {error}");
            replica.set_state(&mut replica.lock(), State::Damaged(reason));
            return Err(error);
        }
        self.replicas.write().remove(chunk);
        self.reports.forget(chunk);
        duplicates
    }

    /// Reports a replica as bad, unless another one has replaced it: damage in files that are gone says
    /// nothing about the files that came after them.
    pub fn report_bad(&self, replica: &Arc<Replica>, reason: &str) {
        let replicas = self.replicas.read();
        if replicas.get(&replica.chunk()).is_some_and(|held| Arc::ptr_eq(held, replica)) {
            self.reports.bad(replica.chunk(), reason);
        }
    }

    /// Whether a directory's files of a chunk belong to a known replica.
    pub(super) fn has_files_in(&self, chunk: u64, dir: &Arc<Directory>) -> bool {
        let is_there = |replica: &Arc<Replica>| Arc::ptr_eq(replica.dir(), dir);
        self.replicas.read().get(&chunk).is_some_and(is_there)
            || self.duplicates.all().iter().any(|duplicate| duplicate.chunk() == chunk && is_there(duplicate))
    }

    /// Adds a replica whose files are in place to the inventory. Files of an older replica in the same directory
    /// were replaced; those in another directory are removed, or stay until its disk answers again.
    pub(crate) fn supersede(&self, replica: Arc<Replica>) -> Result<()> {
        let (chunk, dir) = (replica.chunk(), replica.dir().clone());
        let old = self.replicas.read().get(&chunk).cloned();
        let (out_of_reach, old) = match old {
            Some(old) if old.dir().is_hung() && !Arc::ptr_eq(old.dir(), &dir) => (Some(old), None),
            old => (None, old),
        };
        let retire = |old: &Replica| {
            let mut state = old.lock();
            old.dir().lost(old.length().min(old.dir().used()));
            old.set_state(&mut state, State::Gone);
        };

        // An open replica goes first: its failed sync would be attributed to the new one. A sealed one goes last, so that
        // no reader and no inventory misses the chunk.
        let is_sealed = old.as_ref().is_some_and(|old| old.phase() == ReplicaState::Sealed);
        if !is_sealed && let Some(old) = &old {
            retire(old);
        }
        {
            let mut replicas = self.replicas.write();
            self.reports.forget(chunk);
            replicas.insert(replica);
        }
        if is_sealed && let Some(old) = &old {
            retire(old);
        }
        if let Some(old) = old.as_ref().or(out_of_reach.as_ref()) {
            self.class_digest.record_move(old.dir(), &dir);
        }

        self.duplicates.remove(chunk, Some(&dir))?;
        out_of_reach.into_iter().for_each(|old| self.duplicates.add(old));
        let Some(old_dir) = old.map(|old| old.dir().clone()) else { return Ok(()) };
        if Arc::ptr_eq(&dir, &old_dir) || old_dir.is_fenced() {
            return Ok(());
        }
        old_dir.remove_files(chunk)
    }

    /// Waits for the exclusive right to a chunk's files.
    pub(crate) fn lock_chunk(&self, chunk: u64) -> Result<ChunkLock<'_>> {
        let deadline = Instant::now() + CHUNK_LOCK_TIMEOUT;
        let mut locked_chunks = self.locked_chunks.lock();
        while !locked_chunks.insert(chunk) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(
                    ErrorCode::ChunkBusy.because(format!("chunk {chunk}: another operation is in progress"))
                );
            }
            self.released.wait_for(&mut locked_chunks, left);
        }
        Ok(ChunkLock { store: self, chunk })
    }

    /// Returns the first directory that works.
    pub fn first_directory(&self) -> Option<&Arc<Directory>> {
        self.dirs.iter().find(|dir| dir.is_usable())
    }

    /// Runs `work` for all directories at the same time, or in turn if the disk does not block.
    fn on_each_directory(&self, work: impl Fn(&Arc<Directory>) + Sync) {
        if !self.disk.blocks() {
            return self.dirs.iter().for_each(work);
        }
        std::thread::scope(|scope| {
            for dir in &self.dirs {
                scope.spawn(|| work(dir));
            }
        });
    }

    /// Returns the directories that were opened at the start.
    pub(crate) fn dirs(&self) -> &[Arc<Directory>] {
        &self.dirs
    }

    /// Makes a directory's disk hang until the returned guard is dropped and the disks are checked again.
    #[cfg(test)]
    pub(crate) fn hang(&self, dir: usize) -> impl Sized {
        let guard = self.dirs[dir].hang_detector.begin("write");
        (0..=hang_detector::MAX_TICKS).for_each(|_| self.check_disks());
        guard
    }
}

fn wrong_cluster(dir: &Directory, ours: &str, theirs: &str) -> Error {
    ErrorCode::WrongCluster
        .because(format!("data directory {} is of cluster {ours}, not {theirs}", dir.path().display()))
}

impl Drop for ChunkLock<'_> {
    fn drop(&mut self) {
        self.store.locked_chunks.lock().remove(&self.chunk);
        self.store.released.notify_all();
    }
}
