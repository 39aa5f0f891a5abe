//! New groups on a simulated disk, which can lose power at any operation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use cairn_host::disk::SharedDisk;
use cairn_metadata::records;
use cairn_metadata::store::Store;
use cairn_proto::fs::{Command, CommandBatch, InitializeCluster, OpenSession, mutation};
use cairn_proto::{Error, ErrorCode};
use cairn_simulated_disk::SimulatedDisk;

use super::restore::{NewGroup, Restored, require_finished, resume};
use crate::identity::{Identity, Phase};
use crate::log::{Log, LogOptions};
use crate::membership::member::{LOG, STORE};
use crate::propose::own;
use crate::raft;
use crate::store::{RedbStore, snapshot_format};

const DIR: &str = "/nn";

fn mount(machine: &SimulatedDisk) -> SharedDisk {
    Arc::new(machine.mount())
}

fn open_store(machine: &SimulatedDisk, dir: &Path) -> RedbStore {
    RedbStore::open(&dir.join(STORE), 1 << 20, mount(machine)).unwrap()
}

/// Returns the disk of namenode 2 of three, whose store is empty: only its log has the cluster and a session.
fn survivor(seed: u64) -> SimulatedDisk {
    let (machine, dir) = (SimulatedDisk::new(seed), Path::new(DIR));
    cairn_host::disk::create_dirs(&*mount(&machine), dir).unwrap();
    drop(open_store(&machine, dir));
    let log = Log::open(&dir.join(LOG), LogOptions::default(), mount(&machine)).unwrap();
    let members: BTreeMap<u64, String> = (1..=3).map(|id| (id, format!("nn{id}:1"))).collect();
    futures::executor::block_on(raft::write_first_members(&log, &members)).unwrap();
    let form = InitializeCluster { cluster_id: "c".into(), ..InitializeCluster::default() };
    let commands: Vec<Command> =
        [mutation::Op::InitializeCluster(form), mutation::Op::OpenSession(OpenSession::default())]
            .map(own)
            .into();
    raft::append_for_test(&log, &CommandBatch { time_ns: 1_000, log_time_ns: None, commands });
    log.close();
    Identity::new(2, "c", Phase::Active).save(&*mount(&machine), dir).unwrap();
    machine
}

/// Does what the command does; `None`: the directory is a group by itself.
fn recover(machine: &SimulatedDisk) -> Result<Option<Restored>, Error> {
    let (disk, dir) = (mount(machine), Path::new(DIR));
    if let Some(restored) = resume(&disk, dir)? {
        return Ok(Some(restored));
    }
    let group = NewGroup::from_survivor(&disk, dir)?;
    if group.is_needless()? { Ok(None) } else { group.create("nn2:1", 0, 5_000_000).map(Some) }
}

#[track_caller]
fn assert_recovered(machine: &SimulatedDisk) {
    let (disk, dir) = (mount(machine), Path::new(DIR));
    require_finished(&*disk, dir).unwrap();
    let identity = Identity::load(&*disk, dir).unwrap().unwrap();
    let meta = records::meta(&*open_store(machine, dir).snapshot().unwrap()).unwrap().unwrap();
    assert_eq!((identity.id, identity.incarnation, meta.incarnation), (4, 5, 5));
    assert_eq!(meta.sessions, 1, "the log's entry is applied, and the session is left to its lease");
    let log = Log::open(&dir.join(LOG), LogOptions::default(), disk.clone()).unwrap();
    assert_eq!(log.purged().map(|at| at.index), Some(1));
    log.close();
    let before = NewGroup::from_survivor(&disk, &dir.join("before-5")).unwrap();
    assert_eq!((before.old_group().survivor, before.old_group().last_entry), (Some(2), (1, 1)));
}

#[test]
fn a_recovery_that_loses_power_is_completed_by_the_next_one() {
    lose_power_at_every(13);
}

#[test]
#[ignore = "stress test: a recovery for each operation of the disk"]
fn a_recovery_that_loses_power_at_any_point_is_completed_by_the_next_one() {
    lose_power_at_every(1);
}

fn lose_power_at_every(step: usize) {
    let whole = survivor(0);
    let before = whole.operations();
    assert_eq!(recover(&whole).unwrap().map(|restored| restored.time_ns), Some(1_000));
    let operations = whole.operations() - before;
    assert_eq!(recover(&whole).unwrap(), None, "a repeated run changes nothing");
    assert_recovered(&whole);
    // The files take their places in the last operations; those before only build the new store.
    for cut in (0..operations).filter(|cut| cut % 16 == 0 || operations - cut < 80).step_by(step) {
        let machine = survivor(cut);
        machine.cut_after(cut);
        drop(recover(&machine));
        machine.crash();
        recover(&machine).unwrap_or_else(|error| panic!("after {cut} of {operations}: {error}"));
        assert_recovered(&machine);
    }
}

#[test]
fn a_refused_restore_leaves_the_disk_as_it_was() {
    let (machine, dir) = (survivor(0), Path::new(DIR));
    recover(&machine).unwrap();
    let mut backup = Vec::new();
    snapshot_format::write(&*open_store(&machine, dir).snapshot().unwrap(), &mut backup).unwrap();
    let disk = mount(&machine);
    let files = || machine.files("/").into_iter().collect::<BTreeSet<_>>();
    let before = files();
    let refusal =
        |dir: &str, backup: &[u8]| NewGroup::from_backup(&disk, Path::new(dir), backup).unwrap_err().code;
    assert_eq!(refusal(DIR, &backup), ErrorCode::Exists);
    assert_eq!(refusal("/new", &backup[..backup.len() - 1]), ErrorCode::Corrupt);
    assert_eq!(NewGroup::from_survivor(&disk, Path::new("/new")).unwrap_err().code, ErrorCode::NotFound);
    drop(NewGroup::from_backup(&disk, Path::new("/new"), &backup[..]).unwrap());
    let running = crate::run::lock_directory(&*disk, dir).unwrap();
    assert_eq!(recover(&machine).unwrap_err().code, ErrorCode::Unavailable);
    drop(running);
    assert_eq!(files(), before);

    let restored =
        NewGroup::from_backup(&disk, Path::new("/new"), &backup[..]).unwrap().create("a:1", 0, 0).unwrap();
    let meta = records::meta(&*open_store(&machine, Path::new("/new")).snapshot().unwrap()).unwrap().unwrap();
    assert_eq!((restored.id, meta.incarnation, meta.sessions), (5, 6, 0));
}
