//! Which blocks a client gets, so that a stream stays with one content.
//!
//! A Hadoop stream locates its first blocks when it is opened, and those that it lacks by the path alone. It does not notice if
//! they are of other content. But after a failed read, it locates the first ones again, and gives up if they have changed. So
//! the answer for offset 0 always covers the whole file, and depends on nothing that a gateway remembers.
//!
//! A client that asks for later blocks nevertheless may read them if this gateway has seen it open no other content.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Instant;

use cairn_proto::fs::Attr;
use parking_lot::Mutex;

use crate::locate::Reach;

/// Number of readers at which the half is forgotten that has asked longest ago. Clients do not report a close.
const MAX_READERS: usize = 64 << 10;
/// Number of its own blocks that a stream asks for by default, and the least size of a block.
const PREFETCH: (u64, u64) = (10, 1 << 20);

/// The readers, by the hash of client and path.
#[derive(Default)]
pub struct Readers(Mutex<HashMap<blake3::Hash, Reader>>);

struct Reader {
    /// The inode and its number of overwrites. `None`: it may have streams of several contents.
    content: Option<(u64, u64)>,
    asked: Instant,
}

/// Whether a stream asks for so many bytes by default. A checksum of the first bytes must not get more blocks than it asks for.
fn is_prefetch(bytes: u64, block_size: u64) -> bool {
    let block = bytes / PREFETCH.0;
    bytes.is_multiple_of(PREFETCH.0)
        && (block == block_size || block >= PREFETCH.1 && block.is_power_of_two())
}

impl Readers {
    /// Notes that a client locates a range of the file at a path, and returns what it may read.
    pub fn admit(
        &self,
        client: &blake3::Hash,
        path: &str,
        file: &Attr,
        block_size: u64,
        range: Range<u64>,
    ) -> Reach {
        let key = blake3::keyed_hash(client.as_bytes(), path.as_bytes());
        let (content, asked) = (Some((file.inode, file.overwrites)), Instant::now());
        let (mut readers, is_part) = (self.0.lock(), range.end - range.start < file.size);
        let is_same = readers.get_mut(&key).map(|reader| {
            reader.asked = asked;
            reader.content == content
        });
        if range.start > 0 {
            // A stream that asks for the size of the file at a time has no later blocks.
            return if is_same.unwrap_or(!is_part) { Reach::Range } else { Reach::Nothing };
        }
        if readers.len() >= MAX_READERS {
            let mut times = Vec::from_iter(readers.values().map(|reader| reader.asked));
            let median = *times.select_nth_unstable(MAX_READERS / 2).1;
            readers.retain(|_, reader| reader.asked > median);
        }
        let has_several = is_same == Some(false);
        if is_part || has_several {
            readers.insert(key, Reader { content: content.filter(|_| !has_several), asked });
        }
        if is_prefetch(range.end, block_size) { Reach::File } else { Reach::Rest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_blocks_are_readable_only_for_a_client_with_one_content() {
        let (readers, client) = (Readers::default(), blake3::hash(b"client"));
        for (what, overwrites, blocks, reach) in [
            ("after a failover", 0, 4..8, Reach::Nothing),
            ("a default stream", 0, 0..10, Reach::File),
            ("another stream", 0, 0..4, Reach::Rest),
            ("later blocks", 0, 4..8, Reach::Range),
            ("after an overwrite", 1, 8..12, Reach::Nothing),
            ("a stream of the new content", 1, 0..4, Reach::Rest),
            ("the old stream", 1, 8..12, Reach::Nothing),
        ] {
            let file = Attr { size: 20 << 20, overwrites, ..Attr::default() };
            assert_eq!(
                readers.admit(&client, "/f", &file, 1 << 20, blocks.start << 20..blocks.end << 20),
                reach,
                "{what}"
            );
        }
    }
}
