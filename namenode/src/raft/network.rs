//! Raft messages over gRPC: the library's own types, encoded by postcard, with both members' ids.

use std::error::Error;
use std::future::Future;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_host::blocking::run_blocking;
use cairn_host::disk::SharedDisk;
use cairn_metadata::store::{StoreError, View};
use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::{RaftBytes, SnapshotPart};
use cairn_proto::limits::{FEATURE_LEVEL, MAX_MESSAGE};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::append_link::AppendLink;
use super::append_stream::{merge_commits, pace_commits};
use super::contact::Contact;
use super::heartbeat::{Answer, HEARTBEAT_TIMEOUT, Heartbeats};
use super::runtime::MESSAGE_TIMEOUT;
use super::snapshot::{Content, Snapshot};
use super::snapshot_send::SnapshotTracker;
use super::types::{SnapshotHead, Types, Vote, VoteMessage};
use crate::membership::peer_client;
use crate::store::snapshot_format;

/// Size of one message of a snapshot, in bytes.
const PART_BYTES: usize = 1 << 20;
/// Number of snapshot messages buffered between the store's reader and the network.
const PARTS_AHEAD: usize = 4;
/// Time after which a snapshot fails if no part is accepted: meanwhile the store cannot reuse any space.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a message with entries, in addition to its transfer time: the receiver writes them to its disk.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum timeout of a vote: the time for which the library campaigns, and until it campaigns again.
const VOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum bandwidth of a link between members, in bytes per second. A message that takes longer times out
/// and would be sent again for ever.
const SLOWEST_LINK: u64 = 128 << 10;
/// Maximum size of one encoded message in bytes: a batch with the largest command, and its envelope.
pub const MESSAGE_LIMIT: usize = 2 * MAX_MESSAGE;

/// Results of a stream of append requests, in order.
type AppendResults<'s> =
    BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>;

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
    /// Network to the other members.
    pub network: Arc<dyn cairn_host::net::Network>,
    /// Snapshots being sent to the other members.
    pub sending: SnapshotTracker,
    /// Contact with the other members.
    pub contact: Contact,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
}

/// A connection to one member.
pub struct Peer {
    network: Network,
    target: u64,
    client: Option<RaftClient<Channel>>,
    address: String,
    appends: AppendLink,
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
            appends: AppendLink::default(),
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        let peer = self.new_client(target, node).await;
        Peer { heartbeats: Some(Heartbeats::new(self.heartbeat)), ..peer }
    }
}

/// Encodes a message of the library.
pub fn encode(message: &impl Serialize) -> Result<Bytes, postcard::Error> {
    postcard::to_allocvec(message).map(Bytes::from)
}

/// Decodes a message of the library.
pub fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, postcard::Error> {
    postcard::from_bytes(payload)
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

fn garbled(error: postcard::Error) -> RPCError<Types> {
    RPCError::Network(NetworkError::new(&error))
}

/// Returns the innermost cause of an error: the outer layers carry no details.
fn cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Returns the timeout of a vote or a leadership transfer.
fn vote_limit(option: &RPCOption) -> Duration {
    option.soft_ttl().clamp(VOTE_TIMEOUT, MESSAGE_TIMEOUT)
}

/// Waits for the answer to a message, for at most `limit`.
async fn answer<R: DeserializeOwned>(
    sent: impl Future<Output = Result<tonic::Response<RaftBytes>, Status>>,
    limit: Duration,
    contact: &Contact,
    target: u64,
) -> Result<R, RPCError<Types>> {
    let Ok(answered) = tokio::time::timeout(limit, sent).await else {
        contact.record(target, Some("request timed out".into()));
        return Err(RPCError::Network(NetworkError::from_string(format!(
            "no answer from namenode {target}"
        ))));
    };
    let answered = answered.and_then(|answer| accept(answer.into_inner(), contact, target));
    contact.record(target, answered.as_ref().err().map(failure));
    decode(&answered.map_err(failed)?.payload).map_err(garbled)
}

/// Rejects the answer of a member whose program is too old for the cluster.
fn accept(answer: RaftBytes, contact: &Contact, target: u64) -> Result<RaftBytes, Status> {
    contact.check_answer(target, &answer).map_err(Status::failed_precondition)?;
    Ok(answer)
}

/// Returns why a message failed.
fn failure(status: &Status) -> String {
    if status.code() == Code::FailedPrecondition { status.message().to_owned() } else { cause(status) }
}

/// Returns the timeout of a message with entries that is `bytes` long.
fn append_limit(bytes: usize) -> Duration {
    let way_ms = (bytes as u64).saturating_mul(1_000) / SLOWEST_LINK;
    APPEND_TIMEOUT + Duration::from_millis(way_ms)
}

impl Peer {
    fn client(&self) -> Result<RaftClient<Channel>, RPCError<Types>> {
        let unusable =
            || RPCError::Unreachable(Unreachable::from_string(format!("bad address {}", self.address)));
        self.client.clone().ok_or_else(unusable)
    }

    fn envelope(&self, message: &impl Serialize) -> Result<RaftBytes, RPCError<Types>> {
        Ok(RaftBytes {
            cluster_id: self.network.cluster_id.clone(),
            payload: encode(message).map_err(garbled)?,
            from: self.network.id,
            to: self.target,
            feature_level: FEATURE_LEVEL,
            version: String::new(),
            incarnation: self.network.incarnation,
        })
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
        let message = self.envelope(message)?;
        let sent = method(self.client()?, message);
        answer(sent, limit, &self.network.contact, self.target).await
    }

    /// Returns a function that sends one heartbeat per call.
    fn heartbeat(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<impl Fn() -> BoxFuture<'static, Answer> + use<>, RPCError<Types>> {
        let (client, message) = (self.client()?, self.envelope(request)?);
        let (term, target, contact) =
            (request.vote.leader_id.term, self.target, self.network.contact.clone());
        Ok(move || -> BoxFuture<'static, Answer> {
            let (mut client, message, contact) = (client.clone(), message.clone(), contact.clone());
            Box::pin(async move {
                if contact.has_stopped_heartbeats(term) {
                    return Err(RPCError::Unreachable(Unreachable::from_string(
                        "this namenode no longer leads",
                    )));
                }
                answer(client.append_entries(message), HEARTBEAT_TIMEOUT, &contact, target).await
            })
        })
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let send = |mut client: RaftClient<Channel>, bytes| async move { client.vote(bytes).await };
        let message: VoteMessage = (pre_vote, request);
        self.call(&message, vote_limit(&option), send).await
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Content;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        if self.heartbeats.is_some() {
            let send = self.heartbeat(&request)?;
            if let Some(heartbeats) = &mut self.heartbeats {
                return heartbeats.send(send).await;
            }
        }
        let (client, message) = (self.client()?, self.envelope(&request)?);
        let limit = append_limit(message.payload.len());
        answer(self.appends.send(client, message), limit, &self.network.contact, self.target).await
    }

    fn stream_append<'s, S>(&'s mut self, requests: S, option: RPCOption) -> AppendResults<'s>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, pace_commits(merge_commits(requests)), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, false, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let _sent = self.network.sending.begin();
        let head: SnapshotHead = (vote, snapshot.meta);
        let head = self.envelope(&head)?;
        let Content::View(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a received snapshot cannot be sent on").into());
        };
        let (outgoing, receiver) = mpsc::channel(PARTS_AHEAD);
        let first = SnapshotPart { head: Some(head), data: Bytes::new() };
        let closed = |_| NetworkError::from_string("the snapshot's stream closed");
        outgoing.send(first).await.map_err(closed)?;
        let mut client = self.client()?;
        let (parts, made) = mpsc::channel(PARTS_AHEAD);
        let reader = tokio::spawn(send_parts(self.network.disk.clone(), view, parts));
        let stalled = async {
            if forward_parts(made, outgoing, PART_TIMEOUT).await {
                // All parts are sent; only the answer is missing.
                std::future::pending().await
            }
        };
        let sending = client.snapshot(ReceiverStream::new(receiver));
        let reply = tokio::select! {
            closed = cancel => return Err(closed.into()),
            () = tokio::time::sleep(option.soft_ttl()) => {
                return Err(NetworkError::from_string(format!("sending a snapshot to {} took too long", self.address)).into());
            }
            () = stalled => {
                return Err(NetworkError::from_string(format!("{} stopped receiving the snapshot", self.address)).into());
            }
            reply = sending => reply.map_err(failed)?.into_inner(),
        };
        let reply = accept(reply, &self.network.contact, self.target).map_err(failed)?;
        // The receiver rejects a truncated stream, so an answer means that the stream was complete.
        if let Ok(Err(error)) = reader.await {
            tracing::warn!(%error, "cannot read the store for a snapshot");
        }
        Ok(decode(&reply.payload).map_err(garbled)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let send =
            |mut client: RaftClient<Channel>, bytes| async move { client.transfer_leader(bytes).await };
        self.call(&request, vote_limit(&option), send).await
    }
}

/// Forwards parts as they are made. Returns false as soon as the receiver accepts no part for as long as
/// `timeout`; the view that the parts come from is released then.
async fn forward_parts<T>(mut made: mpsc::Receiver<T>, outgoing: mpsc::Sender<T>, timeout: Duration) -> bool {
    while let Some(part) = made.recv().await {
        match tokio::time::timeout(timeout, outgoing.send(part)).await {
            Ok(Ok(())) => {}
            // The answer tells why the receiver has closed the stream.
            Ok(Err(_)) => return true,
            Err(_) => return false,
        }
    }
    true
}

/// Sends the content of a view as messages of a snapshot.
pub async fn send_parts(
    disk: SharedDisk,
    view: Box<dyn View + Send>,
    parts: mpsc::Sender<SnapshotPart>,
) -> Result<(), StoreError> {
    if disk.blocks() {
        let write = move || snapshot_format::write(&*view, PartWriter::new(Parts::Sent(parts)));
        return run_blocking(&disk, write).await.map_err(|error| StoreError::Engine(error.to_string()))?;
    }
    // No receiver can run while this thread waits for room in the channel, so all messages are made before
    // the first one is sent.
    let mut made = Vec::new();
    snapshot_format::write(&*view, PartWriter::new(Parts::Kept(&mut made)))?;
    for part in made {
        if parts.send(part).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Destination of the messages.
enum Parts<'a> {
    Sent(mpsc::Sender<SnapshotPart>),
    Kept(&'a mut Vec<SnapshotPart>),
}

/// Splits the written bytes into messages, and blocks while the network is slower than the store.
struct PartWriter<'a> {
    parts: Parts<'a>,
    buffer: BytesMut,
}

impl<'a> PartWriter<'a> {
    fn new(parts: Parts<'a>) -> PartWriter<'a> {
        PartWriter { parts, buffer: BytesMut::with_capacity(PART_BYTES) }
    }
}

impl Write for PartWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..part]);
        if self.buffer.len() == PART_BYTES {
            self.flush()?;
        }
        Ok(part)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let data = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(PART_BYTES)).freeze();
        let part = SnapshotPart { head: None, data };
        match &mut self.parts {
            Parts::Sent(parts) => parts
                .blocking_send(part)
                .map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the receiver is gone")),
            Parts::Kept(parts) => {
                parts.push(part);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_part_that_nobody_takes_ends_a_snapshot() {
        let timeout = Duration::from_millis(20);
        let made = || {
            let (parts, made) = mpsc::channel(3);
            (0..3).for_each(|part| parts.try_send(part).unwrap());
            (parts, made)
        };
        let (parts, all) = made();
        drop(parts);
        let (outgoing, mut receiver) = mpsc::channel(1);
        let taker =
            tokio::spawn(
                async move { (receiver.recv().await, receiver.recv().await, receiver.recv().await) },
            );
        assert!(forward_parts(all, outgoing, timeout).await);
        assert_eq!(taker.await.unwrap(), (Some(0), Some(1), Some(2)));

        let (parts, all) = made();
        let (outgoing, _receiver) = mpsc::channel(1);
        assert!(!forward_parts(all, outgoing, timeout).await);
        assert!(parts.is_closed(), "who reads the store is told to stop");
    }

    #[test]
    fn a_long_message_of_entries_has_the_time_that_a_slow_link_takes() {
        assert_eq!(append_limit(0), APPEND_TIMEOUT);
        assert_eq!(append_limit(2 << 20), APPEND_TIMEOUT + Duration::from_secs(16));
        assert!(append_limit(MESSAGE_LIMIT) < Duration::from_secs(150));
    }
}
