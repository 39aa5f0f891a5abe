//! Clients' leases: the leader keeps in memory when it last received a message of each session.
//!
//! Renewals are not logged. A new leader knows none, so it gives every session a full lease from its own
//! start; a session expires only if the leader itself has received nothing from it for a whole lease. The
//! same holds for a leader that could not answer for a while, because it missed the renewals of that time.
//!
//! The session of a mount then only becomes [revocable](super::revocation).
//!
//! An administrator ends a session by having its renewals rejected, and so does the leader if the client ignores a recall
//! for too long. The session still lasts until its lease is over, because its client may rely on the lease until then.
//! Only a successor does not wait for that: it knows that the client has ended.

mod requests;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_planner::commit_recovery::Connected;
use cairn_proto::DelegationConflict;
use cairn_proto::control::EndSessionRequest;
use cairn_proto::fs::session_wait::Reason;
use cairn_proto::fs::{RevokeState, SessionWait};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::requests::{end, succeed, waits};
use crate::leader::lapses::{Divisibility, Lapses, Need};
use crate::leader::open_recalls::OpenRecalls;

/// The leader's leases; `None` while this namenode follows. Clones share them.
#[derive(Debug, Clone)]
pub struct Sessions {
    leases: Arc<Mutex<Option<Leases>>>,
    length: Duration,
    /// Time without a renewal after which a revocable session ends.
    timeout: Duration,
    /// A successor waits for the end of a session, or another client for something that it holds.
    end_awaited: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Leases {
    renewed: BTreeMap<u64, Instant>,
    lapses: Lapses,
    /// Sessions whose lease has expired; renewals come too late. True: their expiry may be in the log.
    expiring: BTreeMap<u64, bool>,
    /// Sessions that are being ended; their renewals are rejected, too.
    ending: BTreeMap<u64, Ending>,
    /// Sessions whose clients have ended, each with the session that gets its locks.
    successors: BTreeMap<u64, u64>,
    recalls: OpenRecalls,
    /// The sessions that held up other clients at the last check.
    waits: BTreeMap<u64, SessionWait>,
}

/// The result of a message that names a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    Renewed,
    /// Renewed after a lapse, so something may have been revoked.
    Resumed,
    /// Something is just being revoked; the client has to ask again.
    Postponed,
    /// The session is being ended.
    Refused,
}

#[derive(Debug)]
struct Ending {
    since: Instant,
    /// Datanodes that do not answer are not waited for.
    force: bool,
}

impl Leases {
    /// Returns the time until the lease of a session is over; 0 if it is.
    fn left_ms(&self, session: u64, length: Duration, now: Instant) -> u64 {
        if self.expiring.contains_key(&session) {
            return 0;
        }
        let end = *self.renewed.get(&session).unwrap_or(&now) + length;
        end.saturating_duration_since(now).as_millis() as u64
    }

    /// Gives a grace period to the sessions that may have shared the outage of one that is back after this `silence`. It must
    /// not take their locks because it was heard a moment before them.
    fn spare_others(&mut self, silence: Duration, length: Duration, now: Instant) {
        for (&session, &renewed) in &self.renewed {
            let own_silence = now.saturating_duration_since(renewed);
            // A client on a bad link must not keep a dead one's locks in force for ever.
            let is_same_outage = silence >= length || own_silence < silence + length / 2;
            if own_silence >= length / 2 && is_same_outage {
                self.lapses.spare(session, now + length);
            }
        }
    }

    /// Returns the wait for the lease of a session that is being ended.
    fn lease_wait(&self, session: u64, length: Duration, now: Instant) -> SessionWait {
        let since = self.ending.get(&session).map_or(now, |ending| ending.since);
        SessionWait {
            session,
            reason: Reason::Lease.into(),
            waited_ms: now.saturating_duration_since(since).as_millis() as u64,
            left_ms: self.left_ms(session, length, now),
            ..SessionWait::default()
        }
    }
}

impl Sessions {
    /// Creates leases of `length`. A revocable session ends `timeout` after its last renewal.
    pub fn new(length: Duration, timeout: Duration) -> Sessions {
        Sessions { leases: Arc::default(), length, timeout, end_awaited: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Leases>> {
        self.leases.lock()
    }

    /// Returns the length of a lease, in milliseconds.
    pub fn length_ms(&self) -> u32 {
        u32::try_from(self.length.as_millis()).unwrap_or(u32::MAX)
    }

    /// Starts to lead: every session begins a full lease.
    pub fn lead(&self) {
        *self.lock() = Some(Leases::default());
    }

    /// Stops leading: drops all leases.
    pub fn follow(&self) {
        *self.lock() = None;
    }

    /// Whether this namenode leads.
    pub fn leads(&self) -> bool {
        self.lock().is_some()
    }

    /// Renews the lease of a session that exists.
    ///
    /// A new leader that keeps no leases yet renews all: every session gets a full one then.
    pub fn renew(&self, session: u64, now: Instant) -> Renewal {
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return Renewal::Renewed };
        if leases.expiring.contains_key(&session) || leases.ending.contains_key(&session) {
            return Renewal::Refused;
        }

        let silence = now.saturating_duration_since(leases.renewed.insert(session, now).unwrap_or(now));
        if silence >= self.length / 2 {
            leases.spare_others(silence, self.length, now);
        }

        if leases.lapses.is_revoking(session) {
            Renewal::Postponed
        } else if leases.lapses.contains(session) {
            tracing::info!(session, "revocable session resumed");
            leases.lapses.resume(|other| other == session);
            Renewal::Resumed
        } else {
            Renewal::Renewed
        }
    }

    fn with_lapses<T: Default>(&self, work: impl FnOnce(&mut Lapses) -> T) -> T {
        self.lock().as_mut().map(|leases| work(&mut leases.lapses)).unwrap_or_default()
    }

    /// Returns the sessions that have outlasted their lease, in order. Usually there are none.
    pub fn lapsed(&self) -> Vec<u64> {
        self.with_lapses(|lapses| lapses.sessions().collect())
    }

    /// As [`Lapses::is_revocable`].
    pub fn is_revocable(&self, session: u64) -> bool {
        self.with_lapses(|lapses| lapses.is_revocable(session))
    }

    /// As [`Lapses::is_recovered`].
    pub fn is_recovered(&self, session: u64) -> bool {
        self.with_lapses(|lapses| lapses.is_recovered(session))
    }

    /// As [`Lapses::is_needed`].
    pub(super) fn is_needed(&self, session: u64) -> bool {
        self.with_lapses(|lapses| lapses.is_needed(session))
    }

    /// Takes from a session what another client needs, if it is revocable. Returns whether that will be free in a moment.
    pub fn revoke(&self, session: u64, need: Need) -> bool {
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return false };
        let was_needed = leases.lapses.is_needed(session);
        if !leases.lapses.need(session, need, Instant::now()) {
            return false;
        }

        let is_stuck = leases.waits.get(&session).is_some_and(|wait| wait.reason() == Reason::CommitRecords);
        if !was_needed || !is_stuck {
            self.end_awaited.notify_one();
        }
        !is_stuck
    }

    /// As [`Lapses::end_if_needed`].
    pub(super) fn end_if_needed(&self, session: u64, divisibility: Divisibility) -> Option<Need> {
        self.with_lapses(|lapses| lapses.end_if_needed(session, divisibility))
    }

    /// As [`Lapses::start_revoking`].
    pub(super) fn start_revoking(&self, command: &mut RevokeState) -> Option<Vec<Need>> {
        self.with_lapses(|lapses| lapses.start_revoking(command))
    }

    /// Notes that a command has met these needs.
    pub(super) fn finish_revoking(&self, session: u64, met: &[Need], now: Instant) {
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return };
        leases.lapses.finish_revoking(session, met);
        if !met.is_empty() {
            leases.recalls.forget(session);
        }

        // Further needs must not postpone a client that is back again and again.
        if leases.left_ms(session, self.length, now) > 0 {
            leases.lapses.resume(|other| other == session);
        }
    }

    /// Returns the sessions that were not renewed for half of their lease.
    fn silent(&self, now: Instant) -> Vec<u64> {
        let guard = self.lock();
        let renewals = guard.iter().flat_map(|leases| &leases.renewed);
        renewals.filter(|(_, at)| **at + self.length / 2 <= now).map(|(session, _)| *session).collect()
    }

    /// Decides whether a silent session is revocable.
    fn review(&self, session: u64, may_outlast_lease: bool, now: Instant) {
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return };
        let silence = now.saturating_duration_since(*leases.renewed.get(&session).unwrap_or(&now));
        let is_ending = leases.ending.contains_key(&session) || leases.expiring.contains_key(&session);
        if !may_outlast_lease || is_ending || silence >= self.timeout {
            leases.lapses.end(session);
        } else if silence >= self.length && leases.lapses.begin(session) {
            tracing::info!(session, "session is revocable: its lease is over");
        }
    }

    /// Returns how many milliseconds ago a session was renewed, or this namenode began to lead.
    pub fn last_renewed_ms(&self, session: u64, now: Instant) -> Option<u64> {
        let renewed = *self.lock().as_ref()?.renewed.get(&session)?;
        u64::try_from(now.saturating_duration_since(renewed).as_millis()).ok()
    }

    /// Notes that a request waits for a session to return a directory.
    pub fn recalled(&self, conflict: DelegationConflict, now: Instant) {
        if let Some(leases) = self.lock().as_mut() {
            leases.recalls.sent(conflict, now);
        }
    }

    /// Notes that a session has returned these directories.
    pub fn returned(&self, session: u64, directories: &[u64]) {
        if let Some(leases) = self.lock().as_mut() {
            leases.recalls.returned(session, directories);
        }
    }

    /// Notes that a session has answered the recall of a portion.
    pub fn answered(&self, recall: DelegationConflict) {
        if let Some(leases) = self.lock().as_mut() {
            leases.recalls.answered(recall);
        }
    }

    /// As [`OpenRecalls::excuse`].
    pub fn excuse(&self, session: u64) {
        if let Some(leases) = self.lock().as_mut() {
            leases.recalls.excuse(session);
        }
    }

    /// Rejects the renewals of a session from now on. Returns what its end waits for; `None` if this namenode follows.
    fn end(&self, request: &EndSessionRequest, now: Instant) -> Option<SessionWait> {
        let EndSessionRequest { session, force, uid } = *request;
        let mut guard = self.lock();
        let leases = guard.as_mut()?;
        if leases.ending.get(&session).is_none_or(|ending| force && !ending.force) {
            tracing::warn!(session, force, uid, "session is ended by an administrator");
        }
        leases.ending.entry(session).or_insert(Ending { since: now, force }).force |= force;
        let for_records = leases.waits.get(&session).filter(|wait| wait.reason() == Reason::CommitRecords);
        Some(for_records.cloned().unwrap_or_else(|| leases.lease_wait(session, self.length, now)))
    }

    /// Has a session end now. One that is being ended passes nothing on: its client was to be excluded.
    fn succeed(&self, session: u64, successor: u64) -> Option<()> {
        let mut guard = self.lock();
        let leases = guard.as_mut()?;
        let successor = if leases.ending.contains_key(&session) { 0 } else { successor };
        if leases.successors.insert(session, successor).is_none() {
            self.end_awaited.notify_one();
        }
        Some(())
    }

    fn successor_of(&self, session: u64) -> u64 {
        self.lock().as_ref().and_then(|leases| leases.successors.get(&session).copied()).unwrap_or(0)
    }

    fn is_forced(&self, session: u64) -> bool {
        self.lock().as_ref().and_then(|leases| leases.ending.get(&session)).is_some_and(|ending| ending.force)
    }

    /// Updates the waits, of which `for_records` are those for datanodes, and logs the new ones. Ends the sessions that
    /// have ignored a recall for too long.
    fn update_waits(
        &self,
        existing: &[u64],
        connected: Connected,
        for_records: Vec<SessionWait>,
        now: Instant,
    ) {
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return };
        let mut waits = BTreeMap::new();
        for wait in leases.recalls.waits(existing, connected, now) {
            let session = wait.session;
            if wait.left_ms == 0 && !leases.ending.contains_key(&session) {
                tracing::error!(session, "session is ended: its client does not return a delegation");
                leases.ending.insert(session, Ending { since: now, force: false });
            }
            // A client that is heard has most of its lease left; a dead one is waited for until that is over.
            let lease_ms = leases.left_ms(session, self.length, now);
            let is_silent = lease_ms < u64::from(self.length_ms()) / 2;
            waits.insert(
                session,
                SessionWait { left_ms: if is_silent { lease_ms } else { wait.left_ms }, ..wait },
            );
        }
        waits.extend(leases.ending.keys().map(|&id| (id, leases.lease_wait(id, self.length, now))));
        waits.extend(for_records.into_iter().map(|wait| (wait.session, wait)));
        let is_new =
            |wait: &&SessionWait| leases.waits.get(&wait.session).is_none_or(|old| old.reason != wait.reason);
        waits.values().filter(is_new).for_each(log_wait);
        leases.waits = waits;
    }

    /// Compares the leases with the existing sessions, and returns the sessions whose lease has expired.
    fn overdue(&self, existing: &[u64], now: Instant) -> Vec<u64> {
        let length = self.length;
        let mut guard = self.lock();
        let Some(leases) = guard.as_mut() else { return Vec::new() };
        leases.renewed.retain(|session, _| existing.binary_search(session).is_ok());
        leases.lapses.retain(existing);
        leases.expiring.retain(|session, _| existing.binary_search(session).is_ok());
        leases.ending.retain(|session, _| existing.binary_search(session).is_ok());
        leases.successors.retain(|session, _| existing.binary_search(session).is_ok());
        for &session in existing {
            leases.renewed.entry(session).or_insert(now);
        }
        let is_due = |(session, renewed): &(&u64, &Instant)| {
            let is_succeeded =
                leases.successors.contains_key(session) && !leases.expiring.contains_key(session);
            let is_revocable = leases.lapses.is_revocable(**session);
            is_succeeded || (now.saturating_duration_since(**renewed) >= length && !is_revocable)
        };
        let due: Vec<u64> = leases.renewed.iter().filter(is_due).map(|(&session, _)| session).collect();
        for &session in &due {
            // If the proposal is lost, it is repeated only after another lease.
            leases.renewed.insert(session, now);
            leases.expiring.entry(session).or_default();
        }
        due
    }

    /// Gives every session a full lease. Sessions whose expiry may be in the log stay rejected.
    fn renew_all(&self, now: Instant) {
        if let Some(leases) = self.lock().as_mut() {
            leases.renewed.values_mut().for_each(|renewed| *renewed = now);
            leases.lapses.resume(|_| true);
        }
    }

    /// Accepts renewals of these sessions again, because their expiry was not proposed.
    fn cancel_expiry(&self, sessions: &[u64]) {
        if let Some(leases) = self.lock().as_mut() {
            leases.expiring.retain(|session, may_be_logged| *may_be_logged || !sessions.contains(session));
            leases.lapses.resume(|session| sessions.contains(&session));
        }
    }

    /// Notes that the expiry of this session may be in the log.
    fn keep_expiring(&self, session: u64) {
        if let Some(may_be_logged) = self.lock().as_mut().and_then(|leases| leases.expiring.get_mut(&session))
        {
            *may_be_logged = true;
        }
    }
}

fn log_wait(wait: &SessionWait) {
    let SessionWait { session, left_ms, nodes, chunks, .. } = wait;
    match wait.reason() {
        Reason::Lease => {}
        Reason::Recall => tracing::warn!(
            session,
            left_ms,
            "session holds up other clients: it does not return a delegation; `cairn sessions end` ends it"
        ),
        Reason::CommitRecords => tracing::warn!(
            session,
            left_ms,
            ?nodes,
            ?chunks,
            "silent session keeps its directories and locks: datanodes that may have its synced writes do not \
             answer; start them, or give these writes up with `cairn sessions end --force`"
        ),
    }
}

#[cfg(test)]
mod tests;
