//! Requests that set the limits of directories, and that show limits and usage.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    Cred, FileKind, GetUsage, ListQuotas, NodeRef, QuotaList, SetQuota, Usage, answer, outcome,
};

use crate::accounting::{claims, dir_usage, limits, portion};
use crate::error::ApplyResult;
use crate::namespace::inode;
use crate::namespace::permission;
use crate::namespace::resolve::resolve_with_mirror;
use crate::store::{Table, View};
use crate::txn::batch::Batch;
use crate::{confinement, key, records};

/// Maximum number of directories in one page.
const MAX_PAGE: usize = 256;

/// Sets or clears the limits of a directory. Its usage may already be higher: then it only may not grow.
pub(crate) fn set(batch: &mut Batch, cred: &Cred, request: &SetQuota) -> ApplyResult<outcome::Result> {
    let found = resolve_with_mirror(batch, cred, &request.at)?;
    if found.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because("a quota is a directory's").into());
    }
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root sets quotas").into());
    }
    let mut tree = dir_usage::tree(batch, found.id)?;
    let before = (tree.max_inodes.unwrap_or(u64::MAX), tree.max_bytes.unwrap_or(u64::MAX));
    tree.max_inodes = if request.clear_names { None } else { request.max_names.or(tree.max_inodes) };
    tree.max_bytes = if request.clear_bytes { None } else { request.max_bytes.or(tree.max_bytes) };
    (tree.overdraft, tree.name_overdraft) = (0, 0);
    dir_usage::set_tree(batch, found.id, &tree);
    if limits::is_limited(&tree) {
        // A lower limit has to hold for what was handed out under the higher one.
        let is_lower = |most: Option<u64>, before| most.is_some_and(|most| most < before);
        let lowered = (is_lower(tree.max_inodes, before.0), is_lower(tree.max_bytes, before.1));
        let held = portion::of(batch, found.id)?;
        portion::recall_beyond(found.id, &claims::added_to(batch, &tree, &held)?, &held, lowered)?;
        portion::store(batch, found.id, held);
    } else {
        batch.remove(Table::Quota, &key::one(found.id));
    }
    Ok(outcome::Result::Usage(dir_usage::describe(batch, found.id, &tree)?))
}

/// Returns a page of the directories that have limits.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &ListQuotas) -> ApplyResult<answer::Result> {
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root may list all quotas").into());
    }
    let limit = if request.limit == 0 { MAX_PAGE } else { MAX_PAGE.min(request.limit as usize) };
    let mut ids = Vec::new();
    let mut page = QuotaList { end: true, ..QuotaList::default() };
    view.scan(Table::Quota, &key::one(request.after.saturating_add(1)), &[], &mut |at, _| {
        if ids.len() >= limit {
            page.end = false;
            return ControlFlow::Break(());
        }
        ids.extend(key::number(at, 0));
        ControlFlow::Continue(())
    })?;
    for id in ids {
        let tree = dir_usage::tree(view, id)?;
        page.trees.push(dir_usage::describe(view, id, &tree)?);
    }
    Ok(answer::Result::Quotas(page))
}

/// Returns the usage of a directory, and the limits that hold there.
pub(crate) fn usage(view: &dyn View, cred: &Cred, request: &GetUsage) -> ApplyResult<answer::Result> {
    let found = match accounting_dir_of(view, &request.at)? {
        Some(directory) => {
            confinement::require(view, directory).and_then(|()| inode::load(view, directory))?
        }
        None => resolve_with_mirror(view, cred, &request.at)?,
    };
    if found.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.into());
    }
    if view.confinement().is_some() && cred.uid != found.inode.uid {
        permission::require(cred, &found.inode, permission::SEARCH, "no search permission in the directory")?;
    }
    // A directory that was removed while a client holds it has no record.
    let tree = records::tree(view, found.id)?.ok_or(ErrorCode::Stale)?;
    Ok(answer::Result::Usage(Usage {
        tree: Some(dir_usage::describe(view, found.id, &tree)?),
        limits: limits::above(view, found.id)?,
    }))
}

/// Returns the directory that counts a file, if `at` is the path `..` from that file's number.
fn accounting_dir_of(view: &dyn View, at: &Option<NodeRef>) -> ApplyResult<Option<u64>> {
    let Some(at) = at.as_ref().filter(|at| *at.path == *b"..") else { return Ok(None) };
    let file = records::inode(view, at.inode)?.filter(|inode| inode.kind() == FileKind::File);
    Ok(file.map(|file| file.parent))
}
