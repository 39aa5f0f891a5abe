//! Removal of trees, and the items that the leader frees before their time.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cairn_proto::fs::{FreeTrash, Link, OpenInode, RemovalMode, RemoveTree, SetAttr, SetXattr, TreeRemoved};

use super::*;
use crate::levels::{LEVEL_0_2, LEVEL_0_4, LEVEL_0_5};
use crate::namespace::removal::{MAX_CHECKED, MAX_REMOVED};
use crate::store::Table;
use crate::trash::expiry::{Search, Victims};
use crate::trash::walk::Walk;

impl TestCluster {
    fn removing(keep_ns: i64) -> TestCluster {
        let mut cluster = TestCluster::keeping();
        cluster.upgrade(LEVEL_0_2);
        cluster.run(Op::SetTrash(SetTrash { keep_ns })).unwrap();
        cluster
    }

    pub(super) fn fill(&mut self, directory: &str, files: usize) {
        self.mkdir(directory).unwrap();
        // In one entry of the log, which is much faster.
        let (session, uid) = (self.session, self.cred.uid);
        let command = |number| {
            self.seq += 1;
            let file = CreateFile {
                at: at(&format!("{directory}/{number}")),
                uid,
                gid: uid,
                ..CreateFile::default()
            };
            let (mutation, cred) = (Some(Mutation { op: Some(Op::Create(file)) }), Some(self.cred.clone()));
            Command { session, seq: self.seq, acked: self.seq - 1, mutation, cred, ..Command::default() }
        };
        let batch = CommandBatch {
            time_ns: self.time_ns,
            log_time_ns: None,
            commands: (0..files).map(command).collect(),
        };
        self.store.write(Durability::Applied, &mut |txn| crate::apply(txn, &batch).map(drop)).unwrap();
    }

    fn remove_step(
        &mut self,
        path: &str,
        mode: RemovalMode,
        last: &TreeRemoved,
    ) -> Result<TreeRemoved, Error> {
        let ask =
            RemoveTree { at: at(path), mode: mode.into(), inode: last.inode, cursor: last.cursor.clone() };
        match self.run(Op::RemoveTree(ask))? {
            outcome::Result::TreeRemoved(done) => Ok(done),
            other => panic!("{other:?}"),
        }
    }

    fn remove_tree(&mut self, path: &str, mode: RemovalMode) -> Result<TreeRemoved, Error> {
        self.remove_step(path, mode, &TreeRemoved::default())
    }

    /// Takes the leader's steps until there are none.
    pub(super) fn free(&mut self) {
        let search = std::cell::RefCell::new(Search::default());
        while let Some(step) = self.view(|view| search.borrow_mut().next(view, self.time_ns, 0).unwrap()) {
            self.leader(Op::FreeTrash(step)).unwrap();
        }
        self.assert_sound();
    }

    /// Purges the first files of a walk, as if datanodes needed their space.
    fn give_way(&mut self, files: usize) {
        let mut walk = Walk::default();
        let mut found = Vec::new();
        while !walk.is_done() {
            found.extend(walk.step(&*self.store.snapshot().unwrap()).unwrap());
        }

        let mut victims = Victims::default();
        found.into_iter().take(files).flat_map(|data| data.entries).for_each(|entry| victims.add(entry));
        while let Some(step) = victims.next(&*self.store.snapshot().unwrap()).unwrap() {
            self.leader(step).unwrap();
        }
        self.assert_sound();
    }

    /// Returns the number of rows that a call of a gateway's client adds, changes or removes.
    fn rows_changed_by(&mut self, op: Op) -> usize {
        let rows = |view: &dyn View| {
            let mut rows = BTreeMap::new();
            for table in Table::ALL {
                let mut add = |key: &[u8], value: &[u8]| {
                    rows.insert((table.name(), key.to_vec()), value.to_vec());
                    ControlFlow::Continue(())
                };
                view.scan(table, &[], &[], &mut add).unwrap();
            }
            rows
        };
        let before = self.view(rows);
        self.seq += 1;
        let (session, seq, mutation) = (self.session, self.seq, Some(Mutation { op: Some(op) }));
        opened(self.submit_command(Command { session, seq, call: seq, mutation, ..Command::default() }))
            .unwrap();
        let after = self.view(rows);
        let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
        keys.into_iter().filter(|key| before.get(key) != after.get(key)).count()
    }

    fn names_below(&self, path: &str) -> u64 {
        self.usage(path).unwrap().tree.unwrap().names
    }
}

fn kept(done: &TreeRemoved) -> Vec<(&[u8], ErrorCode)> {
    done.kept.iter().map(|kept| (&kept.path[..], Error::from(kept.error.clone().unwrap()).code)).collect()
}

#[test]
fn steps_go_on_behind_what_stays_and_only_in_the_same_tree() {
    let mut cluster = TestCluster::removing(0);
    cluster.mkdir("t").unwrap();
    cluster.fill("t/a", 1);
    cluster.snapshot("t/a", "s").unwrap();
    cluster.fill("t/b", MAX_REMOVED);
    cluster.run(Op::Link(Link { from: at("t/b/0"), at: at("link") })).unwrap();
    let open = cluster.stat("t/b/1").unwrap().inode;
    cluster.run(Op::Open(OpenInode { inode: open })).unwrap();
    let first = cluster.remove_tree("t", RemovalMode::Step).unwrap();
    assert_eq!((first.end, kept(&first)), (false, vec![(&b"a"[..], ErrorCode::Busy)]));
    assert_eq!(code(cluster.remove_step("t/b", RemovalMode::Step, &first)), ErrorCode::NotFound);
    let second = cluster.remove_step("t", RemovalMode::Step, &first).unwrap();
    assert_eq!((second.end, kept(&second)), (true, vec![(&b""[..], ErrorCode::NotEmpty)]));
    assert_eq!((cluster.names_below("t"), cluster.stat("link").unwrap().nlink), (1, 1));
    assert!(cluster.stat("t/a/.snapshot/s/0").is_ok());
    assert!(cluster.view(|view| crate::records::inode(view, open).unwrap()).is_some());
    cluster.assert_sound();
}

#[test]
fn a_directory_that_another_session_has_is_recalled_first() {
    let mut cluster = TestCluster::removing(0);
    cluster.fill("t", 2);
    cluster.run(Op::Mkdir(Mkdir { at: at("t/d"), delegate: true, ..Mkdir::default() })).unwrap();
    (cluster.session, cluster.seq) = (cluster.begin(), 0);
    assert_eq!(code(cluster.remove_tree("t", RemovalMode::AtOnce)), ErrorCode::TooLarge);
    for mode in [RemovalMode::Check, RemovalMode::Step] {
        let first = cluster.remove_tree("t", mode).unwrap();
        assert_eq!(code(cluster.remove_step("t", mode, &first)), ErrorCode::Delegated);
    }
    assert_eq!(cluster.names_below("t"), 1);
}

#[test]
fn a_large_tree_disappears_whatever_the_quota_and_the_leader_frees_it() {
    let mut cluster = TestCluster::removing(0);
    cluster.cred = user(7);
    cluster.fill("t", MAX_CHECKED);
    assert_eq!(code(cluster.remove_tree("t", RemovalMode::AtOnce)), ErrorCode::TooLarge);
    let first = cluster.remove_tree("t", RemovalMode::Check).unwrap();
    let checked = cluster.remove_step("t", RemovalMode::Check, &first).unwrap();
    assert!(!first.end && checked.end && checked.kept.is_empty());
    cluster.cred = root();
    cluster.run(Op::SetQuota(SetQuota { at: at(""), max_names: Some(5), ..SetQuota::default() })).unwrap();
    cluster.cred = user(7);
    cluster.remove_step("t", RemovalMode::Checked, &checked).unwrap();
    cluster.cred = root();
    assert_eq!(code(cluster.stat("t")), ErrorCode::NotFound);
    assert!(cluster.trash(true).unwrap().items.is_empty());
    cluster.free();
    assert_eq!(cluster.names_below(""), 2, "/.trash/0");
}

#[test]
fn a_tree_that_was_not_checked_loses_nothing_that_its_remover_may_not_remove() {
    let mut cluster = TestCluster::removing(0);
    cluster.cred = user(7);
    cluster.fill("t", MAX_REMOVED);
    cluster.cred = root();
    cluster.fill("t/theirs", 1);
    cluster.cred = user(7);
    assert_eq!(code(cluster.remove_tree("t", RemovalMode::AtOnce)), ErrorCode::PermissionDenied);
    cluster.remove_tree("t", RemovalMode::Checked).unwrap();
    cluster.free();
    cluster.cred = root();
    let item = cluster.trash(false).unwrap().items[0].item;
    assert!(cluster.stat(&format!(".trash/0/{item}/t/theirs/0")).is_ok());
}

#[test]
fn the_oldest_items_give_way_and_before_version_0_5_only_those_of_programs() {
    for (level, first_left, last_left) in [(LEVEL_0_4, ["/by hand", "/c"], 1), (LEVEL_0_5, ["/b", "/c"], 0)] {
        let mut cluster = TestCluster::removing(KEEP);
        cluster.upgrade(level);
        for name in ["by hand", "a", "b", "c"] {
            cluster.filled(name, 10).unwrap();
        }
        let by_hand = cluster.discard("by hand").unwrap().item;
        for name in ["a", "b", "c"] {
            cluster.remove_tree(name, RemovalMode::Entry).unwrap();
        }
        let left = |cluster: &TestCluster| -> Vec<_> {
            cluster.trash(true).unwrap().items.into_iter().map(|item| item.path).collect()
        };

        cluster.free();
        assert_eq!(left(&cluster).len(), 4);
        cluster.give_way(2);
        assert_eq!(left(&cluster), first_left);

        cluster.give_way(usize::MAX);
        let step = FreeTrash { items: vec![by_hand], for_space: true, leftovers: false };
        cluster.leader(Op::FreeTrash(step)).unwrap();
        assert_eq!(left(&cluster).len(), last_left);

        cluster.time_ns += KEEP;
        cluster.free();
        assert!(left(&cluster).is_empty());
    }
}

#[test]
fn an_item_does_not_give_way_for_a_file_that_has_another_name() {
    let mut cluster = TestCluster::removing(KEEP);
    cluster.upgrade(LEVEL_0_5);
    for (name, link) in [("a", "stays"), ("b", "goes")] {
        cluster.filled(name, 10).unwrap();
        cluster.run(Op::Link(Link { from: at(name), at: at(link) })).unwrap();
    }
    for name in ["a", "b", "goes"] {
        cluster.discard(name).unwrap();
    }

    cluster.give_way(usize::MAX);
    let left = cluster.trash(true).unwrap().items;
    assert_eq!(Vec::from_iter(left.into_iter().map(|item| item.path)), ["/a"]);
}

#[test]
fn the_trash_gets_no_file_that_has_nothing_to_keep() {
    let mut cluster = TestCluster::removing(KEEP);
    cluster.fill("d", 2);
    let note = SetXattr { at: at("d/1"), name: "user.note".into(), ..SetXattr::default() };
    cluster.run(Op::SetXattr(note)).unwrap();
    cluster.run(Op::Create(CreateFile { at: at("d/open"), lock_owner: 7, ..CreateFile::default() })).unwrap();
    for path in ["d/0", "d/1", "d/open"] {
        cluster.remove_tree(path, RemovalMode::Entry).unwrap();
    }
    let items: Vec<_> = cluster.trash(true).unwrap().items.into_iter().map(|item| item.path).collect();
    assert_eq!(items, ["/d/1", "/d/open"]);
    assert_eq!(cluster.names_below("d"), 0);
    cluster.assert_sound();
}

/// Each call has four rows for its outcome, and one for each directory above whose usage changes.
#[test]
fn calls_on_names_change_few_rows() {
    let mut cluster = TestCluster::removing(KEEP);
    cluster.fill("d", 2);
    for path in ["d/0", "d/1"] {
        let (file, chunk) = (cluster.stat(path).unwrap().inode, cluster.allocate());
        cluster.commit(file, vec![extent(0, chunk, 0, 10)]).unwrap();
    }
    cluster.discard("d/0").unwrap();
    let delete = |path| RemoveTree { at: at(path), mode: RemovalMode::Entry.into(), ..RemoveTree::default() };
    let calls = [
        Op::Create(CreateFile { at: at("d/new"), ..CreateFile::default() }),
        Op::Rename(Rename { from: at("d/new"), to: at("d/empty"), ..Rename::default() }),
        Op::RemoveTree(delete("d/empty")),
        Op::RemoveTree(delete("d/1")),
    ];
    assert_eq!(calls.map(|op| cluster.rows_changed_by(op)), [10, 9, 12, 18]);
}

#[test]
fn a_program_deletes_for_good_what_the_trash_has_no_room_for() {
    let mut cluster = TestCluster::removing(KEEP);
    cluster.mkdir(".trash").unwrap();
    cluster
        .run(Op::SetQuota(SetQuota { at: at(".trash"), max_names: Some(1), ..SetQuota::default() }))
        .unwrap();
    cluster.fill("t", 2);
    cluster.remove_tree("t", RemovalMode::AtOnce).unwrap();
    assert_eq!(cluster.names_below(""), 1);
    cluster.assert_sound();
}

#[test]
fn what_earlier_gateways_have_left_is_freed() {
    let mut cluster = TestCluster::removing(0);
    [".trash", ".trash/.removed", ".trash/.removed/gateway"]
        .into_iter()
        .for_each(|path| cluster.fill(path, 0));
    cluster.fill(".trash/.removed/gateway/tree", 3);
    cluster
        .run(Op::SetAttr(SetAttr {
            at: at(".trash/.removed/gateway/tree"),
            mode: Some(0),
            ..SetAttr::default()
        }))
        .unwrap();
    cluster.free();
    assert_eq!(cluster.names_below(".trash"), 6, "the gateway may be at work");
    cluster.time_ns += 600_000_000_000;
    cluster.free();
    assert_eq!(cluster.names_below(".trash"), 1, "/.trash/0");
}

#[test]
fn expiry_keeps_what_another_user_protects_and_goes_on_with_later_items() {
    let mut cluster = TestCluster::removing(KEEP);
    cluster.upgrade(cairn_proto::limits::FEATURE_LEVEL);
    cluster.cred = user(7);
    cluster.fill("t", MAX_REMOVED);
    cluster.fill("later", 1);
    cluster.cred = root();
    for (path, mode) in
        [("t/0 private", 0o700), ("t/z private", 0o700), ("t/team", 0o770), ("t/sticky", 0o1777)]
    {
        cluster.fill(path, 1);
        let give =
            cairn_proto::fs::SetAttr { at: at(path), gid: Some(50), mode: Some(mode), ..Default::default() };
        cluster.run(Op::SetAttr(give)).unwrap();
    }
    cluster.cred = cairn_proto::fs::Cred { groups: vec![50], ..user(7) };
    cluster.create("t/sticky/own").unwrap();
    let item = cluster.discard("t").unwrap().item;
    cluster.time_ns += 2 * KEEP;
    cluster.free();
    cluster.discard("later").unwrap();
    cluster.time_ns += 2 * KEEP;
    cluster.free();
    let items = cluster.trash(false).unwrap().items;
    assert_eq!(Vec::from_iter(items.iter().map(|it| (it.item, it.names, it.is_kept))), [(item, 7, true)]);
    cluster.restore(item, None, false).unwrap();
    cluster.cred = root();
    assert!(cluster.stat("t/0 private/0").is_ok() && cluster.stat("t/z private/0").is_ok());
    cluster.assert_sound();
}
