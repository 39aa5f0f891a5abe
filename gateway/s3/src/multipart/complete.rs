//! Making one object of the parts of an upload.

use cairn_engine::FileSystem;
use cairn_engine::filesystem::if_exists;
use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{CloneRange, clone_range};
use cairn_proto::policy::Policy;
use futures::{TryFutureExt as _, TryStreamExt};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart};

use super::list::{Parts, stored_parts};
use crate::call::Call;
use crate::checksum::{self, Algorithm, StoredChecksum, set_checksum};
use crate::directories::create_parents;
use crate::error::{Error, MAX_ATTEMPTS, Result, bail, contended, s3_error};
use crate::lookup::Object;
use crate::object_record::ObjectRecord;
use crate::place::place;
use crate::receive::{Content, NewObject, policy_at, share_range, stage};
use crate::resource::url;
use crate::rights::Wanted;
use crate::upload::{Upload, UploadRecord, find, no_such_upload, store};

/// Number of files that are removed at the same time.
const CONCURRENT_REMOVALS: usize = 16;
/// Minimum size of all parts but the last one, in bytes, as in AWS.
const MIN_PART: u64 = 5 << 20;
/// Number of parts that one step joins to the object.
const PARTS_PER_STEP: usize = 32;
/// Maximum number of checksums of parts, and of runs of equal sizes, in a record: each listing reads it.
const MAX_PART_DETAILS: usize = 64;

/// Completes an upload.
pub async fn complete(
    call: &Call,
    mut input: CompleteMultipartUploadInput,
) -> Result<CompleteMultipartUploadOutput> {
    let wanted = input.multipart_upload.take().and_then(|upload| upload.parts).unwrap_or_default();
    let mut failed: Option<(u64, Error)> = None;
    for _ in 0..MAX_ATTEMPTS {
        let upload = find(call, &input.upload_id).await?;
        // The answer may not have reached the client, or the same request was faster through another gateway.
        if let Some(etag) = upload.record.completed {
            let tags: Option<Vec<_>> = wanted.iter().map(|part| Some(part.e_tag.as_ref()?.value())).collect();
            if tags.is_some_and(|tags| etag_of_parts(&tags) != etag) {
                return Err(no_such_upload());
            }
            return Ok(output(call, &ObjectRecord::default().with_content(etag, upload.record.checksum)));
        }
        if let Some((_, error)) = failed.take().filter(|(version, _)| *version == upload.attr.version) {
            return Err(error);
        }
        match join(call, &upload, &wanted, input.mpu_object_size).await {
            Ok(record) => {
                cairn_host::spawn(remove_parts(call.files.clone(), upload.directory));
                return Ok(output(call, &record));
            }
            Err(error) => failed = Some((upload.attr.version, error)),
        }
    }
    Err(contended())
}

/// Joins the parts, and gives the result its key.
async fn join(
    call: &Call,
    upload: &Upload,
    wanted: &[CompletedPart],
    said: Option<i64>,
) -> Result<ObjectRecord> {
    let to = call.path()?;
    let nearest = call.check_writable(&to).await?;
    let stored = stored_parts(&call.files, &upload.directory, 0, usize::MAX).await?;
    let parts = chosen(wanted, &stored)?;
    let mut record = joined(&upload.record, &parts);
    let size = record.size;
    if said.is_some_and(|said| u64::try_from(said) != Ok(size)) {
        bail!(InvalidRequest, "The parts have {size} bytes, and x-amz-mp-object-size says otherwise.");
    }
    verify(call, &upload.record, &parts, &mut record)?;
    let policy = policy_at(call, &to, record.storage_class.as_deref()).await?;
    // First: the content counts twice for its owners until the parts are removed, and they may get no directory then.
    if nearest.path != to.directory() {
        create_parents(call, &to).await?;
    }
    let content = assemble(call, &parts, policy).await?;
    let completed = UploadRecord {
        completed: Some(record.etag.clone()),
        checksum: record.checksum.clone(),
        ..upload.record.clone()
    };
    let also = Some((upload.attr, store(&upload.directory, &completed)));
    let sources = parts.iter().filter_map(|part| part.record.readers.clone()).collect();
    let wanted = Wanted { canned: upload.record.canned, sources };
    let new = NewObject { wanted, also, ..NewObject::new(content, record) };
    place(call, new.with_class_policy(policy), &to).await
}

/// Returns the parts that the client names, if they are in order and as it has sent them.
fn chosen<'a>(wanted: &[CompletedPart], stored: &'a Parts) -> Result<Vec<&'a Object>> {
    if wanted.is_empty() {
        bail!(MalformedXML, "You must specify at least one part");
    }
    let numbers: Vec<i32> = wanted.iter().map(|part| part.part_number.unwrap_or(0)).collect();
    if numbers.windows(2).any(|pair| pair[0] >= pair[1]) {
        bail!(
            InvalidPartOrder,
            "The list of parts was not in ascending order. The parts list must be specified in order by part number."
        );
    }
    let mut parts = Vec::with_capacity(wanted.len());
    for (part, number) in wanted.iter().zip(&numbers) {
        let sent = [
            &part.checksum_crc32,
            &part.checksum_crc32c,
            &part.checksum_crc64nvme,
            &part.checksum_sha1,
            &part.checksum_sha256,
        ];
        let is_same = |found: &&Object| {
            let checksum = found.record.checksum.as_ref().map(|checksum| &checksum.value);
            part.e_tag.as_ref().is_none_or(|tag| tag.value() == found.record.etag)
                && sent.into_iter().flatten().all(|sent| sent.is_empty() || Some(sent) == checksum)
        };
        let found = stored.get(number).filter(is_same);
        parts.push(found.ok_or_else(|| {
            s3_error!(InvalidPart, "Part {number} could not be found. It may not have been uploaded, or the specified entity tag or checksum may not match.")
        })?);
    }
    let mut earlier = parts.iter().zip(numbers).rev().skip(1);
    if let Some((part, number)) = earlier.find(|(part, _)| part.attr.size < MIN_PART) {
        bail!(
            EntityTooSmall,
            "Part {number} has {} bytes. All but the last one have at least 5 MiB.",
            part.attr.size
        );
    }
    Ok(parts)
}

/// Returns the record of the object that the parts make.
fn joined(upload: &UploadRecord, parts: &[&Object]) -> ObjectRecord {
    let checksum = checksum_of(parts, upload.algorithm.unwrap_or(Algorithm::Crc64Nvme), upload.composite);
    let runs: Vec<_> = parts
        .chunk_by(|left, right| left.attr.size == right.attr.size)
        .map(|run| (run[0].attr.size, run.len()))
        .collect();
    let (part_size, part_sizes) = match runs[..] {
        [(size, _)] => (size, Vec::new()),
        [(size, _), (last, 1)] if (1..size).contains(&last) => (size, Vec::new()),
        _ => (0, if runs.len() <= MAX_PART_DETAILS { runs } else { Vec::new() }),
    };
    let has_checksums = checksum.is_some() && upload.algorithm.is_some() && parts.len() <= MAX_PART_DETAILS;
    let part_checksums =
        parts.iter().filter(|_| has_checksums).filter_map(|part| Some(part.record.checksum.clone()?.value));
    ObjectRecord {
        size: parts.iter().map(|part| part.attr.size).sum(),
        etag: etag_of_parts(&parts.iter().map(|part| part.record.etag.as_str()).collect::<Vec<_>>()),
        checksum,
        part_size,
        part_sizes,
        part_checksums: part_checksums.collect(),
        headers: upload.headers.clone(),
        metadata: upload.metadata.clone(),
        tags: upload.tags.clone(),
        storage_class: upload.storage_class.clone(),
        ..ObjectRecord::default()
    }
}

fn etag_of_parts(tags: &[&str]) -> String {
    let mut md5 = Md5::new();
    tags.iter().for_each(|tag| md5.update(&u128::from_str_radix(tag, 16).unwrap_or_default().to_be_bytes()));
    format!("{:032x}-{}", u128::from_be_bytes(md5.finalize()), tags.len())
}

fn checksum_of(parts: &[&Object], algorithm: Algorithm, composite: bool) -> Option<StoredChecksum> {
    let checksums: Vec<_> =
        parts.iter().map(|part| (part.record.checksum.as_ref(), part.attr.size)).collect();
    checksum::of_parts(algorithm, composite, &checksums)
}

/// Compares the checksum of the whole with the one that the client has computed, which the object then keeps.
fn verify(call: &Call, upload: &UploadRecord, parts: &[&Object], record: &mut ObjectRecord) -> Result<()> {
    let Some(algorithm) = Algorithm::of_request(&call.headers)? else { return Ok(()) };
    let Some(sent) = algorithm.value_in(&call.headers) else { return Ok(()) };
    let named = call.header("x-amz-checksum-type").map(|kind| kind.eq_ignore_ascii_case("COMPOSITE"));
    let composite = named
        .or(upload.algorithm.map(|_| upload.composite))
        .unwrap_or(sent.contains('-') || algorithm.crc().is_none());
    algorithm.check_type(composite && !upload.composite)?;
    let Some(found) = checksum_of(parts, algorithm, composite) else {
        let name = algorithm.name();
        bail!(InvalidRequest, "The {name} of the object cannot be verified: its parts have other checksums.");
    };
    // A composite one may come without the number of parts.
    if found.value != sent && !found.value.starts_with(&format!("{sent}-")) {
        return Err(algorithm.mismatch());
    }
    record.checksum = Some(found);
    Ok(())
}

/// Shares the chunks of all parts with one hidden file.
async fn assemble(call: &Call, parts: &[&Object], policy: Policy) -> Result<Content> {
    let (staged, file) = match stage(call, None, policy).await {
        // The parts were acknowledged, and have taken their owner over the quota. A clone is not refused.
        Err(error) if error.is_owner_quota() => {
            stage(call, parts.first().map(|part| &part.attr), policy).await?
        }
        staged => staged?,
    };
    let mut offset = 0;
    for step in parts.chunks(PARTS_PER_STEP) {
        let mut ranges = Vec::new();
        for part in step {
            let (source, length) = (part.attr.inode, part.attr.size);
            let target = Some(clone_range::Target::Inode(staged.inode));
            ranges.push(CloneRange { source, length, target, offset, whole: true, ..CloneRange::default() });
            offset += length;
        }
        match call.transact(Vec::new(), ranges.iter().cloned().map(Op::CloneRange).collect()).await {
            // The parts have too many extents for one step.
            Err(error) if error.code == ErrorCode::TooLarge => {
                for (part, range) in step.iter().zip(ranges) {
                    share_range(call, &part.attr, 0..range.length, &file, range.offset).await?;
                }
            }
            joined => _ = joined?,
        }
    }
    Ok(Content::Staged(staged))
}

fn output(call: &Call, record: &ObjectRecord) -> CompleteMultipartUploadOutput {
    let mut output = CompleteMultipartUploadOutput {
        bucket: Some(call.bucket.clone()),
        key: Some(call.key.clone()),
        location: Some(url(&call.gateway.config, &call.headers, &call.bucket, &call.key)),
        e_tag: record.tag(),
        checksum_type: record.checksum_type(),
        ..CompleteMultipartUploadOutput::default()
    };
    set_checksum!(output, record.checksum.as_ref());
    output
}

/// Removes the parts of a completed upload. Those that stay go with its directory.
async fn remove_parts(files: FileSystem, directory: String) {
    let (files, parts) = (&files, files.read_dir(&directory).try_flatten_stream());
    let remove = |part| async move { if_exists(files.remove_file(&part).await).map(drop) };
    if let Err(error) = parts.try_for_each_concurrent(CONCURRENT_REMOVALS, remove).await {
        tracing::debug!(%error, directory, "parts of a completed upload not removed; removing them later");
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::Attr;

    use super::*;
    use s3s::dto::ETag;

    fn part(size: u64, etag: &str) -> Object {
        let record = ObjectRecord { size, etag: etag.into(), ..ObjectRecord::default() };
        Object { attr: Attr { size, ..Attr::default() }, record }
    }

    fn code(wanted: &[(i32, &str)], sizes: &[u64]) -> Option<String> {
        let stored = (1..).zip(sizes).map(|(number, size)| (number, part(*size, "aa"))).collect();
        let wanted = wanted.iter().map(|(number, etag)| CompletedPart {
            part_number: Some(*number),
            e_tag: Some(ETag::Strong((*etag).into())),
            ..CompletedPart::default()
        });
        let chosen = chosen(&wanted.collect::<Vec<_>>(), &stored);
        chosen.err().map(|error| error.code().to_owned())
    }

    #[test]
    fn parts_have_to_be_in_order_and_as_they_were_sent() {
        let large = MIN_PART;
        assert_eq!(code(&[(1, "aa"), (2, "aa")], &[large, 1]), None);
        assert_eq!(code(&[(1, "aa"), (3, "aa")], &[large, 1, 1]), None, "parts may be left out");
        assert_eq!(code(&[], &[large]).as_deref(), Some("MalformedXML"));
        assert_eq!(code(&[(2, "aa"), (1, "aa")], &[large, large]).as_deref(), Some("InvalidPartOrder"));
        assert_eq!(code(&[(1, "aa"), (1, "aa")], &[large]).as_deref(), Some("InvalidPartOrder"));
        assert_eq!(code(&[(1, "bb")], &[large]).as_deref(), Some("InvalidPart"));
        assert_eq!(code(&[(2, "aa")], &[large]).as_deref(), Some("InvalidPart"));
        assert_eq!(code(&[(1, "aa"), (2, "aa")], &[large - 1, 1]).as_deref(), Some("EntityTooSmall"));
    }

    #[test]
    fn the_entity_tag_is_made_of_those_of_the_parts() {
        // The content is "a" and "b".
        let parts =
            [part(1, "0cc175b9c0f1b6a831c399e269772661"), part(1, "92eb5ffee6ae2fec3ad71c777531578f")];
        let record = joined(&UploadRecord::default(), &parts.iter().collect::<Vec<_>>());
        assert_eq!((record.size, record.part_size), (2, 1));
        assert_eq!(record.etag, "96e024ba2074fe77e8e965ba43a704be-2");
    }
}
