//! Access times of files that were read, which mounts report late and in batches.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{AtimeUpdate, Cred, UpdateAtimes, outcome};
use cairn_proto::limits::MAX_ATIME_UPDATES;

use crate::confinement;
use crate::error::{ApplyResult, NOTHING};
use crate::namespace::permission::{READ, SEARCH, permits};
use crate::records;
use crate::snapshot::mirror;
use crate::txn::batch::Batch;

/// Raises access times. A file that is gone, or that the caller may not read or reach, is skipped.
pub(crate) fn mark_read(
    batch: &mut Batch,
    cred: &Cred,
    request: &UpdateAtimes,
) -> ApplyResult<outcome::Result> {
    if request.files.len() > MAX_ATIME_UPDATES {
        return Err(ErrorCode::TooLarge
            .because(format!("{} files that were read", request.files.len()))
            .into());
    }
    for read in &request.files {
        mark(batch, cred, read)?;
    }
    Ok(NOTHING)
}

fn mark(batch: &mut Batch, cred: &Cred, read: &AtimeUpdate) -> ApplyResult<()> {
    let Some(mut inode) = records::inode(batch, read.inode)? else { return Ok(()) };
    if !confinement::allows(batch, read.inode)? {
        return Ok(());
    }
    let readable = permits(cred, &inode, READ) || permits(cred, &inode, SEARCH);
    // Times that were set after the read take precedence. The version shows that even if the reader's clock
    // is wrong.
    let current = read.version == inode.version || read.atime_ns >= inode.ctime_ns;
    let atime_ns = read.atime_ns.min(batch.date);
    if readable && current && atime_ns > inode.atime_ns && mirror::hiding(batch, &inode)?.is_none() {
        inode.atime_ns = atime_ns;
        // A read is no change that snapshots keep the old inode for.
        batch.without_copy_on_write(|batch| batch.set_inode(read.inode, &inode));
    }
    Ok(())
}
