//! Changes that the leader proposes to the log.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_proto::fs::{
    AddReplica, BeginCompaction, BeginStripe, ChunkPiece, ClassOfReplica, Classes, DatanodeClasses,
    DissolveStripe, FormStripe, MarkReplicaForDeletion, PurgeChunk, RecordClasses, RecordRollback,
    ReplicaDeleted, ReviewPolicy, SealChunk, SetChunkDigest, SettleChunk, StripeReplica, SwapExtents,
    mutation,
};
use cairn_proto::storage_class::StorageClass;

/// Maximum number of pending proposals; further changes are found again later.
const MAX_PROPOSALS: usize = 512;

/// A change that the leader proposes to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub chunk: u64,
    /// 0 if the change does not concern a single replica.
    pub node: u32,
    pub change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// `copied` is the number of bytes copied for the replica; 0 if it existed already.
    Add {
        copied: u64,
        class: StorageClass,
    },
    Drop {
        bad: bool,
    },
    Forget,
    Purge {
        holders: Vec<u32>,
    },
    Digest(Bytes),
    /// The length of a chunk that was open in a restored state.
    Settle {
        length: u64,
    },
    /// The length of a chunk with a tail.
    SealTail {
        length: u64,
    },
    /// Steps of the compaction `run`: allocate its chunk, record a gathered replica, move extents.
    Begin {
        run: u64,
        length: u64,
        replication: u32,
        classes: Classes,
    },
    Gathered {
        run: u64,
        blake3: Bytes,
    },
    Swap {
        run: u64,
        pieces: Vec<ChunkPiece>,
        enough_replicas: Option<u32>,
    },
    /// Steps of the erasure coding `run`: allocate parity, record a computed part, form the stripe.
    BeginStripe {
        run: u64,
        coding: u32,
        length: u64,
        class: StorageClass,
    },
    Computed {
        run: u64,
        index: usize,
        blake3: Bytes,
    },
    FormStripe {
        run: u64,
        coding: u32,
        parts: Vec<StripeReplica>,
    },
    DissolveStripe,
    ReviewPolicy,
    /// Storage classes, of no single chunk.
    RecordClasses {
        replicas: Vec<ClassOfReplica>,
        datanode: Option<DatanodeClasses>,
    },
    /// A datanode has the chunk, whose id was never allocated.
    Rollback,
}

impl Proposal {
    /// Returns the command that carries out the change.
    pub fn operation(&self) -> mutation::Op {
        let (chunk, node) = (self.chunk, self.node);
        match &self.change {
            Change::Add { class, .. } => mutation::Op::AddReplica(AddReplica {
                chunk,
                node,
                storage_class: class.number(),
                ..AddReplica::default()
            }),
            Change::Drop { bad } => {
                mutation::Op::MarkReplicaForDeletion(MarkReplicaForDeletion { chunk, node, bad: *bad })
            }
            Change::Forget => mutation::Op::ReplicaDeleted(ReplicaDeleted { chunk, node }),
            Change::Purge { .. } => mutation::Op::PurgeChunk(PurgeChunk { chunk }),
            Change::Digest(blake3) => {
                mutation::Op::SetChunkDigest(SetChunkDigest { chunk, node, blake3: blake3.clone() })
            }
            Change::Settle { length } => mutation::Op::SettleChunk(SettleChunk { chunk, length: *length }),
            Change::SealTail { length } => mutation::Op::Seal(SealChunk { chunk, length: *length }),
            Change::Begin { length, replication, classes, .. } => {
                mutation::Op::BeginCompaction(BeginCompaction {
                    length: *length,
                    replication: *replication,
                    classes: (!classes.is_any()).then_some(*classes),
                })
            }
            Change::Gathered { blake3, .. } | Change::Computed { blake3, .. } => {
                mutation::Op::AddReplica(AddReplica { chunk, node, blake3: blake3.clone(), storage_class: 0 })
            }
            Change::Swap { pieces, enough_replicas, .. } => mutation::Op::SwapExtents(SwapExtents {
                into: chunk,
                pieces: pieces.clone(),
                enough_replicas: *enough_replicas,
            }),
            Change::BeginStripe { coding, length, class, .. } => {
                let classes = (!class.is_none()).then(|| Classes::new(*class, StorageClass::NONE));
                mutation::Op::BeginStripe(BeginStripe { coding: *coding, length: *length, classes })
            }
            Change::FormStripe { coding, parts, .. } => {
                mutation::Op::FormStripe(FormStripe { coding: *coding, parts: parts.clone() })
            }
            Change::DissolveStripe => mutation::Op::DissolveStripe(DissolveStripe { chunk }),
            Change::ReviewPolicy => mutation::Op::ReviewPolicy(ReviewPolicy { chunk, outdated: Vec::new() }),
            Change::RecordClasses { replicas, datanode } => mutation::Op::RecordClasses(RecordClasses {
                replicas: replicas.clone(),
                datanode: datanode.clone(),
            }),
            Change::Rollback => mutation::Op::RecordRollback(RecordRollback { chunk }),
        }
    }
}

/// Proposals whose effect the leader has not read yet.
#[derive(Debug, Default)]
pub struct Proposals {
    /// Replicas with a pending proposal.
    pub pending: BTreeSet<(u64, u32)>,
    /// Replicas whose proposals were answered; they stay pending until the chunk was read again.
    pub answered: Vec<(u64, u32)>,
    /// Proposals to submit once the leader's state is unlocked.
    pub outbox: Vec<Proposal>,
}

impl Proposals {
    /// Whether a proposal about this replica is pending.
    pub fn is_pending(&self, chunk: u64, node: u32) -> bool {
        self.pending.contains(&(chunk, node))
    }

    /// Adds a proposal. Returns false if one about the same replica is pending, or if too many are.
    pub fn add(&mut self, proposal: Proposal) -> bool {
        // The scheduler limits these, and a copy that is not recorded was made in vain.
        let is_scheduled = match proposal.change {
            Change::Add { copied, .. } => copied > 0,
            Change::Begin { .. } | Change::Gathered { .. } | Change::Swap { .. } => true,
            Change::BeginStripe { .. } | Change::Computed { .. } | Change::FormStripe { .. } => true,
            _ => false,
        };
        if (self.pending.len() >= MAX_PROPOSALS && !is_scheduled)
            || !self.pending.insert((proposal.chunk, proposal.node))
        {
            return false;
        }
        self.outbox.push(proposal);
        true
    }
}
