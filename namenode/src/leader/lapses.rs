//! The sessions of mounts whose lease is over, and what others need of them. No I/O.

use std::collections::BTreeMap;

use cairn_proto::fs::{GetLock, RevokeState};
use tokio::time::Instant;

/// Maximum number of needs that wait for one session. A request repeats its need until it is met.
const MAX_NEEDS: usize = 1024;

/// What another client needs of a session.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Need {
    /// The delegation of this directory or file.
    Delegation(u64),
    /// The room that it has below a limit, by the number in the conflict.
    Reservation(u64),
    /// The locks that conflict with this request.
    Lock(GetLock),
    /// The space of this file, which has no name.
    RemovedFile(u64),
    /// Its synced writes, which only the datanodes have on record.
    CommitRecords,
    /// The end of the session.
    End,
}

/// How much can be taken from a session without ending it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Divisibility {
    /// What its client need not be told of. A library program before 0.5.0 cannot be told, and is still served.
    Unnoticed,
    All,
}

impl Need {
    /// Whether the client must learn of the loss before it relies on its lease again.
    fn is_noticed(self) -> bool {
        matches!(self, Need::Delegation(_) | Need::Reservation(_) | Need::Lock(_))
    }

    fn ends(self, divisibility: Divisibility) -> bool {
        match divisibility {
            Divisibility::Unnoticed => self == Need::End || self.is_noticed(),
            Divisibility::All => self == Need::End,
        }
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The datanodes may have commits on record that the namenodes lack, so nothing can be taken yet.
    #[default]
    Recovering,
    Recovered,
    /// The session ends at the next check, unless its client is heard first.
    Ending,
}

#[derive(Debug, Default)]
struct Lapse {
    stage: Stage,
    needs: Vec<Need>,
    /// A revocation may be on its way into the log. The client's lease is not renewed until it can learn the result.
    is_revoking: bool,
}

/// The lapsed sessions of one leader.
#[derive(Debug, Default)]
pub(super) struct Lapses {
    lapses: BTreeMap<u64, Lapse>,
    /// By silent session, the end of its grace period.
    grace: BTreeMap<u64, Instant>,
}

impl Lapses {
    /// Returns whether the lapse is new.
    pub fn begin(&mut self, session: u64) -> bool {
        let is_new = !self.lapses.contains_key(&session);
        self.lapses.entry(session).or_default();
        is_new
    }

    /// Has a lapsed session end.
    pub fn end(&mut self, session: u64) {
        self.lapses.entry(session).and_modify(|lapse| lapse.stage = Stage::Ending);
    }

    /// Forgets the lapses of the sessions that go on, except during a revocation.
    pub fn resume(&mut self, goes_on: impl Fn(u64) -> bool) {
        self.lapses.retain(|session, lapse| lapse.is_revoking || !goes_on(*session));
    }

    /// Forgets the sessions that have ended. `existing` is sorted.
    pub fn retain(&mut self, existing: &[u64]) {
        self.lapses.retain(|session, _| existing.binary_search(session).is_ok());
        self.grace.retain(|session, _| existing.binary_search(session).is_ok());
    }

    /// Lets nothing be taken from a session before this time.
    pub fn spare(&mut self, session: u64, until: Instant) {
        self.grace.insert(session, until);
        if let Some(lapse) = self.lapses.get_mut(&session).filter(|lapse| !lapse.is_revoking) {
            lapse.needs.clear();
        }
    }

    /// Notes a need. False: the session has its lease, or a grace period.
    pub fn need(&mut self, session: u64, need: Need, now: Instant) -> bool {
        let is_spared = self.grace.get(&session).is_some_and(|until| now < *until);
        let Some(lapse) = self.lapses.get_mut(&session).filter(|_| !is_spared) else { return false };

        if lapse.needs.len() < MAX_NEEDS && !lapse.needs.contains(&need) {
            lapse.needs.push(need);
        }
        true
    }

    /// Has a session end if its needs cannot be met otherwise. Returns the need that is the cause.
    pub fn end_if_needed(&mut self, session: u64, divisibility: Divisibility) -> Option<Need> {
        let lapse = self.lapses.get_mut(&session)?;
        let cause = lapse.needs.iter().copied().find(|need| need.ends(divisibility))?;
        lapse.stage = Stage::Ending;
        Some(cause)
    }

    /// Adds the needs of a session to a command that recovers all its commit records, or follows one that has.
    /// Returns the needs that it meets; `None`: the client is back.
    pub fn start_revoking(&mut self, command: &mut RevokeState) -> Option<Vec<Need>> {
        let lapse = self.lapses.get_mut(&command.session)?;
        // The client notices that, too: it then takes its commit records for applied.
        command.begins_lapse = lapse.stage == Stage::Recovering;
        lapse.is_revoking |= command.begins_lapse;

        for &need in &lapse.needs {
            match need {
                Need::Delegation(inode) => command.delegations.push(inode),
                Need::Reservation(number) => command.reservations.push(number),
                Need::Lock(request) => command.locks.push(request),
                Need::RemovedFile(inode) => command.removed_files.push(inode),
                Need::CommitRecords | Need::End => {}
            }
            lapse.is_revoking |= need.is_noticed();
        }
        Some(lapse.needs.clone())
    }

    /// Notes that the command of [`Lapses::start_revoking`] is applied.
    pub fn finish_revoking(&mut self, session: u64, met: &[Need]) {
        let Some(lapse) = self.lapses.get_mut(&session) else { return };
        lapse.needs.retain(|need| *need == Need::End || !met.contains(need));
        lapse.is_revoking = false;
        if lapse.stage == Stage::Recovering {
            lapse.stage = Stage::Recovered;
        }
    }

    pub fn sessions(&self) -> impl Iterator<Item = u64> {
        self.lapses.keys().copied()
    }

    pub fn contains(&self, session: u64) -> bool {
        self.lapses.contains_key(&session)
    }

    /// Whether a session has outlasted its lease, and is not about to end.
    pub fn is_revocable(&self, session: u64) -> bool {
        self.lapses.get(&session).is_some_and(|lapse| lapse.stage != Stage::Ending)
    }

    /// Whether the namenodes have all that a lapsed session has synced.
    pub fn is_recovered(&self, session: u64) -> bool {
        self.lapses.get(&session).is_some_and(|lapse| lapse.stage == Stage::Recovered)
    }

    pub fn is_revoking(&self, session: u64) -> bool {
        self.lapses.get(&session).is_some_and(|lapse| lapse.is_revoking)
    }

    /// Whether another client waits for something of a session.
    pub fn is_needed(&self, session: u64) -> bool {
        self.lapses.get(&session).is_some_and(|lapse| !lapse.needs.is_empty())
    }
}
