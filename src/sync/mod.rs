//! `cairn sync`: makes one tree like another, where at least one of them is in a cluster. Only what differs is copied.

mod address;
mod compare;
mod copy;
mod guards;
mod side;
mod tree;

use std::ffi::OsString;
use std::sync::Arc;

use anyhow::{Result, bail};
use clap::Args;

pub use self::address::Address;
use self::side::Side;
use self::tree::{Options, Synchronisation};
use crate::client::Client;
use crate::connection::{Certificates, Connection};
use crate::exit::{self, Usage};
use crate::pattern::Excluded;
use crate::transfer::{Progress, expected};

/// Arguments of `cairn sync`.
#[derive(Args)]
pub struct Sync {
    /// A local path, cairn:/PATH in the cluster, or cairn://HOST:PORT,.../PATH in another one
    #[arg(value_name = "FROM")]
    from: OsString,
    /// What is to become like FROM
    #[arg(value_name = "TO")]
    to: OsString,
    #[command(flatten)]
    certificates: Certificates,
    /// Also remove what FROM does not have; in a cluster, into the trash
    #[arg(long)]
    delete: bool,
    /// With --delete: also if FROM is empty, as a disk that is not mounted
    #[arg(long, requires = "delete")]
    force: bool,
    /// Print the changes, and make none
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Leave out what matches, on both sides; patterns are those of rsync
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<OsString>,
    /// Compare the contents of files of the same size, not their times
    #[arg(short, long)]
    checksum: bool,
    /// Print each change
    #[arg(short, long)]
    verbose: bool,
    /// Files in flight
    #[arg(short, long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Synchronises two trees. Returns the exit code.
pub async fn run(connection: &Connection, args: Sync) -> Result<u8> {
    let (from, to) = (Address::parse(&args.from)?, Address::parse(&args.to)?);
    let excluded = Excluded::new(&args.exclude)?;
    if args.delete && args.exclude.iter().any(|pattern| pattern.is_empty()) {
        bail!(Usage("a pattern of --exclude is empty, and would keep nothing from --delete".into()));
    }
    let clients = Clients::connect(args.certificates.connections(connection), [&from, &to]).await?;
    let [source, target] = [clients.side(0, from), clients.side(1, to)];
    let Some(client) = clients.0.iter().flatten().next().cloned() else {
        bail!(Usage("neither FROM nor TO is in a cluster: write cairn:/PATH for a path there".into()));
    };
    let (source, target) = guards::resolved(source, target).await?;
    let progress = Arc::new(Progress::start("sync", args.quiet || args.dry_run));
    client.report.attach(progress.bar());
    let options = Options {
        delete: args.delete,
        force: args.force,
        dry_run: args.dry_run,
        checksum: args.checksum,
        verbose: args.verbose || args.dry_run,
        jobs: args.jobs.into(),
        excluded,
    };
    if progress.bar().is_some() {
        count_in_background(&source, &progress);
    }
    let synchronisation =
        Arc::new(Synchronisation::new(client.clone(), source, target, options, progress.clone()));
    let result = tokio::select! {
        result = synchronisation.run() => result,
        _ = tokio::signal::ctrl_c() => {
            progress.finish();
            synchronisation.interrupted().await
        }
    };
    client.report.attach(None);
    progress.finish();
    if !args.quiet && result.is_ok() {
        exit::print_stderr(format_args!("cairn: sync: {}", synchronisation.summary()));
    }
    clients.close(result.is_ok()).await;
    result?;
    Ok(if clients.0.iter().flatten().any(|client| client.report.failures() > 0) { exit::FAILED } else { 0 })
}

fn count_in_background(source: &Side, progress: &Arc<Progress>) {
    let (source, progress) = (source.clone(), progress.clone());
    tokio::spawn(async move {
        let bytes = match source {
            Side::Local(path) => expected::of_local(vec![path]).await,
            Side::Cluster(client, path) => expected::of_cluster(&client, &[path]).await,
        };
        progress.expect(bytes);
    });
}

/// The connections of both sides; one for both if they are in the same cluster.
struct Clients([Option<Arc<Client>>; 2]);

impl Clients {
    async fn connect(connections: [Connection; 2], sides: [&Address; 2]) -> Result<Clients> {
        let mut clients = [None, None];
        for (index, side) in sides.into_iter().enumerate() {
            let Address::Cluster { namenodes, .. } = side else { continue };
            if index == 1
                && let Address::Cluster { namenodes: first, .. } = sides[0]
                && first == namenodes
                && connections[0].tls == connections[1].tls
            {
                clients[1] = clients[0].clone();
                continue;
            }
            let connection = connections[index].clone().with_namenodes(namenodes);
            clients[index] = Some(Arc::new(Client::connect("sync", &connection).await?));
        }
        Ok(Clients(clients))
    }

    fn side(&self, index: usize, address: Address) -> Side {
        match (address, &self.0[index]) {
            (Address::Cluster { path, .. }, Some(client)) => Side::Cluster(client.clone(), path),
            (Address::Cluster { path, .. }, None) => Side::Local(path.as_os_str().into()),
            (Address::Local(path), _) => Side::Local(path),
        }
    }

    async fn close(&self, succeeded: bool) {
        for client in self.0.iter().flatten() {
            client.close(succeeded).await;
        }
    }
}
