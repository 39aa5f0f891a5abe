//! Datanodes in the namespace: a permanent number, an address and a rack.

use std::ops::ControlFlow;

use cairn_proto::fs::{
    AdminState, DatanodeRegistered, Event, EventKind, RegisterDatanode, SetDatanodeState, outcome,
};
use cairn_proto::store::{Datanode, EventLog};
use cairn_proto::{ErrorCode, datanode_name, fs};

use crate::error::{ApplyResult, NOTHING};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, key, records};

/// Maximum length of a uuid, address, host or rack, in bytes.
const MAX_LABEL: usize = 255;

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
