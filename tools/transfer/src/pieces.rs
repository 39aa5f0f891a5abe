//! Reads pieces of local files into buffers that are used again. New memory costs a page fault for each 4 KiB.

use std::io::{self, Read};

use bytes::Bytes;
use parking_lot::Mutex;

use super::PIECE_BYTES;

/// Maximum number of unused buffers.
const MAX_SPARE: usize = 32;

static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// [`PIECE_BYTES`] of memory, which may hold an earlier piece.
struct Buffer(Vec<u8>);

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut spare = SPARE.lock();
        if spare.len() < MAX_SPARE {
            spare.push(std::mem::take(&mut self.0));
        }
    }
}

/// Reads `length` bytes; fewer only at the end.
pub(super) fn read(from: &mut impl Read, length: usize) -> io::Result<Bytes> {
    if length != PIECE_BYTES {
        let mut piece = Vec::with_capacity(length);
        from.take(length as u64).read_to_end(&mut piece)?;
        return Ok(piece.into());
    }
    let spare = SPARE.lock().pop();
    let (mut buffer, mut filled) = (Buffer(spare.unwrap_or_else(|| vec![0; length])), 0);
    while filled < length {
        match from.read(&mut buffer.0[filled..]) {
            // Writers limit their memory by the length of their pieces, so a short one must not hold a whole buffer.
            Ok(0) => return Ok(Bytes::copy_from_slice(&buffer.0[..filled])),
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Bytes::from_owner(buffer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_keeps_its_bytes_and_shows_none_of_an_earlier_one() {
        let kept = read(&mut io::repeat(1), PIECE_BYTES).unwrap().slice(..3);
        assert!(read(&mut io::repeat(2), PIECE_BYTES).unwrap() == vec![2; PIECE_BYTES]);
        assert_eq!(read(&mut b"ab".chain(&b"c"[..]), PIECE_BYTES).unwrap(), "abc");
        assert_eq!(kept, [1; 3][..]);
    }
}
