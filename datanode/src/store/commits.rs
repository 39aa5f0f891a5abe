//! Commit records in the checksum file of an open chunk.
//!
//! A client sends a commit along with its bytes, and needs no namenode once both are on the disks of the chain. The
//! records stay until the namenodes have applied the commits, or until the chunk is sealed.
//!
//! A record takes as many slots of the log as it needs: a head, and the message, padded with zeros.

use cairn_proto::checksum::crc32c;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::CommitRecord;
use cairn_proto::limits::{MAX_COMMIT_RECORD, MAX_COMMIT_RECORDS};
use cairn_proto::{ErrorCode, Result};
use prost::Message;

use super::format::{RECORD, salted};

/// Stands where a record of a block has its length: no block is that long.
const MARK: u32 = u32::MAX;
/// A slot that is no valid record of any kind.
const GAP: [u8; RECORD] = [0xff; RECORD];
/// Maximum size of an encoded record in bytes, with its two numbers.
const MAX_ENCODED: usize = MAX_COMMIT_RECORD + 32;

/// The commit records of a replica that may still be needed.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Commits {
    /// In order.
    records: Vec<CommitRecord>,
    /// The log had a slot that is not valid, which may have been part of another record.
    has_gap: bool,
}

impl Commits {
    /// Fails if the records are more or larger than a client may have.
    pub fn check(&self, chunk: u64, added: &[CommitRecord]) -> Result<()> {
        let applied = added.iter().map(|record| record.applied).max().unwrap_or(0);
        let kept = self.records.iter().filter(|record| record.number > applied).count();
        let is_large = |record: &CommitRecord| record.operation.len() > MAX_COMMIT_RECORD;
        if kept + added.len() > MAX_COMMIT_RECORDS || added.iter().any(is_large) {
            let detail = format!("chunk {chunk}: {} commit records more than {kept}", added.len());
            return Err(ErrorCode::TooLarge.because(detail));
        }
        Ok(())
    }

    /// Adds a record, and drops those of commits that are applied.
    pub fn add(&mut self, record: CommitRecord) {
        self.records.retain(|known| known.number > record.applied && known.number != record.number);
        self.records.push(record);
    }

    /// Notes a slot of the log that is not valid.
    pub fn add_gap(&mut self) {
        self.has_gap = true;
    }

    /// Returns the answer to the leader for a replica of `length` bytes.
    ///
    /// A torn write and a flipped bit look the same, so both count as damage: only the leader, which hears all replicas,
    /// can tell whether a record was acknowledged.
    pub fn report(&self, length: u64) -> OrderResult {
        let commits: Vec<_> = self.records.iter().filter(|record| record.end <= length).cloned().collect();
        let lost_commits = self.has_gap || commits.len() < self.records.len();
        OrderResult { length, commits, lost_commits, ..OrderResult::default() }
    }

    /// Returns the records as they stand in the log of `chunk`. A gap stays, so that the next start knows of it, too.
    pub fn encode(&self, chunk: u64) -> Vec<u8> {
        let gap = if self.has_gap { &GAP[..] } else { &[] };
        self.records.iter().flat_map(|record| encode(record, chunk)).chain(gap.iter().copied()).collect()
    }
}

/// Returns a record as it stands in the log of `chunk`.
pub(super) fn encode(record: &CommitRecord, chunk: u64) -> Vec<u8> {
    let message = record.encode_to_vec();
    let mut slots = Vec::with_capacity(RECORD + message.len().next_multiple_of(RECORD));
    slots.extend_from_slice(&(message.len() as u32).to_le_bytes());
    slots.extend_from_slice(&MARK.to_le_bytes());
    slots.extend_from_slice(&crc32c(&message).to_le_bytes());
    slots.extend_from_slice(&salted(chunk, &slots).to_le_bytes());
    slots.extend_from_slice(&message);
    slots.resize(slots.len().next_multiple_of(RECORD), 0);
    slots
}

/// A commit record that was found in a log.
pub(super) struct Found {
    /// The record, if it is whole.
    pub record: Option<CommitRecord>,
    /// The number of slots behind the head.
    pub slots: usize,
}

/// Returns the commit record whose head is the first slot of `log`; `None` if that is no such head.
pub(super) fn decode(log: &[u8], chunk: u64) -> Option<Found> {
    let (head, rest) = log.split_first_chunk::<RECORD>()?;
    let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let length = number(0) as usize;
    if number(4) != MARK || number(12) != salted(chunk, &head[..12]) || length > MAX_ENCODED {
        return None;
    }
    let message = rest.get(..length).filter(|message| crc32c(message) == number(8));
    let record = message.and_then(|message| CommitRecord::decode(message).ok());
    Some(Found { record, slots: length.div_ceil(RECORD) })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(number: u64, applied: u64, bytes: usize) -> CommitRecord {
        CommitRecord { number, applied, operation: Bytes::from(vec![7; bytes]), end: 9 }
    }

    #[test]
    fn a_record_reads_back_from_its_own_chunk_only_and_no_flipped_bit_passes() {
        for bytes in [0, 1, 11, 12, 13, 300, MAX_COMMIT_RECORD] {
            let record = record(u64::MAX, u64::MAX - 1, bytes);
            let slots = encode(&record, 7);
            let found = decode(&slots, 7).unwrap();
            assert_eq!((found.record, (found.slots + 1) * RECORD), (Some(record), slots.len()));
            assert!(decode(&slots, 8).is_none());
            assert!(decode(&slots[..slots.len() - RECORD], 7).unwrap().record.is_none(), "a torn write");
        }
        let slots = encode(&record(3, 2, 4), 7);
        for bit in 0..(RECORD + 8) * 8 {
            let mut slots = slots.clone();
            slots[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&slots, 7).is_none_or(|found| found.record.is_none()), "bit {bit}");
        }
    }

    #[test]
    fn records_of_applied_commits_go_and_their_number_is_limited() {
        let mut commits = Commits::default();
        (1..=9).for_each(|number| commits.add(record(number, 0, 1)));
        commits.add(record(10, 8, 1));
        commits.add(record(10, 8, 2));
        assert_eq!(commits.records, [record(9, 0, 1), record(10, 8, 2)]);
        let many: Vec<_> = (11..11 + MAX_COMMIT_RECORDS as u64).map(|number| record(number, 8, 1)).collect();
        assert!(commits.check(7, &many).is_err());
        assert!(commits.check(7, &many[2..]).is_ok());
        assert!(commits.check(7, &[record(11, 8, MAX_COMMIT_RECORD + 1)]).is_err());
    }
}
