//! Data files whose checksums are lost: kept, not served unverified, and rebuilt from a known digest.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use cairn_proto::limits::BLOCK_SIZE;
use tempfile::TempDir;

use super::super::format::{HEADER, RECORD, SEAL};
use super::super::{Seal, Store};
use super::{bytes, copy_in, flip, open, read, with_chunk};

const LENGTH: usize = 2 * BLOCK_SIZE + 77;

fn file(dir: &TempDir, suffix: &str) -> PathBuf {
    dir.path().join(format!("chunks/05/0000000000000005.{suffix}"))
}

fn cut(path: &Path, length: usize) {
    fs::write(path, &fs::read(path).unwrap()[..length]).unwrap();
}

fn start(dir: &TempDir) -> Store {
    let store = open(&[dir.path()], None).unwrap();
    store.check_all(|| false);
    store
}

/// Returns a directory with the sealed chunk 5, of whose checksum file so many bytes are `left`.
fn stopped(left: Option<usize>, has_index: bool) -> (TempDir, Seal) {
    let dir = TempDir::new().unwrap();
    let seal = copy_in(&start(&dir), 5, &bytes(5, LENGTH)).unwrap();
    match left {
        Some(length) => cut(&file(&dir, "crc"), length),
        None => fs::remove_file(file(&dir, "crc")).unwrap(),
    }
    if !has_index {
        fs::remove_file(dir.path().join("tmp/INDEX")).unwrap();
    }
    (dir, seal)
}

fn is_served(store: &Store) -> bool {
    read(&store.get(5).unwrap(), 0, LENGTH).inspect(|served| assert!(*served == bytes(5, LENGTH))).is_ok()
}

fn assert_good(store: &Store) {
    store.verify(5).unwrap();
    assert!(is_served(store) && !store.reports().is_bad(5));
    assert_eq!(store.space().used, LENGTH as u64);
}

#[test]
fn checksums_are_rebuilt_with_the_digest_in_the_index() {
    for left in [None, Some(0), Some(HEADER + 3)] {
        let (dir, _) = stopped(left, true);
        drop(start(&dir));
        assert_good(&start(&dir));
    }
}

#[test]
fn checksums_are_rebuilt_with_the_digest_of_the_leader() {
    for left in [None, Some(0), Some(HEADER + SEAL + RECORD)] {
        let (dir, seal) = stopped(left, false);
        let store = start(&dir);
        assert_eq!(store.rebuild(5, seal.length, &[]).unwrap(), None);
        assert!(!is_served(&store) && store.seal(5, seal.length).is_err());
        assert_eq!(store.rebuild(5, seal.length, &seal.blake3).unwrap(), Some(seal));
        assert_good(&store);
        drop(store);
        assert_good(&start(&dir));
    }
}

#[test]
fn data_that_does_not_match_the_digest_is_kept_and_not_served() {
    let (dir, seal) = stopped(None, true);
    flip(&file(&dir, "data"), 9);
    let before = fs::read(file(&dir, "data")).unwrap();
    for _ in 0..2 {
        let store = start(&dir);
        assert_eq!(store.rebuild(5, seal.length, &seal.blake3).unwrap(), None);
        assert!(!is_served(&store) && store.seal(5, seal.length).is_err());
        assert!(fs::read(file(&dir, "data")).unwrap() == before);
    }
}

#[test]
fn a_full_disk_only_delays_the_rebuild() {
    let (dir, seal) = stopped(None, true);
    let store = start(&dir);
    store.dirs()[0].faults.write.store(libc::ENOSPC, Ordering::Relaxed);
    assert!(!is_served(&store) && store.reports().is_bad(5));
    store.dirs()[0].faults.write.store(0, Ordering::Relaxed);
    assert_eq!(store.rebuild(5, seal.length, &seal.blake3).unwrap(), Some(seal));
    assert_good(&store);
}

#[test]
fn an_interrupted_deletion_is_reported_and_can_be_repeated() {
    for has_index in [false, true] {
        let (dir, _) = stopped(None, has_index);
        let store = start(&dir);
        assert_eq!(store.inventory_page(0, 9).replicas[0].chunk, 5);
        store.delete(5).unwrap();
        assert!(!file(&dir, "data").exists() && store.space().used == 0);
    }
}

#[test]
fn a_short_log_does_not_cut_the_data_file() {
    for is_clean in [false, true] {
        let (dir, data) = (TempDir::new().unwrap(), bytes(5, LENGTH));
        let (store, ..) = with_chunk(dir.path(), 5, &data, BLOCK_SIZE);
        if is_clean {
            store.close();
        }
        drop(store);
        cut(&file(&dir, "crc"), HEADER + RECORD);
        let store = start(&dir);
        assert!(!is_served(&store));
        assert!(store.rebuild(5, LENGTH as u64, blake3::hash(&data).as_bytes()).unwrap().is_some());
        assert_good(&store);
    }
}

#[test]
fn a_data_file_that_may_lack_journaled_appends_vouches_for_nothing() {
    for (zeros, has_digest) in [(5..900, true), (4000..8192, false), (LENGTH - 1..LENGTH, false)] {
        let (dir, mut data) = (stopped(None, false).0, vec![7; LENGTH]);
        data[zeros].fill(0);
        fs::write(file(&dir, "data"), &data).unwrap();
        let (store, digest) = (start(&dir), *blake3::hash(&data).as_bytes());
        assert_eq!(store.unverified_digest(5, LENGTH as u64), has_digest.then_some(digest));
        assert_eq!(store.unverified_digest(5, LENGTH as u64 + 1), None);
    }
}

#[test]
fn a_missing_file_is_not_taken_for_one_that_was_never_synced() {
    assert!(start(&stopped(Some(3), false).0).is_blank(5));
    let (dir, _) = stopped(None, false);
    assert!(!start(&dir).is_blank(5));
    cut(&file(&dir, "data"), 0);
    assert!(start(&dir).is_blank(5));
    let (dir, _) = stopped(Some(HEADER + SEAL), false);
    fs::remove_file(file(&dir, "data")).unwrap();
    assert!(!start(&dir).is_blank(5));
}
