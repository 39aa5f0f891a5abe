//! Encodes and decodes every key of the store. Numbers are big-endian, so that byte order is numeric order.

use smallvec::SmallVec;

/// A key of any table. All but those with long names need no allocation, and lie inside the nodes of a map, where a
/// search compares them without a cache miss.
pub type Key = SmallVec<u8, 40>;

/// One number.
pub fn one(a: u64) -> [u8; 8] {
    a.to_be_bytes()
}

/// Two numbers.
pub fn two(a: u64, b: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&a.to_be_bytes());
    key[8..].copy_from_slice(&b.to_be_bytes());
    key
}

/// (list, date, chunk). The date has its sign bit inverted, so that earlier ones come first.
pub fn dated(list: u64, date_ns: i64, chunk: u64) -> Key {
    let mut key = Key::from(two(list, (date_ns ^ i64::MIN).cast_unsigned()));
    key.extend(one(chunk));
    key
}

/// A number and a name.
pub fn named(a: u64, name: &[u8]) -> Key {
    let mut key = Key::with_capacity(8 + name.len());
    key.extend(one(a));
    key.extend(name);
    key
}

/// The first key with number `a` and a name after `name`. An empty `name` is before all others.
pub fn after_name(a: u64, name: &[u8]) -> Vec<u8> {
    let mut key = named(a, name).into_vec();
    if !name.is_empty() {
        key.push(0);
    }
    key
}

/// A datanode's number as a key.
pub fn node(node: u32) -> [u8; 8] {
    one(u64::from(node))
}

/// (node, chunk).
pub fn node_chunk(node: u32, chunk: u64) -> [u8; 16] {
    two(u64::from(node), chunk)
}

/// (chunk, chunk offset, inode, file offset).
pub fn chunk_ref(chunk: u64, chunk_offset: u64, inode: u64, file_offset: u64) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&two(chunk, chunk_offset));
    key[16..].copy_from_slice(&two(inode, file_offset));
    key
}

/// As [`chunk_ref`], followed by the extent's layer unless that is 0.
pub fn layered_ref(reference: [u8; 32], layer: u64) -> Key {
    let mut key = Key::from(&reference);
    if layer != 0 {
        key.extend(one(layer));
    }
    key
}

/// Marks a layer in the key of an extent. No offset in a file has this bit.
pub const LAYER_TAG: u64 = 1 << 63;

/// (inode, end of the extent) in layer 0, else (inode, tagged layer, end of the extent).
pub fn extent(inode: u64, layer: u64, end: u64) -> Key {
    if layer == 0 {
        return Key::from(two(inode, end));
    }
    let mut key = Key::from(two(inode, LAYER_TAG | layer));
    key.extend(one(end));
    key
}

/// (inode, session, owner, kind).
pub fn lock(inode: u64, session: u64, owner: u64, kind: u64) -> [u8; 32] {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&two(inode, session));
    key[16..].copy_from_slice(&two(owner, kind));
    key
}

/// A snapshot's number, so that the greatest comes first: a scan from any number on continues with older
/// snapshots.
pub fn descending(seq: u64) -> [u8; 8] {
    one(!seq)
}

/// Upper limit of the numbers of snapshots, which are smaller. JSON has them exactly.
pub const SEQ_END: u64 = 1 << 53;

/// (table, key, snapshot). Names have no NUL, and a snapshot's number begins with one, so that the order is
/// that of keys.
pub fn old(table: u8, key: &[u8], seq: u64) -> Vec<u8> {
    let mut old = Vec::with_capacity(key.len() + 9);
    old.push(table);
    old.extend_from_slice(key);
    old.extend_from_slice(&seq.to_be_bytes());
    old
}

/// Splits a key that [`old`] encoded.
pub fn parts_of_old(old: &[u8]) -> Option<(u8, &[u8], u64)> {
    let (table, rest) = old.split_first()?;
    let (key, seq) = rest.split_at_checked(rest.len().checked_sub(8)?)?;
    Some((*table, key, number(seq, 0)?))
}

/// Returns the `index`th number of a key, if the key is that long.
pub fn number(key: &[u8], index: usize) -> Option<u64> {
    key.get(index * 8..index * 8 + 8).map(|bytes| u64::from_be_bytes(bytes.try_into().expect("eight bytes")))
}

/// Returns the first key after every key that starts with number `a`. Empty (the table's end) after the
/// largest number.
pub fn after(a: u64) -> Vec<u8> {
    a.checked_add(1).map(|next| next.to_be_bytes().to_vec()).unwrap_or_default()
}
