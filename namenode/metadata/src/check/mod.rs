//! The state checker: everything that must always be true of a namespace.
//!
//! It reads the whole store, so it serves tests, simulation and an operator's check, not the hot path.

pub(crate) mod fsck;
mod owners;
mod policies;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{ChunkState, FileKind};
use cairn_proto::store::{Chunk, Dentry, DirUsage, Inode};
use prost::Message;

pub use self::policies::policies;
use crate::accounting::{dir_usage, limits, migrate};
use crate::data::{chunk_index, extents, spans, tail};
use crate::namespace::acl;
use crate::sessions::lock;
use crate::store::{StoreError, Table, View};
use crate::trash;
use crate::{key, records};

fn table<M: Message + Default>(view: &dyn View, table: Table) -> Result<Vec<(Vec<u8>, M)>, StoreError> {
    let mut rows = Vec::new();
    view.scan(table, &[], &[], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().map(|(key, value)| Ok((key, records::decode(table, &value)?))).collect()
}

fn keys(view: &dyn View, table: Table) -> Result<BTreeSet<Vec<u8>>, StoreError> {
    let mut found = BTreeSet::new();
    view.scan(table, &[], &[], &mut |key, _| {
        found.insert(key.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

fn by_id<M: Message + Default>(view: &dyn View, of: Table) -> Result<BTreeMap<u64, M>, StoreError> {
    let rows = table(view, of)?;
    Ok(rows.into_iter().filter_map(|(key, record)| Some((key::number(&key, 0)?, record))).collect())
}

/// Returns a description of everything that is wrong. Empty: the namespace is sound.
pub fn check(view: &dyn View) -> Result<Vec<String>, StoreError> {
    let mut inodes: BTreeMap<u64, Inode> = by_id(view, Table::Inode)?;
    let chunks: BTreeMap<u64, Chunk> = by_id(view, Table::Chunk)?;
    let mut problems = Vec::new();
    check_extents(view, &inodes, &chunks, &mut problems)?;
    inodes.retain(|_, inode| !records::is_deleted(inode));
    tail::check_all(&inodes, &chunks, &mut problems);
    trash::names::check(view, &inodes, &mut problems)?;
    inodes.retain(|_, inode| inode.retained.is_none());
    check_tree(view, &inodes, &mut problems)?;
    check_chunks(view, &chunks, &mut problems)?;
    chunk_index::check(view, &chunks, &mut problems)?;
    snapshots::check(view, &chunks, &mut problems)?;
    check_totals(view, &inodes, &chunks, &mut problems)?;
    check_usage(view, &inodes, &mut problems)?;
    owners::check(view, &inodes, &mut problems)?;
    lock::check(view, &mut problems)?;
    Ok(problems)
}

/// As [`check`], for the totals of the owners alone.
#[cfg(test)]
pub(crate) fn check_owners(view: &dyn View) -> Result<Vec<String>, StoreError> {
    let mut inodes: BTreeMap<u64, Inode> = by_id(view, Table::Inode)?;
    inodes.retain(|_, inode| !records::is_deleted(inode) && inode.retained.is_none());
    let mut problems = Vec::new();
    owners::check(view, &inodes, &mut problems)?;
    Ok(problems)
}

fn check_tree(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut names: BTreeMap<u64, u32> = BTreeMap::new();
    let mut entries: BTreeMap<u64, (u64, u32)> = BTreeMap::new();
    for (at, dentry) in table::<Dentry>(view, Table::Dentry)? {
        let parent = key::number(&at, 0).unwrap_or(0);
        let Some(child) = inodes.get(&dentry.inode) else {
            problems.push(format!("a name in directory {parent} leads to missing inode {}", dentry.inode));
            continue;
        };
        let count = entries.entry(parent).or_default();
        count.0 += 1;
        *names.entry(dentry.inode).or_default() += 1;
        if child.kind() == FileKind::Directory {
            count.1 += 1;
            if child.parent != parent {
                problems
                    .push(format!("directory {} lies in {parent} but says {}", dentry.inode, child.parent));
            }
        }
        if child.kind != dentry.kind {
            problems.push(format!("the name of inode {} has another kind", dentry.inode));
        }
    }
    for (&id, inode) in inodes {
        let (held, directories) = entries.get(&id).copied().unwrap_or_default();
        let named = names.get(&id).copied().unwrap_or(0);
        let (links, known) = if inode.kind() == FileKind::Directory {
            (2 + directories, id == ROOT_INODE || named == 1)
        } else {
            (named, named > 0 || crate::namespace::open::is_open(view, id)?)
        };
        if inode.nlink != links {
            problems.push(format!("inode {id} has {links} links but says {}", inode.nlink));
        }
        if !known {
            problems.push(format!("inode {id} has no name and nobody holds it open"));
        }
        if let Some(what) = acl::find_problem(inode) {
            problems.push(format!("inode {id} {what}"));
        }
        if inode.entries != held {
            problems.push(format!("directory {id} has {held} entries but says {}", inode.entries));
        }
    }
    Ok(())
}

fn check_extents(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut live: BTreeMap<u64, u64> = BTreeMap::new();
    let (mut references, mut spilled, mut backlogs) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (&id, inode) in inodes {
        let (mut at, mut own) = (0, 0);
        let mut all = extents::stale(view, id, inode, usize::MAX)?;
        for extent in extents::touching(view, id, inode, (0, u64::MAX), usize::MAX)? {
            let range = (extent.file_offset, extents::end_of(&extent));
            let is_in_one_span = spans::parts(spans::of(inode), range).count() == 1;
            if range.0 < at || range.1 > inode.size || !is_in_one_span || records::is_deleted(inode) {
                problems.push(format!("inode {id}: extent at {} is out of place", extent.file_offset));
            }
            (at, own) = (range.1, own + extent.length);
            all.push((spans::layer_at(inode, extent.file_offset), extent));
        }
        for (layer, extent) in &all {
            *live.entry(extent.chunk).or_default() += extent.length;
            let held = chunks.get(&extent.chunk).map_or(0, |chunk| chunk.length);
            if extent.chunk_offset + extent.length > held {
                problems.push(format!("inode {id}: extent past the end of chunk {}", extent.chunk));
            }
            references.insert(extents::reference(id, *layer, extent).to_vec());
            spilled.extend(inode.spilled.then(|| key::extent(id, *layer, extents::end_of(extent)).to_vec()));
        }
        let uncounted = inode.backlog.as_ref().map_or(0, |backlog| backlog.uncounted_bytes);
        let allocated = all.iter().map(|(_, extent)| extent.length).sum::<u64>().saturating_sub(uncounted);
        if allocated != inode.allocated || allocated < own {
            problems.push(format!(
                "inode {id} has {} allocated bytes but says {}",
                allocated.max(own),
                inode.allocated
            ));
        }
        backlogs.extend(inode.backlog.is_some().then(|| key::one(id).to_vec()));
    }
    if keys(view, Table::Extent)? != spilled {
        problems.push("table extent has extents of no file".into());
    }
    if keys(view, Table::Backlog)? != backlogs {
        problems.push("the index of backlogs does not match the files".into());
    }
    for (&id, chunk) in chunks {
        let counted = live.get(&id).copied().unwrap_or(0);
        if counted != chunk.live_bytes {
            problems.push(format!("chunk {id} has {counted} live bytes but says {}", chunk.live_bytes));
        }
    }
    if keys(view, Table::ChunkRef)? != references {
        problems.push("the index of chunk references does not match the extents".into());
    }
    Ok(())
}

fn check_chunks(
    view: &dyn View,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut held = BTreeSet::new();
    let mut open = BTreeSet::new();
    for (&id, chunk) in chunks {
        for &node in chunk.replicas.iter().chain(&chunk.pending_deletion) {
            if !held.insert(key::node_chunk(node, id).to_vec()) {
                problems.push(format!("chunk {id} lists node {node} twice"));
            }
        }
        let classified =
            chunk.replicas.iter().filter(|node| crate::classes::of_replica(chunk, **node).is_some());
        if chunk.replica_classes.len() != chunk.classes.map_or(0, |_| classified.count()) {
            problems.push(format!("chunk {id} has stray classes of replicas"));
        }
        // A chunk that is being gathered has no replica at first, and no byte that a file could lose.
        let is_dead = records::is_dead(chunk);
        if chunk.replicas.is_empty() && !chunk.is_given_up && (!is_dead || chunk.state() == ChunkState::Open)
        {
            problems.push(format!("chunk {id} has no replica"));
        }
        if chunk.state() == ChunkState::Open {
            open.insert(key::two(chunk.session, id).to_vec());
        }
        if is_dead != (chunk.dead_since_ns != 0) {
            problems.push(format!("chunk {id} does not know since when it is dead"));
        }
    }
    if keys(view, Table::NodeChunk)? != held {
        problems.push("the index of replicas by node does not match the chunks".into());
    }
    if keys(view, Table::SessionChunk)? != open {
        problems.push("the index of open chunks by session does not match the chunks".into());
    }
    for at in open {
        if records::session(view, key::number(&at, 0).unwrap_or(0))?.is_none() {
            problems
                .push(format!("chunk {} is open but its session is gone", key::number(&at, 1).unwrap_or(0)));
        }
    }
    Ok(())
}

fn check_totals(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    chunks: &BTreeMap<u64, Chunk>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let directories = inodes.values().filter(|inode| inode.kind() == FileKind::Directory).count() as u64;
    let open = chunks.values().filter(|chunk| chunk.state() == ChunkState::Open).count() as u64;
    let live: u64 = chunks.values().map(|chunk| chunk.live_bytes).sum();
    let counted = (inodes.len() as u64 - directories, directories, open, chunks.len() as u64 - open, live);
    let recorded = (meta.files, meta.directories, meta.open_chunks, meta.sealed_chunks, meta.live_bytes);
    if counted != recorded {
        problems.push(format!("totals are {counted:?} but the record says {recorded:?}"));
    }
    Ok(())
}

/// Counts all usage anew from the names and the files.
fn check_usage(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let mut direct = BTreeMap::from([(ROOT_INODE, dir_usage::root())]);
    let mut homes: BTreeMap<u64, BTreeMap<u64, u64>> = BTreeMap::new();
    for (at, dentry) in table::<Dentry>(view, Table::Dentry)? {
        let parent = key::number(&at, 0).unwrap_or(0);
        direct.entry(parent).or_default().inodes += 1;
        if dentry.kind() == FileKind::Directory {
            let tree: &mut DirUsage = direct.entry(dentry.inode).or_default();
            tree.parent = parent;
            tree.name = at[8..].to_vec().into();
        } else {
            *homes.entry(dentry.inode).or_default().entry(parent).or_default() += 1;
        }
    }
    let mut links = BTreeSet::new();
    for (&id, inode) in inodes.iter().filter(|(_, inode)| inode.kind() != FileKind::Directory) {
        let names = homes.remove(&id).unwrap_or_default();
        let home = names.keys().next().copied().unwrap_or(0);
        if inode.parent != home {
            problems.push(format!("the bytes of inode {id} belong to {home} but it says {}", inode.parent));
        }
        if let Some(tree) = direct.get_mut(if inode.is_charged { &inode.former_quota } else { &home }) {
            tree.bytes += inode.allocated;
        }
        if names.values().sum::<u64>() > 1 {
            links.extend(names.into_iter().map(|(directory, count)| (id, directory, count)));
        }
    }
    let recorded = links_of(view)?;
    if recorded != links {
        problems.push(format!("files with several names are {links:?} but the records say {recorded:?}"));
    }
    let mut limited = BTreeSet::new();
    let mut trees: BTreeMap<u64, DirUsage> = by_id(view, Table::DirUsage)?;
    trash::charge::check_all(view, &trees, problems)?;
    for (id, mut tree) in migrate::sums(&direct) {
        let recorded = trees.remove(&id).unwrap_or_default();
        if limits::is_limited(&recorded) {
            limited.insert(key::one(id).to_vec());
        }
        tree.charged_quotas.clone_from(&recorded.charged_quotas);
        let DirUsage { max_inodes, max_bytes, snapshot, last_snapshot, overdraft, name_overdraft, .. } =
            recorded;
        let counted =
            DirUsage { max_inodes, max_bytes, snapshot, last_snapshot, overdraft, name_overdraft, ..tree };
        if counted != recorded {
            problems.push(format!("directory {id} is {counted:?} but its record says {recorded:?}"));
        }
    }
    problems.extend(trees.keys().map(|id| format!("directory {id} is counted but not there")));
    for at in keys(view, Table::Trash)? {
        if !key::number(&at, 0).is_some_and(|id| direct.contains_key(&id)) {
            problems.push(format!("an item of the trash lies in {at:?}, which is no directory"));
        }
    }
    crate::accounting::portion::check_all(
        view,
        limited.iter().filter_map(|at| key::number(at, 0)),
        problems,
    )?;
    if keys(view, Table::Quota)? != limited {
        problems.push("the index of quotas does not match the directories".into());
    }
    Ok(())
}

/// Returns (inode, directory, names) of files with several names.
fn links_of(view: &dyn View) -> Result<BTreeSet<(u64, u64, u64)>, StoreError> {
    let mut found = BTreeSet::new();
    view.scan(Table::HardLinkParent, &[], &[], &mut |at, value| {
        let number = |index| key::number(at, index).unwrap_or(0);
        found.insert((number(0), number(1), key::number(value, 0).unwrap_or(0)));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
