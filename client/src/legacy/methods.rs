//! The methods and conversions that the messages had in version 0.2.0.

use std::ops::AddAssign;

use super::fs;
use crate::convert::Convert;
use crate::{Error, ErrorCode, Protection};

impl fs::Extent {
    /// Grows by `next` if that continues it, both in the file and in the chunk. Returns whether it did.
    pub fn absorb(&mut self, next: &fs::Extent) -> bool {
        let continues = next.chunk == self.chunk
            && next.chunk_offset == self.chunk_offset + self.length
            && next.file_offset == self.file_offset + self.length;
        if continues {
            self.length += next.length;
        }
        continues
    }
}

/// Set in a recalled directory: the recall is for the portion of its quota. No delegated inode has such a number.
const PORTION: u64 = 1 << 63;

impl fs::DelegationConflict {
    /// Returns the conflict with a session's portion of a quota.
    pub fn with_portion(session: u64, quota: u64) -> fs::DelegationConflict {
        fs::DelegationConflict { directory: quota | PORTION, session, tail_chunk: 0 }
    }

    /// Returns the quota, if a recall is for a portion.
    pub fn recalled_portion(recalled: u64) -> Option<u64> {
        (recalled & PORTION != 0).then_some(recalled & !PORTION)
    }

    /// Returns the error that other sessions get.
    pub fn error(self) -> Error {
        let fs::DelegationConflict { directory: inode, session, tail_chunk } = self;
        ErrorCode::Delegated.because(match tail_chunk {
            0 if inode & PORTION != 0 => format!("session {session} has a portion of the quota"),
            0 => format!("inode {inode} of session {session}"),
            chunk => {
                format!("inode {inode} waits for the datanodes of chunk {chunk}, which have its last bytes")
            }
        })
    }
}

impl From<fs::DelegationConflict> for fs::Error {
    fn from(conflict: fs::DelegationConflict) -> fs::Error {
        fs::Error { delegation: Some(conflict), ..conflict.error().into() }
    }
}

impl fs::TrafficCounts {
    /// Returns the bytes that were read or written.
    pub fn bytes(&self) -> u64 {
        self.bytes_read.saturating_add(self.bytes_written)
    }
}

impl AddAssign for fs::TrafficCounts {
    fn add_assign(&mut self, other: fs::TrafficCounts) {
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes_read = self.bytes_read.saturating_add(other.bytes_read);
        self.bytes_written = self.bytes_written.saturating_add(other.bytes_written);
    }
}

impl From<Error> for fs::Error {
    fn from(error: Error) -> fs::Error {
        fs::Error { code: error.code as u32, detail: error.detail, delegation: None }
    }
}

impl Protection {
    /// Returns the protection that the attributes of a file or a directory say.
    pub fn of(attr: &fs::Attr) -> Protection {
        cairn_engine::Protection::of(&attr.convert()).convert()
    }
}

impl From<fs::Error> for Error {
    fn from(error: fs::Error) -> Error {
        Error::from_number(error.code, error.detail)
    }
}

/// Names that these codes had in the first release, for programs that use them.
#[allow(missing_docs, non_upper_case_globals)]
impl ErrorCode {
    #[deprecated(note = "renamed to `UnsupportedVersion`")]
    pub const Version: ErrorCode = ErrorCode::UnsupportedVersion;
    #[deprecated(note = "renamed to `InsufficientDatanodes`")]
    pub const NoDatanodes: ErrorCode = ErrorCode::InsufficientDatanodes;
    #[deprecated(note = "renamed to `ChunkNotFound`")]
    pub const ChunkUnknown: ErrorCode = ErrorCode::ChunkNotFound;
    #[deprecated(note = "renamed to `OutOfRange`")]
    pub const PastEnd: ErrorCode = ErrorCode::OutOfRange;
    #[deprecated(note = "renamed to `Unverified`")]
    pub const Unchecked: ErrorCode = ErrorCode::Unverified;
    #[deprecated(note = "renamed to `InvalidCapability`")]
    pub const NoCapability: ErrorCode = ErrorCode::InvalidCapability;
}
