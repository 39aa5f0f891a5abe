//! Files that stay open while other clients remove or replace them.

use bytes::Bytes;
use cairn_engine::{ErrorCode, File, Result, fs};

use super::{Client, OpResult, at, root};

/// Number of names of such files.
const NAMES: u64 = 2;

/// A file that this client has open.
pub(super) struct OpenFile {
    file: File,
    content: Bytes,
    /// Number of sessions lost when it was opened: a file that is open does not outlive the session.
    sessions_lost: u64,
}

impl Client {
    /// Creates, opens, reads, closes or removes a file that all clients use.
    pub(super) async fn use_open_file(&mut self) {
        let name = format!("shared/o{}", self.random.below(NAMES));
        match (self.open_file.take(), self.random.below(4)) {
            (Some(open), 0) => {
                self.check_open(&open).await;
                let closed = self.cluster.close_files(&[open.file.inode()]).await;
                let _ = self.record_result("close a shared file", closed);
            }
            (Some(open), _) => {
                self.check_open(&open).await;
                self.open_file = Some(open);
            }
            (None, 0) => self.remove_shared(&name).await,
            (None, _) => {
                let opened = self.open_shared(&name).await;
                match self.record_result("open a shared file", opened) {
                    OpResult::Succeeded(open) => self.open_file = open,
                    OpResult::Failed(_) => self.create_shared(&name).await,
                    OpResult::Unknown => {}
                }
            }
        }
    }

    async fn remove_shared(&mut self, name: &str) {
        let removed = self.cluster.unlink(&root(), at(name)).await;
        let _ = self.record_result("remove a shared file", removed);
    }

    async fn create_shared(&mut self, name: &str) {
        let content = Bytes::from(self.unique_bytes(3_000));
        let request =
            fs::CreateFile { at: Some(at(name)), mode: 0o644, exclusive: true, ..Default::default() };
        let created = self.cluster.put_small(&root(), request, content, None, false).await;
        let _ = self.record_result("create a shared file", created);
    }

    /// Opens and reads a file. Returns `None` if it cannot be opened without a log entry, or was lost
    /// with the session.
    async fn open_shared(&mut self, name: &str) -> Result<Option<OpenFile>> {
        let sessions_lost = self.cluster.sessions_lost();
        let attr = self.cluster.stat(&root(), at(name), false).await?;
        let Some(layout) = self.cluster.open_file(attr.inode).await? else { return Ok(None) };
        let attr = layout.attr.unwrap_or(attr);
        let file = self.cluster.open(&root(), attr);
        file.learn_layout(layout);
        let content = match file.read_at(0, attr.size as usize).await {
            Ok(content) => content,
            Err(error) => {
                self.cluster.close_files(&[attr.inode]).await?;
                return Err(error);
            }
        };
        Ok(Some(OpenFile { file, content, sessions_lost }))
    }

    /// Checks that an open file still exists with its content, even if its name was removed or replaced.
    /// Sometimes this client removes the name first.
    async fn check_open(&mut self, open: &OpenFile) {
        if self.random.chance(30) {
            let name = format!("shared/o{}", self.random.below(NAMES));
            self.remove_shared(&name).await;
        }
        let inode = open.file.inode();
        let found = self.cluster.stat(&root(), fs::NodeRef { inode, path: Bytes::new() }, false).await;
        let exists = match self.record_result("stat an open file", found) {
            OpResult::Succeeded(_) => true,
            OpResult::Failed(_) => false,
            OpResult::Unknown => return,
        };
        let read = open.file.read_at(0, open.content.len()).await;
        if exists
            && let Ok(content) = &read
            && *content != open.content
        {
            self.violation(format!("open inode {inode} has changed"));
        }
        let deleted = !exists || read.is_err_and(|error| error.code == ErrorCode::Stale);
        // The session may have expired without this client's knowledge; a mutation finds out.
        if deleted && self.barrier().await && self.cluster.sessions_lost() == open.sessions_lost {
            self.violation(format!("inode {inode} was deleted while it was open"));
        }
    }
}
