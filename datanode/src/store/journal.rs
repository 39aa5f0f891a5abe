//! Copies of small appends in the checksum file of an open chunk.
//!
//! A sync of two files costs the disk two writes and two flushes of its cache. With a copy of its bytes in the log, a
//! small append needs a sync of the checksum file only. The data file gets the bytes all the same, and is synced before
//! the log is replaced; after an unclean stop, it is completed from the log.

use cairn_proto::checksum::crc32c;

use super::format::{RECORD, salted, u32_at};

/// Maximum number of bytes between two syncs that are copied. More would cost more to write twice than a flush does.
pub(super) const MAX_BYTES: u64 = 16 << 10;
/// Stands in the head of an entry where a record of a block has its length.
const HEAD: u32 = u32::MAX - 1;
/// Stands in that place in its other slots, so that no bytes of a file can pass for a record, even if the head is lost.
const BODY: u32 = u32::MAX - 2;
/// Bytes of a slot beside that mark.
const CARRIED: usize = RECORD - 4;

/// The bytes of one append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    /// Their place in the chunk.
    pub offset: u64,
    pub bytes: Vec<u8>,
}

/// Appends to `log` the entry of `bytes` at `offset` of `chunk`.
pub(super) fn encode(log: &mut Vec<u8>, chunk: u64, offset: u64, bytes: &[u8]) {
    let message = [&offset.to_le_bytes(), bytes].concat();
    let head = [message.len() as u32, HEAD, crc32c(&message)].map(u32::to_le_bytes);
    log.extend_from_slice(head.as_flattened());
    log.extend_from_slice(&salted(chunk, head.as_flattened()).to_le_bytes());
    for part in message.chunks(CARRIED) {
        let mut padded = [0; CARRIED];
        padded[..part.len()].copy_from_slice(part);
        log.extend_from_slice(&padded[..4]);
        log.extend_from_slice(&BODY.to_le_bytes());
        log.extend_from_slice(&padded[4..]);
    }
}

/// Returns the entry at the start of `log` with its number of slots, if it is whole and `chunk`'s.
pub(super) fn decode(log: &[u8], chunk: u64) -> Option<(Entry, usize)> {
    let (head, rest) = log.split_first_chunk::<RECORD>()?;
    if u32_at(head, 4) != HEAD || u32_at(head, 12) != salted(chunk, &head[..12]) {
        return None;
    }
    let length = u32_at(head, 0) as usize;
    let slots = length.div_ceil(CARRIED);
    let (body, _) = rest.get(..slots * RECORD)?.as_chunks::<RECORD>();
    let parts: Vec<_> = body.iter().flat_map(|slot| [&slot[..4], &slot[8..]]).collect();
    let mut message = parts.concat();
    message.truncate(length);
    let (offset, bytes) = message.split_first_chunk().filter(|_| crc32c(&message) == u32_at(head, 8))?;
    Some((Entry { offset: u64::from_le_bytes(*offset), bytes: bytes.to_vec() }, 1 + slots))
}

#[cfg(test)]
mod tests {
    use super::super::format::Record;
    use super::*;

    fn encoded(offset: u64, bytes: &[u8]) -> Vec<u8> {
        let mut log = Vec::new();
        encode(&mut log, 7, offset, bytes);
        log
    }

    #[test]
    fn an_entry_reads_back_from_its_own_chunk_only_and_no_flipped_bit_changes_it() {
        for length in [1, 3, 4, 5, 16, 17, MAX_BYTES as usize] {
            let entry = Entry { offset: 1 << 26, bytes: (0..length).map(|at| at as u8).collect() };
            let log = encoded(entry.offset, &entry.bytes);
            assert_eq!(decode(&log, 7), Some((entry, log.len() / RECORD)));
            assert_eq!((decode(&log, 8), decode(&log[..log.len() - 1], 7)), (None, None));
        }
        let log = encoded(9, b"a line of a log");
        for bit in 0..log.len() * 8 {
            let mut flipped = log.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped, 7).is_none_or(|found| Some(found) == decode(&log, 7)), "bit {bit}");
        }
    }

    #[test]
    fn bytes_of_a_file_that_look_like_records_are_none() {
        let record = Record { block: 0, length: 5, crc: 9 }.encode(7);
        for lead in 0..RECORD {
            let log = encoded(0, &[&vec![0; lead], &record[..], &encoded(0, b"other"), &record].concat());
            for at in (RECORD..log.len()).step_by(RECORD) {
                assert_eq!(Record::decode(log[at..].first_chunk().unwrap(), 7), None);
                assert_eq!(decode(&log[at..], 7), None);
            }
        }
    }

    #[test]
    fn golden_bytes() {
        let hex: String = encoded(258, b"cairn").iter().map(|byte| format!("{byte:02x}")).collect();
        let slots = [
            "0d000000feffffff9d9011c761527353",
            "02010000fdffffff0000000063616972",
            "6e000000fdffffff0000000000000000",
        ];
        assert_eq!(hex, slots.concat());
    }
}
