//! The long-running roles: each reads its settings, runs its crate, and shuts down cleanly.

pub mod csi;
pub mod datanode;
mod gateways;
pub mod hdfs;
pub mod namenode;
pub mod s3;
mod watchdog;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::addresses::tls_dir;
use cairn_cli::client;
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_host::sd_notify;
use cairn_host::tls::Tls;
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use tokio::net::TcpStream;

/// Returns the directories of certificates that a node looks after: its own, and the one of its machine's commands, which
/// may not run for months.
fn certificate_dirs(own: Option<&PathBuf>, of_commands: Option<&PathBuf>) -> Vec<PathBuf> {
    let of_commands = of_commands
        .filter(|dir| own.is_some_and(|own| own != *dir) && cairn_engine::certificates::is_kept(dir));
    own.into_iter().chain(of_commands).cloned().collect()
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
        cairn_engine::certificates::keep(tls.dir(), &client.namenodes)?;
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
