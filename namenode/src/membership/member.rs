//! This namenode as a member of its group: all components that run once it has joined.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_host::blocking::run_blocking;
use cairn_host::clock::Clock;
use cairn_host::disk::SharedDisk;
use cairn_host::net::Network;
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{records, time};
use cairn_proto::capability::KEY;
use cairn_proto::fs::{Answer, CertificatesInfo, InitializeCluster, answer, mutation};
use cairn_proto::limits::DEFAULT_REPLICATION;
use cairn_proto::protection::Protection;
use cairn_proto::store::Meta;
use cairn_proto::{Error, ErrorCode};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::api::query_pool::QueryPool;
use crate::background_tasks::{BuildChunkIndex, EmptyTrash, ReleaseSnapshots, WorkOffBacklogs, run_task};
use crate::backup::schedules;
use crate::config::Config;
use crate::disk_space::DiskSpace;
use crate::disk_watchdog;
use crate::fatal::FatalSignal;
use crate::identity::{Identity, Phase};
use crate::leader::commit_barrier::CommitBarrier;
use crate::leader::inode_leases::InodeLeases;
use crate::leader::open_files::OpenFiles;
use crate::leader::owner_quotas::OwnerQuotas;
use crate::leader::sessions::{self, Sessions};
use crate::leader::users::Users;
use crate::log::{Log, LogError, LogOptions};
use crate::membership::apply_backlog;
use crate::membership::features::{self, RequiredLevel};
use crate::membership::formation;
use crate::membership::leader_clock::LeaderClock;
use crate::membership::log_clock::LogClock;
use crate::membership::upgrade;
use crate::metrics::Metrics;
use crate::propose::{Proposer, own};
use crate::raft::{self, GroupSettings, RaftHandle};
use crate::raft_thread;
use crate::read_ahead::ReadAhead;
use crate::replication::ReplicationManager;
use crate::store::RedbStore;

/// Name of the log's directory in a namenode's directory.
pub const LOG: &str = "log";
/// Name of the store's file in a namenode's directory.
pub const STORE: &str = "store.redb";
const INCOMING: &str = "incoming";
/// Time that the namenode that forms a group has to become its leader, before the others campaign.
const FIRST_CAMPAIGN_DELAY: Duration = Duration::from_secs(5);
/// Interval at which a leader promotes learners that have caught up, and retries a failed takeover.
const LEADER_ROUND: Duration = Duration::from_millis(200);

/// The parts of a running member.
pub struct Member {
    /// The Raft group.
    pub group: RaftHandle,
    /// The namespace.
    pub store: Arc<RedbStore>,
    /// Runs the queries that wait for its disk.
    pub query_pool: QueryPool,
    /// The space on its disk.
    pub space: DiskSpace,
    /// Proposes commands to the log.
    pub proposer: Proposer,
    /// Manages datanodes while this namenode leads.
    pub replication: ReplicationManager,
    /// Clients' leases while this namenode leads.
    pub sessions: Sessions,
    /// Clients' open files that the log does not record, while this namenode leads.
    pub open_files: OpenFiles,
    /// Clients' leases on inodes while this namenode leads.
    pub leases: InodeLeases,
    /// The traffic of users and clients, and their shares of the leader.
    pub users: Users,
    /// The users and groups that are over their quotas, while this namenode leads.
    pub owner_quotas: OwnerQuotas,
    /// Holds snapshots and backups until the namespace has all that was synced before them.
    pub commit_barrier: CommitBarrier,
    /// Whether clients' changes are logged with their users.
    pub audit: bool,
    /// Counters of this namenode.
    pub counters: Arc<Metrics>,
    /// Stops the namenode after a fatal error.
    pub alarm: FatalSignal,
    /// Held while a namenode joins or an upgrade is finalized: each checks versions against what the other changes.
    pub admission: tokio::sync::Mutex<()>,
    /// Tells the date.
    pub clock: LeaderClock,
    /// Tells the log time, by which ages are measured, and stamps this namenode's entries.
    pub log_clock: LogClock,
    /// The group was made by a restore.
    is_restored: bool,
    log: Log,
    disk: SharedDisk,
    /// Whether this namenode leads and has set up everything that a leader needs.
    ready: Arc<AtomicBool>,
    tasks: Vec<AbortHandle>,
    _read_ahead: ReadAhead,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Member {
    /// Opens the log and the store under `identity`, and starts. Saves the identity as active before Raft runs.
    pub async fn start(
        config: &Config,
        identity: &mut Identity,
        space: DiskSpace,
        alarm: FatalSignal,
    ) -> Result<Arc<Member>, Error> {
        let (log, store) = open(config, identity).await?;
        let forms = identity.first_members.keys().next() == Some(&identity.id);
        let is_new = !forms && raft::write_first_members(&log, &identity.first_members).await?;
        if identity.phase != Phase::Active {
            identity.phase = Phase::Active;
            identity.save(&*config.disk, &config.dir)?;
        }
        let required_level = RequiredLevel::new(config.disk.clone(), config.dir.clone());
        required_level.raise(features::stored_level(&*store).unwrap_or(0))?;
        let leases = InodeLeases::default();
        let settings = GroupSettings {
            election_timeout_ms: config.election_timeout_ms,
            heartbeat_ms: config.heartbeat_ms,
            snapshot_every: config.snapshot_interval_entries,
            log_keep: config.log_retain_entries,
            log_keep_bytes: config.log_retain_bytes,
            checkpoint_every: Duration::from_millis(config.checkpoint_ms),
            incoming: config.dir.join(INCOMING),
            network: config.host.network.clone(),
            tls: config.host.tls.clone(),
            disk: config.disk.clone(),
            space: space.clone(),
            leases: leases.clone(),
            required_level,
            incarnation: identity.incarnation,
            observer: config.observer.clone(),
        };
        // Raft applies the log again while it starts.
        let _read_ahead = ReadAhead::start(&store, &log);
        let cluster_id = identity.cluster_id.clone();
        let starting =
            RaftHandle::start(identity.id, cluster_id, log.clone(), store.clone(), settings, alarm.clone());
        let group = raft_thread::enter_while(|| true, starting).await?;
        if forms {
            // Also after a crash between saving the identity and forming the group: this does nothing if the
            // group has a membership already.
            group.initialize(&identity.first_members).await?;
        }
        let counters = Arc::new(Metrics::default());
        let clock = LeaderClock::new(config.host.clock.clone());
        let log_clock = LogClock::new(Arc::new(clock.clone()));
        let proposer = {
            let _entered = raft_thread::enter();
            Proposer::start(group.clone(), log_clock.clone(), counters.clone(), &alarm)
        };
        let datanodes = ReplicationManager::new(
            store.clone(),
            proposer.clone(),
            Arc::new(log_clock.clone()),
            config.replication_settings(),
            alarm.clone(),
        );
        let sessions = Sessions::new(
            Duration::from_millis(config.session_lease_ms),
            Duration::from_millis(config.session_timeout_ms),
        );
        let open_files = OpenFiles::default();
        let ready = Arc::new(AtomicBool::new(false));
        let leader = LeaderTasks {
            group: group.clone(),
            store: store.clone(),
            datanodes: datanodes.clone(),
            sessions: sessions.clone(),
            open_files: open_files.clone(),
            leases: leases.clone(),
            ready: ready.clone(),
            advertise: config.advertise.clone(),
            form: initial_record(config, identity),
            max_initial_level: config.max_initial_level,
            min_replicas: config.min_replicas,
            default_policy: config
                .default_policy
                .parse()
                .map_err(|why: String| ErrorCode::Invalid.because(why))?,
            clock: clock.clone(),
            log_clock: log_clock.clone(),
            network: config.host.network.clone(),
        };
        let expiring = sessions.clone().watch(
            group.clone(),
            store.clone(),
            proposer.clone(),
            datanodes.clone(),
            alarm.clone(),
        );
        let emptying = EmptyTrash::new(Arc::new(log_clock.clone()), datanodes.clone(), group.clone());
        let emptying = run_task(emptying, sessions.clone(), store.clone(), proposer.clone(), alarm.clone());
        let releasing =
            run_task(ReleaseSnapshots, sessions.clone(), store.clone(), proposer.clone(), alarm.clone());
        let indexing =
            run_task(BuildChunkIndex, sessions.clone(), store.clone(), proposer.clone(), alarm.clone());
        let reducing = WorkOffBacklogs::default();
        let reducing = run_task(reducing, sessions.clone(), store.clone(), proposer.clone(), alarm.clone());
        let comparing = clock.clone().keep(group.clone(), config.host.network.clone());
        let leads = ready.clone();
        let ticking = log_clock.clone().keep(group.clone(), move || leads.load(Ordering::Acquire));
        let deleting = open_files.clone().delete_unlinked(
            leases.clone(),
            sessions.clone(),
            store.clone(),
            proposer.clone(),
            alarm.clone(),
        );
        let owner_quotas = OwnerQuotas::default();
        let listing = owner_quotas.clone().keep(sessions.clone(), store.clone(), alarm.clone());
        let mut tasks = vec![
            alarm.spawn("the task that deletes files without names", deleting),
            alarm.spawn("the task that takes over and hands over", leader.watch()),
            alarm.spawn("the task that compares the clocks", comparing),
            alarm.spawn("the task that records the log time", ticking),
            alarm.spawn("the task that ends sessions", expiring),
            alarm.spawn("the task that empties the trash", emptying),
            alarm.spawn("the task that releases snapshots", releasing),
            alarm.spawn("the task that indexes the chunks", indexing),
            alarm.spawn("the task that reduces backlogs", reducing),
            alarm.spawn("the task that lists the owners over their quotas", listing),
            alarm.spawn("the task that measures the disk", space.clone().watch(Arc::downgrade(&store))),
        ];
        if config.disk.blocks() {
            tasks.push(
                alarm.spawn("the task that watches the store", watch_store(store.clone(), alarm.clone())),
            );
        }
        if is_new {
            // The namenode that forms the group is campaigning, and several candidates would split the votes.
            group.postpone_campaign(FIRST_CAMPAIGN_DELAY);
        }
        tracing::info!(id = identity.id, cluster = %identity.cluster_id, "namenode is a member of the group");
        let disk = config.disk.clone();
        Ok(Arc::new(Member {
            group,
            store,
            query_pool: QueryPool::default(),
            space,
            proposer,
            replication: datanodes,
            sessions,
            open_files,
            leases,
            users: Users::new(Duration::from_millis(config.session_lease_ms)),
            owner_quotas,
            commit_barrier: CommitBarrier::default(),
            audit: config.audit,
            counters,
            alarm,
            admission: tokio::sync::Mutex::default(),
            clock,
            log_clock,
            is_restored: identity.incarnation != 0,
            log,
            disk,
            ready,
            tasks,
            _read_ahead,
        }))
    }

    /// Returns the reason why this namenode cannot serve clients now; `None` if it leads.
    pub fn refusal(&self) -> Option<Error> {
        match self.group.refusal() {
            None if self.ready.load(Ordering::Acquire) => None,
            None => Some(ErrorCode::NoLeader.because("the new leader is taking over")),
            refusal => refusal,
        }
    }

    /// Runs `body` over a view of the namespace. If the store fails, the namenode stops.
    pub fn view<T: Default>(
        &self,
        mut body: impl FnMut(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, Error> {
        let mut found = T::default();
        let read = self.store.read(&mut |view| {
            found = body(view)?;
            Ok(())
        });
        match read {
            Ok(()) => Ok(found),
            Err(error) => {
                self.alarm.raise(error.to_string());
                // Another namenode has the same records.
                Err(ErrorCode::Unavailable.because(error.to_string()))
            }
        }
    }

    /// Returns the owner of a session, if the session exists; empty: opened without a certificate. A session from
    /// before a restore counts as ended, because its client may know of changes that are lost.
    pub fn owner_of(&self, session: u64) -> Result<Option<String>, Error> {
        Ok(self.current_session(session)?.map(|session| session.owner))
    }

    /// Returns the record of a session, unless it has ended or is from before a restore.
    pub fn current_session(&self, session: u64) -> Result<Option<cairn_proto::store::Session>, Error> {
        self.view(|view| {
            let restore =
                if self.is_restored { records::meta(view)?.and_then(|meta| meta.restore) } else { None };
            let is_current = restore.is_none_or(|restore| session >= restore.first_session);
            Ok(records::session(view, session)?.filter(|_| is_current))
        })
    }

    /// Returns term and index of the last entry in this namenode's log.
    pub fn last_entry(&self) -> (u64, u64) {
        self.log.last().map_or((0, 0), |last| (last.term, last.index))
    }

    /// Returns the number of replicas of a chunk whose client does not specify one.
    pub fn default_replication(&self) -> Result<u32, Error> {
        let meta = self.view(records::meta)?;
        Ok(meta.map_or(DEFAULT_REPLICATION, |meta| meta.default_replication))
    }

    /// Returns for how long the reply to a change waits for the sake of the followers.
    pub fn change_delay(&self) -> Duration {
        self.proposer.delay().min(self.users.longest_hold())
    }

    /// Adds the data that only the leader has to an answer.
    pub fn complete_answer(&self, answer: &mut Answer) {
        self.replication.complete_answer(answer);
        if let Some(answer::Result::Fs(stats)) = &mut answer.result
            && self.group.full_member().is_some()
        {
            (stats.available, stats.garbage) = (0, 0);
        }
        if let Some(answer::Result::Sessions(list)) = &mut answer.result {
            for info in &mut list.sessions {
                info.open_files += self.open_files.count(info.session);
                info.last_heard_ms = self.sessions.last_renewed_ms(info.session, Instant::now());
            }
        }
        if let Some(answer::Result::Schedules(list)) = &mut answer.result {
            list.schedules.iter_mut().for_each(|info| schedules::complete(self, info));
        }
        if let Some(answer::Result::Status(status)) = &mut answer.result {
            status.namenodes = self.group.namenodes();
            status.waits = sessions::waits(self);
            self.replication.add_waits_for_tails(&mut status.waits);
            status.term = self.group.leadership().term;
            status.applied = self.group.applied();
            status.change_delay_ms = self.change_delay().as_millis() as u32;
            status.backups = schedules::summary(self).ok();
            status.certificates = self.group.certificate().map(|_| {
                let authority = self.view(cairn_metadata::authority::authority).ok().flatten();
                let life_ms = authority.map_or(0, |authority| authority.certificate_life_ms);
                for node in
                    status.datanodes.iter_mut().filter(|node| life_ms != 0 && node.certificate.is_none())
                {
                    let recorded = self.view(|view| Ok(cairn_authority::recorded_ends(view, &node.host)));
                    node.certificate = recorded.ok().flatten();
                }
                CertificatesInfo { now_ns: self.clock.now_ns(), life_ms }
            });
            status.work = Some(Box::new(self.counters.work()));
            status.clock_step_s = self.log_clock.recent_step_s();

            // The records have log times, and clients expect dates.
            let meta = self.view(records::meta).ok().flatten().unwrap_or_default();
            let times =
                status.datanodes.iter_mut().flat_map(|node| [&mut node.until_ns, &mut node.silent_since_ns]);
            for time_ns in times.filter(|time_ns| **time_ns != 0) {
                *time_ns = time::date_at(&meta, *time_ns);
            }
        }
    }

    /// Stops the member; acknowledged changes are on disk when this returns.
    pub async fn stop(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.ready.store(false, Ordering::Release);
        self.replication.follow().await;
        self.sessions.follow();
        self.open_files.follow();
        self.leases.follow();
        self.group.shutdown().await;
        let log = self.log.clone();
        if run_blocking(&self.disk, move || log.close()).await.is_err() {
            tracing::warn!("cannot close the Raft log in order");
        }
    }
}

/// Raises the alarm if a call of the store's file does not return, be it for a change or for a query.
async fn watch_store(store: Arc<RedbStore>, alarm: FatalSignal) {
    disk_watchdog::until_hung(|| store.calls().oldest(), disk_watchdog::CHECK_INTERVAL).await;
    alarm.raise("the disk does not answer: a read or write of the store does not return");
}

/// Returns the cluster's first record, in case this namenode is its first leader.
fn initial_record(config: &Config, identity: &Identity) -> InitializeCluster {
    let own = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    let (uid, gid) = if config.owned_by_root { (0, 0) } else { own };
    InitializeCluster {
        cluster_id: identity.cluster_id.clone(),
        default_replication: config.default_replication,
        chunk_size: config.chunk_size,
        uid,
        gid,
        secret: if config.tls.is_some() { rand::random::<[u8; KEY]>().to_vec().into() } else { Bytes::new() },
    }
}

/// Opens the log and the store. An active namenode without a log has lost its votes and must not run.
async fn open(config: &Config, identity: &Identity) -> Result<(Log, Arc<RedbStore>), Error> {
    let (dir, disk) = (config.dir.clone(), config.disk.clone());
    let cache_bytes = config.cache_bytes;
    let options =
        LogOptions { segment_bytes: config.log_segment_bytes, recent_bytes: config.log_cache_bytes };
    let active = identity.phase == Phase::Active;
    let work = move || {
        let log_dir = dir.join(LOG);
        let has_log = Log::exists(&*disk, &log_dir)
            .map_err(|error| ErrorCode::Io.because(format!("{}: {error}", log_dir.display())))?;
        if active && !has_log {
            let what = format!(
                "{} has an identity but no log; move the directory away and start empty, to join again",
                dir.display()
            );
            return Err(ErrorCode::Io.because(what));
        }
        let damaged = |error: LogError| ErrorCode::Io.because(error.to_string());
        let log = Log::open(&log_dir, options, disk.clone()).map_err(damaged)?;
        let store = RedbStore::open(&dir.join(STORE), cache_bytes, disk)
            .map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        Ok((log, Arc::new(store)))
    };
    let opened = run_blocking(&config.disk, work).await;
    opened.map_err(|error| ErrorCode::Io.because(format!("opening the store: {error}")))?
}

/// Starts and stops the components that only a leader has.
struct LeaderTasks {
    group: RaftHandle,
    store: Arc<RedbStore>,
    datanodes: ReplicationManager,
    sessions: Sessions,
    open_files: OpenFiles,
    leases: InodeLeases,
    ready: Arc<AtomicBool>,
    advertise: String,
    form: InitializeCluster,
    max_initial_level: u32,
    default_policy: Protection,
    min_replicas: u32,
    clock: LeaderClock,
    log_clock: LogClock,
    network: Arc<dyn Network>,
}

impl LeaderTasks {
    async fn watch(self) {
        let mut led: Option<u64> = None;
        loop {
            let now = self.group.leadership();
            let leads = now.leads.then_some(now.term);
            if led.is_some() && led != leads {
                self.ready.store(false, Ordering::Release);
                self.datanodes.follow().await;
                self.sessions.follow();
                self.open_files.follow();
                self.leases.follow();
                tracing::info!(term = led, "leadership lost");
                led = None;
            }
            let mut wait = Duration::from_secs(3600);
            if let Some(term) = leads {
                wait = LEADER_ROUND;
                if led.is_none() {
                    let taken_over = tokio::select! {
                        biased;
                        result = self.take_over(term) => result,
                        never = apply_backlog::hand_over(&self.group) => match never {},
                    };
                    match taken_over {
                        Ok(()) => led = Some(term),
                        Err(error) => tracing::debug!(term, %error, "leadership not acquired yet"),
                    }
                } else if let Err(error) = self.group.promote().await {
                    tracing::debug!(%error, "cannot promote learners to voters; retrying");
                }
            }
            tokio::select! {
                change = self.group.leadership_after(&now) => if change.is_none() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Completes a takeover before the first client is served: changes that earlier leaders acknowledged are
    /// applied, and the cluster has its record and a feature level that is served.
    async fn take_over(&self, term: u64) -> Result<(), Error> {
        let (readable, ()) =
            tokio::join!(self.group.ensure_readable(), self.clock.compare(&self.group, &self.network));
        readable?;

        let meta = self.meta()?;
        self.log_clock.resume(&meta);
        self.leases.lead();
        // Also without commands: the library's own first entry has no time, and this one moves the log time past the outage.
        self.log_clock.write(&self.group, upgrade::before_serving(&meta)).await?;
        if !self.is_formed()? {
            self.form_cluster().await?;
        }
        self.log_clock.catch_up(&self.meta()?);

        self.group.move_only_member(&self.advertise).await?;
        self.datanodes.lead(term).await;
        self.sessions.lead();
        self.open_files.lead();
        self.ready.store(true, Ordering::Release);
        tracing::info!(term, "leadership acquired");
        Ok(())
    }

    async fn form_cluster(&self) -> Result<(), Error> {
        let commands = if self.meta()?.cluster_id.is_empty() {
            let level = features::level_of_new_cluster(&self.group, &self.network).await?;
            let level = level.min(self.max_initial_level);
            formation::commands(self.form.clone(), level, self.default_policy, self.min_replicas)
        } else {
            // The cluster was formed without TLS and uses it now: it only lacks the secret.
            vec![own(mutation::Op::InitializeCluster(self.form.clone()))]
        };
        self.log_clock.write(&self.group, commands).await
    }

    fn is_formed(&self) -> Result<bool, Error> {
        let meta = self.meta()?;
        Ok(!meta.cluster_id.is_empty() && (self.form.secret.is_empty() || !meta.secret.is_empty()))
    }

    fn meta(&self) -> Result<Meta, Error> {
        let mut meta = Meta::default();
        let mut body = |view: &dyn View| {
            meta = records::meta(view)?.unwrap_or_default();
            Ok(())
        };
        self.store.read(&mut body).map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        Ok(meta)
    }
}
