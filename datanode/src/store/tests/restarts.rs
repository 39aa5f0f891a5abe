//! Replicas after a clean stop and after an unclean one.

use std::sync::atomic::Ordering;

use cairn_proto::ErrorCode;
use cairn_proto::limits::BLOCK_SIZE;
use tempfile::TempDir;

use super::super::ReplicaState;
use super::super::format::{HEADER, RECORD};
use super::{Appender, append, bytes, open, read, stream, with_chunk};

#[test]
fn a_clean_stop_is_believed_and_an_unclean_one_is_checked() {
    let dir = TempDir::new().unwrap();
    let data = bytes(3, BLOCK_SIZE + 5);
    let (store, mut appender, _peer) = with_chunk(dir.path(), 5, &data, 1000);
    assert_eq!(appender.sync().unwrap(), data.len() as u64);
    store.close();
    assert_eq!(append(&mut appender, b"late").unwrap_err().code, ErrorCode::ChunkSealed);
    drop((store, appender));
    let store = open(&[dir.path()], None).unwrap();
    assert_eq!(store.get(5).unwrap().phase(), ReplicaState::Open);
    assert_eq!(read(&store.get(5).unwrap(), 0, data.len()).unwrap(), data);
    drop(store);
    // Now without a mark.
    let store = open(&[dir.path()], None).unwrap();
    assert_eq!(store.get(5).unwrap().phase(), ReplicaState::Unchecked);
    assert_eq!(read(&store.get(5).unwrap(), 0, 1).unwrap_err().code, ErrorCode::Unverified);
    let (ours, _theirs) = stream();
    assert_eq!(store.open_appender(5, data.len() as u64, &ours).unwrap_err().code, ErrorCode::Unverified);
    assert!(store.inventory_page(5, 1).replicas[0].unchecked);
    store.check_all(|| false);
    assert_eq!(store.reports().take().changed.into_iter().collect::<Vec<_>>(), vec![5]);
    let mut appender = store.open_appender(5, data.len() as u64, &ours).unwrap();
    append(&mut appender, b"more").unwrap();
    assert_eq!(read(appender.replica(), 0, data.len()).unwrap(), data);
}

#[test]
fn an_unchecked_replica_on_a_full_disk_is_verified_later() {
    let dir = TempDir::new().unwrap();
    let data = bytes(3, 100_000);
    drop(with_chunk(dir.path(), 5, &data, 50_000));
    let store = open(&[dir.path()], None).unwrap();
    let faults = &store.dirs()[0].faults.write;
    for errno in [libc::ENOSPC, libc::EMFILE] {
        faults.store(errno, Ordering::Relaxed);
        assert!(!store.check_all(|| false), "there is something left to check");
        assert_eq!(store.get(5).unwrap().phase(), ReplicaState::Unchecked);
        assert!(store.inventory_page(5, 1).replicas[0].unchecked && !store.reports().is_bad(5));
    }
    faults.store(0, Ordering::Relaxed);
    assert!(store.check_all(|| false));
    assert_eq!(read(&store.get(5).unwrap(), 0, data.len()).unwrap(), data);
}

#[test]
fn torn_records_and_lost_data_cost_the_tail_only() {
    let dir = TempDir::new().unwrap();
    let data = bytes(4, 3 * BLOCK_SIZE);
    let (store, appender, _peer) = with_chunk(dir.path(), 5, &data, BLOCK_SIZE / 2);
    let (data_path, sums_path) =
        (appender.replica().dir().data_path(5), appender.replica().dir().sums_path(5));
    drop((store, appender));
    // The last record is torn, and half a block of data never reached the disk.
    let sums = std::fs::OpenOptions::new().write(true).open(&sums_path).unwrap();
    let size = sums.metadata().unwrap().len();
    assert_eq!(size, (HEADER + 6 * RECORD) as u64);
    sums.set_len(size - 5).unwrap();
    let store = open(&[dir.path()], None).unwrap();
    store.check_all(|| false);
    let replica = store.get(5).unwrap();
    assert_eq!(replica.length(), (2 * BLOCK_SIZE + BLOCK_SIZE / 2) as u64);
    assert_eq!(std::fs::metadata(&data_path).unwrap().len(), data.len() as u64, "only a seal cuts it");
    assert_eq!(read(&replica, replica.length(), 1).unwrap_err().code, ErrorCode::OutOfRange);
    assert_eq!(store.space().used, replica.length());
    drop((replica, store));
    let data_file = std::fs::OpenOptions::new().write(true).open(&data_path).unwrap();
    data_file.set_len(BLOCK_SIZE as u64 + 10).unwrap();
    let store = open(&[dir.path()], None).unwrap();
    store.check_all(|| false);
    assert_eq!(store.get(5).unwrap().length(), BLOCK_SIZE as u64);
    assert_eq!(read(&store.get(5).unwrap(), 0, BLOCK_SIZE).unwrap(), &data[..BLOCK_SIZE]);
}

#[test]
fn zeros_that_were_written_ahead_belong_to_no_replica() {
    let dir = TempDir::new().unwrap();
    let (store, mut appender, _peer) = with_chunk(dir.path(), 5, b"", 1);
    let paths = (appender.replica().dir().data_path(5), appender.replica().dir().sums_path(5));
    let sizes = || (std::fs::metadata(&paths.0).unwrap().len(), std::fs::metadata(&paths.1).unwrap().len());
    let mut data = Vec::new();
    let write = |appender: &mut Appender, data: &mut Vec<u8>, seed: u64| {
        // Too long for the journal, with which only the checksum file gets zeros.
        let part = bytes(seed, crate::store::journal::MAX_BYTES as usize + 1);
        append(appender, &part).unwrap();
        assert_eq!(appender.sync().unwrap(), appender.length());
        data.extend(part);
    };
    (0..8).for_each(|seed| write(&mut appender, &mut data, seed));
    let ahead = sizes();
    assert!(ahead.0 > 4 * data.len() as u64, "{ahead:?}");
    (8..32).for_each(|seed| write(&mut appender, &mut data, seed));
    assert_eq!(sizes(), ahead, "the next writes make no file longer");
    store.close();
    drop((store, appender));
    let store = open(&[dir.path()], None).unwrap();
    assert_eq!(store.get(5).unwrap().phase(), ReplicaState::Open, "nothing looks torn");
    let (ours, _theirs) = stream();
    let mut appender = store.open_appender(5, data.len() as u64, &ours).unwrap();
    (0..8).for_each(|seed| write(&mut appender, &mut data, seed));
    drop((store, appender));
    // After an unclean stop, too.
    let store = open(&[dir.path()], None).unwrap();
    store.check_all(|| false);
    assert_eq!(read(&store.get(5).unwrap(), 0, data.len()).unwrap(), data);
    assert_eq!(store.get(5).unwrap().length(), data.len() as u64);
    store.seal(5, data.len() as u64).unwrap();
    assert_eq!(sizes().0, data.len() as u64);
}
