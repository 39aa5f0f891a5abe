//! A read buffer below TLS, which asks for at most one record of 16 KiB at a time.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Maximum number of bytes that are sent or received in one system call.
pub(super) const BULK_BYTES: usize = 256 << 10;

/// A stream that receives large messages in large pieces. It has a buffer only while bytes wait in it, so idle connections take
/// no memory, and small messages are not copied.
#[derive(Debug)]
pub(super) struct BulkReader<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Number of bytes in the buffer that were passed on.
    taken: usize,
    /// The last read of the stream brought all that the caller had room for.
    expects_more: bool,
}

impl<S> BulkReader<S> {
    pub(super) fn new(stream: S) -> BulkReader<S> {
        BulkReader { stream, buffer: Vec::new(), taken: 0, expects_more: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BulkReader<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.buffer.is_empty() {
            if !this.expects_more {
                ready!(Pin::new(&mut this.stream).poll_read(cx, into))?;
                this.expects_more = into.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = Vec::with_capacity(BULK_BYTES);
            let received = ready!(pin!(this.stream.read_buf(&mut buffer)).poll(cx))?;
            (this.buffer, this.expects_more) = (buffer, received >= into.remaining());
        }
        let end = this.buffer.len().min(this.taken + into.remaining());
        into.put_slice(&this.buffer[this.taken..end]);
        this.taken = end;
        if end == this.buffer.len() {
            (this.buffer, this.taken) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BulkReader<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_message_takes_few_reads_and_leaves_no_buffer() {
        let sent: Vec<u8> = (0..1 << 20).map(|at| (at % 251) as u8).collect();
        let (mut reader, mut record) = (BulkReader::new(&sent[..]), [0; 16_406]);
        let (mut received, mut unread) = (Vec::new(), Vec::new());
        while received.len() < sent.len() {
            let length = reader.read(&mut record).await.unwrap();
            assert!(length > 0);
            received.extend_from_slice(&record[..length]);
            unread.push(reader.stream.len());
        }
        unread.dedup();
        assert!(received == sent);
        assert_eq!((unread.len(), reader.buffer.capacity()), (5, 0));
        assert_eq!(reader.read(&mut record).await.unwrap(), 0);
    }
}
