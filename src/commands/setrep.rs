//! `cairn setrep`.

use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_engine::fs::{self, Liveness};
use cairn_engine::{ErrorCode, Metadata};
use cairn_ops::health::{counted, repair_obstacle};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_transfer::pattern;
use cairn_transfer::tree::{Entry, Walk};
use clap::Args;

/// Time between two looks at the replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `cairn setrep`.
#[derive(Args)]
pub struct Setrep {
    /// Number of replicas
    #[arg(value_name = "N")]
    replication: u32,
    /// Files, or with -R directories
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Wait until replication is complete
    #[arg(short, long)]
    wait: bool,
}

/// Sets the wanted number of replicas.
pub async fn run(client: Client, args: Setrep) -> Result<()> {
    let wanted = args.replication;
    if wanted == 0 || wanted > MAX_REPLICATION {
        return Err(
            Usage(format!("a replication of {wanted} is not possible, only 1 to {MAX_REPLICATION}")).into()
        );
    }
    let (client, paths) = (&client, pattern::expand(&client, args.paths, false).await);
    let mut walk = Walk::new(client, paths.clone());
    walk.max_depth = if args.recursive { usize::MAX } else { 0 };
    super::for_each(client, walk, |_, attr| async move {
        // Only regular files have replicas. Others are skipped in a tree, but fail if named directly.
        match args.recursive {
            true if !attr.is_file() => Ok(()),
            false if attr.is_dir() => Err(ErrorCode::IsDirectory.because(format!(
                "only regular files have replicas: use -R for those below it, or `cairn policy set {wanted}x` for new ones, too"
            ))),
            _ => set(client, &attr, wanted).await,
        }
    })
    .await;
    let datanodes = super::status_text::usable(&client.cluster().status().await?);
    if (datanodes as u64) < u64::from(wanted) {
        let text = format!(
            "{} need as many datanodes, and there are {datanodes}: the others are made when you add datanodes",
            counted(u64::from(wanted), "replica")
        );
        if args.wait {
            bail!(text);
        }
        client.report.note(text);
    }
    if args.wait && client.report.failures() == 0 {
        let mut walk = Walk::new(client, paths);
        while let Some(entry) = walk.next().await.transpose()? {
            if entry.attr.is_file() {
                wait_for(client, &entry, wanted).await?;
            }
        }
    }
    Ok(())
}

/// Sets the replicas of one file.
pub async fn set(client: &Client, file: &Metadata, wanted: u32) -> cairn_engine::Result<()> {
    // The replicas would last only until the file ages.
    let policy = file.storage_policy();
    if policy.aging.is_some() {
        let detail =
            format!("its policy {policy} has a second tier; replace it with `cairn policy set {wanted}x`");
        return Err(ErrorCode::Invalid.because(detail));
    }
    client.cluster().set_replication(client.cred(), Location::from(file).node()?, wanted).await.map(drop)
}

async fn wait_for(client: &Client, file: &Entry, wanted: u32) -> Result<()> {
    let (mut short, mut obstacle) = (short_chunks(client, file, wanted).await?, None);
    if short > 0 {
        client.report.note(format!("{}: waiting for replicas of {short} chunks", file.path));
    }
    while short > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The reason may concern other files, but it is why this takes long.
        let found = repair_obstacle(&client.cluster().status().await?);
        if found != obstacle {
            found.iter().for_each(|why| client.report.note(format!("repair waits: {why}")));
            obstacle = found;
        }
        short = short_chunks(client, file, wanted).await?;
    }
    Ok(())
}

/// Returns the number of a file's chunks that have too few replicas on datanodes that are not known to be dead.
pub async fn short_chunks(client: &Client, file: &Entry, wanted: u32) -> Result<usize> {
    let live =
        |chunk: &fs::ChunkInfo| chunk.replicas.iter().filter(|it| it.liveness() != Liveness::Dead).count();
    let chunks = client.layout(&file.attr).await.at(&file.path)?.chunks;

    // The chunks of a file that has aged follow its second tier, and never get the replicas of the first.
    let may_have_aged = file.attr.storage_policy().aging.is_some();
    let needed = |chunk: &fs::ChunkInfo| if may_have_aged { wanted.min(chunk.replication) } else { wanted };
    Ok(chunks.iter().filter(|chunk| live(chunk) < needed(chunk) as usize).count())
}
