//! Datanodes that are too old, and a state whose index of chunks is still being built.

use cairn_metadata::{chunk_index, records};
use cairn_proto::version::{MIN_VERSION, VERSION};

use super::*;
use crate::replication::repair::commit_recovery::Recovery;

/// Returns the refusal of a datanode with this version.
async fn refusal(cluster: &TestLeader, number: u32, version: &str) -> Error {
    let request = Register { version: version.into(), ..register(number) };
    FakeDatanode::start(cluster, number, request).await.map(drop).unwrap_err()
}

#[tokio::test]
async fn a_datanode_before_the_last_release_is_refused_and_leaves_no_record() {
    let cluster = TestLeader::new(settings()).await;
    for version in ["0.5.0", ""] {
        let error = refusal(&cluster, 1, version).await;
        assert_eq!(error.code, ErrorCode::UnsupportedVersion);
        for part in ["datanode h1", version, &format!("install {VERSION}")] {
            assert!(error.detail.contains(part), "{error}");
        }
    }
    assert_eq!(cluster.replication.0.read(records::datanodes).unwrap(), []);

    let is_logged_again = |leader: &mut LeaderState, _| leader.replicas.registry.note_refusal("dn1:1", "");
    assert_eq!(cluster.replication.0.with(None, is_logged_again), Some(false));

    let released = Register { version: MIN_VERSION.into(), ..register(1) };
    FakeDatanode::start(&cluster, 1, released).await.unwrap();
}

#[tokio::test]
async fn refused_datanodes_count_as_down_and_return_with_their_replicas() {
    let (mut cluster, fakes) = TestLeader::with_nodes(3).await;
    let sealed = cluster.write();
    let open = cluster.write_open();
    cluster.until("sealed", |cluster| cluster.is_tidy(sealed, &[1, 2, 3])).await;

    cluster.replication.follow().await;
    drop(fakes);
    cluster.replication.lead(2).await;
    for node in 1..=3 {
        refusal(&cluster, node, "0.5.0").await;
    }
    cluster.until("missing", |cluster| cluster.repair().missing > 0).await;

    // Only they have the commit records of the open chunk.
    let recovery = || cluster.replication.commits_of(cluster.session, false).unwrap();
    cluster.until("awaited", |_| matches!(recovery(), Recovery::Waiting(_))).await;
    for chunk in [sealed, open] {
        assert_eq!(cluster.chunk(chunk).unwrap().replicas.len(), 3);
    }

    let mut upgraded = Vec::new();
    for node in 1..=3 {
        upgraded.push(cluster.start(node).await.unwrap());
    }
    cluster.until("recovered", |_| matches!(recovery(), Recovery::Done(_))).await;
    cluster
        .until("whole", |cluster| cluster.repair().missing == 0 && cluster.is_tidy(sealed, &[1, 2, 3]))
        .await;
}

#[tokio::test]
async fn chunks_that_are_not_indexed_yet_are_repaired_and_purged() {
    let mut cluster = TestLeader::unraised(Settings { scan_slice: 512, ..settings() });
    cluster.replication.lead(1).await;
    let mut fakes = Vec::new();
    for node in 1..=4 {
        fakes.push(cluster.start(node).await.unwrap());
    }
    cluster.until("all are live", |cluster| cluster.live() == 4).await;

    // The rise itself takes one step, which ends within this garbage.
    for _ in 0..2100 {
        let chunk = cluster.write();
        cluster.remove(chunk);
        (1..=4).for_each(|node| cluster.disk(node).lock().clear());
    }
    let garbage = cluster.write();
    let chunks: Vec<u64> = (0..10).map(|_| cluster.write()).collect();
    cluster.raise_level();

    cluster.remove(garbage);
    cluster.until("purged", |cluster| cluster.holders(garbage).is_empty()).await;
    drop(fakes.remove(0));
    cluster
        .until("repaired", |cluster| chunks.iter().all(|chunk| cluster.is_whole(*chunk, &[2, 3, 4])))
        .await;
    assert!(chunk_index::complete(&cluster.meta()).is_none(), "no task of this leader builds the index");
}
