//! `fsync` in a delegated directory, which needs the datanodes only.

use super::*;

/// A cluster of so many namenodes and one datanode, and a file in a delegated directory, whose name is on the namenodes' disks.
async fn delegated_file(namenodes: usize) -> (Group, Datanode, Cluster, File) {
    let datanode = Datanode::start(FaultMode::Well).await;
    let group = Group::start(namenodes, std::slice::from_ref(&datanode)).await;
    let cluster = connect(&group, delegating()).await;
    let file = make_in(&cluster, mkdir(&cluster).await, "f").await;
    file.write_at(0, Bytes::from_static(b"first ")).await.unwrap();
    file.sync().await.unwrap();
    (group, datanode, cluster, file)
}

#[tokio::test]
async fn it_needs_no_namenode_and_survives_the_client() {
    let (group, datanode, cluster, file) = delegated_file(2).await;
    // The first sync has a record if the name was applied before it.
    cluster.flush().await.unwrap();
    datanode.commits.lock().clear();
    let session = file.inode.client.channel.live_session().unwrap().id();
    // A slow sync would turn to the namenode.
    let clock = crate::fake::StoppedClock::new();
    group.freeze(0);
    for (offset, words) in [(6, "second "), (13, "third"), (6, "SECOND")] {
        file.write_at(offset, Bytes::from_static(words.as_bytes())).await.unwrap();
        file.sync().await.unwrap();
    }
    file.sync().await.unwrap();
    drop(clock);
    // The client is cut off for good, and the leader finds the commits on the datanode.
    group.lead(1);
    let commits = datanode.commits.lock().clone();
    assert_eq!(commits.len(), 3);
    group.expire(session, commits);
    assert_eq!(seen_by_others(&group, file.inode()).await, b"first SECOND third");
}

#[tokio::test]
async fn later_changes_follow_in_order() {
    let (group, _datanode, cluster, file) = delegated_file(1).await;
    for round in 0..20u8 {
        file.write_at(u64::from(round), vec![round; 100].into()).await.unwrap();
        file.sync().await.unwrap();
        if round % 7 == 6 {
            file.truncate(u64::from(round) + 50).await.unwrap();
        }
    }
    let expected = file.read_at(0, 1000).await.unwrap();
    assert_eq!((expected.len(), expected[18], expected[118]), (119, 18, 19));
    cluster.flush().await.unwrap();
    assert_eq!(file.dirty_bytes(), 0);
    cluster.close().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, expected);
}

/// Appends "second " to the file and closes it, so that only the delegated directory knows its size. Returns its
/// attributes from before.
async fn append_and_close(cluster: &Cluster, file: File) -> fs::Attr {
    let (before, inode) = (file.attr(), Arc::downgrade(&file.inode));
    file.append(Bytes::from_static(b"second ")).await.unwrap();
    file.sync().await.unwrap();
    drop(file);
    while inode.strong_count() > 0 {
        cluster.flush().await.unwrap();
        tokio::task::yield_now().await;
    }
    before
}

#[tokio::test]
async fn the_late_outcome_of_an_earlier_commit_does_not_shorten_the_file() {
    let (_group, _datanode, cluster, file) = delegated_file(1).await;
    let (client, node) = (Arc::clone(&file.inode.client), file.inode.node());
    let before = append_and_close(&cluster, file).await;
    client
        .channel
        .inodes()
        .entry(&before)
        .lock()
        .merge(&before, crate::metadata_cache::inode_table::Source::Change);
    assert_eq!(cluster.stat(&root(), node, false).await.unwrap().size, 13);
}

#[tokio::test]
async fn a_file_that_is_opened_with_outdated_attributes_is_appended_to_at_its_end() {
    let (group, _datanode, cluster, file) = delegated_file(1).await;
    let before = append_and_close(&cluster, file).await;
    let file = cluster.open(&root(), before);
    file.append(Bytes::from_static(b"third")).await.unwrap();
    cluster.flush().await.unwrap();
    cluster.close().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"first second third");
}

#[tokio::test]
async fn fsync_waits_for_a_commit_in_flight_that_has_no_record() {
    let (group, _datanode, cluster, file) = delegated_file(1).await;
    cluster.flush().await.unwrap();
    group.freeze(0);
    // A commit of so many extents is too large for a record.
    for extent in 0..cairn_proto::limits::MAX_COMMIT_RECORD as u64 / 4 {
        file.write_at(100 + 2 * extent, "x".into()).await.unwrap();
    }
    // What an `fsync` does before it waits for the namenode, and times out.
    assert!(!file.inode.sync_with_record(&file.descriptor).await.unwrap());
    file.inode.make_durable().await.unwrap();
    assert!(file.inode.state().overlay.is_committing());
    assert!(!file.inode.sync_with_record(&file.descriptor).await.unwrap(), "the commit is nowhere");
}

#[tokio::test]
async fn a_chunk_that_was_allocated_without_records_gets_none_and_is_replaced() {
    let datanode = Datanode::start(FaultMode::Well).await;
    let group = Group::start(1, std::slice::from_ref(&datanode)).await;
    let cluster = connect(&group, Config { lanes: 1, ..delegating() }).await;
    let outside = make(&cluster, "outside").await;
    outside.write_at(0, "x".into()).await.unwrap();
    outside.sync().await.unwrap();
    let file = make_in(&cluster, mkdir(&cluster).await, "f").await;
    let mut records = Vec::new();
    for offset in 0..3 {
        cluster.flush().await.unwrap();
        file.write_at(offset, "y".into()).await.unwrap();
        file.sync().await.unwrap();
        records.push(datanode.commits.lock().len());
    }
    assert_eq!((records[0], records[2] > 0), (0, true));
}

#[tokio::test]
async fn appends_behind_a_rejected_commit_go_with_it_and_leave_no_hole() {
    let (group, _datanode, cluster, file) = delegated_file(1).await;
    cluster.flush().await.unwrap();
    let clock = crate::fake::StoppedClock::new();
    file.append("rejected ".into()).await.unwrap();
    file.inode.push_and_wait().await.unwrap();
    let commit = file.inode.start_commit().unwrap();
    assert_eq!(file.append("behind ".into()).await.unwrap(), 15);
    file.inode.end_commit(commit, Err(ErrorCode::QuotaExceeded.into())).unwrap_err();
    drop(clock);
    let refused = file.append("next".into()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::QuotaExceeded, "for a program that never syncs");
    assert_eq!(file.append("next".into()).await.unwrap(), 6);
    assert_eq!(file.sync().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    cluster.close().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"first next");
}
