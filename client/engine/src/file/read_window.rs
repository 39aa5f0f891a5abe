//! Reading ahead of a sequential reader, from several datanodes at once (`docs/decisions/0040-wide-streams.md`).
//!
//! The kernel and [`super::stream`] keep one near datanode busy by themselves. The window adds what they do not reach: the
//! next bytes on *other* datanodes, and more bytes from one that is far away. What it has read is found by its place in a
//! chunk, and committed bytes never change, so no change of the file makes it wrong.

mod limits;
mod sequence;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Result, fs};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;

use super::File;
use super::overlay::joined;
use super::task::Task;
use crate::client::Client;
use crate::read::{ChunkSpan, WINDOW};
use crate::traffic::for_user;
pub(crate) use limits::WindowBudget;
use limits::{Gate, Share};
use sequence::Sequence;

/// Number of extents in one step of the window beyond which the rest of the file is too scattered to be read ahead.
const MAX_PIECES: usize = 8;
/// Time without reads after which a window gives up its memory, at the earliest.
const IDLE: Duration = Duration::from_secs(10);

/// The sizes of windows, in bytes, as multiples of [`crate::Config::read_ahead_bytes`].
#[derive(Clone, Copy)]
struct Sizes {
    /// What a window has of each datanode but the one that is being read.
    base: u64,
    /// Length of one read.
    step: u64,
    /// Greatest distance from the reader.
    reach: u64,
    /// Memory of all windows.
    memory: u64,
}

impl Sizes {
    fn of(client: &Client) -> Sizes {
        let base = client.config.read_ahead_bytes.min(u32::MAX as usize) as u64;
        Sizes { base, step: (base / 8).clamp(1, MAX_PAYLOAD as u64), reach: 8 * base, memory: 16 * base }
    }

    /// Returns the bytes that are in transit at full speed: 4 MiB for each whole millisecond, up to 32 MiB.
    fn in_transit(self, round_trip: Duration) -> u64 {
        self.base / 2 * round_trip.as_millis().min(8) as u64
    }
}

/// What is read ahead for one descriptor, or one stream.
pub(super) struct ReadWindow {
    /// Offset at which the reader is known to stop.
    end: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sequence: Sequence,
    stream: Option<Stream>,
}

/// A sequence of reads that is long enough. Dropping it ends its tasks.
struct Stream {
    /// Chooses the same replica for all reads of a chunk.
    seed: u64,
    /// By their offset in the file.
    parts: BTreeMap<u64, Part>,
    gates: BTreeMap<u32, Arc<Gate>>,
    /// Offset from which the window was last filled.
    filled_from: u64,
    /// The last query for a layout, with its offset.
    layout_query: Option<(u64, Task<()>)>,
    is_used: bool,
    _expiry: Task<()>,
    _counted: Share,
}

/// The result of a read ahead. `None`: it has failed.
type Fetched = Shared<BoxFuture<'static, Option<Bytes>>>;

/// A range of a chunk that is being read ahead, or has been.
struct Part {
    span: ChunkSpan,
    node: u32,
    /// Number of its bytes that the reader has not taken yet.
    left: u64,
    bytes: Fetched,
    _memory: Share,
}

impl ReadWindow {
    /// Creates a window that reads nothing from the offset `end` on.
    pub(super) fn until(end: u64) -> Arc<ReadWindow> {
        Arc::new(ReadWindow { end, state: Mutex::default() })
    }

    /// Records a read of `file`, and reads ahead of it if it is sequential.
    pub(super) fn advance(self: &Arc<ReadWindow>, file: &File, offset: u64, length: u64) {
        let client = &file.inode.client;
        let sizes = Sizes::of(client);
        let State { sequence, stream } = &mut *self.state.lock();
        if !sequence.note(offset, length, sizes.base) {
            *stream = None;
        }
        let reach = sequence.reach(sizes.base / 2).min(sizes.reach);
        if reach == 0 {
            return;
        }
        let stream = stream.get_or_insert_with(|| Stream::new(self, client));
        stream.is_used = true;
        let from = sequence.end.min(self.end).div_ceil(sizes.step).saturating_mul(sizes.step);
        if std::mem::replace(&mut stream.filled_from, from) != from {
            // The kernel skips what it has in its cache.
            stream.parts = stream.parts.split_off(&offset.saturating_sub(2 * sizes.base));
            let reach = client.channel.traffic().read_ahead(file.user, reach as usize) as u64;
            stream.fill(file, from, from.saturating_add(reach).min(self.end), sizes);
        }
    }

    /// Reads committed bytes: from the window, as far as it has them.
    pub(super) async fn read(
        &self,
        client: &Client,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
    ) -> Result<Bytes> {
        let taken = self.state.lock().stream.as_mut().map(|stream| (stream.seed, stream.take(span)));
        let Some((seed, pieces)) = taken else { return client.read_committed(span, replicas).await };
        let pieces = pieces.into_iter().map(|(piece, ahead)| async move {
            if let Some((from, bytes)) = ahead
                && let Some(bytes) = bytes.await
            {
                return Ok(bytes.slice(from..from + piece.length as usize));
            }
            // Also after a failure, which may be old, and for other bytes than these.
            client.reader.read_in_stream(piece, replicas, seed).await
        });
        futures::future::try_join_all(pieces).await.map(joined)
    }
}

impl Stream {
    fn new(window: &Arc<ReadWindow>, client: &Client) -> Stream {
        Stream {
            seed: rand::random(),
            parts: BTreeMap::new(),
            gates: BTreeMap::new(),
            filled_from: 0,
            layout_query: None,
            is_used: true,
            _expiry: Task::spawn(expire(Arc::downgrade(window))),
            _counted: client.open_files.windows.join(),
        }
    }

    /// Cuts `span` into pieces, each with the part that has it and its offset in that, if there is one.
    fn take(&mut self, span: ChunkSpan) -> Vec<(ChunkSpan, Option<(usize, Fetched)>)> {
        let (mut at, end, mut pieces) = (span.offset, span.offset + span.length, Vec::new());
        while at < end {
            let end_of = |part: &Part| part.span.offset + part.span.length;
            let later =
                self.parts.values_mut().filter(|part| part.span.chunk == span.chunk && end_of(part) > at);
            let (until, ahead) = match later.min_by_key(|part| part.span.offset) {
                Some(part) if part.span.offset <= at => {
                    let until = end.min(end_of(part));
                    part.left = part.left.saturating_sub(until - at);
                    (until, Some(((at - part.span.offset) as usize, part.bytes.clone())))
                }
                next => (next.map_or(end, |part| end.min(part.span.offset)), None),
            };
            pieces.push((ChunkSpan { offset: at, length: until - at, ..span }, ahead));
            at = until;
        }
        self.parts.retain(|_, part| part.left > 0);
        pieces
    }

    /// Starts the reads of `[from, until)` that each datanode has room for.
    fn fill(&mut self, file: &File, from: u64, until: u64, sizes: Sizes) {
        let client = &file.inode.client;
        let mut held: u64 = self.parts.values().map(|part| part.span.length).sum();
        let mut sources: BTreeMap<u64, Option<(u32, u64)>> = BTreeMap::new();
        let (mut ahead, mut present) = (BTreeMap::<u32, u64>::new(), None);
        for (offset, span, replicas) in self.locate(file, from, until, sizes.step) {
            let source = sources.entry(span.chunk).or_insert_with(|| {
                let (node, round_trip) = client.reader.stream_source(span.chunk, &replicas, self.seed)?;
                Some((node, sizes.in_transit(round_trip)))
            });
            let Some((node, in_transit)) = *source else { continue };
            let room =
                if *present.get_or_insert(node) == node { in_transit } else { in_transit.max(sizes.base) };
            let taken = ahead.entry(node).or_default();
            *taken += span.length;
            if *taken > room || self.parts.contains_key(&offset) {
                continue;
            }
            let Some(memory) = client.open_files.windows.reserve(span.length, held, sizes.memory) else {
                break;
            };
            held += span.length;
            let new_gate = || Arc::new(Gate::new((in_transit / sizes.step) as usize));
            let gate = Arc::clone(self.gates.entry(node).or_insert_with(new_gate));
            let (client, seed) = (Arc::clone(client), self.seed);
            let read = Task::spawn(async move {
                let read = client.reader.read_in_stream(span, &replicas, seed);
                let bytes = gate.pass(&client.open_files.windows, read).await;
                bytes.ok().filter(|bytes| bytes.len() as u64 == span.length)
            });
            let bytes = read.join().map(|joined| joined.ok().flatten()).boxed().shared();
            self.parts.insert(offset, Part { span, node, left: span.length, bytes, _memory: memory });
        }
        self.gates.retain(|node, _| self.parts.values().any(|part| part.node == *node));
    }

    /// Returns the ranges of chunks in `[from, until)` with their offsets in the file, cut at each `step`, as far as the layout
    /// is known. Queries the layout of what follows.
    fn locate(
        &mut self,
        file: &File,
        from: u64,
        until: u64,
        step: u64,
    ) -> Vec<(u64, ChunkSpan, Arc<[fs::ReplicaInfo]>)> {
        let mut located = Vec::new();
        let mut state = file.inode.state();
        let kept = state.kept();
        state.layout.keep(kept.version);
        let until = until.min(kept.size);
        for start in (from..until).step_by(step as usize) {
            match state.layout.view(start, until.min(start + step)) {
                Ok(pieces) if pieces.len() <= MAX_PIECES => {
                    let unwritten = pieces
                        .into_iter()
                        .filter(|piece| !state.overlay.overlaps(piece.offset, piece.offset + piece.length));
                    located.extend(unwritten.filter_map(|piece| {
                        let (chunk, offset, replicas) = piece.at?;
                        Some((piece.offset, ChunkSpan { chunk, offset, length: piece.length }, replicas))
                    }));
                }
                // The reader itself queries any other part of the layout.
                Err(at)
                    if at % WINDOW == 0 && self.layout_query.as_ref().is_none_or(|query| query.0 != at) =>
                {
                    let (inode, cred) = (Arc::clone(&file.inode), file.cred.clone());
                    let query = for_user(file.user, async move { _ = inode.fetch_layout(&cred, at).await });
                    self.layout_query = Some((at, Task::spawn(query)));
                    break;
                }
                _ => break,
            }
        }
        located
    }
}

/// Empties a window once its reader has paused.
async fn expire(window: Weak<ReadWindow>) {
    loop {
        tokio::time::sleep(IDLE).await;
        let Some(window) = window.upgrade() else { return };
        let mut state = window.state.lock();
        if !state.stream.as_mut().is_some_and(|stream| std::mem::take(&mut stream.is_used)) {
            *state = State::default();
            return;
        }
    }
}
