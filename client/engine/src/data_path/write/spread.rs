//! Puts the lanes of one file on different datanodes, and knows how many disks there are for that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Result;
use cairn_proto::fs::DatanodeInfo;
use cairn_proto::storage_class::StorageClass;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::short_chain::takes_chunks;
use super::{Allocated, ChunkAllocator, ChunkRequest, LaneKey};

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
        // The leader puts exclusions before racks, storage classes and the number of replicas, so other chains are left to its
        // random choice. If all datanodes are excluded it takes any, also one that has failed.
        if request.replication == 1 && request.classes.is_any() && request.exclude.is_empty() {
            request.exclude = self.spread.datanodes(Some(self.index));
        }
        let allocated = allocator.allocate(request).await?;
        let head = allocated.info.replicas.first().map(|head| (self.index, head.node));
        self.spread.heads.lock().extend(head);
        Ok(allocated)
    }
}

/// The datanodes over which a file can be spread, as the leader last reported them.
#[derive(Default)]
pub(super) struct DatanodeCount(Mutex<Count>);

#[derive(Default)]
struct Count {
    /// The storage classes of the usable disks of each.
    disks: Vec<Vec<StorageClass>>,
    asked: Option<Instant>,
}

impl DatanodeCount {
    /// Returns the number of chains that need to share no disk of their storage class, between 1 and `most`.
    pub(super) fn chains(&self, key: LaneKey, most: usize) -> usize {
        let wanted = key.classes().of_rest();
        let fits = |class: &&StorageClass| wanted.is_none() || **class == wanted;
        let disks = Vec::from_iter(self.0.lock().disks.iter().map(|disks| disks.iter().filter(fits).count()));
        separate_chains(&disks, key.replication() as usize, most)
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
        let counting = cairn_host::spawn(async move {
            if let Ok(disks) = count_disks(&*allocator, run_bytes).await {
                this.0.lock().disks = disks;
            }
        });
        if is_first {
            let _ = timeout(COUNT_TIMEOUT, counting).await;
        }
    }
}

async fn count_disks(allocator: &dyn ChunkAllocator, run_bytes: u64) -> Result<Vec<Vec<StorageClass>>> {
    let chunk_size = allocator.chunk_size().await?;
    // With chunks that small, the backlog of a single lane is on its way through many chains.
    if chunk_size <= 2 * run_bytes {
        return Ok(Vec::new());
    }
    Ok(allocator.datanodes().await?.iter().map(|datanode| usable_disks(datanode, chunk_size)).collect())
}

fn usable_disks(datanode: &DatanodeInfo, chunk_size: u64) -> Vec<StorageClass> {
    if !takes_chunks(datanode, chunk_size) {
        return Vec::new();
    }

    let is_draining = |path: &str| datanode.draining.iter().any(|dir| dir.path == path);
    let usable =
        datanode.disks.iter().filter(|disk| disk.available >= chunk_size && !is_draining(&disk.path));
    let classes = Vec::from_iter(usable.map(|disk| StorageClass::from_number(disk.storage_class)));
    // Version 0.1.0 reports no disks.
    if classes.is_empty() { vec![StorageClass::NONE] } else { classes }
}

fn separate_chains(disks: &[usize], replication: usize, most: usize) -> usize {
    // A chain uses at most one disk of a datanode.
    let fit =
        |&chains: &usize| disks.iter().map(|&disks| disks.min(chains)).sum::<usize>() >= chains * replication;
    (1..=most).rev().find(fit).filter(|_| replication > 0).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{DiskInfo, DrainingDirectory, Liveness};

    use super::*;

    #[test]
    fn chains_are_counted_by_disks_on_different_datanodes() {
        for (disks, chains) in
            [(&[4, 4, 4][..], 4), (&[1; 6], 2), (&[12, 1, 1], 1), (&[12, 12], 1), (&[12; 5], 8), (&[], 1)]
        {
            assert_eq!(separate_chains(disks, 3, 8), chains, "{disks:?}");
        }
    }

    #[test]
    fn only_disks_of_the_policys_class_count() {
        let count = DatanodeCount::default();
        count.0.lock().disks = vec![vec![StorageClass::SSD, StorageClass::HDD, StorageClass::HDD]; 3];
        for (policy, chains) in [("3x", 3), ("3x@hdd", 2), ("3x@ssd", 1), ("3x@nvme", 1)] {
            let tiering = policy.parse::<crate::Policy>().unwrap().tiering();
            assert_eq!(count.chains(LaneKey { protection: 3, tiering }, 8), chains, "{policy}");
        }
    }

    #[test]
    fn disks_that_are_full_or_being_drained_do_not_count() {
        let disk =
            |(path, available): (&str, u64)| DiskInfo { path: path.into(), available, ..Default::default() };
        let mut datanode =
            DatanodeInfo { liveness: Liveness::Live.into(), available: 1 << 30, ..Default::default() };
        assert_eq!(usable_disks(&datanode, 10).len(), 1);
        datanode.disks = [("a", 10), ("b", 10), ("full", 9), ("old", 10)].map(disk).into();
        datanode.draining = vec![DrainingDirectory { path: "old".into(), ..Default::default() }];
        assert_eq!(usable_disks(&datanode, 10).len(), 2);
        datanode.set_liveness(Liveness::Dead);
        assert!(usable_disks(&datanode, 10).is_empty());
    }
}
