//! Serves a datanode's stream: registration, reports, and answers to orders.

use std::sync::Arc;
use std::time::Duration;

use cairn_planner::Node;
use cairn_proto::control::{
    CorruptReplica, DatanodeMessage, HeartbeatAck, Inventory, NamenodeMessage, OrderResult, Register,
    Registered, datanode_message, namenode_message,
};
use cairn_proto::fs::{Liveness, RegisterDatanode, mutation, outcome};
use cairn_proto::limits::HEARTBEAT_MS;
use cairn_proto::store::Datanode;
use cairn_proto::{Error, ErrorCode};
use futures::{Stream, StreamExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;

use super::leader_state::LeaderState;
use super::reconcile_loop::read_datanodes;
use super::registry::{self, Outgoing};
use super::replicas::BadReplicaCause;
use super::shared::{Shared, not_leading};
use super::{inventory, order_results};
use crate::propose::own;

/// Time limit for a datanode's registration, and for sending it an answer or a refusal.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A registered datanode's stream in the leader's state.
struct Registration {
    node: u32,
    stream: u64,
    generation: u64,
    /// Resolves when the leader drops the stream: a newer stream replaced it, or the leadership ended.
    replaced: oneshot::Receiver<()>,
}

/// Serves a stream until it breaks, is replaced or times out, or this namenode stops leading.
pub(super) async fn serve<S>(shared: &Arc<Shared>, mut incoming: S, outgoing: Outgoing)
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
    let (generation, incarnation) = shared
        .with(None, |leader, _| (leader.generation, leader.meta.incarnation))
        .ok_or_else(not_leading)?;
    let (node, record, cluster_id) = register(shared, generation, &request).await?;
    let (heartbeat_ms, keys) = (HEARTBEAT_MS as u32, shared.capabilities.keys());
    let kind = Some(namenode_message::Kind::Registered(Registered {
        node,
        cluster_id,
        heartbeat_ms,
        keys,
        incarnation,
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

/// Finds or creates the datanode's record.
async fn register(
    shared: &Arc<Shared>,
    generation: u64,
    request: &Register,
) -> Result<(u32, Datanode, String), Error> {
    let (meta, records) =
        read_datanodes(shared.store.as_ref()).map_err(|error| ErrorCode::Io.because(error.to_string()))?;
    if meta.cluster_id.is_empty() {
        return Err(ErrorCode::Unavailable.because("the cluster is not formed yet"));
    }
    if !request.cluster_id.is_empty() && request.cluster_id != meta.cluster_id {
        let detail =
            format!("the datanode is of cluster {}, this is {}", request.cluster_id, meta.cluster_id);
        return Err(ErrorCode::WrongCluster.because(detail));
    }
    let known = records.into_iter().find(|(_, record)| record.uuid == request.uuid);
    if let Some((node, record)) = &known {
        reject_duplicate(shared, generation, *node, record, request)?;
    }
    let space = request.space.unwrap_or_default();
    let wanted = Datanode {
        uuid: request.uuid.clone(),
        address: request.address.clone(),
        host: request.host.clone(),
        rack: request.rack.clone(),
        capacity: space.capacity,
        admin: known.as_ref().map(|(_, record)| record.admin).unwrap_or_default(),
        until_ns: known.as_ref().map(|(_, record)| record.until_ns).unwrap_or_default(),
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

/// Refuses a datanode whose uuid a live one has (a copied disk): they would displace each other for ever.
fn reject_duplicate(
    shared: &Arc<Shared>,
    generation: u64,
    node: u32,
    record: &Datanode,
    request: &Register,
) -> Result<(), Error> {
    if record.address == request.address {
        return Ok(());
    }
    let is_present = shared
        .with(Some(generation), |leader, now_ms| {
            let is_live = leader.replicas.registry.liveness(node) == Liveness::Live;
            let entry = leader.replicas.registry.datanodes.get_mut(&node);
            let Some(entry) = entry.filter(|entry| entry.stream.is_some() && is_live) else {
                return false;
            };
            if entry.duplicate.as_ref().is_none_or(|(address, _)| *address != request.address) {
                tracing::error!(
                    node,
                    address = request.address,
                    "duplicate datanode id: another live datanode has it"
                );
            }
            entry.duplicate = Some((request.address.clone(), now_ms));
            true
        })
        .ok_or_else(not_leading)?;
    if is_present {
        let detail = format!(
            "datanode {} is live at {}; if this is a copy of its disk, start with an empty directory",
            request.uuid, record.address
        );
        return Err(ErrorCode::Exists.because(detail));
    }
    Ok(())
}

fn add_stream(
    leader: &mut LeaderState,
    node: u32,
    record: Datanode,
    request: &Register,
    outgoing: &Outgoing,
    now_ms: u64,
) -> Registration {
    let had_copies = leader.replicas.in_flight.any_to(node);
    leader.disconnect(node, now_ms);
    leader.replicas.failures.clear_node(node);
    leader.replicas.copy_failures.clear_node(node);
    let (alive, replaced) = oneshot::channel();
    let stream = leader.next_stream;
    leader.next_stream += 1;
    if had_copies {
        leader.replicas.registry.request_inventory(node, now_ms);
    }
    let entry = leader.replicas.registry.datanodes.entry(node).or_default();
    entry.record = record;
    entry.version = cairn_proto::version::of_node(&request.version);
    entry.last_message_ms = Some(now_ms);
    entry.space = request.space;
    entry.file_systems = registry::truncate_file_systems(request.file_systems.clone());
    entry.stream = Some(registry::Stream { id: stream, outgoing: outgoing.clone(), _alive: alive });
    entry.lost_ms = None;
    Registration { node, stream, generation: leader.generation, replaced }
}

/// Processes one message. An error ends the stream.
async fn handle_message(
    shared: &Arc<Shared>,
    registration: &Registration,
    kind: datanode_message::Kind,
    outgoing: &Outgoing,
) -> Result<(), Error> {
    let leaving = shared
        .with(Some(registration.generation), |leader, now_ms| {
            if is_current(leader, registration)
                && let Some(entry) = leader.replicas.registry.datanodes.get_mut(&registration.node)
            {
                entry.last_message_ms = Some(now_ms);
                if let datanode_message::Kind::Heartbeat(heartbeat) = &kind {
                    entry.space = heartbeat.space.or(entry.space);
                    entry.scrub = heartbeat.scrub.or(entry.scrub);
                    entry.traffic = heartbeat.traffic;
                    entry.file_systems = registry::truncate_file_systems(heartbeat.file_systems.clone());
                    entry.failed = registry::truncate_failed(heartbeat.failed.clone());
                    entry.draining = registry::truncate_draining(heartbeat.draining.clone());
                }
            }
            leader.replicas.registry.nodes.get(&registration.node).is_some_and(Node::is_leaving)
        })
        .ok_or_else(not_leading)?;
    match kind {
        datanode_message::Kind::Heartbeat(_) => {
            let keys = shared.capabilities.keys();
            let kind = Some(namenode_message::Kind::Ack(HeartbeatAck { leaving, keys }));
            // If the stream is full, its messages show that the leader is alive.
            let _ = outgoing.try_send(Ok(NamenodeMessage { kind, ..NamenodeMessage::default() }));
        }
        datanode_message::Kind::Inventory(page) => reconcile(shared, registration, page).await?,
        datanode_message::Kind::OrderResult(done) => order_done(shared, registration, done)?,
        datanode_message::Kind::CorruptReplica(bad) => replica_bad(shared, registration, &bad),
        datanode_message::Kind::Register(_) => {
            return Err(ErrorCode::Malformed.because("a datanode registers once on a stream"));
        }
    }
    Ok(())
}

async fn reconcile(
    shared: &Arc<Shared>,
    registration: &Registration,
    mut page: Inventory,
) -> Result<(), Error> {
    if page.next != 0 && page.next <= page.first {
        return Err(ErrorCode::Malformed.because("an inventory page that speaks for nothing"));
    }
    page.replicas.sort_by_key(|report| report.chunk);
    let (mut from, mut is_queued) = (page.first, true);
    loop {
        let part = inventory::read(shared.store.as_ref(), registration.node, &page, from)
            .map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        is_queued &= shared
            .with(Some(registration.generation), |leader, now_ms| {
                leader.unknown.count(registration.node, &part);
                let diff = part.compare(&leader.replicas, registration.node, now_ms);
                let jobs = (&leader.compactor, &leader.stripes);
                inventory::act(&mut leader.replicas, jobs, registration.node, diff, now_ms)
            })
            .ok_or_else(not_leading)?;
        shared.wake.notify_one();
        if part.next == page.next || part.next == 0 {
            break;
        }
        from = part.next;
        tokio::task::yield_now().await;
    }
    shared.with(Some(registration.generation), |leader, _| {
        if is_current(leader, registration)
            && let Some(entry) = leader.replicas.registry.datanodes.get_mut(&registration.node)
        {
            match is_queued {
                true => entry.report.extend(page.first, page.next),
                false => entry.report = registry::ReportProgress::default(),
            }
        }
    });
    Ok(())
}

fn order_done(shared: &Arc<Shared>, registration: &Registration, done: OrderResult) -> Result<(), Error> {
    let chunk = shared
        .with(Some(registration.generation), |leader, now_ms| {
            let chunk = leader.replicas.orders.chunk_of(done.order, registration.node);
            if chunk.is_none() {
                // The order timed out but was carried out: the inventory shows its result.
                leader.replicas.registry.request_inventory(registration.node, now_ms);
            }
            chunk
        })
        .ok_or_else(not_leading)?;
    let Some(chunk) = chunk else { return Ok(()) };
    let record = shared.read_chunk(chunk)?;
    shared.with(Some(registration.generation), |leader, now_ms| {
        if let Some(order) = leader.replicas.orders.take(done.order, registration.node) {
            order_results::order_done(leader, order, done, record.as_ref(), now_ms);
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
