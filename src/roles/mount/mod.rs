//! `cairn mount` and `cairn umount`.

mod caller;
mod control;
mod daemon;
pub mod helper;
mod helper_call;
mod log;

pub mod options;
mod remount;
pub mod unmount;
mod unmount_helper;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_fuse::MountOptions;
use cairn_host::sd_notify;
use cairn_host::tls::Tls;
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_ops::http::{self, AllowedHosts};
use cairn_proto::limits::MAX_CLIENT_NAME;
use clap::Args;

use super::{set, shutdown, start_tracing};
use crate::client;
use crate::config::{File, MountSection, TraceSection};
use crate::connection::Connection;
use crate::exit::Usage;
use control::ControlSocket;
use options::OtherOptions;

/// Time for which a mount that is stopped goes on serving the programs that use it.
pub const STOP_GRACE: Duration = Duration::from_secs(20);
/// Time without a request after which a mount without open files is not in use.
const UNUSED_AFTER: Duration = Duration::from_secs(1);

/// Arguments of `cairn mount`; each overrides its key in section `[mount]`.
#[derive(Args)]
pub struct Mount {
    /// The directory to mount on
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Mount options as mount(8) has them, such as ro,noatime (see docs/mounting.md)
    #[arg(short, value_name = "OPTION,...")]
    options: Vec<String>,
    /// Serve in the background; return when the mount can be used
    #[arg(short, long)]
    pub daemon: bool,
    /// Where it logs in the background (else the system's log)
    #[arg(long, value_name = "FILE", requires = "daemon")]
    log_file: Option<PathBuf>,
    /// Refuse all changes
    #[arg(long)]
    read_only: bool,
    /// Let other users in (root does; needs user_allow_other in /etc/fuse.conf otherwise)
    #[arg(long)]
    allow_other: bool,
    /// Longest time for which the kernel caches attributes and names, in milliseconds; above 1000, they can be old
    #[arg(long, value_name = "MS")]
    ttl_ms: Option<u64>,
    /// Address of the HTTP server with metrics (else off)
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Threads that answer the kernel
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
}

/// The cluster to mount, the mount point, and the options.
pub struct Plan {
    connection: Connection,
    options: MountOptions,
    other_options: OtherOptions,
    trace: TraceSection,
}

/// Mounts, and serves until the mount is unmounted or a signal stops the process.
pub async fn run(connection: Connection, args: Mount) -> Result<u8> {
    serve(plan(connection, args)?, || {}).await?;
    Ok(0)
}

/// Mounts in the background.
pub fn run_daemon(connection: Connection, args: Mount) -> Result<u8> {
    let plan = plan(connection, args)?;
    if daemon::is_serving() {
        return Ok(daemon::serve(plan));
    }
    daemon::launch(&[])?;
    Ok(0)
}

fn plan(mut connection: Connection, args: Mount) -> Result<Plan> {
    let File { mount: section, trace, .. } = File::of(&connection)?;
    let list = section.options.iter().chain(&args.options).cloned().collect::<Vec<String>>().join(",");
    let log_file = args.log_file.clone();
    let http = args.http.or(section.http).map(|address| (address, section.http_allowed_hosts.clone()));
    let mut options = options_of(section, args);
    let mut other_options = options::apply(&list, false, &mut options, &mut connection)?;
    if other_options.remount {
        bail!(Usage("remount is for mount(8): mount -o remount,... DIR".into()));
    }
    other_options.http = http;
    other_options.log_file = log_file.or(other_options.log_file);
    Ok(Plan { connection, options, other_options, trace })
}

/// Adds the mount point to the name of the session, as far as it fits.
fn session_name(name: &str, dir: &Path) -> String {
    let mut name = format!("{name} {}", dir.display());
    name.truncate(name.floor_char_boundary(MAX_CLIENT_NAME));
    name
}

/// Mounts, calls `ready` when the mount can be used, and serves until it is unmounted or stopped by a signal.
async fn serve(plan: Plan, ready: impl FnOnce()) -> Result<()> {
    let Plan { connection, options, other_options, trace } = plan;
    let mut stop = shutdown()?;
    let dir = cairn_fuse::real_path(&options.mount_point)?;
    start_tracing(&trace, "mount", &dir.display().to_string())?;
    let mut config = client::settings("mount", &connection, None)?;
    let tls = config.machine.tls.clone();
    config.delegate = options.delegates() && acts_for_all(tls.as_ref(), &options)?;
    config.delegate_existing = options.delegate_existing;
    config.leases = options.default_permissions && !is_one_user(tls.as_ref());
    config.short_circuit = options.short_circuit;
    // A user's certificate is not valid for servers, so a mount serves its metrics on loopback only.
    if let Some((address, _)) = &other_options.http
        && tls.is_some()
        && !address.ip().to_canonical().is_loopback()
    {
        bail!(Usage(format!("http: a mount under TLS shows its metrics on loopback only, not on {address}")));
    }
    config.name = session_name(&config.name, &dir);
    let cluster = client::connect_with(config).await?;
    let known = cluster.clone();
    tokio::spawn(async move {
        // Otherwise `cairn sessions` would not list a mount that only lists directories.
        if let Err(error) = known.open_session().await {
            tracing::debug!(%error, "no session opened yet; the first change opens one");
        }
    });
    let runtime = tokio::runtime::Handle::current();
    let served_options = options::served(&options);
    let served = cluster.clone();
    let mounted = tokio::task::spawn_blocking(move || cairn_fuse::mount(served, runtime, options))
        .await
        .context("mounting")??;
    let _http = match other_options.http {
        Some((address, names)) => {
            let names = AllowedHosts::new(names.iter().map(String::as_str));
            Some(
                http::start(address, names, None, mounted.status_source())
                    .await
                    .map_err(|error| anyhow!(error))?,
            )
        }
        None => None,
    };
    let control = ControlSocket::open(mounted.mount_point(), cluster.clone(), served_options);
    if let Err(error) = &control {
        tracing::warn!(%error, "cannot open the control socket; umount will not wait for write-back");
    }
    tracing::info!(dir = %dir.display(), "mount ready");
    sd_notify::ready();
    ready();
    let ended = until_unmounted(Arc::new(mounted), &mut stop).await;
    if let Ok(control) = &control {
        control.stop_accepting();
    }
    let committed = cluster.flush().await.map_err(|error| anyhow!("{error}"));
    let closed = cluster.close().await;
    let is_loss = closed.as_ref().is_err_and(|error| error.code == cairn_client::ErrorCode::Io);
    let closed = closed.map_err(|error| anyhow!("{error}"));
    if let Ok(control) = control {
        let mut results = [&ended, &committed].into_iter().chain(is_loss.then_some(&closed));
        let lost = results.find_map(|result| result.as_ref().err());
        control.finish(lost.map_or(Ok(()), |error| Err(format!("{error:#}")))).await;
    }
    ended.and(committed).and(closed)?;
    tracing::info!(dir = %dir.display(), "unmounted");
    Ok(())
}

/// Waits until the mount has ended, or ends it when this process is stopped.
async fn until_unmounted(
    mounted: Arc<cairn_fuse::MountHandle>,
    stop: &mut tokio::sync::watch::Receiver<bool>,
) -> Result<()> {
    let waited = mounted.clone();
    let mut ended = tokio::task::spawn_blocking(move || waited.wait());
    tokio::select! {
        result = &mut ended => result.context("serving the mount")??,
        true = async { stop.wait_for(|stop| *stop).await.is_ok() } => {
            let unmounted = async {
                let dir = mounted.mount_point().to_owned();
                tokio::task::spawn_blocking(move || unmount_or_detach(&dir)).await.context("unmounting")??;
                tokio::select! {
                    _ = &mut ended => {}
                    () = until_unused(&mounted) => {}
                }
                anyhow::Ok(())
            };
            tokio::time::timeout(STOP_GRACE, unmounted).await.unwrap_or_else(|_| {
                tracing::warn!("mount still in use at its stop; the programs that use it get errors");
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Waits until no program uses the mount. The kernel does not end it while another mount namespace has a copy, or a shell
/// has its working directory there.
async fn until_unused(mounted: &cairn_fuse::MountHandle) {
    loop {
        let before = mounted.requests_if_closed();
        tokio::time::sleep(UNUSED_AFTER).await;
        if before.is_some() && before == mounted.requests_if_closed() {
            return;
        }
    }
}

/// Whether the mount's certificate may act for all users. If not, `allow_other` is rejected.
fn acts_for_all(tls: Option<&Tls>, options: &MountOptions) -> Result<bool> {
    match tls.map(Tls::own) {
        Some(CertificateIdentity { name, kind: Kind::User(user) }) if !user.is_super() => {
            if options.allow_other {
                bail!(Usage(format!(
                    "whatever others do in this mount would be done as {name}, whose certificate it has: mount with \
                     noallow_other, or take a certificate that may act for all (cairn ca user --proxy)"
                )));
            }
            Ok(false)
        }
        Some(CertificateIdentity { kind: Kind::Node(_), .. }) => {
            bail!(Usage("a mount needs a user's certificate, not a node's".into()))
        }
        _ => Ok(true),
    }
}

/// Whether the certificate lets the mount act for one user only, whose permissions the namenode checks.
fn is_one_user(tls: Option<&Tls>) -> bool {
    matches!(tls.map(Tls::own), Some(CertificateIdentity { kind: Kind::User(user), .. }) if !user.is_super())
}

/// Unmounts; if the mount is busy, detaches it, so that its users can finish.
fn unmount_or_detach(dir: &Path) -> Result<()> {
    // Somebody may have unmounted it here, while it goes on elsewhere.
    if !cairn_host::mountinfo::mounted_at(dir).is_some_and(|mount| mount.is_ours()) {
        return Ok(());
    }
    if let Err(error) = cairn_fuse::unmount(dir, false) {
        tracing::warn!(%error, "mount point busy; detaching it");
        cairn_fuse::unmount(dir, true)?;
    }
    Ok(())
}

fn options_of(section: MountSection, args: Mount) -> MountOptions {
    let mut options = MountOptions::new(args.dir);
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
