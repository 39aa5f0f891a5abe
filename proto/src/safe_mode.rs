//! The operations that a cluster in safe mode rejects.

use crate::fs::mutation;
use crate::{Cause, Error, ErrorCode, MutationClass};

/// Name of the setting that turns it on.
pub const SETTING: &str = "safe_mode";
/// Stands for [`Cause::SafeMode`] on the wire. Released namenodes and clients rely on these exact bytes.
pub(crate) const DETAIL: &str = "the cluster is in safe mode";

/// Returns the error for a rejected operation.
pub fn error() -> Error {
    ErrorCode::ReadOnly.because(DETAIL).caused_by(Cause::SafeMode)
}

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
