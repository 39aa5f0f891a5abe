//! Puts the lanes of one file on different datanodes, and knows how many datanodes there are for that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Result;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::short_chain::takes_chunks;
use super::{Allocated, ChunkAllocator, ChunkRequest};

/// Time for which a count of the datanodes is used.
const COUNT_TTL: Duration = Duration::from_secs(30);
/// Time for which a write waits for the first count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// The datanodes of the lanes of one file.
#[derive(Default)]
pub(super) struct Spread {
    /// The first datanode of each lane's latest chunk, by the lane's index.
    heads: Mutex<BTreeMap<usize, u32>>,
    /// Held during an allocation, so that the next one knows its datanode.
    allocating: tokio::sync::Mutex<()>,
}

/// A lane's place in a [`Spread`].
#[derive(Clone)]
pub(super) struct Member {
    spread: Arc<Spread>,
    index: usize,
}

impl Spread {
    /// Adds a lane, with the first datanode of the chunk that it has open.
    pub(super) fn join(self: &Arc<Spread>, index: usize, head: Option<u32>) -> Member {
        self.heads.lock().extend(head.map(|head| (index, head)));
        Member { spread: Arc::clone(self), index }
    }

    /// Returns the first datanodes of all lanes but `except`.
    pub(super) fn datanodes(&self, except: Option<usize>) -> Vec<u32> {
        self.heads.lock().iter().filter(|(index, _)| Some(**index) != except).map(|(_, head)| *head).collect()
    }
}

impl Member {
    /// Allocates the lane's next chunk, away from those of the other lanes.
    pub(super) async fn allocate(
        &self,
        allocator: &dyn ChunkAllocator,
        mut request: ChunkRequest,
    ) -> Result<Allocated> {
        let _in_turn = self.spread.allocating.lock().await;
        request.prefers_host = self.index == 0;
        // The leader puts exclusions before racks and before the number of replicas, so longer chains are left to its random
        // choice. If all datanodes are excluded it takes any, also one that has failed.
        if request.replication == 1 && request.exclude.is_empty() {
            request.exclude = self.spread.datanodes(Some(self.index));
        }
        let allocated = allocator.allocate(request).await?;
        let head = allocated.info.replicas.first().map(|head| (self.index, head.node));
        self.spread.heads.lock().extend(head);
        Ok(allocated)
    }
}

/// The number of datanodes over which a file can be spread, as the leader last reported it.
#[derive(Default)]
pub(super) struct DatanodeCount(Mutex<Count>);

#[derive(Default)]
struct Count {
    datanodes: usize,
    asked: Option<Instant>,
}

impl DatanodeCount {
    pub(super) fn get(&self) -> usize {
        self.0.lock().datanodes
    }

    /// Asks the leader if the count is old. Waits only for the first answer: until then, a writer would fill all its
    /// memory with bytes for one lane.
    pub(super) async fn refresh(self: &Arc<Self>, allocator: &Arc<dyn ChunkAllocator>, run_bytes: u64) {
        let is_first = {
            let mut count = self.0.lock();
            if count.asked.is_some_and(|asked| asked.elapsed() < COUNT_TTL) {
                return;
            }
            count.asked.replace(Instant::now()).is_none()
        };
        let (this, allocator) = (Arc::clone(self), Arc::clone(allocator));
        let counting = tokio::spawn(async move {
            if let Ok(datanodes) = count_datanodes(&*allocator, run_bytes).await {
                this.0.lock().datanodes = datanodes;
            }
        });
        if is_first {
            let _ = timeout(COUNT_TIMEOUT, counting).await;
        }
    }
}

async fn count_datanodes(allocator: &dyn ChunkAllocator, run_bytes: u64) -> Result<usize> {
    let chunk_size = allocator.chunk_size().await?;
    // With chunks that small, the backlog of a single lane is on its way through many chains.
    if chunk_size <= 2 * run_bytes {
        return Ok(0);
    }
    Ok(allocator.datanodes().await?.iter().filter(|datanode| takes_chunks(datanode, chunk_size)).count())
}
