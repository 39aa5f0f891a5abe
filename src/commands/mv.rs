//! `cairn mv`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::{ClusterPath, address};
use cairn_engine::filesystem::Access;
use cairn_engine::{Error, ErrorCode, Metadata};
use cairn_proto::inode_rules::StickyRule;
use cairn_transfer::pattern;
use cairn_transfer::tree::leads_to;
use clap::Args;

use super::Targets;

/// Arguments of `cairn mv`.
#[derive(Args)]
pub struct Mv {
    /// Sources, then the destination
    #[arg(value_names = ["FROM", "TO"], num_args = 2.., required = true)]
    paths: Vec<std::ffi::OsString>,
    /// Refuse to replace a file
    #[arg(short, long)]
    no_clobber: bool,
    /// Replace files, which is the default; of -f and -n, the last one counts
    #[arg(short, long, overrides_with = "no_clobber")]
    force: bool,
    /// Print each name that is moved
    #[arg(short, long)]
    verbose: bool,
}

/// Renames files and directories.
pub async fn run(client: Client, args: Mv) -> Result<()> {
    let mut paths = address::all_in_cluster(&args.paths)?;
    let Some(to) = paths.pop() else { return Ok(()) };

    let named = paths.len();
    let sources = pattern::expand(&client, paths, false).await;
    super::refuse_content(&sources)?;
    let into = client.is_directory(&to).await?;
    // Without a source, the failure was already reported.
    if !into && let Some(first) = sources.first() {
        let is_directory = to.must_be_directory() && client.is_directory(first).await?;
        super::check_new_target(&client, &to, sources.len().max(named), is_directory).await?;
    }
    let mut targets = Targets::default();
    for from in sources {
        let to =
            if into { to.join(from.name().unwrap_or(b"")) } else { to.clone().requiring_directory(false) };
        let Some(moved) = client.report.ok(client.stat(&from, false).await) else { continue };
        if !targets.claim(&client.report, from.as_os_str(), to.as_os_str()) {
            continue;
        }
        if from.as_bytes() != to.as_bytes() && from.contains(&to) {
            client.report.failed(format!("{from}: cannot move a directory into itself, {to}"));
            continue;
        }
        if moved.is_symlink() && leads_to(&client, &from, &to).await {
            client.report.failed(format!("{from} and {to} are the same file"));
            continue;
        }
        let renamed = match args.no_clobber {
            true => client.files.rename_no_replace(&from, &to).await,
            false => client.files.rename(&from, &to).await,
        };
        if args.verbose && renamed.is_ok() {
            // A reader that is gone must not end the command half way.
            let _ = output::print_line(format_args!("move {} -> {}", output::path(&from), output::path(&to)));
        }
        client.report.ok(match renamed {
            Ok(()) => leave_one_name(&client, &from, &to, &moved).await,
            Err(error) => Err(blamed(&client, from, to, &moved, &error).await.fails(error)),
        });
    }
    Ok(())
}

/// Returns the path that an error of a rename is about.
async fn blamed(
    client: &Client,
    from: ClusterPath,
    to: ClusterPath,
    moved: &Metadata,
    error: &Error,
) -> ClusterPath {
    let is_source = match error.code {
        ErrorCode::NotFound => matches!(client.stat_if_exists(&from, false).await, Ok(None)),
        ErrorCode::ReadOnly => cairn_proto::snapshot::is_inside(moved.number),
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
            match client.files.access(&from.parent(), Access::WRITE).await {
                Ok(parent) => {
                    StickyRule { mode: parent.mode, uid: parent.uid }.forbids(client.cred(), moved.uid)
                }
                Err(_) => true,
            }
        }
        _ => false,
    };
    if is_source { from } else { to }
}

/// Removes the source name after a rename onto another name of the same file, which changes nothing according
/// to POSIX.
async fn leave_one_name(
    client: &Client,
    from: &ClusterPath,
    to: &ClusterPath,
    moved: &Metadata,
) -> Result<(), PathError> {
    if moved.nlink < 2 || moved.is_dir() {
        return Ok(());
    }
    let stayed = client.stat_if_exists(from, false).await?.is_some_and(|attr| attr.number == moved.number);
    if !stayed || is_one_name(client, from, to).await? {
        return Ok(());
    }
    client.files.remove_file(from).await.at(from)
}

/// Whether two paths, which may lead through symbolic links, are the same name in the same directory.
async fn is_one_name(client: &Client, one: &ClusterPath, other: &ClusterPath) -> Result<bool, PathError> {
    if one.name() != other.name() {
        return Ok(false);
    }
    let parents = (client.stat(&one.parent(), true).await?, client.stat(&other.parent(), true).await?);
    Ok(parents.0.number == parents.1.number)
}
