//! What the commits of a file depend on.

#[derive(Default)]
pub(crate) struct Conditions {
    /// See [`File::guard`](crate::File::guard).
    pub(crate) lock_owner: Option<u64>,
    /// Commits leave no hole: see [`File::set_sequential`](crate::File::set_sequential).
    pub(crate) is_sequential: bool,
    /// See [`File::expect_size`](crate::File::expect_size).
    pub(crate) expected_size: Option<u64>,
}

impl Conditions {
    /// Returns whether the namenode checks a lock or a size.
    pub(crate) fn may_reject(&self) -> bool {
        self.lock_owner.is_some() || self.expected_size.is_some()
    }

    /// Returns whether commits depend on earlier ones or on a lock. Such a writer gives up at the first error, and resumes
    /// at the committed size.
    pub(crate) fn is_ordered(&self) -> bool {
        self.is_sequential || self.may_reject()
    }

    /// Returns whether only this writer's bytes can continue the file.
    pub(crate) fn is_only_writer(&self) -> bool {
        self.is_sequential && self.lock_owner.is_some() && self.expected_size.is_some()
    }

    /// Has the next commit depend on the size that this one has left.
    pub(crate) fn note_committed(&mut self, size: u64) {
        self.expected_size = self.expected_size.and(Some(size));
    }
}
