//! One connection: `Hello`, then reads, or one chain.
//!
//! A connection is a task that has no thread while it waits for its peer or for its [turn](turns) at a disk. A worker
//! makes the frames of an answer. It then lingers for the next request, so that a busy reader wakes one thread only.
//! A chain gets a thread of its own.

mod answers;
pub mod turns;

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use cairn_host::connection_limit::ConnectionGuard;
use cairn_host::log_rate_limit::LogRateLimit;
use cairn_host::net::max_transfer_time;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::trace::RequestId;
use cairn_proto::data::{Data, Hello, HelloReply, OpenChain, Request, Response, request, response};
use cairn_proto::{Error, ErrorCode, Result, frame};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;

use crate::chain;
use crate::chain_open::recognize_cluster;
use crate::connection_limit::{Connection, Stage};
use crate::limits::PROTOCOL_VERSION;
use crate::server_state::ServerState;
use crate::socket::{self, Direction, FrameReader, ReadPhase, ReadTimeout, Socket};
use crate::store::ChainPosition;
use answers::Job;
use turns::{Queue, Turn};

/// Longest time for which a worker waits for the connection that it has served.
const LINGER: Duration = Duration::from_secs(1);
/// Interval of the heartbeats to a reader whose bytes are being computed.
const READ_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// An accepted connection with all that is under way on it.
pub struct Served {
    shared: Arc<ServerState>,
    guard: ConnectionGuard<Connection>,
    /// Names the peer in the log.
    from: String,
    reader: FrameReader,
    /// `None` until the TLS handshake is over.
    caller: Option<PeerIdentity>,
    /// The wait for the handshake or for the next request, once it has begun.
    waiting: Option<ReadPhase>,
    job: Option<Job>,
    chain: Option<OpenChain>,
    unsent: Option<Unsent>,
}

/// The rest of a frame.
struct Unsent {
    parts: [Bytes; 2],
    since: Instant,
    limit: Duration,
    _memory: Option<OwnedSemaphorePermit>,
}

/// What a connection needs to go on.
enum Need {
    /// Bytes, or room for bytes, within this time.
    Socket(Direction, Duration),
    Turn(Queue),
    /// It has ended, or is a chain now.
    Nothing,
}

impl Served {
    /// Takes a connection that was admitted.
    pub fn new(shared: Arc<ServerState>, guard: ConnectionGuard<Connection>, from: String) -> Served {
        let reader = FrameReader::for_requests(guard.state().stream().clone());
        Served {
            shared,
            guard,
            from,
            reader,
            caller: None,
            waiting: None,
            job: None,
            chain: None,
            unsent: None,
        }
    }

    /// Serves the connection until it ends or is a chain. Never blocks.
    pub async fn run(mut self) {
        let mut need = self.advance();
        loop {
            need = match need {
                Ok(Need::Socket(direction, limit)) => {
                    match timeout(limit, self.stream().ready(direction)).await {
                        Ok(Err(error)) => Err(socket::connection_error(&error)),
                        Ok(Ok(())) | Err(_) => self.advance(),
                    }
                }
                Ok(Need::Turn(queue)) => {
                    let Some(turn) = self.wait_for_turn(queue).await else { return };
                    let (done, worked) = oneshot::channel();
                    self.shared.settings.platform.clone().start_worker(Box::new(move || {
                        let need = self.work(turn);
                        let _ = done.send((self, need));
                    }));
                    // A worker that panics drops the connection.
                    let Ok((back, need)) = worked.await else { return };
                    self = back;
                    need
                }
                Ok(Need::Nothing) => return self.start_chain(),
                Err(error) => return self.fail(error).await,
            }
        }
    }

    fn stream(&self) -> &Arc<Socket> {
        self.reader.stream()
    }

    /// Returns `None` if nobody wants the answer any more.
    async fn wait_for_turn(&self, queue: Queue) -> Option<Turn> {
        if let Some(turn) = self.shared.turns.try_take(queue) {
            return Some(turn);
        }
        let turn = tokio::select! {
            biased;
            () = self.guard.state().closed() => None,
            turn = timeout(self.shared.settings.frame, self.shared.turns.take(queue)) => turn.ok()?,
        };
        // A reader that has turned to another replica must not add to the load that made it do so.
        turn.filter(|_| !self.stream().has_hung_up())
    }

    /// Answers requests in a worker, for as long as they come soon and find their turn free.
    fn work(&mut self, mut turn: Turn) -> Result<Need> {
        let mut lingering = None;
        while let Some(job) = self.job.take() {
            let (response, payload, rest) = self.next_frame(job);
            self.job = rest;
            self.send(&response, payload, turn.end())?;
            turn = loop {
                match self.advance()? {
                    Need::Turn(queue) => match self.shared.turns.try_take(queue) {
                        Some(turn) => break turn,
                        None => return Ok(Need::Turn(queue)),
                    },
                    Need::Socket(direction, limit) => {
                        lingering = lingering.or_else(|| self.shared.turns.try_linger());
                        if lingering.is_none() || !self.stream().wait(direction, limit.min(LINGER)) {
                            return self.advance();
                        }
                    }
                    Need::Nothing => return Ok(Need::Nothing),
                }
            };
        }
        self.advance()
    }

    /// Makes the next frame of a job, which may send heartbeats meanwhile.
    fn next_frame(&mut self, job: Job) -> (Response, Bytes, Option<Job>) {
        let shared = self.shared.clone();
        let state = RefCell::new((self, Instant::now()));
        job.next_frame(&shared, &|| {
            let (served, last) = &mut *state.borrow_mut();
            if last.elapsed() < READ_HEARTBEAT_INTERVAL {
                return Ok(());
            }
            served.send_heartbeat().map_err(|error| ErrorCode::Interrupted.because(error.detail))?;
            *last = Instant::now();
            Ok(())
        })
    }

    fn send_heartbeat(&mut self) -> Result<()> {
        if self.unsent.is_none() {
            self.send(&Response { kind: Some(response::Kind::Data(Data::default())) }, Bytes::new(), None)?;
        }
        self.flush().map(|_| ())
    }

    /// Does all that is possible without waiting.
    fn advance(&mut self) -> Result<Need> {
        loop {
            if let Some(need) = self.flush()? {
                return Ok(need);
            }
            let connection = self.guard.state();
            if let Some(job) = &self.job {
                connection.enter(Stage::Busy);
                return Ok(Need::Turn(job.queue(&self.shared, connection.is_datanode())));
            }
            if self.chain.is_some() {
                return Ok(Need::Nothing);
            }
            if self.caller.is_none() {
                match self.stream().handshake() {
                    Ok(caller) => (self.caller, self.waiting) = (Some(caller), None),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => return self.need_input(),
                    Err(error) => return Err(ErrorCode::Unavailable.because(format!("rejected: {error}"))),
                }
            }
            match self.reader.poll_head()? {
                Poll::Pending => return self.need_input(),
                Poll::Ready(None) => return Ok(Need::Nothing),
                Poll::Ready(Some((request, payload))) => {
                    self.waiting = None;
                    self.begin(request, payload)?;
                }
            }
        }
    }

    /// Fails if the peer has taken too long.
    fn need_input(&mut self) -> Result<Need> {
        let (settings, connection) = (&self.shared.settings, self.guard.state());
        let timeout = match connection.stage() {
            Stage::New => ReadTimeout { idle: settings.handshake, frame: settings.handshake },
            _ => ReadTimeout { idle: settings.idle, frame: settings.frame },
        };
        if connection.stage() == Stage::Busy {
            connection.enter(Stage::Idle);
        }
        let started = self.reader.is_within_frame();
        let waiting = self.waiting.filter(|waiting| waiting.started == started);
        let waiting = self.waiting.insert(waiting.unwrap_or_else(|| ReadPhase::begin(started)));
        Ok(Need::Socket(Direction::In, timeout.left(*waiting)?))
    }

    fn begin(&mut self, Request { kind, trace_id }: Request, payload: usize) -> Result<()> {
        let malformed = |why: &str| Err(ErrorCode::Malformed.because(why));
        let (connection, caller) = (self.guard.state(), self.caller.as_ref());
        let Some(kind) = kind else { return malformed("unknown request") };
        match kind {
            _ if payload > 0 => {
                return malformed(&format!("a payload of {payload} bytes where none belongs"));
            }
            request::Kind::Hello(hello) if connection.stage() == Stage::New => {
                let reply = response::Kind::Hello(hello_reply(&self.shared, &hello)?);
                connection.greet(hello.is_datanode && caller.is_some_and(PeerIdentity::may_be_datanode));
                self.send(&Response { kind: Some(reply) }, Bytes::new(), None)?;
            }
            _ if connection.stage() == Stage::New => return malformed("a connection starts with Hello"),
            request::Kind::Read(read) => self.job = Some(Job::read(read, RequestId(trace_id))),
            request::Kind::Stat(stat) => self.job = Some(Job::Stat(stat)),
            request::Kind::List(list) if caller.is_some_and(PeerIdentity::may_see_all_files) => {
                self.job = Some(Job::List(list));
            }
            request::Kind::List(_) => {
                static LINES: LogRateLimit = LogRateLimit::new();
                if let Some((left_out, caller)) = LINES.admit().zip(caller) {
                    tracing::warn!(
                        %caller,
                        left_out,
                        "request rejected: the certificate does not allow listing replicas"
                    );
                }
                self.send(&self.shared.failure(ErrorCode::PermissionDenied.into()), Bytes::new(), None)?;
            }
            request::Kind::Open(open) => {
                connection.enter(Stage::Chain);
                self.chain = Some(open);
            }
            request::Kind::OpenReplica(_) => {
                return malformed("OpenReplica is for the short-circuit socket only");
            }
            request::Kind::Hello(_) => return malformed("a second Hello"),
            request::Kind::Append(_) | request::Kind::Sync(_) | request::Kind::Grant(_) => {
                return malformed("there is no open chain on this connection");
            }
        }
        Ok(())
    }

    /// Queues a frame; the one before it is sent already, or is a heartbeat.
    fn send(
        &mut self,
        response: &Response,
        payload: Bytes,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Result<()> {
        let mut head = frame::encode_head(response, payload.len())?;
        if let Some(Unsent { parts: [heartbeat, _], .. }) = self.unsent.take() {
            head = [&heartbeat[..], &head[..]].concat().into();
        }
        let limit = self.shared.settings.frame + max_transfer_time(payload.len() as u64);
        self.unsent = Some(Unsent { parts: [head, payload], since: Instant::now(), limit, _memory: memory });
        Ok(())
    }

    /// Sends as much as the socket takes, and returns what the rest needs.
    fn flush(&mut self) -> Result<Option<Need>> {
        while let Some(Unsent { parts: [head, payload], since, limit, .. }) = &mut self.unsent {
            match self.reader.stream().write_some(&[IoSlice::new(head), IoSlice::new(payload)]) {
                Ok(_) if head.is_empty() && payload.is_empty() => self.unsent = None,
                Ok(taken) => {
                    head.chain(payload).advance(taken);
                    // Many copies may share a slow link. A client must not hold the frame's memory for longer.
                    if taken > 0 && self.guard.state().is_datanode() {
                        *since = Instant::now();
                    }
                }
                Err(error) => {
                    let left = limit.saturating_sub(since.elapsed());
                    return match error.kind() == ErrorKind::WouldBlock && !left.is_zero() {
                        true => Ok(Some(Need::Socket(Direction::Out, left))),
                        false => Err(socket::connection_error(&error)),
                    };
                }
            }
        }
        Ok(None)
    }

    /// Hands the connection to a thread, if it has asked for a chain.
    fn start_chain(mut self) {
        let Some(open) = self.chain.take() else { return };
        let (platform, from) = (self.shared.settings.platform.clone(), self.from.clone());
        let is_downstream = self.guard.state().is_datanode();
        let position = if is_downstream { ChainPosition::Downstream } else { ChainPosition::Head };
        let started = self.reader.make_blocking().and_then(|()| {
            platform.spawn(format!("data {from}"), move || {
                if let Err(error) = chain::serve(&mut self.reader, &self.shared, open, position) {
                    self.log(&error);
                }
            })
        });
        if let Err(error) = started {
            tracing::warn!(%from, %error, "write chain rejected: cannot start a thread");
        }
    }

    fn log(&self, error: &Error) {
        static LINES: LogRateLimit = LogRateLimit::new();
        if let Some(left_out) = LINES.admit() {
            tracing::info!(from = %self.from, %error, left_out, "connection ended");
        }
    }

    /// Ends the connection. A peer that can still read receives the reason; garbage is answered, too.
    async fn fail(mut self, error: Error) {
        self.log(&error);
        let has_reason = self.caller.is_some() && error.code != ErrorCode::Unavailable;
        let limit = self.shared.settings.connect;
        if self.unsent.is_some() || (self.caller.is_some() && !has_reason) {
            return;
        }
        if has_reason {
            let _ = self.send(&self.shared.failure(error), Bytes::new(), None).and_then(|()| self.flush());
        }
        // A close with unread bytes would reset the connection, and discard the reason or the alert of TLS.
        let drain = async {
            self.stream().shutdown(Shutdown::Write)?;
            while self.stream().discard() {
                self.stream().ready(Direction::In).await?;
            }
            io::Result::Ok(())
        };
        let _ = timeout(limit, drain).await;
    }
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
