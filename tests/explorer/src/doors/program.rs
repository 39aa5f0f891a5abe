//! A program whose steps go through different doors, its text form, and its generator.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::model::{Model, QUOTA_BYTES};
use crate::call::{Data, Path, parse, words};

/// Number of changes that a generated program tries.
const CHANGES: u32 = 30;

words! {
    /// A way into the cluster. There are two mounts, two connections of the library, and two gateways of each kind.
    Door {
        /// System calls on a mount.
        "mount" Mount(number: usize),
        /// `FileSystem`.
        "library" Library(number: usize),
        /// The commands of `cairn`.
        "command" Command,
        /// WebHDFS.
        "web" Web(number: usize),
        /// S3.
        "s3" S3(number: usize),
    }
}

words! {
    /// Who makes a call.
    Caller {
        /// Uid 0.
        "root" Root,
        /// Uid 7000.
        "anna" Anna,
        /// Uid 7001.
        "bob" Bob,
    }
}

words! {
    /// An operation that several doors have.
    Operation {
        /// Creates a file, or replaces it.
        "put" Put(path: Path, data: Data),
        /// Appends to a file.
        "append" Append(path: Path, data: Data),
        /// Shortens a file.
        "truncate" Truncate(path: Path, size: usize),
        /// Creates a directory.
        "mkdir" Mkdir(path: Path),
        /// Gives a file or directory a name that is free.
        "rename" Rename(from: Path, to: Path),
        /// Copies a file to a name that is free.
        "copy" Copy(from: Path, to: Path),
        /// Removes a file.
        "unlink" Unlink(path: Path),
        /// Removes a directory with all that is in it.
        "rmtree" RemoveTree(path: Path),
        /// Sets the mode.
        "chmod" Chmod(path: Path, mode: Mode),
        /// Gives a file or directory the group of a user.
        "chgrp" Chgrp(path: Path, group: Caller),
        /// Sets an access control list that gives all to the owner, these bits to one user, and nothing to anybody else.
        "share" Share(path: Path, user: Caller, bits: Mode),
        /// Gives a file a further name that is free.
        "link" Link(from: Path, to: Path),
        /// Creates a symbolic link to a file in the same directory.
        "symlink" Symlink(from: Path, to: Path),
        /// Returns the entries of the access control list that name users.
        "acl" Acl(path: Path),
        /// Reads a file.
        "get" Get(path: Path),
        /// Lists the names in a directory.
        "list" List(path: Path),
        /// Returns mode, owner and group, and of a file also size and replication.
        "stat" Stat(path: Path),
    }
}

/// Permission bits, written in octal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mode(pub u32);

impl Display for Mode {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "{:o}", self.0)
    }
}

impl FromStr for Mode {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Mode, Self::Err> {
        u32::from_str_radix(text, 8).map(Mode)
    }
}

impl Mode {
    /// Returns the last three bits as `rw-`.
    pub(super) fn letters(self) -> String {
        [(4, 'r'), (2, 'w'), (1, 'x')]
            .into_iter()
            .map(|(bit, letter)| if self.0 & bit == 0 { '-' } else { letter })
            .collect()
    }
}

impl Caller {
    pub(super) const ALL: [Caller; 3] = [Caller::Root, Caller::Anna, Caller::Bob];

    /// Returns its entry in an access control list, as Hadoop writes it.
    pub(super) fn entry(uid: u32, bits: u32) -> String {
        let name = Caller::ALL.iter().find(|user| user.id() == uid).map_or("?", Caller::word);
        format!("user:{name}:{}", Mode(bits).letters())
    }

    /// Returns the list of [`Operation::Share`], as Hadoop writes it.
    pub(super) fn shared_list(&self, bits: Mode) -> String {
        format!(
            "user::rwx,{},group::---,mask::{},other::---",
            Caller::entry(self.id(), bits.0),
            bits.letters()
        )
    }

    /// Returns the number of the user, and of its group.
    pub(super) fn id(&self) -> u32 {
        match self {
            Caller::Root => 0,
            Caller::Anna => 7000,
            Caller::Bob => 7001,
        }
    }
}

impl Door {
    fn all() -> Vec<Door> {
        let pair = |number| [Door::Mount(number), Door::Library(number), Door::Web(number), Door::S3(number)];
        (0..2).flat_map(pair).chain([Door::Command]).collect()
    }

    pub(super) fn has(&self, operation: &Operation) -> bool {
        use Operation::{Copy, Get, Link, List, Mkdir, Put, Symlink, Unlink};
        match self {
            Door::Mount(_) | Door::Command => true,
            Door::Library(_) => !matches!(operation, Copy(..)),
            Door::Web(_) => !matches!(operation, Copy(..) | Link(..) | Symlink(..)),
            Door::S3(_) => matches!(operation, Put(..) | Mkdir(_) | Copy(..) | Unlink(_) | Get(_) | List(_)),
        }
    }
}

/// `web 1: anna put d/f 5x1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub(super) door: Door,
    pub(super) caller: Caller,
    pub(super) operation: Operation,
}

impl Display for Step {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "{}: {} {}", self.door, self.caller, self.operation)
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let (door, rest) = text.split_once(':').ok_or("expected DOOR: USER OPERATION")?;
        let (caller, operation) = rest.trim().split_once(' ').ok_or("expected USER OPERATION")?;
        Ok(Step {
            door: parse(Some(door))?,
            caller: parse(Some(caller))?,
            operation: parse(Some(operation))?,
        })
    }
}

/// Steps, one after the other. In the text form, semicolons stand between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program(pub Vec<Step>);

impl Display for Program {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        out.write_str(&self.0.iter().map(Step::to_string).collect::<Vec<_>>().join("; "))
    }
}

impl FromStr for Program {
    type Err = String;

    fn from_str(text: &str) -> Result<Program, String> {
        let steps = text.split([';', '\n']).filter(|step| !step.trim().is_empty());
        steps.map(str::parse).collect::<Result<_, _>>().map(Program)
    }
}

struct Generator {
    random: StdRng,
    model: Model,
    program: Program,
}

/// Returns the program of a seed. After each change, other doors look at what it has touched.
pub fn generate(seed: u64) -> Program {
    let mut generator =
        Generator { random: StdRng::seed_from_u64(seed), model: Model::new(), program: Program::default() };
    for number in 0..CHANGES {
        // Most of what is drawn has no defined result.
        let changed = (0..20).find_map(|_| {
            let (change, touched) = generator.change(number);
            generator.push(change).then_some(touched)
        });
        for path in changed.into_iter().flatten() {
            for look in
                [Operation::Get(path.clone()), Operation::Stat(path.clone()), Operation::List(path.parent())]
            {
                generator.push(look);
            }
            if generator.model.has_list(&path) {
                generator.push(Operation::Acl(path));
            }
        }
    }
    generator.program
}

impl Generator {
    /// Adds an operation with some door and user, if its result is defined.
    fn push(&mut self, operation: Operation) -> bool {
        let doors: Vec<Door> = Door::all().into_iter().filter(|door| door.has(&operation)).collect();
        let door = doors.choose(&mut self.random).expect("a mount has it").clone();
        let step =
            Step { door, caller: Caller::ALL.choose(&mut self.random).expect("users").clone(), operation };
        let is_defined = self.model.apply(&step).is_some();
        self.program.0.extend(is_defined.then_some(step));
        is_defined
    }

    /// Returns a change, and the paths that it touches.
    fn change(&mut self, number: u32) -> (Operation, Vec<Path>) {
        let random = &mut self.random;
        let mut existing =
            |is_dir| self.model.paths(is_dir).choose(random).cloned().unwrap_or(Path("none".into()));
        let (file, directory, parent) = (existing(false), existing(true), existing(true));
        let user = Caller::ALL.choose(random).expect("users").clone();
        let name = ["a", "b.txt", "c+d", "e%20é"].choose(random).expect("names");
        let new = if parent.0 == "." { Path((*name).into()) } else { parent.join(name) };
        let beside = if file.parent().0 == "." { Path((*name).into()) } else { file.parent().join(name) };
        let length =
            *[0, 1, 700, 5000, QUOTA_BYTES * 2 / 3, QUOTA_BYTES + 1].choose(random).expect("lengths");
        let data = Data { length, pattern: number };
        let any = if random.random() { file.clone() } else { directory.clone() };
        let mut mode = |modes: &[u32]| Mode(*modes.choose(random).expect("modes"));
        let (of_file, of_directory) =
            (mode(&[0o666, 0o644, 0o660, 0o640, 0o600]), mode(&[0o777, 0o777, 0o1777, 0o755, 0o770, 0o700]));
        let (for_file, for_directory) = (mode(&[4, 6]), mode(&[5, 7]));
        let (change, mut touched) = match random.random_range(0..21) {
            0..3 => (Operation::Put(new.clone(), data), vec![new]),
            3 => (Operation::Put(file.clone(), data), vec![file]),
            4 => (Operation::Append(file.clone(), data), vec![file]),
            5 => (Operation::Truncate(file.clone(), length / 2), vec![file]),
            6..8 => (Operation::Mkdir(new.clone()), vec![new]),
            8..10 => (Operation::Rename(any.clone(), new.clone()), vec![any, new]),
            10 => (Operation::Copy(file, new.clone()), vec![new]),
            11 => (Operation::Unlink(file.clone()), vec![file]),
            12 => (Operation::RemoveTree(directory.clone()), vec![directory]),
            13 => (Operation::Chmod(file.clone(), of_file), vec![file]),
            14 => (Operation::Chmod(directory.clone(), of_directory), vec![directory]),
            15..17 => (Operation::Chgrp(any.clone(), user), vec![any]),
            17 => (Operation::Share(file.clone(), user, for_file), vec![file]),
            18 => (Operation::Share(directory.clone(), user, for_directory), vec![directory]),
            19 => (Operation::Link(file, new.clone()), vec![new]),
            _ => (Operation::Symlink(file, beside.clone()), vec![beside]),
        };
        touched.extend(self.model.aliases(&touched[0]));
        (change, touched)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn programs_survive_their_text_form_and_use_all_that_the_doors_have() {
        let steps: Vec<Step> = (0..300).flat_map(|seed| generate(seed).0).collect();
        let used: BTreeSet<_> =
            steps.iter().map(|step| (step.door.to_string(), step.operation.word())).collect();
        // Of 17 operations, the library lacks one and WebHDFS three, and S3 has six.
        assert_eq!(used.len(), 3 * 17 + 2 * 16 + 2 * 14 + 2 * 6);
        assert_eq!(generate(1).to_string().parse(), Ok(generate(1)));
    }
}
