//! `cairn cluster up`: creates a cluster, or starts the stopped nodes of an existing one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, parse_size};
use cairn_cli::quoting::shell_word;
use cairn_cli::selection::has_cluster;
use cairn_cli::timeouts::{millis, retention_ns};
use cairn_engine::fs::{self, ClusterStatus};
use cairn_host::mountinfo;
use cairn_ops::health::judge;
use cairn_ops::health_code::HealthCode;
use cairn_proto::protection::Protection;
use cairn_proto::storage_class::StorageClass;
use cairn_setup::TimeoutArgs;
use clap::Args;
use futures::future::BoxFuture;
use nix::sys::statvfs::statvfs;

use super::gateways::HDFS_PORTS;
use super::local::LocalCluster;
use super::place::InDir;
use super::spec::{ClusterSize, Role};
use super::{Build, NO_GATEWAYS};
use super::{current, dashboard, note, ready, repair_rate, show};

/// A new cluster.
#[derive(Args)]
pub struct Up {
    #[command(flatten)]
    place: InDir,
    /// Number of namenodes [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    namenodes: Option<u16>,
    /// Number of datanodes [default: 4]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=64))]
    datanodes: Option<u16>,
    /// Number of racks [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    racks: Option<u16>,
    /// Number of replicas [default: 3, or the number of datanodes if lower]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=16))]
    replication: Option<u32>,
    /// Default storage policy; see `cairn policy set`
    #[arg(long)]
    policy: Option<Protection>,
    /// Give each datanode one directory of each of these storage classes, as ssd,hdd
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    classes: Vec<StorageClass>,
    /// Capacity limit of each datanode
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    capacity: Option<u64>,
    /// Size of a chunk [default: 64M]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    chunk_size: Option<u64>,
    #[command(flatten)]
    timing: TimeoutArgs,
    /// Disable short-circuit reads
    #[arg(long)]
    no_short_circuit: bool,
    /// Create a certificate authority and use TLS on every connection
    #[arg(long)]
    secure: bool,
    /// Mount the cluster on this directory
    #[arg(long, value_name = "DIR")]
    mount: Option<PathBuf>,
    /// Remove the mount from this cluster
    #[arg(long, conflicts_with = "mount")]
    no_mount: bool,
    /// Run no HDFS gateway, and remove those of this cluster
    #[arg(long)]
    no_hdfs: bool,
    /// Run no S3 gateway, and remove those of this cluster
    #[arg(long)]
    no_s3: bool,
    /// Time for which the trash keeps removed files, as 12h or 7d, or `off` (1d in a new cluster)
    #[arg(long, value_name = "TIME", value_parser = retention_ns)]
    trash: Option<i64>,
    /// First of a range of ports to use [default: random free ports]
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
}

/// Runs `cairn cluster up`.
pub async fn up(args: Up, build: Build) -> Result<()> {
    let place = args.place.for_up();
    let dir = place.ok_or_else(|| Usage("no cluster directory: give --dir DIR (HOME is not set)".into()))?;
    start(&args, &dir, build).await.inspect_err(|_| {
        // The node that fails is only the first to notice.
        if statvfs(&dir).is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() < 1 << 20) {
            note(format_args!(
                "the disk of {} is full; free space and try again, or run `cairn cluster down` and choose another disk with --dir",
                dir.display()
            ));
        }
    })
}

async fn start(args: &Up, dir: &Path, build: Build) -> Result<()> {
    let mut cluster = if has_cluster(dir) {
        let mut cluster = LocalCluster::open(dir)?;
        same_shape(args, &cluster)?;
        note(format_args!("existing cluster in {}; starting its stopped nodes", dir.display()));
        if args.no_mount {
            cluster.remove_mount()?;
        }
        if args.no_hdfs {
            cluster.remove_gateways(Role::Hdfs)?;
        }
        if args.no_s3 {
            cluster.remove_gateways(Role::S3)?;
        }
        if let Some(mount) = &args.mount {
            cluster.set_mount(mount)?;
        }
        cluster
    } else {
        let mut cluster = LocalCluster::create(dir, shape(args)?, args.mount.as_deref())?;
        // HDFS's clients are not authenticated, so a gateway would undo what --secure is for.
        if !args.no_hdfs && !args.secure && build == Build::Full {
            cluster.add_hdfs_gateway(after_nodes(&cluster.layout.shape))?;
        }
        // S3's clients are authenticated, but what they send and get would not be encrypted.
        if !args.no_s3 && !args.secure && build == Build::Full {
            let base = after_nodes(&cluster.layout.shape);
            cluster.add(Role::S3, if base == 0 { 0 } else { base.saturating_add(HDFS_PORTS as u16) })?;
        }
        cluster
    };
    // Also if the cluster does not come up: the user must be able to find and stop it.
    warn_if_not_stored(super::select_instead(cluster.dir()));
    let client = start_nodes(&mut cluster, dashboard::start).await?;
    warn_if_not_stored(cluster.make_current());
    if let Some(keep_ns) = args.trash {
        set_trash(&client, keep_ns).await;
    }
    let mounted = start_mount(&mut cluster).await;
    mounted.context(
        "the mount did not come up (the cluster did; `cairn cluster up --no-mount` leaves it at that)",
    )?;
    if build == Build::Full {
        let served = cluster.start_gateways().await;
        served.context(
            "a gateway did not come up (the cluster did; `cairn cluster up --no-hdfs --no-s3` leaves it at that)",
        )?;
    } else if cluster.layout.nodes.iter().any(|node| node.role.is_gateway()) {
        note(format_args!("gateways not started: {NO_GATEWAYS}"));
    }
    let status = client.status().await?;
    warn_about_space(&status, cluster.dir());
    repair_rate::slow_motion(&client.settings().await.unwrap_or_default()).into_iter().for_each(note);
    let cluster_id = status.fs.as_ref().map_or("", |stats| &stats.cluster_id);
    output::print_line(format!("cluster {cluster_id} is up in {}", cluster.dir().display()))?;
    output::print(show::table(cluster.dir(), &cluster.layout, &status) + &hints(&cluster, build))?;
    current::warn_if_overridden(cluster.dir(), &cluster.layout.namenodes());
    let _ = client.close().await;
    Ok(())
}

/// Sets the retention time of the trash. Whoever starts a local cluster may do that, root or not: its processes and
/// files are this user's.
async fn set_trash(client: &cairn_engine::Cluster, keep_ns: i64) {
    if let Err(error) = client.set_trash(&fs::Cred::root(), keep_ns).await {
        note(format_args!(
            "cannot set the retention time of the trash: {error}; `cairn trash keep` shows it"
        ));
    }
}

/// Reports at once that the cluster is short of space, instead of at the first copy.
fn warn_about_space(status: &ClusterStatus, dir: &Path) {
    let report = judge(status);
    let Some(reason) = report.reasons.iter().find(|reason| reason.code == HealthCode::SpaceLow) else {
        return;
    };
    let disk = statvfs(dir).map_or(0, |disk| disk.blocks() * disk.fragment_size());
    let (dir, disk) = (dir.display(), output::size(disk));
    note(format_args!("{reason}; the disk of {dir} has {disk}"));
}

/// Starts namenodes and datanodes, and waits until the cluster works. New nodes are then watched for a moment, which
/// `meanwhile` can use.
pub async fn start_nodes(
    cluster: &mut LocalCluster,
    meanwhile: impl FnOnce(&Path) -> BoxFuture<'static, ()>,
) -> Result<cairn_engine::Cluster> {
    // New datanodes are started while the cluster comes up, one after the other.
    let new = ready::new_datanodes(cluster);
    let nodes = cluster.layout.nodes.iter().filter(|node| node.role.has_data() && !new.contains(&node.name));
    let mut started = cluster.start_all(&Vec::from_iter(nodes.map(|node| node.name.clone())))?;
    started.extend(new);

    let client = ready::wait_for_nodes(cluster).await.context("the cluster did not come up")?;
    let (checked, ()) = tokio::join!(ready::check_still_running(cluster, &started), meanwhile(cluster.dir()));
    checked.context("the cluster did not come up")?;
    Ok(client)
}

/// Starts the mount, if there is one. It comes last, because it needs the other nodes.
async fn start_mount(cluster: &mut LocalCluster) -> Result<()> {
    if let Some(point) = cluster.layout.mount_point() {
        if mountinfo::mounted_at(&point).is_none()
            && std::fs::read_dir(&point).is_ok_and(|mut entries| entries.next().is_some())
        {
            note(format_args!(
                "the mount hides files that are in {} on this machine; they are there again after \
                 `cairn cluster down`",
                point.display()
            ));
        }
        cluster.start("mount")?;
        ready::wait_for_mount(cluster).await?;
    }
    Ok(())
}

/// Returns the port after those of the namenodes and datanodes; 0 if free ones are chosen.
fn after_nodes(shape: &ClusterSize) -> u16 {
    let nodes = u16::try_from(2 * (shape.namenodes + shape.datanodes)).unwrap_or(u16::MAX);
    if shape.base_port == 0 { 0 } else { shape.base_port.saturating_add(nodes) }
}

/// Returns the requested settings, with defaults for the others.
fn shape(args: &Up) -> Result<ClusterSize> {
    let namenodes = args.namenodes.unwrap_or(3);
    let datanodes = args.datanodes.unwrap_or(4);
    if namenodes.is_multiple_of(2) {
        note("an even number of namenodes tolerates no more failures than one fewer");
    }
    let shape = ClusterSize {
        reserve: None,
        namenodes: namenodes.into(),
        datanodes: datanodes.into(),
        racks: args.racks.unwrap_or(1).into(),
        replication: args.replication.unwrap_or(u32::from(datanodes).clamp(1, 3)),
        policy: args.policy.map(|policy| policy.to_string()),
        classes: class_names(args),
        capacity: args.capacity,
        chunk_size: args.chunk_size,
        dead_after_ms: args.timing.dead_after.map(millis),
        session_lease_ms: args.timing.session_lease.map(millis),
        garbage_grace_ms: args.timing.garbage_grace.map(millis),
        compact_after_ms: args.timing.compact_after.map(millis),
        election_timeout_ms: args.timing.election_timeout.map(millis),
        short_circuit: !args.no_short_circuit,
        base_port: args.base_port.unwrap_or(0),
        secure: args.secure,
    };
    check_settings(&shape, &args.timing)?;
    Ok(shape)
}

/// Returns the requested storage classes, sorted and each once.
fn class_names(args: &Up) -> Vec<String> {
    let names: BTreeSet<String> = args.classes.iter().map(StorageClass::to_string).collect();
    names.into_iter().collect()
}

/// Checks that a namenode accepts these options: otherwise it would fail at every start.
fn check_settings(shape: &ClusterSize, timing: &TimeoutArgs) -> Result<()> {
    let mut config = cairn_namenode::Config { dir: "/".into(), ..Default::default() };
    config.default_replication = shape.replication;
    config.chunk_size = shape.chunk_size.unwrap_or(config.chunk_size);
    timing.apply(&mut config);
    config.checked().map_err(|error| Usage(error.to_string()))?;
    Ok(())
}

/// Checks that the given options, if any, are those with which the cluster was created.
fn same_shape(args: &Up, cluster: &LocalCluster) -> Result<()> {
    let shape = &cluster.layout.shape;
    let another = |given: Option<u64>, actual: Option<u64>| given.is_some() && given != actual;
    let count = |given: Option<u16>, actual: usize| another(given.map(u64::from), Some(actual as u64));
    let time = |given: Option<Duration>, actual| another(given.map(millis), actual);
    let options = [
        ("--namenodes", count(args.namenodes, shape.namenodes)),
        ("--datanodes", count(args.datanodes, shape.datanodes)),
        ("--racks", count(args.racks, shape.racks)),
        ("--replication", args.replication.is_some_and(|given| given != shape.replication)),
        ("--policy", args.policy.is_some_and(|given| Some(given.to_string()) != shape.policy)),
        ("--classes", !args.classes.is_empty() && class_names(args) != shape.classes),
        ("--capacity", another(args.capacity, shape.capacity)),
        ("--chunk-size", another(args.chunk_size, shape.chunk_size)),
        ("--dead-after", time(args.timing.dead_after, shape.dead_after_ms)),
        ("--session-lease", time(args.timing.session_lease, shape.session_lease_ms)),
        ("--garbage-grace", time(args.timing.garbage_grace, shape.garbage_grace_ms)),
        ("--compact-after", time(args.timing.compact_after, shape.compact_after_ms)),
        ("--election-timeout", time(args.timing.election_timeout, shape.election_timeout_ms)),
        ("--no-short-circuit", args.no_short_circuit && shape.short_circuit),
        ("--base-port", args.base_port.is_some_and(|given| given != shape.base_port)),
        ("--secure", args.secure && !shape.secure),
    ];
    let other: Vec<&str> =
        options.iter().filter(|(_, differs)| *differs).map(|(option, _)| *option).collect();
    if !other.is_empty() {
        bail!(Usage(format!(
            "nothing started: the cluster in {} was made with another {}; `cairn cluster add` adds nodes, for the rest make a new one (`--dir DIR`, or after `cairn cluster rm`)",
            cluster.dir().display(),
            other.join(", ")
        )));
    }
    Ok(())
}

/// Returns suggestions for the next commands.
pub fn hints(cluster: &LocalCluster, build: Build) -> String {
    // The name by which this program was called, so that a hint can be pasted.
    let program = std::env::args_os().next().unwrap_or_else(|| "cairn".into());
    let program = shell_word(&program.to_string_lossy()).into_owned();
    let dir = cluster.dir().display().to_string();
    let mut text = String::from("\ntry:\n");
    let mut line = |command: String, what: &str| text.push_str(&format!("  {command:<44} {what}\n"));
    line(format!("{program} put FILE /"), "copy a file in");
    line(format!("{program} ls -l /"), "see it");
    if dashboard::url(cluster.dir()).is_none() {
        line(format!("{program} dashboard"), "watch the cluster in a browser, with buttons to kill nodes");
    }
    if build == Build::Full {
        line(format!("{program} top"), "watch the cluster in the terminal");
    }
    if cluster.layout.shape.replication > 1 {
        line(format!("{program} cluster kill dn1 --watch"), "kill a datanode and watch it heal");
    }
    if let Some(mount) = cluster.layout.mount_point() {
        line(format!("ls {}", shell_word(&mount.to_string_lossy())), "the same files, mounted");
    }
    line(format!("{program} cluster down"), "stop it; `cluster up` starts it again");
    match cluster.layout.of_role(Role::Hdfs).next() {
        _ if build == Build::Minimal => {}
        Some(gateway) => text.push_str(&format!(
            "Hadoop's clients: fs.defaultFS=hdfs://{} (`{program} hdfs config` prints core-site.xml)\n",
            gateway.address
        )),
        None if cluster.layout.shape.secure => {}
        None => line(format!("{program} cluster add hdfs"), "let Hadoop's clients use it"),
    }
    if let Some(gateway) = cluster.layout.of_role(Role::S3).next().filter(|_| build == Build::Full) {
        text.push_str(&format!(
            "S3's clients: http://{}; `eval \"$({program} s3 key create)\"` prepares a shell for `aws s3 ls`\n",
            gateway.address
        ));
    }
    if let Some(dashboard) = show::dashboard(cluster.dir(), &cluster.layout) {
        text.push_str(&format!("dashboard {dashboard}\n"));
    }
    match cluster.client_tls() {
        Some(tls) => {
            text.push_str(&format!("TLS is on; certificates are in {dir}/ca, yours in {}\n", tls.display()))
        }
        None => {
            text.push_str("INSECURE: TLS is off, so any local user can impersonate any other (up --secure)\n")
        }
    }
    if cluster.layout.shape.secure && cluster.layout.of_role(Role::Hdfs).next().is_some() {
        text.push_str(&format!("{}\n", super::gateways::UNAUTHENTICATED));
    }
    text.push_str(&format!("from elsewhere: export CAIRN_CONFIG={}/cairn.toml\n", shell_word(&dir)));
    text
}

/// Reports that the state could not be stored, as in a read-only home. The cluster works all the same, but
/// commands need its directory as an option.
fn warn_if_not_stored(stored: Result<()>) {
    if let Err(error) = stored {
        note(format_args!("commands will not find it by themselves: {error:#}"));
    }
}
