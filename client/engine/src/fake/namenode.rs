//! Namenodes that share one store; one of them is the leader.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use cairn_metadata::memory::MemoryStore;
use cairn_metadata::store::Store;
use cairn_proto::control::namenode_server::{Namenode, NamenodeServer};
use cairn_proto::control::{
    BalanceReply, BalanceRequest, Call, CallBatch, ClientReplicaReport, ClientReplicaReportReply,
    DashboardQuery, DashboardReply, DatanodeMessage, GetLeaderReply, GetLeaderRequest, MembershipReply,
    MembershipRequest, MetadataPart, NamenodeMessage, OwnersOverQuota, Reply, ReplyBatch, ScrubReply,
    ScrubRequest, SetDatanodeReply, SetDatanodeRequest, SnapshotMetadataRequest, call, reply,
};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::{Error, ErrorCode, fs};
use futures::Stream;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

use super::{Datanode, store};

/// A group of fake namenodes.
#[derive(Clone)]
pub(crate) struct Group {
    pub(crate) addresses: Vec<String>,
    shared: Arc<Shared>,
}

struct Shared {
    store: MemoryStore,
    /// Number of datanodes.
    nodes: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    leader: usize,
    term: u64,
    frozen: BTreeSet<usize>,
    /// Namenodes that answer as members of another cluster, and break their streams.
    replaced: BTreeSet<usize>,
    /// Number of batches with mutations that are executed, but break the stream instead of an answer.
    swallow: u32,
    /// Reports every session as expired, as a new leader may do.
    confused: bool,
    /// No datanode has room for another chunk.
    full: bool,
    available: Option<u64>,
    /// Chunks get as many datanodes as they want replicas, not all.
    places_as_wanted: bool,
    /// Datanodes that count as dead, and get no chunks.
    dead: Vec<u32>,
    /// Number of queries of the status.
    statuses: usize,
    /// Every `(session, seq)` that has replaced a reservation.
    renewals: BTreeSet<(u64, u64)>,
    /// The feature levels of the next answers, whatever the store says. The last one stays.
    reported_levels: Vec<u32>,
    /// The answer to each request for a session.
    session_refusal: Option<Error>,
    /// Quotas take no more bytes beyond their limits, not even admitted ones.
    has_no_overdraft: bool,
    /// Queries about delegated inodes are answered as their holder's are.
    shows_delegated: bool,
    /// The messages that the namenodes have received.
    batches: Vec<CallBatch>,
    /// The owners that are listed as over their quotas, whatever the store says.
    over_quota: Option<OwnersOverQuota>,
    time_ns: i64,
    addresses: Vec<String>,
    /// Every `(session, seq)` received, in order.
    pub(crate) seen: Vec<(u64, u64)>,
    bad: Vec<ClientReplicaReport>,
    /// The delegated operations of each entry of the log.
    series: Vec<Vec<fs::mutation::Op>>,
}

#[derive(Clone)]
struct Server {
    index: usize,
    shared: Arc<Shared>,
}

impl Group {
    /// Starts `count` namenodes; the first is the leader. Chunks go to all of `datanodes`, in turn first.
    pub(crate) async fn start(count: usize, datanodes: &[Datanode]) -> Group {
        let state = Mutex::new(State { term: 1, ..State::default() });
        let shared = Arc::new(Shared { store: MemoryStore::default(), nodes: datanodes.len() as u32, state });
        let form = fs::InitializeCluster {
            cluster_id: "cluster".into(),
            default_replication: datanodes.len().max(1) as u32,
            chunk_size: 1 << 20,
            ..Default::default()
        };
        shared.propose(fs::mutation::Op::InitializeCluster(form));
        shared.propose(fs::mutation::Op::RaiseFeatureLevel(fs::RaiseFeatureLevel { level: FEATURE_LEVEL }));
        for (index, datanode) in datanodes.iter().enumerate() {
            let register = fs::RegisterDatanode {
                uuid: format!("uuid{index}"),
                address: datanode.address.clone(),
                ..Default::default()
            };
            shared.propose(fs::mutation::Op::RegisterDatanode(register));
        }
        let mut addresses = Vec::new();
        for index in 0..count {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            let server = NamenodeServer::new(Server { index, shared: Arc::clone(&shared) });
            let incoming = TcpListenerStream::new(listener);
            tokio::spawn(
                tonic::transport::Server::builder().add_service(server).serve_with_incoming(incoming),
            );
        }
        shared.state().addresses = addresses.clone();
        Group { addresses, shared }
    }

    pub(crate) fn lead(&self, index: usize) {
        let mut state = self.shared.state();
        state.leader = index;
        state.term += 1;
    }

    /// Freezes a namenode: from now on it receives and answers nothing.
    pub(crate) fn freeze(&self, index: usize) {
        self.shared.state().frozen.insert(index);
    }

    /// Has these namenodes, and no others, answer as members of another cluster.
    pub(crate) fn replace(&self, indexes: impl IntoIterator<Item = usize>) {
        self.shared.state().replaced = indexes.into_iter().collect();
    }

    pub(crate) fn swallow(&self, batches: u32) {
        self.shared.state().swallow = batches;
    }

    pub(crate) fn confuse(&self, confused: bool) {
        self.shared.state().confused = confused;
    }

    pub(crate) fn fill(&self, full: bool) {
        self.shared.state().full = full;
    }

    /// Puts each new chunk on as many datanodes as it wants replicas: the first that are not excluded.
    pub(crate) fn place_as_wanted(&self) {
        self.shared.state().places_as_wanted = true;
    }

    /// Counts these datanodes as dead, and all others as live.
    pub(crate) fn set_dead(&self, nodes: &[u32]) {
        self.shared.state().dead = nodes.to_vec();
    }

    /// Returns how often clients have queried the status.
    pub(crate) fn statuses(&self) -> usize {
        self.shared.state().statuses
    }

    /// Returns how often clients have replaced a reservation.
    pub(crate) fn renewals(&self) -> usize {
        self.shared.state().renewals.len()
    }

    /// Reports so many free bytes of a capacity of 1 GiB from now on; until now, no figures.
    pub(crate) fn report_free_space(&self, available: u64) {
        self.shared.state().available = Some(available);
    }

    /// Reports these feature levels, one in each answer, and the last one from then on.
    pub(crate) fn report_levels(&self, levels: &[u32]) {
        self.shared.state().reported_levels = levels.to_vec();
    }

    /// Answers each request for a session with this error.
    pub(crate) fn refuse_sessions(&self, error: Error) {
        self.shared.state().session_refusal = Some(error);
    }

    /// Rejects admitted bytes that exceed a quota, as the namenodes do once a user's overdraft has reached its maximum.
    pub(crate) fn exhaust_overdrafts(&self) {
        self.shared.state().has_no_overdraft = true;
    }

    /// Lets `read` see what is stored of delegated inodes, without a recall.
    pub(crate) async fn despite_delegations<T>(&self, read: impl Future<Output = T>) -> T {
        self.shared.state().shows_delegated = true;
        let found = read.await;
        self.shared.state().shows_delegated = false;
        found
    }

    /// Returns the messages of clients since the last call.
    pub(crate) fn take_batches(&self) -> Vec<CallBatch> {
        std::mem::take(&mut self.shared.state().batches)
    }

    pub(crate) fn set_over_quota(&self, owners: &[fs::OverQuota]) {
        self.shared.state().over_quota = Some(OwnersOverQuota { owners: owners.to_vec() });
    }

    pub(crate) fn seen(&self) -> Vec<(u64, u64)> {
        self.shared.state().seen.clone()
    }

    /// Returns the delegated operations of each entry of the log since the last call.
    pub(crate) fn take_series(&self) -> Vec<Vec<fs::mutation::Op>> {
        std::mem::take(&mut self.shared.state().series)
    }

    pub(crate) fn bad(&self) -> Vec<ClientReplicaReport> {
        self.shared.state().bad.clone()
    }

    /// Purges removed snapshots, as the leader does, and checks the state.
    pub(crate) fn purge_and_check(&self) {
        loop {
            let mut next = None;
            let read = self.shared.store.read(&mut |view| {
                next = cairn_metadata::snapshot_purge::next(view)?;
                assert!(next.is_some() || cairn_metadata::check::check(view)?.is_empty());
                Ok(())
            });
            read.unwrap();
            let Some(seq) = next else { return };
            self.shared.propose(fs::mutation::Op::PurgeSnapshot(fs::PurgeSnapshot { seq }));
        }
    }

    /// Expires a session, with the commits that the datanodes have on record.
    pub(crate) fn expire(&self, session: u64, commits: Vec<fs::CommitRecord>) {
        let expire = fs::ExpireSession { session, commits, successor: 0 };
        self.shared.propose(fs::mutation::Op::ExpireSession(expire));
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Applies a mutation of the leader itself.
    fn propose(&self, op: fs::mutation::Op) {
        let (cred, mutation) = (Some(fs::Cred::root()), Some(fs::Mutation { op: Some(op) }));
        self.apply(fs::Command { cred, mutation, ..Default::default() });
    }

    fn apply(&self, command: fs::Command) -> fs::Outcome {
        let mut state = self.state();
        state.time_ns += 1_000_000;
        store::apply(&self.store, state.time_ns, command)
    }

    fn execute(&self, session: u64, call: Call) -> Reply {
        let cred = call.cred.unwrap_or_default();
        let result = match call.kind.unwrap() {
            call::Kind::Query(query) => {
                let mut answer = store::answer(&self.store, session, &cred, &query);
                if let Some(fs::answer::Result::Error(error)) = &answer.result
                    && let Some(conflict) = error.delegation
                    && self.state().shows_delegated
                {
                    answer = store::answer(&self.store, conflict.session, &cred, &query);
                }
                if let Some(fs::answer::Result::Fs(stats)) = &mut answer.result {
                    let mut state = self.state();
                    stats.feature_level = match state.reported_levels[..] {
                        [] => stats.feature_level,
                        [last] => last,
                        _ => state.reported_levels.remove(0),
                    };
                    if let Some(available) = state.available {
                        (stats.available, stats.capacity) = (available, 1 << 30);
                    }
                }
                if let Some(fs::answer::Result::Status(status)) = &mut answer.result {
                    let mut state = self.state();
                    state.statuses += 1;
                    for datanode in &mut status.datanodes {
                        let is_dead = state.dead.contains(&datanode.node);
                        datanode.set_liveness(if is_dead { fs::Liveness::Dead } else { fs::Liveness::Live });
                        datanode.available = 1 << 30;
                    }
                }
                if let Some(fs::answer::Result::Layout(layout)) = &mut answer.result {
                    let state = self.state();
                    let replicas = layout.chunks.iter_mut().flat_map(|chunk| &mut chunk.replicas);
                    for replica in replicas.filter(|replica| state.dead.contains(&replica.node)) {
                        replica.set_liveness(fs::Liveness::Dead);
                    }
                }
                reply::Result::Answer(answer)
            }
            call::Kind::Mutation(write) => {
                self.state().seen.push((session, write.seq));
                let mut op = write.mutation.unwrap().op;
                // A slow answer makes the client send a series again, which is applied only once.
                if let Some(fs::mutation::Op::ApplyDelegatedOps(series)) = &op
                    && self.state().seen.iter().filter(|seen| **seen == (session, write.seq)).count() == 1
                {
                    let ops = series.ops.iter().filter_map(|op| op.mutation.clone()?.op);
                    self.state().series.push(ops.collect());
                }
                if let Some(fs::mutation::Op::ReserveQuota(_)) = &op {
                    self.state().renewals.insert((session, write.seq));
                }
                if let Some(fs::mutation::Op::OpenSession(_)) = &op
                    && let Some(refusal) = self.state().session_refusal.clone()
                {
                    let error = Some(reply::Result::Error(refusal.into()));
                    return Reply { id: call.id, result: error, ..Reply::default() };
                }
                if let Some(fs::mutation::Op::Commit(commit)) = &mut op
                    && self.state().has_no_overdraft
                {
                    commit.files.iter_mut().for_each(|file| file.is_admitted = false);
                }
                if let Some(fs::mutation::Op::Allocate(ask)) = &mut op {
                    if self.state().full {
                        let error = Some(reply::Result::Error(ErrorCode::NoSpace.because("test").into()));
                        return Reply { id: call.id, result: error, ..Reply::default() };
                    }
                    let dead = self.state().dead.clone();
                    let all: Vec<u32> = (1..=self.nodes).filter(|node| !dead.contains(node)).collect();
                    let (avoid, mut targets): (Vec<u32>, Vec<u32>) =
                        all.into_iter().partition(|node| ask.exclude.contains(node));
                    targets.extend(avoid);
                    if self.state().places_as_wanted {
                        targets.truncate(ask.replication as usize);
                    }
                    ask.targets = targets;
                }
                let (cred, mutation) = (Some(cred), Some(fs::Mutation { op }));
                let command = fs::Command {
                    session,
                    seq: write.seq,
                    acked: write.acked,
                    cred,
                    mutation,
                    call: 0,
                    is_one_user: false,
                    lapsed_sessions: Vec::new(),
                    revocations: write.revocations,
                };
                reply::Result::Outcome(self.apply(command))
            }
        };
        Reply { id: call.id, result: Some(result), ..Reply::default() }
    }
}

impl Server {
    async fn frozen(&self) {
        let frozen = self.shared.state().frozen.contains(&self.index);
        if frozen {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the answer to a batch; `None`: the stream breaks.
    fn answer(&self, batch: CallBatch) -> Option<ReplyBatch> {
        let shared = &self.shared;
        let (leader, address) = {
            let state = shared.state();
            if state.replaced.contains(&self.index) {
                return None;
            }
            (state.leader, state.addresses[state.leader].clone())
        };
        shared.state().batches.push(batch.clone());
        let mut replies = Vec::new();
        let mut writes = false;
        for call in batch.calls {
            if leader != self.index {
                let error = Some(reply::Result::Error(ErrorCode::NotLeader.because("test").into()));
                replies.push(Reply {
                    id: call.id,
                    result: error,
                    leader_address: address.clone(),
                    ..Reply::default()
                });
                continue;
            }
            writes |= matches!(call.kind, Some(call::Kind::Mutation(_)));
            replies.push(shared.execute(batch.session, call));
        }
        let mut state = shared.state();
        if writes && state.swallow > 0 {
            state.swallow -= 1;
            return None;
        }
        let (session_expired, over_quota) = (state.confused, state.over_quota.clone());
        Some(ReplyBatch { replies, session_expired, over_quota, lease_ms: 30_000, ..ReplyBatch::default() })
    }
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Namenode for Server {
    type ClientStreamStream = ReceiverStream<Result<ReplyBatch, Status>>;
    type DatanodeStreamStream = Answers<NamenodeMessage>;
    type SnapshotMetadataStream = Answers<MetadataPart>;

    async fn client_stream(
        &self,
        request: Request<Streaming<CallBatch>>,
    ) -> Result<Response<Self::ClientStreamStream>, Status> {
        self.frozen().await;
        let mut calls = request.into_inner();
        let (answers, stream) = tokio::sync::mpsc::channel(16);
        let server = self.clone();
        tokio::spawn(async move {
            while let Ok(Some(batch)) = calls.message().await {
                server.frozen().await;
                let Some(replies) = server.answer(batch) else { return };
                if answers.send(Ok(replies)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn datanode_stream(
        &self,
        _: Request<Streaming<DatanodeMessage>>,
    ) -> Result<Response<Self::DatanodeStreamStream>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn balance(&self, _: Request<BalanceRequest>) -> Result<Response<BalanceReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn snapshot_metadata(
        &self,
        _: Request<SnapshotMetadataRequest>,
    ) -> Result<Response<Self::SnapshotMetadataStream>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn query_dashboard(&self, _: Request<DashboardQuery>) -> Result<Response<DashboardReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn get_leader(&self, _: Request<GetLeaderRequest>) -> Result<Response<GetLeaderReply>, Status> {
        self.frozen().await;
        let state = self.shared.state();
        Ok(Response::new(GetLeaderReply {
            cluster_id: if state.replaced.contains(&self.index) { "another" } else { "cluster" }.into(),
            id: self.index as u64 + 1,
            leader_id: state.leader as u64 + 1,
            leader_address: state.addresses[state.leader].clone(),
            term: state.term,
            namenodes: state.addresses.clone(),
            ..GetLeaderReply::default()
        }))
    }

    async fn report_bad_replica(
        &self,
        request: Request<ClientReplicaReport>,
    ) -> Result<Response<ClientReplicaReportReply>, Status> {
        self.shared.state().bad.push(request.into_inner());
        Ok(Response::new(ClientReplicaReportReply {}))
    }

    async fn change_membership(
        &self,
        _: Request<MembershipRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn set_datanode(
        &self,
        _: Request<SetDatanodeRequest>,
    ) -> Result<Response<SetDatanodeReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn forget_datanode(
        &self,
        _: Request<cairn_proto::control::ForgetDatanodeRequest>,
    ) -> Result<Response<cairn_proto::control::ForgetDatanodeReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn succeed_session(
        &self,
        _: Request<cairn_proto::control::SucceedSessionRequest>,
    ) -> Result<Response<cairn_proto::control::SucceedSessionReply>, Status> {
        Err(Status::unimplemented("succeed_session"))
    }

    async fn end_session(
        &self,
        _: Request<cairn_proto::control::EndSessionRequest>,
    ) -> Result<Response<cairn_proto::control::EndSessionReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn scrub(&self, _: Request<ScrubRequest>) -> Result<Response<ScrubReply>, Status> {
        Err(Status::unimplemented("test"))
    }
}
