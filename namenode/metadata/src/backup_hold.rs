//! The hold on the chunks that backups of the metadata name.
//!
//! A backup names the chunks in which the bytes of files lay at its time. Compaction, erasure coding and `rm` turn such
//! chunks into garbage, so the leader purges none of them until the hold has ended. The state has no list of backups:
//! a chunk that died after the first of them, and was allocated before the newest, is taken to be in one.

use cairn_proto::fs::{Event, EventKind, RecordBackup, outcome};
use cairn_proto::store::{BackupHold, Chunk, Meta};

use crate::error::{ApplyResult, NOTHING};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::store::StoreError;
use crate::txn::batch::Batch;
use crate::{events, records, require_level, schedule, settings};

/// Time for which the chunks of a backup are held unless the cluster has a setting, in milliseconds: over a weekend.
pub const DEFAULT_HOLD_MS: u64 = 3 * 24 * 3_600_000;

/// The chunks that are held, and for how long.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hold {
    first_ns: i64,
    last_ns: i64,
    next_chunk: u64,
    length_ns: i64,
}

impl Hold {
    /// Returns the hold of a cluster.
    pub fn of(meta: &Meta) -> Hold {
        let BackupHold { first_ns, last_ns, next_chunk, .. } = meta.backup_hold.unwrap_or_default();
        let length_ms = settings::value(meta, settings::BACKUP_HOLD_MS).unwrap_or(DEFAULT_HOLD_MS);
        let length_ns = i64::try_from(length_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
        Hold { first_ns, last_ns, next_chunk, length_ns }
    }

    /// Whether a chunk is garbage that a backup may name, and whose hold has not ended.
    pub fn covers(&self, id: u64, chunk: &Chunk, now_ns: i64) -> bool {
        records::is_dead(chunk) && self.names(id, chunk.dead_since_ns, now_ns)
    }

    /// Whether a backup whose hold has not ended may name a chunk that files have used until `died_ns`.
    pub fn names(&self, id: u64, died_ns: i64, now_ns: i64) -> bool {
        id < self.next_chunk && died_ns >= self.first_ns && self.lasts(died_ns.min(self.last_ns), now_ns)
    }

    /// Whether the hold of a backup of the time `backup_ns` has not ended.
    pub fn lasts(&self, backup_ns: i64, now_ns: i64) -> bool {
        self.length_ns > 0 && now_ns < backup_ns.saturating_add(self.length_ns)
    }
}

/// Records that a backup is being written, or how a scheduled one has ended.
pub(crate) fn record(batch: &mut Batch, request: &RecordBackup) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    match &request.result {
        Some(result) => schedule::backup_ended(batch, result)?,
        None => extend(batch, request.time_ns, request.next_chunk),
    }
    Ok(NOTHING)
}

/// Extends the hold to a backup of the time `time_ns`, which names chunks below `next_chunk`.
pub(crate) fn extend(batch: &mut Batch, time_ns: i64, next_chunk: u64) {
    let time_ns = time_ns.min(batch.now);
    let hold = Hold::of(&batch.meta);
    let date_offset_ns = batch.meta.date_offset_ns;
    let fresh = BackupHold { first_ns: time_ns, last_ns: time_ns, next_chunk, broken_ns: 0, date_offset_ns };
    batch.meta.backup_hold = Some(match batch.meta.backup_hold {
        Some(old) if hold.lasts(old.last_ns, batch.now) => BackupHold {
            first_ns: old.first_ns.min(time_ns),
            last_ns: old.last_ns.max(time_ns),
            next_chunk: old.next_chunk.max(next_chunk),
            broken_ns: old.broken_ns,
            date_offset_ns,
        },
        _ => fresh,
    });
}

/// Notes the purge of a held chunk, which the leader proposes only for lack of space.
pub(crate) fn before_purge(batch: &mut Batch, id: u64) -> Result<(), StoreError> {
    let Some(old) = batch.meta.backup_hold else { return Ok(()) };
    let hold = Hold::of(&batch.meta);
    let is_needed = |chunk: &Chunk| {
        (chunk.compacted || batch.meta.feature_level >= LEVEL_0_3) && hold.covers(id, chunk, batch.now)
    };
    let Some(chunk) = records::chunk(batch, id)?.filter(is_needed) else {
        return Ok(());
    };
    let broken_ns = old.broken_ns.max(chunk.dead_since_ns);
    batch.meta.backup_hold = Some(BackupHold { broken_ns, ..old });
    // One event for each backup that was whole until now.
    if old.broken_ns == 0 || (old.broken_ns < old.last_ns && broken_ns >= old.last_ns) {
        events::record(batch, Event { kind: EventKind::BackupHoldBroken.into(), ..Event::default() })?;
    }
    Ok(())
}

/// Marks a chunk out of which compaction moves extents.
pub(crate) fn note_compacted(batch: &mut Batch, id: u64) -> Result<(), StoreError> {
    if batch.meta.feature_level >= LEVEL_0_2
        && let Some(chunk) = records::chunk(batch, id)?.filter(|chunk| !chunk.compacted)
    {
        batch.set_chunk(id, &Chunk { compacted: true, ..chunk });
    }
    Ok(())
}
