//! `AES256`, which the gateway confirms while the cluster's disks are encrypted. It encrypts nothing itself.

use std::time::{Duration, Instant};

use cairn_ops::encryption::{Coverage, coverage};
use parking_lot::Mutex;
use s3s::dto::{
    GetBucketEncryptionInput, GetBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};

use crate::call::Call;
use crate::error::{Result, bail, not_configured};
use crate::gateway::Gateway;

/// The header in requests and responses.
pub const HEADER: &str = "x-amz-server-side-encryption";
/// Time for which an answer of the leader is used.
const MAX_AGE: Duration = Duration::from_secs(5);

/// What the leader has last said about the disks, and when.
#[derive(Default)]
pub struct KnownCoverage(Mutex<Option<(Instant, Coverage)>>);

/// Whether the gateway confirms encryption. A node that is silent gets no data, so its failure changes nothing.
fn is_confirmed(coverage: Coverage) -> bool {
    matches!(coverage, Coverage::Complete | Coverage::Unconfirmed)
}

impl Gateway {
    async fn coverage(&self) -> Result<Coverage> {
        let last = *self.encryption.0.lock();
        if let Some((_, known)) = last.filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(known);
        }

        let present = match (coverage(&self.cluster.status().await?), last) {
            // The silent node may be the one with a plain disk.
            (Coverage::Unconfirmed, Some((_, Coverage::Incomplete))) => Coverage::Incomplete,
            (present, _) => present,
        };
        *self.encryption.0.lock() = Some((Instant::now(), present));
        Ok(present)
    }

    /// Refuses a request that asks for encryption, unless the disks are encrypted.
    pub async fn check_encryption(&self, call: &Call) -> Result<()> {
        if call.headers.get(HEADER).is_none_or(|value| value.is_empty()) {
            return Ok(());
        }

        match self.coverage().await? {
            coverage if is_confirmed(coverage) => Ok(()),
            Coverage::NotRequired => bail!(
                NotImplemented,
                "AES256 needs encrypted disks; have an administrator encrypt them, and set require_encryption."
            ),
            _ => bail!(NotImplemented, "AES256 needs encrypted disks, but one is not; see `cairn doctor`."),
        }
    }
}

/// Answers `GetBucketEncryption`.
pub async fn get_of_bucket(call: &Call, _: GetBucketEncryptionInput) -> Result<GetBucketEncryptionOutput> {
    call.bucket(0).await?;
    if !is_confirmed(call.gateway.coverage().await?) {
        return Err(not_configured("ServerSideEncryptionConfigurationNotFoundError"));
    }

    let sse_algorithm = ServerSideEncryption::from_static(ServerSideEncryption::AES256);
    let by_default = ServerSideEncryptionByDefault { kms_master_key_id: None, sse_algorithm };
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(by_default),
        ..Default::default()
    };
    let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
    Ok(GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) })
}
