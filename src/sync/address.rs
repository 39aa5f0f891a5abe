//! The two sides of `cairn sync` and `cairn mirror` as they are written.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cairn_cli::addresses::{check_address, split_addresses};
use cairn_cli::exit::Usage;
use cairn_cli::paths::ClusterPath;
use cairn_cli::paths::remote::{self, Form};

/// What an error offers in the place of another program's address.
const EXPECTED: &str = "cairn:/PATH, cairn://HOST:PORT/PATH or, to `cairn sync`, a local path";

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
        let bytes = text.as_bytes();
        if bytes.is_empty() {
            return Err(Usage("a path is empty".into()));
        }
        let Some(rest) = bytes.strip_prefix(b"cairn:") else {
            return match Form::of(text).is_address() {
                true => Err(remote::refusal(text, EXPECTED)),
                false => Ok(Address::Local(text.into())),
            };
        };
        let path = |text: &[u8]| ClusterPath::named(OsStr::from_bytes(text));
        let Some(rest) = rest.strip_prefix(b"//") else {
            return Ok(Address::Cluster { namenodes: Vec::new(), path: path(rest)? });
        };
        let end = rest.iter().position(|&byte| byte == b'/').unwrap_or(rest.len());
        let namenodes = split_addresses(&String::from_utf8_lossy(&rest[..end]));
        // An unset variable must not turn the other cluster into this one.
        if namenodes.is_empty() {
            return Err(Usage(format!(
                "{}: the address is empty; cairn:/PATH is a path in this cluster",
                text.display()
            )));
        }
        namenodes.iter().try_for_each(|address| check_address(address))?;
        Ok(Address::Cluster { namenodes, path: path(&rest[end..])? })
    }

    /// As [`Address::parse`], but `host:path` is local only if its first component exists.
    pub fn parse_unambiguous(text: &OsStr) -> Result<Address, Usage> {
        let first = Path::new(Path::new(text).iter().next().unwrap_or_default());
        if Form::of(text) == Form::Ambiguous && first.symlink_metadata().is_err() {
            return Err(remote::refusal(text, EXPECTED));
        }
        Address::parse(text)
    }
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
