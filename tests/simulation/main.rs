//! Simulates a whole cluster in one thread: the scripted scenarios, then runs under the faults of their seeds, and some
//! seeds twice. To run more: `just sim 0..100000`.
//!
//! There is no test harness: each run is a fork of this process, which may have only one thread.

use std::process::ExitCode;

use cairn_sim::runner::{self, Batch};
use cairn_sim::{Run, libc_override};

/// Number of seeds to run twice.
const TWICE: u64 = 5;

fn main() -> ExitCode {
    // Behaves like a test: `cargo test NAME` runs it if its name matches, and programs that list tests find
    // it.
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--ignored") {
        return ExitCode::SUCCESS;
    }
    if arguments.iter().any(|argument| argument == "--list") {
        println!("simulation: test");
        return ExitCode::SUCCESS;
    }
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("runs all scenarios and some seeds; `just sim FROM..TO` runs others");
        return ExitCode::SUCCESS;
    }
    let mut names = arguments.iter().filter(|argument| !argument.starts_with('-')).peekable();
    if names.peek().is_some() && !names.any(|name| "simulation".contains(name.as_str())) {
        return ExitCode::SUCCESS;
    }
    assert!(libc_override::is_repeatable(), "randomness is not under control in this build");
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let batch = Batch { jobs, twice: false, keep_going: true, trace: false };
    let is_repeated = |run: &Run| run.scenario.is_none() && run.seed < TWICE;
    let failed = batch.run(runner::gate().filter(|run| !is_repeated(run)))
        + Batch { twice: true, ..batch }.run(runner::gate().filter(is_repeated));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
