//! A namenode's place in its group: how it forms or joins one, and what it runs as a member and as the leader.

pub mod apply_backlog;
pub mod bootstrap;
pub mod features;
mod formation;
pub mod leader_clock;
pub mod log_clock;
pub mod member;
pub mod node_state;
pub mod peer_client;
pub mod replaced;
pub mod upgrade;
