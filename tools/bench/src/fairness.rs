//! Fairness benchmark: the latency of one user's requests, alone and while another user floods the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use cairn_cli::client::{self, Client};
use cairn_cli::connection::Connection;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_engine::for_user;
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::quantity::Unit;
use clap::Args;
use futures::{StreamExt, TryStreamExt};

use super::figures::{Line, Times};
use super::workload::{Place, all, new_file};

/// The users for whom the requests are counted. No account has these numbers; all work is done with the caller's rights.
const FLOODER: u32 = 4_000_000_001;
const BYSTANDER: u32 = 4_000_000_002;

/// Arguments of `cairn bench fairness`.
#[derive(Args)]
pub struct Fairness {
    /// Number of the flood's threads; each has one request in flight
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=4096))]
    threads: u16,
    /// Number of sessions that they share
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=4096))]
    sessions: u16,
    /// Duration of each round
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = cairn_cli::timeouts::seconds)]
    time: Duration,
    /// Pause of the other user after each request, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2, value_parser = |text: &str| Unit::Milliseconds.parse::<u16>(text))]
    pause: u16,
    /// Entries of the directory that the flood lists
    #[arg(long, value_name = "N", default_value_t = MAX_LIST_PAGE)]
    width: u32,
    /// Count all requests for one user, to see the latency without fairness
    #[arg(long)]
    one_user: bool,
    #[command(flatten)]
    pub place: Place,
}

#[derive(Clone, Copy)]
enum Request {
    Stat,
    /// Creates a file, or removes it again.
    Change,
    List,
}

/// Each round's flood with its name, and the names of the other user's two lines.
type Round = (Option<(Request, &'static str)>, [&'static str; 2]);

const ROUNDS: [Round; 4] = [
    (None, ["stat, idle", "change, idle"]),
    (Some((Request::Stat, "flood of stats")), ["stat beside stats", "change beside stats"]),
    (Some((Request::Change, "flood of changes")), ["stat beside changes", "change beside changes"]),
    (Some((Request::List, "flood of listings")), ["stat beside listings", "change beside listings"]),
];

/// One thread of a user.
struct Worker {
    client: Client,
    directory: Location,
    file: Location,
    exists: bool,
}

impl Worker {
    fn new(client: &Client, directory: &Location, name: String) -> Worker {
        Worker {
            client: client.clone(),
            directory: directory.clone(),
            file: directory.join(name),
            exists: false,
        }
    }

    async fn send(&mut self, request: Request) -> cairn_engine::Result<()> {
        let (client, cluster) = (&self.client, self.client.cluster());
        match request {
            Request::Stat => client.files.symlink_metadata(self.directory.clone()).await.map(drop),
            Request::List => cluster
                .list(client.cred(), self.directory.node()?, Default::default(), MAX_LIST_PAGE)
                .await
                .map(drop),
            Request::Change => match std::mem::replace(&mut self.exists, true) {
                false => cluster.create(client.cred(), new_file(client, self.file.clone())?).await.map(drop),
                true => client.files.remove_file(self.file.clone()).await.map(|()| self.exists = false),
            },
        }
    }

    async fn flood(mut self, request: Request, stop: Arc<AtomicBool>) -> Result<Times> {
        let mut times = Times::default();
        while !stop.load(Ordering::Relaxed) {
            times.measure(self.send(request)).await?;
        }
        Ok(times)
    }
}

/// Measures one round without a flood, and one with each kind.
pub async fn run(
    client: &Client,
    connection: &Connection,
    dir: &ClusterPath,
    args: &Fairness,
) -> Result<Vec<Line>> {
    let directory = Location::from(&client.files.metadata(dir).await.at(dir)?);
    let fill =
        async |number| Worker::new(client, &directory, format!("f{number}")).send(Request::Change).await;
    futures::stream::iter(0..args.width).map(Ok).try_for_each_concurrent(256, fill).await?;
    let config = client::settings("bench", connection, None)?;
    let mut sessions = Vec::new();
    for _ in 0..args.sessions.min(args.threads) {
        sessions.push(Client::from_cluster(client::connect_with(config.clone()).await?, "bench"));
    }
    let mut lines = Vec::new();
    let line = |what, clients, elapsed, times| Line { what, clients, elapsed, times, each: 1.0, bytes: None };
    for (round, (flood, names)) in ROUNDS.into_iter().enumerate() {
        let (stop, began) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let threads = sessions.iter().cycle().take(args.threads.into()).enumerate();
        let start = |(number, client)| {
            let worker = Worker::new(client, &directory, format!("{round}-{number}"));
            Some(tokio::spawn(for_user(FLOODER, worker.flood(flood?.0, stop.clone()))))
        };
        let tasks = threads.filter_map(start).collect();
        let measured = bystand(config.clone(), directory.clone(), round, args).await;
        stop.store(true, Ordering::Relaxed);
        let flooded = Times::joined(all(tasks).await?);
        lines.extend(flood.map(|(_, what)| line(what, args.threads.into(), began.elapsed(), flooded)));
        let measured = names.into_iter().zip(measured?);
        lines.extend(measured.map(|(what, times)| line(what, 1, args.time, Times::joined([times]))));
    }
    for client in sessions {
        // If this fails, the session ends when its lease expires.
        let _ = client.cluster().close().await;
    }
    Ok(lines)
}

/// Returns the latencies of the other user's stats and changes. It has a runtime of its own, so that it waits for the leader
/// and not for the flood's tasks.
async fn bystand(
    config: cairn_engine::Config,
    directory: Location,
    round: usize,
    args: &Fairness,
) -> Result<[Times; 2]> {
    let (time, pause) = (args.time, Duration::from_millis(args.pause.into()));
    let user = if args.one_user { FLOODER } else { BYSTANDER };
    let measure = move || async move {
        let client = Client::from_cluster(cairn_engine::Cluster::connect(config).await?, "bench");
        client.cluster().open_session().await?;
        let mut worker = Worker::new(&client, &directory, format!("{round}"));
        let (mut times, began) = (<[Times; 2]>::default(), Instant::now());
        while began.elapsed() < time {
            for (request, times) in [Request::Stat, Request::Change].into_iter().zip(&mut times) {
                times.measure(worker.send(request)).await?;
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
            }
        }
        client.cluster().close().await?;
        Ok(times)
    };
    let alone = move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(for_user(user, measure()))
    };
    tokio::task::spawn_blocking(alone).await?
}
