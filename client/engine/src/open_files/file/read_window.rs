//! Reading ahead of a sequential reader, from several datanodes at once
//! (`docs/internals/decisions/0040-wide-streams.md`).
//!
//! A [`super::stream`] keeps one near datanode busy by itself. Its window adds the next bytes on *other* datanodes, and more
//! bytes from one that is far away. The window of a mount's descriptor is *eager*: it does all the reading ahead. What a window
//! has read is found by its place in a chunk, and committed bytes never change, so no change of the file makes it wrong.

mod limits;
mod sequence;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Result, fs};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::File;
use super::parts::overlay::joined;
use super::read_plan::{LocatedRead, reads_of};
use super::task::Task;
use crate::connection::traffic::{for_user, inherit};
use crate::data_path::read::{ChunkSpan, WINDOW};
use crate::open_files::client::Client;
pub(crate) use limits::WindowBudget;
use limits::{Gate, Share};
use sequence::{Direction, Sequences};

/// Number of reads for one step of the window beyond which the rest of the file is too scattered to be read ahead.
const MAX_STEP_READS: usize = 16;
/// Number of extents after which a window ends: it looks at all of them at each step.
const MAX_EXTENTS: usize = 1024;
/// Stands for all datanodes that compute bytes from a stripe. That is costly, so they share the window of one.
const COMPUTED: u32 = 0;
/// Time without reads after which a window gives up its memory, at the earliest.
const IDLE: Duration = Duration::from_secs(10);

/// Who takes the bytes of a descriptor.
#[derive(Clone, Copy, Default)]
pub(super) enum Consumer {
    /// A program, through the library.
    #[default]
    Program,
    /// The kernel, for the programs on a mount.
    Kernel,
}

impl Consumer {
    /// Whether its window does all the reading ahead.
    fn needs_eager_window(self) -> bool {
        matches!(self, Consumer::Kernel)
    }

    /// Returns the number of reads that have to fail before a program sees the error. The kernel repeats a read once.
    pub(super) fn reads_per_error(self) -> u32 {
        match self {
            Consumer::Program => 1,
            Consumer::Kernel => 2,
        }
    }
}

/// The sizes of windows, in bytes, as multiples of [`crate::Config::read_ahead_bytes`].
#[derive(Clone, Copy)]
struct Sizes {
    /// What a window has of each datanode but the one that is being read.
    base: u64,
    /// What it has of the one that is being read, beside the bytes in transit.
    near: u64,
    /// What a reader has to read before it gets a window.
    least: u64,
    /// Length of one read.
    step: u64,
    /// Greatest distance from the reader.
    reach: u64,
    /// Memory of all windows.
    memory: u64,
}

impl Sizes {
    fn of(client: &Client, consumer: Consumer) -> Sizes {
        let base = client.config.read_ahead_bytes.min(u32::MAX as usize) as u64;
        let step = (base / 8).clamp(1, MAX_PAYLOAD as u64);
        let (near, least) = if consumer.needs_eager_window() { (base, step / 4) } else { (0, base / 2) };
        Sizes { base, near, least, step, reach: 8 * base, memory: 16 * base }
    }

    /// Returns the beginning of the step that contains an offset.
    fn step_at(self, offset: u64) -> u64 {
        offset - offset % self.step
    }

    /// Returns the bytes that are in transit at full speed: 4 MiB for each millisecond, up to 32 MiB.
    fn in_transit(self, round_trip: Duration) -> u64 {
        self.base / 2 * round_trip.as_micros().min(8000) as u64 / 1000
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
    consumer: Consumer,
    sequences: Sequences<Stream>,
    expiry: Option<Task<()>>,
}

/// What is read ahead of one sequence. Dropping it cancels the reads that have not begun.
struct Stream {
    /// By their offset in the file.
    parts: BTreeMap<u64, Part>,
    gates: BTreeMap<u32, Arc<Gate>>,
    /// The steps for which the window was last filled.
    filled: Range<u64>,
    /// Whether parts stay for one step after they were taken. The kernel asks again for pages that it has dropped, as it does
    /// at each append of another client.
    keeps_taken: bool,
    /// The last query for a layout, with its offset.
    layout_query: Option<(u64, Task<()>)>,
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

    pub(super) fn set_consumer(&self, consumer: Consumer) {
        self.state.lock().consumer = consumer;
    }

    pub(super) fn consumer(&self) -> Consumer {
        self.state.lock().consumer
    }

    /// Records a read of `file`, and reads ahead of it if it is sequential.
    pub(super) fn advance(self: &Arc<ReadWindow>, file: &File, offset: u64, length: u64) {
        let (client, size) = (&file.inode.client, file.inode.state().kept().size);
        let State { consumer, sequences, expiry } = &mut *self.state.lock();
        let (sizes, is_eager) = (Sizes::of(client, *consumer), consumer.needs_eager_window());
        // Small files are read ahead with their neighbours.
        if size <= sizes.step / 2 {
            return;
        }
        let sequence = sequences.note(offset, length, sizes.base, sizes.least);
        let wanted_reach = sequence.reach(sizes.base).min(sizes.reach);
        let reach = client.channel.traffic().read_ahead(file.user, wanted_reach as usize) as u64;
        let Some(direction) =
            sequence.direction.filter(|it| reach > 0 && (is_eager || *it == Direction::Forward))
        else {
            return;
        };
        expiry.get_or_insert_with(|| Task::spawn(expire(Arc::downgrade(self))));
        let stream = sequence.ahead.get_or_insert_with(|| Stream::new(client));
        let (start, end) = (sequence.start.min(size), sequence.end.min(size));
        let wanted = match direction {
            Direction::Forward => {
                stream.keeps_taken = is_eager && end < size;
                let until = sizes.step_at(end + reach.max(sizes.step));
                stream.move_forward(end..until.min(sequence.unread.end).min(self.end), sizes)
            }
            Direction::Backward => {
                let from = sizes.step_at(start.saturating_sub(reach.min(sizes.base)));
                // The reader itself queries the layout before its own.
                stream
                    .move_backward(from.max(sequence.unread.start).max(start - start % WINDOW)..start, sizes)
            }
        };
        if let Some(wanted) = wanted {
            stream.fill(file, wanted, direction, sizes);
        }
    }

    /// Reads committed bytes: from the window, as far as it has them.
    pub(super) async fn read(
        &self,
        client: &Client,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
    ) -> Result<Bytes> {
        let taken = self
            .state
            .lock()
            .sequences
            .find(|stream| stream.has_part_of(span))
            .map(|stream| stream.take(span));
        let Some(pieces) = taken else { return client.read_committed(span, replicas).await };
        let pieces = pieces.into_iter().map(|(piece, ahead)| async move {
            if let Some((from, bytes)) = ahead
                && let Some(bytes) = bytes.await
            {
                return Ok(bytes.slice(from..from + piece.length as usize));
            }
            // Also after a failure, which may be old, and for other bytes than these.
            client.reader.read(piece, replicas, true).await
        });
        futures::future::try_join_all(pieces).await.map(joined)
    }
}

impl Stream {
    fn new(client: &Client) -> Stream {
        Stream {
            parts: BTreeMap::new(),
            gates: BTreeMap::new(),
            filled: 0..0,
            keeps_taken: false,
            layout_query: None,
            _counted: client.open_files.windows.join(),
        }
    }

    /// Moves the window to a range that begins at the reader. Returns what is to be filled, if it has moved by a step.
    fn move_forward(&mut self, to: Range<u64>, sizes: Sizes) -> Option<Range<u64>> {
        let (step, next) = (sizes.step_at(to.start), sizes.step_at(to.start) + sizes.step);
        if std::mem::replace(&mut self.filled, step..to.end) == self.filled {
            return None;
        }
        // Reads may come late, or never: the kernel skips what it has in its cache.
        self.parts.retain(|at, part| at + if part.left > 0 { 2 * sizes.base } else { sizes.step } >= step);
        Some(if self.parts.range(step..next).next().is_some() { next..to.end } else { to })
    }

    /// As [`Stream::move_forward`], for a range that ends at the reader.
    fn move_backward(&mut self, to: Range<u64>, sizes: Sizes) -> Option<Range<u64>> {
        let step = sizes.step_at(to.end);
        if std::mem::replace(&mut self.filled, to.start..step) == self.filled {
            return None;
        }
        self.parts.retain(|at, _| *at < step + sizes.base);
        Some(to)
    }

    fn has_part_of(&self, wanted: ChunkSpan) -> bool {
        self.parts.values().any(|Part { span, .. }| {
            span.chunk == wanted.chunk
                && span.offset < wanted.offset + wanted.length
                && wanted.offset < span.offset + span.length
        })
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
        self.parts.retain(|_, part| part.left > 0 || self.keeps_taken);
        pieces
    }

    /// Starts the reads of a range that each datanode has room for, those next to the reader first.
    fn fill(&mut self, file: &File, range: Range<u64>, direction: Direction, sizes: Sizes) {
        let client = &file.inode.client;
        let mut held: u64 = self.parts.values().map(|part| part.span.length).sum();
        let mut sources: BTreeMap<u64, Option<(u32, u64)>> = BTreeMap::new();
        let (mut ahead, mut present) = (BTreeMap::<u32, u64>::new(), None);
        let mut located = self.locate(file, range.start, range.end, sizes.step);
        if direction == Direction::Backward {
            located.reverse();
        }
        for (offset, span, replicas) in located {
            let source = sources.entry(span.chunk).or_insert_with(|| {
                match client.reader.first_source(span.chunk, &replicas) {
                    Some((node, round_trip)) => Some((node, sizes.in_transit(round_trip))),
                    None => (sizes.near > 0).then_some((COMPUTED, 0)),
                }
            });
            let Some((node, in_transit)) = *source else { continue };
            let room = if *present.get_or_insert(node) == node {
                sizes.near + in_transit
            } else {
                in_transit.max(sizes.base)
            };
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
            let bytes = fetch(Arc::clone(client), gate, span, replicas);
            self.parts.insert(offset, Part { span, node, left: span.length, bytes, _memory: memory });
        }
        self.gates.retain(|node, _| self.parts.values().any(|part| part.node == *node));
    }

    /// Returns the ranges of chunks in `[from, until)` with their offsets in the file, cut at each `step`, as far as the layout
    /// is known. Queries the layout of what follows.
    fn locate(&mut self, file: &File, from: u64, until: u64, step: u64) -> Vec<LocatedRead> {
        let mut located = Vec::new();
        let mut state = file.inode.state();
        let kept = state.kept();
        state.layout.keep(kept.version);
        let until = until.min(kept.size);
        let (mut start, mut extents) = (from, 0);
        while start < until && extents < MAX_EXTENTS {
            let end = until.min((start / step + 1) * step);
            match state.layout.view(start, end) {
                Ok(mut pieces) => {
                    (start, extents) = (end, extents + pieces.len());
                    pieces.retain(|piece| !state.overlay.overlaps(piece.offset, piece.offset + piece.length));
                    let reads = reads_of(pieces);
                    if reads.len() > MAX_STEP_READS {
                        break;
                    }
                    located.extend(reads);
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

/// Starts a read ahead. Once it has passed the gate it runs to its end, because to cancel it would close its connection.
fn fetch(client: Arc<Client>, gate: Arc<Gate>, span: ChunkSpan, replicas: Arc<[fs::ReplicaInfo]>) -> Fetched {
    let (done, bytes) = oneshot::channel();
    tokio::spawn(inherit(async move {
        let read = async {
            if !done.is_closed()
                && let Ok(bytes) = client.reader.read(span, &replicas, true).await
                && bytes.len() as u64 == span.length
            {
                let _ = done.send(bytes);
            }
        };
        gate.pass(&client.open_files.windows, read).await;
    }));
    bytes.map(|bytes| bytes.ok()).boxed().shared()
}

/// Ends the sequences whose readers have paused.
async fn expire(window: Weak<ReadWindow>) {
    let mut since = 0;
    loop {
        tokio::time::sleep(IDLE).await;
        let Some(window) = window.upgrade() else { return };
        let mut state = window.state.lock();
        let Some(now) = state.sequences.end_idle(since) else {
            state.expiry = None;
            return;
        };
        since = now;
    }
}
