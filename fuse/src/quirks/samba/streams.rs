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
use parking_lot::Mutex;

use crate::device::request::Caller;

/// The beginnings of the attributes of Samba's modules `streams_xattr` and `fruit`.
pub(crate) const STREAM_PREFIXES: [&[u8]; 2] = [b"user.DosStream.", b"user.org.netatalk.Metadata"];
/// Maximum number of streams that are kept, each of up to 64 KiB. The oldest give way, since a thread may end at any time.
const MAX_STREAMS: usize = 1024;

/// The streams that threads have removed since they last listed attributes, oldest first.
#[derive(Default)]
pub(crate) struct RemovedStreams(Mutex<VecDeque<Stream>>);

/// A stream that a thread removes from an inode.
pub(crate) struct Stream {
    pub thread: u32,
    pub inode: u64,
    pub name: Bytes,
    pub value: Bytes,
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

    pub(crate) fn has_any(&self, caller: Caller) -> bool {
        self.0.lock().iter().any(|stream| stream.thread == caller.pid)
    }

    pub(crate) fn take(&self, caller: Caller, inode: u64) -> Option<Stream> {
        let mut streams = self.0.lock();
        let index = streams.iter().position(|stream| stream.thread == caller.pid && stream.inode == inode)?;
        streams.remove(index)
    }
}
