//! Resolves file handles that programs have kept: NFS servers and others use one when the kernel has long
//! evicted the inode, or after another mount.
//!
//! A handle is an inode's number and its generation. The kernel looks up the name `.` in the inode, of
//! whatever kind it is. It finds the path from a directory to the root by `..`, and the name of each
//! directory on it by reading the parent.

use std::time::Instant;

use cairn_proto::fs::{Attr, NodeRef};
use cairn_proto::snapshot::parts;
use cairn_proto::{ErrorCode, ROOT_INODE, Result};

use crate::callers::credentials::ROOT;
use crate::device::reply::Entry;
use crate::device::request::Caller;
use crate::kernel_cache::Inode;
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::node_refs::node;
use crate::operations::lookup::Lookups;

impl Lookups {
    /// Looks up `.` or `..` in an inode that the kernel knows from a handle; `None` for an ordinary name.
    pub(crate) async fn by_handle(&self, caller: Caller, (node, name): Name<'_>) -> Result<Option<Entry>> {
        let (node, attr) = match name {
            b"." => (node, self.lookup_self(node.inode()).await?),
            b".." => {
                let parent = self.lookup_parent(node.inode()).await?;
                if let Some((0, _)) = parts(node.inode()) {
                    self.searches.begin(caller.pid, parent.inode);
                }
                (self.cache.get(parent.inode, Inode::current_node), parent)
            }
            _ => return Ok(None),
        };
        if attr.inode == ROOT_INODE && self.device.root() != ROOT_INODE {
            // The kernel would take it for the root of the mount.
            return Err(ErrorCode::Stale.because("the directory has been moved out of the mounted one"));
        }
        let node = self.device.number(node);
        Ok(Some(self.replies.show_entry(Entry {
            attr_ttl: self.replies.attr_ttl(&attr),
            ..self.replies.entry_without_name(node, &attr)
        })))
    }

    async fn lookup_self(&self, inode: u64) -> Result<Attr> {
        let asked = Instant::now();
        let attr = self.cluster.stat(&ROOT, node(inode), false).await?;
        // An inode without a name may still exist for a while, but not for new users.
        if attr.nlink == 0 && self.cluster.opened(inode).is_none() {
            return Err(ErrorCode::Stale.because(format!("inode {inode} has no name")));
        }
        Ok(self.attrs.merge_attrs(attr, asked))
    }

    async fn lookup_parent(&self, inode: u64) -> Result<Attr> {
        let asked = Instant::now();
        Ok(self.attrs.merge_attrs(self.parent_of(inode).await?, asked))
    }

    /// Asks the namenode for the parent of a directory.
    pub(super) async fn parent_of(&self, inode: u64) -> Result<Attr> {
        let parent = NodeRef { inode, path: if inode == self.device.root() { "" } else { ".." }.into() };
        self.cluster.stat(&ROOT, parent, false).await
    }
}
