//! Full, failing and missing disks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_host::disk::{self, SharedDisk};
use cairn_proto::ErrorCode;
use cairn_simulated_disk::SimulatedDisk;
use tempfile::TempDir;

use super::super::{ReplicaState, Store, StoreConfig};
use super::{append, bytes, open, stream, with_chunk};

#[test]
fn a_full_datanode_refuses_appends_and_gets_its_space_back() {
    let dir = TempDir::new().unwrap();
    let store = open(&[dir.path()], Some(100_000)).unwrap();
    let (ours, _theirs) = stream();
    let mut appender = store.open_appender(5, 0, &ours).unwrap();
    append(&mut appender, &bytes(1, 77_500)).unwrap();
    assert_eq!(append(&mut appender, &bytes(2, 10_001)).unwrap_err().code, ErrorCode::DiskFull);
    append(&mut appender, &bytes(2, 10_000)).unwrap();
    assert_eq!((store.space().available, store.space().kept), (12_500, 12_500));
    let into_reserve = store.incoming(8, 12_500, &[], false).unwrap();
    assert_eq!(store.space().available, 0);
    assert_eq!(store.space().capacity, 100_000);
    assert_eq!(store.open_appender(6, 0, &ours).unwrap_err().code, ErrorCode::DiskFull);
    assert_eq!(store.incoming(7, 1, &[], false).unwrap_err().code, ErrorCode::DiskFull);
    drop(into_reserve);
    store.delete(5).unwrap();
    assert_eq!(store.space().available, 100_000);
    let mut appender = store.open_appender(6, 0, &ours).unwrap();
    let dir = appender.replica().dir().clone();
    dir.faults.write.store(libc::ENOSPC, Ordering::Relaxed);
    assert_eq!(append(&mut appender, b"x").unwrap_err().code, ErrorCode::DiskFull);
    assert!(!dir.is_fenced());
    dir.faults.write.store(0, Ordering::Relaxed);
    append(&mut appender, b"x").unwrap();
}

#[test]
fn space_of_failed_disks_and_damaged_replicas_is_not_counted() {
    let (one, two) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let store = open(&[one.path(), two.path()], Some(100_000)).unwrap();
    let (ours, _theirs) = stream();
    let mut first = store.open_appender(1, 0, &ours).unwrap();
    append(&mut first, &bytes(1, 60_000)).unwrap();
    let mut second = store.open_appender(2, 0, &ours).unwrap();
    append(&mut second, &bytes(2, 25_000)).unwrap();
    let dir = second.replica().dir().clone();
    dir.faults.sync.store(libc::ENOSPC, Ordering::Relaxed);
    second.sync().unwrap_err();
    dir.faults.sync.store(0, Ordering::Relaxed);
    assert_eq!((second.replica().phase(), store.space().used), (ReplicaState::Damaged, 60_000));
    first.replica().dir().fence("test");
    assert_eq!(store.space().used, 0);
    let mut incoming = store.incoming(1, 60_000, &[], true).unwrap().unwrap();
    incoming.write(&bytes(1, 60_000)).unwrap();
    incoming.finish(&store, &[]).unwrap();
    assert_eq!(store.space().used, 60_000);
    store.delete(1).unwrap();
    store.delete(2).unwrap();
    assert_eq!((store.space().used, store.space().available), (0, 100_000));
}

#[test]
fn a_failed_disk_takes_its_own_chunks_only() {
    let (one, two) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let store = open(&[one.path(), two.path()], None).unwrap();
    let (ours, _theirs) = stream();
    let mut first = store.open_appender(1, 0, &ours).unwrap();
    append(&mut first, &bytes(1, 1000)).unwrap();
    let mut second = store.open_appender(2, 0, &ours).unwrap();
    append(&mut second, b"two").unwrap();
    assert_ne!(first.replica().dir().path(), second.replica().dir().path());
    first.replica().dir().faults.write.store(libc::EIO, Ordering::Relaxed);
    assert_eq!(append(&mut first, b"x").unwrap_err().code, ErrorCode::DiskFailed);
    assert_eq!(store.get(1).unwrap_err().code, ErrorCode::DiskFailed);
    assert!(store.reports().take().full);
    assert_eq!(store.space().failed_dirs, 1);
    let page = store.inventory_page(0, 10);
    assert_eq!(page.replicas.iter().map(|replica| replica.chunk).collect::<Vec<_>>(), vec![2]);
    append(&mut second, b"more").unwrap();
    let third = store.open_appender(3, 0, &ours).unwrap();
    assert_eq!(third.replica().dir().path(), second.replica().dir().path());
    second.replica().dir().fence("test");
    assert_eq!(store.open_appender(4, 0, &ours).unwrap_err().code, ErrorCode::DiskFailed);
    assert_eq!(store.space().failed_dirs, 2);
}

#[test]
fn a_directory_that_is_not_there_any_more_has_failed() {
    type Loss = fn(&Path, &Path);
    let moved: Loss = |dir, away| std::fs::rename(dir, away).unwrap();
    let replaced: Loss = |dir, away| {
        std::fs::rename(dir, away).unwrap();
        std::fs::create_dir(dir).unwrap();
    };
    let subdirectories: Loss = |dir, away| std::fs::rename(dir.join("chunks"), away).unwrap();
    for (what, lose) in
        [("moved", moved), ("replaced", replaced), ("its subdirectories were moved", subdirectories)]
    {
        let root = TempDir::new().unwrap();
        let dirs = ["one", "two"].map(|name| root.path().join(name));
        dirs.iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
        let store = open(&[&dirs[0], &dirs[1]], None).unwrap();
        let (ours, _theirs) = stream();
        let first = store.open_appender(1, 0, &ours).unwrap();
        let lost = first.replica().dir().path().to_owned();
        lose(&lost, &root.path().join("away"));
        store.space();
        // A directory that lost only its subdirectories is detected when a file is created there.
        for chunk in 2..=5 {
            let _ = store.open_appender(chunk, 0, &ours);
        }
        let failed = store.failed_directories();
        assert_eq!(failed.len(), 1, "{what}");
        assert_eq!(failed[0].path, lost.display().to_string(), "{what}");
        assert_eq!(store.get(1).unwrap_err().code, ErrorCode::DiskFailed, "{what}");
        assert!(store.reports().take().full, "{what}");
        assert!(store.open_appender(9, 0, &ours).is_ok(), "{what}: the other one goes on");
    }
}

#[test]
fn a_failed_sync_is_final() {
    let dir = TempDir::new().unwrap();
    let (store, mut appender, _peer) = with_chunk(dir.path(), 5, b"abc", 3);
    let faults = &store.dirs()[0].faults.sync;
    faults.store(libc::ENOSPC, Ordering::Relaxed);
    assert_eq!(appender.sync().unwrap_err().code, ErrorCode::DiskFull);
    faults.store(0, Ordering::Relaxed);
    assert_eq!(appender.sync().unwrap_err().code, ErrorCode::Corrupt);
    assert_eq!(append(&mut appender, b"d").unwrap_err().code, ErrorCode::Corrupt);
    assert!(store.reports().take().bad.contains_key(&5));
}

#[test]
fn a_replica_that_cannot_be_deleted_stays_in_the_index() {
    let dir = TempDir::new().unwrap();
    let (store, appender, _peer) = with_chunk(dir.path(), 1, &bytes(1, 1000), 1000);
    drop(appender);
    let data = store.dirs()[0].data_path(1);
    std::fs::remove_file(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    for _ in 0..2 {
        assert_eq!(store.delete(1).unwrap_err().code, ErrorCode::Io);
        assert_eq!(store.space().used, 0);
    }
    std::fs::remove_dir(&data).unwrap();
    store.delete(1).unwrap();
    assert_eq!(store.get(1).unwrap_err().code, ErrorCode::ChunkNotFound);
}

#[test]
fn a_directory_that_cannot_be_opened_costs_only_its_own_replicas() {
    type Damage = fn(&Path);
    let cases: [(&str, Damage); 5] = [
        ("is gone", |dir| std::fs::remove_dir_all(dir).unwrap()),
        ("cannot be used", |dir| {
            std::fs::remove_dir_all(dir).unwrap();
            std::fs::write(dir, "a file").unwrap();
        }),
        ("no VERSION file", |dir| std::fs::remove_file(dir.join("VERSION")).unwrap()),
        ("VERSION", |dir| std::fs::write(dir.join("VERSION"), "").unwrap()),
        ("unlink", |dir| std::fs::create_dir(dir.join("tmp/unremovable")).unwrap()),
    ];
    for (cause, damage) in cases {
        let root = TempDir::new().unwrap();
        let (bad, good) = (root.path().join("bad"), root.path().join("good"));
        drop(with_chunk(&good, 5, b"abc", 3));
        drop(open(&[&bad, &good], None).unwrap());
        damage(&bad);
        let existed = bad.exists();
        for _start in 0..2 {
            let store = open(&[&bad, &good], None).unwrap();
            let failed = store.failed_directories();
            assert!(failed.len() == 1 && failed[0].cause.contains(cause), "{cause}: {failed:?}");
            assert_eq!((store.replica_count(), store.space().used), (1, 3), "{cause}");
            assert_eq!((store.first_directory().unwrap().path(), bad.exists()), (&*good, existed), "{cause}");
        }
    }
}

#[test]
fn an_empty_directory_in_the_place_of_a_lost_one_is_a_new_disk() {
    let (one, two) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let failed = || open(&[one.path(), two.path()], None).unwrap().failed_directories().len();
    assert_eq!(failed(), 0);
    std::fs::remove_dir_all(two.path()).unwrap();
    assert_eq!(failed(), 1);
    std::fs::create_dir(two.path()).unwrap();
    assert_eq!(failed(), 0);
}

#[test]
fn no_identity_is_created_beside_a_directory_that_may_have_one() {
    let (old, new) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    drop(open(&[old.path()], None).unwrap());
    let (version, away) = (old.path().join("VERSION"), old.path().join("away"));
    std::fs::rename(&version, &away).unwrap();
    assert_eq!(open(&[old.path(), new.path()], None).unwrap_err().code, ErrorCode::Malformed);
    std::fs::rename(&away, &version).unwrap();
    assert!(open(&[old.path(), new.path()], None).unwrap().failed_directories().is_empty());
}

#[test]
fn a_datanode_whose_only_disk_is_in_fstab_and_not_mounted_creates_nothing() {
    let disk: SharedDisk = Arc::new(SimulatedDisk::new(1).mount());
    ["/etc", "/disk1"].iter().for_each(|dir| disk::create_dirs(&*disk, Path::new(dir)).unwrap());
    let fstab = b"/dev/sda / ext4 defaults\n/dev/sdb /disk1 xfs nofail\n";
    disk::replace(&*disk, Path::new("/etc/fstab"), fstab).unwrap();
    let open = |dir: &str| {
        Store::open(&StoreConfig { dirs: vec![dir.into()], disk: disk.clone(), ..StoreConfig::default() })
    };
    let refused = open("/disk1/cairn").unwrap_err();
    assert!(refused.detail.contains("/disk1 is in /etc/fstab, and is not mounted"), "{refused}");
    assert!(disk.list(Path::new("/disk1")).unwrap().is_empty());
    open("/disk10/cairn").unwrap();
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_disk_that_hangs_does_not_hold_up_the_start() {
    let (hung, good) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    drop(with_chunk(good.path(), 5, b"abc", 3));
    // Opening a pipe without a writer never returns.
    let made = std::process::Command::new("mkfifo").arg(hung.path().join("VERSION")).status();
    assert!(made.unwrap().success());
    let store = open(&[hung.path(), good.path()], None).unwrap();
    assert!(store.failed_directories()[0].cause.contains("does not answer"));
    assert_eq!(store.replica_count(), 1);
}
