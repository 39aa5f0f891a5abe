//! Mutations that are applied together, and queries that return an extended attribute with others.

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    Access, AccessWithXattr, CommitExtents, CreateFile, ExpectedInode, FileCommit, ListDirectory,
    ListWithXattr, Mutation, RaiseFeatureLevel, Rename, RenameMode, SetXattr, Transaction, Unlink, answer,
    file_commit, query,
};

use super::{TestCluster, at, user};
use crate::levels::TRANSACTIONS;

const NAME: &[u8] = b"user.a";

fn cluster() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: TRANSACTIONS })).unwrap();
    cluster
}

fn transaction(expected: Vec<ExpectedInode>, ops: impl IntoIterator<Item = Op>) -> Op {
    let mutations = ops.into_iter().map(|op| Mutation { op: Some(op) }).collect();
    Op::Transaction(Transaction { expected, mutations })
}

/// Stores a file of `size` bytes with an attribute under a new name, and gives it its own name at the end.
fn put(path: &str, size: u64, value: &'static str, mode: RenameMode) -> [Op; 3] {
    let create = CreateFile { at: at("new"), mode: 0o644, exclusive: true, ..CreateFile::default() };
    let target = Some(file_commit::Target::Create(create));
    let file = FileCommit { target, size: Some(size), ..FileCommit::default() };
    let set = SetXattr { at: at("new"), name: NAME.into(), value: value.into(), ..SetXattr::default() };
    [
        Op::Commit(CommitExtents { files: vec![file] }),
        Op::SetXattr(set),
        Op::Rename(Rename { from: at("new"), to: at(path), mode: mode.into() }),
    ]
}

fn value(cluster: &TestCluster, path: &str) -> (u64, Option<Vec<u8>>) {
    let access = Some(Access { at: at(path), follow: true, mask: 4 });
    match cluster.query(query::Op::AccessWithXattr(AccessWithXattr { access, name: NAME.into() })).unwrap() {
        answer::Result::AttrWithXattr(found) => (found.attr.unwrap().size, found.value.map(Into::into)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_transaction_replaces_a_file_with_its_attributes_in_one_step() {
    let mut cluster = cluster();
    cluster.run(transaction(vec![], put("f", 7, "one", RenameMode::Replace))).unwrap();
    assert_eq!(value(&cluster, "f"), (7, Some(b"one".to_vec())));
    let first = cluster.stat("f").unwrap();
    cluster.run(transaction(vec![], put("f", 8, "two", RenameMode::Replace))).unwrap();
    assert_eq!(value(&cluster, "f"), (8, Some(b"two".to_vec())));
    assert_ne!(cluster.stat("f").unwrap().inode, first.inode);
    assert_eq!(cluster.usage("").unwrap().tree.unwrap().names, 1);
    cluster.assert_sound();
}

#[test]
fn of_a_transaction_that_fails_nothing_is_left() {
    let mut cluster = cluster();
    cluster.create("f").unwrap();
    let failed = cluster.run(transaction(vec![], put("f", 7, "one", RenameMode::NoReplace)));
    assert_eq!(failed.unwrap_err().code, ErrorCode::Exists);
    assert_eq!(cluster.stat("new").unwrap_err().code, ErrorCode::NotFound);
    assert_eq!(value(&cluster, "f"), (0, None));
    // An error of one file in a commit is one of the transaction, too.
    cluster.create("new").unwrap();
    let failed = cluster.run(transaction(vec![], put("g", 7, "one", RenameMode::Replace)));
    assert_eq!(failed.unwrap_err().code, ErrorCode::Exists);
    let leaders = transaction(vec![], [Op::RaiseFeatureLevel(RaiseFeatureLevel { level: 99 })]);
    assert_eq!(cluster.run(leaders).unwrap_err().code, ErrorCode::Invalid);
    let nested = transaction(vec![], [transaction(vec![], [])]);
    assert_eq!(cluster.run(nested).unwrap_err().code, ErrorCode::Invalid);
    cluster.assert_sound();
}

#[test]
fn a_transaction_is_rejected_if_a_file_is_not_as_expected() {
    let mut cluster = cluster();
    let file = cluster.create("f").unwrap();
    let expect = |path, inode, version| vec![ExpectedInode { at: at(path), inode, version }];
    let unlink = || [Op::Unlink(Unlink { at: at("f"), skip_trash: false, remover: 0, is_journal: false })];
    let code = |cluster: &mut TestCluster, expected| {
        cluster.run(transaction(expected, unlink())).map(drop).map_err(|error| error.code)
    };
    assert_eq!(code(&mut cluster, expect("f", 0, 0)), Err(ErrorCode::Exists));
    assert_eq!(code(&mut cluster, expect("f", file.inode + 1, 0)), Err(ErrorCode::Stale));
    assert_eq!(code(&mut cluster, expect("f", file.inode, file.version + 1)), Err(ErrorCode::Stale));
    assert_eq!(code(&mut cluster, expect("g", file.inode, 0)), Err(ErrorCode::NotFound));
    assert_eq!(code(&mut cluster, expect("f", file.inode, file.version)), Ok(()));
    assert_eq!(code(&mut cluster, expect("g", 0, 0)), Err(ErrorCode::NotFound), "of the mutation");
}

#[test]
fn below_their_level_transactions_are_rejected() {
    let mut cluster = TestCluster::new();
    let failed = cluster.run(transaction(vec![], put("f", 7, "one", RenameMode::Replace)));
    assert_eq!(failed.unwrap_err().code, ErrorCode::NotSupported);
}

#[test]
fn a_listing_has_the_attributes_that_the_user_may_read() {
    let mut cluster = cluster();
    cluster.run(transaction(vec![], put("a", 1, "one", RenameMode::Replace))).unwrap();
    cluster.create("b").unwrap();
    cluster.run(transaction(vec![], put("c", 1, "two", RenameMode::Replace))).unwrap();
    let hide = cairn_proto::fs::SetAttr { at: at("c"), mode: Some(0o600), ..Default::default() };
    cluster.run(Op::SetAttr(hide)).unwrap();
    let values = |cluster: &TestCluster| {
        let list = Some(ListDirectory { at: at(""), ..ListDirectory::default() });
        match cluster
            .query(query::Op::ListWithXattr(ListWithXattr { list, name: NAME.into(), all: false }))
            .unwrap()
        {
            answer::Result::ListingWithXattr(page) => {
                let names = page.listing.unwrap().entries.into_iter().map(|entry| entry.name);
                assert!(names.eq(["a", "b", "c"]));
                page.values
                    .iter()
                    .map(|value| String::from_utf8_lossy(value).into_owned())
                    .collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(values(&cluster), ["one", "", "two"]);
    cluster.cred = user(7);
    assert_eq!(values(&cluster), ["one", "", ""]);
}

#[test]
fn only_changes_within_the_content_count_as_overwrites_and_only_from_their_level_on() {
    use cairn_proto::fs::SetAttr;
    let mut cluster = cluster();
    cluster.create("f").unwrap();
    let after = |cluster: &mut TestCluster, change: SetAttr| {
        cluster.run(Op::SetAttr(SetAttr { at: at("f"), ..change })).unwrap();
        cluster.stat("f").unwrap().overwrites
    };
    let size = |size| SetAttr { size: Some(size), ..SetAttr::default() };
    assert_eq!([9, 8].map(|bytes| after(&mut cluster, size(bytes))), [0, 0]);
    let level = crate::levels::LEVEL_0_2;
    cluster.leader(Op::RaiseFeatureLevel(RaiseFeatureLevel { level })).unwrap();
    assert_eq!([9, 8, 9].map(|bytes| after(&mut cluster, size(bytes))), [0, 1, 1]);
    assert_eq!(
        after(&mut cluster, SetAttr { mode: Some(0o600), mtime_ns: Some(0), ..SetAttr::default() }),
        1
    );
}
