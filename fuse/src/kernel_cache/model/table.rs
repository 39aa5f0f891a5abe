//! The records of all inodes, in bounded memory.
//!
//! The kernel may have millions of inodes. A new record trusts nothing, so one that is not in use can be evicted. It leaves
//! a *remnant* until the kernel forgets the inode: its nodes, and one version, so that an unchanged file keeps its pages and
//! its access control list. The next use turns that into a record again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use super::Inode;
use super::attributes::Acl;
use super::events::{Decision, Effect, Event};
use super::nodes::Nodes;
use super::pages::Version;

/// Number of inodes that are used between two evictions. Twice as many can have records, beside those in use.
pub(super) const GENERATION_INODES: usize = 32 << 10;
/// Maximum number of remnants whose pages stay valid. They then take 34 to 68 MiB.
const MAX_REMNANT_PAGES: usize = 1_800_000;
/// Maximum number of other remnants whose access control lists stay valid, in 9 to 17 MiB.
const MAX_REMNANT_ACLS: usize = 450_000;
/// Number of remnants with nodes, of about 150 bytes each, at which they are trimmed.
const MAX_REMNANT_NODES: usize = 100_000;
/// Time after which no reply to the kernel is still in flight.
const IN_FLIGHT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Table {
    pub(super) records: BTreeMap<u64, Slot>,
    pub(super) remnants: Remnants,
    /// An index of the records that are [mappable](Inode::is_mappable).
    mappable: BTreeSet<u64>,
    /// Number of recent records.
    recent: usize,
    history: History,
}

pub(super) struct Slot {
    record: Box<Inode>,
    /// It has been used since the last eviction.
    is_recent: bool,
}

/// What the kernel may have got of an inode that has no record.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum History {
    #[default]
    Nothing,
    Inherited,
    EvictedAt(Instant),
}

/// By inode. Each part has a map of its own, so that a file takes 16 bytes.
#[derive(Default)]
pub(super) struct Remnants {
    pub pages: HashMap<u64, u64>,
    acls: HashMap<u64, u64>,
    pub nodes: HashMap<u64, Nodes>,
}

impl Table {
    /// `is_inherited`: an earlier process has served the mount.
    pub(crate) fn new(is_inherited: bool) -> Table {
        Table {
            history: if is_inherited { History::Inherited } else { History::Nothing },
            ..Table::default()
        }
    }

    pub(crate) fn apply(
        &mut self,
        inode: u64,
        event: Event<'_>,
        now: impl Fn() -> Instant,
    ) -> (Decision, Vec<Effect>) {
        let mut effects = Vec::new();
        let record: &mut Inode = match event {
            // This is no use of the inode: the kernel forgets millions at once.
            Event::Forgotten(node, count) => match self.records.get_mut(&inode) {
                Some(slot) => &mut slot.record,
                None => {
                    let mut nodes = self.remnants.take(inode).nodes;
                    nodes.forget(node, count, &mut effects);
                    self.remnants.keep_nodes(inode, nodes);
                    return (Decision::Proceed, effects);
                }
            },
            _ => self.load(inode, now),
        };

        let was_mappable = record.is_mappable();
        let decision = record.apply(event, &mut effects);
        record.check_invariants();

        match (was_mappable, record.is_mappable()) {
            (false, true) => _ = self.mappable.insert(inode),
            (true, false) => _ = self.mappable.remove(&inode),
            _ => {}
        }
        (decision, effects)
    }

    pub(crate) fn get(&mut self, inode: u64, now: impl Fn() -> Instant) -> &Inode {
        self.load(inode, now)
    }

    /// Returns the files of which the kernel may have changed pages.
    pub(crate) fn mappable(&self) -> Vec<u64> {
        self.mappable.iter().copied().collect()
    }

    /// Returns those of them whose pages are of a session before this one.
    pub(crate) fn expired_before(&self, session: u64) -> Vec<u64> {
        self.mappable
            .iter()
            .copied()
            .filter(|inode| self.records[inode].record.session() < Some(session))
            .collect()
    }

    /// Returns the record of an inode. Few calls need the time.
    fn load(&mut self, inode: u64, now: impl Fn() -> Instant) -> &mut Inode {
        if self.recent >= GENERATION_INODES {
            self.evict(now());
        }

        let slot = self.records.entry(inode).or_insert_with(|| {
            let mut record = Box::new(self.remnants.take(inode));
            match self.history {
                History::Nothing => record.attributes.acl = Acl::NotSent,
                // A reply with other attributes may still be in flight.
                History::EvictedAt(at) if now().duration_since(at) < IN_FLIGHT => {
                    record.attributes.distrust()
                }
                History::EvictedAt(_) | History::Inherited => {}
            }
            Slot { record, is_recent: false }
        });
        if !std::mem::replace(&mut slot.is_recent, true) {
            self.recent += 1;
        }
        &mut slot.record
    }

    fn evict(&mut self, now: Instant) {
        let evicted = self
            .records
            .extract_if(.., |_, slot| !std::mem::take(&mut slot.is_recent) && !slot.record.is_in_use());
        let evicted: Vec<Slot> = evicted.map(|(_, slot)| slot).collect();
        self.recent = 0;

        self.remnants
            .make_room_for_nodes(evicted.iter().filter(|slot| !slot.record.nodes.is_empty()).count());
        for slot in evicted {
            self.history = History::EvictedAt(now);
            self.remnants.keep(*slot.record);
        }
    }
}

impl Remnants {
    fn keep(&mut self, record: Inode) {
        debug_assert!(!record.is_mappable(), "the session of changed pages would be lost");
        let Inode { number, nodes, attributes, size, pages, is_forgotten, .. } = record;
        self.keep_nodes(number, nodes);
        if is_forgotten {
            return;
        }

        // The version has to say all about the pages and the size.
        let version = match pages.version {
            Version::Known(version) if pages.pending_drop.is_none() && size.least == size.most => {
                Some(version)
            }
            _ => pages.recalled(),
        };
        match (version, attributes.acl) {
            (Some(version), _) if self.pages.len() < MAX_REMNANT_PAGES => {
                _ = self.pages.insert(number, version)
            }
            (_, Acl::Sent { version, .. } | Acl::Recalled(version)) if self.acls.len() < MAX_REMNANT_ACLS => {
                self.acls.insert(number, version);
            }
            _ => {}
        }
    }

    fn keep_nodes(&mut self, inode: u64, nodes: Nodes) {
        if !nodes.is_empty() {
            self.nodes.insert(inode, nodes);
        }
    }

    fn make_room_for_nodes(&mut self, count: usize) {
        if self.nodes.len() + count > MAX_REMNANT_NODES {
            self.nodes.values_mut().for_each(Nodes::trim);
            self.nodes.retain(|_, nodes| !nodes.is_empty());
        }
    }

    /// Returns a record with all that is left of an inode.
    fn take(&mut self, number: u64) -> Inode {
        let mut record =
            Inode { number, nodes: self.nodes.remove(&number).unwrap_or_default(), ..Inode::default() };
        record.pages.version = self.pages.remove(&number).map_or(Version::Unknown, Version::Recalled);
        record.attributes.acl = self.acls.remove(&number).map_or(Acl::Unknown, Acl::Recalled);
        record
    }
}
