//! `cairn kubernetes`: what an administrator does on machines, for the pods of the Helm chart (docs/kubernetes.md).

mod api;
mod join;
mod repair;
mod rollout;
mod steward;
pub(crate) mod tokens;

use anyhow::Result;
use cairn_cli::connection::{Connection, WithConnection};
use clap::Subcommand;
use futures::future::BoxFuture;

/// `cairn kubernetes ...`.
#[derive(Subcommand)]
pub enum Verb {
    /// Set the volume of a namenode or datanode up: found the cluster or join it, unless that is done
    Join(WithConnection<join::Join>),
    /// Beside a namenode, while it leads: keep tokens in Secrets, and restart outdated pods when that is safe
    Steward(WithConnection<steward::Steward>),
    /// Replace outdated pods that do not serve, even without a leader
    Repair(repair::Repair),
}

impl Verb {
    /// Returns the options that follow the verb.
    pub fn connection(&self) -> Connection {
        match self {
            Verb::Join(on) => on.connection.clone(),
            Verb::Steward(on) => on.connection.clone(),
            Verb::Repair(_) => Connection::default(),
        }
    }
}

/// Runs a verb until it is done, or until a signal.
pub fn run(connection: Connection, verb: Verb) -> BoxFuture<'static, Result<u8>> {
    Box::pin(async move {
        // The first process of a container does not get the signals that it has no handler for.
        let mut signals = cairn_cli::signals::Signals::listen()?;
        match verb {
            Verb::Join(on) => tokio::select! {
                done = join::run(connection, on.args) => done.map(|()| 0),
                code = signals.recv() => Ok(code),
            },
            Verb::Repair(args) => tokio::select! {
                done = repair::run(args) => done.map(|()| 0),
                _ = signals.recv() => Ok(0),
            },
            Verb::Steward(on) => tokio::select! {
                done = steward::run(connection, on.args) => done.map(|()| 0),
                _ = signals.recv() => Ok(0),
            },
        }
    })
}

/// Logs the outcome of a step that is repeated, but only if it differs from the last one.
#[derive(Default)]
struct News(String);

impl News {
    fn tell(&mut self, what: &str, outcome: &Result<()>) {
        let text = outcome.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
        if text != self.0 && !text.is_empty() {
            tracing::warn!("{what}: {text}; retrying");
        }
        self.0 = text;
    }
}
