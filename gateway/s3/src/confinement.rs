//! Paths of callers that must stay in their bucket: a key for one bucket, and a client that a policy admits.
//!
//! The namenodes follow symbolic links in the middle of a path. So such a path is resolved name by name, each in the
//! inode that was found before it. A link that appears meanwhile then leads nowhere.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{FileKind, NodeRef};
use cairn_proto::path::by_inode;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;

use crate::call::Call;
use crate::caller::Scope;
use crate::error::{Result, unless_missing};
use crate::key_path::{ObjectPath, join, node};

impl Call {
    /// Returns the place of a path below a bucket. If the caller is confined, no link leads there, but the last name may
    /// be one.
    pub async fn place_in(&self, bucket: &str, path: &str) -> cairn_proto::Result<NodeRef> {
        if self.caller.follows_links() {
            return Ok(node(&join(bucket, path)));
        }

        let mut at = node(bucket);
        for name in path.split_terminator('/') {
            // Deleted objects would stay public.
            if matches!(self.caller.scope, Scope::Published(_)) && name.as_bytes() == SNAPSHOT_DIR_NAME {
                return Err(ErrorCode::PermissionDenied.because("a bucket policy does not publish snapshots"));
            }
            at = NodeRef { inode: self.directory_at(at).await?, path: name.to_owned().into() };
        }
        Ok(at)
    }

    /// Returns the place of a directory below a bucket. If the caller is confined, that is its inode.
    pub async fn directory_in(&self, bucket: &str, path: &str) -> cairn_proto::Result<NodeRef> {
        let at = self.place_in(bucket, path).await?;
        if self.caller.follows_links() {
            return Ok(at);
        }
        Ok(by_inode(self.directory_at(at).await?))
    }

    /// Rejects a confined caller's change of a key that is a symbolic link, or lies behind one.
    pub async fn check_confined(&self, key: &ObjectPath) -> Result<()> {
        if self.caller.follows_links() {
            return Ok(());
        }

        let Some(at) = unless_missing(self.place_in(key.bucket(), key.in_bucket()).await)? else {
            return Ok(());
        };
        match unless_missing(self.gateway.cluster.stat(&self.caller.cred, at, false).await)? {
            Some(attr) if attr.kind() == FileKind::Symlink => Err(link_refused().into()),
            _ => Ok(()),
        }
    }

    async fn directory_at(&self, at: NodeRef) -> cairn_proto::Result<u64> {
        let attr = self.gateway.cluster.stat(&self.caller.cred, at, false).await?;
        match attr.kind() {
            FileKind::Directory => Ok(attr.inode),
            FileKind::Symlink => Err(link_refused()),
            _ => Err(ErrorCode::NotDirectory.into()),
        }
    }
}

/// Returns the error for a confined caller that has met a symbolic link.
pub fn link_refused() -> cairn_proto::Error {
    ErrorCode::PermissionDenied
        .because("bucket policies and keys for one bucket do not follow symbolic links")
}
