//! This namenode's place in the group, for the tasks that wait for it to change.
//!
//! All metrics of the library change with every message. Only one task, on the Raft thread, is woken by them.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Raft, ServerState};
use tokio::sync::watch;

use super::Leadership;
use super::state_machine::StateMachine;
use super::types::Types;
use crate::fatal::FatalSignal;

/// What changes only with the leader and the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// Who leads.
    pub leadership: Leadership,
    /// Not a count: a leader that has removed itself goes on until the change is committed.
    pub has_other_voters: bool,
    /// Including learners, which get heartbeats, too.
    has_other_members: bool,
    /// Number of voters that campaign before this one: those with a lower id, except the leader.
    pub rank: u32,
}

impl Standing {
    /// Reads the library's state.
    pub fn of(server: &RaftServerMetrics<Types>) -> Standing {
        let members = &server.membership_config;
        let leader = server.current_leader.and_then(|id| Some((id, members.get_node(&id)?.addr.clone())));
        let campaigns_earlier = |id: &u64| *id < server.id && Some(*id) != server.current_leader;

        Standing {
            leadership: Leadership {
                term: server.vote.leader_id.term,
                leads: server.state == ServerState::Leader,
                leader,
            },
            has_other_voters: members.voter_ids().any(|id| id != server.id),
            has_other_members: members.nodes().any(|(id, _)| *id != server.id),
            rank: members.voter_ids().filter(campaigns_earlier).count() as u32,
        }
    }
}

/// Publishes each change. Raises the alarm if the library stops for any other reason than a shutdown.
pub async fn publish(
    raft: Raft<Types, StateMachine>,
    published: watch::Sender<Standing>,
    alarm: FatalSignal,
) {
    let mut server = raft.server_metrics();
    loop {
        let now = Standing::of(&server.borrow_watched());

        // The timer for heartbeats would be most of the wake-ups of an idle namenode that is alone.
        if raft.runtime_config().is_tick_enabled() != now.has_other_members {
            raft.runtime_config().tick(now.has_other_members);
        }
        if *published.borrow() != now {
            published.send_replace(now);
        }

        // This channel closes with the library's task.
        if server.changed().await.is_err() {
            break;
        }
    }

    let state = raft.metrics().borrow_watched().running_state.clone();
    match state {
        Ok(()) => alarm.raise("Raft's task ended"),
        Err(error) => alarm.raise(format!("Raft stopped: {error}")),
    }
}
