//! Raft messages over gRPC: the types of `wire.rs`, with both members' ids.

use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::disk::SharedDisk;
use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::{GetLeaderRequest, RaftBytes};
use cairn_proto::limits::{FEATURE_LEVEL, MAX_MESSAGE, MIN_FEATURE_LEVEL};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, LogIdOptionExt, OptionalSend};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::append_link::AppendLink;
use super::append_stream;
use super::append_window::APPEND_TIMEOUT;
use super::contact::Contact;
use super::heartbeat::{Answer, Heartbeats};
use super::retention::Retention;
use super::snapshot::{Content, Snapshot};
use super::snapshot_send::{Source, Transfer};
use super::types::{Types, Vote};
use super::wire::{self, AppendRange, Ballot};
use crate::disk_space::DiskSpace;
use crate::log::Log;
use crate::membership::{features, peer_client};

/// Timeout of a vote or a transfer, which wait for the receiver's fsync, and the longest of any message without entries.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum timeout of a pre-vote. The library repeats it meanwhile.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of one encoded message in bytes: a batch with the largest command, and its envelope.
pub const MESSAGE_LIMIT: usize = 2 * MAX_MESSAGE;

/// Results of a stream of append requests, in order.
type AppendResults<'s> =
    BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>;

/// Makes connections to the other members.
#[derive(Debug, Clone)]
pub struct Network {
    /// Id of this namenode.
    pub id: u64,
    /// Id of the cluster that both sides must belong to.
    pub cluster_id: String,
    /// Incarnation of the group that both sides must belong to.
    pub incarnation: u64,
    /// The disk of this namenode.
    pub disk: SharedDisk,
    /// The space on it.
    pub space: DiskSpace,
    /// Network to the other members.
    pub network: Arc<dyn cairn_host::net::Network>,
    /// The log of this namenode.
    pub log: Log,
    /// What the members need of it.
    pub retention: Retention,
    /// Contact with the other members.
    pub contact: Contact,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Time after which one fails.
    pub heartbeat_timeout: Duration,
}

/// A connection to one member.
pub struct Peer {
    network: Network,
    target: u64,
    client: Option<RaftClient<Channel>>,
    address: String,
    /// The link for append requests, while none is in flight. The library asks for a `Sync` type.
    idle_link: Mutex<Option<AppendLink>>,
    /// The unanswered heartbeats, if this connection is for heartbeats.
    heartbeats: Option<Heartbeats>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        let client = peer_client::connect_lazily(&self.network, &node.addr).ok().map(|channel| {
            RaftClient::new(channel)
                .max_decoding_message_size(MESSAGE_LIMIT)
                .max_encoding_message_size(MESSAGE_LIMIT)
        });
        Peer {
            network: self.clone(),
            target,
            client,
            address: node.addr.clone(),
            idle_link: Mutex::default(),
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        let peer = self.new_client(target, node).await;
        Peer { heartbeats: Some(Heartbeats::new(self.heartbeat, self.heartbeat_timeout)), ..peer }
    }
}

fn failed(status: Status) -> RPCError<Types> {
    match status.code() {
        // There is no namenode at this address, or another one: an immediate retry is useless.
        Code::Unavailable | Code::FailedPrecondition | Code::Unimplemented => {
            RPCError::Unreachable(Unreachable::new(&status))
        }
        _ => RPCError::Network(NetworkError::new(&status)),
    }
}

/// Returns the error for an answer that cannot be read.
pub fn garbled(error: std::io::Error) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}

/// Returns the innermost cause of an error: the outer layers carry no details.
fn cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Waits for the answer to a message, for at most `limit`.
async fn answer<R: DeserializeOwned>(
    sent: impl Future<Output = Result<tonic::Response<RaftBytes>, Status>>,
    limit: Duration,
    contact: &Contact,
    target: u64,
) -> Result<R, RPCError<Types>> {
    let answered = within(Instant::now() + limit, sent, contact, target).await?;
    read_answer(answered.into_inner(), contact, target)
}

/// Waits for a step of a call until `deadline`, and records its failure.
async fn within<T>(
    deadline: Instant,
    step: impl Future<Output = Result<T, Status>>,
    contact: &Contact,
    target: u64,
) -> Result<T, RPCError<Types>> {
    let Ok(done) = timeout_at(deadline, step).await else {
        contact.record(target, Some("request timed out".into()));
        return Err(RPCError::Network(NetworkError::from_string(format!(
            "no answer from namenode {target}"
        ))));
    };
    done.inspect_err(|status| contact.record(target, Some(failure(status)))).map_err(failed)
}

fn read_answer<R: DeserializeOwned>(
    answer: RaftBytes,
    contact: &Contact,
    target: u64,
) -> Result<R, RPCError<Types>> {
    let accepted = accept(answer, contact, target);
    contact.record(target, accepted.as_ref().err().map(failure));
    wire::decode(&accepted.map_err(failed)?.payload).map_err(garbled)
}

/// Rejects the answer of a member whose program is too old for the cluster.
pub fn accept(answer: RaftBytes, contact: &Contact, target: u64) -> Result<RaftBytes, Status> {
    contact.check_answer(target, &answer).map_err(Status::failed_precondition)?;
    Ok(answer)
}

/// Returns why a message failed.
fn failure(status: &Status) -> String {
    if status.code() == Code::FailedPrecondition { status.message().to_owned() } else { cause(status) }
}

impl Peer {
    fn client(&self) -> Result<RaftClient<Channel>, RPCError<Types>> {
        let unusable =
            || RPCError::Unreachable(Unreachable::from_string(format!("bad address {}", self.address)));
        self.client.clone().ok_or_else(unusable)
    }

    fn envelope(&self, message: &impl Serialize) -> RaftBytes {
        RaftBytes {
            certificate: None,
            disk: None,
            progress: None,
            cluster_id: self.network.cluster_id.clone(),
            payload: wire::encode(message),
            from: self.network.id,
            to: self.target,
            feature_level: FEATURE_LEVEL,
            version: String::new(),
            incarnation: self.network.incarnation,
            needed_from: self.network.retention.needed_from(),
        }
    }

    /// Sends one message and waits for its answer, for at most `limit`.
    async fn call<R: DeserializeOwned, F, Fut>(
        &self,
        message: &impl Serialize,
        limit: Duration,
        method: F,
    ) -> Result<R, RPCError<Types>>
    where
        F: FnOnce(RaftClient<Channel>, RaftBytes) -> Fut,
        Fut: Future<Output = Result<tonic::Response<RaftBytes>, Status>>,
    {
        let sent = method(self.client()?, self.envelope(message));
        answer(sent, limit, &self.network.contact, self.target).await
    }

    pub(super) fn log(&self) -> &Log {
        &self.network.log
    }

    /// Returns the idle link, or else a new one.
    pub(super) async fn take_link(&mut self) -> Result<AppendLink, RPCError<Types>> {
        if let Some(link) = self.idle_link.get_mut().take() {
            return Ok(link);
        }
        let client = self.client()?;
        let opening = async {
            self.check_version().await?;
            AppendLink::open(client).await
        };
        within(Instant::now() + APPEND_TIMEOUT, opening, &self.network.contact, self.target).await
    }

    /// Fails unless the member is known to be served. Rejecting its answers is not enough: a namenode of the first release
    /// would apply entries of any level by its own rules, and keep a diverged store.
    async fn check_version(&self) -> Result<(), Status> {
        let Network { contact, network, .. } = &self.network;
        if contact.program(self.target).is_some_and(|(_, level)| level >= MIN_FEATURE_LEVEL) {
            return Ok(());
        }

        let reply = peer_client::namenode(network, &self.address)
            .map_err(|error| Status::unavailable(error.to_string()))?
            .get_leader(GetLeaderRequest {})
            .await?;
        features::check_namenode(reply.into_inner().feature_level, MIN_FEATURE_LEVEL)
            .map_err(Status::failed_precondition)
    }

    /// Keeps a link on which all requests are answered.
    pub(super) fn keep_link(&mut self, link: AppendLink) {
        *self.idle_link.get_mut() = Some(link);
    }

    /// Encodes an append request.
    pub(super) fn append_message(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<RaftBytes, RPCError<Types>> {
        if self.network.retention.is_overdue(request.prev_log_id.next_index()) {
            return Err(NetworkError::from_string("the log that the member lacks is being purged").into());
        }
        Ok(self.envelope(&wire::AppendRequest::from(request)))
    }

    /// Waits for the next answer on a link.
    pub(super) async fn receive(&self, link: &mut AppendLink, deadline: Instant) -> Answer {
        let contact = &self.network.contact;
        read_answer(within(deadline, link.receive(), contact, self.target).await?, contact, self.target)
    }

    /// Returns a function that sends one heartbeat per call.
    fn heartbeat(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<impl Fn() -> BoxFuture<'static, Answer> + use<>, RPCError<Types>> {
        let (client, message) = (self.client()?, self.envelope(&wire::AppendRequest::from(request)));
        let (term, target, contact) =
            (request.vote.leader_id.term, self.target, self.network.contact.clone());
        let limit = self.network.heartbeat_timeout;
        Ok(move || -> BoxFuture<'static, Answer> {
            let (mut client, message, contact) = (client.clone(), message.clone(), contact.clone());
            Box::pin(async move {
                if contact.has_stopped_heartbeats(term) {
                    return Err(RPCError::Unreachable(Unreachable::from_string(
                        "this namenode no longer leads",
                    )));
                }
                answer(client.append_entries(message), limit, &contact, target).await
            })
        })
    }

    async fn request_vote(
        &self,
        request: wire::VoteRequest,
        limit: Duration,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let send = |mut client: RaftClient<Channel>, bytes| async move { client.vote(bytes).await };
        let answer: wire::VoteAnswer = self.call(&request, limit, send).await?;
        Ok(answer.into())
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Content;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let send = self.heartbeat(&request)?;
        let heartbeats = self.heartbeats.as_mut().expect("the library sends entries only as a stream");
        AppendRange::of(&request).result(heartbeats.send(send).await?).map_err(garbled)
    }

    fn stream_append<'s, S>(&'s mut self, requests: S, option: RPCOption) -> AppendResults<'s>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeats.is_some() {
            return stream_append_sequential(self, requests, option);
        }
        Box::pin(async move { Ok(append_stream::send_all(self, requests).boxed()) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let _asked = self.network.contact.ask_for_vote(self.target);
        self.request_vote(wire::VoteRequest::new(Ballot::Vote, &request), MESSAGE_TIMEOUT).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        // Its consent would begin the next election and void this one. With slow disks, none would ever end.
        if self.network.contact.is_asked_for_vote(self.target) {
            return Err(NetworkError::from_string(
                "the member has not answered the last request for its vote",
            )
            .into());
        }
        let limit = option.soft_ttl().clamp(PRE_VOTE_TIMEOUT, MESSAGE_TIMEOUT);
        self.request_vote(wire::VoteRequest::new(Ballot::PreVote, &request), limit).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let hold = self.network.retention.hold(snapshot.meta.last_log_id.next_index());
        let head = wire::SnapshotHead::new(vote, &snapshot.meta);
        let Content::View(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a received snapshot cannot be sent on").into());
        };
        // It resumes by itself: the library would retry with a new view, and take that one for installed.
        let transfer = Transfer {
            client: self.client()?,
            contact: self.network.contact.clone(),
            head: self.envelope(&head),
            source: Source::new(self.network.disk.clone(), view, hold),
        };
        let space = self.network.space.clone();
        tokio::select! {
            closed = cancel => Err(closed.into()),
            () = tokio::time::sleep(option.soft_ttl()) => {
                Err(NetworkError::from_string(format!("sending a snapshot to {} took too long", self.address)).into())
            }
            () = space.until_room_is_halved() => {
                tracing::warn!("snapshot transfer restarted: the disk has lost half of its room meanwhile; enlarge it");
                Err(NetworkError::from_string("no room to keep the snapshot's view").into())
            }
            vote = Box::pin(transfer.run()) => Ok(SnapshotResponse::new(vote.map_err(failed)?.into())),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let send =
            |mut client: RaftClient<Channel>, bytes| async move { client.transfer_leader(bytes).await };
        let request = wire::TransferRequest::from(request);
        let answer: wire::TransferAnswer = self.call(&request, MESSAGE_TIMEOUT, send).await?;
        Ok(answer.map_err(Into::into))
    }
}
