//! What the files of a damaged replica still tell the leader.

use cairn_host::disk::{Access, FileType};

use super::format::HEADER;
use super::{ReplicaState, Store};

/// Bytes that a power failure loses or keeps together.
const PAGE: usize = 4096;
/// Bytes read at a time.
const READ_BYTES: usize = 256 * PAGE;

impl Store {
    /// Whether the files of a replica are as a power failure before their first sync leaves them: the header is unwritten, or one
    /// file is missing and the other has no content.
    pub(crate) fn is_blank(&self, chunk: u64) -> bool {
        let Ok(replica) = self.find(chunk) else { return false };
        let (dir, disk) = (replica.dir(), replica.dir().disk());
        match (disk.look(&dir.sums_path(chunk)), disk.look(&dir.data_path(chunk))) {
            (Ok(None), Ok(Some(FileType::File { length: 0 }))) => true,
            (Ok(Some(FileType::File { length })), _) if length <= HEADER as u64 => true,
            _ => {
                let mut header = [0; HEADER];
                let read = disk
                    .open(&dir.sums_path(chunk), Access::Read)
                    .and_then(|sums| sums.read_exact_at(&mut header, 0));
                read.is_ok() && header == [0; HEADER]
            }
        }
    }

    /// Returns the digest of the first `length` bytes of a damaged replica's data file.
    ///
    /// There is none if these end with a zero or have a page of zeros. Appends that were only in the lost journal look like
    /// that on all datanodes, so the agreement of their data files would prove nothing.
    pub(crate) fn unverified_digest(&self, chunk: u64, length: u64) -> Option<[u8; 32]> {
        let replica = self.find(chunk).ok().filter(|replica| replica.phase() == ReplicaState::Damaged)?;
        let data = replica.dir().disk().open(&replica.dir().data_path(chunk), Access::Read).ok()?;
        // The page cache proves nothing about the disk.
        data.reread().ok()?;
        let (mut hasher, mut buffer, mut last) = (blake3::Hasher::new(), vec![0; READ_BYTES], 0);
        for at in (0..length).step_by(READ_BYTES) {
            let part = &mut buffer[..(length - at).min(READ_BYTES as u64) as usize];
            data.read_exact_at(part, at).ok()?;
            if part.chunks(PAGE).any(|page| page.iter().all(|byte| *byte == 0)) {
                return None;
            }
            last = *part.last()?;
            hasher.update(part);
        }
        (last != 0).then(|| *hasher.finalize().as_bytes())
    }
}
