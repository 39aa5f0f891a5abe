//! `cairn s3`.

mod keys;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use cairn_cli::connection::Connection;
use cairn_cli::role::{shutdown, start_tracing};
use cairn_setup::ServerFile;
use clap::{Args, Subcommand};

use super::gateways::{self, gateway_client};

/// Arguments of `cairn s3`; each overrides its key in section `[s3]`.
#[derive(Args)]
pub struct S3 {
    #[command(subcommand)]
    command: Option<S3Command>,
    #[command(flatten)]
    settings: Settings,
}

/// Commands about the gateways.
#[derive(Subcommand)]
pub enum S3Command {
    /// Manage access keys, which all gateways of the cluster know
    #[command(subcommand)]
    Key(keys::Key),
}

#[derive(Args)]
struct Settings {
    /// Listening address for clients
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Advertised host name [default: the listening address, or this host's name if that is a wildcard]
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,
    /// Address of the HTTP server with metrics
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Directory with a certificate for clients; turns on HTTPS
    #[arg(long, value_name = "DIR")]
    https: Option<PathBuf>,
    /// Directory of the cluster whose subdirectories are the buckets (/)
    #[arg(long, value_name = "PATH")]
    directory: Option<String>,
}

/// Runs the gateway until a signal stops it, or a command about it.
pub async fn run(connection: Connection, args: S3) -> Result<u8> {
    match args.command {
        Some(S3Command::Key(command)) => keys::run(&connection, command).await?,
        None => serve(connection, args.settings).await?,
    }
    Ok(0)
}

/// Whether the command runs for long, and so logs what happens.
pub fn is_role(args: &S3) -> bool {
    args.command.is_none()
}

async fn serve(connection: Connection, settings: Settings) -> Result<()> {
    let file = ServerFile::named(&connection)?;
    let mut config = file.s3.unwrap_or_default();
    config.listen = settings.listen.unwrap_or(config.listen);
    config.advertise = settings.advertise.unwrap_or(config.advertise);
    config.http = settings.http.or(config.http);
    config.https = settings.https.or(config.https);
    config.directory = settings.directory.unwrap_or(config.directory);
    let given = std::env::var_os("CAIRN_S3_ACCESS_KEYS").unwrap_or_default();
    config.access_keys.extend(given.to_string_lossy().split_whitespace().map(String::from));
    let mut client = gateway_client("s3", connection, &config.namenodes, config.tls.clone())?;
    gateways::announce(&mut client, &format!("{} {}", keys::endpoint(&config), config.region));
    start_tracing(&file.common.trace, "s3", &config.listen.to_string())?;
    let stop = shutdown()?;
    tracing::info!(listen = %config.listen, namenodes = ?client.namenodes, "S3 gateway starting");
    cairn_s3::run(config, client, stop).await?;
    tracing::info!("S3 gateway stopped");
    Ok(())
}
