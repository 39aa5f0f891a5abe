//! Getting room ahead of the writes: before a file is emptied to be rewritten, and for `fallocate`.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ladder::datanode_reserve;
use cairn_proto::protection::Protection;
use cairn_proto::{Error, ErrorCode, Result, fs, path};
use futures::future::BoxFuture;

use super::parts::claim::DISK_MARGIN;
use super::{File, Inode};
use crate::data_path::write::{LaneKey, Promise};
use crate::delegation::BufferedFile;
use crate::quota::{Need, QuotaClaim, Reservation, stats_at};
use crate::write_back::Request;

/// Size up to which a file keeps its content if there is no room to replace it. Emptying a larger one frees space.
const MAX_PROTECTED_BYTES: u64 = 8 << 20;
/// Bytes by which the new content may be longer than the old, below a quota.
const QUOTA_MARGIN: u64 = 4 << 10;
/// Number of bytes that a claim asks for at once.
const CLAIM_STEP: u64 = 16 << 20;
/// Time for which a claim waits for earlier ones to end: the kernel reports a last close after the call has returned.
const RELEASE_WAIT: Duration = Duration::from_millis(200);

impl File {
    /// Claims the room to write the file again, a little longer, until this descriptor is left. For a caller that is about
    /// to empty it: the old content does not come back.
    pub fn prepare_rewrite(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let claimed = self.claim_rewrite(Err).await;
            // The descriptor of a failed `open` is never left.
            claimed.inspect_err(|_| self.inode.state().claim.note_left(self.descriptor.number))
        })
    }

    /// As [`File::prepare_rewrite`], but a full quota only makes the claim smaller. A database that cannot empty its journal
    /// cannot be read either.
    pub fn prepare_truncation(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let on_refusal =
                |error: Error| if error.code == ErrorCode::QuotaExceeded { Ok(0) } else { Err(error) };
            self.claim_rewrite(on_refusal).await
        })
    }

    /// `on_refusal` returns the bytes to claim instead of those that a quota has no room for.
    async fn claim_rewrite(&self, on_refusal: fn(Error) -> Result<u64>) -> Result<()> {
        let (inode, attr) = (&self.inode, self.attr());
        if attr.size > MAX_PROTECTED_BYTES || self.is_request_done() {
            return Ok(());
        }
        let (missing, is_covered) = {
            let claim = &mut inode.state().claim;
            if attr.size == 0 && claim.rewrites.descriptors.is_empty() {
                return Ok(());
            }
            // First, so that the claim outlasts the other rewrites.
            claim.rewrites.descriptors.insert(self.descriptor.number);
            let is_covered = claim.rewrites.quota_room > 0 && attr.allocated <= claim.rewrites.old_bytes;
            (claim.space_for_rewrites(attr.allocated).saturating_sub(claim.space.bytes()), is_covered)
        };
        let space = inode.claim_space(missing).await?;
        // The truncation frees the room of the old content below a quota at once, and on the disks much later.
        // Emptying a log has to remain a way out of a full quota.
        let margin =
            AtomicU64::new(if attr.allocated < DISK_MARGIN && !is_covered { QUOTA_MARGIN } else { 0 });
        let margin_below = |limit| margin.fetch_min(limit / 16, Ordering::Relaxed).min(limit / 16);
        let checked = inode.check_room(missing.saturating_sub(space.bytes()), margin_below).await;
        let bytes = attr.allocated + checked.map(|()| margin.into_inner()).or_else(on_refusal)?;
        if let Err(error) = self.claim_quota_for_rewrite(bytes).await {
            on_refusal(error)?;
            self.claim_quota_for_rewrite(attr.allocated)
                .await
                .or_else(|error| on_refusal(error).map(drop))?;
        }
        let claim = &mut inode.state().claim;
        claim.spare_space = claim.space_for_rewrites(attr.allocated);
        claim.space.merge(space);
        claim.rewrites.old_bytes = claim.rewrites.old_bytes.max(attr.allocated);
        Ok(())
    }

    /// Gives the rewrites of this file room for at least so many bytes below its quotas.
    async fn claim_quota_for_rewrite(&self, bytes: u64) -> Result<()> {
        let inode = &self.inode;
        let (reservation, earlier) = {
            let state = inode.state();
            let is_same_quota = state.claim.quota() == state.reserved_quota();
            (state.reservation().cloned(), if is_same_quota { state.claim.rewrites.quota_room } else { 0 })
        };
        let bytes = bytes.max(earlier);
        let wanted = fs::FileClaim { inode: inode.number, allocated: bytes, bytes };
        let reserved = self.claim_quota(reservation, wanted, bytes - earlier).await?;

        let claim = &mut inode.state().claim;
        claim.reserved = reserved;
        claim.rewrites.quota_room = bytes;
        claim.renew_spare_quota();
        Ok(())
    }

    /// Has the file's part of a reservation grow to `wanted`, which is `more` bytes than it has. Returns that part.
    pub(super) async fn claim_quota(
        &self,
        reservation: Option<Arc<Reservation>>,
        wanted: fs::FileClaim,
        more: u64,
    ) -> Result<Option<Arc<QuotaClaim>>> {
        let Some(reservation) = reservation else { return Ok(None) };
        let client = &self.inode.client;
        let own = self
            .inode
            .state()
            .claim
            .reserved
            .clone()
            .filter(|own| own.reservation.quota == reservation.quota);
        let claim = own.unwrap_or_else(|| Arc::new(QuotaClaim::new(reservation)));

        if more == 0 {
            return Ok(Some(claim));
        }
        let grow = || Box::pin(client.namespace.grow_claim(&claim, &self.cred, wanted, more));
        match grow().await {
            // The room may be that of files which the program has closed.
            Err(error) if error.code == ErrorCode::QuotaExceeded => {
                if claim.reservation.balance().has_claims_beside(wanted.inode) {
                    tokio::time::sleep(RELEASE_WAIT).await;
                }
                client.release_files().await;
                grow().await?;
            }
            grown => grown?,
        }
        Ok(Some(claim))
    }

    /// Returns whether a claim has the room for a write of this range.
    pub fn has_claim_for(&self, range: Range<u64>) -> bool {
        self.inode.state().claim.has_quota_for(range)
    }

    /// Returns whether an earlier process has completed the caller's request.
    pub(super) fn is_request_done(&self) -> bool {
        self.inode
            .client
            .channel
            .log()
            .zip(Request::current())
            .is_some_and(|(log, request)| log.has_result(request))
    }
}

impl Inode {
    /// Has the datanodes allocate so many bytes for a claim.
    pub(super) async fn claim_space(&self, bytes: u64) -> Result<Promise> {
        let lane = self.client.lanes.claiming(LaneKey::of(&self.attr()));
        let (mut space, mut may_retry) = (Promise::default(), true);
        while space.bytes() < bytes {
            match self.client.promise(&lane, CLAIM_STEP.min(bytes - space.bytes())).await {
                Ok(more) => space.merge(more),
                Err(error)
                    if error.code == ErrorCode::NoSpace
                        && std::mem::take(&mut may_retry)
                        && self.client.release_files().await => {}
                Err(error) => return Err(error),
            }
        }
        Ok(space)
    }

    /// Fails unless the disks have room for `bytes`, and each quota for what `below` returns for its limit.
    pub(super) async fn check_room(&self, bytes: u64, below: impl Fn(u64) -> u64) -> Result<()> {
        let (client, attr) = (&self.client, self.attr());
        let reservation = self.current_reservation().await;
        if reservation.as_ref().is_none_or(|held| held.balance().covers(Need::Bytes(below(u64::MAX).max(1))))
            && (bytes == 0 || client.lanes.has_grants(LaneKey::of(&attr), bytes))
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
            if checked.is_ok() || !std::mem::take(&mut may_retry) || !self.client.release_files().await {
                return checked;
            }
        }
    }

    /// Returns the room of all live datanodes together; 0 if this client may not ask for it.
    async fn room_of_datanodes(&self) -> u64 {
        let answer =
            self.client.namespace.query(&fs::Cred::root(), fs::query::Op::Status(fs::GetStatus {})).await;
        let Ok(fs::answer::Result::Status(status)) = answer else { return 0 };
        let live = status.datanodes.iter().filter(|node| node.liveness() == fs::Liveness::Live);
        live.map(|node| node.available.saturating_sub(datanode_reserve(node.capacity))).sum()
    }
}

fn check_quotas(limits: &[fs::TreeUsage], needed: impl Fn(u64) -> u64) -> Result<()> {
    for fs::TreeUsage { path, bytes, max_bytes, .. } in limits {
        if let Some(most) =
            max_bytes.filter(|&most| needed(most) > 0 && bytes.saturating_add(needed(most)) > most)
        {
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
