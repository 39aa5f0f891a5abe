//! What the gateway needs beyond `FileSystem`: the parts of transactions, and queries that bring an extended attribute
//! along, which would else cost a request for each file.

use bytes::Bytes;
use cairn_engine::FileSystem;
use cairn_engine::filesystem::Access;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{self, Attr, ExpectedInode, NodeRef};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::{ErrorCode, Result};
use futures::{Stream, TryStreamExt, stream};

use crate::key_path::node;

/// A name in a directory.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The name.
    pub name: String,
    /// Attributes of the file or directory.
    pub attr: Attr,
    /// The value of the attribute that was asked for; empty if there is none.
    pub value: Bytes,
}

/// A page of a directory.
#[derive(Debug, Default)]
pub struct Page {
    /// Its entries by name.
    pub entries: Vec<Entry>,
    /// The number of names that are left out because they are no text.
    pub omitted: usize,
    /// The last name that was read, also if it is left out; `None`: the directory ends here.
    pub next: Option<Vec<u8>>,
    /// Whether the directory has no names at all. Only known of the first page.
    pub is_empty: bool,
}

/// Returns the attributes of an inode that the user may use as `mask` says, with an extended attribute of the same moment.
pub async fn with_xattr(
    files: &FileSystem,
    at: NodeRef,
    follow: bool,
    mask: u32,
    name: &'static [u8],
) -> Result<(Attr, Option<Bytes>)> {
    files
        .cluster()
        .access_with_xattr(files.cred(), fs::Access { at: Some(at), follow, mask }, name.into())
        .await
}

/// Whether a user has this access to a file.
pub async fn may(files: &FileSystem, at: NodeRef, wanted: Access) -> Result<bool> {
    match files.access(at, wanted).await {
        Err(error) if error.code == ErrorCode::PermissionDenied => Ok(false),
        found => found.map(|_| true),
    }
}

/// Returns at most `limit` entries of a directory after a name, each with the value of an extended attribute.
pub async fn page(
    files: &FileSystem,
    at: NodeRef,
    after: &[u8],
    limit: u32,
    attribute: &'static [u8],
) -> Result<Page> {
    let list = fs::ListDirectory { at: Some(at), after: after.to_vec().into(), limit, details: false };
    let found = files.cluster().list_with_xattr(files.cred(), list, attribute.into()).await?;
    let fs::Listing { entries, end, .. } = found.listing.unwrap_or_default();
    let next = entries.last().filter(|_| !end).map(|last| last.name.to_vec());
    let mut page = Page { next, is_empty: entries.is_empty() && end, ..Page::default() };
    for (entry, value) in entries.into_iter().zip(found.values) {
        match (String::from_utf8(entry.name.into()), entry.attr) {
            (Ok(name), Some(attr)) => page.entries.push(Entry { name, attr, value }),
            _ => page.omitted += 1,
        }
    }
    Ok(page)
}

/// Streams the entries of all pages after a name.
pub fn entries<'a>(
    files: &'a FileSystem,
    directory: &'a str,
    after: String,
    attribute: &'static [u8],
) -> impl Stream<Item = Result<Entry>> + Send + Unpin + 'a {
    let pages = stream::try_unfold(Some(after.into_bytes()), move |after| async move {
        let Some(after) = after else { return Result::<_>::Ok(None) };
        let page = page(files, node(directory), &after, MAX_LIST_PAGE, attribute).await?;
        Ok(Some((stream::iter(page.entries.into_iter().map(Ok)), page.next)))
    });
    Box::pin(pages.try_flatten())
}

/// Returns the expectation that this inode is at a place, unchanged.
pub fn unchanged(at: NodeRef, attr: &Attr) -> ExpectedInode {
    ExpectedInode { at: Some(at), inode: attr.inode, version: attr.version }
}

/// Returns the change that sets an extended attribute.
pub fn set_xattr(at: NodeRef, name: &'static [u8], value: impl Into<Bytes>) -> Op {
    Op::SetXattr(fs::SetXattr { at: Some(at), name: name.into(), value: value.into(), ..Default::default() })
}

/// Returns the change that removes an extended attribute.
pub fn remove_xattr(at: NodeRef, name: &'static [u8]) -> Op {
    Op::RemoveXattr(fs::RemoveXattr { at: Some(at), name: name.into() })
}

/// Returns the change that removes the name of an object. The trash may keep it.
pub fn unlink(path: &str) -> Op {
    Op::Unlink(fs::Unlink { at: Some(node(path)), skip_trash: false, remover: 0, is_journal: false })
}

/// As [`unlink`], without the trash.
pub fn unlink_for_good(path: &str) -> Op {
    Op::Unlink(fs::Unlink { at: Some(node(path)), skip_trash: true, remover: 0, is_journal: false })
}
