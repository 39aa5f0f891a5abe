//! After a loss of acknowledged changes, programs get errors, and not the older bytes.
//!
//! The client keeps the losses, and [`judge`] has its verdict on a call. [`Losses`] asks for each request that a loss may forbid,
//! executes the syncs that report one, and ends those that are accepted. The ledger has a copy of them all.

pub(crate) mod blocked_users;

use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_engine::write_back::{Call, Cause, Loss, LossObserver, Scope, UNKNOWN_FILES};
use cairn_proto::fs::NodeRef;
use cairn_proto::{Error, ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::callers::programs::Program;
use crate::device::Device;
use crate::device::request::Caller;
use crate::handles::FileHandle;
use crate::handles::open_files::OpenFiles;
use crate::handles::verdicts::{ACCEPT_LOSS, judge};
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{Event, KernelCache, PageCache, RootLock};
use crate::ledger::Ledger;
use crate::ledger::entries::{BLOCKED_USER, LOSS, LossEntry};
use crate::losses::blocked_users::REMEDY;
use crate::options::MountOptions;

/// The same, for users who may not write the mount point: the kernel lets only writers set an attribute in `user.`.
pub(crate) const ACCEPT_LOSS_AS_ANYBODY: &str = "system.cairn.accept_loss";
/// The extended attribute that is `1` while the mount has a loss, and otherwise `0`. It is not stored.
pub(crate) const HAS_LOSSES: &str = "system.cairn.has_losses";
/// Time for which a refusal waits: the kernel reports the last close of a file after `close` has returned.
const RELEASE_WAIT: Duration = Duration::from_millis(100);

/// Has the client keep its losses, and the ledger a copy of them.
pub(crate) fn keep_in_ledger(cluster: &Cluster, ledger: &Arc<Ledger>) {
    cluster.keep_losses(LedgerCopy(Arc::clone(ledger)));
}

struct LedgerCopy(Arc<Ledger>);

impl LossObserver for LedgerCopy {
    fn loss_changed(&self, inode: u64, loss: Option<&Loss>) {
        let Some(Loss { cause, error, scope }) = loss.cloned() else {
            return self.0.remove([LOSS, inode, 0]);
        };
        let scope = Scope::clone(&scope);
        self.0.put([LOSS, inode, 0], &LossEntry { cause: cause.into(), error: error.into(), scope });
    }

    fn user_blocked(&self, user: u32) {
        self.0.put([BLOCKED_USER, user.into(), 0], &true);
        tracing::error!(
            user,
            "user blocked: changes were lost in an outage, and further ones fail with EIO; {REMEDY}"
        );
    }

    fn user_unblocked(&self, user: u32) {
        self.0.remove([BLOCKED_USER, user.into(), 0]);
    }
}

/// Returns the error for what a predecessor has lost.
pub(crate) fn lost(what: &str) -> Error {
    ErrorCode::Io
        .because(format!("{what} that were not synced may be lost with an earlier process of the mount"))
}

/// Applies the losses of one mount to calls. The client keeps them, so this has no state of its own.
pub(crate) struct Losses {
    pub cluster: Cluster,
    pub options: Arc<MountOptions>,
    pub device: Arc<Device>,
    pub files: Arc<OpenFiles>,
    pub cache: Arc<KernelCache>,
    pub pages: Arc<PageCache>,
}

impl Losses {
    /// Executes an `fsync`.
    pub(crate) async fn sync(&self, handle: &FileHandle) -> Result<()> {
        let inode = handle.file.inode();
        // The kernel sends the request only after it has reported refused pages.
        self.end_loss(inode, handle.check(Call::Sync).unwrap_or_default());
        let synced = handle.file.sync().await.and(handle.check_usable());
        handle.entry.update(|entry| entry.has_lost_names = handle.file.has_lost_changes());
        synced.inspect_err(|_| self.cache.tell(inode, Event::PagesInvalid))
    }

    /// Executes a `syncfs`. It does not count as the report of a loss: `sync` sends the same request, and ignores the result.
    pub(crate) async fn sync_all(&self) -> Result<()> {
        self.cluster.write_back().await?;
        let loss =
            self.cluster.inodes_with_losses().into_iter().find_map(|inode| self.cluster.loss_of(inode));
        loss.map_or(Ok(()), |loss| Err(loss.error))
    }

    /// Executes an `fsync` of the mount's root, which stands in for `syncfs`: few kernels forward that.
    pub(crate) async fn sync_root(&self) -> Result<()> {
        let written = self.pages.write_pages_back(self.cache.mappable(), RootLock::Held).await;
        self.cluster.write_back().await.and(written.map(drop))
    }

    /// Fails the `fsync` of a directory that has lost changes to another client. The root stands for all directories.
    pub(crate) fn check_revoked_names(&self, directory: u64) -> Result<()> {
        let inodes =
            if directory == self.device.root() { self.cluster.inodes_with_losses() } else { vec![directory] };
        let mut losses = inodes.into_iter().filter_map(|inode| self.cluster.loss_of(inode));
        losses.find(|loss| loss.cause == Cause::Revocation).map_or(Ok(()), |loss| Err(loss.error))
    }

    /// As [`FileHandle::lost_writes`].
    pub(crate) fn lost_writes_of(&self, inode: u64) -> Option<Error> {
        judge(self.cluster.loss_of(inode), Call::Use, || true).err()
    }

    /// Fails if descriptors would get a size from before a loss: the kernel would end their reads there without asking.
    pub(crate) async fn check_stat(&self, caller: Caller, inode: u64) -> Result<()> {
        // A file server needs the attributes to list the directory, and to close or remove the file. Its client learns of the
        // loss from its next write, sync or close.
        if !self.cluster.has_losses() || Program::of(caller).is_file_server(&self.options) {
            return Ok(());
        }

        self.check_loss(inode, Call::Access).await?;
        let has_revoked = || self.files.handles_of(inode).iter().any(|handle| handle.entry.get().is_revoked);
        judge(self.cluster.loss_of(UNKNOWN_FILES), Call::Access, has_revoked).map(drop)
    }

    /// Fails if a loss forbids a call that names no handle. Returns the loss to end if the call succeeds.
    pub(crate) async fn check_loss(&self, inode: u64, call: Call) -> Result<Option<Loss>> {
        if !self.cluster.has_losses() {
            return Ok(None);
        }
        // A descriptor knows only the loss of its own file.
        let on_any_file = if call == Call::OpenToReset { Call::Open } else { call };
        judge(self.cluster.loss_of(UNKNOWN_FILES), on_any_file, || false)?;
        let check =
            |is_open: bool| judge(self.cluster.loss_of(inode), call, || is_open && self.files.is_open(inode));
        if check(true).is_err() && check(false).is_ok() {
            tokio::time::sleep(RELEASE_WAIT).await;
        }
        if let Some(loss) =
            self.cluster.loss_of(inode).filter(|_| call == Call::OpenToReset && !self.files.is_open(inode))
        {
            // The kernel would not report refused pages to the new descriptor.
            self.cluster.add_loss(inode, loss.error.into());
        }
        check(true)
    }

    /// As [`Losses::check_loss`], for a truncation to zero through a descriptor.
    pub(crate) fn check_reset(&self, handle: &FileHandle) -> Result<Option<Loss>> {
        let Err(error) = handle.check_usable() else { return Ok(None) };
        let inode = handle.file.inode();
        let has_seen_content =
            handle.readable || handle.entry.get().is_revoked || handle.file.loss_since_open().is_some();
        if has_seen_content || self.files.handles_of(inode).iter().any(|other| other.number != handle.number)
        {
            return Err(error);
        }
        judge(self.cluster.loss_of(inode), Call::Reset, || false)
    }

    /// Fails if an answer about the inode would lack something that is lost. To be called after the answer was fetched.
    pub(crate) fn check_scope(&self, inode: u64, is_lost: impl FnOnce(&Scope) -> bool) -> Result<()> {
        judge(self.cluster.loss_of(inode).filter(|loss| is_lost(&loss.scope)), Call::Inspect, || false)
            .map(drop)
    }

    /// Returns the inode of a name that is about to be removed, if it has a loss.
    pub(crate) async fn lost_inode_at(&self, name: NodeRef) -> Option<u64> {
        if !self.cluster.has_losses() {
            return None;
        }
        let inode = Box::pin(self.cluster.stat(&ROOT, name, false)).await.ok()?.inode;
        self.cluster.loss_of(inode).map(|_| inode)
    }

    /// Forgets the loss of an inode that has neither a name nor a descriptor left.
    pub(crate) async fn end_loss_if_removed(&self, inode: Option<u64>) {
        let Some((inode, loss)) = inode.and_then(|inode| Some((inode, self.cluster.loss_of(inode)?))) else {
            return;
        };
        let is_removed = match Box::pin(self.cluster.stat(&ROOT, node(inode), false)).await {
            Ok(attr) => attr.nlink == 0,
            Err(error) => error.code == ErrorCode::Stale,
        };
        if is_removed && !self.files.is_open(inode) {
            self.end_loss(inode, Some(loss));
        }
    }

    /// Fails if a name must not be renamed because of a loss.
    pub(crate) async fn check_publishable(&self, name: NodeRef) -> Result<()> {
        if !self.cluster.has_losses() {
            return Ok(());
        }
        match self.cluster.stat(&ROOT, name, false).await {
            Ok(attr) => self.check_loss(attr.inode, Call::Publish).await.map(drop),
            // The rename reports that, unless a predecessor has executed it.
            Err(error) if error.code == ErrorCode::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Forgets a loss that [`Losses::check_loss`] has returned.
    pub(crate) fn end_loss(&self, inode: u64, loss: Option<Loss>) {
        if let Some(loss) = loss {
            self.forget_lost_pages(inode);
            self.cluster.clear_loss(inode, &loss);
        }
    }

    /// The kernel's pages and size may still show the lost writes.
    pub(crate) fn forget_lost_pages(&self, inode: u64) {
        self.cache.tell(inode, Event::AttrOutdated(None));
        self.cache.tell(inode, Event::PagesInvalid);
        for handle in self.files.handles_for_pages(inode) {
            handle.entry.update(|entry| entry.pages = None);
        }
    }

    /// Executes the setting of [`ACCEPT_LOSS_AS_ANYBODY`], for which the kernel has checked no permission.
    pub(crate) async fn accept_loss_as_anybody(&self, caller: Caller, inode: u64) -> Result<()> {
        if inode != self.device.root() {
            return Err(ErrorCode::NotPermitted.because(format!(
                "{ACCEPT_LOSS_AS_ANYBODY} is for the mount point; set {ACCEPT_LOSS} on a file"
            )));
        }
        self.accept_loss_at_root(caller).await
    }

    /// Unblocks the caller. Root and the mount's owner also accept the losses of all files.
    pub(crate) async fn accept_loss_at_root(&self, caller: Caller) -> Result<()> {
        let was_blocked = self.unblock(caller);
        if caller.uid == nix::unistd::geteuid().as_raw() || caller.is_root() {
            self.end_losses(caller, self.device.root()).await
        } else if was_blocked {
            Ok(())
        } else {
            Err(ErrorCode::NotPermitted.because("only the mount's owner can accept all losses"))
        }
    }

    pub(crate) async fn end_losses(&self, caller: Caller, inode: u64) -> Result<()> {
        let is_root = inode == self.device.root();
        let (mut ended, mut result) = (Vec::new(), Ok(()));
        for inode in if is_root { self.cluster.inodes_with_losses() } else { vec![inode] } {
            // One wait for releases is enough for all files.
            let checked = if result.is_ok() {
                self.check_loss(inode, Call::Reset).await
            } else {
                judge(self.cluster.loss_of(inode), Call::Reset, || self.files.is_open(inode))
            };
            match checked {
                Ok(loss) => ended.push((inode, loss)),
                Err(error) => {
                    tracing::warn!(
                        inode,
                        "loss not accepted: the file is open; stop the programs that use it"
                    );
                    result = Err(error);
                }
            }
        }
        // A program that still runs may depend on any of the unknown files.
        ended.retain(|(inode, _)| result.is_ok() || *inode != UNKNOWN_FILES);
        if !ended.is_empty() {
            tracing::info!(inode, caller.uid, "loss accepted");
        }
        ended.into_iter().for_each(|(inode, loss)| self.end_loss(inode, loss));
        // Or the first sync of a program that starts now would fail. The unmount still reports it.
        if is_root && result.is_ok() && self.cluster.has_unreported_lost_changes() {
            match self.cluster.names().sync().await {
                Err(error) if error.code.is_final() => self.cluster.inherit_loss_of_closed_file(error),
                synced => synced?,
            }
        }
        result
    }

    /// Makes refused pages a loss that no sync ends: their writer may make none, or the next holder of a lock builds on the older bytes.
    pub(crate) fn lose_refused_pages(&self, inode: u64) {
        if let Some(Loss { cause: Cause::RefusedPages, error, .. }) = self.cluster.loss_of(inode)
            && let Some(open) = self.cluster.opened(inode)
        {
            self.cluster.inherit_loss_of_closed_file(error.clone());
            open.record_loss(error);
            self.forget_lost_pages(inode);
        }
    }

    /// To be called before a handle is removed.
    pub(crate) fn release_loss(&self, handle: &FileHandle) {
        match handle.file.loss() {
            // The kernel may have told no `close`, so the unmount has to.
            Some(Loss { cause: Cause::RefusedPages, error, .. }) if handle.can_change_pages() => {
                self.cluster.inherit_loss_of_closed_file(error)
            }
            Some(Loss { cause: Cause::RefusedPages, .. }) | None => {}
            Some(_) => self.forget_lost_pages(handle.file.inode()),
        }
    }

    /// Commits written data when a descriptor is being closed, and returns a write-back error to `close`.
    pub(crate) async fn flush(&self, handle: &FileHandle) -> Result<()> {
        let file = &handle.file;
        let flushed =
            if handle.writable { file.close().await.and(handle.check_usable()) } else { file.leave().await };
        flushed.map(drop).inspect_err(|_| self.cache.tell(file.inode(), Event::PagesInvalid))
    }
}
