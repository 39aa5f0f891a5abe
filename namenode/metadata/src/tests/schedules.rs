//! Schedules of snapshots and of backups.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{
    CreateSnapshot, ListSchedules, ListSnapshots, RecordBackup, RemoveSnapshot, RenameSnapshot, Rmdir,
    RunSchedule, ScheduleInfo, ScheduledBackup, SetSchedule,
};

use super::*;
use crate::levels::LEVEL_0_2;

const HOUR_MS: u64 = 3_600_000;
const HOUR_NS: i64 = 3_600_000_000_000;

fn with_directory() -> (TestCluster, u64) {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2);
    let directory = cluster.mkdir("d").unwrap().inode;
    (cluster, directory)
}

fn set(cluster: &mut TestCluster, at: Option<NodeRef>, every_ms: u64, keep: u32) -> Result<(), ErrorCode> {
    let request = SetSchedule { at, every_ms, keep, ..Default::default() };
    cluster.run(Op::SetSchedule(request)).map(drop).map_err(|error| error.code)
}

fn run_at(cluster: &mut TestCluster, directory: u64, hour: i64) -> Result<outcome::Result, Error> {
    cluster.time_ns = cluster.time_ns.max(hour * HOUR_NS);
    cluster.leader(Op::RunSchedule(RunSchedule { directory, every_ms: HOUR_MS, due_ns: hour * HOUR_NS }))
}

fn name(hour: i64) -> String {
    format!("auto-1h-19700101-{hour:02}0000")
}

fn snapshots(cluster: &TestCluster) -> Vec<String> {
    match cluster.query(query::Op::ListSnapshots(ListSnapshots { at: at("d"), ..Default::default() })) {
        Ok(answer::Result::Snapshots(list)) => {
            list.snapshots.iter().map(|found| String::from_utf8_lossy(&found.name).into_owned()).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn schedules(cluster: &TestCluster) -> Vec<ScheduleInfo> {
    match cluster.query(query::Op::ListSchedules(ListSchedules {})) {
        Ok(answer::Result::Schedules(list)) => list.schedules,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_run_that_two_leaders_propose_is_done_once_and_the_newest_snapshots_stay() {
    let (mut cluster, directory) = with_directory();
    set(&mut cluster, at("d"), HOUR_MS, 2).unwrap();
    for hour in [1, 1, 2, 1, 2] {
        run_at(&mut cluster, directory, hour).unwrap();
    }
    assert_eq!(snapshots(&cluster), [name(1), name(2)]);
    run_at(&mut cluster, directory, 5).unwrap();
    assert_eq!(snapshots(&cluster), [name(2), name(5)]);
    set(&mut cluster, at("d"), HOUR_MS, 1).unwrap();
    run_at(&mut cluster, directory, 6).unwrap();
    assert_eq!(snapshots(&cluster), [name(6)]);
    set(&mut cluster, at("d"), 0, 0).unwrap();
    run_at(&mut cluster, directory, 7).unwrap();
    assert_eq!(snapshots(&cluster), [name(6)], "the end of a schedule removes nothing");
    cluster.assert_sound();
}

#[test]
fn a_schedule_removes_no_snapshot_but_its_own() {
    let (mut cluster, directory) = with_directory();
    let create = |hour| Op::CreateSnapshot(CreateSnapshot { at: at("d"), name: name(hour).into() });
    set(&mut cluster, at("d"), HOUR_MS, 1).unwrap();
    run_at(&mut cluster, directory, 1).unwrap();
    let rename = RenameSnapshot { at: at("d"), name: name(1).into(), new_name: "kept".into() };
    cluster.run(Op::RenameSnapshot(rename)).unwrap();
    run_at(&mut cluster, directory, 2).unwrap();
    cluster.run(Op::RemoveSnapshot(RemoveSnapshot { at: at("d"), name: name(2).into() })).unwrap();
    cluster.run(create(2)).unwrap();
    cluster.run(create(3)).unwrap();
    run_at(&mut cluster, directory, 3).unwrap();
    run_at(&mut cluster, directory, 4).unwrap();
    assert_eq!(snapshots(&cluster), [name(2), name(3), name(4), "kept".into()]);
}

#[test]
fn a_schedule_is_checked_and_ends_with_its_directory() {
    let (mut cluster, directory) = with_directory();
    cluster.create("f").unwrap();
    assert_eq!(set(&mut cluster, at("f"), HOUR_MS, 1), Err(ErrorCode::NotDirectory));
    assert_eq!(set(&mut cluster, at("d"), HOUR_MS, 0), Err(ErrorCode::NotFound));
    set(&mut cluster, at("d"), HOUR_MS, 1).unwrap();
    for (every_ms, keep) in [(0, 1), (999, 1), (u64::MAX, 1), (HOUR_MS, 1001)] {
        assert_eq!(set(&mut cluster, at("d"), every_ms, keep), Err(ErrorCode::Invalid));
    }
    assert_eq!(schedules(&cluster)[0].path, "/d");
    cluster.cred = user(7);
    assert_eq!(set(&mut cluster, at("d"), HOUR_MS, 0), Err(ErrorCode::NotPermitted));
    assert_eq!(set(&mut cluster, None, HOUR_MS, 1), Err(ErrorCode::NotPermitted));
    assert!(schedules(&cluster).is_empty());
    cluster.cred = root();
    cluster.run(Op::Rmdir(Rmdir { at: at("d"), remover: 0 })).unwrap();
    run_at(&mut cluster, directory, 1).unwrap();
    assert!(cluster.view(|view| crate::schedule::all(view).unwrap()).is_empty());
}

#[test]
fn a_scheduled_snapshot_waits_for_the_delegation_of_its_directory() {
    let (mut cluster, _) = with_directory();
    let mkdir = Mkdir { at: at("own"), mode: 0o755, delegate: true, ..Mkdir::default() };
    let Ok(outcome::Result::Attr(own)) = cluster.run(Op::Mkdir(mkdir)) else { panic!("no directory") };
    assert!(own.delegated);
    set(&mut cluster, at("own"), HOUR_MS, 1).unwrap();
    assert_eq!(run_at(&mut cluster, own.inode, 1).unwrap_err().code, ErrorCode::Delegated);
    assert_eq!(schedules(&cluster)[0].done_ns, 0, "the run is still due");
}

#[test]
fn a_scheduled_backup_is_done_when_a_namenode_has_written_it() {
    let (mut cluster, _) = with_directory();
    set(&mut cluster, None, 2 * HOUR_MS, 3).unwrap();
    set(&mut cluster, None, HOUR_MS, 3).unwrap();
    run_at(&mut cluster, 0, 1).unwrap();
    for (failure, done_ns) in [("disk full", 0), ("", HOUR_NS)] {
        let result = ScheduledBackup { namenode: 2, due_ns: HOUR_NS, failure: failure.into() };
        cluster
            .leader(Op::RecordBackup(RecordBackup { result: Some(result.clone()), ..Default::default() }))
            .unwrap();
        let [only] = &schedules(&cluster)[..] else { panic!("the metadata has one schedule") };
        assert_eq!((only.done_ns, &only.backups[..]), (done_ns, &[result][..]));
    }
}
