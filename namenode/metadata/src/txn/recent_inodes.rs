//! The records of inodes that a batch has read last from its transaction, which does not change until the batch ends.
//!
//! The owners' totals need the old record of each inode that changes. Nearly always, the operation has just read it.

use std::cell::Cell;

use crate::key;
use crate::store::{Found, StoreError, Table, View};

/// More than the inodes that an operation has at hand.
const SLOTS: usize = 16;

/// The last record that was read, for each remainder of an inode's number.
#[derive(Default)]
pub(crate) struct RecentInodes([Cell<Slot>; SLOTS]);

#[derive(Default)]
struct Slot {
    id: Option<u64>,
    /// Empty: there is none. Every inode has a kind, so its record has bytes.
    record: Vec<u8>,
}

impl RecentInodes {
    /// Calls `found` with the record that `base` has of an inode.
    pub fn get_with(&self, base: &dyn View, id: u64, found: Found<'_>) -> Result<(), StoreError> {
        let mut slot = self.slot(id).take();
        if slot.id != Some(id) {
            slot.id = Some(id);
            slot.record.clear();
            base.get_with(Table::Inode, &key::one(id), &mut |record| slot.record.extend_from_slice(record))?;
        }

        if !slot.record.is_empty() {
            found(&slot.record);
        }
        self.slot(id).set(slot);
        Ok(())
    }

    /// Notes that a number has never been used.
    pub fn note_unused(&self, id: u64) {
        self.slot(id).set(Slot { id: Some(id), record: Vec::new() });
    }

    fn slot(&self, id: u64) -> &Cell<Slot> {
        &self.0[id as usize % SLOTS]
    }
}
