//! A client of the data port, as small as tests need it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use cairn_hdfs::proto::op_write_block::BlockConstructionStage;
use cairn_hdfs::proto::{
    BaseHeader, BlockOpResponse, Checksum, ChecksumType, ClientOperationHeader, ClientReadStatus,
    LocatedBlock, OpBlockChecksum, OpReadBlock, OpWriteBlock, PacketHeader, PipelineAck, Status,
};
use cairn_proto::checksum::crc32c;
use prost::Message;

/// Timeout of connecting and of each answer.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Number of bytes for one checksum.
const CHUNK_BYTES: usize = 512;

/// Connects to the first datanode of a block and sends an operation. Returns its answer.
fn begin(block: &LocatedBlock, op: u8, message: &impl Message) -> io::Result<(TcpStream, BlockOpResponse)> {
    let id = &block.locs[0].id;
    let mut stream = TcpStream::connect((id.ip_addr.as_str(), id.xfer_port as u16))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_nodelay(true)?;
    stream.write_all(&[&[0, 28, op][..], &message.encode_length_delimited_to_vec()].concat())?;
    let response = read_message(&mut stream)?;
    Ok((stream, response))
}

fn header(block: &LocatedBlock, client: &str) -> ClientOperationHeader {
    let base_header = BaseHeader { block: block.b.clone(), token: Some(block.block_token.clone()) };
    ClientOperationHeader { base_header, client_name: client.into() }
}

fn read_message<M: Message + Default>(stream: &mut TcpStream) -> io::Result<M> {
    let mut length = Vec::new();
    while length.last().is_none_or(|byte| byte & 0x80 != 0) {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        length.push(byte[0]);
    }
    let mut message = vec![0; prost::decode_length_delimiter(&length[..])?];
    stream.read_exact(&mut message)?;
    Ok(M::decode(Bytes::from(message))?)
}

/// A connection that writes a block.
pub struct BlockWriter(TcpStream);

impl BlockWriter {
    /// Begins to write a new block.
    pub fn create(block: &LocatedBlock, client: &str) -> Result<BlockWriter, Status> {
        BlockWriter::open(block, client, BlockConstructionStage::PipelineSetupCreate, 0)
    }

    /// Begins to write a block of which `acknowledged` bytes are there.
    pub fn open(
        block: &LocatedBlock,
        client: &str,
        stage: BlockConstructionStage,
        acknowledged: u64,
    ) -> Result<BlockWriter, Status> {
        let kind = ChecksumType::ChecksumCrc32c.into();
        let op = OpWriteBlock {
            header: header(block, client),
            stage: stage.into(),
            targets: block.locs[1..].to_vec(),
            pipeline_size: block.locs.len() as u32,
            min_bytes_rcvd: acknowledged,
            max_bytes_rcvd: acknowledged,
            requested_checksum: Checksum { r#type: kind, bytes_per_checksum: CHUNK_BYTES as u32 },
            ..OpWriteBlock::default()
        };
        let (stream, response) = begin(block, 80, &op).expect("an answer");
        if response.status() == Status::Success { Ok(BlockWriter(stream)) } else { Err(response.status()) }
    }

    /// Sends a packet. Without content, it is the last one.
    pub fn send(&mut self, seqno: i64, offset: usize, data: &[u8]) {
        let crcs: Vec<u8> = data.chunks(CHUNK_BYTES).flat_map(|chunk| crc32c(chunk).to_be_bytes()).collect();
        self.send_with(seqno, offset, data, &crcs);
    }

    /// Sends a packet with these checksums.
    pub fn send_with(&mut self, seqno: i64, offset: usize, data: &[u8], crcs: &[u8]) {
        let header = PacketHeader {
            offset_in_block: offset as i64,
            seqno,
            last_packet_in_block: data.is_empty(),
            data_len: data.len() as i32,
            sync_block: None,
        };
        let header = header.encode_to_vec();
        let lengths =
            [&(4 + (crcs.len() + data.len()) as u32).to_be_bytes()[..], &(header.len() as u16).to_be_bytes()];
        self.0.write_all(&[&lengths.concat(), &header[..], crcs, data].concat()).expect("the packet is sent");
    }

    /// Returns the next acknowledgement.
    pub fn acknowledgement(&mut self) -> (i64, Status) {
        let ack: PipelineAck = read_message(&mut self.0).expect("an acknowledgement");
        (ack.seqno, ack.reply().find(|status| *status != Status::Success).unwrap_or(Status::Success))
    }

    /// Sends a packet and waits until it is acknowledged.
    #[track_caller]
    pub fn write(&mut self, seqno: i64, offset: usize, data: &[u8]) {
        self.send(seqno, offset, data);
        assert_eq!(self.acknowledgement(), (seqno, Status::Success));
    }

    /// Whether the gateway has closed the connection.
    pub fn is_closed(&mut self) -> bool {
        self.0.read(&mut [0]).is_ok_and(|count| count == 0)
    }
}

/// Reads a range of a block, and verifies it.
pub fn read(block: &LocatedBlock, offset: u64, length: u64) -> Result<Vec<u8>, Status> {
    let op = OpReadBlock { header: header(block, "reader"), offset, len: length, send_checksums: Some(true) };
    let (mut stream, response) = begin(block, 81, &op).expect("an answer");
    let Some(info) = response.read_op_checksum_info else { return Err(response.status()) };
    let chunk_bytes = info.checksum.bytes_per_checksum as usize;
    let mut content = Vec::new();
    for seqno in 0.. {
        let mut lengths = [0; 6];
        stream.read_exact(&mut lengths).expect("a packet");
        let packet_bytes = u32::from_be_bytes([lengths[0], lengths[1], lengths[2], lengths[3]]) as usize;
        let mut header = vec![0; u16::from_be_bytes([lengths[4], lengths[5]]) as usize];
        stream.read_exact(&mut header).expect("a header");
        let header = PacketHeader::decode(Bytes::from(header)).expect("a header");
        let mut rest = vec![0; packet_bytes - 4];
        stream.read_exact(&mut rest).expect("a packet's content");
        let (crcs, data) = rest.split_at(rest.len() - header.data_len as usize);
        let expected: Vec<u8> =
            data.chunks(chunk_bytes).flat_map(|chunk| crc32c(chunk).to_be_bytes()).collect();
        assert_eq!((header.seqno, crcs), (seqno, &expected[..]));
        assert_eq!(header.offset_in_block as u64, info.chunk_offset + content.len() as u64);
        if header.last_packet_in_block {
            break;
        }
        content.extend_from_slice(data);
    }
    let status = ClientReadStatus { status: Status::ChecksumOk.into() };
    stream.write_all(&status.encode_length_delimited_to_vec()).expect("the status is sent");
    let begin = (offset - info.chunk_offset) as usize;
    Ok(content[begin..begin + length as usize].to_vec())
}

/// Returns the checksum of a block.
pub fn checksum(block: &LocatedBlock) -> Bytes {
    let BaseHeader { block: b, token } = header(block, "").base_header;
    let op = OpBlockChecksum { header: BaseHeader { block: b, token }, block_checksum_options: None };
    let (_, response) = begin(block, 85, &op).expect("an answer");
    response.checksum_response.expect("a checksum").block_checksum
}
