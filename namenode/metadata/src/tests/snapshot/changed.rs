//! The hints at the differences between snapshots. The client's tests of mirrors compare them with whole listings.

use std::collections::BTreeSet;

use cairn_proto::fs::{DirectoryInodes, ListChanged, ListInodes};

use super::*;

/// Returns the hints of all pages between two snapshots of `/t`, and the number of records read for them.
fn hints(cluster: &TestCluster, from: u64, to: u64) -> (Vec<DirectoryInodes>, u64) {
    cluster.view(|view| {
        let (view, mut all) = (Counting(view, Cell::new(0)), Vec::new());
        let mut request = ListChanged { at: at("/t"), from, to, ..Default::default() };
        loop {
            let query = Query { op: Some(query::Op::ListChanged(request.clone())) };
            let answer = crate::answer(&view, &root(), &query).unwrap();
            let Some(answer::Result::Changed(page)) = answer.result else { panic!("{answer:?}") };
            all.extend(page.directories);
            if page.next.is_empty() {
                return (all, view.1.get());
            }
            request.after = page.next;
        }
    })
}

#[test]
fn ten_changes_cost_the_same_in_a_tree_of_ten_times_the_size() {
    let [small, large] = [2, 20].map(|directories| {
        let mut cluster = TestCluster::new();
        cluster.mkdir("/t").unwrap();
        for directory in 0..directories {
            cluster.mkdir(&format!("/t/{directory}")).unwrap();
            (0..10).for_each(|file| _ = cluster.create(&format!("/t/{directory}/{file}")).unwrap());
        }
        let from = cluster.snapshot("/t", "a").unwrap().seq;
        let changed: BTreeSet<u64> =
            (0..10).map(|file| cluster.stat(&format!("/t/1/{file}")).unwrap().inode).collect();
        (0..10).for_each(|file| cluster.truncate(&format!("/t/1/{file}"), 1).unwrap());
        let to = cluster.snapshot("/t", "b").unwrap().seq;
        cluster.truncate("/t/0/0", 1).unwrap();
        let (hints, reads) = hints(&cluster, from, to);
        let hinted: BTreeSet<u64> = hints.into_iter().flat_map(|hint| hint.inodes).collect();
        assert_eq!(Vec::from_iter(&hinted - &changed), [cluster.stat("/t/1").unwrap().inode]);
        assert!(hinted.is_superset(&changed));
        reads
    });
    assert_eq!(small, large);
}

#[test]
fn a_directory_with_many_changed_names_is_to_be_listed_whole_and_other_trees_are_left_out() {
    let mut cluster = TestCluster::new();
    let top = cluster.mkdir("/t").unwrap().inode;
    cluster.mkdir("/other").unwrap();
    let from = cluster.snapshot("/t", "a").unwrap().seq;
    let foreign = cluster.snapshot("/other", "a").unwrap().seq;
    cluster.create("/other/f").unwrap();
    (0..20).for_each(|file| _ = cluster.create(&format!("/t/{file}")).unwrap());
    let to = cluster.snapshot("/t", "b").unwrap().seq;
    assert_eq!(
        hints(&cluster, to, from).0,
        [DirectoryInodes { directory: top, inodes: Vec::new(), all: true }]
    );
    let request = ListChanged { at: at("/t"), from, to: foreign, ..Default::default() };
    assert_eq!(code(cluster.query(query::Op::ListChanged(request))), ErrorCode::NotFound);
}

#[test]
fn a_listing_by_inodes_needs_the_permission_to_list() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("/t").unwrap();
    let inodes = ["/t/a", "/t/b"].map(|path| cluster.create(path).unwrap().inode);
    cluster.run(Op::SetAttr(SetAttr { at: at("/t"), mode: Some(0o711), ..Default::default() })).unwrap();
    let list = Some(ListDirectory { at: at("/t"), ..Default::default() });
    let ask = query::Op::ListInodes(ListInodes { list, inodes: vec![inodes[1]] });
    let Ok(answer::Result::Listing(listing)) = cluster.query(ask.clone()) else { panic!("no listing") };
    assert_eq!(listing.entries.iter().map(|entry| &entry.name[..]).collect::<Vec<_>>(), [b"b"]);
    cluster.cred = user(5);
    assert_eq!(code(cluster.query(ask)), ErrorCode::PermissionDenied);
}

#[test]
fn a_comparison_reads_nothing_of_earlier_snapshots_and_misses_nothing_that_a_purge_passes_on() {
    let [few, many] = [2, 20].map(|earlier| {
        let mut cluster = TestCluster::new();
        cluster.upgrade(cairn_proto::limits::FEATURE_LEVEL);
        cluster.mkdir("/t").unwrap();
        let paths = Vec::from_iter((0..20).map(|file| format!("/t/{file}")));
        let files: BTreeSet<u64> = paths.iter().map(|path| cluster.create(path).unwrap().inode).collect();
        for round in 0..earlier {
            cluster.snapshot("/t", &format!("earlier{round}")).unwrap();
            paths.iter().for_each(|path| cluster.truncate(path, round).unwrap());
        }
        let from = cluster.snapshot("/t", "from").unwrap().seq;
        cluster.snapshot("/t", "between").unwrap();
        paths.iter().for_each(|path| cluster.truncate(path, 99).unwrap());
        let to = cluster.snapshot("/t", "to").unwrap().seq;
        let reads = hints(&cluster, from, to).1;
        let mut request = ListChanged { at: at("/t"), from, to, ..Default::default() };
        let mut hinted = BTreeSet::new();
        while hinted.is_empty() || !request.after.is_empty() {
            let Ok(answer::Result::Changed(page)) = cluster.query(query::Op::ListChanged(request.clone()))
            else {
                panic!("no page")
            };
            if hinted.is_empty() {
                cluster.remove_snapshot("/t", "between").unwrap();
                cluster.purge_snapshots();
            }
            hinted.extend(page.directories.into_iter().flat_map(|hint| hint.inodes));
            request.after = page.next;
        }
        assert_eq!(hinted, files);
        reads
    });
    assert_eq!(few, many);
}
