//! Goes through the bytes that only the trash keeps, in the order in which they give way.
//!
//! Young names that were removed alone come first, so that temporary files displace nothing else. Then come all other removed
//! names and the items, oldest first. No record says which chunks the trash has: a tree gets there, and back, by one rename.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::fs::{Cred, FileKind};
use cairn_proto::store::{Inode, Meta};

use super::expiry::{gives_way, item_after};
use super::{items, names};
use crate::data::extents;
use crate::namespace::permission::sticky_rule;
use crate::namespace::removal::{first_entry, is_protected};
use crate::records::{self, InodeRef};
use crate::snapshot::coverage::{self, Reader};
use crate::store::{StoreError, View};

/// Number of records after which a step ends.
const RECORDS_PER_STEP: usize = if cfg!(test) { 3 } else { 4096 };

/// What the trash purges as a whole, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entry {
    /// A removed name.
    Name(u64),
    /// An item.
    Item(u64),
}

/// Extents of a file that has no name outside of the trash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedData {
    /// All that have to be purged to delete the file: it may have several names.
    pub entries: Vec<Entry>,
    /// The chunk and the length of each extent.
    pub extents: Vec<(u64, u64)>,
    /// A snapshot has the file, so that would free nothing.
    pub is_in_snapshot: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    YoungNames,
    ByAge,
    Done,
}

/// The item that a walk is in.
#[derive(Debug)]
struct OpenItem {
    number: u64,
    /// With whose rights it is purged; `None`: with all.
    user: Option<Cred>,
    /// The directories on the way down, each with the last name that was visited.
    way: Vec<(u64, Vec<u8>)>,
}

/// The file that a walk is in.
#[derive(Debug)]
struct OpenFile {
    inode: u64,
    entries: Vec<Entry>,
    offset: u64,
}

/// The position of a walk. Each step may see a later state.
#[derive(Debug, Default)]
pub struct Walk {
    phase: Phase,
    /// The numbers of the last name and the last item that were visited in this phase.
    last_name: u64,
    last_item: u64,
    /// The names that the first phase has visited.
    young: BTreeSet<u64>,
    /// By inode, the entries so far of files that have further names.
    links: BTreeMap<u64, Vec<Entry>>,
    item: Option<OpenItem>,
    file: Option<OpenFile>,
    /// Number of records that all steps have read.
    read: usize,
}

impl Walk {
    /// Whether it has passed the whole trash.
    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// Returns the number of records that it has read.
    pub fn cost(&self) -> usize {
        self.read
    }

    /// Takes a bounded step, and returns the data that it has passed.
    pub fn step(&mut self, view: &dyn View) -> Result<Vec<RemovedData>, StoreError> {
        let meta = records::meta(view)?.unwrap_or_default();
        let mut snapshots = Reader::new(view, &meta);
        let mut found = Vec::new();

        let end = self.read + RECORDS_PER_STEP;
        while self.read < end && !self.is_done() {
            self.read += 1;
            if let Some(file) = self.file.take() {
                found.extend(self.read_extents(&mut snapshots, file)?);
            } else if let Some(item) = self.item.take() {
                self.go_on_in(view, item)?;
            } else if self.phase == Phase::YoungNames {
                self.next_young_name(view, &meta)?;
            } else {
                self.next_by_age(view, &meta)?;
            }
        }
        Ok(found)
    }

    fn next_young_name(&mut self, view: &dyn View, meta: &Meta) -> Result<(), StoreError> {
        let Some(name) = names::young_after(view, self.last_name)? else {
            self.phase = Phase::ByAge;
            self.last_name = 0;
            return Ok(());
        };
        self.last_name = name.number();

        if names::went_with_directory(view, meta, &name)? {
            return Ok(());
        }
        self.young.insert(name.number());
        self.meet(view, name.record.inode, Entry::Name(name.number()))
    }

    fn next_by_age(&mut self, view: &dyn View, meta: &Meta) -> Result<(), StoreError> {
        let name = names::first_after(view, self.last_name)?;
        let item = item_after(view, self.last_item)?;
        let older_item =
            item.filter(|(_, item)| name.as_ref().is_none_or(|name| item.time_ns <= name.record.time_ns));

        if let Some((number, record)) = older_item {
            self.last_item = number;
            if gives_way(meta, &record) && items::is_in_place(view, number, &record)? {
                let user = items::expiring_user(view, number, &record)?;
                self.item = Some(OpenItem { number, user, way: vec![(number, Vec::new())] });
            }
        } else if let Some(name) = name {
            self.last_name = name.number();
            if !self.young.remove(&name.number()) {
                self.meet(view, name.record.inode, Entry::Name(name.number()))?;
            }
        } else {
            self.phase = Phase::Done;
        }
        Ok(())
    }

    /// Visits the next name in an item, unless a purge would leave it.
    fn go_on_in(&mut self, view: &dyn View, mut item: OpenItem) -> Result<(), StoreError> {
        let Some((directory, last)) = item.way.last_mut() else { return Ok(()) };
        if items::record(view, item.number)?.is_none() {
            // It was restored since the last step.
            return Ok(());
        }

        match first_entry(view, *directory, last)? {
            None => _ = item.way.pop(),
            Some((name, entry)) => {
                *last = name;
                let is_kept = match &item.user {
                    Some(user) => outlasts_purge(view, user, *directory, entry.inode)?,
                    None => false,
                };

                match entry.kind() {
                    _ if is_kept => {}
                    FileKind::Directory => item.way.push((entry.inode, Vec::new())),
                    _ => self.meet(view, entry.inode, Entry::Item(item.number))?,
                }
            }
        }
        self.item = Some(item);
        Ok(())
    }

    /// Notes a name of an inode, and goes into the file if that was its last one.
    fn meet(&mut self, view: &dyn View, id: u64, entry: Entry) -> Result<(), StoreError> {
        let Some(inode) = records::restorable_inode(view, id)? else { return Ok(()) };
        let is_open = inode.nlink == 0 && inode.retained.is_none();
        if inode.allocated == 0 || is_open {
            return Ok(());
        }

        let mut entries = self.links.remove(&id).unwrap_or_default();
        entries.push(entry);
        if entries.len() < (inode.nlink + inode.removed_names) as usize {
            self.links.insert(id, entries);
        } else {
            self.file = Some(OpenFile { inode: id, entries, offset: 0 });
        }
        Ok(())
    }

    fn read_extents(
        &mut self,
        view: &mut Reader<'_>,
        file: OpenFile,
    ) -> Result<Option<RemovedData>, StoreError> {
        let Some(inode) = records::restorable_inode(view, file.inode)? else { return Ok(None) };
        let found = InodeRef { id: file.inode, inode };
        let page =
            extents::touching(view, found.id, &found.inode, (file.offset, u64::MAX), RECORDS_PER_STEP)?;
        self.read += page.len();

        let data = RemovedData {
            entries: file.entries.clone(),
            extents: page.iter().map(|extent| (extent.chunk, extent.length)).collect(),
            is_in_snapshot: coverage::of_inode(view, found.id, &found.inode, 0)? != 0,
        };
        if let Some(last) = page.last().filter(|_| page.len() == RECORDS_PER_STEP) {
            self.file = Some(OpenFile { offset: extents::end_of(last), ..file });
        }
        Ok(Some(data))
    }
}

/// Whether another user protects an entry of a directory from the user whose item it is in.
fn outlasts_purge(view: &dyn View, user: &Cred, directory: u64, id: u64) -> Result<bool, StoreError> {
    let Some(inode) = records::inode(view, id)? else { return Ok(true) };
    if inode.kind() == FileKind::Directory {
        return is_protected(view, user, id, &inode);
    }

    let guards = |parent: Inode| sticky_rule(&parent).forbids(user, inode.uid);
    Ok(records::inode(view, directory)?.is_some_and(guards))
}
