//! The acknowledged changes that the namenodes have not applied, in memory that outlives the process.
//!
//! A change is logged under the lock that orders it, before it is acknowledged. A mutation that stores changes is logged
//! before it is sent, and its outcome releases them before the namenodes may forget that outcome. So a successor can tell of
//! each change whether it was applied (`docs/internals/protocols/successors.md`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use cairn_proto::checksum::crc32c;
use cairn_proto::fs;
use parking_lot::Mutex;
use prost::Message;

use super::arena::{
    Arena, Found, HEADER_BYTES, PENDING, PREFIX_BYTES, Position, SEGMENTS, SharedMemory, Slot, UNANSWERED,
};
use super::records::{Body, Operation, Record, Sent, Settled, Write, result_of};
use super::request::{Purpose, Request};

/// Number of segments in use at which all files are committed, at which writers wait, and at which delegated operations wait.
/// The rest is for the records of commits, which cannot wait.
const COMMIT_SEGMENTS: usize = 24;
const WRITE_SEGMENTS: usize = 48;
const OPERATION_SEGMENTS: usize = 52;
/// Room for the description of a write, which is known only after its bytes are copied.
const WRITE_DESCRIPTION_BYTES: usize = 111;
/// Number of sweeps after which an inherited result is dropped: its request was answered just before the crash.
const RESULT_SWEEPS: u32 = 120;

/// The log of one mount.
pub struct ReplayLog {
    memory: Arc<dyn SharedMemory>,
    max_write: usize,
    state: Mutex<State>,
}

struct State {
    arena: Arena,
    session: u64,
    last_stamp: u64,
    /// The writes of each file and their settled ranges, with their stamps. They are released from the front only, so the
    /// rest always leads to the latest content.
    files: BTreeMap<u64, VecDeque<(u64, Position)>>,
    /// By stamp.
    operations: BTreeMap<u64, Position>,
    /// By session and sequence number.
    sent: BTreeMap<(u64, u64), (Position, Purpose)>,
    requests: BTreeMap<u64, Unanswered>,
    /// Number of sweeps since the log serves requests; `None` before, as during a replay.
    sweeps: Option<u32>,
}

#[derive(Default)]
struct Unanswered {
    records: Vec<Position>,
    /// The result of the change that a predecessor has made.
    inherited: Option<u64>,
    /// This process has received the request.
    has_begun: bool,
}

/// What is left to store.
pub(crate) struct Backlog {
    /// In order, each with the place of its data.
    pub(crate) records: Vec<(Record, Range<usize>)>,
    /// No record is missing or damaged.
    pub(crate) is_complete: bool,
}

/// Bytes that are copied into the log, and do not count yet.
pub(crate) struct StagedWrite {
    log: Arc<ReplayLog>,
    slot: Option<Slot>,
    checksum: u32,
    /// The log is so full that all files should be committed.
    pub(crate) needs_commits: bool,
}

impl Drop for StagedWrite {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            self.log.state.lock().arena.free(slot.at);
        }
    }
}

/// Returns the records in order, and whether all can be decoded.
fn decode(found: Vec<Found>) -> (Vec<(Record, Found)>, bool) {
    let count = found.len();
    let decode = |found: Found| {
        let record = Record::decode_length_delimited(&found.description[..]).ok()?;
        (record.body.is_some() || found.reasons & PENDING == 0).then_some((record, found))
    };
    let mut records: Vec<_> = found.into_iter().filter_map(decode).collect();
    records.sort_unstable_by_key(|(record, _)| record.stamp);
    let is_complete = records.len() == count;
    (records, is_complete)
}

impl ReplayLog {
    /// The size of memory with which large writes go at full speed.
    pub const BYTES: usize = PREFIX_BYTES + SEGMENTS * ((4 << 20) + (8 << 10));
    /// The smallest size of memory.
    pub const MIN_BYTES: usize = 256 << 10;

    /// Opens the log that a predecessor has left in this memory, or an empty one in new memory.
    pub fn open(memory: Arc<dyn SharedMemory>) -> Arc<ReplayLog> {
        assert!(memory.size() >= ReplayLog::MIN_BYTES);
        let (arena, found) = Arena::open(Arc::clone(&memory));
        let max_write = arena.segment_bytes() - HEADER_BYTES - WRITE_DESCRIPTION_BYTES - 1;
        let (files, operations, sent, requests) = Default::default();
        let mut state =
            State { arena, session: 0, last_stamp: 0, files, operations, sent, requests, sweeps: None };
        for (record, Found { slot, reasons, .. }) in decode(found).0 {
            (state.last_stamp, state.session) =
                (record.stamp, if reasons & PENDING != 0 { record.session } else { state.session });
            let unanswered = match &record.body {
                Some(Body::Sent(sent)) => {
                    sent.parts.iter().map(|part| part.request).chain([record.request]).collect()
                }
                _ => Vec::from_iter((reasons & UNANSWERED != 0).then_some(record.request)),
            };
            for request in unanswered.into_iter().filter_map(stored_request) {
                state.requests.entry(request).or_default();
            }
            state.index(record, Some(slot.at), reasons);
        }
        Arc::new(ReplayLog { memory, max_write, state: Mutex::new(state) })
    }

    /// Names the session of the changes from now on.
    pub(crate) fn set_session(&self, session: u64) {
        self.state.lock().session = session;
    }

    /// Returns the session of the latest record, which a successor has to take over after a replay.
    pub fn session(&self) -> Option<u64> {
        Some(self.state.lock().session).filter(|&session| session != 0)
    }

    /// Returns the sequence numbers of the session's mutations whose outcome is not known.
    pub(crate) fn in_doubt(&self, session: u64) -> Vec<u64> {
        self.state.lock().sent.range((session, 0)..=(session, u64::MAX)).map(|((_, seq), _)| *seq).collect()
    }

    /// Returns the maximum length of one write.
    pub(crate) fn max_write(&self) -> usize {
        self.max_write
    }

    /// Returns whether delegated operations have to wait for room.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().arena.used() >= OPERATION_SEGMENTS
    }

    /// Copies the bytes of a write. `None`: there is no room until files are committed.
    pub(crate) fn stage(self: &Arc<Self>, data: &[u8]) -> Option<StagedWrite> {
        let mut state = self.state.lock();
        let before = state.arena.used();
        let slot = state.arena.allocate(WRITE_DESCRIPTION_BYTES, data.len(), WRITE_SEGMENTS)?;
        let needs_commits = state.arena.used() > before.max(COMMIT_SEGMENTS);
        // Writers copy in parallel.
        drop(state);
        let checksum = crc32c(data);
        self.memory.write(slot.data().start, data);
        Some(StagedWrite { log: Arc::clone(self), slot: Some(slot), checksum, needs_commits })
    }

    /// Logs a change of content, and returns its stamp. `request`: the one that it completes.
    pub(crate) fn write(&self, write: Write, mut bytes: Option<StagedWrite>, request: Option<u64>) -> u64 {
        let data = bytes.as_mut().and_then(|bytes| Some((bytes.slot.take()?, bytes.checksum)));
        let result = if write.truncates { write.inode } else { write.offset };
        self.state.lock().add(Some(Body::Write(write)), (request, result), data)
    }

    /// Releases the writes to a file before the one with this stamp: they are committed, overwritten or lost.
    pub(crate) fn release_writes(&self, inode: u64, before: u64) {
        let State { arena, files, .. } = &mut *self.state.lock();
        let Some(records) = files.get_mut(&inode) else { return };
        let count = records.partition_point(|(stamp, _)| *stamp < before);
        records.drain(..count).for_each(|(_, position)| arena.release(position, PENDING));
        if records.is_empty() {
            files.remove(&inode);
        }
    }

    /// Logs a delegated operation, and returns its stamp.
    pub(crate) fn operation(&self, operation: Operation, request: Option<u64>) -> u64 {
        // A create that truncates an existing file needs its inode, too.
        let inode = match (operation.op.inode, &operation.subjects[..]) {
            (0, &[changed]) => changed,
            (created, _) => created,
        };
        let result = (request, inode);
        self.state.lock().add(Some(Body::Operation(Box::new(operation))), result, None)
    }

    /// Releases a delegated operation whose loss is recorded.
    pub(crate) fn release_operation(&self, stamp: u64) {
        self.state.lock().release_operation(stamp);
    }

    /// Logs a mutation that is about to be sent.
    pub(crate) fn sending(&self, seq: u64, Purpose { request, done, parts }: Purpose) {
        self.state.lock().add(Some(Body::Sent(Sent { seq, parts })), (request, done), None);
    }

    /// Releases a mutation, and what it has stored according to its outcome. A successor may repeat this.
    pub(crate) fn finish(&self, session: u64, seq: u64, outcome: Option<&fs::outcome::Result>) {
        let mut state = self.state.lock();
        let Some((position, Purpose { request, done, parts })) = state.sent.remove(&(session, seq)) else {
            return;
        };
        if let Some(outcome) = outcome {
            for part in parts.into_iter().filter(|part| matches!(part.result(outcome), Some(Ok(_)))) {
                state.add_result(stored_request(part.request), 0);
                match part.writes {
                    Some(ranges) => state.settle(ranges),
                    None => state.release_operation(part.operation),
                }
            }
            if let Some(Ok(result)) = result_of(outcome) {
                state.add_result(request, done + result);
            }
        }
        state.arena.release(position, PENDING);
    }

    /// Begins a request, whose number is not 0 and is never used for another.
    pub(crate) fn begin_request(self: &Arc<Self>, number: u64) -> Request {
        let mut state = self.state.lock();
        state.sweeps.get_or_insert(0);
        state.requests.entry(number).or_default().has_begun = true;
        Request { log: Arc::clone(self), number }
    }

    pub(super) fn end_request(&self, number: u64) {
        let mut state = self.state.lock();
        for position in state.requests.remove(&number).unwrap_or_default().records {
            state.arena.release(position, UNANSWERED);
        }
    }

    /// Returns, once, the result of the change that a predecessor has made for a request.
    pub(crate) fn take_result(&self, request: u64) -> Option<u64> {
        self.state.lock().requests.get_mut(&request)?.inherited.take()
    }

    /// Returns whether [`ReplayLog::take_result`] has a result.
    pub(crate) fn has_result(&self, request: u64) -> bool {
        self.state.lock().requests.get(&request).is_some_and(|request| request.inherited.is_some())
    }

    /// Frees what has not been needed for many calls.
    pub(crate) fn sweep(&self) {
        let State { arena, requests, sweeps, .. } = &mut *self.state.lock();
        arena.sweep();
        let Some(sweeps) = sweeps else { return };
        *sweeps = sweeps.saturating_add(1);
        if *sweeps == RESULT_SWEEPS {
            let unclaimed = requests.extract_if(.., |_, request| !request.has_begun);
            unclaimed
                .flat_map(|(_, request)| request.records)
                .for_each(|position| arena.release(position, UNANSWERED));
        }
    }

    /// Reads and verifies the records that are left to store.
    pub(crate) fn backlog(&self) -> Backlog {
        let (found, is_intact) = self.state.lock().arena.scan();
        let (records, is_known) = decode(found);
        let pending = records.into_iter().filter(|(_, found)| found.reasons & PENDING != 0);
        Backlog {
            records: pending.map(|(record, found)| (record, found.slot.data())).collect(),
            is_complete: is_intact && is_known,
        }
    }

    /// Copies data of the backlog.
    pub(crate) fn read(&self, at: usize, into: &mut [u8]) {
        self.memory.read(at, into);
    }

    /// Returns the first of sequence numbers that neither a session's own process nor an earlier replay has used.
    pub(crate) fn unused_seqs(&self) -> u64 {
        (1 << 62) + (u64::from(self.state.lock().arena.count_replay()) << 24)
    }

    /// Releases all writes after a replay. Moves the inherited results together: after many crashes in a row, they would
    /// otherwise occupy all segments.
    pub(crate) fn end_replay(&self) {
        let mut state = self.state.lock();
        for (_, position) in std::mem::take(&mut state.files).into_values().flatten() {
            state.arena.release(position, PENDING);
        }
        for (number, request) in std::mem::take(&mut state.requests) {
            if let Some(result) = request.inherited {
                state.requests.entry(number).or_default();
                state.add(None, (Some(number), result), None);
            }
            request.records.into_iter().for_each(|position| state.arena.release(position, UNANSWERED));
        }
    }
}

impl State {
    /// Adds a record, and returns its stamp. `data`: the slot with its bytes, and their checksum.
    fn add(
        &mut self,
        body: Option<Body>,
        (request, result): (Option<u64>, u64),
        data: Option<(Slot, u32)>,
    ) -> u64 {
        let request = request.filter(|request| self.requests.contains_key(request));
        let reasons = match body {
            None => UNANSWERED,
            Some(Body::Write(_) | Body::Operation(_)) if request.is_some() => PENDING | UNANSWERED,
            Some(_) => PENDING,
        };
        self.last_stamp += 1;
        let (request, result) = request.map_or((0, 0), |request| (request, result));
        let mut record = Record { stamp: self.last_stamp, session: self.session, request, result, body };
        let position = match data {
            Some((slot, checksum)) => {
                self.arena.publish(slot, &describe_write(&mut record), checksum, reasons);
                Some(slot.at)
            }
            None => self.arena.append(&record.encode_length_delimited_to_vec(), reasons),
        };
        self.index(record, position, reasons);
        self.last_stamp
    }

    fn index(
        &mut self,
        Record { stamp, session, request, result, body }: Record,
        position: Position,
        reasons: u8,
    ) {
        if let Some(request) = self.requests.get_mut(&request).filter(|_| reasons & UNANSWERED != 0) {
            request.records.push(position);
            request.inherited = (!request.has_begun).then_some(result);
        }
        match body.filter(|_| reasons & PENDING != 0) {
            Some(Body::Write(Write { inode, .. }) | Body::Settled(Settled { inode, .. })) => {
                self.files.entry(inode).or_default().push_back((stamp, position));
            }
            Some(Body::Operation(_)) => _ = self.operations.insert(stamp, position),
            Some(Body::Sent(Sent { seq, parts })) => {
                let purpose = Purpose { request: stored_request(request), done: result, parts };
                self.sent.insert((session, seq), (position, purpose));
            }
            None => {}
        }
    }

    fn add_result(&mut self, request: Option<u64>, result: u64) {
        if request.is_some_and(|request| self.requests.contains_key(&request)) {
            self.add(None, (request, result), None);
        }
    }

    fn settle(&mut self, ranges: Settled) {
        if self.files.contains_key(&ranges.inode) {
            self.add(Some(Body::Settled(ranges)), (None, 0), None);
        }
    }

    fn release_operation(&mut self, stamp: u64) {
        if let Some(position) = self.operations.remove(&stamp) {
            self.arena.release(position, PENDING);
        }
    }
}

/// Encodes the record of a write. A tiering with very long class names is dropped, so that no write pays for its room.
fn describe_write(record: &mut Record) -> [u8; WRITE_DESCRIPTION_BYTES] {
    let mut description = [0; WRITE_DESCRIPTION_BYTES];
    if record.encode_length_delimited(&mut &mut description[..]).is_err() {
        if let Some(Body::Write(write)) = &mut record.body {
            write.tiering = None;
        }
        record.encode_length_delimited(&mut &mut description[..]).expect("every write has room");
    }
    description
}

/// Decodes the request number of a record, which stores none as 0.
fn stored_request(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tiering() -> Option<cairn_proto::fs::Tiering> {
        "3x@nvme+ssd,365d:ec-4+2@archive".parse::<crate::Policy>().unwrap().tiering()
    }

    fn logged(mut record: Record) -> Option<Body> {
        Record::decode_length_delimited(&describe_write(&mut record)[..]).unwrap().body
    }

    #[test]
    fn a_usual_write_keeps_its_tiering() {
        let large = 1 << 34;
        let write = Write {
            inode: large,
            offset: large,
            mtime_ns: i64::MAX,
            time_ns: i64::MAX,
            protection: 3,
            tiering: tiering(),
            is_delegated: true,
            truncates: false,
            user: Some(u32::MAX),
        };
        let body = Some(Body::Write(write));
        let record =
            Record { stamp: large, session: large, request: large, result: large, body: body.clone() };
        assert_eq!(logged(record), body);
    }

    #[test]
    fn the_longest_description_of_a_write_has_room() {
        let most = u64::MAX;
        let write = Write {
            inode: most,
            offset: most,
            mtime_ns: -1,
            time_ns: -1,
            protection: u32::MAX,
            tiering: tiering(),
            is_delegated: true,
            truncates: true,
            user: Some(u32::MAX),
        };
        let record = Record {
            stamp: most,
            session: most,
            request: most,
            result: most,
            body: Some(Body::Write(write)),
        };
        assert_eq!(logged(record), Some(Body::Write(Write { tiering: None, ..write })));
    }
}
