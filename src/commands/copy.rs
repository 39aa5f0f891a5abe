//! `cairn put`, `cairn get` and `cairn cp`: into the cluster, out of it, and within it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::{self, Usage};
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::{ClusterPath, address, mounted};
use cairn_cli::quoting::suggested_path;
use cairn_engine::{ErrorCode, Policy};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_transfer::overlap::overlaps;
use cairn_transfer::pattern;
use cairn_transfer::{Copier, DEFAULT_JOBS, Job, Listing, Options, Side, content, local};
use clap::Args;

use super::{Targets, check_new_target};

/// Arguments of `cairn put`.
#[derive(Args)]
pub struct Put {
    /// Local files and directories (- is stdin), then the destination in the cluster
    #[arg(value_names = ["LOCAL", "PATH"], num_args = 2.., required = true)]
    paths: Vec<OsString>,
    /// Keep modes, access control lists, extended attributes, times, hard links, policies and, for root, owners
    #[arg(short, long, short_alias = 'a')]
    preserve: bool,
    /// Replace files that exist
    #[arg(short, long)]
    force: bool,
    /// Wait for all replicas on live datanodes (files are always synced, but after a failure one replica is enough)
    #[arg(long)]
    sync: bool,
    /// Number of replicas [default: that of the replaced file, or the cluster's default]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICATION)))]
    replication: Option<u32>,
    /// Storage policy of the new files and directories; see `cairn policy set` [default: that of the parent directory]
    #[arg(long, conflicts_with = "replication")]
    policy: Option<Policy>,
    /// Number of files to copy in parallel; at most 16 large ones
    #[arg(short, long, short_alias = 't', value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `cairn get`.
#[derive(Args)]
pub struct Get {
    /// Files and directories in the cluster, then the local destination (- is stdout)
    #[arg(value_names = ["PATH", "LOCAL"], num_args = 1.., required = true)]
    paths: Vec<OsString>,
    /// Keep modes, access control lists, extended attributes, times, hard links, policies and, for root, owners
    #[arg(short, long, short_alias = 'a')]
    preserve: bool,
    /// Replace files that exist
    #[arg(short, long)]
    force: bool,
    /// Number of files to copy in parallel
    #[arg(short, long, short_alias = 't', value_name = "N", default_value_t = DEFAULT_JOBS, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    #[command(flatten)]
    common: Common,
}

/// Options of both `put` and `get`.
#[derive(Args)]
struct Common {
    /// Continue an interrupted copy: leave files alone that equal their sources
    #[arg(long, alias = "continue")]
    resume: bool,
    /// Read at most so much in a second: KiB, or a size such as 10M
    #[arg(long, value_name = "RATE", value_parser = crate::sync::parse_rate)]
    bwlimit: Option<u64>,
    /// Print each name that is copied
    #[arg(short, long)]
    verbose: bool,
    /// Accepted for compatibility; directories are always copied recursively
    #[arg(short, short_alias = 'R', long, hide = true)]
    recursive: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

impl Common {
    fn options(&self) -> Options {
        let Common { resume, verbose, quiet, .. } = *self;
        Options { resume, verbose, quiet, bytes_per_second: self.bwlimit.unwrap_or(0), ..Options::default() }
    }
}

/// Arguments of `cairn cp`.
#[derive(Args)]
pub struct Cp {
    /// Sources, then the destination
    #[arg(value_names = ["FROM", "TO"], num_args = 2.., required = true)]
    paths: Vec<OsString>,
    /// Include directories and their contents
    #[arg(short, short_alias = 'R', long)]
    recursive: bool,
    /// Keep modes, access control lists, extended attributes, times, hard links, policies and, for root, owners
    #[arg(short, long)]
    preserve: bool,
    /// Same as -rp
    #[arg(short, long)]
    archive: bool,
    /// Refuse to replace files
    #[arg(short, long)]
    no_clobber: bool,
    /// Replace files, which is the default; of -f and -n, the last one counts
    #[arg(short, long, overrides_with = "no_clobber")]
    force: bool,
    /// Print each name that is copied
    #[arg(short, long)]
    verbose: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Copies files and trees into the cluster.
pub async fn put(client: Client, args: Put) -> Result<()> {
    put_or_move(client, args, false).await
}

/// As [`put`]. `moves`: each source is removed once it is copied.
pub async fn put_or_move(client: Client, mut args: Put, moves: bool) -> Result<()> {
    let to = ClusterPath::named(&args.paths.pop().unwrap_or_default())?;
    let sources = args
        .paths
        .iter()
        .map(|path| local::named_source(path).map(Side::Local))
        .collect::<Result<Vec<_>, _>>()?;
    check_target_on_mount(&client, &sources, &to).await?;
    let to = Side::Cluster(client.clone(), to);
    let policy = match args.policy {
        Some(policy) if policy == Policy::default() => {
            Some(policy.for_files(client.cluster().fs_stats().await?.default_replication))
        }
        Some(policy) => {
            client.cluster().check_storage_policy(policy).await?;
            Some(policy)
        }
        None => None,
    };
    let Put { preserve: keeps, force: overwrite, sync, jobs, .. } = args;
    let options = Options {
        keeps,
        overwrite,
        sync,
        jobs,
        moves,
        policy,
        replication: args.replication,
        ..args.common.options()
    };
    let is_stdin = args.paths.iter().any(|path| path == "-" || path == "/dev/stdin");
    // Among several sources, a pattern has probably matched the pipe, and nobody will write to it.
    let pipe_mode =
        if is_stdin { Some(0o666) } else { mode_for_pipe(sources[0].path()).filter(|_| sources.len() == 1) };
    let Some(mode) = pipe_mode else {
        return copy(&client, "put", (sources, args.paths.len()), to, options, true).await;
    };
    let (to, into) = target(&sources, sources.len(), to).await?;
    if into || sources.len() > 1 {
        bail!(Usage("a pipe or stdin (-) goes alone, and to the name of a file".into()));
    }
    if options.resume {
        bail!(Usage("--resume needs a source that can be read again, not a pipe".into()));
    }
    let content = if is_stdin { content::of_stdin() } else { content::of_local(sources[0].path().into()) };
    Copier::new(&client, "put", Options { keeps: false, ..options }).store_pipe(to, mode, content).await;
    Ok(())
}

/// Names the right target if `to` is a path on a mount, and the copy would fail because the cluster lacks its directory.
/// Only then is the mount accessed, which may hang.
async fn check_target_on_mount(client: &Client, sources: &[Side], to: &ClusterPath) -> Result<(), PathError> {
    if mounted::mount_point_of(to.as_os_str().as_ref()).is_none() {
        return Ok(());
    }
    let must_exist = sources.len() > 1 || to.must_be_directory() && !sources[0].path().is_dir();
    let directory = if must_exist { to.clone() } else { to.parent() };
    if client.stat_if_exists(&directory, true).await?.is_some() {
        return Ok(());
    }
    let Some(meant) = mounted::in_cluster(client, to.as_os_str()).await else { return Ok(()) };
    let slash: &[u8] = if to.must_be_directory() && !meant.is_root() { b"/" } else { b"" };
    let meant = suggested_path(&[meant.as_bytes(), slash].concat());
    Err(to.fails(ErrorCode::NotFound.because(format!("in the cluster, it is {meant}; give that instead"))))
}

/// Returns the mode of a file with the content of a pipe or character device; `None`: the path is neither.
fn mode_for_pipe(path: &Path) -> Option<u32> {
    let found =
        path.metadata().ok().filter(|it| it.file_type().is_fifo() || it.file_type().is_char_device())?;
    // Nobody has chosen the mode of a pipe without a name.
    Some(if path.canonicalize().is_ok() { found.mode() & 0o666 } else { 0o666 })
}

/// Copies out of the cluster. A single PATH goes to the current directory.
pub async fn get(client: Client, mut args: Get) -> Result<()> {
    let to = match args.paths.len() {
        1 => PathBuf::from("."),
        _ => local::named(&args.paths.pop().unwrap_or_default())?,
    };
    let paths = args.paths.iter().map(|path| ClusterPath::named(path)).collect::<Result<Vec<_>, _>>()?;
    if to.as_os_str() == "-" || to == Path::new("/dev/stdout") {
        if args.common.resume || args.common.bwlimit.is_some() {
            bail!(Usage("--resume and --bwlimit need a file or directory as the destination".into()));
        }
        return super::cat::print(&client, &pattern::expand(&client, paths, false).await).await;
    }
    let Get { preserve: keeps, force: overwrite, jobs, .. } = args;
    let options = Options { keeps, overwrite, jobs, ..args.common.options() };
    copy(&client, "get", expanded(&client, paths).await, Side::Local(to), options, true).await
}

/// Copies within the cluster. The copies share the chunks of the originals: no byte is moved.
pub async fn cp(client: Client, args: Cp) -> Result<()> {
    let mut paths = address::all_in_cluster(&args.paths)?;
    let Some(to) = paths.pop().map(|path| Side::Cluster(client.clone(), path)) else { return Ok(()) };
    let (keeps, recursive) = (args.preserve || args.archive, args.recursive || args.archive);
    let options = Options {
        keeps,
        overwrite: !args.no_clobber,
        quiet: args.quiet,
        verbose: args.verbose,
        ..Options::keeping()
    };
    copy(&client, "cp", expanded(&client, paths.clone()).await, to, options, recursive).await?;
    if client.report.failures() > 0 && !exit::is_like_hadoop() {
        suggest_put(&client, &args.paths, &paths).await;
    }
    Ok(())
}

/// Suggests `put` for the first of the `sources` of `cp` that is on this machine, and not in the cluster. `typed` are all
/// arguments.
async fn suggest_put(client: &Client, typed: &[OsString], sources: &[ClusterPath]) {
    let Some(to) = typed.last() else { return };
    for (local, source) in typed.iter().map(Path::new).zip(sources) {
        let is_local = mounted::mount_point_of(local).is_none() && local.symlink_metadata().is_ok();
        // `..` makes a path of the cluster invalid.
        let is_missing = |error: PathError| error.is(ErrorCode::NotFound) || error.is(ErrorCode::Invalid);
        if is_local && client.stat(source, false).await.is_err_and(is_missing) {
            let [from, to] = [local.as_os_str(), to.as_os_str()].map(|path| suggested_path(path.as_bytes()));
            return client.report.note(format_args!(
                "{from} is on this machine, and cp copies within the cluster; use `cairn put {from} {to}`"
            ));
        }
    }
}

/// Returns what patterns match, and their number.
async fn expanded(client: &Client, patterns: Vec<ClusterPath>) -> (Vec<Side>, usize) {
    let named = patterns.len();
    let paths = pattern::expand(client, patterns, false).await;
    (paths.into_iter().map(|path| Side::Cluster(client.clone(), path)).collect(), named)
}

/// Copies sources, which `named` arguments have given, into the directory `to`, or one of them to that name.
async fn copy(
    client: &Client,
    verb: &'static str,
    (sources, named): (Vec<Side>, usize),
    to: Side,
    options: Options,
    recursive: bool,
) -> Result<()> {
    // No source matched, which was already reported.
    if sources.is_empty() {
        return Ok(());
    }
    let (to, into) = target(&sources, named, to).await?;
    if let ([from], true) = (&sources[..], options.resume && into) {
        refuse_nesting(from, &to).await?;
    }
    let (in_turn, mut targets, mut jobs) =
        (sources.iter().any(Side::means_content), Targets::default(), Vec::new());
    for from in sources {
        let job = async {
            let item =
                from.item(true, options.keeps).await?.ok_or_else(|| from.fails(ErrorCode::NotFound))?;
            let to = if into && !from.means_content() { to.below(&name_of(&from)?) } else { to.clone() };
            if item.is_directory() && !recursive {
                return Err(from.fails(ErrorCode::IsDirectory.because("use -r")));
            }
            // Within a cluster, the copier knows a file as its own target by its number.
            if (item.is_directory() || !from.shares_cluster(&to))
                && overlaps(&from, &to).await?.iter().any(|overlap| overlap.in_target.is_empty())
            {
                return Err(from.says(&format!("cannot copy into itself, {}", exit::name(to.path()))));
            }
            // The contents of several directories may go into one.
            let is_free = from.means_content()
                || targets.claim(&client.report, from.path().as_ref(), to.path().as_ref());
            Ok(is_free.then(|| Job::new(from.clone(), item, to)))
        };
        jobs.extend(client.report.ok(job.await).flatten());
    }
    Copier::new(client, verb, options).run(jobs, in_turn).await;
    Ok(())
}

/// Rejects `--resume` if the first run seems to have created `to` as the copy: the same line now means a directory in it.
async fn refuse_nesting(from: &Side, to: &Side) -> Result<()> {
    let (Some(source), Some(target)) = (from.item(true, false).await?, to.item(true, false).await?) else {
        return Ok(());
    };
    if !source.is_directory() || from.means_content() {
        return Ok(());
    }
    let inner = to.below(&name_of(from)?);
    if inner.item(false, false).await?.is_some() {
        return Ok(());
    }
    let (mut wanted, mut present) = (Listing::new(from, &source, false), Listing::new(to, &target, false));
    while let Some([item, old]) = wanted.next_with(&mut present).await? {
        if old.is_some_and(|old| item.is_some() || old.is_draft()) {
            let [content, to, inner] = [&from.path().join("."), to.path(), inner.path()].map(exit::name);
            bail!(Usage(format!(
                "--resume would begin a new copy in {inner}; to continue the one in {to}, give {content} as the source"
            )));
        }
    }
    Ok(())
}

/// Returns the target, and whether it is a directory that the sources go into. This alone may be a symbolic link that is
/// followed: the user has named it.
async fn target(sources: &[Side], named: usize, to: Side) -> Result<(Side, bool)> {
    let found = to
        .item(true, false)
        .await
        .or_else(|error| if let Side::Local(_) = to { Ok(None) } else { Err(error) })?;
    let (into, count) = (found.as_ref().is_some_and(|it| it.is_directory()), sources.len().max(named));
    let is_directory = to.must_be_directory()
        && matches!(sources[0].item(true, false).await, Ok(Some(it)) if it.is_directory());
    let to = match to {
        Side::Local(path)
            if !into && (count > 1 || path.as_os_str().as_bytes().ends_with(b"/") && !is_directory) =>
        {
            bail!("{}: not a directory (`mkdir` makes one)", exit::name(&path))
        }
        Side::Cluster(client, path) => {
            if !into {
                check_new_target(&client, &path, count, is_directory).await?;
            }
            Side::Cluster(client, path.requiring_directory(false))
        }
        local => local,
    };
    match to.item(false, false).await?.filter(|it| !it.link.is_empty()) {
        Some(_) if found.is_none_or(|it| !it.is_file() && !into) => Err(to.says(local::NO_FILE).into()),
        Some(_) => Ok((to.real().await?, into)),
        None => Ok((to, into)),
    }
}

/// Returns the name that a source has in a directory, also for the local `.` and `dir/..`.
fn name_of(source: &Side) -> Result<Vec<u8>, PathError> {
    match source {
        Side::Local(path) if source.name().is_empty() => {
            let real = path.canonicalize().at(path)?;
            let name = real.file_name().map(|name| name.as_bytes().to_vec());
            name.ok_or_else(|| source.says("it has no name; name the destination in full"))
        }
        _ => Ok(source.name().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_have_names() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        for path in ["a", "a/.", "a/b/.."] {
            assert_eq!(name_of(&Side::Local(dir.path().join(path))).unwrap(), b"a");
        }
        assert!(name_of(&Side::Local("/".into())).is_err());
    }
}
