//! Lists removed names: each by itself, or summed up by the trees that they were in.

use bytes::Bytes;
use cairn_proto::fs::{
    Cred, FileKind, Removal, RemovalList, RemovedCursor, RemovedEntry, RemovedNames, RemovedState,
    RemovedTree, TrashHorizon, answer,
};
use cairn_proto::limits::MAX_PATH;
use cairn_proto::path::components;
use cairn_proto::store::{Meta, RemovedName};

use super::{capture, gaps, table};
use crate::error::ApplyResult;
use crate::namespace::system_dirs::is_in;
use crate::store::{StoreError, View};
use crate::trash::sums;
use crate::{records, time};

/// Returns a page of removals.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &RemovedNames) -> ApplyResult<answer::Result> {
    let RemovedCursor { mut path, mut trees, date_offset_ns, .. } =
        request.cursor.clone().unwrap_or_default();
    trees.truncate(MAX_PATH);

    // Each log entry moves the dates a little, and a selection compares those of different pages.
    let mut meta = records::meta(view)?.unwrap_or_default();
    meta.date_offset_ns = date_offset_ns.unwrap_or(meta.date_offset_ns);

    let (mut entries, next) = table::select(view, cred, request)?;
    let listed = table::path_of(&components(&request.path)?);
    entries.retain(|entry| request.each_name || entry.returns_with(&listed));

    let mut parts = Vec::with_capacity(entries.len());
    for entry in &entries {
        let record = &entry.record;
        let is_directory = record.directory.is_some();
        let is_blank = is_directory || (record.kind() == FileKind::File && record.size == 0);

        // A name counts for the highest directory above it that was removed after it, by the same process.
        let previous = std::mem::replace(&mut path, Bytes::from(entry.path()));
        trees.retain(|tree| previous.get(..tree.length as usize).is_some_and(|above| is_in(&path, above)));
        let remover = record.remover();
        let top = top_among(&trees, &path, entry.number(), remover);
        let is_inside = top.is_some_and(|tree| (tree.length as usize) < path.len());
        let own = RemovedTree { length: path.len() as u32, number: entry.number(), remover };
        let top = top.or(is_directory.then_some(own));
        trees.extend(top.filter(|top| *top == own));

        let date_ns = time::date_at(&meta, record.time_ns);
        let top_length = top.map_or(path.len(), |tree| tree.length as usize);
        let details = request.each_name.then(|| describe(view, &meta, cred, record)).transpose()?;
        parts.push(Removal {
            entry: details.map(|details| RemovedEntry { rest: path.slice(top_length..), ..details }),
            path: path.slice(..top_length),
            kind: if is_inside { FileKind::Directory.into() } else { record.kind },
            uid: record.uid,
            first: entry.number(),
            last: entry.number(),
            first_ns: date_ns,
            last_ns: date_ns,
            names: 1,
            files: u64::from(!is_blank),
            bytes: record.bytes,
            remover: record.remover,
            missing: record.entries.map_or(0, |taken| taken.count as i64) - i64::from(is_inside),
            is_young: record.is_young && !is_inside,
            top: top.filter(|_| remover != 0).map_or(0, |tree| tree.number),
        });
    }

    let date_offset_ns = Some(meta.date_offset_ns);
    let next = next.map(|cursor| RemovedCursor { path, trees, date_offset_ns, ..cursor });
    let removals = if request.each_name { parts } else { sums::joined(parts) };
    Ok(answer::Result::Removals(RemovalList { removals, next, horizon: horizon(&meta) }))
}

/// Returns what a selection needs to know of a name, apart from its path.
fn describe(
    view: &dyn View,
    meta: &Meta,
    cred: &Cred,
    record: &RemovedName,
) -> Result<RemovedEntry, StoreError> {
    let times = table::tombstone_for(view, record)?;
    let state = match record.tombstone {
        Some(tombstone) if tombstone.is_early => RemovedState::Purged,
        Some(_) => RemovedState::Expired,
        None if record.is_journal => RemovedState::Journal,
        None => RemovedState::Kept,
    };

    let taken = record.entries.unwrap_or_default();
    Ok(RemovedEntry {
        rest: Bytes::new(),
        kind: record.kind,
        state: state.into(),
        is_new: capture::is_new(meta, times.created_ms, record.time_ns),
        created_ns: time::date_at(meta, times.created_ms.saturating_mul(1_000_000)),
        mtime_ns: times.mtime_ns,
        parent_mtime_ns: record.parent_mtime_ns,
        taken: taken.count,
        taken_since_ns: time::date_at(meta, taken.first_ns),
        was_emptied: record.was_emptied,
        cause: gaps::cause(meta, cred, record).into(),
    })
}

fn horizon(meta: &Meta) -> Option<TrashHorizon> {
    let date = |time_ns: Option<i64>| time_ns.map(|time_ns| time::date_at(meta, time_ns));
    let TrashHorizon { oldest_ns, young_ns, overflow_ns } = meta.removed?.horizon?;
    Some(TrashHorizon {
        oldest_ns: date(oldest_ns),
        young_ns: date(young_ns),
        overflow_ns: date(overflow_ns),
    })
}

/// Returns the one of the trees at and above a name that has taken it.
///
/// Each time that a known process removes a directory is a removal of its own. An unknown one may be an S3 gateway, which creates
/// and removes the directories of one tree many times.
fn top_among(trees: &[RemovedTree], path: &[u8], number: u64, remover: u64) -> Option<RemovedTree> {
    let has_taken = |tree: &&RemovedTree| {
        tree.remover == remover
            && tree.number > number
            && (remover == 0 || (tree.length as usize) < path.len())
    };
    trees.iter().filter(has_taken).min_by_key(|tree| (tree.length, tree.number)).copied()
}
