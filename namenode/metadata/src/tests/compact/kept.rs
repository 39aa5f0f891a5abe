//! Swaps of extents that only snapshots have.

use cairn_proto::fs::IndexChunks;

use super::*;
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::{kept_refs, live_pieces, records};

#[test]
fn extents_that_were_kept_before_the_upgrade_move_once_they_are_indexed() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2);
    cluster.mkdir("d").unwrap();
    let old = cluster.allocate();
    let [small, large] = ["d/small", "d/large"].map(|path| cluster.create(path).unwrap().inode);
    cluster.commit(small, vec![extent(0, old, 0, 10)]).unwrap();
    let spread = |chunk, gap| Vec::from_iter((1..20).map(|n| extent(n * 20, chunk, n * gap, 10)));
    cluster.commit(large, spread(old, 100)).unwrap();
    cluster.run(Op::Seal(SealChunk { chunk: old, length: 5000 })).unwrap();
    cluster.snapshot("d", "s").unwrap();
    for path in ["d/small", "d/large"] {
        cluster.run(Op::SetAttr(SetAttr { at: at(path), size: Some(0), ..SetAttr::default() })).unwrap();
    }
    cluster.end_backlogs();
    let pieces =
        |cluster: &TestCluster| cluster.view(|view| live_pieces::pieces(view, &[old], 5000)).unwrap();
    cluster.upgrade(LEVEL_0_3);
    assert_eq!(pieces(&cluster), []);
    while cluster.view(|view| kept_refs::is_due(&records::meta(view).unwrap().unwrap())) {
        cluster.assert_sound();
        cluster.leader(Op::IndexChunks(IndexChunks {})).unwrap();
    }
    assert_eq!(cluster.view(|view| kept_refs::chunks(view, 0, 9)).unwrap(), [old]);
    let (new, pieces) = (cluster.gathered(200), pieces(&cluster));
    assert_eq!(cluster.swap(new, pieces.clone()).unwrap().bytes, 200);
    assert_eq!(cluster.swap(new, pieces).unwrap().bytes, 0);
    let extents = |path| cluster.extents(cluster.stat(path).unwrap().inode);
    assert_eq!(extents("d/.snapshot/s/small"), [extent(0, new, 0, 10)]);
    assert_eq!(extents("d/.snapshot/s/large"), spread(new, 10));
    assert!(records::is_dead(&cluster.chunk(old).unwrap()));
    cluster.assert_sound();
}

#[test]
fn a_kept_extent_moves_whole_or_not_at_all_and_takes_its_policy_along() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_3);
    cluster.mkdir("d").unwrap();
    let (_, old) = cluster.sealed_file("d/f");
    cluster
        .run(Op::SetReplication(SetReplication {
            at: at("d/f"),
            replication: 5,
            coding: None,
            ..Default::default()
        }))
        .unwrap();
    cluster.snapshot("d", "s").unwrap();
    cluster.run(Op::SetAttr(SetAttr { at: at("d/f"), size: Some(0), ..SetAttr::default() })).unwrap();
    let new = cluster.gathered(1000);
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 999, 0)]).unwrap().bytes, 0);
    assert_eq!(cluster.swap(new, vec![piece(old, 0, 1000, 0)]).unwrap().bytes, 1000);
    assert_eq!(cluster.chunk(new).unwrap().replication, 5);
    cluster.assert_sound();
}

#[test]
fn fewer_replicas_suffice_only_if_the_leader_says_so_after_the_upgrade() {
    let mut cluster = TestCluster::new();
    let (_, old) = cluster.sealed_file("f");
    let into = cluster.begin_compaction(1000);
    for node in 1..=2 {
        cluster.leader(Op::AddReplica(AddReplica { chunk: into, node, ..AddReplica::default() })).unwrap();
    }
    for (level, enough_replicas, moves) in
        [(LEVEL_0_2, Some(2), false), (LEVEL_0_3, None, false), (LEVEL_0_3, Some(2), true)]
    {
        cluster.upgrade(level);
        let swap = SwapExtents { into, pieces: vec![piece(old, 0, 1000, 0)], enough_replicas };
        assert_eq!(cluster.leader(Op::SwapExtents(swap)).is_ok(), moves);
    }
    assert_eq!(cluster.chunk(into).unwrap().replication, 3, "repair adds the third");
}
