//! What a chain accepts, and how it keeps and ends its [grant](crate::data_path::write::grant).

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ErrorCode;

use super::{BlamedError, Chain, NO_NODE, OfferResult, State};
use crate::data_path::write::grant::ChainGrant;
use crate::data_path::write::piece::Piece;
use crate::data_path::write::{ChunkAllocator, GrantPool};

/// Interval at which a chain looks for granted space to give back.
const RETURN_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which an empty chain that claims need is replaced. A datanode cannot be drained of an open chunk.
const CLAIM_CHAIN_LIFE: Duration = Duration::from_secs(300);
/// Time after which an idle chain on short disks ends. Removed bytes of an open chunk cannot be freed.
const SHORT_IDLE_TIME: Duration = Duration::from_secs(5);

impl State {
    /// Returns the time without appends after which the chain ends.
    pub(super) fn idle_time(&self, usual: Duration) -> Duration {
        let is_short =
            self.grant.as_ref().is_some_and(|grant| grant.is_short() && !grant.pool().is_of_claims);
        if is_short && self.taken > 0 && !self.run.is_tail { usual.min(SHORT_IDLE_TIME) } else { usual }
    }

    /// Has the chain end as soon as no promise needs its grant.
    pub(super) fn finish(&mut self) {
        self.grant.iter_mut().for_each(ChainGrant::retire);
        self.finishing |= self.grant.as_ref().is_none_or(|grant| grant.unused() == 0);
    }

    /// Ends a chain that has had no appends for `idle`, or keeps it alive for the promises that need its grant.
    pub(super) fn end_if_unneeded(&mut self, idle: Duration) {
        let is_claimed =
            |grant: &ChainGrant| grant.pool().is_of_claims && grant.pool().surplus() < grant.unused();
        if self.taken > 0 || idle >= CLAIM_CHAIN_LIFE || !self.grant.as_ref().is_some_and(is_claimed) {
            self.finish();
        }
        if !self.finishing {
            self.grant.iter_mut().for_each(ChainGrant::confirm);
        }
    }

    /// Goes on with [`State::finish`], if that has begun.
    pub(super) fn continue_finish(&mut self) {
        if self.grant.as_ref().is_some_and(ChainGrant::is_retired) {
            self.finish();
        }
    }
}

impl Chain {
    /// Queues a piece, as far as the chunk has room, unless the grant has to grow first.
    pub(in crate::data_path::write) fn push(&self, piece: Piece) -> OfferResult {
        self.offer(piece, true)
    }

    /// Queues as much of another lane's piece as the grant covers now. Returns the rest.
    pub(in crate::data_path::write) fn take_over(&self, piece: Piece) -> Option<Piece> {
        match self.offer(piece, false) {
            OfferResult::Whole => None,
            OfferResult::Rest(rest) | OfferResult::Refused(rest) | OfferResult::Later(rest) => Some(rest),
        }
    }

    fn offer(&self, mut piece: Piece, can_wait: bool) -> OfferResult {
        let mut state = self.state();
        state.continue_finish();
        if state.ended || state.finishing {
            self.wake.notify_one();
            return OfferResult::Refused(piece);
        }
        let taken = state.taken;
        let room = match &state.grant {
            Some(grant) if can_wait && grant.unused() < piece.length() && grant.growth() > 0 => {
                return OfferResult::Later(piece);
            }
            Some(grant) => grant.unused(),
            None => self.capacity.saturating_sub(taken),
        };
        if room == 0 || !state.run.admit(taken, piece.position()) {
            return OfferResult::Rest(piece);
        }
        let mut rest = None;
        if piece.length() > room {
            let (fits, remains) = piece.split(room as usize);
            piece = fits;
            rest = Some(remains);
        }
        if let Some(grant) = &mut state.grant {
            grant.consume(&mut piece.promise, piece.data.len() as u64);
        }
        piece.offset = state.taken;
        state.taken = piece.end();
        if piece.sync {
            // The sync goes along with the append, without a request after the acknowledgement.
            state.sync_wanted = state.taken;
            state.sync_for = piece.request();
        }
        state.unsent.push_back(piece);
        drop(state);
        self.wake.notify_one();
        rest.map_or(OfferResult::Whole, OfferResult::Rest)
    }

    /// Has the grant grow: for so many bytes that are `waiting` for this chain, by the `shortage` of its lane's pool, or ahead
    /// of time. Returns the part of the shortage that needs another chain.
    pub(in crate::data_path::write) fn extend_grant(&self, waiting: u64, shortage: u64) -> u64 {
        let mut state = self.state();
        let is_tail = state.run.is_tail;
        let Some(grant) = &mut state.grant else { return shortage };
        let share = if is_tail { 0 } else { shortage.min(grant.growth()) };
        if grant.ask(share.max(waiting.saturating_sub(grant.unused()))) {
            self.wake.notify_one();
        }
        shortage - share
    }

    /// Returns the pool that the grant counts in; `None` until the chain is opened.
    pub(crate) fn grant_pool(&self) -> Option<Arc<GrantPool>> {
        self.state().grant.as_ref().map(|grant| Arc::clone(grant.pool()))
    }

    /// Returns the granted bytes that no append has taken.
    pub(in crate::data_path::write) fn unused(&self) -> u64 {
        self.state().grant.as_ref().map_or(0, ChainGrant::unused)
    }

    /// As [`ChainGrant::growth`].
    pub(in crate::data_path::write) fn growth(&self) -> u64 {
        self.state().grant.as_ref().map_or(0, ChainGrant::growth)
    }

    /// Returns whether the chain takes no more than what was promised.
    pub(in crate::data_path::write) fn is_retired(&self) -> bool {
        let state = self.state();
        state.ended || state.finishing || state.grant.as_ref().is_some_and(ChainGrant::is_retired)
    }

    /// Returns whether all accepted bytes are written, and no more space is on its way.
    pub(in crate::data_path::write) fn is_idle(&self) -> bool {
        let state = self.state();
        state.acked == state.taken && !state.grant.as_ref().is_some_and(ChainGrant::is_awaited)
    }

    /// Returns whether the chunk is so full that the next one should be opened.
    pub(crate) fn nearly_full(&self) -> bool {
        let state = self.state();
        state.taken >= state.grant.as_ref().map_or(self.capacity, ChainGrant::limit) / 4 * 3
    }

    /// Gives back granted space that is not needed. Fails when the grant has ended with its session.
    pub(super) async fn tend_grant(&self, allocator: &dyn ChunkAllocator) -> BlamedError {
        loop {
            tokio::time::sleep(RETURN_INTERVAL).await;
            let has_expired = allocator.session() != self.session;
            let state = &mut *self.state();
            state.continue_finish();
            let Some(grant) = state.grant.as_mut().filter(|_| state.acked == state.taken) else { continue };
            if has_expired {
                let detail = format!("session {} of chunk {}", self.session, self.chunk);
                return (ErrorCode::SessionExpired.because(detail), NO_NODE);
            }
            grant.return_excess();
            if state.finishing || grant.unsent().is_some() {
                self.wake.notify_one();
            }
        }
    }
}
