//! Who chooses the offsets of a file's appends.

#[derive(Default)]
pub(crate) struct Appends {
    pub(crate) has_local: bool,
    /// The file has uncommitted writes at offsets that the program has chosen, or a truncation.
    pub(crate) has_other_changes: bool,
    /// Number of appends under way whose offset the namenode chooses.
    pub(crate) sent: usize,
}

impl Appends {
    /// Returns whether this client has chosen offsets, which rest on all earlier bytes.
    pub(crate) fn has_local(&self) -> bool {
        self.has_local
    }

    /// Returns whether all uncommitted writes are appends.
    pub(crate) fn are_all_writes(&self) -> bool {
        self.has_local && !self.has_other_changes
    }
}
