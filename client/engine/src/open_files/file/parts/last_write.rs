//! Who has last changed the content of a file, and when: its commit is made in that name.

use std::time::Duration;

use cairn_proto::fs;
use tokio::time::Instant;

pub(crate) struct LastWrite {
    /// Before the first write, those of the first open.
    pub(crate) cred: fs::Cred,
    /// Who is blocked if a truncation or a close with this write is lost.
    pub(crate) user: u32,
    pub(crate) descriptor: Option<u64>,
    pub(crate) time_ns: i64,
    uncommitted: Option<Uncommitted>,
}

#[derive(Clone, Copy)]
struct Uncommitted {
    since: Instant,
    mtime_ns: i64,
}

/// The times in a commit.
#[derive(Debug, Default)]
pub(crate) struct WriteTimes {
    pub(crate) mtime_ns: Option<i64>,
    /// That of the last write.
    pub(crate) time_ns: i64,
}

impl LastWrite {
    pub(crate) fn new(cred: fs::Cred) -> LastWrite {
        LastWrite { user: cred.uid, cred, descriptor: None, time_ns: 0, uncommitted: None }
    }

    /// Records a change. Returns whether it is the only uncommitted one.
    pub(crate) fn record(&mut self, cred: &fs::Cred, descriptor: u64, time_ns: i64) -> bool {
        if self.cred != *cred {
            self.cred = cred.clone();
        }
        self.descriptor = Some(descriptor);
        self.time_ns = time_ns;
        let since = self.uncommitted.map_or_else(Instant::now, |earlier| earlier.since);
        self.uncommitted.replace(Uncommitted { since, mtime_ns: time_ns }).is_none()
    }

    pub(crate) fn is_by(&self, descriptor: u64) -> bool {
        self.descriptor == Some(descriptor)
    }

    /// Returns the modification time that the commit sets, while writes are uncommitted.
    pub(crate) fn mtime_ns(&self) -> Option<i64> {
        self.uncommitted.map(|writes| writes.mtime_ns)
    }

    pub(crate) fn set_mtime(&mut self, mtime_ns: i64) {
        self.uncommitted = self.uncommitted.map(|writes| Uncommitted { mtime_ns, ..writes });
    }

    pub(crate) fn times(&self) -> WriteTimes {
        WriteTimes { mtime_ns: self.mtime_ns(), time_ns: self.time_ns }
    }

    pub(crate) fn dirty_for(&self) -> Duration {
        self.uncommitted.map_or(Duration::ZERO, |writes| writes.since.elapsed())
    }

    /// Restarts the age of the writes that a commit has left. `is_clean`: there are none.
    pub(crate) fn note_commit(&mut self, is_clean: bool) {
        let left = self.uncommitted.filter(|_| !is_clean);
        self.uncommitted = left.map(|writes| Uncommitted { since: Instant::now(), ..writes });
    }
}
