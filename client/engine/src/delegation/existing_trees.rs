//! Delegation of existing directories that this client changes repeatedly, with everything in them. Only with
//! [`crate::Config::delegate_existing`].
//!
//! [`super::change_history`] decides when to ask for one. The namenode chooses the smallest directory around the latest
//! changes, so `rm -rf` of a tree gets its first directory, then the one around that, and soon the whole tree.
//! The client fetches the content before it applies anything locally; until then, it makes no other change. Of a directory
//! that is too large for that, it fetches only the hashes of the names, as it needs them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, DEFAULT};
use cairn_proto::fs::{DirectoryEntry, FileKind, answer, mutation, outcome, query};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::path::is_plain_name;
use cairn_proto::{ErrorCode, Result, fs};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout};

use super::change_history::Change;
use super::effects::{Effects, Scope};
use super::local_namespace::{ExistingDirectory, Lists, Place, Terms};
use super::op_queue::creates;
use super::{Delegations, Namespace};
use crate::connection::session::Session;
use crate::types::messages::{by_number, extract, malformed};

/// Time to wait for this client's other changes to end. If they take longer, it asks again after the next one.
pub(super) const EXCLUSIVE_TIMEOUT: Duration = Duration::from_millis(20);
/// Number of directories that are listed at the same time.
const CONCURRENT_LISTINGS: usize = 32;

/// A delegated tree as the namenode had it.
struct ExistingTree {
    session: Arc<Session>,
    /// The count of returns before the request. A later one may have ended a part of the delegation.
    returns: u64,
    place: Place,
    terms: Terms,
    directories: Vec<ExistingDirectory>,
}

/// Returns what an operation changes, if existing directories are delegated for more of its kind.
fn change_of(op: &mutation::Op, effects: &Effects) -> Change {
    match effects.scope {
        Scope::Entry => {
            let first = effects.paths.first().map(|at| at.inode);
            let is_one = effects.paths.iter().all(|at| Some(at.inode) == first && is_plain_name(&at.path));
            let removes = match op {
                mutation::Op::Unlink(_) | mutation::Op::Rmdir(_) => true,
                // The requested tree need not contain the target of a move.
                mutation::Op::Rename(_) => is_one,
                _ => false,
            };
            Change {
                inodes: effects.starts(),
                directory: first.filter(|_| is_one),
                creates: creates(op),
                removes,
            }
        }
        Scope::Attributes | Scope::Commit => Change { inodes: effects.inodes.clone(), ..Change::default() },
        Scope::Range | Scope::Other | Scope::Bookkeeping => Change::default(),
    }
}

impl Namespace {
    /// Records a change that the namenode has made, and has the directory around it delegated if this client makes
    /// many. Only root's changes count: those of other users are never local.
    pub(super) async fn record_change(
        self: &Arc<Namespace>,
        cred: &fs::Cred,
        op: &mutation::Op,
        effects: &Effects<'_>,
    ) {
        let change = if self.delegates_existing && cred.uid == 0 { change_of(op, effects) } else { return };
        let (around, or_partial, max_names) = {
            let mut state = self.delegations.lock();
            if change.inodes.iter().any(|&inode| state.tree.node(inode).is_some()) {
                return;
            }
            (
                state.history.record(&change, Instant::now()),
                state.history.has_created(),
                state.history.max_names(),
            )
        };
        // A delegation would be recalled at once, and would have ended all leases in the tree for nothing.
        let Some(around) = around.filter(|around| !self.channel.is_any_shared(around)) else { return };
        let exclusive = timeout(EXCLUSIVE_TIMEOUT, self.delegations.changing.write());
        let Ok(_exclusive) = exclusive.await else { return };
        let began = Instant::now();
        match self
            .fetch_tree(fs::DelegateTree {
                inodes: around,
                shared: true,
                or_partial,
                max_names,
                only_file: false,
            })
            .await
        {
            Ok(tree) => self.adopt_tree(tree, began).await,
            Err(error) => {
                tracing::debug!(%error, "existing directory not delegated");
                self.delegations.lock().history.record_rejection(Instant::now());
            }
        }
    }

    /// Has a tree delegated, and fetches its content. After an error, directories may stay delegated that are not
    /// known here: they are returned when another client needs them.
    async fn fetch_tree(&self, ask: fs::DelegateTree) -> Result<ExistingTree> {
        let session = self.channel.session_in_time().await?;
        let returns = self.delegations.lock().returns;
        // The request must not overtake a return.
        self.delegations.wait_until_applied().await?;
        let done =
            self.channel.mutate_in(&session, &fs::Cred::root(), mutation::Op::DelegateTree(ask)).await?;
        let tree = extract!(done, outcome::Result::DelegatedTree, "a request for a delegation")?;
        let Some(top) = tree.directory else { return malformed("a request for a delegation") };
        let (place, terms) = (
            (tree.parent, tree.name),
            Terms { quota: (tree.quota != 0).then_some(tree.quota), is_partial: tree.is_partial },
        );
        if terms.is_partial {
            let lists = Lists { access: tree.access_acl, default: tree.default_acl };
            let directories = vec![ExistingDirectory { attr: top, lists, entries: Vec::new() }];
            return Ok(ExistingTree { session, returns, place, terms, directories });
        }
        let (mut level, mut directories) = (vec![top], Vec::new());
        while !level.is_empty() {
            let listings = stream::iter(level).map(|attr| self.fetch_directory(attr));
            let fetched: Vec<ExistingDirectory> =
                listings.buffered(CONCURRENT_LISTINGS).try_collect().await?;
            let children = fetched.iter().flat_map(|directory| &directory.entries);
            level = children
                .filter_map(|entry| entry.attr)
                .filter(|attr| {
                    attr.kind() == FileKind::Directory && !self.delegations.knows_content(attr.inode)
                })
                .collect();
            directories.extend(fetched);
        }
        Ok(ExistingTree { session, returns, place, terms, directories })
    }

    /// Fetches the hashes of the old names around a name in a partial directory.
    pub(super) async fn fetch_hashes(&self, place: &Place) -> Result<()> {
        let (ask, trees) = {
            let state = self.delegations.lock();
            (state.tree.missing_range(place), state.trees)
        };
        let Some(ask) = ask else { return Ok(()) };
        let found = self.channel.query(&fs::Cred::root(), query::Op::HashNames(ask.clone())).await;
        if !self.delegations.lock().tree.is_partial(place.0) {
            // The directory was returned, and may have another owner by now.
            return Ok(());
        }
        let range = extract!(found?, answer::Result::NameHashes, "hashing names")?;
        if !range.before.is_empty() && range.before <= ask.from {
            return malformed("hashing names");
        }
        let mut state = self.delegations.lock();
        // Others may have added names before the directory was delegated again.
        if state.trees == trees {
            state.tree.add_range(ask, range);
        }
        Ok(())
    }

    /// Fetches an access control list; empty: there is none.
    async fn fetch_list(&self, inode: u64, name: &'static [u8]) -> Result<Bytes> {
        let ask = fs::GetXattr { at: Some(by_number(inode)), name: Bytes::from_static(name) };
        match self.channel.query(&fs::Cred::root(), query::Op::GetXattr(ask)).await {
            Err(error) if error.code == ErrorCode::NoAttribute => Ok(Bytes::new()),
            found => extract!(found?, answer::Result::Bytes, "getxattr"),
        }
    }

    async fn fetch_directory(&self, attr: fs::Attr) -> Result<ExistingDirectory> {
        let mut lists = Lists::default();
        if attr.acl {
            (lists.access, lists.default) = futures::try_join!(
                self.fetch_list(attr.inode, ACCESS),
                self.fetch_list(attr.inode, DEFAULT)
            )?;
        }
        let mut entries: Vec<DirectoryEntry> = Vec::new();
        loop {
            let after = entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
            let ask = fs::ListDirectory {
                at: Some(by_number(attr.inode)),
                after,
                limit: MAX_LIST_PAGE,
                details: false,
            };
            let page = self.channel.query(&fs::Cred::root(), query::Op::List(ask)).await?;
            let page = extract!(page, answer::Result::Listing, "list")?;
            let is_end = page.end || page.entries.is_empty();
            entries.extend(page.entries);
            if is_end {
                return Ok(ExistingDirectory { attr, lists, entries });
            }
        }
    }

    /// Starts to apply changes in a tree locally, or returns its delegation if a part was recalled or returned since
    /// `began`, or is local already.
    async fn adopt_tree(self: &Arc<Namespace>, tree: ExistingTree, began: Instant) {
        let directories: Vec<u64> = tree.directories.iter().map(|directory| directory.attr.inode).collect();
        let Some(&top) = directories.first() else { return };
        if !self.delegations.adopt(tree, began) {
            tracing::debug!(
                inode = top,
                "delegation of an existing directory recalled at once; returning it"
            );
            // Local directories have changes to send first, and must not stay local.
            let (local, others): (Vec<u64>, Vec<u64>) =
                directories.into_iter().partition(|&directory| self.delegations.has(directory));
            self.start_return(&local, false);
            return self.send_return(&others).await;
        }
        tracing::debug!(inode = top, directories = directories.len(), "existing directory delegated");
    }
}

impl Delegations {
    /// Returns whether a directory was delegated before, with its entries. A partial one keeps the tree around it from being
    /// adopted, and has to be returned with it; so have its old subdirectories, which only a listing shows.
    fn knows_content(&self, directory: u64) -> bool {
        let state = self.lock();
        state.tree.is_directory(directory) && !state.tree.is_partial(directory)
    }

    fn adopt(&self, tree: ExistingTree, began: Instant) -> bool {
        let (now, _checking) = (self.seconds(), self.checking.lock());
        let mut state = self.lock();
        let is_recalled = |directory: &ExistingDirectory| {
            state.recalled_early.get(&directory.attr.inode).is_some_and(|at| *at >= began)
        };
        let is_other = state.session.as_ref().is_some_and(|own| own.id() != tree.session.id());
        let is_outdated = state.returns != tree.returns || tree.directories.iter().any(is_recalled);
        if tree.session.expired() || is_other || is_outdated {
            return false;
        }
        let Some(top) = tree.directories.first().map(|directory| directory.attr.inode) else { return false };
        let parent = tree.place.0;
        if !state.tree.add_existing(tree.place, tree.directories, tree.terms, now) {
            return false;
        }
        state.session = Some(tree.session);
        state.trees += 1;
        state.history.record_delegation(top, parent);
        true
    }
}
