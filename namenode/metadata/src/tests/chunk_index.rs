//! The index of the chunks of an upgraded cluster, and datanodes that are forgotten.

use cairn_proto::fs::{AddReplica, BeginStripe, ForgetDatanode, IndexChunks, PurgeChunk};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::store::Meta;

use super::*;
use crate::store::Table;
use crate::{chunk_index, records};

/// More than two commands take.
const CHUNKS: u64 = 5_000;

impl TestCluster {
    /// Returns a cluster without the index, whose chunks are dead and have 7 bytes on the first datanode.
    fn with_many_chunks() -> TestCluster {
        let mut cluster = TestCluster::new();
        for chunk in 1..=CHUNKS {
            cluster
                .leader(Op::BeginStripe(BeginStripe { coding: 0x201, length: 7, ..Default::default() }))
                .unwrap();
            cluster
                .leader(Op::AddReplica(AddReplica {
                    chunk,
                    node: 1,
                    blake3: vec![1; 32].into(),
                    ..Default::default()
                }))
                .unwrap();
        }
        cluster
    }

    /// Checks the state, and returns its record and the bytes on the first two datanodes.
    fn indexed(&self) -> (Meta, [u64; 2]) {
        let view = self.store.snapshot().unwrap();
        assert_eq!(crate::check::check(&*view).unwrap(), [""; 0]);
        (
            records::meta(&*view).unwrap().unwrap(),
            [1, 2].map(|node| chunk_index::bytes_on(&*view, node).unwrap()),
        )
    }
}

#[test]
fn the_index_is_built_in_steps_while_chunks_change_on_both_sides_of_its_end() {
    let mut cluster = TestCluster::with_many_chunks();
    cluster.leader(Op::IndexChunks(IndexChunks {})).unwrap();
    assert_eq!((cluster.indexed().0.chunk_index, cluster.indexed().1), (None, [0, 0]), "not below its level");
    cluster.upgrade(FEATURE_LEVEL);
    let mut steps = 0;
    while chunk_index::is_due(&cluster.indexed().0) {
        steps += 1;
        for chunk in [steps, CHUNKS - steps] {
            cluster.leader(Op::PurgeChunk(PurgeChunk { chunk })).unwrap();
        }
        for chunk in [100 + steps, CHUNKS - 100 - steps] {
            cluster.leader(Op::AddReplica(AddReplica { chunk, node: 2, ..AddReplica::default() })).unwrap();
        }
        cluster.leader(Op::IndexChunks(IndexChunks {})).unwrap();
    }
    let (meta, bytes) = cluster.indexed();
    assert_eq!((steps, bytes), (2, [7 * (CHUNKS - 4), 7 * 4]));
    assert_eq!(chunk_index::complete(&meta).unwrap().dead_chunks, CHUNKS - 4);
}

#[test]
fn a_datanode_is_forgotten_in_steps() {
    let mut cluster = TestCluster::with_many_chunks();
    let forget = Op::ForgetDatanode(ForgetDatanode { node: 1, doubtful: vec![1], ..Default::default() });
    assert!(cluster.leader(forget.clone()).is_err(), "not below its level");
    cluster.upgrade(FEATURE_LEVEL);
    let mut steps = Vec::new();
    while let Ok(outcome::Result::DatanodeForgotten(step)) = cluster.leader(forget.clone()) {
        steps.push((step.replicas, step.end));
    }
    assert_eq!(steps, [(1024, false), (1024, false), (1024, false), (1024, false), (904, true)]);
    assert_eq!(cluster.indexed().1, [0, 0]);
    let view = cluster.store.snapshot().unwrap();
    assert_eq!(
        (records::datanode(&*view, 1).unwrap(), view.get(Table::DatanodeUuid, b"uuid1").unwrap()),
        (None, None)
    );
}

#[test]
fn the_last_holder_of_bytes_that_may_still_be_committed_is_not_forgotten() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(FEATURE_LEVEL);
    let chunk = cluster.allocate();
    cluster.run(Op::Seal(cairn_proto::fs::SealChunk { chunk, length: 7 })).unwrap();
    let forget =
        Op::ForgetDatanode(ForgetDatanode { node: 1, doubtful: vec![1, 2, 3], ..Default::default() });
    assert!(cluster.leader(forget.clone()).unwrap_err().to_string().contains("may still commit"));
    let end = cairn_proto::fs::ExpireSession { session: cluster.session, ..Default::default() };
    cluster.leader(Op::ExpireSession(end)).unwrap();
    cluster.leader(forget).unwrap();
}

/// Returns the only chunk of a new file.
fn write_sealed_file(cluster: &mut TestCluster) -> u64 {
    let inode = cluster.create("/f").unwrap().inode;
    let chunk = cluster.allocate();
    cluster.commit(inode, vec![Extent { file_offset: 0, chunk, chunk_offset: 0, length: 7 }]).unwrap();
    cluster.run(Op::Seal(cairn_proto::fs::SealChunk { chunk, length: 7 })).unwrap();
    chunk
}

#[test]
fn a_refusal_to_forget_tells_doubtful_replicas_from_none() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(FEATURE_LEVEL);
    write_sealed_file(&mut cluster);
    let mut forget = |node, doubtful| {
        cluster.leader(Op::ForgetDatanode(ForgetDatanode { node, doubtful, ..Default::default() })).map(drop)
    };

    assert!(forget(1, vec![1, 2, 3]).unwrap_err().to_string().contains("its other datanodes"));

    forget(2, vec![2]).unwrap();
    forget(3, vec![3]).unwrap();
    assert!(forget(1, vec![1]).unwrap_err().to_string().contains("wait for the repair"));
}
