//! Converts attributes and kinds between the namenode's form and the kernel's.

use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::snapshot::{number, parts};

use crate::device::reply::Stat;

/// Set-user-id, set-group-id and execute by the group.
const SETUID: u32 = 0o4000;
const SETGID: u32 = 0o2000;
const GROUP_EXECUTE: u32 = 0o010;

/// Returns the bits of a mode for a kind of inode.
fn file_type(kind: FileKind) -> u32 {
    match kind {
        FileKind::Directory => libc::S_IFDIR,
        FileKind::Symlink => libc::S_IFLNK,
        FileKind::Fifo => libc::S_IFIFO,
        FileKind::Socket => libc::S_IFSOCK,
        FileKind::CharDevice => libc::S_IFCHR,
        FileKind::BlockDevice => libc::S_IFBLK,
        FileKind::File | FileKind::Unspecified => libc::S_IFREG,
    }
}

/// Returns the kind of inode that a mode given to `mknod` requests.
pub(crate) fn kind_of_mode(mode: u32) -> Option<FileKind> {
    match mode & libc::S_IFMT {
        0 | libc::S_IFREG => Some(FileKind::File),
        libc::S_IFIFO => Some(FileKind::Fifo),
        libc::S_IFSOCK => Some(FileKind::Socket),
        libc::S_IFCHR => Some(FileKind::CharDevice),
        libc::S_IFBLK => Some(FileKind::BlockDevice),
        _ => None,
    }
}

/// Returns the inode number that programs see.
///
/// In snapshots it stands for the inode at one version: a backup program identifies a file by its number, and
/// finds an unchanged file under the same number in the next snapshot. A changed file has another number,
/// because `diff` and `cp` would otherwise take both for one file.
fn shown_number(attr: &Attr) -> u64 {
    match parts(attr.inode) {
        None | Some((0, _)) => attr.inode,
        Some((_, inode)) => number(0, 0) | mixed(mixed(inode).wrapping_add(attr.version)),
    }
}

/// Maps each number to another one, without a pattern (the finalizer of SplitMix64).
fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Converts attributes for the kernel.
pub(crate) fn file_attr(attr: &Attr) -> Stat {
    Stat {
        ino: shown_number(attr),
        size: attr.size,
        blocks: attr.allocated.div_ceil(512),
        atime_ns: attr.atime_ns,
        mtime_ns: attr.mtime_ns,
        ctime_ns: attr.ctime_ns,
        mode: file_type(attr.kind()) | attr.mode & 0o7777,
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
    }
}

/// Returns the mode without the privileges that a change of content removes, or `None` if it has none of
/// them. Without group execute, set-group-id is no privilege yet: a member of the file's group may keep it,
/// as on local file systems.
pub(crate) fn without_privileges(mode: u32, is_member: impl FnOnce() -> bool) -> Option<u32> {
    let mut left = mode & !SETUID;
    if left & SETGID != 0 && (left & GROUP_EXECUTE != 0 || !is_member()) {
        left &= !SETGID;
    }
    (left != mode).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_reach_the_kernel() {
        let attr = Attr {
            inode: 9,
            kind: FileKind::Symlink.into(),
            mode: 0o100777,
            size: 4097,
            allocated: 513,
            mtime_ns: 1_500_000_000,
            atime_ns: -1,
            ..Attr::default()
        };
        let shown = file_attr(&attr);
        assert_eq!((shown.ino, shown.mode), (9, libc::S_IFLNK | 0o777));
        assert_eq!((shown.size, shown.blocks), (4097, 2));
        assert_eq!((shown.mtime_ns, shown.atime_ns), (1_500_000_000, -1));
    }

    #[test]
    fn snapshots_show_an_unchanged_inode_under_one_number() {
        let shown = |seq, inode, version| {
            shown_number(&Attr { inode: number(seq, inode), version, ..Attr::default() })
        };
        assert_eq!(shown(1, 9, 4), shown(2, 9, 4));
        assert_ne!(shown(1, 9, 4), shown(2, 9, 5));
        assert_ne!(shown(1, 9, 4), shown(1, 10, 4));
        assert_ne!(shown(1, 9, 4), 9, "it is not what it is now");
        assert_eq!(shown(0, 9, 4), number(0, 9), "the directory `.snapshot` itself");
        let many: std::collections::HashSet<_> =
            (0..1000).flat_map(|inode| (0..100).map(move |version| shown(1, inode, version))).collect();
        assert_eq!(many.len(), 100_000);
    }

    #[test]
    fn a_write_takes_the_set_id_bits_away() {
        for is_member in [false, true] {
            assert_eq!(without_privileges(0o755, || is_member), None);
            assert_eq!(without_privileges(0o4755, || is_member), Some(0o755));
            assert_eq!(without_privileges(0o6755, || is_member), Some(0o755));
        }
        assert_eq!(without_privileges(0o2644, || true), None);
        assert_eq!(without_privileges(0o6644, || true), Some(0o2644));
        assert_eq!(without_privileges(0o2644, || false), Some(0o644));
        assert_eq!(without_privileges(0o6644, || false), Some(0o644));
    }

    #[test]
    fn a_mode_without_a_type_is_a_regular_file() {
        assert_eq!(kind_of_mode(0o644), Some(FileKind::File));
        assert_eq!(kind_of_mode(libc::S_IFIFO | 0o600), Some(FileKind::Fifo));
        assert_eq!(kind_of_mode(libc::S_IFDIR | 0o700), None);
    }
}
