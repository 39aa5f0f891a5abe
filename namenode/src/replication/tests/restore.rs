//! Garbage that is held for backups, and a leader whose records are older than the replicas.

use cairn_metadata::store::{Txn, View};
use cairn_metadata::{records, restore};
use cairn_proto::control::SetDatanodeRequest;
use cairn_proto::fs::{AcceptRestore, AdminState, RecordBackup};
use cairn_proto::store::Meta;

use super::*;
use crate::propose::own;

const SEALED: Replica = Replica { length: LENGTH, sealed: true, good: true };
const ALL: [u32; 4] = [1, 2, 3, 4];

impl TestLeader {
    pub(super) fn meta(&self) -> Meta {
        let view: Box<dyn View + Send> = self.store.snapshot().unwrap();
        records::meta(&*view).unwrap().unwrap()
    }

    /// Ends the leadership and the streams, makes the records a restored state, and lets `change` move replicas.
    async fn restore(
        &mut self,
        fakes: Vec<FakeDatanode>,
        change: impl FnOnce(&TestLeader),
    ) -> Vec<FakeDatanode> {
        self.replication.follow().await;
        drop(fakes);
        let body = &mut |txn: &mut dyn Txn| {
            restore::doubt_chunks(txn, 0)?;
            restore::begin(txn, "a backup", 0, RealClock.now_ns())
        };
        self.store.write(Durability::Applied, body).unwrap();
        change(self);
        self.replication.lead(2).await;
        let mut fakes = Vec::new();
        for node in ALL {
            fakes.push(self.start(node).await.unwrap());
        }
        self.until("all have reported", |cluster| cluster.restore_info().unreported == 0).await;
        fakes
    }

    fn restore_info(&self) -> fs::RestoreInfo {
        self.replication.0.with(None, |leader, _| leader.restore_info()).flatten().unwrap()
    }

    /// Waits until the leader has purged and deleted a new chunk, as it would any other that it does not keep.
    async fn outlast_garbage(&mut self) {
        let chunk = self.write();
        self.remove(chunk);
        self.until("new garbage is gone", |cluster| cluster.holders(chunk).is_empty()).await;
    }
}

#[tokio::test]
async fn garbage_that_a_backup_names_stays_and_leaves_a_decommissioned_datanode() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    let chunk = cluster.write();
    cluster.until("sealed", |cluster| cluster.is_tidy(chunk, &ALL)).await;
    let Meta { time_ns, next_chunk, .. } = cluster.meta();
    apply_one(&cluster.store, own(Op::RecordBackup(RecordBackup { time_ns, next_chunk, result: None })));
    cluster.remove(chunk);
    cluster.outlast_garbage().await;
    assert!(cluster.is_tidy(chunk, &ALL));

    let node = cluster.chunk(chunk).unwrap().replicas[0];
    let leave = SetDatanodeRequest { node, state: AdminState::Decommissioning.into(), ..Default::default() };
    cluster.replication.set_state(&leave).await.unwrap();
    let others: Vec<u32> = ALL.into_iter().filter(|other| *other != node).collect();
    cluster.until("moved", |cluster| cluster.is_tidy(chunk, &others)).await;

    for fake in &fakes {
        let mut space = fake.space.lock();
        (space.available, space.used) = (space.capacity / 10, space.capacity / 10 * 9);
    }
    cluster.until("it makes room", |cluster| cluster.holders(chunk).is_empty()).await;
}

#[tokio::test]
async fn no_replica_from_before_a_restore_is_deleted_until_it_is_accepted() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    // So that only the restore keeps garbage.
    cluster.run(Op::ChangeSetting(fs::ChangeSetting {
        name: "backup_hold_ms".into(),
        value: Some(0),
        uid: None,
    }));
    let (known, removed) = (cluster.write(), cluster.write());
    cluster.until("sealed", |cluster| cluster.is_tidy(known, &ALL) && cluster.is_tidy(removed, &ALL)).await;
    let unknown = cluster.meta().next_chunk + 5;
    let _fakes = cluster
        .restore(fakes, |cluster| {
            for node in ALL {
                cluster.disk(node).lock().extend([(known, SEALED), (unknown, SEALED)]);
            }
        })
        .await;
    cluster.remove(removed);
    cluster
        .until("a replica is surplus", |cluster| !cluster.chunk(known).unwrap().pending_deletion.is_empty())
        .await;
    cluster.outlast_garbage().await;
    assert_eq!([known, unknown, removed].map(|chunk| cluster.holders(chunk).len()), [4, 4, 3]);
    let info = cluster.restore_info();
    assert_eq!((info.unknown_replicas, info.unknown_bytes), (4, 4 * LENGTH));

    cluster.run(Op::AcceptRestore(AcceptRestore { incarnation: info.incarnation, uid: None }));
    let counts = |cluster: &TestLeader| [known, unknown, removed].map(|chunk| cluster.holders(chunk).len());
    cluster.until("they are deleted", |cluster| counts(cluster) == [3, 0, 0]).await;
}

#[tokio::test]
async fn a_restored_leader_finds_replicas_that_have_moved_or_grown() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    let (moved, grown) = (cluster.write(), cluster.write_open());
    cluster.until("sealed", |cluster| cluster.is_tidy(moved, &ALL)).await;
    let longer = Replica { length: 3 * LENGTH, ..SEALED };
    let session = cluster.session;
    let _fakes = cluster
        .restore(fakes, |cluster| {
            apply_one(
                &cluster.store,
                own(Op::ExpireSession(fs::ExpireSession { session, ..Default::default() })),
            );
            // The one replica that is left is on the datanode that the record does not name.
            let recorded = cluster.holders(moved);
            for node in ALL {
                let disk = cluster.disk(node);
                let mut disk = disk.lock();
                if recorded.contains(&node) {
                    disk.remove(&moved)
                } else {
                    disk.insert(moved, SEALED)
                };
                disk.entry(grown).and_modify(|replica| *replica = longer);
            }
        })
        .await;
    cluster.until("found, and copied", |cluster| cluster.holders(moved).len() >= 3).await;
    cluster
        .until("settled", |cluster| cluster.chunk(grown).unwrap().blake3 == digest(grown, longer.length))
        .await;
    cluster
        .until("nothing lacks", |cluster| cluster.repair().missing + cluster.repair().under_replicated == 0)
        .await;
    assert_eq!(cluster.chunk(grown).unwrap().replicas.len(), 3);
}

#[tokio::test]
async fn a_replica_of_held_garbage_is_removed_only_beside_a_verified_one() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    let (evicted, dropped) = (cluster.write(), cluster.write());
    cluster.until("sealed", |cluster| cluster.is_tidy(evicted, &ALL) && cluster.is_tidy(dropped, &ALL)).await;
    let Meta { time_ns, next_chunk, .. } = cluster.meta();
    apply_one(&cluster.store, own(Op::RecordBackup(RecordBackup { time_ns, next_chunk, result: None })));
    cluster.remove(evicted);
    cluster.remove(dropped);

    let holders = cluster.chunk(dropped).unwrap().replicas;
    for node in &holders[1..] {
        cluster.disk(*node).lock().remove(&dropped);
    }
    let mark = fs::MarkReplicaForDeletion { chunk: dropped, node: holders[0], bad: true };
    apply_one(&cluster.store, own(Op::MarkReplicaForDeletion(mark)));
    cluster.outlast_garbage().await;
    assert!(!cluster.holders(dropped).is_empty(), "the last replica stays until it is copied");

    let full = cluster.chunk(evicted).unwrap().replicas[0];
    let DiskSpace { capacity, .. } = space();
    *fakes[full as usize - 1].space.lock() =
        DiskSpace { available: capacity / 10, used: capacity / 10 * 9, ..space() };
    cluster.until("it makes room", |cluster| !cluster.holders(evicted).contains(&full)).await;
    cluster.outlast_garbage().await;
    assert_eq!(cluster.holders(evicted).len(), 2);
}

#[tokio::test]
async fn a_replica_of_a_chunk_that_was_never_allocated_starts_a_restore() {
    let (mut cluster, _fakes) = TestLeader::with_nodes(3).await;
    let open = cluster.write_open();
    let unknown = open + 5;
    cluster.disk(4).lock().insert(unknown, SEALED);
    let _fourth = cluster.start(4).await.unwrap();
    let is_counted = |cluster: &TestLeader| {
        let info = cluster.replication.0.with(None, |leader, _| leader.restore_info()).flatten();
        info.is_some_and(|info| info.unknown_replicas == 1)
    };
    cluster.until("it is counted", is_counted).await;
    assert!(cluster.write() > unknown && cluster.chunk(open).unwrap().unsettled);
    assert_eq!(cluster.holders(unknown).len(), 1);

    let incarnation = cluster.restore_info().incarnation;
    cluster.run(Op::AcceptRestore(AcceptRestore { incarnation, uid: None }));
    cluster.until("it is deleted", |cluster| cluster.holders(unknown).is_empty()).await;
}
