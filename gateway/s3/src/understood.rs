//! What each operation understands. A request with anything else is refused, so that none is taken for done.
//!
//! The protocol library passes over what it does not know: it takes `DELETE /b/k?annotation` for the deletion of the object.

use http::HeaderMap;

use crate::error::{Result, bail, s3_error};

/// Words for headers and, after a `?`, for parameters. `*` stands for any ending, and `=` is followed by the only values.
type Words = &'static str;

/// What says nothing about the work, or is checked for all operations.
const ALWAYS: Words = "x-amz-date x-amz-content-sha256 x-amz-decoded-content-length x-amz-security-token x-amz-user-agent \
    x-amz-api-version x-amz-te x-amz-request-payer x-amz-expected-bucket-owner x-amz-storage-class=STANDARD ?x-*";
const CHECKSUM: Words = "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 \
    x-amz-checksum-sha256 x-amz-sdk-checksum-algorithm=CRC32|CRC32C|CRC64NVME|SHA1|SHA256 content-md5";
const TRAILER: Words = "x-amz-trailer=x-amz-checksum-crc32|x-amz-checksum-crc32c|x-amz-checksum-crc64nvme|\
    x-amz-checksum-sha1|x-amz-checksum-sha256";
/// Its operations check the value, because that depends on the settings.
const ACL: Words = "x-amz-acl";
const NEW_OBJECT: Words = "x-amz-meta-* x-amz-tagging \
    x-amz-checksum-algorithm=CRC32|CRC32C|CRC64NVME|SHA1|SHA256";
const IF_TAG: Words = "if-match if-none-match";
const READ: Words =
    "range if-range if-modified-since if-unmodified-since x-amz-checksum-mode=ENABLED ?partNumber ?versionId";
const SOURCE: Words = "x-amz-copy-source x-amz-copy-source-if-* x-amz-source-expected-bucket-owner";
const LIST: Words = "?prefix ?delimiter ?encoding-type=url x-amz-optional-object-attributes=RestoreStatus";
const CHECKSUM_TYPE: Words = "x-amz-checksum-type=COMPOSITE|FULL_OBJECT";
/// No object has a retention.
const BYPASS: Words = "x-amz-bypass-governance-retention";

/// Subresources of objects that the library does not know. Other names may be a browser's way around its cache.
const UNKNOWN_READS: [&str; 3] = ["annotation", "default-storage-class", "part"];

/// Returns what an operation understands; `None`: it is not supported.
fn words(operation: &str) -> Option<&'static [Words]> {
    Some(match operation {
        "ListBuckets" => &["?prefix ?max-buckets ?continuation-token ?bucket-region"],
        "CreateBucket" => {
            &[ACL, CHECKSUM, "x-amz-bucket-object-lock-enabled=false x-amz-object-ownership=ObjectWriter"]
        }
        "HeadBucket" | "DeleteBucket" | "PostObject" => &[],
        "GetBucketLocation" => &["?location"],
        "GetBucketVersioning" => &["?versioning"],
        "GetBucketLogging" => &["?logging"],
        "GetBucketNotificationConfiguration" => &["?notification"],
        "GetBucketAcl" | "GetObjectAcl" => &["?acl ?versionId"],
        "PutBucketAcl" | "PutObjectAcl" => &["?acl ?versionId", ACL, CHECKSUM],
        "GetBucketCors" | "DeleteBucketCors" => &["?cors"],
        "PutBucketCors" => &["?cors", CHECKSUM, TRAILER],
        "GetBucketLifecycleConfiguration" | "DeleteBucketLifecycle" => &["?lifecycle"],
        // The header is about transitions, which are refused.
        "PutBucketLifecycleConfiguration" => {
            &["?lifecycle x-amz-transition-default-minimum-object-size", CHECKSUM, TRAILER]
        }
        "GetBucketTagging" | "DeleteBucketTagging" | "GetObjectTagging" | "DeleteObjectTagging" => {
            &["?tagging ?versionId"]
        }
        "PutBucketTagging" | "PutObjectTagging" => &["?tagging ?versionId", CHECKSUM, TRAILER],
        "DeleteBucketPolicy" => &["?policy"],
        "DeleteBucketEncryption" => &["?encryption"],
        "DeleteBucketWebsite" => &["?website"],
        "DeleteBucketReplication" => &["?replication"],
        "DeleteBucketOwnershipControls" => &["?ownershipControls"],
        "DeletePublicAccessBlock" => &["?publicAccessBlock"],
        "ListObjects" => &[LIST, "?max-keys ?marker"],
        "ListObjectsV2" => &[LIST, "?list-type=2 ?max-keys ?continuation-token ?start-after ?fetch-owner"],
        "ListObjectVersions" => &[LIST, "?versions ?max-keys ?key-marker ?version-id-marker"],
        "GetObject" | "HeadObject" => &[READ, IF_TAG, "?*"],
        "GetObjectAttributes" => {
            &["?attributes ?versionId x-amz-object-attributes x-amz-max-parts x-amz-part-number-marker"]
        }
        "PutObject" => &[NEW_OBJECT, ACL, IF_TAG, CHECKSUM, TRAILER, "x-amz-checksum-type=FULL_OBJECT"],
        "CopyObject" => &[
            NEW_OBJECT,
            ACL,
            IF_TAG,
            SOURCE,
            "x-amz-metadata-directive=COPY|REPLACE x-amz-tagging-directive=COPY|REPLACE",
        ],
        "DeleteObject" => {
            &["?versionId if-match x-amz-if-match-size x-amz-if-match-last-modified-time", BYPASS]
        }
        "DeleteObjects" => &["?delete", BYPASS, CHECKSUM, TRAILER],
        "CreateMultipartUpload" => &["?uploads", NEW_OBJECT, ACL, CHECKSUM_TYPE],
        "UploadPart" => &["?uploadId ?partNumber x-amz-checksum-algorithm", CHECKSUM, TRAILER, CHECKSUM_TYPE],
        "UploadPartCopy" => {
            &["?uploadId ?partNumber x-amz-copy-source-range x-amz-metadata-directive=REPLACE", SOURCE]
        }
        "CompleteMultipartUpload" => {
            &["?uploadId x-amz-mp-object-size x-amz-checksum-algorithm", IF_TAG, CHECKSUM, CHECKSUM_TYPE]
        }
        "AbortMultipartUpload" => &["?uploadId"],
        "ListParts" => &["?uploadId ?max-parts ?part-number-marker"],
        "ListMultipartUploads" => &[LIST, "?uploads ?max-uploads ?key-marker ?upload-id-marker"],
        _ => return None,
    })
}

/// Returns the code with which S3 says that a bucket lacks a setting, for those that no bucket has here.
pub fn never_configured(operation: &str) -> Option<&'static str> {
    Some(match operation {
        "GetBucketPolicy" | "GetBucketPolicyStatus" => "NoSuchBucketPolicy",
        "GetBucketEncryption" => "ServerSideEncryptionConfigurationNotFoundError",
        "GetBucketWebsite" => "NoSuchWebsiteConfiguration",
        "GetBucketReplication" => "ReplicationConfigurationNotFoundError",
        "GetBucketOwnershipControls" => "OwnershipControlsNotFoundError",
        "GetObjectLockConfiguration" => "ObjectLockConfigurationNotFoundError",
        "GetPublicAccessBlock" => "NoSuchPublicAccessBlockConfiguration",
        _ => return None,
    })
}

/// Refuses a request that asks for more than its operation does.
pub fn check(operation: &str, headers: &HeaderMap, parameters: &[(String, String)]) -> Result<()> {
    let words = words(operation).ok_or_else(|| s3_error!(NotImplemented, "{operation} is not supported."))?;
    let all = || words.iter().chain([&ALWAYS]).flat_map(|words| words.split(' '));
    for (name, value) in parameters {
        if matches!(operation, "PutObject" | "CopyObject") && matches!(&**name, "uploadId" | "partNumber") {
            bail!(InvalidArgument, "A part needs both uploadId and partNumber.");
        }
        let is_known = all().filter_map(|word| word.strip_prefix('?')).any(|word| allows(word, name, value));
        if !is_known || UNKNOWN_READS.contains(&name.as_str()) {
            bail!(NotImplemented, "{operation} with {name}={value} is not supported.");
        }
    }
    // Other headers are about the connection, or describe the content.
    let asks = |name: &str| {
        name.starts_with("x-amz-") || name.starts_with("if-") || matches!(name, "range" | "content-range")
    };
    for (name, value) in headers.iter().filter(|(name, value)| asks(name.as_str()) && !value.is_empty()) {
        let value = value.to_str().unwrap_or("?");
        if !all().any(|word| allows(word, name.as_str(), value)) {
            // The value may be a key for encryption.
            bail!(NotImplemented, "{operation} with this header {name} is not supported.");
        }
    }
    Ok(())
}

fn allows(word: &str, name: &str, value: &str) -> bool {
    match (word.strip_suffix('*'), word.split_once('=')) {
        (Some(start), _) => name.starts_with(start),
        (_, Some((known, values))) => {
            known == name
                && (value.is_empty() || values.split('|').any(|one| one.eq_ignore_ascii_case(value)))
        }
        _ => word == name,
    }
}

/// Rejects versions: the cluster has snapshots of directories instead.
pub fn check_version(version: Option<&str>) -> Result<()> {
    match version {
        None | Some("" | "null") => Ok(()),
        Some(_) => Err(s3_error!(
            NoSuchVersion,
            "Objects have no versions here; snapshots are below .snapshot/NAME/."
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(operation: &str, query: &str) -> Option<String> {
        let checked = check(operation, &HeaderMap::new(), &crate::query::parameters(query));
        checked.err().map(|error| error.code().to_owned())
    }

    #[test]
    fn no_change_ignores_a_parameter() {
        for query in ["renameObject", "annotation=&annotationName=a", "x-id=Next&ofNextYear", "append=7"] {
            for operation in ["PutObject", "CopyObject", "DeleteObject", "CreateBucket", "DeleteBucket"] {
                assert_eq!(code(operation, query).as_deref(), Some("NotImplemented"), "{operation} {query}");
            }
        }
        assert_eq!(code("PutObject", "partNumber=1").as_deref(), Some("InvalidArgument"));
        assert_eq!(code("PutObject", "%70artNumber=1").as_deref(), Some("InvalidArgument"));
        assert_eq!(code("GetObject", "annotation").as_deref(), Some("NotImplemented"));
    }

    #[test]
    fn parameters_of_clients_pass() {
        for query in ["", "x-id=PutObject&", "x-trace=7"] {
            assert_eq!((code("PutObject", query), code("DeleteObject", query)), (None, None), "{query}");
        }
        assert_eq!(code("GetObject", "1735689600"), None);
        assert_eq!(code("ListObjects", "prefix=&delimiter="), None);
        assert_eq!(code("PutObjectTagging", "tagging"), None);
    }

    #[test]
    fn a_header_is_obeyed_with_its_value_or_refused() {
        let passes = |operation, name: &'static str, value: &str| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            check(operation, &headers, &[]).is_ok()
        };
        assert!(
            passes("PutObject", "x-amz-storage-class", "STANDARD") && passes("PutObject", "via", "proxy")
        );
        assert!(passes("PutObject", "x-amz-meta-a", "1") && passes("PutObject", "x-amz-grant-read", ""));
        for (operation, name, value) in [
            ("PutObject", "x-amz-storage-class", "GLACIER"),
            ("PutObject", "x-amz-grant-read", "id=7"),
            ("UploadPart", "x-amz-acl", "private"),
            ("PutObject", "content-range", "bytes 0-1/9"),
            ("GetObject", "x-amz-server-side-encryption-customer-key", "a"),
            ("DeleteObject", "if-none-match", "*"),
        ] {
            assert!(!passes(operation, name, value), "{operation} {name}");
        }
    }
}
