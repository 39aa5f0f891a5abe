//! One connection: its frames, its user, and its calls, which run at the same time.

use std::io::{self, Error, ErrorKind};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cairn_host::connection_limit::Limited;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::time::timeout;

use super::frames::{Frame, FrameReader};
use super::greeting::{self, Greeting};
use super::message::{self, Call, ClientMessage, FatalError};
use super::{Server, calls, retries};
use crate::exception::Exception;
use crate::method::Caller;
use crate::proto::IpcConnectionContext;

/// Maximum number of calls of one connection that run at once. Threads of a client process share a connection.
const MAX_CALLS: u32 = 128;
/// Time for a new client to send its first bytes.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for a client to take an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// What the connection's reader, its calls and the limiter share.
pub struct ConnectionState {
    /// When the server started, for the order of connections.
    began: Instant,
    /// Milliseconds from then to the last message.
    last_used_ms: AtomicU64,
    closed: Notify,
    /// One permit for each call that may still begin.
    calls: Arc<Semaphore>,
}

impl ConnectionState {
    /// The state of a connection of a server that started at `began`.
    pub fn new(began: Instant) -> ConnectionState {
        let calls = Arc::new(Semaphore::new(MAX_CALLS as usize));
        let state = ConnectionState { began, last_used_ms: AtomicU64::new(0), closed: Notify::new(), calls };
        state.touch();
        state
    }

    fn touch(&self) {
        self.last_used_ms.store(self.began.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    fn is_idle(&self) -> bool {
        self.calls.available_permits() == MAX_CALLS as usize
    }
}

impl Limited for ConnectionState {
    type Rank = u64;

    /// The connection that was idle for longest is closed first; one with calls under way stays.
    fn rank(&self) -> Option<u64> {
        self.is_idle().then(|| self.last_used_ms.load(Ordering::Relaxed))
    }

    fn close(&self) {
        self.closed.notify_one();
    }
}

/// A connection as its calls see it.
struct Connection {
    server: Arc<Server>,
    state: Arc<ConnectionState>,
    address: IpAddr,
    output: Mutex<OwnedWriteHalf>,
    /// The user that the client acts for; set by the connection context.
    user: OnceLock<String>,
}

/// Serves a connection until either side closes it. Its calls are finished also if the client has gone: it will ask
/// for their outcome.
pub async fn serve(server: Arc<Server>, state: Arc<ConnectionState>, stream: TcpStream, address: IpAddr) {
    let (input, output) = stream.into_split();
    let frames = FrameReader::new(input, server.requests.clone());
    let connection =
        Arc::new(Connection { server, state, address, output: Mutex::new(output), user: OnceLock::new() });
    let ended = tokio::select! {
        ended = connection.run(frames) => ended,
        () = connection.state.closed.notified() => Ok(()),
    };
    if let Err(error) = ended
        && !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
    {
        tracing::debug!(client = %address, %error, "RPC connection closed");
    }
    // The answers to calls that are under way are still sent.
    let _ = Arc::clone(&connection.state.calls).acquire_many_owned(MAX_CALLS).await;
}

impl Connection {
    async fn run(self: &Arc<Connection>, mut frames: FrameReader<OwnedReadHalf>) -> io::Result<()> {
        if !self.greeted(&mut frames).await? {
            return Ok(());
        }
        let process = self.server.gateway.process.clone();
        loop {
            tokio::select! {
                biased;
                more = frames.wait() => if !more? { return Ok(()) },
                // Messages that have arrived are still read.
                () = process.wait_for_stop() => return Ok(()),
            }
            let frame = frames.frame().await?;
            self.state.touch();
            self.server.gateway.metrics.rpc_received(frame.bytes.len());
            if let Err(FatalError(last)) = self.receive(frame).await {
                return self.send(&last).await;
            }
        }
    }

    /// Reads the first bytes; returns whether messages follow.
    async fn greeted(&self, frames: &mut FrameReader<OwnedReadHalf>) -> io::Result<bool> {
        let slow = |_| Error::new(ErrorKind::TimedOut, "the client sent nothing");
        let last = match greeting::parse(&timeout(GREETING_TIMEOUT, frames.exactly()).await.map_err(slow)??) {
            Greeting::Rpc => return Ok(true),
            Greeting::Http => greeting::HTTP_ANSWER.to_vec(),
            Greeting::Version(version) => message::another_version(version).0,
            Greeting::Auth(auth) => {
                let why = format!("authentication {auth:#x} is not supported, only SIMPLE");
                message::unauthorized(&Exception::access_control(why)).0
            }
            Greeting::Unknown => {
                return Err(Error::new(ErrorKind::InvalidData, "not a client of Hadoop's RPC"));
            }
        };
        self.send(&last).await?;
        Ok(false)
    }

    async fn receive(self: &Arc<Connection>, Frame { bytes, memory }: Frame) -> Result<(), FatalError> {
        match message::parse(bytes)? {
            ClientMessage::Ping => {}
            ClientMessage::Sasl(answer) => {
                // A connection that cannot be written to ends at its next read.
                let _ = self.send(&answer).await;
            }
            ClientMessage::Context(context) => self.set_user(context)?,
            ClientMessage::Call(call) => {
                let caller = self.caller(&call)?;
                let own = Arc::clone(&self.state.calls).acquire_owned().await;
                let shared = Arc::clone(&self.server.calls).acquire_owned().await;
                let connection = Arc::clone(self);
                tokio::spawn(async move {
                    let _own = own;
                    let answer = connection.answer(caller, &call).await;
                    drop((call, memory));
                    let room = connection.server.responses.reserve(answer.len()).await;
                    drop(shared);
                    if room.is_err() || connection.send(&answer).await.is_err() {
                        connection.state.close();
                    }
                });
            }
        }
        Ok(())
    }

    async fn answer(&self, caller: Caller, call: &Call) -> Vec<u8> {
        let result = calls::run(&self.server.gateway, &self.server.retries, caller, call).await;
        message::answer(&call.header, result.as_deref())
    }

    fn caller(&self, call: &Call) -> Result<Caller, FatalError> {
        let Some(user) = self.user.get() else {
            return Err(message::no_context(&call.header));
        };
        let cred = self.server.gateway.users.cred(user);
        Ok(Caller { user: user.clone(), cred, address: self.address, call: retries::call_number(call) })
    }

    fn set_user(&self, context: IpcConnectionContext) -> Result<(), FatalError> {
        let user = context.user_info.unwrap_or_default();
        let (real, effective) = (user.real_user.unwrap_or_default(), user.effective_user.unwrap_or_default());
        let user = self.server.gateway.users.impersonate(&real, &effective);
        let user = user.map_err(|exception| message::unauthorized(&exception))?;
        self.user.set(user).map_err(|_| {
            message::unauthorized(&Exception::access_control("the connection has a user already"))
        })
    }

    async fn send(&self, bytes: &[u8]) -> io::Result<()> {
        let mut output = self.output.lock().await;
        let sent = timeout(WRITE_TIMEOUT, output.write_all(bytes)).await;
        if let Err(error) = sent.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
            // Half an answer may be out: nothing can follow it.
            let _ = output.shutdown().await;
            return Err(error);
        }
        self.state.touch();
        self.server.gateway.metrics.rpc_sent(bytes.len());
        Ok(())
    }
}
