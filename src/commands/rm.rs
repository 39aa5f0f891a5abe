//! `cairn rm`.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_cli::prompt::confirm;
use cairn_engine::filesystem::{RemoveError, if_exists};
use cairn_engine::{ErrorCode, Metadata};
use cairn_gateway::access_keys;
use cairn_transfer::pattern;
use clap::Args;

use crate::mode;

/// Arguments of `cairn rm`.
#[derive(Args)]
pub struct Rm {
    /// Paths to remove
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    #[command(flatten)]
    options: Options,
}

/// How a path is removed.
#[derive(Args, Default)]
pub struct Options {
    /// Include directories and their contents
    #[arg(short, short_alias = 'R', long)]
    pub recursive: bool,
    /// Ignore paths that do not exist
    #[arg(short, long, overrides_with = "interactive")]
    pub force: bool,
    /// Prompt once for each PATH
    #[arg(short, long, overrides_with = "force")]
    pub interactive: bool,
    /// Delete permanently, without the trash (`cairn trash`)
    #[arg(long)]
    pub skip_trash: bool,
}

/// The directories without which the S3 gateways reject keys or multipart uploads.
const S3_DIRECTORIES: [&[u8]; 3] = [b"/.s3", b"/.s3/keys", b"/.s3/uploads"];
/// Least number of names that cannot be the same here and there by chance.
const MANY: usize = 3;
/// Longest wait for the figures behind a warning.
const SPACE_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the directory of this machine whose entries are exactly these paths: the shell has expanded a pattern that was
/// meant for the cluster, such as `/*`. `entries` lists a local directory without hidden names.
fn expanded_here(
    paths: &[ClusterPath],
    entries: impl Fn(&ClusterPath) -> BTreeSet<ClusterPath>,
) -> Option<ClusterPath> {
    let directory = paths.first().filter(|_| paths.len() >= MANY)?.parent();
    let here = entries(&directory);
    (here.len() == paths.len() && paths.iter().all(|path| here.contains(path))).then_some(directory)
}

fn local_entries(directory: &ClusterPath) -> BTreeSet<ClusterPath> {
    let names = std::fs::read_dir(directory.as_os_str()).into_iter().flatten().flatten();
    let names = names.map(|entry| entry.file_name()).filter(|name| !name.as_bytes().starts_with(b"."));
    names.map(|name| directory.join(name.as_bytes())).collect()
}

async fn is_any_missing(client: &Client, paths: &[ClusterPath]) -> bool {
    for path in paths {
        if matches!(client.stat_if_exists(path, false).await, Ok(None)) {
            return true;
        }
    }
    false
}

/// Removes the paths and patterns of the command line.
pub async fn run(client: Client, args: Rm) -> Result<()> {
    super::refuse_content(&args.paths)?;
    // If all of them are in the cluster, too, they may well be meant.
    if let Some(directory) = expanded_here(&args.paths, local_entries)
        && is_any_missing(&client, &args.paths).await
    {
        let pattern = directory.join(b"*").text();
        return Err(Usage(format!(
            "these are all names in {directory} on this machine: the shell has expanded a pattern; quote it, as '{pattern}'"
        ))
        .into());
    }

    let mut uses_trash = false;
    for path in pattern::expand(&client, args.paths, args.options.force).await {
        uses_trash |= remove_one(&client, &args.options, &path).await? == Fate::InTrash;
    }
    if uses_trash {
        warn_if_too_full(&client).await;
    }
    Ok(())
}

/// Warns if the trash is about to give way. The removal has succeeded, so a query that fails is no error.
pub async fn warn_if_too_full(client: &Client) {
    let stats = tokio::time::timeout(SPACE_QUERY_TIMEOUT, client.cluster().fs_stats()).await;
    if matches!(stats, Ok(Ok(stats)) if stats.trash_gives_way) {
        client.report.note(
            "the trash may not keep what was removed: the cluster is full, and the next writes take its space; \
             if you still need it, run `cairn trash restore` now",
        );
    }
}

/// What has become of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It was not removed; a failure was reported.
    Kept,
    /// It can be restored.
    InTrash,
    /// It is gone.
    Deleted,
}

/// Removes one path with the options of `args`, and reports a failure.
pub async fn remove_one(client: &Client, args: &Options, path: &ClusterPath) -> Result<Fate> {
    let found = client.stat(path, false).await;
    if args.force && found.as_ref().is_err_and(|error| error.is(ErrorCode::NotFound)) {
        return Ok(Fate::Kept);
    }
    let Some(attr) = client.report.ok(found) else { return Ok(Fate::Kept) };
    if attr.is_dir() && !args.recursive {
        client.report.failed(path.fails(ErrorCode::IsDirectory.because("use -r")));
        return Ok(Fate::Kept);
    }
    if path.is_root() {
        client.report.failed("/: cannot remove the root directory; name files or directories");
        return Ok(Fate::Kept);
    }
    // They are the first thing that `du` shows when abandoned uploads have filled the cluster.
    if S3_DIRECTORIES.contains(&path.as_bytes()) && !access_keys::list(&client.files).await?.is_empty() {
        client.report.failed(format!(
            "{path}: not removed: the users of S3 need it (`cairn s3 key ls`); to abort all incomplete uploads, remove '/.s3/uploads/*'"
        ));
        return Ok(Fate::Kept);
    }
    if args.interactive && !confirm(question(client, path, &attr).await).await? {
        return Ok(Fate::Kept);
    }
    let (mut fate, mut is_busy) = (Fate::Deleted, false);
    let kept = |RemoveError { path, error, .. }| {
        fate = Fate::Kept;
        is_busy |= error.code == ErrorCode::Busy;
        client.report.failed(ClusterPath::from(&*path).fails(error));
    };
    let removed = match if args.skip_trash { Ok(false) } else { client.files.move_to_trash(path).await } {
        Ok(true) => return Ok(Fate::InTrash),
        Ok(false) => client.files.remove_all(path, kept).await,
        Err(error) if error.code == ErrorCode::QuotaExceeded => {
            Err(error.code.because(format!("{}; run `cairn trash empty`, or use --skip-trash", error.detail)))
        }
        Err(error) => Err(error),
    };
    // The trash gives the same error, and changes nothing.
    if is_busy {
        client.report.note(format!("{path}: all that could be removed below it was deleted permanently"));
    }
    // If another client has removed it meanwhile, that is no failure.
    Ok(client.report.ok(if_exists(removed).at(path)).map_or(Fate::Kept, |_| fate))
}

/// Returns the question for `-i`, with the content of a directory.
async fn question(client: &Client, path: &ClusterPath, attr: &Metadata) -> String {
    let what = format!("cairn: rm: remove {} {path}", mode::kind_name(attr.file_type));
    match client.usage(path).await {
        Ok(tree) if attr.is_dir() && tree.names > 0 => {
            format!("{what} with {}, {}?", output::entries(tree.names), output::size(tree.bytes))
        }
        _ => format!("{what}?"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_the_shell_has_expanded_is_recognised() {
        let paths =
            |names: &[&str]| names.iter().map(|name| ClusterPath::new(name.as_bytes())).collect::<Vec<_>>();
        let here = |_: &ClusterPath| paths(&["/bin", "/etc", "/lib"]).into_iter().collect();
        assert_eq!(expanded_here(&paths(&["/bin", "/etc", "/lib"]), here), Some(ClusterPath::new(b"")));
        for other in [&["/bin", "/etc"][..], &["/bin", "/etc", "/x"], &["/bin", "/etc", "/lib", "/x"], &[]] {
            assert_eq!(expanded_here(&paths(other), here), None, "{other:?}");
        }
    }
}
