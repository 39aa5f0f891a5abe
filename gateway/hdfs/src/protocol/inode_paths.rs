//! Paths that begin with the number of an inode: `/.reserved/.inodes/NUMBER`.
//!
//! As in HDFS, they are replaced by the inode's ordinary path before anything else happens. So the caller needs the
//! permissions for all directories above, and a number that was guessed opens nothing.

use bytes::Bytes;
use cairn_proto::fs::answer::Result as Answer;
use cairn_proto::fs::query::Op;
use cairn_proto::fs::{Cred, FileKind, ListDirectory, ListInodes, NodeRef};
use cairn_proto::{ErrorCode, snapshot};

use crate::exception::{At, Exception, Result};
use crate::gateway::Gateway;
use crate::paths;

/// What comes before the number.
pub const PREFIX: &str = "/.reserved/.inodes/";

/// Returns the ordinary path that a path stands for.
pub async fn resolve(gateway: &Gateway, cred: &Cred, path: &str) -> Result<String> {
    let Some(rest) = path.strip_prefix(PREFIX) else { return Ok(path.to_owned()) };
    let (number, below) = rest.split_once('/').unwrap_or((rest, ""));
    // Java's numbers have a sign.
    let inode = number
        .parse::<i64>()
        .map_err(|_| Exception::file_not_found(format!("Invalid inode path: {path}")))?;
    let found = match path_of(gateway, inode as u64).await {
        Err(error) if paths::is_missing(error.code) => None,
        found => found.at(path)?,
    };
    let missing = || Exception::file_not_found(format!("File for given inode path does not exist: {path}"));
    let found = found.filter(|found| !paths::is_hidden(found.as_bytes())).ok_or_else(missing)?;
    // Later errors quote the path, and the text of this one has names from it.
    if let Err(error) = gateway.cluster.stat(cred, paths::node(&found)?, false).await {
        return Err(Exception::at(path, error.code.into()));
    }
    Ok(match below {
        "" => found,
        ".." => paths::parent(&found).to_owned(),
        below => paths::join(&found, below),
    })
}

/// Returns a path of an inode, unless it lies in a snapshot. A file is looked for in the directory whose usage it counts to.
async fn path_of(gateway: &Gateway, inode: u64) -> cairn_proto::Result<Option<String>> {
    let (cluster, root) = (&gateway.cluster, Cred::root());
    let attr = cluster.stat(&root, paths::by_inode(inode), false).await?;
    if snapshot::is_inside(attr.inode) || attr.nlink == 0 || attr.kind() == FileKind::Symlink {
        return Ok(None);
    }
    let is_directory = attr.kind() == FileKind::Directory;
    let at = NodeRef { inode, path: if is_directory { "" } else { ".." }.into() };
    let directory = cluster.usage(&root, at).await?.tree.unwrap_or_default();
    let Ok(above) = String::from_utf8(directory.path.into()) else { return Ok(None) };
    if is_directory {
        return Ok(Some(above));
    }
    let mut list = ListDirectory {
        at: Some(paths::by_inode(directory.inode)),
        after: Bytes::new(),
        limit: 0,
        details: false,
    };
    loop {
        let ask = Op::ListInodes(ListInodes { list: Some(list.clone()), inodes: vec![inode] });
        let Answer::Listing(page) = cluster.query(&root, ask).await? else {
            return Err(ErrorCode::Malformed.because("no listing"));
        };
        let mut own = page.entries.iter().filter(|entry| entry.attr.is_some_and(|attr| attr.inode == inode));
        if let Some(entry) = own.find(|entry| paths::is_listable(&entry.name, &attr)) {
            return Ok(Some(paths::join(&above, &String::from_utf8_lossy(&entry.name))));
        }
        let Some(last) = page.entries.last().filter(|_| !page.end) else { return Ok(None) };
        list.after = last.name.clone();
    }
}
