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
    output::print_line(if keep_ns == 0 { "off".into() } else { kept(keep_ns / MS) })
}

fn kept(ms: i64) -> String {
    match ms {
        86_400_000.. if ms % 3_600_000 == 0 => match (ms / 86_400_000, ms % 86_400_000 / 3_600_000) {
            (days, 0) => format!("{days} d"),
            (days, hours) => format!("{days} d {hours} h"),
        },
        _ => output::span(ms.unsigned_abs()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_to_keep_things_for_are_read_and_shown() {
        assert_eq!(retention_ns("off"), Ok(0));
        assert_eq!(retention_ns("7d").map(|ns| kept(ns / MS)), Ok("7 d".into()));
        assert_eq!(retention_ns("36h").map(|ns| kept(ns / MS)), Ok("1 d 12 h".into()));
        assert_eq!(retention_ns("90s").map(|ns| kept(ns / MS)), Ok("1 min 30 s".into()));
        assert!(retention_ns("soon").is_err() && retention_ns("999999999999d").is_err());
    }
}
