//! Aborts the uploads whose room in a quota has gone to files.
//!
//! The namenodes do not count parts, so no file is refused for their sake. Instead they give way, as the trash does.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs::TreeUsage;
use cairn_proto::sort::SharedSort;
use futures::TryStreamExt;

use crate::error::Result;
use crate::gateway::Gateway;
use crate::ledger::Pending;
use crate::quota::counted_parts;
use crate::upload::{self, Upload};

/// Time between the two counts that have to agree.
const RECOUNT_DELAY: Duration = Duration::from_secs(2);

/// Aborts the uploads that do not fit in their quotas.
pub async fn abort(gateway: &Arc<Gateway>) -> Result<()> {
    let version = |upload: &Upload| (upload.attr.inode, upload.attr.version);
    let suspects: HashSet<_> = find(gateway).await?.iter().map(version).collect();
    if suspects.is_empty() {
        return Ok(());
    }

    // A count is not atomic: an upload that completes meanwhile can appear both as parts and as a file.
    tokio::time::sleep(RECOUNT_DELAY).await;
    for upload in find(gateway).await? {
        if suspects.contains(&version(&upload)) && upload::end(gateway, &upload).await? {
            let (bucket, key) = (&upload.record.bucket, &upload.record.key);
            tracing::info!(?bucket, ?key, "upload aborted: its parts no longer fit in the quota");
            gateway.metrics.upload_removed();
        }
    }
    Ok(())
}

/// Returns the uploads that do not fit beside the files and the uploads with newer parts.
async fn find(gateway: &Arc<Gateway>) -> Result<Vec<Upload>> {
    let mut uploads: Vec<Upload> = upload::unfinished(gateway).try_collect().await?;
    uploads.shared_sort_by_key(|upload| Reverse(upload.attr.mtime_ns));

    let mut kept = Kept::default();
    let mut excess = Vec::new();
    for upload in uploads {
        let (parts, quotas) = counted_parts(gateway, &upload).await?;
        if !kept.try_add(&parts, &quotas) {
            excess.push(upload);
        }
    }
    Ok(excess)
}

/// The bytes of the uploads that stay.
#[derive(Default)]
struct Kept {
    by_key: HashMap<String, u64>,
    /// By the inode of a quota, without the bytes that they replace.
    by_quota: HashMap<u64, u64>,
}

impl Kept {
    /// Adds the parts of an upload if they fit in all of its quotas.
    fn try_add(&mut self, parts: &Pending, quotas: &[TreeUsage]) -> bool {
        // An object makes room once, however many uploads replace it.
        let of_key = self.by_key.entry(parts.key.clone()).or_default();
        let needed = parts.bytes.saturating_sub(parts.freed.saturating_sub(*of_key));

        let mut sums = Vec::new();
        for quota in quotas.iter().filter(|quota| needed > 0 && parts.is_under(quota)) {
            let sum = needed.saturating_add(self.by_quota.get(&quota.inode).copied().unwrap_or(0));
            if quota.max_bytes.is_some_and(|limit| sum > limit.saturating_sub(quota.bytes)) {
                return false;
            }
            sums.push((quota.inode, sum));
        }

        *of_key = of_key.saturating_add(parts.bytes);
        self.by_quota.extend(sums);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_stay_while_their_growth_fits_in_the_quota() {
        let mut kept = Kept::default();
        for (used, key, bytes, freed, stays) in [
            (60, "large", 41, 0, false),
            (60, "new", 30, 0, true),
            (60, "replaced", 55, 50, true),
            (60, "replaced", 6, 50, false),
            (60, "last", 5, 0, true),
            (200, "same size", 10, 10, true),
        ] {
            let quota = TreeUsage {
                inode: 7,
                path: "/a".into(),
                bytes: used,
                max_bytes: Some(100),
                ..Default::default()
            };
            let parts = Pending { directory: "/a/b".into(), bytes, key: key.into(), freed };
            assert_eq!(kept.try_add(&parts, &[quota]), stays, "{key} with {bytes} bytes");
        }
    }
}
