//! Modes for a server that knows no access control lists.
//!
//! # The mode that `stat` shows, and `chmod`
//!
//! **Program.** Ganesha opens files as root, and checks its users against the mode alone. The group bits of a file with a list
//! are its mask, and no bit shows an entry that denies, so it would permit more than the list does. Hence `stat` shows a
//! [`narrowed`] mode. Clients write that mode back, so a `chmod` has to keep what they were not shown ([`Modes::after_chmod`]).
//!
//! **Evidence.** For a file without a list of NFS 4, `fsal_test_access` in `FSAL/access_check.c` asks `fsal_check_access_no_acl`.
//!
//! **A wrong guess** about a `chmod` leaves a hidden permission in place that its caller meant to remove. A [guest](guests) who is
//! taken for an outsider, but whom a client has in the owning group, gets that group's permissions.
//!
//! # The mode of a new inode
//!
//! **Program.** Ganesha's clients apply their umask also below a default list, so a team could not write each other's files.
//! [`Parent::mode_of_new`] gives the group's write permission back.
//!
//! **Evidence.** The source has no attribute `mode_umask`, with which a client would leave the umask to the server.
//!
//! **A wrong guess** lets the group write a file whose program has asked for mode 0644. They could have replaced it anyway.

use cairn_proto::acl::{Acl, Tag};
use cairn_proto::fs::Attr;

use crate::options::MountOptions;

const WRITE: u32 = 0o2;
const WRITE_AND_SEARCH: u32 = 0o3;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

/// The mode of an inode, as it is and as the server sees it.
#[derive(Clone, Copy)]
pub(crate) struct Modes {
    pub stored: u32,
    pub shown: u32,
}

/// The directory in which an inode is created.
pub(crate) struct Parent {
    pub mode: u32,
    pub access: Option<Acl>,
    pub default: Acl,
}

/// Whether `stat` may show another mode than the stored one. The kernel must then cache no attributes, so that each `stat` asks.
pub(crate) fn may_be_narrowed(options: &MountOptions, attr: &Attr) -> bool {
    options.ganesha && attr.acl
}

/// Returns the named users whose entries would take something from the owning group, unless they are known to be outside it.
///
/// An entry without any permission is left out. It is there to keep somebody out, which must not depend on a list of members.
pub(crate) fn guests(list: &Acl) -> impl Iterator<Item = u32> {
    let of_group = permissions_of(list, Tag::OwningGroup);
    list.entries().filter_map(move |(tag, permissions)| match tag {
        Tag::User(user) if permissions != 0 && of_group & !permissions != 0 => Some(user),
        _ => None,
    })
}

/// Returns a mode that gives the group and the others only what the list gives to everybody who may be among them.
/// `outsiders` are not in the owning group.
pub(crate) fn narrowed(mode: u32, owner: u32, list: &Acl, outsiders: &[u32]) -> u32 {
    let mask = (mode >> 3) & 0o7;
    list.entries().fold(mode, |mode, (tag, permissions)| {
        let denied = 0o7 & !(permissions & mask);
        match tag {
            Tag::User(user) if user == owner => mode,
            Tag::User(user) if outsiders.contains(&user) => mode & !denied,
            Tag::User(_) => mode & !((denied << 3) | denied),
            Tag::OwningGroup => mode & !(denied << 3),
            // Those who are also in the owning group keep its permissions.
            Tag::Group(_) => mode & !denied,
            Tag::Owner | Tag::Mask | Tag::Others => mode,
        }
    })
}

impl Modes {
    /// Returns the mode to store for a `chmod`. A client sends back the bits that it was shown, so the hidden ones stay, unless
    /// it takes all permissions from their class.
    ///
    /// `None` if such a class shows no permission before or after: `chmod u+x` and `chmod 700` are then the same request, but
    /// one has to keep the hidden permissions, and the other to remove them.
    pub(crate) fn after_chmod(self, requested: u32) -> Option<u32> {
        [GROUP, OTHERS].into_iter().try_fold(requested, |mode, class| {
            let hidden = self.stored & !self.shown & class;
            match (self.shown & class, requested & class) {
                (0, 0) if hidden != 0 => None,
                (_, 0) => Some(mode),
                _ => Some(mode | hidden),
            }
        })
    }
}

/// Whether a new inode's mode lets the owner write, and the group only read, as a umask of 022 or 027 leaves it.
pub(crate) fn lacks_group_write(mode: u32) -> bool {
    mode & 0o260 == 0o240
}

impl Parent {
    /// Returns the mode for a new inode, with the group's write permission that a client's umask may have removed.
    ///
    /// The program may have removed it, too. So it is added only for those who could replace the inode with a copy anyway. The
    /// default list then limits the result, as it does for every new inode.
    pub(crate) fn mode_of_new(&self, requested: u32) -> u32 {
        let mut writers =
            self.default.entries().filter(|(tag, permissions)| tag.is_masked() && permissions & WRITE != 0);
        if lacks_group_write(requested) && writers.all(|(tag, _)| self.lets_replace(tag)) {
            requested | WRITE << 3
        } else {
            requested
        }
    }

    /// As [`Parent::mode_of_new`], for the `chmod` that ends an [exclusive create](super::exclusive). No namenode applies the default
    /// list to that.
    pub(crate) fn mode_of_exclusive(&self, requested: u32) -> u32 {
        self.mode_of_new(requested) & (self.default.mode_bits() | !0o777)
    }

    /// Whether the subject of an entry in a new inode's list may replace that inode.
    fn lets_replace(&self, tag: Tag) -> bool {
        let listed = match (&self.access, tag) {
            // The new inode would have the group of its creator.
            (_, Tag::OwningGroup) if self.mode & libc::S_ISGID == 0 => 0,
            (Some(list), _) => permissions_of(list, tag),
            (None, Tag::OwningGroup) => 0o7,
            (None, _) => 0,
        };
        self.mode & libc::S_ISVTX == 0 && listed & (self.mode >> 3) & WRITE_AND_SEARCH == WRITE_AND_SEARCH
    }
}

fn permissions_of(list: &Acl, wanted: Tag) -> u32 {
    list.entries().find(|(tag, _)| *tag == wanted).map_or(0, |(_, permissions)| permissions)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: u32 = 1;
    const GUEST: u32 = 2;

    /// Returns a list with these permissions for the owning group, and perhaps one named entry.
    fn list(owning_group: u32, named: Option<(Tag, u32)>) -> Acl {
        let mut entries = vec![(0x01, 7, u32::MAX), (0x04, owning_group, u32::MAX), (0x20, 0, u32::MAX)];
        match named {
            Some((Tag::User(id), permissions)) => {
                entries.extend([(0x02, permissions, id), (0x10, 7, u32::MAX)])
            }
            Some((Tag::Group(id), permissions)) => {
                entries.extend([(0x08, permissions, id), (0x10, 7, u32::MAX)])
            }
            _ => {}
        }
        entries.sort_unstable();

        let words = entries.into_iter().flat_map(|(tag, permissions, id)| [tag | permissions << 16, id]);
        let bytes = Vec::from_iter([2].into_iter().chain(words).flat_map(u32::to_le_bytes));
        Acl::decode(&bytes).unwrap().unwrap()
    }

    fn shown(mode: u32, owning_group: u32, named: (Tag, u32)) -> u32 {
        narrowed(mode, OWNER, &list(owning_group, Some(named)), &[])
    }

    #[test]
    fn the_owning_group_does_not_get_the_mask() {
        assert_eq!(shown(0o660, 0, (Tag::User(2), 6)), 0o600);
        assert_eq!(shown(0o2775, 5, (Tag::Group(2), 7)), 0o2755);
    }

    #[test]
    fn a_denial_applies_to_each_class_that_its_subject_may_be_in() {
        assert_eq!(shown(0o644, 4, (Tag::User(2), 0)), 0o600);
        assert_eq!(shown(0o644, 4, (Tag::Group(2), 0)), 0o640);
        assert_eq!(shown(0o646, 4, (Tag::User(2), 6)), 0o644, "the mask denies, too");
    }

    #[test]
    fn entries_that_deny_nothing_leave_the_mode() {
        assert_eq!(shown(0o664, 7, (Tag::User(2), 7)), 0o664);
        assert_eq!(shown(0o644, 4, (Tag::User(OWNER), 0)), 0o644);
    }

    #[test]
    fn a_guest_outside_the_group_limits_only_the_others() {
        let with_guest = |permissions| list(6, Some((Tag::User(GUEST), permissions)));
        assert_eq!(narrowed(0o666, OWNER, &with_guest(4), &[GUEST]), 0o664);
        assert_eq!(narrowed(0o666, OWNER, &with_guest(4), &[]), 0o644);
        assert_eq!(
            [4, 6, 0].map(|permissions| guests(&with_guest(permissions)).next()),
            [Some(GUEST), None, None]
        );
    }

    #[test]
    fn chmod_keeps_what_it_was_not_shown_unless_it_closes_the_class() {
        let modes = Modes { stored: 0o660, shown: 0o640 };
        assert_eq!(modes.after_chmod(0o740), Some(0o760));
        assert_eq!(modes.after_chmod(0o751), Some(0o771));
        assert_eq!(modes.after_chmod(0o600), Some(0o600));
        assert_eq!(Modes { stored: 0o600, shown: 0o600 }.after_chmod(0o2700), Some(0o2700));
    }

    #[test]
    fn a_chmod_that_may_or_may_not_mean_the_hidden_permissions_is_refused() {
        assert_eq!(Modes { stored: 0o2770, shown: 0o2700 }.after_chmod(0o2700), None);
        assert_eq!(Modes { stored: 0o664, shown: 0o660 }.after_chmod(0o760), None);
        assert_eq!(Modes { stored: 0o660, shown: 0o600 }.after_chmod(0o711), Some(0o771));
    }

    #[test]
    fn the_team_can_write_new_inodes_that_it_can_read() {
        let team = Parent { mode: 0o2770, access: None, default: list(7, None) };
        let requested = [0o644, 0o640, 0o755, 0o600, 0o700, 0o444];
        assert_eq!(requested.map(|mode| team.mode_of_new(mode)), [0o664, 0o660, 0o775, 0o600, 0o700, 0o444]);
    }

    #[test]
    fn nobody_gets_to_write_a_new_inode_who_could_not_replace_it() {
        let new = |mode, access, default| Parent { mode, access, default }.mode_of_new(0o644);
        for mode in [0o3770, 0o2750, 0o770] {
            assert_eq!(new(mode, None, list(7, None)), 0o644, "{mode:o}");
        }

        let named = |permissions| list(5, Some((Tag::Group(9), permissions)));
        assert_eq!(new(0o770, Some(named(7)), named(7)), 0o664);
        assert_eq!(new(0o770, Some(named(5)), named(7)), 0o644);
        assert_eq!(new(0o2770, None, named(7)), 0o644);
        assert_eq!(new(0o2770, Some(named(7)), list(7, None)), 0o644);
    }

    #[test]
    fn only_a_file_with_a_list_on_a_mount_for_ganesha_may_be_narrowed() {
        let plain = MountOptions::new("/mnt");
        let for_ganesha = MountOptions { ganesha: true, ..plain.clone() };
        let listed = Attr { acl: true, ..Attr::default() };

        assert!(may_be_narrowed(&for_ganesha, &listed));
        assert!(!may_be_narrowed(&plain, &listed) && !may_be_narrowed(&for_ganesha, &Attr::default()));
    }

    #[test]
    fn a_chmod_that_means_to_remove_a_hidden_permission_keeps_it() {
        assert_eq!(Modes { stored: 0o660, shown: 0o640 }.after_chmod(0o640), Some(0o660));
    }

    #[test]
    fn a_program_that_means_0644_gets_a_file_that_the_team_can_write() {
        let team = Parent { mode: 0o2770, access: None, default: list(7, None) };

        assert_eq!(team.mode_of_new(0o644), 0o664);
        assert_eq!(team.mode_of_exclusive(0o644), 0o660, "the default list has nothing for the others");
    }
}
