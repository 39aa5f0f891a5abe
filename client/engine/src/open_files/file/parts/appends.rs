//! Who chooses the offsets of a file's appends.

use crate::write_back::order::Change;

#[derive(Default)]
pub(crate) struct Appends {
    pub(crate) has_local: bool,
    pub(crate) other_changes: OtherChanges,
    /// Number of appends under way whose offset the namenode chooses.
    pub(crate) sent: usize,
}

/// The uncommitted writes of a file at offsets that the program has chosen, and its truncation.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum OtherChanges {
    #[default]
    None,
    Open,
    /// The commit of this close has them all.
    Closed(Change),
}

impl Appends {
    /// Returns whether this client has chosen offsets, which rest on all earlier bytes.
    pub(crate) fn has_local(&self) -> bool {
        self.has_local
    }

    /// Returns whether all uncommitted writes are appends.
    pub(crate) fn are_all_writes(&self) -> bool {
        self.has_local && self.other_changes == OtherChanges::None
    }

    pub(crate) fn note_closed(&mut self, close: Change) {
        if self.other_changes == OtherChanges::Open {
            self.other_changes = OtherChanges::Closed(close);
        }
    }

    /// Notes a commit. A file that gets appends all the time is never without uncommitted writes.
    pub(crate) fn note_stored(&mut self, change: Change) {
        if self.other_changes == OtherChanges::Closed(change) {
            self.other_changes = OtherChanges::None;
        }
    }
}
