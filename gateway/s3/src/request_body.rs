//! The body of a request on its way to the part that knows the protocol.
//!
//! Clients sign the parts of a body, called chunks, one by one (`aws-chunked`), and a chunk has to be in memory to be
//! verified. So its size is limited here. A large one without a signature is split, because the library reads only 32 bits
//! of a size. A body that nobody wants is read to its end, because a client that sends it may not read the response before.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_gateway::budget::Budget;
use http::{HeaderMap, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::memory::Reservation;

/// Maximum size of a signed chunk, in bytes. SDKs send up to 1 MiB.
pub const MAX_CHUNK: u64 = 16 << 20;
/// Size up to which the reservation of a request covers its chunks, in bytes.
const USUAL_CHUNK: u64 = 1 << 20;
/// Maximum length of the line before a chunk, in bytes.
const MAX_LINE: usize = 1024;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a request.
pub struct RequestBody {
    body: Option<Incoming>,
    chunks: Option<ChunkSizes>,
    /// The client waits for "100 Continue", and sends nothing after another answer.
    waits: bool,
    budget: Budget,
    /// The size of the largest chunk so far, with the memory for it.
    reserved: (u64, Reservation),
}

impl RequestBody {
    /// Wraps the body of a request with these headers.
    pub fn new(body: Incoming, headers: &HeaderMap, budget: Budget) -> RequestBody {
        let content = headers.get("x-amz-content-sha256").map(|value| value.as_bytes()).unwrap_or_default();
        let chunks = content.starts_with(b"STREAMING-").then(|| ChunkSizes {
            unsigned: content.starts_with(b"STREAMING-UNSIGNED-"),
            ..ChunkSizes::default()
        });
        RequestBody {
            body: Some(body),
            chunks,
            waits: headers.contains_key(header::EXPECT),
            budget,
            reserved: (USUAL_CHUNK, None),
        }
    }

    /// Takes the memory for an unusually large chunk. The request holds memory already, so it must not wait for more.
    fn reserve(&mut self) -> Result<(), BoxError> {
        let largest = self.chunks.as_ref().map_or(0, |chunks| chunks.largest);
        if largest > self.reserved.0 {
            self.reserved = (largest, Some(self.budget.try_reserve(largest as usize).ok_or("SlowDown")?));
        }
        Ok(())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        loop {
            if let Some(data) = self.chunks.as_mut().and_then(|chunks| chunks.checked.pop_front()) {
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            let Some(body) = &mut self.body else { return Poll::Ready(None) };
            let frame = ready!(Pin::new(body).poll_frame(context));
            // Something was sent, so the client does not wait any more.
            self.waits = false;
            let frame = match frame {
                Some(Ok(frame)) => frame,
                other => {
                    self.body = None;
                    return Poll::Ready(other.map(|result| result.map_err(Into::into)));
                }
            };
            match (&mut self.chunks, frame.data_ref()) {
                (Some(chunks), Some(data)) => chunks.check(data.clone())?,
                _ => return Poll::Ready(Some(Ok(frame))),
            }
            self.reserve()?;
        }
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_none() && self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.chunks {
            Some(_) => SizeHint::default(),
            None => self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint),
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(rest) = self.body.take().filter(|_| !self.waits) {
            cairn_gateway::http::discard(rest);
        }
    }
}

/// Follows the chunks in a body, and checks their sizes. Everything else is checked by the part that verifies them.
#[derive(Debug, Default)]
struct ChunkSizes {
    /// Bytes until the next line: the rest of a chunk, and the end of its line.
    rest: u64,
    /// The beginning of a line.
    line: Vec<u8>,
    /// The last chunk was found; trailers follow.
    ended: bool,
    /// Whether chunks have no signatures.
    unsigned: bool,
    /// Whether each piece of the current chunk is passed on as a chunk.
    splits: bool,
    /// Size of the largest chunk that was passed on whole.
    largest: u64,
    /// Bytes to pass on.
    checked: VecDeque<Bytes>,
}

impl ChunkSizes {
    fn check(&mut self, mut data: Bytes) -> Result<(), String> {
        while !data.is_empty() {
            if self.ended {
                self.checked.push_back(std::mem::take(&mut data));
            } else if self.rest > 0 {
                let splits = self.splits && self.rest > 2;
                let wanted = if splits { self.rest - 2 } else { self.rest };
                let piece = data.split_to(usize::try_from(wanted).unwrap_or(usize::MAX).min(data.len()));
                self.rest -= piece.len() as u64;
                self.checked.extend(splits.then(|| Bytes::from(format!("{:x}\r\n", piece.len()))));
                self.checked.push_back(piece);
                // The client ends the line of the last piece.
                self.checked.extend((splits && self.rest > 2).then_some(Bytes::from_static(b"\r\n")));
            } else {
                let end = data.iter().position(|byte| *byte == b'\n');
                self.line.extend_from_slice(&data.split_to(end.map_or(data.len(), |end| end + 1)));
                if self.line.len() > MAX_LINE {
                    return Err(format!("ChunkSizeTooLarge: a line of more than {MAX_LINE} bytes"));
                }
                if end.is_some() {
                    self.begin_chunk()?;
                }
            }
        }
        Ok(())
    }

    fn begin_chunk(&mut self) -> Result<(), String> {
        let line = std::mem::take(&mut self.line);
        let size = size_of(&line).ok_or("FormatError: a chunk without a size")?;
        self.splits = size > if self.unsigned { USUAL_CHUNK } else { MAX_CHUNK };
        if self.splits && !self.unsigned {
            return Err(format!("ChunkSizeTooLarge: a chunk of {size} bytes; at most {MAX_CHUNK}"));
        }
        if !self.splits {
            self.largest = self.largest.max(size);
            self.checked.push_back(line.into());
        }
        (self.ended, self.rest) = (size == 0, size.saturating_add(2));
        Ok(())
    }
}

/// Returns the size at the beginning of a line.
fn size_of(line: &[u8]) -> Option<u64> {
    let digits = line.split(|byte| matches!(byte, b';' | b'\r')).next()?;
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(body: &[u8], piece: usize) -> Result<(), String> {
        let mut sizes = ChunkSizes::default();
        body.chunks(piece).try_for_each(|data| sizes.check(Bytes::copy_from_slice(data)))
    }

    #[test]
    fn a_large_chunk_without_a_signature_is_split() {
        let mut sizes = ChunkSizes { unsigned: true, ..ChunkSizes::default() };
        let large = vec![b'x'; 16 << 20];
        for data in [&b"1000003\r\nab"[..], &large, b"c\r", b"\n0\r\nend"] {
            sizes.check(Bytes::copy_from_slice(data)).unwrap();
        }
        let expected = [&b"2\r\nab\r\n1000000\r\n"[..], &large, b"\r\n1\r\nc\r\n0\r\nend"].concat();
        assert!(Vec::from(sizes.checked).concat() == expected);
    }

    #[test]
    fn chunks_of_usual_size_pass_however_they_arrive() {
        let signature = "0".repeat(64);
        let body = format!(
            "5;chunk-signature={signature}\r\nab\ncd\r\n0;chunk-signature={signature}\r\nx-amz-checksum-crc32:ZZZZ\r\n\r\n"
        );
        for piece in [1, 2, 3, 7, 1000] {
            assert_eq!(check(body.as_bytes(), piece), Ok(()));
        }
        assert_eq!(check(b"3\r\nabc\r\n0\r\n\r\n", 4), Ok(()));
    }

    #[test]
    fn a_chunk_that_would_fill_the_memory_is_rejected() {
        assert!(check(b"ffffffff;chunk-signature=", 5).is_ok(), "the line is not complete");
        assert!(check(b"ffffffff;chunk-signature=\r\n", 5).unwrap_err().contains("4294967295"));
        assert!(check(&[b'1'; 2000], 100).unwrap_err().contains("TooLarge"));
        assert!(check(b"x\r\n", 5).unwrap_err().contains("FormatError"));
    }
}
