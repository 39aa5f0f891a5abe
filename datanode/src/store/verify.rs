//! Verifying a sealed replica: all of it is read and compared with its seal.

use std::sync::Arc;

use cairn_proto::checksum::crc32c;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{Error, ErrorCode, Result};

use super::Store;
use super::format::{HEADER, Header, Kind, RECORD, Record, SEAL, Seal};
use super::replica::{Replica, State, is_damage};

const BLOCK: u64 = BLOCK_SIZE as u64;
/// Bytes read at a time.
const READ_BYTES: usize = 16 * BLOCK_SIZE;

impl Store {
    /// Verifies a sealed replica at full speed, and reports its damage.
    pub(crate) fn verify(&self, chunk: u64) -> Result<()> {
        let replica = self.get(chunk)?;
        replica.verify(&mut |_| true).map(drop).inspect_err(|error| {
            if is_damage(error.code) {
                self.report_bad(&replica, &format!("verifying: {error}"));
            }
        })
    }
}

impl Replica {
    /// Reads everything: the header, the seal and every record of the checksum file, and every block of the
    /// data, and hashes the whole. `step` gets the number of bytes about to be read, and ends the work by
    /// returning `false`, as this function then does. A replica that is not sealed is skipped. A data file
    /// that is too long is truncated.
    pub fn verify(self: &Arc<Self>, step: &mut dyn FnMut(usize) -> bool) -> Result<bool> {
        // Opened under the lock: files that a move has removed would look like damage.
        let (seal, files) = match &*self.lock() {
            State::Sealed(sealed) => (sealed.seal, self.open_sealed()?),
            _ => return Ok(true),
        };
        // The page cache proves nothing about the disk.
        files.data.reread().and_then(|()| files.sums.reread()).map_err(|error| self.file_error(&error))?;
        let crcs = self.verify_sums(&*files.sums, &seal)?;
        let held = files.data.length().map_err(|error| self.file_error(&error))?;
        if held < seal.length {
            return Err(self.corrupt(&format!("its data file has {held} bytes of {}", seal.length)));
        }
        let mut hasher = blake3::Hasher::new();
        let mut buffer = vec![0; READ_BYTES];
        let mut at = 0;
        while at < seal.length {
            let size = (seal.length - at).min(READ_BYTES as u64) as usize;
            if !step(size) {
                return Ok(false);
            }
            let part = &mut buffer[..size];
            files.data.read_exact_at(part, at).map_err(|error| self.file_error(&error))?;
            for (block, bytes) in (at / BLOCK..).zip(part.chunks(BLOCK_SIZE)) {
                if crcs.get(block as usize) != Some(&crc32c(bytes)) {
                    return Err(self.corrupt(&format!("block {block}")));
                }
            }
            hasher.update(part);
            at += size as u64;
        }
        if *hasher.finalize().as_bytes() != seal.blake3 {
            return Err(self.corrupt("its BLAKE3 is not the seal's"));
        }
        if held > seal.length {
            let path = self.dir().data_path(self.chunk());
            tracing::warn!(
                chunk = self.chunk(),
                held,
                length = seal.length,
                "data file longer than its replica; truncated"
            );
            let file = self.dir().open_writable(&path)?;
            self.dir().truncate(&*file, seal.length)?;
        }
        Ok(true)
    }

    /// Returns the CRCs of all blocks, after checking that the checksum file is intact.
    fn verify_sums(&self, sums: &dyn cairn_host::disk::DiskFile, seal: &Seal) -> Result<Vec<u32>> {
        let (chunk, blocks) = (self.chunk(), seal.blocks() as usize);
        let size = HEADER + SEAL + blocks * RECORD;
        if sums.length().map_err(|error| self.file_error(&error))? != size as u64 {
            return Err(self.corrupt("its checksum file has another size than its seal says"));
        }
        let mut bytes = vec![0; size];
        sums.read_exact_at(&mut bytes, 0).map_err(|error| self.file_error(&error))?;
        let header = bytes.first_chunk::<HEADER>().map(|header| Header::decode(header, chunk));
        if !matches!(header, Some(Ok(Header { kind: Kind::Sealed, .. }))) {
            return Err(self.corrupt("the header of its checksum file does not hold"));
        }
        let stored = bytes[HEADER..].first_chunk::<SEAL>().and_then(|stored| Seal::decode(stored, chunk));
        if stored != Some(*seal) {
            return Err(self.corrupt("its seal does not hold"));
        }
        let mut crcs = Vec::with_capacity(blocks);
        for (block, slot) in (0u64..).zip(bytes[HEADER + SEAL..].as_chunks().0) {
            let length = (seal.length - block * BLOCK).min(BLOCK);
            match Record::decode(slot, chunk)
                .filter(|record| (u64::from(record.block), u64::from(record.length)) == (block, length))
            {
                Some(record) => crcs.push(record.crc),
                None => return Err(self.corrupt(&format!("the record of block {block} does not hold"))),
            }
        }
        Ok(crcs)
    }

    pub(super) fn corrupt(&self, what: &str) -> Error {
        ErrorCode::Corrupt.because(format!("chunk {}: {what}", self.chunk()))
    }
}
