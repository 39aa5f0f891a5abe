//! Reads the records that a round asks for, in one view of the store and without the leader's lock.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_metadata::aging::{self, Split};
use cairn_metadata::fragments::{self, Position, Step};
use cairn_metadata::live_pieces;
use cairn_metadata::store::{Store, StoreError, Table, View};
use cairn_metadata::{kept_refs, key, records};
use cairn_proto::fs::{ChunkPiece, ChunkState};
use cairn_proto::store::{Chunk, Meta, Stripe};

use super::{Purpose, Slice, Source};
use crate::replication::now::date;

/// Maximum number of due chunks that a round reads. It exceeds a batch of reviews, so that chunks which must wait hold up no others.
const DUE_PER_ROUND: usize = 256;
/// Number of extents after which the survey measures no further chunk in a round.
const SURVEYED_EXTENTS: usize = 16_384;

/// Chunk records of one moment; `None`: the chunk does not exist. With a part of a stripe come all its other parts, so the
/// leader has to remember nothing about stripes that are in order.
#[derive(Debug, Clone, Default)]
pub struct Records(pub BTreeMap<u64, Option<Chunk>>);

impl Records {
    /// Returns a chunk that was read and exists.
    pub fn get(&self, id: u64) -> Option<&Chunk> {
        self.0.get(&id)?.as_ref()
    }

    /// Lists the parts of a stripe.
    pub fn parts<'a>(&'a self, stripe: &'a Stripe) -> impl Iterator<Item = (u64, &'a Chunk)> + Clone {
        stripe.chunks.iter().filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// Reads a chunk, with the other parts of its stripe. Returns the number of records that it needs.
    pub fn load(&mut self, view: &dyn View, id: u64) -> Result<usize, StoreError> {
        let parts = self
            .load_one(view, id)?
            .and_then(|chunk| chunk.stripe.as_ref())
            .map(|stripe| stripe.chunks.clone());
        for &part in parts.iter().flatten() {
            self.load_one(view, part)?;
        }
        Ok(parts.map_or(1, |parts| parts.len()))
    }

    fn load_one(&mut self, view: &dyn View, id: u64) -> Result<Option<&Chunk>, StoreError> {
        Ok(match self.0.entry(id) {
            Entry::Occupied(known) => known.into_mut().as_ref(),
            Entry::Vacant(unknown) => unknown.insert(records::chunk(view, id)?).as_ref(),
        })
    }
}

#[cfg(test)]
impl Records {
    pub fn one(id: u64, record: Option<&Chunk>) -> Records {
        Records([(id, record.cloned())].into())
    }
}

/// Records to read in a round.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// Chunks that are known to have changed.
    pub rechecks: Vec<u64>,
    pub slices: Vec<Slice>,
    /// Compaction runs, each with its chunks.
    pub pieces: Vec<(u64, Vec<u64>)>,
    /// Splits, each with its chunk.
    pub splits: Vec<(u64, u64)>,
    /// The log time at which chunks are to be due for a review; `None`: none are looked for.
    pub due_at_ns: Option<i64>,
    /// Where the search for fragmented files goes on, and the time since which a quiet file has not changed.
    pub search: Option<(Position, i64)>,
    /// Runs that form a stripe, each with its chunks and the coding that all their files must have.
    pub stripes: Vec<(u64, Vec<u64>, u32)>,
    /// Datanodes that the balancer takes chunks from, each with the chunk id to continue from and the number to read.
    pub move_sources: Vec<(u32, u64, usize)>,
}

/// Records that were read in a round.
#[derive(Debug, Default)]
pub struct Reading {
    /// The cluster's record, of the same moment as the others.
    pub meta: Meta,
    pub records: Records,
    /// Garbage among them whose writer's session has ended, with the session; 0: it had none.
    pub orphans: Vec<(u64, u64)>,
    /// What each scan has passed.
    pub ranges: Vec<(Purpose, ScannedRange)>,
    /// The chunks that the survey has passed, each with its referenced bytes.
    pub measured: Vec<(u64, u64)>,
    /// Compaction runs, and the pieces that each gathers.
    pub pieces: Vec<(u64, Vec<ChunkPiece>)>,
    /// Splits, and what each moves.
    pub splits: Vec<(u64, Option<Split>)>,
    /// Chunks that are due for a review.
    pub due: Vec<u64>,
    /// What the search for fragmented files has found.
    pub search: Option<Step>,
    pub stripes: Vec<StripeReading>,
    /// The chunks of each datanode that the balancer takes from.
    pub move_candidates: Vec<(u32, ScannedRange)>,
}

/// What was found about the chunks of a run that forms a stripe.
#[derive(Debug, Clone, Copy)]
pub struct StripeReading {
    pub run: u64,
    /// All files with bytes in them have the stripe's coding.
    pub files_agree: bool,
}

/// All chunks of some sources with ids in `[from, next)`; `next` 0 is the end.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ScannedRange {
    pub from: u64,
    pub next: u64,
    pub ids: Vec<u64>,
}

impl ScannedRange {
    /// Lists the chunks that exist.
    pub fn chunks<'a>(&'a self, records: &'a Records) -> impl Iterator<Item = (u64, &'a Chunk)> {
        self.ids.iter().filter_map(|id| Some((*id, records.get(*id)?)))
    }
}

/// Reads the requested records in one consistent view.
pub fn read(store: &dyn Store, request: &Request) -> Result<Reading, StoreError> {
    let mut read = Reading::default();
    store.read(&mut |view| {
        read = Reading { meta: records::meta(view)?.unwrap_or_default(), ..Reading::default() };
        for &chunk in &request.rechecks {
            read.records.load(view, chunk)?;
        }
        for Slice { purpose, from, limit, sources } in &request.slices {
            let mut range = read_range(view, sources, (*from, *limit), &mut read.records)?;
            if *purpose == Purpose::Survey {
                read.measured = measure(view, &mut range)?;
            }
            read.ranges.push((*purpose, range));
        }
        for (run, chunks) in &request.pieces {
            read.pieces.push((*run, live_pieces::pieces(view, chunks, read.meta.chunk_size)?));
        }
        for &(run, chunk) in &request.splits {
            read.splits.push((run, aging::split(view, chunk)?));
        }
        if let Some(now_ns) = request.due_at_ns {
            read.due = aging::due(view, date(&read.meta, now_ns), DUE_PER_ROUND)?;
        }
        if let Some((from, quiet_since_ns)) = request.search {
            read.search = Some(fragments::search(view, from, quiet_since_ns)?);
        }
        for (run, chunks, coding) in &request.stripes {
            let mut agree = true;
            for &chunk in chunks {
                read.records.load(view, chunk)?;
                agree &= match read.records.get(chunk).filter(|record| record.tiers.is_some()) {
                    // The inode of an aged file has the coding of its first tier.
                    Some(record) => record.coding == *coding,
                    None => has_only(view, chunk, *coding)?,
                };
            }
            read.stripes.push(StripeReading { run: *run, files_agree: agree });
        }
        for &(node, from, limit) in &request.move_sources {
            let range = read_range(view, &[Source::Node(node)], (from, limit), &mut read.records)?;
            read.move_candidates.push((node, range));
        }
        read.orphans = orphans(view, &read.records)?;
        Ok(())
    })?;
    Ok(read)
}

/// Reads the first chunks of all sources together from an id on, until that has taken `limit` records.
fn read_range(
    view: &dyn View,
    sources: &[Source],
    (from, limit): (u64, usize),
    read: &mut Records,
) -> Result<ScannedRange, StoreError> {
    let (limit, mut ids, mut next) = (limit.max(1), BTreeSet::new(), 0);
    for source in sources {
        let listed = |list| records::seconds_between(view, list, (from, next), limit);
        ids.extend(match source {
            Source::All => chunk_ids(view, from, limit)?,
            Source::Kept => kept_refs::chunks(view, from, limit)?,
            Source::List(list) => listed((Table::ChunkList, list.number()))?,
            Source::Node(node) => listed((Table::NodeChunk, u64::from(*node)))?,
            Source::Remembered(ids) => ids.clone(),
        });
        if let Some(after) = ids.iter().nth(limit - 1).map(|last: &u64| last.saturating_add(1)) {
            ids.split_off(&after);
            next = after;
        }
    }
    let (mut range, mut taken) = (ScannedRange { from, next, ids: Vec::new() }, 0);
    for id in ids {
        if taken >= limit {
            range.next = id;
            break;
        }
        taken += read.load(view, id)?;
        range.ids.push(id);
    }
    Ok(range)
}

/// Measures the chunks of a range, and ends it early if they have many extents.
fn measure(view: &dyn View, range: &mut ScannedRange) -> Result<Vec<(u64, u64)>, StoreError> {
    let (mut measured, mut read) = (Vec::new(), 0);
    for &id in &range.ids {
        if read >= SURVEYED_EXTENTS {
            range.next = id;
            break;
        }
        let (bytes, extents) = live_pieces::measure(view, id)?;
        measured.push((id, bytes));
        read += extents;
    }
    range.ids.truncate(measured.len());
    Ok(measured)
}

fn chunk_ids(view: &dyn View, from: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let mut ids = Vec::new();
    view.scan(Table::Chunk, &key::one(from), &[], &mut |at, _| {
        ids.extend(key::number(at, 0));
        if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(ids)
}

/// Returns garbage that can no longer be committed because its session is over: session ids are never reused.
fn orphans(view: &dyn View, read: &Records) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut is_over: BTreeMap<u64, bool> = BTreeMap::from([(0, true)]);
    let mut orphans = Vec::new();
    for (&id, chunk) in &read.0 {
        let is_garbage = |chunk: &&Chunk| chunk.state() == ChunkState::Sealed && records::is_dead(chunk);
        let Some(chunk) = chunk.as_ref().filter(is_garbage) else { continue };
        let is_over = match is_over.entry(chunk.session) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => *unknown.insert(records::session(view, chunk.session)?.is_none()),
        };
        if is_over {
            orphans.push((id, chunk.session));
        }
    }
    Ok(orphans)
}

/// Whether all files with bytes of a chunk have this coding.
fn has_only(view: &dyn View, chunk: u64, coding: u32) -> Result<bool, StoreError> {
    let mut inodes = BTreeSet::new();
    view.scan(Table::ChunkRef, &key::one(chunk), &key::after(chunk), &mut |at, _| {
        inodes.extend(key::number(at, 2));
        ControlFlow::Continue(())
    })?;
    for inode in inodes {
        if records::restorable_inode(view, inode)?.is_some_and(|inode| inode.coding != coding) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use cairn_metadata::memory::Tables;
    use cairn_metadata::store::Txn;
    use prost::Message;

    use super::*;

    /// Reads a whole pass over the chunks 1 to 20, of which 4, 9 and 18 are a stripe. Datanode n has the multiples of n.
    fn pass(sources: impl Fn(u64) -> Vec<Source>, limit: usize) -> (Vec<u64>, Records) {
        let (mut store, parts) = (Tables::default(), vec![4, 9, 18]);
        for id in 1..=20 {
            let stripe = parts.contains(&id).then(|| Stripe { chunks: parts.clone(), ..Stripe::default() });
            store
                .put(Table::Chunk, &key::one(id), &Chunk { stripe, ..Chunk::default() }.encode_to_vec())
                .unwrap();
            for node in (2..=7).filter(|node| id % u64::from(*node) == 0) {
                store.put(Table::NodeChunk, &key::node_chunk(node, id), &[]).unwrap();
            }
        }
        let (mut from, mut seen, mut read) = (0, Vec::new(), Records::default());
        loop {
            let range = read_range(&store, &sources(from), (from, limit), &mut read).unwrap();
            assert!(range.ids.len() <= limit);
            seen.extend(range.ids);
            from = range.next;
            if from == 0 {
                return (seen, read);
            }
        }
    }

    #[test]
    fn slices_of_any_size_bring_each_chunk_of_all_sources_once() {
        for limit in 1..25 {
            assert_eq!(pass(|_| vec![Source::All], limit).0, (1..=20).collect::<Vec<_>>());
            let remembered = |from| [1, 14, 99].into_iter().filter(|id| *id >= from).take(limit).collect();
            let (seen, read) = pass(
                |from| vec![Source::Node(7), Source::Remembered(remembered(from)), Source::Node(4)],
                limit,
            );
            assert_eq!(seen, [1, 4, 7, 8, 12, 14, 16, 20, 99]);
            assert!(read.get(9).is_some() && read.get(18).is_some(), "a part brings its stripe");
            assert_eq!(read.0.get(&99), Some(&None));
        }
    }
}
