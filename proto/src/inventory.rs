//! Digests of inventories, by which a datanode proves in a few bytes that it has the replicas that the records name.
//!
//! Chunk ids are divided into ranges. The digest of a range is the wrapping sum of a number for each replica in it, so the
//! state machine keeps it up to date without reading the others. The numbers are stored and sent: they never change.

use crate::control::ReplicaReport;

/// Number of low bits in which the chunk ids of one range differ.
const RANGE_BITS: u32 = 16;

/// Returns the range of a chunk.
pub fn range_of(chunk: u64) -> u64 {
    chunk >> RANGE_BITS
}

/// Returns the first chunk id of a range; 0 for the one after the last, as in the end of a page.
pub fn first_of(range: u64) -> u64 {
    range << RANGE_BITS
}

/// Returns the number for a sealed replica.
pub fn sealed(chunk: u64, length: u64, blake3: &[u8]) -> u64 {
    let content = blake3.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    mix(mix(mix(mix(1) ^ chunk) ^ length) ^ content)
}

/// Returns the number for a replica that is not sealed, whatever its length.
pub fn unsealed(chunk: u64) -> u64 {
    mix(mix(2) ^ chunk)
}

/// Returns a number that no datanode reports, for a replica that has to be compared by itself.
pub fn doubtful(chunk: u64) -> u64 {
    mix(mix(3) ^ chunk)
}

/// Returns the number for a replica as its datanode has it.
pub fn reported(report: &ReplicaReport) -> u64 {
    if report.sealed { sealed(report.chunk, report.length, &report.blake3) } else { unsealed(report.chunk) }
}

/// The finalizer of SplitMix64.
fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_are_those_that_stores_have() {
        assert_eq!(
            [sealed(7, 100, &[9; 32]), unsealed(7), doubtful(7)],
            [0xef47_47b5_74a7_d9a7, 0xf2db_4719_07f7_e261, 0x7855_6851_9c9b_f9c4]
        );
        assert_eq!((range_of(65_535), range_of(65_536), first_of(range_of(u64::MAX) + 1)), (0, 1, 0));
    }
}
