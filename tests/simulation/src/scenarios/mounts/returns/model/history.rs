//! What the programs have called, and what they were told. The model knows nothing else about a run.

/// A path from the top of the directories of one case.
pub type Path = &'static str;
pub type User = u32;
/// A program's name for the file that it has found or created, and for its descriptor.
pub type Slot = usize;

pub const ROOT: User = 0;

/// The state of the silent mount's link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Connected,
    Silent,
    Returned,
}

/// A system call. Those without a path act on the file of their slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Puts a file into the slot.
    Find(Path),
    /// Puts a new file into the slot, and opens it with these flags.
    Create(Path, i32),
    Open(i32),
    Write {
        offset: usize,
        data: String,
    },
    Append(String),
    /// Opens the file, reads it, and closes it.
    Read,
    List(Path),
    Sync,
    Close,
    Lock(i32),
    Truncate(usize),
    Chmod(u32),
    Touch,
    SetTime(i64),
    SetTag(u8),
    Link(Path),
    Symlink(Path),
    Mkdir(Path),
    Unlink(Path),
    Rmdir(Path),
    Rename(Path, Path),
    SyncFs,
    AcceptLoss,
}

impl Call {
    pub fn paths(&self) -> Vec<Path> {
        use Call::*;
        match *self {
            Find(path) | Create(path, _) | List(path) | Link(path) | Symlink(path) | Mkdir(path) => {
                vec![path]
            }
            Unlink(path) | Rmdir(path) => vec![path],
            Rename(from, to) => vec![from, to],
            _ => Vec::new(),
        }
    }

    /// Whether a user who has lost a change must not make this call.
    pub fn needs_acceptance(&self) -> bool {
        use Call::*;
        match *self {
            Open(flags) => flags & libc::O_ACCMODE != libc::O_RDONLY,
            Find(_) | Read | List(_) | Lock(_) | SyncFs | AcceptLoss => false,
            Write { .. } | Append(_) | Sync | Close => false,
            Create(..) | Truncate(_) | Chmod(_) | Touch | SetTime(_) | SetTag(_) | Link(_) | Symlink(_)
            | Mkdir(_) | Unlink(_) | Rmdir(_) | Rename(..) => true,
        }
    }
}

/// A call that has ended.
#[derive(Clone, Debug)]
pub struct Record {
    pub user: User,
    pub slot: Slot,
    pub call: Call,
    pub result: Result<(), i32>,
    pub began: Phase,
    pub ended: Phase,
}

impl Record {
    /// Whether the call has succeeded before the return.
    pub fn is_acknowledged(&self) -> bool {
        self.result.is_ok() && self.ended != Phase::Returned
    }

    /// A hard mount ends a `close` after two leases if it cannot see whether the caller lives, as in the simulation.
    pub fn is_overdue_close(&self) -> bool {
        self.call == Call::Close && self.result == Err(libc::EINTR)
    }
}

impl std::fmt::Display for Record {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Record { user, slot, call, result, began, ended } = self;
        write!(out, "user {user}, slot {slot}, {began:?}..{ended:?}: {call:?} -> {result:?}")
    }
}

/// What happens to the silent mount, besides the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    None,
    /// The programs that wait are killed.
    Kills,
    /// The mount is soft, and the calls that wait fail.
    Timeouts,
    /// An administrator ends its session.
    SessionEnd,
}

/// One outage.
pub struct History {
    /// The calls of the silent mount, in their order. They begin in an empty directory.
    pub own: Vec<Record>,
    /// The calls of the other mount, all between the lapse and the return.
    pub other: Vec<Record>,
    pub trouble: Trouble,
    /// The time of day at which the link has come back.
    pub returned_ns: i64,
}
