//! Turns the kernel's nodes and names into the references that the cluster takes.

use bytes::Bytes;
use cairn_proto::fs::NodeRef;
use cairn_proto::{Result, path};

use crate::kernel_cache::dentries::Name;

/// Returns a reference to the inode itself.
pub(crate) fn node(inode: u64) -> NodeRef {
    NodeRef { inode, path: Bytes::new() }
}

/// Returns a reference to a name in a directory.
pub(crate) fn child((parent, name): Name<'_>) -> Result<NodeRef> {
    // The kernel passes names longer than any file system's limit.
    path::check_name(name)?;
    Ok(NodeRef { inode: parent.inode(), path: Bytes::copy_from_slice(name) })
}
