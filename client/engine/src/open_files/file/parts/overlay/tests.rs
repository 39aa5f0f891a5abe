//! Random writes, closes and commits against a vector.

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
    Truncate,
    Close,
    ApplyClosed,
    Withdraw,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (0..SIZE - 60, 1..60u64).prop_map(|(at, length)| Step::Write(at, length)),
        1 => (1..80usize).prop_map(Step::StartAppends),
        2 => (0..8usize, 1..200u64).prop_map(|(which, cut)| Step::FinishAppend(which, cut)),
        1 => (1..6usize).prop_map(Step::StartCommit),
        1 => any::<bool>().prop_map(Step::EndCommit),
        3 => prop::sample::select(vec![Step::Truncate, Step::Close, Step::Close, Step::ApplyClosed, Step::ApplyClosed, Step::Withdraw]),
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
    committing: VecDeque<(u64, Vec<fs::Extent>, bool)>,
    /// The places of closes, each with the content at that time.
    closed: VecDeque<(u64, Vec<u8>)>,
    places: u64,
    stamp: u8,
}

impl TestFile {
    fn new() -> TestFile {
        TestFile { committed: vec![0; SIZE as usize], model: vec![0; SIZE as usize], ..TestFile::default() }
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
            // One kind of commit waits for the other.
            Step::StartCommit(most)
                if self.closed.is_empty() && !self.committing.iter().any(|commit| commit.2) =>
            {
                let commit = self.overlay.start_commit(most, u64::MAX, u64::MAX);
                self.committing.extend(
                    commit.map(|(number, extents)| (number, extents, self.overlay.truncates(number))),
                );
            }
            Step::Close if self.committing.is_empty() && self.overlay.needs_commit() => {
                self.places += 1;
                self.overlay.close(self.places, Default::default(), None);
                self.closed.push_back((self.places, self.model.clone()));
            }
            Step::StartCommit(_) | Step::Close => {}
            Step::ApplyClosed => {
                let place = self.closed.front().map_or(0, |(place, _)| *place);
                if self.overlay.closed_extents(place).is_some() {
                    let closed = self.overlay.take_closed(place).unwrap();
                    self.committing.push_back((closed.number, closed.extents, closed.truncates));
                    self.end_commit(true);
                    assert_eq!(self.committed, self.closed.pop_front().unwrap().1);
                }
            }
            Step::Withdraw => {
                self.overlay.withdraw_all();
                self.closed.clear();
            }
            Step::Truncate => {
                self.overlay.truncate();
                self.model.fill(0);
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
        let Some((number, extents, truncates)) = self.committing.pop_front() else { return };
        if done {
            if truncates {
                self.committed.fill(0);
            }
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
                None if self.overlay.is_truncated() => seen.resize(seen.len() + segment.length as usize, 0),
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
        file.step(Step::Withdraw);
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
    let (_, extents) = overlay.start_commit(100, u64::MAX, u64::MAX).unwrap();
    assert_eq!(extents, vec![fs::Extent { file_offset: 0, chunk: 9, chunk_offset: 5000, length: 1600 }]);
}
