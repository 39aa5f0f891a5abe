//! System calls that the mount makes on its own files, for what no notification can do.
//!
//! Only a reply lowers a size or changes the rights, and the kernel silently ignores one that anything has overtaken. So a thread
//! of the mount opens the node, and calls `statx` on it until the kernel has applied a reply.
//!
//! To have the changed pages of mappings written back, it calls `fdatasync`, which waits for the write requests on every kernel.
//! A notification also drops the pages, and on Linux 6.1 and 6.12 does not wait for those that `munmap` has sent off.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::mountinfo::mounts;
use cairn_proto::{ErrorCode, Result};
use parking_lot::RwLock;
use rustix::fs::{AtFlags, Mode, OFlags, Statx, StatxFlags};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{ALL, Event, Inode};
use crate::callers::proc;
use crate::callers::programs::Program;
use crate::device::Node;
use crate::device::reply::{Entry, KEEP_CACHE, NO_FLUSH, Opened, Reply, Stat};
use crate::device::request::{Header, Operation};
use crate::kernel_cache::PageCache;

/// Time after which a call is given up. It may wait for a lock in the kernel whose holder waits for the caller's request.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between two looks at the result of a call that has not returned.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Number of ignored replies after which a correction is given up.
const MAX_REPLIES: usize = 100;

/// A reference to a node in the kernel.
#[derive(Clone)]
pub(crate) struct KernelInode(Arc<OwnedFd>);

/// Whether the request that needs a node has the mount's root locked in the kernel. A lookup would wait for its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RootLock {
    Free,
    Held,
}

#[derive(Clone)]
enum Call {
    Lookup(Node),
    Correct(KernelInode),
    Sync,
}

/// The calls that threads of this process are making, by thread.
#[derive(Default)]
pub(crate) struct OwnCalls(RwLock<BTreeMap<u32, Call>>);

impl OwnCalls {
    /// Runs `work`, whose requests then belong to `call`.
    fn during<T>(&self, call: Call, work: impl FnOnce() -> T) -> T {
        let thread = nix::unistd::gettid().as_raw() as u32;
        self.0.write().insert(thread, call);
        let result = work();
        self.0.write().remove(&thread);
        result
    }
}

impl KernelInode {
    fn stat(&self, sync: AtFlags) -> Option<Statx> {
        rustix::fs::statx(&self.0, "", AtFlags::EMPTY_PATH | sync, StatxFlags::BASIC_STATS).ok()
    }

    fn open(&self) -> std::io::Result<std::fs::File> {
        std::fs::File::open(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// Causes no request.
    fn cached(&self) -> Option<Statx> {
        self.stat(AtFlags::STATX_DONT_SYNC)
    }

    /// Whether the kernel's size is at most this one.
    pub(crate) fn ends_within(&self, size: u64) -> bool {
        self.cached().is_some_and(|cached| cached.stx_size <= size)
    }

    fn agrees_with(&self, stat: &Stat) -> bool {
        self.cached().is_some_and(|it| {
            it.stx_size <= stat.size
                && [it.stx_mode.into(), it.stx_uid, it.stx_gid] == [stat.mode, stat.uid, stat.gid]
        })
    }
}

/// `None` if the path leads to another file.
fn open_if_same(path: &Path, inode: u64, device_number: &str) -> Option<KernelInode> {
    let file =
        KernelInode(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?.into());
    let cached = file.cached()?;
    (cached.stx_ino == inode && proc::is_on_device(&cached, device_number)).then_some(file)
}

/// Needs `CAP_DAC_READ_SEARCH`, but no lock of a directory.
fn open_by_handle(root: &OwnedFd, node: Node, generation: u64) -> Option<OwnedFd> {
    /// `FILEID_INO64_GEN`, and the length of such a handle.
    const FORM: (u32, u32) = (0x81, 12);
    let root = rustix::fs::openat(root, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let handle = [FORM.1, FORM.0, (node.0 >> 32) as u32, node.0 as u32, generation as u32];
    // SAFETY: the array has the layout of a `file_handle` of that length, and a new descriptor has no other owner.
    unsafe {
        let opened = libc::syscall(
            libc::SYS_open_by_handle_at,
            root.as_raw_fd(),
            handle.as_ptr(),
            libc::O_PATH | libc::O_CLOEXEC,
        );
        (opened >= 0).then(|| OwnedFd::from_raw_fd(opened as i32))
    }
}

impl PageCache {
    /// Returns the kernel's node of a file that `thread` uses; the kernel then ignores the replies in flight for it. `None`: the
    /// kernel is a model.
    pub(crate) async fn kernel_inode(
        self: &Arc<PageCache>,
        node: Node,
        thread: u32,
        root_lock: RootLock,
    ) -> Result<Option<KernelInode>> {
        if self.device.kernel.file().is_none() {
            return Ok(None);
        }
        let by_mount_point = move |pages: &PageCache| {
            let flags = OFlags::PATH | OFlags::CLOEXEC;
            let root_at = |point: &Path| {
                let root = KernelInode(rustix::fs::open(point, flags, Mode::empty()).ok()?.into());
                proc::is_on_device(&root.cached()?, &pages.device_number).then_some(root)
            };
            // The mount may have been moved, or be left only as a bind mount.
            let root = root_at(&pages.options.mount_point).or_else(|| {
                mounts()
                    .iter()
                    .filter(|it| it.device == pages.device_number)
                    .find_map(|it| root_at(&it.mount_point))
            })?;
            if let Some(file) = open_by_handle(&root.0, node, pages.generation) {
                pages.cache.tell(node.inode(), Event::AttrOutdated(None));
                return Some(KernelInode(file.into()));
            }
            if let Some(file) = pages.open_in_proc(node, thread) {
                return Some(file);
            }
            if root_lock == RootLock::Held {
                return None;
            }
            // Longer than the name of any file. The lookup waits for changes of the root.
            let name = format!("{:0256}", node.0);
            Some(KernelInode(rustix::fs::openat(&root.0, name, flags, Mode::empty()).ok()?.into()))
        };
        let open =
            move |pages: &PageCache| by_mount_point(pages).or_else(|| pages.open_in_proc(node, thread));
        let cause = match timeout(CALL_TIMEOUT, self.own_call(Call::Lookup(node), open).await).await {
            Ok(Ok(Some(kernel))) => return Ok(Some(kernel)),
            Ok(Ok(None)) => {
                "neither the mount point nor /proc leads to it; mount again, or read with O_DIRECT"
            }
            _ => "the mount's root is busy; try again",
        };
        Err(ErrorCode::Io.because(format!("the kernel's size of the file is unknown: {cause}")))
    }

    /// Finds a node among the descriptors and mappings of its users, if the mount is detached, covered or not searchable.
    fn open_in_proc(&self, node: Node, thread: u32) -> Option<KernelInode> {
        let inode = node.inode();
        // Aliases have the same numbers.
        if !proc::is_usable() || self.cache.get(inode, Inode::has_aliases) {
            return None;
        }
        let users = self.files.programs.lock().users_of(inode);
        let found = [thread]
            .into_iter()
            .chain(users.into_iter().filter_map(Program::process))
            .flat_map(proc::file_links)
            .find_map(|link| open_if_same(&link, inode, &self.device_number))?;
        self.cache.tell(inode, Event::AttrOutdated(None));
        Some(found)
    }

    /// Gives the kernel the rights of an open file, and its size if that is lower; only the latter drops pages. False: the kernel
    /// ignores all replies, as it does while a write beyond its size is under way.
    pub(crate) async fn correct(self: &Arc<PageCache>, inode: u64, kernel: &KernelInode) -> bool {
        let is_correct = || {
            self.cluster
                .opened(inode)
                .is_none_or(|open| kernel.agrees_with(&self.attrs.kernel_attr(&open.attr())))
        };
        let ask = async {
            for _ in (0..MAX_REPLIES).take_while(|_| !is_correct()) {
                let own = kernel.clone();
                let stat = move |_: &PageCache| own.stat(AtFlags::STATX_FORCE_SYNC);
                let mut call = self.own_call(Call::Correct(kernel.clone()), stat).await;
                // After it has set the size, the call waits for the pages that are being read, which may be the caller's.
                while timeout(CHECK_INTERVAL, &mut call).await.is_err() && !is_correct() {}
            }
        };
        let _ = timeout(CALL_TIMEOUT, ask).await;
        is_correct()
    }

    async fn own_call<T: Send + 'static>(
        self: &Arc<PageCache>,
        call: Call,
        work: impl FnOnce(&PageCache) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let (pages, notifying) = (Arc::clone(self), Arc::clone(&self.activity.notifying).read_owned().await);
        tokio::task::spawn_blocking(move || {
            let _notifying = notifying;
            pages.cache.own_calls.during(call, || work(&pages))
        })
    }

    /// Writes back those of these files that can be changed through a mapping, and returns them. The kernel does not say
    /// which are mapped.
    pub(crate) async fn write_pages_back(
        self: &Arc<PageCache>,
        mut inodes: Vec<u64>,
        root_lock: RootLock,
    ) -> Result<Vec<u64>> {
        let has_bytes = |inode| self.cluster.opened(inode).is_some_and(|open| open.attr().size > 0);
        inodes.retain(|&inode| self.cache.get(inode, Inode::is_mappable) && has_bytes(inode));
        for &inode in &inodes {
            if !self.sync_pages(inode, root_lock).await {
                let pages = self.clone();
                // In a task of its own, which outlasts the deadline of the request.
                let task = cairn_host::spawn(async move { pages.invalidate_pages(inode, ALL).await });
                task.await
                    .map_err(|error| ErrorCode::Io.because(format!("writing pages back: {error}")))??;
            }
        }
        Ok(inodes)
    }

    /// False if the mount is restarting or cannot open the file, or pages were refused.
    async fn sync_pages(self: &Arc<PageCache>, inode: u64, root_lock: RootLock) -> bool {
        let Ok(_syncing) = self.activity.syncing.try_read() else { return false };
        self.await_short_reads(inode).await;
        for node in self.cache.get(inode, Inode::all_nodes) {
            if !self.sync_node(node, root_lock).await {
                return false;
            }
        }
        true
    }

    async fn sync_node(self: &Arc<PageCache>, node: Node, root_lock: RootLock) -> bool {
        let Ok(Some(kernel)) = self.kernel_inode(node, 0, root_lock).await else { return false };
        let (pages, notifying) = (Arc::clone(self), Arc::clone(&self.activity.notifying).read_owned().await);
        let sync = move || {
            let _notifying = notifying;
            pages.cache.own_calls.during(Call::Sync, || kernel.open().and_then(|file| file.sync_data()))
        };
        self.device.in_notifier(sync).await.is_ok()
    }

    /// Returns the reply to a request of such a call.
    pub(crate) fn reply_to_own_call(&self, header: &Header, operation: &Operation) -> Option<Reply> {
        let call = self.cache.own_calls.0.read().get(&header.caller.pid)?.clone();
        let stat_of = |node: Node| Some(self.attrs.kernel_attr(&self.cluster.opened(node.inode())?.attr()));
        match (call, operation) {
            // No directory has this handle.
            (Call::Lookup(_), Operation::OpenDir { .. }) => {
                Some(Reply::Opened(Opened { handle: 0, flags: 0 }))
            }
            (Call::Lookup(node), Operation::Lookup { .. }) => {
                let stat = stat_of(node)?;
                // Or the lookup would apply the attributes, and wait for pages.
                self.cache.tell(node.inode(), Event::AttrOutdated(None));
                self.cache.tell(node.inode(), Event::Referenced(node, 1));
                Some(Reply::Entry(Entry { node, generation: self.generation, stat, ..Entry::default() }))
            }
            (Call::Correct(kernel), Operation::GetAttr { .. }) => {
                // If these change from now on, the kernel ignores the reply.
                let cached_size = kernel.cached()?.stx_size;
                let stat = stat_of(header.node)?;
                let stat = Stat { size: stat.size.min(cached_size), ..stat };
                self.cache.tell(header.node.inode(), Event::AttrCorrected(&stat));
                Some(Reply::Attr(stat, Duration::ZERO))
            }
            // No file has this handle. A killed process would wait for its own flush.
            (Call::Sync, Operation::Open { .. }) => {
                Some(Reply::Opened(Opened { handle: 0, flags: KEEP_CACHE | NO_FLUSH }))
            }
            (Call::Sync, Operation::Sync { .. }) => Some(Reply::Empty),
            (Call::Sync, Operation::GetAttr { .. }) => {
                let stat = stat_of(header.node)?;
                // Only a refresh may bring another client's size.
                self.cache.tell(header.node.inode(), Event::AttrOutdated(None));
                Some(Reply::Attr(stat, Duration::ZERO))
            }
            _ => None,
        }
    }
}
