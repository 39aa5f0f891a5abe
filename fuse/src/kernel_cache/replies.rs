//! For how long the kernel may cache a name and attributes, and the replies that give it both.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::write_back::UNKNOWN_FILES;
use cairn_engine::{Cluster, LOAN};
use cairn_host::clock::{Clock, RealClock};
use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::snapshot::{is_inside, parts};
use cairn_proto::{Error, ErrorCode, Result};
use tokio::time::Instant;

use super::dentries::{Dentry, Name};
use super::{Decision, Event, Inode};
use crate::device::reply::{Entry, Stat};
use crate::device::request::{Caller, Change, Time};
use crate::device::{Device, Node};
use crate::handles::open_files::OpenFiles;
use crate::kernel_cache::last_paths::LastPaths;
use crate::kernel_cache::{KernelCache, KnownAttrs, PageCache};
use crate::options::MountOptions;
use crate::quirks::ganesha::modes;

/// Longest `attr_ttl` and `entry_ttl` that only limit a loan. Who asks for more accepts that the kernel's copy is old.
const MAX_EXACT_TTL: Duration = Duration::from_secs(1);

/// The time for which the kernel may cache names, or attributes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ttl {
    longest: Duration,
    /// The kernel gets only what the client lends.
    is_exact: bool,
}

impl Ttl {
    /// Without leases, every call by path would ask the leader about each of its names.
    pub(crate) fn new(longest: Duration, has_leases: bool) -> Ttl {
        Ttl { longest, is_exact: has_leases && longest <= MAX_EXACT_TTL }
    }

    /// Whether the kernel's copy must never be older than a change that has returned elsewhere.
    pub(crate) fn is_exact(self) -> bool {
        self.is_exact
    }

    /// Returns the time for an inode. What is in a snapshot never changes.
    fn of(self, inode: u64, is_lent: bool) -> Duration {
        match self.is_exact && !is_inside(inode) {
            true if is_lent => self.longest.min(LOAN),
            true => Duration::ZERO,
            false => self.longest,
        }
    }

    /// Returns the longest time for an inode that can change.
    pub(crate) fn longest(self) -> Duration {
        self.of(0, true)
    }
}

/// Whether the inode is a directory that another client can move.
fn can_be_moved(attr: &Attr) -> bool {
    attr.kind() == FileKind::Directory && !is_inside(attr.inode)
}

/// Makes the replies that give the kernel names and attributes, and records them.
pub(crate) struct Replies {
    pub cluster: Cluster,
    pub options: Arc<MountOptions>,
    pub device: Arc<Device>,
    /// Generation of all inodes but the root.
    pub generation: u64,
    pub files: Arc<OpenFiles>,
    pub cache: Arc<KernelCache>,
    pub last_paths: Arc<LastPaths>,
    pub attrs: Arc<KnownAttrs>,
    pub pages: Arc<PageCache>,
}

impl Replies {
    /// Returns the time for which the kernel may cache attributes that were just received.
    pub(crate) fn attr_ttl(&self, attr: &Attr) -> Duration {
        let is_lent = self.cache.attr_ttl.is_exact && self.cluster.lend(attr, None);
        self.ttl_of_attributes(attr, is_lent)
    }

    fn ttl_of_attributes(&self, attr: &Attr, is_lent: bool) -> Duration {
        // A change through one node does not reach the kernel's attributes of another.
        let has_alias = self.cache.get(attr.inode, Inode::has_aliases);
        // The kernel has to ask before it uses the size that a loss has left.
        let is_damaged =
            [attr.inode, UNKNOWN_FILES].iter().any(|&inode| self.cluster.loss_of(inode).is_some());
        // Only the reply to `stat` has the mode that follows the list.
        let has_other_mode = modes::may_be_narrowed(&self.options, attr);
        if has_alias || is_damaged || has_other_mode || self.pages.has_changed_pages(attr.inode) {
            Duration::ZERO
        } else {
            self.cache.attr_ttl.of(attr.inode, is_lent)
        }
    }

    /// Returns the reply that gives the kernel a name of `node`, and records it. `thread` has asked for the name.
    pub(crate) fn entry(&self, name: Name<'_>, node: Node, attr: &Attr, thread: u32) -> Entry {
        let is_lent = self.borrow(name, attr);
        self.record_entry(name, node, attr, thread, is_lent)
    }

    /// As [`Replies::entry`], for a name in a listing that was requested `age` ago. `None` if the kernel may not
    /// cache it: it would apply the attributes all the same.
    pub(crate) fn listed_entry(&self, name: Name<'_>, attr: &Attr, age: Duration) -> Option<Entry> {
        let is_lent = self.borrow(name, attr);
        let left =
            |ttl: Ttl| ttl.of(attr.inode, is_lent).saturating_sub(if is_lent { Duration::ZERO } else { age });
        let (entry_ttl, attr_ttl) = (left(self.cache.entry_ttl), left(self.cache.attr_ttl));
        if (entry_ttl.is_zero() && attr_ttl.is_zero()) || self.files.is_open_with_loss(attr.inode) {
            return None;
        }
        if self.cache.get(attr.inode, |it| it.may_have_other_acl(attr)) {
            // Left to a lookup, which can wait for the short reads of an open file.
            if self.cluster.opened(attr.inode).is_some() {
                return None;
            }
            self.cache.tell(attr.inode, Event::AttrOutdated(Some(attr.version)));
        }
        self.cache.tell(attr.inode, Event::AttrListed(attr));
        let entry =
            self.record_entry(name, self.cache.get(attr.inode, Inode::current_node), attr, 0, is_lent);
        Some(Entry {
            entry_ttl: entry.entry_ttl.min(entry_ttl),
            attr_ttl: entry.attr_ttl.min(attr_ttl),
            ..entry
        })
    }

    fn borrow(&self, (parent, _): Name<'_>, attr: &Attr) -> bool {
        (self.cache.entry_ttl.is_exact || self.cache.attr_ttl.is_exact)
            && self.cluster.lend(attr, Some(parent.inode()))
    }

    fn record_entry(&self, name: Name<'_>, node: Node, attr: &Attr, thread: u32, is_lent: bool) -> Entry {
        let mut entry = self.entry_without_name(node, attr);
        entry.attr_ttl = self.ttl_of_attributes(attr, is_lent);
        let ttl = match parts(name.0.0) {
            // The names of snapshots can change, and no loan covers them.
            Some((0, _)) => self.cache.entry_ttl.longest(),
            // Nor does one cover the names in the directory of a mirror, which lead into another snapshot after each round.
            None if parts(attr.inode).is_some_and(|(snapshot, _)| snapshot != 0) => {
                self.cache.entry_ttl.of(0, false)
            }
            _ => self.cache.entry_ttl.of(attr.inode, is_lent),
        };
        self.last_paths.record(attr.inode, name.0.inode(), name.1);
        if can_be_moved(attr) {
            self.cache.directories.add(name, node);
            if !self.cache.entry_ttl.is_exact {
                self.cache.dentries.forget_rejections(node, name);
            }
        }
        let is_cached = !ttl.is_zero() && !self.cache.dentries.is_contested(name);
        let dentry = || Dentry {
            parent: name.0,
            name: Bytes::copy_from_slice(name.1),
            node,
            version: attr.version,
            is_cached,
            thread: NonZeroU32::new(thread).filter(|_| !is_cached),
            sent: Instant::now(),
        };
        if (is_inside(attr.inode) || self.cache.dentries.add(dentry())) && is_cached {
            entry.entry_ttl = ttl;
        }
        self.show_entry(entry)
    }

    /// Returns a reply that gives the kernel a node, and nothing to cache.
    pub(crate) fn entry_without_name(&self, node: Node, attr: &Attr) -> Entry {
        self.cache.tell(node.inode(), Event::Referenced(node, 1));
        if can_be_moved(attr) {
            self.cache.directories.reference(node);
        }
        Entry {
            node,
            generation: self.generation(attr.inode),
            stat: self.attrs.kernel_attr(attr),
            ..Entry::default()
        }
    }

    /// Records the reply for a name, and returns it as it may be sent.
    pub(crate) fn show_entry(&self, entry: Entry) -> Entry {
        if entry.stat.mode & libc::S_IFMT != libc::S_IFREG {
            return entry;
        }
        let inode = entry.node.inode();
        let ready =
            Event::EntryReady { stat: &entry.stat, has_changed_pages: self.pages.has_changed_pages(inode) };
        match self.cache.decide(inode, ready) {
            Decision::Overtaken => Entry { attr_ttl: Duration::ZERO, ..entry },
            _ => entry,
        }
    }

    /// As [`Replies::show_entry`], for a request for attributes while the pages are current.
    pub(crate) fn show_attr(
        &self,
        inode: u64,
        stat: Stat,
        ttl: Duration,
        by_handle: bool,
    ) -> (Stat, Duration) {
        match self.cache.decide(inode, Event::AttrReady { stat: &stat, by_handle }) {
            Decision::Overtaken => (stat, Duration::ZERO),
            _ => (stat, ttl),
        }
    }

    /// Returns the time for which the kernel may cache the attributes in a reply that it applies in any case:
    /// it may have been made to drop them meanwhile, because another client wrote.
    pub(crate) fn ttl_of_changed(&self, attr: &Attr) -> Duration {
        let may_be_old = attr.kind() == FileKind::File && !self.cluster.is_own(attr.inode);
        if may_be_old { Duration::ZERO } else { self.attr_ttl(attr) }
    }

    /// Whether `error` says that a node is removed which a program still uses.
    pub(crate) fn is_removed(&self, node: Node, error: &Error) -> bool {
        error.code == ErrorCode::Stale && self.attr_of_removed(node, Change::default(), error.clone()).is_ok()
    }

    /// Returns the attributes of a node after `change`, if `error` says that it is removed; else the error.
    pub(crate) fn attr_of_removed(&self, node: Node, change: Change, error: Error) -> Result<Stat> {
        // If the caller may have come by a cached name, `ESTALE` makes the kernel look it up again.
        let is_unnamed = error.code == ErrorCode::Stale
            && node.0 != self.device.root()
            && self.cache.entry_ttl.is_exact()
            && self.cache.dentries.of(node, |_| true).is_empty();
        let last = self.cache.get(node.inode(), |it| it.nodes.last_stat(node));
        let last = last.filter(|_| is_unnamed && self.options.default_permissions).ok_or(error)?;
        let time = |time| match time {
            Time::Now => RealClock.now_ns(),
            Time::At(time_ns) => time_ns,
        };
        Ok(Stat {
            nlink: 0,
            mode: change.mode.map_or(last.mode, |mode| last.mode & libc::S_IFMT | mode & 0o7777),
            uid: change.uid.unwrap_or(last.uid),
            gid: change.gid.unwrap_or(last.gid),
            atime_ns: change.atime.map_or(last.atime_ns, time),
            mtime_ns: change.mtime.map_or(last.mtime_ns, time),
            ..last
        })
    }

    /// Returns the reply to a request that has created an inode.
    pub(crate) fn created_entry(&self, caller: Caller, name: Name<'_>, attr: &Attr) -> Entry {
        self.cache.tell(attr.inode, Event::AttrFetched(attr));
        self.entry(name, self.cache.get(attr.inode, Inode::current_node), attr, caller.pid)
    }

    /// Returns the generation that the kernel gets with an inode.
    pub(crate) fn generation(&self, inode: u64) -> u64 {
        // The kernel created the root before its first request, and another generation means
        // another inode to it.
        if inode == self.device.root() { 0 } else { self.generation }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::snapshot::number;

    use super::*;

    #[test]
    fn up_to_a_second_the_kernel_gets_only_what_is_lent() {
        let times = |ttl: Ttl| [ttl.of(7, true), ttl.of(7, false), ttl.of(number(1, 7), false)];
        assert_eq!(times(Ttl::new(MAX_EXACT_TTL, true)), [LOAN, Duration::ZERO, MAX_EXACT_TTL]);
        assert_eq!(times(Ttl::new(Duration::ZERO, true)), [Duration::ZERO; 3]);
        assert_eq!(times(Ttl::new(2 * MAX_EXACT_TTL, true)), [2 * MAX_EXACT_TTL; 3]);
        assert_eq!(times(Ttl::new(MAX_EXACT_TTL, false)), [MAX_EXACT_TTL; 3]);
    }
}
