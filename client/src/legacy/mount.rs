//! The calls that were made for the mount: caches, lost writes, and the takeover of sessions.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{File, fs};
use crate::convert::{Convert, wrap};
use crate::{Cluster, Error, Result};

/// Time for which a loan is valid ([`crate::Cluster::lend`]).
pub const LOAN: Duration = cairn_engine::LOAN;

impl Cluster {
    /// As [`Cluster::flush`]; earlier losses stay to be reported.
    pub async fn write_back(&self) -> Result<()> {
        self.engine.write_back().await.convert()
    }

    /// Waits until all delegated operations are applied. Each loss is reported once.
    pub async fn sync_names(&self) -> Result<()> {
        self.engine.sync_names().await.convert()
    }

    /// Returns a handle to sync changes in delegated directories, with its own record of reported losses.
    pub fn names(&self) -> NamespaceSync {
        self.engine.names().convert()
    }

    /// Returns whether no other client can see this inode, so that its writes need not be committed at once.
    pub fn is_own(&self, inode: u64) -> bool {
        self.engine.is_own(inode)
    }

    /// Returns whether this client asks for leases ([`crate::Config::leases`]).
    pub fn uses_leases(&self) -> bool {
        self.engine.uses_leases()
    }

    /// Asks to use attributes that were just received for [`crate::LOAN`] from now on, with their name in the directory
    /// `parent`. If true, no other client's change of them is acknowledged in that time.
    pub fn lend(&self, attr: &fs::Attr, parent: Option<u64>) -> bool {
        self.engine.lend(&attr.convert(), parent)
    }

    /// Returns whether the namenode recently had no space for a chunk of this client.
    pub fn is_full(&self) -> bool {
        self.engine.is_full()
    }

    /// Discards the last "no space" answer, so that the next write asks the namenode again.
    pub fn may_have_room(&self) {
        self.engine.may_have_room()
    }

    /// Fails if the datanodes are known to have no space for `bytes` more bytes of a file. A caller that replaces the
    /// content of a file checks this first, because the old content does not come back.
    pub async fn check_space(&self, bytes: u64) -> Result<()> {
        self.engine.check_space(bytes).await.convert()
    }

    /// Returns the number of changes through this client that are visible to others. After a change, results
    /// of earlier queries may be outdated.
    pub fn changes(&self) -> u64 {
        self.engine.changes()
    }

    /// Returns whether the cluster may keep files for handles, also for those that were just dropped.
    pub fn keeps_files(&self) -> bool {
        self.engine.keeps_files()
    }

    /// Tells the cluster now of removals and of the handles that were dropped, so that removed files free their space. Returns
    /// whether there was anything to tell.
    pub async fn release_files(&self) -> bool {
        self.engine.release_files().await
    }

    /// Returns the number of this client's sessions that have expired.
    pub fn sessions_lost(&self) -> u64 {
        self.engine.sessions_lost()
    }

    /// Has `callback` called with the number of each session that expires, before another is opened. The
    /// callback must not block. Only the first call of this function counts.
    pub fn on_session_lost(&self, callback: impl Fn(u64) + Send + Sync + 'static) {
        self.engine.on_session_lost(callback)
    }

    /// Confirms that `session` still lives; asks the leader if the lease may have expired.
    pub async fn confirm_session(&self, session: u64) -> Result<()> {
        self.engine.confirm_session(session).await.convert()
    }

    /// Returns the time for which calls to the leader have had no answer; zero while none is pending.
    pub fn silent_for(&self) -> Duration {
        self.engine.silent_for()
    }

    /// As [`Cluster::list`] with the rights of root, for a caller that may go on to use the entries. Afterwards,
    /// [`Cluster::open_handle`] knows the layouts of small files, reads of them fetch their neighbours, too, and under leases the
    /// absence of extended attributes takes no query. The result has no details.
    pub async fn list_ahead(&self, directory: u64, after: Bytes, limit: u32) -> Result<fs::Listing> {
        self.engine.list_ahead(directory, after, limit).await.convert()
    }

    /// Begins a takeover of sessions that had these files open.
    pub fn succession(&self, open: Vec<u64>) -> Succession {
        self.engine.succession(open).convert()
    }

    /// Fails unless the cluster can pass this client's locks to a successor.
    pub async fn check_succession(&self) -> Result<()> {
        self.engine.check_succession().await.convert()
    }

    /// Returns the number of changes in delegated directories so far, and how many of them are applied or lost.
    pub fn delegated_changes(&self) -> (u64, u64) {
        self.engine.delegated_changes()
    }

    /// Whether the end of this process would lose changes of names or of closed files, or the report that some are lost.
    pub fn has_unsettled_changes(&self) -> bool {
        self.engine.has_unsettled_changes()
    }

    /// Returns the number of times that this client has lost such changes.
    pub fn losses_of_changes(&self) -> u64 {
        self.engine.losses_of_changes()
    }

    /// Returns a loss of writes to a file that is closed by now, which only [`Cluster::flush`] or [`Cluster::close`] can report.
    pub fn loss_of_closed_file(&self) -> Option<Error> {
        self.engine.loss_of_closed_file().convert()
    }

    /// Records such a loss that only the caller knows of, or that a predecessor had to report.
    pub fn inherit_loss_of_closed_file(&self, error: Error) {
        self.engine.inherit_loss_of_closed_file(error.convert())
    }

    /// Records that a predecessor has lost changes of names or of closed files. They are reported as those of this client would be.
    pub fn inherit_loss(&self, error: Error) {
        self.engine.inherit_loss(error.convert())
    }
}

impl File {
    /// Has all writes committed: now or, if no other client can see the file, soon. Those of this descriptor are then committed
    /// before any later change.
    pub async fn leave(&self) -> Result<()> {
        self.engine.leave().await.convert()
    }

    /// Opens the same file once more: both descriptors report errors from now on.
    pub fn reopened(&self) -> File {
        self.engine.reopened().convert()
    }

    /// Makes all later commits depend on an exclusive lock of this owner on the whole file (`LockKind::Flock`): when another
    /// one has it, writes are refused. Older namenodes do not check.
    pub fn guard(&self, lock_owner: u64) {
        self.engine.guard(lock_owner)
    }

    /// Returns the latest known version of the file that another client may have made. Content that was read at this
    /// version or later lacks only what this client has written since.
    pub fn foreign_version(&self) -> u64 {
        self.engine.foreign_version()
    }

    /// Updates the attributes from the namenode, unless newer ones are known.
    pub fn learn(&self, attr: &fs::Attr) {
        self.engine.learn(&attr.convert())
    }

    /// As [`File::learn`], for attributes that were requested at the time `asked`.
    pub fn learn_since(&self, attr: &fs::Attr, asked: Instant) {
        self.engine.learn_since(&attr.convert(), asked)
    }

    /// Records that the known attributes were current at the time `asked`.
    pub fn confirm(&self, asked: Instant) {
        self.engine.confirm(asked)
    }

    /// Returns the latest time given to [`File::confirm`].
    pub fn confirmed(&self) -> Option<Instant> {
        self.engine.confirmed()
    }

    /// Returns whether a change after `version` is known that no write of this client explains.
    pub fn has_foreign_change_since(&self, version: u64) -> bool {
        self.engine.has_foreign_change_since(version)
    }

    /// Adds the layout of the file's beginning, as [`crate::Cluster::open_file`] returned it.
    pub fn learn_layout(&self, layout: fs::Layout) {
        self.engine.learn_layout(layout.convert())
    }

    /// Drops uncommitted writes, because the writer lost the right to them; the next flush reports `error`.
    pub fn abandon(&self, error: Error) {
        self.engine.abandon(error.convert())
    }

    /// Records the loss of a write that was accepted, for the next flush to report.
    pub fn record_loss(&self, error: Error) {
        self.engine.record_loss(error.convert())
    }

    /// Fails if written bytes were lost that this descriptor has not reported, and does not count that as a report.
    pub fn check_losses(&self) -> Result<()> {
        self.engine.check_losses().convert()
    }

    /// Whether the next sync would report that changes in delegated directories are lost.
    pub fn has_lost_changes(&self) -> bool {
        self.engine.has_lost_changes()
    }
}

/// Syncs changes in delegated directories. Clones together report each loss once.
#[derive(Clone)]
pub struct NamespaceSync {
    engine: cairn_engine::NamespaceSync,
}

wrap!(cairn_engine::NamespaceSync => NamespaceSync);

/// The name of [`NamespaceSync`] in the first release.
#[deprecated(note = "renamed to `NamespaceSync`")]
pub type Names = NamespaceSync;

impl NamespaceSync {
    /// Waits until all delegated operations are applied. Reports once a loss since the handle was created, or
    /// an earlier one that was not reported.
    pub async fn sync(&self) -> Result<()> {
        self.engine.sync().await.convert()
    }

    /// Whether the next sync would report a loss.
    pub fn has_lost_changes(&self) -> bool {
        self.engine.has_lost_changes()
    }
}

/// The takeover of other sessions. Until it is dropped, the cluster keeps the files that they had open.
pub struct Succession {
    engine: cairn_engine::Succession,
}

wrap!(cairn_engine::Succession => Succession);

impl Succession {
    /// Returns this client's session, once the leader knows that it has the files open.
    pub async fn session(&self) -> Result<u64> {
        self.engine.session().await.convert()
    }

    /// Ends sessions whose clients have ended, and waits until their synced writes are committed. Returns the sessions whose
    /// locks `successor` has now: not those that had expired before. Those of another certificate are left to expire, and
    /// so are all below feature level 10.
    pub async fn take_over(&self, successor: u64, predecessors: &[u64]) -> Result<Vec<u64>> {
        self.engine.take_over(successor, predecessors).await.convert()
    }
}
