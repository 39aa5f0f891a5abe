//! Reading directories.

use std::collections::HashMap;
use std::sync::{Arc, Once};
use std::time::Instant;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_engine::filesystem::drafts::{LIST_DRAFTS, is_draft};
use cairn_engine::write_back::{Request, Scope};
use cairn_proto::fs::{self, Attr, DirectoryEntry};
use cairn_proto::snapshot::{SNAPSHOT_DIR_NAME, is_inside, number};
use cairn_proto::{ErrorCode, Result};
use tokio::sync::Mutex;

use crate::callers::credentials::ROOT;
use crate::device::reply::Listing;
use crate::device::request::Caller;
use crate::device::{Device, Node};
use crate::handles::directory::{DOTS, DirectoryStream, PageRequest};
use crate::handles::directory_passes::{DirectoryPasses, continues, count_of, name_in, offset_after};
use crate::handles::{DirectoryHandle, Handles};
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{KernelCache, KnownAttrs, Replies};
use crate::ledger::{Ledger, Recorded, entries};
use crate::losses::Losses;
use crate::operations::Parts;
use crate::operations::lookup::Lookups;
use crate::operations::rights::Rights;
use crate::options::MountOptions;
use crate::quirks::ganesha::errors::MissedLookup;
use crate::quirks::samba::names;
use crate::quirks::samba::snapshot_times::{directory_with_times, with_time, without_time};

/// Entries requested at a time: more than one reply holds, and little memory for a thousand open directories.
const PAGE_ENTRIES: u32 = 512;

/// Opens and lists directories.
pub(crate) struct Directories {
    pub open: Handles<DirectoryHandle>,
    passes: DirectoryPasses,

    cluster: Cluster,
    options: Arc<MountOptions>,
    device: Arc<Device>,
    ledger: Arc<Ledger>,
    cache: Arc<KernelCache>,
    attrs: Arc<KnownAttrs>,
    replies: Arc<Replies>,
    losses: Arc<Losses>,
    rights: Arc<Rights>,
    lookups: Arc<Lookups>,
}

impl Directories {
    pub(super) fn new(parts: &Parts, rights: &Arc<Rights>, lookups: &Arc<Lookups>) -> Directories {
        Directories {
            open: Handles::after(parts.predecessors),
            passes: DirectoryPasses::default(),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            device: parts.device.clone(),
            ledger: parts.ledger.clone(),
            cache: parts.cache.clone(),
            attrs: parts.attrs.clone(),
            replies: parts.replies.clone(),
            losses: parts.losses.clone(),
            rights: rights.clone(),
            lookups: lookups.clone(),
        }
    }

    /// Opens a directory.
    pub(crate) async fn opendir(&self, caller: Caller, directory: Node, flags: u32) -> Result<u64> {
        let inode = directory.inode();
        // The kernel retries an open of a directory that is gone, but no `readdir`.
        match self.cluster.stat(&ROOT, node(inode), false).await {
            Err(error) if self.replies.is_removed(directory, &error) => {}
            attr => self.lookups.check_path(caller, directory, Some(&attr?)).await?,
        }
        self.rights.require(caller, inode, libc::R_OK).await?;
        let for_snapshots = self.lookups.searches.end(caller.pid, inode);
        let with_drafts = flags & LIST_DRAFTS.bits() != 0;
        let entry = entries::DirectoryEntry {
            for_snapshots,
            with_drafts,
            request: Request::current().unwrap_or(0),
            ..Default::default()
        };
        let opened = Some((caller.pid, inode));
        let handle = |number| DirectoryHandle { opened, ..self.directory_handle(number, entry) };
        Ok(self.open.insert(handle))
    }

    /// Returns the handle with this number of a directory that has been read as far as `entry` says.
    pub(crate) fn directory_handle(&self, number: u64, entry: entries::DirectoryEntry) -> DirectoryHandle {
        let names = self.cluster.names();
        if entry.has_lost_names {
            names.inherit_lost_changes();
        }
        DirectoryHandle {
            stream: Mutex::new(DirectoryStream::after(entry.end, &entry.names)).into(),
            names,
            for_snapshots: entry.for_snapshots,
            with_drafts: entry.with_drafts,
            opened: None,
            entry: Recorded::new(&self.ledger, [entries::DIRECTORY, number, 0], entry),
        }
    }

    /// Adds the entries from an offset on to `reply`, as long as it has room.
    ///
    /// A reply ends with a page, so that the page is still here if the kernel goes back within the reply.
    pub(crate) async fn readdir(
        &self,
        directory: Node,
        DirectoryHandle { stream: shared, for_snapshots, with_drafts, entry: recorded, .. }: &DirectoryHandle,
        kernel_offset: u64,
        reply: &mut Listing,
    ) -> Result<()> {
        let inode = directory.inode();
        let offset = count_of(kernel_offset);
        let is_own = continues(&*shared.lock().await, kernel_offset);
        let resumed = if is_own { None } else { self.passes.resume(inode, kernel_offset).await };
        let mut stream = shared.lock().await;
        match name_in(&stream, kernel_offset).filter(|_| !is_own).or(resumed) {
            Some(name) => stream.seek(offset - DOTS, &[name]),
            None if offset == 0 => stream.rewind(),
            None => {}
        }
        if offset <= DOTS || !is_own {
            self.passes.begin(inode, shared, !is_own);
        }
        // A page serves several replies, but its attributes are new only for the first one.
        let mut fetched = None;
        while let Some(fetch) = stream.next_fetch(offset) {
            fetched = Some(Instant::now());
            stream.request = Some(PageRequest { at: Instant::now(), changes: self.cluster.changes() });
            match self.page(inode, fetch.after.clone(), *with_drafts).await {
                // A removed directory is empty.
                Err(error)
                    if error.code == ErrorCode::Stale && inode != self.device.root() && !is_inside(inode) =>
                {
                    return self.losses.check_scope(inode, Scope::bars_listing);
                }
                listing => stream.store_page(&fetch, listing?),
            }
        }
        self.losses.check_scope(inode, Scope::bars_listing)?;
        if !is_own && !continues(&stream, kernel_offset) {
            return Err(
                ErrorCode::Stale.because("the directory has changed since this offset; list it again")
            );
        }
        let own = stream.attr().cloned().unwrap_or(Attr { inode, ..Attr::default() });
        if offset == 0 && stream.attr().is_some() {
            self.attrs.record_read(&own);
        }
        if offset < DOTS {
            let second = match for_snapshots {
                true => (SNAPSHOT_DIR_NAME, Attr { inode: number(0, inode), ..own }),
                false => (b"..".as_slice(), self.parent_in_listing(directory, own).await),
            };
            for (next, (name, attr)) in (1..).zip([(b".".as_slice(), own), second]).skip(offset as usize) {
                if !reply.add(name, &self.attrs.kernel_attr(&attr), next, || None) {
                    return Ok(());
                }
            }
        }
        // After a change through this mount, the page's attributes may be outdated.
        let request = stream.request.filter(|request| request.changes == self.cluster.changes());
        let mut end = offset;
        for (next, DirectoryEntry { name, attr }) in stream.entries(offset.max(DOTS)) {
            let Some(attr) = attr else { continue };
            let open = self.cluster.opened(attr.inode);
            let mut shown = open.map_or(*attr, |open| {
                if let Some(asked) = fetched {
                    open.learn_since(attr, asked);
                }
                open.attr()
            });
            self.attrs.atimes.apply(&mut shown);
            let entry = || self.replies.listed_entry((directory, name), &shown, request?.at.elapsed());
            if !reply.add(name, &self.attrs.kernel_attr(&shown), offset_after(name, next), entry) {
                break;
            }
            end = next;
        }
        if end == offset && offset >= DOTS {
            self.passes.finish(shared);
        }
        recorded.update(|entry| (entry.end, entry.names) = stream.position(offset, end));
        Ok(())
    }

    /// Returns the entries after a name; none only at the end of the directory.
    async fn page(&self, inode: u64, mut after: Bytes, with_drafts: bool) -> Result<fs::Listing> {
        loop {
            let mut page = self.list_shown(inode, after, PAGE_ENTRIES).await?;
            let hidden = page
                .entries
                .extract_if(.., |entry| {
                    !with_drafts && is_draft(entry) || self.hides_from_samba(inode, entry)
                })
                .last();
            match hidden.filter(|_| page.entries.is_empty() && !page.end) {
                Some(last) => after = last.name,
                None => return Ok(page),
            }
        }
    }

    /// Whether an entry is [left out for Samba](names). Logs the first one.
    fn hides_from_samba(&self, directory: u64, entry: &DirectoryEntry) -> bool {
        static WARNING: Once = Once::new();
        let is_hidden = names::is_hidden(&self.options, &entry.name);

        if is_hidden {
            WARNING.call_once(|| {
                tracing::warn!(
                    directory,
                    name = %entry.name.escape_ascii(),
                    "name not listed: Samba needs UTF-8 without U+FFFF; rename it on another mount; further names are not logged"
                )
            });
        }
        is_hidden
    }

    /// Returns attributes with the number of a directory's parent, or else its `own`.
    async fn parent_in_listing(&self, directory: Node, own: Attr) -> Attr {
        let names = self.cache.dentries.of(directory, |_| !is_inside(own.inode));
        match names.first() {
            _ if own.inode == self.device.root() => own,
            Some(dentry) => Attr { inode: dentry.parent.inode(), ..own },
            None => self.lookups.parent_of(own.inode).await.unwrap_or(own),
        }
    }

    /// Closes a directory.
    pub(crate) fn releasedir(&self, handle: u64) {
        self.open.remove(handle);
    }

    /// Lists the entries after a name. That name and the listed ones are as the kernel sees them.
    async fn list_shown(&self, inode: u64, mut after: Bytes, limit: u32) -> Result<fs::Listing> {
        let Some(directory) = directory_with_times(&self.options, inode) else {
            return self.cluster.list_ahead(inode, after, limit).await;
        };
        let stored_length = without_time(&after).len();
        after.truncate(stored_length);
        let mut page = self.cluster.list_ahead(inode, after, limit).await?;

        // A snapshot that was removed or renamed between the two queries gets no time, so Samba skips it.
        let snapshots = Box::pin(self.cluster.snapshots(&ROOT, Some(node(directory)))).await?;
        let times: HashMap<&[u8], i64> = snapshots.iter().map(|it| (&it.name[..], it.time_ns)).collect();
        for entry in &mut page.entries {
            if let Some(&time_ns) = times.get(&entry.name[..]) {
                entry.name = with_time(&entry.name, time_ns);
            }
        }
        Ok(page)
    }

    /// Whether the calling thread has the directory open, with this name on the current page.
    pub(crate) async fn is_listing(&self, caller: Caller, directory: u64, name: &[u8]) -> bool {
        let lookup = MissedLookup { thread: caller.pid, directory, name };
        for handle in self.open.all() {
            if handle.opened.is_some_and(|(opener, listed)| lookup.is_by_reader(opener, listed)) {
                let stream = handle.stream.lock().await;
                if lookup.is_on_page(stream.entries(0).map(|(_, entry)| &entry.name[..])) {
                    return true;
                }
            }
        }
        false
    }
}
