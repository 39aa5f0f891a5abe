//! The health and its reasons for typical states of a cluster.

use super::*;

fn cluster() -> fs::ClusterStatus {
    let node = |number: u32| fs::DatanodeInfo {
        node: number,
        address: format!("dn{number}:1"),
        liveness: Liveness::Live as i32,
        ..Default::default()
    };
    fs::ClusterStatus {
        fs: Some(fs::FsStats { capacity: 100, available: 50, default_replication: 3, ..Default::default() }),
        datanodes: vec![node(1), node(2), node(3)],
        namenodes: vec![fs::NamenodeInfo { leader: true, reachable: true, ..Default::default() }],
        repair: Some(fs::RepairInfo::default()),
        ..Default::default()
    }
}

#[test]
fn a_whole_cluster_is_healthy() {
    let report = judge(&cluster());
    assert_eq!(report.health, Health::Healthy);
    assert!(report.reasons.is_empty());
}

#[test]
fn a_clock_step_is_reported() {
    let report = judge(&fs::ClusterStatus { clock_step_s: -600, ..cluster() });
    assert_eq!(report.texts(), ["the leader's clock has jumped back by 10 min"]);
}

#[test]
fn a_dead_datanode_degrades_and_a_lost_chunk_is_worse() {
    let mut status = cluster();
    status.datanodes[0].liveness = Liveness::Dead as i32;
    status.repair = Some(fs::RepairInfo { under_replicated: 2, ..Default::default() });
    let report = judge(&status);
    assert_eq!(report.health, Health::Degraded);
    assert_eq!(
        report.texts(),
        ["2 chunks under-replicated", "1 datanode dead: dn1:1", "2 datanodes for 3 replicas"]
    );
    status.repair = Some(fs::RepairInfo { counting: true, ..Default::default() });
    assert_eq!(judge(&status).reasons[0].text, "counting of under-replicated chunks in progress");
    status.repair = Some(fs::RepairInfo { missing: 1, ..Default::default() });
    assert_eq!(judge(&status).health, Health::Missing);
    assert_eq!(judge(&status).health.exit_code(), 2);
}

#[test]
fn a_cluster_without_any_space_is_not_healthy() {
    let mut status = cluster();
    let fs = status.fs.as_mut().unwrap();
    (fs.capacity, fs.available) = (0, 0);
    let report = judge(&status);
    assert_eq!((report.health, report.reasons[0].code), (Health::Degraded, HealthCode::SpaceLow));
}

#[test]
fn repair_that_cannot_end_says_why() {
    let mut status = cluster();
    let stuck =
        fs::RepairInfo { under_replicated: 1, lack_datanodes: 1, most_wanted: 5, ..Default::default() };
    status.repair = Some(stuck);
    assert_eq!(
        judge(&status).texts(),
        ["1 chunk under-replicated: 1 chunk wants 5 replicas, but only 3 datanodes can have one"]
    );
    status.repair = Some(fs::RepairInfo { under_replicated: 3, paused: true, ..Default::default() });
    assert!(repair_obstacle(&status).unwrap().contains("repair_bytes_per_second"));
    status.repair = Some(fs::RepairInfo { under_replicated: 3, lack_space: 2, ..Default::default() });
    assert_eq!(
        judge(&status).texts(),
        ["3 chunks under-replicated: no datanode has space for another replica of 2 chunks"]
    );
}

#[test]
fn a_planned_decommission_leaves_the_cluster_healthy() {
    let mut status = cluster();
    let leaving = fs::DatanodeInfo { node: 4, admin: 1, ..status.datanodes[0].clone() };
    status.datanodes.push(leaving);
    status.repair = Some(fs::RepairInfo { decommissioning: 60, ..Default::default() });
    assert_eq!(judge(&status).health, Health::Healthy);
}

#[test]
fn a_full_cluster_names_its_locks_and_does_not_advise_emptying_the_trash() {
    let mut status = cluster();
    let fs = status.fs.as_mut().unwrap();
    (fs.capacity, fs.available, fs.snapshots) = (900 << 30, 0, 2);
    (fs.live_bytes, fs.trash_bytes, fs.removed_bytes, fs.kept_bytes) =
        (30 << 20, 20 << 20, 4 << 20, 24 << 20);
    // A later snapshot is charged with all data.
    status.snapshot_locks =
        Some(fs::SnapshotLocks { snapshots: 1, bytes: 0, first_ends_in_ns: 600_000_000_000 });

    assert_eq!(
        Vec::from_iter(judge(&status).reasons[0].text.split("; ").skip(1)),
        [
            "the trash holds 24.0 MiB, and gives way by itself, but frees nothing that a snapshot has",
            "snapshots alone keep 24.0 MiB (`cairn snapshot ls`)",
            "no removal frees the data of 1 locked snapshot, and the first lock ends in 10 min",
        ]
    );
    assert_eq!(crate::remedy::command(&status, HealthCode::SpaceLow), "cairn snapshot ls");

    status.fs.as_mut().unwrap().live_bytes = 1 << 30;
    assert_eq!(crate::remedy::command(&status, HealthCode::SpaceLow), "cairn doctor --explain SPACE_LOW");
    status.snapshot_locks = None;
    assert!(crate::remedy::command(&status, HealthCode::SpaceLow).starts_with("cairn du"));
}

#[test]
fn a_full_cluster_says_what_holds_room() {
    let mut status = cluster();
    let fs = status.fs.as_mut().unwrap();
    (fs.capacity, fs.available) = (900 << 30, 30 << 20);
    (fs.trash_bytes, fs.kept_bytes) = (12, 12);
    assert_eq!(judge(&status).texts(), ["less than 5% of the space is left, 10.0 MiB for files"]);
    let fs = status.fs.as_mut().unwrap();
    (fs.trash_bytes, fs.kept_bytes) = (5 << 20, 1 << 20);
    let text = judge(&status).reasons[0].text.clone();
    assert!(
        text.contains("the trash holds 5.0 MiB") && text.contains("snapshots alone keep 1.0 MiB"),
        "{text}"
    );
    (status.datanodes[1].capacity, status.datanodes[1].used) = (96 << 20, 33 << 20);
    assert!(
        judge(&status).reasons[0].text.contains("63.0 MiB on the disks of datanode dn2:1 are not its data")
    );
    status.datanodes[1].disks = vec![fs::DiskInfo { lacks_inodes: true, ..Default::default() }];
    assert!(!judge(&status).texts().concat().contains("not its data"));
}

#[test]
fn a_dead_datanode_whose_address_is_served_again_is_history() {
    let mut status = cluster();
    let mut old = status.datanodes[0].clone();
    (old.node, old.liveness) = (9, Liveness::Dead as i32);
    status.datanodes.push(old);
    assert_eq!(judge(&status).health, Health::Healthy);
}

#[test]
fn a_datanode_is_drained_when_it_is_vacant_or_dead_and_nothing_lacks() {
    let node = |liveness: Liveness, vacant| fs::DatanodeInfo {
        liveness: liveness.into(),
        vacant,
        ..Default::default()
    };
    let repaired = fs::RepairInfo::default();
    assert!(is_drained(&node(Liveness::Live, true), &repaired));
    assert!(!is_drained(&node(Liveness::Live, false), &repaired));
    assert!(is_drained(&node(Liveness::Dead, false), &repaired));
    assert!(!is_drained(&node(Liveness::Dead, false), &fs::RepairInfo { under_replicated: 1, ..repaired }));
    assert!(!is_drained(&node(Liveness::Dead, false), &fs::RepairInfo { counting: true, ..repaired }));
}

#[test]
fn a_replaced_datanode_is_not_counted_even_if_its_successor_is_dead() {
    let mut status = cluster();
    let place = status.datanodes.len();
    let mut old = status.datanodes[0].clone();
    (old.liveness, old.failed_dirs) = (Liveness::Dead as i32, 1);
    let mut new = fs::DatanodeInfo { node: 99, ..status.datanodes[0].clone() };
    status.datanodes[0] = old.clone();
    status.datanodes.push(new.clone());
    assert_eq!((judge(&status).texts(), failed_directories(&status)), (vec![], 0));
    new.liveness = Liveness::Dead as i32;
    status.datanodes[place] = new.clone();
    assert_eq!(judge(&status).texts(), ["1 datanode dead: dn1:1", "2 datanodes for 3 replicas"]);
    // The old disks are back.
    old.liveness = Liveness::Live as i32;
    status.datanodes[0] = old;
    assert_eq!(judge(&status).texts(), ["1 data directory failed on dn1:1"]);
    status.datanodes[0].set_admin(fs::AdminState::Decommissioning);
    status.datanodes[0].set_liveness(Liveness::Dead);
    assert_eq!(failed_directories(&status), 0, "it has left");
}

fn codes(status: &fs::ClusterStatus) -> Vec<HealthCode> {
    judge(status).reasons.iter().map(|reason| reason.code).collect()
}

#[test]
fn maintenance_is_healthy_until_reads_or_writes_need_the_datanode() {
    let mut status = cluster();
    status.datanodes[0].set_admin(fs::AdminState::Maintenance);
    status.datanodes[0].set_liveness(Liveness::Dead);
    assert_eq!(codes(&status), []);

    let blocked = fs::ClusterStatus { writes_lack_datanodes: 1, ..status.clone() };
    assert_eq!(judge(&blocked).texts(), ["writes wait for 1 more datanode", "1 datanode dead: dn1:1"]);

    status.repair = Some(fs::RepairInfo { missing: 1, ..Default::default() });
    assert_eq!(codes(&status), [HealthCode::ChunksMissing, HealthCode::DatanodesDead]);
}

#[test]
fn safe_mode_degrades() {
    let mut status = cluster();
    status.fs.as_mut().unwrap().safe_mode = true;
    assert_eq!((judge(&status).health, codes(&status)), (Health::Degraded, vec![HealthCode::SafeMode]));
}

#[test]
fn two_namenodes_are_too_few_and_one_is_a_choice() {
    let judged = |members: &[(bool, bool)]| {
        let node = |&(voter, reachable): &_| fs::NamenodeInfo { voter, reachable, ..Default::default() };
        let status = fs::ClusterStatus { namenodes: members.iter().map(node).collect(), ..cluster() };
        (codes(&status), namenode_failures_tolerated(&status))
    };
    let (up, down, learner) = ((true, true), (true, false), (false, true));
    assert_eq!(judged(&[up]), (vec![], 0));
    assert_eq!(judged(&[up, up, learner]), (vec![HealthCode::NamenodesTooFew], 0));
    assert_eq!(judged(&[up, up, up]), (vec![], 1));
    assert_eq!(judged(&[up, up, down]), (vec![HealthCode::NamenodesUnreachable], 0));
    assert_eq!(judged(&[up; 5]), (vec![], 2));
}

#[test]
fn a_policy_that_cannot_be_met_degrades() {
    let mut status = cluster();
    status.stripes = Some(fs::StripesInfo { lack_datanodes: 2, most_parts: 9, ..Default::default() });
    assert_eq!(judge(&status).texts(), ["erasure coding of 2 chunks needs 9 datanodes, not 3"]);
    status.stripes = Some(fs::StripesInfo { candidates: 39, ..Default::default() });
    assert_eq!(codes(&status), []);
    status.stripes = None;
    assert_eq!(codes(&status), [], "nothing is to be coded");
    status.repair =
        Some(fs::RepairInfo { decommissioning: 1, lack_datanodes: 1, most_wanted: 6, ..Default::default() });
    assert_eq!(codes(&status), [HealthCode::PolicyUnmet]);
}
