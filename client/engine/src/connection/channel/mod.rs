//! The stream to the leader: queries and mutations, retried through leader changes.
//!
//! One task, the [`stream_task`], owns the stream. Callers pass calls through a bounded queue and wait for
//! the answer or their deadline; all calls queued when the stream can take a message go in one batch.

mod exclusion;
mod features;
mod inode_leases;
mod namenodes;
mod open_files_reporter;
mod owner_quotas;
mod replay;
mod sessions;
mod sole_user;
mod stream_task;
#[cfg(test)]
mod tests;
pub(crate) mod transport_error;
mod unary;
mod wait_cause;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_host::trace::{RequestId, SpanTimer};
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::connection::released_chunks::ReleasedChunks;
use crate::connection::response_timer::ResponseTimer;
use crate::connection::session::{MutationSeq, Session};
use crate::connection::traffic::Traffic;
use crate::metadata_cache::inode_table::InodeTable;
use crate::types::backoff::Backoff;
use crate::types::config::Config;
use crate::types::messages::{by_number, extract};
use crate::types::metrics::Counters;
use crate::types::patience::Patience;
use crate::write_back::{Request, WriteBack, request};
use features::Features;
use inode_leases::InodeLeases;
use open_files_reporter::OpenFilesReporter;
use owner_quotas::OverQuotaList;
use replay::LoggedCall;

pub use inode_leases::LeaseCursor;
pub(crate) use namenodes::{Namenodes, RpcClient};
pub(crate) use owner_quotas::{Addition, Owners};
pub use wait_cause::WaitCause;

/// Maximum number of calls queued for the stream task.
const MAX_QUEUED_CALLS: usize = 4096;
/// Timeout of calls that have none: longer than any session or any outage.
pub(crate) const NO_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// A handle to the stream to the leader. Clones share one stream.
#[derive(Clone)]
pub(crate) struct Channel {
    shared: Arc<ChannelState>,
    queue: mpsc::Sender<Pending>,
}

/// State that callers and the stream task share.
struct ChannelState {
    config: Config,
    patience: Patience,
    counters: Arc<Counters>,
    namenodes: Namenodes,
    session: Mutex<Option<Arc<Session>>>,
    opening: tokio::sync::Mutex<()>,
    /// No other session is opened after the current one.
    is_last_session: AtomicBool,
    response_timer: ResponseTimer,
    releases: Arc<ReleasedChunks>,
    open_files: OpenFilesReporter,
    leases: InodeLeases,
    features: Features,
    over_quota: OverQuotaList,
    /// Replaces the credentials of all calls.
    assumed_user: OnceLock<fs::Cred>,
    traffic: Traffic,
    write_back: Arc<WriteBack>,
    lost: AtomicU64,
    on_opened: OnceLock<SessionCallback>,
    on_expired: OnceLock<SessionCallback>,
    on_lost: OnceLock<SessionCallback>,
    on_recalled: OnceLock<OnRecalled>,
    /// The client's own callback, and that of its user.
    on_revoked: [OnceLock<OnRevoked>; 2],
}

/// A callback that gets the number of a session.
pub(crate) type SessionCallback = Box<dyn Fn(u64) + Send + Sync>;

/// Callback for directories whose delegation is recalled.
pub(crate) type OnRecalled = Box<dyn Fn(Vec<u64>) + Send + Sync>;

/// Callback for what the leader has revoked from the session.
pub(crate) type OnRevoked = Box<dyn Fn(&fs::Revocations) + Send + Sync>;

/// A call, and the channel for its answer.
struct Pending {
    /// Request that the call belongs to.
    request: RequestId,
    cred: fs::Cred,
    /// For whom the call is counted.
    user: u32,
    kind: Kind,
    logged: Option<LoggedCall>,
    /// Of a change that its request may have to withdraw: the number of that request.
    requester: Option<u64>,
    deadline: Instant,
    reply: oneshot::Sender<Result<Replied>>,
}

enum Kind {
    Query(fs::Query),
    /// A query that the leader has to execute under this session.
    SessionQuery(Arc<Session>, fs::Query),
    /// A mutation with its session and sequence number. Opening a session has neither.
    Write(Option<MutationSeq>, fs::Mutation),
}

impl Pending {
    /// Returns whether the call is to be dropped. One that no caller awaits, such as a renewal, is so on a hard client, too.
    fn is_overdue(&self, now: Instant, patience: &Patience) -> bool {
        self.deadline <= now && (self.reply.is_closed() || !patience.is_hard())
    }

    /// Returns whether the client asks for a lease on the answer.
    fn wants_lease(&self) -> bool {
        self.cred.uid == 0
            && match &self.kind {
                Kind::Query(fs::Query { op: Some(op) }) => inode_leases::wants_lease(op),
                Kind::Write(_, fs::Mutation { op: Some(fs::mutation::Op::Create(create)) }) => create.open,
                _ => false,
            }
    }
}

impl Kind {
    /// Returns the call that is made only for what its batch brings to the leader.
    fn renewal() -> Kind {
        Kind::Query(fs::Query { op: Some(fs::query::Op::StatFs(fs::StatFs::default())) })
    }

    fn is_refusable(&self) -> bool {
        matches!(self, Kind::Write(Some(_), fs::Mutation { op: Some(op) }) if request::is_refusable(op))
    }

    /// Returns the session under which the leader has to execute the call, if it matters.
    fn session(&self) -> Option<&Arc<Session>> {
        match self {
            Kind::Query(_) | Kind::Write(None, _) => None,
            Kind::SessionQuery(session, _) => Some(session),
            Kind::Write(Some(mutation_seq), _) => Some(mutation_seq.session()),
        }
    }
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each mutation an allocation")]
enum Replied {
    // Boxed, because the status of a cluster is much larger than an outcome.
    Answer(Box<fs::answer::Result>),
    /// The outcome, and the time at which the call was last sent.
    Outcome(fs::outcome::Result, Instant),
}

impl Channel {
    /// Finds the cluster: waits until a namenode that belongs to one answers.
    pub(crate) async fn connect(config: Config, counters: Arc<Counters>) -> Result<Channel> {
        let mut namenodes = Namenodes::new(config.namenodes.clone(), config.machine.network.clone())?;
        namenodes.record_dir = config.machine.tls.as_ref().map(|tls| tls.dir().to_owned());
        let deadline = Instant::now() + config.operation_timeout;
        let mut backoff = Backoff::new();
        loop {
            match namenodes.find_leader().await {
                Ok(reply) if !reply.cluster_id.is_empty() => {
                    let leader = Some(reply.leader_address).filter(|address| !address.is_empty());
                    namenodes.set_leader(leader);
                    break;
                }
                Ok(_) => namenodes.record_error(ErrorCode::NoLeader.because("no cluster was formed yet")),
                Err(error) if matches!(error.code, ErrorCode::WrongCluster | ErrorCode::NotPermitted) => {
                    return Err(error);
                }
                Err(_) => {}
            }
            if Instant::now() >= deadline {
                return Err(namenodes.timeout_error(&config.machine, config.operation_timeout));
            }
            tokio::time::sleep(backoff.pause()).await;
        }
        let patience = Patience::new(config.operation_timeout);
        namenodes.patience = Some(patience.clone());
        let shared = Arc::new(ChannelState {
            traffic: Traffic::new(config.user),
            patience,
            config,
            counters,
            namenodes,
            session: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            is_last_session: AtomicBool::new(false),
            response_timer: ResponseTimer::new(),
            releases: Arc::default(),
            open_files: OpenFilesReporter::default(),
            leases: InodeLeases::default(),
            features: Features::default(),
            over_quota: OverQuotaList::default(),
            assumed_user: OnceLock::new(),
            write_back: Arc::default(),
            lost: AtomicU64::new(0),
            on_opened: OnceLock::new(),
            on_expired: OnceLock::new(),
            on_lost: OnceLock::new(),
            on_recalled: OnceLock::new(),
            on_revoked: Default::default(),
        });
        let (queue, calls) = mpsc::channel(MAX_QUEUED_CALLS);
        cairn_host::spawn(stream_task::StreamTask::new(Arc::clone(&shared), calls).run());
        Ok(Channel { shared, queue })
    }

    pub(crate) fn namenodes(&self) -> &Namenodes {
        &self.shared.namenodes
    }

    pub(crate) fn patience(&self) -> &Patience {
        &self.shared.patience
    }

    /// Returns the counts and limits of the users.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.shared.traffic
    }

    /// Returns the record of released chunks, which is reported to the leader.
    pub(crate) fn releases(&self) -> Arc<ReleasedChunks> {
        Arc::clone(&self.shared.releases)
    }

    /// Returns the attributes that `at` leads to, or that there is no such name, if this client has a lease on them.
    pub(crate) fn leased(&self, at: &fs::NodeRef) -> Option<Result<fs::Attr>> {
        self.shared.leases.stat(at)
    }

    /// Returns whether another client has just changed one of these inodes, which this one changes, too.
    pub(crate) fn is_any_shared(&self, inodes: &[u64]) -> bool {
        self.shared.leases.is_any_shared(inodes)
    }

    /// As [`crate::Cluster::request_lease_renewals`].
    pub(crate) fn request_lease_renewals(&self) {
        self.shared.leases.wants_renewals.store(true, Ordering::Relaxed);
    }

    /// As [`crate::Cluster::ended_leases`].
    pub(crate) fn ended_leases(&self, cursor: &mut LeaseCursor) -> Option<Vec<u64>> {
        self.shared.leases.ended_since(cursor)
    }

    /// Returns a number that grows before any answer comes from another leader, or from a restored group.
    pub(crate) fn epoch(&self) -> u64 {
        self.shared.leases.ends()
    }

    /// Lends leased attributes, and their name in `parent`.
    pub(crate) fn lend(&self, attr: &fs::Attr, parent: Option<u64>) -> bool {
        self.shared.leases.lend(attr, parent)
    }

    /// Returns the attributes of all inodes that this client uses.
    pub(crate) fn inodes(&self) -> &Arc<InodeTable> {
        &self.shared.leases.inodes
    }

    /// Sends a query to the leader.
    pub(crate) async fn query(&self, cred: &fs::Cred, op: fs::query::Op) -> Result<fs::answer::Result> {
        if self.shared.config.leases {
            self.open_session_soon();
        }
        self.ask(cred, Kind::Query(fs::Query { op: Some(op) })).await
    }

    async fn ask(&self, cred: &fs::Cred, query: Kind) -> Result<fs::answer::Result> {
        match self.call(cred, query, None, self.shared.config.operation_timeout).await? {
            Replied::Answer(answer) => match *answer {
                fs::answer::Result::Error(error) => Err(error.into()),
                answer => Ok(answer),
            },
            Replied::Outcome(..) => Err(ErrorCode::Malformed.because("an outcome for a query")),
        }
    }

    /// Keeps a file open for this session until [`Channel::close_file`], whatever happens to its names, and
    /// returns the layout of its first `length` bytes. `None`: the session has too many open files, so
    /// that the open has to be recorded in the log.
    pub(crate) async fn open_file(&self, inode: u64, length: u64) -> Result<Option<fs::Layout>> {
        // First the open, then the lease or the query: an invalidation or a report from now on finds the file open.
        self.shared.open_files.open(inode);
        if let Some(Ok(attr)) = self.leased(&by_number(inode)) {
            return Ok(Some(fs::Layout { attr: Some(attr), ..fs::Layout::default() }));
        }
        let pending = self.shared.open_files.pending(inode);
        let opened = self.open_by_query(inode, length).await;
        pending.finish(&opened);
        match opened {
            Err(error) if error.code == ErrorCode::NotSupported => Ok(None),
            opened => opened.map(Some),
        }
    }

    async fn open_by_query(&self, inode: u64, length: u64) -> Result<fs::Layout> {
        let session = self.session_in_time().await?;
        let query = fs::Query { op: Some(fs::query::Op::OpenFile(fs::OpenFile { inode, length })) };
        extract!(
            self.ask(&fs::Cred::root(), Kind::SessionQuery(session, query)).await?,
            fs::answer::Result::Layout,
            "open"
        )
    }

    /// Has the next message to the leader report these files as open, until [`Channel::close_file`].
    pub(crate) fn report_open(&self, inodes: &[u64]) {
        inodes.iter().for_each(|&inode| self.shared.open_files.open(inode));
        self.shared.open_files.begin_stream();
    }

    /// Closes a file that [`Channel::open_file`] has opened. The leader learns of it within a second.
    pub(crate) fn close_file(&self, inode: u64) {
        self.shared.open_files.close(inode, false);
    }

    /// Returns the namenode's record of a chunk.
    pub(crate) async fn chunk(&self, chunk: u64) -> Result<fs::ChunkInfo> {
        let answer = self.query(&fs::Cred::root(), fs::query::Op::Chunk(fs::GetChunk { chunk })).await?;
        extract!(answer, fs::answer::Result::Chunk, "a query about a chunk")
    }

    /// Returns the cluster's capacity and totals.
    pub(crate) async fn stats(&self) -> Result<fs::FsStats> {
        let answer = self.query(&fs::Cred::root(), fs::query::Op::StatFs(fs::StatFs::default())).await?;
        extract!(answer, fs::answer::Result::Fs, "statfs")
    }

    /// Sends a mutation to the leader, which applies it exactly once.
    pub(crate) async fn mutate(&self, cred: &fs::Cred, op: fs::mutation::Op) -> Result<fs::outcome::Result> {
        // Many callers may wait for one session: together no longer than each would alone.
        let session = self.session_in_time().await?;
        self.mutate_in(&session, cred, op).await
    }

    /// As [`Channel::mutate`], under the given session.
    pub(crate) async fn mutate_in(
        &self,
        session: &Arc<Session>,
        cred: &fs::Cred,
        op: fs::mutation::Op,
    ) -> Result<fs::outcome::Result> {
        let timeout = self.timeout_of(&op);
        self.write_in(session, cred, op, timeout).await
    }

    /// One attempt of [`Channel::mutate_in`]. `None`: a revocation has kept it from being executed.
    pub(crate) async fn mutate_once(
        &self,
        seq: MutationSeq,
        cred: &fs::Cred,
        op: fs::mutation::Op,
    ) -> Result<Option<fs::outcome::Result>> {
        let timeout = self.timeout_of(&op);
        self.write_once(seq, cred, op, timeout).await
    }

    fn timeout_of(&self, op: &fs::mutation::Op) -> Duration {
        // A commit of buffered writes that had timed out would be made again, and might be applied twice.
        if request::stores_acknowledged(op) { NO_TIMEOUT } else { self.shared.config.operation_timeout }
    }

    /// As [`Channel::mutate_in`], without a timeout while the session lives: if the session is alive after an
    /// error, the mutation was not applied.
    pub(crate) async fn mutate_lasting(
        &self,
        session: &Arc<Session>,
        cred: &fs::Cred,
        op: fs::mutation::Op,
    ) -> Result<fs::outcome::Result> {
        self.write_in(session, cred, op, NO_TIMEOUT).await
    }

    /// As [`Channel::mutate_lasting`], for a caller that checks its mutation against revocations itself, after it has taken
    /// the number. `None`: it was not executed, and has to be checked again.
    pub(crate) async fn mutate_checked(
        &self,
        seq: MutationSeq,
        op: fs::mutation::Op,
    ) -> Result<Option<fs::outcome::Result>> {
        self.write_once(seq, &fs::Cred::root(), op, NO_TIMEOUT).await
    }

    /// Sends a mutation, and again, with all its checks, if a revocation has kept it from being executed.
    async fn write_in(
        &self,
        session: &Arc<Session>,
        cred: &fs::Cred,
        op: fs::mutation::Op,
        timeout: Duration,
    ) -> Result<fs::outcome::Result> {
        loop {
            if let Some(outcome) = self.write_once(session.next_seq(), cred, op.clone(), timeout).await? {
                return Ok(outcome);
            }
        }
    }

    /// The number is taken before the checks: a revocation that they miss then keeps the mutation from being executed.
    async fn write_once(
        &self,
        seq: MutationSeq,
        cred: &fs::Cred,
        mut op: fs::mutation::Op,
        timeout: Duration,
    ) -> Result<Option<fs::outcome::Result>> {
        if let Some(guard) = request::guard_of(&op) {
            guard.apply_to_mutation(&mut op)?;
        }

        let (outcome, _) = self.write(cred, Some(seq), op, timeout).await?;
        Ok(Some(outcome).filter(|outcome| !is_refused(outcome)))
    }

    /// Sets the callback for directories of the session whose delegation is recalled.
    pub(crate) fn on_recalled(&self, callback: OnRecalled) {
        // The first callback stays.
        let _ = self.shared.on_recalled.set(callback);
    }

    /// Returns the error of a call that the leader has not answered within the timeout of an operation.
    pub(crate) fn timeout_error(&self) -> Error {
        self.shared.namenodes.timeout_error(&self.shared.config.machine, self.shared.config.operation_timeout)
    }

    /// Returns the time for which calls have waited without any answer of the leader.
    pub(crate) fn silent_for(&self) -> Duration {
        self.shared.response_timer.silence(Instant::now())
    }

    async fn write(
        &self,
        cred: &fs::Cred,
        mutation_seq: Option<MutationSeq>,
        op: fs::mutation::Op,
        timeout: Duration,
    ) -> Result<(fs::outcome::Result, Instant)> {
        if request::is_refusable(&op) {
            self.shared.write_back.check_fence(Request::current())?;
        }
        if let fs::mutation::Op::UpdateAtimes(reads) = &op {
            self.shared.leases.note_reads(reads);
        }
        let logged = self.logged(&op);
        let kind = Kind::Write(mutation_seq, fs::Mutation { op: Some(op) });
        match self.call(cred, kind, logged, timeout).await? {
            Replied::Outcome(fs::outcome::Result::Error(error), _) => Err(error.into()),
            Replied::Outcome(outcome, sent) => Ok((outcome, sent)),
            Replied::Answer(_) => Err(ErrorCode::Malformed.because("an answer for a mutation")),
        }
    }

    fn call<'a>(
        &'a self,
        cred: &'a fs::Cred,
        kind: Kind,
        logged: Option<LoggedCall>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Replied>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            let _waiting = self.shared.response_timer.start_call();
            let (reply, answer) = oneshot::channel();
            let name = if matches!(kind, Kind::Query(_)) { "query" } else { "mutation" };
            let (timer, since) = (SpanTimer::begin(), Instant::now());
            let user = self.shared.traffic.user(cred);
            let requester = Request::current().filter(|_| kind.is_refusable());
            let (request, cred) = (timer.request, cred.clone());
            let pending = Pending { request, cred, user, kind, logged, requester, deadline, reply };
            let wait = async {
                self.queue.send(pending).await.ok()?;
                answer.await.ok()
            };
            let result = match self.shared.patience.wait(deadline, wait).await {
                Some(Some(result)) => result,
                _ => Err(self.shared.namenodes.timeout_error(&self.shared.config.machine, timeout)),
            };
            timer.done(name, since.elapsed(), result.is_err());
            result
        })
    }
}

impl ChannelState {
    fn session(&self) -> MutexGuard<'_, Option<Arc<Session>>> {
        self.session.lock()
    }

    fn live_session(&self) -> Option<Arc<Session>> {
        self.session().as_ref().filter(|session| !session.expired()).cloned()
    }
}

/// Whether a mutation was not executed because of revocations, which are handled by now.
fn is_refused(outcome: &fs::outcome::Result) -> bool {
    matches!(outcome, fs::outcome::Result::Revocations(_))
}

fn expired(session: u64) -> Error {
    ErrorCode::SessionExpired.because(format!("session {session}"))
}
