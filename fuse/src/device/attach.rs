//! Mounts a device: with mount(2), or through the helper for ordinary users.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use cairn_host::fd_passing;
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::unistd::{getgid, getuid};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

use super::PATH;
use crate::options::{Atime, MountOptions};

/// The set-user-id program that mounts and unmounts for ordinary users.
pub(crate) const HELPER: &str = "fusermount3";

/// Mounts a new device as `options` say. Its first request is that of [`super::init`].
pub(crate) fn attach(options: &MountOptions) -> io::Result<File> {
    let device = File::options().read(true).write(true).open(PATH)?;
    let (fd, user, group) = (device.as_raw_fd(), getuid(), getgid());
    let own = format!("fd={fd},rootmode={:o},user_id={user},group_id={group}", libc::S_IFDIR);
    let data = fuse_options(options).fold(own, |list, option| format!("{list},{option}"));
    let flags = flags(options).into_iter().filter(|flag| flag.is_set).map(|flag| flag.bit).collect();
    match mount(Some(&*options.fs_name), &options.mount_point, Some("fuse.cairn"), flags, Some(&*data)) {
        Ok(()) => Ok(device),
        Err(Errno::EPERM) => attach_by_helper(&options.mount_point, &helper_options(options)),
        Err(error) => Err(error.into()),
    }
}

/// Opens another device of the same mount. Each has its own list of the requests that were read and not answered.
pub(crate) fn clone_device(device: BorrowedFd<'_>) -> io::Result<File> {
    const FUSE_DEV_IOC_CLONE: Opcode = opcode::read::<u32>(229, 0);
    let clone = File::options().read(true).write(true).open(PATH)?;
    // SAFETY: with this code, the kernel reads one descriptor of 32 bits.
    unsafe { ioctl(&clone, Setter::<FUSE_DEV_IOC_CLONE, u32>::new(device.as_raw_fd() as u32)) }?;
    Ok(clone)
}

/// An option that all file systems have.
struct Flag {
    is_set: bool,
    bit: MsFlags,
    /// The helper's words for the option and, if it sets that by default, for the opposite.
    words: (&'static str, Option<&'static str>),
}

fn flags(options: &MountOptions) -> [Flag; 7] {
    let flag = |is_set, bit, set, unset| Flag { is_set, bit, words: (set, unset) };
    [
        flag(options.read_only, MsFlags::MS_RDONLY, "ro", None),
        flag(!options.devices, MsFlags::MS_NODEV, "nodev", Some("dev")),
        flag(!options.set_id, MsFlags::MS_NOSUID, "nosuid", Some("suid")),
        flag(!options.programs, MsFlags::MS_NOEXEC, "noexec", None),
        flag(options.atime == Atime::Never, MsFlags::MS_NOATIME, "noatime", None),
        flag(options.sync, MsFlags::MS_SYNCHRONOUS, "sync", None),
        flag(options.dirsync, MsFlags::MS_DIRSYNC, "dirsync", None),
    ]
}

fn fuse_options(options: &MountOptions) -> impl Iterator<Item = &'static str> {
    let all = [(options.default_permissions, "default_permissions"), (options.allow_other, "allow_other")];
    all.into_iter().filter_map(|(is_set, word)| is_set.then_some(word))
}

/// Returns the options that are fixed once the kernel has mounted.
pub(crate) fn fixed_options(options: &MountOptions) -> String {
    let idmap = if options.idmap { ",idmap" } else { "" };
    format!("{},subdir={}{idmap}", helper_options(options), options.subdir)
}

fn helper_options(options: &MountOptions) -> String {
    // The helper takes a comma as the end of an option.
    let name = options.fs_name.replace('\\', "\\\\").replace(',', "\\,");
    let word = |flag: Flag| if flag.is_set { Some(flag.words.0) } else { flag.words.1 };
    let words = flags(options).into_iter().filter_map(word).chain(fuse_options(options));
    words.fold(format!("fsname={name},subtype=cairn"), |list, word| format!("{list},{word}"))
}

/// The helper sends the device through the socket that `_FUSE_COMMFD` names, and ends.
fn attach_by_helper(point: &Path, options: &str) -> io::Result<File> {
    let (ours, theirs) = UnixStream::pair()?;
    let ended = Command::new(HELPER)
        .args(["-o", options, "--"])
        .arg(point)
        .env("_FUSE_COMMFD", "0")
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .output()?;
    let said = || {
        io::Error::new(io::ErrorKind::PermissionDenied, String::from_utf8_lossy(ended.stderr.trim_ascii()))
    };
    if !ended.status.success() {
        return Err(said());
    }
    fd_passing::receive(&ours, &mut [0])?.1.ok_or_else(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_reach_the_helper() {
        let options = MountOptions { read_only: true, allow_other: true, ..MountOptions::new("/mnt") };
        let expected = "fsname=cairn,subtype=cairn,ro,nodev,nosuid,default_permissions,allow_other";
        assert_eq!(helper_options(&options), expected);
        let (fs_name, defaults) = ("a:1,b\\".into(), MountOptions::new("/mnt"));
        let options = MountOptions { default_permissions: false, set_id: true, fs_name, ..defaults };
        assert_eq!(helper_options(&options), r"fsname=a:1\,b\\,subtype=cairn,nodev,suid");
    }
}
