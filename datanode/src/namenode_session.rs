//! A datanode's session with the leader: a stream that carries reports to the leader and orders back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_host::net::{CONNECT_TIMEOUT, FIRST_REPLY_TIMEOUT, Network, grpc};
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::{
    CorruptReplica, DatanodeMessage, GetLeaderReply, GetLeaderRequest, Heartbeat, HeartbeatAck, Inventory,
    InventoryOutdated, NamenodeMessage, Order, OrderResult, Register, Registered, SendInventory,
    datanode_message, namenode_message, order,
};
use cairn_proto::error::RetryAction;
use cairn_proto::limits::{HEARTBEAT_MS, MAX_MESSAGE};
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, interval_at, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::inventory;
use crate::store::PendingReports;

/// Delay between attempts to find the leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delay after a rejection that will not be lifted at once.
const RETRY_REFUSED: Duration = Duration::from_secs(1);
/// Time for a namenode to answer if another one has.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// Time by which the attempts of one datanode follow those of the last, in milliseconds: all at once would keep the namenodes
/// from electing a leader.
const STAGGER_MS: u64 = 2;
/// Maximum number of datanodes that follow each other so.
const MAX_STAGGERED: u32 = 2_000;
/// Time limit for the leader to register a datanode, which has to be committed to the log.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a message from the leader, which acknowledges every heartbeat, after which the session ends.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);
/// Minimum time between a heartbeat and one that reports the free space after an order.
const MIN_SPACE_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which the leader is asked for the members of the group.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between full reports.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of replicas in a page that is sent unasked.
const INVENTORY_PAGE: usize = 10_000;
/// Maximum number of messages queued for the stream.
const MAX_QUEUED_MESSAGES: usize = 64;

/// A datanode as its session sees it.
pub trait LocalNode: Clone + Send + Sync + 'static {
    /// Describes it for a registration.
    fn describe(&self) -> impl Future<Output = Register> + Send;
    /// Takes the leader's answer to the registration. Returns what is held for as long as the stream lasts.
    fn join(&self, registered: &Registered) -> Result<impl Send>;
    /// Returns its present state.
    fn heartbeat(&self) -> impl Future<Output = Heartbeat> + Send;
    /// Takes the answer to a heartbeat.
    fn acknowledged(&self, cluster_id: &str, ack: &HeartbeatAck);
    /// Carries out an order.
    fn execute(self, order: Order) -> impl Future<Output = OrderResult> + Send;
    /// Returns up to `limit` replicas from the chunk `first` on.
    fn replicas(&self, first: u64, limit: usize) -> Inventory;
    /// Returns the findings that wait to be reported.
    fn reports(&self) -> &PendingReports;
}

/// Keeps a datanode registered with whichever namenode leads.
pub struct LeaderLink<N> {
    node: N,
    network: Arc<dyn Network>,
    /// The configured addresses of namenodes.
    namenodes: Vec<String>,
    /// The last answer that has named the members of the group.
    learned: Mutex<GetLeaderReply>,
    /// Time that it adds to each delay before it looks for the leader, in milliseconds.
    stagger_ms: AtomicU64,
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

impl<N: LocalNode> LeaderLink<N> {
    /// Creates a link that does nothing until it runs.
    pub fn new(node: N, network: Arc<dyn Network>, namenodes: Vec<String>) -> LeaderLink<N> {
        LeaderLink { node, network, namenodes, learned: Mutex::default(), stagger_ms: AtomicU64::new(0) }
    }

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
                _ = tokio::time::sleep(delay + Duration::from_millis(self.stagger_ms.load(Ordering::Relaxed))) => {}
                _ = stopped(&mut shutdown) => return Ok(()),
            }
        }
    }

    async fn run_once(&self, hint: String, shutdown: watch::Receiver<bool>) -> SessionEnd {
        let leader = if hint.is_empty() { self.find_leader().await } else { Ok(hint) };
        let begun = Instant::now();
        let opened = match leader {
            Ok(leader) => self.open(&leader).await.map(|opened| (leader, opened)),
            Err(error) => Err(error),
        };
        let (leader, (client, outbox, mut inbox)) = match opened {
            Ok(opened) => opened,
            Err(error) => return SessionEnd::Lost(error),
        };
        // Opening takes at least two round trips.
        let ack_timeout = ACK_TIMEOUT + cairn_host::net::congestion_silence(begun.elapsed() / 2);
        let registered = match registered(&mut inbox).await {
            Ok(registered) => registered,
            Err(end) => return end,
        };
        let _joined = match self.node.join(&registered) {
            Ok(joined) => joined,
            Err(error) if error.code == ErrorCode::WrongCluster => return SessionEnd::Final(error),
            Err(error) => return SessionEnd::Refused(error),
        };
        let (node, cluster) = (registered.node, &registered.cluster_id);
        tracing::info!(node, %cluster, %leader, "registered with the leader");
        let place = node % registered.datanodes.clamp(1, MAX_STAGGERED);
        self.stagger_ms.store(u64::from(place) * STAGGER_MS, Ordering::Relaxed);
        let stream = Stream { node: &self.node, outbox, registered: &registered, ack_timeout };
        tokio::select! {
            end = stream.run(inbox, shutdown) => end,
            never = self.follow_members(client) => match never {},
        }
    }

    /// Asks the `leader` for the members now and then: when it has failed, it is too late to learn who follows it.
    async fn follow_members(&self, mut leader: NamenodeClient<Channel>) -> ! {
        loop {
            tokio::time::sleep(MEMBERS_INTERVAL).await;
            if let Ok(reply) = leader.get_leader(GetLeaderRequest {}).await {
                self.learn(reply.into_inner());
            }
        }
    }

    /// Keeps the members that a namenode names. One without a leader may know only earlier ones.
    fn learn(&self, reply: GetLeaderReply) {
        let mut learned = self.learned.lock();
        if !reply.namenodes.is_empty() && (!reply.leader_address.is_empty() || learned.namenodes.is_empty()) {
            *learned = reply;
        }
    }

    /// Asks all known namenodes at once; the reply of the newest group with the highest term counts.
    async fn find_leader(&self) -> Result<String> {
        let GetLeaderReply { cluster_id, namenodes: mut learned, .. } = self.learned.lock().clone();
        learned.retain(|address| !self.namenodes.contains(address));
        let mut requests = JoinSet::new();
        for address in self.namenodes.iter().chain(&learned) {
            // Another cluster may have taken over an address that nobody has configured, and would stop this datanode.
            let required = learned.contains(address).then(|| cluster_id.clone());
            requests.spawn(get_leader(self.network.clone(), address.clone(), required));
        }
        let rank = |reply: &GetLeaderReply| (!reply.leader_address.is_empty(), reply.incarnation, reply.term);
        let mut best: Option<GetLeaderReply> = None;
        let mut failure = ErrorCode::NoLeader.because("namenodes");
        let others_until = Instant::now() + RPC_TIMEOUT;
        loop {
            let next = match best {
                Some(_) => timeout_at(others_until, requests.join_next()).await.ok().flatten(),
                None => requests.join_next().await,
            };
            let Some(reply) = next else { break };
            match reply {
                Ok(Ok(reply)) if best.as_ref().is_none_or(|best| rank(best) < rank(&reply)) => {
                    best = Some(reply)
                }
                Ok(Ok(_)) => {}
                Ok(Err(error)) => failure = error,
                Err(error) => failure = ErrorCode::Io.because(error.to_string()),
            }
        }
        let reply = best.unwrap_or_default();
        let leader = Some(reply.leader_address.clone()).filter(|address| !address.is_empty());
        self.learn(reply);
        leader.ok_or(failure)
    }

    /// Opens the stream and sends the registration.
    async fn open(
        &self,
        leader: &str,
    ) -> Result<(NamenodeClient<Channel>, mpsc::Sender<DatanodeMessage>, Streaming<NamenodeMessage>)> {
        let lost = |error: &dyn std::fmt::Display| {
            ErrorCode::Unavailable.because(format!("namenode {leader}: {error}"))
        };
        let mut client = connect(&self.network, leader).await?;
        let (outbox, queue) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let register = Register { pages_inventory: true, ..self.node.describe().await };
        outbox
            .send(message(datanode_message::Kind::Register(register)))
            .await
            .map_err(|error| lost(&error))?;
        let stream = timeout(REGISTRATION_TIMEOUT, client.datanode_stream(ReceiverStream::new(queue)))
            .await
            .map_err(|error| lost(&error))?
            .map_err(|status| lost(&status.message()))?;
        Ok((client, outbox, stream.into_inner()))
    }
}

/// Waits for the answer to the registration.
async fn registered(inbox: &mut Streaming<NamenodeMessage>) -> Result<Registered, SessionEnd> {
    let lost = |detail: String| SessionEnd::Lost(ErrorCode::Unavailable.because(detail));
    let first = timeout(REGISTRATION_TIMEOUT, inbox.message())
        .await
        .map_err(|_| lost("registration is not answered".into()))?
        .map_err(|status| lost(status.message().to_owned()))?
        .ok_or_else(|| lost("the namenode ended the stream".into()))?;
    match first.kind {
        Some(namenode_message::Kind::Registered(registered)) => Ok(registered),
        Some(namenode_message::Kind::Refused(refused)) => {
            Err(rejection(refused.into(), first.leader_address))
        }
        _ => Err(lost("the namenode answered the registration with something else".into())),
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
struct Stream<'a, N> {
    node: &'a N,
    outbox: mpsc::Sender<DatanodeMessage>,
    registered: &'a Registered,
    ack_timeout: Duration,
}

impl<N: LocalNode> Stream<'_, N> {
    async fn run(
        &self,
        mut inbox: Streaming<NamenodeMessage>,
        mut shutdown: watch::Receiver<bool>,
    ) -> SessionEnd {
        let interval_ms = if self.registered.heartbeat_ms == 0 {
            HEARTBEAT_MS
        } else {
            u64::from(self.registered.heartbeat_ms).max(50)
        };
        let mut heartbeat = interval(Duration::from_millis(interval_ms));
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Before the first page of the inventory, by which the leader counts on all replicas that are not known to be bad.
        if let Err(end) = self.send_full_report().await {
            return end;
        }
        let mut inventory = interval_at(Instant::now() + INVENTORY_INTERVAL, INVENTORY_INTERVAL);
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
                    if last_message.elapsed() > self.ack_timeout.max(Duration::from_millis(interval_ms) * 3) {
                        return SessionEnd::Lost(ErrorCode::Timeout.because("the namenode is silent"));
                    }
                    last_heartbeat = Instant::now();
                    self.send(datanode_message::Kind::Heartbeat(self.node.heartbeat().await)).await
                }
                _ = inventory.tick() => self.send_full_report().await,
                () = self.node.reports().wait() => self.send_changes().await,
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
                self.node.acknowledged(&self.registered.cluster_id, &ack);
                Ok(())
            }
            Some(namenode_message::Kind::Registered(_)) | None => Ok(()),
        }
    }

    async fn order(&self, order: Order, orders: &mut Orders) -> Result<(), SessionEnd> {
        match order.kind {
            Some(order::Kind::Inventory(SendInventory { page: Some(page) })) => {
                let page = Some(inventory::page(page, |first, limit| self.node.replicas(first, limit)));
                return self
                    .send_result(None, OrderResult { order: order.id, page, ..OrderResult::default() })
                    .await;
            }
            Some(order::Kind::Inventory(_)) => self.send_inventory().await?,
            _ => {}
        }
        let (node, copied) = (self.node.clone(), copied_chunk(&order));
        orders.spawn(async move { (copied, node.execute(order).await) });
        Ok(())
    }

    /// The leader counts on a copy from this result on. Damage found since the copy was made may have been
    /// reported before the result, and is reported again after it.
    async fn send_result(&self, copied: Option<u64>, result: OrderResult) -> Result<(), SessionEnd> {
        let copied = copied.filter(|_| result.error.is_none());
        self.send(datanode_message::Kind::OrderResult(result)).await?;
        if let Some(chunk) = copied {
            self.node.reports().repeat_bad(chunk);
        }
        Ok(())
    }

    async fn send(&self, kind: datanode_message::Kind) -> Result<(), SessionEnd> {
        let lost = || SessionEnd::Lost(ErrorCode::Unavailable.because("the stream to the namenode is stuck"));
        match timeout(self.ack_timeout, self.outbox.send(message(kind))).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(lost()),
        }
    }

    /// Sends all bad replicas and the inventory, unless the leader calls for that: it may have lost a part of them.
    async fn send_full_report(&self) -> Result<(), SessionEnd> {
        self.send_bad(self.node.reports().all_bad()).await?;
        if self.registered.calls_for_pages { Ok(()) } else { self.send_inventory().await }
    }

    async fn send_inventory(&self) -> Result<(), SessionEnd> {
        let mut first = 0;
        loop {
            let page = self.node.replicas(first, INVENTORY_PAGE);
            first = page.next;
            self.send(datanode_message::Kind::Inventory(page)).await?;
            if first == 0 {
                return Ok(());
            }
        }
    }

    async fn send_changes(&self) -> Result<(), SessionEnd> {
        let report = self.node.reports().take();
        self.send_bad(report.bad).await?;
        if report.full || report.changed.len() > 100 {
            return match self.registered.calls_for_pages {
                true => self.send(datanode_message::Kind::InventoryOutdated(InventoryOutdated {})).await,
                false => self.send_inventory().await,
            };
        }
        for chunk in report.changed {
            let page = inventory::ending_at(self.node.replicas(chunk, 1), chunk.wrapping_add(1));
            self.send(datanode_message::Kind::Inventory(page)).await?;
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

async fn connect(network: &Arc<dyn Network>, address: &str) -> Result<NamenodeClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| ErrorCode::Invalid.because(format!("namenode address {address}: {error}")))?
        .connect_timeout(CONNECT_TIMEOUT);
    let channel = grpc::connect(network.clone(), endpoint)
        .await
        .map_err(|error| ErrorCode::Unavailable.because(format!("namenode {address}: {error}")))?;
    Ok(NamenodeClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
}

/// Asks one namenode for the leader; its answer counts only if it is of the `required` cluster.
async fn get_leader(
    network: Arc<dyn Network>,
    address: String,
    required: Option<String>,
) -> Result<GetLeaderReply> {
    let unavailable = |why: &str| ErrorCode::Unavailable.because(format!("namenode {address}: {why}"));
    let request = async {
        let mut client = connect(&network, &address).await?;
        let reply =
            client.get_leader(GetLeaderRequest {}).await.map_err(|status| unavailable(status.message()))?;
        let is_ours = |reply: &GetLeaderReply| required.as_ref().is_none_or(|id| *id == reply.cluster_id);
        Some(reply.into_inner()).filter(is_ours).ok_or_else(|| unavailable("it has left this cluster"))
    };
    timeout(FIRST_REPLY_TIMEOUT, request)
        .await
        .unwrap_or_else(|_| Err(ErrorCode::Timeout.because(format!("namenode {address}"))))
}
