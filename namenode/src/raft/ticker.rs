//! Pauses the library's ticker while this namenode is the whole group.
//!
//! The ticker fires five times for each heartbeat interval, which is most of the CPU time of an idle namenode. It only
//! starts elections and heartbeats, and a leader without other members needs neither.

use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, ServerState};

use super::state_machine::StateMachine;
use super::types::Types;

/// Runs until the group stops.
pub async fn pause_while_alone(raft: Raft<Types, StateMachine>) {
    let mut server = raft.server_metrics();
    loop {
        let is_needed = {
            let server = server.borrow_watched();
            is_needed(server.id, server.state, server.membership_config.nodes().map(|(id, _)| *id))
        };
        raft.runtime_config().tick(is_needed);
        if server.changed().await.is_err() {
            return;
        }
    }
}

/// `members` includes the learners, which get heartbeats, too.
fn is_needed(id: u64, state: ServerState, members: impl IntoIterator<Item = u64>) -> bool {
    state != ServerState::Leader || members.into_iter().any(|member| member != id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_without_other_members_needs_no_ticks() {
        assert!(!is_needed(1, ServerState::Leader, [1]));
        assert!(is_needed(1, ServerState::Leader, [1, 2]));
        assert!(is_needed(1, ServerState::Leader, [2]), "it has removed itself");
        assert!(is_needed(1, ServerState::Follower, [1]), "it has restarted, and has to elect itself");
    }
}
