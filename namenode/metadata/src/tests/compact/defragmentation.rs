//! The search for fragmented files, together with the swaps that follow from it.

use cairn_proto::fs::SetChunkDigest;

use super::*;
use crate::fragments::{Defragmentation, Position, search};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// Times since which all files are quiet, and none is.
const QUIET: i64 = i64::MAX;
const CHANGING: i64 = 0;

fn upgraded() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2);
    cluster
}

impl TestCluster {
    /// Writes ranges (offset, length) of a file into a new chunk, one after the other, and seals it.
    fn write_ranges(&mut self, inode: u64, ranges: impl IntoIterator<Item = (u64, u64)>) -> u64 {
        let (chunk, mut length) = (self.allocate(), 0);
        for (offset, bytes) in ranges {
            self.commit(inode, vec![extent(offset, chunk, length, bytes)]).unwrap();
            length += bytes;
        }
        self.run(Op::Seal(SealChunk { chunk, length })).unwrap();
        let blake3 = vec![7; 32].into();
        self.leader(Op::SetChunkDigest(SetChunkDigest { chunk, node: 1, blake3 })).unwrap();
        chunk
    }

    /// Creates a file of 32 times `every` bytes, and overwrites 4 KiB in the middle of each of these parts.
    fn aged(&mut self, path: &str, every: u64) -> u64 {
        let inode = self.create(path).unwrap().inode;
        self.write_ranges(inode, [(0, 32 * every)]);
        self.write_ranges(inode, (0..32).map(|part| (part * every + every / 2, 4 * KIB)));
        inode
    }

    /// Returns what one pass of the search finds.
    fn defragmentations(&self, quiet_since_ns: i64) -> Vec<Defragmentation> {
        let (mut found, mut next) = (Vec::new(), Some(Position::default()));
        while let Some(from) = next {
            let step = self.view(|view| search(view, from, quiet_since_ns)).unwrap();
            found.extend(step.found);
            next = step.next;
        }
        found
    }

    /// Carries out a defragmentation, and returns the new chunk.
    fn carry_out(&mut self, defragmentation: &Defragmentation) -> u64 {
        let into = self.gathered(defragmentation.pieces.iter().map(|piece| piece.length).sum());
        for pieces in defragmentation.pieces.chunks(512) {
            assert_eq!(self.swap(into, pieces.to_vec()).unwrap().pieces as usize, pieces.len());
        }
        into
    }

    /// Carries out all defragmentations of a pass, after which none is left. Returns the new chunks.
    fn heal(&mut self) -> Vec<u64> {
        let chunks = self.defragmentations(QUIET).iter().map(|found| self.carry_out(found)).collect();
        assert_eq!(self.defragmentations(QUIET), []);
        self.assert_sound();
        chunks
    }

    fn clone_all(&mut self, source: u64, path: &str) -> u64 {
        let copy = self.create(path).unwrap().inode;
        let target = Some(clone_range::Target::Inode(copy));
        self.run(Op::CloneRange(CloneRange { source, length: 1 << 40, target, ..CloneRange::default() }))
            .unwrap();
        copy
    }
}

#[test]
fn a_file_from_before_the_upgrade_becomes_one_extent_between_its_holes_and_is_otherwise_the_same() {
    let mut cluster = TestCluster::new();
    let file = cluster.aged("f", 64 * KIB);
    let hole = ClearRange { inode: file, offset: MIB, length: 100, ..ClearRange::default() };
    cluster.run(Op::ClearRange(hole)).unwrap();
    cluster.upgrade(LEVEL_0_2);
    let before = (cluster.stat("f").unwrap(), cluster.usage("").unwrap());
    let [new] = cluster.heal()[..] else { panic!("one chunk is enough") };
    assert_eq!(cluster.extents(file), [extent(0, new, 0, MIB), extent(MIB + 100, new, MIB, MIB - 100)]);
    assert_eq!((cluster.stat("f").unwrap(), cluster.usage("").unwrap()), before);
}

#[test]
fn appends_that_continue_in_their_chunk_are_one_extent_and_others_are_defragmented() {
    let mut cluster = upgraded();
    let log = cluster.create("log").unwrap().inode;
    let first = cluster.write_ranges(log, (0..100).map(|line| (line * 100, 100)));
    assert_eq!(cluster.extents(log), [extent(0, first, 0, 10_000)]);
    for lane in 0..2 {
        cluster.write_ranges(log, (50..100).map(|pair| ((2 * pair + lane) * 100, 100)));
    }
    assert_eq!(cluster.extents(log).len(), 101);
    let new = cluster.heal()[0];
    assert_eq!(cluster.extents(log), [extent(0, new, 0, 20_000)]);
}

#[test]
fn changes_between_the_search_and_the_swap_hold() {
    let mut cluster = upgraded();
    let file = cluster.aged("f", 64 * KIB);
    let found = cluster.defragmentations(QUIET).remove(0);
    let later = cluster.write_ranges(file, [(30 * KIB, 4 * KIB)]);
    let hole = ClearRange { inode: file, offset: 70 * KIB, length: KIB, ..ClearRange::default() };
    cluster.run(Op::ClearRange(hole)).unwrap();
    cluster.run(Op::SetAttr(SetAttr { at: at("f"), size: Some(98 * KIB), ..SetAttr::default() })).unwrap();
    let copy = cluster.clone_all(file, "g");
    let new = cluster.carry_out(&found);
    let moved = |from: u64, to: u64| extent(from * KIB, new, from * KIB, (to - from) * KIB);
    let expected = [moved(0, 30), extent(30 * KIB, later, 0, 4 * KIB), moved(34, 70), moved(71, 98)];
    assert_eq!([cluster.extents(file), cluster.extents(copy)], [expected, expected]);
    cluster.assert_sound();
}

#[test]
fn seams_have_to_pay_for_the_bytes_and_more_so_in_a_file_that_keeps_changing() {
    for (every, expected) in [(64 * KIB, (1, 1)), (68 * KIB, (0, 1)), (MIB, (0, 1)), (MIB + 4 * KIB, (0, 0))]
    {
        let mut cluster = upgraded();
        cluster.aged("f", every);
        assert_eq!(
            (cluster.defragmentations(CHANGING).len(), cluster.defragmentations(QUIET).len()),
            expected,
            "{every}"
        );
    }
    let mut cluster = upgraded();
    let sparse = cluster.create("sparse").unwrap().inode;
    cluster.write_ranges(sparse, (0..100).rev().map(|number| (number * 200, 100)));
    let few = cluster.create("few").unwrap().inode;
    cluster.write_ranges(few, (0..16).rev().map(|number| (number * 100, 100)));
    assert_eq!(cluster.defragmentations(QUIET), []);
}

#[test]
fn long_fragments_stay_and_no_defragmentation_exceeds_a_chunk() {
    let mut cluster = upgraded();
    let file = cluster.create("f").unwrap().inode;
    let long = cluster.write_ranges(file, [(0, 2 * MIB)]);
    for lane in 0..2 {
        cluster.write_ranges(file, (4..204).map(|pair| ((2 * pair + lane) * 256 * KIB, 256 * KIB)));
    }
    let [first, second] = cluster.heal()[..] else { panic!("100 MiB need two chunks") };
    let expected = [
        extent(0, long, 0, 2 * MIB),
        extent(2 * MIB, first, 0, 64 * MIB),
        extent(66 * MIB, second, 0, 36 * MIB),
    ];
    assert_eq!(cluster.extents(file), expected);
}

#[test]
fn a_step_reads_a_bounded_number_of_files_and_none_with_few_extents() {
    let mut cluster = upgraded();
    let step = |cluster: &TestCluster| cluster.view(|view| search(view, Position::default(), QUIET)).unwrap();
    cluster.sealed_file("small");
    assert_eq!((step(&cluster).records, step(&cluster).next), (0, None));
    for number in 0..20 {
        let file = cluster.create(&format!("f{number}")).unwrap().inode;
        cluster.write_ranges(file, (0..5).map(|number| (number * 200, 100)));
    }
    cluster.aged("last", 64 * KIB);
    assert!(step(&cluster).records < 100 && step(&cluster).found.is_none());
    assert_eq!(cluster.heal().len(), 1);
}

#[test]
fn bytes_that_clones_share_are_not_copied() {
    let mut cluster = upgraded();
    let file = cluster.aged("f", 64 * KIB);
    // Less than half is left, so that the counts of the chunks do not tell of the clone.
    cluster.run(Op::SetAttr(SetAttr { at: at("f"), size: Some(960 * KIB), ..SetAttr::default() })).unwrap();
    cluster.end_backlogs();
    assert_eq!(cluster.defragmentations(QUIET).len(), 1);
    cluster.clone_all(file, "g");
    assert!(cluster.chunks().iter().all(|(_, chunk)| chunk.live_bytes <= chunk.length));
    assert_eq!(cluster.defragmentations(QUIET), []);
    cluster.run(Op::SetAttr(SetAttr { at: at("g"), size: Some(0), ..SetAttr::default() })).unwrap();
    cluster.end_backlogs();
    assert_eq!(cluster.defragmentations(QUIET).len(), 1);

    let mut cluster = upgraded();
    let image = cluster.create("image").unwrap().inode;
    cluster.write_ranges(image, [(0, 2 * MIB)]);
    let copy = cluster.clone_all(image, "copy");
    cluster.write_ranges(copy, (0..32).map(|part| (part * 64 * KIB, 4 * KIB)));
    assert_eq!(cluster.defragmentations(QUIET), []);
}

#[test]
fn a_snapshot_follows_a_defragmentation_and_keeps_nothing_for_it() {
    let mut cluster = upgraded();
    cluster.mkdir("d").unwrap();
    let (inside, outside) = (cluster.aged("d/f", 64 * KIB), cluster.aged("g", 64 * KIB));
    let kept = cluster.aged("d/kept", 64 * KIB);
    cluster.snapshot("d", "s").unwrap();
    cluster.write_ranges(kept, [(0, 1)]);
    let (before, kept_bytes) = (cluster.extents(kept), |cluster: &TestCluster| {
        cluster.view(|view| crate::records::meta(view).unwrap().unwrap().kept_bytes)
    });
    let kept_before = kept_bytes(&cluster);
    let [first, second] = cluster.heal()[..] else { panic!("the third file would take twice the space") };
    let now = cluster.extents(inside);
    assert!(now.len() == 65 && now.iter().all(|at| (at.chunk, at.chunk_offset) == (first, at.file_offset)));
    assert_eq!(cluster.extents(cluster.stat("d/.snapshot/s/f").unwrap().inode), now);
    assert_eq!(cluster.extents(outside), [extent(0, second, 0, 2 * MIB)]);
    assert_eq!((cluster.extents(kept), kept_bytes(&cluster)), (before, kept_before));
}

#[test]
fn the_new_chunk_has_the_policy_of_the_file_and_open_chunks_wait() {
    let mut cluster = upgraded();
    let file = cluster.create("f").unwrap().inode;
    cluster
        .run(Op::SetReplication(SetReplication {
            at: at("f"),
            replication: 3,
            coding: Some(0x201),
            ..Default::default()
        }))
        .unwrap();
    cluster.write_ranges(file, (0..20).rev().map(|number| (number * 100, 100)));
    let open = cluster.allocate();
    cluster.commit(file, vec![extent(2000, open, 0, 100)]).unwrap();
    let new = cluster.heal()[0];
    assert_eq!(cluster.extents(file), [extent(0, new, 0, 2000), extent(2000, open, 0, 100)]);
    assert_eq!(cluster.chunk(new).map(|chunk| (chunk.replication, chunk.coding)), Some((3, 0x201)));
}

#[test]
fn clones_and_kept_extents_follow_a_defragmentation_unless_they_would_be_cut() {
    let mut cluster = upgraded();
    cluster.upgrade(LEVEL_0_3);
    cluster.mkdir("d").unwrap();
    let file = cluster.aged("f", 64 * KIB);
    let copy = cluster.clone_all(file, "g");
    cluster.clone_all(file, "d/gone");
    let image = cluster.create("d/image").unwrap().inode;
    cluster.write_ranges(image, [(0, 2 * MIB)]);
    cluster.snapshot("d", "s").unwrap();
    cluster.run(Op::SetAttr(SetAttr { at: at("d/gone"), size: Some(0), ..SetAttr::default() })).unwrap();
    cluster.write_ranges(image, (0..32).map(|part| (part * 64 * KIB, 4 * KIB)));
    cluster.end_backlogs();
    let [new] = cluster.heal()[..] else { panic!("the image would take twice the space") };
    assert_eq!([cluster.extents(file), cluster.extents(copy)], [[extent(0, new, 0, 2 * MIB)]; 2]);
    let kept = cluster.extents(cluster.stat("d/.snapshot/s/gone").unwrap().inode);
    assert!(kept.len() == 65 && kept.iter().all(|at| (at.chunk, at.chunk_offset) == (new, at.file_offset)));
}
