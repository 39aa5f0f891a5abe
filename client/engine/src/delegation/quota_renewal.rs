//! The one cycle in which a [reservation](crate::quota) is renewed or returned.
//!
//! 1. Take its turn alone, and commit the writes that have taken from it.
//! 2. Give up the share, and wait for the delegated operations that it has covered.
//! 3. Have the leader replace it. The usage is exact at that point.
//!
//! No step waits for a change that a quota can hold up, so no two clients wait for each other. Such a change keeps the turn only
//! while this client has no share that could be recalled.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs::{self, mutation::Op};
use cairn_proto::limits::MAX_CLOSED_INODES;
use cairn_proto::{ErrorCode, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::local_namespace::LocalError;
use super::{Delegations, Namespace, commit_each};
use crate::connection::session::Session;
use crate::quota::{Need, QuotaClaim, Renewal, Reservation, Share};
use crate::types::messages::extract;

/// Time after which an operation goes to the leader instead. The renewal may wait for writes that need the space of a removal.
const NAMES_TIMEOUT: Duration = Duration::from_secs(3);

/// For whom a share is requested.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) cred: &'a fs::Cred,
    /// The file that is to be written. Without one, a delegation entitles the session.
    pub(crate) file: Option<u64>,
}

/// What the delegations know of the nearest quota above an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NearestQuota {
    /// The inode is not delegated.
    Unknown,
    Unlimited,
    At(u64),
}

impl Delegations {
    pub(crate) fn quota_of(&self, inode: u64) -> NearestQuota {
        let state = self.lock();
        match state.tree.directory_of(inode) {
            Some(_) => state.tree.quota_of(inode).map_or(NearestQuota::Unlimited, NearestQuota::At),
            None => NearestQuota::Unknown,
        }
    }

    /// Returns whether a delegated inode is below a quota.
    pub(crate) fn is_below_quota(&self, inode: u64) -> bool {
        self.lock().tree.quota_of(inode).is_some()
    }

    /// Takes the names of an operation. The caller queues it under the same lock, so that a renewal waits for it.
    pub(super) fn take_names(&self, quota: Option<u64>, names: u64) -> Result<(), LocalError> {
        debug_assert!(self.state.is_locked());
        match quota {
            Some(quota) if !self.reservations.of(quota).take(Need::Names(names)) => {
                Err(LocalError::NoShare { quota, names })
            }
            _ => Ok(()),
        }
    }
}

impl Namespace {
    /// Replaces a reservation by one that covers `need`, or else by its claims alone. The caller has the turn alone.
    pub(crate) async fn renew_reservation(
        &self,
        reservation: &Reservation,
        requester: Requester<'_>,
        need: Option<Need>,
    ) -> Result<()> {
        self.commit_below(reservation.quota).await?;

        let is_delegated = self.delegations.lock().tree.has_directory_below(reservation.quota);
        let least =
            need.and_then(|need| reservation.balance().least_share(need, is_delegated, Instant::now()));
        if least.is_none() && reservation.balance().is_settled() {
            return Ok(());
        }
        match self.replace_reservation(reservation, requester, least, None).await {
            // The change meets the same error at the leader, and reports it. The old share is still to be returned.
            Err(error) if error.code.is_final() && need.is_some() => Ok(()),
            replaced => replaced,
        }
    }

    /// Asks for a share of bytes that the quota has no room for, so no other client is about to get them. The caller has the turn
    /// alone, and has just renewed the reservation.
    pub(crate) async fn ask_despite_pause(
        &self,
        reservation: &Reservation,
        requester: Requester<'_>,
        bytes: u64,
    ) -> Result<()> {
        let least = Share { names: None, bytes };
        let replaced = self.replace_reservation(reservation, requester, Some(least), None).await;
        // The write meets the same error at the leader, and reports it.
        replaced.or_else(|error| if error.code.is_final() { Ok(()) } else { Err(error) })
    }

    /// Has a claim grow to `wanted`, which is `bytes` more. `QuotaExceeded`: there is no room.
    pub(crate) async fn grow_claim(
        &self,
        claim: &QuotaClaim,
        cred: &fs::Cred,
        wanted: fs::FileClaim,
        bytes: u64,
    ) -> Result<()> {
        let reservation = &*claim.reservation;
        let shared = reservation.turn.read().await;
        if claim.grow_from_share(wanted, bytes) {
            return Ok(());
        }
        drop(shared);

        // Another task may renew the share while this one waits.
        let _alone = reservation.turn.write().await;
        let requester = Requester { cred, file: Some(wanted.inode) };
        if !reservation.balance().covers(Need::Bytes(bytes)) {
            self.renew_reservation(reservation, requester, Some(Need::Bytes(bytes))).await?;
        }
        if claim.grow_from_share(wanted, bytes) {
            return Ok(());
        }

        // A request of its own, after the return: it may wait for the shares of other clients.
        self.renew_reservation(reservation, requester, None).await?;
        match self.replace_reservation(reservation, requester, None, Some(wanted)).await {
            Err(error) if error.code == ErrorCode::QuotaExceeded || !error.code.is_final() => {
                return Err(error);
            }
            // After another error, the file is gone or no longer below this quota.
            _ => claim.set(wanted),
        }
        Ok(())
    }

    /// Starts to get a share with so many names. The task returns whether there is one.
    pub(super) fn start_renewal(self: &Arc<Self>, quota: u64, names: u64) -> JoinHandle<bool> {
        let namespace = Arc::clone(self);
        let reservation = self.delegations.reservations.of(quota);
        let need = Need::Names(names);
        cairn_host::spawn(async move {
            let is_paused = || reservation.balance().is_paused(need, Instant::now());
            let is_covered = || reservation.balance().covers(need);
            if is_paused() {
                return false;
            }

            // Another task may renew the share while this one waits.
            let _alone = reservation.turn.write().await;
            if !is_covered() && !is_paused() {
                let requester = Requester { cred: &fs::Cred::root(), file: None };
                if let Err(error) = namespace.renew_reservation(&reservation, requester, Some(need)).await {
                    tracing::debug!(quota, %error, "reservation not renewed");
                }
                if !is_covered() {
                    reservation.balance().pause(Instant::now());
                }
            }
            is_covered()
        })
    }

    /// Waits for a share with so many names. False: there is none, and the operation has to go to the leader.
    pub(super) async fn wait_for_names(self: &Arc<Self>, quota: u64, names: u64) -> bool {
        let is_covered =
            matches!(timeout(NAMES_TIMEOUT, self.start_renewal(quota, names)).await, Ok(Ok(true)));
        if !is_covered {
            // A directory that was delegated again would be fetched in vain.
            self.delegations.lock().history.pause(Instant::now());
        }
        is_covered
    }

    /// Starts to return the shares that are recalled or idle, and the room of claims that have ended.
    pub(crate) fn return_due_reservations(self: &Arc<Self>) {
        for reservation in self.delegations.reservations.due_for_return() {
            // A delegated directory counts as a use.
            let is_delegated = self.delegations.lock().tree.has_directory_below(reservation.quota);
            if (is_delegated && reservation.take(Need::Names(0))) || self.channel.live_session().is_none() {
                continue;
            }
            let Ok(returning) = Arc::clone(&reservation.returning).try_lock_owned() else { continue };
            let namespace = Arc::clone(self);
            cairn_host::spawn(async move {
                let _returning = returning;
                let _alone = reservation.turn.write().await;
                let requester = Requester { cred: &fs::Cred::root(), file: None };
                while reservation.balance().is_return_due(Instant::now())
                    && namespace.channel.live_session().is_some()
                {
                    if let Err(error) = namespace.renew_reservation(&reservation, requester, None).await {
                        tracing::debug!(quota = reservation.quota, %error, "reservation not returned; retrying");
                        break;
                    }
                }
            });
        }
    }

    async fn commit_below(&self, quota: u64) -> Result<()> {
        let mut files = self.open_files.dirty();
        files.retain(|file| file.reserved_quota() == Some(quota));
        for (_, committed) in commit_each(files).await {
            // The descriptors of a file report a final error. After any other, its bytes still need their room.
            committed.or_else(|error| if error.code.is_final() { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Steps 2 and 3.
    async fn replace_reservation(
        &self,
        reservation: &Reservation,
        requester: Requester<'_>,
        least: Option<Share>,
        new_claim: Option<fs::FileClaim>,
    ) -> Result<()> {
        debug_assert!(least.is_none() || new_claim.is_none(), "a request that may wait asks for no share");
        let session = self.channel.session_in_time().await?;
        let Renewal { least, claims, follows_queue } = reservation.begin_renewal(&session, least);

        // Open files without names count first, so the leader has to know which were removed from a delegated directory.
        let wants_room = least.is_some() || new_claim.is_some();
        let open_files =
            if wants_room { self.open_files.with_handles(MAX_CLOSED_INODES) } else { Vec::new() };
        if follows_queue || open_files.iter().any(|&file| !self.delegations.has(file)) {
            self.delegations.wait_for_changes().await?;
        }

        let request = fs::ReserveQuota {
            quota: reservation.quota,
            inode: requester.file.unwrap_or(0),
            needed: least.map_or(0, |least| least.bytes),
            names: least.and_then(|least| least.names),
            open_files,
            claims,
            new_claim,
        };
        let granted = self.reserve_quota(&session, requester.cred, request).await?;

        reservation.balance().end_renewal(granted, Instant::now());
        if granted.is_some_and(|granted| granted.bytes > 0) {
            reservation.overdraft.lock().set(0);
        }
        Ok(())
    }

    async fn reserve_quota(
        &self,
        session: &Arc<Session>,
        cred: &fs::Cred,
        request: fs::ReserveQuota,
    ) -> Result<Option<Share>> {
        let names = request.names;
        let outcome = self.channel.mutate_in(session, cred, Op::ReserveQuota(request)).await?;
        let granted = extract!(outcome, fs::outcome::Result::Portion, "reserving room")?;
        Ok(granted.is_held.then_some(Share { names: names.and(Some(granted.names)), bytes: granted.bytes }))
    }
}
