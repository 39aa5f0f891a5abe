//! `cairn csi`: the three processes of the driver for Kubernetes.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_cli::client;
use cairn_cli::connection::{Connection, WithConnection};
use cairn_cli::exit::Usage;
use cairn_cli::role::shutdown;
use cairn_cli::signals::Signals;
use cairn_csi::mounts::Committed;
use cairn_csi::{Readiness, controller, mounts, node};
use cairn_engine::Cluster;
use cairn_fuse::{MountOptions, Unmounting};
use cairn_host::mountinfo::MountRecord;
use cairn_mount::{MountProcess, NoAnswer, Terms, options, unmount};
use cairn_ops::http::{self, AllowedHosts, StatusSource};
use cairn_ops::metrics::{MetricsSource, MetricsWriter};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::gateways::gateway_client;

/// Delay before a cluster that has not answered is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time for a mount to commit before an unpublish or unstage fails, to be repeated.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Commands of `cairn csi`.
#[derive(Subcommand)]
pub enum Csi {
    /// Create, expand, clone and delete volumes, and their snapshots
    Controller(WithConnection<Controller>),
    /// Answer the kubelet of a node
    Node(WithConnection<Node>),
    /// Keep the mounts of a node, and take them over from an earlier process
    Mounts(WithConnection<Mounts>),
}

impl Csi {
    /// Returns the options that follow the verb.
    pub fn connection(&self) -> Connection {
        match self {
            Csi::Controller(on) => on.connection.clone(),
            Csi::Node(on) => on.connection.clone(),
            Csi::Mounts(on) => on.connection.clone(),
        }
    }
}

/// Runs a part of the driver until a signal stops it.
pub async fn run(connection: Connection, verb: Csi) -> Result<u8> {
    match verb {
        Csi::Controller(on) => controller(connection, on.args).await,
        Csi::Node(on) => node(connection, on.args).await,
        Csi::Mounts(on) => mounts(connection, on.args).await,
    }
}

/// Arguments of `cairn csi controller`.
#[derive(Args)]
pub struct Controller {
    /// The socket for calls
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// Directory of the cluster that has the volumes
    #[arg(long, value_name = "PATH", default_value = "/volumes")]
    root: String,
    #[command(flatten)]
    probes: Probes,
}

/// Arguments of `cairn csi node`.
#[derive(Args)]
pub struct Node {
    /// The socket for calls
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// The node's name
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    node: String,
    /// The directory of `cairn csi mounts`
    #[arg(long, value_name = "DIR")]
    mounts: PathBuf,
    /// Register with the kubelet in this directory, its plugins_registry
    #[arg(long, value_name = "DIR", requires = "kubelet_path")]
    registration: Option<PathBuf>,
    /// The socket for calls as the kubelet sees it
    #[arg(long, value_name = "FILE", requires = "registration")]
    kubelet_path: Option<String>,
    #[command(flatten)]
    probes: Probes,
}

/// Arguments of `cairn csi mounts`.
#[derive(Args)]
pub struct Mounts {
    /// Directory for its socket, the same for its successor
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The node's name: mounts prefer the datanodes with this host
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    node: String,
    #[command(flatten)]
    probes: Probes,
}

#[derive(Args)]
struct Probes {
    /// Address of the HTTP server with /healthz and /readyz [default: off]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
}

impl Probes {
    async fn start(&self) -> Result<(Readiness, Option<http::ServerHandle>)> {
        let readiness = Readiness::default();
        let Some(address) = self.http else { return Ok((readiness, None)) };
        let server = http::start(address, AllowedHosts::new([]), None, Arc::new(Status(readiness.clone())));
        Ok((readiness, Some(server.await.map_err(|why| anyhow!(why))?)))
    }
}

struct Status(Readiness);

impl MetricsSource for Status {
    /// Only those of every process: the callers measure the calls.
    fn metrics(&self, _: &mut MetricsWriter<'_>) {}
}

impl StatusSource for Status {
    fn ready(&self) -> Result<(), String> {
        self.0.get()
    }
}

/// Runs the controller until a signal stops it.
async fn controller(connection: Connection, args: Controller) -> Result<u8> {
    if !args.root.starts_with('/') {
        bail!(Usage(format!("--root {}: a path that begins with / is expected", args.root)));
    }
    let (stop, (readiness, _http)) = (shutdown()?, args.probes.start().await?);
    let Some(cluster) = connect("csi controller", connection, &readiness, stop.clone()).await? else {
        return Ok(0);
    };
    controller::run(&args.socket, (&cluster, &args.root), check_options, &readiness, stop).await?;
    close(&cluster).await
}

/// Answers the kubelet until a signal stops it.
async fn node(_: Connection, args: Node) -> Result<u8> {
    let (stop, (readiness, _http)) = (shutdown()?, args.probes.start().await?);
    let Node { socket, node, mounts, registration, kubelet_path, .. } = args;
    let config = node::Config { socket, node, mounts, registration: registration.zip(kubelet_path) };
    node::run(config, &readiness, stop).await?;
    Ok(0)
}

/// Keeps mounts until a signal has come and none is left.
async fn mounts(connection: Connection, args: Mounts) -> Result<u8> {
    if !nix::unistd::geteuid().is_root() {
        bail!("only root can mount for pods");
    }
    // A second signal does not end this role: its mounts would be killed with their uncommitted changes.
    let (mut signals, (stopping, stop)) = (Signals::listen()?, watch::channel(false));
    cairn_host::spawn(async move {
        loop {
            signals.recv().await;
            tracing::info!("shutting down once no mount is left");
            stopping.send_replace(true);
        }
    });
    let (readiness, _http) = args.probes.start().await?;
    let path = std::env::current_exe().context("finding this program")?;
    let owner = cairn_mount::owner(&client::settings("csi mounts", &connection, None)?);
    let program = ThisProgram { path, connection: connection.clone(), owner, node: args.node };
    let Some(cluster) = connect("csi mounts", connection, &readiness, stop.clone()).await? else {
        return Ok(0);
    };
    mounts::run(&args.dir, &cluster, program, &readiness, stop).await?;
    close(&cluster).await
}

/// Waits for the cluster, which may be starting at the same time. `None`: the process was stopped first.
async fn connect(
    role: &str,
    connection: Connection,
    readiness: &Readiness,
    mut stop: watch::Receiver<bool>,
) -> Result<Option<Cluster>> {
    let config = gateway_client(role, connection, &[], None)?;
    readiness.set(Err("it has not reached the cluster yet".into()));
    let connect = async {
        loop {
            match Cluster::connect(config.clone()).await {
                Ok(cluster) => return cluster,
                Err(error) => tracing::warn!(%error, "cluster not reached; trying again"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        cluster = connect => Ok(Some(cluster)),
        _ = stop.wait_for(|stop| *stop) => Ok(None),
    }
}

/// Ends the session if the cluster answers soon; else its lease does.
async fn close(cluster: &Cluster) -> Result<u8> {
    let _ = tokio::time::timeout(RETRY_DELAY, cluster.close()).await;
    Ok(0)
}

fn check_options(list: &[String]) -> Result<(), String> {
    let applied =
        options::apply(&list.join(","), false, &mut MountOptions::new("/"), &mut Connection::default());
    applied.map(drop).map_err(|error| error.to_string())
}

struct ThisProgram {
    path: PathBuf,
    connection: Connection,
    owner: Option<String>,
    node: String,
}

impl mounts::Program for ThisProgram {
    fn check_options(&self, list: &[String]) -> Result<(), String> {
        check_options(list)
    }

    fn node(&self) -> &str {
        &self.node
    }

    fn commit(&self, mount: MountRecord) -> BoxFuture<'static, Committed> {
        Box::pin(async move {
            let Some(mut process) = MountProcess::of(&mount).await else { return Committed::Unreached };
            match process.commit(COMMIT_TIMEOUT).await {
                Ok(()) => Committed::All,
                Err(NoAnswer::Gone) => Committed::Unreached,
                Err(NoAnswer::Lost(cause)) => Committed::Lost(cause),
                Err(cause) => Committed::Pending(cause.to_string()),
            }
        })
    }

    fn command(&self, mounts::Mount { staging, label }: &mounts::Mount) -> Command {
        let Connection { namenodes, config, tls, timeout, log } = self.connection.clone();
        let flags: [(&str, Option<OsString>); 6] = [
            ("--subdir", Some(staging.path.clone().into())),
            ("--namenodes", (!namenodes.is_empty()).then(|| namenodes.join(",").into())),
            ("--config", config.map(Into::into)),
            ("--tls", tls.map(Into::into)),
            ("--timeout", timeout.map(|time| time.as_secs_f64().to_string().into())),
            ("--log", log.map(Into::into)),
        ];
        let mut command = Command::new(&self.path);
        command.args(["mount", "--kept"]);
        for (flag, value) in flags {
            command.args(value.into_iter().flat_map(|value| [flag.into(), value]));
        }
        if can_map_ids() {
            // All pods of the node share the mount, and any later one may have a user namespace.
            command.args(["-o", "idmap"]);
        }
        command.args(staging.options.iter().flat_map(|option| ["-o", option]));
        command.args(["-o", &format!("fsname={}", staging.volume)]).arg(&staging.dir);
        command
            .env(client::HOST_VARIABLE, &self.node)
            .env(client::LABEL_VARIABLE, label)
            .stdin(Stdio::null());
        command
    }

    fn owner(&self) -> Option<String> {
        self.owner.clone()
    }

    fn try_out(&self, mount: &mounts::Mount, cluster_id: &str, owner: Option<&str>) -> Result<(), String> {
        let terms =
            Terms { cluster_id: cluster_id.into(), owner: owner.map(String::from), allow_other: true };
        let tried = terms.try_with(&mut self.command(mount)).and_then(|trial| Ok(trial.output()?));
        let tried = tried.map_err(|error| error.to_string())?;
        let said = String::from_utf8_lossy(&tried.stderr);
        match tried.status.success() {
            true => Ok(()),
            false => Err(said.trim().lines().last().map_or(tried.status.to_string(), String::from)),
        }
    }

    fn unmount(&self, dir: PathBuf) -> BoxFuture<'static, Result<(), String>> {
        let unmount =
            async move { unmount::unmount(&dir, Unmounting::default(), Some(COMMIT_TIMEOUT)).await };
        unmount.map(|result| result.map_err(|error| format!("{error:#}"))).boxed()
    }
}

/// Whether the kernel makes ID-mapped mounts of FUSE file systems.
fn can_map_ids() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.split(['.', '-']).map_while(|number| number.trim().parse::<u32>().ok()).ge([6, 12])
}
