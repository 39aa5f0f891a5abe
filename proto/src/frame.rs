//! The data plane's frame: two little-endian lengths, a protobuf header, a raw payload.
//!
//! ```text
//! u32 header length | u32 payload length | header | payload
//! ```
//!
//! The lengths are checked before anything is allocated, so that no peer can make a node reserve memory.
//!
//! [`encode_head`] and [`FrameDecoder`] use no connection, so that blocking, asynchronous and simulated ones
//! carry the same frames.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::limits::{MAX_HEADER, MAX_PAYLOAD};
use crate::{Error, ErrorCode, Result};

/// Bytes before the header.
pub const PREFIX_BYTES: usize = 8;

/// The two lengths at the start of a frame, checked against the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lengths {
    /// Bytes of the protobuf header.
    pub header: usize,
    /// Bytes of the payload.
    pub payload: usize,
}

impl Lengths {
    /// Reads and checks a frame's prefix.
    pub fn parse(prefix: [u8; PREFIX_BYTES]) -> Result<Lengths> {
        let [a, b, c, d, e, f, g, h] = prefix;
        let header = u32::from_le_bytes([a, b, c, d]) as usize;
        let payload = u32::from_le_bytes([e, f, g, h]) as usize;
        if header > MAX_HEADER || payload > MAX_PAYLOAD {
            let detail = format!("frame of {header} header and {payload} payload bytes");
            return Err(ErrorCode::TooLarge.because(detail));
        }
        Ok(Lengths { header, payload })
    }
}

/// Encodes the prefix and the header of a frame whose payload of `payload` bytes is written right after
/// them.
pub fn encode_head(header: &impl Message, payload: usize) -> Result<Bytes> {
    let length = header.encoded_len();
    if length > MAX_HEADER || payload > MAX_PAYLOAD {
        return Err(
            ErrorCode::TooLarge.because(format!("frame of {length} header and {payload} payload bytes"))
        );
    }
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u32_le(length as u32);
    out.put_u32_le(payload as u32);
    header.encode(&mut out).expect("the buffer has room for the encoded length");
    Ok(out.freeze())
}

/// Decodes a complete header.
pub fn decode_header<M: Message + Default>(header: &[u8]) -> Result<M> {
    M::decode(header).map_err(|error| ErrorCode::Malformed.because(format!("frame header: {error}")))
}

/// Returns the error of a connection that ends within a frame.
pub fn cut_off() -> Error {
    ErrorCode::Unavailable.because("connection: closed within a frame")
}

/// Decodes the frames of one direction of a connection.
///
/// The connection's owner reads into [`space`](FrameDecoder::space) until [`head`](FrameDecoder::head)
/// returns a header. The payload comes next: [`payload`](FrameDecoder::payload) moves its buffered start to
/// the destination, where the owner reads the rest directly, so that a large payload is not copied.
#[derive(Debug)]
pub struct FrameDecoder {
    /// The bytes from `start` to `end` are received and not decoded yet.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Lengths of the frame whose header is not complete yet.
    lengths: Option<Lengths>,
}

impl FrameDecoder {
    /// Creates a decoder that buffers up to `read_ahead` bytes, or one header if that is larger.
    pub fn new(read_ahead: usize) -> FrameDecoder {
        FrameDecoder { buffer: vec![0; read_ahead.max(PREFIX_BYTES)], start: 0, end: 0, lengths: None }
    }

    /// Returns the free part of the buffer. It is not empty if the last [`head`](FrameDecoder::head) was not
    /// complete, or if the buffer [is empty](FrameDecoder::is_empty).
    pub fn space(&mut self) -> &mut [u8] {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        &mut self.buffer[self.end..]
    }

    /// Records that `count` bytes were read into [`space`](FrameDecoder::space).
    pub fn received(&mut self, count: usize) {
        debug_assert!(count <= self.buffer.len() - self.end, "more bytes than there was space for");
        self.end += count;
    }

    /// Decodes the next frame's header, and returns it with the length of the payload. `None`: more bytes are
    /// needed.
    pub fn head<M: Message + Default>(&mut self) -> Result<Option<(M, usize)>> {
        let lengths = match self.lengths {
            Some(lengths) => lengths,
            None => {
                let Some((prefix, _)) = self.buffered().split_first_chunk() else { return Ok(None) };
                let lengths = Lengths::parse(*prefix)?;
                self.start += PREFIX_BYTES;
                *self.lengths.insert(lengths)
            }
        };
        let Some(header) = self.buffered().get(..lengths.header) else {
            if self.buffer.len() < lengths.header {
                self.buffer.resize(lengths.header, 0);
            }
            return Ok(None);
        };
        let header = decode_header(header)?;
        self.start += lengths.header;
        self.lengths = None;
        Ok(Some((header, lengths.payload)))
    }

    /// Moves buffered bytes of the payload to `into`, which takes no more than the payload's missing part.
    pub fn payload(&mut self, into: &mut impl BufMut) {
        let count = into.remaining_mut().min(self.end - self.start);
        into.put_slice(&self.buffer[self.start..self.start + count]);
        self.start += count;
    }

    /// Whether all received bytes are decoded.
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Whether the next frame is buffered completely.
    pub fn has_frame(&self) -> bool {
        let (lengths, rest) = match (self.lengths, self.buffered().split_first_chunk()) {
            (Some(lengths), _) => (Ok(lengths), self.buffered()),
            (None, Some((prefix, rest))) => (Lengths::parse(*prefix), rest),
            (None, None) => return false,
        };
        // An invalid prefix is rejected without waiting, too.
        lengths.map_or(true, |lengths| rest.len() >= lengths.header + lengths.payload)
    }

    /// Fails if the connection has ended within a frame's head.
    pub fn finish(&self) -> Result<()> {
        if self.is_empty() && self.lengths.is_none() { Ok(()) } else { Err(cut_off()) }
    }

    fn buffered(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;
    use crate::data::{Ack, Data, Response, response};

    fn lengths(header: u32, payload: u32) -> Result<Lengths> {
        let mut prefix = [0; PREFIX_BYTES];
        prefix[..4].copy_from_slice(&header.to_le_bytes());
        prefix[4..].copy_from_slice(&payload.to_le_bytes());
        Lengths::parse(prefix)
    }

    #[test]
    fn a_head_reads_back() {
        let sent = Response { kind: Some(response::Kind::Ack(Ack { length: 7, synced: 3, grant: None })) };
        let head = encode_head(&sent, 99).unwrap();
        let read = Lengths::parse(head[..PREFIX_BYTES].try_into().unwrap()).unwrap();
        assert_eq!(read, Lengths { header: head.len() - PREFIX_BYTES, payload: 99 });
        assert_eq!(decode_header::<Response>(&head[PREFIX_BYTES..]).unwrap(), sent);
    }

    #[test]
    fn huge_lengths_are_refused_before_allocation() {
        assert_eq!(lengths(u32::MAX, 0).unwrap_err().code, ErrorCode::TooLarge);
        assert_eq!(lengths(0, MAX_PAYLOAD as u32 + 1).unwrap_err().code, ErrorCode::TooLarge);
        assert!(lengths(MAX_HEADER as u32, MAX_PAYLOAD as u32).is_ok());
    }

    #[test]
    fn garbage_is_malformed() {
        assert_eq!(decode_header::<Response>(&[0xff; 9]).unwrap_err().code, ErrorCode::Malformed);
    }

    fn ack(length: u64) -> Response {
        Response { kind: Some(response::Kind::Ack(Ack { length, synced: 0, grant: None })) }
    }

    /// Decodes all frames of a connection that delivers `step` bytes at a time.
    fn decode(mut wire: &[u8], read_ahead: usize, step: usize) -> Result<Vec<(Response, Vec<u8>)>> {
        let mut decoder = FrameDecoder::new(read_ahead);
        let mut frames = Vec::new();
        let read = |wire: &mut &[u8], into: &mut [u8]| {
            let count = step.min(wire.len()).min(into.len());
            wire.copy_to_slice(&mut into[..count]);
            count
        };
        loop {
            let Some((header, length)) = decoder.head()? else {
                assert!(!decoder.has_frame() && !decoder.space().is_empty());
                let count = read(&mut wire, decoder.space());
                if count == 0 {
                    return decoder.finish().map(|()| frames);
                }
                decoder.received(count);
                continue;
            };
            let mut payload = vec![0; length];
            let mut rest = &mut payload[..];
            decoder.payload(&mut rest);
            while !rest.is_empty() {
                let count = read(&mut wire, rest);
                if count == 0 {
                    return Err(cut_off());
                }
                rest = &mut std::mem::take(&mut rest)[count..];
            }
            frames.push((header, payload));
        }
    }

    #[test]
    fn frames_decode_however_their_bytes_arrive() {
        let crcs = (0..100).map(|i| u32::MAX - i).collect();
        let long = Response {
            kind: Some(response::Kind::Data(Data { offset: 1, crcs, last: true, may_stay: false })),
        };
        let sent = [(ack(1), vec![]), (long, vec![7; 300]), (Response::default(), vec![8]), (ack(2), vec![])];
        let mut wire = Vec::new();
        for (header, payload) in &sent {
            wire.extend_from_slice(&encode_head(header, payload.len()).unwrap());
            wire.extend_from_slice(payload);
        }
        for read_ahead in [0, 9, 100, 4096] {
            for step in [1, 2, 7, 64, 4096] {
                assert_eq!(decode(&wire, read_ahead, step).unwrap(), sent, "{read_ahead} {step}");
            }
        }
        for end in 1..wire.len() {
            let whole = decode(&wire[..end], 64, 50).map(|frames| frames.len());
            match whole {
                Ok(count) => assert!(count < sent.len()),
                Err(error) => assert_eq!(error.code, ErrorCode::Unavailable),
            }
        }
    }

    #[test]
    fn a_frame_is_there_when_its_payload_is() {
        let mut decoder = FrameDecoder::new(64);
        let mut wire = encode_head(&ack(1), 3).unwrap().to_vec();
        wire.extend_from_slice(b"abc");
        for &byte in &wire {
            assert!(!decoder.has_frame());
            decoder.space()[0] = byte;
            decoder.received(1);
        }
        assert!(decoder.has_frame());
        assert_eq!(decoder.head::<Response>().unwrap(), Some((ack(1), 3)));
        let mut payload = Vec::new();
        decoder.payload(&mut (&mut payload).limit(3));
        assert_eq!(payload, b"abc");
        assert!(decoder.is_empty() && decoder.finish().is_ok());
    }
}
