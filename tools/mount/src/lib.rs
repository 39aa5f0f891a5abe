//! `cairn mount`, `cairn umount` and the helpers of mount(8): they start, supervise, restart and end the process of a
//! mount. The file system itself is `cairn-fuse`.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod adoption;
mod caller;
mod control;
mod daemon;
mod ending;
pub mod helper;
mod helper_call;
mod log;
pub mod options;
mod permanent;
mod remount;
mod restart;
mod serving;
pub mod shutdown;
mod startup_files;
mod succession;
mod uncommitted;
pub mod unmount;
mod unmount_helper;
mod watchdog;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::config::{File, MountSection, TraceSection};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::role::set;
use cairn_fuse::MountOptions;
use cairn_proto::quantity::Unit;
use clap::Args;
use futures::future::BoxFuture;

pub use cairn_fuse::is_dead_soon;
pub use control::{MountProcess, NoAnswer};
use options::OtherOptions;
pub use permanent::is_permanent;
use serving::serve;
pub use succession::{Terms, owner};

/// Arguments of `cairn mount`; each overrides its key in section `[mount]`.
#[derive(Args)]
pub struct Mount {
    /// Mount point
    #[arg(value_name = "DIR", required_unless_present = "all")]
    dir: Option<PathBuf>,
    /// Directory of the cluster to mount [default: /]
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    subdir: Option<String>,
    /// Create the mount point if it is missing
    #[arg(long)]
    mkdir: bool,
    /// Mount options as for mount(8), such as ro,noatime (see docs/reference/mounting.md)
    #[arg(short, value_name = "OPTION,...")]
    options: Vec<String>,
    /// Serve in the background; return when the mount can be used
    #[arg(short, long)]
    pub daemon: bool,
    /// Mount now and at every boot, by a systemd mount unit; needs root
    #[arg(long, conflicts_with_all = ["daemon", "kept", "restart"])]
    permanent: bool,
    /// Log file for --daemon [default: the system log]
    #[arg(long, value_name = "FILE", requires = "daemon")]
    log_file: Option<PathBuf>,
    /// Mount read-only
    #[arg(long)]
    read_only: bool,
    /// Allow access by other users: the default for root; others need user_allow_other in /etc/fuse.conf
    #[arg(long)]
    allow_other: bool,
    /// Longest time for which the kernel caches attributes and names, in milliseconds; above 1000, they can be old
    #[arg(long, value_name = "MS", value_parser = |text: &str| Unit::Milliseconds.parse::<u64>(text))]
    ttl_ms: Option<u64>,
    /// Address of the HTTP server with metrics [default: off]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Number of threads for FUSE requests
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// A supervisor keeps the mount between processes, as systemd's file descriptor store does; SIGHUP leaves it to the next
    #[arg(long, conflicts_with = "daemon")]
    kept: bool,
    /// Restart the mount with this binary; open files stay valid
    #[arg(long, conflicts_with_all = MOUNTING_ARGUMENTS)]
    restart: bool,
    /// With --restart: all mounts that were started from the path of this program
    #[arg(long, requires = "restart", conflicts_with = "dir")]
    all: bool,
}

/// With this variable set, `cairn mount --daemon` is itself the keeper, and ends with the mount.
pub const KEEPER_VARIABLE: &str = daemon::SERVING;

/// The arguments that a restart cannot follow.
const MOUNTING_ARGUMENTS: [&str; 11] = [
    "subdir",
    "mkdir",
    "options",
    "daemon",
    "log_file",
    "read_only",
    "allow_other",
    "ttl_ms",
    "http",
    "threads",
    "kept",
];

fn absolute(path: &str) -> Result<String, &'static str> {
    path.starts_with('/').then(|| path.to_owned()).ok_or("a path that begins with / is expected")
}

/// Who has the mount's files when its process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keeping {
    None,
    /// The process that `--daemon` and mount(8) start for that.
    InBackground,
    /// A supervisor that restarts the process with SIGHUP.
    BySupervisor,
}

/// The cluster to mount, the mount point, and the options.
struct Plan {
    connection: Connection,
    options: MountOptions,
    other_options: OtherOptions,
    trace: TraceSection,
    keeping: Keeping,
}

/// Mounts, and serves until the mount is unmounted or a signal stops the process.
pub fn run(connection: Connection, args: Mount) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        if args.restart {
            return restart::run(args.dir.as_deref()).await;
        }
        if args.permanent {
            let given = args.options.join(",");
            return permanent::add(plan(connection, args)?, &given).await.map(|()| 0);
        }
        serve(plan(connection, args)?, || {}).await?;
        Ok(0)
    })
}

/// Mounts in the background.
pub fn run_daemon(connection: Connection, args: Mount) -> Result<u8> {
    if watchdog::run() {
        return Ok(0);
    }
    let plan = plan(connection, args)?;
    if daemon::is_serving() {
        return Ok(daemon::serve(plan));
    }
    daemon::launch(&[])?;
    Ok(0)
}

fn plan(mut connection: Connection, args: Mount) -> Result<Plan> {
    let own = succession::own_mount(args.dir.as_deref().filter(|_| args.kept));
    let File { mount: section, trace, .. } = own.read_config(&mut connection)?;
    let list = section.options.iter().chain(&args.options).cloned().collect::<Vec<String>>().join(",");
    let (log_file, mkdir) = (args.log_file.clone(), args.mkdir);
    let keeping = if args.kept { Keeping::BySupervisor } else { Keeping::None };
    let (http, configured_http, names) = (args.http, section.http, section.http_allowed_hosts.clone());
    let mut options = options_of(section, args);
    let mut other_options = options::apply(&list, false, &mut options, &mut connection)?;
    if other_options.remount {
        bail!(Usage("remount is for mount(8): mount -o remount,... DIR".into()));
    }
    let http = http.or(other_options.http.take().map(|(address, _)| address)).or(configured_http);
    (other_options.http, other_options.mkdir) = (http.map(|address| (address, names)), mkdir);
    other_options.log_file = log_file.or(other_options.log_file);
    own.locate_all(&mut connection, &mut other_options)?;
    Ok(Plan { connection, options, other_options, trace, keeping })
}

fn options_of(section: MountSection, args: Mount) -> MountOptions {
    let mut options = MountOptions::new(args.dir.unwrap_or_default());
    set(&mut options.subdir, args.subdir);
    options.read_only = args.read_only || section.read_only.unwrap_or(false);
    // Mounts by root are accessible to all users, like other file systems: the kernel checks permissions.
    let shared = section.allow_other.unwrap_or_else(|| nix::unistd::geteuid().is_root());
    options.allow_other = args.allow_other || shared;
    set(&mut options.attr_ttl, args.ttl_ms.or(section.attr_ttl_ms).map(Duration::from_millis));
    set(&mut options.entry_ttl, args.ttl_ms.or(section.entry_ttl_ms).map(Duration::from_millis));
    set(&mut options.threads, args.threads.or(section.threads).map(|threads| threads.clamp(1, 64)));
    set(&mut options.read_ahead_kib, section.read_ahead_kib);
    options
}
