//! The gRPC service that receives Raft messages.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::raft_server::Raft as RaftRpc;
use cairn_proto::control::{RaftBytes, SnapshotPart};
use cairn_proto::fs::{RecordBackup, mutation, outcome};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;
use cairn_proto::{Error, ErrorCode};
use futures::stream::{BoxStream, StreamExt};
use openraft::raft::{TransferLeaderError, TransferLeaderRequest};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::RaftHandle;
use super::append_answers::{Append, answer_all};
use super::campaign::PATIENCE;
use super::snapshot::{self, Content, Snapshot};
use super::snapshot_receive;
use super::types::{Types, saved_vote};
use super::wire::{self, Ballot, Progress, SnapshotHead};
use crate::api::connection_limit::ConnectionHandle;
use crate::api::rights::Rpc;
use crate::membership::node_state::NodeState;
use crate::membership::peer_client;
use crate::propose::own;
use crate::repeated_log::RepeatedLog;

/// Time limit for the leader to record a backup.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the Raft group of the namenode on `node_state`, once that group runs.
pub struct RaftService {
    node_state: Arc<NodeState>,
    /// Becomes true when the namenode stops: streams end then.
    closing: watch::Receiver<bool>,
}

impl RaftService {
    /// Creates the service of a namenode.
    pub fn new(node_state: Arc<NodeState>, closing: watch::Receiver<bool>) -> RaftService {
        RaftService { node_state, closing }
    }

    /// Rejects callers that may not act as a namenode.
    fn check<T>(request: &Request<T>) -> Result<Option<ConnectionHandle>, Status> {
        let pass = ConnectionHandle::of(request);
        if let Some(caller) =
            pass.as_ref().map(ConnectionHandle::caller).filter(|caller| !Rpc::Raft.allows(caller))
        {
            static LINES: RepeatedLog = RepeatedLog::new();
            if LINES.admit(&caller.to_string()) {
                tracing::warn!("Raft message rejected: {caller} has no namenode certificate; issue one");
            }
            return Err(Status::permission_denied("the certificate does not allow this"));
        }
        Ok(pass)
    }

    /// Accepts a message from a member.
    fn admit(&self, request: Request<RaftBytes>) -> Result<(RaftBytes, RaftHandle), Status> {
        let pass = RaftService::check(&request)?;
        let message = request.into_inner();
        let group = group_for(&self.node_state, &message, pass.as_ref())?;
        Ok((message, group))
    }
}

/// Returns the group that a message is for, and marks its connection as trusted: it is not closed at the limit.
/// A namenode whose disk was wiped must not answer under its earlier id, and a member of one cluster not for
/// another cluster.
fn group_for(
    node_state: &NodeState,
    message: &RaftBytes,
    connection: Option<&ConnectionHandle>,
) -> Result<RaftHandle, Status> {
    let group = node_state.group_for(message)?;
    if let Err(why) = group.settings.required_level.check_member(message.feature_level) {
        return Err(Status::failed_precondition(format!("namenode {} is rejected: {why}", message.from)));
    }
    if let Some(connection) = connection {
        connection.trust();
    }
    Ok(group)
}

/// Decodes the content of a message.
pub fn read<T: DeserializeOwned>(message: &RaftBytes) -> Result<T, Status> {
    wire::decode(&message.payload).map_err(garbled)
}

/// Returns the status for a message that cannot be read.
pub fn garbled(error: std::io::Error) -> Status {
    Status::invalid_argument(format!("Raft message: {error}"))
}

/// Returns the status of a namenode that is stopping.
pub fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

impl RaftHandle {
    async fn answer_candidate(&self, message: wire::VoteRequest) -> Result<wire::VoteAnswer, Status> {
        let own = saved_vote(&self.log).map_err(stopped)?;
        let request = message.for_voter(own);

        let answer = match message.ballot {
            Ballot::PreVote => self.raft.pre_vote(request).await,
            Ballot::Vote => {
                // Not to a rival in the same term: after a split vote, one of the two has to go on.
                if own.is_none_or(|own| own.leader_id.term < request.vote.leader_id.term) {
                    self.campaign.give_way();
                }
                self.raft.vote(request).await
            }
        };
        answer.map(Into::into).map_err(stopped)
    }

    /// Obeys a transfer. The library gives a successor only the shortest election timeout to sync the leader's entries.
    async fn accept_transfer(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> Result<wire::TransferAnswer, Status> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.raft.handle_transfer_leader(request.clone()).await.map_err(stopped)? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                answer => return Ok(answer.map_err(Into::into)),
            }
        }
    }

    /// Receives a snapshot from `offset` on, and installs it.
    async fn receive_snapshot(
        self,
        head: RaftBytes,
        offset: Option<u64>,
        mut parts: Streaming<SnapshotPart>,
    ) -> Result<Response<RaftBytes>, Status> {
        let (vote, meta) = read::<SnapshotHead>(&head)?.into_parts().map_err(garbled)?;
        let _turn = self.receiver.begin()?;
        self.contact.record_leader();
        // Logged seldom: the leader sends a snapshot again and again to a namenode that has no room for it.
        static LINES: RepeatedLog = RepeatedLog::new();
        let resumed_at = offset.filter(|&offset| offset > 0);
        if LINES.admit(&format!("{meta} {}", resumed_at.is_some())) {
            tracing::info!(%meta, from = head.from, resumed_at, "receiving a snapshot");
        }
        let received = self.receiver.receive(&head, offset, &mut parts).await?;
        tracing::info!(%meta, "installing the snapshot; this namenode answers again when its store is built");
        let _busy = self.contact.busy_with_snapshot(self.id);
        let snapshot = Snapshot { meta, snapshot: Content::File(received) };
        let answer = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(self.reply(&head, &wire::Vote::from(answer.vote))))
    }

    /// Returns how far the transfer with this first message has come.
    async fn progress_of(&self, head: &RaftBytes) -> Result<Progress, Status> {
        let (vote, meta) = read::<SnapshotHead>(head)?.into_parts().map_err(garbled)?;
        // Before the store is read: an installation that ends in between counts as busy or as done, never as lost.
        let progress = self.receiver.progress(head).await?;
        let own = snapshot::current(&self.store).map_err(stopped)?;
        if own.meta.last_log_id < meta.last_log_id {
            return Ok(progress);
        }
        // The library judges the vote, and does not look into a snapshot that is not newer than its state.
        let answer = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: own.snapshot }).await;
        Ok(Progress::Installed(answer.map_err(stopped)?.vote.into()))
    }

    /// Sends the record of this namenode's backup to the leader, and waits until it is applied.
    pub async fn forward_backup(&self, backup: &RecordBackup) -> Result<(), Error> {
        let (to, address) = self.leadership().leader.ok_or(ErrorCode::NoLeader)?;
        let message = RaftBytes {
            certificate: None,
            disk: None,
            progress: None,
            cluster_id: self.cluster_id.clone(),
            payload: backup.encode_to_vec().into(),
            from: self.id,
            to,
            feature_level: FEATURE_LEVEL,
            version: String::new(),
            incarnation: self.settings.incarnation,
            needed_from: 0,
        };
        let mut leader = RaftClient::new(peer_client::connect_lazily(&self.settings.network, &address)?);
        match tokio::time::timeout(FORWARD_TIMEOUT, leader.record_backup(message)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => {
                Err(ErrorCode::Unavailable.because(format!("{address}: {}", status.message())))
            }
            Err(_) => Err(ErrorCode::Timeout.because(address)),
        }
    }

    /// Returns the answer to a message.
    pub(super) fn reply(&self, to: &RaftBytes, message: &impl Serialize) -> RaftBytes {
        RaftBytes {
            certificate: self.certificate(),
            disk: self.settings.space.report(),
            progress: Some(self.progress()),
            cluster_id: self.cluster_id.clone(),
            payload: wire::encode(message),
            from: self.id,
            to: to.from,
            feature_level: FEATURE_LEVEL,
            version: VERSION.into(),
            incarnation: to.incarnation,
            needed_from: 0,
        }
    }
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    async fn append_entries(&self, request: Request<RaftBytes>) -> Result<Response<RaftBytes>, Status> {
        let (message, group) = self.admit(request)?;
        Append { group, message }.answer_alone().await.map(Response::new)
    }

    type StreamEntriesStream = BoxStream<'static, Result<RaftBytes, Status>>;

    async fn stream_entries(
        &self,
        request: Request<Streaming<RaftBytes>>,
    ) -> Result<Response<Self::StreamEntriesStream>, Status> {
        let pass = RaftService::check(&request)?;
        let (node_state, mut closing) = (Arc::clone(&self.node_state), self.closing.clone());
        // An error means that the namenode is gone altogether.
        let closed = async move { drop(closing.wait_for(|&closing| closing).await) };
        let appends = request.into_inner().take_until(closed).map(move |message| {
            let message = message?;
            Ok(Append { group: group_for(&node_state, &message, pass.as_ref())?, message })
        });
        Ok(Response::new(answer_all(appends).boxed()))
    }

    async fn vote(&self, request: Request<RaftBytes>) -> Result<Response<RaftBytes>, Status> {
        let (message, group) = self.admit(request)?;
        let answer = group.answer_candidate(read(&message)?).await?;
        Ok(Response::new(group.reply(&message, &answer)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<RaftBytes>, Status> {
        RaftService::check(&request)?;
        let mut parts = request.into_inner();
        let first = snapshot_receive::next(&mut parts).await?.unwrap_or_default();
        let head =
            first.head.ok_or_else(|| Status::invalid_argument("a snapshot starts with its description"))?;
        let group = group_for(&self.node_state, &head, None)?;
        // In a task that outlives a broken call: it syncs what has arrived, or completes the installation.
        cairn_host::spawn(group.receive_snapshot(head, first.offset, parts)).await.map_err(stopped)?
    }

    async fn snapshot_progress(&self, request: Request<RaftBytes>) -> Result<Response<RaftBytes>, Status> {
        let (head, group) = self.admit(request)?;
        Ok(Response::new(group.reply(&head, &group.progress_of(&head).await?)))
    }

    async fn record_backup(&self, request: Request<RaftBytes>) -> Result<Response<RaftBytes>, Status> {
        let (message, group) = self.admit(request)?;
        let backup = RecordBackup::decode(&*message.payload)
            .map_err(|error| Status::invalid_argument(format!("record of a backup: {error}")))?;
        let member = self.node_state.member().ok_or_else(|| stopped("this namenode is stopping"))?;
        let outcome = member.proposer.propose(own(mutation::Op::RecordBackup(backup))).await;
        match outcome.map_err(stopped)?.result {
            Some(outcome::Result::Error(error)) => Err(Status::failed_precondition(error.detail)),
            _ => Ok(Response::new(group.reply(&message, &()))),
        }
    }

    async fn transfer_leader(&self, request: Request<RaftBytes>) -> Result<Response<RaftBytes>, Status> {
        let (message, group) = self.admit(request)?;
        let answer = group.accept_transfer(read::<wire::TransferRequest>(&message)?.into()).await?;
        Ok(Response::new(group.reply(&message, &answer)))
    }
}
