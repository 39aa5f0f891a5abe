//! `cairn trash ls`.

use std::ffi::{OsStr, OsString};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output::{self, Table};
use cairn_cli::paths::ClusterPath;
use cairn_engine::fs::{TrashItem, TrashList};
use cairn_metadata::trash::selection::Entry;
use cairn_transfer::pattern::matches_path;
use clap::Args;
use serde_json::json;

use super::find::{Finder, Paths, top_of_pattern};
use super::{MS, contents};
use crate::names::Names;

/// Arguments of `cairn trash ls`.
#[derive(Args)]
pub struct List {
    /// List each file that was removed at or below this path, of the cluster or on a mount [default: one line for each tree]
    #[arg(value_name = "PATH")]
    path: Option<OsString>,
    /// List the trash of all users (root only)
    #[arg(short, long)]
    all: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// Lists the trash.
pub async fn list(client: Client, args: List) -> Result<()> {
    let TrashList { items, keep_ns, .. } = client.cluster().trash(client.cred(), args.all).await?;
    let finder = Finder::new(&client, items, Paths::AlsoOnMounts);
    let lines = match &args.path {
        Some(path) => lines_below(&client, &finder, path).await?,
        None => finder.lines().await?.into_iter().map(Line::Own).collect(),
    };
    if args.json {
        return print_json(&lines, keep_ns);
    }

    if args.all && args.path.is_none() {
        note_unlisted(&client, finder.items()).await;
    }
    if lines.is_empty() {
        let state = if keep_ns == 0 { "is off, and " } else { "" };
        let place = if args.path.is_some() { " there" } else { "" };
        let whose = if args.all { "" } else { " of yours" };
        let advice = if args.all { "" } else { "; root lists those of all users with --all" };
        client.report.note(format!("the trash {state}has no items{whose}{place}{advice}"));
        return Ok(());
    }

    print_table(&client, &lines, keep_ns).await?;
    for item in finder.items().iter().filter(|item| item.is_kept && args.path.is_none()) {
        client.report.note(format!(
            "item {} does not expire: it contains another user's protected files; restore it, or have root empty it",
            item.item
        ));
    }
    Ok(())
}

/// A line of the listing.
enum Line {
    /// Its number selects it.
    Own(Entry),
    /// It is a part of the item with its number.
    InItem(Entry),
}

impl Line {
    fn entry(&self) -> &Entry {
        let (Line::Own(entry) | Line::InItem(entry)) = self;
        entry
    }
}

/// Returns a line for each file and directory at or below a path, or that matches it as a pattern, oldest first.
async fn lines_below(client: &Client, finder: &Finder<'_>, argument: &OsStr) -> Result<Vec<Line>> {
    for path in finder.meanings(argument).await? {
        let mut lines = lines_at(client, finder, &path).await?;
        if let Some(top) = top_of_pattern(&path).filter(|_| lines.is_empty()) {
            lines = lines_at(client, finder, &top).await?;
            lines.retain(|line| matches_path(&path, &ClusterPath::new(&line.entry().path)));
        }

        if !lines.is_empty() {
            return Ok(lines);
        }
    }
    Ok(Vec::new())
}

async fn lines_at(client: &Client, finder: &Finder<'_>, path: &ClusterPath) -> Result<Vec<Line>> {
    let catalog = finder.catalog(path).await?;
    let mut lines = Vec::from_iter(catalog.listed(path.as_bytes()).into_iter().cloned().map(Line::Own));

    for item in finder.items().iter().map(Entry::of_item).filter(|item| item.is_directory) {
        let top = ClusterPath::new(&item.path);
        let within = if path.contains(&top) { &top } else { path };
        lines.extend(contents::entries_of(client, &item, within).await.into_iter().map(Line::InItem));
    }

    lines.sort_by_key(|line| line.entry().time_ns);
    Ok(lines)
}

fn print_json(lines: &[Line], keep_ns: i64) -> Result<()> {
    // Scripts expect numbers in `items`.
    let mut items = Vec::new();
    let mut parts = Vec::new();
    let mut removals = Vec::new();
    for line in lines {
        let (objects, key, id) = match line {
            Line::InItem(entry) => (&mut parts, "part_of", json!(entry.number)),
            Line::Own(entry) if entry.is_item() => (&mut items, "item", json!(entry.number)),
            Line::Own(entry) => (&mut removals, "item", json!(entry.released_id())),
        };

        let entry = line.entry();
        let object = json!({
            key: id, "path": String::from_utf8_lossy(&entry.path), "uid": entry.uid,
            "removed_ns": entry.began_ns, "goes_ns": entry.expires_ns(keep_ns), "names": entry.names, "bytes": entry.bytes,
            "directory": entry.is_directory, "incomplete": entry.is_incomplete,
        });
        objects.push(output::with_bytes(object, "path", &entry.path));
    }

    output::print_json(
        &json!({ "keep_seconds": keep_ns / (1000 * MS), "items": items, "removals": removals, "parts": parts }),
    )
}

async fn print_table(client: &Client, lines: &[Line], keep_ns: i64) -> Result<()> {
    let mut names = Names::load(client).await;
    let mut table = Table::new(&[">Item", "Removed", "Expires", "User", ">Names", ">Bytes", "Path"]);
    for line in lines {
        let id = match line {
            Line::Own(entry) => entry.id(),
            Line::InItem(_) => "-".into(),
        };
        let line = line.entry();
        let mark = if line.is_incomplete { " (incomplete)" } else { "" };
        table.row(vec![
            id,
            output::local_time(line.began_ns, false),
            line.expires_ns(keep_ns).map_or("-".into(), |time| output::local_time(time, false)),
            names.user(line.uid),
            line.names.to_string(),
            output::size(line.bytes),
            format!("{}{mark}", shown_path(line)),
        ]);
    }
    output::print(table.render(0))
}

/// Formats the former path of an entry for stdout. That of a directory ends with a slash.
pub fn shown_path(entry: &Entry) -> String {
    output::path(&ClusterPath::new(&entry.path)) + if entry.is_directory { "/" } else { "" }
}

/// Reports the bytes in the trash's directory that belong to none of `items`, which are those of all users.
pub async fn note_unlisted(client: &Client, items: &[TrashItem]) {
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
