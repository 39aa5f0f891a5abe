//! Checking for room ahead of the writes: before a file is emptied to be rewritten, and for `fallocate`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ladder::datanode_reserve;
use cairn_proto::limits::MAX_PAYLOAD;
use cairn_proto::protection::Protection;
use cairn_proto::{ErrorCode, Result, fs, path};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{File, Inode};
use crate::Cluster;
use crate::reservation::stats_at;
use crate::write::{Promise, lane_class};
use crate::write_back::Request;

/// Size up to which a file keeps its content if there is no room to replace it. Emptying a larger one frees space.
const MAX_PROTECTED_BYTES: u64 = 8 << 20;
/// Bytes by which the new content may be longer than the old: on the disks, and below a quota.
const DISK_MARGIN: u64 = 64 << 10;
const QUOTA_MARGIN: u64 = 4 << 10;
/// Time for which granted space waits for the new content.
const REWRITE_HOLD: Duration = Duration::from_secs(2);

/// The space that is set aside for files that were just emptied, by inode.
#[derive(Default)]
pub(crate) struct Rewrites(Mutex<BTreeMap<u64, (Instant, Promise)>>);

impl Rewrites {
    /// Takes bytes from what a file has. Too small a rest goes back to its pool.
    pub(super) fn take(&self, inode: u64, bytes: u64) -> Option<Promise> {
        let mut all = self.0.lock();
        let (_, promise) = all.get_mut(&inode)?;
        if promise.bytes() >= bytes {
            return Some(promise.take(bytes));
        }
        all.remove(&inode);
        None
    }

    pub(super) fn end(&self, inode: u64) {
        self.0.lock().remove(&inode);
    }

    pub(crate) fn sweep(&self) {
        self.0.lock().retain(|_, (since, _)| since.elapsed() < REWRITE_HOLD);
    }
}

impl File {
    /// Fails unless the disks and the quotas have room to write the file again, a little longer. For a caller that is about
    /// to empty it: the old content does not come back.
    pub async fn prepare_rewrite(&self) -> Result<()> {
        let (inode, attr) = (&self.inode, self.attr());
        if !(1..=MAX_PROTECTED_BYTES).contains(&attr.size) || self.is_request_done() {
            return Ok(());
        }
        let bytes = attr.allocated + DISK_MARGIN;
        let promise = inode.promise(bytes.min(MAX_PAYLOAD as u64)).await?.unwrap_or_default();
        // The truncation frees the room of the old content below a quota at once, and on the disks much later.
        // Emptying a log has to remain a way out of a full quota.
        let margin = if attr.allocated < DISK_MARGIN { QUOTA_MARGIN } else { 0 };
        inode.check_room(bytes - promise.bytes(), |limit| margin.min(limit / 16)).await?;
        inode.client.rewrites.0.lock().insert(inode.number, (Instant::now(), promise));
        Ok(())
    }

    /// Returns whether an earlier process has completed the caller's request.
    pub(super) fn is_request_done(&self) -> bool {
        self.inode.client.channel.inherited_result(Request::current()).is_some()
    }
}

impl Inode {
    /// Fails unless the disks have room for `bytes`, and each quota for what `below` returns for its limit.
    pub(super) async fn check_room(&self, bytes: u64, below: impl Fn(u64) -> u64) -> Result<()> {
        let (client, attr) = (&self.client, self.attr());
        let reservation = self.current_reservation().await;
        if reservation.as_ref().is_none_or(|held| held.left(&client.channel) >= below(u64::MAX).max(1))
            && (bytes == 0 || client.lanes.has_grants(lane_class(&attr), bytes))
        {
            return Ok(());
        }
        let (place, mut may_retry) = (reservation.map_or(0, |held| held.quota), true);
        loop {
            let mut stats = stats_at(&client.channel, place).await?;
            // Coding frees the replicas while the file is written.
            let (replicas, bytes) = match Protection::of(&attr) {
                Protection::Coded(coding) => {
                    (1, (bytes / coding.data() as u64).saturating_mul(coding.parts() as u64))
                }
                _ => (attr.replication, bytes),
            };
            if attr.coding == 0
                && (1..stats.default_replication).contains(&replicas)
                && check_disks(&stats, replicas, bytes).is_err()
            {
                // The leader's figure leaves out the space that files with the default replication cannot use.
                stats.available = stats.available.max(self.room_of_datanodes().await);
            }
            let checked =
                check_quotas(&stats.limits, &below).and_then(|()| check_disks(&stats, replicas, bytes));
            if checked.is_ok() || !std::mem::take(&mut may_retry) || !self.release_files().await {
                return checked;
            }
        }
    }

    /// Returns the room of all live datanodes together; 0 if this client may not ask for it.
    async fn room_of_datanodes(&self) -> u64 {
        let status = Cluster { client: Arc::clone(&self.client) }.status().await.unwrap_or_default();
        let live = status.datanodes.iter().filter(|node| node.liveness() == fs::Liveness::Live);
        live.map(|node| node.available.saturating_sub(datanode_reserve(node.capacity))).sum()
    }
}

fn check_quotas(limits: &[fs::TreeUsage], needed: impl Fn(u64) -> u64) -> Result<()> {
    for fs::TreeUsage { path, bytes, max_bytes, .. } in limits {
        if let Some(most) = max_bytes.filter(|&most| bytes.saturating_add(needed(most)) > most) {
            let detail = format!(
                "{} holds {bytes} bytes of at most {most}, and {} more are needed",
                path::shown(path),
                needed(most)
            );
            return Err(ErrorCode::QuotaExceeded.because(detail));
        }
    }
    Ok(())
}

/// Fails if the datanodes are known to have no space for `bytes` with so many replicas; 0: the default.
pub(crate) fn check_disks(stats: &fs::FsStats, replicas: u32, bytes: u64) -> Result<()> {
    let replicas = if replicas == 0 { stats.default_replication.max(1) } else { replicas };
    match stats.available / u64::from(replicas) {
        available if stats.capacity > 0 && available < bytes => {
            Err(ErrorCode::NoSpace
                .because(format!("{bytes} bytes are needed, and {available} are available")))
        }
        _ => Ok(()),
    }
}
