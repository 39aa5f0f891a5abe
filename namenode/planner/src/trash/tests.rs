use std::collections::BTreeSet;

use cairn_proto::fs::Classes;
use cairn_proto::ladder::FULL_BELOW;
use cairn_proto::store::Chunk;

use super::shortage::{Shortage, is_short};
use super::survey::Survey;
use super::tally::Counted;
use super::*;
use crate::Node;
use crate::chunk_health::ChunkView;
use crate::placement::PlacementRequest;
use crate::space::{GarbageKind, Reclaimable};

const GIB: u64 = 1 << 30;
const NONE: StorageClass = StorageClass::NONE;
const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;

/// Returns a full chunk of 1 GiB on these datanodes, of which the trash has `removed_bytes`.
fn chunk(replicas: &[u32], removed_bytes: u64) -> Counted {
    let record = Chunk { length: GIB, live_bytes: GIB, replicas: replicas.to_vec(), ..Chunk::default() };
    let mut counted = Counted::new(&record);
    counted.removed_bytes = removed_bytes;
    counted
}

fn survey_of(chunks: impl IntoIterator<Item = Counted>) -> Survey {
    let mut survey = Survey::default();
    (1..).zip(chunks).for_each(|(id, chunk)| survey.add(id, &chunk));
    survey
}

fn fill(nodes: &mut Nodes, id: u32, class: StorageClass) {
    let node = nodes.get_mut(&id).unwrap();
    match node.classes.iter_mut().find(|space| space.class == class) {
        Some(space) => (space.available, space.best_room) = (0, 0),
        None => node.available = FULL_BELOW / 2,
    }
}

fn after_write(nodes: &Nodes, replicas: usize, classes: Classes) -> Shortage {
    let avoid = &BTreeSet::new();
    let request = PlacementRequest {
        replicas,
        classes,
        min_replicas: 1,
        is_owed: false,
        room: 0,
        host: "",
        avoid,
        seed: 0,
    };

    let mut shortage = Shortage::default();
    shortage.note_write(nodes, &request, 0);
    shortage
}

/// Returns the places in which the trash gives way at once.
fn giving_way(mut shortage: Shortage, nodes: &Nodes, survey: &Survey) -> Vec<Place> {
    shortage.next_wave(nodes, nodes, survey, 0).map_or(Vec::new(), |wave| wave.wanted.into_keys().collect())
}

#[test]
fn a_chunk_belongs_to_its_strongest_user() {
    let mut shared = chunk(&[1], GIB);
    shared.shared_bytes = GIB;
    let survey = survey_of([chunk(&[1], GIB), chunk(&[1], GIB - 1), shared]);

    let claims = [1, 2, 3].map(|id| survey.claim_on(id, GIB, 0));
    assert_eq!(claims, [Claim::Trash, Claim::Files, Claim::Snapshots].map(Some));
    assert_eq!(survey.claim_on(1, 2 * GIB, 0), Some(Claim::Files), "a file was cloned since");
}

#[test]
fn only_what_a_purge_would_free_counts_as_free() {
    let mut cloned = chunk(&[2], GIB);
    cloned.live_bytes = 2 * GIB;
    let mut in_snapshot = chunk(&[3], GIB);
    in_snapshot.shared_bytes = GIB;
    let survey = survey_of([chunk(&[1], GIB / 2), cloned, in_snapshot, chunk(&[4], 1)]);

    let gains = |departed_bytes| {
        let mut nodes = Node::live(4);
        nodes.values_mut().for_each(|node| node.available = 0);
        survey.add_to(&mut nodes, |_| departed_bytes);
        Vec::from_iter(nodes.values().map(|node| node.available))
    };
    assert_eq!(gains(0), [GIB / 2, 0, 0, 0]);
    assert_eq!(gains(GIB / 4), [GIB / 4, 0, 0, 0], "a restore may have taken bytes from any datanode");
}

#[test]
fn what_compression_saves_on_a_datanode_does_not_count_as_free() {
    let saved_bytes = |node: u32| [0, GIB / 4, 2 * GIB][node as usize - 1];
    let available = |nodes: &Nodes| Vec::from_iter(nodes.values().map(|node| node.available));
    let mut nodes = Node::live(3);
    nodes.values_mut().for_each(|node| node.available = 5);

    let mut garbage = Reclaimable::default();
    garbage.count(GarbageKind::Dead, &[1, 2, 3], GIB);
    garbage.end(GarbageKind::Dead);
    garbage.forecast(&nodes, 0, |_| 0);
    let expected = [5 + GIB, 5 + GIB / 4 * 3, 5];
    assert_eq!(available(&garbage.without_compressed(&nodes, saved_bytes)), expected);

    survey_of([chunk(&[1, 2, 3], GIB)]).add_to(&mut nodes, saved_bytes);
    assert_eq!(available(&nodes), expected);
}

#[test]
fn a_cluster_is_short_if_a_write_needs_a_full_datanode() {
    let mut nodes = Node::live(3);
    assert!(!is_short(&nodes, NONE, 4), "too few datanodes are no lack of space");

    fill(&mut nodes, 1, NONE);
    assert_eq!([2, 3, 4].map(|replicas| is_short(&nodes, NONE, replicas)), [false, true, true]);
}

#[test]
fn the_trash_gives_way_only_on_a_datanode_that_a_write_cannot_do_without() {
    let survey = survey_of([chunk(&[1, 2, 3], GIB)]);
    let mut nodes = Node::live(3);
    fill(&mut nodes, 1, NONE);

    assert_eq!(giving_way(after_write(&nodes, 2, Classes::default()), &nodes, &survey), []);
    let places = giving_way(after_write(&nodes, 3, Classes::default()), &nodes, &survey);
    assert_eq!(places, [Place { node: 1, class: NONE }]);

    let elsewhere = survey_of([chunk(&[2, 3], GIB)]);
    assert_eq!(giving_way(after_write(&nodes, 3, Classes::default()), &nodes, &elsewhere), []);
}

#[test]
fn the_trash_gives_way_on_a_full_class_of_a_datanode_that_has_other_room() {
    let mut nodes = Node::with_classes(&[&[HDD, SSD]]);
    fill(&mut nodes, 1, SSD);
    let on = |class| {
        let mut counted = chunk(&[1], GIB);
        counted.replicas[0].class = class;
        survey_of([counted])
    };
    let write_to = |class| after_write(&nodes, 1, Classes::new(class, class));

    assert_eq!(giving_way(write_to(SSD), &nodes, &on(SSD)), [Place { node: 1, class: SSD }]);
    assert_eq!(giving_way(write_to(SSD), &nodes, &on(HDD)), []);
    assert_eq!(giving_way(write_to(HDD), &nodes, &on(SSD)), []);
}

#[test]
fn a_repair_makes_room_only_where_its_chunk_is_not() {
    let survey = survey_of([chunk(&[1, 2], GIB)]);
    let mut nodes = Node::live(2);
    fill(&mut nodes, 1, NONE);
    fill(&mut nodes, 2, NONE);

    let mut shortage = Shortage::default();
    shortage.note_copy(&nodes, &ChunkView { replicas: vec![1], ..ChunkView::default() }, NONE, 0);
    assert_eq!(giving_way(shortage, &nodes, &survey), [Place { node: 2, class: NONE }]);
}

#[test]
fn garbage_goes_before_the_trash_unless_that_takes_too_long() {
    let survey = survey_of([chunk(&[1], GIB)]);
    let mut nodes = Node::live(1);
    fill(&mut nodes, 1, NONE);
    let without_garbage = Node::live(1);

    let mut shortage = after_write(&nodes, 1, Classes::default());
    assert!(shortage.next_wave(&nodes, &without_garbage, &survey, 1_000).is_none());
    assert!(shortage.next_wave(&nodes, &without_garbage, &survey, 20_000).is_some());
}
