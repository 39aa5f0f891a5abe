//! Goes on with the mount of a process that has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use cairn_engine::{Cluster, Handle};
use cairn_host::sd_notify::Stored;
use cairn_proto::{Error, ErrorCode, Result};
use futures::{StreamExt, TryStreamExt};

use super::KEPT_FILES;
use super::bars::process_of;
use super::damage::Damage;
use super::entries::{
    self, DirectoryEntry, FileEntry, IncompleteEntry, LeftEntry, LocksEntry, MountEntry, SessionsEntry,
    UnreportedLossEntry,
};
use super::incomplete::Incomplete;
use super::ledger::{Key, Ledger, Recorded};
use super::unsynced::lost;
use crate::device::attach::fixed_options;
use crate::device::{Device, Node};
use crate::locks::LockOwner;
use crate::mount::{MountHandle, start};
use crate::mount_state::MountState;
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
    damage: Damage,
    bars: Vec<(Key, bool)>,
    incomplete: Vec<(Key, IncompleteEntry)>,
    unreported_loss: Option<Error>,
    received: SystemTime,
    /// `None`: the process has crashed.
    left: Option<LeftEntry>,
}

/// What the cluster has passed to the successor.
pub struct Claim {
    session: u64,
    /// The sessions whose locks it has now.
    inherited: Vec<u64>,
    /// By the number of their handle. Those that do not exist any more are missing.
    files: BTreeMap<u64, Handle>,
}

impl Inheritance {
    /// Takes the files that a keeper has passed to this process. `None`: they are not those of a mount. After an error, no
    /// process can go on with it.
    pub fn of(mut passed: Stored) -> io::Result<Option<Inheritance>> {
        let [Some(device), Some(ledger)] = KEPT_FILES.map(|name| passed.remove(name)) else {
            return Ok(None);
        };
        let read = Inheritance::read(device, ledger)?;
        if read.left.is_none() && !read.mount.can_resend {
            return Err(io::Error::other("its process has crashed, and the kernel is older than 6.9"));
        } else if read.left.is_none() {
            // At once: until then, not even SIGKILL ends a program that waits for such a request.
            read.device.resend()?;
        }
        Ok(Some(read))
    }

    fn read(device: std::fs::File, ledger: std::fs::File) -> io::Result<Inheritance> {
        fn only<T>(mut entries: Vec<(Key, T)>) -> Option<T> {
            entries.pop().map(|(_, value)| value)
        }
        let ledger = Arc::new(Ledger::open(ledger)?);
        let mount: MountEntry =
            only(ledger.all(entries::MOUNT)?).ok_or(io::Error::other("its ledger is empty"))?;
        let locks: Vec<(Key, LocksEntry)> =
            [ledger.all(entries::FCNTL_LOCKS)?, ledger.all(entries::FLOCK_LOCKS)?].concat();
        let recorded: SessionsEntry = only(ledger.all(entries::SESSIONS)?).unwrap_or_default();
        // A new session is recorded a moment after its first locks.
        let sessions: BTreeSet<u64> =
            locks.iter().map(|(_, held)| held.session).chain(recorded.sessions).collect();
        let loss: UnreportedLossEntry = only(ledger.all(entries::UNREPORTED_LOSS)?).unwrap_or_default();
        Ok(Inheritance {
            device: Device::new(device, mount.root),
            files: ledger.all(entries::FILE)?,
            directories: ledger.all(entries::DIRECTORY)?,
            aliases: ledger.all(entries::ALIAS)?,
            sessions: sessions.into_iter().collect(),
            damage: Damage::read(&ledger, &mount)?,
            unreported_loss: loss
                .is_lost
                .then(|| loss.cause.map_or_else(|| lost("writes to a closed file"), Into::into)),
            bars: ledger.all(entries::BAR)?,
            incomplete: ledger.all(entries::INCOMPLETE)?,
            received: SystemTime::now(),
            left: only(ledger.all(entries::LEFT)?),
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
        self.device.is_disconnected()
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

    /// Ends the sessions of the predecessors, and takes over their open files and locks. May be repeated after an error.
    pub async fn claim(&self, cluster: &Cluster) -> Result<Claim> {
        let (own, other) = (&self.mount.cluster_id, cluster.cluster_id());
        if *own != other {
            let detail = format!(
                "the mount is of cluster {own}, and the configuration names {other}; unmount it first"
            );
            return Err(ErrorCode::WrongCluster.because(detail));
        }
        let succession = cluster.succession(self.files.iter().map(|(_, file)| file.inode).collect());
        let session = succession.session().await?;
        // Before it gets anything: this process may end, too.
        let mut sessions: Vec<u64> = self.sessions.iter().copied().chain([session]).collect();
        self.ledger.put([entries::SESSIONS, 0, 0], &SessionsEntry { sessions: sessions.clone() });
        sessions.pop();
        let inherited = succession.take_over(session, &sessions).await?;
        if self.damage.has_lost_names {
            cluster.inherit_loss(lost("changes of names or of closed files"));
        }
        if let Some(loss) = &self.unreported_loss {
            cluster.inherit_loss_of_closed_file(loss.clone());
        }
        let open = |(key, file): (Key, FileEntry)| async move {
            match cluster.open_handle(file.inode).await {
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
        Ok(Claim { session, inherited, files: files.into_iter().flatten().collect() })
    }

    /// Serves the mount. Requests that have to wait run on the caller's runtime, which must live as long as the mount.
    pub fn resume(mut self, cluster: Cluster, options: MountOptions, claim: Claim) -> Result<MountHandle> {
        self.mount.successors += 1;
        self.ledger.put([entries::MOUNT, 0, 0], &self.mount);
        let Claim { session, inherited, files } = claim;
        let (damage, has_crashed) = (self.damage, self.left.is_none());
        let has_lost_names = damage.has_lost_names;
        let mount =
            MountState::new(cluster, options, (self.device, &self.mount), self.ledger, has_lost_names);
        self.bars.iter().for_each(|([_, inode, process], _)| mount.bars.add(*inode, *process as u32));
        // All consequences of a loss are in the ledger before its marks go: this process may end, too.
        let revokes = has_crashed && !damage.is_empty();
        if revokes {
            damage.bars(process_of).into_iter().for_each(|(inode, process)| mount.bars.add(inode, process));
            mount.cluster.inherit_loss_of_closed_file(lost("changes"));
            mount.note_unreported_loss();
            tracing::error!(
                open_files = self.files.len(),
                unsynced = damage.files.len(),
                unsynced_names = has_lost_names,
                "mount resumed after a crash: changes that were not synced may be lost, and all open files fail; restart \
                 the programs that use the mount"
            );
        } else if has_crashed {
            tracing::error!(open_files = self.files.len(), "mount resumed after a crash: nothing is lost");
        }
        for (key, entry) in &mut self.files {
            entry.is_revoked |= revokes;
            entry.has_lost_names |= has_lost_names;
            // After a crash, the mark is that of an earlier restart.
            entry.is_over_quota &= !has_crashed;
            mount.ledger.put(*key, &*entry);
        }
        for (key, entry) in &mut self.directories {
            entry.is_revoked |= revokes;
            entry.has_lost_names |= has_lost_names;
            mount.ledger.put(*key, &*entry);
        }
        let mut incomplete = if has_crashed { damage.files } else { BTreeSet::new() };
        let lossy = self.files.iter().filter(|(_, file)| file.is_unsynced || file.has_lost_writes);
        incomplete.extend(lossy.map(|(_, file)| file.inode));
        mount.restore_files(&self.files, files, &incomplete);
        let mapped = self.files.iter().filter(|(_, file)| revokes && file.is_read_write());
        incomplete.extend(mapped.map(|(_, file)| file.inode));
        let entry = IncompleteEntry {
            started_ns: self.received.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos()
                as u64,
            files: incomplete.into_iter().collect(),
            has_lost_names: has_lost_names && has_crashed,
            users: damage.users.into_iter().collect(),
        };
        self.incomplete.push(([entries::INCOMPLETE, self.mount.successors, 0], entry));
        let _ = mount.incomplete.set(Incomplete::keep(&mount.ledger, self.incomplete));
        damage.marks.iter().for_each(|key| mount.ledger.remove(*key));
        mount.ledger.put([entries::MOUNT, 0, 0], &MountEntry { marks_closed_files: true, ..self.mount });
        for (key, entry) in self.directories {
            mount.directories.insert_as(key[1], mount.directory_handle(key[1], entry));
        }
        mount.aliases.restore(self.aliases.into_iter().map(|(key, references)| (Node(key[1]), references)));
        let mut released = Vec::new();
        for (key, mut held) in self.locks {
            let owner = LockOwner::of_key(key);
            if held.ranges.is_empty() && !inherited.contains(&held.session) {
                mount.ledger.remove(key);
                continue;
            }
            held.session = if inherited.contains(&held.session) { session } else { held.session };
            held.handles.retain(|number| mount.files.get(*number).is_some());
            for handle in held.handles.iter().filter_map(|&number| mount.files.get(number)) {
                handle.locked_in.store(held.session, Ordering::Release);
            }
            released.extend((held.is_releasing || held.handles.is_empty()).then_some(owner));
            mount.locks.restore(owner, held);
        }
        let expired: Vec<u64> = self.sessions.into_iter().filter(|old| !inherited.contains(old)).collect();
        expired.iter().for_each(|&old| drop(mount.session_lost(old)));
        if !expired.is_empty() {
            mount.page_sessions.expire_all();
            mount.discard_expired_pages();
        }
        if mount.cluster.session_id() != Some(session) {
            mount.session_lost(session);
        }
        for owner in released {
            let mount = mount.clone();
            tokio::spawn(async move { mount.unlock_all(owner).await });
        }
        mount.ledger.remove([entries::LEFT, 0, 0]);
        let waiting: Vec<Bytes> = self.left.map(|left| left.waiting).unwrap_or_default();
        start(mount, &waiting)
    }
}

impl MountState {
    /// Puts the open files back under their handles. `damaged`: the inodes that may have lost writes.
    fn restore_files(
        &self,
        entries: &[(Key, FileEntry)],
        mut opened: BTreeMap<u64, Handle>,
        damaged: &BTreeSet<u64>,
    ) {
        let over_quota: BTreeSet<u64> =
            entries.iter().filter(|(_, file)| file.is_over_quota).map(|(_, file)| file.inode).collect();
        for &(key, entry) in entries {
            // The kernel may have changed pages of a mapping, which a revoked handle does not take.
            let loses_pages = entry.is_revoked && entry.is_read_write();
            let entry = FileEntry { has_lost_writes: loses_pages || damaged.contains(&entry.inode), ..entry };
            let Some(file) = opened.remove(&key[1]) else {
                self.gone_files.insert_as(key[1], Recorded::new(&self.ledger, key, entry));
                continue;
            };
            if over_quota.contains(&entry.inode) {
                file.record_loss(ErrorCode::QuotaExceeded.because("writes before a restart of the mount"));
            } else if entry.has_lost_writes {
                file.record_loss(lost("writes"));
            }
            // The kernel has a size of its own, which a byte stored at the end must not overwrite: it may be mapped.
            let attr = file.attr();
            self.kernel_cache.resized(entry.inode, |_| attr.size);
            self.invalidate_attributes(entry.inode, 0);
            let handle = self.file_handle(key[1], file, entry);
            handle.was_closed.store(true, Ordering::Release);
            self.files.insert_as(key[1], handle);
        }
    }
}
