//! Which programs have which files open: a lock covers the files of its own program, and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use cairn_engine::LeaseCursor;

use crate::callers::proc;
use crate::device::request::Caller;
use crate::options::MountOptions;
use crate::quirks::file_server;

/// The user of a file or a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Program {
    Process(u32),
    /// All processes of a user that are outside of the mount's PID namespace: the kernel does not name them.
    User(u32),
    /// Every lock covers its files.
    Unknown,
}

impl Program {
    pub(crate) fn of(caller: Caller) -> Program {
        if caller.pid == 0 || !proc::is_usable() {
            return Program::User(caller.uid);
        }
        proc::process_of(caller.pid).map_or(Program::Unknown, Program::Process)
    }

    pub(crate) fn process(self) -> Option<u32> {
        if let Program::Process(process) = self { Some(process) } else { None }
    }

    pub(crate) fn user(self) -> Option<u32> {
        if let Program::User(user) = self { Some(user) } else { None }
    }

    /// Whether the program is a [file server](file_server). Reads `/proc` at most once for a run of calls about one ordinary process.
    pub(crate) fn is_file_server(self, options: &MountOptions) -> bool {
        options.is_for_file_server() || self.process().is_some_and(is_kernel_thread)
    }
}

fn is_kernel_thread(process: u32) -> bool {
    static LAST_PROGRAM: AtomicU32 = AtomicU32::new(0);
    if LAST_PROGRAM.load(Ordering::Relaxed) == process {
        return false;
    }

    let is_kernel = proc::read(process, "stat").is_some_and(|stat| file_server::is_kernel_server(&stat));
    if !is_kernel {
        LAST_PROGRAM.store(process, Ordering::Relaxed);
    }
    is_kernel
}

/// The programs that use the open files of a mount. Pure.
#[derive(Default)]
pub(crate) struct Programs {
    /// By inode and handle, the opener first. The others have inherited or received a descriptor.
    users: BTreeMap<(u64, u64), Vec<Program>>,
    /// By program and inode, the number of handles.
    files: BTreeMap<(Program, u64), usize>,
    /// Those of `files` that the program's next lock has to check for changes. A lease vouches for the others.
    unchecked: BTreeSet<(Program, u64)>,
    /// The processes whose inherited descriptors are known.
    pub listed: BTreeSet<u32>,
    /// The last end of a lease that `unchecked` reflects.
    pub cursor: LeaseCursor,
}

impl Programs {
    pub(crate) fn open(&mut self, inode: u64, handle: u64, opener: Program) {
        self.users.insert((inode, handle), Vec::new());
        self.add_user(inode, handle, opener);
    }

    pub(crate) fn add_user(&mut self, inode: u64, handle: u64, program: Program) {
        if let Some(users) = self.users.get_mut(&(inode, handle)).filter(|users| !users.contains(&program)) {
            users.push(program);
            *self.files.entry((program, inode)).or_default() += 1;
            self.unchecked.insert((program, inode));
        }
    }

    /// Records that a program has a descriptor of a file. That may be of any handle.
    pub(crate) fn inherit(&mut self, inode: u64, program: Program) {
        for handle in self.handles_of(inode).collect::<Vec<_>>() {
            self.add_user(inode, handle, program);
        }
    }

    pub(crate) fn close(&mut self, inode: u64, handle: u64) {
        for program in self.users.remove(&(inode, handle)).unwrap_or_default() {
            self.remove_use(program, inode);
        }
    }

    fn remove_use(&mut self, program: Program, inode: u64) {
        let handles = self.files.get_mut(&(program, inode)).expect("each user of a handle is counted");
        *handles -= 1;
        if *handles == 0 {
            self.files.remove(&(program, inode));
            self.unchecked.remove(&(program, inode));
        }
    }

    /// Forgets the processes that have ended. An opener stays: a daemon goes on with the files and locks of its parent.
    pub(crate) fn forget_ended(&mut self, has_ended: impl Fn(u32) -> bool) {
        self.listed.retain(|&process| !has_ended(process));
        let mut ended = Vec::new();
        for (&(inode, _), users) in &mut self.users {
            let removed = users.extract_if(1.., |user| user.process().is_some_and(&has_ended));
            ended.extend(removed.map(|user| (user, inode)));
        }
        ended.into_iter().for_each(|(user, inode)| self.remove_use(user, inode));
    }

    pub(crate) fn handles_of(&self, inode: u64) -> impl Iterator<Item = u64> {
        self.users.range((inode, 0)..=(inode, u64::MAX)).map(|(&(_, handle), _)| handle)
    }

    pub(crate) fn users_of(&self, inode: u64) -> BTreeSet<Program> {
        self.users.range((inode, 0)..=(inode, u64::MAX)).flat_map(|(_, users)| users).copied().collect()
    }

    pub(crate) fn uses(&self, program: Program, inode: u64) -> bool {
        self.files.contains_key(&(program, inode))
    }

    pub(crate) fn files_of(&self, programs: &BTreeSet<Program>) -> BTreeSet<u64> {
        let files = programs.iter().flat_map(|&it| self.files.range((it, 0)..=(it, u64::MAX)));
        files.map(|(&(_, inode), _)| inode).collect()
    }

    /// Records that these files may have changed; `None`: all.
    pub(crate) fn mark_unchecked(&mut self, inodes: Option<Vec<u64>>) {
        let Some(inodes) = inodes else {
            if self.unchecked.len() < self.files.len() {
                self.unchecked = self.files.keys().copied().collect();
            }
            return;
        };
        for inode in inodes {
            self.unchecked.extend(self.users_of(inode).into_iter().map(|user| (user, inode)));
        }
    }

    /// Returns the files that a lock of these programs has to check. One that `is_current` is not looked at again until it is marked.
    pub(crate) fn unchecked_of(
        &mut self,
        programs: &BTreeSet<Program>,
        is_current: impl Fn(u64) -> bool,
    ) -> BTreeSet<u64> {
        let own = programs.iter().flat_map(|&it| self.unchecked.range((it, 0)..=(it, u64::MAX)));
        let (current, outdated): (Vec<(Program, u64)>, Vec<_>) =
            own.copied().partition(|&(_, inode)| is_current(inode));
        current.iter().for_each(|entry| _ = self.unchecked.remove(entry));
        outdated.into_iter().map(|(_, inode)| inode).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: Program = Program::Process(1);
    const CHILD: Program = Program::Process(2);

    #[test]
    fn a_lock_checks_only_the_changed_files_of_its_program() {
        let (mut programs, own) = (Programs::default(), [CHILD].into());
        programs.open(7, 1, PARENT);
        programs.open(8, 2, CHILD);
        programs.open(9, 3, CHILD);
        assert_eq!(programs.unchecked_of(&own, |inode| inode == 8), [9].into());
        assert!(programs.unchecked_of(&own, |_| true).is_empty());
        programs.mark_unchecked(Some(vec![7, 8]));
        assert_eq!(programs.unchecked_of(&own, |_| false), [8].into());
        programs.mark_unchecked(None);
        assert_eq!(programs.unchecked_of(&own, |_| false), [8, 9].into());
    }

    #[test]
    fn an_inherited_file_counts_until_the_process_ends_or_the_handle_is_closed() {
        let mut programs = Programs::default();
        programs.open(7, 1, PARENT);
        programs.inherit(7, CHILD);
        programs.inherit(8, CHILD);
        assert_eq!(programs.files_of(&[CHILD].into()), [7].into());
        programs.forget_ended(|_| true);
        assert_eq!(programs.users_of(7), [PARENT].into());
        programs.close(7, 1);
        assert!(programs.files.is_empty() && programs.unchecked.is_empty());
    }

    #[test]
    fn this_process_is_no_kernel_thread() {
        assert!(!is_kernel_thread(std::process::id()));
    }
}
