//! Uploads in parts.
//!
//! An upload is a hidden directory of its user, each part a file in it. So any gateway takes any part, and what a gateway
//! has acknowledged outlives it. Completing an upload shares the parts' chunks with one file and gives that its key, in one
//! step that also marks the upload as completed: a client that has not got the answer gets it when it asks again.

pub mod complete;
pub mod list;
pub mod parts;

use s3s::dto::{
    AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumAlgorithm, ChecksumType,
    CreateMultipartUploadInput, CreateMultipartUploadOutput,
};

use crate::call::Call;
use crate::checksum::Algorithm;
use crate::directories::make;
use crate::error::{MAX_ATTEMPTS, Result, bail, contended, content_for_directory};
use crate::gateway::now_ns;
use crate::hidden::UPLOADS;
use crate::key_path::join;
use crate::object_record::ObjectRecord;
use crate::put::description;
use crate::receive::check_class;
use crate::rights::Canned;
use crate::upload::{UploadRecord, end, find_managed, store};

/// Begins an upload.
pub async fn create(call: &Call, input: CreateMultipartUploadInput) -> Result<CreateMultipartUploadOutput> {
    let to = call.path()?;
    if to.is_directory {
        return Err(content_for_directory());
    }
    call.check_new_content(&to).await?;
    let canned = Canned::of(call, Some(&to)).await?;
    let ObjectRecord { headers, metadata, tags, storage_class, .. } =
        description(&call.headers, input.metadata)?;
    check_class(call, &to, storage_class.as_deref()).await?;
    let algorithm = Algorithm::of_request(&call.headers)?;
    let composite = match input.checksum_type.as_ref().map(ChecksumType::as_str) {
        Some(kind) => kind.eq_ignore_ascii_case(ChecksumType::COMPOSITE),
        None => algorithm.is_some_and(|algorithm| algorithm != Algorithm::Crc64Nvme),
    };
    if algorithm.map_or(composite, |algorithm| !composite && algorithm.crc().is_none()) {
        bail!(InvalidRequest, "A checksum of the type COMPOSITE needs an algorithm, and FULL_OBJECT a CRC.");
    }
    algorithm.map_or(Ok(()), |algorithm| algorithm.check_type(composite))?;
    let record = UploadRecord {
        bucket: input.bucket,
        bucket_inode: call.bucket(0).await?.attr.inode,
        key: input.key,
        initiated_ns: now_ns(),
        headers,
        metadata,
        tags,
        storage_class,
        algorithm,
        composite,
        canned,
        ..UploadRecord::default()
    };
    let id = format!("{:032x}", rand::random::<u128>());
    let directory = join(UPLOADS, &id);
    make(call, &directory, Some(Canned::Private), store(&directory, &record)).await?;
    let kind = if composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT };
    Ok(CreateMultipartUploadOutput {
        bucket: Some(record.bucket),
        key: Some(record.key),
        upload_id: Some(id),
        checksum_algorithm: algorithm.map(|algorithm| ChecksumAlgorithm::from_static(algorithm.name())),
        checksum_type: algorithm.map(|_| ChecksumType::from_static(kind)),
        ..CreateMultipartUploadOutput::default()
    })
}

/// Gives an upload up.
pub async fn abort(call: &Call, input: AbortMultipartUploadInput) -> Result<AbortMultipartUploadOutput> {
    for _ in 0..MAX_ATTEMPTS {
        if end(&call.gateway, &find_managed(call, &input.upload_id).await?).await? {
            return Ok(AbortMultipartUploadOutput::default());
        }
    }
    Err(contended())
}
