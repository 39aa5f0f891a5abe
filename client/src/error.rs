//! Errors and their codes. Programs can name all fields and match all codes, so neither can be added.

use std::{fmt, io};

use cairn_proto::error::RetryAction;

use crate::convert::{Convert, convert_variants};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The kind of an [`Error`]. Numbers below 1000 are Linux `errno` values.
        ///
        /// A code of the protocol that is missing here is reported as [`ErrorCode::Io`], with its number in
        /// [`Error::detail`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum ErrorCode { $($(#[$doc])* $name = $number,)* }

        impl ErrorCode {
            /// Every code, in order of number.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$name,)*];
        }

        convert_variants!(ErrorCode => cairn_proto::ErrorCode { $($name),* });
    };
}

codes! {
    /// Operation not permitted.
    NotPermitted = 1,
    /// No such file or directory.
    NotFound = 2,
    /// Interrupted by a signal.
    Interrupted = 4,
    /// Input/output error.
    Io = 5,
    /// Permission denied.
    PermissionDenied = 13,
    /// Device or resource busy.
    Busy = 16,
    /// File exists.
    Exists = 17,
    /// Not a directory.
    NotDirectory = 20,
    /// Is a directory.
    IsDirectory = 21,
    /// Invalid argument.
    Invalid = 22,
    /// File too large.
    FileTooBig = 27,
    /// No space left on any datanode.
    NoSpace = 28,
    /// Read-only file system.
    ReadOnly = 30,
    /// Too many links.
    TooManyLinks = 31,
    /// Resource deadlock avoided.
    Deadlock = 35,
    /// Name too long.
    NameTooLong = 36,
    /// Too many locks.
    TooManyLocks = 37,
    /// Directory not empty.
    NotEmpty = 39,
    /// Too many levels of symbolic links.
    Loop = 40,
    /// No such attribute.
    NoAttribute = 61,
    /// Operation not supported.
    NotSupported = 95,
    /// Stale inode: the file was deleted.
    Stale = 116,
    /// Quota exceeded.
    QuotaExceeded = 122,
    /// This namenode is not the leader.
    NotLeader = 1001,
    /// The namenodes have no leader.
    NoLeader = 1002,
    /// Session expired.
    SessionExpired = 1003,
    /// Request repeated after its answer was acknowledged.
    Duplicate = 1004,
    /// Service unavailable.
    Unavailable = 1005,
    /// Request timed out.
    Timeout = 1006,
    /// Malformed message.
    Malformed = 1007,
    /// Message too large.
    TooLarge = 1008,
    /// The other node belongs to another cluster.
    WrongCluster = 1009,
    /// Unsupported protocol or format version.
    UnsupportedVersion = 1010,
    /// Not enough live datanodes for the wanted replicas.
    InsufficientDatanodes = 1011,
    /// Directory is delegated to another client.
    Delegated = 1012,
    /// Chunk not found.
    ChunkNotFound = 1020,
    /// The chunk is sealed.
    ChunkSealed = 1021,
    /// The chunk belongs to another session.
    ChunkNotOwned = 1022,
    /// The append does not start at the replica's end.
    OffsetMismatch = 1023,
    /// Range past the end of the replica.
    OutOfRange = 1024,
    /// Checksum mismatch.
    Corrupt = 1025,
    /// Replica not verified yet after an unclean shutdown.
    Unverified = 1026,
    /// The datanode's disks are full.
    DiskFull = 1027,
    /// The datanode's disk failed.
    DiskFailed = 1028,
    /// A datanode further down the write chain failed.
    ChainBroken = 1029,
    /// The chunk already has a writer.
    ChunkBusy = 1030,
    /// No valid capability for this chunk.
    InvalidCapability = 1031,
}

impl ErrorCode {
    /// Returns the code with this number, if there is one.
    pub fn from_number(number: u32) -> Option<ErrorCode> {
        ErrorCode::ALL.iter().copied().find(|code| *code as u32 == number)
    }

    /// Returns the `errno` that a system call reports for this code.
    pub fn errno(self) -> i32 {
        cairn_proto::ErrorCode::errno(self.convert())
    }

    /// Returns the kind that an `io::Error` with this code has.
    pub fn io_kind(self) -> io::ErrorKind {
        cairn_proto::ErrorCode::io_kind(self.convert())
    }

    /// Returns whether a request should be retried, redirected or given up.
    pub fn reaction(self) -> RetryAction {
        cairn_proto::ErrorCode::reaction(self.convert())
    }

    /// Whether the same request will not succeed later at the same node.
    pub fn is_final(self) -> bool {
        cairn_proto::ErrorCode::is_final(self.convert())
    }

    /// Returns a short description.
    pub fn text(self) -> &'static str {
        cairn_proto::ErrorCode::text(self.convert())
    }

    /// Returns advice for the user; empty where the description is enough.
    pub fn remedy(self) -> &'static str {
        cairn_proto::ErrorCode::remedy(self.convert())
    }

    /// Returns an error with this code about `detail`.
    pub fn because(self, detail: impl Into<String>) -> Error {
        Error::new(self, detail)
    }
}

/// The failure of an operation. `?` converts it to an `io::Error` of the corresponding kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The type of error.
    pub code: ErrorCode,
    /// The path, chunk, address or value that the error is about.
    pub detail: String,
}

/// The result of any operation that can be rejected.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns an error with `code` about `detail`.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Error {
        Error { code, detail: detail.into() }
    }

    /// Whether the cluster has rejected a change because it is in safe mode.
    pub fn is_safe_mode(&self) -> bool {
        // The released fields leave no room for a cause.
        self.code == ErrorCode::ReadOnly && self.detail.ends_with(&cairn_proto::safe_mode::error().detail)
    }

    /// Whether a request was retried in vain, and the detail says all of why: it ends with the last error and its remedy,
    /// or is about TLS. The code's own text would repeat that, or mislead.
    ///
    /// This affects only the wording. It has to search the text, because the struct cannot gain a field for the cause.
    fn names_another_cause(&self) -> bool {
        let has_remedy = |code: &ErrorCode| !code.remedy().is_empty() && self.detail.contains(code.remedy());
        self.code == ErrorCode::NoLeader
            && (ErrorCode::ALL.iter().any(has_remedy)
                || ["TLS", "certificate"].iter().any(|word| self.detail.contains(word)))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.names_another_cause() {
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

impl Convert<Error> for cairn_proto::Error {
    fn convert(self) -> Error {
        let number = self.code as u32;
        match ErrorCode::from_number(number) {
            Some(code) => Error::new(code, self.detail),
            // With the description of the newer code, which would otherwise be lost.
            None => Error::new(ErrorCode::Io, format!("{self} (unknown error code {number})")),
        }
    }
}

impl Convert<cairn_proto::Error> for Error {
    fn convert(self) -> cairn_proto::Error {
        cairn_proto::Error::new(self.code.convert(), self.detail)
    }
}

/// Replaces the engine's error inside, so that `io::Error::downcast` finds an [`Error`].
impl Convert<io::Error> for io::Error {
    fn convert(self) -> io::Error {
        match self.downcast::<cairn_proto::Error>() {
            Ok(error) => Convert::<Error>::convert(error).into(),
            Err(other) => other,
        }
    }
}
