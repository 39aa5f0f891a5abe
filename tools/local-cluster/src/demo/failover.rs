//! Kills the leader while small files are being written, and measures for how long writes were blocked.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::demo_cluster::DemoCluster;
use crate::console::Console;

const FILE_SIZE: usize = 4096;
/// Time for which files are written before the kill, and after writes succeed again.
const STEADY_TIME: Duration = Duration::from_secs(1);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Result of the failover.
#[derive(Debug, Default, Clone)]
pub struct FailedOver {
    /// The namenode that was killed.
    pub victim: String,
    /// Files written meanwhile, all acknowledged.
    pub files: u64,
    /// The longest time between two of these files.
    pub pause: Duration,
    /// Acknowledged files that are missing or have other content.
    pub lost: Vec<String>,
}

/// Progress of the writer.
#[derive(Debug, Clone, Copy)]
struct WriterProgress {
    files: u64,
    longest: Duration,
    last: Instant,
}

/// Kills the leader, waits for a new one, restarts the old one, and reads back all files written meanwhile.
pub async fn kill_leader(
    demo: &mut DemoCluster,
    client: &Client,
    console: &mut Console,
) -> Result<FailedOver> {
    client.files.create_dir_all("/pulse").await.context("/pulse")?;
    let (stop, stopped) = watch::channel(false);
    let (sender, progress) =
        watch::channel(WriterProgress { files: 0, longest: Duration::ZERO, last: Instant::now() });
    // A set, because it aborts its task when it is dropped.
    let mut writer = JoinSet::from_iter([write_on(client.clone(), sender, stopped)]);
    console.print_line("writing small files, one after the other");
    tokio::time::sleep(STEADY_TIME).await;
    let leader = client.cluster().status().await?.namenodes.into_iter().find(|node| node.leader);
    let victim = demo.name_of(&leader.context("the status names no leader")?.address)?;
    let before = *progress.borrow();
    demo.local()?.end(&victim, Signal::SIGKILL)?;
    let killed = Instant::now();
    console.print_line(&format!("kill -9 {victim}, the leader, after {} files", before.files));
    while progress.borrow().last <= killed && progress.has_changed().is_ok() {
        if killed.elapsed() > FAILOVER_TIMEOUT {
            bail!(
                "no file could be written for {} s after the leader was killed",
                FAILOVER_TIMEOUT.as_secs()
            );
        }

        console
            .progress(&format!("no leader: writing stands still for {}", output::duration(killed.elapsed())));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    tokio::time::sleep(STEADY_TIME).await;
    let _ = stop.send(true);
    let written = writer.join_next().await.context("the writer")???;
    console.print_line(&format!(
        "another namenode leads: writing stood still for {}, {} files were written",
        output::duration(written.longest),
        written.files
    ));
    demo.local()?.start(&victim)?;
    wait_for_followers(client, console).await?;
    console.print_line(&format!("{victim} is started again and follows"));
    let mut failed = FailedOver { victim, files: written.files, pause: written.longest, lost: Vec::new() };
    for number in 0..written.files {
        if let Err(why) = read_back(client, number).await {
            failed.lost.push(why);
        }
    }
    Ok(failed)
}

async fn write_on(
    client: Client,
    sender: watch::Sender<WriterProgress>,
    stop: watch::Receiver<bool>,
) -> Result<WriterProgress> {
    let mut progress = *sender.borrow();
    progress.last = Instant::now();
    while !*stop.borrow() {
        let path = file_path(progress.files);
        client.files.write(&path, content(progress.files)).await.at(&path)?;
        let now = Instant::now();
        progress = WriterProgress {
            files: progress.files + 1,
            longest: progress.longest.max(now - progress.last),
            last: now,
        };
        sender.send_replace(progress);
    }
    Ok(progress)
}

fn file_path(number: u64) -> ClusterPath {
    ClusterPath::new(format!("/pulse/{number:06}").as_bytes())
}

/// Returns content that is different for each file.
fn content(number: u64) -> Bytes {
    let mut bytes = vec![0; FILE_SIZE];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes.into()
}

async fn read_back(client: &Client, number: u64) -> Result<(), String> {
    let path = file_path(number);
    let found = client.files.read(&path).await.at(&path).map_err(|error| error.to_string())?;
    if found == content(number) { Ok(()) } else { Err(format!("{path}: other content")) }
}

async fn wait_for_followers(client: &Client, console: &mut Console) -> Result<()> {
    let began = Instant::now();
    loop {
        let status = client.cluster().status().await?;
        let behind = status.namenodes.iter().filter(|node| !node.leader && !node.reachable).count();
        if behind == 0 {
            return Ok(());
        }
        if began.elapsed() > FAILOVER_TIMEOUT {
            bail!("the namenode that was started again does not catch up");
        }
        console.progress("waiting for it to catch up");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
