//! Delegations to a session with the rights of one user, whose client is not trusted.

use super::*;
use crate::accounting::portion::MAX_NAME_OVERDRAFT;

fn set_rights(cluster: &mut TestCluster, path: &str, uid: u32, mode: u32) {
    cluster
        .run(Op::SetAttr(SetAttr { at: at(path), uid: Some(uid), mode: Some(mode), ..SetAttr::default() }))
        .unwrap();
}

fn request(cluster: &mut TestCluster, directory: u64) -> Result<outcome::Result, Error> {
    cluster.cred = user(7);
    cluster.run(Op::DelegateTree(DelegateTree {
        inodes: vec![directory],
        shared: true,
        or_partial: true,
        max_names: 0,
        only_file: false,
    }))
}

fn creation(directory: u64, name: &str) -> Op {
    Op::Create(CreateFile { at: child(directory, name), uid: 7, gid: 7, ..CreateFile::default() })
}

#[test]
fn a_user_gets_only_own_inodes() {
    for (path, uid, mode, is_partial) in [
        ("a/b/f", 7, 0, Ok(false)),
        ("a/b/f", 8, 0o666, Ok(true)),
        ("a/b/f", 7, 0o4755, Ok(true)),
        ("a/b", 8, 0o777, Ok(true)),
        ("a/b", 7, 0o300, Ok(true)),
        ("a", 8, 0o1777, Err(ErrorCode::NotPermitted)),
    ] {
        let mut cluster = TestCluster::new();
        cluster.upgrade(FEATURE_LEVEL);
        let [top, _] = ["a", "a/b"].map(|path| cluster.mkdir(path).unwrap().inode);
        cluster.create("a/b/f").unwrap();
        ["a", "a/b", "a/b/f"].iter().for_each(|path| set_rights(&mut cluster, path, 7, 0o755));
        set_rights(&mut cluster, path, uid, mode);
        let granted = request(&mut cluster, top).map(|done| delegated_tree(Ok(done)).is_partial);
        assert_eq!(granted.map_err(|error| error.code), is_partial, "{path} {uid} {mode:o}");
    }
}

#[test]
fn delegated_operations_have_the_rights_of_their_user() {
    let (mut dir, _) = below_quotas();
    let (directory, foreign) = (dir.directory, dir.create("foreign"));
    set_rights(&mut dir.cluster, "outer/q/d", 7, 0o555);
    request(&mut dir.cluster, directory).unwrap();
    for (op, code) in [
        (creation(directory, "f"), ErrorCode::PermissionDenied),
        (
            Op::SetAttr(SetAttr { at: inode(foreign), size: Some(0), ..SetAttr::default() }),
            ErrorCode::PermissionDenied,
        ),
        (
            Op::SetAttr(SetAttr { at: inode(directory), uid: Some(8), ..SetAttr::default() }),
            ErrorCode::NotPermitted,
        ),
    ] {
        assert_eq!(dir.perform(op).unwrap_err().code, code);
    }
}

#[test]
fn beyond_its_portion_a_user_exceeds_a_quota_only_by_the_overdraft() {
    let (mut dir, quota) = below_quotas();
    set_rights(&mut dir.cluster, "outer/q/d", 7, 0o755);
    request(&mut dir.cluster, dir.directory).unwrap();
    assert!(dir.change_portion(quota, true).is_held);
    for number in 0..8 + MAX_NAME_OVERDRAFT {
        dir.perform(creation(dir.directory, &format!("f{number}"))).unwrap();
    }
    assert_eq!(dir.perform(creation(dir.directory, "more")).unwrap_err().code, ErrorCode::QuotaExceeded);
    dir.cluster.assert_sound();
}
