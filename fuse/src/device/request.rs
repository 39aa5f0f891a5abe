//! Decodes the kernel's requests.
//!
//! These parts of a request are skipped:
//!
//! | request | field | reason |
//! |---|---|---|
//! | all | extensions | they are sent only after `SECURITY_CTX` or `CREATE_SUPP_GROUP` |
//! | `read`, `write`, `setattr` | the lock owner | it serves mandatory locks, which are not supported |
//! | `setattr` | `ctime` | it is sent only with `WRITEBACK_CACHE` |
//! | `read`, `readdir` | the descriptor's flags | read-ahead fills pages for all descriptors; those of the open count |
//! | `opendir` | all flags but `O_SYNC` | a directory is always read-only, and the kernel has checked the rest |
//! | `fsync`, `fsyncdir` | `FDATASYNC` | one commit carries both bytes and attributes |
//! | `release` | `FLUSH`, `FLOCK_UNLOCK`, the lock owner | a release always commits, and ends the handle's locks |
//! | `copy_file_range` | the flags, the target's node | Linux defines no flags, and the handle names the file |

use bytes::{Buf, Bytes};

use super::Node;
use super::init::{INIT_EXT, Offer};

/// The names of operations by their codes; those that are not answered, or not known, are empty.
#[rustfmt::skip]
pub(crate) const OP_NAMES: &[&str] = &[
    "", "lookup", "", "getattr", "setattr", "readlink", "symlink", "", "mknod", "mkdir",
    "unlink", "rmdir", "rename", "link", "open", "read", "write", "statfs", "release", "",
    "fsync", "setxattr", "getxattr", "listxattr", "removexattr", "flush", "init", "opendir", "readdir", "releasedir",
    "fsyncdir", "getlk", "setlk", "setlkw", "access", "create", "interrupt", "bmap", "destroy", "ioctl",
    "poll", "", "", "fallocate", "readdirplus", "rename2", "lseek", "copy_file_range", "", "",
    "syncfs",
];

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub uid: u32,
    pub gid: u32,
    /// The caller's process, 0 if it is in a namespace that is not visible from here.
    pub pid: u32,
}

/// What all requests have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub opcode: u32,
    /// The number of the request.
    pub unique: u64,
    pub node: Node,
    pub caller: Caller,
}

impl Header {
    /// Whether an earlier process of the mount has read the request, and has ended without an answer.
    pub(crate) fn is_resent(&self) -> bool {
        self.unique >> 63 == 1
    }

    /// Returns the number that the request has had since it was first sent.
    pub(crate) fn number(&self) -> u64 {
        self.unique & (u64::MAX >> 1)
    }
}

/// The mode of a new inode: the requested one, and the umask that an access control list may override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewMode {
    pub bits: u32,
    pub umask: u32,
}

/// A time to set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Time {
    Now,
    /// Nanoseconds since 1970, or the nearest time that they can express.
    At(i64),
}

/// The changes that a `setattr` requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<Time>,
    pub mtime: Option<Time>,
    /// The caller may not keep set-id bits.
    pub unprivileged: bool,
}

/// Where and how data is to be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Write {
    pub offset: u64,
    /// The writer may not keep set-id bits.
    pub unprivileged: bool,
    /// The data comes from a mapping: its offset is exact, and its handle is a guess of the kernel.
    pub from_cache: bool,
    /// See [`Header::is_resent`].
    pub is_resent: bool,
    /// The current flags of the descriptor, which may differ from those of its open.
    pub flags: i32,
}

/// A lock of `fcntl` or `flock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub handle: u64,
    pub owner: u64,
    pub start: u64,
    pub end: u64,
    /// `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub kind: i32,
    pub pid: u32,
    pub is_flock: bool,
}

/// What a request asks for. Names are in the directory that the header names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Init(Offer),
    Destroy,
    Interrupt {
        unique: u64,
    },
    /// The kernel has dropped so many of the references that replies with these nodes gave it. Has no reply.
    Forget(Vec<(Node, u64)>),
    Lookup {
        name: Bytes,
    },
    GetAttr {
        handle: Option<u64>,
    },
    SetAttr {
        handle: Option<u64>,
        change: Change,
    },
    ReadLink,
    Symlink {
        name: Bytes,
        target: Bytes,
    },
    Mknod {
        mode: NewMode,
        rdev: u32,
        name: Bytes,
    },
    Mkdir {
        mode: NewMode,
        name: Bytes,
    },
    Unlink {
        name: Bytes,
    },
    Rmdir {
        name: Bytes,
    },
    Rename {
        to: Node,
        flags: u32,
        name: Bytes,
        new_name: Bytes,
    },
    Link {
        file: Node,
        name: Bytes,
    },
    /// `unprivileged`: a truncation clears the set-id bits.
    Open {
        flags: i32,
        unprivileged: bool,
    },
    Create {
        flags: i32,
        mode: NewMode,
        unprivileged: bool,
        name: Bytes,
    },
    Read {
        handle: u64,
        offset: u64,
        size: u32,
        /// The bytes go into the caller's memory, not into the kernel's pages. Only such a read names a lock owner.
        is_direct: bool,
    },
    Write {
        handle: u64,
        write: Write,
        data: Bytes,
    },
    Flush {
        handle: u64,
        owner: u64,
    },
    Sync {
        handle: u64,
    },
    Release {
        handle: u64,
    },
    OpenDir {
        flags: u32,
    },
    /// `plus`: the entries are to have attributes.
    ReadDir {
        handle: u64,
        offset: u64,
        size: u32,
        plus: bool,
    },
    SyncDir {
        handle: u64,
    },
    ReleaseDir {
        handle: u64,
    },
    StatFs,
    SyncFs,
    SetXattr {
        flags: i32,
        /// Whether an access control list clears the set-group-id bit; `None` without `SETXATTR_EXT`.
        drops_setgid: Option<bool>,
        name: Bytes,
        value: Bytes,
    },
    GetXattr {
        size: u32,
        name: Bytes,
    },
    ListXattr {
        size: u32,
    },
    RemoveXattr {
        name: Bytes,
    },
    Access {
        mask: i32,
    },
    GetLock(Lock),
    SetLock {
        lock: Lock,
        wait: bool,
    },
    Fallocate {
        handle: u64,
        offset: u64,
        length: u64,
        mode: i32,
    },
    Seek {
        handle: u64,
        offset: i64,
        whence: i32,
    },
    /// Source and target are each a handle and an offset.
    CopyRange {
        from: (u64, u64),
        to: (u64, u64),
        length: u64,
    },
    /// Anything else, with the error for it. After `ENOSYS`, the kernel does without the operation.
    Unsupported(i32),
}

/// Decodes a request; `None` if it has no header.
pub(crate) fn decode(message: &[u8]) -> Option<(Header, Operation)> {
    let mut fields = Fields(message);
    let (opcode, unique, node) = (fields.skip(4)?.u32()?, fields.u64()?, Node(fields.u64()?));
    let caller = Caller { uid: fields.u32()?, gid: fields.u32()?, pid: fields.u32()? };
    let operation = fields.skip(4)?.operation(opcode, node).unwrap_or(Operation::Unsupported(libc::EPROTO));
    Some((Header { opcode, unique, node, caller }, operation))
}

/// The rest of a message. Fields are taken in the order of the kernel's structures.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn operation(&mut self, opcode: u32, node: Node) -> Option<Operation> {
        use Operation::*;
        Some(match opcode {
            1 => Lookup { name: self.name()? },
            2 => Forget(vec![(node, self.u64()?)]),
            3 => {
                let has_handle = self.u32()? & 1 != 0;
                GetAttr { handle: has_handle.then_some(self.skip(4)?.u64()?) }
            }
            4 => self.set_attr()?,
            5 => ReadLink,
            6 => Symlink { name: self.name()?, target: self.name()? },
            8 => {
                let (bits, rdev, umask) = (self.u32()?, self.u32()?, self.u32()?);
                Mknod { mode: NewMode { bits, umask }, rdev, name: self.skip(4)?.name()? }
            }
            9 => Mkdir { mode: self.mode()?, name: self.name()? },
            10 => Unlink { name: self.name()? },
            11 => Rmdir { name: self.name()? },
            12 => Rename { to: Node(self.u64()?), flags: 0, name: self.name()?, new_name: self.name()? },
            13 => Link { file: Node(self.u64()?), name: self.name()? },
            14 => Open { flags: self.i32()?, unprivileged: self.u32()? & 1 != 0 },
            15 => Read {
                handle: self.u64()?,
                offset: self.u64()?,
                size: self.u32()?,
                is_direct: self.u32()? & 2 != 0,
            },
            16 => self.write()?,
            17 => StatFs,
            18 => Release { handle: self.u64()? },
            20 => Sync { handle: self.u64()? },
            21 => self.set_xattr()?,
            22 => GetXattr { size: self.u32()?, name: self.skip(4)?.name()? },
            23 => ListXattr { size: self.u32()? },
            24 => RemoveXattr { name: self.name()? },
            25 => Flush { handle: self.u64()?, owner: self.skip(8)?.u64()? },
            26 => Init(self.offer()?),
            27 => OpenDir { flags: self.u32()? },
            28 | 44 => {
                ReadDir { handle: self.u64()?, offset: self.u64()?, size: self.u32()?, plus: opcode == 44 }
            }
            29 => ReleaseDir { handle: self.u64()? },
            30 => SyncDir { handle: self.u64()? },
            31 => GetLock(self.lock()?),
            32 | 33 => SetLock { lock: self.lock()?, wait: opcode == 33 },
            34 => Access { mask: self.i32()? },
            35 => Create {
                flags: self.i32()?,
                mode: self.mode()?,
                unprivileged: self.u32()? & 1 != 0,
                name: self.name()?,
            },
            36 => Interrupt { unique: self.u64()? },
            38 => Destroy,
            39 => Unsupported(libc::ENOTTY),
            42 => {
                let count = self.u32()?;
                self.skip(4)?;
                Forget((0..count).map_while(|_| Some((Node(self.u64()?), self.u64()?))).collect())
            }
            43 => {
                Fallocate { handle: self.u64()?, offset: self.u64()?, length: self.u64()?, mode: self.i32()? }
            }
            45 => {
                let (to, flags) = (Node(self.u64()?), self.u32()?);
                Rename { to, flags, name: self.skip(4)?.name()?, new_name: self.name()? }
            }
            46 => Seek { handle: self.u64()?, offset: self.u64()? as i64, whence: self.i32()? },
            47 => {
                let from = (self.u64()?, self.u64()?);
                CopyRange { from, to: (self.skip(8)?.u64()?, self.u64()?), length: self.u64()? }
            }
            50 => SyncFs,
            _ => Unsupported(libc::ENOSYS),
        })
    }

    fn set_attr(&mut self) -> Option<Operation> {
        let valid = self.u32()?;
        let has = |bit: u32| valid >> bit & 1 == 1;
        let (handle, size) = (self.skip(4)?.u64()?, self.u64()?);
        let seconds = (self.skip(8)?.u64()?, self.u64()?);
        let nanoseconds = (self.skip(8)?.u32()?, self.u32()?);
        let (mode, uid, gid) = (self.skip(4)?.u32()?, self.skip(4)?.u32()?, self.u32()?);
        let time = |is_now: bool, seconds: u64, nanoseconds: u32| {
            let exact = i128::from(seconds as i64) * 1_000_000_000 + i128::from(nanoseconds);
            if is_now { Time::Now } else { Time::At(exact.clamp(i64::MIN.into(), i64::MAX.into()) as i64) }
        };
        let change = Change {
            mode: has(0).then_some(mode),
            uid: has(1).then_some(uid),
            gid: has(2).then_some(gid),
            size: has(3).then_some(size),
            atime: has(4).then(|| time(has(7), seconds.0, nanoseconds.0)),
            mtime: has(5).then(|| time(has(8), seconds.1, nanoseconds.1)),
            unprivileged: has(11),
        };
        Some(Operation::SetAttr { handle: has(6).then_some(handle), change })
    }

    fn set_xattr(&mut self) -> Option<Operation> {
        let (size, flags) = (self.u32()? as usize, self.i32()?);
        // A predecessor may have agreed on either form. The long one has zero bytes before the name's terminator.
        let is_extended = self.0.get(..self.0.len().checked_sub(size + 1)?)?.contains(&0);
        let mut drops_setgid = None;
        if is_extended {
            drops_setgid = Some(self.u32()? & 1 != 0);
            self.skip(4)?;
        }
        Some(Operation::SetXattr { flags, drops_setgid, name: self.name()?, value: self.bytes(size)? })
    }

    fn write(&mut self) -> Option<Operation> {
        let (handle, offset, size, kind) = (self.u64()?, self.u64()?, self.u32()?, self.u32()?);
        let flags = self.skip(8)?.i32()?;
        let write =
            Write { offset, from_cache: kind & 1 != 0, unprivileged: kind & 4 != 0, is_resent: false, flags };
        Some(Operation::Write { handle, write, data: self.skip(4)?.bytes(size as usize)? })
    }

    fn lock(&mut self) -> Option<Lock> {
        let (handle, owner, start, end) = (self.u64()?, self.u64()?, self.u64()?, self.u64()?);
        let (kind, pid, flags) = (self.i32()?, self.u32()?, self.u32()?);
        Some(Lock { handle, owner, start, end, kind, pid, is_flock: flags & 1 != 0 })
    }

    fn offer(&mut self) -> Option<Offer> {
        let (major, minor, max_read_ahead, low) = (self.u32()?, self.u32()?, self.u32()?, self.u32()?);
        let high = if low >> INIT_EXT & 1 == 1 { self.u32()? } else { 0 };
        Some(Offer { major, minor, max_read_ahead, capabilities: u64::from(high) << 32 | u64::from(low) })
    }

    fn mode(&mut self) -> Option<NewMode> {
        Some(NewMode { bits: self.u32()?, umask: self.u32()? })
    }

    fn name(&mut self) -> Option<Bytes> {
        let name = self.bytes(self.0.iter().position(|&byte| byte == 0)?)?;
        self.skip(1).map(|_| name)
    }

    fn bytes(&mut self, length: usize) -> Option<Bytes> {
        self.0.split_off(..length).map(cairn_host::buffer::copy)
    }

    fn skip(&mut self, length: usize) -> Option<&mut Self> {
        self.0 = self.0.get(length..)?;
        Some(self)
    }

    fn u64(&mut self) -> Option<u64> {
        self.0.try_get_u64_ne().ok()
    }

    fn u32(&mut self) -> Option<u32> {
        self.0.try_get_u32_ne().ok()
    }

    fn i32(&mut self) -> Option<i32> {
        self.0.try_get_i32_ne().ok()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn message(opcode: u32, body: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        [40 + body.len() as u32, opcode].into_iter().for_each(|word| message.put_u32_ne(word));
        [9, 7].into_iter().for_each(|word| message.put_u64_ne(word));
        [1000, 100, 42, 0].into_iter().for_each(|word| message.put_u32_ne(word));
        message.extend(body);
        message
    }

    fn mtime(seconds: i64, nanoseconds: u32) -> Option<Time> {
        let mut body = [0; 88];
        (&mut body[..]).put_u32_ne(1 << 5);
        (&mut body[40..]).put_i64_ne(seconds);
        (&mut body[60..]).put_u32_ne(nanoseconds);
        let Some((_, Operation::SetAttr { handle: None, change })) = decode(&message(4, &body)) else {
            panic!()
        };
        assert_eq!(Change { mtime: None, ..change }, Change::default());
        change.mtime
    }

    #[test]
    fn a_request_has_its_caller_and_its_names() {
        let (header, operation) = decode(&message(6, b"link\0\xff/target\0")).unwrap();
        assert_eq!((header.unique, header.node, OP_NAMES[header.opcode as usize]), (9, Node(7), "symlink"));
        assert_eq!((header.caller.uid, header.caller.gid, header.caller.pid), (1000, 100, 42));
        let target = Bytes::from_static(b"\xff/target");
        assert_eq!(operation, Operation::Symlink { name: "link".into(), target });
    }

    #[test]
    fn times_are_exact_before_the_epoch_and_clamped_far_from_it() {
        assert_eq!(mtime(3, 7), Some(Time::At(3_000_000_007)));
        assert_eq!(mtime(-2, 750_000_000), Some(Time::At(-1_250_000_000)));
        assert_eq!(
            (mtime(1 << 40, 0), mtime(i64::MIN, 0)),
            (Some(Time::At(i64::MAX)), Some(Time::At(i64::MIN)))
        );
    }

    #[test]
    fn an_attribute_is_decoded_in_both_forms() {
        for (words, drops_setgid) in
            [(&[2u32, 1][..], None), (&[2, 1, 0, 0], Some(false)), (&[2, 1, 1, 0], Some(true))]
        {
            let body: Vec<u8> =
                words.iter().flat_map(|word| word.to_ne_bytes()).chain(*b"user.a\0\0v").collect();
            let expected =
                Operation::SetXattr { flags: 1, drops_setgid, name: "user.a".into(), value: "\0v".into() };
            assert_eq!(decode(&message(21, &body)).unwrap().1, expected);
        }
    }

    #[test]
    fn short_and_unknown_requests_get_an_error() {
        assert!(decode(&message(1, b"")[..39]).is_none());
        for opcode in [1, 4, 16, 21, 32, 35, 47] {
            assert_eq!(decode(&message(opcode, b"abc")).unwrap().1, Operation::Unsupported(libc::EPROTO));
        }
        assert_eq!(decode(&message(4096, b"")).unwrap().1, Operation::Unsupported(libc::ENOSYS));
    }
}
