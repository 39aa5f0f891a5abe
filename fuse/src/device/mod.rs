//! The kernel's FUSE device, as `linux/fuse.h` and fuse(4) define it.
//!
//! [`attach`] mounts a device, [`init`] agrees on the protocol, [`request`] decodes what the kernel asks, and [`reply`]
//! encodes the answers. Nothing here knows the cluster. Apart from the agreement, a device has no state in this process,
//! so another process can go on with it.

pub(crate) mod abandon;
pub(crate) mod attach;
pub(crate) mod attr;
pub(crate) mod attr_override;
pub(crate) mod init;
pub(crate) mod kernel;
mod notify;
pub(crate) mod readers;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod request_timeout;

use std::io;

use bytes::BufMut;

use self::kernel::Kernel;
use self::request::{Header, Operation};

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

/// The node of a mount's root.
const ROOT: Node = Node(1);

/// The connection to the kernel of one mount.
pub(crate) struct Device {
    pub kernel: Box<dyn Kernel>,
    /// The inode that the kernel knows as [`ROOT`].
    root: u64,
}

/// The end of a wait for a request.
pub(crate) enum Received<'a> {
    Request(&'a [u8]),
    /// A signal has ended the wait.
    Nothing,
    Unmounted,
}

impl Device {
    /// Returns the device of a mount whose root is the inode `root`.
    pub(crate) fn new(kernel: impl Kernel + 'static, root: u64) -> Device {
        Device { kernel: Box::new(kernel), root }
    }

    /// Returns the inode that is the mount's root.
    pub(crate) fn root(&self) -> u64 {
        self.root
    }

    /// Returns the node that a number in a request stands for.
    fn node(&self, number: Node) -> Node {
        if number == ROOT { Node(self.root) } else { number }
    }

    /// Returns the number by which the kernel knows a node.
    pub(crate) fn number(&self, node: Node) -> Node {
        if node.0 == self.root { ROOT } else { node }
    }

    /// Waits for a request.
    pub(crate) fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<Received<'a>> {
        match self.kernel.receive(buffer) {
            Ok(length) => Ok(Received::Request(&buffer[..length])),
            Err(error) => match error.raw_os_error() {
                // ENOENT: the request was interrupted while it was being read.
                Some(libc::ENOENT | libc::EINTR | libc::EAGAIN) => Ok(Received::Nothing),
                Some(libc::ENODEV | libc::ECONNABORTED) => Ok(Received::Unmounted),
                _ => Err(error),
            },
        }
    }

    /// Decodes a request; `None` if it has no header.
    pub(crate) fn decode(&self, message: &[u8]) -> Option<(Header, Operation)> {
        let (mut header, mut operation) = request::decode(message)?;
        header.node = self.node(header.node);
        if let Operation::Rename { to: other, .. } | Operation::Link { file: other, .. } = &mut operation {
            *other = self.node(*other);
        }
        if let Operation::Write { write, .. } = &mut operation {
            write.is_resent = header.is_resent();
        }
        Some((header, operation))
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
        self.kernel.send(&reply_header(unique, status, body.len()), body)
    }
}

fn reply_header(unique: u64, status: i32, body_bytes: usize) -> [u8; REPLY_HEADER_BYTES] {
    let mut header = [0; REPLY_HEADER_BYTES];
    let mut fields = &mut header[..];
    fields.put_u32_ne((REPLY_HEADER_BYTES + body_bytes) as u32);
    fields.put_i32_ne(status);
    fields.put_u64_ne(unique);
    header
}
