//! Metadata benchmark: operations on names, which involve only the namenodes.

use std::time::Instant;

use anyhow::{Result, anyhow};
use cairn_cli::client::{self, Client};
use cairn_cli::connection::Connection;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use clap::Args;

use super::figures::{Line, Times};
use super::workload::{Place, all, new_file};

/// Maximum number of entries in one page of a listing.
const PAGE: u32 = 1024;

/// Arguments of `cairn bench meta`.
#[derive(Args)]
pub struct Meta {
    /// Numbers of concurrent clients, measured one after the other; each has one request in flight
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1,8,64,256",
          value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: Vec<u16>,
    /// Number of sessions that the clients share [default: each client has its own]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    sessions: Option<u16>,
    /// Files of each round, over all clients (and at least ten for each)
    #[arg(long, value_name = "N", default_value_t = 20_000)]
    files: u32,
    /// Files in each directory
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    width: u32,
    /// Let each client have its directories to itself, as a mount has those that it makes; what it did is on the namenodes'
    /// disks when a step is over
    #[arg(long)]
    delegate: bool,
    #[command(flatten)]
    pub place: Place,
}

/// Steps of a round; each works on the files that the one before has left.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Create,
    Stat,
    List,
    Rename,
    Delete,
}

const STEPS: [Step; 5] = [Step::Create, Step::Stat, Step::List, Step::Rename, Step::Delete];

impl Step {
    fn name(self) -> &'static str {
        match self {
            Step::Create => "create",
            Step::Stat => "stat",
            Step::List => "list entries",
            Step::Rename => "rename",
            Step::Delete => "delete",
        }
    }
}

/// A client and its files.
#[derive(Clone)]
struct Worker {
    client: Client,
    /// By their inodes, as a program with open directories has them.
    directories: Vec<Location>,
    files: u32,
    width: u32,
    delegate: bool,
}

/// Measures with each number of clients.
pub async fn run(connection: &Connection, dir: &ClusterPath, args: &Meta) -> Result<Vec<Line>> {
    let mut lines = Vec::new();

    for (round, &count) in args.clients.iter().enumerate() {
        let sessions = args.sessions.map_or(count, |most| most.min(count));
        let sessions = connect(connection, usize::from(sessions), args.delegate).await?;
        // A single client would need minutes for as many files as many clients handle in a second.
        let most = if count == 1 { args.files.min(4000) } else { args.files };
        let files = (most / u32::from(count)).max(10);
        // As in a mount: a directory is delegated if it is created by name in a parent given by its inode.
        let top = Location::from(&sessions[0].files.metadata(dir).await.at(dir)?);
        let mut workers = Vec::new();
        for (number, client) in sessions.iter().cycle().take(usize::from(count)).enumerate() {
            let mut directories = Vec::new();
            for part in 0..files.div_ceil(args.width) {
                // The same number of clients may be given twice, so the name contains the round.
                let made =
                    client.files.mkdir(top.join(format!("{round}-{number}-{part}")), 0o755, false).await;
                directories.push(Location::from(&made?));
            }
            let (client, width, delegate) = (client.clone(), args.width, args.delegate);
            workers.push(Worker { client, directories, files, width, delegate });
        }
        for step in STEPS {
            let began = Instant::now();
            let tasks = workers.iter().cloned().map(|worker| tokio::spawn(worker.work(step))).collect();
            let times = Times::joined(all(tasks).await?);
            let elapsed = began.elapsed();
            let each = if step == Step::List { listed(files, args.width) } else { 1.0 };
            lines.push(Line { what: step.name(), clients: count.into(), elapsed, times, each, bytes: None });
        }
        for client in sessions {
            // If this fails, the session ends when its lease expires.
            let _ = client.cluster().close().await;
        }
    }
    Ok(lines)
}

/// Average number of entries in a client's listings: its last directory may have fewer than the others.
fn listed(files: u32, width: u32) -> f64 {
    let directories = files.div_ceil(width);
    let all: u64 = (0..directories).map(|part| u64::from((files - part * width).min(width).min(PAGE))).sum();
    all as f64 / f64::from(directories.max(1))
}

impl Worker {
    async fn work(self, step: Step) -> Result<Times> {
        let mut times = Times::default();
        if step == Step::List {
            for directory in &self.directories {
                let request = self.client.cluster().list(
                    self.client.cred(),
                    directory.node()?,
                    Default::default(),
                    PAGE,
                );
                times.measure(request).await.map_err(|error| anyhow!("{directory}: {error}"))?;
            }
            return Ok(times);
        }
        for number in 0..self.files {
            let (client, directory) = (&self.client, &self.directories[(number / self.width) as usize]);
            let [old, new] = ['f', 'g'].map(|letter| directory.join(format!("{letter}{number}")));
            let done = match step {
                Step::Create => times
                    .measure(client.cluster().create(client.cred(), new_file(client, old)?))
                    .await
                    .map(drop),
                Step::Stat => times.measure(client.files.symlink_metadata(old)).await.map(drop),
                Step::Rename => times.measure(client.files.rename(old, new)).await,
                Step::Delete => times.measure(client.files.remove_file(new)).await,
                Step::List => Ok(()),
            };
            done.map_err(|error| anyhow!("{what}, file {number}: {error}", what = step.name()))?;
        }
        if self.delegate {
            self.client.cluster().sync_names().await.map_err(|error| anyhow!("{}: {error}", step.name()))?;
        }
        Ok(times)
    }
}

/// Connects clients with a session each, as separate programs would have.
async fn connect(connection: &Connection, count: usize, delegate: bool) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        let config = cairn_engine::Config { delegate, ..client::settings("bench", connection, None)? };
        clients.push(Client::from_cluster(client::connect_with(config).await?, "bench"));
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_not_full_counts_for_what_it_has() {
        assert_eq!(listed(4000, 1000), 1000.0);
        assert_eq!(listed(2500, 1000), 2500.0 / 3.0);
        assert_eq!(listed(10, 1000), 10.0);
        assert_eq!(listed(5000, 5000), 1024.0);
    }
}
