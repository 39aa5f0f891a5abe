//! Mount points: checking them, and unmounting.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use std::{env, fs, io, thread};

use cairn_host::mountinfo::mounted_at;
use cairn_proto::{ErrorCode, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};

use crate::device::PATH as DEVICE;
use crate::device::attach::HELPER;
use crate::options::MountOptions;

const HELPER_SETTINGS: &str = "/etc/fuse.conf";
/// Timeout for the kernel's error that a mount's process is gone, which comes at once.
const DEAD_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the path without symbolic links if it can be resolved, or else an absolute path.
pub fn real_path(path: &Path) -> Result<PathBuf> {
    // A mount at the path may not respond: then at least its parent is resolved.
    let by_parent = |path: &Path| {
        let (parent, name) = (path.parent()?, path.file_name()?);
        Some(fs::canonicalize(parent).ok()?.join(name))
    };
    fs::canonicalize(path)
        .or_else(|_| std::path::absolute(path).map(|path| by_parent(&path).unwrap_or(path)))
        .map_err(|error| ErrorCode::Invalid.because(format!("{}: {error}", path.display())))
}

/// Checks whether the file system can be mounted. Errors say what to do about them.
pub(crate) fn check(options: &MountOptions) -> Result<()> {
    if options.fs_name.is_empty() {
        return Err(ErrorCode::Invalid.because("fsname is empty: give it a text, or leave the option out"));
    }
    if !Path::new(DEVICE).exists() {
        return Err(ErrorCode::NotSupported.because(format!(
            "{DEVICE} is missing: load the kernel's module with `modprobe fuse`, or give the container the device"
        )));
    }
    if !nix::unistd::geteuid().is_root() {
        if let Err(error) = fs::File::options().read(true).write(true).open(DEVICE) {
            return Err(ErrorCode::NotPermitted.because(format!(
                "{DEVICE}: {error}: let users open it with `chmod 666 {DEVICE}`, as is usual, or mount as root"
            )));
        }
        check_helper(options.allow_other)?;
    }
    check_directory(&options.mount_point)
}

fn check_helper(allow_other: bool) -> Result<()> {
    // mount(8) gives a user's helper no `PATH`. The C library then searches these directories.
    let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    if !env::split_paths(&path).any(|directory| directory.join(HELPER).is_file()) {
        return Err(ErrorCode::NotPermitted
            .because(format!("{HELPER} is not installed: install fuse3, or mount as root")));
    }
    if allow_other && !users_may_allow_other() {
        return Err(ErrorCode::NotPermitted.because(format!(
            "letting other users in: put `user_allow_other` into {HELPER_SETTINGS}, or mount as root"
        )));
    }
    Ok(())
}

/// Whether ordinary users may let other users access their mounts.
pub fn users_may_allow_other() -> bool {
    fs::read(HELPER_SETTINGS).is_ok_and(|settings| permits_allow_other(&settings))
}

/// Parses the settings as `fusermount3` does: a comment may follow the word.
fn permits_allow_other(settings: &[u8]) -> bool {
    settings.split(|&byte| byte == b'\n').any(|line| {
        let word = line.split(|&byte| byte == b'#').next().unwrap_or_default();
        word.trim_ascii() == b"user_allow_other"
    })
}

fn check_directory(path: &Path) -> Result<()> {
    let shown = path.display();
    // Looked up first: accessing a mount whose cluster does not respond would block.
    let ours = mounted_at(path).is_some_and(|mount| mount.is_ours());
    if ours && is_dead_soon(path) {
        tracing::warn!("{shown}: stale mount of a process that ended; unmounting it");
        unmount(path, true)?;
    } else if ours {
        return Err(ErrorCode::Busy
            .because(format!("{shown}: mounted already; `cairn umount {shown}` takes it away")));
    }
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.raw_os_error() == Some(libc::ENOTCONN) => {
            return Err(ErrorCode::Busy.because(format!(
                "{shown}: the program behind an old mount is gone (\"Transport endpoint is not connected\"); \
                 take it away with `cairn umount {shown}` or `umount -l {shown}`"
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(
                ErrorCode::NotFound.because(format!("mount point {shown}: make it with `mkdir -p {shown}`"))
            );
        }
        Err(error) => return Err(ErrorCode::Io.because(format!("mount point {shown}: {error}"))),
    };
    if !metadata.is_dir() {
        return Err(ErrorCode::NotDirectory.because(format!("mount point {shown}")));
    }
    if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
        tracing::warn!("{shown} is not empty; the mount hides its content");
    }
    Ok(())
}

/// Raises the kernel's read-ahead from its default of 128 KiB, if this process is permitted to.
pub(crate) fn raise_read_ahead(path: &Path, kib: usize) {
    let Some(mount) = mounted_at(path) else { return };
    let setting = format!("/sys/class/bdi/{}/read_ahead_kb", mount.device);
    if let Err(error) = fs::write(&setting, kib.to_string()) {
        tracing::info!(%error, "cannot set the read-ahead size; the kernel's default applies: {setting}");
    }
}

/// Options of an unmount, as in umount(2). A forced unmount first aborts pending requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unmounting {
    /// Detach the mount at once, even while files are open in it.
    pub lazy: bool,
    /// Fail operations that wait for the mount's process.
    pub force: bool,
}

/// Unmounts the file system at `path`; `lazy` detaches it even while files are open in it.
///
/// A mount whose process is gone has nothing to wait for and is always detached.
pub fn unmount(path: impl AsRef<Path>, lazy: bool) -> Result<()> {
    unmount_as(path, Unmounting { lazy, force: false })
}

/// As [`unmount`], optionally by force.
pub fn unmount_as(path: impl AsRef<Path>, Unmounting { lazy, force }: Unmounting) -> Result<()> {
    let path = real_path(path.as_ref())?;
    let shown = path.display();
    let mut flags = MntFlags::empty();
    flags.set(MntFlags::MNT_DETACH, lazy);
    flags.set(MntFlags::MNT_FORCE, force);
    match umount2(path.as_path(), flags) {
        Ok(()) => Ok(()),
        Err(Errno::EBUSY) if !lazy && is_dead_soon(&path) => unmount(&path, true),
        Err(Errno::EBUSY) => Err(ErrorCode::Busy.because(format!(
            "{shown}: files are open in it; close them (`fuser -vm {shown}` lists who has them), or unmount lazily"
        ))),
        Err(Errno::EINVAL) => Err(ErrorCode::Invalid.because(format!("{shown} is not a mount point"))),
        Err(Errno::ENOENT) => Err(ErrorCode::NotFound.because(format!("mount point {shown}"))),
        Err(Errno::EPERM) => unmount_by_helper(path.as_os_str(), lazy),
        Err(error) => Err(ErrorCode::Io.because(format!("unmounting {shown}: {}", error.desc()))),
    }
}

/// Whether the mount's process is gone. Does not wait for a living process whose cluster does not respond.
pub fn is_dead_soon(path: &Path) -> bool {
    probe(path, is_dead).recv_timeout(DEAD_CHECK_TIMEOUT).unwrap_or(false)
}

/// What is wrong with a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountFault {
    /// Its process is gone.
    Dead,
    /// It has lost acknowledged changes, and refuses the affected files.
    LostWrites,
}

/// Looks for a fault of a mount. No result arrives while the mount does not answer.
pub fn probe_fault(path: &Path) -> mpsc::Receiver<Option<MountFault>> {
    probe(path, |path| {
        if is_dead(path) {
            return Some(MountFault::Dead);
        }
        let mut value = [0];
        rustix::fs::getxattr(path, crate::losses::HAS_LOSSES, &mut value).ok()?;
        (value == *b"1").then_some(MountFault::LostWrites)
    })
}

/// Examines a mount in another thread, because calls on it may hang.
fn probe<T: Send + 'static>(path: &Path, examine: fn(&Path) -> T) -> mpsc::Receiver<T> {
    let (sender, receiver) = mpsc::channel();
    let path = path.to_owned();
    thread::spawn(move || sender.send(examine(&path)));
    receiver
}

/// Whether the mount's process is gone. Attributes do not show that while the kernel has them cached.
fn is_dead(path: &Path) -> bool {
    matches!(fs::read_dir(path), Err(error) if error.raw_os_error() == Some(libc::ENOTCONN))
}

/// Unmounts through the helper, which lets users unmount their own mounts. Otherwise, only root may unmount.
fn unmount_by_helper(path: &OsStr, lazy: bool) -> Result<()> {
    let mut helper = Command::new(HELPER);
    helper.arg("-u").arg("-q");
    if lazy {
        helper.arg("-z");
    }
    match helper.arg("--").arg(path).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(ErrorCode::Busy.because(format!(
            "{}: {HELPER} could not unmount it: it is in use, or another user's",
            String::from_utf8_lossy(path.as_bytes())
        ))),
        Err(error) => {
            Err(ErrorCode::NotPermitted.because(format!("unmounting needs root or {HELPER}: {error}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_may_stand_behind_a_setting() {
        for settings in
            ["user_allow_other", "mount_max = 9\n \tuser_allow_other\t # for backups\n", "user_allow_other#"]
        {
            assert!(permits_allow_other(settings.as_bytes()), "{settings}");
        }
        for settings in
            ["", "#user_allow_other", "# user_allow_other", "user_allow_others", "no user_allow_other"]
        {
            assert!(!permits_allow_other(settings.as_bytes()), "{settings}");
        }
        assert!(permits_allow_other(b"# \xff\nuser_allow_other\n"));
    }

    #[test]
    fn an_unusable_mount_point_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        let error = check_directory(&missing).unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound);
        assert!(error.to_string().contains("mkdir"));
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();
        assert_eq!(check_directory(&file).unwrap_err().code, ErrorCode::NotDirectory);
        assert_eq!(check_directory(directory.path()), Ok(()));
    }

    #[test]
    fn an_empty_name_is_rejected() {
        let error = check(&MountOptions { fs_name: String::new(), ..MountOptions::new("/") }).unwrap_err();
        assert!(error.code == ErrorCode::Invalid && error.detail.contains("fsname"), "{error}");
    }

    #[test]
    fn a_directory_without_a_mount_is_not_unmounted() {
        let directory = tempfile::tempdir().unwrap();
        assert!(unmount(directory.path(), false).is_err());
        assert_eq!(unmount(directory.path().join("missing"), true).unwrap_err().code, ErrorCode::NotFound);
    }
}
