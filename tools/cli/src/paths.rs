//! Paths of the cluster on the command line.
//!
//! They are always absolute: one without a leading slash starts at the root. There is no current directory,
//! so `..` is left for the namenode to reject.

pub mod address;
pub mod mounted;
mod remote;

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cairn_engine::filesystem::Location;
use cairn_engine::{Error, fs};
use cairn_proto::ROOT_INODE;
use clap::builder::{OsStringValueParser, TypedValueParser, ValueParserFactory};

use crate::exit::{self, Usage};
use crate::path_error::PathError;

/// The directories in the root that the cluster keeps for itself: removed files, the S3 gateways' keys and uploads,
/// and the HDFS gateways' delegation tokens.
const RESERVED_NAMES: [&[u8]; 3] = [b".trash", b".s3", b".hdfs-tokens"];

/// Whether this is the name of a reserved directory, if it is in the root. Commands leave these alone unless they are
/// named.
pub fn is_reserved_name(name: &[u8]) -> bool {
    RESERVED_NAMES.contains(&name)
}

/// Whether an inode is the root, or the root in a snapshot.
pub fn is_root_inode(inode: u64) -> bool {
    match cairn_proto::snapshot::parts(inode) {
        Some((snapshot, inode)) => snapshot != 0 && inode == ROOT_INODE,
        None => inode == ROOT_INODE,
    }
}

/// A normalised absolute path: `/`, or `/a/b` without a trailing slash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterPath {
    bytes: Vec<u8>,
    ending: Ending,
}

/// How a path was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Ending {
    /// With a name.
    Name,
    /// With a slash: it must be a directory.
    Slash,
    /// With `/.`: a copy takes the content of the directory, not the directory itself.
    Dot,
}

impl ClusterPath {
    /// Normalises a path from user input.
    pub fn new(text: &[u8]) -> ClusterPath {
        let names = Vec::from_iter(text.split(|&b| b == b'/').filter(|name| !matches!(*name, b"" | b".")));
        let bytes = [&b"/"[..], &names.join(&b'/')].concat();
        let ending = match text {
            text if text.ends_with(b"/.") => Ending::Dot,
            text if text.ends_with(b"/") => Ending::Slash,
            _ => Ending::Name,
        };
        ClusterPath { bytes, ending }
    }

    /// Parses a path argument. Rejects an empty one, which an unset variable leaves, and which would mean the
    /// root; and any URL but `cairn:/PATH`.
    pub fn named(text: &OsStr) -> Result<ClusterPath, Usage> {
        address::in_cluster(text)
    }

    /// Returns the path of `name` in this directory.
    pub fn join(&self, name: &[u8]) -> ClusterPath {
        let directory: &[u8] = if self.is_root() { b"" } else { &self.bytes };
        ClusterPath { bytes: [directory, b"/", name].concat(), ending: Ending::Name }
    }

    /// Returns the path of `rest` in this directory; the directory itself if `rest` is empty.
    pub fn below(&self, rest: &[u8]) -> ClusterPath {
        let path = ClusterPath::new(&[&self.bytes, &b"/"[..], rest].concat());
        ClusterPath { ending: if rest.is_empty() { self.ending } else { Ending::Name }, ..path }
    }

    /// Returns the last component; the root has none.
    pub fn name(&self) -> Option<&[u8]> {
        if self.is_root() { None } else { self.bytes.rsplit(|&b| b == b'/').next() }
    }

    /// Returns the parent directory; the root is its own.
    pub fn parent(&self) -> ClusterPath {
        let end = self.bytes.iter().rposition(|&b| b == b'/').unwrap_or(0).max(1);
        ClusterPath { bytes: self.bytes[..end].to_vec(), ending: Ending::Name }
    }

    /// Whether this is `/`.
    pub fn is_root(&self) -> bool {
        self.bytes == b"/"
    }

    /// Whether the path was written with a trailing slash, so that it must be a directory.
    pub fn must_be_directory(&self) -> bool {
        self.ending != Ending::Name
    }

    /// Whether the path was written as `DIR/.`, of which a copy takes the content.
    pub fn means_content(&self) -> bool {
        self.ending == Ending::Dot
    }

    /// Returns the same path, which must be a directory or not.
    pub fn requiring_directory(self, directory: bool) -> ClusterPath {
        ClusterPath { ending: if directory { Ending::Slash } else { Ending::Name }, ..self }
    }

    /// The bytes of the path.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the path as text, without quotes.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    /// Returns the path in the type of local paths.
    pub fn as_os_str(&self) -> &OsStr {
        OsStr::from_bytes(&self.bytes)
    }

    /// Whether `other` is this path or lies below it.
    pub fn contains(&self, other: &ClusterPath) -> bool {
        self.is_root()
            || self.bytes == other.bytes
            || (other.bytes.starts_with(&self.bytes) && other.bytes.get(self.bytes.len()) == Some(&b'/'))
    }

    /// Returns the path from here to `other`, without a leading slash, if this contains it.
    pub fn way_to<'a>(&self, other: &'a ClusterPath) -> Option<&'a [u8]> {
        let rest = other.bytes.get(self.bytes.len()..).filter(|_| self.contains(other))?;
        Some(rest.strip_prefix(b"/").unwrap_or(rest))
    }

    /// Returns an error about this path.
    pub fn fails(&self, error: impl Into<Error>) -> PathError {
        PathError::Remote(self.clone(), error.into())
    }

    /// Returns the path as the namenode's requests take it.
    pub fn node(&self) -> fs::NodeRef {
        fs::NodeRef { inode: ROOT_INODE, path: self.bytes[1..].to_vec().into() }
    }
}

impl From<&ClusterPath> for Location {
    fn from(path: &ClusterPath) -> Location {
        path.as_os_str().into()
    }
}

/// Takes a path that the library has returned.
impl From<&Path> for ClusterPath {
    fn from(path: &Path) -> ClusterPath {
        ClusterPath::new(path.as_os_str().as_bytes())
    }
}

/// Format of messages, which go to stderr; `output::path` is for stdout, [`ClusterPath::text`] for programs.
impl fmt::Display for ClusterPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&exit::name(self.as_os_str()))
    }
}

impl ValueParserFactory for ClusterPath {
    type Parser = clap::builder::ValueParser;

    fn value_parser() -> Self::Parser {
        OsStringValueParser::new().try_map(|text| ClusterPath::named(&text)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_argument_is_not_the_root() {
        assert!(ClusterPath::named(OsStr::new("")).is_err());
        assert!(ClusterPath::named(OsStr::new("/")).unwrap().is_root());
    }

    fn normal(text: &str) -> String {
        ClusterPath::new(text.as_bytes()).to_string()
    }

    #[test]
    fn paths_are_absolute_and_normal() {
        assert_eq!(normal("/a//b/./c/"), "/a/b/c");
        assert_eq!(normal("a/b"), "/a/b");
        assert_eq!(normal(""), "/");
        assert_eq!(normal("/a/../b"), "/a/../b");
    }

    #[test]
    fn a_trailing_slash_is_remembered() {
        assert!(ClusterPath::new(b"/a/").must_be_directory());
        assert!(!ClusterPath::new(b"/a").must_be_directory());
        let content = ClusterPath::new(b"/a/.");
        assert!(content.means_content() && content.must_be_directory() && content.text() == "/a");
    }

    #[test]
    fn parents_names_and_children_agree() {
        let path = ClusterPath::new(b"/a/b");
        assert_eq!(path.name(), Some(&b"b"[..]));
        assert_eq!(path.parent().to_string(), "/a");
        assert_eq!(path.parent().parent().to_string(), "/");
        assert_eq!(path.parent().parent().join(b"a").join(b"b"), path);
        assert_eq!(ClusterPath::new(b"/").name(), None);
        assert_eq!(path.node().path.as_ref(), b"a/b");
        assert_eq!(path.parent().below(b"/b"), path);
        assert_eq!(path.below(b""), path);
    }

    #[test]
    fn below_means_whole_components() {
        let a = ClusterPath::new(b"/a");
        assert!(a.contains(&ClusterPath::new(b"/a/b")));
        assert!(a.contains(&a));
        assert!(!a.contains(&ClusterPath::new(b"/ab")));
    }
}
