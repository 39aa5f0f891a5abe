//! The state with which a new group of namenodes begins: that of a backup, or of a survivor of the lost group.
//!
//! The lost group may have gone on after that state. It has given out numbers, moved replicas and filled open chunks,
//! and the datanodes have the result. So numbers are skipped, records of replicas are taken as hints, and no replica
//! from before is deleted until an administrator accepts the restore.

use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::{AcceptRestore, ChunkState, Cred, Event, EventKind, SettleChunk, outcome};
use cairn_proto::limits::MAX_CHUNK_SIZE;
use cairn_proto::store::{Meta, Restore};

use crate::data::chunk_index;
use crate::error::{ApplyResult, NOTHING};
use crate::levels::{LEVEL_0_2, LEVEL_0_4};
use crate::snapshot::copy_on_write;
use crate::store::{StoreError, Table, Txn, View};
use crate::txn::batch::Batch;
use crate::{backup_hold, events, key, records, require_level};

/// Number of inode, chunk and session ids to skip whatever the clock says.
const SKIPPED_IDS: u64 = 1 << 32;
/// Chunk and session ids that a group is taken to use in a second at most, on average. They stay below 2^53, which JSON
/// has exactly.
const IDS_PER_SECOND: u64 = 1 << 20;
/// The same for inodes, whose numbers have to fit beside a snapshot's.
const INODES_PER_SECOND: u64 = 1 << 12;
/// The time from which ids are derived, in seconds since the epoch: the start of 2026.
const ORIGIN_S: i64 = 1_767_225_600;
/// Maximum number of seconds since then, so that a wrong clock leaves ids.
const MAX_SECONDS: i64 = 1 << 30;
/// Minimum and maximum number of snapshot ids to skip, which share a million slots: one for each minute.
const SKIPPED_SNAPSHOT_IDS: (u64, u64) = (1_000, 20_000);
/// Number of datanode ids to skip.
const SKIPPED_NODE_IDS: u32 = 1_000;
/// Maximum number of chunks that one call of [`doubt_chunks`] reads.
const CHUNKS_AT_ONCE: usize = 50_000;

/// Returns the restore that waits for an administrator, if there is one.
pub fn unaccepted(meta: &Meta) -> Option<Restore> {
    meta.restore.filter(|restore| !restore.accepted)
}

/// Makes a state that of a new group, whose incarnation is above `above`. `source` says where the state is from.
pub fn begin(txn: &mut dyn Txn, source: &str, above: u64, now_ns: i64) -> Result<(), StoreError> {
    let old = records::meta(txn)?.unwrap_or_default();
    let mut batch = Batch::new(txn, now_ns, None, copy_on_write::before_write)?;
    // The same state may have to be restored once more.
    backup_hold::extend(&mut batch, old.time_ns, old.next_chunk);
    let state_ns = crate::time::date(&old);
    skip_ids(&mut batch.meta, state_ns, batch.date);
    // By the clock, because a state knows nothing of other groups that were made from it.
    let now_ms = u64::try_from(batch.date / 1_000_000).unwrap_or(0);
    batch.meta.incarnation = now_ms.max(old.incarnation.max(above).saturating_add(1));
    batch.meta.restore = Some(Restore {
        time_ns: batch.date,
        state_ns,
        first_chunk: batch.meta.next_chunk,
        first_session: batch.meta.next_session,
        accepted: false,
    });
    let lasted_ns = batch.date.saturating_sub(state_ns);
    let event =
        Event { kind: EventKind::Restored.into(), name: source.into(), lasted_ns, ..Event::default() };
    events::record(&mut batch, event)?;
    doubt_classes(&mut batch)?;
    batch.finish()
}

/// Whether a replica of this chunk shows that the state is an old copy. An id that a restore would not skip is of a foreign
/// file, which must not start one restore after the other.
pub fn shows_rollback(meta: &Meta, chunk: u64) -> bool {
    meta.feature_level >= LEVEL_0_4
        && chunk.checked_sub(meta.next_chunk).is_some_and(|ahead| ahead < SKIPPED_IDS)
}

/// Treats the state as restored, if a replica of `chunk` shows that it is an old copy. The group and its sessions go on.
pub(crate) fn record_rollback(batch: &mut Batch, chunk: u64) -> ApplyResult<outcome::Result> {
    if !shows_rollback(&batch.meta, chunk) {
        return Ok(NOTHING);
    }

    // Open chunks may have grown since the copy was made.
    let mut open = Vec::new();
    batch.scan(Table::SessionChunk, &[], &[], &mut |at, _| {
        open.extend(key::number(at, 1));
        ControlFlow::Continue(())
    })?;
    for id in open {
        let mut record = batch.chunk(id)?;
        record.unsettled = true;
        batch.set_chunk(id, &record);
    }

    doubt_classes(batch)?;

    // The log has gone on, so the age of the copy is not known.
    skip_ids(&mut batch.meta, batch.date, batch.date);
    batch.meta.restore = Some(Restore {
        time_ns: batch.date,
        state_ns: 0,
        first_chunk: batch.meta.next_chunk,
        first_session: batch.meta.restore.map_or(0, |earlier| earlier.first_session),
        accepted: false,
    });
    events::record(batch, Event { kind: EventKind::Restored.into(), ..Event::default() })?;
    Ok(NOTHING)
}

/// Has the leader compare the storage classes of all replicas, which may have been relocated since the state was saved.
fn doubt_classes(batch: &mut Batch) -> Result<(), StoreError> {
    for (node, mut datanode) in records::datanodes(batch)? {
        if datanode.class_digest != 0 {
            datanode.class_digest = 0;
            batch.set_record(Table::Datanode, &key::node(node), &datanode);
        }
    }
    Ok(())
}

/// Skips the ids that other groups may have given out since `state_ns`: the lost one, and those of earlier restores. The
/// ids follow the clock, so a later restore begins above an earlier one, from whichever backup.
fn skip_ids(meta: &mut Meta, state_ns: i64, now_ns: i64) {
    let seconds = |ns: i64| (ns / 1_000_000_000 - ORIGIN_S).clamp(0, MAX_SECONDS).unsigned_abs();
    let (now, age) = (seconds(now_ns), seconds(now_ns).saturating_sub(seconds(state_ns)));
    let skip =
        |next: u64, rate: u64| next.saturating_add(age * rate).max(now * rate).saturating_add(SKIPPED_IDS);
    meta.next_inode = skip(meta.next_inode, INODES_PER_SECOND);
    meta.next_chunk = skip(meta.next_chunk, IDS_PER_SECOND);
    meta.next_session = skip(meta.next_session, IDS_PER_SECOND);
    let (least, most) = SKIPPED_SNAPSHOT_IDS;
    meta.next_snapshot = meta.next_snapshot.saturating_add((least + age / 60).min(most));
    meta.next_node = meta.next_node.saturating_add(SKIPPED_NODE_IDS);
}

/// Takes back what the records of some chunks, from the id `from` on, may have wrong. Returns where to go on.
///
/// An open chunk may have grown. A replica that was to be deleted may be the only one by now: without its mark, the
/// inventories show whether it is needed.
pub fn doubt_chunks(txn: &mut dyn Txn, from: u64) -> Result<Option<u64>, StoreError> {
    let (read, next) = records::chunks_from(txn, from, CHUNKS_AT_ONCE)?;
    let mut batch = Batch::new(txn, 0, None, copy_on_write::before_write)?;
    for (id, mut chunk) in read {
        let is_open = chunk.state() == ChunkState::Open;
        if is_open || !chunk.pending_deletion.is_empty() {
            chunk.unsettled |= is_open;
            for node in std::mem::take(&mut chunk.pending_deletion) {
                batch.remove(Table::NodeChunk, &key::node_chunk(node, id));
            }
            batch.set_chunk(id, &chunk);
        }
    }
    chunk_index::extend(&mut batch, CHUNKS_AT_ONCE)?;
    batch.check_failure()?;
    batch.finish().map(|()| next)
}

/// Discards a part of the index of the chunks, which [`doubt_chunks`] builds anew: a restore trusts nothing that can be
/// derived. Returns whether all of it is gone.
pub fn discard_index(txn: &mut dyn Txn) -> Result<bool, StoreError> {
    let mut batch = Batch::new(txn, 0, None, copy_on_write::before_write)?;
    let is_gone = chunk_index::discard(&mut batch, CHUNKS_AT_ONCE)?;
    batch.finish().map(|()| is_gone)
}

/// Gives a chunk that was open in the restored state the length of a replica. The first length counts.
pub(crate) fn settle(batch: &mut Batch, request: &SettleChunk) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    let mut chunk = batch.chunk(request.chunk)?;
    if !chunk.unsettled {
        return Ok(NOTHING);
    }
    if chunk.state() != ChunkState::Sealed || !(chunk.length..=MAX_CHUNK_SIZE).contains(&request.length) {
        let detail = format!("chunk {} cannot have {} bytes", request.chunk, request.length);
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    chunk.unsettled = false;
    // With a digest, a replica is sealed at the present length.
    if chunk.blake3.is_empty() {
        chunk.length = request.length;
    }
    batch.set_chunk(request.chunk, &chunk);
    Ok(NOTHING)
}

/// Ends the wait for an administrator.
pub(crate) fn accept(
    batch: &mut Batch,
    cred: &Cred,
    request: &AcceptRestore,
) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_2)?;
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root may accept a restore").into());
    }
    if request.incarnation != batch.meta.incarnation {
        let detail = "the metadata was restored once more; look at `cairn status` again";
        return Err(ErrorCode::Invalid.because(detail).into());
    }
    if let Some(restore) = unaccepted(&batch.meta) {
        batch.meta.restore = Some(Restore { accepted: true, ..restore });
        let uid = Some(request.uid.unwrap_or(cred.uid));
        events::record(batch, Event { kind: EventKind::RestoreAccepted.into(), uid, ..Event::default() })?;
    }
    Ok(NOTHING)
}

#[cfg(test)]
mod tests {
    use cairn_proto::snapshot::{MAX_INODE, MAX_SNAPSHOTS};

    use super::*;

    const HOUR_NS: i64 = 3_600_000_000_000;
    const START_NS: i64 = ORIGIN_S * 1_000_000_000 + 1000 * HOUR_NS;

    fn skipped(mut meta: Meta, state_hour: i64, hour: i64) -> Meta {
        skip_ids(&mut meta, START_NS + state_hour * HOUR_NS, START_NS + hour * HOUR_NS);
        meta
    }

    #[test]
    fn a_later_restore_begins_above_the_ids_of_an_earlier_one() {
        let old = Meta { next_inode: 50, next_chunk: 7, next_session: 3, ..Meta::default() };
        let newer = Meta { next_inode: 90_000, next_chunk: 900, ..old.clone() };
        let first = skipped(old.clone(), 0, 10);
        assert!(first.next_chunk > SKIPPED_IDS && first.next_inode > SKIPPED_IDS);
        // In its hour, the first new group has used a million of each.
        for second in [skipped(old, 0, 11), skipped(newer, 9, 11), skipped(first.clone(), 10, 11)] {
            assert!(second.next_chunk > first.next_chunk + 1_000_000);
            assert!(second.next_inode > first.next_inode + 1_000_000);
            assert!(second.next_session > first.next_session + 1_000_000);
        }
    }

    #[test]
    fn a_wrong_clock_skips_ids_and_leaves_some() {
        for now_ns in [i64::MIN, 0, i64::MAX] {
            let mut meta = Meta::default();
            skip_ids(&mut meta, 0, now_ns);
            assert!((SKIPPED_IDS..MAX_INODE * 3 / 4).contains(&meta.next_inode));
            assert!((SKIPPED_IDS..1 << 53).contains(&meta.next_chunk));
            assert!((1..MAX_SNAPSHOTS / 10).contains(&meta.next_snapshot));
        }
    }
}
