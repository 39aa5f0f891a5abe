//! Rebuilding a lost or damaged checksum file from the data file.
//!
//! Checksums that are computed from the data prove nothing about it. So the data has to match a digest from elsewhere: from the
//! index, or from an order of the leader.

use std::sync::Arc;

use cairn_host::disk::Access;
use cairn_proto::checksum::crc32c;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, Result};

use super::Store;
use super::directory::Directory;
use super::format::{Seal, encode_file};
use super::replica::{Replica, ReplicaState, Sealed, State};

/// Bytes read at a time.
const READ_BYTES: usize = 16 * BLOCK_SIZE;

impl Store {
    /// Makes a bad or unsealed replica a good one without a copy, if its data file has the chunk's bytes. Returns its seal then.
    pub(crate) fn rebuild(&self, chunk: u64, length: u64, blake3: &[u8]) -> Result<Option<Seal>> {
        // Before the lock, whose holder may wait for a disk that hangs.
        let (Ok(blake3), Ok(_)) = (blake3.try_into(), self.find(chunk)) else { return Ok(None) };
        let lock = self.lock_chunk(chunk)?;
        let Ok(held) = self.get_locked(&lock) else { return Ok(None) };
        let seems_good = held.phase() == ReplicaState::Sealed && !self.reports.is_bad(chunk);
        // A chain could still change the data file.
        if seems_good || held.writer().is_some() {
            return Ok(None);
        }
        let seal = Seal { length, blake3 };
        let Some(rebuilt) = from_data(held.dir(), chunk, seal) else { return Ok(None) };
        held.dir().gained(length);
        self.supersede(rebuilt)?;
        Ok(Some(seal))
    }
}

/// Returns the replica with a new checksum file, if its data file matches `seal`. Never changes the data file.
pub(super) fn from_data(dir: &Arc<Directory>, chunk: u64, seal: Seal) -> Option<Arc<Replica>> {
    let written = verified_crcs(dir, chunk, &seal).and_then(|crcs| {
        dir.index.revoke(dir, chunk)?;
        dir.replace(&dir.sums_path(chunk), &encode_file(chunk, seal.length, &crcs, Some(&seal)))?;
        dir.check_not_fenced()
    });
    if let Err(error) = written {
        tracing::info!(chunk, %error, "checksum file not rebuilt; the replica stays until a copy replaces it");
        return None;
    }
    tracing::warn!(chunk, "checksum file rebuilt: the data file matches the chunk's digest");
    dir.index.add(dir, chunk, &seal);
    Some(Arc::new(Replica::new(chunk, dir.clone(), State::Sealed(Sealed::whole(seal)), seal.length)))
}

/// Returns the CRCs of the data file's blocks; fails unless these are on the disk and match `seal`.
fn verified_crcs(dir: &Directory, chunk: u64, seal: &Seal) -> Result<Vec<u32>> {
    let data = dir.read_from(dir.disk().open(&dir.data_path(chunk), Access::Read), "open")?;
    if dir.read_from(data.length(), "stat")? < seal.length {
        return Err(ErrorCode::Corrupt.because("the data file is shorter than the chunk"));
    }
    // The page cache proves nothing about the disk.
    dir.read_from(data.reread(), "fsync")?;
    let (mut hasher, mut crcs, mut buffer) = (blake3::Hasher::new(), Vec::new(), vec![0; READ_BYTES]);
    for at in (0..seal.length).step_by(READ_BYTES) {
        let part = &mut buffer[..(seal.length - at).min(READ_BYTES as u64) as usize];
        dir.read_from(data.read_exact_at(part, at), "read")?;
        crcs.extend(part.chunks(BLOCK_SIZE).map(crc32c));
        hasher.update(part);
    }
    if *hasher.finalize().as_bytes() != seal.blake3 {
        return Err(ErrorCode::Corrupt.because("the data file does not match the chunk's digest"));
    }
    Ok(crcs)
}
