//! The details of [`ErrorCode::Delegated`] in a typed field, so that no program depends on the wording.

use crate::error::{Error, ErrorCode};
pub use crate::fs::DelegationConflict;

/// Set in a recalled directory: the recall is for the portion of its quota. No delegated inode has such a number.
const PORTION: u64 = 1 << 63;
/// Set in the quota of a portion: it is the session's reservation for writes.
const RESERVATION: u64 = 1 << 62;

impl DelegationConflict {
    /// Returns the conflict with a session's portion of a quota.
    pub fn with_portion(session: u64, quota: u64) -> DelegationConflict {
        DelegationConflict { directory: quota | PORTION, session, tail_chunk: 0 }
    }

    /// Returns the number under which a reservation is recorded and recalled, as a portion is under that of its quota.
    pub fn reservation_key(quota: u64) -> u64 {
        quota | RESERVATION
    }

    /// Returns the quota, if a portion's number is a [`DelegationConflict::reservation_key`].
    pub fn reserved_quota(key: u64) -> Option<u64> {
        (key & RESERVATION != 0).then_some(key & !RESERVATION)
    }

    /// Returns the quota, if a recall is for a portion.
    pub fn recalled_portion(recalled: u64) -> Option<u64> {
        (recalled & PORTION != 0).then_some(recalled & !PORTION)
    }

    /// Returns the error that other sessions get.
    pub fn error(self) -> Error {
        let DelegationConflict { directory: inode, session, tail_chunk } = self;
        ErrorCode::Delegated.because(match tail_chunk {
            0 if inode & PORTION != 0 => format!("session {session} has a portion of the quota"),
            0 => format!("inode {inode} of session {session}"),
            chunk => {
                format!("inode {inode} waits for the datanodes of chunk {chunk}, which have its last bytes")
            }
        })
    }
}

impl From<DelegationConflict> for crate::fs::Error {
    fn from(conflict: DelegationConflict) -> crate::fs::Error {
        crate::fs::Error { delegation: Some(conflict), ..conflict.error().into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs;

    #[test]
    fn programs_read_the_conflict_from_its_field_and_not_from_the_detail() {
        let held = DelegationConflict { directory: 77, session: 5, tail_chunk: 0 };
        let sent = fs::Error::from(held);
        assert_eq!((sent.code, sent.delegation), (ErrorCode::Delegated as u32, Some(held)));
        assert_eq!(fs::Error::from(ErrorCode::NotFound.because(held.error().detail)).delegation, None);
    }
}
