//! What commands leave for the leader to do to the extents of a file, and the steps in which it does that.
//!
//! A step relabels chunks after a change of policy, frees stale extents, and then moves those that were written since
//! back into layer 0. `docs/internals/decisions/0034-backlogs.md` says why.

use std::ops::ControlFlow;

use cairn_proto::fs::outcome;
use cairn_proto::store::{Backlog, Inode};

use crate::accounting::usage;
use crate::data::{extents, policy, spans};
use crate::error::{ApplyResult, NOTHING};
use crate::key;
use crate::records::{self, InodeRef};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::{Batch, EXTENTS_PER_COMMAND};

/// Maximum number of files that one step names.
const MAX_FILES: usize = 128;

/// Returns files for the next step: those with a backlog above the number `after`, or else from the first one on.
pub fn next(view: &dyn View, after: u64) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Backlog, &key::after(after), &[], &mut |at, _| {
        found.extend(key::number(at, 0));
        if found.len() < MAX_FILES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if found.is_empty() && after > 0 { next(view, 0) } else { Ok(found) }
}

/// Returns the backlog of a file, a new one if it has none. The caller stores the file.
pub(crate) fn begin<'a>(batch: &mut Batch, id: u64, inode: &'a mut Inode) -> &'a mut Backlog {
    inode.backlog.get_or_insert_with(|| {
        batch.set(Table::Backlog, &key::one(id), Vec::new());
        Box::default()
    })
}

/// Takes a step. A file without a backlog is left alone: an earlier leader may have sent the command.
pub(crate) fn reduce(batch: &mut Batch, ids: &[u64]) -> ApplyResult<outcome::Result> {
    // Steps follow each other closely, and clients wait for each.
    batch.spend(EXTENTS_PER_COMMAND / 2);
    for &id in ids {
        if batch.extents_left == 0 {
            break;
        }
        if let Some(inode) = records::stored_inode(batch, id)?.filter(|inode| inode.backlog.is_some()) {
            reduce_one(batch, InodeRef { id, inode })?;
        }
    }
    Ok(NOTHING)
}

fn reduce_one(batch: &mut Batch, mut file: InodeRef) -> ApplyResult<()> {
    let (allocated, changed) = (file.inode.allocated, batch.changed_inodes.len());
    // First, since bytes may wait for their replicas.
    policy::relabel(batch, &mut file)?;
    let stale = extents::stale(batch, file.id, &file.inode, batch.extents_allowed())?;
    batch.spend(stale.len());
    for extent in stale {
        extents::free(batch, file.id, &mut file.inode, extent)?;
    }
    // If some of the step is left, no stale extent is.
    while batch.extents_left > 0 && !spans::of(&file.inode).is_empty() {
        extents::move_back(batch, file.id, &mut file.inode)?;
    }
    usage::resized(batch, &file, allocated);
    store(batch, &mut file);
    if file.inode.allocated == allocated {
        // Clients see no difference, and keep their leases.
        batch.changed_inodes.truncate(changed);
    }
    Ok(())
}

/// Stores a file that has a backlog, and ends that if all of it is done.
pub(crate) fn store(batch: &mut Batch, file: &mut InodeRef) {
    let is_done = |backlog: &mut Box<Backlog>| {
        backlog.spans.is_empty() && backlog.relabeling.as_ref().is_none_or(|pass| pass.from == u64::MAX)
    };
    if let Some(done) = file.inode.backlog.take_if(is_done) {
        batch.remove(Table::Backlog, &key::one(file.id));
        if done.deleted {
            return batch.remove(Table::Inode, &key::one(file.id));
        }
    }
    batch.set_inode(file.id, &file.inode);
}
