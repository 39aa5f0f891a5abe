//! Listings of directories, in pages.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_proto::fs::{Attr, Cred, DirectoryEntry, FileKind, Listing, NodeRef};
use cairn_proto::{ErrorCode, ROOT_INODE, snapshot};
use futures::{StreamExt, TryStreamExt, stream};

use super::Hdfs;
use super::permission::{EXECUTE, READ, Required};
use super::status::file_status;
use crate::exception::Result;
use crate::paths;
use crate::proto::DirectoryListing;

/// Maximum number of entries in a page, and of locations in one that has them, as in HDFS.
const PAGE: u32 = 1000;
/// Number of files of which the locations are looked up at the same time.
const LOOKUPS: usize = 64;

/// Number of names that were left out of listings because clients cannot work with them. A name counts each time.
pub static OMITTED_NAMES: AtomicU64 = AtomicU64::new(0);

/// A name with its attributes.
type Entry = (Bytes, Attr);

impl Hdfs<'_> {
    /// Returns a page of a directory, or the one file that the path leads to; nothing if it does not exist. `located`: with
    /// the locations of the files' blocks.
    pub async fn listing(self, path: &str, after: Bytes, located: bool) -> Result<Option<DirectoryListing>> {
        let Ok(at) = paths::node(path) else { return Ok(None) };
        let (mut entries, end) = match self.page(at, after).await {
            Err(error) if error.code == ErrorCode::NotDirectory => match self.find(path).await? {
                Some(file) => (vec![(Bytes::new(), file)], true),
                None => return Ok(None),
            },
            Err(error) if paths::is_missing(error.code) => return Ok(None),
            page => self.explain(path, Required::target(READ | EXECUTE), page).await?,
        };
        let count = if located { self.affordable(&entries) } else { entries.len() };
        // Clients only ask whether anything remains.
        let remaining_entries = u32::from(!end || count < entries.len());
        entries.truncate(count);
        let partial_listing = if located {
            let status = async |(name, attr): Entry| self.with_locations(&attr, name, false).await;
            stream::iter(entries).map(status).buffered(LOOKUPS).try_collect().await?
        } else {
            entries.into_iter().map(|(name, attr)| file_status(self.gateway, &attr, name)).collect()
        };
        Ok(Some(DirectoryListing { partial_listing, remaining_entries }))
    }

    /// Returns entries that clients can work with, and whether they are the last. A page without any is never returned
    /// before the end, because clients take it for the end.
    async fn page(self, at: NodeRef, mut after: Bytes) -> cairn_proto::Result<(Vec<Entry>, bool)> {
        loop {
            let Listing { entries, end, directory, .. } =
                self.cluster.list(self.cred, at.clone(), after, PAGE).await?;
            let directory = directory.unwrap_or_default().inode;
            after = entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
            let mut found = self.follow(&at, directory, listable(entries, directory)).await;
            if let Some((0, of)) = snapshot::parts(directory) {
                self.set_creation_times(of, found.iter_mut().map(|(_, top)| top).collect()).await?;
            }
            self.gateway.users.learn(found.iter().flat_map(|(_, attr)| [attr.uid, attr.gid]).collect()).await;
            if !found.is_empty() || end {
                return Ok((found, end));
            }
        }
    }

    /// Replaces symbolic links by what they lead to. Those that lead nowhere are left out, and those that lead back to a
    /// directory on the path `at`: a recursive listing would never end.
    async fn follow(self, at: &NodeRef, directory: u64, entries: Vec<Entry>) -> Vec<Entry> {
        if entries.iter().all(|(_, attr)| attr.kind() != FileKind::Symlink) {
            return entries;
        }
        let mut above = vec![directory];
        for end in (0..at.path.len()).filter(|end| *end == 0 || at.path[*end] == b'/') {
            let prefix = NodeRef { inode: at.inode, path: at.path.slice(..end) };
            above.extend(self.cluster.stat(&Cred::root(), prefix, true).await.map(|attr| attr.inode));
        }
        let target = async |(name, attr): Entry| {
            if attr.kind() != FileKind::Symlink {
                return Some((name, attr));
            }
            let at = NodeRef { inode: directory, path: name.clone() };
            let attr = self.cluster.stat(self.cred, at, true).await.ok()?;
            (paths::is_listable(&name, &attr) && !above.contains(&attr.inode)).then_some((name, attr))
        };
        stream::iter(entries).map(target).buffered(LOOKUPS).filter_map(std::future::ready).collect().await
    }

    /// Returns how many entries have no more locations together than fit into a page; at least one.
    fn affordable(self, entries: &[Entry]) -> usize {
        let mut budget = u64::from(PAGE);
        let fits = |(_, attr): &&Entry| {
            let has_room = budget > 0;
            if attr.kind() == FileKind::File {
                let blocks = attr.size.div_ceil(self.gateway.blocks.size(attr));
                budget = budget.saturating_sub(blocks * u64::from(attr.replication));
            }
            has_room
        };
        entries.iter().take_while(fits).count()
    }
}

fn listable(mut entries: Vec<DirectoryEntry>, directory: u64) -> Vec<Entry> {
    entries.retain(|entry| directory != ROOT_INODE || !paths::is_hidden(&entry.name));
    entries.retain(|entry| !paths::is_draft(&entry.name, &entry.attr.unwrap_or_default()));
    let count = entries.len();
    let shown = entries.into_iter().map(|entry| (entry.name, entry.attr.unwrap_or_default()));
    let listable: Vec<_> = shown.filter(|(name, attr)| paths::is_listable(name, attr)).collect();
    OMITTED_NAMES.fetch_add((count - listable.len()) as u64, Ordering::Relaxed);
    listable
}
