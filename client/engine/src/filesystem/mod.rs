//! A cluster as one user sees it, with the names of `tokio::fs`. `docs/library.md` is the guide.

mod acl;
mod attributes;
#[doc(hidden)]
pub mod drafts;
mod file;
#[doc(hidden)]
pub mod inheritance;
mod layout;
mod location;
mod open_options;
mod read_dir;
mod removal;
mod replace;
#[doc(hidden)]
pub mod rights;
mod snapshots;
#[cfg(test)]
mod tests;
mod transaction;
mod walk;

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
pub use cairn_proto::acl::{Entries as AclEntries, Scope as AclScope, Tag as AclTag};
use cairn_proto::{ErrorCode, Result, fs};
use futures::TryStreamExt;
use futures::future::BoxFuture;

pub use self::attributes::Access;
pub use self::file::File;
pub use self::layout::{Extent, Replica};
pub use self::location::Location;
pub use self::open_options::OpenOptions;
pub use self::read_dir::{DirEntry, ReadDir};
pub use self::removal::RemoveError;
pub use self::replace::AtomicFile;
#[doc(hidden)]
pub use self::replace::{Draft, is_draft_name};
pub use self::snapshots::Snapshot;
pub use self::transaction::{Expectation, Step};
pub use self::walk::{Walk, WalkError};
pub use crate::types::metadata::{FileType, Metadata, User};
#[doc(hidden)]
pub use crate::types::temporary_name::{hidden_name, temporary_name};
use crate::{Cluster, Config};

/// Maximum number of symbolic links on one path, as for the namenodes.
const MAX_LINKS: usize = 40;
/// Maximum size of a file that is created and filled in one step, in bytes.
const SMALL_FILE_BYTES: usize = 1 << 20;

/// The files of a cluster, for one user. Clones share the connection, and so do file systems of one [`Cluster`].
///
/// Paths start at the cluster's root, with or without a leading slash.
#[derive(Clone)]
pub struct FileSystem {
    cluster: Cluster,
    cred: Arc<fs::Cred>,
    umask: u32,
    inheritance: inheritance::Inheritance,
}

impl fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("FileSystem");
        fields
            .field("cluster", &self.cluster.cluster_id())
            .field("user", &self.user())
            .finish_non_exhaustive()
    }
}

impl FileSystem {
    /// Connects to a cluster as `user`. With TLS, the certificate decides instead, unless it may act for all users.
    pub async fn connect(config: Config, user: &User) -> Result<FileSystem> {
        Ok(FileSystem::new(&Cluster::connect(config).await?, user))
    }

    /// Uses an existing connection as `user`. That costs no request, so a server can do it for each of its own.
    pub fn new(cluster: &Cluster, user: &User) -> FileSystem {
        let cred = Arc::new(user.cred());
        FileSystem { cluster: cluster.clone(), cred, umask: 0o022, inheritance: Default::default() }
    }

    /// Sets the permission bits that new files and directories do not get; 0o022 at first. A default access control list
    /// counts instead.
    pub fn with_umask(self, umask: u32) -> FileSystem {
        FileSystem { umask: umask & 0o777, ..self }
    }

    /// Returns the permission bits that new files and directories do not get.
    pub fn umask(&self) -> u32 {
        self.umask
    }

    /// Returns the user.
    pub fn user(&self) -> User {
        User::from(&*self.cred)
    }

    /// Returns the connection, which has the calls of the wire protocol.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the user as the calls of [`Cluster`] take it.
    #[doc(hidden)]
    pub fn cred(&self) -> &fs::Cred {
        &self.cred
    }

    /// Commits what was written, also to files that were dropped, and ends the connection for all that share it. Fails if
    /// writes were lost that no call has reported.
    pub async fn close(&self) -> Result<()> {
        self.wait_for_dropped().await;
        let flushed = self.cluster.flush().await;
        flushed.and(self.cluster.close().await)
    }

    /// Returns the attributes of a file, through symbolic links.
    pub async fn metadata(&self, at: impl Into<Location>) -> Result<Metadata> {
        self.stat(&at.into(), true).await
    }

    /// Returns the attributes of a file, or those of a symbolic link itself.
    pub async fn symlink_metadata(&self, at: impl Into<Location>) -> Result<Metadata> {
        self.stat(&at.into(), false).await
    }

    fn stat<'a>(&'a self, at: &'a Location, follow: bool) -> BoxFuture<'a, Result<Metadata>> {
        Box::pin(async move { Ok(Metadata::from(&self.cluster.stat(&self.cred, at.node()?, follow).await?)) })
    }

    /// Returns whether a path leads to something, through symbolic links.
    pub async fn try_exists(&self, at: impl Into<Location>) -> Result<bool> {
        Ok(if_exists(self.metadata(at).await)?.is_some())
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, at: impl Into<Location>) -> Result<PathBuf> {
        let target = self.cluster.read_link(&self.cred, at.into().node()?).await?;
        Ok(OsString::from_vec(target.into()).into())
    }

    /// Returns the absolute path of an existing file, without symbolic links and `..`.
    pub async fn canonicalize(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        self.resolve(path.as_ref(), true).await
    }

    /// As [`FileSystem::canonicalize`], for a path that need not exist: what is missing stays as it is written.
    pub async fn canonicalize_missing(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        self.resolve(path.as_ref(), false).await
    }

    fn resolve<'a>(&'a self, path: &'a Path, must_exist: bool) -> BoxFuture<'a, Result<PathBuf>> {
        Box::pin(async move {
            if path.as_os_str().is_empty() {
                return Err(location::empty_path());
            }
            let reversed = |path: &Path| -> Vec<OsString> {
                path.components().rev().map(|name| name.as_os_str().to_owned()).collect()
            };
            let (mut real, mut rest, mut links) = (PathBuf::from("/"), reversed(path), 0);
            let subdir = self.cluster.client.subdir();
            while let Some(name) = rest.pop() {
                match Path::new(&name).components().next() {
                    Some(Component::ParentDir) => _ = real.pop(),
                    Some(Component::RootDir) => real = PathBuf::from("/"),
                    Some(Component::Normal(name)) => {
                        let next = real.join(name);
                        // The leader lets a confined client pass these directories, unless they are links, but not examine them.
                        if subdir
                            .as_ref()
                            .and_then(|own| own.parent())
                            .is_some_and(|above| above.starts_with(&next))
                        {
                            real = next;
                            continue;
                        }
                        let found = self.symlink_metadata(&next).await;
                        let found = if must_exist { Some(found?) } else { if_exists(found)? };
                        if !found.is_some_and(|found| found.is_symlink()) {
                            real = next;
                            continue;
                        }
                        links += 1;
                        if links > MAX_LINKS {
                            return Err(ErrorCode::Loop.because(path.display().to_string()));
                        }
                        rest.extend(reversed(&self.read_link(&next).await?));
                    }
                    _ => {}
                }
            }
            Ok(real)
        })
    }

    /// Opens a file for reading.
    pub async fn open(&self, at: impl Into<Location>) -> Result<File> {
        OpenOptions::new().read(true).open(self, at).await
    }

    /// Opens a file for writing: creates it, or truncates an existing one.
    pub async fn create(&self, at: impl Into<Location>) -> Result<File> {
        OpenOptions::new().write(true).create(true).truncate(true).open(self, at).await
    }

    /// Returns the whole content of a file.
    pub async fn read(&self, at: impl Into<Location>) -> Result<Vec<u8>> {
        let file = self.open(at).await?;
        let append = |mut content: Vec<u8>, piece: Bytes| {
            content.extend_from_slice(&piece);
            std::future::ready(Ok(content))
        };
        file.stream(0, file.len())?.try_fold(Vec::new(), append).await
    }

    /// Returns the whole content of a file, which has to be UTF-8.
    pub async fn read_to_string(&self, at: impl Into<Location>) -> Result<String> {
        let at = at.into();
        let not_text = |_| ErrorCode::Invalid.because(format!("{at} is not UTF-8"));
        String::from_utf8(self.read(&at).await?).map_err(not_text)
    }

    /// Creates a file with this content, or overwrites an existing one in place. On return, the content is on the disks.
    pub async fn write(&self, at: impl Into<Location>, content: impl AsRef<[u8]>) -> Result<()> {
        let (at, content) = (at.into().of_file()?, Bytes::copy_from_slice(content.as_ref()));
        if content.len() <= SMALL_FILE_BYTES {
            let ask = fs::CreateFile { truncate: true, ..self.new_file(&at, 0o666)? };
            return self.cluster.put_small(&self.cred, ask, content, None, true).await.map(drop);
        }
        let mut file = self.create(at).await?;
        file.write_at(0, content).await?;
        file.sync_all().await
    }

    /// Creates a directory.
    pub async fn create_dir(&self, at: impl Into<Location>) -> Result<()> {
        self.mkdir(at, 0o777, false).await.map(drop)
    }

    /// Creates a directory and the missing ones above it. An existing directory is no error.
    pub async fn create_dir_all(&self, at: impl Into<Location>) -> Result<()> {
        self.mkdir(at, 0o777, true).await.map(drop)
    }

    /// Creates a directory with `mode`, less the umask, and returns it. `parents`: as [`FileSystem::create_dir_all`].
    pub async fn mkdir(&self, at: impl Into<Location>, mode: u32, parents: bool) -> Result<Metadata> {
        let ask = fs::Mkdir { parents, ..self.new_directory(&at.into(), mode)? };
        Ok(Metadata::from(&self.cluster.mkdir(&self.cred, ask).await?))
    }

    /// Creates a symbolic link at `link` that leads to `original`.
    pub async fn symlink(&self, original: impl AsRef<Path>, link: impl Into<Location>) -> Result<()> {
        let (at, target) = (Some(link.into().of_file()?.node()?), bytes_of(original.as_ref()));
        let ask = fs::Symlink { at, target, uid: self.cred.uid, gid: self.cred.gid };
        self.cluster.symlink(&self.cred, ask).await.map(drop)
    }

    /// Gives the file `original` the further name `link`.
    pub async fn hard_link(&self, original: impl Into<Location>, link: impl Into<Location>) -> Result<()> {
        let ask = fs::Link { from: Some(original.into().node()?), at: Some(link.into().of_file()?.node()?) };
        self.cluster.link(&self.cred, ask).await.map(drop)
    }

    /// Renames a file or directory, and replaces what is at `to`, in one step.
    pub async fn rename(&self, from: impl Into<Location>, to: impl Into<Location>) -> Result<()> {
        self.rename_as(from.into(), to.into(), fs::RenameMode::Replace).await
    }

    /// As [`FileSystem::rename`], but fails with `Exists` if something is at `to`.
    pub async fn rename_no_replace(&self, from: impl Into<Location>, to: impl Into<Location>) -> Result<()> {
        self.rename_as(from.into(), to.into(), fs::RenameMode::NoReplace).await
    }

    fn rename_as(&self, from: Location, to: Location, mode: fs::RenameMode) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.cluster.rename(&self.cred, self.rename_request(&from, &to, mode).await?).await
        })
    }

    async fn rename_request(
        &self,
        from: &Location,
        to: &Location,
        mode: fs::RenameMode,
    ) -> Result<fs::Rename> {
        if (from.names_directory() || to.names_directory()) && !self.symlink_metadata(from).await?.is_dir() {
            return Err(ErrorCode::NotDirectory.because(from.to_string()));
        }
        Ok(fs::Rename { from: Some(from.node()?), to: Some(to.node()?), mode: mode.into() })
    }

    /// Removes a name that is not a directory. It does not go to the trash.
    pub async fn remove_file(&self, at: impl Into<Location>) -> Result<()> {
        self.cluster.unlink_for_good(&self.cred, at.into().of_file()?.node()?).await
    }

    /// Removes an empty directory.
    pub async fn remove_dir(&self, at: impl Into<Location>) -> Result<()> {
        let at = at.into().node()?;
        self.cluster.despite_drafts(&self.cred, &at, || self.cluster.rmdir(&self.cred, at.clone())).await
    }
}

/// Turns `NotFound` into `None`.
pub fn if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn bytes_of(name: impl AsRef<OsStr>) -> Bytes {
    Bytes::copy_from_slice(name.as_ref().as_bytes())
}
