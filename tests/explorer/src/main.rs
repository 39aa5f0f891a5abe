//! The explorer's command line.

use std::error::Error;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use cairn_explorer::doors::{self, Doors};
use cairn_explorer::{Copies, Explorer, Finding, Origin, Program, Settings, generate, idiom_names};

const USAGE: &str = "\
Usage: cairn-explorer (--cairn PROGRAM | --local | --print) [OPTIONS]

  --cairn PROGRAM    Run on mounts of a new cluster of this program
  --local            Run on a local directory, where any finding is a false alarm
  --print            Only print the programs
  --doors            Use the library, the commands, WebHDFS and S3 beside the mounts; needs root
  --as-user          Use TLS, and mount with the certificate of an ordinary user
  --copies ROUNDS    Sync a tree so many times while it changes, and kill copiers
  --seeds FROM..TO   The seeds, or one seed (from 0 on)
  --seconds N        Start no program after this time (60)
  --replay TEXT      Run this program once for each seed (once), in place of generated ones
  --only IDIOM,...   Generate only these idioms
  --without IDIOM,...
                     Generate all but these
  --options LIST     Options of all mounts, in place of those that the seed draws
  --ignore NAME,...  Pass over these findings: KIND:PLACE, KIND or :PLACE
  --find NAME,...    Pass over all other findings
  --keep-going       Go on after a finding, and pass over its name from then on
  --shrink SECONDS   Time to shrink each finding (60; 0 with --replay)
  --lease SECONDS    Lease of a session (4)
  --timeout SECONDS  Timeout of the mounts (15)
  --logs DIR         Keep the logs of the last program here; RUST_LOG sets their filter

The exit code is 1 after a finding, and 2 if the explorer cannot run.";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Cluster,
    Local,
    Print,
}

#[derive(Default)]
struct Arguments {
    target: Option<Target>,
    seeds: Option<Range<u64>>,
    seconds: Option<u64>,
    replay: Option<String>,
    has_doors: bool,
    copies: Option<usize>,
    idioms: Vec<&'static str>,
    options: Option<String>,
    ignored: Vec<String>,
    wanted: Vec<String>,
    keeps_going: bool,
    shrink_s: Option<u64>,
}

fn parse_idioms(list: &str) -> Result<Vec<&'static str>> {
    let known = idiom_names();
    let find = |name| known.iter().copied().find(|known| *known == name);
    let unknown = |name| format!("`{name}` is none of {}", known.join(", ")).into();
    list.split(',').map(|name| find(name).ok_or_else(|| unknown(name))).collect()
}

fn parse_seeds(text: &str) -> Result<Range<u64>> {
    Ok(match text.split_once("..") {
        Some((from, "")) => from.parse()?..u64::MAX,
        Some((from, to)) => from.parse()?..to.parse()?,
        None => text.parse()?..text.parse::<u64>()?.saturating_add(1),
    })
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<(Arguments, Settings)> {
    let mut arguments = Arguments { idioms: idiom_names(), ..Arguments::default() };
    let mut settings = Settings::new("cairn");
    while let Some(flag) = words.next() {
        let mut value = || words.next().ok_or(format!("{flag} needs a value"));
        match flag.as_str() {
            "--cairn" => (arguments.target, settings.program) = (Some(Target::Cluster), value()?.into()),
            "--local" => arguments.target = Some(Target::Local),
            "--print" => arguments.target = Some(Target::Print),
            "--seeds" => arguments.seeds = Some(parse_seeds(&value()?)?),
            "--seconds" => arguments.seconds = Some(value()?.parse()?),
            "--replay" => arguments.replay = Some(value()?),
            "--doors" => arguments.has_doors = true,
            "--as-user" => settings.as_user = true,
            "--copies" => arguments.copies = Some(value()?.parse()?),
            "--only" => arguments.idioms = parse_idioms(&value()?)?,
            "--without" => {
                let without = parse_idioms(&value()?)?;
                arguments.idioms.retain(|idiom| !without.contains(idiom));
            }
            "--options" => arguments.options = Some(value()?),
            "--ignore" => arguments.ignored.extend(value()?.split(',').map(str::to_owned)),
            "--find" => arguments.wanted.extend(value()?.split(',').map(str::to_owned)),
            "--keep-going" => arguments.keeps_going = true,
            "--shrink" => arguments.shrink_s = Some(value()?.parse()?),
            "--lease" => settings.lease_s = value()?.parse()?,
            "--timeout" => settings.timeout_s = value()?.parse()?,
            "--logs" => settings.logs = Some(value()?.into()),
            _ => return Err(format!("{USAGE}\n\nIdioms: {}", idiom_names().join(", ")).into()),
        }
    }
    if arguments.has_doors && (arguments.options.is_some() || arguments.idioms != idiom_names()) {
        return Err("--doors has no idioms and no options of mounts".into());
    }
    if settings.as_user && (arguments.has_doors || arguments.copies.is_some()) {
        return Err("--as-user works with neither --doors nor --copies".into());
    }
    let has_programs = arguments.has_doors
        || arguments.replay.is_some()
        || arguments.options.is_some()
        || arguments.idioms != idiom_names();
    if arguments.copies.is_some() && (has_programs || arguments.target != Some(Target::Cluster)) {
        return Err("--copies needs --cairn, and has no programs, idioms or options of mounts".into());
    }
    Ok((arguments, settings))
}

impl Arguments {
    fn program(&self, seed: u64) -> Result<Program> {
        let mut program =
            self.replay.as_deref().map_or_else(|| Ok(generate(seed, &self.idioms)), str::parse)?;
        if let Some(options) = &self.options {
            program.mounts.fill(options.clone());
        }
        Ok(program)
    }

    fn doors_program(&self, seed: u64) -> Result<doors::Program> {
        Ok(self.replay.as_deref().map_or_else(|| Ok(doors::generate(seed)), str::parse)?)
    }

    fn shrink_budget(&self) -> Duration {
        Duration::from_secs(self.shrink_s.unwrap_or(if self.replay.is_some() { 0 } else { 60 }))
    }

    fn wants(&self, finding: &Finding) -> bool {
        let is_in = |patterns: &[String]| patterns.iter().any(|pattern| finding.matches(pattern));
        !is_in(&self.ignored) && (self.wanted.is_empty() || is_in(&self.wanted))
    }

    fn seeds(&self) -> Range<u64> {
        let is_single = self.replay.is_some() || self.target == Some(Target::Print);
        self.seeds.clone().unwrap_or(0..if is_single { 1 } else { u64::MAX })
    }
}

/// Returns the number of findings.
fn explore(mut explorer: Explorer, mut arguments: Arguments) -> Result<usize> {
    let budget = arguments.shrink_budget();
    let (began, limit) = (Instant::now(), Duration::from_secs(arguments.seconds.unwrap_or(60)));
    let (mut programs, mut steps, mut findings) = (0, 0, 0);
    'seeds: for seed in arguments.seeds().take_while(|_| began.elapsed() < limit) {
        let program = arguments.program(seed)?;
        (programs, steps) = (programs + 1, steps + program.steps.len());
        let failures = explorer.search(&program, &|finding| arguments.wants(finding))?;
        let seconds = began.elapsed().as_secs();
        for failure in failures {
            // An earlier failure of this program may have had the same name.
            if !arguments.wants(&failure.finding) {
                continue;
            }
            findings += 1;
            println!("seed {seed}, after {seconds} s: {}", failure.finding);
            let shrunk = explorer.shrink(failure.clone(), budget);
            if shrunk.finding.detail != failure.finding.detail {
                println!("  shrunk: {}", shrunk.finding.detail);
            }
            if shrunk.program != failure.program {
                println!("  --replay '{}'", shrunk.program.to_string().replace('\n', "; "));
            }
            arguments.ignored.push(failure.finding.name);
            if !arguments.keeps_going && arguments.replay.is_none() {
                break 'seeds;
            }
        }
    }
    let seconds = began.elapsed().as_secs();
    println!("{programs} programs of {steps} steps in {seconds} s: {findings} findings");
    Ok(findings)
}

/// As [`explore`], through all doors.
fn explore_doors(mut doors: Doors, mut arguments: Arguments) -> Result<usize> {
    let (began, limit) = (Instant::now(), Duration::from_secs(arguments.seconds.unwrap_or(60)));
    let (mut programs, mut steps, mut findings) = (0, 0, 0);
    for seed in arguments.seeds().take_while(|_| began.elapsed() < limit) {
        let program = arguments.doors_program(seed)?;
        (programs, steps) = (programs + 1, steps + program.0.len());
        let Some(finding) = doors.run(&program, &|finding| arguments.wants(finding))? else { continue };
        findings += 1;
        println!("seed {seed}, after {} s: {finding}", began.elapsed().as_secs());
        println!("  --doors --replay '{}'", doors.shrink(&program, &finding, arguments.shrink_budget()));
        arguments.ignored.push(finding.name);
        if !arguments.keeps_going {
            break;
        }
    }
    println!("{programs} programs of {steps} steps in {} s: {findings} findings", began.elapsed().as_secs());
    Ok(findings)
}

/// As [`explore`], with copiers.
fn explore_copies(mut copies: Copies, rounds: usize, arguments: &Arguments) -> Result<usize> {
    let (began, limit) = (Instant::now(), Duration::from_secs(arguments.seconds.unwrap_or(60)));
    let (mut trees, mut findings) = (0, 0);
    for seed in arguments.seeds().take_while(|_| began.elapsed() < limit) {
        trees += 1;
        let origin = if seed % 2 == 0 { Origin::Disk } else { Origin::Mount };
        let Some(finding) = copies.run(origin, seed, rounds)?.filter(|it| arguments.wants(it)) else {
            continue;
        };
        findings += 1;
        println!("seed {seed}, after {} s: {finding}", began.elapsed().as_secs());
        if !arguments.keeps_going {
            break;
        }
    }
    println!("{trees} trees of {rounds} rounds in {} s: {findings} findings", began.elapsed().as_secs());
    Ok(findings)
}

fn run() -> Result<usize> {
    let (arguments, settings) = parse(std::env::args().skip(1))?;
    let cannot_start = |error| format!("cannot start a cluster: {error}");
    if let Some(rounds) = arguments.copies {
        return explore_copies(Copies::start(settings).map_err(cannot_start)?, rounds, &arguments);
    }
    match arguments.target.ok_or(USAGE)? {
        Target::Cluster if arguments.has_doors => {
            explore_doors(Doors::start(settings).map_err(cannot_start)?, arguments)
        }
        Target::Cluster => explore(Explorer::on_cluster(settings).map_err(cannot_start)?, arguments),
        Target::Local if arguments.has_doors => Err("--doors needs --cairn".into()),
        Target::Local => explore(Explorer::on_local_disk(), arguments),
        Target::Print => {
            for seed in arguments.seeds() {
                match arguments.has_doors {
                    true => println!("{}\n", arguments.doors_program(seed)?),
                    false => println!("{}\n", arguments.program(seed)?),
                }
            }
            Ok(0)
        }
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(findings) => ExitCode::from(u8::from(findings > 0)),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}
