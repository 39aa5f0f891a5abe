//! Has the kernel write the changed pages of mappings back.
//!
//! A thread of the mount opens the file and calls `fdatasync`, which waits for the write requests on every kernel. A notification
//! also drops the pages, and on Linux 6.1 and 6.12 does not wait for those that `munmap` has sent off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result};
use parking_lot::RwLock;

use super::kernel_inode::RootLock;
use super::pages::ALL;
use crate::device::Node;
use crate::device::reply::{KEEP_CACHE, NO_FLUSH, Opened, Reply};
use crate::device::request::{Header, Operation};
use crate::mount_state::MountState;

/// The threads of this process that are syncing a file of the mount.
#[derive(Default)]
pub(crate) struct SyncThreads(RwLock<BTreeSet<u32>>);

impl MountState {
    /// Writes back those of these files that can be changed through a mapping, and returns them. The kernel does not say
    /// which are mapped.
    pub(crate) async fn write_pages_back(
        self: &Arc<MountState>,
        mut inodes: Vec<u64>,
        root_lock: RootLock,
    ) -> Result<Vec<u64>> {
        let has_bytes = |inode| self.cluster.opened(inode).is_some_and(|open| open.attr().size > 0);
        inodes.retain(|&inode| self.page_sessions.has(inode) && has_bytes(inode));
        for &inode in &inodes {
            if !self.sync_pages(inode, root_lock).await {
                let mount = self.clone();
                // In a task of its own, which outlasts the deadline of the request.
                let task = tokio::spawn(async move { mount.invalidate_pages(inode, ALL).await });
                task.await
                    .map_err(|error| ErrorCode::Io.because(format!("writing pages back: {error}")))??;
            }
        }
        Ok(inodes)
    }

    /// False if the mount is restarting or cannot open the file, or pages were refused.
    async fn sync_pages(self: &Arc<MountState>, inode: u64, root_lock: RootLock) -> bool {
        let Ok(_syncing) = self.activity.syncing.try_read() else { return false };
        self.await_short_reads(inode).await;
        for node in self.aliases.all(inode) {
            if !self.sync_node(node, root_lock).await {
                return false;
            }
        }
        true
    }

    async fn sync_node(self: &Arc<MountState>, node: Node, root_lock: RootLock) -> bool {
        let Ok(Some(kernel)) = self.kernel_inode(node, 0, root_lock).await else { return false };
        let (mount, notifying) = (Arc::clone(self), Arc::clone(&self.activity.notifying).read_owned().await);
        let sync = move || {
            let (_notifying, thread) = (notifying, nix::unistd::gettid().as_raw() as u32);
            mount.sync_threads.0.write().insert(thread);
            let synced = kernel.open().and_then(|file| file.sync_data());
            mount.sync_threads.0.write().remove(&thread);
            synced
        };
        self.device.in_notifier(sync).await.is_ok()
    }

    /// Returns the reply to a request of such a thread. None of them changes the kernel's cache, or asks the cluster.
    pub(crate) fn reply_to_sync_thread(&self, header: &Header, operation: &Operation) -> Option<Reply> {
        let is_own = || self.sync_threads.0.read().contains(&header.caller.pid);
        match operation {
            // No file has this handle. A killed process would wait for its own flush.
            Operation::Open { .. } if is_own() => {
                Some(Reply::Opened(Opened { handle: 0, flags: KEEP_CACHE | NO_FLUSH }))
            }
            Operation::Sync { .. } if is_own() => Some(Reply::Empty),
            Operation::GetAttr { .. } if is_own() => {
                let attr = self.cluster.opened(header.node.inode())?.attr();
                // Only a refresh may bring another client's size.
                self.invalidate_attributes(attr.inode, 0);
                Some(Reply::Attr(self.kernel_attr(&attr), Duration::ZERO))
            }
            _ => None,
        }
    }
}
