//! Permission, owner, times and replication.

use cairn_engine::Metadata;
use cairn_gateway::rules;
use cairn_proto::fs::{Cred, FileKind, NodeRef, SetAttr};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_proto::{Error, ErrorCode};

use super::Hdfs;
use super::permission::{ALL, Required, WRITE};
use super::status::PERMISSION_BITS;
use crate::exception::{At, Exception, Result, missing_as};
use crate::paths;

/// Value of a time that stays as it is: −1.
const UNCHANGED: u64 = u64::MAX;

impl Hdfs<'_> {
    /// Sets the permission bits. Clients never mean to clear those of a directory that HDFS does not know.
    pub async fn set_permission(self, path: &str, permission: u32) -> Result<()> {
        let attr = self.existing(path).await?;
        let kept = if attr.kind() == FileKind::Directory { attr.mode & !PERMISSION_BITS } else { 0 };
        let (file, mode) = (Metadata::from(&attr), permission & PERMISSION_BITS | kept);
        self.explain(path, Required::OWN, self.files().set_permissions(&file, mode).await).await
    }

    /// Sets owner and group; an empty name stays as it is. Only a superuser gives files away.
    pub async fn set_owner(self, path: &str, owner: &str, group: &str) -> Result<()> {
        // Nobody else can use a new name.
        let number = async |name: &str, is_group| match name {
            "" => Ok(None),
            name => self.gateway.users.number(name, is_group, self.cred.uid == 0).await.map(Some).at(path),
        };
        let (uid, gid) = (number(owner, false).await?, number(group, true).await?);
        let change = SetAttr { at: Some(paths::node(path)?), follow: true, uid, gid, ..SetAttr::default() };
        let Err(error) = self.cluster.set_attr(self.cred, change).await else { return Ok(()) };
        let allowed = self.allowed(path, Required::OWN, &error).await;
        allowed.map_err(missing_as(format!("Directory/File does not exist {path}")))?;
        let user = &self.caller.user;
        Err(Exception::access_control(match gid.is_some() && uid.is_none_or(|uid| uid == self.cred.uid) {
            true => format!("User {user} does not belong to {group}"),
            false => format!("User {user} is not a super user (non-super user cannot change owner)."),
        }))
    }

    /// Sets the times of the last change and the last access, in milliseconds.
    pub async fn set_times(self, path: &str, mtime: u64, atime: u64) -> Result<()> {
        let [mtime_ns, atime_ns] =
            [mtime, atime].map(|time| (time != UNCHANGED).then(|| (time as i64).saturating_mul(1_000_000)));
        let change = |at| SetAttr { at: Some(at), follow: true, mtime_ns, atime_ns, ..SetAttr::default() };
        let Err(error) = self.cluster.set_attr(self.cred, change(paths::node(path)?)).await else {
            return Ok(());
        };
        let missing = missing_as(format!("File/Directory {path} does not exist."));
        let at = self.writable(path, error).await.map_err(missing)?;
        self.cluster.set_attr(&Cred::root(), change(at)).await.map(drop).at(path)
    }

    /// Returns the inode at `path` if the caller may write it: HDFS asks for no more where POSIX asks for the owner.
    async fn writable(self, path: &str, error: Error) -> Result<NodeRef> {
        let resolved = self.allowed(path, Required::target(WRITE), &error).await?;
        resolved.target().map(|attr| paths::by_inode(attr.inode)).ok_or(error).at(path)
    }

    /// Sets the wanted number of replicas. The answer is `false` if the path does not lead to a file.
    /// It is `true` for an erasure-coded file, which clients cannot tell from others.
    pub async fn set_replication(self, path: &str, replication: u32) -> Result<bool> {
        check_replication(path, replication)?;
        let Ok(at) = paths::node(path) else { return Ok(false) };
        let file = match self.cluster.access(self.cred, at, true, 0).await {
            Err(error) if error.code == ErrorCode::NotFound => return Ok(false),
            found => self.explain(path, Required::target(WRITE), found).await?,
        };
        // HDFS asks for the permission to write where POSIX asks for the owner.
        let file =
            if [0, file.uid].contains(&self.cred.uid) { file } else { self.access(path, WRITE).await? };
        if file.kind() != FileKind::File {
            return Ok(false);
        }
        let cred = if file.uid == self.cred.uid { self.cred } else { &Cred::root() };
        let result = rules::replication::set(self.cluster, cred, &file, replication).await;
        match result {
            Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale) => Ok(false),
            result => self.explain(path, Required::target(WRITE), result).await.map(|_| true),
        }
    }

    /// Returns an error unless the caller has the permissions that it asks about.
    pub async fn check_access(self, path: &str, mode: u32) -> Result<()> {
        self.access(path, mode & ALL).await.map(drop).map_err(missing_as("Path not found"))
    }
}

/// Returns an error for a number of replicas that the cluster does not make.
fn check_replication(path: &str, replication: u32) -> Result<()> {
    let limit = match replication {
        0 => "is less than the required minimum of 1".to_owned(),
        1..=MAX_REPLICATION => return Ok(()),
        _ => format!("exceeds maximum of {MAX_REPLICATION}"),
    };
    Err(Exception::io(format!("Requested replication factor of {replication} {limit} for {path}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_replications_are_refused_with_the_limit() {
        assert!(check_replication("/a", 1).is_ok() && check_replication("/a", MAX_REPLICATION).is_ok());
        let message = |replication| check_replication("/a", replication).unwrap_err().message;
        assert!(message(0).contains("minimum of 1 for /a"));
        assert!(message(17).contains("exceeds maximum of 16 for /a"));
    }
}
