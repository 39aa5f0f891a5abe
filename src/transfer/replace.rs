//! Replaces an old file by a new one of the same name.
//!
//! Programs that have the old file open, run it or have it mapped keep its content: the new file is created
//! beside it and renamed over it. It gets the attributes that an overwritten file would have kept.

use cairn_client::{Error, ErrorCode, fs};

use super::rights::OWNER_ONLY;
use super::{Inode, NewFile, Rights, Temporaries, copy_extended};
use crate::client::Client;
use crate::path_error::PathError;
use crate::paths::{ClusterPath, by_inode, temporary_name};

/// Write permission of a file's owner.
const OWNER_MAY_WRITE: u32 = 0o200;

/// Returns the file that has the name of `new` now. Fails if `new` may not replace it.
pub(super) async fn existing(client: &Client, new: &NewFile) -> Result<Option<fs::Attr>, PathError> {
    let refused = |code: ErrorCode| Err(PathError::Remote(new.path.clone(), code.into()));
    match client.stat_if_exists(&new.path, false).await? {
        Some(attr) if attr.kind() == fs::FileKind::Directory => refused(ErrorCode::IsDirectory),
        Some(_) if !new.overwrite => refused(ErrorCode::Exists),
        old => Ok(old),
    }
}

/// Creates `new` by `make`, which creates a whole file in one mutation. `old` is the file to replace, if any.
///
/// If a file with another inode would lose an attribute of the old one, the old one is overwritten.
pub(super) async fn in_one_step<F>(
    client: &Client,
    new: &NewFile,
    old: Option<fs::Attr>,
    temporaries: &Temporaries,
    make: impl Fn(fs::CreateFile) -> F + Send + Sync,
) -> Result<fs::Attr, PathError>
where
    F: Future<Output = Result<fs::Attr, Error>> + Send,
{
    let gets_new_inode = |old: &fs::Attr| match new.inode {
        Inode::Either => is_replaceable(&client.cred, old),
        Inode::New => old.kind() == fs::FileKind::File,
        Inode::Old => false,
    };
    if let Some(old) = old.filter(gets_new_inode) {
        let beside = |request| {
            let made = make(request);
            async { made.await.map_err(PathError::remote(&new.path)) }
        };
        match under_temporary_name(client, new, Some(&old), temporaries, beside).await {
            // The directory or its quota of names rejects a new file; the old one may still be writable.
            Err(PathError::Remote(_, error))
                if matches!(
                    error.code,
                    ErrorCode::PermissionDenied | ErrorCode::NotPermitted | ErrorCode::QuotaExceeded
                ) && old.nlink == 1 => {}
            made => return made,
        }
    }
    let request = fs::CreateFile {
        at: Some(new.path.node()),
        mode: new.mode,
        uid: new.uid,
        gid: new.gid,
        exclusive: !new.overwrite,
        truncate: new.overwrite,
        replication: new.replication,
        coding: new.coding,
        ..Default::default()
    };
    // An overwritten file keeps its rights unless they are to be the source's.
    let Some(kept) = &new.kept else { return make(request).await.map_err(PathError::remote(&new.path)) };
    let overwritten = match old {
        Some(old) if old.kind() == fs::FileKind::Symlink => client.stat_if_exists(&new.path, true).await?,
        old => old,
    };
    let closed = overwritten.filter(|old| old.kind() == fs::FileKind::File && may_show_more(old, kept));
    let set_mode = |inode, mode| {
        let request = fs::SetAttr { at: Some(by_inode(inode)), mode: Some(mode), ..Default::default() };
        client.cluster.set_attr(&client.cred, request)
    };
    if let Some(old) = closed {
        set_mode(old.inode, old.mode & OWNER_ONLY).await.map_err(PathError::remote(&new.path))?;
    }
    let made = make(request).await;
    // After a timeout the content may be the new one, and the file stays closed.
    if let (Err(error), Some(old)) = (&made, closed)
        && client.stat(&new.path, true).await.is_ok_and(|is| is.mtime_ns == old.mtime_ns)
        && error.code != ErrorCode::NoLeader
    {
        // The error that counts is the first.
        let _ = set_mode(old.inode, old.mode).await;
    }
    let made = made.map_err(PathError::remote(&new.path))?;
    kept.give(client, made, new.mtime_ns).await.map_err(PathError::remote(&new.path))
}

/// Whether somebody might read the file `old` who may not read one with the rights `kept`.
fn may_show_more(old: &fs::Attr, kept: &Rights) -> bool {
    let allowed =
        if old.gid == kept.owner.1 && !old.acl { kept.mode_without_list() } else { kept.first_mode() };
    old.mode & 0o044 & !allowed != 0
}

/// Whether another inode can have everything that `old` has: its only name, its owner and group. A file that
/// may not be written to is not replaced either.
fn is_replaceable(cred: &fs::Cred, old: &fs::Attr) -> bool {
    let own_group = old.gid == cred.gid || cred.groups.contains(&old.gid);
    let own = old.uid == cred.uid && own_group && old.mode & OWNER_MAY_WRITE != 0;
    old.kind() == fs::FileKind::File && old.nlink == 1 && (cred.uid == 0 || own)
}

/// Has `make` create a file under a temporary name beside `old`, then renames it over `old`.
pub(super) async fn under_temporary_name<F>(
    client: &Client,
    new: &NewFile,
    old: Option<&fs::Attr>,
    temporaries: &Temporaries,
    make: impl FnOnce(fs::CreateFile) -> F + Send,
) -> Result<fs::Attr, PathError>
where
    F: Future<Output = Result<fs::Attr, PathError>> + Send,
{
    let Some(name) = new.path.name() else {
        return Err(PathError::Remote(new.path.clone(), ErrorCode::IsDirectory.into()));
    };
    let temporary = new.path.parent().join(&temporary_name(name, "put"));
    temporaries.begin(&temporary);
    let old = old.filter(|attr| attr.kind() == fs::FileKind::File);
    match make_and_rename(client, new, old, &temporary, make).await {
        Ok(attr) => {
            temporaries.done(&temporary);
            Ok(attr)
        }
        Err(error) => {
            temporaries.discard(&client.cluster, &client.cred, &temporary).await;
            Err(error)
        }
    }
}

/// Like [`under_temporary_name`], with a name that stays if the copy is interrupted: `make` continues what is there.
pub(super) async fn under_kept_name<F>(
    client: &Client,
    new: &NewFile,
    partial: &ClusterPath,
    make: impl FnOnce(fs::CreateFile) -> F + Send,
) -> Result<fs::Attr, PathError>
where
    F: Future<Output = Result<fs::Attr, PathError>> + Send,
{
    let old = existing(client, new).await?.filter(|attr| attr.kind() == fs::FileKind::File);
    let open = |request| make(fs::CreateFile { exclusive: false, ..request });
    make_and_rename(client, new, old.as_ref(), partial, open).await
}

async fn make_and_rename<F>(
    client: &Client,
    new: &NewFile,
    old: Option<&fs::Attr>,
    temporary: &ClusterPath,
    make: impl FnOnce(fs::CreateFile) -> F + Send,
) -> Result<fs::Attr, PathError>
where
    F: Future<Output = Result<fs::Attr, PathError>> + Send,
{
    let refused = |error: Error| PathError::Remote(new.path.clone(), error);
    let (replication, coding) = match (new.replication, old) {
        (0, Some(old)) => (old.replication, old.coding),
        _ => (new.replication, new.coding),
    };
    let request = fs::CreateFile {
        at: Some(temporary.node()),
        // Users who may not read the final file must not be able to read the temporary one.
        mode: if old.is_some() || new.kept.is_some() { 0o600 } else { new.mode },
        uid: new.uid,
        gid: new.gid,
        exclusive: true,
        replication,
        coding,
        ..Default::default()
    };
    let mut attr = make(request).await?;
    if let Some(old) = old {
        copy_extended(client, by_inode(old.inode), by_inode(attr.inode), &new.path).await?;
    }
    if let Some(kept) = &new.kept {
        attr = kept.give(client, attr, new.mtime_ns).await.map_err(refused)?;
    } else if let Some(old) = old {
        attr = keep_rights(client, new, old, attr).await?;
    }
    let mode = if new.overwrite { fs::RenameMode::Replace } else { fs::RenameMode::NoReplace };
    let request = fs::Rename { from: Some(temporary.node()), to: Some(new.path.node()), mode: mode as i32 };
    client.cluster.rename(&client.cred, request).await.map_err(refused)?;
    Ok(attr)
}

/// Gives `made`, which is to replace `old`, the rights that an overwritten file keeps.
async fn keep_rights(
    client: &Client,
    new: &NewFile,
    old: &fs::Attr,
    mut made: fs::Attr,
) -> Result<fs::Attr, PathError> {
    let rights = Rights::of(client, &new.path, old).await?;
    if made.gid != old.gid {
        // A certificate may have groups that this process does not know of.
        let request =
            fs::SetAttr { at: Some(by_inode(made.inode)), gid: Some(old.gid), ..Default::default() };
        made = client.cluster.set_attr(&client.cred, request).await.unwrap_or(made);
    }
    rights.give(client, made, None).await.map_err(PathError::remote(&new.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_renamed_over_only_where_nothing_is_lost() {
        let old = fs::Attr {
            kind: fs::FileKind::File as i32,
            uid: 10,
            gid: 20,
            mode: 0o644,
            nlink: 1,
            ..Default::default()
        };
        let cred = |uid, gid, groups: &[u32]| fs::Cred { uid, gid, groups: groups.to_vec() };
        assert!(is_replaceable(&cred(0, 0, &[]), &old) && is_replaceable(&cred(10, 1, &[20]), &old));
        assert!(!is_replaceable(&cred(11, 20, &[]), &old), "it would be another's");
        assert!(!is_replaceable(&cred(10, 1, &[]), &old), "it would be another group's");
        assert!(!is_replaceable(&cred(10, 20, &[]), &fs::Attr { mode: 0o444, ..old }), "it is protected");
        for other in [fs::Attr { nlink: 2, ..old }, fs::Attr { kind: fs::FileKind::Symlink as i32, ..old }] {
            assert!(!is_replaceable(&cred(0, 0, &[]), &other));
        }
    }
}
