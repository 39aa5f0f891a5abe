//! The trash, in both of its stored forms: [`items`] and removed [`names`].

pub(crate) mod charge;
pub mod expiry;
pub(crate) mod items;
pub(crate) mod membership;
pub(crate) mod names;
pub(crate) mod purge;
pub mod walk;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, SetTrash, outcome};

pub use self::items::bytes;
pub use self::names::{DEFAULT_MAX_NAMES, DEFAULT_MIN_AGE_MS};
pub use self::purge::names::{MetadataSpace, next_expiry};
use crate::error::{ApplyResult, NOTHING};
use crate::settings;
use crate::txn::batch::Batch;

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
