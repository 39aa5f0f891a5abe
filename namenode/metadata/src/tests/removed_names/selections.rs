//! What a path and a pattern select.

use cairn_proto::fs::{ExpireRemoved, GapCause};

use super::expiry::pass;
use super::*;
use crate::trash::selection::{Entry, Loss, Obstacle};

/// Returns a cluster with the default age of new files, in which these paths are old.
fn with_old(paths: &[&str]) -> TestCluster {
    let mut cluster = keeping();
    cluster.time_ns += 60 * MINUTE;
    cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
    make(&mut cluster, paths);
    cluster.time_ns += 20 * MINUTE;
    cluster
}

fn paths<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Vec<String> {
    let mut paths =
        Vec::from_iter(entries.into_iter().map(|entry| String::from_utf8_lossy(&entry.path).into_owned()));
    paths.sort();
    paths
}

fn selected(cluster: &TestCluster, path: &str) -> Vec<String> {
    paths(&select(cluster, path).unwrap().entries)
}

fn lacks(directory: &'static str, count: u64, cause: GapCause) -> Vec<Loss> {
    vec![Loss::Entries { directory: directory.into(), count, cause }]
}

fn give_way(cluster: &mut TestCluster, path: &str) {
    let numbers =
        Vec::from_iter(catalog(cluster, path).listed(path.as_bytes()).iter().map(|entry| entry.number));
    cluster.leader(Op::ExpireRemoved(ExpireRemoved { numbers, ..Default::default() })).unwrap();
    cluster.assert_sound();
}

#[test]
fn removals_through_three_doors_return_together() {
    let cluster = &mut with_old(&["d/", "d/a", "d/e/", "d/e/b", "d/c", "d/last"]);
    remove_as(cluster, 1, &["d/a"]);
    cluster.time_ns += 9 * MINUTE;
    discard(cluster, "d/e");
    cluster.time_ns += 9 * MINUTE;
    remove(cluster, &["d/c"]);
    discard(cluster, "d");

    let selection = select(cluster, "/d").unwrap();
    assert_eq!((&selection.losses, &selection.left_out), (&vec![], &vec![]));
    put_back(cluster, &selection, "");
    for path in ["d/a", "d/e/b", "d/c", "d/last"] {
        assert_eq!(cluster.stat(path).unwrap().size, 10, "{path}");
    }
}

#[test]
fn a_purge_takes_neither_earlier_removals_nor_the_items_below_its_path() {
    let cluster = &mut with_old(&["d/", "d/a", "d/b", "d/c"]);
    remove_as(cluster, 1, &["d/a"]);
    discard(cluster, "d/b");
    remove_as(cluster, 2, &["d/", "d/c"]);
    assert_eq!(
        paths(&catalog(cluster, "/d").select(b"/d", None, Reach::Purge).unwrap().entries),
        ["/d", "/d/c"]
    );
}

#[test]
fn a_removal_that_cannot_join_is_noted_and_selected_by_its_number() {
    for (path, obstacle) in [("d/other", Obstacle::LaterChange), ("d/a", Obstacle::SamePath)] {
        let cluster = &mut with_old(&["d/", "d/a", "d/b"]);
        remove_as(cluster, 1, &["d/a", "d/b"]);
        cluster.time_ns += SECOND;
        make(cluster, &[path]);
        remove_as(cluster, 2, &["d/", path]);

        let selection = select(cluster, "/d").unwrap();
        assert_eq!(paths(&selection.entries), ["/d".into(), format!("/{path}")]);
        let [left_out] = &selection.left_out[..] else { panic!("{selection:?}") };
        assert_eq!((left_out.names, left_out.obstacle), (2, obstacle));

        let earlier = catalog(cluster, "/d").select(b"/d", Some(left_out.number), Reach::Earlier).unwrap();
        assert_eq!(paths(&earlier.entries), ["/d", "/d/a", "/d/b"]);
    }
}

#[test]
fn a_command_with_a_process_for_each_file_is_undone_despite_a_writer() {
    let cluster = &mut with_old(&["d/", "d/a", "d/log", "d/z"]);
    remove_as(cluster, 1, &["d/a"]);
    let (log, chunk) = (cluster.stat("d/log").unwrap().inode, cluster.allocate());
    cluster.commit(log, vec![extent(10, chunk, 0, 1)]).unwrap();
    remove_as(cluster, 2, &["d/log"]);
    remove_as(cluster, 3, &["d/z"]);
    assert_eq!(selected(cluster, "/d"), ["/d/a", "/d/log", "/d/z"]);

    // A file that was created meanwhile never stood with them, and that is no success.
    make(cluster, &["d/later"]);
    remove_as(cluster, 4, &["d/later"]);
    let selection = select(cluster, "/d").unwrap();
    assert_eq!((paths(&selection.entries), selection.may_lack_removals), (vec!["/d/later".into()], true));
}

#[test]
fn an_mtime_in_the_future_is_no_write() {
    let cluster = &mut with_old(&["d/", "d/a", "d/b"]);
    cluster
        .run(Op::SetAttr(fs::SetAttr { at: at("d/b"), mtime_ns: Some(i64::MAX), ..Default::default() }))
        .unwrap();
    remove_as(cluster, 1, &["d/a"]);
    remove_as(cluster, 2, &["d/", "d/b"]);
    assert_eq!(selected(cluster, "/d"), ["/d", "/d/a", "/d/b"]);
}

#[test]
fn a_directory_gets_no_files_of_the_one_that_it_was_renamed_over() {
    let cluster = &mut with_old(&["d/", "d/current/", "d/current/old", "d/next/", "d/next/new"]);
    remove_as(cluster, 1, &["d/current/", "d/current/old"]);
    cluster.rename("d/next", "d/current", fs::RenameMode::Replace).unwrap();
    discard(cluster, "d");
    assert_eq!(selected(cluster, "/d"), ["/d"]);
}

#[test]
fn a_new_file_returns_if_it_existed_at_the_moment() {
    let cluster = &mut with_old(&["d/", "d/a", "d/z"]);
    make(cluster, &["d/before", "d/between"]);
    for (remover, path) in (1..).zip(["d/before", "d/a", "d/between", "d/z", "d/"]) {
        cluster.time_ns += SECOND;
        remove_as(cluster, remover, &[path]);
    }
    pass(cluster, 2 * REACH_NS);

    let selection = select(cluster, "/d").unwrap();
    assert_eq!(paths(&selection.entries), ["/d", "/d/a", "/d/between", "/d/z"]);
    assert_eq!((paths(&selection.new_files), selection.may_lack_new_files), (vec!["/d/before".into()], true));
    assert_eq!(catalog(cluster, "/d").select(b"/d", None, Reach::EarlierAndNew).unwrap().entries.len(), 5);
}

#[test]
fn a_process_that_resets_its_database_gets_no_earlier_log_back() {
    let cluster = &mut with_old(&["d/", "d/db-wal", "d/db"]);
    remove_as(cluster, 1, &["d/db-wal", "d/db"]);
    cluster.time_ns += SECOND;
    make(cluster, &["d/db"]);
    cluster.time_ns += SECOND;
    remove_as(cluster, 1, &["d/", "d/db"]);
    assert_eq!(selected(cluster, "/d"), ["/d", "/d/db"]);
}

#[test]
fn a_lock_file_does_not_split_the_removal_of_its_process() {
    let cluster = &mut with_old(&["d/", "d/a", "d/b"]);
    for path in ["d/a", "d/b"] {
        make(cluster, &["d/lock"]);
        remove_as(cluster, 1, &["d/lock", path]);
        cluster.time_ns += SECOND;
    }
    assert_eq!(selected(cluster, "/d"), ["/d/a", "/d/b", "/d/lock"]);
}

#[test]
fn a_pattern_leaves_out_what_went_with_an_earlier_file() {
    for removers in [[Some(1), Some(2)], [Some(1), Some(1)], [Some(0), Some(0)], [None, None]] {
        let cluster = &mut with_old(&["db", "db-wal", "db.backup"]);
        let take = |cluster: &mut TestCluster, remover, paths: &[&str]| match remover {
            Some(remover) => remove_as(cluster, remover, paths),
            None => paths.iter().for_each(|path| discard(cluster, path)),
        };
        take(cluster, removers[0], &["db", "db-wal"]);
        cluster.time_ns += SECOND;
        make(cluster, &["db"]);
        cluster.time_ns += SECOND;
        take(cluster, removers[1], &["db", "db.backup"]);

        let matches = catalog(cluster, "/").matches(|path| path.starts_with(b"/db"), Reach::Earlier);
        assert_eq!(paths(&matches.selected), ["/db", "/db.backup"], "{removers:?}");
        assert_eq!(paths(&matches.earlier), ["/db-wal"], "{removers:?}");
    }
}

#[test]
fn a_directory_whose_files_gave_way_is_no_success() {
    let cluster = &mut with_old(&["d/", "d/a", "d/b"]);
    remove_as(cluster, 1, &["d/a", "d/b"]);
    give_way(cluster, "/d");
    remove_as(cluster, 2, &["d/"]);
    assert_eq!(live_bytes(cluster), 0);
    assert_eq!(select(cluster, "/d").unwrap().losses, lacks("/d", 2, GapCause::Purged));

    let selection = catalog(cluster, "/d").select(b"/d", None, Reach::Purge).unwrap();
    for step in selection.purge_steps() {
        let Step::Names(names) = step else { panic!("{step:?}") };
        cluster.run(Op::PurgeRemoved(names)).unwrap();
    }
    assert_eq!(totals(cluster).names, 0, "a user's purge leaves no name");
}

#[test]
fn new_files_that_went_with_old_ones_are_missed_after_their_expiry() {
    let cluster = &mut with_old(&["d/", "d/old"]);
    make(cluster, &["d/new", "temporary"]);
    remove_as(cluster, 1, &["temporary"]);
    remove_as(cluster, 2, &["d/old", "d/new"]);
    pass(cluster, REACH_NS);

    assert_eq!(select(cluster, "/d").unwrap().losses, lacks("/d", 1, GapCause::Expired));
    assert_eq!(
        (totals(cluster).tombstones, live_bytes(cluster)),
        (1, 10),
        "the temporary file leaves nothing"
    );
}

#[test]
fn tombstones_stay_within_the_limit_and_displace_no_tree() {
    const LIMIT: u64 = 8;
    let tree = ["d/", "d/a", "d/b", "d/e/", "d/e/c"];
    let cluster = &mut with_old(&tree);
    cluster.run(setting(trash::MAX_NAMES_SETTING, Some(LIMIT))).unwrap();
    remove_as(cluster, 1, &tree);

    for number in 0..20 * LIMIT {
        let name = format!("temporary{number}");
        make(cluster, &[&name]);
        remove_as(cluster, 1, &[&name]);
        assert!(totals(cluster).names <= 2 * LIMIT);
    }
    let selection = select(cluster, "/d").unwrap();
    assert_eq!((selection.entries.len(), selection.losses), (5, vec![]));
}

#[test]
fn expiry_casts_doubt_only_on_a_tree_that_was_changed_just_before() {
    for (earlier, losses) in [("d/a", vec![Loss::Possible]), ("elsewhere", vec![])] {
        let cluster = &mut with_old(&["d/", "d/a", "d/b", "elsewhere"]);
        remove_as(cluster, 1, &[earlier]);
        cluster.time_ns += 5 * MINUTE;
        remove_as(
            cluster,
            2,
            &["d/", "d/a", "d/b"].into_iter().filter(|path| *path != earlier).collect::<Vec<_>>(),
        );
        pass(cluster, KEEP - MINUTE);
        assert_eq!(select(cluster, "/d").unwrap().losses, losses, "{earlier}");
    }
}

#[test]
fn only_its_own_path_lists_or_selects_a_journal() {
    for (level, kept) in [(FEATURE_LEVEL, 1), (LEVEL_0_5, 0)] {
        let cluster = &mut keeping_at(level);
        make(cluster, &["d/", "d/db", "d/db-journal"]);
        let unlink = fs::Unlink { at: at("d/db-journal"), skip_trash: true, remover: 1, is_journal: true };
        cluster.run(Op::Unlink(unlink)).unwrap();
        remove_as(cluster, 1, &["d/", "d/db"]);

        assert_eq!(listed(cluster), ["/d 2"]);
        let selection = catalog(cluster, "/d").select(b"/d", None, Reach::EarlierAndNew).unwrap();
        assert_eq!(
            (paths(&selection.entries), selection.losses),
            (vec!["/d".into(), "/d/db".into()], vec![])
        );
        assert_eq!(select(cluster, "/d/db-journal").map_or(0, |own| own.entries.len()), kept);
        assert_eq!(restore(cluster, "/d"), (2, vec![]), "nor does a client of version 0.5.0 get it");
    }
}

#[test]
fn removals_from_before_an_upgrade_join() {
    let cluster = &mut keeping_at(LEVEL_0_5);
    make(cluster, &["d/", "d/e/", "d/e/a", "d/b", "d/c"]);
    cluster.time_ns += MINUTE;
    remove_as(cluster, 1, &["d/e/", "d/e/a"]);
    discard(cluster, "d/c");
    remove_as(cluster, 2, &["d/", "d/b"]);
    cluster.upgrade(FEATURE_LEVEL);

    let selection = select(cluster, "/d").unwrap();
    put_back(cluster, &selection, "");
    assert_eq!(["d/e/a", "d/b", "d/c"].map(|path| cluster.stat(path).is_ok()), [true; 3]);
}

#[test]
fn numbers_select_nothing_that_a_user_could_not_have_removed() {
    let cluster = &mut with_old(&["d/", "d/secret"]);
    remove(cluster, &["d/secret"]);
    let Step::Names(names) = select(cluster, "/d").unwrap().steps().remove(0) else { panic!() };

    cluster.cred = user(6);
    assert!(select(cluster, "/d").is_none());
    assert_eq!(steps(cluster, names.clone(), in_place), (0, vec![ErrorCode::Stale]));
    assert_eq!(steps(cluster, names, Op::PurgeRemoved), (0, vec![]));
}

/// A selection compares the dates of different pages, and would miss files that seem to have gone before their own removal began.
#[test]
fn the_dates_of_a_listing_do_not_move_between_its_pages() {
    for step_ns in [-1, 1, -60 * MINUTE, 60 * MINUTE] {
        let tree = ["d/", "d/a", "d/b", "d/c", "d/e/", "d/e/f", "d/e/g", "d/e/h", "d/e/i", "d/z"];
        let cluster = &mut with_old(&tree);
        remove_as(cluster, 1, &tree);
        let names = RemovedNames { each_name: true, ..below("/d") };
        let steady = list(cluster, names.clone()).removals;

        let answered = cluster.query(query::Op::ListRemoved(names.clone())).unwrap();
        let answer::Result::Removals(first) = answered else { panic!("{answered:?}") };
        assert!(first.next.is_some());

        let log_time_ns = cluster.time_ns + SECOND;
        let entry =
            CommandBatch { time_ns: log_time_ns + step_ns, log_time_ns: Some(log_time_ns), commands: vec![] };
        cluster.store.write(Durability::Applied, &mut |txn| crate::apply(txn, &entry).map(drop)).unwrap();

        let rest = list(cluster, RemovedNames { cursor: first.next, ..names.clone() });
        assert_eq!([first.removals, rest.removals].concat(), steady, "a step of {step_ns} ns");
        assert_eq!(list(cluster, names).removals[0].last_ns, steady[0].last_ns + step_ns, "a new listing");
    }
}
