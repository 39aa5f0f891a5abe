//! The leader's task that checks the leases, revokes what others need from silent sessions, and expires sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::records;
use cairn_metadata::store::{Store, View};
use cairn_proto::ErrorCode;
use cairn_proto::fs::{ExpireSession, mutation};
use tokio::time::{Instant, timeout};

use super::Sessions;
use crate::fatal::FatalSignal;
use crate::leader::revocation::{self, Progress};
use crate::propose::{Proposer, own};
use crate::raft::RaftHandle;
use crate::replication::{Recovery, ReplicationManager};

/// Factor by which a check of the leases may be late before the leader assumes that it missed renewals.
const MAX_LATE_CHECKS: u32 = 5;
/// Interval at which the leader asks for the commit records of an expired session ...
const RECOVERY_INTERVAL: Duration = Duration::from_millis(20);
/// ... for this time. Then it asks as often as it checks the leases.
const FAST_RECOVERY: Duration = Duration::from_secs(2);

impl Sessions {
    /// Expires sessions while this namenode leads; runs until it is dropped.
    pub async fn watch(
        self,
        group: RaftHandle,
        store: Arc<dyn Store>,
        proposer: Proposer,
        datanodes: ReplicationManager,
        alarm: FatalSignal,
    ) {
        let interval = (self.length / 10).clamp(Duration::from_millis(100), Duration::from_secs(1));
        let mut last_check = Instant::now();
        // Sessions whose lease has expired, with the time of that. The datanodes may have commits of them.
        let mut recovering: BTreeMap<u64, Instant> = BTreeMap::new();
        let mut is_asking = false;
        loop {
            let is_fast = is_asking || recovering.values().any(|since| since.elapsed() < FAST_RECOVERY);
            is_asking = false;
            let _ = timeout(if is_fast { RECOVERY_INTERVAL } else { interval }, self.end_awaited.notified())
                .await;
            if !self.leads() {
                recovering.clear();
                continue;
            }
            let lapsed = self.lapsed();
            datanodes
                .retain_recoveries(|session| recovering.contains_key(&session) || lapsed.contains(&session));
            let answers = group.refusal().is_none() && group.ensure_readable().await.is_ok();
            let now = Instant::now();
            let since = now.saturating_duration_since(std::mem::replace(&mut last_check, now));
            if !received_renewals(answers, since, interval) {
                self.renew_all(now);
                self.cancel_expiry(&recovering.into_keys().collect::<Vec<_>>());
                recovering = BTreeMap::new();
                continue;
            }
            let mut existing = Vec::new();
            let mut body = |view: &dyn View| {
                existing = records::sessions(view)?;
                Ok(())
            };
            if let Err(error) = store.read(&mut body) {
                return alarm.raise(error.to_string());
            }
            existing.sort_unstable();
            for session in self.silent(now) {
                match revocation::may_outlast_lease(&*store, session) {
                    Ok(may_outlast) => self.review(session, may_outlast, now),
                    Err(error) => return alarm.raise(error.to_string()),
                }
                datanodes.keep_all_uncommitted(session);
            }

            // Before the expiries: a need that cannot be met otherwise ends its session.
            let mut for_records = Vec::new();
            let mut revocable = self.lapsed();
            revocable.retain(|&session| self.is_revocable(session) && !recovering.contains_key(&session));
            let revoke = |session| revocation::advance(&self, &*store, &proposer, &datanodes, session);
            for progress in futures::future::join_all(revocable.into_iter().map(revoke)).await {
                match progress {
                    Ok(Progress::Done) => {}
                    Ok(Progress::Asking) => is_asking = true,
                    Ok(Progress::Waiting(wait)) => for_records.push(wait),
                    Err(error) => return alarm.raise(error.to_string()),
                }
            }

            for session in self.overdue(&existing, now) {
                recovering.entry(session).or_insert_with(|| {
                    match self.successor_of(session) {
                        0 => tracing::info!(session, "session lease expired"),
                        successor => tracing::info!(session, successor, "session passes to a successor"),
                    }
                    now
                });
            }
            recovering.retain(|session, _| existing.binary_search(session).is_ok());
            for session in recovering.keys().copied().collect::<Vec<_>>() {
                let commits = match datanodes.commits_of(session, self.is_forced(session)) {
                    Ok(Recovery::Done(commits)) => commits,
                    Ok(Recovery::Asking) => continue,
                    Ok(Recovery::Waiting(wait)) => {
                        for_records.push(wait);
                        continue;
                    }
                    Err(error) => return alarm.raise(error.to_string()),
                };
                if !commits.is_empty() {
                    tracing::info!(session, commits = commits.len(), "commits of a dead client recovered");
                }
                recovering.remove(&session);
                let successor = self.successor_of(session);
                let command = own(mutation::Op::ExpireSession(ExpireSession { session, commits, successor }));
                if let Err(error) = proposer.propose(command).await {
                    tracing::debug!(session, %error, "expiring the session failed; retrying");
                    match error.code {
                        ErrorCode::Unavailable => self.keep_expiring(session),
                        _ => self.cancel_expiry(&[session]),
                    }
                    self.cancel_expiry(&std::mem::take(&mut recovering).into_keys().collect::<Vec<_>>());
                    // These clients may go on now, so their records are not final.
                    break;
                }
            }
            self.update_waits(&existing, datanodes.connected(), for_records, now);
        }
    }
}

/// Whether the leader has received all renewals since its last check of the leases, `since` ago, with checks
/// due at the interval `interval`: it answered requests, and its process was not stopped.
pub(super) fn received_renewals(answers: bool, since: Duration, interval: Duration) -> bool {
    answers && since < interval * MAX_LATE_CHECKS
}
