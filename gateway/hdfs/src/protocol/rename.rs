//! The two ways to rename: the old one answers with `false` where the new one throws.

use cairn_proto::fs::{Cred, Rename, RenameMode};
use cairn_proto::{Error, ErrorCode};

use super::Hdfs;
use super::permission::{Required, WRITE};
use crate::exception::{At, Exception, Result};
use crate::paths;

impl Hdfs<'_> {
    /// Moves a name to `dst`, or into it if it is a directory. Replaces nothing: then, and if there is nothing to rename or
    /// nowhere to put it, the answer is `false`. For a name that is there already, it is `true`.
    pub async fn rename(self, src: &str, dst: &str) -> Result<bool> {
        let into = paths::join(dst, paths::name(src));
        // Most targets do not exist, so that the first attempt succeeds.
        let mut target = if paths::name(dst).is_empty() { &into } else { dst };
        let mut result = self.attempt(src, target, RenameMode::NoReplace).await;
        // The permissions for the directory above a target mean nothing for a move into it.
        let may_exist = matches!(result, Ok(Err(Error { code: ErrorCode::Exists, .. })) | Err(_));
        if may_exist && target == dst && self.is_directory(dst).await? {
            target = &into;
            result = self.attempt(src, target, RenameMode::NoReplace).await;
        }
        let Err(error) = result? else { return Ok(true) };
        match error.code {
            ErrorCode::Exists => Ok(paths::node(src)? == paths::node(target)?),
            ErrorCode::NotFound | ErrorCode::Invalid => Ok(false),
            _ => Err(Exception::at(src, error)),
        }
    }

    /// Moves a name to exactly `dst`. Replaces a file, or an empty directory, if `overwrite`. `to_trash`: `dst` lies in
    /// Hadoop's own trash.
    pub async fn rename2(self, src: &str, dst: &str, overwrite: bool, to_trash: bool) -> Result<()> {
        for (path, role) in [(src, "source"), (dst, "destination")] {
            if paths::name(path).is_empty() {
                return Err(Exception::io(format!("rename {role} cannot be the root")));
            }
        }
        // What lies in the trash is deleted by somebody who may.
        if to_trash && self.cred.uid != 0 && self.is_directory(src).await? {
            self.check_entries(src).await?;
        }
        let mode = if overwrite { RenameMode::Replace } else { RenameMode::NoReplace };
        let is_same = paths::node(src)? == paths::node(dst)?;
        let result = self.attempt(src, dst, mode).await?;
        if is_same && result.as_ref().err().is_none_or(|error| error.code == ErrorCode::Exists) {
            let text = format!("The source {src} and destination {dst} are the same");
            return Err(Exception::already_exists(text));
        }
        let Err(error) = result else { return Ok(()) };
        Err(match error.code {
            ErrorCode::NotFound => Exception::file_not_found(match self.find(src).await? {
                None => format!("rename source {src} is not found."),
                Some(_) => format!("rename destination parent {dst} not found."),
            }),
            ErrorCode::Exists => {
                Exception::already_exists(format!("rename destination {dst} already exists"))
            }
            ErrorCode::NotEmpty => Exception::io(format!("rename destination directory is not empty: {dst}")),
            ErrorCode::IsDirectory | ErrorCode::NotDirectory => {
                Exception::io(format!("Source {src} and destination {dst} must both be directories"))
            }
            ErrorCode::Invalid => {
                Exception::io(format!("Rename destination {dst} is a directory or file under source {src}"))
            }
            _ => Exception::at(src, error),
        })
    }

    /// Renames, as root if only HDFS's rules allow it. The inner error is one that HDFS's two methods treat differently.
    async fn attempt(self, src: &str, dst: &str, mode: RenameMode) -> Result<Result<(), Error>> {
        // A name that HDFS does not allow belongs to nothing.
        let Ok(from) = paths::node(src) else { return Ok(Err(ErrorCode::NotFound.into())) };
        let rename = |from, to| Rename { from: Some(from), to: Some(to), mode: mode.into() };
        let to = paths::new_node(dst)?;
        let change = || self.once(self.cluster.rename(self.cred, rename(from.clone(), to.clone())));
        let renamed = self.cluster.despite_drafts(self.cred, &to, change).await;
        let Err(error) = renamed else { return Ok(Ok(())) };
        match error.code {
            // HDFS asks for no permission on a directory that gets another parent.
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
                let from = self.check(src, Required::REMOVE).await?;
                let to = self.check(dst, Required { ancestor: WRITE, ..Required::REMOVE }).await?;
                let (from, to) = from.entry().zip(to.entry()).ok_or(error).at(src)?;
                Ok(self.once(self.cluster.rename(&Cred::root(), rename(from, to))).await)
            }
            // Either something lies below a file, or a directory would replace one.
            ErrorCode::NotDirectory => {
                self.check(src, Required::REMOVE).await?;
                self.check(dst, Required::CREATE).await?;
                Ok(Err(error))
            }
            ErrorCode::QuotaExceeded => Err(self.refusal(dst, Required::CREATE, error).await),
            _ => Ok(Err(error)),
        }
    }
}
