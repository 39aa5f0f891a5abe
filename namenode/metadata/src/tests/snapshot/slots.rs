//! Numbers of snapshots beyond those that fit into an inode number.

use cairn_proto::snapshot::MAX_SNAPSHOTS;
use cairn_proto::store::Meta;
use prost::Message;

use super::*;
use crate::levels::LEVEL_0_2;

impl TestCluster {
    /// Acts as if all numbers below this one had been used.
    pub(crate) fn skip_snapshots(&mut self, next_snapshot: u64) {
        let meta = Meta { next_snapshot, ..self.view(|view| crate::meta(view).unwrap().unwrap()) };
        self.store
            .write(Durability::Applied, &mut |txn| txn.put(Table::Meta, b"", &meta.encode_to_vec()))
            .unwrap();
    }

    fn size_of(&self, inode: u64) -> Result<u64, ErrorCode> {
        let at = Some(NodeRef { inode, ..NodeRef::default() });
        match self
            .query(query::Op::Stat(Stat { at, follow: false, skips_buffered: false }))
            .map_err(|error| error.code)?
        {
            answer::Result::Attr(attr) => Ok(attr.size),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn snapshot_slots_are_reused_after_upgrade() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2 - 1);
    cluster.mkdir("d").unwrap();
    let file = cluster.create("d/f").unwrap().inode;
    let mut seqs = Vec::new();
    for size in 0..4 {
        if size == 1 {
            cluster.skip_snapshots(MAX_SNAPSHOTS - 1);
        } else if size == 2 {
            assert_eq!(code(cluster.snapshot("d", "refused")), ErrorCode::NoSpace);
            cluster.upgrade(LEVEL_0_2);
        }
        seqs.push(cluster.snapshot("d", &size.to_string()).unwrap().seq);
        cluster.truncate("d/f", size + 1).unwrap();
    }
    assert_eq!(seqs, [1, MAX_SNAPSHOTS - 1, MAX_SNAPSHOTS + 2, MAX_SNAPSHOTS + 3], "slots 0 and 1 are taken");
    for (size, &seq) in (0..).zip(&seqs) {
        assert_eq!(cluster.stat(&format!("d/.snapshot/{size}/f")).unwrap().inode, number(seq, file));
        assert_eq!(cluster.size_of(number(seq, file)), Ok(size));
    }
    let Ok(answer::Result::Snapshots(all)) =
        cluster.query(query::Op::ListSnapshots(ListSnapshots::default()))
    else {
        panic!("no list")
    };
    assert!(all.snapshots.iter().rev().map(|snapshot| snapshot.seq).eq(seqs));
    cluster.assert_sound();
}

#[test]
fn the_inodes_of_a_removed_snapshot_stay_stale_for_half_a_round_at_least() {
    for (removed_at, rests) in [(10, false), (MAX_SNAPSHOTS - 10, true)] {
        let mut cluster = TestCluster::new();
        cluster.upgrade(LEVEL_0_2);
        cluster.mkdir("d").unwrap();
        let file = cluster.create("d/f").unwrap().inode;
        let held = number(cluster.snapshot("d", "old").unwrap().seq, file);
        cluster.truncate("d/f", 5).unwrap();
        cluster.skip_snapshots(removed_at);
        cluster.remove_snapshot("d", "old").unwrap();
        cluster.purge_snapshots();
        assert_eq!(cluster.size_of(held), Err(ErrorCode::Stale));
        cluster.skip_snapshots(MAX_SNAPSHOTS);
        assert_eq!(cluster.snapshot("d", "new").unwrap().seq, MAX_SNAPSHOTS + 1 + u64::from(rests));
        if rests {
            assert_eq!(cluster.size_of(held), Err(ErrorCode::Stale));
            cluster.skip_snapshots(2 * MAX_SNAPSHOTS);
            assert_eq!(cluster.snapshot("d", "next").unwrap().seq, 2 * MAX_SNAPSHOTS + 1);
        }
        assert_eq!(cluster.size_of(held), Ok(5));
        cluster.assert_sound();
    }
}
