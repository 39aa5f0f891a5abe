use super::*;
use crate::chunk_health::Obstacle;
use crate::random::Random;

const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;
const CHUNK: u64 = 64 << 20;
const ANY: Filter<'static> = &|_| true;

/// Returns a chunk with the policy `3x@ssd`, whose replicas are on this class of datanodes 1 to 3.
fn chunk(claim: Claim, class: StorageClass) -> ChunkView {
    ChunkView {
        length: CHUNK,
        wanted: 3,
        live: true,
        claim,
        replicas: vec![1, 2, 3],
        classes: "ssd".parse().unwrap(),
        replica_classes: (1..=3).map(|node| (node, class)).collect(),
        ..ChunkView::default()
    }
}

/// Sets the size and the free space of a class on all datanodes, in chunks.
fn fill(nodes: &mut Nodes, class: StorageClass, capacity: u64, free: u64) {
    for space in nodes.values_mut().flat_map(|node| &mut node.classes).filter(|space| space.class == class) {
        let available = free * CHUNK;
        *space = ClassSpace { class, capacity: capacity * CHUNK, available, kept: 0, best_room: available };
    }
}

fn short_of(classes: &[StorageClass]) -> Pressure {
    let mut pressure = Pressure::default();
    pressure.set_short(classes.iter().copied(), CHUNK);
    pressure
}

fn full_ssds() -> Nodes {
    let mut nodes = Node::with_classes(&[&[SSD, HDD], &[SSD, HDD], &[SSD, HDD]]);
    fill(&mut nodes, SSD, 100, 0);
    nodes
}

#[test]
fn only_data_of_snapshots_leaves_and_only_while_files_lack_room() {
    let (nodes, kept) = (full_ssds(), chunk(Claim::Snapshots, SSD));
    let moved = short_of(&[SSD]).plan(&kept, &nodes, ANY, ANY).unwrap();
    assert_eq!(moved.to, Place { node: moved.from, class: HDD });

    assert_eq!(short_of(&[]).plan(&kept, &nodes, ANY, ANY), None);
    assert_eq!(short_of(&[SSD, HDD]).plan(&kept, &nodes, ANY, ANY), None);
    for claim in [Claim::Files, Claim::Trash] {
        assert_eq!(short_of(&[SSD]).plan(&chunk(claim, SSD), &nodes, ANY, ANY), None);
    }
}

#[test]
fn a_target_stays_a_quarter_free_even_before_its_heartbeat() {
    let (mut nodes, kept, mut pressure) = (full_ssds(), chunk(Claim::Snapshots, SSD), short_of(&[SSD]));
    fill(&mut nodes, HDD, 100, 25);
    assert_eq!(pressure.plan(&kept, &nodes, ANY, ANY), None);

    fill(&mut nodes, HDD, 100, 26);
    for _ in 1..=3 {
        pressure.note_arrival(pressure.plan(&kept, &nodes, ANY, ANY).unwrap().to, CHUNK);
    }
    pressure.prune(REPORT_MS);
    assert_eq!(pressure.plan(&kept, &nodes, ANY, ANY), None);
    pressure.prune(2 * REPORT_MS);
    assert!(pressure.plan(&kept, &nodes, ANY, ANY).is_some());
}

#[test]
fn a_copy_waits_for_repair_and_never_joins_the_host_of_another_replica() {
    let mut nodes = Node::with_classes(&[&[SSD], &[SSD], &[SSD], &[HDD]]);
    fill(&mut nodes, SSD, 100, 0);
    let (kept, pressure) = (chunk(Claim::Snapshots, SSD), short_of(&[SSD]));
    assert_eq!(pressure.plan(&ChunkView { bad: vec![1], ..kept.clone() }, &nodes, ANY, ANY), None);

    nodes.get_mut(&4).unwrap().host = "h2".into();
    let expected = Displacement { from: 2, to: Place { node: 4, class: HDD } };
    assert_eq!(pressure.plan(&kept, &nodes, ANY, ANY), Some(expected));
    assert_eq!(pressure.plan(&kept, &nodes, &|from| from != 2, ANY), None);
}

#[test]
fn data_of_snapshots_returns_only_to_ample_room_and_that_of_files_to_any() {
    let (mut nodes, pressure) = (full_ssds(), short_of(&[]));
    let moves = |claim, nodes: &Nodes| {
        matches!(pressure.next_step(&chunk(claim, HDD), nodes), Some(Step::Relocate(_, SSD)))
    };
    fill(&mut nodes, SSD, 100, 25);
    assert!(moves(Claim::Files, &nodes) && !moves(Claim::Snapshots, &nodes));
    fill(&mut nodes, SSD, 100, 26);
    assert!(moves(Claim::Snapshots, &nodes));
}

#[test]
fn aged_data_that_is_in_the_way_moves_to_its_class_even_if_that_is_nearly_full() {
    let mut nodes = full_ssds();
    fill(&mut nodes, HDD, 100, 10);
    let aged = ChunkView { classes: "hdd".parse().unwrap(), ..chunk(Claim::Snapshots, SSD) };
    assert_eq!(short_of(&[SSD]).next_step(&aged, &nodes), Some(Step::Relocate(1, HDD)));
}

/// Moves a replica to the other class of its datanode.
fn relocate(chunk: &mut ChunkView, nodes: &mut Nodes, to: Place) {
    chunk.replica_classes[to.node as usize - 1].1 = to.class;
    for space in &mut nodes.get_mut(&to.node).unwrap().classes {
        space.available =
            if space.class == to.class { space.available - CHUNK } else { space.available + CHUNK };
        space.best_room = space.available;
    }
}

/// Makes one pass over the chunks, as the leader does. Returns whether anything has changed.
fn pass(chunks: &mut [ChunkView], nodes: &mut Nodes, pressure: &mut Pressure) -> bool {
    let (mut short, mut has_moved) = (BTreeSet::new(), false);
    for chunk in chunks {
        let to = match pressure.next_step(chunk, nodes) {
            Some(Step::Relocate(node, class)) => Some(Place { node, class }),
            Some(Step::Blocked(class, Obstacle::Space)) if chunk.claim == Claim::Files => {
                short.insert(class);
                None
            }
            _ => pressure.plan(chunk, nodes, ANY, ANY).map(|Displacement { to, .. }| {
                let space = nodes[&to.node].space_of(to.class).unwrap();
                assert!(chunk.claim == Claim::Snapshots && 4 * (space.available - CHUNK) >= space.capacity);
                to
            }),
        };
        if let Some(to) = to {
            relocate(chunk, nodes, to);
            has_moved = true;
        }
    }

    let has_changed = has_moved || short != pressure.short;
    pressure.set_short(short, CHUNK);
    has_changed
}

#[test]
fn any_mixture_of_files_and_snapshots_comes_to_rest() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut draw = |count: usize| random.weighted(std::iter::repeat_n(1, count)).unwrap();
        let mut any_chunk = |_| ChunkView {
            classes: ["ssd", "ssd", "hdd", "ssd+hdd"][draw(4)].parse().unwrap(),
            ..chunk([Claim::Files, Claim::Snapshots][draw(2)], [SSD, HDD][draw(2)])
        };
        let mut chunks = Vec::from_iter((0..30).map(&mut any_chunk));

        let mut nodes = full_ssds();
        for (class, most_free) in [(SSD, 4), (HDD, 30)] {
            let used = chunks.iter().filter(|chunk| chunk.class_on(1) == Some(class)).count() as u64;
            let free = draw(most_free) as u64;
            fill(&mut nodes, class, used + free, free);
        }

        let mut pressure = short_of(&[]);
        assert!((0..300).any(|_| !pass(&mut chunks, &mut nodes, &mut pressure)), "seed {seed}");
    }
}
