//! Opening a file so that it outlives its names.

use std::ops::Deref;

use cairn_proto::path::is_plain_name;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result, fs};
use futures::future::BoxFuture;

use crate::open_files::registrations::Hold;
use crate::types::messages::by_number;
use crate::write_back::Request;
use crate::{Cluster, File};

/// An open file. The cluster keeps it, whatever happens to its names, until a moment after this is dropped. Dropping flushes
/// nothing.
pub struct Handle {
    file: File,
    hold: Hold,
}

impl Deref for Handle {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Cluster {
    /// Opens a file with the rights of root. The handle sees all data that any client has closed or synced before. `Stale`:
    /// the file is deleted.
    pub async fn open_handle(&self, inode: u64) -> Result<Handle> {
        self.open_handle_with(inode, None).await
    }

    /// As [`Cluster::open_handle`]. Attributes that the caller has just read save a query if the file is still registered.
    pub fn open_handle_with(&self, inode: u64, known: Option<fs::Attr>) -> BoxFuture<'_, Result<Handle>> {
        Box::pin(async move {
            let hold = self.client().registrations.hold(inode);
            // A snapshot keeps its files by itself.
            let layout = if is_inside(inode) { None } else { hold.register(&self.client).await? };
            let attr = match layout.as_ref().and_then(|layout| layout.attr).or(known) {
                Some(attr) => attr,
                None => self.stat(&fs::Cred::root(), by_number(inode), false).await?,
            };
            let handle = self.handle(hold, attr);
            let layout = layout.filter(|layout| layout.end).or_else(|| self.client().listed_layout(&attr));
            handle.learn_layout(layout.unwrap_or_default());
            Ok(handle)
        })
    }

    /// Returns the user for whom the cluster takes all calls of this client, if its certificate is that of one user.
    pub fn sole_uid(&self) -> Option<u32> {
        self.client.channel.sole_user().map(|user| user.uid)
    }

    /// Prepares a handle for writes. With the certificate of one user, only a recorded open keeps another user's file in reach
    /// if it is moved to a private directory before they are committed.
    pub fn keep_writable<'a>(&'a self, handle: &'a Handle) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let is_foreign = self.sole_uid().is_some_and(|uid| uid != handle.attr().uid);
            if is_foreign { Box::pin(handle.hold.record(&self.client)).await } else { Ok(()) }
        })
    }

    /// Creates a file as [`Cluster::create`] does, and opens it in the same step, as [`Cluster::open_handle`] does. Also
    /// returns whether it existed.
    pub fn create_handle<'a>(
        &'a self,
        cred: &'a fs::Cred,
        ask: fs::CreateFile,
    ) -> BoxFuture<'a, Result<(Handle, bool)>> {
        Box::pin(async move {
            if let Some(inode) = self.client.channel.inherited_result(Request::current()) {
                return Ok((self.open_handle(inode).await?, false));
            }
            let sessions_lost = self.sessions_lost();
            let directory = ask.at.as_ref().filter(|at| is_plain_name(&at.path)).map(|at| at.inode);
            let created = self.create(cred, fs::CreateFile { open: true, ..ask }).await?;
            let attr = created
                .attr
                .ok_or_else(|| ErrorCode::Malformed.because("a created file without attributes"))?;
            let hold = self.client().registrations.hold(attr.inode);
            hold.adopt(sessions_lost).await;
            let handle = self.handle(hold, attr);
            if let Some(directory) = directory.filter(|_| !created.existed) {
                handle.file.note_created_in(directory);
            }
            Ok((handle, created.existed))
        })
    }

    fn handle(&self, hold: Hold, attr: fs::Attr) -> Handle {
        let file = self.open(&fs::Cred::root(), attr);
        hold.publish(&file);
        Handle { file, hold }
    }

    /// Returns a file, if it has a [`Handle`].
    pub fn opened(&self, inode: u64) -> Option<File> {
        self.client().registrations.find(inode)
    }

    /// Returns whether the cluster may keep files for handles, also for those that were just dropped.
    pub fn keeps_files(&self) -> bool {
        !self.client().registrations.is_empty()
    }

    /// Tells the cluster now of removals and of the handles that were dropped, so that removed files free their space. Returns
    /// whether there was anything to tell.
    pub fn release_files(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.client.release_files())
    }
}
