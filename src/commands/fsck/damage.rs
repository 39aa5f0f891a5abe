//! Classifies damaged chunks and sums up a check. No I/O.

use std::collections::BTreeMap;

use cairn_engine::fs::{ChunkInfo, ChunkState, Extent, Liveness};
use cairn_engine::{FileType, Metadata};
use cairn_proto::redundancy::Redundancy;

/// State of a chunk that files refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// As many good replicas as wanted.
    Fine,
    /// More than wanted.
    Over,
    /// Enough only as far as the leader knows: a datanode that it depends on is silent.
    Unconfirmed,
    /// Fewer than wanted, or its stripe survives too few failures.
    Under,
    /// No replica on a datanode that is not dead, and too few other parts of its stripe.
    Missing,
    /// All replicas on datanodes that are not dead are damaged.
    Corrupt,
    /// The chunk does not exist.
    Unknown,
}

impl State {
    /// Whether bytes of the chunk cannot be read.
    pub fn is_lost(self) -> bool {
        self >= State::Missing
    }

    /// Name in capitals, as printed before a chunk that damages a file.
    pub fn word(self) -> &'static str {
        match self {
            State::Fine => "OK",
            State::Over => "OVER-REPLICATED",
            State::Unconfirmed => "UNCONFIRMED",
            State::Under => "UNDER-REPLICATED",
            State::Missing => "MISSING",
            State::Corrupt => "CORRUPT",
            State::Unknown => "UNKNOWN",
        }
    }
}

/// Number of replicas that can be read, as far as is known.
pub fn good(chunk: &ChunkInfo) -> usize {
    chunk.replicas.iter().filter(|replica| !replica.bad && replica.liveness() != Liveness::Dead).count()
}

/// Number of replicas known to be damaged, on datanodes that are not dead.
pub fn bad(chunk: &ChunkInfo) -> usize {
    chunk.replicas.iter().filter(|replica| replica.bad && replica.liveness() != Liveness::Dead).count()
}

/// Classifies a chunk that files refer to.
pub fn classify(chunk: &ChunkInfo) -> State {
    let Redundancy { survives, is_enough } = Redundancy::of_chunk(chunk);
    // Further replicas of a coded chunk make up for lost parts of its stripe.
    let is_needed =
        chunk.state() == ChunkState::Open || chunk.others.iter().any(|part| part.holders.is_empty());
    match survives {
        _ if chunk.is_removed => State::Fine,
        None if bad(chunk) == 0 => State::Missing,
        None => State::Corrupt,
        _ if !is_enough => State::Under,
        _ if good(chunk) > chunk.replication.max(1) as usize && !is_needed => State::Over,
        _ => State::Fine,
    }
}

/// Maximum number of ranges listed for one file and chunk.
const MAX_RANGES: usize = 100;

/// Ranges of a file that lie in a lost chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRanges {
    pub chunk: u64,
    pub state: State,
    /// `[from, to)` in the file, in order, adjacent ones merged.
    pub ranges: Vec<(u64, u64)>,
    /// Bytes in all ranges, including those not listed.
    pub bytes: u64,
}

/// The lost chunks of one file, collected page by page.
#[derive(Debug, Default)]
pub struct FileDamage(BTreeMap<u64, DamagedRanges>);

impl FileDamage {
    /// Adds an extent that lies in a lost chunk.
    pub fn add(&mut self, extent: &Extent, state: State) {
        let (from, to) = (extent.file_offset, extent.file_offset.saturating_add(extent.length));
        let fresh = DamagedRanges { chunk: extent.chunk, state, ranges: Vec::new(), bytes: 0 };
        let damaged = self.0.entry(extent.chunk).or_insert(fresh);
        damaged.bytes += extent.length;
        if let Some(last) = damaged.ranges.last_mut().filter(|last| last.1 == from) {
            last.1 = to;
        } else if damaged.ranges.len() < MAX_RANGES {
            damaged.ranges.push((from, to));
        }
    }

    /// Returns the damaged ranges in the order of chunks.
    pub fn into_all(self) -> impl Iterator<Item = DamagedRanges> {
        self.0.into_values()
    }
}

/// Number of chunk ids in a page of [`Seen`].
const PAGE: u64 = 4096;

/// Set of the chunks already counted: a bit for each, as many files share one.
#[derive(Debug, Default)]
pub struct Seen(BTreeMap<u64, Box<[u64; PAGE as usize / 64]>>);

impl Seen {
    /// Adds a chunk; returns true the first time.
    pub fn insert(&mut self, chunk: u64) -> bool {
        let page = self.0.entry(chunk / PAGE).or_insert_with(|| Box::new([0; PAGE as usize / 64]));
        let (word, bit) = ((chunk % PAGE / 64) as usize, 1 << (chunk % 64));
        let is_new = page[word] & bit == 0;
        page[word] |= bit;
        is_new
    }
}

/// Totals of a check.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub size: u64,
    pub directories: u64,
    pub files: u64,
    pub symlinks: u64,
    pub others: u64,
    pub chunks: u64,
    pub chunk_bytes: u64,
    pub open_chunks: u64,
    pub replicas: u64,
    pub minimally: u64,
    pub under: u64,
    pub over: u64,
    pub misplaced: u64,
    pub missing: u64,
    pub corrupt: u64,
    pub bad_replicas: u64,
    pub damaged_files: u64,
    pub unreadable: u64,
}

impl Tally {
    /// Counts an entry of the tree.
    pub fn entry(&mut self, attr: &Metadata) {
        match attr.file_type {
            FileType::File => (self.files, self.size) = (self.files + 1, self.size.saturating_add(attr.size)),
            FileType::Directory => self.directories += 1,
            FileType::Symlink => self.symlinks += 1,
            _ => self.others += 1,
        }
    }

    /// Counts a chunk that was not counted before.
    pub fn chunk(&mut self, chunk: &ChunkInfo) {
        self.chunks += 1;
        self.chunk_bytes = self.chunk_bytes.saturating_add(chunk.length);
        self.open_chunks += u64::from(chunk.state() == ChunkState::Open);
        self.replicas += good(chunk) as u64;
        self.bad_replicas += bad(chunk) as u64;
        self.minimally += u64::from(!classify(chunk).is_lost());
        match classify(chunk) {
            State::Fine | State::Unconfirmed => {}
            State::Over => self.over += 1,
            State::Under => self.under += 1,
            State::Missing => self.missing += 1,
            State::Corrupt => self.corrupt += 1,
            State::Unknown => {}
        }
    }
}

/// Result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckResult {
    Healthy,
    /// No bytes are known to be lost, but there are other problems.
    Degraded,
    /// Some bytes cannot be read.
    Corrupt,
}

impl CheckResult {
    /// Name in capitals.
    pub fn name(self) -> &'static str {
        match self {
            CheckResult::Healthy => "HEALTHY",
            CheckResult::Degraded => "DEGRADED",
            CheckResult::Corrupt => "CORRUPT",
        }
    }

    /// Exit code of `cairn fsck`.
    pub fn exit_code(self) -> u8 {
        self as u8
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::{PlacedPart, ReplicaInfo};

    use super::*;

    fn chunk(replicas: &[(Liveness, bool)]) -> ChunkInfo {
        let replicas = replicas.iter().zip(1..).map(|(&(liveness, bad), node)| ReplicaInfo {
            node,
            liveness: liveness.into(),
            bad,
            ..Default::default()
        });
        ChunkInfo {
            chunk: 1,
            state: ChunkState::Sealed.into(),
            replication: 3,
            replicas: replicas.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_chunk_is_as_good_as_its_good_replicas() {
        use Liveness::{Dead, Live, Suspect, Unknown};
        let state = |replicas: &[(Liveness, bool)]| classify(&chunk(replicas));
        assert_eq!(state(&[(Live, false), (Suspect, false), (Unknown, false)]), State::Fine);
        assert_eq!(state(&[(Live, false), (Live, true), (Live, false)]), State::Under);
        assert_eq!(state(&[(Live, false); 4]), State::Over);
        assert_eq!(state(&[(Dead, false), (Dead, false)]), State::Missing);
        assert_eq!(state(&[(Live, true), (Dead, false)]), State::Corrupt);
        assert_eq!(state(&[]), State::Missing);
        let open = ChunkInfo { state: ChunkState::Open.into(), ..chunk(&[(Live, false)]) };
        assert_eq!(classify(&open), State::Under);
        let lost = ChunkInfo { state: ChunkState::Open.into(), ..chunk(&[(Dead, false)]) };
        assert_eq!(classify(&lost), State::Missing);
    }

    #[test]
    fn a_coded_chunk_is_as_good_as_its_stripe() {
        let state = |own: Liveness, others: [&[u32]; 2]| {
            let others = others.map(|holders| PlacedPart { chunk: 0, holders: holders.to_vec() }).to_vec();
            classify(&ChunkInfo { replication: 1, coding: 0x201, others, ..chunk(&[(own, false)]) })
        };
        assert_eq!(state(Liveness::Live, [&[2], &[3]]), State::Fine);
        assert_eq!(state(Liveness::Live, [&[2], &[]]), State::Under, "its parity is lost");
        assert_eq!(state(Liveness::Dead, [&[2], &[3]]), State::Under, "it can be computed");
        assert_eq!(state(Liveness::Dead, [&[2], &[]]), State::Missing);
    }

    #[test]
    fn hurts_join_neighbours_and_keep_chunks_apart() {
        let extent = |file_offset, chunk, length| Extent { file_offset, chunk, chunk_offset: 0, length };
        let mut damage = FileDamage::default();
        damage.add(&extent(0, 7, 10), State::Missing);
        damage.add(&extent(10, 7, 5), State::Missing);
        damage.add(&extent(15, 8, 5), State::Unknown);
        damage.add(&extent(20, 7, 5), State::Missing);
        let all: Vec<DamagedRanges> = damage.into_all().collect();
        assert_eq!((all[0].ranges.as_slice(), all[0].bytes), ([(0, 15), (20, 25)].as_slice(), 20));
        assert_eq!((all[1].chunk, all[1].ranges.as_slice()), (8, [(15, 20)].as_slice()));
        let mut many = FileDamage::default();
        (0..1000).for_each(|n| many.add(&extent(n * 10, 7, 5), State::Missing));
        let all: Vec<DamagedRanges> = many.into_all().collect();
        assert_eq!((all[0].ranges.len(), all[0].bytes), (MAX_RANGES, 5000));
    }

    #[test]
    fn each_chunk_counts_once() {
        let mut seen = Seen::default();
        for id in [0, 1, 63, 64, 4095, 4096, u64::MAX] {
            assert!(seen.insert(id) && !seen.insert(id), "{id}");
        }
    }
}
