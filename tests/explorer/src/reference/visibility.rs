//! What close-to-open consistency promises for a call, given the descriptors that are open on all mounts.

use std::collections::{BTreeMap, BTreeSet};

use super::Rule;
use crate::call::{Access, Call, Fd, Lock, Reading, Writing};
use crate::program::{Actor, Mount};
use crate::sys::PAGE_BYTES;
use crate::tree::Attributes;

/// What a call's path or descriptor leads to on the local disk.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    pub inode: u64,
    pub attributes: Attributes,
    pub is_removed: bool,
}

struct Descriptor {
    inode: u64,
    access: Access,
    lock: Option<Lock>,
    /// It has written since its last close, sync or unlock.
    is_unflushed: bool,
    /// Another mount has written since its open or its last lock.
    is_behind: bool,
}

/// The open descriptors of all threads.
#[derive(Default)]
pub struct Visibility {
    descriptors: BTreeMap<(Actor, Fd), Descriptor>,
    shrunk_by: BTreeSet<(u64, Mount)>,
}

impl Visibility {
    /// Returns how a call's result is compared, or `None` if the effect of the call is not defined. `subjects` has
    /// an element for each path, or one for the descriptor.
    pub fn rule(&self, actor: Actor, call: &Call, subjects: &[Option<Subject>]) -> Option<Rule> {
        let is_contended =
            subjects.iter().flatten().any(|file| self.is_unflushed_elsewhere(file.inode, actor.mount));
        if is_contended && (call.writes() || matches!(call, Call::Touch(..))) {
            return None;
        }
        let rule = match call.fd() {
            Some(fd) => {
                self.rule_on_descriptor(actor, self.descriptors.get(&(actor, fd))?, call, subjects[0]?)?
            }
            None => self.rule_on_paths(actor, call, subjects)?,
        };
        let shows_content = !matches!(call, Call::Xattrs(_));
        Some(if is_contended && shows_content { Rule::Status } else { rule })
    }

    fn rule_on_paths(&self, actor: Actor, call: &Call, subjects: &[Option<Subject>]) -> Option<Rule> {
        let first = subjects.first().copied().flatten();
        let is_no_file = first.is_some_and(|file| !file.attributes.is_file());
        match (call, first) {
            (Call::Open(fd, ..), _) if self.descriptors.contains_key(&(actor, *fd)) => None,
            (Call::Get(Reading::Range, _), _) => None,
            (Call::Get(..) | Call::Copy(..) | Call::Touch(..), _) if is_no_file => None,
            (Call::Copy(..), Some(from)) if subjects[1].is_some_and(|to| to.inode == from.inode) => None,
            // File systems differ in whether this sets the time.
            (Call::Truncate(_, size), Some(file)) if *size == file.attributes.size => None,
            (Call::Log(..), Some(file)) if self.is_shrunk_elsewhere(file.inode, actor.mount) => {
                Some(Rule::Status)
            }
            _ => Some(Rule::Exact),
        }
    }

    fn rule_on_descriptor(
        &self,
        actor: Actor,
        open: &Descriptor,
        call: &Call,
        file: Subject,
    ) -> Option<Rule> {
        let size = file.attributes.size;
        let is_plain = !matches!(open.access, Access::Append | Access::Direct);
        let is_defined = match call {
            Call::Close(_) => true,
            // The cluster keeps only regular files that were opened for reading or writing.
            _ if open.access == Access::Path => matches!(call, Call::Fstat(_)) && !file.is_removed,
            _ if !file.attributes.is_file() => {
                matches!(call, Call::Fstat(_) | Call::Fsync(_)) && !file.is_removed
            }
            Call::Read(Reading::Range, _) => false,
            Call::Read(Reading::Map, _) => is_plain,
            Call::Read(how, _) => *how == Reading::Pread || open.access != Access::Direct,
            // A mapping writes whole pages back, with whatever old bytes they have.
            Call::Write(Writing::Map, _, offset, data) => {
                is_plain && !open.is_behind && data.length > 0 && offset + data.length as u64 <= size
            }
            Call::Write(_, _, offset, data) if open.access == Access::Direct => {
                (*offset as usize | data.length).is_multiple_of(PAGE_BYTES)
            }
            Call::Write(..) => is_plain,
            Call::Append(_, data) => open.access == Access::Append && data.length > 0,
            Call::Punch(_, offset, _) => *offset < size && !open.is_behind,
            Call::Lock(..) => open.lock.is_none() && !open.is_unflushed,
            Call::Unlock(_) => open.lock.is_some(),
            _ => true,
        };
        let knows_end =
            open.lock.is_some() && !open.is_behind && !self.is_shrunk_elsewhere(file.inode, actor.mount);
        is_defined.then_some(match call {
            Call::Append(..) if !knows_end => Rule::Status,
            Call::Read(..) | Call::Size(_) if open.is_behind => Rule::Eventually,
            Call::Fstat(_) => Rule::Eventually,
            _ => Rule::Exact,
        })
    }

    /// Records a call that has succeeded. `before` and `after` are its last path, or its descriptor.
    pub fn record(&mut self, actor: Actor, call: &Call, before: Option<Subject>, after: Option<Subject>) {
        let Some(inode) = after.or(before).map(|file| file.inode) else { return };
        if call.writes() {
            let others = self.descriptors.iter_mut().filter(|((other, _), _)| other.mount != actor.mount);
            others.filter(|(_, open)| open.inode == inode).for_each(|(_, open)| open.is_behind = true);
            let size = |file: Option<Subject>| file.map_or(0, |file| file.attributes.size);
            if size(after) < size(before) {
                self.shrunk_by.insert((inode, actor.mount));
            }
        }
        let is_behind = self.is_unflushed_elsewhere(inode, actor.mount);
        if let Call::Open(fd, access, _) = call {
            let (access, is_unflushed) = (access.clone(), call.writes());
            self.descriptors
                .insert((actor, *fd), Descriptor { inode, access, lock: None, is_unflushed, is_behind });
        } else if let Call::Close(fd) = call {
            self.descriptors.remove(&(actor, *fd));
        } else if let Some(open) = call.fd().and_then(|fd| self.descriptors.get_mut(&(actor, fd))) {
            match call {
                Call::Lock(_, lock) => (open.lock, open.is_behind) = (Some(lock.clone()), is_behind),
                Call::Unlock(_) => (open.lock, open.is_unflushed) = (None, false),
                Call::Flush(_) | Call::Fsync(_) => open.is_unflushed = false,
                Call::Write(Writing::Map, ..) => {}
                _ => open.is_unflushed |= call.writes(),
            }
        }
    }

    /// Forgets a thread's POSIX locks if a call may have released them: any close of the file does, and an unlock
    /// through another descriptor.
    pub fn record_releases(&mut self, actor: Actor, call: &Call) {
        if call.fd().is_none() || matches!(call, Call::Close(_) | Call::Flush(_) | Call::Unlock(_)) {
            for (_, open) in self.descriptors.range_mut((actor, 0)..=(actor, Fd::MAX)) {
                open.lock.take_if(|lock| *lock == Lock::Posix);
            }
        }
    }

    pub fn open_descriptors(&self) -> Vec<(Actor, Fd)> {
        self.descriptors.keys().copied().collect()
    }

    /// Returns the files with writes that other mounts may or may not see.
    pub fn unflushed(&self) -> BTreeSet<u64> {
        self.descriptors.values().filter(|open| open.is_unflushed).map(|open| open.inode).collect()
    }

    /// Returns whether all unflushed writes are appends, which may replace nobody's bytes however late they arrive.
    pub fn only_appends_are_unflushed(&self) -> bool {
        self.descriptors.values().all(|open| !open.is_unflushed || open.access == Access::Append)
    }

    fn is_unflushed_elsewhere(&self, inode: u64, mount: Mount) -> bool {
        self.descriptors
            .iter()
            .any(|((by, _), open)| by.mount != mount && open.inode == inode && open.is_unflushed)
    }

    fn is_shrunk_elsewhere(&self, inode: u64, mount: Mount) -> bool {
        self.shrunk_by.iter().any(|&(shrunk, by)| shrunk == inode && by != mount)
    }
}
