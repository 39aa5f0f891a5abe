//! The library's listings and walks, with the paths and errors of the commands.

use std::future::ready;

use cairn_cli::client::Client;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::{ClusterPath, is_reserved_name, is_root_inode};
use cairn_engine::Metadata;
use cairn_engine::filesystem::{self, DirEntry, Location};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};

/// A file or directory that a walk or a listing has found, or that was named.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Path for messages.
    pub path: ClusterPath,
    /// Its name in its directory, whatever happens to those above.
    pub at: Location,
    /// Its attributes at that time.
    pub attr: Metadata,
    /// Number of directories between the entry and the path that was named.
    pub depth: usize,
}

impl Entry {
    /// Returns the entry for a path of the command line.
    pub fn named(path: ClusterPath, attr: Metadata) -> Entry {
        Entry { at: (&path).into(), path, attr, depth: 0 }
    }

    fn found(entry: DirEntry) -> Entry {
        Entry {
            path: entry.path().into(),
            at: (&entry).into(),
            attr: *entry.metadata(),
            depth: entry.depth(),
        }
    }

    /// Returns the value of an operation on the entry, or reports its failure. An entry that was found, and not named, may
    /// have vanished since: that is no failure.
    pub fn outcome<T>(&self, client: &Client, result: Result<T, PathError>) -> Option<T> {
        match result {
            Err(error) if self.depth > 0 && error.is_gone() => None,
            result => client.report.ok(result),
        }
    }

    /// Whether it is an unfinished copy.
    fn is_draft(&self) -> bool {
        !self.attr.is_dir() && filesystem::is_draft_name(self.path.name().unwrap_or_default())
    }

    /// Whether it is a reserved directory that a listing has found, by whatever path.
    pub fn is_reserved(&self) -> bool {
        self.depth > 0 && self.at.node().is_ok_and(|at| is_root_inode(at.inode) && is_reserved_name(&at.path))
    }
}

/// Returns a path without symbolic links and `..`. What does not exist stays as it is written.
pub async fn real_path(client: &Client, path: &ClusterPath) -> Result<ClusterPath, PathError> {
    Ok(client.files.canonicalize_missing(path.as_os_str()).await.at(path)?.as_path().into())
}

/// Whether `link` leads to what exists under `name`, by symbolic links or as it is. Put in the place of `name`, such a link
/// would destroy what it stands for.
pub async fn leads_to(client: &Client, link: &ClusterPath, name: &ClusterPath) -> bool {
    if !matches!(client.stat_if_exists(name, false).await, Ok(Some(_))) {
        return false;
    }
    match (real_path(client, link).await, real_path(client, &name.parent()).await) {
        (Ok(end), Ok(directory)) => end == directory.join(name.name().unwrap_or_default()),
        _ => false,
    }
}

/// Streams the entries of a directory in the order of their names, without drafts. It ends after an error.
pub fn list(
    client: &Client,
    path: &ClusterPath,
    attr: &Metadata,
) -> BoxStream<'static, Result<Entry, PathError>> {
    let (files, at, path) =
        (client.files.clone(), Location::from(attr).with_path(path.as_os_str()), path.clone());
    let entries = async move { files.read_dir(at).await }.try_flatten_stream();
    let entries = entries.map(move |entry| entry.map(Entry::found).at(&path));
    entries.try_filter(|entry| ready(!entry.is_draft())).boxed()
}

/// Returns the entries of a directory, up to a failure, which is reported.
pub async fn listed(client: &Client, path: &ClusterPath, attr: &Metadata) -> Vec<Entry> {
    list(client, path, attr).filter_map(|entry| ready(client.report.ok(entry))).collect().await
}

/// A walk through trees that returns each directory before its entries. Only a symbolic link that was named is followed.
pub struct Walk {
    client: Client,
    paths: std::vec::IntoIter<ClusterPath>,
    below: Option<filesystem::Walk>,
    /// No entry is returned that lies deeper than this.
    pub max_depth: usize,
    /// Whether it enters the reserved directories, even if they were not named.
    pub with_reserved: bool,
    /// Whether it returns unfinished copies, which take space and have rights like other files.
    pub with_drafts: bool,
    /// Whether it follows a link that was named without a trailing slash.
    pub follows: bool,
}

impl Walk {
    /// Walks through all that lies at these paths.
    pub fn new(client: &Client, paths: Vec<ClusterPath>) -> Walk {
        let (client, paths) = (client.clone(), paths.into_iter());
        let with_drafts = !client.files.follows_hdfs();
        Walk {
            client,
            paths,
            with_drafts,
            below: None,
            max_depth: usize::MAX,
            with_reserved: true,
            follows: true,
        }
    }

    /// Walks through these paths alone or, if `recursive`, through all below them but the reserved directories, whose owners
    /// and modes keep removed files and keys private.
    pub fn unreserved(client: &Client, paths: Vec<ClusterPath>, recursive: bool) -> Walk {
        let max_depth = if recursive { usize::MAX } else { 0 };
        Walk { max_depth, with_reserved: false, ..Walk::new(client, paths) }
    }

    /// Returns the next entry. An error concerns one path; the walk goes on with the others.
    pub async fn next(&mut self) -> Option<Result<Entry, PathError>> {
        while let Some(below) = &mut self.below
            && let Some(found) = below.next().await
        {
            match found.map(Entry::found) {
                Ok(entry) if entry.is_reserved() && !self.with_reserved => below.prune(),
                Ok(entry) if entry.is_draft() && !self.with_drafts => {}
                found => return Some(found.map_err(|it| ClusterPath::from(&*it.path).fails(it.error))),
            }
        }
        let path = self.paths.next()?;
        let found = self.client.stat(&path, self.follows || path.must_be_directory()).await;
        if let Ok(attr) = found {
            // The library's entry for the start lacks how the path was written.
            self.below
                .insert(self.client.files.walk_from(&path, attr).max_depth(self.max_depth))
                .next()
                .await;
        }
        Some(found.map(|attr| Entry::named(path, attr)))
    }

    /// Returns the next entry. Failures are reported and skipped.
    pub async fn next_listed(&mut self) -> Option<Entry> {
        loop {
            let found = self.next().await?;
            if let Some(entry) = self.client.report.ok(found) {
                return Some(entry);
            }
        }
    }

    /// Skips the entries of the directory that was returned last.
    pub fn skip(&mut self) {
        self.below.iter_mut().for_each(filesystem::Walk::prune);
    }

    /// Returns what [`Walk::next`] returns as a stream.
    pub fn into_stream(self) -> BoxStream<'static, Result<Entry, PathError>> {
        stream::unfold(self, |mut walk| async move { Some((walk.next().await?, walk)) }).boxed()
    }
}
