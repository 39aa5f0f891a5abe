//! The properties of every mutation, in one table: [`Op::properties`].
//!
//! The table has no wildcard and no default, so a new mutation needs a decision on each property.

use crate::credentials::is_protected;
use crate::fs::file_commit::Target;
use crate::fs::mutation::Op;
use crate::fs::{DelegatedOp, FileCommit, Mutation, NodeRef, SetLock};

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

/// Whether a mutation is refused while the disk of a namenode is full.
#[derive(Clone, Copy, Debug)]
pub enum Growth<'a> {
    /// It adds to the metadata, and is needed neither for a removal nor to store what was acknowledged.
    Grows,
    /// It adds nothing, or cannot be done without.
    Exempt,
    /// It grows if one of these does.
    AnyOf(&'a [Mutation]),
}

/// How a client protects a mutation against lost locks and against a second execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// A mount changes files or names with it. It passes the lock fence, and the replay records its result.
    Fenced,
    /// Neither applies.
    Unfenced,
}

/// The right that the caller's certificate needs. The state machine checks file permissions afterwards.
#[derive(Clone, Copy, Debug)]
pub enum Privilege<'a> {
    /// The right `files`.
    Files,
    /// The same, but as a call of its own it is open to everybody who may hold a session.
    Upkeep,
    /// The right `gateway`.
    Gateway,
    /// The same, but `files` for a tenant: it divides its own quota, which it cannot change.
    GatewayOrTenant,
    /// The right `admin`.
    Admin,
    /// The highest right of the parts of a transaction.
    OfParts(&'a [Mutation]),
    /// The highest right of a series of delegated operations.
    OfSeries(&'a [DelegatedOp]),
}

/// What a mutation acts on, and so what is checked for a caller that is confined to a directory.
#[derive(Clone, Copy, Debug)]
pub enum Reach<'a> {
    /// Only `NodeRef`s, which are checked while they are resolved. A name needs a directory inside, so the top one is
    /// neither moved nor removed.
    Paths,
    /// What the session already has.
    Held,
    /// Several things, each of which is checked when its turn has come.
    Piecewise,
    /// An inode by its bare number, which has to be inside.
    Inode(u64),
    /// Several of those.
    Inodes(&'a [u64]),
    /// A lock: its file has to be inside, unless the session only gives the lock up.
    Lock(&'a SetLock),
    /// The quota of a directory, which has to be below the top one.
    Quota(&'a Option<NodeRef>),
    /// The trash, which is out of reach.
    Trash,
    /// The whole cluster, which is out of reach.
    Cluster,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Properties<'a> {
    /// For safe mode and for the pace of changes.
    pub class: MutationClass,
    /// For a namenode with a full disk.
    pub growth: Growth<'a>,
    /// For the client's lock fence and replay.
    pub fencing: Fencing,
    /// For the check of certificates.
    pub privilege: Privilege<'a>,
    /// For the confinement to a directory.
    pub reach: Reach<'a>,
}

impl Op {
    /// Returns the properties of the mutation.
    pub fn properties(&self) -> Properties<'_> {
        use Fencing::{Fenced, Unfenced};
        use Growth::{AnyOf, Exempt, Grows};
        use MutationClass::{Administration, Change, Leader, Session};
        use Privilege::{Admin, Files, Gateway, GatewayOrTenant, OfParts, OfSeries, Upkeep};
        use Reach::{Cluster, Held, Inode, Inodes, Lock, Paths, Piecewise, Quota, Trash};

        let row = |class, growth, fencing, privilege, reach| Properties {
            class,
            growth,
            fencing,
            privilege,
            reach,
        };
        let by_name = |name: &[u8]| if is_protected(name) { Gateway } else { Files };
        let creates = |file: &FileCommit| matches!(file.target, Some(Target::Create(_)));

        match self {
            // Names.
            Op::Create(_) => row(Change, Grows, Fenced, Files, Paths),
            Op::Mkdir(_) => row(Change, Grows, Fenced, Files, Paths),
            Op::Mknod(_) => row(Change, Grows, Fenced, Files, Paths),
            Op::Symlink(_) => row(Change, Grows, Fenced, Files, Paths),
            Op::Link(_) => row(Change, Grows, Fenced, Files, Paths),
            Op::Rename(_) => row(Change, Exempt, Fenced, Files, Paths),
            Op::Unlink(_) => row(Change, Exempt, Fenced, Files, Paths),
            Op::Rmdir(_) => row(Change, Exempt, Fenced, Files, Paths),
            Op::RemoveTree(_) => row(Change, Exempt, Unfenced, Files, Paths),
            Op::Transaction(all) => {
                row(Change, AnyOf(&all.mutations), Unfenced, OfParts(&all.mutations), Piecewise)
            }

            // Attributes.
            Op::SetAttr(_) => row(Change, Exempt, Fenced, Files, Paths),
            Op::SetXattr(request) => row(Change, Grows, Fenced, by_name(&request.name), Paths),
            Op::RemoveXattr(request) => row(Change, Exempt, Fenced, by_name(&request.name), Paths),
            Op::SetReplication(_) => row(Change, Exempt, Unfenced, Files, Paths),
            Op::SetQuota(request) => row(Change, Exempt, Unfenced, GatewayOrTenant, Quota(&request.at)),
            // One file that was moved out of a confinement does not fail the others, here and in a commit.
            Op::UpdateAtimes(_) => row(Session, Exempt, Unfenced, Files, Piecewise),

            // The content of files.
            Op::Allocate(request) if request.is_owed => row(Session, Exempt, Unfenced, Files, Held),
            Op::Allocate(_) => row(Session, Grows, Unfenced, Files, Held),
            Op::Commit(all) if all.files.iter().any(creates) => row(Change, Grows, Fenced, Files, Piecewise),
            Op::Commit(_) => row(Session, Exempt, Fenced, Files, Piecewise),
            Op::Seal(_) => row(Session, Exempt, Unfenced, Files, Held),
            Op::ClearRange(request) => row(Change, Exempt, Fenced, Files, Inode(request.inode)),
            // The target is checked as that of a commit.
            Op::CloneRange(request) => row(Change, Grows, Fenced, Files, Inode(request.source)),

            // Sessions, open files and locks.
            Op::OpenSession(_) => row(Session, Exempt, Unfenced, Upkeep, Cluster),
            Op::CloseSession(_) => row(Session, Exempt, Unfenced, Upkeep, Held),
            Op::Open(request) => row(Session, Exempt, Unfenced, Files, Inode(request.inode)),
            Op::Close(_) => row(Session, Exempt, Unfenced, Upkeep, Held),
            Op::SetLock(request) => row(Session, Exempt, Unfenced, Files, Lock(request)),

            // Delegations.
            Op::DelegateTree(request) => row(Change, Grows, Unfenced, Files, Inodes(&request.inodes)),
            Op::ApplyDelegatedOps(all) => row(Session, Exempt, Unfenced, OfSeries(&all.ops), Piecewise),
            Op::ReturnDelegations(_) => row(Session, Exempt, Unfenced, Files, Held),
            Op::ReserveInodes(_) => row(Session, Exempt, Unfenced, Files, Held),
            // The old portion of a quota is returned in any case; only the new one is checked.
            Op::ReserveQuota(_) => row(Session, Exempt, Unfenced, Files, Piecewise),
            Op::ChangePortion(_) => row(Session, Exempt, Unfenced, Files, Piecewise),

            // The trash.
            Op::MoveToTrash(_) => row(Change, Exempt, Unfenced, Files, Paths),
            Op::RestoreFromTrash(_) => row(Change, Exempt, Unfenced, Files, Trash),
            Op::PurgeTrash(_) => row(Change, Exempt, Unfenced, Files, Trash),
            Op::RestoreRemoved(_) => row(Change, Grows, Unfenced, Files, Trash),
            Op::PurgeRemoved(_) => row(Change, Exempt, Unfenced, Files, Trash),

            // Snapshots and mirrors.
            Op::CreateSnapshot(_) => row(Change, Grows, Unfenced, Files, Paths),
            Op::RemoveSnapshot(_) => row(Change, Exempt, Unfenced, Files, Paths),
            Op::RenameSnapshot(_) => row(Change, Exempt, Unfenced, Files, Paths),
            Op::LockSnapshot(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::ChangeMirror(_) => row(Change, Exempt, Unfenced, Files, Cluster),

            // Settings.
            Op::SetSchedule(request) if request.at.is_some() && request.lock_ms.is_none() => {
                row(Administration, Exempt, Unfenced, Files, Paths)
            }
            Op::SetSchedule(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::SetTrash(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::AcceptRestore(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::SetUserLimit(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::SetOwnerQuota(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),
            Op::ChangeSetting(_) => row(Administration, Exempt, Unfenced, Admin, Cluster),

            // The namenode refuses these for every client.
            leader_mutation!() => row(Leader, Exempt, Unfenced, Admin, Cluster),
        }
    }

    /// Returns the class of the mutation.
    pub fn class(&self) -> MutationClass {
        self.properties().class
    }

    /// Whether the mutation adds to the metadata, and is needed neither for a removal nor to store what was acknowledged.
    pub fn is_growth(&self) -> bool {
        match self.properties().growth {
            Growth::Grows => true,
            Growth::Exempt => false,
            Growth::AnyOf(parts) => parts.iter().filter_map(|part| part.op.as_ref()).any(Op::is_growth),
        }
    }
}
