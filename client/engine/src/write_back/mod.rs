//! What becomes of changes that were acknowledged and are not stored yet. No I/O, clock or thread.
//!
//! Until a change is stored, the [`ReplayLog`] has it in memory that outlives the process, so that a successor can store it.
//! If it can never be stored, it becomes a [`Loss`], and [`verdict`] says which calls fail from then on. Descriptors
//! also report it once, as those of a local file system do (`errseq`).

mod arena;
pub(crate) mod errseq;
pub(crate) mod fate;
mod incomplete;
mod loss;
pub(crate) mod plan;
pub(crate) mod records;
mod replay_log;
pub(crate) mod request;
mod scope;
pub(crate) mod window;

use std::sync::{Arc, OnceLock};

pub use arena::SharedMemory;
pub(crate) use loss::Losses;
pub use loss::{Call, Cause, Loss, UNKNOWN_FILES, Verdict, verdict};
pub use replay_log::ReplayLog;
pub(crate) use replay_log::{Backlog, StagedWrite};
pub use request::Request;
pub use scope::{Item, Scope};

/// The acknowledged changes of one client that are not stored: not yet, or never.
#[derive(Default)]
pub(crate) struct WriteBack {
    /// Set if the process may get a successor.
    pub(crate) log: OnceLock<Arc<ReplayLog>>,
    pub(crate) losses: Losses,
    /// See [`crate::Cluster::fence_changes`].
    pub(crate) fence: OnceLock<Box<dyn Fn() -> cairn_proto::Result<()> + Send + Sync>>,
}
