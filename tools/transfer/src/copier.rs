//! Goes through the trees of a copy: many directories at a time, each complete before it gets its attributes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::exit;
use cairn_cli::path_error::{At, Change, PathError};
use cairn_cli::signals::Signals;
use cairn_engine::object_record;
use cairn_engine::{ErrorCode, Policy, Protection, fs};
use cairn_proto::path::by_inode;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;

use super::compare::{ARRIVAL, OF_GATEWAYS, S3_RECORD};
use super::progress::Progress;
use super::removal::Postponed;
use super::revisit::Visited;
use super::throttle::Throttle;
use super::{Item, Job, Mode, Options, Side, local, nfs4_acl};

/// Time limit for removing temporary files after a signal, even if there are many or the cluster is silent.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of directories in flight.
const DIRECTORIES: usize = 64;
/// MiB that the files on their way into a cluster may hold in memory: small files share round trips, large ones this.
const ROOM_MIB: usize = 128;

/// The first copy of a file with several names, and its id if it was there before.
pub(super) type FirstName = Arc<OnceCell<(Side, Option<(u64, u64)>)>>;

/// The jobs of one directory that were started.
#[derive(Default)]
pub(super) struct Running {
    tasks: JoinSet<bool>,
    /// The target may have files that the source lacks.
    pub(super) has_others: bool,
}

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
    pub(super) visited: Mutex<Visited>,
    /// Something that the target had may have been replaced.
    pub(super) has_replaced: AtomicBool,
    /// A directory was missing in the target.
    pub(super) has_made_directory: AtomicBool,
    /// A source, or a directory in one, could not be read.
    pub(super) has_unread: AtomicBool,
    /// See [`Options::deletes_last`].
    pub(super) postponed: Mutex<Vec<Postponed>>,
    /// See [`Options::defers_quota`].
    has_deferred: AtomicBool,
    /// One permit for each MiB that files in flight hold in memory.
    pub(super) room: Semaphore,
    pub(super) throttle: Throttle,
    /// The names that `max_delete` still allows to remove, and those that it has not allowed.
    pub(super) removals_left: AtomicU64,
    pub(super) withheld: AtomicU64,
    /// Held while the files of one directory are started, so that they lie together in their chunks.
    turn: tokio::sync::Mutex<()>,
    jobs: u16,
    files: Arc<Semaphore>,
    directories: Arc<Semaphore>,
    default_replication: OnceCell<u32>,
    /// What was reported as left out.
    pub(super) said: Mutex<HashSet<String>>,
}

impl Copier {
    /// Nothing was done yet.
    pub fn new(client: &Client, verb: &'static str, options: Options) -> Arc<Copier> {
        // With one job, changes are printed in order.
        let jobs = if options.dry_run && !options.checksum { 1 } else { options.jobs };
        Arc::new(Copier {
            client: client.clone(),
            progress: Progress::start(verb, options.quiet || options.dry_run),
            throttle: Throttle::new(options.bytes_per_second),
            removals_left: AtomicU64::new(options.max_delete.unwrap_or(u64::MAX)),
            withheld: AtomicU64::new(0),
            turn: tokio::sync::Mutex::new(()),
            options,
            links: Mutex::default(),
            kept: Mutex::default(),
            visited: Mutex::default(),
            has_replaced: AtomicBool::new(false),
            has_made_directory: AtomicBool::new(false),
            has_unread: AtomicBool::new(false),
            postponed: Mutex::default(),
            has_deferred: AtomicBool::new(false),
            room: Semaphore::new(ROOM_MIB),
            jobs,
            files: Arc::new(Semaphore::new(jobs.into())),
            directories: Arc::new(Semaphore::new(usize::from(jobs - 1).min(DIRECTORIES))),
            default_replication: OnceCell::new(),
            said: Mutex::default(),
        })
    }

    /// Does the jobs, and reports their failures. `in_turn`: one after the other, because their targets may meet.
    pub async fn run(self: &Arc<Self>, mut jobs: Vec<Job>, in_turn: bool) {
        // Moving a symbolic link that was named removes the link, and not what it leads to.
        let mut links = Vec::new();
        for job in jobs.iter_mut().filter(|_| self.options.moves) {
            let path = job.from.path().components().as_path();
            job.moves = !path.is_symlink();
            links.extend((!job.moves).then(|| path.to_owned()));
        }
        if self.progress.bar().is_some()
            && self.options.only.is_none()
            && jobs.iter().all(|job| job.origin.device.is_none())
        {
            let origins =
                jobs.iter().flat_map(|job| job.others.iter().map(|it| &it.origin).chain([&job.origin]));
            let (copier, sources) = (self.clone(), Vec::from_iter(origins.map(|it| it.from.clone())));
            cairn_host::spawn(async move {
                let mut bytes = 0;
                for source in sources {
                    bytes += source.bytes().await;
                }
                copier.progress.expect(bytes);
            });
        }
        let tops = Vec::from_iter(jobs.iter().map(|job| job.path.clone()));
        let groups = if in_turn { jobs.into_iter().map(|job| vec![job]).collect() } else { vec![jobs] };
        self.attended(async {
            for group in groups {
                self.all(group).await;
            }
            self.remove_postponed().boxed().await;
            self.revisit(&tops).await;
            for link in links.iter().filter(|_| self.client.report.failures() == 0) {
                self.client.report.ok(std::fs::remove_file(link).at(link));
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
    pub fn all(self: &Arc<Self>, jobs: Vec<Job>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut running = Running::default();
            self.start(jobs, &mut running).await;
            self.join(&mut running).await
        })
    }

    /// Starts jobs, files first, each as soon as there is room for it.
    pub(super) async fn start(self: &Arc<Self>, jobs: Vec<Job>, running: &mut Running) {
        let (directories, files): (Vec<_>, Vec<_>) = jobs.into_iter().partition(Job::is_directory);
        let turn = if files.is_empty() { None } else { Some(self.turn.lock().await) };
        for job in files {
            // The semaphore is never closed.
            let (copier, permit) = (self.clone(), self.files.clone().acquire_owned().await);
            running.tasks.spawn(async move {
                let _permit = permit;
                copier.reported(copier.change(job).await).await.is_none()
            });
            self.reap(running);
        }
        drop(turn);
        for job in directories {
            if self.jobs == 1 {
                self.join(running).await;
            }
            match self.directories.clone().try_acquire_owned() {
                Ok(permit) => {
                    drop(running.tasks.spawn(self.clone().directory(job).inspect(move |_| drop(permit))))
                }
                // The directories above may hold all permits. A task of its own, because a tree may be deeper than a stack.
                Err(_) => {
                    let tasks = JoinSet::from_iter([self.clone().directory(job)]);
                    running.has_others |= self.join(&mut Running { tasks, has_others: false }).await
                }
            }
            self.reap(running);
        }
    }

    fn reap(&self, running: &mut Running) {
        while let Some(done) = running.tasks.try_join_next() {
            running.has_others |= self.client.report.ok(done).unwrap_or(true);
        }
    }

    /// Waits for the jobs, and returns [`Running::has_others`].
    pub(super) async fn join(&self, running: &mut Running) -> bool {
        while let Some(done) = running.tasks.join_next().await {
            running.has_others |= self.client.report.ok(done).unwrap_or(true);
        }
        running.has_others
    }

    /// Whether failures were not reported, so that another run must follow.
    pub fn has_deferred(&self) -> bool {
        self.has_deferred.load(Relaxed)
    }

    /// Whether a directory was created, or would be without [`Options::dry_run`].
    pub fn has_made_directory(&self) -> bool {
        self.has_made_directory.load(Relaxed)
    }

    /// Reports a failure, with the next step.
    pub(super) async fn reported<T>(&self, result: Result<T, PathError>) -> Option<T> {
        let error = match result {
            Ok(done) => return Some(done),
            Err(error) => error,
        };
        // Later failures may be mere consequences. The next run reports those that are not.
        if self.options.defers_quota && (error.is(ErrorCode::QuotaExceeded) || self.has_deferred()) {
            self.has_deferred.store(true, Relaxed);
            return None;
        }
        let has_force = self.progress.verb == "put" && !self.options.overwrite;
        self.client.report.failed_at(self.client.explained(error, !has_force).await);
        None
    }

    /// Copies a directory. Returns whether it may have files that the source lacks.
    fn directory(self: Arc<Self>, job: Job) -> BoxFuture<'static, bool> {
        async move { self.reported(self.fill(job).await).await.unwrap_or(true) }.boxed()
    }

    /// Gives what is at `to` the rights and the time of `item`, unless it has them. It must be `compared`, if that is given:
    /// with the time, other content would pass for a copy from then on.
    pub(super) async fn set_attrs(
        &self,
        to: &Side,
        item: &Item,
        compared: Option<&Item>,
    ) -> Result<(), PathError> {
        let content = |it: &Item| (it.id(), it.attr.size, it.attr.mtime_ns);
        let is_meant = |is: &Item| {
            is.attr.kind == item.attr.kind && compared.is_none_or(|it| content(it) == content(is))
        };
        let is = to.item(false, true).await?.filter(is_meant).ok_or_else(|| to.changed(Change::Modified))?;
        if is.attr.mtime_ns != item.attr.mtime_ns
            || !self.options.has_rights_of(item, &is, self.client.cred())
        {
            let rights = self.options.rights_over(item, &is.rights);
            self.attributes_left_out(to, to.give(&rights, &is, item.attr.mtime_ns).await?);
        }
        Ok(())
    }

    /// Takes from a source's item what does not travel between these sides. Its access control lists stay even then, because
    /// they decide what its mode means.
    pub(super) async fn adapt(&self, from: &Side, to: &Side, item: &mut Item) {
        let dialect = self.options.dialect;
        if !dialect.copies_acls() && !item.rights.lists.0.is_empty() {
            self.note_missing_flag(from, "its ACL is not copied");
        }
        if !dialect.copies_hard_links() && !item.is_directory() && item.attr.nlink > 1 {
            self.note_missing_flag(from, "its hard links become separate files");
        }
        if !dialect.copies_xattrs() {
            // Between clusters, the metadata of an object belongs to it like its policy.
            let is_remote = from.client().is_some() && to.client().is_some();
            let is_copied = |name: &Bytes| is_remote && name.starts_with(OF_GATEWAYS);
            if item.rights.extended.keys().any(|name| !is_copied(name) && name != ARRIVAL) {
                self.note_missing_flag(from, "its extended attributes are not copied");
            }
            item.rights.extended.retain(|name, _| is_copied(name));
        }

        if let Some(Some(record)) = item.rights.extended.get_mut(S3_RECORD) {
            *record = match (from, to) {
                (Side::Local(_), _) => object_record::from_program(record),
                (_, Side::Local(_)) => object_record::for_program(record.clone(), &item.attr),
                _ => object_record::for_copy(record.clone(), &item.attr),
            };
        }
        if let Some(list) = &item.nfs4_acl {
            item.rights.mode &= nfs4_acl::kept_bits(list);
            if self.options.keeps {
                self.left_out(from, "NFSv4 access control lists".into());
            }
        }
        // A backup in another cluster is often coded. Only a policy that somebody has chosen overrides that.
        if let (Mode::Sync, Side::Cluster(source, _)) = (self.options.mode, from)
            && !from.shares_cluster(to)
        {
            let usual = self.usual_policy(source).await;
            item.policy.take_if(|policy| [Policy::default(), usual].contains(policy));
        }
    }

    /// Says what the flags of rsync leave out, for the first source that has any such thing.
    fn note_missing_flag(&self, from: &Side, what: &str) {
        let advice =
            "use -aHAX to copy hard links, ACLs and extended attributes; further paths are not listed";
        if self.said.lock().insert(advice.into()) {
            self.client.report.note(from.says(&format!("{what}; {advice}")));
        }
    }

    /// Returns the policy that files have in the source's cluster if nobody has chosen one.
    async fn usual_policy(&self, source: &Client) -> Policy {
        let ask = || async { source.cluster().fs_stats().await.map_or(0, |stats| stats.default_replication) };
        Protection::Replicas(*self.default_replication.get_or_init(ask).await).into()
    }

    /// Gives what `is` at `to` a policy. `is_required`: else it is an error, and not only said.
    pub(super) async fn protect(
        &self,
        to: &Side,
        is: &fs::Attr,
        policy: Option<Policy>,
        is_required: bool,
    ) -> Result<(), PathError> {
        let Some(policy) = policy.filter(|policy| *policy != Policy::of(is)) else { return Ok(()) };
        let client = &self.client;
        let at = by_inode(is.inode);
        let is_kept = match to {
            Side::Local(_) => policy == self.usual_policy(&self.client).await,
            Side::Cluster(..) => {
                match client.cluster().copy_storage_policy(client.cred(), at, policy).await {
                    Err(error) if is_required || error.code == ErrorCode::SessionExpired => {
                        return Err(to.fails(error));
                    }
                    set => set.is_ok_and(|is| Policy::of(&is) == policy),
                }
            }
        };
        if !is_kept {
            self.left_out(to, format!("policy {policy}"));
        }
        Ok(())
    }

    pub(super) fn attributes_left_out(&self, to: &Side, names: Vec<Bytes>) {
        for name in names {
            match &name[..] {
                local::OWNER | local::MODE => self.left_out(to, String::from_utf8_lossy(&name).into_owned()),
                _ if cairn_proto::acl::is_list(&name) => self.left_out(to, "access control lists".into()),
                _ => self.left_out(to, format!("extended attribute {}", String::from_utf8_lossy(&name))),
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
