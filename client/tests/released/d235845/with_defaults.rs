//! A careful program: every request and the configuration end in `..Default::default()`.
use cairn_client::{Cluster, Config, ErrorCode, Metrics, Result, fs};

pub(crate) async fn run(address: String) -> Result<()> {
    let cluster =
        Cluster::connect(Config { namenodes: vec![address], delegate: true, ..Config::default() }).await?;
    let user = fs::Cred { uid: 0, gid: 0, groups: vec![] };
    let at = |path: &'static str| fs::NodeRef { inode: 1, path: path.into() };
    match cluster.mkdir(&user, fs::Mkdir { at: Some(at("d")), mode: 0o755, ..Default::default() }).await {
        Err(error) if error.code != ErrorCode::Exists => return Err(error),
        _ => {}
    }
    let created = cluster
        .create(&user, fs::CreateFile { at: Some(at("d/f")), mode: 0o644, ..Default::default() })
        .await?;
    let file = cluster.open(&user, created.attr.unwrap_or_default());
    file.write_at(0, "hello\n".into()).await?;
    file.sync().await?;
    assert_eq!(file.read_at(0, 100).await?, "hello\n");
    let Metrics { bytes_written, deeds, .. } = cluster.metrics();
    println!("{bytes_written} {deeds} {}", cluster.list(&user, at("d"), "".into(), 10).await?.entries.len());
    cluster.close().await
}

#[tokio::main]
async fn main() -> Result<()> {
    // Spawned, so the futures have to stay `Send`.
    tokio::spawn(run(std::env::args().nth(1).expect("HOST:PORT"))).await.expect("no panic")
}
