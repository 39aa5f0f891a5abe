//! The two ways to read a command line, and which attributes each of them copies.

use cairn_engine::filesystem::rights::Rights;
use cairn_proto::acl::{Entries, Scope, Tag};

/// Whose rules a copy follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Those of `cairn`: a copy that keeps attributes keeps all of them.
    #[default]
    Own,
    /// Those of rsync.
    Rsync(Extras),
}

/// What rsync copies only if a flag names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extras {
    /// `-H`
    pub hard_links: bool,
    /// `-A`
    pub acls: bool,
    /// `-X`
    pub xattrs: bool,
}

impl Dialect {
    /// Whether the rules are those of rsync.
    pub fn is_rsync(self) -> bool {
        self != Dialect::Own
    }

    pub(super) fn copies_hard_links(self) -> bool {
        !matches!(self, Dialect::Rsync(Extras { hard_links: false, .. }))
    }

    pub(super) fn copies_acls(self) -> bool {
        !matches!(self, Dialect::Rsync(Extras { acls: false, .. }))
    }

    pub(super) fn copies_xattrs(self) -> bool {
        !matches!(self, Dialect::Rsync(Extras { xattrs: false, .. }))
    }
}

/// Returns `rights` with the target's own `lists`, as chmod(2) would leave those.
pub(super) fn with_lists(rights: Rights, mut lists: Entries) -> Rights {
    let group = if lists.0.contains_key(&(Scope::Access, Tag::Mask)) { Tag::Mask } else { Tag::OwningGroup };
    for (tag, shift) in [(Tag::Owner, 6), (group, 3), (Tag::Others, 0)] {
        lists.0.entry((Scope::Access, tag)).and_modify(|permissions| *permissions = rights.mode >> shift & 7);
    }
    Rights { lists, ..rights }
}
