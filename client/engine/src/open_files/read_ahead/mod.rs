//! Reading ahead across files (decision 37).
//!
//! A listing brings details of its entries, which [`listed`] keeps, so that an open needs no query for the layout. The read of
//! one small file also fetches its [`neighbours`] in the chunk.

mod listed;
mod neighbours;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use cairn_proto::{Result, fs};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::data_path::read::{ChunkSpan, granted};
use crate::open_files::client::Client;
use crate::types::messages::{by_number, extract};
use listed::Listed;
use neighbours::{Fetch, Neighbours, Readable};

/// What a client knows from listings, and the bytes that it has read ahead.
#[derive(Default)]
pub(crate) struct ReadAhead(Mutex<State>);

#[derive(Default)]
struct State {
    /// The channel's epoch in which all this was learned.
    epoch: u64,
    listed: Listed,
    neighbours: Neighbours,
}

impl ReadAhead {
    /// Records where the leader has just said that these chunks are.
    pub(crate) fn confirm(&self, chunks: &[fs::ChunkInfo]) {
        self.0.lock().listed.confirm(chunks, Instant::now());
    }

    /// Drops bytes that were kept for long enough.
    pub(crate) fn sweep(&self) {
        self.0.lock().neighbours.evict(Instant::now());
    }
}

impl Client {
    /// Lists a directory with the rights of root, and keeps the details of its entries.
    pub(crate) async fn list_ahead(&self, directory: u64, after: Bytes, limit: u32) -> Result<fs::Listing> {
        // Without leases on the entries, each would take a query.
        self.channel.wait_for_opening().await;
        let epoch = self.channel.epoch();
        let ask = fs::ListDirectory { at: Some(by_number(directory)), after, limit, details: true };
        self.channel.traffic().admit_request(&fs::Cred::root()).await;
        let answer = self.namespace.query(&fs::Cred::root(), fs::query::Op::List(ask)).await?;
        let mut listing = extract!(answer, fs::answer::Result::Listing, "list")?;
        self.keep_details(&mut listing, epoch);
        Ok(listing)
    }

    /// Takes the details out of a listing in a snapshot that was asked for in `epoch`, and keeps them with its files' attributes.
    pub(crate) fn keep_snapshot_listing(&self, listing: &mut fs::Listing, epoch: u64) {
        self.keep_details(listing, epoch);
        let state = &mut *self.known();
        if state.epoch == epoch {
            state.listed.learn_snapshot_files(&listing.entries);
        }
    }

    fn keep_details(&self, listing: &mut fs::Listing, epoch: u64) {
        let (details, chunks) = (std::mem::take(&mut listing.details), std::mem::take(&mut listing.chunks));
        let state = &mut *self.known();
        if state.epoch == epoch {
            if state.listed.is_full() || state.neighbours.is_full() {
                state.listed = Listed::default();
                state.neighbours.forget_listed();
            }
            details.iter().for_each(|details| state.neighbours.add(&details.extents));
            state.listed.learn(details, chunks, Instant::now());
        }
    }

    /// Returns the state, emptied if it may be from another leader: restored namenodes give out versions a second time.
    fn known(&self) -> MutexGuard<'_, State> {
        let mut state = self.read_ahead.0.lock();
        let epoch = self.channel.epoch();
        if state.epoch != epoch {
            *state = State { epoch, ..State::default() };
        }
        state
    }

    /// Returns the whole layout of a file that has these attributes now, if a listing has brought it.
    pub(crate) fn listed_layout(&self, attr: &fs::Attr) -> Option<fs::Layout> {
        let layout = self.known().listed.layout(attr, Instant::now())?;
        // Under a delegation, this client counts versions by itself.
        (!self.namespace.delegations.has(attr.inode)).then_some(layout)
    }

    /// As [`crate::Cluster::listed_snapshot_layout`].
    pub(crate) fn listed_snapshot_layout(&self, inode: u64) -> Option<fs::Layout> {
        self.known().listed.snapshot_layout(inode, Instant::now())
    }

    /// Returns all extended attributes of an inode, if a listing has told them, and the inode is leased in that version.
    pub(crate) fn listed_xattrs(
        &self,
        cred: &fs::Cred,
        at: &fs::NodeRef,
    ) -> Option<Vec<(&'static [u8], Bytes)>> {
        if cred.uid != 0 || !at.path.is_empty() || self.namespace.delegations.has(at.inode) {
            return None;
        }
        let attr = self.channel.leased(at)?.ok()?;
        self.known().listed.xattrs(&attr)
    }

    /// Returns bytes that a layout names.
    pub(crate) async fn read_committed(
        &self,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
    ) -> Result<Bytes> {
        let fetches = {
            let state = &mut *self.known();
            // Without leases or a capability for the whole chunk, only what the leader has listed as readable is fetched.
            let granted = granted(replicas);
            let readable_end =
                state.listed.chunk_length(span.chunk).filter(|_| self.config.leases && granted.is_whole());
            state.neighbours.plan(span, Readable { end: readable_end, granted }, Instant::now())
        };
        futures::future::join_all(fetches.iter().map(|fetch| self.complete(fetch, replicas))).await;
        if let Some(bytes) = fetches.first().and_then(|fetch| fetch.slice(span)) {
            return Ok(bytes);
        }
        // Also if reading ahead has failed: the damage may be in a neighbour.
        let read = self.reader.read(span, replicas, true).await;
        read.inspect_err(|_| self.known().listed.distrust(span.chunk))
    }

    /// Reads the bytes of a fetch, or waits for the reader that does. If that one is cancelled, the next takes over.
    async fn complete(&self, fetch: &Fetch, replicas: &[fs::ReplicaInfo]) {
        fetch.bytes.get_or_init(|| async { self.reader.read(fetch.span, replicas, true).await.ok() }).await;
    }
}
