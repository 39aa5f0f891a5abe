//! Deleting names. A tree disappears in one step, whatever is in it.

use cairn_proto::fs::{Attr, Cred, FileKind};
use cairn_proto::{ErrorCode, snapshot};

use super::permission::{self, ALL, Required, ResolvedPath};
use super::removal;
use super::walk::Walk;
use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::{Caller, methods};
use crate::paths;
use crate::proto::{DeleteRequest, DeleteResponse};

methods! {
    "delete" => delete;
}

/// Deletes a file, or a directory with all that is in it if `recursive`. The answer is `false` if there is no such thing.
/// While the cluster's trash is on, it keeps what is deleted.
pub async fn delete(gateway: &Gateway, caller: &Caller, request: &DeleteRequest) -> Result<DeleteResponse> {
    let (path, cluster, cred, call) = (&request.src, &gateway.cluster, &caller.cred, caller.call);
    let Ok(at) = paths::node(path) else { return Ok(DeleteResponse { result: false }) };
    if at.path.is_empty() {
        return refuse_root(caller, request.recursive);
    }
    let deleted = if request.recursive {
        match cluster.stat(cred, at.clone(), false).await {
            Ok(attr) if snapshot::is_inside(attr.inode) => Err(ErrorCode::ReadOnly.into()),
            Ok(attr) if attr.kind() == FileKind::Directory => {
                delete_tree(gateway, caller, path, attr).await?
            }
            Ok(_) => removal::remove_file(cluster, caller, at).await,
            Err(error) => Err(error),
        }
    } else {
        // Most of what is deleted this way are files: one mutation is enough for them.
        match removal::remove_file(cluster, caller, at.clone()).await {
            Err(error) if error.code == ErrorCode::IsDirectory => {
                cluster.once(call, cluster.rmdir(cred, at)).await
            }
            result => result,
        }
    };
    match deleted {
        Ok(()) => Ok(DeleteResponse { result: true }),
        Err(error)
            if matches!(error.code, ErrorCode::NotFound | ErrorCode::NameTooLong | ErrorCode::Stale) =>
        {
            Ok(DeleteResponse { result: false })
        }
        Err(error) => Err(permission::refusal(gateway, caller, path, error, &Required::REMOVE).await),
    }
}

fn refuse_root(caller: &Caller, recursive: bool) -> Result<DeleteResponse> {
    permission::require_superuser(caller)?;
    if recursive {
        Ok(DeleteResponse { result: false })
    } else {
        Err(Exception::at("/", ErrorCode::NotEmpty.into()))
    }
}

async fn delete_tree(
    gateway: &Gateway,
    caller: &Caller,
    path: &str,
    attr: Attr,
) -> Result<cairn_proto::Result<()>> {
    let (names, permitted) =
        tokio::join!(count_names(gateway, path, &attr), check_subtree(gateway, caller, path, attr));
    let names = names?;
    if let Err(denial) = permitted {
        // HDFS names the directory above first, if that refuses, too.
        ResolvedPath::resolve(gateway, caller, path).await?.check(caller, &Required::REMOVE)?;
        return Err(denial);
    }
    let (cluster, at) = (&gateway.cluster, paths::node(path)?);
    if names == 0 {
        match cluster.once(caller.call, cluster.rmdir(&caller.cred, at.clone())).await {
            Err(error) if error.code == ErrorCode::NotEmpty => {}
            result => return Ok(result),
        }
    }
    Ok(removal::remove_tree(cluster, caller, at).await)
}

/// Returns the number of names below a directory. Neither it nor one below it may have snapshots: they would be lost.
async fn count_names(gateway: &Gateway, path: &str, attr: &Attr) -> Result<u64> {
    let (cluster, root) = (&gateway.cluster, Cred::default());
    let (usage, snapshots) =
        tokio::join!(cluster.usage(&root, paths::by_inode(attr.inode)), cluster.snapshots(&root, None));
    let failed = |error| Exception::at(path, error);
    let tree = usage.map_err(failed)?.tree.unwrap_or_default();
    let directory = String::from_utf8_lossy(&tree.path);
    for snapshot in snapshots.map_err(failed)? {
        let found = String::from_utf8_lossy(&snapshot.path);
        if paths::is_within(&found, &directory) {
            return Err(Exception::at(&found, ErrorCode::Busy.into()));
        }
    }
    Ok(tree.names)
}

/// Returns an error unless the caller has all permissions on each directory of a tree that is not empty.
pub async fn check_subtree(gateway: &Gateway, caller: &Caller, path: &str, top: Attr) -> Result<()> {
    if caller.cred.uid == 0 || top.kind() != FileKind::Directory {
        return Ok(());
    }
    let root = Cred::default();
    let mut walk = Walk::new(&gateway.cluster, &root, path, top);
    while let Some(page) = walk.next().await {
        let page = page.map_err(|(directory, error)| Exception::at(&directory.path, error))?;
        let attr = &page.directory.attr;
        if !page.entries.is_empty() && permission::permitted(gateway, caller, attr).await != ALL {
            return Err(permission::denial(gateway, caller, &page.directory.path, attr, ALL));
        }
    }
    Ok(())
}
