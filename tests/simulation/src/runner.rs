//! Runs seeds and scenarios, each in its own process, several at a time.

use std::io::{Read, Write};
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd};
use std::time::Instant;

use crate::scenarios::{self, Scenario};
use crate::{Run, libc_override, machine, simulate, trace};

/// Time after which a seed counts as hanging, in seconds of the machine's clock.
const SEED_TIMEOUT_SECONDS: u32 = 600;

/// The seeds that `cargo test` runs; `just verify-all` runs many more.
const GATE_SEEDS: Range<u64> = 0..50;

/// Returns a run with random operations and faults for each seed.
pub fn seeds(seeds: Range<u64>) -> impl Iterator<Item = Run> {
    seeds.map(|seed| Run { seed, scenario: None })
}

/// Returns a run of each scenario with each seed.
pub fn scripted(scenarios: &'static [Scenario], seeds: Range<u64>) -> impl Iterator<Item = Run> {
    seeds.flat_map(move |seed| scenarios.iter().map(move |scenario| Run { seed, scenario: Some(scenario) }))
}

/// Returns the runs of `cargo test`, which have to find every planted bug.
pub fn gate() -> impl Iterator<Item = Run> {
    scripted(scenarios::ALL, 0..1).chain(seeds(GATE_SEEDS))
}

/// The options of a series of runs.
#[derive(Debug, Clone, Copy)]
pub struct Batch {
    /// Number of seeds that run at the same time.
    pub jobs: usize,
    /// Runs every seed twice and compares the traces.
    pub twice: bool,
    /// Continues after a violation.
    pub keep_going: bool,
    /// Prints every event, and what the cluster logs.
    pub trace: bool,
}

impl Batch {
    /// Simulates the runs, prints the results and returns how many failed.
    ///
    /// The process must have one thread.
    pub fn run(&self, runs: impl Iterator<Item = Run>) -> u64 {
        let started = Instant::now();
        prepare();
        let (mut failed, mut runs, mut done) = (0, runs.peekable(), 0);
        let mut running: Vec<Running> = Vec::new();
        loop {
            while running.len() < self.jobs.max(1)
                && (failed == 0 || self.keep_going)
                && let Some(run) = runs.next()
            {
                running.push(Running { run, child: spawn(run, self.trace), first_output: None });
            }
            if running.is_empty() {
                break;
            }
            let Running { run, child, first_output } = running.remove(first_ended(&running));
            let output = child.wait();
            let result = match first_output {
                Some(first) => compared(first, &output),
                None if self.twice => {
                    running.push(Running { run, child: spawn(run, false), first_output: Some(output) });
                    continue;
                }
                None => output,
            };
            done += 1;
            let is_only_run = done == 1 && running.is_empty() && runs.peek().is_none();
            if !result.starts_with("ok ") {
                failed += 1;
                println!("{run}: {result}");
                let scenario = run.scenario.map_or_else(String::new, |it| format!("--scenario {} ", it.name));
                println!(
                    "replay: cargo run --profile measure -p cairn-sim -- {scenario}--seed {} --trace",
                    run.seed
                );
            } else if is_only_run {
                println!("{run}: {result}");
            }
            if done % 1000 == 0 {
                println!("{done} so far, {failed} failed, {:.0} s", started.elapsed().as_secs_f64());
            }
        }
        println!("{done} run, {failed} failed, {:.1} s", started.elapsed().as_secs_f64());
        failed
    }
}

/// A run in progress.
struct Running {
    run: Run,
    child: Child,
    /// Set if this is the repetition.
    first_output: Option<String>,
}

/// Returns the result of two runs of a seed.
fn compared(first: String, second: &str) -> String {
    if digest_of(second) == digest_of(&first) {
        return first;
    }
    format!("FAILED two runs of the seed differ: {:?} {:?}", digest_of(&first), digest_of(second))
}

/// Returns the part of the output that two runs of a seed must share.
fn digest_of(output: &str) -> Option<&str> {
    output.split_whitespace().find(|word| word.starts_with("digest="))
}

/// Builds costly tables once for all children, without effect on their runs: building the table of the
/// histograms in which Raft keeps its statistics took a twentieth of a run.
fn prepare() {
    base2histogram::Histogram::<()>::new();
}

/// A process that runs one seed. It starts fresh and cannot affect other seeds.
struct Child {
    process: libc::pid_t,
    output: std::fs::File,
}

impl Child {
    /// Waits for the end of the process and returns its result.
    fn wait(mut self) -> String {
        let mut output = String::new();
        let read = self.output.read_to_string(&mut output);
        let mut status = 0;
        // SAFETY: `status` is valid, and the process is a child that only this call waits for.
        unsafe { libc::waitpid(self.process, &mut status, 0) };
        if read.is_ok() && libc::WIFEXITED(status) && !output.is_empty() {
            return output.trim_end().to_owned();
        }
        let cause = match libc::WIFSIGNALED(status) {
            true if libc::WTERMSIG(status) == libc::SIGALRM => {
                format!("timeout: the run did not end within {SEED_TIMEOUT_SECONDS} s")
            }
            true => format!("the process was killed by signal {}", libc::WTERMSIG(status)),
            false => "the run panicked".to_owned(),
        };
        format!("FAILED {cause}\n{output}")
    }
}

/// Waits until a process has written its result, and returns its index.
fn first_ended(running: &[Running]) -> usize {
    let entry = |Running { child, .. }: &Running| libc::pollfd {
        fd: child.output.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    let mut entries: Vec<libc::pollfd> = running.iter().map(entry).collect();
    // SAFETY: `entries` is valid, and its length is given.
    unsafe { libc::poll(entries.as_mut_ptr(), entries.len() as libc::nfds_t, -1) };
    // After an interruption, waiting for the oldest is as good.
    entries.iter().position(|entry| entry.revents != 0).unwrap_or(0)
}

fn spawn(run: Run, traced: bool) -> Child {
    let mut ends = [0; 2];
    // SAFETY: `ends` has room for two descriptors. This process has one thread, so its child may call any
    // function.
    let (piped, process) = unsafe { (libc::pipe(ends.as_mut_ptr()), libc::fork()) };
    assert!(piped == 0 && process >= 0, "cannot create a pipe or a process");
    // SAFETY: the descriptors are new and have no other owner.
    let (output, mut input) =
        unsafe { (std::fs::File::from_raw_fd(ends[0]), std::fs::File::from_raw_fd(ends[1])) };
    if process > 0 {
        drop(input);
        return Child { process, output };
    }
    drop(output);
    // SAFETY: a child that runs for too long is ended by this signal's default action.
    unsafe { libc::alarm(SEED_TIMEOUT_SECONDS) };
    if traced {
        // Initialized here and not in the run's thread: random numbers that it draws must not change a traced
        // run.
        log();
    }
    libc_override::seed(run.seed);
    // The run needs a new thread, because generators of this one may have drawn random numbers already.
    let ran = std::thread::Builder::new().stack_size(16 << 20).spawn(move || {
        trace::print(traced);
        simulate(run)
    });
    let report = ran.ok().and_then(|thread| thread.join().ok());
    if let Some(report) = report {
        let (started, unknown) = report.operations;
        let head = if report.violations.is_empty() { "ok " } else { "FAILED " };
        let line = format!(
            "{head}{} s, {started} operations ({unknown} unknown), {} events, digest={:016x}\n",
            report.seconds, report.events, report.digest
        );
        let violations: String = report.violations.iter().map(|what| format!("  {what}\n")).collect();
        let _ = input.write_all((line + &violations).as_bytes());
    }
    drop(input);
    // SAFETY: nothing needs to be cleaned up in a copy of the process.
    unsafe { libc::_exit(0) }
}

/// Prints the cluster's log with the run's virtual time.
fn log() {
    struct Virtual;
    impl tracing_subscriber::fmt::time::FormatTime for Virtual {
        fn format_time(&self, out: &mut tracing_subscriber::fmt::format::Writer<'_>) -> std::fmt::Result {
            write!(out, "{:>9.3} {:<4}", machine::now() as f64 / 1e9, machine::current_name())
        }
    }
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(Virtual)
        .with_ansi(false)
        .with_writer(std::io::stdout)
        .init();
}
