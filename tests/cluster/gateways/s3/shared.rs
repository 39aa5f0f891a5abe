//! Buckets that several users and programs share.

use super::client::S3;
use super::multipart::Upload;
use crate::support::{Cluster, text};

/// One cluster for all cases. Each has a bucket of anna, which carl may write through their group.
#[test]
fn users_and_programs_share_buckets() {
    let (cluster, root) = S3::up();
    let users = ["anna", "bob", "carl"].map(|name| root.with_key(&cluster, &["--user", name]));
    let buckets = ["/team", "/quota", "/habits", "/files"];
    cluster.ok(&[&["mkdir", "-m", "770"][..], &buckets].concat());
    cluster.ok(&[&["chown", "7000:7100"][..], &buckets].concat());
    prefixes_are_shared_as_their_bucket_is(&cluster, &users);
    content_counts_for_the_quota_on_arrival(&cluster, &root, &users);
    requests_for_what_holds_succeed(&cluster, &users);
    only_a_copy_of_the_same_content_has_its_metadata(&cluster, &root);
    a_restore_brings_metadata_back(&cluster, &root);
    drafts_are_no_objects(&cluster, &root);
}

fn prefixes_are_shared_as_their_bucket_is(cluster: &Cluster, [anna, bob, carl]: &[S3; 3]) {
    let share = |other: &S3, deletion| {
        carl.put("/team/a/b/1", b"x");
        other.put("/team/a/b/2", b"x");
        other.send("DELETE", "/team/a/b/2", &[], b"").ok();
        assert_eq!(other.send("DELETE", "/team/a/b/1", &[], b"").status, deletion);
        carl.send("DELETE", "/team/a/b/1", &[], b"").ok();
        assert_eq!(cluster.ok(&["ls", "/team"]), "");
    };
    share(anna, 204);
    cluster.ok(&["chmod", "2770", "/team"]);
    share(anna, 204);
    // A directory from `mkdir` is closed to the team, and would come back open.
    cluster.ok(&["mkdir", "-m", "2755", "/team/own"]);
    cluster.ok(&["chown", "7000:7100", "/team/own"]);
    anna.send("DELETE", "/team/own/", &[], b"").ok();
    anna.put("/team/own/k", b"x");
    assert_eq!(carl.send("PUT", "/team/own/his", &[], b"").status, 403);
    cluster.ok(&["rm", "-r", "/team/own"]);
    // The owner reads what a guest writes, and a guest who is removed keeps no right to her prefixes.
    cluster.ok(&["dfs", "-setfacl", "-m", "user:7001:rwx,group::---,other::r-x", "/team"]);
    bob.put("/team/his/k", b"x");
    anna.put("/team/hers/k", b"x");
    cluster.ok(&["dfs", "-setfacl", "-b", "/team"]);
    assert_eq!(
        [anna.get("/team/his/k").status, bob.send("PUT", "/team/hers/k", &[], b"").status],
        [200, 403]
    );
    cluster.ok(&["rm", "-r", "/team/his", "/team/hers"]);
    cluster.ok(&["chmod", "1777", "/team"]);
    share(bob, 403);
    anna.put("/team/a/k", b"x");
    let close = || anna.send("PUT", "/team?acl", &[("x-amz-acl", "authenticated-read")], b"").status;
    assert_eq!(close(), 501);
    // Closing the bucket alone closes its prefixes, except those that were detached from it.
    for key in ["a/his/k", "folder/", "granted/k"] {
        bob.put(&format!("/team/{key}"), b"");
    }
    bob.send("PUT", "/team/private/", &[("x-amz-acl", "private")], b"").ok();
    cluster.ok(&["chmod", "755", "/team", "/team/folder"]);
    cluster.ok(&["dfs", "-setfattr", "-x", "user.cairn.s3.shared", "/team/granted"]);
    assert_eq!(bob.send("DELETE", "/team/folder/?tagging", &[], b"").status, 403);
    for key in ["a/new", "a/his/k", "a/his/deeper/k", "a/folder/", "folder/k", "private/k"] {
        let status = |method| bob.send(method, &format!("/team/{key}"), &[], b"").status;
        assert_eq!(["PUT", "DELETE"].map(status), [403; 2], "{key}");
    }
    bob.put("/team/granted/new", b"x");
    anna.put("/team/a/his/hers", b"x");
    cluster.ok(&["chmod", "-R", "go-w", "/team"]);
    assert_eq!((close(), bob.send("PUT", "/team/a/new", &[], b"").status), (200, 403));
}

fn content_counts_for_the_quota_on_arrival(cluster: &Cluster, root: &S3, [anna, bob, carl]: &[S3; 3]) {
    cluster.ok(&["quota", "set", "/quota", "--bytes", "1000"]);
    let exceeded = (403, "QuotaExceeded".to_owned());
    let head = carl.head("PUT", "/quota/k", &[("expect", "100-continue")], 9_000_000, "UNSIGNED-PAYLOAD");
    assert_eq!(carl.exchange(head.as_bytes()).error(), exceeded);
    let [first, mut second] = ["/quota/d/first", "/quota/k"].map(|key| Upload::begin(carl, key));
    for _repeated in 0..2 {
        carl.put(&first.target(1), &[0; 600]);
    }
    assert_eq!(carl.send("PUT", &second.target(1), &[], &[0; 401]).error(), exceeded);
    assert_eq!([anna, bob].map(|user| user.get("/quota?uploads").all("Key").len()), [2, 0]);
    let abort = format!("{}?uploadId={}", first.key, first.id);
    assert_eq!([bob, anna].map(|user| user.send("DELETE", &abort, &[], b"").status), [403, 204]);
    second.part(carl, 1, &[0; 1000]);
    assert_eq!(second.complete(carl).ok().all("Location"), [format!("http://{}/quota/k", carl.address)]);
    // The object that an upload replaces makes room for it.
    let mut last = Upload::begin(carl, "/quota/k");
    last.part(carl, 1, &[0; 1000]);
    for target in ["/quota/k", "/quota"] {
        root.send("DELETE", target, &[], b"").ok();
    }
    assert!(!cluster.ok(&["ls", "/.s3/uploads"]).contains(&last.id));
}

fn requests_for_what_holds_succeed(cluster: &Cluster, [anna, bob, carl]: &[S3; 3]) {
    let put = |user: &S3, key, list| user.send("PUT", key, &[("x-amz-acl", list)], b"").status;
    assert_eq!([carl, anna].map(|user| put(user, "/habits/d/k", "bucket-owner-full-control")), [501, 200]);
    assert_eq!(put(anna, "/habits/d/", "private"), 501);
    cluster.ok(&["chmod", "700", "/habits"]);
    assert_eq!(["/habits/d/", "/habits/d/?acl"].map(|key| put(anna, key, "private")), [200; 2]);
    for target in ["/habits?acl", "/habits/d/k?acl"] {
        let list = anna.get(target).ok().text();
        anna.put(target, list.as_bytes());
        assert_eq!(
            anna.send("PUT", target, &[], list.replace("FULL_CONTROL", "READ").as_bytes()).status,
            501
        );
        assert_eq!(bob.get(target).status, 403);
    }
    assert_eq!([anna, bob].map(|user| user.send("DELETE", "/habits?policy", &[], b"").status), [204, 403]);
    cluster.ok(&["chmod", "755", "/habits"]);
    assert_eq!(bob.get("/habits/d/k").status, 403);
    let composite = [("x-amz-checksum-algorithm", "CRC64NVME"), ("x-amz-checksum-type", "COMPOSITE")];
    assert_eq!(anna.send("POST", "/habits/k?uploads", &composite, b"").error().1, "InvalidRequest");
    let head =
        anna.head("POST", "/habits?delete", &[("expect", "100-continue")], 9 << 20, "UNSIGNED-PAYLOAD");
    assert_eq!(anna.exchange(head.as_bytes()).error().1, "MaxMessageLengthExceeded");
}

fn only_a_copy_of_the_same_content_has_its_metadata(cluster: &Cluster, root: &S3) {
    let (local, record) =
        (cluster.scratch("f"), r#"{"size":1,"mtime_ns":0,"etag":"a","metadata":{"md5":"b"}}"#);
    std::fs::write(&local, "B").unwrap();
    root.put("/files/k", b"A");
    cluster.ok(&["dfs", "-setfattr", "-n", "user.cairn.s3", "-v", record, "/files/k"]);
    for is_described in [true, false] {
        cluster.ok(&["touch", "-d", "@0", "/files/k"]);
        cluster.ok(&["cp", "-p", "/files/k", "/files/copy"]);
        for found in [root.get("/files/k"), root.get("/files/copy")] {
            assert_eq!([found.etag() == "a", found.header("x-amz-meta-md5").is_some()], [is_described; 2]);
        }
        cluster.ok(&["rm", "/files/copy"]);
        cluster.ok(&["dfs", "-truncate", "0", "/files/k"]);
        cluster.ok(&["append", text(&local), "/files/k"]);
    }
}

fn a_restore_brings_metadata_back(cluster: &Cluster, root: &S3) {
    root.put("/restored", b"");
    let etag = root.send("PUT", "/restored/k", &[("x-amz-meta-key", "k")], b"content").ok().etag();
    let is_described = || {
        let found = root.get("/restored/k");
        [found.etag() == etag, found.header("x-amz-meta-key").is_some()]
    };
    cluster.ok(&["snapshot", "create", "/restored", "s"]);
    for size in ["1", "9"] {
        cluster.ok(&["truncate", "-s", size, "/restored/k"]);
        assert_eq!(is_described(), [false; 2]);
        cluster.ok(&["snapshot", "restore", "/restored", "s"]);
        assert_eq!(is_described(), [true; 2]);
    }
    let backup = cluster.scratch("backup");
    cluster.ok(&["sync", "cairn:/restored", text(&backup)]);
    let restore = || cluster.ok(&["sync", "-v", text(&backup), "cairn:/restored"]);
    assert_eq!((restore().as_str(), is_described()), ("", [true; 2]));
    cluster.ok(&["rm", "/restored/k"]);
    restore();
    assert_eq!((restore().as_str(), is_described()), ("", [false, true]));
}

fn drafts_are_no_objects(cluster: &Cluster, root: &S3) {
    const DRAFT: &str = "/files/.k.cairn-put-0123456789ab";
    cluster.ok(&["mv", "/files/k", DRAFT]);
    assert!(root.get("/files").ok().all("Key").is_empty());
    assert_eq!(["GET", "PUT"].map(|method| root.send(method, DRAFT, &[], b"").status), [404, 400]);
    root.send("DELETE", "/files", &[], b"").ok();
}
