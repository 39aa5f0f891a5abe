//! Removal of trees, which the leader does in steps.

#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::{fmt, io};

use cairn_proto::fs::{self, RemovalMode};
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::BoxFuture;

use super::{FileSystem, Location};
use crate::connection::repeated_call;
use crate::types::messages::extract;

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
        self.take_steps(&at, RemovalMode::Step, report).await.map(drop)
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
        let at = Some(at.into().node()?);
        self.step(fs::RemoveTree { at, mode: RemovalMode::Entry.into(), ..Default::default() })
            .await
            .map(drop)
    }

    /// Returns the first thing that keeps the user from emptying a tree: a directory with entries on which a permission is
    /// missing, another user's entry in a sticky one, or a directory with snapshots.
    pub async fn check_removal(&self, at: impl Into<Location>) -> Result<(), RemoveError> {
        self.check_in_steps(&at.into()).await.map(drop)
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
}

pub(super) fn is_gone(error: &Error) -> bool {
    matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale)
}
