//! The limits of an access key, which narrow what its user may do.

use serde::{Deserialize, Serialize};

use crate::error::{Result, bail};
use crate::key_path::is_bucket_name;

/// The changes that a limited key may make. The others decide who has access, or go on acting after the key has ended.
const CHANGES: [&str; 12] = [
    "AbortMultipartUpload",
    "CompleteMultipartUpload",
    "CopyObject",
    // Many programs create their bucket at each start. One that exists is not changed.
    "CreateBucket",
    "CreateMultipartUpload",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjects",
    "PutObject",
    "PutObjectTagging",
    "UploadPart",
    "UploadPartCopy",
];

/// The limits of a key. A key with a limit that this version does not know is rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyLimits {
    /// The only bucket that it may use.
    pub bucket: Option<String>,
    /// Whether it may change nothing.
    pub read_only: bool,
    /// When it ends, in nanoseconds since 1970.
    pub expires_ns: Option<i64>,
}

impl KeyLimits {
    /// Whether there is no limit.
    pub fn is_empty(&self) -> bool {
        *self == KeyLimits::default()
    }

    /// Whether the key has ended.
    pub fn has_expired(&self, now_ns: i64) -> bool {
        self.expires_ns.is_some_and(|end| end <= now_ns)
    }

    /// Whether the key may use this bucket.
    fn includes(&self, bucket: &str) -> bool {
        self.bucket.as_deref().is_none_or(|own| own == bucket)
    }

    /// Rejects an operation on a bucket that the limits exclude.
    pub(crate) fn check(&self, operation: &str, bucket: &str) -> Result<()> {
        // That listing omits the other buckets.
        if self.is_empty() || operation == "ListBuckets" {
            return Ok(());
        }
        if !self.includes(bucket) {
            bail!(AccessDenied, "This access key is limited to another bucket; use a key for this one.");
        }

        if ["Get", "Head", "List"].iter().any(|verb| operation.starts_with(verb)) {
            return Ok(());
        }
        if self.read_only {
            bail!(AccessDenied, "This access key is read-only; use one that may write.");
        }
        if !CHANGES.contains(&operation) {
            bail!(
                AccessDenied,
                "An access key with limits may not call {operation}; use one without limits."
            );
        }
        Ok(())
    }
}

/// Reads the name of the bucket that a key is to be limited to.
pub fn bucket_name(text: &str) -> Result<String, &'static str> {
    match is_bucket_name(text) {
        true => Ok(text.to_owned()),
        false => Err("the name of a bucket is expected, without s3:// and without a prefix"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_excludes_the_settings_of_buckets() {
        let all = [
            KeyLimits { bucket: Some("b".into()), ..KeyLimits::default() },
            KeyLimits { read_only: true, ..KeyLimits::default() },
            KeyLimits { expires_ns: Some(7), ..KeyLimits::default() },
        ];
        let allowed =
            |operation, bucket| all.each_ref().map(|limits| limits.check(operation, bucket).is_ok());

        assert_eq!(allowed("GetObject", "b"), [true, true, true]);
        assert_eq!(allowed("GetObject", "b2"), [false, true, true]);
        assert_eq!(allowed("PutObject", "b"), [true, false, true]);
        for operation in ["PutBucketPolicy", "PutObjectAcl", "DeleteBucket", "OfNextYear"] {
            assert_eq!(allowed(operation, "b"), [false; 3], "{operation}");
            assert!(KeyLimits::default().check(operation, "b").is_ok());
        }
        assert_eq!([6, 7].map(|now| all[2].has_expired(now)), [false, true]);
    }
}
