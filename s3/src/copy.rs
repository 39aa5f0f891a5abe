//! Copies on the server: they share the chunks of their source, and move no byte.

use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::protection::Protection;
use cairn_proto::{Error, ErrorCode};
use s3s::dto::{
    CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource, ETag, MetadataDirective,
    TaggingDirective,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::auth::Caller;
use crate::checksum::{set_checksum, type_of};
use crate::conditions::source_conditions;
use crate::directories;
use crate::error::{is_missing, of_cluster, of_key};
use crate::gateway::Gateway;
use crate::key_path::ObjectPath;
use crate::lookup::Object;
use crate::object_record::ObjectRecord;
use crate::place::{Condition, Rules, place};
use crate::put::{description, reject_unsupported};
use crate::read::{check_version, timestamp};
use crate::receive::{Content, StagedFile, hidden_file, policy_at};
use crate::rights::Wanted;
use crate::rights::canned::Private;

/// Returns the bucket and the key of a source.
pub fn source_of(source: &CopySource) -> S3Result<(&str, &str)> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => {
            check_version(version_id.as_deref())?;
            Ok((bucket, key))
        }
        _ => {
            Err(s3_error!(NotImplemented, "The source of a copy is BUCKET/KEY; there are no access points."))
        }
    }
}

/// Shares the whole content of a file with a new, hidden one.
pub async fn share(
    gateway: &Gateway,
    caller: &Caller,
    source: &Attr,
    policy: Protection,
) -> Result<StagedFile, Error> {
    let (path, create) = hidden_file(caller, policy);
    match gateway.cluster.clone_file(&caller.cred, source.inode, create.clone(), None).await {
        Err(error) if error.code == ErrorCode::TooLarge => {}
        shared => return shared.map(|attr| StagedFile { path, inode: attr.inode }),
    }
    // It has too many extents for one step.
    let created = gateway.cluster.create(&caller.cred, create).await?.attr;
    let attr =
        created.ok_or_else(|| ErrorCode::Malformed.because("a file was created without attributes"))?;
    let staged = StagedFile { path, inode: attr.inode };
    let (from, to) = (gateway.cluster.open(&caller.cred, *source), gateway.cluster.open(&caller.cred, attr));
    match from.clone_range(0, &to, 0, source.size).await {
        Ok(shared) if shared == source.size => Ok(staged),
        shared => {
            staged.discard(gateway, caller).await;
            Err(shared.err().unwrap_or_else(|| ErrorCode::Unavailable.because("a copy was not completed")))
        }
    }
}

/// Rejects a copy between two keys that links make one file. A client that moves an object deletes the source next, and
/// with it the copy.
pub async fn reject_same_file(
    gateway: &Gateway,
    caller: &Caller,
    (from, source): (&ObjectPath, &Attr),
    to: &ObjectPath,
) -> S3Result<()> {
    if from.node() == to.node() {
        return Ok(());
    }
    match gateway.cluster.stat(&caller.cred, to.node(), false).await {
        Ok(attr) if attr.inode == source.inode => Err(s3_error!(
            InvalidRequest,
            "This copy request is illegal because a link makes its source and its target the same file."
        )),
        Err(error) if !is_missing(&error) => Err(of_cluster(&error)),
        _ => Ok(()),
    }
}

/// Copies an object.
pub async fn copy(
    gateway: &Gateway,
    mut request: S3Request<CopyObjectInput>,
) -> S3Result<S3Response<CopyObjectOutput>> {
    let caller = Caller::of(&request)?;
    let condition = Condition::of_headers(&request.headers)?;
    let private = Private::is_in(&request);
    let input = &mut request.input;
    reject_unsupported!(input);
    let (bucket, key) = source_of(&input.copy_source)?;
    let source = gateway.existing(&caller, bucket, key).await?;
    let from = gateway.buckets.object(bucket, key).map_err(of_key)?;
    source_conditions!(input).check_source(&source)?;
    let replaces = |directive: Option<&str>| directive == Some("REPLACE");
    let new_metadata = replaces(input.metadata_directive.as_ref().map(MetadataDirective::as_str));
    let new_tags = replaces(input.tagging_directive.as_ref().map(TaggingDirective::as_str));
    if (bucket, key) == (input.bucket.as_str(), input.key.as_str()) && !new_metadata {
        return Err(s3_error!(
            InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata, storage class, website redirect location or encryption attributes."
        ));
    }
    let to = gateway.buckets.object(&input.bucket, &input.key).map_err(of_key)?;
    let description = description!(input)?;
    let mut record = source.record.clone();
    if new_metadata {
        (record.headers, record.metadata) = (description.headers, description.metadata);
    }
    if new_tags {
        record.tags = description.tags;
    }
    if to.is_directory != (source.attr.kind() == FileKind::Directory) {
        return Err(s3_error!(
            InvalidArgument,
            "A key with a slash at its end is a directory, and has no content."
        ));
    }
    if to.is_directory {
        directories::create(gateway, &caller, &to, private).await?;
        return Ok(output(&source.record, source.attr.mtime_ns));
    }
    gateway.check_writable(&caller, &to).await?;
    reject_same_file(gateway, &caller, (&from, &source.attr), &to).await?;
    let readers = gateway.readers((&from, &source.attr), &to).await.map_err(|error| of_cluster(&error))?;
    let wanted = Wanted { private, sources: readers.into_iter().collect() };
    let rules = Rules { condition: &condition, wanted: &wanted, also: &[], policy: Protection::Default };
    let record = copy_content(gateway, &caller, &source, record, &to, rules).await?;
    let modified_ns = record.mtime_ns;
    Ok(output(&record, modified_ns))
}

async fn copy_content(
    gateway: &Gateway,
    caller: &Caller,
    source: &Object,
    record: ObjectRecord,
    to: &ObjectPath,
    rules: Rules<'_>,
) -> S3Result<ObjectRecord> {
    let policy = policy_at(gateway, to).await?;
    let staged = share(gateway, caller, &source.attr, policy).await.map_err(|error| of_cluster(&error))?;
    // The source may have been written meanwhile; the record is of what it was.
    let record = ObjectRecord { size: source.attr.size, ..record };
    place(gateway, caller, Content::Staged(staged), record, to, rules).await
}

fn output(record: &ObjectRecord, modified_ns: i64) -> S3Response<CopyObjectOutput> {
    let mut result = CopyObjectResult {
        e_tag: Some(ETag::Strong(record.etag.clone())),
        last_modified: Some(timestamp(modified_ns)),
        checksum_type: record.checksum.as_ref().map(type_of),
        ..CopyObjectResult::default()
    };
    set_checksum!(result, record.checksum.as_ref());
    S3Response::new(CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() })
}
