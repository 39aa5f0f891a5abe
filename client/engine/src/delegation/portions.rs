//! Portions of quotas: what this client may acknowledge in delegated directories below each.
//!
//! An operation takes its names and bytes from the portion when it gets its place in the queue. A portion is renewed or
//! returned by an operation in the same queue, so all that it has covered is applied before. That never waits for a
//! commit that the quota may hold up, so no two clients wait for each other.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::fs::{ChangePortion, mutation, outcome};
use cairn_proto::{Result, fs};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::local_namespace::LocalError;
use super::op_queue::delegated;
use super::{Delegations, State};

/// Time without a renewal after a portion was recalled or refused. It doubles each time, up to the maximum.
const PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(32);

/// The portions, by the directory with the quota.
#[derive(Debug, Default)]
pub(super) struct Portions(BTreeMap<u64, Portion>);

#[derive(Debug, Default)]
struct Portion {
    /// What is left of it.
    left: fs::Portion,
    /// The bytes that it began with, and when.
    granted: Option<(u64, Instant)>,
    /// The number of the last operation on it, and whether that renews it, until it is applied.
    pending: Option<(u64, bool)>,
    /// The end and the length of the last pause.
    pause: Option<(Instant, Duration)>,
}

impl Portion {
    fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|(until, _)| now < until)
    }

    fn begin_pause(&mut self, now: Instant) {
        let last = self.pause.filter(|(until, _)| now < *until + MAX_PAUSE);
        let length = last.map_or(PAUSE, |(_, length)| (length * 2).min(MAX_PAUSE));
        self.pause = Some((now + length, length));
    }

    /// Returns whether the namenode has a record of it once all operations are applied, or may have.
    fn is_claimed(&self) -> bool {
        self.left.is_held || self.pending.is_some_and(|(_, renews)| renews)
    }
}

impl Portions {
    /// Takes names and bytes from the portion of a quota; 0: no quota. A removal takes nothing, but needs a portion:
    /// other clients recall that before they fail for lack of room.
    pub(super) fn take(&mut self, quota: u64, names: u64, bytes: u64) -> Result<(), LocalError> {
        if quota == 0 {
            return Ok(());
        }
        let left = self.0.get_mut(&quota).map(|portion| &mut portion.left);
        let left = left.filter(|left| left.is_held && names <= left.names && bytes <= left.bytes);
        let left = left.ok_or(LocalError::NoPortion { quota, names })?;
        (left.names, left.bytes) = (left.names - names, left.bytes - bytes);
        Ok(())
    }

    /// Records the outcome of the operation with this number, which has changed the portion of a quota.
    pub(super) fn record(&mut self, quota: u64, number: u64, done: &Result<outcome::Result>, now: Instant) {
        let Some(portion) = self.0.get_mut(&quota) else { return };
        // A renewal counts for nothing if the portion was returned behind it.
        let Some((_, true)) = portion.pending.take_if(|pending| pending.0 == number) else { return };
        match done {
            Ok(outcome::Result::Portion(granted)) if granted.is_held => {
                (portion.left, portion.granted) = (*granted, Some((granted.bytes, now)));
            }
            _ => portion.begin_pause(now),
        }
    }
}

impl State {
    /// Gives up what is left of a portion, and queues its change. Returns the number of that operation.
    fn change_portion(&mut self, ask: ChangePortion) -> Option<u64> {
        // With a receiver of its own, a failure is no loss of an acknowledged change.
        let (reply, _) = oneshot::channel();
        let number =
            self.push_back((vec![delegated(0, 0, mutation::Op::ChangePortion(ask))], None), 0, Some(reply))?;
        let portion = self.portions.0.entry(ask.quota).or_default();
        (portion.left, portion.pending) = (fs::Portion::default(), Some((number, ask.renew)));
        self.urgent = number;
        Some(number)
    }

    /// Asks for a new portion with at least so many names. Returns the number of the operation to wait for; `None`: there
    /// is none to be had now.
    pub(super) fn renew_portion(&mut self, quota: u64, names: u64, now: Instant) -> Option<u64> {
        match self.portions.0.get(&quota) {
            Some(Portion { pending: Some((number, true)), .. }) => Some(*number),
            // Another task has renewed it.
            Some(Portion { left, .. }) if left.is_held && names > 0 && left.names >= names => Some(0),
            Some(portion) if portion.is_paused(now) => None,
            _ => self.change_portion(ChangePortion { quota, renew: true, names }),
        }
    }

    /// Takes the bytes of a commit from the portion of its quota. False: as for [`State::has_bytes`].
    pub(super) fn take_bytes(&mut self, quota: u64, bytes: u64, now: Instant) -> bool {
        self.has_bytes(quota, bytes, now) && self.portions.take(quota, 0, bytes).is_ok()
    }

    /// Returns whether the portion of a quota has these bytes left. If not, a renewal for the next commits is queued if it is
    /// likely to cover more.
    fn has_bytes(&mut self, quota: u64, bytes: u64, now: Instant) -> bool {
        let held = self.portions.0.get(&quota).filter(|portion| portion.left.is_held);
        if quota == 0 || held.is_some_and(|portion| bytes <= portion.left.bytes) {
            return true;
        }
        let granted = held.and_then(|portion| portion.granted);
        if granted.is_none_or(|(granted, at)| bytes <= granted || now >= at + PAUSE) {
            self.renew_portion(quota, 0, now);
        }
        false
    }

    /// Returns a portion that another change needs, and leaves it the time to use the room.
    pub(super) fn return_recalled_portion(&mut self, quota: u64, now: Instant) {
        let portion = self.portions.0.entry(quota).or_default();
        if portion.is_claimed() {
            portion.begin_pause(now);
        } else if portion.pending.is_some() {
            return;
        }
        self.change_portion(ChangePortion { quota, ..ChangePortion::default() });
    }

    /// Returns the portions of quotas below which nothing is delegated any more.
    fn return_unused_portions(&mut self, now: Instant) {
        self.portions.0.retain(|_, portion| {
            let is_recent = portion.pause.is_some_and(|(until, _)| now < until + MAX_PAUSE);
            portion.left.is_held || portion.pending.is_some() || is_recent
        });
        let claimed = self.portions.0.iter().filter(|(_, portion)| portion.is_claimed());
        let unused = self.tree.unused_quotas(claimed.map(|(&quota, _)| quota).collect());
        for quota in unused {
            self.change_portion(ChangePortion { quota, ..ChangePortion::default() });
        }
    }
}

impl Delegations {
    /// Waits for a new portion with at least so many names. False: there is none, and the operation has to go to the
    /// namenode.
    pub(super) async fn renew_portion(&self, quota: u64, names: u64) -> Result<bool> {
        let now = Instant::now();
        let renewal = self.lock().renew_portion(quota, names, now);
        match renewal {
            Some(number) => self.wait_until(number).await?,
            // A directory that was delegated again would be fetched in vain.
            None => self.lock().history.pause(now),
        }
        Ok(renewal.is_some())
    }

    /// As [`State::return_unused_portions`].
    pub(super) fn return_unused_portions(&self) {
        let mut state = self.lock();
        state.return_unused_portions(Instant::now());
        self.wake_sender(&mut state);
    }

    /// Returns whether the portion for a delegated file has so many bytes left, or it is below no quota. Nothing is taken.
    pub(crate) fn has_room(&self, inode: u64, bytes: u64) -> bool {
        let mut state = self.lock();
        let quota = state.tree.quota_of(inode);
        let has_room = state.has_bytes(quota, bytes, Instant::now());
        if !has_room {
            self.wake_sender(&mut state);
        }
        has_room
    }

    /// Returns the nearest directory with a quota above an inode; 0: there is none. `None`: the inode is not delegated.
    pub(crate) fn quota_of(&self, inode: u64) -> Option<u64> {
        let state = self.lock();
        state.tree.directory_of(inode).map(|_| state.tree.quota_of(inode))
    }

    /// Returns whether a delegated inode is below a quota.
    pub(crate) fn is_below_quota(&self, inode: u64) -> bool {
        self.lock().tree.quota_of(inode) != 0
    }
}
