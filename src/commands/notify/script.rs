//! Runs the administrator's scripts.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use cairn_cli::exit::io_text;
use cairn_cli::signals::Signals;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{AccessFlags, Pid, access};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::message::Message;

/// Time after which a script is killed.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// An executable file.
pub struct Script {
    /// Absolute, so that `PATH` is not searched. Links are not resolved: a script finds its address beside its name.
    path: PathBuf,
}

impl Script {
    /// Fails if the file cannot be run, so that this shows before the first message is due.
    pub fn at(path: &Path) -> Result<Script> {
        let unusable = |cause: &str| anyhow!("cannot run {}: {cause}", path.display());
        let metadata = path.metadata().map_err(|error| unusable(&io_text(&error)))?;
        if !metadata.is_file() || access(path, AccessFlags::X_OK).is_err() {
            return Err(unusable("it is not an executable file"));
        }
        Ok(Script { path: std::path::absolute(path)? })
    }

    /// Gives the script a message, which is delivered if this succeeds.
    pub async fn send(&self, message: &Message) -> Result<()> {
        let mut command = Command::new(&self.path);
        command.env("CAIRN_SUBJECT", &message.subject);
        run(command, &message.body)
            .await
            .with_context(|| format!("message not sent: {}", self.path.display()))
    }

    /// Runs the script's `.alive`, if it has one.
    pub async fn ping(&self) -> Result<()> {
        let mut path = self.path.clone();
        path.as_mut_os_string().push(".alive");
        if !path.is_symlink() && !path.exists() {
            return Ok(());
        }

        let alive = Script::at(&path)?;
        run(Command::new(&alive.path), "").await.with_context(|| format!("ping not sent: {}", path.display()))
    }
}

async fn run(mut command: Command, input: &str) -> Result<()> {
    // In a group of its own, the script can be killed with its children, but gets no signal from the terminal.
    let mut signals = Signals::listen()?;
    let spawned = command.stdin(Stdio::piped()).process_group(0).spawn();
    let mut child =
        spawned.map_err(|error| anyhow!("it does not start: {}; check its first line", io_text(&error)))?;
    let group = Pid::from_raw(child.id().context("it has no process ID")?.try_into()?);

    let mut stdin = child.stdin.take().context("it has no input")?;
    let feed = async move {
        // The exit code alone decides: a script need not read its input.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        std::future::pending::<()>().await;
    };

    let cause = tokio::select! {
        status = child.wait() => {
            let status = status?;
            ensure!(status.success(), "it has failed ({status})");
            return Ok(());
        }
        _ = tokio::time::timeout(TIME_LIMIT, feed) => format!("it was killed after {} s", TIME_LIMIT.as_secs()),
        _ = signals.recv() => "it was interrupted".to_owned(),
    };
    let _ = killpg(group, Signal::SIGKILL);
    bail!(cause)
}
