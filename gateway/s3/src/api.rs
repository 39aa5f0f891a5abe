//! The operations of S3, each by its name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use cairn_engine::for_user;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result, xml};

use crate::call::Call;
use crate::directories::prune;
use crate::error::needs_key;
use crate::gateway::Gateway;
use crate::{
    bucket_policy, bucket_settings, buckets, canned, copy, cors, delete, document, expiry, fixed_settings,
    listing, multipart, put, read, tags,
};

/// The operations of a gateway. `understood` has refused the others, and what these do not understand.
#[derive(Clone)]
pub struct Api(pub Arc<Gateway>);

/// Returns the call that `auth` has made of a request.
fn call_of<I>(request: &S3Request<I>) -> S3Result<Arc<Call>> {
    Ok(request.extensions.get::<Arc<Call>>().cloned().ok_or_else(needs_key)?)
}

/// Returns the response with a document that repeats texts of clients.
fn carried<O: xml::Serialize + Default>(output: O) -> S3Result<S3Response<O>> {
    Ok(document::carry(&output)?)
}

/// As [`carried`], and with the parts of the output that become headers.
fn carried_upload(output: CreateMultipartUploadOutput) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
    let response = document::carry(&output)?;
    Ok(S3Response { output: CreateMultipartUploadOutput { key: None, ..output }, ..response })
}

macro_rules! respond {
    ($output:expr) => {
        Ok(S3Response::new($output))
    };
    ($output:expr, $respond:ident) => {
        $respond($output)
    };
}

macro_rules! operations {
    ($($name:ident($input:ident) -> $output:ident = $function:path $(=> $respond:ident)?;)*) => {
        #[async_trait]
        impl S3 for Api {
            $(
                async fn $name(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                    let call = call_of(&request)?;
                    let uid = call.caller.cred.uid;
                    let output = for_user(uid, $function(&call, request.input)).await;
                    for_user(uid, clean_up(&call, output.is_err())).await;
                    respond!(output? $(, $respond)?)
                }
            )*

            // These two also choose the headers of their responses.
            async fn get_object(&self, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
                let call = call_of(&request)?;
                Ok(for_user(call.caller.cred.uid, read::get(&call, request.input)).await?)
            }

            async fn head_object(&self, request: S3Request<HeadObjectInput>) -> S3Result<S3Response<HeadObjectOutput>> {
                let call = call_of(&request)?;
                Ok(for_user(call.caller.cred.uid, read::head(&call, request.input)).await?)
            }
        }
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets::list => carried;
    create_bucket(CreateBucketInput) -> CreateBucketOutput = buckets::create;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = buckets::delete;
    head_bucket(HeadBucketInput) -> HeadBucketOutput = buckets::head;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = buckets::location;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = fixed_settings::get_versioning;
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput = fixed_settings::put_versioning;
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput = fixed_settings::get_payment;
    put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput = fixed_settings::put_payment;
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput)
        -> GetBucketAccelerateConfigurationOutput = bucket_settings::turned_off;
    put_bucket_accelerate_configuration(PutBucketAccelerateConfigurationInput)
        -> PutBucketAccelerateConfigurationOutput = fixed_settings::put_acceleration;
    put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput = fixed_settings::put_logging;
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = bucket_settings::turned_off;
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput = bucket_settings::turned_off;
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = cors::get => carried;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = cors::put;
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = bucket_settings::delete::<CORSConfiguration, _, _>;
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput)
        -> GetBucketLifecycleConfigurationOutput = expiry::get => carried;
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput)
        -> PutBucketLifecycleConfigurationOutput = expiry::put;
    delete_bucket_lifecycle(DeleteBucketLifecycleInput)
        -> DeleteBucketLifecycleOutput = bucket_settings::delete::<BucketLifecycleConfiguration, _, _>;
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput = tags::get_of_bucket => carried;
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput = tags::put_on_bucket;
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = bucket_settings::delete::<Tagging, _, _>;
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput = bucket_policy::get;
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput = bucket_policy::status;
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput = bucket_policy::put;
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = bucket_policy::delete;
    delete_bucket_encryption(DeleteBucketEncryptionInput)
        -> DeleteBucketEncryptionOutput = bucket_settings::delete_absent;
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput = crate::encryption::get_of_bucket;
    delete_bucket_website(DeleteBucketWebsiteInput)
        -> DeleteBucketWebsiteOutput = bucket_settings::delete_absent;
    delete_bucket_replication(DeleteBucketReplicationInput)
        -> DeleteBucketReplicationOutput = bucket_settings::delete_absent;
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput)
        -> DeleteBucketOwnershipControlsOutput = bucket_settings::delete_absent;
    delete_public_access_block(DeletePublicAccessBlockInput)
        -> DeletePublicAccessBlockOutput = bucket_settings::delete_absent;
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = canned::get_of_bucket;
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput = canned::put_on_bucket;
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = canned::get_of_object;
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput = canned::put_on_object;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = listing::list_versions => carried;
    list_objects(ListObjectsInput) -> ListObjectsOutput = listing::list => carried;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = listing::list_v2 => carried;
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput = read::attributes;
    put_object(PutObjectInput) -> PutObjectOutput = put::put;
    copy_object(CopyObjectInput) -> CopyObjectOutput = copy::copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = delete::delete;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = delete::delete_many => carried;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = tags::get => carried;
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = tags::put;
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = tags::delete;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = multipart::create => carried_upload;
    upload_part(UploadPartInput) -> UploadPartOutput = multipart::parts::upload;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = multipart::parts::copy;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = multipart::complete::complete => carried;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = multipart::abort;
    list_parts(ListPartsInput) -> ListPartsOutput = multipart::list::parts => carried;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = multipart::list::uploads => carried;
}

/// Removes the content that has got no key, and the directories of a key that has got no object. Content that stays is
/// left to the sweeper.
async fn clean_up(call: &Call, has_failed: bool) {
    if let (true, Ok(path)) = (has_failed && call.has_parents.load(Ordering::Relaxed), call.path()) {
        prune(call, &path).await;
    }
    let staged = std::mem::take(&mut *call.staged.lock());
    for path in staged {
        if let Err(error) = call.files.remove_file(&path).await {
            tracing::debug!(%error, path, "content of a failed upload not removed; removing it later");
        }
    }
}
