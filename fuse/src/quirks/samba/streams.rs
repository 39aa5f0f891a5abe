//! Keeps the streams of a file that Samba deletes.
//!
//! **Program.** Samba stores streams as extended attributes. To delete a name, it lists the inode's attributes, removes each
//! stream, and only then removes the name. The trash would get the file without its streams, and other hard links would lose them.
//! No setting prevents that, so a file server's mount puts them back before it removes the name.
//!
//! A stream that a client has removed on its own stays removed: a later deletion begins with another listing, and only the
//! removals since the thread's last listing are undone.
//!
//! **Evidence.** `delete_all_streams` in `smbd/close.c`.
//!
//! **A wrong guess** gives a stream back that a thread has removed on purpose just before the name: in the trash, and under the
//! file's other names.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::device::request::Caller;
use crate::options::MountOptions;

/// The beginnings of the attributes of Samba's modules `streams_xattr` and `fruit`.
const STREAM_PREFIXES: [&[u8]; 2] = [b"user.DosStream.", b"user.org.netatalk.Metadata"];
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

/// Whether the removal of this attribute is to be recorded.
pub(crate) fn is_stream(options: &MountOptions, name: &[u8]) -> bool {
    options.is_for_file_server() && STREAM_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_attributes_of_samba_on_a_file_server_s_mount_are_streams() {
        let options = MountOptions { file_server: Some(true), ..MountOptions::new("/mnt") };

        assert!(is_stream(&options, b"user.DosStream.tags:$DATA") && !is_stream(&options, b"user.tags"));
        assert!(!is_stream(&MountOptions::new("/mnt"), b"user.DosStream.tags:$DATA"));
    }

    #[test]
    fn a_thread_that_removes_a_stream_and_then_the_name_gets_it_back_unless_it_lists_in_between() {
        let (removed, caller) = (RemovedStreams::default(), Caller { uid: 0, gid: 0, pid: 7 });
        let stream = || Stream { thread: 7, inode: 5, name: "user.DosStream.a".into(), value: "x".into() };

        removed.record(stream());
        assert!(removed.take(Caller { pid: 8, ..caller }, 5).is_none() && removed.take(caller, 6).is_none());
        assert_eq!(removed.take(caller, 5).unwrap().value, "x");

        removed.record(stream());
        removed.forget(caller);
        assert!(!removed.has_any(caller));
    }
}
