//! The leader's management of datanodes and replicas.
//!
//! The planners of `cairn_planner` are pure; this module executes their plans. The reconcile loop
//! ([`reconcile_loop`]) reads some chunk records ([`scan`], [`reading`]), evaluates them, and has each job order what
//! follows (seal, copy, delete) or propose it to the log. Answers ([`order_results`]) lead to the next
//! proposal, and every proposal to a new reading of its chunk. No operation is assumed to have succeeded.
//! `docs/decisions/0003-planner-and-executor.md` says why.
//!
//! Each job keeps its own state ([`leader_state`]): [`repair`], [`purges`], [`compaction`], [`class_moves`], [`balancer`] and
//! [`space_reclaim`]. All act on the datanodes through [`replicas`], which knows every pending operation and has the scheduler. To
//! follow the repair of one chunk, read [`scan`], [`reconcile_loop`], [`repair`], [`replicas`] and
//! [`order_results`].

mod datanodes;
mod moves;
mod repair;
mod round;
mod scans;
mod service;
mod settings;
mod space;
#[cfg(test)]
mod tests;

pub use self::repair::commit_recovery::Recovery;
pub use self::repair::health_map::HealthCounts;
pub use self::service::ReplicationManager;
pub use self::service::observation::{ChunkTrouble, FinishedCopy};
pub use self::settings::Settings;
