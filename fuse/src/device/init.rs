//! The first request of a mount, in which it agrees with the kernel on capabilities and limits.

use std::io;

use bytes::BufMut;

use super::request::{self, Operation};
use super::{Device, MAX_WRITE, REQUEST_BYTES, Received};

const MAJOR: u32 = 7;
/// The version that this code was written for, and the oldest whose messages have the same form.
const MINOR: u32 = 40;
const MIN_MINOR: u32 = 23;
/// Maximum number of requests that the kernel sends in the background, such as read-ahead.
const MAX_BACKGROUND: u16 = 64;
/// Size of `fuse_init_out`.
const REPLY_BYTES: usize = 64;

/// The capabilities that the operations rely on, by their bits.
const WANTED: &[(u32, &str)] = &[
    (0, "ASYNC_READ"),
    (1, "POSIX_LOCKS"),
    (3, "ATOMIC_O_TRUNC"),
    // File handles stay valid after the kernel has evicted their inodes: `.` and `..` are found in any inode.
    (4, "EXPORT_SUPPORT"),
    (5, "BIG_WRITES"),
    // A directory's default access control list replaces the umask, and only the namenode knows the list.
    (6, "DONT_MASK"),
    (10, "FLOCK_LOCKS"),
    (13, "DO_READDIRPLUS"),
    (14, "READDIRPLUS_AUTO"),
    (15, "ASYNC_DIO"),
    (18, "PARALLEL_DIROPS"),
    (22, "MAX_PAGES"),
    (23, "CACHE_SYMLINKS"),
    // Without it, the kernel reads security.capability before every write.
    (28, "HANDLE_KILLPRIV_V2"),
    (INIT_EXT, "INIT_EXT"),
    (36, "DIRECT_IO_ALLOW_MMAP"),
];
/// The request has a second word of capabilities.
pub(super) const INIT_EXT: u32 = 30;
/// The kernel can send requests again. It says so unasked.
const HAS_RESEND: u32 = 39;
/// Pages stay until the mount drops them.
const EXPLICIT_INVAL_DATA: (u32, &str) = (25, "EXPLICIT_INVAL_DATA");
/// A read asks for expired attributes, and the kernel drops all pages at a new size or mtime. The mount does not rely on that.
const AUTO_INVAL_DATA: (u32, &str) = (12, "AUTO_INVAL_DATA");
const POSIX_ACL: (u32, &str) = (20, "POSIX_ACL");
/// Tells when a list clears the set-group-id bit, but only if the kernel evaluates lists.
const SETXATTR_EXT: (u32, &str) = (29, "SETXATTR_EXT");
const REQUEST_TIMEOUT: (u32, &str) = (42, "REQUEST_TIMEOUT");
/// Only requests that create an inode then name their caller.
const ALLOW_IDMAP: (u32, &str) = (40, "ALLOW_IDMAP");
/// Offered only to a process with `CAP_SYS_ADMIN`, so its absence is not logged.
const HAS_SYNCFS: (u32, &str) = (44, "HAS_SYNCFS");

/// What the kernel offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    pub major: u32,
    pub minor: u32,
    pub max_read_ahead: u32,
    pub capabilities: u64,
}

impl Offer {
    /// Whether the kernel can send the requests again that a process has read and not answered.
    pub(crate) fn can_resend(&self) -> bool {
        self.has(HAS_RESEND)
    }

    /// Whether `setxattr` requests have their long form under these terms.
    pub(crate) fn has_long_setxattr(&self, terms: Terms) -> bool {
        terms.acls && self.has(SETXATTR_EXT.0)
    }

    fn has(&self, capability: u32) -> bool {
        self.capabilities >> capability & 1 == 1
    }
}

/// What depends on the options of a mount.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// The kernel is to evaluate access control lists.
    pub acls: bool,
    /// Asks for [`EXPLICIT_INVAL_DATA`] instead of [`AUTO_INVAL_DATA`].
    pub explicit_invalidation: bool,
    pub idmap: bool,
    pub read_ahead_bytes: u32,
    /// Seconds without a reply after which the kernel may end the mount, if it insists on such a time.
    pub request_timeout: Option<u16>,
}

impl Device {
    /// Answers the first request, and returns what the kernel has offered.
    pub(crate) fn init(&self, terms: Terms) -> io::Result<Offer> {
        let mut buffer = vec![0; REQUEST_BYTES];
        let first = loop {
            match self.receive(&mut buffer)? {
                Received::Request(message) => break request::decode(message),
                Received::Nothing => {}
                Received::Unmounted => break None,
            }
        };
        let Some((header, Operation::Init(offer))) = first else {
            return Err(io::Error::other("the kernel has ended the mount before it began"));
        };
        if offer.major != MAJOR || offer.minor < MIN_MINOR {
            self.answer(header.unique, Err(libc::EPROTO));
            let version = format!("{}.{}", offer.major, offer.minor);
            return Err(io::Error::other(format!(
                "the kernel speaks FUSE {version}, which is not supported"
            )));
        }
        if terms.idmap && !offer.has(ALLOW_IDMAP.0) {
            self.answer(header.unique, Err(libc::EPROTO));
            return Err(io::Error::other("the option idmap needs Linux 6.12"));
        }
        let (reply, missing) = agree(offer, terms);
        if !missing.is_empty() {
            let missing = missing.join(", ");
            tracing::info!(
                "older kernel: FUSE lacks {missing}; see \"Older kernels\" in docs/reference/mounting.md"
            );
        }
        self.answer(header.unique, Ok(&reply));
        Ok(offer)
    }
}

/// Returns the reply to an offer, and the names of the capabilities that it lacks.
fn agree(offer: Offer, terms: Terms) -> (Vec<u8>, Vec<&'static str>) {
    let optional = [
        Some(if terms.explicit_invalidation { EXPLICIT_INVAL_DATA } else { AUTO_INVAL_DATA }),
        terms.acls.then_some(POSIX_ACL),
        terms.acls.then_some(SETXATTR_EXT),
        terms.idmap.then_some(ALLOW_IDMAP),
        offer.has(HAS_SYNCFS.0).then_some(HAS_SYNCFS),
        terms.request_timeout.map(|_| REQUEST_TIMEOUT),
    ];
    let wanted = WANTED.iter().copied().chain(optional.into_iter().flatten());
    let (agreed, missing): (Vec<_>, Vec<_>) = wanted.partition(|(bit, _)| offer.has(*bit));
    let capabilities = agreed.iter().fold(0u64, |all, (bit, _)| all | 1 << bit);
    let page_bytes = rustix::param::page_size() as u32;
    let mut reply = Vec::with_capacity(REPLY_BYTES);
    reply.put_u32_ne(MAJOR);
    reply.put_u32_ne(MINOR);
    reply.put_u32_ne(terms.read_ahead_bytes.max(page_bytes).min(offer.max_read_ahead));
    reply.put_u32_ne(capabilities as u32);
    reply.put_u16_ne(MAX_BACKGROUND);
    // The number of background requests from which on the kernel reads ahead less.
    reply.put_u16_ne(MAX_BACKGROUND * 3 / 4);
    reply.put_u32_ne(MAX_WRITE);
    // The granularity of times, in nanoseconds.
    reply.put_u32_ne(1);
    reply.put_u16_ne((MAX_WRITE / page_bytes) as u16);
    reply.put_u16_ne(0);
    reply.put_u32_ne((capabilities >> 32) as u32);
    reply.put_u32_ne(0);
    reply.put_u16_ne(terms.request_timeout.unwrap_or(0));
    reply.resize(REPLY_BYTES, 0);
    (reply, missing.into_iter().map(|(_, name)| name).collect())
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    #[test]
    fn only_what_both_sides_want_is_agreed() {
        let word = |reply: &[u8], offset: usize| (&reply[offset..]).get_u32_ne();
        let old = Offer { major: 7, minor: 37, max_read_ahead: 1 << 17, capabilities: (1 << 34) - 1 };
        let terms = Terms { read_ahead_bytes: 1 << 22, request_timeout: Some(99), ..Terms::default() };
        let (reply, missing) = agree(old, terms);
        assert_eq!(missing, ["DIRECT_IO_ALLOW_MMAP", "REQUEST_TIMEOUT"]);
        assert_eq!((word(&reply, 8), word(&reply, 12) >> POSIX_ACL.0 & 1, word(&reply, 32)), (1 << 17, 0, 0));
        let (reply, missing) = agree(Offer { capabilities: u64::MAX, ..old }, Terms { acls: true, ..terms });
        assert!(missing.is_empty() && reply.len() == REPLY_BYTES);
        assert_eq!((word(&reply, 12) >> POSIX_ACL.0 & 1, word(&reply, 32)), (1, 1 << 4 | 1 << 10 | 1 << 12));
        assert_eq!((&reply[40..]).get_u16_ne(), 99);
    }
}
