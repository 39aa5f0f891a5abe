//! Who chooses the offsets of a file's appends.

#[derive(Default)]
pub(super) struct Appends {
    pub(super) has_local: bool,
    /// The file has uncommitted writes at offsets that the program has chosen, or a truncation.
    pub(super) has_other_changes: bool,
    /// Number of appends under way whose offset the namenode chooses.
    pub(super) sent: usize,
}

impl Appends {
    /// Returns whether this client has chosen offsets, which rest on all earlier bytes.
    pub(super) fn has_local(&self) -> bool {
        self.has_local
    }

    /// Returns whether all uncommitted writes are appends.
    pub(super) fn are_all_writes(&self) -> bool {
        self.has_local && !self.has_other_changes
    }
}
