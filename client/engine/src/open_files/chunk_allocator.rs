//! Chunk allocation by the namenode.

use std::sync::Arc;

use cairn_proto::limits::CHUNK_SIZE;
use cairn_proto::{ErrorCode, Result, fs};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OnceCell;

use crate::connection::channel::Channel;
use crate::connection::link::Link;
use crate::connection::released_chunks::ReleasedChunks;
use crate::data_path::write::{Allocated, ChunkAllocator, ChunkRequest, Durable, ReplicaSync};
use crate::delegation::Delegations;

/// Allocates and seals through the leader.
pub(crate) struct NamenodeAllocator {
    channel: Channel,
    replica_sync: Arc<ReplicaSync>,
    delegations: Arc<Delegations>,
    host: String,
    chunk_size: OnceCell<u64>,
}

impl NamenodeAllocator {
    pub(crate) fn new(
        channel: Channel,
        replica_sync: Arc<ReplicaSync>,
        delegations: Arc<Delegations>,
        host: String,
    ) -> NamenodeAllocator {
        NamenodeAllocator { channel, replica_sync, delegations, host, chunk_size: OnceCell::new() }
    }
}

impl ChunkAllocator for NamenodeAllocator {
    fn chunk_size(&self) -> BoxFuture<'_, Result<u64>> {
        let ask = move || async move {
            match self.channel.query(&fs::Cred::root(), fs::query::Op::StatFs(fs::StatFs::default())).await? {
                fs::answer::Result::Fs(stats) if stats.chunk_size > 0 => Ok(stats.chunk_size),
                fs::answer::Result::Fs(_) => Ok(CHUNK_SIZE),
                _ => Err(ErrorCode::Malformed.because("the namenode's answer to statfs")),
            }
        };
        async move { self.chunk_size.get_or_try_init(ask).await.copied() }.boxed()
    }

    fn allocate(&self, request: ChunkRequest) -> BoxFuture<'_, Result<Allocated>> {
        let ChunkRequest { replication, classes, exclude, with_records, prefers_host, is_owed } = request;
        async move {
            let capacity = self.chunk_size().await?;
            let ask = fs::AllocateChunk {
                replication,
                exclude,
                client_host: if prefers_host { self.host.clone() } else { String::new() },
                targets: Vec::new(),
                without_records: !with_records,
                is_owed,
                classes: (!classes.is_any()).then_some(classes),
            };
            let session = self.channel.session().await?;
            let op = fs::mutation::Op::Allocate(ask);
            // After a timeout, the lane passes its appends to chains that have room.
            let root = fs::Cred::root();
            let allocated = self.channel.mutate_in(&session, &root, op);
            match self.channel.patience().step("allocating a chunk", allocated).await? {
                fs::outcome::Result::Allocated(fs::ChunkAllocated { chunk: Some(info) })
                    if !info.replicas.is_empty() =>
                {
                    Ok(Allocated { info, capacity, session: session.id() })
                }
                _ => Err(ErrorCode::Malformed.because("the outcome of allocating a chunk")),
            }
        }
        .boxed()
    }

    fn seal(&self, session: u64, chunk: u64, length: u64, synced: u64) -> BoxFuture<'_, Result<()>> {
        async move {
            let live = self.channel.live_session().filter(|live| live.id() == session);
            let live = live.ok_or_else(|| ErrorCode::SessionExpired.because(format!("session {session}")))?;
            // A replica shorter than its chunk is bad: a chunk longer than all replicas could never be
            // copied.
            let length = match synced >= length {
                true => length,
                false => match self.replica_sync.sync(chunk, length).await? {
                    Durable::All => length,
                    // Datanodes that count as dead may return with what they have synced.
                    Durable::UpTo(left) => left.max(synced),
                    Durable::Unknown(_) => {
                        let detail = format!("chunk {chunk}: no datanode says how long it is");
                        return Err(ErrorCode::Unavailable.because(detail));
                    }
                },
            };
            // If this client dies, the leader reads the commit records of its open chunks only.
            self.delegations.wait_for_recorded_commits().await?;
            let op = fs::mutation::Op::Seal(fs::SealChunk { chunk, length });
            self.channel.mutate_in(&live, &fs::Cred::root(), op).await.map(drop)
        }
        .boxed()
    }

    fn datanodes(&self) -> BoxFuture<'_, Result<Vec<fs::DatanodeInfo>>> {
        async move {
            match self.channel.query(&fs::Cred::root(), fs::query::Op::Status(fs::GetStatus {})).await? {
                fs::answer::Result::Status(status) => Ok(status.datanodes),
                _ => Err(ErrorCode::Malformed.because("the namenode's answer to status")),
            }
        }
        .boxed()
    }

    fn fenced(&self) -> bool {
        self.channel.fenced()
    }

    fn session(&self) -> u64 {
        self.channel.live_session().map_or(0, |session| session.id())
    }

    fn cluster_id(&self) -> String {
        self.channel.namenodes().cluster_id().to_owned()
    }

    fn link(&self) -> Option<Link> {
        Some(self.channel.namenodes().link.clone())
    }

    fn releases(&self) -> Arc<ReleasedChunks> {
        self.channel.releases()
    }
}
