//! Short-circuit reads: a socket at which clients on this host receive the data files of replicas as
//! descriptors, and then read without the datanode.
//!
//! Only the datanode's own user and root can connect; they could read the files anyway.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use cairn_host::fd_passing;
use cairn_proto::data::{OpenReplicaReply as Answer, Request, Response, request, response};
use cairn_proto::frame::{self, Lengths, PREFIX_BYTES};
use cairn_proto::{Error, ErrorCode, Result};

use crate::connection;
use crate::server_state::ServerState;
use crate::store::SharedReplica;

/// Name of the socket in the first data directory that works.
const SOCKET_NAME: &str = "door.sock";
/// Maximum number of connected clients.
const MAX_CLIENTS: usize = 128;
/// Maximum length of a request's header, in bytes.
const MAX_HEADER_BYTES: usize = 4 << 10;
/// Interval at which a waiting connection checks whether the datanode stops.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const STACK_BYTES: usize = 128 << 10;

/// The open socket. Dropping it closes and removes the socket.
pub struct ShortCircuitServer {
    path: PathBuf,
    stopping: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<()>>,
}

impl ShortCircuitServer {
    /// Opens the socket in a data directory of this process, and has the data plane announce it to clients.
    pub fn open(dir: &Path, shared: &Arc<ServerState>) -> io::Result<ShortCircuitServer> {
        let path = dir.canonicalize()?.join(SOCKET_NAME);
        let listener = fd_passing::listen(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        let stopping = Arc::new(AtomicBool::new(false));
        let (stop, with) = (stopping.clone(), shared.clone());
        let acceptor = Builder::new().name("door".into()).spawn(move || {
            let clients = Arc::new(AtomicUsize::new(0));
            for stream in listener.incoming() {
                if stop.load(Ordering::Acquire) {
                    return;
                }
                match stream {
                    Ok(stream) => admit(stream, &with, &stop, &clients),
                    // Out of descriptors or memory, which is temporary.
                    Err(_) => std::thread::sleep(STOP_CHECK_INTERVAL / 10),
                }
            }
        })?;
        shared.set_short_circuit_socket(&path);
        Ok(ShortCircuitServer { path, stopping, acceptor: Some(acceptor) })
    }
}

impl Drop for ShortCircuitServer {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        // Wakes the acceptor.
        let woken = fd_passing::connect(&self.path, STOP_CHECK_INTERVAL).is_ok();
        let _ = fs::remove_file(&self.path);
        if let Some(acceptor) = self.acceptor.take().filter(|_| woken) {
            let _ = acceptor.join();
        }
    }
}

/// A client's slot, released when the connection ends.
struct ClientSlot(Arc<AtomicUsize>);

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn admit(stream: UnixStream, shared: &Arc<ServerState>, stop: &Arc<AtomicBool>, clients: &Arc<AtomicUsize>) {
    let slot = ClientSlot(clients.clone());
    if clients.fetch_add(1, Ordering::Relaxed) >= MAX_CLIENTS {
        return;
    }
    let (shared, stop) = (shared.clone(), stop.clone());
    let spawned = Builder::new().name("lender".into()).stack_size(STACK_BYTES).spawn(move || {
        let _slot = slot;
        if let Err(error) = serve(&stream, &shared, &stop) {
            tracing::debug!(%error, "short-circuit client disconnected");
        }
    });
    if let Err(error) = spawned {
        tracing::warn!(
            %error,
            "cannot start a thread for a short-circuit client; the client reads through the datanode"
        );
    }
}

fn serve(stream: &UnixStream, shared: &ServerState, stop: &AtomicBool) -> Result<()> {
    stream.set_read_timeout(Some(STOP_CHECK_INTERVAL)).map_err(connection_error)?;
    stream.set_write_timeout(Some(shared.settings.connect)).map_err(connection_error)?;
    let Some(request::Kind::Hello(hello)) = next(stream, shared.settings.handshake, stop)? else {
        return Err(ErrorCode::Malformed.because("a connection starts with Hello"));
    };
    match connection::hello_reply(shared, &hello) {
        Ok(reply) => answer(stream, response::Kind::Hello(reply), None)?,
        Err(error) => {
            refuse(stream, shared, error.clone())?;
            return Err(error);
        }
    }
    while let Some(request) = next(stream, shared.settings.idle, stop)? {
        let request::Kind::OpenReplica(request) = request else {
            return Err(ErrorCode::Malformed.because("this socket only opens replicas"));
        };
        match shared.store.get(request.chunk).and_then(|replica| replica.open_shared()) {
            Ok(opened) => send_file(stream, shared, request.chunk, opened)?,
            Err(error) => refuse(stream, shared, error)?,
        }
    }
    Ok(())
}

fn send_file(stream: &UnixStream, shared: &ServerState, chunk: u64, opened: SharedReplica) -> Result<()> {
    if opened.file().is_none() {
        return refuse(stream, shared, ErrorCode::NotSupported.because("this disk has no descriptors"));
    }
    let kind =
        response::Kind::OpenReplica(Answer { length: opened.length, crcs: opened.crcs.clone(), chunk });
    answer(stream, kind, opened.file())?;
    shared.counters.short_circuit_opened();
    Ok(())
}

fn answer(stream: &UnixStream, kind: response::Kind, file: Option<&fs::File>) -> Result<()> {
    let head = frame::encode_head(&Response { kind: Some(kind) }, 0)?;
    fd_passing::send(stream, &head, file).map_err(connection_error)
}

fn refuse(stream: &UnixStream, shared: &ServerState, error: Error) -> Result<()> {
    let head = frame::encode_head(&shared.failure(error), 0)?;
    fd_passing::send(stream, &head, None).map_err(connection_error)
}

fn connection_error(error: io::Error) -> Error {
    ErrorCode::Unavailable.because(error.to_string())
}

/// Returns the next request; `None` at the end of the stream, or when the datanode stops.
fn next(stream: &UnixStream, timeout: Duration, stop: &AtomicBool) -> Result<Option<request::Kind>> {
    let deadline = Instant::now() + timeout;
    let mut prefix = [0; PREFIX_BYTES];
    if !fill(stream, &mut prefix, deadline, stop)? {
        return Ok(None);
    }
    let lengths = Lengths::parse(prefix)?;
    if lengths.payload > 0 || lengths.header > MAX_HEADER_BYTES {
        return Err(ErrorCode::TooLarge.because("a request of a size that none has here"));
    }
    let mut header = vec![0; lengths.header];
    if !fill(stream, &mut header, deadline, stop)? {
        return Err(ErrorCode::Unavailable.because("closed within a frame"));
    }
    let request: Request = frame::decode_header(&header)?;
    request.kind.map(Some).ok_or_else(|| ErrorCode::Malformed.because("unknown request"))
}

/// Fills `into`; `false` if the client closes before the first byte, or if the datanode stops.
fn fill(stream: &UnixStream, into: &mut [u8], deadline: Instant, stop: &AtomicBool) -> Result<bool> {
    let mut at = 0;
    while at < into.len() {
        match io::Read::read(&mut &*stream, &mut into[at..]) {
            Ok(0) if at == 0 => return Ok(false),
            Ok(0) => return Err(ErrorCode::Unavailable.because("closed within a frame")),
            Ok(read) => at += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                if stop.load(Ordering::Acquire) {
                    return Ok(false);
                }
            }
            Err(error) => return Err(connection_error(error)),
        }
        if Instant::now() >= deadline {
            return Err(ErrorCode::Timeout.because("no request"));
        }
    }
    Ok(true)
}
