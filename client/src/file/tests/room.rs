//! Writes for which there is no space, and those over a quota.

use super::*;

/// As [`one_file`], in a directory with a quota of so many bytes.
async fn under_quota(bytes: u64) -> (Group, Vec<Datanode>, Cluster, File) {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let directory = mkdir(&cluster).await;
    set_quota(&cluster, bytes).await;
    let file = make_in(&cluster, directory, "f").await;
    (group, datanodes, cluster, file)
}

async fn set_quota(cluster: &Cluster, bytes: u64) {
    let ask = fs::SetQuota { at: Some(at(ROOT_INODE, "d")), max_bytes: Some(bytes), ..Default::default() };
    cluster.set_quota(&root(), ask).await.unwrap();
}

#[tokio::test]
async fn bytes_over_a_quota_are_rejected_and_reported_once() {
    let (group, _datanodes, _cluster, file) = under_quota(100_000).await;
    file.write_at(0, vec![1; 60_000].into()).await.unwrap();
    file.flush().await.unwrap();
    file.write_at(60_000, vec![2; 60_000].into()).await.unwrap();
    assert_eq!(file.sync().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.flush().await.expect("reported already");
    assert_eq!(file.attr().size, 60_000, "rejected bytes are not shown any longer");
    assert_eq!(seen_by_others(&group, file.inode()).await, vec![1; 60_000]);
    file.write_at(0, vec![3; 60_000].into()).await.unwrap();
    file.flush().await.expect("overwriting adds nothing");
}

#[tokio::test]
async fn a_quota_error_of_a_background_commit_is_reported_to_the_writer() {
    let (_group, _datanodes, cluster, file) = under_quota(10).await;
    file.write_at(0, vec![1; 11].into()).await.unwrap();
    assert_eq!(file.commit().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    let more = file.write_at(11, vec![1; 1].into()).await.unwrap_err();
    assert_eq!(more.code, ErrorCode::QuotaExceeded, "further writes are rejected");
    for _ in 0..2 {
        assert_eq!(file.close().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    }
    assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.close().await.unwrap();
    set_quota(&cluster, 11).await;
    file.write_at(0, vec![1; 11].into()).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(file.append(vec![1; 1].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn a_program_that_never_syncs_can_write_again_once_the_quota_has_space() {
    let (group, _datanodes, cluster, file) = under_quota(10).await;
    let other = file.reopened();
    file.write_at(0, vec![1; 11].into()).await.unwrap();
    assert_eq!(file.commit().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    set_quota(&cluster, 11).await;
    let refused = file.write_at(0, vec![2; 11].into()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::QuotaExceeded, "earlier writes are lost");
    file.write_at(0, vec![2; 11].into()).await.expect("reported already, and there is space");
    file.commit().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, vec![2; 11]);
    assert_eq!(file.sync().await.unwrap_err().code, ErrorCode::QuotaExceeded, "a write is no sync");
    file.sync().await.expect("reported already");
    let refused = other.write_at(0, vec![3; 1].into()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::QuotaExceeded, "only the other descriptor has reported it");
}

/// A mount empties a file if `check_space` agrees, so the write that follows must not fail for an earlier answer.
#[tokio::test]
async fn space_that_another_client_has_freed_can_be_written_at_once() {
    let (group, _datanodes, cluster, file) = one_file().await;
    group.fill(true);
    group.report_free_space(0);
    assert_eq!(cluster.check_space(3).await.unwrap_err().code, ErrorCode::NoSpace);
    assert_eq!(file.write_at(0, Bytes::from_static(b"old")).await.unwrap_err().code, ErrorCode::NoSpace);
    group.fill(false);
    group.report_free_space(12 << 20);
    cluster.check_space(3).await.expect("the last report is outdated");
    file.write_at(0, Bytes::from_static(b"new")).await.expect("the last allocation is outdated");
    file.flush().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"new");
}

/// In a delegated directory, a close does not wait for the bytes.
#[tokio::test]
async fn writes_of_a_closed_file_wait_for_free_space() {
    let (group, datanodes) = small_cluster().await;
    let cluster = connect(&group, delegating()).await;
    let own = mkdir(&cluster).await;
    group.fill(true);
    let create = async |name: &str| make_in(&cluster, own, name).await;
    let error = create("refused").await.write_at(0, Bytes::from_static(b"x")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NoSpace, "the write reports that no chunk can be allocated");
    // This write gets a chunk, but its chain fails before it has the bytes, and then there is no other.
    group.fill(false);
    cluster.may_have_room();
    let first = create("first").await;
    first.write_at(0, Bytes::from_static(b"first")).await.unwrap();
    group.fill(true);
    set_fault(&datanodes, FaultMode::ClosesAt(0));
    first.close().await.unwrap();
    let second = create("second").await;
    let error = loop {
        match second.write_at(0, Bytes::from_static(b"second")).await {
            Ok(()) => tokio::time::sleep(Duration::from_millis(10)).await,
            Err(error) => break error,
        }
    };
    assert_eq!(error.code, ErrorCode::NoSpace);
    assert_eq!(second.close().await.unwrap_err().code, ErrorCode::NoSpace, "the lack of space is known now");
    group.fill(false);
    set_fault(&datanodes, FaultMode::Well);
    let inode = first.inode();
    drop((first, second));
    cluster.client().namespace.recalled(vec![own]);
    while seen_by_others(&group, inode).await != b"first" {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
