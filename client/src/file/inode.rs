//! State that all files of one inode share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cairn_proto::{Error, ErrorCode, fs};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::overlay::Overlay;
use crate::client::Client;
use crate::errseq::ErrSeq;
use crate::read::{LayoutCache, WINDOW};
use crate::write::{Lane, OwnLane};

/// The open state of one inode.
pub(crate) struct Inode {
    pub(super) number: u64,
    pub(super) client: Arc<Client>,
    state: Mutex<State>,
    /// Notified whenever an append is acknowledged or has failed.
    pub(super) append_done: Notify,
    /// Held during each commit, so that commits of one file go in order.
    pub(super) committing: tokio::sync::Mutex<()>,
    /// Whether a background commit is under way.
    pub(super) busy: AtomicBool,
}

pub(super) struct State {
    pub(super) attr: fs::Attr,
    /// The latest version that no commit of own writes explains.
    pub(super) foreign_version: u64,
    pub(super) cred: fs::Cred,
    pub(super) overlay: Overlay,
    /// Spans of the overlay that the client has counted.
    counted: usize,
    pub(super) layout: LayoutCache,
    /// Appends in flight, each with its lane.
    pub(super) in_flight: BTreeMap<u64, Arc<Lane>>,
    /// Modification time of own writes, for their commit; set while they are uncommitted.
    pub(super) mtime_ns: Option<i64>,
    /// Owner of the lock on which commits depend; 0: none.
    pub(super) lock_owner: u64,
    /// Commits leave no hole: see [`File::set_sequential`](super::File::set_sequential).
    pub(super) is_sequential: bool,
    /// Time of the last own write.
    pub(super) written_ns: i64,
    /// The inode is delegated (`crate::delegation`): its attributes are decided here.
    pub(super) delegated: bool,
    /// Number of times that changes were lost with the delegation ([`Inode::revoke`]).
    pub(super) revocations: u64,
    /// Number of descriptors so far, and that of the last one to change the content.
    pub(super) descriptors: u64,
    pub(super) writer: u64,
    /// The place of a truncation whose bytes may still come ([`super::close`]), and the time since which it waits for them.
    pub(super) held: Option<(u64, Instant)>,
    /// Number of the last place that the file has reserved among the delegated operations.
    pub(super) last_place: u64,
    /// Time since which writes are uncommitted.
    pub(super) dirty_since: Option<Instant>,
    /// For each chunk with own bytes, the end of those that are not known to be on disk.
    pub(super) unsynced: BTreeMap<u64, u64>,
    /// Range of committed bytes not confirmed to be on disk, whichever client wrote them.
    pub(super) unconfirmed: Option<(u64, u64)>,
    /// Number of times that the range was extended.
    pub(super) unconfirmed_updates: u64,
    /// Write-back errors; every descriptor that is open at the time has to report them.
    pub(super) losses: ErrSeq,
    /// The lane reserved for this file, and the run of sequential writes that earned it.
    pub(super) own_lane: Option<OwnLane>,
    pub(super) sequential_bytes: u64,
    pub(super) sequential_end: u64,
}

impl Inode {
    /// Returns the state that all files of an inode share, created now if the inode is not open.
    pub(crate) fn open(client: &Arc<Client>, cred: &fs::Cred, attr: fs::Attr) -> Arc<Inode> {
        let number = attr.inode;
        let create = || Inode::new(Arc::clone(client), cred.clone(), attr);
        let (inode, is_new) = client.open_files.find_or_create(number, create);
        if !is_new {
            inode.learn_anew(&attr);
            return inode;
        }
        let delegations = &client.namespace.delegations;
        delegations.if_delegated(number, |own| inode.learn_delegated(own));
        let extents = delegations.extents(number);
        if !extents.is_empty() {
            inode.learn_own_layout(extents);
        }
        inode
    }

    fn new(client: Arc<Client>, cred: fs::Cred, attr: fs::Attr) -> Inode {
        let mut layout = LayoutCache::new(Arc::clone(&client.layout_bytes));
        layout.keep(attr.version);
        let state = State {
            foreign_version: attr.version,
            cred,
            overlay: Overlay::default(),
            counted: 0,
            layout,
            in_flight: BTreeMap::new(),
            mtime_ns: None,
            lock_owner: 0,
            is_sequential: false,
            written_ns: 0,
            delegated: false,
            revocations: 0,
            descriptors: 0,
            writer: 0,
            held: None,
            last_place: 0,
            dirty_since: None,
            unsynced: BTreeMap::new(),
            unconfirmed: (attr.size > 0).then_some((0, attr.size)),
            unconfirmed_updates: 0,
            losses: ErrSeq::default(),
            own_lane: None,
            sequential_bytes: 0,
            sequential_end: 0,
            attr,
        };
        Inode {
            number: state.attr.inode,
            client,
            state: Mutex::new(state),
            append_done: Notify::new(),
            committing: tokio::sync::Mutex::default(),
            busy: AtomicBool::new(false),
        }
    }

    /// Marks a file that was just opened as delegated. `own` may be ahead of the attributes that it was opened with:
    /// the last commit of an earlier open may have ended since they were read.
    fn learn_delegated(&self, own: &fs::Attr) {
        let mut state = self.state();
        if own.version > state.attr.version {
            state.note_unconfirmed(0, own.size);
            state.learn(own);
        }
        state.delegated = true;
    }

    /// As [`Inode::learn`], when the file is opened again: if other clients have changed the content
    /// meanwhile, it may not be on disk.
    fn learn_anew(&self, attr: &fs::Attr) {
        let mut state = self.state();
        if attr.version > state.attr.version {
            state.note_unconfirmed(0, attr.size);
        }
        state.learn(attr);
    }

    /// As [`Inode::learn`], when this client has stored content in the file without this state.
    pub(crate) fn learn_put(&self, attr: &fs::Attr) {
        let mut state = self.state();
        state.note_unconfirmed(0, attr.size);
        state.learn(attr);
    }

    /// Adds the layout of the whole content.
    pub(crate) fn learn_layout(&self, layout: fs::Layout) {
        self.state().layout.learn(0, WINDOW, layout);
    }

    /// Adds the layout that this client has committed itself, if the replicas are known.
    fn learn_own_layout(&self, extents: Vec<fs::Extent>) {
        let chunks = extents.iter().map(|extent| {
            let replicas = self.client.lanes.replicas(extent.chunk)?;
            Some(fs::ChunkInfo { chunk: extent.chunk, replicas, ..Default::default() })
        });
        if let Some(chunks) = chunks.collect() {
            self.learn_layout(fs::Layout { attr: Some(self.attr()), extents, chunks, end: true });
        }
    }

    /// Sets the owner of the lock on which commits depend.
    pub(crate) fn guard(&self, lock_owner: u64) {
        self.state().lock_owner = lock_owner;
    }

    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.state().overlay.bytes()
    }

    /// Drops uncommitted writes: the file was truncated after them, or they would leave a hole in a sequential file.
    pub(crate) fn discard(&self) {
        let mut state = self.state();
        let buffered = state.overlay.clear();
        state.update_dirty_since();
        self.recount(&mut state);
        drop(state);
        self.client.release(buffered);
    }

    /// Updates the client's count of uncommitted spans.
    pub(super) fn recount(&self, state: &mut State) {
        let spans = state.overlay.len();
        self.client.open_files.count_spans(state.counted, spans);
        state.counted = spans;
    }

    /// Drops uncommitted writes, which must not be committed any more, and has the next flush report `error`.
    pub(crate) fn abandon(&self, error: Error) {
        let state = self.state();
        if !state.overlay.is_empty() {
            self.lose_writes(state, error);
        }
    }

    /// As [`Inode::abandon`], also if there are no uncommitted writes.
    pub(super) fn lose_writes(&self, mut state: MutexGuard<'_, State>, error: Error) {
        let buffered = state.overlay.clear();
        // Of the chunks written to, only committed bytes still have to be synced.
        state.unsynced.clear();
        let committed = state.attr.size;
        state.note_unconfirmed(0, committed);
        state.update_dirty_since();
        self.recount(&mut state);
        state.fail(error);
        drop(state);
        self.client.release(buffered);
    }

    /// Drops a truncation and all writes after it, because some of their bytes are lost: the file keeps its old content.
    pub(super) fn lose_rewrite(&self, mut state: MutexGuard<'_, State>, error: Error) {
        state.revocations += 1;
        self.lose_writes(state, error);
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the reference to the inode for operations.
    pub(super) fn node(&self) -> fs::NodeRef {
        fs::NodeRef { inode: self.number, path: bytes::Bytes::new() }
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        let (counted, buffered) = {
            let mut state = self.state();
            (state.counted, state.overlay.clear())
        };
        self.client.open_files.count_spans(counted, 0);
        self.client.release(buffered);
        if let Some(error) = self.take_unreported_error() {
            self.client.open_files.record_unreported_error(error);
        }
    }
}

impl State {
    /// Returns the size as this client sees it.
    pub(super) fn size(&self) -> u64 {
        self.kept_size().max(self.overlay.end())
    }

    /// Returns the size of the committed content that this client still sees.
    pub(super) fn kept_size(&self) -> u64 {
        if self.overlay.is_truncated() { 0 } else { self.attr.size }
    }

    pub(super) fn shown(&self) -> fs::Attr {
        let mut attr = self.attr;
        attr.size = self.size();
        // Programs take a file without blocks for one that is all hole.
        let kept = if self.overlay.is_truncated() { 0 } else { attr.allocated };
        attr.allocated = kept.max(self.overlay.bytes());
        if !self.delegated
            && let Some(mtime_ns) = self.mtime_ns
        {
            attr.mtime_ns = attr.mtime_ns.max(mtime_ns);
            attr.ctime_ns = attr.ctime_ns.max(mtime_ns);
        }
        attr
    }

    pub(super) fn learn(&mut self, attr: &fs::Attr) {
        if self.delegated || attr.inode != self.attr.inode || attr.version < self.attr.version {
            return;
        }
        if attr.version > self.attr.version {
            self.foreign_version = attr.version;
        }
        self.layout.keep(attr.version);
        self.attr = *attr;
    }

    /// As [`State::learn_content`], with the outcome of a commit of own writes.
    pub(super) fn learn_committed(&mut self, attr: &fs::Attr) {
        if attr.version == self.attr.version + 1 {
            self.attr.version = attr.version;
        }
        self.learn_content(attr);
    }

    /// As [`State::learn`]; of a delegated file, only the attributes of its content.
    pub(super) fn learn_content(&mut self, attr: &fs::Attr) {
        if !self.delegated {
            return self.learn(attr);
        }
        if attr.inode != self.attr.inode || attr.version < self.attr.version {
            return;
        }
        self.layout.keep(attr.version);
        self.attr.version = attr.version;
        self.attr.size = attr.size;
        self.attr.allocated = attr.allocated;
    }

    pub(super) fn fail(&mut self, error: Error) {
        if error.code == ErrorCode::Stale {
            // The file has no name any more and is not open.
            tracing::debug!(inode = self.attr.inode, "file deleted: its uncommitted writes are discarded");
        } else {
            tracing::warn!(inode = self.attr.inode, %error, "write-back failed: written bytes are lost");
        }
        self.losses.record(error);
    }
}
