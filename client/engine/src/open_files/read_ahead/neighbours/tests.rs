//! Counts the round trips and bytes of orders of reading.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::*;

const KIB: u64 = 1 << 10;
const CHUNK_BYTES: u64 = 64 << 20;

/// A reader, and what it has asked of the datanodes.
struct Model {
    neighbours: Neighbours,
    readable_end: Option<u64>,
    trips: usize,
    requests: Vec<ChunkSpan>,
}

/// Returns files that two lanes have written in turn.
fn files(count: u64, length: u64) -> Vec<ChunkSpan> {
    let in_chunk = CHUNK_BYTES / length;
    let file =
        |n: u64| ChunkSpan { chunk: n / 2 / in_chunk * 2 + n % 2, offset: n / 2 % in_chunk * length, length };
    (0..count).map(file).collect()
}

fn shuffled(mut files: Vec<ChunkSpan>) -> Vec<ChunkSpan> {
    files.shuffle(&mut StdRng::seed_from_u64(1));
    files
}

impl Model {
    fn new(readable_end: Option<u64>) -> Model {
        Model { neighbours: Neighbours::default(), readable_end, trips: 0, requests: Vec::new() }
    }

    fn list(&mut self, files: &[ChunkSpan]) {
        for &ChunkSpan { chunk, offset, length } in files {
            self.neighbours.add(&[Extent { file_offset: 0, chunk, chunk_offset: offset, length }]);
        }
    }

    fn read(&mut self, spans: &[ChunkSpan]) {
        for &span in spans {
            let fetches = self.neighbours.plan(
                span,
                Readable { end: self.readable_end, ..Readable::default() },
                Instant::now(),
            );
            let before = self.requests.len();
            match fetches.first() {
                Some(own) => assert!(contains(own.span, span), "{span:?} is not in {:?}", own.span),
                None => self.requests.push(span),
            }
            self.requests.extend(fetches.iter().filter(|it| it.bytes.set(None).is_ok()).map(|it| it.span));
            self.trips += usize::from(self.requests.len() > before);
            assert!(self.requests[before..].iter().all(|request| request.length <= MAX_PAYLOAD as u64));
            assert!(self.neighbours.kept_bytes <= MAX_KEPT_BYTES);
        }
    }

    fn bytes(&self) -> u64 {
        self.requests.iter().map(|request| request.length).sum()
    }
}

fn contains(outer: ChunkSpan, inner: ChunkSpan) -> bool {
    outer.chunk == inner.chunk
        && outer.offset <= inner.offset
        && inner.offset + inner.length <= outer.offset + outer.length
}

#[test]
fn files_that_are_read_in_order_share_round_trips_and_are_fetched_once() {
    for (length, most_trips) in [(4 * KIB, 12), (100 * KIB, 130)] {
        let (mut model, files) = (Model::new(None), files(4000, length));
        model.list(&files);
        model.read(&files);
        assert!(model.trips <= most_trips, "{} round trips", model.trips);
        assert_eq!(model.bytes(), 4000 * length);
    }
}

#[test]
fn a_directory_is_fetched_at_once_in_whatever_order_it_was_written() {
    let (mut model, files) = (Model::new(None), shuffled(files(200, 4 * KIB)));
    model.list(&files);
    model.read(&files);
    assert_eq!((model.trips, model.bytes()), (2, 200 * 4 * KIB));
}

#[test]
fn a_client_that_may_read_all_fetches_the_next_directories_before_they_are_listed() {
    let (mut model, files) = (Model::new(Some(8000 * KIB)), files(4000, 4 * KIB));
    for directory in files.chunks(10) {
        model.list(directory);
        model.read(directory);
    }
    assert!(model.trips <= 20, "{} round trips", model.trips);
    assert!(model.bytes() <= 4020 * 4 * KIB, "a request may end within a file, and nothing else comes twice");
    assert!(model.requests.iter().all(|request| request.offset + request.length <= 8000 * KIB));
}

#[test]
fn any_other_client_fetches_no_byte_that_was_not_listed() {
    let (mut model, mut files) = (Model::new(None), shuffled(files(1000, KIB)));
    let secret = files.split_off(800);
    model.list(&files);
    model.read(&files);
    assert!(model.trips < 400, "{} round trips", model.trips);
    assert!(!secret.iter().any(|file| model.requests.iter().any(|request| contains(*request, *file))));
}

#[test]
fn wrong_guesses_cost_a_part_of_the_bytes_and_right_ones_open_the_window_again() {
    let (mut model, files) = (Model::new(Some(CHUNK_BYTES)), files(60_000, 64 * KIB));
    model.list(&files);
    model.read(&shuffled(files[..50_000].to_vec())[..5000]);
    assert!(model.bytes() < 5000 * 64 * KIB * 4 / 3, "{} bytes", model.bytes());
    model.trips = 0;
    model.read(&files[50_000..54_000]);
    assert!(model.trips < 120, "{} round trips", model.trips);
}

#[test]
fn reading_the_heads_of_files_does_not_fetch_all_of_them() {
    let (mut model, files) = (Model::new(Some(CHUNK_BYTES)), files(2000, 400 * KIB));
    model.list(&files);
    model.read(&Vec::from_iter(files.iter().map(|file| ChunkSpan { length: 4 * KIB, ..*file })));
    assert!(model.bytes() <= 2 * 2000 * 4 * KIB + FIRST_CREDIT, "{} bytes", model.bytes());
}

#[test]
fn large_files_unlisted_ones_and_second_reads_are_read_as_they_are() {
    let (mut model, small) = (Model::new(Some(CHUNK_BYTES)), files(10, KIB));
    let large = ChunkSpan { chunk: 0, offset: 5 * KIB, length: MAX_EXTENT_BYTES + 1 };
    model.list(&small);
    model.list(&[large]);
    model.read(&small);
    model.requests.clear();
    let reads = [ChunkSpan { length: KIB, ..large }, ChunkSpan { chunk: 9, ..small[0] }, small[2]];
    model.read(&reads);
    assert_eq!(model.requests, reads);
}

#[test]
fn bytes_are_dropped_after_a_while() {
    let (mut model, files) = (Model::new(None), files(10, KIB));
    model.list(&files);
    model.read(&files[..1]);
    assert_eq!(model.neighbours.kept_bytes, 5 * KIB);
    model.neighbours.evict(Instant::now() + KEEP_FOR);
    assert!(model.neighbours.kept_bytes == 0 && model.neighbours.fetches.is_empty());
}
