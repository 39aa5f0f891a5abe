//! Checksums of content, computed while it passes.

use bytes::Bytes;
use fast_md5::Md5;
use s3s::checksum::ChecksumHasher;
use tokio::sync::mpsc;

use crate::checksum::Algorithm;
use crate::error::{Result, s3_error};
use crate::object_record::ObjectRecord;

/// Number of blocks that wait for their checksums to be computed.
pub const QUEUED_BLOCKS: usize = 4;
/// Number of bytes from which on another thread computes the checksums.
const INLINE_BYTES: usize = 64 << 10;

/// The size and the checksums of content that is being received.
pub struct Digests {
    size: u64,
    md5: Md5,
    algorithm: Algorithm,
    checksum: ChecksumHasher,
}

impl Digests {
    /// Begins to compute.
    pub fn new(algorithm: Algorithm) -> Digests {
        Digests { size: 0, md5: Md5::new(), algorithm, checksum: algorithm.hasher() }
    }

    /// Adds bytes.
    pub fn add(mut self, bytes: &[u8]) -> Digests {
        self.size += bytes.len() as u64;
        self.md5.update(bytes);
        self.checksum.update(bytes);
        self
    }

    /// Adds a block without keeping the runtime's other tasks from going on.
    pub async fn add_block(self, block: Bytes) -> Result<Digests> {
        if block.len() < INLINE_BYTES {
            Ok(self.add(&block))
        } else {
            on_thread(move || self.add(&block)).await
        }
    }

    /// Adds blocks as they come. MD5 limits the speed of an upload, so the thread goes on for as long as blocks wait; it
    /// never waits for a slow client.
    pub async fn add_all(mut self, mut blocks: mpsc::Receiver<Bytes>) -> Result<Digests> {
        while let Some(first) = blocks.recv().await {
            (self, blocks) = on_thread(move || {
                let waiting = std::iter::from_fn(|| blocks.try_recv().ok());
                (waiting.fold(self.add(&first), |digests, block| digests.add(&block)), blocks)
            })
            .await?;
        }
        Ok(self)
    }

    /// Returns the record of the content, with this description. Its entity tag is the MD5.
    pub fn finish(self, description: ObjectRecord) -> ObjectRecord {
        let etag = format!("{:032x}", u128::from_be_bytes(self.md5.finalize()));
        let checksum = Some(self.algorithm.finish(self.checksum));
        ObjectRecord { size: self.size, ..description.with_content(etag, checksum) }
    }
}

async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| s3_error!(InternalError, "The checksum was not computed: {error}"))
}

#[cfg(test)]
mod tests {
    use s3s::crypto::Checksum as _;

    use super::*;

    #[tokio::test]
    async fn the_md5_of_blocks_is_that_of_another_implementation() {
        let content: Bytes = (0..300_000u32).map(|number| (number % 251) as u8).collect();
        for length in (0..200).chain([content.len()]) {
            let (queue, blocks) = mpsc::channel(QUEUED_BLOCKS);
            let content = &content[..length];
            let send = async move {
                for block in content.chunks(length / 7 + 1) {
                    queue.send(Bytes::copy_from_slice(block)).await.unwrap();
                }
            };
            let ((), digests) = tokio::join!(send, Digests::new(Algorithm::Crc32).add_all(blocks));
            let other = format!("{:032x}", u128::from_be_bytes(s3s::crypto::Md5::checksum(content)));
            assert_eq!(digests.unwrap().finish(ObjectRecord::default()).etag, other, "{length} bytes");
        }
    }
}
