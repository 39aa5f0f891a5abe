//! The kernel's FUSE device, as `linux/fuse.h` and fuse(4) define it.
//!
//! [`attach`] mounts a device, [`init`] agrees on the protocol, [`request`] decodes what the kernel asks, and [`reply`]
//! encodes the answers. Nothing here knows the cluster. Apart from the agreement, a device has no state in this process.

pub(crate) mod attach;
pub(crate) mod init;
mod notify;
pub(crate) mod reply;
pub(crate) mod request;

use std::fs::File;
use std::io::{self, IoSlice, Read, Write};

use bytes::BufMut;

/// Path of the device.
pub(crate) const PATH: &str = "/dev/fuse";
/// Maximum number of bytes in one write request: larger ones gain nothing and hold more memory.
const MAX_WRITE: u32 = 1 << 20;
/// Size of a buffer that any request fits into.
pub(crate) const REQUEST_BYTES: usize = MAX_WRITE as usize + 4096;
/// Size of `fuse_out_header`.
const REPLY_HEADER_BYTES: usize = 16;

/// The number by which the kernel names an inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node(pub u64);

/// The connection to the kernel of one mount.
#[derive(Debug)]
pub(crate) struct Device(File);

impl Device {
    /// Waits for a request. Returns `None` once the file system is unmounted.
    pub(crate) fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
        loop {
            match (&self.0).read(buffer) {
                Ok(length) => return Ok(Some(&buffer[..length])),
                Err(error) => match error.raw_os_error() {
                    // ENOENT: the request was interrupted while it was being read.
                    Some(libc::ENOENT | libc::EINTR | libc::EAGAIN) => {}
                    Some(libc::ENODEV | libc::ECONNABORTED) => return Ok(None),
                    _ => return Err(error),
                },
            }
        }
    }

    /// Answers a request with a body, or with an error number.
    pub(crate) fn answer(&self, unique: u64, result: Result<&[u8], i32>) {
        let sent = match result {
            Ok(body) => self.send(unique, 0, body),
            Err(errno) => self.send(unique, -errno, &[]),
        };
        match sent {
            // The request was aborted before, or the mount is gone.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => {}
            Err(error) => tracing::error!(unique, %error, "reply not delivered: the kernel rejects it"),
            Ok(()) => {}
        }
    }

    /// Sends one message. The device takes all of it or nothing.
    fn send(&self, unique: u64, status: i32, body: &[u8]) -> io::Result<()> {
        let mut header = [0; REPLY_HEADER_BYTES];
        let mut fields = &mut header[..];
        fields.put_u32_ne((REPLY_HEADER_BYTES + body.len()) as u32);
        fields.put_i32_ne(status);
        fields.put_u64_ne(unique);
        (&self.0).write_vectored(&[IoSlice::new(&header), IoSlice::new(body)]).map(drop)
    }
}
