//! The hold of backups, and the state after a restore.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    AcceptRestore, AddReplica, BeginCompaction, ChangeSetting, ChunkPiece, EventKind, MarkReplicaForDeletion,
    PurgeChunk, RecordBackup, SealChunk, SettleChunk, SwapExtents, Unlink,
};
use cairn_proto::store::Meta;

use super::*;
use crate::backup_hold::{DEFAULT_HOLD_MS, Hold};
use crate::levels::LEVEL_0_2;
use crate::{events, records, restore};

const HOLD_NS: i64 = DEFAULT_HOLD_MS as i64 * 1_000_000;

fn cluster() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2);
    cluster
}

fn meta(cluster: &TestCluster) -> Meta {
    cluster.view(|view| records::meta(view).unwrap().unwrap())
}

fn count_events(cluster: &TestCluster, kind: EventKind) -> usize {
    cluster.view(|view| events::log(view).unwrap()).events.iter().filter(|event| event.kind() == kind).count()
}

/// Creates a file of 10 bytes in an open chunk of its own.
fn write_open(cluster: &mut TestCluster, path: &str) -> u64 {
    let (inode, chunk) = (cluster.create(path).unwrap().inode, cluster.allocate());
    cluster.commit(inode, vec![extent(0, chunk, 0, 10)]).unwrap();
    chunk
}

fn write(cluster: &mut TestCluster, path: &str) -> u64 {
    let chunk = write_open(cluster, path);
    cluster.run(Op::Seal(SealChunk { chunk, length: 10 })).unwrap();
    chunk
}

fn remove(cluster: &mut TestCluster, path: &str) {
    let inode = cluster.stat(path).unwrap().inode;
    cluster
        .run(Op::Unlink(Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    cluster.leader(Op::Close(cairn_proto::fs::CloseInodes { inodes: vec![inode] })).unwrap();
}

fn back_up(cluster: &mut TestCluster) -> Result<outcome::Result, Error> {
    let Meta { time_ns, next_chunk, .. } = meta(cluster);
    cluster.leader(Op::RecordBackup(RecordBackup { time_ns, next_chunk, result: None }))
}

fn is_held(cluster: &TestCluster, chunk: u64) -> bool {
    Hold::of(&meta(cluster)).covers(chunk, &cluster.chunk(chunk).unwrap(), cluster.time_ns)
}

fn restore(cluster: &mut TestCluster) {
    let now_ns = cluster.time_ns + 500;
    let body = &mut |txn: &mut dyn crate::store::Txn| {
        assert_eq!(restore::doubt_chunks(txn, 0)?, None);
        restore::begin(txn, "a backup", 0, now_ns)
    };
    cluster.store.write(Durability::Applied, body).unwrap();
}

#[test]
fn the_garbage_that_a_backup_names_is_held_for_a_time_and_no_other() {
    let mut cluster = cluster();
    let (before, named) = (write(&mut cluster, "before"), write(&mut cluster, "named"));
    remove(&mut cluster, "before");
    cluster.create("tick").unwrap();
    back_up(&mut cluster).unwrap();
    let after = write(&mut cluster, "after");
    remove(&mut cluster, "named");
    remove(&mut cluster, "after");
    assert_eq!([before, named, after].map(|chunk| is_held(&cluster, chunk)), [false, true, false]);
    cluster.time_ns += HOLD_NS / 2;
    back_up(&mut cluster).unwrap();
    assert!(is_held(&cluster, named), "a newer backup does not end the hold of an older one");
    cluster.time_ns += HOLD_NS / 2;
    assert!(!is_held(&cluster, named), "nor does it prolong it");
}

#[test]
fn fsck_takes_held_garbage_for_a_leak_only_well_after_its_hold() {
    let mut cluster = cluster();
    write(&mut cluster, "f");
    back_up(&mut cluster).unwrap();
    remove(&mut cluster, "f");
    let hour_ns = 3_600_000_000_000;
    for (name, later_ns, leaks) in [("held", hour_ns, 0), ("due", HOLD_NS - hour_ns, 0), ("late", hour_ns, 1)]
    {
        cluster.time_ns += later_ns;
        cluster.create(name).unwrap();
        assert_eq!(cluster.problems().len(), leaks, "{name}");
    }
}

#[test]
fn the_hold_has_a_setting_from_its_feature_level_on() {
    let off =
        || Op::ChangeSetting(ChangeSetting { name: "backup_hold_ms".into(), value: Some(0), uid: None });
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2 - 1);
    assert!(back_up(&mut cluster).is_err() && meta(&cluster).backup_hold.is_none());
    assert_eq!(cluster.run(off()).unwrap_err().code, ErrorCode::Invalid);
    cluster.upgrade(LEVEL_0_2);
    let chunk = write(&mut cluster, "f");
    back_up(&mut cluster).unwrap();
    remove(&mut cluster, "f");
    assert!(is_held(&cluster, chunk));
    cluster.run(off()).unwrap();
    assert!(!is_held(&cluster, chunk));
}

/// Moves the 10 bytes of a chunk into a new one.
fn compact(cluster: &mut TestCluster, chunk: u64) {
    let into = meta(cluster).next_chunk;
    cluster
        .leader(Op::BeginCompaction(BeginCompaction { length: 10, replication: 3, ..Default::default() }))
        .unwrap();
    for node in 1..=3 {
        cluster.leader(Op::AddReplica(AddReplica { chunk: into, node, ..AddReplica::default() })).unwrap();
    }
    let pieces = vec![ChunkPiece { chunk, offset: 0, length: 10, new_offset: 0 }];
    cluster.leader(Op::SwapExtents(SwapExtents { into, pieces, enough_replicas: None })).unwrap();
}

#[test]
fn a_purge_of_held_bytes_of_untouched_files_is_one_event_for_each_backup() {
    let mut cluster = cluster();
    let chunks = ["removed", "a", "b", "c"].map(|path| (path, write(&mut cluster, path)));
    back_up(&mut cluster).unwrap();
    for ((path, chunk), expected) in chunks.into_iter().zip([0, 1, 1, 2]) {
        if path == "c" {
            back_up(&mut cluster).unwrap();
        }
        if path == "removed" {
            remove(&mut cluster, path)
        } else {
            compact(&mut cluster, chunk)
        }
        assert!(is_held(&cluster, chunk));
        cluster.leader(Op::PurgeChunk(PurgeChunk { chunk })).unwrap();
        assert_eq!(count_events(&cluster, EventKind::BackupHoldBroken), expected, "{path}");
    }
}

#[test]
fn a_restore_waits_for_root_to_accept_it() {
    let mut cluster = cluster();
    restore(&mut cluster);
    let first = meta(&cluster).incarnation;
    restore(&mut cluster);
    let incarnation = meta(&cluster).incarnation;
    assert!(0 < first && first < incarnation);
    assert_eq!(count_events(&cluster, EventKind::Restored), 2);
    let accept = |incarnation| Op::AcceptRestore(AcceptRestore { incarnation, uid: None });
    assert_eq!(cluster.run(accept(first)).unwrap_err().code, ErrorCode::Invalid);
    cluster.cred = user(7);
    assert_eq!(cluster.run(accept(incarnation)).unwrap_err().code, ErrorCode::NotPermitted);
    assert!(restore::unaccepted(&meta(&cluster)).is_some());
    cluster.cred = root();
    cluster.run(accept(incarnation)).unwrap();
    cluster.run(accept(incarnation)).unwrap();
    assert!(restore::unaccepted(&meta(&cluster)).is_none());
    assert_eq!(count_events(&cluster, EventKind::RestoreAccepted), 1);
}

#[test]
fn a_restore_forgets_deletions_and_lets_open_chunks_grow() {
    let mut cluster = cluster();
    let (sealed, open) = (write(&mut cluster, "sealed"), write_open(&mut cluster, "open"));
    let mark = MarkReplicaForDeletion { chunk: sealed, node: 3, bad: true };
    cluster.leader(Op::MarkReplicaForDeletion(mark)).unwrap();
    restore(&mut cluster);
    assert!(cluster.chunk(sealed).unwrap().pending_deletion.is_empty());
    let settle = |chunk, length| Op::SettleChunk(SettleChunk { chunk, length });
    assert!(cluster.leader(settle(open, 30)).is_err(), "its session may have commits on record");
    cluster.run(Op::Seal(SealChunk { chunk: open, length: 10 })).unwrap();
    assert!(cluster.leader(settle(open, 9)).is_err(), "committed bytes stay");
    for (chunk, length) in [(open, 30), (open, 40), (sealed, 30)] {
        cluster.leader(settle(chunk, length)).unwrap();
    }
    assert_eq!([open, sealed].map(|chunk| cluster.chunk(chunk).unwrap().length), [30, 10]);
    cluster.assert_sound();
}

#[test]
fn a_purge_of_held_bytes_of_removed_files_breaks_the_hold_too() {
    let mut cluster = cluster();
    cluster.upgrade(crate::levels::LEVEL_0_3);
    let chunk = write(&mut cluster, "removed");
    back_up(&mut cluster).unwrap();
    remove(&mut cluster, "removed");
    cluster.leader(Op::PurgeChunk(PurgeChunk { chunk })).unwrap();
    assert_eq!(count_events(&cluster, EventKind::BackupHoldBroken), 1);
}
