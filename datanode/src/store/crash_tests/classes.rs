//! Storage classes: full ones, and moves that meet power failures and other work.

use cairn_proto::data::GrantRequest;

use super::*;
use crate::store::tests::{bytes, stream};

const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;
const DIRS: [&str; 3] = ["/a", "/b", "/c"];
const MIB: u64 = 1 << 20;
const LENGTH: u64 = 70_000;

fn content() -> Vec<u8> {
    bytes(1, LENGTH as usize)
}

fn disks(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    DIRS.iter().for_each(|dir| disk.limit(dir, 64 * MIB));
    disk
}

fn start(disk: &SimulatedDisk, classes: &[StorageClass]) -> Store {
    let dirs: Vec<_> = DIRS[..classes.len()].iter().map(PathBuf::from).collect();
    let classes = dirs.iter().cloned().zip(classes.iter().copied()).collect();
    Store::open(&StoreConfig { dirs, classes, disk: Arc::new(disk.mount()), ..StoreConfig::default() })
        .unwrap()
}

fn put(store: &Store, chunk: u64, class: StorageClass) -> Arc<Replica> {
    let mut incoming = store.incoming_on(class, chunk, LENGTH, &[], false).unwrap().unwrap();
    incoming.write(&content()).unwrap();
    incoming.finish(store, &[]).unwrap();
    store.get(chunk).unwrap()
}

fn relocate(store: &Store, class: StorageClass) -> Result<Seal> {
    store.relocate(1, class, &mut |_| true)
}

fn replica_files(disk: &SimulatedDisk) -> usize {
    DIRS.iter().map(|dir| disk.files(Path::new(dir).join("chunks")).len()).sum()
}

#[test]
fn a_power_failure_at_any_step_of_a_relocation_leaves_one_intact_replica() {
    let mut duplicates = 0;
    for (seed, (from, to)) in (0..8).zip([(SSD, HDD), (HDD, SSD)].into_iter().cycle()) {
        for step in 0.. {
            let context = format!("seed {seed}, step {step}");
            let disk = disks(seed * 100 + step);
            let store = start(&disk, &[SSD, HDD]);
            put(&store, 1, from);
            disk.cut_after(step);
            let is_done = relocate(&store, to).is_ok() && store.disk().look(Path::new("/a")).is_ok();
            assert!(is_done || step < 100, "{context}: it never succeeds");
            disk.crash();
            drop(store);
            disk.cut_after(u64::MAX / 2);

            let store = start(&disk, &[SSD, HDD]);
            assert_index_is_right(&store, &context);
            assert!(read_all(&store.get(1).unwrap()).unwrap() == content(), "{context}");
            assert!(!store.reports().is_bad(1), "{context}");
            assert!(!is_done || store.class_of(1) == to, "{context}: the move was undone");
            duplicates += store.duplicates.all().len();

            // The leader repeats its order, before or after the duplicate is removed.
            if seed < 4 {
                store.check_all(|| false);
            }
            relocate(&store, to).unwrap();
            store.check_all(|| false);
            store.verify(1).unwrap();
            assert_eq!(
                (store.class_of(1), replica_files(&disk), store.space().used),
                (to, 2, LENGTH),
                "{context}"
            );
            if is_done {
                break;
            }
        }
    }
    assert!(duplicates > 0, "no crash left both replicas: the test shows nothing");
}

#[test]
fn a_reader_and_a_scrub_outlast_a_relocation() {
    let store = start(&disks(1), &[SSD, HDD]);
    let old = put(&store, 1, SSD);
    assert!(old.verify(&mut |_| relocate(&store, HDD).is_ok()).unwrap());
    assert_eq!(old.phase(), ReplicaState::Gone);

    let mut buffers = ReadBuffers::default();
    let range = store.following_move(&old, |held| held.read(0, LENGTH as usize, &mut buffers)).unwrap();
    assert!(buffers.bytes(range) == content());
    store.report_bad(&old, "a late finding");
    assert!(!store.reports().is_bad(1));
}

#[test]
fn a_relocation_yields_to_another_one_and_to_a_delete() {
    let disk = disks(1);
    let store = start(&disk, &[SSD, HDD]);
    put(&store, 1, SSD);
    let overtaken = store.relocate(1, HDD, &mut |_| relocate(&store, HDD).is_ok());
    assert_eq!(overtaken.unwrap_err().code, ErrorCode::ChunkBusy);
    store.verify(1).unwrap();

    let deleted = store.relocate(1, SSD, &mut |_| store.delete(1).is_ok());
    assert_eq!(deleted.unwrap_err().code, ErrorCode::ChunkNotFound);
    assert_eq!((replica_files(&disk), store.space().used), (0, 0));
}

#[test]
fn a_failed_relocation_keeps_the_replica_and_reports_only_its_own_damage() {
    let disk = disks(1);
    let store = start(&disk, &[SSD, HDD]);
    let old = put(&store, 1, SSD);
    disk.fail("/b", Operation::Sync, libc::ENOSPC, Some(1));
    assert_eq!(relocate(&store, HDD).unwrap_err().code, ErrorCode::DiskFull);
    assert!(!store.reports().is_bad(1));

    assert!(disk.flip(old.dir().data_path(1), 7));
    assert_eq!(relocate(&store, HDD).unwrap_err().code, ErrorCode::Corrupt);
    assert!(store.reports().is_bad(1));
    assert_eq!((store.class_of(1), replica_files(&disk)), (SSD, 2));
}

#[test]
fn a_full_class_fails_only_relocations() {
    let disk = disks(1);
    disk.limit("/b", 1024 * MIB);
    let store = start(&disk, &[SSD, HDD]);
    let (upstream, _peer) = stream();
    let needed = 30 * MIB;
    let chains = [2, 3].map(|chunk| {
        let new = crate::store::NewReplica { class: SSD, needed, ..Default::default() };
        let mut appender = store.open_appender_on(new, chunk, 0, &upstream).unwrap();
        let grant = appender.grant(GrantRequest { needed, ..GrantRequest::default() }).unwrap();
        assert!(grant.length >= needed.min(grant.max_length));
        appender
    });
    assert_eq!(chains.each_ref().map(|chain| chain.replica().dir().class()), [SSD, HDD]);

    // The last measurement still shows room.
    disk.limit("/a", LENGTH);
    assert_eq!(put(&store, 1, SSD).dir().class(), HDD);
    assert_eq!(relocate(&store, SSD).unwrap_err().code, ErrorCode::DiskFull);
}

#[test]
fn a_drain_leaves_its_class_only_if_it_must_and_then_changes_the_digest() {
    let store = start(&disks(1), &[SSD, HDD, SSD]);
    (1..=8).for_each(|chunk| drop(put(&store, chunk, SSD)));
    let digest = store.class_digest();
    for (dir, class) in [("/a", SSD), ("/c", HDD)] {
        store.set_draining(&[dir.into()]);
        while let Some(replica) = store.next_to_drain(0) {
            store.move_away(&replica, &mut |_| true).unwrap();
        }
        store.refresh_class_digest();
        assert!((1..=8).all(|chunk| store.class_of(chunk) == class), "{dir}");
        assert_eq!(store.class_digest() == digest, class == SSD);
    }
    let with_room = store.file_systems().into_iter().filter(|one| one.available > 0);
    assert_eq!(Vec::from_iter(with_room.map(|one| one.storage_class)), [HDD.number()]);
}

#[test]
fn the_digest_survives_a_restart_only_with_one_unchanged_class() {
    let disk = disks(1);
    let digest = |classes: [StorageClass; 2]| {
        disk.kill();
        start(&disk, &classes).class_digest()
    };
    let [first, again, relabelled, mixed, mixed_again] =
        [[SSD; 2], [SSD; 2], [HDD; 2], [SSD, HDD], [SSD, HDD]].map(digest);
    assert!(first == again && again != relabelled && relabelled != mixed && mixed != mixed_again);
    assert_eq!(Machine::new(1).open().unwrap().class_digest(), 0);
}
