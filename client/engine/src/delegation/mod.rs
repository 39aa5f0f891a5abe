//! Directories delegated to this client (`namenode/metadata/src/sessions/delegation.rs`), which it changes locally.
//!
//! All queries and mutations of the client go through [`Namespace`]. [`dispatch`] decides whether an operation
//! can be applied locally ([`local_mutations`], [`local_queries`]), and what must be done first if not.
//! [`local_namespace`] holds the content of delegated directories. Every local operation is applied there at once
//! and joins the [`op_queue`] of delegated operations, which sends it to the namenode. [`return_delegation`] gives
//! other clients access: when a delegation is recalled, when a directory is not used, or when an operation needs
//! it. Below a quota, an operation is local if the reservation covers it ([`quota_renewal`]). [`single_files`] are delegated without
//! their directory, only for appends.
//!
//! A delegated operation is on no disk until the namenode has acknowledged it: `fsync` waits for that, and so
//! does any other client that accesses the directory. If this client dies before, and has no successor, the latest delegated
//! operations are lost; each of them whole, and none but the latest. [`revocation`] has what happens to
//! unsent changes when a delegation ends without a return, and [`late_ops`] what happens to them after a lapse.

mod buffered_files;
mod change_history;
mod dispatch;
mod effects;
mod existing_trees;
mod inode_allocator;
mod joined_commits;
mod late_ops;
mod local_mutations;
mod local_namespace;
mod local_queries;
mod namespace;
mod op_queue;
mod quota_renewal;
mod reserved_commit;
mod restored_files;
mod return_delegation;
mod revocation;
#[cfg(test)]
mod scenario_tests;
mod sender;
mod single_files;
#[cfg(test)]
mod tests;
mod user_rights;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result, fs};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, RwLock};
use tokio::time::{Instant, timeout};

use crate::connection::session::Session;
use crate::metadata_cache::inode_table::InodeTable;
use crate::metadata_cache::loans::LOAN_LAPSE;
use crate::quota::Reservations;
use crate::types::patience::Patience;
use crate::write_back::WriteBack;
use crate::write_back::errseq::{ErrSeq, ErrSeqCursor};
pub(crate) use buffered_files::{BufferedFile, BufferedFiles, commit_each};
use change_history::ChangeHistory;
use inode_allocator::InodeAllocator;
use local_namespace::LocalNamespace;
pub(crate) use namespace::Namespace;
pub(crate) use op_queue::Ops;
use op_queue::QueuedOp;
pub(crate) use quota_renewal::{NearestQuota, Requester};
use reserved_commit::{ClosedFile, Filling};
pub(crate) use reserved_commit::{CommitPath, QueuedCommit, ReservedCommit};
use revocation::Acknowledged;
use single_files::{RequestedFile, SingleFile};

/// Approximate number of inodes kept in memory; above it, delegations are returned after a shorter idle time.
const MAX_INODES: usize = 128 << 10;
/// Maximum number of recalled directories whose delegation may still arrive here.
const MAX_RECALLED: usize = 4096;

/// Everything delegated to this client.
pub(crate) struct Delegations {
    enabled: bool,
    patience: Patience,
    began: Instant,
    state: Mutex<State>,
    open_files: Arc<dyn BufferedFiles>,
    pub(crate) reservations: Arc<Reservations>,
    /// Notified when delegated operations are to be sent.
    work: Notify,
    /// Notified when delegated operations are applied, or lost.
    done: Notify,
    /// Notified when delegations have been returned.
    returned: Notify,
    /// Read-locked by each change that the namenode makes, write-locked while an existing directory or a file is requested.
    changing: RwLock<()>,
    /// Held from the check of a user's rights to the end of the local operation, and locked before `state`.
    checking: Mutex<()>,
    /// Losses that were reported to the client as a whole.
    cursor: ErrSeqCursor,
}

#[derive(Default)]
struct State {
    /// Session that holds the delegations.
    session: Option<Arc<Session>>,
    tree: LocalNamespace,
    /// Files that are delegated by themselves. One may be in `tree` as well; each delegation ends on its own.
    files: BTreeMap<u64, SingleFile>,
    /// The last file that was requested and is not among them.
    requested_file: Option<RequestedFile>,
    numbers: InodeAllocator,
    queue: VecDeque<QueuedOp>,
    /// The pending operations for which no caller waits, in order.
    acknowledged: VecDeque<Acknowledged>,
    write_back: Arc<WriteBack>,
    /// Number of delegated operations so far, and of those that are done.
    submitted: u64,
    completed: u64,
    /// Operations up to this number are to be sent at once.
    urgent: u64,
    /// Numbers of the last change of names or attributes, of the last commit of a closed file, and of the last commit that
    /// the datanodes may have on record.
    last_change: u64,
    last_closed: u64,
    last_recorded: u64,
    /// The places of closed files whose bytes are not being stored yet, in order.
    closed: VecDeque<ClosedFile>,
    filling: Option<Filling>,
    /// Time until which the sending task sleeps, while it does.
    sender_sleeps_until: Option<Instant>,
    /// The client was closed before all places were filled, so nothing more is sent.
    is_stopped: bool,
    /// Time since which operations are pending and none was completed.
    pending_since: Option<Instant>,
    /// Time at which the oldest of them was made.
    oldest_pending: Option<Instant>,
    /// Inodes created or truncated by delegated operations that are not done, and open files that they remove, with the
    /// number of the last such operation.
    pending_inodes: HashMap<u64, u64>,
    /// Directories that were recalled before this client knew of their delegation.
    recalled_early: BTreeMap<u64, Instant>,
    /// Changes that the namenode had to make, and the number of existing directories and files delegated for that.
    history: ChangeHistory,
    trees: u64,
    /// Number of returns that were queued, plus those that have ended.
    returns: u64,
    /// Time at which the loans of all delegated inodes have lapsed.
    loans_lapse: Option<Instant>,
    /// Number of lapses and revocations so far, and of the last operation that was made before one.
    revocations: u64,
    last_contested: u64,
}

impl State {
    fn losses(&self) -> MutexGuard<'_, ErrSeq> {
        self.write_back.losses.operations.lock()
    }

    /// As [`Delegations::defers`].
    fn defers(&self, inode: u64) -> bool {
        self.tree.delegated(inode).is_some() && !self.is_fenced() && !self.is_stalled()
    }

    /// Drops all delegations if their session has expired, and returns whether it has.
    fn end_if_over(&mut self, open_files: &dyn BufferedFiles) -> bool {
        if !self.session.as_ref().is_some_and(|session| session.expired()) {
            return false;
        }
        let (delegated_ops, inodes) = (self.submitted - self.completed, self.tree.len());
        if delegated_ops > 0 {
            tracing::error!(
                delegated_ops,
                "session expired: the latest changes in its delegated directories are lost"
            );
        } else if inodes > 0 {
            tracing::warn!(inodes, "session expired: its delegations are revoked");
        }
        let lost = ErrorCode::SessionExpired.because("changes in delegated directories are lost");
        self.write_back.order.lock().drop_unreleased();
        self.revoke(&open_files.all(), &lost);
        let operations = Vec::from(std::mem::take(&mut self.acknowledged));
        self.block_users_of(&operations);
        self.lose_operations(&operations, &lost.clone().into());
        if delegated_ops > 0 {
            // Waiters and later syncs must not take these operations for done.
            self.losses().record(lost);
        }
        let submitted = self.submitted;
        *self = State {
            submitted,
            completed: submitted,
            urgent: submitted,
            tree: LocalNamespace::new(Arc::clone(&self.tree.inodes)),
            write_back: Arc::clone(&self.write_back),
            trees: self.trees,
            returns: self.returns,
            revocations: self.revocations,
            ..State::default()
        };
        true
    }
}

impl Delegations {
    /// Starts without delegations. `enabled`: the client asks for those of directories that it creates.
    pub(crate) fn new(
        enabled: bool,
        patience: Patience,
        open_files: Arc<dyn BufferedFiles>,
        inodes: Arc<InodeTable>,
        write_back: Arc<WriteBack>,
    ) -> Delegations {
        Delegations {
            enabled,
            patience,
            began: Instant::now(),
            state: Mutex::new(State { tree: LocalNamespace::new(inodes), write_back, ..State::default() }),
            open_files,
            reservations: Arc::default(),
            work: Notify::new(),
            done: Notify::new(),
            returned: Notify::new(),
            changing: RwLock::default(),
            checking: Mutex::default(),
            cursor: ErrSeqCursor::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if state.end_if_over(&*self.open_files) {
            self.done.notify_waiters();
            self.returned.notify_waiters();
            self.work.notify_one();
        }
        debug_assert!(
            state.completed + state.queue.len() as u64 <= state.submitted,
            "queued operations are not done"
        );
        state
    }

    /// Returns a cursor over losses for a file or directory that is opened now.
    pub(crate) fn error_cursor(&self) -> ErrSeqCursor {
        if !self.enabled {
            return ErrSeqCursor::default();
        }
        ErrSeqCursor::since_last_reported(&self.lock().losses())
    }

    /// Returns the latest loss of a change, if it was not reported yet.
    pub(crate) fn take_unreported_error(&self) -> Option<cairn_proto::Error> {
        self.lock().losses().take_unreported()
    }

    /// Whether this cursor has a loss to report.
    pub(crate) fn is_behind(&self, cursor: &ErrSeqCursor) -> bool {
        cursor.check(&self.lock().losses()).is_some()
    }

    /// Whether a change was lost, and that was not reported yet.
    pub(crate) fn has_unreported_error(&self) -> bool {
        self.lock().losses().has_unreported()
    }

    /// Records the loss of an acknowledged operation. False: this client has no delegations, and no sync would report it.
    pub(crate) fn lose(&self, error: cairn_proto::Error) -> bool {
        if self.enabled {
            self.lock().losses().record(error);
        }
        self.enabled
    }

    /// Returns the number of delegated inodes, of delegated operations that are not done, and of all so far.
    pub(crate) fn counts(&self) -> (u64, u64, u64) {
        let state = self.lock();
        ((state.tree.len() + state.files.len()) as u64, state.submitted - state.completed, state.submitted)
    }

    /// Returns the seconds since the client was started.
    fn seconds(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    /// Returns whether no other client can see this inode, so that its writes need not be committed at once.
    pub(crate) fn defers(&self, inode: u64) -> bool {
        self.enabled && self.lock().defers(inode)
    }

    /// Lends the attributes and the name of a delegated inode; `None` if it is not delegated.
    pub(crate) fn lend(&self, attr: &fs::Attr) -> Option<bool> {
        let mut state = self.enabled.then(|| self.lock())?;
        let is_current = state.tree.node(attr.inode)?.attr().version <= attr.version;
        let is_lent = is_current && !state.tree.is_returning(attr.inode) && !state.is_fenced();
        if is_lent {
            state.loans_lapse = Some(Instant::now() + LOAN_LAPSE);
        }
        Some(is_lent)
    }

    /// Returns whether the inode is delegated, or its delegation is being returned.
    pub(crate) fn has(&self, inode: u64) -> bool {
        self.enabled && self.lock().tree.node(inode).is_some()
    }

    /// Runs `work` if the inode is delegated and not being returned; a return waits for `work`.
    pub(crate) fn if_not_returning(&self, inode: u64, work: impl FnOnce()) {
        let state = self.lock();
        if state.tree.delegated(inode).is_some() {
            work();
        }
    }

    /// Waits while `wait` returns true; `notify` signals that this may have changed. `cause`: the detail of a
    /// timeout.
    async fn wait_while(
        &self,
        notify: &Notify,
        cause: &str,
        mut wait: impl FnMut(&State) -> bool,
    ) -> Result<()> {
        let deadline = self.patience.deadline();
        loop {
            // Before the check: it receives each `notify_waiters` from now on.
            let notified = notify.notified();
            if !wait(&self.lock()) {
                return Ok(());
            }
            // The end of a session is not signalled, so check now and then.
            if self.patience.wait(deadline, timeout(Duration::from_millis(500), notified)).await.is_none() {
                return Err(ErrorCode::Timeout.because(cause));
            }
        }
    }
}
