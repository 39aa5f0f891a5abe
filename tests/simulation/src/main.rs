//! Runs seeds: `cairn-sim --seeds 0..1000`, or `cairn-sim --seed 7 --trace` to see one. `--scenario NAME` runs a script.

use std::ops::Range;
use std::process::ExitCode;

use cairn_sim::libc_override;
use cairn_sim::runner::{self, Batch};
use cairn_sim::scenarios::{self, Scenario};
use clap::{ArgGroup, Parser};

/// A whole CairnFS cluster in one thread, driven by a seed.
#[derive(Parser)]
#[command(group(ArgGroup::new("traceable").args(["seed", "scenario"]).multiple(true)))]
struct Arguments {
    /// Seeds to run, `from..to`.
    #[arg(long, value_parser = range, conflicts_with = "seed")]
    seeds: Option<Range<u64>>,
    /// One seed, in detail.
    #[arg(long)]
    seed: Option<u64>,
    /// Runs the scripted scenario with this name, or `all`, with seed 0 unless others are given.
    #[arg(long, value_name = "NAME", value_parser = named)]
    scenario: Option<&'static [Scenario]>,
    /// Runs the scenarios and seeds of `cargo test`.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "scenario"])]
    gate: bool,
    /// Prints every event, and what the cluster logs at the level of `RUST_LOG` or `info`.
    #[arg(long, requires = "traceable", conflicts_with_all = ["seeds", "gate"])]
    trace: bool,
    /// Runs every seed twice and compares the traces.
    #[arg(long)]
    twice: bool,
    /// Seeds that run at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Continues after a violation.
    #[arg(long)]
    keep_going: bool,
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("expected FROM..TO")?;
    let number = |part: &str| part.parse::<u64>().map_err(|error| format!("{part}: {error}"));
    Ok(number(from)?..number(to)?)
}

fn named(name: &str) -> Result<&'static [Scenario], String> {
    if name == "all" {
        return Ok(scenarios::ALL);
    }
    scenarios::ALL.iter().find(|scenario| scenario.name == name).map(std::slice::from_ref).ok_or_else(|| {
        let names: Vec<&str> = scenarios::ALL.iter().map(|scenario| scenario.name).collect();
        format!("no such scenario; choose `all` or one of\n  {}", names.join("\n  "))
    })
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if !libc_override::is_repeatable() {
        eprintln!("runs are not repeatable: this build does not override `getrandom` and `clock_gettime`");
        return ExitCode::FAILURE;
    }
    let Arguments { jobs, twice, keep_going, trace, .. } = arguments;
    let batch = Batch { jobs, twice, keep_going, trace };
    let seeds = arguments.seed.map(|seed| seed..seed + 1).or(arguments.seeds);
    let failed = match arguments.scenario {
        Some(scenarios) => batch.run(runner::scripted(scenarios, seeds.unwrap_or(0..1))),
        None if arguments.gate => batch.run(runner::gate()),
        None => batch.run(runner::seeds(seeds.unwrap_or(0..200))),
    };
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
