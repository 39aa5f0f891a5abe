//! A raw connection from a test to a node: plain, or with TLS if the cluster uses it.

use std::cell::RefCell;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_host::tls::{Session, Tls};

/// Timeout of connecting, reading and writing.
const TIMEOUT: Duration = Duration::from_secs(90);

thread_local! {
    /// The certificate of the latest cluster of this test. Every test has its own thread.
    static CERTIFICATE: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
}

/// Sets the certificate for the connections of this test. `None`: connections are plain.
pub fn use_certificate(dir: Option<PathBuf>) {
    CERTIFICATE.set(dir);
}

/// A connection.
pub struct Wire {
    tcp: TcpStream,
    session: Option<Session>,
}

impl Wire {
    /// Connects with the certificate of the test's cluster, or without TLS if there is none.
    pub fn connect(address: &str) -> io::Result<Wire> {
        match CERTIFICATE.with_borrow(Clone::clone) {
            Some(dir) => Wire::with(address, &dir),
            None => Ok(Wire { tcp: tcp(address)?, session: None }),
        }
    }

    /// Connects with the certificate in `dir`.
    pub fn with(address: &str, dir: &Path) -> io::Result<Wire> {
        let tls = Tls::load(dir).map_err(io::Error::other)?;
        let (tcp, session) = (tcp(address)?, Session::connect(&tls, address)?);
        session.handshake(&tcp, TIMEOUT)?;
        Ok(Wire { tcp, session: Some(session) })
    }
}

fn tcp(address: &str) -> io::Result<TcpStream> {
    let tcp = TcpStream::connect(address)?;
    tcp.set_read_timeout(Some(TIMEOUT))?;
    Ok(tcp)
}

impl Read for Wire {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            Some(session) => session.read(&self.tcp, into),
            None => self.tcp.read(into),
        }
    }
}

impl Write for Wire {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.session {
            Some(session) => {
                session.write(&self.tcp, &mut [IoSlice::new(bytes)], TIMEOUT).map(|()| bytes.len())
            }
            None => self.tcp.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        let _ = self.tcp.shutdown(Shutdown::Both);
    }
}
