//! What is left of one reservation, and when it is renewed or returned. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::fs::FileClaim;
use cairn_proto::limits::MAX_CLAIMS;
use tokio::time::Instant;

/// Time without use after which a share is returned.
const IDLE: Duration = Duration::from_secs(10);
/// Time without a share after a recall, in which the client that needs the room repeats its request.
const PAUSE: Duration = Duration::from_secs(1);
/// For names, the pause doubles each time up to this: a directory that is delegated again would be fetched in vain.
const MAX_PAUSE: Duration = Duration::from_secs(32);

/// What a change needs of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// For a delegated operation. A removal needs no name, but a share: others recall that before they fail for lack of room.
    Names(u64),
    Bytes(u64),
}

/// The part of a reservation that a recall takes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    /// `None`: it covers no delegated operations.
    pub(crate) names: Option<u64>,
    pub(crate) bytes: u64,
}

/// A request that replaces the reservation.
#[derive(Debug, PartialEq)]
pub(crate) struct Renewal {
    /// The smallest share that is of use; `None`: only the claims are kept.
    pub(crate) least: Option<Share>,
    pub(crate) claims: Vec<FileClaim>,
    /// The old share may have covered delegated operations, which have to be applied first.
    pub(crate) follows_queue: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The leader has at most the claims.
    #[default]
    Returned,
    Held {
        left: Share,
        used: Instant,
    },
    /// A request is under way, or has failed: the leader may have any share.
    InDoubt {
        since: Instant,
    },
    /// Another change waits for the share.
    Recalled,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Instant,
    length: Duration,
}

#[derive(Debug, Default)]
struct Claimed {
    claim: FileClaim,
    /// What it has taken from the present share, and gives back when it ends.
    taken: u64,
}

/// The state of one reservation.
#[derive(Debug, Default)]
pub(crate) struct Balance {
    phase: Phase,
    pause: Option<Pause>,
    /// By a number of their own: the next open of a file may claim before the last one is dropped.
    claims: BTreeMap<u64, Claimed>,
    /// The leader has outdated claims. With a share that can wait, since it recalls the share before they reject anything.
    has_changed_claims: bool,
}

impl Balance {
    /// Returns what is left of the share.
    pub(crate) fn left(&self) -> Option<Share> {
        match self.phase {
            Phase::Held { left, .. } => Some(left),
            _ => None,
        }
    }

    /// Returns whether the leader certainly has nothing to recall.
    pub(crate) fn is_returned(&self) -> bool {
        self.phase == Phase::Returned
    }

    fn left_after(&self, need: Need) -> Option<Share> {
        let left = self.left()?;
        Some(match need {
            Need::Names(names) => Share { names: Some(left.names?.checked_sub(names)?), ..left },
            Need::Bytes(bytes) => Share { bytes: left.bytes.checked_sub(bytes)?, ..left },
        })
    }

    pub(crate) fn covers(&self, need: Need) -> bool {
        self.left_after(need).is_some()
    }

    /// Takes from the share, if that has enough.
    pub(crate) fn take(&mut self, need: Need, now: Instant) -> bool {
        let Some(left) = self.left_after(need) else { return false };
        self.phase = Phase::Held { left, used: now };
        true
    }

    /// Leaves no bytes until the next renewal: there is a limit that the share does not count in.
    pub(crate) fn forfeit_bytes(&mut self) {
        if let Phase::Held { left, .. } = &mut self.phase {
            left.bytes = 0;
        }
        self.claims.values_mut().for_each(|claimed| claimed.taken = 0);
    }

    /// Sets a claim with so many bytes of the share, if that has enough.
    pub(super) fn claim_from_share(
        &mut self,
        number: u64,
        claim: FileClaim,
        bytes: u64,
        now: Instant,
    ) -> bool {
        let has_room = self.take(Need::Bytes(bytes), now);
        if has_room {
            self.set_claim(number, claim);
            self.claims.entry(number).or_default().taken += bytes;
        }
        has_room
    }

    pub(super) fn set_claim(&mut self, number: u64, claim: FileClaim) {
        let claimed = self.claims.entry(number).or_insert(Claimed { claim, taken: 0 });
        debug_assert_eq!(claimed.claim.inode, claim.inode, "a claim stays with its file");
        claimed.claim = claim;
    }

    /// Reduces a claim to at most so many bytes.
    pub(super) fn shrink_claim(&mut self, number: u64, bytes: u64) {
        let Some(claimed) = self.claims.get_mut(&number).filter(|claimed| claimed.claim.bytes >= bytes)
        else {
            return;
        };
        let has_shrunk = std::mem::replace(&mut claimed.claim.bytes, bytes) > bytes;
        let refund = claimed.taken.saturating_sub(bytes);
        claimed.taken -= refund;
        if let Phase::Held { left, .. } = &mut self.phase {
            left.bytes += refund;
        }
        if bytes == 0 {
            self.claims.remove(&number);
        }
        self.has_changed_claims |= has_shrunk;
    }

    /// Returns whether files other than this one have claims.
    pub(crate) fn has_claims_beside(&self, inode: u64) -> bool {
        self.claims.values().any(|claimed| claimed.claim.inode != inode)
    }

    /// Returns whether no share is to be asked for now.
    pub(crate) fn is_paused(&self, need: Need, now: Instant) -> bool {
        let lasts = |pause: Pause| match need {
            Need::Names(_) => now < pause.since + pause.length,
            Need::Bytes(_) => now < pause.since + PAUSE,
        };
        self.phase == Phase::Recalled || self.pause.is_some_and(lasts)
    }

    fn recent_pause(&self, now: Instant) -> Option<Pause> {
        self.pause.filter(|pause| now < pause.since + pause.length + MAX_PAUSE)
    }

    /// Begins a pause. One that is under way only starts again, since the leader repeats its recalls.
    pub(crate) fn pause(&mut self, now: Instant) {
        let length = match self.recent_pause(now) {
            Some(last) if now < last.since + last.length => last.length,
            Some(last) => (last.length * 2).min(MAX_PAUSE),
            None => PAUSE,
        };
        self.pause = Some(Pause { since: now, length });
    }

    /// Notes a recall. It is answered in any phase: a request that has timed out may be applied late.
    pub(super) fn recall(&mut self, now: Instant) {
        self.pause(now);
        self.phase = Phase::Recalled;
    }

    /// Returns whether the leader has room that this client has to give back.
    pub(crate) fn is_return_due(&self, now: Instant) -> bool {
        match self.phase {
            Phase::Returned => self.has_changed_claims,
            Phase::Held { used, .. } => now >= used + IDLE,
            Phase::InDoubt { since } => now >= since + PAUSE,
            Phase::Recalled => true,
        }
    }

    /// Returns whether it would behave as a new one.
    pub(super) fn is_blank(&self, now: Instant) -> bool {
        self.is_settled() && self.claims.is_empty() && self.recent_pause(now).is_none()
    }

    /// Returns the smallest share to ask for; `None`: none, during a pause. `is_delegated`: a directory below the quota is.
    pub(crate) fn least_share(&self, need: Need, is_delegated: bool, now: Instant) -> Option<Share> {
        let wants_names = is_delegated && !self.is_paused(Need::Names(0), now);
        (!self.is_paused(need, now)).then_some(match need {
            Need::Names(names) => Share { names: Some(names), bytes: 0 },
            Need::Bytes(bytes) => Share { names: wants_names.then_some(0), bytes },
        })
    }

    /// Returns whether a return would tell the leader nothing new.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_returned() && !self.has_changed_claims
    }

    /// Gives up the share, and returns the request that replaces it.
    pub(super) fn begin_renewal(&mut self, least: Option<Share>, now: Instant) -> Renewal {
        let follows_queue = !self.is_returned() && self.left().is_none_or(|left| left.names.is_some());
        let least = least.filter(|_| self.phase != Phase::Recalled);
        self.forfeit_bytes();
        self.phase = Phase::InDoubt { since: now };
        self.has_changed_claims = false;

        // Those that do not fit into the request may overdraw the quota, so they are the smallest.
        let mut claims: Vec<FileClaim> = self.claims.values().map(|claimed| claimed.claim).collect();
        claims.sort_by_key(|claim| Reverse(claim.bytes));
        claims.truncate(MAX_CLAIMS);
        Renewal { least, claims, follows_queue }
    }

    /// Records the outcome of that request.
    pub(crate) fn end_renewal(&mut self, granted: Option<Share>, now: Instant) {
        debug_assert!(self.left().is_none(), "renewals take turns");
        debug_assert!(
            self.claims.values().all(|claimed| claimed.taken == 0),
            "nothing is taken during a renewal"
        );
        self.phase = match (self.phase, granted) {
            (_, None) => Phase::Returned,
            (Phase::InDoubt { .. }, Some(left)) => Phase::Held { left, used: now },
            // It was recalled meanwhile, or its session has ended.
            (phase, Some(_)) => phase,
        };
    }

    /// Notes the end of the session. The files are still open, so the next session gets their claims.
    pub(super) fn end_session(&mut self) {
        self.forfeit_bytes();
        self.phase = Phase::Returned;
        self.has_changed_claims = !self.claims.is_empty();
    }
}

#[cfg(test)]
mod tests;
