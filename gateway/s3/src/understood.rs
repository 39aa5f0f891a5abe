//! What each operation understands. Anything else is ignored, unless it selects another operation, states a condition,
//! or asks for a guarantee: such a request is refused, so that it is not taken for done.
//!
//! The protocol library passes over what it does not know: it takes `PUT /b/k?append` for the replacement of the object.

use http::HeaderMap;

use crate::error::{Result, bail, s3_error};
use crate::query;

/// Words for headers and, after a `?`, for parameters. `*` stands for any ending, and `=` is followed by the only values.
type Words = &'static str;

/// What every operation accepts, although it resembles something that is never ignored.
const ALWAYS: Words =
    "x-amz-storage-class=STANDARD|STANDARD_IA|ONEZONE_IA|EXPRESS_ONEZONE x-amz-checksum-mode ?x-*";
const CHECKSUM: Words = "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 \
    x-amz-checksum-sha256 x-amz-sdk-checksum-algorithm=CRC32|CRC32C|CRC64NVME|SHA1|SHA256 content-md5";
const TRAILER: Words = "x-amz-trailer=x-amz-checksum-crc32|x-amz-checksum-crc32c|x-amz-checksum-crc64nvme|\
    x-amz-checksum-sha1|x-amz-checksum-sha256";
/// Its operations check the value, because that depends on the settings.
const ACL: Words = "x-amz-acl";
const NEW_OBJECT: Words = "x-amz-meta-* x-amz-tagging x-amz-server-side-encryption=AES256 \
    x-amz-checksum-algorithm=CRC32|CRC32C|CRC64NVME|SHA1|SHA256";
const IF_TAG: Words = "if-match if-none-match";
const READ: Words = "range if-range if-modified-since if-unmodified-since ?partNumber ?versionId";
const SOURCE: Words = "x-amz-copy-source x-amz-copy-source-if-* x-amz-source-expected-bucket-owner";
const LIST: Words = "?prefix ?delimiter ?encoding-type=url";
const CHECKSUM_TYPE: Words = "x-amz-checksum-type=COMPOSITE|FULL_OBJECT";

/// What an operation refuses unless it understands it: conditions, encryption, and the subresources of other operations.
const NEVER_IGNORED: Words = "if-* x-amz-if-* x-amz-server-side-encryption* \
    ?abac ?accelerate ?acl ?analytics ?append ?attributes ?cors ?delete ?encryption ?intelligent-tiering ?inventory \
    ?legal-hold ?lifecycle ?location ?logging ?metadataConfiguration ?metadataInventoryTable ?metadataJournalTable \
    ?metadataTable ?metrics ?notification ?object-lock ?ownershipControls ?partNumber ?policy ?policyStatus \
    ?publicAccessBlock ?renameObject ?replication ?requestPayment ?restore ?retention ?select ?session ?tagging \
    ?torrent ?uploadId ?uploads ?usage ?versioning ?versions ?website";
/// What a write refuses besides: other kinds of writes, and guarantees about what is stored.
const NEVER_IGNORED_IN_WRITES: Words = "range content-range x-amz-write-offset-bytes x-amz-rename-* \
    x-amz-copy-source-* x-amz-acl x-amz-grant-* x-amz-object-ownership x-amz-object-lock-* x-amz-bucket-object-lock-* \
    x-amz-bucket-namespace x-amz-mfa x-amz-storage-class x-amz-website-redirect-location x-amz-checksum-* \
    x-amz-trailer ?versionId";

/// Subresources of objects that no operation here reads. Other names may be a browser's way around its cache.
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
        "PutBucketVersioning" => &["?versioning", CHECKSUM, TRAILER],
        "GetBucketRequestPayment" => &["?requestPayment"],
        "PutBucketRequestPayment" => &["?requestPayment", CHECKSUM, TRAILER],
        "GetBucketAccelerateConfiguration" => &["?accelerate"],
        "PutBucketAccelerateConfiguration" => &["?accelerate", CHECKSUM, TRAILER],
        "GetBucketLogging" => &["?logging"],
        "PutBucketLogging" => &["?logging", CHECKSUM, TRAILER],
        "GetBucketNotificationConfiguration" => &["?notification"],
        "GetBucketAcl" | "GetObjectAcl" => &["?acl ?versionId"],
        "PutBucketAcl" | "PutObjectAcl" => &["?acl ?versionId", ACL, CHECKSUM],
        "GetBucketCors" | "DeleteBucketCors" => &["?cors"],
        "PutBucketCors" => &["?cors", CHECKSUM, TRAILER],
        "GetBucketLifecycleConfiguration" | "DeleteBucketLifecycle" => &["?lifecycle"],
        "PutBucketLifecycleConfiguration" => &["?lifecycle", CHECKSUM, TRAILER],
        "GetBucketTagging" | "DeleteBucketTagging" | "GetObjectTagging" | "DeleteObjectTagging" => {
            &["?tagging ?versionId"]
        }
        "PutBucketTagging" | "PutObjectTagging" => &["?tagging ?versionId", CHECKSUM, TRAILER],
        "GetBucketPolicy" | "DeleteBucketPolicy" => &["?policy"],
        "PutBucketPolicy" => &["?policy", CHECKSUM, TRAILER],
        "GetBucketPolicyStatus" => &["?policyStatus"],
        "GetBucketEncryption" | "DeleteBucketEncryption" => &["?encryption"],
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
        "DeleteObject" => &["?versionId if-match x-amz-if-match-size x-amz-if-match-last-modified-time"],
        "DeleteObjects" => &["?delete", CHECKSUM, TRAILER],
        "CreateMultipartUpload" => &["?uploads", NEW_OBJECT, ACL, CHECKSUM_TYPE],
        "UploadPart" => &["?uploadId ?partNumber x-amz-checksum-algorithm", CHECKSUM, TRAILER, CHECKSUM_TYPE],
        "UploadPartCopy" => &["?uploadId ?partNumber x-amz-copy-source-range", SOURCE],
        "CompleteMultipartUpload" => {
            &["?uploadId x-amz-mp-object-size x-amz-checksum-algorithm", IF_TAG, CHECKSUM, CHECKSUM_TYPE]
        }
        "AbortMultipartUpload" => &["?uploadId"],
        "ListParts" => &["?uploadId ?max-parts ?part-number-marker"],
        "ListMultipartUploads" => &[LIST, "?uploads ?max-uploads ?key-marker ?upload-id-marker"],
        _ => return None,
    })
}

/// Returns the operation that a request counts as, given the one that the library has found. These subresources are
/// refused as parameters of the plain operation, so whoever may call that learns that they are not supported.
pub fn operation<'a>(found: &'a str, parameters: &[(String, String)]) -> Result<&'a str> {
    Ok(match found {
        "GetObjectAnnotation" | "ListObjectAnnotations" => "GetObject",
        "PutObjectAnnotation" | "RenameObject" | "UpdateObjectEncryption" => "PutObject",
        "DeleteObjectAnnotation" => "DeleteObject",
        "GetBucketAbac" | "GetBucketMetadataConfiguration" => "ListObjects",
        "PutBucketAbac"
        | "UpdateBucketMetadataAnnotationTableConfiguration"
        | "UpdateBucketMetadataInventoryTableConfiguration"
        | "UpdateBucketMetadataJournalTableConfiguration" => "CreateBucket",
        "CreateBucketMetadataConfiguration" => bail!(NotImplemented, "{found} is not supported."),
        // A client of MinIO would take the listing for its stream of notifications.
        "ListObjects" if query::find(parameters, "events").is_some() => {
            bail!(NotImplemented, "Listening for the events of a bucket is not supported.")
        }
        _ => found,
    })
}

/// Returns the code with which S3 says that a bucket lacks a setting, for those that no bucket has here.
pub fn never_configured(operation: &str) -> Option<&'static str> {
    Some(match operation {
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
    let is_write = !["Get", "Head", "List"].iter().any(|verb| operation.starts_with(verb));
    let is_understood = |name: &str, value: &str| {
        let mut all = words.iter().chain([&ALWAYS]).flat_map(|words| words.split(' '));
        all.any(|word| allows(word, name, value))
    };
    // A name that the operation knows matters with any value.
    let matters = |name: &str| {
        words.iter().any(|words| names(words, name))
            || names(NEVER_IGNORED, name)
            || is_write && names(NEVER_IGNORED_IN_WRITES, name)
    };

    for (name, value) in parameters {
        if matches!(operation, "PutObject" | "CopyObject") && matches!(&**name, "uploadId" | "partNumber") {
            bail!(InvalidArgument, "A part needs both uploadId and partNumber.");
        }
        // S3 adds operations as parameters without a value. A future one must not overwrite or delete the object.
        let word = format!("?{name}");
        let may_select = matters(&word) || is_write && value.is_empty();
        if may_select && !is_understood(&word, value) || UNKNOWN_READS.contains(&name.as_str()) {
            bail!(NotImplemented, "{operation} with {name}={value} is not supported.");
        }
    }

    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        if matters(name.as_str()) && !is_understood(name.as_str(), value.to_str().unwrap_or("?")) {
            // The value may be a key for encryption.
            bail!(NotImplemented, "{operation} with this header {name} is not supported.");
        }
    }
    Ok(())
}

/// Whether one of the words has this name, whatever its values.
fn names(words: &str, name: &str) -> bool {
    words.split(' ').any(|word| allows(word, name, ""))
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
        let checked = check(operation, &HeaderMap::new(), &query::parameters(query));
        checked.err().map(|error| error.code().to_owned())
    }

    #[test]
    fn a_parameter_that_may_select_another_operation_is_refused() {
        for query in ["renameObject", "annotation=&annotationName=a", "x-id=Next&ofNextYear", "append=7"] {
            for operation in ["PutObject", "CopyObject", "DeleteObject", "CreateBucket", "DeleteBucket"] {
                assert_eq!(code(operation, query).as_deref(), Some("NotImplemented"), "{operation} {query}");
            }
        }
        assert_eq!(code("PutObject", "partNumber=1").as_deref(), Some("InvalidArgument"));
        assert_eq!(code("PutObject", "%70artNumber=1").as_deref(), Some("InvalidArgument"));
        assert_eq!(code("DeleteObject", "acl=1").as_deref(), Some("NotImplemented"));
        assert_eq!(code("ListObjects", "metadataConfiguration").as_deref(), Some("NotImplemented"));
        assert_eq!(code("ListObjects", "encoding-type=hex").as_deref(), Some("NotImplemented"));
        assert_eq!(code("GetObject", "annotation").as_deref(), Some("NotImplemented"));
    }

    #[test]
    fn parameters_of_clients_pass() {
        for query in ["", "x-id=PutObject&", "x-trace=7", "trace=7"] {
            assert_eq!((code("PutObject", query), code("DeleteObject", query)), (None, None), "{query}");
        }
        assert_eq!(code("GetObject", "1735689600"), None);
        assert_eq!(code("ListObjects", "prefix=&delimiter="), None);
        assert_eq!(code("ListObjectsV2", "list-type=2&metadata=true&marker="), None);
        assert_eq!(code("PutObjectTagging", "tagging"), None);
    }

    #[test]
    fn only_harmless_headers_are_ignored() {
        let passes = |operation, name: &'static str, value: &str| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            check(operation, &headers, &[]).is_ok()
        };
        assert!(
            passes("PutObject", "x-amz-storage-class", "STANDARD") && passes("PutObject", "via", "proxy")
        );
        assert!(passes("PutObject", "x-amz-meta-a", "1") && passes("PutObject", "x-amz-grant-read", ""));
        for operation in ["PutObject", "CreateMultipartUpload", "UploadPartCopy", "GetObject"] {
            assert!(passes(operation, "x-amz-metadata-directive", "REPLACE"), "{operation}");
            assert!(passes(operation, "x-amz-unknown", "1"), "{operation}");
        }
        assert!(passes("HeadObject", "x-amz-acl", "private"));
        for (operation, name, value) in [
            ("CopyObject", "x-amz-metadata-directive", "MERGE"),
            ("CopyObject", "x-amz-copy-source-range", "bytes=0-1"),
            ("PutObject", "x-amz-write-offset-bytes", "7"),
            ("PutObject", "x-amz-object-lock-mode", "COMPLIANCE"),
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

    #[test]
    fn unsupported_subresources_count_as_the_plain_operation_and_are_refused() {
        for (found, query, plain) in [
            ("ListObjectAnnotations", "annotation", "GetObject"),
            ("RenameObject", "renameObject", "PutObject"),
            ("UpdateObjectEncryption", "encryption", "PutObject"),
            ("DeleteObjectAnnotation", "annotation", "DeleteObject"),
            ("GetBucketAbac", "abac", "ListObjects"),
            ("PutBucketAbac", "abac", "CreateBucket"),
        ] {
            assert_eq!(operation(found, &query::parameters(query)).unwrap(), plain);
            assert_eq!(code(plain, query).as_deref(), Some("NotImplemented"), "{found}");
        }
        let events = query::parameters("events=s3:ObjectCreated:*");
        assert_eq!(operation("ListObjects", &events).unwrap_err().code(), "NotImplemented");
        assert_eq!(operation("GetObject", &events).unwrap(), "GetObject");
    }
}
