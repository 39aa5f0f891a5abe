//! The files that this client keeps open by the query `OpenFile`, for its reports to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_proto::Result;
use cairn_proto::control::OpenFilesReport;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Delay after which a complete report corrects what an open without an answer may have left at the leader.
const CORRECTION_DELAY: Duration = Duration::from_secs(1);

/// Counts the users of each open file, and reports to the leader which files are open.
#[derive(Debug, Default)]
pub(super) struct OpenFilesReporter(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    users: BTreeMap<u64, usize>,
    /// Closed, but not reported to the leader yet.
    closed: BTreeSet<u64>,
    /// Opened by a lease that has ended, and not reported to the leader yet.
    opened: BTreeSet<u64>,
    /// The session that has reported its open files on the present stream.
    reported: Option<u64>,
    /// Time for a complete report.
    correction: Option<Instant>,
}

/// A user of a file whose query is under way. If the caller is cancelled, dropping this removes the user.
pub(super) struct PendingOpen<'a> {
    reporter: &'a OpenFilesReporter,
    /// `None`: the query has ended.
    inode: Option<u64>,
}

impl PendingOpen<'_> {
    /// Keeps the user if the query has succeeded.
    pub(super) fn finish<T>(mut self, opened: &Result<T>) {
        if let (Some(inode), Err(error)) = (self.inode.take(), opened) {
            self.reporter.close(inode, !error.code.is_final());
        }
    }
}

impl Drop for PendingOpen<'_> {
    fn drop(&mut self) {
        if let Some(inode) = self.inode {
            self.reporter.close(inode, true);
        }
    }
}

impl OpenFilesReporter {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Adds a user of the file. To be called before the query, so that each report has all files that may be open.
    pub(super) fn open(&self, inode: u64) {
        let mut state = self.state();
        *state.users.entry(inode).or_default() += 1;
        state.closed.remove(&inode);
    }

    /// Guards the user that [`OpenFilesReporter::open`] has added, until its query ends.
    pub(super) fn pending(&self, inode: u64) -> PendingOpen<'_> {
        PendingOpen { reporter: self, inode: Some(inode) }
    }

    /// Removes a user of the file. `in_doubt`: the query that opened it had no answer, and may still be executed.
    pub(super) fn close(&self, inode: u64, in_doubt: bool) {
        let mut state = self.state();
        if let Some(users) = state.users.get_mut(&inode) {
            *users -= 1;
            if *users == 0 {
                state.users.remove(&inode);
                state.opened.remove(&inode);
                state.closed.insert(inode);
            }
        }
        if in_doubt {
            state.correction.get_or_insert_with(|| Instant::now() + CORRECTION_DELAY);
        }
    }

    /// Has those of the inodes reported that are open: the leader took them to be open while they were leased.
    pub(super) fn end_leases(&self, inodes: &[u64]) {
        let mut state = self.state();
        let open: Vec<u64> = inodes.iter().copied().filter(|inode| state.users.contains_key(inode)).collect();
        state.opened.extend(open);
    }

    /// Returns whether closed files are to be reported.
    pub(super) fn has_unreported(&self) -> bool {
        let state = self.state();
        !state.closed.is_empty() || state.correction.is_some_and(|at| at <= Instant::now())
    }

    /// Begins a new stream, on which nothing was reported.
    pub(super) fn begin_stream(&self) {
        self.state().reported = None;
    }

    /// Returns the report for the next batch of `session`.
    pub(super) fn report(&self, session: u64) -> Option<OpenFilesReport> {
        let mut state = self.state();
        let corrects = state.correction.take_if(|at| *at <= Instant::now()).is_some();
        if corrects || state.reported != Some(session) {
            state.reported = Some(session);
            (state.closed, state.opened) = (BTreeSet::new(), BTreeSet::new());
            let open = state.users.keys().copied().collect();
            return Some(OpenFilesReport { complete: true, open, closed: Vec::new() });
        }
        let closed: Vec<u64> = std::mem::take(&mut state.closed).into_iter().collect();
        let open: Vec<u64> = std::mem::take(&mut state.opened).into_iter().collect();
        let has_changes = !closed.is_empty() || !open.is_empty();
        has_changes.then_some(OpenFilesReport { complete: false, open, closed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_session_reports_all_files_once_on_a_stream_and_then_what_is_closed() {
        let files = OpenFilesReporter::default();
        let complete =
            |open: &[u64]| Some(OpenFilesReport { complete: true, open: open.to_vec(), closed: Vec::new() });
        let closed = |closed: &[u64]| {
            Some(OpenFilesReport { complete: false, open: Vec::new(), closed: closed.to_vec() })
        };
        files.open(7);
        files.open(7);
        files.open(8);
        assert_eq!(files.report(1), complete(&[7, 8]));
        assert_eq!(files.report(1), None);
        files.close(7, false);
        assert!(!files.has_unreported(), "it has another user");
        files.close(7, false);
        files.close(8, false);
        files.open(8);
        assert!(files.has_unreported());
        assert_eq!(files.report(1), closed(&[7]));
        assert_eq!(files.report(2), complete(&[8]), "a new session");
        files.begin_stream();
        assert_eq!(files.report(2), complete(&[8]));
        files.close(8, true);
        assert_eq!(files.report(2), closed(&[8]));
        tokio::time::advance(CORRECTION_DELAY).await;
        assert!(files.has_unreported());
        assert_eq!(files.report(2), complete(&[]), "the open may have been executed after the close");
        assert_eq!(files.report(2), None);
    }
}
