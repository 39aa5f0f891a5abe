//! `cairn snapshot restore`: restores files and trees from a snapshot.
//!
//! Restored files share the chunks of those in the snapshot: no data is moved. Unchanged files are skipped.

use std::collections::HashSet;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_cli::paths::{ClusterPath, address};
use cairn_engine::ErrorCode;
use cairn_transfer::tree::real_path;
use cairn_transfer::{Copier, FileList, Job, Mode, Options, Side};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};

use super::top;

/// Arguments of `cairn snapshot restore`.
#[derive(Args)]
pub struct Restore {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The snapshot
    #[arg(value_name = "NAME")]
    name: String,
    /// Path to restore, relative to the directory [default: all of it]
    #[arg(value_name = "PATH", value_parser = OsStringValueParser::new().try_map(|text| address::in_directory(&text)))]
    paths: Vec<ClusterPath>,
    /// Also delete files that are not in the snapshot, permanently
    #[arg(long)]
    delete: bool,
    /// Print the changes, and make none
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Print each change
    #[arg(short, long)]
    verbose: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Restores files and trees.
pub async fn restore(client: Client, args: Restore) -> Result<()> {
    let (from, _) = top(&client, &args.directory, &args.name).await?;
    let whole = [ClusterPath::new(b"/")];
    let Restore { delete, dry_run, quiet, .. } = args;
    let (mode, verbose) = (Mode::Restore, args.verbose || dry_run);
    let mut has_made_directory = false;
    // A file may fit into its quota only after files with later names have been removed or shortened.
    for defers_quota in [true, false] {
        let mut jobs = Vec::new();
        let mut starts = HashSet::new();
        let mut listed = Vec::new();
        let mut lacks_parents = false;
        for path in if args.paths.is_empty() { &whole[..] } else { &args.paths } {
            let found = job_with_parents(&client, [&from, &args.directory], path).await;
            let Some((start, job)) = client.report.ok(found) else { continue };
            listed.push(path.as_bytes().to_vec());
            lacks_parents |= start != *path;
            if starts.insert(start) {
                jobs.push(job);
            }
        }

        // A missing parent comes back without its other entries.
        let only = if lacks_parents { Some(FileList::new(&listed, true)?) } else { None };
        let options =
            Options { mode, delete, only, defers_quota, dry_run, verbose, quiet, ..Options::keeping() };
        let copier = Copier::new(&client, "snapshot restore", options);
        copier.run(jobs, true).await;
        has_made_directory |= copier.has_made_directory();
        if !copier.has_deferred() {
            break;
        }
    }

    if has_made_directory {
        client.report.note(
            "recreated directories have no quotas or schedules: snapshots do not keep them; \
             set them again with `cairn quota set` and `cairn snapshot schedule`",
        );
    }
    Ok(())
}

/// As [`job`], but starts at the highest directory above `path` that is missing now, if any. Returns the start, too.
async fn job_with_parents(
    client: &Client,
    tops: [&ClusterPath; 2],
    path: &ClusterPath,
) -> Result<(ClusterPath, Job), PathError> {
    let own = job(client, tops, path).await?;
    let mut start = path.clone();
    while !start.parent().is_root()
        && client.stat_if_exists(&tops[1].below(start.parent().as_bytes()), false).await?.is_none()
    {
        start = start.parent();
    }
    let first = if start == *path { own } else { job(client, tops, &start).await? };
    Ok((start, first))
}

/// Returns the job that restores `path` below `tops`: the snapshot, and its directory. Rejects a path that a symbolic link
/// leads to another directory than in the snapshot: what is there would be replaced.
async fn job(client: &Client, tops: [&ClusterPath; 2], path: &ClusterPath) -> Result<Job, PathError> {
    let (mut ways, mut sides) = (Vec::new(), Vec::new());
    for top in tops {
        let top = real_path(client, top).await?;
        let directory = real_path(client, &top.below(path.parent().as_bytes())).await?;
        ways.push(top.way_to(&directory).map(<[u8]>::to_vec));
        sides.push(Side::Cluster(client.clone(), top.below(path.as_bytes())));
    }
    let (now, then) = (sides.remove(1), sides.remove(0));
    if ways[0].is_none() || ways[0] != ways[1] {
        let why = "a symbolic link leads elsewhere than in the snapshot; restore the directory above it";
        return Err(now.fails(ErrorCode::Invalid.because(why)));
    }
    let missing = || {
        then.fails(ErrorCode::NotFound.because(format!("paths in {} are written relative to it", tops[1])))
    };
    let item = then.item(false, true).await?.ok_or_else(missing)?;
    Ok(Job::new(then, item, now).with_path(&path.as_bytes()[1..]))
}
