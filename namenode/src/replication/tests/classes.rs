//! Replicas that move to their storage class.

use cairn_metadata::classes::is_off_class;
use cairn_proto::fs::{CreateSnapshot, SetReplication, Tiering};
use cairn_proto::storage_class::StorageClass;

use super::*;
use crate::replication::round::leader_state::LeaderState;

const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;

/// A cluster whose files were written to datanodes 1 to 3, and then got the policy `3x@ssd`.
struct Moving {
    cluster: TestLeader,
    fakes: Vec<FakeDatanode>,
    chunks: Vec<u64>,
}

impl Moving {
    /// `disks` has the classes of each datanode.
    async fn start(disks: &[&[StorageClass]], files: usize) -> Moving {
        // A datanode that seems to be dead on a slow machine would cause further copies.
        let never = Duration::from_secs(600);
        let settings = Settings { suspect_after: never, dead_after: never, scan_slice: 64, ..settings() };
        let mut cluster = TestLeader::new(settings).await;

        let mut fakes = Vec::new();
        let mut chunks = Vec::new();
        for (node, classes) in (1u32..).zip(disks) {
            let fake = cluster.start(node).await.unwrap();
            fake.classes.lock().disks = classes.to_vec();
            fakes.push(fake);

            let is_recorded = |leader: &mut LeaderState, _: u64| {
                let registry = &leader.replicas.registry;
                registry.liveness(node) == Liveness::Live
                    && registry.datanodes[&node].record.classes.len() == classes.len()
            };
            cluster
                .until("recorded", |cluster| cluster.replication.0.with(None, is_recorded) == Some(true))
                .await;
            if node == 3 {
                chunks.extend((0..files).map(|_| cluster.write()));
            }
        }
        cluster
            .until("sealed", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3])))
            .await;

        chunks.iter().for_each(|chunk| put_on_ssd(&mut cluster, *chunk));
        Moving { cluster, fakes, chunks }
    }

    /// Waits until the disks and the records have all replicas on `ssd`.
    async fn finish(&self) {
        let is_moved = |chunk: &u64| {
            let holders = self.cluster.holders(*chunk);
            assert!(holders.len() >= 3, "chunk {chunk} has lost a replica");
            holders.iter().all(|node| self.fakes[*node as usize - 1].classes.lock().of(*chunk) == SSD)
                && !is_off_class(&self.cluster.chunk(*chunk).unwrap())
        };
        self.cluster.until("all are on ssd", |_| self.chunks.iter().all(is_moved)).await;
    }
}

/// Gives the file of a chunk the policy `3x@ssd`.
fn put_on_ssd(cluster: &mut TestLeader, chunk: u64) {
    cluster.run(Op::SetReplication(SetReplication {
        at: Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() }),
        replication: 3,
        coding: Some(0),
        tiering: Some(Tiering { rest: SSD.number(), ..Tiering::default() }),
        ..SetReplication::default()
    }));
}

#[tokio::test]
async fn moving_ten_times_the_chunks_takes_ten_times_the_work() {
    for files in [10, 100] {
        // The third datanode has no classes.
        let moving = Moving::start(&[&[HDD, SSD], &[HDD], &[], &[SSD], &[HDD, SSD]], files).await;
        moving.finish().await;

        let moves: Vec<usize> = moving.fakes.iter().map(|fake| fake.classes.lock().moves).collect();
        assert_eq!(moves, [files, 0, 0, files, files], "each replica moves once");

        // Each is also sealed, asked for its class, verified and deleted; an inventory may add a check.
        let orders: usize = moving.fakes.iter().map(|fake| fake.classes.lock().orders).sum();
        assert!(orders <= files * 3 * 6, "{orders} orders for {files} chunks");
    }
}

#[tokio::test]
async fn replicas_wait_for_a_class_and_follow_relabelled_disks() {
    let moving = Moving::start(&[&[HDD, SSD], &[SSD], &[HDD]], 10).await;
    let blocked = |leader: &mut LeaderState, _: u64| {
        leader.moves.class_moves.blocked().get(&SSD).map_or(0, |blocked| blocked.lack_datanodes)
    };
    moving.cluster.until("blocked", |cluster| cluster.replication.0.with(None, blocked) == Some(10)).await;

    moving.fakes[2].classes.lock().disks.push(SSD);
    moving.finish().await;

    // The records show the classes as met, so only the digest tells.
    moving.fakes[0].classes.lock().disks.reverse();
    moving.finish().await;
    assert_eq!(moving.fakes[0].classes.lock().moves, 20);
}

#[tokio::test]
async fn balancing_keeps_the_class_of_replicas_with_and_without_a_class_policy() {
    let mut moving = Moving::start(&[&[HDD, SSD], &[HDD, SSD], &[HDD, SSD]], 1).await;
    moving.finish().await;
    let chunks = [moving.chunks[0], moving.cluster.write()];
    moving.cluster.until("sealed", |cluster| cluster.is_tidy(chunks[1], &[1, 2, 3])).await;

    // A copy without a class would go to the newcomer's first disk.
    let newcomer = FakeDatanode::start(&moving.cluster, 4, register(4)).await.unwrap();
    newcomer.classes.lock().disks = vec![SSD, HDD];
    moving.fakes[0].space.lock().available /= 4;

    let request = control::BalanceRequest { threshold_percent: 1, ..Default::default() };
    let is_balanced = |cluster: &TestLeader| {
        cluster.replication.balance(&request).unwrap();
        chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[2, 3, 4]))
    };
    moving.cluster.until("balanced", is_balanced).await;
    assert_eq!(chunks.map(|chunk| newcomer.classes.lock().of(chunk)), [SSD, HDD]);
}

#[tokio::test]
async fn data_of_snapshots_leaves_a_full_class_for_files_and_returns_to_ample_room() {
    let mixed: &[&[StorageClass]] = &[&[HDD, SSD], &[HDD, SSD], &[HDD, SSD]];
    let separate: &[&[StorageClass]] = &[&[SSD], &[SSD], &[SSD], &[HDD], &[HDD], &[HDD]];
    for disks in [mixed, separate] {
        let mut moving = Moving::start(disks, 2).await;
        moving.finish().await;
        let (kept, shared) = (moving.chunks[0], moving.chunks[1]);
        let at = Some(NodeRef { inode: ROOT_INODE, ..NodeRef::default() });
        moving.cluster.run(Op::CreateSnapshot(CreateSnapshot { at, name: "s".into() }));
        moving.cluster.remove(kept);

        // Returns the number of replicas on `ssd`, and that of all.
        let Moving { cluster, fakes, .. } = &mut moving;
        let count = |cluster: &TestLeader, chunk: u64| {
            let holders = cluster.holders(chunk);
            assert!(holders.len() >= 3, "chunk {chunk} has lost a replica");
            let is_on_ssd = |node: &&u32| fakes[**node as usize - 1].classes.lock().of(chunk) == SSD;
            (holders.iter().filter(is_on_ssd).count(), holders.len())
        };
        let set_free =
            |bytes: u64| fakes.iter().for_each(|fake| fake.classes.lock().available = [(SSD, bytes)].into());

        // A new file finds no room.
        set_free(0);
        let is_full = |leader: &mut LeaderState, _: u64| {
            leader.replicas.registry.nodes.values().all(|node| node.room_on(SSD) == 0)
        };
        cluster.until("full", |cluster| cluster.replication.0.with(None, is_full) == Some(true)).await;
        let new = cluster.write();
        put_on_ssd(cluster, new);
        cluster.until("displaced", |cluster| count(cluster, kept) == (0, 3)).await;
        assert_eq!(count(cluster, shared), (3, 3));

        // The room suffices for the file, and nothing waits for the snapshot.
        set_free(space().capacity / 5);
        cluster
            .until("at rest", |cluster| count(cluster, new) == (3, 3) && cluster.repair().off_class == 0)
            .await;
        assert_eq!(count(cluster, kept), (0, 3));

        set_free(space().capacity / 2);
        cluster.until("returned", |cluster| count(cluster, kept) == (3, 3)).await;
    }
}
