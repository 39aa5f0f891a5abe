//! `cairn status`.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::Result;
use cairn_cli::client;
use cairn_cli::connection::Connection;
use cairn_cli::exit;
use cairn_cli::output;
use cairn_cli::quoting::one_line;
use cairn_cli::timeouts::seconds;
use cairn_engine::Cluster;
use cairn_ops::status::unreachable_json;
use cairn_ops::summary::Summary;
use clap::Args;

use super::status_text;

/// Minimum time between two requests of `--watch`: shorter ones would keep the leader from other work.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of a request.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `cairn status`.
#[derive(Args)]
pub struct Status {
    /// Repeat at this interval
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "1", value_parser = seconds)]
    watch: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Shows the status; returns the exit code, which also tells the cluster's health.
pub async fn run(connection: Connection, args: Status) -> Result<u8> {
    let shown = async {
        let config = client::settings("status", &connection, Some(STATUS_TIMEOUT))?;
        let secure = config.machine.tls.is_some();
        let cluster = client::connect_with(config).await?;
        match args.watch {
            Some(pause) => watch(&cluster, pause, args.json).await,
            None => once(&cluster, args.json, secure).await,
        }
    };
    Ok(shown.await.unwrap_or_else(|error| {
        if args.json && args.watch.is_none() {
            let _ = output::print_json(&unreachable_json(&format!("{error:#}")));
        }
        exit::code_of_check("status", &error)
    }))
}

async fn once(cluster: &Cluster, as_json: bool, secure: bool) -> Result<u8> {
    let status = cluster.status().await?;
    if as_json {
        let mut shown = status_text::as_json(&status);
        shown["tls"] = secure.into();
        output::print_json(&shown)?;
    } else {
        output::print(status_text::render(&status))?;
        if !secure {
            output::print_line(
                "INSECURE: TLS is off: anyone who can reach the ports can read and change everything (cairn ca)",
            )?;
        }
    }
    Ok(status_text::judge(&status).health.exit_code())
}

/// Shows the status until it is interrupted. If the cluster does not answer, it reports that and tries again.
async fn watch(cluster: &Cluster, pause: Duration, as_json: bool) -> Result<u8> {
    let pause = pause.max(MIN_INTERVAL);
    let terminal = std::io::stdout().is_terminal();
    loop {
        let shown = match cluster.status().await {
            Ok(status) if as_json => status_text::as_json(&status).to_string(),
            Ok(status) => status_text::render(&status),
            Err(error) if as_json => unreachable_json(&error.to_string()).to_string(),
            Err(error) => {
                status_text::headline("cluster", &Summary::unreachable(&one_line(&error.to_string())))
            }
        };
        if terminal && !as_json {
            std::io::stdout().write_all(b"\x1b[H\x1b[2J")?;
        }
        output::print_line(shown)?;
        tokio::time::sleep(pause).await;
    }
}
