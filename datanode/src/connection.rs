//! One connection: `Hello`, then reads, or one chain.

use std::sync::Arc;
use std::time::Instant;

use cairn_host::log_rate_limit::LogRateLimit;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::trace::{self as requests, RequestId};
use cairn_proto::capability::Rights;
use cairn_proto::checksum::piece_crcs;
use cairn_proto::coding::signed_id;
use cairn_proto::data::{
    Data, Hello, HelloReply, ListReplicasReply, ListReplicasRequest, ListedReplica, Read, Request, Response,
    StatReplicaReply, StatReplicaRequest, request, response,
};
use cairn_proto::frame;
use cairn_proto::fs::StripeInfo;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Error, ErrorCode, Result};

use crate::chain;
use crate::chain_open::recognize_cluster;
use crate::connection_limit::Connection;
use crate::limits::PROTOCOL_VERSION;
use crate::server_state::ServerState;
use crate::socket::{self, FrameReader, ReadTimeout, Socket};
use crate::store::{ReadBuffers, ReplicaState, is_damage};
use crate::stripe::StripeReader;

/// Maximum number of replicas in a page: a page is a frame's head, of 64 KiB at most.
const MAX_LISTED_REPLICAS: usize = 1024;

/// Serves a connection until it ends. Returns an error if the reason is worth a line in the log.
pub fn serve(connection: &Connection, shared: &Arc<ServerState>) -> Result<()> {
    let stream = connection.stream();
    let rejected = |error: std::io::Error| ErrorCode::Unavailable.because(format!("rejected: {error}"));
    let caller = stream.handshake(shared.settings.handshake).map_err(rejected)?;
    let mut reader = FrameReader::new(stream.clone());
    match serve_requests(&mut reader, connection, &caller, shared) {
        Ok(()) => Ok(()),
        Err(error) => {
            // A peer that can still read receives the reason; garbage is answered, too.
            let failure = shared.failure(error.clone());
            if error.code != ErrorCode::Unavailable {
                let _ = socket::write_message(stream, &failure, shared.settings.connect);
                socket::close_gently(stream, shared.settings.connect);
            }
            Err(error)
        }
    }
}

fn serve_requests(
    reader: &mut FrameReader,
    connection: &Connection,
    caller: &PeerIdentity,
    shared: &Arc<ServerState>,
) -> Result<()> {
    let settings = shared.settings.clone();
    let handshake = ReadTimeout { idle: settings.handshake, frame: settings.handshake };
    match next(reader, handshake)? {
        None => return Ok(()),
        Some((request::Kind::Hello(hello), _)) => answer_hello(reader.stream(), shared, hello)?,
        Some(_) => return Err(ErrorCode::Malformed.because("a connection starts with Hello")),
    }
    let timeout = ReadTimeout { idle: settings.idle, frame: settings.frame };
    let mut scratch = ReadBuffers::default();
    loop {
        connection.set_idle();
        let request = next(reader, timeout)?;
        connection.set_busy();
        let Some((kind, request)) = request else { return Ok(()) };
        match kind {
            request::Kind::Read(read) => {
                let since = Instant::now();
                let refused = serve_read(reader.stream(), shared, &read, &mut scratch)?;
                requests::done(request, "read", since.elapsed(), refused.is_some());
                match refused {
                    None => shared.counters.reads.observe(since.elapsed()),
                    Some(error) => {
                        shared.counters.read_refused();
                        refuse(reader.stream(), shared, error)?;
                    }
                }
            }
            request::Kind::Stat(request) => serve_stat(reader.stream(), shared, &request)?,
            request::Kind::List(_) if !caller.may_administer() => {
                static LINES: LogRateLimit = LogRateLimit::new();
                if let Some(left_out) = LINES.admit() {
                    tracing::warn!(
                        %caller,
                        left_out,
                        "request rejected: the certificate does not allow listing replicas"
                    );
                }
                refuse(reader.stream(), shared, ErrorCode::PermissionDenied.into())?;
            }
            request::Kind::List(request) => serve_list(reader.stream(), shared, &request)?,
            request::Kind::Open(open) => return chain::serve(reader, shared, open),
            request::Kind::OpenReplica(_) => {
                return Err(ErrorCode::Malformed.because("OpenReplica is for the short-circuit socket only"));
            }
            request::Kind::Hello(_) => return Err(ErrorCode::Malformed.because("a second Hello")),
            request::Kind::Append(_) | request::Kind::Sync(_) => {
                return Err(ErrorCode::Malformed.because("there is no open chain on this connection"));
            }
        }
    }
}

/// Returns the next request that is not part of a chain, with its trace id; such requests have no payload.
fn next(reader: &mut FrameReader, timeout: ReadTimeout) -> Result<Option<(request::Kind, RequestId)>> {
    let head = reader.head::<Request>(&mut |waiting| timeout.check(waiting))?;
    match head {
        None => Ok(None),
        Some((Request { kind: Some(kind), trace_id: request }, 0)) => Ok(Some((kind, RequestId(request)))),
        Some((Request { kind: None, .. }, _)) => Err(ErrorCode::Malformed.because("unknown request")),
        Some((_, length)) => {
            Err(ErrorCode::Malformed.because(format!("a payload of {length} bytes where none belongs")))
        }
    }
}

fn answer_hello(stream: &Socket, shared: &ServerState, hello: Hello) -> Result<()> {
    let reply = hello_reply(shared, &hello)?;
    answer(stream, shared, response::Kind::Hello(reply))
}

/// Checks a `Hello` and returns the reply to it.
pub fn hello_reply(shared: &ServerState, hello: &Hello) -> Result<HelloReply> {
    if hello.version != PROTOCOL_VERSION {
        let detail = format!("data plane version {}, this datanode speaks {PROTOCOL_VERSION}", hello.version);
        return Err(ErrorCode::UnsupportedVersion.because(detail));
    }
    recognize_cluster(shared.store.cluster_id().as_deref(), &hello.cluster_id)?;
    Ok(HelloReply {
        version: PROTOCOL_VERSION,
        node: shared.node(),
        short_circuit_socket: shared.short_circuit_socket(),
    })
}

fn answer(stream: &Socket, shared: &ServerState, kind: response::Kind) -> Result<()> {
    socket::write_message(stream, &Response { kind: Some(kind) }, shared.settings.frame)
}

/// Refuses one request; the connection goes on.
fn refuse(stream: &Socket, shared: &ServerState, error: Error) -> Result<()> {
    socket::write_message(stream, &shared.failure(error), shared.settings.frame)
}

/// Sends the requested range; returns the reason if the request is refused.
fn serve_read(
    stream: &Socket,
    shared: &ServerState,
    read: &Read,
    scratch: &mut ReadBuffers,
) -> Result<Option<Error>> {
    if let Err(error) = shared.settings.trust.authorize(&read.capability, read.chunk, Rights::READ) {
        return Ok(Some(error));
    }
    let replica = match (shared.store.get(read.chunk), &read.stripe) {
        (Ok(replica), _) => replica,
        (Err(_), Some(stripe)) => return serve_computed(stream, shared, read, stripe),
        (Err(error), None) => return Ok(Some(error)),
    };
    if let Err(error) = replica.check_range(read.offset, read.length) {
        return Ok(Some(error));
    }
    let end = read.offset + read.length;
    let mut at = read.offset;
    loop {
        // Pieces end on multiples of the largest payload, so that all but the edges are whole blocks.
        let boundary = (at / MAX_PAYLOAD as u64 + 1) * MAX_PAYLOAD as u64;
        let length = (end.min(boundary) - at) as usize;
        shared.settings.platform.delay_disk();
        let range = match replica.read(at, length, scratch) {
            Ok(range) => range,
            Err(error) => {
                if is_damage(error.code) {
                    shared.store.report_bad(&replica, &error.to_string());
                }
                return Ok(Some(error));
            }
        };
        let next = at + length as u64;
        let data = Data { offset: at, crcs: scratch.crcs.clone(), last: next == end };
        let head = frame::encode_head(&Response { kind: Some(response::Kind::Data(data)) }, length)?;
        socket::write_frame(stream, &head, scratch.bytes(range), shared.settings.frame)
            .map_err(|error| socket::connection_error(&error))?;
        shared.counters.sent(length);
        at = next;
        if at == end {
            return Ok(None);
        }
    }
}

/// As [`serve_read`], for a chunk that is computed from the other parts of its stripe.
fn serve_computed(
    stream: &Socket,
    shared: &ServerState,
    read: &Read,
    stripe: &StripeInfo,
) -> Result<Option<Error>> {
    // A reader may have the bytes of this chunk only, and not have others taken for parts of its stripe.
    if let Err(error) = shared.settings.trust.authorize(&stripe.capability, signed_id(stripe), Rights::READ) {
        return Ok(Some(error));
    }
    let mut parts = match StripeReader::new(&shared.store, &shared.peers, stripe) {
        Ok(parts) => parts,
        Err(error) => return Ok(Some(error)),
    };
    let own = &stripe.parts[stripe.index as usize];
    let end =
        read.offset.checked_add(read.length).filter(|end| *end <= own.length && own.chunk == read.chunk);
    let Some(end) = end else {
        return Ok(Some(ErrorCode::OutOfRange.because(format!("chunk {}: {} bytes", own.chunk, own.length))));
    };
    let mut at = read.offset;
    loop {
        let boundary = (at / MAX_PAYLOAD as u64 + 1) * MAX_PAYLOAD as u64;
        let length = (end.min(boundary) - at) as usize;
        let bytes = match parts.read(at, length) {
            Ok(bytes) => bytes,
            Err(error) => return Ok(Some(error)),
        };
        let next = at + length as u64;
        let data = Data { offset: at, crcs: piece_crcs(at, &bytes), last: next == end };
        let head = frame::encode_head(&Response { kind: Some(response::Kind::Data(data)) }, length)?;
        socket::write_frame(stream, &head, &bytes, shared.settings.frame)
            .map_err(|error| socket::connection_error(&error))?;
        shared.counters.sent(length);
        at = next;
        if at == end {
            return Ok(None);
        }
    }
}

/// Sends a page of the inventory. A page fits a frame's head, whatever numbers are in it.
fn serve_list(stream: &Socket, shared: &ServerState, request: &ListReplicasRequest) -> Result<()> {
    let limit = if request.limit == 0 {
        MAX_LISTED_REPLICAS
    } else {
        MAX_LISTED_REPLICAS.min(request.limit as usize)
    };
    let page = shared.store.inventory_page(request.first, limit);
    let replicas = page.replicas.iter().map(|replica| ListedReplica {
        chunk: replica.chunk,
        length: replica.length,
        sealed: replica.sealed,
    });
    let list = ListReplicasReply { replicas: replicas.collect(), next: page.next };
    answer(stream, shared, response::Kind::List(list))
}

fn serve_stat(stream: &Socket, shared: &ServerState, request: &StatReplicaRequest) -> Result<()> {
    let wanted = Rights::READ.and(Rights::STAT);
    if let Err(error) = shared.settings.trust.authorize(&request.capability, request.chunk, wanted) {
        return refuse(stream, shared, error);
    }
    if request.sync
        && let Err(error) = shared.store.sync(request.chunk)
    {
        return refuse(stream, shared, error);
    }
    let replica = match shared.store.get(request.chunk) {
        Ok(replica) => replica,
        Err(error) => return refuse(stream, shared, error),
    };
    if !matches!(replica.phase(), ReplicaState::Open | ReplicaState::Sealed) {
        let error = replica.check_range(0, 0).err().unwrap_or_else(|| ErrorCode::Unverified.into());
        return refuse(stream, shared, error);
    }
    let seal = replica.seal_record();
    let stat = StatReplicaReply {
        chunk: request.chunk,
        length: replica.length(),
        sealed: seal.is_some(),
        blake3: seal.map(|seal| bytes::Bytes::copy_from_slice(&seal.blake3)).unwrap_or_default(),
        path: replica.dir().data_path(request.chunk).display().to_string(),
        synced: replica.synced(),
    };
    answer(stream, shared, response::Kind::Stat(stat))
}
