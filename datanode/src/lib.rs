//! A CairnFS datanode: keeps replicas of chunks on disk, receives appends through chains of datanodes, serves
//! verified reads, and executes the leader's orders.
//!
//! Start at [`run`]. [`store`] is the only module that touches files; [`server`] and the modules behind it
//! are the data plane, with threads for chains and disks; [`namenode_session`] is the control plane, on the
//! runtime.

pub mod auth;
mod chain;
mod chain_heartbeat;
mod chain_open;
mod chain_progress;
mod chain_rules;
mod config;
mod connection;
mod connection_limit;
mod copy;
mod downlink;
mod drain;
pub mod erasure;
mod gather;
mod head_readers;
mod http_status;
mod inventory;
pub mod limits;
pub mod local_node;
pub mod metrics;
pub mod namenode_session;
pub mod orders;
mod peer;
mod peer_pool;
pub mod platform;
mod probe;
mod rate_limit;
pub mod scrub;
pub mod server;
pub mod server_state;
mod short_circuit;
pub mod socket;
pub mod store;
mod stripe;
mod sync_queue;
pub mod tcp;
#[cfg(test)]
mod tests;
mod uplink;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cairn_host::timer::next_tick;
use cairn_host::tls::peer::Kind;
use cairn_host::tls::{self, Tls};
use cairn_host::{Env, rlimit, sd_notify};
use cairn_ops::http::{self, AllowedHosts};
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

pub use config::{ClassLabel, Config};

use auth::Authorizer;
use drain::Drainer;
use http_status::HttpStatus;
use limits::ConnectionLimits;
use local_node::NamenodeSession;
use namenode_session::stopped;
use orders::{Executor, NetworkCopier};
use scrub::Scrubber;
use server::Server;
use short_circuit::ShortCircuitServer;
use store::Store;

/// Time that a stop gives connections to finish.
const CONNECTION_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a stop gives threads that use the disks: longer than it takes to detect a disk that hangs.
const DISK_CLOSE_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between attempts to verify replicas that an unclean stop left unchecked, and to remove duplicate
/// replicas.
pub const CHECK_AGAIN: Duration = Duration::from_secs(30);
/// Interval at which the disks are checked for hangs.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the wait for the next check tests whether the datanode stops.
const CHECK_STOP: Duration = Duration::from_millis(100);

/// Runs a datanode until `shutdown` turns true, or until there is a reason that it must not run: wrong
/// settings, directories of another cluster, an address in use. Namenodes need not be up.
pub fn run(config: Config, shutdown: watch::Receiver<bool>) -> BoxFuture<'static, Result<()>> {
    Box::pin(serve(config, shutdown))
}

async fn serve(config: Config, mut shutdown: watch::Receiver<bool>) -> Result<()> {
    config.check()?;
    let tls = certificate(&config)?;
    rlimit::raise_limit();
    // The port first: a second start of the same datanode fails here before it waits for the directories.
    let listener = server::bind(config.listen)?;
    let store_config = config.store();
    let store = spawn_blocking(move || Store::open(&store_config))
        .await
        .map_err(|error| ErrorCode::Io.because(format!("opening the store: {error}")))??;
    let store = Arc::new(store);
    store.set_draining(&config.drain);
    let trust = Arc::new(Authorizer::new(tls.clone()));
    let settings = ConnectionLimits { trust: trust.clone(), ..config.settings() };
    let server = Server::start(listener, store.clone(), settings)?;
    let short_circuit = if config.short_circuit { open_short_circuit(&server) } else { None };
    let advertise = config.advertised(server.local_addr());
    let drainer = match config.drain.is_empty() {
        true => None,
        false => {
            let node = server.shared().node_handle().clone();
            Some(Drainer::start(store.clone(), node, config.drain_mib_per_second.saturating_mul(1 << 20))?)
        }
    };
    let scrubber = Arc::new(Scrubber::start(store.clone(), config.scrub())?);
    let executor = Executor::new(
        store.clone(),
        Arc::new(NetworkCopier(server.shared().settings.clone())),
        config.max_concurrent_copies,
    )
    .with_scrubber(&scrubber)
    .with_probes(&server.shared().settings);
    let session = NamenodeSession {
        store: store.clone(),
        node: server.shared().node_handle().clone(),
        counters: server.shared().counters.clone(),
        executor: executor.clone(),
        trust,
        network: Env::secured(tls.clone()).network,
        namenodes: config.namenodes.clone(),
        advertise: advertise.clone(),
        rack: config.rack.clone(),
        host: config.host_name(),
        measuring: Arc::new(Semaphore::new(1)),
    };
    let _http = match config.http {
        Some(address) => {
            let names = config.http_allowed_hosts.iter().chain([&advertise]).map(String::as_str);
            let status = HttpStatus { shared: server.shared().clone(), scrubber: scrubber.clone() };
            let serving = http::start(address, AllowedHosts::new(names), tls, Arc::new(status)).await;
            Some(serving.map_err(|error| ErrorCode::Unavailable.because(error))?)
        }
        None => None,
    };
    tracing::info!(
        listen = %server.local_addr(), %advertise, uuid = store.uuid(), replicas = store.space().replicas,
        "datanode ready"
    );
    sd_notify::ready();
    let monitored = store.clone();
    let stopping = Arc::new(AtomicBool::new(false));
    let checker = {
        let (store, stopping) = (store.clone(), stopping.clone());
        spawn_blocking(move || check_replicas(&store, &|| stopping.load(Ordering::Acquire)))
    };
    let ended = tokio::select! {
        ended = session.run(shutdown.clone()) => ended,
        () = stopped(&mut shutdown) => Ok(()),
        never = monitor_disks(&store) => match never {},
    };
    stopping.store(true, Ordering::Release);
    executor.stop();
    let stop = async {
        let background = async {
            let scrubbing = spawn_blocking(move || scrubber.stop());
            let draining = spawn_blocking(move || drop(drainer));
            // A check that panicked has left its replica unchecked, which the close respects.
            let _ = tokio::join!(checker, scrubbing, draining);
        };
        with_close_timeout(background).await;
        let closing = spawn_blocking(move || {
            drop(short_circuit);
            server.stop(CONNECTION_CLOSE_TIMEOUT);
            store.close();
        });
        with_close_timeout(closing).await;
    };
    // Disks that hang during the stop are left out, and do not cost the others their marks of a clean stop.
    tokio::select! {
        () = stop => {}
        never = monitor_disks(&monitored) => match never {},
    }
    tracing::info!("datanode stopped");
    ended
}

/// Waits for a part of the stop, but not longer than [`DISK_CLOSE_TIMEOUT`]: a disk may hang.
async fn with_close_timeout(part: impl Future) {
    if timeout(DISK_CLOSE_TIMEOUT, part).await.is_err() {
        tracing::warn!(
            "a disk does not answer; stopping without it, and verifying its replicas at the next start"
        );
    }
}

/// Verifies the replicas that an unclean stop left unchecked, and removes duplicate replicas, at regular
/// intervals.
fn check_replicas(store: &Store, stop: &(dyn Fn() -> bool + Sync)) {
    let mut is_checked = store.check_further(false, stop);
    while wait_for_next_check(stop) {
        is_checked = store.check_further(is_checked, stop);
    }
}

/// Waits until it is time to check again; false if the datanode stops before.
fn wait_for_next_check(stop: &dyn Fn() -> bool) -> bool {
    let next = Instant::now() + CHECK_AGAIN;
    while Instant::now() < next {
        if stop() {
            return false;
        }
        std::thread::sleep(CHECK_STOP);
    }
    true
}

/// Checks at regular intervals whether all disks answer.
async fn monitor_disks(store: &Store) -> ! {
    loop {
        next_tick(DISK_CHECK_INTERVAL).await;
        store.check_disks();
    }
}

/// Opens the socket for short-circuit reads. Without it, clients on this host read through the datanode,
/// which is slower.
fn open_short_circuit(server: &Server) -> Option<ShortCircuitServer> {
    match ShortCircuitServer::open(server.shared().store.first_directory()?.path(), server.shared()) {
        Ok(short_circuit) => Some(short_circuit),
        Err(error) => {
            tracing::warn!(%error, "short-circuit reads disabled: cannot open the socket");
            None
        }
    }
}

/// This datanode's certificate, if TLS is on.
fn certificate(config: &Config) -> Result<Option<Tls>> {
    let Some(dir) = &config.tls else {
        tls::warn_insecure();
        return Ok(None);
    };
    let tls = Tls::load(dir).map_err(|error| ErrorCode::Invalid.because(error.to_string()))?;
    let own = tls.own();
    if !matches!(&own.kind, Kind::Node(roles) if roles.datanode) {
        let detail = format!("{}: the certificate of {own} is not a datanode's", dir.display());
        return Err(ErrorCode::Invalid.because(detail));
    }
    Ok(Some(tls))
}
