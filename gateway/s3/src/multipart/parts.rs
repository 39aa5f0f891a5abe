//! The parts of an upload: from the client, or from another object.

use s3s::dto::{
    CopyPartResult, Range, UploadPartCopyInput, UploadPartCopyOutput, UploadPartInput, UploadPartOutput,
};

use crate::call::Call;
use crate::checksum::{Algorithm, set_checksum};
use crate::copy::source_of;
use crate::error::{Error, Result, bail};
use crate::key_path::ObjectPath;
use crate::lookup::Object;
use crate::object_record::{ObjectRecord, timestamp};
use crate::place::place;
use crate::quota::Charge;
use crate::receive::{NewObject, digested, policy_at, receive};
use crate::rights::Canned;
use crate::upload::{Upload, find_open, no_such_upload, part_path};
use crate::version;

/// Stores a part.
pub async fn upload(call: &Call, input: UploadPartInput) -> Result<UploadPartOutput> {
    let (upload, object) = open(call, &input.upload_id).await?;
    let to = part_path(&upload.directory, input.part_number)?;
    let policy = policy_at(call, &object, upload.record.storage_class.as_deref()).await?;
    let mut charge = Charge::for_part(call, &object, &to);
    let part =
        receive(call, input.body, ObjectRecord::default(), upload.record.algorithm, policy, &mut charge)
            .await?;
    let record = store(call, &to, NewObject { policy, ..part }).await?;
    let mut output = UploadPartOutput { e_tag: record.tag(), ..UploadPartOutput::default() };
    set_checksum!(output, &record.checksum);
    Ok(output)
}

/// Returns an upload that is not completed, with the place of its object. The user may have lost the right to write there
/// since the upload began.
async fn open(call: &Call, id: &str) -> Result<(Upload, ObjectPath)> {
    let (upload, object) = (find_open(call, id).await?, call.path()?);
    call.check_new_content(&object).await?;
    Ok((upload, object))
}

/// Gives a part its place in the upload.
async fn store(call: &Call, to: &ObjectPath, mut part: NewObject) -> Result<ObjectRecord> {
    part.wanted.canned = Some(Canned::Private);
    // The directory of the upload is missing, not a bucket.
    let of_upload = |error: Error| if error.code() == "NoSuchBucket" { no_such_upload() } else { error };
    place(call, part, to).await.map_err(of_upload)
}

/// Stores a range of an object as a part.
pub async fn copy(call: &Call, input: UploadPartCopyInput) -> Result<UploadPartCopyOutput> {
    let (upload, object) = open(call, &input.upload_id).await?;
    let to = part_path(&upload.directory, input.part_number)?;
    let (source, from) = source_of(call).await?;
    let readers = call.readers(&from, &source.attr, &object).await?;
    let bytes = range(&source, input.copy_source_range.as_deref())?;
    let mut charge = Charge::for_part(call, &object, &to);
    charge.cover(source.attr.allocated.min(bytes.end - bytes.start)).await?;
    // The entity tag of the whole is made of the parts' MD5, so the bytes are read once. They are not written again.
    let algorithm = upload.record.algorithm.unwrap_or(Algorithm::Crc64Nvme);
    let policy = policy_at(call, &object, upload.record.storage_class.as_deref()).await?;
    let (content, digests) = digested(call, &source.attr, bytes, algorithm, policy).await?;
    version::require_unchanged(&call.gateway, &source.attr).await?;
    let record = digests.finish(ObjectRecord { readers, ..ObjectRecord::default() });
    let record = store(call, &to, NewObject { policy, ..NewObject::new(content, record) }).await?;
    let mut result = CopyPartResult {
        e_tag: record.tag(),
        last_modified: Some(timestamp(record.mtime_ns)),
        ..CopyPartResult::default()
    };
    set_checksum!(result, &record.checksum);
    Ok(UploadPartCopyOutput { copy_part_result: Some(result), ..UploadPartCopyOutput::default() })
}

/// Returns the bytes of the source that a header names.
fn range(source: &Object, header: Option<&str>) -> Result<std::ops::Range<u64>> {
    let Some(header) = header else { return Ok(0..source.size()) };
    let Ok(Range::Int { first, last: Some(last) }) = Range::parse(header) else {
        bail!(InvalidArgument, "The header x-amz-copy-source-range is bytes=FIRST-LAST, counted from 0.");
    };
    if last >= source.size() {
        bail!(InvalidRange, "Range specified is not valid for source object of size: {}", source.size());
    }
    Ok(first..last + 1)
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{Attr, FileKind};

    use super::*;

    #[test]
    fn the_range_of_a_copy_lies_in_its_source() {
        let attr = Attr { kind: FileKind::File.into(), size: 10, ..Attr::default() };
        let source = Object { attr, record: ObjectRecord::default() };
        assert_eq!(range(&source, None).unwrap(), 0..10);
        assert_eq!(range(&source, Some("bytes=2-9")).unwrap(), 2..10);
        assert_eq!(range(&source, Some("bytes=2-10")).unwrap_err().code(), "InvalidRange");
        for bad in ["bytes=2-", "bytes=-2", "2-3", ""] {
            assert_eq!(range(&source, Some(bad)).unwrap_err().code(), "InvalidArgument", "{bad}");
        }
    }
}
