//! Reading: this client's own writes, over the committed content.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use super::parts::overlay::{Content, joined};
use super::read_plan::{ChunkRead, Source, coalesce, split};
use super::read_window::ReadWindow;
use super::{File, Inode};
use crate::data_path::read::{ChunkSpan, WINDOW};
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table;
use crate::open_files::client::Client;
use crate::types::backoff::Backoff;
use crate::types::patience::Setback;

/// Maximum number of pieces of one read that are fetched at the same time.
const MAX_PARALLEL_READS: usize = 32;
/// Maximum length of one read, in bytes.
const MAX_READ: u64 = 64 << 20;
/// Time for which a read is retried once every replica lacks the bytes: one may be replaced by a good copy.
const LOST_TIMEOUT: Duration = Duration::from_secs(2);

impl Inode {
    pub(super) async fn read_at(&self, reader: &File, offset: u64, length: u64) -> Result<Bytes> {
        let mut is_noted = false;
        let mut attempts = self.client.patience().attempts();
        let length = length.min(MAX_READ);
        let mut backoff = Backoff::new();
        let mut failed: Option<Error> = None;
        let mut missing_since = None;
        // An older layout may lack replicas that repair has made since.
        let mut is_layout_new = false;
        let (given_up, begun) = (&self.client.reader.given_up, Instant::now());
        // Reads stop waiting for dead datanodes only once a program has seen an error for them.
        let waits = reader.window.consumer().reads_per_error();
        let mut dead = Vec::new();
        loop {
            let planned = self.plan(offset, length);
            // Not earlier: the window needs the layout.
            if planned.is_ok() && !std::mem::replace(&mut is_noted, true) {
                reader.window.advance(reader, offset, length);
            }
            if let Ok(sources) = &planned {
                dead = sources.iter().filter_map(Source::dead_replicas).collect();
            }
            let (error, is_last) = match planned {
                Ok(sources) => match self.client.fetch(sources, &reader.window).await {
                    Ok(bytes) => return Ok(bytes),
                    // Chunks are moved and deleted; a new layout has their current places.
                    Err(mut error) => {
                        let setback = if dead.is_empty() { Setback::of(&error) } else { Setback::Fault };
                        let is_futile =
                            is_layout_new && dead.iter().any(|replicas| given_up.holds(replicas, waits));
                        let is_last = is_futile || attempts.give_up_after(setback);
                        if is_futile {
                            error.detail += "; an earlier read has waited for these dead datanodes";
                        }

                        self.client.counters.datanode_error.record(error.clone());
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
                    is_layout_new = true;
                    if !attempts.give_up_after(Setback::Fault) {
                        continue;
                    }
                    let changing = || ErrorCode::Timeout.because("its layout keeps changing");
                    (failed.clone().unwrap_or_else(changing), true)
                }
            };
            let is_lost = missing_since.is_some_and(|since: Instant| since.elapsed() >= LOST_TIMEOUT);
            if is_lost || is_last {
                dead.iter().for_each(|replicas| given_up.note(replicas, begun));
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
