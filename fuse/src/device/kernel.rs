//! The other end of a device: Linux, or a simulation's model of it.

use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Exchanges the messages of `linux/fuse.h`, with the error numbers of `/dev/fuse`.
pub trait Kernel: Send + Sync {
    /// Reads one request, and returns its length.
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize>;
    /// Sends a reply or a notification, whole or not at all. A notification about pages blocks until they are free.
    fn send(&self, header: &[u8], body: &[u8]) -> io::Result<()>;
    /// As [`Kernel::send`], followed by one byte that the kernel cannot read. Fails with `EFAULT` when it tries.
    fn send_with_fault(&self, header: &[u8], body: &[u8]) -> io::Result<()>;
    /// Runs `work`, which sends notifications that block, in another thread.
    fn spawn_notifier(&self, work: Box<dyn FnOnce() + Send>);
    /// Whether requests wait to be read.
    fn has_requests(&self) -> bool;
    /// Whether the file system is unmounted. Reads no request.
    fn is_disconnected(&self) -> bool;
    /// Returns the descriptor, if there is one. The mount lasts as long as any process has it open.
    fn file(&self) -> Option<BorrowedFd<'_>>;
}

impl Kernel for File {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Read::read(&mut &*self, buffer)
    }

    fn send(&self, header: &[u8], body: &[u8]) -> io::Result<()> {
        Write::write_vectored(&mut &*self, &[IoSlice::new(header), IoSlice::new(body)]).map(drop)
    }

    fn send_with_fault(&self, header: &[u8], body: &[u8]) -> io::Result<()> {
        let part =
            |bytes: &[u8]| libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        let parts = [part(header), part(body), libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 1 }];
        // SAFETY: the parts live through the call. Only the kernel follows their pointers, and only to read.
        let sent = unsafe { libc::writev(self.as_raw_fd(), parts.as_ptr(), parts.len() as i32) };
        if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    fn spawn_notifier(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn has_requests(&self) -> bool {
        let mut watched = [PollFd::new(self, PollFlags::IN)];
        poll(&mut watched, Some(&Timespec::default())).is_err()
            || watched[0].revents().contains(PollFlags::IN)
    }

    fn is_disconnected(&self) -> bool {
        poll(&mut [PollFd::new(self, PollFlags::empty())], Some(&Timespec::default())) == Ok(1)
    }

    fn file(&self) -> Option<BorrowedFd<'_>> {
        Some(self.as_fd())
    }
}
