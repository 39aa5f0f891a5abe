//! Versions of attributes and pages cached by the kernel, so that an open knows which of them are stale.
//!
//! Close-to-open: an open here must see the data that another client committed before its close returned,
//! although the kernel would use its cached attributes and pages for a while. An inode without a record
//! counts as stale, so records can be evicted safely and the memory is bounded. Only one version outlasts a
//! record, until the kernel forgets the inode, so that an unchanged file keeps its pages and its access control list.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use cairn_engine::ContentMark;
use cairn_proto::fs::Attr;
use parking_lot::Mutex;

use super::retention::Retention;
use crate::device::Node;
use crate::device::reply::Stat;

/// Maximum number of inodes per generation; there are two.
const GENERATION_INODES: usize = 32 << 10;
/// Maximum number of files without a record whose pages stay valid. Their table then takes 34 to 68 MiB.
const MAX_IDLE_FILES: usize = 1_800_000;
/// Maximum number of other inodes without a record whose attributes stay valid, in 9 to 17 MiB.
const MAX_IDLE_INODES: usize = 450_000;
/// Time after which no reply to the kernel is still in flight.
const IN_FLIGHT: Duration = Duration::from_secs(60);

/// The attributes that the kernel may have cached.
///
/// Of two replies that were in flight at once, the kernel applies the first and drops the
/// second, whichever is newer (`fuse_change_attributes`). So the latest version is certain to
/// be cached only if it was the only one sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CachedAttrs {
    /// There is no record.
    #[default]
    Unknown,
    /// No attributes were sent since the kernel's were invalidated.
    Invalid,
    Only(u64),
    Ambiguous,
}

/// The mode, the owner and the group that the kernel has.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum CachedRights {
    #[default]
    NotSent,
    Only([u32; 3]),
    Ambiguous,
}

impl From<&Stat> for CachedRights {
    fn from(stat: &Stat) -> CachedRights {
        CachedRights::Only([stat.mode, stat.uid, stat.gid])
    }
}

/// An open that has the kernel drop the pages. The kernel does so after the reply, and other opens can return meanwhile. So the
/// old pages are gone only when a request comes through the new descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageDrop(NonZeroU64);

#[derive(Clone, Copy, Default)]
struct CachedVersions {
    attributes: CachedAttrs,
    /// The version sent last.
    latest: u64,
    /// The file's version when the kernel's attributes were last invalidated.
    invalidated_at: u64,
    /// The version of the pages; `None` if they are not known to be valid.
    pages: Option<u64>,
    /// Until this drop or a later one is confirmed, the kernel may have older ones.
    pending_drop: Option<PageDrop>,
    /// The kernel has evicted the inode since its last open. A hint only: the message may be late.
    is_forgotten: bool,
    /// The bounds of the kernel's size.
    least_size: u64,
    most_size: u64,
    rights: CachedRights,
    retention: Retention,
    /// Whether the inode had an access control list, and the version at which that was so.
    acl: Option<(u64, bool)>,
}

impl CachedVersions {
    /// Whether the version of the pages says all about them and the kernel's size, so that it can outlast the record.
    fn is_certain(&self) -> bool {
        self.pending_drop.is_none() && self.least_size == self.most_size
    }
}

#[derive(Default)]
struct Generations {
    young: HashMap<u64, CachedVersions>,
    old: HashMap<u64, CachedVersions>,
    /// The versions of the pages in evicted records, until the next open.
    idle_pages: HashMap<u64, u64>,
    /// The versions of the access control lists in the other evicted records.
    idle_acls: HashMap<u64, u64>,
    /// The kernel has inodes from an earlier process.
    is_inherited: bool,
    /// When records were last evicted.
    evicted_at: Option<Instant>,
    /// Number of [`PageDrop`]s so far.
    drops: u64,
}

impl Generations {
    fn entry(&mut self, inode: u64) -> &mut CachedVersions {
        if self.young.len() >= GENERATION_INODES {
            if !self.old.is_empty() {
                self.evicted_at = Some(Instant::now());
            }
            let evicted = std::mem::replace(&mut self.old, std::mem::take(&mut self.young));
            evicted.into_iter().for_each(|(inode, record)| self.keep_version(inode, &record));
        }
        self.young.entry(inode).or_insert_with(|| self.old.get(&inode).copied().unwrap_or_default())
    }

    fn keep_version(&mut self, inode: u64, evicted: &CachedVersions) {
        if evicted.is_forgotten || self.old.contains_key(&inode) {
            return;
        }
        match (evicted.pages, evicted.acl) {
            (Some(version), _) if evicted.is_certain() && self.idle_pages.len() < MAX_IDLE_FILES => {
                self.idle_pages.insert(inode, version);
            }
            (_, Some((version, _))) if self.idle_acls.len() < MAX_IDLE_INODES => {
                self.idle_acls.insert(inode, version);
            }
            _ => {}
        }
    }

    /// Whether an inode's record may have been evicted while a reply with older attributes is in flight.
    fn may_have_evicted(&self) -> bool {
        self.evicted_at.is_some_and(|at| at.elapsed() < IN_FLIGHT)
    }
}

/// Versions that the kernel has got.
#[derive(Default)]
pub(crate) struct KernelCache {
    generations: Mutex<Generations>,
}

impl KernelCache {
    /// Records attributes that are sent to the kernel, and were requested after the kernel's request arrived.
    pub(crate) fn record_sent(&self, attr: &Attr) {
        let mut generations = self.generations.lock();
        // Requests after an invalidation get the version of that time, or a later one. An older version
        // belongs to an earlier request, whose reply the kernel drops.
        if attr.version >= generations.entry(attr.inode).invalidated_at {
            KernelCache::record(&mut generations, attr);
        }
    }

    /// As [`KernelCache::record_sent`], for attributes that were known already.
    pub(crate) fn record_sent_known(&self, attr: &Attr) {
        KernelCache::record(&mut self.generations.lock(), attr);
    }

    fn record(generations: &mut Generations, attr: &Attr) {
        let before = generations.entry(attr.inode).attributes;
        if generations.idle_pages.get(&attr.inode).is_some_and(|version| *version != attr.version) {
            // The kernel may get another size.
            generations.idle_pages.remove(&attr.inode);
        }
        let known = match before {
            CachedAttrs::Unknown if generations.may_have_evicted() => CachedAttrs::Ambiguous,
            CachedAttrs::Unknown | CachedAttrs::Invalid => CachedAttrs::Only(attr.version),
            CachedAttrs::Only(version) if version != attr.version => CachedAttrs::Ambiguous,
            known => known,
        };
        let record = generations.entry(attr.inode);
        let is_applied = known != before && known != CachedAttrs::Ambiguous;
        record.least_size = if is_applied { attr.size } else { record.least_size.min(attr.size) };
        record.most_size = record.most_size.max(attr.size);
        record.attributes = known;
        record.latest = attr.version;
        // A delayed reply must not hide a list that was set since.
        if record.acl.is_none_or(|(version, _)| version <= attr.version) {
            record.acl = Some((attr.version, attr.acl));
        }
    }

    /// Whether the inode is known to have no access control list. The kernel drops its cached lists whenever
    /// it applies attributes, so this is as fresh as its cached attributes.
    pub(crate) fn has_no_acl(&self, inode: u64) -> bool {
        self.generations.lock().entry(inode).acl.is_some_and(|(_, acl)| !acl)
    }

    /// Whether the kernel may have an access control list of an earlier version, or the lack of one. It keeps that when
    /// it gets attributes with a name that is new to it.
    pub(crate) fn may_have_other_acl(&self, attr: &Attr) -> bool {
        let mut generations = self.generations.lock();
        if let Some((version, had_one)) = generations.entry(attr.inode).acl {
            return version < attr.version && (had_one || attr.acl);
        }
        let kept = [&generations.idle_pages, &generations.idle_acls].map(|idle| idle.get(&attr.inode));
        (generations.is_inherited || generations.evicted_at.is_some()) && !kept.contains(&Some(&attr.version))
    }

    /// Records that an earlier process has served this mount.
    pub(crate) fn note_inherited(&self) {
        self.generations.lock().is_inherited = true;
    }

    /// Whether the kernel's attributes, if it still has any, can only be of this version.
    pub(crate) fn attributes_are(&self, inode: u64, version: u64) -> bool {
        let sent = self.generations.lock().entry(inode).attributes;
        sent == CachedAttrs::Only(version) || sent == CachedAttrs::Invalid
    }

    /// As [`KernelCache::attributes_are`], for a file that only this mount can change: the kernel has seen
    /// every write to it.
    pub(crate) fn latest_is(&self, inode: u64, version: u64) -> bool {
        self.generations.lock().entry(inode).latest == version
    }

    /// Records an invalidation. `invalidate` makes the kernel drop its cached attributes, and the replies that
    /// are in flight. The inode has at least this version.
    pub(crate) fn invalidate_attributes(&self, inode: u64, version: u64, invalidate: impl FnOnce()) {
        let mut generations = self.generations.lock();
        // Under the lock: attributes recorded from now on belong to a reply that is sent after
        // the invalidation.
        invalidate();
        let record = generations.entry(inode);
        record.attributes = CachedAttrs::Invalid;
        record.invalidated_at = record.invalidated_at.max(version);
    }

    /// Records an open at this version and content. `are_current` decides about the pages, given whether they are of this version:
    /// the file did not change between two opens at one version. Returns `None` if the kernel may keep them.
    pub(crate) fn open(
        &self,
        inode: u64,
        (version, content): (u64, Option<ContentMark>),
        are_current: impl FnOnce(bool) -> bool,
    ) -> Option<PageDrop> {
        let mut generations = self.generations.lock();
        let recorded = generations.entry(inode).pages.replace(version);
        let are_current = are_current(recorded.or(generations.idle_pages.remove(&inode)) == Some(version));
        let next = PageDrop(NonZeroU64::MIN.saturating_add(generations.drops));
        generations.drops += 1;
        let record = generations.entry(inode);
        record.is_forgotten = false;
        if !are_current {
            record.pending_drop = Some(next);
            record.retention.restart(&record.retention.clone(), content);
        }
        record.pending_drop
    }

    /// Returns the drop that is not confirmed yet.
    pub(crate) fn pending_drop(&self, inode: u64) -> Option<PageDrop> {
        self.generations.lock().entry(inode).pending_drop
    }

    /// Records that the kernel has dropped all pages since this drop was asked for.
    pub(crate) fn confirm_drop(&self, inode: u64, done: PageDrop) {
        self.generations.lock().entry(inode).pending_drop.take_if(|pending| *pending <= done);
    }

    /// Reads or changes what decides whether the pages outlast a change.
    pub(crate) fn retention<T>(&self, inode: u64, work: impl FnOnce(&mut Retention) -> T) -> T {
        work(&mut self.generations.lock().entry(inode).retention)
    }

    /// Records that the kernel has evicted nodes, with their pages.
    pub(crate) fn forget(&self, nodes: &[(Node, u64)]) {
        let Generations { young, old, idle_pages, idle_acls, .. } = &mut *self.generations.lock();
        for inode in nodes.iter().map(|(node, _)| node.inode()) {
            idle_pages.remove(&inode);
            idle_acls.remove(&inode);
            if let Some(record) = young.get_mut(&inode).or_else(|| old.get_mut(&inode)) {
                record.is_forgotten = true;
                record.retention.outdate();
            }
        }
    }

    /// Whether the kernel may have pages from before this version, of a file that is open.
    pub(crate) fn has_older_pages(&self, inode: u64, version: u64) -> bool {
        self.generations.lock().entry(inode).pages.is_none_or(|pages| pages < version)
    }

    /// Records that the kernel has dropped all pages that were read before the file had this version, and has its size.
    pub(crate) fn refreshed(&self, attr: &Attr) {
        let mut generations = self.generations.lock();
        let record = generations.entry(attr.inode);
        // An open may have recorded a newer version meanwhile.
        record.pages = record.pages.max(Some(attr.version));
        record.least_size = attr.size;
        record.most_size = record.most_size.max(attr.size);
    }

    /// Records that the kernel still has the size of a file that has not changed since its record was evicted. Raising an
    /// unknown size would drop the pages.
    pub(crate) fn recall_size(&self, attr: &Attr) {
        let mut generations = self.generations.lock();
        if generations.idle_pages.get(&attr.inode) == Some(&attr.version) {
            let record = generations.entry(attr.inode);
            (record.least_size, record.most_size) = (attr.size, record.most_size.max(attr.size));
        }
    }

    /// Returns a size that the kernel's is not below.
    pub(crate) fn least_size(&self, inode: u64) -> u64 {
        self.generations.lock().entry(inode).least_size
    }

    /// Records that the kernel changes its size by itself, as after a write or a truncation.
    pub(crate) fn resized(&self, inode: u64, change: impl Fn(u64) -> u64) {
        let mut generations = self.generations.lock();
        let record = generations.entry(inode);
        (record.least_size, record.most_size) = (change(record.least_size), change(record.most_size));
    }

    /// Records a size that the kernel may get.
    pub(crate) fn may_have_size(&self, inode: u64, size: u64) {
        let mut generations = self.generations.lock();
        let record = generations.entry(inode);
        (record.least_size, record.most_size) = (record.least_size.min(size), record.most_size.max(size));
    }

    /// Has the next open raise the kernel's size.
    pub(crate) fn forget_least_size(&self, inode: u64) {
        self.generations.lock().entry(inode).least_size = 0;
    }

    /// Returns a size that the kernel's is not above.
    pub(crate) fn most_size(&self, inode: u64) -> u64 {
        self.generations.lock().entry(inode).most_size
    }

    /// Records the rights in a reply.
    pub(crate) fn show(&self, inode: u64, stat: &Stat) {
        let mut generations = self.generations.lock();
        let rights = &mut generations.entry(inode).rights;
        let is_certain = [CachedRights::NotSent, stat.into()].contains(rights);
        *rights = if is_certain { stat.into() } else { CachedRights::Ambiguous };
    }

    /// Records attributes that the kernel applies in any case.
    pub(crate) fn replaced(&self, inode: u64, stat: &Stat) {
        self.resized(inode, |_| stat.size);
        self.generations.lock().entry(inode).rights = stat.into();
    }

    /// Whether the kernel needs this reply neither to check permissions nor to lower its size.
    pub(crate) fn can_ignore(&self, inode: u64, stat: &Stat) -> bool {
        let record = *self.generations.lock().entry(inode);
        record.most_size <= stat.size && record.rights == stat.into()
    }

    /// Marks the kernel's pages as invalid, because written data is lost that the kernel may still have: the
    /// next open keeps neither its pages nor the size.
    pub(crate) fn mark_pages_invalid(&self, inode: u64) {
        let mut generations = self.generations.lock();
        let record = generations.entry(inode);
        (record.pages, record.attributes) = (None, CachedAttrs::Ambiguous);
        record.retention.outdate();
        generations.idle_pages.remove(&inode);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attr(inode: u64, version: u64) -> Attr {
        Attr { inode, version, ..Attr::default() }
    }

    /// Opens a file and reads from it. Returns whether the open has kept the pages.
    fn keep_pages(kernel_cache: &KernelCache, inode: u64, version: u64) -> bool {
        let drop = kernel_cache.open(inode, (version, None), |is_same| is_same);
        drop.inspect(|drop| kernel_cache.confirm_drop(inode, *drop)).is_none()
    }

    #[test]
    fn no_open_keeps_pages_that_an_earlier_one_may_still_be_dropping() {
        let kernel_cache = KernelCache::default();
        let open = |version| kernel_cache.open(5, (version, None), |is_same| is_same);
        let (old, first) = (open(1).unwrap(), open(2).unwrap());
        kernel_cache.confirm_drop(5, old);
        assert_eq!(kernel_cache.open(5, (2, None), |_| true), Some(first));
        kernel_cache.confirm_drop(5, open(2).unwrap());
        assert_eq!(open(2), None);
    }

    #[test]
    fn the_size_of_an_unchanged_file_outlasts_its_record() {
        let kernel_cache = KernelCache::default();
        let file = |inode, version| Attr { size: 700, ..attr(inode, version) };
        for inode in 1..=3 {
            kernel_cache.record_sent(&file(inode, 9));
            keep_pages(&kernel_cache, inode, 9);
        }
        kernel_cache.forget_least_size(3);
        (10..10 + 2 * GENERATION_INODES as u64).for_each(|inode| kernel_cache.record_sent(&attr(inode, 1)));
        // A delayed reply.
        kernel_cache.record_sent(&attr(2, 8));
        let sizes = [1, 2, 3].map(|inode| {
            kernel_cache.record_sent(&file(inode, 9));
            kernel_cache.recall_size(&file(inode, 9));
            kernel_cache.least_size(inode)
        });
        assert_eq!(sizes, [700, 0, 0]);
    }

    #[test]
    fn a_late_answer_does_not_hide_a_list() {
        let kernel_cache = KernelCache::default();
        assert!(!kernel_cache.has_no_acl(5));
        kernel_cache.record_sent(&attr(5, 1));
        assert!(kernel_cache.has_no_acl(5));
        kernel_cache.record_sent(&Attr { acl: true, ..attr(5, 3) });
        kernel_cache.record_sent(&attr(5, 2));
        assert!(!kernel_cache.has_no_acl(5));
        kernel_cache.record_sent(&attr(5, 4));
        assert!(kernel_cache.has_no_acl(5));
    }

    #[test]
    fn without_a_record_only_an_unchanged_inode_keeps_its_list() {
        let (first, successor) = (KernelCache::default(), KernelCache::default());
        successor.note_inherited();
        assert!(!first.may_have_other_acl(&attr(5, 1)), "the kernel has never had it");
        assert!(successor.may_have_other_acl(&attr(5, 1)));
        (1..4 * GENERATION_INODES as u64).for_each(|inode| first.record_sent(&attr(inode, 1)));
        assert!(!first.may_have_other_acl(&attr(5, 1)));
        assert!(first.may_have_other_acl(&attr(5, 2)));
    }

    #[test]
    fn pages_are_kept_from_one_open_to_the_next_of_the_same_version() {
        let kernel_cache = KernelCache::default();
        assert!(!keep_pages(&kernel_cache, 5, 1));
        assert!(keep_pages(&kernel_cache, 5, 1));
        assert!(!keep_pages(&kernel_cache, 5, 2));
        assert!(!keep_pages(&kernel_cache, 5, 1));
        kernel_cache.mark_pages_invalid(5);
        assert!(!keep_pages(&kernel_cache, 5, 1));
        assert!(keep_pages(&kernel_cache, 5, 1));
    }

    #[test]
    fn attributes_are_trusted_only_if_the_kernel_was_sent_no_others() {
        let kernel_cache = KernelCache::default();
        assert!(!kernel_cache.attributes_are(5, 1), "not remembered");
        kernel_cache.record_sent(&attr(5, 1));
        kernel_cache.record_sent(&attr(5, 1));
        assert!(kernel_cache.attributes_are(5, 1) && !kernel_cache.attributes_are(5, 2));
        kernel_cache.record_sent(&attr(5, 2));
        assert!(!kernel_cache.attributes_are(5, 2), "it may have dropped the newer answer");
        kernel_cache.invalidate_attributes(5, 2, || {});
        kernel_cache.record_sent(&attr(5, 1));
        assert!(kernel_cache.attributes_are(5, 2), "it has none, and drops what was under way");
        kernel_cache.record_sent(&attr(5, 2));
        assert!(kernel_cache.attributes_are(5, 2) && !kernel_cache.attributes_are(5, 3));
        kernel_cache.record_sent(&attr(5, 3));
        assert!(kernel_cache.latest_is(5, 3) && !kernel_cache.latest_is(5, 2));
    }

    #[test]
    fn a_change_under_an_open_file_is_noticed_whatever_its_times_say() {
        let kernel_cache = KernelCache::default();
        keep_pages(&kernel_cache, 5, 2);
        assert!(!kernel_cache.has_older_pages(5, 2));
        assert!(!kernel_cache.has_older_pages(5, 1), "an answer that was long on its way");
        assert!(kernel_cache.has_older_pages(5, 3));
        kernel_cache.refreshed(&attr(5, 3));
        assert!(!kernel_cache.has_older_pages(5, 3) && keep_pages(&kernel_cache, 5, 3));
        kernel_cache.mark_pages_invalid(5);
        assert!(kernel_cache.has_older_pages(5, 3), "what was written is lost");
    }

    #[test]
    fn a_larger_size_counts_only_if_the_kernel_has_certainly_applied_it() {
        let kernel_cache = KernelCache::default();
        kernel_cache.record_sent(&Attr { size: 100, ..attr(5, 1) });
        kernel_cache.record_sent(&Attr { size: 500, ..attr(5, 2) });
        assert_eq!(kernel_cache.least_size(5), 100);
        kernel_cache.invalidate_attributes(5, 2, || {});
        assert_eq!(kernel_cache.least_size(5), 100, "an invalidation leaves the size");
        kernel_cache.record_sent(&Attr { size: 500, ..attr(5, 2) });
        assert_eq!(kernel_cache.least_size(5), 500);
    }

    #[test]
    fn the_kernel_ignores_no_reply_that_may_bring_other_rights_or_a_lower_size() {
        let (kernel_cache, open) = (KernelCache::default(), Stat { mode: 0o666, size: 9, ..Stat::default() });
        let closed = Stat { mode: 0o600, ..open };
        assert!(!kernel_cache.can_ignore(5, &open));
        kernel_cache.show(5, &open);
        assert!(kernel_cache.can_ignore(5, &open) && !kernel_cache.can_ignore(5, &closed));
        kernel_cache.show(5, &closed);
        assert!(!kernel_cache.can_ignore(5, &closed), "it may have dropped both replies");
        kernel_cache.replaced(5, &closed);
        assert!(
            kernel_cache.can_ignore(5, &closed) && !kernel_cache.can_ignore(5, &Stat { size: 8, ..closed })
        );
    }

    #[test]
    fn evicted_versions_are_stale_and_used_ones_stay() {
        let kernel_cache = KernelCache::default();
        for inode in 1..4 * GENERATION_INODES as u64 {
            kernel_cache.record_sent(&attr(inode, 9));
            assert!(kernel_cache.attributes_are(1, 9));
        }
        assert!(!kernel_cache.attributes_are(2, 9));
        kernel_cache.record_sent(&attr(2, 9));
        assert!(!kernel_cache.attributes_are(2, 9), "an answer from before may still be under way");
        let generations = kernel_cache.generations.lock();
        assert!(generations.young.len() <= GENERATION_INODES && generations.old.len() <= GENERATION_INODES);
    }

    #[test]
    fn unchanged_pages_outlast_their_record_until_the_kernel_forgets_the_inode() {
        let kernel_cache = KernelCache::default();
        let mut others = 100..;
        let mut look_at_others = |generations| {
            for inode in others.by_ref().take(generations * GENERATION_INODES) {
                kernel_cache.record_sent(&attr(inode, 1));
            }
        };
        (1..=6).for_each(|inode| assert!(!keep_pages(&kernel_cache, inode, 9)));
        look_at_others(1);
        kernel_cache.mark_pages_invalid(3);
        kernel_cache.forget(&[(Node(4), 1)]);
        look_at_others(3);
        kernel_cache.mark_pages_invalid(5);
        kernel_cache.forget(&[(Node(6), 1)]);
        assert_eq!(kernel_cache.generations.lock().idle_pages.len(), 2);
        assert!(keep_pages(&kernel_cache, 1, 9) && !keep_pages(&kernel_cache, 2, 10));
        assert!((3..=6).all(|inode| !keep_pages(&kernel_cache, inode, 9)));
        assert!(kernel_cache.generations.lock().idle_pages.is_empty());
    }
}
