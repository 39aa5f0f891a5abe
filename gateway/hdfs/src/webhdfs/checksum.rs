//! The checksum of a file as HDFS computes it: it depends on the size of the blocks.

use serde_json::{Value, json};

use super::notations::to_hex;
use crate::md5_of_crcs::{CHUNK_BYTES, Md5OfCrcs};

/// Size of the smallest buffer into which HDFS writes the digests of blocks, in bytes. It digests the whole buffer.
const DIGESTS_BYTES: usize = 32;
/// Size of the buffer in which HDFS sends a checksum, in bytes.
const BUFFER_BYTES: usize = 32;

/// The checksum of a file while its bytes come.
pub struct FileChecksum {
    block_size: u64,
    /// Number of bytes of the current block.
    block_bytes: u64,
    /// Digest of the current block.
    block: Md5OfCrcs,
    /// Digests of the blocks before.
    digests: Vec<u8>,
}

impl FileChecksum {
    /// Creates the checksum of an empty file.
    pub fn new(block_size: u64) -> FileChecksum {
        FileChecksum { block_size, block_bytes: 0, block: Md5OfCrcs::default(), digests: Vec::new() }
    }

    /// Adds bytes.
    pub fn update(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            if self.block_bytes == self.block_size {
                self.end_block();
            }
            let left = usize::try_from(self.block_size - self.block_bytes).unwrap_or(usize::MAX);
            let (now, later) = data.split_at(data.len().min(left));
            self.block.update(now);
            self.block_bytes += now.len() as u64;
            data = later;
        }
    }

    fn end_block(&mut self) {
        self.digests.extend_from_slice(&std::mem::take(&mut self.block).finish().0);
        self.block_bytes = 0;
    }

    /// Returns the checksum with the name of its algorithm.
    pub fn finish(mut self) -> Value {
        let is_empty = self.block_bytes == 0;
        let crcs_per_block = if self.digests.is_empty() { 0 } else { self.block_size / CHUNK_BYTES as u64 };
        if !is_empty {
            self.end_block();
        }
        // For an empty file, HDFS names the kind of checksum that it had first.
        let (chunk_bytes, kind) = if is_empty { (0, "CRC32") } else { (CHUNK_BYTES as u32, "CRC32C") };
        self.digests.resize(self.digests.len().next_power_of_two().max(DIGESTS_BYTES), 0);
        let mut bytes = chunk_bytes.to_be_bytes().to_vec();
        bytes.extend_from_slice(&crcs_per_block.to_be_bytes());
        bytes.extend_from_slice(&fast_md5::digest(&self.digests));
        let length = bytes.len();
        // HDFS sends the buffer in which the checksum lies.
        bytes.resize(BUFFER_BYTES, 0);
        json!({ "FileChecksum": {
            "algorithm": format!("MD5-of-{crcs_per_block}MD5-of-{chunk_bytes}{kind}"),
            "bytes": to_hex(&bytes),
            "length": length,
        }})
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::checksum::crc32c;

    use super::*;

    fn checksum(data: &[u8], block_size: u64, step: usize) -> Value {
        let mut checksum = FileChecksum::new(block_size);
        data.chunks(step).for_each(|piece| checksum.update(piece));
        checksum.finish()["FileChecksum"].take()
    }

    #[test]
    fn an_empty_file_has_the_value_that_hdfs_gives_it() {
        let empty = checksum(b"", 1 << 20, 1);
        assert_eq!(empty["algorithm"], "MD5-of-0MD5-of-0CRC32");
        assert_eq!(empty["bytes"], format!("{}70bc8f4b72a86921468bf8e8441dce5100000000", "0".repeat(24)));
    }

    #[test]
    fn one_block_has_the_digest_of_its_crcs() {
        let data = vec![7; 1000];
        let found = checksum(&data, 1 << 20, 1000);
        assert_eq!(found["algorithm"], "MD5-of-0MD5-of-512CRC32C");
        assert_eq!(found["length"], 28);
        let crcs: Vec<u8> = data.chunks(512).flat_map(|chunk| crc32c(chunk).to_be_bytes()).collect();
        let mut digests = fast_md5::digest(&crcs).to_vec();
        digests.resize(32, 0);
        assert_eq!(
            found["bytes"],
            format!("000002000000000000000000{}00000000", to_hex(&fast_md5::digest(&digests)))
        );
    }

    #[test]
    fn pieces_of_any_length_give_the_same_checksum() {
        let data: Vec<u8> = (0..10_000_u32).map(|at| (at * 7) as u8).collect();
        let whole = checksum(&data, 4096, data.len());
        assert_eq!(whole["algorithm"], "MD5-of-8MD5-of-512CRC32C");
        for step in [1, 100, 512, 4096, 5000] {
            assert_eq!(checksum(&data, 4096, step), whole, "steps of {step}");
        }
    }
}
