//! Makes the header `:authority` of requests valid. A kubelet that registers a driver sends the path of the socket, and the
//! HTTP/2 library refuses such a request before any service sees it. The value is of no use on a local socket.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::UnixStream;

/// Sizes in bytes: of what a client sends first, of the head of a frame, and of the buffer towards the server.
const PREFACE_BYTES: usize = 24;
const HEAD_BYTES: usize = 9;
const BUFFER_BYTES: usize = 64 << 10;
/// The type of a frame with headers, and its flags for fields in front of them (RFC 9113, 6.2).
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in the static table (RFC 7541, appendix A).
const AUTHORITY: usize = 1;
const HUFFMAN: u8 = 0x80;

/// Returns the connection as the server is to see it.
pub fn mended(client: UnixStream) -> DuplexStream {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    cairn_host::spawn(async move {
        let ((from_client, mut to_client), (mut from_server, to_server)) =
            (client.into_split(), tokio::io::split(near));
        // The end of either direction ends the connection.
        tokio::select! {
            _ = pass_frames(from_client, to_server) => {}
            _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
        }
    });
    far
}

async fn pass_frames(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut frame = vec![0; PREFACE_BYTES];
    from.read_exact(&mut frame).await?;
    loop {
        to.write_all(&frame).await?;
        frame.resize(HEAD_BYTES, 0);
        from.read_exact(&mut frame).await?;
        frame.resize(HEAD_BYTES + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
        from.read_exact(&mut frame[HEAD_BYTES..]).await?;
        if frame[3] == HEADERS {
            let start =
                HEAD_BYTES + usize::from(frame[4] & PADDED != 0) + 5 * usize::from(frame[4] & PRIORITY != 0);
            // What cannot be parsed is left to the server.
            _ = overwrite_authority(&mut frame, start);
        }
    }
}

/// Overwrites the value with as many letters. No length changes, and the entry in the server's table does not grow, so later
/// requests can refer to it by its index.
fn overwrite_authority(block: &mut [u8], mut at: usize) -> Option<()> {
    loop {
        let (prefix_bits, is_literal) = match *block.get(at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        // Index 0: the name comes before the value.
        for _ in 0..1 + usize::from(index == 0) {
            let first = at;
            let length = integer(block, &mut at, 7)?;
            if index == AUTHORITY {
                block.get_mut(at..at + length)?.fill(b'a');
                block[first] &= !HUFFMAN;
                return Some(());
            }
            at += length;
        }
    }
}

/// Reads a number that begins in the low bits of a byte (RFC 7541, 5.1).
fn integer(block: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || block.get(*at).map(|byte| usize::from(*byte)).inspect(|_| *at += 1);
    let full = (1 << prefix_bits) - 1;
    let mut value = next()? & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// A change of the table's size, method, scheme, path, a field with a new name, the authority, and an indexed field.
    fn headers(authority: &[u8]) -> Vec<u8> {
        [b"\x3f\xe1\x1f\x83\x86\x45\x82\x41\x41\x40\x01\x41\x01\x41\x41", authority, b"\xbe"].concat()
    }

    #[tokio::test]
    async fn the_authority_becomes_letters_and_all_else_stays() {
        let long = |first: u8, byte: u8| [&[first, 3][..], &[byte; 130]].concat();
        for (sent, seen) in
            [(b"\x04%2Fa".to_vec(), b"\x04aaaa".to_vec()), (long(0xff, 0x54), long(0x7f, b'a'))]
        {
            let connection = |authority: &[u8]| {
                let with_fields = [&[0, 0x41, 0x41, 0x41, 0x41, 0x41][..], &headers(authority)].concat();
                let frames = [
                    frame(HEADERS, 0, &headers(authority)),
                    frame(0, 0, &headers(&sent)),
                    frame(HEADERS, PADDED | PRIORITY, &with_fields),
                    frame(HEADERS, 0, b"\x41\x09short"),
                    frame(HEADERS, PRIORITY, b""),
                ];
                [vec![0x41; PREFACE_BYTES], frames.concat()].concat()
            };
            let mut passed = Vec::new();
            let end = pass_frames(&connection(&sent)[..], &mut passed).await.unwrap_err();
            assert_eq!((passed, end.kind()), (connection(&seen), io::ErrorKind::UnexpectedEof));
        }
    }
}
