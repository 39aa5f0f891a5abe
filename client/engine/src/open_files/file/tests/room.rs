//! Writes for which there is no space, and those over a quota.

use cairn_proto::DelegationConflict;

use super::*;

/// As [`one_file`], in a directory with a quota of so many bytes.
pub(super) async fn under_quota(bytes: u64) -> (Group, Vec<Datanode>, Cluster, File) {
    let made = without_quota().await;
    set_quota(&made.2, bytes).await;
    made
}

pub(super) async fn without_quota() -> (Group, Vec<Datanode>, Cluster, File) {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let directory = mkdir(&cluster).await;
    let file = make_in(&cluster, directory, "f").await;
    (group, datanodes, cluster, file)
}

pub(super) async fn set_quota(cluster: &Cluster, bytes: u64) {
    let ask = fs::SetQuota { at: Some(at(ROOT_INODE, "d")), max_bytes: Some(bytes), ..Default::default() };
    cluster.set_quota(&root(), ask).await.unwrap();
}

/// Returns a file with bytes that were acknowledged, and for which a new quota has no room. No overdraft is left for them.
async fn beyond_quota(written: usize) -> (Group, Vec<Datanode>, Cluster, File) {
    let (group, datanodes, cluster, file) = without_quota().await;
    group.exhaust_overdrafts();
    file.write_at(0, vec![1; written].into()).await.unwrap();
    set_quota(&cluster, written as u64 - 1).await;
    (group, datanodes, cluster, file)
}

#[tokio::test]
async fn edquot_fails_only_the_write_that_exceeds_the_quota() {
    let (group, _datanodes, _cluster, file) = under_quota(100_000).await;
    let mut size = 0;
    let refused = loop {
        match file.write_at(size, vec![1; 3000].into()).await {
            Ok(()) => size += 3000,
            Err(error) => break error,
        }
        assert!(size <= 100_000);
    };
    assert_eq!((refused.code, size, file.attr().size), (ErrorCode::QuotaExceeded, 99_000, 99_000));
    file.write_at(size, vec![2; 1000].into()).await.expect("these have room");
    assert_eq!(file.write_at(200_000, vec![2; 1].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.write_at(0, vec![3; 10].into()).await.expect("overwriting adds nothing");
    file.close().await.unwrap();
    file.sync().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, [&[3; 10][..], &[1; 98_990], &[2; 1000]].concat());
}

#[tokio::test]
async fn writes_far_from_the_limit_are_buffered() {
    let (_group, _datanodes, _cluster, file) = under_quota(100_000).await;
    for number in 0..10 {
        file.write_at(number * 1000, vec![1; 1000].into()).await.unwrap();
    }
    assert_eq!(file.dirty_bytes(), 10_000);
}

/// Writers of one client fill a quota together, with appends, holes and overwrites.
#[tokio::test]
async fn edquot_loses_no_acknowledged_write_of_concurrent_writers() {
    const LIMIT: u64 = 300_000;
    for seed in 0..10 {
        let (group, _datanodes) = small_cluster().await;
        let cluster = if seed % 2 == 0 { group.client().await } else { connect(&group, delegating()).await };
        let top = mkdir(&cluster).await;
        set_quota(&cluster, LIMIT).await;
        let below = fs::Mkdir { at: Some(at(top, "own")), mode: 0o755, ..Default::default() };
        let below = cluster.mkdir(&root(), below).await.unwrap().inode;
        let write = async |number: u64| {
            let file = make_in(&cluster, [top, below][number as usize % 2], &format!("f{number}")).await;
            let (mut random, mut expected, mut refusals) =
                (StdRng::seed_from_u64(seed * 8 + number), vec![], 0);
            while refusals < 5 {
                let data = vec![random.random_range(1..=255_u8); random.random_range(1..9000)];
                let (end, kind) = (expected.len(), random.random_range(0..5));
                let offset = [end, end, end, end + 5000, random.random_range(0..=end)][kind];
                let written = match kind {
                    0 => file.append(data.clone().into()).await.map(drop),
                    _ => file.write_at(offset as u64, data.clone().into()).await,
                };
                if let Err(error) = written {
                    assert_eq!(error.code, ErrorCode::QuotaExceeded, "seed {seed}");
                    refusals += 1;
                    continue;
                }
                expected.resize(end.max(offset + data.len()), 0);
                expected[offset..][..data.len()].copy_from_slice(&data);
                assert_eq!(file.attr().size, expected.len() as u64, "seed {seed}");
                assert!(file.read_at(0, 1 << 20).await.unwrap() == expected, "seed {seed}");
            }
            (file, expected)
        };
        let mut used = 0;
        for (file, expected) in futures::future::join_all((0..4).map(write)).await {
            used += file.sync().await.unwrap_or_else(|error| panic!("seed {seed}: {error}")).allocated;
            // The fake namenodes send no recalls.
            cluster.client().recalled(vec![top, below]);
            assert!(seen_by_others(&group, file.inode()).await == expected, "seed {seed}");
        }
        assert!((LIMIT - 9000..=LIMIT).contains(&used), "seed {seed}: {used}");
    }
}

#[tokio::test]
async fn edquot_for_rejected_bytes_is_reported_once() {
    let (group, _datanodes, cluster, file) = without_quota().await;
    group.exhaust_overdrafts();
    file.write_at(0, vec![1; 60_000].into()).await.unwrap();
    file.flush().await.unwrap();
    file.write_at(60_000, vec![2; 60_000].into()).await.unwrap();
    set_quota(&cluster, 100_000).await;
    assert_eq!(file.sync().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.flush().await.expect("reported already");
    assert_eq!(file.attr().size, 60_000, "rejected bytes are not shown any longer");
    assert_eq!(seen_by_others(&group, file.inode()).await, vec![1; 60_000]);
    file.write_at(0, vec![3; 60_000].into()).await.unwrap();
    file.flush().await.expect("overwriting adds nothing");
}

#[tokio::test]
async fn edquot_of_a_background_commit_reaches_the_writer() {
    let (_group, _datanodes, cluster, file) = beyond_quota(11).await;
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
async fn edquot_ends_without_fsync_once_the_quota_has_space() {
    let (group, _datanodes, cluster, file) = beyond_quota(11).await;
    let other = file.reopened();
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
async fn enospc_ends_as_soon_as_another_client_frees_space() {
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

#[tokio::test]
async fn a_lower_quota_gives_edquot_only_after_the_acknowledged_bytes() {
    let (group, _datanodes, cluster, file) = under_quota(100_000).await;
    file.write_at(0, vec![1; 1000].into()).await.unwrap();
    let key = DelegationConflict::reservation_key(file.inode.state().reserved_quota().unwrap());
    let recall =
        async { cluster.client().recalled(vec![DelegationConflict::with_portion(0, key).directory]) };
    tokio::join!(set_quota(&cluster, 10), recall);
    assert_eq!(seen_by_others(&group, file.inode()).await, vec![1; 1000]);
    assert_eq!(file.write_at(1000, "x".into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.close().await.unwrap();
    group.purge_and_check();
}

#[tokio::test]
async fn writes_of_any_lane_use_up_the_grant_before_enospc() {
    let (group, datanodes) = small_cluster().await;
    set_fault(&datanodes, FaultMode::GrantsUpTo(10_000));
    let cluster =
        connect(&group, Config { commit_after: Duration::from_secs(3600), ..Config::default() }).await;
    let mut files = Vec::new();
    for number in 0..10 {
        files.push(make(&cluster, &format!("f{number}")).await);
        files[number].write_at(0, vec![1; 1000].into()).await.unwrap();
        group.fill(true);
    }
    assert_eq!(files[0].write_at(1000, "x".into()).await.unwrap_err().code, ErrorCode::NoSpace);
    for file in files {
        file.close().await.unwrap();
        assert_eq!(seen_by_others(&group, file.inode()).await, vec![1; 1000]);
    }
}

#[tokio::test]
async fn no_write_is_acknowledged_without_a_grant() {
    let (group, datanodes) = small_cluster().await;
    set_fault(&datanodes, FaultMode::GrantsNothing);
    let operation_timeout = Duration::from_secs(2);
    let cluster = connect(&group, Config { operation_timeout, ..Config::default() }).await;
    let file = make(&cluster, "f").await;

    let error = file.write_at(0, "refused".into()).await.unwrap_err();
    assert!(error.code == ErrorCode::Timeout && error.detail.contains("grants no space"), "{error}");
    assert_eq!(file.dirty_bytes(), 0);
}

#[tokio::test]
async fn rewrite_and_fallocate_get_edquot_or_enospc_without_room() {
    let (group, _datanodes, cluster, file) = under_quota(100_000).await;
    file.write_at(10_000, vec![1; 90_000].into()).await.unwrap();
    file.prepare_rewrite().await.expect("the old content makes room for the new");
    file.leave().await.unwrap();
    file.check_room_for(0, 100_000).await.expect("only the hole counts");
    assert_eq!(file.check_room_for(0, 100_001).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    set_quota(&cluster, 90_000).await;
    file.prepare_rewrite().await.expect("a large file may be emptied at the limit");
    set_quota(&cluster, 89_999).await;
    file.prepare_rewrite().await.expect("and above it");
    file.leave().await.unwrap();
    file.truncate(20_000).await.unwrap();
    set_quota(&cluster, 10_000).await;
    assert_eq!(file.prepare_rewrite().await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.prepare_truncation().await.expect("that needs no margin");
    group.report_free_space(20 << 20);
    let outside = make(&group.client().await, "outside").await;
    assert_eq!(outside.check_room_for(0, 11 << 20).await.unwrap_err().code, ErrorCode::NoSpace);
    outside.check_room_for(0, 10 << 20).await.unwrap();
}

#[tokio::test]
async fn an_allocation_takes_its_room_of_a_quota_and_keeps_the_bytes_of_another_client() {
    let (group, _datanodes, cluster, file) = under_quota(3_000_000).await;
    let other = group.client().await;
    other.open(&root(), file.attr()).append("other".into()).await.unwrap();
    other.close().await.unwrap();
    file.take_quota_for(0, 3_000_000).await.unwrap();
    assert_eq!(cluster.fs_stats_at(file.inode()).await.unwrap().limits[0].bytes, 3_000_000);
    file.write_at(2_999_997, "own".into()).await.unwrap();
    file.flush().await.unwrap();
    assert!(file.read_at(0, 4 << 20).await.unwrap() == [&b"other"[..], &vec![0; 2_999_992], b"own"].concat());
    group.purge_and_check();
}

#[tokio::test]
async fn fallocate_claims_of_open_files_add_up_to_enospc() {
    let (group, datanodes, cluster, second) = one_file().await;
    set_fault(&datanodes, FaultMode::GrantsUpTo(1_000_000));
    group.report_free_space(20 << 20);
    let (first, _) = cluster.create_handle(&root(), ask("first")).await.unwrap();
    for _ in 0..2 {
        first.check_room_for(0, 600_000).await.unwrap();
        first.allocate(Some(600_000)).await.unwrap();
        group.fill(true);
    }
    for file in [&*first, &second] {
        assert_eq!(file.check_room_for(600_000, 600_000).await.unwrap_err().code, ErrorCode::NoSpace);
    }
    let spare =
        || cluster.client().lanes.spare_claim_space(crate::data_path::write::LaneKey::of(&second.attr()));
    let before = spare();
    drop(first);
    assert!(spare() >= before + 600_000);
    // The chain may give that space back to the disks at any moment.
    group.fill(false);
    second.check_room_for(0, 600_000).await.unwrap();
}

#[tokio::test]
async fn an_unknown_quota_keeps_acknowledged_writes_and_then_gives_edquot() {
    for is_moved in [false, true] {
        let (group, _datanodes, cluster, inside) = without_quota().await;
        let file = if is_moved { make(&cluster, "outside").await } else { inside };
        let stopped = crate::fake::StoppedClock::new();
        file.write_at(0, vec![1; 1000].into()).await.unwrap();
        set_quota(&cluster, 10).await;
        if is_moved {
            let (from, to) = (Some(at(ROOT_INODE, "outside")), Some(at(ROOT_INODE, "d/moved")));
            cluster.rename(&root(), fs::Rename { from, to, mode: 0 }).await.unwrap();
        }
        drop(stopped);
        file.flush().await.unwrap();
        assert_eq!(file.write_at(1000, "x".into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
        file.close().await.unwrap();
        assert_eq!(seen_by_others(&group, file.inode()).await, [1; 1000]);
    }
}

#[tokio::test]
async fn a_claim_outlasts_a_quota_that_others_fill() {
    for is_rewrite in [false, true] {
        let (group, _datanodes, cluster, file) = under_quota(100_000).await;
        if is_rewrite {
            file.write_at(0, vec![1; 70_000].into()).await.unwrap();
            file.prepare_rewrite().await.unwrap();
            file.truncate(0).await.unwrap();
        } else {
            file.check_room_for(0, 70_000).await.unwrap();
        }
        make(&cluster, "d/other").await.write_at(0, vec![2; 30_000].into()).await.unwrap();
        file.write_at(0, vec![3; 40_000].into()).await.unwrap();
        file.append(vec![3; 30_000].into()).await.unwrap();
        assert_eq!(file.write_at(70_000, "x".into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
        assert!(seen_by_others(&group, file.inode()).await == [3; 70_000]);
    }
}

#[tokio::test]
async fn a_removed_open_file_counts_for_the_next_write_of_its_client() {
    let (_group, _datanodes, cluster, file) = under_quota(100_000).await;
    let (removed, _) = cluster.create_handle(&root(), ask("d/removed")).await.unwrap();
    removed.write_at(0, vec![1; 70_000].into()).await.unwrap();
    cluster.unlink(&root(), at(ROOT_INODE, "d/removed")).await.unwrap();
    assert_eq!(file.write_at(0, vec![2; 30_001].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.write_at(0, vec![2; 30_000].into()).await.unwrap();
}

#[tokio::test]
async fn only_the_close_of_a_removed_file_below_a_quota_is_reported_at_once() {
    let (_group, _datanodes, cluster, _file) = under_quota(100_000).await;
    let mut handles = Vec::new();
    for path in ["d/kept", "free", "d/removed"] {
        let (handle, _) = cluster.create_handle(&root(), ask(path)).await.unwrap();
        if path != "d/kept" {
            cluster.unlink(&root(), at(ROOT_INODE, path)).await.unwrap();
        }
        handle.write_at(0, vec![1; 1000].into()).await.unwrap();
        handle.close().await.unwrap();
        assert_eq!(handle.may_hold_quota_without_name(Duration::ZERO), path == "d/removed", "{path}");
        handles.push(handle);
    }

    let _stopped = crate::fake::StoppedClock::new();
    let closed = tokio::time::Instant::now();
    drop(handles);
    while cluster.keeps_files() {
        // The clock goes on only if the client waits for it.
        tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(1))).await.unwrap();
        assert_eq!(closed.elapsed(), Duration::ZERO, "the close waits for a timer");
    }
}

#[tokio::test]
async fn a_write_without_room_asks_for_a_share_during_a_pause() {
    let (group, _datanodes, _cluster, file) = under_quota(1000).await;
    file.write_at(0, vec![1; 600].into()).await.unwrap();
    let reservation = file.inode.state().reservation().cloned().unwrap();
    assert!(reservation.balance().is_settled(), "no share is that large");
    let renewals = group.renewals();

    reservation.balance().pause(tokio::time::Instant::now() + Duration::from_secs(3600));
    file.write_at(600, vec![1; 300].into()).await.unwrap();
    assert_eq!(group.renewals(), renewals);

    assert_eq!(file.write_at(900, vec![1; 300].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    assert_eq!(group.renewals(), renewals + 1, "only that request waits for removed files");
}

#[tokio::test]
async fn cached_pages_of_a_claim_are_kept_however_often_they_are_written() {
    let (group, datanodes) = small_cluster().await;
    set_fault(&datanodes, FaultMode::GrantsUpTo(120_000));
    let cluster = connect(&group, delegating()).await;
    let file = make_in(&cluster, mkdir(&cluster).await, "f").await;
    file.check_room_for(0, 100_000).await.unwrap();
    group.fill(true);
    file.write_at(0, vec![1; 100_000].into()).await.expect("the claim has the space");
    file.write_at(0, vec![2; 4096].into()).await.expect("its margin has the space");
    assert_eq!(file.write_at(0, vec![3; 100_000].into()).await.unwrap_err().code, ErrorCode::NoSpace);
    file.in_session(0).write_at(0, vec![4; 100_000].into()).await.unwrap();
    file.in_session(0).write_at(100_000, vec![4; 50_000].into()).await.unwrap();
    assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::NoSpace);
    set_fault(&datanodes, FaultMode::Well);
    group.fill(false);
    while file.flush().await.is_err() {}
    assert!(committed_content(&group, file.inode()).await == [4; 150_000]);
}

#[tokio::test]
async fn a_claim_on_existing_bytes_keeps_the_pages_that_touch_it_until_a_hole_is_punched() {
    let (group, _datanodes, _cluster, file) = under_quota(1000).await;
    file.write_at(0, vec![1; 1000].into()).await.unwrap();
    file.check_room_for(0, 1000).await.unwrap();
    let cache = file.in_session(0);
    cache.write_at(0, vec![2; 4096].into()).await.unwrap();
    assert!(seen_by_others(&group, file.inode()).await == [2; 4096]);
    file.clear_range(0, 4096, false).await.unwrap();
    assert!(!cache.writes_claimed_pages(0..4096));
    assert_eq!(file.write_at(0, vec![3; 1001].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn a_claim_does_not_follow_its_file_into_a_quota() {
    let (_group, _datanodes, cluster, _inside) = under_quota(10).await;
    let file = make(&cluster, "outside").await;
    file.check_room_for(0, 100_000).await.unwrap();
    let (from, to) = (Some(at(ROOT_INODE, "outside")), Some(at(ROOT_INODE, "d/moved")));
    cluster.rename(&root(), fs::Rename { from, to, mode: 0 }).await.unwrap();
    // Accepted while the client does not know the quota.
    let _ = file.write_at(0, vec![1; 100].into()).await;
    file.flush().await.unwrap();
    assert_eq!(file.write_at(100, vec![1; 100].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn a_rewrite_has_its_room_at_any_offset_and_after_an_allocation() {
    for allocates in [false, true] {
        let (group, _datanodes, cluster, file) = under_quota(100_000).await;
        file.write_at(0, vec![1; 70_000].into()).await.unwrap();
        file.prepare_truncation().await.unwrap();
        file.truncate(0).await.unwrap();
        make(&cluster, "d/other").await.write_at(0, vec![2; 30_000].into()).await.unwrap();
        if allocates {
            file.check_room_for(500_000, 70_000).await.unwrap();
            file.take_quota_for(500_000, 570_000).await.unwrap();
        }
        for at in [530_000, 530_000, 500_000] {
            file.write_at(at, vec![3; 40_000].into()).await.unwrap();
        }
        assert_eq!(file.write_at(0, "x".into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
        assert!(seen_by_others(&group, file.inode()).await[500_000..] == [3; 70_000]);
    }
}

#[tokio::test]
async fn mapped_pages_overdraw_a_quota_and_the_next_hole_gets_edquot() {
    let (group, _datanodes, cluster, file) = under_quota(1000).await;
    file.truncate(8192).await.unwrap();
    file.check_room_for_pages(0, 8192).await.expect("the program may only read");
    file.in_session(0).write_at(0, vec![1; 4096].into()).await.unwrap();
    assert!(seen_by_others(&group, file.inode()).await[..4096] == [1; 4096]);
    file.check_room_for_pages(0, 4096).await.expect("this page is stored");
    assert_eq!(file.check_room_for_pages(4096, 4096).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    set_quota(&cluster, 8192).await;
    file.check_room_for_pages(4096, 4096).await.unwrap();
}

#[tokio::test]
async fn a_mapping_gets_only_the_holes_whose_stores_the_leader_would_accept() {
    const PAGE: u64 = 4096;
    let room = 4 * PAGE + cairn_proto::limits::MAX_OVERDRAFT_FOR_HOLES;
    let (_group, _datanodes, cluster, file) = under_quota(4 * PAGE).await;
    file.truncate(2 * room).await.unwrap();
    assert!(file.has_holes_below_quota().await);
    file.admit_mapped_holes(0, 2 * room, true).await.expect("no page of root is rejected");

    cluster.assume_user(fs::Cred::root());
    file.admit_mapped_holes(0, room / 2, true).await.expect_err("a read-ahead");
    for _ in 0..2 {
        file.admit_mapped_holes(0, room, false).await.unwrap();
        let refused = file.admit_mapped_holes(room, PAGE, false).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::QuotaExceeded);
        file.in_session(0).write_at(0, vec![1; PAGE as usize].into()).await.unwrap();
        file.flush().await.unwrap();
    }
}

#[tokio::test]
async fn mapped_pages_wait_for_the_buffer_while_their_file_has_a_name() {
    for is_removed in [false, true] {
        let (group, _datanodes) = small_cluster().await;
        let cluster =
            connect(&group, Config { operation_timeout: Duration::from_secs(2), ..delegating() }).await;
        let directory = mkdir(&cluster).await;
        let file = make_in(&cluster, directory, "f").await;
        group.fill(true);
        let (pages, buffer) = (file.in_session(0), cluster.client().dirty_limit());
        assert!(buffer.try_take(buffer.taken().1));
        let end_the_wait = async {
            cluster.client().reserve_bytes(1).await.expect_err("the buffer is full");
            if is_removed {
                return cluster.unlink(&root(), at(directory, "f")).await.unwrap();
            }
            cluster.client().reserve_bytes(1).await.expect_err("it is still full");
            group.fill(false);
            buffer.release(buffer.taken().1);
        };
        let (written, ()) = tokio::join!(pages.write_at(0, vec![1; 4096].into()), end_the_wait);
        assert_eq!(written.is_err(), is_removed);
        if !is_removed {
            while file.flush().await.is_err() {}
            assert!(committed_content(&group, file.inode()).await == [1; 4096]);
        }
    }
}

#[tokio::test]
async fn mapped_pages_outlast_the_wait_for_a_grant() {
    let (group, datanodes) = small_cluster().await;
    let (operation_timeout, exclude_for) = (Duration::from_secs(2), Duration::ZERO);
    let cluster = connect(&group, Config { operation_timeout, exclude_for, ..delegating() }).await;
    let file = make_in(&cluster, mkdir(&cluster).await, "f").await;
    set_fault(&datanodes, FaultMode::Frozen);
    file.in_session(0).write_at(0, vec![1; 4096].into()).await.unwrap();
    set_fault(&datanodes, FaultMode::Well);
    while file.flush().await.is_err() {}
    assert!(committed_content(&group, file.inode()).await == [1; 4096]);
}
