//! `cairn trash`: files removed by `cairn rm`, until they are deleted for good.

use std::collections::BTreeSet;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_cli::timeouts::retention_ns;
use cairn_engine::ErrorCode;
use cairn_engine::filesystem::if_exists;
use cairn_engine::fs::{FileKind, RestoreFromTrash, TrashItem};
use cairn_transfer::pattern::matches_path;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::names::Names;

/// Nanoseconds in a millisecond.
const MS: i64 = 1_000_000;

/// Commands of `cairn trash`.
#[derive(Subcommand)]
pub enum Trash {
    /// List what is in the trash, oldest first
    Ls(WithConnection<List>),
    /// Restore items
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

/// Arguments of `cairn trash restore`.
#[derive(Args)]
pub struct Restore {
    /// Numbers from `cairn trash ls`, or original paths; a path selects its most recently removed item
    #[arg(value_name = "ITEM", required = true)]
    items: Vec<String>,
    /// Restore to this path, or into this directory [default: the original path]
    #[arg(long, value_name = "PATH")]
    to: Option<ClusterPath>,
    /// Recreate missing parent directories
    #[arg(short, long)]
    parents: bool,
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
    let goes = |item: &TrashItem| {
        (list.keep_ns > 0 && !item.is_kept).then(|| item.time_ns.saturating_add(list.keep_ns))
    };
    if args.json {
        let value = |item: &TrashItem| {
            let path = ClusterPath::new(&item.path);
            let object = json!({
                "item": item.item, "path": path.text(), "uid": item.uid,
                "removed_ns": item.time_ns, "goes_ns": goes(item), "names": item.names, "bytes": item.bytes,
                "directory": item.kind() == FileKind::Directory,
            });
            output::with_bytes(object, "path", path.as_bytes())
        };
        let items: Vec<_> = list.items.iter().map(value).collect();
        return output::print_json(&json!({ "keep_seconds": list.keep_ns / (1000 * MS), "items": items }));
    }
    if args.all {
        note_unlisted(&client, &list.items).await;
    }
    if list.items.is_empty() {
        let state = if list.keep_ns == 0 { "is off, and " } else { "" };
        let whose = if args.all { "" } else { " of yours; root lists those of all users with --all" };
        client.report.note(format!("the trash {state}has no items{whose}"));
        return Ok(());
    }
    let mut names = Names::load(&client).await;
    let mut table = Table::new(&[">Item", "Removed", "Expires", "User", ">Names", ">Bytes", "Path"]);
    for item in &list.items {
        let slash = if item.kind() == FileKind::Directory { "/" } else { "" };
        table.row(vec![
            item.item.to_string(),
            output::local_time(item.time_ns, false),
            goes(item).map_or("-".into(), |time| output::local_time(time, false)),
            names.user(item.uid),
            item.names.to_string(),
            output::size(item.bytes),
            format!("{}{slash}", output::path(&ClusterPath::new(&item.path))),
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

/// Restores items.
pub async fn restore(client: Client, args: Restore) -> Result<()> {
    let found = find(&client, &args.items).await?;
    let into = match &args.to {
        Some(to) => client.is_directory(to).await?,
        None => false,
    };
    if args.to.is_some() && !into && found.len() > 1 {
        return Err(Usage("--to must be a directory when several items are restored".into()).into());
    }
    for item in found {
        let was = ClusterPath::new(&item.path);
        let to = match &args.to {
            Some(to) if into => Some(to.join(was.name().unwrap_or(b""))),
            to => to.clone(),
        };
        let aim = to.clone().unwrap_or_else(|| was.clone());
        let request = RestoreFromTrash { item: item.item, to: to.map(|to| to.node()), parents: args.parents };
        match client.cluster().restore(client.cred(), request).await {
            Ok(restored) if restored.is_kept => client.report.note(format!(
                "{} is back in part: all but other users' protected files had expired",
                ClusterPath::new(&restored.path)
            )),
            Ok(restored) => client.report.note(format!("{} is back", ClusterPath::new(&restored.path))),
            Err(error) => {
                let way_out = match error.code {
                    cairn_engine::ErrorCode::Exists => " (name another place with --to)",
                    cairn_engine::ErrorCode::NotFound if !args.parents => {
                        " (its directory is gone: recreate it with -p, or restore it elsewhere with --to)"
                    }
                    _ => "",
                };
                client.report.failed(format!("{}{way_out}", aim.fails(error)));
            }
        }
    }
    Ok(())
}

/// Deletes items for good.
pub async fn empty(client: Client, args: Empty) -> Result<()> {
    let items = if args.items.is_empty() {
        client.cluster().trash(client.cred(), args.all).await?.items
    } else {
        find(&client, &args.items).await?
    };
    for item in items {
        // The item may have expired meanwhile.
        let purged = if_exists(client.cluster().purge_trash(client.cred(), item.item).await);
        client.report.ok(purged.at(&ClusterPath::new(&item.path)));
    }
    if args.all {
        note_unlisted(&client, &client.cluster().trash(client.cred(), true).await?.items).await;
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

/// Returns the items given by number, or by path, which means the newest from there.
async fn find(client: &Client, wanted: &[String]) -> Result<Vec<TrashItem>> {
    // Root may name the items of all users, unless its certificate is that of another user.
    let list = |all| client.cluster().trash(client.cred(), all);
    let items = match list(client.cred().uid == 0).await {
        Err(error) if error.code == ErrorCode::NotPermitted => list(false).await?.items,
        listed => listed?.items,
    };
    let mut found = Vec::with_capacity(wanted.len());
    for name in wanted {
        let number = name.parse::<u64>();
        let path = if number.is_ok() {
            ClusterPath::new(name.as_bytes())
        } else {
            ClusterPath::named(name.as_ref())?
        };
        let is_meant = |item: &&TrashItem| match number {
            Ok(number) => item.item == number,
            Err(_) => ClusterPath::new(&item.path).as_bytes() == path.as_bytes(),
        };
        if let Some(item) = items.iter().rev().find(is_meant) {
            found.push(item.clone());
            continue;
        }
        // The newest item of each path.
        let mut seen = BTreeSet::new();
        let fits = |item: &&TrashItem| {
            let was = ClusterPath::new(&item.path);
            matches_path(&path, &was) && seen.insert(was)
        };
        let matching: Vec<TrashItem> = items.iter().rev().filter(fits).cloned().collect();
        if matching.is_empty() {
            client.report.failed(format!("{name}: not in the trash (`cairn trash ls`); files that were deleted through a mount or S3 need a snapshot (`cairn snapshot ls`)"));
        }
        found.extend(matching);
    }
    Ok(found)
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
