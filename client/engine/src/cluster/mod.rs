//! A connection to a cluster.

pub(crate) mod fsck;
pub(crate) mod handle;
pub(crate) mod layout_pages;
pub(crate) mod locks;
pub(crate) mod losses;
pub(crate) mod namespace;
mod once;
mod owner_quotas;
mod policy;
mod reach;
mod removed_names;
pub(crate) mod succession;
pub(crate) mod transaction;
pub mod version;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::limits::SESSION_LEASE_MS;
use cairn_proto::pace::Urgency;
use cairn_proto::{ErrorCode, Result, control, data, fs};
use futures::Stream;
use futures::future::BoxFuture;

use crate::connection::channel::{Channel, LeaseCursor, RpcClient, WaitCause};
use crate::delegation::{BufferedFile, commit_each};
use crate::open_files::client::Client;
use crate::open_files::file::{self, File, Inode};
use crate::types::config::Config;
use crate::types::metrics::{Counters, Metrics};
use crate::types::patience::Recovery;
use crate::write_back::errseq::ErrSeqCursor;

/// Time for which closing waits for the leader: a session that is not closed expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connected client. Clones share everything.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) client: Arc<Client>,
}

/// Syncs changes in delegated directories. Clones together report each loss once.
#[derive(Clone)]
pub struct NamespaceSync {
    client: Arc<Client>,
    cursor: ErrSeqCursor,
}

impl NamespaceSync {
    /// Waits until all delegated operations are applied. Reports once a loss since the handle was created, or
    /// an earlier one that was not reported.
    pub fn sync(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.client.namespace.delegations.flush(&self.cursor).await })
    }

    /// Has the next sync report what [`NamespaceSync::has_lost_changes`] has said in an earlier process.
    pub fn inherit_lost_changes(&self) {
        self.cursor.inherit();
    }

    /// Whether the next sync would report a loss.
    pub fn has_lost_changes(&self) -> bool {
        self.client.namespace.delegations.is_behind(&self.cursor)
    }
}

impl Cluster {
    /// Connects to the cluster, within an operation's timeout. A session is opened by the first mutation.
    pub fn connect(config: Config) -> BoxFuture<'static, Result<Cluster>> {
        Box::pin(async move {
            let counters = Arc::new(Counters::default());
            let channel = Channel::connect(config.clone(), Arc::clone(&counters)).await?;
            crate::connection::certificates::keep_for_client(&config).await;
            Ok(Cluster { client: Client::start(config, channel, counters) })
        })
    }

    /// Closes lanes and session. Has delegated operations applied, with the content of files that were closed
    /// among them, but commits no other written bytes: call [`Cluster::flush`] first.
    ///
    /// Fails with `Io` if acknowledged changes are lost or may be: writes that are not committed, delegated operations
    /// that are not applied, or an earlier loss that no call has reported. After any other error, only the session is
    /// left, until it expires.
    pub fn close(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.set_recovery(Recovery::Soft);
            let applied = self.client.namespace.delegations.wait_until_applied().await;
            let lost = self.client.take_unreported_error();
            let dirty = self.client.open_files.dirty().iter().filter(|file| file.needs_commit()).count();
            self.client.close();
            // The leader reads recorded commits from the datanodes when the session expires, not when it is closed.
            let closed = match self.client.namespace.delegations.has_recorded_commits() {
                true => Err(ErrorCode::Timeout.because("the last commits are not applied yet")),
                false => self.client.channel.close(CLOSE_TIMEOUT).await,
            };
            let loss = match (lost, applied) {
                (Some(error), _) => format!("acknowledged changes are lost: {error}"),
                (None, Err(error)) => format!("acknowledged changes may be lost: {error}"),
                (None, Ok(())) if dirty > 0 => {
                    format!("writes are lost: {dirty} of the files were not flushed")
                }
                (None, Ok(())) => return closed,
            };
            Err(ErrorCode::Io.because(loss))
        })
    }

    /// Commits all bytes written through any file, and all changes in delegated directories. Returns the latest loss that no
    /// file or directory has reported, such as that of a file that was closed before, or else the first error.
    pub async fn flush(&self) -> Result<()> {
        let written = self.write_back().await;
        self.client.take_unreported_error().map_or(written, Err)
    }

    /// As [`Cluster::flush`]; earlier losses stay to be reported.
    pub fn write_back(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let committed = commit_each(self.client.open_files.dirty()).await;
            let changed = self.client.namespace.delegations.wait_until_applied().await;
            committed.into_iter().map(|(_, committed)| committed).chain([changed]).collect()
        })
    }

    /// Returns whether any selected file that other clients can see, open or closed, has uncommitted writes.
    pub fn has_shared_writes(&self, is_selected: impl Fn(u64) -> bool) -> bool {
        !self.with_shared_writes(is_selected).is_empty()
    }

    fn with_shared_writes(&self, is_selected: impl Fn(u64) -> bool) -> Vec<Arc<Inode>> {
        let mut files = self.client.open_files.dirty();
        files.retain(|file| !self.is_own(file.number()) && is_selected(file.number()));
        files
    }

    /// Commits these writes. Fails only if some are left for a later commit, not if they are lost.
    pub async fn commit_shared_writes(&self, is_selected: impl Fn(u64) -> bool) -> Result<()> {
        let commits = self.with_shared_writes(is_selected).into_iter().map(|file| async move {
            let committed = Arc::clone(&file).commit().await;
            if file.is_dirty() { committed } else { Ok(()) }
        });
        futures::future::join_all(Vec::from_iter(commits)).await.into_iter().collect()
    }

    /// Returns whether a truncation waits for the bytes that an open file gets next. [`Cluster::write_back`] would commit half
    /// of such a rewrite.
    pub fn is_rewriting(&self) -> bool {
        self.client
            .open_files
            .dirty()
            .iter()
            .any(|file| file.is_being_rewritten() && self.opened(file.number()).is_some())
    }

    /// Returns whether nothing is left for [`Cluster::write_back`] to do. A loss may still be unreported.
    pub fn is_flushed(&self) -> bool {
        self.client.open_files.dirty().is_empty() && !self.client.namespace.delegations.has_pending()
    }

    /// Waits until all delegated operations are applied. Each loss is reported once.
    pub async fn sync_names(&self) -> Result<()> {
        self.client.namespace.delegations.flush_all().await
    }

    /// As [`Cluster::sync_names`], but leaves losses to the next sync. The commits of closed files are among these operations.
    /// Fails if their session expires meanwhile.
    pub fn wait_until_applied(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.client.namespace.delegations.wait_to_follow().await })
    }

    /// Returns a handle to sync changes in delegated directories, with its own record of reported losses.
    pub fn names(&self) -> NamespaceSync {
        NamespaceSync {
            client: Arc::clone(&self.client),
            cursor: self.client.namespace.delegations.error_cursor(),
        }
    }

    /// Returns whether no other client can see this inode, so that its writes need not be committed at once.
    pub fn is_own(&self, inode: u64) -> bool {
        self.client.namespace.delegations.defers(inode)
    }

    /// Returns whether this client asks for leases ([`Config::leases`]).
    pub fn uses_leases(&self) -> bool {
        self.client.config.leases
    }

    /// Has the leader renew the leases on what this client changes. For a caller that looks at a directory before each
    /// change in it, as a kernel does; others would only make the changes of other clients wait.
    pub fn request_lease_renewals(&self) {
        self.client.channel.request_lease_renewals();
    }

    /// Whether a lease says that the known attributes of a file are current.
    pub fn is_leased(&self, file: &File) -> bool {
        let leased = self.client.channel.leased(&crate::types::messages::by_number(file.inode()));
        matches!(leased, Some(Ok(attr)) if attr.version <= file.attr().version)
    }

    /// Returns the inodes whose leases have ended since the last call with this cursor; `None`: any may have.
    pub fn ended_leases(&self, cursor: &mut LeaseCursor) -> Option<Vec<u64>> {
        self.client.channel.ended_leases(cursor)
    }

    /// Asks to use attributes that were just received for [`crate::LOAN`] from now on, with their name in the directory
    /// `parent`. If true, no other client's change of them is acknowledged in that time.
    pub fn lend(&self, attr: &fs::Attr, parent: Option<u64>) -> bool {
        let Client { namespace, channel, .. } = &*self.client;
        namespace.delegations.lend(attr).unwrap_or_else(|| channel.lend(attr, parent))
    }

    /// Returns whether the namenode recently had no space for a chunk of this client.
    pub fn is_full(&self) -> bool {
        self.client.lanes.was_full()
    }

    /// Discards the last "no space" answer.
    pub fn may_have_room(&self) {
        self.client.lanes.retry_allocation();
    }

    /// Fails if the datanodes are known to have no space for `bytes` more bytes of a file. A caller that replaces the
    /// content of a file checks this first, because the old content does not come back.
    pub fn check_space(&self, bytes: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { file::check_disks(&self.client.channel.stats().await?, 0, bytes) })
    }

    /// Returns the number of changes through this client that are visible to others. After a change, results
    /// of earlier queries may be outdated.
    pub fn changes(&self) -> u64 {
        self.client.namespace.changes()
    }

    /// Returns the time for which an operation waits for a cluster that does not answer.
    pub fn operation_timeout(&self) -> Duration {
        self.client.config.operation_timeout
    }

    /// Sets what calls do after [`Cluster::operation_timeout`], including those that wait already. A new client is soft.
    pub fn set_recovery(&self, recovery: Recovery) {
        self.client.patience().set_recovery(recovery);
    }

    /// Returns what calls do after their timeout.
    pub fn recovery(&self) -> Recovery {
        self.client.patience().recovery()
    }

    /// Returns the most likely reason why calls wait, given that they do.
    pub fn wait_cause(&self) -> WaitCause {
        self.client.channel.wait_cause()
    }

    /// Returns the lease of the session, or the default if there is none.
    pub fn session_lease(&self) -> Duration {
        let session = self.client.channel.live_session();
        session.map_or(Duration::from_millis(SESSION_LEASE_MS), |session| session.lease())
    }

    /// Makes all calls of a new client as this user, as a user's certificate does. For the simulation, which has no TLS.
    pub fn assume_user(&self, user: fs::Cred) {
        self.client.channel.assume_user(user);
    }

    /// Returns the latest known content of a file; `None`: it has a tail, in which it changes unseen.
    pub fn content_mark(&self, file: &File) -> Option<file::content_mark::ContentMark> {
        file.content_mark()
    }

    /// Returns the cluster's id.
    pub fn cluster_id(&self) -> String {
        self.client.channel.namenodes().cluster_id().to_owned()
    }

    /// Answers a query; the answer is linearizable.
    pub fn query<'a>(
        &'a self,
        cred: &'a fs::Cred,
        op: fs::query::Op,
    ) -> BoxFuture<'a, Result<fs::answer::Result>> {
        Box::pin(async move {
            self.admit(cred, Urgency::of_query(&op)).await;
            self.client.namespace.query(cred, op).await
        })
    }

    /// Applies a mutation exactly once, waiting through leader changes.
    pub fn mutate<'a>(
        &'a self,
        cred: &'a fs::Cred,
        op: fs::mutation::Op,
    ) -> BoxFuture<'a, Result<fs::outcome::Result>> {
        Box::pin(async move {
            if let Some(outcome) = self.inherited_outcome(&op).await? {
                return Ok(outcome);
            }
            self.admit(cred, Urgency::of_mutation(&op)).await;
            self.client.namespace.mutate(cred, op).await
        })
    }

    /// Waits until the user's limit allows a request.
    async fn admit(&self, cred: &fs::Cred, urgency: Urgency) {
        if urgency == Urgency::Foreground {
            self.client.channel.traffic().admit_request(cred).await;
        }
    }

    /// Returns the state of a chunk's replica from its datanode.
    pub async fn replica_stat(
        &self,
        replica: &fs::ReplicaInfo,
        chunk: u64,
    ) -> Result<data::StatReplicaReply> {
        self.client.reader.pool().stat(replica, chunk).await
    }

    /// Returns the leader, as reported by the namenode with the newest term.
    pub async fn who_leads(&self) -> Result<control::GetLeaderReply> {
        self.client.channel.namenodes().find_leader().await
    }

    /// Changes the membership of the namenode group.
    pub fn change_membership(
        &self,
        ask: control::MembershipRequest,
    ) -> BoxFuture<'_, Result<control::MembershipReply>> {
        Box::pin(async move {
            let ask = &ask;
            let call = |mut stub: RpcClient| async move { stub.change_membership(ask.clone()).await };
            self.client.channel.call_leader(call, |reply| (&reply.error, &reply.leader_address)).await
        })
    }

    /// Has the session of a client ended. Returns what that still waits for; `None`: there is no such session any more.
    pub async fn end_session(&self, ask: control::EndSessionRequest) -> Result<Option<fs::SessionWait>> {
        let call = |mut stub: RpcClient| async move { stub.end_session(ask).await };
        Ok(self.client.channel.call_leader(call, |reply| (&reply.error, &reply.leader_address)).await?.wait)
    }

    /// Removes a dead datanode from the records, in as many steps as its replicas take. `progress` gets the number of each.
    pub async fn forget_datanode(
        &self,
        ask: control::ForgetDatanodeRequest,
        mut progress: impl FnMut(u64),
    ) -> Result<()> {
        let call = |mut stub: RpcClient| async move { stub.forget_datanode(ask).await };
        loop {
            let reply =
                self.client.channel.call_leader(call, |reply| (&reply.error, &reply.leader_address)).await?;
            let step =
                reply.step.ok_or_else(|| ErrorCode::Malformed.because("an answer without a result"))?;
            progress(step.replicas);
            if step.end {
                return Ok(());
            }
        }
    }

    /// Has datanodes read and verify their replicas soon.
    pub async fn scrub(&self, ask: control::ScrubRequest) -> Result<control::ScrubReply> {
        let ask = &ask;
        let call = |mut stub: RpcClient| async move { stub.scrub(ask.clone()).await };
        self.client.channel.call_leader(call, |reply| (&reply.error, &reply.leader_address)).await
    }

    /// Has replicas moved from full datanodes to empty ones for the next seconds, and returns the progress.
    pub async fn balance(&self, ask: control::BalanceRequest) -> Result<control::BalanceReply> {
        let call = |mut stub: RpcClient| async move { stub.balance(ask).await };
        self.client.channel.call_leader(call, |reply| (&reply.error, &reply.leader_address)).await
    }

    /// Writes all metadata of the leader to `out`, and returns the number of bytes. The output is complete
    /// only if this succeeds.
    pub async fn snapshot_metadata(&self, out: &mut impl std::io::Write) -> Result<u64> {
        self.back_up_metadata(None, out).await
    }

    /// As [`Cluster::snapshot_metadata`], on behalf of the user `uid`, who has to be an administrator.
    pub async fn back_up_metadata(&self, uid: Option<u32>, out: &mut impl std::io::Write) -> Result<u64> {
        let failed = |error: std::io::Error| ErrorCode::Io.because(format!("writing the snapshot: {error}"));
        let cut = |status: tonic::Status| {
            ErrorCode::Unavailable.because(format!("the snapshot was cut short: {}", status.message()))
        };
        let call = |mut stub: RpcClient| async move {
            let mut parts =
                stub.snapshot_metadata(control::SnapshotMetadataRequest { uid }).await?.into_inner();
            let first = parts.message().await?;
            let first = first.ok_or_else(|| tonic::Status::unavailable("the stream ended at once"))?;
            Ok(tonic::Response::new((first, parts)))
        };
        let (first, mut parts) =
            self.client.channel.call_leader(call, |(first, _)| (&first.error, &first.leader_address)).await?;
        out.write_all(&first.data).map_err(failed)?;
        let mut written = first.data.len() as u64;
        while let Some(part) = parts.message().await.map_err(cut)? {
            out.write_all(&part.data).map_err(failed)?;
            written += part.data.len() as u64;
        }
        Ok(written)
    }

    /// Takes a datanode out of service, or back in.
    pub async fn set_datanode(&self, ask: control::SetDatanodeRequest) -> Result<()> {
        self.set_datanodes(ask).await.map(drop)
    }

    /// Takes several datanodes out of service, or back in: all of them, or none. Returns those that were changed.
    pub async fn set_datanodes(&self, ask: control::SetDatanodeRequest) -> Result<Vec<u32>> {
        let ask = &ask;
        let call = |mut stub: RpcClient| async move { stub.set_datanode(ask.clone()).await };
        Ok(self
            .client
            .channel
            .call_leader(call, |reply| (&reply.error, &reply.leader_address))
            .await?
            .changed)
    }

    /// Returns a file to read and write, from local state only. All `File`s of one inode share it, so a
    /// program sees its own writes through every one of them.
    pub fn open(&self, cred: &fs::Cred, attr: fs::Attr) -> File {
        File::new(Inode::open(&self.client, cred, attr), cred.clone())
    }

    /// Stores a whole small file (at most 8 MiB) in one mutation: it appears whole or not at all. Concurrent
    /// calls share lanes and log entries. `sync`: waits until the bytes are on the disks of all replicas.
    pub fn put_small<'a>(
        &'a self,
        cred: &'a fs::Cred,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
        sync: bool,
    ) -> BoxFuture<'a, Result<fs::Attr>> {
        Box::pin(async move {
            let truncates = ask.truncate;
            self.admit(cred, Urgency::Foreground).await;
            let attr = self.client.put_small(cred, ask, content, mtime_ns, sync).await?;
            self.update_open_file(&attr, truncates);
            Ok(attr)
        })
    }

    /// Updates the open state of a file, if there is one, after content was stored without it.
    fn update_open_file(&self, attr: &fs::Attr, truncates: bool) {
        if let Some(inode) = self.client.open_files.find(attr.inode) {
            if truncates {
                inode.discard();
            }
            inode.learn_put(attr);
        }
    }

    /// Creates a file that shares all of the inode `source`, in one mutation: no byte is moved, and it
    /// appears whole or not at all. `TooLarge`: one mutation cannot do it; [`File::clone_range`] works in
    /// parts.
    pub fn clone_file<'a>(
        &'a self,
        cred: &'a fs::Cred,
        source: u64,
        ask: fs::CreateFile,
        mtime_ns: Option<i64>,
    ) -> BoxFuture<'a, Result<fs::Attr>> {
        Box::pin(async move {
            let truncates = ask.truncate;
            let attr = self.client.clone_file(cred, source, ask, mtime_ns).await?;
            self.update_open_file(&attr, truncates);
            Ok(attr)
        })
    }

    /// Streams the bytes of a file in order, read ahead in parallel. Holes are read as zeros.
    pub fn read_stream(
        &self,
        attr: &fs::Attr,
        offset: u64,
        length: u64,
    ) -> impl Stream<Item = Result<Bytes>> + Send + 'static + use<> {
        let file = self.open(&fs::Cred::root(), *attr);
        let end = offset.saturating_add(length).min(file.attr().size);
        file::stream(file, offset, end.saturating_sub(offset), self.client.config.read_ahead_bytes)
    }

    /// Returns the values of the client's counters.
    pub fn metrics(&self) -> Metrics {
        let (bytes_waiting, bytes_waiting_limit) = self.client.dirty_limit().taken();
        let layout_bytes = self.client.layout_bytes.load(Ordering::Relaxed) as u64;
        let (delegated_inodes, deeds_waiting, deeds) = self.client.namespace.delegations.counts();
        Metrics {
            bytes_waiting,
            bytes_waiting_limit,
            layout_bytes,
            delegated_inodes,
            deeds_waiting,
            deeds,
            ..self.client.counters.reading()
        }
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.client
    }
}
