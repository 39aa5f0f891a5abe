//! Derives the protection, the classes and the next due date of a chunk from all of its users, in bounded steps.
//!
//! The protection serves every file and every version in a snapshot. The classes follow the files outside of the trash, or the
//! others if there are none. Extents that overlap, as those of clones do, form a *run*: compaction cannot part them, so they
//! count as one user. A chunk whose runs stay in different tiers is *divided*.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use cairn_proto::store::{Chunk, ChunkTiers, Inode, PolicyState, Tier, TierGroup, TierReview};

use crate::data::policy::{self, Policy};
use crate::data::tiers::{self, Demand, OUTDATED, SECOND_NS, earlier};
use crate::data::{aging, classes, stripe};
use crate::error::ApplyResult;
use crate::snapshot::kept_refs;
use crate::snapshot::view::SnapshotView;
use crate::store::{StoreError, Table, View};
use crate::trash::membership::Membership;
use crate::txn::batch::Batch;
use crate::{key, records};

/// Number of records after which a step ends, as the log waits for it.
const RECORDS_PER_STEP: usize = if cfg!(test) { 16 } else { 4096 };
/// Time for which runs must differ before their chunk is divided: the files of a tree get a new policy one by one.
const SETTLE_NS: i64 = 5 * SECOND_NS;
/// Interval of reviews while a snapshot may hold the protection up. If it shares all extents, its end changes no chunk.
const SNAPSHOT_INTERVAL_NS: i64 = 86_400 * SECOND_NS;
/// Interval of reviews while files in the trash may ask for other classes. Their restore changes no chunk.
const TRASH_INTERVAL_NS: i64 = 3600 * SECOND_NS;
/// Interval of attempts while the users of kept extents cannot be found.
const RETRY_NS: i64 = 10 * SECOND_NS;

/// Takes a step in the review of a chunk, if it is due. Returns the number of records that it has read.
pub(super) fn step(batch: &mut Batch, id: u64) -> ApplyResult<usize> {
    let mut chunk = batch.chunk(id)?;
    if !aging::is_due(&chunk, batch.date) {
        return Ok(0);
    }

    let mut state = chunk.tiers.take().unwrap_or_default();
    if chunk.kept_bytes > 0 && !batch.meta.kept_refs_indexed {
        tiers::review_after(chunk.tiers.get_or_insert_default(), batch.date, RETRY_NS);
        batch.set_chunk(id, &chunk);
        return Ok(0);
    }

    // Read the next users.
    let mut step = Step {
        view: &*batch,
        date_ns: batch.date,
        has_snapshots: batch.meta.snapshots > 0,
        trash: Membership::new(&batch.meta),
        found: state.review.take().unwrap_or_default(),
        read: 0,
    };
    let is_done = step.read_files(id)? && step.read_snapshots(id)?;
    let Step { mut found, read, .. } = step;
    found.records = found.records.saturating_add(read as u32);
    if !is_done {
        state.until_ns = Some(OUTDATED);
        state.review = Some(found);
        chunk.tiers = Some(state);
        batch.set_chunk(id, &chunk);
        return Ok(read);
    }

    conclude(batch, &mut chunk, found, state.divided_ns);
    batch.set_chunk(id, &chunk);
    if let Some(stripe) = &chunk.stripe {
        classes::align_stripe(batch, &stripe.chunks)?;
    }
    Ok(read)
}

/// Gives a chunk without `tiers` what a complete review has found. `divided_ns`: as of the review before.
fn conclude(batch: &Batch, chunk: &mut Chunk, mut found: TierReview, divided_ns: Option<i64>) {
    end_run(&mut found);
    let leading = found.groups.iter().copied().max_by_key(|group| (rank(*group), group.bytes)).or(found.kept);
    let (Some(strongest), Some(leading)) = (found.strongest, leading.and_then(|group| group.tier)) else {
        // It is an emptied part of a stripe, or its snapshot is half purged and may pass its extents on.
        let mut state = ChunkTiers::default();
        if stripe::is_used(chunk) {
            tiers::review_after(&mut state, batch.date, RETRY_NS);
        }
        chunk.tiers = Some(Box::new(state));
        return;
    };

    Policy::of_tier(strongest).assign_to(chunk);
    classes::assign(chunk, leading.classes);
    if !found.has_tiering {
        chunk.set_policy_state(if found.is_mixed { PolicyState::Stale } else { PolicyState::Uniform });
        return;
    }

    // It is due again when its last user ages, or when one has waited long enough for that.
    let mut state = ChunkTiers {
        from_ns: found.last_aged_ns,
        until_ns: earlier(found.until_ns, found.last_young_ns),
        leading: Some(leading),
        is_mixed: found.is_mixed,
        records: found.records,
        removed_bytes: found.removed_bytes,
        ..ChunkTiers::default()
    };
    if found.is_mixed && found.has_lost_bytes {
        tiers::review_soon(&mut state, batch.date);
    }
    if found.is_mixed && found.removed_bytes > 0 {
        tiers::review_after(&mut state, batch.date, TRASH_INTERVAL_NS);
    }
    if batch.meta.snapshots > 0 && Policy::of_tier(strongest) != Policy::of_tier(leading) {
        tiers::review_after(&mut state, batch.date, SNAPSHOT_INTERVAL_NS);
    }

    // If its runs go on differing, those that are cheapest to copy leave.
    if found.groups.len() > 1 {
        let since_ns = *state.divided_ns.insert(divided_ns.unwrap_or(batch.now));
        let aged_wait_ns = found.split_ns.map_or(0, |split_ns| split_ns.saturating_sub(batch.date));
        let wait_ns = aged_wait_ns.max(SETTLE_NS - (batch.now - since_ns));
        if wait_ns > 0 {
            tiers::review_after(&mut state, batch.date, wait_ns);
        } else {
            state.leaving = found.groups.iter().min_by_key(|group| group.bytes).and_then(|group| group.tier);
        }
    }
    chunk.tiers = Some(Box::new(state));
}

/// Orders users by their say in the classes: any class suits one that names none, and new data is read most.
fn rank(group: TierGroup) -> (bool, bool) {
    (group.tier.is_some_and(|tier| tier.classes.is_some()), group.is_young)
}

/// Returns a tier with a protection that serves both, and the classes of the first.
fn join(first: Tier, other: Tier) -> Tier {
    let Policy { replication, coding } = Policy::of_tier(first).join(Policy::of_tier(other));
    Tier { replication, coding, classes: first.classes }
}

/// Returns a group, or a new one, with one more user that adds so many bytes.
pub(super) fn extended(group: Option<TierGroup>, demand: Demand, bytes: u64) -> TierGroup {
    let added = TierGroup { tier: Some(demand.tier), is_young: !demand.is_aged, bytes };
    let Some(group) = group else { return added };
    let [leading, other] = if rank(added) > rank(group) { [added, group] } else { [group, added] };
    let tier = join(leading.tier.unwrap_or_default(), other.tier.unwrap_or_default());
    TierGroup { tier: Some(tier), is_young: leading.is_young, bytes: group.bytes + bytes }
}

/// Adds an extent to the last run, or begins the next one with it.
fn add_to_run(found: &mut TierReview, demand: Demand, extent: Range<u64>) {
    if extent.start >= found.run_end {
        end_run(found);
        found.run_end = extent.start;
    }

    let added = extent.end.saturating_sub(found.run_end);
    found.run = Some(extended(found.run, demand, added));
    found.run_end += added;
}

/// Adds the last run to the group of its tier.
fn end_run(found: &mut TierReview) {
    let Some(run) = found.run.take() else { return };
    match found.groups.iter_mut().find(|group| group.tier == run.tier) {
        Some(group) => {
            group.is_young |= run.is_young;
            group.bytes += run.bytes;
        }
        None => found.groups.push(run),
    }
}

/// One step of a review.
struct Step<'a> {
    view: &'a dyn View,
    date_ns: i64,
    has_snapshots: bool,
    trash: Membership,
    found: TierReview,
    /// Number of records that it has read.
    read: usize,
}

impl Step<'_> {
    /// Returns the chunk's next keys in an index, each with the number in its value: one more than the step can use.
    fn page(&self, table: Table, chunk: u64) -> Result<Vec<(Vec<u8>, u64)>, StoreError> {
        let start = key::after_name(chunk, self.found.after.get(8..).unwrap_or_default());
        let mut page = Vec::new();
        self.view.scan(table, &start, &key::after(chunk), &mut |at, value| {
            page.push((at.to_vec(), key::number(value, 0).unwrap_or(0)));
            if self.read + page.len() > RECORDS_PER_STEP {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(page)
    }

    /// Reads the extents of files. Returns whether none is left.
    fn read_files(&mut self, chunk: u64) -> Result<bool, StoreError> {
        if self.found.is_at_kept {
            return Ok(true);
        }

        let mut demands = BTreeMap::new();
        for (at, length) in self.page(Table::ChunkRef, chunk)? {
            if self.read >= RECORDS_PER_STEP {
                return Ok(false);
            }
            let [offset, id] = [1, 2].map(|index| key::number(&at, index).unwrap_or(0));
            let demand = match demands.entry(id) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(self.add_file(id)?),
            };

            match demand {
                Some(demand) => add_to_run(&mut self.found, demand, offset..offset + length),
                None => self.found.removed_bytes += length,
            }
            self.found.after = at.into();
            self.read += 1;
        }

        self.found.is_at_kept = true;
        self.found.after.clear();
        Ok(true)
    }

    /// Reads the extents that are kept for snapshots. Returns whether none is left.
    fn read_snapshots(&mut self, chunk: u64) -> Result<bool, StoreError> {
        let (mut versions, mut spilled) = (BTreeSet::new(), BTreeSet::new());
        for (at, _) in self.page(Table::KeptRef, chunk)? {
            if self.read >= RECORDS_PER_STEP {
                return Ok(false);
            }

            // The newest snapshot with the extent has the youngest version.
            let (table, id, seq) = kept_refs::owner(&at)?;
            if versions.insert((id, seq))
                && let Some(version) = records::stored_inode(&SnapshotView::new(self.view, seq), id)?
            {
                let demand = self.add(&version);
                self.found.kept = Some(extended(self.found.kept, demand, 0));
            }
            if table == Table::Extent && spilled.insert((id, seq)) {
                self.add_sharing_versions(id, seq)?;
            }
            self.found.after = at.into();
            self.read += 1;
        }
        Ok(true)
    }

    /// Adds a file, and the versions that may share its extents. Returns its demand, unless it is in the trash.
    fn add_file(&mut self, id: u64) -> Result<Option<Demand>, StoreError> {
        let file = referring_file(self.view, id)?;
        let demand = self.add(&file);
        self.add_sharing_versions(id, key::SEQ_END)?;

        if self.trash.has(self.view, id, &file)? {
            self.found.kept = Some(extended(self.found.kept, demand, 0));
            return Ok(None);
        }
        if demand.is_aged {
            self.found.split_ns = earlier(self.found.split_ns, demand.deadline_ns);
        }
        Ok(Some(demand))
    }

    /// Adds the versions of a file, in snapshots before `end`, whose extents are outside of the inode. No index has those.
    fn add_sharing_versions(&mut self, id: u64, end: u64) -> Result<(), StoreError> {
        if self.has_snapshots {
            for version in policy::kept_inodes(self.view, id, end)? {
                self.read += 1;
                if version.spilled {
                    self.add(&version);
                }
            }
        }
        Ok(())
    }

    /// Adds the protection and the dates of a user.
    fn add(&mut self, user: &Inode) -> Demand {
        let demand = Demand::of(user, self.date_ns);
        let found = &mut self.found;
        let strongest = found.strongest.unwrap_or(demand.tier);
        found.is_mixed |= strongest != demand.tier;
        found.strongest = Some(join(strongest, demand.tier));
        found.has_tiering |= demand.has_tiering;

        if demand.is_aged {
            found.last_aged_ns = found.last_aged_ns.max(demand.ages_ns);
        } else {
            found.last_young_ns = found.last_young_ns.max(demand.ages_ns);
            found.until_ns = earlier(found.until_ns, demand.deadline_ns);
        }
        demand
    }
}

/// Returns a file that the index of extents names. A deleted one counts until its extents are freed.
pub(super) fn referring_file(view: &dyn View, id: u64) -> Result<Inode, StoreError> {
    records::stored_inode(view, id)?
        .ok_or_else(|| StoreError::Damaged(format!("table chunk_ref names missing inode {id}")))
}
