//! Keeps the streams of a file that Samba deletes.
//!
//! Samba stores streams as extended attributes. To delete a name, it lists the inode's attributes, removes each stream, and only
//! then removes the name. The trash would get the file without its streams, and other hard links would lose them. No setting
//! prevents that, so a file server's mount puts them back before it removes the name.
//!
//! A stream that a client has removed on its own stays removed: a later deletion begins with another listing, and only the
//! removals since the thread's last listing are undone.

use std::collections::VecDeque;

use bytes::Bytes;
use cairn_proto::Result;
use parking_lot::Mutex;

use crate::callers::credentials::{Caller, ROOT};
use crate::kernel_cache::dentries::Name;
use crate::mount::state::{MountState, child, node};

/// The beginnings of the attributes of Samba's modules `streams_xattr` and `fruit`.
const STREAM_PREFIXES: [&[u8]; 2] = [b"user.DosStream.", b"user.org.netatalk.Metadata"];
/// Maximum number of streams that are kept, each of up to 64 KiB. The oldest give way, since a thread may end at any time.
const MAX_STREAMS: usize = 1024;

/// The streams that threads have removed since they last listed attributes, oldest first.
#[derive(Default)]
pub(crate) struct RemovedStreams(Mutex<VecDeque<Stream>>);

/// A stream that a thread removes from an inode.
pub(crate) struct Stream {
    thread: u32,
    inode: u64,
    name: Bytes,
    value: Bytes,
}

impl RemovedStreams {
    pub(crate) fn record(&self, stream: Stream) {
        let mut streams = self.0.lock();
        if streams.len() >= MAX_STREAMS {
            streams.pop_front();
        }
        streams.push_back(stream);
    }

    /// Makes the caller's removals final.
    pub(crate) fn forget(&self, caller: Caller) {
        self.0.lock().retain(|stream| stream.thread != caller.pid);
    }

    fn has_any(&self, caller: Caller) -> bool {
        self.0.lock().iter().any(|stream| stream.thread == caller.pid)
    }

    fn take(&self, caller: Caller, inode: u64) -> Option<Stream> {
        let mut streams = self.0.lock();
        let index = streams.iter().position(|stream| stream.thread == caller.pid && stream.inode == inode)?;
        streams.remove(index)
    }
}

impl MountState {
    /// Returns the attribute that the caller is about to remove, if it is a stream of a file server.
    pub(crate) async fn stream(&self, caller: Caller, inode: u64, name: &Bytes) -> Result<Option<Stream>> {
        if !self.options.is_for_file_server() || !STREAM_PREFIXES.iter().any(|it| name.starts_with(it)) {
            return Ok(None);
        }

        let value = self.cluster.get_xattr(&ROOT, node(inode), name.clone()).await?;
        // Copies, because a slice would keep the whole buffer of its message.
        let [name, value] = [name, &value].map(|bytes| Bytes::copy_from_slice(bytes));
        Ok(Some(Stream { thread: caller.pid, inode, name, value }))
    }

    /// Gives the inode at a name the streams back that the caller has just removed from it.
    pub(crate) async fn restore_streams(&self, caller: Caller, name: Name<'_>) -> Result<()> {
        if !self.removed_streams.has_any(caller) {
            return Ok(());
        }

        let inode = self.cluster.stat(&ROOT, child(name)?, false).await?.inode;
        while let Some(Stream { name, value, .. }) = self.removed_streams.take(caller, inode) {
            // Another client may have written the stream anew. And a full cluster must not prevent a deletion.
            if let Err(error) =
                self.setxattr(caller, inode, name, value, libc::XATTR_CREATE, Some(false)).await
            {
                tracing::warn!(%error, inode, "a stream of a deleted file was not kept");
            }
        }
        Ok(())
    }
}
