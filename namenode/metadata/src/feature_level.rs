//! Refuses what the cluster's feature level does not have yet.

use cairn_proto::store::Meta;
use cairn_proto::{Error, ErrorCode};

/// Refuses a command below its feature level, where a namenode of an earlier version would refuse it.
pub fn require_level(meta: &Meta, level: u32) -> Result<(), Error> {
    if meta.feature_level < level {
        let detail = "this needs a finalized upgrade; run `cairn admin finalize-upgrade`";
        return Err(ErrorCode::NotSupported.because(detail));
    }
    Ok(())
}
