//! A commit that travels with its bytes: the datanodes sync both together.

use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::fs;
use cairn_proto::limits::MAX_COMMIT_RECORD;
use prost::Message;

/// The commit of one append, as far as it is known before the append has a place.
#[derive(Debug)]
pub(crate) struct UnplacedCommit {
    /// Session that the commit belongs to.
    pub(crate) session: u64,
    /// Its number among the session's delegated operations, and that of the last one that is applied.
    pub(crate) number: u64,
    pub(crate) applied: u64,
    pub(crate) time_ns: i64,
    /// The commit; the chunk offsets of its extents count from the beginning of the append.
    pub(crate) file: fs::FileCommit,
    /// The last chunk that the record was sent to, or 0.
    chunk: AtomicU64,
}

impl UnplacedCommit {
    pub(crate) fn new(
        (session, number, applied): (u64, u64, u64),
        time_ns: i64,
        file: fs::FileCommit,
    ) -> UnplacedCommit {
        UnplacedCommit { session, number, applied, time_ns, file, chunk: AtomicU64::new(0) }
    }

    /// Returns whether the record was last sent to this chunk.
    pub(crate) fn was_sent_to(&self, chunk: u64) -> bool {
        self.chunk.load(Ordering::Acquire) == chunk
    }

    /// Returns the record for an append at `offset` of `chunk`, which is about to be sent; `None` if it is too large.
    pub(super) fn place(&self, chunk: u64, offset: u64, length: u64) -> Option<fs::CommitRecord> {
        let mut file = self.file.clone();
        for extent in &mut file.extents {
            (extent.chunk, extent.chunk_offset) = (chunk, extent.chunk_offset + offset);
        }
        let op = fs::mutation::Op::Commit(fs::CommitExtents { files: vec![file] });
        let mutation = Some(fs::Mutation { op: Some(op) });
        let operation =
            fs::DelegatedOp { time_ns: self.time_ns, mutation, ..Default::default() }.encode_to_vec();
        if operation.len() > MAX_COMMIT_RECORD {
            return None;
        }
        self.chunk.store(chunk, Ordering::Release);
        let (number, applied, end) = (self.number, self.applied, offset + length);
        Some(fs::CommitRecord { number, applied, operation: operation.into(), end })
    }
}
