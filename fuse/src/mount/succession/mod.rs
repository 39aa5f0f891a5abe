//! A mount that outlives its process (`docs/internals/decisions/0041-successors.md`).
//!
//! The kernel's mount lasts while any process has its device open. What only the mount's process knows is in its [ledger](crate::ledger),
//! a file in memory that is always current. A *successor* that gets both files goes on serving ([`resume`]). So a crash and
//! a restart take the same way; before a restart, the process commits everything and answers what it has begun ([`leave`]).
//! After a crash, the successor first replays what was acknowledged and not stored ([`crate::ledger::replay_memory`]).

pub(crate) mod leave;
pub(crate) mod resume;
mod upkeep;

/// The names under which a keeper has the two files of a mount.
pub const KEPT_FILES: [&str; 2] = ["device", "ledger"];
