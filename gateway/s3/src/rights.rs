//! Who may use an object that is written.
//!
//! S3 replaces a file where other programs change it, so the gateway has to carry its rights over. The rules: an object
//! keeps the rights of the one that it replaces, a copy has no reader that its source lacks, and a private one belongs to
//! its writer alone. Everything else gets what its directory hands down. This file decides; `access` asks the cluster.

use cairn_engine::filesystem::inheritance::{SETGID, implicit_mode};
use cairn_proto::acl::{self, Acl};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, Cred, NodeRef, SetAttr};
use serde::{Deserialize, Serialize};

use crate::wire::set_xattr;

/// The bits that a new file or directory loses, unless an access control list is handed down.
pub const UMASK: u32 = 0o022;
/// Permission to read, and to search a directory, for the group and for all others.
const READERS: u32 = 0o044;
const SEARCHERS: u32 = 0o011;

/// The rights on a file or directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The nine permission bits. New content never runs as another user.
    pub mode: u32,
    /// The encoded access control list; empty: it has none. The entries that repeat the mode allow everything, so that
    /// lists can be compared whatever the modes are.
    pub acl: Vec<u8>,
}

/// Who may read something besides its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Canned {
    /// Nobody.
    Private,
    /// Every user.
    Authenticated,
    /// Clients without a key, too.
    Public,
}

impl Canned {
    /// Returns the mode of a directory with this list.
    pub fn mode(self) -> u32 {
        if self == Canned::Private { 0o700 } else { 0o755 }
    }
}

/// What a request wants for its object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted {
    /// `x-amz-acl`.
    pub canned: Option<Canned>,
    /// The rights on the sources of its content that not everybody may read.
    pub sources: Vec<Rights>,
}

impl Wanted {
    /// Returns the rights of an object. `replaced`: those of the file at its key. `None`: its directory decides.
    pub fn rights(&self, writer: &Cred, replaced: Option<Rights>) -> Option<Rights> {
        if let Some(canned) = self.canned {
            return Some(Rights { mode: canned.mode() & 0o666, ..Rights::private(writer) });
        }
        let copied =
            |source: &Rights| Rights { uid: writer.uid, mode: 0o600 | source.mode & 0o064, ..source.clone() };
        let first = replaced.or_else(|| self.sources.first().map(copied))?;
        Some(self.sources.iter().fold(first, |rights, source| rights.within(source, writer)))
    }
}

impl Rights {
    /// Returns the rights on an inode with this list.
    pub fn of(attr: &Attr, list: Option<Acl>) -> Rights {
        let acl = list.filter(|list| !list.is_minimal()).map(|mut list| {
            list.follow_mode(0o777);
            list.encode()
        });
        Rights { uid: attr.uid, gid: attr.gid, mode: attr.mode & 0o777, acl: acl.unwrap_or_default() }
    }

    /// Returns the rights of what only this user may use.
    pub fn private(user: &Cred) -> Rights {
        Rights { uid: user.uid, gid: user.gid, mode: 0o600, acl: Vec::new() }
    }

    /// Returns the rights of what a user creates with `mode` in a directory that hands this list down.
    pub fn inherited(user: &Cred, mode: u32, directory: &Attr, mut list: Option<Acl>) -> Rights {
        let mode = list.as_mut().map_or(mode & !UMASK, |list| {
            list.restrict(mode);
            list.mode_bits()
        });
        let gid = if directory.mode & SETGID == 0 { user.gid } else { directory.gid };
        Rights::of(&Attr { uid: user.uid, gid, mode, ..Attr::default() }, list)
    }

    /// Returns the rights of a user's new prefix in this directory, if its mode lets others than its owner write: the same
    /// users may write below the prefix. Whoever reaches it may read it, or the bucket's owner could be shut out. A
    /// directory with a list passes on only its default list.
    pub fn of_shared_prefix(&self, uid: u32) -> Option<Rights> {
        let is_shared = self.mode & UMASK != 0 && self.acl.is_empty();
        is_shared.then(|| Rights { uid, mode: implicit_mode(self.mode) | 0o777 & !UMASK, ..self.clone() })
    }

    /// Whether everybody may read it.
    pub fn is_public(&self) -> bool {
        self.gives_everybody(READERS)
    }

    /// Whether the group, all others and everybody whom the list names have one permission.
    fn gives_everybody(&self, bits: u32) -> bool {
        // After the version, each entry has its permissions in the third of eight bytes.
        let mut entries = self.acl.get(4..).unwrap_or_default().as_chunks::<8>().0.iter();
        self.mode & bits == bits && entries.all(|entry| u32::from(entry[2]) & bits != 0)
    }

    /// Returns these rights without those of anybody but the owner.
    pub fn for_owner_only(self) -> Rights {
        Rights { mode: self.mode & 0o700, acl: Vec::new(), ..self }
    }

    /// Returns the rights that are left of a file's for those who reach it through this directory.
    pub fn behind(self, directory: &Rights) -> Rights {
        if directory.gives_everybody(SEARCHERS) {
            return self;
        }
        if self.is_public() {
            // Whoever may search the directory may read the file.
            return directory.searchers_as_readers(self.uid);
        }
        let readers = directory.searchers_as_readers(self.uid);
        self.without_other_readers(&readers)
    }

    /// Returns the rights on a file that those may read who may search this directory.
    fn searchers_as_readers(&self, uid: u32) -> Rights {
        let mut acl = self.acl.clone();
        for entry in acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
            entry[2] = if entry[2] & 1 == 0 { 0 } else { entry[2] | 4 };
        }
        Rights { uid, gid: self.gid, mode: 0o600 | (self.mode & SEARCHERS) << 2, acl }
    }

    /// Returns these rights without the readers that a source does not have.
    fn within(self, source: &Rights, writer: &Cred) -> Rights {
        let uid = if self.uid == source.uid { self.uid } else { writer.uid };
        Rights { uid, ..self.without_other_readers(source) }
    }

    /// Two groups or two lists have no intersection that a file could express, so only the owner is left then.
    fn without_other_readers(self, other: &Rights) -> Rights {
        if (self.gid, &self.acl) == (other.gid, &other.acl) {
            return Rights { mode: self.mode & (other.mode | !READERS), ..self };
        }
        self.for_owner_only()
    }

    /// Returns as much of these rights as a user can give to a file: only root names another owner, or a group that is
    /// not the user's.
    pub fn settable_by(&self, user: &Cred) -> Rights {
        if user.uid == 0 {
            return self.clone();
        }
        let own = Rights { uid: user.uid, ..self.clone() };
        if user.gid == self.gid || user.groups.contains(&self.gid) {
            return own;
        }
        // In another group, everybody gets what both the group and the others had.
        let shared = if self.acl.is_empty() { self.mode >> 3 & self.mode & 0o7 } else { 0 };
        Rights { gid: user.gid, mode: self.mode & 0o700 | shared << 3 | shared, acl: Vec::new(), ..own }
    }

    /// Returns the changes that give a file these rights, in the place of those that it has inherited.
    pub fn changes(&self, at: &NodeRef) -> [Op; 2] {
        let (uid, gid, mode) = (Some(self.uid), Some(self.gid), Some(self.mode & 0o777));
        let rights = SetAttr { at: Some(at.clone()), uid, gid, mode, ..SetAttr::default() };
        [set_xattr(at.clone(), acl::ACCESS, self.acl.clone()), Op::SetAttr(rights)]
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn user(uid: u32, gid: u32) -> Cred {
        Cred { uid, gid, groups: Vec::new() }
    }

    fn plain(uid: u32, gid: u32, mode: u32) -> Rights {
        Rights { uid, gid, mode, acl: Vec::new() }
    }

    /// Returns a list that names a user.
    fn list(named: u32, permissions: u16, of_group: u16) -> Option<Acl> {
        let entries =
            [(1_u16, 7, !0), (2, permissions, named), (4, of_group, !0), (0x10, 7, !0), (0x20, 0, !0)];
        let mut bytes = 2_u32.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            bytes.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
        }
        Acl::decode(&bytes).unwrap()
    }

    fn random(rng: &mut StdRng) -> Rights {
        let (uid, gid, mode) = (rng.random_range(1..4), rng.random_range(1..3), rng.random_range(0..0o100));
        let named = list(rng.random_range(1..5), rng.random_range(0..8), rng.random_range(0..8));
        let attr = Attr { uid, gid, mode: 0o700 | mode, ..Attr::default() };
        Rights::of(&attr, named.filter(|_| rng.random_bool(0.3)))
    }

    /// Whether a user has a permission. An owner can always take it.
    fn may(rights: &Rights, cred: &Cred, wanted: u32) -> bool {
        if cred.uid == rights.uid {
            return true;
        }
        let Some(mut list) = Acl::decode(&rights.acl).unwrap() else {
            return rights.mode >> if cred.gid == rights.gid { 3 } else { 0 } & wanted != 0;
        };
        list.follow_mode(rights.mode);
        list.permits(cred, (rights.uid, rights.gid), wanted)
    }

    #[test]
    fn nobody_reads_a_copy_who_could_not_read_its_source_or_what_it_replaces() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let (file, directory, writer) =
                (random(&mut rng), random(&mut rng), user(9, rng.random_range(1..4)));
            let replaced = rng.random_bool(0.5).then(|| random(&mut rng));
            let source = file.clone().behind(&directory);
            let sources = if source.is_public() { Vec::new() } else { vec![source] };
            let rights = Wanted { canned: None, sources }.rights(&writer, replaced.clone());
            let rights = rights.unwrap_or(plain(9, 9, 0o644));
            for reader in (1..6).flat_map(|uid| (1..4).map(move |gid| user(uid, gid))) {
                let owns = |rights: &Rights| rights.uid == reader.uid;
                let could = owns(&file) || may(&file, &reader, 4) && may(&directory, &reader, 1);
                let could = could && replaced.as_ref().is_none_or(|old| may(old, &reader, 4));
                for given in [&rights, &rights.settable_by(&writer)] {
                    assert!(
                        could || !may(given, &reader, 4),
                        "{reader:?} {given:?} {file:?} {directory:?} {replaced:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn an_object_keeps_the_rights_of_the_one_that_it_replaces() {
        let old = Rights::of(&Attr { uid: 1, gid: 2, mode: 0o4660, ..Attr::default() }, list(3, 6, 4));
        assert_eq!(old.mode, 0o660);
        let onto_itself = Wanted { canned: None, sources: vec![old.clone()] };
        for wanted in [Wanted::default(), onto_itself] {
            assert_eq!(wanted.rights(&user(3, 3), Some(old.clone())).as_ref(), Some(&old));
        }
        assert_eq!(Wanted::default().rights(&user(3, 3), None), None);
        let private = Wanted { canned: Some(Canned::Private), sources: Vec::new() };
        assert_eq!(private.rights(&user(3, 3), Some(old)), Some(plain(3, 3, 0o600)));
    }

    #[test]
    fn a_copy_out_of_a_groups_directory_stays_with_the_group() {
        assert_eq!(plain(1, 1, 0o644).behind(&plain(0, 5, 0o750)), plain(1, 5, 0o640));
        assert_eq!(plain(1, 1, 0o644).behind(&plain(0, 5, 0o711)), plain(1, 1, 0o644));
    }

    #[test]
    fn a_directory_hands_its_group_and_its_list_down() {
        let directory = |mode| Attr { gid: 5, mode, ..Attr::default() };
        assert_eq!(Rights::inherited(&user(1, 1), 0o666, &directory(0o755), None), plain(1, 1, 0o644));
        let listed = Rights::inherited(&user(1, 1), 0o666, &directory(0o2770), list(3, 7, 5));
        assert_eq!((listed.gid, listed.mode, listed.acl.is_empty()), (5, 0o660, false));
    }
}
