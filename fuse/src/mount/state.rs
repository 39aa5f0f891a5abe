//! State shared by all operations of one mount.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_engine::{Cluster, File, Handle};
use cairn_proto::fs::{Attr, Cred, NodeRef};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{Result, path};
use parking_lot::Mutex;

use crate::callers::credentials::{Caller, ROOT};
use crate::callers::programs::Programs;
use crate::device::Device;
use crate::device::attr::file_attr;
use crate::device::reply::Stat;
use crate::device::request_timeout::RequestTimeout;
use crate::handles::export_handles::generation_of;
use crate::handles::{FileHandle, Handles};
use crate::kernel_cache::atime::{AtimeTracker, updates_atime_now};
use crate::kernel_cache::dentries::Name;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{Event, KernelCache};
use crate::ledger::entries::{FileEntry, MountEntry};
use crate::ledger::{Ledger, Recorded};
use crate::locks::table::Locks;
use crate::mount::requests::Requests;
use crate::mount::succession::leave::Activity;
use crate::operations::directories::Directories;
use crate::operations::root_path::RootPath;
use crate::operations::sparse::is_all_hole;
use crate::options::MountOptions;
use crate::quirks::ganesha::exclusive::ExclusiveCreates;
use crate::quirks::samba::streams::RemovedStreams;

/// One mount's view of a cluster.
pub(crate) struct MountState {
    pub cluster: Cluster,
    pub options: MountOptions,
    /// What was fixed when the kernel mounted.
    pub fixed: MountEntry,
    /// Generation of all inodes but the root.
    pub generation: u64,

    // The kernel.
    pub device: Arc<Device>,
    pub requests: Requests,
    pub cache: Arc<KernelCache>,

    // What programs hold.
    pub files: Handles<FileHandle>,
    pub directories: Directories,
    pub programs: Mutex<Programs>,
    pub locks: Locks,
    /// See [`crate::mount::bind_mounts`].
    pub bound_files: Mutex<Vec<Handle>>,

    // What file servers do in several requests.
    pub exclusive_creates: ExclusiveCreates,
    pub removed_streams: RemovedStreams,

    // Succession.
    pub ledger: Arc<Ledger>,
    pub activity: Activity,
    /// Files that a predecessor had open, and that were lost with it or deleted since.
    pub gone_files: Handles<Recorded<FileEntry>>,

    // What the engine does not track.
    pub atimes: AtimeTracker,
    pub last_paths: Arc<LastPaths>,
    pub root_path: RootPath,
    /// Time of the last change through this mount that alters attributes of inodes it does not name, as an unlink does.
    indirect_change: Mutex<Instant>,
}

/// Returns a reference to the inode itself.
pub(crate) fn node(inode: u64) -> NodeRef {
    NodeRef { inode, path: Bytes::new() }
}

/// Returns a reference to a name in a directory.
pub(crate) fn child((parent, name): Name<'_>) -> Result<NodeRef> {
    // The kernel passes names longer than any file system's limit.
    path::check_name(name)?;
    Ok(NodeRef { inode: parent.inode(), path: Bytes::copy_from_slice(name) })
}

impl MountState {
    /// Returns the state of a mount that serves no requests yet.
    pub(crate) fn new(
        cluster: Cluster,
        options: MountOptions,
        (device, fixed): (Device, &MountEntry),
        ledger: Arc<Ledger>,
        is_in_doubt: bool,
    ) -> Arc<MountState> {
        cluster.request_lease_renewals();
        let device = Arc::new(device);
        let cache = KernelCache::new(
            &options,
            cluster.uses_leases(),
            fixed.successors > 0,
            device.clone(),
            ledger.clone(),
        );
        let mount = Arc::new(MountState {
            fixed: fixed.clone(),
            generation: generation_of(&cluster.cluster_id()),
            cluster,
            device,
            requests: Requests {
                timeout: RequestTimeout::of_this_kernel(),
                is_in_doubt,
                ..Requests::default()
            },
            cache: Arc::new(cache),
            files: Handles::after(fixed.successors),
            directories: Directories::after(fixed.successors),
            programs: Mutex::default(),
            locks: Locks::new(ledger.clone()),
            bound_files: Mutex::default(),
            exclusive_creates: ExclusiveCreates::default(),
            removed_streams: RemovedStreams::default(),
            activity: Activity::default(),
            gone_files: Handles::after(fixed.successors),
            atimes: AtimeTracker::default(),
            last_paths: Arc::new(LastPaths::new(fixed.root)),
            root_path: RootPath::default(),
            indirect_change: Mutex::new(Instant::now()),
            options,
            ledger,
        });
        mount.record_new_sessions();
        let weak = Arc::downgrade(&mount);
        mount.cluster.on_session_lost(move |session| {
            if let Some(mount) = weak.upgrade() {
                let changed = mount.session_lost(session);
                mount.discard_expired_pages();
                cairn_host::spawn(async move {
                    for inode in changed {
                        mount.refresh_changed_pages(inode).await;
                    }
                });
            }
        });
        let weak = Arc::downgrade(&mount);
        mount
            .cluster
            .on_revoked(move |locks| weak.upgrade().iter().for_each(|mount| mount.locks_revoked(locks)));
        // A request may wait through an outage after its own check.
        let weak = Arc::downgrade(&mount);
        mount.cluster.fence_changes(move |request| {
            weak.upgrade().map_or(Ok(()), |mount| mount.check_fence_of_request(request))
        });
        mount
    }

    /// Returns the credentials that the namenode gets for the caller.
    pub(crate) fn cred(&self, caller: Caller) -> Cred {
        if self.options.default_permissions {
            return ROOT.clone();
        }
        Cred { uid: caller.uid, gid: caller.gid, groups: Vec::new() }
    }

    /// Records a change that alters attributes of inodes it does not name: those that were requested before are not used.
    pub(crate) fn note_indirect_change(&self) {
        *self.indirect_change.lock() = Instant::now();
    }

    /// Returns the age of an open file's attributes, if they may still be used.
    pub(crate) fn age_if_fresh(&self, file: &File) -> Option<Duration> {
        let changed = *self.indirect_change.lock();
        let age = file.confirmed().filter(|asked| *asked >= changed)?.elapsed();
        (age < self.options.attr_ttl).then_some(age)
    }

    /// Returns attributes just received, requested at `asked`, with this mount's uncommitted writes on top.
    pub(crate) fn merge_attrs(&self, attr: Attr, asked: Instant) -> Attr {
        let mut attr = match self.cluster.opened(attr.inode) {
            Some(open) => {
                open.learn_since(&attr, asked);
                open.attr()
            }
            None => attr,
        };
        self.atimes.apply(&mut attr);
        self.cache.tell(attr.inode, Event::AttrFetched(&attr));
        attr
    }

    /// Returns the open handles of a file.
    pub(crate) fn handles_of(&self, inode: u64) -> Vec<Arc<FileHandle>> {
        let numbers: Vec<u64> = self.programs.lock().handles_of(inode).collect();
        numbers.into_iter().filter_map(|number| self.files.get(number)).collect()
    }

    /// Commits all uncommitted writes. Errors are logged; the unmount still reports lost writes.
    pub(crate) async fn flush_all(&self) {
        self.cluster.release_files().await;
        self.report_atimes().await;
        if let Err(error) = self.cluster.write_back().await {
            tracing::error!(%error, "write-back failed: the latest writes are not committed");
        }
    }

    /// Returns attributes in the form that the kernel gets.
    pub(crate) fn kernel_attr(&self, attr: &Attr) -> Stat {
        let mut shown = self.options.attr_override.apply(file_attr(attr));
        if is_all_hole(attr) && self.cluster.opened(attr.inode).is_some() {
            // Programs may have written through mappings, and `tar` looks for no data in a file
            // without blocks.
            shown.blocks = 1;
        }
        shown
    }

    /// Records a read of the inode for its access time.
    pub(crate) fn record_read(&self, attr: &Attr) {
        if !self.options.read_only && !is_inside(attr.inode) {
            self.atimes.record(self.options.atime, attr);
        }
    }

    /// Whether the next read would update the access time: the kernel must not serve it from its page cache.
    pub(crate) fn read_updates_atime(&self, attr: &Attr) -> bool {
        let mut shown = *attr;
        self.atimes.apply(&mut shown);
        !self.options.read_only && !is_inside(attr.inode) && updates_atime_now(self.options.atime, &shown)
    }

    /// Reports recorded access times to the namenode.
    pub(crate) async fn report_atimes(&self) {
        self.atimes.report(&self.cluster, |inode| self.cluster.opened(inode).is_some()).await;
    }

    /// Whether no inode is open, and no close, access time or delegated operation is pending.
    pub(crate) fn is_idle(&self) -> bool {
        !self.cluster.keeps_files() && self.atimes.is_empty() && self.cluster.is_flushed()
    }
}
