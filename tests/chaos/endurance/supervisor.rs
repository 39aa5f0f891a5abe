//! Leads the workers through the phases, and meanwhile kills processes and takes samples.
//!
//! This runs on the test's own thread, because a process ends with the thread that started it.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::monitor::{END, FILLED, Monitor, START, Totals};
use super::progress::Progress;
use super::settings::Settings;
use super::worker::{Phase, Worker};
use crate::check_records;
use crate::nemesis::{Nemesis, Target};
use crate::nodes::{TIMEOUT, replicated};

const TARGETS: [Target; 3] = [Target::Mount, Target::Leader, Target::Datanode];
const TICK: Duration = Duration::from_millis(200);
/// Time without a finished step after which the workers count as hung. It is far above every timeout.
const HANG: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Copy)]
enum Kills {
    NextAt(Instant),
    Over,
}

pub struct Supervisor<'a> {
    settings: &'a Settings,
    output: &'a Path,
    nemesis: Nemesis<'a>,
    progress: Arc<Progress>,
    pub monitor: Monitor,
    kills: Kills,
}

impl<'a> Supervisor<'a> {
    pub fn new(
        settings: &'a Settings,
        output: &'a Path,
        nemesis: Nemesis<'a>,
        progress: Arc<Progress>,
    ) -> Supervisor<'a> {
        let monitor = Monitor::new(Arc::clone(&progress), settings.sample_interval());
        let first_kill = Instant::now() + settings.kill_interval();
        let kills = if settings.has_kills { Kills::NextAt(first_kill) } else { Kills::Over };
        Supervisor { settings, output, nemesis, progress, monitor, kills }
    }

    /// Fills, overwrites and empties the cluster until the time is over, and then checks it.
    pub fn run(&mut self, workers: &mut [Worker]) -> Result<()> {
        let deadline = Instant::now() + self.settings.duration;
        self.monitor.mark(self.nemesis.nodes(), START);
        println!("{}", self.monitor.figures());

        // However slow the machine is, it does one whole cycle.
        for phase in [Phase::Fill, Phase::Overwrite, Phase::Empty, Phase::Fill] {
            self.run_phase(workers, phase, None)?;
        }
        while Instant::now() < deadline {
            self.run_phase(workers, Phase::Overwrite, Some(deadline))?;
            if Instant::now() < deadline {
                self.run_phase(workers, Phase::Empty, None)?;
                self.run_phase(workers, Phase::Fill, None)?;
            }
        }

        self.end_faults()?;
        // This also compares all that is left.
        self.run_phase(workers, Phase::Empty, None)?;
        self.await_free_space()?;
        self.monitor.mark(self.nemesis.nodes(), END);

        ensure!(self.nemesis.fallen.is_empty(), "{}", self.nemesis.fallen.join("\n"));
        Ok(())
    }

    fn run_phase(&mut self, workers: &mut [Worker], phase: Phase, deadline: Option<Instant>) -> Result<()> {
        let label = format!("{phase:?}").to_lowercase();
        let before = Totals::now(&self.progress);

        let problems = thread::scope(|scope| {
            let mut threads = Vec::new();
            for worker in workers {
                threads.push(
                    scope.spawn(move || worker.run(phase, deadline).inspect_err(|_| worker.progress.abort())),
                );
            }

            let watched = self.watch(&label, || threads.iter().all(|thread| thread.is_finished()));
            if watched.is_err() {
                self.progress.abort();
                self.nemesis.abort_mounts();
            }

            let outcomes = threads.into_iter().map(|thread| thread.join().expect("a worker does not panic"));
            let errors = [watched].into_iter().chain(outcomes).filter_map(Result::err);
            errors.map(|error| format!("{error:#}")).collect::<Vec<_>>()
        });
        ensure!(problems.is_empty(), "{}", problems.join("\n"));

        let rates = Totals::now(&self.progress).rates_since(&before);
        println!(
            "{label:9} {:6.0} s {:7.1} MiB/s {:7.0} files/s; {} kills so far",
            rates.seconds, rates.mib_per_second, rates.files_per_second, self.nemesis.faults
        );
        if phase == Phase::Fill {
            self.monitor.mark(self.nemesis.nodes(), FILLED);
        }
        self.monitor.save(self.output)
    }

    /// Kills, restarts and samples until `is_done`. Fails if a process ends by itself or the workers hang.
    fn watch(&mut self, label: &str, is_done: impl Fn() -> bool) -> Result<()> {
        let mut steps = self.progress.steps_done.get();
        let mut last_step = Instant::now();

        while !is_done() {
            thread::sleep(TICK);
            self.nemesis.repair_due();
            ensure!(self.nemesis.fallen.is_empty(), "{}", self.nemesis.fallen.join("\n"));

            self.monitor.sample_if_due(self.nemesis.nodes(), label);
            self.kill_if_due();

            if self.progress.steps_done.get() != steps {
                steps = self.progress.steps_done.get();
                last_step = Instant::now();
            }
            ensure!(last_step.elapsed() < HANG, "the workers hang: no step has finished for {HANG:?}");
        }
        Ok(())
    }

    fn kill_if_due(&mut self) {
        if !matches!(self.kills, Kills::NextAt(due) if due <= Instant::now()) {
            return;
        }

        let faults = self.nemesis.faults;
        self.nemesis.kill_one(TARGETS[faults % TARGETS.len()]);

        // While no leader is known, nothing is killed, and the next tick tries again.
        if self.nemesis.faults > faults {
            self.monitor.note_kill();
            self.kills = Kills::NextAt(Instant::now() + self.settings.kill_interval());
        }
    }

    /// Restarts what is down. The full cluster must then heal and pass `cairn fsck`.
    fn end_faults(&mut self) -> Result<()> {
        self.kills = Kills::Over;
        self.nemesis.repair_all();

        let nodes = self.nemesis.nodes();
        nodes.wait_for("every chunk at its replicas", replicated);
        if let Some(problem) = check_records(nodes) {
            bail!(problem);
        }
        Ok(())
    }

    /// Gives the empty cluster time to free its space, so that the last figures show only what stays.
    fn await_free_space(&mut self) -> Result<()> {
        let nodes = self.nemesis.nodes();
        nodes.launcher(nodes.client_host(0)).cairn(&["trash", "empty", "--all"])?;

        // The scheduled snapshots have to be replaced first.
        let deadline = Instant::now() + 2 * self.settings.retention() + TIMEOUT;
        while Instant::now() < deadline {
            if self.nemesis.nodes().status().is_some_and(|status| status["sealed_chunks"] == 0) {
                break;
            }
            let next_check = Instant::now() + Duration::from_secs(2);
            self.watch("drain", || Instant::now() >= next_check)?;
        }
        Ok(())
    }
}
