//! Chunks with a user that has a storage class or aging: what makes them due for a review.
//!
//! The tier of a file depends only on its policy, its mtime and the date. The commands of clients raise the protection of
//! a chunk, and set its dates. Only a review (`tier_review`) lowers the protection or replaces the classes.

use cairn_proto::fs::ChunkState;
use cairn_proto::store::{Chunk, ChunkTiers, Inode, PolicyState, Tier};

use crate::data::policy::{self, Policy};
use crate::data::{classes, stripe};
use crate::error::ApplyResult;
use crate::records::{self, InodeRef};
use crate::txn::batch::Batch;

pub(super) const SECOND_NS: i64 = 1_000_000_000;
/// The `until_ns` of a chunk that is due at any date.
pub(super) const OUTDATED: i64 = i64::MIN;
/// A file waits for the others in its chunk for at most its policy's age divided by this.
const WAIT_PART: i64 = 8;
/// An mtime that falls by at most this, as between the clocks of two writers, only delays aging.
const CLOCK_SKEW_NS: i64 = 60 * SECOND_NS;
/// Delay of the review after a removal, for each record that it will read. Removals come in series.
const DELAY_PER_RECORD_NS: i64 = SECOND_NS / 100;

/// What a version of a file asks of its chunks at a date.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub tier: Tier,
    pub is_aged: bool,
    pub has_tiering: bool,
    /// The date at which it gets its second tier, if it has one.
    pub ages_ns: Option<i64>,
    /// The date up to which it then waits for the other users of a chunk.
    pub deadline_ns: Option<i64>,
}

impl Demand {
    pub fn of(file: &Inode, date_ns: i64) -> Demand {
        let policy = policy_of(file);
        let ages_ns = policy.ages_at(file.mtime_ns);
        let is_aged = ages_ns.is_some_and(|ages_ns| ages_ns <= date_ns);

        let tiering = file.tiering.unwrap_or_default();
        let classes =
            Some(policy.tier_at(file.mtime_ns, date_ns).classes).filter(|classes| !classes.is_any());
        let tier = match is_aged {
            true => Tier { replication: tiering.aged_replication, coding: tiering.aged_coding, classes },
            false => Tier { replication: file.replication, coding: file.coding, classes },
        };

        let wait_ns = i64::from(tiering.age_s) * SECOND_NS / WAIT_PART;
        let deadline_ns = ages_ns.map(|ages_ns| ages_ns.saturating_add(wait_ns));
        Demand { tier, is_aged, has_tiering: file.tiering.is_some(), ages_ns, deadline_ns }
    }
}

/// Returns the policy of a file as it was set.
pub(super) fn policy_of(file: &Inode) -> cairn_proto::policy::Policy {
    cairn_proto::policy::Policy::from_fields(file.replication, file.coding, file.tiering)
}

/// Returns the tier that a chunk has now.
pub(super) fn of_chunk(chunk: &Chunk) -> Tier {
    Tier { replication: chunk.replication, coding: chunk.coding, classes: chunk.classes }
}

/// Returns the earlier of two dates; `None` is never.
pub(super) fn earlier(one: Option<i64>, other: Option<i64>) -> Option<i64> {
    one.into_iter().chain(other).min()
}

/// Notes a file with a class or aging that is about to get bytes of a chunk.
pub(super) fn admit(batch: &mut Batch, id: u64, file: &Inode) -> ApplyResult<()> {
    let mut chunk = batch.chunk(id)?;

    // Clients write by the first tier, and the file gets its new mtime after its extents.
    let demand = Demand::of(file, if chunk.state() == ChunkState::Open { i64::MIN } else { batch.date });
    Policy::of_chunk(&chunk).join(Policy::of_tier(demand.tier)).assign_to(&mut chunk);
    if !stripe::is_used(&chunk) {
        chunk.coding = demand.tier.coding;
        chunk.set_policy_state(PolicyState::Uniform);
        chunk.tiers = Some(Box::new(ChunkTiers { leading: Some(demand.tier), ..ChunkTiers::default() }));

        // Clients of version 0.3.0 allocate chunks without classes.
        if chunk.classes.is_none() {
            classes::assign(&mut chunk, demand.tier.classes);
        }
    }

    // The usual file is like all others in its chunk, which then needs no review before one of them ages.
    let is_met = of_chunk(&chunk) == demand.tier;
    match chunk.tiers.as_deref_mut() {
        Some(tiers)
            if is_met && tiers.leading == Some(demand.tier) && !tiers.is_mixed && tiers.review.is_none() =>
        {
            if demand.is_aged {
                tiers.from_ns = tiers.from_ns.max(demand.ages_ns);
            } else {
                tiers.until_ns = earlier(tiers.until_ns, demand.ages_ns);
            }
            batch.set_chunk(id, &chunk);
        }
        _ => store_outdated(batch, id, chunk),
    }
    Ok(())
}

/// Makes a chunk due, because it has a new user or one has changed.
pub(crate) fn outdate(batch: &mut Batch, id: u64) -> ApplyResult<()> {
    let chunk = batch.chunk(id)?;
    store_outdated(batch, id, chunk);
    Ok(())
}

/// As [`outdate`], for those of the chunks that still exist and have tiers.
pub(super) fn outdate_existing(batch: &mut Batch, ids: &[u64]) -> ApplyResult<()> {
    for &id in ids {
        if let Some(chunk) = records::chunk(batch, id)?.filter(|chunk| chunk.tiers.is_some()) {
            store_outdated(batch, id, chunk);
        }
    }
    Ok(())
}

/// As [`outdate`], for a record that was read already. A running review starts again: it may have passed that user.
pub(super) fn store_outdated(batch: &mut Batch, id: u64, mut chunk: Chunk) {
    chunk.set_policy_state(PolicyState::Uniform);
    chunk.tiers = Some(Box::new(ChunkTiers { until_ns: Some(OUTDATED), ..ChunkTiers::default() }));
    batch.set_chunk(id, &chunk);
}

/// Notes a change of the bytes that files or snapshots have in a chunk. The caller stores the chunk.
pub(super) fn usage_changed(chunk: &mut Chunk, change: i64, date_ns: i64) {
    let is_emptied_part = chunk.stripe.is_some() && !stripe::is_used(chunk);
    let Some(tiers) = chunk.tiers.as_deref_mut() else { return };
    if change > 0 {
        // The new extent may lie behind the cursor of a running review.
        tiers.review = None;
    } else if let Some(review) = &mut tiers.review {
        review.has_lost_bytes = true;
    } else if tiers.is_mixed || is_emptied_part {
        review_soon(tiers, date_ns);
    }
}

/// Makes a chunk due after a delay that grows with the cost of its review.
pub(super) fn review_soon(tiers: &mut ChunkTiers, date_ns: i64) {
    let delay_ns = i64::from(tiers.records) * DELAY_PER_RECORD_NS;
    review_after(tiers, date_ns, delay_ns);
}

/// Makes a chunk due after a delay at the latest, or as soon as the date is set back.
pub(super) fn review_after(tiers: &mut ChunkTiers, date_ns: i64, delay_ns: i64) {
    let until_ns = date_ns.saturating_add(delay_ns);
    if tiers.until_ns.is_none_or(|known| until_ns < known) {
        tiers.from_ns = tiers.from_ns.max(Some(date_ns));
        tiers.until_ns = Some(until_ns);
    }
}

/// Notes that the mtime of a file has changed from `old_ns`. The caller stores the file.
pub(crate) fn mtime_changed(batch: &mut Batch, file: &mut InodeRef, old_ns: i64) -> ApplyResult<()> {
    let policy = policy_of(&file.inode);
    let Some((before, after)) = policy.ages_at(old_ns).zip(policy.ages_at(file.inode.mtime_ns)) else {
        return Ok(());
    };

    // A write to a young file costs nothing here: the review of its chunks postpones itself.
    let is_aged = after <= batch.date;
    let ages_sooner = !is_aged && before.saturating_sub(after) > CLOCK_SKEW_NS;
    if is_aged == (before <= batch.date) && !ages_sooner {
        return Ok(());
    }

    if file.inode.spilled {
        policy::begin_relabeling(batch, file);
        return Ok(());
    }
    file.inode.extents.iter().try_for_each(|extent| outdate(batch, extent.chunk))
}
