//! Files that ask for more replicas than others, or than there are datanodes.

use cairn_proto::control::SetDatanodeRequest;
use cairn_proto::fs::{AdminState, SetReplication};

use super::*;

fn set_replication(cluster: &mut TestLeader, chunk: u64, replication: u32) {
    let at = Some(NodeRef { inode: ROOT_INODE, path: format!("f{chunk}").into_bytes().into() });
    cluster.run(Op::SetReplication(SetReplication { at, replication, ..Default::default() }));
}

#[tokio::test]
async fn ten_replicas_on_four_datanodes_are_healthy_and_let_one_leave_but_not_die() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(4).await;
    let chunk = cluster.write();
    set_replication(&mut cluster, chunk, 10);
    let is_healthy =
        |cluster: &TestLeader| cluster.holders(chunk).len() == 4 && cluster.repair().under_replicated == 0;
    cluster.until("each datanode has one", is_healthy).await;

    let state = AdminState::Decommissioning.into();
    cluster
        .replication
        .set_state(&SetDatanodeRequest { node: 1, state, ..Default::default() })
        .await
        .unwrap();
    cluster
        .until("drained", |cluster| cluster.is_tidy(chunk, &[2, 3, 4]) && cluster.holders(chunk).len() == 3)
        .await;

    fakes.pop();
    cluster.until("degraded", |cluster| cluster.repair().under_replicated == 1).await;
}

#[tokio::test]
async fn a_policy_that_falls_while_the_chunk_is_open_applies_after_the_seal() {
    let (mut cluster, _fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write_open();
    set_replication(&mut cluster, chunk, 2);
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 3);

    cluster.run(Op::Seal(SealChunk { chunk, length: LENGTH }));
    cluster.until("one replica is deleted", |cluster| cluster.holders(chunk).len() == 2).await;
}
