//! `cairn namenode`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_cli::addresses::{add_known, tls_dir};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::output::parse_size;
use cairn_cli::role::{set, set_list, shutdown, start_tracing};
use cairn_proto::protection::Protection;
use cairn_setup::ServerFile;
use cairn_setup::TimeoutArgs;
use clap::Args;
use tokio::runtime::Handle;

use super::{announce, watchdog};

/// Arguments of `cairn namenode`; each overrides its key in section `[namenode]`.
#[derive(Args)]
pub struct Namenode {
    /// State directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Listening address
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Advertised address [default: the listening address, unless that is a wildcard]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Accept unauthenticated connections from other machines when TLS is off
    #[arg(long)]
    insecure: bool,
    /// HTTP address for metrics and the dashboard [default: off]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// The advertised addresses of all namenodes, this one among them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    peers: Vec<String>,
    /// Replicas of a chunk, when the cluster is formed
    #[arg(long, value_name = "N")]
    replication: Option<u32>,
    /// Policy of the root directory, when the cluster is formed
    #[arg(long)]
    policy: Option<Protection>,
    /// Size of a chunk, when the cluster is formed
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    chunk_size: Option<u64>,
    /// Memory for the store's cache
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    cache: Option<u64>,
    #[command(flatten)]
    timing: TimeoutArgs,
}

/// Runs the namenode until a signal stops it.
pub async fn run(connection: Connection, args: Namenode) -> Result<u8> {
    let file = ServerFile::named(&connection)?;
    let mut config = file.namenode.unwrap_or_default();
    config.tls = tls_dir(&connection, config.tls);
    apply(&mut config, args)?;
    config.may_form = !cairn_namenode::is_founded(&config);
    let listen = config.listen;
    let instance = if config.advertise.is_empty() { listen.to_string() } else { config.advertise.clone() };
    // With old peers and a lost directory, the first namenode of a cluster would not find the others.
    let is_alone = config.peers.is_empty();
    add_known(&mut config.peers, config.tls.as_deref());
    if is_alone && !config.peers.is_empty() {
        config.peers.push(instance.clone());
    }
    start_tracing(&file.common.trace, "namenode", &instance)?;
    let stop = shutdown()?;
    watchdog::watch(&Handle::current())?;
    watchdog::watch(&cairn_namenode::start_raft_thread()?)?;
    tracing::info!(%listen, advertise = %config.advertise, dir = %config.dir.display(), "namenode starting");
    for dir in super::certificate_dirs(config.tls.as_ref(), file.common.client.tls.as_ref()) {
        if let Err(error) = cairn_namenode::reissue_expired(&config, &dir) {
            tracing::warn!(dir = %dir.display(), "certificate outside its term not replaced: {}", error.detail);
        }
        cairn_engine::certificates::keep(
            &dir,
            &[&config.peers[..], std::slice::from_ref(&instance)].concat(),
        )?;
    }
    announce("namenode", listen);
    cairn_namenode::run(config, stop).await?;
    tracing::info!("namenode stopped");
    Ok(0)
}

fn apply(config: &mut cairn_namenode::Config, args: Namenode) -> Result<()> {
    set(&mut config.dir, args.dir);
    set(&mut config.listen, args.listen);
    set(&mut config.advertise, args.advertise);
    set_list(&mut config.peers, args.peers);
    set(&mut config.default_replication, args.replication);
    set(&mut config.default_policy, args.policy.map(|policy| policy.to_string()));
    set(&mut config.chunk_size, args.chunk_size);
    set(&mut config.cache_bytes, args.cache.map(|bytes| bytes as usize));
    config.http = args.http.or(config.http);
    config.insecure |= args.insecure;
    args.timing.apply(config);
    if config.dir.as_os_str().is_empty() {
        bail!(Usage("no directory: give --dir DIR or [namenode] dir".into()));
    }

    Ok(())
}
