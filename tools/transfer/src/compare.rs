//! Decides what has to change, given what both sides have. Asks nobody.

use cairn_engine::filesystem::rights::Rights;
use cairn_engine::fs::{Cred, FileKind};
use cairn_engine::{Metadata, object_record};
use cairn_proto::acl::Scope;

use super::dialect::with_lists;
use super::{Item, Mode, Options};

/// Nanoseconds in a second.
pub const SECOND: i64 = 1_000_000_000;
/// The bits of a directory's mode that let its group and others in.
const WAY_IN: u32 = 0o055;
/// The start of the names of attributes with the settings of buckets and objects, which a local source may lack.
pub const OF_GATEWAYS: &[u8] = b"user.cairn.";
/// The attribute with the checksums and metadata of an object. Only a cluster notices when the content outdates it.
pub const S3_RECORD: &[u8] = object_record::ATTRIBUTE;
/// The attribute in which the gateways note since when they know a directory. Each copy has its own.
pub const ARRIVAL: &[u8] = b"user.cairn.s3.arrival";

/// What has to happen to one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Both sides are alike.
    Keep,
    /// Only attributes differ.
    SetAttrs,
    /// It is missing or has another kind, or its content may differ.
    Copy,
    /// The source lacks it.
    Remove,
}

impl Options {
    /// Returns what makes `old` like `item`. `cred` is the user who changes it. `is_same`: the result of comparing contents.
    pub(super) fn action(
        &self,
        item: &Item,
        old: Option<&Item>,
        is_same: Option<bool>,
        cred: &Cred,
    ) -> Action {
        let Some(old) = old.filter(|old| old.attr.kind == item.attr.kind) else { return Action::Copy };
        let is_same_time = same_time(item.attr.mtime_ns, old.attr.mtime_ns);
        let has_content = match (item.attr.kind(), self.mode) {
            (FileKind::Directory, _) => true,
            (_, Mode::Restore) if is_version_of(item, old) && item.attr.version == old.attr.version => {
                return Action::Keep;
            }
            (FileKind::Symlink, Mode::Sync) => item.link == old.link,
            (FileKind::File, Mode::Sync) => is_same
                .unwrap_or(item.attr.size == old.attr.size && is_same_time && !brings_record(item, old)),
            _ => is_same == Some(true),
        };
        let has_policy = item.policy.zip(old.policy).is_none_or(|(one, other)| one == other);
        match has_content {
            true if self.mode == Mode::Copy && !self.keeps => Action::Keep,
            true if is_same_time && has_policy && self.has_rights_of(item, old, cred) => Action::Keep,
            // New attributes would reach the other names of a file, too.
            true if old.is_directory() || old.attr.nlink <= 1 => Action::SetAttrs,
            _ => Action::Copy,
        }
    }

    /// Whether `--update` protects `old`.
    pub(super) fn spares(&self, item: &Item, old: Option<&Item>) -> bool {
        self.update && item.is_file() && old.is_some_and(|old| old.is_file() && is_newer(old, item))
    }

    /// Whether `old` has the rights of `item`, as far as `cred` can give them.
    pub(super) fn has_rights_of(&self, item: &Item, old: &Item, cred: &Cred) -> bool {
        let owner = item.rights.owner_for(cred, old.rights.owner);
        self.rights_over(item, &old.rights).for_owner(owner, item.is_directory()) == old.rights
    }

    /// Returns the rights of the copy of `item` that takes the place of something with the rights `old`. Extended attributes
    /// that the source lacks go only if the command is to remove what it lacks, or with rsync's `-X`.
    pub(super) fn rights_over(&self, item: &Item, old: &Rights) -> Rights {
        let stays = |name: &[u8]| {
            if self.dialect.is_rsync() {
                return !self.dialect.copies_xattrs() || name.starts_with(OF_GATEWAYS);
            }
            // Samba's list follows the source, as POSIX lists do.
            if self.mode == Mode::Sync && name == b"security.NTACL" {
                return false;
            }
            name == ARRIVAL || self.mode != Mode::Restore && (!self.delete || name.starts_with(OF_GATEWAYS))
        };
        let kept = old.extended.clone().into_iter().filter(|(name, _)| stays(name));
        // An object keeps its checksums when its own record comes back from a local copy.
        let own = old.extended.get(S3_RECORD).cloned().flatten().map(|it| object_record::from_program(&it));
        let copied = item.rights.extended.clone().into_iter().filter(|(name, value)| {
            name != ARRIVAL && !(name == S3_RECORD && own.is_some() && *value == own && stays(name))
        });
        let rights = Rights { extended: kept.chain(copied).collect(), ..item.rights.clone() };
        if self.dialect.copies_acls() { rights } else { with_lists(rights, old.lists.clone()) }
    }
}

/// Whether `old` would get a valid S3 record from `item`. Size and time do not prove that it has the content for that.
fn brings_record(item: &Item, old: &Item) -> bool {
    let is_in_cluster = old.policy.is_some();
    let [new, old] = [item, old].map(|it| it.rights.extended.get(S3_RECORD).and_then(Option::as_ref));
    is_in_cluster
        && new != old
        && new.is_some_and(|it| !object_record::is_outdated(it) && !object_record::is_unverified(it))
}

/// Whether a directory with the rights `new` may let a user in whom `old` keeps out.
pub fn lets_more_in(new: &Rights, old: &Rights) -> bool {
    if old.mode_without_list() & WAY_IN == WAY_IN {
        return false;
    }
    let has_same_classes =
        new.owner.1 == old.owner.1 && new.lists.of(Scope::Access).eq(old.lists.of(Scope::Access));
    let seen = if has_same_classes { old.mode } else { 0 };
    new.mode & !seen & WAY_IN != 0 || ![0, old.owner.0].contains(&new.owner.0)
}

/// Whether `now` is the inode that a snapshot has as `then`.
pub fn is_version_of(then: &Item, now: &Item) -> bool {
    Metadata::from(&then.attr).inode == now.attr.inode
}

/// Whether `one` was modified after `other`.
pub fn is_newer(one: &Item, other: &Item) -> bool {
    one.attr.mtime_ns > other.attr.mtime_ns && !same_time(one.attr.mtime_ns, other.attr.mtime_ns)
}

/// Whether two times are the same, as far as both file systems can store them: NTFS and SMB round down to 100 ns, exFAT to
/// 10 ms, and others to seconds.
pub fn same_time(one: i64, other: i64) -> bool {
    [1, 100, SECOND / 100, SECOND]
        .into_iter()
        .any(|unit| (one % unit == 0 || other % unit == 0) && one.div_euclid(unit) == other.div_euclid(unit))
}

#[cfg(test)]
mod tests {
    use cairn_engine::{Protection, fs};

    use super::Action::{Copy, Keep, SetAttrs};
    use super::*;

    #[test]
    fn only_differences_are_changes() {
        let item = |kind: FileKind, size, mtime_ns, nlink| {
            let attr =
                fs::Attr { kind: kind.into(), size, mtime_ns, nlink, mode: 0o644, ..Default::default() };
            Item { attr, rights: Rights::plain(&attr), ..Item::default() }
        };
        let file = || item(FileKind::File, 1, 5, 1);
        let link = |to: &'static str| Item { link: to.into(), ..item(FileKind::Symlink, 1, 7, 1) };
        let (mut private, mut marked) = (file(), file());
        private.rights.mode = 0o600;
        marked.rights.insert("user.a".into(), Some("1".into())).unwrap();
        let mut object = file();
        object.rights.insert("user.cairn.s3".into(), Some("{}".into())).unwrap();
        let copies = |count| Item { policy: Some(Protection::Replicas(count).into()), ..file() };
        // The actions without and with --delete.
        for (new, old, actions) in [
            (file(), None, [Copy; 2]),
            (file(), Some(file()), [Keep; 2]),
            (item(FileKind::File, 2, 5, 1), Some(file()), [Copy; 2]),
            (item(FileKind::File, 1, 6 * SECOND + 1, 1), Some(file()), [Copy; 2]),
            (item(FileKind::Directory, 1, 5, 1), Some(file()), [Copy; 2]),
            (link("x"), Some(link("x")), [Keep; 2]),
            (link("y"), Some(link("z")), [Copy; 2]),
            (private.clone(), Some(file()), [SetAttrs; 2]),
            (private, Some(item(FileKind::File, 1, 5, 2)), [Copy; 2]),
            (marked.clone(), Some(file()), [SetAttrs; 2]),
            (file(), Some(marked), [Keep, SetAttrs]),
            (file(), Some(object), [Keep; 2]),
            (copies(2), Some(copies(3)), [SetAttrs; 2]),
            (file(), Some(copies(3)), [Keep; 2]),
        ] {
            let options =
                [false, true].map(|delete| Options { mode: Mode::Sync, delete, ..Options::default() });
            let found = options.map(|it| it.action(&new, old.as_ref(), None, &Cred::root()));
            assert_eq!(found, actions, "{new:?} over {old:?}");
        }
    }

    #[test]
    fn times_count_as_far_as_they_are_stored() {
        assert!(same_time(5 * SECOND, 5 * SECOND + 7) && same_time(-1, -1));
        assert!(same_time(987_654_321, 987_654_300) && same_time(987_654_321, 980_000_000));
        assert!(!same_time(987_654_321, 987_654_200) && !same_time(987_654_321, 990_000_000));
        assert!(!same_time(5 * SECOND + 1, 5 * SECOND + 7) && !same_time(5 * SECOND, 6 * SECOND));
    }

    #[test]
    fn a_directory_is_opened_by_its_mode_owner_group_or_list() {
        use cairn_proto::acl::{Entries, Tag};
        let plain = |mode, owner| Rights { mode, owner, ..Rights::default() };
        let with_user = |mode, permissions| {
            let mut lists = Entries::of_mode(mode);
            lists.0.extend([((Scope::Access, Tag::User(7)), permissions), ((Scope::Access, Tag::Mask), 5)]);
            Rights { lists, ..plain(mode, (1, 1)) }
        };
        let closed = plain(0o750, (1, 1));
        for new in [plain(0o755, (1, 1)), plain(0o700, (7, 1)), plain(0o750, (1, 7)), with_user(0o750, 5)] {
            assert!(lets_more_in(&new, &closed), "{new:?}");
            assert!(!lets_more_in(&new, &new) && !lets_more_in(&new, &plain(0o755, (2, 2))), "{new:?}");
        }
        assert!(lets_more_in(&plain(0o755, (1, 1)), &with_user(0o755, 0)), "the list has kept one user out");
        assert!(!lets_more_in(&plain(0o700, (0, 7)), &closed));
    }
}
