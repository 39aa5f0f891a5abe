//! Files that are delegated without their directory, for a client that keeps appending or writing directly to them. Only with
//! [`crate::Config::delegate_existing`].
//!
//! The client knows where the file ends, so an append becomes a buffered write at that offset, and a direct write stays buffered.
//! The file is no part of the local namespace. Its names and attributes stay the leader's, and a close commits it.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs::{mutation, outcome};
use cairn_proto::{Result, fs};
use tokio::time::{Instant, timeout};

use super::effects::{Effects, number};
use super::existing_trees::EXCLUSIVE_TIMEOUT;
use super::{Delegations, Namespace, State};
use crate::metadata_cache::inode_table::Entry;
use crate::types::messages::extract;

/// Time without an append after which a file is returned. Short, since a client that dies blocks the files that it has.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Time for which a new delegation outlasts recalls, as long as its appends follow each other within the pause. A reader that
/// follows the file would otherwise recall it before it has saved a commit.
const HOLD_TIME: Duration = Duration::from_millis(250);
const HOLD_PAUSE: Duration = Duration::from_millis(30);

/// The delegation of one file.
pub(super) struct SingleFile {
    /// Keeps the size while the file is closed: the next open may bring older attributes.
    _entry: Arc<Entry>,
    granted: Instant,
    last_used: Instant,
    has_postponed_recall: bool,
    pub(super) is_returning: bool,
}

/// A request for the delegation of a file.
#[derive(Clone, Copy)]
pub(super) struct RequestedFile {
    inode: u64,
    at: Instant,
}

impl SingleFile {
    fn new(entry: Arc<Entry>, now: Instant) -> SingleFile {
        SingleFile {
            _entry: entry,
            granted: now,
            last_used: now,
            has_postponed_recall: false,
            is_returning: false,
        }
    }

    /// Returns the time before which a recall has to wait.
    fn held_until(&self) -> Instant {
        (self.granted + HOLD_TIME).min(self.last_used + HOLD_PAUSE)
    }
}

impl State {
    /// Returns whether appends may rely on the file's own delegation. That of its directory comes first.
    fn holds_file(&self, inode: u64) -> bool {
        self.files.get(&inode).is_some_and(|file| !file.is_returning) && self.tree.node(inode).is_none()
    }
}

impl Delegations {
    /// As [`Delegations::defers`], for a file that is delegated by itself.
    pub(crate) fn defers_file(&self, inode: u64) -> bool {
        let state = self.enabled.then(|| self.lock());
        state.is_some_and(|state| state.holds_file(inode) && !state.is_fenced() && !state.is_stalled())
    }

    /// As [`Delegations::if_not_returning`], also for a file that is delegated by itself.
    pub(crate) fn if_only_writer(&self, inode: u64, work: impl FnOnce()) {
        let mut state = self.lock();
        if state.holds_file(inode) {
            state.files.entry(inode).and_modify(|file| file.last_used = Instant::now());
        } else if state.tree.delegated(inode).is_none() {
            return;
        }
        work();
    }

    /// Lists the files whose end an operation may move without the knowledge of their writers.
    pub(super) fn files_to_return(&self, op: &mutation::Op, effects: &Effects) -> Vec<u64> {
        use mutation::Op;
        // A path may lead to any of them.
        let only = match op {
            Op::SetAttr(ask) if ask.size.is_some() => number(&ask.at),
            Op::Create(fs::CreateFile { truncate: true, .. }) | Op::Transaction(_) => None,
            Op::Commit(_) | Op::CloneRange(_) if !effects.paths.is_empty() => None,
            _ => return Vec::new(),
        };
        self.lock().files.keys().copied().filter(|&inode| only.is_none_or(|only| only == inode)).collect()
    }

    /// Lists the files without recent appends. Uncommitted bytes may wait for disk space, and would hold up the return.
    pub(super) fn idle_files(&self) -> Vec<u64> {
        let state = self.lock();
        let unused = state.files.iter().filter(|(_, file)| file.last_used.elapsed() >= IDLE_TIME);
        let mut idle: Vec<u64> = unused.map(|(&inode, _)| inode).collect();
        drop(state);
        idle.retain(|&inode| self.open_files.find(inode).is_none_or(|file| !file.is_dirty()));
        idle
    }
}

impl Namespace {
    /// Has a file delegated, unless it is already, or another client needed it a moment ago. After an error, it may be delegated
    /// without this client's knowledge, and is returned when another client needs it.
    pub(crate) async fn request_file(&self, file: fs::Attr) -> Result<()> {
        let (delegations, inode) = (&self.delegations, file.inode);
        let is_wanted = || {
            let state = delegations.lock();
            state.tree.node(inode).is_none()
                && !state.files.contains_key(&inode)
                && !state.history.is_contended(inode, Instant::now())
        };
        let may_ask = delegations.enabled
            && self.delegates_existing
            && self.channel.sole_user().is_none_or(|user| user.uid == file.uid);
        if !may_ask || !is_wanted() {
            return Ok(());
        }
        // An own truncation that is under way could outdate the size in the outcome.
        let Ok(_exclusive) = timeout(EXCLUSIVE_TIMEOUT, delegations.changing.write()).await else {
            return Ok(());
        };
        let began = Instant::now();
        if !is_wanted() {
            return Ok(());
        }
        let session = self.channel.session_in_time().await?;
        let returns = delegations.lock().returns;
        // The request must not overtake a return.
        delegations.wait_until_applied().await?;
        delegations.lock().requested_file = Some(RequestedFile { inode, at: Instant::now() });
        let ask = fs::DelegateTree { inodes: vec![inode], only_file: true, ..Default::default() };
        let done =
            self.channel.mutate_in(&session, &fs::Cred::root(), mutation::Op::DelegateTree(ask)).await?;
        let attr = extract!(done, outcome::Result::Attr, "a request for a delegation")?;
        {
            let mut state = delegations.lock();
            if session.expired() || state.session.as_ref().is_some_and(|own| own.id() != session.id()) {
                return Ok(());
            }
            (state.session, state.requested_file) = (Some(session), None);
            if state.returns == returns && state.recalled_early.get(&inode).is_none_or(|at| *at < began) {
                let entry = self.channel.inodes().entry(&attr);
                state.files.insert(inode, SingleFile::new(entry, Instant::now()));
                state.trees += 1;
                return Ok(());
            }
        }
        // One attempt, so that an outage does not hold up the append for ever. The return stays in the queue.
        self.try_return(&[inode]).await
    }

    /// Returns whether a recall is for a file within its [`HOLD_TIME`], and is handled later.
    pub(super) fn postpone_recall(self: &Arc<Namespace>, state: &mut State, inode: u64) -> bool {
        let Some(file) = state.files.get_mut(&inode) else {
            // It may have overtaken the outcome of the request. The leader repeats it.
            return state
                .requested_file
                .is_some_and(|file| file.inode == inode && file.at.elapsed() < HOLD_TIME);
        };
        let until = file.held_until();
        if !file.has_postponed_recall && Instant::now() < until {
            file.has_postponed_recall = true;
            let namespace = Arc::clone(self);
            // A waiting mutation repeats its recall only after a growing pause.
            cairn_host::spawn(async move {
                tokio::time::sleep_until(until).await;
                let mut state = namespace.delegations.lock();
                let Some(file) = state.files.get_mut(&inode) else { return };
                file.has_postponed_recall = false;
                drop(state);
                namespace.recalled(vec![inode]);
            });
        }
        file.has_postponed_recall
    }

    /// Starts to return those of these inodes that are delegated by themselves.
    pub(super) fn start_file_returns(self: &Arc<Namespace>, wanted: &[u64]) {
        let mut state = self.delegations.lock();
        let Some(session) = state.session.clone() else { return };
        for &inode in wanted {
            let Some(file) = state.files.get_mut(&inode).filter(|file| !file.is_returning) else { continue };
            file.is_returning = true;
            let (namespace, session) = (Arc::clone(self), Arc::clone(&session));
            // A task for each: its commit may wait for disk space, and must hold up no other return.
            cairn_host::spawn(async move {
                namespace.commit_for_others(vec![inode]).await;
                // The next session may have the file again.
                if !session.expired() {
                    namespace.send_return(&[inode]).await;
                }
                let mut state = namespace.delegations.lock();
                if !session.expired() {
                    state.files.remove(&inode);
                }
                drop(state);
                namespace.delegations.returned.notify_waiters();
            });
        }
    }
}
