//! Real programs on a mount that is cut off at a random moment, for longer than its lease, while another mount works in the
//! same directory. Each program then passes its own checks, whatever the cut mount has lost.

mod counter;
mod git;
mod logrotate;
mod rsync;
mod site;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::mount_failures::succession::accept_loss;
use crate::support::prerequisites::is_installed;
use crate::support::two_mounts::wait_until;
use site::{Cut, LEASE, Site};

/// Maximum number of steps of a program on one mount in one round.
const MAX_STEPS: usize = 40;
/// Number of steps that a program begins after the cut on the other mount, and after the return on the cut one.
const LATER_STEPS: usize = 3;
/// Pause between two steps. A cut in it finds the whole step unsent.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Cut,
    Other,
}

/// The directories of one round.
struct Round {
    seed: u64,
    /// The shared directory on the cut mount, which has made it.
    cut: PathBuf,
    /// The same on the other mount.
    other: PathBuf,
    /// A directory on the local disk.
    local: PathBuf,
}

impl Round {
    fn shared(&self, side: Side) -> &Path {
        if side == Side::Cut { &self.cut } else { &self.other }
    }

    /// Runs a script in the local directory, until its first error. `$SHARED` is the shared directory on this side.
    fn sh(&self, side: Side, script: &str) -> Result<String, String> {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.local);
        command.env("SHARED", self.shared(side)).env("HOME", &self.local).env("GIT_CONFIG_NOSYSTEM", "1");

        let Output { status, stdout, stderr } = command.output().expect("sh starts");
        match status.success() {
            true => Ok(String::from_utf8_lossy(&stdout).trim().to_owned()),
            false => Err(format!("`{script}`: {status}: {}", String::from_utf8_lossy(&stderr).trim())),
        }
    }
}

/// A program that runs on both mounts, and knows what it has been promised.
trait Program: Sync {
    /// Creates its files through the cut mount.
    fn set_up(round: &Round) -> Self;

    /// Does a piece of work, as a cron job would: a failure does not keep the next step from running.
    fn step(&self, round: &Round, side: Side, number: usize) -> Result<(), String>;

    /// Checks the files as this side sees them.
    fn check(&self, round: &Round, side: Side) -> Result<(), String>;
}

/// The steps of a program on one side.
struct Worker {
    side: Side,
    begun: AtomicUsize,
    limit: AtomicUsize,
}

impl Worker {
    fn new(side: Side) -> Worker {
        Worker { side, begun: AtomicUsize::new(0), limit: AtomicUsize::new(MAX_STEPS) }
    }

    /// Returns the errors of the steps.
    fn run(&self, program: &impl Program, round: &Round) -> Vec<String> {
        let mut errors = Vec::new();
        while self.begun.load(Ordering::SeqCst) < self.limit.load(Ordering::SeqCst) {
            let number = self.begun.fetch_add(1, Ordering::SeqCst);
            errors.extend(program.step(round, self.side, number).err());
            thread::sleep(PAUSE);
        }
        errors
    }

    fn end_after(&self, steps: usize) {
        self.limit.fetch_min(self.begun.load(Ordering::SeqCst) + steps, Ordering::SeqCst);
    }
}

/// When and how a round cuts the mount.
#[derive(Debug)]
struct Plan {
    /// Otherwise, the other mount begins after the cut, so that the directory is delegated until then.
    is_shared_early: bool,
    cut: Cut,
    cut_after: Duration,
    min_length: Duration,
}

impl Plan {
    fn of(seed: u64) -> Plan {
        let mut random = StdRng::seed_from_u64(seed);
        Plan {
            is_shared_early: seed % 5 == 4,
            cut: if random.random_ratio(1, 4) { Cut::Replies } else { Cut::Link },
            cut_after: Duration::from_millis(random.random_range(50..1500)),
            min_length: LEASE + Duration::from_millis(random.random_range(200..1000)),
        }
    }
}

/// Runs the program on both mounts through one cut. Returns the errors of its steps on the cut mount.
fn work_through_cut(site: &Site, round: &Round, program: &impl Program) -> Vec<String> {
    let plan = Plan::of(round.seed);
    println!("seed {}: {plan:?}", round.seed);
    let (cut, other) = (Worker::new(Side::Cut), Worker::new(Side::Other));

    thread::scope(|scope| {
        let start_other = || scope.spawn(|| other.run(program, round));
        let on_cut = scope.spawn(|| cut.run(program, round));
        let early = plan.is_shared_early.then(start_other);
        thread::sleep(plan.cut_after);

        let outage = site.cut(plan.cut);
        other.end_after(LATER_STEPS);
        let on_other = early.unwrap_or_else(start_other);
        thread::sleep(plan.min_length);
        let other_errors = on_other.join().expect("the other mount's steps");

        cut.end_after(LATER_STEPS);
        drop(outage);
        let errors = on_cut.join().expect("the cut mount's steps");
        assert!(
            other_errors.is_empty(),
            "seed {}: the mount that was not cut: {other_errors:#?}",
            round.seed
        );
        errors
    })
}

fn run_round<P: Program>(site: &Site, seed: u64) {
    let name = format!("round{seed}");
    let (cut, other) = (site.cut_point.join(&name), site.other_point.join(&name));
    let round = Round { seed, cut, other, local: site.cluster.scratch(&name) };
    fs::create_dir(&round.cut).and_then(|()| fs::create_dir(&round.local)).unwrap();
    let program = P::set_up(&round);
    let passes = |what: &str, result: Result<(), String>| {
        result.unwrap_or_else(|error| panic!("seed {seed}, {what}: {error}"));
    };
    passes("the first sync", site.sync());

    let errors = work_through_cut(site, &round, &program);
    let synced = site.sync();
    println!("seed {seed}: sync: {synced:?}; {} steps failed, first: {:?}", errors.len(), errors.first());
    passes("after the return", program.check(&round, Side::Other));

    wait_until("the acceptance of all losses", || accept_loss(&site.cut_point).is_ok());
    passes("a step after accepting the losses", program.step(&round, Side::Cut, MAX_STEPS));
    passes("the last sync", site.sync());
    passes("at the end, on the cut mount", program.check(&round, Side::Cut));
    passes("at the end, on the other mount", program.check(&round, Side::Other));
}

/// Returns the seeds of the rounds, which `CAIRN_CUT_SEEDS` overrides.
fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("CAIRN_CUT_SEEDS") else { return 0..2 };
    let (from, to) = text.split_once("..").expect("CAIRN_CUT_SEEDS=FROM..TO");
    from.parse().expect("a number")..to.parse().expect("a number")
}

fn run_rounds<P: Program>(tools: &[&str]) {
    if !tools.iter().all(|tool| is_installed(tool)) {
        return;
    }
    let Some(site) = Site::up() else { return };
    seeds().for_each(|seed| run_round::<P>(&site, seed));
}

#[test]
fn a_shared_git_repository_stays_sound() {
    run_rounds::<git::Pushes>(&["git"]);
}

#[test]
fn a_counter_under_a_lock_directory_keeps_all_synced_increments() {
    run_rounds::<counter::Counter>(&[]);
}

#[test]
fn logrotate_loses_no_synced_line() {
    run_rounds::<logrotate::Logs>(&["logrotate"]);
}

#[test]
fn rsync_removes_no_source_without_its_copy() {
    run_rounds::<rsync::Moves>(&["rsync"]);
}
