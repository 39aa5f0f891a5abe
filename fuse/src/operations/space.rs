//! Space of the cluster, and data and holes in a file.

use std::ops::Range;

use cairn_engine::{Cluster, File};
use cairn_proto::fs::{FsStats, GetLayout, Layout, answer, query};
use cairn_proto::limits::MAX_FILE_SIZE;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};

use crate::callers::credentials::ROOT;
use crate::device::Device;
use crate::device::reply::{BLOCK_BYTES, Space};
use crate::handles::FileHandle;
use crate::kernel_cache::PageCache;
use crate::kernel_cache::node_refs::node;
use crate::operations::sparse::hole_from;

/// Maximum number of extents in one reply.
const EXTENTS_PER_STEP: u32 = 1024;

/// Returns the space of the whole cluster, or what quotas leave of it at `inode`. At the
/// mount point, pending writes are included: umount(8) calls `statfs` before it
/// unmounts, and does not wait for a FUSE server.
pub(crate) async fn statfs(cluster: &Cluster, device: &Device, inode: u64) -> Result<Space> {
    // An open file makes the unmount fail anyway.
    if inode == device.root()
        && !cluster.is_rewriting()
        && let Err(error) = cluster.write_back().await
    {
        tracing::error!(%error, "write-back failed: the latest writes are not committed");
    }
    Ok(space(&cluster.fs_stats_at(inode).await?))
}

/// Returns the next data (`SEEK_DATA`) or hole (`SEEK_HOLE`) at or after `offset`, if there is one.
///
/// The kernel does not write back data written through mappings first, so a hole is certain
/// only after that.
pub(crate) async fn lseek(
    cluster: &Cluster,
    pages: &PageCache,
    handle: &FileHandle,
    offset: u64,
    whence: i32,
) -> Result<Option<u64>> {
    let for_data = match whence {
        libc::SEEK_DATA => true,
        libc::SEEK_HOLE => false,
        _ => return Err(ErrorCode::Invalid.because(format!("lseek whence {whence}"))),
    };
    let file = &handle.file;
    file.commit().await?;
    let mut at = offset;
    // End of the range in which holes are certain.
    let mut written_back = offset;
    loop {
        let layout = extents(cluster, file.inode(), at).await?;
        let size = layout.attr.as_ref().map_or(0, |attr| attr.size);
        if offset >= size {
            return Ok(None);
        }
        let hole = hole_from(&layout.extents, at, size);
        if for_data && hole.start > at {
            return Ok(Some(at));
        }
        if !layout.end && hole.start > at && hole.end == size {
            // Data may continue where this part of the layout ends.
            at = hole.start;
            continue;
        }
        if hole.end > written_back && !hole.is_empty() && write_back(pages, file, &hole).await? {
            written_back = hole.end;
            continue;
        }
        // The end of a file counts as a hole.
        return Ok(if for_data { Some(hole.end).filter(|&end| end < size) } else { Some(hole.start) });
    }
}

/// Makes the kernel write back data written to a range through mappings. Returns whether there was any.
///
/// Meanwhile, the program that looks for holes has the inode locked in the kernel. Writing pages back
/// does not take that lock, so it does not wait for this reply.
async fn write_back(pages: &PageCache, file: &File, range: &Range<u64>) -> Result<bool> {
    let inode = file.inode();
    if is_inside(inode) {
        return Ok(false);
    }
    let before = file.attr().version;
    pages.invalidate_pages(inode, range.clone()).await?;
    file.commit().await?;
    Ok(file.attr().version != before)
}

async fn extents(cluster: &Cluster, inode: u64, offset: u64) -> Result<Layout> {
    let request = GetLayout {
        at: Some(node(inode)),
        follow: false,
        offset,
        length: MAX_FILE_SIZE,
        limit: EXTENTS_PER_STEP,
    };
    match cluster.query(&ROOT, query::Op::Layout(request)).await? {
        answer::Result::Layout(layout) => Ok(layout),
        _ => Err(ErrorCode::Malformed.because("the answer to a layout query")),
    }
}

/// Frees space if the cluster is full: a removed file keeps its space while it is registered as open,
/// which it is for a moment after its last close.
pub(super) async fn free_space(cluster: &Cluster) {
    if cluster.is_full() {
        cluster.release_files().await;
        cluster.may_have_room();
    }
}

/// Returns the usable space: what files have, and the free raw space divided by the number of replicas, or less where
/// there is a quota. The quota that leaves least determines the total, as with the project quotas of other file systems.
fn space(stats: &FsStats) -> Space {
    let unit = u64::from(BLOCK_BYTES) * u64::from(stats.default_replication.max(1));
    let free = stats.available / unit;
    // The trash counts as free space.
    let used = stats.live_bytes.saturating_sub(stats.trash_bytes + stats.removed_bytes);
    // Other data on the datanodes' disks is neither free nor used here.
    let total = used.div_ceil(u64::from(BLOCK_BYTES)) + free;
    // The number of inodes is not limited by itself: each free unit of space counts as a free inode.
    let mut space = Space { total, free, inodes: stats.inodes.saturating_add(free), free_inodes: free };
    let left = |max: u64, used: u64| max.saturating_sub(used);
    let bytes = stats.limits.iter().filter_map(|tree| Some((left(tree.max_bytes?, tree.bytes), tree)));
    if let Some((free, tree)) = bytes.min_by_key(|(free, _)| *free) {
        let unit = u64::from(BLOCK_BYTES);
        space.free = space.free.min(free / unit);
        space.total = tree.bytes.div_ceil(unit).saturating_add(space.free);
        // Free inodes stay those of the cluster: empty files take nothing from this quota.
        space.inodes = tree.names.saturating_add(space.free_inodes);
    }
    let names = stats.limits.iter().filter_map(|tree| Some((left(tree.max_names?, tree.names), tree)));
    if let Some((free, tree)) = names.min_by_key(|(free, _)| *free) {
        space.free_inodes = space.free_inodes.min(free);
        space.inodes = tree.names.saturating_add(space.free_inodes);
    }
    space
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::TreeUsage;

    use super::*;

    #[test]
    fn space_is_what_can_be_stored_with_all_its_replicas() {
        let stats = FsStats {
            capacity: 3 << 30,
            available: 3 << 20,
            live_bytes: 5000,
            default_replication: 3,
            ..FsStats::default()
        };
        let whole = Space { total: 256 + 2, free: 256, inodes: 256, free_inodes: 256 };
        assert_eq!(space(&stats), whole);
        assert_eq!(space(&FsStats { live_bytes: 55_000, removed_bytes: 50_000, ..stats }), whole);
        let nothing = Space { total: 0, free: 0, inodes: 0, free_inodes: 0 };
        assert_eq!(space(&FsStats::default()), nothing);
    }

    #[test]
    fn under_a_quota_space_is_what_the_tightest_leaves() {
        let limit = |bytes, max_bytes, names, max_names| TreeUsage {
            bytes,
            max_bytes: Some(max_bytes),
            names,
            max_names,
            ..TreeUsage::default()
        };
        let limits = vec![limit(4096, 40_960, 3, Some(10)), limit(8192, 16_384, 9, None)];
        let stats = FsStats {
            capacity: 1 << 30,
            available: 1 << 30,
            default_replication: 1,
            inodes: 50,
            limits,
            ..FsStats::default()
        };
        assert_eq!(space(&stats), Space { total: 4, free: 2, inodes: 10, free_inodes: 7 });
        let only_bytes = FsStats { limits: stats.limits[1..].to_vec(), ..stats.clone() };
        assert_eq!(
            space(&only_bytes),
            Space { total: 4, free: 2, inodes: 9 + (1 << 18), free_inodes: 1 << 18 }
        );
        let over = FsStats { limits: vec![limit(8192, 4096, 5, Some(1))], ..stats };
        assert_eq!(space(&over), Space { total: 2, free: 0, inodes: 5, free_inodes: 0 });
    }
}
