//! Claims: the part of a [reservation](super::reservation) that belongs to open files, and that no recall takes away.
//!
//! A claim names the usage that its file may reach. So its room shrinks with each commit and grows with each truncation, by
//! whichever client, and neither has to change a record.

use std::collections::BTreeMap;

use cairn_proto::fs::FileClaim;
use cairn_proto::store::{DirUsage, HeldPortion};

use crate::records;
use crate::store::{StoreError, View};

/// Returns the bytes that a claim holds beyond the usage of its file.
pub fn room_of(view: &dyn View, claim: &FileClaim) -> Result<u64, StoreError> {
    let file = records::inode(view, claim.inode)?;
    Ok(file.map_or(0, |file| claim.allocated.saturating_sub(file.allocated).min(claim.bytes)))
}

/// Returns the room of claims by inode. Those of one file overlap, as when two clients rewrite it.
pub(crate) fn room_by_file<'a>(
    view: &dyn View,
    claims: impl IntoIterator<Item = &'a FileClaim>,
) -> Result<BTreeMap<u64, u64>, StoreError> {
    let mut rooms = BTreeMap::new();
    for claim in claims {
        let room = rooms.entry(claim.inode).or_insert(0);
        *room = room_of(view, claim)?.max(*room);
    }
    Ok(rooms)
}

/// Returns the usage of a directory once all claims on its limit are written.
pub(crate) fn added_to(
    view: &dyn View,
    tree: &DirUsage,
    held: &[HeldPortion],
) -> Result<DirUsage, StoreError> {
    let rooms = room_by_file(view, held.iter().flat_map(|held| &held.claims))?;
    Ok(DirUsage { bytes: rooms.into_values().fold(tree.bytes, u64::saturating_add), ..tree.clone() })
}
