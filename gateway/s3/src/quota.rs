//! Charges content to the quotas of its key when it arrives.
//!
//! The namenodes count content for a quota once it has its key. Until then it lies in the hidden directory, so the gateway
//! adds it up: the stored parts of all uploads, and the bodies that it is receiving itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_proto::ErrorCode;
use cairn_proto::fs::{TreeUsage, Usage};
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::path::{by_inode, shown};
use cairn_proto::units::size;
use futures::TryStreamExt;

use crate::call::Call;
use crate::caller::Caller;
use crate::error::{Result, bail, unless_missing};
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, node};
use crate::ledger::{Ledger, Pending};
use crate::upload::{self, Upload};

/// Age up to which the count of stored parts may admit content. Only a new count refuses any.
const COUNT_TTL: Duration = Duration::from_secs(1);

/// Counts the stored parts. Only uploads that have changed cost requests of their own.
async fn count_stored(ledger: &mut Ledger, gateway: &Arc<Gateway>) -> Result<()> {
    ledger.counted = None;
    ledger.admitted.retain(|pending| Arc::strong_count(pending) > 1);
    let (mut uploads, mut stored) = (upload::unfinished(gateway), HashMap::new());
    while let Some(upload) = uploads.try_next().await? {
        let version = (upload.attr.inode, upload.attr.version);
        let pending = match ledger.stored.get(&version) {
            Some(known) => known.clone(),
            None => counted_parts(gateway, &upload).await?.0,
        };
        stored.insert(version, pending);
    }
    (ledger.stored, ledger.counted) = (stored, Some(Instant::now()));
    Ok(())
}

/// Returns the stored parts of an upload, and the quotas of its key; neither if the key cannot be written.
pub async fn counted_parts(gateway: &Arc<Gateway>, upload: &Upload) -> Result<(Pending, Vec<TreeUsage>)> {
    match parts_of(gateway, upload).await {
        Err(error) if error.0.status_code().is_some_and(|status| status.is_client_error()) => {
            Ok((Pending::default(), Vec::new()))
        }
        found => found,
    }
}

async fn parts_of(gateway: &Arc<Gateway>, upload: &Upload) -> Result<(Pending, Vec<TreeUsage>)> {
    let Upload { attr, record, .. } = upload;
    let call = Call::new(gateway, Caller::root(), &record.bucket);
    if !record.is_for(&record.bucket, &call.bucket(0).await?.attr) {
        return Err(upload::no_such_upload());
    }
    let key = gateway.buckets.object(&record.bucket, &record.key)?;
    call.check_writable(&key).await?;
    let Usage { tree, limits, .. } = usage_at(gateway, &key).await?;
    let directory = tree.unwrap_or_default().path;
    let parts = unless_missing(gateway.cluster.usage(gateway.root.cred(), by_inode(attr.inode)).await)?;
    let bytes = parts.and_then(|usage| usage.tree).map_or(0, |tree| tree.bytes);
    Ok((Pending { directory, bytes, freed: bytes_at(gateway, &key).await?, key: key.path }, limits))
}

/// Returns the bytes that the file at a path holds, if there is one.
async fn bytes_at(gateway: &Gateway, path: &ObjectPath) -> Result<u64> {
    let found = gateway.cluster.stat(gateway.root.cred(), path.node(), false).await;
    Ok(unless_missing(found)?.map_or(0, |file| file.allocated))
}

/// Returns the usage and the quotas of the nearest existing directory of a key.
async fn usage_at(gateway: &Gateway, key: &ObjectPath) -> Result<Usage> {
    for directory in key.parents().chain([key.bucket()]) {
        if let Some(usage) =
            unless_missing(gateway.cluster.usage(gateway.root.cred(), node(directory)).await)?
        {
            return Ok(usage);
        }
    }
    Ok(Usage::default())
}

/// The share of one request in the quotas of its key. It is kept until the content is stored.
pub struct Charge<'a> {
    gateway: &'a Arc<Gateway>,
    key: &'a ObjectPath,
    part: Option<&'a ObjectPath>,
    /// Number of bytes that need no further check.
    covered: u64,
    admitted: Option<Arc<Pending>>,
}

impl<'a> Charge<'a> {
    /// Begins the charge for an object. A small one gets its key at once, and is left to the namenodes.
    pub fn for_object(call: &'a Call, key: &'a ObjectPath) -> Charge<'a> {
        Charge { gateway: &call.gateway, key, part: None, covered: MAX_PAYLOAD as u64, admitted: None }
    }

    /// Begins the charge for a part of an object.
    pub fn for_part(call: &'a Call, key: &'a ObjectPath, part: &'a ObjectPath) -> Charge<'a> {
        Charge { part: Some(part), covered: 0, ..Charge::for_object(call, key) }
    }

    /// Raises the charge to `bytes`, or refuses the request.
    pub async fn cover(&mut self, bytes: u64) -> Result<()> {
        if bytes <= self.covered {
            return Ok(());
        }
        let Usage { tree, limits, .. } = usage_at(self.gateway, self.key).await?;
        if limits.iter().all(|quota| quota.max_bytes.is_none()) {
            self.covered = u64::MAX;
            return Ok(());
        }
        let mut freed = 0;
        for replaced in [self.key].into_iter().chain(self.part) {
            freed += bytes_at(self.gateway, replaced).await?;
        }
        let new =
            Pending { directory: tree.unwrap_or_default().path, bytes, key: self.key.path.clone(), freed };
        let mut ledger = self.gateway.ledger.lock().await;
        if let Some(earlier) = self.admitted.take() {
            ledger.admitted.retain(|pending| !Arc::ptr_eq(pending, &earlier));
        }
        let is_old = ledger.counted.is_none_or(|counted| counted.elapsed() > COUNT_TTL);
        if is_old || ledger.exceeded(&limits, &new, true).is_some() {
            count_stored(&mut ledger, self.gateway).await?;
        }
        if let Some(quota) = ledger.exceeded(&limits, &new, false) {
            let (path, limit) = (shown(&quota.path), size(quota.max_bytes()));
            let cause = format!("{path} may hold {limit}, including unfinished multipart uploads");
            return Err(ErrorCode::QuotaExceeded.because(cause).into());
        }
        // These may fail, or be earlier attempts of this request.
        if let Some(quota) = ledger.exceeded(&limits, &new, true) {
            bail!(
                SlowDown,
                "Other requests have reserved the rest of the quota of {}; retry.",
                shown(&quota.path)
            );
        }
        let pending = Arc::new(new);
        ledger.admitted.push(Arc::clone(&pending));
        (self.covered, self.admitted) = (bytes, Some(pending));
        Ok(())
    }
}
