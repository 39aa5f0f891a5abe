//! Finding the replicas in a directory at the start.
//!
//! A replica exists if either of its files does. A start removes no data file and cuts none but to a valid seal: it cannot
//! tell the remains of a crash from the last copy of acknowledged bytes, and the leader can.
//!
//! Sealed chunks are trusted (they were synced before they were sealed), and their files are not read if the index has their
//! seal. Open chunks are trusted after a clean stop; after any other they are *unchecked* until the longest prefix that matches
//! their records has been found.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use cairn_host::disk::{Access, DiskFile, FileType, Handle};
use cairn_proto::checksum::{crc32c, crc32c_append};
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, Result};

use super::commits::{self, Commits};
use super::directory::Directory;
use super::format::{HEADER, Header, Kind, RECORD, Record, Refused, SEAL, Seal};
use super::open_log::{OpenLog, short_log};
use super::replica::{Replica, Sealed, State};
use super::{index, journal, rebuild};

const BLOCK: u64 = BLOCK_SIZE as u64;
/// Maximum size of a log, in bytes. A log is rewritten long before it is this long; a longer file is not this
/// store's.
const MAX_LOG: u64 = 16 << 20;
/// Number of replicas whose files take a hard disk long enough to explain the wait in the log.
const MANY_FILES: usize = 1000;

/// Loads every replica in the directory with the id `directory`. `clean`: the last stop was clean.
pub(super) fn load(dir: &Arc<Directory>, directory: &str, clean: bool) -> Result<Vec<Arc<Replica>>> {
    let tmp = dir.path().join("tmp");
    for name in dir.list(&tmp)?.iter().filter(|name| *name != index::FILE) {
        dir.remove(&tmp.join(name))?;
    }
    let mut seals = dir.index.load(dir, directory)?;
    let (mut found, mut unknown) = (Vec::with_capacity(seals.len()), Vec::new());
    for number in 0..=255u64 {
        if !clean {
            // The last process may have ended before the names that it created were synced.
            dir.sync_names(&dir.subdirectory(number))?;
        }
        let (data, sums) = list_chunks(dir, number)?;
        unknown.extend(sums.into_iter().filter(|chunk| data.binary_search(chunk).is_err()));
        for chunk in data {
            match seals.remove(&chunk) {
                Some(seal) => found.push(Arc::new(Replica::indexed(chunk, dir.clone(), seal))),
                None => unknown.push(chunk),
            }
        }
    }
    // These have lost their data file.
    dir.index.erase(dir, seals.into_keys());
    if unknown.len() >= MANY_FILES {
        let (directory, replicas) = (dir.path().display(), unknown.len());
        tracing::info!(%directory, replicas, "replicas are missing from the index; reading their files");
    }
    for chunk in unknown {
        found.push(load_and_index(dir, chunk, clean)?);
    }
    dir.index.sync(dir);
    Ok(found)
}

/// Returns the chunks that have a data file in a subdirectory, and those that have a checksum file, in order.
pub(super) fn list_chunks(dir: &Directory, number: u64) -> Result<(Vec<u64>, Vec<u64>)> {
    let subdirectory = dir.subdirectory(number);
    let (mut data, mut sums) = (Vec::new(), Vec::new());
    for name in dir.list(&subdirectory)? {
        match name.to_str().and_then(parse_name).filter(|(chunk, _)| chunk & 0xff == number) {
            Some((chunk, "data")) => data.push(chunk),
            Some((chunk, "crc")) => sums.push(chunk),
            _ => {
                let directory = subdirectory.display();
                tracing::warn!(%directory, ?name, "unknown file in the data directory; ignored")
            }
        }
    }
    data.sort_unstable();
    sums.sort_unstable();
    Ok((data, sums))
}

/// The chunk and the suffix in a file's name.
fn parse_name(name: &str) -> Option<(u64, &str)> {
    let (stem, suffix) = name.split_at_checked(16)?;
    stem.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')).then_some(())?;
    Some((u64::from_str_radix(stem, 16).ok()?, suffix.strip_prefix('.')?))
}

/// Returns whether the replica's files are known to be what it says. Looks at them if only the index has described it.
pub(super) fn confirm(replica: &Replica) -> bool {
    let (chunk, dir) = (replica.chunk(), replica.dir());
    let compare = || {
        let (seal, head) = (replica.seal_record()?, Head::read(dir, chunk).ok()?);
        let is_same = Header::decode(head.bytes.first_chunk()?, chunk).ok()?.kind == Kind::Sealed
            && seal_in(&head.bytes, head.head_length, chunk)? == seal
            && head.size == sealed_size(&seal)
            && dir.disk().look(&dir.data_path(chunk)).ok()?? == FileType::File { length: seal.length };
        is_same.then(|| replica.set_confirmed())
    };
    replica.is_confirmed() || compare().is_some()
}

/// Returns the replica that the files describe, in place of one from the index that they contradict. If they describe
/// none, the checksum file is rebuilt. If that fails, it is `indexed` itself, with its damage:
/// blocks that match their records are still served.
pub(super) fn reload(indexed: &Arc<Replica>) -> Result<Arc<Replica>> {
    let (chunk, dir) = (indexed.chunk(), indexed.dir());
    let Some(seal) = indexed.seal_record() else { return Ok(indexed.clone()) };
    dir.index.revoke(dir, chunk)?;
    let damage = match load_and_index(dir, chunk, false) {
        Ok(loaded) => match &*loaded.lock() {
            State::Damaged(reason) => reason.clone(),
            _ => return Ok(loaded.clone()),
        },
        Err(error) if error.code == ErrorCode::Io => error.detail,
        Err(error) => return Err(error),
    };
    if let Some(rebuilt) = rebuild::from_data(dir, chunk, seal) {
        return Ok(rebuilt);
    }
    indexed.record_damage(damage);
    indexed.set_confirmed();
    Ok(indexed.clone())
}

fn load_and_index(dir: &Arc<Directory>, chunk: u64, clean: bool) -> Result<Arc<Replica>> {
    let replica = load_replica(dir, chunk, clean)?;
    if let Some(seal) = replica.seal_record().filter(|_| replica.damage().is_none()) {
        dir.index.add(dir, chunk, &seal);
    }
    Ok(Arc::new(replica))
}

/// Returns the size of a sealed replica's checksum file, in bytes.
fn sealed_size(seal: &Seal) -> u64 {
    (HEADER + SEAL) as u64 + seal.blocks() * RECORD as u64
}

/// Loads one replica from its files.
pub(super) fn load_replica(dir: &Arc<Directory>, chunk: u64, clean: bool) -> Result<Replica> {
    let replica = |state, claimed| Ok(Replica::new(chunk, dir.clone(), state, claimed));
    let damaged = |reason: String| {
        tracing::error!(chunk, reason, "damaged replica");
        replica(State::Damaged(reason), 0)
    };
    let head = match Head::read(dir, chunk) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return damaged("its checksum file is missing".into());
        }
        head => dir.read_from(head, "its checksum file"),
    };
    let length = dir.read_from(dir.disk().look(&dir.data_path(chunk)), "its data file");
    let (head, data_size) = match head.and_then(|head| Ok((head, length?))) {
        // The error concerns this replica alone: the directory is in use.
        Err(error) if error.code == ErrorCode::DiskFailed && !dir.is_fenced() => {
            return damaged(error.detail);
        }
        read => read?,
    };
    let Head { sums, size, bytes: head, head_length } = head;
    let header = if head_length < HEADER {
        // Nothing follows an incomplete header: the chunk was just being created.
        Err(Refused::Damaged("the header is cut off"))
    } else {
        let mut bytes = [0; HEADER];
        bytes.copy_from_slice(&head[..HEADER]);
        Header::decode(&bytes, chunk)
    };
    let kind = match &header {
        Ok(header) => header.kind,
        // Deleting or replacing it would be a guess about data that a later version wrote.
        Err(Refused::Newer(version)) => {
            let path = dir.sums_path(chunk);
            return Err(ErrorCode::UnsupportedVersion
                .because(format!("{}: checksum file version {version}", path.display())));
        }
        // A valid seal proves which chunk it belongs to; with one, this was a sealed replica.
        Err(Refused::Damaged(_)) if seal_in(&head, head_length, chunk).is_some() => Kind::Sealed,
        Err(Refused::Damaged(reason)) => return damaged(format!("checksum file: {reason}")),
    };
    let Some(FileType::File { length: data_size }) = data_size else {
        return damaged("its data file is missing".into());
    };
    if kind == Kind::Sealed {
        let (seal, mut damage) = match (seal_in(&head, head_length, chunk), header.is_err()) {
            (Some(seal), false) => (seal, None),
            (Some(seal), true) => (seal, Some("checksum file: its header does not hold")),
            (None, _) => match seal_by_records(&*sums, size, chunk) {
                Some(seal) => (seal, Some("checksum file: the seal does not hold")),
                None => return damaged("checksum file: neither a seal nor records hold".into()),
            },
        };
        if size != sealed_size(&seal) {
            damage = damage.or(Some("checksum file: another size than its seal says"));
        }
        if data_size < seal.length {
            damage = damage.or(Some("its data file is shorter than its seal says"));
        }
        if damage.is_none() && data_size > seal.length && !dir.is_fenced() {
            let file = dir.open_writable(&dir.data_path(chunk))?;
            dir.truncate(&*file, seal.length)?;
        }
        let sealed = Sealed { damage: damage.map(str::to_owned), ..Sealed::whole(seal) };
        return replica(State::Sealed(sealed), seal.length);
    }
    let log = match read_log(&*sums, size, chunk) {
        Ok(log) => log,
        Err(reason) => return damaged(reason),
    };
    let (claimed, crcs) = log.claim();
    if dir.is_fenced() {
        // No check can follow, since that writes.
        let data = dir.read_from(dir.disk().open(&dir.data_path(chunk), Access::Read), "open")?;
        let (length, crcs) = dir.read_from(log.verify(&*data), "read")?;
        return replica(
            State::Open(OpenLog::loaded((data, sums), length, crcs, log.commits, log.slots)),
            length,
        );
    }
    if kind == Kind::Journal {
        let journaled = log.journal.last().map_or(0, |last| last.offset + last.bytes.len() as u64);
        return replica(State::Unchecked, claimed.min(data_size.max(journaled)));
    }
    if clean && log.torn == 0 && data_size >= claimed {
        let data = dir.open_writable(&dir.data_path(chunk))?;
        let sums = dir.open_writable(&dir.sums_path(chunk))?;
        release_allocation(dir, &*data)?;
        let opened = OpenLog::loaded((data, sums), claimed, crcs, log.commits, log.slots);
        return replica(State::Open(opened), claimed);
    }
    replica(State::Unchecked, claimed.min(data_size))
}

/// Frees the blocks that are allocated beyond the end of an open replica's data file. Bytes without a record stay until the
/// seal, and are not served: it may be the records that were lost.
fn release_allocation(dir: &Directory, data: &dyn DiskFile) -> Result<()> {
    dir.truncate(data, dir.read_from(data.length(), "stat")?)
}

/// The beginning of a checksum file: its header, and a seal if there is one.
struct Head {
    sums: Handle,
    size: u64,
    bytes: [u8; HEADER + SEAL],
    /// Number of those bytes that the file has.
    head_length: usize,
}

impl Head {
    fn read(dir: &Directory, chunk: u64) -> std::io::Result<Head> {
        let sums = dir.disk().open(&dir.sums_path(chunk), Access::Read)?;
        let size = sums.length()?;
        let mut bytes = [0; HEADER + SEAL];
        let head_length = (size as usize).min(bytes.len());
        sums.read_exact_at(&mut bytes[..head_length], 0)?;
        Ok(Head { sums, size, bytes, head_length })
    }
}

/// Returns the seal behind a header, if it is valid.
fn seal_in(head: &[u8; HEADER + SEAL], head_length: usize, chunk: u64) -> Option<Seal> {
    let mut bytes = [0; SEAL];
    bytes.copy_from_slice(&head[HEADER..]);
    (head_length == head.len()).then(|| Seal::decode(&bytes, chunk)).flatten()
}

/// Returns the length of a sealed chunk whose seal is damaged, from its records. The digest stays unknown.
fn seal_by_records(sums: &dyn DiskFile, size: u64, chunk: u64) -> Option<Seal> {
    let start = (HEADER + SEAL) as u64;
    if size > MAX_LOG {
        return None;
    }
    let mut bytes = vec![0; size.checked_sub(start)? as usize];
    sums.read_exact_at(&mut bytes, start).ok()?;
    let ends = (0u64..).zip(bytes.as_chunks().0).filter_map(|(place, slot)| {
        let record = Record::decode(slot, chunk)?;
        (u64::from(record.block) == place).then_some(place * BLOCK + u64::from(record.length))
    });
    ends.max().map(|length| Seal { length, blake3: [0; 32] })
}

/// The valid records of an open chunk's checksum file.
#[derive(Default)]
struct Log {
    /// By block: `(length, crc)` in order of the file.
    blocks: BTreeMap<u32, Vec<(u32, u32)>>,
    commits: Commits,
    /// Copies of appends, in order.
    journal: Vec<journal::Entry>,
    /// Number of records in the file, valid or not.
    slots: u64,
    /// Number of records that are not valid.
    torn: u64,
}

fn read_log(sums: &dyn DiskFile, size: u64, chunk: u64) -> Result<Log, String> {
    if size > MAX_LOG {
        return Err(format!("checksum file: {size} bytes are more than a log has"));
    }
    let mut bytes = vec![0; (size as usize).saturating_sub(HEADER)];
    sums.read_exact_at(&mut bytes, HEADER as u64).map_err(|error| format!("checksum file: {error}"))?;
    let mut log = Log::default();
    // Zeros at the end were written ahead of the records.
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut at = 0;
    while let Some(slot) = bytes.get(at..).filter(|_| at < end) {
        if let Some((entry, slots)) = journal::decode(slot, chunk) {
            at += slots * RECORD;
            log.slots += slots as u64;
            log.journal.push(entry);
            continue;
        }
        if let Some(commit) = commits::decode(slot, chunk) {
            at += (1 + commit.slots) * RECORD;
            log.slots += 1 + commit.slots as u64;
            match commit.record {
                Some(record) => log.commits.add(record),
                None => log.torn += 1,
            }
            continue;
        }
        let slot = &slot[..slot.len().min(RECORD)];
        at += RECORD;
        log.slots += 1;
        match slot.try_into().ok().and_then(|slot| Record::decode(slot, chunk)) {
            Some(record) => log.blocks.entry(record.block).or_default().push((record.length, record.crc)),
            None => log.torn += 1,
        }
    }
    if log.torn > 0 {
        log.commits.add_gap();
    }
    Ok(log)
}

impl Log {
    /// Returns the length and the CRCs that the records claim: the last record of each block, up to the first
    /// block that is not full.
    fn claim(&self) -> (u64, Vec<u32>) {
        let (mut length, mut crcs) = (0, Vec::new());
        for (expected, (&block, records)) in (0..).zip(&self.blocks) {
            let Some(&(held, crc)) = records.last().filter(|_| block == expected) else { break };
            length += u64::from(held);
            crcs.push(crc);
            if u64::from(held) < BLOCK {
                break;
            }
        }
        (length, crcs)
    }

    /// Returns the longest prefix of the data that matches the records.
    fn verify(&self, data: &dyn DiskFile) -> std::io::Result<(u64, Vec<u32>)> {
        let (mut length, mut crcs) = (0, Vec::new());
        let mut buffer = vec![0; BLOCK_SIZE];
        for (expected, (&block, records)) in (0..).zip(&self.blocks) {
            if block != expected {
                break;
            }
            let held = read_up_to(data, &mut buffer, u64::from(block) * BLOCK)?;
            let Some((good, crc)) = longest(records, &buffer[..held]) else { break };
            length += u64::from(good);
            crcs.push(crc);
            if u64::from(good) < BLOCK {
                break;
            }
        }
        Ok((length, crcs))
    }
}

/// Returns the longest record of one block that matches the block's bytes.
fn longest(records: &[(u32, u32)], block: &[u8]) -> Option<(u32, u32)> {
    let mut records = records.to_vec();
    records.sort_unstable();
    let (mut at, mut crc, mut best) = (0, 0, None);
    for (length, recorded) in records {
        let Some(more) = block.get(at..length as usize) else { break };
        crc = if at == 0 { crc32c(more) } else { crc32c_append(crc, more) };
        at = length as usize;
        if crc == recorded {
            best = Some((length, crc));
        }
    }
    best
}

fn read_up_to(file: &dyn DiskFile, buffer: &mut [u8], offset: u64) -> std::io::Result<usize> {
    let mut at = 0;
    while at < buffer.len() {
        match file.read_at(&mut buffer[at..], offset + at as u64) {
            Ok(0) => break,
            Ok(n) => at += n,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(at)
}

/// Completes an unchecked replica from its journal, verifies it, and opens it with the bytes that match its records.
pub(super) fn check(replica: &Replica) -> Result<()> {
    if !matches!(*replica.lock(), State::Unchecked) {
        return Ok(());
    }
    let (chunk, dir) = (replica.chunk(), replica.dir());
    let claimed = replica.length();
    let open = |path: &Path| dir.read_from(dir.disk().open(path, Access::Write), "open");
    let (data, sums) = (open(&dir.data_path(chunk))?, open(&dir.sums_path(chunk))?);
    // Bytes that an earlier process failed to write must not be trusted, though they may still be cached.
    dir.read_from(sums.reread(), "fsync")?;
    let size = dir.read_from(sums.length(), "stat")?;
    let log = read_log(&*sums, size, chunk).map_err(|reason| ErrorCode::Corrupt.because(reason))?;
    let mut reread = data.reread();
    if reread.is_err() && !log.journal.is_empty() {
        // The journal has what a failed write-back has lost; the second call drops that from the cache.
        reread = data.reread();
    }
    dir.read_from(reread, "fsync")?;
    for entry in &log.journal {
        dir.write_at(&*data, &entry.bytes, entry.offset)?;
    }
    let (length, crcs) = dir.read_from(log.verify(&*data), "read")?;
    release_allocation(dir, &*data)?;
    dir.sync_file(&*data)?;
    // A new log: records must not be appended behind torn ones, and old records must not stay that a later
    // append would make true by accident.
    let (content, records) = short_log(Header { chunk, kind: Kind::Open }, length, &crcs, &log.commits);
    let sums = dir.replace(&dir.sums_path(chunk), &content)?;
    if length < claimed {
        tracing::warn!(chunk, claimed, length, "replica truncated after an unclean shutdown");
        dir.lost(claimed - length);
    } else {
        dir.gained(length - claimed);
    }
    let mut state = replica.lock();
    replica.set_state(
        &mut state,
        State::Open(OpenLog::loaded((data, sums), length, crcs, log.commits, records)),
    );
    Ok(())
}
