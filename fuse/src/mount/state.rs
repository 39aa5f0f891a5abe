//! Builds the parts of a mount, and holds them.

use std::sync::Arc;

use cairn_engine::{Cluster, Handle};
use parking_lot::Mutex;

use crate::callers::Requests;
use crate::callers::activity::Activity;
use crate::device::Device;
use crate::device::request_timeout::RequestTimeout;
use crate::handles::export_handles::generation_of;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{KernelCache, KnownAttrs, PageCache, Replies};
use crate::ledger::Ledger;
use crate::ledger::entries::MountEntry;
use crate::locks::Locking;
use crate::locks::table::Locks;
use crate::losses::Losses;
use crate::operations::{Operations, Parts};
use crate::options::MountOptions;

/// One mount. Only this layer sees it whole: it passes requests to the operations, runs their background work, and hands over.
pub(crate) struct MountState {
    /// What was fixed when the kernel mounted.
    pub fixed: MountEntry,
    pub parts: Parts,
    pub ops: Operations,
    /// See [`crate::mount::bind_mounts`].
    pub bound_files: Mutex<Vec<Handle>>,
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
        let requests =
            Requests { timeout: RequestTimeout::of_this_kernel(), is_in_doubt, ..Requests::default() };
        let parts = build_parts(cluster, options, device, fixed, ledger, requests);

        let mount = Arc::new(MountState {
            fixed: fixed.clone(),
            ops: Operations::new(&parts),
            parts,
            bound_files: Mutex::default(),
        });

        mount.record_new_sessions();
        mount.parts.locking.observe_cluster();
        mount
    }

    /// Commits all uncommitted writes. Errors are logged; the unmount still reports lost writes.
    pub(crate) async fn flush_all(&self) {
        self.parts.cluster.release_files().await;
        self.parts.attrs.report_atimes().await;
        if let Err(error) = self.parts.cluster.write_back().await {
            tracing::error!(%error, "write-back failed: the latest writes are not committed");
        }
    }

    /// Whether no inode is open, and no close, access time or delegated operation is pending.
    pub(crate) fn is_idle(&self) -> bool {
        !self.parts.cluster.keeps_files()
            && self.parts.attrs.atimes.is_empty()
            && self.parts.cluster.is_flushed()
    }
}

/// Builds the layers from the bottom, so that a part can hold only those below it, and no two keep each other alive.
fn build_parts(
    cluster: Cluster,
    options: MountOptions,
    device: Device,
    fixed: &MountEntry,
    ledger: Arc<Ledger>,
    requests: Requests,
) -> Parts {
    let (options, device, requests) = (Arc::new(options), Arc::new(device), Arc::new(requests));
    let activity = Arc::<Activity>::default();
    let predecessors = fixed.successors;
    let files = Arc::new(OpenFiles::after(predecessors, cluster.clone()));

    // The record of the kernel's cache, and what acts on it.
    let cache = Arc::new(KernelCache::new(
        &options,
        cluster.uses_leases(),
        predecessors > 0,
        device.clone(),
        ledger.clone(),
    ));
    let last_paths = Arc::new(LastPaths::new(fixed.root));
    let attrs = Arc::new(KnownAttrs::new(cluster.clone(), options.clone(), cache.clone()));
    let generation = generation_of(&cluster.cluster_id());
    let pages = Arc::new(PageCache {
        cluster: cluster.clone(),
        options: options.clone(),
        device: device.clone(),
        device_number: fixed.device_number.clone(),
        generation,
        activity: activity.clone(),
        files: files.clone(),
        cache: cache.clone(),
        attrs: attrs.clone(),
    });
    let replies = Arc::new(Replies {
        cluster: cluster.clone(),
        options: options.clone(),
        device: device.clone(),
        generation,
        files: files.clone(),
        cache: cache.clone(),
        last_paths: last_paths.clone(),
        attrs: attrs.clone(),
        pages: pages.clone(),
    });

    // Locks come last: an unlock commits files, and reports their losses.
    let losses = Arc::new(Losses {
        cluster: cluster.clone(),
        options: options.clone(),
        device: device.clone(),
        files: files.clone(),
        cache: cache.clone(),
        pages: pages.clone(),
    });
    let locks = Arc::new(Locks::new(ledger.clone()));
    let locking = Arc::new(Locking {
        cluster: cluster.clone(),
        options: options.clone(),
        device_number: fixed.device_number.clone(),
        requests: requests.clone(),
        files: files.clone(),
        cache: cache.clone(),
        last_paths: last_paths.clone(),
        attrs: attrs.clone(),
        pages: pages.clone(),
        losses: losses.clone(),
        locks: locks.clone(),
    });

    Parts {
        cluster,
        options,
        device,
        ledger,
        requests,
        activity,
        files,
        cache,
        last_paths,
        attrs,
        pages,
        replies,
        losses,
        locks,
        locking,
        predecessors,
    }
}
