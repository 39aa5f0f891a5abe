//! Runs a plan on the mounts, and compares.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Barrier};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::call::{Call, Data};
use crate::finding::{Finding, kind_of_error, place_with_method, show};
use crate::process::{Outcome, Process, Value};
use crate::program::{Actor, Mount};
use crate::reference::{Action, Expectation, Plan, Rule, Window};
use crate::site::Site;
use crate::sys::Locking;
use crate::tree::{self, Entry, Tree};
use crate::workers::Workers;

/// Time in which an open descriptor has to show another mount's change. The promise is about a second.
const EVENTUALLY: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The thread that reads whole trees. It is none of the program's, whose locks its closes would release.
const INSPECTOR: u8 = u8::MAX;
/// What is appended to each file while a mount is fenced.
const MARK: Data = Data { length: 24, pattern: 60_000 };
/// Room in a quota for the files that threads have at the same time, and the reference one after the other.
const SPARE_BYTES: u64 = 4 << 20;

struct Run<'a> {
    site: &'a mut dyn Site,
    workers: Workers,
    tops: Vec<PathBuf>,
    /// Time after which a call hangs.
    patience: Duration,
    /// Whether a finding is worth waiting for.
    wants: &'a dyn Fn(&Finding) -> bool,
    /// Findings after which the mounts are still in the expected state.
    passing: Vec<Finding>,
    /// See [`Plan::peak`].
    peak: (u64, u64),
}

/// Runs a plan until the state of the mounts is no longer the expected one. Returns the findings in their order.
pub fn run(
    plan: &Plan,
    site: &mut dyn Site,
    patience: Duration,
    wants: &dyn Fn(&Finding) -> bool,
) -> std::io::Result<Vec<Finding>> {
    let tops = site.begin(&plan.program.mounts)?;
    let mut run = Run {
        site,
        workers: Workers::new(tops.clone()),
        tops,
        patience,
        wants,
        passing: Vec::new(),
        peak: plan.peak,
    };
    let mut findings = Vec::new();
    for (step, action) in &plan.actions {
        let last = run.act(action).err();
        let has_diverged = last.is_some();
        findings.extend(run.passing.drain(..).chain(last).map(|finding| Finding { step: *step, ..finding }));
        if has_diverged {
            break;
        }
    }
    let mut hangs = findings.iter().any(|finding| finding.matches("hang"));
    if !hangs && !run.workers.end(patience, |_| true) {
        findings.push(Finding::new("hang", "close", "a thread cannot close its files"));
        hangs = true;
    }
    if hangs {
        run.mounts().for_each(|mount| run.site.kill(mount));
    }
    findings.extend(run.site.end());
    Ok(findings)
}

fn is_allowed(expected: &Expectation, found: &Outcome) -> bool {
    match expected.rule {
        Rule::Exact | Rule::Eventually => *found == expected.outcome,
        Rule::Status => found.as_ref().err() == expected.outcome.as_ref().err(),
        Rule::NoFailure => {
            !found.as_ref().is_err_and(|&errno| matches!(kind_of_error(errno), "eio" | "timeout"))
        }
    }
}

fn stays_old(call: &Call, detail: String) -> Finding {
    Finding::new("stays-old", &place_with_method(call), detail)
}

/// Makes a call, as often as it takes. `working` counts the calls that a watcher waits for.
fn perform(process: &mut Process, expected: &Expectation, polls: bool, working: &AtomicUsize) -> Outcome {
    // A lock that a close has released can be held for a moment longer.
    let locking = if expected.outcome == Err(libc::EAGAIN) { Locking::Try } else { Locking::Wait };
    let began = Instant::now();
    loop {
        let found = process.execute(&expected.call, locking);
        let is_allowed = is_allowed(expected, &found);
        match expected.call {
            Call::Sleep(ms) => sleep(Duration::from_millis(ms)),
            Call::Watch(_, pause_ms) if is_allowed && working.load(Ordering::Relaxed) > 0 => {
                sleep(Duration::from_millis(pause_ms));
                continue;
            }
            _ if polls && !is_allowed && found.is_ok() && began.elapsed() < EVENTUALLY => {
                sleep(POLL_INTERVAL);
                continue;
            }
            _ => {}
        }
        return found;
    }
}

impl Run<'_> {
    fn mounts(&self) -> impl Iterator<Item = Mount> + use<> {
        (0..self.tops.len()).map(Mount)
    }

    fn act(&mut self, action: &Action) -> Result<(), Finding> {
        match action {
            Action::Calls(calls) => self.calls(calls),
            Action::Race(calls) => self.race(calls),
            Action::Settle(expected) => {
                self.mounts().try_for_each(|mount| self.compare(mount, expected, "settle"))
            }
            Action::Pause(mount, time) => {
                self.site.pause(*mount, *time);
                Ok(())
            }
            Action::Restart(mount) => {
                self.site.restart(*mount);
                Ok(())
            }
            Action::Crash(mount, after) => {
                self.site.crash(*mount, *after);
                Ok(())
            }
            Action::Quota(spare) => {
                let set = self.site.set_quota(self.peak.0 + spare, 2 * self.peak.1 + SPARE_BYTES);
                set.map_err(|error| Finding::new("error", "quota", error.to_string()))
            }
            Action::Snapshot(window) => {
                let top = self
                    .site
                    .snapshot()
                    .map_err(|error| Finding::new("error", "snapshot", error.to_string()))?;
                let found = self.read_tree(Mount(0), top, "snapshot")?;
                self.check_state(window, &found, "snapshot");
                Ok(())
            }
            Action::Kill(mount, window) => {
                self.site.kill(*mount);
                self.read_remains(*mount, window, "kill").map(drop)
            }
            Action::Expire { mount, window, only_appends } => self.expire(*mount, window, *only_appends),
        }
    }

    fn wait<T>(&self, result: &Receiver<T>, place: &str, what: impl std::fmt::Display) -> Result<T, Finding> {
        result
            .recv_timeout(self.patience)
            .map_err(|_| Finding::new("hang", place, format!("{what} does not return")))
    }

    /// Starts the threads of the calls at the same moment. Returns the result of each call.
    fn perform(&mut self, calls: &[Expectation]) -> Result<Vec<Outcome>, Finding> {
        let actors: BTreeSet<Actor> = calls.iter().map(|call| call.actor).collect();
        let start = Arc::new(Barrier::new(actors.len()));
        let watches =
            |actor| calls.iter().any(|call| call.actor == actor && matches!(call.call, Call::Watch(..)));
        let working = Arc::new(AtomicUsize::new(calls.iter().filter(|call| !watches(call.actor)).count()));
        for actor in actors {
            let start = start.clone();
            self.workers.start(actor, move |_| start.wait());
        }
        let mut results = Vec::new();
        for call in calls {
            let polls = call.rule == Rule::Eventually && (self.wants)(&stays_old(&call.call, String::new()));
            let (call, working, works) = (call.clone(), working.clone(), !watches(call.actor));
            results.push(self.workers.start(call.actor, move |process| {
                let found = perform(process, &call, polls, &working);
                working.fetch_sub(works.into(), Ordering::Relaxed);
                found
            }));
        }
        // Watchers come last, since they take as long as all others.
        let mut order: Vec<usize> = (0..calls.len()).collect();
        order.sort_by_key(|&index| watches(calls[index].actor));
        let mut found = BTreeMap::new();
        for index in order {
            let Expectation { actor, call, .. } = &calls[index];
            found.insert(index, self.wait(&results[index], call.word(), format_args!("`{actor} {call}`"))?);
        }
        Ok(found.into_values().collect())
    }

    fn calls(&mut self, calls: &[Expectation]) -> Result<(), Finding> {
        for (expected, found) in calls.iter().zip(self.perform(calls)?) {
            if is_allowed(expected, &found) {
                continue;
            }
            let mut finding = Finding::of_call(&expected.call, &expected.outcome, &found);
            finding.detail = format!("on {}, {}", expected.actor, finding.detail);
            if expected.rule == Rule::Eventually && found.is_ok() {
                finding = stays_old(&expected.call, finding.detail);
            }
            let is_offset = matches!((&expected.call, &found), (Call::Log(..) | Call::Append(..), Ok(_)));
            if !(expected.call.only_looks() || is_offset && expected.outcome.is_ok()) {
                return Err(finding);
            }
            self.passing.push(finding);
        }
        Ok(())
    }

    fn race(&mut self, calls: &[Expectation]) -> Result<(), Finding> {
        let is_exact = calls.iter().all(|call| call.rule == Rule::Exact);
        let sorted = |outcomes: Vec<Outcome>| {
            let compared = |outcome: Outcome| outcome.map(|value| if is_exact { value } else { Value::Done });
            let mut outcomes: Vec<Outcome> = outcomes.into_iter().map(compared).collect();
            outcomes.sort();
            outcomes
        };
        let expected = sorted(calls.iter().map(|call| call.outcome.clone()).collect());
        let found = sorted(self.perform(calls)?);
        if found == expected {
            return Ok(());
        }
        let call = &calls[0].call;
        let error =
            found.iter().filter(|found| !expected.contains(found)).find_map(|found| found.clone().err());
        let list = |outcomes: &[Outcome]| outcomes.iter().map(show).collect::<Vec<_>>().join(", ");
        let detail = format!("`{call}` at once returned {}; expected {}", list(&found), list(&expected));
        Err(Finding::new(error.map_or("race", kind_of_error), call.word(), detail))
    }

    fn read_tree(&mut self, mount: Mount, top: PathBuf, place: &str) -> Result<Tree, Finding> {
        let result = self.workers.start(mount.thread(INSPECTOR), move |_| tree::read(&top));
        self.wait(&result, place, format_args!("reading the tree on {mount}"))?.map_err(|(path, error)| {
            let kind = kind_of_error(error.raw_os_error().unwrap_or_default());
            Finding::new(kind, place, format!("on {mount}, {path} cannot be read: {error}"))
        })
    }

    fn compare(&mut self, mount: Mount, expected: &Tree, place: &str) -> Result<(), Finding> {
        let found = self.read_tree(mount, self.tops[mount.0].clone(), place)?;
        let report = |kind, allows: fn(&Entry, &Entry) -> bool| {
            let wrong = tree::differences(expected, &found, allows);
            wrong
                .is_empty()
                .then_some(())
                .ok_or_else(|| Finding::new(kind, place, format!("on {mount}, {}", wrong.join("; "))))
        };
        report("names", |_, _| true)?;
        report("content", Entry::allows_content_of)?;
        self.passing.extend(report("attributes", Entry::allows).err());
        Ok(())
    }

    fn check_state(&mut self, window: &Window, found: &Tree, place: &str) {
        self.passing
            .extend(window.check(found).err().map(|(kind, detail)| Finding::new(kind, place, detail)));
    }

    /// Checks what the end of a mount has left. Returns the mount that has read it, and the tree.
    fn read_remains(&mut self, ended: Mount, window: &Window, place: &str) -> Result<(Mount, Tree), Finding> {
        let witness = Mount((ended.0 + 1) % self.tops.len());
        let found = self.read_tree(witness, self.tops[witness.0].clone(), place)?;
        self.check_state(window, &found, place);
        Ok((witness, found))
    }

    /// Reads each file on a woken mount, as a server would that goes on after errors. It may fail, but not be old or absent.
    fn read_acknowledged(&mut self, mount: Mount, window: &Window) -> Result<(), Finding> {
        for (path, acknowledged) in window.acknowledged_on(mount) {
            let file = self.tops[mount.0].join(&path.0);
            let result = self.workers.start(mount.thread(INSPECTOR), move |_| std::fs::read(file));
            let found = match self.wait(&result, "wake", format_args!("reading {path} on {mount}"))? {
                // Another mount has appended its mark.
                Ok(found) if found.starts_with(&acknowledged) => continue,
                Err(error) if matches!(error.raw_os_error(), Some(libc::EIO | libc::ESTALE)) => continue,
                found => found.map_or_else(|error| error.to_string(), |found| tree::describe(&found)),
            };
            let detail =
                format!("on {mount}, {path} gives {found}, expected {}", tree::describe(&acknowledged));
            return Err(Finding::new("silent-loss", "wake", detail));
        }
        Ok(())
    }

    /// Appends to each file of a tree, and syncs it.
    fn mark(&mut self, mount: Mount, tree: &Tree) -> Result<(), Finding> {
        let actor = mount.thread(INSPECTOR);
        let files = tree.iter().filter(|(_, entry)| entry.attributes.is_file());
        let calls = files.flat_map(|(path, _)| [Call::Add(path.clone(), MARK), Call::Sync(path.clone())]);
        let expect = |call| Expectation { actor, call, outcome: Ok(Value::Done), rule: Rule::Exact };
        self.calls(&calls.map(expect).collect::<Vec<_>>())
    }

    /// Fences a mount, and checks that it undoes nothing of what another one writes until it wakes.
    fn expire(&mut self, mount: Mount, window: &Window, only_appends: bool) -> Result<(), Finding> {
        self.site.fence(mount);
        let marked = self.read_remains(mount, window, "expire").and_then(|(witness, remains)| {
            self.mark(witness, &remains)?;
            Ok((witness, self.read_tree(witness, self.tops[witness.0].clone(), "expire")?))
        });
        self.site.wake(mount);
        let (witness, marked) = marked?;
        self.read_acknowledged(mount, window)?;
        if !self.workers.end(self.patience, |actor| actor.mount == mount) {
            return Err(Finding::new("hang", "wake", "a thread of the woken mount cannot close its files"));
        }
        self.read_acknowledged(mount, window)?;
        self.site.accept_losses(mount);
        for reader in [mount, witness] {
            let found = self.read_tree(reader, self.tops[reader.0].clone(), "wake")?;
            // Outside of delegated directories, unflushed writes are still committed.
            let is_kept = |before: &Entry, after: &Entry| {
                !only_appends
                    || after
                        .content
                        .iter()
                        .zip(&before.content)
                        .all(|(after, before)| after.starts_with(before))
            };
            let undone = tree::differences(&marked, &found, is_kept);
            if !undone.is_empty() {
                return Err(Finding::new("undone", "wake", format!("on {reader}, {}", undone.join("; "))));
            }
        }
        self.mark(mount, &marked)?;
        let written = self.read_tree(mount, self.tops[mount.0].clone(), "wake")?;
        self.compare(witness, &written, "wake")
    }
}
