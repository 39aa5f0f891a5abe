//! The programs of both mounts: all short ones by their numbers, and longer ones from a seed.

use std::fmt;

use super::model::history::{Path, Trouble, User};
use crate::random::Random;

pub const USERS: [User; 2] = [1001, 1002];

/// What a command does. [`super::shell`] has its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Copy,
    Rewrite,
    Overwrite,
    Append,
    /// Writes a temporary file, and renames it over the file.
    Save,
    Truncate,
    /// Opens the file with `O_TRUNC`, writes, and keeps it open.
    TruncateOpen,
    /// Writes through a descriptor that stays open. That of the silent mount is from before the outage.
    WriteOpen,
    Unlink,
    Rename,
    /// Renames the second file over this one.
    Replace,
    Move,
    Link,
    Mkdir,
    Rmdir,
    Chmod,
    Touch,
    SetTime,
    SetXattr,

    /// Lists the directories, and reads the file.
    Read,
    Snapshot,
    Lock,

    SharedLock,
    /// As [`Operation::WriteOpen`], with `O_APPEND`.
    AppendOpen,
    /// Overwrites the file, and syncs it.
    Sync,
    /// Appends and syncs twice. The last commit is then only on record at the datanodes.
    SyncedAppends,
    /// Truncates the file to a size other than zero.
    Shorten,
    Symlink,
    ChmodDirectory,
}

use Operation::*;

/// The operations of the short programs.
const CHANGES: [Operation; 20] = [
    Create,
    Copy,
    Rewrite,
    Overwrite,
    Append,
    Save,
    Truncate,
    TruncateOpen,
    WriteOpen,
    Unlink,
    Rename,
    Replace,
    Move,
    Link,
    Mkdir,
    Rmdir,
    Chmod,
    Touch,
    SetTime,
    SetXattr,
];
/// Those that only the other mount has.
const LOOKS: [Operation; 3] = [Read, Snapshot, Lock];
/// Those that only long programs have.
const RARE_CHANGES: [Operation; 6] = [AppendOpen, Sync, SyncedAppends, Shorten, Symlink, ChmodDirectory];
/// The ways to find out whether a user may change anything.
const PROBES: [Operation; 8] = [Create, Rewrite, Append, Truncate, Rename, Mkdir, Chmod, SetXattr];

/// Number of programs with two operations on the silent mount and one on the other.
pub const SHORT_PROGRAMS: usize = CHANGES.len() * CHANGES.len() * (CHANGES.len() + LOOKS.len());

/// A file that is synced before the outage, with the names that operations give to it and its neighbors.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    pub path: Path,
    /// Its synced content consists of this letter.
    pub letter: char,
    pub second: Path,
    pub new: Path,
    pub renamed: Path,
    pub directory: Path,
}

pub const LOG: Target = Target {
    path: "in/log",
    letter: 'L',
    second: "in/doc",
    new: "in/new",
    renamed: "in/log.1",
    directory: "in/old/lock",
};
pub const DOC: Target = Target {
    path: "in/doc",
    letter: 'D',
    second: "in/log",
    new: "out/new",
    renamed: "in/doc.1",
    directory: "in/lock",
};
pub const NOTE: Target = Target {
    path: "aside/note",
    letter: 'N',
    second: "aside/new",
    new: "aside/new",
    renamed: "aside/note.1",
    directory: "aside/lock",
};

#[derive(Clone, Copy)]
pub struct Step {
    pub operation: Operation,
    pub target: &'static Target,
    pub user: User,
    /// Time that passes before it.
    pub pause_ms: u64,
}

impl Step {
    pub fn new(operation: Operation, target: &'static Target) -> Step {
        Step { operation, target, user: USERS[0], pause_ms: 0 }
    }

    fn random(random: &mut Random, operations: &[Operation], pauses_ms: &[u64]) -> Step {
        Step {
            operation: *random.pick(operations),
            target: [&LOG, &LOG, &DOC][random.below(3) as usize],
            user: *random.pick(&[USERS[0], USERS[0], USERS[1]]),
            pause_ms: *random.pick(pauses_ms),
        }
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} {} as {}", self.operation, self.target.path, self.user)
    }
}

/// Who makes the directories above and beside those of the programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Top {
    /// The silent mount, which so has one delegation of everything.
    Delegated,
    /// The other mount. Changes there go straight to the leader.
    Shared,
}

/// When the link fails.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// Number of calls before it. A shorter program is cut off at its end.
    pub calls: usize,
    /// Time that the mount has after these calls.
    pub pause_ms: u64,
}

/// All that happens in the directories of one silent mount.
#[derive(Clone, Debug)]
pub struct Case {
    /// Begins before the cut.
    pub own: Vec<Step>,
    /// Follows during the outage, mostly so late that it has to wait.
    pub waiting: Vec<Step>,
    pub other: Vec<Step>,
    /// Begins when the link is back.
    pub later: Vec<Step>,
    /// What the users try before and after the loss is accepted.
    pub probes: [Operation; 5],
    pub users: &'static [User],
    pub cut: Cut,
    pub top: Top,
    /// Whether the machine sleeps through the lapse, so that its mount does not notice it.
    pub is_suspended: bool,
    /// Time after the return at which the link fails again, if it does.
    pub relapse_ms: Option<u64>,
}

impl Case {
    /// Returns one of the [`SHORT_PROGRAMS`].
    pub fn short(number: usize) -> Case {
        let others = [&CHANGES[..], &LOOKS].concat();
        let (pair, other) = (number / others.len(), others[number % others.len()]);
        let own = [CHANGES[pair / CHANGES.len()], CHANGES[pair % CHANGES.len()]];

        let mut random = Random::new(number as u64, "short program");
        Case {
            own: own.map(|operation| Step::new(operation, &LOG)).into(),
            other: vec![Step::new(other, &LOG)],
            waiting: Vec::new(),
            later: Vec::new(),
            probes: std::array::from_fn(|_| *random.pick(&PROBES)),
            users: &USERS[..1],
            cut: Cut { calls: 0, pause_ms: 0 },
            top: Top::Delegated,
            is_suspended: random.chance(50),
            relapse_ms: None,
        }
    }

    pub fn long(random: &mut Random, trouble: Trouble) -> Case {
        let changes = [&CHANGES[..], &RARE_CHANGES, &[Copy, Create]].concat();
        let others = [&changes[..], &LOOKS, &LOOKS, &[SharedLock]].concat();
        let mut steps = |least, most, operations: &[Operation], pauses_ms: &[u64]| -> Vec<Step> {
            (0..random.between(least, most)).map(|_| Step::random(random, operations, pauses_ms)).collect()
        };
        let own = steps(2, 6, &changes, &[0, 0, 0, 30, 120]);
        let (other, later) = (steps(0, 3, &others, &[0]), steps(0, 2, &changes, &[0, 0, 300]));

        // After a second, the mount acknowledges nothing more; after its lease, it answers no lookup either.
        let mut waiting = match trouble {
            Trouble::Kills | Trouble::Timeouts => steps(1, 2, &changes, &[1_200]),
            Trouble::None | Trouble::SessionEnd => steps(0, 2, &changes, &[0, 1_200, 3_200]),
        };
        for step in &mut waiting {
            if random.chance(30) {
                *step = Step { target: &NOTE, ..Step::random(random, &PROBES, &[0, 1_200]) };
            }
        }

        Case {
            own,
            other,
            waiting,
            later,
            probes: std::array::from_fn(|_| *random.pick(&PROBES)),
            users: &USERS,
            cut: Cut {
                calls: *random.pick(&[0, 0, 1, 2, 3, 4, 5, 6, 8]),
                pause_ms: *random.pick(&[0, 0, 60, 300, 400]),
            },
            top: *random.pick(&[Top::Delegated, Top::Shared]),
            is_suspended: random.chance(30),
            relapse_ms: {
                let after_ms = random.between(50, 1_200);
                (trouble == Trouble::None && random.chance(25)).then_some(after_ms)
            },
        }
    }

    /// The cluster recovers a synced log that is longer than the new one. That says nothing about the appends to the new one.
    pub fn emptied_log() -> Case {
        Case {
            own: [SyncedAppends, Rewrite, AppendOpen].map(|operation| Step::new(operation, &LOG)).into(),
            other: Vec::new(),
            // Right after the last sync.
            cut: Cut { calls: 6, pause_ms: 0 },
            ..Case::short(0)
        }
    }

    /// An `open` waits through the outage for its path, and the leader answers that before the changes of its user.
    pub fn waiting_open() -> Case {
        Case {
            own: vec![Step::new(Append, &LOG), Step::new(Symlink, &LOG), Step::new(Append, &DOC)],
            other: Vec::new(),
            // Right before the last `open`, when the leases on its path have run out.
            cut: Cut { calls: 6, pause_ms: 400 },
            top: Top::Shared,
            is_suspended: false,
            ..Case::short(0)
        }
    }

    /// Returns the steps of the silent mount, without its probes.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.own.iter().chain(&self.waiting).chain(&self.later)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Case { own, waiting, other, later, cut, top, relapse_ms, .. } = self;
        write!(
            out,
            "{own:?}, then {waiting:?}, on the other mount {other:?}, later {later:?}; {cut:?}, {top:?}, relapse {relapse_ms:?}"
        )
    }
}
