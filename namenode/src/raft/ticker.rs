//! Runs the library's ticker only while an election may be due, and starts the leader's heartbeats.
//!
//! The ticker fires five times for each heartbeat interval, which would be most of the wake-ups of an idle cluster.

use std::time::Duration;

use cairn_host::timer::next_tick;
use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, ServerState};
use tokio::time::{Instant, sleep_until};

use super::contact::Contact;
use super::state_machine::StateMachine;
use super::types::Types;

/// The timers of this namenode's Raft node.
pub struct Ticker {
    /// The Raft library.
    pub raft: Raft<Types, StateMachine>,
    /// When a leader was last heard.
    pub contact: Contact,
    /// Duration of a leader's lease. A follower starts no election before it has expired.
    pub lease: Duration,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
}

/// What time does to a namenode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// It leads, and is the whole group.
    None,
    Heartbeats,
    /// It follows a leader whose lease lasts until then.
    AwaitExpiry(Instant),
    /// The library decides about an election.
    Elections,
}

/// What the duty depends on.
#[derive(Clone, Copy)]
struct Standing {
    state: ServerState,
    /// Including learners, which get heartbeats, too.
    has_other_members: bool,
    /// `None`: it knows no leader.
    lease_end: Option<Instant>,
}

impl Standing {
    fn duty(self, now: Instant) -> Duty {
        match self.state {
            ServerState::Leader if self.has_other_members => Duty::Heartbeats,
            ServerState::Leader => Duty::None,
            _ => self.lease_end.filter(|end| now < *end).map_or(Duty::Elections, Duty::AwaitExpiry),
        }
    }
}

/// Not a count: a leader that has removed itself goes on until the change is committed.
fn has_others(own: u64, members: impl IntoIterator<Item = u64>) -> bool {
    members.into_iter().any(|member| member != own)
}

impl Ticker {
    /// Runs until the group stops.
    pub async fn run(self) {
        let mut server = self.raft.server_metrics();
        loop {
            let duty = self.standing().duty(Instant::now());
            self.raft.runtime_config().tick(duty == Duty::Elections);
            if duty == Duty::Heartbeats && self.raft.trigger().heartbeat().await.is_err() {
                return;
            }

            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() {
                    return;
                },
                () = self.until_due(duty) => {}
            }
        }
    }

    fn standing(&self) -> Standing {
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let heard = server.current_leader.and_then(|_| self.contact.last_leader_message());
        Standing {
            state: server.state,
            has_other_members: has_others(server.id, server.membership_config.nodes().map(|(id, _)| *id)),
            lease_end: heard.map(|heard| heard + self.lease),
        }
    }

    async fn until_due(&self, duty: Duty) {
        match duty {
            Duty::None => std::future::pending().await,
            Duty::Heartbeats => next_tick(self.heartbeat).await,
            Duty::AwaitExpiry(end) => sleep_until(end).await,
            // The same leader may be heard again, which changes no metric.
            Duty::Elections => next_tick(self.lease).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_ticks_only_without_a_leader_that_has_a_lease() {
        let (now, later) = (Instant::now(), Instant::now() + Duration::from_secs(1));
        let alone = Standing { state: ServerState::Leader, has_other_members: false, lease_end: None };
        let restarted = Standing { state: ServerState::Follower, ..alone };
        let follower = Standing { has_other_members: true, lease_end: Some(later), ..restarted };

        assert_eq!(alone.duty(now), Duty::None);
        assert_eq!(Standing { state: ServerState::Leader, ..follower }.duty(now), Duty::Heartbeats);
        assert_eq!(restarted.duty(now), Duty::Elections);
        assert_eq!([follower.duty(now), follower.duty(later)], [Duty::AwaitExpiry(later), Duty::Elections]);
    }

    #[test]
    fn a_leader_that_has_removed_itself_is_not_alone() {
        assert_eq!([has_others(1, [1]), has_others(1, [1, 2]), has_others(1, [2])], [false, true, true]);
    }
}
