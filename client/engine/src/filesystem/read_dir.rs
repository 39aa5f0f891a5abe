//! The entries of a directory, a page at a time.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use tokio::task::JoinHandle;

use super::{FileSystem, FileType, Location, Metadata, bytes_of};
use crate::types::messages::by_number;

/// Number of entries that one request asks for.
const PAGE: u32 = 1024;

/// An entry of a directory, with its attributes at the time of the listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    pub(super) location: Location,
    pub(super) metadata: Metadata,
    pub(super) depth: usize,
}

impl DirEntry {
    /// Returns the path that was listed, joined with the names down to this entry.
    pub fn path(&self) -> &Path {
        self.location.path()
    }

    /// Returns the name; empty for the root.
    pub fn file_name(&self) -> &OsStr {
        self.path().file_name().unwrap_or_default()
    }

    /// Returns the attributes. Those of a symbolic link are its own.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the type.
    pub fn file_type(&self) -> FileType {
        self.metadata.file_type
    }

    /// Returns the number of names between the start of the walk or listing and this entry.
    pub fn depth(&self) -> usize {
        self.depth
    }
}

impl From<&DirEntry> for Location {
    fn from(entry: &DirEntry) -> Location {
        entry.location.clone()
    }
}

/// The entries of a directory in the byte order of their names, without `.` and `..`. It ends after an error.
///
/// An entry that exists from the start of the listing to its end is returned once.
pub struct ReadDir {
    files: FileSystem,
    directory: u64,
    pub(super) path: PathBuf,
    depth: usize,
    pub(super) entries: VecDeque<DirEntry>,
    /// The name after which the next page starts; `None`: there is none.
    after: Option<Bytes>,
    /// The request for that page. A task, so that it goes on while the caller is busy.
    request: Option<JoinHandle<Result<fs::Listing>>>,
    /// Whether the request was made before the caller saw the directory, and may have changed its permissions.
    is_early: bool,
}

impl fmt::Debug for ReadDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadDir").field(&self.path).finish()
    }
}

impl FileSystem {
    /// Lists a directory, through symbolic links.
    pub async fn read_dir(&self, at: impl Into<Location>) -> Result<ReadDir> {
        self.read_dir_after(at, "").await
    }

    /// As [`FileSystem::read_dir`], from the first name that is greater than `name` on.
    pub async fn read_dir_after(&self, at: impl Into<Location>, name: impl AsRef<OsStr>) -> Result<ReadDir> {
        let (at, after) = (at.into(), bytes_of(name));
        let page = self.page(at.node()?, after).await?;
        let nameless = || ErrorCode::Malformed.because("a listing without its directory");
        let mut listing = ReadDir::new(self, page.directory.ok_or_else(nameless)?.inode, at.path().into(), 1);
        listing.add(page);
        Ok(listing)
    }

    /// Returns a page of a directory. A copy relies on its sizes, so these include the tails of files.
    fn page(&self, at: fs::NodeRef, after: Bytes) -> BoxFuture<'_, Result<fs::Listing>> {
        Box::pin(async move {
            let mut page = self.cluster.list(&self.cred, at, after, PAGE).await?;
            for attr in
                page.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()).filter(|attr| attr.has_tail)
            {
                match self.cluster.stat(&self.cred, by_number(attr.inode), false).await {
                    Err(error) if error.code == ErrorCode::Stale => {}
                    current => *attr = current?,
                }
            }
            Ok(page)
        })
    }
}

impl ReadDir {
    /// Returns a listing that has requested nothing yet. Its entries lie at `depth`.
    pub(super) fn new(files: &FileSystem, directory: u64, path: PathBuf, depth: usize) -> ReadDir {
        let (files, entries, after) = (files.clone(), VecDeque::new(), Some(Bytes::new()));
        ReadDir { files, directory, path, depth, entries, after, request: None, is_early: false }
    }

    /// Returns the next entry, or `None` after the last one.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>> {
        self.next().await.transpose()
    }

    pub(super) fn request_early(mut self) -> ReadDir {
        (self.request, self.is_early) = (Some(self.request_page(Bytes::new())), true);
        self
    }

    fn request_page(&self, after: Bytes) -> JoinHandle<Result<fs::Listing>> {
        let (files, at) = (self.files.clone(), by_number(self.directory));
        let list = async move { files.page(at, after).await };
        cairn_host::spawn(crate::connection::traffic::inherit(list))
    }

    fn add(&mut self, page: fs::Listing) {
        self.after = page.entries.last().filter(|_| !page.end).map(|last| last.name.clone());
        self.entries.extend(page.entries.iter().map(|entry| {
            let name = OsStr::from_bytes(&entry.name);
            DirEntry {
                location: Location::below(self.directory, name, self.path.join(name)),
                metadata: Metadata::from(&entry.attr.unwrap_or_default()),
                depth: self.depth,
            }
        }));
    }
}

impl Stream for ReadDir {
    type Item = Result<DirEntry>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<DirEntry>>> {
        let listing = self.get_mut();
        while listing.entries.is_empty() {
            let Some(after) = &listing.after else { return Poll::Ready(None) };
            if listing.request.is_none() {
                listing.request = Some(listing.request_page(after.clone()));
            }
            let Some(request) = &mut listing.request else { continue };
            let page = ready!(request.poll_unpin(cx));
            let page = page.unwrap_or_else(|error| Err(ErrorCode::Io.because(format!("listing: {error}"))));
            listing.request = None;
            match (page, std::mem::take(&mut listing.is_early)) {
                (Ok(page), _) => listing.add(page),
                (Err(error), true) if error.code == ErrorCode::PermissionDenied => {}
                (Err(error), _) => {
                    listing.after = None;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
        Poll::Ready(listing.entries.pop_front().map(Ok))
    }
}

impl Drop for ReadDir {
    fn drop(&mut self) {
        self.request.iter().for_each(JoinHandle::abort);
    }
}
