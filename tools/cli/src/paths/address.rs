//! The parser of path arguments. Commands differ only in what a plain path means, and in the places that they can reach.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::remote::{self, Form};
use super::{ClusterPath, mounted};
use crate::addresses::{check_address, split_addresses};
use crate::exit::{self, Usage};

/// What an error offers in the place of another program's address.
const EXPECTED: &str = "cairn:/PATH, cairn://HOST:PORT/PATH or, to `sync` and `verify`, a local path";
const SCHEME: &[u8] = b"cairn:";

/// `SCHEME://AUTHORITY/PATH`, or `SCHEME:/PATH`.
pub struct Url<'a> {
    /// In lower case.
    pub scheme: String,
    /// What follows `//`: hosts with or without ports, a name service, or nothing.
    pub authority: Option<String>,
    /// Absolute, or empty.
    pub path: &'a [u8],
}

impl Url<'_> {
    /// Returns `None` for any other argument.
    pub fn parse(text: &OsStr) -> Option<Url<'_>> {
        let slash = |bytes: &[u8]| bytes.iter().position(|&byte| byte == b'/');
        let (first, rest) = text.as_bytes().split_at(slash(text.as_bytes())?);
        let scheme = String::from_utf8_lossy(first.strip_suffix(b":")?).to_lowercase();
        let Some(rest) = rest.strip_prefix(b"//") else {
            return Some(Url { scheme, authority: None, path: rest });
        };
        let (authority, path) = rest.split_at(slash(rest).unwrap_or(rest.len()));
        Some(Url { scheme, authority: Some(String::from_utf8_lossy(authority).into_owned()), path })
    }
}

/// Rejects an argument that names another machine or file system in the place of what is `expected`.
pub fn require_plain<'a>(text: &'a OsStr, expected: &str) -> Result<&'a OsStr, Usage> {
    if Form::of(text).is_address() { Err(remote::refusal(text, expected)) } else { Ok(text) }
}

/// Where a tree is.
#[derive(Debug, PartialEq, Eq)]
pub enum Address {
    /// On this machine.
    Local(PathBuf),
    /// In the cluster with these namenodes; without any, in the configured one.
    Cluster {
        /// Addresses of the namenodes.
        namenodes: Vec<String>,
        /// The path in the cluster.
        path: ClusterPath,
    },
}

impl Address {
    /// Parses a local path, `cairn:/PATH` or `cairn://HOST:PORT,.../PATH`.
    pub fn parse(text: &OsStr) -> Result<Address, Usage> {
        Address::expecting(text, EXPECTED)
    }

    fn expecting(text: &OsStr, expected: &str) -> Result<Address, Usage> {
        let bytes = text.as_bytes();
        if bytes.is_empty() {
            return Err(Usage("a path is empty".into()));
        }
        let Some(rest) = bytes.strip_prefix(SCHEME) else {
            return Ok(Address::Local(require_plain(text, expected)?.into()));
        };
        let path = |text: &[u8]| match text {
            [] => Err(empty()),
            _ => mounted::check_relative(text).map(|()| ClusterPath::new(text)),
        };
        let Some(Url { authority: Some(authority), path: rest, .. }) = Url::parse(text) else {
            mounted::warn_if_on_mount(rest);
            return Ok(Address::Cluster { namenodes: Vec::new(), path: path(rest)? });
        };
        let namenodes = split_addresses(&authority);
        // An unset variable must not turn the other cluster into this one.
        if namenodes.is_empty() {
            return Err(Usage(format!(
                "{}: the address is empty; cairn:/PATH is a path in this cluster",
                text.display()
            )));
        }
        namenodes.iter().try_for_each(|address| check_address(address))?;
        Ok(Address::Cluster { namenodes, path: path(rest)? })
    }

    /// As [`Address::parse`], but `host:path` is local only if its first component exists.
    pub fn parse_unambiguous(text: &OsStr) -> Result<Address, Usage> {
        Address::parse(require_unambiguous(text, EXPECTED)?)
    }
}

fn require_unambiguous<'a>(text: &'a OsStr, expected: &str) -> Result<&'a OsStr, Usage> {
    let first = Path::new(Path::new(text).iter().next().unwrap_or_default());
    let may_be_remote = Form::of(text) == Form::Ambiguous && first.symlink_metadata().is_err();
    if may_be_remote { Err(remote::refusal(text, expected)) } else { Ok(text) }
}

fn empty() -> Usage {
    Usage("a path is empty (the root is /)".into())
}

/// Parses an argument that must be in the command's cluster.
pub(super) fn in_cluster(text: &OsStr) -> Result<ClusterPath, Usage> {
    let path = in_directory(text)?;
    if !text.as_bytes().starts_with(SCHEME) {
        mounted::check_relative(text.as_bytes())?;
        mounted::warn_if_on_mount(text.as_bytes());
    }
    Ok(path)
}

/// Parses an argument that is relative to a directory of the cluster, which the result has as its root.
pub fn in_directory(text: &OsStr) -> Result<ClusterPath, Usage> {
    if text.is_empty() {
        return Err(empty());
    }
    match Address::expecting(text, "a path in the cluster as /PATH")? {
        Address::Local(_) => Ok(ClusterPath::new(text.as_bytes())),
        Address::Cluster { namenodes, path } if namenodes.is_empty() => Ok(path),
        Address::Cluster { .. } => Err(remote::refusal(text, "/PATH, and the cluster with --namenodes")),
    }
}

/// Parses the sources and the target of a command that stays within the cluster. Beside `cairn:/PATH`, a plain path is
/// probably meant to be local, and is rejected.
pub fn all_in_cluster(texts: &[OsString]) -> Result<Vec<ClusterPath>, Usage> {
    let has_scheme = |text: &OsString| text.as_bytes().starts_with(SCHEME);
    match texts.iter().find(|text| !has_scheme(text)) {
        Some(plain) if texts.iter().any(has_scheme) => Err(Usage(format!(
            "{}: this command takes no local paths; use put or get, or write cairn: before all paths or none",
            exit::name(plain)
        ))),
        _ => texts.iter().map(|text| in_cluster(text)).collect(),
    }
}

/// Parses an argument that must be on this machine.
pub fn local(text: &OsStr) -> Result<PathBuf, Usage> {
    let expected = "a path on this machine";
    match Address::expecting(require_unambiguous(text, expected)?, expected)? {
        Address::Local(path) => Ok(path),
        Address::Cluster { .. } => Err(remote::refusal(text, expected)),
    }
}

/// As [`local`], for a file that is read. A pattern of the shell may have matched a name such as `image@sha256:1f`.
pub fn local_source(text: &OsStr) -> Result<PathBuf, Usage> {
    let is_name = Form::of(text) == Form::Remote && Path::new(text).symlink_metadata().is_ok();
    if is_name { Ok(text.into()) } else { local(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_side_is_local_or_in_a_cluster() {
        let parse = |text: &str| Address::parse(OsStr::new(text));
        let cluster = |namenodes: &[&str], path: &str| Address::Cluster {
            namenodes: namenodes.iter().map(ToString::to_string).collect(),
            path: ClusterPath::new(path.as_bytes()),
        };
        assert_eq!(parse("a:b").unwrap(), Address::Local("a:b".into()));
        assert_eq!(parse("cairn:/a").unwrap(), cluster(&[], "/a"));
        assert_eq!(parse("cairn://n:1,m:2/a/b").unwrap(), cluster(&["n:1", "m:2"], "/a/b"));
        assert_eq!(parse("cairn://n:1/").unwrap(), cluster(&["n:1"], "/"));
        for incomplete in
            ["", "cairn:", "cairn://", "cairn:///a", "cairn://,/a", "cairn://n:1", "cairn://n/a"]
        {
            assert!(parse(incomplete).is_err(), "{incomplete}");
        }
    }
}
