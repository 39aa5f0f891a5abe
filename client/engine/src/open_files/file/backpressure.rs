//! Nothing that a mount has acknowledged stays unstored for long: while the link or the cluster is slow or silent, new writes wait.
//!
//! Other clients acknowledge nothing before a flush, and are limited only by memory.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result};
use tokio::time::{Instant, timeout};

use super::Inode;
use crate::delegation::BufferedFile;
use crate::open_files::client::Client;

/// Interval at which a waiting call checks what no append signals: a commit, a renewal, full disks.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Inode {
    /// Waits while the client is behind with earlier writes, or may have lost its session.
    pub(super) async fn wait_for_write_back(self: &Arc<Inode>) -> Result<()> {
        let client = &self.client;
        let is_overdue = || self.dirty_for() > client.config.commit_after;
        client.wait_while(|| client.exceeds_window() || is_overdue() || client.channel.fenced()).await
    }
}

impl Client {
    /// Whether programs rely on writes that are only buffered, as those on a mount do.
    pub(crate) fn acknowledges_buffered(&self) -> bool {
        self.channel.write_back().losses.are_kept()
    }

    /// Waits until all bytes so far can be stored within a second.
    pub(super) async fn wait_for_window(&self) -> Result<()> {
        self.wait_while(|| self.exceeds_window()).await
    }

    fn exceeds_window(&self) -> bool {
        self.dirty_limit().taken().0 > self.window.lock().bytes(Instant::now())
    }

    async fn wait_while(&self, is_behind: impl Fn() -> bool) -> Result<()> {
        // On full disks, a write has to get `ENOSPC`, or the space that it has claimed.
        let must_wait = || self.acknowledges_buffered() && is_behind() && self.lanes.full().is_none();
        let mut deadline = None;
        loop {
            let delivered = self.delivered.notified();
            if !must_wait() {
                return Ok(());
            }
            if self.patience().is_over(*deadline.get_or_insert(self.patience().deadline())) {
                return Err(
                    ErrorCode::Timeout.because("earlier writes are not stored yet; see `cairn status`")
                );
            }
            self.open_files.dirty().into_iter().for_each(|file| file.push());
            let _ = Box::pin(timeout(CHECK_INTERVAL, delivered)).await;
        }
    }
}
