//! HDFS's `ClientDatanodeProtocol`: the part of it that clients use for files that are being written.

use cairn_engine::fs::Cred;

use crate::blocks::BlockId;
use crate::exception::{At, Exception, Result};
use crate::gateway::Gateway;
use crate::paths;
use crate::proto::{GetReplicaVisibleLengthRequest, GetReplicaVisibleLengthResponse};

/// Returns how many bytes of a block readers see: those that are committed.
pub async fn get_replica_visible_length(
    gateway: &Gateway,
    request: &GetReplicaVisibleLengthRequest,
) -> Result<GetReplicaVisibleLengthResponse> {
    if gateway.kerberos.is_some() {
        // The call has no block token. Clients do without it, since they are told that every block is complete.
        return Err(Exception::access_control(
            "a gateway with Kerberos tells no lengths of single blocks; open the file again",
        ));
    }
    let number = request.block.block_id;
    let BlockId::Slice { inode, index } = BlockId::of(number) else {
        return Err(Exception::io(format!("block {number} does not tell its place")));
    };
    // A client that knows the block has been allowed to open the file. The length is all that it learns.
    let file = gateway.cluster.stat(&Cred::root(), paths::by_inode(inode), false).await;
    let file = file.at(&format!("block {number}"))?;
    let size = gateway.blocks.size(&file);
    let length = file.size.saturating_sub(index.saturating_mul(size)).min(size);
    Ok(GetReplicaVisibleLengthResponse { length })
}
