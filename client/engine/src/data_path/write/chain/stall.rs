//! Detects a chain that makes no progress, or whose first datanode is gone.

use std::time::Duration;

use cairn_host::net::{congestion_silence, max_transfer_time};
use cairn_proto::ErrorCode;
use cairn_proto::limits::MAX_PAYLOAD;
use tokio::time::Instant;

use super::{BlamedError, Chain, SYNC_TIMEOUT_FACTOR, State};
use crate::data_path::write::WriteConfig;
use crate::data_path::write::grant::ChainGrant;

/// Number of checks of a chain within the time for which an append may make no progress.
const CHECKS_PER_TIMEOUT: u32 = 16;
/// Number of consecutive checks without a message after which a datanode counts as
/// gone. Less than all: a silent datanode needs no time to report another one.
pub(super) const MAX_SILENT_CHECKS: u32 = 10;
/// Number of heartbeats that may be missed, if that takes longer.
const MAX_MISSED_HEARTBEATS: u32 = 4;

impl State {
    /// Returns whether a sync is outstanding. A sync sent along with its bytes has no waiter until those are
    /// acknowledged, and a datanode that receives both together acknowledges them only after the sync.
    fn is_sync_pending(&self) -> bool {
        self.sync_sent > self.synced || !self.sync_waiters.is_empty()
    }

    /// Returns whether the datanodes owe an answer.
    fn is_owed(&self) -> bool {
        self.is_sync_pending()
            || !self.unacked.is_empty()
            || self.grant.as_ref().is_some_and(ChainGrant::is_awaited)
    }

    /// Returns the time allowed without progress, if requests are outstanding; `append`: that time for
    /// appends.
    pub(super) fn progress_timeout(&self, append: Duration) -> Option<Duration> {
        // A datanode answers for its disk, and reports a faulty datanode downstream.
        let limit = append * SYNC_TIMEOUT_FACTOR;

        // Only whole frames are acknowledged.
        let in_flight = self.sent - self.acked;
        self.is_owed().then_some(limit + max_transfer_time(in_flight.min(MAX_PAYLOAD as u64)))
    }

    /// Starts the stall timer before a request is sent. Requests already outstanding get no extra time.
    pub(super) fn start_stall_timer(&mut self) {
        if !self.is_owed() {
            self.progress = Some(Instant::now());
            self.silent = 0;
        }
    }

    /// Counts a check after `interval` with requests outstanding. Returns whether the first datanode is gone.
    pub(super) fn is_silent(&mut self, interval: Duration) -> bool {
        self.silent = self.silent.saturating_add(1);
        let max_silence = (interval * MAX_SILENT_CHECKS).max(self.heartbeat * MAX_MISSED_HEARTBEATS);
        interval * self.silent > max_silence
    }
}

impl Chain {
    /// Returns the error when the chain stalls or its first datanode is gone.
    pub(super) async fn watch(&self, write_config: &WriteConfig, round_trip: Duration) -> BlamedError {
        let append_timeout = write_config.chain_stall_timeout(self.replicas.len());
        let head = self.head();
        let interval = check_interval(write_config.stall_timeout, round_trip);
        loop {
            tokio::time::sleep(interval).await;
            let mut state = self.state();
            let Some(progress_timeout) = state.progress_timeout(append_timeout) else { continue };
            if state.is_silent(interval) {
                let silence_ms = (interval * state.silent).as_millis();
                let detail =
                    format!("chunk {}: datanode {head} has been silent for {silence_ms} ms", self.chunk);
                return (ErrorCode::Timeout.because(detail), head);
            }
            if state.progress.is_some_and(|at| at.elapsed() > progress_timeout) {
                let owed = state.sent - state.acked;
                let detail = format!("chunk {}: {owed} bytes are not acknowledged", self.chunk);
                return (ErrorCode::Timeout.because(detail), 0);
            }
        }
    }
}

/// Returns the interval between the checks of a chain. A datanode sends no heartbeats for a request that still waits in
/// the queue of a full link.
pub(super) fn check_interval(stall_timeout: Duration, round_trip: Duration) -> Duration {
    stall_timeout / CHECKS_PER_TIMEOUT + congestion_silence(round_trip) / MAX_SILENT_CHECKS
}
