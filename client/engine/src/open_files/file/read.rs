//! Reading: this client's own writes, over the committed content.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use super::overlay::{Content, joined};
use super::read_window::ReadWindow;
use super::{File, Inode};
use crate::data_path::read::{ChunkSpan, Piece, WINDOW, granted};
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table;
use crate::open_files::client::Client;
use crate::types::backoff::Backoff;
use crate::types::patience::Setback;

/// Maximum number of pieces of one read that are fetched at the same time.
const MAX_PARALLEL_READS: usize = 32;
/// Maximum number of unneeded bytes between two pieces of a chunk, if one read fetches both: that costs less
/// than two. Less than a block, so that no block is read on account of unneeded bytes alone: it may be
/// damaged.
const MAX_GAP_BYTES: u64 = 16 << 10;
/// Maximum number of unneeded bytes that one read of a file may fetch altogether.
const MAX_UNNEEDED: u64 = 4 << 20;
/// Maximum length of one read, in bytes.
const MAX_READ: u64 = 64 << 20;
/// Time for which a read is retried once every replica lacks the bytes: one may be replaced by a good copy.
const LOST_TIMEOUT: Duration = Duration::from_secs(2);

/// Source of a part of a read.
enum Source {
    Memory(Bytes),
    Zeros(u64),
    Chunk(ChunkRead),
}

impl Source {
    /// Returns whether the leader has declared all datanodes with these bytes dead. Those that compute the bytes of a coded chunk
    /// do not count: they are alive even if too many shards are lost.
    fn is_dead(&self) -> bool {
        let Source::Chunk(ChunkRead { replicas: Some(replicas), .. }) = self else { return false };
        replicas.iter().all(|replica| replica.stripe.is_some() || replica.liveness() == fs::Liveness::Dead)
    }
}

/// One read of a chunk; it may serve many sources.
#[derive(Clone)]
struct ChunkRead {
    span: ChunkSpan,
    replicas: Option<Arc<[fs::ReplicaInfo]>>,
    /// The range is in a layout, so every replica should have it.
    committed: bool,
}

impl Inode {
    pub(super) async fn read_at(&self, reader: &File, offset: u64, length: u64) -> Result<Bytes> {
        let mut is_noted = false;
        let mut attempts = self.client.patience().attempts();
        let length = length.min(MAX_READ);
        let mut backoff = Backoff::new();
        let mut failed: Option<Error> = None;
        let mut missing_since = None;
        loop {
            let planned = self.plan(offset, length);
            // Not earlier: the window needs the layout.
            if planned.is_ok() && !std::mem::replace(&mut is_noted, true) {
                reader.window.advance(reader, offset, length);
            }
            let has_dead_source = planned.iter().flatten().any(Source::is_dead);
            let (error, is_last) = match planned {
                Ok(sources) => match self.client.fetch(sources, &reader.window).await {
                    Ok(bytes) => return Ok(bytes),
                    // Chunks are moved and deleted; a new layout has their current places.
                    Err(error) => {
                        let setback = if has_dead_source { Setback::Fault } else { Setback::of(&error) };
                        let is_last = attempts.give_up_after(setback);
                        self.state().layout.clear();
                        missing_since = match error.code {
                            ErrorCode::OutOfRange => missing_since.or_else(|| Some(Instant::now())),
                            _ => None,
                        };
                        failed = Some(error.clone());
                        (error, is_last)
                    }
                },
                Err(at) => {
                    self.fetch_layout(&reader.cred, at).await?;
                    if !attempts.give_up_after(Setback::Fault) {
                        continue;
                    }
                    let changing = || ErrorCode::Timeout.because("its layout keeps changing");
                    (failed.clone().unwrap_or_else(changing), true)
                }
            };
            let is_lost = missing_since.is_some_and(|since: Instant| since.elapsed() >= LOST_TIMEOUT);
            if is_lost || is_last {
                return Err(Error { detail: format!("inode {}: {}", self.number(), error.detail), ..error });
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    /// Returns the sources of the bytes of a read, or the first offset at which the layout is not known.
    fn plan(&self, offset: u64, length: u64) -> Result<Vec<Source>, u64> {
        let mut state = self.state();
        let kept = state.kept();
        state.layout.keep(kept.version);
        let end = offset.saturating_add(length).min(kept.size.max(state.overlay.end()));
        if offset >= end {
            return Ok(Vec::new());
        }
        let mut sources = Vec::new();
        for segment in state.overlay.view(offset, end) {
            match segment.content {
                Some(Content::Buffered(data) | Content::InFlight { data, .. }) => {
                    sources.push(Source::Memory(data))
                }
                Some(Content::Placed { chunk, offset, .. }) => {
                    sources.extend(split(ChunkSpan { chunk, offset, length: segment.length }, None));
                }
                None => {
                    let (from, until) = (segment.offset, segment.offset + segment.length);
                    // Past the committed end there is no layout to fetch.
                    let known = until.min(kept.size);
                    if from < known {
                        for piece in state.layout.view(from, known)? {
                            let Some((chunk, offset, replicas)) = piece.at else {
                                sources.push(Source::Zeros(piece.length));
                                continue;
                            };
                            sources.extend(split(
                                ChunkSpan { chunk, offset, length: piece.length },
                                Some(replicas),
                            ));
                        }
                    }
                    let beyond = until - known.max(from).min(until);
                    if beyond > 0 {
                        sources.push(Source::Zeros(beyond));
                    }
                }
            }
        }
        Ok(sources)
    }

    /// Fetches the layout around `at`, as far as one page goes.
    pub(super) async fn fetch_layout(&self, cred: &fs::Cred, at: u64) -> Result<()> {
        let start = at / WINDOW * WINDOW;
        // If a window has more extents than a page, the next page continues where the last one ended.
        let start = if self.state().layout.view(start, start + 1).is_ok() { at } else { start };
        let end = (start / WINDOW + 1) * WINDOW;
        let layout = self.layout_page(cred, start, end).await?;
        self.client.read_ahead.confirm(&layout.chunks);
        let Some(attr) = layout.attr else {
            return Err(ErrorCode::Malformed.because("a layout without attributes"));
        };
        let mut state = self.state();
        state.entry.lock().merge(&attr, inode_table::Source::Layout);
        state.layout.learn(start, end, layout);
        drop(state);
        self.client.trim_layouts(self.number());
        Ok(())
    }
}

impl Client {
    /// Fetches the bytes that are not in memory, and joins all parts.
    async fn fetch(&self, sources: Vec<Source>, window: &ReadWindow) -> Result<Bytes> {
        let (reads, read_of) = coalesce(&sources);
        let fetched: Vec<Bytes> = futures::stream::iter(reads.clone())
            .map(|read| self.fetch_read(read, window))
            .buffered(MAX_PARALLEL_READS)
            .try_collect()
            .await?;
        let parts: Vec<Bytes> = sources
            .into_iter()
            .zip(read_of)
            .map(|(source, read)| match source {
                Source::Memory(bytes) => bytes,
                Source::Zeros(length) => BytesMut::zeroed(length as usize).freeze(),
                Source::Chunk(ChunkRead { span, .. }) => {
                    let from = (span.offset - reads[read].span.offset) as usize;
                    fetched[read].slice(from..from + span.length as usize)
                }
            })
            .collect();
        Ok(joined(parts))
    }

    async fn fetch_read(&self, read: ChunkRead, window: &ReadWindow) -> Result<Bytes> {
        let ChunkRead { span, replicas, committed } = read;
        let bytes = match replicas {
            Some(replicas) => window.read(self, span, &replicas).await?,
            None => {
                let chunk = match self.lanes.chunk_info(span.chunk) {
                    Some(chunk) => chunk,
                    None => self.channel.chunk(span.chunk).await?,
                };
                let replicas = crate::data_path::read::sources(chunk);
                self.reader.read(span, &replicas, committed).await?
            }
        };
        if bytes.len() as u64 != span.length {
            return Err(ErrorCode::Malformed.because("a datanode returned another length than requested"));
        }
        Ok(bytes)
    }
}

/// Returns the reads that fetch all `sources`, and the index of the read for each source (any, if none).
///
/// A file written at random has many small pieces, but these lie close together in a chunk or two.
fn coalesce(sources: &[Source]) -> (Vec<ChunkRead>, Vec<usize>) {
    let mut wanted: Vec<(&ChunkRead, usize)> = Vec::new();
    for (index, source) in sources.iter().enumerate() {
        if let Source::Chunk(piece) = source {
            wanted.push((piece, index));
        }
    }
    wanted.sort_unstable_by_key(|(piece, index)| {
        (piece.span.chunk, piece.committed, piece.span.offset, *index)
    });
    let mut reads: Vec<ChunkRead> = Vec::new();
    let mut read_of = vec![0; sources.len()];
    let mut unneeded = 0;
    for (piece @ &ChunkRead { span, committed, .. }, index) in wanted {
        let end = span.offset + span.length;
        let gap = |read: &ChunkRead| span.offset.saturating_sub(read.span.offset + read.span.length);
        match reads.last_mut().filter(|read| {
            read.span.chunk == span.chunk
                && read.committed == committed
                && gap(read) <= MAX_GAP_BYTES.min(MAX_UNNEEDED - unneeded)
                && end <= read.span.offset + MAX_PAYLOAD as u64
                && granted(read.replicas.as_deref().unwrap_or_default()).cover(read.span.offset..end)
        }) {
            Some(read) => {
                unneeded += gap(read);
                read.span.length = read.span.length.max(end - read.span.offset);
            }
            None => reads.push(piece.clone()),
        }
        read_of[index] = reads.len() - 1;
    }
    (reads, read_of)
}

/// The offset in the file of the first piece that a read serves, its range, and the replicas.
pub(super) type LocatedRead = (u64, ChunkSpan, Arc<[fs::ReplicaInfo]>);

/// Returns the reads that a reader of these pieces would make, in the order of the file.
pub(super) fn reads_of(pieces: Vec<Piece>) -> Vec<LocatedRead> {
    let stored = pieces.into_iter().filter_map(|piece| {
        let (chunk, offset, replicas) = piece.at?;
        let span = ChunkSpan { chunk, offset, length: piece.length };
        Some((piece.offset, Source::Chunk(ChunkRead { span, replicas: Some(replicas), committed: true })))
    });
    let (offsets, sources): (Vec<_>, Vec<_>) = stored.unzip();
    let (mut reads, read_of) = coalesce(&sources);
    let once = |(offset, read): (u64, usize)| Some((offset, reads[read].span, reads[read].replicas.take()?));
    offsets.into_iter().zip(read_of).filter_map(once).collect()
}

/// Splits a range into reads of at most a frame's payload. `replicas`: from the layout, if the range is committed.
fn split(span: ChunkSpan, replicas: Option<Arc<[fs::ReplicaInfo]>>) -> impl Iterator<Item = Source> {
    (0..span.length).step_by(MAX_PAYLOAD).map(move |done| {
        let length = (span.length - done).min(MAX_PAYLOAD as u64);
        let span = ChunkSpan { offset: span.offset + done, length, ..span };
        Source::Chunk(ChunkRead { span, replicas: replicas.clone(), committed: replicas.is_some() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(chunk: u64, offset: u64, length: u64) -> Source {
        Source::Chunk(ChunkRead {
            span: ChunkSpan { chunk, offset, length },
            replicas: None,
            committed: true,
        })
    }

    fn spans(sources: &[Source]) -> (Vec<(u64, u64, u64)>, Vec<usize>) {
        let (reads, read_of) = coalesce(sources);
        let spans = reads.iter().map(|read| (read.span.chunk, read.span.offset, read.span.length)).collect();
        (spans, read_of)
    }

    #[test]
    fn pieces_that_lie_close_together_are_one_read() {
        let sources =
            [piece(7, 900, 10), Source::Zeros(5), piece(7, 100, 10), piece(7, 100, 4), piece(7, 905, 20)];
        assert_eq!(spans(&sources), (vec![(7, 100, 825)], vec![0, 0, 0, 0, 0]));
    }

    #[test]
    fn chunks_distance_and_size_keep_reads_apart() {
        let full = MAX_PAYLOAD as u64;
        let sources =
            [piece(7, 0, full), piece(7, full, 10), piece(7, full + 11 + MAX_GAP_BYTES, 1), piece(8, 0, 1)];
        let expected = vec![(7, 0, full), (7, full, 10), (7, full + 11 + MAX_GAP_BYTES, 1), (8, 0, 1)];
        assert_eq!(spans(&sources), (expected, vec![0, 1, 2, 3]));
        let scattered: Vec<Source> = (0..1000).map(|n| piece(7, n * MAX_GAP_BYTES, 1)).collect();
        let fetched: u64 = coalesce(&scattered).0.iter().map(|read| read.span.length).sum();
        assert!((1000..=MAX_UNNEEDED + 1000).contains(&fetched), "{fetched} bytes");
        // Uncommitted bytes may be missing on a replica without being a fault.
        let mut sources = [piece(7, 0, 10), piece(7, 10, 10)];
        if let Source::Chunk(ChunkRead { committed, .. }) = &mut sources[1] {
            *committed = false;
        }
        assert_eq!(spans(&sources).0.len(), 2);
    }
}
