//! The protocol between CairnFS processes: messages, error codes, checksums and the data-plane frame.
//!
//! This crate uses no socket, file, clock or randomness.

pub mod acl;
pub mod capability;
pub mod checksum;
pub mod checksummed_json;
pub mod coding;
mod datanode_name;
mod delegation_conflict;
pub mod error;
mod extent;
pub mod frame;
pub mod inventory;
pub mod limits;
pub mod lock;
mod mutation_class;
pub mod pace;
pub mod path;
pub mod protection;
pub mod rate_limit;
pub mod redundancy;
pub mod safe_mode;
pub mod snapshot;
pub mod version;

pub use datanode_name::datanode_name;
pub use delegation_conflict::DelegationConflict;
pub use error::{Cause, Error, ErrorCode, Result};
pub use mutation_class::MutationClass;

// The nesting mirrors the protobuf packages: generated code refers to other packages by it.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
mod cairn {
    pub mod fs {
        pub mod v1 {
            tonic::include_proto!("cairn.fs.v1");

            // Names that these messages had in the first release, for programs that use them.
            #[deprecated(note = "renamed to `LeaderStats`")]
            pub type WorkInfo = LeaderStats;
            #[deprecated(note = "renamed to `IoCounters`")]
            pub type Traffic = IoCounters;
            #[deprecated(note = "renamed to `XattrNames`")]
            pub type Names = XattrNames;
            #[deprecated(note = "renamed to `UpdateAtimes`")]
            pub type MarkRead = UpdateAtimes;
            #[deprecated(note = "renamed to `AtimeUpdate`")]
            pub type FileRead = AtimeUpdate;
            #[deprecated(note = "renamed to `MoveToTrash`")]
            pub type Discard = MoveToTrash;
            #[deprecated(note = "renamed to `RestoreFromTrash`")]
            pub type Restore = RestoreFromTrash;
            #[deprecated(note = "renamed to `Empty`")]
            pub type Nothing = Empty;
            #[deprecated(note = "renamed to `FsckFile`")]
            pub type CheckFile = FsckFile;
            #[deprecated(note = "renamed to `FsckFileReply`")]
            pub type FileCheck = FsckFileReply;
            #[deprecated(note = "renamed to `FsckChunks`")]
            pub type CheckChunks = FsckChunks;
            #[deprecated(note = "renamed to `FsckChunksReply`")]
            pub type ChunksCheck = FsckChunksReply;
            #[deprecated(note = "renamed to `FsckNode`")]
            pub type CheckNode = FsckNode;
            #[deprecated(note = "renamed to `FsckNodeReply`")]
            pub type NodeCheck = FsckNodeReply;

            #[allow(non_snake_case)]
            impl mutation::Op {
                #[deprecated(note = "renamed to `UpdateAtimes`")]
                pub fn MarkRead(request: UpdateAtimes) -> mutation::Op {
                    mutation::Op::UpdateAtimes(request)
                }

                #[deprecated(note = "renamed to `MoveToTrash`")]
                pub fn Discard(request: MoveToTrash) -> mutation::Op {
                    mutation::Op::MoveToTrash(request)
                }

                #[deprecated(note = "renamed to `RestoreFromTrash`")]
                pub fn Restore(request: RestoreFromTrash) -> mutation::Op {
                    mutation::Op::RestoreFromTrash(request)
                }
            }

            #[allow(non_snake_case)]
            impl query::Op {
                #[deprecated(note = "renamed to `FsckFile`")]
                pub fn CheckFile(request: FsckFile) -> query::Op {
                    query::Op::FsckFile(request)
                }

                #[deprecated(note = "renamed to `FsckChunks`")]
                pub fn CheckChunks(request: FsckChunks) -> query::Op {
                    query::Op::FsckChunks(request)
                }

                #[deprecated(note = "renamed to `FsckNode`")]
                pub fn CheckNode(request: FsckNode) -> query::Op {
                    query::Op::FsckNode(request)
                }
            }
        }
    }
    pub mod control {
        pub mod v1 {
            tonic::include_proto!("cairn.control.v1");

            #[deprecated(note = "renamed to `GetLeaderReply`")]
            pub type WhoLeadsReply = GetLeaderReply;
        }
    }
    pub mod data {
        pub mod v1 {
            tonic::include_proto!("cairn.data.v1");

            #[deprecated(note = "renamed to `StatReplicaRequest`")]
            pub type StatReplica = StatReplicaRequest;
            #[deprecated(note = "renamed to `StatReplicaReply`")]
            pub type ReplicaStat = StatReplicaReply;
            #[deprecated(note = "renamed to `ListReplicasRequest`")]
            pub type ListReplicas = ListReplicasRequest;
            #[deprecated(note = "renamed to `ListReplicasReply`")]
            pub type ReplicaList = ListReplicasReply;
        }
    }
    pub mod store {
        pub mod v1 {
            tonic::include_proto!("cairn.store.v1");
        }
    }
}

/// The control plane between processes (`proto/control.proto`).
pub use cairn::control::v1 as control;
/// Headers of the data plane (`proto/data.proto`).
pub use cairn::data::v1 as data;
/// The namespace: mutations, queries and their answers (`proto/fs.proto`).
pub use cairn::fs::v1 as fs;

/// Records of a namenode's store (`proto/store.proto`).
pub use cairn::store::v1 as store;

/// The inode of `/`.
pub const ROOT_INODE: u64 = 1;
