//! The feature level and the safe mode of the cluster, and the refusal of a cluster that is too old.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::{ErrorCode, Result, fs};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Channel, Kind};
use crate::types::messages::extract;

/// Minimum interval between queries for the feature level.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// What the leader last reported.
#[derive(Debug, Default)]
pub(super) struct Features {
    /// Of `cairn_proto::limits`; `None` before the first report.
    level: Mutex<Option<u32>>,
    safe_mode: AtomicBool,
    queried: Mutex<Option<Instant>>,
}

impl Features {
    /// Records what the leader has reported.
    pub(super) fn record(&self, stats: &fs::FsStats) {
        *self.level.lock() = Some(stats.feature_level);
        self.safe_mode.store(stats.safe_mode, Ordering::Relaxed);
    }

    fn level(&self) -> Option<u32> {
        *self.level.lock()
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

    /// Returns whether the cluster has at least this feature level. Asks again if it was lower: upgrades are finalized.
    pub(crate) async fn has_feature_level(&self, level: u32) -> bool {
        let features = &self.shared.features;
        if features.level() < Some(level) && features.may_query() {
            // The stream task records the level. After an error, the old one stands.
            let _ = self.stats().await;
        }
        features.level() >= Some(level)
    }

    /// Returns whether the leader last reported a level that this version does not serve.
    pub(super) fn was_too_old(&self) -> bool {
        self.shared.features.level().is_some_and(|level| level < MIN_FEATURE_LEVEL)
    }

    /// Asks the leader for the feature level, and fails with `UnsupportedVersion` unless this version serves it.
    pub(super) async fn check_level(&self) -> Result<()> {
        let answer = self.ask(&fs::Cred::root(), Kind::renewal()).await?;
        let level = extract!(answer, fs::answer::Result::Fs, "statfs")?.feature_level;
        if level >= MIN_FEATURE_LEVEL {
            return Ok(());
        }

        Err(ErrorCode::UnsupportedVersion.because(format!(
            "session not opened: the cluster has feature level {level}, and version {} needs {MIN_FEATURE_LEVEL}; \
             upgrade all namenodes to at least 0.6.0, and if they run 0.6.0, run `cairn admin finalize-upgrade`",
            env!("CARGO_PKG_VERSION")
        )))
    }
}
