//! TLS on a blocking socket that one thread reads and others write.
//!
//! The library's connection is behind a lock that is never held while a thread waits for the network.
//! Records stay where the library has encrypted them until the socket takes them, so a full socket costs no copy.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustls::{ClientConnection, Connection, ServerConnection};
use socket2::SockRef;

use super::Tls;
use super::bulk_reader::BULK_BYTES;
use super::failure::explained;
use super::network::server_name;
use super::peer::CertificateIdentity;
use super::revalidate::PeerRevalidator;

/// Size of the incoming buffer until a read has filled it. Most connections receive only small requests.
const FIRST_READ_BYTES: usize = 16 << 10;
/// Maximum size of the last portion of a write. Without the excess, the head of a large frame would cost a system call.
const LAST_PORTION_BYTES: usize = BULK_BYTES + (16 << 10);

/// The TLS state of one connection. The socket is passed with every call.
#[derive(Debug)]
pub struct Session {
    connection: Mutex<Connection>,
    /// Only for a connection that was accepted.
    revalidator: Option<Mutex<PeerRevalidator>>,
    incoming: Mutex<Incoming>,
    /// Held for a whole write, so that the portions of two threads do not mix.
    writing: Mutex<()>,
}

#[derive(Debug, Default)]
struct Incoming {
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
}

impl Session {
    /// Creates the state of a connection that was accepted.
    pub fn accept(tls: &Tls) -> io::Result<Session> {
        let connection = ServerConnection::new(tls.server()).map_err(io::Error::other)?;
        Ok(Session::new(Connection::Server(connection), Some(PeerRevalidator::new(tls))))
    }

    /// Creates the state of a connection that was made to `address`, `host:port`.
    pub fn connect(tls: &Tls, address: &str) -> io::Result<Session> {
        let connection =
            ClientConnection::new(tls.client(), server_name(address)?).map_err(io::Error::other)?;
        Ok(Session::new(Connection::Client(connection), None))
    }

    fn new(mut connection: Connection, revalidator: Option<PeerRevalidator>) -> Session {
        // No limit is needed: encrypted data is written out before more is encrypted.
        connection.set_buffer_limit(None);
        Session {
            connection: Mutex::new(connection),
            revalidator: revalidator.map(Mutex::new),
            incoming: Mutex::default(),
            writing: Mutex::default(),
        }
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock()
    }

    /// Performs the handshake, and returns the identity of the peer. The socket's read timeout determines how
    /// often `limit` is checked.
    pub fn handshake(&self, tcp: &TcpStream, limit: Duration) -> io::Result<Option<CertificateIdentity>> {
        let deadline = Instant::now() + limit;
        let mut incoming = self.incoming.lock();
        loop {
            self.flush(tcp, deadline)?;
            if !self.connection().is_handshaking() {
                break;
            }
            match incoming.fill(tcp) {
                Ok(0) => return Err(explained(ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) if is_wait(&error) && Instant::now() < deadline => continue,
                Err(error) if is_wait(&error) => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "TLS was not set up in time"));
                }
                Err(error) => return Err(error),
            }
            let mut connection = self.connection();
            while connection.is_handshaking() && incoming.start < incoming.end {
                if let Err(error) = incoming.decrypt(&mut connection) {
                    drop(connection);
                    // Sends the alert that tells the peer of its rejection.
                    let _ = self.flush(tcp, deadline);
                    return Err(explained(error));
                }
            }
        }
        let connection = self.connection();
        Ok(connection.peer_certificates().and_then(<[_]>::first).and_then(CertificateIdentity::of))
    }

    /// Reads the available data, or waits for some up to the socket's read timeout; returns 0 at the end.
    pub fn read(&self, tcp: &TcpStream, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }
        let mut incoming = self.incoming.lock();
        loop {
            let mut connection = self.connection();
            let read = incoming.drain(&mut connection, into);
            let answers = connection.wants_write();
            if let Some(revalidator) = &self.revalidator {
                revalidator.lock().check(connection.peer_certificates())?;
            }
            drop(connection);
            if answers {
                self.flush_soon(tcp);
            }
            if let Some(read) = read.map_err(explained)? {
                return Ok(read);
            }
            if incoming.fill(tcp)? == 0 {
                // A killed peer sends no `close_notify`. Frames have lengths, so truncation is noticed.
                return Ok(0);
            }
        }
    }

    /// Writes all of `parts`, within `limit`.
    pub fn write(&self, tcp: &TcpStream, parts: &mut [IoSlice<'_>], limit: Duration) -> io::Result<()> {
        let deadline = Instant::now() + limit;
        let _writing = self.writing.lock();
        let mut left = parts;
        IoSlice::advance_slices(&mut left, 0);
        self.flush(tcp, deadline)?;
        while !left.is_empty() {
            let taken = self.encrypt(left)?;
            IoSlice::advance_slices(&mut left, taken);
            self.flush(tcp, deadline)?;
        }
        Ok(())
    }

    /// For a socket that does not block: sends what earlier calls have taken, then takes some of `parts` and returns how
    /// many bytes. So all is sent once a call without bytes has succeeded.
    pub fn write_some(&self, tcp: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let _writing = self.writing.lock();
        while !self.send_some(tcp)? {}
        self.encrypt(parts)
    }

    /// Encrypts the start of `parts`, and returns its length. The parts share records.
    fn encrypt(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut room = match parts.iter().map(|part| part.len()).sum::<usize>() {
            0 => return Ok(0),
            total @ 1..=LAST_PORTION_BYTES => total,
            _ => BULK_BYTES,
        };
        let mut portion = Vec::with_capacity(parts.len());
        for part in parts {
            let length = part.len().min(room);
            portion.push(IoSlice::new(&part[..length]));
            room -= length;
        }
        match self.connection().writer().write_vectored(&portion)? {
            0 => Err(ErrorKind::WriteZero.into()),
            taken => Ok(taken),
        }
    }

    /// Frees the incoming buffer if it is empty, before the connection is idle.
    pub fn shrink(&self) {
        let mut incoming = self.incoming.lock();
        if incoming.start == incoming.end {
            *incoming = Incoming::default();
        }
    }

    /// Sends `close_notify`, if that is possible without waiting.
    pub fn close(&self, tcp: &TcpStream) {
        self.connection().send_close_notify();
        self.flush_soon(tcp);
    }

    /// Sends pending records without waiting, and returns whether none is left. Fails with `WouldBlock` if the socket is full.
    fn send_some(&self, tcp: &TcpStream) -> io::Result<bool> {
        let mut connection = self.connection();
        if connection.wants_write() && connection.write_tls(&mut WithoutWaiting(tcp))? == 0 {
            return Err(ErrorKind::WriteZero.into());
        }
        Ok(!connection.wants_write())
    }

    /// Sends all pending records. Like a blocking write, it fails if the socket takes nothing within its write timeout.
    fn flush(&self, tcp: &TcpStream, deadline: Instant) -> io::Result<()> {
        let mut has_timed_out = false;
        loop {
            // Also after a timeout: `poll` reports only much room, and a slow peer may have made a little.
            match self.send_some(tcp) {
                Ok(true) => return Ok(()),
                Err(error) if has_timed_out || !is_wait(&error) => return Err(error),
                Ok(false) | Err(_) => {}
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            let limit = tcp.write_timeout()?.unwrap_or(left).try_into().ok();
            let mut watched = [PollFd::new(tcp, PollFlags::OUT)];
            has_timed_out = retry_on_intr(|| poll(&mut watched, limit.as_ref()))? == 0;
        }
    }

    /// Writes the library's pending data, unless another thread is writing, which also sends that data.
    fn flush_soon(&self, tcp: &TcpStream) {
        if let Some(_writing) = self.writing.try_lock() {
            // After an error or a partial write, the next read or write handles the rest.
            let _ = self.send_some(tcp);
        }
    }
}

impl Incoming {
    /// Waits for more data from the network once all received data is decrypted.
    fn fill(&mut self, mut tcp: &TcpStream) -> io::Result<usize> {
        if self.start < self.end {
            return Ok(self.end - self.start);
        }
        if self.bytes.is_empty() {
            self.bytes = vec![0; FIRST_READ_BYTES].into_boxed_slice();
        } else if self.end == self.bytes.len() && self.end < BULK_BYTES {
            self.bytes = vec![0; BULK_BYTES].into_boxed_slice();
        }
        let received = tcp.read(&mut self.bytes)?;
        (self.start, self.end) = (0, received);
        Ok(received)
    }

    /// Decrypts some of the received data.
    fn decrypt(&mut self, connection: &mut Connection) -> io::Result<()> {
        self.start += connection.read_tls(&mut &self.bytes[self.start..self.end])?;
        connection.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(())
    }

    /// Decrypts as much into `into` as there is and fits; `None` if more must be received first.
    fn drain(&mut self, connection: &mut Connection, into: &mut [u8]) -> io::Result<Option<usize>> {
        let mut filled = 0;
        loop {
            match connection.reader().read(&mut into[filled..]) {
                Ok(0) => return Ok(Some(filled)),
                Ok(read) => filled += read,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(Some(filled)),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.start == self.end => return Ok((filled > 0).then_some(filled)),
                Err(_) => self.decrypt(connection)?,
            }
            if filled == into.len() {
                return Ok(Some(filled));
            }
        }
    }
}

/// A socket whose writes do not wait, even if it is a blocking one.
struct WithoutWaiting<'a>(&'a TcpStream);

impl Write for WithoutWaiting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(self.0).send_vectored_with_flags(parts, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn is_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
