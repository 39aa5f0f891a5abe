//! `cairn sync`: makes one tree like another, where at least one of them is in a cluster. Only what differs is copied.

mod address;
mod guards;

use std::ffi::OsString;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::{Certificates, Connection};
use cairn_cli::exit::{self, Usage};
use cairn_cli::output;
use cairn_transfer::pattern::Excluded;
use cairn_transfer::{Copier, DEFAULT_JOBS, Mode, Options, Side};
use clap::{ArgAction, Args};

pub use self::address::Address;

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
    /// Accepted as options of rsync, with -r -l -p -t -o -g -H -A -X -S: what they ask for is always done
    #[arg(short, long, action = ArgAction::Count, alias = "recursive")]
    #[arg(short_aliases = ['r', 'l', 'p', 't', 'o', 'g', 'H', 'A', 'X', 'S'])]
    archive: u8,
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
    #[arg(short, long, value_name = "N", default_value_t = DEFAULT_JOBS, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Synchronises two trees. Returns the exit code.
pub async fn run(connection: Connection, args: Sync) -> Result<u8> {
    let (from, to) = (Address::parse_unambiguous(&args.from)?, Address::parse_unambiguous(&args.to)?);
    let excluded = Excluded::new(&args.exclude)?;
    if args.delete && args.exclude.iter().any(|pattern| pattern.is_empty()) {
        bail!(Usage("a pattern of --exclude is empty, and would keep nothing from --delete".into()));
    }
    let [source, target] = connect(args.certificates.connections(&connection), [from, to]).await?;
    let clients = Vec::from_iter([&target, &source].into_iter().filter_map(|side| match side {
        Side::Cluster(client, _) => Some(client.clone()),
        Side::Local(_) => None,
    }));
    let Some(client) = clients.first() else {
        bail!(Usage("neither FROM nor TO is in a cluster: write cairn:/PATH for a path there".into()));
    };
    let Sync { delete, dry_run, checksum, jobs, quiet, .. } = args;
    let (mode, verbose) = (Mode::Sync, args.verbose || dry_run);
    let options =
        Options { mode, delete, dry_run, checksum, verbose, jobs, quiet, excluded, ..Options::keeping() };
    if args.archive > 0 && delete {
        guards::refuse_other_meaning(&source, &target).await?;
    }
    let job = guards::checked(source, target.clone(), &options, args.force).await?;
    if !dry_run {
        target.make_parents().await?;
    }
    let copier = Copier::new(client, "sync", options);
    copier.run(vec![job], false).await;
    let ([copied, removed, unchanged], bytes) =
        (copier.progress.counts(), output::size(copier.progress.bytes()));
    if !quiet {
        client.report.note(match dry_run {
            true => format!("{copied} to copy, {removed} to remove, {unchanged} unchanged"),
            false => format!("{copied} copied with {bytes}, {removed} removed, {unchanged} unchanged"),
        });
    }
    for client in &clients {
        client.close(true).await;
    }
    Ok(if clients.iter().any(|client| client.report.failures() > 0) { exit::FAILED } else { 0 })
}

/// Connects both sides; once for both, if they have the same addresses and certificate.
async fn connect([first, second]: [Connection; 2], [from, to]: [Address; 2]) -> Result<[Side; 2]> {
    let is_shared = matches!((&from, &to), (Address::Cluster { namenodes: one, .. }, Address::Cluster { namenodes, .. })
        if one == namenodes && first.tls == second.tls);
    let side = async |address, connection: Connection| match address {
        Address::Local(path) => anyhow::Ok(Side::Local(path)),
        Address::Cluster { namenodes, path } => {
            Ok(Side::Cluster(Client::connect("sync", &connection.with_namenodes(&namenodes)).await?, path))
        }
    };
    let source = side(from, first).await?;
    let target = match (&source, to) {
        (Side::Cluster(client, _), Address::Cluster { path, .. }) if is_shared => {
            Side::Cluster(client.clone(), path)
        }
        (_, to) => side(to, second).await?,
    };
    Ok([source, target])
}
