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

/// Number of chains that an SSD can take at the speed of one chain's thread.
const CHAINS_PER_SSD: usize = 4;
/// Number of chunks for which an SSD needs room to take them: each chain leaves one partly filled, and holds a grant.
const SSD_ROOM_CHUNKS: u64 = 16;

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
    prefers_host: bool,
}

impl Spread {
    /// Adds a lane, with the first datanode of the chunk that it has open. The first `local_lanes` prefer the client's machine.
    pub(super) fn join(self: &Arc<Spread>, index: usize, head: Option<u32>, local_lanes: usize) -> Member {
        self.heads.lock().extend(head.map(|head| (index, head)));
        Member { spread: Arc::clone(self), index, prefers_host: index < local_lanes }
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
        request.prefers_host = self.prefers_host;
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
    /// The usable disks of each.
    disks: Vec<Vec<Disk>>,
    asked: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Disk {
    class: StorageClass,
    /// Number of chunks for which it has room.
    room: u64,
}

impl Disk {
    fn fits(&self, key: LaneKey) -> bool {
        let wanted = key.classes().of_rest();
        wanted.is_none() || self.class == wanted
    }
}

impl DatanodeCount {
    /// Returns the number of chains that the disks of their storage class can serve at once, between 1 and `most`.
    pub(super) fn chains(&self, key: LaneKey, most: usize) -> usize {
        let per_disk = self.chains_per_disk(key);
        let chains_on = |disk: &Disk| if disk.room >= SSD_ROOM_CHUNKS { per_disk } else { 1 };
        let chains_of = |disks: &Vec<Disk>| disks.iter().filter(|disk| disk.fits(key)).map(chains_on).sum();

        let disks = Vec::from_iter(self.0.lock().disks.iter().map(chains_of));
        separate_chains(&disks, key.replication() as usize, most)
    }

    /// Returns the number of chains that one disk with ample room can take. One hard disk in a chain would seek between all.
    pub(super) fn chains_per_disk(&self, key: LaneKey) -> usize {
        let first = key.classes().of_first();
        let may_be_used = |disk: &&Disk| disk.fits(key) || (!first.is_none() && disk.class == first);

        let count = self.0.lock();
        let mut usable = count.disks.iter().flatten().filter(may_be_used);
        if usable.all(|disk| disk.class == StorageClass::SSD) { CHAINS_PER_SSD } else { 1 }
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

async fn count_disks(allocator: &dyn ChunkAllocator, run_bytes: u64) -> Result<Vec<Vec<Disk>>> {
    let chunk_size = allocator.chunk_size().await?;
    // With chunks that small, the backlog of a single lane is on its way through many chains.
    if chunk_size <= 2 * run_bytes {
        return Ok(Vec::new());
    }
    Ok(allocator.datanodes().await?.iter().map(|datanode| usable_disks(datanode, chunk_size)).collect())
}

fn usable_disks(datanode: &DatanodeInfo, chunk_size: u64) -> Vec<Disk> {
    if !takes_chunks(datanode, chunk_size) {
        return Vec::new();
    }

    let is_draining = |path: &str| datanode.draining.iter().any(|dir| dir.path == path);
    let usable =
        datanode.disks.iter().filter(|disk| disk.available >= chunk_size && !is_draining(&disk.path));
    let disks = Vec::from_iter(usable.map(|disk| Disk {
        class: StorageClass::from_number(disk.storage_class),
        room: disk.available / chunk_size,
    }));
    // The leader would still place a chunk on it.
    if disks.is_empty() { vec![Disk { class: StorageClass::NONE, room: 1 }] } else { disks }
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

    const SSD: StorageClass = StorageClass::SSD;
    const HDD: StorageClass = StorageClass::HDD;

    #[test]
    fn chains_are_counted_by_disks_on_different_datanodes() {
        for (disks, chains) in
            [(&[4, 4, 4][..], 4), (&[1; 6], 2), (&[12, 1, 1], 1), (&[12, 12], 1), (&[12; 5], 8), (&[], 1)]
        {
            assert_eq!(separate_chains(disks, 3, 8), chains, "{disks:?}");
        }
    }

    /// Returns the chains of a policy on three datanodes, each with disks of these classes and this room.
    fn chains(policy: &str, classes: &[StorageClass], room: u64) -> usize {
        let count = DatanodeCount::default();
        count.0.lock().disks = vec![classes.iter().map(|&class| Disk { class, room }).collect(); 3];
        let tiering = policy.parse::<crate::Policy>().unwrap().tiering();
        count.chains(LaneKey { protection: 3, tiering }, 8)
    }

    #[test]
    fn only_disks_of_the_policys_class_count() {
        for (policy, expected) in [("3x", 3), ("3x@hdd", 2), ("3x@ssd", 1), ("3x@nvme", 1)] {
            assert_eq!(chains(policy, &[SSD, HDD, HDD], 1), expected, "{policy}");
        }
    }

    #[test]
    fn an_ssd_with_room_takes_four_chains_unless_the_policy_can_use_another_disk() {
        assert_eq!(chains("3x", &[SSD], 16), 4);
        assert_eq!(chains("3x", &[SSD], 15), 1);
        assert_eq!(chains("3x", &[SSD, StorageClass::NONE], 16), 2);
        for (policy, expected) in [("3x", 2), ("3x@ssd", 4), ("3x@ssd+hdd", 1), ("3x@hdd+ssd", 1)] {
            assert_eq!(chains(policy, &[SSD, HDD], 16), expected, "{policy}");
        }
    }

    #[test]
    fn as_many_lanes_prefer_the_writers_machine_as_one_disk_takes() {
        for (class, expected) in [(SSD, 4), (HDD, 1)] {
            let (count, spread) = (DatanodeCount::default(), Arc::<Spread>::default());
            count.0.lock().disks = vec![vec![Disk { class, room: 16 }]; 8];
            let local_lanes = count.chains_per_disk(LaneKey { protection: 3, tiering: Default::default() });

            let local = (0..8).filter(|index| spread.join(*index, None, local_lanes).prefers_host);
            assert!(local.eq(0..expected), "{class}");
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
