//! The grant of a write chain: space for the bytes that its writer has promised to store, and for their checksums.

use cairn_proto::data::{Grant, GrantRequest};
use cairn_proto::ladder::max_chunk_bytes;
use cairn_proto::limits::MAX_CHUNK_SIZE;
use cairn_proto::{ErrorCode, Result};

use super::Directory;
use super::allocation::Claim;
use super::format::{HEADER, RECORD};
use super::open_log::OpenLog;
use super::prewritten::Prewritten;
use super::replica::{Appender, Replica, State};

/// Bytes that stay allocated behind the end of the checksum file: the records of 4,096 blocks or small appends.
const LOG_AHEAD: u64 = 64 << 10;

impl OpenLog {
    /// Keeps [`LOG_AHEAD`] bytes allocated for checksums. False: the disk has no room for that.
    pub fn allocate_log(&mut self, dir: &Directory) -> bool {
        let end = HEADER as u64 + self.records * RECORD as u64;
        if self.log_allocated < end + LOG_AHEAD && dir.preallocate(&*self.sums, end, 2 * LOG_AHEAD).is_ok() {
            self.log_allocated = end + 2 * LOG_AHEAD;
        }
        self.log_allocated >= end + LOG_AHEAD
    }

    /// Frees the blocks behind the last append.
    pub fn free_unwritten(&mut self) {
        // After an error, the seal frees them.
        let _ = self.data.set_length(self.tail.length());
        self.prewritten = Prewritten::default();
    }
}

impl Appender {
    /// Allocates what a writer asks for. On a full disk, the grant is shorter than needed.
    pub fn grant(&mut self, request: GrantRequest) -> Result<Grant> {
        let (replica, length) = (self.replica().clone(), self.length());
        let dir = replica.dir();
        let data = match &mut *replica.lock() {
            State::Open(log) if !log.sealing => {
                if request.releases {
                    log.free_unwritten();
                    self.allocation.shrink(u64::MAX);
                }
                self.lacks_log_room |= !log.allocate_log(dir);
                log.data.clone()
            }
            other => return Err(other.rejection(replica.chunk())),
        };
        let max_length =
            dir.ladders().map(|ladder| max_chunk_bytes(ladder.reserve())).fold(MAX_CHUNK_SIZE, u64::min);
        let ahead = |end: u64| end.min(max_length).saturating_sub(length);
        let claim =
            if request.is_owed { Claim::Owed { chunk_size: request.chunk_size } } else { Claim::Grant };
        // Without the replica's lock: readers must not wait for the disk.
        if !self.lacks_log_room
            && let Err(error) =
                self.allocation.grow(&*data, length, (ahead(request.needed), ahead(request.wanted)), claim)
            && error.code != ErrorCode::DiskFull
        {
            return Err(error);
        }
        Ok(Grant {
            length: length + self.allocation.bytes(),
            max_length,
            requests: 0,
            is_ending: self.lacks_log_room,
        })
    }

    /// Whether the checksums have begun to use up the last space that was allocated for them.
    pub fn lacks_log_room(&self) -> bool {
        self.lacks_log_room
    }
}

impl Replica {
    /// Frees what is left of the grant of a chain that has ended, unless another one has taken over.
    pub fn free_grant(&self) {
        let writer = self.writer.lock();
        if writer.is_none()
            && self.dir().is_usable()
            && let State::Open(log) = &mut *self.lock()
            && !log.sealing
        {
            log.free_unwritten();
        }
    }
}
