//! The commands of `cairn cluster`.

use anyhow::Result;
use cairn_cli::output;
use clap::{Args, Subcommand, ValueEnum};
use futures::future::BoxFuture;
use nix::sys::signal::Signal;

use super::list::{self, List, Use};
use super::local::LocalCluster;
use super::place::InDir;
use super::ready::View;
use super::removal::{self, Remove};
use super::spec::{ClusterSpec, Role};
use super::up::{self, Up};
use super::{Build, NO_GATEWAYS, gateways, kill, ready, repair_rate, show, wipe};

/// `cairn cluster ...`.
#[derive(Subcommand)]
pub enum Verb {
    /// Create and start a cluster, or start the stopped nodes of an existing one
    Up(Box<Up>),
    /// List the clusters of this user; `*` marks the one that commands use
    Ls(List),
    /// Select the cluster that commands without a configuration use
    Use(Use),
    /// Show its processes
    Status(Status),
    /// Kill a node without warning (SIGKILL)
    Kill(Kill),
    /// Stop a node gracefully (SIGTERM)
    Stop(Named),
    /// Start a stopped node
    Start(Named),
    /// Delete the data of a stopped node
    Wipe(Wipe),
    /// Add a node and start it
    Add(Add),
    /// Stop everything; the data stays
    Down(InDir),
    /// Stop the cluster and delete its data, after confirmation
    Rm(Remove),
}

/// A node by its name.
#[derive(Args)]
pub struct Named {
    /// nn1, dn2, mount, hdfs1, s3-1, ...
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    #[command(flatten)]
    place: InDir,
}

/// What to kill.
#[derive(Args)]
pub struct Kill {
    #[command(flatten)]
    named: Named,
    /// Follow the repair to its end; fail if it cannot finish
    #[arg(long)]
    watch: bool,
}

/// What to wipe.
#[derive(Args)]
pub struct Wipe {
    #[command(flatten)]
    named: Named,
    /// Also if the other namenodes are no majority, and the cluster has to be restored from a backup
    #[arg(short, long)]
    force: bool,
}

/// What to show.
#[derive(Args)]
pub struct Status {
    #[command(flatten)]
    place: InDir,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// What to add.
#[derive(Args)]
pub struct Add {
    /// Node type
    kind: Kind,
    #[command(flatten)]
    place: InDir,
}

/// Nodes that can be added.
#[derive(Clone, Copy, ValueEnum)]
pub enum Kind {
    /// A datanode
    Datanode,
    /// A namenode
    Namenode,
    /// An HDFS gateway
    Hdfs,
    /// An S3 gateway
    S3,
}

impl Named {
    /// Opens the cluster if it has all these nodes: with one wrong name, no node is touched.
    fn cluster(&self) -> Result<LocalCluster> {
        let cluster = LocalCluster::open(&self.place.existing()?)?;
        for name in &self.nodes {
            cluster.layout.node(name)?;
        }
        Ok(cluster)
    }
}

/// Runs a command of `cairn cluster`.
pub fn run(verb: Verb, build: Build) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        match verb {
            Verb::Up(args) => up::up(*args, build).await?,
            Verb::Ls(args) => list::list(&args)?,
            Verb::Use(args) => list::select(&args)?,
            Verb::Status(args) => status(args).await?,
            Verb::Kill(Kill { named, watch: false }) => kill::kill(named.cluster()?, &named.nodes).await?,
            Verb::Kill(Kill { named, watch: true }) => {
                kill::kill_and_watch(named.cluster()?, &named.nodes).await?
            }
            Verb::Stop(args) => stop(&args)?,
            Verb::Start(args) => {
                let mut cluster = args.cluster()?;
                let started = cluster.start_all(&args.nodes)?;
                if args.nodes.iter().any(|name| name == "mount") {
                    ready::wait_for_mount(&cluster).await?;
                }
                wait_for_started(&cluster, &started).await?;
            }
            Verb::Wipe(Wipe { named: args, force }) => {
                let cluster = args.cluster()?;
                if !force {
                    wipe::check_majority_without(&cluster, &args.nodes).await?;
                }
                for name in &args.nodes {
                    cluster.wipe(name)?;
                }
            }
            Verb::Add(Add { kind: Kind::Hdfs | Kind::S3, .. }) if build == Build::Minimal => {
                anyhow::bail!("no node added: {NO_GATEWAYS}")
            }
            Verb::Add(args) => {
                let mut cluster = LocalCluster::open(&args.place.existing()?)?;
                let name = match args.kind {
                    Kind::Datanode => cluster.add(Role::Datanode, 0)?,
                    Kind::Namenode => cluster.add(Role::Namenode, 0)?,
                    Kind::Hdfs => cluster.add_hdfs_gateway(0)?,
                    Kind::S3 => cluster.add(Role::S3, 0)?,
                };
                output::print_line(&name)?;
                cluster.start(&name)?;
                wait_for_started(&cluster, std::slice::from_ref(&name)).await?;
                if matches!(args.kind, Kind::Hdfs) {
                    if cluster.layout.shape.secure {
                        super::note(super::gateways::UNAUTHENTICATED);
                    }
                    cluster.restart_other_hdfs_gateways(&name).await?;
                }
            }
            Verb::Down(place) => LocalCluster::open(&place.existing()?)?.down()?,
            Verb::Rm(args) => return removal::remove(args).await,
        }
        Ok(0)
    })
}

/// Waits until started gateways accept connections, and checks that all started nodes keep running.
async fn wait_for_started(cluster: &LocalCluster, names: &[String]) -> Result<()> {
    let is_gateway = |name: &&String| cluster.layout.node(name).is_ok_and(|node| node.role.is_gateway());
    let gateways: Vec<String> = names.iter().filter(is_gateway).cloned().collect();
    gateways::wait_for(cluster, &gateways).await?;
    ready::check_still_running(cluster, names).await
}

fn stop(args: &Named) -> Result<()> {
    let cluster = args.cluster()?;
    for name in &args.nodes {
        cluster.end(name, Signal::SIGTERM)?;
    }
    Ok(())
}

async fn status(args: Status) -> Result<()> {
    // Read without the lock, so that `status` does not wait for a start.
    let dir = args.place.existing()?.canonicalize()?;
    let layout = ClusterSpec::read(&dir)?;
    let View { status, settings } =
        ready::view(&dir, &layout, show::STATUS_TIMEOUT).await.unwrap_or_default();
    if args.json {
        return output::print_json(&show::as_json(&dir, &layout, &status));
    }
    repair_rate::slow_motion(&settings).into_iter().for_each(super::note);
    output::print(show::table(&dir, &layout, &status))?;
    show::dashboard(&dir, &layout).map_or(Ok(()), |url| output::print_line(format!("dashboard {url}")))
}
