//! How removed names go.

use cairn_proto::fs::{EventKind, ExpireRemoved};

use super::*;
use crate::trash::expiry::{MetadataSpace, next_expiry};

/// Takes the leader's next step. Returns whether there was one.
pub(super) fn expire_once(cluster: &mut TestCluster, space: MetadataSpace) -> bool {
    let Some(step) = cluster.view(|view| next_expiry(view, cluster.time_ns, space).unwrap()) else {
        return false;
    };

    let before = totals(cluster);
    cluster.leader(Op::ExpireRemoved(step)).unwrap();
    assert_ne!(totals(cluster), before);
    cluster.assert_sound();
    true
}

/// Lets time pass, and takes all steps that are due then.
pub(super) fn pass(cluster: &mut TestCluster, time_ns: i64) {
    cluster.time_ns += time_ns;
    while expire_once(cluster, MetadataSpace::Enough) {}
}

fn early_purges(cluster: &TestCluster) -> Vec<String> {
    let answered = cluster.query(query::Op::ListEvents(Default::default())).unwrap();
    let answer::Result::Events(list) = answered else { panic!("{answered:?}") };
    let events = list.events.into_iter().filter(|event| event.kind() == EventKind::TrashPurgedEarly);
    events.map(|event| event.name).collect()
}

#[test]
fn names_go_by_age_for_datanodes_and_for_a_full_namenode() {
    let cluster = &mut keeping();
    let files = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    make(cluster, &files);
    remove(cluster, &files[3..]);
    cluster.leader(Op::ExpireRemoved(ExpireRemoved { last: u64::MAX, ..Default::default() })).unwrap();
    assert_eq!(totals(cluster).names, 6, "the log's time decides");

    cluster.time_ns += KEEP;
    remove(cluster, &files[..3]);
    pass(cluster, 0);
    assert_eq!(listed(cluster), ["/c 1", "/b 1", "/a 1"]);
    assert!(early_purges(cluster).is_empty());

    let numbers = vec![pages(cluster, "/b")[0].last];
    cluster.leader(Op::ExpireRemoved(ExpireRemoved { numbers, ..Default::default() })).unwrap();
    assert_eq!(listed(cluster), ["/c 1", "/a 1"]);

    while expire_once(cluster, MetadataSpace::Full) {}
    assert_eq!((totals(cluster).names, live_bytes(cluster)), (0, 0));
    let causes = early_purges(cluster).join("\n");
    assert!(
        causes.contains("datanodes need their space") && causes.contains("a namenode is full"),
        "{causes}"
    );
}

#[test]
fn a_young_file_expires_early_unless_its_directory_follows() {
    let cluster = &mut keeping();
    cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
    make(cluster, &["old"]);
    cluster.time_ns += 2 * MINUTE;
    let tree = ["d/", "d/young", "d/e/", "d/e/young"];
    make(cluster, &tree);
    make(cluster, &["alone", "d/journal"]);
    cluster
        .run(Op::SetAttr(fs::SetAttr { at: at("alone"), mtime_ns: Some(1), ..Default::default() }))
        .unwrap();

    remove_as(cluster, 1, &["d/journal", "alone", "old"]);
    remove_as(cluster, 2, &tree);
    pass(cluster, REACH_NS - MINUTE);
    assert_eq!(listed(cluster), ["/old 1", "/alone 1", "/d/journal 1", "/d 4"]);

    pass(cluster, MINUTE);
    assert_eq!(listed(cluster), ["/old 1", "/d/journal 1", "/d 4"], "whoever has removed the directory");
    assert_eq!((totals(cluster).young_names, live_bytes(cluster)), (0, 40));
    assert!(early_purges(cluster).is_empty());
}

#[test]
fn temporary_files_stay_within_the_limit_and_displace_no_tree() {
    const LIMIT: u64 = 8;
    let cluster = &mut keeping();
    cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
    cluster.run(setting(trash::MAX_NAMES_SETTING, Some(LIMIT))).unwrap();
    let tree = ["d/", "d/a", "d/b", "d/e/", "d/e/c", "d/e/d", "d/e/f"];
    make(cluster, &tree);
    remove_as(cluster, 1, &tree);

    for number in 0..20 * LIMIT {
        let name = format!("temporary{number}");
        make(cluster, &[&name]);
        remove_as(cluster, 2, &[&name]);
        assert!(totals(cluster).names <= 2 * LIMIT);
    }

    assert!(totals(cluster).names <= LIMIT + LIMIT / 4);
    assert_eq!(restore(cluster, "d"), (7, vec![]));
    assert_eq!(early_purges(cluster).len(), 1, "one event stands for a minute");
}

#[test]
fn the_limit_holds_without_the_leader_and_a_file_goes_with_its_last_name() {
    let cluster = &mut keeping();
    cluster.run(setting(trash::MAX_NAMES_SETTING, Some(2))).unwrap();
    make(cluster, &["a", "b"]);
    cluster.run(Op::Link(fs::Link { from: at("b"), at: at("c") })).unwrap();
    remove(cluster, &["b", "a", "c"]);
    assert_eq!(listed(cluster), ["/a 1", "/b 1"]);
    assert_eq!(live_bytes(cluster), 20);

    cluster.run(setting(trash::MAX_NAMES_SETTING, Some(1))).unwrap();
    pass(cluster, 0);
    assert_eq!(listed(cluster), ["/b 1"]);
    assert_eq!(live_bytes(cluster), 10);
}
