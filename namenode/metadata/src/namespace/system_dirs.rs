//! The cluster's own directories lie outside of the users' quotas, so users add nothing there.
//!
//! Permissions cannot say that: users own their items and their uploads, and a mount acts as root.

use cairn_proto::store::DirUsage;
use cairn_proto::{ErrorCode, session_name};

use crate::accounting::dir_usage;
use crate::error::ApplyResult;
use crate::levels::LEVEL_0_4;
use crate::txn::batch::Batch;

/// The directory of the S3 gateways, and that of their unfinished uploads.
pub(crate) const S3: &[u8] = b"/.s3";
const UPLOADS: &[u8] = b"/.s3/uploads";
/// The directory with the delegation tokens of the HDFS gateways.
const HDFS_TOKENS: &[u8] = b"/.hdfs-tokens";
/// The attribute that tells the gateways which quota an upload counts for.
pub(crate) const UPLOAD_RECORD: &[u8] = b"user.cairn.s3.upload";

/// Whether a path names the directory `top` or an entry below it.
pub(crate) fn is_in(path: &[u8], top: &[u8]) -> bool {
    matches!(path.strip_prefix(top), Some([] | [b'/', ..]))
}

/// Whether a path is in one of the cluster's own directories. A key or token that was removed there must never come back.
pub(crate) fn is_reserved(path: &[u8]) -> bool {
    is_in(path, S3) || is_in(path, HDFS_TOKENS) || dir_usage::is_in_trash(path)
}

/// Refuses an addition to a directory in the trash or among the uploads.
pub(crate) fn check_addition(batch: &Batch, directory: u64) -> ApplyResult<()> {
    let (Some(uid), Some(session)) = (batch.caller_uid, batch.caller_session) else { return Ok(()) };
    // A delegated directory can get into the trash with one above it.
    let is_acknowledged = batch.client_assigned.as_ref().is_some_and(|assigned| !assigned.held);
    if batch.meta.feature_level < LEVEL_0_4 || is_acknowledged {
        return Ok(());
    }
    let path = dir_usage::path_of(batch, directory)?;
    let is_upload = is_in(&path, UPLOADS);
    if !is_upload && !dir_usage::is_in_trash(&path) {
        return Ok(());
    }

    // A client chooses its own name, so that counts only if it may act as root anyway.
    let client = batch.session(session)?.client;
    let is_root = uid == 0 && !session_name::is_mount(&client);
    if batch.confinement.is_none() && (is_root || (is_upload && session_name::is_s3_gateway(&client))) {
        return Ok(());
    }
    let cause = match is_upload {
        true => "only S3 gateways write in /.s3/uploads; choose another directory",
        false => "only removals add to /.trash; use `cairn rm` or `cairn trash restore`",
    };
    Err(ErrorCode::NotPermitted.because(cause).into())
}

/// Refuses the growth of a directory if it is that of the uploads. A file in the trash may have a writer whose bytes are
/// acknowledged, so its growth is charged instead.
pub(crate) fn check_growth(batch: &Batch, id: u64, tree: &DirUsage) -> ApplyResult<()> {
    // The name alone spares nearly all directories the walk to the root.
    if !tree.name.is_empty() && UPLOADS.ends_with(&tree.name) && dir_usage::path_of(batch, id)? == UPLOADS {
        check_addition(batch, id)?;
    }
    Ok(())
}
