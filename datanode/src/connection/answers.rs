//! Answers to the requests that are not part of a chain, one frame at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_host::trace::{self as requests, RequestId};
use cairn_proto::capability::{Ranges, Rights};
use cairn_proto::checksum::piece_crcs;
use cairn_proto::coding::signed_id;
use cairn_proto::data::{
    Data, ListReplicasReply, ListReplicasRequest, ListedReplica, Read, Response, StatReplicaReply,
    StatReplicaRequest, response,
};
use cairn_proto::fs::StripeInfo;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{ErrorCode, Result};

use super::turns::{Class, Queue};
use crate::server_state::ServerState;
use crate::store::{Replica, ReplicaState, is_damage};
use crate::stripe::{Heartbeat, StripeReader};

/// Maximum number of replicas in a page: a page is a frame's head, of 64 KiB at most.
const MAX_LISTED_REPLICAS: usize = 1024;
/// Time after which such a page ends early, because each replica may cost a seek.
const LIST_TIME: Duration = Duration::from_secs(1);

/// A request that is not answered completely yet.
pub enum Job {
    /// The rest of a read.
    Read(Reading),
    /// The state of a replica.
    Stat(StatReplicaRequest),
    /// A page of the inventory.
    List(ListReplicasRequest),
}

/// A read whose range shrinks with each piece.
pub struct Reading {
    rest: Read,
    request: RequestId,
    since: Instant,
    /// Its capability was valid at its start.
    is_authorized: bool,
}

impl Job {
    /// Begins a read.
    pub fn read(rest: Read, request: RequestId) -> Job {
        Job::Read(Reading { rest, request, since: Instant::now(), is_authorized: false })
    }

    /// Returns the queue in which the next frame waits. Touches no disk.
    pub fn queue(&self, shared: &ServerState, for_datanode: bool) -> Queue {
        let disk_of = |chunk| Some(Arc::as_ptr(shared.store.find(chunk).ok()?.dir()).addr());
        let fenced_disk_of = |chunk| Some(Arc::as_ptr(shared.store.last_resort(chunk)?.dir()).addr());
        let class = if for_datanode { Class::Urgent } else { Class::Read };
        let (disk, class) = match self {
            Job::Read(Reading { rest, .. }) => match (disk_of(rest.chunk), &rest.stripe) {
                (None, Some(stripe)) => {
                    (stripe.parts.iter().find_map(|part| disk_of(part.chunk)), Class::Computed)
                }
                (disk, _) => (disk.or_else(|| fenced_disk_of(rest.chunk)), class),
            },
            Job::Stat(stat) => (disk_of(stat.chunk), if stat.sync { Class::Urgent } else { class }),
            Job::List(_) => (None, class),
        };
        Queue { disk: disk.unwrap_or(0), class }
    }

    /// Makes the next frame of the answer, and returns it with the job if more follow. Blocks.
    pub fn next_frame(
        self,
        shared: &ServerState,
        heartbeat: Heartbeat<'_>,
    ) -> (Response, Bytes, Option<Job>) {
        let (mut payload, mut rest) = (Bytes::new(), None);
        let kind = match self {
            Job::Read(mut reading) => {
                let piece = reading.next_piece(shared, heartbeat);
                let took = reading.since.elapsed();
                if matches!(&piece, Ok((data, _)) if !data.last) {
                    rest = Some(Job::Read(reading));
                } else {
                    requests::done(reading.request, "read", took, piece.is_err());
                    match piece {
                        Ok(_) => shared.counters.reads.observe(took),
                        Err(_) => shared.counters.read_refused(),
                    }
                }
                piece.map(|(data, bytes)| {
                    payload = bytes;
                    response::Kind::Data(data)
                })
            }
            Job::Stat(request) => stat(shared, &request).map(response::Kind::Stat),
            Job::List(request) => Ok(response::Kind::List(list(shared, &request))),
        };
        (kind.map_or_else(|error| shared.failure(error), |kind| Response { kind: Some(kind) }), payload, rest)
    }
}

impl Reading {
    fn next_piece(&mut self, shared: &ServerState, heartbeat: Heartbeat<'_>) -> Result<(Data, Bytes)> {
        let Read { chunk, offset, .. } = self.rest;
        if !self.is_authorized {
            shared.settings.trust.authorize_read(&self.rest)?;
        }
        // Pieces end on multiples of the largest payload, so that all but the edges are whole blocks.
        let length = self.rest.length.min(MAX_PAYLOAD as u64 - offset % MAX_PAYLOAD as u64);
        // Before the read, which would bring the bytes into the cache.
        let may_stay = self.may_stay(shared);
        let (crcs, bytes) = match (shared.store.get(chunk), &self.rest.stripe) {
            (Ok(replica), _) => shared
                .store
                .following_move(&replica, |replica| self.stored(shared, replica, length as usize))?,
            (Err(_), Some(stripe)) => self.computed(shared, stripe, length as usize, heartbeat)?,
            (Err(error), None) => {
                self.stored(shared, &shared.store.last_resort(chunk).ok_or(error)?, length as usize)?
            }
        };
        shared.counters.sent(bytes.len());
        (self.rest.offset, self.rest.length) = (offset + length, self.rest.length - length);
        self.is_authorized = true;
        Ok((Data { offset, crcs, last: self.rest.length == 0, may_stay }, bytes))
    }

    /// Whether a reader that prefers this replica as the head of its chain gains by that.
    fn may_stay(&self, shared: &ServerState) -> bool {
        let Read { chunk, offset, head_reader, .. } = self.rest;
        head_reader != 0
            && shared.head_readers.lock().is_alone(head_reader, Instant::now())
            && shared.store.get(chunk).is_ok_and(|replica| replica.is_cached(offset))
    }

    fn stored(
        &self,
        shared: &ServerState,
        replica: &Arc<Replica>,
        length: usize,
    ) -> Result<(Vec<u32>, Bytes)> {
        replica.check_range(self.rest.offset, self.rest.length)?;
        shared.settings.platform.delay_disk();
        let mut piece = shared.turns.piece();
        let range = replica.read(self.rest.offset, length, &mut piece.buffers).inspect_err(|error| {
            // The fault of a fenced disk says nothing about the replica after its repair.
            if is_damage(error.code) && !replica.dir().is_fenced() {
                shared.store.report_bad(replica, &error.to_string());
            }
        })?;
        Ok((piece.buffers.crcs.clone(), piece.into_bytes(range)))
    }

    fn computed(
        &self,
        shared: &ServerState,
        stripe: &StripeInfo,
        length: usize,
        heartbeat: Heartbeat<'_>,
    ) -> Result<(Vec<u32>, Bytes)> {
        let read = &self.rest;
        // A reader may have the bytes of this chunk only, and not have others taken for parts of its stripe.
        shared.settings.trust.authorize(&stripe.capability, signed_id(stripe), Rights::READ)?;
        let mut parts = StripeReader::new(&shared.store, &shared.peers, stripe)?;
        if read.accepts_heartbeats {
            parts = parts.with_heartbeat(heartbeat);
        }
        let own = &stripe.parts[stripe.index as usize];
        if own.chunk != read.chunk || read.offset.checked_add(read.length).is_none_or(|end| end > own.length)
        {
            return Err(ErrorCode::OutOfRange.because(format!("chunk {}: {} bytes", own.chunk, own.length)));
        }
        let bytes = parts.read(read.offset, length)?;
        Ok((piece_crcs(read.offset, &bytes), bytes.into()))
    }
}

/// Returns a page of the replicas whose files are complete. A page fits a frame's head, whatever numbers are in it.
fn list(shared: &ServerState, request: &ListReplicasRequest) -> ListReplicasReply {
    let limit = if request.limit == 0 {
        MAX_LISTED_REPLICAS
    } else {
        MAX_LISTED_REPLICAS.min(request.limit as usize)
    };
    let (page, began) = (shared.store.inventory_page(request.first, limit), Instant::now());
    let mut replicas = Vec::new();
    for report in page.replicas {
        if report.chunk > request.first && began.elapsed() >= LIST_TIME {
            return ListReplicasReply { replicas, next: report.chunk };
        }
        if shared.store.check_lengths(report.chunk) {
            replicas.push(ListedReplica {
                chunk: report.chunk,
                length: report.length,
                sealed: report.sealed,
            });
        }
    }
    ListReplicasReply { replicas, next: page.next }
}

fn stat(shared: &ServerState, request: &StatReplicaRequest) -> Result<StatReplicaReply> {
    shared.settings.trust.authorize(&request.capability, request.chunk, Rights::READ.and(Rights::STAT))?;
    if request.sync {
        shared.store.sync(request.chunk)?;
    }
    let replica = shared.store.get(request.chunk)?;
    if !matches!(replica.phase(), ReplicaState::Open | ReplicaState::Sealed) {
        return Err(replica.check_range(0, 0).err().unwrap_or_else(|| ErrorCode::Unverified.into()));
    }
    let seal = replica.seal_record();
    // The digest would confirm a guess of the bytes outside the ranges.
    let shows_digest = Ranges::of(&request.capability).is_whole();
    Ok(StatReplicaReply {
        chunk: request.chunk,
        length: replica.length(),
        sealed: seal.is_some(),
        blake3: seal
            .filter(|_| shows_digest)
            .map(|seal| Bytes::copy_from_slice(&seal.blake3))
            .unwrap_or_default(),
        path: replica.dir().data_path(request.chunk).display().to_string(),
        synced: replica.synced(),
    })
}
