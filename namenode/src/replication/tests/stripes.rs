//! Stripes that lose parts.

use cairn_proto::fs::{AddReplica, BeginStripe, FormStripe, RecordBackup, SetReplication, StripeReplica};

use super::*;
use crate::replication::scans::Trigger;

/// ec-2+1
const CODING: u32 = 0x201;

impl TestLeader {
    /// Starts three datanodes, and writes two chunks of coded files to all of them. Returns them with their parity, which
    /// the third datanode has.
    async fn with_parts() -> (TestLeader, Vec<FakeDatanode>, [u64; 3]) {
        let patient = Settings { garbage_grace: Duration::from_secs(3600), ..settings() };
        let (mut cluster, fakes) = TestLeader::with_settings(3, patient).await;
        let data = [cluster.write(), cluster.write()];
        cluster.until("sealed", |cluster| data.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3]))).await;
        let begun =
            cluster.as_leader(Op::BeginStripe(BeginStripe { coding: CODING, length: LENGTH, classes: None }));
        let outcome::Result::Allocated(made) = begun else { panic!("{begun:?}") };
        let parity = made.chunk.unwrap().chunk;
        cluster.as_leader(Op::AddReplica(AddReplica {
            chunk: parity,
            node: 3,
            blake3: digest(parity, LENGTH),
            storage_class: 0,
        }));
        cluster.disk(3).lock().insert(parity, Replica { length: LENGTH, sealed: true, good: true });
        (cluster, fakes, [data[0], data[1], parity])
    }

    fn as_leader(&self, op: Op) -> outcome::Result {
        let mutation = Some(Mutation { op: Some(op) });
        let command = Command { cred: Some(Cred::root()), mutation, ..Command::default() };
        let result = apply_one(&self.store, command).result.unwrap();
        assert!(!matches!(result, outcome::Result::Error(_)), "{result:?}");
        result
    }

    /// Forms a stripe whose parts are on the datanodes 1 to 3.
    fn form(&mut self, chunks: [u64; 3]) {
        for chunk in &chunks[..2] {
            let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
            self.run(Op::SetReplication(SetReplication {
                at,
                replication: 3,
                coding: Some(CODING),
                ..Default::default()
            }));
        }
        let parts = chunks.iter().zip(1..).map(|(&chunk, node)| StripeReplica { chunk, node }).collect();
        self.as_leader(Op::FormStripe(FormStripe { coding: CODING, parts }));
    }

    async fn until_coded(&self, chunks: [u64; 3]) {
        let is_single = |chunk: &u64| {
            self.holders(*chunk).len() == 1 && self.chunk(*chunk).unwrap().pending_deletion.is_empty()
        };
        self.until("each part has one replica", |_| chunks.iter().all(is_single)).await;
    }

    fn counts_on(&self, chunk: u64, node: u32) -> bool {
        self.chunk(chunk).unwrap().replicas.contains(&node) && self.holders(chunk).contains(&node)
    }

    fn is_healthy(&self) -> bool {
        let repair = self.repair();
        (repair.under_replicated, repair.missing, repair.counting) == (0, 0, false)
    }
}

#[tokio::test]
async fn a_lost_part_is_restored_where_it_was_to_be_deleted_and_sharing_is_reported() {
    let (mut cluster, mut fakes, chunks) = TestLeader::with_parts().await;
    drop(fakes.remove(0));
    cluster.until("gone", |cluster| cluster.live() == 2).await;
    cluster.form(chunks);
    cluster.until("restored", |cluster| [2, 3].iter().any(|node| cluster.counts_on(chunks[0], *node))).await;
    let is_stuck =
        |repair: fs::RepairInfo| repair.lack_datanodes > 0 && repair.most_wanted == 3 && repair.missing == 0;
    cluster.until("reported", |cluster| is_stuck(cluster.repair())).await;
    fakes.push(cluster.start(4).await.unwrap());
    cluster
        .until("apart", |cluster| {
            cluster.is_healthy() && chunks.iter().any(|chunk| cluster.counts_on(*chunk, 4))
        })
        .await;
}

#[tokio::test]
async fn a_stripe_protects_the_garbage_that_a_backup_holds_until_it_has_to_make_room() {
    let (mut cluster, mut fakes, chunks) = TestLeader::with_parts().await;
    cluster.form(chunks);
    cluster.until_coded(chunks).await;
    let meta = cluster.meta();
    let backup = RecordBackup { time_ns: meta.time_ns, next_chunk: meta.next_chunk, result: None };
    cluster.as_leader(Op::RecordBackup(backup));
    chunks[..2].iter().for_each(|chunk| cluster.remove(*chunk));
    // A round that an event starts is the first to read both.
    chunks.iter().for_each(|chunk| cluster.replication.recheck_chunk(*chunk));
    assert!(cluster.replication.0.round(1, Trigger::Event));
    fakes.push(cluster.start(4).await.unwrap());
    let lost = cluster.chunk(chunks[0]).unwrap().replicas[0];
    drop(fakes.remove(lost as usize - 1));
    cluster.until("restored", |cluster| cluster.counts_on(chunks[0], 4)).await;
    for fake in &fakes {
        let mut space = fake.space.lock();
        (space.available, space.used) = (space.capacity / 10, space.capacity / 10 * 9);
    }
    cluster
        .until("dissolved", |cluster| cluster.chunk(chunks[0]).is_none_or(|chunk| chunk.stripe.is_none()))
        .await;
}

#[tokio::test]
async fn a_bad_part_is_replaced_in_place_and_counts_again() {
    let (mut cluster, fakes, chunks) = TestLeader::with_parts().await;
    cluster.form(chunks);
    cluster.until_coded(chunks).await;
    cluster.disk(2).lock().get_mut(&chunks[1]).unwrap().good = false;
    let bad = CorruptReplica { chunk: chunks[1], reason: "checksum".into() };
    fakes[1].up.send(up(datanode_message::Kind::CorruptReplica(bad))).await.unwrap();
    cluster.until("mended", |cluster| cluster.disk(2).lock()[&chunks[1]].good && cluster.is_healthy()).await;
}

#[tokio::test]
async fn more_losses_than_parity_are_missing_and_the_rest_does_without_the_stripe() {
    let (mut cluster, mut fakes, chunks) = TestLeader::with_parts().await;
    cluster.form(chunks);
    cluster.until_coded(chunks).await;
    fakes.remove(2);
    fakes.remove(0);
    cluster.until("missing", |cluster| cluster.repair().missing == 1).await;
    for node in [4, 5] {
        fakes.push(cluster.start(node).await.unwrap());
    }
    cluster.until("replicated", |cluster| cluster.is_whole(chunks[1], &[2, 4, 5])).await;
    assert!(cluster.chunk(chunks[0]).unwrap().stripe.is_some(), "its datanodes may return");
    let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{}", chunks[0]).into_bytes().into() });
    cluster.run(Op::SetAttr(fs::SetAttr { at, size: Some(0), ..fs::SetAttr::default() }));
    let is_dissolved = |cluster: &TestLeader| cluster.chunk(chunks[1]).unwrap().stripe.is_none();
    cluster.until("dissolved", |cluster| is_dissolved(cluster) && cluster.is_healthy()).await;
}

#[tokio::test]
async fn no_datanode_is_decommissioned_that_a_stripe_needs() {
    let (mut cluster, _fakes, chunks) = TestLeader::with_parts().await;
    cluster.form(chunks);
    cluster.until_coded(chunks).await;
    let name = "default_replication".into();
    cluster.run(Op::ChangeSetting(fs::ChangeSetting { name, value: Some(1), uid: None }));
    let state = fs::AdminState::Decommissioning.into();
    let leave = control::SetDatanodeRequest { node: 1, state, ..Default::default() };
    let refusal = cluster.replication.set_state(&leave).await.unwrap_err();
    assert!(refusal.detail.contains("stripes of 3 parts"), "{refusal}");
}
