//! Files that clients have open by the query `OpenFile`, which the log does not record.
//!
//! The leader keeps them in memory. A client reports all of them in its first batch to a leader, so a new one
//! knows them once it has heard every session. A file that loses its last name stays in the namespace, open for
//! the leader; [`OpenFiles::delete_unlinked`] closes it when no session has it open any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::removed_files::Shortage;
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{records, removed_files};
use cairn_proto::control::OpenFilesReport;
use cairn_proto::fs::{CloseInodes, OpenInode, mutation};
use cairn_proto::limits::{MAX_CLOSED_INODES, MAX_OPEN_FILES};
use cairn_proto::{Error, ErrorCode};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::fatal::FatalSignal;
use crate::leader::inode_leases::InodeLeases;
use crate::leader::lapses::Need;
use crate::leader::sessions::Sessions;
use crate::propose::{Proposer, own};

/// Maximum time between two checks for files without names.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after an unlink, so that one command deletes many files.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Time after which a file without names counts towards its quota again. Clients report a close a few seconds late.
const CHARGE_DELAY: Duration = Duration::from_secs(5);
/// Time for which requests for its room wait for the close of a file without names: a mount learns of a last close only after the
/// call has returned. They wait once in [`CLOSE_WAIT_INTERVAL`] for each file.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
const CLOSE_WAIT_INTERVAL: Duration = Duration::from_secs(60);

/// The open files of all sessions. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct OpenFiles(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<Table>,
    unlinked: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// Number of times that this namenode has begun to lead.
    era: u64,
    leads: bool,
    /// Sessions that this leader has heard, each with its open files.
    sessions: BTreeMap<u64, BTreeSet<u64>>,
    /// Files that are being deleted, and cannot be opened any more.
    deleting: BTreeSet<u64>,
    /// Since when the room of each file without names is needed.
    needed_since: BTreeMap<u64, Instant>,
}

impl Table {
    /// Forgets the sessions that have ended. `existing` is sorted; those from `next_session` on were opened after
    /// it was read.
    fn forget_ended(&mut self, existing: &[u64], next_session: u64) {
        self.sessions
            .retain(|session, _| *session >= next_session || existing.binary_search(session).is_ok());
    }

    /// Returns those of the files without names that no session has open, and keeps them from being opened;
    /// none until every existing session was heard.
    fn begin_to_delete(&mut self, existing: &[u64], mut unlinked: Vec<u64>) -> Vec<u64> {
        if !self.leads || !existing.iter().all(|session| self.sessions.contains_key(session)) {
            return Vec::new();
        }
        unlinked.retain(|inode| !self.is_open(*inode));
        self.deleting.extend(&unlinked);
        unlinked
    }

    /// Whether a request that needs the room of a file without names is to wait for its close.
    fn awaits_close(&mut self, inode: u64, now: Instant) -> bool {
        self.needed_since.retain(|_, since| now < *since + CLOSE_WAIT_INTERVAL);
        now < *self.needed_since.entry(inode).or_insert(now) + CLOSE_WAIT
    }

    fn is_open(&self, inode: u64) -> bool {
        self.sessions.values().any(|open| open.contains(&inode))
    }
}

impl OpenFiles {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock()
    }

    /// Starts to lead, without knowing any session.
    pub fn lead(&self) {
        let era = self.lock().era + 1;
        *self.lock() = Table { era, leads: true, ..Table::default() };
    }

    /// Stops leading.
    pub fn follow(&self) {
        let era = self.lock().era;
        *self.lock() = Table { era, ..Table::default() };
    }

    /// Returns the number of times that this namenode has begun to lead. A client reports its files once on each
    /// stream, so a stream must not outlast the era in which it was opened.
    pub fn era(&self) -> u64 {
        self.lock().era
    }

    /// Returns the number of files that a session has open, as far as it was heard.
    pub fn count(&self, session: u64) -> u64 {
        self.lock().sessions.get(&session).map_or(0, |open| open.len() as u64)
    }

    /// Records a batch of a session that exists. Without a report, its open files are as they were.
    pub fn record(&self, session: u64, report: Option<&OpenFilesReport>) {
        let mut table = self.lock();
        let open = table.sessions.entry(session).or_default();
        let Some(report) = report else { return };
        if report.complete {
            open.clear();
        }
        report.closed.iter().for_each(|inode| _ = open.remove(inode));
        open.extend(report.open.iter().take(MAX_OPEN_FILES.saturating_sub(open.len())));
        if report.complete || !report.closed.is_empty() {
            self.0.unlinked.notify_one();
        }
    }

    /// Opens a file for a session that was heard, before the file is looked up.
    pub fn open(&self, session: u64, inode: u64) -> Result<(), Error> {
        let mut table = self.lock();
        if table.deleting.contains(&inode) {
            return Err(ErrorCode::Stale.because(format!("inode {inode}")));
        }
        let open = table.sessions.entry(session).or_default();
        if open.len() >= MAX_OPEN_FILES {
            let detail = format!("session {session} has {} open files, the limit", open.len());
            // The client has further ones recorded in the log.
            return Err(ErrorCode::NotSupported.because(detail));
        }
        open.insert(inode);
        Ok(())
    }

    /// Closes a file that turned out not to exist, or that a silent session has to give up.
    pub fn close(&self, session: u64, inode: u64) {
        if let Some(open) = self.lock().sessions.get_mut(&session) {
            open.remove(&inode);
        }
    }

    /// Reports that a file may have lost its last name.
    pub fn unlinked(&self) {
        self.0.unlinked.notify_one();
    }

    /// Takes the files without names from revocable sessions, for a writer that finds the disks full. Returns whether any
    /// file without names is about to be deleted.
    pub fn free_disks(&self, view: &dyn View, sessions: &Sessions) -> Result<bool, StoreError> {
        self.free(view, sessions, &cairn_metadata::unlinked(view, 0, MAX_CLOSED_INODES)?)
    }

    /// As [`OpenFiles::free_disks`], below a quota that lacks room. A file that may just be closed counts, too.
    pub fn free_quota(
        &self,
        view: &dyn View,
        sessions: &Sessions,
        shortage: Shortage,
    ) -> Result<bool, StoreError> {
        let charged = removed_files::charged_to(view, shortage)?;
        let closing =
            charged.iter().filter(|&&inode| self.lock().awaits_close(inode, Instant::now())).count();
        Ok(self.free(view, sessions, &charged)? || closing > 0)
    }

    /// Closes those of these files without names that only revocable sessions have open. Returns whether any is, or will be,
    /// open for nobody.
    fn free(&self, view: &dyn View, sessions: &Sessions, unlinked: &[u64]) -> Result<bool, StoreError> {
        let mut is_freeing = false;
        for &inode in unlinked {
            let mut holders = removed_files::recorded_openers(view, inode)?;
            for (&session, open) in &self.lock().sessions {
                // The table forgets an ended session only when its files are deleted.
                if open.contains(&inode) && records::session(view, session)?.is_some() {
                    holders.push(session);
                }
            }

            let is_free = holders.iter().all(|&session| sessions.is_revocable(session))
                && holders.iter().all(|&session| sessions.revoke(session, Need::RemovedFile(inode)));
            if is_free {
                holders.into_iter().for_each(|session| self.close(session, inode));
            }
            is_freeing |= is_free;
        }
        Ok(is_freeing)
    }

    /// Deletes files without names that are not open, while this namenode leads; runs until it is dropped.
    pub async fn delete_unlinked(
        self,
        leases: InodeLeases,
        sessions: Sessions,
        store: Arc<dyn Store>,
        proposer: Proposer,
        alarm: FatalSignal,
    ) {
        // The files up to this one were checked since the last full pass: some of them may stay open for long.
        let mut checked = 0;
        let mut uncharged_since: BTreeMap<u64, Instant> = BTreeMap::new();
        loop {
            if checked == 0 && timeout(CHECK_INTERVAL, self.0.unlinked.notified()).await.is_ok() {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            let (mut page, mut unlinked, mut uncharged, mut existing) =
                (Vec::new(), Vec::new(), Vec::new(), Vec::new());
            let mut next_session = 0;
            let read = store.read(&mut |view| {
                page = cairn_metadata::unlinked(view, checked, MAX_CLOSED_INODES)?;
                unlinked = removed_files::without_recorded_opens(view, &page)?;
                uncharged = removed_files::uncharged(view, &page)?;
                existing = records::sessions(view)?;
                next_session = records::meta(view)?.map_or(0, |meta| meta.next_session);
                Ok(())
            });
            if let Err(error) = read {
                return alarm.raise(error.to_string());
            }
            existing.sort_unstable();
            leases.forget_ended(&existing, next_session);
            checked = page.last().copied().filter(|_| page.len() == MAX_CLOSED_INODES).unwrap_or(0);
            // A silent mount keeps the files that it is known to have open. It must not keep all others, too.
            let lapsed = sessions.lapsed();
            // Before the open files: a client reports what it has open when it acknowledges the end of a lease.
            leases.retain_unleased(&mut unlinked, &lapsed);
            let inodes = {
                let mut table = self.lock();
                table.forget_ended(&existing, next_session);
                existing.retain(|session| lapsed.binary_search(session).is_err());
                table.begin_to_delete(&existing, unlinked)
            };
            let (now, leads) = (Instant::now(), self.lock().leads);
            uncharged.retain(|inode| {
                leads
                    && inodes.binary_search(inode).is_err()
                    && *uncharged_since.entry(*inode).or_insert(now) + CHARGE_DELAY <= now
            });
            uncharged_since.retain(|_, since| now < *since + 2 * CHARGE_DELAY);
            // After an error, the next pass finds the file again.
            let charge = |inode| proposer.propose(own(mutation::Op::Open(OpenInode { inode })));
            futures::future::join_all(uncharged.into_iter().map(charge)).await;
            if inodes.is_empty() {
                continue;
            }
            let op = mutation::Op::Close(CloseInodes { inodes: inodes.clone() });
            match proposer.propose(own(op)).await {
                Ok(_) => {
                    let mut table = self.lock();
                    inodes.iter().for_each(|inode| _ = table.deleting.remove(inode));
                }
                // The command may still be applied, so that these files stay closed to everybody.
                Err(error) => tracing::debug!(%error, "cannot delete files without names; retrying"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(complete: bool, open: &[u64], closed: &[u64]) -> OpenFilesReport {
        OpenFilesReport { complete, open: open.to_vec(), closed: closed.to_vec() }
    }

    #[test]
    fn a_file_without_names_is_deleted_when_no_session_has_it_open() {
        let files = OpenFiles::default();
        let to_delete =
            |existing: &[u64], unlinked: &[u64]| files.lock().begin_to_delete(existing, unlinked.to_vec());
        assert!(to_delete(&[], &[7]).is_empty(), "this namenode does not lead");
        files.lead();
        files.record(1, Some(&report(true, &[7], &[])));
        assert!(to_delete(&[1, 2], &[7, 8]).is_empty(), "session 2 may have them open");
        files.record(2, None);
        assert_eq!(to_delete(&[1, 2], &[7, 8]), [8]);
        assert_eq!(files.open(2, 8).unwrap_err().code, ErrorCode::Stale);
        files.record(1, Some(&report(false, &[], &[7])));
        files.open(2, 7).unwrap();
        assert!(to_delete(&[1, 2], &[7]).is_empty());
        files.lock().forget_ended(&[1], 2);
        assert!(to_delete(&[1], &[7]).is_empty(), "session 2 may have been opened after the list was read");
        files.lock().forget_ended(&[1], 3);
        assert_eq!(to_delete(&[1], &[7]), [7], "the newest session has ended");
    }

    #[test]
    fn requests_for_room_wait_once_for_the_close_of_each_file() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert!(table.awaits_close(7, now) && table.awaits_close(7, now + CLOSE_WAIT / 2));
        assert!(!table.awaits_close(7, now + CLOSE_WAIT) && table.awaits_close(8, now + CLOSE_WAIT));
        assert!(table.awaits_close(7, now + CLOSE_WAIT_INTERVAL));
    }

    #[test]
    fn a_new_leader_waits_for_all_sessions() {
        let files = OpenFiles::default();
        files.lead();
        let era = files.era();
        files.record(1, Some(&report(true, &[], &[])));
        files.follow();
        files.lead();
        assert_ne!(files.era(), era);
        assert!(files.lock().begin_to_delete(&[1], vec![7]).is_empty());
    }

    #[test]
    fn a_session_that_opens_too_much_is_refused() {
        let files = OpenFiles::default();
        files.lead();
        let many: Vec<u64> = (1..=MAX_OPEN_FILES as u64 + 5).collect();
        files.record(1, Some(&report(true, &many, &[])));
        assert_eq!(files.lock().sessions[&1].len(), MAX_OPEN_FILES);
        assert_eq!(files.open(1, 1 << 40).unwrap_err().code, ErrorCode::NotSupported);
        files.close(1, 5);
        files.open(1, 1 << 40).unwrap();
    }
}
