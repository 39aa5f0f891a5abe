//! The holes that the kernel may cache of a file below a quota.
//!
//! A store into a cached page causes no request, and its write-back must not be refused: the program could not be told. So a quota
//! limits a mapping by the holes that it gets, and the program's access to another one gives `SIGBUS`.

use cairn_engine::File;
use cairn_proto::Result;

use super::pages::ALL;
use crate::handles::FileHandle;
use crate::mount_state::MountState;

/// Number of zeros at the end of a page from which on it is checked for a hole.
const ZEROS_OF_HOLE: usize = 64;

impl MountState {
    /// Fails if stores into the holes of these pages would have no room. Any reader's pages can be mapped later.
    pub(crate) async fn admit_pages(&self, handle: &FileHandle, offset: u64, data: &[u8]) -> Result<()> {
        let (file, page_bytes) = (&handle.file, rustix::param::page_size());
        if !self.page_sessions.has(file.inode())
            || !data.contains(&0)
            || !Box::pin(file.has_holes_below_quota()).await
        {
            return Ok(());
        }
        Box::pin(file.check_overdraft(offset, data.len() as u64, self.page_sessions.is_mapped(file.inode())))
            .await?;
        if handle.can_change_pages()
            && data
                .chunks(page_bytes)
                .any(|page| page.iter().rev().take(ZEROS_OF_HOLE).all(|byte| *byte == 0))
            && self.page_sessions.is_mapped(file.inode())
        {
            Box::pin(file.admit_mapped_holes(offset, data.len() as u64, data.len() > page_bytes)).await?;
        }
        Ok(())
    }

    /// Whether the kernel may keep its pages of a file that is being opened for reading and writing.
    pub(crate) async fn may_keep_holes(file: &File) -> bool {
        !(file.has_holes_below_quota().await && file.has_refused_holes(false).await)
    }

    /// Whether an open file has holes that the kernel must not cache.
    pub(crate) async fn has_refused_holes(&self, file: &File) -> bool {
        self.page_sessions.has(file.inode())
            && file.has_refused_holes(self.page_sessions.is_mapped(file.inode())).await
    }

    /// Takes back the holes that the kernel got before the quota was overdrawn. Changed pages are stored.
    pub(crate) async fn drop_holes(&self, inode: u64) {
        if let Err(error) = self.invalidate_pages(inode, ALL).await {
            tracing::warn!(inode, %error, "cached holes not dropped; mappings can exceed the quota by their size");
        }
    }
}
