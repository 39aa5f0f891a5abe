//! `cairn snapshot lock`: keeps a snapshot from being removed for some time.

use std::time::Duration;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_cli::timeouts::millis;
use cairn_engine::fs::{LockSnapshot, SnapshotInfo};
use clap::Args;

/// Arguments of `cairn snapshot lock`.
#[derive(Args)]
pub struct Lock {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The snapshot
    #[arg(value_name = "NAME")]
    name: String,
    /// Duration from now on, as 12h or 90d; a lock can be extended, but not shortened
    #[arg(long = "for", value_name = "TIME", value_parser = output::parse_span)]
    duration: Duration,
}

/// Locks a snapshot, and prints the end of the lock.
pub async fn lock(client: Client, args: Lock) -> Result<()> {
    super::check_name(&args.name)?;
    let ask = LockSnapshot { lock_ms: millis(args.duration), ..naming(&args.directory, &args.name) };
    let locked = client.cluster().lock_snapshot(client.cred(), ask).await.at(&args.directory)?;

    let end = output::local_time(locked.locked_until_ns, true);
    output::print_line(format!("{} is locked until {end}", output::path(&super::place(&locked))))
}

/// Ends the lock of a snapshot.
pub(super) async fn break_lock(
    client: &Client,
    directory: &ClusterPath,
    name: &str,
) -> Result<(), PathError> {
    client.cluster().lock_snapshot(client.cred(), naming(directory, name)).await.at(directory).map(drop)
}

/// Returns the date at which the lock of a snapshot ends, if it has one.
pub(super) fn end(snapshot: &SnapshotInfo) -> Option<i64> {
    Some(snapshot.locked_until_ns).filter(|end_ns| *end_ns != 0)
}

fn naming(directory: &ClusterPath, name: &str) -> LockSnapshot {
    LockSnapshot { at: Some(directory.node()), name: name.to_owned().into(), ..LockSnapshot::default() }
}
