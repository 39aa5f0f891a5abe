//! The items in the trash, however they are stored, and the arguments that select them.

use std::collections::BTreeSet;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::ErrorCode;
use cairn_engine::fs::{FileKind, Removal, RemovedNames, TrashItem};
use cairn_proto::trash::{self, REMOVAL_PREFIX};
use cairn_transfer::pattern::matches_path;

/// How the cluster keeps an item.
#[derive(Clone, Debug)]
pub enum Stored {
    /// In `/.trash`, where a command or an HDFS gateway has moved it.
    Moved { number: u64, is_kept: bool },
    /// As removed names, from a mount or an S3 gateway.
    Removed(Removal),
    /// As several such removals in one directory, newest first. Only a path selects these together.
    Emptied(Vec<Removal>),
}

/// A line of `cairn trash ls`.
#[derive(Clone, Debug)]
pub struct Item {
    pub stored: Stored,
    pub path: ClusterPath,
    pub is_directory: bool,
    pub uid: u32,
    /// When its removal began.
    pub time_ns: i64,
    /// When that ended.
    end_ns: i64,
    pub names: u64,
    pub bytes: u64,
    /// A restore would not bring back all that was removed.
    pub is_incomplete: bool,
    /// Only a pattern has selected it, and it [may be temporary](Removal::may_be_temporary).
    pub is_doubtful: bool,
}

impl Item {
    fn moved(item: &TrashItem) -> Item {
        Item {
            stored: Stored::Moved { number: item.item, is_kept: item.is_kept },
            path: ClusterPath::new(&item.path),
            is_directory: item.kind() == FileKind::Directory,
            uid: item.uid,
            time_ns: item.time_ns,
            end_ns: item.time_ns,
            names: item.names,
            bytes: item.bytes,
            is_incomplete: item.is_incomplete || item.is_kept,
            is_doubtful: false,
        }
    }

    fn removed(removal: &Removal) -> Item {
        Item {
            stored: Stored::Removed(removal.clone()),
            path: ClusterPath::new(&removal.path),
            is_directory: removal.kind() == FileKind::Directory,
            uid: removal.uid,
            time_ns: removal.first_ns,
            end_ns: removal.last_ns,
            names: removal.names,
            bytes: removal.bytes,
            is_incomplete: removal.is_incomplete(),
            is_doubtful: false,
        }
    }

    /// Returns the item of the removals that a path stands for.
    fn at(path: &ClusterPath, removals: Vec<Removal>) -> Option<Item> {
        let newest = Item::removed(removals.first()?);
        if removals.len() == 1 && newest.path.as_bytes() == path.as_bytes() {
            return Some(newest);
        }
        Some(Item { stored: Stored::Emptied(removals), path: path.clone(), is_directory: true, ..newest })
    }

    fn removal(&self) -> Option<&Removal> {
        match &self.stored {
            Stored::Removed(removal) => Some(removal),
            Stored::Moved { .. } | Stored::Emptied(_) => None,
        }
    }

    /// Returns the argument that selects it.
    pub fn id(&self) -> String {
        match &self.stored {
            Stored::Moved { number, .. } => number.to_string(),
            Stored::Removed(removal) => removal.id(),
            Stored::Emptied(_) => self.path.text(),
        }
    }

    /// Returns the form of [`Item::id`] that released versions have printed.
    pub fn released_id(&self) -> String {
        self.removal().map_or_else(|| self.id(), |removal| format!("{REMOVAL_PREFIX}{}", removal.last))
    }

    /// Returns the date at which it expires, if it does.
    pub fn expires_ns(&self, keep_ns: i64) -> Option<i64> {
        match &self.stored {
            _ if keep_ns == 0 => None,
            Stored::Moved { is_kept, .. } => (!is_kept).then(|| self.time_ns.saturating_add(keep_ns)),
            Stored::Removed(removal) => Some(removal.expires_ns(keep_ns)),
            Stored::Emptied(removals) => removals.iter().map(|removal| removal.expires_ns(keep_ns)).min(),
        }
    }
}

/// Selects the names of a removal.
pub fn selection(removal: &Removal) -> RemovedNames {
    let &Removal { first, last, remover, .. } = removal;
    RemovedNames { path: removal.path.clone(), first, last, remover, ..RemovedNames::default() }
}

/// Returns `moved` and all removals that the user can restore, oldest first.
pub async fn with_removals(client: &Client, moved: &[TrashItem]) -> Result<Vec<Item>> {
    let parts = client.cluster().list_removed(client.cred(), b"/").await?;
    Ok(merge(moved, &trash::listed(parts)))
}

/// Merges the two kinds by date. Each keeps its own order, which is right even if the clocks were set back.
pub fn merge(moved: &[TrashItem], removals: &[Removal]) -> Vec<Item> {
    let mut removals = removals.iter().map(Item::removed).peekable();
    let mut items = Vec::new();
    for item in moved.iter().map(Item::moved) {
        while let Some(earlier) = removals.next_if(|removal| removal.end_ns < item.end_ns) {
            items.push(earlier);
        }
        items.push(item);
    }
    items.extend(removals);
    items
}

/// Returns the items given by number, or by path or pattern, which means the newest from there.
pub async fn find(client: &Client, wanted: &[String]) -> Result<Vec<Item>> {
    // Root may name the items of all users, unless its certificate is that of another user.
    let list = |all| client.cluster().trash(client.cred(), all);
    let moved = match list(client.cred().uid == 0).await {
        Err(error) if error.code == ErrorCode::NotPermitted => list(false).await?.items,
        listed => listed?.items,
    };

    let mut found = Vec::new();
    let mut all = Vec::new();
    for name in wanted {
        let is_id = name.strip_prefix(REMOVAL_PREFIX).unwrap_or(name).parse::<u64>().is_ok();
        let path = if is_id { ClusterPath::new(name.as_bytes()) } else { ClusterPath::named(name.as_ref())? };
        let exact = match is_id {
            true => moved.iter().find(|item| name.parse::<u64>() == Ok(item.item)).map(Item::moved),
            false => find_path(client, &moved, &path).await?,
        };
        if let Some(item) = exact {
            found.push(item);
            continue;
        }

        // Only now, because this reads all removed names.
        if all.is_empty() {
            all = with_removals(client, &moved).await?;
        }
        let matching = matching(&all, name, &path);
        if matching.is_empty() {
            client.report.failed(format!("{name}: {}", describe_missing(client, &moved, &path).await));
        }
        found.extend(matching);
    }
    Ok(found)
}

/// Explains why no item has a path.
async fn describe_missing(client: &Client, moved: &[TrashItem], path: &ClusterPath) -> String {
    for item in moved.iter().rev() {
        let top = ClusterPath::new(&item.path);
        let (Some(name), Some(rest)) = (top.name(), top.way_to(path)) else { continue };

        let directory = ClusterPath::new(format!("/.trash/{}/{}", item.uid, item.item).as_bytes());
        let inside = directory.join(name).below(rest);
        if matches!(client.stat_if_exists(&inside, false).await, Ok(Some(_))) {
            return format!(
                "it is a part of item {}; name that item, or use `cairn mv` or `cairn rm --skip-trash` on {inside}",
                item.item
            );
        }
    }

    if let Some(below) = moved.iter().rev().find(|item| path.way_to(&ClusterPath::new(&item.path)).is_some())
    {
        return format!(
            "no item has this path, but some are below it, such as {}; name them by their paths or a pattern (`cairn trash ls`)",
            ClusterPath::new(&below.path)
        );
    }
    format!("not in the trash (`cairn trash ls`); {}", advice_for_missing(client).await)
}

/// Explains why the trash may lack a file.
async fn advice_for_missing(client: &Client) -> &'static str {
    let settings = client.cluster().settings().await.unwrap_or_default();
    if settings.iter().any(|setting| setting.name == trash::UNLINKS_SETTING && setting.value == 0) {
        "mounts and S3 bypass it until root runs `cairn config set trash_unlinks on`; look for a snapshot (`cairn snapshot ls`)"
    } else {
        "it may have expired, which takes 10 minutes for a file that was new, or have been purged early (`cairn events`); overwritten files need a snapshot (`cairn snapshot ls`)"
    }
}

/// Returns the item with this ID, or else the newest one of each path that fits the pattern.
fn matching(all: &[Item], id: &str, pattern: &ClusterPath) -> Vec<Item> {
    if let Some(item) = all.iter().find(|item| item.id() == id || item.released_id() == id) {
        return vec![item.clone()];
    }
    let mut seen = BTreeSet::new();
    let fits = |item: &&Item| matches_path(pattern, &item.path) && seen.insert(item.path.clone());
    let found = Vec::from_iter(all.iter().rev().filter(fits));

    let main_remover = trash::main_remover(found.iter().filter_map(|item| item.removal()));
    let is_doubtful =
        |item: &Item| item.removal().is_some_and(|removal| removal.may_be_temporary(main_remover));
    found.into_iter().map(|item| Item { is_doubtful: is_doubtful(item), ..item.clone() }).collect()
}

/// Returns the item for a path as it is written, or else with the symbolic links above it resolved.
async fn find_path(client: &Client, moved: &[TrashItem], path: &ClusterPath) -> Result<Option<Item>> {
    // A mount to which the place is delegated sends its latest removals before this is answered.
    _ = client.stat_if_exists(path, false).await;

    let mut paths = vec![path.clone().requiring_directory(false)];
    if let Some(name) = path.name()
        && let Ok(parent) = client.files.canonicalize_missing(path.parent().as_os_str()).await
    {
        paths.push(ClusterPath::from(parent.as_path()).join(name));
        paths.dedup();
    }
    for path in &paths {
        let parts = client.cluster().list_removed(client.cred(), path.as_bytes()).await.at(path)?;
        if let Some(item) = newest(path, moved, parts) {
            return Ok(Some(item));
        }
    }
    Ok(None)
}

/// Chooses between the last item that was moved from a path, and the last removal in `parts`, which are at or below it.
fn newest(path: &ClusterPath, moved: &[TrashItem], parts: Vec<Removal>) -> Option<Item> {
    let is_path = |other: &[u8]| ClusterPath::new(other).as_bytes() == path.as_bytes();
    let moved = moved.iter().rev().find(|item| is_path(&item.path)).map(Item::moved);
    let removed_ns = parts.iter().filter(|part| is_path(&part.path)).map(|part| part.last_ns).max();
    let removed = Item::at(path, trash::latest(path.as_bytes(), parts));

    // What was removed below a new directory of that name does not hide the old one.
    match (moved, removed) {
        (Some(moved), Some(removed)) if removed.end_ns > moved.end_ns && removed_ns > Some(moved.end_ns) => {
            Some(removed)
        }
        (moved, removed) => moved.or(removed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(item: u64, path: &'static str, time_ns: i64) -> TrashItem {
        TrashItem { item, path: path.into(), time_ns, ..TrashItem::default() }
    }

    fn removal(last: u64, path: &'static str, last_ns: i64) -> Removal {
        Removal {
            path: path.into(),
            first: last,
            last,
            first_ns: last_ns,
            last_ns,
            files: 1,
            ..Removal::default()
        }
    }

    fn ids(items: &[Item]) -> Vec<String> {
        items.iter().map(Item::id).collect()
    }

    #[test]
    fn both_kinds_are_listed_by_date_and_selected_by_id_or_pattern() {
        let all =
            merge(&[moved(1, "/a", 20), moved(2, "/b", 15)], &[removal(1, "/b", 10), removal(2, "/a", 30)]);
        assert_eq!(ids(&all), ["@1", "1", "2", "@2"]);
        let select = |name: &str| ids(&matching(&all, name, &ClusterPath::new(name.as_bytes())));
        assert_eq!(select("@1"), ["@1"]);
        assert_eq!(select("/*"), ["@2", "2"]);
        assert!(select("@0").is_empty());
    }

    #[test]
    fn a_path_selects_its_own_last_removal_before_those_below_it() {
        let path = ClusterPath::new(b"/d");
        let select = |item, part| newest(&path, &[item], vec![part]).unwrap().id();
        assert_eq!(select(moved(1, "/d", 20), removal(7, "/d", 10)), "1");
        assert_eq!(select(moved(1, "/d", 20), removal(7, "/d", 30)), "@7");
        assert_eq!(select(moved(1, "/d", 20), removal(7, "/d/f", 30)), "1");
        assert_eq!(select(moved(1, "/e", 20), removal(7, "/d/f", 10)), "/d");
    }
}
