//! The ways to name a file.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::Metadata;
use crate::convert::{Convert, wrap};

/// A path from the cluster's root, or from a file or directory that was found before. Strings and paths convert into it.
///
/// One that is made of a [`Metadata`] or a [`super::DirEntry`] still leads there when directories above are renamed, and
/// needs no permissions for them.
#[derive(Clone, PartialEq, Eq)]
pub struct Location {
    pub(crate) engine: cairn_engine::filesystem::Location,
}

wrap!(cairn_engine::filesystem::Location => Location: Debug);

impl Location {
    /// Returns the path, for messages and as the beginning of the paths of entries. Empty, unless one was given.
    pub fn path(&self) -> &Path {
        self.engine.path()
    }

    /// Sets the path of a location that is made of a [`Metadata`].
    pub fn with_path(self, path: impl Into<PathBuf>) -> Location {
        self.engine.with_path(path).convert()
    }

    /// Returns a location below this one. A leading slash of `path` does not lead back to the root.
    pub fn join(&self, path: impl AsRef<Path>) -> Location {
        self.engine.join(path).convert()
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.engine, f)
    }
}

macro_rules! from_paths {
    ($($path:ty),*) => {$(
        impl From<$path> for Location {
            fn from(path: $path) -> Location {
                Location { engine: path.into() }
            }
        }
    )*};
}
from_paths!(&str, String, &String, &Path, PathBuf, &PathBuf, &OsStr);

impl From<&Location> for Location {
    fn from(location: &Location) -> Location {
        location.clone()
    }
}

impl From<&Metadata> for Location {
    fn from(metadata: &Metadata) -> Location {
        let metadata: cairn_engine::Metadata = metadata.convert();
        Location { engine: (&metadata).into() }
    }
}
