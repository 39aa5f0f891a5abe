//! Copies on the server: they share the chunks of their source, and move no byte.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, FileKind};
use cairn_proto::path::by_inode;
use cairn_proto::policy::Policy;
use s3s::dto::{CopyObjectInput, CopyObjectOutput, CopyObjectResult};

use crate::call::Call;
use crate::checksum::{Algorithm, set_checksum};
use crate::conditions::{is_unmodified, precondition_failed};
use crate::error::{Result, bail, content_for_directory, no_such_bucket, s3_error};
use crate::key_path::{ObjectPath, is_bucket_name};
use crate::lookup::Object;
use crate::object_record::{ObjectRecord, timestamp};
use crate::place::place;
use crate::put::description;
use crate::receive::{Content, NewObject, StagedFile, check_class, digested, policy_at, share_range, stage};
use crate::rights::{Canned, Wanted};
use crate::understood::check_version;
use crate::{directories, query, storage_class, version};

/// Returns the source of a copy and its place, if the conditions on it hold.
pub async fn source_of(call: &Call) -> Result<(Object, ObjectPath)> {
    let text = call.header("x-amz-copy-source").unwrap_or_default();
    let (path, version) = text.split_once("?versionId=").unwrap_or((&text, ""));
    check_version(Some(version))?;
    // In a path, a plus is no blank.
    let path = query::decoded(&path.replace('+', "%2B")).unwrap_or_default();
    let names = path.strip_prefix('/').unwrap_or(&path).split_once('/');
    let (bucket, key) =
        names.ok_or_else(|| s3_error!(InvalidArgument, "The source of a copy is BUCKET/KEY."))?;
    if !is_bucket_name(bucket) {
        return Err(no_such_bucket());
    }
    call.caller.limits().map_or(Ok(()), |limits| limits.check("GetObject", bucket))?;
    call.gateway.check_owner(bucket, call.header("x-amz-source-expected-bucket-owner")).await?;
    let reading = Call { key: key.into(), ..Call::new(&call.gateway, call.caller.clone(), bucket) };
    let source = reading.object().await?;
    if is_unmodified(&call.headers, "x-amz-copy-source-", &source)? {
        return Err(precondition_failed());
    }
    version::require_whole(&call.gateway, &source.attr).await?;
    Ok((source, reading.path()?))
}

/// Shares the whole content of a file with a new, hidden one.
async fn share(call: &Call, source: &Attr, policy: Policy) -> Result<StagedFile> {
    match stage(call, Some(source), policy).await {
        Err(error) if error.code == ErrorCode::TooLarge => {}
        shared => return Ok(shared?.0),
    }
    // It has too many extents for one step.
    let (staged, to) = stage(call, None, policy).await?;
    share_range(call, source, 0..source.size, &to, 0).await.map(|()| staged)
}

/// Copies an object.
pub async fn copy(call: &Call, input: CopyObjectInput) -> Result<CopyObjectOutput> {
    let (source, from) = source_of(call).await?;
    let to = call.path()?;
    let replaces =
        |name| call.header(name).is_some_and(|directive| directive.eq_ignore_ascii_case("REPLACE"));
    let algorithm = Algorithm::of_request(&call.headers)?;
    let names_storage =
        [storage_class::HEADER, crate::encryption::HEADER].iter().any(|name| call.header(name).is_some());
    if from == to && !replaces("x-amz-metadata-directive") && algorithm.is_none() && !names_storage {
        bail!(
            InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata."
        );
    }
    let (mut record, description) = (source.record.clone(), description(&call.headers, input.metadata)?);
    if replaces("x-amz-metadata-directive") {
        (record.headers, record.metadata) = (description.headers, description.metadata);
    }
    if replaces("x-amz-tagging-directive") {
        record.tags = description.tags;
    }
    // As in AWS, a copy does not inherit the class of its source.
    record.storage_class = description.storage_class;
    if to.is_directory != (source.attr.kind() == FileKind::Directory) {
        return Err(content_for_directory());
    }
    let canned = Canned::of(call, Some(&to)).await?;
    if to.is_directory {
        directories::create(call, &to, record, canned).await?;
        return Ok(output(&source.record, source.attr.mtime_ns));
    }
    call.check_writable(&to).await?;
    let readers = call.readers(&from, &source.attr, &to).await?;
    let class = record.storage_class.as_deref();
    check_class(call, &to, class).await?;
    let policy = policy_at(call, &to, class).await?;
    let has =
        record.checksum.as_ref().filter(|checksum| !checksum.composite).map(|checksum| checksum.algorithm);
    let (content, record) = match algorithm.filter(|wanted| Some(*wanted) != has) {
        Some(wanted) => {
            let (content, digests) = digested(call, &source.attr, 0..source.size(), wanted, policy).await?;
            (content, digests.finish(record))
        }
        None => {
            let staged = share(call, &source.attr, policy).await?;
            (Content::Staged(staged), ObjectRecord { size: source.attr.size, ..record })
        }
    };
    // The entity tag and the conditions are of the content that was found, which a mount may have changed since.
    let now = call.gateway.cluster.stat(&call.caller.cred, by_inode(source.attr.inode), false).await;
    if now.is_ok_and(|now| (now.size, now.overwrites) != (source.attr.size, source.attr.overwrites)) {
        bail!(ServiceUnavailable, "The source was changed during the copy; retry.");
    }
    let wanted = Wanted { canned, sources: readers.into_iter().collect() };
    let new = NewObject { wanted, ..NewObject::new(content, record) };
    let record = place(call, new.with_class_policy(policy), &to).await?;
    Ok(output(&record, record.mtime_ns))
}

fn output(record: &ObjectRecord, modified_ns: i64) -> CopyObjectOutput {
    let mut result = CopyObjectResult {
        e_tag: record.tag(),
        last_modified: Some(timestamp(modified_ns)),
        checksum_type: record.checksum_type(),
        ..CopyObjectResult::default()
    };
    set_checksum!(result, record.checksum.as_ref());
    CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() }
}
