//! One reservation, as the tasks of a client share it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::fs::FileClaim;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{Notify, RwLock};
use tokio::time::Instant;

use super::balance::{Balance, Need, Renewal, Share};
use super::overdraft::Overdraft;
use crate::connection::session::Session;

/// The reservation below one quota.
#[derive(Default)]
pub(crate) struct Reservation {
    /// The directory with the limit.
    pub(crate) quota: u64,
    /// Locked after the delegations and after any file.
    state: Mutex<State>,
    pub(crate) overdraft: Mutex<Overdraft>,
    /// Shared by writes until they are buffered or committed. Taken alone to commit them all and renew the reservation.
    pub(crate) turn: Arc<RwLock<()>>,
    /// Held by the task that returns it.
    pub(crate) returning: Arc<tokio::sync::Mutex<()>>,
    next_claim: AtomicU64,
    return_due: Arc<Notify>,
}

#[derive(Default)]
struct State {
    balance: Balance,
    /// That of the last request.
    session: Option<Arc<Session>>,
}

impl Reservation {
    pub(super) fn new(quota: u64, return_due: Arc<Notify>) -> Reservation {
        debug_assert_ne!(quota, 0, "only messages use 0 for no quota");
        Reservation { quota, return_due, ..Reservation::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if state.session.take_if(|session| session.expired()).is_some() {
            state.balance.end_session();
        }
        state
    }

    pub(crate) fn balance(&self) -> MappedMutexGuard<'_, Balance> {
        MutexGuard::map(self.lock(), |state| &mut state.balance)
    }

    /// As [`Balance::take`].
    pub(crate) fn take(&self, need: Need) -> bool {
        self.balance().take(need, Instant::now())
    }

    /// As [`Balance::begin_renewal`], for a request in this session.
    pub(crate) fn begin_renewal(&self, session: &Arc<Session>, least: Option<Share>) -> Renewal {
        debug_assert!(self.turn.try_read().is_err(), "the caller has the turn alone");
        let mut state = self.lock();
        state.session = Some(Arc::clone(session));
        state.balance.begin_renewal(least, Instant::now())
    }
}

/// The part of a reservation that one open file has claimed, until this is dropped.
pub(crate) struct QuotaClaim {
    pub(crate) reservation: Arc<Reservation>,
    number: u64,
}

impl QuotaClaim {
    /// Returns a claim without room.
    pub(crate) fn new(reservation: Arc<Reservation>) -> QuotaClaim {
        QuotaClaim { number: reservation.next_claim.fetch_add(1, Ordering::Relaxed), reservation }
    }

    /// Grows by so many bytes of the share, if that has enough. The leader learns of it with the next renewal.
    pub(crate) fn grow_from_share(&self, claim: FileClaim, bytes: u64) -> bool {
        self.reservation.balance().claim_from_share(self.number, claim, bytes, Instant::now())
    }

    /// Grows to what the leader has accepted.
    pub(crate) fn set(&self, claim: FileClaim) {
        self.reservation.balance().set_claim(self.number, claim);
    }

    /// Gives up the room beyond so many bytes.
    pub(crate) fn shrink(&self, bytes: u64) {
        let mut balance = self.reservation.balance();
        balance.shrink_claim(self.number, bytes);
        if balance.is_return_due(Instant::now()) {
            self.reservation.return_due.notify_one();
        }
    }
}

impl Drop for QuotaClaim {
    fn drop(&mut self) {
        self.shrink(0);
    }
}
