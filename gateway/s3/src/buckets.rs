//! Buckets: the directories in one directory of the cluster.

use cairn_proto::ErrorCode;
use cairn_proto::fs::FileKind;
use futures::TryStreamExt;
use s3s::dto::{
    Bucket, BucketLocationConstraint, CreateBucketInput, CreateBucketOutput, DeleteBucketInput,
    DeleteBucketOutput, GetBucketLocationInput, GetBucketLocationOutput, HeadBucketInput, HeadBucketOutput,
    ListBucketsInput, ListBucketsOutput, Owner,
};
use s3s::path::check_bucket_name;

use crate::call::Call;
use crate::caller::owner;
use crate::directories::{make, remove_empty_tree};
use crate::error::{Error, Result, bail, no_such_bucket, s3_error};
use crate::gateway::now_ns;
use crate::key_path::{is_bucket_name, node};
use crate::lookup::{Object, READ};
use crate::object_record::{ATTRIBUTE, ObjectRecord, timestamp};
use crate::rights::Canned;
use crate::upload;
use crate::wire::{self, Entry};

/// The region that has no name in responses, for historical reasons.
const FIRST_REGION: &str = "us-east-1";
/// Maximum number of buckets in a response, as in AWS.
const MAX_BUCKETS: usize = 10_000;

/// Creates a bucket.
pub async fn create(call: &Call, input: CreateBucketInput) -> Result<CreateBucketOutput> {
    let (name, config) = (&call.bucket, &call.gateway.config);
    // Directories may have more names, but not every client can use them as buckets.
    if !check_bucket_name(name) || name.contains("-.") || name.contains(".-") {
        // rclone creates its bucket before each upload, and goes on only if it is told that the bucket exists.
        match call.bucket(0).await {
            Ok(bucket) => return Err(exists(bucket.attr.uid == call.caller.cred.uid)),
            Err(error) if error.code() != "NoSuchBucket" => return Err(error),
            Err(_) => {}
        }
        bail!(InvalidBucketName, "A new bucket has 3 to 63 lower-case letters, digits, dots or hyphens.");
    }
    let configuration = input.create_bucket_configuration.as_ref();
    if configuration.is_some_and(|wanted| wanted.bucket.is_some() || wanted.location.is_some()) {
        bail!(NotImplemented, "Directory buckets are not supported.");
    }
    let canned = Canned::of(call, None).await?;
    let canned = canned.or(config.private_buckets.then_some(Canned::Private));
    let (path, public) = (call.bucket_path(), canned == Some(Canned::Public));
    let record = ObjectRecord { mtime_ns: now_ns(), public, ..ObjectRecord::default() };
    match make(call, &path, canned, record.store(node(&path))).await {
        Err(error) if error.code == ErrorCode::Exists => {
            let own = call.bucket(0).await.ok().filter(|bucket| bucket.attr.uid == call.caller.cred.uid);
            let Some(Object { attr, record }) = own else {
                return Err(exists(false));
            };
            let differs = |canned: Canned| (attr.mode & 0o777, record.public) != (canned.mode(), public);
            if canned.is_some_and(differs) || config.region != FIRST_REGION {
                return Err(exists(true));
            }
        }
        Err(error) if error.code == ErrorCode::NotFound => {
            let path = &config.directory;
            bail!(InternalError, "The directory of the buckets is missing: an administrator creates {path}.");
        }
        Err(error) if error.code == ErrorCode::PermissionDenied => {
            let directory = &config.directory;
            bail!(
                AccessDenied,
                "Creating a bucket requires write permission on {directory}; ask an administrator to create it with \
                 `cairn mkdir` and `cairn chown`."
            );
        }
        created => created?,
    }
    Ok(CreateBucketOutput { location: Some(format!("/{name}")), bucket_arn: None })
}

fn exists(is_own: bool) -> Error {
    match is_own {
        true => s3_error!(BucketAlreadyOwnedByYou, "You own this bucket already; it was not changed."),
        false => s3_error!(BucketAlreadyExists, "The requested bucket name is not available."),
    }
}

/// Deletes a bucket without objects. Empty directories go with it: clients that delete all keys first may leave some.
pub async fn delete(call: &Call, _: DeleteBucketInput) -> Result<DeleteBucketOutput> {
    let bucket = call.bucket(0).await?.attr;
    let Err(error) = remove_empty_tree(call, &call.bucket_path()).await else {
        if let Err(error) = upload::end_all(&call.gateway, &bucket).await {
            tracing::debug!(%error, call.bucket, "uploads of a deleted bucket not removed; removing them later");
        }
        return Ok(DeleteBucketOutput {});
    };
    Err(match error.code {
        ErrorCode::NotEmpty => s3_error!(BucketNotEmpty, "The bucket you tried to delete is not empty"),
        // It has snapshots.
        ErrorCode::Busy => s3_error!(BucketNotEmpty, "{error}"),
        ErrorCode::NotFound => no_such_bucket(),
        _ => error.into(),
    })
}

/// Tells whether a bucket exists and the caller may list it.
pub async fn head(call: &Call, _: HeadBucketInput) -> Result<HeadBucketOutput> {
    call.bucket(READ).await?;
    let bucket_region = Some(call.gateway.config.region.clone());
    Ok(HeadBucketOutput { bucket_region, ..HeadBucketOutput::default() })
}

/// Returns the region of a bucket.
pub async fn location(call: &Call, _: GetBucketLocationInput) -> Result<GetBucketLocationOutput> {
    call.bucket(0).await?;
    let region = Some(call.gateway.config.region.clone()).filter(|region| region != FIRST_REGION);
    let location_constraint = region.map(BucketLocationConstraint::from);
    Ok(GetBucketLocationOutput { location_constraint })
}

/// Lists the buckets.
pub async fn list(call: &Call, input: ListBucketsInput) -> Result<ListBucketsOutput> {
    let (gateway, prefix) = (&call.gateway, input.prefix.as_deref().unwrap_or_default());
    let limit = input.max_buckets.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(MAX_BUCKETS);
    let limit = limit.clamp(1, MAX_BUCKETS);
    let after = input.continuation_token.unwrap_or_default();
    let mut entries = wire::entries(&call.files, &gateway.buckets.0, after, ATTRIBUTE);
    let is_here = input.bucket_region.is_none_or(|region| region == gateway.config.region);
    let (mut buckets, mut continuation_token) = (Vec::new(), None);
    while is_here && let Some(Entry { name, attr, value }) = entries.try_next().await? {
        let is_shown = match call.caller.limits().and_then(|limits| limits.bucket.as_ref()) {
            Some(own) => *own == name,
            None => !gateway.config.private_buckets || call.acts_for(attr.uid),
        };
        let is_bucket = attr.kind() == FileKind::Directory && is_bucket_name(&name);
        if !(is_shown && is_bucket && name.starts_with(prefix)) {
            continue;
        }
        if buckets.len() == limit {
            continuation_token = buckets.last().and_then(|last: &Bucket| last.name.clone());
            break;
        }
        // Of a directory that was made otherwise, the earliest time that is known.
        let created_ns = Some(ObjectRecord::of(&attr, Some(&value)).mtime_ns).filter(|time| *time > 0);
        let creation_date = Some(timestamp(created_ns.unwrap_or(attr.atime_ns.min(attr.ctime_ns))));
        buckets.push(Bucket { name: Some(name), creation_date, ..Bucket::default() });
    }
    let owner = Some(Owner { display_name: Some(call.caller.name.clone()), ..owner(call.caller.cred.uid) });
    Ok(ListBucketsOutput { buckets: Some(buckets), continuation_token, owner, prefix: input.prefix })
}
