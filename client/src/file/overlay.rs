//! The uncommitted writes of one file, in file order.
//!
//! A span is *buffered* (bytes in memory), then *in flight* (on its way into a chunk, still in memory), then
//! *placed* (in a chunk, acknowledged, no longer in memory), and is removed after its commit. A later write
//! cuts all spans that it overlaps, in any state, so reads and commits see the last write only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_proto::fs;

use crate::released_chunks::ChunkHold;
use crate::write::ChunkRange;

/// Where the bytes of a span are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// In memory only.
    Buffered(Bytes),
    /// In memory, and in the append `job` from byte `at` on.
    InFlight { job: u64, at: u64, data: Bytes },
    /// In a chunk; `commit` is the number of the commit under way that names it, or 0.
    Placed { chunk: u64, offset: u64, commit: u64, hold: Option<Arc<ChunkHold>> },
}

#[derive(Clone, Debug)]
struct Span {
    length: u64,
    content: Content,
    /// Bytes of memory that buffered data keeps: more than its length if it was cut out of a larger write.
    held: u64,
}

/// One append made of buffered spans, with their ranges in the file.
#[derive(Debug)]
pub(crate) struct PendingAppend {
    pub(crate) id: u64,
    pub(crate) data: Bytes,
    /// `(file offset, length)`, in the order of `data`.
    pub(crate) ranges: Vec<(u64, u64)>,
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
}

impl Overlay {
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty()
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

    /// Returns whether a commit is under way.
    pub(crate) fn is_committing(&self) -> bool {
        !self.commits.is_empty()
    }

    /// Returns whether each span is in memory only, or named by a commit under way.
    pub(crate) fn is_buffered_or_committing(&self) -> bool {
        self.spans.values().all(|span| match span.content {
            Content::Buffered(_) => true,
            Content::InFlight { .. } => false,
            Content::Placed { commit, .. } => commit != 0,
        })
    }

    /// Returns the start of the first span.
    pub(crate) fn start(&self) -> u64 {
        self.spans.first_key_value().map_or(0, |(start, _)| *start)
    }

    /// Returns the end of the last span.
    pub(crate) fn end(&self) -> u64 {
        self.spans.last_key_value().map_or(0, |(start, span)| start + span.length)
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
        self.put(offset, Span { length, content: Content::Buffered(data), held: length });
        replaced
    }

    /// Removes all spans. Returns how many bytes were buffered.
    pub(crate) fn clear(&mut self) -> u64 {
        self.spans.clear();
        self.bytes = 0;
        std::mem::take(&mut self.buffered)
    }

    /// Turns all buffered spans into appends of at most `most` bytes each, which are then in flight.
    pub(crate) fn start_appends(&mut self, most: usize) -> Vec<PendingAppend> {
        let mut jobs = Vec::new();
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
            let data = joined(parts, total);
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
            jobs.push(PendingAppend { id, data, ranges });
        }
        jobs
    }

    /// Returns the number of the next append.
    pub(crate) fn next_job(&self) -> u64 {
        self.next_job
    }

    /// Records that the append `job` was written to `places`.
    pub(crate) fn placed(&mut self, job: u64, ranges: &[(u64, u64)], places: &[ChunkRange]) {
        for (start, span) in self.remove_job(job, ranges) {
            let Content::InFlight { at, .. } = span.content else { continue };
            let mut done = 0;
            for (from, place) in starts(places) {
                let (low, high) = (from.max(at), (from + place.length).min(at + span.length));
                if low >= high {
                    continue;
                }
                let content = Content::Placed {
                    chunk: place.chunk,
                    offset: place.offset + (low - from),
                    commit: 0,
                    hold: place.hold.clone(),
                };
                self.put(start + done, Span { length: high - low, content, held: 0 });
                done += high - low;
            }
        }
    }

    /// Removes the spans of the append `job`, which has failed: its bytes are lost.
    pub(crate) fn failed(&mut self, job: u64, ranges: &[(u64, u64)]) {
        self.remove_job(job, ranges);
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

    /// Starts a commit of the placed spans before `until`. Returns its number, and their merged extents, at most `most`.
    pub(crate) fn start_commit(&mut self, most: usize, until: u64) -> (u64, Vec<fs::Extent>) {
        let number = self.last_commit + 1;
        let mut extents: Vec<fs::Extent> = Vec::new();
        for (&start, span) in self.spans.range_mut(..until) {
            let Content::Placed { chunk, offset, commit: commit @ 0, hold } = &mut span.content else {
                continue;
            };
            let follows = extents.last().is_some_and(|last| {
                last.chunk == *chunk
                    && last.chunk_offset + last.length == *offset
                    && last.file_offset + last.length == start
            });
            let full = extents.len() >= most;
            match extents.last_mut() {
                Some(last) if follows => last.length += span.length,
                _ if full => break,
                _ => extents.push(fs::Extent {
                    file_offset: start,
                    chunk: *chunk,
                    chunk_offset: *offset,
                    length: span.length,
                }),
            }
            *commit = number;
            self.named.entry((number, *chunk)).or_insert_with(|| hold.clone());
        }
        if !extents.is_empty() {
            self.last_commit = number;
            self.commits.insert(number);
        }
        (number, extents)
    }

    /// Ends a commit. `done`: its spans are removed, except where they were overwritten since. Otherwise they
    /// stay for another attempt.
    pub(crate) fn end_commit(&mut self, number: u64, done: bool) {
        self.commits.remove(&number);
        if done {
            // Commits are applied in order, so no earlier one can follow.
            self.named = self.named.split_off(&(number + 1, 0));
        }
        let mut gone = 0;
        self.spans.retain(|_, span| match &mut span.content {
            Content::Placed { commit, .. } if *commit == number => {
                *commit = 0;
                if done {
                    gone += span.length;
                }
                !done
            }
            _ => true,
        });
        self.bytes -= gone;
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
        let first = self.spans.range(..start).next_back().map(|(&from, _)| from);
        let touched: Vec<u64> =
            first.into_iter().chain(self.spans.range(start..end).map(|(&from, _)| from)).collect();
        for from in touched {
            let Some(length) = self.spans.get(&from).map(|span| span.length) else { continue };
            let until = from + length;
            if until <= start {
                continue;
            }
            let Some(span) = self.take(from) else { continue };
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
            Content::Placed { chunk, offset, commit, hold } => {
                let (chunk, offset, hold) = (*chunk, offset + from, hold.clone());
                Content::Placed { chunk, offset, commit: *commit, hold }
            }
        }
    }
}

impl Span {
    fn part(&self, from: u64, length: u64) -> Span {
        match self.content.part(from, length) {
            // The rest of a large write must not keep all of it in memory.
            Content::Buffered(data) if length * 2 < self.held => {
                Span { length, content: Content::Buffered(Bytes::copy_from_slice(&data)), held: length }
            }
            content => Span { length, content, held: self.held },
        }
    }
}

/// Returns each range with its offset in the append.
fn starts(places: &[ChunkRange]) -> impl Iterator<Item = (u64, &ChunkRange)> {
    places.iter().scan(0, |at, place| {
        let from = *at;
        *at += place.length;
        Some((from, place))
    })
}

fn joined(mut parts: Vec<Bytes>, total: usize) -> Bytes {
    if parts.len() == 1 {
        return parts.swap_remove(0);
    }
    let mut data = BytesMut::with_capacity(total);
    parts.iter().for_each(|part| data.extend_from_slice(part));
    data.freeze()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    const SIZE: u64 = 400;

    #[derive(Clone, Debug)]
    enum Step {
        Write(u64, u64),
        StartAppends(usize),
        FinishAppend(usize, u64),
        StartCommit(usize),
        EndCommit(bool),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            4 => (0..SIZE - 60, 1..60u64).prop_map(|(at, length)| Step::Write(at, length)),
            1 => (1..80usize).prop_map(Step::StartAppends),
            2 => (0..8usize, 1..200u64).prop_map(|(which, cut)| Step::FinishAppend(which, cut)),
            1 => (1..6usize).prop_map(Step::StartCommit),
            1 => any::<bool>().prop_map(Step::EndCommit),
        ];
        prop::collection::vec(step, 1..80)
    }

    /// A file, its chunk store, and the overlay between them.
    #[derive(Default)]
    struct TestFile {
        overlay: Overlay,
        chunks: BTreeMap<u64, Vec<u8>>,
        committed: Vec<u8>,
        model: Vec<u8>,
        in_flight: Vec<PendingAppend>,
        committing: VecDeque<(u64, Vec<fs::Extent>)>,
        stamp: u8,
    }

    impl TestFile {
        fn new() -> TestFile {
            TestFile {
                committed: vec![0; SIZE as usize],
                model: vec![0; SIZE as usize],
                ..TestFile::default()
            }
        }

        fn step(&mut self, step: Step) {
            match step {
                Step::Write(at, length) => {
                    self.stamp = self.stamp.wrapping_add(1).max(1);
                    let data = vec![self.stamp; length as usize];
                    self.model[at as usize..(at + length) as usize].copy_from_slice(&data);
                    self.overlay.write(at, data.into());
                }
                Step::StartAppends(most) => self.in_flight.extend(self.overlay.start_appends(most)),
                Step::FinishAppend(which, cut) if !self.in_flight.is_empty() => {
                    let job = self.in_flight.remove(which % self.in_flight.len());
                    self.finish_append(job, cut);
                }
                Step::FinishAppend(..) => {}
                Step::StartCommit(most) => {
                    let commit = self.overlay.start_commit(most, u64::MAX);
                    self.committing.extend((!commit.1.is_empty()).then_some(commit));
                }
                Step::EndCommit(done) => self.end_commit(done),
            }
        }

        /// Writes an append to one chunk, or splits it over two.
        fn finish_append(&mut self, job: PendingAppend, cut: u64) {
            let cut = (cut as usize).min(job.data.len());
            let mut places = Vec::new();
            for part in [job.data.slice(..cut), job.data.slice(cut..)] {
                if part.is_empty() {
                    continue;
                }
                let chunk = self.chunks.len() as u64 % 3 + if places.is_empty() { 0 } else { 3 };
                let bytes = self.chunks.entry(chunk).or_default();
                let (offset, length) = (bytes.len() as u64, part.len() as u64);
                places.push(ChunkRange { chunk, offset, length, hold: None });
                bytes.extend_from_slice(&part);
            }
            self.overlay.placed(job.id, &job.ranges, &places);
        }

        fn end_commit(&mut self, done: bool) {
            let Some((number, extents)) = self.committing.pop_front() else { return };
            if done {
                for extent in extents {
                    let from = extent.chunk_offset as usize;
                    let bytes = &self.chunks[&extent.chunk][from..from + extent.length as usize];
                    let at = extent.file_offset as usize;
                    self.committed[at..at + bytes.len()].copy_from_slice(bytes);
                }
            }
            self.overlay.end_commit(number, done);
        }

        fn read(&self) -> Vec<u8> {
            let mut seen = Vec::new();
            for segment in self.overlay.view(0, SIZE) {
                assert_eq!(segment.offset, seen.len() as u64);
                match segment.content {
                    None => {
                        let from = segment.offset as usize;
                        seen.extend_from_slice(&self.committed[from..from + segment.length as usize]);
                    }
                    Some(Content::Buffered(data) | Content::InFlight { data, .. }) => {
                        assert_eq!(data.len() as u64, segment.length);
                        seen.extend_from_slice(&data);
                    }
                    Some(Content::Placed { chunk, offset, .. }) => {
                        let from = offset as usize;
                        seen.extend_from_slice(&self.chunks[&chunk][from..from + segment.length as usize]);
                    }
                }
            }
            seen
        }
    }

    proptest! {
        #[test]
        fn a_reader_always_sees_the_last_write(steps in steps()) {
            let mut file = TestFile::new();
            for step in steps {
                file.step(step);
                prop_assert_eq!(file.read(), file.model.clone());
                let bytes: u64 = file.overlay.spans.values().map(|span| span.length).sum();
                prop_assert_eq!(bytes, file.overlay.bytes());
            }
            // In the end, all appends are acknowledged and committed.
            while !file.committing.is_empty() {
                file.step(Step::EndCommit(false));
            }
            file.step(Step::StartAppends(64));
            while !file.in_flight.is_empty() {
                file.step(Step::FinishAppend(0, 7));
            }
            while !file.overlay.is_empty() {
                file.step(Step::StartCommit(3));
                file.step(Step::EndCommit(true));
            }
            prop_assert_eq!(&file.committed, &file.model);
            prop_assert_eq!((file.overlay.bytes(), file.overlay.buffered()), (0, 0));
            prop_assert!(!file.overlay.is_committing() && file.overlay.named.is_empty());
        }
    }

    #[test]
    fn the_rest_of_a_large_write_does_not_keep_it_in_memory() {
        let mut overlay = Overlay::default();
        for i in 0..1000 {
            overlay.write(i, vec![i as u8; 10_000].into());
        }
        let held: u64 = overlay.spans.values().map(|span| span.held).sum();
        assert_eq!(overlay.buffered(), 10_999);
        assert!(held <= 2 * overlay.buffered(), "{held} bytes are held");
        let buffered = |span: &Span| matches!(&span.content, Content::Buffered(data) if data[0] == 7);
        assert!(overlay.spans.get(&7).is_some_and(buffered));
    }

    #[test]
    fn a_sequential_writer_commits_one_extent() {
        let mut overlay = Overlay::default();
        for i in 0..16 {
            overlay.write(i * 100, vec![1; 100].into());
        }
        let mut offset = 5000;
        for job in overlay.start_appends(400) {
            let place = ChunkRange { chunk: 9, offset, length: job.data.len() as u64, hold: None };
            offset += place.length;
            overlay.placed(job.id, &job.ranges, &[place]);
        }
        let (_, extents) = overlay.start_commit(100, u64::MAX);
        assert_eq!(extents, vec![fs::Extent { file_offset: 0, chunk: 9, chunk_offset: 5000, length: 1600 }]);
    }
}
