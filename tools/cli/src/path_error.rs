//! Errors with the local or remote path that they are about.

use std::fmt;
use std::io;
use std::path::PathBuf;

use cairn_engine::version::Mixed;
use cairn_engine::{Cause, Error, ErrorCode};

use crate::exit::{io_text, is_like_hadoop, name};
use crate::paths::{ClusterPath, mounted};

/// A failure with the path it is about.
#[derive(Debug)]
pub enum PathError {
    /// A file of this machine.
    Local(PathBuf, io::Error),
    /// A path of the cluster.
    Remote(ClusterPath, Error),
    /// Another program has changed the file while it was being read.
    Changed(PathBuf, Change),
}

/// What has happened to a file that was being read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It was removed or renamed.
    Vanished,
    /// It was written or replaced.
    Modified,
    /// It was appended to.
    Grown,
    /// It is a directory whose entries keep changing.
    Entries,
    /// A writer has committed only a part of its changes.
    Mixed(Mixed),
}

impl Change {
    fn text(self) -> &'static str {
        match self {
            Change::Vanished => "vanished before it was read",
            Change::Modified => "changed while it was being read; try again, or use a snapshot",
            Change::Mixed(mixed) => mixed.text(),
            Change::Entries => {
                "its entries keep changing: the copy may lack files that were moved there; try again, or use a snapshot"
            }
            Change::Grown => "grew while it was being read; the copy lacks what was appended",
        }
    }
}

/// A result whose error does not name its path yet.
pub trait At<T, P> {
    /// Attaches the path to the error.
    fn at(self, path: P) -> Result<T, PathError>;
}

impl<T> At<T, &ClusterPath> for Result<T, Error> {
    fn at(self, path: &ClusterPath) -> Result<T, PathError> {
        self.map_err(|error| path.fails(error))
    }
}

impl<T, P: Into<PathBuf>> At<T, P> for io::Result<T> {
    fn at(self, path: P) -> Result<T, PathError> {
        self.map_err(|error| PathError::Local(path.into(), error))
    }
}

impl PathError {
    /// Whether the cluster has answered with this code.
    pub fn is(&self, code: ErrorCode) -> bool {
        matches!(self, PathError::Remote(_, error) if error.code == code)
    }

    /// Whether a call on this machine has failed in this way.
    pub fn is_local(&self, kind: io::ErrorKind) -> bool {
        matches!(self, PathError::Local(_, error) if error.kind() == kind)
    }

    /// Whether the file, or a directory above it, does not exist any more.
    pub fn is_gone(&self) -> bool {
        self.is(ErrorCode::NotFound)
            || self.is(ErrorCode::Stale)
            || self.is_local(io::ErrorKind::NotFound)
            || self.is_local(io::ErrorKind::StaleNetworkFileHandle)
    }

    /// Whether a disk or a quota is full.
    pub fn is_lack_of_space(&self) -> bool {
        [ErrorCode::NoSpace, ErrorCode::DiskFull, ErrorCode::QuotaExceeded]
            .into_iter()
            .any(|code| self.is(code))
            || self.is_local(io::ErrorKind::StorageFull)
            || self.is_local(io::ErrorKind::QuotaExceeded)
    }

    /// Whether the user lacks a permission.
    pub fn is_denied(&self) -> bool {
        self.is(ErrorCode::PermissionDenied) || self.is_local(io::ErrorKind::PermissionDenied)
    }

    /// Returns the text that Hadoop's shell would print.
    fn as_hadoop(&self) -> String {
        let (path, text) = match self {
            PathError::Local(path, error) => (name(path), io_text(error)),
            PathError::Remote(path, error) => (path.to_string(), hadoop_text(error)),
            PathError::Changed(path, change) => (name(path), change.text().into()),
        };
        let mut letters = text.chars();
        let first = letters.next().into_iter().flat_map(char::to_uppercase);
        format!("`{path}': {}", first.chain(letters).collect::<String>())
    }
}

/// Returns why requests were retried until the timeout, if it was not for the lack of a leader, which the error's code
/// names in any case.
fn last_cause(error: &Error) -> Option<&str> {
    let has_other_cause =
        error.code == ErrorCode::NoLeader && error.cause? != Cause::Rejected(ErrorCode::NoLeader);
    // The addresses of the namenodes and the time would only distract.
    has_other_cause.then(|| error.detail.split_once(" s: ").map_or(&*error.detail, |(_, cause)| cause))
}

fn hadoop_text(error: &Error) -> String {
    match error.code {
        _ if last_cause(error).is_some() => last_cause(error).unwrap_or_default().into(),
        _ if error.is_owner_quota() => error.to_string(),
        ErrorCode::NotDirectory => "is not a directory".into(),
        ErrorCode::NotEmpty => "directory is not empty".into(),
        ErrorCode::Invalid | ErrorCode::UnsupportedVersion if !error.detail.is_empty() => {
            error.detail.clone()
        }
        code => code.text().into(),
    }
}

impl fmt::Display for PathError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if is_like_hadoop() => f.write_str(&self.as_hadoop()),
            PathError::Local(path, error) => write!(f, "{}: {}", name(path), io_text(error)),
            PathError::Remote(path, error) => f.write_str(&describe(path, error)),
            PathError::Changed(path, change) => write!(f, "{}: {}", name(path), change.text()),
        }
    }
}

impl std::error::Error for PathError {}

/// `PATH: what happened`, with the error's detail only where it adds something, and the remedy if there is one.
fn describe(path: &ClusterPath, error: &Error) -> String {
    if let Some(cause) = last_cause(error) {
        return match error.cause {
            // Only these come without a remedy. The namenode that they name is merely the last one that was tried.
            Some(Cause::ConnectionRefused | Cause::NoAnswer | Cause::Connection) => format!(
                "{path}: no leader can be reached ({cause}); start namenodes until a majority runs, or ask \
                 `cairn doctor`"
            ),
            _ => format!("{path}: {cause}"),
        };
    }
    // Its text has a remedy of its own, and that of its code is about directories.
    if error.is_owner_quota() {
        return format!("{path}: {error}");
    }
    let mut text = format!("{path}: {}", error.code.text());
    let detail = error.detail.trim();
    if !detail.is_empty() && !path.text().ends_with(detail.trim_matches('/')) {
        text.push_str(&format!(" [{detail}]"));
    }
    if !error.code.remedy().is_empty() {
        text.push_str(&format!(" ({})", error.code.remedy()));
    }
    if error.code == ErrorCode::NotFound
        && !mounted::has_warned()
        && let Some(point) = mounted::mount_point_of(path.as_os_str().as_ref())
    {
        text.push_str(&format!(" ({})", mounted::hint(point)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_timeout_comes_first() {
        let of = |code, detail: &str| {
            describe(
                &ClusterPath::new(b"/x"),
                &ErrorCode::NoLeader.because(detail).caused_by(Cause::Rejected(code)),
            )
        };
        let lack = "not enough live datanodes for the wanted replicas (start datanodes)";
        assert_eq!(
            of(ErrorCode::InsufficientDatanodes, &format!("namenodes a:1 after 8 s: {lack}")),
            format!("/x: {lack}")
        );
        assert!(
            of(ErrorCode::NoLeader, "namenodes a:1 after 8 s: no leader is known")
                .starts_with("/x: the namenodes have no leader")
        );
    }

    #[test]
    fn a_timeout_on_a_dead_namenode_says_what_to_do() {
        for cause in [Cause::ConnectionRefused, Cause::NoAnswer, Cause::Connection] {
            let error = ErrorCode::NoLeader.because("namenodes a:1, b:1 after 60 s: namenode a:1: refused");
            assert_eq!(
                describe(&ClusterPath::new(b"/x"), &error.caused_by(cause)),
                "/x: no leader can be reached (namenode a:1: refused); start namenodes until a majority runs, or \
                 ask `cairn doctor`"
            );
        }
    }

    #[test]
    fn hadoop_s_messages_are_known() {
        let of = |code: ErrorCode| PathError::Remote(ClusterPath::new(b"/t"), code.into()).as_hadoop();
        assert_eq!(of(ErrorCode::NotFound), "`/t': No such file or directory");
        assert_eq!(of(ErrorCode::NotEmpty), "`/t': Directory is not empty");
        assert_eq!(of(ErrorCode::IsDirectory), "`/t': Is a directory");
    }

    #[test]
    fn messages_read_like_coreutils() {
        let path = ClusterPath::new(b"/x");
        assert_eq!(describe(&path, &ErrorCode::NotFound.because("x")), "/x: no such file or directory");
        assert_eq!(
            describe(&path, &ErrorCode::NotFound.because("parent gone")),
            "/x: no such file or directory [parent gone]"
        );
        let error = PathError::Local("/l".into(), io::Error::from_raw_os_error(13));
        assert_eq!(error.to_string(), "/l: permission denied");
    }
}
