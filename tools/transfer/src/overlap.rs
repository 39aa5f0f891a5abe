//! Finds out whether the source and the target of a copy share files, whatever paths lead to them.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_cli::paths::{ClusterPath, is_reserved_name};
use cairn_engine::filesystem::Location;
use cairn_host::mountinfo::{self, MountRecord};
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use rustix::fs::{AtFlags, CWD, StatxFlags};

use super::Side;
use crate::tree::real_path;

/// The mount points of CairnFS on this machine, of whatever cluster.
static MOUNTS: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    mountinfo::mounts().into_iter().filter(MountRecord::is_ours).map(|it| it.mount_point).collect()
});

/// A tree of the cluster that is a source or a target, or lies in one.
struct Part {
    /// Its path in the cluster, without symbolic links.
    path: ClusterPath,
    /// Its path below the source or target, which is not empty only for a mount further down.
    below: Vec<u8>,
}

/// A tree that both sides have, by its paths below them. An empty path is the side itself.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlap {
    /// Path below the source.
    pub in_source: Vec<u8>,
    /// Path below the target.
    pub in_target: Vec<u8>,
}

/// Returns the trees that both sides have.
pub async fn overlaps(from: &Side, to: &Side) -> Result<Vec<Overlap>, PathError> {
    let client = match (from, to) {
        (Side::Cluster(client, _), Side::Cluster(..)) if from.shares_cluster(to) => client,
        (Side::Cluster(client, _), Side::Local(local)) | (Side::Local(local), Side::Cluster(client, _))
            if !mounts_of(local).is_empty() =>
        {
            client
        }
        _ => return Ok(Vec::new()),
    };
    Ok(between(&parts(client, from).await?, &parts(client, to).await?))
}

fn between(source: &[Part], target: &[Part]) -> Vec<Overlap> {
    let pairs = source.iter().flat_map(|source| target.iter().map(move |target| (source, target)));
    let overlap = |(source, target): (&Part, &Part)| match reached(source, &target.path) {
        Some(in_source) => Some(Overlap { in_source, in_target: target.below.clone() }),
        None => Some(Overlap { in_source: source.below.clone(), in_target: reached(target, &source.path)? }),
    };
    pairs.filter_map(overlap).collect()
}

/// Returns where a walk of `outer` meets `inner`. It enters neither snapshots nor reserved directories.
fn reached(outer: &Part, inner: &ClusterPath) -> Option<Vec<u8>> {
    let way = outer.path.way_to(inner)?;
    let mut names = way.split(|&byte| byte == b'/');
    let is_reserved = outer.path.is_root() && names.clone().next().is_some_and(is_reserved_name);
    if is_reserved || names.any(|name| name == SNAPSHOT_DIR_NAME) {
        return None;
    }
    let slash: &[u8] = if outer.below.is_empty() || way.is_empty() { b"" } else { b"/" };
    Some([&outer.below, slash, way].concat())
}

/// Whether this local directory is a mount point.
pub fn is_mount(directory: &Path) -> bool {
    real_local_path(directory).is_some_and(|real| MOUNTS.contains(&real))
}

/// Returns the mounts on which a local tree lies or that it has in it: each with the tree's path below it, and its own
/// below the tree.
fn mounts_of(local: &Path) -> Vec<(&'static Path, [Vec<u8>; 2])> {
    let Some(real) = MOUNTS.first().and_then(|_| real_local_path(local)) else { return Vec::new() };
    let ways = |point: &'static PathBuf| {
        let ways = [real.strip_prefix(point).ok(), point.strip_prefix(&real).ok()];
        let bytes = |way: Option<&Path>| way.map_or(Vec::new(), |way| way.as_os_str().as_bytes().into());
        ways.iter().any(Option::is_some).then(|| (point.as_path(), ways.map(bytes)))
    };
    MOUNTS.iter().filter_map(ways).collect()
}

/// Returns what a side has of the cluster of `client`.
async fn parts(client: &Client, side: &Side) -> Result<Vec<Part>, PathError> {
    let mut parts = Vec::new();
    match side {
        Side::Cluster(_, path) => {
            parts.push(Part { path: real_path(client, path).await?, below: Vec::new() })
        }
        Side::Local(local) => {
            for (point, [inside, below]) in mounts_of(local) {
                let top = mounted_directory(client, point).await;
                parts.extend(top.map(|top| Part { path: top.below(&inside), below }));
            }
        }
    }
    Ok(parts)
}

/// Returns a local path without symbolic links. Its last names need not exist, unless one of them is `..`.
pub(super) fn real_local_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.canonicalize().ok().or_else(|| Some(real_local_path(path.parent()?)?.join(path.file_name()?)))
}

/// Returns the directory of this cluster that is mounted at `point`, or None for another cluster. A mount does not tell
/// its cluster, but it shows the number of that directory and the nanosecond of its last change.
async fn mounted_directory(client: &Client, point: &Path) -> Option<ClusterPath> {
    let (inode, _) = inode_and_change(point)?;
    let at = Location::from(cairn_proto::path::by_inode(inode));
    let changed = async || client.files.symlink_metadata(&at).await.ok().map(|it| it.ctime_ns);
    let (before, (_, shown), after) = (changed().await?, inode_and_change(point)?, changed().await?);
    if !(before..=after).contains(&shown) {
        return None;
    }
    Some(ClusterPath::new(&client.usage(at).await.ok()?.path))
}

/// Returns inode number and change time of a local path, past the kernel's cache.
fn inode_and_change(path: &Path) -> Option<(u64, i64)> {
    let found =
        rustix::fs::statx(CWD, path, AtFlags::STATX_FORCE_SYNC, StatxFlags::INO | StatxFlags::CTIME).ok()?;
    let time = found.stx_ctime;
    Some((found.stx_ino, time.tv_sec.saturating_mul(1_000_000_000).saturating_add(time.tv_nsec.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_overlap_where_a_walk_of_one_meets_the_other() {
        let part =
            |path: &str, below: &str| [Part { path: ClusterPath::new(path.as_bytes()), below: below.into() }];
        let at =
            |source: &str, target: &str| vec![Overlap { in_source: source.into(), in_target: target.into() }];
        assert_eq!(between(&part("/a", ""), &part("/a", "")), at("", ""));
        assert_eq!(between(&part("/a", ""), &part("/a/b/c", "")), at("b/c", ""));
        assert_eq!(between(&part("/a", ""), &part("/", "mnt")), at("", "mnt/a"));
        for (one, other) in [("/a", "/ab"), ("/a/.snapshot/s", "/a"), ("/.trash/0/7/a", "/")] {
            assert_eq!(between(&part(one, ""), &part(other, "")), [], "{one} {other}");
        }
    }
}
