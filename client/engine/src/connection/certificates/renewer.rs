//! Repeats the renewal of each directory until the process ends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, mem, process};

use cairn_host::tls::files::NAMENODES;
use parking_lot::Mutex;
use rustix::fs::{Access, access};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::renewal::{RefreshError, is_kept, is_past_half_life, refresh};
use crate::Config;

/// Time after a failure until the next question.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Longest time for which a process relies on the last answer.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// Time by which the question may delay a connection.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);

static RENEWERS: Mutex<Renewers> = Mutex::new(Renewers::new(0));

struct Renewers {
    /// The process in which the runtime's thread exists.
    pid: u32,
    /// Not the caller's runtime, which a program may drop or leave idle between its calls.
    runtime: Option<Runtime>,
    by_dir: BTreeMap<PathBuf, Renewer>,
}

impl Renewers {
    const fn new(pid: u32) -> Renewers {
        Renewers { pid, runtime: None, by_dir: BTreeMap::new() }
    }
}

struct Renewer {
    /// The addresses that the directory's users were configured with.
    namenodes: BTreeSet<String>,
    /// Becomes true after the first attempt.
    has_asked: watch::Receiver<bool>,
}

/// Keeps `dir` up to date from now on. Further calls for the same directory only add namenodes to ask.
pub fn keep(dir: &Path, namenodes: &[String]) -> io::Result<()> {
    start(dir, namenodes, Duration::ZERO).map(drop)
}

/// As [`keep`], for a process that may end soon: waits for the first answer, if the last one is old.
pub(crate) async fn keep_for_client(config: &Config) {
    let Some(tls) = &config.machine.tls else { return };
    let (dir, left_ns) = (tls.dir(), tls.not_after_ns().saturating_sub(config.machine.clock.now_ns()));
    let fresh_for = FRESH_FOR.min(Duration::from_nanos(left_ns.try_into().unwrap_or(0)) / 12);
    let age = fs::metadata(dir.join(NAMENODES)).and_then(|file| file.modified()).map(|at| at.elapsed());
    let is_old = match age {
        Ok(age) => !age.is_ok_and(|age| age < fresh_for),
        // No answer yet: the authority may be kept offline, so only a due renewal is worth the question.
        Err(_) => is_past_half_life(dir, config.machine.clock.now_ns() / 1_000_000_000),
    };
    let is_due = is_old && access(dir, Access::WRITE_OK).is_ok();
    let pause = if is_due { Duration::ZERO } else { fresh_for.max(RETRY_AFTER) };
    match start(dir, &config.namenodes, pause) {
        Ok(mut has_asked) if is_due => {
            drop(tokio::time::timeout(CONNECT_PATIENCE, has_asked.wait_for(|has| *has)).await);
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(dir = %dir.display(), "renewal of certificates not started: {error}; the next connection tries again");
        }
    }
}

/// Starts the renewer of `dir` unless it runs, and returns its `has_asked`.
fn start(dir: &Path, namenodes: &[String], pause: Duration) -> io::Result<watch::Receiver<bool>> {
    let dir = std::path::absolute(dir)?;
    let mut renewers = RENEWERS.lock();
    if renewers.pid != process::id() {
        // After a fork, dropping the runtime would wait for a thread that does not exist.
        mem::forget(mem::replace(&mut *renewers, Renewers::new(process::id())));
    }
    let Renewers { runtime, by_dir, .. } = &mut *renewers;
    let runtime = match runtime {
        Some(runtime) => runtime,
        None => runtime.insert(
            Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("cairn-renewal")
                .enable_all()
                .build()?,
        ),
    };
    let renewer = by_dir.entry(dir.clone()).or_insert_with(|| {
        let (sender, has_asked) = watch::channel(false);
        runtime.spawn(run(dir, pause, sender));
        Renewer { namenodes: BTreeSet::new(), has_asked }
    });
    renewer.namenodes.extend(namenodes.iter().cloned());
    Ok(renewer.has_asked.clone())
}

async fn run(dir: PathBuf, mut pause: Duration, has_asked: watch::Sender<bool>) {
    let mut failures = 0u32;
    loop {
        tokio::time::sleep(pause).await;
        let namenodes = Vec::from_iter(RENEWERS.lock().by_dir[&dir].namenodes.iter().cloned());
        let longer = (2 * pause).clamp(RETRY_AFTER, FRESH_FOR);
        (pause, failures) = match refresh(&dir, &namenodes, None).await {
            Ok(reply) => (Duration::from_millis(reply.next_ms).clamp(RETRY_AFTER, FRESH_FOR), 0),
            Err(RefreshError::NotInstalled(error)) => {
                if failures.is_multiple_of(10) {
                    tracing::warn!(dir = %dir.display(), "certificates not installed: {}; no renewal or revocation arrives until that is fixed", error.detail);
                }
                (longer, failures.wrapping_add(1))
            }
            Err(RefreshError::Unanswered(error)) if is_kept(&dir) => {
                // An election or a restart is no news.
                if failures % 300 == 30 {
                    tracing::warn!(dir = %dir.display(), "certificates not refreshed: {}; retrying", error.detail);
                }
                (RETRY_AFTER, failures.wrapping_add(1))
            }
            // The authority is kept offline, until the cluster takes it over.
            Err(RefreshError::Unanswered(_)) => (longer, 0),
        };
        has_asked.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_renewer_which_needs_no_runtime_of_the_caller() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = start(dir.path(), &["127.0.0.1:1".into()], Duration::ZERO).unwrap();
        let second = start(&dir.path().join("."), &["127.0.0.1:2".into()], Duration::ZERO).unwrap();
        assert!(first.same_channel(&second));
        assert_eq!(RENEWERS.lock().by_dir[dir.path()].namenodes.len(), 2);
        assert!(futures::executor::block_on(first.wait_for(|has| *has)).is_ok());
    }
}
