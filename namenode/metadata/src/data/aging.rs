//! What the leader reads to age data: the chunks that are due for a review, and the pieces that leave a divided chunk.

use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkPiece, ChunkState, Classes};
use cairn_proto::policy::Tier;
use cairn_proto::protection::Protection;
use cairn_proto::store::{Chunk, ChunkTiers, Inode, TierGroup};

use crate::data::tiers::{self, Demand, OUTDATED};
use crate::data::{live_pieces, tier_review};
use crate::key::Key;
use crate::store::{StoreError, Table, View};
use crate::trash::membership::Membership;
use crate::{key, records, time};

/// The lists in [`Table::ChunkList`] that are ordered by `until_ns` and by `from_ns`.
const BY_UNTIL: u64 = 20;
const BY_FROM: u64 = 21;
/// Maximum number of pieces of a split; further ones are left for the next.
const MAX_PIECES: usize = 16_384;

/// Returns the tier of a file at a date.
pub fn tier_of(file: &Inode, date_ns: i64) -> Tier {
    tiers::policy_of(file).tier_at(file.mtime_ns, date_ns)
}

/// Returns the tiers of a chunk that can be reviewed. An open one keeps its chain, and gets further users.
fn reviewable(chunk: &Chunk) -> Option<&ChunkTiers> {
    chunk.tiers.as_deref().filter(|_| chunk.state() == ChunkState::Sealed && !records::is_dead(chunk))
}

/// Whether the policy of a chunk may not be that of its users at a date.
pub fn is_due(chunk: &Chunk, date_ns: i64) -> bool {
    reviewable(chunk).is_some_and(|tiers| {
        tiers.until_ns.is_some_and(|until_ns| until_ns <= date_ns) || tiers.from_ns > Some(date_ns)
    })
}

/// Whether some files of a chunk are to leave it for another tier.
pub fn is_divided(chunk: &Chunk) -> bool {
    chunk.live_bytes > 0 && reviewable(chunk).is_some_and(|tiers| tiers.leaving.is_some())
}

/// Lists the keys of a chunk in the lists by date.
pub(super) fn keys(id: u64, chunk: &Chunk) -> impl Iterator<Item = Key> + use<> {
    let dates = reviewable(chunk).map(|tiers| [(BY_UNTIL, tiers.until_ns), (BY_FROM, tiers.from_ns)]);
    dates.into_iter().flatten().filter_map(move |(list, date_ns)| Some(key::dated(list, date_ns?, id)))
}

/// Returns at most `limit` chunks that are due at a date. It reads no others.
pub fn due(view: &dyn View, date_ns: i64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let now = |list| key::dated(list, date_ns, u64::MAX).to_vec();
    let mut found = Vec::new();

    // The second range is empty unless the date was set back.
    for (start, end) in [(key::one(BY_UNTIL).to_vec(), now(BY_UNTIL)), (now(BY_FROM), key::after(BY_FROM))] {
        view.scan(Table::ChunkList, &start, &end, &mut |at, _| {
            if found.len() >= limit {
                return ControlFlow::Break(());
            }
            let id = key::number(at, 2).filter(|id| !found.contains(id));
            found.extend(id);
            ControlFlow::Continue(())
        })?;
    }
    Ok(found)
}

/// The tier of a chunk's files. Because of snapshots, chunks with equal policies may differ in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GatherKey(u32, u32, Option<Classes>);

/// Returns what chunks must agree in to be gathered into one that is not divided again; `None`: it agrees with no other.
pub fn gather_key(chunk: &Chunk) -> Option<GatherKey> {
    let Some(tiers) = chunk.tiers.as_deref() else { return Some(GatherKey::default()) };
    let tier = tiers.leading.filter(|_| tiers.divided_ns.is_none() && tiers.until_ns != Some(OUTDATED))?;
    Some(GatherKey(tier.replication, tier.coding, tier.classes))
}

/// The bytes that are to leave a divided chunk.
#[derive(Debug, Clone, PartialEq)]
pub struct Split {
    /// The tier of their files.
    pub tier: Tier,
    /// The pieces of the new chunk, in order.
    pub pieces: Vec<ChunkPiece>,
}

/// Returns what is to leave a chunk; `None`: it is not divided, or its files have come to agree since its review.
pub fn split(view: &dyn View, id: u64) -> Result<Option<Split>, StoreError> {
    let chunk = records::chunk(view, id)?.filter(is_divided);
    let Some(leaving) = chunk.and_then(|chunk| chunk.tiers?.leaving) else { return Ok(None) };
    let runs = runs(view, id)?;
    if runs.iter().all(|(_, run)| run.tier == Some(leaving)) {
        return Ok(None);
    }

    let mut pieces: Vec<ChunkPiece> = Vec::new();
    let mut new_offset = 0;
    for (offset, run) in runs.into_iter().filter(|(_, run)| run.tier == Some(leaving)) {
        match pieces.last_mut() {
            Some(last) if last.offset + last.length == offset => last.length += run.bytes,
            _ => pieces.push(ChunkPiece { chunk: id, offset, length: run.bytes, new_offset }),
        }
        new_offset += run.bytes;
    }
    pieces.truncate(MAX_PIECES);

    let protection = Protection::from_numbers(leaving.replication, leaving.coding);
    let tier = Tier { protection, classes: leaving.classes.unwrap_or_default() };
    Ok((!pieces.is_empty()).then_some(Split { tier, pieces }))
}

/// Returns the runs of a chunk, as a review finds them, each with its offset.
fn runs(view: &dyn View, id: u64) -> Result<Vec<(u64, TierGroup)>, StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let (date_ns, mut trash) = (time::date(&meta), Membership::new(&meta));
    let mut runs: Vec<(u64, TierGroup)> = Vec::new();
    for extent in live_pieces::references(view, id, usize::MAX)? {
        let Some((file, _)) = extent.file else { continue };
        let inode = tier_review::referring_file(view, file)?;
        if trash.has(view, file, &inode)? {
            continue;
        }

        let demand = Demand::of(&inode, date_ns);
        match runs.last_mut() {
            Some((start, run)) if extent.offset < *start + run.bytes => {
                let added = (extent.offset + extent.length).saturating_sub(*start + run.bytes);
                *run = tier_review::extended(Some(*run), demand, added);
            }
            _ => runs.push((extent.offset, tier_review::extended(None, demand, extent.length))),
        }
    }
    Ok(runs)
}
