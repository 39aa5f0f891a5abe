//! The changes that a mount has acknowledged before its return, each at its place in the order.

use std::collections::BTreeSet;

use super::history::{Call, History, Phase, Record, Slot, Trouble, User};
use super::posix::Client;
use super::tree::{Change, Edit, Id, Time, Tree};
use super::{Invariant, Violation};

/// How a change is bound to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Fixed,
    /// The truncation of an `open`. It moves to the close of that descriptor, if there is one.
    UntilClose(Slot),
    /// A write to a file that is still open has no place.
    None,
}

#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub change: Change,
    pub user: User,
    /// The users of the earlier writes that it has taken in.
    pub writers: Vec<User>,
    pub place: Place,
    pub phase: Phase,
    /// For an append, the same bytes as a write at the end that its program has seen.
    pub as_write: Option<Change>,
}

/// What a `close` is taken for that has waited beyond the outage, or has failed. Its program cannot tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingClose {
    Closed,
    StillOpen,
}

pub struct Order {
    pub changes: Vec<Acknowledged>,
    /// Number of changes that were synced before the cut.
    pub synced: usize,
    pub client: Client,
    /// The inodes that the failed calls would have changed.
    pub spared: BTreeSet<Id>,
    /// The bytes that the programs have removed from their last file.
    pub given_up: BTreeSet<u8>,
    pub violations: Vec<Violation>,
    /// What the programs see.
    view: Tree,
}

impl Order {
    pub fn of(history: &History, waiting_close: WaitingClose) -> Order {
        let mut order = Order {
            changes: Vec::new(),
            synced: 0,
            client: Client::own(),
            spared: BTreeSet::new(),
            given_up: BTreeSet::new(),
            violations: Vec::new(),
            view: Tree::new(),
        };
        for record in history.own.iter().filter(|record| record.began != Phase::Returned) {
            match record.call {
                Call::Close if record.is_acknowledged() || waiting_close == WaitingClose::Closed => {
                    order.close(record);
                }
                _ if record.ended == Phase::Returned => {}
                _ => order.add(record, history.trouble),
            }
        }
        order
    }

    /// Returns the number of changes that were made before the cut.
    pub fn connected(&self) -> usize {
        self.changes.iter().take_while(|it| it.phase == Phase::Connected).count()
    }

    /// Whether the programs have left the inode a name.
    pub fn has_name(&self, id: Id) -> bool {
        self.view.names_of(id) > 0
    }

    fn add(&mut self, record: &Record, trouble: Trouble) {
        let may_fail = record.ended == Phase::Silent && matches!(trouble, Trouble::Kills | Trouble::Timeouts);
        match (record.result, self.client.interpret(&self.view, record)) {
            (Ok(()), Ok(Some(change))) => self.push(record, change),
            (Ok(()), Ok(None)) if matches!(record.call, Call::Sync | Call::SyncFs) => {
                self.close(record);
                self.synced = self.changes.len();
            }
            (Ok(()), Ok(None)) | (Err(_), Err(_)) => {}
            _ if record.is_overdue_close() => {}
            (Err(_), Ok(change)) if may_fail => self.spared.extend(change.iter().flat_map(Change::inodes)),
            _ => self.violations.push(Invariant::NothingElseLost.broken(format!("wrong result: {record}"))),
        }
    }

    fn push(&mut self, record: &Record, change: Change) {
        let as_write = match (&record.call, change.edited_file()) {
            (Call::Append(data), Some(file)) => {
                let offset = self.view.inodes[&file].content.len();
                Some(Change::Content(file, vec![Edit::Write { offset, data: data.clone() }]))
            }
            _ => None,
        };

        let bytes = self.view.bytes();
        self.view.apply(&change, Time::BeforeReturn);
        self.given_up.extend(bytes.difference(&self.view.bytes()));

        let place = match record.call {
            Call::Write { .. } | Call::Append(_) => Place::None,
            Call::Open(_) => Place::UntilClose(record.slot),
            _ => Place::Fixed,
        };
        let mut next = Acknowledged {
            change,
            user: record.user,
            writers: Vec::new(),
            place,
            phase: record.ended,
            as_write,
        };

        match next.change {
            // No write may be stored after a truncation that has followed it.
            Change::Content(..) if place != Place::None => self.take_in(&mut next, &[Place::None]),
            // The old content must not be left with the time of the new one.
            Change::Time(file, _) => self.place_content(record, file, &[Place::None]),
            // Nor its name with a part of the new one.
            Change::Rename { from, replaced: Some(_), .. } => {
                self.place_content(record, from.inode, &[Place::None]);
            }
            _ => {}
        }
        self.changes.push(next);
    }

    fn close(&mut self, record: &Record) {
        if let Some(file) = self.client.file(record.slot) {
            self.place_content(record, file, &[Place::None, Place::UntilClose(record.slot)]);
        }
    }

    /// Makes one change of all edits of a file that have these places.
    fn place_content(&mut self, record: &Record, file: Id, places: &[Place]) {
        let change = Change::Content(file, Vec::new());
        let mut content = Acknowledged {
            change,
            user: record.user,
            writers: Vec::new(),
            place: Place::Fixed,
            phase: record.began,
            as_write: None,
        };
        self.take_in(&mut content, places);
        if !content.writers.is_empty() {
            self.changes.push(content);
        }
    }

    /// Moves the earlier edits of the same file that have these places into a change of content.
    fn take_in(&mut self, next: &mut Acknowledged, places: &[Place]) {
        let Change::Content(file, edits) = &mut next.change else { return };
        let is_taken = |earlier: &Acknowledged| {
            earlier.change.edited_file() == Some(*file) && places.contains(&earlier.place)
        };
        self.synced -= self.changes[..self.synced].iter().filter(|earlier| is_taken(earlier)).count();

        let mut taken = Vec::new();
        for earlier in self.changes.extract_if(.., |earlier| is_taken(earlier)) {
            next.writers.extend(earlier.writers.iter().chain([&earlier.user]));
            if let Change::Content(_, earlier_edits) = earlier.change {
                taken.extend(earlier_edits);
            }
        }
        edits.splice(0..0, taken);
    }
}
