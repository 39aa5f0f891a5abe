//! A chunk has the strongest policy of the files and snapshots with bytes in it.

use cairn_proto::fs::{
    BeginCompaction, ClearRange, CloneRange, FsckFile, ReviewPolicy, SwapExtents, clone_range,
};
use proptest::prelude::*;

use super::*;

const REPLICAS: (u32, u32) = (3, 0);
const CODED: (u32, u32) = (2, CODING);

impl TestCluster {
    pub(super) fn with_policies() -> TestCluster {
        let mut cluster = TestCluster::coded();
        cluster.upgrade(FEATURE_LEVEL);
        cluster
    }

    fn protect(&mut self, path: &str, (replication, coding): (u32, u32)) {
        self.set_policy(path, replication, coding).unwrap();
        self.end_backlogs();
    }

    fn policy_of(&self, chunk: u64) -> (u32, u32) {
        self.chunk(chunk).map(|chunk| (chunk.replication, chunk.coding)).unwrap()
    }

    /// Fills a sealed chunk with new files of so many extents each.
    pub(super) fn shared_chunk(&mut self, paths: &[&str], extents: u64) -> u64 {
        let (chunk, mut length) = (self.allocate(), 0);
        for path in paths {
            let inode = self.create(path).unwrap().inode;
            let pieces = (0..extents).map(|n| extent(n * 20, chunk, length + n * 10, 10));
            self.commit(inode, pieces.collect()).unwrap();
            length += extents * 10;
        }
        self.run(Op::Seal(SealChunk { chunk, length })).unwrap();
        self.leader(Op::SetChunkDigest(SetChunkDigest { chunk, node: 1, blake3: vec![7; 32].into() }))
            .unwrap();
        chunk
    }

    pub(super) fn copy_file(&mut self, from: &str, to: &str) {
        let create = CreateFile { at: at(to), truncate: true, ..CreateFile::default() };
        let (source, target) = (self.stat(from).unwrap().inode, Some(clone_range::Target::Create(create)));
        self.run(Op::CloneRange(CloneRange { source, length: u64::MAX, target, ..CloneRange::default() }))
            .unwrap();
    }

    /// Moves the live bytes of a chunk into a new one, as the leader does.
    pub(super) fn compact_chunk(&mut self, chunk: u64) {
        let pieces = self.view(|view| crate::live_pieces::pieces(view, &[chunk], 1 << 20).unwrap());
        let (length, replication) = (pieces.iter().map(|piece| piece.length).sum(), self.policy_of(chunk).0);
        let Ok(outcome::Result::Allocated(made)) =
            self.leader(Op::BeginCompaction(BeginCompaction { length, replication, ..Default::default() }))
        else {
            return;
        };
        let into = made.chunk.unwrap().chunk;
        for node in 1..=3 {
            self.leader(Op::AddReplica(AddReplica {
                chunk: into,
                node,
                blake3: vec![7; 32].into(),
                ..Default::default()
            }))
            .unwrap();
        }
        self.leader(Op::SwapExtents(SwapExtents { into, pieces, enough_replicas: None })).unwrap();
    }

    pub(super) fn weak_chunks(&self) -> Vec<String> {
        self.view(|view| crate::check::policies(view).unwrap())
    }

    fn fsck_problems(&self, path: &str) -> Vec<String> {
        match self.query(query::Op::FsckFile(FsckFile { at: at(path), ..FsckFile::default() })).unwrap() {
            answer::Result::FileCheck(page) => page.problems,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_copy_of_a_coded_file_does_not_weaken_a_neighbour_that_wants_replicas() {
    for is_upgraded in [true, false] {
        let mut cluster = if is_upgraded { TestCluster::with_policies() } else { TestCluster::coded() };
        let (one, two) = (cluster.shared_chunk(&["d/a", "d/b"], 1), cluster.whole_file("d/c", 20));
        let parity = cluster.parity(20);
        cluster.form([one, two, parity]).unwrap();
        cluster.protect("d/a", REPLICAS);
        cluster.copy_file("d/b", "d/copy");
        if !is_upgraded {
            // Version 0.1.0 does so, and both checks find what it has left.
            assert_eq!((cluster.wanted(one), cluster.weak_chunks().len()), (1, 1));
            assert_eq!(cluster.fsck_problems("d/a").len(), 1);
            cluster.upgrade(FEATURE_LEVEL);
            cluster.protect("d/a", REPLICAS);
        }
        cluster.protect("d/b", CODED);
        assert_eq!(cluster.wanted(one), 3);
        assert!(cluster.weak_chunks().is_empty() && cluster.fsck_problems("d/a").is_empty());
        cluster.protect("d/a", CODED);
        assert_eq!(cluster.wanted(one), 1, "all want the stripe again");
    }
}

#[test]
fn a_policy_falls_only_when_no_snapshot_has_the_stronger_one() {
    // With many extents, the snapshot shares them with the file, and keeps no bytes of its own.
    for extents in [1, 9] {
        let mut cluster = TestCluster::with_policies();
        cluster.protect("d", REPLICAS);
        let chunk = cluster.shared_chunk(&["d/a", "d/b"], extents);
        let code = |cluster: &mut TestCluster| ["d/a", "d/b"].map(|path| cluster.protect(path, CODED));
        cluster.snapshot("d", "replicated").unwrap();
        code(&mut cluster);
        assert_eq!(cluster.policy_of(chunk), REPLICAS);
        cluster.snapshot("d", "coded").unwrap();
        cluster.remove_snapshot("d", "replicated").unwrap();
        cluster.purge_snapshots();
        code(&mut cluster);
        assert_eq!(cluster.policy_of(chunk), CODED);
    }
}

#[test]
fn a_policy_falls_when_the_file_and_the_snapshot_that_asked_for_it_are_gone() {
    let mut cluster = TestCluster::with_policies();
    cluster.protect("d", REPLICAS);
    let chunk = cluster.shared_chunk(&["d/a", "d/jar", "d/b"], 1);
    let reviewed = |cluster: &mut TestCluster| {
        cluster.leader(Op::ReviewPolicy(ReviewPolicy { chunk, outdated: Vec::new() })).unwrap();
        cluster.assert_sound();
        cluster.policy_of(chunk)
    };
    cluster.protect("d/jar", (10, 0));
    cluster.delete("d/b");
    assert_eq!(reviewed(&mut cluster), (10, 0));

    cluster.snapshot("d", "job").unwrap();
    cluster.delete("d/jar");
    assert_eq!(reviewed(&mut cluster), (10, 0));

    cluster.remove_snapshot("d", "job").unwrap();
    cluster.purge_snapshots();
    assert_eq!(reviewed(&mut cluster), REPLICAS);
}

#[test]
fn compaction_keeps_the_policy_of_a_snapshot_that_shares_the_extents() {
    let mut cluster = TestCluster::with_policies();
    cluster.protect("d", REPLICAS);
    let chunk = cluster.shared_chunk(&["d/a"], 9);
    cluster.snapshot("d", "replicated").unwrap();
    cluster.protect("d/a", CODED);
    cluster.compact_chunk(chunk);
    assert_eq!((cluster.chunk(chunk).unwrap().live_bytes, cluster.weak_chunks()), (0, vec![]));
}

#[test]
fn a_chunk_of_many_files_is_coded_with_the_last_of_them() {
    let mut cluster = TestCluster::with_policies();
    let names: Vec<String> = (0..300).map(|n| format!("f{n}")).collect();
    let chunk = cluster.shared_chunk(&names.iter().map(String::as_str).collect::<Vec<_>>(), 1);
    for n in 0..300 {
        assert_eq!(cluster.policy_of(chunk), REPLICAS);
        cluster.protect(&names[n * 7 % 300], CODED);
    }
    assert_eq!(cluster.policy_of(chunk), CODED);
}

#[test]
fn a_new_file_has_the_policy_of_the_request_or_of_its_directory() {
    for (level, path, (replication, coding), prefer_directory, expected) in [
        (FEATURE_LEVEL, "d/f", (0, 0), false, Ok(CODED)),
        (FEATURE_LEVEL, "d/f", (1, 0), false, Ok((1, 0))),
        (FEATURE_LEVEL, "d/f", (1, 0), true, Ok(CODED)),
        (FEATURE_LEVEL, "f", (1, 0), true, Ok((1, 0))),
        (FEATURE_LEVEL, "f", CODED, false, Ok(CODED)),
        (FEATURE_LEVEL, "f", (2, 0x101), false, Err(ErrorCode::Invalid)),
        (CODINGS, "d/f", (3, 0x402), true, Ok(REPLICAS)),
    ] {
        let mut cluster = TestCluster::coded();
        cluster.upgrade(level);
        let create =
            CreateFile { at: at(path), replication, coding, prefer_directory, ..CreateFile::default() };
        let file = cluster.run(Op::Create(create)).and_then(|_| cluster.stat(path));
        assert_eq!(file.map(|file| (file.replication, file.coding)).map_err(|error| error.code), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn no_history_leaves_a_chunk_weaker_than_one_of_its_users(
        steps in prop::collection::vec((0..9_u8, 0..4_usize, 0..4_usize), 1..50),
    ) {
        let (mut cluster, paths) = (TestCluster::with_policies(), ["d/a", "d/b", "d/c", "d/e"]);
        cluster.shared_chunk(&paths[..2], 6);
        cluster.shared_chunk(&paths[2..], 2);
        let (open, mut length) = (cluster.allocate(), 0);
        let policies = [REPLICAS, CODED, (1, 0), (3, 0x402)];
        for (kind, one, other) in steps {
            let inode = cluster.stat(paths[one]).unwrap().inode;
            match kind {
                0 | 1 => cluster.protect(paths[one], policies[other]),
                2 => _ = cluster.set_policy(paths[one], policies[other].0, policies[other].1).unwrap(),
                3 if one != other => cluster.copy_file(paths[other], paths[one]),
                4 => {
                    cluster.commit(inode, vec![extent(other as u64 * 20, open, length, 10)]).unwrap();
                    length += 10;
                }
                5 => {
                    let clear = ClearRange { inode, length: other as u64 * 45, ..ClearRange::default() };
                    cluster.run(Op::ClearRange(clear)).unwrap();
                }
                6 => cluster.extents(inode).first().into_iter().for_each(|first| cluster.compact_chunk(first.chunk)),
                _ if cluster.snapshot("d", &one.to_string()).is_ok() => {}
                _ => {
                    cluster.remove_snapshot("d", &one.to_string()).unwrap();
                    cluster.purge_snapshots();
                }
            }
            prop_assert_eq!(cluster.weak_chunks(), Vec::<String>::new());
        }
        cluster.end_backlogs();
        prop_assert_eq!(cluster.weak_chunks(), Vec::<String>::new());
        cluster.assert_sound();
    }
}
