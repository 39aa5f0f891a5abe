//! Deleting names. A tree disappears in one step, whatever is in it.

use cairn_engine::filesystem::RemoveError;
use cairn_proto::ErrorCode;

use super::Hdfs;
use super::permission::{ALL, Required, require_superuser};
use crate::exception::{At, Result};
use crate::paths;

impl Hdfs<'_> {
    /// Deletes a file, or a directory with all that is in it if `recursive`. The answer is `false` if there is no such
    /// thing. While the cluster's trash is on, it keeps what is deleted.
    pub async fn delete(self, path: &str, recursive: bool) -> Result<bool> {
        let Ok(at) = paths::node(path) else { return Ok(false) };
        if at.path.is_empty() {
            return self.refuse_root(recursive).await;
        }
        let idle = &self.gateway.idle_deletes;
        if idle.are_likely() && self.look_first(path).await? == Err(ErrorCode::NotFound) {
            idle.record(true);
            // Another gateway may just have done this very call.
            return self.cluster.is_done(self.caller.call).await.at(path);
        }
        let deleted = match recursive {
            true => self.once(self.files().delete_tree(at)).await,
            false => {
                let files = self.files();
                self.cluster
                    .despite_drafts(self.cred, &at, || self.once(files.delete_entry(at.clone())))
                    .await
            }
        };
        idle.record(deleted.as_ref().is_err_and(|error| error.code == ErrorCode::NotFound));
        let Err(error) = deleted else { return Ok(true) };
        match error.code {
            ErrorCode::NotFound | ErrorCode::NameTooLong | ErrorCode::Stale => return Ok(false),
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted | ErrorCode::Busy if recursive => {
                // HDFS names the directory above first, if that refuses, too.
                self.check(path, Required::REMOVE).await?;
                self.check_entries(path).await?;
            }
            _ => {}
        }
        Err(self.refusal(path, Required::REMOVE, error).await)
    }

    async fn refuse_root(self, recursive: bool) -> Result<bool> {
        require_superuser(self.caller)?;
        let mut entries = self.files().read_dir("/").await.at("/")?;
        while !recursive && let Some(entry) = entries.next_entry().await.at("/")? {
            if !paths::is_hidden(entry.file_name().as_encoded_bytes()) {
                return Err(ErrorCode::NotEmpty.into()).at("/");
            }
        }
        Ok(false)
    }

    /// Returns the exception that names the first entry of a tree which the caller may not remove.
    pub(super) async fn check_entries(self, path: &str) -> Result<()> {
        let Err(RemoveError { path, error, .. }) = self.files().check_removal(paths::node(path)?).await
        else {
            return Ok(());
        };
        let required =
            if error.code == ErrorCode::NotPermitted { Required::REMOVE } else { Required::target(ALL) };
        Err(self.refusal(&path.to_string_lossy(), required, error).await)
    }
}
