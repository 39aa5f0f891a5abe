//! Ends an HTTP/2 connection whose peer is silent.
//!
//! The library limits the time until the answer to a ping, but on a slow link a ping waits behind megabytes. So pings
//! only make an idle peer speak, and any received byte counts as a sign of life. The sender of a long transfer would
//! still hear nothing, so its receiver sends heartbeats: frames of an unknown type, which are ignored (RFC 9113, 5.5).

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tower_service::Service;

use super::{Connector, Network, Stream, congestion_silence};

/// Silence after which a client has to send a ping; a server waits twice as long.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The library's limit for the answer to a ping: enough for a full window on the slowest link.
pub const PING_TIMEOUT: Duration = Duration::from_secs(600);
/// Silence after a ping at which a near peer counts as gone.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// A heartbeat is due when input has been unanswered for so long, and is more than pings.
const HEARTBEAT_AFTER: Duration = Duration::from_millis(500);
const HEARTBEAT_AFTER_BYTES: usize = 1 << 10;

const CLIENT_PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// An empty frame of an unassigned type.
const HEARTBEAT: [u8; FRAME_HEADER_BYTES] = [0, 0, 0, 0xf7, 0, 0, 0, 0, 0];
/// The types HEADERS, PUSH_PROMISE and CONTINUATION. No other frame may come between them before [`END_HEADERS`].
const FIELD_BLOCK_TYPES: [u8; 3] = [1, 5, 9];
const END_HEADERS: u8 = 4;
/// Type and flags of the frame that acknowledges settings.
const SETTINGS_ACK: (u8, u8) = (4, 1);

/// A [`Connector`] whose connections fail when the server is silent.
#[derive(Debug, Clone)]
pub(super) struct KeepaliveConnector(pub Arc<dyn Network>);

impl Service<http::Uri> for KeepaliveConnector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let connecting = Connector(self.0.clone()).call(uri);
        Box::pin(async move {
            let stream = connecting.await?.into_inner();
            Ok(TokioIo::new(Box::new(Keepalive::of_client(stream)) as Stream))
        })
    }
}

/// An HTTP/2 connection whose reads fail when the peer is silent. One task has to read and write it.
#[derive(Debug)]
pub struct Keepalive {
    stream: Stream,
    ping_interval: Duration,
    silence_timeout: Duration,
    /// The start and the received frames, until the peer has acknowledged the settings, which takes a round trip.
    greeting: Option<(Instant, FramePosition)>,
    peer: Peer,
    timer: Pin<Box<Sleep>>,
    /// When the first bytes after the last write arrived, and how many have since.
    unanswered: Option<(Instant, usize)>,
    sent: FramePosition,
    /// The rest of a heartbeat.
    unsent: &'static [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peer {
    /// A client before its greeting, for which the server has a limit of its own.
    New,
    Heard(Instant),
    /// The timeout starts only here, so that a suspension of this process does not count.
    Pinged,
}

impl Keepalive {
    /// Wraps an accepted connection.
    pub fn of_server(stream: Stream) -> Keepalive {
        Keepalive {
            stream,
            ping_interval: PING_INTERVAL * 2,
            silence_timeout: SILENCE_TIMEOUT,
            greeting: Some((Instant::now(), FramePosition::of_client())),
            peer: Peer::New,
            timer: Box::pin(sleep(PING_INTERVAL)),
            unanswered: None,
            sent: FramePosition::default(),
            unsent: &[],
        }
    }

    fn of_client(stream: Stream) -> Keepalive {
        Keepalive {
            ping_interval: PING_INTERVAL,
            greeting: Some((Instant::now(), FramePosition::default())),
            peer: Peer::Heard(Instant::now()),
            sent: FramePosition::of_client(),
            ..Keepalive::of_server(stream)
        }
    }

    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while self.peer != Peer::New {
            ready!(self.timer.as_mut().poll(cx));
            let Peer::Heard(heard) = self.peer else {
                return Poll::Ready(io::Error::new(ErrorKind::TimedOut, "keep-alive timed out"));
            };
            if heard.elapsed() < self.ping_interval {
                self.timer.as_mut().reset(heard + self.ping_interval);
            } else {
                self.peer = Peer::Pinged;
                self.timer.as_mut().reset(Instant::now() + self.silence_timeout);
            }
        }
        Poll::Pending
    }

    fn record_input(&mut self, bytes: &[u8]) {
        if let Some((begun, received)) = &mut self.greeting {
            received.advance(bytes);
            if received.has_settings_ack {
                self.silence_timeout += congestion_silence(begun.elapsed());
                self.greeting = None;
            }
        }

        let now = Instant::now();
        if std::mem::replace(&mut self.peer, Peer::Heard(now)) == Peer::Pinged {
            self.timer.as_mut().reset(now + self.ping_interval);
        }

        let (since, total) = self.unanswered.get_or_insert((now, 0));
        *total += bytes.len();
        let is_due = now >= *since + HEARTBEAT_AFTER && *total >= HEARTBEAT_AFTER_BYTES;
        if is_due && self.unsent.is_empty() && self.sent.is_between_frames() {
            self.unsent = &HEARTBEAT;
            self.unanswered = None;
        }
    }

    fn poll_heartbeat(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, self.unsent))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                written => self.unsent = &self.unsent[written..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Keepalive {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        if Pin::new(&mut self.stream).poll_read(cx, into)?.is_pending() {
            return self.poll_silence(cx).map(Err);
        }

        self.record_input(&into.filled()[before..]);
        if !self.unsent.is_empty() {
            // The next call sends the rest, or gets the error.
            let _ = self.poll_flush(cx);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Keepalive {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_heartbeat(cx))?;
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts))?;
        self.unanswered = None;

        let mut left = written;
        for part in parts {
            let length = part.len().min(left);
            self.sent.advance(&part[..length]);
            left -= length;
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_heartbeat(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A position in a sequence of HTTP/2 frames.
#[derive(Debug, Default)]
struct FramePosition {
    /// The start of the next header.
    header: Vec<u8>,
    payload_left: usize,
    /// Whether any frame may follow the last header's. The first one has to be SETTINGS.
    allows_any: bool,
    has_settings_ack: bool,
}

impl FramePosition {
    fn of_client() -> FramePosition {
        FramePosition { payload_left: CLIENT_PREFACE_BYTES, ..FramePosition::default() }
    }

    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.payload_left.min(bytes.len());
            self.payload_left -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { return };
            bytes = rest;

            self.header.push(byte);
            if let [high, middle, low, kind, flags, _, _, _, _] = self.header[..] {
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.allows_any = !FIELD_BLOCK_TYPES.contains(&kind) || flags & END_HEADERS != 0;
                self.has_settings_ack |= (kind, flags) == SETTINGS_ACK;
                self.header.clear();
            }
        }
    }

    fn is_between_frames(&self) -> bool {
        self.allows_any && self.header.is_empty() && self.payload_left == 0
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    fn frame(kind: u8, flags: u8, length: u8) -> Vec<u8> {
        [vec![0, 0, length, kind, flags, 0, 0, 0, 0], vec![1; length.into()]].concat()
    }

    #[test]
    fn a_heartbeat_splits_no_frame_and_no_field_block() {
        let bytes = [
            vec![0; CLIENT_PREFACE_BYTES],
            frame(4, 0, 6),
            frame(1, 0, 2),
            frame(9, END_HEADERS, 1),
            frame(0, 0, 0),
        ]
        .concat();
        for step in [1, 7, 100] {
            for end in 0..=bytes.len() {
                let mut position = FramePosition::of_client();
                bytes[..end].chunks(step).for_each(|part| position.advance(part));
                assert_eq!(position.is_between_frames(), [39, 60, 69].contains(&end), "{end}");
            }
        }
    }

    #[tokio::test]
    async fn a_receiver_sends_heartbeats_and_fails_on_silence() {
        let (near, mut far) = duplex(1 << 16);
        let mut server = Keepalive::of_server(Box::new(near));
        server.write_all(&frame(4, 0, 0)).await.unwrap();
        for pause in [Duration::ZERO, HEARTBEAT_AFTER] {
            sleep(pause).await;
            far.write_all(&[0; HEARTBEAT_AFTER_BYTES]).await.unwrap();
            server.read_exact(&mut [0; HEARTBEAT_AFTER_BYTES]).await.unwrap();
        }

        server.ping_interval = Duration::ZERO;
        server.silence_timeout = Duration::ZERO;
        assert_eq!(server.read_u8().await.unwrap_err().kind(), ErrorKind::TimedOut);

        drop(server);
        let mut sent = Vec::new();
        far.read_to_end(&mut sent).await.unwrap();
        assert_eq!(sent, [frame(4, 0, 0), HEARTBEAT.to_vec()].concat());
    }
}
