//! Charges content to the quotas of its key when it arrives.
//!
//! The namenodes count content for a quota once it has its key. Until then it lies in the hidden directory, so the gateway
//! adds it up: the stored parts of all uploads, and the bodies that it is receiving itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_gateway::user_table::Table;
use cairn_proto::fs::{TreeUsage, Usage};
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::path::{by_inode, shown};
use cairn_proto::{ErrorCode, ROOT_INODE};
use futures::TryStreamExt;

use crate::call::Call;
use crate::caller::Caller;
use crate::error::{Result, bail, unless_missing};
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, node};
use crate::upload::{self, Upload};

/// Age up to which the count of stored parts may admit content. Only a new count refuses any.
const COUNT_TTL: Duration = Duration::from_secs(1);

/// Content without a key.
#[derive(Clone, Default)]
struct Pending {
    /// The path of the directory that it is for, without symbolic links.
    directory: Bytes,
    bytes: u64,
    /// The path of its key.
    key: String,
    /// The bytes that it replaces there.
    freed: u64,
}

impl Pending {
    /// Whether it counts for a quota in addition to its usage. That of the root includes the hidden directory.
    fn is_under(&self, quota: &TreeUsage) -> bool {
        let rest = self.directory.strip_prefix(&quota.path[..]).filter(|_| quota.inode != ROOT_INODE);
        matches!(rest, Some([] | [b'/', ..]))
    }
}

/// All content without a key that a gateway knows of.
#[derive(Default)]
pub struct Ledger {
    counted: Option<Instant>,
    /// The parts of each upload, by the inode and the version of its directory.
    stored: HashMap<(u64, u64), Pending>,
    /// Bodies that are arriving, and those that have ended since the count.
    admitted: Vec<Arc<Pending>>,
}

impl Ledger {
    /// Returns a quota without room for new content. `with_admitted`: other bodies count, too.
    fn exceeded<'a>(
        &self,
        quotas: &'a [TreeUsage],
        new: &Pending,
        with_admitted: bool,
    ) -> Option<&'a TreeUsage> {
        quotas.iter().find(|quota| {
            let admitted = self.admitted.iter().filter(|_| with_admitted).map(Arc::as_ref);
            // An object makes room once, however many uploads replace it.
            let mut keys = HashMap::from([(&new.key, (new.bytes, new.freed))]);
            for other in self.stored.values().chain(admitted).filter(|other| other.is_under(quota)) {
                let (bytes, _) = keys.entry(&other.key).or_insert((0, other.freed));
                *bytes = bytes.saturating_add(other.bytes);
            }
            let needed = keys
                .into_values()
                .map(|(bytes, freed)| bytes.saturating_sub(freed))
                .fold(0, u64::saturating_add);
            quota.max_bytes.is_some_and(|limit| needed > limit.saturating_sub(quota.bytes))
        })
    }

    /// Counts the stored parts. Only uploads that have changed cost requests of their own.
    async fn count(&mut self, gateway: &Arc<Gateway>) -> Result<()> {
        self.counted = None;
        self.admitted.retain(|pending| Arc::strong_count(pending) > 1);
        let users = Table::load(&gateway.cluster, gateway.root.cred()).await?;
        let (mut uploads, mut stored) = (upload::unfinished(gateway), HashMap::new());
        while let Some(upload) = uploads.try_next().await? {
            let version = (upload.attr.inode, upload.attr.version);
            let pending = match self.stored.get(&version) {
                Some(known) => known.clone(),
                None => match parts_of(gateway, &users, &upload).await {
                    Err(error) if error.0.status_code().is_some_and(|status| status.is_client_error()) => {
                        Pending::default()
                    }
                    found => found?,
                },
            };
            stored.insert(version, pending);
        }
        (self.stored, self.counted) = (stored, Some(Instant::now()));
        Ok(())
    }
}

/// Returns the stored parts of an upload. Users can write any record, so it fails unless the uploader may write its key.
async fn parts_of(gateway: &Arc<Gateway>, users: &Table, upload: &Upload) -> Result<Pending> {
    let Upload { attr, record, .. } = upload;
    let uploader = Call::new(gateway, Caller::in_table(users, attr.uid, attr.gid), &record.bucket);
    if !record.is_for(&record.bucket, &uploader.bucket(0).await?.attr) {
        return Err(upload::no_such_upload());
    }
    let key = gateway.buckets.object(&record.bucket, &record.key)?;
    uploader.check_writable(&key).await?;
    let directory = usage_at(gateway, &key).await?.tree.unwrap_or_default().path;
    let parts = unless_missing(gateway.cluster.usage(gateway.root.cred(), by_inode(attr.inode)).await)?;
    let bytes = parts.and_then(|usage| usage.tree).map_or(0, |tree| tree.bytes);
    Ok(Pending { directory, bytes, freed: bytes_at(gateway, &key).await?, key: key.path })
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
            ledger.count(self.gateway).await?;
        }
        if let Some(quota) = ledger.exceeded(&limits, &new, false) {
            let (path, limit) = (shown(&quota.path), quota.max_bytes());
            let cause = format!("{path} may hold {limit} bytes, including unfinished multipart uploads");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_without_a_key_counts_for_the_quotas_above_its_directory() {
        let pending = |directory: &'static str, bytes, freed| Pending {
            directory: directory.into(),
            bytes,
            key: format!("{directory}/k"),
            freed,
        };
        let stored = [((1, 1), pending("/a/b", 37, 7)), ((2, 1), pending("/ab", 99, 0))].into();
        let ledger = Ledger { counted: None, stored, admitted: vec![Arc::new(pending("/a", 20, 0))] };
        let quotas = [TreeUsage {
            inode: 7,
            path: "/a".into(),
            bytes: 10,
            max_bytes: Some(100),
            ..Default::default()
        }];
        for (room, freed, with_admitted) in [(60, 0, false), (40, 0, true), (45, 5, true)] {
            let fits =
                |bytes| ledger.exceeded(&quotas, &pending("/a", bytes, freed), with_admitted).is_none();
            assert!(fits(room) && !fits(room + 1) && !fits(u64::MAX), "{room}");
        }
    }
}
