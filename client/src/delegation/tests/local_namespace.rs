//! The local namespace by itself: which delegations are returned together, and which attributes are local.

use bytes::Bytes;
use cairn_proto::fs::{FileKind, NodeRef, RenameMode};
use cairn_proto::{ErrorCode, fs};

use crate::delegation::local_namespace::{LocalNamespace, LocalXattrError, NewInode};

fn tree_of(directories: &[(u64, u64, &'static str)]) -> LocalNamespace {
    let mut tree = LocalNamespace::default();
    let attr = |inode| fs::Attr { inode, kind: FileKind::Directory.into(), nlink: 2, ..Default::default() };
    for &(parent, inode, name) in directories {
        let place = (parent, Bytes::from_static(name.as_bytes()));
        if tree.is_directory(parent) {
            let new_inode = NewInode { inode, kind: FileKind::Directory, ..NewInode::default() };
            tree.create(&place, new_inode, 1).unwrap();
        } else {
            tree.add_root(place, attr(inode));
        }
    }
    tree
}

#[test]
fn a_delegation_is_returned_with_those_of_subdirectories_and_parents() {
    let mut tree = tree_of(&[(1, 10, "a"), (10, 11, "b"), (11, 12, "c"), (1, 20, "d")]);
    assert_eq!(tree.mark_returning(&[11], true), [10, 11, 12]);
    assert!(tree.is_returning(12) && !tree.is_returning(20));
    assert!(tree.mark_returning(&[11], true).is_empty(), "being returned already");
    assert_eq!(tree.mark_returning(&[99, 20], false), [20]);
}

#[test]
fn a_subdirectory_of_a_returned_directory_is_a_root_and_found_by_its_name() {
    let mut tree = tree_of(&[(1, 10, "a"), (10, 11, "b")]);
    tree.create(
        &(10, Bytes::from_static(b"f")),
        NewInode { inode: 12, kind: FileKind::File, ..NewInode::default() },
        1,
    )
    .unwrap();
    assert_eq!(tree.mark_returning(&[10], false), [10]);
    let mut gone = tree.forget(&[10]);
    gone.sort_unstable();
    assert_eq!(gone, [10, 12]);
    let place = (10, Bytes::from_static(b"b"));
    assert_eq!(tree.root_at(&place), Some(11));
    tree.root_moved(&place, (1, Bytes::from_static(b"c")), 2);
    assert_eq!((tree.root_at(&place), tree.root_at(&(1, Bytes::from_static(b"c")))), (None, Some(11)));
    let place = (1, Bytes::from_static(b"c"));
    tree.root_moved(&place, place.clone(), 3);
    assert_eq!(tree.root_at(&place), Some(11), "moved onto itself it stays");
    assert_eq!(tree.root_removed(&place), Some(11));
    assert!(tree.is_empty());
}

#[test]
fn directories_that_share_a_file_are_returned_together() {
    let mut tree = tree_of(&[(1, 10, "a"), (1, 20, "b"), (20, 21, "c"), (1, 30, "d")]);
    let name = |directory, name: &'static str| (directory, Bytes::from_static(name.as_bytes()));
    tree.create(&name(10, "f"), NewInode { inode: 40, kind: FileKind::File, ..NewInode::default() }, 1)
        .unwrap();
    assert!(tree.may_link(40, 21) && !tree.may_link(40, 99));
    tree.link(40, &name(21, "g"), 2).unwrap();
    tree.record_use(10, 100);
    assert_eq!(tree.idle_since(50), [20, 30], "what shares a file with one in use stays");
    tree.rename(&name(21, "g"), &name(30, "g"), RenameMode::Replace, 3).unwrap();
    assert_eq!(tree.idle_since(50), [20, 21]);
    tree.unlink(&name(10, "f"), 4).unwrap();
    assert_eq!(tree.idle_since(50), [20, 21, 30], "it has one name left");
    assert_eq!(tree.directory_of(40), Some(30));
    tree.link(40, &name(21, "g"), 5).unwrap();
    assert_eq!(tree.mark_returning(&[30], false), [20, 21, 30]);
    assert!(tree.is_returning(40) && !tree.is_returning(10));
    let mut gone = tree.forget(&[20, 21, 30]);
    gone.sort_unstable();
    assert_eq!(gone, [20, 21, 30, 40]);
}

#[test]
fn long_or_many_attributes_are_left_to_the_namenode() {
    let mut tree = tree_of(&[(1, 10, "a")]);
    let set = |name: String, length: usize| fs::SetXattr {
        at: Some(NodeRef { inode: 10, path: Bytes::new() }),
        name: name.into(),
        value: vec![7; length].into(),
        ..Default::default()
    };
    for number in 0..32 {
        assert!(tree.set_xattr(10, &set(format!("user.{number}"), 10), true, 1).unwrap().is_some());
    }
    let not_local = Err(LocalXattrError::NotLocal);
    assert_eq!(tree.set_xattr(10, &set("user.32".into(), 10), true, 1), not_local);
    assert_eq!(tree.set_xattr(10, &set("user.1".into(), 60_000), true, 1), not_local);
    assert_eq!(tree.set_xattr(10, &set("system.other".into(), 1), true, 1), not_local);
    tree.note_remote_xattr(10);
    assert_eq!((tree.xattr_names(10), tree.xattr(10, b"user.1")), (None, None));
    assert_eq!(tree.set_xattr(10, &set("user.1".into(), 10), true, 1), not_local);
    assert_eq!(tree.set_xattr(10, &set("user.1".into(), 10), false, 1), not_local);
}

#[test]
fn a_directory_is_idle_only_with_those_around_it() {
    let mut tree = tree_of(&[(1, 10, "a"), (10, 11, "b"), (1, 20, "d")]);
    tree.record_use(10, 100);
    assert_eq!(tree.idle_since(50), [20]);
    tree.record_use(10, 10);
    tree.record_use(11, 100);
    assert_eq!(tree.idle_since(50), [10, 20]);
    tree.record_use(11, 10);
    assert_eq!(tree.idle_since(50), [10, 11, 20]);
}

#[test]
fn a_directory_that_still_has_something_stays() {
    let mut tree = tree_of(&[(1, 10, "a"), (10, 11, "b"), (11, 12, "c")]);
    let refused = tree.rmdir(&(10, Bytes::from_static(b"b")), 5).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotEmpty);
}
