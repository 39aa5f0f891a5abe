//! Takes a dead datanode out of the records, unless a chunk still needs it.

use std::collections::BTreeSet;

use cairn_proto::fs::{ChunkState, DatanodeForgotten, Event, EventKind, ForgetDatanode, outcome};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::Chunk;
use cairn_proto::{ErrorCode, datanode_name};

use crate::backup_hold::Hold;
use crate::data::{classes, live_pieces};
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::snapshot::coverage;
use crate::store::{StoreError, Table};
use crate::trash::membership::Membership;
use crate::txn::batch::Batch;
use crate::{events, key, records, require_level};

/// Maximum number of chunks out of whose records one command takes a datanode.
pub const FORGOTTEN_AT_ONCE: usize = 1024;
/// Number of extents of lost chunks after which a command takes no further chunk.
const EXTENTS_AT_ONCE: usize = if cfg!(test) { 4 } else { 4096 };

/// Takes a datanode out of the records of some chunks, and removes its own after the last. If it ever returns, it is a new
/// datanode whose replicas are adopted where they are needed.
pub(crate) fn forget(batch: &mut Batch, request: &ForgetDatanode) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let node = request.node;
    let Some(record) = records::datanode(batch, node)? else {
        return Err(ErrorCode::NotFound.because(format!("datanode {node}")).into());
    };

    let ids = records::seconds_between(batch, (Table::NodeChunk, node.into()), (0, 0), FORGOTTEN_AT_ONCE)?;
    let mut step = Step { request, trash: Membership::new(&batch.meta), extents: 0 };
    let mut forgotten = 0;
    for &id in &ids {
        if step.extents >= EXTENTS_AT_ONCE {
            break;
        }

        let chunk = batch.chunk(id)?;
        if let Some(detail) = step.objection(batch, id, &chunk)? {
            return Err(ErrorCode::NotPermitted.because(detail).into());
        }
        remove_holder(batch, id, chunk, node);
        forgotten += 1;
    }

    let end = forgotten == ids.len() && ids.len() < FORGOTTEN_AT_ONCE;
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
    Ok(outcome::Result::DatanodeForgotten(DatanodeForgotten { replicas: forgotten as u64, end }))
}

fn remove_holder(batch: &mut Batch, id: u64, mut chunk: Chunk, node: u32) {
    chunk.replicas.retain(|holder| *holder != node);
    classes::prune(&mut chunk);
    chunk.pending_deletion.retain(|holder| *holder != node);

    if chunk.replicas.is_empty() && !records::is_dead(&chunk) {
        // Without an owner, it takes no commit: that would acknowledge bytes that are nowhere.
        (chunk.is_given_up, chunk.session) = (true, 0);
    }

    batch.remove(Table::NodeChunk, &key::node_chunk(node, id));
    batch.set_chunk(id, &chunk);
}

/// Decides for the chunks of one command whether they can do without a dead datanode.
struct Step<'a> {
    request: &'a ForgetDatanode,
    trash: Membership,
    /// Number of extents that it has read.
    extents: usize,
}

impl Step<'_> {
    /// Returns why a chunk has to keep the datanode in its record, if it has to.
    fn objection(&mut self, batch: &mut Batch, id: u64, chunk: &Chunk) -> ApplyResult<Option<String>> {
        if chunk.state() == ChunkState::Open {
            return Ok(Some(format!("chunk {id} is still being written to it; try again in a minute")));
        }
        if self.has_sound_replica(chunk) {
            return Ok(None);
        }

        let (node, session) = (&self.request.node, chunk.session);
        let has_writer = batch.meta.feature_level >= LEVEL_0_3 && records::session(batch, session)?.is_some();
        let is_expendable = !records::is_dead(chunk) && self.is_expendable(batch, id, chunk)?;

        // A backup may name the files that are in the trash now.
        let hold = Hold::of(&batch.meta);
        let is_held =
            hold.covers(id, chunk, batch.now) || (is_expendable && hold.names(id, batch.now, batch.now));

        let detail = if has_writer && chunk.length > 0 && records::is_dead(chunk) {
            format!(
                "session {session} may still commit bytes of chunk {id}, which has no other good replica; try again in some minutes, or end the session"
            )
        } else if is_held {
            format!(
                "a backup of the metadata holds chunk {id}, which has no other good replica; try again when its files have left \
                 the trash and the hold has ended"
            )
        } else if records::is_dead(chunk) || is_expendable {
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

    fn has_sound_replica(&self, chunk: &Chunk) -> bool {
        let ForgetDatanode { node, doubtful, .. } = self.request;
        chunk.replicas.iter().any(|holder| holder != node && doubtful.binary_search(holder).is_err())
    }

    /// Whether a chunk is lost, and only the trash needs it, for itself or to restore another part of its stripe.
    fn is_expendable(&mut self, batch: &mut Batch, id: u64, chunk: &Chunk) -> ApplyResult<bool> {
        if batch.meta.feature_level < LEVEL_0_6 || self.request.lost.binary_search(&id).is_err() {
            return Ok(false);
        }

        let parts = chunk.stripe.as_ref().map_or(std::slice::from_ref(&id), |stripe| &stripe.chunks);
        for &part in parts {
            let record = batch.chunk(part)?;
            if !self.has_sound_replica(&record) && self.is_used_outside_of_trash(batch, part, &record)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a snapshot, or a file that is not in the trash, has bytes of a chunk. The leader's survey cannot decide that:
    /// a file may have been restored since.
    fn is_used_outside_of_trash(
        &mut self,
        batch: &mut Batch,
        id: u64,
        chunk: &Chunk,
    ) -> Result<bool, StoreError> {
        if chunk.kept_bytes > 0 {
            return Ok(true);
        }

        let extents = live_pieces::references(batch, id, usize::MAX)?;
        self.extents += extents.len();

        let files = BTreeSet::from_iter(extents.iter().filter_map(|extent| Some(extent.file?.0)));
        for file in files {
            // A deleted file is freed in steps, and a snapshot may yet get its extents.
            let Some(inode) = records::restorable_inode(batch, file)? else { return Ok(true) };
            if !self.trash.has(batch, file, &inode)? || coverage::of_inode(batch, file, &inode, 0)? != 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
