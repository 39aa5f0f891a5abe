//! Methods that read and write files.

mod change;
mod concat;
mod create;
mod lease;
mod pipeline;
mod read;

use cairn_engine::{Cluster, Handle};
use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, Cred, FileKind, NodeRef};

use super::Hdfs;
use super::permission::{READ, WRITE};
use crate::exception::{At, Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::paths;
use crate::writers::Author;

pub use create::{append, create};
pub use lease::{complete, fsync, is_file_closed, list_open_files, recover_lease, renew_lease};
pub use pipeline::{
    abandon_block, add_block, get_additional_datanode, update_block_for_pipeline, update_pipeline,
};
pub use read::{
    get_block_locations, get_preferred_block_size, get_server_defaults, is_atime_due, report_bad_blocks,
};

/// Returns a file with which the caller may do what `wanted` says.
pub async fn file_at(gateway: &Gateway, caller: &Caller, path: &str, wanted: u32) -> Result<Attr> {
    match Hdfs::new(gateway, caller).access(path, wanted).await? {
        file if file.kind() == FileKind::File => Ok(file),
        _ => Err(Exception::file_not_found(format!("Path is not a file: {path}"))),
    }
}

/// Opens a file that the caller may read. It outlives its name while the handle exists.
pub async fn open_at(gateway: &Gateway, caller: &Caller, path: &str) -> Result<(Attr, Handle)> {
    let mut deleted = None;
    loop {
        let file = file_at(gateway, caller, path, READ).await?;
        if let Some(mixed) = gateway.cluster.check_version(&Cred::root(), &file).await.at(path)? {
            return Err(Exception::io(format!("{path}: {}", mixed.text())));
        }
        match gateway.cluster.open_handle_with(file.inode, Some(file)).await {
            // Another file may have taken the name meanwhile.
            Err(error) if error.code == ErrorCode::Stale && deleted != Some(file.inode) => {
                deleted = Some(file.inode)
            }
            opened => return Ok((file, opened.at(path)?)),
        }
    }
}

/// Returns the inode of a file that its client writes. Clients name it by its number, because the file may have been
/// renamed; old ones only by its path.
async fn inode_of(gateway: &Gateway, caller: &Caller, path: &str, file_id: Option<u64>) -> Result<u64> {
    match file_id {
        Some(inode) if inode > 0 => Ok(inode),
        _ => file_at(gateway, caller, path, WRITE).await.map(|file| file.inode),
    }
}

/// Returns a file that was not deleted. Bytes of a deleted one are lost, so its writer has to know.
async fn existing(gateway: &Gateway, path: &str, inode: u64) -> Result<Attr> {
    // Most files keep their path while they are written, and need no second query.
    if let Ok(at) = paths::node(path)
        && let Ok(file) = gateway.cluster.stat(&Cred::root(), at, true).await
        && file.inode == inode
    {
        return Ok(file);
    }
    match outside_trash(&gateway.cluster, inode).await {
        Ok(Some(file)) => Ok(file),
        Err(error) if !matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale) => {
            Err(Exception::at(path, error))
        }
        _ => {
            // Its client gives up, but may go on renewing its leases.
            gateway.writers.forget(inode);
            let text = format!("File does not exist: {path} (inode {inode}): it was deleted or replaced");
            Err(Exception::file_not_found(text))
        }
    }
}

/// Returns a file unless it has no name, or only one in the trash. Deleted trees lie there, too, while the trash is off.
async fn outside_trash(cluster: &Cluster, inode: u64) -> cairn_proto::Result<Option<Attr>> {
    let root = Cred::root();
    let file = cluster.stat(&root, paths::by_inode(inode), false).await?;
    if file.nlink != 1 {
        return Ok((file.nlink > 1).then_some(file));
    }
    let usage = cluster.usage(&root, NodeRef { inode, path: "..".into() }).await?;
    let directory = usage.tree.unwrap_or_default().path;
    Ok((!paths::is_hidden(&directory)).then_some(file))
}

/// Returns who writes a file, for a call of its client.
fn author(caller: &Caller, path: &str, client: &str) -> Author {
    Author {
        path: path.to_owned(),
        client: client.to_owned(),
        user: caller.user.clone(),
        cred: caller.cred.clone(),
        address: caller.address,
    }
}
