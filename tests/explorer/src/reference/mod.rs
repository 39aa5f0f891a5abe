//! Runs a program on a local disk, and writes down what the mounts have to do.
//!
//! A step whose effect no promise defines is left out. So any list of steps is a valid program, and neither the
//! generator nor shrinking has to know the promises.

mod footprint;
mod visibility;
mod window;

use std::path::PathBuf;
use std::time::Duration;

use crate::call::{Base, Call, Path};
use crate::process::{Outcome, Process};
use crate::program::{Actor, Event, Mount, Program, Step};
use crate::sys::Locking;
use crate::tree::{self, Tree};
use crate::workers::Workers;
use footprint::Footprint;
use visibility::{Subject, Visibility};
pub use window::Window;

/// How a result is compared with that of the local disk, from strict to lenient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    Exact,
    /// The call is repeated until the result is equal.
    Eventually,
    /// Both succeed, or both fail with the same error.
    Status,
    /// Any result but a failure of the mount.
    NoFailure,
}

/// A call with the result of the local disk.
#[derive(Clone)]
pub struct Expectation {
    pub actor: Actor,
    pub call: Call,
    pub outcome: Outcome,
    pub rule: Rule,
}

/// What the mounts do next, and how it is checked.
pub enum Action {
    /// Each thread makes its calls, without waiting for the others.
    Calls(Vec<Expectation>),
    /// The same, but any thread may get any of the results.
    Race(Vec<Expectation>),
    Settle(Tree),
    Pause(Mount, Duration),
    Restart(Mount),
    Crash(Mount, Duration),
    Quota(u64),
    Snapshot(Window),
    Kill(Mount, Window),
    Expire {
        mount: Mount,
        window: Window,
        only_appends: bool,
    },
}

/// A program with its expected results.
pub struct Plan {
    /// The program without the steps that are left out.
    pub program: Program,
    /// Each action with the index of its last step in `program`; `None` for those that end every program.
    pub actions: Vec<(Option<usize>, Action)>,
    /// The most names that the tree can have, and the most bytes that it has had, for a program that sets a quota.
    pub peak: (u64, u64),
}

struct Reference {
    top: PathBuf,
    workers: Workers,
    visibility: Visibility,
    /// `None` if the states are unknown, or no step needs them.
    window: Option<Window>,
    /// The calls of the current phase.
    phase: Vec<(Expectation, Footprint)>,
    plan: Plan,
}

/// Runs a program in the empty directory `top`.
pub fn plan(program: &Program, top: PathBuf) -> Plan {
    let mut reference = Reference {
        workers: Workers::new(vec![top.clone(); program.mounts.len()]),
        top,
        visibility: Visibility::default(),
        window: needs_window(&program.steps).then(|| Window::new(Tree::new())),
        phase: Vec::new(),
        plan: Plan {
            program: Program { mounts: program.mounts.clone(), steps: Vec::new() },
            actions: Vec::new(),
            peak: (0, 0),
        },
    };
    reference.run(&program.steps);
    reference.workers.end(Duration::MAX, |_| true);
    reference.plan
}

/// Returns whether the allowed states are checked before the next `settle`.
fn needs_window(steps: &[Step]) -> bool {
    let mut unsettled = steps.iter().take_while(|step| **step != Step::Event(Event::Settle));
    unsettled.any(|step| matches!(step, Step::Event(Event::Snapshot | Event::Kill(_) | Event::Expire(_))))
}

/// Returns the number of names below a directory, and the sum of their sizes.
fn usage(directory: &std::path::Path) -> (u64, u64) {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.fold((0, 0), |(names, bytes), entry| {
        let below = match entry.metadata() {
            Ok(found) if found.is_dir() => usage(&entry.path()),
            found => (0, found.map_or(0, |file| file.len())),
        };
        (names + 1 + below.0, bytes + below.1)
    })
}

fn subject(stat: libc::stat) -> Subject {
    Subject { inode: stat.st_ino, attributes: stat.into(), is_removed: stat.st_nlink == 0 }
}

/// Returns what the paths of a call, or its descriptor, lead to.
fn probe(process: &mut Process, call: &Call) -> Vec<Option<Subject>> {
    match call.fd() {
        Some(fd) => vec![process.probe_descriptor(fd).map(subject)],
        None => {
            call.paths().iter().map(|path| process.probe(path, !call.is_on_entries()).map(subject)).collect()
        }
    }
}

/// Returns whether the directory at which a path starts still has a name.
fn has_base(process: &mut Process, path: &Path) -> bool {
    let base = match path.split().0 {
        Base::Top => return true,
        Base::Cwd => process.probe(&Path(".".into()), true),
        Base::Descriptor(fd) => process.probe_descriptor(fd),
    };
    base.is_some_and(|base| base.st_nlink > 0)
}

impl Reference {
    fn run(&mut self, steps: &[Step]) {
        let has_quota = steps.iter().any(|step| matches!(step, Step::Event(Event::Quota(_))));
        for (index, step) in steps.iter().enumerate() {
            if has_quota {
                self.record_peak();
            }
            let action = match step {
                Step::Concurrent(actor, call) => {
                    if self.concurrent_call(*actor, call).is_some() {
                        self.plan.program.steps.push(step.clone());
                    }
                    continue;
                }
                Step::Call(actor, call) => {
                    self.call(*actor, call, true).map(|call| Action::Calls(vec![call]))
                }
                Step::Race(actors, call) => self.race(actors, call),
                Step::Event(event) => self.event(event, &steps[index + 1..]),
            };
            // A step that is left out does not end a phase, as it would not if the plan's program ran again.
            let Some(action) = action else { continue };
            self.end_phase();
            let is_last = matches!(action, Action::Kill(..) | Action::Expire { .. });
            self.plan.actions.push((Some(self.plan.program.steps.len()), action));
            self.plan.program.steps.push(step.clone());
            if is_last {
                return;
            }
        }
        self.record_peak();
        self.end_phase();
        for (actor, fd) in self.visibility.open_descriptors() {
            let close = self.call(actor, &Call::Close(fd), true);
            self.plan.actions.push((None, Action::Calls(close.into_iter().collect())));
        }
        self.plan.actions.push((None, Action::Settle(self.tree())));
    }

    fn ask<T: Send + 'static>(&mut self, actor: Actor, call: &Call, job: fn(&mut Process, &Call) -> T) -> T {
        let call = call.clone();
        self.workers.start(actor, move |process| job(process, &call)).recv().expect("a running thread")
    }

    fn tree(&self) -> Tree {
        tree::read(&self.top).expect("the local disk can be read")
    }

    /// Makes a call, unless its effect is not defined. `is_ordered`: no other thread runs meanwhile.
    fn call(&mut self, actor: Actor, call: &Call, is_ordered: bool) -> Option<Expectation> {
        let before = self.ask(actor, call, |process, call| {
            call.paths().iter().all(|path| has_base(process, path)).then(|| probe(process, call))
        })?;
        let rule = self.visibility.rule(actor, call, &before)?;
        let (outcome, after) = self
            .ask(actor, call, |process, call| (process.execute(call, Locking::Try), probe(process, call)));
        let (before, after) = (before.last().copied().flatten(), after.last().copied().flatten());
        if outcome.is_ok() {
            self.visibility.record(actor, call, before, after);
        }
        self.visibility.record_releases(actor, call);
        if let Some(mut window) = self.window.take_if(|_| !call.only_looks()) {
            let unflushed = self.visibility.unflushed().into_iter().collect();
            let is_known = window.record(is_ordered.then_some(actor.mount), self.tree(), unflushed);
            if let (Call::Sync(_) | Call::Fsync(_), Some(file), true) = (call, after, outcome.is_ok()) {
                window.record_sync(actor.mount, file.inode);
            }
            self.window = is_known.then_some(window);
        }
        Some(Expectation { actor, call: call.clone(), outcome, rule })
    }

    fn race(&mut self, actors: &[Actor], call: &Call) -> Option<Action> {
        if !call.can_race()
            || call.fd().is_some()
            || call.paths().iter().any(|path| path.split().0 != Base::Top)
        {
            return None;
        }
        let calls: Vec<Expectation> =
            actors.iter().filter_map(|actor| self.call(*actor, call, false)).collect();
        (!calls.is_empty()).then_some(Action::Race(calls))
    }

    /// Adds a call to the phase, unless the state afterwards would depend on the order of the threads.
    fn concurrent_call(&mut self, actor: Actor, call: &Call) -> Option<()> {
        // Footprints compare paths, so each entry must have only one.
        let is_plain = |path: &&Path| {
            let passes_link =
                self.top.join(&path.0).ancestors().take(path.0.split('/').count()).any(|at| at.is_symlink());
            path.split().0 == Base::Top && !passes_link
        };
        if !call.paths().iter().all(is_plain) || matches!(call, Call::Symlink(..)) {
            return None;
        }
        let footprint = Footprint::of(call, &self.ask(actor, call, probe));
        let conflicts = |(other, theirs): &(Expectation, Footprint)| {
            other.actor != actor
                && !other.call.only_looks()
                && (footprint.rule_beside(theirs), theirs.rule_beside(&footprint))
                    != (Rule::Exact, Rule::Exact)
        };
        if !call.only_looks() && self.phase.iter().any(conflicts) {
            return None;
        }
        let expectation = self.call(actor, call, false)?;
        self.phase.push((expectation, footprint));
        Some(())
    }

    fn end_phase(&mut self) {
        let phase = std::mem::take(&mut self.phase);
        let relax = |(call, footprint): &(Expectation, Footprint)| {
            let others = phase.iter().filter(|(other, _)| other.actor != call.actor);
            let rule = others.map(|(_, theirs)| footprint.rule_beside(theirs)).fold(call.rule, Rule::max);
            Expectation { rule, ..call.clone() }
        };
        if !phase.is_empty() {
            let last = self.plan.program.steps.len() - 1;
            self.plan.actions.push((Some(last), Action::Calls(phase.iter().map(relax).collect())));
        }
    }

    fn record_peak(&mut self) {
        let ((names, bytes), peak) = (usage(&self.top), &mut self.plan.peak);
        // In another order, each call of a phase may leave a name more.
        *peak = (peak.0.max(names + self.phase.len() as u64), peak.1.max(bytes));
    }

    fn event(&mut self, event: &Event, later: &[Step]) -> Option<Action> {
        Some(match *event {
            Event::Settle => {
                let (mut tree, unflushed) = (self.tree(), self.visibility.unflushed());
                self.window =
                    (unflushed.is_empty() && needs_window(later)).then(|| Window::new(tree.clone()));
                tree.values_mut()
                    .filter(|file| unflushed.contains(&file.inode))
                    .for_each(|file| file.content = None);
                Action::Settle(tree)
            }
            Event::Pause(mount, ms) => Action::Pause(mount, Duration::from_millis(ms)),
            Event::Restart(mount) => Action::Restart(mount),
            Event::Crash(mount, ms) => Action::Crash(mount, Duration::from_millis(ms)),
            Event::Quota(spare) => Action::Quota(spare),
            Event::Snapshot => Action::Snapshot(self.window.clone()?),
            Event::Kill(mount) => Action::Kill(mount, self.window.take()?.for_end_of(mount)),
            Event::Expire(mount) => {
                let only_appends = self.visibility.only_appends_are_unflushed();
                Action::Expire { mount, window: self.window.take()?.for_end_of(mount), only_appends }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rule for the last step, or `None` if it is left out.
    fn last_rule(steps: &str) -> Option<Rule> {
        let program: Program =
            format!("mounts defaults defaults; a mkdir d; a put d/f 9x1; {steps}").parse().unwrap();
        let top = tempfile::tempdir().unwrap();
        let plan = plan(&program, top.path().into());
        match plan.actions.iter().find(|(step, _)| *step == Some(program.steps.len() - 1))? {
            (_, Action::Calls(calls)) => calls.last().map(|call| call.rule),
            _ => Some(Rule::Exact),
        }
    }

    #[test]
    fn content_is_compared_as_far_as_it_is_promised() {
        let written = "b open 1 rw d/f; a open 1 rw d/f; a lock 1 flock; a write pwrite 1 0 5x2";
        for (steps, rule) in [
            ("a get pread d/f", Some(Rule::Exact)),
            ("b get pread d/f", Some(Rule::Status)),
            ("b put d/f 3x3", None),
            ("a close 1; b get splice d/f", Some(Rule::Exact)),
            ("a fsync 1; b read map 1", Some(Rule::Eventually)),
            ("a unlock 1; b lock 1 flock; b read map 1", Some(Rule::Exact)),
        ] {
            assert_eq!(last_rule(&format!("{written}; {steps}")), rule, "{steps}");
        }
    }

    #[test]
    fn concurrent_calls_are_compared_as_far_as_their_order_does_not_matter() {
        for (steps, rule) in [
            ("& a put d/g 1x2; & b put d/h 1x3", Some(Rule::Exact)),
            ("& a put d/g 1x2; & b put d/g 1x3", None),
            ("& a chmod d 6; & b put d/g 1x3", None),
            ("& a put d/g 1x2; & b share d 0", None),
            ("& a rename d e; & b put d/g 1x3", None),
            ("& a put d/g 1x2; & b list d", Some(Rule::Status)),
            ("& a put d/g 1x2; & a rename d/g d/f; & b get pread d/f", Some(Rule::Status)),
            ("& a unlink d/f; & b get pread d/f", Some(Rule::NoFailure)),
        ] {
            assert_eq!(last_rule(steps), rule, "{steps}");
        }
    }

    #[test]
    fn a_kill_needs_a_single_writer_since_the_tree_has_settled() {
        assert_eq!(last_rule("b put d/g 1x2; kill b"), None);
        assert_eq!(last_rule("settle; b put d/g 1x2; kill b"), Some(Rule::Exact));
    }
}
