//! Reports a crash to the programs that neither a descriptor nor a [bar](super::bars) reaches. The next program of a script
//! gives a file or a tree its final name without a sync, so the first rename or link of one that may be incomplete fails. And
//! programs of another PID namespace are known only by their user, whose next call fails.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant, SystemTime};

use cairn_proto::fs::{Attr, FileKind, NodeRef};
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use super::entries::IncompleteEntry;
use super::ledger::{Key, Ledger};
use crate::credentials::{Caller, ROOT};
use crate::mount_state::MountState;

/// A closed file that was last changed longer ago than this, when the successor started, had its commit.
const RECENT: Duration = Duration::from_secs(30);
/// Time for which changes are checked: a rename takes a lookup.
const GUARD_TIME: Duration = Duration::from_secs(600);

/// What is refused once for a file. Each counts by itself: programs that are refused a link try a rename.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Use {
    Rename,
    Link,
}

/// What a successor knows of such users and files.
pub(crate) struct Incomplete {
    /// The users in other PID namespaces that have not heard of it yet.
    users: Mutex<BTreeSet<u32>>,
    /// The files that may have lost writes.
    damaged: BTreeSet<u64>,
    /// The times of change that others have, if changes of names may be lost.
    closed: Option<RangeInclusive<i64>>,
    refused: Mutex<BTreeSet<(u64, Use)>>,
    since: Instant,
}

impl Incomplete {
    /// Returns the guards of the recent crashes, and leaves only those in the ledger.
    pub(super) fn keep(ledger: &Ledger, entries: Vec<(Key, IncompleteEntry)>) -> Vec<Incomplete> {
        let guard = |(key, entry): (Key, IncompleteEntry)| {
            let started = SystemTime::UNIX_EPOCH + Duration::from_nanos(entry.started_ns);
            let users = entry.has_lost_names.then(|| entry.users.iter().copied().collect());
            let guard = Incomplete::after(started, entry.files.iter().copied().collect(), users)
                .filter(|_| started.elapsed().unwrap_or_default() < GUARD_TIME);
            match guard {
                Some(_) => ledger.put(key, &entry),
                None => ledger.remove(key),
            }
            guard
        };
        entries.into_iter().filter_map(guard).collect()
    }

    /// Returns the guard for a crash before `started`. `lost_names`: the users, if changes of names may be lost.
    /// `None`: nothing was lost.
    fn after(
        started: SystemTime,
        damaged: BTreeSet<u64>,
        lost_names: Option<BTreeSet<u32>>,
    ) -> Option<Incomplete> {
        let has_lost_names = lost_names.is_some();
        let end = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let closed =
            has_lost_names.then(|| end.saturating_sub(RECENT).as_nanos() as i64..=end.as_nanos() as i64);
        (has_lost_names || !damaged.is_empty()).then(|| Incomplete {
            users: Mutex::new(lost_names.unwrap_or_default()),
            damaged,
            closed,
            refused: Mutex::default(),
            since: Instant::now(),
        })
    }

    fn refuses(&self, file: &Attr, what: Use) -> bool {
        let was_closed_lately = self.closed.as_ref().is_some_and(|times| times.contains(&file.ctime_ns));
        let may_be_incomplete = match file.kind() {
            FileKind::File => was_closed_lately || self.damaged.contains(&file.inode),
            // Its own time says nothing of what is further down.
            FileKind::Directory => self.closed.as_ref().is_some_and(|times| file.ctime_ns <= *times.end()),
            _ => false,
        };
        may_be_incomplete && self.refused.lock().insert((file.inode, what))
    }
}

impl MountState {
    fn guards(&self) -> impl Iterator<Item = &Incomplete> {
        self.incomplete.get().into_iter().flatten().filter(|guard| guard.since.elapsed() < GUARD_TIME)
    }

    /// Returns true once for a user in another PID namespace whose changes may be lost.
    pub(crate) fn take_loss_of(&self, caller: Caller) -> bool {
        caller.pid == 0 && self.guards().filter(|guard| guard.users.lock().remove(&caller.uid)).count() > 0
    }

    /// Fails for a file that a crash has barred, and after that, the first time for one that may be incomplete.
    pub(crate) async fn check_complete(&self, caller: Caller, file: &NodeRef, what: Use) -> Result<()> {
        if self.guards().next().is_none() && self.bars.is_empty() {
            return Ok(());
        }
        let attr = self.cluster.stat(&ROOT, file.clone(), false).await?;
        self.check_not_barred(caller, attr.inode).await?;
        // All guards are asked, so that several crashes cause one refusal.
        match self.guards().filter(|guard| guard.refuses(&attr, what)).count() > 0 {
            true => Err(ErrorCode::Io.because(
                "some of its content may be lost with an earlier process of the mount; write it again",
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
        let guard = Incomplete::after(started, [1].into(), Some([].into())).unwrap();
        let directory = Attr { kind: FileKind::Directory.into(), ..file(5, 900) };
        assert!(!guard.refuses(&Attr { ctime_ns: i64::MAX, ..directory }, Use::Rename));
        let files =
            [file(1, 5), file(2, 999), file(3, 900), file(4, 1001), directory, file(1, 5), file(2, 999)];
        assert_eq!(
            files.map(|file| guard.refuses(&file, Use::Rename)),
            [true, true, false, false, true, false, false]
        );
        assert_eq!([true, false].map(|_| guard.refuses(&file(2, 999), Use::Link)), [true, false]);
        assert!(!Incomplete::after(started, [1].into(), None).unwrap().refuses(&file(2, 999), Use::Rename));
        assert!(Incomplete::after(started, [].into(), None).is_none());
    }
}
