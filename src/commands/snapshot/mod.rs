//! `cairn snapshot`: creates, lists, compares, restores and removes snapshots of directories.

mod diff;
mod lock;
mod restore;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use anyhow::{Result, anyhow, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::{self, Usage};
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::{ErrorCode, Metadata, fs};
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::commands::schedule::SnapshotSchedule;
pub use diff::{Diff, diff};
pub use lock::{Lock, lock};
pub use restore::{Restore, restore};

/// Commands of `cairn snapshot`.
#[derive(Subcommand)]
pub enum Snapshot {
    /// Create a snapshot of a directory tree (its owner and root only)
    Create(WithConnection<Create>),
    /// List snapshots, oldest first
    Ls(WithConnection<List>),
    /// Rename a snapshot (the directory's owner and root only)
    Mv(WithConnection<Rename>),
    /// Delete a snapshot (the directory's owner and root only)
    Rm(WithConnection<Remove>),
    /// Keep everybody from removing or renaming a snapshot for some time (administrators only)
    Lock(WithConnection<Lock>),
    /// Show the differences between a snapshot and the present, or between two snapshots
    Diff(WithConnection<Diff>),
    /// Restore files and directories from a snapshot, overwriting their current content
    ///
    /// --dry-run lists what would be overwritten. To be able to undo a restore, take another snapshot first.
    Restore(WithConnection<Restore>),
    /// Take snapshots of a directory at regular times, or list the schedules
    Schedule(WithConnection<SnapshotSchedule>),
}

/// Arguments of `cairn snapshot create`.
#[derive(Args)]
pub struct Create {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// Name of the snapshot [default: `s` and the time in UTC]
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn snapshot ls`.
#[derive(Args)]
pub struct List {
    /// Directory [default: all that you own; for root, all]
    #[arg(value_name = "DIR")]
    directory: Option<ClusterPath>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn snapshot rm`.
#[derive(Args)]
pub struct Remove {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The snapshots
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Remove them even if they are locked (administrators only)
    #[arg(long)]
    break_lock: bool,
}

/// Arguments of `cairn snapshot mv`.
#[derive(Args)]
pub struct Rename {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The snapshot
    #[arg(value_name = "NAME")]
    name: String,
    /// Its new name
    #[arg(value_name = "NEW_NAME")]
    new_name: String,
}

/// Creates a snapshot and prints its path.
pub async fn create(client: Client, args: Create) -> Result<()> {
    let name = args.name.unwrap_or_default().into_bytes().into();
    let made = client.cluster().create_snapshot(client.cred(), args.directory.node(), name).await;
    let made = made.at(&args.directory)?;
    if args.json {
        return output::print_json(&value(&made));
    }
    output::print_line(output::path(&place(&made)))
}

/// Lists snapshots.
pub async fn list(client: Client, args: List) -> Result<()> {
    let at = args.directory.as_ref().map(ClusterPath::node);
    let found =
        client.cluster().snapshots(client.cred(), at).await.map_err(|error| match &args.directory {
            Some(directory) => anyhow!(directory.fails(error)),
            None => anyhow!("{error}"),
        })?;
    if args.json {
        return output::print_json(&found.iter().map(value).collect());
    }
    if found.is_empty() {
        client.report.note(explain_none(&client, args.directory.as_ref()).await);
        return Ok(());
    }
    // Scripts may read the columns of earlier releases.
    let has_locks = found.iter().any(|snapshot| snapshot.locked_until_ns != 0);
    let mut table = match has_locks {
        true => Table::new(&["Name", "Made", ">Holds", "Directory", "Locked until"]),
        false => Table::new(&["Name", "Made", ">Holds", "Directory"]),
    };
    for snapshot in &found {
        let mut row = vec![
            output::text(&snapshot.name),
            output::local_time(snapshot.time_ns, false),
            output::size(snapshot.bytes),
            output::path(&ClusterPath::new(&snapshot.path)),
        ];
        row.extend(
            has_locks.then(|| lock::end(snapshot).map_or("-".into(), |end| output::local_time(end, false))),
        );
        table.row(row);
    }
    output::print(table.render(0))
}

/// Explains an empty list: snapshots of other directories may have the user's files.
async fn explain_none(client: &Client, directory: Option<&ClusterPath>) -> String {
    const ADVICE: &str = "make one with `cairn snapshot create DIR`";
    let Some(directory) = directory else {
        return match client.cluster().fs_stats().await {
            Ok(stats) if stats.snapshots == 0 => format!("there are no snapshots ({ADVICE})"),
            _ => "you own no directory with snapshots; `cairn snapshot ls DIR` also looks above DIR".into(),
        };
    };

    let mut above = directory.clone();
    while !above.is_root() {
        above = above.parent();
        // The user may not be allowed to list it.
        let found = client.cluster().snapshots(client.cred(), Some(above.node())).await;
        if found.is_ok_and(|found| !found.is_empty()) {
            return format!(
                "{directory} has no snapshots of its own, but {above} has; see `cairn snapshot ls {above}`"
            );
        }
    }
    format!("{directory} has no snapshots of its own ({ADVICE})")
}

/// Renames a snapshot.
pub async fn rename(client: Client, args: Rename) -> Result<()> {
    check_name(&args.new_name)?;
    Ok(client.files.rename_snapshot(&args.directory, args.name, args.new_name).await.at(&args.directory)?)
}

/// Removes snapshots.
pub async fn remove(client: Client, args: Remove) -> Result<()> {
    for name in args.names {
        if args.break_lock
            && client.report.ok(lock::break_lock(&client, &args.directory, &name).await).is_none()
        {
            continue;
        }
        client.report.ok(client.files.remove_snapshot(&args.directory, name).await.at(&args.directory));
    }
    Ok(())
}

/// Returns the path under which a snapshot can be read.
pub fn place(snapshot: &fs::SnapshotInfo) -> ClusterPath {
    ClusterPath::new(&snapshot.path).join(SNAPSHOT_DIR_NAME).join(&snapshot.name)
}

/// Returns the path and the attributes of the top directory of a snapshot.
async fn top(client: &Client, directory: &ClusterPath, name: &str) -> Result<(ClusterPath, Metadata)> {
    if let (Some(SNAPSHOT_DIR_NAME), Some(snapshot)) = (directory.parent().name(), directory.name()) {
        let (above, snapshot) = (directory.parent().parent(), exit::name(OsStr::from_bytes(snapshot)));
        bail!("{directory}: DIR and NAME are separate arguments; write `{above} {snapshot}`");
    }
    check_name(name)?;
    let path = directory.join(SNAPSHOT_DIR_NAME).join(name.as_bytes());
    let missing = || {
        path.fails(
            ErrorCode::NotFound
                .because(format!("snapshot {name}; `cairn snapshot ls` lists all with their directories")),
        )
    };
    let attr = client.stat_if_exists(&path, false).await?.ok_or_else(missing)?;
    Ok((path, attr))
}

/// Rejects a name that does not lead to one snapshot. An empty name, which an unset variable leaves, would
/// mean the list of all snapshots, and one with a slash a path within a snapshot.
fn check_name(name: &str) -> Result<(), Usage> {
    cairn_proto::path::check_name(name.as_bytes())
        .map_err(|error| Usage(format!("{name:?} cannot be a snapshot: {}", error.detail)))
}

fn value(snapshot: &fs::SnapshotInfo) -> Value {
    let object = json!({
        "name": String::from_utf8_lossy(&snapshot.name),
        "directory": ClusterPath::new(&snapshot.path).text(),
        "path": place(snapshot).text(),
        "made_ns": snapshot.time_ns,
        "number": snapshot.seq,
        "records": snapshot.records,
        "bytes": snapshot.bytes,
        "locked_until_ns": lock::end(snapshot),
    });
    output::with_bytes(object, "path", place(snapshot).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_needs_a_plain_name() {
        assert!(check_name("s1").is_ok());
        for name in ["", "s1/sub", "/s1", ".", ".."] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
