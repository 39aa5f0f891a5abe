//! What files can be restored from: snapshots and the trash, as `cairn snapshot ls` and `cairn trash ls` show them to the viewer.

use cairn_metadata::trash::selection::Entry;
use cairn_metadata::trash::sums;
use cairn_proto::fs::{
    Cred, ListSnapshots, ListTrash, Removal, RemovedNames, SnapshotInfo, TrashItem, answer, query,
};
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use serde_json::{Value, json};

use super::api::{ApiResponse, ask, unreadable};
use super::listing::{encoded_path, kind};
use super::owners::Owners;
use crate::membership::member::Member;

/// Maximum number of pages of removed names that one answer reads.
const MAX_PAGES: usize = 32;
/// Maximum number of removals in an answer.
const MAX_REMOVALS: usize = 1024;

/// Answers with a page of snapshots.
pub fn snapshots(member: &Member, cred: &Cred, after: u64) -> Result<Value, ApiResponse> {
    let request = ListSnapshots { before: after, ..ListSnapshots::default() };
    let answer::Result::Snapshots(page) = ask(member, cred, query::Op::ListSnapshots(request))? else {
        return Err(unreadable());
    };
    let describe = |snapshot: &SnapshotInfo| {
        let path = [&snapshot.path[..], SNAPSHOT_DIR_NAME, &snapshot.name[..]].join(&b'/');
        json!({
            "number": snapshot.seq, "directory": String::from_utf8_lossy(&snapshot.path),
            "name": String::from_utf8_lossy(&snapshot.name), "path": encoded_path(&path),
            "time_ms": snapshot.time_ns / 1_000_000, "bytes": snapshot.bytes,
            "locked_until_ms": (snapshot.locked_until_ns != 0).then_some(snapshot.locked_until_ns / 1_000_000),
        })
    };
    let items: Vec<Value> = page.snapshots.iter().map(describe).collect();
    Ok(json!({ "items": items, "next": page.next, "end": page.end }))
}

/// Answers with a page of the trash: the viewer's own items, or all for root. The last page also has the latest removals.
pub fn trash(member: &Member, cred: &Cred, after: u64) -> Result<Value, ApiResponse> {
    let request = ListTrash { all: cred.uid == 0, after };
    let answer::Result::Trash(page) = ask(member, cred, query::Op::ListTrash(request))? else {
        return Err(unreadable());
    };
    let mut owners = Owners::load(member);
    let describe = |item: &TrashItem| {
        json!({
            "number": item.item, "name": String::from_utf8_lossy(&item.path), "kind": kind(item.kind()),
            "user": owners.user(item.uid), "time_ms": item.time_ns / 1_000_000, "bytes": item.bytes,
            "incomplete": item.is_incomplete || item.is_kept,
        })
    };
    let items: Vec<Value> = page.items.iter().map(describe).collect();

    let stats = member.view(cairn_metadata::stats).map_err(|_| unreadable())?;
    let has_removals = page.next == 0 && stats.removed_names > 0;
    let (removals, is_partial) = if has_removals { removals(member, cred)? } else { Default::default() };
    let describe = |removal: &Removal| {
        json!({
            "number": Entry::of_part(removal).id(), "name": String::from_utf8_lossy(&removal.path), "kind": kind(removal.kind()),
            "user": owners.user(removal.uid), "time_ms": removal.first_ns / 1_000_000, "bytes": removal.bytes,
            "incomplete": removal.missing > 0,
        })
    };

    Ok(json!({
        "items": items, "next": page.next, "end": page.next == 0, "keep_ms": page.keep_ns / 1_000_000,
        "removed_names": stats.removed_names, "removals": Vec::from_iter(removals.iter().map(describe)), "partial": is_partial,
    }))
}

/// Returns the latest removals that the viewer can restore, and whether any are left out.
fn removals(member: &Member, cred: &Cred) -> Result<(Vec<Removal>, bool), ApiResponse> {
    let mut names = RemovedNames { path: "/".into(), ..RemovedNames::default() };
    let mut parts = Vec::new();
    for _ in 0..MAX_PAGES {
        let answer::Result::Removals(page) = ask(member, cred, query::Op::ListRemoved(names.clone()))? else {
            return Err(unreadable());
        };
        parts.extend(page.removals);
        names.cursor = page.next;
        if names.cursor.is_none() {
            break;
        }
    }

    // A tree that goes on beyond the last page would look incomplete.
    let mut removals = sums::listed(parts);
    if let Some(cursor) = &names.cursor {
        let is_cut = |removal: &&mut Removal| cursor.path.starts_with(&removal.path);
        removals.iter_mut().filter(is_cut).for_each(|removal| removal.missing = 0);
    }

    let older = removals.len().saturating_sub(MAX_REMOVALS);
    Ok((removals.split_off(older), older > 0 || names.cursor.is_some()))
}
