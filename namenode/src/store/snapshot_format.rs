//! A whole store as one stream of bytes, for a namenode that lags too far behind to catch up from the log.
//!
//! ```text
//! "CRNSNAP1" | block | block | ... | end block
//! block      = u32 length (> 0) | u32 CRC-32C of the body | body
//! body       = pairs, none of them split: u8 table | u32 key length | u32 value length | key | value
//! end block  = u32 0 | u32 0 | u64 number of pairs | 32 bytes BLAKE3 of everything before the end block
//! ```
//!
//! Numbers are little-endian. A stream without its end block, or with another digest, is rejected as a whole.

use std::io::{ErrorKind, Read, Write};
use std::ops::ControlFlow;

use cairn_metadata::store::{Durability, Store, StoreError, Table, View};
use cairn_proto::checksum::crc32c;

use crate::log::version::later_version;

const MAGIC: &[u8; 8] = b"CRNSNAP1";
/// A block is closed when its body has reached this many bytes.
const BLOCK_BYTES: usize = 256 << 10;
/// Largest body a reader accepts: one block and the largest pair.
const MAX_BODY: usize = 64 << 20;
/// Bytes written into the fresh store between two commits.
const COMMIT_BYTES: usize = 16 << 20;
const PAIR_HEAD: usize = 9;

fn failed(error: std::io::Error) -> StoreError {
    StoreError::Engine(format!("snapshot stream: {error}"))
}

fn damaged(what: &str) -> StoreError {
    StoreError::Damaged(format!("snapshot stream: {what}"))
}

/// Writes every pair of every table of `view`.
pub fn write(view: &dyn View, mut out: impl Write) -> Result<(), StoreError> {
    let mut encoder = Encoder::default();
    while !encoder.has_ended() {
        out.write_all(&encoder.next_part(view)?).map_err(failed)?;
    }
    out.flush().map_err(failed)
}

/// A place in the stream of a view. A clone goes on from there with the same bytes.
#[derive(Debug, Clone, Default)]
pub struct Encoder {
    /// Index in [`Table::ALL`] of the next pair's table, and the lowest key that the pair can have.
    table: usize,
    from: Vec<u8>,
    digest: blake3::Hasher,
    pairs: u64,
    offset: u64,
}

impl Encoder {
    /// Returns the number of bytes before this place.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether this is the end of the stream.
    pub fn has_ended(&self) -> bool {
        self.table == Table::ALL.len()
    }

    /// Returns the next block; the first one with the magic before it, the last one with the end block after it.
    pub fn next_part(&mut self, view: &dyn View) -> Result<Vec<u8>, StoreError> {
        let body = self.next_body(view)?;
        if body.len() > MAX_BODY {
            return Err(damaged("a pair is too large"));
        }
        let mut part = if self.offset == 0 { MAGIC.to_vec() } else { Vec::new() };
        if !body.is_empty() {
            part.extend((body.len() as u32).to_le_bytes());
            part.extend(crc32c(&body).to_le_bytes());
            part.extend_from_slice(&body);
        }
        self.digest.update(&part);
        if self.has_ended() {
            part.extend([0; 8]);
            part.extend(self.pairs.to_le_bytes());
            part.extend(self.digest.finalize().as_bytes());
        }
        self.offset += part.len() as u64;
        Ok(part)
    }

    fn next_body(&mut self, view: &dyn View) -> Result<Vec<u8>, StoreError> {
        let mut body = Vec::new();
        while let Some(&table) = Table::ALL.get(self.table) {
            view.scan(table, &std::mem::take(&mut self.from), &[], &mut |key, value| {
                body.push(table as u8);
                body.extend_from_slice(&(key.len() as u32).to_le_bytes());
                body.extend_from_slice(&(value.len() as u32).to_le_bytes());
                body.extend_from_slice(key);
                body.extend_from_slice(value);
                self.pairs += 1;
                if body.len() < BLOCK_BYTES {
                    return ControlFlow::Continue(());
                }
                self.from = [key, &[0]].concat();
                ControlFlow::Break(())
            })?;
            if body.len() >= BLOCK_BYTES {
                break;
            }
            self.table += 1;
        }
        Ok(body)
    }
}

/// Reads a stream into an empty `store`. After an error, the store must be discarded.
pub fn load(store: &dyn Store, input: impl Read) -> Result<(), StoreError> {
    read(input, |blocks| store_blocks(store, blocks))
}

/// Reads a stream only to verify that it is complete and intact.
pub fn verify(input: impl Read) -> Result<(), StoreError> {
    read(input, |blocks| {
        let mut pairs = 0;
        for body in blocks {
            pairs += each_pair(body, |_, _, _| Ok(()))?;
        }
        Ok(pairs)
    })
}

/// Reads a whole stream and passes its blocks to `take`, which returns the number of pairs in them.
fn read(
    mut input: impl Read,
    mut take: impl FnMut(&[Vec<u8>]) -> Result<u64, StoreError>,
) -> Result<(), StoreError> {
    let mut digest = blake3::Hasher::new();
    let mut magic = [0; 8];
    read_exact(&mut input, &mut magic)?;
    if let Some(version) = later_version(&magic, MAGIC, 7) {
        return Err(damaged(&format!("format version {version}, this program knows version 1; upgrade it")));
    }
    if &magic != MAGIC {
        return Err(damaged("not a snapshot, or of an unknown version"));
    }
    digest.update(&magic);
    let mut pairs = 0;
    let mut pending: Vec<Vec<u8>> = Vec::new();
    let mut pending_bytes = 0;
    while let Some(body) = read_block(&mut input, &mut digest)? {
        pending_bytes += body.len();
        pending.push(body);
        if pending_bytes >= COMMIT_BYTES {
            pairs += take(&pending)?;
            pending.clear();
            pending_bytes = 0;
        }
    }
    pairs += take(&pending)?;
    let (mut count, mut wanted) = ([0; 8], [0; 32]);
    read_exact(&mut input, &mut count)?;
    read_exact(&mut input, &mut wanted)?;
    if u64::from_le_bytes(count) != pairs || digest.finalize() != wanted {
        return Err(damaged("the content does not match its digest"));
    }
    Ok(())
}

fn read_exact(input: &mut impl Read, buffer: &mut [u8]) -> Result<(), StoreError> {
    input.read_exact(buffer).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => damaged("it ends too early"),
        _ => failed(error),
    })
}

/// Returns the next block's body, or `None` at the end block.
fn read_block(input: &mut impl Read, digest: &mut blake3::Hasher) -> Result<Option<Vec<u8>>, StoreError> {
    let mut head = [0; 8];
    read_exact(input, &mut head)?;
    let [a, b, c, d, e, f, g, h] = head;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length == 0 {
        return Ok(None);
    }
    if length > MAX_BODY {
        return Err(damaged("a block is too large"));
    }
    let mut body = vec![0; length];
    read_exact(input, &mut body)?;
    if crc32c(&body) != u32::from_le_bytes([e, f, g, h]) {
        return Err(damaged("a block does not match its checksum"));
    }
    digest.update(&head);
    digest.update(&body);
    Ok(Some(body))
}

fn store_blocks(store: &dyn Store, blocks: &[Vec<u8>]) -> Result<u64, StoreError> {
    let mut pairs = 0;
    // Durable, so that the engine need not keep the data written so far in memory.
    store.write(Durability::Durable, &mut |txn| {
        for body in blocks {
            pairs += each_pair(body, |table, key, value| txn.put(table, key, value))?;
        }
        Ok(())
    })?;
    Ok(pairs)
}

fn each_pair(
    body: &[u8],
    mut visit: impl FnMut(Table, &[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<u64, StoreError> {
    let mut rest = body;
    let mut pairs = 0;
    while !rest.is_empty() {
        let (table, key, value, after) = split_pair(rest).ok_or_else(|| damaged("a pair is cut off"))?;
        visit(table, key, value)?;
        rest = after;
        pairs += 1;
    }
    Ok(pairs)
}

/// Table, key and value of the first pair, and the remaining bytes.
type Split<'a> = (Table, &'a [u8], &'a [u8], &'a [u8]);

fn split_pair(bytes: &[u8]) -> Option<Split<'_>> {
    let (head, rest) = bytes.split_at_checked(PAIR_HEAD)?;
    let table = Table::from_number(head[0])?;
    let key_length = u32::from_le_bytes(head[1..5].try_into().ok()?) as usize;
    let value_length = u32::from_le_bytes(head[5..9].try_into().ok()?) as usize;
    let (key, rest) = rest.split_at_checked(key_length)?;
    let (value, rest) = rest.split_at_checked(value_length)?;
    Some((table, key, value, rest))
}

#[cfg(test)]
mod tests {
    use cairn_metadata::memory::MemoryStore;

    use super::*;
    use crate::store::RedbStore;

    fn filled() -> MemoryStore {
        let store = MemoryStore::default();
        store
            .write(Durability::Applied, &mut |txn| {
                for n in 0..5_000u64 {
                    txn.put(Table::Inode, &n.to_be_bytes(), &vec![n as u8; (n % 300) as usize])?;
                    txn.put(Table::Dentry, &(n * 7).to_be_bytes(), b"")?;
                }
                txn.put(Table::Raft, b"applied", b"x")
            })
            .unwrap();
        store
    }

    fn bytes_of(store: &dyn Store) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(&*store.snapshot().unwrap(), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_store_arrives_as_it_was_sent() {
        let dir = tempfile::tempdir().unwrap();
        let bytes = bytes_of(&filled());
        let target = RedbStore::open(&dir.path().join("s"), 1 << 20, cairn_host::disk::real()).unwrap();
        verify(bytes.as_slice()).unwrap();
        load(&target, bytes.as_slice()).unwrap();
        assert_eq!(bytes_of(&target), bytes);
        let empty = bytes_of(&MemoryStore::default());
        load(&MemoryStore::default(), empty.as_slice()).unwrap();
    }

    #[test]
    fn a_cut_or_changed_stream_is_refused() {
        let bytes = bytes_of(&filled());
        for cut in [0, 7, 8, 12, bytes.len() / 2, bytes.len() - 33, bytes.len() - 1] {
            assert!(load(&MemoryStore::default(), &bytes[..cut]).is_err(), "cut at {cut}");
            assert!(verify(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        for at in [0, 9, 13, 20, bytes.len() / 2, bytes.len() - 36, bytes.len() - 1] {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(load(&MemoryStore::default(), changed.as_slice()).is_err(), "changed at {at}");
        }
    }
}
