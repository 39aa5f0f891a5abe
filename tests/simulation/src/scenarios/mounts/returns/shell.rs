//! The calls that each operation makes. As a command does, an operation ends at its first error, and closes its file.

use libc::{O_APPEND, O_RDWR, O_TRUNC, O_WRONLY};

use super::model::history::{Call, Path, Slot, User};
use super::programs::{DOC, LOG, NOTE, Operation, Step, Target, USERS};
use super::recorder::Recorder;
use crate::scenarios::mounts::kernel::{Sys, sleep};

/// Number of bytes that an operation writes.
const LENGTH: usize = 6;

/// Which mount a shell runs on. Each has its own letters, and its own places in open files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Own,
    Other,
}

/// A descriptor that stays open until the program ends.
struct Kept {
    slot: Slot,
    user: User,
    path: Path,
    flags: i32,
}

pub struct Shell {
    pub recorder: Recorder,
    side: Side,
    /// What the present step writes. It also makes its modes, times and tags differ from all others.
    letter: u8,
    last_slot: Slot,
    kept: Vec<Kept>,
}

impl Shell {
    pub fn new(recorder: Recorder, side: Side) -> Shell {
        let (letter, last_slot) = if side == Side::Own { (b'a' - 1, 0) } else { (b'W' - 1, 100) };
        Shell { recorder, side, letter, last_slot, kept: Vec::new() }
    }

    /// Makes the directory of the case, and what is beside the files of its programs.
    pub async fn make_top(&mut self) -> Sys {
        self.recorder.linux.mkdir(self.recorder.full_path("").trim_end_matches('/')).await?;
        self.call_as(USERS[0], Call::Mkdir("aside")).await?;
        self.make_file(&NOTE).await
    }

    pub async fn make_files(&mut self) -> Sys {
        for directory in ["in", "in/old", "out"] {
            self.call_as(USERS[0], Call::Mkdir(directory)).await?;
        }
        self.make_file(&LOG).await?;
        self.make_file(&DOC).await
    }

    async fn make_file(&mut self, target: &Target) -> Sys {
        self.call_as(USERS[0], Call::Create(target.path, O_WRONLY)).await?;
        self.write(target.letter).await?;
        self.call(Call::Close).await
    }

    /// Rewrites both files at once. Without the space that this has claimed, an `open` with `O_TRUNC` waits for the cluster.
    pub async fn claim_space(&mut self) -> Sys {
        for target in [&LOG, &DOC] {
            self.begin(USERS[0]);
            self.use_kept(target.path, O_WRONLY | O_TRUNC).await?;
            self.write(target.letter).await?;
        }
        self.close_all().await;
        Ok(())
    }

    /// Opens the descriptor that a step will write through, if it has one.
    pub async fn prepare(&mut self, step: Step) -> Sys {
        self.begin(step.user);
        match step.operation {
            Operation::WriteOpen => self.use_kept(step.target.path, O_WRONLY).await,
            Operation::AppendOpen => self.use_kept(step.target.path, O_WRONLY | O_APPEND).await,
            _ => Ok(()),
        }
    }

    /// The model judges the results.
    pub async fn run(&mut self, step: Step) {
        sleep(step.pause_ms).await;
        self.begin(step.user);
        self.letter += 1;

        let _ = self.perform(step.operation, step.target).await;

        if self.recorder.is_open() && self.kept.iter().all(|kept| kept.slot != self.recorder.slot) {
            let _ = self.call(Call::Close).await;
        }
    }

    pub async fn close_all(&mut self) {
        for Kept { slot, user, .. } in std::mem::take(&mut self.kept) {
            (self.recorder.slot, self.recorder.user) = (slot, user);
            let _ = self.call(Call::Close).await;
        }
    }

    /// Makes a call with a new slot.
    pub async fn call_as(&mut self, user: User, call: Call) -> Sys {
        self.begin(user);
        self.call(call).await
    }

    fn begin(&mut self, user: User) {
        self.last_slot += 1;
        (self.recorder.slot, self.recorder.user) = (self.last_slot, user);
    }

    async fn call(&mut self, call: Call) -> Sys {
        self.recorder.call(call).await
    }

    async fn perform(&mut self, operation: Operation, target: &Target) -> Sys {
        let (path, letter) = (target.path, char::from(self.letter));
        match operation {
            Operation::Create => {
                self.call(Call::Create(target.new, O_WRONLY)).await?;
                self.write(letter).await
            }
            // It has read the file before the outage.
            Operation::Copy => {
                self.call(Call::Find(path)).await?;
                self.call_as(self.recorder.user, Call::Create("out/copy", O_WRONLY)).await?;
                self.write(target.letter).await
            }
            Operation::Rewrite => {
                self.open_or_create(path, O_WRONLY | O_TRUNC).await?;
                self.write(letter).await
            }
            Operation::Overwrite => {
                self.on_file(path, Call::Open(O_WRONLY)).await?;
                self.write(letter).await
            }
            Operation::Sync => {
                self.on_file(path, Call::Open(O_WRONLY)).await?;
                self.write(letter).await?;
                self.call(Call::Sync).await
            }
            Operation::Append => {
                self.open_or_create(path, O_WRONLY | O_APPEND).await?;
                self.call(Call::Append(letters(letter, LENGTH))).await
            }
            Operation::SyncedAppends => {
                self.on_file(path, Call::Open(O_WRONLY | O_APPEND)).await?;
                for _ in 0..2 {
                    self.call(Call::Append(letters(letter, LENGTH))).await?;
                    self.call(Call::Sync).await?;
                }
                Ok(())
            }
            Operation::Save => {
                self.call(Call::Create("in/tmp", O_WRONLY)).await?;
                self.write(letter).await?;
                self.call(Call::Close).await?;
                self.call(Call::Rename("in/tmp", path)).await
            }

            Operation::TruncateOpen => {
                self.open_or_create(path, O_WRONLY | O_TRUNC).await?;
                self.keep(path, O_WRONLY | O_TRUNC);
                self.write(letter).await
            }
            // The last write-back wins, so neither mount may cover all that the other one has written.
            Operation::WriteOpen => {
                self.use_kept(path, O_WRONLY).await?;
                let offset = if self.side == Side::Own { 1 } else { 3 };
                self.call(Call::Write { offset, data: letters(letter, 2) }).await
            }
            Operation::AppendOpen => {
                self.use_kept(path, O_WRONLY | O_APPEND).await?;
                self.call(Call::Append(letters(letter, LENGTH))).await
            }

            Operation::Truncate => self.on_file(path, Call::Truncate(0)).await,
            Operation::Shorten => self.on_file(path, Call::Truncate(2)).await,
            Operation::Chmod => self.on_file(path, Call::Chmod(0o600 | u32::from(self.letter % 0o40))).await,
            Operation::ChmodDirectory => {
                self.on_file("in", Call::Chmod(0o700 | u32::from(self.letter % 0o40))).await
            }
            Operation::Touch => self.on_file(path, Call::Touch).await,
            Operation::SetTime => self.on_file(path, Call::SetTime(i64::from(self.letter) << 50)).await,
            Operation::SetXattr => self.on_file(path, Call::SetTag(self.letter)).await,

            Operation::Unlink => self.call(Call::Unlink(path)).await,
            Operation::Rename => self.call(Call::Rename(path, target.renamed)).await,
            Operation::Replace => self.call(Call::Rename(target.second, path)).await,
            Operation::Move => self.call(Call::Rename(path, "out/moved")).await,
            Operation::Link => self.on_file(path, Call::Link("out/link")).await,
            Operation::Symlink => self.call(Call::Symlink("out/symlink")).await,
            Operation::Mkdir => self.call(Call::Mkdir(target.directory)).await,
            Operation::Rmdir => self.call(Call::Rmdir("in/old")).await,

            Operation::Read => {
                self.call(Call::List("in")).await?;
                self.call(Call::List("out")).await?;
                self.on_file(path, Call::Read).await
            }
            Operation::Lock | Operation::SharedLock => {
                self.on_file(path, Call::Open(O_RDWR)).await?;
                self.call(Call::Lock(if operation == Operation::Lock {
                    libc::F_WRLCK
                } else {
                    libc::F_RDLCK
                }))
                .await
            }
            Operation::Snapshot => unreachable!("the script takes snapshots"),
        }
    }

    async fn on_file(&mut self, path: Path, call: Call) -> Sys {
        self.call(Call::Find(path)).await?;
        self.call(call).await
    }

    async fn open_or_create(&mut self, path: Path, flags: i32) -> Sys {
        match self.call(Call::Find(path)).await {
            Ok(()) => self.call(Call::Open(flags)).await,
            Err(libc::ENOENT) => self.call(Call::Create(path, flags)).await,
            failed => failed,
        }
    }

    async fn write(&mut self, letter: char) -> Sys {
        self.call(Call::Write { offset: 0, data: letters(letter, LENGTH) }).await
    }

    async fn use_kept(&mut self, path: Path, flags: i32) -> Sys {
        let user = self.recorder.user;
        match self.kept.iter().find(|kept| (kept.user, kept.path, kept.flags) == (user, path, flags)) {
            Some(kept) => self.recorder.slot = kept.slot,
            None => {
                self.on_file(path, Call::Open(flags)).await?;
                self.keep(path, flags);
            }
        }
        Ok(())
    }

    fn keep(&mut self, path: Path, flags: i32) {
        self.kept.push(Kept { slot: self.recorder.slot, user: self.recorder.user, path, flags });
    }
}

fn letters(letter: char, count: usize) -> String {
    std::iter::repeat_n(letter, count).collect()
}
