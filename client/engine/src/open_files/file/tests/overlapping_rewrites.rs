//! The room of a file that is emptied again while it is being rewritten.

use super::room::under_quota;
use super::*;

pub(super) async fn empty(file: &File) {
    file.prepare_rewrite().await.unwrap();
    file.truncate(0).await.unwrap();
}

#[tokio::test]
async fn the_room_below_a_quota_lasts_until_the_last_rewrite_ends() {
    for (written, last) in [0, 10, 68_000, 70_000].into_iter().flat_map(|bytes| [(bytes, 0), (bytes, 1)]) {
        let (group, _datanodes, cluster, file) = under_quota(100_000).await;
        file.write_at(0, vec![1; 70_000].into()).await.unwrap();
        let both = [file.reopened(), file.reopened()];
        empty(&both[0]).await;
        make(&cluster, "d/other").await.write_at(0, vec![2; 30_000].into()).await.unwrap();
        both[0].write_at(0, vec![3; written].into()).await.unwrap();
        both[1].prepare_rewrite().await.unwrap();
        both[0].write_at(69_000, vec![3; 1000].into()).await.unwrap();
        both[1].truncate(0).await.unwrap();
        both[1 - last].leave().await.unwrap();
        let rewritten = both[last].write_at(0, vec![4; 70_000].into()).await;
        rewritten.unwrap_or_else(|error| panic!("descriptor {last} after {written} bytes: {error}"));
        let longer = both[last].write_at(70_000, "x".into()).await;
        assert_eq!(longer.unwrap_err().code, ErrorCode::QuotaExceeded);
        both[last].leave().await.unwrap();
        assert!(seen_by_others(&group, file.inode()).await == [4; 70_000]);
        assert!(!file.has_claim_for(0..1));
    }
}

#[tokio::test]
async fn a_rewrite_that_starts_again_has_the_room_of_the_old_content() {
    for allocates in [false, true] {
        let (group, _datanodes, cluster, file) = under_quota(100_000).await;
        file.write_at(0, vec![1; 70_000].into()).await.unwrap();
        empty(&file).await;
        if allocates {
            file.check_room_for(0, 70_000).await.unwrap();
        }
        file.write_at(0, vec![2; 10].into()).await.unwrap();
        empty(&file).await;
        make(&cluster, "d/other").await.write_at(0, vec![3; 30_000].into()).await.unwrap();
        file.write_at(0, vec![4; 70_000].into()).await.unwrap();
        assert!(seen_by_others(&group, file.inode()).await == [4; 70_000]);
    }
}

#[tokio::test]
async fn each_rewrite_has_its_own_disk_space() {
    let (group, datanodes, cluster, file) = one_file().await;
    set_fault(&datanodes, FaultMode::GrantsUpTo(300_000));
    file.write_at(0, vec![1; 200_000].into()).await.unwrap();
    let both = [file.reopened(), file.reopened()];
    empty(&both[0]).await;
    empty(&both[1]).await;
    group.fill(true);
    let other = make(&cluster, "other").await;
    while other.write_at(other.attr().size, vec![2; 10_000].into()).await.is_ok() {}
    for (rewriter, byte) in both.iter().zip([3, 4]) {
        for offset in (0..200_000).step_by(20_000) {
            rewriter.write_at(offset, vec![byte; 20_000].into()).await.unwrap();
        }
        rewriter.leave().await.unwrap();
    }
    assert!(seen_by_others(&group, file.inode()).await == [4; 200_000]);
}
