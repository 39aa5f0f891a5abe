//! Messages of the data port. Lengths before messages are varints, other numbers big-endian.

use std::io::{Error, ErrorKind, Result};

use bytes::Bytes;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::DataServer;
use crate::blocks::{Claims, TokenError};
use crate::proto::{
    BaseHeader, BlockOpResponse, OpBlockChecksum, OpReadBlock, OpTransferBlock, OpWriteBlock, Status,
};

/// Version of the protocol that every operation begins with.
const VERSION: u16 = 28;
/// The first two bytes of a client that wants encryption or SASL.
const SASL: u16 = 0xDEAD;
/// Maximum size of an operation, in bytes. One for many datanodes takes some kilobytes.
const MAX_OP_BYTES: u64 = 1 << 20;

/// An operation of a client.
pub enum Op {
    Read(OpReadBlock),
    Write(Box<OpWriteBlock>),
    Checksum(OpBlockChecksum),
    Transfer(OpTransferBlock),
    /// One for clients on the same machine.
    Local,
    /// The client wants encryption or SASL first.
    Encrypted,
    /// One between HDFS's datanodes.
    Other(u8),
}

impl Op {
    /// Returns the operation's name, for logs.
    pub fn name(&self) -> &'static str {
        match self {
            Op::Read(_) => "read",
            Op::Write(_) => "write",
            Op::Checksum(_) => "checksum",
            Op::Transfer(_) => "transfer",
            Op::Local => "short-circuit",
            Op::Encrypted | Op::Other(_) => "unsupported",
        }
    }
}

/// Why an operation ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What the client is told; `Success`: nothing, because it is gone or knows.
    pub status: Status,
    pub message: String,
}

impl Failure {
    pub fn new(status: Status, message: impl Into<String>) -> Failure {
        Failure { status, message: message.into() }
    }

    /// The client is gone.
    pub fn gone(message: impl Into<String>) -> Failure {
        Failure::new(Status::Success, message)
    }
}

/// Reads an operation; `None`: the client has closed the connection.
pub async fn read_op(reader: &mut (impl AsyncRead + Unpin)) -> Result<Option<Op>> {
    let version = match reader.read_u16().await {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
        version => version?,
    };
    match version {
        VERSION => {}
        SASL => return Ok(Some(Op::Encrypted)),
        _ => return Err(malformed()),
    }
    let op = match reader.read_u8().await? {
        80 => Op::Write(Box::new(read_message(reader).await?)),
        81 => Op::Read(read_message(reader).await?),
        85 => Op::Checksum(read_message(reader).await?),
        86 => Op::Transfer(read_message(reader).await?),
        87..=89 => Op::Local,
        other => Op::Other(other),
    };
    Ok(Some(op))
}

/// Reads a message with its length before it.
pub async fn read_message<M: Message + Default>(reader: &mut (impl AsyncRead + Unpin)) -> Result<M> {
    read_limited(reader, MAX_OP_BYTES).await
}

/// Reads a message of at most `limit` bytes with its length before it.
pub async fn read_limited<M: Message + Default>(
    reader: &mut (impl AsyncRead + Unpin),
    limit: u64,
) -> Result<M> {
    let mut length = 0;
    for shift in (0..35).step_by(7) {
        let byte = reader.read_u8().await?;
        length |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            break;
        }
    }
    if length > limit {
        return Err(malformed());
    }
    let mut bytes = vec![0; length as usize];
    reader.read_exact(&mut bytes).await?;
    M::decode(Bytes::from(bytes)).map_err(|_| malformed())
}

/// Returns a message with its length before it.
pub fn delimited(message: &impl Message) -> Vec<u8> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(encoded_len_varint(length as u64) + length);
    append(&mut bytes, message);
    bytes
}

/// Adds a message with its length before it.
pub fn append(bytes: &mut Vec<u8>, message: &impl Message) {
    encode_varint(message.encoded_len() as u64, bytes);
    // A vector grows as needed.
    _ = message.encode(bytes);
}

/// Returns the answer to an operation that succeeded.
pub fn success() -> BlockOpResponse {
    BlockOpResponse {
        status: Status::Success.into(),
        first_bad_link: Some(String::new()),
        ..BlockOpResponse::default()
    }
}

/// Returns what the client of an operation may do with its block. An expired token fails with the status `if_expired`.
pub fn verify(
    server: &DataServer,
    header: &BaseHeader,
    if_expired: Status,
) -> std::result::Result<Claims, Failure> {
    let token =
        header.token.as_ref().ok_or_else(|| Failure::new(Status::ErrorAccessToken, "a token is needed"))?;
    server.gateway.blocks.verify(&header.block, token).map_err(|error| match error {
        TokenError::Expired => Failure::new(if_expired, "the token has expired"),
        // Clients fetch a new one after this error.
        TokenError::Invalid(reason) => Failure::new(Status::ErrorAccessToken, reason),
    })
}

fn malformed() -> Error {
    Error::new(ErrorKind::InvalidData, "no operation of HDFS's data transfer protocol")
}

#[cfg(test)]
mod tests {
    use crate::proto::{ClientOperationHeader, ExtendedBlock};

    use super::*;

    async fn read(bytes: &[u8]) -> Result<Option<Op>> {
        read_op(&mut { bytes }).await
    }

    #[tokio::test]
    async fn operations_are_read_by_number() {
        let block = ExtendedBlock { pool_id: "BP-1".into(), block_id: 5, ..ExtendedBlock::default() };
        let base_header = BaseHeader { block, token: None };
        let header = ClientOperationHeader { base_header, client_name: "x".repeat(200) };
        let op = OpReadBlock { header, offset: 1, len: 2, send_checksums: None };
        let mut bytes = vec![0, 28, 81];
        append(&mut bytes, &op);
        assert!(matches!(read(&bytes).await, Ok(Some(Op::Read(read))) if read == op));
        assert!(read(&bytes[..bytes.len() - 1]).await.is_err());
        assert!(matches!(read(&[0, 28, 87]).await, Ok(Some(Op::Local))));
        assert!(matches!(read(&[0, 28, 90]).await, Ok(Some(Op::Other(90)))));
        assert!(matches!(read(&[0xDE, 0xAD, 0xBE, 0xEF]).await, Ok(Some(Op::Encrypted))));
        assert!(matches!(read(&[]).await, Ok(None)));
    }

    #[tokio::test]
    async fn garbage_is_an_error_and_takes_no_memory() {
        for bytes in [
            &b"GET / HTTP/1.1"[..],
            &[0, 27, 81],
            &[0, 28, 81, 0xFF, 0xFF, 0xFF, 0xFF, 0x7F],
            &[0, 28, 81, 2, 9, 9],
        ] {
            assert!(read(bytes).await.is_err(), "{bytes:?}");
        }
    }
}
