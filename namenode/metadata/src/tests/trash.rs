mod quotas;
mod removal;

use std::collections::BTreeSet;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ListTrash, MoveToTrash, PurgeTrash, Rename, RestoreFromTrash, SetQuota, SetTrash, TrashItem, TrashList,
    TrashPurged,
};

use super::*;
use crate::trash::expiry::expired;

const KEEP: i64 = 1_000_000;

impl TestCluster {
    fn keeping() -> TestCluster {
        let mut cluster = TestCluster::new();
        cluster.run(Op::SetTrash(SetTrash { keep_ns: KEEP })).unwrap();
        // All users may create entries in the root directory of these tests.
        let open = cairn_proto::fs::SetAttr { at: at(""), mode: Some(0o777), ..Default::default() };
        cluster.run(Op::SetAttr(open)).unwrap();
        cluster
    }

    pub(super) fn discard(&mut self, path: &str) -> Result<TrashItem, Error> {
        match self.run(Op::MoveToTrash(MoveToTrash { at: at(path), no_directory: false }))? {
            outcome::Result::Trash(item) => Ok(item),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn restore(&mut self, item: u64, to: Option<&str>, parents: bool) -> Result<String, Error> {
        match self.run(Op::RestoreFromTrash(RestoreFromTrash { item, to: to.and_then(at), parents }))? {
            outcome::Result::Trash(item) => Ok(String::from_utf8(item.path.to_vec()).unwrap()),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn trash(&self, all: bool) -> Result<TrashList, Error> {
        match self.query(query::Op::ListTrash(ListTrash { all, after: 0 }))? {
            answer::Result::Trash(list) => Ok(list),
            other => panic!("{other:?}"),
        }
    }

    fn purge(&mut self, item: u64, leader: bool) -> Result<TrashPurged, Error> {
        let op = Op::PurgeTrash(PurgeTrash { item });
        match if leader { self.leader(op) } else { self.run(op) }? {
            outcome::Result::TrashPurged(done) => Ok(done),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn next_inode(&self) -> u64 {
        self.view(|view| crate::records::meta(view).unwrap().unwrap().next_inode)
    }

    fn due(&self) -> Option<u64> {
        self.view(|view| expired(view, self.time_ns, 0).unwrap()).first().copied()
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorCode {
    result.unwrap_err().code
}

#[test]
fn restore_returns_a_discarded_directory_unchanged() {
    let mut cluster = TestCluster::keeping();
    cluster.mkdir("d").unwrap();
    let tree = cluster.mkdir("d/tree").unwrap();
    cluster.create("d/tree/f").unwrap();
    let item = cluster.discard("d/tree").unwrap();
    assert_eq!((&item.path[..], item.names), (&b"/d/tree"[..], 2));
    assert_eq!(code(cluster.stat("d/tree")), ErrorCode::NotFound);
    assert_eq!(cluster.stat(&format!(".trash/0/{}/tree", item.item)).unwrap().inode, tree.inode);
    cluster.assert_sound();
    assert_eq!(cluster.restore(item.item, None, false).unwrap(), "/d/tree");
    assert_eq!(cluster.stat("d/tree").unwrap().inode, tree.inode);
    assert!(cluster.trash(false).unwrap().items.is_empty());
    assert_eq!(code(cluster.restore(item.item, None, false)), ErrorCode::NotFound);
    cluster.assert_sound();
}

#[test]
fn names_never_collide_and_a_place_that_is_taken_or_gone_is_said() {
    let mut cluster = TestCluster::keeping();
    cluster.mkdir("d").unwrap();
    let items: Vec<u64> = (0..3)
        .map(|_| {
            cluster.create("d/f").unwrap();
            cluster.discard("d/f").unwrap().item
        })
        .collect();
    assert_eq!(items.iter().collect::<BTreeSet<_>>().len(), 3);
    cluster.create("d/f").unwrap();
    assert_eq!(code(cluster.restore(items[0], None, false)), ErrorCode::Exists);
    assert_eq!(cluster.restore(items[0], Some("d/g"), false).unwrap(), "/d/g");
    cluster.discard("d").unwrap();
    assert_eq!(code(cluster.restore(items[1], None, false)), ErrorCode::NotFound);
    assert_eq!(cluster.restore(items[1], None, true).unwrap(), "/d/f");
    assert_eq!(cluster.trash(false).unwrap().items.len(), 2);
    cluster.assert_sound();
}

#[test]
fn a_restore_follows_no_link_that_has_replaced_a_directory() {
    let mut cluster = TestCluster::keeping();
    cluster.upgrade(crate::levels::LEVEL_0_5);
    cluster.mkdir("d").unwrap();
    cluster.mkdir("private").unwrap();
    cluster.create("d/f").unwrap();
    let item = cluster.discard("d/f").unwrap().item;
    cluster.discard("d").unwrap();
    let link = cairn_proto::fs::Symlink { at: at("d"), target: "private".into(), uid: 7, gid: 7 };
    cluster.run(Op::Symlink(link)).unwrap();

    assert_eq!(code(cluster.restore(item, None, true)), ErrorCode::NotDirectory);
    assert_eq!(cluster.restore(item, Some("d/f"), false).unwrap(), "/private/f");
}

#[test]
fn it_is_off_at_first_and_takes_nothing_twice() {
    let mut cluster = TestCluster::new();
    cluster.create("f").unwrap();
    assert_eq!(code(cluster.discard("f")), ErrorCode::NotSupported);
    cluster.run(Op::SetTrash(SetTrash { keep_ns: KEEP })).unwrap();
    let item = cluster.discard("f").unwrap().item;
    for path in [".trash", ".trash/0", &format!(".trash/0/{item}/f")] {
        assert_eq!(code(cluster.discard(path)), ErrorCode::Invalid, "{path}");
    }
    cluster.assert_sound();
}

#[test]
fn each_user_has_a_trash_that_others_cannot_see() {
    let mut cluster = TestCluster::keeping();
    cluster.cred = user(7);
    cluster.create("f").unwrap();
    let item = cluster.discard("f").unwrap().item;
    cluster.cred = user(8);
    assert!(cluster.trash(false).unwrap().items.is_empty());
    assert_eq!(code(cluster.trash(true)), ErrorCode::NotPermitted);
    assert_eq!(code(cluster.restore(item, None, false)), ErrorCode::NotPermitted);
    assert_eq!(code(cluster.purge(item, false)), ErrorCode::NotPermitted);
    assert_eq!(code(cluster.stat(&format!(".trash/7/{item}/f"))), ErrorCode::PermissionDenied);
    assert_eq!(code(cluster.run(Op::SetTrash(SetTrash { keep_ns: 0 })).map(drop)), ErrorCode::NotPermitted);
    cluster.cred = user(7);
    cluster.mkdir("mine").unwrap();
    cluster.cred = user(8);
    cluster.create("g").unwrap();
    assert_eq!(code(cluster.discard("mine")), ErrorCode::PermissionDenied, "as a rename would be");
    cluster.cred = root();
    assert_eq!(cluster.trash(true).unwrap().items.len(), 1);
    cluster.restore(item, None, false).unwrap();
    cluster.assert_sound();
}

#[test]
fn trash_purges_an_expired_item_once_and_in_steps() {
    let mut cluster = TestCluster::keeping();
    cluster.mkdir("big").unwrap();
    cluster.mkdir("big/sub").unwrap();
    for number in 0..1500 {
        cluster.create(&format!("big/sub/{number}")).unwrap();
    }
    let big = cluster.discard("big").unwrap().item;
    cluster.create("young").unwrap();
    assert_eq!(cluster.due(), None);
    cluster.time_ns += KEEP - 100;
    let young = cluster.discard("young").unwrap().item;
    assert_eq!(cluster.purge(big, true).unwrap(), TrashPurged { names: 0, end: true }, "not yet");
    cluster.time_ns += 100;
    assert_eq!(cluster.due(), Some(big));
    assert_eq!(cluster.view(|view| expired(view, cluster.time_ns + KEEP, big).unwrap()), [young]);
    let first = cluster.purge(big, true).unwrap();
    assert!(!first.end && first.names == 1024, "{first:?}");
    assert_eq!(code(cluster.restore(big, None, false)), ErrorCode::NotFound);
    cluster.assert_sound();
    let second = cluster.purge(big, true).unwrap();
    assert_eq!(second, TrashPurged { names: 1500 + 3 - 1024, end: true });
    assert_eq!(cluster.purge(big, true).unwrap(), TrashPurged { names: 0, end: true }, "another leader's");
    assert_eq!(cluster.due(), None, "the other one is young");
    assert!(cluster.purge(young, false).unwrap().end, "its owner need not wait");
    cluster.assert_sound();
}

#[test]
fn trash_ignores_items_that_were_renamed_out_of_it() {
    let mut cluster = TestCluster::keeping();
    for name in ["a", "b"] {
        cluster.create(name).unwrap();
    }
    let (first, second) = (cluster.discard("a").unwrap().item, cluster.discard("b").unwrap().item);
    let rename = |from: String, to: &str| Op::Rename(Rename { from: at(&from), to: at(to), mode: 0 });
    cluster.run(rename(format!(".trash/0/{first}"), "kept")).unwrap();
    cluster.run(rename(format!(".trash/0/{second}/b"), "b")).unwrap();
    cluster.time_ns += KEEP;
    assert_eq!(cluster.due(), Some(second));
    assert!(cluster.purge(second, true).unwrap().end);
    assert_eq!(cluster.due(), None);
    assert!(cluster.stat("kept/a").is_ok() && cluster.stat("b").is_ok());
    cluster.assert_sound();
}

#[test]
fn discarding_makes_room_in_a_quota_and_restoring_needs_it() {
    let mut cluster = TestCluster::keeping();
    cluster.mkdir("q").unwrap();
    let limit = |path: &str, names| SetQuota { at: at(path), max_names: Some(names), ..SetQuota::default() };
    cluster.run(Op::SetQuota(limit("q", 1))).unwrap();
    cluster.create("q/f").unwrap();
    let item = cluster.discard("q/f").unwrap().item;
    cluster.create("q/f2").unwrap();
    assert_eq!(code(cluster.restore(item, None, false)), ErrorCode::QuotaExceeded);
    cluster.run(Op::SetQuota(limit(".trash", 3))).unwrap();
    assert_eq!(code(cluster.discard("q/f2")), ErrorCode::QuotaExceeded);
    assert!(cluster.stat("q/f2").is_ok());
    cluster.assert_sound();
}

#[test]
fn something_else_may_be_in_the_way() {
    let mut cluster = TestCluster::keeping();
    cluster.create("f").unwrap();
    cluster.cred = user(7);
    cluster.mkdir(".trash").unwrap();
    cluster.cred = root();
    let refused = cluster.discard("f").unwrap_err();
    assert!(refused.to_string().contains("/.trash is in the way"), "{refused}");
    assert!(cluster.stat("f").is_ok());
}

#[test]
fn trash_never_takes_a_users_directory_for_an_item() {
    let mut cluster = TestCluster::keeping();
    cluster.cred = user(7);
    cluster.create("first").unwrap();
    cluster.discard("first").unwrap();
    let next = cluster.next_inode();
    let taken = [next + 5, next + 6];
    let files = taken.map(|number| {
        cluster.mkdir(&format!(".trash/7/{number}")).unwrap();
        cluster.create(&format!(".trash/7/{number}/f")).unwrap().inode
    });
    cluster.create("f").unwrap();
    assert_eq!(cluster.next_inode(), taken[0]);
    let item = cluster.discard("f").unwrap().item;
    assert_eq!(item, taken[1] + 1);
    cluster.assert_sound();
    cluster.time_ns += KEEP;
    while let Some(due) = cluster.due() {
        cluster.purge(due, true).unwrap();
    }
    for (number, file) in taken.into_iter().zip(files) {
        assert_eq!(cluster.stat(&format!(".trash/7/{number}/f")).unwrap().inode, file);
        let chunk = cluster.allocate();
        cluster.commit(file, vec![extent(0, chunk, 0, 10)]).unwrap();
    }
    cluster.assert_sound();
}

#[test]
fn trash_purge_spares_items_of_a_renamed_trash_directory() {
    let mut cluster = TestCluster::keeping();
    cluster.create("a").unwrap();
    let item = cluster.discard("a").unwrap().item;
    let rename = Rename { from: at(".trash/0"), to: at("rescued"), mode: 0 };
    cluster.run(Op::Rename(rename)).unwrap();
    assert!(cluster.trash(true).unwrap().items.is_empty());
    assert_eq!(code(cluster.restore(item, None, false)), ErrorCode::NotFound);
    assert_eq!(code(cluster.purge(item, false)), ErrorCode::NotFound);
    cluster.time_ns += KEEP;
    assert_eq!(cluster.due(), Some(item));
    assert!(cluster.purge(item, true).unwrap().end);
    assert_eq!(cluster.due(), None);
    assert!(cluster.stat(&format!("rescued/{item}/a")).is_ok());
    cluster.assert_sound();
}

#[test]
fn a_move_of_a_file_refuses_a_directory_from_its_feature_level_on() {
    let mut cluster = TestCluster::keeping();
    let discard = |path| Op::MoveToTrash(MoveToTrash { at: at(path), no_directory: true });
    cluster.mkdir("d").unwrap();
    cluster.run(discard("d")).expect("as on namenodes that do not know the field");
    cluster.upgrade(crate::levels::FILE_DISCARDS);
    cluster.mkdir("d").unwrap();
    cluster.create("d/f").unwrap();
    assert_eq!(cluster.run(discard("d")).unwrap_err().code, ErrorCode::IsDirectory);
    cluster.run(discard("d/f")).unwrap();
    assert_eq!(cluster.trash(false).unwrap().items.len(), 2);
}

#[test]
fn a_user_cannot_purge_what_another_one_protects() {
    let mut cluster = TestCluster::keeping();
    cluster.upgrade(cairn_proto::limits::FEATURE_LEVEL);
    for (path, uid) in [("/theirs", 7), ("/theirs/d", 8), ("/own", 7), ("/own/d", 7)] {
        cluster.mkdir(path).unwrap();
        cluster.create(&format!("{path}/f")).unwrap();
        let mode = Some(if path.ends_with("/d") { 0o500 } else { 0o700 });
        let give = cairn_proto::fs::SetAttr { at: at(path), uid: Some(uid), mode, ..Default::default() };
        cluster.run(Op::SetAttr(give)).unwrap();
    }
    cluster.cred = user(7);
    let [theirs, own] = ["/theirs", "/own"].map(|path| cluster.discard(path).unwrap().item);
    assert!(cluster.purge(own, false).unwrap().end);
    assert_eq!(cluster.purge(theirs, false).unwrap_err().code, ErrorCode::PermissionDenied);
    assert_eq!(cluster.restore(theirs, None, false).unwrap(), "/theirs");
    cluster.assert_sound();
}
