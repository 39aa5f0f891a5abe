//! `cairn datanode`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_cli::addresses::{add_known, check_address, tls_dir};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::output::parse_size;
use cairn_cli::role::{set, set_list, shutdown, start_tracing};
use cairn_datanode::ClassLabel;
use cairn_setup::ServerFile;
use clap::Args;

/// Arguments of `cairn datanode`; each overrides its key in section `[datanode]`.
#[derive(Args)]
pub struct Datanode {
    /// Data directory; repeat the option for several disks
    #[arg(long, value_name = "DIR")]
    dir: Vec<PathBuf>,
    /// Storage class of one data directory, or of all others [default: ssd or hdd, as the kernel reports]
    #[arg(long, value_name = "[DIR=]NAME")]
    class: Vec<ClassLabel>,
    /// Move the replicas of this data directory to the others, so that its disk can be removed
    #[arg(long, value_name = "DIR")]
    drain: Vec<PathBuf>,
    /// Listening address
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Advertised address [default: the listening address, or this host's name if that is a wildcard]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Accept unauthenticated connections from other machines when TLS is off
    #[arg(long)]
    insecure: bool,
    /// Address of the HTTP server with metrics [default: off]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Rack of the datanode; replicas are spread over racks
    #[arg(long, value_name = "NAME")]
    rack: Option<String>,
    /// Machine of the datanode [default: this host's name]; replicas are spread over machines
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Reserved free space on each disk
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    reserve: Option<u64>,
    /// Capacity limit of the chunks
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    capacity: Option<u64>,
    /// Disable short-circuit reads of clients on this machine
    #[arg(long)]
    no_short_circuit: bool,
}

/// Runs the datanode until a signal stops it.
pub async fn run(connection: Connection, args: Datanode) -> Result<u8> {
    let file = ServerFile::named(&connection)?;
    let mut config = file.datanode.unwrap_or_default();
    config.tls = tls_dir(&connection, config.tls);
    apply(&mut config, args)?;
    if !connection.namenodes.is_empty() || config.namenodes.is_empty() {
        config.namenodes = connection.section()?.namenodes;
    }
    if connection.namenodes.is_empty() {
        add_known(&mut config.namenodes, config.tls.as_deref());
    }
    let instance =
        if config.advertise.is_empty() { config.listen.to_string() } else { config.advertise.clone() };
    start_tracing(&file.common.trace, "datanode", &instance)?;
    let stop = shutdown()?;
    tracing::info!(listen = %config.listen, namenodes = ?config.namenodes, "datanode starting");
    for dir in super::certificate_dirs(config.tls.as_ref(), file.common.client.tls.as_ref()) {
        cairn_engine::certificates::keep(&dir, &config.namenodes)?;
    }
    super::late_disks::serve(config, stop).await?;
    Ok(0)
}

fn apply(config: &mut cairn_datanode::Config, args: Datanode) -> Result<()> {
    set_list(&mut config.dirs, args.dir);
    set_list(&mut config.classes, args.class);
    set_list(&mut config.drain, args.drain);
    set(&mut config.listen, args.listen);
    set(&mut config.advertise, args.advertise);
    set(&mut config.rack, args.rack);
    set(&mut config.host, args.host);
    set(&mut config.reserve_bytes, args.reserve);
    config.capacity_limit_bytes = args.capacity.or(config.capacity_limit_bytes);
    config.http = args.http.or(config.http);
    config.insecure |= args.insecure;
    config.short_circuit &= !args.no_short_circuit;
    if config.dirs.is_empty() {
        bail!(Usage("no directory: give --dir DIR (once for each disk) or [datanode] dirs".into()));
    }
    let advertised = Some(&config.advertise).filter(|address| !address.is_empty());
    for address in advertised.into_iter().chain(&config.namenodes) {
        check_address(address)?;
    }
    Ok(())
}
