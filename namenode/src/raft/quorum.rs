//! Makes a leader without a majority step down, and reports each unreachable member once.
//!
//! The library's leader never steps down. Behind a link that is too slow for its lease it could do nothing,
//! while its heartbeats, which arrive late but steadily, would keep the other members from an election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_host::timer::next_tick;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use tokio::sync::watch;

use super::campaign::Campaign;
use super::contact::Contact;
use super::standing::Standing;
use super::state_machine::StateMachine;
use super::types::{Types, Vote, log_id};
use crate::log::Log;

/// Number of consecutive leases without a majority after which a leader steps down. A machine that is busy
/// for a moment stays the leader.
const LEASES_WITHOUT: u32 = 4;
/// Number of leases for which this namenode does not stand for election after it stepped down. Behind a slow
/// link it would win no vote in time, but its candidacies would prevent those of the other members.
const LEASES_AT_REST: u32 = 10;
/// Interval between two checks for unreachable members.
const SILENCE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive checks without contact after which a member is reported.
const SILENT_CHECKS: u32 = 4;

/// Monitors the contact of this namenode with the other members.
pub struct Quorum {
    /// The Raft library.
    pub raft: Raft<Types, StateMachine>,
    /// Id of this namenode.
    pub id: u64,
    /// Log of this namenode.
    pub log: Log,
    /// Contact data that the library does not keep.
    pub contact: Contact,
    /// Who leads.
    pub standing: watch::Receiver<Standing>,
    /// When this namenode may campaign.
    pub campaign: Campaign,
    /// Duration of a leader's lease.
    pub lease: Duration,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
}

impl Quorum {
    /// Steps down when this namenode has led without a lease for too long.
    pub async fn keep_lease(mut self) {
        let limit = (self.lease * LEASES_WITHOUT).div_duration_f64(self.heartbeat).ceil() as u32;
        // Counts checks, not time: a suspended process first receives the pending messages when it resumes.
        let mut checks = 0;
        loop {
            while !leads_other_voters(&self.standing.borrow()) {
                checks = 0;
                if self.standing.changed().await.is_err() {
                    return;
                }
            }
            next_tick(self.heartbeat).await;
            let successor = successor(&self.raft.metrics().borrow_watched(), self.lease);
            checks = if successor.is_some() { checks + 1 } else { 0 };
            if let Some((term, successor)) = successor.filter(|_| checks >= limit) {
                self.step_down(term, successor).await;
                checks = 0;
            }
        }
    }

    /// Votes for another member in the next term, as for a candidate, which ends this leadership. Any member
    /// may win the election; this namenode stands for election only after the others had time to.
    async fn step_down(&self, term: u64, successor: u64) {
        self.contact.stop_heartbeats(term);
        let vote = VoteRequest::new(Vote::new(term + 1, successor), self.log.last().map(log_id));
        match self.raft.vote(vote).await {
            Ok(response) if response.vote_granted => {
                tracing::warn!(
                    term,
                    "leadership given up: a majority of the namenodes answers too late or not at all; check the others and \
                     the network to them, or raise election_timeout_ms on all"
                );
                self.campaign.postpone(self.lease * LEASES_AT_REST);
            }
            // The other members respond again.
            _ => self.contact.stop_heartbeats(0),
        }
    }

    /// Reports members that become unreachable and members that respond again.
    pub async fn report_silence(self) {
        let mut silence = Silence::default();
        loop {
            next_tick(SILENCE_INTERVAL).await;
            let (responding, addresses) = self.check();
            let (silent, back) = silence.check(&responding);
            for id in silent {
                let cause = |id| self.contact.failure(id).unwrap_or_else(|| "no answer".into());
                match addresses.get(&id) {
                    None if self.contact.is_busy_with_snapshot(self.id) => {}
                    Some(address) if self.contact.is_busy_with_snapshot(id) => {
                        tracing::info!(id, %address, "namenode not responding: it installs a snapshot; let it finish");
                    }
                    Some(address) => tracing::warn!(
                        id,
                        %address,
                        "namenode not responding: {}; start it, or if it is lost for good, an empty one at its address",
                        cause(id)
                    ),
                    None => {
                        let others = addresses.iter().filter(|(other, _)| **other != self.id);
                        let causes: Vec<String> =
                            others.map(|(id, address)| format!("{address}: {}", cause(*id))).collect();
                        tracing::warn!(
                            "no leader elected ({}); start the namenodes that are down until a majority is up, or if they \
                             are far apart, raise election_timeout_ms on all to five and ten round trips; if `cairn status` no \
                             longer lists this namenode, stop it",
                            causes.join(", ")
                        );
                    }
                }
            }
            for id in back {
                match addresses.get(&id) {
                    Some(address) => tracing::info!(id, %address, "namenode responding again"),
                    None => tracing::info!("leader elected"),
                }
            }
        }
    }

    /// Returns which members respond, and the addresses of all members. A leader checks the other members,
    /// any other namenode checks the leader.
    fn check(&self) -> (BTreeMap<u64, bool>, BTreeMap<u64, String>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.nodes();
        let addresses: BTreeMap<u64, String> = nodes.map(|(id, node)| (*id, node.addr.clone())).collect();
        // A long lease is set for distant members.
        let limit = SILENCE_INTERVAL.max(self.lease / 2);
        if metrics.state != ServerState::Leader {
            let leader = self.contact.last_leader_message().is_some_and(|at| at.elapsed() < limit);
            return (BTreeMap::from([(NO_LEADER, leader || addresses.is_empty())]), addresses);
        }
        let responding = |id: u64| {
            let at = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
            at.is_some_and(|at| at.elapsed() < limit)
        };
        let others = addresses.keys().filter(|id| **id != self.id);
        let mut responding: BTreeMap<u64, bool> = others.map(|id| (*id, responding(*id))).collect();
        responding.insert(NO_LEADER, true);
        (responding, addresses)
    }
}

/// Whether this namenode has a lease to lose. If not, checking it would only wake an idle process.
fn leads_other_voters(standing: &Standing) -> bool {
    standing.leadership.leads && standing.has_other_voters
}

/// Returns the term and the successor of a leader without a lease: the voter with most of its log.
fn successor(metrics: &RaftMetrics<Types>, lease: Duration) -> Option<(u64, u64)> {
    let has_lease = metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < lease);
    if metrics.state != ServerState::Leader || has_lease {
        return None;
    }
    let matched = |id: &u64| metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
    let others = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id);
    others.max_by_key(matched).map(|successor| (metrics.current_term, successor))
}

/// Key that stands for the current leader, whichever member that is. No member has this id.
const NO_LEADER: u64 = 0;

/// Number of consecutive checks without contact, by member.
#[derive(Debug, Default)]
struct Silence {
    checks: BTreeMap<u64, u32>,
    reported: BTreeSet<u64>,
}

impl Silence {
    /// Records the result of one check. Returns the members that are now to be reported as unreachable, and
    /// the reported ones that respond again.
    fn check(&mut self, responding: &BTreeMap<u64, bool>) -> (Vec<u64>, Vec<u64>) {
        self.checks.retain(|id, _| responding.get(id) == Some(&false));
        // A member that this namenode no longer checks is checked by another one.
        self.reported.retain(|id| responding.contains_key(id));
        for id in responding.iter().filter(|(_, responding)| !**responding).map(|(id, _)| *id) {
            *self.checks.entry(id).or_default() += 1;
        }
        let long = self.checks.iter().filter(|(_, checks)| **checks >= SILENT_CHECKS).map(|(id, _)| *id);
        let silent: Vec<u64> = long.filter(|id| !self.reported.contains(id)).collect();
        self.reported.extend(&silent);
        let back: Vec<u64> = self.reported.iter().filter(|id| responding[id]).copied().collect();
        self.reported.retain(|id| !responding[id]);
        (silent, back)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_is_reported_once_and_once_when_it_is_back() {
        let mut silence = Silence::default();
        let mut check = |second: bool| silence.check(&BTreeMap::from([(1, true), (2, second)]));
        for _ in 1..SILENT_CHECKS {
            assert_eq!(check(false), (vec![], vec![]));
        }
        assert_eq!(check(false), (vec![2], vec![]));
        assert_eq!(check(false), (vec![], vec![]));
        assert_eq!(check(true), (vec![], vec![2]));
        assert_eq!(check(true), (vec![], vec![]));
        // A short silence is not reported.
        check(false);
        assert_eq!(check(true), (vec![], vec![]));
    }
}
