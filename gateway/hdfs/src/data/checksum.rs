//! Checksums as HDFS has them: one for each chunk of some hundred bytes.

use crc_fast::{CrcAlgorithm, checksum};

use crate::proto::{Checksum, ChecksumType};

/// Length of a checksum, in bytes.
pub const CRC_BYTES: usize = 4;
/// Maximum number of bytes for one checksum that clients may ask for.
const MAX_CHUNK_BYTES: u32 = 1 << 20;

/// A kind of checksum, with the length of its chunks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ChunkChecksum {
    /// `None`: no checksums.
    algorithm: Option<CrcAlgorithm>,
    /// Number of bytes for one checksum.
    pub chunk_bytes: usize,
}

impl ChunkChecksum {
    /// The checksum that readers get.
    pub fn crc32c(chunk_bytes: usize) -> ChunkChecksum {
        ChunkChecksum { algorithm: Some(CrcAlgorithm::Crc32Iscsi), chunk_bytes }
    }

    /// No checksums, for readers that want none.
    pub fn none(chunk_bytes: usize) -> ChunkChecksum {
        ChunkChecksum { algorithm: None, chunk_bytes }
    }

    /// Returns the kind that a writer uses; `None`: there is no such kind.
    pub fn requested(checksum: &Checksum) -> Option<ChunkChecksum> {
        let algorithm = match ChecksumType::try_from(checksum.r#type).ok()? {
            ChecksumType::ChecksumNull => None,
            ChecksumType::ChecksumCrc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            ChecksumType::ChecksumCrc32c => Some(CrcAlgorithm::Crc32Iscsi),
        };
        let chunk_bytes = checksum.bytes_per_checksum;
        let is_valid = (1..=MAX_CHUNK_BYTES).contains(&chunk_bytes);
        is_valid.then_some(ChunkChecksum { algorithm, chunk_bytes: chunk_bytes as usize })
    }

    /// Returns the kind as readers are told.
    pub fn description(&self) -> Checksum {
        let kind = match self.algorithm {
            None => ChecksumType::ChecksumNull,
            Some(CrcAlgorithm::Crc32IsoHdlc) => ChecksumType::ChecksumCrc32,
            Some(_) => ChecksumType::ChecksumCrc32c,
        };
        Checksum { r#type: kind.into(), bytes_per_checksum: self.chunk_bytes as u32 }
    }

    /// Returns the length of the checksums for so many bytes.
    pub fn bytes_for(&self, length: usize) -> usize {
        if self.algorithm.is_some() { length.div_ceil(self.chunk_bytes) * CRC_BYTES } else { 0 }
    }

    /// Adds the checksums of `data` to `out`.
    pub fn append(&self, data: &[u8], out: &mut Vec<u8>) {
        let Some(algorithm) = self.algorithm else { return };
        for chunk in data.chunks(self.chunk_bytes) {
            out.extend_from_slice(&(checksum(algorithm, chunk) as u32).to_be_bytes());
        }
    }

    /// Whether `data` has these checksums.
    pub fn matches(&self, data: &[u8], checksums: &[u8]) -> bool {
        let Some(algorithm) = self.algorithm else { return checksums.is_empty() };
        checksums.len() == self.bytes_for(data.len())
            && data
                .chunks(self.chunk_bytes)
                .zip(checksums.chunks(CRC_BYTES))
                .all(|(chunk, crc)| (checksum(algorithm, chunk) as u32).to_be_bytes() == crc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(kind: ChecksumType, bytes_per_checksum: u32) -> Option<ChunkChecksum> {
        ChunkChecksum::requested(&Checksum { r#type: kind.into(), bytes_per_checksum })
    }

    #[test]
    fn both_kinds_have_their_published_values() {
        for (kind, expected) in
            [(ChecksumType::ChecksumCrc32, 0xCBF4_3926_u32), (ChecksumType::ChecksumCrc32c, 0xE306_9283)]
        {
            let checksum = requested(kind, 9).unwrap();
            let mut out = Vec::new();
            checksum.append(b"123456789123456789", &mut out);
            assert_eq!(out, [expected.to_be_bytes(), expected.to_be_bytes()].concat());
            assert_eq!(checksum.description().r#type, i32::from(kind));
        }
    }

    #[test]
    fn each_chunk_is_verified_also_a_short_last_one() {
        let checksum = requested(ChecksumType::ChecksumCrc32c, 512).unwrap();
        let data: Vec<u8> = (0..1300_u32).map(|at| at as u8).collect();
        let mut checksums = Vec::new();
        checksum.append(&data, &mut checksums);
        assert_eq!(checksums.len(), 3 * CRC_BYTES);
        assert!(checksum.matches(&data, &checksums));
        assert!(!checksum.matches(&data[..1299], &checksums));
        assert!(!checksum.matches(&data, &checksums[..8]));
        assert!(!checksum.matches(&data[..1024], &checksums));
        let none = requested(ChecksumType::ChecksumNull, 512).unwrap();
        assert!(none.matches(&data, &[]) && !none.matches(&data, &checksums));
    }

    #[test]
    fn impossible_chunks_are_rejected() {
        assert_eq!(requested(ChecksumType::ChecksumCrc32, 0), None);
        assert_eq!(requested(ChecksumType::ChecksumCrc32, u32::MAX), None);
        assert_eq!(ChunkChecksum::requested(&Checksum { r#type: 7, bytes_per_checksum: 512 }), None);
    }
}
