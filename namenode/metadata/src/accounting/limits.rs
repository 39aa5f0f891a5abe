//! Limits on the names and bytes below a directory, and what exceeds them.

use cairn_proto::fs::{FileKind, TreeUsage};
use cairn_proto::store::DirUsage;
use cairn_proto::units::size;
use cairn_proto::{Cause, ErrorCode, ROOT_INODE, path};

use crate::accounting::{claims, dir_usage, portion};
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_4;
use crate::snapshot::mirror;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::txn::usage_deltas::UsageDelta;
use crate::{key, records};

/// Removes the index entry of a directory that is removed.
pub(crate) fn forget(batch: &mut Batch, id: u64) {
    batch.remove(Table::Quota, &key::one(id));
}

pub(crate) fn is_limited(tree: &DirUsage) -> bool {
    tree.max_inodes.is_some() || tree.max_bytes.is_some()
}

/// Returns the bytes that a directory has beyond its limit.
pub(crate) fn excess(tree: &DirUsage) -> u64 {
    tree.max_bytes.map_or(0, |most| tree.bytes.saturating_sub(most))
}

/// Refuses a directory that grew by `change` beyond its limit. One that shrinks, only inherits bytes, or was
/// over its limit before and did not grow, is never refused.
pub(crate) fn check(batch: &Batch, id: u64, grown: &DirUsage, change: UsageDelta) -> ApplyResult<()> {
    let adds_bytes = change.bytes > change.inherited;
    let held = portion::of(batch, id)?;
    let with_claims = claims::added_to(batch, grown, if adds_bytes { &held } else { &[] })?;
    portion::check(batch, id, &with_claims, &held, (change.names > 0, adds_bytes))?;

    // Outcomes are stored, so released feature levels keep their text.
    let has_units = batch.meta.feature_level >= LEVEL_0_4;
    let bytes_of = |most: u64| match grown.bytes.saturating_sub(most) {
        _ if !has_units => format!("{} bytes of at most {most}", grown.bytes),
        0 => format!("{} of at most {}", size(grown.bytes), size(most)),
        excess => format!("{} more than its limit of {}", size(excess), size(most)),
    };
    let detail = match (grown.max_inodes, grown.max_bytes) {
        (Some(most), _) if change.names > 0 && grown.inodes > most => {
            format!("would have {} names of at most {most}", grown.inodes)
        }
        (_, Some(most)) if adds_bytes && grown.bytes > most => {
            format!("would hold {}", bytes_of(most))
        }
        (_, Some(most)) if adds_bytes && with_claims.bytes > most => {
            portion::recall_for_claims(batch, id, &held)?;
            let claimed = with_claims.bytes - grown.bytes;
            format!("would hold {}, and {} are reserved for open files", bytes_of(most), size(claimed))
        }
        // Each file that is moved in could bring more buffered bytes.
        (_, Some(most)) if change.names > 0 && grown.overdraft > 0 => {
            format!("holds {}", bytes_of(most))
        }
        _ => return Ok(()),
    };
    if mirror::is_reverting(batch)? {
        return Ok(());
    }
    let shown = path::shown(&dir_usage::path_of(batch, id)?);
    Err(ErrorCode::QuotaExceeded
        .because(format!("{shown} {detail}"))
        .caused_by(Cause::DirectoryQuota(id))
        .into())
}

/// Returns the limits that hold in a directory: its own and those further up, the nearest first.
pub(crate) fn above(view: &dyn View, id: u64) -> Result<Vec<TreeUsage>, StoreError> {
    directories_above(view, id)?.iter().map(|(id, tree)| dir_usage::describe(view, *id, tree)).collect()
}

/// Returns the first directory of [`above`]; 0: there is none.
pub(crate) fn nearest(view: &dyn View, id: u64) -> Result<u64, StoreError> {
    Ok(directories_above(view, id)?.first().map_or(0, |(id, _)| *id))
}

/// As [`above`], with the records of the directories.
pub(crate) fn directories_above(view: &dyn View, id: u64) -> Result<Vec<(u64, DirUsage)>, StoreError> {
    let mut found = Vec::new();
    let mut at = id;
    loop {
        let tree = dir_usage::tree(view, at)?;
        let parent = tree.parent;
        if is_limited(&tree) {
            found.push((at, tree));
        }
        if at == ROOT_INODE {
            return Ok(found);
        }
        at = parent;
    }
}

/// Returns the limits that hold for an inode, of whatever kind. A deleted one has none.
pub(crate) fn above_inode(view: &dyn View, id: u64) -> Result<Vec<TreeUsage>, StoreError> {
    let Some(inode) = records::inode(view, id)? else { return Ok(Vec::new()) };
    let directory =
        if inode.kind() == FileKind::Directory { id } else { inode.parent.max(inode.former_quota) };
    if directory == 0 || records::tree(view, directory)?.is_none() {
        return Ok(Vec::new());
    }
    above(view, directory)
}
