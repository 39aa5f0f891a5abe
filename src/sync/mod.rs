//! `cairn sync`: makes one tree like another, where at least one of them is in a cluster. Only what differs is copied.

mod filters;
mod guards;
mod operands;
mod rsync_flags;
pub mod verify;

use std::ffi::OsString;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::{Certificates, Connection};
use cairn_cli::exit::{self, Usage};
use cairn_cli::output;
use cairn_cli::paths::address::Address;
use cairn_transfer::pattern::Excluded;
use cairn_transfer::{Copier, DEFAULT_JOBS, Dialect, FileList, Mode, Options, Side};
use clap::{ArgAction, ArgGroup, Args};

use self::filters::{Filters, is_comment, lines_of, warning_of_blank_line};
use self::guards::EmptySource;
use self::operands::{NoDirectory, Operands, device_of};
use self::rsync_flags::RsyncFlags;

/// Exit code of rsync if TO has to be a directory, and is not.
const NO_DIRECTORY: u8 = 3;
/// Exit code of rsync if TO has no space. Scripts tolerate 23, which would hide that nothing is copied any more.
const NO_SPACE: u8 = 11;

/// Arguments of `cairn sync`.
#[derive(Args)]
#[command(disable_help_flag = true, args_override_self = true)]
#[command(override_usage = "cairn sync [OPTIONS] <FROM>... <TO>")]
#[command(group(ArgGroup::new("deletes").args(["delete", "delete_during", "delete_after"]).multiple(true)))]
pub struct Sync {
    /// A local path, cairn:/PATH in the cluster, or cairn://HOST:PORT,.../PATH in another one
    #[arg(value_name = "FROM", required_unless_present = "human_readable")]
    from: Option<OsString>,
    /// The destination, in the same form. With -a, further sources may come before it
    #[arg(value_name = "TO", required_unless_present = "human_readable")]
    rest: Vec<OsString>,
    #[command(flatten)]
    certificates: Certificates,
    #[command(flatten)]
    rsync: RsyncFlags,
    /// Copy local mount points as empty directories, and remove nothing below them
    #[arg(short = 'x', long)]
    one_file_system: bool,
    /// Leave files alone that are newer in TO
    #[arg(short, long)]
    update: bool,
    /// Also remove what FROM does not have; in a cluster, into the trash
    #[arg(long)]
    delete: bool,
    /// Allow --delete if FROM is empty, which may mean that a disk is not mounted
    #[arg(long, requires = "deletes")]
    force: bool,
    /// With --delete: remove at most so many names, and exit with 25 if there are more
    #[arg(long, value_name = "N", requires = "deletes")]
    max_delete: Option<u64>,
    /// Print the changes, and make none
    #[arg(short = 'n', long)]
    dry_run: bool,
    #[command(flatten)]
    filters: Filters,
    /// Copy only the paths below FROM that this file lists, one per line (- is stdin)
    #[arg(long, value_name = "FILE", conflicts_with = "deletes")]
    files_from: Option<OsString>,
    /// The lines of --files-from, --exclude-from and --include-from end with a zero byte
    #[arg(short = '0', long)]
    from0: bool,
    /// Read at most so much in a second: KiB, or a size such as 10M
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    bwlimit: Option<u64>,
    /// Compare the contents of files of the same size, not their times
    #[arg(short, long)]
    checksum: bool,
    /// Print each change
    #[arg(short, long, action = ArgAction::Count)]
    verbose: u8,
    /// Number of files to copy in parallel
    #[arg(short, long, value_name = "N", default_value_t = DEFAULT_JOBS, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
}

/// Synchronises trees. Returns the exit code.
pub async fn run(connection: Connection, args: Sync) -> Result<u8> {
    // As for rsync, -h asks for help if it stands alone.
    if args.from.is_none()
        && Vec::from_iter(std::env::args_os()).ends_with(&["sync", "-h"].map(OsString::from))
        && let Err(help) = crate::help::program().try_get_matches_from(["cairn", "sync", "--help"])
    {
        help.exit();
    }

    let Addresses { first, further, to } = args.addresses()?;
    args.rsync.check(args.files_from.is_some())?;
    let mut options = args.options()?;

    let [source, target] = connect("sync", args.certificates.connections(&connection), [first, to]).await?;
    let clients = Vec::from_iter([&target, &source].into_iter().filter_map(Side::client).cloned());
    let Some(client) = clients.first() else {
        bail!(Usage("neither FROM nor TO is in a cluster: write cairn:/PATH for a path there".into()));
    };
    options.target_device = device_of(&target).filter(|_| args.one_file_system);

    let empty_source = if args.force { EmptySource::Copied } else { EmptySource::Refused };
    let operands =
        Operands { to: target, options: &options, empty_source, one_file_system: args.one_file_system };
    let dialect = options.dialect;
    let jobs = match dialect {
        Dialect::Own => operands.own_jobs(source).await,
        Dialect::Rsync(_) => operands.rsync_jobs(with_further(source, further), &client.report).await,
    };
    let jobs = match jobs {
        Err(error) if error.is::<NoDirectory>() => {
            client.report.note(error);
            return Ok(NO_DIRECTORY);
        }
        jobs => jobs?,
    };

    let copier = Copier::new(client, "sync", options);
    if client.report.failures() > 0 {
        copier.note_unread();
    }
    copier.run(jobs, false).await;

    if !args.quiet {
        client.report.note(args.summary(&copier));
    }
    for client in &clients {
        client.close(true).await;
    }
    let mut codes = Vec::from_iter(clients.iter().map(|client| client.report.exit_code_of_sync()));
    if copier.withheld() > 0 {
        client.report.note(format!("{} not removed: more than --max-delete allows", copier.withheld()));
        codes.push(exit::DELETE_LIMIT);
    }
    if dialect.is_rsync() && client.report.has_lacked_space() {
        return Ok(NO_SPACE);
    }
    Ok(exit_code(&codes, dialect))
}

/// The paths of a command line.
struct Addresses {
    first: Address,
    /// The other sources, which are in the same place as the first.
    further: Vec<Address>,
    to: Address,
}

impl Sync {
    fn addresses(&self) -> Result<Addresses> {
        let (Some(first), Some((to, further))) = (&self.from, self.rest.split_last()) else {
            bail!(Usage("a path is missing: give FROM and TO, or see `cairn sync --help`".into()));
        };
        let (first, to) = (Address::parse_unambiguous(first)?, Address::parse_unambiguous(to)?);
        let further =
            further.iter().map(|it| Address::parse_unambiguous(it)).collect::<Result<Vec<_>, _>>()?;

        if !further.is_empty() && (!self.rsync.dialect().is_rsync() || self.files_from.is_some()) {
            bail!(Usage(
                "there are several sources: only -a without --files-from takes more than one".into()
            ));
        }
        let cluster_of = |address: &Address| match address {
            Address::Local(_) => None,
            Address::Cluster { namenodes, .. } => Some(namenodes.clone()),
        };
        if further.iter().any(|it| cluster_of(it) != cluster_of(&first)) {
            bail!(Usage("the sources are in different places: all must be local, or in one cluster".into()));
        }
        Ok(Addresses { first, further, to })
    }

    /// Returns what the options ask of the copier. Reads the lists that they name.
    fn options(&self) -> Result<Options> {
        let dialect = self.rsync.dialect();
        let deletes_last = self.rsync.delete_after > 0;
        let delete = self.delete || self.rsync.delete_during > 0 || deletes_last;

        let patterns = self.filters.patterns(self.from0)?;
        let excluded = Excluded::new(&patterns)?;
        if delete && patterns.iter().any(|(_, pattern)| pattern.is_empty()) {
            bail!(Usage("a pattern is empty, and would keep nothing from --delete".into()));
        }

        let only = match &self.files_from {
            Some(list) => {
                let mut lines = lines_of(list, self.from0)?;
                lines.retain(|line| !(dialect.is_rsync() && is_comment(line)));
                if let Some(warning) = warning_of_blank_line(&lines).filter(|_| !self.from0) {
                    exit::print_stderr(format_args!("cairn: sync: {warning}"));
                }
                Some(FileList::new(&lines, self.rsync.recursive > 0)?)
            }
            None => None,
        };

        Ok(Options {
            mode: Mode::Sync,
            dialect,
            delete,
            deletes_last,
            max_delete: self.max_delete,
            update: self.update,
            only,
            bytes_per_second: self.bwlimit.unwrap_or(0),
            dry_run: self.dry_run,
            checksum: self.checksum,
            verbose: self.verbose > 0 || self.dry_run,
            jobs: self.jobs,
            quiet: self.quiet,
            excluded,
            ..Options::keeping()
        })
    }

    fn summary(&self, copier: &Copier) -> String {
        let [copied, removed, unchanged, adjusted] = copier.progress.counts();
        let bytes = output::size(copier.progress.bytes());
        let more = if adjusted > 0 { format!(", {adjusted} with new attributes") } else { String::new() };
        match self.dry_run {
            true => format!("{copied} to copy, {removed} to remove, {unchanged} unchanged{more}"),
            false => format!("{copied} copied with {bytes}, {removed} removed, {unchanged} unchanged{more}"),
        }
    }
}

/// Returns all sources. The further ones share the connection of the first.
fn with_further(first: Side, further: Vec<Address>) -> Vec<Side> {
    let client = first.client().cloned();
    let further = further.into_iter().filter_map(|address| match address {
        Address::Local(path) => Some(Side::Local(path)),
        Address::Cluster { path, .. } => client.clone().map(|client| Side::Cluster(client, path)),
    });
    [first].into_iter().chain(further).collect()
}

/// Returns the most severe of the exit codes that apply. To rsync, a failure of single files is a partial transfer.
fn exit_code(codes: &[u8], dialect: Dialect) -> u8 {
    let by_severity = [exit::FAILED, exit::PARTIAL, exit::DELETE_LIMIT, exit::SOURCE_CHANGED];
    match by_severity.into_iter().find(|code| codes.contains(code)) {
        Some(exit::FAILED) if dialect.is_rsync() => exit::PARTIAL,
        code => code.unwrap_or(0),
    }
}

/// Parses bytes per second. As for rsync, a plain number is KiB.
pub fn parse_rate(text: &str) -> Result<u64, Usage> {
    let size = output::parse_size(text)?;
    if text.ends_with(|last: char| last.is_ascii_digit()) {
        output::parse_size(&format!("{text}K"))
    } else {
        Ok(size)
    }
}

/// Connects both sides; once for both, if they have the same addresses and certificate.
async fn connect(
    verb: &'static str,
    [first, second]: [Connection; 2],
    [from, to]: [Address; 2],
) -> Result<[Side; 2]> {
    let is_shared = matches!((&from, &to), (Address::Cluster { namenodes: one, .. }, Address::Cluster { namenodes, .. })
        if one == namenodes && first.tls == second.tls);
    let side = async |address, connection: Connection| match address {
        Address::Local(path) => anyhow::Ok(Side::Local(path)),
        Address::Cluster { namenodes, path } => {
            Ok(Side::Cluster(Client::connect(verb, &connection.with_namenodes(&namenodes)).await?, path))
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
