//! Reads frames: 4 bytes with a length, then as many bytes.
//!
//! A client that announces much and sends little costs little: memory is taken in steps, as the bytes arrive, and for
//! all connections together from one budget.

use std::io::{Error, ErrorKind, Result};
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway::budget::Budget;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// Maximum length of a frame in bytes, as HDFS has it.
pub const MAX_FRAME: usize = 128 << 20;
/// Number of bytes that are read at once. Most frames fit; larger ones are read past the buffer. Each connection has it.
const BUFFER: usize = 512;
/// Maximum number of bytes by which a frame's memory grows before they have arrived.
const STEP: usize = 256 << 10;
/// Time for each step to arrive.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A frame with the memory that it takes.
#[derive(Debug)]
pub struct Frame {
    /// The content, without the length.
    pub bytes: Bytes,
    /// The memory of the content.
    pub memory: OwnedSemaphorePermit,
}

/// Reads the frames of a connection.
#[derive(Debug)]
pub struct FrameReader<R> {
    input: BufReader<R>,
    budget: Budget,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads from `input`.
    pub fn new(input: R, budget: Budget) -> FrameReader<R> {
        FrameReader { input: BufReader::with_capacity(BUFFER, input), budget }
    }

    /// Waits until the next byte has arrived; `false` if the client has closed the connection. May be dropped and called again.
    pub async fn wait(&mut self) -> Result<bool> {
        Ok(!self.input.fill_buf().await?.is_empty())
    }

    /// Reads a fixed number of bytes.
    pub async fn exactly<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        step(self.input.read_exact(&mut bytes)).await?;
        Ok(bytes)
    }

    /// Reads a frame.
    pub async fn frame(&mut self) -> Result<Frame> {
        let length = u32::from_be_bytes(self.exactly().await?) as usize;
        if length > MAX_FRAME {
            let why = format!("a frame of {length} bytes is over the limit of {MAX_FRAME}");
            return Err(Error::new(ErrorKind::InvalidData, why));
        }
        let mut memory = self.budget.reserve(length.clamp(1, STEP)).await?;
        let mut bytes = Vec::with_capacity(length.min(STEP));
        while bytes.len() < length {
            let (old, next) = (bytes.len(), length.min(bytes.len() + STEP));
            if old > 0 {
                memory.merge(self.budget.reserve(next - old).await?);
            }
            bytes.resize(next, 0);
            step(self.input.read_exact(&mut bytes[old..])).await?;
        }
        Ok(Frame { bytes: bytes.into(), memory })
    }
}

async fn step(read: impl Future<Output = Result<usize>>) -> Result<()> {
    let slow = || Error::new(ErrorKind::TimedOut, "the rest of a message did not arrive");
    timeout(STEP_TIMEOUT, read).await.map_err(|_| slow())?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(input: &[u8], kib: usize) -> Result<Bytes> {
        FrameReader::new(input, Budget::new(kib)).frame().await.map(|frame| frame.bytes)
    }

    #[tokio::test]
    async fn frames_are_read_whole_whatever_their_length() {
        for length in [0, 1, BUFFER, BUFFER + 1, STEP, STEP + 1, 3 * STEP + 7] {
            let content: Vec<u8> = (0..length).map(|index| index as u8).collect();
            let input = [&(length as u32).to_be_bytes()[..], &content, b"next"].concat();
            let mut frames = FrameReader::new(&input[..], Budget::new(1 << 20));
            assert_eq!(frames.frame().await.unwrap().bytes, content);
            assert_eq!(&frames.exactly().await.unwrap(), b"next");
            assert!(!frames.wait().await.unwrap());
        }
    }

    #[tokio::test]
    async fn a_length_over_the_limit_is_an_error_and_takes_no_memory() {
        let error = read(&(MAX_FRAME as u32 + 1).to_be_bytes(), 1).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
        assert_eq!(read(&[0, 0, 0, 9, 1], 1).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }

    #[tokio::test]
    async fn the_frames_of_all_connections_share_their_memory() {
        let budget = Budget::new(2);
        let input = [&2048_u32.to_be_bytes()[..], &[0; 2048]].concat();
        let first = FrameReader::new(&input[..], budget.clone()).frame().await.unwrap();
        let mut frames = FrameReader::new(&input[..], budget.clone());
        assert!(timeout(Duration::from_millis(10), frames.frame()).await.is_err());
        drop(first);
        assert!(FrameReader::new(&input[..], budget).frame().await.is_ok());
    }
}
