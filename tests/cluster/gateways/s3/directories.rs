//! Which directories are listed as keys, and which of them a deletion removes.

use super::client::S3;
use crate::support::{Cluster, text};

const PRIVATE: (&str, &str) = ("x-amz-acl", "private");

/// One cluster for all cases. Each has a bucket of its own.
#[test]
fn a_deletion_removes_only_directories_that_nobody_has_set_up() {
    let (cluster, root) = S3::up();
    let [anna, carl] = ["anna", "carl"].map(|name| root.with_key(&cluster, &["--user", name]));
    cluster.ok(&["mkdir", "/mounted", "/settings", "/homes", "/own"]);

    a_tree_from_a_mount_has_only_its_files_as_keys(&cluster, &root);
    settings_outlive_the_key(&cluster, &root);
    a_user_empties_a_directory_that_she_may_not_remove(&cluster, &anna);
    what_a_put_has_given_goes_with_its_key(&cluster, &anna, &carl);
}

#[track_caller]
fn delete(s3: &S3, key: &str) {
    assert_eq!(s3.send("DELETE", key, &[], b"").status, 204, "{key}");
}

fn a_tree_from_a_mount_has_only_its_files_as_keys(cluster: &Cluster, root: &S3) {
    let tree = cluster.scratch("t");
    std::fs::create_dir_all(tree.join("day")).unwrap();
    std::fs::write(tree.join("day/part"), "x").unwrap();
    cluster.ok(&["put", text(&tree), "/mounted/"]);
    cluster.ok(&["chmod", "-R", "755", "/mounted"]);
    let keys = || root.get("/mounted").ok().all("Key");
    assert_eq!(keys(), ["t/day/part"]);

    // Hadoop deletes the keys of the parents whenever it writes an object.
    for key in ["/mounted/t/day/", "/mounted/t/", "/mounted/t/day/part"] {
        delete(root, key);
    }
    assert_eq!(keys(), ["t/day/"]);

    // The second is how rclone names the top of what it purges.
    for key in ["/mounted/t/day/", "/mounted/t//"] {
        delete(root, key);
    }
    assert_eq!(cluster.ok(&["ls", "/mounted"]), "");
}

fn settings_outlive_the_key(cluster: &Cluster, root: &S3) {
    let settings: [(&str, &[&str]); 9] = [
        ("attribute", &["dfs", "-setfattr", "-n", "user.a", "-v", "1", "DIR"]),
        ("default-list", &["dfs", "-setfacl", "-m", "default:user:7001:r--", "DIR"]),
        ("list", &["dfs", "-setfacl", "-m", "user:7001:r-x", "DIR"]),
        ("mode", &["chmod", "700", "DIR"]),
        ("owner", &["chown", "7000:7100", "DIR"]),
        ("policy", &["policy", "set", "2x", "DIR"]),
        ("quota", &["quota", "set", "--bytes", "1K", "DIR"]),
        ("schedule", &["snapshot", "schedule", "DIR", "--every", "1d", "--keep", "2"]),
        ("snapshot", &["snapshot", "create", "DIR", "s"]),
    ];
    for (name, command) in settings {
        let directories = ["made", "put", "implicit"].map(|origin| format!("/settings/{name}-{origin}"));
        cluster.ok(&["mkdir", "-m", "755", &directories[0]]);
        root.put(&format!("{}/", directories[1]), b"");

        for directory in &directories {
            let [key, object] = ["/", "/k"].map(|end| format!("{directory}{end}"));
            root.put(&object, b"x");
            cluster
                .ok(&Vec::from_iter(command.iter().map(|&it| if it == "DIR" { &**directory } else { it })));

            for key in [&key, &object, &key] {
                delete(root, key);
            }
            assert_eq!(root.get(&key).status, 200, "{directory} is gone");
        }
    }
}

fn a_user_empties_a_directory_that_she_may_not_remove(cluster: &Cluster, anna: &S3) {
    cluster.ok(&["mkdir", "-m", "755", "/homes/anna"]);
    cluster.ok(&["chown", "7000:7000", "/homes/anna"]);
    anna.put("/homes/anna/k", b"x");

    let objects = ["anna/", "anna/k"].map(|key| format!("<Object><Key>{key}</Key></Object>")).concat();
    let deleted =
        anna.send("POST", "/homes?delete", &[], format!("<Delete>{objects}</Delete>").as_bytes()).ok();

    assert!(deleted.all("Code").is_empty(), "{}", deleted.text());
    assert_eq!(anna.get("/homes").all("Key"), ["anna/"]);
}

fn what_a_put_has_given_goes_with_its_key(cluster: &Cluster, anna: &S3, carl: &S3) {
    let put_both = || {
        anna.put("/own/plain/", b"");
        anna.send("PUT", "/own/private/", &[PRIVATE], b"").ok();
    };
    let delete_both = |user: &S3| {
        delete(user, "/own/plain/");
        delete(user, "/own/private/");
        assert_eq!(cluster.ok(&["ls", "/own"]), "");
    };
    cluster.ok(&["chown", "7000:7100", "/own"]);

    // Also by another user, and after the bucket has changed what new directories get.
    for mode in ["755", "3770", "770"] {
        put_both();
        cluster.ok(&["chmod", mode, "/own"]);
        delete_both(if mode == "770" { carl } else { anna });
    }
    for entries in ["default:user:7001:r-x", "default:user:7003:rwx"] {
        put_both();
        cluster.ok(&["dfs", "-setfacl", "-m", entries, "/own"]);
        delete_both(anna);
    }

    // A private directory is kept for its objects, and is listed again when it is empty.
    put_both();
    put_both();
    anna.put("/own/private/k", b"x");
    delete(anna, "/own/private/");
    assert_eq!(anna.get("/own/private/").status, 404);
    delete(anna, "/own/private/k");
    assert_eq!(anna.get("/own").all("Key"), ["plain/", "private/"]);
    delete_both(anna);

    // In a private bucket, a PUT may close a directory that exists.
    cluster.ok(&["chmod", "700", "/own"]);
    anna.put("/own/private/k", b"x");
    put_both();
    delete(anna, "/own/private/k");
    delete_both(anna);
}
