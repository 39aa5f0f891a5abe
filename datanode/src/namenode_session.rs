//! A datanode's session with the leader: a stream that carries reports to the leader and orders back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::net::{Connector, Network};
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::{
    CorruptReplica, DatanodeMessage, DiskSpace, GetLeaderRequest, Heartbeat, NamenodeMessage, Order,
    OrderResult, Register, Registered, datanode_message, namenode_message, order,
};
use cairn_proto::error::RetryAction;
use cairn_proto::limits::{HEARTBEAT_MS, MAX_MESSAGE};
use cairn_proto::{Error, ErrorCode, Result};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::auth::Authorizer;
use crate::metrics::Metrics;
use crate::orders::Executor;
use crate::store::Store;

/// Delay between attempts to find the leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delay after a rejection that will not be lifted at once.
const RETRY_REFUSED: Duration = Duration::from_secs(1);
/// Time limit for a single request to a namenode.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for the disks to report their free space.
const STATFS_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for the leader to register a datanode, which has to be committed to the log.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a message from the leader, which acknowledges every heartbeat, after which the session ends.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);
/// Minimum time between a heartbeat and one that reports the free space after an order.
const MIN_SPACE_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between full reports.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of replicas in a page of the inventory.
const INVENTORY_PAGE: usize = 10_000;
/// Maximum number of messages queued for the stream.
const MAX_QUEUED_MESSAGES: usize = 64;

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

/// How one session ended.
enum SessionEnd {
    /// The namenode named another address as the leader's.
    Moved(String),
    /// The stream broke, or there was no leader.
    Lost(Error),
    /// The leader rejects this datanode for now.
    Refused(Error),
    /// This datanode must stop.
    Final(Error),
    /// The process stops.
    Shutdown,
}

impl NamenodeSession {
    /// Keeps a session with the current leader until `shutdown`. Returns only errors that no retry can fix.
    pub async fn run(&self, mut shutdown: watch::Receiver<bool>) -> Result<()> {
        let mut hint = String::new();
        let mut last_error = String::new();
        loop {
            let end = tokio::select! {
                end = self.run_once(std::mem::take(&mut hint), shutdown.clone()) => end,
                _ = stopped(&mut shutdown) => return Ok(()),
            };
            let delay = match end {
                SessionEnd::Shutdown => return Ok(()),
                SessionEnd::Final(error) => return Err(error),
                SessionEnd::Moved(address) => {
                    hint = address;
                    RETRY_DELAY
                }
                SessionEnd::Lost(error) => {
                    // Log each cause once, not five times a second.
                    if last_error != error.to_string() {
                        last_error = error.to_string();
                        tracing::warn!(%error, "cannot register with the leader; retrying");
                    }
                    RETRY_DELAY
                }
                SessionEnd::Refused(error) => {
                    tracing::error!(%error, "the namenode rejects this datanode; retrying");
                    RETRY_REFUSED
                }
            };
            tokio::select! {
                _ = tokio::time::sleep(delay) => {}
                _ = stopped(&mut shutdown) => return Ok(()),
            }
        }
    }

    async fn run_once(&self, hint: String, shutdown: watch::Receiver<bool>) -> SessionEnd {
        let leader =
            if hint.is_empty() { find_leader(&self.network, &self.namenodes).await } else { Ok(hint) };
        let opened = match leader {
            Ok(leader) => self.open(&leader).await.map(|opened| (leader, opened)),
            Err(error) => Err(error),
        };
        let (leader, (outbox, mut inbox)) = match opened {
            Ok(opened) => opened,
            Err(error) => return SessionEnd::Lost(error),
        };
        match self.register(&mut inbox).await {
            Ok(registered) => {
                let (node, cluster) = (registered.node, &registered.cluster_id);
                tracing::info!(node, %cluster, %leader, "registered with the leader");
                let stream = Stream {
                    session: self,
                    outbox,
                    heartbeat_ms: registered.heartbeat_ms,
                    cluster_id: registered.cluster_id,
                };
                let _registered = self.counters.set_registered();
                stream.run(inbox, shutdown).await
            }
            Err(end) => end,
        }
    }

    /// Opens the stream and sends the registration.
    async fn open(
        &self,
        leader: &str,
    ) -> Result<(mpsc::Sender<DatanodeMessage>, Streaming<NamenodeMessage>)> {
        let lost = |error: &dyn std::fmt::Display| {
            ErrorCode::Unavailable.because(format!("namenode {leader}: {error}"))
        };
        let mut client = connect(&self.network, leader).await?;
        let (outbox, queue) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let space = measure(self.store().clone(), &self.measuring, REGISTRATION_TIMEOUT).await;
        let register = Register {
            uuid: self.store().uuid(),
            cluster_id: self.store().cluster_id().unwrap_or_default(),
            address: self.advertise.clone(),
            rack: self.rack.clone(),
            host: self.host.clone(),
            space: Some(space),
            file_systems: self.store().file_systems(),
            version: cairn_proto::version::VERSION.into(),
        };
        outbox
            .send(message(datanode_message::Kind::Register(register)))
            .await
            .map_err(|error| lost(&error))?;
        let stream = timeout(REGISTRATION_TIMEOUT, client.datanode_stream(ReceiverStream::new(queue)))
            .await
            .map_err(|error| lost(&error))?
            .map_err(|status| lost(&status.message()))?;
        Ok((outbox, stream.into_inner()))
    }

    async fn register(&self, inbox: &mut Streaming<NamenodeMessage>) -> Result<Registered, SessionEnd> {
        let lost = |detail: String| SessionEnd::Lost(ErrorCode::Unavailable.because(detail));
        let first = timeout(REGISTRATION_TIMEOUT, inbox.message())
            .await
            .map_err(|_| lost("registration is not answered".into()))?
            .map_err(|status| lost(status.message().to_owned()))?
            .ok_or_else(|| lost("the namenode ended the stream".into()))?;
        match first.kind {
            Some(namenode_message::Kind::Registered(registered)) => {
                let adopted = self.store().adopt_cluster(&registered.cluster_id);
                match adopted.and_then(|()| self.store().adopt_incarnation(registered.incarnation)) {
                    Ok(()) => {}
                    Err(error) if error.code == ErrorCode::WrongCluster => {
                        return Err(SessionEnd::Final(error));
                    }
                    Err(error) => return Err(SessionEnd::Refused(error)),
                }
                // Before the number: a registered datanode can receive requests for chunks.
                if let Some(keys) = &registered.keys {
                    self.trust.set_keys(&registered.cluster_id, keys);
                }
                self.node.store(registered.node, Ordering::Relaxed);
                Ok(registered)
            }
            Some(namenode_message::Kind::Refused(refused)) => {
                Err(rejection(refused.into(), first.leader_address))
            }
            _ => Err(lost("the namenode answered the registration with something else".into())),
        }
    }

    fn store(&self) -> &Arc<Store> {
        &self.store
    }
}

/// Returns how a session ends that the namenode has rejected with `error`.
fn rejection(error: Error, leader_address: String) -> SessionEnd {
    match error.code.reaction() {
        RetryAction::Stop => SessionEnd::Final(error),
        _ if error.code == ErrorCode::NotLeader && !leader_address.is_empty() => {
            SessionEnd::Moved(leader_address)
        }
        RetryAction::Retry | RetryAction::Redirect => SessionEnd::Lost(error),
        RetryAction::Fail => SessionEnd::Refused(error),
    }
}

/// Orders under way, each with the chunk that it makes a replica of.
type Orders = JoinSet<(Option<u64>, OrderResult)>;

/// One registered stream.
struct Stream<'a> {
    session: &'a NamenodeSession,
    outbox: mpsc::Sender<DatanodeMessage>,
    heartbeat_ms: u32,
    cluster_id: String,
}

impl Stream<'_> {
    async fn run(
        &self,
        mut inbox: Streaming<NamenodeMessage>,
        mut shutdown: watch::Receiver<bool>,
    ) -> SessionEnd {
        let store = self.session.store();
        let interval_ms =
            if self.heartbeat_ms == 0 { HEARTBEAT_MS } else { u64::from(self.heartbeat_ms).max(50) };
        let mut heartbeat = interval(Duration::from_millis(interval_ms));
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut inventory = interval(INVENTORY_INTERVAL);
        // Order results are sent from this loop, as the pages of the inventory are: a page that was made
        // before an order was executed can never follow the order's result and undo it. Dropping the set with
        // the stream aborts orders that only wait; those that run go on to their end.
        let mut orders = Orders::new();
        let (mut last_message, mut last_heartbeat) = (Instant::now(), Instant::now());
        loop {
            let sent = tokio::select! {
                _ = stopped(&mut shutdown) => return SessionEnd::Shutdown,
                message = inbox.message() => {
                    last_message = Instant::now();
                    match message {
                        Ok(Some(message)) => self.handle(message, &mut orders).await,
                        Ok(None) => Err(SessionEnd::Lost(ErrorCode::Unavailable.because("the namenode ended the stream"))),
                        Err(status) => Err(SessionEnd::Lost(ErrorCode::Unavailable.because(status.message()))),
                    }
                }
                _ = heartbeat.tick() => {
                    if last_message.elapsed() > ACK_TIMEOUT.max(Duration::from_millis(interval_ms) * 3) {
                        return SessionEnd::Lost(ErrorCode::Timeout.because("the namenode is silent"));
                    }
                    last_heartbeat = Instant::now();
                    let space = Some(measure(store.clone(), &self.session.measuring, STATFS_TIMEOUT).await);
                    let scrub = self.session.executor.scrub_info();
                    let failed = store.failed_directories();
                    let mut traffic = self.session.counters.traffic();
                    traffic.bytes_written += store.bytes_copied();
                    let heartbeat = Heartbeat {
                        space,
                        scrub,
                        failed,
                        draining: store.draining(),
                        traffic: Some(traffic),
                        file_systems: store.file_systems(),
                    };
                    self.send(datanode_message::Kind::Heartbeat(heartbeat)).await
                }
                _ = inventory.tick() => self.send_full_report().await,
                () = store.reports().wait() => self.send_changes().await,
                Some(done) = orders.join_next(), if !orders.is_empty() => match done {
                    Ok((chunk, result)) => {
                        if last_heartbeat.elapsed() >= MIN_SPACE_REPORT_INTERVAL {
                            // Writes may be waiting for space that a deletion has freed.
                            heartbeat.reset_immediately();
                        }
                        self.send_result(chunk, result).await
                    }
                    // The leader plans a panicked order again after its time limit, a deletion when this
                    // stream ends.
                    Err(_) => Ok(()),
                },
            };
            if let Err(end) = sent {
                return end;
            }
        }
    }

    async fn handle(&self, message: NamenodeMessage, orders: &mut Orders) -> Result<(), SessionEnd> {
        match message.kind {
            Some(namenode_message::Kind::Order(order)) => self.order(order, orders).await,
            Some(namenode_message::Kind::Refused(refused)) => {
                Err(rejection(refused.into(), message.leader_address))
            }
            Some(namenode_message::Kind::Ack(ack)) => {
                self.session.store().set_leaving(ack.leaving);
                if let Some(keys) = &ack.keys {
                    self.session.trust.set_keys(&self.cluster_id, keys);
                }
                Ok(())
            }
            Some(namenode_message::Kind::Registered(_)) | None => Ok(()),
        }
    }

    async fn order(&self, order: Order, orders: &mut Orders) -> Result<(), SessionEnd> {
        if matches!(order.kind, Some(order::Kind::Inventory(_))) {
            self.send_inventory().await?;
        }
        let executor = self.session.executor.clone();
        let copied = copied_chunk(&order);
        orders.spawn(async move { (copied, executor.execute(order).await) });
        Ok(())
    }

    /// The leader counts on a copy from this result on. Damage found since the copy was made may have been
    /// reported before the result, and is reported again after it.
    async fn send_result(&self, copied: Option<u64>, result: OrderResult) -> Result<(), SessionEnd> {
        let copied = copied.filter(|_| result.error.is_none());
        self.send(datanode_message::Kind::OrderResult(result)).await?;
        if let Some(chunk) = copied {
            self.session.store().reports().repeat_bad(chunk);
        }
        Ok(())
    }

    async fn send(&self, kind: datanode_message::Kind) -> Result<(), SessionEnd> {
        let lost = || SessionEnd::Lost(ErrorCode::Unavailable.because("the stream to the namenode is stuck"));
        match timeout(ACK_TIMEOUT, self.outbox.send(message(kind))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(lost()),
        }
    }

    /// Sends all bad replicas and a full report, also for a leader that has lost a part of them.
    async fn send_full_report(&self) -> Result<(), SessionEnd> {
        self.send_bad(self.session.store().reports().all_bad()).await?;
        self.send_inventory().await
    }

    async fn send_inventory(&self) -> Result<(), SessionEnd> {
        let mut first = 0;
        loop {
            let page = self.session.store().inventory_page(first, INVENTORY_PAGE);
            first = page.next;
            self.send(datanode_message::Kind::Inventory(page)).await?;
            if first == 0 {
                return Ok(());
            }
        }
    }

    async fn send_changes(&self) -> Result<(), SessionEnd> {
        let store = self.session.store();
        let report = store.reports().take();
        self.send_bad(report.bad).await?;
        if report.full || report.changed.len() > 100 {
            return self.send_inventory().await;
        }
        for chunk in report.changed {
            self.send(datanode_message::Kind::Inventory(store.inventory_of(chunk))).await?;
        }
        Ok(())
    }

    async fn send_bad(&self, bad: std::collections::BTreeMap<u64, String>) -> Result<(), SessionEnd> {
        for (chunk, reason) in bad {
            self.send(datanode_message::Kind::CorruptReplica(CorruptReplica { chunk, reason })).await?;
        }
        Ok(())
    }
}

/// Returns the chunk that an order makes a replica of.
fn copied_chunk(order: &Order) -> Option<u64> {
    match &order.kind {
        Some(order::Kind::Copy(copy)) => Some(copy.chunk),
        Some(order::Kind::Gather(gather)) => Some(gather.chunk),
        _ => None,
    }
}

fn message(kind: datanode_message::Kind) -> DatanodeMessage {
    DatanodeMessage { kind: Some(kind) }
}

/// Resolves when the process is to stop, also when the sender of that signal is dropped.
pub(crate) async fn stopped(shutdown: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone: that is a stop, too.
    let _ = shutdown.wait_for(|&stop| stop).await;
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

async fn connect(network: &Arc<dyn Network>, address: &str) -> Result<NamenodeClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| ErrorCode::Invalid.because(format!("namenode address {address}: {error}")))?
        .connect_timeout(RPC_TIMEOUT)
        .http2_keep_alive_interval(RPC_TIMEOUT)
        .keep_alive_timeout(RPC_TIMEOUT * 2)
        .keep_alive_while_idle(true);
    let channel = endpoint
        .connect_with_connector(Connector(network.clone()))
        .await
        .map_err(|error| ErrorCode::Unavailable.because(format!("namenode {address}: {error}")))?;
    Ok(NamenodeClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
}

/// Sends a request to all namenodes at once; the reply of the newest group with the highest term counts.
async fn find_leader(network: &Arc<dyn Network>, namenodes: &[String]) -> Result<String> {
    let mut requests = JoinSet::new();
    for address in namenodes {
        let (address, network) = (address.clone(), network.clone());
        requests.spawn(async move {
            let request = async {
                let mut client = connect(&network, &address).await?;
                let reply = client.get_leader(GetLeaderRequest {}).await;
                reply.map(|reply| reply.into_inner()).map_err(|status| {
                    ErrorCode::Unavailable.because(format!("namenode {address}: {}", status.message()))
                })
            };
            timeout(RPC_TIMEOUT, request)
                .await
                .unwrap_or_else(|_| Err(ErrorCode::Timeout.because(format!("namenode {address}"))))
        });
    }
    let mut best: Option<((u64, u64), String)> = None;
    let mut failure = ErrorCode::NoLeader.because("namenodes");
    while let Some(reply) = requests.join_next().await {
        match reply {
            Ok(Ok(reply)) if !reply.leader_address.is_empty() => {
                let rank = (reply.incarnation, reply.term);
                if best.as_ref().is_none_or(|(highest, _)| *highest < rank) {
                    best = Some((rank, reply.leader_address));
                }
            }
            Ok(Ok(_)) => {}
            Ok(Err(error)) => failure = error,
            Err(error) => failure = ErrorCode::Io.because(error.to_string()),
        }
    }
    best.map(|(_, address)| address).ok_or(failure)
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
        let _hung = store.hang(0);
        let hung = measure(store.clone(), &measuring, STATFS_TIMEOUT).await;
        assert_eq!((hung.capacity, hung.available, hung.failed_dirs), (0, 0, 1));
    }
}
