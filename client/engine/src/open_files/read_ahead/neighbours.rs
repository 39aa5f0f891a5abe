//! Decides which neighbours in its chunk are fetched with a small file, and keeps their bytes. Pure.
//!
//! Each byte that is fetched ahead costs a byte of credit, which reads of small files earn. So the window grows while the
//! guesses are right, and shrinks while they are wrong, whatever the order of the reads.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::capability::Ranges;
use cairn_proto::fs::Extent;
use cairn_proto::limits::MAX_PAYLOAD;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::data_path::read::ChunkSpan;

/// Maximum length of an extent that is read ahead, in bytes.
const MAX_EXTENT_BYTES: u64 = 512 << 10;
/// Number of unread extents at which the table is full. Each takes some 50 bytes.
const MAX_UNREAD: usize = 128 << 10;
/// Maximum number of bytes that are kept.
const MAX_KEPT_BYTES: u64 = 32 << 20;
/// Bytes that a fetch is counted with at least, for the memory beside its content.
const MIN_FETCH_BYTES: u64 = 4 << 10;
/// Time for which bytes are kept.
const KEEP_FOR: Duration = Duration::from_secs(30);
/// Credit at the start, and its maximum, in bytes. One read spends at most half, since files alternate between chunks.
const FIRST_CREDIT: u64 = 2 << 20;
const MAX_CREDIT: u64 = 8 << 20;
/// A read earns this multiple of its length if it was fetched ahead, and else this part of it.
const HIT_FACTOR: u64 = 2;
const MISS_DIVISOR: u64 = 4;
/// Maximum number of requests that one read starts.
const MAX_FETCHES: usize = 6;
/// Maximum number of extents that one read examines in each direction.
const MAX_EXAMINED: usize = 2048;
/// Maximum number of bytes between two extents that one request fetches.
const MAX_GAP_BYTES: u64 = 32 << 10;

/// The bytes of a chunk that may be fetched.
#[derive(Clone, Copy, Default)]
pub(super) struct Readable<'a> {
    /// All bytes before this offset; without it, only listed ones.
    pub(super) end: Option<u64>,
    /// What the reader's capability allows. Files of other listings have other capabilities.
    pub(super) granted: Ranges<'a>,
}

/// One request to a datanode.
pub(super) struct Fetch {
    pub(super) span: ChunkSpan,
    /// The verified bytes; `None`: the request has failed.
    pub(super) bytes: OnceCell<Option<Bytes>>,
}

impl Fetch {
    /// Returns the bytes of a span within this one, if they have arrived.
    pub(super) fn slice(&self, span: ChunkSpan) -> Option<Bytes> {
        let bytes = self.bytes.get()?.as_ref().filter(|bytes| bytes.len() as u64 == self.span.length)?;
        let from = (span.offset - self.span.offset) as usize;
        Some(bytes.slice(from..from + span.length as usize))
    }

    fn counted_bytes(&self) -> u64 {
        self.span.length.max(MIN_FETCH_BYTES)
    }
}

/// The listed extents that were not read yet, and the latest fetches.
pub(super) struct Neighbours {
    /// Ends, by chunk and start.
    unread: BTreeMap<(u64, u64), u64>,
    /// By chunk and start.
    fetches: BTreeMap<(u64, u64), Arc<Fetch>>,
    /// The same with their times, the oldest first.
    by_age: VecDeque<(Instant, Arc<Fetch>)>,
    kept_bytes: u64,
    credit: u64,
}

impl Default for Neighbours {
    fn default() -> Neighbours {
        let (unread, fetches, by_age) = Default::default();
        Neighbours { unread, fetches, by_age, kept_bytes: 0, credit: FIRST_CREDIT }
    }
}

impl Neighbours {
    pub(super) fn is_full(&self) -> bool {
        self.unread.len() >= MAX_UNREAD
    }

    pub(super) fn forget_listed(&mut self) {
        self.unread.clear();
    }

    /// Adds the extents of a listed file, if it is small.
    pub(super) fn add(&mut self, extents: &[Extent]) {
        if extents.iter().map(|extent| extent.length).sum::<u64>() <= MAX_EXTENT_BYTES {
            let entry = |it: &Extent| ((it.chunk, it.chunk_offset), it.chunk_offset + it.length);
            self.unread.extend(extents.iter().map(entry));
        }
    }

    /// Returns the fetches that a read has to complete; the first has its bytes. If there are none, it reads by itself.
    pub(super) fn plan(&mut self, span: ChunkSpan, readable: Readable, now: Instant) -> Vec<Arc<Fetch>> {
        let (chunk, span_end) = (span.chunk, span.offset + span.length);
        let listed = self.unread.range((chunk, 0)..=(chunk, span.offset)).next_back();
        let Some((&(_, start), &end)) = listed.filter(|(_, end)| span_end <= **end) else {
            return Vec::new();
        };
        if span_end == end {
            // The caller has a cache of its own. If it reads again, it wants to hear from a datanode.
            self.unread.remove(&(chunk, start));
        }
        if let Some(fetch) = self.find(chunk, (span.offset, span_end)).cloned() {
            self.earn(span.length * HIT_FACTOR);
            return vec![fetch];
        }
        self.earn(span.length / MISS_DIVISOR);
        let Some(budget) = (self.credit / 2).checked_sub(end - span_end) else { return Vec::new() };
        let ranges = self.choose(chunk, (span.offset, end), budget, readable);
        let ahead = ranges.iter().map(|(from, until)| until - from).sum::<u64>() - span.length;
        if ahead == 0 {
            return Vec::new();
        }
        self.credit -= ahead;
        let fetches = ranges.into_iter().map(|range| self.keep(chunk, range, now)).collect();
        self.evict(now);
        fetches
    }

    /// Drops the fetches that are too old, or too many.
    pub(super) fn evict(&mut self, now: Instant) {
        while self
            .by_age
            .front()
            .is_some_and(|(at, _)| *at + KEEP_FOR <= now || self.kept_bytes > MAX_KEPT_BYTES)
            && let Some((_, fetch)) = self.by_age.pop_front()
        {
            self.kept_bytes -= fetch.counted_bytes();
            let key = (fetch.span.chunk, fetch.span.offset);
            if self.fetches.get(&key).is_some_and(|kept| Arc::ptr_eq(kept, &fetch)) {
                self.fetches.remove(&key);
            }
        }
    }

    fn earn(&mut self, bytes: u64) {
        self.credit = MAX_CREDIT.min(self.credit + bytes);
    }

    fn find(&self, chunk: u64, (start, end): Range) -> Option<&Arc<Fetch>> {
        let (_, fetch) = self.fetches.range((chunk, 0)..=(chunk, start)).next_back()?;
        (end <= fetch.span.offset + fetch.span.length).then_some(fetch)
    }

    fn keep(&mut self, chunk: u64, (offset, end): Range, now: Instant) -> Arc<Fetch> {
        let span = ChunkSpan { chunk, offset, length: end - offset };
        let fetch = Arc::new(Fetch { span, bytes: OnceCell::new() });
        self.kept_bytes += fetch.counted_bytes();
        // An earlier fetch in a gap would hide the rest of this one.
        let inner = self.fetches.range((chunk, offset)..(chunk, end));
        let inner = inner.filter(|(_, old)| old.span.offset + old.span.length <= end).map(|(key, _)| *key);
        for key in inner.collect::<Vec<_>>() {
            self.fetches.remove(&key);
        }
        self.fetches.insert((chunk, offset), Arc::clone(&fetch));
        self.by_age.push_back((now, Arc::clone(&fetch)));
        fetch
    }

    /// Returns the ranges to fetch, with at most `budget` bytes beside `own`, which is in the first. Listed extents after it
    /// come first, then those before it, then what follows in the chunk: probably the directory that is listed next.
    fn choose(&self, chunk: u64, own: Range, budget: u64, readable: Readable) -> Vec<Range> {
        let max_gap = readable.end.map_or(0, |_| MAX_GAP_BYTES);
        let mut choice = Choice { ranges: vec![own], budget, max_gap };
        let missing = |(&(_, start), &end): (&(u64, u64), &u64)| {
            (readable.granted.cover(start..end) && self.find(chunk, (start, end)).is_none())
                .then_some((start, end))
        };
        let after = self.unread.range((chunk, own.1)..=(chunk, u64::MAX));
        let last = choice.extend(after.take(MAX_EXAMINED).filter_map(&missing));
        let before = self.unread.range((chunk, 0)..(chunk, own.0)).rev();
        choice.extend(before.take(MAX_EXAMINED).filter(|(_, end)| **end <= own.0).filter_map(&missing));
        if let Some((last, readable_end)) = last.zip(readable.end) {
            let (start, end) = choice.ranges[last];
            let next_kept = self.fetches.range((chunk, end)..=(chunk, u64::MAX)).next();
            let until = readable_end.min(next_kept.map_or(u64::MAX, |(&(_, start), _)| start));
            choice.ranges[last].1 = until.min(end + choice.budget).min(start + MAX_PAYLOAD as u64).max(end);
        }
        choice.ranges
    }
}

/// The start and the end of a range of a chunk.
type Range = (u64, u64);

/// The ranges that are chosen so far, one for each request.
struct Choice {
    ranges: Vec<Range>,
    /// Bytes that may still be added.
    budget: u64,
    max_gap: u64,
}

impl Choice {
    /// Adds extents that lead away from the first range. If all fit, returns the index of the range that has the last.
    fn extend(&mut self, extents: impl Iterator<Item = Range>) -> Option<usize> {
        let mut last = 0;
        for (start, end) in extents {
            let (from, until) = self.ranges[last];
            let joined = (from.min(start), until.max(end));
            let added = (joined.1 - joined.0) - (until - from);
            if added <= end - start + self.max_gap && joined.1 - joined.0 <= MAX_PAYLOAD as u64 {
                self.budget = self.budget.checked_sub(added)?;
                self.ranges[last] = joined;
            } else if self.ranges.len() < MAX_FETCHES {
                self.budget = self.budget.checked_sub(end - start)?;
                last = self.ranges.len();
                self.ranges.push((start, end));
            } else {
                return None;
            }
        }
        Some(last)
    }
}
