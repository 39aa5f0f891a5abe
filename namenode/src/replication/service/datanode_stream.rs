//! Serves a datanode's stream: registration, reports, and answers to orders.

use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::records;
use cairn_metadata::settings::requires_encryption;
use cairn_planner::Node;
use cairn_proto::control::{
    CorruptReplica, DatanodeMessage, HeartbeatAck, Inventory, InventoryPage, NamenodeMessage, OrderResult,
    Register, Registered, datanode_message, namenode_message,
};
use cairn_proto::fs::{Event, EventKind, Liveness, RecordEvents, RegisterDatanode, mutation, outcome};
use cairn_proto::inventory::range_of;
use cairn_proto::limits::HEARTBEAT_MS;
use cairn_proto::store::Datanode;
use cairn_proto::{Error, ErrorCode, datanode_name, version};
use futures::{Stream, StreamExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;

use super::leader_probe::probe_from_leader;
use super::shared::{Shared, not_leading, unreadable};
use crate::propose::own;
use crate::replication::datanodes::inventory;
use crate::replication::datanodes::orders::OrderKind;
use crate::replication::datanodes::registry::{self, Outgoing};
use crate::replication::datanodes::replicas::BadReplicaCause;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::round::order_results;
use crate::replication::scans::reading::Records;
use crate::replication::settings::millis;

/// Time limit for a datanode's registration, and for sending it an answer or a refusal.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a registration looks whether the datanode's earlier stream has ended.
const OLD_STREAM_POLL: Duration = Duration::from_millis(20);
/// Maximum number of slices in which an ordered page is compared. The records may place many more replicas in its range than
/// it has; the rest is ordered again, so that heartbeats get through.
const SLICES_PER_PAGE: usize = 8;
/// Maximum number of new data directories of one registration that become events.
const MAX_NEW_DIRECTORIES: usize = 64;

/// A registered datanode's stream in the leader's state.
struct Registration {
    node: u32,
    stream: u64,
    generation: u64,
    /// Resolves when the leader drops the stream: a newer stream replaced it, or the leadership ended.
    replaced: oneshot::Receiver<()>,
}

/// Serves a stream until it breaks, is replaced or times out, or this namenode stops leading.
pub async fn serve<S>(shared: &Arc<Shared>, mut incoming: S, outgoing: Outgoing)
where
    S: Stream<Item = Result<DatanodeMessage, Status>> + Unpin,
{
    let mut registration = match handshake(shared, &mut incoming, &outgoing).await {
        Ok(registration) => registration,
        Err(error) => return reject(&outgoing, error).await,
    };
    let idle_timeout = shared.settings.dead_after.max(HANDSHAKE_TIMEOUT);
    let rejection = loop {
        tokio::select! {
            message = timeout(idle_timeout, incoming.next()) => {
                let Ok(Some(Ok(DatanodeMessage { kind: Some(kind) }))) = message else { break None };
                if let Err(error) = handle_message(shared, &registration, kind, &outgoing).await {
                    break Some(error);
                }
            }
            _ = &mut registration.replaced => {
                let is_leading = shared.with(Some(registration.generation), |_, _| ()).is_some();
                break (!is_leading).then(not_leading);
            }
        }
    };
    shared.with(Some(registration.generation), |leader, now_ms| {
        if is_current(leader, &registration) {
            tracing::info!(node = registration.node, "datanode disconnected");
            leader.disconnect(registration.node, now_ms);
        }
    });
    shared.wake.notify_one();
    if let Some(error) = rejection {
        reject(&outgoing, error).await;
    }
}

async fn reject(outgoing: &Outgoing, error: Error) {
    tracing::debug!(%error, "datanode rejected");
    let kind = Some(namenode_message::Kind::Refused(error.into()));
    let message = NamenodeMessage { kind, ..NamenodeMessage::default() };
    let _ = timeout(HANDSHAKE_TIMEOUT, outgoing.send(Ok(message))).await;
}

fn is_current(leader: &LeaderState, registration: &Registration) -> bool {
    let entry = leader.replicas.registry.datanodes.get(&registration.node);
    entry.and_then(|entry| entry.stream.as_ref()).is_some_and(|stream| stream.id == registration.stream)
}

async fn handshake<S>(
    shared: &Arc<Shared>,
    incoming: &mut S,
    outgoing: &Outgoing,
) -> Result<Registration, Error>
where
    S: Stream<Item = Result<DatanodeMessage, Status>> + Unpin,
{
    let first = timeout(HANDSHAKE_TIMEOUT, incoming.next()).await.map_err(|_| {
        ErrorCode::Timeout.because("registration missing: the datanode did not identify itself")
    })?;
    let Some(Ok(DatanodeMessage { kind: Some(datanode_message::Kind::Register(request)) })) = first else {
        return Err(ErrorCode::Malformed.because("the first message is not a registration"));
    };
    let (generation, incarnation, datanodes) = shared
        .with(None, |leader, _| {
            (leader.generation, leader.meta.incarnation, leader.replicas.registry.nodes.len())
        })
        .ok_or_else(not_leading)?;
    check_version(shared, generation, &request)?;
    let (node, record, cluster_id) = register(shared, generation, &request, outgoing).await?;
    record_new_directories(shared, node, &request).await?;
    let require_encryption = shared.read(records::meta)?.is_some_and(|meta| requires_encryption(&meta));
    let (heartbeat_ms, keys) = (HEARTBEAT_MS as u32, shared.capabilities.keys());
    let kind = Some(namenode_message::Kind::Registered(Registered {
        node,
        cluster_id,
        heartbeat_ms,
        keys,
        incarnation,
        calls_for_pages: true,
        datanodes: datanodes as u32,
        require_encryption,
    }));
    let message = NamenodeMessage { kind, ..NamenodeMessage::default() };
    let registration = shared
        .with(Some(generation), |leader, now_ms| {
            // Before anybody sends orders on the stream, which is empty. If sending fails, the incoming side fails as
            // well, and the registration ends there.
            let _ = outgoing.try_send(Ok(message));
            add_stream(leader, node, record, &request, outgoing, now_ms)
        })
        .ok_or_else(not_leading)?;
    tracing::info!(node, address = request.address, "datanode registered");
    shared.wake.notify_one();
    Ok(registration)
}

/// Refuses a datanode that is too old, before it is registered: so it counts as one that is down. It stops, and leaves
/// its disks as they are.
fn check_version(shared: &Arc<Shared>, generation: u64, request: &Register) -> Result<(), Error> {
    if version::is_served(&request.version) {
        return Ok(());
    }

    let name = datanode_name(&request.host, &request.address);
    let error = version::refusal(&format!("datanode {name}"), &request.version);
    let version = version::of_node(&request.version);
    let is_new = shared.with(Some(generation), |leader, _| {
        leader.replicas.registry.note_refusal(&request.address, &version)
    });
    if is_new == Some(true) {
        tracing::error!(address = request.address, "{}", error.detail);
    }
    Err(error)
}

/// Finds or creates the datanode's record.
async fn register(
    shared: &Arc<Shared>,
    generation: u64,
    request: &Register,
    outgoing: &Outgoing,
) -> Result<(u32, Datanode, String), Error> {
    let (meta, known) = shared.read(|view| {
        Ok((records::meta(view)?.unwrap_or_default(), records::datanode_by_uuid(view, &request.uuid)?))
    })?;
    if meta.cluster_id.is_empty() {
        return Err(ErrorCode::Unavailable.because("the cluster is not formed yet"));
    }
    if !request.cluster_id.is_empty() && request.cluster_id != meta.cluster_id {
        let detail =
            format!("the datanode is of cluster {}, this is {}", request.cluster_id, meta.cluster_id);
        return Err(ErrorCode::WrongCluster.because(detail));
    }
    if let Some((node, record)) = &known {
        let is_duplicate = match record.address == request.address {
            true => keeps_reporting(shared, generation, *node).await,
            false => last_heard_ms(shared, generation, *node).is_some(),
        };

        // A late registration must not count against the one with which its process has followed it.
        if outgoing.is_closed() {
            return Err(ErrorCode::Unavailable.because("the datanode has given this registration up"));
        }
        if is_duplicate {
            return Err(report_duplicate(shared, generation, *node, record, request));
        }
    }
    let space = request.space.unwrap_or_default();
    let wanted = Datanode {
        uuid: request.uuid.clone(),
        address: request.address.clone(),
        host: request.host.clone(),
        rack: request.rack.clone(),
        capacity: space.capacity,
        ..known.as_ref().map(|(_, record)| record.clone()).unwrap_or_default()
    };
    if let Some((node, record)) = known
        && record == wanted
    {
        return Ok((node, record, meta.cluster_id));
    }
    let op = mutation::Op::RegisterDatanode(RegisterDatanode {
        uuid: request.uuid.clone(),
        address: request.address.clone(),
        rack: request.rack.clone(),
        capacity: space.capacity,
        host: request.host.clone(),
    });
    match (shared.propose)(own(op)).await?.result {
        Some(outcome::Result::Datanode(registered)) => Ok((registered.node, wanted, meta.cluster_id)),
        Some(outcome::Result::Error(error)) => Err(error.into()),
        _ => Err(ErrorCode::Io.because("unexpected outcome of a registration")),
    }
}

/// Records the disks that a datanode has got, in addition to others or in their place.
async fn record_new_directories(shared: &Arc<Shared>, node: u32, request: &Register) -> Result<(), Error> {
    if request.new_directories.is_empty() {
        return Ok(());
    }
    let added = |path: &String| Event {
        kind: EventKind::DirectoryAdded.into(),
        node: node.into(),
        name: datanode_name(&request.host, &request.address).into(),
        value: path.clone(),
        ..Event::default()
    };
    let events = request.new_directories.iter().take(MAX_NEW_DIRECTORIES).map(added).collect();
    (shared.propose)(own(mutation::Op::RecordEvents(RecordEvents { events }))).await.map(drop)
}

/// Returns the time of a datanode's last message, if it is live and has a stream.
fn last_heard_ms(shared: &Arc<Shared>, generation: u64, node: u32) -> Option<u64> {
    shared.with(Some(generation), |leader, _| {
        let registry = &leader.replicas.registry;
        let entry = registry.datanodes.get(&node)?;
        entry.last_message_ms.filter(|_| entry.stream.is_some() && registry.liveness(node) == Liveness::Live)
    })?
}

/// Tells a cloned machine from a restart or a reconnect, after which the datanode's old stream ends or stays silent.
async fn keeps_reporting(shared: &Arc<Shared>, generation: u64, node: u32) -> bool {
    // Messages may have been on their way.
    let drained_ms = shared.now_ms() + HEARTBEAT_MS;
    loop {
        match last_heard_ms(shared, generation, node) {
            Some(heard_ms) if heard_ms >= drained_ms => return true,
            Some(heard_ms) if shared.now_ms() < heard_ms + 3 * HEARTBEAT_MS => {
                tokio::time::sleep(OLD_STREAM_POLL).await;
            }
            _ => return false,
        }
    }
}

/// Records a datanode whose uuid a live one has, and returns its refusal: they would displace each other for ever.
fn report_duplicate(
    shared: &Arc<Shared>,
    generation: u64,
    node: u32,
    record: &Datanode,
    request: &Register,
) -> Error {
    shared.with(Some(generation), |leader, now_ms| {
        let Some(entry) = leader.replicas.registry.datanodes.get_mut(&node) else { return };
        if entry.duplicate.as_ref().is_none_or(|(known, _)| *known != request.address) {
            tracing::error!(
                node,
                address = request.address,
                "duplicate datanode id: another live datanode has it"
            );
        }
        entry.duplicate = Some((request.address.clone(), now_ms));
    });
    ErrorCode::Exists.because(format!(
        "datanode {} is live at {}; if this is a copy of its machine or disk, start with an empty directory",
        request.uuid, record.address
    ))
}

fn add_stream(
    leader: &mut LeaderState,
    node: u32,
    record: Datanode,
    request: &Register,
    outgoing: &Outgoing,
    now_ms: u64,
) -> Registration {
    let had_copies = leader.replicas.in_flight.all().any(|copy| copy.target == node);
    leader.disconnect(node, now_ms);
    leader.replicas.failures.clear_node(node);
    leader.replicas.copy_failures.clear_node(node);
    leader.replicas.registry.class_refusals.clear_node(node);
    let (alive, replaced) = oneshot::channel();
    leader.replicas.registry.last_stream += 1;
    let stream = leader.replicas.registry.last_stream;
    let entry = leader.replicas.registry.datanodes.entry(node).or_default();
    entry.record = record;
    entry.version = version::of_node(&request.version);
    entry.last_message_ms = Some(now_ms);
    entry.space = request.space;
    entry.class_digest = request.class_digest;
    entry.probes = request.probes;
    entry.file_systems = registry::truncate_file_systems(request.file_systems.clone());
    entry.stream = Some(registry::Stream { id: stream, outgoing: outgoing.clone(), _alive: alive });
    entry.lost_ms = None;
    // It may have been refused itself, before its old stream had ended. A copy asks again.
    entry.duplicate = None;
    // A copy that was ordered on the last stream may end after the first inventory.
    let again_ms = had_copies.then_some(now_ms + millis(leader.replicas.settings.inventory_delay));
    entry.inventory.connect(again_ms);
    Registration { node, stream, generation: leader.generation, replaced }
}

/// Processes one message. An error ends the stream.
async fn handle_message(
    shared: &Arc<Shared>,
    registration: &Registration,
    kind: datanode_message::Kind,
    outgoing: &Outgoing,
) -> Result<(), Error> {
    let (leaving, feature_level) = shared
        .with(Some(registration.generation), |leader, now_ms| {
            if is_current(leader, registration)
                && let Some(entry) = leader.replicas.registry.datanodes.get_mut(&registration.node)
            {
                entry.last_message_ms = Some(now_ms);
                if let datanode_message::Kind::Heartbeat(heartbeat) = &kind {
                    entry.space = heartbeat.space.or(entry.space);
                    entry.scrub = heartbeat.scrub.or(entry.scrub);
                    entry.traffic = heartbeat.traffic;
                    entry.class_digest = heartbeat.class_digest;
                    entry.certificate = heartbeat.certificate;
                    entry.file_systems = registry::truncate_file_systems(heartbeat.file_systems.clone());
                    entry.failed = registry::truncate_failed(heartbeat.failed.clone());
                    entry.draining = registry::truncate_draining(heartbeat.draining.clone());
                    entry.disks = registry::truncate_disks(heartbeat.disks.clone());
                    leader.replicas.transfers_reported(registration.node, &heartbeat.transfers, now_ms);
                }
            }
            let node = leader.replicas.registry.nodes.get(&registration.node);
            (node.is_some_and(Node::is_leaving), leader.meta.feature_level)
        })
        .ok_or_else(not_leading)?;
    match kind {
        datanode_message::Kind::Heartbeat(_) => {
            let ack = HeartbeatAck { leaving, keys: shared.capabilities.keys(), feature_level };
            let kind = Some(namenode_message::Kind::Ack(ack));
            // If the stream is full, its messages show that the leader is alive.
            let _ = outgoing.try_send(Ok(NamenodeMessage { kind, ..NamenodeMessage::default() }));
            probe_from_leader(shared, registration.generation, registration.node);
        }
        // A replica has changed without an order.
        datanode_message::Kind::Inventory(page) => {
            reconcile(shared, registration, page, usize::MAX).await?;
        }
        datanode_message::Kind::InventoryOutdated(_) => {
            with_entry(shared, registration, |entry| entry.inventory.outdated());
            shared.wake.notify_one();
        }
        datanode_message::Kind::OrderResult(done) => order_done(shared, registration, done).await?,
        datanode_message::Kind::CorruptReplica(bad) => replica_bad(shared, registration, &bad),
        datanode_message::Kind::Register(_) => {
            return Err(ErrorCode::Malformed.because("a datanode registers once on a stream"));
        }
    }
    Ok(())
}

/// Changes the datanode's entry, unless the stream is no longer its own.
fn with_entry(
    shared: &Arc<Shared>,
    registration: &Registration,
    change: impl FnOnce(&mut registry::DatanodeEntry),
) {
    shared.with(Some(registration.generation), |leader, _| {
        if is_current(leader, registration) {
            leader.replicas.registry.datanodes.get_mut(&registration.node).map(change);
        }
    });
}

/// Compares a page of replicas with the records, in at most `slices` slices. Returns the chunk id at which it stopped, where 0 is
/// the end.
async fn reconcile(
    shared: &Arc<Shared>,
    registration: &Registration,
    mut page: Inventory,
    mut slices: usize,
) -> Result<u64, Error> {
    if page.next != 0 && page.next <= page.first {
        return Err(ErrorCode::Malformed.because("an inventory page that speaks for nothing"));
    }
    page.replicas.sort_by_key(|report| report.chunk);
    let (mut from, mut is_queued) = (page.first, true);
    loop {
        let part =
            inventory::read(shared.store.as_ref(), registration.node, &page, from).map_err(unreadable)?;
        is_queued &= shared
            .with(Some(registration.generation), |leader, now_ms| {
                leader.unknown.count(registration.node, &part);
                leader.replicas.learned_classes.listed(registration.node, &part);
                let diff = part.compare(&leader.replicas, registration.node, now_ms);
                inventory::act(&mut leader.replicas, &leader.space, registration.node, diff, now_ms)
            })
            .ok_or_else(not_leading)?;
        shared.wake.notify_one();
        (from, slices) = (part.next, slices - 1);
        if from == page.next || from == 0 || slices == 0 {
            break;
        }
        tokio::task::yield_now().await;
    }
    if !is_queued {
        with_entry(shared, registration, |entry| entry.inventory.distrust());
    }
    Ok(from)
}

/// Compares the page that a datanode has sent on order.
async fn page_done(
    shared: &Arc<Shared>,
    registration: &Registration,
    called: InventoryPage,
    done: OrderResult,
) -> Result<(), Error> {
    let Some(page) = done.page.filter(|page| inventory::answers(page, called)) else {
        return Err(ErrorCode::Malformed.because("not the page of the inventory that was ordered"));
    };
    let (node, mut differing) = (registration.node, Vec::new());
    let next = if called.digests {
        differing = inventory::differing(shared.store.as_ref(), node, &page).map_err(unreadable)?;
        shared.with(Some(registration.generation), |leader, _| {
            inventory::add_unfit(&leader.replicas, node, &page, &mut differing);
            let is_same = |chunk| differing.binary_search(&range_of(chunk)).is_err();
            leader.unknown.forget(node, (page.first, page.next), is_same);
        });
        page.next
    } else {
        reconcile(shared, registration, page, SLICES_PER_PAGE).await?
    };
    let is_awaited = |leader: &mut LeaderState, _| leader.replicas.orders.take(done.order, node).is_some();
    if shared.with(Some(registration.generation), is_awaited) == Some(true) {
        with_entry(shared, registration, |entry| entry.inventory.compared(called, next, &differing));
    }
    shared.wake.notify_one();
    Ok(())
}

async fn order_done(
    shared: &Arc<Shared>,
    registration: &Registration,
    done: OrderResult,
) -> Result<(), Error> {
    let order = shared
        .with(Some(registration.generation), |leader, now_ms| {
            let order =
                leader.replicas.orders.get(done.order, registration.node).map(|order| match order.kind {
                    OrderKind::Inventory(page) => (order.chunk, Some(page)),
                    _ => (order.chunk, None),
                });
            if order.is_none() && done.page.is_none() {
                // The order timed out but was carried out: the inventory shows its result.
                leader.replicas.registry.request_inventory(registration.node, now_ms);
            }
            order
        })
        .ok_or_else(not_leading)?;
    let Some((chunk, page)) = order else { return Ok(()) };
    if let Some(called) = page {
        return page_done(shared, registration, called, done).await;
    }
    let mut read = Records::default();
    shared.read(|view| read.load(view, chunk))?;
    shared.with(Some(registration.generation), |leader, now_ms| {
        if let Some(order) = leader.replicas.orders.take(done.order, registration.node) {
            order_results::order_done(leader, order, done, &read, now_ms);
        }
    });
    shared.wake.notify_one();
    Ok(())
}

fn replica_bad(shared: &Arc<Shared>, registration: &Registration, bad: &CorruptReplica) {
    tracing::warn!(
        node = registration.node,
        chunk = bad.chunk,
        reason = bad.reason,
        "bad replica reported by its datanode"
    );
    shared.with(Some(registration.generation), |leader, _| {
        leader.replicas.mark(bad.chunk, registration.node, BadReplicaCause::Corrupt)
    });
    shared.wake.notify_one();
}
