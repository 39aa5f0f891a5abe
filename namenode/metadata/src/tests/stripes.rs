mod policies;
mod tiers;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    AddReplica, BeginStripe, CloseInodes, DissolveStripe, FormStripe, MarkReplicaForDeletion, PurgeChunk,
    RaiseFeatureLevel, SealChunk, SetChunkDigest, SetReplication, StripeReplica, Unlink,
};
use cairn_proto::limits::FEATURE_LEVEL;

use super::*;
use crate::levels::CODINGS;
use crate::stripe::{needs_stripe, wanted_replicas};

/// ec-2+1: the test cluster has three datanodes.
const CODING: u32 = 0x201;

impl TestCluster {
    fn coded() -> TestCluster {
        let mut cluster = TestCluster::new();
        cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: CODINGS })).unwrap();
        cluster.mkdir("d").unwrap();
        cluster.set_policy("d", 2, CODING).unwrap();
        cluster
    }

    fn set_policy(&mut self, path: &str, replication: u32, coding: u32) -> Result<Attr, Error> {
        let request =
            SetReplication { at: at(path), replication, coding: Some(coding), ..Default::default() };
        match self.run(Op::SetReplication(request))? {
            outcome::Result::Attr(attr) => Ok(attr),
            other => panic!("{other:?}"),
        }
    }

    /// Creates a file that fills a sealed chunk, with replicas on all datanodes.
    fn whole_file(&mut self, path: &str, length: u64) -> u64 {
        let inode = self.create(path).unwrap().inode;
        let chunk = self.allocate();
        self.commit(inode, vec![extent(0, chunk, 0, length)]).unwrap();
        self.run(Op::Seal(SealChunk { chunk, length })).unwrap();
        self.leader(Op::SetChunkDigest(SetChunkDigest { chunk, node: 1, blake3: vec![7; 32].into() }))
            .unwrap();
        chunk
    }

    /// Allocates the parity of two chunks, which datanode 3 has computed.
    fn parity(&mut self, length: u64) -> u64 {
        let chunk = match self
            .leader(Op::BeginStripe(BeginStripe { coding: CODING, length, ..Default::default() }))
            .unwrap()
        {
            outcome::Result::Allocated(made) => made.chunk.unwrap().chunk,
            other => panic!("{other:?}"),
        };
        self.leader(Op::AddReplica(AddReplica {
            chunk,
            node: 3,
            blake3: vec![9; 32].into(),
            ..Default::default()
        }))
        .unwrap();
        chunk
    }

    fn form(&mut self, chunks: [u64; 3]) -> Result<(), Error> {
        let parts = chunks.iter().zip(1..).map(|(&chunk, node)| StripeReplica { chunk, node }).collect();
        self.leader(Op::FormStripe(FormStripe { coding: CODING, parts })).map(drop)
    }

    /// Removes a file, which the leader then deletes.
    fn delete(&mut self, path: &str) {
        let inode = self.stat(path).unwrap().inode;
        self.run(Op::Unlink(Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false }))
            .unwrap();
        self.leader(Op::Close(CloseInodes { inodes: vec![inode] })).unwrap();
    }

    fn dissolve(&mut self, chunk: u64) -> Result<(), Error> {
        self.leader(Op::DissolveStripe(DissolveStripe { chunk })).map(drop)
    }

    fn wanted(&self, chunk: u64) -> u32 {
        wanted_replicas(&self.chunk(chunk).unwrap())
    }
}

#[test]
fn a_directory_hands_its_policy_down_and_a_change_reaches_what_is_there() {
    let mut cluster = TestCluster::coded();
    cluster.mkdir("d/e").unwrap();
    let file = cluster.create("d/e/f").unwrap();
    assert_eq!((file.replication, file.coding), (2, CODING));
    assert_eq!(cluster.stat("d/e").unwrap().coding, CODING);
    assert_eq!(cluster.create("other").unwrap().coding, 0);
    let chunk = cluster.whole_file("d/g", 1000);
    assert_eq!((cluster.chunk(chunk).unwrap().coding, cluster.wanted(chunk)), (CODING, 3));
    cluster.set_policy("d/g", 3, 0).unwrap();
    assert_eq!(cluster.chunk(chunk).unwrap().coding, 0);
    assert_eq!(cluster.set_policy("d", 2, 0x101).unwrap_err().code, ErrorCode::Invalid);
    cluster.set_policy("d", 0, 0).unwrap();
    assert_eq!(cluster.create("d/h").unwrap().replication, cluster.create("h").unwrap().replication);
    cluster.assert_sound();
}

#[test]
fn the_chunks_of_a_stripe_need_one_replica_each_and_stay_until_none_needs_the_others() {
    let mut cluster = TestCluster::coded();
    let (one, two) = (cluster.whole_file("d/one", 1000), cluster.whole_file("d/two", 700));
    let parity = cluster.parity(1000);
    cluster.assert_sound();
    cluster.form([one, two, parity]).unwrap();
    cluster.assert_sound();
    assert_eq!([one, two, parity].map(|chunk| cluster.wanted(chunk)), [1, 1, 1]);
    assert_eq!(cluster.chunk(one).unwrap().pending_deletion, [2, 3], "only now");
    let last = MarkReplicaForDeletion { chunk: one, node: 1, bad: false };
    assert!(cluster.leader(Op::MarkReplicaForDeletion(last)).is_err());
    assert_eq!(cluster.form([one, two, parity]).unwrap_err().code, ErrorCode::Invalid, "they are in one");
    assert!(cluster.dissolve(two).is_err());
    cluster.delete("d/one");
    assert!(cluster.leader(Op::PurgeChunk(PurgeChunk { chunk: one })).is_err(), "it restores the other one");
    cluster.assert_sound();
    cluster.delete("d/two");
    cluster.dissolve(two).unwrap();
    cluster.dissolve(two).unwrap();
    cluster.assert_sound();
    for chunk in [one, two, parity] {
        cluster.leader(Op::PurgeChunk(PurgeChunk { chunk })).unwrap();
    }
    cluster.assert_sound();
}

#[test]
fn files_that_want_replicas_again_get_them_before_the_stripe_goes() {
    let mut cluster = TestCluster::coded();
    let (one, two) = (cluster.whole_file("d/one", 1000), cluster.whole_file("d/two", 1000));
    let parity = cluster.parity(1000);
    cluster.form([one, two, parity]).unwrap();
    for (name, chunk) in [("d/one", one), ("d/two", two)] {
        cluster.set_policy(name, 2, 0).unwrap();
        assert!(cluster.wanted(chunk) > 1 && needs_stripe(&cluster.chunk(chunk).unwrap()));
        assert!(cluster.dissolve(one).is_err());
        for node in 1..=3 {
            let record = cluster.chunk(chunk).unwrap();
            if record.pending_deletion.contains(&node) {
                cluster.leader(Op::ReplicaDeleted(cairn_proto::fs::ReplicaDeleted { chunk, node })).unwrap();
            }
            let add = AddReplica { chunk, node, blake3: vec![7; 32].into(), ..Default::default() };
            cluster.leader(Op::AddReplica(add)).unwrap();
        }
    }
    cluster.dissolve(one).unwrap();
    cluster.assert_sound();
    assert!(
        cluster.chunk(parity).unwrap().dead_since_ns > 0 && cluster.chunk(one).unwrap().dead_since_ns == 0
    );
}

#[test]
fn a_stripe_is_refused_unless_each_part_is_whole_and_by_itself() {
    let mut cluster = TestCluster::coded();
    let (one, two) = (cluster.whole_file("d/one", 1000), cluster.whole_file("d/two", 1000));
    let parity = cluster.parity(1000);
    let plain = cluster.whole_file("plain", 1000);
    let short = cluster.parity(900);
    for chunks in [[one, one, parity], [one, parity, two], [one, plain, parity], [one, two, short]] {
        assert!(cluster.form(chunks).is_err(), "{chunks:?}");
    }
    let same = [(one, 1), (two, 1), (parity, 3)].map(|(chunk, node)| StripeReplica { chunk, node });
    assert!(cluster.leader(Op::FormStripe(FormStripe { coding: CODING, parts: same.into() })).is_err());
    cluster.form([one, two, parity]).unwrap();
    cluster.assert_sound();
}

#[test]
fn a_lost_part_is_restored_over_a_replica_that_was_to_be_deleted() {
    let mut cluster = TestCluster::coded();
    let (one, two) = (cluster.whole_file("d/one", 1000), cluster.whole_file("d/two", 1000));
    let parity = cluster.parity(1000);
    cluster.form([one, two, parity]).unwrap();
    let add = |blake3: &[u8]| {
        Op::AddReplica(AddReplica {
            chunk: one,
            node: 2,
            blake3: blake3.to_vec().into(),
            ..Default::default()
        })
    };
    assert!(cluster.leader(add(&[7; 32])).is_err(), "version 0.1.0 refuses it");
    cluster.upgrade(FEATURE_LEVEL);
    assert!(cluster.leader(add(&[])).is_err(), "it was not computed");
    assert!(cluster.leader(add(&[8; 32])).is_err(), "it has other content");
    cluster.leader(add(&[7; 32])).unwrap();
    let record = cluster.chunk(one).unwrap();
    assert_eq!((record.replicas, record.pending_deletion), (vec![1, 2], vec![3]));
    cluster.assert_sound();
    assert!(cluster.dissolve(one).is_err(), "it has two replicas of three");
}

#[test]
fn other_datanodes_than_its_own_compute_a_chunk() {
    let mut cluster = TestCluster::coded();
    let (one, two) = (cluster.whole_file("d/one", 1000), cluster.whole_file("d/two", 1000));
    let parity = cluster.parity(1000);
    cluster.form([one, two, parity]).unwrap();
    let record = cluster.chunk(two).unwrap();
    let info = cluster.view(|view| crate::data::chunk::info(view, two, &record).unwrap());
    assert_eq!(info.computed_by.iter().map(|computer| computer.node).collect::<Vec<_>>(), [3, 1]);
    let others: Vec<_> = info.others.into_iter().map(|part| (part.chunk, part.holders)).collect();
    assert_eq!(others, [(one, vec![1]), (parity, vec![3])]);
}

#[test]
fn lost_parity_is_given_up_only_if_no_file_outside_of_the_trash_may_need_it() {
    use super::forgetting::{forget, turn_trash_on};

    let mut cluster = TestCluster::coded();
    let parts = [cluster.whole_file("d/a", 100), cluster.whole_file("d/b", 100), cluster.parity(100)];
    cluster.form(parts).unwrap();
    turn_trash_on(&mut cluster, FEATURE_LEVEL);

    // The datanodes of `b` and of the parity are gone.
    assert_eq!(forget(&mut cluster, 3, &[2, 3], &parts[1..]).unwrap_err().code, ErrorCode::NotPermitted);

    cluster.discard("d/b").unwrap();
    assert!(forget(&mut cluster, 3, &[2, 3], &parts[1..]).unwrap());
    assert!(forget(&mut cluster, 2, &[2], &parts[1..]).unwrap());
    assert_eq!(parts.map(|part| cluster.chunk(part).unwrap().is_given_up), [false, true, true]);
    cluster.assert_sound();

    let found = AddReplica { chunk: parts[2], node: 1, ..Default::default() };
    cluster.leader(Op::AddReplica(found)).unwrap();
    assert!(!cluster.chunk(parts[2]).unwrap().is_given_up);
}
