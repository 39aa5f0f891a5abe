//! The machine's network, with a count of what passes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use cairn_host::net::{Listener, Network, Stream};
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What all datanodes have sent and received.
#[derive(Debug, Default)]
pub struct Traffic {
    bytes: AtomicU64,
    /// Reads and writes that have moved bytes.
    messages: AtomicU64,
}

impl Traffic {
    /// Returns the messages and the bytes so far.
    pub fn so_far(&self) -> (u64, u64) {
        (self.messages.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }

    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.messages.fetch_add(u64::from(bytes > 0), Ordering::Relaxed);
    }
}

/// A network, or one of its connections.
#[derive(Debug)]
pub struct Counted<T>(pub T, pub Arc<Traffic>);

impl Network for Counted<Arc<dyn Network>> {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let (connecting, traffic) = (self.0.connect(address), self.1.clone());
        Box::pin(async move { Ok(Box::new(Counted(connecting.await?, traffic)) as Stream) })
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }
}

impl AsyncRead for Counted<Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        self.1.add(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Counted<Stream> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write(cx, bytes))?;
        self.1.add(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
