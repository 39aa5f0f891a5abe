//! Passes each request to the operation that executes it.
//!
//! With `default_permissions`, the kernel checks permissions itself. It also handles operations such as
//! `poll` itself: after the reply "not implemented", it does not send them again.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::write_back::{Call, Item};
use cairn_proto::fs::{LockKind, LockMode, LockRange};
use cairn_proto::{Error, ErrorCode};

use super::errno::errno;
use crate::callers::interrupts::{RequestKind, Signal};
use crate::callers::programs::Program;
use crate::device::reply::{Listing, Opened, Reply};
use crate::device::request::{Caller, Change, Header, Lock, OP_NAMES, Operation};
use crate::handles::verdicts::ACCEPT_LOSS;
use crate::kernel_cache::ALL;
use crate::locks::LockRequest;
use crate::locks::fence::{Origin, Requester};
use crate::locks::table::LockOwner;
use crate::losses::ACCEPT_LOSS_AS_ANYBODY;
use crate::mount::state::MountState;
use crate::operations::Parts;
use crate::operations::lookup::Found;
use crate::operations::space;

/// Oldest minor version of the protocol whose kernels are known to keep a cached name after a failed lookup.
const KEEPS_NAMES: u32 = 45;
/// The kernel's types of locks.
const LOCK_TYPES: [(i32, LockMode); 3] = [
    (libc::F_RDLCK, LockMode::Shared),
    (libc::F_WRLCK, LockMode::Exclusive),
    (libc::F_UNLCK, LockMode::Unlocked),
];

/// Why a request fails.
enum Failure {
    Error(Error),
    /// An error number that no [`ErrorCode`] stands for.
    Errno(i32),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Error(error)
    }
}

/// Returns how signals treat an operation.
pub(super) fn kind_of(operation: &Operation) -> RequestKind {
    use Operation::*;
    match *operation {
        Flush { owner, .. } => RequestKind::Close { owner },
        SetLock { wait: true, .. } => RequestKind::LockWait,
        Read { is_direct: true, .. } => RequestKind::Direct,
        // An aborted write at an offset has been buffered, or never will be.
        Write { write, .. } if !write.is_append() => {
            if write.is_direct() {
                RequestKind::Direct
            } else {
                RequestKind::Repeatable
            }
        }
        _ if is_unrepeatable(operation) => RequestKind::Unrepeatable,
        _ => RequestKind::Repeatable,
    }
}

/// Whether an operation may have another result or effect if it has been executed before.
pub(super) fn is_unrepeatable(operation: &Operation) -> bool {
    use Operation::*;
    match operation {
        // Another client may have changed the file in between.
        Write { .. } | SetAttr { .. } | SetXattr { .. } | Fallocate { .. } | CopyRange { .. } => true,
        Open { flags, .. } => flags & libc::O_TRUNC != 0,
        Unlink { .. } | Rmdir { .. } | Rename { .. } | RemoveXattr { .. } => true,
        _ => adds_name(operation),
    }
}

/// For a call that changes the content of its node, returns the range by which it extends the file without writing.
fn gap_of_change(mount: &MountState, inode: u64, operation: &Operation) -> Option<Range<u64>> {
    use Operation::*;
    let end = match operation {
        Write { write, .. } if !write.from_cache => write.offset,
        Fallocate { offset, length, .. } => offset.saturating_add(*length),
        // The kernel drops the node's pages.
        Open { flags, .. } if flags & libc::O_TRUNC != 0 => 0,
        SetAttr { change, .. } if change.size.is_some() => 0,
        _ => return None,
    };
    Some(mount.parts.cache.get(inode, |it| it.size.least)..end)
}

/// Returns the handle through which an operation changes a file.
fn changed_handle(operation: &Operation) -> Option<u64> {
    use Operation::*;
    match *operation {
        SetAttr { handle, .. } => handle,
        Write { handle, .. } | Fallocate { handle, .. } | CopyRange { to: (handle, _), .. } => Some(handle),
        _ => None,
    }
}

/// Whether an operation is a part of writing to an open file. An empty change of attributes precedes an unprivileged write.
fn is_write(operation: &Operation) -> bool {
    match operation {
        Operation::SetAttr { change, .. } => change.is_empty(),
        _ => changed_handle(operation).is_some(),
    }
}

fn adds_name(operation: &Operation) -> bool {
    use Operation::*;
    matches!(operation, Create { .. } | Mkdir { .. } | Mknod { .. } | Symlink { .. } | Link { .. })
}

/// Whether a program may take its change for finished after this operation. An open and a write are followed by a close.
fn finishes_change(operation: &Operation) -> bool {
    use Operation::*;
    match operation {
        Open { .. } | Create { .. } | Write { .. } => false,
        Flush { .. } => true,
        _ => is_unrepeatable(operation),
    }
}

/// Refuses a change while the mounted directory is in the trash, its user is blocked, or its program relies on a lost lock.
async fn check_change(mount: &MountState, caller: Caller, operation: &Operation) -> Result<(), Error> {
    match operation {
        // An append must have its turn before it waits.
        Operation::Write { .. } => Ok(()),
        Operation::SetXattr { name, .. } if name == ACCEPT_LOSS || name == ACCEPT_LOSS_AS_ANYBODY => Ok(()),
        _ if is_unrepeatable(operation) => {
            if !is_write(operation) {
                mount.parts.losses.check_unblocked(caller)?;
            }
            mount.ops.root_path.check_root().await?;
            mount.parts.locking.check_fence(Origin::Call(caller)).await
        }
        Operation::Sync { .. } | Operation::SyncDir { .. } => mount.ops.root_path.check_root().await,
        Operation::Open { flags, .. } if flags & libc::O_ACCMODE != libc::O_RDONLY => {
            mount.ops.root_path.check_root().await
        }
        _ => Ok(()),
    }
}

/// Executes a request, and returns its reply or its error number. A request for a lock has a `signal`.
pub(super) async fn execute(
    mount: &Arc<MountState>,
    header: Header,
    operation: Operation,
    signal: Option<&Signal>,
) -> Result<Reply, i32> {
    if let Some(reply) = mount.parts.pages.reply_to_own_call(&header, &operation) {
        return Ok(reply);
    }
    if mount.parts.activity.has_ended()
        && !matches!(&operation, Operation::Write { write, .. } if write.from_cache)
    {
        return Err(libc::ENOTCONN);
    }
    let is_lookup = matches!(operation, Operation::Lookup { .. });
    let name = OP_NAMES.get(header.opcode as usize).copied().unwrap_or_default();
    let in_doubt = || {
        tracing::warn!(
            inode = header.node.inode(),
            "{name} fails: the mount's process crashed during it; it may have been done"
        );
        Err(libc::EIO)
    };
    let is_in_doubt = header.is_resent() && mount.parts.requests.is_in_doubt;
    if header.is_resent()
        && matches!(operation, Operation::Open { .. } | Operation::Create { .. } | Operation::OpenDir { .. })
    {
        Box::pin(mount.release_undelivered(header.number())).await;
    }
    // The kernel would drop the pages of a write that fails.
    let overwrites = matches!(&operation, Operation::Write { write, .. } if !write.is_append());
    if is_in_doubt && is_unrepeatable(&operation) && !adds_name(&operation) && !overwrites {
        return in_doubt();
    }
    let writer = match &operation {
        Operation::Write { handle, write, .. } if !write.from_cache => Some(*handle),
        _ => None,
    };
    let is_call = !matches!(&operation, Operation::Write { write, .. } if write.from_cache);
    let requester = Requester {
        caller: header.caller,
        handle: changed_handle(&operation),
        is_write: is_write(&operation),
    };
    let _change = (is_call && is_unrepeatable(&operation))
        .then(|| mount.parts.locks.fence.begin_change(header.number(), requester));
    let gap = gap_of_change(mount, header.node.inode(), &operation);
    check_change(mount, header.caller, &operation)
        .await
        .map_err(|error| errno(name, header.node.inode(), &error))?;
    let is_finishing = finishes_change(&operation);
    let error = match reply(mount, header, operation, signal).await {
        // The name may be the one that this request has made, or another client's.
        Err(Failure::Error(error)) if is_in_doubt && error.code == ErrorCode::Exists => {
            return in_doubt();
        }
        Ok(reply) => {
            if is_finishing && mount.parts.activity.writes_through.load(Ordering::Acquire) {
                let applied = mount.parts.cluster.wait_until_applied().await;
                applied.map_err(|error| errno(name, header.node.inode(), &error))?;
            }
            if let Some(gap) = gap {
                mount.parts.pages.after_own_change(header.node, gap).await;
            }
            mount.parts.cache.note_reply(header.node, &reply);
            return Ok(reply);
        }
        Err(Failure::Errno(errno)) => return Err(errno),
        Err(Failure::Error(error)) => error,
    };
    // The kernel copies a write into its pages first, and may keep them if the write fails.
    if writer.and_then(|handle| mount.parts.files.open.get(handle)).is_some_and(|handle| !handle.uncached) {
        mount.parts.losses.forget_lost_pages(header.node.inode());
        Box::pin(mount.parts.pages.drop_outdated_pages(header.node.inode(), ALL, None)).await;
    }
    if error.code == ErrorCode::Stale {
        mount.parts.cache.dentries.contest(header.node);
    }
    match errno(name, header.node.inode(), &error) {
        // After any other error, such a kernel takes the name to be gone, and unmounts what is mounted below it.
        libc::ETIMEDOUT | libc::EIO if is_lookup && mount.fixed.kernel_minor < KEEPS_NAMES => {
            Err(libc::EINTR)
        }
        errno => Err(errno),
    }
}

async fn reply(
    mount: &Arc<MountState>,
    Header { unique, node, caller, .. }: Header,
    operation: Operation,
    signal: Option<&Signal>,
) -> Result<Reply, Failure> {
    use Operation::*;
    let MountState { ops, parts: Parts { losses, locking, .. }, .. } = &**mount;
    let inode = node.inode();
    let missing = |handle| {
        Failure::Errno(if mount.parts.files.gone.get(handle).is_some() { libc::EIO } else { libc::EBADF })
    };
    let find = |handle| mount.parts.files.open.get(handle).ok_or_else(|| missing(handle));
    let file = |handle| find(handle).inspect(|handle| mount.parts.cache.confirm_open(handle));
    let usable = |handle| -> Result<_, Failure> {
        let handle = file(handle)?;
        handle.check_usable()?;
        Ok(handle)
    };
    let directory = |handle| ops.directories.open.get(handle).ok_or(Failure::Errno(libc::EBADF));
    let removed = |change| {
        move |error| {
            mount.parts.replies.attr_of_removed(node, change, error).map(|stat| (stat, Duration::ZERO))
        }
    };
    let is_removed = |error: &Error| mount.parts.replies.is_removed(node, error);
    let done = |()| Reply::Empty;
    match &operation {
        Unlink { name } | Rmdir { name } => mount.parts.cache.keep_last_attr((node, name)),
        Rename { to, new_name, flags: 0, .. } => mount.parts.cache.keep_last_attr((*to, new_name)),
        Lookup { .. } | GetAttr { .. } | Access { .. } | OpenDir { .. } => {
            mount.parts.cache.directories.note_use(node, caller.pid)
        }
        _ => {}
    }
    Ok(match operation {
        Lookup { name } => {
            let found = match ops.lookups.lookup(caller, (node, &name)).await {
                Err(error) if error.code == ErrorCode::NotFound || is_removed(&error) => {
                    mount.parts.cache.directories.displace((node, &name), None);
                    None
                }
                Err(error) => return Err(error.into()),
                Ok(Found::Entry(entry)) => Some(entry),
                Ok(Found::Restart) => return Err(Failure::Errno(libc::ESTALE)),
            };
            // A file has a loss of its own, and can be replaced. The files in a directory have none.
            let is_file = found.is_some_and(|entry| entry.stat.mode & libc::S_IFMT == libc::S_IFREG);
            let checked = losses.check_scope(inode, |scope| {
                scope.has(Item::Rights) || (!is_file && scope.has(Item::name(&name)))
            });
            // As a number, so that it never becomes `EINTR`: programs would repeat the call for ever.
            checked.map_err(|lost| Failure::Errno(errno("lookup", inode, &lost)))?;
            if found.is_none()
                && mount.parts.options.ganesha
                && ops.directories.is_listing(caller, inode, &name).await
            {
                return Err(Failure::Errno(libc::EAGAIN));
            }
            Reply::Entry(found.ok_or(Failure::Errno(libc::ENOENT))?)
        }
        GetAttr { handle } => {
            let (stat, ttl) = ops
                .attributes
                .getattr(caller, node, handle.is_some())
                .await
                .or_else(removed(Change::default()))?;
            // The kernel would end reads at an older size without asking. `fstat` names no handle.
            match handle.and_then(|handle| mount.parts.files.open.get(handle)) {
                Some(handle) => handle.check_usable()?,
                None => losses.check_stat(caller, inode).await?,
            }
            if mount.parts.options.ganesha && handle.is_none() {
                Reply::Attr(Box::pin(ops.ganesha.with_acl_in_mode(caller, inode, stat)).await?, ttl)
            } else {
                Reply::Attr(stat, ttl)
            }
        }
        SetAttr { handle, change } => {
            let handle = handle.and_then(|handle| mount.parts.files.open.get(handle));
            let ended = match (&handle, change.size) {
                (Some(handle), Some(0)) => losses.check_reset(handle)?,
                (Some(handle), _) => handle.check_usable().map(|()| None)?,
                (None, Some(0)) => losses.check_loss(inode, Call::Reset).await?,
                (None, Some(_)) => losses.check_loss(inode, Call::Open).await?,
                (None, None) => losses.check_loss(inode, Call::Access).await?,
            };
            let (stat, ttl) = ops
                .attributes
                .setattr(caller, inode, handle.as_deref(), change)
                .await
                .or_else(removed(change))?;
            losses.end_loss(inode, ended);
            Reply::Attr(stat, ttl)
        }
        ReadLink => Reply::Data(ops.names.readlink(inode).await?),
        Symlink { name, target } => Reply::Entry(ops.names.symlink(caller, (node, &name), target).await?),
        Mknod { mode, rdev, name } => Reply::Entry(ops.names.mknod(caller, (node, &name), mode, rdev).await?),
        Mkdir { mode, name } => Reply::Entry(ops.names.mkdir(caller, (node, &name), mode).await?),
        Unlink { name } => done(ops.names.unlink(caller, (node, &name)).await?),
        Rmdir { name } => done(ops.names.rmdir(caller, (node, &name)).await?),
        Rename { to, flags, name, new_name } => {
            done(ops.names.rename(caller, (node, &name), (to, &new_name), flags).await?)
        }
        Link { file, name } => Reply::Entry(ops.names.link(caller, file, (node, &name)).await?),
        Open { flags, unprivileged } => Reply::Opened(
            deliver(mount, unique, ops.opens.open(caller, node, flags, unprivileged).await?).await?,
        ),
        Create { flags, mode, unprivileged, name } => {
            let (entry, opened) = ops.opens.create(caller, (node, &name), mode, flags, unprivileged).await?;
            Reply::Created(entry, deliver(mount, unique, opened).await?)
        }
        Read { handle, offset, size, is_direct } => {
            let handle = usable(handle)?;
            let data = match is_direct {
                true => ops.reads.read_direct(&handle, offset, size as usize).await?,
                false => ops.reads.read_pages(node, caller.pid, &handle, offset, size as usize).await?,
            };
            if !is_direct {
                ops.reads.admit_pages(&handle, offset, &data).await?;
            }
            Reply::Data(data)
        }
        Write { handle, write, data } => {
            // The kernel writes pages back through any handle, also one whose open has not returned.
            let handle = if write.from_cache { find(handle)? } else { file(handle)? };
            Reply::Size(ops.writes.write(caller, &handle, write, data).await?)
        }
        Flush { handle, owner } => {
            let closed = file(handle)?;
            mount.parts.cache.note_close(&closed);
            let flushed = ops.writes.close_descriptor(caller, &closed).await;
            mount.parts.locks.descriptor_closed(inode, handle, || Program::of(caller));
            // After the flush, so that the next holder of the lock sees the data written under it.
            locking.unlock_process(inode, owner).await;
            if closed.writable && !ops.root_path.is_root_leased() {
                // Its writes have not asked.
                ops.root_path.check_root().await?;
            }
            done(flushed.and(closed.check_close())?)
        }
        Sync { handle } => {
            let synced = file(handle)?;
            synced.end_overwrites_at_sync();
            done(losses.sync(&synced).await?)
        }
        Release { handle } => {
            ops.writes.release(handle).await;
            Reply::Empty
        }
        OpenDir { flags } => {
            let handle = ops.directories.opendir(caller, node, flags).await?;
            if !mount.parts.requests.interrupts.complete(unique) {
                ops.directories.releasedir(handle);
                return Err(Failure::Errno(libc::EINTR));
            }
            Reply::Opened(Opened { handle, flags: 0 })
        }
        ReadDir { handle, offset, size, plus } => {
            let mut listing = Listing::new(size, plus);
            let handle = directory(handle)?;
            handle.check_usable()?;
            ops.directories.readdir(node, &handle, offset, &mut listing).await?;
            listing.finish()
        }
        SyncDir { handle } if inode == mount.parts.device.root() => {
            let stored = Box::pin(losses.sync_root()).await;
            let synced = stored.and(directory(handle)?.sync().await);
            done(synced.and(losses.check_revoked_names(inode)).and(losses.check_unblocked(caller))?)
        }
        // Only for delegated directories: other changes of names are in a majority's log when acknowledged.
        SyncDir { handle } => done(directory(handle)?.sync().await.and(losses.check_revoked_names(inode))?),
        ReleaseDir { handle } => {
            ops.directories.releasedir(handle);
            Reply::Empty
        }
        SyncFs => done(Box::pin(losses.sync_all()).await.and(losses.check_unblocked(caller))?),
        StatFs => Reply::Space(space::statfs(&mount.parts.cluster, &mount.parts.device, inode).await?),
        SetXattr { name, value, .. } if name == ACCEPT_LOSS => match value.is_empty() {
            true => done(ops.xattrs.accept_loss(caller, inode).await?),
            false => done(Box::pin(ops.xattrs.accept_loss_at(caller, (node, &value))).await?),
        },
        SetXattr { name, .. } if name == ACCEPT_LOSS_AS_ANYBODY => {
            done(Box::pin(losses.accept_loss_as_anybody(caller, inode)).await?)
        }
        SetXattr { flags, drops_setgid, name, value } => {
            done(ops.xattrs.setxattr(caller, inode, name, value, flags, drops_setgid).await?)
        }
        GetXattr { size, name } => match ops.xattrs.getxattr(caller, inode, name).await {
            Err(error) if is_removed(&error) => return Err(Failure::Errno(libc::ENODATA)),
            found => value(found?, size)?,
        },
        ListXattr { size } => match ops.xattrs.listxattr(caller, inode).await {
            Err(error) if is_removed(&error) => value(Bytes::new(), size)?,
            found => value(found?, size)?,
        },
        RemoveXattr { name } => done(ops.xattrs.removexattr(caller, inode, name).await?),
        Access { mask } => done(ops.rights.require(caller, inode, mask).await?),
        GetLock(lock) => {
            let held = locking.getlk(lock_request(caller, inode, lock)?).await?;
            let free = Reply::Lock { start: lock.start, end: lock.end, kind: libc::F_UNLCK, pid: 0 };
            held.map_or(free, |held| {
                let kind =
                    LOCK_TYPES.iter().find(|(_, mode)| *mode == held.mode()).map_or(0, |(kind, _)| *kind);
                Reply::Lock { start: held.start, end: held.end, kind, pid: held.pid }
            })
        }
        SetLock { lock, wait } => {
            let signal = signal.ok_or(Failure::Errno(libc::EINVAL))?;
            // Boxed, so that other requests need less memory.
            let is_granted =
                Box::pin(locking.setlk(lock_request(caller, inode, lock)?, caller.pid, wait, signal)).await?;
            is_granted.then_some(Reply::Empty).ok_or(Failure::Errno(libc::EAGAIN))?
        }
        Fallocate { handle, offset, length, mode } => {
            done(ops.ranges.fallocate(caller, &*usable(handle)?, offset, length, mode).await?)
        }
        Seek { handle, offset, whence } => {
            let offset = u64::try_from(offset).map_err(|_| Failure::Errno(libc::ENXIO))?;
            let found =
                space::lseek(&mount.parts.cluster, &mount.parts.pages, &*usable(handle)?, offset, whence)
                    .await?;
            Reply::Offset(found.ok_or(Failure::Errno(libc::ENXIO))?)
        }
        CopyRange { from, to, length } => {
            let (source, target) = (usable(from.0)?, usable(to.0)?);
            Reply::Size(ops.ranges.copy_file_range(caller, (&source, from.1), (&target, to.1), length).await?)
        }
        Destroy => Reply::Empty,
        Unsupported(errno) => return Err(Failure::Errno(errno)),
        Init(_) | Interrupt { .. } | Forget(_) => return Err(Failure::Errno(libc::EPROTO)),
    })
}

/// The kernel never closes a handle that it did not get, so that of an aborted request is released here.
async fn deliver(mount: &Arc<MountState>, unique: u64, opened: Opened) -> Result<Opened, Failure> {
    if mount.parts.requests.interrupts.complete(unique) {
        return Ok(opened);
    }
    mount.ops.writes.release(opened.handle).await;
    Err(Failure::Errno(libc::EINTR))
}

/// Answers with a value or, if `size` is 0, with its length.
fn value(value: Bytes, size: u32) -> Result<Reply, Failure> {
    match size as usize {
        0 => Ok(Reply::Size(value.len() as u32)),
        room if value.len() > room => Err(Failure::Errno(libc::ERANGE)),
        _ => Ok(Reply::Data(value)),
    }
}

fn lock_request(caller: Caller, inode: u64, lock: Lock) -> Result<LockRequest, Failure> {
    let (_, mode) =
        LOCK_TYPES.iter().find(|(kind, _)| *kind == lock.kind).ok_or(Failure::Errno(libc::EINVAL))?;
    let kind = if lock.is_flock { LockKind::Flock } else { LockKind::Fcntl };
    let end = lock.end.min(cairn_proto::lock::END_OF_FILE);
    let range = LockRange { start: lock.start, end, mode: (*mode).into(), pid: lock.pid };
    Ok(LockRequest {
        owner: LockOwner { inode, kind, id: lock.owner },
        range,
        handle: lock.handle,
        program: Program::of(caller),
    })
}
