//! The files of this machine: their attributes, and their replacement in one step.

use std::fs::{File, FileTimes, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
pub use cairn_cli::paths::address::{local as named, local_source as named_source};
use cairn_engine::User;
use cairn_engine::filesystem::drafts::LIST_DRAFTS;
use cairn_engine::filesystem::rights::{Extended, OWNER_ONLY, OWNER_WRITES, Rights};
use cairn_engine::fs::{self, FileKind};
use cairn_proto::acl::{ACCESS, Acl, Entries, Scope, is_list};
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use rustix::fs::{CWD, Dir, Mode, OFlags, XattrFlags, getxattr, lgetxattr, listxattr, llistxattr};
use rustix::io::Errno;

use super::compare::S3_RECORD;
use super::content::has_holes;
use super::{Item, nfs4_acl};
pub use cairn_engine::replacement::Replacement;

/// Maximum size in bytes of an attribute's value, and of the list of names, in Linux.
const MAX_XATTR: usize = 64 << 10;
/// Stands for the owner and group among the attributes that were left out.
pub(super) const OWNER: &[u8] = b"owner";
/// Stands for the mode among them.
pub(super) const MODE: &[u8] = b"mode";

/// Returns what is at a path, if anything.
pub fn item(path: &Path, follow: bool, with_extended: bool) -> io::Result<Option<Item>> {
    let metadata = if follow { path.metadata() } else { path.symlink_metadata() };
    match metadata.and_then(|metadata| described(path, &metadata, with_extended)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        item => item.map(Some),
    }
}

/// Returns the names in a directory, with the drafts that a mount hides from other programs.
pub(super) fn names(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    let opened =
        rustix::fs::open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC | LIST_DRAFTS, Mode::empty())?;
    let names = Dir::new(opened)?.map(|entry| io::Result::Ok(entry?.file_name().to_bytes().to_vec()));
    Ok(names.filter(|name| !matches!(name.as_deref(), Ok(b"." | b".."))))
}

/// Returns an item without its link target, lists and extended attributes.
pub(super) fn plain(metadata: &Metadata) -> Item {
    let kind = match metadata.file_type() {
        kind if kind.is_file() => FileKind::File,
        kind if kind.is_dir() => FileKind::Directory,
        kind if kind.is_symlink() => FileKind::Symlink,
        kind if kind.is_fifo() => FileKind::Fifo,
        kind if kind.is_socket() => FileKind::Socket,
        kind if kind.is_char_device() => FileKind::CharDevice,
        _ => FileKind::BlockDevice,
    };
    let attr = fs::Attr {
        inode: metadata.ino(),
        kind: kind.into(),
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        nlink: metadata.nlink() as u32,
        size: metadata.len(),
        mtime_ns: metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec()),
        ctime_ns: metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec()),
        allocated: metadata.blocks() * 512,
        rdev: metadata.rdev() as u32,
        ..Default::default()
    };
    let born = metadata.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let origin = metadata.dev().rotate_left(32) ^ born.unwrap_or_default().as_nanos() as u64;
    Item { attr, origin, device: metadata.dev(), rights: Rights::plain(&attr), ..Item::default() }
}

/// Whether a file has kept its content between two looks at it. Losing or gaining a name sets the change time, too.
pub(super) fn is_unchanged(then: &Item, now: &Item) -> bool {
    let content = |it: &Item| (it.id(), it.attr.size, it.attr.mtime_ns);
    content(then) == content(now)
        && (then.attr.ctime_ns == now.attr.ctime_ns || then.attr.nlink != now.attr.nlink)
}

/// Whether programs have a file open or mapped for writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writers {
    None,
    Some,
    /// With the reason.
    Unknown(&'static str),
}

/// The types of file systems that only this kernel writes to.
const UNSHARED: [u32; 13] = [
    0xef53,      // ext2 to ext4
    0x5846_5342, // XFS
    0x9123_683e, // Btrfs
    0x2fc1_2fc1, // ZFS
    0xf2f5_2010, // F2FS
    0xca45_1a4e, // bcachefs
    0x3153_464a, // JFS
    0x0102_1994, // tmpfs
    0x8584_58f6, // ramfs
    0x794c_7630, // overlayfs
    0x4d44,      // FAT
    0x2011_bab0, // exFAT
    0x7366_746e, // ntfs3
];

/// Asks the kernel for the writers of a file, by a lease.
pub(super) fn writers(file: &File) -> Writers {
    const F_SETSIG: libc::c_int = 10;
    /// NFS, CIFS and SMB2 refuse leases for other reasons, too.
    const REMOTE: [u32; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];
    // SAFETY: the descriptor is open, and these commands take an integer.
    let control = |command, value: libc::c_int| {
        nix::Error::result(unsafe { libc::fcntl(file.as_raw_fd(), command, value) })
    };
    // A writer that comes before the lease is returned causes a signal. Unlike SIGIO, this one is ignored.
    let leased = control(F_SETSIG, libc::SIGURG).and_then(|_| control(libc::F_SETLEASE, libc::F_RDLCK));
    if leased.is_ok() {
        let _ = control(libc::F_SETLEASE, libc::F_UNLCK);
    }
    let kind = rustix::fs::fstatfs(file).map_or(0, |it| it.f_type as u32);
    match leased {
        Err(nix::Error::EAGAIN) if !REMOTE.contains(&kind) => Writers::Some,
        _ if !UNSHARED.contains(&kind) => Writers::Unknown("its file system may have writers elsewhere"),
        Ok(_) => Writers::None,
        Err(nix::Error::EACCES) => Writers::Unknown("only its owner can see whether it has writers"),
        Err(_) => Writers::Unknown("the kernel does not tell whether it has writers"),
    }
}

pub(super) fn described(path: &Path, metadata: &Metadata, with_extended: bool) -> io::Result<Item> {
    let (mut item, is_link) = (plain(metadata), metadata.is_symlink());
    if is_link {
        item.link = path.read_link()?.into_os_string().into_vec().into();
    }
    let names =
        read_xattr(|buffer| if is_link { llistxattr(path, buffer) } else { listxattr(path, buffer) })?;
    // Security labels belong to their machine. Samba enforces its lists on a mount, too.
    let is_wanted = |name: &[u8]| {
        let spaces: [&[u8]; 4] = [b"user.", b"trusted.", b"security.capability", b"security.NTACL"];
        is_list(name)
            || name == nfs4_acl::NAME
            || with_extended && spaces.iter().any(|space| name.starts_with(space))
    };
    for name in names.split(|&byte| byte == 0).filter(|name| is_wanted(name)) {
        let get = |buffer: &mut [u8]| {
            if is_link { lgetxattr(path, name, buffer) } else { getxattr(path, name, buffer) }
        };
        match read_xattr(get) {
            Err(Errno::NODATA) => {}
            Ok(list) if name == nfs4_acl::NAME => {
                item.nfs4_acl = Some(list).filter(|list| !nfs4_acl::is_trivial(list))
            }
            Err(Errno::ACCESS) => item.rights.insert(names.slice_ref(name), None)?,
            value => item.rights.insert(names.slice_ref(name), Some(value?))?,
        }
    }
    Ok(item)
}

/// Returns the access control list of an open file.
pub(super) fn access_list(file: &File) -> io::Result<Entries> {
    let value = match read_xattr(|buffer| rustix::fs::fgetxattr(file, ACCESS, buffer)) {
        Err(Errno::NODATA) => Bytes::new(),
        value => value?,
    };

    let mut lists = Entries::default();
    if let Some(list) = Acl::decode(&value)? {
        lists.add(Scope::Access, &list);
    }
    Ok(lists)
}

fn read_xattr(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Bytes, Errno> {
    let within = |size| {
        let mut value = vec![0; size];
        read(&mut value).map(|length| Bytes::copy_from_slice(&value[..length]))
    };
    // Most are short.
    match within(256) {
        Err(Errno::RANGE) => within(MAX_XATTR),
        Err(Errno::OPNOTSUPP) => Ok(Bytes::new()),
        value => value,
    }
}

/// Like [`give`], for what `is` at a path. A symbolic link gets only owner and time.
pub fn give_to(path: &Path, rights: &Rights, is: &Item, mtime_ns: i64) -> io::Result<Vec<Bytes>> {
    if is.attr.kind() == FileKind::Symlink {
        let (uid, gid) = rights.owner_for(&User::current().cred(), is.rights.owner);
        let has_owner = is_stored(std::os::unix::fs::lchown(path, Some(uid), Some(gid)))?;
        let time = TimeSpec::new(mtime_ns.div_euclid(1_000_000_000), mtime_ns.rem_euclid(1_000_000_000));
        utimensat(CWD, path, &TimeSpec::UTIME_OMIT, &time, UtimensatFlags::NoFollowSymlink)?;
        return Ok(rights
            .changes_of(&is.rights.extended)
            .into_iter()
            .map(|(name, _)| name.clone())
            .chain((!has_owner).then_some(Bytes::from_static(OWNER)))
            .collect());
    }
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    give(&file, rights, &is.rights.extended, Some(mtime_ns))
}

/// Gives rights and a modification time to a file or directory that has the extended attributes `present`. Returns the
/// attributes that were left out.
pub fn give(
    file: &File,
    rights: &Rights,
    present: &Extended,
    mtime_ns: Option<i64>,
) -> io::Result<Vec<Bytes>> {
    let set_mode = |mode| is_stored(file.set_permissions(Permissions::from_mode(mode)));
    let set = |name: &[u8], value: &[u8]| rustix::fs::fsetxattr(file, name, value, XattrFlags::empty());
    if let Some(ns) = mtime_ns {
        let modified =
            cairn_engine::Metadata::from(&fs::Attr { mtime_ns: ns, ..Default::default() }).modified();
        // With the atime: exfat-fuse silently ignores a change of the mtime alone.
        file.set_times(FileTimes::new().set_accessed(file.metadata()?.accessed()?).set_modified(modified))?;
    }
    let is = file.metadata()?;
    let mut left_out = rights.unread(present);
    let mut owner = rights.owner_for(&User::current().cred(), (is.uid(), is.gid()));
    let mut mode = is.mode();
    if owner != (is.uid(), is.gid()) {
        mode &= OWNER_ONLY;
        set_mode(mode)?;
        match is_stored(std::os::unix::fs::fchown(file, Some(owner.0), Some(owner.1))) {
            Ok(true) => {}
            // It gets the rights of a copy that an ordinary user has made.
            Ok(false) => {
                owner = (is.uid(), is.gid());
                left_out.push(Bytes::from_static(OWNER));
            }
            Err(error) => return set_mode(is.mode()).and(Err(error)),
        }
    }
    for (name, value) in rights.changes_of(present) {
        if mode & OWNER_WRITES == 0 {
            set_mode(mode | OWNER_WRITES)?;
        }
        let is_changed = match value {
            // In a cluster any owner can set these, and here they would give a program the rights of root.
            Some(_) if name.starts_with(b"security.") || name.starts_with(b"system.") => false,
            Some(value) => set(name, value).is_ok(),
            None => matches!(rustix::fs::fremovexattr(file, &name[..]), Ok(()) | Err(Errno::NODATA)),
        };
        left_out.extend((!is_changed).then(|| name.clone()));
    }
    let wanted = rights.for_owner(owner, is.is_dir());
    let mut mode = wanted.mode;
    for (name, value) in wanted.encoded_lists(is.is_dir()) {
        match set(name, &value) {
            Err(Errno::OPNOTSUPP) if !wanted.lists.0.is_empty() => {
                mode = mode & !0o777 | wanted.mode_without_list();
                left_out.push(name.into());
            }
            // There was no list to remove.
            Err(Errno::OPNOTSUPP | Errno::NODATA) => {}
            result => result?,
        }
    }
    if !set_mode(mode)? {
        left_out.push(Bytes::from_static(MODE));
    }
    Ok(left_out)
}

/// Returns whether a chown or chmod has succeeded. Even root is refused by exFAT, SMB, NFS with `root_squash`, and in a user
/// namespace that lacks the ID.
fn is_stored(result: io::Result<()>) -> io::Result<bool> {
    const REFUSALS: [i32; 5] = [libc::EPERM, libc::EACCES, libc::EINVAL, libc::EOPNOTSUPP, libc::ENOSYS];
    match result {
        Err(error) if error.raw_os_error().is_some_and(|code| REFUSALS.contains(&code)) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Returns the rights that new content gets from the file that it replaces: no set-id bits, capabilities or S3 record.
pub fn inherited(old: &Rights) -> Rights {
    let mut rights = Rights { mode: old.mode & 0o777, ..old.clone() };
    rights.extended.remove(&b"security.capability"[..]);
    rights.extended.remove(S3_RECORD);
    rights
}

/// Returns the regular files at a path or below it: those of a directory in the order of their names, then those further down.
pub fn files(top: &Path) -> impl Iterator<Item = (PathBuf, Metadata)> + use<> {
    let mut waiting = Vec::from_iter(top.metadata().map(|it| (top.to_path_buf(), it)));
    std::iter::from_fn(move || {
        while let Some((path, _)) = waiting.pop_if(|(_, it)| it.is_dir()) {
            let entries = path.read_dir().into_iter().flatten().flatten();
            let mut entries = Vec::from_iter(entries.filter_map(|it| Some((it.path(), it.metadata().ok()?))));
            entries
                .sort_by(|(one, is), (other, other_is)| (other_is.is_dir(), other).cmp(&(is.is_dir(), one)));
            waiting.extend(entries.into_iter().filter(|(_, it)| it.is_dir() || it.is_file()));
        }
        waiting.pop()
    })
}

/// Returns the number of bytes in a file or below a directory, without holes.
pub fn count(path: PathBuf) -> u64 {
    let bytes =
        |it: Metadata| if has_holes(it.len(), it.blocks() * 512) { it.blocks() * 512 } else { it.len() };
    let mut sum = path.metadata().ok().filter(Metadata::is_file).map_or(0, bytes);
    let mut open = Vec::from_iter(path.read_dir());
    while let Some(directory) = open.last_mut() {
        match directory.next().and_then(Result::ok).map(|entry| (entry.metadata(), entry)) {
            None => _ = open.pop(),
            Some((Ok(it), entry)) if it.is_dir() => open.extend(entry.path().read_dir()),
            Some((Ok(it), _)) if it.is_file() => sum += bytes(it),
            Some(_) => {}
        }
    }
    sum
}

/// Why a device or a dangling link is not replaced.
pub const NO_FILE: &str = "it exists, and is neither a regular file nor a link to one";

/// Returns the path to replace and its rights. A symbolic link stands for the file it leads to. Anything
/// else that is not a regular file, such as a device, is rejected, so that it is not lost.
pub fn replaceable(target: &Path) -> io::Result<(PathBuf, Option<Rights>)> {
    let path = match target.is_symlink() {
        true => target.canonicalize().map_err(|_| io::Error::other(NO_FILE))?,
        false => target.into(),
    };
    match item(&path, false, true)? {
        Some(old) if old.is_directory() => Err(Errno::ISDIR.into()),
        Some(old) if !old.is_file() => Err(io::Error::other(NO_FILE)),
        old => Ok((path, old.map(|old| inherited(&old.rights)))),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::unistd::{getegid, geteuid};

    use super::*;

    #[test]
    fn files_and_links_to_files_may_be_replaced_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name);
        std::fs::write(at("file"), "x").unwrap();
        symlink("file", at("link")).unwrap();
        symlink("nosuch", at("dangling")).unwrap();
        nix::unistd::mkfifo(&at("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        symlink("fifo", at("to-fifo")).unwrap();
        assert!(replaceable(&at("new")).unwrap().1.is_none());
        assert!(replaceable(&at("file")).unwrap().1.is_some());
        assert_eq!(replaceable(&at("link")).unwrap().0, at("file"));
        for name in ["dangling", "fifo", "to-fifo"] {
            let error = replaceable(&at(name)).unwrap_err().to_string();
            assert!(error.contains("neither a regular file"), "{name}: {error}");
        }
        assert!(replaceable(dir.path()).is_err());
    }

    #[test]
    fn it_is_secret_and_disturbs_nothing_until_it_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("file");
        std::fs::write(&target, "old").unwrap();
        let (given_up, _) = Replacement::begin(&target, "get").unwrap();
        assert_eq!(given_up.path().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        drop(given_up);
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "old");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        let (refused, _) = Replacement::begin(&target, "get").unwrap();
        assert!(refused.publish(&target, false).is_err());
        let (whole, _) = Replacement::begin(&target, "get").unwrap();
        whole.publish(&target, true).unwrap();
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_kept_mode_lets_nobody_run_as_whoever_fetched_it() {
        let dir = tempfile::tempdir().unwrap();
        let mode_of = |uid, gid| {
            let path = dir.path().join("program");
            let file = File::create(&path).unwrap();
            give(
                &file,
                &Rights { mode: 0o4755, owner: (uid, gid), ..Rights::default() },
                &Extended::new(),
                None,
            )
            .unwrap();
            path.metadata().unwrap().mode() & 0o7777
        };
        let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
        assert_eq!(mode_of(uid, gid), 0o4755);
        // Root has given the file to its owner.
        let of_another = if geteuid().is_root() { 0o4755 } else { 0o755 };
        assert_eq!(mode_of(uid + 1, gid), of_another);
    }

    #[test]
    fn a_copy_gets_no_capabilities() {
        let mut rights =
            Rights { mode: 0o755, owner: (geteuid().as_raw(), getegid().as_raw()), ..Rights::default() };
        let capability = [&[1, 0, 0, 2][..], &[0xff; 4], &[0; 12]].concat();
        rights.insert("security.capability".into(), Some(capability.into())).unwrap();
        let left_out = give(&tempfile::tempfile().unwrap(), &rights, &Extended::new(), None).unwrap();
        assert_eq!(left_out, ["security.capability"]);
    }

    #[test]
    fn holes_are_not_expected() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("below")).unwrap();
        std::fs::write(dir.path().join("below/a"), [1; 100]).unwrap();
        std::fs::write(dir.path().join("b"), [1; 10]).unwrap();
        std::os::unix::fs::symlink(".", dir.path().join("loop")).unwrap();
        File::create(dir.path().join("hole")).unwrap().set_len(1 << 30).unwrap();
        assert_eq!(["", "b", "none"].map(|name| count(dir.path().join(name))), [110, 10, 0]);
    }
}
