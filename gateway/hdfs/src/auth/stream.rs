//! The two halves of a connection, which sign or encrypt its bytes once a login has agreed on that.

use std::io::{self, Error, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_gateway::budget::Budget;
use ctr::cipher::{KeyIvInit, StreamCipher};
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// Maximum size of a wrapped message in bytes. Java wraps a whole call or packet, whatever size the login has agreed on.
const MAX_WRAPPED_BYTES: usize = 17 << 20;
/// Size up to which a wrapped message needs no budget, in bytes: a usual packet never waits.
const FREE_BYTES: usize = 128 << 10;
/// Time for a wrapped message to arrive once it has begun.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for a refused client to read the cause.
const LINGER: Duration = Duration::from_secs(2);

type Aes = ctr::Ctr128BE<aes::Aes128>;
type SharedLayer = Arc<Mutex<dyn Layer>>;

/// Protects single messages, in their order. An error is its cause, and ends the connection.
pub trait Layer: Send + 'static {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String>;
    fn unwrap(&mut self, wrapped: &[u8]) -> Result<Vec<u8>, String>;
}

/// How a port puts wrapped messages into frames, which begin with 4 bytes of length.
#[derive(Clone, Copy)]
pub struct Framing {
    /// Returns a frame with its length.
    pub encode: fn(Vec<u8>) -> Vec<u8>,
    /// Takes a frame without its length.
    pub decode: fn(Bytes) -> Option<Bytes>,
}

impl Framing {
    /// Frames with nothing but the message.
    pub const BARE: Framing = Framing {
        encode: |wrapped| [&(wrapped.len() as u32).to_be_bytes()[..], &wrapped].concat(),
        decode: Some,
    };
}

/// A key of AES, and the first value of its counter.
pub type AesSecret = ([u8; 16], [u8; 16]);

/// What a login has agreed on for the rest of the connection.
pub enum Channel {
    Plain,
    Wrapped(SharedLayer, Framing, Budget),
    Aes { input: AesSecret, output: AesSecret },
}

impl Channel {
    /// Returns the channel with this layer, if there is one.
    pub fn of(layer: Option<impl Layer>, framing: Framing, budget: &Budget) -> Channel {
        layer.map_or(Channel::Plain, |layer| {
            Channel::Wrapped(Arc::new(Mutex::new(layer)), framing, budget.clone())
        })
    }

    pub fn split(self, stream: TcpStream) -> (Input, Output) {
        let (socket, writer) = stream.into_split();
        let aes = |(key, counter): AesSecret| Box::new(Aes::new(&key.into(), &counter.into()));
        let (input, encoder) = match self {
            Channel::Plain => (Input::Plain(socket), Encoder::Plain),
            Channel::Aes { input, output } => (Input::Aes(socket, aes(input)), Encoder::Aes(aes(output))),
            Channel::Wrapped(layer, framing, budget) => {
                let reader =
                    Unwrapper { socket: BufReader::new(socket), layer: Arc::clone(&layer), framing, budget };
                let messages = futures::stream::try_unfold(reader, Unwrapper::next).boxed();
                (Input::Wrapped { messages, rest: Bytes::new() }, Encoder::Wrapped(layer, framing))
            }
        };
        (input, Output { socket: writer, encoder })
    }
}

/// The bytes from a client.
pub enum Input {
    Plain(OwnedReadHalf),
    Aes(OwnedReadHalf, Box<Aes>),
    Wrapped { messages: BoxStream<'static, io::Result<Bytes>>, rest: Bytes },
}

impl AsyncRead for Input {
    fn poll_read(
        self: Pin<&mut Input>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Input::Plain(socket) => return Pin::new(socket).poll_read(context, buffer),
            Input::Aes(socket, cipher) => {
                let old = buffer.filled().len();
                ready!(Pin::new(socket).poll_read(context, buffer))?;
                cipher.apply_keystream(&mut buffer.filled_mut()[old..]);
            }
            Input::Wrapped { messages, rest } => {
                while rest.is_empty()
                    && let Some(message) = ready!(messages.poll_next_unpin(context))
                {
                    *rest = message?;
                }
                buffer.put_slice(&rest.split_to(rest.len().min(buffer.remaining())));
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// A message, which counts against the budget until all of it is read.
struct Unwrapped {
    message: Vec<u8>,
    _memory: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Unwrapped {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

struct Unwrapper {
    socket: BufReader<OwnedReadHalf>,
    layer: SharedLayer,
    framing: Framing,
    budget: Budget,
}

impl Unwrapper {
    async fn next(mut self) -> io::Result<Option<(Bytes, Unwrapper)>> {
        if self.socket.fill_buf().await?.is_empty() {
            return Ok(None);
        }
        let length = self.socket.read_u32().await? as usize;
        if length > MAX_WRAPPED_BYTES {
            return Err(invalid(format!(
                "a wrapped message of {length} bytes is over the limit of {MAX_WRAPPED_BYTES}"
            )));
        }
        let memory = if length > FREE_BYTES { Some(self.budget.reserve(length).await?) } else { None };
        let mut frame = vec![0; length];
        timeout(MESSAGE_TIMEOUT, self.socket.read_exact(&mut frame)).await??;
        let wrapped = (self.framing.decode)(frame.into()).ok_or_else(|| {
            invalid(
                "a message is not wrapped; the client may support only the protection `authentication`"
                    .into(),
            )
        })?;
        let message = self.layer.lock().unwrap(&wrapped).map_err(invalid)?;
        Ok(Some((Bytes::from_owner(Unwrapped { message, _memory: memory }), self)))
    }
}

fn invalid(cause: String) -> Error {
    Error::new(ErrorKind::InvalidData, cause)
}

/// The bytes to a client. Nothing may follow a write that has failed or was cancelled.
pub struct Output {
    socket: OwnedWriteHalf,
    encoder: Encoder,
}

enum Encoder {
    Plain,
    Aes(Box<Aes>),
    Wrapped(SharedLayer, Framing),
}

impl Output {
    pub async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.write_all_buf(&mut bytes).await
    }

    pub async fn write_all_buf(&mut self, bytes: &mut impl Buf) -> io::Result<()> {
        let length = bytes.remaining();
        let encoded = match &mut self.encoder {
            _ if length == 0 => return Ok(()),
            Encoder::Plain => return self.socket.write_all_buf(bytes).await,
            Encoder::Aes(cipher) => {
                let mut copy = Vec::from(bytes.copy_to_bytes(length));
                cipher.apply_keystream(&mut copy);
                copy
            }
            Encoder::Wrapped(layer, framing) => {
                (framing.encode)(layer.lock().wrap(&bytes.copy_to_bytes(length)).map_err(invalid)?)
            }
        };
        self.socket.write_all(&encoded).await
    }

    pub async fn shutdown(&mut self) -> io::Result<()> {
        self.socket.shutdown().await
    }
}

/// Sends a last message. Closing a socket with unread bytes would reset the connection, and the client would lose it.
pub async fn dismiss(mut stream: TcpStream, last: &[u8]) {
    let sent = async {
        stream.write_all(last).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    _ = timeout(LINGER, sent).await;
}

#[cfg(test)]
mod tests {
    use super::super::digest_layer::tests::pair;
    use super::*;

    /// Returns what a server reads of a client's writes.
    async fn pass(client: Channel, server: Channel, writes: &[&[u8]]) -> io::Result<Vec<u8>> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let (_, mut output) = client.split(TcpStream::connect(listener.local_addr()?).await?);
        let (mut input, _output) = server.split(listener.accept().await?.0);
        for bytes in writes {
            output.write_all(bytes).await?;
        }
        output.shutdown().await?;
        let mut read = Vec::new();
        input.read_to_end(&mut read).await.map(|_| read)
    }

    fn wrapped(layer: impl Layer) -> Channel {
        Channel::of(Some(layer), Framing::BARE, &Budget::new(0))
    }

    #[tokio::test]
    async fn wrapped_writes_of_any_length_form_one_stream() {
        let content: Vec<u8> = (0..100).collect();
        let writes: Vec<&[u8]> = (0..20).chain([100]).map(|length| &content[..length]).collect();
        for (client, server) in [pair(false), pair(true)] {
            assert_eq!(pass(wrapped(client), wrapped(server), &writes).await.unwrap(), writes.concat());
        }
    }

    #[tokio::test]
    async fn plain_and_oversized_frames_end_a_wrapped_stream() {
        for frame in [&b"\0\0\0\x02hi"[..], b"\x7f\0\0\0"] {
            let error = pass(Channel::Plain, wrapped(pair(false).1), &[frame]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
        }
    }

    /// The first two blocks of F.5.1 in NIST SP 800-38A.
    #[tokio::test]
    async fn aes_counts_on_across_writes_in_both_directions() {
        let blocks = |numbers: [u128; 2]| numbers.map(u128::to_be_bytes);
        let secret = blocks([0x2b7e151628aed2a6abf7158809cf4f3c, 0xf0f1f2f3f4f5f6f7f8f9fafbfcfdfeff]).into();
        let plain = blocks([0x6bc1bee22e409f96e93d7e117393172a, 0xae2d8a571e03ac9c9eb76fac45af8e51]).concat();
        let encrypted =
            blocks([0x874d6191b620e3261bef6864990db6ce, 0x9806f66b7970fdff8617187bb9fffdff]).concat();
        let aes = || Channel::Aes { input: secret, output: secret };
        assert_eq!(pass(aes(), Channel::Plain, &[&plain[..5], &plain[5..]]).await.unwrap(), encrypted);
        assert_eq!(pass(Channel::Plain, aes(), &[&encrypted]).await.unwrap(), plain);
    }
}
