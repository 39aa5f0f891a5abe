//! The leader's background work on datanodes and replicas: repair, freeing space, and moves.
//!
//! The planners of `cairn_planner` are pure; this module executes their plans. A *round* reads some chunk records, has each job
//! evaluate them, and has the jobs send *orders* to datanodes (seal, copy, delete) or *proposals* to the log. The answer to an
//! order leads to a proposal, and every proposal to a new reading of its chunk. No operation is assumed to have succeeded.
//! `docs/internals/decisions/0003-planner-and-executor.md` says why, and `docs/internals/tour.md` follows a killed
//! datanode.
//!
//! Each folder imports only those above it in this table:
//!
//! | folder | job |
//! |---|---|
//! | [`scans`] | chooses and reads the chunk records of a round |
//! | [`datanodes`] | knows the datanodes, the faults of their replicas, and all pending orders and proposals |
//! | [`repair`] | copies lost replicas, removes bad and surplus ones, and ends the write chains of dead writers |
//! | [`space`] | purges garbage, compacts chunks, and forms stripes and restores their lost parts |
//! | [`moves`] | moves healthy replicas to their storage class, or to emptier datanodes |
//! | [`round`] | owns the state of all of these, runs them in order, and hands each its answers |
//! | [`service`] | has the lock, the tasks, the datanodes' streams, and the calls of operators and clients |

mod datanodes;
#[cfg(test)]
mod layers;
mod moves;
mod now;
mod repair;
mod round;
mod scans;
mod service;
mod settings;
mod space;
#[cfg(test)]
mod tests;

pub use self::datanodes::trash_space::TrashSpace;
pub use self::repair::commit_recovery::Recovery;
pub use self::repair::health_map::HealthCounts;
pub use self::repair::recent_copies::FinishedCopy;
pub use self::service::ReplicationManager;
pub use self::service::observation::ChunkTrouble;
pub use self::service::trash::Urgency;
pub use self::settings::Settings;
