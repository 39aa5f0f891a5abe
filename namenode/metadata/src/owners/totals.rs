//! The bytes and inodes of each user and group.
//!
//! Every change of an inode's record passes through [`follow`], so no operation knows of the totals, and a rollback covers them
//! like any record. They have the inodes below a mark, which [`step`] moves through a state that was made without them.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use cairn_proto::fs::Owner;
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::{Meta, OwnedInode, OwnerTotal};

use crate::owners::Record;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Number of inodes that one command adds to the totals.
const INODES_PER_STEP: usize = if cfg!(test) { 4 } else { 2048 };
/// The mark when all inodes are counted.
const END: u64 = u64::MAX;

/// What an inode adds to the totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Share {
    uid: u32,
    gid: u32,
    bytes: u64,
}

impl Share {
    /// Returns the share of an inode's record; `None`: to clients, the inode is deleted.
    fn of(record: &[u8]) -> Result<Option<Share>, StoreError> {
        let OwnedInode { uid, gid, allocated, backlog, retained } = records::decode(Table::Inode, record)?;
        let is_gone = retained.is_some() || backlog.is_some_and(|backlog| backlog.deleted);
        Ok((!is_gone).then_some(Share { uid, gid, bytes: allocated }))
    }
}

/// Sums of shares by owner. They wrap, so that they can be differences, and so that no number of clones makes them inexact.
#[derive(Debug, Default)]
pub(crate) struct Sums(pub BTreeMap<Owner, OwnerTotal>);

impl Sums {
    /// Adds a share, or with a `sign` of -1 takes it out.
    fn add(&mut self, share: Option<Share>, sign: i64) {
        let Some(Share { uid, gid, bytes }) = share else { return };
        for owner in [Owner::user(uid), Owner::group(gid)] {
            let sum = self.0.entry(owner).or_default();
            sum.bytes = sum.bytes.wrapping_add(bytes.wrapping_mul(sign.cast_unsigned()));
            sum.inodes = sum.inodes.wrapping_add_signed(sign);
        }
    }
}

/// The sums of some consecutive inodes.
pub(crate) struct Page {
    pub sums: Sums,
    /// The next inode, if the range has more.
    pub next: Option<u64>,
}

/// Whether the cluster can have the totals, and inodes are missing in them.
pub fn is_counting(meta: &Meta) -> bool {
    meta.feature_level >= LEVEL_0_6 && meta.owners_counted_below != END
}

/// Updates the totals before the record of an inode is replaced; `None`: it is removed.
pub(crate) fn follow(batch: &mut Batch, at: &[u8], record: Option<&[u8]>) -> Result<(), StoreError> {
    if key::number(at, 0).is_none_or(|id| id >= batch.meta.owners_counted_below) {
        return Ok(());
    }

    let mut before = Ok(None);
    batch.get_with(Table::Inode, at, &mut |old| before = Share::of(old))?;
    let (before, now) = (before?, record.map_or(Ok(None), Share::of)?);
    if before == now {
        return Ok(());
    }

    let mut difference = Sums::default();
    difference.add(before, -1);
    difference.add(now, 1);
    add_to_totals(batch, difference)
}

/// Adds the next inodes to the totals, if any are missing in them.
pub(crate) fn step(batch: &mut Batch) -> Result<(), StoreError> {
    if !is_counting(&batch.meta) {
        return Ok(());
    }

    let Page { sums, next } = page(batch, batch.meta.owners_counted_below..END, INODES_PER_STEP)?;
    batch.meta.owners_counted_below = next.unwrap_or(END);
    add_to_totals(batch, sums)
}

/// Sums up to `limit` inodes with numbers in a range.
pub(crate) fn page(view: &dyn View, ids: Range<u64>, limit: usize) -> Result<Page, StoreError> {
    let (mut shares, mut next) = (Vec::new(), None);
    if !ids.is_empty() {
        view.scan(Table::Inode, &key::one(ids.start), &key::one(ids.end), &mut |at, record| {
            if shares.len() == limit {
                next = key::number(at, 0);
                return ControlFlow::Break(());
            }
            shares.push(Share::of(record));
            ControlFlow::Continue(())
        })?;
    }

    let mut sums = Sums::default();
    for share in shares {
        sums.add(share?, 1);
    }
    Ok(Page { sums, next })
}

fn add_to_totals(batch: &mut Batch, sums: Sums) -> Result<(), StoreError> {
    batch.meta.owner_version += 1;
    for (owner, sum) in sums.0.into_iter().filter(|(_, sum)| !is_zero(sum)) {
        let old: OwnerTotal = Record::Total.get(batch, owner)?.unwrap_or_default();
        let total = OwnerTotal {
            bytes: old.bytes.wrapping_add(sum.bytes),
            inodes: old.inodes.wrapping_add(sum.inodes),
            version: batch.meta.owner_version,
        };

        let at = Record::Total.key(owner);
        if is_zero(&total) {
            batch.remove(Table::Meta, &at)
        } else {
            batch.set_record(Table::Meta, &at, &total)
        }
    }
    Ok(())
}

fn is_zero(total: &OwnerTotal) -> bool {
    total.bytes == 0 && total.inodes == 0
}
