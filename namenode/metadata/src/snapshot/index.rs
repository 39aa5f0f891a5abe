//! Finds the snapshots of a directory.

use std::ops::ControlFlow;

use cairn_proto::store::Snapshot;
use cairn_proto::{ErrorCode, path};

use crate::error::ApplyResult;
use crate::store::{StoreError, Table, View};
use crate::{key, records};

/// Returns the snapshot of a directory with this name, and its number.
pub(crate) fn named(view: &dyn View, directory: u64, name: &[u8]) -> ApplyResult<Option<(u64, Snapshot)>> {
    let seq = view.get(Table::SnapshotName, &key::named(directory, name))?;
    let Some(seq) = seq.and_then(|seq| key::number(&seq, 0)) else { return Ok(None) };
    let gone = || StoreError::Damaged(format!("the name of snapshot {seq} leads nowhere"));
    let snapshot = records::snapshot(view, seq)?.ok_or_else(gone)?;
    Ok(Some((seq, snapshot)))
}

/// As [`named`], but fails if there is none.
pub(super) fn existing(view: &dyn View, directory: u64, name: &[u8]) -> ApplyResult<(u64, Snapshot)> {
    let missing = || ErrorCode::NotFound.because(format!("snapshot {}", path::shown(name)));
    Ok(named(view, directory, name)?.ok_or_else(missing)?)
}

/// Name and number of a snapshot.
type Named = (Vec<u8>, u64);

/// Returns at most `limit` snapshots of a directory after a name, in order of names, and whether those were
/// all.
pub(crate) fn names(
    view: &dyn View,
    directory: u64,
    after: &[u8],
    limit: usize,
) -> Result<(Vec<Named>, bool), StoreError> {
    let start = key::after_name(directory, after);
    let mut found = Vec::new();
    let mut end = true;
    view.scan(Table::SnapshotName, &start, &key::after(directory), &mut |at, value| {
        if found.len() >= limit {
            end = false;
            return ControlFlow::Break(());
        }
        found.push((at[8..].to_vec(), key::number(value, 0).unwrap_or(0)));
        ControlFlow::Continue(())
    })?;
    Ok((found, end))
}

/// Returns the number of the newest snapshot of a directory; 0: it has none.
pub(crate) fn newest_of(view: &dyn View, directory: u64) -> Result<u64, StoreError> {
    let (names, _) = names(view, directory, b"", usize::MAX)?;
    Ok(names.into_iter().map(|(_, seq)| seq).max().unwrap_or(0))
}

/// Refuses to move or remove a directory that has snapshots.
pub(crate) fn refuse_to_move(view: &dyn View, directory: u64, name: &[u8]) -> ApplyResult<()> {
    match records::tree(view, directory)? {
        Some(tree) if tree.snapshot != 0 => {
            let detail = format!("{} has snapshots (see `cairn snapshot ls` and `rm`)", path::shown(name));
            Err(ErrorCode::Busy.because(detail).into())
        }
        _ => Ok(()),
    }
}
