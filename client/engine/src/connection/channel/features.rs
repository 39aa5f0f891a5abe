//! The commands that all namenodes support.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use cairn_proto::{ErrorCode, Result, fs};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Channel;

/// Minimum interval between queries for the feature level.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// Feature level of the cluster (`proto/src/limits.rs`), as the leader last reported it; 0 also before that.
#[derive(Debug, Default)]
pub(super) struct Features {
    level: AtomicU32,
    safe_mode: AtomicBool,
    queried: Mutex<Option<Instant>>,
}

impl Features {
    /// Records what the leader has reported.
    pub(super) fn record(&self, stats: &fs::FsStats) {
        self.level.store(stats.feature_level, Ordering::Relaxed);
        self.safe_mode.store(stats.safe_mode, Ordering::Relaxed);
    }

    fn may_query(&self) -> bool {
        let mut queried = self.queried.lock();
        let may = queried.is_none_or(|at| at.elapsed() >= QUERY_INTERVAL);
        if may {
            *queried = Some(Instant::now());
        }
        may
    }
}

impl Channel {
    /// Returns whether the leader last reported that it rejects changes.
    pub(crate) fn is_in_safe_mode(&self) -> bool {
        self.shared.features.safe_mode.load(Ordering::Relaxed)
    }

    /// Returns whether the leader last reported at least this feature level.
    pub(crate) fn supports(&self, level: u32) -> bool {
        self.shared.features.level.load(Ordering::Relaxed) >= level
    }

    /// As [`Channel::supports`], after another query if the level was lower: a leader needs the levels of all others
    /// first, and namenodes are upgraded.
    pub(crate) async fn supports_now(&self, level: u32) -> bool {
        if !self.supports(level) && self.shared.features.may_query() {
            // The stream task records the level. After an error, the old one stands.
            let _ = self.stats().await;
        }
        self.supports(level)
    }

    /// Fails with `NotSupported` unless [`Channel::supports_now`].
    pub(crate) async fn require(&self, level: u32) -> Result<()> {
        let remedy = "upgrade all namenodes first, then run `cairn admin finalize-upgrade`";
        self.supports_now(level).await.then_some(()).ok_or_else(|| ErrorCode::NotSupported.because(remedy))
    }
}
