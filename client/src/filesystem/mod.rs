//! The files of a cluster as one user sees them, with the function names of `tokio::fs`.

mod attributes;
mod directory;
mod file;
mod layout;
mod location;
mod removal;
mod snapshots;
mod transaction;

use std::fmt;
use std::path::{Path, PathBuf};

use crate::convert::Convert;
use crate::{Cluster, Config, ErrorCode, Result};

pub use cairn_proto::acl::{Entries as AclEntries, Scope as AclScope, Tag as AclTag};

pub use self::attributes::Access;
pub use self::directory::{DirEntry, ReadDir, Walk, WalkError};
pub use self::file::{AtomicFile, File, OpenOptions};
pub use self::layout::{Extent, Replica};
pub use self::location::Location;
pub use self::removal::RemoveError;
pub use self::snapshots::Snapshot;
pub use self::transaction::Transaction;
pub use crate::metadata::{FileType, Metadata, User};

/// The files of a cluster, for one user. Clones share the connection, and so do file systems of one [`Cluster`].
///
/// Paths start at the cluster's root, with or without a leading slash.
#[derive(Clone)]
pub struct FileSystem {
    pub(crate) engine: cairn_engine::FileSystem,
    cluster: Cluster,
}

impl Convert<FileSystem> for cairn_engine::FileSystem {
    fn convert(self) -> FileSystem {
        FileSystem { cluster: self.cluster().convert(), engine: self }
    }
}

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.engine, f)
    }
}

impl FileSystem {
    /// Connects to a cluster as `user`. With TLS, the certificate decides instead, unless it may act for all users.
    pub async fn connect(config: Config, user: &User) -> Result<FileSystem> {
        cairn_engine::FileSystem::connect(config.convert(), &user.convert()).await.convert()
    }

    /// Uses an existing connection as `user`. That costs no request, so a server can do it for each of its own.
    pub fn new(cluster: &Cluster, user: &User) -> FileSystem {
        cairn_engine::FileSystem::new(&cluster.engine, &user.convert()).convert()
    }

    /// Sets the permission bits that new files and directories do not get; the default is 0o022. A default access control list
    /// counts instead.
    pub fn with_umask(self, umask: u32) -> FileSystem {
        self.engine.with_umask(umask).convert()
    }

    /// Returns the permission bits that new files and directories do not get.
    pub fn umask(&self) -> u32 {
        self.engine.umask()
    }

    /// Returns the user.
    pub fn user(&self) -> User {
        self.engine.user().convert()
    }

    /// Returns the connection, to share it with other users or an [`crate::Admin`].
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Commits what was written, also to files that were dropped, and ends the connection for all that share it. Fails if
    /// writes were lost that no call has reported.
    pub async fn close(&self) -> Result<()> {
        self.engine.close().await.convert()
    }

    /// Returns the attributes of a file, through symbolic links.
    pub async fn metadata(&self, at: impl Into<Location>) -> Result<Metadata> {
        self.engine.metadata(at.into().engine).await.convert()
    }

    /// Returns the attributes of a file, or those of a symbolic link itself.
    pub async fn symlink_metadata(&self, at: impl Into<Location>) -> Result<Metadata> {
        self.engine.symlink_metadata(at.into().engine).await.convert()
    }

    /// Returns whether a path leads to something, through symbolic links.
    pub async fn try_exists(&self, at: impl Into<Location>) -> Result<bool> {
        self.engine.try_exists(at.into().engine).await.convert()
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, at: impl Into<Location>) -> Result<PathBuf> {
        self.engine.read_link(at.into().engine).await.convert()
    }

    /// Returns the absolute path of an existing file, without symbolic links and `..`.
    pub async fn canonicalize(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        self.engine.canonicalize(path).await.convert()
    }

    /// As [`FileSystem::canonicalize`], for a path that need not exist: what is missing stays as it is written.
    pub async fn canonicalize_missing(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        self.engine.canonicalize_missing(path).await.convert()
    }

    /// Opens a file for reading.
    pub async fn open(&self, at: impl Into<Location>) -> Result<File> {
        self.engine.open(at.into().engine).await.convert()
    }

    /// Opens a file for writing: creates it, or truncates an existing one.
    pub async fn create(&self, at: impl Into<Location>) -> Result<File> {
        self.engine.create(at.into().engine).await.convert()
    }

    /// Returns the whole content of a file.
    pub async fn read(&self, at: impl Into<Location>) -> Result<Vec<u8>> {
        self.engine.read(at.into().engine).await.convert()
    }

    /// Returns the whole content of a file, which has to be UTF-8.
    pub async fn read_to_string(&self, at: impl Into<Location>) -> Result<String> {
        self.engine.read_to_string(at.into().engine).await.convert()
    }

    /// Creates a file with this content, or overwrites an existing one in place. On return, the content is on the disks.
    pub async fn write(&self, at: impl Into<Location>, content: impl AsRef<[u8]>) -> Result<()> {
        self.engine.write(at.into().engine, content).await.convert()
    }

    /// Creates a directory.
    pub async fn create_dir(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.create_dir(at.into().engine).await.convert()
    }

    /// Creates a directory and the missing ones above it. An existing directory is no error.
    pub async fn create_dir_all(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.create_dir_all(at.into().engine).await.convert()
    }

    /// Creates a directory with `mode`, less the umask, and returns it. `parents`: as [`FileSystem::create_dir_all`].
    pub async fn mkdir(&self, at: impl Into<Location>, mode: u32, parents: bool) -> Result<Metadata> {
        self.engine.mkdir(at.into().engine, mode, parents).await.convert()
    }

    /// Creates a symbolic link at `link` that leads to `original`.
    pub async fn symlink(&self, original: impl AsRef<Path>, link: impl Into<Location>) -> Result<()> {
        self.engine.symlink(original, link.into().engine).await.convert()
    }

    /// Creates `link` as a hard link to `original`.
    pub async fn hard_link(&self, original: impl Into<Location>, link: impl Into<Location>) -> Result<()> {
        self.engine.hard_link(original.into().engine, link.into().engine).await.convert()
    }

    /// Renames a file or directory, and replaces what is at `to`, in one step.
    pub async fn rename(&self, from: impl Into<Location>, to: impl Into<Location>) -> Result<()> {
        self.engine.rename(from.into().engine, to.into().engine).await.convert()
    }

    /// As [`FileSystem::rename`], but fails with `Exists` if something is at `to`.
    pub async fn rename_no_replace(&self, from: impl Into<Location>, to: impl Into<Location>) -> Result<()> {
        self.engine.rename_no_replace(from.into().engine, to.into().engine).await.convert()
    }

    /// Removes a name that is not a directory. It does not go to the trash.
    pub async fn remove_file(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.remove_file(at.into().engine).await.convert()
    }

    /// Removes an empty directory.
    pub async fn remove_dir(&self, at: impl Into<Location>) -> Result<()> {
        self.engine.remove_dir(at.into().engine).await.convert()
    }

    /// Creates or replaces a file with this content in one step, as [`FileSystem::create_atomic`] describes.
    pub async fn write_atomic(&self, at: impl Into<Location>, content: impl AsRef<[u8]>) -> Result<()> {
        self.engine.write_atomic(at.into().engine, content).await.convert()
    }

    /// Begins a file that [`AtomicFile::commit`] puts in the place of the regular file at `at`, if there is one.
    ///
    /// It gets the owner, mode, access control list, extended attributes and policy of the old file, and only its owner can
    /// read it before. Fails with `NotPermitted` if the user cannot give it all of these. Other hard links, and those who
    /// have the old file open, keep the old content. A symbolic link is refused; [`FileSystem::canonicalize`] resolves it.
    pub async fn create_atomic(&self, at: impl Into<Location>) -> Result<AtomicFile> {
        self.engine.create_atomic(at.into().engine).await.convert()
    }
}

/// Turns `NotFound` into `None`.
pub fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        result => result.map(Some),
    }
}
