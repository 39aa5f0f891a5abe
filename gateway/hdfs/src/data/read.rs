//! Reading a block.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use cairn_engine::Handle;
use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, Cred};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::time::timeout;

use super::DataServer;
use super::checksum::ChunkChecksum;
use super::connection::{Connection, Next, SEND_TIMEOUT, within};
use super::packet::encode_head;
use super::wire::{self, Failure};
use crate::blocks::Claims;
use crate::proto::{
    BlockOpResponse, ClientReadStatus, OpReadBlock, PacketHeader, ReadOpChecksumInfo, Status,
};

/// Number of bytes for one checksum, in the order of preference.
const CHUNK_BYTES: [u64; 2] = [4096, 512];
/// Size of a packet's content, in bytes.
const PACKET_BYTES: usize = 256 << 10;

/// Sends a range of a block.
pub async fn serve(
    connection: &mut Connection,
    server: &DataServer,
    op: OpReadBlock,
    claims: Claims,
) -> Result<Next, Failure> {
    let wanted = op.offset..op.offset.saturating_add(op.len);
    let (attr, _open) = open(server, &claims, wanted.end).await?;
    let length = length_of(&claims, &attr);
    if wanted.end > length {
        let message = format!("bytes {} to {} of a block with {length}", wanted.start, wanted.end);
        return Err(Failure::new(Status::ErrorInvalid, message));
    }
    let chunk_bytes = chunk_bytes(claims.start);
    let checksum =
        if op.send_checksums() { ChunkChecksum::crc32c } else { ChunkChecksum::none }(chunk_bytes as usize);
    let range = whole_chunks(&wanted, chunk_bytes, length);
    let content = server.content(attr, claims.start + range.start..claims.start + range.end);
    send(connection, server, content, range, wanted.end, checksum).await?;
    // The reader confirms the end. One that has closed the connection has read enough.
    match timeout(SEND_TIMEOUT, wire::read_message::<ClientReadStatus>(&mut connection.reader)).await {
        Ok(Ok(_)) => Ok(Next::Operation),
        _ => Ok(Next::Close),
    }
}

/// Opens the file of a block of which `end` bytes are needed.
pub async fn open(server: &DataServer, claims: &Claims, end: u64) -> Result<(Attr, Arc<Handle>), Failure> {
    let end = claims.start.saturating_add(end);
    let opened =
        server.gateway.open_files.open(&server.gateway.cluster, claims.inode, claims.version, end).await;
    let failed = |error: cairn_proto::Error| Failure::new(Status::Error, error.to_string());
    let (attr, handle) = opened.map_err(failed)?;
    // Not an error of the token, after which the client would fetch another one and continue.
    if claims.overwrites.is_some_and(|count| count != attr.overwrites) {
        return Err(Failure::new(
            Status::Error,
            "the file may have been overwritten since it was opened; open it again",
        ));
    }
    // Listings have tokens, too.
    match server.gateway.cluster.check_version(&Cred::root(), &attr).await.map_err(failed)? {
        Some(mixed) => Err(Failure::new(Status::Error, format!("inode {}: {}", attr.inode, mixed.text()))),
        None => Ok((attr, handle)),
    }
}

/// Returns the length of a block.
pub fn length_of(claims: &Claims, file: &Attr) -> u64 {
    file.size.saturating_sub(claims.start).min(claims.length)
}

/// Returns the number of bytes for one checksum. The chunks of a block must line up with the reads of the file.
fn chunk_bytes(block_start: u64) -> u64 {
    CHUNK_BYTES.into_iter().find(|bytes| block_start.is_multiple_of(*bytes)).unwrap_or(1)
}

/// Returns the range with whole chunks at both ends, as far as the block goes.
fn whole_chunks(range: &Range<u64>, chunk_bytes: u64, length: u64) -> Range<u64> {
    range.start / chunk_bytes * chunk_bytes..range.end.next_multiple_of(chunk_bytes).min(length)
}

/// Sends the response and a range of a block, at least up to `needed`: a file that is shorter than it was a moment ago may
/// end there. A short range takes one write with the response and the end, so that the client wakes once.
async fn send(
    connection: &mut Connection,
    server: &DataServer,
    mut content: BoxStream<'_, cairn_proto::Result<Bytes>>,
    range: Range<u64>,
    needed: u64,
    checksum: ChunkChecksum,
) -> Result<(), Failure> {
    let info = ReadOpChecksumInfo { checksum: checksum.description(), chunk_offset: range.start };
    let mut head = wire::delimited(&BlockOpResponse { read_op_checksum_info: Some(info), ..wire::success() });
    let end_packet = |seqno, at| encode_head(&header(seqno, at, 0), checksum, &[]);
    let (mut at, mut seqno) = (range.start, 0);
    while let Some(piece) = content.next().await {
        let piece = match piece {
            Err(error) if error.code == ErrorCode::OutOfRange && at >= needed => break,
            piece => piece.map_err(|error| Failure::gone(error.to_string()))?,
        };
        for data in packets(piece) {
            head.extend(encode_head(&header(seqno, at, data.len()), checksum, &data));
            seqno += 1;
            at += data.len() as u64;
            server.gateway.metrics.read(data.len());
            let end = if at == range.end { end_packet(seqno, at) } else { Vec::new() };
            let mut bytes = head.as_slice().chain(data).chain(end.as_slice());
            within(SEND_TIMEOUT, connection.writer.write_all_buf(&mut bytes)).await?;
            if at == range.end {
                return Ok(());
            }
            head.clear();
        }
    }
    connection.send(&[head, end_packet(seqno, at)].concat()).await
}

/// Returns the header of a packet. The last one is empty.
fn header(seqno: i64, offset: u64, length: usize) -> PacketHeader {
    PacketHeader {
        offset_in_block: offset as i64,
        seqno,
        last_packet_in_block: length == 0,
        data_len: length as i32,
        sync_block: None,
    }
}

fn packets(mut piece: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!piece.is_empty()).then(|| piece.split_to(piece.len().min(PACKET_BYTES))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_get_whole_chunks_up_to_the_end_of_the_block() {
        assert_eq!(whole_chunks(&(700..701), 512, 2000), 512..1024);
        assert_eq!(whole_chunks(&(0..1600), 512, 2000), 0..2000);
        assert_eq!(whole_chunks(&(512..1024), 512, 2000), 512..1024);
        assert_eq!((chunk_bytes(0), chunk_bytes(1 << 20), chunk_bytes((1 << 20) + 512)), (4096, 4096, 512));
    }

    #[test]
    fn the_last_block_ends_with_the_file() {
        let claims = Claims { start: 100, length: 100, ..Claims::default() };
        let length = |size| length_of(&claims, &Attr { size, ..Attr::default() });
        assert_eq!([length(50), length(150), length(250)], [0, 50, 100]);
    }
}
