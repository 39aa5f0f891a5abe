//! Files that may lack writes which a crash has lost. A program that has closed one without an error would go on to rename it
//! over a good file, and need not sync before. So the first rename of such a file fails.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant, SystemTime};

use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use crate::credentials::ROOT;
use crate::kernel_cache::dentries::Name;
use crate::mount_state::{MountState, child};

/// A closed file that was last changed longer ago than this, when the successor started, had its commit.
const RECENT: Duration = Duration::from_secs(30);
/// Time for which renames are checked, at the price of a lookup.
const GUARD_TIME: Duration = Duration::from_secs(600);

/// What a successor knows of such files.
pub(crate) struct Incomplete {
    /// Those that were open.
    open: BTreeSet<u64>,
    /// The times of change that closed ones have, if any may be lost.
    closed: Option<RangeInclusive<i64>>,
    refused: Mutex<BTreeSet<u64>>,
    since: Instant,
}

impl Incomplete {
    /// Returns the guard for a crash before `started`. `None`: nothing was lost.
    pub(crate) fn after(
        started: SystemTime,
        open: BTreeSet<u64>,
        has_lost_names: bool,
    ) -> Option<Incomplete> {
        let end = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let closed =
            has_lost_names.then(|| end.saturating_sub(RECENT).as_nanos() as i64..=end.as_nanos() as i64);
        (has_lost_names || !open.is_empty()).then(|| Incomplete {
            open,
            closed,
            refused: Mutex::default(),
            since: Instant::now(),
        })
    }

    fn refuses(&self, file: &Attr) -> bool {
        let was_closed_lately = self.closed.as_ref().is_some_and(|times| times.contains(&file.ctime_ns));
        file.kind() == FileKind::File
            && (was_closed_lately || self.open.contains(&file.inode))
            && self.refused.lock().insert(file.inode)
    }
}

impl MountState {
    /// Fails the first time for the name of a file that may be incomplete.
    pub(crate) async fn check_complete(&self, name: Name<'_>) -> Result<()> {
        let Some(incomplete) = self.incomplete.get().filter(|it| it.since.elapsed() < GUARD_TIME) else {
            return Ok(());
        };
        match incomplete.refuses(&self.cluster.stat(&ROOT, child(name)?, false).await?) {
            true => Err(ErrorCode::Io.because(
                "writes to the file may be lost with an earlier process of the mount; write it again",
            )),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_open_or_changed_just_before_is_refused_once() {
        let started = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        let file = |inode, seconds: i64| Attr {
            inode,
            kind: FileKind::File.into(),
            ctime_ns: seconds * 1_000_000_000,
            ..Attr::default()
        };
        let guard = Incomplete::after(started, [1].into(), true).unwrap();
        let directory = Attr { kind: FileKind::Directory.into(), ..file(5, 999) };
        let files =
            [file(1, 5), file(2, 999), file(3, 900), file(4, 1001), directory, file(1, 5), file(2, 999)];
        assert_eq!(files.map(|file| guard.refuses(&file)), [true, true, false, false, false, false, false]);
        assert!(!Incomplete::after(started, [1].into(), false).unwrap().refuses(&file(2, 999)));
        assert!(Incomplete::after(started, [].into(), false).is_none());
    }
}
