//! Replication factors of Hadoop's clients.

use cairn_engine::Cluster;
use cairn_proto::Result;
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::path::by_inode;

/// Sets the replication of a file. `false`: it is erasure-coded, and stays so, as in HDFS. Tools such as `distcp` send a
/// factor for every file.
pub async fn set(cluster: &Cluster, cred: &Cred, file: &Attr, replication: u32) -> Result<bool> {
    if file.coding != 0 {
        return Ok(false);
    }
    cluster.set_replication(cred, by_inode(file.inode), replication).await.map(|_| true)
}
