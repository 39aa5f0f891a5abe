//! What a file knows of the quotas above it.

use crate::quota::Report;

pub(crate) enum QuotaLookup {
    Unasked,
    /// The first question is about this directory.
    CreatedIn(u64),
    Reported(Report),
}

impl QuotaLookup {
    pub(crate) fn report(&self) -> Option<&Report> {
        match self {
            QuotaLookup::Reported(report) => Some(report),
            _ => None,
        }
    }

    /// Returns the directory only once: the file may move.
    pub(crate) fn take_directory(&mut self) -> Option<u64> {
        let QuotaLookup::CreatedIn(directory) = *self else { return None };
        *self = QuotaLookup::Unasked;
        Some(directory)
    }
}
