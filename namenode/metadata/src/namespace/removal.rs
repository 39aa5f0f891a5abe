//! Removes a tree in bounded steps, from the bottom up and in the order of names.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, KeptEntry, TreeRemoved};
use cairn_proto::store::{Dentry, Inode};
use cairn_proto::{ErrorCode, path};

use crate::accounting::{dir_usage, usage};
use crate::error::{ApplyError, ApplyResult};
use crate::key;
use crate::levels::LEVEL_0_2;
use crate::namespace::entry::remove_entry;
use crate::namespace::link;
use crate::namespace::permission::{
    READ, SEARCH, STICKY, WRITE, permits, require, require_remove, sticky_rule,
};
use crate::records::{self, InodeRef};
use crate::sessions::delegation;
use crate::snapshot::{self, index, mirror};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of names and snapshots that one command removes, as the log waits for it.
pub(crate) const MAX_REMOVED: usize = 1024;
/// Maximum number of names that one command checks.
pub(crate) const MAX_CHECKED: usize = 8192;
/// Length of the reported paths at which a step ends, in bytes.
const MAX_REPORTED: usize = 64 << 10;

/// What a step does with the entries of a tree.
#[derive(Clone, Copy)]
pub(crate) enum Rule<'a> {
    /// Removes those that the user may remove, and reports the others.
    Remove(&'a Cred),
    /// Reports the first one that the user may not remove. The right to remove the top is the caller's to check.
    Check(&'a Cred),
    /// Removes an item of the trash: with a user, up to the first entry that this one may not remove; else all of it, and
    /// the snapshots in it.
    Purge(Option<&'a Cred>),
    /// As `Purge(None)`, but fails at what another user's directory protects from this one.
    PurgeOwn(&'a Cred),
    /// As `Purge(None)`, but leaves that, and the directories above it.
    Expire(&'a Cred),
}

/// A directory on the way down.
struct Level {
    id: u64,
    is_sticky: bool,
    /// The last name that was dealt with, or entered.
    last: Vec<u8>,
}

/// One command's part of a removal.
pub(crate) struct Step<'a> {
    rule: Rule<'a>,
    way: Vec<Level>,
    /// Number of names and snapshots that it may still deal with.
    pub left: usize,
    /// Number of names that it has dealt with.
    pub names: u64,
    pub done: TreeRemoved,
}

impl<'a> Step<'a> {
    /// Deals with at most `most` names of the directory `top`, from a cursor on, and at last with the directory itself.
    pub fn take(
        batch: &mut Batch,
        rule: Rule<'a>,
        top: u64,
        cursor: &[u8],
        most: usize,
    ) -> ApplyResult<Step<'a>> {
        let done = TreeRemoved { inode: top, ..TreeRemoved::default() };
        let mut step = Step { rule, way: Vec::new(), left: most, names: 0, done };
        let entered = step.enter(batch, top);
        step.report(entered)?;
        step.resume(batch, cursor)?;
        while step.left > 0
            && let Some(level) = step.way.last_mut()
        {
            let directory = level.id;
            let Some((name, dentry)) = first_entry(batch, directory, &level.last)? else {
                let left = step.leave(batch, directory);
                step.report(left)?;
                continue;
            };
            let before = std::mem::replace(&mut level.last, name);
            let result = match dentry.kind() {
                FileKind::Directory => step.enter(batch, dentry.inode),
                _ => step.remove_file(batch, dentry.inode),
            };
            // The next step begins with the recall, so the work before it is not done again and again.
            if matches!(result, Err(ApplyError::Delegated(_))) && step.left < most {
                step.way.last_mut().expect("the directory of the entry").last = before;
                break;
            }
            step.report(result)?;
        }
        step.done.end = step.way.is_empty();
        step.done.cursor = step.path().into();
        Ok(step)
    }

    fn cred(&self) -> Option<&'a Cred> {
        match self.rule {
            Rule::Remove(cred) | Rule::Check(cred) => Some(cred),
            Rule::Purge(cred) => cred,
            Rule::PurgeOwn(_) | Rule::Expire(_) => None,
        }
    }

    fn count_name(&mut self) {
        (self.names, self.left) = (self.names + 1, self.left.saturating_sub(1));
    }

    /// Returns the path of the last entry, from the top.
    fn path(&self) -> Vec<u8> {
        self.way.iter().map(|level| &level.last[..]).collect::<Vec<_>>().join(&b'/')
    }

    /// Goes down to where the last step ended, as far as these directories are still there and open to the user.
    fn resume(&mut self, batch: &Batch, cursor: &[u8]) -> ApplyResult<()> {
        let mut names = cursor.split(|&byte| byte == b'/').peekable();
        while let (Some(name), Some(level)) = (names.next(), self.way.last_mut()) {
            level.last = name.to_vec();
            let below =
                records::dentry(batch, level.id, name)?.filter(|below| below.kind() == FileKind::Directory);
            let Some(below) = below.filter(|_| names.peek().is_some()) else { break };
            let depth = self.way.len();
            let entered = self.enter(batch, below.inode);
            self.report(entered)?;
            if self.way.len() <= depth {
                break;
            }
        }
        Ok(())
    }

    /// Notes a refusal of the last entry, which has changed nothing. Returns other errors.
    fn report(&mut self, result: ApplyResult<()>) -> ApplyResult<()> {
        match result {
            Err(ApplyError::Refused(error)) if self.cred().is_some() => {
                self.done.kept.push(KeptEntry { path: self.path().into(), error: Some(error.into()) });
                let reported: usize = self.done.kept.iter().map(|kept| kept.path.len()).sum();
                self.left = if reported < MAX_REPORTED { self.left.saturating_sub(1) } else { 0 };
                if !matches!(self.rule, Rule::Remove(_)) {
                    self.way.clear();
                }
                Ok(())
            }
            result => result,
        }
    }

    fn enter(&mut self, batch: &Batch, id: u64) -> ApplyResult<()> {
        let inode = batch.inode(id)?;
        if batch.meta.feature_level >= LEVEL_0_2 {
            delegation::check(batch, id, &inode)?;
        }
        if let Some(cred) = self.cred() {
            mirror::check_writable(batch, &inode)?;
            // A step that may not write in it still empties the directories below.
            let is_step = matches!(self.rule, Rule::Remove(_));
            if inode.entries > 0 {
                let wanted = if is_step { READ | SEARCH } else { READ | WRITE | SEARCH };
                require(cred, &inode, wanted, "no permission to empty the directory")?;
            }
            if !is_step && batch.meta.snapshots > 0 {
                index::refuse_to_move(batch, id, &dir_usage::tree(batch, id)?.name)?;
            }
        }
        if let Rule::PurgeOwn(cred) | Rule::Expire(cred) = self.rule
            && is_protected(batch, cred, id, &inode)?
        {
            return self.keep_protected();
        }
        self.way.push(Level { id, is_sticky: inode.mode & STICKY != 0, last: Vec::new() });
        Ok(())
    }

    /// Passes over the last entry, which another user protects, or fails.
    fn keep_protected(&mut self) -> ApplyResult<()> {
        if let Rule::PurgeOwn(_) = self.rule {
            let cause = "it contains another user's protected files; have root empty it";
            return Err(ErrorCode::PermissionDenied.because(cause).into());
        }
        self.count_name();
        Ok(())
    }

    /// Removes the last entry, which is no directory.
    fn remove_file(&mut self, batch: &mut Batch, id: u64) -> ApplyResult<()> {
        let level = self.way.last().expect("the directory of the entry");
        let removes = !matches!(self.rule, Rule::Check(_));
        if removes || level.is_sticky {
            let mut parent = InodeRef { id: level.id, inode: batch.inode(level.id)? };
            let mut file = InodeRef { id, inode: batch.inode(id)? };
            self.cred().map_or(Ok(()), |cred| require_remove(cred, &parent.inode, &file.inode))?;
            if let Rule::PurgeOwn(cred) | Rule::Expire(cred) = self.rule
                && sticky_rule(&parent.inode).forbids(cred, file.inode.uid)
            {
                return self.keep_protected();
            }
            if removes {
                remove_entry(batch, &mut parent, &level.last, &mut file)?;
                link::drop_link(batch, file)?;
            }
        }
        self.count_name();
        Ok(())
    }

    /// Removes the lowest directory of the way, whose entries were dealt with.
    fn leave(&mut self, batch: &mut Batch, id: u64) -> ApplyResult<()> {
        if matches!(self.rule, Rule::Expire(_)) && batch.inode(id)?.entries > 0 {
            self.way.pop();
            return self.keep_protected();
        }
        if let Rule::Purge(None) | Rule::PurgeOwn(_) | Rule::Expire(_) = self.rule {
            // Its snapshots expire with it: no user looks for them in the trash.
            self.left -= snapshot::remove_all_of(batch, id, self.left)?;
            if self.left == 0 {
                return Ok(());
            }
        }
        self.way.pop();
        let inode = batch.inode(id)?;
        if let Some(cred) = self.cred()
            && (!self.way.is_empty() || matches!(self.rule, Rule::Remove(_)))
        {
            require_remove(cred, &batch.inode(inode.parent)?, &inode)?;
        }
        match self.rule {
            Rule::Check(_) => {}
            _ if inode.entries > 0 => {
                return Err(ErrorCode::NotEmpty
                    .because(path::shown(&dir_usage::tree(batch, id)?.name))
                    .into());
            }
            _ => remove_directory(batch, id)?,
        }
        self.count_name();
        Ok(())
    }
}

/// Whether a directory is another user's, and has entries or snapshots that this one may not remove.
pub(crate) fn is_protected(
    view: &dyn View,
    cred: &Cred,
    id: u64,
    directory: &Inode,
) -> Result<bool, StoreError> {
    let may_empty = permits(cred, directory, READ | WRITE | SEARCH);
    Ok(cred.uid != directory.uid
        && ((directory.entries > 0 && !may_empty) || dir_usage::tree(view, id)?.snapshot != 0))
}

/// Removes an empty directory by its number, unless it has snapshots.
pub(crate) fn remove_directory(batch: &mut Batch, id: u64) -> ApplyResult<()> {
    // Usage that left the directory a moment ago must not be subtracted from its parents a second time.
    usage::apply_deltas_unlimited(batch)?;
    let tree = dir_usage::tree(batch, id)?;
    let mut parent = InodeRef { id: tree.parent, inode: batch.inode(tree.parent)? };
    let mut directory = InodeRef { id, inode: batch.inode(id)? };
    remove_entry(batch, &mut parent, &tree.name, &mut directory)?;
    link::delete_directory(batch, directory)
}

/// Returns the first entry of a directory after a name.
pub(crate) fn first_entry(
    view: &dyn View,
    directory: u64,
    after: &[u8],
) -> Result<Option<(Vec<u8>, Dentry)>, StoreError> {
    let start = key::after_name(directory, after);
    let mut found = None;
    view.scan(Table::Dentry, &start, &key::after(directory), &mut |at, value| {
        found = Some((at[8..].to_vec(), value.to_vec()));
        ControlFlow::Break(())
    })?;
    found.map(|(name, value)| Ok((name, records::decode(Table::Dentry, &value)?))).transpose()
}
