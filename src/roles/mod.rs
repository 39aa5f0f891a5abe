//! The long-running roles: each reads its settings, runs its crate, and shuts down cleanly.

#[cfg(feature = "full")]
pub mod csi;
pub mod datanode;
#[cfg(feature = "full")]
mod gateways;
#[cfg(feature = "full")]
pub mod hdfs;
mod late_disks;
pub mod namenode;
#[cfg(feature = "full")]
pub mod s3;
mod watchdog;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use cairn_host::sd_notify;
use tokio::net::TcpStream;

#[cfg(not(feature = "full"))]
pub use crate::left_out::{csi, hdfs, s3};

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
    cairn_host::spawn(async move {
        while TcpStream::connect(reachable).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tracing::info!(%listen, "{role} ready");
        sd_notify::ready();
    });
}
