//! Keeps files open while they are bind-mounted, as the file of a Kubernetes `subPath` is.
//!
//! A bind mount refers to an inode. Once that is deleted, the kernel has no name to look up again after `ESTALE`. It
//! sends no request for a bind mount either, so only its table of mounts shows them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Weak;
use std::time::Duration;

use cairn_engine::{Cluster, Handle};
use cairn_host::mountinfo::{MountRecord, mounts};
use cairn_host::timer::next_tick;
use cairn_proto::{ErrorCode, Result};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{AtFlags, CWD, StatxFlags};

use crate::callers::proc;
use crate::device::Device;
use crate::ledger::entries::MountEntry;
use crate::mount::state::MountState;

/// Interval between two checks whether the table of mounts has changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Opens and closes files as their bind mounts come and go.
pub(crate) async fn follow(mount: Weak<MountState>) {
    let Ok(table) = File::open("/proc/self/mountinfo") else { return };
    let mut is_current = false;
    loop {
        next_tick(CHECK_INTERVAL).await;
        let Some(mount) = mount.upgrade() else { return };
        if !has_changed(&table) && is_current {
            continue;
        }

        let opened = open_all(&mount.parts.cluster, find(&mount.parts.device, &mount.fixed).await).await;
        is_current = opened.is_ok();
        match opened {
            Ok(files) => *mount.bound_files.lock() = files,
            Err(error) => tracing::debug!(%error, "bind-mounted files not opened; retrying"),
        }
    }
}

/// Whether anything was mounted or unmounted since the last call.
fn has_changed(table: &File) -> bool {
    poll(&mut [PollFd::new(table, PollFlags::PRI)], Some(&Timespec::default())) != Ok(0)
}

/// Returns the regular files that are bind-mounted. Causes no request, so the mount need not be served yet.
pub(crate) async fn find(device: &Device, fixed: &MountEntry) -> BTreeSet<u64> {
    // A model of the kernel has no table. After an unmount, another file system may have the device number.
    if device.kernel.file().is_none() || device.kernel.is_disconnected() {
        return BTreeSet::new();
    }

    let fixed = fixed.clone();
    let scan = move || -> BTreeSet<u64> {
        let table = mounts();
        let own = Path::new(OsStr::from_bytes(&fixed.mount_point));
        let points = bind_points(&table, own, &fixed.device_number);
        points.into_iter().filter_map(|point| file_at(point, &fixed.device_number)).collect()
    };
    tokio::task::spawn_blocking(scan).await.unwrap_or_default()
}

/// Returns the other mount points of a file system. Those inside a mount of a cluster are left out: the lookup of their
/// paths could wait for this process.
fn bind_points<'a>(table: &'a [MountRecord], own: &Path, device_number: &str) -> Vec<&'a Path> {
    let ours: BTreeSet<&Path> =
        table.iter().filter(|it| it.is_ours()).map(|it| it.mount_point.as_path()).collect();
    table
        .iter()
        .filter(|it| it.device == device_number)
        .map(|it| it.mount_point.as_path())
        .filter(|point| *point != own && !point.ancestors().skip(1).any(|dir| ours.contains(dir)))
        .collect()
}

fn file_at(point: &Path, device_number: &str) -> Option<u64> {
    let flags = AtFlags::STATX_DONT_SYNC | AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    let found = rustix::fs::statx(CWD, point, flags, StatxFlags::TYPE | StatxFlags::INO).ok()?;
    let is_file = u32::from(found.stx_mode) & libc::S_IFMT == libc::S_IFREG;
    (is_file && proc::is_on_device(&found, device_number)).then_some(found.stx_ino)
}

/// Opens those of the files that still exist and are accessible.
pub(crate) async fn open_all(cluster: &Cluster, inodes: BTreeSet<u64>) -> Result<Vec<Handle>> {
    const GONE: [ErrorCode; 3] = [ErrorCode::Stale, ErrorCode::NotFound, ErrorCode::PermissionDenied];
    let mut files = Vec::new();
    for inode in inodes {
        match cluster.open_handle(inode).await {
            Err(error) if GONE.contains(&error.code) => {}
            opened => files.push(opened?),
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bind_mounts_that_need_no_lookup_in_a_cluster_are_examined() {
        let table = [
            ("8:1", "/", "ext4"),
            ("0:50", "/mnt", "fuse.cairn"),
            ("0:51", "/other", "fuse.cairn"),
            ("0:50", "/mnt/dir/file", "fuse.cairn"),
            ("0:50", "/other/file", "fuse.cairn"),
            ("0:50", "/mnt2/file", "fuse.cairn"),
        ]
        .map(|(device, point, kind)| MountRecord {
            id: 0,
            device: device.into(),
            mount_point: point.into(),
            kind: kind.into(),
            options: String::new(),
        });
        assert_eq!(bind_points(&table, Path::new("/mnt"), "0:50"), [Path::new("/mnt2/file")]);
    }
}
