//! The Raft log on disk: segments of framed records, one writer, one fsync for many appends.
//!
//! This module is independent of the Raft library: a record is an index, a term and opaque bytes.
//! `docs/internals/formats/raft-log.md` describes the files. Callers may rely on these guarantees:
//!
//! - an appended record is readable at once, and on disk when its callback runs;
//! - writes happen in the order of the calls, those of votes included;
//! - after a write has failed, nothing is written any more: every later call fails;
//! - a record that was on disk once and is damaged now is an error, never a shorter log.
//!
//! The log may be as large as the store. So only the newest segments are verified at start and have their offsets in
//! memory. An *old* one is scanned when it is read, and its damage is found then.

mod hard_state;
mod record;
mod recover;
mod segment;
pub(crate) mod version;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use bytes::Bytes;
use cairn_host::disk::{Disk, SharedDisk};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

pub use hard_state::HardState;
pub use record::{Position, Record};
pub use recover::LogError;

use segment::Segment;
use writer::{Command, Writer};

/// Size of the newest segments, whose offsets are in memory.
const INDEXED_BYTES: u32 = 64 << 20;
/// Number of old segments whose offsets stay in memory after a scan: one for each member that catches up.
const SCANS: usize = 4;

/// Called once, when the result of an operation is on disk or the operation has failed.
pub type Flushed = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Sizes of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// Size of one segment file in bytes. The file is filled with zeros before its first use.
    pub segment_bytes: u32,
    /// Bytes of recent records kept in memory for replication and apply.
    pub recent_bytes: usize,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions { segment_bytes: 32 << 20, recent_bytes: 32 << 20 }
    }
}

/// A handle on the log; clones share it. The writer stops when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Log(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    writing: Writing,
    record_limit: usize,
    disk: SharedDisk,
}

/// Where the writer runs.
enum Writing {
    /// In a thread of its own: callers continue while the disk works.
    Thread { commands: Sender<Command>, thread: Mutex<Option<JoinHandle<()>>> },
    /// In the caller, before the call returns, on a disk that does not block. `None` after a failed write.
    InPlace(Mutex<Option<Writer>>),
}

impl std::fmt::Debug for Writing {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Writing::Thread { .. } => "Thread",
            Writing::InPlace(_) => "InPlace",
        })
    }
}

impl Writing {
    fn start(writer: Writer, in_place: bool) -> io::Result<Writing> {
        if in_place {
            return Ok(Writing::InPlace(Mutex::new(Some(writer))));
        }
        let (commands, queue) = channel();
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(move || writer.run(queue))?;
        Ok(Writing::Thread { commands, thread: Mutex::new(Some(thread)) })
    }

    /// Passes `command` to the writer. The lock of the state is released only once the command is in the
    /// queue, so that the queue has the order of the state changes.
    fn enqueue(&self, state: MutexGuard<'_, State>, command: Command) -> io::Result<()> {
        let ended = || io::Error::other("the log is closed, or a write failed");
        match self {
            Writing::Thread { commands, .. } => commands.send(command).map_err(|_| ended()),
            Writing::InPlace(writer) => {
                let mut writer = writer.lock();
                drop(state);
                if writer.as_mut().ok_or_else(ended)?.perform(command).is_err() {
                    *writer = None;
                }
                Ok(())
            }
        }
    }

    fn end(&self, hard_state: HardState) {
        match self {
            Writing::Thread { commands, thread } => {
                // The writer may have stopped after a failed write.
                let _ = commands.send(Command::Stop { hard_state });
                let thread = thread.lock().take();
                if thread.is_some_and(|thread| thread.join().is_err()) {
                    tracing::error!("the log's writer thread panicked");
                }
            }
            Writing::InPlace(writer) => {
                if let Some(mut writer) = writer.lock().take() {
                    // The writer logs the error itself if it cannot save the hard state.
                    let _ = writer.perform(Command::Stop { hard_state });
                }
            }
        }
    }
}

impl Handle {
    fn close(&self) {
        let hard_state = self.shared.lock().hard_state();
        self.writing.end(hard_state);
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

/// State shared by the callers and the writer thread.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Number of times that the writer's thread began or ended an operation: odd during an operation. Outside of the
    /// state, whose lock the caller still holds when it wakes the writer.
    steps: AtomicU64,
    appended: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The newest records, without gaps, including all that are not on disk yet.
    recent: VecDeque<Record>,
    recent_bytes: usize,
    recent_limit: usize,
    /// Records below this index are on disk.
    flushed: u64,
    /// Number of truncations that are not done yet: until then, a segment may still hold a replaced record.
    truncating: usize,
    /// Segments by their first index.
    segments: BTreeMap<u64, Arc<Segment>>,
    /// Number of the newest segments that are not old.
    indexed: usize,
    /// Old segments that were read lately, each with the result of its scan.
    scans: VecDeque<(Arc<Segment>, Arc<Segment>)>,
    /// The end of the last old segment that could not be scanned or read.
    damaged_until: u64,
    vote: Option<Bytes>,
    purged: Option<Position>,
    committed: Option<Position>,
    last: Option<Position>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns `segment` with its offsets.
    fn readable(&self, segment: Arc<Segment>) -> io::Result<Arc<Segment>> {
        if !segment.is_old() {
            return Ok(segment);
        }
        let state = self.lock();
        if let Some(scanned) = state.scan_of(&segment) {
            return Ok(scanned.clone());
        }
        let kept = state.first();
        drop(state);
        let scanned = recover::scan_old(&segment, kept).inspect_err(|_| self.note_damage(&segment))?;
        let scans = &mut self.lock().scans;
        scans.truncate(SCANS - 1);
        scans.push_front((segment, scanned.clone()));
        Ok(scanned)
    }

    /// Records that an old segment cannot be read. That can also show after its scan, which stays cached for as long as
    /// the leader tries to reach an absent member.
    fn note_damage(&self, segment: &Segment) {
        if segment.is_old() {
            let mut state = self.lock();
            state.damaged_until = state.damaged_until.max(segment.next());
        }
    }

    fn count_step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl State {
    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    fn first(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// Returns the hard state after all operations requested so far. A committed position past the last
    /// record (while a snapshot is being installed) is not a promise about this log, and is left out.
    fn hard_state(&self) -> HardState {
        let committed = self.committed.filter(|&committed| Some(committed) <= self.last);
        HardState { vote: self.vote.clone(), purged: self.purged, committed }
    }

    fn add_segment(&mut self, segment: Arc<Segment>) {
        self.segments.insert(segment.first, segment);
        if let Some(full) = self.segments.values_mut().nth_back(self.indexed) {
            *full = Arc::new(full.without_offsets(Some(full.next())));
        }
    }

    fn segment_of(&self, index: u64) -> Option<&Arc<Segment>> {
        self.segments.range(..=index).next_back().map(|(_, segment)| segment)
    }

    fn scan_of(&self, segment: &Arc<Segment>) -> Option<&Arc<Segment>> {
        self.scans.iter().find(|(old, _)| Arc::ptr_eq(old, segment)).map(|(_, scanned)| scanned)
    }

    /// Closes the files of scanned segments that were removed.
    fn drop_scans(&mut self) {
        self.scans.retain(|(old, _)| self.segments.contains_key(&old.first));
    }

    /// Evicts records that are on disk until the rest fits the limit.
    fn evict(&mut self) {
        while self.recent_bytes > self.recent_limit && self.truncating == 0 {
            match self.recent.front() {
                Some(front) if front.at.index < self.flushed => {
                    self.recent_bytes -= front.payload.len();
                    self.recent.pop_front();
                }
                _ => break,
            }
        }
    }

    fn keep_recent(&mut self, keep: impl Fn(u64) -> bool) {
        self.recent.retain(|record| keep(record.at.index));
        self.recent_bytes = self.recent.iter().map(|record| record.payload.len()).sum();
    }
}

impl Log {
    /// Whether a log was ever created in `dir`.
    pub fn exists(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        hard_state::exist(disk, dir)
    }

    /// Opens and recovers the log in `dir`, or creates it if there is none. On a disk that does not block,
    /// every call writes and runs its callback before it returns; the callback must not call the log.
    pub fn open(dir: &Path, options: LogOptions, disk: SharedDisk) -> Result<Log, LogError> {
        let indexed = (INDEXED_BYTES / options.segment_bytes).max(2);
        Log::open_with(dir, options, disk, indexed as usize)
    }

    fn open_with(dir: &Path, options: LogOptions, disk: SharedDisk, indexed: usize) -> Result<Log, LogError> {
        let recovered = recover::open(&*disk, dir, indexed)?;
        let flushed = recovered.last.map_or(0, |last| last.index + 1);
        let state = State {
            flushed,
            indexed,
            recent_limit: options.recent_bytes,
            segments: recovered.segments,
            vote: recovered.hard_state.vote,
            purged: recovered.hard_state.purged,
            committed: recovered.hard_state.committed.min(recovered.last),
            last: recovered.last,
            ..State::default()
        };
        let shared =
            Arc::new(Shared { state: Mutex::new(state), steps: AtomicU64::new(0), appended: Notify::new() });
        let in_place = !disk.blocks();
        let writer = Writer::new(disk.clone(), dir, options.segment_bytes, shared.clone(), recovered.tail);
        let writing = Writing::start(writer, in_place)?;
        let record_limit = options.segment_bytes as usize - segment::HEADER - record::HEAD;
        Ok(Log(Arc::new(Handle { shared, writing, record_limit, disk })))
    }

    /// Returns the disk that holds the log.
    pub fn disk(&self) -> &SharedDisk {
        &self.0.disk
    }

    /// Returns the position of the last record, which may be purged.
    pub fn last(&self) -> Option<Position> {
        self.0.shared.lock().last
    }

    /// Returns the number of the operation that the writer's thread executes, or `None` if it is idle.
    pub fn under_way(&self) -> Option<u64> {
        let steps = self.0.shared.steps.load(Ordering::Relaxed);
        (steps % 2 == 1).then_some(steps)
    }

    /// Returns the size of all segment files in bytes.
    pub fn bytes(&self) -> u64 {
        self.0.shared.lock().segments.values().map(|segment| segment.size() as u64).sum()
    }

    /// Returns the first index and the size in bytes of each segment, in order.
    pub fn segments(&self) -> Vec<(u64, u64)> {
        self.0.shared.lock().segments.values().map(|segment| (segment.first, segment.size() as u64)).collect()
    }

    /// Whether record `index` is in an old segment: a read from there on may have to scan a whole one.
    pub fn is_old(&self, index: u64) -> bool {
        self.0.shared.lock().segment_of(index).is_some_and(|segment| segment.is_old())
    }

    /// Returns the index after the last old segment that could not be read; 0 if there is none.
    pub fn damaged_until(&self) -> u64 {
        self.0.shared.lock().damaged_until
    }

    /// Returns the position of record `index`, if the log holds it. Scans an old segment only if a term ends in it.
    pub fn position_of(&self, index: u64) -> io::Result<Option<Position>> {
        let state = self.0.shared.lock();
        let old = state.segment_of(index).filter(|segment| segment.is_old() && index >= state.first());
        let both = old.and_then(|old| Some((old.clone(), state.segments.get(&old.next())?.clone())));
        drop(state);
        if let Some((old, following)) = both
            && let Some(term) = old.first_term()?
            && following.first_term()? == Some(term)
        {
            return Ok(Some(Position { index, term }));
        }
        Ok(self.read(index..index + 1, 0)?.first().map(|record| record.at))
    }

    /// Returns the position up to which all records are purged.
    pub fn purged(&self) -> Option<Position> {
        self.0.shared.lock().purged
    }

    /// Returns the last saved vote.
    pub fn vote(&self) -> Option<Bytes> {
        self.0.shared.lock().vote.clone()
    }

    /// Returns the last position known to be committed. After a crash, later records may be committed, too.
    pub fn committed(&self) -> Option<Position> {
        self.0.shared.lock().committed
    }

    /// Records the last committed position. It reaches the disk with the next vote or purge, or on close.
    pub fn note_committed(&self, committed: Option<Position>) {
        self.0.shared.lock().committed = committed;
    }

    /// Appends records, which must continue the log.
    pub fn append(&self, records: Vec<Record>, flushed: Flushed) -> io::Result<()> {
        let mut state = self.0.shared.lock();
        for (next, record) in (state.next()..).zip(&records) {
            if record.at.index != next || record.payload.len() > self.0.record_limit {
                let what = format!(
                    "log record {} of {} bytes cannot follow record {:?}",
                    record.at.index,
                    record.payload.len(),
                    state.last
                );
                return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
            }
        }
        let Some(last) = records.last() else {
            drop(state);
            flushed(Ok(()));
            return Ok(());
        };
        state.last = Some(last.at);
        state.recent_bytes += records.iter().map(|record| record.payload.len()).sum::<usize>();
        state.recent.extend(records.iter().cloned());
        let queued = self.0.writing.enqueue(state, Command::Append { records, flushed });
        self.0.shared.appended.notify_waiters();
        queued
    }

    /// Waits until the log reaches this index, on disk or not.
    pub async fn until_appended(&self, index: u64) {
        loop {
            let appended = self.0.shared.appended.notified();
            if self.last().is_some_and(|last| last.index >= index) {
                return;
            }
            appended.await;
        }
    }

    /// Removes every record after `keep`.
    pub fn truncate(&self, keep: Option<Position>, done: Flushed) -> io::Result<()> {
        let mut state = self.0.shared.lock();
        let next = keep.map_or(0, |keep| keep.index + 1);
        state.keep_recent(|index| index < next);
        state.last = keep.max(state.purged);
        state.truncating += 1;
        self.0.writing.enqueue(state, Command::Truncate { next, done })
    }

    /// Removes every record up to `upto`, which may lie beyond the last one.
    pub fn purge(&self, upto: Position, done: Flushed) -> io::Result<()> {
        let mut state = self.0.shared.lock();
        if state.purged >= Some(upto) {
            drop(state);
            done(Ok(()));
            return Ok(());
        }
        state.keep_recent(|index| index > upto.index);
        state.purged = Some(upto);
        if state.last.is_none_or(|last| last.index < upto.index) {
            state.last = Some(upto);
        }
        let hard_state = state.hard_state();
        self.0.writing.enqueue(state, Command::Purge { hard_state, done })
    }

    /// Saves the vote, after all operations requested earlier.
    pub fn save_vote(&self, vote: Bytes, done: Flushed) -> io::Result<()> {
        let mut state = self.0.shared.lock();
        state.vote = Some(vote);
        let hard_state = state.hard_state();
        self.0.writing.enqueue(state, Command::SaveMarks { hard_state, done })
    }

    /// Returns the records of `range` that the log holds: at least one, but not more than about `max_bytes`.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Record>> {
        let state = self.0.shared.lock();
        let end = range.end.min(state.next());
        let mut index = range.start.max(state.first());
        let recent_first = state.recent.front().map_or(u64::MAX, |front| front.at.index);
        let mut records: Vec<Record> = Vec::new();
        let mut bytes = 0;
        // Segments are read without the lock; a removed one stays readable while a reader holds it.
        let segments: Vec<Arc<Segment>> = match index < end.min(recent_first) {
            true => {
                let from = state.segments.range(..=index).next_back().map_or(index, |(&first, _)| first);
                state
                    .segments
                    .range(from..end.min(recent_first))
                    .map(|(_, segment)| segment.clone())
                    .collect()
            }
            false => Vec::new(),
        };
        let skip = index.max(recent_first).saturating_sub(recent_first);
        let recent: Vec<Record> = match recent_first < end {
            true => state
                .recent
                .iter()
                .skip(skip as usize)
                .take_while(|record| record.at.index < end && within(&mut bytes, record, max_bytes))
                .cloned()
                .collect(),
            false => Vec::new(),
        };
        drop(state);
        let mut bytes = 0;
        for segment in segments {
            let readable = self.0.shared.readable(segment.clone())?;
            while index < end.min(recent_first) {
                match readable.read(index).inspect_err(|_| self.0.shared.note_damage(&segment))? {
                    Some(record) if within(&mut bytes, &record, max_bytes) => records.push(record),
                    Some(_) => return Ok(records),
                    None => break,
                }
                index += 1;
            }
        }
        if index < end.min(recent_first) {
            let what = format!("log record {index} is missing");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        records.extend(recent.into_iter().take_while(|record| within(&mut bytes, record, max_bytes)));
        Ok(records)
    }

    /// Completes all requested operations, saves the hard state and stops the writer. Later calls fail.
    pub fn close(&self) {
        self.0.close();
    }
}

/// Adds the size of `record` to `bytes` and returns whether it still fits; the first record always does.
fn within(bytes: &mut usize, record: &Record, max_bytes: usize) -> bool {
    let first = *bytes == 0;
    *bytes += record.payload.len() + record::HEAD;
    first || *bytes <= max_bytes
}
