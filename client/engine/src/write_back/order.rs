//! The order of the acknowledged changes, and what a lapse of the session makes of them.
//!
//! Changes of names and attributes, truncations, and the content of closed files have one order. Those that are not stored when
//! the session lapses are *late*. A program may have built on any of them, so all that follow a lost one are lost, too.

use std::collections::{BTreeMap, BTreeSet};

/// What a change does to the content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edit {
    /// Empties it. The truncation is stored with the next commit, which may follow later changes.
    Truncation,
    /// Closes it after writes.
    Close,
    /// Closes it after nothing but appends.
    CloseAfterAppends,
}

/// An acknowledged change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// Its place among all changes of this client, from 1 on.
    rank: u64,
    pub(crate) user: u32,
    /// `None`: it is a delegated operation on names or attributes.
    pub(crate) content: Option<ContentChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ContentChange {
    pub(crate) inode: u64,
    pub(crate) edit: Edit,
}

impl Change {
    pub(crate) fn is(&self, edit: Edit) -> bool {
        self.content.is_some_and(|content| content.edit == edit)
    }
}

/// How a change may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Timely,
    /// Unless it conflicts with what others have done since this lapse. 0: the namenodes have recorded no lapse.
    Late {
        lapse: u64,
    },
    /// Never.
    Lost,
}

struct Lapse {
    number: u64,
    /// Of the last change before this client learned of the lapse.
    last_rank: u64,
    /// The changes from this rank to `last_rank` are lost.
    first_lost: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Order {
    last_rank: u64,
    /// The changes of content that are not stored, by inode and rank. The queue of delegated operations has the others.
    contents: BTreeMap<(u64, u64), Change>,
    /// The earliest first.
    lapses: Vec<Lapse>,
    /// By inode and rank, the closes that may have been those of a duplicate, with their descriptors. A child process closes
    /// such duplicates of all files. Those that are left at a lapse count as writes to an open file.
    unreleased: BTreeMap<(u64, u64), u64>,
    /// The ranks of those.
    open_writes: BTreeSet<u64>,
    /// Late truncations of which it is not known whether they conflict.
    unchecked: Vec<Change>,
}

impl Order {
    /// Gives a change the next place.
    pub(crate) fn add(&mut self, user: u32, content: Option<ContentChange>) -> Change {
        self.last_rank += 1;
        let change = Change { rank: self.last_rank, user, content };
        if let Some(ContentChange { inode, .. }) = content {
            self.contents.insert((inode, change.rank), change);
        }
        change
    }

    /// Notes that a close, which has no truncation, may leave its descriptor open.
    pub(crate) fn await_release(&mut self, close: Change, descriptor: u64) {
        self.unreleased.extend(close.content.map(|content| ((content.inode, close.rank), descriptor)));
    }

    /// Notes that a descriptor has no duplicate left.
    pub(crate) fn note_released(&mut self, inode: u64, descriptor: u64) {
        let closes = self.unreleased.extract_if((inode, 0)..=(inode, u64::MAX), |_, own| *own == descriptor);
        closes.for_each(drop);
    }

    /// Returns the changes of a file's content that are not stored, in order.
    pub(crate) fn contents_of(&self, inode: u64) -> impl DoubleEndedIterator<Item = Change> {
        self.contents.range((inode, 0)..=(inode, u64::MAX)).map(|(_, change)| *change)
    }

    /// Notes that a change is stored. The commit of a file includes its earlier changes.
    pub(crate) fn note_stored(&mut self, change: Change) {
        self.open_writes.remove(&change.rank);
        if let Some(ContentChange { inode, .. }) = change.content {
            self.forget_up_to(inode, change.rank);
        }
    }

    /// Notes that a file has no uncommitted changes.
    pub(crate) fn forget_file(&mut self, inode: u64) {
        self.forget_up_to(inode, u64::MAX);
    }

    fn forget_up_to(&mut self, inode: u64, rank: u64) {
        while let Some((&key, _)) = self.contents.range((inode, 0)..=(inode, rank)).next() {
            self.contents.remove(&key);
            self.unreleased.remove(&key);
        }
    }

    /// Takes the closes out of the order that have left their descriptors open.
    pub(crate) fn drop_unreleased(&mut self) {
        for key @ (_, rank) in std::mem::take(&mut self.unreleased).into_keys() {
            self.contents.remove(&key);
            self.open_writes.insert(rank);
        }
    }

    /// Makes all changes so far late.
    pub(crate) fn note_lapse(&mut self, number: u64) {
        self.drop_unreleased();
        if self.last_rank > self.lapses.last().map_or(0, |earlier| earlier.last_rank) {
            self.lapses.push(Lapse { number, last_rank: self.last_rank, first_lost: None });
        }
        self.unchecked =
            self.contents.values().filter(|change| change.is(Edit::Truncation)).copied().collect();
    }

    pub(crate) fn standing(&self, change: Change) -> Standing {
        let later = &self.lapses[self.lapses.partition_point(|lapse| lapse.last_rank < change.rank)..];
        match later.first() {
            None => Standing::Timely,
            _ if self.open_writes.contains(&change.rank) => Standing::Timely,
            _ if later.iter().any(|lapse| lapse.first_lost.is_some_and(|first| first <= change.rank)) => {
                Standing::Lost
            }
            Some(first) => Standing::Late { lapse: first.number },
        }
    }

    /// Notes that a change is lost, with all later ones if it is late. Returns the users of those that this knows.
    pub(crate) fn lose(&mut self, change: Change) -> BTreeSet<u32> {
        let standing = self.standing(change);
        let Some(lapse) = self.lapses.last_mut().filter(|_| standing != Standing::Timely) else {
            return BTreeSet::new();
        };
        if standing == Standing::Lost {
            return [change.user].into();
        }

        lapse.first_lost = Some(change.rank);
        self.lost_contents().chain([change]).map(|lost| lost.user).collect()
    }

    /// Returns the changes of content that are lost, and that their files still have.
    pub(crate) fn lost_contents(&self) -> impl Iterator<Item = Change> {
        self.contents.values().copied().filter(|&change| self.standing(change) == Standing::Lost)
    }

    /// Returns the late truncations that have to be checked before any later change is sent.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = Change> {
        let is_unstored = |change: &Change| {
            change.content.is_some_and(|content| self.contents.contains_key(&(content.inode, change.rank)))
        };
        self.unchecked.iter().copied().filter(is_unstored)
    }

    /// Notes that a truncation is checked, with those that [`Order::unchecked`] returns before it.
    pub(crate) fn note_checked(&mut self, last: Change) {
        let count = self.unchecked.iter().position(|change| *change == last).map_or(0, |at| at + 1);
        self.unchecked.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(inode: u64, edit: Edit) -> Option<ContentChange> {
        Some(ContentChange { inode, edit })
    }

    #[test]
    fn a_lost_change_takes_the_later_ones_along_up_to_the_return() {
        let mut order = Order::default();
        let open = order.add(1, edit(7, Edit::Truncation));
        let (first, closed) = (order.add(2, None), order.add(3, edit(8, Edit::Close)));
        order.note_lapse(5);
        let after_return = order.add(4, edit(9, Edit::Close));

        assert_eq!(order.lose(first), [2, 3].into());
        assert_eq!(
            [open, first, closed, after_return].map(|change| order.standing(change)),
            [Standing::Late { lapse: 5 }, Standing::Lost, Standing::Lost, Standing::Timely]
        );
        assert_eq!(Vec::from_iter(order.lost_contents()), [closed]);
    }

    #[test]
    fn a_change_keeps_its_first_lapse_and_an_earlier_loss_ends_with_that() {
        let mut order = Order::default();
        let (kept, lost) = (order.add(1, None), order.add(1, None));
        order.note_lapse(5);
        order.lose(lost);
        let next = order.add(1, None);
        order.note_lapse(6);

        assert_eq!([kept, next].map(|it| order.standing(it)), [5, 6].map(|lapse| Standing::Late { lapse }));
        order.lose(kept);
        assert_eq!(order.standing(next), Standing::Lost);
    }

    #[test]
    fn the_loss_of_a_timely_change_concerns_no_other() {
        let mut order = Order::default();
        let (lost, later) = (order.add(1, None), order.add(1, None));
        assert!(order.lose(lost).is_empty());
        assert_eq!(order.standing(later), Standing::Timely);
    }

    #[test]
    fn a_close_that_leaves_its_descriptor_open_is_no_change() {
        let mut order = Order::default();
        let lost = order.add(1, None);
        let [duplicate, last] = [1, 2].map(|descriptor| {
            let close = order.add(2 + descriptor as u32, edit(7, Edit::Close));
            order.await_release(close, descriptor);
            close
        });
        order.note_released(7, 2);
        order.note_lapse(5);

        assert_eq!(order.lose(lost), [1, 4].into());
        assert_eq!([duplicate, last].map(|it| order.standing(it)), [Standing::Timely, Standing::Lost]);
    }

    #[test]
    fn only_truncations_that_are_not_stored_are_checked() {
        let mut order = Order::default();
        let [_, open, other] = [7, 8, 9].map(|inode| order.add(1, edit(inode, Edit::Truncation)));
        let closed = order.add(1, edit(7, Edit::Close));
        order.note_lapse(5);
        order.note_stored(closed);
        assert_eq!(Vec::from_iter(order.unchecked()), [open, other]);

        order.note_checked(open);
        assert_eq!(Vec::from_iter(order.unchecked()), [other]);
    }
}
