//! Sealed replicas damaged on disk: found by a scrub and by a start, never served, and replaced in place.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ErrorCode;
use cairn_proto::limits::BLOCK_SIZE;
use tempfile::TempDir;

use super::format::{HEADER, RECORD, SEAL};
use super::tests::{bytes, copy_in, flip, open, read, with_chunk};
use super::*;
use crate::scrub::{ScrubConfig, Scrubber};

const LENGTH: usize = 3 * BLOCK_SIZE + 1000;

fn cut(path: &Path, length: usize) {
    std::fs::OpenOptions::new().write(true).open(path).unwrap().set_len(length as u64).unwrap();
}

/// Something done to the data file and the checksum file of a replica.
type Damage = (&'static str, fn(&Path, &Path));

const DAMAGE: [Damage; 11] = [
    ("flipped data", |data, _| flip(data, 70_000)),
    ("flipped last byte", |data, _| flip(data, LENGTH as u64 - 1)),
    ("cut data", |data, _| cut(data, BLOCK_SIZE + 5)),
    ("empty data", |data, _| cut(data, 0)),
    ("missing data", |data, _| std::fs::remove_file(data).unwrap()),
    ("flipped header", |_, sums| flip(sums, 13)),
    ("flipped seal", |_, sums| flip(sums, HEADER as u64 + 9)),
    ("flipped digest", |_, sums| flip(sums, HEADER as u64 + 30)),
    ("flipped record", |_, sums| flip(sums, (HEADER + SEAL + RECORD + 2) as u64)),
    ("cut checksums", |_, sums| cut(sums, HEADER + SEAL + RECORD + 3)),
    ("missing checksums", |_, sums| std::fs::remove_file(sums).unwrap()),
];

fn sealed(dir: &Path) -> (Store, Vec<u8>) {
    let data = bytes(4, LENGTH);
    let (store, appender, _peer) = with_chunk(dir, 5, &data, 50_000);
    store.seal(5, LENGTH as u64).unwrap();
    drop(appender);
    (store, data)
}

/// Returns the number of blocks served; those that are must be right.
fn served(store: &Store, data: &[u8]) -> usize {
    let Ok(replica) = store.get(5) else { return 0 };
    let mut served = 0;
    for at in (0..LENGTH).step_by(BLOCK_SIZE) {
        let length = BLOCK_SIZE.min(LENGTH - at);
        match read(&replica, at as u64, length) {
            Ok(bytes) => {
                assert!(bytes == data[at..at + length]);
                served += 1;
            }
            Err(error) => {
                assert!(matches!(error.code, ErrorCode::Corrupt | ErrorCode::OutOfRange), "{error}")
            }
        }
    }
    served
}

#[test]
fn damage_is_found_by_a_scrub_and_good_blocks_are_served_also_after_a_restart() {
    for (what, damage) in DAMAGE {
        let dir = TempDir::new().unwrap();
        let (store, data) = sealed(dir.path());
        let replica = store.get(5).unwrap();
        assert!(replica.verify(&mut |_| true).unwrap(), "{what}: good at first");
        damage(&replica.dir().data_path(5), &replica.dir().sums_path(5));
        assert_eq!(replica.verify(&mut |_| true).unwrap_err().code, ErrorCode::Corrupt, "{what}");
        served(&store, &data);
        drop((replica, store));
        let store = open(&[dir.path()], None).unwrap();
        let served = served(&store, &data);
        let fewest = match what {
            "empty data" | "missing data" => 0,
            "cut data" | "cut checksums" => 1,
            "flipped data" | "flipped last byte" | "flipped record" => 3,
            _ => 4,
        };
        assert!(served >= fewest, "{what}: {served} blocks");
        if what == "missing checksums" {
            store.verify(5).expect("rebuilt from the index");
        } else if let Ok(replica) = store.get(5) {
            let found = store.reports().is_bad(5)
                || replica.phase() == ReplicaState::Damaged
                || replica.verify(&mut |_| true).is_err();
            assert!(found, "{what}: not found after a restart");
            let refused = store.seal(5, LENGTH as u64);
            assert!(store.reports().is_bad(5) <= refused.is_err(), "{what}: sealed again");
        }
    }
}

#[test]
fn a_data_file_that_is_too_long_is_cut() {
    let dir = TempDir::new().unwrap();
    let (store, data) = sealed(dir.path());
    let replica = store.get(5).unwrap();
    let path = replica.dir().data_path(5);
    std::fs::write(&path, [&data[..], b"more"].concat()).unwrap();
    assert!(replica.verify(&mut |_| true).unwrap());
    assert_eq!(std::fs::read(&path).unwrap(), data);
}

#[test]
fn a_copy_takes_the_place_of_a_bad_replica() {
    for (what, damage) in DAMAGE {
        let dir = TempDir::new().unwrap();
        let (store, data) = sealed(dir.path());
        let seal = store.get(5).unwrap().seal_record().unwrap();
        let (path, sums) = (store.dirs()[0].data_path(5), store.dirs()[0].sums_path(5));
        let checksums = std::fs::read(&sums).unwrap();
        damage(&path, &sums);
        store.reports().bad(5, what);
        let mut incoming = store.incoming(5, LENGTH as u64, &seal.blake3, true).unwrap().unwrap();
        incoming.write(&data).unwrap();
        assert_eq!(incoming.finish(&store, &seal.blake3).unwrap(), seal);
        assert!(!store.reports().is_bad(5) && store.reports().counts() == (1, 1), "{what}");
        assert!(store.get(5).unwrap().verify(&mut |_| true).unwrap(), "{what}");
        assert!(
            std::fs::read(&path).unwrap() == data && std::fs::read(&sums).unwrap() == checksums,
            "{what}"
        );
        assert_eq!(store.space().used, LENGTH as u64, "{what}");
        drop(store);
        let store = open(&[dir.path()], None).unwrap();
        assert_eq!(served(&store, &data), 4, "{what}");
    }
}

fn wait(what: &str, mut until: impl FnMut() -> bool) {
    for _ in 0..3000 {
        if until() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("waited in vain for {what}");
}

#[test]
fn scrubbing_goes_on_where_it_stopped_and_remembers_what_it_found() {
    let dir = TempDir::new().unwrap();
    let (store, _) = sealed(dir.path());
    let store = Arc::new(store);
    let config = ScrubConfig { period: Duration::from_secs(3600), bytes_per_second: 0 };
    let scrubber = Scrubber::start(store.clone(), config.clone()).unwrap();
    wait("the first pass", || scrubber.info().full_pass_ns > 0);
    let first = scrubber.info();
    assert_eq!((first.found, first.left, first.verified, first.enabled), (0, 0, 1, true));
    assert!(first.next_pass_ns >= first.pass_began_ns + 3_600_000_000_000);
    flip(&store.dirs()[0].data_path(5), 7);
    scrubber.request(&[5, 6]);
    wait("the damage found", || scrubber.info().found == 1);
    assert!(store.reports().is_bad(5));
    let found_ns = scrubber.info().found_ns;
    assert_ne!(found_ns, first.found_ns);
    drop((scrubber, store));

    let store = Arc::new(open(&[dir.path()], None).unwrap());
    assert!(!store.reports().is_bad(5), "a start does not read everything");
    let scrubber = Scrubber::start(store.clone(), config.clone()).unwrap();
    assert!(store.reports().is_bad(5), "but what was known stays known");
    let again = scrubber.info();
    assert_eq!((again.found, again.mended, again.full_pass_ns), (1, 0, first.full_pass_ns));
    assert_eq!(again.found_ns, found_ns);
    store.delete(5).unwrap();
    assert_eq!(scrubber.info().mended, 1);
    scrubber.request(&[]);
    wait("the ordered pass", || scrubber.info().full_pass_ns > first.full_pass_ns);
    assert_eq!(scrubber.info().verified, 0);
    drop((scrubber, store));
    let store = Arc::new(open(&[dir.path()], None).unwrap());
    let scrubber = Scrubber::start(store, config).unwrap();
    assert_eq!((scrubber.info().found, scrubber.info().mended), (1, 1));
}

#[test]
fn damage_that_a_start_has_not_looked_for_is_found_without_a_scrub_or_a_reader() {
    let dir = TempDir::new().unwrap();
    let data = sealed(dir.path()).0.dirs()[0].data_path(5);
    cut(&data, 10);
    let store = Arc::new(open(&[dir.path()], None).unwrap());
    assert!(!store.reports().is_bad(5));
    let _scrubber =
        Scrubber::start(store.clone(), ScrubConfig { period: Duration::ZERO, bytes_per_second: 0 });
    wait("the damage found", || store.reports().is_bad(5));
}

#[test]
fn an_idle_disk_that_fails_is_fenced_and_a_full_one_is_not() {
    let (failed, full) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let store = Arc::new(open(&[full.path(), failed.path()], None).unwrap());
    for (dir, errno) in store.dirs().iter().zip([libc::ENOSPC, libc::EIO]) {
        dir.faults.write.store(errno, std::sync::atomic::Ordering::Relaxed);
    }
    let config = ScrubConfig { period: Duration::ZERO, bytes_per_second: 0 };
    let scrubber = Scrubber::start_probing(store.clone(), config, Duration::ZERO).unwrap();
    wait("the failure found", || !store.dirs()[1].is_usable());
    scrubber.stop();
    // The full disk's thread may have stopped before its first probe.
    assert!(store.dirs()[0].probe().is_err() && store.dirs()[0].is_usable());
}

#[test]
fn each_directory_is_scrubbed_by_itself_and_continues_the_pass_of_an_earlier_version() {
    let (one, two) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    drop(open(&[one.path(), two.path()], None).unwrap());
    let earlier = r#"{"format": 1, "began_ns": 7, "full_ns": 0, "next": 5, "verified": 4, "total": 8, "found": 0,
        "mended": 0, "bad": {}}"#;
    std::fs::write(one.path().join("SCRUB"), earlier).unwrap();
    let store = Arc::new(open(&[one.path(), two.path()], None).unwrap());
    // The scrubber's start must not ask a disk, which may hang by now.
    std::fs::remove_file(one.path().join("SCRUB")).unwrap();
    for chunk in 1..=8 {
        copy_in(&store, chunk, b"abc").unwrap();
        flip(&store.get(chunk).unwrap().dir().data_path(chunk), 0);
    }
    let in_directory = |number| (5..=8).filter(|&chunk| store.directory_of(chunk) == Some(number)).collect();
    let (first, second): (Vec<u64>, Vec<u64>) = (in_directory(0), in_directory(1));
    assert_eq!((first.len(), second.len()), (2, 2));
    let slow = store.get(first[0]).unwrap();
    let config = ScrubConfig { period: Duration::ZERO, bytes_per_second: 0 };
    let held = slow.hold_appends();
    let scrubber = Scrubber::start(store.clone(), config.clone()).unwrap();
    wait("the second directory", || scrubber.info().verified == 6);
    assert_eq!(Vec::from_iter(store.reports().all_bad().into_keys()), second);
    assert_eq!((scrubber.info().left, scrubber.info().full_pass_ns), (2, 0));
    drop(held);
    wait("the end of the pass", || scrubber.info().full_pass_ns > 0);
    assert_eq!((scrubber.info().verified, scrubber.info().found), (8, 4));
    drop((scrubber, slow, store));
    let store = Arc::new(open(&[one.path(), two.path()], None).unwrap());
    let info = Scrubber::start(store.clone(), config).unwrap().info();
    assert_eq!((info.left, info.found, store.reports().all_bad().len()), (0, 4, 4));
}

#[test]
fn a_slow_scrub_stops_at_once() {
    let dir = TempDir::new().unwrap();
    let (store, _) = sealed(dir.path());
    let config = ScrubConfig { period: Duration::from_secs(3600), bytes_per_second: 1 };
    let scrubber = Scrubber::start(Arc::new(store), config).unwrap();
    wait("the pass", || scrubber.info().pass_began_ns > 0);
    // At a byte a second this would take days.
    scrubber.stop();
}

#[test]
fn damage_in_a_replaced_replica_does_not_count_against_the_new_one() {
    let dir = TempDir::new().unwrap();
    let data = bytes(5, 3 * BLOCK_SIZE);
    let (store, appender, _peer) = with_chunk(dir.path(), 5, &data, BLOCK_SIZE);
    let seal = store.seal(5, data.len() as u64).unwrap();
    drop(appender);
    let old = store.get(5).unwrap();
    store.report_bad(&old, "a reader found it bad");
    let mut incoming = store.incoming(5, seal.length, &seal.blake3, true).unwrap().unwrap();
    incoming.write(&data).unwrap();
    incoming.finish(&store, &seal.blake3).unwrap();
    assert!(!store.reports().is_bad(5));
    store.report_bad(&old, "a reader that took its time");
    assert!(!store.reports().is_bad(5));
    assert_eq!(store.reports().counts(), (1, 1));
    store.report_bad(&store.get(5).unwrap(), "and the new one");
    assert!(store.reports().is_bad(5));
    store.delete(5).unwrap();
    store.report_bad(&old, "there is none");
    assert!(!store.reports().is_bad(5));
}
