//! What the trash keeps after `Unlink` and `Rmdir`, and how it comes back.

mod expiry;
mod moments;
mod rights;
mod selections;
mod trees;

use cairn_proto::fs::{self, RemovedNames, RestoreRemoved};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::store::RemovedTotals;
use cairn_proto::{ErrorCode, trash};

use super::*;
use crate::levels::{LEVEL_0_3, LEVEL_0_4, LEVEL_0_5};
use crate::trash::selection::{Catalog, Contents, Reach, Selection, Step};
use crate::trash::{REACH_NS, sums};

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const KEEP: i64 = 100 * MINUTE;

/// Returns a cluster that keeps removed names of any age.
fn keeping() -> TestCluster {
    keeping_at(FEATURE_LEVEL)
}

fn keeping_at(level: u32) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.upgrade(level);
    turn_on(&mut cluster);
    cluster
}

fn turn_on(cluster: &mut TestCluster) {
    cluster.run(Op::SetTrash(fs::SetTrash { keep_ns: KEEP })).unwrap();
    cluster.run(setting(trash::UNLINKS_SETTING, Some(1))).unwrap();
    cluster.run(setting(trash::MIN_AGE_SETTING, Some(0))).unwrap();
    chmod(cluster, "", 0o777);
}

fn setting(name: &str, value: Option<u64>) -> Op {
    Op::ChangeSetting(fs::ChangeSetting { name: name.into(), value, uid: None })
}

fn mode_change(path: &str, mode: u32) -> Op {
    Op::SetAttr(fs::SetAttr { at: at(path), mode: Some(mode), ..Default::default() })
}

fn chmod(cluster: &mut TestCluster, path: &str, mode: u32) {
    cluster.run(mode_change(path, mode)).unwrap();
}

fn set_xattr(path: &str, name: &'static str, value: Vec<u8>) -> Op {
    Op::SetXattr(fs::SetXattr { at: at(path), name: name.into(), value: value.into(), ..Default::default() })
}

/// Makes directories, whose paths end with a slash, and files of 10 bytes.
fn make(cluster: &mut TestCluster, paths: &[&str]) {
    for path in paths {
        if path.ends_with('/') {
            cluster.mkdir(path).unwrap();
        } else {
            cluster.filled(path, 10).unwrap();
        }
    }
}

fn removal(remover: u64, path: &str) -> Op {
    match path.ends_with('/') {
        true => Op::Rmdir(fs::Rmdir { at: at(path), remover }),
        false => Op::Unlink(fs::Unlink { at: at(path), skip_trash: false, remover, is_journal: false }),
    }
}

/// Removes such paths from the last to the first, as a process that is not known.
fn remove(cluster: &mut TestCluster, paths: &[&str]) {
    remove_as(cluster, 0, paths);
}

/// Has a process remove such paths from the last to the first, and the leader close the files.
fn remove_as(cluster: &mut TestCluster, remover: u64, paths: &[&str]) {
    for path in paths.iter().rev() {
        cluster.run(removal(remover, path)).unwrap();
    }
    let inodes = cluster.view(|view| crate::unlinked(view, 0, 100).unwrap());
    cluster.leader(Op::Close(fs::CloseInodes { inodes })).unwrap();
    cluster.assert_sound();
}

fn below(path: &str) -> RemovedNames {
    RemovedNames { path: path.to_owned().into(), ..Default::default() }
}

fn list(cluster: &TestCluster, mut names: RemovedNames) -> fs::RemovalList {
    let mut removals = Vec::new();
    loop {
        let answered = cluster.query(query::Op::ListRemoved(names.clone())).unwrap();
        let answer::Result::Removals(page) = answered else { panic!("{answered:?}") };
        removals.extend(page.removals);
        names.cursor = page.next;
        if names.cursor.is_none() {
            return fs::RemovalList { removals, next: None, horizon: page.horizon };
        }
    }
}

fn pages(cluster: &TestCluster, path: &str) -> Vec<fs::Removal> {
    list(cluster, below(path)).removals
}

/// Removes a tree as `cairn rm` does.
fn discard(cluster: &mut TestCluster, path: &str) {
    cluster.run(Op::MoveToTrash(fs::MoveToTrash { at: at(path), no_directory: false })).unwrap();
}

fn catalog(cluster: &TestCluster, path: &str) -> Catalog {
    let answered = cluster.query(query::Op::ListTrash(fs::ListTrash::default())).unwrap();
    let answer::Result::Trash(trash) = answered else { panic!("{answered:?}") };
    Catalog::new(
        path.as_bytes(),
        &trash.items,
        &list(cluster, RemovedNames { each_name: true, ..below(path) }),
    )
}

/// Reads a directory of an item. It was at the path `former`.
fn read_contents(cluster: &TestCluster, directory: &str, former: &str, contents: &mut Contents) {
    let request = fs::ListDirectory { at: at(directory), ..Default::default() };
    let answer::Result::Listing(listing) = cluster.query(query::Op::List(request)).unwrap() else { panic!() };
    for entry in listing.entries {
        let [path, former] =
            [directory, former].map(|above| format!("{above}/{}", String::from_utf8_lossy(&entry.name)));
        let attr = cluster.stat(&path).unwrap();
        if attr.kind() == fs::FileKind::Directory {
            contents.add_directory(former.as_bytes(), attr.mtime_ns);
            read_contents(cluster, &path, &former, contents);
        } else {
            contents.add_file(former.as_bytes(), attr.mtime_ns, attr.ctime_ns);
        }
    }
}

/// Selects a path as the command does.
fn select(cluster: &TestCluster, path: &str) -> Option<Selection> {
    let mut catalog = catalog(cluster, path);
    loop {
        let selection = catalog.select(path.as_bytes(), None, Reach::Earlier)?;
        let Some(item) = catalog.unread_items(&selection).pop() else { return Some(selection) };

        let mut contents = Contents::default();
        let (above, _) = std::str::from_utf8(&item.path).unwrap().rsplit_once('/').unwrap();
        read_contents(cluster, &format!("/.trash/{}/{}", item.uid, item.number), above, &mut contents);
        catalog.set_contents(item, contents);
    }
}

/// Restores a selection as the command does, in place or to a path. Nothing may stay.
fn put_back(cluster: &mut TestCluster, selection: &Selection, to: &str) {
    let aim = |former: &[u8]| {
        (!to.is_empty()).then(|| format!("{to}{}", String::from_utf8_lossy(&former[selection.path.len()..])))
    };
    let parents = !to.is_empty();
    let mut cursor = None;

    for step in selection.steps() {
        let to = aim(step.path());
        let mut names = match step {
            Step::Names(names) => names,
            Step::Item { number, .. } => {
                let to = to.and_then(|to| at(&to));
                cluster
                    .run(Op::RestoreFromTrash(fs::RestoreFromTrash { item: number, to, parents }))
                    .unwrap();
                continue;
            }
        };

        let to = bytes::Bytes::from(to.unwrap_or_default());
        let op = |names| Op::RestoreRemoved(RestoreRemoved { names: Some(names), to: to.clone(), parents });
        while !names.numbers.is_empty() {
            let done = cluster.run(op(RemovedNames { cursor, ..names.clone() })).unwrap();
            let outcome::Result::RemovedStep(done) = done else { panic!("{done:?}") };
            assert_eq!(done.kept, []);
            names.numbers.drain(..done.passed as usize);
            cursor = Some(fs::RemovedCursor { first_inode: done.first_inode, ..Default::default() });
        }
    }
    cluster.assert_sound();
}

/// Returns the path and the number of names of each removal.
fn listed(cluster: &TestCluster) -> Vec<String> {
    let shown = |one: &fs::Removal| format!("{} {}", String::from_utf8_lossy(&one.path), one.names);
    sums::listed(pages(cluster, "/")).iter().map(shown).collect()
}

/// The number of names that steps have dealt with, and the errors of the others.
type Steps = (u64, Vec<ErrorCode>);

fn steps(cluster: &mut TestCluster, mut names: RemovedNames, op: impl Fn(RemovedNames) -> Op) -> Steps {
    let mut count = 0;
    let mut errors = Vec::new();
    loop {
        let done = cluster.run(op(names.clone())).unwrap();
        let outcome::Result::RemovedStep(step) = done else { panic!("{done:?}") };
        cluster.assert_sound();
        count += step.names;
        errors.extend(step.kept.into_iter().map(|kept| Error::from(kept.error.unwrap()).code));
        names.cursor = step.next;
        if names.cursor.is_none() {
            return (count, errors);
        }
    }
}

fn in_place(names: RemovedNames) -> Op {
    Op::RestoreRemoved(RestoreRemoved { names: Some(names), ..Default::default() })
}

fn restore(cluster: &mut TestCluster, path: &str) -> Steps {
    steps(cluster, below(path), in_place)
}

fn restore_to(cluster: &mut TestCluster, path: &str, to: &'static str) -> Steps {
    let op = |names| Op::RestoreRemoved(RestoreRemoved { names: Some(names), to: to.into(), parents: true });
    steps(cluster, below(path), op)
}

fn totals(cluster: &TestCluster) -> RemovedTotals {
    cluster.view(|view| crate::meta(view).unwrap().unwrap().removed.unwrap_or_default())
}

fn live_bytes(cluster: &TestCluster) -> u64 {
    cluster.view(|view| crate::stats(view).unwrap().live_bytes)
}

#[test]
fn a_tree_comes_back_with_its_attributes_and_links() {
    let cluster = &mut keeping();
    cluster.cred = user(5);
    let tree = ["d/", "d/a", "d/e/", "d/e/b", "d/e.txt", "d/void/", "d/empty", "d/hard", "d/soft"];
    make(cluster, &tree[..6]);
    cluster.create("d/empty").unwrap();
    cluster.run(Op::Link(fs::Link { from: at("d/a"), at: at("d/hard") })).unwrap();
    cluster.run(Op::Symlink(fs::Symlink { at: at("d/soft"), target: "a".into(), uid: 5, gid: 5 })).unwrap();
    for path in ["d/e", "d/a"] {
        cluster.run(set_xattr(path, "system.posix_acl_access", acl::list_of(0o750))).unwrap();
        cluster.run(set_xattr(path, "user.note", b"x".to_vec())).unwrap();
    }
    let state = |cluster: &TestCluster| {
        tree.map(|path| {
            let xattrs = cluster.query(query::Op::ListXattr(fs::ListXattr { at: at(path) })).unwrap();
            (Attr { inode: 0, ctime_ns: 0, version: 0, ..cluster.stat(path).unwrap() }, xattrs)
        })
    };
    let before = state(cluster);
    let inode = cluster.stat("d/a").unwrap().inode;
    let extents = cluster.extents(inode);

    remove(cluster, &tree);
    assert_eq!(listed(cluster), ["/d 9"]);
    assert_eq!(cluster.run(Op::Open(fs::OpenInode { inode })).unwrap_err().code, ErrorCode::Stale);
    assert_eq!((totals(cluster).bytes, totals(cluster).raw_bytes), (30, 90));

    cluster.cred = root();
    assert_eq!(restore(cluster, "/d"), (9, vec![]));
    assert_eq!(state(cluster), before);
    assert_eq!(cluster.extents(inode), extents);
    assert_eq!((totals(cluster).names, totals(cluster).bytes), (0, 0));
}

#[test]
fn one_file_brings_its_parents_and_the_rest_replaces_nothing() {
    let cluster = &mut keeping();
    let tree = ["d/", "d/e/", "d/e/a", "d/e/b", "d/e/c"];
    make(cluster, &tree);
    chmod(cluster, "d/e", 0o710);
    remove(cluster, &tree);
    assert_eq!(restore(cluster, "d/e/a"), (1, vec![]));
    assert_eq!(cluster.stat("d/e").unwrap().mode, 0o710);

    cluster.filled("d/e/b", 77).unwrap();
    assert_eq!(restore(cluster, "d"), (3, vec![ErrorCode::Exists]));
    assert_eq!(restore_to(cluster, "d/e/b", "new/b"), (1, vec![]));
    assert_eq!(["d/e/b", "new/b"].map(|path| cluster.stat(path).unwrap().size), [77, 10]);
}

#[test]
fn the_entries_of_a_remaining_directory_get_a_private_destination() {
    let cluster = &mut keeping();
    make(cluster, &["d/", "d/f"]);
    remove(cluster, &["d/f"]);
    for (to, expected) in [("missing/e", (0, vec![ErrorCode::NotFound])), ("e", (1, vec![]))] {
        let op =
            |names| Op::RestoreRemoved(RestoreRemoved { names: Some(names), to: to.into(), parents: false });
        assert_eq!(steps(cluster, below("d"), op), expected);
    }
    assert_eq!(cluster.stat("e").unwrap().mode, 0o700);
}

#[test]
fn an_earlier_removal_in_the_tree_stays_removed() {
    let cluster = &mut keeping();
    make(cluster, &["d/", "d/new", "d/old"]);
    remove(cluster, &["d/old"]);
    cluster.time_ns += REACH_NS;
    remove(cluster, &["d/", "d/new"]);
    let selection = select(cluster, "/d").unwrap();
    put_back(cluster, &selection, "");
    assert_eq!(listed(cluster), ["/d/old 1"]);
}

#[test]
fn later_removals_do_not_count_for_an_earlier_directory_at_their_path() {
    let cluster = &mut keeping();
    let tree = ["d/", "d/a", "d/z"];
    make(cluster, &tree);
    remove(cluster, &tree);
    make(cluster, &["d/", "d/b", "d/e/", "d/e/f"]);
    remove(cluster, &["d/b", "d/e/", "d/e/f"]);
    assert_eq!(listed(cluster), ["/d 3", "/d/e 2", "/d/b 1"]);
}

#[test]
fn version_0_4_keeps_no_young_file_and_an_old_file_keeps_its_young_directory() {
    let cluster = &mut keeping_at(LEVEL_0_4);
    cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
    make(cluster, &["old"]);
    cluster.create("empty").unwrap();
    cluster.time_ns += 2 * MINUTE;
    make(cluster, &["d/", "d/young", "e/"]);
    cluster
        .run(Op::SetAttr(fs::SetAttr { at: at("d/young"), mtime_ns: Some(1), ..Default::default() }))
        .unwrap();
    cluster.rename("old", "d/old", fs::RenameMode::Replace).unwrap();
    remove(cluster, &["d/", "d/young", "d/old", "e/", "empty"]);
    assert_eq!(listed(cluster), ["/empty 1", "/d 2"]);
    assert_eq!(live_bytes(cluster), 10);
}

#[test]
fn a_journal_that_was_removed_shortly_before_its_tree_does_not_come_back() {
    let cluster = &mut keeping();
    make(cluster, &["d/", "d/db", "d/journal"]);
    remove(cluster, &["d/journal"]);
    cluster.time_ns += MINUTE / 4;
    remove(cluster, &["d/", "d/db"]);
    assert_eq!(listed(cluster), ["/d 1", "/d 2"]);
}

#[test]
fn a_file_that_was_just_saved_by_a_rename_is_as_old_as_its_name() {
    let cluster = &mut keeping();
    cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
    make(cluster, &["document"]);
    cluster.time_ns += 2 * MINUTE;
    make(cluster, &["young"]);
    for name in ["document", "young"] {
        cluster.filled("temporary", 25).unwrap();
        cluster.rename("temporary", name, fs::RenameMode::Replace).unwrap();
    }
    remove(cluster, &["document", "young"]);
    expiry::pass(cluster, REACH_NS);
    assert_eq!(listed(cluster), ["/document 1"]);
    assert_eq!(restore(cluster, "document"), (1, Vec::new()));
    assert_eq!(cluster.stat("document").unwrap().size, 25);
}

#[test]
fn a_directory_comes_back_instead_of_a_later_placeholder() {
    for (path, lifetime_ns) in [("d", 0), ("d/f", 2 * MINUTE)] {
        let cluster = &mut keeping();
        cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
        make(cluster, &["d/", "d/f"]);
        chmod(cluster, "d", 0o750);
        cluster.time_ns += 2 * MINUTE;
        remove(cluster, &["d/", "d/f"]);

        make(cluster, &["d/"]);
        cluster.time_ns += lifetime_ns;
        remove(cluster, &["d/"]);
        assert!(restore(cluster, path).1.is_empty(), "{path}");
        assert_eq!(cluster.stat("d").unwrap().mode, 0o750, "{path}");
    }
}

#[test]
fn exempt_removals_are_for_good() {
    let cluster = &mut keeping();
    let paths = [".s3/", ".s3/key", ".hdfs-tokens/", ".hdfs-tokens/1", "scratch/d/", "scratch/d/f"];
    make(cluster, &["scratch/", "skipped", "stepped", "replaced", "new"]);
    make(cluster, &paths);
    cluster.run(set_xattr("scratch", trash::OPT_OUT_XATTR, Vec::new())).unwrap();
    cluster
        .run(Op::Unlink(fs::Unlink { at: at("skipped"), skip_trash: true, remover: 0, is_journal: false }))
        .unwrap();
    cluster.run(Op::RemoveTree(fs::RemoveTree { at: at("stepped"), ..Default::default() })).unwrap();
    cluster.rename("new", "replaced", fs::RenameMode::Replace).unwrap();
    remove(cluster, &paths);
    cluster.run(Op::SetTrash(fs::SetTrash { keep_ns: 0 })).unwrap();
    remove(cluster, &["replaced"]);
    assert_eq!((totals(cluster).names, live_bytes(cluster)), (0, 0));
}

#[test]
fn an_upgraded_cluster_keeps_nothing_until_it_is_told_to() {
    let cluster = &mut TestCluster::new();
    cluster.upgrade(LEVEL_0_3);
    cluster.run(Op::SetTrash(fs::SetTrash { keep_ns: KEEP })).unwrap();
    make(cluster, &["a", "b"]);
    let on = setting(trash::UNLINKS_SETTING, Some(1));
    assert_eq!(cluster.run(on.clone()).unwrap_err().code, ErrorCode::Invalid);
    cluster.upgrade(LEVEL_0_4);
    cluster.time_ns += 2 * MINUTE;
    remove(cluster, &["a"]);
    cluster.run(on).unwrap();
    remove(cluster, &["b"]);
    assert_eq!(listed(cluster), ["/b 1"]);
}

#[test]
fn an_open_file_has_no_links_and_outlasts_a_restore_and_a_purge() {
    let cluster = &mut keeping();
    let inode = cluster.filled("f", 10).unwrap();
    cluster.run(Op::Open(fs::OpenInode { inode })).unwrap();
    remove(cluster, &["f"]);
    let chunk = cluster.allocate();
    assert_eq!(cluster.commit(inode, vec![extent(10, chunk, 0, 5)]).unwrap().nlink, 0);
    assert_eq!(restore(cluster, "f"), (1, vec![]));
    assert_eq!(cluster.stat("f").unwrap().size, 15);

    remove(cluster, &["f"]);
    assert_eq!(steps(cluster, below("f"), Op::PurgeRemoved), (1, vec![]));
    assert_eq!(cluster.extents(inode).len(), 2);
    cluster.run(Op::Close(fs::CloseInodes { inodes: vec![inode] })).unwrap();
    remove(cluster, &[]);
    assert_eq!(live_bytes(cluster), 0);
}

#[test]
fn a_quota_is_free_at_once_and_holds_for_a_restore() {
    let cluster = &mut keeping();
    make(cluster, &["q/", "q/a"]);
    cluster.limit("q", None, Some(10)).unwrap();
    remove(cluster, &["q/a"]);
    make(cluster, &["q/b"]);
    assert_eq!(restore(cluster, "q"), (0, vec![ErrorCode::QuotaExceeded]));
    remove(cluster, &["q/b"]);
    assert_eq!(restore(cluster, "q/a"), (1, vec![]));
}

#[test]
fn snapshots_see_neither_a_restore_nor_a_purge() {
    let cluster = &mut keeping();
    let tree = ["d/e/", "d/e/f"];
    make(cluster, &["d/", "d/e/"]);
    let inode = cluster.create("d/e/f").unwrap().inode;
    let chunk = cluster.allocate();
    let extents: Vec<Extent> = (0..9).map(|index| extent(index * 2, chunk, index, 1)).collect();
    cluster.commit(inode, extents.clone()).unwrap();
    cluster.snapshot("d", "with").unwrap();
    remove(cluster, &tree);
    assert_eq!((totals(cluster).bytes, totals(cluster).raw_bytes), (9, 0), "a purge would free nothing");
    cluster.snapshot("d", "without").unwrap();

    assert_eq!(restore(cluster, "d"), (2, vec![]));
    assert_eq!(cluster.stat("d/.snapshot/without/e").unwrap_err().code, ErrorCode::NotFound);
    remove(cluster, &tree);
    assert_eq!(steps(cluster, below("/"), Op::PurgeRemoved), (2, vec![]));
    assert_eq!(cluster.extents(cluster.stat("d/.snapshot/with/e/f").unwrap().inode), extents);
}

#[test]
fn a_delegated_removal_is_kept_and_its_restore_waits_for_the_directory() {
    let mut dir = delegation::DelegatedDir::new();
    dir.cluster.upgrade(FEATURE_LEVEL);
    turn_on(&mut dir.cluster);
    dir.create("f");
    let inode = dir.cluster.stat("d").unwrap().inode;
    let unlink = fs::Unlink {
        at: Some(NodeRef { inode, path: "f".into() }),
        skip_trash: false,
        remover: 0,
        is_journal: false,
    };
    let unlink = dir.delegated_op(Op::Unlink(unlink));
    dir.send_up_to(0, vec![unlink]);
    assert_eq!(dir.cluster.run(in_place(below("d"))).unwrap_err().code, ErrorCode::Delegated);

    let returned =
        dir.delegated_op(Op::ReturnDelegations(fs::ReturnDelegations { directories: vec![inode] }));
    dir.send_up_to(0, vec![returned]);
    assert_eq!(restore(&mut dir.cluster, "d"), (1, vec![]));
}
