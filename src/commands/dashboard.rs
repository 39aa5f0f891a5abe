//! `cairn dashboard`.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use cairn_cli::connection::Connection;
use cairn_cli::signals::Signals;
use cairn_cli::{client, exit, output};
use cairn_engine::Config;
use cairn_local_cluster::ClusterDashboard;
use cairn_namenode::{DashboardRelay, NodeControl};
use cairn_ops::http::{self, AllowedHosts, ServerHandle};
use clap::Args;
use tempfile::NamedTempFile;

/// Arguments of `cairn dashboard`.
#[derive(Args)]
pub struct Dashboard {
    /// Port on 127.0.0.1, for example to forward it with `ssh -L` [default: a free one]
    #[arg(long)]
    port: Option<u16>,
    /// Print the address without starting a browser
    #[arg(long)]
    no_browser: bool,
    /// Serve the local cluster in this directory for as long as it runs; `cairn cluster up` gives this
    #[arg(long, value_name = "DIR", hide = true)]
    for_cluster: Option<PathBuf>,
}

/// Serves the dashboard until a signal arrives.
pub async fn run(connection: Connection, args: Dashboard) -> Result<u8> {
    let config = client::settings("dashboard", &connection, None)?;
    if let Some(dir) = args.for_cluster {
        return run_for_cluster(&config, ClusterDashboard::new(dir)).await;
    }

    // It explains a wrong configuration, and renews the certificate.
    let _cluster = client::connect_with(config.clone()).await?;
    let control = cairn_local_cluster::node_control(&config.namenodes);
    let Page { url, _server } = serve(&config, args.port.unwrap_or(0), control).await?;
    let mut signals = Signals::listen()?;
    output::print_line(&url)?;
    exit::print_stderr("cairn: dashboard: keep this address private; it works until you press Ctrl-C");
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let redirect = (has_display && !args.no_browser).then(|| open_browser(&url));
    if let Some(Err(error)) = &redirect {
        exit::print_stderr(format_args!(
            "cairn: dashboard: xdg-open not started: {error}; open the address yourself"
        ));
    }
    signals.recv().await;
    Ok(0)
}

/// Serves a local cluster until its nodes have ended. The address is not printed, because the output goes to a log.
async fn run_for_cluster(config: &Config, dashboard: ClusterDashboard) -> Result<u8> {
    let page = serve(config, 0, Some(dashboard.control())).await?;
    dashboard.publish_while_needed(&page.url).await?;
    Ok(0)
}

/// A dashboard that is served until this is dropped.
struct Page {
    /// Its address, with the secret.
    url: String,
    _server: ServerHandle,
}

/// Begins to serve the dashboard on a port of 127.0.0.1; 0 chooses a free one.
async fn serve(config: &Config, port: u16, control: Option<Arc<dyn NodeControl>>) -> Result<Page> {
    let (network, namenodes) = (config.machine.network.clone(), config.namenodes.clone());
    let relay = DashboardRelay::connect(network, namenodes, config.operation_timeout, control).await;
    let relay = Arc::new(relay.map_err(|cause| {
        anyhow!("not opened: {cause}; it needs a leader and a certificate without --subdir")
    })?);
    let address = (Ipv4Addr::LOCALHOST, port).into();
    let server =
        http::start(address, AllowedHosts::new([]), None, relay.clone()).await.map_err(anyhow::Error::msg)?;
    Ok(Page { url: format!("http://{}{}", server.address, relay.path()), _server: server })
}

/// Opens a private file that redirects to the URL, because all users can read a browser's command line.
fn open_browser(url: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("cairn-dashboard-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0; url={url}">"#)?;
    let mut command = Command::new("xdg-open");
    // In its own process group, or Ctrl-C would also end a browser that it has started.
    let mut child =
        command.arg(file.path()).process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    std::thread::spawn(move || child.wait());
    Ok(file)
}
