//! Decides whether the trash keeps a name that is being removed, and records it.

use std::ops::ControlFlow;

use cairn_proto::ROOT_INODE;
use cairn_proto::credentials::is_protected;
use cairn_proto::fs::{FileKind, ListedXattr, Unlink};
use cairn_proto::limits::{LEVEL_0_6, MAX_PATH};
use cairn_proto::store::{Inode, InodeRights, Meta, RemovedName};
use cairn_proto::trash::{MIN_AGE_SETTING, OPT_OUT_XATTR, UNLINKS_SETTING};

use super::gaps::Removing;
use super::{DEFAULT_MIN_AGE_MS, rights, table};
use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::namespace::resolve::EntryRef;
use crate::namespace::system_dirs;
use crate::records::InodeRef;
use crate::snapshot::mirror;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, schedule, settings};

/// Maximum size of the extended attributes in the record of a directory.
const MAX_XATTR_BYTES: usize = 256 << 10;

/// What the removals in one directory have in common.
#[derive(Default)]
pub(crate) struct Site {
    directory: u64,
    /// Nothing is kept here.
    is_exempt: bool,
    path: Vec<u8>,
    guards: Vec<InodeRights>,
}

impl Site {
    fn read(batch: &Batch, directory: &InodeRef) -> ApplyResult<Site> {
        let mut way = Vec::new();
        let mut at = directory.id;
        while at != ROOT_INODE {
            let tree = dir_usage::tree(batch, at)?;
            way.push((at, Some(tree.name)));
            at = tree.parent;
        }
        way.push((ROOT_INODE, None));

        let mut site = Site { directory: directory.id, ..Site::default() };
        for (depth, (id, name)) in way.into_iter().rev().enumerate() {
            if let Some(name) = name {
                site.path.push(b'/');
                site.path.extend_from_slice(&name);
            }
            rights::add_guard(&mut site.guards, &batch.inode(id)?, depth);
            site.is_exempt |= batch.get(Table::Xattr, &key::named(id, OPT_OUT_XATTR.as_bytes()))?.is_some();
        }
        site.is_exempt |= mirror::of(batch, &directory.inode)?.is_some();
        Ok(site)
    }
}

/// The setting exists from feature level 12 on.
fn is_on(meta: &Meta) -> bool {
    meta.trash_keep_ns > 0 && settings::value(meta, UNLINKS_SETTING) == Some(1)
}

/// Returns the time of creation for a new inode. Its other times cannot tell its age: programs set them.
pub(crate) fn creation_ms(batch: &Batch) -> i64 {
    if is_on(&batch.meta) { batch.now / 1_000_000 } else { 0 }
}

/// Makes an inode as old as the one whose name it takes. A save by a rename would make an old document a new file.
pub(crate) fn inherit_age(batch: &mut Batch, heir: &mut InodeRef, replaced: &Inode) {
    if replaced.created_ms < heir.inode.created_ms {
        heir.inode.created_ms = replaced.created_ms;
        batch.set_inode(heir.id, &heir.inode);
    }
}

/// Who removes a name.
#[derive(Clone, Copy)]
pub(crate) enum Remover {
    /// The process with this number; 0: it is not known.
    Process(u64),
    /// That process, as the writer of the SQLite database whose journal this is.
    Writer(u64),
}

impl Remover {
    /// Returns the remover of an unlink, unless that bypasses the trash.
    pub fn of(meta: &Meta, request: &Unlink) -> Option<Remover> {
        if request.is_journal && meta.feature_level >= LEVEL_0_6 {
            return Some(Remover::Writer(request.remover));
        }
        (!request.skip_trash).then_some(Remover::Process(request.remover))
    }
}

/// Whether something that was created at the log time `created_ms` is new at `time_ns`.
pub(super) fn is_new(meta: &Meta, created_ms: i64, time_ns: i64) -> bool {
    let min_age_ms = settings::value(meta, MIN_AGE_SETTING).unwrap_or(DEFAULT_MIN_AGE_MS);
    (time_ns / 1_000_000).abs_diff(created_ms) < min_age_ms
}

/// Records a name that is about to be removed, if the trash keeps it. The caller stores the victim and its parent,
/// and calls `purge::names::evict` after that.
pub(crate) fn keep(
    batch: &mut Batch,
    place: &mut EntryRef,
    victim: &mut InodeRef,
    remover: Remover,
) -> ApplyResult<()> {
    let is_journal = matches!(remover, Remover::Writer(_));
    let (Remover::Process(remover) | Remover::Writer(remover)) = remover;
    let is_young = is_journal || is_new(&batch.meta, victim.inode.created_ms, batch.now);
    let keeps_whole_trees = batch.meta.feature_level >= LEVEL_0_5;
    if !is_on(&batch.meta) || (!keeps_whole_trees && (is_young || victim.inode.kind() == FileKind::Socket)) {
        return Ok(());
    }

    // A series of removals in one directory walks to the root once.
    if batch.removal_site.directory != place.parent.id {
        batch.removal_site = Site::read(batch, &place.parent)?;
    }
    let path = [&batch.removal_site.path[..], &place.name[..]].join(&b'/');
    if system_dirs::is_reserved(&path) {
        return Ok(());
    }

    // A name that is not kept counts, too, so that a restore can report it.
    let removing = Removing { path: &path, remover, now_ns: batch.now };
    let entries = removing.taken_from(&victim.inode);
    if keeps_whole_trees && !is_journal {
        removing.count_in(&mut place.parent.inode, entries.map_or(batch.now, |taken| taken.first_ns));
    }
    if batch.removal_site.is_exempt || path.len() > MAX_PATH {
        return Ok(());
    }

    let mut record = describe(batch, place, victim)?;
    if keeps_whole_trees {
        record.remover = Some(remover);
        record.is_young = is_young && entries.is_none();
        record.entries = entries;
        take_limits(batch, victim, &mut record)?;
    } else {
        // An old file may have been moved into a young directory, and needs it to come back. So that counts as old now.
        place.parent.inode.created_ms = place.parent.inode.created_ms.min(victim.inode.created_ms);
    }

    let joins_removals = batch.meta.feature_level >= LEVEL_0_6;
    if joins_removals {
        let last_old_ns = batch.meta.removed.map(|totals| totals.last_old_ns).filter(|time_ns| *time_ns > 0);
        record.is_journal = is_journal;
        record.was_emptied = removing.finds_emptied(&victim.inode);
        record.is_young &= !record.was_emptied;
        record.overlaps_old = record.is_young
            && last_old_ns.is_some_and(|time_ns| time_ns / 1_000_000 >= victim.inode.created_ms);
    }

    victim.inode.removed_names += u32::from(record.inode != 0);
    let number = table::insert(batch, &path, record);
    if joins_removals && !is_young {
        table::note_old(batch, remover, number);
        batch.meta.removed.get_or_insert_default().last_old_ns = batch.now;
    }
    Ok(())
}

/// Returns the record of a name in the directory of the batch's site.
fn describe(batch: &Batch, place: &EntryRef, victim: &InodeRef) -> Result<RemovedName, StoreError> {
    let mut record = RemovedName {
        time_ns: batch.now,
        kind: victim.inode.kind,
        uid: victim.inode.uid,
        bytes: victim.inode.allocated,
        size: victim.inode.size,
        overwrites: victim.inode.overwrites,
        parent: Some(rights::of(&place.parent.inode, 0)),
        parent_mtime_ns: place.parent.inode.mtime_ns,
        guards: batch.removal_site.guards.clone(),
        ..RemovedName::default()
    };

    if victim.inode.kind() == FileKind::Directory {
        let at_rest =
            Inode { delegated_to: 0, delegated_quota: 0, removals: Vec::new(), ..victim.inode.clone() };
        record.directory = Some(Box::new(at_rest));
        record.xattrs = xattrs(batch, victim.id)?;
    } else {
        record.inode = victim.id;
        record.rights = Some(rights::of(&victim.inode, 0));
    }
    Ok(record)
}

/// Moves the quota and the schedules of a directory into its record.
fn take_limits(batch: &mut Batch, victim: &InodeRef, record: &mut RemovedName) -> Result<(), StoreError> {
    if victim.inode.kind() == FileKind::Directory {
        let tree = dir_usage::tree(batch, victim.id)?;
        record.max_inodes = tree.max_inodes;
        record.max_bytes = tree.max_bytes;
        record.schedules = schedule::take(batch, victim.id)?;
    }
    Ok(())
}

fn xattrs(view: &dyn View, id: u64) -> Result<Vec<ListedXattr>, StoreError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    view.scan(Table::Xattr, &key::one(id), &key::after(id), &mut |at, value| {
        let name = &at[8..];
        if !is_protected(name) && bytes + name.len() + value.len() <= MAX_XATTR_BYTES {
            bytes += name.len() + value.len();
            found.push(ListedXattr { name: name.to_vec().into(), value: Some(value.to_vec().into()) });
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
