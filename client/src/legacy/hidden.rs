//! Items that were public in version 0.2.0, but not documented.

use super::fs;
use crate::convert::{Convert, wrap};
use crate::filesystem::Location;
use crate::{FileSystem, Metadata, Result, User};

impl FileSystem {
    /// Makes a change that the other functions lack.
    #[doc(hidden)]
    pub async fn set_attr(&self, at: impl Into<Location>, change: fs::SetAttr) -> Result<()> {
        self.engine.set_attr(at.into().engine, change.convert()).await.convert()
    }

    /// Returns the user as the calls of [`crate::Cluster`] take it.
    #[doc(hidden)]
    pub fn cred(&self) -> &fs::Cred {
        self.cred.get_or_init(|| self.engine.cred().convert())
    }

    /// Returns the request for a file of this user.
    #[doc(hidden)]
    pub fn new_file(&self, at: &Location, mode: u32) -> Result<fs::CreateFile> {
        self.engine.new_file(&at.engine, mode).convert()
    }

    /// Waits for what dropped files still do in the background.
    #[doc(hidden)]
    pub async fn wait_for_dropped(&self) {
        self.engine.wait_for_dropped().await
    }
}

impl Location {
    /// Returns the location as the calls of [`crate::Cluster`] take it.
    #[doc(hidden)]
    pub fn node(&self) -> Result<fs::NodeRef> {
        self.engine.node().convert()
    }
}

impl User {
    /// Returns the user as the calls of [`crate::Cluster`] take it.
    #[doc(hidden)]
    pub fn cred(&self) -> fs::Cred {
        fs::Cred { uid: self.uid, gid: self.gid, groups: self.groups.clone() }
    }
}

#[doc(hidden)]
impl From<&fs::Cred> for User {
    fn from(cred: &fs::Cred) -> User {
        User { uid: cred.uid, gid: cred.gid, groups: cred.groups.clone() }
    }
}

#[doc(hidden)]
impl From<&Metadata> for fs::Attr {
    fn from(metadata: &Metadata) -> fs::Attr {
        let metadata: cairn_engine::Metadata = metadata.convert();
        cairn_proto::fs::Attr::from(&metadata).convert()
    }
}

#[doc(hidden)]
impl From<&fs::Attr> for Metadata {
    fn from(attr: &fs::Attr) -> Metadata {
        let attr: cairn_proto::fs::Attr = attr.convert();
        cairn_engine::Metadata::from(&attr).convert()
    }
}

#[doc(hidden)]
impl From<fs::NodeRef> for Location {
    fn from(node: fs::NodeRef) -> Location {
        let node: cairn_proto::fs::NodeRef = node.convert();
        Location { engine: node.into() }
    }
}

/// A temporary name, which is removed in the background unless it is published.
pub struct Draft {
    engine: cairn_engine::filesystem::Draft,
}

wrap!(cairn_engine::filesystem::Draft => Draft: Debug);

impl Draft {
    /// Chooses a new name beside `target`.
    pub fn beside(files: &FileSystem, target: fs::NodeRef) -> Result<Draft> {
        cairn_engine::filesystem::Draft::beside(&files.engine, target.convert()).convert()
    }

    /// Takes the name `at`, which stays after a failure, so that a later run can continue it.
    pub fn lasting(files: &FileSystem, at: fs::NodeRef, target: fs::NodeRef) -> Draft {
        cairn_engine::filesystem::Draft::lasting(&files.engine, at.convert(), target.convert()).convert()
    }

    /// Returns the temporary name.
    pub fn at(&self) -> fs::NodeRef {
        self.engine.at().convert()
    }

    /// Renames it to its target.
    pub async fn publish(self, overwrite: bool) -> Result<()> {
        self.engine.publish(overwrite).await.convert()
    }
}

/// Returns a unique hidden name for a file that is written next to `name`.
pub fn temporary_name(name: &[u8], verb: &str) -> Vec<u8> {
    cairn_engine::filesystem::temporary_name(name, verb)
}

/// Returns a hidden name that begins with `name`, shortened if necessary, and ends with `tail`.
pub fn hidden_name(name: &[u8], tail: &str) -> Vec<u8> {
    cairn_engine::filesystem::hidden_name(name, tail)
}
