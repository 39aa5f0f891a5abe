//! Java exceptions: clients tell errors apart by the name of the class.

use cairn_proto::fs::OwnerResource;
use cairn_proto::limits::{MAX_NAME, MAX_PATH};
use cairn_proto::{Cause, Error, ErrorCode};

/// An exception as the client constructs it again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exception {
    /// The full name of a Java class that has a constructor with one string. Of another class, clients make a general
    /// I/O error.
    pub class: &'static str,
    /// The text for people. Shells show its first line.
    pub message: String,
}

/// The result of a method.
pub type Result<T, E = Exception> = std::result::Result<T, E>;

/// Defines a constructor for each class.
macro_rules! exceptions {
    ($($(#[doc = $about:literal])* $name:ident = $class:literal;)*) => {
        impl Exception {
            $($(#[doc = $about])* pub fn $name(message: impl Into<String>) -> Exception {
                Exception { class: $class, message: message.into() }
            })*
        }
    };
}

exceptions! {
    /// A path does not exist, where the method does not answer that otherwise.
    file_not_found = "java.io.FileNotFoundException";
    /// A name is taken.
    already_exists = "org.apache.hadoop.fs.FileAlreadyExistsException";
    /// Something lies below a file.
    parent_not_directory = "org.apache.hadoop.fs.ParentNotDirectoryException";
    /// A directory that is to be deleted has entries.
    not_empty = "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException";
    /// The user has no permission.
    access_control = "org.apache.hadoop.security.AccessControlException";
    /// Another client writes the file.
    being_created = "org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException";
    /// The client does not hold the file's lease any more.
    lease_expired = "org.apache.hadoop.hdfs.server.namenode.LeaseExpiredException";
    /// A directory may not have so many names below it.
    namespace_quota = "org.apache.hadoop.hdfs.protocol.NSQuotaExceededException";
    /// A directory may not have so many bytes below it.
    space_quota = "org.apache.hadoop.hdfs.protocol.DSQuotaExceededException";
    /// A snapshot is missing, in the way, or not possible.
    snapshot = "org.apache.hadoop.hdfs.protocol.SnapshotException";
    /// A change below `.snapshot`.
    snapshot_access = "org.apache.hadoop.hdfs.protocol.SnapshotAccessControlException";
    /// An access control list is malformed.
    acl = "org.apache.hadoop.hdfs.protocol.AclException";
    /// A directory has no erasure coding of its own.
    no_coding_policy = "org.apache.hadoop.hdfs.protocol.NoECPolicySetException";
    /// An extended attribute does not exist.
    xattr_not_found = "org.apache.hadoop.hdfs.protocol.XAttrNotFoundException";
    /// The cluster is in safe mode.
    safe_mode = "org.apache.hadoop.hdfs.server.namenode.SafeModeException";
    /// A delegation token that is unknown or has expired.
    invalid_token = "org.apache.hadoop.security.token.SecretManager$InvalidToken";
    /// A login has failed.
    sasl = "javax.security.sasl.SaslException";
    /// A path that HDFS does not allow.
    invalid_path = "org.apache.hadoop.fs.InvalidPathException";
    /// A name that is too long.
    name_too_long = "org.apache.hadoop.hdfs.protocol.FSLimitException$PathComponentTooLongException";
    /// An argument that cannot work.
    illegal_argument = "org.apache.hadoop.HadoopIllegalArgumentException";
    /// Another gateway can answer: the client fails over.
    standby = "org.apache.hadoop.ipc.StandbyException";
    /// The client retries here after a pause.
    retriable = "org.apache.hadoop.ipc.RetriableException";
    /// The method does not exist here.
    unsupported = "java.lang.UnsupportedOperationException";
    /// Any other failure.
    io = "java.io.IOException";
    /// The server does not know the protocol.
    no_such_protocol = "org.apache.hadoop.ipc.RpcNoSuchProtocolException";
    /// The server does not know the method.
    no_such_method = "org.apache.hadoop.ipc.RpcNoSuchMethodException";
    /// A user may not act for another one.
    not_authorized = "org.apache.hadoop.security.authorize.AuthorizationException";
}

impl Exception {
    /// An operation on directories was asked of something else.
    pub fn no_directory(path: &str) -> Exception {
        let message = format!("`{path}': Is not a directory");
        Exception { class: "org.apache.hadoop.fs.PathIsNotDirectoryException", message }
    }

    /// Returns the exception for an error of the cluster in an operation on `path`. Where the user may have been refused,
    /// [`crate::protocol::Hdfs::refusal`] says more.
    pub fn at(path: &str, error: Error) -> Exception {
        match error.code {
            _ if error.cause == Some(Cause::CertificateRevoked) => {
                Exception::standby(format!("this gateway is locked out: {error}"))
            }
            ErrorCode::NotFound | ErrorCode::Stale => {
                Exception::file_not_found(format!("File does not exist: {path}"))
            }
            ErrorCode::Exists => Exception::already_exists(format!("{path} already exists")),
            ErrorCode::IsDirectory => {
                Exception::already_exists(format!("{path} already exists as a directory"))
            }
            ErrorCode::NotDirectory => {
                Exception::parent_not_directory(format!("{path} (a part of it is not a directory)"))
            }
            ErrorCode::NotEmpty => {
                Exception::not_empty(format!("`{path} is non empty': Directory is not empty"))
            }
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
                Exception::access_control(format!("Permission denied: {path}: {error}"))
            }
            ErrorCode::QuotaExceeded => quota_exceeded(path, &error),
            ErrorCode::ReadOnly if error.cause == Some(Cause::SafeMode) => Exception::safe_mode(format!(
                "Cannot change {path}. Name node is in safe mode.\nIt was turned on manually. Use \"hdfs dfsadmin \
                 -safemode leave\" to turn safe mode off."
            )),
            ErrorCode::ReadOnly => {
                Exception::snapshot_access("Modification on a read-only snapshot is disallowed")
            }
            // Scripts match HDFS's words, and its shell prints only the first line.
            ErrorCode::Busy => Exception::snapshot(format!(
                "The directory {path} cannot be deleted since {path} is snapshottable and already has snapshots\n{error}"
            )),
            ErrorCode::NameTooLong => name_too_long(path),
            ErrorCode::NotSupported => Exception::unsupported(format!("{path}: {error}")),
            ErrorCode::Invalid | ErrorCode::TooLarge => {
                Exception::illegal_argument(format!("{path}: {error}"))
            }
            ErrorCode::NoLeader | ErrorCode::Unavailable | ErrorCode::Timeout => {
                Exception::standby(format!("{path}: the CairnFS cluster does not answer: {error}"))
            }
            _ => Exception::io(format!("{path}: {error}")),
        }
    }
}

/// The result of an operation of the cluster.
pub trait At<T> {
    /// Replaces the error by [`Exception::at`].
    fn at(self, path: &str) -> Result<T>;
}

impl<T> At<T> for cairn_proto::Result<T> {
    fn at(self, path: &str) -> Result<T> {
        self.map_err(|error| Exception::at(path, error))
    }
}

/// Returns a function that gives another text to the exception for a missing path: each method of HDFS has its own.
pub fn missing_as(text: impl Into<String>) -> impl FnOnce(Exception) -> Exception {
    let missing = Exception::file_not_found(text);
    |exception| if exception.class == missing.class { missing } else { exception }
}

fn name_too_long(path: &str) -> Exception {
    let name = path.split('/').find(|name| name.len() > MAX_NAME);
    let (what, limit, length) = match name {
        Some(name) => (format!("component name limit of {name} in {path}"), MAX_NAME, name.len()),
        None => (format!("length of {path}"), MAX_PATH, path.len()),
    };
    Exception::name_too_long(format!("The maximum path {what} is exceeded: limit={limit} length={length}"))
}

/// Returns the exception for the quota of a user or a group, or for that of an unknown directory.
fn quota_exceeded(path: &str, error: &Error) -> Exception {
    match error.cause {
        Some(Cause::OwnerQuota(OwnerResource::Inodes)) => {
            Exception::namespace_quota(format!("{path}: {error}"))
        }
        Some(Cause::OwnerQuota(_)) => Exception::space_quota(format!("{path}: {error}")),
        _ => Exception::space_quota(format!("The quota of a directory above {path} is exceeded: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_class_that_they_act_upon() {
        let class = |code: ErrorCode| Exception::at("/a", code.into()).class;
        assert_eq!(class(ErrorCode::NotFound), "java.io.FileNotFoundException");
        assert_eq!(class(ErrorCode::PermissionDenied), "org.apache.hadoop.security.AccessControlException");
        assert_eq!(class(ErrorCode::NoLeader), "org.apache.hadoop.ipc.StandbyException");
        let revoked = Error::from(ErrorCode::PermissionDenied).caused_by(Cause::CertificateRevoked);
        assert_eq!(Exception::at("/a", revoked).class, class(ErrorCode::NoLeader));
        let in_safe_mode = Exception::at("/a", cairn_proto::safe_mode::error());
        assert_eq!(in_safe_mode.class, "org.apache.hadoop.hdfs.server.namenode.SafeModeException");
        assert_eq!(in_safe_mode.message.lines().next(), Some("Cannot change /a. Name node is in safe mode."));
        assert_eq!(Exception::at("/a", ErrorCode::NotFound.into()).message, "File does not exist: /a");
        let long = Exception::at(&format!("/{}", "x".repeat(256)), ErrorCode::NameTooLong.into());
        assert!(long.message.ends_with("is exceeded: limit=255 length=256"));
    }
}
