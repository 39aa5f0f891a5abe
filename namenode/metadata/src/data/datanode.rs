//! Datanodes in the namespace: a permanent number, an address and a rack.

use std::ops::ControlFlow;

use cairn_proto::fs::{
    AdminState, ChunkState, DatanodeForgotten, DatanodeRegistered, Event, EventKind, ForgetDatanode,
    RegisterDatanode, SetDatanodeState, outcome,
};
use cairn_proto::limits::{LEVEL_0_2, LEVEL_0_3};
use cairn_proto::store::{Chunk, Datanode, EventLog};
use cairn_proto::{ErrorCode, datanode_name, fs};

use crate::backup_hold::Hold;
use crate::data::classes;
use crate::error::{ApplyResult, NOTHING};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, key, records, require_level};

/// Maximum length of a uuid, address, host or rack, in bytes.
const MAX_LABEL: usize = 255;
/// Maximum number of chunks out of whose records one command takes a datanode.
const FORGOTTEN_AT_ONCE: usize = 1024;

pub(crate) fn register(batch: &mut Batch, request: &RegisterDatanode) -> ApplyResult<outcome::Result> {
    let labels = [&request.uuid, &request.address, &request.host, &request.rack];
    if request.uuid.is_empty()
        || request.address.is_empty()
        || labels.iter().any(|label| label.len() > MAX_LABEL)
    {
        return Err(ErrorCode::Invalid.because("a datanode needs a uuid and an address").into());
    }
    let node = match batch.get(Table::DatanodeUuid, request.uuid.as_bytes())? {
        Some(bytes) => key::number(&bytes, 0)
            .ok_or_else(|| StoreError::Damaged(format!("number of datanode {}", request.uuid)))?
            as u32,
        None => {
            let node = batch.meta.next_node;
            batch.meta.next_node += 1;
            batch.set(Table::DatanodeUuid, request.uuid.as_bytes(), key::node(node).to_vec());
            node
        }
    };
    let known = records::datanode(batch, node)?;
    if known.is_none() {
        let name = datanode_name(&request.host, &request.address).to_owned();
        let added = Event { kind: EventKind::DatanodeAdded.into(), node: node.into(), ..Event::default() };
        events::record(batch, Event { name, ..added })?;
    }
    let known = known.unwrap_or_default();
    let record = Datanode {
        uuid: request.uuid.clone(),
        address: request.address.clone(),
        host: request.host.clone(),
        rack: request.rack.clone(),
        capacity: request.capacity,
        ..known
    };
    batch.set_record(Table::Datanode, &key::node(node), &record);
    Ok(outcome::Result::Datanode(DatanodeRegistered { node }))
}

pub(crate) fn set_state(batch: &mut Batch, request: &SetDatanodeState) -> ApplyResult<outcome::Result> {
    let Some(mut record) = records::datanode(batch, request.node)? else {
        return Err(ErrorCode::NotFound.because(format!("node {}", request.node)).into());
    };
    if AdminState::try_from(request.state).is_err() {
        return Err(ErrorCode::Invalid.because(format!("a datanode's state of {}", request.state)).into());
    }
    if record.admin != request.state {
        let event = Event {
            kind: EventKind::DatanodeState.into(),
            node: request.node.into(),
            name: datanode_name(&record.host, &record.address).to_owned(),
            value: state_name(request.state()).into(),
            uid: request.uid,
            ..Event::default()
        };
        events::record(batch, event)?;
    }
    record.admin = request.state;
    record.until_ns = if request.state() == AdminState::Maintenance { request.until_ns } else { 0 };
    batch.set_record(Table::Datanode, &key::node(request.node), &record);
    Ok(NOTHING)
}

/// Takes a datanode out of the records of some chunks, and removes its own after the last. If it ever returns, it is a new
/// datanode whose replicas are adopted where they are needed.
pub(crate) fn forget(batch: &mut Batch, request: &ForgetDatanode) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let node = request.node;
    let Some(record) = records::datanode(batch, node)? else {
        return Err(ErrorCode::NotFound.because(format!("datanode {node}")).into());
    };
    let ids = records::seconds_between(batch, (Table::NodeChunk, node.into()), (0, 0), FORGOTTEN_AT_ONCE)?;
    let hold = Hold::of(&batch.meta);
    for &id in &ids {
        let mut chunk = batch.chunk(id)?;
        let has_writer =
            batch.meta.feature_level >= LEVEL_0_3 && records::session(batch, chunk.session)?.is_some();
        if let Some(detail) = objection(id, &chunk, hold.covers(id, &chunk, batch.now), has_writer, request) {
            return Err(ErrorCode::NotPermitted.because(detail).into());
        }
        chunk.replicas.retain(|holder| *holder != node);
        classes::prune(&mut chunk);
        chunk.pending_deletion.retain(|holder| *holder != node);
        batch.remove(Table::NodeChunk, &key::node_chunk(node, id));
        batch.set_chunk(id, &chunk);
    }
    let end = ids.len() < FORGOTTEN_AT_ONCE;
    if end {
        batch.remove(Table::Datanode, &key::node(node));
        batch.remove(Table::DatanodeUuid, record.uuid.as_bytes());
        let event = Event {
            kind: EventKind::DatanodeForgotten.into(),
            node: node.into(),
            name: datanode_name(&record.host, &record.address).to_owned(),
            uid: request.uid,
            ..Event::default()
        };
        events::record(batch, event)?;
    }
    Ok(outcome::Result::DatanodeForgotten(DatanodeForgotten { replicas: ids.len() as u64, end }))
}

/// Returns why a chunk has to keep a dead datanode in its record, if it has to. `is_held`: for a backup.
fn objection(
    id: u64,
    chunk: &Chunk,
    is_held: bool,
    has_writer: bool,
    request: &ForgetDatanode,
) -> Option<String> {
    if chunk.state() == ChunkState::Open {
        return Some(format!("chunk {id} is still being written to it; try again in a minute"));
    }
    let is_gone = |node: &u32| *node == request.node || request.doubtful.binary_search(node).is_ok();
    if has_writer && chunk.length > 0 && records::is_dead(chunk) && chunk.replicas.iter().all(is_gone) {
        let session = chunk.session;
        return Some(format!(
            "session {session} may still commit bytes of chunk {id}, which has no other good replica; try again in some minutes, or end the session"
        ));
    }
    ((is_held || !records::is_dead(chunk)) && chunk.replicas.iter().all(is_gone)).then(|| match chunk.stripe {
        _ if is_held => format!("a backup of the metadata holds chunk {id}, which has no other good replica; try again when the hold has ended"),
        _ if chunk.replicas.iter().any(|node| *node != request.node) => format!(
            "chunk {id} has no other replica that is known to be good: its other datanodes are down, are still reporting, or have a \
             corrupt replica of any chunk; start them, wait, or remove what `cairn fsck` names and empty the trash"
        ),
        Some(_) => format!("chunk {id} is not restored from its stripe yet; `cairn status` shows the repair"),
        None => format!(
            "chunk {id} has no other replica that is known to be good; wait for the repair, or remove the files and \
             snapshots that `cairn fsck` names"
        ),
    })
}

fn state_name(state: AdminState) -> &'static str {
    match state {
        AdminState::Normal => "in service",
        AdminState::Decommissioning => "decommissioning",
        AdminState::Maintenance => "maintenance",
    }
}

/// Returns the records of all datanodes; the leader adds what they report.
pub(crate) fn list(view: &dyn View, log: &EventLog) -> Result<Vec<fs::DatanodeInfo>, StoreError> {
    let describe = |(node, record): (u32, Datanode)| {
        Ok(fs::DatanodeInfo {
            vacant: record.admin() == AdminState::Decommissioning && is_vacant(view, node)?,
            node,
            uuid: record.uuid,
            address: record.address,
            host: record.host,
            rack: record.rack,
            admin: record.admin,
            until_ns: record.until_ns,
            capacity: record.capacity,
            silent_since_ns: events::silent_since(log, node).unwrap_or(0),
            ..fs::DatanodeInfo::default()
        })
    };
    records::datanodes(view)?.into_iter().map(describe).collect()
}

/// Whether the records place no chunk, open or sealed, on a datanode, not even one to delete.
fn is_vacant(view: &dyn View, node: u32) -> Result<bool, StoreError> {
    let mut vacant = true;
    view.scan(Table::NodeChunk, &key::node_chunk(node, 0), &key::after(u64::from(node)), &mut |_, _| {
        vacant = false;
        ControlFlow::Break(())
    })?;
    Ok(vacant)
}
