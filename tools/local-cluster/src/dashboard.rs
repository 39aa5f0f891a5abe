//! The `cairn dashboard` that runs beside a local cluster, so that its address survives the death of any node.
//!
//! Its address allows killing nodes, so it is never an argument, and never in a log or a file that others can read.
//! The process is recorded in a file of its own, since it is no node. A cluster works without it.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cairn_cli::client::process_umask;
use cairn_namenode::NodeControl;
use futures::future::BoxFuture;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::files::remove;
use super::local::{STOP_TIMEOUT, alive, log_path};
use super::process::{self, Identity};
use super::spec::ClusterSpec;
use super::{certificates, control, note};

/// Name of its record in the cluster's directory, and of its log.
pub const NAME: &str = "cluster.dashboard";

/// Time for it to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two checks whether it has started.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// Time between two of its checks whether it is still needed.
const NEED_INTERVAL: Duration = Duration::from_secs(1);

/// What a dashboard records about itself.
#[derive(PartialEq, Serialize, Deserialize)]
struct Record {
    process: Identity,
    url: String,
}

impl Record {
    fn read(dir: &Path) -> Option<Record> {
        serde_json::from_slice(&fs::read(dir.join(NAME)).ok()?).ok()
    }

    /// Writes a new file, so that it has no other mode at any time. It need not be durable: the process is not.
    fn write(&self, dir: &Path) -> Result<()> {
        let (path, text) = (dir.join(NAME), serde_json::to_vec(self)?);
        remove(&path)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(&text))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Returns the address of the dashboard of the cluster in `dir`, if it runs.
pub fn url(dir: &Path) -> Option<String> {
    Record::read(dir).filter(|record| record.process.alive(dir.as_os_str())).map(|record| record.url)
}

/// Starts the dashboard unless it runs; a failure is only reported. The caller holds the cluster's lock.
///
/// Each process has a new port and a new secret: a page that stays open sends the old secret to whoever listens on the
/// old port next.
pub fn start(dir: &Path) -> BoxFuture<'static, ()> {
    let dir = dir.to_owned();
    Box::pin(async move {
        if url(&dir).is_none()
            && let Err(error) = spawn_and_wait(&dir).await
        {
            note(format_args!("dashboard not started: {error:#}; `cairn dashboard` starts one"));
        }
    })
}

async fn spawn_and_wait(dir: &Path) -> Result<()> {
    let log = log_path(dir, NAME);
    // Root may have started an earlier dashboard of this user's cluster.
    if OpenOptions::new().append(true).open(&log).is_err() {
        remove(&log)?;
    }
    // With this user's umask, because its buttons run commands that write the cluster's files again.
    let process = process::spawn(&arguments(dir)?, &log, process_umask())?;

    let deadline = Instant::now() + START_TIMEOUT;
    while url(dir).is_none() {
        if !process.alive(dir.as_os_str()) {
            bail!("it has ended; {} says: {}", log.display(), process::last_lines(&log, 1));
        }
        if Instant::now() >= deadline {
            process.signal(dir.as_os_str(), Signal::SIGKILL)?;
            bail!("it is not ready after {} s", START_TIMEOUT.as_secs());
        }
        tokio::time::sleep(START_INTERVAL).await;
    }
    Ok(())
}

fn arguments(dir: &Path) -> Result<Vec<OsString>> {
    let layout = ClusterSpec::read(dir)?;
    let mut arguments: Vec<OsString> = vec!["dashboard".into(), "--for-cluster".into(), dir.into()];
    arguments.extend(["--namenodes".into(), layout.namenodes().join(",").into()]);
    if layout.shape.secure {
        arguments.extend(["--tls".into(), certificates::of_client(dir).into()]);
    }
    Ok(arguments)
}

/// Ends the dashboard of the cluster in `dir`, if it runs. It has nothing to save.
pub fn stop(dir: &Path) -> Result<()> {
    if let Some(Record { process, .. }) = Record::read(dir) {
        process.signal(dir.as_os_str(), Signal::SIGKILL)?;
        process.wait_gone(dir.as_os_str(), STOP_TIMEOUT);
    }
    // The address is void now, and a disk that is read-only must not keep the nodes from being stopped.
    let _ = remove(&dir.join(NAME));
    Ok(())
}

/// What the process of a local cluster's dashboard needs of that cluster.
pub struct ClusterDashboard {
    dir: PathBuf,
}

impl ClusterDashboard {
    /// For the cluster in `dir`.
    pub fn new(dir: PathBuf) -> ClusterDashboard {
        ClusterDashboard { dir }
    }

    /// Returns what its buttons act on.
    pub fn control(&self) -> Arc<dyn NodeControl> {
        control::of_dir(self.dir.clone())
    }

    /// Records this process with its address. Returns when `cairn cluster down` would no longer find it, or no node runs.
    pub async fn publish_while_needed(&self, url: &str) -> Result<()> {
        let own = Record { process: Identity::own()?, url: url.into() };
        own.write(&self.dir)?;
        while Record::read(&self.dir).as_ref() == Some(&own) && self.has_running_node() {
            tokio::time::sleep(NEED_INTERVAL).await;
        }
        Ok(())
    }

    fn has_running_node(&self) -> bool {
        ClusterSpec::read(&self.dir)
            .is_ok_and(|layout| layout.nodes.iter().any(|node| alive(&self.dir, node)))
    }
}
