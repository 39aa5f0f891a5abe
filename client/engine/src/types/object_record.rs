//! What becomes of the S3 gateways' record of an object when its file is copied.
//!
//! The record describes one version of one inode. It stays valid in another inode only if the copier knows that this has
//! the same bytes. A final line feed marks it as outdated, and a leading blank as unverified.

use bytes::Bytes;
use cairn_proto::fs::Attr;

/// The extended attribute with the record, in JSON.
pub const ATTRIBUTE: &[u8] = b"user.cairn.s3";

/// Whether the content was overwritten after the record was made.
pub fn is_outdated(record: &[u8]) -> bool {
    record.ends_with(b"\n")
}

/// Whether a program has copied the record, perhaps to other content. Its checksums do not count then. Other metadata does:
/// it may have the key of encrypted content.
pub fn is_unverified(record: &[u8]) -> bool {
    record.starts_with(b" ")
}

/// Returns what is stored for a record that a program sets.
pub fn from_program(record: &[u8]) -> Bytes {
    [b" ", record.trim_ascii_start()].concat().into()
}

/// Returns the record of `file` as programs read it.
pub fn for_program(record: Bytes, file: &Attr) -> Bytes {
    for_copy(record.slice(usize::from(is_unverified(&record))..), file)
}

fn outdated(record: Bytes) -> Bytes {
    if is_outdated(&record) { record } else { [&record[..], b"\n"].concat().into() }
}

/// Returns the record for a copy of the content of `original`. One that was stored without `tracked` may be outdated only by
/// the number of overwrites, which the copy does not share.
pub fn for_copy(record: Bytes, original: &Attr) -> Bytes {
    let text = String::from_utf8_lossy(&record);
    // The numbers and flags precede all text.
    let mut fields = text.split(',').take_while(|field| !field.starts_with(r#""etag":"#));
    let is_tracked = fields.clone().any(|field| field == r#""tracked":true"#);
    let overwrites = fields.find_map(|field| field.strip_prefix(r#""overwrites":"#)?.parse().ok());
    if is_tracked || overwrites.unwrap_or(0) == original.overwrites { record } else { outdated(record) }
}
