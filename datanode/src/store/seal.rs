//! Sealing a replica.

use std::time::Instant;

use cairn_host::disk::DiskFile;
use cairn_proto::checksum::crc32c;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, Result};

use super::format::{Seal, encode_file};
use super::replica::{Replica, Sealed, State};

const BLOCK: u64 = BLOCK_SIZE as u64;
/// Bytes read at a time while hashing.
const READ_BYTES: usize = 16 * BLOCK_SIZE;

impl Replica {
    /// Truncates the replica to `length`, verifies and hashes the rest, and makes it immutable, durably.
    /// Sealing again at the same length returns the same seal.
    pub(super) fn seal(&self, length: u64) -> Result<Seal> {
        let chunk = self.chunk();
        let (data, held, crcs, begun) = {
            let mut state = self.lock();
            match &mut *state {
                State::Sealed(sealed) if sealed.seal.length == length => return Ok(sealed.seal),
                State::Open(log) if log.tail.length() < length => {
                    let held = log.tail.length();
                    return Err(ErrorCode::OutOfRange
                        .because(format!("chunk {chunk}: seal at {length}, length {held}")));
                }
                State::Open(log) => {
                    log.sealing = true;
                    let held = log.tail.length();
                    (
                        log.data.clone(),
                        held,
                        log.crcs.clone(),
                        log.hash.for_seal(held, length, Instant::now()),
                    )
                }
                State::Sealed(sealed) => {
                    let had = sealed.seal.length;
                    let detail = format!("chunk {chunk} at {had}, not at {length}");
                    return Err(ErrorCode::ChunkSealed.because(detail));
                }
                other => return Err(other.rejection(chunk)),
            }
        };
        let hashed = self.hash(&*data, held, length, crcs, begun);
        let sealed = hashed.and_then(|(seal, crcs)| self.finish_seal(&*data, seal, &crcs));
        if sealed.is_err()
            && let State::Open(log) = &mut *self.lock()
        {
            // Appends may go on: the namenode's next order, or the replica's writer, decides.
            log.sealing = false;
        }
        sealed
    }

    /// Syncs the hashed data, and then writes the seal durably.
    fn finish_seal(&self, data: &dyn DiskFile, seal: Seal, crcs: &[u32]) -> Result<Seal> {
        let (chunk, dir) = (self.chunk(), self.dir());
        let _guard = self.lock_syncs();
        // Another sync may have failed while the cache was being hashed, and received the error instead of
        // the one below.
        self.check_open(&self.lock())?;
        if let Err(error) = dir.sync_file(data) {
            self.fail_sync(&mut self.lock(), &error);
            return Err(error);
        }
        dir.check_not_fenced()?;
        let content = encode_file(chunk, seal.length, crcs, Some(&seal));
        dir.replace(&dir.sums_path(chunk), &content)?;
        let mut state = self.lock();
        self.check_open(&state)?;
        let before = self.length();
        self.set_state(&mut state, State::Sealed(Sealed::whole(seal)));
        drop(state);
        dir.lost(before - seal.length);
        // The seal is valid already. If the file cannot be truncated now, the next start truncates it.
        let _ = dir.truncate(data, seal.length);
        Ok(seal)
    }

    fn check_open(&self, state: &State) -> Result<()> {
        match state {
            State::Open(_) => Ok(()),
            other => Err(other.rejection(self.chunk())),
        }
    }

    /// Verifies the blocks from `at` to `length`, and hashes what `hasher` lacks. The CRC of the last
    /// block changes when the cut goes through it. `held`: number of bytes that were appended.
    fn hash(
        &self,
        data: &dyn DiskFile,
        held: u64,
        length: u64,
        mut crcs: Vec<u32>,
        (mut hasher, mut at): (blake3::Hasher, u64),
    ) -> Result<(Seal, Vec<u32>)> {
        let chunk = self.chunk();
        let mut buffer = vec![0; READ_BYTES.min((held - at) as usize)];
        while at < length {
            // Whole blocks as they were appended are read, so that the cut block can be verified too.
            let size = ((held - at) as usize).min(READ_BYTES);
            let part = &mut buffer[..size];
            data.read_exact_at(part, at).map_err(|error| self.file_error(&error))?;
            for (index, block) in part.chunks(BLOCK_SIZE).enumerate() {
                let start = at + (index * BLOCK_SIZE) as u64;
                let number = (start / BLOCK) as usize;
                if start >= length {
                    break;
                }
                if crcs.get(number) != Some(&crc32c(block)) {
                    return Err(ErrorCode::Corrupt.because(format!("chunk {chunk}: block {number}")));
                }
                let kept = &block[..block.len().min((length - start) as usize)];
                if kept.len() < block.len() {
                    crcs[number] = crc32c(kept);
                }
                hasher.update(kept.get((hasher.count() - start) as usize..).unwrap_or_default());
            }
            at += size as u64;
        }
        crcs.truncate(length.div_ceil(BLOCK) as usize);
        Ok((Seal { length, blake3: *hasher.finalize().as_bytes() }, crcs))
    }
}

#[cfg(test)]
mod tests {
    use super::super::ReplicaState;
    use super::super::tests::{append, bytes, flip, open, with_chunk};
    use super::*;

    #[test]
    fn the_digest_is_that_of_the_content_however_it_has_arrived() {
        let data = bytes(1, 5 << 20);
        let (large, small) = data.split_at(data.len() - 200_000);
        for (step, cut) in [(200_000, 0), (1000, 0), (1000, 7), (200_000, 7), (1000, 300_000)] {
            let dir = tempfile::tempdir().unwrap();
            let (store, mut appender, _peer) = with_chunk(dir.path(), 5, large, 999_999);
            small.chunks(step).for_each(|part| append(&mut appender, part).unwrap());
            let kept = &data[..data.len() - cut];
            let seal = appender.replica().seal(kept.len() as u64).unwrap();
            assert_eq!(blake3::hash(kept), seal.blake3, "{step} {cut}");
            store.verify(5).unwrap();
        }
    }

    #[test]
    fn a_replica_that_was_damaged_while_open_is_neither_cut_nor_verified() {
        let data = bytes(1, 5 << 20);
        let length = data.len() as u64;
        for damaged in [0, length - 2] {
            let dir = tempfile::tempdir().unwrap();
            let (store, appender, _peer) = with_chunk(dir.path(), 5, &data, 1 << 20);
            let replica = appender.replica();
            flip(&replica.dir().data_path(5), damaged);
            assert_eq!(replica.seal(length - 1).unwrap_err().code, ErrorCode::Corrupt);
            let sealed = replica.seal(length).map(|seal| assert_eq!(blake3::hash(&data), seal.blake3));
            assert!(damaged == 0 || sealed.is_err(), "the last block is read");
            assert_eq!(sealed.and_then(|()| store.verify(5)).unwrap_err().code, ErrorCode::Corrupt);
        }
    }

    #[test]
    fn a_sync_that_fails_beside_a_seal_ends_it() {
        let dir = tempfile::tempdir().unwrap();
        let data = bytes(1, 100_000);
        let (store, mut appender, _peer) = with_chunk(dir.path(), 5, &data, 50_000);
        let replica = appender.replica().clone();
        let (file, crcs) = match &*replica.lock() {
            State::Open(log) => (log.data.clone(), log.crcs.clone()),
            other => panic!("{other:?}"),
        };
        let (seal, crcs) = replica.hash(&*file, 100_000, 90_000, crcs, Default::default()).unwrap();
        let lost = ErrorCode::DiskFull.because("written back too late");
        replica.fail_sync(&mut replica.lock(), &lost);
        // The disk works again, and does not report the dropped pages a second time.
        assert_eq!(replica.finish_seal(&*file, seal, &crcs).unwrap_err().code, ErrorCode::Corrupt);
        assert_eq!(appender.sync().unwrap_err().code, ErrorCode::Corrupt);
        assert_eq!((replica.phase(), replica.digest()), (ReplicaState::Damaged, None));
        drop((appender, replica, store));
        let store = open(&[dir.path()], None).unwrap();
        assert_eq!(store.get(5).unwrap().phase(), ReplicaState::Unchecked, "no seal reached the disk");
    }
}
