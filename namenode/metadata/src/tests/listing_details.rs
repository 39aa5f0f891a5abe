//! The details of listings: small layouts, and the absence of extended attributes.

use cairn_proto::fs::{CreateSnapshot, ListDirectory, ListWithXattr, Listing, SetAttr, SetXattr};

use super::*;

fn list(cluster: &TestCluster, path: &str, details: bool) -> Listing {
    match cluster.query(query::Op::List(ListDirectory { at: at(path), details, ..Default::default() })) {
        Ok(answer::Result::Listing(listing)) => listing,
        other => panic!("{other:?}"),
    }
}

/// Creates a file with extents of 10 bytes at these offsets, in a chunk of its own.
fn file(cluster: &mut TestCluster, path: &str, offsets: &[u64]) -> u64 {
    let (inode, chunk) = (cluster.create(path).unwrap().inode, cluster.allocate());
    let extent =
        |(&file_offset, n): (&u64, u64)| Extent { file_offset, chunk, chunk_offset: n * 10, length: 10 };
    cluster.commit(inode, offsets.iter().zip(0..).map(extent).collect()).unwrap();
    inode
}

fn with_layout(listing: &Listing) -> Vec<u64> {
    listing
        .details
        .iter()
        .filter(|details| !details.extents.is_empty())
        .map(|details| details.inode)
        .collect()
}

#[test]
fn a_listing_has_the_layouts_of_small_files_if_it_is_asked_to() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let small = file(&mut cluster, "d/small", &[0, 100]);
    file(&mut cluster, "d/large", &[5 << 20]);
    file(&mut cluster, "d/scattered", &[0, 100, 200, 300, 400, 500]);
    let listing = list(&cluster, "d", true);
    assert_eq!(with_layout(&listing), [small]);
    let details = listing.details.iter().find(|details| details.inode == small).unwrap();
    assert_eq!(details.extents, cluster.extents(small));
    assert_eq!(details.version, cluster.stat("d/small").unwrap().version);
    let [chunk] = &listing.chunks[..] else { panic!("{:?}", listing.chunks) };
    assert_eq!((chunk.chunk, chunk.replicas.len()), (details.extents[0].chunk, 3));
    let plain = list(&cluster, "d", false);
    assert_eq!((plain.entries.len(), plain.details.len(), plain.chunks.len()), (3, 0, 0));
}

#[test]
fn details_in_a_snapshot_follow_its_content_and_its_permissions() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let open = file(&mut cluster, "d/open", &[0]);
    file(&mut cluster, "d/secret", &[0]);
    let change = |path, mode, size| {
        Op::SetAttr(SetAttr { at: at(path), mode: Some(mode), size, ..Default::default() })
    };
    cluster.run(change("d/secret", 0o600, None)).unwrap();
    let extents = cluster.extents(open);
    let seq = cluster.snapshot("d", "s").unwrap().seq;

    cluster.run(change("d/secret", 0o644, None)).unwrap();
    cluster.run(change("d/open", 0o600, Some(0))).unwrap();
    cluster
        .run(Op::SetXattr(SetXattr { at: at("d/open"), name: "user.a".into(), ..Default::default() }))
        .unwrap();

    cluster.cred = user(1000);
    let listing = list(&cluster, "d/.snapshot/s", true);
    assert_eq!(with_layout(&listing), [cairn_proto::snapshot::number(seq, open)]);
    let (details, attr) = (&listing.details[0], listing.entries[0].attr.unwrap());
    assert_eq!((details.inode, details.version, details.no_xattrs), (attr.inode, attr.version, true));
    assert_eq!(details.extents, extents);
    assert_eq!(Vec::from_iter(listing.chunks.iter().map(|info| info.chunk)), [extents[0].chunk]);
}

#[test]
fn a_listing_names_no_chunk_of_a_file_that_the_caller_may_not_read() {
    let mut cluster = TestCluster::new();
    let (open, secret) = (file(&mut cluster, "open", &[0]), file(&mut cluster, "secret", &[0]));
    cluster.run(Op::SetAttr(SetAttr { at: at("secret"), mode: Some(0o600), ..Default::default() })).unwrap();
    assert_eq!(with_layout(&list(&cluster, "", true)), [open, secret]);
    cluster.cred = user(1000);
    let listing = list(&cluster, "", true);
    assert_eq!(with_layout(&listing), [open]);
    let chunks: Vec<u64> = listing.chunks.iter().map(|info| info.chunk).collect();
    assert_eq!(chunks, [cluster.extents(open)[0].chunk]);
}

#[test]
fn a_page_names_a_bounded_number_of_chunks() {
    let mut cluster = TestCluster::new();
    for number in 0..300 {
        let inode = cluster.create(&format!("{number:03}")).unwrap().inode;
        let extent = Extent { file_offset: 0, chunk: cluster.allocate(), chunk_offset: 0, length: 1 };
        cluster.commit(inode, vec![extent]).unwrap();
    }
    let listing = list(&cluster, "", true);
    assert_eq!((listing.entries.len(), listing.chunks.len(), with_layout(&listing).len()), (300, 256, 256));
}

#[test]
fn a_listing_tells_which_inodes_have_no_extended_attributes() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    let mut plain = Vec::new();
    for number in 0..24 {
        // Inodes of another directory lie in between.
        let path = if number % 4 == 3 { format!("{number:02}") } else { format!("d/{number:02}") };
        let inode = cluster.create(&path).unwrap().inode;
        if [0, 1, 3, 7, 8, 13, 22].contains(&number) {
            for name in ["user.a", "trusted.b"] {
                let set = SetXattr { at: at(&path), name: name.into(), ..Default::default() };
                cluster.run(Op::SetXattr(set)).unwrap();
            }
        } else if number % 4 != 3 {
            plain.push(inode);
        }
    }
    cluster.mkdir("d/inherits").unwrap();
    // As Linux encodes the list for the mode 0755.
    let entries = [1u8, 4, 0x20]
        .into_iter()
        .zip([7, 5, 5])
        .flat_map(|(tag, bits)| [tag, 0, bits, 0, 255, 255, 255, 255]);
    let value: bytes::Bytes = [2, 0, 0, 0].into_iter().chain(entries).collect();
    let expected = value.clone();
    let name = "system.posix_acl_default".into();
    cluster.run(Op::SetXattr(SetXattr { at: at("d/inherits"), name, value, ..Default::default() })).unwrap();
    let mut details = list(&cluster, "d", true).details;
    let inherits = details.pop().unwrap();
    assert!(inherits.no_xattrs && inherits.access_acl.is_empty() && inherits.default_acl == expected);
    assert_eq!(Vec::from_iter(details.iter().filter(|it| it.no_xattrs).map(|it| it.inode)), plain);
}

#[test]
fn extras_have_what_the_caller_may_read_as_far_as_there_is_room() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    for path in (0..40).map(|number| format!("d/{number:02}")) {
        cluster.create(&path).unwrap();
        for (name, length) in [("user.a", 60_000), ("trusted.b", 1)] {
            let set = SetXattr {
                at: at(&path),
                name: name.into(),
                value: vec![1; length].into(),
                ..Default::default()
            };
            cluster.run(Op::SetXattr(set)).unwrap();
        }
    }
    cluster.run(Op::SetAttr(SetAttr { at: at("d/00"), mode: Some(0o600), ..Default::default() })).unwrap();
    cluster.run(Op::CreateSnapshot(CreateSnapshot { at: at("d"), name: "s".into() })).unwrap();
    cluster.cred = user(1000);
    for path in ["d", "d/.snapshot/s"] {
        let list = Some(ListDirectory { at: at(path), ..Default::default() });
        let ask = query::Op::ListWithXattr(ListWithXattr { list, name: "user.none".into(), all: true });
        let Ok(answer::Result::ListingWithXattr(page)) = cluster.query(ask) else { panic!("{path}") };
        let lengths = |entry: usize| {
            Vec::from_iter(page.extras[entry].xattrs.iter().map(|it| it.value.as_ref().map(|it| it.len())))
        };
        assert_eq!((lengths(0), lengths(1)), (vec![None], vec![Some(60_000)]));
        assert_eq!((page.values.len(), page.extras.len()), (40, 35));
    }
}

#[test]
fn a_page_with_large_values_ends_early_and_the_next_has_the_rest() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    for path in (0..20).map(|number| format!("d/{number:02}")) {
        cluster.create(&path).unwrap();
        let set = SetXattr {
            at: at(&path),
            name: "user.a".into(),
            value: vec![1; 60_000].into(),
            ..Default::default()
        };
        cluster.run(Op::SetXattr(set)).unwrap();
    }
    for (after, entries, end) in [("", 18, false), ("17", 2, true)] {
        let list = Some(ListDirectory { at: at("d"), after: after.into(), ..Default::default() });
        let ask = query::Op::ListWithXattr(ListWithXattr { list, name: "user.a".into(), all: false });
        let Ok(answer::Result::ListingWithXattr(page)) = cluster.query(ask) else { panic!("{after}") };
        let listing = page.listing.unwrap();
        assert_eq!((listing.entries.len(), page.values.len(), listing.end), (entries, entries, end));
    }
}
