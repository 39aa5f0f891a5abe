use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Access, Mknod, RemoveXattr, SetAttr, SetXattr, Symlink};

use super::*;

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

fn encoded(entries: &[(u16, u16, u32)]) -> Vec<u8> {
    let mut bytes = 2u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    bytes
}

/// Encodes a list with these bits for its classes, and entries for user 7 and group 50.
pub(super) fn list_of(bits: u32) -> Vec<u8> {
    let class = |shift: u32| (bits >> shift & 7) as u16;
    encoded(&[
        (0x01, class(6), u32::MAX),
        (0x02, 7, 7),
        (0x04, 5, u32::MAX),
        (0x08, 6, 50),
        (0x10, class(3), u32::MAX),
        (0x20, class(0), u32::MAX),
    ])
}

fn minimal(bits: u32) -> Vec<u8> {
    let class = |shift: u32| (bits >> shift & 7) as u16;
    encoded(&[(0x01, class(6), u32::MAX), (0x04, class(3), u32::MAX), (0x20, class(0), u32::MAX)])
}

fn set(cluster: &mut TestCluster, path: &str, name: &'static str, value: Vec<u8>) -> Result<Attr, Error> {
    let request = SetXattr { at: at(path), name: name.into(), value: value.into(), ..SetXattr::default() };
    match cluster.run(Op::SetXattr(request))? {
        outcome::Result::Attr(attr) => Ok(attr),
        other => panic!("{other:?}"),
    }
}

fn chmod(cluster: &mut TestCluster, path: &str, mode: u32) -> Attr {
    let request = SetAttr { at: at(path), mode: Some(mode), ..SetAttr::default() };
    match cluster.run(Op::SetAttr(request)).unwrap() {
        outcome::Result::Attr(attr) => attr,
        other => panic!("{other:?}"),
    }
}

fn get(cluster: &TestCluster, path: &str, name: &'static str) -> Result<Vec<u8>, ErrorCode> {
    let request = cairn_proto::fs::GetXattr { at: at(path), name: name.into() };
    match cluster.query(query::Op::GetXattr(request)) {
        Ok(answer::Result::Bytes(bytes)) => Ok(bytes.to_vec()),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.code),
    }
}

fn may(cluster: &mut TestCluster, cred: Cred, path: &str, mask: u32) -> bool {
    let before = std::mem::replace(&mut cluster.cred, cred);
    let answered = cluster.query(query::Op::Access(Access { at: at(path), follow: true, mask }));
    cluster.cred = before;
    match answered {
        Ok(_) => true,
        Err(error) => {
            assert_eq!(error.code, ErrorCode::PermissionDenied);
            false
        }
    }
}

#[test]
fn chmod_and_acl_mask_stay_in_sync() {
    let mut cluster = TestCluster::new();
    cluster.create("f").unwrap();
    let attr = set(&mut cluster, "f", ACCESS, list_of(0o640)).unwrap();
    assert_eq!((attr.mode, attr.acl), (0o640, true));
    let attr = chmod(&mut cluster, "f", 0o4751);
    assert_eq!((attr.mode, attr.acl), (0o4751, true));
    assert_eq!(get(&cluster, "f", ACCESS), Ok(list_of(0o751)), "the group's own entry stays");
    let attr = set(&mut cluster, "f", ACCESS, minimal(0o604)).unwrap();
    assert_eq!((attr.mode, attr.acl), (0o4604, false));
    assert_eq!(get(&cluster, "f", ACCESS), Err(ErrorCode::NoAttribute));
    set(&mut cluster, "f", ACCESS, list_of(0o670)).unwrap();
    let remove = || Op::RemoveXattr(RemoveXattr { at: at("f"), name: ACCESS.into() });
    cluster.run(remove()).unwrap();
    cluster.run(remove()).expect("a list that is not there is no error");
    assert_eq!((cluster.stat("f").unwrap().mode, cluster.stat("f").unwrap().acl), (0o4670, false));
    cluster.assert_sound();
}

#[test]
fn lists_decide_for_everybody_but_the_owner_and_root() {
    let mut cluster = TestCluster::new();
    cluster.cred = user(1);
    cluster.cred.uid = 0;
    cluster.mkdir("d").unwrap();
    cluster.create("d/f").unwrap();
    chmod(&mut cluster, "d/f", 0o600);
    assert!(!may(&mut cluster, user(7), "d/f", 4));
    set(&mut cluster, "d/f", ACCESS, list_of(0o640)).unwrap();
    assert!(may(&mut cluster, user(7), "d/f", 4) && !may(&mut cluster, user(7), "d/f", 2));
    let in_fifty = Cred { uid: 9, gid: 9, groups: vec![50] };
    assert!(may(&mut cluster, in_fifty.clone(), "d/f", 4));
    assert!(!may(&mut cluster, user(9), "d/f", 4));
    assert!(may(&mut cluster, root(), "d/f", 7));
    // The list of the directory decides which users may search it.
    set(&mut cluster, "d", ACCESS, list_of(0o700)).unwrap();
    assert!(!may(&mut cluster, in_fifty.clone(), "d/f", 4));
    set(&mut cluster, "d", ACCESS, list_of(0o770)).unwrap();
    assert!(may(&mut cluster, user(7), "d/f", 4));
    assert!(!may(&mut cluster, in_fifty, "d/f", 4), "group 50 may read the directory but not search it");
    cluster.assert_sound();
}

#[test]
fn new_entries_inherit_and_the_umask_counts_only_without_a_list() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("d").unwrap();
    set(&mut cluster, "d", DEFAULT, list_of(0o750)).unwrap();
    let create = |path: &str| CreateFile { at: at(path), mode: 0o666, umask: 0o077, ..CreateFile::default() };
    cluster.run(Op::Create(create("d/f"))).unwrap();
    assert_eq!((cluster.stat("d/f").unwrap().mode, cluster.stat("d/f").unwrap().acl), (0o640, true));
    assert_eq!(get(&cluster, "d/f", DEFAULT), Err(ErrorCode::NoAttribute));
    cluster.run(Op::Create(create("f"))).unwrap();
    assert_eq!(cluster.stat("f").unwrap().mode, 0o600);
    let mkdir = Mkdir { at: at("d/e"), mode: 0o777, umask: 0o077, ..Mkdir::default() };
    cluster.run(Op::Mkdir(mkdir)).unwrap();
    assert_eq!(cluster.stat("d/e").unwrap().mode, 0o750);
    assert_eq!(get(&cluster, "d/e", DEFAULT), Ok(list_of(0o750)));
    let fifo = cairn_proto::fs::FileKind::Fifo.into();
    let mknod = Mknod { at: at("d/e/p"), kind: fifo, mode: 0o644, umask: 0o777, ..Mknod::default() };
    cluster.run(Op::Mknod(mknod)).unwrap();
    assert_eq!(cluster.stat("d/e/p").unwrap().mode, 0o640);
    let symlink = Symlink { at: at("d/l"), target: "x".into(), ..Symlink::default() };
    cluster.run(Op::Symlink(symlink)).unwrap();
    assert_eq!((cluster.stat("d/l").unwrap().mode, cluster.stat("d/l").unwrap().acl), (0o777, false));
    cluster.assert_sound();
}

#[test]
fn a_list_is_only_set_where_it_may_be_by_who_may() {
    let mut cluster = TestCluster::new();
    chmod(&mut cluster, "", 0o777);
    cluster.cred = user(5);
    cluster.create("f").unwrap();
    let code = |result: Result<Attr, Error>| result.unwrap_err().code;
    assert_eq!(code(set(&mut cluster, "f", DEFAULT, list_of(0o750))), ErrorCode::PermissionDenied);
    assert!(set(&mut cluster, "f", DEFAULT, Vec::new()).is_ok(), "nothing to inherit is no list");
    assert_eq!(code(set(&mut cluster, "f", ACCESS, b"nonsense".to_vec())), ErrorCode::NotSupported);
    let symlink = Symlink { at: at("l"), target: "f".into(), uid: 5, gid: 5 };
    cluster.run(Op::Symlink(symlink)).unwrap();
    assert_eq!(code(set(&mut cluster, "l", ACCESS, list_of(0o750))), ErrorCode::NotSupported);
    cluster.cred = user(6);
    assert_eq!(code(set(&mut cluster, "f", ACCESS, list_of(0o750))), ErrorCode::NotPermitted);
    cluster.assert_sound();
}

#[test]
fn a_list_set_from_outside_of_the_group_takes_its_bit_away() {
    let mut cluster = TestCluster::new();
    cluster.create("f").unwrap();
    chmod(&mut cluster, "f", 0o2755);
    assert_eq!(set(&mut cluster, "f", ACCESS, list_of(0o755)).unwrap().mode, 0o2755);
    let request = SetXattr {
        at: at("f"),
        name: ACCESS.into(),
        value: list_of(0o755).into(),
        drop_setgid: true,
        ..SetXattr::default()
    };
    cluster.run(Op::SetXattr(request)).unwrap();
    assert_eq!(cluster.stat("f").unwrap().mode, 0o755);
}
