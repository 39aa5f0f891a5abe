//! Delegation of existing directories: a session that changes a tree has it to itself, as if it had created it.
//!
//! Other clients may have leases on its inodes. So the command reports everything in the tree as changed, which
//! invalidates them. From then on, it is a delegation like any other ([`super::delegation`]).
//!
//! A *partial* delegation has one directory without the entries that it has now. Its client changes these through the
//! leader, so their leases stay, and the command costs the same at any size.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, DelegateTree, DelegatedTree, FileKind, outcome};
use cairn_proto::limits::{MAX_DELEGATED_TREE, MAX_REMOVED_TREE};
use cairn_proto::store::{Dentry, Inode};
use cairn_proto::{Error, ErrorCode, ROOT_INODE};

use crate::accounting::{dir_usage, limits};
use crate::data::tail;
use crate::error::ApplyResult;
use crate::levels::{DELEGATED_TREES, LEVEL_0_2, LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use crate::namespace::permission::{READ, SEARCH, SETGID, SETUID, permits};
use crate::namespace::system_dirs;
use crate::sessions::{delegated_file, delegation, revocation};
use crate::snapshot::{lock, mirror};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{confinement, key, records};

/// Delegates the smallest directory around these inodes to a session, with all directories in it.
pub(crate) fn delegate(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &DelegateTree,
) -> ApplyResult<outcome::Result> {
    if cred.uid != 0 && batch.meta.feature_level < LEVEL_0_3 {
        return Err(ErrorCode::NotPermitted.because("only root has existing directories delegated").into());
    }
    if batch.meta.feature_level < DELEGATED_TREES {
        return Err(refused("a namenode does not support it").into());
    }
    if request.only_file && batch.meta.feature_level >= LEVEL_0_3 {
        return delegated_file::delegate(batch, cred, session, &request.inodes);
    }
    let shared = request.shared && batch.meta.feature_level >= LEVEL_0_2;
    let top = common_ancestor(batch, &request.inodes)?;
    // A file inside may be counted in a directory outside, where it has another name.
    confinement::require(batch, top)?;
    if !is_at_disposal(cred, &batch.inode(top)?) {
        // Its owner alone may keep others from a directory.
        let reason = "the directory is not delegated: the user does not own it, or may not list it";
        return Err(ErrorCode::NotPermitted.because(reason).into());
    }
    // Earlier namenodes test the size first, and a group has to store the same outcome.
    if top == ROOT_INODE || (!shared && dir_usage::tree(batch, top)?.inodes > MAX_DELEGATED_TREE) {
        return Err(refused("the tree is too large").into());
    }
    let quota = limits::nearest(batch, top)?;
    let path = dir_usage::path_of(batch, top)?;
    if batch.meta.feature_level >= LEVEL_0_4 && system_dirs::is_in(&path, system_dirs::S3) {
        return Err(refused("it belongs to the S3 gateways").into());
    }
    // The leader empties the trash.
    if dir_usage::is_in_trash(&path) || (quota != 0 && !shared) {
        return Err(refused("the trash and directories with a quota are not delegated").into());
    }
    let wanted = if batch.meta.feature_level >= LEVEL_0_3 { request.max_names } else { 0 };
    let terms =
        Terms { session, shared, quota, max_names: wanted.clamp(MAX_DELEGATED_TREE, MAX_REMOVED_TREE) };
    let (Content { directories, files }, is_partial) = match content(batch, cred, &terms, top)? {
        Ok(content) => (content, false),
        Err(_) if shared && request.or_partial && is_one_directory(batch, top, &request.inodes)? => {
            let inode = batch.inode(top)?;
            check_directory(batch, &terms, &inode)?;
            (Content { directories: vec![(top, inode)], files: Vec::new() }, true)
        }
        Err(reason) => return Err(refused(reason).into()),
    };
    delegation::note_user(batch, cred, session, quota)?;
    for (id, mut inode) in directories {
        (inode.delegated_to, inode.delegated_quota) = (session, quota);
        revocation::note_delegation(batch.meta.feature_level, &mut inode);
        batch.set_inode(id, &inode);
    }
    batch.changed_inodes.extend(files);
    let mut record = batch.session(session)?;
    if !record.has_trees {
        record.has_trees = true;
        batch.set_record(Table::Session, &key::one(session), &record);
    }
    Ok(outcome::Result::DelegatedTree(
        DelegatedTree { is_partial, ..delegation::describe(batch, top)? }.into(),
    ))
}

/// Whether a user's client may decide about an inode. It has to list a directory, and its commits of a file must neither be
/// refused nor change the mode.
pub(super) fn is_at_disposal(cred: &Cred, inode: &Inode) -> bool {
    let is_usable = match inode.kind() {
        FileKind::Directory => permits(cred, inode, READ | SEARCH),
        _ => inode.mode & (SETUID | SETGID) == 0,
    };
    cred.uid == 0 || (cred.uid == inode.uid && is_usable)
}

/// Whether the inodes are this directory, and files in it.
fn is_one_directory(batch: &Batch, directory: u64, inodes: &[u64]) -> ApplyResult<bool> {
    for &id in inodes.iter().filter(|&&id| id != directory) {
        let inode = batch.inode(id)?;
        if inode.kind() == FileKind::Directory || inode.parent != directory {
            return Ok(false);
        }
    }
    Ok(inodes.contains(&directory))
}

fn refused(reason: &str) -> Error {
    ErrorCode::NotSupported.because(format!("the directory is not delegated: {reason}"))
}

/// Returns the smallest directory that contains all of these inodes, or is one of them.
fn common_ancestor(view: &dyn View, inodes: &[u64]) -> ApplyResult<u64> {
    let mut common: Option<Vec<u64>> = None;
    for &id in inodes {
        let inode =
            records::inode(view, id)?.ok_or_else(|| ErrorCode::Stale.because(format!("inode {id}")))?;
        let path = ancestors(view, if inode.kind() == FileKind::Directory { id } else { inode.parent })?;
        common = Some(match common {
            None => path,
            Some(common) => {
                common.into_iter().zip(path).take_while(|(a, b)| a == b).map(|(a, _)| a).collect()
            }
        });
    }
    let common = common.and_then(|path| path.last().copied());
    Ok(common.ok_or_else(|| ErrorCode::Invalid.because("no directory to delegate"))?)
}

/// Returns a directory with all those above it, the root first.
fn ancestors(view: &dyn View, directory: u64) -> ApplyResult<Vec<u64>> {
    let mut path = vec![directory];
    let mut at = directory;
    while at != ROOT_INODE {
        let usage =
            records::tree(view, at)?.ok_or_else(|| ErrorCode::Stale.because(format!("inode {at}")))?;
        at = usage.parent;
        path.push(at);
    }
    path.reverse();
    Ok(path)
}

/// Who gets a delegation, and on which terms.
struct Terms {
    session: u64,
    /// The client knows the rules of set-group-id bits, access control lists and quotas.
    shared: bool,
    /// The nearest directory with a quota; 0: none.
    quota: u64,
    max_names: u64,
}

/// The directories of a tree, and the numbers of its other inodes.
struct Content {
    directories: Vec<(u64, Inode)>,
    files: Vec<u64>,
}

/// Fails if a directory cannot be delegated, with or without its entries.
fn check_directory(batch: &Batch, terms: &Terms, inode: &Inode) -> ApplyResult<()> {
    let owner = inode.delegated_to;
    if !terms.shared && !delegation::is_plain(inode) {
        return Err(refused("a set-group-id bit, an access control list or a quota is in it").into());
    }
    if mirror::of(batch, inode)?.is_some() {
        return Err(refused("a mirror is in it").into());
    }
    if delegation::is_held_by_other(batch, terms.session, inode)? {
        return Err(refused("another client has a part of it").into());
    }
    if owner == terms.session && inode.delegated_quota != terms.quota {
        return Err(refused("a part of it was delegated below another quota").into());
    }
    Ok(())
}

/// Returns the content of a tree, or the reason why its top can only be delegated without that.
fn content(
    batch: &Batch,
    cred: &Cred,
    terms: &Terms,
    top: u64,
) -> ApplyResult<Result<Content, &'static str>> {
    if dir_usage::tree(batch, top)?.inodes > terms.max_names {
        return Ok(Err("the tree is too large"));
    }
    let mut directories = vec![(top, batch.inode(top)?)];
    let mut files = Vec::new();
    let mut next = 0;
    while let Some((id, inode)) = directories.get(next) {
        let id = *id;
        if id != top && limits::is_limited(&dir_usage::tree(batch, id)?) {
            return Ok(Err("a set-group-id bit, an access control list or a quota is in it"));
        }
        if id != top && is_immovable(batch, id)? {
            return Ok(Err("a directory in it has snapshots"));
        }
        check_directory(batch, terms, inode)?;
        for child in children(batch, id)? {
            let inode = batch.inode(child.inode)?;
            if !is_at_disposal(cred, &inode) {
                return Ok(Err("an inode in it has another owner or a set-id bit, or cannot be listed"));
            } else if child.kind() == FileKind::Directory {
                directories.push((child.inode, inode));
            } else if delegation::is_held_by_other(batch, terms.session, &inode)? {
                return Ok(Err("another client has a file in it"));
            } else if tail::of(&inode).is_some() {
                return Ok(Err("a file in it has a tail"));
            } else if inode.nlink == 1 && (terms.shared || inode.access_acl.is_empty()) {
                files.push(child.inode);
            } else {
                return Ok(Err("a file in it has several names or an access control list"));
            }
        }
        next += 1;
    }
    Ok(Ok(Content { directories, files }))
}

/// Whether the leader would refuse to move or remove a directory. A client that had its parent would acknowledge that.
fn is_immovable(batch: &Batch, directory: u64) -> Result<bool, StoreError> {
    Ok(batch.meta.feature_level >= LEVEL_0_5
        && (dir_usage::tree(batch, directory)?.snapshot != 0 || lock::is_pinned(batch, directory)?))
}

pub(super) fn children(view: &dyn View, directory: u64) -> Result<Vec<Dentry>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Dentry, &key::one(directory), &key::after(directory), &mut |_, value| {
        found.push(records::decode(Table::Dentry, value));
        ControlFlow::Continue(())
    })?;
    found.into_iter().collect()
}
