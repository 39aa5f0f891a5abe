//! What this client knows of one inode, and by which right. Pure.

use cairn_proto::fs::{Attr, Extent};

/// Maximum number of extents of a delegated file that are remembered.
const MAX_REMEMBERED_EXTENTS: usize = 4;

/// The right by which this client knows the attributes of an inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Authority {
    /// They were right once.
    #[default]
    None,
    /// The leader invalidates them before they change.
    Leased,
    /// This client decides them.
    Delegated,
    /// The same, but it starts no further change: the delegation is being returned.
    Returning,
    /// The file has lost its last name under a delegation. The namenodes' answers may not show that yet.
    Unlinked,
}

/// What changes an [`Authority`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Lease,
    /// The lease was invalidated or dropped, or a later version is known.
    LeaseEnds,
    Delegate,
    Recall,
    /// The delegation was returned, or its session has ended.
    DelegationEnds,
    Unlink,
    /// No delegated operation on the inode is pending any more.
    Settle,
}

impl Authority {
    /// Returns the authority after an event. All transitions are here.
    fn after(self, event: Event) -> Authority {
        use Authority::{Delegated, Leased, None, Returning, Unlinked};
        match (self, event) {
            (None, Event::Lease) => Leased,
            (None | Leased, Event::Delegate) => Delegated,
            (Delegated, Event::Recall) => Returning,
            (Delegated | Returning, Event::Unlink) => Unlinked,
            (Leased, Event::LeaseEnds)
            | (Delegated | Returning, Event::DelegationEnds)
            | (Unlinked, Event::Settle) => None,
            (unchanged, _) => unchanged,
        }
    }

    /// Returns whether this client may be ahead of the namenodes, except in the size of the committed content.
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Authority::Delegated | Authority::Returning | Authority::Unlinked)
    }
}

/// Where attributes come from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    /// Any answer or outcome, or a caller.
    Answer,
    /// The answer with a layout, which counts for the content of a delegated file, too.
    Layout,
    /// The outcome of a commit of own writes, with its extents.
    Commit(&'a [Extent]),
    /// The outcome of another change of the content, for which the namenode has set the times.
    Change,
}

/// The attributes that tell the contents of a file apart.
#[derive(Clone, Copy, Debug)]
struct Content {
    version: u64,
    size: u64,
    allocated: u64,
    overwrites: u64,
}

/// The attributes of an inode, with their authority.
#[derive(Debug, Default)]
pub(crate) struct Record {
    attr: Attr,
    authority: Authority,
    /// The latest version whose content no own write or change of the size explains.
    foreign_version: u64,
    /// The content and that number before it, until an own outcome explains it: another answer may overtake the outcome.
    before_foreign: Option<(Content, u64)>,
    /// The whole content of a delegated file, if it was committed at once.
    extents: Vec<Extent>,
    /// The delegation may have been revoked, so a later version may have the changes of another client.
    is_contested: bool,
}

impl Record {
    pub(super) fn new(attr: Attr) -> Record {
        Record { attr, foreign_version: attr.version, ..Record::default() }
    }

    pub(crate) fn attr(&self) -> Attr {
        self.attr
    }

    pub(crate) fn authority(&self) -> Authority {
        self.authority
    }

    pub(crate) fn foreign_version(&self) -> u64 {
        self.foreign_version
    }

    pub(crate) fn extents(&self) -> &[Extent] {
        &self.extents
    }

    pub(crate) fn apply(&mut self, event: Event) {
        self.authority = self.authority.after(event);
        if !self.authority.is_local() {
            self.extents = Vec::new();
            self.is_contested = false;
        }
    }

    /// Notes that the delegation may have been revoked, if there is one.
    pub(crate) fn contest(&mut self) {
        self.extents = Vec::new();
        self.is_contested = self.authority.is_local();
    }

    /// Merges attributes from the namenodes. They arrive in any order, and a size that went back would have the next append
    /// overwrite synced bytes. So they never replace a later version.
    pub(crate) fn merge(&mut self, new: &Attr, source: Source) {
        let is_later = new.version > self.attr.version;
        self.merge_attr(new, source);
        if let Source::Commit(extents) = source
            && (is_later || !extents.is_empty())
        {
            self.note_own_change(new, extents);
        }
    }

    /// Records that merged attributes are the outcome of a commit of `extents`, or, without any, of a change of the size.
    pub(crate) fn note_own_change(&mut self, new: &Attr, extents: &[Extent]) {
        let Some((old, foreign_version)) = self.before_foreign else { return };
        let is_cause = new.inode == self.attr.inode
            && (old.version + 1..=self.foreign_version).contains(&new.version)
            && (new.version == self.foreign_version || self.has_content_of(new));
        // Versions that this client has not seen may have changed only names or attributes.
        let overwrites = extents.iter().filter(|extent| extent.file_offset < old.size).count() as u64;
        // After another's truncation, which counts, such a commit would restore the size, and might not count.
        let may_regrow = extents.iter().any(|extent| extent.file_offset + extent.length >= old.size);
        let is_counted = !may_regrow
            && new.overwrites == old.overwrites + overwrites
            && (new.size == old.size || (overwrites == 0 && new.allocated == old.allocated));
        if is_cause && (new.version == old.version + 1 || is_counted) {
            (self.foreign_version, self.before_foreign) = (foreign_version, None);
        }
    }

    fn has_content_of(&self, other: &Attr) -> bool {
        (other.size, other.overwrites) == (self.attr.size, self.attr.overwrites)
            && !(other.has_tail || self.attr.has_tail)
    }

    fn merge_attr(&mut self, new: &Attr, source: Source) {
        let (is_same, own) = (self.has_content_of(new), &mut self.attr);
        if new.inode != own.inode || new.version < own.version {
            return;
        }
        let is_later = new.version > own.version;
        if self.authority.is_local() {
            match source {
                Source::Answer => return,
                _ if self.is_contested => (self.foreign_version, self.before_foreign) = (new.version, None),
                Source::Commit(extents) if is_whole(extents, new.size) => self.extents = extents.to_vec(),
                _ if is_later => self.extents = Vec::new(),
                _ => {}
            }
            (own.version, own.size, own.allocated) = (new.version, new.size, new.allocated);
            own.overwrites = new.overwrites;
            if let Source::Change = source {
                (own.mtime_ns, own.ctime_ns) = (new.mtime_ns, own.ctime_ns.max(new.ctime_ns));
            }
        } else if is_later {
            if !is_same {
                let Attr { version, size, allocated, overwrites, .. } = *own;
                self.before_foreign =
                    Some((Content { version, size, allocated, overwrites }, self.foreign_version));
                self.foreign_version = new.version;
            }
            *own = *new;
            self.apply(Event::LeaseEnds);
        } else if self.authority == Authority::None {
            *own = *new;
        }
    }

    /// Changes the attributes, if this client decides them.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Attr)) {
        if self.authority.is_local() {
            let version = self.attr.version;
            change(&mut self.attr);
            if self.attr.version != version {
                self.extents = Vec::new();
            }
        }
    }

    /// Records an access time that this client reports. It makes no new version.
    pub(super) fn note_read(&mut self, atime_ns: i64) {
        self.attr.atime_ns = self.attr.atime_ns.max(atime_ns);
    }
}

/// Returns whether a few `extents` cover a file of `size` bytes from its beginning to its end.
fn is_whole(extents: &[Extent], size: u64) -> bool {
    let follow = |end, extent: &Extent| (extent.file_offset == end).then_some(end + extent.length);
    extents.len() <= MAX_REMEMBERED_EXTENTS && extents.iter().try_fold(0, follow) == Some(size)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Authority::{Delegated as D, Leased as L, None as N, Returning as R, Unlinked as U};
    use super::Event::*;
    use super::*;

    const EVENTS: [Event; 7] = [Lease, LeaseEnds, Delegate, Recall, DelegationEnds, Unlink, Settle];

    #[test]
    fn each_authority_has_one_successor_for_each_event() {
        let table = [
            (N, [L, N, D, N, N, N, N]),
            (L, [L, N, D, L, L, L, L]),
            (D, [D, D, D, R, N, U, D]),
            (R, [R, R, R, R, N, U, R]),
            (U, [U, U, U, U, U, U, N]),
        ];
        for (authority, successors) in table {
            assert_eq!(EVENTS.map(|event| authority.after(event)), successors, "{authority:?}");
        }
    }

    #[test]
    fn an_own_commit_is_no_foreign_change_if_an_answer_overtakes_its_outcome() {
        let attr = |version| Attr { version, overwrites: version, ..Attr::default() };
        for (version, foreign) in [(4, 3), (5, 5)] {
            let mut record = Record::new(attr(3));
            record.merge(&attr(version), Source::Answer);
            record.merge(&attr(version), Source::Commit(&[Extent::default()]));
            assert_eq!(record.foreign_version(), foreign);
        }
    }

    #[test]
    fn only_a_change_of_the_content_by_others_is_foreign() {
        let attr = |(version, size, allocated, overwrites)| Attr {
            version,
            size,
            allocated,
            overwrites,
            ..Attr::default()
        };
        let at = |file_offset| Some(vec![Extent { file_offset, length: 5, ..Extent::default() }]);
        for (what, new, own, is_foreign) in [
            ("a rename", (4, 10, 10, 0), None, false),
            ("another's write", (4, 10, 10, 1), None, true),
            ("a truncation", (4, 5, 5, 1), Some(vec![]), false),
            ("a rename and an extension", (5, 99, 10, 0), Some(vec![]), false),
            ("another's append and an extension", (5, 99, 20, 0), Some(vec![]), true),
            ("a rename and a write", (5, 10, 10, 1), at(0), false),
            ("another's write and a write", (5, 10, 10, 2), at(0), true),
            ("another's shorter rewrite and a write of the end", (6, 10, 10, 1), at(5), true),
            ("another's append and a write", (5, 35, 25, 0), at(30), true),
        ] {
            let mut record = Record::new(attr((3, 10, 10, 0)));
            record.merge(&attr(new), Source::Answer);
            own.iter().for_each(|extents| record.note_own_change(&attr(new), extents));
            assert_eq!(record.foreign_version() > 3, is_foreign, "{what}");
        }
    }

    proptest! {
        /// The namenodes' attributes of a version have that size and mode; this client sets the mode 100.
        #[test]
        fn nothing_goes_back_or_outlives_its_authority(steps in prop::collection::vec((0..12usize, 0..8u64), 1..60)) {
            let mut record = Record::default();
            for (step, version) in steps {
                let (before, authority) = (record.attr(), record.authority());
                let new = Attr { version, size: version, mode: version as u32, ..Attr::default() };
                let whole = [Extent { length: version, ..Extent::default() }];
                match step {
                    0..7 => record.apply(EVENTS[step]),
                    7 => record.change(|attr| attr.mode = 100),
                    _ => {
                        record.merge(&new, [Source::Answer, Source::Layout, Source::Commit(&whole), Source::Change][step - 8]);
                        let is_ignored = authority.is_local() && step == 8;
                        prop_assert!(is_ignored || record.attr().version >= version);
                        prop_assert!(!authority.is_local() || record.attr().mode == before.mode);
                    }
                }
                let attr = record.attr();
                prop_assert!(attr.version >= before.version && attr.size == attr.version);
                prop_assert!(record.foreign_version() <= attr.version);
                prop_assert!(record.authority() != L || attr == before, "a lease covers one version");
                prop_assert!(record.extents().iter().all(|all| all.length == attr.size && record.authority().is_local()));
            }
        }
    }
}
