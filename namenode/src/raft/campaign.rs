//! When this namenode may campaign.
//!
//! The library campaigns soon after the leader's lease has expired. The lease is short, because a longer one would be
//! unsafe beside namenodes of the last release, and a leader whose disk or core is busy for a moment loses it. Nobody is
//! served during that moment, but an election would take longer. So a follower waits for [`PATIENCE`].

use std::time::Duration;

use openraft::Raft;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::contact::Contact;
use super::standing::Standing;
use super::state_machine::StateMachine;
use super::types::Types;

/// Time for which a leader may be silent, or a candidate may take to win, before another namenode campaigns. With the
/// 440 ms in which a new leader waits for its clients' leases, writes resume within 2 s of a leader's death.
pub const PATIENCE: Duration = Duration::from_millis(1_200);
/// Time between the campaigns of two voters, so that they do not split the votes.
const STAGGER: Duration = Duration::from_millis(100);

/// The only owner of the library's switch for elections. Clones share it.
#[derive(Clone)]
pub struct Campaign {
    raft: Raft<Types, StateMachine>,
    standing: watch::Receiver<Standing>,
    not_before: watch::Sender<Instant>,
}

impl Campaign {
    /// Returns the state of a namenode that may campaign at once.
    pub fn new(raft: Raft<Types, StateMachine>, standing: watch::Receiver<Standing>) -> Campaign {
        Campaign { raft, standing, not_before: watch::Sender::new(Instant::now()) }
    }

    /// Keeps this namenode from campaigning for `delay`. It votes meanwhile, and obeys a transfer.
    pub fn postpone(&self, delay: Duration) {
        let end = Instant::now() + delay;
        self.not_before.send_modify(|not_before| *not_before = end.max(*not_before));
        self.raft.runtime_config().elect(false);
    }

    /// Gives another namenode the time to win an election, which takes several fsyncs.
    pub fn give_way(&self) {
        self.postpone(self.patience());
    }

    fn patience(&self) -> Duration {
        PATIENCE + STAGGER * self.standing.borrow().rank
    }

    /// Runs until it is aborted.
    pub async fn run(self, contact: Contact, lease: Duration) {
        let mut postponed = self.not_before.subscribe();
        let mut silence = None;
        loop {
            let timing = Timing { now: Instant::now(), lease, patience: self.patience() };
            let permission =
                timing.decide(&mut silence, contact.last_leader_message(), *postponed.borrow_and_update());

            let (config, is_allowed) = (self.raft.runtime_config(), permission == Permission::Allowed);
            if config.is_elect_enabled() != is_allowed {
                config.elect(is_allowed);
            }

            tokio::select! {
                () = sleep_until(timing.next_check(permission)) => {}
                _ = postponed.changed() => {}
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permission {
    Allowed,
    NotBefore(Instant),
}

/// A leader whose lease has expired.
#[derive(Debug, Clone, Copy)]
struct Silence {
    heard: Instant,
    /// When this namenode saw that. The rest of its patience counts from here: if it was suspended itself, the leader's
    /// messages are still to be read.
    noticed: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Timing {
    now: Instant,
    lease: Duration,
    patience: Duration,
}

impl Timing {
    /// Decides for a namenode that has last `heard` a leader then, and keeps its record of the `silence`.
    fn decide(
        self,
        silence: &mut Option<Silence>,
        heard: Option<Instant>,
        not_before: Instant,
    ) -> Permission {
        *silence = heard.filter(|heard| *heard + self.lease <= self.now).map(|heard| {
            silence.filter(|known| known.heard == heard).unwrap_or(Silence { heard, noticed: self.now })
        });

        let end = match silence {
            Some(silence) => not_before.max(silence.noticed + self.patience.saturating_sub(self.lease)),
            // Also during a postponement, so that a silence is noticed when it begins.
            None => heard.map_or(not_before, |heard| heard + self.lease),
        };
        if end <= self.now { Permission::Allowed } else { Permission::NotBefore(end) }
    }

    /// A leader may be heard at any time, and has to be noticed before the library campaigns against it: within a lease.
    fn next_check(self, permission: Permission) -> Instant {
        match permission {
            Permission::Allowed => self.now + self.lease,
            Permission::NotBefore(end) => end.min(self.now + self.lease),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Returns when a follower first may campaign. Times are in milliseconds. A heartbeat is sent every 50 ms within the
    /// ranges, and none is read while the follower is suspended.
    fn first_campaign(lease_ms: u64, heartbeats: &[Range<u64>], suspended: Range<u64>) -> u64 {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (mut silence, mut heard, mut due) = (None, Some(start), start);
        let runs = |ms: &u64| !suspended.contains(ms);
        let campaigns = |ms: &u64| {
            if due <= at(*ms) {
                let timing =
                    Timing { now: at(*ms), lease: Duration::from_millis(lease_ms), patience: PATIENCE };
                let permission = timing.decide(&mut silence, heard, start);
                due = timing.next_check(permission);
                if permission == Permission::Allowed {
                    return true;
                }
            }
            if ms.is_multiple_of(50) && heartbeats.iter().any(|sent| sent.contains(ms)) {
                heard = Some(at(*ms));
            }
            false
        };
        (0..).filter(runs).find(campaigns).unwrap()
    }

    #[test]
    fn a_follower_campaigns_when_its_patience_with_the_last_silence_has_ended() {
        for pause in [0, 400, 1_000] {
            for life in [1, 101, 2_001] {
                let heartbeats = [0..500, 500 + pause..500 + pause + life];
                assert_eq!(first_campaign(300, &heartbeats, 0..0), 500 + pause + life - 1 + 1_200);
            }
        }
    }

    #[test]
    fn a_follower_that_was_suspended_reads_the_heartbeats_first() {
        assert_eq!(first_campaign(300, &[0..500, 500..9_001], 1_000..5_000), 9_000 + 1_200);
    }

    #[test]
    fn a_long_lease_adds_no_patience() {
        assert_eq!(first_campaign(3_000, &[0..500, 500..1_001], 0..0), 1_000 + 3_000);
    }

    #[test]
    fn a_postponement_does_not_delay_the_notice_of_a_silence() {
        let heard = Instant::now();
        let timing = Timing { now: heard + PATIENCE / 8, lease: PATIENCE / 4, patience: PATIENCE };

        let permission = timing.decide(&mut None, Some(heard), heard + PATIENCE);

        assert_eq!(timing.next_check(permission), heard + timing.lease);
    }

    #[test]
    fn without_a_leader_only_a_postponement_counts() {
        let timing = Timing { now: Instant::now(), lease: PATIENCE / 4, patience: PATIENCE };
        let later = timing.now + PATIENCE;

        assert_eq!(timing.decide(&mut None, None, timing.now), Permission::Allowed);
        assert_eq!(timing.decide(&mut None, None, later), Permission::NotBefore(later));
    }
}
