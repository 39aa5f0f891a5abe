//! Decides whether the snapshots and clones that share a fragment can follow it into a defragmentation.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_proto::fs::Extent;

use crate::data::live_pieces::{self, Reference};
use crate::store::{StoreError, View};

/// Maximum number of extents that are read for one defragmentation. Shared fragments in further chunks stay.
const MAX_REFERENCES: usize = 65_536;

/// The extents in the chunks that were looked at.
#[derive(Default)]
pub(super) struct Sharers {
    /// By offset, each with the highest end up to it; `None`: too many.
    chunks: BTreeMap<u64, Option<Vec<(Reference, u64)>>>,
    /// Number of extents that were read.
    pub records: usize,
}

impl Sharers {
    /// Whether all extents with bytes of a fragment of file `id` move with it, whole. One that reaches beyond it would keep
    /// the old bytes beside the new ones. Of several clones the oldest decides the order, or they would undo each other's
    /// defragmentations.
    pub fn follow(&mut self, view: &dyn View, id: u64, fragment: &Extent) -> Result<bool, StoreError> {
        let all = match self.chunks.entry(fragment.chunk) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let limit = MAX_REFERENCES - self.records;
                let found = live_pieces::references(view, fragment.chunk, limit)?;
                self.records += found.len();
                let with_reach = found.iter().scan(0, |reach: &mut u64, one| {
                    *reach = (*reach).max(one.offset + one.length);
                    Some((*one, *reach))
                });
                unknown.insert((found.len() < limit).then(|| with_reach.collect()))
            }
        };
        let Some(all) = all.as_deref() else { return Ok(false) };
        let before = |edge: u64| &all[..all.partition_point(|(one, _)| one.offset < edge)];
        let is_crossed = |edge: u64| before(edge).last().is_some_and(|(_, reach)| *reach > edge);
        let (start, end) = (fragment.chunk_offset, fragment.chunk_offset + fragment.length);
        let yields = |(one, _): &(Reference, u64)| {
            one.file
                .is_none_or(|file| file.0 > id || file == (id, fragment.file_offset + (one.offset - start)))
        };
        Ok(!is_crossed(start) && !is_crossed(end) && before(end)[before(start).len()..].iter().all(yields))
    }
}
