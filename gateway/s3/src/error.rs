//! Errors of the cluster as the codes that S3's clients know.

use cairn_proto::ErrorCode;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode};

/// An error for a client. The library's own type cannot be made of the cluster's errors by `?`.
#[derive(Debug)]
pub struct Error(pub S3Error);

/// The result of an operation, or of a part of one.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns an error with one of S3's codes, and a message.
macro_rules! s3_error {
    ($($code_and_message:tt)*) => { $crate::error::Error(s3s::s3_error!($($code_and_message)*)) };
}

/// Returns from the function with such an error.
macro_rules! bail {
    ($($code_and_message:tt)*) => { return Err($crate::error::s3_error!($($code_and_message)*)) };
}
pub(crate) use {bail, s3_error};

impl Error {
    /// Returns its code.
    pub fn code(&self) -> &str {
        self.0.code().as_str()
    }
}

impl From<Error> for S3Error {
    fn from(Error(mut error): Error) -> S3Error {
        // A message may repeat a key, and the library writes no error with one of these characters.
        let is_refused = |letter| letter < ' ' && !matches!(letter, '\t' | '\n' | '\r');
        if let Some(message) = error.message().filter(|message| message.contains(is_refused)) {
            error.set_message(message.replace(is_refused, "\u{fffd}"));
        }
        error
    }
}

/// Returns a code that S3 has no name for, with its status.
pub fn custom(code: &'static str, status: StatusCode, message: impl Into<String>) -> Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    Error(error)
}

/// `NotFound` and its like are of a key; callers that know more decide before.
impl From<cairn_proto::Error> for Error {
    fn from(error: cairn_proto::Error) -> Error {
        match error.code {
            _ if error.cause == Some(cairn_proto::Cause::CertificateRevoked) => {
                s3_error!(ServiceUnavailable, "This gateway is locked out: {error}")
            }
            ErrorCode::NotFound | ErrorCode::NotDirectory | ErrorCode::IsDirectory | ErrorCode::Loop => {
                no_such_key()
            }
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
                s3_error!(AccessDenied, "The user of this access key may not do this: {error}")
            }
            ErrorCode::ReadOnly => s3_error!(AccessDenied, "Nothing can be changed there: {error}"),
            // A directory with snapshots. Clients would retry an internal error.
            ErrorCode::Busy => s3_error!(AccessDenied, "That cannot be changed now: {error}"),
            ErrorCode::Invalid => s3_error!(InvalidArgument, "{error}"),
            ErrorCode::NameTooLong => s3_error!(KeyTooLongError, "{error}"),
            ErrorCode::FileTooBig => s3_error!(EntityTooLarge, "{error}"),
            ErrorCode::QuotaExceeded => custom("QuotaExceeded", StatusCode::FORBIDDEN, error.to_string()),
            ErrorCode::NoSpace | ErrorCode::DiskFull => {
                custom("InsufficientStorage", StatusCode::INSUFFICIENT_STORAGE, error.to_string())
            }
            ErrorCode::NoLeader
            | ErrorCode::Unavailable
            | ErrorCode::Timeout
            | ErrorCode::InsufficientDatanodes
            | ErrorCode::Delegated
            | ErrorCode::SessionExpired => {
                s3_error!(ServiceUnavailable, "The cluster does not answer; retry: {error}")
            }
            _ => s3_error!(InternalError, "{error}"),
        }
    }
}

/// Number of attempts to change an object while others change it, too.
pub const MAX_ATTEMPTS: usize = 16;

/// Returns the error after the last attempt.
pub fn contended() -> Error {
    s3_error!(OperationAborted, "Other clients keep changing this key. Please try again.")
}

/// Returns the error for content under a key with a slash at its end.
pub fn content_for_directory() -> Error {
    s3_error!(InvalidArgument, "A key with a slash at its end is a directory, and has no content.")
}

/// Returns the error for a key where nothing is.
pub fn no_such_key() -> Error {
    s3_error!(NoSuchKey, "The specified key does not exist.")
}

/// Whether an error means that there is nothing at a path.
pub fn is_missing(error: &cairn_proto::Error) -> bool {
    use ErrorCode::{Loop, NameTooLong, NotDirectory, NotFound, Stale};
    matches!(error.code, NotFound | NotDirectory | NameTooLong | Stale | Loop)
}

/// Turns such an error into `None`.
pub fn unless_missing<T>(found: cairn_proto::Result<T>) -> cairn_proto::Result<Option<T>> {
    match found {
        Err(error) if is_missing(&error) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the error for a client without a key.
pub fn needs_key() -> Error {
    s3_error!(AccessDenied, "This needs an access key (`cairn s3 key create`).")
}

/// Returns the error for a setting that a bucket does not have.
pub fn not_configured(code: &'static str) -> Error {
    custom(code, StatusCode::NOT_FOUND, "The bucket has no such configuration.")
}

/// Returns the error for a bucket that does not exist.
pub fn no_such_bucket() -> Error {
    s3_error!(NoSuchBucket, "The specified bucket does not exist.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_code_that_they_act_upon() {
        let shown = |code: ErrorCode| {
            let error = Error::from(cairn_proto::Error::from(code));
            (error.code().to_owned(), error.0.status_code().unwrap().as_u16())
        };
        assert_eq!(shown(ErrorCode::NotFound), ("NoSuchKey".into(), 404));
        assert_eq!(shown(ErrorCode::PermissionDenied), ("AccessDenied".into(), 403));
        assert_eq!(shown(ErrorCode::NoLeader), ("ServiceUnavailable".into(), 503));
        assert_eq!(shown(ErrorCode::QuotaExceeded), ("QuotaExceeded".into(), 403));
        assert_eq!(shown(ErrorCode::NoSpace), ("InsufficientStorage".into(), 507));
        assert_eq!(shown(ErrorCode::Corrupt), ("InternalError".into(), 500));
    }

    #[test]
    fn an_error_about_a_key_with_a_control_character_keeps_its_status() {
        let response = S3Error::from(s3_error!(AccessDenied, "a\x01b")).to_http_response().unwrap();
        assert_eq!(response.status(), 403);
        assert!(String::from_utf8_lossy(&response.body().bytes().unwrap()).contains("a\u{fffd}b"));
    }
}
