//! Packets: parts of a block with their checksums.

use std::io::{Error, ErrorKind, Result};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_proto::limits::MAX_PAYLOAD;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::checksum::ChunkChecksum;
use crate::proto::PacketHeader;

/// Maximum size of a packet, in bytes, as in HDFS.
const MAX_PACKET_BYTES: usize = 16 << 20;
/// Maximum size of a packet's header, in bytes. Those of today have 25 to 27.
const MAX_HEADER_BYTES: usize = 1 << 10;
/// Size of the length that counts itself, in bytes.
const LENGTH_BYTES: usize = 4;
/// Smallest and largest buffer for content, in bytes. Packets that follow each other share one, so that the cluster gets
/// them as one piece; the largest is what it stores at a time.
const BUFFER_BYTES: (usize, usize) = (64 << 10, MAX_PAYLOAD);

/// Content of a packet, with the right to keep it in memory.
#[derive(Debug)]
pub struct Part {
    pub data: BytesMut,
    pub permit: OwnedSemaphorePermit,
}

/// Reads the packets of a block.
pub struct PacketReader {
    /// Permits for bytes in memory, which all connections share.
    memory: Arc<Semaphore>,
    checksum: ChunkChecksum,
    checksums: Vec<u8>,
    buffer: BytesMut,
    buffer_bytes: usize,
}

impl PacketReader {
    pub fn new(checksum: ChunkChecksum, memory: Arc<Semaphore>) -> PacketReader {
        PacketReader {
            memory,
            checksum,
            checksums: Vec::new(),
            buffer: BytesMut::new(),
            buffer_bytes: BUFFER_BYTES.0,
        }
    }

    /// Reads the header of the next packet, and its checksums.
    pub async fn header(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> Result<PacketHeader> {
        let packet_bytes = reader.read_u32().await? as usize;
        let header_bytes = reader.read_u16().await? as usize;
        if header_bytes > MAX_HEADER_BYTES {
            return Err(malformed());
        }
        let mut header = vec![0; header_bytes];
        reader.read_exact(&mut header).await?;
        let header = PacketHeader::decode(Bytes::from(header)).map_err(|_| malformed())?;
        let checksum_bytes = self.checksum_bytes(&header, packet_bytes).ok_or_else(malformed)?;
        self.checksums.resize(checksum_bytes, 0);
        reader.read_exact(&mut self.checksums).await?;
        Ok(header)
    }

    /// Returns the length of a packet's checksums; `None`: the lengths in the packet do not match.
    fn checksum_bytes(&self, header: &PacketHeader, packet_bytes: usize) -> Option<usize> {
        let data_bytes = usize::try_from(header.data_len).ok()?;
        let expected = self.checksum.bytes_for(data_bytes);
        let is_valid = packet_bytes <= MAX_PACKET_BYTES
            && packet_bytes == LENGTH_BYTES + expected + data_bytes
            && header.offset_in_block >= 0;
        is_valid.then_some(expected)
    }

    /// Reads the content of the packet with this header, which may fill up one buffer and begin another; `None`: it does
    /// not match its checksums.
    pub async fn data(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        header: &PacketHeader,
    ) -> Result<Option<Vec<Part>>> {
        let mut parts = Vec::new();
        let (mut missing, mut verified) = (header.data_len as usize, 0);
        while missing > 0 {
            let length = self.next_part(missing);
            // A part at a time: a client that stops in the middle of a large packet holds little.
            let permit = Arc::clone(&self.memory).acquire_many_owned(length as u32).await;
            let permit = permit.map_err(Error::other)?;
            let mut part = (&mut *reader).take(length as u64);
            while self.buffer.len() < length {
                if part.read_buf(&mut self.buffer).await? == 0 {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            let data = self.buffer.split();
            let end = verified + self.checksum.bytes_for(length);
            if !self.checksum.matches(&data, &self.checksums[verified..end]) {
                return Ok(None);
            }
            (missing, verified) = (missing - length, end);
            parts.push(Part { data, permit });
        }
        Ok(Some(parts))
    }

    /// Returns how many of the next bytes fit into the buffer, which is a new one if it is full. Checksums are not split.
    fn next_part(&mut self, missing: usize) -> usize {
        let room = self.buffer.capacity() / self.checksum.chunk_bytes * self.checksum.chunk_bytes;
        if missing <= self.buffer.capacity() {
            return missing;
        }
        if room > 0 {
            return room;
        }
        self.buffer = BytesMut::with_capacity(self.buffer_bytes.max(self.checksum.chunk_bytes));
        self.buffer_bytes = (self.buffer_bytes * 4).min(BUFFER_BYTES.1);
        missing.min(self.buffer.capacity() / self.checksum.chunk_bytes * self.checksum.chunk_bytes)
    }
}

/// Returns everything of a packet but its content.
pub fn encode_head(header: &PacketHeader, checksum: ChunkChecksum, data: &[u8]) -> Vec<u8> {
    let header_bytes = header.encoded_len();
    let checksum_bytes = checksum.bytes_for(data.len());
    let mut head = Vec::with_capacity(LENGTH_BYTES + 2 + header_bytes + checksum_bytes);
    head.extend_from_slice(&((LENGTH_BYTES + checksum_bytes + data.len()) as u32).to_be_bytes());
    head.extend_from_slice(&(header_bytes as u16).to_be_bytes());
    // A vector grows as needed.
    _ = header.encode(&mut head);
    checksum.append(data, &mut head);
    head
}

fn malformed() -> Error {
    Error::new(ErrorKind::InvalidData, "malformed packet")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(offset_in_block: i64, data_len: i32) -> PacketHeader {
        PacketHeader { offset_in_block, seqno: 3, data_len, ..PacketHeader::default() }
    }

    fn new(checksum: ChunkChecksum) -> PacketReader {
        PacketReader::new(checksum, Arc::new(Semaphore::new(64 << 20)))
    }

    async fn read(
        reader: &mut PacketReader,
        mut bytes: &[u8],
    ) -> Result<(PacketHeader, Option<Vec<BytesMut>>)> {
        let header = reader.header(&mut bytes).await?;
        let parts = reader.data(&mut bytes, &header).await?;
        assert!(bytes.is_empty());
        Ok((header, parts.map(|parts| parts.into_iter().map(|part| part.data).collect())))
    }

    #[tokio::test]
    async fn packets_are_read_as_they_were_written() {
        let checksum = ChunkChecksum::crc32c(512);
        let mut reader = new(checksum);
        for length in [0, 1, 512, 64_512, 1 << 20] {
            let data = vec![7; length];
            let header = header(1024, length as i32);
            let mut bytes = encode_head(&header, checksum, &data);
            bytes.extend_from_slice(&data);
            let (read, content) = read(&mut reader, &bytes).await.unwrap();
            assert_eq!((read, content.unwrap().concat()), (header, data));
        }
    }

    #[tokio::test]
    async fn packets_that_follow_each_other_fill_buffers() {
        let checksum = ChunkChecksum::crc32c(512);
        let mut reader = new(checksum);
        let (header, data) = (header(0, 64_512), vec![1; 64_512]);
        let bytes = [encode_head(&header, checksum, &data), data].concat();
        let mut parts = Vec::new();
        for _ in 0..100 {
            parts.extend(read(&mut reader, &bytes).await.unwrap().1.unwrap());
        }
        let mut buffers: Vec<BytesMut> = Vec::new();
        for part in parts {
            match buffers.last_mut().filter(|last| last.as_ptr().wrapping_add(last.len()) == part.as_ptr()) {
                Some(last) => last.unsplit(part),
                None => buffers.push(part),
            }
        }
        let lengths: Vec<usize> = buffers.iter().map(BytesMut::len).collect();
        assert_eq!(lengths[..4], [64 << 10, 256 << 10, 1 << 20, 1 << 20]);
    }

    #[tokio::test]
    async fn damage_is_noticed_and_lengths_are_checked() {
        let checksum = ChunkChecksum::crc32c(512);
        let mut reader = new(checksum);
        let good = [encode_head(&header(0, 3), checksum, b"abc"), b"abc".to_vec()].concat();
        let mut bad = good.clone();
        *bad.last_mut().unwrap() ^= 1;
        assert_eq!(read(&mut reader, &bad).await.unwrap().1, None);
        for (at, value) in [(0, 0xFF), (3, 6), (4, 0xFF)] {
            let mut bad = good.clone();
            bad[at] = value;
            assert!(read(&mut reader, &bad).await.is_err(), "byte {at}");
        }
        let negative = [encode_head(&header(-1, 3), checksum, b"abc"), b"abc".to_vec()].concat();
        assert!(read(&mut reader, &negative).await.is_err());
        assert!(read(&mut reader, &good[..good.len() - 1]).await.is_err());
    }
}
