//! A fake datanode that stands for a whole chain, and fails on request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use cairn_proto::checksum::{BlockCrc, piece_crcs};
use cairn_proto::data::{
    Ack, ChainOpened, Data, Failure, Grant, GrantRequest, HelloReply, ListReplicasReply, ListedReplica, Read,
    Request, Response, StatReplicaReply, request, response,
};
use cairn_proto::fs::CommitRecord;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, frame};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The promised interval of heartbeats: so long that none is due in a test.
const HEARTBEAT_MS: u32 = 60_000;

/// Contents by chunk.
pub(crate) type Chunks = Arc<Mutex<BTreeMap<u64, Vec<u8>>>>;
/// Commit records in the order of their arrival.
pub(crate) type Commits = Arc<Mutex<Vec<CommitRecord>>>;

/// Behaviour of a datanode; a size is the length of a chunk at which the fault begins.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FaultMode {
    Well,
    /// Opens chains without a grant.
    GrantsNothing,
    /// Grants no chunk more than so many bytes.
    GrantsUpTo(u64),
    FailsAt(usize, u32),
    StallsAt(usize),
    /// Receives each append together with its sync, and takes so many milliseconds for both.
    SyncsFor(u64),
    ClosesAt(usize),
    /// Accepts appends, and closes the chain at the first sync.
    ClosesAtSync,
    /// Accepts connections and never answers.
    Frozen,
    /// Completes the handshake, and never answers a request that needs its disk.
    Hung,
    /// Returns other bytes than were written.
    Rotten,
    /// These of its first 64 blocks do not match their checksums, which the datanode notices itself.
    Bad(u64),
    /// Sends away the readers that prefer it as a head.
    Crowded,
    /// Has no chunk.
    Empty,
}

/// One datanode, which stands for the whole chain behind it.
#[derive(Clone)]
pub(crate) struct Datanode {
    pub(crate) address: String,
    pub(crate) fault: Arc<Mutex<FaultMode>>,
    pub(crate) chunks: Chunks,
    pub(crate) sealed: Arc<AtomicBool>,
    /// Length reported as synced for each replica when its state is queried.
    pub(crate) recovered: Arc<AtomicU64>,
    /// Bytes on disk, over all chunks written through this datanode.
    pub(crate) on_disk: Arc<AtomicU64>,
    /// Commit records that were written through this datanode.
    pub(crate) commits: Commits,
    /// Number of frames with appends that arrived.
    pub(crate) frames: Arc<AtomicU64>,
    /// Number of reads that arrived.
    pub(crate) reads: Arc<AtomicU64>,
    /// Number of connections that were accepted.
    pub(crate) connections: Arc<AtomicU64>,
}

impl Datanode {
    pub(crate) async fn start(fault: FaultMode) -> Datanode {
        Datanode::sharing(fault, Chunks::default()).await
    }

    /// Starts a datanode that has the same chunks as another one: a replica.
    pub(crate) async fn sharing(fault: FaultMode, chunks: Chunks) -> Datanode {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = Datanode {
            address: listener.local_addr().unwrap().to_string(),
            fault: Arc::new(Mutex::new(fault)),
            chunks,
            sealed: Arc::default(),
            recovered: Arc::default(),
            on_disk: Arc::default(),
            commits: Arc::default(),
            frames: Arc::default(),
            reads: Arc::default(),
            connections: Arc::default(),
        };
        let shared = node.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                shared.connections.fetch_add(1, Ordering::Relaxed);
                let _ = stream.set_nodelay(true);
                tokio::spawn(serve(stream, shared.clone()));
            }
        });
        node
    }
}

async fn read_frame(stream: &mut TcpStream) -> Option<(request::Kind, Bytes)> {
    let mut prefix = [0; frame::PREFIX_BYTES];
    stream.read_exact(&mut prefix).await.ok()?;
    let lengths = frame::Lengths::parse(prefix).unwrap();
    let mut header = vec![0; lengths.header];
    stream.read_exact(&mut header).await.ok()?;
    let mut payload = BytesMut::zeroed(lengths.payload);
    stream.read_exact(&mut payload).await.ok()?;
    let request: Request = frame::decode_header(&header).unwrap();
    Some((request.kind.unwrap(), payload.freeze()))
}

async fn reply(stream: &mut TcpStream, kind: response::Kind) {
    reply_with(stream, kind, &[]).await;
}

async fn reply_with(stream: &mut TcpStream, kind: response::Kind, payload: &[u8]) {
    let head = frame::encode_head(&Response { kind: Some(kind) }, payload.len()).unwrap();
    let _ = stream.write_all(&head).await;
    let _ = stream.write_all(payload).await;
}

/// Answers a read in frames that are smaller than requested, so that the client must join them.
async fn send_range(stream: &mut TcpStream, read: Read, held: Option<Vec<u8>>, fault: FaultMode) {
    let fail = |code: ErrorCode| {
        response::Kind::Failure(Failure { error: Some(code.because("test").into()), node: 0 })
    };
    let Some(held) = held else { return reply(stream, fail(ErrorCode::ChunkNotFound)).await };
    let (start, end) = (read.offset as usize, (read.offset + read.length) as usize);
    if end > held.len() {
        return reply(stream, fail(ErrorCode::OutOfRange)).await;
    }
    let block = |at: usize| 1u64.checked_shl((at / BLOCK_SIZE) as u32).unwrap_or(0);
    if let FaultMode::Bad(bad) = fault
        && (start..end).step_by(BLOCK_SIZE).chain([end - 1]).any(|at| bad & block(at) != 0)
    {
        return reply(stream, fail(ErrorCode::Corrupt)).await;
    }
    let mut at = start;
    while at < end {
        let next = end.min(at + 300_000);
        let mut bytes = held[at..next].to_vec();
        let crcs = piece_crcs(at as u64, &bytes);
        if fault == FaultMode::Rotten {
            bytes[0] ^= 1;
        }
        let data = Data {
            offset: at as u64,
            crcs,
            last: next == end,
            may_stay: read.head_reader != 0 && fault != FaultMode::Crowded,
        };
        reply_with(stream, response::Kind::Data(data), &bytes).await;
        at = next;
    }
}

fn answer(asked: GrantRequest, requests: u64, fault: FaultMode) -> Option<Grant> {
    let most = if let FaultMode::GrantsUpTo(most) = fault { most } else { u64::MAX };
    let length = asked.needed.max(asked.wanted).min(most);
    (fault != FaultMode::GrantsNothing).then_some(Grant {
        length,
        max_length: u64::MAX,
        requests,
        is_ending: false,
    })
}

async fn serve(mut stream: TcpStream, node: Datanode) {
    let Datanode { fault, chunks, sealed, recovered, on_disk, commits, frames, reads, .. } = node;
    let mut chunk = 0;
    let mut crc = BlockCrc::default();
    let mut synced = 0;
    let (mut acked, mut grant) = (0, None::<Grant>);
    while let Some((kind, payload)) = read_frame(&mut stream).await {
        let now = *fault.lock();
        if now == FaultMode::Frozen || (now == FaultMode::Hung && !matches!(kind, request::Kind::Hello(_))) {
            std::future::pending::<()>().await;
        }
        match kind {
            request::Kind::Hello(hello) => {
                assert_eq!(hello.cluster_id, "cluster");
                let hello = HelloReply { version: 1, ..Default::default() };
                reply(&mut stream, response::Kind::Hello(hello)).await;
            }
            request::Kind::OpenReplica(_) => panic!("there is no door here"),
            request::Kind::Open(open) => {
                chunk = open.chunk;
                chunks.lock().insert(chunk, Vec::new());
                grant = open.grant.and_then(|asked| answer(asked, 0, now));
                let opened =
                    ChainOpened { grant, commit_records: true, tails: true, heartbeat_ms: HEARTBEAT_MS };
                reply(&mut stream, response::Kind::Opened(opened)).await;
            }
            request::Kind::Grant(asked) => {
                grant = answer(asked, grant.expect("opened with a grant").requests + 1, now);
                reply(&mut stream, response::Kind::Ack(Ack { length: acked, synced, grant })).await;
            }
            request::Kind::Append(append) => {
                let held = chunks.lock()[&chunk].len();
                assert_eq!(append.offset, held as u64, "an append starts at the end");
                assert_eq!(crc.append(&payload), append.crcs);
                assert!(grant.is_none_or(|grant| (held + payload.len()) as u64 <= grant.length));
                commits.lock().extend(append.commits);
                frames.fetch_add(1, Ordering::Relaxed);
                match now {
                    FaultMode::FailsAt(limit, node) if held + payload.len() > limit => {
                        let error = Some(ErrorCode::DiskFailed.because("test").into());
                        reply(&mut stream, response::Kind::Failure(Failure { error, node })).await;
                        return;
                    }
                    FaultMode::ClosesAt(limit) if held + payload.len() > limit => return,
                    _ => {}
                }
                chunks.lock().get_mut(&chunk).unwrap().extend_from_slice(&payload);
                if matches!(now, FaultMode::StallsAt(limit) if held + payload.len() > limit)
                    || matches!(now, FaultMode::SyncsFor(_))
                {
                    continue;
                }
                acked = (held + payload.len()) as u64;
                reply(&mut stream, response::Kind::Ack(Ack { length: acked, synced, grant })).await;
            }
            request::Kind::Sync(_) if now == FaultMode::ClosesAtSync => return,
            request::Kind::Sync(_) => {
                if let FaultMode::SyncsFor(millis) = now {
                    tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
                }
                let held = chunks.lock()[&chunk].len() as u64;
                on_disk.fetch_add(held - synced, Ordering::Relaxed);
                (acked, synced) = (held, held);
                reply(&mut stream, response::Kind::Ack(Ack { length: synced, synced, grant })).await;
            }
            request::Kind::Read(read) => {
                reads.fetch_add(1, Ordering::Relaxed);
                let held = chunks.lock().get(&read.chunk).filter(|_| now != FaultMode::Empty).cloned();
                send_range(&mut stream, read, held, now).await;
            }
            request::Kind::Stat(stat) => {
                let length = chunks.lock()[&stat.chunk].len() as u64;
                let sealed = sealed.load(Ordering::Relaxed);
                let synced = recovered.load(Ordering::Relaxed);
                let stat =
                    StatReplicaReply { chunk: stat.chunk, length, sealed, synced, ..Default::default() };
                reply(&mut stream, response::Kind::Stat(stat)).await;
            }
            request::Kind::List(list) => {
                let sealed = sealed.load(Ordering::Relaxed);
                let listed = |(chunk, data): (&u64, &Vec<u8>)| ListedReplica {
                    chunk: *chunk,
                    length: data.len() as u64,
                    sealed,
                };
                let replicas = chunks.lock().range(list.first..).map(listed).collect();
                reply(&mut stream, response::Kind::List(ListReplicasReply { replicas, next: 0 })).await;
            }
        }
    }
}
