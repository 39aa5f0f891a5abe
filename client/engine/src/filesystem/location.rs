//! How the functions of a file system name a file.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use cairn_proto::{Error, ErrorCode, ROOT_INODE, Result, fs};

use super::{Metadata, bytes_of};

/// A path from the cluster's root, or from a file or directory that was found before. Strings and paths convert into it.
///
/// One that is made of a [`Metadata`] or a [`super::DirEntry`] still leads there when directories above are renamed, and
/// needs no permissions for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The inode at which `below` starts; `None`: the root.
    start: Option<u64>,
    below: PathBuf,
    /// The whole path, as far as it is known.
    path: PathBuf,
}

impl Location {
    pub(super) fn below(directory: u64, name: &OsStr, path: PathBuf) -> Location {
        Location { start: Some(directory), below: name.into(), path }
    }

    /// Returns the path, for messages and as the beginning of the paths of entries. Empty, unless one was given.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Sets the path of a location that is made of a [`Metadata`].
    pub fn with_path(self, path: impl Into<PathBuf>) -> Location {
        Location { path: path.into(), ..self }
    }

    /// Returns a location below this one. A leading slash of `path` does not lead back to the root.
    pub fn join(&self, path: impl AsRef<Path>) -> Location {
        let path = path.as_ref().strip_prefix("/").unwrap_or(path.as_ref());
        Location { start: self.start, below: self.below.join(path), path: self.path.join(path) }
    }

    /// Whether the path is written as only that of a directory can be. The namenodes get its names alone.
    pub(super) fn names_directory(&self) -> bool {
        let text = self.below.as_os_str().as_bytes();
        self.start.is_none() && (text.ends_with(b"/") || text.ends_with(b"/."))
    }

    /// Refuses the path of a directory where another kind of file is to be made, opened or removed.
    pub(super) fn of_file(self) -> Result<Location> {
        match self.names_directory() {
            true => Err(ErrorCode::NotDirectory.because(format!("{self} can only name a directory"))),
            false => Ok(self),
        }
    }

    /// Returns the location as the calls of [`crate::Cluster`] take it.
    #[doc(hidden)]
    pub fn node(&self) -> Result<fs::NodeRef> {
        // For the namenodes, that would be the root.
        if self.start.is_none() && self.below.as_os_str().is_empty() {
            return Err(empty_path());
        }
        let names =
            self.below.components().filter(|name| !matches!(name, Component::CurDir | Component::RootDir));
        Ok(fs::NodeRef {
            inode: self.start.unwrap_or(ROOT_INODE),
            path: bytes_of(names.collect::<PathBuf>()),
        })
    }
}

pub(super) fn empty_path() -> Error {
    ErrorCode::NotFound.because("an empty path")
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.start {
            Some(inode) if self.path.as_os_str().is_empty() => write!(f, "inode {inode}"),
            _ => self.path.display().fmt(f),
        }
    }
}

impl From<PathBuf> for Location {
    fn from(path: PathBuf) -> Location {
        Location { start: None, below: path.clone(), path }
    }
}

macro_rules! from_paths {
    ($($path:ty),*) => {$(
        impl From<$path> for Location {
            fn from(path: $path) -> Location {
                PathBuf::from(path).into()
            }
        }
    )*};
}
from_paths!(&str, String, &String, &Path, &PathBuf, &OsStr);

impl From<&Location> for Location {
    fn from(location: &Location) -> Location {
        location.clone()
    }
}

impl From<&Metadata> for Location {
    fn from(metadata: &Metadata) -> Location {
        Location::below(metadata.number, OsStr::new(""), PathBuf::new())
    }
}

#[doc(hidden)]
impl From<fs::NodeRef> for Location {
    fn from(node: fs::NodeRef) -> Location {
        let below = OsStr::from_bytes(&node.path);
        let path = if node.inode == ROOT_INODE { Path::new("/").join(below) } else { below.into() };
        Location::below(node.inode, below, path)
    }
}
