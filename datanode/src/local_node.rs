//! What a datanode tells the leader about itself, and does with its answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::net::Network;
use cairn_proto::Result;
use cairn_proto::control::{
    DiskSpace, Heartbeat, HeartbeatAck, Inventory, Order, OrderResult, Register, Registered,
};
use tokio::sync::{Semaphore, watch};

use crate::auth::Authorizer;
use crate::metrics::Metrics;
use crate::namenode_session::{LeaderLink, LocalNode};
use crate::orders::Executor;
use crate::store::{PendingReports, Store};

/// Time limit for the disks to report their free space for a heartbeat.
const STATFS_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a registration.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A datanode's session with the leader, with what it needs from the rest of the datanode.
#[derive(Clone)]
pub struct NamenodeSession {
    /// The replicas.
    pub store: Arc<Store>,
    /// This datanode's number, set at the registration; 0 until then.
    pub node: Arc<AtomicU32>,
    /// Counters, which also record whether the session is registered.
    pub counters: Arc<Metrics>,
    /// Executes orders.
    pub executor: Executor,
    /// Receives the keys of capabilities.
    pub trust: Arc<Authorizer>,
    /// Network on which the namenodes are reached.
    pub network: Arc<dyn Network>,
    /// Addresses of all namenodes.
    pub namenodes: Vec<String>,
    /// Address of the data plane for clients and other datanodes.
    pub advertise: String,
    /// Failure domain.
    pub rack: String,
    /// Name of the machine.
    pub host: String,
    /// One permit, held by the task that measures the free space of the disks.
    pub measuring: Arc<Semaphore>,
}

impl NamenodeSession {
    /// Keeps a session with the current leader until `shutdown`. Returns only errors that no retry can fix.
    pub async fn run(&self, shutdown: watch::Receiver<bool>) -> Result<()> {
        LeaderLink::new(Arc::new(self.clone()), self.network.clone(), self.namenodes.clone())
            .run(shutdown)
            .await
    }
}

impl LocalNode for Arc<NamenodeSession> {
    async fn describe(&self) -> Register {
        // The results of moves may have been lost with the last stream or the last leader.
        self.store.refresh_class_digest();

        Register {
            uuid: self.store.uuid(),
            cluster_id: self.store.cluster_id().unwrap_or_default(),
            address: self.advertise.clone(),
            rack: self.rack.clone(),
            host: self.host.clone(),
            space: Some(measure(self.store.clone(), &self.measuring, REGISTRATION_TIMEOUT).await),
            file_systems: self.store.file_systems(),
            version: cairn_proto::version::VERSION.into(),
            new_directories: if self.node.load(Ordering::Relaxed) == 0 {
                self.store.new_directories().to_vec()
            } else {
                Vec::new()
            },
            probes: self.executor.probes(),
            class_digest: self.store.class_digest(),
            ..Register::default()
        }
    }

    fn join(&self, registered: &Registered) -> Result<impl Send> {
        self.store.adopt_cluster(&registered.cluster_id)?;
        self.store.adopt_incarnation(registered.incarnation)?;

        // Only at the first registration: later, a chain may be about to write to an empty directory.
        if registered.require_encryption && self.node.load(Ordering::Relaxed) == 0 {
            self.store.refuse_new_plain_directories();
        }

        // Before the number: a registered datanode can receive requests for chunks.
        if let Some(keys) = &registered.keys {
            self.trust.set_keys(&registered.cluster_id, keys);
        }
        self.node.store(registered.node, Ordering::Relaxed);
        Ok(self.counters.set_registered())
    }

    async fn heartbeat(&self) -> Heartbeat {
        let space = Some(measure(self.store.clone(), &self.measuring, STATFS_TIMEOUT).await);
        let mut traffic = self.counters.traffic();
        traffic.bytes_written += self.store.bytes_copied();
        Heartbeat {
            certificate: self.trust.tls().map(|tls| cairn_proto::fs::CertificateEnds {
                own_ns: tls.not_after_ns(),
                authority_ns: tls.authority_not_after_ns(),
            }),
            space,
            scrub: self.executor.scrub_info(),
            failed: self.store.failed_directories(),
            draining: self.store.draining(),
            traffic: Some(traffic),
            transfers: self.executor.transfers(),
            class_digest: self.store.class_digest(),
            disks: self.store.disks(),
            file_systems: self.store.file_systems(),
        }
    }

    fn acknowledged(&self, cluster_id: &str, ack: &HeartbeatAck) {
        self.store.set_leaving(ack.leaving);
        if let Some(keys) = &ack.keys {
            self.trust.set_keys(cluster_id, keys);
        }
    }

    async fn execute(self, order: Order) -> OrderResult {
        self.executor.clone().execute(order).await
    }

    fn replicas(&self, first: u64, limit: usize) -> Inventory {
        self.store.inventory_page(first, limit)
    }

    fn reports(&self) -> &PendingReports {
        self.store.reports()
    }
}

/// Returns the space of the disks, or the last known values if a disk does not answer in time: a disk that
/// stalls must not make the whole datanode look dead, and one that hangs has no room for anything. At most
/// one request waits for such a disk.
async fn measure(store: Arc<Store>, measuring: &Arc<Semaphore>, timeout: Duration) -> DiskSpace {
    let Ok(permit) = measuring.clone().try_acquire_owned() else { return store.last_space() };
    let (disk, measured) = (store.disk().clone(), store.clone());
    let space = run_blocking(&disk, move || {
        let space = measured.space();
        drop(permit);
        space
    });
    match tokio::time::timeout(timeout, space).await {
        Ok(Ok(space)) => space,
        _ => store.last_space(),
    }
}

#[cfg(test)]
mod tests {
    use crate::store::StoreConfig;

    use super::*;

    #[tokio::test]
    async fn a_slow_disk_keeps_its_last_free_space_and_a_hung_disk_has_none() {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig { dirs: vec![dir.path().to_owned()], ..StoreConfig::default() };
        let store = Arc::new(Store::open(&config).unwrap());
        let measuring = Arc::new(Semaphore::new(1));
        let before = measure(store.clone(), &measuring, REGISTRATION_TIMEOUT).await;
        assert!(before.available > 0);
        let _permit = measuring.clone().try_acquire_owned().unwrap();
        let again = measure(store.clone(), &measuring, STATFS_TIMEOUT).await;
        assert_eq!((again.capacity, again.available), (before.capacity, before.available));
        let disks = store.disks();
        assert_eq!(
            (disks.len(), disks[0].capacity, disks[0].available),
            (1, before.capacity, before.available)
        );
        let _hung = store.hang(0);
        assert_eq!(store.disks(), []);
        let hung = measure(store.clone(), &measuring, STATFS_TIMEOUT).await;
        assert_eq!((hung.capacity, hung.available, hung.failed_dirs), (0, 0, 1));
    }
}
