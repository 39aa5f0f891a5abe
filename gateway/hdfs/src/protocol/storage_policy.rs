//! Storage policies. There is one: all replicas lie on the datanodes' disks.

use super::Hdfs;
use super::permission::WRITE;
use crate::exception::{Exception, Result, missing_as};
use crate::proto::{BlockStoragePolicy, StorageType, StorageTypes};

/// Returns the one policy, as HDFS has it.
pub fn hot() -> BlockStoragePolicy {
    BlockStoragePolicy {
        policy_id: 7,
        name: "HOT".to_owned(),
        creation_policy: StorageTypes { storage_types: vec![StorageType::Disk.into()] },
        creation_fallback_policy: Some(StorageTypes::default()),
        replication_fallback_policy: Some(StorageTypes::default()),
    }
}

impl Hdfs<'_> {
    /// Returns the policy of a file or directory.
    pub async fn storage_policy(self, path: &str) -> Result<BlockStoragePolicy> {
        self.found(path).await.map(|_| hot()).map_err(missing(path))
    }

    /// Accepts the one policy there is, or none, and changes nothing.
    pub async fn set_storage_policy(self, path: &str, name: Option<&str>) -> Result<()> {
        if let Some(name) = name.filter(|name| !name.eq_ignore_ascii_case(&hot().name)) {
            return Err(Exception::illegal_argument(format!(
                "Cannot find a block policy with the name {name}"
            )));
        }
        self.access(path, WRITE).await.map(drop).map_err(missing(path))
    }
}

fn missing(path: &str) -> impl FnOnce(Exception) -> Exception {
    missing_as(format!("File/Directory does not exist: {path}"))
}
