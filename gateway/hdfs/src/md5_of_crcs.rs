//! The digest of a block as HDFS computes it: the MD5 of the CRCs of its chunks.

use cairn_proto::checksum::crc32c;
use fast_md5::Md5;

/// Number of bytes for one CRC. HDFS's default: files have equal checksums only if this is equal, too.
pub const CHUNK_BYTES: usize = 512;

/// The digest while the bytes come, in pieces of any length.
pub struct Md5OfCrcs {
    md5: Md5,
    /// Number of whole chunks.
    crcs: u64,
    /// The beginning of a chunk whose end is still to come.
    rest: Vec<u8>,
}

impl Default for Md5OfCrcs {
    fn default() -> Md5OfCrcs {
        Md5OfCrcs { md5: Md5::new(), crcs: 0, rest: Vec::new() }
    }
}

impl Md5OfCrcs {
    /// Adds bytes.
    pub fn update(&mut self, data: &[u8]) {
        let missing = if self.rest.is_empty() { 0 } else { (CHUNK_BYTES - self.rest.len()).min(data.len()) };
        let (first, data) = data.split_at(missing);
        self.rest.extend_from_slice(first);
        if self.rest.len() == CHUNK_BYTES {
            let whole = std::mem::take(&mut self.rest);
            self.add(&whole);
        }
        let (whole, rest) = data.as_chunks::<CHUNK_BYTES>();
        whole.iter().for_each(|chunk| self.add(chunk));
        self.rest.extend_from_slice(rest);
    }

    fn add(&mut self, chunk: &[u8]) {
        self.md5.update(&crc32c(chunk).to_be_bytes());
        self.crcs += 1;
    }

    /// Returns the digest, and the number of CRCs that it was made of.
    pub fn finish(mut self) -> ([u8; 16], u64) {
        if !self.rest.is_empty() {
            let last = std::mem::take(&mut self.rest);
            self.add(&last);
        }
        (self.md5.finalize(), self.crcs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_length_give_the_same_digest() {
        let data: Vec<u8> = (0..5000_u32).map(|at| (at * 7) as u8).collect();
        let crcs: Vec<u8> = data.chunks(CHUNK_BYTES).flat_map(|chunk| crc32c(chunk).to_be_bytes()).collect();
        for step in [1, 100, 512, 777, 5000] {
            let mut digest = Md5OfCrcs::default();
            data.chunks(step).for_each(|piece| digest.update(piece));
            assert_eq!(digest.finish(), (fast_md5::digest(&crcs), 10), "steps of {step}");
        }
    }
}
