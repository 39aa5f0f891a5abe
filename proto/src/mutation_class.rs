//! The classes of mutations. The match has no wildcard, so a new mutation needs a decision here.

use crate::fs::file_commit::Target;
use crate::fs::mutation::Op;

/// A pattern for the mutations that only the leader proposes. Unlike a test of [`Op::class`], it keeps a match exhaustive.
#[macro_export]
macro_rules! leader_mutation {
    () => {
        $crate::fs::mutation::Op::InitializeCluster(_)
            | $crate::fs::mutation::Op::RegisterDatanode(_)
            | $crate::fs::mutation::Op::SetDatanodeState(_)
            | $crate::fs::mutation::Op::ExpireSession(_)
            | $crate::fs::mutation::Op::RevokeState(_)
            | $crate::fs::mutation::Op::AddReplica(_)
            | $crate::fs::mutation::Op::MarkReplicaForDeletion(_)
            | $crate::fs::mutation::Op::ReplicaDeleted(_)
            | $crate::fs::mutation::Op::PurgeChunk(_)
            | $crate::fs::mutation::Op::SetChunkDigest(_)
            | $crate::fs::mutation::Op::BeginCompaction(_)
            | $crate::fs::mutation::Op::SwapExtents(_)
            | $crate::fs::mutation::Op::BeginStripe(_)
            | $crate::fs::mutation::Op::FormStripe(_)
            | $crate::fs::mutation::Op::RunSchedule(_)
            | $crate::fs::mutation::Op::RecordBackup(_)
            | $crate::fs::mutation::Op::SettleChunk(_)
            | $crate::fs::mutation::Op::ReviewPolicy(_)
            | $crate::fs::mutation::Op::RecordClasses(_)
            | $crate::fs::mutation::Op::RecordRollback(_)
            | $crate::fs::mutation::Op::IndexChunks(_)
            | $crate::fs::mutation::Op::ForgetDatanode(_)
            | $crate::fs::mutation::Op::ChangeAuthority(_)
            | $crate::fs::mutation::Op::DissolveStripe(_)
            | $crate::fs::mutation::Op::PurgeSnapshot(_)
            | $crate::fs::mutation::Op::ReduceBacklogs(_)
            | $crate::fs::mutation::Op::FreeTrash(_)
            | $crate::fs::mutation::Op::ExpireRemoved(_)
            | $crate::fs::mutation::Op::RecordEvents(_)
            | $crate::fs::mutation::Op::RaiseFeatureLevel(_)
    };
}

/// What a mutation is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MutationClass {
    /// Begins a change of files, directories, snapshots or the trash.
    Change,
    /// Maintains a session or completes its work: the bytes of open files, and acknowledged delegated operations.
    Session,
    /// Changes a setting of the cluster.
    Administration,
    /// Only the leader proposes it.
    Leader,
}

impl Op {
    /// Whether the mutation adds to the metadata, and is needed neither for a removal nor to store what was acknowledged.
    pub fn is_growth(&self) -> bool {
        match self {
            Op::Unlink(_)
            | Op::Rmdir(_)
            | Op::RemoveTree(_)
            | Op::MoveToTrash(_)
            | Op::RestoreFromTrash(_)
            | Op::PurgeTrash(_)
            | Op::PurgeRemoved(_)
            | Op::RemoveXattr(_)
            | Op::RemoveSnapshot(_)
            | Op::RenameSnapshot(_)
            | Op::Rename(_)
            | Op::SetAttr(_)
            | Op::SetQuota(_)
            | Op::SetReplication(_)
            | Op::ClearRange(_)
            | Op::ChangeMirror(_) => false,
            Op::Transaction(all) => all.mutations.iter().filter_map(|one| one.op.as_ref()).any(Op::is_growth),
            Op::Allocate(request) => !request.is_owed,
            _ => self.class() == MutationClass::Change,
        }
    }

    /// Returns the class of the mutation.
    pub fn class(&self) -> MutationClass {
        match self {
            Op::Create(_)
            | Op::Mkdir(_)
            | Op::Mknod(_)
            | Op::Symlink(_)
            | Op::Link(_)
            | Op::Rename(_)
            | Op::Unlink(_)
            | Op::Rmdir(_)
            | Op::SetAttr(_)
            | Op::SetXattr(_)
            | Op::RemoveXattr(_)
            | Op::SetReplication(_)
            | Op::SetQuota(_)
            | Op::MoveToTrash(_)
            | Op::RestoreFromTrash(_)
            | Op::PurgeTrash(_)
            | Op::RemoveTree(_)
            | Op::RestoreRemoved(_)
            | Op::PurgeRemoved(_)
            | Op::CreateSnapshot(_)
            | Op::RemoveSnapshot(_)
            | Op::RenameSnapshot(_)
            | Op::ChangeMirror(_)
            | Op::ClearRange(_)
            | Op::CloneRange(_)
            | Op::DelegateTree(_)
            | Op::Transaction(_) => MutationClass::Change,
            Op::Commit(commit)
                if commit.files.iter().any(|file| matches!(file.target, Some(Target::Create(_)))) =>
            {
                MutationClass::Change
            }
            Op::Commit(_)
            | Op::Allocate(_)
            | Op::Seal(_)
            | Op::Open(_)
            | Op::Close(_)
            | Op::OpenSession(_)
            | Op::CloseSession(_)
            | Op::SetLock(_)
            | Op::UpdateAtimes(_)
            | Op::ReserveInodes(_)
            | Op::ReserveQuota(_)
            | Op::ApplyDelegatedOps(_)
            | Op::ReturnDelegations(_)
            | Op::ChangePortion(_) => MutationClass::Session,
            Op::SetTrash(_)
            | Op::SetSchedule(_)
            | Op::AcceptRestore(_)
            | Op::SetUserLimit(_)
            | Op::ChangeSetting(_) => MutationClass::Administration,
            leader_mutation!() => MutationClass::Leader,
        }
    }
}
