//! Tests of the replication manager over the real state machine, with datanodes that keep replicas in a map.

mod classes;
mod compaction;
mod decommission;
mod fake_datanode;
mod policies;
mod relief;
mod restore;
mod scale;
mod short_chains;
mod stripes;
mod test_leader;
mod upgrades;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::clock::{Clock, RealClock};
use cairn_metadata::store::{Durability, Store};
use cairn_proto::control::{
    self, CorruptReplica, DatanodeMessage, DiskSpace, Heartbeat, Inventory, NamenodeMessage, OrderResult,
    Register, ReplicaReport, datanode_message, namenode_message, order,
};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    self, AllocateChunk, ChunkState, Command, CommitExtents, CreateFile, Cred, Extent, FileCommit, Liveness,
    Mutation, NodeRef, SealChunk, file_commit, outcome,
};
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode, ROOT_INODE};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use self::fake_datanode::{FakeDatanode, digest, up};
use self::test_leader::{Disk, LENGTH, Replica, TestLeader, apply_one, register, settings, space};
use super::Settings;
use super::round::leader_state::LeaderState;
use super::service::{datanode_stream, status};

#[tokio::test]
async fn a_sealed_chunk_is_cut_hashed_and_recorded_on_all_its_nodes() {
    let (mut cluster, _fakes) = TestLeader::with_nodes(3).await;
    let chunks: Vec<u64> = (0..10).map(|_| cluster.write()).collect();
    cluster
        .until("all are sealed", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3])))
        .await;
    assert_eq!(cluster.chunk(chunks[0]).unwrap().blake3, digest(chunks[0], LENGTH));
}

#[tokio::test]
async fn a_dead_node_is_made_up_for_and_its_return_leaves_no_surplus() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(5).await;
    let chunks: Vec<u64> = (0..20).map(|_| cluster.write()).collect();
    *fakes[3].failing.lock() = 2;
    drop(fakes.remove(0));
    let others = [2, 3, 4, 5];
    cluster.until("repaired", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &others))).await;
    let repaired = cluster.repair();
    assert!(repaired.chunks_repaired > 0 && repaired.bytes_copied >= repaired.chunks_repaired * LENGTH);
    fakes.push(cluster.start(1).await.unwrap());
    let all = [1, 2, 3, 4, 5];
    cluster.until("tidied up", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &all))).await;
    cluster
        .until("no problem is left", |cluster| {
            let repair = cluster.repair();
            (repair.under_replicated, repair.surplus, repair.in_flight, repair.bytes_left) == (0, 0, 0, 0)
        })
        .await;
    assert_eq!(cluster.repair().seconds_left, Some(0));
}

#[tokio::test]
async fn a_chunk_with_only_uncommitted_bytes_is_needed_and_repaired() {
    let settings = Settings { garbage_grace: Duration::from_secs(600), ..settings() };
    let (mut cluster, mut fakes) = TestLeader::with_settings(3, settings).await;
    let chunk = cluster.write_open();
    cluster.remove(chunk);
    cluster.replication.keep_uncommitted(cluster.session, &[chunk]);
    cluster.run(Op::Seal(SealChunk { chunk, length: LENGTH }));

    let placed = |chunk| fs::PlacedReplica { chunk, dropping: true, ..Default::default() };
    let check = fs::FsckNodeReply { replicas: vec![placed(chunk), placed(chunk + 1)], ..Default::default() };
    let mut answer = fs::Answer { result: Some(fs::answer::Result::NodeCheck(check)) };
    cluster.replication.complete_answer(&mut answer);
    let Some(fs::answer::Result::NodeCheck(check)) = answer.result else { unreachable!() };
    assert!(!check.replicas[0].dropping && check.replicas[1].dropping);

    fakes.push(cluster.start(4).await.unwrap());
    drop(fakes.remove(0));
    cluster.until("repaired", |cluster| cluster.is_whole(chunk, &[2, 3, 4])).await;
}

#[tokio::test]
async fn a_node_that_lost_its_disk_is_filled_again() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(3).await;
    let chunks: Vec<u64> = (0..10).map(|_| cluster.write()).collect();
    cluster.until("sealed", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &[1, 2, 3]))).await;
    drop(fakes.remove(1));
    cluster.disk(2).lock().clear();
    fakes.push(cluster.start(2).await.unwrap());
    cluster.until("filled", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3]))).await;
}

#[tokio::test]
async fn a_loss_that_is_reported_while_a_proposal_waits_is_not_forgotten() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write();
    cluster
        .until(
            "sealed, and its last proposal settled, which would end the one that is held here",
            |cluster| {
                let idle = |leader: &mut LeaderState, _| {
                    leader.replicas.proposals.pending.is_empty()
                        && leader.replicas.proposals.answered.is_empty()
                };
                cluster.is_whole(chunk, &[1, 2, 3]) && cluster.replication.0.with(None, idle).unwrap()
            },
        )
        .await;
    let hold = |leader: &mut LeaderState, _| leader.replicas.proposals.pending.insert((chunk, 2));
    assert!(cluster.replication.0.with(None, hold).unwrap());
    drop(fakes.remove(1));
    cluster.disk(2).lock().clear();
    fakes.push(cluster.start(2).await.unwrap());
    cluster
        .until("its inventory was looked at", |cluster| {
            let seen = |leader: &mut LeaderState, _| {
                // The check may have been answered already.
                leader.replicas.registry.datanodes[&2].checks.contains_key(&chunk)
                    || leader.replicas.bad.contains_key(&(chunk, 2))
            };
            cluster.replication.0.with(None, seen).unwrap()
        })
        .await;
    cluster
        .replication
        .0
        .with(None, |leader: &mut LeaderState, _| leader.replicas.proposals.pending.remove(&(chunk, 2)))
        .unwrap();
    cluster.until("filled", |cluster| cluster.is_tidy(chunk, &[1, 2, 3])).await;
}

#[tokio::test]
async fn a_bad_replica_is_replaced_and_a_clients_word_is_checked() {
    let (mut cluster, fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write();
    let other = cluster.write();
    cluster
        .until("sealed", |cluster| cluster.is_whole(chunk, &[1, 2, 3]) && cluster.is_whole(other, &[1, 2, 3]))
        .await;

    cluster.disk(2).lock().get_mut(&chunk).unwrap().good = false;
    let bad = CorruptReplica { chunk, reason: "checksum".into() };
    fakes[1].up.send(up(datanode_message::Kind::CorruptReplica(bad))).await.unwrap();
    cluster.until("replaced", |cluster| cluster.is_tidy(chunk, &[1, 2, 3])).await;

    let report = |chunk, node| control::ClientReplicaReport { chunk, node, reason: "read failed".into() };
    cluster.replication.report_bad(report(other, 1));
    cluster.disk(3).lock().remove(&other);
    cluster.replication.report_bad(report(other, 3));
    cluster.until("the lost one is back", |cluster| cluster.holders(other).len() == 3).await;
    cluster.until("tidy", |cluster| cluster.is_tidy(other, &[1, 2, 3])).await;
}

#[tokio::test]
async fn replicas_on_a_hanging_disk_are_copied_and_surplus_once_it_answers() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    let chunks: Vec<u64> = (0..6).map(|_| cluster.write()).collect();
    cluster
        .until("sealed", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3, 4])))
        .await;
    *fakes[1].hung.lock() = true;
    cluster.until("copied", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &[1, 3, 4]))).await;
    *fakes[1].hung.lock() = false;
    cluster
        .until("tidied up", |cluster| chunks.iter().all(|chunk| cluster.is_tidy(*chunk, &[1, 2, 3, 4])))
        .await;
}

#[tokio::test]
async fn replicas_on_a_hanging_disk_count_again_once_it_answers() {
    let (mut cluster, fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write();
    cluster.until("sealed", |cluster| cluster.is_tidy(chunk, &[1, 2, 3])).await;
    *fakes[1].hung.lock() = true;
    cluster.until("missed", |cluster| cluster.repair().under_replicated == 1).await;
    *fakes[1].hung.lock() = false;
    cluster
        .until("counted again", |cluster| {
            cluster.repair().under_replicated == 0 && cluster.is_tidy(chunk, &[1, 2, 3])
        })
        .await;
}

#[tokio::test]
async fn garbage_goes_after_its_grace_also_from_nodes_that_were_away() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write();
    let kept = cluster.write();
    cluster.until("sealed", |cluster| cluster.is_whole(chunk, &[1, 2, 3])).await;
    drop(fakes.remove(2));
    cluster.remove(chunk);
    cluster
        .until("purged", |cluster| cluster.chunk(chunk).is_none() && cluster.holders(chunk) == [3].into())
        .await;
    fakes.push(cluster.start(3).await.unwrap());
    cluster.until("deleted", |cluster| cluster.holders(chunk).is_empty()).await;
    cluster.until("the other stays", |cluster| cluster.is_tidy(kept, &[1, 2, 3])).await;
}

#[tokio::test]
async fn too_few_nodes_at_first_are_made_up_for_when_more_come() {
    let (mut cluster, mut fakes) = TestLeader::with_nodes(1).await;
    let chunk = cluster.write();
    cluster.until("known to lack two", |cluster| cluster.repair().under_replicated == 1).await;
    fakes.push(cluster.start(2).await.unwrap());
    fakes.push(cluster.start(3).await.unwrap());
    cluster.until("copied", |cluster| cluster.is_tidy(chunk, &[1, 2, 3])).await;
}

#[tokio::test]
async fn a_datanode_whose_address_another_has_taken_is_dead_at_once_to_any_leader() {
    let patient = Settings { dead_after: Duration::from_secs(3600), ..settings() };
    let cluster = TestLeader::new(patient).await;
    drop(cluster.start(1).await.unwrap());
    let fresh = Register { uuid: "fresh".into(), ..register(1) };
    let _fresh = FakeDatanode::start(&cluster, 2, fresh).await.unwrap();
    let dead = |cluster: &TestLeader| {
        let liveness = |leader: &mut LeaderState, _| leader.replicas.registry.liveness(1);
        cluster.replication.0.with(None, liveness).unwrap() == Liveness::Dead
    };
    cluster.until("the old one is dead", dead).await;
    cluster.replication.follow().await;
    cluster.replication.lead(2).await;
    let fresh = Register { uuid: "fresh".into(), ..register(1) };
    let _again = FakeDatanode::start(&cluster, 2, fresh).await.unwrap();
    cluster.until("the next leader knows as well", dead).await;
}

#[tokio::test]
async fn a_chunk_that_was_sealed_is_looked_at_before_its_turn() {
    let cluster = TestLeader::new(Settings { scan_interval: Duration::from_secs(3600), ..settings() }).await;
    let mut cluster = cluster;
    let mut fakes = Vec::new();
    for number in 1..=3 {
        fakes.push(cluster.start(number).await.unwrap());
    }
    cluster
        .until("everything was read once", |cluster| !cluster.repair().counting && cluster.live() == 3)
        .await;
    let chunk = cluster.write();
    cluster.replication.recheck_chunk(chunk);
    cluster.until("its replicas are sealed", |cluster| cluster.is_tidy(chunk, &[1, 2, 3])).await;
}

#[tokio::test]
async fn repair_status_is_incomplete_until_changed_nodes_are_scanned() {
    let (mut cluster, _fakes) = TestLeader::with_nodes(3).await;
    let chunk = cluster.write();
    cluster.until("sealed", |cluster| cluster.is_whole(chunk, &[1, 2, 3])).await;
    cluster.until("counted", |cluster| !cluster.repair().counting).await;
    let counting = cluster.replication.0.with(None, |leader, _| {
        leader.scans.node_changed(true);
        status::repair(leader).counting
    });
    assert_eq!(counting, Some(true));
    cluster.until("counted again", |cluster| !cluster.repair().counting).await;
}

#[tokio::test]
async fn a_datanode_that_no_round_has_seen_is_not_dead() {
    let (cluster, _fakes) = TestLeader::with_nodes(1).await;
    let datanodes = vec![fs::DatanodeInfo { node: 99, ..fs::DatanodeInfo::default() }];
    let status = fs::ClusterStatus { datanodes, ..fs::ClusterStatus::default() };
    let mut answer = fs::Answer { result: Some(fs::answer::Result::Status(status)) };
    cluster.replication.complete_answer(&mut answer);
    let Some(fs::answer::Result::Status(status)) = answer.result else { panic!() };
    assert_eq!(status.datanodes[0].liveness(), Liveness::Unknown);
}

#[tokio::test]
async fn a_clone_is_refused_and_a_restart_behind_a_silent_stream_is_not() {
    let hour = Duration::from_secs(3600);
    let patient = Settings { suspect_after: hour, dead_after: 2 * hour, ..settings() };
    let (cluster, fakes) = TestLeader::with_settings(1, patient).await;
    let is_reported = || {
        let has_duplicate =
            |leader: &mut LeaderState, _| leader.replicas.registry.datanodes[&1].duplicate.is_some();
        cluster.replication.0.with(None, has_duplicate).unwrap()
    };
    assert_eq!(cluster.start(1).await.err().map(|error| error.code), Some(ErrorCode::Exists));
    assert!(is_reported());

    // As after a power failure, the stream stays open.
    fakes[0].task.abort();
    let _restarted = cluster.start(1).await.unwrap();
    assert!(!is_reported());
}

#[tokio::test]
async fn the_leader_probes_the_only_datanode() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = closed.local_addr().unwrap().to_string();
    let cluster = TestLeader::new(settings()).await;
    let request = Register { address, probes: true, ..register(1) };
    let _only = FakeDatanode::start(&cluster, 1, request).await.unwrap();

    // Each look makes another probe due.
    let is_unreachable = |leader: &mut LeaderState, now_ms: u64| {
        leader.replicas.send_probes(now_ms * 1000);
        let failure = leader.replicas.registry.datanodes[&1].reachability.failure();
        failure.is_some_and(|cause| cause.contains("from the leader"))
    };
    cluster.until("unreachable", |cluster| cluster.replication.0.with(None, is_unreachable).unwrap()).await;
}

#[tokio::test]
async fn strangers_twins_and_the_unled_are_refused() {
    let (cluster, fakes) = TestLeader::with_nodes(1).await;
    let foreign = Register { cluster_id: "other".into(), ..register(2) };
    let refused = |result: Result<FakeDatanode, Error>| result.map(|_| ()).unwrap_err().code;
    assert_eq!(refused(FakeDatanode::start(&cluster, 2, foreign).await), ErrorCode::WrongCluster);
    let twin = Register { address: "elsewhere:1".into(), ..register(1) };
    assert_eq!(refused(FakeDatanode::start(&cluster, 1, twin.clone()).await), ErrorCode::Exists);
    drop(fakes);
    cluster
        .until("the first is gone", |cluster| {
            let stream =
                |leader: &mut LeaderState, _| leader.replicas.registry.datanodes[&1].stream.is_none();
            cluster.replication.0.with(None, stream).unwrap()
        })
        .await;
    let moved = FakeDatanode::start(&cluster, 1, twin).await.unwrap();
    cluster.replication.follow().await;
    assert_eq!(refused(cluster.start(2).await), ErrorCode::NotLeader);
    let mut moved = moved;
    let rejection = (&mut moved.task).await.unwrap().unwrap();
    assert_eq!(rejection.code, ErrorCode::NotLeader);
    let request = AllocateChunk::default();
    assert_eq!(cluster.replication.choose_targets(&request, 3).unwrap_err().code, ErrorCode::NotLeader);
}

#[tokio::test]
async fn the_next_leader_starts_with_unknown_nodes_and_goes_on_repairing() {
    let (mut cluster, fakes) = TestLeader::with_nodes(4).await;
    let chunks: Vec<u64> = (0..10).map(|_| cluster.write()).collect();
    cluster.replication.follow().await;
    cluster.replication.lead(2).await;
    let mut answer = fs::Answer {
        result: Some(fs::answer::Result::Chunk(fs::ChunkInfo {
            chunk: chunks[0],
            state: ChunkState::Sealed.into(),
            replicas: vec![fs::ReplicaInfo { node: 1, ..fs::ReplicaInfo::default() }],
            ..fs::ChunkInfo::default()
        })),
    };
    cluster.replication.complete_answer(&mut answer);
    let Some(fs::answer::Result::Chunk(info)) = answer.result else { panic!() };
    assert_eq!(info.replicas[0].liveness(), Liveness::Unknown);
    assert_eq!(cluster.replication.choose_targets(&AllocateChunk::default(), 3).unwrap().len(), 3);
    drop(fakes);
    let mut back = Vec::new();
    for number in 2..=4 {
        back.push(cluster.start(number).await.unwrap());
    }
    cluster
        .until("repaired", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &[2, 3, 4])))
        .await;
}

#[tokio::test]
async fn readers_are_sent_to_live_replicas_first() {
    let (cluster, mut fakes) = TestLeader::with_nodes(3).await;
    drop(fakes.remove(0));
    cluster.until("one is not live", |cluster| cluster.live() == 2).await;
    let replicas = (1..=3).map(|node| fs::ReplicaInfo { node, ..fs::ReplicaInfo::default() }).collect();
    let chunk = fs::ChunkInfo { chunk: 1, replicas, ..fs::ChunkInfo::default() };
    let layout = fs::Layout { chunks: vec![chunk], ..fs::Layout::default() };
    let mut answer = fs::Answer { result: Some(fs::answer::Result::Layout(layout)) };
    cluster.replication.complete_answer(&mut answer);
    let Some(fs::answer::Result::Layout(layout)) = answer.result else { panic!() };
    let order: Vec<u32> = layout.chunks[0].replicas.iter().map(|replica| replica.node).collect();
    assert_eq!(order, [2, 3, 1]);
    assert_ne!(layout.chunks[0].replicas[2].liveness(), Liveness::Live);
}
