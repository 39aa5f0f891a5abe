//! Lists removed names, summed up by the trees that they were in.

use bytes::Bytes;
use cairn_proto::fs::{
    Cred, FileKind, Removal, RemovalList, RemovedCursor, RemovedNames, RemovedTree, answer,
};
use cairn_proto::limits::MAX_PATH;
use cairn_proto::trash;

use super::table;
use crate::error::ApplyResult;
use crate::namespace::system_dirs::is_in;
use crate::store::View;
use crate::{records, time};

/// Returns a page of removals.
pub(crate) fn list(view: &dyn View, cred: &Cred, request: &RemovedNames) -> ApplyResult<answer::Result> {
    let meta = records::meta(view)?.unwrap_or_default();
    let (entries, next) = table::select(view, cred, request)?;
    let RemovedCursor { mut path, mut trees, .. } = request.cursor.clone().unwrap_or_default();
    trees.truncate(MAX_PATH);
    let mut parts = Vec::with_capacity(entries.len());
    for entry in &entries {
        let record = &entry.record;
        let is_directory = record.kind() == FileKind::Directory;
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
        parts.push(Removal {
            path: top.map_or_else(|| path.clone(), |tree| path.slice(..tree.length as usize)),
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
    let next = next.map(|cursor| RemovedCursor { path, trees, ..cursor });
    Ok(answer::Result::Removals(RemovalList { removals: trash::joined(parts), next }))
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
