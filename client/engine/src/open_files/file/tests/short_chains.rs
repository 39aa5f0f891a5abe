//! Chains that began while there were too few datanodes.

use super::*;

async fn chunks(cluster: &Cluster, file: &File) -> Vec<fs::ChunkInfo> {
    cluster.layout(&root(), file.inode.node(), false, 0, u64::MAX).await.unwrap().chunks
}

#[tokio::test]
async fn a_short_chain_ends_when_a_longer_one_can_be_had_and_not_before() {
    let (group, _datanodes) = small_cluster().await;
    group.set_dead(&[2]);
    let lane_idle = Duration::from_secs(3600);
    let cluster = connect(&group, Config { lanes: 1, lane_idle, ..Config::default() }).await;
    let file = make(&cluster, "log").await;
    let test = async {
        // The client has seen the answer to the first query when it sends the second.
        while group.statuses() < 2 {
            file.append(Bytes::from_static(b"line\n")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let short = chunks(&cluster, &file).await;
        assert_eq!((short.len(), short[0].replicas.len(), short[0].state()), (1, 1, fs::ChunkState::Open));
        group.set_dead(&[]);
        // Without another write.
        while chunks(&cluster, &file).await[0].state() == fs::ChunkState::Open {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), test).await.expect("the chain ends");
    file.append(Bytes::from_static(b"line\n")).await.unwrap();
    let replicas: Vec<usize> =
        chunks(&cluster, &file).await.iter().map(|chunk| chunk.replicas.len()).collect();
    assert_eq!(replicas, [1, 2]);
    assert_eq!(cluster.metrics().chain_failures, 0);
}
