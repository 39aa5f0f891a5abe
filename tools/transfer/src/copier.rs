//! Goes through the trees of a copy: many directories at a time, each complete before it gets its attributes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::exit;
use cairn_cli::path_error::PathError;
use cairn_cli::signals::Signals;
use cairn_engine::filesystem::rights::{OWNER_ONLY, Rights};
use cairn_engine::{ErrorCode, Protection, fs};
use cairn_proto::path::{by_inode, check_name};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;

use super::compare::{Action, lets_more_in};
use super::file::{ROOM_MIB, is_partial_name, partial_name};
use super::job::joined;
use super::progress::Progress;
use super::{Item, Job, Mode, Options, Side};

/// Time limit for removing temporary files after a signal, even if there are many or the cluster is silent.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of directories in flight.
const DIRECTORIES: usize = 64;

/// The first copy of a file with several names, and its id if it was there before.
type FirstName = Arc<OnceCell<(Side, Option<(u64, u64)>)>>;

/// One run of a command that copies.
pub struct Copier {
    /// The connection of the target, or else of the source. It reports failures.
    pub(super) client: Client,
    pub(super) options: Options,
    /// What was done so far.
    pub progress: Progress,
    /// By the id of the source.
    pub(super) links: Mutex<HashMap<(u64, u64), FirstName>>,
    /// For each file with several names that the target keeps, the id of its source.
    pub(super) kept: Mutex<HashMap<(u64, u64), (u64, u64)>>,
    /// One permit for each MiB that files in flight hold in memory.
    pub(super) room: Semaphore,
    jobs: u16,
    files: Arc<Semaphore>,
    directories: Arc<Semaphore>,
    default_replication: OnceCell<u32>,
    /// What was reported as left out.
    said: Mutex<HashSet<String>>,
}

impl Copier {
    /// Nothing was done yet.
    pub fn new(client: &Client, verb: &'static str, options: Options) -> Arc<Copier> {
        // With one job, changes are printed in order.
        let jobs = if options.dry_run && !options.checksum { 1 } else { options.jobs };
        Arc::new(Copier {
            client: client.clone(),
            progress: Progress::start(verb, options.quiet || options.dry_run),
            options,
            links: Mutex::default(),
            kept: Mutex::default(),
            room: Semaphore::new(ROOM_MIB),
            jobs,
            files: Arc::new(Semaphore::new(jobs.into())),
            directories: Arc::new(Semaphore::new(usize::from(jobs - 1).min(DIRECTORIES))),
            default_replication: OnceCell::new(),
            said: Mutex::default(),
        })
    }

    /// Does the jobs, and reports their failures. `in_turn`: one after the other, because their targets may meet.
    pub async fn run(self: &Arc<Self>, jobs: Vec<Job>, in_turn: bool) {
        if self.progress.bar().is_some() {
            let (copier, sources) = (self.clone(), Vec::from_iter(jobs.iter().map(|job| job.from.clone())));
            tokio::spawn(async move {
                let mut bytes = 0;
                for source in sources {
                    bytes += source.bytes().await;
                }
                copier.progress.expect(bytes);
            });
        }
        let groups = if in_turn { jobs.into_iter().map(|job| vec![job]).collect() } else { vec![jobs] };
        self.attended(async {
            for group in groups {
                self.all(group).await;
            }
        })
        .await
    }

    /// Does `work` below the progress line. A signal ends the program, once the temporary files are removed.
    pub(super) async fn attended(&self, work: impl Future<Output = ()>) {
        let Some(mut signals) = self.client.report.ok(Signals::listen()) else { return };
        self.client.report.attach(self.progress.bar());
        let ended = tokio::select! {
            () = work => None,
            code = signals.recv() => Some(code),
        };
        self.client.report.attach(None);
        self.progress.finish();
        let cleaned = async {
            // A job that is dropped starts to remove its file before it returns its permit.
            drop(self.files.acquire_many(self.jobs.into()).await);
            self.client.files.wait_for_dropped().await;
        };
        tokio::select! {
            () = cleaned => if ended.is_none() { return },
            () = tokio::time::sleep(CLEANUP_TIMEOUT), if ended.is_some() => {}
            () = signals.insisted() => {}
        }
        std::process::exit(ended.unwrap_or(exit::INTERRUPTED).into())
    }

    /// Does jobs at once, files first. Returns whether their directories may have files that the source lacks.
    pub async fn all(self: &Arc<Self>, jobs: Vec<Job>) -> bool {
        let (directories, files): (Vec<_>, Vec<_>) = jobs.into_iter().partition(Job::is_directory);
        let (mut running, mut has_others) = (JoinSet::new(), false);
        for job in files {
            // The semaphore is never closed.
            let (copier, permit) = (self.clone(), self.files.clone().acquire_owned().await);
            running.spawn(async move {
                let _permit = permit;
                copier.reported(copier.change(job).await).await.is_none()
            });
            while let Some(done) = running.try_join_next() {
                has_others |= self.client.report.ok(done).unwrap_or(true);
            }
        }
        for job in directories {
            if self.jobs == 1 {
                has_others |= self.join(&mut running).await;
            }
            match self.directories.clone().try_acquire_owned() {
                Ok(permit) => drop(running.spawn(self.clone().directory(job).inspect(move |_| drop(permit)))),
                // The directories above may hold all permits. A task of its own, because a tree may be deeper than a stack.
                Err(_) => {
                    has_others |= self.join(&mut JoinSet::from_iter([self.clone().directory(job)])).await
                }
            }
        }
        self.join(&mut running).await || has_others
    }

    async fn join(&self, running: &mut JoinSet<bool>) -> bool {
        let mut has_others = false;
        while let Some(done) = running.join_next().await {
            has_others |= self.client.report.ok(done).unwrap_or(true);
        }
        has_others
    }

    /// Reports a failure, with the next step.
    pub(super) async fn reported<T>(&self, result: Result<T, PathError>) -> Option<T> {
        let error = match result {
            Ok(done) => return Some(done),
            Err(error) => error,
        };
        let has_force = self.progress.verb == "put" && !self.options.overwrite;
        self.client.report.failed(self.client.explained(error, !has_force).await);
        None
    }

    /// Copies a directory. Returns whether it may have files that the source lacks.
    fn directory(self: Arc<Self>, job: Job) -> BoxFuture<'static, bool> {
        async move { self.reported(self.fill(job).await).await.unwrap_or(true) }.boxed()
    }

    async fn fill(self: &Arc<Self>, mut job: Job) -> Result<bool, PathError> {
        let (options, cred) = (&self.options, self.client.cred());
        // If the source cannot be listed, nothing is removed from the target.
        let mut wanted = job.from.list(&job.item, options.keeps).await?;
        // A backup in another cluster is often coded. Only a policy that somebody has chosen overrides that.
        if let (Mode::Sync, Side::Cluster(source, _)) = (options.mode, &job.from)
            && !job.from.shares_cluster(&job.to)
        {
            let usual = self.usual_policy(source).await;
            for item in wanted.iter_mut().chain([&mut job.item]) {
                item.policy.take_if(|policy| [Protection::Default, usual].contains(policy));
            }
        }
        job.look_up().await?;
        if job.old.as_ref().is_none_or(|old| !old.is_directory()) {
            self.make_room(&job).await?;
            self.print(Action::Copy, &job);
            job.old = if options.dry_run { None } else { self.make_directory(&job).await? };
        }
        let (jobs, mut has_others) = self.plan(&job, wanted).await?;
        if !options.keeps || options.dry_run {
            return Ok(self.all(jobs).await);
        }
        let (Job { to, item, old, .. }, mut is_closed) = (&job, false);
        let is_changed =
            jobs.iter().any(|job| job.old.is_none() || job.action == Action::Remove || !job.is_directory());
        if let Some(old) = old {
            // The files that are copied into it may rely on its rights to stay private.
            let mut rights =
                Rights { mode: item.rights.mode | OWNER_ONLY, ..options.rights_over(item, &old.rights) };
            // So may those that were created in it since a snapshot.
            is_closed = options.mode == Mode::Restore
                && lets_more_in(
                    &rights.for_owner(rights.owner_for(cred, old.rights.owner), true),
                    &old.rights,
                );
            if is_closed {
                let mode = old.attr.mode & (rights.mode_without_list() | !0o077) | OWNER_ONLY;
                rights = Rights { mode, ..old.rights.clone() };
            }
            if !options.has_rights_of(item, old, cred)
                || is_changed && old.attr.mode & OWNER_ONLY != OWNER_ONLY
            {
                // A failure comes again when the directory is complete, and is reported then.
                let _ = to.give(&rights, old, old.attr.mtime_ns).await;
            }
            self.protect(to, &old.attr, item.policy, false).await?;
        }
        let is_untouched = jobs.is_empty() && options.action(item, old.as_ref(), None, cred) == Action::Keep;
        has_others |= self.all(jobs).await;
        if is_closed && has_others {
            let why = "its mode is not restored, nor its owner and access control list: that would open files that \
                       were created since the snapshot; use chmod, chown and setfacl, or --delete";
            return Err(to.fails(ErrorCode::NotPermitted.because(why)));
        }
        if !is_untouched {
            self.set_attrs(to, item).await?;
        }
        Ok(has_others)
    }

    /// Creates the directory of a job. Returns the one that somebody else has created meanwhile, such as a copy that was
    /// interrupted just now.
    async fn make_directory(&self, Job { to, item, .. }: &Job) -> Result<Option<Item>, PathError> {
        // Its entries must be created before it may become read-only, and they may rely on it to keep users out.
        let others =
            if self.options.keeps { 0 } else { item.rights.mode_without_list() & !self.client.files.umask() };
        match to.make_directory(OWNER_ONLY | others).await {
            Ok(made) => {
                let asked = self.options.directory_policy;
                let policy = asked.or(item.policy.filter(|_| self.options.keeps));
                self.protect(to, &made, policy, asked.is_some()).await.map(|()| None)
            }
            Err(error) => to.item(false, true).await?.filter(Item::is_directory).map(Some).ok_or(error),
        }
    }

    /// Returns the jobs for the entries `wanted` of a directory, and whether its target keeps others.
    async fn plan(&self, directory: &Job, wanted: Vec<Item>) -> Result<(Vec<Job>, bool), PathError> {
        let (Job { from, to, path, .. }, options) = (directory, &self.options);
        let continued: HashSet<Vec<u8>> =
            wanted.iter().filter_map(|item| partial_name(&item.name, item)).collect();
        let mut names: BTreeMap<Vec<u8>, [Option<Item>; 2]> =
            wanted.into_iter().map(|item| (item.name.clone(), [Some(item), None])).collect();
        // A plain copy looks up each name instead: its target may be much larger, or not readable.
        let looks_up = directory.old.is_some() && options.mode == Mode::Copy;
        if let Some(old) = directory.old.as_ref().filter(|_| !looks_up) {
            for item in to.list(old, true).await? {
                let entry = names.entry(item.name.clone()).or_default();
                entry[1] = Some(item);
            }
        }
        let (mut jobs, mut has_others) = (Vec::new(), false);
        for (name, [item, old]) in names {
            // Any user may have stored a name that would lead out of the target.
            let is_name = self.client.report.ok(check_name(&name).map_err(|it| from.fails(it))).is_some();
            if !is_name || from.reserves(&name).await? {
                continue;
            }
            let (path, target) = (joined(path, &name), to.below(&name));
            if to.reserves(&name).await? {
                if options.mode == Mode::Copy {
                    let why =
                        "the cluster keeps this directory for itself; left out, because it was not named";
                    self.client.report.failed(target.says(why));
                }
                continue;
            }
            let is_included = |item: &Item| !options.excluded.has(&path, item.is_directory());
            let (action, item, old) = match (item.filter(is_included), old) {
                // It has no content that could be lost, and would make every run fail.
                (Some(item), _) if item.is_special() && options.mode == Mode::Sync => {
                    let what = "pipes, sockets and devices are left out; further paths are not listed";
                    if self.said.lock().insert(what.into()) {
                        self.client.report.note(from.below(&name).says(what));
                    }
                    continue;
                }
                (Some(_), Some(old)) if !is_included(&old) => {
                    let why = "an excluded directory has the name; not replaced";
                    self.client.report.failed(target.says(why));
                    continue;
                }
                (Some(item), old) => {
                    (options.action(&item, old.as_ref(), None, self.client.cred()), item, old)
                }
                (None, Some(old)) if is_included(&old) => {
                    // A partial copy is continued, or it is of an old version and of no use.
                    let is_partial = options.mode == Mode::Sync && old.is_file() && is_partial_name(&name);
                    if if is_partial { continued.contains(&name) } else { !options.delete } {
                        has_others = true;
                        continue;
                    }
                    (Action::Remove, old, None)
                }
                (None, _) => continue,
            };
            // Contents and hard links are compared by the job.
            let is_linked = old.iter().chain([&item]).any(|it| it.attr.nlink > 1);
            if action == Action::Keep && !item.is_directory() && !options.checksum && !is_linked {
                self.progress.unchanged(item.attr.size);
                continue;
            }
            jobs.push(Job { from: from.below(&name), to: target, path, item, old, looks_up, action });
        }
        Ok((jobs, has_others))
    }

    /// Gives what is at `to` the rights and the time of `item`, unless it has them.
    pub(super) async fn set_attrs(&self, to: &Side, item: &Item) -> Result<(), PathError> {
        let is = to.item(false, true).await?.filter(|is| is.attr.kind == item.attr.kind);
        let is = is.ok_or_else(|| to.says("it was removed or replaced during the copy"))?;
        if is.attr.mtime_ns != item.attr.mtime_ns
            || !self.options.has_rights_of(item, &is, self.client.cred())
        {
            let rights = self.options.rights_over(item, &is.rights);
            self.attributes_left_out(to, to.give(&rights, &is, item.attr.mtime_ns).await?);
        }
        Ok(())
    }

    /// Returns the policy that files have in the source's cluster if nobody has chosen one.
    async fn usual_policy(&self, source: &Client) -> Protection {
        let ask = || async { source.cluster().fs_stats().await.map_or(0, |stats| stats.default_replication) };
        Protection::Replicas(*self.default_replication.get_or_init(ask).await)
    }

    /// Gives what `is` at `to` a policy. `is_required`: else it is an error, and not only said.
    pub(super) async fn protect(
        &self,
        to: &Side,
        is: &fs::Attr,
        policy: Option<Protection>,
        is_required: bool,
    ) -> Result<(), PathError> {
        let Some(policy) = policy.filter(|policy| *policy != Protection::of(is)) else { return Ok(()) };
        let (client, (replicas, coding)) = (&self.client, policy.numbers());
        let at = by_inode(is.inode);
        let is_kept = match to {
            Side::Local(_) => policy == self.usual_policy(&self.client).await,
            Side::Cluster(..) => match client.cluster().set_policy(client.cred(), at, replicas, coding).await
            {
                Err(error) if is_required => return Err(to.fails(error)),
                set => set.is_ok_and(|is| Protection::of(&is) == policy),
            },
        };
        if !is_kept {
            self.left_out(to, format!("policy {policy}"));
        }
        Ok(())
    }

    pub(super) fn attributes_left_out(&self, to: &Side, names: Vec<Bytes>) {
        for name in names {
            match cairn_proto::acl::is_list(&name) {
                true => self.left_out(to, "access control lists".into()),
                false => self.left_out(to, format!("extended attribute {}", String::from_utf8_lossy(&name))),
            }
        }
    }

    /// Says that the target lacks something, for the first path at which it does.
    pub(super) fn left_out(&self, to: &Side, what: String) {
        let line =
            to.says(&format!("{what} left out: the target cannot keep that; further paths are not listed"));
        if self.said.lock().insert(what) {
            self.client.report.note(line);
        }
    }
}
