//! Takes a dead datanode out of the records, unless a chunk still needs it.

use std::collections::BTreeSet;

use cairn_proto::fs::{ChunkState, DatanodeForgotten, Event, EventKind, ForgetDatanode, outcome};
use cairn_proto::limits::{LEVEL_0_2, LEVEL_0_3};
use cairn_proto::store::{Chunk, Meta};
use cairn_proto::{ErrorCode, datanode_name};

use crate::backup_hold::Hold;
use crate::data::classes;
use crate::error::ApplyResult;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, key, records, require_level};

/// Maximum number of chunks out of whose records one command takes a datanode.
const FORGOTTEN_AT_ONCE: usize = 1024;

/// The result of a dry run over some chunks of a datanode.
#[derive(Debug, PartialEq, Eq)]
pub enum DryRun {
    /// A chunk needs the datanode, for this reason.
    Refused(String),
    /// The chunks from this id on are still to be checked.
    GoesOn(u64),
    /// No chunk needs it.
    Passed,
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
    let conditions = Conditions::new(&batch.meta, batch.now, request);
    for &id in &ids {
        let mut chunk = batch.chunk(id)?;
        if let Some(detail) = conditions.objection(batch, id, &chunk)? {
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

/// Checks whether the datanode could be forgotten if the trash gave up the chunks `purged`, and their stripes ended.
/// Begins at the chunk `from`.
pub fn dry_run(
    view: &dyn View,
    request: &ForgetDatanode,
    purged: &BTreeSet<u64>,
    from: u64,
    now_ns: i64,
) -> Result<DryRun, StoreError> {
    let conditions = Conditions::new(&records::meta(view)?.unwrap_or_default(), now_ns, request);
    let on_node = (Table::NodeChunk, request.node.into());
    let ids = records::seconds_between(view, on_node, (from, 0), FORGOTTEN_AT_ONCE)?;

    for &id in &ids {
        let Some(mut chunk) = records::chunk(view, id)? else { continue };

        // The wait for a chunk's writer begins with the purge, so it must not prevent the purge.
        if purged.contains(&id) {
            chunk = Chunk { live_bytes: 0, kept_bytes: 0, dead_since_ns: now_ns, session: 0, ..chunk };
        }
        if chunk.stripe.iter().flat_map(|stripe| &stripe.chunks).any(|part| purged.contains(part)) {
            chunk = Chunk { stripe: None, dead_since_ns: now_ns, session: 0, ..chunk };
        }

        if let Some(detail) = conditions.objection(view, id, &chunk)? {
            return Ok(DryRun::Refused(detail));
        }
    }
    Ok(ids.last().map_or(DryRun::Passed, |last| DryRun::GoesOn(last + 1)))
}

/// What decides whether a chunk can do without a dead datanode.
struct Conditions<'a> {
    request: &'a ForgetDatanode,
    hold: Hold,
    feature_level: u32,
    now_ns: i64,
}

impl<'a> Conditions<'a> {
    fn new(meta: &Meta, now_ns: i64, request: &'a ForgetDatanode) -> Conditions<'a> {
        Conditions { request, hold: Hold::of(meta), feature_level: meta.feature_level, now_ns }
    }

    /// Returns why a chunk has to keep the datanode in its record, if it has to.
    fn objection(&self, view: &dyn View, id: u64, chunk: &Chunk) -> Result<Option<String>, StoreError> {
        if chunk.state() == ChunkState::Open {
            return Ok(Some(format!("chunk {id} is still being written to it; try again in a minute")));
        }

        let ForgetDatanode { node, doubtful, .. } = self.request;
        if !chunk.replicas.iter().all(|holder| holder == node || doubtful.binary_search(holder).is_ok()) {
            return Ok(None);
        }

        let session = chunk.session;
        let has_writer = self.feature_level >= LEVEL_0_3 && records::session(view, session)?.is_some();
        let detail = if has_writer && chunk.length > 0 && records::is_dead(chunk) {
            format!(
                "session {session} may still commit bytes of chunk {id}, which has no other good replica; try again in some minutes, or end the session"
            )
        } else if self.hold.covers(id, chunk, self.now_ns) {
            format!(
                "a backup of the metadata holds chunk {id}, which has no other good replica; try again when its files have left \
                 the trash and the hold has ended"
            )
        } else if records::is_dead(chunk) {
            return Ok(None);
        } else if chunk.replicas.iter().any(|holder| holder != node) {
            format!(
                "chunk {id} has no other replica that is known to be good: its other datanodes are down, are still reporting, or have a \
                 corrupt replica of any chunk; start them or wait; if they are gone for good, decommission them and remove what \
                 `cairn fsck` names"
            )
        } else if chunk.stripe.is_some() {
            format!(
                "chunk {id} is not restored from its stripe; start its other datanodes or wait for the repair; if they are \
                 gone for good, decommission them and remove the files and snapshots that `cairn fsck` names"
            )
        } else {
            format!(
                "chunk {id} has no other replica that is known to be good; wait for the repair, or remove the files and \
                 snapshots that `cairn fsck` names, and end the programs that have them open"
            )
        };
        Ok(Some(detail))
    }
}
