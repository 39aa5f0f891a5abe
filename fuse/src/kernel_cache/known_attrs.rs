//! The attributes of inodes as this mount knows them: the cluster's, with its own writes and reads on top.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_engine::{Cluster, File};
use cairn_proto::Result;
use cairn_proto::fs::Attr;
use cairn_proto::snapshot::is_inside;
use parking_lot::Mutex;

use crate::callers::credentials::ROOT;
use crate::device::attr::file_attr;
use crate::device::reply::Stat;
use crate::kernel_cache::atime::{AtimeTracker, updates_atime_now};
use crate::kernel_cache::node_refs::node;
use crate::kernel_cache::{Event, KernelCache};
use crate::options::MountOptions;
use crate::quirks::tar;

/// Fetches attributes, and adds what the cluster does not know yet.
pub(crate) struct KnownAttrs {
    pub atimes: AtimeTracker,
    /// Time of the last change through this mount that alters attributes of inodes it does not name, as an unlink does.
    indirect_change: Mutex<Instant>,

    cluster: Cluster,
    options: Arc<MountOptions>,
    cache: Arc<KernelCache>,
}

impl KnownAttrs {
    pub(crate) fn new(cluster: Cluster, options: Arc<MountOptions>, cache: Arc<KernelCache>) -> KnownAttrs {
        KnownAttrs {
            atimes: AtimeTracker::default(),
            indirect_change: Mutex::new(Instant::now()),
            cluster,
            options,
            cache,
        }
    }

    pub(crate) async fn current_attr(&self, inode: u64) -> Result<Attr> {
        let asked = Instant::now();
        Ok(self.merge_attrs(self.cluster.stat(&ROOT, node(inode), false).await?, asked))
    }

    /// Updates the attributes of an open file. Unlike with `getattr`, the kernel does not get them, so the
    /// record of what it has cached does not change.
    pub(crate) async fn refresh(&self, open: &File) -> Result<()> {
        let asked = Instant::now();
        let attr = self.cluster.stat(&ROOT, node(open.inode()), false).await?;
        open.learn_since(&attr, asked);
        Ok(())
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

    /// Returns attributes in the form that the kernel gets.
    pub(crate) fn kernel_attr(&self, attr: &Attr) -> Stat {
        let mut shown = self.options.attr_override.apply(file_attr(attr));
        if tar::needs_block(attr, || self.cluster.opened(attr.inode).is_some()) {
            shown.blocks = 1;
        }
        shown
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
}
