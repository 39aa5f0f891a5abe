//! A leader with the index of the chunks: what it does not read, and what it does not copy.

use cairn_metadata::key;
use cairn_metadata::store::{Table, Txn};
use cairn_proto::control::{ForgetDatanodeRequest, SetDatanodeRequest};
use cairn_proto::fs::{AdminState, SetReplication};
use prost::Message;

use super::*;
use crate::replication::datanodes::registry::MAX_QUEUED_CHECKS;
use crate::replication::round::leader_state::LeaderState;

const ALL: [u32; 4] = [1, 2, 3, 4];

impl TestLeader {
    /// Starts four datanodes, and writes twelve chunks.
    async fn indexed() -> (TestLeader, Vec<FakeDatanode>, Vec<u64>) {
        let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
        let mut chunks = Vec::new();
        while chunks.len() < 12 || !chunks.iter().any(|chunk| cluster.holders(*chunk).contains(&1)) {
            chunks.push(cluster.write());
        }
        cluster.until("sealed", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &ALL))).await;
        (cluster, fakes, chunks)
    }

    fn leader<R>(&self, look: impl FnOnce(&mut LeaderState) -> R) -> R {
        self.replication.0.with(None, |leader, _| look(leader)).unwrap()
    }

    /// Has a new leader take over, and waits until it has compared all inventories.
    async fn fail_over(&self, term: u64) -> Vec<FakeDatanode> {
        self.replication.follow().await;
        self.replication.lead(term).await;
        let mut fakes = Vec::new();
        for node in ALL {
            fakes.push(self.start(node).await.unwrap());
        }
        let are_whole = |leader: &mut LeaderState| {
            leader.replicas.registry.datanodes.values().all(|entry| entry.inventory.is_whole())
        };
        self.until("all have reported", |cluster| cluster.leader(are_whole)).await;
        fakes
    }

    async fn forget(&self, node: u32) -> Result<fs::DatanodeForgotten, Error> {
        self.replication.forget(&ForgetDatanodeRequest { node, uid: None }).await
    }
}

#[tokio::test]
async fn only_a_datanode_whose_replicas_differ_from_the_records_lists_them() {
    let (cluster, fakes, chunks) = TestLeader::indexed().await;
    drop(fakes);
    let listed =
        |fakes: &[FakeDatanode]| fakes.iter().map(|fake| *fake.listed.lock() > 0).collect::<Vec<_>>();
    assert_eq!(listed(&cluster.fail_over(2).await), [false; 4]);
    let lost = cluster.disk(1).lock().pop_last().unwrap().0;
    cluster.disk(1).lock().insert(0, Replica { length: 1, sealed: true, good: true });
    let fakes = cluster.fail_over(3).await;
    assert_eq!(listed(&fakes)[..1], [true]);
    cluster.until("mended", |cluster| cluster.is_tidy(lost, &ALL) && cluster.holders(0).is_empty()).await;
    assert!(chunks.iter().all(|chunk| cluster.is_whole(*chunk, &ALL)));
}

#[tokio::test]
async fn work_that_nobody_tells_the_leader_of_is_found_in_the_lists() {
    let (mut cluster, _fakes, chunks) = TestLeader::indexed().await;
    cluster.remove(chunks[0]);
    for (chunk, replication) in [(chunks[1], 4), (chunks[2], 1)] {
        let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
        cluster.run(Op::SetReplication(SetReplication { at, replication, ..Default::default() }));
    }
    cluster.until("done", |cluster| [0, 1, 2].map(|at| cluster.holders(chunks[at]).len()) == [0, 4, 1]).await;
}

#[tokio::test]
async fn a_full_datanode_is_awaited_until_a_chunk_is_in_danger_or_the_operator_gives_it_up() {
    let (cluster, mut fakes, chunks) = TestLeader::indexed().await;
    let on_first: Vec<u64> =
        chunks.into_iter().filter(|chunk| cluster.holders(*chunk).contains(&1)).collect();
    fakes[0].space.lock().used = 1 << 39;
    let is_full = |leader: &mut LeaderState| {
        leader.replicas.registry.datanodes[&1].space.is_some_and(|space| space.used > 0)
    };
    cluster.until("it is full", |cluster| cluster.leader(is_full)).await;
    drop(fakes.remove(0));
    cluster.until("awaited", |cluster| cluster.repair().waiting == on_first.len() as u64).await;
    assert!(on_first.iter().all(|chunk| cluster.holders(*chunk).len() == 3));
    let (chunk, second) = (on_first[0], *cluster.holders(on_first[0]).last().unwrap());
    let bad = CorruptReplica { chunk, reason: "checksum".into() };
    fakes[second as usize - 2].up.send(up(datanode_message::Kind::CorruptReplica(bad))).await.unwrap();
    cluster.until("the one in danger is copied", |cluster| cluster.holders(chunk).len() == 4).await;
    let state = AdminState::Decommissioning.into();
    cluster
        .replication
        .set_state(&SetDatanodeRequest { node: 1, state, ..Default::default() })
        .await
        .unwrap();
    cluster
        .until("all are", |cluster| on_first.iter().all(|chunk| cluster.is_whole(*chunk, &[2, 3, 4])))
        .await;
}

#[tokio::test]
async fn a_datanode_is_forgotten_only_if_it_is_dead_and_nothing_is_on_it_alone() {
    let (cluster, mut fakes, chunks) = TestLeader::indexed().await;
    assert!(cluster.forget(1).await.unwrap_err().detail.contains("not dead"));
    fakes.clear();
    let is_dead = |leader: &mut LeaderState| {
        ALL.iter().all(|node| leader.replicas.registry.liveness(*node) == Liveness::Dead)
    };
    cluster.until("all are dead", |cluster| cluster.leader(is_dead)).await;
    assert!(cluster.forget(1).await.unwrap_err().detail.contains("no other replica"));
    for node in 2..=4 {
        fakes.push(cluster.start(node).await.unwrap());
    }
    cluster
        .until("repaired", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &[2, 3, 4])))
        .await;
    let are_whole = |leader: &mut LeaderState| {
        (2..=4).all(|node| leader.replicas.registry.datanodes[&node].inventory.is_whole())
    };
    cluster.until("all have reported", |cluster| cluster.leader(are_whole)).await;
    assert!(cluster.forget(1).await.unwrap().end);
    cluster
        .until("it is gone", |cluster| cluster.leader(|leader| leader.replicas.registry.nodes.len()) == 3)
        .await;
    assert!(chunks.iter().all(|chunk| cluster.chunk(*chunk).unwrap().replicas.len() == 3));
    assert_eq!(cluster.forget(1).await.unwrap_err().code, ErrorCode::NotFound);
    // It returns as a new datanode, with replicas that nobody needs.
    let left = std::mem::take(&mut *cluster.disk(1).lock());
    *cluster.disk(5).lock() = left;
    fakes.push(
        FakeDatanode::start(&cluster, 5, Register { uuid: "uuid1".into(), ..register(5) }).await.unwrap(),
    );
    cluster.until("tidy", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[2, 3, 4, 5]))).await;
}

#[tokio::test]
async fn an_inventory_with_more_doubts_than_can_be_queued_is_not_whole() {
    let cluster =
        TestLeader::new(Settings { inventory_delay: Duration::from_secs(3600), ..settings() }).await;
    let lost = Chunk {
        state: ChunkState::Sealed.into(),
        live_bytes: 1,
        blake3: digest(0, 0),
        replicas: vec![1],
        ..Chunk::default()
    };
    let fill = &mut |txn: &mut dyn Txn| {
        (0..=MAX_QUEUED_CHECKS as u64).try_for_each(|id| {
            txn.put(Table::Chunk, &key::one(id), &lost.encode_to_vec())?;
            txn.put(Table::NodeChunk, &key::node_chunk(1, id), &[])
        })
    };
    cluster.store.write(Durability::Applied, fill).unwrap();

    // These records are in no digest, so the first inventory finds no difference.
    let fake = cluster.start(1).await.unwrap();
    let is_whole = |leader: &mut LeaderState| leader.replicas.registry.datanodes[&1].inventory.is_whole();
    cluster.until("it has reported", |cluster| cluster.leader(is_whole)).await;

    fake.up.send(up(datanode_message::Kind::Inventory(Inventory::default()))).await.unwrap();
    cluster
        .until("its page is compared", |cluster| cluster.leader(|leader| !leader.replicas.bad.is_empty()))
        .await;
    cluster.until("it is distrusted", |cluster| !cluster.leader(is_whole)).await;
}
