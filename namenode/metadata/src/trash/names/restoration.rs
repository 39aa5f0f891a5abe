//! Puts removed names back, from the top down and in bounded steps.
//!
//! Each name is restored completely or not at all, and by its path alone. So a restore that was interrupted can begin again.
//! No symbolic link is followed: another user may have put one in the place of a directory.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, KeptEntry, RemovedNames, RemovedStep, RestoreRemoved, outcome};
use cairn_proto::limits::{LEVEL_0_6, MAX_LINKS};
use cairn_proto::store::{Inode, InodeRights, RemovedName};
use cairn_proto::{DelegationConflict, Error, ErrorCode, ROOT_INODE, path};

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
use crate::owners::limits::OwnerLimits;
use crate::records::InodeRef;
use crate::sessions::delegation;
use crate::snapshot::mirror;
use crate::store::Table;
use crate::trash::level_13;
use crate::trash::purge::names as purge;
use crate::txn::batch::Batch;
use crate::{key, schedule};

/// Number of names in all paths at which a step ends, as the log waits for their lookups.
const MAX_LOOKUPS: usize = 4096;

/// What holds for all names of a restore.
pub(in crate::trash) struct Restore<'a> {
    pub cred: &'a Cred,
    /// The path that is restored, and the one that it gets.
    pub from: Vec<&'a [u8]>,
    to: Vec<&'a [u8]>,
    /// The user has chosen the place, and so decided who can reach it.
    is_moved: bool,
    makes_parents: bool,
    pub first_inode: u64,
}

/// Takes a step.
pub(crate) fn restore(
    batch: &mut Batch,
    cred: &Cred,
    request: &RestoreRemoved,
) -> ApplyResult<outcome::Result> {
    let selection =
        request.names.as_ref().ok_or_else(|| ErrorCode::Malformed.because("the request selects no names"))?;
    let is_moved = !request.to.is_empty();
    let restore = Restore {
        cred,
        from: path::components(&selection.path)?,
        to: path::components(if is_moved { &request.to[..] } else { &selection.path[..] })?,
        is_moved,
        makes_parents: request.parents,
        first_inode: selection.cursor.as_ref().map_or(batch.meta.next_inode, |cursor| cursor.first_inode),
    };

    let done = match selection.numbers.is_empty() || batch.meta.feature_level < LEVEL_0_6 {
        true => level_13::restore_range(batch, &restore, selection)?,
        false => restore.by_numbers(batch, selection)?,
    };
    Ok(outcome::Result::RemovedStep(done))
}

/// The progress of one step.
#[derive(Default)]
pub(in crate::trash) struct Step {
    pub done: RemovedStep,
    /// Number of names that it has dealt with.
    pub passed: usize,
    lookups: usize,
}

impl Step {
    /// Counts a name as dealt with, and returns whether the step goes on.
    pub fn pass(&mut self, lookups: usize) -> bool {
        self.passed += 1;
        self.lookups += lookups;
        self.lookups < MAX_LOOKUPS
    }

    fn keep(&mut self, path: Vec<u8>, error: Error) {
        self.done.kept.push(KeptEntry { path: path.into(), error: Some(error.into()) });
    }
}

impl<'a> Restore<'a> {
    fn by_numbers(&self, batch: &mut Batch, selection: &RemovedNames) -> ApplyResult<RemovedStep> {
        let mut step = Step::default();
        for entry in table::select_numbers(batch, self.cred, selection)? {
            let Some(entry) = entry.filter(|entry| entry.record.tombstone.is_none()) else {
                let error =
                    ErrorCode::Stale.because("an entry has left the trash meanwhile; see `cairn events`");
                step.keep(selection.path.to_vec(), error);
                step.pass(0);
                continue;
            };

            let former = entry.path();
            let target = self.target_of(&former)?;
            if self.take(batch, &entry, &target, &mut step)?.is_break() || !step.pass(target.len()) {
                break;
            }
        }
        Ok(RemovedStep { passed: step.passed as u32, first_inode: self.first_inode, ..step.done })
    }

    /// Returns the names of the path that an entry gets.
    pub fn target_of<'b>(&self, former: &'b [u8]) -> ApplyResult<Vec<&'b [u8]>>
    where
        'a: 'b,
    {
        let rest = path::components(former)?.into_iter().skip(self.from.len());
        Ok(self.to.iter().copied().chain(rest).collect())
    }

    /// Restores a name, or notes why it stays. Breaks if the step has to end before it.
    pub fn take(
        &self,
        batch: &mut Batch,
        entry: &Entry,
        target: &[&[u8]],
        step: &mut Step,
    ) -> ApplyResult<ControlFlow<()>> {
        match self.attempt(batch, entry, target) {
            Ok(()) => {
                step.done.names += 1;
                step.done.bytes = step.done.bytes.saturating_add(entry.record.bytes);
            }
            Err(ApplyError::Refused(error)) => step.keep(entry.path(), error),
            // The next step begins with the recall, so the work before it is not done again.
            Err(ApplyError::Delegated(_)) if step.passed > 0 => return Ok(ControlFlow::Break(())),
            Err(error) => return Err(error),
        }
        Ok(ControlFlow::Continue(()))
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
        Ok(table::remove(batch, entry)?)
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
        let creator =
            Creator { uid: self.cred.uid, gid: self.cred.gid, umask: 0, limits: OwnerLimits::Waived };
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
