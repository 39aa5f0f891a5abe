//! State that all files of one inode share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_proto::limits::MAX_LAYOUT_PAGE;
use cairn_proto::{Error, ErrorCode, Result, fs};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::parts::appends::Appends;
use super::parts::claim::Claim;
use super::parts::conditions::Conditions;
use super::parts::durability::Durability;
use super::parts::in_flight::InFlight;
use super::parts::last_write::LastWrite;
use super::parts::overlay::Overlay;
use super::parts::overwrite_mark::OverwriteMark;
use super::parts::places::Places;
use super::parts::quota_lookup::QuotaLookup;
use super::parts::tail::Tail;
use super::parts::write_pattern::WritePattern;
use crate::data_path::read::{LayoutCache, WINDOW};
use crate::data_path::write::Promise;
use crate::metadata_cache::inode_table::{Entry, Source};
use crate::open_files::client::Client;
use crate::write_back::WriteBack;
use crate::write_back::errseq::ErrSeq;
use crate::write_back::fate::Fate;

/// The open state of one inode.
pub(crate) struct Inode {
    pub(super) number: u64,
    pub(super) client: Arc<Client>,
    state: Mutex<State>,
    /// Notified whenever an append is acknowledged or has failed.
    pub(super) append_done: Notify,
    /// Held during each commit, so that commits of one file go in order.
    pub(super) committing: tokio::sync::Mutex<()>,
    /// Shared by flushes, and taken alone by a write over uncommitted bytes: a flush under way would commit neither version.
    pub(super) flushing: tokio::sync::RwLock<()>,
    /// Whether a background commit is under way.
    pub(super) busy: AtomicBool,
    /// See [`File::dropped`](super::File::dropped).
    pub(super) dropped: watch::Sender<()>,
}

pub(super) struct State {
    // What the namenodes have.
    pub(super) entry: Arc<Entry>,
    /// Time at which the attributes were last known to be current.
    pub(super) confirmed: Option<std::time::Instant>,
    pub(super) layout: LayoutCache,

    // Room for writes.
    pub(super) quota: QuotaLookup,
    pub(super) claim: Claim,
    /// The granted space for the bytes of the overlay that are not sent yet.
    pub(super) promise: Promise,

    // Uncommitted writes.
    pub(super) overlay: Overlay,
    /// Spans of the overlay that the client has counted.
    counted: usize,
    pub(super) last_write: LastWrite,
    pub(super) pattern: WritePattern,
    pub(super) appends: Appends,
    /// By their number in the overlay.
    pub(super) in_flight: BTreeMap<u64, InFlight>,

    // Their commits.
    pub(super) conditions: Conditions,
    pub(super) places: Places,
    pub(super) tail: Tail,
    pub(super) overwrite_mark: OverwriteMark,
    pub(super) durability: Durability,
    /// Of the writes since the overlay was last empty; `None` until it is needed.
    pub(super) fate: Option<Fate>,
    /// A commit has timed out, and goes on until its outcome is known.
    pub(super) is_in_doubt: bool,

    // Their losses.
    pub(super) write_back: Arc<WriteBack>,
    /// Write-back errors; every descriptor that is open at the time has to report them.
    pub(super) losses: ErrSeq,
    /// Number of descriptors so far.
    pub(super) descriptors: u64,
}

impl Inode {
    /// Returns the state that all files of an inode share, created now if the inode is not open.
    pub(crate) fn open(client: &Arc<Client>, cred: &fs::Cred, attr: fs::Attr) -> Arc<Inode> {
        let entry = client.channel.inodes().entry(&attr);
        let create = || {
            let write_back = Arc::clone(client.channel.write_back());
            let layout = LayoutCache::new(Arc::clone(&client.layout_bytes));
            Inode {
                number: attr.inode,
                client: Arc::clone(client),
                state: Mutex::new(State::new(Arc::clone(&entry), cred.clone(), layout, write_back)),
                append_done: Notify::new(),
                committing: tokio::sync::Mutex::default(),
                flushing: tokio::sync::RwLock::default(),
                busy: AtomicBool::new(false),
                dropped: watch::Sender::new(()),
            }
        };
        let inode = client.open_files.files.find_or_create(attr.inode, create);
        let (attr, foreign_version, extents) = {
            let record = entry.lock();
            (record.attr(), record.foreign_version(), record.extents().to_vec())
        };
        inode.state().durability.note_opened(foreign_version, attr.size);
        if !extents.is_empty() {
            inode.learn_own_layout(attr, extents);
        }
        inode
    }

    /// Merges attributes from the namenodes.
    pub(crate) fn learn(&self, attr: &fs::Attr, source: Source) {
        self.state().entry.lock().merge(attr, source);
    }

    /// Records that these attributes, which are merged, are the outcome of an own change of the size.
    pub(super) fn note_resized(&self, attr: &fs::Attr) {
        self.state().entry.lock().note_own_change(attr, &[]);
    }

    /// As [`Inode::learn`], when this client has stored content in the file without this state.
    pub(crate) fn learn_put(&self, attr: &fs::Attr) {
        self.state().durability.note_unconfirmed(0, attr.size);
        self.learn(attr, Source::Answer);
    }

    /// Adds the layout of the whole content.
    pub(crate) fn learn_layout(&self, layout: fs::Layout) {
        self.state().layout.learn(0, WINDOW, layout);
    }

    /// Adds the layout that this client has committed itself, if the replicas are known.
    fn learn_own_layout(&self, attr: fs::Attr, extents: Vec<fs::Extent>) {
        let chunks = extents.iter().map(|extent| self.client.lanes.chunk_info(extent.chunk));
        if let Some(chunks) = chunks.collect() {
            self.learn_layout(fs::Layout { attr: Some(attr), extents, chunks, end: true });
        }
    }

    /// Drops uncommitted writes: the file was truncated after them, or they would leave a hole in a sequential file.
    pub(crate) fn discard(&self) {
        let mut state = self.state();
        self.drop_writes(&mut state);
        state.trim_log();
    }

    /// Empties the overlay, and gives its memory back to the client.
    fn drop_writes(&self, state: &mut State) {
        self.client.release(state.overlay.clear());
        state.tail.give_up();
        state.update_dirty_since();
        self.recount(state);
    }

    /// Updates the client's count of uncommitted spans, and gives up the space of bytes that were dropped.
    pub(super) fn recount(&self, state: &mut State) {
        state.promise.truncate(state.overlay.unsent_bytes());
        debug_assert!(state.overlay.buffered() <= state.overlay.bytes());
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
        state.write_back.lose_contents_of(self.number, &error);
        self.drop_writes(&mut state);
        // Of the chunks written to, only committed bytes still have to be synced.
        state.durability.unsynced.clear();
        let committed = state.entry.attr().size;
        state.durability.note_unconfirmed(0, committed);
        state.fail(error);
    }

    /// As [`Inode::lose_writes`], if the programs' offsets rest on what is lost: the descriptors that are open refuse writes.
    pub(super) fn revoke_writes(&self, mut state: MutexGuard<'_, State>, error: Error) {
        state.losses.revoke();
        self.lose_writes(state, error);
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the reference to the inode for operations.
    pub(super) fn node(&self) -> fs::NodeRef {
        fs::NodeRef { inode: self.number, path: bytes::Bytes::new() }
    }

    /// Queries the first page of the layout of `[start, end)`.
    pub(super) async fn layout_page(&self, cred: &fs::Cred, start: u64, end: u64) -> Result<fs::Layout> {
        let (at, length) = (Some(self.node()), end - start);
        let ask = fs::GetLayout { at, follow: false, offset: start, length, limit: MAX_LAYOUT_PAGE };
        match self.client.namespace.query(cred, fs::query::Op::Layout(ask)).await? {
            fs::answer::Result::Layout(layout) => Ok(layout),
            _ => Err(ErrorCode::Malformed.because("the namenode's answer to layout")),
        }
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        // The replay log keeps them: the process may be ending, and have a successor.
        self.drop_writes(&mut self.state());
        if let Some(error) = self.take_unreported_error() {
            self.client.open_files.record_unreported_error(error);
        }
    }
}

impl State {
    fn new(entry: Arc<Entry>, cred: fs::Cred, layout: LayoutCache, write_back: Arc<WriteBack>) -> State {
        State {
            entry,
            confirmed: None,
            layout,
            quota: QuotaLookup::Unasked,
            claim: Claim::default(),
            promise: Promise::default(),
            overlay: Overlay::default(),
            counted: 0,
            last_write: LastWrite::new(cred),
            pattern: WritePattern::default(),
            appends: Appends::default(),
            in_flight: BTreeMap::new(),
            conditions: Conditions::default(),
            places: Places::default(),
            tail: Tail::default(),
            overwrite_mark: OverwriteMark::default(),
            durability: Durability::default(),
            fate: None,
            is_in_doubt: false,
            write_back,
            losses: ErrSeq::default(),
            descriptors: 0,
        }
    }

    /// Returns the attributes of the committed content that this client still sees.
    pub(super) fn kept(&self) -> fs::Attr {
        let attr = self.entry.attr();
        if self.overlay.is_truncated() { fs::Attr { size: 0, allocated: 0, ..attr } } else { attr }
    }

    /// Returns the attributes with the uncommitted changes.
    pub(super) fn shown(&self) -> fs::Attr {
        let mut attr = self.kept();
        attr.size = attr.size.max(self.overlay.end());
        // Programs take a file without blocks for one that is all hole.
        attr.allocated = attr.allocated.max(self.overlay.bytes());
        if let Some(mtime_ns) = self.last_write.mtime_ns().filter(|_| !self.entry.is_local()) {
            attr.mtime_ns = attr.mtime_ns.max(mtime_ns);
            attr.ctime_ns = attr.ctime_ns.max(mtime_ns);
        }
        attr
    }

    pub(super) fn fail(&mut self, error: Error) {
        let inode = self.entry.attr().inode;
        if error.code == ErrorCode::Stale {
            // The file has no name any more and is not open.
            tracing::debug!(inode, "file deleted: its uncommitted writes are discarded");
        } else {
            tracing::warn!(inode, %error, "write-back failed: written bytes are lost");
            self.write_back.losses.record(inode, error.clone().into());
        }
        if let (ErrorCode::QuotaExceeded, Some(reservation)) = (error.code, self.reservation()) {
            // The reservation does not cover this limit, which is new.
            reservation.balance().forfeit_bytes();
        }
        self.losses.record(error);
        self.trim_log();
    }
}
