//! A program with the names of 6729d0d.

use cairn_client::{Cluster, Config, ErrorCode, Names, Result, control, data, fs};

pub(crate) async fn run(address: String) -> Result<()> {
    let cluster = Cluster::connect(Config { namenodes: vec![address], ..Config::default() }).await?;
    let leader: control::WhoLeadsReply = cluster.who_leads().await?;
    assert_eq!(leader.cluster_id, cluster.cluster_id());

    let (root, at) = (fs::Cred::default(), fs::NodeRef { inode: 1, path: "first".into() });
    let create = fs::CreateFile { at: Some(at.clone()), mode: 0o644, ..Default::default() };
    cluster.put_small(&root, create, "hello".into(), None, true).await?;
    let check: fs::FileCheck = cluster.check_file(&root, at.clone(), 0).await?;
    let chunk = &check.chunks[0];
    let replica: data::ReplicaStat = cluster.replica_stat(&chunk.replicas[0], chunk.chunk).await?;
    assert_eq!(replica.length, 5);

    cluster.set_trash(&root, 3_600_000_000_000).await?;
    let discard = fs::mutation::Op::Discard(fs::Discard { at: Some(at), ..Default::default() });
    assert!(matches!(cluster.mutate(&root, discard).await?, fs::outcome::Result::Trash(_)));
    assert_eq!(format!("{:?}", ErrorCode::PastEnd), "PastEnd");

    let names: Names = cluster.names();
    names.sync().await?;
    cluster.settle().await?;
    assert!(cluster.is_settled());
    cluster.close().await
}
