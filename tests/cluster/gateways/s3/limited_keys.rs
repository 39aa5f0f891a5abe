//! Access keys for one bucket, for reading, or for some time.

use std::time::Duration;

use super::client::S3;
use crate::support::Cluster;
use crate::support::wait::wait_for;

/// Returns a cluster with the object `k` in the buckets `own` and `own2`.
fn two_buckets() -> (Cluster, S3) {
    let (cluster, root) = S3::up();
    for bucket in ["/own", "/own2"] {
        root.put(bucket, b"");
        root.put(&format!("{bucket}/k"), b"x");
    }
    (cluster, root)
}

#[test]
fn a_key_for_one_bucket_reaches_no_other() {
    let (cluster, root) = two_buckets();
    let key = root.with_key(&cluster, &["--bucket", "own"]);
    key.put("/own", b"");
    key.put("/own/d/new", b"x");
    assert_eq!(key.get("/").all("Name"), ["own"]);
    assert!(cluster.ok(&["s3", "key", "ls"]).contains("bucket own"));

    for (method, target) in
        [("GET", "/own2/k"), ("GET", "/own2"), ("PUT", "/new"), ("POST", "/own2/k?uploads")]
    {
        assert_eq!(key.send(method, target, &[], b"").status, 403, "{method} {target}");
    }
    let by_url = |path| key.plain("GET", &key.presigned("GET", path, 600), b"").status;
    assert_eq!(["/own/k", "/own2/k"].map(by_url), [200, 403]);

    cluster.ok(&["ln", "-s", "../own2", "/own/out"]);
    cluster.ok(&["ln", "-s", "../own2/k", "/own/link"]);
    for (method, target) in [
        ("GET", "/own/link"),
        ("GET", "/own/out/k"),
        ("GET", "/own?prefix=out%2F"),
        ("PUT", "/own/out/k"),
        ("PUT", "/own/out/"),
        ("PUT", "/own/out/d/"),
        ("POST", "/own/out/k?uploads"),
        ("DELETE", "/own/out/k"),
        ("DELETE", "/own/link?tagging"),
    ] {
        assert_eq!(key.send(method, target, &[], b"").status, 403, "{method} {target}");
    }
    assert_eq!(key.get("/own").all("Key"), ["d/new", "k"]);

    let upload = key.send("POST", "/own/parts?uploads", &[], b"").ok().all("UploadId").remove(0);
    for target in ["/own/copy".to_owned(), format!("/own/parts?partNumber=1&uploadId={upload}")] {
        let copy = |source| key.send("PUT", &target, &[("x-amz-copy-source", source)], b"").status;
        assert_eq!(
            ["own/k", "own2/k", "own/link", "own/../own2/k"].map(copy),
            [200, 403, 403, 404],
            "{target}"
        );
    }
    assert_eq!(root.get("/own2").all("Key"), ["k"]);
}

#[test]
fn a_limited_key_grants_no_access() {
    let (cluster, root) = two_buckets();
    for limit in [["--bucket", "own"], ["--expires", "30d"]] {
        let key = root.with_key(&cluster, &limit);
        let with_acl = |target, acl| key.send("PUT", target, &[("x-amz-acl", acl)], b"").status;

        assert_eq!(with_acl("/own/new", "private"), 200);
        for target in ["/own/new", "/own/new?acl", "/own?acl"] {
            assert_eq!(with_acl(target, "authenticated-read"), 403, "{target}");
        }
        for (method, target) in [("PUT", "/own?policy"), ("DELETE", "/own?policy"), ("DELETE", "/own")] {
            assert_eq!(key.send(method, target, &[], b"").status, 403, "{method} {target}");
        }
    }
}

#[test]
fn a_read_only_key_changes_nothing() {
    let (cluster, root) = two_buckets();
    let key = root.with_key(&cluster, &["--read-only"]);
    assert_eq!(key.get("/own/k").ok().text(), "x");

    for (method, target) in
        [("PUT", "/own/k"), ("DELETE", "/own/k"), ("POST", "/own/k?uploads"), ("PUT", "/new")]
    {
        assert_eq!(key.send(method, target, &[], b"").status, 403, "{method} {target}");
    }
    let deletion = b"<Delete><Object><Key>k</Key></Object></Delete>";
    assert_eq!(key.send("POST", "/own?delete", &[], deletion).status, 403);
    assert_eq!(key.plain("PUT", &key.presigned("PUT", "/own/k", 600), b"y").status, 403);
    assert_eq!(
        key.plain("PUT", &format!("/own/k?{}", key.version_2("PUT", "/own/k", 600)), b"y").error().1,
        "AccessDenied"
    );
}

#[test]
fn an_expired_key_ends_its_urls() {
    let (cluster, root) = two_buckets();
    let key = root.with_key(&cluster, &["--expires", "1s"]);
    let url = key.presigned("GET", "/own/k", 3600);

    let status = || Some(key.plain("GET", &url, b"").status.into());
    wait_for(
        "the end of the key",
        Duration::from_secs(60),
        status,
        |status| *status == 403_u16,
        || cluster.logs(),
    );
    assert!(key.get("/own/k").text().contains("has expired"));
}
