//! A lane: accepts appends and writes them into one chain after the other, also when chains fail.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::data::GrantRequest;
use cairn_proto::error::RetryAction;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::{Error, ErrorCode, Result};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::chain::{Chain, ChainEnd, NO_NODE, OfferResult};
use super::lane_context::LaneContext;
use super::piece::Piece;
use super::refusals::Refusals;
use super::short_chain::{self, Pace};
use super::spread::Member;
use super::{Append, GrantPool, LaneKey, Promise};
use crate::types::backoff::Backoff;
use crate::types::metrics::Counters;

/// Maximum number of ended chains of one lane that wait to be handled.
const MAX_QUEUED_ENDS: usize = 16;
/// Maximum number of waiting pieces that are counted for the next grant.
const COUNTED_PIECES: usize = 256;

/// A queue of appends with the chain that they are written to.
pub(crate) struct Lane {
    key: LaneKey,
    pub(super) grants: Arc<GrantPool>,
    context: Arc<LaneContext>,
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    current: Option<Arc<Chain>>,
    /// More than one only if the promises need more than a chunk.
    next: VecDeque<Arc<Chain>>,
    /// Pieces that no chain has accepted yet.
    waiting: VecDeque<Piece>,
    waiters: VecDeque<Waiter>,
    /// The open chains cannot grant what the first waiter needs.
    lacks_grants: bool,
    /// Its place among the lanes of the file that has reserved it last.
    member: Option<Member>,
    closed: bool,
}

/// A write that waits for a grant.
struct Waiter {
    bytes: u64,
    deadline: Instant,
    /// Gets the reason why there will be none.
    refusal: oneshot::Sender<Error>,
}

type Opening = BoxFuture<'static, Result<Arc<Chain>, Error>>;

impl Lane {
    pub(super) fn start(key: LaneKey, grants: Arc<GrantPool>, context: Arc<LaneContext>) -> Arc<Lane> {
        let lane = Arc::new(Lane { key, grants, context, state: Mutex::default(), wake: Notify::new() });
        cairn_host::spawn(Supervisor::new(Arc::clone(&lane)).run());
        lane
    }

    /// Has a chain finish when its first bytes may have aged: an open chunk does not age, and one busy file would keep it
    /// open. Never returns: it runs beside the chain.
    async fn finish_when_aged(&self, chain: &Chain) -> ! {
        let age_s = self.key.tiering.map_or(0, |tiering| tiering.age_s);

        // A claim keeps its grant, because the space for another may be gone.
        if age_s > 0 && !self.grants.is_of_claims {
            tokio::time::sleep(Duration::from_secs(age_s.into())).await;
            chain.finish();
        }
        std::future::pending().await
    }

    /// Queues an append. Its callback gets the chunk ranges when every replica has the bytes, also after
    /// retries.
    pub(crate) fn append(&self, append: Append) {
        let mut piece = append.into_piece(&self.context.releases);
        if piece.data.is_empty() || piece.data.len() > MAX_PAYLOAD {
            let detail = format!("an append of {} bytes", piece.data.len());
            return piece.failed(ErrorCode::TooLarge.because(detail));
        }
        let mut state = self.state();
        if state.closed {
            drop(state);
            return piece.failed(ErrorCode::Unavailable.because("the client is being closed"));
        }
        if piece.promise.bytes() < piece.length() {
            piece.promise = self.grants.overdraw(piece.length());
        }
        state.waiting.push_back(piece);
        self.dispatch(state);
    }

    fn dispatch(&self, mut state: MutexGuard<'_, State>) {
        state.dispatch(&self.grants);
        let needs_supervisor = state.needs_chain();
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
        !state.next.is_empty() || state.current.as_ref().is_some_and(takes)
    }

    /// Sets granted space aside, if there is enough now.
    pub(crate) fn try_promise(&self, bytes: u64) -> Option<Promise> {
        let promise = self.grants.promise(bytes)?;
        if self.grants.is_low() {
            self.dispatch(self.state());
        }
        Some(promise)
    }

    /// Sets space aside for one append, as soon as datanodes have granted it. Fails if
    /// there is no space, or with the first error after `deadline`.
    pub(crate) async fn promise(&self, bytes: u64, deadline: Instant) -> Result<Promise> {
        loop {
            let grown = self.grants.grown.notified();
            if let Some(promise) = self.try_promise(bytes) {
                return Ok(promise);
            }
            let (refusal, refused) = oneshot::channel();
            {
                let mut state = self.state();
                if state.closed {
                    return Err(ErrorCode::Unavailable.because("the client is being closed"));
                }
                state.waiters.push_back(Waiter { bytes, deadline, refusal });
                self.dispatch(state);
            }
            tokio::select! {
                biased;
                () = grown => {}
                refused = refused => if let Ok(reason) = refused {
                    return Err(reason);
                },
            }
        }
    }

    /// Returns whether appends have lost their grant, and there is no space for another.
    pub(crate) fn is_starved(&self) -> bool {
        self.grants.is_starved()
    }

    /// Returns the first datanode of the latest chunk that the lane has open.
    pub(super) fn head(&self) -> Option<u32> {
        let state = self.state();
        state.next.back().or(state.current.as_ref()).map(|chain| chain.head())
    }

    /// Has the next chunks allocated away from those of a file's other lanes.
    pub(super) fn set_member(&self, member: Member) {
        self.state().member = Some(member);
    }

    /// Closes the lane; appends that are not acknowledged yet fail.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.closed = true;
        state.waiters.clear();
        let chains: Vec<_> = state.current.take().into_iter().chain(state.next.drain(..)).collect();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
        chains.into_iter().for_each(|chain| chain.abort());
        self.wake.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Passes waiting pieces to the open chains, and has these ask for the grants that pieces and writes need.
    fn dispatch(&mut self, grants: &GrantPool) {
        self.next.retain(|next| !next.is_retired());
        self.push_waiting();
        while self.waiters.front().is_some_and(|waiter| waiter.refusal.is_closed()) {
            self.waiters.pop_front();
        }
        let shortage = self.waiters.front().map_or(0, |waiter| grants.shortage(waiter.bytes));
        let mut waiting = self.waiting_bytes(COUNTED_PIECES);
        let rest = self
            .chains()
            .fold(shortage, |rest, chain| chain.extend_grant(std::mem::take(&mut waiting), rest));
        self.lacks_grants = rest > 0;
    }

    fn chains(&self) -> impl Iterator<Item = &Arc<Chain>> {
        self.current.iter().chain(&self.next)
    }

    fn waiting_bytes(&self, pieces: usize) -> u64 {
        self.waiting.iter().take(pieces).map(Piece::length).sum()
    }

    fn push_waiting(&mut self) {
        self.current = self.current.take().or_else(|| self.next.pop_front());
        while let Some(piece) = self.waiting.pop_front() {
            if self.current.is_none() {
                self.current = self.next.pop_front();
            }
            let Some(chain) = &self.current else {
                return self.waiting.push_front(piece);
            };
            match chain.push(piece) {
                OfferResult::Whole => {}
                OfferResult::Later(piece) => return self.waiting.push_front(piece),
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
    }

    /// Passes waiting pieces to the chains of other lanes, on whose grants they were admitted.
    fn hand_over(&mut self, grants: &GrantPool) {
        for chain in grants.chains() {
            while let Some(piece) = self.waiting.pop_front() {
                if let Some(rest) = chain.take_over(piece) {
                    self.waiting.push_front(rest);
                    break;
                }
            }
        }
    }

    /// Removes the pieces whose deadline has passed, or that cannot be written after the error `rejected`.
    fn take_failed(&mut self, rejected: Option<ErrorCode>) -> VecDeque<Piece> {
        let now = Instant::now();
        let waiting = std::mem::take(&mut self.waiting);
        let has_failed = |piece: &Piece| match rejected {
            None => false,
            Some(ErrorCode::NoSpace | ErrorCode::UnsupportedVersion) => !piece.is_lasting(),
            Some(_) => true,
        };
        let (failed, kept) =
            waiting.into_iter().partition(|piece| has_failed(piece) || piece.deadline() <= now);
        self.waiting = kept;
        failed
    }

    /// Fails the waiters whose deadline has passed, or all.
    fn refuse_waiters(&mut self, error: &Error, all: bool) {
        let now = Instant::now();
        let (refused, kept) = self.waiters.drain(..).partition(|waiter| all || waiter.deadline <= now);
        self.waiters = kept;
        let error = match error.code {
            ErrorCode::ChainBroken => ErrorCode::Timeout.because(error.detail.clone()),
            ErrorCode::DiskFull => ErrorCode::NoSpace.because(error.to_string()),
            _ => error.clone(),
        };
        refused.into_iter().for_each(|waiter: Waiter| _ = waiter.refusal.send(error.clone()));
    }

    fn needs_chain(&self) -> bool {
        let is_due = self.current.as_ref().map_or(!self.waiting.is_empty(), |chain| chain.nearly_full());
        self.lacks_grants || (is_due && self.next.is_empty())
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
    /// The last attempt found no space.
    is_full: bool,
    /// The next chain is for pieces that have lost their grant.
    is_owed: bool,
    refusals: Refusals,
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
            is_full: false,
            is_owed: false,
            refusals: Refusals::default(),
            pace: Arc::default(),
        }
    }

    async fn run(mut self) {
        loop {
            let (wanted, is_awaited) = {
                let mut state = self.lane.state();
                if state.closed {
                    return;
                }
                state.dispatch(&self.lane.grants);
                self.is_owed &= self.opening.is_some() || !state.waiting.is_empty();
                (state.needs_chain(), state.lacks_grants)
            };
            // Each write on a full cluster gets an answer of its own: files may have been removed since the last one.
            let pause = self.not_before.filter(|at| *at > Instant::now() && !(self.is_full && is_awaited));
            if wanted && pause.is_none() && self.opening.is_none() {
                self.opening = Some(self.open());
            }
            let lane = Arc::clone(&self.lane);
            tokio::select! {
                () = lane.wake.notified() => {}
                Some(()) = OptionFuture::from(pause.map(sleep_until)) => {}
                Some(end) = self.ends.recv() => self.ended(end),
                Some(()) = self.seals.next() => {}
                Some(opened) = OptionFuture::from(self.opening.as_mut()) => {
                    self.opening = None;
                    match opened {
                        Ok(chain) => self.opened(chain),
                        Err(error) => self.not_opened(error),
                    }
                }
            }
        }
    }

    /// Tries once to open a chain, and runs it in a task of its own.
    fn open(&self) -> Opening {
        let context = Arc::clone(&self.lane.context);
        let member = self.lane.state().member.clone();
        let (ends, lane, pace) = (self.ends_in.clone(), Arc::clone(&self.lane), Arc::clone(&self.pace));
        let (needed, wanted) = match &*lane.state() {
            // Whatever is left: each refusal would leave a chunk, whose deletion tells other writers to wait for space.
            state if self.is_owed => (1, state.waiting_bytes(usize::MAX)),
            state => {
                let write = state.waiters.front().map_or(1, |waiter| waiter.bytes);
                (state.waiting_bytes(COUNTED_PIECES).max(write).min(MAX_PAYLOAD as u64), lane.grants.ahead())
            }
        };
        let grant = GrantRequest { needed, wanted, is_owed: self.is_owed, ..GrantRequest::default() };
        async move {
            let (chain, connection) = context.open_chain(lane.key, member, (&lane.grants, grant)).await?;
            let running = Arc::clone(&chain);
            cairn_host::spawn(async move {
                let LaneContext { allocator, counters, write_config, .. } = &*context;
                let follow_grant = async {
                    loop {
                        running.granted.notified().await;
                        lane.wake.notify_one();
                    }
                };
                let end = tokio::select! {
                    biased;
                    end = Arc::clone(&running).run((connection, &lane.grants), &**allocator, counters, *write_config) => end,
                    never = short_chain::watch(&running, &context, &pace) => match never {},
                    never = lane.finish_when_aged(&running) => match never {},
                    never = follow_grant => never,
                };
                // If the lane is gone, its pieces have failed already and need no report.
                let _ = ends.send(end).await;
            });
            Ok(chain)
        }
        .boxed()
    }

    fn opened(&mut self, chain: Arc<Chain>) {
        self.lane.context.note_full(None);
        (self.is_full, self.refusals) = (false, Refusals::default());
        let mut state = self.lane.state();
        if state.closed {
            return chain.abort();
        }
        state.next.push_back(Arc::clone(&chain));
        if std::mem::take(&mut self.is_owed) {
            // It may lack the replicas of full datanodes, so it takes no new bytes.
            state.push_waiting();
            chain.finish();
        }
    }

    fn not_opened(&mut self, mut error: Error) {
        let (Lane { context, grants, .. }, now) = (&*self.lane, Instant::now());
        let pause = self.backoff.pause();
        self.not_before = Some(now + pause);
        if error.code != ErrorCode::DiskFull {
            self.refusals = Refusals::default();
        } else if self.refusals.record(now, pause) {
            error = ErrorCode::NoSpace.because(error.to_string());
        }
        context.counters.datanode_error.record(error.clone());
        self.is_full = error.code == ErrorCode::NoSpace;
        let is_final = match error.code {
            ErrorCode::SessionExpired => false,
            ErrorCode::UnsupportedVersion => true,
            code => code.reaction() == RetryAction::Fail,
        };
        let mut state = self.lane.state();
        state.dispatch(grants);
        if self.is_full {
            context.note_full(Some(error.clone()));
        }
        // A chunk that was asked for ahead of time fails nothing that the present one can take.
        let refuses_all = is_final && state.lacks_grants;
        state.refuse_waiters(&error, refuses_all);
        if state.current.is_some() {
            return;
        }
        if matches!(error.code, ErrorCode::NoSpace | ErrorCode::DiskFull | ErrorCode::Timeout) {
            state.hand_over(grants);
        }
        if self.is_full && !state.waiting.is_empty() {
            if !std::mem::replace(&mut self.is_owed, true) {
                (self.not_before, self.refusals) = (None, Refusals::default());
                return context.include_full();
            }
            grants.note_starved();
        }
        let failed = state.take_failed(is_final.then_some(error.code));
        drop(state);
        failed.into_iter().for_each(|piece| piece.failed(error.clone()));
    }

    fn ended(&mut self, end: ChainEnd) {
        let mut state = self.lane.state();
        let (context, chunk) = (Arc::clone(&self.lane.context), end.chain.chunk);
        state.current.take_if(|chain| chain.chunk == chunk);
        state.next.retain(|chain| chain.chunk != chunk);
        context.releases.end(chunk);
        if let Some((error, node)) = &end.failure {
            context.counters.datanode_error.record(error.clone());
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
            for next in state.next.drain(..) {
                next.finish();
            }
        }
        for piece in end.leftovers.into_iter().rev() {
            state.waiting.push_front(piece);
        }
        let failed = if end.failure.is_some() { state.take_failed(None) } else { VecDeque::new() };
        state.dispatch(&self.lane.grants);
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
            self.not_before = Some(Instant::now() + context.probe_timeout());
        } else {
            context.exclude_until_restart(&end.chain.replicas, blamed, reason);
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
