//! What a request takes from the gateway's budget of memory. It reserves all at once, before its body is read, so that no
//! two requests wait for each other.

use cairn_gateway::budget::Budget;
use cairn_proto::limits::MAX_PAYLOAD;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::{Error, Result, s3_error};

/// Bytes that need no reservation, so that small requests never wait for large ones. The limit of connections bounds them.
const FREE_BYTES: u64 = 64 << 10;
/// Ratio of the memory for parsing a document to its size.
const DOCUMENT_FACTOR: u64 = 8;
/// Number of blocks that an upload holds while they are received, hashed and stored.
const UPLOAD_BLOCKS: u64 = 4;

/// Memory that is taken until this is dropped.
pub type Reservation = Option<OwnedSemaphorePermit>;

/// The kinds of bodies.
#[derive(Clone, Copy)]
pub enum Transfer {
    /// XML, which is parsed as a whole.
    Document,
    /// The content of an object or part.
    Upload,
    /// The content of a response.
    Download,
}

/// Waits for the memory for a body of at most `length` bytes.
pub async fn reserve(budget: &Budget, transfer: Transfer, length: u64) -> Result<Reservation> {
    let bytes = match transfer {
        _ if length <= FREE_BYTES => return Ok(None),
        Transfer::Document => length * DOCUMENT_FACTOR,
        Transfer::Upload => length.min(UPLOAD_BLOCKS * MAX_PAYLOAD as u64),
        Transfer::Download => length.min(MAX_PAYLOAD as u64),
    };
    budget.reserve(bytes as usize).await.map(Some).map_err(|_| exhausted())
}

/// Returns the error for a request that gets no memory.
pub fn exhausted() -> Error {
    s3_error!(SlowDown, "Other requests use all of the gateway's request_memory_mib; retry.")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn large_requests_wait_for_each_other_and_small_ones_pass() {
        let budget = Budget::new(8 << 10);
        let passes = |transfer, length| reserve(&budget, transfer, length).now_or_never().is_some();
        let document = reserve(&budget, Transfer::Document, 1 << 20).await.unwrap();
        for transfer in [Transfer::Document, Transfer::Upload, Transfer::Download] {
            assert!(passes(transfer, FREE_BYTES) && !passes(transfer, FREE_BYTES + 1));
        }
        drop(document);
        assert!(passes(Transfer::Upload, u64::MAX));
    }
}
