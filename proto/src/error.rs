//! One numbering of all errors, for every protocol and every program.
//!
//! Codes below 1000 are Linux `errno` values with their usual meaning; codes from 1000 are CairnFS's own.
//! Numbers are never reused. Each code has a reaction of its receiver ([`ErrorCode::reaction`]) and advice
//! for the user ([`ErrorCode::remedy`]).

use std::{fmt, io};

use crate::{fs, safe_mode};

/// Reaction of the receiver of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryAction {
    /// The same request may succeed later at the same node.
    Retry,
    /// The same request may succeed at another node.
    Redirect,
    /// The request is wrong, or the answer is final.
    Fail,
    /// The receiver itself must stop: its state does not match the cluster's.
    Stop,
}

macro_rules! codes {
    ($($(#[doc = $doc:literal])* $name:ident = $code:literal, $errno:ident, $reaction:ident, $text:literal, $remedy:literal;)*) => {
        /// A numbered error.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum ErrorCode { $($(#[doc = $doc])* #[doc = $text] $name = $code,)* }

        impl ErrorCode {
            /// Every code, in order of number.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$name,)*];

            /// Returns the code with this number, if there is one.
            pub fn from_number(number: u32) -> Option<ErrorCode> {
                match number { $($code => Some(ErrorCode::$name),)* _ => None }
            }
            /// Returns the `errno` that a system call reports for this code.
            pub fn errno(self) -> i32 {
                match self { $(ErrorCode::$name => errno::$errno,)* }
            }
            /// Returns the reaction of the receiver of this code.
            pub fn reaction(self) -> RetryAction {
                match self { $(ErrorCode::$name => RetryAction::$reaction,)* }
            }
            /// Whether the same request will not succeed later at the same node.
            pub fn is_final(self) -> bool {
                self.reaction() != RetryAction::Retry
            }
            /// Returns a short description of the error.
            pub fn text(self) -> &'static str {
                match self { $(ErrorCode::$name => $text,)* }
            }
            /// Returns advice for the user; empty where the description is enough.
            pub fn remedy(self) -> &'static str {
                match self { $(ErrorCode::$name => $remedy,)* }
            }
        }
    };
}

codes! {
    NotPermitted = 1, EPERM, Fail, "operation not permitted", "";
    NotFound = 2, ENOENT, Fail, "no such file or directory", "";
    Interrupted = 4, EINTR, Fail, "interrupted by a signal", "";
    Io = 5, EIO, Fail, "input/output error", "see the node's log for the cause";
    PermissionDenied = 13, EACCES, Fail, "permission denied", "";
    Busy = 16, EBUSY, Fail, "device or resource busy", "";
    Exists = 17, EEXIST, Fail, "file exists", "";
    NotDirectory = 20, ENOTDIR, Fail, "not a directory", "";
    IsDirectory = 21, EISDIR, Fail, "is a directory", "";
    Invalid = 22, EINVAL, Fail, "invalid argument", "";
    FileTooBig = 27, EFBIG, Fail, "file too large", "";
    NoSpace = 28, ENOSPC, Fail, "no space left in the cluster", "delete files, or add disk space";
    ReadOnly = 30, EROFS, Fail, "read-only file system", "";
    TooManyLinks = 31, EMLINK, Fail, "too many links", "";
    Deadlock = 35, EDEADLK, Fail, "resource deadlock avoided", "";
    NameTooLong = 36, ENAMETOOLONG, Fail, "name too long", "a name has at most 255 bytes, a path 4095";
    TooManyLocks = 37, ENOLCK, Fail, "too many locks", "";
    NotEmpty = 39, ENOTEMPTY, Fail, "directory not empty", "";
    Loop = 40, ELOOP, Fail, "too many levels of symbolic links", "";
    NoAttribute = 61, ENODATA, Fail, "no such attribute", "";
    NotSupported = 95, EOPNOTSUPP, Fail, "operation not supported", "";
    Stale = 116, ESTALE, Fail, "stale inode: the file was deleted", "";
    QuotaExceeded = 122, EDQUOT, Fail, "quota exceeded", "delete files there, or have root raise the quota with `cairn quota set`";

    NotLeader = 1001, EAGAIN, Redirect, "this namenode is not the leader", "clients follow the leader automatically";
    NoLeader = 1002, EAGAIN, Retry, "the namenodes have no leader", "retry; if it lasts, start namenodes until a majority runs, or ask `cairn doctor`";
    SessionExpired = 1003, EIO, Fail, "session expired", "open the file again; writes that were not synced may be lost";
    Duplicate = 1004, EIO, Fail, "request repeated after its answer was acknowledged", "";
    Unavailable = 1005, EIO, Retry, "service unavailable", "retry later";
    Timeout = 1006, ETIMEDOUT, Retry, "request timed out", "see `cairn status` for nodes that are down";
    Malformed = 1007, EPROTO, Fail, "malformed message", "client and server may be of different versions";
    TooLarge = 1008, EMSGSIZE, Fail, "message too large", "";
    WrongCluster = 1009, EIO, Stop, "the other node belongs to another cluster", "check the addresses, or start this node with an empty directory";
    UnsupportedVersion = 1010, EPROTO, Stop, "unsupported protocol or format version", "upgrade the older side";
    InsufficientDatanodes = 1011, EAGAIN, Retry, "not enough live datanodes for the wanted replicas", "start datanodes, or lower the replication";
    Delegated = 1012, EAGAIN, Retry, "directory is delegated to another client", "retry; the delegation is being recalled, and ends at the latest when that client's session expires";

    ChunkNotFound = 1020, EIO, Redirect, "chunk not found", "";
    ChunkSealed = 1021, EIO, Fail, "the chunk is sealed", "";
    ChunkNotOwned = 1022, EIO, Fail, "the chunk belongs to another session", "";
    OffsetMismatch = 1023, EIO, Fail, "the append does not start at the replica's end", "";
    OutOfRange = 1024, EIO, Redirect, "range past the end of the replica", "";
    Corrupt = 1025, EIO, Redirect, "checksum mismatch", "`cairn fsck` shows whether a good replica is left";
    Unverified = 1026, EIO, Redirect, "replica not verified yet after an unclean shutdown", "";
    DiskFull = 1027, ENOSPC, Redirect, "the datanode's disks are full", "delete files or add disks";
    DiskFailed = 1028, EIO, Redirect, "the datanode's disk failed", "replace the disk; its chunks are repaired from other replicas";
    ChainBroken = 1029, EIO, Redirect, "a datanode further down the write chain failed", "";
    ChunkBusy = 1030, EIO, Redirect, "the chunk already has a writer", "";
    InvalidCapability = 1031, EACCES, Redirect, "no valid capability for this chunk", "clients request a new one automatically; if it lasts, compare the machines' clocks";
}

/// The few `errno` values used here, so that this crate needs no system library.
mod errno {
    pub const EPERM: i32 = 1;
    pub const ENOENT: i32 = 2;
    pub const EINTR: i32 = 4;
    pub const EIO: i32 = 5;
    pub const EAGAIN: i32 = 11;
    pub const EACCES: i32 = 13;
    pub const EBUSY: i32 = 16;
    pub const EEXIST: i32 = 17;
    pub const ENOTDIR: i32 = 20;
    pub const EISDIR: i32 = 21;
    pub const EINVAL: i32 = 22;
    pub const EFBIG: i32 = 27;
    pub const ENOSPC: i32 = 28;
    pub const EROFS: i32 = 30;
    pub const EMLINK: i32 = 31;
    pub const EDEADLK: i32 = 35;
    pub const ENAMETOOLONG: i32 = 36;
    pub const ENOLCK: i32 = 37;
    pub const ENOTEMPTY: i32 = 39;
    pub const ELOOP: i32 = 40;
    pub const ENODATA: i32 = 61;
    pub const EPROTO: i32 = 71;
    pub const EMSGSIZE: i32 = 90;
    pub const EOPNOTSUPP: i32 = 95;
    pub const ETIMEDOUT: i32 = 110;
    pub const ESTALE: i32 = 116;
    pub const EDQUOT: i32 = 122;
}

/// Tells errors apart that share a code. The released codes cannot be split, because older clients would not know the
/// new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The cluster is in safe mode.
    SafeMode,
    /// Nothing listens at the address.
    ConnectionRefused,
    /// What listens at the address speaks another protocol.
    WrongProtocol,
    /// A certificate has expired.
    CertificateExpired,
    /// This client's certificate was revoked.
    CertificateRevoked,
    /// TLS has failed for another reason.
    Tls,
    /// The peer did not answer in time.
    NoAnswer,
    /// The connection has failed for another reason.
    Connection,
    /// The request was retried until its timeout, and last rejected with this code.
    Rejected(ErrorCode),
    /// The quota is that of a user or a group, not that of a directory.
    OwnerQuota(fs::OwnerResource),
    /// The quota is that of the directory with this inode.
    DirectoryQuota(u64),
}

/// An error with its details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The type of error.
    pub code: ErrorCode,
    /// The path, chunk, address or value that the error is about.
    pub detail: String,
    /// The cause, where the code has several that callers treat differently.
    pub cause: Option<Cause>,
}

/// The result of any operation that can be rejected.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns an error with `code` about `detail`.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Error {
        Error { code, detail: detail.into(), cause: None }
    }

    /// Returns the error with this cause.
    pub fn caused_by(self, cause: Cause) -> Error {
        Error { cause: Some(cause), ..self }
    }

    /// Returns the error with another detail.
    pub fn with_detail(self, detail: impl Into<String>) -> Error {
        Error { detail: detail.into(), ..self }
    }

    /// Whether the quota of a user or a group has refused the request.
    pub fn is_owner_quota(&self) -> bool {
        matches!(self.cause, Some(Cause::OwnerQuota(_)))
    }

    /// Whether a request was retried in vain, and the detail says all of why: it ends with the last error and its remedy,
    /// or is about TLS. The code's own text would repeat that, or mislead.
    fn names_another_cause(&self) -> bool {
        self.code == ErrorCode::NoLeader
            && matches!(self.cause, Some(Cause::Rejected(_) | Cause::Tls | Cause::CertificateExpired))
    }
}

impl ErrorCode {
    /// Returns the kind that the standard library has for this code's `errno`.
    pub fn io_kind(self) -> io::ErrorKind {
        match io::Error::from_raw_os_error(self.errno()).kind() {
            // Callers of the standard library repeat these at once, and for ever.
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => io::ErrorKind::Other,
            kind => kind,
        }
    }

    /// Returns an error with this code about `detail`.
    pub fn because(self, detail: impl Into<String>) -> Error {
        Error::new(self, detail)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The remedy of the code is that for the quota of a directory.
        if self.names_another_cause() || self.is_owner_quota() {
            return f.write_str(&self.detail);
        }
        if self.detail.is_empty() {
            f.write_str(self.code.text())?;
        } else {
            write!(f, "{}: {}", self.detail, self.code.text())?;
        }
        if !self.code.remedy().is_empty() {
            write!(f, " ({})", self.code.remedy())?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    /// Keeps the error inside, for `io::Error::downcast`.
    fn from(error: Error) -> io::Error {
        io::Error::new(error.code.io_kind(), error)
    }
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Error {
        Error::new(code, "")
    }
}

impl From<Error> for fs::Error {
    fn from(error: Error) -> fs::Error {
        let mut sent = fs::Error { code: error.code as u32, detail: error.detail, ..fs::Error::default() };
        match error.cause {
            Some(Cause::OwnerQuota(resource)) => sent.set_owner_resource(resource),
            Some(Cause::DirectoryQuota(directory)) => sent.quota_directory = directory,
            _ => {}
        }
        sent
    }
}

impl From<fs::Error> for Error {
    /// Converts a number that this version does not know into an I/O error that names the number.
    fn from(error: fs::Error) -> Error {
        let resource = error.owner_resource();
        match ErrorCode::from_number(error.code) {
            Some(ErrorCode::ReadOnly) if error.detail == safe_mode::DETAIL => safe_mode::error(),
            Some(code) if resource != fs::OwnerResource::Unspecified => {
                Error::new(code, error.detail).caused_by(Cause::OwnerQuota(resource))
            }
            Some(code) if error.quota_directory != 0 => {
                Error::new(code, error.detail).caused_by(Cause::DirectoryQuota(error.quota_directory))
            }
            Some(code) => Error::new(code, error.detail),
            None => {
                Error::new(ErrorCode::Io, format!("{} (unknown error code {})", error.detail, error.code))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_is_used_once_and_found_again() {
        let mut last = 0;
        for &code in ErrorCode::ALL {
            let number = code as u32;
            assert!(number > last, "{code:?} is out of order or used twice");
            assert_eq!(ErrorCode::from_number(number), Some(code));
            last = number;
        }
    }

    #[test]
    fn the_quota_that_refuses_is_known_after_the_wire() {
        for cause in [Cause::DirectoryQuota(7), Cause::OwnerQuota(fs::OwnerResource::Bytes)] {
            let error = ErrorCode::QuotaExceeded.because("x").caused_by(cause);
            assert_eq!(Error::from(fs::Error::from(error.clone())), error);
        }
    }

    #[test]
    fn an_unknown_number_from_a_newer_peer_is_an_io_error_that_names_it() {
        let error = Error::from(fs::Error { code: 4711, detail: "x".into(), ..Default::default() });
        assert_eq!(error.code, ErrorCode::Io);
        assert!(error.detail.contains("4711"));
    }

    #[test]
    fn a_timeout_neither_repeats_nor_contradicts_its_cause() {
        let shown = |cause, text: &str| {
            ErrorCode::NoLeader
                .because(format!("namenodes a:1 after 8 s: {text}"))
                .caused_by(cause)
                .to_string()
        };
        let rejected = Error::from(ErrorCode::NoLeader);
        assert_eq!(
            shown(Cause::Rejected(rejected.code), &rejected.to_string()).matches("no leader").count(),
            1
        );
        assert!(shown(Cause::Tls, "it does not speak TLS").ends_with("TLS"));
        assert!(shown(Cause::ConnectionRefused, "certificates.example: refused").contains("start namenodes"));
    }

    #[test]
    fn safe_mode_is_known_after_the_wire_and_no_path_is_taken_for_it() {
        let cause = |error: Error| Error::from(fs::Error::from(error)).cause;
        assert_eq!(cause(safe_mode::error()), Some(Cause::SafeMode));
        assert_eq!(cause(ErrorCode::ReadOnly.because(format!("/.snapshot/{}", safe_mode::DETAIL))), None);
    }
}
