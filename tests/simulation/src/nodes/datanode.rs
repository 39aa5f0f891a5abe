//! A datanode: the shipped store, data plane, namenode session and order executor on a simulated machine.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use cairn_datanode::limits::ConnectionLimits;
use cairn_datanode::local_node::NamenodeSession;
use cairn_datanode::orders::{Copier, Executor, NetworkCopier};
use cairn_datanode::server_state::ServerState;
use cairn_datanode::store::{Seal, Store, StoreConfig};
use cairn_datanode::{CHECK_AGAIN, server};
use cairn_host::disk::SharedDisk;
use cairn_host::net::Network;
use cairn_proto::control::{ComputeReplica, CopyReplica, GatherReplica, RelocateReplica};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

use super::fiber;
use super::platform::{self, SimulatedPlatform};

/// The storage classes of a datanode's [`directories`].
pub type DiskClasses = [StorageClass; 2];

/// Returns the data directories on a datanode's disk.
pub fn directories() -> Vec<PathBuf> {
    vec![PathBuf::from("/data/a"), PathBuf::from("/data/b")]
}

/// Returns the configuration of a datanode's store.
pub fn store_config(disk: SharedDisk) -> StoreConfig {
    StoreConfig { dirs: directories(), disk, ..StoreConfig::default() }
}

/// Parameters of a datanode.
pub struct Setup {
    /// Listening address.
    pub address: String,
    /// The name of the datanode's host.
    pub host: String,
    /// The rack of that host.
    pub rack: &'static str,
    /// All namenodes.
    pub namenodes: Vec<String>,
    /// Its disk.
    pub disk: SharedDisk,
    /// The classes of its directories. Without any, it reports none.
    pub classes: DiskClasses,
    /// Its network.
    pub network: Arc<dyn Network>,
    /// Delay from the start until replicas are checked that an unclean stop left.
    pub check_after: Duration,
    /// Current delay of the disk, in milliseconds.
    pub slow_ms: Arc<AtomicU64>,
}

/// Runs the datanode until `stop` is set or the datanode fails.
pub async fn run(setup: Setup, mut stop: watch::Receiver<bool>) -> Result<()> {
    let classes =
        directories().into_iter().zip(setup.classes).filter(|(_, class)| !class.is_none()).collect();
    let store = Arc::new(Store::open(&StoreConfig { classes, ..store_config(setup.disk) })?);
    let address = setup.address.parse().map_err(|_| ErrorCode::Invalid.because("address"))?;
    let listening = setup.network.bind(address).await;
    let mut listener = listening.map_err(|error| ErrorCode::Unavailable.because(error.to_string()))?;
    let platform = Arc::new(SimulatedPlatform { network: setup.network.clone(), slow_ms: setup.slow_ms });
    let shared =
        ServerState::new(store.clone(), ConnectionLimits { platform, ..ConnectionLimits::default() });
    let shared = Arc::new(shared.map_err(|error| ErrorCode::Unavailable.because(error.to_string()))?);
    let accepting = shared.clone();
    tokio::spawn(async move {
        let mut number = 0;
        while let Ok((stream, _)) = std::future::poll_fn(|cx| listener.poll_accept(cx)).await {
            number += 1;
            server::serve(platform::accepted(stream), number, &accepting);
        }
    });
    let copier = Arc::new(OnFibers(NetworkCopier(shared.settings.clone())));
    let (checked, mut stopped) = (store.clone(), stop.clone());
    tokio::spawn(async move {
        tokio::select! {
            () = tokio::time::sleep(setup.check_after) => {}
            _ = stopped.wait_for(|&stop| stop) => return,
        }
        let mut is_checked = checked.check_further(false, &|| false);
        while timeout(CHECK_AGAIN, stopped.wait_for(|&stop| stop)).await.is_err() {
            is_checked = checked.check_further(is_checked, &|| false);
        }
    });
    let session = NamenodeSession {
        trust: Arc::default(),
        store: store.clone(),
        node: shared.node_handle().clone(),
        counters: shared.counters.clone(),
        executor: Executor::new(store.clone(), copier, 2),
        network: setup.network,
        namenodes: setup.namenodes,
        advertise: setup.address,
        rack: setup.rack.into(),
        host: setup.host,
        measuring: Arc::new(Semaphore::new(1)),
    };
    let ended = tokio::select! {
        ended = session.run(stop.clone()) => ended,
        _ = stop.wait_for(|&stop| stop) => Ok(()),
    };
    store.close();
    ended
}

/// The shipped copier. With a simulated disk it starts no threads but blocks the one that polls it, which has to be a fiber.
struct OnFibers(NetworkCopier);

type Copying = BoxFuture<'static, Result<Seal>>;

fn on_fiber(copying: Copying) -> Copying {
    Box::pin(async {
        let (done, result) = oneshot::channel();
        fiber::spawn(Box::new(move || drop(done.send(fiber::block_on(copying)))));
        result.await.expect("a copy does not panic")
    })
}

impl Copier for OnFibers {
    fn copy(&self, store: Arc<Store>, order: CopyReplica, stop: Arc<AtomicBool>) -> Copying {
        on_fiber(self.0.copy(store, order, stop))
    }

    fn gather(&self, store: Arc<Store>, order: GatherReplica, stop: Arc<AtomicBool>) -> Copying {
        on_fiber(self.0.gather(store, order, stop))
    }

    fn compute(&self, store: Arc<Store>, order: ComputeReplica, stop: Arc<AtomicBool>) -> Copying {
        on_fiber(self.0.compute(store, order, stop))
    }

    fn relocate(&self, store: Arc<Store>, order: RelocateReplica, stop: Arc<AtomicBool>) -> Copying {
        on_fiber(self.0.relocate(store, order, stop))
    }
}
