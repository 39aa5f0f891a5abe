//! Sockets of the data plane, and frames over them with deadlines.
//!
//! The data plane runs on blocking sockets and a thread a connection, because prototypes of it were measured
//! to be both faster and simpler here than tasks (docs/formats/wire.md gives the figures): the thread that
//! reads a frame verifies it, forwards it and writes it to disk, so a small append wakes one thread a hop,
//! and a disk that stalls holds up its own chains only, never the runtime that sends the heartbeats.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::tls::peer::PeerIdentity;
use cairn_proto::frame::{self, FrameDecoder};
use cairn_proto::{Error, ErrorCode, Result};
use prost::Message;

use crate::store::Upstream;

/// Number of bytes read at once. Small frames arrive in batches; of a large frame, at most this much is
/// copied twice.
const READ_AHEAD: usize = 64 << 10;

/// The calls of a blocking connection; one thread may read from it while others write.
pub trait Transport: Debug + Send + Sync {
    /// Performs the TLS handshake, if there is a certificate, and returns the identity of the peer.
    fn handshake(&self, limit: Duration) -> io::Result<PeerIdentity>;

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
        let limit = if waiting.started { self.frame } else { self.idle };
        if waiting.since.elapsed() < limit {
            return Ok(());
        }
        let missing = if waiting.started { "a whole frame" } else { "any frame" };
        Err(ErrorCode::Timeout.because(format!("not {missing} within {} ms", limit.as_millis())))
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
        let phase = ReadPhase { started: false, since: Instant::now() };
        FrameReader { stream, decoder: FrameDecoder::new(READ_AHEAD), phase }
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
        self.phase = ReadPhase { started: !self.decoder.is_empty(), since: Instant::now() };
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
        let mut rest = &mut into[..length];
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
                    *phase = ReadPhase { started: true, since: Instant::now() };
                } else if received > 0 {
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
