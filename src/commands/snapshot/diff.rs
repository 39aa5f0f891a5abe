//! `cairn snapshot diff`: the changes of a directory between two snapshots, or since one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::{Change, TreeEntry, TreeState};
use cairn_proto::ErrorCode;
use cairn_proto::sort::SharedSort;
use clap::Args;
use serde_json::{Value, json};

use super::top;

/// Arguments of `cairn snapshot diff`.
#[derive(Args)]
pub struct Diff {
    /// The directory
    #[arg(value_name = "DIR")]
    directory: ClusterPath,
    /// The earlier snapshot
    #[arg(value_name = "FROM")]
    from: String,
    /// The later one [default: the present]
    #[arg(value_name = "TO")]
    to: Option<String>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Shows the changes.
pub async fn diff(client: Client, args: Diff) -> Result<()> {
    let from = state(&client, &args.directory, &args.from).await?;
    let to = match &args.to {
        Some(name) => state(&client, &args.directory, name).await?,
        None => TreeState::Present,
    };
    let changes = client.files.changes(&args.directory, [from, to], |_| true).await;
    let changes = lines(changes.at(&args.directory)?);
    if args.json {
        return output::print_json(&changes.iter().map(value).collect());
    }
    output::print(String::from_iter(changes.iter().map(|change| line(change) + "\n")))
}

/// A line of the output.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    Modified(Vec<u8>),
    Came(Vec<u8>),
    Went(Vec<u8>),
    Renamed(Vec<u8>, Vec<u8>),
}

/// Returns the state that a snapshot has of a directory. An inode number would only tell its slot.
async fn state(client: &Client, directory: &ClusterPath, name: &str) -> Result<TreeState> {
    let (path, _) = top(client, directory, name).await?;
    let all = client.files.snapshots(directory).await.at(directory)?;
    let found = all.iter().find(|snapshot| snapshot.name == name);
    Ok(found.ok_or_else(|| path.fails(ErrorCode::NotFound))?.into())
}

/// Returns the lines by path. A file that was replaced by another, as editors and `cairn put -f` do it, is modified, and its
/// directory is not.
fn lines(changes: Vec<Change>) -> Vec<Line> {
    let is_plain = |entry: &TreeEntry| entry.metadata.is_file() && entry.metadata.nlink <= 1;
    let mut went = BTreeMap::new();
    for change in &changes {
        if let Change::Deleted(old) = change {
            went.insert(old.path.clone(), is_plain(old));
        }
    }
    // Directories by their earlier paths, and by their later ones.
    let (mut replaced_in, mut left, mut entered) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let (mut lines, mut modified) = (Vec::new(), BTreeMap::new());
    for change in changes {
        match change {
            Change::Created(new, directory)
                if is_plain(&new) && went.get(&new.path_in(&directory)) == Some(&true) =>
            {
                went.remove(&new.path_in(&directory));
                replaced_in.insert(directory);
                lines.push(Line::Modified(new.path));
            }
            Change::Created(new, _) => {
                entered.insert(parent(&new.path));
                lines.push(Line::Came(new.path));
            }
            Change::Renamed(old, new) => {
                left.insert(parent(&old.path));
                entered.insert(parent(&new.path));
                lines.push(Line::Renamed(old.path, new.path));
            }
            Change::Modified(old, new) => _ = modified.entry(new.metadata.inode).or_insert((old, new)),
            Change::Deleted(_) => {}
        }
    }
    left.extend(went.keys().map(|path| parent(path)));
    lines.extend(went.into_keys().map(Line::Went));
    let rights = |entry: &TreeEntry| {
        (entry.metadata.mode, entry.metadata.uid, entry.metadata.gid, entry.metadata.has_acl)
    };
    for (old, new) in modified.into_values() {
        if !replaced_in.contains(&old.path)
            || left.contains(&old.path)
            || entered.contains(&new.path)
            || rights(&old) != rights(&new)
        {
            lines.push(Line::Modified(new.path));
        }
    }
    lines.shared_sort_by(|a, b| (path_of(a), a).cmp(&(path_of(b), b)));
    lines
}

fn parent(path: &[u8]) -> Vec<u8> {
    path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)].to_vec()
}

fn path_of(change: &Line) -> &[u8] {
    match change {
        Line::Modified(path) | Line::Came(path) | Line::Went(path) | Line::Renamed(path, _) => path,
    }
}

/// Formats a path below the directory, as `hdfs snapshotDiff` does.
fn shown(path: &[u8]) -> String {
    let slash = if path.is_empty() || path.starts_with(b"/") { "" } else { "/" };
    format!(".{slash}{}", String::from_utf8_lossy(path))
}

fn line(change: &Line) -> String {
    let shown = |path: &[u8]| output::text(shown(path).as_bytes());
    match change {
        Line::Modified(path) => format!("M {}", shown(path)),
        Line::Came(path) => format!("+ {}", shown(path)),
        Line::Went(path) => format!("- {}", shown(path)),
        Line::Renamed(old, new) => format!("R {} -> {}", shown(old), shown(new)),
    }
}

fn value(change: &Line) -> Value {
    match change {
        Line::Modified(path) => json!({ "change": "M", "path": shown(path) }),
        Line::Came(path) => json!({ "change": "+", "path": shown(path) }),
        Line::Went(path) => json!({ "change": "-", "path": shown(path) }),
        Line::Renamed(old, new) => json!({ "change": "R", "path": shown(old), "to": shown(new) }),
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::{FileType, Metadata};

    use super::*;

    #[test]
    fn a_new_file_in_the_place_of_another_is_a_modified_one() {
        let entry = |path: &str, file_type| {
            let mut metadata = Metadata::default();
            metadata.file_type = file_type;
            TreeEntry { path: path.into(), metadata }
        };
        let changes = vec![
            Change::Created(entry("a", FileType::File), Vec::new()),
            Change::Created(entry("d", FileType::File), Vec::new()),
            Change::Deleted(entry("a", FileType::File)),
            Change::Deleted(entry("d", FileType::Directory)),
            Change::Modified(entry("", FileType::Directory), entry("", FileType::Directory)),
        ];
        assert_eq!(lines(changes).iter().map(line).collect::<Vec<_>>(), ["M .", "M ./a", "+ ./d", "- ./d"]);
    }
}
