//! Returning delegations, so that other clients have access to the directories.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_proto::limits::MAX_DELEGATED_OPS;
use cairn_proto::{ErrorCode, Result, fs};
use tokio::time::Instant;

use super::op_queue::Ops;
use super::{Delegations, MAX_INODES, MAX_RECALLED, Namespace, State, commit_each};
use crate::connection::session::Session;

/// Time without use after which a directory's delegation is returned, in seconds.
const IDLE_SECONDS: u64 = 60;
/// Interval between checks for unused directories.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a failed commit is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl State {
    /// Returns whether the delegation of any of these inodes is being returned.
    pub(super) fn is_returning_any(&self, inodes: &[u64]) -> bool {
        inodes.iter().any(|&inode| {
            self.tree.is_returning(inode) || self.files.get(&inode).is_some_and(|file| file.is_returning)
        })
    }
}

impl Delegations {
    /// Waits while the delegation of any of these inodes is being returned.
    pub(crate) async fn wait_while_returning(&self, inodes: &[u64]) -> Result<()> {
        let returning = |state: &State| state.is_returning_any(inodes);
        self.wait_while(&self.returned, "a delegation is not returned yet", returning).await
    }

    /// Remembers and lists the recalled directories not known here: their delegation may still arrive.
    fn remember_recalled(&self, session: Option<Arc<Session>>, directories: &[u64]) -> Vec<u64> {
        let mut state = self.lock();
        if state.session.is_none() {
            // The answer with the first delegation may have been lost.
            state.session = session;
        }
        let unknown: Vec<u64> = directories
            .iter()
            .copied()
            .filter(|&inode| !state.tree.is_directory(inode) && !state.files.contains_key(&inode))
            .collect();
        if state.trees > 0 {
            // Another client needs them, and would wait again if they were delegated again soon.
            let needed = state.tree.with_parents(directories);
            state.history.record_contention(&needed, Instant::now());
        }
        for &directory in &unknown {
            state.recalled_early.insert(directory, Instant::now());
            if state.recalled_early.len() > MAX_RECALLED {
                state.recalled_early.pop_first();
            }
        }
        unknown
    }
}

impl Namespace {
    /// Returns recalled delegations. The recall is repeated until they are returned.
    pub(crate) fn recalled(self: &Arc<Namespace>, mut wanted: Vec<u64>) {
        wanted.sort_unstable();
        wanted.dedup();
        let mut state = self.delegations.lock();
        wanted.retain(|&recalled| {
            !state.is_returning_any(&[recalled]) && !self.postpone_recall(&mut state, recalled)
        });
        self.delegations.wake_sender(&mut state);
        drop(state);
        if wanted.is_empty() {
            return;
        }
        let namespace = Arc::clone(self);
        cairn_host::spawn(async move {
            let unknown = namespace.delegations.remember_recalled(namespace.channel.live_session(), &wanted);
            namespace.start_return(&wanted, true);
            namespace.start_file_returns(&wanted);
            if !unknown.is_empty() {
                namespace.send_return(&unknown).await;
            }
        });
    }

    /// Starts to return all directories.
    pub(super) fn return_all(self: &Arc<Namespace>) {
        let all = self.delegations.lock().tree.inodes();
        self.start_return(&all, false);
    }

    /// Returns the delegations of these directories and of their parents, after all their operations and
    /// writes. After an error, the return goes on in the background.
    pub(crate) async fn return_delegations(self: &Arc<Namespace>, wanted: Vec<u64>) -> Result<()> {
        self.start_return(&wanted, false);
        // The return of some directories may have started earlier.
        self.delegations.wait_while_returning(&wanted).await
    }

    /// Starts to return delegations. `with_subdirectories`: also those of subdirectories, which are likely to
    /// be recalled next.
    pub(super) fn start_return(self: &Arc<Namespace>, wanted: &[u64], with_subdirectories: bool) {
        let directories = self.delegations.lock().tree.mark_returning(wanted, with_subdirectories);
        if directories.is_empty() {
            return;
        }
        let namespace = Arc::clone(self);
        // A task of its own, since the return outlasts the caller and its timeout: a directory whose return
        // stops half way would stay closed to both clients.
        cairn_host::spawn(async move { namespace.return_dirs(&directories).await });
    }

    async fn return_dirs(&self, directories: &[u64]) {
        let (files, loans_lapse) = {
            let state = self.delegations.lock();
            (state.tree.files_in(directories), state.loans_lapse)
        };
        self.commit_for_others(files).await;
        if let Some(lapse) = loans_lapse.filter(|lapse| *lapse > Instant::now()) {
            tokio::time::sleep_until(lapse).await;
        }
        self.send_return(directories).await;
        let mut state = self.delegations.lock();
        state.returns += 1;
        state.tree.forget(directories);
        drop(state);
        self.delegations.returned.notify_waiters();
    }

    /// Commits the writes to these files. They may have been acknowledged, so other clients must see them: a
    /// commit is retried until it succeeds or fails for good, or the session ends. That includes bytes that wait
    /// for disk space.
    pub(super) async fn commit_for_others(&self, mut files: Vec<u64>) {
        loop {
            let known = files.drain(..).filter_map(|file| self.open_files.find(file));
            let dirty = known.filter(|file| file.is_dirty()).collect();
            for (inode, committed) in commit_each(dirty).await {
                match committed {
                    Ok(()) => {}
                    Err(error) if !error.code.is_final() || error.code == ErrorCode::NoSpace => {
                        tracing::debug!(
                            inode,
                            %error,
                            "commit before returning the delegation failed; retrying"
                        );
                        files.push(inode);
                    }
                    Err(error) => {
                        tracing::warn!(
                            inode,
                            %error,
                            "commit before returning the delegation failed: writes are lost"
                        )
                    }
                }
            }
            if files.is_empty() || !self.delegations.has_session() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Queues a return, and waits for its outcome.
    pub(super) async fn try_return(&self, inodes: &[u64]) -> Result<()> {
        let op = fs::mutation::Op::ReturnDelegations(fs::ReturnDelegations { directories: inodes.to_vec() });
        self.delegations.perform(Ops::single(self.clock.now_ns(), op)).await.map(drop)
    }

    /// Sends the return to the namenode, with retries until it succeeds or the session ends.
    pub(super) async fn send_return(&self, directories: &[u64]) {
        for some in directories.chunks(MAX_DELEGATED_OPS) {
            loop {
                if !self.delegations.has_session() {
                    return;
                }
                match self.try_return(some).await {
                    Ok(()) => break,
                    // The operation stays in the queue; a second one is harmless.
                    Err(error) => tracing::debug!(%error, "returning delegations failed; retrying"),
                }
            }
        }
    }
}

impl Delegations {
    pub(super) fn has_session(&self) -> bool {
        self.lock().session.is_some()
    }

    /// Lists directories that were not used lately, with a shorter idle time while there are too many inodes.
    fn idle(&self) -> Vec<u64> {
        let now = self.seconds();
        let dirty = self.open_files.dirty();
        let mut state = self.lock();
        // Writes that wait for disk space would hold up the return, and with it all access.
        for file in &dirty {
            if let Some(directory) = state.tree.directory_of(file.number()) {
                state.tree.record_use(directory, now);
            }
        }
        let idle = match (state.tree.len() + state.tree.weight_of_hashes()) / MAX_INODES {
            0 => IDLE_SECONDS,
            1 => IDLE_SECONDS / 10,
            // Limiting memory comes before speed.
            _ => return state.tree.inodes(),
        };
        state.tree.idle_since(now.saturating_sub(idle))
    }
}

/// Returns the delegations of unused directories and files for as long as the client exists.
pub(super) async fn tidy(namespace: Weak<Namespace>) {
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(namespace) = namespace.upgrade() else { return };
        namespace.start_file_returns(&namespace.delegations.idle_files());
        let idle = namespace.delegations.idle();
        let directories = idle.len();
        if let Err(error) = namespace.return_delegations(idle).await {
            tracing::warn!(directories, %error, "delegation not returned; retrying");
        }
    }
}
