//! The data plane's connections over TCP, plain or under TLS.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cairn_host::net::{PEER_LOST_TIMEOUT, dial_blocking, set_peer_timeout};
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::{Session, Tls};
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::socket::{Direction, Socket, Transport, connection_error};
use crate::store::Upstream;

#[derive(Debug)]
struct Tcp {
    tcp: TcpStream,
    session: Option<Session>,
}

impl Socket {
    /// Wraps a connection without TLS.
    pub fn plain(tcp: TcpStream) -> Socket {
        Socket::new(Tcp { tcp, session: None })
    }

    /// Wraps an accepted connection; under TLS, if there is a certificate, once the
    /// [handshake](Transport::handshake) is over.
    pub fn accepted(tcp: TcpStream, tls: Option<&Tls>) -> io::Result<Socket> {
        tcp.set_nonblocking(true)?;
        Ok(Socket::new(Tcp { tcp, session: tls.map(Session::accept).transpose()? }))
    }
}

impl Transport for Tcp {
    fn handshake(&self) -> io::Result<PeerIdentity> {
        let Some(session) = &self.session else { return Ok(PeerIdentity::Unchecked) };
        match session.handshake(&self.tcp, Duration::ZERO) {
            Ok(peer) => Ok(PeerIdentity::Checked(Arc::new(peer.map(OnceLock::from).unwrap_or_default()))),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(ErrorKind::WouldBlock.into()),
            Err(error) => Err(error),
        }
    }

    /// The poller knows the socket during this wait only: otherwise every request to a worker would wake it, too.
    fn ready(&self, direction: Direction) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.session.iter().for_each(Session::shrink);
            let interest = if direction == Direction::In { Interest::READABLE } else { Interest::WRITABLE };
            // SAFETY: the descriptor is borrowed for as long as it is registered.
            let registered = unsafe { AsyncFd::register_with_interest(self.tcp.as_fd(), interest) }?;
            registered.ready(interest | Interest::ERROR).await.map(drop)
        })
    }

    fn wait(&self, direction: Direction, limit: Duration) -> bool {
        !polled(&self.tcp, if direction == Direction::In { PollFlags::IN } else { PollFlags::OUT }, limit)
            .is_empty()
    }

    fn write_some(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match &self.session {
            Some(session) => session.write_some(&self.tcp, parts),
            None if parts.iter().all(|part| part.is_empty()) => Ok(0),
            None => (&self.tcp).write_vectored(parts),
        }
    }

    fn discard(&self) -> bool {
        let read = (&self.tcp).read(&mut [0; 16 << 10]);
        read.map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |read| read > 0)
    }

    fn make_blocking(&self) -> io::Result<()> {
        self.tcp.set_nonblocking(false)
    }

    fn is_secure(&self) -> bool {
        self.session.is_some()
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        if let (Some(session), Shutdown::Write) = (&self.session, how) {
            session.close(&self.tcp);
        }
        self.tcp.shutdown(how)
    }

    fn is_writable(&self) -> bool {
        polled(&self.tcp, PollFlags::OUT, Duration::ZERO).intersects(PollFlags::OUT)
    }

    fn set_write_timeout(&self, write_timeout: Duration) -> io::Result<()> {
        self.tcp.set_write_timeout(Some(write_timeout))?;
        set_peer_timeout(&self.tcp, PEER_LOST_TIMEOUT.max(write_timeout * 2))
    }

    fn has_hung_up(&self) -> bool {
        has_hung_up(&self.tcp)
    }

    fn read(&self, into: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            None => (&self.tcp).read(into),
            Some(session) => session.read(&self.tcp, into),
        }
    }

    fn write(&self, head: &[u8], payload: &[u8], limit: Duration) -> io::Result<()> {
        let started = Instant::now();
        let mut parts = [IoSlice::new(head), IoSlice::new(payload)];
        if let Some(session) = &self.session {
            return session.write(&self.tcp, &mut parts, limit);
        }
        let mut left = &mut parts[..];
        IoSlice::advance_slices(&mut left, 0);
        let mut stream = &self.tcp;
        while !left.is_empty() {
            match stream.write_vectored(left) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut left, written),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
            if !left.is_empty() && started.elapsed() > limit {
                return Err(ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }
}

/// Sets the options that all data-plane sockets have in common. `tick` is the interval at which a waiting
/// reader checks its time limit; `write_timeout` is how long a write may make no progress.
pub fn tune(stream: &TcpStream, tick: Duration, write_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(tick))?;
    stream.set_write_timeout(Some(write_timeout))?;
    // Buffer sizes are left to the kernel: a size that is set is cut to `rmem_max` (208 KiB by default) and
    // never grows again, while the kernel's own tuning goes to several MiB.
    set_peer_timeout(stream, PEER_LOST_TIMEOUT)
}

/// Connects to `host:port`, and sets TLS up if there is a certificate. `tick` and `write_timeout` as for
/// [`tune`].
pub fn connect(
    address: &str,
    timeout: Duration,
    tls: Option<&Tls>,
    tick: Duration,
    write_timeout: Duration,
) -> Result<Socket> {
    let refuse = |error: io::Error| ErrorCode::Unavailable.because(format!("{address}: {error}"));
    let tcp = dial_blocking(address, timeout).map_err(refuse)?;
    tune(&tcp, tick, write_timeout).map_err(|error| connection_error(&error))?;
    let session = tls.map(|tls| Session::connect(tls, address)).transpose().map_err(refuse)?;
    if let Some(session) = &session {
        session.handshake(&tcp, timeout).map_err(refuse)?;
    }
    Ok(Socket::new(Tcp { tcp, session }))
}

fn has_hung_up(stream: &TcpStream) -> bool {
    let events = PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR;
    polled(stream, events, Duration::ZERO).intersects(events)
}

/// Returns which of `events`, and of those that `poll` always reports, hold now or within `limit`.
fn polled(stream: &TcpStream, events: PollFlags, limit: Duration) -> PollFlags {
    let mut watched = [PollFd::new(stream, events)];
    poll(&mut watched, limit.try_into().ok().as_ref()).map_or(PollFlags::empty(), |_| watched[0].revents())
}

impl Upstream for TcpStream {
    fn has_hung_up(&self) -> bool {
        has_hung_up(self)
    }

    fn cut(&self) {
        let _ = self.shutdown(Shutdown::Both);
    }
}
