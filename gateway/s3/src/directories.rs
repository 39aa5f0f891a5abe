//! Directories that come and go with the objects in them.
//!
//! S3 has no directories. So the gateway creates those that a key needs, marks them, and removes them with the last object.
//! A directory without the mark was made by somebody who wants it: it is listed as a key, and stays until that key is
//! deleted. One on which somebody has set something stays, too: the next object would bring it back without its mode, its
//! quota or its policy.

use std::sync::atomic::Ordering;

use cairn_engine::filesystem::inheritance::{SETGID, STICKY};
use cairn_engine::filesystem::{Location, is_draft_name};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, Cred, Mkdir, Rmdir, Unlink};
use cairn_proto::limits::MAX_TRANSACTION;
use cairn_proto::path::by_inode;
use cairn_proto::policy::Policy;
use cairn_proto::{ErrorCode, acl};

use crate::arrival;
use crate::call::Call;
use crate::conditions::Condition;
use crate::error::{MAX_ATTEMPTS, Result, contended, no_such_bucket, unless_missing};
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, node, of_parent};
use crate::lookup::Object;
use crate::object_record::{ATTRIBUTE, IMPLICIT, ObjectRecord};
use crate::rights::{Canned, Rights};
use crate::shared_prefix;
use crate::wire::{self, remove_xattr, set_xattr, unchanged, with_xattr};

/// Mode of new directories.
const MODE: u32 = 0o777;
/// Maximum number of empty directories that are removed with their bucket.
const MAX_EMPTY: usize = 10_000;

/// Creates the directories that are missing for a key.
pub async fn create_parents(call: &Call, object: &ObjectPath) -> Result<()> {
    call.has_parents.store(true, Ordering::Relaxed);
    let mut missing = Vec::new();
    let mut exists = false;
    for parent in object.parents() {
        match create_implicit(call, parent).await {
            Err(error) if error.code == ErrorCode::NotFound => missing.push(parent),
            done => {
                done.map_err(of_parent)?;
                exists = true;
                break;
            }
        }
    }
    // The key has no directories, or not even the first one could be created.
    if !exists && unless_missing(call.files.metadata(object.bucket()).await)?.is_none() {
        return Err(no_such_bucket());
    }
    for parent in missing.into_iter().rev() {
        create_implicit(call, parent).await.map_err(of_parent)?;
    }
    Ok(())
}

/// Creates a directory with a mark that names its creator. One that exists is left as it is.
async fn create_implicit(call: &Call, path: &str) -> cairn_proto::Result<()> {
    match make_prefix(call, path, None, None).await {
        Err(error) if error.code != ErrorCode::Exists => Err(error),
        _ => Ok(()),
    }
}

/// Creates a directory of the caller, in one step with the change that describes it.
pub async fn make(call: &Call, path: &str, canned: Option<Canned>, describe: Op) -> cairn_proto::Result<()> {
    let directory = call.files.new_directory(&node(path).into(), canned.map_or(MODE, Canned::mode))?;
    call.transact(Vec::new(), vec![Op::Mkdir(directory), describe]).await.map(drop)
}

/// Creates a directory in a bucket, with its record or else with the mark.
async fn make_prefix(
    call: &Call,
    path: &str,
    canned: Option<Canned>,
    record: Option<&ObjectRecord>,
) -> cairn_proto::Result<()> {
    let mut directory = call.files.new_directory(&node(path).into(), canned.map_or(MODE, Canned::mode))?;
    let (mut ops, mark) = (vec![arrival::note_new(path)], format!("{}:{}", directory.uid, directory.gid));
    if let Some((rights, sticky)) = shared_rights(&call.gateway, path, directory.uid).await? {
        ops.push(shared_prefix::mark(path));
        if canned.is_none() {
            directory = Mkdir { mode: rights.mode | sticky, umask: 0, gid: rights.gid, ..directory };
        }
    }
    ops.push(record.map_or_else(|| set_xattr(node(path), IMPLICIT, mark), |record| record.store(node(path))));
    ops.insert(0, Op::Mkdir(directory));
    call.transact(Vec::new(), ops).await.map(drop)
}

/// Returns the rights and the sticky bit of a user's new prefix, if its parent is shared and has no lists.
async fn shared_rights(
    gateway: &Gateway,
    path: &str,
    uid: u32,
) -> cairn_proto::Result<Option<(Rights, u32)>> {
    let (parent, rights) = gateway.rights_at(node(above(path)), true).await?;
    Ok(rights.of_shared_prefix(uid).filter(|_| !parent.acl).map(|rights| (rights, parent.mode & STICKY)))
}

fn above(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(above, _)| above)
}

/// Creates the directory of a key with a slash at its end, or describes it anew. It stays when it is empty.
pub async fn create(
    call: &Call,
    directory: &ObjectPath,
    record: ObjectRecord,
    canned: Option<Canned>,
) -> Result<()> {
    call.check_confined(directory).await?;
    shared_prefix::check_own(call, directory).await?;
    let record = ObjectRecord { public: canned == Some(Canned::Public), ..record };
    for _ in 0..MAX_ATTEMPTS {
        let found = call.find_at(directory).await?;
        let current = match &found {
            Some(object) if call.is_deleted(object).await? => None,
            found => found.as_ref(),
        };
        Condition::of(&call.headers).check(current)?;
        if let Some(Object { attr, .. }) = found {
            let first = match canned {
                Some(canned) => canned.on_directory(call, directory, &attr).await?,
                None => Vec::new(),
            };
            if keep(call, Object { attr, record: record.clone() }, first).await? {
                return Ok(());
            }
            continue;
        }
        match make_prefix(call, &directory.path, canned, Some(&record)).await {
            Err(error) if error.code == ErrorCode::NotFound => create_parents(call, directory).await?,
            // Another client was faster, unless a file has the name.
            Err(error) if error.code == ErrorCode::Exists && call.find_at(directory).await?.is_some() => {}
            made => return made.map_err(of_parent),
        }
    }
    Err(contended())
}

/// Takes the mark from a directory, and stores its record. `false`: it is gone.
async fn keep(call: &Call, directory: Object, mut first: Vec<Op>) -> Result<bool> {
    let at = by_inode(directory.attr.inode);
    // Only a mark that is there can be removed.
    first.extend([set_xattr(at.clone(), IMPLICIT, ""), remove_xattr(at, IMPLICIT)]);
    call.amend(directory, first).await
}

/// Removes the directory of a key with a slash at its end. If there are objects in it, it goes with the last of them.
pub async fn remove(call: &Call, directory: &ObjectPath) -> Result<()> {
    match call.files.remove_dir(&directory.path).await {
        Ok(()) => prune(call, directory).await,
        Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::NotDirectory) => {}
        Err(error) if error.code == ErrorCode::NotEmpty => {
            let ops = vec![
                set_xattr(directory.node(), IMPLICIT, "1"),
                ObjectRecord::default().store(directory.node()),
            ];
            unless_missing(call.transact(Vec::new(), ops).await)?;

            // Clients delete keys in parallel: the last object may have gone before the mark was there.
            if prune_one(call, &directory.path).await.unwrap_or(false) {
                prune(call, directory).await;
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Removes the marked directories above a key that are empty now. What fails stays, and shows up as an empty directory.
pub async fn prune(call: &Call, removed: &ObjectPath) {
    for parent in removed.parents() {
        match prune_one(call, parent).await {
            Ok(true) => {}
            Ok(false) => return,
            // A refused upload may have created only those above it.
            Err(error) if error.code == ErrorCode::NotFound => {}
            Err(error) => {
                tracing::debug!(%error, path = parent, "empty directory not removed");
                return;
            }
        }
    }
}

/// Returns whether the directory was removed.
async fn prune_one(call: &Call, path: &str) -> cairn_proto::Result<bool> {
    // Asked first, because the log would have an entry for each attempt to remove a directory.
    if !wire::page(&call.files, node(path), b"", 1, IMPLICIT).await?.is_empty {
        return Ok(false);
    }
    let Some(attr) = without_settings(&call.gateway, path).await? else { return Ok(false) };
    let expected = vec![unchanged(node(path), &attr)];
    match call.transact(expected, vec![Op::Rmdir(Rmdir { at: Some(node(path)), remover: 0 })]).await {
        Err(error) if matches!(error.code, ErrorCode::NotEmpty | ErrorCode::Stale) => Ok(false),
        done => done.map(|_| true),
    }
}

/// Returns the attributes of a directory, if it is marked and is like one that its creator would get there now.
async fn without_settings(gateway: &Gateway, path: &str) -> cairn_proto::Result<Option<Attr>> {
    let (_, mark) = with_xattr(&gateway.root, node(path), false, 0, IMPLICIT).await?;
    let Some(mark) = mark else { return Ok(None) };
    let (attr, rights) = gateway.rights_at(node(path), false).await?;
    let (cluster, root) = (&gateway.cluster, Cred::root());
    let ((parent, inherited), (_, handed_down), usage, names) = tokio::try_join!(
        gateway.with_list(node(above(path)), true, acl::DEFAULT),
        gateway.with_list(node(path), false, acl::DEFAULT),
        cluster.usage(&root, node(path)),
        cluster.list_xattr(&root, node(path)),
    )?;
    let creator = creator(&mark).unwrap_or(Cred { uid: attr.uid, gid: attr.gid, groups: Vec::new() });
    let tree = usage.tree.unwrap_or_default();
    let shared = shared_rights(gateway, path, creator.uid).await?;
    let was_shared = names.iter().any(|name| &name[..] == shared_prefix::ATTRIBUTE);
    let shared = shared.filter(|(shared, _)| *shared == rights || was_shared);
    let (usual, sticky) =
        shared.unwrap_or_else(|| (Rights::inherited(&creator, MODE, &parent, inherited.clone()), 0));
    let has_settings = handed_down != inherited
        || rights != usual
        || attr.mode & !MODE != parent.mode & SETGID | sticky
        || Policy::of(&attr) != Policy::of(&parent)
        || tree.max_bytes.or(tree.max_names).is_some()
        || names.iter().any(|name| {
            ![IMPLICIT, ATTRIBUTE, arrival::ATTRIBUTE, shared_prefix::ATTRIBUTE].contains(&&name[..])
                && !acl::is_list(name)
        });
    Ok((!has_settings).then_some(attr))
}

/// Returns the user that a mark names. That of a directory which was not created with it names none.
fn creator(mark: &[u8]) -> Option<Cred> {
    let (uid, gid) = std::str::from_utf8(mark).ok()?.split_once(':')?;
    Some(Cred { uid: uid.parse().ok()?, gid: gid.parse().ok()?, groups: Vec::new() })
}

/// Removes a directory in which there are only directories and drafts. Others have `NotEmpty`, and nothing is removed.
/// `remove_dir_all` would take an object with it that is being written.
pub async fn remove_empty_tree(call: &Call, top: &str) -> cairn_proto::Result<()> {
    match call.files.remove_dir(top).await {
        Err(error) if error.code == ErrorCode::NotEmpty => {}
        done => return done,
    }
    let (mut walk, mut removals) = (call.files.walk(top).await?, Vec::new());
    while let Some(entry) = walk.next_entry().await.map_err(|failed| failed.error)? {
        let is_dir = entry.metadata().is_dir();
        if !(is_dir || is_draft_name(entry.file_name().as_encoded_bytes())) || removals.len() > MAX_EMPTY {
            return Err(ErrorCode::NotEmpty.into());
        }
        let at = Some(Location::from(&entry).node()?);
        removals.push(if is_dir {
            Op::Rmdir(Rmdir { at, remover: 0 })
        } else {
            Op::Unlink(Unlink { at, skip_trash: true, remover: 0 })
        });
    }
    removals.reverse();
    for step in removals.chunks(MAX_TRANSACTION) {
        call.transact(Vec::new(), step.to_vec()).await?;
    }
    Ok(())
}
