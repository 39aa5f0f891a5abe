//! What S3 keeps about an object and a file system does not: an extended attribute of the file, in JSON.
//!
//! The file may be changed through a mount later. So the record says of which content its entity tag, checksum and
//! metadata are, and they count only for as long as the file has that size and time, and is not overwritten. The
//! namenodes mark the record of an overwritten file with a final line feed; older records compare a count instead.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

pub use cairn_engine::object_record::ATTRIBUTE;
use cairn_engine::object_record::{is_outdated, is_unverified};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, FileKind, NodeRef};
use s3s::dto::Timestamp;
use s3s::dto::{ChecksumType, ETag};
use serde::{Deserialize, Serialize};

use crate::checksum::{StoredChecksum, type_of};
use crate::rights::Rights;
use crate::storage_class;
use crate::wire::set_xattr;

/// The attribute of a directory that was created for the path of an object, and goes with the last object in it.
pub const IMPLICIT: &[u8] = b"user.cairn.s3.implicit";
/// The entity tag of an object without content.
pub const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// Parts of the names of metadata by which clients such as rclone and s3cmd tell whether content has changed.
const VALIDATORS: [&str; 8] =
    ["mtime", "modified", "md5", "sha1", "sha256", "checksum", "digest", "s3cmd-attrs"];

/// The standard headers that an object keeps.
pub const STORED_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// The record of an object, or of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectRecord {
    /// Size of the content that `etag` and `checksum` are of.
    pub size: u64,
    /// Time of that content; of a bucket, that of its creation.
    pub mtime_ns: i64,
    /// The file's number of overwrites with that content. Programs can set the time back, but not this.
    #[serde(skip_serializing_if = "is_zero")]
    pub overwrites: u64,
    /// Whether the namenodes mark this record. Then `overwrites` is not compared: a restore raises it, too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tracked: bool,
    /// Whether clients without a key may read it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub public: bool,
    /// The entity tag, without quotes.
    pub etag: String,
    /// The checksum that the client has sent, or one of the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<StoredChecksum>,
    /// Size of each part but the last one, if the object was uploaded in parts of equal size.
    #[serde(skip_serializing_if = "is_zero")]
    pub part_size: u64,
    /// Sizes of unequal parts, each with the number of parts in a row that have it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub part_sizes: Vec<(u64, usize)>,
    /// Checksums of the parts, if there are few.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub part_checksums: Vec<String>,
    /// Standard headers, which readers get back, by their names in lower case.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Metadata of the user.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Tags.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The storage class that the client has requested, unless that is `STANDARD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// Of a part that is a copy: who may read its source, unless everybody may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readers: Option<Rights>,
    /// Of a directory key: the fingerprint of the permissions that its `PUT` has given to the directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put_permissions: Option<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl ObjectRecord {
    /// Reads the record of a file. One that is missing, or that somebody has damaged, is empty. The entity tag, the
    /// checksum and the metadata are dropped if the file was changed after they were made.
    pub fn of(attr: &Attr, value: Option<&[u8]>) -> ObjectRecord {
        let record = value.filter(|value| !value.is_empty()).map(serde_json::from_slice::<ObjectRecord>);
        let mut record = record.and_then(Result::ok).unwrap_or_default();
        let is_changed = record.size != attr.size
            || !record.tracked && record.overwrites != attr.overwrites
            || value.is_some_and(is_outdated);
        if is_changed {
            record.headers.remove("content-encoding");
        }
        if is_changed
            || value.is_some_and(is_unverified)
            || record.mtime_ns != attr.mtime_ns
            || record.etag.is_empty()
        {
            record = record.with_content(derived_etag(attr), None);
            // After a mere `touch`, the rest stays: it may have the key of encrypted content.
            if attr.kind() != FileKind::Directory {
                record
                    .metadata
                    .retain(|name, _| !is_changed && !VALIDATORS.iter().any(|word| name.contains(word)));
            }
        }
        record
    }

    /// Whether the stored record of a directory is that of a key which a client has put. Deleting the key leaves a record
    /// without an entity tag.
    pub fn is_directory_key(value: &[u8]) -> bool {
        serde_json::from_slice::<ObjectRecord>(value).is_ok_and(|record| !record.etag.is_empty())
    }

    /// Returns this description of content that was not uploaded in parts.
    pub fn with_content(self, etag: String, checksum: Option<StoredChecksum>) -> ObjectRecord {
        ObjectRecord {
            etag,
            checksum,
            part_size: 0,
            part_sizes: Vec::new(),
            part_checksums: Vec::new(),
            ..self
        }
    }

    /// Returns the change that stores the record.
    pub fn store(&self, at: NodeRef) -> Op {
        set_xattr(at, ATTRIBUTE, self.encode())
    }

    /// Returns the entity tag as a response has it.
    pub fn tag(&self) -> Option<ETag> {
        Some(ETag::Strong(self.etag.clone()))
    }

    /// Returns the storage class as a response has it.
    pub fn class(&self, file: &Attr) -> &'static str {
        storage_class::of_object(self.storage_class.as_deref(), file)
    }

    /// Returns the type of the checksum as a response has it.
    pub fn checksum_type(&self) -> Option<ChecksumType> {
        self.checksum.as_ref().map(type_of)
    }

    /// Returns the attribute's value.
    pub fn encode(&self) -> Vec<u8> {
        // Maps with keys of text always have a form in JSON.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the sizes of the parts that the object was uploaded in; none, unless they are known.
    pub fn parts(&self) -> Vec<u64> {
        let even = self
            .size
            .checked_div(self.part_size)
            .map(|whole| [(self.part_size, whole as usize), (self.size % self.part_size, 1)]);
        let runs =
            even.into_iter().flatten().filter(|(size, _)| *size > 0).chain(self.part_sizes.iter().copied());
        // Users can write any record.
        let parts: Vec<u64> =
            runs.flat_map(|(size, count)| std::iter::repeat_n(size, count)).take(10_000).collect();
        let sum = parts.iter().fold(0_u64, |sum, size| sum.saturating_add(*size));
        if sum == self.size { parts } else { Vec::new() }
    }

    /// Returns the checksum of the part with this index.
    pub fn part_checksum(&self, index: usize) -> Option<StoredChecksum> {
        Some(StoredChecksum { value: self.part_checksums.get(index)?.clone(), ..self.checksum.clone()? })
    }
}

/// Returns an entity tag for a file that was not written through S3. Its form tells clients that it is not the MD5 of the
/// content.
fn derived_etag(attr: &Attr) -> String {
    if attr.size == 0 {
        return EMPTY_ETAG.to_owned();
    }
    let mut hasher = blake3::Hasher::new();
    // A file keeps the tag that it had before overwrites were counted.
    let overwrites = Some(attr.overwrites).filter(|count| *count > 0);
    for number in [attr.inode, attr.size, attr.mtime_ns as u64].into_iter().chain(overwrites) {
        hasher.update(&number.to_le_bytes());
    }
    let hash = hasher.finalize().to_hex();
    format!("{}-1", &hash[..32])
}

/// Returns a time of the cluster as S3 has it: in whole seconds, since headers have no fractions and clients compare
/// them with listings.
pub fn timestamp(time_ns: i64) -> Timestamp {
    Timestamp::from(UNIX_EPOCH + Duration::from_secs(u64::try_from(time_ns).unwrap_or(0) / 1_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_tag_counts_for_its_content_only() {
        let attr = Attr { inode: 7, size: 3, mtime_ns: 5, ..Attr::default() };
        let headers = BTreeMap::from([("content-type".to_owned(), "text/plain".to_owned())]);
        let record =
            ObjectRecord { size: 3, mtime_ns: 5, etag: "abc".into(), headers, ..ObjectRecord::default() };
        let value = record.encode();
        assert_eq!(ObjectRecord::of(&attr, Some(&value)), record);
        let changed = ObjectRecord::of(&Attr { mtime_ns: 6, ..attr }, Some(&value));
        assert_eq!((changed.etag.len(), &changed.headers), (34, &record.headers));
        assert_ne!(changed.etag, ObjectRecord::of(&attr, None).etag);
        let tag = |attr: Attr| ObjectRecord::of(&attr, Some(&value)).etag;
        assert_eq!(tag(Attr { version: 9, ctime_ns: 9, mode: 0o600, ..attr }), "abc");
        let [once, twice] = [1, 2].map(|overwrites| tag(Attr { overwrites, ..attr }));
        assert!(once != "abc" && once != twice, "the time was set back");
    }

    #[test]
    fn a_copy_does_not_revive_an_outdated_record() {
        let attr = |overwrites| Attr { size: 3, overwrites, ..Attr::default() };
        let metadata = BTreeMap::from([("k".to_owned(), r#","tracked":true,"#.to_owned())]);
        for (tracked, overwrites, now) in
            [(false, 0, 0), (false, 0, 1), (false, 2, 2), (false, 2, 3), (true, 0, 1)]
        {
            let (etag, metadata) = ("a".into(), metadata.clone());
            let value =
                ObjectRecord { size: 3, tracked, overwrites, etag, metadata, ..Default::default() }.encode();
            let copied = cairn_engine::object_record::for_copy(value.clone().into(), &attr(now));
            let is_valid = |count, value: &[u8]| ObjectRecord::of(&attr(count), Some(value)).etag == "a";
            assert_eq!(is_valid(overwrites, &copied), is_valid(now, &value));
        }
    }

    #[test]
    fn a_damaged_record_is_none() {
        let attr = Attr { inode: 7, size: 3, mtime_ns: 5, ..Attr::default() };
        for value in [&b""[..], b"{", b"1", b"{\"size\":-1}", b"\xff"] {
            assert_eq!(ObjectRecord::of(&attr, Some(value)), ObjectRecord::of(&attr, None));
        }
        let empty = ObjectRecord::of(&Attr::default(), None);
        assert_eq!(empty.etag, EMPTY_ETAG);
    }

    #[test]
    fn parts_of_equal_size_can_be_counted() {
        let record = |size, part_size| ObjectRecord { size, part_size, ..ObjectRecord::default() };
        assert_eq!(
            [record(10, 5), record(11, 5), record(3, 0)].map(|record| record.parts()),
            [vec![5, 5], vec![5, 5, 1], vec![]]
        );
    }

    #[test]
    fn metadata_ends_with_the_content_that_it_describes() {
        let attr = Attr { size: 3, ..Attr::default() };
        let value = r#"{"size":3,"etag":"a","metadata":{"md5":"b"}}"#;
        let is_kept =
            |attr, value: &str| !ObjectRecord::of(&attr, Some(value.as_bytes())).metadata.is_empty();
        assert!(is_kept(attr, value) && !is_kept(attr, &format!("{value}\n")));
        for changed in
            [Attr { size: 4, ..attr }, Attr { mtime_ns: 1, ..attr }, Attr { overwrites: 1, ..attr }]
        {
            assert!(!is_kept(changed, value));
        }
        assert!(is_kept(Attr { kind: FileKind::Directory.into(), mtime_ns: 1, ..attr }, value));
    }

    #[test]
    fn a_touch_and_a_restore_keep_other_metadata() {
        let value = r#"{"size":3,"tracked":true,"etag":"a","metadata":{"key":"k","mtime":"1"}}"#;
        let kept = |mtime_ns, overwrites, end: &str| {
            let attr = Attr { size: 3, mtime_ns, overwrites, ..Attr::default() };
            ObjectRecord::of(&attr, Some(format!("{value}{end}").as_bytes())).metadata.len()
        };
        assert_eq!([kept(0, 2, ""), kept(1, 0, ""), kept(0, 1, "\n")], [2, 1, 0]);
    }
}
