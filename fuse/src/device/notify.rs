//! Notifications, with which a mount changes what the kernel has cached.

use std::io;
use std::ops::Range;

use bytes::BufMut;

use super::{Device, Node, reply_header};

const NOTIFY_INVAL_INODE: i32 = 2;
const NOTIFY_STORE: i32 = 4;
const NOTIFY_RESEND: i32 = 7;

impl Device {
    /// Runs notifications that block in another thread, and waits for them.
    pub(crate) async fn in_notifier(
        &self,
        notify: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.kernel.spawn_notifier(Box::new(move || drop(done.send(notify()))));
        result.await.map_err(io::Error::other)?
    }

    /// Invalidates the attributes of a node, and replies with attributes that are on their way. Waits for no lock.
    pub(crate) fn invalidate_attributes(&self, node: Node) -> io::Result<()> {
        self.invalidate(node, -1, 0)
    }

    /// Invalidates the attributes of a node and its pages in a range, and has changed ones written back first.
    pub(crate) fn invalidate_pages(&self, node: Node, range: Range<u64>) -> io::Result<()> {
        let offset = i64::try_from(range.start).unwrap_or(i64::MAX);
        // A length of 0 reaches to the end.
        let length = i64::try_from(range.end).map_or(0, |end| end - offset);
        self.invalidate(node, offset, length)
    }

    /// Raises the size of a node so that it includes the byte at `offset`.
    ///
    /// Only a store into the page cache does that. But a stored byte would replace what a program has just written there,
    /// also in a write request that is not read yet. `fuse_notify_store` sets the size before it copies, so the copy is
    /// made to fail.
    pub(crate) fn extend_to(&self, node: Node, offset: u64) -> io::Result<()> {
        let mut body = Vec::new();
        body.put_u64_ne(self.number(node).0);
        body.put_u64_ne(offset);
        body.put_u32_ne(1);
        body.put_u32_ne(0);
        match self.kernel.send_with_fault(&reply_header(0, NOTIFY_STORE, body.len() + 1), &body) {
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::EFAULT | libc::ENOENT | libc::ENODEV)) =>
            {
                Ok(())
            }
            sent => sent,
        }
    }

    /// Has the kernel send the requests again that were read and not answered.
    pub(crate) fn resend(&self) -> io::Result<()> {
        self.notify(NOTIFY_RESEND, &[])
    }

    fn invalidate(&self, node: Node, offset: i64, length: i64) -> io::Result<()> {
        let mut body = Vec::new();
        body.put_u64_ne(self.number(node).0);
        body.put_i64_ne(offset);
        body.put_i64_ne(length);
        self.notify(NOTIFY_INVAL_INODE, &body)
    }

    fn notify(&self, code: i32, body: &[u8]) -> io::Result<()> {
        match self.send(0, code, body) {
            // The kernel has nothing of this node, or of the whole mount.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => Ok(()),
            sent => sent,
        }
    }
}
