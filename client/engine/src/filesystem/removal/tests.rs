//! Removals of trees by a user who may not remove all that is in them.

use futures::StreamExt;

use super::*;
use crate::filesystem::tests::Servers;
use crate::filesystem::{DirEntry, User};

/// Makes a directory `/home` that is open to all, and returns the files of user 7.
async fn user_with_home(root: &FileSystem) -> FileSystem {
    make(root, "/home", 0o777).await;
    FileSystem::new(root.cluster(), &User::new(7, 7))
}

async fn make(files: &FileSystem, path: &str, mode: u32) {
    files.create_dir(path).await.unwrap();
    let at = Some(Location::from(path).node().unwrap());
    files
        .cluster
        .set_attr(&files.cred, fs::SetAttr { at, mode: Some(mode), ..Default::default() })
        .await
        .unwrap();
}

async fn names(files: &FileSystem, path: &str) -> Vec<String> {
    let name = |entry: Result<DirEntry, _>| entry.unwrap().path().display().to_string();
    files.walk(path).await.unwrap().skip(1).map(name).collect().await
}

#[tokio::test]
async fn a_removal_follows_no_link_and_reports_each_entry_that_stays() {
    let servers = Servers::start().await;
    let root = &servers.connect(0).await;
    let user = &user_with_home(root).await;

    user.create_dir_all("/home/t/a/b").await.unwrap();
    user.create_dir("/home/other").await.unwrap();
    make(root, "/home/t/a/closed", 0o700).await;
    make(root, "/home/t/empty", 0o700).await;
    make(root, "/home/t/sticky", 0o1777).await;
    for (files, path) in [
        (user, "other/f"),
        (user, "t/a/b/f"),
        (user, "t/sticky/mine"),
        (root, "t/sticky/theirs"),
        (root, "t/a/closed/f"),
    ] {
        files.write(format!("/home/{path}"), "").await.unwrap();
    }
    user.symlink("/home/other", "/home/t/link").await.unwrap();
    assert_eq!(user.remove_dir_all("/home/other/f").await.unwrap_err().code, ErrorCode::NotDirectory);
    assert_eq!(user.remove_dir_all("/home/none").await.unwrap_err().code, ErrorCode::NotFound);
    let mut kept = Vec::new();
    user.remove_all("/home/t", |entry| kept.push((entry.path, entry.error.code))).await.unwrap();
    let expected = [
        ("/home/t/a/closed".into(), ErrorCode::PermissionDenied),
        ("/home/t/sticky/theirs".into(), ErrorCode::NotPermitted),
    ];
    assert_eq!(kept, expected);
    assert_eq!(names(root, "/home/t").await.len(), 5);
    assert_eq!(user.remove_dir_all("/home/t").await.unwrap_err().code, ErrorCode::PermissionDenied);
    root.remove_dir_all("/home/t").await.unwrap();
    assert_eq!(names(root, "/home").await, ["/home/other", "/home/other/f"]);
}

#[tokio::test]
async fn a_delete_takes_all_of_a_tree_or_nothing() {
    let servers = Servers::start().await;
    let root = &servers.connect(0).await;
    let user = &user_with_home(root).await;

    user.create_dir_all("/home/t/a").await.unwrap();
    make(root, "/home/t/z", 0o755).await;
    root.write("/home/t/z/f", "").await.unwrap();
    assert_eq!(user.delete_entry("/home/t").await.unwrap_err().code, ErrorCode::NotEmpty);
    assert_eq!(user.delete_tree("/home/t").await.unwrap_err().code, ErrorCode::PermissionDenied);
    assert_eq!(user.check_removal("/home/t").await.unwrap_err().path, PathBuf::from("/home/t/z"));
    root.delete_entry("/home/t/z/f").await.unwrap();
    root.cluster
        .create_snapshot(&root.cred, Location::from("/home/t/a").node().unwrap(), "s".into())
        .await
        .unwrap();
    assert_eq!(user.delete_tree("/home/t").await.unwrap_err().code, ErrorCode::Busy);
    assert_eq!(names(root, "/home/t").await.len(), 2);
    root.cluster
        .remove_snapshot(&root.cred, Location::from("/home/t/a").node().unwrap(), "s".into())
        .await
        .unwrap();
    let before = root.metadata("/home/t/a").await.unwrap();
    user.delete_tree("/home/t").await.unwrap();
    assert!(names(root, "/home").await.is_empty());
    assert_eq!(root.metadata(&before).await.unwrap_err().code, ErrorCode::Stale);
    assert_eq!(names(root, "/").await, ["/home"]);

    user.create_dir_all("/home/t/a").await.unwrap();
    assert!(!user.move_to_trash("/home/t").await.unwrap());
    root.cluster.set_trash(&root.cred, i64::MAX).await.unwrap();
    user.delete_tree("/home/t").await.unwrap();
    assert_eq!(user.cluster.trash(&user.cred, false).await.unwrap().items[0].names, 2);
}
