//! Connections and threads of a simulated datanode, on which the shipped data plane runs.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cairn_datanode::limits::ConnectionLimits;
use cairn_datanode::platform::Platform;
use cairn_datanode::socket::{Direction, Socket, Transport};
use cairn_host::net::{Network, Stream};
use cairn_host::tls::peer::PeerIdentity;
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};

use super::fiber::{self, block_on};

/// Maximum number of bytes that arrive together: small, so that frames are interrupted.
const PACKET_BYTES: usize = 16 << 10;
/// Interval at which the reader of an accepted connection checks its time limits. They are long, and idle connections are many.
const ACCEPTED_TICK: Duration = Duration::from_secs(2);
/// Interval at which a connection that does not block looks for room to send.
const ROOM_TICK: Duration = Duration::from_millis(5);

/// The machine of a datanode.
#[derive(Debug)]
pub struct SimulatedPlatform {
    /// Its network.
    pub network: Arc<dyn Network>,
    /// Current delay of its disk, in milliseconds.
    pub slow_ms: Arc<AtomicU64>,
}

impl Platform for SimulatedPlatform {
    fn connect(&self, address: &str, settings: &ConnectionLimits) -> Result<Socket> {
        let connected = block_on(timeout(settings.connect, self.network.connect(address)));
        let stream = connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        let stream = stream.map_err(|error| ErrorCode::Unavailable.because(format!("{address}: {error}")))?;
        Ok(Socket::new(Connection::new(stream, End::Dialled, settings.tick())))
    }

    fn start_thread(&self, _: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        fiber::spawn(work);
        Ok(())
    }

    /// On a fiber, because only there the system's clock shows the time of the run.
    fn start_task(&self, task: BoxFuture<'static, ()>) -> io::Result<()> {
        fiber::spawn(Box::new(|| block_on(task)));
        Ok(())
    }

    fn start_worker(&self, work: Box<dyn FnOnce() + Send>) {
        fiber::spawn(work);
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>, limit: Option<Duration>) {
        match limit {
            None => block_on(future),
            Some(limit) => block_on(timeout(limit, future)).unwrap_or_default(),
        }
    }

    fn delay_disk(&self) {
        if let ms @ 1.. = self.slow_ms.load(Ordering::Relaxed) {
            block_on(sleep(Duration::from_millis(ms)));
        }
    }
}

/// Wraps a connection that a datanode has accepted.
pub fn accepted(stream: Stream) -> Socket {
    Socket::new(Connection::new(stream, End::Accepted, ACCEPTED_TICK))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Dialled,
    Accepted,
}

/// A simulated connection whose calls block a fiber.
#[derive(Debug)]
struct Connection {
    stream: Mutex<Stream>,
    end: End,
    /// Time after which a read returns without bytes.
    tick: Duration,
    blocks: AtomicBool,
    read_closed: SetOnce<()>,
    write_closed: SetOnce<()>,
}

impl Connection {
    fn new(stream: Stream, end: End, tick: Duration) -> Connection {
        let (read_closed, write_closed) = (SetOnce::new(), SetOnce::new());
        Connection {
            stream: Mutex::new(stream),
            end,
            tick,
            blocks: (end == End::Dialled).into(),
            read_closed,
            write_closed,
        }
    }

    fn with<T>(&self, call: impl FnOnce(Pin<&mut Stream>) -> T) -> T {
        call(Pin::new(&mut *self.stream.lock()))
    }

    async fn send(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let packet = &bytes[..bytes.len().min(PACKET_BYTES)];
            bytes = &bytes[poll_fn(|cx| self.with(|stream| stream.poll_write(cx, packet))).await?..];
        }
        Ok(())
    }
}

impl Transport for Connection {
    fn handshake(&self) -> io::Result<PeerIdentity> {
        Ok(PeerIdentity::Unchecked)
    }

    fn ready(&self, direction: Direction) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let news = poll_fn(|cx| self.with(|stream| stream.poll_read(cx, &mut ReadBuf::new(&mut []))));
            tokio::select! {
                biased;
                _ = news, if direction == Direction::In => {}
                _ = self.read_closed.wait(), if direction == Direction::In => {}
                () = sleep(ROOM_TICK), if direction == Direction::Out => {}
            }
            Ok(())
        })
    }

    fn wait(&self, direction: Direction, limit: Duration) -> bool {
        block_on(timeout(limit, self.ready(direction))).is_ok()
    }

    fn write_some(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let packet: Vec<u8> = parts.iter().fold(Vec::new(), |mut packet, part| {
            packet.extend_from_slice(&part[..part.len().min(PACKET_BYTES - packet.len())]);
            packet
        });
        if packet.is_empty() {
            return Ok(0);
        }
        match self.with(|stream| stream.poll_write(&mut Context::from_waker(Waker::noop()), &packet)) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }

    fn discard(&self) -> bool {
        let read = self.read(&mut vec![0; PACKET_BYTES]);
        read.map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |read| read > 0)
    }

    fn make_blocking(&self) -> io::Result<()> {
        self.blocks.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn is_secure(&self) -> bool {
        false
    }

    fn read(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(into);
        block_on(async {
            tokio::select! {
                biased;
                read = poll_fn(|cx| self.with(|stream| stream.poll_read(cx, &mut buffer))) => read,
                _ = self.read_closed.wait() => Ok(()),
                () = async {}, if !self.blocks.load(Ordering::Relaxed) => Err(ErrorKind::WouldBlock.into()),
                () = sleep(self.tick) => Err(ErrorKind::WouldBlock.into()),
            }
        })?;
        // Like a socket's buffer, this collects all that has arrived. An error comes again with the next read.
        let mut before = 0;
        while buffer.filled().len() > before && buffer.remaining() > 0 {
            before = buffer.filled().len();
            let _ =
                self.with(|stream| stream.poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer));
        }
        Ok(buffer.filled().len())
    }

    fn write(&self, head: &[u8], payload: &[u8], limit: Duration) -> io::Result<()> {
        let frame = [head, payload].concat();
        block_on(async {
            tokio::select! {
                biased;
                sent = self.send(&frame) => sent,
                _ = self.write_closed.wait() => Err(ErrorKind::BrokenPipe.into()),
                () = sleep(limit) => Err(ErrorKind::TimedOut.into()),
            }
        })
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        // A direction may be closed several times.
        if how != Shutdown::Write {
            let _ = self.read_closed.set(());
        }
        if how != Shutdown::Read && self.write_closed.set(()).is_ok() {
            return block_on(poll_fn(|cx| self.with(|stream| stream.poll_shutdown(cx))));
        }
        Ok(())
    }

    /// Only acknowledgements ask, and those of a whole run do not fill a pipe.
    fn is_writable(&self) -> bool {
        true
    }

    /// The limit of each write suffices.
    fn set_write_timeout(&self, _: Duration) -> io::Result<()> {
        Ok(())
    }

    /// A dialled connection is asked while it is idle, so that any news is its end. On an accepted one, a poll would take
    /// the place of its reader.
    fn has_hung_up(&self) -> bool {
        let (mut cx, mut nothing) = (Context::from_waker(Waker::noop()), ReadBuf::new(&mut []));
        self.end == End::Dialled && self.with(|stream| stream.poll_read(&mut cx, &mut nothing)).is_ready()
    }
}
