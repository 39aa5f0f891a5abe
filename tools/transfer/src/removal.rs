//! What a copy removes: from the target what is proven absent in the source, and from the source what was moved.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_cli::exit;
use cairn_cli::path_error::{At, Change, PathError};
use cairn_engine::filesystem::rights::{OWNER_ONLY, Rights};
use cairn_engine::filesystem::temporary_name;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::attempts::uninterrupted;
use super::compare::Action;
use super::listing::joined;
use super::local::{self, Replacement, Writers};
use super::{Copier, Item, Job, Layer, Listing, Mode, Side};

/// The removals from one directory that wait until all files are copied.
pub(super) struct Postponed {
    pub(super) to: Side,
    /// The source of the directory.
    pub(super) item: Item,
    pub(super) removals: Vec<Job>,
}

impl Copier {
    /// Looks up a name that the source's listing has lacked: a listing may miss one that is being replaced.
    pub(super) async fn reappeared(&self, job: &Job) -> Result<Option<Item>, PathError> {
        let is_included = |item: &Item| !self.options.excluded.has(&job.path, item.is_directory());
        for Layer { origin, item: directory } in &job.others {
            let side = origin.source(&job.path);
            let is_back = side.item(false, false).await?.is_some_and(|it| is_included(&it));
            if is_back || side.parent().item(true, false).await?.map(|it| it.id()) != Some(directory.id()) {
                return Err(side.changed(Change::Modified));
            }
        }

        let found = job.from.item(false, true).await?;
        // Below a directory that was renamed or unmounted, every name is missing.
        if job.from.parent().item(true, false).await?.map(|it| it.id()) != job.parent {
            return Err(job.from.changed(Change::Vanished));
        }
        Ok(found.filter(is_included))
    }

    /// Records that a part of the sources could not be read.
    pub fn note_unread(&self) {
        self.has_unread.store(true, Relaxed);
    }

    /// Whether removals have ended, as they do for rsync: what seems to be gone may be in the part that could not be read.
    fn has_stopped_removing(&self) -> bool {
        let has_stopped = self.options.dialect.is_rsync() && self.has_unread.load(Relaxed);
        let what = "nothing more is removed: a part of FROM could not be read; correct that, and run the command again";
        if has_stopped && self.said.lock().insert(what.into()) {
            self.client.report.failed(what);
        }
        has_stopped
    }

    /// Does the removals that have waited, and gives their directories their rights and times again.
    pub(super) async fn remove_postponed(self: &Arc<Self>) {
        let postponed = std::mem::take(&mut *self.postponed.lock());
        for Postponed { to, item, removals } in postponed {
            let found = self.reported(uninterrupted(&[&to], || to.item(false, true)).await).await;
            let Some(directory) = found.flatten().filter(Item::is_directory) else { continue };

            self.open(&to, &directory).await;
            self.all(removals).await;
            if !self.options.dry_run {
                self.reported(uninterrupted(&[&to], || self.set_attrs(&to, &item, None).boxed()).await).await;
            }
        }
    }

    /// Removes `old`, at `path` below the target, but nothing that is excluded. Returns whether it is gone.
    pub(super) fn remove<'a>(
        &'a self,
        to: &'a Side,
        path: &'a [u8],
        old: &'a Item,
    ) -> BoxFuture<'a, Result<bool, PathError>> {
        async move {
            let options = &self.options;
            if old.is_outside(options.target_device) || self.has_stopped_removing() {
                return Ok(false);
            }
            let is_whole =
                old.is_directory() && options.excluded.is_empty() && options.target_device.is_none();
            if old.is_directory() && !is_whole && !self.remove_entries(to, path, old).await? {
                return Ok(false);
            }

            // Printed afterwards, since a snapshot or a lock may keep the tree.
            let (mut names, mut below) = (1, Vec::new());
            let is_counted = options.mode == Mode::Sync;
            if is_whole && (is_counted || options.verbose) {
                let note = |path: &[u8], item: &Item| {
                    names += u64::from(is_counted);
                    below.extend(options.verbose.then(|| (path.to_vec(), item.is_directory())));
                };
                let listed = each_below(to, path, old, note).await;
                // A tree can go into the trash without being readable, but not past a limit.
                if is_counted && options.max_delete.is_some() {
                    listed?;
                }
            }
            if self.removals_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(names)).is_err() {
                self.withheld.fetch_add(names, Relaxed);
                return Ok(false);
            }

            if !options.dry_run {
                self.discard(to, old).await?;
            }

            below
                .iter()
                .for_each(|(path, is_directory)| self.print_path(Action::Remove, path, *is_directory));
            self.print_path(Action::Remove, path, old.is_directory());
            self.progress.removed(names);
            Ok(true)
        }
        .boxed()
    }

    /// Removes the entries of a directory that are not excluded. Returns whether it is empty.
    async fn remove_entries(&self, to: &Side, path: &[u8], old: &Item) -> Result<bool, PathError> {
        let (opened, mut entries, mut is_empty) =
            (self.open(to, old).await, Listing::new(to, old, false), true);
        while let Some(item) = entries.next().await? {
            let path = joined(path, &item.name);
            is_empty &= item.is_draft()
                || !self.options.excluded.has(&path, item.is_directory())
                    && self.remove(&to.below(&item.name), &path, &item).await?;
        }
        if let Some(opened) = opened.filter(|_| !is_empty) {
            to.give(&old.rights, &opened, old.attr.mtime_ns).await?;
        }
        Ok(is_empty)
    }

    /// Returns the number of names that `max_delete` has kept from being removed.
    pub fn withheld(&self) -> u64 {
        self.withheld.load(Relaxed)
    }

    /// Removes `old` with all below it, also if the user's own directories in it are read-only.
    pub(super) async fn discard(&self, to: &Side, old: &Item) -> Result<(), PathError> {
        let remove = || to.remove(old.is_directory(), self.options.mode == Mode::Sync);
        match remove().await {
            Err(error) if old.is_directory() && error.is_denied() => {}
            Err(error) if error.is_local(io::ErrorKind::NotFound) => return Ok(()),
            removed => return removed,
        }
        let mut waiting = vec![(to.clone(), old.clone())];
        while let Some((at, directory)) = waiting.pop() {
            self.open(&at, &directory).await;
            let mut entries = Listing::new(&at, &directory, false);
            while let Ok(Some(item)) = entries.next().await {
                waiting.extend(item.is_directory().then(|| (at.below(&item.name), item)));
            }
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
}

/// Visits all that can be listed below a directory, with its path. Returns the first failure.
async fn each_below(
    top: &Side,
    path: &[u8],
    item: &Item,
    mut visit: impl FnMut(&[u8], &Item),
) -> Result<(), PathError> {
    let (mut open, mut result) = (vec![(Vec::new(), Listing::new(top, item, false))], Ok(()));
    while let Some((directory, entries)) = open.last_mut() {
        match entries.next().await {
            Ok(Some(item)) if item.is_draft() => {}
            Ok(Some(item)) => {
                let below = joined(directory, &item.name);
                visit(&joined(path, &below), &item);
                if item.is_directory() {
                    let entries = Listing::new(&top.below(&below), &item, false);
                    open.push((below, entries));
                }
            }
            ended => {
                result = result.and(ended.map(drop));
                open.pop();
            }
        }
    }
    result
}

impl Job {
    /// Removes the source of a move: a file if it is still the version that was copied and is proven to have no writer, a
    /// directory if it is empty.
    pub(super) fn remove_source(&self) -> Result<(), PathError> {
        let (Side::Local(path), true) = (&self.from, self.moves) else { return Ok(()) };
        if self.item.is_directory() {
            return std::fs::remove_dir(path).at(path);
        }
        let look = |path: &Path| path.symlink_metadata().map(|it| local::plain(&it)).at(path);
        let changed = || self.from.says("changed after it was copied; not removed");
        if !local::is_unchanged(&self.item, &look(path)?) {
            return Err(changed());
        }
        let writers = |path: &Path| match self.item.is_file() {
            true if self.had_writer => Writers::Some,
            true => std::fs::File::open(path)
                .map_or(Writers::Unknown("it cannot be opened again"), |it| local::writers(&it)),
            false => Writers::None,
        };
        match writers(path) {
            Writers::None => {}
            Writers::Some => {
                return Err(self.from.says("a program has it open for writing; copied, but not removed"));
            }
            Writers::Unknown(why) => {
                let text = format!("copied, but not removed: {why}; remove it once no program writes to it");
                return Err(self.from.says(&text));
            }
        }
        // Another file may take the name at any time, so the last check is made under a name that nobody else uses.
        let aside = self.from.beside(&temporary_name(self.from.name(), "moved"));
        std::fs::rename(path, aside.path()).at(path)?;
        // Before the times, or a writer could come and go between the two.
        let is_closed = writers(aside.path()) == Writers::None;
        let mut taken = look(aside.path())?;
        taken.attr.ctime_ns = self.item.attr.ctime_ns;
        if is_closed && local::is_unchanged(&self.item, &taken) {
            return std::fs::remove_file(aside.path()).at(aside.path());
        }
        Err(match Replacement::lasting(aside.path()).publish(path, false) {
            Ok(()) => changed(),
            Err(_) => {
                self.from.says(&format!("changed after it was copied; kept as {}", exit::name(aside.path())))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_removes_only_the_version_that_it_has_copied() {
        let dir = tempfile::tempdir().unwrap();
        let job = |path: &Path| {
            let item = local::item(path, false, false).unwrap().unwrap();
            Job { moves: true, ..Job::new(Side::Local(path.into()), item, Side::Local("to".into())) }
        };
        let path = dir.path().join("f");
        std::fs::write(&path, "copied").unwrap();
        let outdated = job(&path);
        std::fs::write(&path, "not copied").unwrap();
        assert!(outdated.remove_source().is_err() && job(dir.path()).remove_source().is_err());
        let writer = std::fs::File::options().append(true).open(&path).unwrap();
        assert!(job(&path).remove_source().is_err());
        drop(writer);
        assert_eq!(std::fs::read(&path).unwrap(), b"not copied");
        job(&path).remove_source().and_then(|()| job(dir.path()).remove_source()).unwrap();
        assert!(!dir.path().exists());
    }
}
