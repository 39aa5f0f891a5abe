//! Reading a range of a chunk from any replica that has it.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_host::net::congestion_silence;
use cairn_host::trace::SpanTimer;
use cairn_proto::control::ClientReplicaReport;
use cairn_proto::error::RetryAction;
use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{Error, ErrorCode, Result, fs};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::congestion::CongestionWindow;
use super::given_up::GivenUp;
use super::hedge::Hedge;
use super::lot::Lot;
use super::{Pool, ShortCircuitReader};
use crate::connection::channel::Channel;
use crate::types::metrics::Counters;

/// Maximum number of concurrent reads.
const MAX_READS: usize = 64;
/// Time after which silent datanodes no longer hold up a read of a coded chunk, however many reads were hedged before.
const SILENCE: Duration = Duration::from_secs(1);
/// Time from the first to the last byte of a read beyond which the link to a near datanode counts as congested.
const SLOW_TRANSFER: Duration = Duration::from_secs(1);
/// Interval at which the progress of a late read is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum number of reported replicas remembered; all are forgotten when there are more.
const MAX_REPORTED: usize = 1024;
/// Length from which a read first tries a head with one byte.
const MIN_TRIED_BYTES: u64 = 512 << 10;

/// A range of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkSpan {
    pub(crate) chunk: u64,
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

impl ChunkSpan {
    /// Returns whether the range has several blocks, each of which can be read from another replica.
    fn crosses_blocks(self) -> bool {
        let block = BLOCK_SIZE as u64;
        self.length > 0 && self.offset / block != (self.offset + self.length - 1) / block
    }
}

/// A read from one replica.
struct ReplicaRead<'a> {
    replica: &'a fs::ReplicaInfo,
    /// When the answer began to arrive.
    first_byte: Arc<OnceLock<Instant>>,
    read: BoxFuture<'a, (&'a fs::ReplicaInfo, Duration, Result<Bytes>)>,
}

impl<'a> Future for ReplicaRead<'a> {
    type Output = (&'a fs::ReplicaInfo, Duration, Result<Bytes>);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.read.as_mut().poll(context)
    }
}

/// Errors of the replicas that could not be read.
#[derive(Default)]
struct ReadFailures {
    worst: Option<Error>,
    /// Some replica failed in a way that may concern only some of its blocks.
    in_parts: bool,
}

impl ReadFailures {
    fn record(&mut self, error: Error) {
        self.in_parts |=
            matches!(error.code, ErrorCode::Corrupt | ErrorCode::DiskFailed | ErrorCode::OutOfRange);
        if self.worst.as_ref().is_none_or(|worst| rank(worst.code) <= rank(error.code)) {
            self.worst = Some(error);
        }
    }

    /// Returns the error for the reader when no replica of a chunk is left to try.
    fn into_error(self, chunk: u64, replicas: usize) -> Error {
        match self.worst {
            None => {
                ErrorCode::Unavailable.because(format!("chunk {chunk} has no replica on a live datanode"))
            }
            Some(Error { code, detail, .. }) if detail.is_empty() => {
                code.because(format!("none of {replicas} replicas can be read"))
            }
            Some(Error { code, detail, .. }) => {
                code.because(format!("none of {replicas} replicas can be read: {detail}"))
            }
        }
    }
}

/// Ranks a replica's error for the reader: the chunk is elsewhere now, or a datanode that has it may come
/// back, or it is damaged everywhere. A wrong datanode at the address says nothing about the chunk.
fn rank(code: ErrorCode) -> u8 {
    match (code, code.reaction()) {
        (ErrorCode::ChunkNotFound, _) => 3,
        (ErrorCode::Unverified, _) | (_, RetryAction::Retry) => 2,
        (_, RetryAction::Redirect | RetryAction::Fail) => 1,
        (_, RetryAction::Stop) => 0,
    }
}

/// Reads chunks from the best replica.
pub(crate) struct Reader {
    pool: Arc<Pool>,
    /// Reads replicas on this machine, unless all are to be read through their datanodes.
    local: Option<ShortCircuitReader>,
    host: String,
    channel: Channel,
    slots: Semaphore,
    window: CongestionWindow,
    reported: Mutex<BTreeSet<(u64, u32)>>,
    hedge: Mutex<Hedge>,
    lot: Mutex<Lot>,
    pub(crate) given_up: GivenUp,
    counters: std::sync::Arc<Counters>,
}

impl Reader {
    pub(crate) fn new(
        pool: Arc<Pool>,
        local: Option<ShortCircuitReader>,
        host: String,
        channel: Channel,
        counters: std::sync::Arc<Counters>,
    ) -> Reader {
        Reader {
            pool,
            local,
            lot: Mutex::new(Lot::of_host(&host)),
            host,
            channel,
            slots: Semaphore::new(MAX_READS),
            window: CongestionWindow::default(),
            reported: Mutex::default(),
            hedge: Mutex::default(),
            given_up: GivenUp::default(),
            counters,
        }
    }

    /// Closes idle connections and cached replica files that were kept for long enough.
    pub(crate) fn sweep(&self) {
        self.pool.sweep();
        self.local.iter().for_each(ShortCircuitReader::sweep);
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Returns the bytes of `span` from the first of `replicas` that can be read. `committed`: every replica
    /// should have them, so one that lacks them is reported.
    pub(crate) async fn read(
        &self,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
        committed: bool,
    ) -> Result<Bytes> {
        let (timer, begun) = (SpanTimer::begin(), Instant::now());
        let read = timer
            .request
            .scope(async {
                let _slot = self.slots.acquire().await;
                let _admission = self.window.admit(span.length).await;
                self.try_head(span, replicas).await;
                self.read_any(span, replicas, committed).await
            })
            .await;
        timer.done("read_chunk", begun.elapsed(), read.is_err());
        read
    }

    /// Returns the datanode that [`Reader::read`] would ask first, with its round trip, unless it has to compute the bytes.
    pub(crate) fn first_source(&self, chunk: u64, replicas: &[fs::ReplicaInfo]) -> Option<(u32, Duration)> {
        let first = self.in_order(chunk, replicas).into_iter().next()?;
        first.stripe.is_none().then(|| (first.node, self.pool.round_trip(&first.address)))
    }

    /// Asks a head whether this reader may stay, before a large read. Otherwise many readers that begin together would each
    /// request a whole window from it before its first answer.
    async fn try_head(&self, span: ChunkSpan, replicas: &[fs::ReplicaInfo]) {
        let is_untried = |replica: &fs::ReplicaInfo| self.lot.lock().is_untried(replica, Instant::now());
        if span.length < MIN_TRIED_BYTES || replicas.len() < 2 || !replicas.iter().any(is_untried) {
            return;
        }
        let first = self.in_order(span.chunk, replicas)[0];
        if !is_untried(first) || first.host == self.host {
            return;
        }

        // After any failure, the read itself finds and reports the cause.
        let patience =
            self.hedge().delay() + self.hedge_margin(first) + self.pool.first_byte_time(&first.address);
        let tried = Box::pin(async {
            // A short-circuit read shares no link.
            if let Some(local) = &self.local
                && local.has_file(&self.pool, first, span).await
            {
                return;
            }
            let _ = self.read_from_datanode(first, ChunkSpan { length: 1, ..span }, &OnceLock::new()).await;
        });
        if tokio::time::timeout(patience, tried).await.is_err() {
            self.lot.lock().leave(first.node, Instant::now());
        }
    }

    async fn read_from_datanode(
        &self,
        replica: &fs::ReplicaInfo,
        span: ChunkSpan,
        first_byte: &OnceLock<Instant>,
    ) -> Result<Bytes> {
        let head_reader = self.lot.lock().head_reader(replica);
        let received = self.pool.read(replica, span, head_reader, first_byte).await?;

        if received.may_stay {
            self.lot.lock().stay(replica.node, Instant::now());
        } else if replica.is_recent_head {
            self.lot.lock().leave(replica.node, Instant::now());
        }
        Ok(received.bytes)
    }

    fn read_any<'a>(
        &'a self,
        span: ChunkSpan,
        replicas: &'a [fs::ReplicaInfo],
        committed: bool,
    ) -> BoxFuture<'a, Result<Bytes>> {
        async move {
            let failed = match self.race(span, replicas, committed).await {
                Ok(bytes) => return Ok(bytes),
                Err(failed) => failed,
            };
            if failed.in_parts && span.crosses_blocks() {
                return self.read_blocks(span, replicas, committed).await;
            }
            Err(failed.into_error(span.chunk, replicas.len()))
        }
        .boxed()
    }

    /// Reads one replica after the other. If one is slow, a second one is read at the same time; further ones only
    /// while all are silent.
    async fn race(
        &self,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
        committed: bool,
    ) -> Result<Bytes, ReadFailures> {
        let mut others = VecDeque::from(self.in_order(span.chunk, replicas));
        let mut reads = FuturesUnordered::new();
        let mut failed = ReadFailures::default();
        let mut hedged = false;
        let mut margin = Duration::ZERO;
        let mut hedge_at = Instant::now();
        loop {
            if reads.is_empty() {
                let Some(replica) = others.pop_front() else { return Err(failed) };
                reads.push(self.read_replica(replica, span));
                margin = self.hedge_margin(replica);
                let delay = if hedged { SILENCE } else { self.hedge().delay() };
                hedge_at = Instant::now() + delay + margin;
            }
            let has_rivals = reads.len() > 1;
            let check_at = if has_rivals { Instant::now() + CHECK_INTERVAL } else { hedge_at };
            let (replica, took, result) = tokio::select! {
                biased;
                Some(answer) = reads.next() => answer,
                () = tokio::time::sleep_until(check_at), if has_rivals || !others.is_empty() => {
                    if self.keep_arriving_read(span, &mut reads, &mut others) {
                        hedged = false;
                        hedge_at = Instant::now() + CHECK_INTERVAL;
                    } else if !has_rivals || Instant::now() >= hedge_at {
                        hedge_at = Instant::now() + SILENCE + margin;
                        let is_silent = std::mem::replace(&mut hedged, true);
                        // Replicas time out soon enough. A datanode that computes has longer.
                        let is_computed = others.iter().any(|replica| replica.stripe.is_some());
                        let may_start = if is_silent { is_computed } else { self.hedge().start() };
                        if may_start && let Some(replica) = others.pop_front() {
                            Counters::add(&self.counters.hedged_reads, 1);
                            reads.push(self.read_replica(replica, span));
                        }
                    }
                    continue;
                }
            };
            match result {
                Ok(bytes) => {
                    self.given_up.forget(replica.node);
                    let mut hedge = self.hedge();
                    hedge.learn(took);
                    hedge.was_good(replica.node);
                    // These reads were overtaken; their connections are closed with them.
                    for slower in reads.iter_mut().map(|other| other.replica.node) {
                        hedge.was_slow(slower, Instant::now());
                    }
                    return Ok(bytes);
                }
                Err(error) => {
                    tracing::debug!(
                        chunk = span.chunk,
                        node = replica.node,
                        %error,
                        "read from a replica failed; trying the next one"
                    );
                    Counters::add(&self.counters.retries, 1);
                    if matches!(error.code, ErrorCode::Timeout | ErrorCode::Unavailable) {
                        self.hedge().was_slow(replica.node, Instant::now());
                    }
                    if committed && replica.stripe.is_none() {
                        self.report(span.chunk, replica.node, &error);
                    }
                    failed.record(error);
                }
            }
        }
    }

    /// If the read that has answered first arrives at a usual rate, cancels its rivals, puts their replicas back into `others`,
    /// and returns true.
    fn keep_arriving_read<'a>(
        &self,
        span: ChunkSpan,
        reads: &mut FuturesUnordered<ReplicaRead<'a>>,
        others: &mut VecDeque<&'a fs::ReplicaInfo>,
    ) -> bool {
        let arriving = reads.iter_mut().filter_map(|read| Some((*read.first_byte.get()?, read.replica)));
        let Some((since, first)) = arriving.min_by_key(|(since, _)| *since) else { return false };
        if self.is_slow_transfer(first, since.elapsed()) && self.hedge().lags(span.length, since.elapsed()) {
            return false;
        }

        for read in std::mem::take(reads) {
            if std::ptr::eq(read.replica, first) {
                reads.push(read);
            } else {
                self.hedge().was_slow(read.replica.node, Instant::now());
                others.push_front(read.replica);
            }
        }
        true
    }

    /// Returns the silence that the link may cause. A second read would wait in the same queue, and fill it further.
    fn hedge_margin(&self, replica: &fs::ReplicaInfo) -> Duration {
        let round_trip = self.pool.round_trip(&replica.address);
        if round_trip.is_zero() {
            self.channel.namenodes().link.margin()
        } else {
            congestion_silence(round_trip)
        }
    }

    fn is_slow_transfer(&self, replica: &fs::ReplicaInfo, transfer: Duration) -> bool {
        // TCP's slow start needs up to eight round trips for a frame, however fast the link is.
        transfer > SLOW_TRANSFER + self.pool.first_byte_time(&replica.address) * 2
    }

    fn read_replica<'a>(&'a self, replica: &'a fs::ReplicaInfo, span: ChunkSpan) -> ReplicaRead<'a> {
        let begun = Instant::now();
        let first_byte = Arc::new(OnceLock::<Instant>::new());
        let arrival = Arc::clone(&first_byte);
        let read = async move {
            if let Some(local) = self.local.as_ref().filter(|_| replica.stripe.is_none())
                && let Some(bytes) = local.read(&self.pool, replica, span).await
            {
                self.window.grow(span.length);
                return (replica, begun.elapsed(), Ok(bytes));
            }
            let read = self.read_from_datanode(replica, span, &arrival).await;

            // A read without any answer has not used the link, and makes room for reads from other datanodes.
            let transfer = arrival.get().map(Instant::elapsed).unwrap_or_default();
            if self.is_slow_transfer(replica, transfer) {
                self.window.shrink(span.length);
            } else {
                self.window.grow(span.length);
            }
            if read.is_ok() {
                self.hedge().learn_rate(span.length, transfer);
            }
            (replica, begun.elapsed(), read)
        };
        ReplicaRead { replica, first_byte, read: read.boxed() }
    }

    fn hedge(&self) -> MutexGuard<'_, Hedge> {
        self.hedge.lock()
    }

    /// Reads each block by itself: replicas damaged in different places still make up one good chunk.
    async fn read_blocks(
        &self,
        span: ChunkSpan,
        replicas: &[fs::ReplicaInfo],
        committed: bool,
    ) -> Result<Bytes> {
        let mut whole = BytesMut::with_capacity(span.length as usize);
        let end = span.offset + span.length;
        let mut at = span.offset;
        while at < end {
            let next = ((at / BLOCK_SIZE as u64 + 1) * BLOCK_SIZE as u64).min(end);
            let block = ChunkSpan { chunk: span.chunk, offset: at, length: next - at };
            whole.extend_from_slice(&self.read_any(block, replicas, committed).await?);
            at = next;
        }
        Ok(whole.freeze())
    }

    /// Orders replicas: the preferred storage class (see [`super::sources`]), this host, other live ones by [`Lot`],
    /// datanodes that compute the bytes, then those that may be gone or were slow.
    fn in_order<'a>(&self, chunk: u64, replicas: &'a [fs::ReplicaInfo]) -> Vec<&'a fs::ReplicaInfo> {
        let (now, hedge, lot) = (Instant::now(), self.hedge(), self.lot.lock());
        let mut ranked: Vec<_> = replicas
            .iter()
            .map(|replica| {
                let doubtful = match replica.liveness() {
                    fs::Liveness::Live | fs::Liveness::Unknown => {
                        u8::from(hedge.is_slow(replica.node, now) || self.pool.is_suspect(replica.node))
                    }
                    fs::Liveness::Suspect => 1,
                    fs::Liveness::Dead => 2,
                };
                let is_preferred = replica.storage_class != 0;
                let far = self.host.is_empty() || replica.host != self.host;
                // To compute the bytes, a datanode reads several others.
                let is_computed = replica.stripe.is_some();
                ((doubtful, is_computed, !is_preferred, far, lot.rank(chunk, replica, now)), replica)
            })
            .collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, replica)| replica).collect()
    }

    fn report(&self, chunk: u64, node: u32, error: &Error) {
        if !matches!(error.code, ErrorCode::Corrupt | ErrorCode::OutOfRange | ErrorCode::ChunkNotFound) {
            return;
        }
        let mut reported = self.reported.lock();
        if reported.len() >= MAX_REPORTED {
            reported.clear();
        }
        if reported.insert((chunk, node)) {
            self.channel.report_bad(ClientReplicaReport { chunk, node, reason: error.to_string() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_errors_the_most_informative_one_is_reported() {
        let reported = |codes: &[ErrorCode]| {
            let mut failed = ReadFailures::default();
            codes.iter().for_each(|&code| failed.record(code.into()));
            failed.into_error(7, codes.len())
        };
        use ErrorCode::{ChunkNotFound, Corrupt, OutOfRange, Unavailable, Unverified, WrongCluster};
        assert_eq!(reported(&[OutOfRange, Unavailable, WrongCluster]).code, Unavailable);
        assert_eq!(reported(&[ChunkNotFound, Corrupt, Unavailable]).code, ChunkNotFound);
        assert_eq!(reported(&[OutOfRange, Unverified]).code, Unverified);
        assert_eq!(reported(&[Unverified, OutOfRange]).code, Unverified);
        assert_eq!(reported(&[Corrupt, WrongCluster]).code, Corrupt);
        assert_eq!(reported(&[WrongCluster]).code, WrongCluster);
        assert_eq!(reported(&[]).code, Unavailable);
        assert_eq!(reported(&[OutOfRange]).detail, "none of 1 replicas can be read");
    }
}
