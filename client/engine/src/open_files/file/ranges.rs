//! Changing a range of a file without moving a byte: clearing, cloning and allocating it.

use std::sync::Arc;

use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use super::File;
use super::commit::owned;
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;
use crate::open_files::client::Client;
use crate::write_back::Request;
use crate::write_back::request::guarded;

impl File {
    /// Makes a range read as zeros and frees its space, after all earlier writes. `grow`: a file that ends
    /// before the range does is extended to its end; otherwise the size stays.
    pub fn clear_range(&self, offset: u64, length: u64, grow: bool) -> BoxFuture<'_, Result<fs::Attr>> {
        Box::pin(async move {
            let request = Request::current();
            let (File { inode, cred, .. }, file) = (self.clone(), self.clone());
            owned(async move {
                inode.commit_all().await?;
                let _in_order = inode.committing.lock().await;
                file.mark_overwrite(offset).await?;
                let mut cleared = inode.client.channel.inherited_result(request).unwrap_or(0);
                while cleared < length {
                    let now = inode.client.now_ns();
                    let ask = fs::ClearRange {
                        inode: inode.number(),
                        offset: offset.saturating_add(cleared),
                        length: length - cleared,
                        size: grow.then(|| offset.saturating_add(length)),
                        mtime_ns: Some(now),
                    };
                    let step = inode.client.change_range(&cred, fs::mutation::Op::ClearRange(ask));
                    let step = guarded(Some(inode.client.guard_of_call(now)), step);
                    let (attr, done) = Request::step(request, cleared, step).await?;
                    inode.learn(&attr, Source::Change);
                    if done == 0 {
                        return Err(ErrorCode::Malformed.because("a range that is never cleared"));
                    }
                    cleared += done;
                }
                inode.state().claim.give_up(offset..offset.saturating_add(length));
                Ok(inode.attr())
            })
            .await
        })
    }

    /// Clones `length` bytes at `offset` to `to` at `to_offset`, sharing the chunks: no byte is moved, and
    /// holes stay holes. Returns the number of bytes: fewer than `length` at the end of this file, or when a
    /// later part failed. Ranges of one file that overlap are `Invalid`.
    pub fn clone_range<'a>(
        &'a self,
        offset: u64,
        to: &'a File,
        to_offset: u64,
        length: u64,
    ) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let target = to.clone();
            let (from, File { inode: to, cred, .. }) = (Arc::clone(&self.inode), to.clone());
            let request = Request::current();
            if let Some(cloned) = to.client.channel.inherited_result(request) {
                return Ok(cloned);
            }
            owned(async move {
                from.commit_all().await?;
                to.commit_all().await?;
                let _in_order = to.committing.lock().await;
                target.mark_overwrite(to_offset).await?;
                let mut cloned = 0;
                while cloned < length {
                    let now = to.client.now_ns();
                    let ask = fs::CloneRange {
                        source: from.number(),
                        source_offset: offset.saturating_add(cloned),
                        length: length - cloned,
                        target: Some(fs::clone_range::Target::Inode(to.number())),
                        offset: to_offset.saturating_add(cloned),
                        mtime_ns: Some(now),
                        whole: false,
                        refuses_rewrite: false,
                    };
                    let step = to.client.change_range(&cred, fs::mutation::Op::CloneRange(ask));
                    let step = guarded(Some(to.client.guard_of_call(now)), step);
                    match Request::step(request, cloned, step).await {
                        Ok((_, 0)) => break,
                        Ok((attr, done)) => {
                            to.state().durability.note_unconfirmed(to_offset.saturating_add(cloned), done);
                            to.learn(&attr, Source::Change);
                            to.state().claim.note_written(to_offset + cloned..to_offset + cloned + done);
                            cloned += done;
                        }
                        Err(error) if cloned == 0 => return Err(error),
                        Err(_) => break,
                    }
                }
                Ok(cloned)
            })
            .await
        })
    }

    /// As `fallocate`: marks the file as changed and, with a `size`, makes it at least so many bytes long. No space
    /// is reserved; [`File::check_room_for`] does that.
    pub fn allocate(&self, size: Option<u64>) -> BoxFuture<'_, Result<fs::Attr>> {
        Box::pin(async move {
            let request = Request::current();
            if self.inode.client.channel.inherited_result(request).is_some() {
                return Ok(self.attr());
            }
            let File { inode, cred, .. } = self.clone();
            owned(async move {
                inode.commit_all().await?;
                let _in_order = inode.committing.lock().await;
                let now = inode.client.now_ns();
                // A commit never shortens a file, so this cannot cut off a concurrent append of another client.
                let grow = fs::FileCommit {
                    target: Some(fs::file_commit::Target::Inode(inode.number())),
                    size,
                    mtime_ns: Some(now),
                    ..Default::default()
                };
                let commit = inode.client.commit_file(&cred, grow, now);
                let (attr, _) = Request::scope(request, commit).await?;
                inode.learn(&attr, Source::Change);
                if size == Some(attr.size) {
                    inode.note_resized(&attr);
                }
                Ok(inode.attr())
            })
            .await
        })
    }
}

impl Client {
    /// Creates a file that shares all of `source`, in one mutation. `TooLarge`: one mutation cannot do that.
    pub(crate) async fn clone_file(
        &self,
        cred: &fs::Cred,
        source: u64,
        create: fs::CreateFile,
        mtime_ns: Option<i64>,
    ) -> Result<fs::Attr> {
        let ask = fs::CloneRange {
            source,
            length: u64::MAX,
            target: Some(fs::clone_range::Target::Create(create)),
            mtime_ns,
            whole: true,
            ..Default::default()
        };
        self.change_range(cred, fs::mutation::Op::CloneRange(ask)).await.map(|(attr, _)| attr)
    }

    async fn change_range(&self, cred: &fs::Cred, op: fs::mutation::Op) -> Result<(fs::Attr, u64)> {
        match self.namespace.mutate(cred, op).await? {
            fs::outcome::Result::Range(fs::RangeDone { attr: Some(attr), length }) => Ok((attr, length)),
            _ => Err(ErrorCode::Malformed.because("the outcome of changing a range")),
        }
    }
}
