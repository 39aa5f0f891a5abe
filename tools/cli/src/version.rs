//! Reads one version of a file in a cluster while others write, replace or remove it.
//!
//! Committed bytes never change, and every layout comes with the file's attributes. So the bytes that were read belong to
//! one version as long as the attributes that the client has seen show no overwrite. That check needs no request.

use std::ops::Range;
use std::sync::Arc;

use cairn_engine::version::{Mixed, is_intact};
use cairn_engine::{ErrorCode, File, Handle, fs};
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::path::by_inode;
use futures::{StreamExt, TryStreamExt, stream};

use crate::client::{Client, Pieces};
use crate::path_error::{At, Change, PathError};
use crate::paths::ClusterPath;

/// Number of bytes that are fetched at once, so that their file need not be held open, which takes a session.
const AT_ONCE_BYTES: u64 = 8 << 20;

/// A file as it was when it was opened.
pub struct Version {
    client: Client,
    path: ClusterPath,
    file: File,
    _handle: Option<Handle>,
    /// Its attributes.
    pub attr: fs::Attr,
}

impl Version {
    /// Opens the present version of the inode `known`, to read about `length` bytes. The caller checks the permission.
    pub async fn open(
        client: &Client,
        path: &ClusterPath,
        known: &fs::Attr,
        length: u64,
    ) -> Result<Arc<Version>, PathError> {
        let (cluster, cred, at) = (client.cluster(), client.cred(), by_inode(known.inode));
        let mut handle = None;
        if length > AT_ONCE_BYTES {
            handle = match cluster.open_handle(known.inode).await {
                // A cluster that refuses sessions can still be read.
                Err(error) if error.code.is_final() => None,
                opened => Some(opened.at(path)?),
            };
        }
        let file = match &handle {
            Some(handle) => File::clone(handle),
            None if known.size > AT_ONCE_BYTES => {
                cluster.open(cred, cluster.stat(cred, at, false).await.at(path)?)
            }
            None => {
                let layout = match cluster.listed_snapshot_layout(known.inode) {
                    Some(layout) => layout,
                    None => cluster.layout(cred, at, false, 0, AT_ONCE_BYTES).await.at(path)?,
                };
                let attr = layout.attr.ok_or_else(|| path.fails(ErrorCode::Malformed))?;
                let file = cluster.open(cred, attr);
                if attr.size <= AT_ONCE_BYTES {
                    file.learn_layout(layout);
                }
                file
            }
        };
        Ok(Arc::new(Version {
            client: client.clone(),
            path: path.clone(),
            attr: file.attr(),
            file,
            _handle: handle,
        }))
    }

    /// Streams a range, as far as this version reaches. Fails before it would return bytes of another one.
    pub fn read(self: &Arc<Self>, range: Range<u64>) -> Pieces {
        let length = range.end.min(self.attr.size).saturating_sub(range.start);
        let pieces = self.client.cluster().read_stream(&self.attr, range.start, length).boxed();
        stream::try_unfold((self.clone(), pieces), |(version, mut pieces)| async move {
            let piece = pieces.try_next().await;
            version.check(version.file.attr()).await?;
            Ok(piece.at(&version.path)?.map(|piece| (piece, (version, pieces))))
        })
        .boxed()
    }

    /// As [`Version::read`], but ends with an error if it is [`Version::mixed`]. A user can still look at the bytes.
    pub fn read_whole(self: Arc<Self>, range: Range<u64>) -> Pieces {
        let pieces = self.read(range);
        let end = stream::once(async move { self.require_whole().await });
        pieces.chain(end.try_filter_map(|()| std::future::ready(Ok(None)))).boxed()
    }

    /// Returns the extents of this version, and maybe some that were appended.
    pub async fn extents(&self) -> Result<Vec<fs::Extent>, PathError> {
        let layout = self.client.layout(by_inode(self.attr.inode)).await.at(&self.path)?;
        self.check(layout.attr.unwrap_or_default()).await.map(|()| layout.extents)
    }

    /// Returns why the content may mix old and new bytes.
    pub async fn mixed(&self) -> Result<Option<Mixed>, PathError> {
        self.client.cluster().check_version(self.client.cred(), &self.attr).await.at(&self.path)
    }

    async fn require_whole(&self) -> Result<(), PathError> {
        let error = |mixed| PathError::Changed(self.path.as_os_str().into(), Change::Mixed(mixed));
        self.mixed().await?.map(error).map_or(Ok(()), Err)
    }

    /// Asks the leader whether the file was appended to. Fails if it was overwritten.
    pub async fn has_grown(&self) -> Result<bool, PathError> {
        let now = self.stat().await?;
        self.check(now).await.map(|()| now.size > self.attr.size)
    }

    async fn stat(&self) -> Result<fs::Attr, PathError> {
        self.client.cluster().stat(self.client.cred(), by_inode(self.attr.inode), false).await.at(&self.path)
    }

    /// Fails unless the file still has all bytes of this version when its attributes are `now`.
    async fn check(&self, now: fs::Attr) -> Result<(), PathError> {
        // No session has checked the level, and one that is not served may not count overwrites.
        let is_intact = now.version == self.attr.version
            || is_intact(&self.attr, &now)
                && self.client.cluster().has_feature_level(MIN_FEATURE_LEVEL).await;
        if is_intact {
            Ok(())
        } else {
            Err(PathError::Changed(self.path.as_os_str().into(), Change::Modified))
        }
    }
}
