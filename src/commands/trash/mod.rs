//! `cairn trash`: removed files, until they are deleted for good.

mod contents;
mod empty;
mod find;
mod left_behind;
mod list;
mod lost_data;
mod restore;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::output;
use cairn_cli::timeouts::retention_ns;
use clap::{Args, Subcommand};

pub use empty::{Empty, empty};
pub use list::{List, list};
pub use restore::{Restore, restore};

/// Maximum number of names of one item that are printed.
const MAX_REPORTED: usize = 20;

/// Nanoseconds in a millisecond.
const MS: i64 = 1_000_000;

/// Commands of `cairn trash`.
#[derive(Subcommand)]
pub enum Trash {
    /// List what is in the trash, oldest first
    Ls(WithConnection<List>),
    /// Put removed files and trees back
    Restore(WithConnection<Restore>),
    /// Delete items permanently
    Empty(WithConnection<Empty>),
    /// Show or set the retention time of the trash (root only)
    Keep(WithConnection<Keep>),
}

/// Arguments of `cairn trash keep`.
#[derive(Args)]
pub struct Keep {
    /// Retention time, such as 12h or 7d. With `off`, `rm` deletes permanently, and existing items do not expire
    #[arg(value_name = "TIME", value_parser = retention_ns)]
    time: Option<i64>,
}

/// Shows or sets the time for which the trash keeps items.
pub async fn keep(client: Client, args: Keep) -> Result<()> {
    if let Some(keep_ns) = args.time {
        client.cluster().set_trash(client.cred(), keep_ns).await?;
    }
    let keep_ns = client.cluster().trash(client.cred(), false).await?.keep_ns;
    output::print_line(if keep_ns == 0 { "off".into() } else { output::span((keep_ns / MS).unsigned_abs()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_to_keep_things_for_are_read() {
        assert_eq!(retention_ns("off"), Ok(0));
        assert_eq!(retention_ns("7d"), Ok(7 * 86_400_000 * MS));
        assert_eq!(retention_ns("90s"), Ok(90_000 * MS));
        assert!(retention_ns("soon").is_err() && retention_ns("999999999999d").is_err());
    }
}
