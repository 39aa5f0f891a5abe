//! A removed tree comes back as it was when its removal began, or the restore names what is missing.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::fs::{ExpireRemoved, FileKind, Gap, GapCause};
use proptest::prelude::*;
use proptest::sample::Index;

use super::expiry::{expire_once, pass};
use super::*;
use crate::trash::expiry::MetadataSpace;
use crate::trash::selection::Loss;

/// The process that removes the tree.
const RM: u64 = 9;

/// What a restore has to bring back of an entry.
#[derive(Debug, Clone, PartialEq)]
struct Described {
    attr: Attr,
    max_bytes: Option<u64>,
}

/// Entries by path; that of a directory ends with a slash.
type Tree = BTreeMap<String, Described>;

fn read_tree(cluster: &TestCluster, path: &str, tree: &mut Tree) {
    let Ok(attr) = cluster.stat(path) else { return };
    let attr = Attr { ctime_ns: 0, version: 0, ..attr };
    if attr.kind() != FileKind::Directory {
        tree.insert(path.into(), Described { attr, max_bytes: None });
        return;
    }

    let max_bytes = cluster.usage(path).unwrap().tree.unwrap().max_bytes;
    tree.insert(format!("{path}/"), Described { attr: Attr { inode: 0, ..attr }, max_bytes });
    for name in NAMES {
        read_tree(cluster, &format!("{path}/{name}"), tree);
    }
}

fn tree_of(cluster: &TestCluster) -> Tree {
    let mut tree = Tree::new();
    read_tree(cluster, "/t", &mut tree);
    tree
}

/// Returns the directories of `after` that lack entries of `before`.
fn incomplete_directories(before: &Tree, after: &Tree) -> BTreeSet<String> {
    let missing = before.keys().filter(|path| !after.contains_key(*path));
    let parents = missing.map(|path| path.trim_end_matches('/').rsplit_once('/').unwrap().0);
    parents.filter(|parent| after.contains_key(&format!("{parent}/"))).map(str::to_owned).collect()
}

/// Restores a removal as the command of version 0.5.0 does, and returns its gaps.
fn restore_removal(cluster: &mut TestCluster, removal: &fs::Removal) -> Vec<Gap> {
    let fs::Removal { first, last, remover, .. } = *removal;
    let mut names = RemovedNames { path: removal.path.clone(), first, last, remover, ..Default::default() };
    let mut gaps = Vec::new();
    loop {
        let done = cluster.run(in_place(names.clone())).unwrap();
        let outcome::Result::RemovedStep(step) = done else { panic!("{done:?}") };
        assert_eq!(step.kept, []);
        gaps.extend(step.gaps);

        names.cursor = step.next;
        if names.cursor.is_none() {
            cluster.assert_sound();
            return crate::trash::level_13::summed(gaps).into_iter().filter(|gap| gap.entries > 0).collect();
        }
    }
}

/// Restores a path as the command does, and returns the directories that lack entries.
fn restore_latest(cluster: &mut TestCluster, path: &str) -> Vec<Loss> {
    let selection = select(cluster, path).unwrap();
    put_back(cluster, &selection, "");
    selection.losses
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

/// What programs do in the tree before its removal. A call that fails changes nothing.
#[derive(Debug, Clone)]
enum Work {
    Mkdir,
    Create { bytes: u64 },
    Symlink,
    Link(Index),
    Rename(Index),
    Remove { entry: Index, remover: u64 },
    Quota,
    Wait(i64),
}

/// Each step has a directory, and a name in it.
fn work() -> impl Strategy<Value = Vec<(Work, Index, Index)>> {
    let kind = prop_oneof![
        4 => Just(Work::Mkdir),
        6 => (0..3u64).prop_map(|bytes| Work::Create { bytes }),
        1 => Just(Work::Symlink),
        1 => any::<Index>().prop_map(Work::Link),
        2 => any::<Index>().prop_map(Work::Rename),
        4 => (any::<Index>(), 0..7u64).prop_map(|(entry, remover)| Work::Remove { entry, remover }),
        1 => Just(Work::Quota),
        1 => prop::sample::select(vec![SECOND, 2 * MINUTE, 11 * MINUTE]).prop_map(Work::Wait),
    ];
    prop::collection::vec((kind, any::<Index>(), any::<Index>()), 1..60)
}

fn do_work(cluster: &mut TestCluster, work: &Work, directory: Index, name: Index) {
    let paths = Vec::from_iter(tree_of(cluster).into_keys());
    let directories = Vec::from_iter(paths.iter().filter(|path| path.ends_with('/')));
    let directory = directory.get(&directories);
    let path = &format!("{directory}{}", name.get(&NAMES));

    match work {
        Work::Mkdir => _ = cluster.mkdir(path),
        Work::Create { bytes: 0 } => _ = cluster.create(path),
        Work::Create { bytes } => _ = cluster.filled(path, *bytes),
        Work::Symlink => {
            _ = cluster.run(Op::Symlink(fs::Symlink { at: at(path), target: "x".into(), uid: 0, gid: 0 }));
        }
        Work::Link(from) => {
            _ = cluster.run(Op::Link(fs::Link { from: at(from.get::<String>(&paths)), at: at(path) }))
        }
        Work::Rename(from) => _ = cluster.rename(from.get::<String>(&paths), path, fs::RenameMode::Replace),
        Work::Remove { entry, remover } if entry.index(paths.len()) > 0 => {
            let top = entry.get(&paths);
            let is_below = |path: &&String| *path == top || (top.ends_with('/') && path.starts_with(top));
            remove_as(cluster, *remover, &Vec::from_iter(paths.iter().filter(is_below).map(String::as_str)));
        }
        Work::Remove { .. } => {}
        Work::Quota => _ = cluster.limit(directory, None, Some(1_000)),
        Work::Wait(time_ns) => pass(cluster, *time_ns),
    }
}

#[derive(Debug, Clone)]
enum Shortage {
    /// Datanodes need the space of a removed file.
    Datanodes(Index),
    Namenode,
    NameLimit(u64),
}

/// Each shortage comes before the removal of an entry, or after the last one.
fn shortages() -> impl Strategy<Value = Vec<(Shortage, Index)>> {
    let kind = prop_oneof![
        4 => any::<Index>().prop_map(Shortage::Datanodes),
        1 => Just(Shortage::Namenode),
        1 => (1..20u64).prop_map(Shortage::NameLimit),
    ];
    prop::collection::vec((kind, any::<Index>()), 0..4)
}

fn suffer(cluster: &mut TestCluster, shortage: &Shortage) {
    match shortage {
        Shortage::Datanodes(victim) => {
            let next = |after| cluster.view(|view| crate::trash::names::first_after(view, after).unwrap());
            let all = std::iter::successors(next(0), |entry| next(entry.number()));
            let files =
                Vec::from_iter(all.filter(|entry| entry.record.bytes > 0).map(|entry| entry.number()));
            if !files.is_empty() {
                let step = ExpireRemoved { numbers: vec![*victim.get(&files)], ..Default::default() };
                cluster.leader(Op::ExpireRemoved(step)).unwrap();
            }
        }
        Shortage::Namenode => _ = expire_once(cluster, MetadataSpace::Full),
        Shortage::NameLimit(most) => _ = cluster.run(setting(trash::MAX_NAMES_SETTING, Some(*most))).unwrap(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_restore_equals_the_tree_or_names_each_directory_that_differs(
        work in work(),
        shortages in shortages(),
        pause_s in 0..10i64,
        later_minutes in 0..30i64,
    ) {
        let cluster = &mut keeping();
        cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
        make(cluster, &["t/", "t/a"]);
        work.iter().for_each(|(work, directory, name)| do_work(cluster, work, *directory, *name));
        let before = tree_of(cluster);

        let suffer_at = |cluster: &mut TestCluster, step| {
            let due = shortages.iter().filter(|(_, when)| when.index(before.len() + 1) == step);
            due.for_each(|(shortage, _)| suffer(cluster, shortage));
        };
        for (step, path) in before.keys().rev().enumerate() {
            suffer_at(cluster, step);
            remove_as(cluster, RM, &[path]);
            pass(cluster, pause_s * SECOND);
        }
        suffer_at(cluster, before.len());
        pass(cluster, later_minutes * MINUTE);

        // Nothing is left to restore if all has given way, or if the tree was just a new, empty directory.
        let own = Vec::from_iter(pages(cluster, "/t").into_iter().filter(|part| part.remover == Some(RM)));
        let Some(removal) = sums::joined(own).into_iter().max_by_key(|removal| removal.last) else {
            prop_assert!(!shortages.is_empty() || before.len() == 1);
            return Ok(());
        };

        let gaps = restore_removal(cluster, &removal);
        let after = tree_of(cluster);
        let named = BTreeSet::from_iter(gaps.iter().map(|gap| String::from_utf8_lossy(&gap.path).into_owned()));
        prop_assert_eq!(&named, &incomplete_directories(&before, &after));
        prop_assert_eq!(removal.missing > 0, !named.is_empty());
        prop_assert!(after.keys().all(|path| before.contains_key(path)), "{:?}", after.keys());

        prop_assert!(named.is_empty() || !shortages.is_empty());
        if named.is_empty() {
            prop_assert_eq!(after, before);
        }
    }
}

#[test]
fn a_restore_says_why_entries_are_missing() {
    let cluster = &mut keeping();
    let tree = ["t/", "t/exempt/", "t/exempt/f", "t/old/", "t/old/f", "t/purged/", "t/purged/f"];
    make(cluster, &tree);
    cluster.run(set_xattr("t/exempt", trash::OPT_OUT_XATTR, Vec::new())).unwrap();
    remove_as(cluster, RM, &["t/old/f"]);
    cluster.time_ns += 2 * MINUTE;
    remove_as(cluster, RM, &[&tree[..4], &tree[5..]].concat());

    steps(cluster, below("t/purged/f"), Op::PurgeRemoved);
    pass(cluster, KEEP - MINUTE);
    let lacks =
        |directory: &'static str, cause| Loss::Entries { directory: directory.into(), count: 1, cause };
    assert_eq!(
        restore_latest(cluster, "/t"),
        [
            lacks("/t/exempt", GapCause::Exempt),
            lacks("/t/old", GapCause::Expired),
            lacks("/t/purged", GapCause::Purged)
        ]
    );
}

#[test]
fn a_process_that_removes_one_path_twice_leaves_two_trees() {
    let cluster = &mut keeping();
    for file in ["t/a/b", "t/a/c"] {
        make(cluster, &["t/", "t/a/", file]);
        remove_as(cluster, RM, &["t/", "t/a/", file]);
    }
    assert_eq!(listed(cluster), ["/t 3", "/t 3"]);

    assert_eq!(restore_latest(cluster, "/t"), []);
    assert_eq!(Vec::from_iter(tree_of(cluster).into_keys()), ["/t/", "/t/a/", "/t/a/c"]);
}

#[test]
fn a_file_that_was_restored_by_itself_is_not_missing_from_its_tree() {
    let cluster = &mut keeping();
    let tree = ["t/", "t/a", "t/b"];
    make(cluster, &tree);
    remove_as(cluster, RM, &tree);

    assert_eq!(restore_to(cluster, "t/a", "a"), (1, vec![]));
    assert_eq!(restore_latest(cluster, "/t"), []);
}

#[test]
fn a_directory_comes_back_with_its_schedule() {
    let schedules =
        |cluster: &TestCluster| match cluster.query(query::Op::ListSchedules(fs::ListSchedules {})) {
            Ok(answer::Result::Schedules(list)) => {
                Vec::from_iter(list.schedules.iter().map(|found| (found.every_ms, found.keep)))
            }
            other => panic!("{other:?}"),
        };
    let cluster = &mut keeping();
    make(cluster, &["t/"]);
    cluster
        .run(Op::SetSchedule(fs::SetSchedule {
            at: at("t"),
            every_ms: 3_600_000,
            keep: 5,
            ..Default::default()
        }))
        .unwrap();

    remove(cluster, &["t/"]);
    assert_eq!(schedules(cluster), []);
    restore_latest(cluster, "/t");
    assert_eq!(schedules(cluster), [(3_600_000, 5)]);
}
