//! Files are written with the policy that they will have, and read as it says.

use super::*;
use crate::{FileSystem, OpenOptions, Policy, Protection, User};

const AGING: &str = "2x@ssd,1d:1x@hdd";

/// Stores a small file, and returns the chunk with its bytes.
async fn chunk_of(cluster: &Cluster, ask: fs::CreateFile) -> fs::ChunkInfo {
    let attr = cluster.put_small(&root(), ask, Bytes::from_static(b"small"), None, false).await.unwrap();
    cluster.layout(&root(), at(attr.inode, ""), false, 0, 5).await.unwrap().chunks.remove(0)
}

#[tokio::test]
async fn small_files_with_different_policies_share_no_chunk() {
    let (group, _datanodes) = small_cluster().await;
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
    let of_new = |path| cluster.storage_policy_of_new_file(at(ROOT_INODE, path));
    assert_eq!(of_new("d/not/there/yet").await.unwrap().to_string(), "1x");
    assert_eq!(of_new("new").await.unwrap().to_string(), "2x");
    cluster.set_policy(&root(), at(directory, ""), 2, 0).await.unwrap();
    assert_eq!(chunk_of(&cluster, new("d/i")).await.replication, 2, "its own change shows at once");
}

/// Returns a small cluster whose root directory has a policy.
async fn cluster_with(policy: &str) -> (Group, Vec<Datanode>) {
    let (group, datanodes) = small_cluster().await;
    group
        .client()
        .await
        .set_storage_policy(&root(), at(ROOT_INODE, ""), policy.parse().unwrap())
        .await
        .unwrap();
    (group, datanodes)
}

fn ask_with(name: &str, policy: &str) -> fs::CreateFile {
    let (replication, coding, tiering) = policy.parse::<Policy>().unwrap().to_fields();
    fs::CreateFile { replication, coding, tiering, exclusive: true, ..ask(name) }
}

#[tokio::test]
async fn files_with_different_classes_or_aging_share_no_chunk() {
    let (group, _datanodes) = cluster_with(AGING).await;
    let cluster = connect(&group, Config { lanes: 1, ..Config::default() }).await;
    let inherited = chunk_of(&cluster, ask("inherited")).await;
    assert_eq!(inherited.classes.unwrap().to_string(), "ssd");
    for same in [ask_with("named", AGING), fs::CreateFile { replication: 2, ..ask("replicas") }] {
        assert_eq!(chunk_of(&cluster, same).await.chunk, inherited.chunk);
    }

    let mut chunks = vec![inherited.chunk];
    for (policy, classes) in [("2x@ssd", "ssd"), ("2x@hdd", "hdd"), ("2x", "any")] {
        let chunk = chunk_of(&cluster, ask_with(policy, policy)).await;
        assert_eq!(chunk.classes.unwrap_or_default().to_string(), classes);
        assert!(!chunks.contains(&chunk.chunk), "{policy}");
        chunks.push(chunk.chunk);
    }
}

#[tokio::test]
async fn delegated_creates_get_the_policy_that_the_namenodes_give_them() {
    let (group, _datanodes) = cluster_with(AGING).await;
    let cluster = connect(&group, delegating()).await;
    let directory = mkdir(&cluster).await;
    let mut created = Vec::new();
    for (request, policy) in [
        (ask_with("", "default"), AGING),
        (ask_with("", "1x"), "1x"),
        (fs::CreateFile { tiering: None, ..ask_with("", "1x") }, "1x@ssd,1d:1x@hdd"),
    ] {
        let request = fs::CreateFile { at: Some(at(directory, policy)), ..request };
        let attr = cluster.create(&root(), request).await.unwrap().attr.unwrap();
        assert_eq!(Policy::of(&attr).to_string(), policy);
        created.push(attr);
    }

    cluster.client().namespace.return_delegations(vec![directory]).await.unwrap();
    let other = group.client().await;
    for attr in created {
        assert_eq!(other.stat(&root(), at(attr.inode, ""), false).await.unwrap().tiering, attr.tiering);
    }
}

#[tokio::test]
async fn a_replacement_and_a_new_protection_keep_the_class() {
    let (group, _datanodes) = cluster_with(AGING).await;
    let files = FileSystem::new(&group.client().await, &User::root());
    for (policy, weakened) in [("2x@hdd", "1x@hdd"), ("2x", "1x")] {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).storage_policy(policy.parse().unwrap());
        options.open(&files, policy).await.unwrap();

        files.create_atomic(policy).await.unwrap().commit().await.unwrap();
        files.set_policy(policy, Protection::Replicas(1)).await.unwrap();
        assert_eq!(files.metadata(policy).await.unwrap().storage_policy().to_string(), weakened);
    }
}

#[tokio::test]
async fn reads_prefer_the_replica_on_the_first_class() {
    let (group, datanodes) = cluster_with("2x@ssd+hdd").await;
    let writer = group.client().await;
    let attr = writer.put_small(&root(), ask("f"), Bytes::from_static(b"small"), None, false).await.unwrap();

    // A read that is late asks the other replica too.
    let mut hedged = 0;
    for _ in 0..16 {
        let reader = group.client().await;
        assert_eq!(reader.open(&root(), attr).read_at(0, 5).await.unwrap(), "small");
        hedged += reader.metrics().hedged_reads;
    }
    assert!(datanodes[1].reads.load(Ordering::Relaxed) <= hedged);
}
