//! What the group contributes to the handling of the [apply backlog](crate::membership::apply_backlog).

use cairn_proto::Error;
use cairn_proto::fs::ApplyProgress;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::types::{LogId, Types};
use super::{RaftHandle, stopped};
use crate::membership::apply_backlog::{Positions, Reports};

impl RaftHandle {
    /// Returns the members' reports of their progress.
    pub fn apply_reports(&self) -> &Reports {
        self.contact.apply_reports()
    }

    /// Returns what this namenode has applied, and its backlog.
    pub fn progress(&self) -> ApplyProgress {
        self.progress_in(&self.raft.metrics().borrow_watched())
    }

    /// The same for a caller that holds the metrics.
    pub(super) fn progress_in(&self, metrics: &RaftMetrics<Types>) -> ApplyProgress {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
        // Entries that have yet to arrive delay a takeover, too.
        let committed = index(metrics.local_committed).max(index(metrics.cluster_committed));
        // The library counts only when all entries that it has handed over are applied, which can take minutes.
        let applied = index(metrics.last_applied).max(self.store.demand().applying().saturating_sub(1));
        self.apply_reports().own(Positions { applied, committed })
    }

    /// Starts the transfer of the leadership to a voter. Unlike [`RaftHandle::transfer_leader`], it does not wait until this
    /// namenode has applied its log.
    pub async fn transfer_unapplied(&self, to: u64) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        self.call_roll("the leadership is not transferred", |roll| roll.require(&[to])).await?;
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)
    }
}
