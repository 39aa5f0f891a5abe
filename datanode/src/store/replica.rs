//! One replica: its state, and appending to it.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bytes::Bytes;
use cairn_host::disk::Handle;
use cairn_proto::checksum::BlockCrc;
use cairn_proto::control::OrderResult;
use cairn_proto::data::Append;
use cairn_proto::fs::CommitRecord;
use cairn_proto::limits::{BLOCK_SIZE, MAX_CHUNK_SIZE};
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::{Mutex, MutexGuard};

use super::allocation::{Allocation, Claim};
use super::choose_directory::{Purpose, Writing};
use super::commits;
use super::directory::Directory;
use super::format::{HEADER, RECORD, Record, Seal};
use super::incoming::write_behind;
use super::journal;
use super::open_log::OpenLog;
use super::read_ahead::ReadAhead;

/// Number of bytes allocated at a time for a writer without a grant. Page by page, appends on ext4 are ten times slower.
const ALLOCATED_AHEAD: u64 = 4 << 20;

/// State of a replica, for reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ReplicaState {
    /// Accepts appends, unless a seal is under way.
    Open = 0,
    /// Not verified since an unclean stop.
    Unchecked = 1,
    /// Immutable.
    Sealed = 2,
    /// Its checksum file or its disk is unreliable; the replica serves nothing until it is rebuilt or replaced.
    Damaged = 3,
    /// Deleted, or replaced by a copy.
    Gone = 4,
}

impl ReplicaState {
    fn from_number(number: u8) -> ReplicaState {
        match number {
            0 => ReplicaState::Open,
            1 => ReplicaState::Unchecked,
            2 => ReplicaState::Sealed,
            3 => ReplicaState::Damaged,
            _ => ReplicaState::Gone,
        }
    }
}

/// The state behind a replica's lock.
#[derive(Debug)]
pub(super) enum State {
    /// In a box, so that the many sealed replicas do not take its size.
    Open(Box<OpenLog>),
    Unchecked,
    Sealed(Sealed),
    Damaged(String),
    Gone,
}

/// A sealed chunk; its files are open while it is being read.
#[derive(Debug)]
pub(super) struct Sealed {
    pub seal: Seal,
    pub files: Option<Arc<SealedFiles>>,
    /// Damage found in its files at the start, or when it was verified to replace another replica. A damaged
    /// replica does not count, but each of its blocks that matches its record is valid, and may be the last
    /// good copy.
    pub damage: Option<String>,
}

impl Sealed {
    /// Creates the state for intact files.
    pub fn whole(seal: Seal) -> Sealed {
        Sealed { seal, files: None, damage: None }
    }
}

#[derive(Debug)]
pub(super) struct SealedFiles {
    pub data: Handle,
    pub sums: Handle,
    pub read_ahead: ReadAhead,
}

/// A replica of a chunk on this datanode.
#[derive(Debug)]
pub struct Replica {
    chunk: u64,
    dir: Arc<Directory>,
    state: Mutex<State>,
    /// Held while its files are synced or sealed: Linux reports a write-back error once for each open file,
    /// so a second sync would seem to succeed.
    syncing: Mutex<()>,
    // The reported values are kept outside the lock: a disk that stalls under it must not stall a heartbeat.
    length: AtomicU64,
    phase: AtomicU8,
    digest: OnceLock<[u8; 32]>,
    /// False while only the index of its directory has described it.
    is_confirmed: AtomicBool,
    pub(super) writer: Mutex<Option<Arc<Writer>>>,
}

/// The chain that appends to a replica: at most one at a time.
#[derive(Debug)]
pub struct Writer {
    /// Its upstream connection.
    pub upstream: Weak<dyn Upstream>,
}

/// The upstream connection of a chain.
pub trait Upstream: std::fmt::Debug + Send + Sync {
    /// Whether the peer is gone.
    fn has_hung_up(&self) -> bool;

    /// Closes the connection, so that the thread that reads from it notices.
    fn cut(&self);
}

impl Replica {
    pub(super) fn new(chunk: u64, dir: Arc<Directory>, state: State, claimed: u64) -> Replica {
        let replica = Replica {
            chunk,
            dir,
            state: Mutex::new(State::Gone),
            syncing: Mutex::default(),
            length: AtomicU64::new(claimed),
            phase: AtomicU8::new(ReplicaState::Gone as u8),
            digest: OnceLock::new(),
            is_confirmed: AtomicBool::new(true),
            writer: Mutex::new(None),
        };
        replica.set_state(&mut replica.lock(), state);
        replica
    }

    /// Creates a sealed replica from its entry in the index.
    pub(super) fn indexed(chunk: u64, dir: Arc<Directory>, seal: Seal) -> Replica {
        let replica = Replica::new(chunk, dir, State::Sealed(Sealed::whole(seal)), seal.length);
        Replica { is_confirmed: AtomicBool::new(false), ..replica }
    }

    /// Whether this process has written its files or compared it with them.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Acquire)
    }

    pub(super) fn set_confirmed(&self) {
        self.is_confirmed.store(true, Ordering::Release);
    }

    /// Returns the id of the chunk.
    pub fn chunk(&self) -> u64 {
        self.chunk
    }

    /// Returns the directory that holds the files.
    pub fn dir(&self) -> &Arc<Directory> {
        &self.dir
    }

    /// Returns the number of valid bytes.
    pub fn length(&self) -> u64 {
        self.length.load(Ordering::Acquire)
    }

    /// Returns the number of bytes that are synced, in files whose names are synced, too.
    pub fn synced(&self) -> u64 {
        match &*self.lock() {
            State::Open(log) if log.named => log.synced,
            State::Sealed(sealed) => sealed.seal.length,
            _ => 0,
        }
    }

    /// Returns the current state.
    pub fn phase(&self) -> ReplicaState {
        ReplicaState::from_number(self.phase.load(Ordering::Acquire))
    }

    /// Returns the BLAKE3 of a sealed replica's content.
    pub fn digest(&self) -> Option<[u8; 32]> {
        self.digest.get().copied()
    }

    /// Returns the seal of a sealed replica.
    pub fn seal_record(&self) -> Option<Seal> {
        match &*self.lock() {
            State::Sealed(sealed) => Some(sealed.seal),
            _ => None,
        }
    }

    /// Returns the damage found in a sealed replica's files.
    pub(super) fn damage(&self) -> Option<String> {
        match &*self.lock() {
            State::Sealed(sealed) => sealed.damage.clone(),
            _ => None,
        }
    }

    /// Records damage found in a sealed replica that does not count anyway.
    pub(super) fn record_damage(&self, damage: String) {
        if let State::Sealed(sealed) = &mut *self.lock() {
            sealed.damage = Some(damage);
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits until no other thread syncs or seals the replica. Taken before the state's lock.
    pub(super) fn lock_syncs(&self) -> MutexGuard<'_, ()> {
        self.syncing.lock()
    }

    /// Blocks its syncs, as a slow disk would, until the returned guard is dropped.
    #[cfg(test)]
    pub(crate) fn hold_syncs(&self) -> impl Sized {
        self.lock_syncs()
    }

    /// The same for its appends.
    #[cfg(test)]
    pub(crate) fn hold_appends(&self) -> impl Sized {
        self.lock()
    }

    /// Changes the state and publishes it.
    pub(super) fn set_state(&self, guard: &mut State, state: State) {
        let (phase, length) = match &state {
            State::Open(log) => (ReplicaState::Open, log.tail.length()),
            State::Sealed(sealed) => (ReplicaState::Sealed, sealed.seal.length),
            State::Unchecked => (ReplicaState::Unchecked, self.length()),
            State::Damaged(_) => (ReplicaState::Damaged, 0),
            State::Gone => (ReplicaState::Gone, 0),
        };
        if let State::Sealed(sealed) = &state
            && sealed.damage.is_none()
        {
            let _ = self.digest.set(sealed.seal.blake3);
        }
        *guard = state;
        self.length.store(length, Ordering::Release);
        self.phase.store(phase as u8, Ordering::Release);
    }

    /// Returns the chain that appends now.
    pub(super) fn writer(&self) -> Option<Arc<Writer>> {
        self.writer.lock().clone()
    }

    /// Makes `upstream` the writer, unless there is one.
    pub(super) fn take_writer(self: &Arc<Self>, upstream: Weak<dyn Upstream>) -> Result<Appender> {
        let mut slot = self.writer.lock();
        if slot.is_some() {
            return Err(ErrorCode::ChunkBusy.because(format!("chunk {}", self.chunk)));
        }
        let tail = match &*self.lock() {
            State::Open(log) if !log.sealing => log.tail,
            other => return Err(other.rejection(self.chunk)),
        };
        let writer = Arc::new(Writer { upstream });
        *slot = Some(writer.clone());
        drop(slot);
        Ok(Appender {
            replica: self.clone(),
            tail,
            writer,
            may_journal: true,
            allocation: Allocation::new(&self.dir),
            lacks_log_room: false,
            _writing: Writing::begin(&self.dir, Purpose::Chain),
        })
    }
}

impl Replica {
    /// Syncs an open replica and returns the synced length. A failed sync is final: the kernel may have
    /// dropped the pages, and a second call would wrongly succeed. Appends go on meanwhile.
    pub(crate) fn sync(&self) -> Result<u64> {
        let _guard = self.lock_syncs();
        let (data, sums, length, named) = match &*self.lock() {
            State::Open(log) if log.synced == log.tail.length() && log.named => return Ok(log.synced),
            State::Open(log) => {
                let data = (log.unjournaled > log.synced || !log.named).then(|| log.data.clone());
                (data, log.sums.clone(), log.tail.length(), log.named)
            }
            State::Sealed(sealed) => return Ok(sealed.seal.length),
            other => return Err(other.rejection(self.chunk)),
        };
        // Without the lock: readers must not wait for the disk.
        let dir = &self.dir;
        let data_synced = data.map_or(Ok(()), |data| {
            // So that the disk writes both files at the same time.
            sums.start_writeback(0, 0);
            dir.sync_file(&*data)
        });
        let mut done = data_synced.and_then(|()| dir.sync_file(&*sums));
        if done.is_ok() && !named {
            done = dir.sync_names(&dir.subdirectory(self.chunk));
        }
        done = done.and_then(|()| dir.check_not_fenced());
        let mut state = self.lock();
        if let Err(error) = done {
            self.fail_sync(&mut state, &error);
            return Err(error);
        }
        match &mut *state {
            State::Open(log) => {
                log.prewritten.note_sync(length.saturating_sub(log.synced));
                log.synced = log.synced.max(length);
                log.named = true;
            }
            State::Sealed(_) => {}
            other => return Err(other.rejection(self.chunk)),
        }
        Ok(length)
    }

    /// Replaces the checksum file by a file with one record a block, if that `is_due`.
    fn rewrite_log(&self, is_journal: bool, is_due: impl Fn(&OpenLog) -> bool) -> Result<()> {
        // Most calls end here, and must not wait for a sync.
        if !matches!(&*self.lock(), State::Open(log) if is_due(log)) {
            return Ok(());
        }
        let _guard = self.lock_syncs();
        let mut state = self.lock();
        let log = match &mut *state {
            State::Open(log) if is_due(log) => log,
            _ => return Ok(()),
        };
        // The new file is durable at once; its records must not cover bytes that are not.
        if let Err(error) = self.dir.sync_file(&*log.data) {
            self.fail_sync(&mut state, &error);
            return Err(error);
        }
        log.rewrite(self.chunk, &self.dir, is_journal)
    }

    /// Marks the replica as bad: after a failed sync the content of the disk is unknown, and a later sync
    /// would wrongly succeed.
    pub(super) fn fail_sync(&self, state: &mut State, error: &Error) {
        if matches!(state, State::Open(_)) {
            let reason = format!("a sync failed: {error}");
            self.dir.reports().bad(self.chunk, &reason);
            self.mark_damaged(state, reason);
        }
    }

    /// Marks the replica as damaged: it only waits for being deleted, and its bytes do not count as used any
    /// more.
    pub(super) fn mark_damaged(&self, state: &mut State, reason: String) {
        self.dir.lost(self.length());
        self.set_state(state, State::Damaged(reason));
    }

    /// Ends all appending and leaves every byte in the data file, for a clean stop.
    pub(super) fn close(&self) -> Result<()> {
        self.end_appends()?;
        self.rewrite_log(false, |log| log.is_journal)
    }

    /// Ends all appending and syncs the replica.
    fn end_appends(&self) -> Result<u64> {
        if let State::Open(log) = &mut *self.lock() {
            log.sealing = true;
        }
        self.sync()
    }

    /// Ends all appending, and returns the commit records whose bytes are on disk.
    pub(super) fn end_writes(&self) -> Result<OrderResult> {
        let length = self.end_appends()?;
        match &*self.lock() {
            State::Open(log) => {
                Ok(OrderResult { is_original: log.is_original, ..log.commits.report(length) })
            }
            other => Err(other.rejection(self.chunk)),
        }
    }
}

impl State {
    /// Returns why this state accepts no append (or, when it is not open, no read).
    pub(super) fn rejection(&self, chunk: u64) -> cairn_proto::Error {
        let detail = format!("chunk {chunk}");
        match self {
            State::Open(_) | State::Sealed(_) => ErrorCode::ChunkSealed.because(detail),
            State::Unchecked => ErrorCode::Unverified.because(detail),
            State::Damaged(reason) => ErrorCode::Corrupt.because(format!("{detail}: {reason}")),
            State::Gone => ErrorCode::ChunkNotFound.because(detail),
        }
    }
}

/// How to proceed with a valid append.
#[derive(Debug)]
pub enum AppendDecision {
    /// The bytes are new.
    New {
        /// State of the chunk's end after the append.
        tail: BlockCrc,
    },
    /// The replica holds these very bytes already.
    Held,
}

/// The right to append to a replica; dropping it releases the right.
#[derive(Debug)]
pub struct Appender {
    replica: Arc<Replica>,
    tail: BlockCrc,
    writer: Arc<Writer>,
    /// False once the disk has had no room for the log, or a journal could not be started.
    may_journal: bool,
    /// The space behind the last append.
    pub(super) allocation: Allocation,
    pub(super) lacks_log_room: bool,
    _writing: Writing,
}

impl Appender {
    /// The replica.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Returns the offset at which the next append starts.
    pub fn length(&self) -> u64 {
        self.tail.length()
    }

    /// Verifies an append against its checksums and the replica's end, before it is forwarded or written.
    pub fn admit(&self, append: &Append, data: &[u8]) -> Result<AppendDecision> {
        let Append { offset, crcs, commits } = append;
        let offset = *offset;
        let chunk = self.replica.chunk;
        let end = offset.checked_add(data.len() as u64).filter(|&end| end <= MAX_CHUNK_SIZE);
        let Some(end) = end else {
            return Err(
                ErrorCode::TooLarge.because(format!("chunk {chunk}: append of {} at {offset}", data.len()))
            );
        };
        if offset == self.length() {
            let mut tail = self.tail;
            if tail.append(data) != *crcs {
                return Err(
                    ErrorCode::Corrupt.because(format!("chunk {chunk}: append at {offset} as received"))
                );
            }
            return Ok(AppendDecision::New { tail });
        }
        if end <= self.length() && commits.is_empty() && self.replica.holds(offset, crcs, data)? {
            return Ok(AppendDecision::Held);
        }
        let length = self.length();
        Err(ErrorCode::OffsetMismatch.because(format!("chunk {chunk}: append at {offset}, length {length}")))
    }

    /// Writes an admitted append: first the bytes, then the records that cover them, with the commits that name them.
    pub fn write(
        &mut self,
        tail: BlockCrc,
        crcs: &[u32],
        commits: Vec<CommitRecord>,
        data: &Bytes,
    ) -> Result<()> {
        let replica = self.replica.clone();
        let (chunk, dir) = (replica.chunk, &replica.dir);
        if data.is_empty() {
            return Ok(());
        }
        self.start_journal(data.len() as u64)?;
        let mut state = replica.lock();
        let log = match &mut *state {
            State::Open(log) if !log.sealing && log.tail == self.tail => log,
            other => return Err(other.rejection(chunk)),
        };
        log.commits.check(chunk, &commits)?;
        let (before, after) = (self.tail.length(), tail.length());
        dir.record_client_io();
        dir.check_usable()?;
        if self.allocation.bytes() < after - before {
            self.allocation.grow(&*log.data, before, (after - before, ALLOCATED_AHEAD), Claim::Client)?;
        }
        self.lacks_log_room |= !log.allocate_log(dir);
        self.may_journal &= !self.lacks_log_room;
        let first = before / BLOCK_SIZE as u64;
        let mut records = Vec::with_capacity(crcs.len() * RECORD);
        let is_journaled = self.may_journal && log.is_journal && log.suits_journal(data.len() as u64);
        if is_journaled {
            // First, so that the next append overwrites its head if this one fails.
            journal::encode(&mut records, chunk, before, data);
        }
        for (block, &crc) in (first..).zip(crcs) {
            let length = (after - block * BLOCK_SIZE as u64).min(BLOCK_SIZE as u64);
            let record = Record { block: block as u32, length: length as u32, crc };
            records.extend_from_slice(&record.encode(chunk));
        }
        commits.iter().for_each(|commit| records.extend_from_slice(&commits::encode(commit, chunk)));
        let at = HEADER as u64 + log.records * RECORD as u64;
        let log_end = at + records.len() as u64;
        let put = dir
            .write_shared_at(&*log.data, data, before)
            .and_then(|()| dir.write_at(&*log.sums, &records, at))
            .and_then(|()| {
                let data = (!is_journaled).then_some((&*log.data, after, before + self.allocation.bytes()));
                unless_full(log.prewritten.extend(dir, data, (&*log.sums, log_end)))
            });
        if let Err(error) = put {
            // Bytes past the end belong to no append; a full disk gets their space back at once.
            log.free_unwritten();
            self.allocation.shrink(u64::MAX);
            return Err(error);
        }
        log.records += (records.len() / RECORD) as u64;
        commits.into_iter().for_each(|commit| log.commits.add(commit));
        log.crcs.truncate(first as usize);
        log.crcs.extend_from_slice(crcs);
        log.tail = tail;
        log.hash.append(before, data, Instant::now());
        if !is_journaled {
            log.unjournaled = after;
        }
        self.tail = tail;
        dir.gained(data.len() as u64);
        self.allocation.shrink(data.len() as u64);
        replica.length.store(after, Ordering::Release);
        let file = log.data.clone();
        drop(state);
        write_behind(&*file, before..after);
        let rewritten = replica.rewrite_log(is_journaled, |log| !log.sealing && log.is_long());
        if replica.phase() == ReplicaState::Open { unless_full(rewritten) } else { rewritten }
    }

    /// Makes the log a journal, if an append of `bytes` suits one.
    fn start_journal(&mut self, bytes: u64) -> Result<()> {
        // A seal writes a file of its own.
        let is_due = |log: &OpenLog| !log.sealing && !log.is_journal && log.suits_journal(bytes);
        if self.may_journal
            && let Err(error) = self.replica.rewrite_log(true, is_due)
        {
            if self.replica.phase() != ReplicaState::Open || self.replica.dir.is_fenced() {
                return Err(error);
            }
            // The old log is still in its place.
            tracing::info!(chunk = self.replica.chunk, %error, "no journal started; syncing both files instead");
            self.may_journal = false;
        }
        Ok(())
    }

    /// Syncs everything appended so far and returns the synced length.
    pub fn sync(&mut self) -> Result<u64> {
        self.replica.sync()
    }
}

impl Drop for Appender {
    fn drop(&mut self) {
        let mut slot = self.replica.writer.lock();
        if slot.as_ref().is_some_and(|writer| Arc::ptr_eq(writer, &self.writer)) {
            *slot = None;
        }
    }
}

/// Ignores a full disk in work that only saves time: an append within its grant must not fail for that.
fn unless_full(result: Result<()>) -> Result<()> {
    result.or_else(|error| if error.code == ErrorCode::DiskFull { Ok(()) } else { Err(error) })
}

/// Returns whether an error shows that the replica is damaged; a full disk, for example, does not.
pub(crate) fn is_damage(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::Corrupt | ErrorCode::DiskFailed)
}
