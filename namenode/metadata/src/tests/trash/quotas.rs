//! The trash and the uploads are no way around a quota.

use cairn_proto::fs::{Link, RemoveXattr, RenameMode, SetAttr};

use super::*;
use crate::levels::{LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use crate::namespace::removal::MAX_REMOVED;
use crate::trash::charge::GRACE_NS;

/// Returns a cluster in which user 7 acts, and has `q` with a quota of 100 bytes.
fn with_quota(level: u32) -> TestCluster {
    let mut cluster = TestCluster::keeping();
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 24 * GRACE_NS })).unwrap();
    cluster.upgrade(level);
    cluster.cred = user(7);
    cluster.mkdir("q").unwrap();
    set_limit(&mut cluster, "q", None, 100);
    cluster
}

fn set_limit(cluster: &mut TestCluster, path: &str, names: Option<u64>, bytes: u64) {
    let caller = std::mem::replace(&mut cluster.cred, root());
    cluster.limit(path, names, Some(bytes)).unwrap();
    cluster.cred = caller;
}

fn removed(cluster: &mut TestCluster, path: &str, bytes: u64) -> u64 {
    cluster.filled(path, bytes).unwrap();
    cluster.discard(path).unwrap().item
}

/// Returns the items that the leader leaves after the grace period.
fn remaining(cluster: &mut TestCluster) -> Vec<u64> {
    cluster.time_ns += GRACE_NS;
    remaining_now(cluster)
}

fn remaining_now(cluster: &mut TestCluster) -> Vec<u64> {
    cluster.free();
    cluster.trash(false).unwrap().items.iter().map(|item| item.item).collect()
}

fn connect_as(cluster: &mut TestCluster, client: &str) {
    let open = OpenSession { client: client.into(), ..OpenSession::default() };
    match cluster.leader(Op::OpenSession(open)).unwrap() {
        outcome::Result::Session(new) => cluster.session = new.session,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_version_0_4_purges_the_oldest_items_of_a_quota_for_its_writes() {
    for (level, purged) in [(LEVEL_0_3, 0), (LEVEL_0_4, 3), (LEVEL_0_5, 0)] {
        let cluster = &mut with_quota(level);
        let mut expected = vec![removed(cluster, "elsewhere", 500)];
        let items = [40; 5].map(|bytes| removed(cluster, "q/f", bytes));
        expected.extend_from_slice(&items[purged..]);
        assert_eq!(remaining(cluster), expected);
    }
}

#[test]
fn items_outlast_a_copy_out_of_the_trash_and_a_failed_upload() {
    let cluster = &mut with_quota(LEVEL_0_4);
    let item = removed(cluster, "q/f", 100);
    cluster.filled("q/copy", 100).unwrap();
    assert_eq!(remaining_now(cluster), [item]);
    let copy = cluster.discard("q/copy").unwrap().item;
    cluster.purge(copy, false).unwrap();
    assert_eq!(remaining(cluster), [item]);

    let later = [100; 2].map(|bytes| removed(cluster, "q/f", bytes));
    assert_eq!(remaining_now(cluster), later, "there is no grace beyond twice the limit");
}

#[test]
fn an_outer_quota_and_an_inode_limit_count_items_too() {
    let cluster = &mut with_quota(LEVEL_0_4);
    cluster.mkdir("q/inner").unwrap();
    set_limit(cluster, "q/inner", Some(2), 1000);
    let items = [10; 3].map(|bytes| removed(cluster, "q/inner/f", bytes));
    assert_eq!(remaining(cluster), items[1..]);
    cluster.filled("q/f", 90).unwrap();
    assert_eq!(remaining(cluster), items[2..]);
}

#[test]
fn removals_restores_lower_limits_and_refused_writes_purge_nothing() {
    let cluster = &mut with_quota(LEVEL_0_4);
    let [old, restored, moved] = ["q/a", "q/b", "q/c"].map(|path| removed(cluster, path, 30));
    cluster.restore(restored, None, false).unwrap();
    assert_eq!(remaining(cluster), [old, moved]);
    cluster.rename(&format!(".trash/7/{moved}"), "q/by hand", RenameMode::Replace).unwrap();
    let refused = cluster.filled("q/large", 41).unwrap_err();
    assert_eq!(refused.detail, "/q would hold 1 B more than its limit of 100 B");

    set_limit(cluster, "q", None, 1);
    let new = cluster.discard("q/b").unwrap().item;
    assert_eq!(remaining(cluster), [old, new]);
}

#[test]
fn a_large_item_is_purged_to_its_end() {
    let cluster = &mut with_quota(LEVEL_0_4);
    cluster.fill("q/tree", MAX_REMOVED);
    cluster.filled("q/tree/!first", 90).unwrap();
    cluster.discard("q/tree").unwrap();
    let later = removed(cluster, "q/f", 20);
    assert_eq!(remaining(cluster), [later]);
}

#[test]
fn what_another_user_protects_stays_and_displaces_nothing() {
    let cluster = &mut with_quota(LEVEL_0_4);
    cluster.mkdir("q/tree").unwrap();
    cluster.cred = root();
    cluster.mkdir("q/tree/theirs").unwrap();
    cluster.filled("q/tree/theirs/f", 90).unwrap();
    cluster.cred = user(7);
    let kept = cluster.discard("q/tree").unwrap().item;
    let later = removed(cluster, "q/f", 20);
    assert_eq!(remaining(cluster), [kept, later]);
}

#[test]
fn a_file_that_grows_in_the_trash_stays_under_its_quota() {
    let cluster = &mut with_quota(LEVEL_0_4);
    let file = cluster.create("q/f").unwrap().inode;
    let item = cluster.discard("q/f").unwrap().item;
    let chunk = cluster.allocate();
    cluster.commit(file, vec![extent(0, chunk, 0, 100)]).unwrap();
    assert_eq!(remaining(cluster), [item]);
    cluster.commit(file, vec![extent(100, chunk, 100, 1)]).unwrap();
    assert!(remaining(cluster).is_empty());
    assert_eq!(code(cluster.commit(file, vec![extent(101, chunk, 101, 1)])), ErrorCode::QuotaExceeded);
}

#[test]
fn users_and_mounts_add_no_name_to_the_trash() {
    let cluster = &mut with_quota(LEVEL_0_4);
    let item = format!(".trash/7/{}", removed(cluster, "q/f", 1));
    cluster.create("q/g").unwrap();
    for (client, cred) in [("cairn-put@a:1", user(7)), ("cairn-mount@a:1", root())] {
        connect_as(cluster, client);
        cluster.cred = cred;
        let attempts = [
            cluster.create(".trash/7/new").map(drop),
            cluster.mkdir(&format!("{item}/new")).map(drop),
            cluster.run(Op::Link(Link { from: at("q/g"), at: at(".trash/7/new") })).map(drop),
            cluster.rename("q/g", ".trash/7/new", RenameMode::Replace),
            cluster.rename(&item, ".trash/7/new", RenameMode::Replace),
            cluster.rename(&item, "q/g", RenameMode::Exchange),
        ];
        assert_eq!(attempts.map(code), [ErrorCode::NotPermitted; 6], "{client}");
        removed(cluster, "q/f", 1);
    }
    cluster.assert_sound();
}

#[test]
fn only_gateways_write_among_the_uploads() {
    let cluster = &mut with_quota(LEVEL_0_4);
    cluster.cred = root();
    cluster.mkdir(".s3").unwrap();
    cluster.mkdir(".s3/uploads").unwrap();
    cluster
        .run(Op::SetAttr(SetAttr { at: at(".s3/uploads"), mode: Some(0o1733), ..SetAttr::default() }))
        .unwrap();
    cluster.cred = user(7);
    connect_as(cluster, "cairn-s3@a:1 0.3.0");
    cluster.mkdir(".s3/uploads/id").unwrap();
    let part = cluster.filled(".s3/uploads/id/00001", 10).unwrap();

    // The name of a gateway does not count with the certificate of one user.
    let mkdir = Mkdir { at: at(".s3/uploads/other"), uid: 7, gid: 7, ..Mkdir::default() };
    let command = Command {
        session: cluster.session,
        seq: cluster.seq + 1,
        mutation: Some(Mutation { op: Some(Op::Mkdir(mkdir)) }),
        is_one_user: true,
        ..Command::default()
    };
    assert_eq!(code(opened(cluster.submit_command(command))), ErrorCode::NotPermitted);

    connect_as(cluster, "cairn-put@a:1");
    let chunk = cluster.allocate();
    let record = RemoveXattr { at: at(".s3/uploads/id"), name: "user.cairn.s3.upload".into() };
    let attempts = [
        cluster.create(".s3/uploads/big").map(drop),
        cluster.commit(part, vec![extent(10, chunk, 0, 1)]).map(drop),
        cluster.run(Op::RemoveXattr(record)).map(drop),
    ];
    assert_eq!(attempts.map(code), [ErrorCode::NotPermitted; 3]);
    cluster.assert_sound();
}
