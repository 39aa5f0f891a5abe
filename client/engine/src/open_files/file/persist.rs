//! Data before metadata: a commit names bytes only once they are on disk.
//!
//! A commit drops the file's old content, and is in the log of a majority at once. If it came before its
//! bytes, a loss of power everywhere would take the new bytes and the old ones with them.

use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};

use super::durable::SYNCS_AT_ONCE;
use super::parts::durability::chunk_ends;
use crate::data_path::write::Durable;
use crate::open_files::client::Client;
use crate::types::backoff::Backoff;

impl Client {
    /// Waits until the bytes of `extents`, which this client has appended, are on disk: on all replicas while
    /// the chain lives, else on those that answer. After a final error, they are lost.
    pub(crate) fn persist<'a>(&'a self, extents: &'a [fs::Extent]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            futures::stream::iter(chunk_ends(extents))
                .map(|(chunk, end)| self.persist_chunk(chunk, end))
                .buffer_unordered(SYNCS_AT_ONCE)
                .try_collect()
                .await
        })
    }

    async fn persist_chunk(&self, chunk: u64, end: u64) -> Result<()> {
        if self.lanes.sync(chunk, end).await {
            return Ok(());
        }
        let mut attempts = self.patience().attempts();
        let mut backoff = Backoff::new();
        loop {
            match self.replica_sync.sync(chunk, end).await? {
                Durable::All => return Ok(()),
                Durable::UpTo(length) if length >= end => return Ok(()),
                Durable::UpTo(length) => {
                    let detail = format!(
                        "chunk {chunk}: all datanodes lost the bytes past {length} before they were synced"
                    );
                    return Err(ErrorCode::Io.because(detail));
                }
                Durable::Unknown(setback) if attempts.give_up_after(setback) => {
                    let detail = format!("chunk {chunk}: no datanode that has its last bytes answers");
                    return Err(ErrorCode::Timeout.because(detail));
                }
                Durable::Unknown(_) => tokio::time::sleep(backoff.pause()).await,
            }
        }
    }
}
