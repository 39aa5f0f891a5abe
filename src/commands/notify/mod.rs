//! `cairn notify`: one check of a watcher, which calls the administrator's script when a problem lasts.
//!
//! It runs outside the servers and reads their state, not their events, so it also reports a cluster that is down.

mod decision;
#[cfg(test)]
mod decision_tests;
mod message;
mod script;
mod state_file;

use std::path::{Path, PathBuf};

use anyhow::Result;
use cairn_cli::connection::Connection;
use cairn_cli::{client, output, times};
use clap::Args;

use super::status::STATUS_TIMEOUT;
use decision::{Occasion, State};
use message::{Message, Observation};
use script::Script;
use state_file::StateFile;

/// In memory, so that a full disk cannot silence the watcher.
const STATE_DIRECTORY: &str = "/run/cairn-notify";

/// Arguments of `cairn notify`.
#[derive(Args)]
pub struct Notify {
    /// Program that sends a message: it gets the text on stdin, and the subject in CAIRN_SUBJECT
    script: PathBuf,
    /// Send a test message and a ping now
    #[arg(long)]
    test: bool,
    /// File that counts the checks [default: the script's name in /run/cairn-notify]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
}

/// Checks the cluster once. Fails if the watcher does not work, whatever the cluster's health.
pub async fn run(connection: Connection, args: Notify) -> Result<u8> {
    let script = Script::at(&args.script)?;

    if args.test {
        send(&script, Occasion::Test, &State::default(), &observe(&connection).await).await?;
    } else {
        let default = Path::new(STATE_DIRECTORY).join(args.script.file_name().unwrap_or_default());
        check(&connection, &script, &args.state.unwrap_or(default)).await?;
    }

    script.ping().await?;
    Ok(0)
}

async fn check(connection: &Connection, script: &Script, state_path: &Path) -> Result<()> {
    let mut file = StateFile::open(state_path)?;
    let observation = observe(connection).await;
    let state = file.load().checked(&observation.findings);
    file.save(&state)?;

    if let Some(occasion) = state.occasion() {
        send(script, occasion, &state, &observation).await?;
        file.save(&state.delivered())?;
    }
    Ok(())
}

/// Gets the status. Every failure, even a broken configuration, is a problem to report.
async fn observe(connection: &Connection) -> Observation {
    let status = async {
        let config = client::settings("notify", connection, Some(STATUS_TIMEOUT))?;
        anyhow::Ok(client::connect_with(config).await?.status().await?)
    };
    match status.await {
        Ok(status) => Observation::of(&status, times::now_ns()),
        Err(error) => Observation::unreachable(&format!("{error:#}")),
    }
}

async fn send(script: &Script, occasion: Occasion, state: &State, observation: &Observation) -> Result<()> {
    let message = Message::new(occasion, state, observation, &client::host_name());
    script.send(&message).await?;

    // The message is delivered even if the log cannot be written.
    let _ = output::print_line(format_args!("sent: {}", message.subject));
    Ok(())
}
