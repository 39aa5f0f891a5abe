//! A datanode is forgotten with the last replica of a chunk only if nothing but the trash needs that.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{CloseInodes, ForgetDatanode, Link, PurgeTrash, RecordBackup, SealChunk, SetTrash};
use cairn_proto::limits::LEVEL_0_6;

use super::*;
use crate::levels::LEVEL_0_5;

pub(super) fn turn_trash_on(cluster: &mut TestCluster, level: u32) {
    cluster.upgrade(level);
    cluster.run(Op::SetTrash(SetTrash { keep_ns: i64::MAX / 2 })).unwrap();
}

/// Returns a cluster in which only datanode 1 has a chunk, with the files `d/a` and `d/b` in it.
fn with_one_replica(level: u32) -> (TestCluster, u64) {
    let mut cluster = TestCluster::new();
    turn_trash_on(&mut cluster, level);
    cluster.mkdir("d").unwrap();
    let chunk = write(&mut cluster, &["d/a", "d/b"]);

    for node in [2, 3] {
        cluster.leader(Op::ForgetDatanode(ForgetDatanode { node, ..Default::default() })).unwrap();
    }
    (cluster, chunk)
}

/// Writes files into one sealed chunk, and returns that.
fn write(cluster: &mut TestCluster, paths: &[&str]) -> u64 {
    let chunk = cluster.allocate();
    for (path, index) in paths.iter().zip(0..) {
        let inode = cluster.create(path).unwrap().inode;
        cluster.commit(inode, vec![extent(0, chunk, index * 10, 10)]).unwrap();
    }
    cluster.run(Op::Seal(SealChunk { chunk, length: 100 })).unwrap();
    chunk
}

/// Takes one step to forget a datanode. Returns whether it was the last.
pub(super) fn forget(
    cluster: &mut TestCluster,
    node: u32,
    doubtful: &[u32],
    lost: &[u64],
) -> Result<bool, Error> {
    let request = ForgetDatanode { node, doubtful: doubtful.to_vec(), uid: None, lost: lost.to_vec() };
    match cluster.leader(Op::ForgetDatanode(request))? {
        outcome::Result::DatanodeForgotten(step) => Ok(step.end),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_refused(cluster: &mut TestCluster, chunk: u64) {
    assert_eq!(forget(cluster, 1, &[1], &[chunk]).unwrap_err().code, ErrorCode::NotPermitted);
    assert_eq!(cluster.chunk(chunk).unwrap().replicas, [1]);
}

#[test]
fn an_item_with_a_chunk_that_was_given_up_can_be_restored_and_purged() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_6);
    let item = cluster.discard("d").unwrap().item;
    assert!(forget(&mut cluster, 1, &[1], &[]).is_err(), "the leader has not called it lost");

    assert!(forget(&mut cluster, 1, &[1], &[chunk]).unwrap());
    assert!(cluster.chunk(chunk).unwrap().replicas.is_empty());
    cluster.assert_sound();

    cluster.restore(item, None, false).unwrap();
    assert_eq!(cluster.stat("d/a").unwrap().size, 10);
    cluster.assert_sound();

    let item = cluster.discard("d").unwrap().item;
    cluster.run(Op::PurgeTrash(PurgeTrash { item })).unwrap();
    cluster.assert_sound();
}

#[test]
fn the_writer_commits_nothing_more_into_a_chunk_that_was_given_up() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_6);
    cluster.discard("d").unwrap();
    forget(&mut cluster, 1, &[1], &[chunk]).unwrap();

    let inode = cluster.create("late").unwrap().inode;
    let refusal = cluster.commit(inode, vec![extent(0, chunk, 50, 10)]).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::ChunkNotOwned);
}

#[test]
fn a_file_outside_of_the_trash_keeps_the_last_replica() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_6);
    cluster.discard("d/a").unwrap();
    assert_refused(&mut cluster, chunk);

    // The leader may have looked before the restore.
    let item = cluster.discard("d/b").unwrap().item;
    cluster.restore(item, None, false).unwrap();
    assert_refused(&mut cluster, chunk);

    cluster.run(Op::Link(Link { from: at("d/b"), at: at("link") })).unwrap();
    cluster.discard("d").unwrap();
    assert_refused(&mut cluster, chunk);

    cluster.discard("link").unwrap();
    assert!(forget(&mut cluster, 1, &[1], &[chunk]).unwrap());
}

#[test]
fn a_snapshot_keeps_the_last_replica_of_a_removed_file() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_6);
    cluster.snapshot("d", "s").unwrap();
    cluster.discard("d/a").unwrap();
    let inodes = vec![cluster.stat("d/b").unwrap().inode];
    let item = cluster.discard("d/b").unwrap().item;
    assert_refused(&mut cluster, chunk);

    cluster.run(Op::PurgeTrash(PurgeTrash { item })).unwrap();
    cluster.leader(Op::Close(CloseInodes { inodes })).unwrap();
    assert_refused(&mut cluster, chunk);

    cluster.remove_snapshot("d", "s").unwrap();
    cluster.purge_snapshots();
    assert!(forget(&mut cluster, 1, &[1], &[chunk]).unwrap());
}

#[test]
fn a_backup_keeps_the_last_replica_of_a_removed_file() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_6);
    let backup = RecordBackup { time_ns: cluster.time_ns, next_chunk: chunk + 1, ..Default::default() };
    cluster.leader(Op::RecordBackup(backup)).unwrap();
    cluster.discard("d").unwrap();

    assert!(forget(&mut cluster, 1, &[1], &[chunk]).unwrap_err().detail.contains("a backup"));
}

#[test]
fn nothing_is_given_up_before_the_upgrade_is_finalized() {
    let (mut cluster, chunk) = with_one_replica(LEVEL_0_5);
    cluster.discard("d").unwrap();
    assert_refused(&mut cluster, chunk);
}

#[test]
fn a_step_ends_after_a_chunk_with_many_files() {
    let mut cluster = TestCluster::new();
    turn_trash_on(&mut cluster, LEVEL_0_6);
    cluster.mkdir("d").unwrap();
    let lost = [write(&mut cluster, &["d/a", "d/b", "d/c", "d/d"]), write(&mut cluster, &["d/e"])];
    cluster.discard("d").unwrap();

    assert!(!forget(&mut cluster, 1, &[1, 2, 3], &lost).unwrap());
    assert!(forget(&mut cluster, 1, &[1, 2, 3], &lost).unwrap());
    assert!(lost.iter().all(|chunk| !cluster.chunk(*chunk).unwrap().replicas.contains(&1)));
}
