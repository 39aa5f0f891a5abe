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
pub(crate) mod order;
pub(crate) mod plan;
pub(crate) mod records;
mod replay_log;
pub(crate) mod request;
mod scope;
pub(crate) mod window;

use std::sync::{Arc, OnceLock};

use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::Mutex;

pub use arena::SharedMemory;
use fate::Fate;
pub(crate) use loss::Losses;
pub use loss::{Call, Cause, Loss, LossObserver, UNKNOWN_FILES, Verdict, verdict};
use order::{Change, Order};
pub use replay_log::ReplayLog;
pub(crate) use replay_log::{Backlog, StagedWrite};
pub use request::Request;
pub use scope::{Item, Scope};

/// Fails if the request with this number must make no change any more.
type Fence = Box<dyn Fn(Option<u64>) -> Result<()> + Send + Sync>;

/// The acknowledged changes of one client that are not stored: not yet, or never.
#[derive(Default)]
pub(crate) struct WriteBack {
    /// Set if the process may get a successor.
    pub(crate) log: OnceLock<Arc<ReplayLog>>,
    /// No other lock is taken while this one is held.
    pub(crate) order: Mutex<Order>,
    pub(crate) losses: Losses,
    /// Of the commits for which callers wait, from the last lapse to the next.
    pub(crate) fate_of_calls: Mutex<Fate>,
    /// See [`crate::Cluster::fence_changes`].
    pub(crate) fence: OnceLock<Fence>,
}

impl WriteBack {
    /// Fails if a request must make no change any more. To be called after all waits, just before the change.
    pub(crate) fn check_fence(&self, request: Option<u64>) -> Result<()> {
        self.fence.get().map_or(Ok(()), |check| check(request))
    }

    /// Gives up a change. If it is late, the later ones are lost with it, and their users are blocked.
    pub(crate) fn lose(&self, change: Change) {
        let users = self.order.lock().lose(change);
        users.into_iter().for_each(|user| self.losses.block(user));
    }

    /// Gives up the truncations and closes of a file whose writes are dropped with `error`.
    pub(crate) fn lose_contents_of(&self, inode: u64, error: &Error) {
        let changes = Vec::from_iter(self.order.lock().contents_of(inode));
        for change in changes {
            match error.code {
                ErrorCode::SessionExpired => self.losses.block(change.user),
                _ => self.lose(change),
            }
        }
    }
}
