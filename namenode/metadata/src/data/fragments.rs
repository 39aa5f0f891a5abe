//! Finds the ranges of files that are worth defragmenting in file order.
//!
//! A *fragment* is a range of a file whose bytes follow each other in one chunk: one extent, or several that a snapshot
//! keeps apart. Where two fragments meet, there is a *seam*, which costs a reader a request. A defragmentation has to remove a seam
//! for each so many bytes that it copies, and makes none. `docs/internals/decisions/0039-defragmentation.md` says why.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkPiece, ChunkState, Extent};
use cairn_proto::store::{Chunk, Inode, Meta, Tier};

use crate::data::extents::{self, end_of};
use crate::data::sharers::Sharers;
use crate::data::tiers::{self, Demand};
use crate::store::{StoreError, Table, View};
use crate::{key, records, time};

/// Bytes that may be copied to remove one seam: of a file that is left alone, and of one that keeps changing.
const BYTES_PER_SEAM: (u64, u64) = (512 << 10, 32 << 10);
/// A fragment with so many times these bytes is long enough, and stays where it is.
const LONG_FACTOR: u64 = 4;
/// Number of seams that are worth a new chunk.
const MIN_SEAMS: u64 = 16;
/// Maximum number of extents that are read for one defragmentation.
const MAX_EXTENTS: usize = 16_384;
/// Maximum number of chunks that one defragmentation reads from: its order has their addresses.
const MAX_SOURCES: usize = 1024;
/// Number of records after which a step does not go on to another file.
const RECORDS_PER_STEP: usize = if cfg!(test) { 64 } else { 8192 };
/// Number of consecutive records that cost as much to read as a single one elsewhere.
const LOOKUP: usize = 4;

/// A place in the search, which goes through the files in the order of their numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// The file.
    pub inode: u64,
    /// The offset in it.
    pub offset: u64,
}

/// Fragments of one file that are to be gathered into one chunk.
#[derive(Debug, Clone, PartialEq)]
pub struct Defragmentation {
    /// The fragments, in the order of the file.
    pub pieces: Vec<ChunkPiece>,
    /// The chunks that they lie in. All are sealed, and have the file's policy.
    pub sources: BTreeMap<u64, Chunk>,
}

/// The result of a step of the search.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// What is worth defragmenting.
    pub found: Option<Defragmentation>,
    /// Where the next step begins; `None`: no file is left.
    pub next: Option<Position>,
    /// Cost of the step, in consecutive records.
    pub records: usize,
}

/// Searches a bounded number of extents from a position on, up to the first defragmentation. A file that has not changed after
/// `quiet_since_ns` is worth more copying than one that has.
pub fn search(view: &dyn View, from: Position, quiet_since_ns: i64) -> Result<Step, StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let mut step = Step { next: Some(from), ..Step::default() };
    while let Some(at) = step.next.filter(|_| step.found.is_none() && step.records < RECORDS_PER_STEP) {
        step.next = None;
        // Files with a few extents have them in the inode, and cost nothing here.
        view.scan(Table::Extent, &key::one(at.inode), &[], &mut |first, _| {
            step.next = key::number(first, 0).map(|inode| Position { inode, offset: 0 });
            ControlFlow::Break(())
        })?;
        let Some(Position { inode: id, .. }) = step.next else { break };
        step.next = id.checked_add(1).map(|inode| Position { inode, offset: 0 });
        step.records += 3 * LOOKUP;
        // A backlog is about to free extents, or to change the policy of their chunks.
        if let Some(inode) = records::inode(view, id)?.filter(|inode| inode.backlog.is_none()) {
            let rule = Rule::of(&meta, inode.ctime_ns <= quiet_since_ns);
            examine(view, (id, &inode), if id == at.inode { at.offset } else { 0 }, rule, &mut step)?;
        }
    }
    Ok(step)
}

/// What is worth defragmenting in a file.
#[derive(Debug, Clone, Copy)]
struct Rule {
    chunk_size: u64,
    bytes_per_seam: u64,
    min_seams: u64,
    /// Whether fragments that snapshots or clones share may move.
    moves_shared: bool,
    date_ns: i64,
}

impl Rule {
    /// In a cluster with small chunks, the limits are so low that a chunk can meet them.
    fn of(meta: &Meta, is_quiet: bool) -> Rule {
        let chunk_size = meta.chunk_size;
        let bytes_per_seam = if is_quiet { BYTES_PER_SEAM.0 } else { BYTES_PER_SEAM.1 };
        Rule {
            chunk_size,
            bytes_per_seam: bytes_per_seam.min(chunk_size / (2 * LONG_FACTOR)),
            // At least three: each end of a page may lie inside a fragment, and become a seam.
            min_seams: (chunk_size / BYTES_PER_SEAM.0).clamp(3, MIN_SEAMS),
            moves_shared: meta.kept_refs_indexed,
            date_ns: time::date(meta),
        }
    }

    /// Returns the rows of short fragments, without a hole or another fragment between them, that have enough seams.
    fn select(self, mut fragments: Vec<Extent>) -> Vec<Extent> {
        fragments.retain(|fragment| fragment.length < self.bytes_per_seam * LONG_FACTOR);
        let (mut selected, mut all_seams) = (Vec::new(), 0);
        for row in fragments.chunk_by(|before, after| end_of(before) == after.file_offset) {
            let seams = row.len() as u64 - 1;
            if row.iter().map(|fragment| fragment.length).sum::<u64>() <= seams * self.bytes_per_seam {
                selected.extend_from_slice(row);
                all_seams += seams;
            }
        }
        if all_seams < self.min_seams { Vec::new() } else { selected }
    }
}

/// Examines a page of a file's extents. If it does not reach the end of the file, the step goes on behind it.
fn examine(
    view: &dyn View,
    (id, inode): (u64, &Inode),
    from: u64,
    rule: Rule,
    step: &mut Step,
) -> Result<(), StoreError> {
    let mut page = extents::touching(view, id, inode, (from, u64::MAX), MAX_EXTENTS + 1)?;
    step.records += page.len();
    let mut rest = page.get(MAX_EXTENTS).map(|left_out| left_out.file_offset);
    page.truncate(MAX_EXTENTS);
    page.dedup_by(|after, before| before.absorb(after));
    let (mut chunks, mut movable, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
    let tier = Demand::of(inode, rule.date_ns).tier;
    let mut sharers = Sharers::default();
    for fragment in rule.select(page) {
        let is_one_too_many = chunks.len() == MAX_SOURCES && !chunks.contains_key(&fragment.chunk);
        if is_one_too_many || bytes + fragment.length > rule.chunk_size {
            rest = Some(fragment.file_offset);
            break;
        }
        let chunk = match chunks.entry(fragment.chunk) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                step.records += LOOKUP;
                unknown.insert(records::chunk(view, fragment.chunk)?.filter(|chunk| may_leave(chunk, tier)))
            }
        };
        if let Some(chunk) = chunk {
            step.records += 1;
            let is_alone =
                chunk.kept_bytes == 0 && chunk.live_bytes <= chunk.length && !is_shared(view, id, &fragment)?;
            if is_alone || (rule.moves_shared && sharers.follow(view, id, &fragment)?) {
                bytes += fragment.length;
                movable.push(fragment);
            }
        }
    }
    step.records += sharers.records;
    if let Some(offset) = rest {
        step.next = Some(Position { inode: id, offset });
    }
    let (mut defragmentation, mut new_offset) =
        (Defragmentation { pieces: Vec::new(), sources: BTreeMap::new() }, 0);
    for Extent { chunk, chunk_offset, length, .. } in rule.select(movable) {
        defragmentation.pieces.push(ChunkPiece { chunk, offset: chunk_offset, length, new_offset });
        defragmentation.sources.extend(chunks.remove(&chunk).flatten().map(|record| (chunk, record)));
        new_offset += length;
    }
    step.found = (new_offset > 0).then_some(defragmentation);
    Ok(())
}

/// Whether bytes of a file in this tier may be taken out of a chunk.
fn may_leave(chunk: &Chunk, tier: Tier) -> bool {
    // Without a digest, its replicas may not be sealed, or not be synced to disk.
    let is_final = chunk.state() == ChunkState::Sealed && !chunk.blake3.is_empty() && !chunk.unsettled;
    // Otherwise the new chunk could get a policy that none of its bytes needs.
    is_final && tiers::of_chunk(chunk) == tier
}

/// Whether an extent of a clone begins in a fragment. A swap would move it, too, and might cut it.
fn is_shared(view: &dyn View, id: u64, fragment: &Extent) -> Result<bool, StoreError> {
    let [start, end] = [0, fragment.length].map(|at| key::two(fragment.chunk, fragment.chunk_offset + at));
    let mut is_shared = false;
    view.scan(Table::ChunkRef, &start, &end, &mut |at, _| {
        let number = |index| key::number(at, index).unwrap_or(0);
        is_shared =
            (number(2), number(3)) != (id, fragment.file_offset + (number(1) - fragment.chunk_offset));
        if is_shared { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(is_shared)
}
