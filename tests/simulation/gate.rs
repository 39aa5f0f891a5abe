//! Simulates a whole cluster in one thread: some seeds twice in the quick suite, and the scripted scenarios and more seeds
//! in the long one. To run more: `just sim 0..100000`.
//!
//! The standard harness cannot be used: each run is a fork of this process, which may have only one thread.

use std::process::ExitCode;

use cairn_sim::runner::{self, Batch};
use cairn_sim::{Run, libc_override};
use libtest_mimic::{Arguments, Failed, Trial};

/// Number of seeds in the quick suite.
const QUICK_SEEDS: u64 = 5;

fn main() -> ExitCode {
    assert!(libc_override::is_repeatable(), "randomness is not under control in this build");
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let batch = Batch { jobs, twice: false, keep_going: true, trace: false };

    let quick = move || passed(Batch { twice: true, ..batch }.run(runner::gate().filter(is_quick)));
    let long = move || passed(batch.run(runner::gate().filter(|run| !is_quick(run))));
    let tests = vec![
        Trial::test("simulation::the_first_seeds_pass_twice_with_the_same_trace::smoke", quick),
        Trial::test("simulation::the_scenarios_and_the_other_seeds_pass::long_suite", long),
    ];

    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, tests).exit_code()
}

fn is_quick(run: &Run) -> bool {
    run.scenario.is_none() && run.seed < QUICK_SEEDS
}

fn passed(failed_runs: u64) -> Result<(), Failed> {
    match failed_runs {
        0 => Ok(()),
        _ => Err(format!("{failed_runs} runs failed; the commands that replay them are above").into()),
    }
}
