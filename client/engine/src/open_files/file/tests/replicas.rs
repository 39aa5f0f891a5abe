//! Datanodes that fail, stall or return damaged replicas.

use super::*;

#[tokio::test]
async fn a_bad_replica_is_passed_over_and_reported() {
    for fault in [FaultMode::Rotten, FaultMode::Empty, FaultMode::Frozen] {
        let (group, datanodes) = small_cluster().await;
        let cluster = group.client().await;
        let content = Bytes::from(vec![5; 700_000]);
        let attr = cluster.put_small(&root(), ask("f"), content.clone(), None, false).await.unwrap();
        *datanodes[0].fault.lock() = fault;
        // Each client tries the replicas in an order of its own: sooner or later the bad one comes first.
        for reader in 0.. {
            assert!(reader < 100, "no client reports the replica: {fault:?}");
            assert!(seen_by_others(&group, attr.inode).await == content, "{fault:?}");
            if reader >= 8 && (fault == FaultMode::Frozen || !group.bad().is_empty()) {
                break;
            }
        }
    }
}

#[tokio::test]
async fn three_replicas_damaged_in_different_places_are_one_good_file() {
    let (group, datanodes) = cluster_of(&[FaultMode::Well; 3]).await;
    set_sealed(&datanodes, true);
    let cluster = group.client().await;
    let content: Vec<u8> = (0..1_000_000u32).map(|i| (i / 77) as u8).collect();
    let attr = cluster.put_small(&root(), ask("f"), content.clone().into(), None, false).await.unwrap();
    for (datanode, bad) in datanodes.iter().zip([0b0110_1101_1011, 0b1101_1011_0110, 0b1011_0110_1101]) {
        *datanode.fault.lock() = FaultMode::Bad(bad);
    }
    assert!(seen_by_others(&group, attr.inode).await == content);
    // A range no longer than a block may touch two of them.
    let file = group.client().await.open(&root(), attr);
    for (at, length) in [(65_000, 1000), (100, 65_536), (131_071, 2), (65_536, 65_536), (999_999, 1)] {
        assert!(file.read_at(at as u64, length).await.unwrap() == content[at..at + length], "{at}");
    }
    set_fault(&datanodes, FaultMode::Bad(1));
    assert_eq!(file.read_at(0, 10).await.unwrap_err().code, ErrorCode::Corrupt);
    assert!(file.read_at(65_536, 10).await.unwrap() == content[65_536..65_546]);
}

#[tokio::test]
async fn a_replica_that_stalls_does_not_hold_up_a_read() {
    let (group, datanodes) = small_cluster().await;
    let content = Bytes::from(vec![5; 700_000]);
    let cluster = group.client().await;
    let attr = cluster.put_small(&root(), ask("f"), content.clone(), None, false).await.unwrap();
    let hour = Duration::from_secs(3600);
    let cluster =
        connect(&group, Config { operation_timeout: hour, read_timeout: hour, ..Config::default() }).await;
    let file = cluster.open(&root(), attr);
    for frozen in [0, 1] {
        *datanodes[frozen].fault.lock() = FaultMode::Frozen;
        // One of the two is the replica that this client reads first.
        for _ in 0..40 {
            assert!(file.read_at(0, content.len()).await.unwrap() == content);
        }
        *datanodes[frozen].fault.lock() = FaultMode::Well;
    }
    assert!(cluster.metrics().hedged_reads >= 1, "{:?}", cluster.metrics());
}

#[tokio::test]
async fn writing_goes_on_when_a_chain_fails() {
    let (group, datanodes) = cluster_of(&[FaultMode::FailsAt(200_000, 1), FaultMode::Well]).await;
    let cluster = group.client().await;
    let file = make(&cluster, "f").await;
    let content: Vec<u8> = (0..3_000_000u32).map(|i| (i / 1000) as u8).collect();
    for (i, piece) in content.chunks(50_000).enumerate() {
        file.write_at(i as u64 * 50_000, Bytes::copy_from_slice(piece)).await.unwrap();
    }
    set_sealed(&datanodes, true);
    file.sync().await.unwrap();
    assert!(cluster.metrics().chain_failures >= 1);
    assert!(seen_by_others(&group, file.inode()).await == content);
}
