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
    pub place: Place,
    pub phase: Phase,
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

    fn add(&mut self, record: &Record, trouble: Trouble) {
        let may_fail = record.ended == Phase::Silent && matches!(trouble, Trouble::Kills | Trouble::Timeouts);
        match (record.result, self.client.interpret(&self.view, record)) {
            (Ok(()), Ok(Some(change))) => self.push(record, change),
            (Ok(()), Ok(None)) if matches!(record.call, Call::Sync | Call::SyncFs) => {
                self.close(record);
                self.synced = self.changes.len();
            }
            (Ok(()), Ok(None)) | (Err(_), Err(_)) => {}
            (Err(_), Ok(change)) if may_fail => self.spared.extend(change.iter().flat_map(Change::inodes)),
            _ => self.violations.push(Invariant::NothingElseLost.broken(format!("wrong result: {record}"))),
        }
    }

    fn push(&mut self, record: &Record, mut change: Change) {
        let bytes = self.view.bytes();
        self.view.apply(&change, Time::BeforeReturn);
        self.given_up.extend(bytes.difference(&self.view.bytes()));

        let place = match record.call {
            Call::Write { .. } | Call::Append(_) => Place::None,
            Call::Open(_) => Place::UntilClose(record.slot),
            _ => Place::Fixed,
        };
        if let Change::Content(file, edits) = &mut change
            && place != Place::None
        {
            // No write may be stored after a truncation that has followed it.
            edits.splice(0..0, self.take_edits(*file, |place| place == Place::None));
        }
        self.changes.push(Acknowledged { change, user: record.user, place, phase: record.ended });
    }

    /// Makes one change of a file's truncation and its writes.
    fn close(&mut self, record: &Record) {
        let Some(file) = self.client.file(record.slot) else { return };
        let edits =
            self.take_edits(file, |place| [Place::None, Place::UntilClose(record.slot)].contains(&place));
        if !edits.is_empty() {
            let change = Change::Content(file, edits);
            self.changes.push(Acknowledged {
                change,
                user: record.user,
                place: Place::Fixed,
                phase: record.began,
            });
        }
    }

    fn take_edits(&mut self, file: Id, is_taken: impl Fn(Place) -> bool) -> Vec<Edit> {
        let mut taken = Vec::new();
        self.changes.retain(|it| match &it.change {
            Change::Content(id, edits) if *id == file && is_taken(it.place) => {
                taken.extend_from_slice(edits);
                false
            }
            _ => true,
        });
        taken
    }
}
