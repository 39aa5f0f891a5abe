//! Tests of the choice of datanodes.

use super::*;
use cairn_proto::fs::AdminState;

const GIB: u64 = 1 << 30;

fn node(rack: &str, host: &str) -> Node {
    Node {
        liveness: Liveness::Live,
        admin: AdminState::Normal,
        host: host.into(),
        rack: rack.into(),
        available: 10 * GIB,
        kept: 0,
        capacity: 20 * GIB,
        non_replica: 0,
        best_disk: None,
        is_awaited: false,
        has_disks: true,
        classes: Vec::new(),
    }
}

fn cluster(racks: &[&str]) -> Nodes {
    racks.iter().zip(1..).map(|(rack, id)| (id, node(rack, &format!("h{id}")))).collect()
}

fn request(seed: u64, avoid: &BTreeSet<u32>) -> PlacementRequest<'_> {
    PlacementRequest {
        replicas: 3,
        min_replicas: 1,
        is_owed: false,
        room: 64 << 20,
        host: "",
        avoid,
        seed,
        classes: Classes::default(),
    }
}

#[test]
fn a_file_with_more_replicas_than_datanodes_does_without_a_full_one() {
    let mut nodes = Node::live(5);
    nodes.get_mut(&1).unwrap().available = 0;
    assert_eq!([1, 5, 10].map(|wanted| attainable(&nodes, wanted, 3)), [1, 5, 4]);
}

#[test]
fn unequal_disks_take_what_is_shown_as_available() {
    use crate::space::{Reclaimable, available_for_files};
    const CHUNK: u64 = 64 << 20;
    for sizes in [[20, 20, 25, 45], [20, 20, 20, 30], [10, 10, 20, 20], [10, 20, 30, 40]] {
        let (mut nodes, none, mut written) = (cluster(&["a"; 4]), BTreeSet::new(), 0);
        nodes
            .values_mut()
            .zip(sizes)
            .for_each(|(node, size)| (node.available, node.capacity) = (size * GIB, size * GIB));
        let shown = available_for_files(&nodes, &Reclaimable::default(), 3);
        while let Ok(chosen) = choose(&nodes, &request(written, &none)) {
            chosen.iter().for_each(|id| nodes.get_mut(id).unwrap().available -= CHUNK);
            written += 3 * CHUNK;
        }
        assert!(written >= shown / 100 * 99, "{sizes:?}: {written} of {shown}");
    }
}

#[test]
fn concurrent_writers_strand_at_most_a_chunk_each_on_disks_of_any_size() {
    use crate::space::{Reclaimable, available_for_files};
    const CHUNK: u64 = 64 << 20;
    const WRITERS: usize = 8;
    for (unit, seed) in [GIB / 16, GIB].into_iter().flat_map(|unit| (0..50).map(move |seed| (unit, seed))) {
        let (mut nodes, none, mut written) = (cluster(&["a"; 4]), BTreeSet::new(), 0);
        for (node, size) in nodes.values_mut().zip([31, 31, 39, 93]) {
            (node.available, node.capacity) = (size * unit, size * unit);
        }
        let shown = available_for_files(&nodes, &Reclaimable::default(), 3) / 3;

        // The leader learns of a chunk's bytes only after it has placed those of the other writers.
        let mut open = std::collections::VecDeque::new();
        for number in seed << 32.. {
            let Ok(chosen) = choose(&nodes, &request(number, &none)) else { break };
            open.push_back(chosen);
            if open.len() == WRITERS {
                let chain = open.pop_front().unwrap();
                let room = |id| nodes[id].for_writers();
                let length = chain.iter().map(room).fold(CHUNK, u64::min);
                chain.iter().for_each(|id| nodes.get_mut(id).unwrap().available -= length);
                written += length;
            }
        }
        assert!(written + WRITERS as u64 * CHUNK >= shown, "seed {seed}: {written} of {shown}");
    }
}

#[test]
fn replicas_are_distinct_and_spread_over_racks() {
    let none = BTreeSet::new();
    let nodes = cluster(&["a", "a", "a", "b", "b", "b"]);
    for seed in 0..200 {
        let chosen = choose(&nodes, &request(seed, &none)).unwrap();
        let distinct: BTreeSet<_> = chosen.iter().collect();
        let in_a = chosen.iter().filter(|id| nodes[id].rack == "a").count();
        assert_eq!(distinct.len(), 3);
        assert!(in_a == 1 || in_a == 2, "{chosen:?}");
        let crossings = chosen.windows(2).filter(|pair| nodes[&pair[0]].rack != nodes[&pair[1]].rack);
        assert_eq!(crossings.count(), 1, "{chosen:?}");
    }
}

#[test]
fn hosts_with_several_datanodes_are_spread_over_too() {
    let none = BTreeSet::new();
    let nodes: Nodes =
        [(1, "x"), (2, "x"), (3, "x"), (4, "y"), (5, "z")].map(|(id, host)| (id, node("a", host))).into();
    for seed in 0..100 {
        let hosts: BTreeSet<_> =
            choose(&nodes, &request(seed, &none)).unwrap().iter().map(|id| nodes[id].host.clone()).collect();
        assert_eq!(hosts.len(), 3);
    }
}

#[test]
fn the_first_replica_is_on_the_clients_host() {
    let none = BTreeSet::new();
    let nodes = cluster(&["a", "a", "b", "b"]);
    for seed in 0..50 {
        let chosen = choose(&nodes, &PlacementRequest { host: "h3", ..request(seed, &none) }).unwrap();
        assert_eq!(chosen[0], 3);
    }
    assert_eq!(
        choose(&nodes, &PlacementRequest { host: "elsewhere", ..request(0, &none) }).unwrap().len(),
        3
    );
}

#[test]
fn suspect_dead_leaving_and_full_nodes_take_nothing() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"; 6]);
    nodes.get_mut(&1).unwrap().liveness = Liveness::Suspect;
    nodes.get_mut(&2).unwrap().liveness = Liveness::Dead;
    nodes.get_mut(&3).unwrap().admin = AdminState::Decommissioning;
    nodes.get_mut(&4).unwrap().available = FULL_BELOW - 1;
    for seed in 0..50 {
        let two = PlacementRequest { replicas: 2, ..request(seed, &none) };
        let chosen: BTreeSet<_> = choose(&nodes, &two).unwrap().into_iter().collect();
        assert_eq!(chosen, [5, 6].into());
    }
}

#[test]
fn a_full_datanode_costs_no_replica_and_a_failed_one_does() {
    let (none, mut nodes) = (BTreeSet::new(), cluster(&["a"; 3]));
    let count = |nodes: &Nodes, is_owed| {
        choose(nodes, &PlacementRequest { is_owed, ..request(0, &none) }).map(|chosen| chosen.len())
    };
    nodes.get_mut(&1).unwrap().kept = 10 * GIB;
    assert_eq!((count(&nodes, false), count(&nodes, true)), (Err(ErrorCode::NoSpace), Ok(3)));
    nodes.get_mut(&1).unwrap().available = 0;
    assert_eq!(count(&nodes, true), Ok(2), "acknowledged bytes take what there is");
    nodes.get_mut(&1).unwrap().capacity = 0;
    assert_eq!(count(&nodes, false), Err(ErrorCode::NoSpace), "its disks are too small");
    nodes.get_mut(&1).unwrap().has_disks = false;
    assert_eq!(count(&nodes, false), Ok(2), "its disks have failed");
}

#[test]
fn a_chunk_needs_its_room_on_one_disk() {
    const MIB: u64 = 1 << 20;
    let (none, mut nodes) = (BTreeSet::new(), cluster(&["a"]));
    // Twelve disks, each with a reserve of 16 MiB.
    let mut fits = |available| {
        let disks =
            [cairn_proto::control::FileSystem { capacity: 256 * MIB, available, ..Default::default() }; 12];
        let node = nodes.get_mut(&1).unwrap();
        (node.available, node.kept) = (12 * available, 12 * 16 * MIB);
        node.best_disk = crate::BestDisk::of(&disks);
        [false, true]
            .map(|is_owed| choose(&nodes, &PlacementRequest { is_owed, ..request(0, &none) }).is_ok())
    };
    assert_eq!(fits(18 * MIB), [true, true]);
    assert_eq!(fits(17 * MIB), [false, true]);
    assert_eq!(fits(14 * MIB), [false, false]);
}

#[test]
fn the_minimum_of_replicas_holds_from_three_datanodes_on() {
    let (none, mut nodes) = (BTreeSet::new(), cluster(&["a"; 3]));
    let count = |nodes: &Nodes, replicas| {
        choose(nodes, &PlacementRequest { replicas, min_replicas: 2, ..request(0, &none) })
            .map(|chosen| chosen.len())
    };
    nodes.get_mut(&1).unwrap().liveness = Liveness::Dead;
    assert_eq!(count(&nodes, 3), Ok(2));
    nodes.get_mut(&2).unwrap().liveness = Liveness::Dead;
    assert_eq!((count(&nodes, 3), count(&nodes, 1)), (Err(ErrorCode::InsufficientDatanodes), Ok(1)));
    nodes.remove(&1);
    assert_eq!(count(&nodes, 3), Ok(1));
}

#[test]
fn placement_leaves_space_reserved_for_compaction() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"]);
    let node = nodes.get_mut(&1).unwrap();
    (node.available, node.kept) = (64 << 20, 60 << 20);
    assert_eq!(choose(&nodes, &request(0, &none)), Err(ErrorCode::NoSpace));
    assert_eq!(choose_target(&nodes, &[], 1, 0, |_| true), None);
    assert_eq!(
        choose_for_compaction(StorageClass::NONE, &nodes, &[], 50 << 20, 0, |_| true, |_| true),
        Some(Target::Free(1))
    );
}

#[test]
fn tight_nodes_are_used_only_when_roomy_ones_are_too_few() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"; 4]);
    nodes.get_mut(&1).unwrap().available = 16 << 20;
    for seed in 0..50 {
        assert!(!choose(&nodes, &request(seed, &none)).unwrap().contains(&1));
    }
    nodes.remove(&2);
    assert!(choose(&nodes, &request(0, &none)).unwrap().contains(&1));
}

#[test]
fn avoided_nodes_are_used_only_to_have_a_second_replica() {
    let nodes = cluster(&["a"; 3]);
    let one = BTreeSet::from([1]);
    let two = BTreeSet::from([1, 2]);
    let all = BTreeSet::from([1, 2, 3]);
    for seed in 0..50 {
        let chosen: BTreeSet<_> = choose(&nodes, &request(seed, &one)).unwrap().into_iter().collect();
        assert_eq!(chosen, [2, 3].into());
        let chosen = choose(&nodes, &request(seed, &two)).unwrap();
        assert_eq!((chosen.len(), chosen[0]), (2, 3));
        assert_eq!(choose(&nodes, &request(seed, &all)).unwrap().len(), 2);
    }
    let alone = cluster(&["a"]);
    assert_eq!(choose(&alone, &request(0, &one)).unwrap(), [1], "one avoided node is better than none");
}

#[test]
fn an_avoided_node_that_may_have_no_room_for_repair_costs_no_replica() {
    let (one, mut nodes) = (BTreeSet::from([1]), cluster(&["a"; 4]));
    nodes.get_mut(&1).unwrap().available = 100 << 20;
    assert!(!choose(&nodes, &request(0, &one)).unwrap().contains(&1), "the others suffice");
    nodes.remove(&4);
    let count = |is_owed| choose(&nodes, &PlacementRequest { is_owed, ..request(0, &one) }).unwrap().len();
    assert_eq!((count(false), count(true)), (3, 2), "acknowledged bytes take a chain that works");
}

#[test]
fn errors_tell_full_from_absent() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"; 2]);
    nodes.values_mut().for_each(|node| node.available = 0);
    assert_eq!(choose(&nodes, &request(0, &none)), Err(ErrorCode::NoSpace));
    let other = nodes.get_mut(&2).unwrap();
    (other.available, other.liveness) = (90 * GIB, Liveness::Suspect);
    assert_eq!(
        choose(&nodes, &request(0, &none)),
        Err(ErrorCode::InsufficientDatanodes),
        "it may be back in a moment"
    );
    nodes.get_mut(&2).unwrap().liveness = Liveness::Dead;
    assert_eq!(choose(&nodes, &request(0, &none)), Err(ErrorCode::NoSpace));
    nodes.values_mut().for_each(|node| node.liveness = Liveness::Dead);
    assert_eq!(choose(&nodes, &request(0, &none)), Err(ErrorCode::InsufficientDatanodes));
}

#[test]
fn unknown_nodes_take_chunks_while_the_leader_is_new() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"; 3]);
    nodes.values_mut().for_each(|node| node.liveness = Liveness::Unknown);
    assert_eq!(choose(&nodes, &request(0, &none)).unwrap().len(), 3);
}

#[test]
fn emptier_nodes_get_more() {
    let none = BTreeSet::new();
    let mut nodes = cluster(&["a"; 3]);
    nodes.get_mut(&1).unwrap().available = 90 * GIB;
    let hits = (0..500)
        .filter(|seed| {
            choose(&nodes, &PlacementRequest { replicas: 1, ..request(*seed, &none) }).unwrap() == [1]
        })
        .count();
    assert!(hits > 300, "{hits}");
}

#[test]
fn a_repair_target_is_in_the_rack_that_has_least() {
    let nodes = cluster(&["a", "a", "a", "b"]);
    for seed in 0..50 {
        assert_eq!(choose_target(&nodes, &[1, 2], GIB, seed, |_| true), Some(4));
        assert_eq!(choose_target(&nodes, &[1, 2], GIB, seed, |id| id != 4), Some(3));
    }
    assert_eq!(choose_target(&nodes, &[1, 2], 11 * GIB, 0, |_| true), None);
    assert_eq!(choose_target(&nodes, &[1, 2, 3, 4], GIB, 0, |_| true), None);
}

const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;

#[test]
fn a_new_chunk_goes_to_its_classes_even_from_a_host_without_them() {
    let nodes = Node::with_classes(&[&[SSD], &[SSD], &[SSD], &[HDD], &[HDD], &[]]);
    let none = BTreeSet::new();
    for seed in 0..50 {
        for (text, expected) in [("ssd", [SSD; 3]), ("ssd+hdd", [SSD, HDD, HDD])] {
            let classes = text.parse().unwrap();
            let chosen = choose(&nodes, &PlacementRequest { classes, host: "h6", ..request(seed, &none) });
            let found: Vec<_> = chosen.unwrap().iter().filter_map(|id| nodes[id].only_class()).collect();
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn a_class_that_is_full_or_on_too_few_hosts_costs_no_protection() {
    let mut nodes = Node::with_classes(&[&[SSD], &[SSD], &[HDD], &[HDD]]);
    nodes.get_mut(&2).unwrap().host = "h1".into();
    let none = BTreeSet::new();
    for seed in 0..50 {
        let request = PlacementRequest { classes: "ssd".parse().unwrap(), ..request(seed, &none) };
        let chosen = choose(&nodes, &request).unwrap();
        assert!(chosen[0] <= 2 && chosen.contains(&3) && chosen.contains(&4), "{chosen:?}");

        let mut full = Node::with_classes(&[&[SSD, HDD], &[SSD, HDD], &[SSD, HDD]]);
        full.values_mut().for_each(|node| node.classes[0].best_room = 0);
        assert_eq!(choose(&full, &request).unwrap().len(), 3);
    }
}

#[test]
fn a_copy_waits_for_a_busy_datanode_of_its_class_but_not_for_an_excluded_one() {
    let nodes = Node::with_classes(&[&[SSD], &[SSD], &[HDD]]);
    let target = |excluded: u32, busy: u32| {
        choose_free_target_on(SSD, &nodes, &[1], 1, 0, |id| id != excluded, |id| id != busy)
    };
    assert_eq!(target(0, 0), Some(Target::Free(2)));
    assert_eq!(target(0, 2), Some(Target::Busy));
    assert_eq!(target(2, 0), Some(Target::Free(3)));
}
