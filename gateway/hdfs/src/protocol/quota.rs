//! Quotas and usage of directories.
//!
//! HDFS counts a directory among its own names, and each replica of a byte. CairnFS counts neither: a quota of names is one
//! less here, and a quota of space is divided by the cluster's replication.

use cairn_proto::fs::{Cred, SetQuota, TreeUsage};
use cairn_proto::{Error, ErrorCode};

use super::Hdfs;
use super::permission::{Required, require_superuser};
use crate::exception::{At, Exception, Result, missing_as};
use crate::gateway::Gateway;
use crate::paths;
use crate::proto::QuotaUsage;

/// HDFS's value for "no quota": −1. In a request, it removes the quota.
const NONE: u64 = u64::MAX;
/// HDFS's value for "leave the quota as it is".
pub const UNCHANGED: u64 = i64::MAX as u64;

impl Hdfs<'_> {
    /// Returns the quotas of a directory and how much of them is used, without looking at its files: the space is that of
    /// the cluster's replication.
    pub async fn quota_usage(self, path: &str) -> Result<QuotaUsage> {
        let missing = missing_as(format!("File/Directory does not exist: {path}"));
        match self.cluster.usage(self.cred, paths::node(path)?).await {
            Err(error) if matches!(error.code, ErrorCode::NotDirectory | ErrorCode::NotSupported) => {
                let attr = self.access(path, 0).await.map_err(missing)?;
                let space_consumed = attr.size.saturating_mul(attr.replication.into());
                Ok(QuotaUsage { file_and_directory_count: 1, quota: NONE, space_consumed, space_quota: NONE })
            }
            usage => {
                let tree = self.explain(path, Required::SEARCH, usage).await.map_err(missing)?.tree;
                Ok(quota_usage(&tree.unwrap_or_default(), self.gateway.blocks.default_replication.into()))
            }
        }
    }

    /// Sets, removes or keeps the quotas of a directory. `by_type`: the space is that of one kind of storage.
    pub async fn set_quota(self, path: &str, names: u64, space: u64, by_type: bool) -> Result<()> {
        require_superuser(self.caller)?;
        if by_type {
            let text = "CairnFS has no quotas of storage types: set the quota of space (-setSpaceQuota without -storageType)";
            return Err(Exception::unsupported(text));
        }
        let change = change(names, space, self.gateway.blocks.default_replication.into())?;
        match self.cluster.set_quota(self.cred, SetQuota { at: Some(paths::node(path)?), ..change }).await {
            Err(error) if error.code == ErrorCode::NotDirectory => Err(Exception::no_directory(path)),
            set => set.map(drop).at(path).map_err(missing_as(format!("Directory does not exist: {path}"))),
        }
    }
}

fn quota_usage(tree: &TreeUsage, replication: u64) -> QuotaUsage {
    let (quota, space_quota) = limits(tree, replication);
    QuotaUsage {
        file_and_directory_count: tree.names + 1,
        quota,
        space_consumed: tree.bytes.saturating_mul(replication),
        space_quota,
    }
}

/// Returns the quotas of names and of space as HDFS has them.
pub fn limits(tree: &TreeUsage, replication: u64) -> (u64, u64) {
    let most = |value: u64| value.min(UNCHANGED - 1);
    let names = tree.max_names.map_or(NONE, |names| most(names.saturating_add(1)));
    (names, tree.max_bytes.map_or(NONE, |bytes| most(bytes.saturating_mul(replication))))
}

fn change(names: u64, space: u64, replication: u64) -> Result<SetQuota> {
    let value = |quota: u64| match quota {
        UNCHANGED | NONE => Ok(None),
        quota if quota < UNCHANGED => Ok(Some(quota)),
        quota => Err(Exception::illegal_argument(format!("Illegal value for a quota: {}", quota as i64))),
    };
    Ok(SetQuota {
        uid: None,
        at: None,
        max_names: value(names)?.map(|names| names.saturating_sub(1)),
        max_bytes: value(space)?.map(|bytes| bytes / replication.max(1)),
        clear_names: names == NONE,
        clear_bytes: space == NONE,
    })
}

/// Returns the exception for a new name, or new bytes, at `path` that exceed a quota.
pub async fn exceeded(gateway: &Gateway, path: &str, error: Error) -> Exception {
    if error.is_owner_quota() {
        return Exception::at(path, error);
    }

    // What is new may lie below directories that do not exist yet: the usage is that of the first one that does.
    let mut directory = path;
    let limits = loop {
        let Ok(at) = paths::node(directory) else { break Vec::new() };
        match gateway.cluster.usage(&Cred::root(), at).await {
            Err(failed) if directory != "/" && paths::is_missing(failed.code) => {
                directory = paths::parent(directory);
            }
            usage => break usage.unwrap_or_default().limits,
        }
    };
    let replication = gateway.blocks.default_replication.into();
    exceeded_limit(&limits, replication).unwrap_or_else(|| Exception::at(path, error))
}

/// Finds the quota that leaves no room. Several names, or bytes, may be new: if none is used up, the nearest is meant.
fn exceeded_limit(limits: &[TreeUsage], replication: u64) -> Option<Exception> {
    let is_full = |tree: &&TreeUsage| {
        tree.max_names.is_some_and(|most| tree.names >= most)
            || tree.max_bytes.is_some_and(|most| tree.bytes >= most)
    };
    let tree = limits.iter().find(is_full).or(limits.first())?;
    let path = String::from_utf8_lossy(&tree.path);
    let (names, space) = self::limits(tree, replication);
    if tree.max_names.is_some_and(|most| tree.names >= most) || tree.max_bytes.is_none() {
        return Some(Exception::namespace_quota(format!(
            "The NameSpace quota (directories and files) of directory {path} is exceeded: quota={names} file count={}",
            tree.names + 2
        )));
    }
    let consumed = tree.bytes.saturating_mul(replication);
    Some(Exception::space_quota(format!(
        "The DiskSpace quota of {path} is exceeded: quota = {space} B = {} but diskspace consumed = {consumed} B = {}",
        size_text(space),
        size_text(consumed)
    )))
}

/// Formats a size as HDFS does in this message.
fn size_text(bytes: u64) -> String {
    let prefixes = ["", "K", "M", "G", "T", "P", "E"];
    let power = (bytes.max(1).ilog2() / 10) as usize;
    let unit = 1u64 << (10 * power);
    if bytes.is_multiple_of(unit) {
        return format!("{} {}B", bytes / unit, prefixes[power]);
    }
    format!("{:.2} {}B", bytes as f64 / unit as f64, prefixes[power])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_converted_there_and_back() {
        let set = change(3, 3000, 3).unwrap();
        assert_eq!(
            (set.max_names, set.max_bytes, set.clear_names, set.clear_bytes),
            (Some(2), Some(1000), false, false)
        );
        let tree = TreeUsage { max_names: Some(2), max_bytes: Some(1000), bytes: 10, ..TreeUsage::default() };
        let usage = quota_usage(&tree, 3);
        assert_eq!((usage.quota, usage.space_quota, usage.space_consumed), (3, 3000, 30));
        assert_eq!(limits(&TreeUsage::default(), 3), (NONE, NONE));
        let kept = change(UNCHANGED, NONE, 3).unwrap();
        assert_eq!(
            (kept.max_names, kept.clear_names, kept.max_bytes, kept.clear_bytes),
            (None, false, None, true)
        );
        assert!(change(-5i64 as u64, UNCHANGED, 3).is_err());
    }

    #[test]
    fn the_exception_names_the_quota_that_is_used_up() {
        let roomy =
            TreeUsage { path: "/a/b".into(), max_bytes: Some(900), bytes: 10, ..TreeUsage::default() };
        let full = TreeUsage { path: "/a".into(), names: 2, max_names: Some(2), ..TreeUsage::default() };
        let exception = exceeded_limit(&[roomy.clone(), full], 1).unwrap();
        assert_eq!(exception.class, "org.apache.hadoop.hdfs.protocol.NSQuotaExceededException");
        assert_eq!(
            exception.message,
            "The NameSpace quota (directories and files) of directory /a is exceeded: quota=3 file count=4"
        );
        let bytes = exceeded_limit(&[roomy], 2).unwrap().message;
        assert!(bytes.contains("quota = 1800 B = 1.76 KB but diskspace consumed = 20 B = 20 B"), "{bytes}");
        assert!(exceeded_limit(&[], 1).is_none());
        assert_eq!((size_text(1 << 20), size_text(0)), ("1 MB".into(), "0 B".into()));
    }
}
