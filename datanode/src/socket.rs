//! Sockets of the data plane, and frames over them with deadlines.
//!
//! Chains run on blocking sockets and a thread a connection, because prototypes of them were measured
//! to be both faster and simpler here than tasks (docs/internals/formats/wire.md gives the figures): the thread that
//! reads a frame verifies it, forwards it and writes it to disk, so a small append wakes one thread a hop,
//! and a disk that stalls holds up its own chains only, never the runtime that sends the heartbeats.
//! An accepted connection does not block until it is a chain.

use std::fmt::Debug;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::ops::Deref;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_host::buffer::Buffer;
use cairn_host::tls::peer::PeerIdentity;
use cairn_proto::frame::{self, FrameDecoder};
use cairn_proto::{Error, ErrorCode, Result, units};
use futures::future::BoxFuture;
use prost::Message;

use crate::store::Upstream;

/// Number of bytes read at once. Small frames arrive in batches; of a large frame, at most this much is
/// copied twice.
const READ_AHEAD: usize = 64 << 10;
/// The same for a connection that is no chain: its requests are small, and such connections are many.
const REQUEST_BYTES: usize = 1 << 10;

/// What a socket is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Bytes to receive, or their end. A read must have failed with `WouldBlock` before: TLS keeps bytes of its own.
    In,
    /// Room to send.
    Out,
}

/// The calls of a connection; one thread may read from it while others write. An accepted one fails with `WouldBlock`
/// where it would wait, until [`Transport::make_blocking`].
pub trait Transport: Debug + Send + Sync {
    /// Goes on with the TLS handshake of an accepted connection, if there is a certificate, and returns the identity of the
    /// peer.
    fn handshake(&self) -> io::Result<PeerIdentity>;

    /// Waits in a task until a call may succeed.
    fn ready(&self, direction: Direction) -> BoxFuture<'_, io::Result<()>>;

    /// The same in a thread; `false` after `limit`.
    fn wait(&self, direction: Direction, limit: Duration) -> bool;

    /// Takes the start of `parts`, and returns its length. All is sent once a call without bytes has succeeded.
    fn write_some(&self, parts: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Drops some received bytes without looking at them; `false` if no more will come.
    fn discard(&self) -> bool;

    /// Makes [`Transport::read`] and [`Transport::write`] wait.
    fn make_blocking(&self) -> io::Result<()>;

    /// Whether the connection uses TLS, so that nothing can be sent before its handshake.
    fn is_secure(&self) -> bool;

    /// Receives some bytes; 0 at the end of the stream. Fails with `WouldBlock` if none arrive for a short time, so that
    /// the reader can check its time limit.
    fn read(&self, into: &mut [u8]) -> io::Result<usize>;

    /// Sends both parts. Fails if the peer reads so slowly that this takes longer than `limit`.
    fn write(&self, head: &[u8], payload: &[u8], limit: Duration) -> io::Result<()>;

    /// Closes one direction or both, even while other threads read or write.
    fn shutdown(&self, how: Shutdown) -> io::Result<()>;

    /// Whether a short message can be written without waiting.
    fn is_writable(&self) -> bool;

    /// Sets the time for which the peer may accept no bytes.
    fn set_write_timeout(&self, write_timeout: Duration) -> io::Result<()>;

    /// Whether the peer has closed its side or the connection is broken, without reading from it.
    fn has_hung_up(&self) -> bool;
}

/// A connection of the data plane: over [TCP](crate::tcp), or simulated.
#[derive(Debug)]
pub struct Socket(Box<dyn Transport>);

impl Socket {
    /// Wraps a connection.
    pub fn new(transport: impl Transport + 'static) -> Socket {
        Socket(Box::new(transport))
    }
}

impl Deref for Socket {
    type Target = dyn Transport;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Upstream for Socket {
    fn has_hung_up(&self) -> bool {
        self.0.has_hung_up()
    }

    fn cut(&self) {
        let _ = self.shutdown(Shutdown::Both);
    }
}

/// Writes a frame whose head was encoded by [`frame::encode_head`]. Fails if the peer reads so slowly that
/// the frame takes longer than `limit`.
pub fn write_frame(socket: &Socket, head: &[u8], payload: &[u8], limit: Duration) -> io::Result<()> {
    socket.write(head, payload, limit)
}

/// Writes a frame without payload.
pub fn write_message(socket: &Socket, header: &impl Message, limit: Duration) -> Result<()> {
    let head = frame::encode_head(header, 0)?;
    write_frame(socket, &head, &[], limit).map_err(|error| connection_error(&error))
}

/// Converts an error of a connection to a protocol error.
pub fn connection_error(error: &io::Error) -> Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => ErrorCode::Timeout.because("the peer does not read"),
        _ => ErrorCode::Unavailable.because(format!("connection: {error}")),
    }
}

/// State of a waiting reader, on which the time limit depends.
#[derive(Debug, Clone, Copy)]
pub struct ReadPhase {
    /// Part of a frame has arrived.
    pub started: bool,
    /// Since when: the frame's first byte, or the end of the frame before.
    pub since: Instant,
    /// When bytes have last arrived; not before `since`.
    pub heard: Instant,
}

impl ReadPhase {
    /// Returns a phase that begins now.
    pub fn begin(started: bool) -> ReadPhase {
        let now = Instant::now();
        ReadPhase { started, since: now, heard: now }
    }

    /// Fails if no byte has arrived for `limit`.
    pub fn check_silence(self, limit: Duration) -> Result<()> {
        if self.heard.elapsed() >= limit {
            let limit = units::span(limit.as_millis() as u64);
            return Err(ErrorCode::Timeout.because(format!("no byte within {limit}")));
        }
        Ok(())
    }
}

/// Time limits of a reader for a frame.
#[derive(Debug, Clone, Copy)]
pub struct ReadTimeout {
    /// For its first byte.
    pub idle: Duration,
    /// From its first byte to its last.
    pub frame: Duration,
}

impl ReadTimeout {
    /// Fails if the time limit is exceeded.
    pub fn check(&self, waiting: ReadPhase) -> Result<()> {
        self.left(waiting).map(drop)
    }

    /// Returns the time that is left; fails if there is none.
    pub fn left(&self, waiting: ReadPhase) -> Result<Duration> {
        let limit = if waiting.started { self.frame } else { self.idle };
        let left = limit.saturating_sub(waiting.since.elapsed());
        if !left.is_zero() {
            return Ok(left);
        }
        let missing = if waiting.started { "a whole frame" } else { "any frame" };
        let limit = units::span(limit.as_millis() as u64);
        Err(ErrorCode::Timeout.because(format!("not {missing} within {limit}")))
    }
}

/// Reads frames from a socket through a small buffer. Large payloads are read directly to their destination.
pub struct FrameReader {
    stream: Arc<Socket>,
    decoder: FrameDecoder,
    phase: ReadPhase,
}

impl FrameReader {
    /// Reads from `stream`.
    pub fn new(stream: Arc<Socket>) -> FrameReader {
        FrameReader::with_buffer(stream, READ_AHEAD)
    }

    /// Reads requests without payload from an accepted connection, with [`FrameReader::poll_head`].
    pub fn for_requests(stream: Arc<Socket>) -> FrameReader {
        FrameReader::with_buffer(stream, REQUEST_BYTES)
    }

    fn with_buffer(stream: Arc<Socket>, bytes: usize) -> FrameReader {
        let phase = ReadPhase::begin(false);
        FrameReader { stream, decoder: FrameDecoder::new(bytes), phase }
    }

    /// Turns a reader of requests into one of any frames, between two of them.
    pub fn make_blocking(&mut self) -> io::Result<()> {
        let mut early = Vec::new();
        self.decoder.payload(&mut early);
        self.decoder = FrameDecoder::new(READ_AHEAD.max(early.len()));
        self.decoder.space()[..early.len()].copy_from_slice(&early);
        self.decoder.received(early.len());
        self.stream.make_blocking()
    }

    /// As [`FrameReader::head`], without waiting.
    pub fn poll_head<M: Message + Default>(&mut self) -> Result<Poll<Option<(M, usize)>>> {
        loop {
            if let Some(head) = self.decoder.head()? {
                return Ok(Poll::Ready(Some(head)));
            }
            match self.stream.read(self.decoder.space()) {
                Ok(0) => return self.decoder.finish().map(|()| Poll::Ready(None)),
                Ok(received) => self.decoder.received(received),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Poll::Pending),
                Err(error) => return Err(connection_error(&error)),
            }
        }
    }

    /// Whether a part of the next frame has arrived.
    pub fn is_within_frame(&self) -> bool {
        self.decoder.finish().is_err()
    }

    /// The socket.
    pub fn stream(&self) -> &Arc<Socket> {
        &self.stream
    }

    /// Reads the next frame's header, and returns it with the length of the payload, which must be read next.
    /// `None` when the peer closed between frames. `wait` is called whenever the frame is not complete yet.
    pub fn head<M: Message + Default>(
        &mut self,
        wait: &mut dyn FnMut(ReadPhase) -> Result<()>,
    ) -> Result<Option<(M, usize)>> {
        self.phase = ReadPhase::begin(!self.decoder.is_empty());
        loop {
            if let Some(head) = self.decoder.head()? {
                return Ok(Some(head));
            }
            match receive(&self.stream, self.decoder.space(), &mut self.phase, wait)? {
                0 => return self.decoder.finish().map(|()| None),
                received => self.decoder.received(received),
            }
        }
    }

    /// Reads the payload of the frame whose head was read last into the first `length` bytes of `into`,
    /// which grows when it must.
    pub fn payload(
        &mut self,
        length: usize,
        into: &mut Vec<u8>,
        wait: &mut dyn FnMut(ReadPhase) -> Result<()>,
    ) -> Result<()> {
        if into.len() < length {
            into.resize(length, 0);
        }
        self.fill(&mut into[..length], wait)
    }

    /// As [`FrameReader::payload`], into memory of its own. That of a large payload suits direct I/O.
    pub fn shared_payload(
        &mut self,
        length: usize,
        wait: &mut dyn FnMut(ReadPhase) -> Result<()>,
    ) -> Result<Bytes> {
        let mut buffer = Buffer::with_capacity(length);
        buffer.resize_for_overwrite(length);
        self.fill(&mut buffer, wait)?;
        Ok(buffer.freeze())
    }

    fn fill(&mut self, mut rest: &mut [u8], wait: &mut dyn FnMut(ReadPhase) -> Result<()>) -> Result<()> {
        self.decoder.payload(&mut rest);
        while !rest.is_empty() {
            match receive(&self.stream, rest, &mut self.phase, wait)? {
                0 => return Err(frame::cut_off()),
                received => rest = &mut std::mem::take(&mut rest)[received..],
            }
        }
        Ok(())
    }

    /// Whether all received bytes have been read, as far as is known without a system call.
    pub fn is_empty(&self) -> bool {
        self.decoder.is_empty()
    }

    /// Whether the next frame has arrived completely: then reading it does not wait, and pending output may
    /// be sent after it.
    pub fn has_frame(&self) -> bool {
        self.decoder.has_frame()
    }
}

/// Receives some bytes; 0 at the end of the stream.
fn receive(
    stream: &Socket,
    into: &mut [u8],
    phase: &mut ReadPhase,
    wait: &mut dyn FnMut(ReadPhase) -> Result<()>,
) -> Result<usize> {
    loop {
        match stream.read(into) {
            Ok(received) => {
                if received > 0 && !phase.started {
                    *phase = ReadPhase::begin(true);
                } else if received > 0 {
                    phase.heard = Instant::now();
                    // A trickle of bytes must not outlive the deadline either.
                    wait(*phase)?;
                }
                return Ok(received);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                wait(*phase)?
            }
            Err(error) => return Err(connection_error(&error)),
        }
    }
}

/// Closes a connection so that the peer can still read the last bytes written to it: a close with unread
/// bytes would reset the connection and discard them.
pub fn close_gently(stream: &Socket, limit: Duration) {
    let started = Instant::now();
    let _ = stream.shutdown(Shutdown::Write);
    let mut sink = vec![0; READ_AHEAD];
    while started.elapsed() < limit {
        match stream.read(&mut sink) {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
            Err(_) => break,
        }
    }
    let _ = stream.shutdown(Shutdown::Both);
}
