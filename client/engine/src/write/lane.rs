//! A lane: accepts appends and writes them into one chain after the other, also when chains fail.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::error::RetryAction;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Error, ErrorCode, Result};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::Append;
use super::chain::{Chain, ChainEnd, NO_NODE, OfferResult};
use super::lane_context::LaneContext;
use super::piece::Piece;
use super::short_chain::{self, Pace};
use super::spread::Member;
use crate::backoff::Backoff;
use crate::metrics::Counters;

/// Maximum number of ended chains of one lane that wait to be handled.
const MAX_QUEUED_ENDS: usize = 16;
/// Time for which a "no space" answer is repeated without asking the namenode.
const NO_SPACE_REPEAT: Duration = Duration::from_secs(1);
/// Time for which a write waits for a chunk: longer than the deletion of garbage usually takes, and short enough for a
/// cluster that does not respond.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);

/// A queue of appends with the chain that they are written to.
pub(crate) struct Lane {
    replication: u32,
    context: Arc<LaneContext>,
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    current: Option<Arc<Chain>>,
    next: Option<Arc<Chain>>,
    /// Pieces that no chain has accepted yet.
    waiting: VecDeque<Piece>,
    /// Writes that wait until the lane has a chunk.
    waiters: Vec<oneshot::Sender<Result<()>>>,
    /// The last such wait timed out; further writes do not wait until a chunk was allocated or denied.
    timed_out: bool,
    /// Its place among the lanes of the file that has reserved it last.
    member: Option<Member>,
    closed: bool,
}

type Opening = BoxFuture<'static, Result<Arc<Chain>, Error>>;

impl Lane {
    pub(super) fn start(replication: u32, context: Arc<LaneContext>) -> Arc<Lane> {
        let lane = Arc::new(Lane { replication, context, state: Mutex::default(), wake: Notify::new() });
        tokio::spawn(Supervisor::new(Arc::clone(&lane)).run());
        lane
    }

    /// Queues an append. Its callback gets the chunk ranges when every replica has the bytes, also after
    /// retries.
    pub(crate) fn append(&self, append: Append) {
        let piece = append.into_piece(&self.context.releases);
        if piece.data.is_empty() || piece.data.len() > MAX_PAYLOAD {
            let detail = format!("an append of {} bytes", piece.data.len());
            return piece.failed(ErrorCode::TooLarge.because(detail));
        }
        let mut state = self.state();
        if state.closed {
            drop(state);
            return piece.failed(ErrorCode::Unavailable.because("the client is being closed"));
        }
        state.waiting.push_back(piece);
        let needs_supervisor = state.dispatch();
        drop(state);
        if needs_supervisor {
            self.wake.notify_one();
        }
    }

    /// Returns whether the lane has a chunk for a write. A nearly full one counts, unless the namenode had no
    /// space for another.
    pub(super) fn is_ready(&self) -> bool {
        let state = self.state();
        let takes = |chain: &Arc<Chain>| !chain.nearly_full() || self.context.full_lately().is_none();
        state.next.is_some() || state.current.as_ref().is_some_and(takes)
    }

    /// Waits until the lane has a chunk; fails if the namenode has no space for one. After a timeout the write is accepted,
    /// and its bytes wait in the lane.
    pub(crate) async fn ready(&self) -> Result<()> {
        if self.is_ready() {
            return Ok(());
        }
        if let Some(full) = self.context.full_within(NO_SPACE_REPEAT) {
            return Err(full);
        }
        let (waiter, answer) = oneshot::channel();
        {
            let mut state = self.state();
            if state.closed || state.timed_out {
                return Ok(());
            }
            state.waiters.push(waiter);
        }
        self.wake.notify_one();
        match timeout(CHUNK_TIMEOUT, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Ok(()),
            Err(_) => {
                self.state().timed_out = true;
                Ok(())
            }
        }
    }

    /// Returns whether appends wait for a chunk.
    pub(crate) fn waits_for_chunk(&self) -> bool {
        !self.state().waiting.is_empty()
    }

    /// Returns the first datanode of the latest chunk that the lane has open.
    pub(super) fn head(&self) -> Option<u32> {
        let state = self.state();
        state.next.as_ref().or(state.current.as_ref()).map(|chain| chain.head())
    }

    /// Has the next chunks allocated away from those of a file's other lanes.
    pub(super) fn set_member(&self, member: Member) {
        self.state().member = Some(member);
    }

    /// Closes the lane; appends that are not acknowledged yet fail.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        let chains = [state.current.take(), state.next.take()];
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
        chains.into_iter().flatten().for_each(|chain| chain.abort());
        self.wake.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Passes waiting pieces to the open chains. Returns whether the supervisor has to act.
    fn dispatch(&mut self) -> bool {
        while let Some(piece) = self.waiting.pop_front() {
            if self.current.is_none() {
                self.current = self.next.take();
            }
            let Some(chain) = &self.current else {
                self.waiting.push_front(piece);
                return true;
            };
            match chain.push(piece) {
                OfferResult::Whole => {}
                OfferResult::Rest(rest) => {
                    chain.finish();
                    self.current = None;
                    self.waiting.push_front(rest);
                }
                OfferResult::Refused(piece) => {
                    self.current = None;
                    self.waiting.push_front(piece);
                }
            }
        }
        self.next.is_none() && self.current.as_ref().is_some_and(|chain| chain.nearly_full())
    }

    /// Removes the pieces whose deadline has passed, or that cannot be written after the error `rejected`.
    fn take_failed(&mut self, rejected: Option<ErrorCode>) -> VecDeque<Piece> {
        let now = Instant::now();
        let waiting = std::mem::take(&mut self.waiting);
        let has_failed = |piece: &Piece| match rejected {
            None => false,
            Some(ErrorCode::NoSpace) => !piece.is_lasting(),
            Some(_) => true,
        };
        let (failed, kept) =
            waiting.into_iter().partition(|piece| has_failed(piece) || piece.deadline() <= now);
        self.waiting = kept;
        failed
    }

    fn notify_waiters(&mut self, result: &Result<()>) {
        self.timed_out = false;
        for waiter in self.waiters.drain(..) {
            let _ = waiter.send(result.clone());
        }
    }

    fn needs_chain(&self) -> bool {
        let is_wanted = !self.waiting.is_empty() || self.waiters.iter().any(|waiter| !waiter.is_closed());
        (self.current.is_none() && self.next.is_none() && is_wanted)
            || (self.next.is_none() && self.current.as_ref().is_some_and(|chain| chain.nearly_full()))
    }
}

/// Task that opens a lane's chains and seals the chunks of ended ones.
struct Supervisor {
    lane: Arc<Lane>,
    ends_in: mpsc::Sender<ChainEnd>,
    ends: mpsc::Receiver<ChainEnd>,
    opening: Option<Opening>,
    seals: FuturesUnordered<BoxFuture<'static, ()>>,
    backoff: Backoff,
    not_before: Option<Instant>,
    pace: Arc<Mutex<Pace>>,
}

impl Supervisor {
    fn new(lane: Arc<Lane>) -> Supervisor {
        let (ends_in, ends) = mpsc::channel(MAX_QUEUED_ENDS);
        Supervisor {
            lane,
            ends_in,
            ends,
            opening: None,
            seals: FuturesUnordered::new(),
            backoff: Backoff::new(),
            not_before: None,
            pace: Arc::default(),
        }
    }

    async fn run(mut self) {
        loop {
            let (wanted, closed) = {
                let state = self.lane.state();
                (state.needs_chain(), state.closed)
            };
            if closed {
                return;
            }
            if wanted && self.opening.is_none() {
                self.opening = Some(self.open());
            }
            let lane = Arc::clone(&self.lane);
            tokio::select! {
                () = lane.wake.notified() => {}
                Some(end) = self.ends.recv() => self.ended(end),
                Some(()) = self.seals.next() => {}
                Some(opened) = OptionFuture::from(self.opening.as_mut()) => {
                    self.opening = None;
                    self.opened(opened);
                }
            }
        }
    }

    /// Tries once to open a chain, and runs it in a task of its own.
    fn open(&self) -> Opening {
        let context = Arc::clone(&self.lane.context);
        let (replication, member) = (self.lane.replication, self.lane.state().member.clone());
        let (ends, not_before, pace) = (self.ends_in.clone(), self.not_before, Arc::clone(&self.pace));
        async move {
            if let Some(at) = not_before {
                tokio::time::sleep_until(at).await;
            }
            let (chain, connection) = context.open_chain(replication, member).await?;
            let running = Arc::clone(&chain);
            tokio::spawn(async move {
                let LaneContext { allocator, counters, write_config, .. } = &*context;
                let end = tokio::select! {
                    biased;
                    end = Arc::clone(&running).run(connection, &**allocator, counters, *write_config) => end,
                    never = short_chain::watch(&running, &context, &pace) => match never {},
                };
                // If the lane is gone, its pieces have failed already and need no report.
                let _ = ends.send(end).await;
            });
            Ok(chain)
        }
        .boxed()
    }

    fn opened(&mut self, opened: Result<Arc<Chain>, Error>) {
        let mut state = self.lane.state();
        match opened {
            Ok(chain) => {
                self.lane.context.note_full(None);
                if state.closed {
                    return chain.abort();
                }
                if state.next.is_none() {
                    state.next = Some(chain);
                }
                state.notify_waiters(&Ok(()));
                state.dispatch();
            }
            Err(error) => {
                self.not_before = Some(Instant::now() + self.backoff.pause());
                let is_final =
                    error.code.reaction() == RetryAction::Fail && error.code != ErrorCode::SessionExpired;
                if error.code == ErrorCode::NoSpace {
                    self.lane.context.note_full(Some(error.clone()));
                }
                if is_final {
                    state.notify_waiters(&Err(error.clone()));
                }
                let failed = state.take_failed(is_final.then_some(error.code));
                drop(state);
                failed.into_iter().for_each(|piece| piece.failed(error.clone()));
            }
        }
    }

    fn ended(&mut self, end: ChainEnd) {
        let mut state = self.lane.state();
        let (context, chunk) = (Arc::clone(&self.lane.context), end.chain.chunk);
        state.current.take_if(|chain| chain.chunk == chunk);
        state.next.take_if(|chain| chain.chunk == chunk);
        context.releases.end(chunk);
        if let Some((error, node)) = &end.failure {
            Counters::add(&context.counters.chain_failures, 1);
            Counters::add(&context.counters.retries, end.leftovers.len() as u64);
            tracing::warn!(
                chunk,
                acked = end.acked,
                node,
                %error,
                "write chain failed; retrying on other datanodes"
            );
            // The next chain may use the same datanode: better no chain than a second stall.
            if let Some(next) = state.next.take() {
                next.finish();
            }
        }
        for piece in end.leftovers.into_iter().rev() {
            state.waiting.push_front(piece);
        }
        let failed = if end.failure.is_some() { state.take_failed(None) } else { VecDeque::new() };
        state.dispatch();
        drop(state);
        // Back off only if the chain acknowledged nothing, so that chains are not opened in a tight loop.
        if end.failure.is_none() || end.acked > 0 {
            self.backoff = Backoff::new();
            self.not_before = None;
        } else {
            self.not_before = Some(Instant::now() + self.backoff.pause());
        }
        let (blamed, reason) = match end.failure {
            Some((error, node)) => {
                failed.into_iter().for_each(|piece| piece.failed(error.clone()));
                (node, error.code)
            }
            None => (NO_NODE, ErrorCode::ChainBroken),
        };
        if blamed == 0 {
            // An unknown datanode stalls: before the probes have found it, a new chain may stall again.
            self.not_before = Some(Instant::now() + context.write_config.probe_timeout());
        } else {
            context.exclude([blamed], reason);
        }
        self.seals.push(
            async move {
                let probes = async {
                    if blamed == 0 {
                        context.blame(&end.chain.replicas, 0, reason).await;
                    }
                };
                futures::join!(context.seal(&end.chain, end.acked), probes);
            }
            .boxed(),
        );
    }
}
