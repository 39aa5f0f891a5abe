//! Puts removed names back, from the top down and in bounded steps.
//!
//! Each name is restored completely or not at all, and by its path alone. So a restore that was interrupted can begin again.
//! No symbolic link is followed: another user may have put one in the place of a directory.

use cairn_proto::fs::{Cred, FileKind, KeptEntry, RemovedCursor, RemovedStep, RestoreRemoved, outcome};
use cairn_proto::limits::{LEVEL_0_5, MAX_LINKS};
use cairn_proto::store::{Inode, InodeRights, RemovedName};
use cairn_proto::{DelegationConflict, ErrorCode, ROOT_INODE, path, trash};

use super::table::{self, Entry};
use super::{gaps, rights};
use crate::accounting::{dir_usage, limits, portion, usage};
use crate::data::tail;
use crate::error::{ApplyError, ApplyResult};
use crate::namespace::create::{self, Creator};
use crate::namespace::entry::add_entry;
use crate::namespace::inode::{child, load};
use crate::namespace::permission::{SEARCH, require_add, require_at};
use crate::namespace::resolve::EntryRef;
use crate::namespace::{open, system_dirs, xattr};
use crate::records::InodeRef;
use crate::sessions::delegation;
use crate::snapshot::mirror;
use crate::store::Table;
use crate::trash::purge::names as purge;
use crate::txn::batch::Batch;
use crate::{key, schedule};

/// Number of names in all paths at which a step ends, as the log waits for their lookups.
const MAX_LOOKUPS: usize = 4096;

/// What holds for all names of a restore.
struct Restore<'a> {
    cred: &'a Cred,
    /// The path that is restored, and the one that it gets.
    from: Vec<&'a [u8]>,
    to: Vec<&'a [u8]>,
    /// The user has chosen the place, and so decided who can reach it.
    is_moved: bool,
    makes_parents: bool,
    first_inode: u64,
}

/// Takes a step.
pub(crate) fn restore(
    batch: &mut Batch,
    cred: &Cred,
    request: &RestoreRemoved,
) -> ApplyResult<outcome::Result> {
    let selection =
        request.names.as_ref().ok_or_else(|| ErrorCode::Malformed.because("the request selects no names"))?;
    let (entries, next) = table::select(batch, cred, selection)?;
    let is_moved = !request.to.is_empty();
    let first_inode = selection.cursor.as_ref().map_or(batch.meta.next_inode, |cursor| cursor.first_inode);
    let restore = Restore {
        cred,
        from: path::components(&selection.path)?,
        to: path::components(if is_moved { &request.to[..] } else { &selection.path[..] })?,
        is_moved,
        makes_parents: request.parents,
        first_inode,
    };

    let mut done = RemovedStep { next, ..RemovedStep::default() };
    let mut lookups = 0;
    let mut finished = 0;
    let mut previous = selection.cursor.as_ref().map(|cursor| table::path_in(&cursor.after));
    for entry in &entries {
        let former = entry.path();
        let mut target = restore.to.clone();
        target.extend(path::components(&former)?.into_iter().skip(restore.from.len()));
        lookups += target.len();

        // A program may have removed one name several times. The last version comes first, and the others stay.
        let is_repeated = previous.replace(former.clone()).as_ref() == Some(&former);
        let is_superseded =
            is_repeated && entry.record.directory.is_none() && batch.meta.feature_level >= LEVEL_0_5;
        if !is_superseded && !restore.is_placeholder(batch, entry, selection.first)? {
            match restore.attempt(batch, entry, &target) {
                Ok(()) => {
                    done.names += 1;
                    done.bytes = done.bytes.saturating_add(entry.record.bytes);
                }
                Err(ApplyError::Refused(error)) => {
                    done.kept.push(KeptEntry { path: entry.path().into(), error: Some(error.into()) });
                }
                // The next step begins with the recall, so the work before it is not done again.
                Err(ApplyError::Delegated(_)) if finished > 0 => break,
                Err(error) => return Err(error),
            }
        }

        done.gaps.extend(gaps::of(batch, cred, entry));
        finished += 1;
        if lookups >= MAX_LOOKUPS {
            break;
        }
    }

    done.gaps = trash::summed(done.gaps);
    if finished < entries.len() {
        let after = entries[finished - 1].key.clone().into();
        done.next = Some(RemovedCursor { after, ..RemovedCursor::default() });
    }
    if let Some(next) = &mut done.next {
        next.first_inode = first_inode;
    }
    Ok(outcome::Result::RemovedStep(done))
}

impl Restore<'_> {
    /// Whether a name is a new, empty directory in the place of one that the same removal had taken with its entries.
    fn is_placeholder(&self, batch: &Batch, entry: &Entry, first: u64) -> ApplyResult<bool> {
        if !entry.record.is_young || entry.record.directory.is_none() {
            return Ok(false);
        }

        let oldest = table::next_at(batch, &entry.path(), first.saturating_sub(1))?;
        Ok(oldest.is_some_and(|Entry { record, .. }| {
            record.entries.is_some()
                && record.remover == entry.record.remover
                && rights::could_remove(self.cred, &record, self.from.len())
        }))
    }

    /// Restores a name, or changes nothing.
    fn attempt(&self, batch: &mut Batch, entry: &Entry, target: &[&[u8]]) -> ApplyResult<()> {
        let point = batch.savepoint();
        let result = self.put_back(batch, entry, target).and_then(|()| usage::apply_deltas(batch));
        if result.is_err() {
            batch.roll_back(point);
        }
        result
    }

    fn put_back(&self, batch: &mut Batch, entry: &Entry, target: &[&[u8]]) -> ApplyResult<()> {
        let record = &entry.record;
        let Some((name, above)) = target.split_last() else {
            return Err(ErrorCode::Exists.because("/").into());
        };
        if system_dirs::is_reserved(&table::path_of(target)) {
            return Err(ErrorCode::NotPermitted.because("the path is reserved; choose another").into());
        }
        let (parent, mut guards) = self.walk(batch, above, entry)?;
        self.require_guards(&guards, &record.guards)?;
        self.require_owner(&parent.inode, record.parent.as_ref().map_or(0, |former| former.uid))?;

        match (child(batch, parent.id, name)?, &record.directory) {
            (None, _) => self.add(batch, parent, name, record)?,
            // The entries of the removed directory go into this one.
            (Some(found), Some(directory)) if found.inode.kind() == FileKind::Directory => {
                self.require_owner(&found.inode, record.uid)?;
                let mut former = Vec::new();
                rights::add_guard(&mut former, directory, self.from.len());
                rights::add_guard(&mut guards, &found.inode, target.len());
                self.require_guards(&guards, &former)?;
            }
            (Some(_), _) => return Err(ErrorCode::Exists.because(path::shown(name)).into()),
        }

        // The directory of the top stays in the trash.
        if target.len() == self.to.len() {
            gaps::uncount(batch, entry)?;
        }
        table::remove(batch, entry);
        Ok(())
    }

    /// Returns the directory at a path with its guards, and makes what is missing of it for `entry`.
    fn walk(
        &self,
        batch: &mut Batch,
        names: &[&[u8]],
        entry: &Entry,
    ) -> ApplyResult<(InodeRef, Vec<InodeRights>)> {
        let mut here = load(batch, ROOT_INODE)?;
        let mut guards = Vec::new();
        self.enter(batch, &here, b"/")?;
        rights::add_guard(&mut guards, &here.inode, 0);
        for (index, name) in names.iter().enumerate() {
            here = match child(batch, here.id, name)? {
                Some(found) => found,
                None => {
                    let parent = here.id;
                    let place = EntryRef { parent: here, name: name.to_vec() };
                    self.add_parent(batch, place, &names[..=index], entry)?;
                    child(batch, parent, name)?.ok_or(ErrorCode::NotFound)?
                }
            };
            self.enter(batch, &here, name)?;
            rights::add_guard(&mut guards, &here.inode, index + 1);
        }
        Ok((here, guards))
    }

    fn enter(&self, batch: &Batch, directory: &InodeRef, name: &[u8]) -> ApplyResult<()> {
        if directory.inode.kind() != FileKind::Directory {
            return Err(ErrorCode::NotDirectory.because(path::shown(name)).into());
        }
        require_at(self.cred, &directory.inode, SEARCH, name)?;

        // The caller's own client would not learn of the new names either.
        let session = directory.inode.delegated_to;
        if batch.caller_session == Some(session) {
            return Err(DelegationConflict { directory: directory.id, session, tail_chunk: 0 }.into());
        }
        mirror::check_writable(batch, &directory.inode)
    }

    /// Makes a missing directory as it was. Its record stays, with the entries that are not selected.
    fn add_parent(
        &self,
        batch: &mut Batch,
        place: EntryRef,
        target: &[&[u8]],
        entry: &Entry,
    ) -> ApplyResult<()> {
        let former = match target.get(self.to.len()..) {
            Some(below) => Some([table::path_of(&self.from), table::path_of(below)].concat()),
            None => (!self.is_moved).then(|| table::path_of(target)),
        };
        if let Some(former) = former
            && let Some(record) = table::directory_at(batch, &former, entry.number())?
            && rights::could_remove(self.cred, &record, usize::MAX)
        {
            return self.add(batch, place.parent, &place.name, &record);
        }

        // After `rm d/*`, no record stands for the chosen destination itself.
        let is_destination = self.is_moved && target.len() == self.to.len();
        if !self.makes_parents && !is_destination {
            let detail =
                format!("the directory {} is missing; use --parents or --to", path::shown(&place.name));
            return Err(ErrorCode::NotFound.because(detail).into());
        }
        let creator = Creator { uid: self.cred.uid, gid: self.cred.gid, umask: 0 };
        create::make(batch, self.cred, place, create::directory(0o700), &creator).map(drop)
    }

    /// Refuses a directory that another user has made in the place of the former one.
    fn require_owner(&self, directory: &Inode, former_uid: u32) -> ApplyResult<()> {
        if self.is_moved || [0, self.cred.uid, former_uid].contains(&directory.uid) {
            return Ok(());
        }
        Err(ErrorCode::PermissionDenied.because("its directory has another owner now; use --to").into())
    }

    /// Refuses a place that somebody can reach who could not reach the former one.
    fn require_guards(&self, present: &[InodeRights], former: &[InodeRights]) -> ApplyResult<()> {
        let is_met = |guard: &InodeRights| {
            (self.is_moved && (guard.depth as usize) < self.from.len())
                || present.iter().any(|other| rights::replaces(self.cred, other, guard))
        };
        if former.iter().all(is_met) {
            return Ok(());
        }
        let detail = "its directory may admit more users than before; use --to with a private directory";
        Err(ErrorCode::PermissionDenied.because(detail).into())
    }

    /// Gives the inode of a record a name that is free.
    fn add(
        &self,
        batch: &mut Batch,
        mut parent: InodeRef,
        name: &[u8],
        record: &RemovedName,
    ) -> ApplyResult<()> {
        require_add(self.cred, &parent.inode)?;
        let mut restored = match &record.directory {
            Some(directory) => new_directory(batch, directory, record)?,
            None => self.relink(batch, record)?,
        };
        let mtime_ns = parent.inode.mtime_ns.min(record.parent_mtime_ns);
        batch.touch(&mut restored.inode);
        // A count must not include what has come back.
        parent.inode.removals.clear();
        add_entry(batch, &mut parent, name, &mut restored)?;
        batch.set_inode(restored.id, &restored.inode);
        if record.directory.is_some() {
            restore_limits(batch, restored.id, record)?;
        }

        // A restored directory ends with the mtime that it had before its first entry was removed.
        if parent.id >= self.first_inode {
            parent.inode.mtime_ns = mtime_ns;
            batch.set_inode(parent.id, &parent.inode);
        }
        Ok(())
    }

    /// Turns a removed name of a file into a link. The caller adds the entry, and stores the file.
    fn relink(&self, batch: &mut Batch, record: &RemovedName) -> ApplyResult<InodeRef> {
        let id = record.inode;
        let mut inode = table::inode_of(batch, record)?;
        delegation::check_file(batch, id, &inode)?;
        mirror::check_writable(batch, &inode)?;
        tail::check(batch, &inode)?;
        if inode.nlink >= MAX_LINKS {
            return Err(ErrorCode::TooManyLinks.into());
        }

        // Through another name or an open descriptor, it may get content or rights that were not meant for this user.
        let is_as_removed = inode.nlink == 0
            && (inode.size, inode.overwrites) == (record.size, record.overwrites)
            && record.rights == Some(rights::of(&inode, 0));
        if !is_as_removed && ![0, inode.uid].contains(&self.cred.uid) {
            let detail = "it has another name, or has changed since its removal; have its owner restore it";
            return Err(ErrorCode::PermissionDenied.because(detail).into());
        }

        purge::revive(batch, &mut inode);
        open::forget(batch, open::LEADER, id);
        inode.removed_names -= 1;
        inode.nlink += 1;
        Ok(InodeRef { id, inode })
    }
}

/// Makes a directory like a removed one. It gets a new number: Linux takes the old one for dead while a process is in it.
fn new_directory(batch: &mut Batch, former: &Inode, record: &RemovedName) -> ApplyResult<InodeRef> {
    let id = batch.new_inode()?;
    batch.meta.directories += 1;
    for attribute in &record.xattrs {
        let value = attribute.value.as_deref().unwrap_or_default();
        batch.set(Table::Xattr, &key::named(id, &attribute.name), value.to_vec());
    }
    xattr::outdate_arrival_note(batch, id)?;
    Ok(InodeRef { id, inode: former.clone() })
}

/// Gives a new directory the quota and the schedules of a removed one.
fn restore_limits(batch: &mut Batch, id: u64, record: &RemovedName) -> ApplyResult<()> {
    let mut tree = dir_usage::tree(batch, id)?;
    tree.max_inodes = record.max_inodes;
    tree.max_bytes = record.max_bytes;
    if limits::is_limited(&tree) {
        dir_usage::set_tree(batch, id, &tree);
        portion::store(batch, id, Vec::new());
    }

    record.schedules.iter().try_for_each(|former| schedule::resume(batch, id, former))
}
