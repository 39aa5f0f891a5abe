//! The files of an open chunk, and when its checksum file is replaced.

use cairn_host::disk::Handle;
use cairn_proto::Result;
use cairn_proto::checksum::BlockCrc;

use super::commits::Commits;
use super::directory::Directory;
use super::format::{HEADER, Header, Kind, RECORD, encode_file};
use super::journal;
use super::prewritten::Prewritten;
use super::running_hash::RunningHash;

/// Maximum number of records beyond one a block in an open chunk's log before it is rewritten. Bounds the log
/// of a chunk that grows by a few bytes at a time.
const SPARE_RECORDS: u64 = 64 << 10;
/// The same for a journal, whose entries take many slots.
const SPARE_JOURNAL_RECORDS: u64 = 256 << 10;

/// An open chunk's files and the checksums of what they hold.
#[derive(Debug)]
pub(super) struct OpenLog {
    pub data: Handle,
    pub sums: Handle,
    /// Whether the checksum file may get copies of appends.
    pub is_journal: bool,
    /// End of the last append of which it has no copy: the data file must be synced up to there.
    pub unjournaled: u64,
    pub tail: BlockCrc,
    /// One CRC for each block, the last over the bytes that it has so far.
    pub crcs: Vec<u32>,
    pub hash: RunningHash,
    /// Records in the checksum file.
    pub records: u64,
    /// Commit records among them that may still be needed.
    pub commits: Commits,
    /// Number of bytes known to be on the disk.
    pub synced: u64,
    /// Whether the files' names are on the disk.
    pub named: bool,
    /// Whether this process has made the files, so that they have every byte that it has acknowledged.
    pub is_original: bool,
    /// A seal is under way: appends are rejected.
    pub sealing: bool,
    /// Length up to which the checksum file has blocks allocated.
    pub log_allocated: u64,
    pub prewritten: Prewritten,
}

impl OpenLog {
    /// Creates the state for empty files.
    pub fn empty(data: Handle, sums: Handle) -> OpenLog {
        OpenLog {
            data,
            sums,
            is_journal: false,
            unjournaled: 0,
            tail: BlockCrc::default(),
            crcs: Vec::new(),
            hash: RunningHash::default(),
            records: 0,
            commits: Commits::default(),
            synced: 0,
            named: false,
            is_original: true,
            sealing: false,
            log_allocated: 0,
            prewritten: Prewritten::default(),
        }
    }

    /// Whether its checksum file has many more records than blocks.
    pub fn is_long(&self) -> bool {
        let spare = if self.is_journal { SPARE_JOURNAL_RECORDS } else { SPARE_RECORDS };
        self.records > self.crcs.len() as u64 + spare
    }

    /// Whether a copy of an append of `bytes` would probably spare the next sync the data file.
    pub fn suits_journal(&self, bytes: u64) -> bool {
        let unsynced = self.tail.length() + bytes - self.synced;
        self.prewritten.expects_small_writes() && unsynced <= journal::MAX_BYTES
    }

    /// Replaces the checksum file by one with a record a block. The data must be synced.
    pub fn rewrite(&mut self, chunk: u64, dir: &Directory, is_journal: bool) -> Result<()> {
        let header = Header { chunk, kind: if is_journal { Kind::Journal } else { Kind::Open } };
        let (content, records) = short_log(header, self.tail.length(), &self.crcs, &self.commits);
        self.sums = dir.replace(&dir.sums_path(chunk), &content)?;
        (self.records, self.is_journal) = (records, is_journal);
        self.prewritten.note_new_log();
        self.log_allocated = 0;
        self.allocate_log(dir);
        Ok(())
    }

    /// Creates the state for files with known content: `crcs` has one entry for each block of `length` bytes.
    pub fn loaded(
        (data, sums): (Handle, Handle),
        length: u64,
        crcs: Vec<u32>,
        commits: Commits,
        records: u64,
    ) -> Box<OpenLog> {
        let tail = BlockCrc::at(length, crcs.last().copied().unwrap_or(0));
        Box::new(OpenLog {
            tail,
            crcs,
            commits,
            records,
            synced: length,
            named: true,
            is_original: false,
            ..OpenLog::empty(data, sums)
        })
    }
}

/// Returns a log with one record a block and the commit records, and its number of records.
pub(super) fn short_log(header: Header, length: u64, crcs: &[u32], commits: &Commits) -> (Vec<u8>, u64) {
    let mut content = encode_file(header.chunk, length, crcs, None);
    content[..HEADER].copy_from_slice(&header.encode());
    content.extend_from_slice(&commits.encode(header.chunk));
    let records = (content.len() - HEADER) / RECORD;
    (content, records as u64)
}
