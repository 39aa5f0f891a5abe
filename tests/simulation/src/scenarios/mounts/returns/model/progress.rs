//! How far a mount had come when it was cut off. Its programs cannot tell.

use super::order::{Acknowledged, Order, Place};
use super::tree::Id;

#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Number of changes that had reached the leader.
    pub sent: usize,
    /// Whether that includes the writes to open files among them.
    has_open_writes: bool,
    /// The same for the truncations of open files, which wait in the mount for the new content.
    has_open_truncations: bool,
    /// Whether the mount had the leader's answer.
    is_confirmed: bool,
    /// Whether the appends to an open file share a commit with its other writes.
    mixes_appends: bool,
}

impl Progress {
    pub fn all(order: &Order) -> impl Iterator<Item = Progress> {
        (order.synced..=order.connected()).flat_map(|sent| {
            (0..16).map(move |bits| Progress {
                sent,
                has_open_writes: bits & 1 == 0,
                has_open_truncations: bits & 2 == 0,
                is_confirmed: bits & 4 == 0,
                mixes_appends: bits & 8 != 0,
            })
        })
    }

    /// Whether the change at this position had reached the leader.
    pub fn includes(self, order: &Order, position: usize) -> bool {
        let Some([change, later @ ..]) = order.changes.get(position..self.sent) else { return false };
        // The commit of a file has all its earlier edits.
        let is_committed = later
            .iter()
            .any(|it| it.place == Place::Fixed && it.change.edited_file() == change.change.edited_file());
        match change.place {
            Place::Fixed => true,
            Place::UntilClose(_) => self.has_open_truncations || is_committed,
            Place::None => self.has_open_writes && self.has_open_truncations,
        }
    }

    /// Whether appends to an open file keep the offsets that the mount has chosen, because it has other unsent writes, too.
    pub fn keeps_offsets(self, order: &Order, file: Id) -> bool {
        let is_unsent_write = |(position, it): (usize, &Acknowledged)| {
            it.place == Place::None
                && it.change.edited_file() == Some(file)
                && !it.change.is_append()
                && !self.includes(order, position)
        };
        self.mixes_appends && order.changes.iter().enumerate().any(is_unsent_write)
    }

    /// Whether the mount has to assume that its writes to a file are not stored. Then it takes appends for more of them.
    pub fn doubts_writes(self, order: &Order, file: Id) -> bool {
        let mut unsynced = order.changes[order.synced..self.sent].iter().map(|it| &it.change);
        !self.is_confirmed && unsynced.any(|change| change.edited_file() == Some(file) && !change.is_append())
    }
}
