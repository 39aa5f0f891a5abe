//! The gateways' own directories in the cluster, below `/.s3`: access keys, and uploads that are not finished.
//!
//! Every user may create names among the uploads and change only their own, as in `/tmp`: a gateway does everything for a
//! user with that user's rights. The namenodes refuse that to other clients.

use cairn_engine::FileSystem;
use cairn_proto::Result;
use cairn_proto::credentials::S3_KEYS;

/// The directory with the others.
pub const TOP: &str = ".s3";
/// Directory with the content of uploads that are not finished. Nobody but root may list it.
pub const UPLOADS: &str = ".s3/uploads";

/// Creates the directories that are missing.
pub async fn create(root: &FileSystem) -> Result<()> {
    for (path, mode) in [(TOP, 0o755), (S3_KEYS, 0o755), (UPLOADS, 0o1733)] {
        root.create_dir_all(path).await?;
        // Also of one that exists: an administrator may have closed it for a while, or a restored backup may have other modes.
        root.set_permissions(path, mode).await?;
    }
    Ok(())
}
