//! The uncommitted writes of one file, in file order.
//!
//! A span is *buffered* (bytes in memory), then *in flight* (on its way into a chunk, still in memory), then
//! *placed* (in a chunk, acknowledged, no longer in memory), and is removed after its commit. A later write
//! cuts all spans that it overlaps, in any state, so reads and commits see the last write only.

mod closed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use cairn_host::buffer::Buffer;
use cairn_proto::fs;

use crate::connection::released_chunks::ChunkHold;
use crate::data_path::write::{ChunkRange, Promise};
use crate::types::messages::push_merged;
use closed::ClosedCommit;

/// Where the bytes of a span are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// In memory only.
    Buffered(Bytes),
    /// In memory, and in the append `job` from byte `at` on.
    InFlight { job: u64, at: u64, data: Bytes },
    /// In a chunk.
    Placed { chunk: u64, offset: u64, hold: Option<Arc<ChunkHold>> },
}

#[derive(Clone, Debug)]
struct Span {
    length: u64,
    content: Content,
    /// Bytes of memory that buffered data keeps: more than its length if it was cut out of a larger write.
    held: u64,
    /// Number of the commit under way that names it.
    commit: Option<u64>,
    /// Number of the append that has placed it.
    placed_by: u64,
    /// Stamp of its write in the replay log.
    stamp: u64,
}

/// One append made of buffered spans, with their ranges in the file.
#[derive(Debug)]
pub(crate) struct PendingAppend {
    pub(crate) id: u64,
    pub(crate) data: Bytes,
    /// `(file offset, length)`, in the order of `data`.
    pub(crate) ranges: Vec<(u64, u64)>,
    /// Empty until the append gets its lane.
    pub(crate) promise: Promise,
}

/// A part of a file as a reader sees it; without content, the committed layout applies.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) offset: u64,
    pub(crate) length: u64,
    pub(crate) content: Option<Content>,
}

/// The uncommitted writes of one file.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    spans: BTreeMap<u64, Span>,
    buffered: u64,
    bytes: u64,
    next_job: u64,
    /// Chunks in commits that may still be applied, by commit. Their spans may be overwritten meanwhile.
    named: BTreeMap<(u64, u64), Option<Arc<ChunkHold>>>,
    /// Number of the last commit.
    last_commit: u64,
    /// Commits under way.
    commits: BTreeSet<u64>,
    /// Those of them that a close has started, while they wait for their bytes; in order.
    closed: VecDeque<ClosedCommit>,
    /// Appends that a close has made, and that are not sent yet.
    unsent: Vec<PendingAppend>,
    /// Set if the file was truncated to zero before all spans.
    truncation: Option<Truncation>,
    /// Stamp of the latest change in the replay log, which is set before the change is made here; 0 without a log.
    pub(crate) stamp: u64,
    truncation_stamp: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Truncation {
    Pending,
    /// The commit with this number has it, and is under way.
    InCommit(u64),
}

impl Overlay {
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.truncation.is_none() && self.closed.is_empty()
    }

    /// Returns whether the committed content is cut off by a truncation that is not committed yet.
    pub(crate) fn is_truncated(&self) -> bool {
        self.truncation.is_some()
    }

    /// Returns whether the commit with this number truncates the file.
    pub(crate) fn truncates(&self, commit: u64) -> bool {
        self.truncation == Some(Truncation::InCommit(commit))
    }

    /// Returns whether there is a truncation that no commit has.
    pub(crate) fn has_pending_truncation(&self) -> bool {
        self.truncation == Some(Truncation::Pending)
    }

    /// Returns whether there are changes that no commit under way has.
    pub(crate) fn needs_commit(&self) -> bool {
        self.has_pending_truncation() || self.spans.values().any(|span| span.commit.is_none())
    }

    /// Returns the stamp of the oldest change that is left.
    pub(crate) fn oldest_stamp(&self) -> u64 {
        let truncation = self.truncation.map(|_| self.truncation_stamp);
        self.spans.values().map(|span| span.stamp).chain(truncation).min().unwrap_or(u64::MAX)
    }

    /// Returns the number of spans, in any state.
    pub(crate) fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns the number of uncommitted bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of bytes that are in no append yet.
    pub(crate) fn buffered(&self) -> u64 {
        self.buffered
    }

    /// Returns the number of bytes that no lane has yet.
    pub(crate) fn unsent_bytes(&self) -> u64 {
        self.buffered + self.unsent.iter().map(|job| job.data.len() as u64).sum::<u64>()
    }

    /// Returns whether a commit is under way.
    pub(crate) fn is_committing(&self) -> bool {
        !self.commits.is_empty()
    }

    /// Returns whether each span is in memory only, or named by a commit under way that is later than number `after`.
    pub(crate) fn is_buffered_or_committing(&self, after: u64) -> bool {
        let is_buffered = |span: &Span| matches!(span.content, Content::Buffered(_));
        !self.is_truncated() && self.spans.values().all(|span| span.commit > Some(after) || is_buffered(span))
    }

    /// Returns the start of the first span.
    pub(crate) fn start(&self) -> u64 {
        self.spans.first_key_value().map_or(0, |(start, _)| *start)
    }

    /// Returns the end of the last span.
    pub(crate) fn end(&self) -> u64 {
        self.spans.last_key_value().map_or(0, |(start, span)| start + span.length)
    }

    /// Returns whether a span has bytes in `[start, end)`.
    pub(crate) fn overlaps(&self, start: u64, end: u64) -> bool {
        self.spans.range(..end).next_back().is_some_and(|(from, span)| from + span.length > start)
    }

    /// Writes `data` at `offset`, over any earlier writes. Returns how many buffered bytes it replaced.
    pub(crate) fn write(&mut self, offset: u64, data: Bytes) -> u64 {
        let length = data.len() as u64;
        if length == 0 {
            return 0;
        }
        let before = self.buffered;
        self.cut(offset, offset + length);
        let replaced = before - self.buffered;
        self.put(
            offset,
            Span {
                length,
                content: Content::Buffered(data),
                held: length,
                commit: None,
                placed_by: 0,
                stamp: self.stamp,
            },
        );
        replaced
    }

    /// Truncates the file to zero with the next commit. Returns how many bytes were buffered.
    pub(crate) fn truncate(&mut self) -> u64 {
        self.spans.clear();
        self.bytes = 0;
        self.truncation = Some(Truncation::Pending);
        self.truncation_stamp = self.stamp;
        std::mem::take(&mut self.buffered)
    }

    /// Drops all changes. Returns how many bytes were not sent yet.
    pub(crate) fn clear(&mut self) -> u64 {
        self.withdraw_all();
        let unsent: u64 = self.unsent.drain(..).map(|job| job.data.len() as u64).sum();
        let buffered = self.truncate();
        self.truncation = None;
        buffered + unsent
    }

    /// Turns all buffered spans into appends of at most `most` bytes each, which are then in flight. Returns all appends
    /// that are to be sent.
    pub(crate) fn start_appends(&mut self, most: usize) -> Vec<PendingAppend> {
        let mut jobs = std::mem::take(&mut self.unsent);
        let mut from = 0;
        while self.buffered > 0 {
            let mut ranges = Vec::new();
            let mut parts = Vec::new();
            let mut total = 0;
            for (&start, span) in self.spans.range(from..) {
                let Content::Buffered(data) = &span.content else { continue };
                if total + data.len() > most && total > 0 {
                    break;
                }
                total += data.len();
                ranges.push((start, span.length));
                parts.push(data.clone());
            }
            let Some(&(last, length)) = ranges.last() else { break };
            from = last + length;
            let data = joined(parts);
            let id = self.next_job;
            self.next_job += 1;
            let mut at = 0;
            for &(start, length) in &ranges {
                if let Some(span) = self.spans.get_mut(&start) {
                    let data = data.slice(at as usize..(at + length) as usize);
                    span.content = Content::InFlight { job: id, at, data };
                }
                self.buffered -= length;
                at += length;
            }
            jobs.push(PendingAppend { id, data, ranges, promise: Promise::default() });
        }
        jobs
    }

    /// Returns the number of the next append.
    pub(crate) fn next_job(&self) -> u64 {
        self.next_job
    }

    /// Records that the append `job` was written to `places`.
    pub(crate) fn placed(&mut self, job: u64, ranges: &[(u64, u64)], places: &[ChunkRange]) {
        self.place_closed(job, places);
        for (start, span) in self.remove_job(job, ranges) {
            let Content::InFlight { at, .. } = span.content else { continue };
            for (extent, hold) in extents_in(places, at, start, span.length) {
                let content = Content::Placed { chunk: extent.chunk, offset: extent.chunk_offset, hold };
                self.put(
                    extent.file_offset,
                    Span { length: extent.length, content, held: 0, placed_by: job, ..span },
                );
            }
        }
    }

    /// Removes the spans of the append `job`, which has failed: its bytes are lost.
    pub(crate) fn failed(&mut self, job: u64, ranges: &[(u64, u64)]) {
        if self.closed.iter().any(|closed| closed.waits_for(job)) {
            self.withdraw_all();
        }
        self.remove_job(job, ranges);
    }

    /// Drops the spans from `offset` on that no commit names. Returns how many of their bytes were buffered.
    pub(crate) fn drop_from(&mut self, offset: u64) -> u64 {
        let later = self.spans.range(offset..).filter(|(_, span)| span.commit.is_none());
        let (starts, before) = (later.map(|(&start, _)| start).collect::<Vec<_>>(), self.buffered);
        starts.into_iter().for_each(|start| drop(self.take(start)));
        before - self.buffered
    }

    /// Returns the end of the placed spans that follow a file of `size` committed bytes without a gap.
    pub(crate) fn placed_end(&self, size: u64) -> u64 {
        let mut end = size;
        for (&start, span) in &self.spans {
            if start > end || !matches!(span.content, Content::Placed { .. }) {
                break;
            }
            end = end.max(start + span.length);
        }
        end
    }

    /// Starts a commit of the truncation and of the placed spans before `until`, if there are any. Returns its number, and
    /// their merged extents, at most `most`. Leaves out the appends from number `pending` on: lanes acknowledge in any order, and
    /// a crash must not leave later bytes of a file without the earlier ones.
    pub(crate) fn start_commit(
        &mut self,
        most: usize,
        until: u64,
        pending: u64,
    ) -> Option<(u64, Vec<fs::Extent>)> {
        let number = self.last_commit + 1;
        let mut extents: Vec<fs::Extent> = Vec::new();
        for (&file_offset, span) in self.spans.range_mut(..until).filter(|(_, span)| span.placed_by < pending)
        {
            let (Content::Placed { chunk, offset, hold }, None) = (&span.content, span.commit) else {
                continue;
            };
            let extent =
                fs::Extent { file_offset, chunk: *chunk, chunk_offset: *offset, length: span.length };
            if !push_merged(&mut extents, extent, most) {
                break;
            }
            span.commit = Some(number);
            self.named.entry((number, *chunk)).or_insert_with(|| hold.clone());
        }
        (self.has_pending_truncation() || !extents.is_empty()).then(|| (self.begin_commit(), extents))
    }

    /// Returns the number of a new commit, which has the truncation if no other has.
    fn begin_commit(&mut self) -> u64 {
        self.last_commit += 1;
        self.commits.insert(self.last_commit);
        if self.has_pending_truncation() {
            self.truncation = Some(Truncation::InCommit(self.last_commit));
        }
        self.last_commit
    }

    /// Ends a commit. `done`: its spans are removed, except where they were overwritten since. Otherwise they
    /// stay for another attempt.
    pub(crate) fn end_commit(&mut self, number: u64, done: bool) {
        debug_assert!((1..=self.last_commit).contains(&number), "the commit has begun");
        self.commits.remove(&number);
        if done {
            // Commits are applied in order, so no earlier one can follow.
            self.named = self.named.split_off(&(number + 1, 0));
        }
        match self.truncation {
            Some(Truncation::InCommit(commit)) if done && commit <= number => self.truncation = None,
            Some(Truncation::InCommit(commit)) if commit == number => {
                self.truncation = Some(Truncation::Pending)
            }
            _ => {}
        }
        self.spans.retain(|_, span| {
            if span.commit != Some(number) {
                return true;
            }
            span.commit = None;
            if done {
                self.bytes -= span.length;
            }
            !done
        });
    }

    /// Returns `[start, end)` as a reader sees it, without gaps.
    pub(crate) fn view(&self, start: u64, end: u64) -> Vec<Segment> {
        let mut view = Vec::new();
        let mut at = start;
        let first = self.spans.range(..start).next_back();
        let inside = self.spans.range(start..end.max(start));
        for (&from, span) in first.into_iter().chain(inside) {
            let (low, high) = (from.max(start), (from + span.length).min(end));
            if low >= high {
                continue;
            }
            if low > at {
                view.push(Segment { offset: at, length: low - at, content: None });
            }
            let content = Some(span.content.part(low - from, high - low));
            view.push(Segment { offset: low, length: high - low, content });
            at = high;
        }
        if at < end {
            view.push(Segment { offset: at, length: end - at, content: None });
        }
        view
    }

    fn put(&mut self, start: u64, span: Span) {
        self.bytes += span.length;
        if let Content::Buffered(_) = span.content {
            self.buffered += span.length;
        }
        self.spans.insert(start, span);
    }

    fn take(&mut self, start: u64) -> Option<Span> {
        let span = self.spans.remove(&start)?;
        self.bytes -= span.length;
        if let Content::Buffered(_) = span.content {
            self.buffered -= span.length;
        }
        Some(span)
    }

    /// Removes `[start, end)` from all spans.
    fn cut(&mut self, start: u64, end: u64) {
        let first = self.spans.range(..start).next_back().filter(|(from, span)| *from + span.length > start);
        let touched: Vec<u64> =
            first.into_iter().chain(self.spans.range(start..end)).map(|(&from, _)| from).collect();
        for from in touched {
            let Some(span) = self.take(from) else { continue };
            let until = from + span.length;
            if from < start {
                self.put(from, span.part(0, start - from));
            }
            if until > end {
                self.put(end, span.part(end - from, until - end));
            }
        }
    }

    /// Removes the remaining spans of an append; later writes may have cut and split them.
    fn remove_job(&mut self, job: u64, ranges: &[(u64, u64)]) -> Vec<(u64, Span)> {
        let mut found = Vec::new();
        for &(start, length) in ranges {
            let of_it =
                |span: &Span| matches!(&span.content, Content::InFlight { job: other, .. } if *other == job);
            let starts: Vec<u64> = self
                .spans
                .range(start..start + length)
                .filter(|(_, span)| of_it(span))
                .map(|(&from, _)| from)
                .collect();
            found.extend(starts.into_iter().filter_map(|from| self.take(from).map(|span| (from, span))));
        }
        found
    }
}

impl Content {
    fn part(&self, from: u64, length: u64) -> Content {
        let slice = |data: &Bytes| data.slice(from as usize..(from + length) as usize);
        match self {
            Content::Buffered(data) => Content::Buffered(slice(data)),
            Content::InFlight { job, at, data } => {
                Content::InFlight { job: *job, at: at + from, data: slice(data) }
            }
            Content::Placed { chunk, offset, hold } => {
                Content::Placed { chunk: *chunk, offset: offset + from, hold: hold.clone() }
            }
        }
    }
}

impl Span {
    fn part(&self, from: u64, length: u64) -> Span {
        match self.content.part(from, length) {
            // The rest of a large write must not keep all of it in memory.
            Content::Buffered(data) if length * 2 < self.held => Span {
                length,
                content: Content::Buffered(Bytes::copy_from_slice(&data)),
                held: length,
                ..*self
            },
            content => Span { length, content, ..*self },
        }
    }
}

/// Returns the extents of the `length` bytes at `file_offset`, which an append to `places` had from byte `at` on.
pub(crate) fn extents_in(
    places: &[ChunkRange],
    at: u64,
    file_offset: u64,
    length: u64,
) -> impl Iterator<Item = (fs::Extent, Option<Arc<ChunkHold>>)> {
    let mut end = 0;
    places.iter().filter_map(move |place| {
        let from = end;
        end += place.length;
        let (low, high) = (from.max(at), end.min(at + length));
        (low < high).then(|| {
            let (file_offset, chunk_offset) = (file_offset + (low - at), place.offset + (low - from));
            (
                fs::Extent { file_offset, chunk: place.chunk, chunk_offset, length: high - low },
                place.hold.clone(),
            )
        })
    })
}

/// Returns the parts as one; a single part is not copied.
pub(crate) fn joined(mut parts: Vec<Bytes>) -> Bytes {
    if parts.len() <= 1 {
        return parts.pop().unwrap_or_default();
    }
    let mut data = Buffer::with_capacity(parts.iter().map(Bytes::len).sum());
    parts.iter().for_each(|part| data.put_slice(part));
    data.freeze()
}
