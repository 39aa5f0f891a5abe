//! The locations of a file's blocks.

use std::collections::HashMap;

use cairn_proto::fs::{Attr, Cred, Layout};

use crate::blocks::{BlockId, Blocks, Claims, Datanode, spread};
use crate::exception::{self, Exception};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::paths;
use crate::proto::{LocatedBlock, LocatedBlocks};

/// Maximum number of blocks in one answer. Java's client takes answers of up to 128 MiB.
const MAX_BLOCKS: u64 = 64 << 10;

/// The blocks that an answer lets its client read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It has the locations of the range, with tokens for content that never existed.
    Nothing,
    /// Those of the range.
    Range,
    /// Those of the range, of which the last extends to the end of the file. A client that computes the checksum of the range
    /// cuts that block, whereas further blocks would change its result.
    Rest,
    /// All. If they are too many, the last extends to the end of the file.
    File,
}

/// Returns the blocks that touch a range of a file, with tokens to read them. The caller has checked that the user may.
pub async fn locate(
    gateway: &Gateway,
    caller: &Caller,
    file: &Attr,
    offset: u64,
    length: u64,
) -> exception::Result<LocatedBlocks> {
    locate_within(gateway, caller, file, (offset, length), Reach::Range).await
}

/// As [`locate`], for a client that may be a stream.
pub async fn locate_within(
    gateway: &Gateway,
    caller: &Caller,
    file: &Attr,
    (offset, length): (u64, u64),
    reach: Reach,
) -> exception::Result<LocatedBlocks> {
    let size = gateway.blocks.size(file);
    let wanted = slices(file.size, size, offset, length);
    let last = file.size.div_ceil(size).checked_sub(1);
    if wanted.end - wanted.start > MAX_BLOCKS {
        // A part would be taken for the whole file, by jobs and for checksums.
        return Err(Exception::io(format!(
            "inode {}: more than {MAX_BLOCKS} blocks in one request; ask for a part, or copy the file with a larger dfs.blocksize",
            file.inode
        )));
    }
    let layout = async {
        if gateway.blocks.datanodes.gateways() == 1 || wanted.is_empty() {
            return Ok(Layout::default());
        }
        let (at, start) = (paths::by_inode(file.inode), wanted.start * size);
        gateway.cluster.layout(&Cred::root(), at, false, start, wanted.end * size - start).await
    };
    let (layout, under_construction) =
        tokio::join!(layout, gateway.writers.is_under_construction(file.inode));
    let failed = |error| Exception::at(&format!("inode {}", file.inode), error);
    let holders = Holders::new(&layout.map_err(failed)?);
    let wanted = if reach == Reach::File { 0..file.size.div_ceil(size).min(MAX_BLOCKS) } else { wanted };
    let extended = wanted
        .clone()
        .last()
        .filter(|index| matches!(reach, Reach::Rest | Reach::File) && Some(*index) != last);
    let block = |index| {
        let mut claims = read_claims(caller, file, size, index);
        if reach == Reach::Nothing {
            claims.overwrites = Some(u64::MAX);
        }
        if Some(index) == extended {
            claims.block = BlockId::for_rest(file.inode, index, file.overwrites).number();
            claims.length = file.size - claims.start;
        }
        locate_block(&gateway.blocks, caller, file, index, &holders, &claims)
    };
    Ok(LocatedBlocks {
        file_length: file.size,
        blocks: wanted.map(block).collect(),
        under_construction: under_construction.map_err(failed)?,
        // Hadoop 3.3.4 takes its length as the limit for the last block of a range, and would compute another checksum.
        last_block: extended.or(last).map(block),
        // All bytes that the answer counts are committed: readers need not ask a datanode for the length.
        is_last_block_complete: true,
    })
}

fn locate_block(
    blocks: &Blocks,
    caller: &Caller,
    file: &Attr,
    index: u64,
    holders: &Holders,
    claims: &Claims,
) -> LocatedBlock {
    let length = claims.length.min(file.size - claims.start);
    let bytes_on = |host: &str| holders.bytes_on(host, claims.start, claims.start + length);
    let gateways = blocks.datanodes.nearest(caller.address, file.inode + index, bytes_on);
    // Also a file with one replica outlives a gateway.
    let count = (file.replication as usize).max(gateways.len().min(2));
    let datanodes: Vec<Datanode> = spread(&gateways, count);
    blocks.located(claims, length, &datanodes)
}

/// Returns the caller's token claims for reading a slice of a file.
fn read_claims(caller: &Caller, file: &Attr, block_size: u64, index: u64) -> Claims {
    Claims {
        block: BlockId::for_reader(file.inode, index, file.overwrites).number(),
        overwrites: Some(file.overwrites),
        inode: file.inode,
        version: file.version,
        start: index * block_size,
        length: block_size,
        user: caller.user.clone(),
        ..Claims::default()
    }
}

/// Returns the numbers of the slices that touch a range.
fn slices(file_size: u64, block_size: u64, offset: u64, length: u64) -> std::ops::Range<u64> {
    let end = offset.saturating_add(length).min(file_size);
    if offset >= end {
        return 0..0;
    }
    let first = offset / block_size;
    first..end.div_ceil(block_size)
}

/// The machines on which the bytes of a file are, by host name and by address.
struct Holders(HashMap<String, Vec<(u64, u64)>>);

impl Holders {
    fn new(layout: &Layout) -> Holders {
        let chunks: HashMap<u64, _> =
            layout.chunks.iter().map(|chunk| (chunk.chunk, &chunk.replicas)).collect();
        let mut ranges: HashMap<String, Vec<(u64, u64)>> = HashMap::new();
        for extent in &layout.extents {
            let range = (extent.file_offset, extent.file_offset + extent.length);
            for replica in chunks.get(&extent.chunk).into_iter().flat_map(|replicas| replicas.iter()) {
                let address = replica.address.rsplit_once(':').map_or("", |(host, _)| host);
                let address = address.trim_matches(['[', ']']);
                ranges.entry(replica.host.clone()).or_default().push(range);
                if address != replica.host {
                    ranges.entry(address.to_owned()).or_default().push(range);
                }
            }
        }
        Holders(ranges)
    }

    fn bytes_on(&self, host: &str, start: u64, end: u64) -> u64 {
        let ranges = self.0.get(host).map_or(&[][..], Vec::as_slice);
        let later = &ranges[ranges.partition_point(|(_, to)| *to <= start)..];
        later
            .iter()
            .take_while(|(from, _)| *from < end)
            .map(|(from, to)| (*to).min(end).saturating_sub((*from).max(start)))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{ChunkInfo, Extent, ReplicaInfo};

    use super::*;

    #[test]
    fn whole_blocks_that_touch_the_range_are_returned() {
        assert_eq!(slices(0, 100, 0, u64::MAX), 0..0);
        assert_eq!(slices(250, 100, 0, u64::MAX), 0..3);
        assert_eq!(slices(250, 100, 99, 2), 0..2);
        assert_eq!(slices(250, 100, 100, 100), 1..2);
        assert_eq!(slices(250, 100, 250, 1), 0..0);
        assert_eq!(slices(250, 100, 10, 0), 0..0);
        assert_eq!(slices(u64::MAX, 1 << 20, 0, u64::MAX), 0..1 << 44);
    }

    #[test]
    fn machines_are_found_by_name_and_by_address() {
        let replica = |host: &str, address: &str| ReplicaInfo {
            host: host.into(),
            address: address.into(),
            ..ReplicaInfo::default()
        };
        let extent = |file_offset, chunk, length| Extent { file_offset, chunk, length, chunk_offset: 0 };
        let chunk = |chunk, replicas| ChunkInfo { chunk, replicas, ..ChunkInfo::default() };
        let holders = Holders::new(&Layout {
            extents: vec![extent(0, 1, 60), extent(60, 2, 100)],
            chunks: vec![
                chunk(1, vec![replica("a", "10.0.0.1:7500"), replica("b", "[::7]:7500")]),
                chunk(2, vec![replica("a", "10.0.0.1:7500")]),
            ],
            ..Layout::default()
        });
        assert_eq!(holders.bytes_on("a", 0, 100), 100);
        assert_eq!(holders.bytes_on("10.0.0.1", 100, 200), 60);
        assert_eq!(holders.bytes_on("::7", 50, 100), 10);
        assert_eq!(holders.bytes_on("c", 0, 100), 0);
    }
}
