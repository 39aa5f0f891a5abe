//! The directories of a bucket as a walk reads them.

use cairn_engine::filesystem::is_draft_name;
use cairn_proto::ErrorCode;
use cairn_proto::fs::FileKind;
use futures::{StreamExt, TryStreamExt};

use super::walk::DirectoryReader;
use crate::call::Call;
use crate::error::{Result, bail, unless_missing};
use crate::object_record::ATTRIBUTE;
use crate::wire::{self, Entry, Page, with_xattr};

/// Number of symbolic links that are followed at the same time.
const CONCURRENT_LINKS: usize = 16;

/// What a lookup does with a symbolic link at the end of its path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Links {
    Followed,
    Kept,
}

/// Reads the directories of a call's bucket.
pub struct ClusterReader<'a> {
    /// The call.
    pub call: &'a Call,
    /// The directory that the client has named.
    pub top: &'a str,
    /// Number of names to read at once.
    pub page_size: u32,
}

impl ClusterReader<'_> {
    /// Returns the attributes and the record of a name. `None`: it is missing, or the caller may not see it.
    async fn find(&self, directory: &str, name: &str, links: Links) -> Result<Option<Entry>> {
        let found = async {
            let at = self.call.place_in(&self.call.bucket_path(), &format!("{directory}{name}")).await?;
            with_xattr(&self.call.files, at, links == Links::Followed, 0, ATTRIBUTE).await
        };
        let found = visible(found.await)?;
        Ok(found.map(|(attr, value)| Entry { name: name.to_owned(), attr, value: value.unwrap_or_default() }))
    }

    /// Returns an entry if it is a key or a part of keys.
    async fn entry(&self, directory: &str, entry: Entry) -> Result<Option<Entry>> {
        if entry.attr.kind() != FileKind::Directory && is_draft_name(entry.name.as_bytes()) {
            return Ok(None);
        }
        // The size of a file with a tail lags in a listing.
        if entry.attr.kind() != FileKind::Symlink && !entry.attr.has_tail {
            return Ok(
                Some(entry).filter(|entry| matches!(entry.attr.kind(), FileKind::File | FileKind::Directory))
            );
        }
        // A link stands for its file. Directories are left out: a link may lead to one above it.
        let links = if self.call.caller.follows_links() { Links::Followed } else { Links::Kept };
        let target = self.find(directory, &entry.name, links).await?;
        Ok(target.filter(|target| target.attr.kind() == FileKind::File))
    }
}

impl DirectoryReader for ClusterReader<'_> {
    async fn page(&self, directory: &str, after: &[u8]) -> Result<Page> {
        let found = async {
            let at = self.call.directory_in(&self.call.bucket_path(), directory).await?;
            wire::page(&self.call.files, at, after, self.page_size, ATTRIBUTE).await
        };
        let found = found.await;
        if directory == self.top
            && found.as_ref().is_err_and(|error| error.code == ErrorCode::PermissionDenied)
        {
            bail!(AccessDenied, "This user may not list {directory:?}.");
        }
        let page = visible(found)?.unwrap_or_default();
        self.call.gateway.metrics.omitted(page.omitted);
        let entries = futures::stream::iter(page.entries).map(|entry| self.entry(directory, entry));
        let entries: Vec<_> = entries.buffered(CONCURRENT_LINKS).try_collect().await?;
        Ok(Page { entries: entries.into_iter().flatten().collect(), ..page })
    }

    async fn subdirectory(&self, directory: &str, name: &str) -> Result<Option<Entry>> {
        Ok(self
            .find(directory, name, Links::Kept)
            .await?
            .filter(|entry| entry.attr.kind() == FileKind::Directory))
    }
}

/// Takes what the user may not see for missing. A client cannot step over an error, so it would see none of the keys behind
/// a closed directory.
fn visible<T>(found: cairn_proto::Result<T>) -> cairn_proto::Result<Option<T>> {
    match found {
        Err(error) if error.code == ErrorCode::PermissionDenied => Ok(None),
        found => unless_missing(found),
    }
}
