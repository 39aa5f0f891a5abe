//! Cluster paths that were probably meant as paths on a mount of this machine.
//!
//! Commands resolve all paths from the cluster's root. In a shell inside a mount, `cairn rm -r ./tmp` would remove `/tmp`.

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{LazyLock, Once};

use cairn_host::mountinfo::{self, MountRecord};
use cairn_proto::ROOT_INODE;

use super::ClusterPath;
use crate::exit::{self, Usage};

static MOUNTS: LazyLock<Vec<MountRecord>> = LazyLock::new(mountinfo::mounts);

/// Whether the working directory is on a mount, and is not the cluster's root.
static WORKS_BELOW_ROOT: LazyLock<bool> = LazyLock::new(|| {
    // Unlike getcwd, the link also names a directory that was removed.
    fs::read_link("/proc/self/cwd").is_ok_and(|here| mount_point_of(&here).is_some())
        && !fs::metadata(".").is_ok_and(|here| here.ino() == ROOT_INODE)
});

/// Returns the mount point of the CairnFS mount that a local path is on. It does not access the mount, which may hang.
pub(crate) fn mount_point_of(path: &Path) -> Option<&'static Path> {
    let above = MOUNTS.iter().filter(|mount| path.starts_with(&mount.mount_point));
    let nearest = above.max_by_key(|mount| mount.mount_point.as_os_str().len())?;
    nearest.is_ours().then_some(&nearest.mount_point)
}

/// Rejects a relative path that also has a meaning in the working directory on a mount. Other relative paths are accepted
/// with a warning, because scripts may rely on them.
pub(super) fn check_relative(text: &OsStr) -> Result<(), Usage> {
    static WARNING: Once = Once::new();
    if Path::new(text).is_absolute() || !*WORKS_BELOW_ROOT {
        return Ok(());
    }
    let (written, resolved) = (exit::name(text), ClusterPath::new(text.as_bytes()));
    let first = Path::new(text).iter().next().unwrap_or_default();
    let is_pattern = first.as_bytes().iter().any(|byte| b"*?[{\\".contains(byte));
    if is_pattern || !fs::symlink_metadata(first).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Err(Usage(format!(
            "{written} is ambiguous: commands ignore the working directory, even on a mount, so it would mean {resolved}; \
             write the full path from the cluster's root"
        )));
    }
    WARNING.call_once(|| {
        exit::print_stderr(format_args!(
            "cairn: {written} means {resolved}: commands ignore the working directory, even on a mount"
        ));
    });
    Ok(())
}
