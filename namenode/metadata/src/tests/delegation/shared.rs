//! Delegations below quotas, and without the entries of their directory.

use cairn_proto::fs::{ChangePortion, DelegatedTree, HashNames, Portion, Transaction};
use cairn_proto::limits::{MAX_DELEGATED_TREE, MAX_TRANSACTION};
use cairn_proto::path::name_hash;

use super::*;

mod reservations;
mod users;

fn set_quota(cluster: &mut TestCluster, path: &str, names: u64, bytes: u64) -> Result<u64, Error> {
    let quota =
        SetQuota { at: at(path), max_names: Some(names), max_bytes: Some(bytes), ..SetQuota::default() };
    cluster.run(Op::SetQuota(quota))?;
    Ok(cluster.stat(path)?.inode)
}

fn delegated_tree(done: Result<outcome::Result, Error>) -> DelegatedTree {
    match done {
        Ok(outcome::Result::DelegatedTree(tree)) => *tree,
        other => panic!("{other:?}"),
    }
}

/// Returns the delegated directory `outer/q/d`, and the number of `q`. There is room for 8 names and 400 bytes in `q`, and
/// for 100 names and 200 bytes in `outer`.
fn below_quotas() -> (DelegatedDir, u64) {
    let mut dir = DelegatedDir::new();
    let cluster = &mut dir.cluster;
    cluster.upgrade(FEATURE_LEVEL);
    for path in ["outer", "outer/q"] {
        cluster.mkdir(path).unwrap();
    }
    set_quota(cluster, "outer", 102, 200).unwrap();
    let quota = set_quota(cluster, "outer/q", 9, 400).unwrap();
    let ask = Mkdir {
        at: at("outer/q/d"),
        mode: 0o2775,
        delegate: true,
        delegate_shared: true,
        ..Mkdir::default()
    };
    let tree = delegated_tree(cluster.run(Op::Mkdir(ask)));
    assert_eq!(tree.quota, quota);
    dir.directory = tree.directory.unwrap().inode;
    (dir, quota)
}

impl DelegatedDir {
    fn change_portion(&mut self, quota: u64, renew: bool) -> Portion {
        match self.perform(Op::ChangePortion(ChangePortion { quota, renew, names: 1 })).unwrap() {
            outcome::Result::Portion(portion) => portion,
            other => panic!("{other:?}"),
        }
    }

    /// Runs `work` in another session.
    fn as_other<T>(&mut self, work: impl FnOnce(&mut TestCluster) -> T) -> T {
        let own = self.cluster.session;
        self.cluster.session = self.cluster.begin();
        let done = work(&mut self.cluster);
        self.cluster.session = own;
        done
    }

    /// Creates a file, and returns whether the delegations have to be returned.
    fn must_return_after(&mut self, name: &str) -> bool {
        let op = self.delegated_op(Op::Create(CreateFile {
            at: child(self.directory, name),
            ..CreateFile::default()
        }));
        let mut done = self.send(vec![op]);
        opened(done.outcomes.remove(0)).unwrap();
        done.must_return
    }
}

/// Creates files in `outer/q` until one fails. Returns their number, and the error.
fn fill(cluster: &mut TestCluster, prefix: &str) -> (usize, ErrorCode) {
    let mut created = (0..).map(|number| (number, cluster.create(&format!("outer/q/{prefix}{number}"))));
    created.find_map(|(number, done)| Some((number, done.err()?.code))).unwrap()
}

#[test]
fn a_portion_fits_into_all_quotas_and_is_recalled_for_the_last_room() {
    let (mut dir, quota) = below_quotas();
    assert_eq!(dir.change_portion(quota, true), Portion { is_held: true, names: 2, bytes: 50 });
    assert_eq!(dir.cluster.usage("outer/q").unwrap().tree.unwrap().names, 1, "a portion is no usage");
    let too_long = dir.as_other(|other| other.filled("outer/f", 151)).unwrap_err();
    assert_eq!(too_long.code, ErrorCode::Delegated, "the outer quota has the portion, too");
    assert_eq!(dir.as_other(|other| fill(other, "a")), (6, ErrorCode::Delegated));
    assert!(!dir.must_return_after("f"));
    dir.change_portion(quota, false);
    assert_eq!(dir.as_other(|other| fill(other, "b")), (1, ErrorCode::QuotaExceeded));
    assert!(!dir.change_portion(quota, true).is_held);
    dir.cluster.assert_sound();
}

#[test]
fn a_full_quota_waits_for_the_removals_of_others_but_not_for_its_own() {
    let (mut dir, quota) = below_quotas();
    fill(&mut dir.cluster, "a");
    dir.perform(Op::ChangePortion(ChangePortion { quota, renew: true, names: 0 })).unwrap();
    assert_eq!(fill(&mut dir.cluster, "b"), (0, ErrorCode::QuotaExceeded));
    assert_eq!(dir.as_other(|other| fill(other, "b")), (0, ErrorCode::Delegated));
}

#[test]
fn a_portion_ends_with_its_session() {
    let (mut dir, quota) = below_quotas();
    dir.change_portion(quota, true);
    let session = dir.cluster.session;
    dir.cluster.leader(Op::ExpireSession(ExpireSession { session, ..Default::default() })).unwrap();
    assert_eq!(dir.as_other(|other| fill(other, "a")), (8, ErrorCode::QuotaExceeded));
    dir.cluster.assert_sound();
}

#[test]
fn a_quota_is_lowered_below_a_portion_only_after_its_return() {
    let (mut dir, quota) = below_quotas();
    dir.change_portion(quota, true);
    set_quota(&mut dir.cluster, "outer/q", 3, 400).unwrap();
    assert_eq!(set_quota(&mut dir.cluster, "outer/q", 2, 400).unwrap_err().code, ErrorCode::Delegated);
    assert!(!dir.must_return_after("f"));
    dir.change_portion(quota, false);
    set_quota(&mut dir.cluster, "outer/q", 0, 0).unwrap();
    dir.cluster.assert_sound();
}

#[test]
fn a_delegation_ends_below_a_quota_that_its_portion_does_not_count_in() {
    let (mut dir, quota) = below_quotas();
    dir.change_portion(quota, true);
    dir.cluster.mkdir("other").unwrap();
    set_quota(&mut dir.cluster, "other", 50, 50).unwrap();
    let rename = |from, to| Op::Rename(Rename { from: at(from), to: at(to), ..Rename::default() });
    assert_eq!(dir.cluster.run(rename("outer/q/d", "other/d")).unwrap_err().code, ErrorCode::Delegated);
    dir.cluster.run(rename("outer/q/d", "outer/q/e")).unwrap();
    assert!(!dir.must_return_after("f"));
    dir.cluster.run(rename("outer/q", "other/q")).unwrap();
    assert!(dir.must_return_after("g"));
    dir.change_portion(quota, false);
    dir.cluster.assert_sound();
}

#[test]
fn a_delegation_ends_once_its_directory_was_moved_out_of_its_quota() {
    let (mut dir, quota) = below_quotas();
    let inside = dir.directory;
    dir.cluster.mkdir("outer/q/u").unwrap();
    let ask = Mkdir { at: at("outer/q/u/d"), delegate: true, delegate_shared: true, ..Mkdir::default() };
    dir.directory = delegated_tree(dir.cluster.run(Op::Mkdir(ask))).directory.unwrap().inode;
    dir.change_portion(quota, true);
    let (file, chunk) = (dir.create("f"), dir.cluster.allocate());
    let must_return = |dir: &mut DelegatedDir, op| {
        let op = dir.delegated_op(op);
        let mut done = dir.send(vec![op]);
        opened(done.outcomes.remove(0)).unwrap();
        done.must_return
    };
    let rename = |from, to| Op::Rename(Rename { from, to, ..Rename::default() });
    let (there, here) = (child(dir.directory, "f"), child(inside, "f"));
    assert!(!must_return(&mut dir, rename(there.clone(), here.clone())), "a move within the quota");
    assert!(!must_return(&mut dir, rename(here.clone(), there.clone())));
    dir.cluster.run(rename(at("outer/q/u"), at("u"))).unwrap();
    assert!(dir.must_return_after("g"));
    let (target, extents) = (Some(file_commit::Target::Inode(file)), vec![extent(0, chunk, 0, 10)]);
    let files = vec![FileCommit { target, extents, ..FileCommit::default() }];
    assert!(must_return(&mut dir, Op::Commit(CommitExtents { files })));
    assert!(must_return(&mut dir, rename(there, here)));
    dir.cluster.assert_sound();
}

#[test]
fn all_portions_of_the_limit_that_lacks_room_are_recalled_at_once() {
    let (mut dir, inner) = below_quotas();
    let outer = dir.cluster.stat("outer").unwrap().inode;
    let mut portions = Vec::new();
    for quota in [inner, inner, outer] {
        dir.cluster.session = dir.cluster.begin();
        assert!(dir.change_portion(quota, true).is_held);
        portions.push(DelegationConflict::with_portion(dir.cluster.session, quota));
    }
    for (path, recalled) in [("outer/q", &portions[..2]), ("outer", &portions[..])] {
        let lower = Op::SetQuota(SetQuota { at: at(path), max_names: Some(2), ..SetQuota::default() });
        let refused = dir.as_other(|other| other.submit(other.session, 1, 0, lower));
        let Some(outcome::Result::Error(error)) = refused.result else { panic!("{refused:?}") };
        let limit = DelegationConflict::recalled_portion(error.delegation.unwrap().directory).unwrap();
        assert_eq!(dir.cluster.view(|view| crate::portion_recalls(view, limit).unwrap()), recalled);
    }
}

#[test]
fn a_portion_covers_nothing_behind_its_return_in_the_same_series() {
    let (mut dir, quota) = below_quotas();
    dir.change_portion(quota, true);
    let create = |name| Op::Create(CreateFile { at: child(dir.directory, name), ..CreateFile::default() });
    let ops = [create("f"), Op::ChangePortion(ChangePortion { quota, renew: false, names: 0 }), create("g")];
    let ops = ops.into_iter().map(|op| dir.delegated_op(op)).collect();
    assert!(dir.send(ops).must_return);
}

#[test]
fn a_commit_that_no_portion_covers_is_checked() {
    let (mut dir, quota) = below_quotas();
    dir.change_portion(quota, true);
    let (file, chunk) = (dir.create("f"), dir.cluster.allocate());
    let commit = |dir: &mut DelegatedDir, length| {
        let (target, extents) = (Some(file_commit::Target::Inode(file)), vec![extent(0, chunk, 0, length)]);
        let files = vec![FileCommit { target, extents, checks_quota: true, ..FileCommit::default() }];
        match dir.perform(Op::Commit(CommitExtents { files })).map_err(|error| error.code)? {
            outcome::Result::Commit(mut done) => match done.files.remove(0).result.unwrap() {
                file_outcome::Result::Attr(attr) => Ok(attr.size),
                file_outcome::Result::Error(error) => Err(Error::from(error).code),
            },
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(commit(&mut dir, 201), Err(ErrorCode::QuotaExceeded));
    assert_eq!(commit(&mut dir, 200), Err(ErrorCode::Delegated));
    dir.change_portion(quota, false);
    assert_eq!(commit(&mut dir, 200), Ok(200));
    dir.cluster.assert_sound();
}

#[test]
fn nothing_is_shared_below_the_feature_level_or_for_other_users() {
    let mut dir = DelegatedDir::new();
    let ask =
        Mkdir { at: at("group"), mode: 0o2775, delegate: true, delegate_shared: true, ..Mkdir::default() };
    assert!(matches!(dir.cluster.run(Op::Mkdir(ask)), Ok(outcome::Result::Attr(attr)) if !attr.delegated));
    let renew = Op::ChangePortion(ChangePortion { quota: ROOT_INODE, renew: true, names: 0 });
    assert_eq!(dir.perform(renew.clone()).unwrap_err().code, ErrorCode::NotPermitted);
    dir.cluster.upgrade(FEATURE_LEVEL);
    dir.cluster.cred = user(7);
    assert_eq!(dir.perform(renew).unwrap_err().code, ErrorCode::NotPermitted);
    let hashes = query::Op::HashNames(HashNames { directory: ROOT_INODE, ..HashNames::default() });
    assert_eq!(dir.cluster.query(hashes).unwrap_err().code, ErrorCode::NotPermitted);
}

/// Returns a directory with one name too many for a delegation, and a directory in it.
fn large_directory(cluster: &mut TestCluster) -> (u64, u64) {
    let directory = cluster.mkdir("large").unwrap().inode;
    let inner = cluster.mkdir("large/inner").unwrap().inode;
    let create = |number| Mutation {
        op: Some(Op::Create(CreateFile {
            at: child(directory, &format!("{number:04}")),
            ..CreateFile::default()
        })),
    };
    let creates: Vec<Mutation> = (0..MAX_DELEGATED_TREE).map(create).collect();
    for some in creates.chunks(MAX_TRANSACTION) {
        cluster
            .run(Op::Transaction(Transaction { mutations: some.to_vec(), ..Transaction::default() }))
            .unwrap();
    }
    (directory, inner)
}

#[test]
fn a_larger_tree_is_delegated_on_request_from_its_feature_level_on() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(crate::levels::LEVEL_0_2);
    let (directory, _) = large_directory(&mut cluster);
    let ask = |max_names| {
        Op::DelegateTree(DelegateTree {
            inodes: vec![directory],
            shared: true,
            or_partial: false,
            max_names,
            only_file: false,
        })
    };
    assert_eq!(cluster.run(ask(u64::MAX)).unwrap_err().code, ErrorCode::NotSupported);
    cluster.upgrade(FEATURE_LEVEL);
    assert_eq!(cluster.run(ask(MAX_DELEGATED_TREE)).unwrap_err().code, ErrorCode::NotSupported);
    assert!(!delegated_tree(cluster.run(ask(2 * MAX_DELEGATED_TREE))).is_partial);
    assert!(cluster.stat("large/inner").unwrap().delegated);
}

#[test]
fn a_large_directory_is_delegated_without_a_look_at_its_entries() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(FEATURE_LEVEL);
    let (directory, inner) = large_directory(&mut cluster);
    let ask = |inodes: &[u64], or_partial| {
        Op::DelegateTree(DelegateTree {
            inodes: inodes.into(),
            shared: true,
            or_partial,
            max_names: 0,
            only_file: false,
        })
    };
    for refused in [ask(&[directory], false), ask(&[directory, inner], true)] {
        assert_eq!(cluster.run(refused).unwrap_err().code, ErrorCode::NotSupported);
    }
    assert!(delegated_tree(cluster.run(ask(&[directory], true))).is_partial);
    assert!(cluster.cost < 50, "{} records", cluster.cost);
    assert!(cluster.stat("large").unwrap().delegated && !cluster.stat("large/inner").unwrap().delegated);
    let page = |from: &'static str, before: &'static str| match cluster
        .query(query::Op::HashNames(HashNames { directory, from: from.into(), before: before.into() }))
    {
        Ok(answer::Result::NameHashes(page)) => (page.hashes, page.before),
        other => panic!("{other:?}"),
    };
    let hashes = |names: &[&str]| names.iter().map(|name| name_hash(name.as_bytes())).collect::<Vec<_>>();
    assert_eq!(page("", ""), (hashes(&["0000", "0001", "0002", "0003"]), "0004".into()));
    assert_eq!(page("0004", "0006"), (hashes(&["0004", "0005"]), "0006".into()));
    assert_eq!(page("9", ""), (hashes(&["inner"]), "".into()));
}
