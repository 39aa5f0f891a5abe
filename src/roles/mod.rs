//! The long-running roles: each reads its settings, runs its crate, and shuts down cleanly.

pub mod csi;
pub mod datanode;
mod gateways;
pub mod hdfs;
pub mod mount;
pub mod namenode;
pub mod s3;
mod watchdog;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use cairn_host::sd_notify;
use cairn_host::tls::Tls;
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_ops::trace;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::addresses::tls_dir;
use crate::client;
use crate::config::TraceSection;
use crate::connection::Connection;
use crate::exit::{self, Usage};
use crate::signals::Signals;

/// Default log filter of the roles. The Raft library would log every message, the one for S3 every mistake of a client.
pub const DEFAULT_LOG_FILTER: &str = "info,openraft=error,s3s=off";

/// Returns a channel that becomes true at the first SIGTERM, SIGINT or SIGHUP. Another SIGTERM or SIGINT ends
/// the process at once.
fn shutdown() -> Result<watch::Receiver<bool>> {
    Ok(shutdown_by(Signals::listen()?, std::future::pending()))
}

/// As [`shutdown`], also when `asked` is ready. That does not count as a signal: both may have one cause.
fn shutdown_by(
    mut signals: Signals,
    asked: impl Future<Output = ()> + Send + 'static,
) -> watch::Receiver<bool> {
    let (send, receive) = watch::channel(false);
    tokio::spawn(async move {
        let was_asked = tokio::select! {
            _ = signals.recv() => false,
            () = asked => true,
        };
        tracing::info!("shutting down; signal again to exit immediately");
        sd_notify::stopping();
        let _ = send.send(true);
        if was_asked {
            signals.recv().await;
        }
        signals.insisted().await;
        tracing::warn!("second signal: exiting immediately");
        std::process::exit(i32::from(exit::FAILED));
    });
    receive
}

/// Does `work` in a new runtime. Tasks that are left, such as a blocked read of stdin or the open files of a detached mount,
/// do not keep the process from ending.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let result = runtime.block_on(work);
    runtime.shutdown_background();
    result
}

/// Overrides a key of the configuration with its argument, if that was given.
fn set<T>(key: &mut T, argument: Option<T>) {
    if let Some(value) = argument {
        *key = value;
    }
}

/// As [`set`], for an argument that may be repeated.
fn set_list<T>(key: &mut Vec<T>, arguments: Vec<T>) {
    set(key, Some(arguments).filter(|list| !list.is_empty()));
}

/// Returns the directories of certificates that a node looks after: its own, and the one of its machine's commands, which
/// may not run for months.
fn certificate_dirs(own: Option<&PathBuf>, of_commands: Option<&PathBuf>) -> Vec<PathBuf> {
    let of_commands = of_commands.filter(|dir| own.is_some_and(|own| own != *dir) && crate::ca::is_kept(dir));
    own.into_iter().chain(of_commands).cloned().collect()
}

/// Starts tracing as the file says.
pub fn start_tracing(section: &TraceSection, service: &str, instance: &str) -> Result<()> {
    trace::start(&section.tracing(), service, instance)
        .map_err(|why| anyhow!(Usage(format!("[trace] {why}"))))
}

/// Logs that a role is ready, as soon as it accepts connections.
fn announce(role: &'static str, listen: SocketAddr) {
    let mut reachable = listen;
    if listen.ip().is_unspecified() {
        reachable.set_ip(if listen.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    tokio::spawn(async move {
        while TcpStream::connect(reachable).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tracing::info!(%listen, "{role} ready");
        sd_notify::ready();
    });
}

/// Returns the settings of a gateway's client; the `namenodes` and `tls` of its section count after the arguments. Rejects a
/// certificate with which the cluster would do everything as one user.
fn gateway_client(
    role: &str,
    connection: Connection,
    namenodes: &[String],
    tls: Option<PathBuf>,
) -> Result<cairn_engine::Config> {
    let section =
        Connection { namenodes: namenodes.to_vec(), tls: tls_dir(&connection, tls), ..Connection::default() };
    let client = client::settings(role, &connection.merged(&section), None)?;
    if let Some(tls) = &client.machine.tls {
        crate::ca::keep(tls.dir().to_owned(), client.namenodes.clone());
    }
    let own = client.machine.tls.as_ref().map(Tls::own);
    if let Some(subdir) = own.as_ref().and_then(|own| own.subdir()) {
        bail!(Usage(format!(
            "the certificate is confined to {subdir}, and a gateway serves the whole cluster: take one without --subdir"
        )));
    }
    match own {
        Some(CertificateIdentity { kind: Kind::User(user), .. }) if user.is_super() => Ok(client),
        Some(CertificateIdentity { name, .. }) => bail!(Usage(format!(
            "the certificate of {name} may not act for all users: take one from `cairn ca user --proxy`"
        ))),
        None => Ok(client),
    }
}
