//! What is mounted where a cluster keeps its files or is to be mounted.

use std::path::{Path, PathBuf};

use cairn_host::mountinfo::{MountRecord, mounted_at, mounts};

/// Whether a CairnFS mount is on `dir`.
pub fn is_ours(dir: &Path) -> bool {
    mounts().iter().any(|mount| mount.mount_point == dir && mount.is_ours())
}

/// State of a directory on which the cluster is to be mounted.
#[derive(Debug, PartialEq, Eq)]
pub enum ExistingMount {
    /// Nothing is mounted there.
    Nothing,
    /// A CairnFS mount whose process has ended: it fails every operation, also a new mount.
    Dead,
    /// A mount that works or is not of CairnFS: its type.
    Taken(String),
}

/// Returns what is mounted on `dir`.
pub fn existing(dir: &Path) -> ExistingMount {
    classify(mounted_at(dir), || cairn_fuse::is_dead_soon(dir))
}

/// The last mount on a directory hides the others. Only a dead CairnFS mount can be removed without a loss.
fn classify(found: Option<MountRecord>, is_dead: impl FnOnce() -> bool) -> ExistingMount {
    let Some(mount) = found else { return ExistingMount::Nothing };
    if mount.is_ours() && is_dead() { ExistingMount::Dead } else { ExistingMount::Taken(mount.kind) }
}

/// Returns the mounts on `dir` or below it, where nothing may be deleted.
pub fn below(dir: &Path) -> Vec<PathBuf> {
    mounts().into_iter().map(|mount| mount.mount_point).filter(|mount| mount.starts_with(dir)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_dead_mount_is_taken_away() {
        let mount = |kind: &str| {
            let (device, options) = ("0:52".into(), "rw".into());
            Some(MountRecord { id: 36, device, mount_point: "/m".into(), kind: kind.into(), options })
        };
        let dead = || true;
        assert_eq!(classify(None, dead), ExistingMount::Nothing);
        assert_eq!(classify(mount("fuse.cairn"), dead), ExistingMount::Dead);
        assert_eq!(classify(mount("fuse.cairn"), || false), ExistingMount::Taken("fuse.cairn".into()));
        assert_eq!(classify(mount("fuse.sshfs"), dead), ExistingMount::Taken("fuse.sshfs".into()));
    }
}
