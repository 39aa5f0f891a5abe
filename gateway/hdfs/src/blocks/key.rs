//! The key with which all gateways of a cluster sign tokens.

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::credentials::HDFS_KEY;
use cairn_proto::fs::{Cred, SetXattr, XattrMode};
use cairn_proto::{ErrorCode, ROOT_INODE, Result};

use crate::paths;

/// Returns the cluster's key. The first gateway creates it; one that comes second reads it.
pub async fn load(cluster: &Cluster) -> Result<[u8; 32]> {
    let (root, name) = (Cred::root(), Bytes::from_static(HDFS_KEY));
    loop {
        match cluster.get_xattr(&root, paths::by_inode(ROOT_INODE), name.clone()).await {
            Ok(key) => {
                let malformed =
                    |_| ErrorCode::Malformed.because("the key for block tokens is not 32 bytes long");
                return key.as_ref().try_into().map_err(malformed);
            }
            Err(error) if error.code == ErrorCode::NoAttribute => {}
            Err(error) => return Err(error),
        }
        let create = SetXattr {
            at: Some(paths::by_inode(ROOT_INODE)),
            name: name.clone(),
            value: Bytes::copy_from_slice(&rand::random::<[u8; 32]>()),
            mode: XattrMode::Create.into(),
            drop_setgid: false,
        };
        match cluster.set_xattr(&root, create).await {
            Err(error) if error.code != ErrorCode::Exists => return Err(error),
            _ => {}
        }
    }
}
