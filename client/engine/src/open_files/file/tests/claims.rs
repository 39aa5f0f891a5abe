//! Claims that the leader knows: two clients fill a quota exactly.

use cairn_proto::{DelegationConflict, Result};

use super::overlapping_rewrites::empty;
use super::room::{set_quota, without_quota};
use super::*;

const LIMIT: u64 = 400_000;

/// Two clients, each with a file below the same quota.
struct Pair {
    group: Group,
    _datanodes: Vec<Datanode>,
    clients: [Cluster; 2],
    own: File,
    other: File,
}

impl Pair {
    async fn new() -> Pair {
        let (group, _datanodes, first, own) = without_quota().await;
        set_quota(&first, LIMIT).await;
        let second = group.client().await;
        let other = make(&second, "d/other").await;
        Pair { group, _datanodes, clients: [first, second], own, other }
    }

    async fn usage(&self) -> fs::TreeUsage {
        self.clients[0].fs_stats_at(self.own.inode()).await.unwrap().limits.remove(0)
    }

    /// Has both clients answer a recall, which the fake namenodes do not send.
    async fn recall(&self) {
        let quota = self.usage().await.inode;
        for cluster in &self.clients {
            let reservations = &cluster.client().reservations;
            reservations.recall(DelegationConflict::reservation_key(quota));
            while !reservations.of(quota).balance().is_settled() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    async fn write(&self, file: &File, offset: u64, length: u64) -> Result<()> {
        self.recall().await;
        file.write_at(offset, vec![1; length as usize].into()).await?;
        file.commit().await
    }

    /// Asserts that a file has room for exactly so many bytes at an offset, and writes them.
    async fn fill(&self, file: &File, offset: u64, room: u64) {
        assert_edquot(self.write(file, offset, room + 1).await);
        self.write(file, offset, room).await.unwrap();
    }

    async fn assert_full(&self) {
        assert_eq!(self.usage().await.bytes, LIMIT);
        self.group.purge_and_check();
    }
}

#[track_caller]
fn assert_edquot(result: Result<()>) {
    assert_eq!(result.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn another_client_gets_edquot_for_claimed_room() {
    // A share has room for the smaller claims.
    for (bytes, is_rewrite) in [(70_000, false), (70_000, true), (300_000, false), (300_000, true)] {
        let pair = Pair::new().await;
        if is_rewrite {
            pair.own.write_at(0, vec![1; bytes as usize].into()).await.unwrap();
            empty(&pair.own).await;
        } else {
            pair.own.check_room_for(0, bytes).await.unwrap();
        }
        pair.fill(&pair.other, 0, LIMIT - bytes).await;
        pair.fill(&pair.own, 0, bytes).await;
        pair.assert_full().await;
    }
}

#[tokio::test]
async fn the_zeros_of_fallocate_count_once_in_a_sparse_file() {
    let pair = Pair::new().await;
    pair.own.check_room_for(LIMIT, 150_000).await.unwrap();
    pair.recall().await;
    pair.own.take_quota_for(LIMIT, LIMIT + 150_000).await.unwrap();
    pair.fill(&pair.own, 0, LIMIT - 150_000).await;
    pair.assert_full().await;
}

#[tokio::test]
async fn fallocate_gets_edquot_until_a_rewrite_has_ended() {
    let pair = Pair::new().await;
    pair.write(&pair.own, 0, 300_000).await.unwrap();
    empty(&pair.own).await;
    let second = make(&pair.clients[0], "d/second").await;
    for file in [&pair.other, &second] {
        assert_edquot(file.check_room_for(0, 100_001).await);
    }
    pair.own.leave().await.unwrap();
    second.check_room_for(0, LIMIT).await.unwrap();
}

#[tokio::test]
async fn a_write_outside_the_allocated_range_gets_edquot_for_its_room() {
    let pair = Pair::new().await;
    pair.own.check_room_for(0, 300_000).await.unwrap();
    pair.fill(&pair.own, 500_000, 100_000).await;
    pair.write(&pair.own, 500_000, 100_000).await.expect("an overwrite");
    assert_edquot(pair.write(&pair.other, 0, 1).await);
    pair.write(&pair.own, 0, 300_000).await.unwrap();
    pair.assert_full().await;
}

#[tokio::test]
async fn a_claim_gives_edquot_after_another_client_has_emptied_its_file() {
    let pair = Pair::new().await;
    pair.write(&pair.own, 0, 300_000).await.unwrap();
    empty(&pair.own).await;
    pair.write(&pair.own, 0, 299_999).await.unwrap();
    pair.own.learn(&pair.clients[1].open(&root(), pair.own.attr()).truncate(0).await.unwrap());
    pair.fill(&pair.other, 0, 100_000).await;

    pair.write(&pair.own, 0, 60_000).await.unwrap();
    pair.own.truncate(10).await.unwrap();
    pair.fill(&pair.own, 10, 299_990).await;
    pair.assert_full().await;
}

#[tokio::test]
async fn at_a_full_quota_o_trunc_gets_edquot_and_ftruncate_keeps_the_old_room() {
    let pair = Pair::new().await;
    pair.write(&pair.own, 0, 1000).await.unwrap();
    pair.recall().await;
    pair.other.check_room_for(0, LIMIT - 1000).await.unwrap();
    assert_edquot(pair.own.prepare_rewrite().await);

    pair.own.prepare_truncation().await.unwrap();
    pair.own.truncate(0).await.unwrap();
    pair.fill(&pair.other, 0, LIMIT - 1000).await;
    pair.fill(&pair.own, 0, 1000).await;
    pair.assert_full().await;
}
