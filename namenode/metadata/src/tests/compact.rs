use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AddReplica, BeginCompaction, ChunkPiece, ClearRange, CloneRange, ExpireSession, ExtentsSwapped,
    OpenInode, PurgeChunk, SealChunk, SetAttr, SetReplication, SwapExtents, Unlink, clone_range,
};

use super::*;

mod defragmentation;
mod kept;

fn piece(chunk: u64, offset: u64, length: u64, new_offset: u64) -> ChunkPiece {
    ChunkPiece { chunk, offset, length, new_offset }
}

impl TestCluster {
    /// Creates a file of 1000 bytes that fill a sealed chunk.
    fn sealed_file(&mut self, path: &str) -> (u64, u64) {
        let inode = self.create(path).unwrap().inode;
        let chunk = self.allocate();
        self.commit(inode, vec![extent(0, chunk, 0, 1000)]).unwrap();
        self.run(Op::Seal(SealChunk { chunk, length: 1000 })).unwrap();
        (inode, chunk)
    }

    fn begin_compaction(&mut self, length: u64) -> u64 {
        let request = BeginCompaction { length, replication: 3, ..Default::default() };
        match self.leader(Op::BeginCompaction(request)).unwrap() {
            outcome::Result::Allocated(made) => made.chunk.unwrap().chunk,
            other => panic!("{other:?}"),
        }
    }

    /// Allocates a chunk that all three datanodes have gathered.
    fn gathered(&mut self, length: u64) -> u64 {
        let chunk = self.begin_compaction(length);
        for node in 1..=3 {
            self.leader(Op::AddReplica(AddReplica {
                chunk,
                node,
                blake3: vec![7; 32].into(),
                ..Default::default()
            }))
            .unwrap();
        }
        chunk
    }

    fn swap(&mut self, into: u64, pieces: Vec<ChunkPiece>) -> Result<ExtentsSwapped, Error> {
        match self.leader(Op::SwapExtents(SwapExtents { into, pieces, enough_replicas: None }))? {
            outcome::Result::Swapped(done) => Ok(done),
            other => panic!("{other:?}"),
        }
    }

    fn live(&self, chunk: u64) -> u64 {
        self.chunk(chunk).unwrap().live_bytes
    }
}

#[test]
fn extents_change_over_and_nothing_else_about_a_file_does() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    let before = cluster.stat("f").unwrap();
    let new = cluster.gathered(1000);
    cluster.assert_sound();
    let done = cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap();
    assert_eq!(done, ExtentsSwapped { pieces: 1, extents: 1, bytes: 1000 });
    assert_eq!(cluster.extents(file), vec![extent(0, new, 0, 1000)]);
    assert_eq!(cluster.stat("f").unwrap(), before);
    assert_eq!((cluster.live(old), cluster.live(new)), (0, 1000));
    assert!(cluster.chunk(old).unwrap().dead_since_ns > 0 && cluster.chunk(new).unwrap().dead_since_ns == 0);
    cluster.assert_sound();
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap().extents, 0, "again changes nothing");
    cluster.leader(Op::PurgeChunk(PurgeChunk { chunk: old })).unwrap();
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap().pieces, 1, "nor after the purge");
    cluster.assert_sound();
}

#[test]
fn swap_extents_keeps_concurrent_changes_of_a_file() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    let (gone, other) = cluster.sealed_file("g");
    let new = cluster.gathered(2000);
    let tail = cluster.allocate();
    // Overwrites the middle, truncates the end and punches a hole.
    cluster.commit(file, vec![extent(200, tail, 0, 100)]).unwrap();
    let at = Some(NodeRef { inode: file, path: Default::default() });
    cluster.run(Op::SetAttr(SetAttr { at, size: Some(900), ..SetAttr::default() })).unwrap();
    cluster
        .run(Op::ClearRange(ClearRange { inode: file, offset: 500, length: 50, ..Default::default() }))
        .unwrap();
    cluster
        .run(Op::Unlink(Unlink { at: super::at("g"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    let done = cluster.swap(new, vec![piece(old, 0, 1000, 0), piece(other, 0, 1000, 1000)]).unwrap();
    assert_eq!((done.pieces, done.bytes), (2, 750));
    let expected = vec![
        extent(0, new, 0, 200),
        extent(200, tail, 0, 100),
        extent(300, new, 300, 200),
        extent(550, new, 550, 350),
    ];
    assert_eq!(cluster.extents(file), expected);
    assert!(
        cluster
            .query(query::Op::Layout(cairn_proto::fs::GetLayout {
                at: Some(NodeRef { inode: gone, path: Default::default() }),
                ..Default::default()
            }))
            .is_err()
    );
    assert_eq!((cluster.live(old), cluster.live(other), cluster.live(new)), (0, 0, 750));
    cluster.assert_sound();
}

#[test]
fn an_extent_across_the_edge_of_a_piece_is_cut_there() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    let new = cluster.gathered(300);
    cluster.swap(new, vec![piece(old, 0, 300, 0)]).unwrap();
    assert_eq!(cluster.extents(file), vec![extent(0, new, 0, 300), extent(300, old, 300, 700)]);
    let second = cluster.gathered(600);
    // The extent begins before this piece: it is left alone, and its chunk stays.
    cluster.swap(second, vec![piece(old, 400, 600, 0)]).unwrap();
    assert_eq!((cluster.live(old), cluster.live(second)), (700, 0));
    cluster.assert_sound();
}

#[test]
fn clones_move_in_every_file_and_raise_the_replication() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    let copy = cluster.create("g").unwrap().inode;
    let request = CloneRange {
        source: file,
        source_offset: 100,
        length: 500,
        target: Some(clone_range::Target::Inode(copy)),
        offset: 50,
        ..CloneRange::default()
    };
    cluster.run(Op::CloneRange(request)).unwrap();
    cluster
        .run(Op::SetReplication(SetReplication {
            at: at("g"),
            replication: 4,
            coding: None,
            ..Default::default()
        }))
        .unwrap();
    assert_eq!(cluster.live(old), 1500);
    let new = cluster.gathered(1000);
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap().extents, 2);
    assert_eq!(cluster.extents(file), vec![extent(0, new, 0, 1000)]);
    assert_eq!(cluster.extents(copy), vec![extent(50, new, 100, 500)]);
    assert_eq!((cluster.live(old), cluster.live(new)), (0, 1500));
    assert_eq!(cluster.chunk(new).unwrap().replication, 4);
    cluster.assert_sound();
}

#[test]
fn an_unlinked_file_that_is_open_moves_too() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    cluster.run(Op::Open(OpenInode { inode: file })).unwrap();
    cluster
        .run(Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    let new = cluster.gathered(1000);
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap().bytes, 1000);
    cluster.assert_sound();
    let session = cluster.session;
    cluster.leader(Op::ExpireSession(ExpireSession { session, ..Default::default() })).unwrap();
    assert_eq!(cluster.live(new), 0);
    cluster.assert_sound();
}

#[test]
fn a_commit_after_the_gathering_stays_where_it_is() {
    let mut cluster = TestCluster::new();
    let inode = cluster.create("f").unwrap().inode;
    let old = cluster.allocate();
    cluster.commit(inode, vec![extent(0, old, 0, 100)]).unwrap();
    cluster.run(Op::Seal(SealChunk { chunk: old, length: 1000 })).unwrap();
    let new = cluster.gathered(100);
    // The session commits the rest of its bytes late, and the extent grows beyond the part that was gathered.
    cluster.commit(inode, vec![extent(100, old, 100, 900)]).unwrap();
    cluster.swap(new, vec![piece(old, 0, 100, 0)]).unwrap();
    assert_eq!(cluster.extents(inode), vec![extent(0, new, 0, 100), extent(100, old, 100, 900)]);
    cluster.assert_sound();
    let refused = cluster.leader(Op::PurgeChunk(PurgeChunk { chunk: old })).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Invalid);
}

#[test]
fn bytes_never_move_to_fewer_replicas_or_past_an_end() {
    let mut cluster = TestCluster::new();
    let (file, old) = cluster.sealed_file("f");
    let new = cluster.begin_compaction(1000);
    let code = |result: Result<ExtentsSwapped, Error>| result.unwrap_err().code;
    assert_eq!(code(cluster.swap(new, vec![piece(old, 0, 1000, 0)])), ErrorCode::Invalid, "no replica yet");
    for node in 1..=2 {
        cluster.leader(Op::AddReplica(AddReplica { chunk: new, node, ..AddReplica::default() })).unwrap();
    }
    assert_eq!(code(cluster.swap(new, vec![piece(old, 0, 1000, 0)])), ErrorCode::Invalid, "two of three");
    cluster.leader(Op::AddReplica(AddReplica { chunk: new, node: 3, ..AddReplica::default() })).unwrap();
    for wrong in [piece(old, 0, 1000, 1), piece(old, 1, 1000, 0), piece(old, 0, 0, 0), piece(new, 0, 10, 20)]
    {
        assert_eq!(code(cluster.swap(new, vec![wrong])), ErrorCode::Invalid, "{wrong:?}");
    }
    assert_eq!(code(cluster.swap(99, vec![])), ErrorCode::ChunkNotFound);
    let open = cluster.allocate();
    assert_eq!(code(cluster.swap(open, vec![])), ErrorCode::Invalid);
    assert_eq!(cluster.extents(file), vec![extent(0, old, 0, 1000)]);
    let wrong = [(0, 3), (1 << 40, 3), (10, 0), (10, 99)];
    for (length, replication) in wrong {
        let request = BeginCompaction { length, replication, ..Default::default() };
        assert_eq!(cluster.leader(Op::BeginCompaction(request)).unwrap_err().code, ErrorCode::Invalid);
    }
    assert!(
        cluster
            .run(Op::BeginCompaction(BeginCompaction { length: 10, replication: 3, ..Default::default() }))
            .is_err(),
        "a client"
    );
    assert!(
        cluster
            .run(Op::SwapExtents(SwapExtents { into: new, pieces: vec![], enough_replicas: None }))
            .is_err(),
        "a client"
    );
    cluster.assert_sound();
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn one_command_moves_a_bounded_number_of_extents_and_says_how_far_it_came() {
    let mut cluster = TestCluster::new();
    let inode = cluster.create("f").unwrap().inode;
    let old = cluster.allocate();
    // Every second byte, so that no extents are merged.
    for first in (0..3000).step_by(500) {
        let extents = (first..first + 500).map(|n| extent(n * 2, old, n * 2, 1)).collect();
        cluster.commit(inode, extents).unwrap();
    }
    cluster.run(Op::Seal(SealChunk { chunk: old, length: 6000 })).unwrap();
    let pieces = cluster.view(|view| crate::live_pieces::pieces(view, &[old], 1 << 20)).unwrap();
    assert_eq!(pieces.len(), 3000);
    let new = cluster.gathered(3000);
    assert_eq!(cluster.swap(new, pieces.clone()).unwrap_err().code, ErrorCode::Invalid, "too many at once");
    let mut from = 0;
    while from < pieces.len() {
        let some = pieces[from..].iter().take(1024).copied().collect();
        let done = cluster.swap(new, some).unwrap();
        assert!(done.extents <= 1024 && done.pieces > 0);
        from += done.pieces as usize;
        cluster.assert_sound();
    }
    assert_eq!((cluster.live(old), cluster.live(new)), (0, 3000));
    // Many files over the same bytes: one piece takes several commands.
    let sources = cluster.sealed_file("shared");
    for number in 0..1500 {
        let copy = cluster.create(&format!("c{number}")).unwrap().inode;
        let target = Some(clone_range::Target::Inode(copy));
        let request = CloneRange { source: sources.0, length: 1000, target, ..CloneRange::default() };
        cluster.run(Op::CloneRange(request)).unwrap();
    }
    let new = cluster.gathered(1000);
    let whole = piece(sources.1, 0, 1000, 0);
    assert_eq!(
        cluster.swap(new, vec![whole]).unwrap(),
        ExtentsSwapped { pieces: 0, extents: 1024, bytes: 1_024_000 }
    );
    assert_eq!(
        cluster.swap(new, vec![whole]).unwrap(),
        ExtentsSwapped { pieces: 1, extents: 477, bytes: 477_000 }
    );
    assert_eq!(cluster.live(sources.1), 0);
    cluster.assert_sound();
}

#[test]
fn a_gathered_chunk_nobody_swaps_into_is_garbage() {
    let mut cluster = TestCluster::new();
    let new = cluster.begin_compaction(10);
    let add = AddReplica { chunk: new, node: 1, blake3: vec![1; 32].into(), ..Default::default() };
    cluster.leader(Op::AddReplica(add.clone())).unwrap();
    let other = AddReplica { node: 2, blake3: vec![2; 32].into(), ..add.clone() };
    assert_eq!(cluster.leader(Op::AddReplica(other)).unwrap_err().code, ErrorCode::Corrupt);
    let record = cluster.chunk(new).unwrap();
    assert_eq!((record.replicas, record.blake3), (vec![1], add.blake3));
    assert!(record.dead_since_ns > 0);
    cluster.leader(Op::PurgeChunk(PurgeChunk { chunk: new })).unwrap();
    cluster.assert_sound();
}

#[test]
fn swap_extents_moves_extents_that_a_snapshot_shares_with_its_file() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let (_, old) = cluster.sealed_file("d/f");
    let (_, cut) = cluster.sealed_file("d/g");
    cluster.snapshot("d", "s").unwrap();
    let new = cluster.gathered(1000);
    cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap();
    let then = cluster.stat("d/.snapshot/s/f").unwrap().inode;
    assert_eq!(cluster.extents(then), vec![extent(0, new, 0, 1000)]);
    assert!(crate::records::is_dead(&cluster.chunk(old).unwrap()), "nothing was kept");
    cluster.assert_sound();
    // Extents that are trimmed are new ones: the snapshot keeps the old one.
    let part = cluster.gathered(1000);
    cluster.swap(part, vec![piece(cut, 0, 400, 0), piece(cut, 400, 100, 400)]).unwrap();
    let then = cluster.stat("d/.snapshot/s/g").unwrap().inode;
    assert_eq!(cluster.extents(then), vec![extent(0, cut, 0, 1000)]);
    assert_eq!(cluster.chunk(cut).unwrap().kept_bytes, 1000);
    cluster.assert_sound();
    // Bytes that only the snapshot has are not moved.
    cluster
        .run(Op::Unlink(Unlink { at: super::at("d/f"), skip_trash: false, remover: 0, is_journal: false }))
        .unwrap();
    let newer = cluster.gathered(1000);
    let refused = cluster.swap(newer, vec![piece(new, 0, 1000, 0)]).unwrap_err();
    assert!(refused.code == ErrorCode::Invalid && refused.detail.contains("snapshots"), "{refused}");
    cluster.assert_sound();
}

#[test]
fn swap_extents_merges_no_extents_that_a_snapshot_shares() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let (first, others, later) = (cluster.allocate(), cluster.allocate(), cluster.allocate());
    let file = cluster.create("d/f").unwrap().inode;
    let apart = (0..4).map(|n| extent(30 + 20 * n, others, 10 + 10 * n, 10));
    let before = [extent(0, first, 0, 10), extent(10, others, 0, 10)].into_iter().chain(apart);
    let before: Vec<Extent> = before.collect();
    cluster.commit(file, before.clone()).unwrap();
    cluster.snapshot("d", "s").unwrap();
    cluster.commit(file, vec![extent(10, later, 0, 10)]).unwrap();
    for chunk in [first, later] {
        cluster.run(Op::Seal(SealChunk { chunk, length: 10 })).unwrap();
    }
    let new = cluster.gathered(20);
    cluster.swap(new, vec![piece(first, 0, 10, 0), piece(later, 0, 10, 10)]).unwrap();
    let mut then = before.clone();
    then[0] = extent(0, new, 0, 10);
    let mut now = then.clone();
    now[1] = extent(10, new, 10, 10);
    assert_eq!(cluster.extents(file), now);
    let inside = cluster.stat("d/.snapshot/s/f").unwrap().inode;
    assert_eq!(cluster.extents(inside), then);
    cluster.assert_sound();
}
