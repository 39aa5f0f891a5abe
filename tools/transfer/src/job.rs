//! What a copy does with one name, other than going into a directory.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_cli::path_error::{Change, PathError};
use cairn_cli::{exit, output};
use cairn_engine::ErrorCode;
use cairn_engine::fs::FileKind;
use cairn_engine::version::Mixed;
use cairn_proto::acl::{Scope, Tag};
use cairn_proto::snapshot::is_inside;
use futures::FutureExt;

use super::attempts::Attempts;
use super::compare::{Action, SECOND, is_newer, same_time};
use super::file::Input;
use super::layers::{Layer, Origin, Stack};
use super::source::Source;
use super::{Copier, Item, Listing, MAX_INLINE_FILE, Mode, Side, content, draft, local};
use crate::tree::leads_to;

/// A name of the target that is to become like one of the source.
pub struct Job {
    pub(super) from: Side,
    pub(super) to: Side,
    /// The path below both trees.
    pub(super) path: Vec<u8>,
    /// What the source has, or what is removed from the target.
    pub(super) item: Item,
    /// The source that `from` is a part of.
    pub(super) origin: Arc<Origin>,
    /// What further sources add to a directory. For a removal, their directories that have lacked the name, too.
    pub(super) others: Vec<Layer>,
    /// What the target has, unless the job still `looks_up` that.
    pub(super) old: Option<Item>,
    pub(super) looks_up: bool,
    pub(super) action: Action,
    /// The id of the source's directory, unless the user has named the source.
    pub(super) parent: Option<(u64, u64)>,
    /// The source is removed once it is copied.
    pub(super) moves: bool,
    /// The source was open for writing when it was read, so its times may not show later changes.
    pub(super) had_writer: bool,
    /// The source has grown during each attempt so far, and this is the last one.
    pub(super) may_grow: bool,
    /// An earlier attempt may have made the copy.
    pub(super) is_in_doubt: bool,
    /// The target is a copy of the source, which a hard link may replace without `overwrite`.
    pub(super) is_own_copy: bool,
}

impl Job {
    /// Returns the job for `item`, which is at `from`, and all below it.
    pub fn new(from: Side, item: Item, to: Side) -> Job {
        let path = if item.is_directory() {
            Vec::new()
        } else {
            to.path().file_name().unwrap_or_default().as_bytes().into()
        };
        let origin = Origin { from: from.clone(), to: to.clone(), path: path.clone(), rank: 0, device: None };
        let top = Layer { origin: Arc::new(origin), item };
        Job { from, to, ..Job::of(Stack { top, others: Vec::new() }, path) }
    }

    /// Returns the jobs for sources that go into one directory: each under its name, or with its entries.
    pub fn merging(sources: Vec<Layer>) -> Vec<Job> {
        let has_top = sources.iter().any(|it| it.origin.path.is_empty());
        let mut by_path: BTreeMap<Vec<u8>, Vec<Layer>> = BTreeMap::new();
        for source in sources {
            let path = if has_top { Vec::new() } else { source.origin.path.clone() };
            by_path.entry(path).or_default().push(source);
        }

        by_path
            .into_iter()
            .filter_map(|(path, layers)| Some(Job::of(Stack::of(layers, &path)?, path)))
            .collect()
    }

    /// Returns the job for what the sources have at `path`.
    pub(super) fn of(Stack { top: Layer { origin, item }, others }: Stack, path: Vec<u8>) -> Job {
        Job {
            from: origin.source(&path),
            to: origin.target(&path),
            path,
            item,
            origin,
            others,
            old: None,
            looks_up: true,
            action: Action::Copy,
            parent: None,
            moves: false,
            had_writer: false,
            may_grow: false,
            is_in_doubt: false,
            is_own_copy: false,
        }
    }

    /// Makes it the job for a part of larger trees, at the relative `path` below them.
    pub fn with_path(self, path: &[u8]) -> Job {
        let origin = Arc::new(Origin { path: path.into(), ..Origin::clone(&self.origin) });
        Job { path: path.into(), origin, ..self }
    }

    pub(super) fn is_named(&self) -> bool {
        self.parent.is_none()
    }

    pub(super) fn is_directory(&self) -> bool {
        self.item.is_directory() && self.action != Action::Remove
    }

    /// Returns the mode with which a copy without `-p` is created. The mask of the source's list stays only if the copy
    /// inherits the same entries: for any others, it could let more users in.
    pub(super) async fn mode_of_copy(&self) -> Result<u32, PathError> {
        let rights = &self.item.rights;
        let is_masked = |(tag, _): &(Tag, u32)| tag.names_somebody() || *tag == Tag::OwningGroup;
        if rights.lists.has(Scope::Access)
            && let Some(parent) = Box::pin(self.to.parent().item(true, false)).await?
            && parent
                .rights
                .lists
                .of(Scope::Default)
                .filter(is_masked)
                .eq(rights.lists.of(Scope::Access).filter(is_masked))
        {
            return Ok(rights.mode & 0o777);
        }
        Ok(rights.mode_without_list())
    }

    pub(super) async fn look_up(&mut self) -> Result<(), PathError> {
        if self.looks_up {
            self.old = self.to.item(false, true).await?;
        }
        Ok(())
    }
}

impl Copier {
    /// Does a job, again if a change or an interruption spoils it.
    pub(super) async fn change(&self, mut job: Job) -> Result<(), PathError> {
        let (mut attempts, mut has_only_grown) = (Attempts::new(&[&job.from, &job.to]), true);
        if job.is_named() {
            self.adapt(&job.from, &job.to, &mut job.item).await;
        }
        let mut result = self.attempt(&mut job).boxed().await;
        while let Err(error) = &result
            && attempts.allow(error, self.options.overwrite).await
        {
            let (id, size) = (job.item.id(), job.item.attr.size);
            result = async {
                self.refresh(&mut job).await?;
                has_only_grown &= job.item.id() == id && job.item.attr.size > size;
                (job.may_grow, job.is_in_doubt) =
                    (has_only_grown && attempts.is_last(), attempts.is_in_doubt);
                self.attempt(&mut job).await
            }
            .boxed()
            .await;
        }
        result.and_then(|()| job.remove_source())
    }

    /// Looks at both sides of a job again: at the source last, which leaves others the least time to replace it.
    pub(super) async fn refresh(&self, job: &mut Job) -> Result<(), PathError> {
        if job.action == Action::Remove {
            return Ok(());
        }
        (job.old, job.looks_up, job.is_own_copy) = (job.to.item(false, true).await?, false, false);
        let follows = job.is_named() && self.options.mode == Mode::Copy;
        job.item = match job.from.item(follows, self.options.keeps).await? {
            Some(item) if item.is_directory() == job.item.is_directory() => item,
            // The removal of a snapshot is a failure of its copy.
            _ if job.from.client().is_some() && is_inside(job.item.attr.inode) => {
                return Err(job.from.fails(ErrorCode::NotFound));
            }
            _ => return Err(job.from.changed(Change::Vanished)),
        };
        self.adapt(&job.from, &job.to, &mut job.item).await;
        Ok(())
    }

    async fn attempt(&self, job: &mut Job) -> Result<(), PathError> {
        if job.action == Action::Remove {
            match self.reappeared(job).boxed().await? {
                None => return self.remove(&job.to, &job.path, &job.item).await.map(drop),
                Some(item) if item.is_directory() || item.is_special() => {
                    return Err(job.from.changed(Change::Modified));
                }
                Some(item) => (job.item, job.action, job.looks_up) = (item, Action::Copy, true),
            }
            self.adapt(&job.from, &job.to, &mut job.item).await;
        }
        job.look_up().await?;
        if self.options.spares(&job.item, job.old.as_ref()) {
            self.progress.unchanged(job.item.attr.size);
            return Ok(());
        }
        // A move has removed the file's other names by now.
        let is_linked =
            job.item.attr.nlink > 1 || job.moves && self.links.lock().contains_key(&job.item.id());
        if self.options.keeps && self.options.dialect.copies_hard_links() && is_linked {
            self.copy_linked(job).boxed().await
        } else {
            self.copy(job).await.map(drop)
        }
    }

    /// Of the names of one file, the first is copied, and the others become links to it.
    async fn copy_linked(&self, job: &mut Job) -> Result<(), PathError> {
        let (cell, mut is_first) = (self.links.lock().entry(job.item.id()).or_default().clone(), false);
        let old = job.old.as_ref().map(Item::id);
        let copied = cell.get_or_try_init(|| async {
            is_first = true;
            self.copy(job).await.map(|action| (job.to.clone(), old.filter(|_| action != Action::Copy)))
        });
        let (first, kept) = copied.await?;
        if is_first {
            return Ok(());
        }
        if old.is_some() && old == *kept {
            self.progress.unchanged(job.item.attr.size);
            return Ok(());
        }
        if kept.is_some() && !self.has_content_of(job, first).await? {
            return self.copy(job).await.map(drop);
        }
        // An earlier run may have copied this name, and not the first one.
        job.is_own_copy = !self.options.overwrite && self.compare(job).await? == Some(true);
        self.replace(job, Some(first)).await
    }

    /// Whether the name `first`, which was not copied, has the content of a job's source. Size and time suffice to leave a
    /// file alone, but not to put it in the place of another one.
    async fn has_content_of(&self, job: &Job, first: &Side) -> Result<bool, PathError> {
        if self.options.mode != Mode::Sync || self.options.checksum || !job.item.is_file() {
            return Ok(true);
        }
        let Some(kept) = first.item(false, false).await?.filter(Item::is_file) else { return Ok(false) };
        self.are_equal(job, first, &kept).await
    }

    /// Compares the content of a job's source with that of `file`, which is at `side`.
    async fn are_equal(&self, job: &Job, side: &Side, file: &Item) -> Result<bool, PathError> {
        let _room = self.room_for(file).await;
        let (source, other) =
            (Source::open(&job.from, &job.item, false).await?, Source::open(side, file, false).await?);
        let is_equal =
            content::are_equal(self.throttle.apply(source.content(0, false)), other.content(0, false))
                .await?;
        Ok(is_equal && !source.is_mixed && !source.has_grown() && !other.has_grown())
    }

    /// Returns whether the target of a job has the content of its source, where size and time do not decide that.
    async fn compare(&self, job: &Job) -> Result<Option<bool>, PathError> {
        let (Job { from, to, item, old: Some(old), .. }, options) = (job, &self.options) else {
            return Ok(None);
        };
        let resumes = options.mode == Mode::Copy && (options.resume || job.is_in_doubt);
        if !item.is_file() || !old.is_file() || old.attr.size != item.attr.size {
            return Ok(resumes.then(|| !item.link.is_empty() && item.link == old.link));
        }
        if options.resume && options.keeps && item.attr.mtime_ns == old.attr.mtime_ns {
            return Ok(Some(true));
        }
        // A copy without -p is newer than its source, and reading it costs less than writing it again.
        let may_be_copy = options.mode == Mode::Sync
            && is_newer(old, item)
            && old.attr.nlink == 1
            && [0, old.attr.uid].contains(&self.client.cred().uid)
            && !from.shares_cluster(to);
        match () {
            () if options.checksum || resumes => self.are_equal(job, to, old).boxed().await.map(Some),
            () if may_be_copy => Ok(self.are_equal(job, to, old).boxed().await.ok()),
            () => Ok(None),
        }
    }

    /// Makes the target of a job like its source, if they differ.
    async fn copy(&self, job: &mut Job) -> Result<Action, PathError> {
        let is_same = self.compare(job).await?;
        let (Job { to, item, old, .. }, options) = (&*job, &self.options);
        let mut action = options.action(item, old.as_ref(), is_same, self.client.cred());
        // Of the names of one file in the target, those stay that are one file in the source, too.
        if let Some(old) = old.as_ref().filter(|old| old.attr.nlink > 1 && options.mode == Mode::Sync)
            && options.dialect.copies_hard_links()
            && action == Action::Keep
            && *self.kept.lock().entry(old.id()).or_insert(item.id()) != item.id()
        {
            action = Action::Copy;
        }
        match (action, old) {
            (Action::Copy, _) => self.replace(job, None).boxed().await?,
            (Action::SetAttrs, Some(old)) => {
                if !options.dry_run {
                    self.set_attrs(to, item, Some(old)).await?;
                    self.protect(to, &old.attr, item.policy, false).await?;
                }
                self.print(action, job);
                self.progress.adjusted();
                self.progress.skipped(item.attr.size);
            }
            _ => self.progress.unchanged(item.attr.size),
        }
        Ok(action)
    }

    /// Waits until memory and descriptors allow one more file to be read.
    async fn room_for(&self, file: &Item) -> Option<tokio::sync::SemaphorePermit<'_>> {
        self.room.acquire_many((file.attr.size.min(MAX_INLINE_FILE as u64) >> 20).max(1) as u32).await.ok()
    }

    /// Puts a copy of the source, or a hard link of its copy `first`, in the place of what the target has.
    async fn replace(&self, job: &mut Job, first: Option<&Side>) -> Result<(), PathError> {
        if job.item.is_special() && self.options.mode != Mode::Restore {
            return Err(job.from.says("not a regular file; left out"));
        }
        let _room = if job.to.client().is_some() { self.room_for(&job.item).await } else { None };
        // Before anything is removed to make room.
        let mut source = None;
        if job.item.is_file() && !self.options.dry_run {
            let source = source.insert(Source::open(&job.from, &job.item, self.options.keeps).await?);
            (job.item, job.had_writer) = (source.item.clone(), source.has_writer);
            if source.is_mixed && self.options.mode != Mode::Restore {
                // Or the next run would skip it, and succeed.
                job.item.attr.mtime_ns = job.item.attr.mtime_ns.saturating_sub(2 * SECOND);
            }
            self.adapt(&job.from, &job.to, &mut job.item).await;
        } else if let Side::Cluster(client, path) = &job.from
            && job.item.is_file()
        {
            client.require_read(path, &(&job.item.attr).into()).await?;
        }
        let old = self.make_room(job).await?;
        match (first, source) {
            _ if self.options.dry_run => {}
            (Some(first), _) if self.link(job, first).boxed().await? => {
                self.progress.skipped(job.item.attr.size)
            }
            (_, Some(source)) => {
                self.file(job, old, Input::File(source.clone())).await?;
                if source.is_mixed {
                    self.client.report.failed_at(job.from.changed(Change::Mixed(Mixed::InSnapshot)));
                }
                // A cluster proves that a file was only appended to. Hadoop's shell has no exit code for a warning.
                match source.has_grown() && job.from.client().is_none() {
                    true if exit::is_like_hadoop() || self.options.dialect.is_rsync() => {
                        self.client.report.note(job.from.changed(Change::Grown))
                    }
                    true => self.client.report.failed_at(job.from.changed(Change::Grown)),
                    false => {}
                }
            }
            (_, None) => self.make_like(job, old.is_some()).boxed().await?,
        }
        self.print(Action::Copy, job);
        self.progress.file_done();
        Ok(())
    }

    /// Makes the target a hard link of `first`. Returns false if it has to be copied instead.
    async fn link(
        &self,
        Job { to, item, old, is_own_copy, .. }: &Job,
        first: &Side,
    ) -> Result<bool, PathError> {
        let replaces = self.options.overwrite || *is_own_copy;
        let place = if replaces { draft::beside(to) } else { to.clone() };
        let mut attempts = Attempts::new(&[to]);
        if let Err(error) = place.make_link(first).await {
            if attempts.was_interrupted(&error) {
                return Err(error);
            }
            self.left_out(to, "hard links".into());
            return Ok(false);
        }
        // The source may have changed since its first name was copied, or another program may have replaced that copy.
        let is_version =
            |it: &Item| it.attr.size == item.attr.size && same_time(it.attr.mtime_ns, item.attr.mtime_ns);
        let linked = place.item(false, false).await?;
        // A rename between two names of one file would leave both.
        if replaces
            && linked
                .as_ref()
                .zip(old.as_ref())
                .is_some_and(|(it, old)| it.id() == old.id() && is_version(it))
        {
            return place.remove(false, false).await.map(|()| true);
        }
        if !linked.as_ref().is_some_and(is_version) {
            self.client.report.note(to.says("copied as a separate file: its other name has another version"));
            return place.remove(false, false).await.map(|()| false);
        }
        if replaces {
            publish(&place, to).await?;
        }
        Ok(true)
    }

    /// Copies a symbolic link or a special file.
    async fn make_like(&self, Job { to, item, .. }: &Job, replaces: bool) -> Result<(), PathError> {
        let place = if replaces { draft::beside(to) } else { to.clone() };
        place.make_like(item).await?;
        if replaces {
            publish(&place, to).await?;
        }
        if self.options.keeps { self.set_attrs(to, item, None).await } else { Ok(()) }
    }

    /// Fails if the source may not take the place of what the target has. Removes that if it is of another kind; else
    /// returns it, to be replaced in one step.
    pub(super) async fn make_room<'a>(&self, job: &'a Job) -> Result<Option<&'a Item>, PathError> {
        let (Job { from, to, item, old: Some(old), .. }, options) = (job, &self.options) else {
            return Ok(None);
        };
        self.has_replaced.store(true, Relaxed);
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
            Mode::Copy if !options.overwrite && !job.is_own_copy => return refused(ErrorCode::Exists, ""),
            Mode::Copy if !old.is_file() && !is_link => return Err(to.says(local::NO_FILE)),
            Mode::Copy => {
                if let (Side::Cluster(client, source), Side::Cluster(_, target)) = (from, to)
                    && (item.id() == old.id() || !item.is_file() && leads_to(client, source, target).await)
                {
                    return refused(ErrorCode::Invalid, &format!("{source} leads to the same file"));
                }
                return Ok(Some(old));
            }
            _ if item.attr.kind == old.attr.kind => return Ok(Some(old)),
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
            Mode::Sync if old.is_directory() && Listing::new(to, old, false).next().await?.is_some() => {
                if !options.delete {
                    return Err(to.says("it is a directory, and no directory in FROM; --delete removes it"));
                }
                let spared = "it is a directory with excluded files or more than --max-delete allows, and no directory in FROM; not replaced";
                return if self.remove(to, &job.path, old).await? { Ok(None) } else { Err(to.says(spared)) };
            }
            _ => {}
        }
        self.print_path(Action::Remove, &job.path, old.is_directory());
        if !options.dry_run {
            self.discard(to, old).boxed().await?;
        }
        Ok(None)
    }

    pub(super) fn print(&self, action: Action, job: &Job) {
        // A plain copy may have several sources, so a path below the tree would not tell which one is meant.
        let path =
            if self.options.mode == Mode::Copy { job.to.path().as_os_str().as_bytes() } else { &job.path };
        self.print_path(action, path, job.item.is_directory());
    }

    pub(super) fn print_path(&self, action: Action, path: &[u8], is_directory: bool) {
        let what: &[u8] = match action {
            _ if !self.options.verbose => return,
            Action::Keep => return,
            Action::Copy => b"copy ",
            Action::SetAttrs => b"attributes ",
            Action::Remove => b"remove ",
        };
        let end: &[u8] = if is_directory { b"/\n" } else { b"\n" };
        let line = [what, &output::name(if path.is_empty() { b"." } else { path }), end].concat();
        // A reader that is gone must not end a copy half way.
        let _ = self.progress.above(|| output::print(&line));
    }
}

/// Renames a draft over `to`, or else removes it.
async fn publish(draft: &Side, to: &Side) -> Result<(), PathError> {
    match to.take(draft).await {
        Err(error) => draft.remove(false, false).await.and(Err(error)),
        taken => taken,
    }
}
