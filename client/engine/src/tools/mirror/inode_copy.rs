//! Copies an inode without its content, for mirrors and for clones of volumes.

use cairn_proto::credentials;
use cairn_proto::{Result, fs};

use super::End;
use crate::types::messages::{by_number, malformed};
use crate::types::metadata::{FileType, Metadata};
use crate::types::object_record;

/// The copy of one inode.
pub struct InodeCopy<'a> {
    /// Where the original is.
    pub source: &'a End,
    /// Where the copy is made.
    pub target: &'a End,
    /// The inode to copy, which its `number` names.
    pub original: Metadata,
}

impl InodeCopy<'_> {
    /// Creates an inode of the same type and owner; a file is empty.
    pub async fn create(&self, at: fs::NodeRef) -> Result<fs::Attr> {
        let InodeCopy { source, target, original } = self;
        let (cluster, cred, at) = (&target.cluster, target.user.cred(), Some(at));
        let Metadata { mode, uid, gid, rdev, replication, block_size, .. } = *original;
        let kind = match original.file_type {
            FileType::File => {
                let ask = fs::CreateFile {
                    at,
                    mode,
                    uid,
                    gid,
                    replication,
                    block_size,
                    exclusive: true,
                    ..Default::default()
                };
                return cluster.create(&cred, ask).await?.attr.map_or_else(|| malformed("create"), Ok);
            }
            FileType::Directory => {
                return cluster.mkdir(&cred, fs::Mkdir { at, mode, uid, gid, ..Default::default() }).await;
            }
            FileType::Symlink => {
                let target =
                    source.cluster.read_link(&source.user.cred(), by_number(original.number)).await?;
                return cluster.symlink(&cred, fs::Symlink { at, target, uid, gid }).await;
            }
            FileType::Fifo => fs::FileKind::Fifo,
            FileType::Socket => fs::FileKind::Socket,
            FileType::CharDevice => fs::FileKind::CharDevice,
            FileType::BlockDevice => fs::FileKind::BlockDevice,
        };
        cluster.mknod(&cred, fs::Mknod { at, kind: kind.into(), mode, uid, gid, rdev, umask: 0 }).await
    }

    /// Gives an inode of the target all attributes of the original, except its policy.
    pub async fn set_attributes(&self, inode: u64) -> Result<()> {
        let (cluster, cred, original) = (&self.target.cluster, self.target.user.cred(), &self.original);
        self.copy_xattrs(inode).await?;
        let ask = fs::SetAttr {
            at: Some(by_number(inode)),
            mode: Some(original.mode),
            uid: Some(original.uid),
            gid: Some(original.gid),
            size: original.is_file().then_some(original.size),
            atime_ns: Some(original.atime_ns),
            mtime_ns: Some(original.mtime_ns),
            ..Default::default()
        };
        cluster.set_attr(&cred, ask).await.map(drop)
    }

    /// Copies extended attributes and access control lists, and removes all others, such as inherited ones.
    async fn copy_xattrs(&self, inode: u64) -> Result<()> {
        let (source, source_cred) = (&self.source.cluster, self.source.user.cred());
        let (target, cred) = (&self.target.cluster, self.target.user.cred());
        let (mut wanted, present) = futures::try_join!(
            source.list_xattr(&source_cred, by_number(self.original.number)),
            target.list_xattr(&cred, by_number(inode))
        )?;
        // Whoever administers the target must not be able to log in at the source.
        wanted.retain(|name| !credentials::is_protected(name));
        for name in present {
            if !wanted.contains(&name) {
                target.remove_xattr(&cred, fs::RemoveXattr { at: Some(by_number(inode)), name }).await?;
            }
        }
        for name in wanted {
            let mut value =
                source.get_xattr(&source_cred, by_number(self.original.number), name.clone()).await?;
            if name == object_record::ATTRIBUTE {
                let original = source.stat(&source_cred, by_number(self.original.number), false).await?;
                value = object_record::for_copy(value, &original);
            }
            let ask = fs::SetXattr { at: Some(by_number(inode)), name, value, ..Default::default() };
            target.set_xattr(&cred, ask).await?;
        }
        Ok(())
    }
}
