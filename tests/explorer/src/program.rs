//! A program: the mounts, and what their threads do. Its text form has a step in each line, or between semicolons.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use crate::call::{Call, parse, words};

/// A mount's number; `a`, `b` or `c` in the text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mount(pub usize);

/// A thread on a mount, with descriptors and a working directory of its own: `b2`, or `b` for `b0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    /// The mount that all its calls go to.
    pub mount: Mount,
    /// Its number on that mount.
    pub thread: u8,
}

words! {
    /// What happens to the mounts, between calls.
    Event {
        /// Every mount reads the whole tree. Afterwards, the cluster has everything that was closed.
        "settle" Settle,
        /// Stops a mount's process for so many milliseconds, while the program goes on.
        "pause" Pause(mount: Mount, ms: u64),
        /// Has a mount's process replaced by a successor, while the program goes on.
        "restart" Restart(mount: Mount),
        /// Kills a mount's process after so many milliseconds, while the program goes on. Its keeper starts a successor.
        "crash" Crash(mount: Mount, ms: u64),
        /// Takes a snapshot of the directory above the tree, and reads it.
        "snapshot" Snapshot,
        /// Sets a quota on the tree, with room for so many more names than the program ever has.
        "quota" Quota(spare: u64),
        /// Kills a mount's process, reads what is left, and ends the program.
        "kill" Kill(mount: Mount),
        /// Stops a mount's process until its lease is over, reads what is left, appends to each file, wakes
        /// the process, and ends the program.
        "expire" Expire(mount: Mount),
    }
}

/// One line of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// `a put f 5x1`: the next step starts when the call has returned.
    Call(Actor, Call),
    /// `& a put f 5x1`: adjacent steps of this kind are a phase, in which no thread waits for another.
    Concurrent(Actor, Call),
    /// `a,b mkdir d`: the threads make the same call at once.
    Race(Vec<Actor>, Call),
    /// `kill a`.
    Event(Event),
}

/// A test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The options of each mount: `mounts defaults nodelegate,noatime`.
    pub mounts: Vec<String>,
    /// The steps, in their order.
    pub steps: Vec<Step>,
}

impl Mount {
    /// Returns a thread on this mount.
    pub fn thread(self, thread: u8) -> Actor {
        Actor { mount: self, thread }
    }
}

impl Step {
    /// Returns the mounts that the step names.
    pub(crate) fn mounts(&self) -> Vec<Mount> {
        match self {
            Step::Call(actor, _) | Step::Concurrent(actor, _) => vec![actor.mount],
            Step::Race(actors, _) => actors.iter().map(|actor| actor.mount).collect(),
            Step::Event(
                Event::Pause(mount, _)
                | Event::Crash(mount, _)
                | Event::Restart(mount)
                | Event::Kill(mount)
                | Event::Expire(mount),
            ) => vec![*mount],
            Step::Event(Event::Settle | Event::Snapshot | Event::Quota(_)) => Vec::new(),
        }
    }
}

impl Display for Mount {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "{}", char::from(b'a' + self.0 as u8))
    }
}

impl FromStr for Mount {
    type Err = String;

    fn from_str(text: &str) -> Result<Mount, String> {
        match text.as_bytes() {
            [letter @ b'a'..=b'z'] => Ok(Mount(usize::from(letter - b'a'))),
            _ => Err("a mount is one letter".into()),
        }
    }
}

impl Display for Actor {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        match self.thread {
            0 => write!(out, "{}", self.mount),
            thread => write!(out, "{}{thread}", self.mount),
        }
    }
}

impl FromStr for Actor {
    type Err = String;

    fn from_str(text: &str) -> Result<Actor, String> {
        let (mount, thread) = text.split_at_checked(1).ok_or("a thread is a letter and a number")?;
        Ok(mount.parse::<Mount>()?.thread(if thread.is_empty() { 0 } else { parse(Some(thread))? }))
    }
}

impl Display for Step {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        match self {
            Step::Call(actor, call) => write!(out, "{actor} {call}"),
            Step::Concurrent(actor, call) => write!(out, "& {actor} {call}"),
            Step::Race(actors, call) => {
                write!(out, "{} {call}", actors.iter().map(Actor::to_string).collect::<Vec<_>>().join(","))
            }
            Step::Event(event) => event.fmt(out),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let concurrent = text.strip_prefix('&').map(str::trim);
        let (first, call) = concurrent.unwrap_or(text).split_once(' ').unwrap_or((text, ""));
        let Ok(actors) = first.split(',').map(str::parse).collect::<Result<Vec<Actor>, _>>() else {
            return text.parse().map(Step::Event);
        };
        match (&actors[..], concurrent) {
            (&[actor], None) => Ok(Step::Call(actor, call.parse()?)),
            (&[actor], Some(_)) => Ok(Step::Concurrent(actor, call.parse()?)),
            (_, None) => Ok(Step::Race(actors, call.parse()?)),
            (_, Some(_)) => Err("a race cannot be part of a phase".into()),
        }
    }
}

impl Display for Program {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "mounts {}", self.mounts.join(" "))?;
        self.steps.iter().try_for_each(|step| write!(out, "\n{step}"))
    }
}

impl FromStr for Program {
    type Err = String;

    fn from_str(text: &str) -> Result<Program, String> {
        let mut lines = text.split(['\n', ';']).map(str::trim).filter(|line| !line.is_empty());
        let options = lines.next().and_then(|line| line.strip_prefix("mounts ")).unwrap_or_default();
        let mounts: Vec<String> = options.split_whitespace().map(str::to_owned).collect();
        if mounts.len() < 2 {
            return Err(
                "the program has fewer than two mounts; begin it with `mounts defaults defaults`".into()
            );
        }
        let step = |line: &str| match line.parse::<Step>() {
            Ok(step) if step.mounts().iter().all(|mount| mount.0 < mounts.len()) => Ok(step),
            Ok(_) => Err(format!("cannot parse `{line}`: there is no such mount")),
            Err(error) => Err(format!("cannot parse `{line}`: {error}")),
        };
        let steps = lines.map(step).collect::<Result<_, _>>()?;
        Ok(Program { mounts, steps })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_programs_survive_their_text_form() {
        for seed in 0..200 {
            let program = crate::generate(seed, &crate::idiom_names());
            assert_eq!(program.to_string().parse(), Ok(program));
        }
    }

    #[test]
    fn malformed_steps_and_paths_out_of_the_tree_are_rejected() {
        for step in
            ["a unlink ../f", "a unlink /f", "a symlink /etc s", "c stat f", "a stat", "a stat f g", "x"]
        {
            assert!(format!("mounts defaults defaults; {step}").parse::<Program>().is_err(), "{step}");
        }
    }
}
