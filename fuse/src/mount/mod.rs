//! Mounting: the session with the kernel, and its end.
//!
//! This is the top layer, and the only one that sees a whole mount ([`state`]). [`requests`] passes each request to its operation,
//! [`housekeeping`] has the tasks in the background, and with [`succession`] another process goes on.

pub(crate) mod bind_mounts;
pub(crate) mod housekeeping;
pub(crate) mod http_status;
pub(crate) mod mount_point;
pub(crate) mod polled;
pub(crate) mod requests;
pub(crate) mod state;
pub(crate) mod succession;
pub(crate) mod waits;

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::{io, thread};

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_host::mountinfo::mounted_at;
use cairn_host::sd_notify::Stored;
use cairn_ops::http::StatusSource;
use cairn_proto::fs::{FileKind, NodeRef};
use cairn_proto::{Error, ErrorCode, ROOT_INODE, Result};
use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;

use crate::callers::credentials::ROOT;
use crate::device::Device;
use crate::device::attach::{attach, fixed_options};
use crate::device::init::Terms;
use crate::device::request_timeout::RequestTimeout;
use crate::kernel_cache::last_paths::LastPaths;
use crate::ledger::Ledger;
use crate::ledger::entries::MountEntry;
use crate::ledger::replay_memory::{log_bytes, new_log};
use crate::losses::keep_in_ledger;
use crate::mount::housekeeping::{
    FOLLOW_INTERVAL, abort_overdue_requests, age_dentries, follow_open_files, forget_ended_processes,
    release_deferred_locks, release_ending_programs, report_atimes, update_ledger,
};
use crate::mount::http_status::HttpStatus;
use crate::mount::requests::dispatch;
use crate::mount::state::MountState;
use crate::mount::succession::leave::Leaving;
use crate::mount::waits::Waits;
use crate::options::MountOptions;

/// Mounts `cluster`, and returns as soon as the mount exists. Requests that have to wait run on the caller's runtime, which
/// must live as long as the mount.
pub fn mount(cluster: Cluster, options: MountOptions) -> BoxFuture<'static, Result<MountHandle>> {
    Box::pin(async move {
        if options.idmap && !options.default_permissions {
            return Err(ErrorCode::Invalid
                .because("mount option idmap: the kernel allows it only with default_permissions"));
        }
        let root = find_root(&cluster, &options.subdir).await?;
        let terms = terms(&cluster, &options);
        let mounted = tokio::task::spawn_blocking(move || mount_at(cluster, options, root, terms)).await;
        mounted.map_err(|error| ErrorCode::Io.because(format!("mounting: {error}")))?
    })
}

/// Returns the inode of the directory to mount. The mount stays with it, wherever it is moved.
pub(crate) async fn find_root(cluster: &Cluster, subdir: &str) -> Result<u64> {
    let at = NodeRef {
        inode: ROOT_INODE,
        path: Bytes::copy_from_slice(subdir.trim_start_matches('/').as_bytes()),
    };
    let failed = |error: Error| {
        let separator = if error.detail.is_empty() { "" } else { ": " };
        Error { detail: format!("subdir {subdir:?}{separator}{}", error.detail), ..error }
    };
    let attr = cluster.stat(&ROOT, at, true).await.map_err(failed)?;
    match attr.kind() {
        FileKind::Directory => Ok(attr.inode),
        _ => {
            Err(ErrorCode::NotDirectory
                .because(format!("subdir {subdir:?}: only a directory can be mounted")))
        }
    }
}

fn mount_at(cluster: Cluster, mut options: MountOptions, root: u64, terms: Terms) -> Result<MountHandle> {
    options.mount_point = mount_point::real_path(&options.mount_point)?;
    mount_point::check(&options)?;
    let (path, read_ahead_kib) = (options.mount_point.clone(), options.read_ahead_kib);
    let failed = |error: io::Error| ErrorCode::Io.because(format!("mounting on {}: {error}", path.display()));
    let device = Device::new(attach(&options).map_err(|error| mount_error(&path, &error))?, root);
    let started =
        initialize(cluster, options, device, terms, log_bytes()).map_err(failed).and_then(start_threads);
    let handle = started.inspect_err(|_| drop(mount_point::unmount(&path, true)))?;
    mount_point::raise_read_ahead(&path, read_ahead_kib);
    tracing::info!(mount_point = %path.display(), "mounted");
    Ok(handle)
}

/// Agrees with the kernel on a new mount, and starts its tasks.
pub(crate) fn initialize(
    cluster: Cluster,
    options: MountOptions,
    device: Device,
    terms: Terms,
    log_bytes: Option<u64>,
) -> io::Result<Arc<MountState>> {
    let (offer, ledger) = (device.init(terms)?, Arc::new(Ledger::create()?));
    let mut fixed = MountEntry {
        mount_point: options.mount_point.as_os_str().as_bytes().to_vec(),
        cluster_id: cluster.cluster_id(),
        root: device.root(),
        kernel_minor: offer.minor,
        can_resend: offer.can_resend(),
        default_permissions: options.default_permissions,
        allow_other: options.allow_other,
        fixed_options: fixed_options(&options),
        successors: 0,
        keeps_losses: true,
        replay_bytes: 0,
        has_long_setxattr: offer.has_long_setxattr(terms),
        has_explicit_invalidation: terms.explicit_invalidation,
        device_number: mounted_at(&options.mount_point).map(|mount| mount.device).unwrap_or_default(),
    };
    keep_in_ledger(&cluster, &ledger);
    if let Some(log) = new_log(&ledger, &mut fixed, log_bytes) {
        cluster.log_to(log);
    }
    Ok(start_tasks(MountState::new(cluster, options, (device, &fixed), ledger, false), &[]))
}

/// Starts the background work of a mount, and the requests that a predecessor has passed on.
pub(crate) fn start_tasks(mount: Arc<MountState>, passed_on: &[Bytes]) -> Arc<MountState> {
    let runtime = Handle::current();
    passed_on.iter().for_each(|message| dispatch::begin_again(&mount, &runtime, message));
    cairn_host::spawn(update_ledger(Arc::downgrade(&mount)));
    cairn_host::spawn(release_deferred_locks(Arc::downgrade(&mount)));
    cairn_host::spawn(forget_ended_processes(Arc::downgrade(&mount)));
    cairn_host::spawn(release_ending_programs(Arc::downgrade(&mount)));
    cairn_host::spawn(age_dentries(Arc::downgrade(&mount)));
    cairn_host::spawn(follow_open_files(Arc::downgrade(&mount), mount.parts.cluster.uses_leases()));
    cairn_host::spawn(report_atimes(Arc::downgrade(&mount)));
    cairn_host::spawn(Waits(Arc::downgrade(&mount)).log());
    if let Some(within) = mount.parts.requests.timeout.max_duration() {
        mount.parts.requests.timeout.warn_if_below(mount.parts.cluster.operation_timeout());
        cairn_host::spawn(abort_overdue_requests(Arc::downgrade(&mount), within));
    }
    mount
}

/// Starts the threads that read the kernel's requests, and the task that follows its table of mounts.
pub(crate) fn start_threads(mount: Arc<MountState>) -> Result<MountHandle> {
    let runtime = Handle::current();
    let (mount_point, weak) = (mount.parts.options.mount_point.clone(), Arc::downgrade(&mount));
    let last_paths = mount.parts.last_paths.clone();
    cairn_host::spawn(bind_mounts::follow(weak.clone()));
    let end = Arc::<SessionEnd>::default();
    let ended = end.clone();
    let session = move || {
        let served = serve(&mount, &runtime);
        mount.bound_files.lock().clear();
        if !mount.is_idle() {
            runtime.block_on(mount.flush_all());
        }
        drop(mount);
        ended.set(served.map_err(|error| ErrorCode::Io.because(format!("the FUSE session: {error}"))));
    };
    let started = thread::Builder::new().name("cairn-mount".into()).spawn(session);
    started.map_err(|error| ErrorCode::Io.because(format!("starting the mount's threads: {error}")))?;
    Ok(MountHandle { mount_point, ended: end, mount: weak, last_paths })
}

pub(crate) fn terms(cluster: &Cluster, options: &MountOptions) -> Terms {
    // The kernel then checks permissions in any case. A list does not match attributes that are overridden.
    let acls = options.default_permissions && options.attr_override.is_empty();
    Terms {
        acls,
        // Reads have to ask if the checks of open files cannot keep `attr_timeout`.
        explicit_invalidation: cluster.uses_leases() && options.attr_ttl >= FOLLOW_INTERVAL.0,
        idmap: options.idmap,
        read_ahead_bytes: u32::try_from(options.read_ahead_kib.saturating_mul(1024)).unwrap_or(u32::MAX),
        request_timeout: RequestTimeout::of_this_kernel().seconds(),
    }
}

/// Serves the kernel's requests in this thread and further ones, until the file system is unmounted.
fn serve(mount: &Arc<MountState>, runtime: &Handle) -> io::Result<()> {
    let run = || dispatch::run(mount, runtime);
    thread::scope(|scope| {
        let start = |_| thread::Builder::new().name("cairn-mount".into()).spawn_scoped(scope, run);
        let others: Vec<_> = (1..mount.parts.options.threads).map(start).collect();
        let served = run();
        let panicked = |_| Err(io::Error::other("a thread has panicked"));
        others.into_iter().try_for_each(|thread| thread?.join().unwrap_or_else(panicked)).and(served)
    })
}

fn mount_error(path: &Path, error: &io::Error) -> Error {
    let (code, remedy) = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            (ErrorCode::NotPermitted, "; only root, or a user with fusermount3, can")
        }
        io::ErrorKind::NotFound => (ErrorCode::NotFound, ""),
        io::ErrorKind::InvalidInput => (ErrorCode::Invalid, ""),
        _ => (ErrorCode::Io, ""),
    };
    code.because(format!("mounting on {}: {error}{remedy}", path.display()))
}

/// Result of a session, once it has ended.
#[derive(Default)]
struct SessionEnd {
    result: Mutex<Option<Result<()>>>,
    changed: Condvar,
}

impl SessionEnd {
    fn set(&self, result: Result<()>) {
        *self.result.lock() = Some(result);
        self.changed.notify_all();
    }

    fn wait(&self) -> Result<()> {
        let mut result = self.result.lock();
        loop {
            if let Some(result) = result.as_ref() {
                return result.clone();
            }
            self.changed.wait(&mut result);
        }
    }

    fn is_set(&self) -> bool {
        self.result.lock().is_some()
    }
}

/// A mount that is being served. Dropping it detaches the mount; [`MountHandle::unmount`] ends
/// it in good order.
pub struct MountHandle {
    mount_point: PathBuf,
    ended: Arc<SessionEnd>,
    mount: Weak<MountState>,
    last_paths: Arc<LastPaths>,
}

impl MountHandle {
    /// Returns the status and metrics of the mount, for the HTTP server.
    pub fn status_source(&self) -> Arc<dyn StatusSource> {
        Arc::new(HttpStatus { mount: self.mount.clone() })
    }

    /// Returns a view of what the mount waits for.
    pub fn waits(&self) -> Waits {
        Waits(self.mount.clone())
    }

    /// Returns the mount point.
    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Returns the numbers of the file system, as `0:52`, until it has ended. Unlike the mount point, they stay with it.
    pub fn device_number(&self) -> Option<String> {
        self.connected().map(|mount| mount.fixed.device_number.clone()).filter(|number| !number.is_empty())
    }

    /// Returns the mount until the kernel has ended it. Its last writes can take minutes longer, during which another mount
    /// may get its path and its device number.
    fn connected(&self) -> Option<Arc<MountState>> {
        self.mount
            .upgrade()
            .filter(|mount| !self.ended.is_set() && !mount.parts.device.kernel.is_disconnected())
    }

    /// Returns the files that a keeper has to have, so that the mount outlives this process.
    pub fn kept_files(&self) -> io::Result<Stored> {
        self.mount.upgrade().map_or(Ok(Stored::new()), |mount| mount.kept_files())
    }

    /// Commits everything, and makes programs wait for a successor. After an error, the mount goes on as before.
    pub fn leave(&self) -> BoxFuture<'_, Result<Leaving>> {
        Box::pin(async move {
            self.mount.upgrade().ok_or_else(|| ErrorCode::Invalid.because("it is unmounted"))?.leave().await
        })
    }

    /// Makes all further requests fail, and waits for those that have begun and for the changed pages of mappings. The mount
    /// acknowledges nothing afterwards.
    pub async fn refuse_requests(&self) {
        if let Some(mount) = self.mount.upgrade() {
            mount.refuse_requests().await;
        }
    }

    /// From now on, a `close` or a change of names or attributes returns only when it is applied, also in a delegated directory.
    pub fn write_through(&self) {
        if let Some(mount) = self.mount.upgrade() {
            mount.parts.activity.writes_through.store(true, Ordering::Release);
        }
    }

    /// Returns the files of which [`MountHandle::refuse_requests`] may still get changed pages.
    pub fn awaited_pages(&self) -> Vec<u64> {
        self.mount.upgrade().map_or_else(Vec::new, |mount| mount.awaited_pages())
    }

    /// Returns the path by which a program has last reached an inode, for messages. An unknown part reads `(inode N)`.
    pub fn last_path(&self, inode: u64) -> PathBuf {
        self.last_paths.of(inode, &self.mount_point)
    }

    /// Returns the number of requests so far, or `None` while a file or directory is open. Nobody has used the mount
    /// between two calls that return the same number.
    pub fn requests_if_closed(&self) -> Option<u64> {
        let mount = self.mount.upgrade()?;
        (mount.parts.files.open.all().is_empty() && mount.ops.directories.open.all().is_empty())
            .then(|| mount.parts.requests.metrics.count())
    }

    /// Waits until the mount is unmounted, by any process, and all writes are committed.
    ///
    /// Blocks the thread: on a runtime, call it through `spawn_blocking`.
    pub fn wait(&self) -> Result<()> {
        self.ended.wait()
    }

    /// Unmounts and waits until all writes are committed. Fails with `Busy` while files are open.
    ///
    /// Blocks the thread: on a runtime, call it through `spawn_blocking`.
    pub fn unmount(&self) -> Result<()> {
        if self.connected().is_some() {
            mount_point::unmount(&self.mount_point, false)?;
        }
        self.ended.wait()
    }

    /// Detaches the mount from the directory tree at once. Open files are still served until they are closed.
    pub fn detach(&self) -> Result<()> {
        if self.connected().is_none() {
            return Ok(());
        }
        mount_point::unmount(&self.mount_point, true)
    }
}

impl Drop for MountHandle {
    fn drop(&mut self) {
        if let Err(error) = self.detach() {
            tracing::warn!(mount_point = %self.mount_point.display(), %error, "unmount failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_waiter_gets_the_result_of_the_session() {
        let ended = Arc::new(SessionEnd::default());
        let waiting = ended.clone();
        let waiter = thread::spawn(move || waiting.wait());
        ended.set(Err(ErrorCode::Io.into()));
        assert_eq!(waiter.join().unwrap(), Err(ErrorCode::Io.into()));
        assert_eq!(ended.wait(), Err(ErrorCode::Io.into()));
    }
}
