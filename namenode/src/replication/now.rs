//! The leader's two clocks.

use cairn_metadata::time;
use cairn_proto::store::Meta;

/// One moment on both clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// Milliseconds since this namenode started. It never jumps, so timeouts use it.
    pub ms: u64,
    /// The log time in nanoseconds, with which the times in records compare.
    pub ns: i64,
}

/// Returns the date of an entry that is proposed at the log time `now_ns`.
pub fn date(meta: &Meta, now_ns: i64) -> i64 {
    time::date_at(meta, now_ns.max(meta.time_ns))
}
