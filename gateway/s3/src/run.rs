//! How a gateway starts and stops.

use std::sync::Arc;
use std::time::Duration;

use cairn_engine::{Cluster, FileSystem, User};
use cairn_gateway::budget::Budget;
use cairn_gateway::content::ContentReader;
use cairn_gateway::port::{bind, listen, load_certificate};
use cairn_gateway::process::{Process, disconnect};
use cairn_host::tls::Tls;
use cairn_ops::http::{AllowedHosts, ServerHandle};
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::config::Config;
use crate::encryption::KnownCoverage;
use crate::expiry_clock::ExpiryClock;
use crate::gateway::Gateway;
use crate::key_cache::KeyCache;
use crate::key_path::BucketDirectory;
use crate::metrics::Metrics;
use crate::{expiry, hidden, server, sweeper};

/// Time for requests to end when the gateway stops. Clients repeat elsewhere what is cut off then.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a gateway until `shutdown` turns true. `client` is the configuration for its connection to the cluster.
pub fn run(
    config: Config,
    client: cairn_engine::Config,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, Result<()>> {
    // Boxed, so that the servers are compiled with this crate, in parallel with the others.
    Box::pin(serve(config, client, shutdown))
}

async fn serve(
    mut config: Config,
    client: cairn_engine::Config,
    shutdown: watch::Receiver<bool>,
) -> Result<()> {
    config.check()?;
    let process = Process::start(shutdown);
    let https = config.https.as_deref().map(|dir| load_certificate("https", dir)).transpose()?;
    // The port first, because a second start fails here. Until the gateway is ready, it refuses connections, so that
    // clients try another gateway.
    let port = bind(&mut config.listen)?;
    let metrics_tls = client.machine.tls.clone();
    let gateway = tokio::select! {
        gateway = connect(config, client, process.clone()) => Arc::new(gateway?),
        () = process.wait_for_stop() => return Ok(()),
    };
    let _metrics = serve_metrics(&gateway, metrics_tls).await?;
    let listener = listen(port, gateway.config.listen)?;
    let scheme = if https.is_some() { "https" } else { "http" };
    tracing::info!(endpoint = format!("{scheme}://{}", gateway.config.listen), "S3 gateway ready");
    cairn_host::sd_notify::ready();
    let until_stopped = async {
        process.wait_for_stop().await;
        gateway.metrics.requests.wait_for_none(STOP_TIMEOUT).await;
    };
    tokio::select! {
        () = until_stopped => {}
        () = server::serve(listener, https, Arc::clone(&gateway)) => {}
        () = process.watch(&gateway.cluster) => {}
        () = sweeper::run(&gateway) => {}
        () = expiry::run(&gateway) => {}
    }
    disconnect(&gateway.cluster).await
}

async fn connect(config: Config, client: cairn_engine::Config, process: Process) -> Result<Gateway> {
    let cluster = Cluster::connect(client).await?;
    let root = FileSystem::new(&cluster, &User::root());
    hidden::create(&root).await?;
    let expiry_clock = ExpiryClock::load(&root).await?;
    Ok(Gateway {
        buckets: BucketDirectory::new(&config.directory),
        keys: KeyCache::default(),
        encryption: KnownCoverage::default(),
        content: ContentReader::default(),
        memory: Budget::new(config.request_memory_mib << 10),
        response_memory: Budget::new(config.request_memory_mib << 10),
        ledger: Default::default(),
        metrics: Metrics::default(),
        expiry_clock,
        cluster,
        root,
        config,
        process,
    })
}

async fn serve_metrics(gateway: &Arc<Gateway>, tls: Option<Tls>) -> Result<Option<ServerHandle>> {
    let Some(address) = gateway.config.http else { return Ok(None) };
    let names = AllowedHosts::new(gateway.config.http_allowed_hosts.iter().map(String::as_str));
    let started = cairn_ops::http::start(address, names, tls, gateway.clone()).await;
    started.map(Some).map_err(|error| ErrorCode::Unavailable.because(error))
}
