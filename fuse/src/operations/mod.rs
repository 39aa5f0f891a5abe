//! The operations that the kernel requests, by family. They do not know how a reply is sent.
//!
//! A family is a struct. Its fields are its own state, and then all parts that it can reach.

pub(crate) mod append_order;
pub(crate) mod attributes;
pub(crate) mod directories;
pub(crate) mod entries;
pub(crate) mod files;
pub(crate) mod ganesha;
pub(crate) mod handles;
pub(crate) mod lookup;
pub(crate) mod opens;
pub(crate) mod ranges;
pub(crate) mod reads;
pub(crate) mod remover;
pub(crate) mod rights;
pub(crate) mod root_path;
pub(crate) mod space;
pub(crate) mod sparse;
pub(crate) mod xattrs;

use std::sync::Arc;

use cairn_engine::Cluster;

use self::attributes::Attributes;
use self::directories::Directories;
use self::entries::Names;
use self::files::Writes;
use self::ganesha::GaneshaModes;
use self::lookup::Lookups;
use self::opens::Opens;
use self::ranges::Ranges;
use self::reads::Reads;
use self::rights::Rights;
use self::root_path::RootPath;
use self::xattrs::Xattrs;
use crate::callers::Requests;
use crate::callers::activity::Activity;
use crate::device::Device;
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{KernelCache, KnownAttrs, PageCache, Replies};
use crate::ledger::Ledger;
use crate::locks::Locking;
use crate::locks::table::Locks;
use crate::losses::Losses;
use crate::options::MountOptions;

/// The parts of the lower layers. Each family keeps those that it needs; none keeps this.
pub(crate) struct Parts {
    pub cluster: Cluster,
    pub options: Arc<MountOptions>,
    pub device: Arc<Device>,
    pub ledger: Arc<Ledger>,
    pub requests: Arc<Requests>,
    pub activity: Arc<Activity>,
    pub files: Arc<OpenFiles>,
    pub cache: Arc<KernelCache>,
    pub last_paths: Arc<LastPaths>,
    pub attrs: Arc<KnownAttrs>,
    pub pages: Arc<PageCache>,
    pub replies: Arc<Replies>,
    pub losses: Arc<Losses>,
    pub locks: Arc<Locks>,
    pub locking: Arc<Locking>,
    /// Number of processes that have served the mount before this one.
    pub predecessors: u64,
}

/// The families of operations of one mount.
pub(crate) struct Operations {
    pub rights: Arc<Rights>,
    pub root_path: Arc<RootPath>,
    pub lookups: Arc<Lookups>,
    pub xattrs: Arc<Xattrs>,
    pub ganesha: Arc<GaneshaModes>,
    pub attributes: Attributes,
    pub directories: Directories,
    pub names: Names,
    pub opens: Opens,
    pub reads: Reads,
    pub writes: Writes,
    pub ranges: Ranges,
}

impl Operations {
    pub(crate) fn new(parts: &Parts) -> Operations {
        // What other families build on.
        let rights = Arc::new(Rights::new(parts));
        let root_path = Arc::new(RootPath::new(parts));
        let lookups = Arc::new(Lookups::new(parts));
        let xattrs = Arc::new(Xattrs::new(parts, &rights));
        let ganesha = Arc::new(GaneshaModes::new(parts, &xattrs));

        Operations {
            attributes: Attributes::new(parts, &rights, &ganesha),
            directories: Directories::new(parts, &rights, &lookups),
            names: Names::new(parts, &xattrs, &ganesha),
            opens: Opens::new(parts, &rights, &lookups, &ganesha),
            reads: Reads::new(parts),
            writes: Writes::new(parts, &rights, &root_path),
            ranges: Ranges::new(parts, &rights),
            rights,
            root_path,
            lookups,
            xattrs,
            ganesha,
        }
    }
}
