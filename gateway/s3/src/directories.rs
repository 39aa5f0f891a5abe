//! Directories that come and go with the objects in them.
//!
//! S3 has no directories. So the gateway creates those that a key needs, marks them, and removes them with the last object.
//! A directory without the mark was made by somebody who wants it, and stays until it is empty and its key is deleted. One
//! with [settings of its own](crate::directory_settings) stays even then.

use std::sync::atomic::Ordering;

use cairn_engine::filesystem::{Location, is_draft_name};
use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, Cred, FileKind, Mkdir, Rmdir, Unlink};
use cairn_proto::inode_rules::STICKY;
use cairn_proto::limits::MAX_TRANSACTION;
use cairn_proto::path::by_inode;

use crate::arrival;
use crate::call::Call;
use crate::conditions::Condition;
use crate::directory_settings::{DirectorySettings, MODE, Permissions, above, has_schedule, shared_rights};
use crate::error::{MAX_ATTEMPTS, Result, contended, is_missing, no_such_bucket, unless_missing};
use crate::key_path::{ObjectPath, node, of_parent};
use crate::lookup::Object;
use crate::object_record::{ATTRIBUTE, IMPLICIT, ObjectRecord};
use crate::rights::Canned;
use crate::shared_prefix;
use crate::wire::{self, remove_xattr, set_xattr, unchanged, with_xattr};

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
    let (mut ops, mark) = (vec![arrival::note_new(path)], mark_of(directory.uid, directory.gid));
    let (parent, rights) = call.gateway.rights_at(node(above(path)), true).await?;
    if let Some(rights) = shared_rights(&parent, &rights, directory.uid) {
        ops.push(shared_prefix::mark(path));
        if canned.is_none() {
            directory =
                Mkdir { mode: rights.mode | parent.mode & STICKY, umask: 0, gid: rights.gid, ..directory };
        }
    }

    ops.push(match record {
        None => set_xattr(node(path), IMPLICIT, mark),
        Some(record) => {
            let given = Permissions::of_new(&call.gateway, path, &call.caller.cred, canned).await?;
            ObjectRecord { put_permissions: Some(given.fingerprint()), ..record.clone() }.store(node(path))
        }
    });
    ops.insert(0, Op::Mkdir(directory));
    call.transact(Vec::new(), ops).await.map(drop)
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
        if let Some(Object { attr, record: ObjectRecord { mut put_permissions, .. } }) = found {
            let first = match canned {
                Some(canned) => canned.on_directory(call, directory, &attr).await?,
                None => Vec::new(),
            };
            // The only change that a PUT makes to an existing directory is to close it.
            if !first.is_empty() {
                let settings = DirectorySettings::of(&call.gateway, &directory.path).await?;
                let is_plain = settings.are_as_put(put_permissions.as_deref())
                    || settings.are_usual_for(&settings.owner());
                put_permissions = is_plain.then(|| settings.permissions.closed().fingerprint());
            }

            let record = ObjectRecord { put_permissions, ..record.clone() };
            if keep(call, Object { attr, record }, first).await? {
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

/// Deletes a key with a slash at its end. Its directory stays if it has settings or snapshots, or if the user may not remove
/// it. That is no error: a client that empties a prefix would stop, after it has deleted all objects.
pub async fn remove(call: &Call, directory: &ObjectPath) -> Result<()> {
    // The user must reach the directory, but may remove it without the permission to read its record.
    let found = async {
        let reached = call.files.cluster().stat(&call.caller.cred, directory.node(), false).await?;
        with_xattr(&call.gateway.root, by_inode(reached.inode), false, 0, ATTRIBUTE).await
    };
    let found = unless_missing(found.await)?;
    let Some((attr, value)) = found.filter(|(attr, _)| attr.kind() == FileKind::Directory) else {
        return Ok(());
    };
    let key = DirectoryKey {
        was_put: value.as_deref().is_some_and(ObjectRecord::is_directory_key),
        put_permissions: ObjectRecord::of(&attr, value.as_deref()).put_permissions,
        attr,
    };

    use ErrorCode::{Busy, NotPermitted, PermissionDenied};
    match remove_key(call, directory, &key).await {
        Err(error) if is_missing(&error) || matches!(error.code, Busy | NotPermitted | PermissionDenied) => {
            tracing::debug!(%error, path = directory.path, "directory not removed");
            Ok(())
        }
        done => Ok(done?),
    }
}

/// The key of a directory that exists.
struct DirectoryKey {
    attr: Attr,
    /// A client has put it, so it is listed beside the objects in the directory.
    was_put: bool,
    /// See [`ObjectRecord::put_permissions`].
    put_permissions: Option<String>,
}

async fn remove_key(call: &Call, directory: &ObjectPath, key: &DirectoryKey) -> cairn_proto::Result<()> {
    let (at, path) = (directory.node(), &directory.path);
    let removal = || remove_without_settings(call, path, key);
    let awaits_content = match call.gateway.cluster.despite_drafts(&call.caller.cred, &at, removal).await {
        Ok(true) => {
            prune(call, directory).await;
            return Ok(());
        }
        Ok(false) => false,
        // Hadoop deletes the keys of all parents of a new object, so this must not doom a directory from a mount.
        Err(error) if matches!(error.code, ErrorCode::NotEmpty | ErrorCode::Stale) => key.was_put,
        Err(error) => return Err(error),
    };

    let at = by_inode(key.attr.inode);
    let deleted = ObjectRecord { put_permissions: key.put_permissions.clone(), ..ObjectRecord::default() };
    let mut ops = vec![deleted.store(at.clone())];
    ops.extend(awaits_content.then(|| set_xattr(at, IMPLICIT, mark_of(key.attr.uid, key.attr.gid))));
    call.transact(Vec::new(), ops).await?;

    // Clients delete keys in parallel: the last object may have gone before the mark was there.
    if awaits_content && prune_one(call, path).await.unwrap_or(false) {
        prune(call, directory).await;
    }
    Ok(())
}

/// Removes the directory of a key. `false`: it has settings that the key's `PUT` did not give.
async fn remove_without_settings(call: &Call, path: &str, key: &DirectoryKey) -> cairn_proto::Result<bool> {
    let settings = DirectorySettings::of(&call.gateway, path).await?;
    let (_, mark) = with_xattr(&call.gateway.root, node(path), false, 0, IMPLICIT).await?;
    let are_plain = match mark {
        Some(mark) => settings.are_usual_for(&creator(&mark).unwrap_or_else(|| settings.owner())),
        // Gateways before 0.6.0 have left no fingerprint, and neither does a PUT on a directory that exists.
        None if key.was_put && key.put_permissions.is_none() => settings.would_return_for(&settings.owner()),
        None => settings.would_return_for(&call.caller.cred),
    };
    if !are_plain && !settings.are_as_put(key.put_permissions.as_deref()) {
        return Ok(false);
    }

    remove_unchanged(call, path, &settings.attr).await
}

/// Removes a directory that still has these attributes. `false`: it has a snapshot schedule.
async fn remove_unchanged(call: &Call, path: &str, attr: &Attr) -> cairn_proto::Result<bool> {
    if has_schedule(&call.gateway, attr).await? {
        return Ok(false);
    }

    let removal = Op::Rmdir(Rmdir { at: Some(node(path)), remover: 0 });
    call.transact(vec![unchanged(node(path), attr)], vec![removal]).await.map(|_| true)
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
    let (_, mark) = with_xattr(&call.gateway.root, node(path), false, 0, IMPLICIT).await?;
    let Some(mark) = mark else { return Ok(false) };
    let settings = DirectorySettings::of(&call.gateway, path).await?;
    if !settings.are_usual_for(&creator(&mark).unwrap_or_else(|| settings.owner())) {
        return Ok(false);
    }

    match remove_unchanged(call, path, &settings.attr).await {
        Err(error) if matches!(error.code, ErrorCode::NotEmpty | ErrorCode::Stale) => Ok(false),
        done => done,
    }
}

/// Returns the mark of a directory that this user has created.
fn mark_of(uid: u32, gid: u32) -> String {
    format!("{uid}:{gid}")
}

/// Returns the user that a mark names. Gateways before 0.6.0 have named none when they deleted a key.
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
            Op::Unlink(Unlink { at, skip_trash: true, remover: 0, is_journal: false })
        });
    }
    removals.reverse();
    for step in removals.chunks(MAX_TRANSACTION) {
        call.transact(Vec::new(), step.to_vec()).await?;
    }
    Ok(())
}
