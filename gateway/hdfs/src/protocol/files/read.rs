//! What readers ask for.

use std::time::{SystemTime, UNIX_EPOCH};

use cairn_proto::fs::{AtimeUpdate, Attr, Cred, UpdateAtimes, mutation};
use cairn_proto::snapshot::is_inside;

use super::{file_at, open_at};
use crate::exception::Result;
use crate::gateway::Gateway;
use crate::locate::{Reach, locate_within};
use crate::method::Caller;
use crate::proto::{
    ChecksumType, FsServerDefaults, GetBlockLocationsRequest, GetBlockLocationsResponse,
    GetPreferredBlockSizeRequest, GetPreferredBlockSizeResponse, GetServerDefaultsResponse,
    ReportBadBlocksRequest, Void,
};

/// Age at which a time of access is set again, as in HDFS.
const ATIME_PRECISION_NS: i64 = 3_600_000_000_000;
/// Id of the storage policy `HOT`: replicas on any disks.
const HOT: u32 = 7;

/// Returns the blocks that touch a range of a file.
pub async fn get_block_locations(
    gateway: &Gateway,
    caller: &Caller,
    request: &GetBlockLocationsRequest,
) -> Result<GetBlockLocationsResponse> {
    let (file, handle) = open_at(gateway, caller, &request.src).await?;
    // The client comes to the data port next, which then needs no query.
    gateway.open_files.insert(file, handle);
    // Also a stream that prefetches nothing has to get its blocks now.
    let length = if request.offset == 0 { request.length.max(1) } else { request.length };
    let (path, range) = (&request.src, request.offset..request.offset.saturating_add(length));
    let admit = |client| gateway.readers.admit(&client, path, &file, gateway.blocks.size(&file), range);
    let reach = caller.client.map_or(Reach::Range, admit);
    let locations = locate_within(gateway, caller, &file, (request.offset, length), reach).await?;
    note_read(gateway, &file);
    Ok(GetBlockLocationsResponse { locations: Some(locations) })
}

fn now_ns() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as i64
}

/// Whether a read sets the file's time of access.
pub fn is_atime_due(file: &Attr) -> bool {
    now_ns().saturating_sub(file.atime_ns) >= ATIME_PRECISION_NS
}

/// Sets a file's time of access, if that is old. The reader does not wait for it.
fn note_read(gateway: &Gateway, file: &Attr) {
    if !is_atime_due(file) || is_inside(file.inode) {
        return;
    }
    let read = AtimeUpdate { inode: file.inode, atime_ns: now_ns(), version: file.version };
    let cluster = gateway.cluster.clone();
    cairn_host::spawn(async move {
        let update = mutation::Op::UpdateAtimes(UpdateAtimes { files: vec![read] });
        if let Err(error) = cluster.mutate(&Cred::root(), update).await {
            tracing::debug!(%error, "time of access not set");
        }
    });
}

/// Returns what clients use that have no setting of their own.
pub async fn get_server_defaults(
    gateway: &Gateway,
    _: &Caller,
    _: &Void,
) -> Result<GetServerDefaultsResponse> {
    let server_defaults = FsServerDefaults {
        block_size: gateway.config.block_size_bytes,
        bytes_per_checksum: 512,
        write_packet_size: 64 << 10,
        replication: gateway.blocks.default_replication,
        file_buffer_size: 4096,
        encrypt_data_transfer: Some(false),
        // The cluster has a trash of its own; with an interval, clients would move files themselves.
        trash_interval: Some(0),
        checksum_type: Some(ChecksumType::ChecksumCrc32c.into()),
        key_provider_uri: Some(String::new()),
        policy_id: Some(HOT),
    };
    Ok(GetServerDefaultsResponse { server_defaults })
}

/// Returns the size of a file's blocks.
pub async fn get_preferred_block_size(
    gateway: &Gateway,
    caller: &Caller,
    request: &GetPreferredBlockSizeRequest,
) -> Result<GetPreferredBlockSizeResponse> {
    let file = file_at(gateway, caller, &request.filename, 0).await?;
    Ok(GetPreferredBlockSizeResponse { bsize: gateway.blocks.size(&file) })
}

/// Records that a client found bytes that do not match their checksum.
pub async fn report_bad_blocks(
    _: &Gateway,
    caller: &Caller,
    request: &ReportBadBlocksRequest,
) -> Result<Void> {
    // The gateway has verified the bytes before it sent them, and the cluster finds damaged replicas itself.
    tracing::warn!(client = %caller.address, blocks = request.blocks.len(), "client reports damaged blocks; check the network");
    Ok(Void {})
}
