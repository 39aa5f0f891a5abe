//! Short-circuit reads (decision 19): the client opens replicas on this machine through their datanode, and
//! reads and verifies them itself. After a failure it reads through the datanode, which also classifies
//! errors.
//!
//! A datanode is on this machine if it answers at the socket that it reports; host names are not compared.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::buffer::Buffer;
use cairn_host::fd_passing;
use cairn_proto::checksum::crc32c;
use cairn_proto::data::{Hello, OpenReplica, Request, Response, request, response};
use cairn_proto::frame::{self, Lengths, PREFIX_BYTES};
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{Error, ErrorCode, Result, fs};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ChunkSpan, Pool};
use crate::data_path::data_connection::{self, PROTOCOL_VERSION};
use crate::types::metrics::Counters;

/// Maximum number of cached files; the oldest is closed for a new one.
const MAX_CACHED_FILES: usize = 256;
/// Time for which a file is cached. A deleted file takes its disk space for that long.
const FILE_TTL: Duration = Duration::from_secs(20);
/// Time after which a replica that its datanode did not open is requested again.
const REPLICA_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time after which a socket that could not be used is tried again.
const SOCKET_RETRY_DELAY: Duration = Duration::from_secs(30);

type Key = (u32, u64);

/// Cached replica files, and connections to the sockets of their datanodes.
pub(crate) struct ShortCircuitReader {
    cluster_id: String,
    /// Time for an answer of a datanode.
    timeout: Duration,
    counters: Arc<Counters>,
    sockets: Mutex<BTreeMap<u32, Arc<tokio::sync::Mutex<SocketState>>>>,
    cached: Mutex<BTreeMap<Key, CachedFile>>,
}

/// Connection to the socket of a datanode.
enum SocketState {
    /// Not connected yet, or taken by a request that may have been cancelled half way.
    Unknown,
    Open(UnixStream),
    Unavailable {
        until: Instant,
    },
}

struct CachedFile {
    since: Instant,
    /// `None`: the datanode did not open the replica.
    file: Option<Arc<LocalReplica>>,
}

/// A replica's data file. Its first `length` bytes never change.
struct LocalReplica {
    file: File,
    length: u64,
    /// One for each block of these bytes; the last block may be partial.
    crcs: Vec<u32>,
}

/// Result of a request for a replica's file.
enum OpenResult {
    /// The file, and the connection for the next request.
    Opened(LocalReplica, UnixStream),
    Refused(UnixStream),
    /// The datanode is gone, or is another one.
    Broken,
}

impl ShortCircuitReader {
    pub(crate) fn new(cluster_id: String, timeout: Duration, counters: Arc<Counters>) -> ShortCircuitReader {
        ShortCircuitReader {
            cluster_id,
            timeout,
            counters,
            sockets: Mutex::default(),
            cached: Mutex::default(),
        }
    }

    /// Returns the bytes of `span` from a replica on this machine; `None` if only the datanode can read them.
    pub(crate) async fn read(
        &self,
        pool: &Pool,
        replica: &fs::ReplicaInfo,
        span: ChunkSpan,
    ) -> Option<Bytes> {
        let key = (replica.node, span.chunk);
        let file = self.file(pool, replica, span).await?;
        match read(&file, span).await {
            Ok(bytes) => {
                Counters::add(&self.counters.bytes_read_here, bytes.len() as u64);
                Some(bytes)
            }
            Err(error) => {
                tracing::debug!(
                    chunk = span.chunk,
                    node = replica.node,
                    %error,
                    "short-circuit read failed; reading through the datanode"
                );
                self.cache_file(key, None);
                None
            }
        }
    }

    /// Whether [`ShortCircuitReader::read`] has a file for this range.
    pub(crate) async fn has_file(&self, pool: &Pool, replica: &fs::ReplicaInfo, span: ChunkSpan) -> bool {
        self.file(pool, replica, span).await.is_some()
    }

    async fn file(
        &self,
        pool: &Pool,
        replica: &fs::ReplicaInfo,
        span: ChunkSpan,
    ) -> Option<Arc<LocalReplica>> {
        match self.cached_file((replica.node, span.chunk), span) {
            Some(cached) => cached,
            None => self.open_replica(pool, replica, span).await,
        }
    }

    /// Closes files that were cached for long enough.
    pub(crate) fn sweep(&self) {
        self.cached.lock().retain(|_, cached| cached.since.elapsed() < FILE_TTL);
    }

    /// Returns the file if it is cached and long enough; the inner `None` if it is not available for now.
    fn cached_file(&self, key: Key, span: ChunkSpan) -> Option<Option<Arc<LocalReplica>>> {
        let cached = self.cached.lock();
        let cached = cached.get(&key)?;
        match &cached.file {
            Some(file) => (span.offset + span.length <= file.length).then(|| Some(file.clone())),
            None => (cached.since.elapsed() < REPLICA_RETRY_DELAY).then_some(None),
        }
    }

    fn cache_file(&self, key: Key, file: Option<Arc<LocalReplica>>) {
        let mut cached = self.cached.lock();
        if cached.len() >= MAX_CACHED_FILES
            && !cached.contains_key(&key)
            && let Some(oldest) = cached.iter().min_by_key(|(_, cached)| cached.since).map(|(key, _)| *key)
        {
            cached.remove(&oldest);
        }
        cached.insert(key, CachedFile { since: Instant::now(), file });
    }

    fn socket(&self, node: u32) -> Arc<tokio::sync::Mutex<SocketState>> {
        let mut sockets = self.sockets.lock();
        sockets.entry(node).or_insert_with(|| Arc::new(tokio::sync::Mutex::new(SocketState::Unknown))).clone()
    }

    async fn open_replica(
        &self,
        pool: &Pool,
        replica: &fs::ReplicaInfo,
        span: ChunkSpan,
    ) -> Option<Arc<LocalReplica>> {
        let key = (replica.node, span.chunk);
        let socket = self.socket(replica.node);
        // One request at a time: others usually want the same file.
        let mut socket = socket.lock().await;
        if let Some(cached) = self.cached_file(key, span) {
            return cached;
        }
        if matches!(&*socket, SocketState::Unavailable { until } if *until > Instant::now()) {
            return None;
        }
        // The connection is taken out while it is in use: a request that is cancelled (a slow datanode was
        // overtaken) leaves its answer unread, and the next one would take that for its own.
        let stream = match std::mem::replace(&mut *socket, SocketState::Unknown) {
            SocketState::Open(stream) => stream,
            SocketState::Unavailable { .. } | SocketState::Unknown => match self.connect(pool, replica).await
            {
                Some(stream) => stream,
                None => {
                    *socket = SocketState::Unavailable { until: Instant::now() + SOCKET_RETRY_DELAY };
                    return None;
                }
            },
        };
        let chunk = span.chunk;
        let opened = tokio::task::spawn_blocking(move || request_file(stream, chunk)).await;
        match opened.unwrap_or(OpenResult::Broken) {
            OpenResult::Opened(file, stream) => {
                *socket = SocketState::Open(stream);
                let file = Arc::new(file);
                self.cache_file(key, Some(file.clone()));
                (span.offset + span.length <= file.length).then_some(file)
            }
            OpenResult::Refused(stream) => {
                *socket = SocketState::Open(stream);
                self.cache_file(key, None);
                None
            }
            OpenResult::Broken => None,
        }
    }

    /// Queries the path of the datanode's socket, and connects to it.
    async fn connect(&self, pool: &Pool, replica: &fs::ReplicaInfo) -> Option<UnixStream> {
        let path = pool.socket(&replica.address).await.ok().filter(|path| !path.is_empty())?;
        let (cluster_id, node, timeout) = (self.cluster_id.clone(), replica.node, self.timeout);
        let dialed = tokio::task::spawn_blocking(move || dial(Path::new(&path), cluster_id, node, timeout));
        match dialed.await.ok()? {
            Ok(stream) => Some(stream),
            Err(error) => {
                tracing::debug!(
                    node,
                    %error,
                    "short-circuit socket unavailable; reading through the datanode"
                );
                None
            }
        }
    }
}

/// Connects, and checks that the expected datanode answers.
fn dial(path: &Path, cluster_id: String, node: u32, timeout: Duration) -> Result<UnixStream> {
    let stream = fd_passing::connect(path, timeout).map_err(broken)?;
    let hello = Hello { version: PROTOCOL_VERSION, cluster_id, is_datanode: false };
    match exchange(&stream, request::Kind::Hello(hello))? {
        (response::Kind::Hello(reply), _) if reply.node == node => Ok(stream),
        (response::Kind::Failure(failure), _) => Err(data_connection::failure_of(failure).0),
        _ => Err(ErrorCode::WrongCluster.because("another datanode answers at the socket")),
    }
}

fn request_file(stream: UnixStream, chunk: u64) -> OpenResult {
    match exchange(&stream, request::Kind::OpenReplica(OpenReplica { chunk })) {
        Ok((response::Kind::OpenReplica(lent), Some(file))) if lent.chunk == chunk => {
            let blocks = lent.length.div_ceil(BLOCK_SIZE as u64);
            if lent.crcs.len() as u64 != blocks {
                return OpenResult::Refused(stream);
            }
            OpenResult::Opened(LocalReplica { file, length: lent.length, crcs: lent.crcs }, stream)
        }
        Ok((response::Kind::Failure(_), _)) => OpenResult::Refused(stream),
        Ok(_) | Err(_) => OpenResult::Broken,
    }
}

fn broken(error: io::Error) -> Error {
    ErrorCode::Unavailable.because(error.to_string())
}

fn exchange(stream: &UnixStream, kind: request::Kind) -> Result<(response::Kind, Option<File>)> {
    let head = frame::encode_head(&Request { kind: Some(kind), trace_id: 0 }, 0)?;
    fd_passing::send(stream, &head, None).map_err(broken)?;
    let mut prefix = [0; PREFIX_BYTES];
    // The file descriptor comes with the first byte.
    let passed = fd_passing::receive_all(stream, &mut prefix).map_err(broken)?;
    let lengths = Lengths::parse(prefix)?;
    if lengths.payload > 0 {
        return Err(ErrorCode::Malformed.because("an unexpected payload"));
    }
    let mut header = vec![0; lengths.header];
    fd_passing::receive_all(stream, &mut header).map_err(broken)?;
    let response: Response = frame::decode_header(&header)?;
    let kind = response.kind.ok_or_else(|| ErrorCode::Malformed.because("a frame of unknown kind"))?;
    Ok((kind, passed))
}

/// Reads whole blocks and verifies them. Cached pages are read at once, which is cheaper than another thread.
async fn read(file: &Arc<LocalReplica>, span: ChunkSpan) -> Result<Bytes> {
    let block = BLOCK_SIZE as u64;
    let start = span.offset / block * block;
    let end = ((span.offset + span.length).div_ceil(block) * block).min(file.length);
    let length = (end - start) as usize;
    let unread = |error: io::Error| ErrorCode::Io.because(error.to_string());
    let mut bytes = Buffer::with_capacity(length);
    match fd_passing::read_ready(&file.file, &mut bytes, length, start) {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(unread(error)),
        _ => {}
    }
    if bytes.len() < length {
        let file = file.clone();
        let rest = tokio::task::spawn_blocking(move || {
            let at = bytes.len();
            bytes.resize_for_overwrite(length);
            file.file.read_exact_at(&mut bytes[at..], start + at as u64).map(|()| bytes)
        });
        let rest = rest.await.map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        bytes = rest.map_err(unread)?;
    }
    let first = (start / block) as usize;
    let crcs = file.crcs.get(first..).unwrap_or_default();
    if bytes.chunks(BLOCK_SIZE).zip(crcs).any(|(block, crc)| crc32c(block) != *crc) {
        return Err(ErrorCode::Corrupt.because(format!("chunk {}", span.chunk)));
    }
    let from = (span.offset - start) as usize;
    Ok(bytes.freeze().slice(from..from + span.length as usize))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use cairn_host::net::RealNetwork;
    use cairn_proto::data::OpenReplicaReply;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Answers a request for any chunk with a file that contains the chunk's number.
    fn serve_file(stream: &UnixStream) {
        let mut prefix = [0; PREFIX_BYTES];
        fd_passing::receive_all(stream, &mut prefix).unwrap();
        let mut header = vec![0; Lengths::parse(prefix).unwrap().header];
        fd_passing::receive_all(stream, &mut header).unwrap();
        let request: Request = frame::decode_header(&header).unwrap();
        let Some(request::Kind::OpenReplica(ask)) = request.kind else { panic!("{request:?}") };
        let content = ask.chunk.to_le_bytes();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        let lent = OpenReplicaReply { length: 8, crcs: vec![crc32c(&content)], chunk: ask.chunk };
        let head =
            frame::encode_head(&Response { kind: Some(response::Kind::OpenReplica(lent)) }, 0).unwrap();
        // The client may be gone.
        let _ = fd_passing::send(stream, &head, Some(&file));
    }

    /// Returns a client that is connected to the socket of datanode 1, and the datanode's end.
    async fn connected_reader() -> (ShortCircuitReader, Pool, UnixStream) {
        let counters = Arc::<Counters>::default();
        let local = ShortCircuitReader::new("cluster".into(), TIMEOUT, counters.clone());
        let pool = Pool::new("cluster".into(), Arc::new(RealNetwork), TIMEOUT, counters);
        let (near, far) = UnixStream::pair().unwrap();
        *local.socket(1).lock().await = SocketState::Open(near);
        (local, pool, far)
    }

    fn replica() -> fs::ReplicaInfo {
        fs::ReplicaInfo { node: 1, address: "127.0.0.1:1".into(), ..Default::default() }
    }

    #[tokio::test]
    async fn the_answer_to_a_cancelled_request_is_not_taken_for_the_next_one() {
        let (local, pool, far) = connected_reader().await;
        let replica = replica();
        let span = |chunk| ChunkSpan { chunk, offset: 0, length: 8 };
        let cancelled = tokio::time::timeout(Duration::from_millis(50), local.read(&pool, &replica, span(7)));
        assert!(cancelled.await.is_err(), "the datanode sleeps");
        let (lent, answered) = tokio::join!(
            local.read(&pool, &replica, span(8)),
            tokio::task::spawn_blocking(move || serve_file(&far))
        );
        answered.unwrap();
        assert!(lent.is_none_or(|bytes| *bytes == 8u64.to_le_bytes()), "chunk 7's bytes are not chunk 8's");
    }

    #[tokio::test]
    async fn requests_share_a_connection_one_after_the_other() {
        let (local, pool, far) = connected_reader().await;
        let serving = std::thread::spawn(move || (0..3).for_each(|_| serve_file(&far)));
        let replica = replica();
        for chunk in [7u64, 8, 9, 8] {
            let bytes = local.read(&pool, &replica, ChunkSpan { chunk, offset: 0, length: 8 }).await.unwrap();
            assert_eq!(*bytes, chunk.to_le_bytes());
        }
        serving.join().unwrap();
    }
}
