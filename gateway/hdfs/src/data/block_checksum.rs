//! Checksums of whole blocks, from which clients make the checksum of a file.

use bytes::Bytes;
use cairn_proto::checksum::crc32c_append;
use futures::StreamExt;

use super::connection::{Connection, Next};
use super::wire::{self, Failure};
use super::{DataServer, read};
use crate::blocks::Claims;
use crate::md5_of_crcs::{CHUNK_BYTES, Md5OfCrcs};
use crate::proto::{
    BlockChecksumOptions, BlockChecksumType, BlockOpResponse, ChecksumType, OpBlockChecksum,
    OpBlockChecksumResponse, Status,
};

/// The checksum of a block while its bytes come.
enum BlockChecksum {
    Md5OfCrcs(Md5OfCrcs),
    /// The CRC-32C of the block, which clients combine to that of the file.
    Composite(u32),
}

impl BlockChecksum {
    fn new(kind: BlockChecksumType) -> BlockChecksum {
        match kind {
            BlockChecksumType::Md5crc => BlockChecksum::Md5OfCrcs(Md5OfCrcs::default()),
            BlockChecksumType::CompositeCrc => BlockChecksum::Composite(0),
        }
    }

    fn update(&mut self, data: &[u8]) {
        match self {
            BlockChecksum::Composite(crc) => *crc = crc32c_append(*crc, data),
            BlockChecksum::Md5OfCrcs(digest) => digest.update(data),
        }
    }

    /// Returns the checksum, and the number of those that it was made of.
    fn finish(self) -> (Bytes, u64) {
        match self {
            BlockChecksum::Composite(crc) => (Bytes::copy_from_slice(&crc.to_be_bytes()), 0),
            BlockChecksum::Md5OfCrcs(digest) => {
                let (digest, crcs) = digest.finish();
                (Bytes::copy_from_slice(&digest), crcs)
            }
        }
    }
}

/// Sends the checksum of a block, or of its first bytes if the client knows fewer.
pub async fn serve(
    connection: &mut Connection,
    server: &DataServer,
    op: OpBlockChecksum,
    claims: Claims,
) -> Result<Next, Failure> {
    let kind = op.block_checksum_options.unwrap_or_default().block_checksum_type();
    let known = op.header.block.num_bytes.unwrap_or(0);
    if op.header.block.num_bytes == Some(0) && claims.start > 0 && kind == BlockChecksumType::Md5crc {
        // The client was taken for a stream, and has got blocks beyond its range. They would change the checksum of the file.
        let message = "no MD5 checksum of the first bytes at this length; set dfs.checksum.combine.mode to COMPOSITE_CRC";
        return Err(Failure::new(Status::ErrorUnsupported, message));
    }
    let (attr, _open) = read::open(server, &claims, known).await?;
    let length = read::length_of(&claims, &attr);
    let end = if known == 0 { length } else { known.min(length) };
    let mut checksum = BlockChecksum::new(kind);
    let mut content = server.content(attr, claims.start..claims.start + end);
    while let Some(piece) = content.next().await {
        checksum.update(&piece.map_err(|error| Failure::new(Status::Error, error.to_string()))?);
    }
    let (block_checksum, crc_per_block) = checksum.finish();
    let response = OpBlockChecksumResponse {
        bytes_per_crc: CHUNK_BYTES as u32,
        crc_per_block,
        block_checksum,
        crc_type: Some(ChecksumType::ChecksumCrc32c.into()),
        block_checksum_options: Some(BlockChecksumOptions {
            block_checksum_type: Some(kind.into()),
            stripe_length: None,
        }),
    };
    connection.respond(&BlockOpResponse { checksum_response: Some(response), ..wire::success() }).await?;
    Ok(Next::Operation)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn checksums_are_those_of_hdfs() {
        let data: Vec<u8> = (0..5000_u32).map(|at| (at * 7) as u8).collect();
        let of = |kind| {
            let mut checksum = BlockChecksum::new(kind);
            checksum.update(&data);
            checksum.finish().0
        };
        // `hdfs dfs -checksum` of a file with this content: its client hashes the blocks' hashes, with zeros up to 32 bytes.
        let md5 = fast_md5::digest(&[&of(BlockChecksumType::Md5crc)[..], &[0; 16]].concat());
        assert_eq!(format!("{:032x}", u128::from_be_bytes(md5)), "308c7d45692b54d2d4f59c2c22ff8dbc");
        assert_eq!(of(BlockChecksumType::CompositeCrc), [0x08, 0x25, 0xb0, 0xc4][..]);
    }
}
