//! `AES256`, which the gateway confirms while the cluster's disks are encrypted. It encrypts nothing itself.

use std::time::{Duration, Instant};

use cairn_ops::encryption::{Coverage, coverage};
use parking_lot::Mutex;
use s3s::dto::{
    GetBucketEncryptionInput, GetBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};

use crate::call::Call;
use crate::error::{Error, Result, bail, not_configured, s3_error};
use crate::gateway::Gateway;

/// The header in requests and responses.
pub const HEADER: &str = "x-amz-server-side-encryption";
/// Time for which an answer of the leader is used.
const MAX_AGE: Duration = Duration::from_secs(1);

/// What the leader has last said about the disks, and when.
#[derive(Default)]
pub struct KnownCoverage(Mutex<Option<(Instant, Coverage)>>);

/// Returns what counts after an answer of the leader. A node that has fallen silent still has the disks that it had.
fn updated(last: Option<Coverage>, answered: Coverage) -> Coverage {
    match (last, answered) {
        (Some(known @ (Coverage::Complete | Coverage::Incomplete)), Coverage::Unconfirmed) => known,
        _ => answered,
    }
}

impl Gateway {
    async fn coverage(&self) -> Result<Coverage> {
        let last = *self.encryption.0.lock();
        if let Some((_, known)) = last.filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(known);
        }

        let present = updated(last.map(|(_, known)| known), coverage(&self.cluster.status().await?));
        *self.encryption.0.lock() = Some((Instant::now(), present));
        Ok(present)
    }

    /// Refuses a request that asks for encryption, unless the disks are encrypted.
    pub async fn check_encryption(&self, call: &Call) -> Result<()> {
        if call.headers.get(HEADER).is_none_or(|value| value.is_empty()) {
            return Ok(());
        }

        match self.coverage().await? {
            Coverage::Complete => Ok(()),
            Coverage::Unconfirmed => Err(unconfirmed()),
            Coverage::NotRequired => bail!(
                NotImplemented,
                "AES256 needs encrypted disks; have an administrator encrypt them, and set require_encryption."
            ),
            Coverage::Incomplete => {
                bail!(NotImplemented, "AES256 needs encrypted disks, but one is not; see `cairn doctor`.")
            }
        }
    }
}

fn unconfirmed() -> Error {
    s3_error!(
        ServiceUnavailable,
        "Encryption not confirmed: a node has not reported its disks; retry, or have an administrator start or remove it."
    )
}

/// Answers `GetBucketEncryption`.
pub async fn get_of_bucket(call: &Call, _: GetBucketEncryptionInput) -> Result<GetBucketEncryptionOutput> {
    call.bucket(0).await?;
    match call.gateway.coverage().await? {
        Coverage::Complete => {}
        Coverage::Unconfirmed => return Err(unconfirmed()),
        Coverage::NotRequired | Coverage::Incomplete => {
            return Err(not_configured("ServerSideEncryptionConfigurationNotFoundError"));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_counts_as_encrypted_only_if_it_was_known_to_be() {
        use Coverage::{Complete, Incomplete, NotRequired, Unconfirmed};
        let before = [None, Some(NotRequired), Some(Incomplete), Some(Complete)];
        assert_eq!(
            before.map(|last| updated(last, Unconfirmed)),
            [Unconfirmed, Unconfirmed, Incomplete, Complete]
        );
        assert_eq!(updated(Some(Complete), Incomplete), Incomplete);
    }
}
