//! Values that a client has already assigned to what its delegated operations create.

use std::collections::BTreeSet;

use cairn_proto::ErrorCode;
use cairn_proto::store::InodeRange;

use crate::error::ApplyResult;

/// Values that the client assigned to the current delegated operation, and results of the whole series.
#[derive(Debug, Default)]
pub(crate) struct ClientAssigned {
    /// The session whose operations these are.
    pub session: u64,
    pub time_ns: i64,
    pub inode: u64,
    pub reserved: Vec<InodeRange>,
    /// Files that lose their last name are deleted at once (`sessions::delegation::has_private_files`).
    pub has_private_files: bool,
    /// The client has the rights of one user, and is not trusted to stay within its portions.
    pub is_user: bool,
    /// Whether the current operation is subject to quotas all the same.
    pub held: bool,
    /// The quota whose portion the client has used for the current operation; 0: none.
    pub quota: u64,
    /// Whether delegated operations were done below a quota without a portion of it, or with a portion of another one.
    pub limited: bool,
    /// The directories whose `delegated_quota` was compared with their nearest quota in this series.
    pub compared: BTreeSet<u64>,
    /// The limits that are known to have the session's portion of a quota, each with that quota.
    pub covered: BTreeSet<(u64, u64)>,
}

impl ClientAssigned {
    /// Returns the number of the inode that the operation creates. It must be reserved and unused: numbers
    /// only go up.
    pub fn number(&mut self) -> ApplyResult<u64> {
        let id = std::mem::take(&mut self.inode);
        let Some(at) = self.reserved.iter().position(|range| (range.next..range.end).contains(&id)) else {
            return Err(ErrorCode::Invalid.because(format!("inode {id} is not reserved")).into());
        };
        self.reserved.drain(..at);
        self.reserved[0].next = id + 1;
        Ok(id)
    }
}
