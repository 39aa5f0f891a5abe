//! Goes on with the mount of a process that has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_engine::write_back::{Cause, Loss, ReplayLog, UNKNOWN_FILES};
use cairn_engine::{Cluster, Handle, Replay, Succession};
use cairn_host::sd_notify::{self, Stored};
use cairn_proto::{Error, ErrorCode, Result};
use futures::{StreamExt, TryStreamExt};

use super::KEPT_FILES;
use crate::callers::programs::Program;
use crate::device::attach::{clone_device, fixed_options};
use crate::device::kernel::Kernel;
use crate::device::{Device, Node};
use crate::handles::FileHandle;
use crate::kernel_cache::{ALL, Event};
use crate::ledger::entries::{
    self, DirectoryEntry, FileEntry, LeftEntry, LocksEntry, LossEntry, MountEntry, SessionsEntry,
    UnreportedLossEntry,
};
use crate::ledger::replay_memory::{log_bytes, new_log, open_log};
use crate::ledger::{Key, Ledger, Recorded};
use crate::locks::table::LockOwner;
use crate::losses::{keep_in_ledger, lost};
use crate::mount::bind_mounts;
use crate::mount::state::MountState;
use crate::mount::{MountHandle, start_tasks, start_threads};
use crate::options::MountOptions;

/// Maximum number of files that are opened again at the same time.
const OPENS_AT_ONCE: usize = 256;

/// The mount of a process that has ended. Its programs wait until it is resumed.
pub struct Inheritance {
    device: Device,
    ledger: Arc<Ledger>,
    mount: MountEntry,
    files: Vec<(Key, FileEntry)>,
    directories: Vec<(Key, DirectoryEntry)>,
    locks: Vec<(Key, LocksEntry)>,
    aliases: Vec<(Key, u64)>,
    sessions: Vec<u64>,
    /// See [`SessionsEntry::of_successors`].
    of_successors: Vec<u64>,
    /// `None` also if the process has left in good order.
    log: Option<Arc<ReplayLog>>,
    losses: Vec<(Key, LossEntry)>,
    blocked_users: Vec<(Key, bool)>,
    has_lost_names: bool,
    /// A replay before the last crash has left requests in doubt.
    is_in_doubt: bool,
    unreported_loss: Option<Error>,
    /// `None`: the process has crashed.
    left: Option<LeftEntry>,
}

/// What the cluster has passed to the successor.
pub struct Claim {
    replay: Replay,
    has_new_losses: bool,
    session: u64,
    /// The sessions whose locks it has now.
    inherited: Vec<u64>,
    /// By the number of their handle. Those that do not exist any more are missing.
    files: BTreeMap<u64, Handle>,
    bound_files: Vec<Handle>,
}

impl Inheritance {
    /// Takes the files that a keeper has passed to this process. `None`: they are not those of a mount. After an error, no
    /// process can go on with it.
    pub fn of(mut passed: Stored) -> io::Result<Option<Inheritance>> {
        let [Some(device), Some(ledger)] = KEPT_FILES.map(|name| passed.remove(name)) else {
            return Ok(None);
        };
        Inheritance::new(device, ledger).map(Some)
    }

    /// Takes the device and the ledger of a mount.
    pub fn new(device: impl Kernel + 'static, ledger: std::fs::File) -> io::Result<Inheritance> {
        let mut read = Inheritance::read(device, ledger)?;
        // At once: until then, not even SIGKILL ends a program that waits for a request which the crashed process has read.
        if read.left.is_none() && read.mount.can_resend {
            read.device.resend()?;
        } else if read.left.is_none() {
            read.abort_requests()?;
        }
        Ok(read)
    }

    /// Fails the requests that a kernel before 6.9 cannot send again. It does so when their descriptor is closed everywhere, and
    /// a clone keeps the mount meanwhile.
    fn abort_requests(&mut self) -> io::Result<()> {
        let clone = clone_device(self.device.kernel.file().ok_or(io::ErrorKind::Unsupported)?)?;
        sd_notify::store(KEPT_FILES[0], clone.as_fd())?;
        self.device = Device::new(clone, self.mount.root);
        // The pages may have the bytes of a write that fails.
        self.files.iter_mut().for_each(|(_, file)| file.pages = None);
        tracing::warn!(
            "calls that were under way at the crash fail with ECONNABORTED: Linux before 6.9 cannot repeat them"
        );
        Ok(())
    }

    fn read(device: impl Kernel + 'static, ledger: std::fs::File) -> io::Result<Inheritance> {
        fn only<T>(mut entries: Vec<(Key, T)>) -> Option<T> {
            entries.pop().map(|(_, value)| value)
        }
        let ledger = Arc::new(Ledger::open(ledger)?);
        let mount: MountEntry =
            only(ledger.all(entries::MOUNT)?).ok_or(io::Error::other("its ledger is empty"))?;
        let locks: Vec<(Key, LocksEntry)> =
            [ledger.all(entries::FCNTL_LOCKS)?, ledger.all(entries::FLOCK_LOCKS)?].concat();
        let recorded: SessionsEntry = only(ledger.all(entries::SESSIONS)?).unwrap_or_default();
        let left: Option<LeftEntry> = only(ledger.all(entries::LEFT)?);
        for (&number, entry) in left.iter().flat_map(|left| &left.listings) {
            ledger.put([entries::DIRECTORY, number, 0], entry);
        }
        let log = (left.is_none() && mount.replay_bytes > 0)
            .then(|| open_log(&ledger, mount.replay_bytes))
            .transpose()?;
        // A predecessor may have recorded locks and changes before their session.
        let sessions: BTreeSet<u64> = locks
            .iter()
            .map(|(_, held)| held.session)
            .chain(recorded.sessions)
            .chain(log.as_ref().and_then(|log| log.session()))
            .collect();
        let loss: UnreportedLossEntry = only(ledger.all(entries::UNREPORTED_LOSS)?).unwrap_or_default();
        Ok(Inheritance {
            device: Device::new(device, mount.root),
            files: ledger.all(entries::FILE)?,
            directories: ledger.all(entries::DIRECTORY)?,
            aliases: ledger.all(entries::ALIAS)?,
            sessions: sessions.into_iter().collect(),
            of_successors: recorded.of_successors,
            unreported_loss: loss
                .is_lost
                .then(|| loss.cause.map_or_else(|| lost("writes to a closed file"), Into::into)),
            losses: ledger.all(entries::LOSS)?,
            blocked_users: ledger.all(entries::BLOCKED_USER)?,
            has_lost_names: only(ledger.all(entries::LOST_NAMES)?).unwrap_or_default(),
            is_in_doubt: left.is_none() && only(ledger.all(entries::IN_DOUBT)?).unwrap_or_default(),
            left,
            log,
            locks,
            mount,
            ledger,
        })
    }

    /// Returns the real path of the mount point. Nothing may look at it before the mount is resumed.
    pub fn mount_point(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.mount.mount_point))
    }

    /// Whether the file system has been unmounted meanwhile.
    pub fn is_unmounted(&self) -> bool {
        self.device.kernel.is_disconnected()
    }

    /// Replaces those of the options that the kernel has got with the mount.
    pub fn keep_fixed(&self, options: &mut MountOptions) {
        let (fixed, wanted) = (&self.mount.fixed_options, fixed_options(options));
        if *fixed != wanted {
            tracing::warn!(
                fixed,
                wanted,
                "options not changed: a restart keeps the kernel's mount; unmount to change them"
            );
        }
        options.mount_point = self.mount_point().to_owned();
        // This process checks no permissions if it takes it that the kernel does.
        options.default_permissions = self.mount.default_permissions;
        options.allow_other = self.mount.allow_other;
    }

    /// Replays the changes of the predecessors, ends their sessions, and takes over their open files and locks. May be
    /// repeated after an error.
    pub async fn claim(&self, cluster: &Cluster) -> Result<Claim> {
        let (own, other) = (&self.mount.cluster_id, cluster.cluster_id());
        if *own != other {
            let detail = format!(
                "the mount is of cluster {own}, and the configuration names {other}; unmount it first"
            );
            return Err(ErrorCode::WrongCluster.because(detail));
        }
        let bound = bind_mounts::find(&self.device, &self.mount).await;
        let held = self.files.iter().map(|(_, file)| file.inode).chain(bound.iter().copied()).collect();
        let mut succession = cluster.succession(held);
        let in_overwrite = self.files.iter().filter(|(_, file)| file.rewriter.is_some());
        succession.in_overwrite.extend(in_overwrite.map(|(_, file)| file.inode));
        let session = succession.session().await?;
        // Before it gets anything: this process may end, too.
        let [sessions, of_successors] =
            [&self.sessions, &self.of_successors].map(|old| [&old[..], &[session]].concat());
        self.ledger.put([entries::SESSIONS, 0, 0], &SessionsEntry { sessions, of_successors });
        self.restore_losses(cluster);
        let replay = self.replay(cluster, &succession).await?;
        let inherited = succession.take_over(session, &self.sessions).await?;
        let has_new_losses = cluster.inodes_with_losses().len() > self.losses.len();
        if has_new_losses || matches!(replay, Replay::Failed(_)) {
            succession.extend_losses().await?;
        }
        if let Replay::Failed(error) = &replay {
            cluster.inherit_loss_of_closed_file(error.clone());
        }
        if self.has_lost_names {
            cluster.inherit_loss(lost("changes of names or of closed files"));
        }
        if let Some(loss) = &self.unreported_loss {
            cluster.inherit_loss_of_closed_file(loss.clone());
        }
        let open = |(key, file): (Key, FileEntry)| async move {
            let opened = async {
                let handle = cluster.open_handle(file.inode).await?;
                if file.flags & libc::O_ACCMODE != libc::O_RDONLY {
                    cluster.keep_writable(&handle).await?;
                }
                Ok::<_, Error>(handle)
            };
            match opened.await {
                Ok(handle) => Ok(Some((key[1], handle))),
                Err(error)
                    if matches!(
                        error.code,
                        ErrorCode::Stale | ErrorCode::NotFound | ErrorCode::PermissionDenied
                    ) =>
                {
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        };
        let opened = futures::stream::iter(self.files.clone()).map(open).buffer_unordered(OPENS_AT_ONCE);
        let files: Vec<_> = opened.try_collect().await?;
        let files = files.into_iter().flatten().collect();
        let bound_files = bind_mounts::open_all(cluster, bound).await?;
        Ok(Claim { replay, has_new_losses, session, inherited, files, bound_files })
    }

    fn restore_losses(&self, cluster: &Cluster) {
        keep_in_ledger(cluster, &self.ledger);
        for (key, entry) in &self.losses {
            let (error, scope) = (entry.error.clone().into(), entry.scope.clone().into());
            cluster.add_loss(key[1], Loss { cause: entry.cause(), error, scope });
        }
        for user in self.blocked_users.iter().filter_map(|(key, _)| u32::try_from(key[1]).ok()) {
            cluster.block_user(user);
        }
        for (_, file) in self.files.iter().filter(|(_, file)| file.is_unsynced || file.has_lost_writes) {
            let error = match file.is_over_quota && self.left.is_some() {
                true => ErrorCode::QuotaExceeded.because("writes before a restart of the mount"),
                false => lost("writes"),
            };
            cluster.add_loss(file.inode, error.into());
        }
    }

    async fn replay(&self, cluster: &Cluster, succession: &Succession) -> Result<Replay> {
        match &self.log {
            _ if self.left.is_some() => Ok(Replay::Complete),
            Some(log) => succession.replay(log).await,
            None => {
                cluster.add_loss(UNKNOWN_FILES, Loss::new(Cause::Crash, lost("changes")));
                Ok(Replay::Failed(lost("changes")))
            }
        }
    }

    /// Records the consequences of a replay in the ledger, before the log that shows them goes: this process may end, too.
    fn conclude(&mut self, replay: &Replay, has_new_losses: bool) {
        let open_files = self.files.len();
        match replay {
            Replay::Failed(error) => tracing::error!(
            open_files,
            %error,
            "mount resumed after a crash: changes could not be replayed, and all open files fail; restart the programs that use the mount"
            ),
            _ if self.left.is_none() && has_new_losses => {
                tracing::error!(
                    open_files,
                    "mount resumed after a crash: the cluster has rejected the writes of some files, which now fail"
                )
            }
            _ if self.left.is_none() => {
                tracing::error!(open_files, "mount resumed after a crash: nothing is lost")
            }
            _ => {}
        }
        self.is_in_doubt |= *replay != Replay::Complete;
        self.ledger.put([entries::IN_DOUBT, 0, 0], &self.is_in_doubt);
        let revokes = matches!(replay, Replay::Failed(_));
        for (key, entry) in &mut self.files {
            entry.is_revoked |= revokes;
            self.ledger.put(*key, &*entry);
            entry.is_unsynced = false;
        }
        for (key, entry) in &mut self.directories {
            entry.is_revoked |= revokes;
            self.ledger.put(*key, &*entry);
        }
    }

    /// Serves the mount. Requests that have to wait run on the caller's runtime, which must live as long as the mount.
    pub fn resume(self, cluster: Cluster, options: MountOptions, claim: Claim) -> Result<MountHandle> {
        start_threads(self.restore(cluster, options, claim, log_bytes()))
    }

    /// Rebuilds the state of the mount, and starts its tasks.
    pub(crate) fn restore(
        mut self,
        cluster: Cluster,
        options: MountOptions,
        claim: Claim,
        log_bytes: Option<u64>,
    ) -> Arc<MountState> {
        let Claim { replay, has_new_losses, session, inherited, files, bound_files } = claim;
        self.conclude(&replay, has_new_losses);
        (self.mount.successors, self.mount.keeps_losses) = (self.mount.successors + 1, true);
        self.ledger.put([entries::MOUNT, 0, 0], &self.mount);
        let log = self.log.filter(|_| replay == Replay::Complete);
        if let Some(log) = log.or_else(|| new_log(&self.ledger, &mut self.mount, log_bytes)) {
            cluster.log_to(log);
        }
        let mount =
            MountState::new(cluster, options, (self.device, &self.mount), self.ledger, self.is_in_doubt);
        mount.restore_files(&self.files, files);
        *mount.bound_files.lock() = bound_files;
        for (key, entry) in self.directories {
            let directories = &mount.ops.directories;
            directories.open.insert_as(key[1], directories.directory_handle(key[1], entry));
        }
        mount
            .parts
            .cache
            .inherit_nodes(self.aliases.into_iter().map(|(key, references)| (Node(key[1]), references)));
        let mut released = Vec::new();
        for (key, mut held) in self.locks {
            let owner = LockOwner::of_key(key);
            if held.ranges.is_empty() && !inherited.contains(&held.session) {
                mount.parts.ledger.remove(key);
                continue;
            }
            held.session = if inherited.contains(&held.session) { session } else { held.session };
            held.handles.retain(|number| mount.parts.files.open.get(*number).is_some());
            let lockers = held.ranges.iter().filter(|range| range.pid != 0);
            let mut programs: Vec<Program> = lockers.map(|range| Program::Process(range.pid)).collect();
            for handle in held.handles.iter().filter_map(|&number| mount.parts.files.open.get(number)) {
                programs.push(handle.opener);
                *handle.locked_in.lock() = Some(held.session);
            }
            released.extend((held.is_releasing || held.handles.is_empty()).then_some(owner));
            mount.parts.locks.restore(owner, held);
            mount.parts.locks.add_programs(owner, programs);
        }
        let expired: Vec<u64> = self.sessions.into_iter().filter(|old| !inherited.contains(old)).collect();
        expired.iter().for_each(|&old| drop(mount.parts.locking.session_lost(old)));
        // A successor's session counts only if it had inherited the one of the pages, which is then missing as well.
        if expired.iter().any(|old| !self.of_successors.contains(old)) {
            for inode in mount.parts.cache.mappable() {
                mount.parts.cache.tell(inode, Event::InheritedSessionExpired);
            }
            mount.parts.pages.discard_expired_pages();
        }
        if mount.parts.cluster.session_id() != Some(session) {
            mount.parts.locking.session_lost(session);
        }
        for owner in released {
            let locking = mount.parts.locking.clone();
            cairn_host::spawn(async move { locking.unlock_all(owner).await });
        }
        mount.parts.ledger.remove([entries::LEFT, 0, 0]);
        let waiting: Vec<Bytes> = self.left.map(|left| left.waiting).unwrap_or_default();
        start_tasks(mount, &waiting)
    }
}

impl MountState {
    /// Closes what a predecessor has opened for a request that is repeated: the kernel has not got that handle.
    pub(crate) async fn release_undelivered(self: &Arc<MountState>, request: u64) {
        if let Some(number) = self.parts.files.open.find(|handle| handle.entry.get().request == request) {
            self.ops.writes.release(number).await;
        }
        if let Some(number) = self.ops.directories.open.find(|handle| handle.entry.get().request == request) {
            self.ops.directories.releasedir(number);
        }
    }

    /// Puts the open files back under their handles.
    fn restore_files(&self, entries: &[(Key, FileEntry)], mut opened: BTreeMap<u64, Handle>) {
        for &(key, entry) in entries {
            let Some(file) = opened.remove(&key[1]) else {
                self.parts.files.gone.insert_as(key[1], Recorded::new(&self.parts.ledger, key, entry));
                continue;
            };
            // Not the cluster's size, which others may have raised. Nor zero: the byte that raises a size must not be stored over
            // one that is mapped.
            self.parts.cache.tell(entry.inode, Event::Inherited { size: entry.kernel_size });
            if entry.has_lost_names {
                file.inherit_lost_changes();
            }
            if let Some(max_size) = entry.regrowth_size {
                file.allow_regrowth(max_size);
            }
            let handle = self.ops.opens.file_handle(key[1], file, entry);
            handle.uses_pages.fetch_or(handle.readable, Ordering::AcqRel);
            if let Some(error) = handle.lost_writes() {
                // For the unmount, unless a descriptor reports it.
                handle.file.record_loss(error);
            }
            if handle.file.loss().is_some() {
                // The ledger does not say which pages were refused.
                self.parts.cache.tell(handle.file.inode(), Event::WriteBackRefused(ALL));
            }
            self.parts.cache.note_close(&handle);
            self.parts.files.open.insert_as(key[1], handle);
        }
        self.parts.files.open.all().iter().for_each(|handle| self.inherit_pages(handle));
        self.parts.files.inherit_overwrites();
    }

    /// Keeps the pages from the time of a predecessor, if the file is as that has recorded it.
    fn inherit_pages(&self, handle: &FileHandle) {
        let (attr, entry) = (handle.file.attr(), handle.entry.get());
        let Some(pages) = entry.pages.filter(|_| !entry.is_revoked && handle.file.loss().is_none()) else {
            return;
        };
        if pages.is_mapped {
            self.parts.cache.tell(attr.inode, Event::WriteBackBegan);
        }
        if (pages.version, pages.mtime_ns) == (attr.version, attr.mtime_ns) {
            self.parts.cache.tell(attr.inode, Event::PagesInherited(&attr));
            self.parts.cache.tell(attr.inode, Event::AttrForced(&self.parts.attrs.kernel_attr(&attr)));
        }
    }
}
