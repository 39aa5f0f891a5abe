//! What depends on the cluster's feature level in all areas.

use cairn_proto::store::Meta;
use cairn_proto::{Error, ErrorCode, units};

use crate::levels::LEVEL_0_4;

/// Refuses a command below its feature level, where a namenode of an earlier version would refuse it.
pub fn require_level(meta: &Meta, level: u32) -> Result<(), Error> {
    if meta.feature_level < level {
        let detail = "this needs a finalized upgrade; run `cairn admin finalize-upgrade`";
        return Err(ErrorCode::NotSupported.because(detail));
    }
    Ok(())
}

/// Returns a size for an error or an event. Those are stored, so released feature levels keep their text.
pub(crate) fn size_text(meta: &Meta, bytes: u64) -> String {
    if meta.feature_level >= LEVEL_0_4 { units::size(bytes) } else { format!("{bytes} bytes") }
}
