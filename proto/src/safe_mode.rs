//! The operations that a cluster in safe mode rejects.

use crate::MutationClass;
use crate::fs::mutation;

/// Name of the setting that turns it on.
pub const SETTING: &str = "safe_mode";
/// Detail of the error `ReadOnly` for a rejected operation. Clients tell it from that of a snapshot by this text.
pub const REASON: &str = "the cluster is in safe mode";

/// Whether a cluster in safe mode rejects the operation. It accepts what ends the work that clients have begun: the bytes
/// of files that they have open, and changes in delegated directories that programs believe to be done.
pub fn is_rejected(op: &mutation::Op) -> bool {
    op.class() == MutationClass::Change
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{self, file_commit};

    #[test]
    fn open_files_can_be_finished_and_no_new_ones_created() {
        let commit = |target| {
            let file = fs::FileCommit { target: Some(target), ..Default::default() };
            mutation::Op::Commit(fs::CommitExtents { files: vec![file] })
        };
        assert!(!is_rejected(&commit(file_commit::Target::Inode(7))));
        assert!(is_rejected(&commit(file_commit::Target::Create(fs::CreateFile::default()))));
        assert!(is_rejected(&mutation::Op::Mkdir(fs::Mkdir::default())));
        assert!(!is_rejected(&mutation::Op::ApplyDelegatedOps(fs::ApplyDelegatedOps::default())));
        assert!(!is_rejected(&mutation::Op::ChangeSetting(fs::ChangeSetting::default())));
    }
}
