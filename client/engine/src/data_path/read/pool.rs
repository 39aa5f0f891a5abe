//! Idle connections to datanodes, and reads over them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use cairn_host::buffer::Buffer;
use cairn_host::idle_connections::IdleConnections;
use cairn_host::net::{MAX_ROUND_TRIP, Network, congestion_silence};
use cairn_proto::checksum::piece_crcs;
use cairn_proto::data::{
    ListReplicasReply, ListReplicasRequest, Read, StatReplicaReply, StatReplicaRequest, request, response,
};
use cairn_proto::limits::COMPUTED_READ_MS;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, timeout};

use super::replicas::ChunkSpan;
use crate::connection::link::Link;
use crate::data_path::data_connection::{self, Connection};
use crate::data_path::suspects::Suspects;
use crate::types::metrics::Counters;

/// Maximum number of idle connections to all datanodes.
const MAX_IDLE: u64 = 2048;
/// Maximum number of round trips remembered; all are forgotten when there are more.
const MAX_ROUND_TRIPS: usize = 4096;

/// Connections to datanodes by address.
pub(crate) struct Pool {
    cluster_id: String,
    link: Link,
    /// Time for a handshake, and the longest silence during an answer.
    timeout: Duration,
    counters: Arc<Counters>,
    idle: Mutex<IdleConnections<Connection>>,
    suspects: Arc<Suspects>,
    /// The shortest greeting with each address.
    round_trips: Mutex<BTreeMap<String, Duration>>,
}

/// Result of a read.
pub(crate) struct Received {
    pub(crate) bytes: Bytes,
    /// As in the last `Data` frame.
    pub(crate) may_stay: bool,
}

/// Result of a request.
enum Answer {
    Bytes(Received),
    Stat(StatReplicaReply),
    List(ListReplicasReply),
}

impl Pool {
    pub(crate) fn new(
        cluster_id: String,
        network: Arc<dyn Network>,
        timeout: Duration,
        counters: Arc<Counters>,
    ) -> Pool {
        // The program that uses this client needs descriptors, too.
        let spare = getrlimit(Resource::Nofile).current.map_or(MAX_IDLE, |limit| MAX_IDLE.min(limit / 4));
        let idle = Mutex::new(IdleConnections::new(spare as usize));
        Pool {
            cluster_id,
            link: Link::new(network),
            timeout,
            counters,
            idle,
            suspects: Arc::default(),
            round_trips: Mutex::default(),
        }
    }

    /// Closes connections that were idle for long enough.
    pub(crate) fn sweep(&self) {
        self.idle.lock().close_old(Instant::now().into_std());
    }

    /// Returns the datanodes that are not expected to answer, which the lanes record.
    pub(crate) fn suspects(&self) -> &Arc<Suspects> {
        &self.suspects
    }

    /// Returns whether a datanode is not expected to answer.
    pub(crate) fn is_suspect(&self, node: u32) -> bool {
        self.suspects.holds(node)
    }

    /// Reads a range of a chunk from the datanode with this replica, and verifies the checksums. Sets `first_byte` when
    /// the answer begins to arrive.
    pub(crate) async fn read(
        &self,
        replica: &fs::ReplicaInfo,
        span: ChunkSpan,
        head_reader: u64,
        first_byte: &OnceLock<Instant>,
    ) -> Result<Received> {
        let ChunkSpan { chunk, offset, length } = span;
        let capability = replica.capability.clone();
        let read = Read {
            chunk,
            offset,
            length,
            capability,
            stripe: replica.stripe.clone(),
            accepts_heartbeats: replica.stripe.is_some(),
            head_reader,
        };
        match self.ask_timed(&replica.address, &request::Kind::Read(read), first_byte).await? {
            Answer::Bytes(received) => Ok(received),
            _ => Err(ErrorCode::Malformed.because("a read was answered with something else")),
        }
    }

    /// Returns the state of a replica from its datanode. A suspect datanode gets less time to answer.
    pub(crate) async fn stat(&self, replica: &fs::ReplicaInfo, chunk: u64) -> Result<StatReplicaReply> {
        self.stat_replica(replica, chunk, false).await
    }

    /// As [`Pool::stat`], once the datanode has synced its replica.
    pub(crate) async fn sync(&self, replica: &fs::ReplicaInfo, chunk: u64) -> Result<StatReplicaReply> {
        self.stat_replica(replica, chunk, true).await
    }

    fn stat_replica<'a>(
        &'a self,
        replica: &'a fs::ReplicaInfo,
        chunk: u64,
        sync: bool,
    ) -> BoxFuture<'a, Result<StatReplicaReply>> {
        Box::pin(async move {
            let ask = request::Kind::Stat(StatReplicaRequest {
                chunk,
                sync,
                capability: replica.capability.clone(),
            });
            let reply = self.ask(&replica.address, &ask);
            let answer = if self.is_suspect(replica.node) {
                let late = |_| ErrorCode::Timeout.because(format!("datanode {} is silent", replica.node));
                timeout(self.timeout / 8 + self.first_byte_time(&replica.address), reply)
                    .await
                    .map_err(late)??
            } else {
                reply.await?
            };
            self.suspects.forget(replica.node);
            match answer {
                Answer::Stat(stat) => Ok(stat),
                _ => Err(ErrorCode::Malformed.because("a stat was answered with something else")),
            }
        })
    }

    /// Lists the replicas on the datanode at `address`, from chunk `first` on.
    pub(crate) async fn list(&self, address: &str, first: u64, limit: u32) -> Result<ListReplicasReply> {
        match self.ask(address, &request::Kind::List(ListReplicasRequest { first, limit })).await? {
            Answer::List(list) => Ok(list),
            _ => Err(ErrorCode::Malformed.because("a list was answered with something else")),
        }
    }

    /// Returns the socket for short-circuit reads of the datanode at `address`; empty: none.
    pub(crate) async fn socket(&self, address: &str) -> Result<String> {
        // Each handshake reports the socket.
        let connection = match self.take(address) {
            Some(connection) => connection,
            None => self.dial(address).await?,
        };
        let socket = connection.short_circuit_socket.clone();
        self.keep(address, connection);
        Ok(socket)
    }

    /// Returns the round trip to the datanode at `address`; zero before the first connection.
    pub(crate) fn round_trip(&self, address: &str) -> Duration {
        self.round_trips.lock().get(address).copied().unwrap_or_default()
    }

    /// Returns the time that distance adds to an answer on a new connection: TCP, TLS, the greeting and the request.
    pub(crate) fn first_byte_time(&self, address: &str) -> Duration {
        self.round_trip(address).min(MAX_ROUND_TRIP) * 4
    }

    async fn dial(&self, address: &str) -> Result<Connection> {
        let limit = self.timeout + congestion_silence(self.round_trip(address));
        let connection = data_connection::dial(&self.link, address, &self.cluster_id, limit).await?;
        let mut round_trips = self.round_trips.lock();
        if round_trips.len() >= MAX_ROUND_TRIPS {
            round_trips.clear();
        }
        let shortest = round_trips.entry(address.to_owned()).or_insert(Duration::MAX);
        *shortest = connection.round_trip.min(*shortest);
        Ok(connection)
    }

    async fn ask(&self, address: &str, ask: &request::Kind) -> Result<Answer> {
        self.ask_timed(address, ask, &OnceLock::new()).await
    }

    /// Sends one request. A connection from the pool may have died there: then a new one is tried.
    async fn ask_timed(
        &self,
        address: &str,
        ask: &request::Kind,
        first_byte: &OnceLock<Instant>,
    ) -> Result<Answer> {
        if let Some(mut connection) = self.take(address) {
            match self.exchange(&mut connection, ask, first_byte).await {
                Err(error) if error.code == ErrorCode::Unavailable => {}
                result => {
                    self.return_connection(address, connection, &result);
                    return result;
                }
            }
        }
        let mut connection = self.dial(address).await?;
        let result = self.exchange(&mut connection, ask, first_byte).await;
        self.return_connection(address, connection, &result);
        result
    }

    async fn exchange(
        &self,
        connection: &mut Connection,
        ask: &request::Kind,
        first_byte: &OnceLock<Instant>,
    ) -> Result<Answer> {
        connection.writer.send(ask.clone()).await?;
        if let request::Kind::Read(read) = ask {
            return self.receive(connection, read, first_byte).await.map(Answer::Bytes);
        }
        let max_silence = self.timeout + congestion_silence(connection.round_trip);
        match connection.reader.next_within(Some(max_silence), first_byte).await?.0 {
            response::Kind::Stat(stat) => Ok(Answer::Stat(stat)),
            response::Kind::List(list) => Ok(Answer::List(list)),
            response::Kind::Failure(failure) => Err(data_connection::failure_of(failure).0),
            _ => Err(ErrorCode::Malformed.because("an unexpected answer to stat")),
        }
    }

    async fn receive(
        &self,
        connection: &mut Connection,
        read: &Read,
        first_byte: &OnceLock<Instant>,
    ) -> Result<Received> {
        let Read { chunk, offset, length, .. } = *read;
        // A datanode that computes the bytes waits for others first.
        let computing = Duration::from_millis(if read.stripe.is_some() { COMPUTED_READ_MS } else { 0 });
        let max_silence = self.timeout + computing + congestion_silence(connection.round_trip);
        let malformed =
            |what: &str| Err(ErrorCode::Malformed.because(format!("reading chunk {chunk}: {what}")));
        let mut whole: Option<Buffer> = None;
        let mut received = 0;
        loop {
            let (data, payload) = match connection.reader.next_within(Some(max_silence), first_byte).await? {
                (response::Kind::Data(data), payload)
                    if read.accepts_heartbeats && payload.is_empty() && !data.last =>
                {
                    continue;
                }
                (response::Kind::Data(data), payload) => (data, payload),
                (response::Kind::Failure(failure), _) => return Err(data_connection::failure_of(failure).0),
                _ => return malformed("an unexpected frame"),
            };
            if data.offset != offset + received || received + payload.len() as u64 > length {
                return malformed("unrequested bytes");
            }
            if piece_crcs(data.offset, &payload) != data.crcs {
                return Err(
                    ErrorCode::Corrupt.because(format!("chunk {chunk} at {}, on the wire", data.offset))
                );
            }
            received += payload.len() as u64;
            Counters::add(&self.counters.bytes_read, payload.len() as u64);
            if received == length && whole.is_none() && data.last {
                return Ok(Received { bytes: payload, may_stay: data.may_stay });
            }
            let mut joined = whole.take().unwrap_or_else(|| Buffer::with_capacity(length as usize));
            joined.put_slice(&payload);
            if data.last {
                if received < length {
                    return Err(
                        ErrorCode::OutOfRange.because(format!("chunk {chunk}: {received} of {length} bytes"))
                    );
                }
                return Ok(Received { bytes: joined.freeze(), may_stay: data.may_stay });
            }
            if payload.is_empty() {
                return malformed("an empty frame");
            }
            whole = Some(joined);
        }
    }

    fn take(&self, address: &str) -> Option<Connection> {
        self.idle.lock().take(address, Instant::now().into_std())
    }

    /// Keeps the connection if it is at the start of a frame: after success, or after an error that came as a
    /// frame.
    fn return_connection(&self, address: &str, connection: Connection, result: &Result<Answer>) {
        use ErrorCode::{ChunkNotFound, DiskFailed, InvalidCapability, Unverified};
        if let Ok(_) | Err(Error { code: ChunkNotFound | InvalidCapability | Unverified | DiskFailed, .. }) =
            result
        {
            self.keep(address, connection);
        }
    }

    fn keep(&self, address: &str, connection: Connection) {
        self.idle.lock().keep(address, connection, Instant::now().into_std());
    }
}
