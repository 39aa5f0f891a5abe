//! One open chunk and the connection to the first of its datanodes.

mod space;
mod stall;
mod transfer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::congestion_silence;
use cairn_host::trace::RequestId;
use cairn_proto::data::{ChainLink, GrantRequest, OpenChain, request, response};
use cairn_proto::{Error, ErrorCode, Result, fs};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use super::file_run::{FilePosition, FileRun};
use super::grant::ChainGrant;
use super::piece::Piece;
use super::{Allocated, ChunkAllocator, GrantPool, WriteConfig};
use crate::connection::link::Link;
use crate::data_path::data_connection::{self, Connection};
use crate::types::metrics::Counters;

/// Factor by which a datanode that sends heartbeats may exceed the stall timeout: a disk may take long over a sync.
pub(super) const SYNC_TIMEOUT_FACTOR: u32 = 10;

/// An open chunk being written. Its connection is served by [`Chain::run`] in a task of its own.
pub(crate) struct Chain {
    pub(crate) chunk: u64,
    pub(super) replicas: Vec<fs::ReplicaInfo>,
    /// Number of replicas that the chunk should have.
    wanted: u32,
    pub(super) classes: Option<fs::Classes>,
    pub(super) capacity: u64,
    pub(super) session: u64,
    state: Mutex<State>,
    wake: Notify,
    /// Notified when the datanodes have changed the grant.
    pub(super) granted: Notify,
}

#[derive(Default)]
struct State {
    /// End of the accepted bytes.
    taken: u64,
    run: FileRun,
    /// `None` until the chain is opened.
    grant: Option<ChainGrant>,
    unsent: VecDeque<Piece>,
    unacked: VecDeque<Piece>,
    sent: u64,
    acked: u64,
    synced: u64,
    sync_wanted: u64,
    sync_sent: u64,
    /// Request that last needed a sync.
    sync_for: RequestId,
    sync_waiters: Vec<(u64, oneshot::Sender<()>)>,
    progress: Option<Instant>,
    /// Interval of the first datanode's heartbeats while requests are outstanding.
    heartbeat: Duration,
    /// The chunk was allocated with the promise that it gets none: the leader would not read them.
    without_records: bool,
    /// Number of consecutive checks with acknowledgements outstanding and no message. Counted, not measured:
    /// time in which this process was stopped is one check.
    silent: u32,
    finishing: bool,
    aborted: bool,
    ended: bool,
}

/// Result of a chain that ended, with the pieces to write elsewhere.
pub(super) struct ChainEnd {
    pub(super) chain: Arc<Chain>,
    pub(super) acked: u64,
    pub(super) leftovers: Vec<Piece>,
    /// Why the chain was abandoned, and the datanode to blame (0: not known).
    pub(super) failure: Option<(Error, u32)>,
}

/// Result of offering a piece to a chain.
pub(super) enum OfferResult {
    Whole,
    /// The chunk is full, or ends with the tail of a file; the piece holds the bytes that did not fit.
    Rest(Piece),
    /// The chain has ended.
    Refused(Piece),
    /// The grant has to grow first.
    Later(Piece),
}

type BlamedError = (Error, u32);

/// Blamed when no datanode is at fault.
pub(super) const NO_NODE: u32 = u32::MAX;

impl Chain {
    pub(super) fn new(allocated: Allocated) -> Arc<Chain> {
        Arc::new(Chain {
            chunk: allocated.info.chunk,
            replicas: allocated.info.replicas,
            wanted: allocated.info.replication,
            classes: allocated.info.classes,
            capacity: allocated.capacity,
            session: allocated.session,
            state: Mutex::default(),
            wake: Notify::new(),
            granted: Notify::new(),
        })
    }

    /// Connects to the first datanode and opens the chain. Its grant counts in `pool`.
    pub(super) async fn open(
        self: &Arc<Chain>,
        (pool, grant): (&Arc<GrantPool>, GrantRequest),
        link: &Link,
        cluster_id: &str,
        write_config: &WriteConfig,
    ) -> Result<Connection, BlamedError> {
        let head = self
            .replicas
            .first()
            .ok_or_else(|| (ErrorCode::InsufficientDatanodes.because("empty chain"), 0))?;
        let blame_head = |error: Error| (error, head.node);
        let mut connection =
            data_connection::dial(link, &head.address, cluster_id, write_config.connect_timeout)
                .await
                .map_err(blame_head)?;
        if connection.node != 0 && connection.node != head.node {
            // A datanode that lost its disk has a new id at the same address. Bytes that it accepts would be
            // counted for the old id.
            let detail = format!("datanode {} answers at {}", connection.node, head.address);
            return Err(blame_head(ErrorCode::Unavailable.because(detail)));
        }
        let links = self.replicas[1..]
            .iter()
            .map(|replica| ChainLink {
                node: replica.node,
                address: replica.address.clone(),
                storage_class: replica.storage_class,
            })
            .collect();
        let (chunk, node, capability) = (self.chunk, head.node, head.capability.clone());
        let [needed, wanted] = [grant.needed, grant.wanted].map(|length| length.min(self.capacity));
        let grant = GrantRequest { needed, wanted, chunk_size: self.capacity, ..grant };
        let storage_class = head.storage_class;
        let open = OpenChain { chunk, length: 0, links, node, capability, grant: Some(grant), storage_class };
        let limit =
            write_config.opening_timeout(self.replicas.len()) + congestion_silence(connection.round_trip);
        let exchange = async {
            connection.writer.send(request::Kind::Open(open)).await.map_err(blame_head)?;
            match connection.reader.next().await.map_err(blame_head)?.0 {
                response::Kind::Opened(opened) => {
                    let Some(answer) = opened.grant else {
                        let detail =
                            format!("chunk {chunk} not opened: a datanode of its chain grants no space");
                        return Err(blame_head(ErrorCode::UnsupportedVersion.because(detail)));
                    };

                    let mut state = self.state();
                    state.heartbeat = Duration::from_millis(opened.heartbeat_ms.into());
                    pool.add_chain(self);
                    state.grant = Some(ChainGrant::new(Arc::clone(pool), self.capacity, grant, answer));
                    Ok(())
                }
                response::Kind::Failure(failure) => match data_connection::failure_of(failure) {
                    // The first datanode has no id yet, or is not the one expected.
                    (error, 0) => Err(blame_head(error)),
                    blamed => Err(blamed),
                },
                _ => Err(blame_head(ErrorCode::Malformed.because("no answer to opening a chain"))),
            }
        };
        match timeout(limit, exchange).await {
            Ok(result) => result.map(|()| connection),
            Err(_) => Err((ErrorCode::Timeout.because(format!("opening chunk {}", self.chunk)), 0)),
        }
    }

    /// Returns whether the chain has fewer datanodes than its chunk should have replicas.
    pub(super) fn is_short(&self) -> bool {
        self.replicas.len() < self.wanted as usize
    }

    /// Accepts only promised bytes from now on, and ends the chain when all accepted bytes are acknowledged and synced.
    pub(super) fn finish(&self) {
        self.state().finish();
        self.wake.notify_one();
    }

    /// Accepts only the next bytes of a file from now on, if the chunk has no others behind `chunk_offset`, which is
    /// `position`. Returns whether that is so.
    pub(crate) fn begin_tail(&self, position: FilePosition, chunk_offset: u64) -> bool {
        let mut state = self.state();
        let is_fit = state.without_records && !state.ended;
        let may = is_fit && state.run.in_chunk(position) == Some(chunk_offset);
        // Its grant is of no use to other files then.
        let may = may && (state.run.is_tail || state.grant.as_mut().is_none_or(ChainGrant::isolate));
        state.run.is_tail |= may;
        may
    }

    /// Returns the offset in the chunk of a position in its tail, if all replicas have the bytes before it.
    pub(crate) fn acked_in_tail(&self, position: FilePosition) -> Option<u64> {
        let state = self.state();
        state.run.in_chunk(position).filter(|end| state.run.is_tail && *end <= state.acked)
    }

    /// Sends no commit records into the chunk.
    pub(super) fn forbid_records(&self) {
        self.state().without_records = true;
    }

    /// Ends the chain at once.
    pub(super) fn abort(&self) {
        let mut state = self.state();
        state.aborted = true;
        state.finishing = true;
        drop(state);
        self.wake.notify_one();
    }

    pub(super) fn ended(&self) -> bool {
        self.state().ended
    }

    /// Returns how many bytes are on the disks of the whole chain, as last acknowledged.
    pub(super) fn synced(&self) -> u64 {
        self.state().synced
    }

    /// Waits until the first `length` bytes are on the disks of the whole chain; false: the chain ended first.
    pub(crate) async fn sync(&self, length: u64) -> bool {
        let waiter = {
            let mut state = self.state();
            if state.synced >= length {
                return true;
            }
            if state.ended {
                return false;
            }
            let (done, waiter) = oneshot::channel();
            state.start_stall_timer();
            state.sync_wanted = state.sync_wanted.max(length);
            state.sync_for = RequestId::current();
            state.sync_waiters.push((length, done));
            waiter
        };
        self.wake.notify_one();
        waiter.await.is_ok()
    }

    /// Runs the chain until it ends.
    pub(super) async fn run(
        self: Arc<Chain>,
        (connection, pool): (Connection, &Arc<GrantPool>),
        allocator: &dyn ChunkAllocator,
        counters: &Counters,
        mut write_config: WriteConfig,
    ) -> ChainEnd {
        write_config.stall_timeout += connection.retransmission_time();
        let Connection { reader, writer, round_trip, .. } = connection;
        let window = write_config.window(round_trip);
        let ended = tokio::select! {
            ended = self.send(writer, allocator, window, write_config.idle) => ended,
            error = self.receive(reader, counters, window) => Err(error),
            error = self.watch(&write_config, round_trip) => Err(error),
            error = self.tend_grant(allocator) => Err(error),
        };
        let mut state = self.state();
        state.ended = true;
        state.sync_waiters.clear();
        let mut leftovers: Vec<Piece> = state.unacked.drain(..).collect();
        leftovers.extend(state.unsent.drain(..));
        leftovers.iter_mut().for_each(|piece| piece.promise = pool.overdraw(piece.length()));
        state.grant.iter_mut().for_each(ChainGrant::forfeit);
        pool.remove_chain(&self);
        let (acked, is_tail) = (state.acked, state.run.is_tail);
        drop(state);
        // The leader ends the chain of a tail for a reader. No datanode is at fault then.
        let failure = ended.err().filter(|(error, _)| !is_tail || error.code != ErrorCode::ChunkSealed);
        ChainEnd { chain: self, acked, leftovers, failure }
    }

    /// Returns the first datanode.
    pub(super) fn head(&self) -> u32 {
        self.replicas.first().map_or(0, |replica| replica.node)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests;
