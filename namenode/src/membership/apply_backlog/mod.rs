//! The apply backlog: the time that a namenode needs to apply the committed entries that its store lacks.
//!
//! An entry is committed when it is in the logs of a majority, so Raft lets a follower's store fall behind without limit. A
//! failover then waits until the new leader has caught up. So each namenode estimates its backlog, and reports it in its
//! answers to Raft's messages. The leader slows changes while no follower could take over soon, and a new leader that is
//! behind hands over to a voter that is not.

mod decisions;
mod estimator;
#[cfg(test)]
mod model_tests;

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::fs::ApplyProgress;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::decisions::{check_transfer, is_slowed};
use self::estimator::Estimator;
pub use self::estimator::Positions;
use crate::raft::RaftHandle;

/// Interval at which a leader that is taking over looks for a successor.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(50);

/// This namenode's progress, and the reports of the other members.
#[derive(Debug, Default)]
pub struct Reports {
    own: Mutex<Estimator>,
    /// From the last answer of a member, by its id.
    others: Mutex<BTreeMap<u64, Option<ApplyProgress>>>,
}

impl Reports {
    /// Returns the report of this namenode, which is at `positions` now.
    pub fn own(&self, positions: Positions) -> ApplyProgress {
        let mut estimator = self.own.lock();
        let backlog = estimator.observe(positions, Instant::now());
        ApplyProgress { applied: positions.applied, backlog_ms: backlog.as_millis() as u64 }
    }

    /// Records what a member has answered.
    pub fn record(&self, member: u64, report: Option<ApplyProgress>) {
        self.others.lock().insert(member, report);
    }

    /// Returns the last report of a member, however old it is.
    pub fn of(&self, member: u64) -> Option<ApplyProgress> {
        self.others.lock().get(&member).copied().flatten()
    }
}

/// Returns for how long the leader should pause after a change; zero unless the followers are behind. Callers limit it.
pub fn delay(group: &RaftHandle) -> Duration {
    // Every change passes here, and must not pay for the list.
    if !group.apply_reports().others.lock().values().flatten().any(decisions::is_behind) {
        return Duration::ZERO;
    }
    decisions::delay(&group.namenodes())
}

/// Hands the leadership over once, if a voter can serve much sooner than this namenode. Runs beside a takeover, and is dropped
/// when that ends: a leader that serves clients stays.
pub async fn hand_over(group: &RaftHandle) -> ! {
    loop {
        if let Some(to) = decisions::successor(&group.namenodes(), group.id()) {
            match group.transfer_unapplied(to).await {
                Ok(()) => {
                    tracing::info!(
                        to,
                        "leadership handed over: this namenode has a backlog of entries to apply"
                    );
                    std::future::pending::<!>().await
                }
                Err(error) => tracing::debug!(to, %error, "cannot hand over; retrying"),
            }
        }
        tokio::time::sleep(HAND_OVER_INTERVAL).await;
    }
}
