//! Cluster paths that were probably meant as paths on a mount of this machine.
//!
//! Commands resolve all paths from the cluster's root. In a shell inside a mount, `cairn rm -r ./tmp` would remove `/tmp`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Once};

use cairn_host::mountinfo::{self, MountRecord};
use cairn_proto::ROOT_INODE;
use cairn_proto::fs::NodeRef;

use super::ClusterPath;
use super::remote::Form;
use crate::client::Client;
use crate::exit::{self, Usage};

static IS_TOLERANT: AtomicBool = AtomicBool::new(false);
static HAS_WARNED: AtomicBool = AtomicBool::new(false);
static MOUNTS: LazyLock<Vec<MountRecord>> = LazyLock::new(mountinfo::mounts);

/// Whether the working directory is on a mount, and is not the cluster's root.
static WORKS_BELOW_ROOT: LazyLock<bool> = LazyLock::new(|| {
    // Unlike getcwd, the link also names a directory that was removed.
    fs::read_link("/proc/self/cwd").is_ok_and(|here| mount_point_of(&here).is_some())
        && !fs::metadata(".").is_ok_and(|here| here.ino() == ROOT_INODE)
});

/// Returns the mount point of the CairnFS mount that a local path is on. It does not access the mount, which may hang.
pub fn mount_point_of(path: &Path) -> Option<&'static Path> {
    let above = MOUNTS.iter().filter(|mount| path.starts_with(&mount.mount_point));
    let nearest = above.max_by_key(|mount| mount.mount_point.as_os_str().len())?;
    nearest.is_ours().then_some(&nearest.mount_point)
}

/// Returns the cluster's path for a local one, which need not exist, if that is on a mount of the client's cluster.
pub async fn in_cluster(client: &Client, local: &OsStr) -> Option<ClusterPath> {
    // Unlike getcwd, the link also names a directory that was removed.
    let here = || fs::read_link("/proc/self/cwd").ok().filter(|_| *WORKS_BELOW_ROOT);
    let local = match Path::new(local) {
        absolute if absolute.is_absolute() => absolute.to_owned(),
        _ if local.is_empty() || Form::of(local).is_address() => return None,
        relative => here()?.join(relative),
    };
    mount_point_of(&local)?;

    // The last name is not followed: it is what was removed.
    let mut ancestors = local
        .ancestors()
        .skip(usize::from(mount_point_of(local.parent()?).is_some() && local.file_name().is_some()));
    let (existing, real) = ancestors.find_map(|above| Some((above, fs::canonicalize(above).ok()?)))?;
    let point = mount_point_of(&real)?;

    let mut id = [0; 256];
    let length = rustix::fs::getxattr(point, "system.cairn.cluster_id", &mut id[..]).ok()?;
    if id[..length] != *client.cluster().cluster_id().as_bytes() {
        return None;
    }

    let top = NodeRef { inode: fs::metadata(point).ok()?.ino(), ..NodeRef::default() };
    let top = client.cluster().usage(client.cred(), top).await.ok()?.tree?.path;
    let rest = real.strip_prefix(point).ok()?.join(local.strip_prefix(existing).ok()?);
    Some(ClusterPath::new(&top).below(rest.as_os_str().as_bytes()))
}

/// Returns the hint for a cluster path that begins with a local mount point.
pub fn hint(point: &Path) -> String {
    format!("{} is a local mount point; commands take paths from the cluster's root", exit::name(point))
}

/// Warns once if a cluster path begins with a local mount point. It is not refused: the cluster may have a directory of that
/// name. A command that only reads gives the hint with its error instead.
pub fn warn_if_on_mount(text: &[u8]) {
    let path = Path::new(OsStr::from_bytes(text));
    if !IS_TOLERANT.load(Ordering::Relaxed)
        && let Some(point) = mount_point_of(path)
        && !HAS_WARNED.swap(true, Ordering::Relaxed)
    {
        exit::print_stderr(format_args!("cairn: {}: {}", exit::name(path), hint(point)));
    }
}

/// Whether [`warn_if_on_mount`] has given the hint.
pub fn has_warned() -> bool {
    HAS_WARNED.load(Ordering::Relaxed)
}

/// Accepts relative paths from now on, with a warning. It is for commands that change nothing in the cluster.
pub fn tolerate_relative() {
    IS_TOLERANT.store(true, Ordering::Relaxed);
}

/// Rejects a relative path if the working directory gives it a second meaning.
pub fn check_relative(text: &[u8]) -> Result<(), Usage> {
    static WARNING: Once = Once::new();
    if text.starts_with(b"/") || !*WORKS_BELOW_ROOT {
        return Ok(());
    }
    let (written, resolved) = (exit::name(OsStr::from_bytes(text)), ClusterPath::new(text));
    let cause = "commands ignore the working directory, even on a mount";
    if !IS_TOLERANT.load(Ordering::Relaxed) {
        return Err(Usage(format!(
            "{written} is ambiguous: {cause}, so it would mean {resolved}; write the full path from the cluster's root"
        )));
    }
    WARNING.call_once(|| exit::print_stderr(format_args!("cairn: {written} means {resolved}: {cause}")));
    Ok(())
}
