//! Clones a tree of a snapshot. Every call names an inode and at most one entry, so paths of any length work. Memory grows only
//! with the depth of the tree and with the files that have several names.

use std::collections::HashMap;

use cairn_engine::filesystem::Location;
use cairn_engine::{ErrorCode, FileSystem, FileType, Metadata, Protection, Result, fs};
use futures::future::try_join_all;

/// Number of entries of a directory that are cloned at the same time.
const BATCH: usize = 128;

/// Makes `to` a clone of the directory `from`, with all attributes. A policy replaces those of the source.
pub async fn clone_tree(
    files: &FileSystem,
    from: Location,
    to: Location,
    policy: Option<Protection>,
) -> Result<()> {
    let default_replication = files.cluster().fs_stats().await?.default_replication;
    let cloner = Cloner { files, policy, default_replication };
    let top = files.symlink_metadata(from).await?;
    let mut way = vec![(top, cloner.create(&top, to).await?, files.read_dir(&top).await?)];
    let (mut linked, mut batch) = (HashMap::<u64, Metadata>::new(), Vec::new());
    while let Some((directory, copy, entries)) = way.last_mut() {
        let entry = entries.next_entry().await?;
        if entry.is_none() || batch.len() == BATCH {
            try_join_all(std::mem::take(&mut batch)).await?;
        }
        let Some(entry) = entry else {
            // Last, because new entries would change its times and inherit its access control list.
            cloner.copy_attributes(directory, copy).await?;
            way.pop();
            continue;
        };
        let (original, at) = (*entry.metadata(), Location::from(&*copy).join(entry.file_name()));
        if original.is_dir() {
            way.push((original, cloner.create(&original, at).await?, files.read_dir(&original).await?));
        } else if let Some(first) = linked.get(&original.inode) {
            files.hard_link(first, at).await?;
        } else if original.nlink > 1 {
            linked.insert(original.inode, cloner.clone_leaf(original, at).await?);
        } else {
            batch.push(cloner.clone_leaf(original, at));
        }
    }
    Ok(())
}

struct Cloner<'a> {
    files: &'a FileSystem,
    policy: Option<Protection>,
    default_replication: u32,
}

impl Cloner<'_> {
    async fn clone_leaf(&self, original: Metadata, at: Location) -> Result<Metadata> {
        let copy = self.create(&original, at).await?;
        self.copy_attributes(&original, &copy).await.map(|()| copy)
    }

    /// Creates an inode with the content and the policy of the original.
    async fn create(&self, original: &Metadata, at: Location) -> Result<Metadata> {
        let (cluster, cred, at) = (self.files.cluster(), self.files.cred(), Some(at.node()?));
        let Metadata { mode, uid, gid, rdev, block_size, .. } = *original;
        let mut policy = self.policy.unwrap_or(original.policy());
        let special = |at, kind: fs::FileKind| {
            cluster.mknod(cred, fs::Mknod { at, kind: kind.into(), mode, uid, gid, rdev, umask: 0 })
        };
        let made = match original.file_type {
            FileType::File => {
                policy = policy.for_files(self.default_replication);
                let (replication, coding) = policy.numbers();
                let ask = fs::CreateFile {
                    at,
                    mode,
                    uid,
                    gid,
                    replication,
                    coding,
                    block_size,
                    exclusive: true,
                    ..Default::default()
                };
                self.clone_file(original, ask).await
            }
            FileType::Directory => {
                cluster.mkdir(cred, fs::Mkdir { at, mode, uid, gid, ..Default::default() }).await
            }
            FileType::Symlink => {
                let target = cluster.read_link(cred, node(original)).await?;
                cluster.symlink(cred, fs::Symlink { at, target, uid, gid }).await
            }
            FileType::Fifo => special(at, fs::FileKind::Fifo).await,
            FileType::Socket => special(at, fs::FileKind::Socket).await,
            FileType::CharDevice => special(at, fs::FileKind::CharDevice).await,
            FileType::BlockDevice => special(at, fs::FileKind::BlockDevice).await,
        };
        let copy = Metadata::from(&made?);
        if (copy.is_dir() || copy.is_file()) && copy.policy() != policy {
            self.files.set_policy(&copy, policy).await?;
        }
        if copy.is_dir() {
            // The top may have inherited a list, which it would pass on to the whole tree.
            for name in cluster.list_xattr(cred, node(&copy)).await? {
                cluster.remove_xattr(cred, fs::RemoveXattr { at: Some(node(&copy)), name }).await?;
            }
        }
        Ok(copy)
    }

    async fn clone_file(&self, original: &Metadata, ask: fs::CreateFile) -> Result<fs::Attr> {
        let (cluster, cred) = (self.files.cluster(), self.files.cred());
        match cluster.clone_file(cred, original.number, ask.clone(), None).await {
            // It has more extents than one mutation can share.
            Err(error) if error.code == ErrorCode::TooLarge => {}
            whole => return whole,
        }
        let made = cluster.create(cred, ask).await?.attr;
        let made = made.ok_or_else(|| ErrorCode::Malformed.because("a new file without attributes"))?;
        let from = cluster.open(cred, cluster.stat(cred, node(original), false).await?);
        let (to, mut offset) = (cluster.open(cred, made), 0);
        while offset < original.size {
            match from.clone_range(offset, &to, offset, original.size - offset).await? {
                0 => return Err(ErrorCode::Io.because(format!("inode {} ends early", original.inode))),
                cloned => offset += cloned,
            }
        }
        Ok(made)
    }

    async fn copy_attributes(&self, original: &Metadata, copy: &Metadata) -> Result<()> {
        let (cluster, cred) = (self.files.cluster(), self.files.cred());
        let change = fs::SetAttr {
            at: Some(node(copy)),
            mode: Some(original.mode),
            uid: Some(original.uid),
            gid: Some(original.gid),
            atime_ns: Some(original.atime_ns),
            mtime_ns: Some(original.mtime_ns),
            ..Default::default()
        };
        cluster.set_attr(cred, change).await?;
        for name in cluster.list_xattr(cred, node(original)).await? {
            let value = cluster.get_xattr(cred, node(original), name.clone()).await?;
            cluster
                .set_xattr(cred, fs::SetXattr { at: Some(node(copy)), name, value, ..Default::default() })
                .await?;
        }
        Ok(())
    }
}

fn node(inode: &Metadata) -> fs::NodeRef {
    fs::NodeRef { inode: inode.number, ..Default::default() }
}
