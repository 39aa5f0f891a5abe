//! Small files are written with the policy that they will have.

use super::*;

/// Stores a small file, and returns the chunk with its bytes.
async fn chunk_of(cluster: &Cluster, ask: fs::CreateFile) -> fs::ChunkInfo {
    let attr = cluster.put_small(&root(), ask, Bytes::from_static(b"small"), None, false).await.unwrap();
    cluster.layout(&root(), at(attr.inode, ""), false, 0, 5).await.unwrap().chunks.remove(0)
}

#[tokio::test]
async fn small_files_with_different_policies_share_no_chunk() {
    let (group, _datanodes) = small_cluster().await;
    group.upgrade(cairn_proto::limits::FEATURE_LEVEL);
    let cluster = connect(&group, Config { lanes: 1, ..Config::default() }).await;
    let directory = mkdir(&cluster).await;
    cluster.set_policy(&root(), at(directory, ""), 1, 0).await.unwrap();
    let new = |path| fs::CreateFile { exclusive: true, ..ask(path) };
    let (plain, once) = (chunk_of(&cluster, new("f")).await, chunk_of(&cluster, new("d/f")).await);
    assert_eq!((plain.replication, once.replication), (2, 1));
    let preferring = fs::CreateFile { replication: 2, prefer_directory: true, ..new("d/g") };
    assert_eq!(chunk_of(&cluster, preferring).await.chunk, once.chunk);
    let coded = chunk_of(&cluster, fs::CreateFile { replication: 2, coding: 0x201, ..new("d/h") }).await;
    assert!(coded.chunk != plain.chunk && coded.chunk != once.chunk);
    assert_eq!(
        chunk_of(&cluster, ask("d/h")).await.chunk,
        coded.chunk,
        "an overwritten file keeps its policy"
    );
    let of_new = |path| cluster.policy_of_new_file(at(ROOT_INODE, path));
    assert_eq!(of_new("d/not/there/yet").await.unwrap().to_string(), "1x");
    assert_eq!(of_new("new").await.unwrap().to_string(), "2x");
    cluster.set_policy(&root(), at(directory, ""), 2, 0).await.unwrap();
    assert_eq!(chunk_of(&cluster, new("d/i")).await.replication, 2, "its own change shows at once");
}
