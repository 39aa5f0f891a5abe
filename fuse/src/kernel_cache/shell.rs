//! The shell around the model: its lock, its clock, and the execution of its effects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::dentries::Dentries;
use super::directories::Directories;
use super::model::events::Effect;
use super::model::table::Table;
use super::own_calls::OwnCalls;
use super::replies::Ttl;
use super::{Decision, Event, Inode};
use crate::device::reply::{Reply, Stat};
use crate::device::{Device, Node};
use crate::handles::FileHandle;
use crate::kernel_cache::dentries::Name;
use crate::ledger::Ledger;
use crate::ledger::entries::{ALIAS, REMOVED};
use crate::options::MountOptions;

/// Interval between checks whether reads have ended.
pub(super) const READ_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Time within which reads end if their datanodes answer.
const PROMPT_READ: Duration = Duration::from_secs(2);
/// Time within which the kernel repeats a read that has failed.
const REPEAT_DELAY: Duration = Duration::from_millis(100);

/// What the kernel of one mount may have cached.
pub(crate) struct KernelCache {
    /// Only the ledger and the state of an open file are locked under it.
    inodes: Mutex<Table>,
    pub dentries: Dentries,
    pub directories: Directories,
    pub attr_ttl: Ttl,
    pub entry_ttl: Ttl,
    pub(super) own_calls: OwnCalls,
    next_read: AtomicU64,
    next_alias: AtomicU64,
    refresh_ended: watch::Sender<()>,
    device: Arc<Device>,
    ledger: Arc<Ledger>,
}

/// A read, a growth or a refresh. The record learns of its end when this is dropped.
pub(crate) struct Pending {
    pub(super) cache: Arc<KernelCache>,
    inode: u64,
    end: Event<'static>,
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.cache.tell(self.inode, self.end.clone());
        if matches!(self.end, Event::RefreshEnded) {
            self.cache.refresh_ended.send_replace(());
        }
    }
}

impl KernelCache {
    pub(crate) fn new(
        options: &MountOptions,
        has_leases: bool,
        is_inherited: bool,
        device: Arc<Device>,
        ledger: Arc<Ledger>,
    ) -> KernelCache {
        let entry_ttl = Ttl::new(options.entry_ttl, has_leases);
        KernelCache {
            inodes: Mutex::new(Table::new(is_inherited)),
            dentries: Dentries::new(entry_ttl.longest()),
            directories: Directories::default(),
            attr_ttl: Ttl::new(options.attr_ttl, has_leases),
            entry_ttl,
            own_calls: OwnCalls::default(),
            next_read: AtomicU64::new(0),
            next_alias: AtomicU64::new(0),
            refresh_ended: watch::Sender::new(()),
            device,
            ledger,
        }
    }

    /// Reads the record of an inode. `query` runs under the lock, and must call nothing but the record.
    pub(crate) fn get<T>(&self, inode: u64, query: impl FnOnce(&Inode) -> T) -> T {
        query(self.inodes.lock().get(inode, Instant::now))
    }

    /// Applies an event that needs no decision.
    pub(crate) fn tell(&self, inode: u64, event: Event<'_>) {
        let decision = self.decide(inode, event);
        debug_assert_eq!(decision, Decision::Proceed, "a decision is ignored");
    }

    /// Applies an event, and returns what the caller has to do.
    #[must_use]
    pub(crate) fn decide(&self, inode: u64, event: Event<'_>) -> Decision {
        self.decide_with(inode, || event)
    }

    /// As [`KernelCache::decide`], for an event with a fact that no other event may overtake.
    pub(crate) fn decide_with<'a>(&self, inode: u64, event: impl FnOnce() -> Event<'a>) -> Decision {
        let mut inodes = self.inodes.lock();
        let (decision, effects) = inodes.apply(inode, event(), Instant::now);
        // Under the lock: attributes that are recorded from now on belong to a reply that is sent after an invalidation.
        effects.into_iter().for_each(|effect| self.execute(effect));
        decision
    }

    fn execute(&self, effect: Effect) {
        match effect {
            Effect::InvalidateAttributes(node) => {
                if let Err(error) = self.device.invalidate_attributes(node) {
                    tracing::debug!(inode = node.inode(), %error, "cannot invalidate cached attributes in the kernel");
                }
            }
            Effect::RecordAlias(node, Some(references)) => self.ledger.put([ALIAS, node.0, 0], &references),
            Effect::RecordAlias(node, None) => self.ledger.remove([ALIAS, node.0, 0]),
            Effect::RecordRemoved(node, Some(stat)) => self.ledger.put([REMOVED, node.0, 0], &stat),
            Effect::RecordRemoved(node, None) => self.ledger.remove([REMOVED, node.0, 0]),
        }
    }

    /// See [`Table::mappable`].
    pub(crate) fn mappable(&self) -> Vec<u64> {
        self.inodes.lock().mappable()
    }

    /// See [`Table::expired_before`].
    pub(super) fn expired_before(&self, session: u64) -> Vec<u64> {
        self.inodes.lock().expired_before(session)
    }

    /// Returns a new node for the inode. It is the current one once the kernel has a reference to it.
    pub(crate) fn new_alias(&self, inode: u64) -> Node {
        Node::alias(inode, self.next_alias.fetch_add(1, Ordering::Relaxed))
    }

    /// Adds the removed nodes of a predecessor, and its aliases: the oldest first, each with the kernel's references.
    pub(crate) fn inherit_nodes(&self, aliases: impl Iterator<Item = (Node, u64)>) {
        for (node, references) in aliases {
            self.tell(node.inode(), Event::Referenced(node, references));
            self.next_alias.fetch_max(node.next_serial(), Ordering::Relaxed);
        }
        for (key, stat) in self.ledger.all::<Stat>(REMOVED).unwrap_or_default() {
            let node = Node(key[1]);
            self.tell(node.inode(), Event::NodeShown(node, &stat));
            self.tell(node.inode(), Event::Unlinking);
        }
    }

    /// Records the reply to a request about `node`, if it has the attributes of anything but a regular file.
    pub(crate) fn note_reply(&self, node: Node, reply: &Reply) {
        let (node, stat) = match reply {
            Reply::Entry(entry) => (entry.node, &entry.stat),
            Reply::Attr(stat, _) => (node, stat),
            _ => return,
        };
        if stat.mode & libc::S_IFMT != libc::S_IFREG {
            self.tell(node.inode(), Event::NodeShown(node, stat));
        }
    }

    /// See [`Event::ReadBegan`].
    pub(crate) fn begin_read(self: &Arc<Self>, inode: u64, end: Option<u64>) -> Pending {
        let number = self.next_read.fetch_add(1, Ordering::AcqRel);
        self.tell(inode, Event::ReadBegan { number, end });
        Pending { cache: Arc::clone(self), inode, end: Event::ReadEnded { number } }
    }

    /// See [`Event::GrowthBegan`].
    pub(crate) fn begin_growth(self: &Arc<Self>, inode: u64) -> Pending {
        self.tell(inode, Event::GrowthBegan);
        Pending { cache: Arc::clone(self), inode, end: Event::GrowthEnded }
    }

    /// Waits until the file has no other refresh.
    pub(super) async fn begin_refresh(self: &Arc<Self>, inode: u64) -> Pending {
        let mut ended = self.refresh_ended.subscribe();
        while self.decide(inode, Event::RefreshRequested) == Decision::Wait {
            let _ = ended.changed().await;
        }
        Pending { cache: Arc::clone(self), inode, end: Event::RefreshEnded }
    }

    /// Waits until the inode has no reads, or they end promptly.
    pub(super) async fn until_reads_are_prompt(&self, inode: u64) {
        loop {
            let next = self.next_read.load(Ordering::Acquire);
            let since = Instant::now();
            while self.get(inode, |it| it.has_read_before(next)) {
                tokio::time::sleep(READ_CHECK_INTERVAL.max(since.elapsed() / 8).min(REPEAT_DELAY)).await;
            }
            if since.elapsed() < PROMPT_READ {
                return;
            }
            tokio::time::sleep(REPEAT_DELAY).await;
        }
    }

    /// Records a request through a descriptor, which shows that its open has returned.
    pub(crate) fn confirm_open(&self, handle: &FileHandle) {
        let drop = handle.page_drop.lock().take();
        if let Some(drop) = drop {
            self.tell(handle.file.inode(), Event::DropConfirmed(drop));
        }
    }

    /// Records that a descriptor of the handle is closed.
    pub(crate) fn note_close(&self, handle: &FileHandle) {
        if !handle.was_closed.swap(true, Ordering::AcqRel) && handle.can_change_pages() {
            self.tell(handle.file.inode(), Event::DescriptorClosed);
        }
    }

    /// To be called before a name is removed or replaced.
    pub(crate) fn keep_last_attr(&self, name: Name<'_>) {
        if let Some(inode) = self.dentries.inode_at(name) {
            self.tell(inode, Event::Unlinking);
        }
    }
}
