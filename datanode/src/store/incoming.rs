//! A sealed replica that arrives from another datanode.

use std::path::PathBuf;
use std::sync::Arc;

use cairn_host::disk::{DiskFile, Handle};
use cairn_proto::checksum::{BlockCrc, pieces};
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, Result};

use super::Store;
use super::allocation::{Allocation, Claim};
use super::choose_directory::Writing;
use super::directory::Directory;
use super::format::{Seal, encode_file};
use super::replica::{Replica, Sealed, State};

/// Bytes after which the disk starts to write them. Without that, the sync at the end would have the disk write a whole
/// chunk at once, and the clients' syncs would wait for it.
const WRITEBACK_STEP: u64 = 4 << 20;

/// Starts to write back the steps of a file that an append has completed.
pub(super) fn write_behind(file: &dyn DiskFile, appended: std::ops::Range<u64>) {
    let (before, after) = (appended.start / WRITEBACK_STEP, appended.end / WRITEBACK_STEP);
    if after > before {
        file.start_writeback(before * WRITEBACK_STEP, (after - before) * WRITEBACK_STEP);
    }
}

/// A copy under way: its file in `tmp` does not count until [`Incoming::finish`].
#[derive(Debug)]
pub struct Incoming {
    chunk: u64,
    length: u64,
    dir: Arc<Directory>,
    data: Handle,
    path: Option<PathBuf>,
    tail: BlockCrc,
    crcs: Vec<u32>,
    hasher: blake3::Hasher,
    /// The replica that is copied and then replaced by the copy.
    original: Option<Arc<Replica>>,
    allocation: Allocation,
    _writing: Writing,
}

impl Incoming {
    pub(super) fn new(
        chunk: u64,
        length: u64,
        (dir, writing): (Arc<Directory>, Writing),
    ) -> Result<Incoming> {
        let path = dir.tmp_path(&format!("{chunk:016x}.data"));
        let data = dir.create(&path)?;
        let mut incoming = Incoming {
            allocation: Allocation::new(&dir),
            chunk,
            length,
            dir,
            data,
            path: Some(path),
            tail: BlockCrc::default(),
            crcs: Vec::new(),
            hasher: blake3::Hasher::new(),
            original: None,
            _writing: writing,
        };
        incoming.allocation.grow(&*incoming.data, 0, (length, length), Claim::Copy)?;
        Ok(incoming)
    }

    /// The copy counts only if `original` is still this datanode's replica in the end.
    pub(super) fn replacing(mut self, original: Arc<Replica>) -> Incoming {
        self.original = Some(original);
        self
    }

    /// Returns the number of bytes received.
    pub fn held(&self) -> u64 {
        self.tail.length()
    }

    /// Returns the number of bytes still missing.
    pub fn missing(&self) -> u64 {
        self.length - self.held()
    }

    /// Appends verified bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.len() as u64 > self.missing() {
            return Err(
                ErrorCode::Malformed.because(format!("chunk {}: more bytes than expected", self.chunk))
            );
        }
        self.dir.check_usable()?;
        self.dir.write_at(&*self.data, bytes, self.held())?;
        self.dir.count_copied(bytes.len() as u64);
        write_behind(&*self.data, self.held()..self.held() + bytes.len() as u64);
        let first = pieces(self.held(), bytes.len()).next().map_or(0, |(block, ..)| block);
        let crcs = self.tail.append(bytes);
        self.crcs.truncate(first as usize);
        self.crcs.extend_from_slice(&crcs);
        self.hasher.update(bytes);
        Ok(())
    }

    /// Verifies the digest, syncs the copy and puts it in place, where it replaces any replica that this
    /// datanode had of the chunk.
    pub fn finish(mut self, store: &Store, blake3: &[u8]) -> Result<Seal> {
        let chunk = self.chunk;
        if self.missing() != 0 {
            return Err(ErrorCode::OutOfRange.because(format!("chunk {chunk}: the copy is not whole")));
        }
        let seal = Seal { length: self.length, blake3: *self.hasher.finalize().as_bytes() };
        if !blake3.is_empty() && *blake3 != seal.blake3 {
            return Err(ErrorCode::Corrupt.because(format!("chunk {chunk}: the copy has another BLAKE3")));
        }
        debug_assert_eq!(self.crcs.len(), self.length.div_ceil(BLOCK_SIZE as u64) as usize);
        let dir = self.dir.clone();
        dir.sync_file(&*self.data)?;
        let content = encode_file(chunk, self.length, &self.crcs, Some(&seal));
        let _lock = store.lock_chunk(chunk)?;
        // The sync proves nothing if the disk failed meanwhile, because another thread may have received the
        // error.
        dir.check_not_fenced()?;
        if let Some(original) = &self.original
            && !store.find(chunk).is_ok_and(|held| Arc::ptr_eq(&held, original))
        {
            return Err(ErrorCode::ChunkNotFound.because(format!("chunk {chunk}: it was removed meanwhile")));
        }
        dir.index.revoke(&dir, chunk)?;
        // Existing files are replaced, not removed first: their good blocks are good in the new files, too,
        // so a stop between the two renames loses none. Data first: checksums can be rebuilt from it.
        if let Some(path) = &self.path {
            dir.rename(path, &dir.data_path(chunk))?;
        }
        self.path = None;
        let was_known = store.has_files_in(chunk, &dir);
        dir.replace(&dir.sums_path(chunk), &content).inspect_err(|_| {
            // On a disk that failed, the state of the files is unknown.
            if !was_known && !dir.is_fenced() {
                // These files are in no inventory, so no order would remove them before the next start.
                let _ = dir.remove_files(chunk);
            }
        })?;
        // The replica to be replaced may be good, and its files are about to be removed.
        dir.check_not_fenced()?;
        dir.gained(self.length);
        self.allocation.shrink(self.length);
        dir.index.add(&dir, chunk, &seal);
        let state = State::Sealed(Sealed::whole(seal));
        store.supersede(Arc::new(Replica::new(chunk, dir, state, seal.length)))?;
        Ok(seal)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // A start removes the file if it cannot be removed now.
            let _ = self.dir.disk().remove(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{bytes, open, read, with_chunk};
    use super::*;

    #[test]
    fn a_copy_on_a_failed_disk_does_not_replace_the_replica() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let data = bytes(1, 3000);
        let (store, appender, _peer) = with_chunk(one.path(), 5, &data, 3000);
        drop(appender);
        let seal = store.seal(5, 3000).unwrap();
        drop(store);
        let store = open(&[one.path(), other.path()], None).unwrap();
        store.set_draining(&[one.path().to_owned()]);
        let held = store.get(5).unwrap();
        let mut incoming = store.incoming(5, 3000, &seal.blake3, true).unwrap().unwrap();
        incoming.write(&data).unwrap();
        incoming.dir.fence("test");
        assert_eq!(incoming.finish(&store, &seal.blake3).unwrap_err().code, ErrorCode::DiskFailed);
        assert!(Arc::ptr_eq(&store.get(5).unwrap(), &held));
        assert_eq!(read(&held, 0, 3000).unwrap(), data);
    }
}
