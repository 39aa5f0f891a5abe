//! The demo from beginning to end.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use cairn_cli::client::Client;
use cairn_cli::exit;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::selection::has_cluster;
use cairn_cli::signals::Signals;
use cairn_transfer::{Copier, DEFAULT_JOBS, Options, Side, content};
use clap::Args;
use futures::StreamExt;
use futures::future::BoxFuture;

use super::demo_cluster::{DemoCluster, target};
use super::failover::{FailedOver, kill_leader};
use super::repair::{Healed, kill_and_repair, wait_until_replicated};
use super::source::{self, Bounds, Source};
use super::verify::{Verified, verify};
use crate::Build;
use crate::console::Console;
use crate::watch::rate;
use crate::{ClusterSize, dashboard, hints, ready};

/// What the demo handles in about 30 s on two slow cores.
const DEFAULT_BYTES: &str = if cfg!(debug_assertions) { "96M" } else { "256M" };
/// Least number of bytes that are worth a demo.
const LEAST_BYTES: u64 = 16 << 20;
/// Bytes that the datanodes leave free on the disk.
const RESERVE_BYTES: u64 = 128 << 20;
/// Bytes that hold no replicas: [`RESERVE_BYTES`], the datanodes' own reserve and grants, and the namenodes' files.
const OVERHEAD_BYTES: u64 = 1 << 30;

/// Size of a chunk: small, so that the repair has many steps to show.
const CHUNK_BYTES: u64 = 4 << 20;

/// The note below the figures of a development build.
const DEVELOPMENT_NOTE: &str = "
  These rates are of a development build. A release build takes longer to compile and is
  faster: cargo run --release -- demo
";

/// Arguments of `cairn demo`.
#[derive(Args)]
pub struct Demo {
    /// The tree to copy, into a cluster with TLS [default: the Rust toolchain, or /usr/lib]
    #[arg(long, value_name = "PATH")]
    source: Option<PathBuf>,
    /// Maximum number of bytes to copy
    #[arg(long, value_name = "SIZE", default_value = DEFAULT_BYTES, value_parser = output::parse_size)]
    bytes: u64,
    /// Maximum number of files to copy
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    files: usize,
    /// Cluster directory [default: a new temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Number of datanodes
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=32))]
    datanodes: u16,
    /// Run without a mount
    #[arg(long)]
    no_mount: bool,
    /// Leave the cluster running
    #[arg(long)]
    keep: bool,
}

/// Figures of the summary.
#[derive(Default)]
struct Figures {
    files: usize,
    bytes: u64,
    chunks: u64,
    replicas: u32,
    written: Duration,
    first: Verified,
    healed: Option<Healed>,
    failed_over: FailedOver,
    last: Verified,
}

/// Runs the demo. Whatever happens, its processes are stopped and its files deleted, unless `keep` is set.
pub fn run(args: Demo, build: Build) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        let mut signals = Signals::listen()?;
        // `run_demo` owns the cluster: dropping its future stops and deletes it.
        tokio::select! {
            result = run_demo(args, build) => result,
            code = signals.recv() => {
                if code == exit::INTERRUPTED {
                    exit::print_stderr("\ncairn: demo: interrupted; cleaning up");
                }
                Ok(exit::INTERRUPTED)
            }
        }
    })
}

async fn run_demo(args: Demo, build: Build) -> Result<u8> {
    let mut console = Console::new();
    let root = match &args.source {
        Some(root) => root.clone(),
        None => source::default_root()?,
    };
    let dir = std::path::absolute(args.dir.clone().unwrap_or_else(fresh_dir))?;
    let replication = u32::from(args.datanodes).saturating_sub(1).clamp(1, 3);
    let bounds = Bounds { files: args.files.max(1), bytes: fitting(args.bytes, &dir, replication)? };
    console.print_line(&format!("hashing the files of {}", root.display()));
    let source = tokio::task::spawn_blocking(move || source::survey(&root, bounds)).await??;
    let source = Arc::new(source);
    console.print_line(&format!("{} files, {}", source.files.len(), output::size(source.bytes)));

    // Without TLS, every local user could read the copies of private files.
    let shape =
        ClusterSize { secure: args.source.is_some(), ..shape(usize::from(args.datanodes), replication) };
    let (mut demo, cluster) = DemoCluster::start(&dir, shape, args.keep).await?;
    let _ = cluster.close().await;
    console.print_line(&format!(
        "cluster of 3 namenodes and {} datanodes is up in {} ({replication} replicas)",
        args.datanodes,
        dir.display()
    ));
    if args.no_mount {
        console.print_line("not mounted (--no-mount): files are read through the client");
    } else {
        match demo.mount(&dir.join("mnt")).await {
            Ok(()) => console.print_line(&format!("mounted on {}", dir.join("mnt").display())),
            Err(why) => {
                console.print_line(&format!("not mounted ({why}): files are read through the client"))
            }
        }
    }
    let figures = run_steps(&mut demo, &source, replication, &mut console).await?;
    let good = summary(&figures, &console);
    if let Some(mut cluster) = demo.kept() {
        // The hints propose to kill a datanode, so all have to run.
        if let Some(healed) = &figures.healed {
            cluster.start(&healed.victim)?;
        }
        crate::select_instead(cluster.dir())?;
        cluster.make_current()?;
        dashboard::start(cluster.dir()).await;
        console.print(&hints(&cluster, build));
    } else {
        drop(demo);
        if has_cluster(&dir) {
            // The cause is printed already.
            return Ok(exit::FAILED);
        }
        console.print_line("everything is stopped and deleted");
    }
    Ok(if good { 0 } else { exit::FAILED })
}

async fn run_steps(
    demo: &mut DemoCluster,
    source: &Arc<Source>,
    replicas: u32,
    console: &mut Console,
) -> Result<Figures> {
    let mut figures =
        Figures { files: source.files.len(), bytes: source.bytes, replicas, ..Figures::default() };
    let mount = demo.mount.clone();
    let writer = connected(demo).await?;
    figures.written = copy_in(&writer, source, console).await?;
    // Closing the session seals its chunks, so that all of them can be repaired from here on.
    writer.cluster().close().await.map_err(|error| anyhow!("closing the session: {error}"))?;

    let client = connected(demo).await?;
    let status = wait_until_replicated(client.cluster(), console).await?;
    figures.chunks = status.sealed_chunks;
    figures.first = verify(&client, source, mount.as_deref(), console).await?;
    report_verified(&figures.first, mount.as_deref(), console);

    if replicas > 1 {
        figures.healed = Some(kill_and_repair(demo, client.cluster(), console).await?);
    } else {
        console.print_line("no datanode is killed: a repair needs at least three");
    }
    figures.failed_over = kill_leader(demo, &client, console).await?;
    figures.last = verify(&client, source, mount.as_deref(), console).await?;
    report_verified(&figures.last, mount.as_deref(), console);
    let _ = client.cluster().close().await;
    Ok(figures)
}

async fn connected(demo: &mut DemoCluster) -> Result<Client> {
    let local = demo.local()?;
    let cluster = ready::connect(local.dir(), &local.layout, Duration::from_secs(60)).await;
    Ok(Client::from_cluster(cluster.context("cannot reach the cluster")?, "demo"))
}

async fn copy_in(client: &Client, source: &Arc<Source>, console: &mut Console) -> Result<Duration> {
    let began = Instant::now();
    for directory in std::iter::once(Path::new("")).chain(source.directories.iter().map(PathBuf::as_path)) {
        let path = target(directory);
        client.files.create_dir_all(&path).await.at(&path)?;
        if directory.as_os_str().is_empty() {
            // Root's mount is open to all users, and the copies do not have the modes of their sources.
            client.files.set_permissions(&path, 0o700).await.at(&path)?;
        }
    }
    let copier =
        Copier::new(client, "demo", Options { quiet: true, jobs: DEFAULT_JOBS, ..Options::default() });
    let jobs = (0..source.files.len()).map(|index| {
        let (client, source, copier) = (client.clone(), source.clone(), copier.clone());
        cairn_host::spawn(async move {
            let sample = &source.files[index];
            let content = content::of_local(source.root.join(&sample.path));
            copier.store(Side::Cluster(client, target(&sample.path)), 0o644, content).await
        })
    });
    let mut running = futures::stream::iter(jobs).buffer_unordered(DEFAULT_JOBS.into());
    while let Some(done) = running.next().await {
        done??;
        let (files, bytes) = (copier.progress.counts()[0], copier.progress.bytes());
        console.progress(&format!(
            "copying: {files} of {} files, {} ({}/s)",
            source.files.len(),
            output::size(bytes),
            output::size(rate(bytes, began.elapsed()))
        ));
    }
    let took = began.elapsed();
    console.print_line(&format!(
        "copied {} files, {} in {} ({}/s, each byte replicated before it counts)",
        source.files.len(),
        output::size(source.bytes),
        output::duration(took),
        output::size(rate(source.bytes, took))
    ));
    Ok(took)
}

fn report_verified(verified: &Verified, mount: Option<&Path>, console: &mut Console) {
    let way = if mount.is_some() { "through the mount" } else { "through the client" };
    console.print_line(&format!(
        "verified {way}: {} files are what they were, {} are not ({} in {})",
        verified.good,
        verified.bad.len(),
        output::size(verified.bytes),
        output::duration(verified.took)
    ));
    for why in verified.bad.iter().take(10) {
        console.print_line(&format!("  {why}"));
    }
}

/// Prints the figures; returns false if any file has changed.
fn summary(figures: &Figures, console: &Console) -> bool {
    let per_second = |bytes, span| format!("{}/s", output::size(rate(bytes, span)));
    let mut text = String::from("\n");
    let mut line = |name: &str, value: String| text.push_str(&format!("  {name:<22} {value}\n"));
    line("files", figures.files.to_string());
    line("bytes", output::size(figures.bytes));
    line("chunks", format!("{}, {} replicas each", figures.chunks, figures.replicas));
    line("written", per_second(figures.bytes, figures.written));
    line("read", per_second(figures.first.bytes, figures.first.took));
    if let Some(healed) = &figures.healed {
        line("datanode killed", format!("{}, {} replicas lost", healed.victim, healed.lost));
        line("noticed after", output::duration(healed.course.noticed));
        let repaired = output::duration(healed.course.repaired);
        let note = if healed.is_slowed { " (limited, to be watched)" } else { "" };
        line(
            "repaired in",
            format!("{repaired}, {}{note}", per_second(healed.course.bytes, healed.course.repaired)),
        );
    }
    let failed_over = &figures.failed_over;
    line("leader killed", failed_over.victim.clone());
    line("writes paused", output::duration(failed_over.pause));
    let kept = failed_over.files - failed_over.lost.len() as u64;
    line("written meanwhile", format!("{kept} of {} files verified", failed_over.files));
    line("verified at the end", format!("{} of {} files", figures.last.good, figures.files));
    let good = figures.first.bad.is_empty() && figures.last.bad.is_empty() && failed_over.lost.is_empty();
    line("result", if good { "nothing was lost".into() } else { "SOMETHING WAS LOST".to_string() });
    for why in failed_over.lost.iter().take(10) {
        text.push_str(&format!("  {why}\n"));
    }
    if cfg!(debug_assertions) {
        text.push_str(DEVELOPMENT_NOTE);
    }
    text.push('\n');
    console.print(&text);
    good
}

/// Returns how many bytes to copy, so that all replicas fit on the disk of `dir`, and those of the killed datanode again.
fn fitting(wanted: u64, dir: &Path, replication: u32) -> Result<u64> {
    let there = dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let free = cairn_host::disk::real().space(there).with_context(|| there.display().to_string())?.available;
    match free.saturating_sub(OVERHEAD_BYTES) / (u64::from(replication) + 2) {
        room if room >= LEAST_BYTES => Ok(wanted.min(room)),
        _ => Err(anyhow!(
            "{} has {} free, and the demo needs {}; choose another disk with --dir",
            there.display(),
            output::size(free),
            output::size(OVERHEAD_BYTES + LEAST_BYTES * (u64::from(replication) + 2))
        )),
    }
}

fn fresh_dir() -> PathBuf {
    let token = uuid::Uuid::new_v4().simple().to_string();
    std::env::temp_dir().join(format!("cairn-demo-{}", &token[..8]))
}

fn shape(datanodes: usize, replication: u32) -> ClusterSize {
    let usual = ClusterSize { namenodes: 3, racks: 1, short_circuit: true, ..ClusterSize::default() };
    ClusterSize {
        datanodes,
        replication,
        dead_after_ms: Some(5_000),
        reserve: Some(RESERVE_BYTES),
        chunk_size: Some(CHUNK_BYTES),
        ..usual
    }
}
