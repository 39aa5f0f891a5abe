//! Asks the cluster for what the arguments of a command select. `cairn_metadata::trash::selection` has the rules.

use std::ffi::OsStr;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::At;
use cairn_cli::paths::{ClusterPath, mounted};
use cairn_engine::ErrorCode;
use cairn_engine::fs::{RemovedNames, TrashItem};
use cairn_metadata::trash::selection::{Catalog, Entry, Matches, Reach, Selection};
use cairn_proto::trash::UNLINKS_SETTING;
use cairn_transfer::pattern::matches_path;

use super::contents;

/// What an argument may stand for besides a path of the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Paths {
    /// Nothing.
    InCluster,
    /// A path on a mount.
    AlsoOnMounts,
}

/// What arguments select.
#[derive(Default)]
pub struct Found {
    pub selections: Vec<Selection>,
    /// Each pattern, with what it leaves out.
    pub patterns: Vec<(ClusterPath, Matches)>,
}

/// The trash as one user sees it.
pub struct Finder<'a> {
    client: &'a Client,
    items: Vec<TrashItem>,
    paths: Paths,
    /// The lines of `cairn trash ls`, once a number has needed them.
    lines: Option<Vec<Entry>>,
}

/// Where a selection begins, and how far it goes.
#[derive(Clone, Copy)]
pub struct Scope {
    /// The number of an entry below a path; `None`: its last removal.
    pub number: Option<u64>,
    pub reach: Reach,
}

impl<'a> Finder<'a> {
    pub fn new(client: &'a Client, items: Vec<TrashItem>, paths: Paths) -> Finder<'a> {
        Finder { client, items, paths, lines: None }
    }

    /// Returns one for all items that the user may name. Root may name those of all users, unless its certificate is another user's.
    pub async fn open(client: &'a Client, paths: Paths) -> Result<Finder<'a>> {
        let list = |all| client.cluster().trash(client.cred(), all);
        let list = match list(client.cred().uid == 0).await {
            Err(error) if error.code == ErrorCode::NotPermitted => list(false).await?,
            listed => listed?,
        };
        Ok(Finder::new(client, list.items, paths))
    }

    pub fn items(&self) -> &[TrashItem] {
        &self.items
    }

    /// Returns the lines of `cairn trash ls`. This reads all removed names.
    pub async fn lines(&self) -> Result<Vec<Entry>> {
        let everything = RemovedNames { path: "/".into(), ..RemovedNames::default() };
        let sums = self.client.cluster().list_removed(self.client.cred(), everything).await?;
        Ok(Catalog::lines(&self.items, sums.removals))
    }

    /// Returns what the trash has at and below a path.
    pub async fn catalog(&self, path: &ClusterPath) -> Result<Catalog> {
        // A mount to which the place is delegated sends its latest removals before this is answered.
        _ = self.client.stat_if_exists(path, false).await;

        let names = RemovedNames {
            path: path.as_bytes().to_vec().into(),
            each_name: true,
            ..RemovedNames::default()
        };
        let names = self.client.cluster().list_removed(self.client.cred(), names).await.at(path)?;
        Ok(Catalog::new(path.as_bytes(), &self.items, &names))
    }

    /// Returns the paths that an argument may stand for, in the order in which they count: as it is written, with the symbolic links
    /// above it resolved, and as a path on a mount.
    pub async fn meanings(&self, argument: &OsStr) -> Result<Vec<ClusterPath>> {
        let on_mount = match self.paths {
            Paths::AlsoOnMounts => mounted::in_cluster(self.client, argument).await,
            Paths::InCluster => None,
        };
        let written = match on_mount {
            // In a directory of a mount, a relative path has no other meaning.
            Some(_) => argument
                .as_encoded_bytes()
                .starts_with(b"/")
                .then(|| ClusterPath::new(argument.as_encoded_bytes())),
            None => Some(ClusterPath::named(argument)?),
        };

        let mut meanings = Vec::new();
        for path in written.into_iter().chain(on_mount).map(|path| path.requiring_directory(false)) {
            let parent = self.client.files.canonicalize_missing(path.parent().as_os_str()).await;
            let resolved = path
                .name()
                .zip(parent.ok())
                .map(|(name, parent)| ClusterPath::from(parent.as_path()).join(name));
            meanings.extend([path].into_iter().chain(resolved));
        }
        meanings.dedup();
        Ok(meanings)
    }

    /// Adds what a number, a path or a pattern selects, or reports that the trash has no such thing.
    pub async fn find(&mut self, argument: &OsStr, scope: Scope, found: &mut Found) -> Result<()> {
        let text = argument.to_string_lossy();
        let mut meanings = Vec::new();
        if let Some(number) = Entry::number_in(&text) {
            if let Some(selection) = self.by_number(&text, Scope { number: Some(number), ..scope }).await? {
                found.selections.push(selection);
                return Ok(());
            }
        } else {
            meanings = self.meanings(argument).await?;
        }

        for path in &meanings {
            if let Some(selection) = self.select(&mut self.catalog(path).await?, path, scope).await {
                found.selections.push(selection);
                return Ok(());
            }
            if scope.number.is_none() && self.by_pattern(path, scope.reach, found).await? {
                return Ok(());
            }
        }

        self.client.report.failed(format!("{text}: {}", self.describe_missing(&meanings).await));
        Ok(())
    }

    /// Returns the selection of a path, for which it may have to read the trees of items.
    async fn select(&self, catalog: &mut Catalog, path: &ClusterPath, scope: Scope) -> Option<Selection> {
        loop {
            let selection = catalog.select(path.as_bytes(), scope.number, scope.reach)?;
            let unread = catalog.unread_items(&selection);
            if unread.is_empty() {
                return Some(selection);
            }

            for item in unread {
                catalog.set_contents(item, contents::read(self.client, item).await);
            }
        }
    }

    async fn by_number(&mut self, id: &str, scope: Scope) -> Result<Option<Selection>> {
        let item = self.items.iter().find(|item| id == item.item.to_string());
        let path = match item {
            Some(item) => Some(item.path.clone()),
            None => self.name_with(id).await?.map(|name| name.path),
        };

        let Some(path) = path.map(|path| ClusterPath::new(&path)) else { return Ok(None) };
        Ok(self.select(&mut self.catalog(&path).await?, &path, scope).await)
    }

    /// Returns the line of `cairn trash ls` with an ID, or else the name inside of a tree.
    async fn name_with(&mut self, id: &str) -> Result<Option<Entry>> {
        let has_id = |entry: &&Entry| entry.id() == id || entry.released_id() == id;
        if self.lines.is_none() {
            self.lines = Some(self.lines().await?);
        }
        if let Some(line) = self.lines.iter().flatten().find(has_id) {
            return Ok(Some(line.clone()));
        }

        let number = Entry::number_in(id).unwrap_or(0).max(1);
        let one = RemovedNames {
            path: "/".into(),
            first: number,
            last: number,
            each_name: true,
            ..RemovedNames::default()
        };
        let parts = self.client.cluster().list_removed(self.client.cred(), one).await?.removals;
        Ok(parts.iter().map(Entry::of_part).find(|entry| has_id(&entry)))
    }

    /// Returns whether the path is a pattern that matches anything.
    async fn by_pattern(&self, pattern: &ClusterPath, reach: Reach, found: &mut Found) -> Result<bool> {
        let Some(top) = top_of_pattern(pattern) else { return Ok(false) };
        let mut catalog = self.catalog(&top).await?;

        let matches = catalog.matches(|path| matches_path(pattern, &ClusterPath::new(path)), reach);
        for entry in &matches.selected {
            let scope = Scope { number: Some(entry.number), reach };
            found.selections.extend(self.select(&mut catalog, &ClusterPath::new(&entry.path), scope).await);
        }

        let is_any = matches.selected.len() + matches.earlier.len() + matches.new_files.len() > 0;
        found.patterns.extend(is_any.then(|| (pattern.clone(), matches)));
        Ok(is_any)
    }

    /// Explains why nothing has any of these paths.
    pub async fn describe_missing(&self, meanings: &[ClusterPath]) -> String {
        for path in meanings {
            for item in self.items.iter().rev().map(Entry::of_item) {
                let Some(inside) = contents::place_of(&item, path) else { continue };
                if matches!(self.client.stat_if_exists(&inside, false).await, Ok(Some(_))) {
                    return format!(
                        "it is a part of item {}; name that item, or use `cairn mv` or `cairn rm --skip-trash` on {inside}",
                        item.number
                    );
                }
            }
        }

        let is_below = |item: &ClusterPath| meanings.iter().any(|path| path.contains(item));
        if let Some(below) = self.items.iter().rev().map(|item| ClusterPath::new(&item.path)).find(is_below) {
            return format!(
                "no item has this path, but some are below it, such as {below}; name them by their paths or a pattern (`cairn trash ls`)"
            );
        }

        let settings = self.client.cluster().settings().await.unwrap_or_default();
        let advice = if settings.iter().any(|setting| setting.name == UNLINKS_SETTING && setting.value == 0) {
            "mounts and S3 bypass it until root runs `cairn config set trash_unlinks on`; look for a snapshot (`cairn snapshot ls`)"
        } else {
            "it may have expired, which takes 10 minutes for a file that was new, or have been purged early (`cairn events`); overwritten files need a snapshot (`cairn snapshot ls`)"
        };
        format!("not in the trash (`cairn trash ls`); {advice}")
    }
}

/// Returns the directory that has all matches of a pattern. `None`: the path has no wildcard.
pub fn top_of_pattern(pattern: &ClusterPath) -> Option<ClusterPath> {
    let bytes = pattern.as_bytes();
    let wildcard = bytes.iter().position(|byte| b"*?[{\\".contains(byte))?;
    Some(ClusterPath::new(&bytes[..=wildcard]).parent())
}
