//! Blocks for writers, and the datanodes to which they write them.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, FsStats};

use super::{author, existing, inode_of};
use crate::blocks::{BlockId, Claims, Datanode, epoch};
use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::proto::{
    AbandonBlockRequest, AddBlockRequest, AddBlockResponse, GetAdditionalDatanodeRequest,
    GetAdditionalDatanodeResponse, LocatedBlock, UpdateBlockForPipelineRequest,
    UpdateBlockForPipelineResponse, UpdatePipelineRequest, Void,
};
use crate::protocol::quota;
use crate::writers::Writer;

/// Number of datanodes that a writer gets beyond the file's replication: this gateway is there twice. After an error, clients
/// leave out the datanode where it happened. With fewer left than replicas are wanted, they have the block copied first,
/// from a datanode that may be the same failed gateway; and with none left, they give up without asking for the cause.
const SPARE_DATANODES: usize = 2;

/// Returns the number of datanodes for the writer of a file.
pub fn pipeline_length(file: &Attr) -> usize {
    file.replication as usize + SPARE_DATANODES
}

/// Returns a block with a token to write it.
pub fn block_for_writing(
    gateway: &Gateway,
    writer: &Writer,
    start: u64,
    length: u64,
    datanodes: &[Datanode],
) -> LocatedBlock {
    let claims = Claims {
        block: writer.blocks().begin(start),
        inode: writer.inode,
        start,
        length: writer.block_size,
        user: writer.user.clone(),
        may_write: true,
        epoch: writer.epoch,
        client: writer.client.clone(),
        gateway: gateway.blocks.datanodes.own_name(),
        ..Claims::default()
    };
    gateway.blocks.located(&claims, length, datanodes)
}

/// Returns the block after `previous`. A repeated call gets the same one.
pub async fn add_block(
    gateway: &Gateway,
    caller: &Caller,
    request: &AddBlockRequest,
) -> Result<AddBlockResponse> {
    let src = &request.src;
    let inode = inode_of(gateway, caller, src, request.file_id).await?;
    let previous = request.previous.as_ref();
    let author = author(caller, src, &request.client_name);
    let epoch = previous.map(|block| epoch(block.generation_stamp));
    let mut writer = gateway.writers.resume(author.clone(), inode, epoch).await?;
    let (file, stats) = futures::join!(existing(gateway, src, inode), gateway.cluster.fs_stats_at(inode));
    let file = file?;
    let stats = stats.map_err(|error| Exception::at(src, error))?;
    if is_over_quota(&stats) {
        return Err(quota::exceeded(gateway, src, ErrorCode::QuotaExceeded.into()).await);
    }
    if stats.available == 0 {
        let message =
            format!("{src}: no space left on any datanode; delete files, or add disks or datanodes");
        return Err(Exception::io(message));
    }
    let previous = previous.map(|block| (block.block_id, block.num_bytes.unwrap_or(0)));
    let mut start = start_of_next(&writer, previous)?;
    if gateway.writers.end_overtaken(&writer, start, &file).await {
        writer = gateway.writers.resume(author, inode, epoch).await?;
        start = start_of_next(&writer, previous)?;
    }
    let length = writer.length().await;
    if start > length {
        let message = format!("{src}: the file has {length} bytes, and the next block begins at {start}");
        return Err(Exception::io(message));
    }
    writer.check_growth(start).await.map_err(|error| Exception::at(src, error))?;
    writer.begin_block();
    let excluded = gateway.blocks.datanodes.named(&request.exclude_nodes);
    let datanodes = gateway.blocks.datanodes.pipeline(&[], &excluded, pipeline_length(&file));
    Ok(AddBlockResponse { block: block_for_writing(gateway, &writer, start, 0, &datanodes) })
}

/// Returns where the block after `previous` begins, which is given by its id and its length.
fn start_of_next(writer: &Writer, previous: Option<(u64, u64)>) -> Result<u64> {
    let next = writer.blocks().next(previous).map(|(_, start)| start);
    next.ok_or_else(|| Exception::io(format!("{}: the previous block is not of this file", writer.path)))
}

/// Whether a quota leaves no room for a block. Clients understand this error only before they write.
fn is_over_quota(stats: &FsStats) -> bool {
    stats.limits.iter().any(|limit| limit.max_bytes.is_some_and(|most| limit.bytes >= most))
}

/// Gives a block back to which the client could not connect. It has no bytes, and the next call gets the same block.
pub async fn abandon_block(
    gateway: &Gateway,
    caller: &Caller,
    request: &AbandonBlockRequest,
) -> Result<Void> {
    let inode = inode_of(gateway, caller, &request.src, request.file_id).await?;
    let author = author(caller, &request.src, &request.holder);
    let epoch = Some(epoch(request.b.generation_stamp));
    gateway.writers.resume(author, inode, epoch).await.map(|_| Void {})
}

/// Returns the datanodes that a writer has, and others for those that failed.
pub async fn get_additional_datanode(
    gateway: &Gateway,
    caller: &Caller,
    request: &GetAdditionalDatanodeRequest,
) -> Result<GetAdditionalDatanodeResponse> {
    let inode = inode_of(gateway, caller, &request.src, request.file_id).await?;
    let author = author(caller, &request.src, &request.client_name);
    let epoch = Some(epoch(request.blk.generation_stamp));
    let writer = gateway.writers.resume(author, inode, epoch).await?;
    let datanodes = &gateway.blocks.datanodes;
    let (has, failed) = (datanodes.named(&request.existings), datanodes.named(&request.excludes));
    let count = has.len() + (request.num_additional_nodes as usize).min(8);
    let start = start_of(&writer, request.blk.block_id)?;
    let length = request.blk.num_bytes.unwrap_or(0);
    let pipeline = datanodes.pipeline(&has, &failed, count);
    Ok(GetAdditionalDatanodeResponse { block: block_for_writing(gateway, &writer, start, length, &pipeline) })
}

/// Returns a new token for a block whose client connects again: after an error, or to append.
pub async fn update_block_for_pipeline(
    gateway: &Gateway,
    caller: &Caller,
    request: &UpdateBlockForPipelineRequest,
) -> Result<UpdateBlockForPipelineResponse> {
    let id = request.block.block_id;
    let inode = match BlockId::of(id) {
        BlockId::Slice { inode, .. } => Some(inode),
        BlockId::Hashed(_) => gateway.writers.of_block(id),
    };
    let inode = inode.ok_or_else(|| Exception::io(format!("block {id} is not known to this gateway")))?;
    let own = gateway.writers.find(inode).filter(|writer| writer.user == caller.user);
    let path = own.map_or(format!("inode {inode}"), |writer| writer.path.clone());
    let author = author(caller, &path, &request.client_name);
    let epoch = Some(epoch(request.block.generation_stamp));
    let writer = gateway.writers.resume(author, inode, epoch).await?;
    let length = request.block.num_bytes.unwrap_or(0);
    let block = block_for_writing(gateway, &writer, start_of(&writer, id)?, length, &[]);
    if gateway.blocks.datanodes.gateways() > 1 && writer.is_recovering() {
        // The client may connect to another gateway, which then takes the lease.
        gateway.writers.finish(&writer).await?;
    }
    Ok(UpdateBlockForPipelineResponse { block })
}

/// Records the datanodes to which a client is connected: nothing depends on them.
pub async fn update_pipeline(_: &Gateway, _: &Caller, _: &UpdatePipelineRequest) -> Result<Void> {
    Ok(Void {})
}

fn start_of(writer: &Writer, block: u64) -> Result<u64> {
    let unknown = || Exception::io(format!("{}: block {block} is not of this file", writer.path));
    writer.blocks().start_of(block).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::TreeUsage;

    use super::*;

    #[test]
    fn blocks_are_rejected_when_a_quota_is_used_up() {
        let limit = |bytes, max_bytes| TreeUsage { bytes, max_bytes, ..TreeUsage::default() };
        let stats = |limits| FsStats { limits, ..FsStats::default() };
        assert!(!is_over_quota(&stats(vec![limit(9, None), limit(9, Some(10))])));
        assert!(is_over_quota(&stats(vec![limit(9, None), limit(10, Some(10))])));
    }
}
