//! Admitting writes. Bytes are buffered only with space that datanodes have granted and, below a quota, with room that the
//! leader has [reserved](crate::quota). Otherwise they are committed before the write returns. So the write that has no
//! room is the one that fails, and earlier ones are kept: no quota rejects the commit of admitted bytes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::error::RetryAction;
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::BoxFuture;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::{Instant, timeout};

use super::inode::State;
use super::parts::quota_lookup::QuotaLookup;
use super::{File, Inode};
use crate::data_path::write::{Lane, Promise};
use crate::delegation::{BufferedFile, NearestQuota, Requester};
use crate::open_files::client::Client;
use crate::open_files::registrations::CLOSE_DELAY;
use crate::quota::{Need, Reservation};
use crate::types::backoff::Backoff;

/// Time after the close of a file without names within which the leader deletes it.
const DELETION_DELAY: Duration = Duration::from_secs(3);

/// What a caller wants to do with its bytes.
#[derive(Clone, Copy)]
pub(super) enum Intent {
    /// Write them at an offset, into the buffer if possible.
    Write { at: u64 },
    /// Append them into the buffer if possible: this client knows where the file ends.
    LocalAppend,
    /// Append them by a commit, for which the namenode chooses the offset.
    SentAppend,
    /// Commit zeros at an offset.
    Zeros { at: u64 },
}

impl Intent {
    /// `None`: at the end of the file.
    fn offset(self) -> Option<u64> {
        match self {
            Intent::Write { at } | Intent::Zeros { at } => Some(at),
            Intent::LocalAppend | Intent::SentAppend => None,
        }
    }

    fn can_buffer(self) -> bool {
        matches!(self, Intent::Write { .. } | Intent::LocalAppend)
    }
}

/// The way in which admitted bytes have to be written.
pub(super) enum Admission {
    /// They have room, so they are buffered and committed later.
    Buffered(Permit, Promise),
    /// They may lack room, and must not overtake earlier writes. They are committed with those before the write returns.
    Ordered(Permit),
    /// They get a commit of their own before the write returns. If that is rejected, nothing else is lost.
    Checked(Permit),
}

/// The standing of admitted bytes below a quota, to be kept until they are buffered or committed.
pub(super) struct Permit {
    /// The file's claim covers them, so no quota may reject their commit.
    pub(super) is_claimed: bool,
    /// Keeps the reservation from being replaced.
    _turn: Option<OwnedRwLockReadGuard<()>>,
}

impl State {
    /// Returns the most that a write adds to the usage of the file.
    fn growth(&self, offset: u64, length: u64) -> u64 {
        let kept = self.kept();
        let has_holes = kept.allocated < kept.size;
        if has_holes { length } else { (offset + length).saturating_sub(kept.size.max(offset)) }
    }

    /// Returns the reservation that the file's uncommitted bytes were taken from.
    pub(super) fn reservation(&self) -> Option<&Arc<Reservation>> {
        self.quota.report()?.reservation.as_ref()
    }

    /// Returns the quota of that reservation.
    pub(super) fn reserved_quota(&self) -> Option<u64> {
        self.reservation().map(|reservation| reservation.quota)
    }
}

impl File {
    /// Records the directory in which the file was just created: its quotas may be known already.
    pub(crate) fn note_created_in(&self, directory: u64) {
        if let lookup @ QuotaLookup::Unasked = &mut self.inode.state().quota {
            *lookup = QuotaLookup::CreatedIn(directory);
        }
    }

    /// Records the directory with the only name of a file that is about to be rewritten. Many rewrites there learn of their
    /// quotas as new files do, with one query for all.
    pub fn note_rewrite_in(&self, directory: u64) {
        if self.inode.client.reservations.count_rewrite(directory, Instant::now()) {
            self.note_created_in(directory);
        }
    }

    /// Returns whether the file has no name, and may count towards a quota after it has been open for so long.
    pub(crate) fn may_hold_quota_without_name(&self, open_for: Duration) -> bool {
        if self.attr().nlink > 0 {
            return false;
        }

        let is_below_quota = self.inode.state().quota.report().map(|report| report.reservation.is_some());
        // A file that was only read counts when it stays open, or when this client asks for a share.
        is_below_quota
            .unwrap_or_else(|| open_for >= CLOSE_DELAY || !self.inode.client.reservations.is_empty())
    }

    /// Finds room for `length` bytes, and returns the way to write them.
    pub(super) async fn admit(&self, intent: Intent, length: u64) -> Result<Admission> {
        let inode = &self.inode;

        // Pages were acknowledged when the program stored them.
        if intent.can_buffer() && !self.descriptor.writes_pages() {
            inode.wait_for_write_back().await?;
        }

        // After that wait, during which the end of the file may move.
        let (growth, range, is_claimed) = {
            let state = inode.state();
            let at = intent.offset().unwrap_or_else(|| state.shown().size);
            (state.growth(at, length), at..at + length, state.claim.has_quota_for(at..at + length))
        };
        if growth > 0 && !self.descriptor.writes_pages() {
            self.check_growth(range.end).await?;
        }
        let mut permit = Permit { is_claimed: self.writes_claimed_pages(range.clone()), _turn: None };

        // The directory's quota comes next: bytes that it may reject are not buffered, and need no promise.
        if growth > 0
            && let Some(reservation) = inode.current_reservation().await
        {
            // A claim does not follow its file into another quota.
            permit.is_claimed |= is_claimed && inode.state().claim.quota() == Some(reservation.quota);
            if !is_claimed && !self.descriptor.writes_pages() && inode.state().claim.is_allocated {
                Box::pin(self.claim_beside_allocation(range.clone())).await?;
            }

            let (turn, is_reserved) = self.reserve(&reservation, growth).await?;
            permit._turn = turn;
            if !is_reserved {
                if self.descriptor.writes_pages() {
                    self.note_overdrawing();
                    reservation.overdraft.lock().note_pages(growth);
                }
                return Ok(self.admit_to_commit(intent, permit));
            }
        }

        // Buffered bytes are acknowledged, so their space on the datanodes has to be certain.
        if intent.can_buffer()
            && let Some(promise) = inode.promise(range).await?
        {
            return Ok(Admission::Buffered(permit, promise));
        }
        Ok(self.admit_to_commit(intent, permit))
    }

    /// Chooses the commit for bytes that cannot wait in the buffer.
    fn admit_to_commit(&self, intent: Intent, permit: Permit) -> Admission {
        match intent {
            Intent::Write { .. } if self.inode.state().conditions.is_ordered() => Admission::Ordered(permit),
            _ => Admission::Checked(permit),
        }
    }

    /// Takes bytes from a reservation, which is renewed if necessary. False: it has none, and the leader decides.
    fn reserve<'a>(
        &'a self,
        reservation: &'a Reservation,
        bytes: u64,
    ) -> BoxFuture<'a, Result<(Option<OwnedRwLockReadGuard<()>>, bool)>> {
        Box::pin(async move {
            let inode = &self.inode;
            let need = Need::Bytes(bytes);
            let shared = Arc::clone(&reservation.turn).read_owned().await;
            if reservation.take(need) {
                return Ok((Some(shared), true));
            }
            drop(shared);

            // Another writer may renew it while this one waits.
            let alone = Arc::clone(&reservation.turn).write_owned().await;
            if reservation.take(need) {
                return Ok((Some(alone.downgrade()), true));
            }
            let requester = Requester { cred: &self.cred, file: Some(inode.number) };
            let began = Instant::now();
            inode.client.namespace.renew_reservation(reservation, requester, Some(need)).await?;

            // The leader has a request for a share wait for removed files that are being closed, but it rejects a commit.
            let is_paused = reservation.balance().is_paused(need, began);
            if is_paused && !self.descriptor.writes_pages() && inode.lacks_quota_for(bytes).await {
                inode.client.namespace.ask_despite_pause(reservation, requester, bytes).await?;
            }

            // A loss of earlier writes fails this one, and no later one.
            self.descriptor.check_quota(&mut inode.state())?;
            if reservation.take(need) {
                return Ok((Some(alone.downgrade()), true));
            }

            // The commit may wait for a recall, so it must not hold up the return of a share.
            let turn = reservation.balance().is_returned().then(move || alone.downgrade());
            inode.wait_for_removed_files(bytes).await;
            Ok((turn, false))
        })
    }
}

impl Inode {
    /// As [`Client::promise`], for a write that this file buffers. `None` if only the space of claims may be left for it.
    async fn promise(self: &Arc<Inode>, write: Range<u64>) -> Result<Option<Promise>> {
        let (lanes, bytes) = (&self.client.lanes, write.end - write.start);
        let (own, key, can_store, is_claimed) = {
            let state = self.state();
            if let Some(promise) = state.tail.promise(bytes) {
                return Ok(Some(promise));
            }
            let (own, can_store) = (
                state.pattern.own_lanes.as_ref().map(|own| Arc::clone(own.lane())),
                !state.conditions.is_ordered(),
            );
            (own, self.lane_key(&state), can_store, can_store && state.claim.has_space_for(write))
        };
        let lane = own.unwrap_or_else(|| lanes.granting(key));
        if is_claimed && lanes.full().is_some() {
            return Ok(lane.try_promise(bytes));
        }
        let is_full =
            |result: &Result<_>| result.as_ref().is_err_and(|error| error.code == ErrorCode::NoSpace);
        let mut promise = self.client.promise(&lane, bytes).await;
        if is_full(&promise) && !is_claimed && Box::pin(self.free_space()).await {
            promise = self.client.promise(&lane, bytes).await;
        }
        if is_full(&promise) && (is_claimed || can_store && lanes.has_claim_chain(key)) {
            Ok(None)
        } else {
            promise.map(Some)
        }
    }

    /// Has this client's removals applied, and the truncation of this file. Returns whether there were any.
    async fn free_space(self: &Arc<Inode>) -> bool {
        let is_truncated = self.state().overlay.is_truncated();
        let has_shrunk = is_truncated && Arc::clone(self).commit().await.is_ok();
        self.client.release_files().await || has_shrunk
    }

    /// Notes that a descriptor is gone.
    pub(super) fn note_left(&self, descriptor: u64) {
        let mut state = self.state();
        state.claim.note_left(descriptor);
        if state.reservation().is_some() && state.entry.attr().nlink == 0 {
            *self.client.reservations.removed_file_closed.lock() = Some(Instant::now());
        }
    }

    /// Waits for room below the quotas if this client has just closed a file without names.
    async fn wait_for_removed_files(&self, bytes: u64) {
        let Some(closed) = *self.client.reservations.removed_file_closed.lock() else { return };
        let mut backoff = Backoff::new();
        while closed.elapsed() < DELETION_DELAY && self.check_room(0, |_| bytes).await.is_err() {
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    async fn lacks_quota_for(&self, bytes: u64) -> bool {
        self.check_room(0, |_| bytes).await.is_err_and(|error| error.code == ErrorCode::QuotaExceeded)
    }

    pub(super) async fn current_reservation(&self) -> Option<Arc<Reservation>> {
        let (last, created_in) = {
            let lookup = &mut self.state().quota;
            if let Some(report) = lookup.report().filter(|report| self.client.reservations.is_current(report))
            {
                return report.reservation.clone();
            }
            (lookup.report().cloned(), lookup.take_directory())
        };
        let client = &self.client;
        let delegations = &client.namespace.delegations;
        if created_in.is_none() && delegations.quota_of(self.number) == NearestQuota::Unknown {
            // The leader may not know a file yet that was created and removed here. After an error, the last report stands.
            let _ = Box::pin(delegations.wait_for_inode(self.number)).await;
        }

        let of_file = delegations.quota_of(self.number);
        let nearest = match (of_file, created_in) {
            (NearestQuota::Unknown, Some(directory)) => delegations.quota_of(directory),
            _ => of_file,
        };
        let ask = |place| Box::pin(client.reservations.report(&client.channel, place, last));
        let report = match nearest {
            NearestQuota::Unlimited => client.reservations.new_report(None),
            // The delegation names the quota, which saves the query.
            NearestQuota::At(quota) if nearest == of_file => {
                client.reservations.new_report(Some(client.reservations.of(quota)))
            }
            NearestQuota::At(quota) => ask(quota).await,
            NearestQuota::Unknown => ask(created_in.unwrap_or(self.number)).await,
        };
        let reservation = report.reservation.clone();
        self.state().quota = QuotaLookup::Reported(report);
        reservation
    }
}

impl Client {
    /// Sets granted space aside, and waits if `lane` has to get it first. All new bytes pass here.
    pub(super) async fn promise(&self, lane: &Lane, bytes: u64) -> Result<Promise> {
        match lane.try_promise(bytes) {
            Some(promise) => Ok(promise),
            None => loop {
                match Box::pin(self.wait_for_grant(lane, bytes)).await {
                    Err(error) if is_outage(&error) && self.patience().is_hard() => {}
                    granted => return granted,
                }
            },
        }
    }

    async fn wait_for_grant(&self, lane: &Lane, bytes: u64) -> Result<Promise> {
        let patience = self.config.operation_timeout;
        // The lane knows the cause of a failure after the deadline; outlast that.
        let mut granted =
            std::pin::pin!(timeout(patience * 2, lane.promise(bytes, Instant::now() + patience)));
        let mut backoff = Backoff::new();
        loop {
            // Buffered bytes may hold all that the open chunks can grant.
            self.open_files.dirty().into_iter().for_each(|file| file.push());
            if let Ok(granted) = timeout(backoff.pause(), &mut granted).await {
                return granted
                    .map_err(|_| ErrorCode::Timeout.because("no datanodes grant space for the write"))?;
            }
        }
    }
}

/// Returns whether a lane has refused a grant only because its deadline has passed.
fn is_outage(error: &Error) -> bool {
    error.code.reaction() != RetryAction::Fail
}
