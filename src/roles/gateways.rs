//! How gateways connect, and how commands find them: by a section of the configuration, else by the gateways' sessions,
//! whose names end with their addresses.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_cli::addresses::tls_dir;
use cairn_cli::client::{self, host_name};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_engine::Cluster;
use cairn_engine::fs::SessionInfo;
use cairn_host::tls::Tls;
use cairn_host::tls::right::Right;
use cairn_local_cluster::local_config;
use cairn_proto::limits::MAX_CLIENT_NAME;
use cairn_proto::sort::SharedSort;
use cairn_setup::ServerFile;

/// Returns the settings of a gateway's client; the `namenodes` and `tls` of its section count after the arguments. Rejects a
/// certificate with which the cluster would do everything as one user.
pub fn gateway_client(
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
    if let (Some(own), Some(tls)) = (own, &client.machine.tls)
        && own.user().is_none_or(|user| user.right() < Right::Gateway)
    {
        bail!(Usage(format!(
            "the certificate of {} in {} may not act for all users as a gateway: run `cairn join` with a token from \
             `cairn ca token client --right gateway` (with an offline authority: `cairn ca user --right gateway`)",
            own.name,
            tls.dir().display()
        )));
    }
    Ok(client)
}

/// Returns a gateway's section of the command's file, else that of the local cluster if the command is about that one.
pub fn configured<C>(connection: &Connection, section: fn(ServerFile) -> Option<C>) -> Result<Option<C>> {
    if let Some(named) = section(ServerFile::of(connection)?) {
        return Ok(Some(named));
    }
    let Some(local) = local_config().map(|path| ServerFile::read(&path)).transpose()? else {
        return Ok(None);
    };
    let is_meant =
        connection.section()?.namenodes.iter().any(|it| local.common.client.namenodes.contains(it));
    Ok(section(local).filter(|_| is_meant))
}

/// Adds what a gateway tells clients, which begins with a URL, to the name of its session; a part of it would mislead.
pub fn announce(client: &mut cairn_engine::Config, announcement: &str) {
    if client.name.len() + announcement.len() < MAX_CLIENT_NAME {
        client.name += &format!(" {announcement}");
    }
}

/// Returns the announcements of the running gateways of a role that this machine can reach, sorted.
pub async fn announced(cluster: &Cluster, role: &str) -> Result<Vec<String>> {
    Ok(reachable(&cluster.sessions().await?, role, &host_name()))
}

fn reachable(sessions: &[SessionInfo], role: &str, own_host: &str) -> Vec<String> {
    let program = format!("cairn-{role}@");
    let announcement = |session: &SessionInfo| {
        let (process, rest) = session.client.strip_prefix(&program)?.split_once(' ')?;
        let (_version, announcement) = rest.split_once(' ')?;
        let (host, _port) = announcement.split(' ').next()?.split_once("://")?.1.rsplit_once(':')?;
        let is_local = host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        (!is_local || process.rsplit_once(':')?.0 == own_host).then(|| announcement.to_owned())
    };
    let mut found: Vec<String> = sessions.iter().filter_map(announcement).collect();
    found.shared_sort();
    // The session of a gateway that was killed lasts until its lease ends.
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gateways_that_can_be_reached_are_found() {
        let sessions = [
            "cairn-s3@b:1 0.2.0 https://b:9000 eu west",
            "cairn-s3@b:2 0.2.0 https://b:9000 eu west",
            "cairn-s3@a:1 0.2.0 http://127.0.0.1:9000 eu",
            "cairn-s3@c:1 0.2.0 http://[::1]:9000 eu",
            "cairn-s3@a:2 0.2.0",
            "cairn-s3@a:3",
            "cairn-hdfs@b:3 0.2.0 hdfs://b:8020 http://b:9870",
        ]
        .map(|client| SessionInfo { client: client.into(), ..SessionInfo::default() });
        assert_eq!(reachable(&sessions, "s3", "a"), ["http://127.0.0.1:9000 eu", "https://b:9000 eu west"]);
        assert_eq!(reachable(&sessions, "hdfs", "a"), ["hdfs://b:8020 http://b:9870"]);
    }
}
