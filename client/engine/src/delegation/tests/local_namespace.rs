//! The local namespace by itself: which delegations are returned together, and which attributes are local.

use bytes::Bytes;
use cairn_proto::fs::{FileKind, RenameMode};
use cairn_proto::{ErrorCode, fs};

use crate::delegation::local_namespace::{LocalError, LocalNamespace, Place};
use crate::types::messages::by_number;

fn name(directory: u64, name: &'static str) -> Place {
    (directory, name.into())
}

fn create(tree: &mut LocalNamespace, place: Place, inode: u64, kind: FileKind) {
    let attr = fs::Attr { inode, kind: kind.into(), ..Default::default() };
    tree.create(&place, attr, 0, Bytes::new(), 1).unwrap();
}

fn tree_of(directories: &[(u64, u64, &'static str)]) -> LocalNamespace {
    let mut tree = LocalNamespace::default();
    let attr = |inode| fs::Attr { inode, kind: FileKind::Directory.into(), nlink: 2, ..Default::default() };
    for &(parent, inode, own) in directories {
        match tree.is_directory(parent) {
            true => create(&mut tree, name(parent, own), inode, FileKind::Directory),
            false => tree.add_root(name(parent, own), attr(inode)),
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
    create(&mut tree, name(10, "f"), 12, FileKind::File);
    assert_eq!(tree.mark_returning(&[10], false), [10]);
    tree.forget(&[10]);
    assert_eq!(tree.inodes(), [11]);
    let place = name(10, "b");
    assert_eq!(tree.root_at(&place), Some(11));
    tree.root_moved(&place, name(1, "c"), 2);
    assert_eq!((tree.root_at(&place), tree.root_at(&name(1, "c"))), (None, Some(11)));
    let place = name(1, "c");
    tree.root_moved(&place, place.clone(), 3);
    assert_eq!(tree.root_at(&place), Some(11), "moved onto itself it stays");
    assert_eq!(tree.root_removed(&place), Some(11));
    assert!(tree.is_empty());
}

#[test]
fn directories_that_share_a_file_are_returned_together() {
    let mut tree = tree_of(&[(1, 10, "a"), (1, 20, "b"), (20, 21, "c"), (1, 30, "d")]);
    create(&mut tree, name(10, "f"), 40, FileKind::File);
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
    tree.forget(&[20, 21, 30]);
    assert_eq!(tree.inodes(), [10]);
}

#[test]
fn long_or_many_attributes_are_left_to_the_namenode() {
    let mut tree = tree_of(&[(1, 10, "a")]);
    let set = |name: String, length: usize| fs::SetXattr {
        at: Some(by_number(10)),
        name: name.into(),
        value: vec![7; length].into(),
        ..Default::default()
    };
    for number in 0..32 {
        assert!(tree.set_xattr(10, &set(format!("user.{number}"), 10), 1).unwrap().is_some());
    }
    let not_local = Err(LocalError::NotLocal);
    assert_eq!(tree.set_xattr(10, &set("user.32".into(), 10), 1), not_local);
    assert_eq!(tree.set_xattr(10, &set("user.1".into(), 60_000), 1), not_local);
    assert_eq!(tree.set_xattr(10, &set("system.other".into(), 1), 1), not_local);
    tree.note_remote_xattr(10);
    assert_eq!((tree.xattr_names(10), tree.xattr(10, b"user.1")), (None, None));
    assert_eq!(tree.set_xattr(10, &set("user.1".into(), 10), 1), not_local);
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
    let refused = tree.rmdir(&name(10, "b"), 5).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotEmpty);
}
