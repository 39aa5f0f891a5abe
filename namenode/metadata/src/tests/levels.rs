//! Rises of the feature level.

use cairn_proto::limits::{LEVEL_0_6, LEVEL_0_7};

use super::*;
use crate::{chunk_index, kept_refs, owners};

#[test]
fn every_level_rises_directly_to_14_and_then_to_15() {
    let meta = |cluster: &TestCluster| cluster.view(|view| crate::meta(view).unwrap().unwrap());
    let is_indexing = |cluster: &TestCluster| {
        let meta = meta(cluster);
        chunk_index::is_due(&meta) || kept_refs::is_due(&meta) || owners::is_counting(&meta)
    };

    for first in 0..LEVEL_0_6 {
        let mut cluster = TestCluster::new();
        if first > 0 {
            cluster.upgrade(first);
        }
        cluster.mkdir("d").unwrap();
        cluster.limit("d", None, Some(1000)).unwrap();
        for number in 0..20 {
            cluster.filled(&format!("d/{number}"), 10).unwrap();
        }

        for level in [LEVEL_0_6, LEVEL_0_7] {
            cluster.upgrade(level);
            while is_indexing(&cluster) {
                cluster.leader(Op::IndexChunks(cairn_proto::fs::IndexChunks {})).unwrap();
            }

            assert_eq!(meta(&cluster).feature_level, level, "from {first}");
            assert_eq!(cluster.usage("d").unwrap().tree.unwrap().bytes, 200, "from {first}");
            cluster.assert_sound();
        }
    }
}
