//! Keeps the replay log in step with a file's overlay.

use std::time::Duration;

use cairn_proto::Result;
use cairn_proto::limits::MAX_PAYLOAD;
use tokio::time::Instant;

use super::inode::State;
use crate::data_path::write::LaneKey;
use crate::open_files::client::Client;
use crate::write_back::records::Write;
use crate::write_back::{Request, StagedWrite};

/// Delay between two attempts of a write that waits for room in the log: it grows from the first value to the last.
const ROOM_DELAY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));

/// The copy of a write's bytes in the replay log, if the client has one.
#[derive(Default)]
pub(super) struct Logged {
    bytes: Option<StagedWrite>,
    /// The request that this change completes.
    request: Option<u64>,
}

impl Logged {
    /// For a change without bytes that completes the calling task's request.
    pub(super) fn of_request() -> Logged {
        Logged { bytes: None, request: Request::current() }
    }
}

impl Client {
    /// Returns the maximum number of bytes that are buffered in one step.
    pub(super) fn max_piece(&self) -> usize {
        self.channel.log().map_or(MAX_PAYLOAD, |log| log.max_write().min(MAX_PAYLOAD))
    }

    /// Copies a piece into the replay log, and waits for commits if that is full.
    pub(super) async fn stage(&self, piece: &[u8], request: Option<u64>) -> Result<Logged> {
        let Some(log) = self.channel.log() else { return Ok(Logged::default()) };
        let (mut since, mut delay) = (None, ROOM_DELAY.0);
        loop {
            let bytes = log.stage(piece);
            if bytes.as_ref().is_none_or(|bytes| bytes.needs_commits) {
                self.open_files.commit_all_soon();
            }
            if bytes.is_some() {
                return Ok(Logged { bytes, request });
            }
            if since.get_or_insert_with(Instant::now).elapsed() >= self.config.operation_timeout {
                self.check_late_write("earlier writes are not committed")?;
            }
            tokio::time::sleep(delay).await;
            delay = ROOM_DELAY.1.min(delay + delay / 4);
        }
    }
}

impl State {
    /// Logs the write or the truncation that the overlay gets next, with the file's present modification time.
    pub(super) fn log_change(&mut self, offset: u64, truncates: bool, Logged { bytes, request }: Logged) {
        let (Some(log), Some(mtime_ns)) = (self.write_back.log.get(), self.last_write.mtime_ns()) else {
            return;
        };
        let (attr, is_delegated) = (self.entry.attr(), self.entry.is_local());
        let LaneKey { protection, tiering } = LaneKey::of(&attr);
        let write = Write {
            inode: attr.inode,
            offset,
            mtime_ns,
            time_ns: self.last_write.time_ns,
            protection,
            tiering,
            is_delegated,
            truncates,
            user: is_delegated.then_some(self.last_write.user),
        };
        self.overlay.stamp = log.write(write, bytes, request);
    }

    /// Releases the writes that the overlay no longer has. Their loss, if any, has to be recorded first.
    pub(super) fn trim_log(&self) {
        if let Some(log) = self.write_back.log.get() {
            log.release_writes(self.entry.attr().inode, self.overlay.oldest_stamp());
        }
    }
}
