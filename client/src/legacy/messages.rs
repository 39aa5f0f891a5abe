//! The code that `build.rs` generates from `proto/`. Those files are copies from version 0.2.0; never edit them.

use super::fs;
use crate::convert::{Convert, TryConvert};
use crate::{Error, ErrorCode, Result};

// The nesting mirrors the protobuf packages: generated code refers to other packages by it.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub(super) mod cairn {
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
}

// Wildcards and defaults have no effect on a message that has not grown yet.
#[allow(unreachable_patterns, clippy::needless_update)]
mod conversions {
    use super::{Convert, TryConvert, unknown_variant};

    include!(concat!(env!("OUT_DIR"), "/conversions.rs"));
}

fn unknown_variant(oneof: &str) -> Error {
    ErrorCode::Malformed.because(format!("a variant of {oneof} that is newer than version 0.2.0"))
}

/// Converts a mutation that the caller will send later. Without one of its fields, it could have another effect.
pub(super) fn freeze_exactly(op: cairn_proto::fs::mutation::Op) -> Result<fs::mutation::Op> {
    let frozen: fs::mutation::Op = op.clone().try_convert()?;
    let sent: cairn_proto::fs::mutation::Op = frozen.clone().convert();
    if sent != op {
        return Err(
            ErrorCode::NotSupported.because("a mutation with fields that are newer than version 0.2.0")
        );
    }
    Ok(frozen)
}
