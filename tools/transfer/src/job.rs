//! What a copy does with one name, other than going into a directory.

use std::os::unix::ffi::OsStrExt;

use cairn_cli::output;
use cairn_cli::path_error::PathError;
use cairn_engine::ErrorCode;
use cairn_engine::filesystem::rights::{OWNER_ONLY, Rights};
use cairn_engine::filesystem::temporary_name;
use cairn_engine::fs::FileKind;
use futures::TryStreamExt;

use super::compare::Action;
use super::{Copier, Item, Mode, Side, content, local};
use crate::tree::leads_to;

/// A name of the target that is to become like one of the source.
pub struct Job {
    pub(super) from: Side,
    pub(super) to: Side,
    /// The path below both trees.
    pub(super) path: Vec<u8>,
    /// What the source has, or what is removed from the target.
    pub(super) item: Item,
    /// What the target has, unless the job still `looks_up` that.
    pub(super) old: Option<Item>,
    pub(super) looks_up: bool,
    pub(super) action: Action,
}

impl Job {
    /// Returns the job for `item`, which is at `from`, and all below it.
    pub fn new(from: Side, item: Item, to: Side) -> Job {
        let path = if item.is_directory() {
            Vec::new()
        } else {
            to.path().file_name().unwrap_or_default().as_bytes().into()
        };
        Job { from, to, path, item, old: None, looks_up: true, action: Action::Copy }
    }

    pub(super) fn is_directory(&self) -> bool {
        self.item.is_directory() && self.action != Action::Remove
    }

    pub(super) async fn look_up(&mut self) -> Result<(), PathError> {
        if self.looks_up {
            self.old = self.to.item(false, true).await?;
        }
        Ok(())
    }
}

impl Copier {
    /// Does a job. Of the names of one file, the first is copied, and the others become links to it.
    pub(super) async fn change(&self, mut job: Job) -> Result<(), PathError> {
        if job.action == Action::Remove {
            self.print(Action::Remove, &job);
            return self.remove(&job.to, &job.path, &job.item).await.map(drop);
        }
        job.look_up().await?;
        if !self.options.keeps || job.item.attr.nlink <= 1 {
            return self.copy(&job).await.map(drop);
        }
        let (cell, mut is_first) = (self.links.lock().entry(job.item.id()).or_default().clone(), false);
        let old = job.old.as_ref().map(Item::id);
        let copied = cell.get_or_try_init(|| async {
            is_first = true;
            self.copy(&job).await.map(|action| (job.to.clone(), old.filter(|_| action != Action::Copy)))
        });
        let (first, kept) = copied.await?;
        if is_first {
            return Ok(());
        }
        if old.is_some() && old == *kept {
            self.progress.unchanged(job.item.attr.size);
            return Ok(());
        }
        if kept.is_some() && !self.has_content_of(&job, first).await? {
            return self.copy(&job).await.map(drop);
        }
        self.print(Action::Copy, &job);
        self.replace(&job, Some(first)).await
    }

    /// Whether the name `first`, which was not copied, has the content of a job's source. Size and time suffice to leave a
    /// file alone, but not to put it in the place of another one.
    async fn has_content_of(&self, job: &Job, first: &Side) -> Result<bool, PathError> {
        if self.options.mode != Mode::Sync || self.options.checksum || !job.item.is_file() {
            return Ok(true);
        }
        let Some(kept) = first.item(false, false).await?.filter(Item::is_file) else { return Ok(false) };
        Ok(digest(&job.from, &job.item).await? == digest(first, &kept).await?)
    }

    /// Makes the target of a job like its source, if they differ.
    async fn copy(&self, job: &Job) -> Result<Action, PathError> {
        let (Job { from, to, item, old, .. }, options) = (job, &self.options);
        let is_same = match old {
            Some(old)
                if options.checksum && old.is_file() && item.is_file() && old.attr.size == item.attr.size =>
            {
                Some(digest(from, item).await? == digest(to, old).await?)
            }
            _ => None,
        };
        let mut action = options.action(item, old.as_ref(), is_same, self.client.cred());
        // Of the names of one file in the target, those stay that are one file in the source, too.
        if let Some(old) = old.as_ref().filter(|old| old.attr.nlink > 1 && options.mode == Mode::Sync)
            && action == Action::Keep
            && *self.kept.lock().entry(old.id()).or_insert(item.id()) != item.id()
        {
            action = Action::Copy;
        }
        self.print(action, job);
        match (action, old) {
            (Action::Copy, _) => return self.replace(job, None).await.map(|()| action),
            (Action::SetAttrs, Some(old)) if !options.dry_run => {
                self.set_attrs(to, item).await?;
                self.protect(to, &old.attr, item.policy, false).await?;
            }
            _ => {}
        }
        self.progress.unchanged(item.attr.size);
        Ok(action)
    }

    /// Puts a copy of the source, or a hard link of its copy `first`, in the place of what the target has.
    async fn replace(&self, job: &Job, first: Option<&Side>) -> Result<(), PathError> {
        let Job { from, to, item, .. } = job;
        if item.is_special() && self.options.mode != Mode::Restore {
            return Err(from.says("not a regular file; left out"));
        }
        // Before anything is removed to make room.
        if item.is_file() {
            require_read(from, item).await?;
        }
        let old = self.make_room(job).await?;
        if self.options.dry_run {
            self.progress.file_done();
            return Ok(());
        }
        let place = if old.is_some() { to.beside(&temporary_name(to.name(), "put")) } else { to.clone() };
        let is_linked = match first {
            Some(first) => place.make_link(first).await.is_ok(),
            None => false,
        };
        if is_linked {
            self.progress.skipped(item.attr.size);
        } else if item.is_file() {
            self.file(job, old, None).await?;
        } else {
            place.make_like(item).await?;
        }
        if old.is_some()
            && (is_linked || !item.is_file())
            && let Err(error) = to.take(&place).await
        {
            return place.remove(false, false).await.and(Err(error));
        }
        if !is_linked && !item.is_file() && self.options.keeps {
            self.set_attrs(to, item).await?;
        }
        if !is_linked && first.is_some() {
            self.left_out(to, "hard links".into());
        }
        self.progress.file_done();
        Ok(())
    }

    /// Fails if the source may not take the place of what the target has. Removes that if it is of another kind; else
    /// returns it, to be replaced in one step.
    pub(super) async fn make_room<'a>(&self, job: &'a Job) -> Result<Option<&'a Item>, PathError> {
        let (Job { from, to, item, old: Some(old), .. }, options) = (job, &self.options) else {
            return Ok(None);
        };
        let refused = |code: ErrorCode, why: &str| Err(to.fails(code.because(why)));
        let is_link = old.attr.kind() == FileKind::Symlink;
        match options.mode {
            Mode::Copy if item.is_directory() && is_link => {
                return refused(ErrorCode::NotDirectory, "a symbolic link has the name, and is not followed");
            }
            Mode::Copy if item.is_directory() => {
                return refused(ErrorCode::NotDirectory, "a file exists with the name");
            }
            Mode::Copy if old.is_directory() => return refused(ErrorCode::IsDirectory, ""),
            Mode::Copy if !options.overwrite => return refused(ErrorCode::Exists, ""),
            Mode::Copy if !old.is_file() && !is_link => return Err(to.says(local::NO_FILE)),
            Mode::Copy => {
                if let (Side::Cluster(client, source), Side::Cluster(_, target)) = (from, to)
                    && (item.id() == old.id() || !item.is_file() && leads_to(client, source, target).await)
                {
                    return refused(ErrorCode::Invalid, &format!("{source} leads to the same file"));
                }
                return Ok(Some(old));
            }
            _ if item.is_file() && old.is_file() => return Ok(Some(old)),
            Mode::Restore if options.delete => {}
            // A file or directory in the place of the other is no version of it, but new.
            Mode::Restore if old.is_directory() => {
                return refused(
                    ErrorCode::IsDirectory,
                    "was not a directory in the snapshot; --delete replaces it",
                );
            }
            Mode::Restore if old.is_file() && item.is_directory() => {
                return refused(
                    ErrorCode::NotDirectory,
                    "was a directory in the snapshot; --delete replaces it",
                );
            }
            Mode::Sync if old.is_directory() && !to.list(old, false).await?.is_empty() => {
                if !options.delete {
                    return Err(to.says("it is a directory, and no directory in FROM; --delete removes it"));
                }
                let spared = "it is a directory with excluded files, and no directory in FROM; not replaced";
                return if self.remove(to, &job.path, old).await? { Ok(None) } else { Err(to.says(spared)) };
            }
            _ => {}
        }
        if !options.dry_run {
            self.discard(to, old).await?;
        }
        Ok(None)
    }

    /// Removes `old`, at `path` below the target, but nothing that is excluded. Returns whether it is gone.
    async fn remove(&self, to: &Side, path: &[u8], old: &Item) -> Result<bool, PathError> {
        let (excluded, mut is_empty) = (&self.options.excluded, true);
        if old.is_directory() && !excluded.is_empty() {
            let opened = self.open(to, old).await;
            for item in to.list(old, false).await? {
                let path = joined(path, &item.name);
                is_empty &= !excluded.has(&path, item.is_directory())
                    && Box::pin(self.remove(&to.below(&item.name), &path, &item)).await?;
            }
            if let Some(opened) = opened.filter(|_| !is_empty) {
                to.give(&old.rights, &opened, old.attr.mtime_ns).await?;
            }
        }
        if is_empty {
            if !self.options.dry_run {
                self.discard(to, old).await?;
            }
            self.progress.removed();
        }
        Ok(is_empty)
    }

    /// Removes `old` with all below it, also if the user's own directories in it are read-only.
    async fn discard(&self, to: &Side, old: &Item) -> Result<(), PathError> {
        let remove = || to.remove(old.is_directory(), self.options.mode == Mode::Sync);
        match remove().await {
            Err(error) if old.is_directory() && error.is_denied() => {}
            removed => return removed,
        }
        let mut waiting = vec![(to.clone(), old.clone())];
        while let Some((at, directory)) = waiting.pop() {
            self.open(&at, &directory).await;
            let entries = at.list(&directory, false).await.unwrap_or_default().into_iter();
            waiting.extend(entries.filter(Item::is_directory).map(|item| (at.below(&item.name), item)));
        }
        remove().await
    }

    /// Gives the user all permissions on a directory of their own that lacks some, and returns it as it is then.
    async fn open(&self, at: &Side, directory: &Item) -> Option<Item> {
        let Item { attr, rights, .. } = directory;
        if self.options.dry_run || attr.uid != self.client.cred().uid || attr.mode & OWNER_ONLY == OWNER_ONLY
        {
            return None;
        }
        at.give(&Rights { mode: rights.mode | OWNER_ONLY, ..rights.clone() }, directory, attr.mtime_ns)
            .await
            .ok()?;
        at.item(false, false).await.ok()?.map(|is| Item { attr: is.attr, ..directory.clone() })
    }

    pub(super) fn print(&self, action: Action, Job { path, item, .. }: &Job) {
        let what: &[u8] = match action {
            _ if !self.options.verbose => return,
            Action::Keep => return,
            Action::Copy => b"copy ",
            Action::SetAttrs => b"attributes ",
            Action::Remove => b"remove ",
        };
        let end: &[u8] = if item.is_directory() { b"/\n" } else { b"\n" };
        let line = [what, &output::name(if path.is_empty() { b"." } else { path }), end].concat();
        // A reader that is gone must not end a copy half way.
        let write = || _ = output::print(&line);
        match self.progress.bar() {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }
}

/// Returns the path of `name` in the directory at `path` below a tree.
pub(super) fn joined(path: &[u8], name: &[u8]) -> Vec<u8> {
    if path.is_empty() { name.to_vec() } else { [path, b"/", name].concat() }
}

/// The content of a cluster's file is read by its number, which asks for no permission.
async fn require_read(side: &Side, file: &Item) -> Result<(), PathError> {
    match side {
        Side::Local(_) => Ok(()),
        Side::Cluster(client, path) => client.require_read(path, &(&file.attr).into()).await,
    }
}

async fn digest(side: &Side, file: &Item) -> Result<blake3::Hash, PathError> {
    let (mut pieces, mut hasher) = match side {
        Side::Local(path) => (content::of_local(path.clone(), 0, false), blake3::Hasher::new()),
        Side::Cluster(client, path) => return client.digest(path, &(&file.attr).into()).await,
    };
    while let Some((_, piece)) = pieces.try_next().await? {
        hasher.update(&piece);
    }
    Ok(hasher.finalize())
}
