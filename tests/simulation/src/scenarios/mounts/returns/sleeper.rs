//! A silent mount with its case, from the first file to the acceptance of its loss.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_engine::Recovery;
use tokio::sync::oneshot::Receiver;

use super::link::Link;
use super::model::history::{Call, Phase, ROOT, Record, Trouble};
use super::programs::{Case, DOC, LOG, NOTE, Operation, Step, Top};
use super::recorder::Recorder;
use super::shell::{Shell, Side};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::nodes::namenode::LEASE_MS;
use crate::scenarios::actor::Actor;
use crate::scenarios::mounts::kernel::{Sys, until};
use crate::scenarios::mounts::process::{Process, Settings};
use crate::scenarios::mounts::{end_sessions, must};
use crate::scenarios::{Outcome, pause};

/// Of a soft mount. It is long enough for a call that begins at the return.
const SOFT_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval at which the script looks at a program, in milliseconds.
const POLL_MS: u64 = 50;

pub struct Sleeper {
    pub case: Case,
    /// It has the name of its directory.
    pub mount: Arc<Process>,
    pub link: Arc<Link>,
    /// Set when its program has nothing left to do before the return.
    is_idle: Arc<AtomicBool>,
}

impl Sleeper {
    pub async fn mount(stage: &Stage, number: usize, case: Case, trouble: Trouble) -> Sleeper {
        let settings = match trouble {
            Trouble::Timeouts => Settings {
                configure: |config| config.operation_timeout = SOFT_TIMEOUT,
                recovery: Recovery::Soft,
            },
            _ => Settings { configure: |_| {}, recovery: Recovery::Hard },
        };
        let mount = Process::mount_as(stage, format!("a{number}").leak(), settings).await;
        let link = Arc::new(Link::new(stage.net.clone(), mount.place, stage.servers()));
        Sleeper { case, mount, link, is_idle: Arc::default() }
    }

    fn shell_on(&self, mount: &Process, side: Side) -> Shell {
        Shell::new(Recorder::new(mount.linux.clone(), self.link.clone(), self.mount.name), side)
    }

    /// Makes the files, and syncs them.
    pub async fn set_up(&self, other: &Process) -> Outcome<Shell> {
        let (mut shell, case) = (self.shell_on(&self.mount, Side::Own), self.case.clone());
        if case.top == Top::Shared {
            let mut builder = self.shell_on(other, Side::Other);
            let build = async move |_| builder.make_top().await.map(|()| builder.recorder.records);
            shell.recorder.records = must(other, build).await?;
        }

        must(&self.mount, async move |_| {
            if case.top == Top::Delegated {
                shell.make_top().await?;
            }
            shell.make_files().await?;
            if case.steps().any(|step| matches!(step.operation, Operation::Rewrite | Operation::TruncateOpen))
            {
                shell.claim_space().await?;
            }
            for step in case.steps() {
                shell.prepare(*step).await?;
            }
            shell.call_as(ROOT, Call::SyncFs).await.map(|()| shell)
        })
        .await
    }

    /// Starts the mount's program, which cuts the link, and ends after the return.
    pub fn start(&self, shell: Shell) -> Receiver<Sys<Vec<Record>>> {
        let (case, is_idle) = (self.case.clone(), self.is_idle.clone());
        self.mount.linux.spawn(move |_| run_program(shell, case, is_idle))
    }

    /// Returns when the link is cut.
    pub async fn fall_silent(&self, stage: &Stage) {
        while self.link.phase() == Phase::Connected {
            pause(10).await;
        }
        if self.case.is_suspended {
            stage.freeze(self.mount.place, Duration::from_millis(LEASE_MS));
        }
    }

    /// Returns when the trouble is over.
    pub async fn suffer(&self, stage: &Stage, trouble: Trouble) -> Outcome {
        match trouble {
            Trouble::None => {}
            Trouble::SessionEnd => end_sessions(stage, &self.mount).await?,
            Trouble::Kills | Trouble::Timeouts => {
                while !self.is_idle.load(Ordering::Relaxed) {
                    if trouble == Trouble::Kills {
                        self.mount.linux.queue.lock().interrupt_all();
                    }
                    pause(10 * POLL_MS).await;
                }
            }
        }
        Ok(())
    }

    /// Runs the other mount's program in this one's directories.
    pub async fn intrude(&self, other: &Process, observer: &Actor) -> Outcome<Vec<Record>> {
        let mut shell = self.shell_on(other, Side::Other);
        for (number, &step) in self.case.other.iter().enumerate() {
            if step.operation == Operation::Snapshot {
                observer.create_snapshot(&root(), at(self.mount.name), format!("s{number}").into()).await?;
                continue;
            }
            let run = async move |_| {
                shell.run(step).await;
                shell
            };
            shell = other.linux.spawn(run).await?;
        }

        let end = async move |_| {
            shell.close_all().await;
            shell.recorder.records
        };
        Ok(other.linux.spawn(end).await?)
    }
}

/// Returns the calls of a program that [`Sleeper::start`] has started.
pub async fn finish(program: Receiver<Sys<Vec<Record>>>) -> Outcome<Vec<Record>> {
    Ok(program.await?.map_err(io::Error::from_raw_os_error)?)
}

async fn run_program(mut shell: Shell, case: Case, is_idle: Arc<AtomicBool>) -> Sys<Vec<Record>> {
    // The leases on the paths, which the setup of the other cases has ended.
    let (linux, link) = (shell.recorder.linux.clone(), shell.recorder.link.clone());
    for path in [LOG.path, DOC.path, NOTE.path, "out"] {
        linux.find(&shell.recorder.full_path(path)).await?;
    }

    shell.recorder.cut = Some(case.cut);
    for steps in [&case.own, &case.waiting] {
        for step in steps {
            if !shell.recorder.has_given_up() {
                shell.run(*step).await;
            }
        }
        shell.recorder.cut_now().await;
    }

    is_idle.store(true, Ordering::Relaxed);
    until(|| (link.phase() == Phase::Returned).then_some(())).await;
    for step in &case.later {
        shell.run(*step).await;
    }

    recover(&mut shell, &case).await;
    Ok(shell.recorder.records)
}

/// Tries a change as each user, after the return and after each acceptance of the loss.
async fn recover(shell: &mut Shell, case: &Case) {
    let mut probes = case.probes.into_iter().map(|operation| Step::new(operation, &NOTE));
    for (&user, probe) in case.users.iter().zip(&mut probes) {
        shell.run(Step { user, ..probe }).await;
    }

    // No loss of an open file can be accepted.
    shell.close_all().await;
    let linux = shell.recorder.linux.clone();
    until(|| linux.queue.lock().is_empty().then_some(())).await;
    let _ = shell.call_as(case.users[0], Call::SyncFs).await;
    if shell.recorder.records.iter().all(|record| record.result != Err(libc::EIO)) {
        return;
    }

    let _ = shell.call_as(case.users[0], Call::AcceptLoss).await;
    for (&user, probe) in case.users.iter().zip(&mut probes) {
        shell.run(Step { user, ..probe }).await;
    }

    if let ([_, user], Some(probe)) = (case.users, probes.next()) {
        let _ = shell.call_as(ROOT, Call::AcceptLoss).await;
        shell.run(Step { user: *user, ..probe }).await;
    }
}
