//! Removed names show nobody what was hidden before.

use super::*;

/// Returns a cluster in which user 5 has removed these of `d/` and `d/f`, while `d` had this mode.
fn removed_from(mode: u32, paths: &[&str]) -> TestCluster {
    let mut cluster = keeping();
    cluster.cred = user(5);
    make(&mut cluster, &["d/", "d/f"]);
    chmod(&mut cluster, "d", mode);
    remove(&mut cluster, paths);
    cluster
}

#[test]
fn only_those_who_could_remove_a_name_list_restore_or_purge_it() {
    for (mode, names) in [(0o700, 0), (0o755, 0), (0o733, 0), (0o1777, 0), (0o777, 1)] {
        let cluster = &mut removed_from(mode, &["d/f"]);
        chmod(cluster, "d", 0o777);
        assert_eq!(listed(cluster), ["/d/f 1"]);
        cluster.cred = user(6);
        assert_eq!(listed(cluster).len() as u64, names, "{mode:o}");
        assert_eq!(restore_to(cluster, "d", "mine"), (names, vec![]), "{mode:o}");
        assert_eq!(steps(cluster, below("/"), Op::PurgeRemoved), (0, vec![]), "{mode:o}");
    }
}

#[test]
fn a_file_returns_to_an_opened_directory_only_on_request() {
    let cluster = &mut removed_from(0o700, &["d/f"]);
    chmod(cluster, "d", 0o755);
    assert_eq!(restore(cluster, "d/f"), (0, vec![ErrorCode::PermissionDenied]));
    assert_eq!(restore_to(cluster, "d/f", "d/f"), (1, vec![]));
}

#[test]
fn root_restores_neither_into_another_users_directory_nor_through_a_symlink() {
    let cluster = &mut removed_from(0o700, &["d/", "d/f"]);
    cluster.cred = root();
    cluster.run(Op::Mkdir(Mkdir { at: at("d"), mode: 0o700, uid: 6, gid: 6, ..Mkdir::default() })).unwrap();
    assert_eq!(restore(cluster, "d"), (0, vec![ErrorCode::PermissionDenied; 2]));

    cluster.rename("d", "other", fs::RenameMode::Replace).unwrap();
    cluster.run(Op::Symlink(fs::Symlink { at: at("d"), target: "other".into(), uid: 6, gid: 6 })).unwrap();
    assert_eq!(restore(cluster, "d"), (0, vec![ErrorCode::Exists, ErrorCode::NotDirectory]));
    assert_eq!(restore_to(cluster, "d", ".s3/keys"), (0, vec![ErrorCode::NotPermitted; 2]));
    assert_eq!(restore_to(cluster, "d", "e"), (2, vec![]));
    let restored = cluster.stat("e").unwrap();
    assert_eq!((restored.uid, restored.mode), (5, 0o700));
}

#[test]
fn a_chmod_between_the_removals_of_one_command_counts() {
    let cluster = &mut keeping();
    make(cluster, &["d/", "d/e/", "d/e/public", "d/e/private"]);
    chmod(cluster, "d/e", 0o777);
    let ops = [removal(0, "d/e/public"), mode_change("d", 0o700), removal(0, "d/e/private")];
    let mutations = ops.into_iter().map(|op| Mutation { op: Some(op) }).collect();
    cluster.run(Op::Transaction(fs::Transaction { expected: Vec::new(), mutations })).unwrap();
    cluster.cred = user(6);
    assert_eq!(listed(cluster), ["/d/e/public 1"]);
}

#[test]
fn a_removed_hard_link_leads_to_neither_later_content_nor_later_rights() {
    let truncation = Op::SetAttr(fs::SetAttr { at: at("private/f"), size: Some(5), ..Default::default() });
    for change in [None, Some(truncation), Some(mode_change("private/f", 0o666))] {
        let cluster = &mut keeping();
        make(cluster, &["private/", "private/f"]);
        chmod(cluster, "private", 0o700);
        cluster.run(Op::Link(fs::Link { from: at("private/f"), at: at("shown") })).unwrap();
        remove(cluster, &["shown"]);
        if let Some(change) = change {
            cluster.run(change).unwrap();
            remove(cluster, &["private/f"]);
        }
        cluster.cred = user(6);
        assert_eq!(restore(cluster, "shown"), (0, vec![ErrorCode::PermissionDenied]));
    }
}

#[test]
fn a_public_tree_does_not_fill_another_users_directory() {
    let cluster = &mut removed_from(0o755, &["d/", "d/f"]);
    cluster.cred = user(6);
    cluster.mkdir("d").unwrap();
    cluster.cred = root();
    assert_eq!(restore(cluster, "d"), (0, vec![ErrorCode::PermissionDenied; 2]));
}

#[test]
fn only_the_owner_of_a_directory_opts_out() {
    let cluster = &mut keeping();
    cluster.cred = user(6);
    let refused = cluster.run(set_xattr("", trash::OPT_OUT_XATTR, Vec::new())).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotPermitted);
}
