//! The process that serves a mount, from its start to the unmount or to its successor.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use cairn_cli::client;
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::role::{set, shutdown_by, start_tracing};
use cairn_cli::signals::Signals;
use cairn_engine::{Cluster, Recovery};
use cairn_fuse::{MountHandle, MountOptions};
use cairn_host::sd_notify;
use cairn_host::tls::Tls;
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::right::Right;
use cairn_ops::http::{self, AllowedHosts};
use cairn_proto::limits::MAX_CLIENT_NAME;
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::control::{ControlSocket, Restart};
use super::ending::{Ending, INTERVAL, LAST_COMMIT_TIMEOUT, Phase};
use super::options::{self, OtherOptions};
use super::succession::Terms;
use super::watchdog::Watchdog;
use super::{Keeping, Plan, adoption, daemon, permanent, restart, startup_files, succession};

/// Adds the mount point to the name of the session, as far as it fits.
fn session_name(name: &str, dir: &Path) -> String {
    let mut name = format!("{name} {}", dir.display());
    name.truncate(name.floor_char_boundary(MAX_CLIENT_NAME));
    name
}

/// Mounts, calls `ready` when the mount can be used, and serves until it is unmounted or stopped by a signal.
pub(super) async fn serve(plan: Plan, ready: fn()) -> Result<()> {
    // For whoever waits for the mount at a keeper.
    serve_plan(plan, ready).await.inspect_err(|error| sd_notify::status(&format!("{error:#}")))
}

/// Returns the settings of the mount's client.
pub(super) fn client_config(
    connection: &Connection,
    options: &MountOptions,
    other_options: &OtherOptions,
) -> Result<cairn_engine::Config> {
    let mut config = client::settings("mount", connection, None)?;
    let tls = config.machine.tls.clone();
    config.delegate = options.delegates();
    if config.delegate {
        check_certificate(tls.as_ref(), options)?;
    }
    config.delegate_existing = options.delegate_existing;
    config.leases = options.default_permissions;
    config.short_circuit = options.short_circuit;
    // A user's certificate is not valid for servers, so a mount serves its metrics on loopback only.
    if let Some((address, _)) = &other_options.http
        && tls.is_some()
        && !address.ip().to_canonical().is_loopback()
    {
        bail!(Usage(format!("http: a mount under TLS shows its metrics on loopback only, not on {address}")));
    }
    Ok(config)
}

/// Returns what the calls of programs do in an outage: they wait, unless the user has set a timeout.
fn recovery(connection: &Connection) -> Result<Recovery> {
    let has_timeout =
        connection.timeout.is_some() || connection.section()?.operation_timeout_seconds.is_some();
    Ok(if has_timeout { Recovery::Soft } else { Recovery::Hard })
}

/// Applies `recovery` from now until the mount begins to end. So its start and its end always have the timeout.
fn recover_while_serving(cluster: Cluster, recovery: Recovery, ending: Arc<Ending>) {
    cluster.set_recovery(recovery);
    cairn_host::spawn(async move {
        ending.reached(Phase::Ending).await;
        cluster.set_recovery(Recovery::Soft);
    });
}

/// Returns the channel that becomes true when the process is to stop, and the signal at which it is to leave.
fn listen(keeping: Keeping, ending: &Arc<Ending>) -> Result<(watch::Receiver<bool>, Option<Signal>)> {
    let before_exit = ending.clone().admit_second_signal();
    Ok(match keeping {
        Keeping::None => (shutdown_by(Signals::listen()?, std::future::pending(), before_exit), None),
        Keeping::InBackground => {
            let mut asked = signal(SignalKind::from_raw(daemon::STOP))?;
            (shutdown_by(Signals::listen()?, async move { _ = asked.recv().await }, before_exit), None)
        }
        Keeping::BySupervisor => {
            let signals = Signals::listen()?.without_hangup();
            (shutdown_by(signals, std::future::pending(), before_exit), Some(signal(SignalKind::hangup())?))
        }
    })
}

async fn mount_anew(config: cairn_engine::Config, options: MountOptions) -> Result<(Cluster, MountHandle)> {
    let cluster = client::connect_with(config).await?;
    if !cluster.has_feature_level(MIN_FEATURE_LEVEL).await {
        // Its refusal has the remedy, which the programs that use a mount would never see.
        cluster.open_session().await?;
    }

    let known = cluster.clone();
    cairn_host::spawn(async move {
        // Otherwise `cairn sessions` would not list a mount that only lists directories.
        if let Err(error) = known.open_session().await {
            tracing::debug!(%error, "no session opened yet; the first change opens one");
        }
    });
    let mounted = cairn_fuse::mount(cluster.clone(), options).await?;
    Ok((cluster, mounted))
}

async fn serve_plan(plan: Plan, ready: fn()) -> Result<()> {
    let Plan { connection, mut options, other_options, trace, keeping } = plan;
    if let Some(terms) = succession::trial()? {
        options.allow_other = terms.allow_other;
        return succession::try_out(client_config(&connection, &options, &other_options)?, &terms).await;
    }
    startup_files::note_start_directory();
    let ending = Arc::<Ending>::default();
    let (mut stop, leave) = listen(keeping, &ending)?;
    let mut warned = signal(SignalKind::from_raw(libc::SIGURG))?;
    // One thread is enough to receive them.
    super::ending::stop_signals().thread_unblock()?;
    let inheritance = succession::inheritance()?;
    set(&mut options.mount_point, succession::known_mount_point());
    match &inheritance {
        Some(inheritance) => inheritance.keep_fixed(&mut options),
        None => {
            if other_options.mkdir {
                // If it is still missing, the mount says so.
                let _ = std::fs::create_dir_all(&options.mount_point);
            }
            options.mount_point = cairn_fuse::real_path(&options.mount_point)?;
            if keeping == Keeping::BySupervisor {
                permanent::guard_for_unit(&options.mount_point);
            }
        }
    }
    let (dir, served_options, is_new) =
        (options.mount_point.clone(), options::served(&options), inheritance.is_none());
    start_tracing(&trace, "mount", &dir.display().to_string())?;
    let mut config = client_config(&connection, &options, &other_options)?;
    config.name = session_name(&config.name, &dir);
    let (owner, allow_other) = (succession::owner(&config), options.allow_other);
    let recovery = recovery(&connection)?;
    let (cluster, mounted) = match inheritance {
        None => mount_anew(config, options).await?,
        Some(inheritance) => tokio::select! {
            resumed = succession::resume(inheritance, config, options) => resumed?,
            // Only the replay stores what a crashed predecessor has acknowledged.
            () = async { until_stopped(&mut stop).await; sleep(LAST_COMMIT_TIMEOUT).await } => {
                bail!("mount not resumed: the process was stopped first; its uncommitted changes are lost")
            }
        },
    };
    recover_while_serving(cluster.clone(), recovery, ending.clone());
    let _http = match other_options.http {
        Some((address, names)) => {
            let names = AllowedHosts::new(names.iter().map(String::as_str));
            match http::start(address, names, None, mounted.status_source()).await {
                Err(error) if is_new => bail!(error),
                // Programs rely on this mount already.
                started => {
                    started.inspect_err(|error| tracing::error!(%error, "metrics are not served")).ok()
                }
            }
        }
        None => None,
    };
    if is_new && keeping != Keeping::None {
        succession::engage_keeper(&mounted);
    }
    if keeping != Keeping::BySupervisor && tokio::task::spawn_blocking(adoption::may_come_too_late).await? {
        tracing::warn!(
            "each change waits for the cluster: the mount's service has KillMode=mixed; use `cairn mount --permanent`"
        );
        mounted.write_through();
    } else if daemon::has_outdated_keeper() {
        tracing::warn!(
            "each change waits for the cluster: the mount's supervising process is of version 0.2.0; unmount, and mount again"
        );
        mounted.write_through();
    }
    let mut watchdog = (keeping == Keeping::None).then(|| Watchdog::start(&mounted)).flatten();
    // Before the control socket, by which `--restart` sees that it is done.
    if let Some(program) = restart::program_of(std::process::id() as i32).as_deref().and_then(Path::to_str) {
        sd_notify::program(program);
    }
    let (ask_restart, restarts) = mpsc::channel(1);
    let control = ControlSocket::open(
        mounted.device_number(),
        cluster.clone(),
        mounted.waits(),
        served_options,
        ask_restart,
        ending.clone(),
    );
    if let Err(error) = &control {
        tracing::warn!(%error, "cannot open the control socket; umount will not wait for write-back");
    }
    let mounted = Arc::new(mounted);
    ending.record(&cluster, &mounted);
    tracing::info!(dir = %dir.display(), "mount ready");
    sd_notify::ready();
    ready();
    let terms = Terms { cluster_id: cluster.cluster_id(), owner, allow_other };
    let signalled = async {
        tokio::select! {
            () = until_stopped(&mut stop) => {}
            _ = warned.recv() => {}
        }
        // SIGKILL can follow at any time: su(1) sends it after two seconds.
        mounted.write_through();
        let backlog = cluster.clone();
        cairn_host::spawn(async move { backlog.wait_until_applied().await });
        until_stopped(&mut stop).await;
        ending.admit_signal(keeping == Keeping::InBackground).await;
    };
    let to_stop = async {
        tokio::select! {
            () = signalled => {}
            () = ending.reached(Phase::Released) => {}
            never = hand_over(&mounted, &terms, leave, restarts, &mut watchdog) => never,
        }
    };
    let release_device = || control.iter().for_each(ControlSocket::release_device);
    // After a forced unmount, serving ends only when the open files are committed.
    let release_early = async {
        while mounted.device_number().is_some() {
            cairn_host::timer::next_tick(INTERVAL).await;
        }
        release_device();
        cluster.set_recovery(Recovery::Soft);
        std::future::pending().await
    };
    let served = async {
        let ended = tokio::select! {
            ended = ending.serve(&mounted, to_stop) => ended,
            never = release_early => never,
        };
        release_device();
        (ended, ending.commit(&cluster).await.map_err(|error| anyhow!("{error}")))
    };
    let (ended, committed) = tokio::select! {
        biased;
        never = ending.watch() => match never {},
        results = served => results,
    };
    ending.conclude(committed.is_err());
    let closed = cluster.close().await;
    let is_loss = closed.as_ref().is_err_and(|error| error.code == cairn_engine::ErrorCode::Io);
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

async fn until_stopped(stop: &mut watch::Receiver<bool>) {
    if stop.wait_for(|stop| *stop).await.is_err() {
        std::future::pending().await
    }
}

/// Gives the mount to a successor when that is asked for, which ends this program.
async fn hand_over(
    mounted: &MountHandle,
    terms: &Terms,
    mut leave: Option<Signal>,
    mut restarts: mpsc::Receiver<Restart>,
    watchdog: &mut Option<Watchdog>,
) -> ! {
    loop {
        tokio::select! {
            Some(()) = async { leave.as_mut()?.recv().await } => succession::leave_to_keeper(mounted).await,
            Some((program, failed)) = restarts.recv() => {
                let is_watched = watchdog.take().is_some();
                let error = succession::replace_program(mounted, terms, &program).await;
                *watchdog = is_watched.then(|| Watchdog::start(mounted)).flatten();
                tracing::warn!("mount not restarted: {error:#}; it goes on");
                let _ = failed.send(format!("{error:#}"));
            }
            else => std::future::pending().await,
        }
    }
}

/// Rejects a certificate that cannot mount, and `allow_other` with one that may not act for all users.
fn check_certificate(tls: Option<&Tls>, options: &MountOptions) -> Result<()> {
    match tls.map(Tls::own) {
        Some(CertificateIdentity { name, kind: Kind::User(user) }) if !user.is_super() => {
            if user.right() == Right::Observe {
                bail!(Usage(format!(
                    "the certificate of {name} may only observe the cluster: run `cairn join` with a token from \
                     `cairn ca token client`"
                )));
            }
            if options.allow_other {
                bail!(Usage(format!(
                    "whatever others do in this mount would be done as {name}, whose certificate it has: mount with \
                     noallow_other, or take a certificate that may act for all (`cairn join` with a token from \
                     `cairn ca token client`; with an offline authority, `cairn ca user --right proxy`)"
                )));
            }
            Ok(())
        }
        Some(CertificateIdentity { kind: Kind::Node(_), .. }) => {
            bail!(Usage("a mount needs a user's certificate, not a node's".into()))
        }
        _ => Ok(()),
    }
}
