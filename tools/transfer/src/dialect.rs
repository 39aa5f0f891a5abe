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

/// Returns the `rights` of a source with the target's own `lists` in the place of its lists, as chmod(2) would leave those.
///
/// The group's bits of a source with a list are its mask, so the group does not get those that its own entry has lacked.
pub(super) fn with_lists(rights: Rights, mut lists: Entries) -> Rights {
    let (mut mode, has_mask) = (rights.mode, lists.0.contains_key(&(Scope::Access, Tag::Mask)));
    let of_group = rights.lists.0.get(&(Scope::Access, Tag::OwningGroup));
    let only_of_mask = of_group.map_or(0, |of_group| mode >> 3 & 7 & !of_group);
    if has_mask {
        lists
            .0
            .entry((Scope::Access, Tag::OwningGroup))
            .and_modify(|permissions| *permissions &= !only_of_mask);
    } else {
        mode &= !(only_of_mask << 3);
    }

    // Whoever the list has shut out may be in the group, or among the others.
    let is_lost_denial = |(tag, permissions): (Tag, u32)| {
        tag.names_somebody() && permissions == 0 && lists.0.get(&(Scope::Access, tag)) != Some(&0)
    };
    if rights.lists.of(Scope::Access).any(is_lost_denial) {
        mode &= !0o077 | rights.mode_without_list();
    }

    let group = if has_mask { Tag::Mask } else { Tag::OwningGroup };
    for (tag, shift) in [(Tag::Owner, 6), (group, 3), (Tag::Others, 0)] {
        lists.0.entry((Scope::Access, tag)).and_modify(|permissions| *permissions = mode >> shift & 7);
    }
    Rights { mode, lists, ..rights }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rights of a file with this mode, to which `setfacl` has added an entry for the user 7.
    fn with_user(mode: u32, permissions: u32) -> Rights {
        let (mut lists, mask) = (Entries::of_mode(mode), mode >> 3 & 7 | permissions);
        lists.0.extend([((Scope::Access, Tag::User(7)), permissions), ((Scope::Access, Tag::Mask), mask)]);
        Rights { mode: mode | mask << 3, lists, ..Rights::default() }
    }

    #[test]
    fn a_copy_without_the_list_gives_the_group_its_own_entry() {
        for (mode, of_user, of_copy) in
            [(0o600, 6, 0o600), (0o644, 6, 0o644), (0o2770, 5, 0o2770), (0o750, 1, 0o750), (0o644, 0, 0o600)]
        {
            assert_eq!(with_lists(with_user(mode, of_user), Entries::default()).mode, of_copy, "{mode:o}");
        }
    }

    #[test]
    fn a_copy_with_the_same_list_has_the_same_rights() {
        for source in [with_user(0o600, 6), with_user(0o644, 0)] {
            assert_eq!(with_lists(source.clone(), source.lists.clone()), source);
        }
    }

    #[test]
    fn another_list_keeps_its_users_but_gives_the_group_no_more() {
        assert_eq!(with_lists(with_user(0o600, 6), with_user(0o660, 6).lists), with_user(0o600, 6));
    }
}
