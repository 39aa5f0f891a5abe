//! A namenode: the shell around the namespace's state machine.
//!
//! [`run()`] opens a directory, brings the namenode into its group (`bootstrap`), and serves. Clients' calls
//! arrive in `client_stream`; changes go through [`propose`] into the log of the group (`raft`, [`log`]) and
//! from there into the [`store`]. The leader manages the datanodes in `replication`.

mod api;
mod authority;
mod background_tasks;
pub mod backup;
mod config;
mod dashboard;
mod disk_space;
mod disk_watchdog;
mod events;
mod fatal;
mod identity;
mod leader;
pub mod log;
mod membership;
mod metrics;
pub mod propose;
mod raft;
mod raft_thread;
mod read_ahead;
mod repeated_log;
mod replication;
mod run;
pub mod store;

#[cfg(test)]
mod replay_tests;
#[cfg(test)]
mod tests;

pub use authority::{enroll_restored, is_founded, reissue_expired, reissue_moved};
pub use config::Config;
pub use dashboard::countdown::{Countdown, Outlook};
pub use dashboard::relay::{DashboardRelay, NodeAction, NodeControl};
pub use dashboard::slow_motion::{SLOW_MOTION_RATE, is_slow_motion};
pub use raft::observer::Observer;
pub use raft_thread::start_raft_thread;
pub use run::{run, run_checked};
