//! Removal of trees, which the leader does in steps. Namenodes below its feature level are led through a walk.

#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use cairn_proto::fs::{self, RemovalMode};
use cairn_proto::limits::LEVEL_0_2;
use cairn_proto::{Error, ErrorCode, Result};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;

use super::{DirEntry, FileSystem, Location, Metadata, User};
use crate::connection::repeated_call;
use crate::types::messages::{by_number, extract};

/// Number of files that a walk removes at the same time.
const IN_FLIGHT: usize = 64;
const STICKY: u32 = 0o1000;
/// Directory for trees that are deleted below the feature level, until they are freed.
const LEFTOVERS: &str = "/.trash/.removed";
/// Errors after which a deleted tree has to disappear entry by entry.
const CANNOT_HIDE: [ErrorCode; 4] =
    [ErrorCode::PermissionDenied, ErrorCode::NotPermitted, ErrorCode::QuotaExceeded, ErrorCode::Invalid];

/// An entry of a tree that cannot be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoveError {
    /// The entry.
    pub path: PathBuf,
    /// The cause.
    pub error: Error,
}

impl fmt::Display for RemoveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot remove {}: {}", self.path.display(), self.error)
    }
}

impl std::error::Error for RemoveError {}

impl From<RemoveError> for io::Error {
    fn from(error: RemoveError) -> io::Error {
        io::Error::new(error.error.code.io_kind(), error)
    }
}

impl FileSystem {
    /// Removes a directory with all that is in it, or a symbolic link; none is followed. Nothing goes to the trash. If the
    /// user may not remove an entry, the others are removed, and the first error is returned.
    pub async fn remove_dir_all(&self, at: impl Into<Location>) -> Result<()> {
        let at = at.into();
        let found = self.symlink_metadata(&at).await?;
        if !found.is_dir() && !found.is_symlink() {
            return Err(ErrorCode::NotDirectory.because(at.to_string()));
        }
        let mut first = None;
        self.remove_all(at, |kept| _ = first.get_or_insert(kept)).await?;
        let Some(RemoveError { path, error }) = first else { return Ok(()) };

        // That code alone does not tell a snapshot from a mirror or a lock.
        let cause = if error.code == ErrorCode::Busy { format!(": {}", error.detail) } else { String::new() };
        Err(error.with_detail(format!("{}{cause}", path.display())))
    }

    /// Removes a file or a tree for good, as `rm -r` does: it goes on after what the user may not remove, and calls `kept`
    /// with each such entry, but not with the directories that stay because of it.
    pub async fn remove_all(&self, at: impl Into<Location>, mut kept: impl FnMut(RemoveError)) -> Result<()> {
        let (at, mut last) = (at.into(), None::<PathBuf>);
        let report = |entry: RemoveError| {
            let is_above = last.as_ref().is_some_and(|last| last.starts_with(&entry.path));
            if !(is_above && entry.error.code == ErrorCode::NotEmpty) {
                last = Some(entry.path.clone());
                kept(entry);
            }
        };
        match self.leader_removes().await {
            true => self.take_steps(&at, RemovalMode::Step, report).await.map(drop),
            false => repeated_call::scope(None, self.remove_by_walk(&at, report)).await,
        }
    }

    /// Moves a file or a tree into the user's trash, where it stays until it expires. Returns false if the trash is off.
    pub async fn move_to_trash(&self, at: impl Into<Location>) -> Result<bool> {
        match self.cluster.discard(&self.cred, at.into().node()?).await {
            Err(error) if error.code == ErrorCode::NotSupported => Ok(false),
            moved => moved.map(|_| true),
        }
    }

    /// Deletes a file or a tree in one step, or nothing if [`FileSystem::check_removal`] fails. The trash keeps it while it
    /// is on and there is space; else the leader frees it.
    pub async fn delete_tree(&self, at: impl Into<Location>) -> Result<()> {
        let at = at.into();
        if !self.leader_removes().await {
            return self.delete_by_walk(&at, true).await;
        }
        let mut ask = fs::RemoveTree { at: Some(at.node()?), ..Default::default() };
        ask.set_mode(RemovalMode::AtOnce);
        loop {
            match self.step(ask.clone()).await {
                Err(error) if error.code == ErrorCode::TooLarge => {}
                done => return done.map(drop),
            }
            ask.inode = self.check_in_steps(&at).await.map_err(|kept| kept.error)?;
            ask.set_mode(RemovalMode::Checked);
        }
    }

    /// As [`FileSystem::delete_tree`], but a directory with entries stays, with the error `NotEmpty`.
    pub async fn delete_entry(&self, at: impl Into<Location>) -> Result<()> {
        let at = at.into();
        if !self.leader_removes().await {
            return self.delete_by_walk(&at, false).await;
        }
        let (at, mode) = (Some(at.node()?), RemovalMode::Entry.into());
        self.step(fs::RemoveTree { at, mode, ..Default::default() }).await.map(drop)
    }

    /// Returns the first thing that keeps the user from emptying a tree: a directory with entries on which a permission is
    /// missing, another user's entry in a sticky one, or a directory with snapshots.
    pub async fn check_removal(&self, at: impl Into<Location>) -> Result<(), RemoveError> {
        let at = at.into();
        match self.leader_removes().await {
            true => self.check_in_steps(&at).await.map(drop),
            false => self.check_by_walk(&at).await,
        }
    }

    async fn leader_removes(&self) -> bool {
        self.cluster.client().channel.supports_now(LEVEL_0_2).await
    }

    async fn step(&self, ask: fs::RemoveTree) -> Result<fs::TreeRemoved> {
        let done = self.cluster.mutate(&self.cred, fs::mutation::Op::RemoveTree(ask)).await?;
        extract!(done, fs::outcome::Result::TreeRemoved, "remove a tree")
    }

    /// Takes all steps through a tree, and returns its inode.
    async fn take_steps(
        &self,
        at: &Location,
        mode: RemovalMode,
        mut report: impl FnMut(RemoveError),
    ) -> Result<u64> {
        let mut ask = fs::RemoveTree { at: Some(at.node()?), mode: mode.into(), ..Default::default() };
        loop {
            // Under a caller's number, each step would get the outcome of the first.
            let done = match repeated_call::scope(None, self.step(ask.clone())).await {
                // Another client has taken the rest away.
                Err(error) if ask.inode != 0 && is_gone(&error) => return Ok(ask.inode),
                done => done?,
            };
            for fs::KeptEntry { path, error } in done.kept {
                let path =
                    if path.is_empty() { at.path().into() } else { at.path().join(OsStr::from_bytes(&path)) };
                report(RemoveError { path, error: error.unwrap_or_default().into() });
            }
            if done.end {
                return Ok(done.inode);
            }
            (ask.inode, ask.cursor) = (done.inode, done.cursor);
        }
    }

    fn check_in_steps<'a>(&'a self, at: &'a Location) -> BoxFuture<'a, Result<u64, RemoveError>> {
        Box::pin(async move {
            let mut first = None;
            let inode = self.take_steps(at, RemovalMode::Check, |kept| first = Some(kept)).await;
            first.map_or(inode.map_err(|error| RemoveError { path: at.path().into(), error }), Err)
        })
    }

    async fn remove_by_walk(&self, at: &Location, mut report: impl FnMut(RemoveError)) -> Result<()> {
        let top = self.symlink_metadata(at).await?;
        if !top.is_dir() {
            return self.remove_file(at).await;
        }
        let remove = |entry: DirEntry| async move {
            let is_dir = entry.metadata.is_dir();
            let removed = if is_dir { self.remove_dir(&entry).await } else { self.remove_file(&entry).await };
            removed
                .err()
                .filter(|error| !is_gone(error))
                .map(|error| RemoveError { path: entry.path().into(), error })
        };
        let (mut walk, mut way, mut files) = (self.walk_from(at, top), Vec::new(), FuturesOrdered::new());
        let mut unlisted = None;
        loop {
            let entry = match walk.next_entry().await {
                Ok(entry) => entry,
                Err(error) => {
                    unlisted = Some(RemoveError { path: error.path, error: error.error });
                    continue;
                }
            };
            // The directories that the walk has left follow their files.
            let depth = entry.as_ref().map_or(0, DirEntry::depth);
            while files.len() >= if way.len() > depth { 1 } else { IN_FLIGHT } {
                files.next().await.flatten().into_iter().for_each(&mut report);
            }
            for directory in way.split_off(depth).into_iter().rev() {
                // An empty directory need not be readable.
                let cause = unlisted.take();
                if let Some(kept) = remove(directory).await {
                    report(cause.unwrap_or(kept));
                }
            }
            match entry {
                Some(entry) if entry.metadata.is_dir() => way.push(entry),
                Some(entry) => files.push_back(remove(entry)),
                None => return Ok(()),
            }
        }
    }

    fn check_by_walk<'a>(&'a self, at: &'a Location) -> BoxFuture<'a, Result<(), RemoveError>> {
        Box::pin(async move {
            let mut walk =
                self.walk(at).await.map_err(|error| RemoveError { path: at.path().into(), error })?;
            let (uid, mut way) = (self.cred.uid, Vec::<Metadata>::new());
            while let Some(entry) = walk
                .next_entry()
                .await
                .map_err(|error| RemoveError { path: error.path, error: error.error })?
            {
                let (found, refused) =
                    (entry.metadata(), |error| RemoveError { path: entry.path().into(), error });
                way.truncate(entry.depth());
                if way.last().is_some_and(|above| {
                    above.mode & STICKY != 0 && ![0, above.uid, found.uid].contains(&uid)
                }) {
                    return Err(refused(ErrorCode::NotPermitted.because("the directory is sticky")));
                }
                if !found.is_dir() {
                    continue;
                }
                way.push(*found);
                let node = by_number(found.number);
                let (usage, snapshots, access) = tokio::join!(
                    self.cluster.usage(&self.cred, node.clone()),
                    self.cluster.snapshots(&self.cred, Some(node.clone())),
                    self.cluster.access(&self.cred, node.clone(), false, 7),
                );
                if usage.is_ok_and(|usage| usage.tree.is_some_and(|tree| tree.names == 0)) {
                    walk.prune();
                } else {
                    access.map_err(refused)?;
                }
                if snapshots.is_ok_and(|snapshots| !snapshots.is_empty()) {
                    return Err(refused(ErrorCode::Busy.because("it has snapshots")));
                }
            }
            Ok(())
        })
    }

    fn delete_by_walk<'a>(&'a self, at: &'a Location, is_recursive: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let is_dir = self.symlink_metadata(at).await?.is_dir();
            if is_dir {
                match self.remove_dir(at).await {
                    Err(error) if error.code == ErrorCode::NotEmpty && is_recursive => {}
                    removed => return removed,
                }
                self.check_by_walk(at).await.map_err(|kept| kept.error)?;
            }
            let moved = match is_dir {
                true => self.cluster.discard(&self.cred, at.node()?).await,
                false => self.cluster.discard_file(&self.cred, at.node()?).await,
            };
            match moved.as_ref().map_err(|error| error.code) {
                // The trash is off, has it already, or has no room.
                Err(ErrorCode::NotSupported | ErrorCode::Invalid | ErrorCode::QuotaExceeded) if is_dir => {
                    match self.hide(at).await {
                        Err(error) if CANNOT_HIDE.contains(&error.code) => self.remove_dir_all(at).await,
                        hidden => hidden,
                    }
                }
                Err(ErrorCode::NotSupported | ErrorCode::Invalid | ErrorCode::QuotaExceeded) => {
                    self.remove_file(at).await
                }
                _ => moved.map(drop),
            }
        })
    }

    /// Moves a tree out of sight, and removes it in the background. The leader frees what a crash leaves there, once it has
    /// the feature level. Only a connection that may act as root can make the place.
    async fn hide(&self, at: &Location) -> Result<()> {
        let root = FileSystem::new(&self.cluster, &User::root());
        let place = format!("{LEFTOVERS}/{:032x}", rand::random::<u128>());
        // The user moves the tree, so that the namenodes check the permissions. Nobody else finds the place.
        for (path, mode) in [("/.trash", 0o755), (LEFTOVERS, 0o711), (&place, 0o733)] {
            let ask = fs::Mkdir { at: Some(Location::from(path).node()?), mode, ..Default::default() };
            match repeated_call::scope(None, self.cluster.mkdir(&root.cred, ask)).await {
                Err(error) if error.code == ErrorCode::Exists => {}
                // The certificate has decided about the owner.
                Ok(made) if made.uid != 0 => {
                    repeated_call::scope(None, root.remove_dir(path)).await?;
                    return Err(ErrorCode::NotPermitted.into());
                }
                made => _ = made?,
            }
        }
        let moved = self.rename_no_replace(at, format!("{place}/tree")).await;
        let closing_waits = Arc::clone(&self.cluster.client().dropped_files).try_read_owned();
        cairn_host::spawn(async move {
            if let Err(error) = root.remove_dir_all(&place).await {
                tracing::warn!(place, %error, "deleted tree not freed; it stays until the upgrade is finalized");
            }
            drop(closing_waits);
        });
        moved
    }
}

pub(super) fn is_gone(error: &Error) -> bool {
    matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale)
}
