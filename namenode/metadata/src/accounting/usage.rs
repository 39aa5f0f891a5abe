//! Usage of each directory: how many names lie below it, and how many bytes their files hold.
//!
//! Every directory has a [`DirUsage`] record with the sums over everything below it, so that any directory
//! can get a limit at once and a query costs one read. An operation only notes in the batch what it adds to a
//! directory or removes from it. At the end of the command, [`apply_deltas`] applies the sums up to the root,
//! once for each directory on the way, and refuses the command if one exceeds its limit. Changes that cancel
//! out below a directory, as in a move within it, do not count there.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{Cred, FileCommit, FileKind};
use cairn_proto::limits::MAX_OVERDRAFT;
use cairn_proto::store::DirUsage;

use crate::accounting::{accounting_dir, dir_usage, limits, portion, reservation};
use crate::error::ApplyResult;
use crate::levels::{LEVEL_0_2, LEVEL_0_3, LEVEL_0_4};
use crate::namespace::system_dirs;
use crate::records::{self, InodeRef};
use crate::sessions::delegation;
use crate::snapshot::coverage;
use crate::trash;
use crate::txn::batch::Batch;
use crate::txn::client_assigned::ClientAssigned;
use crate::txn::usage_deltas::UsageDelta;

/// How the limits apply to a command.
#[derive(Default)]
struct Terms {
    is_unlimited: bool,
    /// The quota below which the caller's reservation may be used; 0: none.
    reserved_quota: u64,
    /// For admitted bytes, the overdraft up to which they are accepted.
    max_overdraft: Option<u64>,
}

/// Adds a name of `child` to a directory, with everything below it. The caller stores the child.
pub(crate) fn add_child(
    batch: &mut Batch,
    directory: u64,
    name: &[u8],
    child: &mut InodeRef,
) -> ApplyResult<()> {
    batch.usage_deltas.names(directory, 1);
    if child.inode.kind() != FileKind::Directory {
        return Ok(accounting_dir::add_name(batch, directory, child)?);
    }
    let moved = records::tree(batch, child.id)?.unwrap_or_default();
    if moved.parent != 0 {
        delegation::check_move(batch, child, directory)?;
        batch.coverage.forget();
    }
    batch.usage_deltas.names(directory, moved.inodes as i64);
    batch.usage_deltas.bytes(directory, moved.bytes as i64);
    dir_usage::set_tree(
        batch,
        child.id,
        &DirUsage { parent: directory, name: name.to_vec().into(), ..moved },
    );
    child.inode.parent = directory;
    Ok(())
}

/// Removes a name of `child` from a directory, with everything below it. The caller stores the child, or
/// deletes it.
pub(crate) fn remove_child(batch: &mut Batch, directory: u64, child: &mut InodeRef) -> ApplyResult<()> {
    batch.usage_deltas.names(directory, -1);
    // The child stays in the snapshots that it was in until now, wherever it is moved.
    let newest = coverage::of_name(batch, directory, child.id)?;
    if child.inode.kind() != FileKind::Directory {
        child.inode.last_snapshot = child.inode.last_snapshot.max(newest);
        return Ok(accounting_dir::remove_name(batch, directory, child)?);
    }
    let mut moved = dir_usage::tree(batch, child.id)?;
    trash::charge::discharge(batch, child.id, &mut moved)?;
    if newest > moved.last_snapshot {
        moved.last_snapshot = newest;
        dir_usage::set_tree(batch, child.id, &moved);
        batch.coverage.forget();
    }
    batch.usage_deltas.names(directory, -(moved.inodes as i64));
    batch.usage_deltas.bytes(directory, -(moved.bytes as i64));
    Ok(())
}

/// Notes that the allocated bytes of a file changed.
pub(crate) fn resized(batch: &mut Batch, file: &InodeRef, allocated_before: u64) {
    let change = file.inode.allocated as i64 - allocated_before as i64;
    if file.inode.parent != 0 && change != 0 {
        batch.usage_deltas.bytes(file.inode.parent, change);
    } else if file.inode.is_charged {
        batch.usage_deltas.removed_bytes(file.inode.former_quota, change);
    }
}

/// Applies the changes of the command up to the root. Refuses the command if a directory exceeds its limit,
/// unless by inherited bytes: removing a name must not need room elsewhere.
pub(crate) fn apply_deltas(batch: &mut Batch) -> ApplyResult<()> {
    apply(batch, Terms::default()).map(drop)
}

/// As [`apply_deltas`], for a commit. Returns whether admitted bytes have exceeded a limit.
pub(crate) fn apply_commit_deltas(batch: &mut Batch, cred: &Cred, commit: &FileCommit) -> ApplyResult<bool> {
    let is_admitted = commit.is_admitted && batch.meta.feature_level >= LEVEL_0_3;
    let is_unbounded = cred.uid == 0 && batch.confinement.is_none();
    let most = if is_unbounded { u64::MAX } else { MAX_OVERDRAFT };
    let (reserved_quota, max_overdraft) = (commit.reserved_quota, is_admitted.then_some(most));
    apply(batch, Terms { is_unlimited: false, reserved_quota, max_overdraft })
}

/// As [`apply_deltas`], whatever the limits are: for what is on its way out.
pub(crate) fn apply_deltas_unlimited(batch: &mut Batch) -> ApplyResult<()> {
    apply(batch, Terms { is_unlimited: true, ..Terms::default() }).map(drop)
}

fn apply(batch: &mut Batch, terms: Terms) -> ApplyResult<bool> {
    for (directory, bytes) in std::mem::take(&mut batch.usage_deltas.removed) {
        if records::tree(batch, directory)?.is_some() {
            batch.usage_deltas.bytes(directory, bytes);
        }
    }
    let mut sums: BTreeMap<u64, (DirUsage, UsageDelta)> = BTreeMap::new();
    for (directory, change) in std::mem::take(&mut batch.usage_deltas).summed() {
        if change == UsageDelta::default() {
            continue;
        }
        let mut at = directory;
        loop {
            let (tree, sum) = match sums.entry(at) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(fresh) => fresh.insert((dir_usage::tree(batch, at)?, UsageDelta::default())),
            };
            sum.names += change.names;
            sum.bytes += change.bytes;
            sum.inherited += change.inherited;
            if at == ROOT_INODE {
                break;
            }
            at = tree.parent;
        }
    }
    let mut is_overdrawn = false;
    for (id, (mut tree, sum)) in sums {
        if (sum.names, sum.bytes) == (0, 0) {
            continue;
        }
        if sum.bytes > sum.inherited && !terms.is_unlimited {
            system_dirs::check_growth(batch, id, &tree)?;
        }
        tree.inodes = tree.inodes.saturating_add_signed(sum.names);
        tree.bytes = tree.bytes.saturating_add_signed(sum.bytes);
        if limits::is_limited(&tree) {
            is_overdrawn |= enforce(batch, (id, &mut tree), sum, &terms)?;
        }
        dir_usage::set_tree(batch, id, &tree);
        trash::charge::follow(batch, id, &tree, sum)?;
    }
    Ok(is_overdrawn)
}

/// Accepts or refuses the change of a directory with limits. Returns whether it adds to the overdraft.
fn enforce(
    batch: &mut Batch,
    (id, tree): (u64, &mut DirUsage),
    change: UsageDelta,
    terms: &Terms,
) -> ApplyResult<bool> {
    // Neither a reservation nor an admission covers a new name.
    let written = if change.names <= 0 { change.bytes.max(0) as u64 } else { 0 };
    let is_reserved = terms.reserved_quota != 0
        && written > 0
        && reservation::draw(batch, id, terms.reserved_quota, written)?;
    let admitted = terms.max_overdraft.map_or(0, |_| written);
    tree.overdraft = tree.overdraft.saturating_add(admitted).min(limits::excess(tree));
    let is_admitted = admitted > 0 && Some(tree.overdraft) <= terms.max_overdraft;
    match batch.client_assigned.as_ref().filter(|client_assigned| !client_assigned.held) {
        Some(&ClientAssigned { quota, is_user, .. }) => {
            let is_drawn = is_reserved && batch.meta.feature_level >= LEVEL_0_4;
            if is_user && !terms.is_unlimited && !is_drawn {
                bound_acknowledged(batch, (id, tree), quota, change, admitted)?;
            }
            note_acknowledged(batch, id, quota, change)?
        }
        None if terms.is_unlimited || is_reserved || is_admitted => {}
        None => limits::check(batch, id, tree, change)?,
    }
    Ok(admitted > 0 && tree.overdraft > 0)
}

/// Takes what a user's client has acknowledged from its portion of `quota`. A limit that came after the delegation has no such
/// portion, and is overdrawn within bounds. `admitted`: the bytes that the overdraft has already.
fn bound_acknowledged(
    batch: &mut Batch,
    (id, tree): (u64, &mut DirUsage),
    quota: u64,
    change: UsageDelta,
    admitted: u64,
) -> ApplyResult<()> {
    let (names, bytes) = (change.names.max(0) as u64, (change.bytes - change.inherited).max(0) as u64);
    if (names, bytes) == (0, 0) {
        return Ok(());
    }
    let key = portion::key_for_delegations(batch, id, quota)?;
    if portion::draw(batch, id, key, (names, bytes))? {
        return Ok(());
    }
    let excess_names = tree.inodes.saturating_sub(tree.max_inodes.unwrap_or(u64::MAX));
    tree.name_overdraft = tree.name_overdraft.saturating_add(names).min(excess_names);
    tree.overdraft = tree.overdraft.saturating_add(bytes.saturating_sub(admitted)).min(limits::excess(tree));
    let is_beyond = (names > 0 && tree.name_overdraft > portion::MAX_NAME_OVERDRAFT)
        || (bytes > 0 && tree.overdraft > MAX_OVERDRAFT);
    if is_beyond { limits::check(batch, id, tree, change) } else { Ok(()) }
}

/// Accepts a change of a directory with limits that its client has acknowledged. If the portion of `quota` does not count
/// there, the limit came after the delegation, and the client has to return it.
fn note_acknowledged(batch: &mut Batch, id: u64, quota: u64, change: UsageDelta) -> ApplyResult<()> {
    let session = batch.caller_session.unwrap_or(0);
    let grows = change.names > 0 || change.bytes > 0;
    let is_covered =
        batch.meta.feature_level >= LEVEL_0_2 && (!grows || portion::covers(batch, id, session, quota)?);
    if let Some(client_assigned) = &mut batch.client_assigned {
        client_assigned.limited |= !is_covered;
    }
    Ok(())
}
