//! Content summaries: what lies below a directory.

use cairn_engine::Metadata;
use cairn_engine::filesystem::Location;
use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::{ROOT_INODE, snapshot};
use futures::StreamExt;

use super::permission::{EXECUTE, READ, Required};
use super::{Hdfs, erasure_coding, quota};
use crate::exception::Result;
use crate::paths;
use crate::proto::ContentSummary;

impl Hdfs<'_> {
    /// Returns the number of files, directories and bytes at and below a path. All directories are listed: the cluster
    /// counts names and stored bytes, but neither files nor their lengths.
    pub async fn content_summary(self, path: &str) -> Result<ContentSummary> {
        let attr = self.access(path, 0).await?;
        // A directory in a snapshot has no quotas.
        let tree = match attr.kind() == FileKind::Directory && !snapshot::is_inside(attr.inode) {
            true => self.cluster.usage(self.cred, paths::by_inode(attr.inode)).await.unwrap_or_default().tree,
            false => None,
        };
        let replication = self.gateway.blocks.default_replication.into();
        let (quota, space_quota) = quota::limits(&tree.unwrap_or_default(), replication);
        let erasure_coding_policy = erasure_coding::policy_of(&attr).map(|policy| policy.name);
        let mut summary = ContentSummary { quota, space_quota, erasure_coding_policy, ..Default::default() };
        let top = Metadata::from(&attr);
        let mut walk = self.files().walk_from(Location::from(&top).with_path(path), top);
        while let Some(entry) = walk.next().await {
            match entry {
                Ok(entry)
                    if (top.inode, entry.depth()) == (ROOT_INODE, 1)
                        && paths::is_hidden(entry.file_name().as_encoded_bytes()) =>
                {
                    walk.prune()
                }
                Ok(entry)
                    if paths::is_draft(entry.file_name().as_encoded_bytes(), &entry.metadata().into()) => {}
                Ok(entry) => count(&mut summary, &entry.metadata().into()),
                Err(failed) if failed.is_removed() => {}
                Err(failed) => {
                    let (path, required) = (failed.path.to_string_lossy(), Required::target(READ | EXECUTE));
                    return Err(self.refusal(&path, required, failed.error).await);
                }
            }
        }
        Ok(summary)
    }
}

fn count(summary: &mut ContentSummary, attr: &Attr) {
    if attr.kind() == FileKind::Directory {
        summary.directory_count += 1;
        return;
    }
    summary.file_count += 1;
    if attr.kind() == FileKind::File {
        summary.length = summary.length.saturating_add(attr.size);
        let space = attr.size.saturating_mul(attr.replication.into());
        summary.space_consumed = summary.space_consumed.saturating_add(space);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_counts_replicas() {
        let mut summary = ContentSummary::default();
        let attr = |kind: FileKind, size, replication| Attr {
            kind: kind.into(),
            size,
            replication,
            ..Attr::default()
        };
        count(&mut summary, &attr(FileKind::File, 10, 3));
        count(&mut summary, &attr(FileKind::File, 5, 1));
        count(&mut summary, &attr(FileKind::Directory, 99, 0));
        assert_eq!((summary.file_count, summary.directory_count), (2, 1));
        assert_eq!((summary.length, summary.space_consumed), (15, 35));
    }
}
