//! `cairn trash`: removed files, until they are deleted for good.

mod item;
mod lost_data;
mod restore;

use std::slice;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_cli::timeouts::retention_ns;
use cairn_engine::Error;
use cairn_engine::filesystem::if_exists;
use cairn_engine::fs::{Removal, RemovedNames, TrashItem};
use cairn_proto::trash;
use clap::{Args, Subcommand};
use futures::future::join_all;
use serde_json::json;

use crate::names::Names;
use item::{Item, Stored, find, selection, with_removals};
pub use restore::{Restore, restore};

/// Maximum number of names of one item that are printed.
const MAX_REPORTED: usize = 20;

/// Nanoseconds in a millisecond.
const MS: i64 = 1_000_000;
/// Number of items that are purged at the same time: `rm *` on a mount leaves one for each file.
const CONCURRENT_PURGES: usize = 32;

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

/// Arguments of `cairn trash ls`.
#[derive(Args)]
pub struct List {
    /// List the trash of all users (root only)
    #[arg(short, long)]
    all: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn trash empty`.
#[derive(Args)]
pub struct Empty {
    /// Numbers from `cairn trash ls`, or original paths [default: all your items]
    #[arg(value_name = "ITEM")]
    items: Vec<String>,
    /// Empty the trash of all users (root only)
    #[arg(short, long, conflicts_with = "items")]
    all: bool,
}

/// Arguments of `cairn trash keep`.
#[derive(Args)]
pub struct Keep {
    /// Retention time, such as 12h or 7d. With `off`, `rm` deletes permanently, and existing items do not expire
    #[arg(value_name = "TIME", value_parser = retention_ns)]
    time: Option<i64>,
}

/// Lists the trash.
pub async fn list(client: Client, args: List) -> Result<()> {
    let list = client.cluster().trash(client.cred(), args.all).await?;
    let items = with_removals(&client, &list.items).await?;
    let goes = |item: &Item| item.expires_ns(list.keep_ns);
    if args.json {
        // Scripts expect numbers in `items`.
        let mut moved = Vec::new();
        let mut removals = Vec::new();
        for item in &items {
            let (objects, id) = match item.stored {
                Stored::Moved { number, .. } => (&mut moved, json!(number)),
                Stored::Removed(_) | Stored::Emptied(_) => (&mut removals, json!(item.released_id())),
            };
            let object = json!({
                "item": id, "path": item.path.text(), "uid": item.uid,
                "removed_ns": item.time_ns, "goes_ns": goes(item), "names": item.names, "bytes": item.bytes,
                "directory": item.is_directory, "incomplete": item.is_incomplete,
            });
            objects.push(output::with_bytes(object, "path", item.path.as_bytes()));
        }
        let keep_seconds = list.keep_ns / (1000 * MS);
        return output::print_json(
            &json!({ "keep_seconds": keep_seconds, "items": moved, "removals": removals }),
        );
    }
    if args.all {
        note_unlisted(&client, &list.items).await;
    }
    if items.is_empty() {
        let state = if list.keep_ns == 0 { "is off, and " } else { "" };
        let whose = if args.all { "" } else { " of yours; root lists those of all users with --all" };
        client.report.note(format!("the trash {state}has no items{whose}"));
        return Ok(());
    }
    let mut names = Names::load(&client).await;
    let mut table = Table::new(&[">Item", "Removed", "Expires", "User", ">Names", ">Bytes", "Path"]);
    for item in &items {
        let slash = if item.is_directory { "/" } else { "" };
        let mark = if item.is_incomplete { " (incomplete)" } else { "" };
        table.row(vec![
            item.id(),
            output::local_time(item.time_ns, false),
            goes(item).map_or("-".into(), |time| output::local_time(time, false)),
            names.user(item.uid),
            item.names.to_string(),
            output::size(item.bytes),
            format!("{}{slash}{mark}", output::path(&item.path)),
        ]);
    }
    output::print(table.render(0))?;
    for item in list.items.iter().filter(|item| item.is_kept) {
        client.report.note(format!(
            "item {} does not expire: it contains another user's protected files; restore it, or have root empty it",
            item.item
        ));
    }
    Ok(())
}

/// Reports the bytes in the trash's directory that belong to none of `items`, which are those of all users.
async fn note_unlisted(client: &Client, items: &[TrashItem]) {
    // It does not exist before the first removal.
    let Ok(tree) = client.usage(&ClusterPath::new(b"/.trash")).await else { return };
    let unlisted = tree.bytes.saturating_sub(items.iter().map(|item| item.bytes).sum());
    if unlisted > 0 {
        client.report.note(format!(
            "{} in /.trash belong to no item: they are being deleted, or were written there and do not expire; see `cairn ls -R /.trash`",
            output::size(unlisted)
        ));
    }
}

/// Deletes items for good.
pub async fn empty(client: Client, args: Empty) -> Result<()> {
    if !args.items.is_empty() {
        purge_each(&client, &find(&client, &args.items).await?, None).await;
        return Ok(());
    }
    let moved = client.cluster().trash(client.cred(), args.all).await?.items;
    if args.all {
        purge_each(&client, &item::merge(&moved, &[]), None).await;
        let everything = RemovedNames { path: "/".into(), ..RemovedNames::default() };
        client.cluster().purge_removed(client.cred(), everything).await?;
        note_unlisted(&client, &client.cluster().trash(client.cred(), true).await?.items).await;
        return Ok(());
    }

    // In a shared directory, a user also sees what others may want back, even inside a tree of its own.
    let uid = client.cluster().sole_uid().unwrap_or(client.cred().uid);
    let is_own = |item: &Item| matches!(item.stored, Stored::Moved { .. }) || item.uid == uid;
    let mut items = with_removals(&client, &moved).await?;
    items.retain(is_own);
    purge_each(&client, &items, Some(uid)).await;
    if with_removals(&client, &[]).await?.iter().any(|item| item.uid != uid) {
        client.report.note("the items of other users stay; name them, or give --all as root");
    }
    Ok(())
}

/// Deletes items. With an `owner`, the removed names of other users stay.
async fn purge_each(client: &Client, items: &[Item], owner: Option<u32>) {
    for some in items.chunks(CONCURRENT_PURGES) {
        let purges: Vec<_> = some.iter().map(|item| purge(client, item, owner)).collect();
        join_all(purges).await;
    }
}

async fn purge(client: &Client, item: &Item, owner: Option<u32>) {
    let purged = match &item.stored {
        Stored::Moved { number, .. } => client.cluster().purge_trash(client.cred(), *number).await,
        Stored::Removed(removal) => purge_removals(client, slice::from_ref(removal), owner).await,
        Stored::Emptied(removals) => {
            purge_removals(client, &trash::by_process(item.path.as_bytes(), removals.clone()), owner).await
        }
    };
    // The item may have expired meanwhile.
    client.report.ok(if_exists(purged).at(&item.path));
}

async fn purge_removals(client: &Client, removals: &[Removal], owner: Option<u32>) -> Result<(), Error> {
    for removal in removals {
        client.cluster().purge_removed(client.cred(), RemovedNames { owner, ..selection(removal) }).await?;
    }
    Ok(())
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
