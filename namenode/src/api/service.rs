//! The service `Namenode`: checks the callers and dispatches their requests.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::Env;
use cairn_host::clock::Clock;
use cairn_host::log_rate_limit::LogRateLimit;
use cairn_host::net::Network;
use cairn_host::tls::peer::PeerIdentity;
use cairn_metadata::{records, settings};
use cairn_ops::health::counted;
use cairn_proto::control::membership_request::Action;
use cairn_proto::control::namenode_server::Namenode;
use cairn_proto::control::{
    BalanceReply, BalanceRequest, CallBatch, ClientReplicaReport, ClientReplicaReportReply, DashboardQuery,
    DashboardReply, DatanodeMessage, EndSessionReply, EndSessionRequest, ForgetDatanodeReply,
    ForgetDatanodeRequest, GetLeaderReply, GetLeaderRequest, MembershipReply, MembershipRequest,
    MetadataPart, NamenodeMessage, ReplyBatch, ScrubReply, ScrubRequest, SetDatanodeReply,
    SetDatanodeRequest, SnapshotMetadataRequest, SucceedSessionReply, SucceedSessionRequest,
    namenode_message,
};
use cairn_proto::fs::{AdminState, Encryption};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::{Error, ErrorCode};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::api::audit::administrator::{self, Administrator};
use crate::api::auth;
use crate::api::client_stream;
use crate::api::connection_limit::ConnectionHandle;
use crate::api::leaving;
use crate::api::rights::{self, Rpc};
use crate::backup::{self, Backups};
use crate::dashboard;
use crate::leader::sessions;
use crate::membership::features;
use crate::membership::member::Member;
use crate::membership::node_state::NodeState;
use crate::membership::{apply_backlog, peer_client, upgrade};

/// Maximum number of messages queued between a stream's handler and the network.
const MAX_QUEUED_MESSAGES: usize = 64;
/// The same for a datanode, which one round may send orders for all its disks.
const MAX_QUEUED_ORDERS: usize = 1024;
/// Time limit for the answer of a namenode that wants to join.
const JOINER_TIMEOUT: Duration = cairn_host::net::FIRST_REPLY_TIMEOUT;

/// Serves the namenode on `node_state`.
pub struct NamenodeService {
    node_state: Arc<NodeState>,
    network: Arc<dyn Network>,
    backups: Backups,
    clock: Arc<dyn Clock>,
    /// Becomes true when the namenode stops: streams end then.
    closing: watch::Receiver<bool>,
    /// Runs the streams of datanodes and backups, also if their connection is on the Raft thread.
    main_runtime: Handle,
}

impl NamenodeService {
    /// Creates the service of a namenode.
    pub fn new(node_state: Arc<NodeState>, host: &Env, closing: watch::Receiver<bool>) -> NamenodeService {
        let Env { network, clock, .. } = host.clone();
        NamenodeService {
            node_state,
            network,
            backups: Backups::default(),
            clock,
            closing,
            main_runtime: Handle::current(),
        }
    }

    /// Returns the caller if it may use `rpc`, and marks its connection as trusted.
    fn authorize<T>(&self, request: &Request<T>, rpc: Rpc) -> Result<PeerIdentity, Status> {
        // A request without a connection is a call from this process.
        let Some(connection) = ConnectionHandle::of(request) else { return Ok(PeerIdentity::Unchecked) };
        let caller = self.node_state.effective(connection.caller());
        if !rpc.allows(&caller) {
            static LINES: LogRateLimit = LogRateLimit::new();
            if let Some(left_out) = LINES.admit() {
                tracing::warn!(%caller, ?rpc, left_out, "request rejected: the certificate does not allow it");
            }
            return Err(Status::permission_denied(rights::refusal(&caller)));
        }
        connection.trust();
        Ok(caller)
    }

    /// Runs a stream's handler until it ends or the namenode stops.
    fn spawn(&self, runtime: &Handle, handler: impl Future<Output = ()> + Send + 'static) {
        let mut closing = self.closing.clone();
        runtime.spawn(async move {
            tokio::select! {
                () = handler => {}
                // An error means that the namenode is gone altogether.
                _ = closing.wait_for(|&closing| closing) => {}
            }
        });
    }

    fn leader(&self) -> Result<Arc<Member>, Error> {
        let member = self.node_state.member();
        let member =
            member.ok_or_else(|| ErrorCode::NoLeader.because("this namenode is not part of a group yet"))?;
        match member.refusal() {
            Some(error) => Err(error),
            None => Ok(member),
        }
    }

    /// As [`NamenodeService::leader`], for a request that only administrators may make.
    fn leader_for(&self, caller: &PeerIdentity, uid: Option<u32>) -> Result<Arc<Member>, Error> {
        auth::check_administrator(caller, uid)?;
        self.leader()
    }

    /// Writes an administrator's request to the audit log, also one that was rejected.
    fn audit(&self, by: &Administrator, operation: &str, target: &str, error: Option<&Error>) {
        if let Some(member) = self.node_state.member() {
            by.log(&member, operation, target, error);
        }
    }

    async fn change(
        &self,
        by: &Administrator,
        request: &MembershipRequest,
    ) -> Result<MembershipReply, Error> {
        let action = Action::try_from(request.action)
            .map_err(|_| ErrorCode::Malformed.because("an unknown action"))?;
        if action == Action::Join
            && let Some(offer) = self.node_state.offer_for(&request.address)
        {
            // A group that is being formed assigns ids before it has a leader.
            return Ok(offer);
        }
        let member = self.leader()?;
        let mut reply = MembershipReply::default();
        // Recorded after the checks and before the change, after which this namenode may not lead.
        let ordered = |what: &str| {
            let address = member.group.address_of(request.id).unwrap_or_default();
            by.record(&member, format!("{what} namenode {} ({address}) ordered", request.id))
        };
        match action {
            Action::Join => {
                check_encryption(&member, request)?;
                let _same_level = member.admission.lock().await;
                check_joiner(&self.network, &member, &request.address).await?;
                reply.id = member.group.admit(&request.address).await?;
                reply.cluster_id = member.group.cluster_id().to_owned();
            }
            Action::Remove => member.group.remove(request.id, ordered("removal of")).await?,
            Action::TransferLeader => {
                apply_backlog::check_transfer(&member.group.namenodes(), request.id)?;
                member.group.transfer_leader(request.id, ordered("transfer of the lead to")).await?
            }
            Action::FinalizeUpgrade => {
                reply.previous_level = upgrade::finalize(&member, request.uid).await?;
                reply.feature_level = FEATURE_LEVEL;
            }
        }
        Ok(reply)
    }
}

/// Refuses a joining namenode with a plain disk, if the cluster requires encryption.
fn check_encryption(member: &Member, request: &MembershipRequest) -> Result<(), Error> {
    let is_encrypted = matches!(request.encryption(), Encryption::DmCrypt | Encryption::Assumed);
    if is_encrypted || !settings::requires_encryption(&member.view(records::meta)?.unwrap_or_default()) {
        return Ok(());
    }
    Err(ErrorCode::NotPermitted.because(format!(
        "namenode {} refused: its disk is not encrypted, and the cluster has `require_encryption` on; \
         encrypt it or set `assume_encrypted`, and restart the namenode",
        request.address
    )))
}

/// Checks that a joining namenode is reachable at its address, and blank: a running member must not be
/// replaced because another namenode was given its address.
async fn check_joiner(network: &Arc<dyn Network>, member: &Member, address: &str) -> Result<(), Error> {
    let mut client = peer_client::namenode(network, address)?;
    let answer = tokio::time::timeout(JOINER_TIMEOUT, client.get_leader(GetLeaderRequest {})).await;
    let reply = match answer {
        Ok(Ok(reply)) => reply.into_inner(),
        _ => return Err(ErrorCode::Unavailable.because(format!("the leader does not reach {address}"))),
    };
    let level = features::stored_level(&*member.store).unwrap_or(0);
    features::check_namenode(reply.feature_level, level)
        .map_err(|why| ErrorCode::UnsupportedVersion.because(format!("namenode {address} refused: {why}")))?;
    if reply.blank {
        return Ok(());
    }
    if reply.cluster_id != member.group.cluster_id() {
        return Err(ErrorCode::WrongCluster.because(format!("the namenode at {address}")));
    }
    Err(ErrorCode::Exists.because(format!("namenode {} at {address} is a member already", reply.id)))
}

#[tonic::async_trait]
impl Namenode for NamenodeService {
    type ClientStreamStream = ReceiverStream<Result<ReplyBatch, Status>>;
    type DatanodeStreamStream = ReceiverStream<Result<NamenodeMessage, Status>>;
    type SnapshotMetadataStream = ReceiverStream<Result<MetadataPart, Status>>;

    async fn client_stream(
        &self,
        request: Request<Streaming<CallBatch>>,
    ) -> Result<Response<Self::ClientStreamStream>, Status> {
        let caller = self.authorize(&request, Rpc::ClientStream)?;
        // The stream derives the right and the groups from the certificate again, for each batch.
        let caller = ConnectionHandle::of(&request).map_or(caller, |connection| connection.caller().clone());
        let (outgoing, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let serving = client_stream::serve(self.node_state.clone(), caller, request.into_inner(), outgoing);
        self.spawn(&Handle::current(), serving);
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn datanode_stream(
        &self,
        request: Request<Streaming<DatanodeMessage>>,
    ) -> Result<Response<Self::DatanodeStreamStream>, Status> {
        self.authorize(&request, Rpc::DatanodeStream)?;
        let (outgoing, receiver) = mpsc::channel(MAX_QUEUED_ORDERS);
        match self.leader() {
            Ok(member) => {
                let incoming = request.into_inner();
                self.spawn(&self.main_runtime, async move {
                    member.replication.serve_datanode(incoming, outgoing).await
                });
            }
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                let kind = Some(namenode_message::Kind::Refused(error.into()));
                // There is room: nothing was sent yet.
                let _ = outgoing.try_send(Ok(NamenodeMessage { kind, leader_address }));
            }
        }
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn get_leader(&self, _: Request<GetLeaderRequest>) -> Result<Response<GetLeaderReply>, Status> {
        Ok(Response::new(GetLeaderReply { now_ns: self.clock.now_ns(), ..self.node_state.leader_info() }))
    }

    async fn report_bad_replica(
        &self,
        request: Request<ClientReplicaReport>,
    ) -> Result<Response<ClientReplicaReportReply>, Status> {
        self.authorize(&request, Rpc::ReportBadReplica)?;
        let member = self.leader().map_err(|error| Status::unavailable(error.to_string()))?;
        member.replication.report_bad(request.into_inner());
        Ok(Response::new(ClientReplicaReportReply {}))
    }

    async fn change_membership(
        &self,
        request: Request<MembershipRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        let joins = request.get_ref().action == Action::Join as i32;
        let caller = self.authorize(&request, if joins { Rpc::JoinGroup } else { Rpc::ChangeMembership })?;
        let request = request.into_inner();
        let by = Administrator::new(&caller, request.uid);
        let changed = match auth::check_administrator(&caller, request.uid) {
            Ok(()) => self.change(&by, &request).await,
            Err(error) => Err(error),
        };
        let (operation, target) = match request.action() {
            Action::Join => ("add_namenode", request.address.clone()),
            Action::Remove => ("remove_namenode", request.id.to_string()),
            Action::TransferLeader => ("transfer_leader", request.id.to_string()),
            Action::FinalizeUpgrade => ("finalize_upgrade", String::new()),
        };
        // A namenode that wants to join asks until it may.
        if !joins || changed.is_ok() {
            self.audit(&by, operation, &target, changed.as_ref().err());
        }
        let reply = changed.unwrap_or_else(|error| {
            let leader_address = self.node_state.leader_info().leader_address;
            MembershipReply { error: Some(error.into()), leader_address, ..MembershipReply::default() }
        });
        Ok(Response::new(reply))
    }

    async fn query_dashboard(
        &self,
        request: Request<DashboardQuery>,
    ) -> Result<Response<DashboardReply>, Status> {
        let caller = self.authorize(&request, Rpc::QueryDashboard)?;
        Ok(Response::new(
            dashboard::answer_peer(&self.node_state, &caller, self.leader(), request.into_inner()).await,
        ))
    }

    async fn succeed_session(
        &self,
        request: Request<SucceedSessionRequest>,
    ) -> Result<Response<SucceedSessionReply>, Status> {
        let caller = self.authorize(&request, Rpc::SucceedSession)?;
        let reply =
            async { sessions::succeed(&*self.leader()?, &auth::owner(&caller), request.into_inner()).await };
        Ok(Response::new(reply.await.unwrap_or_else(|error| SucceedSessionReply {
            error: Some(error.into()),
            leader_address: self.node_state.leader_info().leader_address,
            ..SucceedSessionReply::default()
        })))
    }

    async fn end_session(
        &self,
        request: Request<EndSessionRequest>,
    ) -> Result<Response<EndSessionReply>, Status> {
        let caller = self.authorize(&request, Rpc::EndSession)?;
        let request = request.get_ref();
        let (by, target) = (Administrator::new(&caller, request.uid), request.session.to_string());
        let ended = async {
            let member = self.leader_for(&caller, request.uid)?;
            let wait = sessions::end(&member, request).await?;
            if let Some(wait) = &wait {
                let how = if request.force { " by force" } else { "" };
                let sentence = format!("session {target} ended{how} ({})", wait.client);
                if !administrator::is_recorded(&member, &sentence) {
                    by.did(&member, "end_session", &target, sentence).await;
                }
            }
            Ok(wait)
        };
        let ended = ended.await.inspect_err(|error| self.audit(&by, "end_session", &target, Some(error)));
        Ok(Response::new(match ended {
            Ok(wait) => EndSessionReply { wait, ..EndSessionReply::default() },
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                EndSessionReply { error: Some(error.into()), leader_address, wait: None }
            }
        }))
    }

    async fn forget_datanode(
        &self,
        request: Request<ForgetDatanodeRequest>,
    ) -> Result<Response<ForgetDatanodeReply>, Status> {
        let caller = self.authorize(&request, Rpc::ForgetDatanode)?;
        let done = async {
            let member = self.leader_for(&caller, request.get_ref().uid)?;
            leaving::check_own(&member, &caller, request.get_ref().node)?;
            member.replication.forget(request.get_ref()).await
        };
        let done = done.await;
        if !done.as_ref().is_ok_and(|step| !step.end) {
            let ForgetDatanodeRequest { node, uid } = *request.get_ref();
            self.audit(
                &Administrator::new(&caller, uid),
                "forget_datanode",
                &node.to_string(),
                done.as_ref().err(),
            );
        }
        Ok(Response::new(match done {
            Ok(step) => ForgetDatanodeReply { step: Some(step), ..ForgetDatanodeReply::default() },
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                ForgetDatanodeReply { error: Some(error.into()), leader_address, step: None }
            }
        }))
    }

    async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubReply>, Status> {
        let caller = self.authorize(&request, Rpc::Scrub)?;
        let request = request.get_ref();
        let by = Administrator::new(&caller, request.uid);
        let what = match request.chunks.len() as u64 {
            0 => "all replicas".into(),
            count => counted(count, "chunk"),
        };
        let target = match request.node {
            0 => what,
            node => format!("{what} on datanode {node}"),
        };
        let sent = async {
            let member = self.leader_for(&caller, request.uid)?;
            let sent = member.replication.scrub(request)?;
            by.did(&member, "scrub", &target, format!("scrub of {target} ordered")).await;
            Ok(sent)
        };
        let sent = sent.await.inspect_err(|error| self.audit(&by, "scrub", &target, Some(error)));
        let reply = match sent {
            Ok(datanodes) => ScrubReply { datanodes, ..ScrubReply::default() },
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                ScrubReply { error: Some(error.into()), leader_address, datanodes: 0 }
            }
        };
        Ok(Response::new(reply))
    }

    async fn balance(&self, request: Request<BalanceRequest>) -> Result<Response<BalanceReply>, Status> {
        let caller = self.authorize(&request, Rpc::Balance)?;
        let request = request.get_ref();
        let (by, percent) = (Administrator::new(&caller, request.uid), request.threshold_percent);
        let target = percent.to_string();
        let done = async {
            let member = self.leader_for(&caller, request.uid)?;
            let was_balancing = member.replication.is_balancing();
            let reply = member.replication.balance(request)?;
            match (was_balancing, percent) {
                (false, 1..) => {
                    by.did(&member, "balance", &target, format!("balancing to within {percent} % begun"))
                        .await
                }
                (true, 0) => by.did(&member, "balance", &target, "balancing ended".into()).await,
                _ => {}
            }
            Ok(reply)
        };
        let done = done.await.inspect_err(|error| self.audit(&by, "balance", &target, Some(error)));
        Ok(Response::new(done.unwrap_or_else(|error| {
            let leader_address = self.node_state.leader_info().leader_address;
            BalanceReply { error: Some(error.into()), leader_address, ..BalanceReply::default() }
        })))
    }

    async fn snapshot_metadata(
        &self,
        request: Request<SnapshotMetadataRequest>,
    ) -> Result<Response<Self::SnapshotMetadataStream>, Status> {
        let caller = self.authorize(&request, Rpc::SnapshotMetadata)?;
        let (outgoing, receiver) = mpsc::channel(1);
        let by = Administrator::new(&caller, request.get_ref().uid);
        let leader = self.leader_for(&caller, request.get_ref().uid);
        self.audit(&by, "backup_metadata", "", leader.as_ref().err());
        match leader {
            Ok(member) => {
                by.record(&member, "backup of the metadata begun".into()).await;
                let recalls = self.node_state.recalls.clone();
                self.spawn(&self.main_runtime, backup::send(member, recalls, self.backups.clone(), outgoing));
            }
            Err(error) => {
                let leader_address = self.node_state.leader_info().leader_address;
                // There is room: nothing was sent yet.
                let _ = outgoing.try_send(Ok(MetadataPart {
                    error: Some(error.into()),
                    leader_address,
                    ..MetadataPart::default()
                }));
            }
        }
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn set_datanode(
        &self,
        request: Request<SetDatanodeRequest>,
    ) -> Result<Response<SetDatanodeReply>, Status> {
        let caller = self.authorize(&request, Rpc::SetDatanode)?;
        let done = async {
            let member = self.leader_for(&caller, request.get_ref().uid)?;
            leaving::check_state(&member, &caller, request.get_ref())?;
            member.replication.set_state(request.get_ref()).await
        };
        let done = done.await;
        let request = request.get_ref();
        let operation = match request.state() {
            AdminState::Normal => "recommission",
            AdminState::Decommissioning => "decommission",
            AdminState::Maintenance => "maintenance",
        };
        let nodes =
            Vec::from_iter([request.node].iter().chain(&request.others).map(u32::to_string)).join(",");
        self.audit(&Administrator::new(&caller, request.uid), operation, &nodes, done.as_ref().err());
        let reply = match done {
            Ok(changed) => SetDatanodeReply { changed, ..SetDatanodeReply::default() },
            Err(error) => SetDatanodeReply {
                error: Some(error.into()),
                leader_address: self.node_state.leader_info().leader_address,
                ..SetDatanodeReply::default()
            },
        };
        Ok(Response::new(reply))
    }
}
