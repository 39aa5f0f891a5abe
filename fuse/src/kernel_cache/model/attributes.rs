//! The attributes, the rights and the access control list that the kernel may have.

use cairn_proto::fs::Attr;

use crate::device::reply::Stat;

/// Of two replies that were in flight at once, the kernel drops the second (`fuse_change_attributes`). So a value is
/// certain to be cached only if it was the only one sent.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Cached<T> {
    #[default]
    NotSent,
    /// None was sent since the kernel's was invalidated.
    Invalid,
    Only(T),
    Ambiguous,
}

impl<T: Copy + PartialEq> Cached<T> {
    /// Returns whether the value is new to the kernel, and certain to be applied.
    fn send(&mut self, value: T) -> bool {
        let is_first = matches!(self, Cached::NotSent | Cached::Invalid);
        *self =
            if is_first || *self == Cached::Only(value) { Cached::Only(value) } else { Cached::Ambiguous };
        is_first
    }
}

/// The access control list.
#[derive(Clone, Copy, Default)]
pub(super) enum Acl {
    #[default]
    NotSent,
    /// An evicted record or a predecessor may have sent any.
    Unknown,
    /// An evicted record has sent that of this version.
    Recalled(u64),
    Sent {
        version: u64,
        exists: bool,
    },
}

#[derive(Default)]
pub(crate) struct Attributes {
    version: Cached<u64>,
    /// The version sent last. It is enough for a file that only this mount can change: the kernel has seen every write.
    pub latest: Option<u64>,
    /// The highest version that was known at an invalidation.
    invalidated_at: Option<u64>,
    rights: Cached<[u32; 3]>,
    pub(super) acl: Acl,
}

fn rights_of(stat: &Stat) -> [u32; 3] {
    [stat.mode, stat.uid, stat.gid]
}

impl Attributes {
    /// Whether the kernel's attributes, if it still has any, can only be of this version.
    pub(crate) fn are_of(&self, version: u64) -> bool {
        [Cached::Only(version), Cached::Invalid].contains(&self.version)
    }

    /// Whether the inode is known to have no access control list. The kernel drops its cached lists whenever it applies
    /// attributes, so this is as fresh as those.
    pub(crate) fn has_no_acl(&self) -> bool {
        matches!(self.acl, Acl::Sent { exists: false, .. })
    }

    pub(super) fn may_have_other_acl(&self, attr: &Attr) -> bool {
        match self.acl {
            Acl::NotSent => false,
            Acl::Unknown => true,
            Acl::Recalled(version) => version != attr.version,
            Acl::Sent { version, exists } => version < attr.version && (exists || attr.acl),
        }
    }

    pub(super) fn has_rights_of(&self, stat: &Stat) -> bool {
        self.rights == Cached::Only(rights_of(stat))
    }

    /// Requests after an invalidation get the version of that time, or a later one. An older version belongs to an earlier
    /// request, whose reply the kernel drops.
    pub(super) fn is_overtaken(&self, attr: &Attr) -> bool {
        Some(attr.version) < self.invalidated_at
    }

    /// As [`Cached::send`].
    pub(super) fn send(&mut self, attr: &Attr) -> bool {
        // A delayed reply must not hide a list that was set since.
        if !matches!(self.acl, Acl::Sent { version, .. } if version > attr.version) {
            self.acl = Acl::Sent { version: attr.version, exists: attr.acl };
        }
        self.latest = Some(attr.version);
        self.version.send(attr.version)
    }

    pub(super) fn show_rights(&mut self, stat: &Stat) {
        self.rights.send(rights_of(stat));
    }

    pub(super) fn force_rights(&mut self, stat: &Stat) {
        self.rights = Cached::Only(rights_of(stat));
    }

    pub(super) fn invalidate(&mut self, version: Option<u64>) {
        self.version = Cached::Invalid;
        self.invalidated_at = self.invalidated_at.max(version);
    }

    pub(super) fn distrust(&mut self) {
        self.version = Cached::Ambiguous;
    }

    pub(super) fn forget_recalled(&mut self) {
        if let Acl::Recalled(_) = self.acl {
            self.acl = Acl::Unknown;
        }
    }
}
