//! Settings that have one possible value here. A request for that value succeeds, and one for another is refused.

use s3s::dto::{
    BucketAccelerateStatus, BucketVersioningStatus, GetBucketRequestPaymentInput,
    GetBucketRequestPaymentOutput, GetBucketVersioningInput, GetBucketVersioningOutput, MFADelete, Payer,
    PutBucketAccelerateConfigurationInput, PutBucketAccelerateConfigurationOutput, PutBucketLoggingInput,
    PutBucketLoggingOutput, PutBucketRequestPaymentInput, PutBucketRequestPaymentOutput,
    PutBucketVersioningInput, PutBucketVersioningOutput, VersioningConfiguration,
};

use crate::bucket_settings::{self, owned};
use crate::call::Call;
use crate::error::{Result, bail};

/// Returns `Suspended` if the owner has asked for that, and else no status.
pub async fn get_versioning(call: &Call, _: GetBucketVersioningInput) -> Result<GetBucketVersioningOutput> {
    call.bucket(0).await?;
    let stored = bucket_settings::find::<VersioningConfiguration>(&call.gateway, &call.bucket).await?;
    Ok(GetBucketVersioningOutput {
        status: stored.and_then(|(_, stored)| stored.status),
        ..Default::default()
    })
}

/// Suspends versioning. That changes no behavior, but programs wait until they read the status back.
pub async fn put_versioning(
    call: &Call,
    input: PutBucketVersioningInput,
) -> Result<PutBucketVersioningOutput> {
    owned(call).await?;
    let wanted = input.versioning_configuration;
    if wanted.status.as_ref().is_none_or(|status| status.as_str() != BucketVersioningStatus::SUSPENDED)
        || wanted.mfa_delete.as_ref().is_some_and(|mfa| mfa.as_str() != MFADelete::DISABLED)
    {
        bail!(NotImplemented, "Versioning can only be suspended: objects have one version; use snapshots.");
    }

    bucket_settings::put(call, &wanted).await
}

/// Says that requesters do not pay.
pub async fn get_payment(
    call: &Call,
    _: GetBucketRequestPaymentInput,
) -> Result<GetBucketRequestPaymentOutput> {
    call.bucket(0).await?;
    Ok(GetBucketRequestPaymentOutput { payer: Some(Payer::from_static(Payer::BUCKET_OWNER)) })
}

/// Accepts that requesters do not pay.
pub async fn put_payment(
    call: &Call,
    input: PutBucketRequestPaymentInput,
) -> Result<PutBucketRequestPaymentOutput> {
    owned(call).await?;
    if input.request_payment_configuration.payer.as_str() != Payer::BUCKET_OWNER {
        bail!(NotImplemented, "The payer can only be BucketOwner: requests are not billed.");
    }
    Ok(PutBucketRequestPaymentOutput::default())
}

/// Accepts that transfers are not accelerated.
pub async fn put_acceleration(
    call: &Call,
    input: PutBucketAccelerateConfigurationInput,
) -> Result<PutBucketAccelerateConfigurationOutput> {
    owned(call).await?;
    if input
        .accelerate_configuration
        .status
        .is_some_and(|status| status.as_str() != BucketAccelerateStatus::SUSPENDED)
    {
        bail!(NotImplemented, "Transfer acceleration can only be suspended.");
    }
    Ok(PutBucketAccelerateConfigurationOutput::default())
}

/// Accepts that there are no access logs.
pub async fn put_logging(call: &Call, input: PutBucketLoggingInput) -> Result<PutBucketLoggingOutput> {
    owned(call).await?;
    if input.bucket_logging_status.logging_enabled.is_some() {
        bail!(NotImplemented, "Access logs can only be turned off.");
    }
    Ok(PutBucketLoggingOutput::default())
}
