//! No sequence of commands without the right `admin` removes a locked snapshot, or ends a schedule that locks.

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::fs::{
    ChangeMirror, ClaimMirror, ListSchedules, LockSnapshot, PurgeTrash, RemoveTree, RenameMode, RunSchedule,
    ScheduleInfo, SetSchedule, Transaction,
};
use cairn_proto::mutation_properties::Privilege;
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::*;
use crate::levels::{LEVEL_0_4, LEVEL_0_5};

const HOUR_MS: u64 = 3_600_000;
const HOUR_NS: i64 = 3_600_000_000_000;
const DATA: &str = "/up/data";
const PATHS: [&str; 8] = ["/up", "/up", DATA, DATA, "/up/data/sub", "/up/data/f", "/other", "/.trash/0/x"];

impl TestCluster {
    /// Returns a cluster with the snapshot `s` of [`DATA`], and a trash.
    fn with_data(level: u32) -> TestCluster {
        let mut cluster = TestCluster::new();
        cluster.upgrade(level);
        cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 })).unwrap();
        for directory in ["/up", DATA, "/up/data/sub", "/other"] {
            cluster.mkdir(directory).unwrap();
        }
        cluster.filled("/up/data/f", 100).unwrap();
        cluster.snapshot(DATA, "s").unwrap();
        cluster
    }

    fn lock_for(&mut self, name: &str, hours: u64) -> Result<(), ErrorCode> {
        let name = name.to_owned().into();
        let request = LockSnapshot { at: at(DATA), name, lock_ms: hours * HOUR_MS, uid: None };
        self.run(Op::LockSnapshot(request)).map(drop).map_err(|error| error.code)
    }

    fn schedule_hourly(&mut self, keep: u32, lock_hours: Option<u64>) -> Result<(), ErrorCode> {
        let lock_ms = lock_hours.map(|hours| hours * HOUR_MS);
        let request = SetSchedule { at: at(DATA), every_ms: HOUR_MS, keep, lock_ms, uid: None };
        self.run(Op::SetSchedule(request)).map(drop).map_err(|error| error.code)
    }

    fn run_next_hour(&mut self) {
        self.time_ns += HOUR_NS;
        let directory = self.stat(DATA).map_or(u64::MAX, |found| found.inode);
        self.leader(Op::RunSchedule(RunSchedule { directory, every_ms: HOUR_MS, due_ns: self.time_ns }))
            .unwrap();
    }

    fn all_snapshots(&self) -> Vec<SnapshotInfo> {
        let Ok(answer::Result::Snapshots(list)) = self.query(query::Op::ListSnapshots(Default::default()))
        else {
            panic!("no list of snapshots");
        };
        list.snapshots
    }

    fn locking_schedules(&self) -> Vec<ScheduleInfo> {
        let Ok(answer::Result::Schedules(list)) = self.query(query::Op::ListSchedules(ListSchedules {}))
        else {
            panic!("no list of schedules");
        };
        list.schedules.into_iter().filter(|schedule| schedule.lock_ms != 0).collect()
    }
}

fn random_op(random: &mut TestRng, cluster: &TestCluster) -> Op {
    let (place, other) = (at(PATHS[random.random_range(0..8)]), at(PATHS[random.random_range(0..8)]));
    let snapshots = cluster.all_snapshots();
    let name = snapshots.get(random.random_range(0..3)).map(|found| found.name.clone()).unwrap_or_default();
    let item = cluster.trash(true).unwrap().items.first().map_or(0, |item| item.item);

    match random.random_range(0..13) {
        0 => Op::RemoveSnapshot(RemoveSnapshot { at: place, name }),
        1 => Op::RenameSnapshot(RenameSnapshot { at: place, name, new_name: "t".into() }),
        2 => Op::LockSnapshot(LockSnapshot { at: place, name, ..Default::default() }),
        3 => Op::CreateSnapshot(CreateSnapshot { at: place, name: "t".into() }),
        4 => Op::SetSchedule(SetSchedule {
            at: place,
            every_ms: HOUR_MS * random.random_range(0..2),
            keep: random.random_range(0..2),
            lock_ms: random.random_ratio(1, 3).then_some(0),
            uid: None,
        }),
        5 => Op::Rename(Rename { from: place, to: other, mode: random.random_range(0..3) }),
        6 => Op::MoveToTrash(MoveToTrash { at: place, no_directory: false }),
        7 => Op::PurgeTrash(PurgeTrash { item }),
        8 => Op::RemoveTree(RemoveTree { at: place, mode: random.random_range(0..5), ..Default::default() }),
        9 => Op::Rmdir(Rmdir { at: place, remover: 0 }),
        10 => Op::SetAttr(SetAttr { at: place, size: Some(0), ..Default::default() }),
        11 => Op::SetReplication(SetReplication { at: place, replication: 1, ..Default::default() }),
        _ => {
            let mutations = vec![Mutation { op: Some(random_op(random, cluster)) }];
            Op::Transaction(Transaction { expected: Vec::new(), mutations })
        }
    }
}

fn needs_admin(op: &Op) -> bool {
    match op.properties().privilege {
        Privilege::OfParts(parts) => parts.iter().filter_map(|part| part.op.as_ref()).any(needs_admin),
        privilege => matches!(privilege, Privilege::Admin),
    }
}

/// Runs those of random commands that are not refused, as root, and checks that all locks hold until their ends.
fn attack(seed: u8, is_refused: fn(&Op) -> bool) {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.lock_for("s", 1000).unwrap();
    cluster.schedule_hourly(1, Some(3)).unwrap();
    let chunk = cluster.extents(cluster.stat("/up/data/f").unwrap().inode)[0].chunk;

    for _ in 0..80 {
        let before = cluster.all_snapshots();
        let op = random_op(&mut random, &cluster);
        if random.random_ratio(1, 8) {
            cluster.run_next_hour();
        } else if !is_refused(&op) {
            _ = cluster.run(op.clone());
        }
        cluster.purge_snapshots();

        let after = cluster.all_snapshots();
        for locked in before.iter().filter(|it| it.locked_until_ns > cluster.time_ns) {
            let state = |it: &SnapshotInfo| (it.seq, it.path.clone(), it.name.clone(), it.locked_until_ns);
            assert!(after.iter().any(|it| state(it) == state(locked)), "a lock has not held: {seed}, {op:?}");
        }
        let keeps = Vec::from_iter(cluster.locking_schedules().iter().map(|it| it.keep));
        assert_eq!(keeps, [1], "a lock has not held: {seed}, {op:?}");
    }

    assert_eq!(cluster.stat("/up/data/.snapshot/s/f").unwrap().size, 100);
    assert_eq!(cluster.chunk(chunk).unwrap().replication, 3);
    cluster.assert_sound();
}

#[test]
fn no_commands_without_admin_weaken_a_lock() {
    (0..40).for_each(|seed| attack(seed, needs_admin));
}

#[test]
#[should_panic(expected = "a lock has not held")]
fn the_model_finds_a_planted_bug_that_lets_everybody_break_locks() {
    (0..40).for_each(|seed| attack(seed, |op| matches!(op, Op::SetSchedule(_)) && needs_admin(op)));
}

#[test]
fn a_lock_is_extended_but_not_shortened_and_ends_with_its_time() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.lock_for("s", 2).unwrap();
    assert_eq!(cluster.lock_for("s", 1), Err(ErrorCode::Invalid));
    cluster.lock_for("s", 3).unwrap();

    cluster.time_ns += 2 * HOUR_NS;
    assert_eq!(cluster.remove_snapshot(DATA, "s").unwrap_err().code, ErrorCode::NotPermitted);
    assert_eq!(cluster.discard("/up").unwrap_err().code, ErrorCode::Busy);

    cluster.time_ns += HOUR_NS;
    cluster.rename("/up", "/other/up", RenameMode::Replace).unwrap();
    cluster.remove_snapshot("/other/up/data", "s").unwrap();
    assert!(!cluster.view(has_pins));
}

fn has_pins(view: &dyn View) -> bool {
    let mut found = false;
    let mut visit = |_: &[u8], _: &[u8]| {
        found = true;
        std::ops::ControlFlow::Break(())
    };
    view.scan(Table::Meta, b"pin/", b"pin0", &mut visit).unwrap();
    found
}

#[test]
fn a_date_that_is_set_ahead_ends_no_lock() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.lock_for("s", 2).unwrap();

    let remove = Op::RemoveSnapshot(RemoveSnapshot { at: at(DATA), name: "s".into() });
    let (session, seq, mutation) = (cluster.session, cluster.seq + 1, Some(Mutation { op: Some(remove) }));
    let commands = vec![Command { session, seq, mutation, cred: Some(root()), ..Command::default() }];
    let batch = CommandBatch { time_ns: 9000 * HOUR_NS, log_time_ns: Some(cluster.time_ns + 1), commands };
    cluster.store.write(Durability::Applied, &mut |txn| crate::apply(txn, &batch).map(drop)).unwrap();

    assert_eq!(cluster.all_snapshots()[0].locked_until_ns / HOUR_NS, 9001);
}

#[test]
fn a_schedule_removes_its_surplus_when_the_locks_have_ended() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.remove_snapshot(DATA, "s").unwrap();
    cluster.schedule_hourly(1, Some(3)).unwrap();
    assert_eq!(cluster.discard("/up").unwrap_err().code, ErrorCode::Busy);
    assert_eq!(cluster.schedule_hourly(1, Some(2)), Err(ErrorCode::Invalid));
    assert_eq!(cluster.schedule_hourly(1, Some(1001)), Err(ErrorCode::Invalid));

    (0..10).for_each(|_| cluster.run_next_hour());
    assert_eq!(cluster.all_snapshots().len(), 3);

    cluster.schedule_hourly(1, Some(0)).unwrap();
    (0..3).for_each(|_| cluster.run_next_hour());
    assert_eq!(cluster.all_snapshots().len(), 1);
    assert!(!cluster.view(has_pins));
}

#[test]
fn a_flood_of_snapshots_stops_no_schedule_that_locks() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.schedule_hourly(1, Some(3)).unwrap();
    let meta = cluster.view(|view| crate::records::meta(view).unwrap().unwrap());
    let flooded = prost::Message::encode_to_vec(&cairn_proto::store::Meta { snapshots: 65_536, ..meta });
    cluster.store.write(Durability::Applied, &mut |txn| txn.put(Table::Meta, b"", &flooded)).unwrap();

    assert_eq!(cluster.snapshot("/other", "s").unwrap_err().code, ErrorCode::NoSpace);
    cluster.run_next_hour();
    assert_eq!(cluster.all_snapshots().len(), 2);
}

#[test]
fn a_mirror_that_stays_in_a_round_stops_no_schedule_that_locks() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.schedule_hourly(1, Some(3)).unwrap();
    let claim = ClaimMirror { source: Some(Default::default()), take_over: false };
    for step in [Step::Claim(claim), Step::Begin(Default::default())] {
        cluster.run(Op::ChangeMirror(ChangeMirror { at: at("/up/data/sub"), step: Some(step) })).unwrap();
    }
    assert_eq!(cluster.snapshot(DATA, "t").unwrap_err().code, ErrorCode::Busy);

    cluster.time_ns += HOUR_NS;
    cluster.run_next_hour();
    assert_eq!(cluster.all_snapshots().iter().filter(|it| it.locked_until_ns != 0).count(), 1);
}

#[test]
fn locks_need_root_and_a_finalized_upgrade() {
    assert_eq!(TestCluster::with_data(LEVEL_0_4).lock_for("s", 1), Err(ErrorCode::NotSupported));

    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    cluster.run(Op::SetAttr(SetAttr { at: at(DATA), uid: Some(7), ..Default::default() })).unwrap();
    cluster.cred = user(7);
    assert_eq!(cluster.lock_for("s", 1), Err(ErrorCode::NotPermitted));
    assert_eq!(cluster.schedule_hourly(1, Some(1)), Err(ErrorCode::NotPermitted));
}

#[test]
fn no_client_is_delegated_the_move_of_a_directory_with_snapshots() {
    let mut cluster = TestCluster::with_data(LEVEL_0_5);
    let inodes = vec![cluster.stat("/up").unwrap().inode];
    let request = cairn_proto::fs::DelegateTree { inodes, shared: true, ..Default::default() };
    assert!(cluster.run(Op::DelegateTree(request)).unwrap_err().detail.contains("has snapshots"));
}
