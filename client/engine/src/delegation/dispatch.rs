//! Decides for each operation whether it is applied locally, and what must be done first if not.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_proto::acl::is_list;
use cairn_proto::fs::{RenameMode, answer, mutation, outcome, query};
use cairn_proto::pace::Urgency;
use cairn_proto::{ErrorCode, Result, fs, safe_mode};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::effects::{Effects, LocalUpdate, Scope, effects, number, place};
use super::local_namespace::{Lists, LocalError, Place};
use super::user_rights::{UserRights, set_owner};
use super::{Delegations, Namespace};
use crate::connection::channel::Addition;
use crate::connection::session::Session;
use crate::metadata_cache::inode_table::Source;
use crate::write_back::{Request, request};

/// What a mutation does if a delegation has to be returned before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnReturn {
    Wait,
    /// Fails with `Delegated`, without any effect.
    Fail,
}

/// The circumstances in which a mutation was sent.
struct Sent {
    session: Arc<Session>,
    /// As in the state of the delegations.
    revocations: u64,
}

impl Namespace {
    /// Applies a mutation: locally in delegated directories, else at the namenode.
    pub(crate) async fn mutate(
        self: &Arc<Namespace>,
        cred: &fs::Cred,
        op: mutation::Op,
    ) -> Result<outcome::Result> {
        self.mutate_with(cred, op, OnReturn::Wait).await
    }

    /// As [`Namespace::mutate`], but fails with `Delegated` instead of waiting for the return of a delegation. For a
    /// caller that holds up the commits of a file, which the return waits for.
    pub(crate) async fn mutate_unless_returning(
        self: &Arc<Namespace>,
        cred: &fs::Cred,
        op: mutation::Op,
    ) -> Result<outcome::Result> {
        self.mutate_with(cred, op, OnReturn::Fail).await
    }

    fn mutate_with<'a>(
        self: &'a Arc<Namespace>,
        cred: &'a fs::Cred,
        mut op: mutation::Op,
        on_return: OnReturn,
    ) -> BoxFuture<'a, Result<outcome::Result>> {
        Box::pin(async move {
            if let Some(user) = self.channel.sole_user() {
                set_owner(&user, &mut op);
            }
            if let mutation::Op::UpdateAtimes(reads) = &op {
                self.channel.inodes().note_reads(reads);
            }
            let effects = effects(&op);
            let shows = effects.scope != Scope::Bookkeeping;
            let done = match self.delegations.enabled {
                true => self.route_mutation(cred, &op, &effects, on_return).await,
                false => self.channel.mutate(cred, op).await,
            };
            if shows {
                self.count_change();
            }
            done
        })
    }

    async fn route_mutation(
        self: &Arc<Namespace>,
        cred: &fs::Cred,
        op: &mutation::Op,
        effects: &Effects<'_>,
        on_return: OnReturn,
    ) -> Result<outcome::Result> {
        loop {
            let trees = self.delegations.lock().trees;
            if let Some(done) = self.try_local(cred, op, effects, on_return).await? {
                if Urgency::of_mutation(op) == Urgency::Foreground {
                    self.channel.traffic().count_request(cred);
                }
                return Ok(done);
            }
            self.prepare(op, effects, on_return).await?;
            let delegates = matches!(effects.update, LocalUpdate::Made(_)) && cred.uid == 0;
            let session = self.channel.session_in_time().await?;
            let changing = self.delegations.changing.read().await;
            if self.delegations.lock().trees != trees {
                // The directory may be delegated by now.
                continue;
            }
            // After all waits, in which the delegation may have ended.
            self.delegations.check_complete(op)?;
            let mut sent = op.clone();
            if let mutation::Op::Mkdir(ask) = &mut sent {
                ask.delegate |= delegates;
                ask.delegate_shared = delegates;
            }
            // After a timeout, it may be applied all the same, and move the end of a file.
            let revocations = self.delegations.lock().revocations;
            let done = self
                .send_after_late_ops(&session, cred, sent, effects.scope)
                .await
                .inspect_err(|_| self.start_file_returns(&effects.inodes))?;
            self.apply_update(&Sent { session, revocations }, &effects.update, &done).await;
            drop(changing);
            self.record_change(cred, op, effects).await;
            return Ok(match &done {
                outcome::Result::DelegatedTree(made) if delegates => {
                    made.directory.map_or(done, outcome::Result::Attr)
                }
                _ => done,
            });
        }
    }

    /// Sends a mutation. One that waits through an outage follows the late operations: their loss may block its user.
    async fn send_after_late_ops(
        &self,
        session: &Arc<Session>,
        cred: &fs::Cred,
        op: mutation::Op,
        scope: Scope,
    ) -> Result<outcome::Result> {
        loop {
            // Before the check: a lapse that it misses then keeps the mutation from being executed.
            let seq = session.next_seq();
            if scope != Scope::Bookkeeping && self.delegations.has_late_ops() {
                drop(seq);
                self.delegations.wait_for_late_ops().await?;
            } else if let Some(done) = self.channel.mutate_once(seq, cred, op.clone()).await? {
                return Ok(done);
            }
        }
    }

    /// Answers a query: locally about delegated directories, else from the namenode.
    pub(crate) async fn query(&self, cred: &fs::Cred, op: query::Op) -> Result<answer::Result> {
        if let Some(found) = self.leased(cred, &op) {
            return found.map(answer::Result::Attr);
        }
        if !self.delegations.enabled {
            return self.channel.query(cred, op).await;
        }
        if let Some(found) = self.try_local_query(cred, &op).await? {
            return Ok(found);
        }
        let mut found = self.channel.query(cred, op).await?;
        match &mut found {
            answer::Result::Attr(attr) => {
                self.notice_restore(attr).await?;
                *attr = self.latest_attr(*attr);
            }
            answer::Result::Listing(listing) => {
                for attr in listing.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()) {
                    self.notice_restore(attr).await?;
                    // The namenode may not know the latest local changes.
                    *attr = self.latest_attr(self.delegations.attr(attr.inode).unwrap_or(*attr));
                }
            }
            _ => {}
        }
        Ok(found)
    }

    /// Answers a query about inodes that this client has a lease on, and that are not delegated.
    fn leased(&self, cred: &fs::Cred, op: &query::Op) -> Option<Result<fs::Attr>> {
        let query::Op::Stat(fs::Stat { at: named @ Some(at), follow: false, .. }) = op else { return None };
        if cred.uid != 0
            || !self.leases
            || (self.delegations.has(at.inode) && !self.delegations.is_old_name(named))
        {
            return None;
        }
        self.channel.leased(at)
    }

    /// Tries to apply a mutation locally. Only with root's credentials, which stand for all rights of this client.
    async fn try_local(
        self: &Arc<Namespace>,
        cred: &fs::Cred,
        op: &mutation::Op,
        effects: &Effects<'_>,
        on_return: OnReturn,
    ) -> Result<Option<outcome::Result>> {
        use mutation::Op;
        let delegations = &self.delegations;
        // These are never local, and must not wait for a return: it waits for the commits that they hold up.
        let is_on_extents = matches!(effects.scope, Scope::Commit | Scope::Range);
        let inodes = effects.starts();
        if cred.uid != 0 || is_on_extents || !delegations.concerns(op, &inodes) {
            return Ok(None);
        }
        if self.channel.is_in_safe_mode() && safe_mode::is_rejected(op) {
            // The leader knows whether it still is.
            return Ok(None);
        }
        loop {
            delegations.await_return(&inodes, on_return).await?;
            delegations.throttle().await?;
            if let Op::Rename(ask) = op
                && let Some(moved) = delegations.replaces(ask)
            {
                self.commit_before_rename(moved).await?;
            }
            if request::is_refusable(op) {
                self.channel.write_back().check_fence(Request::current())?;
            }
            let done = match self.apply_locally(op) {
                Ok(done) => Ok(Some(done)),
                Err(LocalError::Rejected(error)) => Err(error),
                Err(LocalError::NotLocal) => return Ok(None),
                Err(LocalError::NoNumbers) => {
                    self.reserve_inodes().await?;
                    continue;
                }
                // The caller holds up the commits of a file, for which the renewal may wait.
                Err(LocalError::NoShare { quota, names }) if matches!(on_return, OnReturn::Fail) => {
                    self.start_renewal(quota, names);
                    return Ok(None);
                }
                Err(LocalError::NoShare { quota, names }) => match self.wait_for_names(quota, names).await {
                    true => continue,
                    false => return Ok(None),
                },
                Err(LocalError::OverQuota(owners)) => {
                    self.channel.check_owners(owners, Addition::Inode).await?;
                    continue;
                }
                Err(LocalError::Unlisted(place)) => {
                    self.fetch_hashes(&place).await?;
                    continue;
                }
            };
            delegations.wake_sender(&mut delegations.lock());
            if delegations.needs_refill() {
                let namespace = Arc::clone(self);
                // After a failure, the next operation that needs a number tries again.
                cairn_host::spawn(async move { namespace.reserve_inodes().await });
            }
            return done;
        }
    }

    /// Commits a file before it replaces another one, or fails the rename: after a crash the name leads to the
    /// old content or to the new one.
    async fn commit_before_rename(&self, inode: u64) -> Result<()> {
        let file = self.open_files.find(inode).filter(|file| file.is_dirty());
        let Some(file) = file else { return Ok(()) };
        match file.commit().await {
            // The file was removed meanwhile and replaces nothing; the rename reports that.
            Err(error) if error.code == ErrorCode::Stale => Ok(()),
            // Also if the content was rejected for good: the old file is better than an incomplete one.
            done => done,
        }
    }

    async fn try_local_query(&self, cred: &fs::Cred, op: &query::Op) -> Result<Option<answer::Result>> {
        let delegations = &self.delegations;
        // `is_shown`: the answer has only names and attributes, which the content of closed files need not precede.
        let (at, is_shown) = match op {
            query::Op::Stat(ask) => (&ask.at, true),
            query::Op::Access(ask) => (&ask.at, true),
            query::Op::List(ask) => (&ask.at, true),
            query::Op::GetXattr(ask) => (&ask.at, true),
            query::Op::ListXattr(ask) => (&ask.at, true),
            query::Op::AccessWithXattr(fs::AccessWithXattr { access: Some(ask), .. }) => (&ask.at, true),
            query::Op::ListWithXattr(fs::ListWithXattr { list: Some(ask), .. }) => (&ask.at, true),
            query::Op::ReadLink(ask) => (&ask.at, false),
            query::Op::Layout(ask) => (&ask.at, false),
            query::Op::Usage(ask) => (&ask.at, false),
            query::Op::FsckFile(ask) => (&ask.at, false),
            query::Op::PolicyProgress(ask) => (&ask.at, false),
            query::Op::ListRemoved(_) => {
                delegations.wait_until_applied().await?;
                return Ok(None);
            }
            query::Op::GetLock(ask) => {
                delegations.wait_for_inode(ask.inode).await?;
                return Ok(None);
            }
            _ => return Ok(None),
        };
        let Some(target) = at else { return Ok(None) };
        if place(at).is_some_and(|place| delegations.lock().tree.root_at(&place).is_some()) {
            // The permissions of the directory above a delegation change without a recall.
            self.channel.check_lookup(target).await?;
        }
        delegations.wait_while_returning(&[target.inode]).await?;
        let may_answer =
            |user| UserRights { user: &user, tree: &delegations.lock().tree }.may_answer(op, target);
        if cred.uid == 0 && !self.channel.fenced() && self.channel.sole_user().is_none_or(may_answer) {
            match self.answer_locally(op) {
                Ok(found) => return Ok(Some(found)),
                Err(LocalError::Rejected(error)) => return Err(error),
                Err(_) => {}
            }
        }
        if number(at).is_some() {
            // The query names an inode by number, which the namenode has to know.
            delegations.wait_for_inode(target.inode).await?;
        }
        // Delegated inodes that cannot be shown locally now: the namenode must have all changes first.
        let is_own = is_shown && delegations.has(target.inode);
        // A name in another directory leads to nothing delegated, unless it is that of a root.
        let is_lookup = matches!(op, query::Op::Stat(fs::Stat { follow: false, .. }))
            && place(at).is_some_and(|place| delegations.lock().tree.root_at(&place).is_none());
        let is_own = is_own && !(is_lookup && delegations.is_old_name(at));
        if is_own || (number(at).is_none() && !is_lookup) || cred.uid != 0 {
            match is_shown {
                true => delegations.wait_for_changes().await?,
                false => delegations.wait_until_applied().await?,
            }
        }
        Ok(None)
    }

    /// Prepares an operation for the namenode: returns the delegations of directories that it would change without this
    /// client's knowledge, and sends the delegated operations that must come first.
    async fn prepare(
        self: &Arc<Namespace>,
        op: &mutation::Op,
        effects: &Effects<'_>,
        on_return: OnReturn,
    ) -> Result<()> {
        let delegations = &self.delegations;
        if let mutation::Op::Rename(ask) = op
            && let Some(moved) = delegations.may_replace(ask)
        {
            // Before the return, which would wait for bytes for which the disks have no space.
            self.commit_before_rename(moved).await?;
        }
        let directories = delegations.directories_to_return(op, &effects.paths);
        if !directories.is_empty() {
            delegations.note_partial_returns(&directories);
            self.start_return(&directories, false);
            delegations.await_return(&directories, on_return).await?;
        }
        let files = delegations.files_to_return(op, effects);
        if !files.is_empty() {
            self.start_file_returns(&files);
            delegations.await_return(&files, on_return).await?;
        }
        // No change overtakes earlier ones, wherever it is made: it may tell a reader that they are done.
        if effects.scope != Scope::Bookkeeping {
            return delegations.wait_to_follow().await;
        }
        for &inode in &effects.inodes {
            delegations.wait_for_inode(inode).await?;
        }
        Ok(())
    }

    /// Updates the delegated directories after the namenode has applied an operation.
    async fn apply_update(&self, sent: &Sent, after: &LocalUpdate, done: &outcome::Result) {
        let attr = match done {
            outcome::Result::Attr(attr) => Some(*attr),
            outcome::Result::Created(created) => created.attr,
            outcome::Result::DelegatedTree(tree) => tree.directory,
            outcome::Result::Range(range) => range.attr,
            outcome::Result::Commit(commit) => {
                match commit.files.first().and_then(|file| file.result.as_ref()) {
                    Some(fs::file_outcome::Result::Attr(attr)) => Some(*attr),
                    _ => None,
                }
            }
            _ => None,
        };
        match (after, attr) {
            (LocalUpdate::Made(place), Some(attr)) if attr.delegated => {
                self.delegations.add_delegated(sent, place.clone(), attr, done);
            }
            (LocalUpdate::Removed(place), _) => {
                let mut state = self.delegations.lock();
                if let Some(removed) = state.tree.root_removed(place) {
                    state.history.record_removal(removed, place.0);
                }
            }
            (LocalUpdate::Moved(from, to), _) => {
                self.delegations.lock().tree.root_moved(from, to.clone(), self.clock.now_ns());
            }
            (LocalUpdate::Changed(inode), _) if self.delegations.has(*inode) => {
                self.update_ctime(*inode).await
            }
            (LocalUpdate::Content, Some(attr)) => {
                // Other files learn the outcome from the caller, which knows whether it is that of own writes.
                if let Some(entry) = self.channel.inodes().find(attr.inode).filter(|entry| entry.is_local()) {
                    entry.lock().merge(&attr, Source::Change);
                }
            }
            _ => {}
        }
    }
}

impl Delegations {
    /// Waits, or fails, while the delegation of any of these inodes is being returned.
    async fn await_return(&self, inodes: &[u64], on_return: OnReturn) -> Result<()> {
        match on_return {
            OnReturn::Wait => self.wait_while_returning(inodes).await,
            OnReturn::Fail if self.lock().is_returning_any(inodes) => Err(ErrorCode::Delegated.into()),
            OnReturn::Fail => Ok(()),
        }
    }

    /// Returns whether an operation concerns local inodes, or may do so.
    fn concerns(&self, op: &mutation::Op, inodes: &[u64]) -> bool {
        let state = self.lock();
        if state.tree.is_empty() {
            return false;
        }
        if let mutation::Op::Close(ask) = op {
            return !ask.inodes.is_empty() && state.has_pending();
        }
        inodes.iter().any(|&inode| state.tree.node(inode).is_some())
    }

    /// Lists directories whose entries or inodes the namenode would change in a way not tracked here.
    fn directories_to_return(&self, op: &mutation::Op, paths: &[&fs::NodeRef]) -> Vec<u64> {
        use mutation::Op;
        let mut state = self.lock();
        if state.tree.is_empty() {
            return Vec::new();
        }
        match op {
            // Names and content stay the same, or are updated afterwards.
            Op::SetAttr(fs::SetAttr { size: Some(_), mode: None, uid: None, gid: None, .. }) => {
                return Vec::new();
            }
            Op::Create(ask) if !ask.exclusive => {
                if let Some((directory, name)) = place(&ask.at)
                    && state.tree.child(directory, &name).is_ok_and(|child| !state.tree.is_returning(child))
                {
                    return Vec::new();
                }
            }
            Op::SetXattr(fs::SetXattr { at, name, .. }) | Op::RemoveXattr(fs::RemoveXattr { at, name }) => {
                if !is_list(name)
                    && let Some(inode) = number(at)
                {
                    state.tree.note_remote_xattr(inode);
                    return Vec::new();
                }
            }
            _ => {}
        }
        // Any of them may lie on a long path, or deep in a tree that is removed or restored.
        if matches!(op, Op::RemoveTree(_) | Op::RestoreRemoved(_))
            || paths.iter().any(|at| at.path.contains(&b'/'))
        {
            return state.tree.inodes();
        }
        let mut directories = Vec::new();
        for at in paths {
            let child = state.tree.child(at.inode, &at.path).ok();
            let moves_whole = !matches!(op, Op::Rename(_) | Op::Rmdir(_));
            let root = state.tree.root_at(&(at.inode, at.path.clone())).filter(|_| moves_whole);
            let own = state.tree.directory_of(at.inode);
            directories.extend(
                [own, child.and_then(|child| state.tree.directory_of(child)), root].into_iter().flatten(),
            );
        }
        if let Op::Rename(ask) = op
            && ask.mode() == RenameMode::Exchange
        {
            let roots = [&ask.from, &ask.to].into_iter().filter_map(place);
            directories.extend(roots.filter_map(|place| state.tree.root_at(&place)));
        }
        directories
    }

    /// Delays the next request for those of these directories that are partial: more changes of old names may follow.
    fn note_partial_returns(&self, directories: &[u64]) {
        let mut state = self.lock();
        let is_partial = |&inode: &u64| state.tree.is_partial(inode) && !state.tree.is_returning(inode);
        let partial: BTreeSet<u64> = directories.iter().copied().filter(is_partial).collect();
        if !partial.is_empty() {
            state.history.record_contention(&partial, Instant::now());
        }
    }

    /// Returns the local inode that would replace a file that is not local, if there is one.
    fn may_replace(&self, ask: &fs::Rename) -> Option<u64> {
        let from = place(&ask.from).filter(|_| ask.mode() == RenameMode::Replace)?;
        self.lock().tree.child(from.0, &from.1).ok()
    }

    /// Adds a delegated directory to the session, unless its delegation was already recalled, or may have been revoked.
    fn add_delegated(&self, sent: &Sent, place: Place, attr: fs::Attr, done: &outcome::Result) {
        let (mut state, session) = (self.lock(), &sent.session);
        let is_recalled = state.recalled_early.remove(&attr.inode).is_some();
        if session.expired() || is_recalled || state.revocations != sent.revocations {
            return;
        }
        match &state.session {
            Some(own) if own.id() != session.id() => return,
            _ => state.session = Some(Arc::clone(session)),
        }
        state.tree.add_root(place, attr);
        if let outcome::Result::DelegatedTree(tree) = done {
            let lists = Lists { access: tree.access_acl.clone(), default: tree.default_acl.clone() };
            state.tree.set_inherited(attr.inode, (tree.quota != 0).then_some(tree.quota), lists);
        }
        state.tree.record_use(attr.inode, self.seconds());
    }
}
