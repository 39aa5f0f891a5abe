//! Decides who may change a schedule that locks its snapshots, and how.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Cred, SetSchedule};
use cairn_proto::limits::MAX_SCHEDULE_KEEP;
use cairn_proto::store::Schedule;

use super::timing::interval_text;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_5;
use crate::namespace::resolve::resolve;
use crate::snapshot::lock;
use crate::txn::batch::Batch;

/// Returns the lock of the schedule that a request sets in the place of `replaced`; 0: none.
pub(super) fn lock_of(
    batch: &Batch,
    cred: &Cred,
    request: &SetSchedule,
    replaced: &[Schedule],
) -> ApplyResult<u64> {
    let old_ms = replaced.iter().map(|old| old.lock_ms).max().unwrap_or(0);

    // Only a request with the field has needed the right `admin`.
    let Some(lock_ms) = request.lock_ms.filter(|_| batch.meta.feature_level >= LEVEL_0_5) else {
        if old_ms == 0 {
            return Ok(0);
        }
        let detail =
            "the schedule locks its snapshots; have an administrator give --lock again, or --break-lock";
        return Err(ErrorCode::NotPermitted.because(detail).into());
    };

    lock::check_request(batch, cred, &resolve(batch, cred, &request.at, true)?, lock_ms)?;
    if lock_ms == 0 || request.keep == 0 {
        return Ok(0);
    }

    let refusal = if lock_ms < old_ms {
        format!("the schedule locks for {}; to shorten that, give --break-lock first", interval_text(old_ms))
    } else if lock_ms < request.every_ms {
        "a lock that is shorter than the interval leaves times without any; give a longer one".into()
    } else if lock_ms > request.every_ms.saturating_mul(MAX_SCHEDULE_KEEP.into()) {
        format!(
            "that would lock more than {MAX_SCHEDULE_KEEP} snapshots; give a shorter lock, or a longer interval"
        )
    } else {
        return Ok(lock_ms);
    };
    Err(ErrorCode::Invalid.because(refusal).into())
}
