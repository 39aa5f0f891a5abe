//! The trash: what it keeps, what a restore returns, and when it lets go.
//!
//! It has two stored forms. A command moves a whole tree into an *item* (`items`). Mounts and S3 remove entry by entry, which
//! leaves *removed names* (`names`). Users see neither form, but one [`selection`], one [`expiry`] and one `purge`.
//!
//! **A restore returns files that stood together at one moment, and as many as it can. It says which moment, and names what it
//! leaves behind.** So the trash never lets go of anything unnoticed that a selection could want: a purge leaves a *tombstone*
//! with the name, or moves the *horizon*.

pub(crate) mod charge;
pub mod expiry;
pub(crate) mod items;
pub(crate) mod level_13;
mod limits;
pub(crate) mod membership;
pub(crate) mod names;
pub(crate) mod purge;
pub mod selection;
pub mod sums;
pub mod walk;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, SetTrash, outcome};

pub use self::items::bytes;
pub use self::names::{DEFAULT_MAX_NAMES, DEFAULT_MIN_AGE_MS};
use crate::error::{ApplyResult, NOTHING};
use crate::settings;
use crate::txn::batch::Batch;

/// The longest time between removals that belong together. A young name is kept for as long, to see whether its directory follows.
pub const REACH_NS: i64 = 600_000_000_000;

/// Returns the longest pause within the removal of one process.
///
/// A known process may wait for its user's answer. An unknown one stands for many, so its pause only outlasts an election.
fn max_pause_ns(remover: u64) -> i64 {
    if remover == 0 { 10_000_000_000 } else { REACH_NS }
}

/// Sets how long the trash keeps items.
pub(crate) fn configure(batch: &mut Batch, cred: &Cred, request: &SetTrash) -> ApplyResult<outcome::Result> {
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root says how long the trash keeps things").into());
    }
    if request.keep_ns < 0 {
        return Err(ErrorCode::Invalid.because(format!("{} ns", request.keep_ns)).into());
    }
    let before = std::mem::replace(&mut batch.meta.trash_keep_ns, request.keep_ns);
    if before != request.keep_ns {
        settings::record_change(batch, settings::TRASH_KEEP_MS, cred.uid)?;
    }
    Ok(NOTHING)
}
