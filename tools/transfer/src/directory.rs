//! Copies one directory: merges the listings of both sides into jobs, a page at a time.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use cairn_cli::path_error::PathError;
use cairn_engine::ErrorCode;
use cairn_engine::filesystem::rights::{OWNER_ONLY, Rights};
use cairn_proto::path::check_name;
use futures::FutureExt;

use super::attempts::{Attempts, uninterrupted};
use super::case_folding::NewNames;
use super::compare::{Action, lets_more_in};
use super::copier::Running;
use super::layers::{Layer, Listings, Namesakes, Stack, broken_off};
use super::listing::{PAGE, joined};
use super::removal::Postponed;
use super::{Copier, Item, Job, Listing, Mode, Options, Side, draft};

/// The state of a directory that is being copied.
#[derive(Default)]
struct Visit {
    running: Running,
    /// The names of the drafts in the target.
    drafts: Vec<Vec<u8>>,
    /// Entries of the target may be created, replaced or removed.
    is_touched: bool,
    /// The listings alone show that.
    has_new_entries: bool,
}

impl Copier {
    /// Copies a directory. Returns whether it may have files that the source lacks.
    pub(super) async fn fill(self: &Arc<Self>, mut job: Job) -> Result<bool, PathError> {
        let (options, failures) = (&self.options, self.client.report.failures());
        self.adapt(&job.from, &job.to, &mut job.item).await;
        let mut attempts = Attempts::new(&[&job.from, &job.to]);
        let wanted = loop {
            match self.enter(&mut job).boxed().await {
                Err(error) if attempts.allow(&error, false).await => self.refresh(&mut job).await?,
                entered => break entered?,
            }
        };
        let (Job { to, item, old, .. }, mut visit) = (&job, Visit::default());
        let merged = self.merge(&job, wanted, &mut visit).boxed().await;
        let has_others = self.join(&mut visit.running).await;
        merged?;
        let keeps = self.keeps_attrs_of(&job);
        let action =
            if keeps { options.action(item, old.as_ref(), None, self.client.cred()) } else { Action::Keep };
        if let (Action::SetAttrs, Some(old)) = (action, old) {
            // A new time goes without saying if entries come or go.
            let mut timeless = item.clone();
            timeless.attr.mtime_ns = old.attr.mtime_ns;
            if !visit.has_new_entries
                || options.action(&timeless, Some(old), None, self.client.cred()) != Action::Keep
            {
                self.print(action, &job);
                self.progress.adjusted();
            }
        }
        if !options.dry_run {
            self.sweep(&job, &visit.drafts, self.client.report.failures() == failures).boxed().await;
        }
        if has_others && old.as_ref().is_some_and(|old| self.stays_closed(item, old)) {
            let why = "its mode is not restored, nor its owner and access control list: that would open files that \
                       were created since the snapshot; use chmod, chown and setfacl, or --delete";
            return Err(to.fails(ErrorCode::NotPermitted.because(why)));
        }
        if options.dry_run {
            return Ok(has_others);
        }
        if keeps && (visit.is_touched || action != Action::Keep) {
            uninterrupted(&[to], || self.set_attrs(to, item, None).boxed()).await?;
        }
        job.remove_source().map(|()| has_others)
    }

    /// Whether the copy of a directory gets its attributes. To rsync, FROM itself is copied only if a list has it.
    fn keeps_attrs_of(&self, directory: &Job) -> bool {
        let Options { keeps, dialect, only, .. } = &self.options;
        let is_unlisted = directory.is_named() && only.as_ref().is_some_and(|only| !only.has_top());
        *keeps && !(dialect.is_rsync() && is_unlisted)
    }

    /// Begins to list the source, and makes the target ready for its entries.
    async fn enter(&self, job: &mut Job) -> Result<Listings, PathError> {
        let options = &self.options;
        self.note_visit(job).await;
        // If the source cannot be listed, the target stays as it is.
        let listing = Listing::new(&job.from, &job.item, options.keeps).for_reading().only(self.chosen(job));
        let mut wanted = Listings::new(&job.origin, listing);
        job.others.iter().for_each(|other| wanted.add(other, &job.path));
        self.read_pages(&mut wanted).await?;

        job.look_up().await?;
        if job.old.as_ref().is_none_or(|old| !old.is_directory()) {
            self.make_room(job).await?;
            job.old = if options.dry_run { None } else { self.make_directory(job).await? };
            self.has_made_directory.store(true, Relaxed);
            self.print(Action::Copy, job);
            self.note_bucket_settings(job).await;
        }
        if let Some(old) = job.old.as_ref().filter(|_| self.keeps_attrs_of(job) && !options.dry_run) {
            if !options.has_rights_of(&job.item, old, self.client.cred()) {
                self.give_interim_rights(job, old).await;
            }
            self.protect(&job.to, &old.attr, job.item.policy, false).await?;
        }
        Ok(wanted)
    }

    /// Reads the next pages of the sources.
    async fn read_pages(&self, wanted: &mut Listings) -> Result<(), PathError> {
        wanted.fill().await.inspect_err(|error| {
            if !error.is_gone() && !matches!(error, PathError::Changed(..)) {
                self.note_unread();
            }
        })
    }

    /// Says so if the source is a bucket with settings. They are the gateways' own state, which no copy gets.
    async fn note_bucket_settings(&self, job: &Job) {
        if let Side::Cluster(client, path) = &job.from
            && self.options.keeps
            && job.is_named()
            && let Ok(names) = client.files.list_xattrs(path).await
            && names.iter().any(|name| name.as_encoded_bytes().starts_with(b"trusted.cairn.s3."))
        {
            let what =
                "bucket settings (policy, CORS, lifecycle rules, tags) are not copied; set them through S3";
            self.client.report.note(job.from.says(what));
        }
    }

    /// Returns the only names that are looked at in a directory; `None`: all.
    fn chosen(&self, directory: &Job) -> Option<Vec<Vec<u8>>> {
        let Options { only, excluded, .. } = &self.options;
        let listed = only.as_ref().and_then(|only| only.names_in(&directory.path, excluded));
        listed.or_else(|| directory.item.is_outside(directory.origin.device).then(Vec::new))
    }

    /// Whether the rights of `item` must wait, because files that were created since a snapshot may rely on those of `old`.
    fn stays_closed(&self, item: &Item, old: &Item) -> bool {
        let rights = item.rights.for_owner(item.rights.owner_for(self.client.cred(), old.rights.owner), true);
        self.options.mode == Mode::Restore && lets_more_in(&rights, &old.rights)
    }

    /// Makes a directory writable for its owner, and as private as the files that are copied into it may need it to be.
    async fn give_interim_rights(&self, Job { to, item, .. }: &Job, old: &Item) {
        let mut rights = self.options.rights_over(item, &old.rights);
        rights.mode |= OWNER_ONLY;
        if self.stays_closed(item, old) {
            let mode = old.attr.mode & (rights.mode_without_list() | !0o077) | OWNER_ONLY;
            rights = Rights { mode, ..old.rights.clone() };
        }
        // Any other failure comes again when the directory is complete, and is reported then.
        let _ = uninterrupted(&[to], || to.give(&rights, old, old.attr.mtime_ns).boxed()).await;
    }

    /// Creates the directory of a job. Returns the one that somebody else has created meanwhile, such as a copy that was
    /// interrupted just now.
    async fn make_directory(&self, job: &Job) -> Result<Option<Item>, PathError> {
        let Job { to, item, .. } = job;
        // Its entries must be created before it may become read-only, and they may rely on it to keep users out.
        let others = if self.keeps_attrs_of(job) { 0 } else { job.mode_of_copy().await? };
        match to.make_directory(OWNER_ONLY | others).await {
            Ok(made) => {
                let asked = self.options.policy;
                let policy = asked.or(item.policy.filter(|_| self.options.keeps));
                self.protect(to, &made, policy, asked.is_some()).await.map(|()| None)
            }
            Err(error) => to.item(false, true).await?.filter(Item::is_directory).map(Some).ok_or(error),
        }
    }

    /// Starts the jobs for all entries.
    async fn merge(
        self: &Arc<Self>,
        directory: &Job,
        mut wanted: Listings,
        visit: &mut Visit,
    ) -> Result<(), PathError> {
        let Job { from, to, old, .. } = directory;
        let mut present = match old {
            None => Listing::empty(to),
            // A plain copy looks up each name instead: its target may be much larger, or not readable.
            Some(_) if self.options.mode == Mode::Copy => {
                visit.drafts = draft::names_in(to, b".").await.unwrap_or_default();
                Listing::empty(to)
            }
            Some(old) => Listing::new(to, old, true).only(self.chosen(directory)),
        };
        let (mut jobs, mut removals) = (Vec::new(), Vec::new());
        let mut new_names = NewNames::default();
        loop {
            self.read_pages(&mut wanted).await.map_err(|error| broken_off(from, error))?;
            present.fill().await?;
            let Some(entries) = wanted.next_with(&mut present) else { break };
            match self.plan(directory, entries, visit).await? {
                Some(job) if job.action == Action::Remove && self.options.deletes_last => removals.push(job),
                Some(job) if self.options.mode == Mode::Sync && !self.options.dry_run => {
                    jobs.extend(new_names.admit(job))
                }
                job => jobs.extend(job),
            }
            if jobs.len() == PAGE {
                self.start_page(directory, std::mem::take(&mut jobs), visit).await;
            }
        }
        for name in wanted.into_missing() {
            self.client.report.failed(from.below(&name).fails(ErrorCode::NotFound));
        }
        drop(present);

        // Where the target ignores case, a later removal of the old spelling would take the new copy with it.
        if new_names.has_waiting() {
            jobs.append(&mut removals);
        }
        self.start_page(directory, jobs, visit).await;
        if !removals.is_empty() {
            visit.has_new_entries = true;
            self.postponed.lock().push(Postponed { to: to.clone(), item: directory.item.clone(), removals });
        }

        // The names that the target may take for others.
        while new_names.has_waiting() {
            self.join(&mut visit.running).await;
            let released = new_names.release(to.path()).boxed().await?;
            let jobs = Vec::from_iter(released.into_iter().filter_map(|job| self.client.report.ok(job)));
            self.start_page(directory, jobs, visit).await;
        }
        Ok(())
    }

    async fn start_page(self: &Arc<Self>, directory: &Job, jobs: Vec<Job>, visit: &mut Visit) {
        visit.has_new_entries |= jobs.iter().any(|job| matches!(job.action, Action::Copy | Action::Remove));
        let touches =
            visit.has_new_entries || !visit.drafts.is_empty() || !jobs.iter().all(Job::is_directory);
        if touches
            && !std::mem::replace(&mut visit.is_touched, true)
            && let Some(old) =
                directory.old.as_ref().filter(|_| self.keeps_attrs_of(directory) && !self.options.dry_run)
            && old.attr.mode & OWNER_ONLY != OWNER_ONLY
        {
            self.give_interim_rights(directory, old).await;
        }
        self.start(jobs, &mut visit.running).await;
    }

    /// Returns the job for what both sides have under one name, if there is anything to do.
    async fn plan(
        &self,
        directory: &Job,
        Namesakes { mut layers, mut old }: Namesakes,
        visit: &mut Visit,
    ) -> Result<Option<Job>, PathError> {
        let (Job { from, to, path, .. }, options, report) = (directory, &self.options, &self.client.report);
        layers.retain(|it| !it.item.is_draft());
        visit.drafts.extend(old.take_if(|old| old.is_draft()).map(|old| old.name));
        let any = layers.first().map(|it| &it.item).or(old.as_ref());
        let Some(name) = any.map(|it| it.name.clone()) else { return Ok(None) };
        // Any user may have stored a name that would lead out of the target.
        if report.ok(check_name(&name).map_err(|it| from.fails(it))).is_none()
            || directory.reserves(&name).await?
        {
            return Ok(None);
        }
        if to.reserves(&name).await? {
            if options.mode == Mode::Copy {
                report.failed(
                    to.below(&name).says(
                        "the cluster keeps this directory for itself; left out, because it was not named",
                    ),
                );
            }
            return Ok(None);
        }
        let path = joined(path, &name);
        if !self.are_examined(&layers, old.as_ref(), &path, to) {
            return Ok(None);
        }

        let leads_to_listed = options.only.as_ref().is_some_and(|only| only.leads_through(&path));
        let is_included = |item: &Item| {
            options.dialect.is_rsync() && leads_to_listed && item.is_directory()
                || !options.excluded.has(&path, item.is_directory())
        };
        let deletes = options.delete
            && !directory.old.as_ref().is_some_and(|old| old.is_outside(options.target_device));
        layers.retain(|it| is_included(&it.item));
        let stack = Stack::of(layers, &path);
        if old.as_ref().is_some_and(Item::is_directory)
            && stack.as_ref().is_some_and(|it| self.has_visited(&path, it))
        {
            return Ok(None);
        }

        let (item, origin, mut others) = match stack {
            Some(Stack { top, others }) => (Some(top.item), top.origin, others),
            None => (None, directory.origin.clone(), Vec::new()),
        };
        let (action, item, old) = match (item, old) {
            (Some(item), _) if !item.is_directory() && leads_to_listed => {
                report.failed(
                    from.below(&name).says("not a directory; the listed paths below it are left out"),
                );
                return Ok(None);
            }
            // It has no content that could be lost, and would make every run fail.
            (Some(item), _) if item.is_special() && options.mode == Mode::Sync => {
                let what = "pipes, sockets and devices are left out; further paths are not listed";
                if self.said.lock().insert(what.into()) {
                    report.note(from.below(&name).says(what));
                }
                return Ok(None);
            }
            (Some(_), Some(old)) if !is_included(&old) && !options.dialect.is_rsync() => {
                let kind = if old.is_directory() { "directory" } else { "file" };
                report
                    .failed(to.below(&name).says(&format!("an excluded {kind} has the name; not replaced")));
                return Ok(None);
            }
            (Some(item), old) if options.spares(&item, old.as_ref()) => (Action::Keep, item, old),
            (Some(mut item), old) => {
                self.adapt(&origin.source(&path), to, &mut item).await;
                (options.action(&item, old.as_ref(), None, self.client.cred()), item, old)
            }
            (None, Some(old)) if is_included(&old) && deletes && !self.progress.is_revisiting() => {
                others.extend(directory.merged_directories().cloned());
                (Action::Remove, old, None)
            }
            (None, old) => {
                visit.running.has_others |= old.is_some();
                return Ok(None);
            }
        };
        // Contents and hard links are compared by the job.
        let is_linked = old.iter().chain([&item]).any(|it| it.attr.nlink > 1);
        if action == Action::Keep && !item.is_directory() && !options.checksum && !is_linked {
            self.progress.unchanged(item.attr.size);
            return Ok(None);
        }
        let looks_up = directory.old.is_some()
            && (options.mode == Mode::Copy || options.update && action != Action::Keep);
        let (parent, moves) = (Some(directory.item.id()), directory.moves);
        let job = Job::of(Stack { top: Layer { origin, item }, others }, path);
        Ok(Some(Job { old, looks_up, action, parent, moves, ..job }))
    }

    /// Whether all that is at `path` in the sources and in the directory `to` could be examined. Reports it otherwise.
    fn are_examined(&self, layers: &[Layer], old: Option<&Item>, path: &[u8], to: &Side) -> bool {
        let of_source =
            layers.iter().find_map(|it| it.item.failure.as_ref().map(|why| it.origin.source(path).says(why)));
        let of_target = old.and_then(|old| old.failure.as_ref().map(|why| to.below(&old.name).says(why)));
        let is_of_source = of_source.is_some();
        let Some(error) = of_source.or(of_target) else { return true };

        if !self.options.excluded.has(path, true) {
            self.client.report.failed(error);
            if is_of_source {
                self.note_unread();
            }
        }
        false
    }

    /// Removes the abandoned ones of the drafts that the target had. `is_complete`: all its files were copied.
    async fn sweep(&self, Job { from, to, path, .. }: &Job, drafts: &[Vec<u8>], is_complete: bool) {
        for name in drafts {
            let is_superseded = match draft::target_of(name) {
                Some(target) if is_complete && !self.options.excluded.has(&joined(path, target), false) => {
                    self.options.delete || matches!(from.below(target).item(false, false).await, Ok(Some(_)))
                }
                _ => false,
            };
            draft::sweep(&to.below(name), is_superseded).await;
        }
    }
}

impl Job {
    /// Returns the directories of further sources whose entries go into this one.
    fn merged_directories(&self) -> impl Iterator<Item = &Layer> {
        self.others.iter().filter(|it| !it.origin.is_entry_of(&self.path))
    }

    /// Whether `name` in this directory is reserved in one of the sources.
    async fn reserves(&self, name: &[u8]) -> Result<bool, PathError> {
        let merged = Vec::from_iter(self.merged_directories().map(|it| it.origin.source(&self.path)));
        for side in &merged {
            if side.reserves(name).await? {
                return Ok(true);
            }
        }
        self.from.reserves(name).await
    }
}
