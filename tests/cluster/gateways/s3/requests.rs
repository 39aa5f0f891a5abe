//! A request is done as asked, or refused.

use super::client::S3;
use super::multipart::Upload;
use crate::support::Cluster;

fn cluster() -> (Cluster, S3) {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    (cluster, s3)
}

#[test]
fn the_entity_tag_follows_the_content_and_not_its_time_or_name() {
    let (cluster, s3) = cluster();
    let uploaded = s3.put("/data/k", b"AAAA").etag();
    cluster.ok(&["chmod", "600", "/data/k"]);
    cluster.ok(&["mv", "/data/k", "/data/moved"]);
    assert_eq!(s3.get("/data/moved").etag(), uploaded);
    let tags = ["2", "1"].map(|kept| {
        cluster.ok(&["truncate", "-s", kept, "/data/moved"]);
        cluster.ok(&["truncate", "-s", "4", "/data/moved"]);
        cluster.ok(&["touch", "-d", "@1000", "/data/moved"]);
        s3.get("/data/moved").etag()
    });
    assert_ne!(tags[0], tags[1]);
}

#[test]
fn headers_mean_what_they_mean_in_http() {
    let (cluster, s3) = cluster();
    let kept = [
        ("expires", "0"),
        ("content-disposition", "attachment; filename=\"grüße\""),
        ("cache-control", "no-cache"),
    ];
    let etag =
        s3.send("PUT", "/data/k.html?x-amz-meta-by=anna&x-amz-tagging=a%3D1", &kept, b"0123").ok().etag();
    let head = s3.send("HEAD", "/data/k.html?response-content-language=de", &[("range", "bytes=1-2")], b"");
    assert_eq!(head.status, 206);
    let more = [
        ("x-amz-meta-by", "anna"),
        ("x-amz-tagging-count", "1"),
        ("content-language", "de"),
        ("content-type", "binary/octet-stream"),
    ];
    for (name, value) in kept.into_iter().chain(more) {
        assert_eq!(head.header(name), Some(value), "{}", head.head);
    }
    let cached = s3.send("GET", "/data/k.html", &[("if-none-match", &format!("\"x\", \"{etag}\""))], b"");
    assert_eq!((cached.status, cached.header("cache-control")), (304, Some("no-cache")));
    let attributes =
        s3.send("GET", "/data/k.html?attributes", &[("x-amz-object-attributes", "ETag,ObjectSize")], b"");
    assert_eq!([attributes.all("ETag"), attributes.all("ObjectSize")], [[etag], ["4".into()]]);
    let missing = s3.get("/data/none");
    assert_eq!(missing.all("RequestId"), [missing.header("x-amz-request-id").unwrap()]);

    let url = s3.presigned("PUT", "/data/empty", 60);
    let empty = format!(
        "PUT {url} HTTP/1.1\r\nhost: {}\r\ncontent-length: 0\r\nexpect: 100-continue\r\n\r\n",
        s3.address
    );
    assert_eq!(s3.exchange(empty.as_bytes()).ok().header("connection"), Some("close"));

    cluster.ok(&["mkdir", "/My_Data"]);
    cluster.ok(&["touch", "/My_Data/index.html"]);
    assert_eq!(s3.get("/My_Data/index.html").header("content-type"), Some("text/html"));
    let copy = [("x-amz-copy-source", "My_Data/index.html"), ("x-amz-checksum-algorithm", "SHA1")];
    assert_eq!(
        s3.send("PUT", "/data/copy", &copy, b"").ok().all("ChecksumSHA1"),
        ["2jmj7l5rSw0yVb/vlWAYkK/YBwk="]
    );
}

#[test]
fn listings_end_and_have_only_keys_that_can_be_read() {
    let (cluster, s3) = cluster();
    for key in ["a-1", "a-2", "b-1", "closed/x", "d/f"] {
        s3.put(&format!("/data/{key}"), b"x");
    }
    cluster.ok(&["chmod", "700", "/data/closed"]);
    let bob = s3.with_key(&cluster, &["--user", "bob"]);
    let versions = bob.get("/data?versions").ok();
    assert_eq!(versions.all("Key"), ["a-1", "a-2", "b-1", "d/f"]);
    assert_eq!(versions.all("VersionId"), ["null"; 4]);
    assert_eq!(bob.get("/data?prefix=closed%2F").status, 403);
    assert_eq!(s3.get("/data?delimiter=-&marker=a-&max-keys=1").ok().all("NextMarker"), ["b-"]);
    for (query, has_more) in [("delimiter=%2F&marker=d%2Fe", true), ("delimiter=%2F&marker=d%2Fz", false)] {
        assert_eq!(s3.get(&format!("/data?{query}")).ok().text().contains("<Prefix>d/"), has_more, "{query}");
    }
    for prefix in ["%2F", "d%2F%2F", ".%2F", "..%2F"] {
        assert!(s3.get(&format!("/data?prefix={prefix}")).ok().all("Key").is_empty(), "{prefix}");
    }
}

#[test]
fn directories_and_links_are_objects_like_others() {
    let (cluster, s3) = cluster();
    let etag = s3.put("/data/file", b"x").etag();
    assert_eq!(s3.send("PUT", "/data/file/", &[], b"").error(), (409, "KeyConflict".into()));
    s3.send("PUT", "/data/d/", &[("x-amz-meta-mode", "448")], b"").ok();
    assert_eq!(s3.send("PUT", "/data/d/", &[("if-none-match", "*")], b"").status, 412);
    assert_eq!(s3.get("/data/d/").header("x-amz-meta-mode"), Some("448"));
    cluster.ok(&["ln", "-s", "file", "/data/link"]);
    s3.put(
        "/data/link?tagging",
        b"<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>",
    );
    s3.send("DELETE", "/data/link", &[("if-match", &etag)], b"").ok();
    assert_eq!(
        (s3.get("/data/link").status, s3.get("/data/file?tagging").all("Key")),
        (404, vec!["a".into()])
    );
}

#[test]
fn what_is_refused_leaves_all_as_it_was() {
    let (cluster, s3) = cluster();
    s3.put("/data/d/", b"");
    cluster.ok(&["snapshot", "create", "/data", "kept"]);
    assert_eq!(s3.send("DELETE", "/data", &[], b"").error(), (409, "BucketNotEmpty".into()));
    cluster.ok(&["snapshot", "rm", "/data", "kept"]);
    cluster.ok(&["quota", "set", "/data", "--bytes", "1K"]);
    assert_eq!(s3.send("PUT", "/data/x/y/z", &[], &[0; 5000]).status, 403);
    let list = b"<Delete><Object><Key>d/</Key></Object></Delete>";
    let wrong = [("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")];
    assert_eq!(s3.send("POST", "/data?delete", &wrong, list).error(), (400, "BadDigest".into()));
    assert_eq!(s3.get("/data").all("Key"), ["d/"]);
}

#[test]
fn an_upload_ends_once_and_with_the_checksum_that_was_sent() {
    let (_cluster, s3) = cluster();
    for _ in 0..5 {
        let mut upload = Upload::begin(&s3, "/data/k");
        upload.part(&s3, 1, b"abc");
        let target = format!("/data/k?uploadId={}", upload.id);
        for (checksum, code) in [("crc64nvme", "BadDigest"), ("sha1", "InvalidRequest")] {
            let wrong = [(&*format!("x-amz-checksum-{checksum}"), "AAAA")];
            assert_eq!(s3.send("POST", &target, &wrong, upload.document().as_bytes()).error().1, code);
        }
        let (completed, aborted) = std::thread::scope(|scope| {
            let abort = scope.spawn(|| s3.send("DELETE", &target, &[], b""));
            (upload.complete(&s3), abort.join().unwrap())
        });
        let loser = if completed.status == 200 { aborted } else { completed };
        assert_eq!(loser.error(), (404, "NoSuchUpload".into()));
        upload.parts[0].1 = "0".repeat(32);
        assert_eq!(upload.complete(&s3).error(), (404, "NoSuchUpload".into()), "with other parts");
    }
}

#[test]
fn the_owner_of_a_bucket_decides_which_pages_may_use_it() {
    let (cluster, s3) = cluster();
    cluster.ok(&["chmod", "777", "/data"]);
    let rules = b"<CORSConfiguration><CORSRule><AllowedOrigin>http://a</AllowedOrigin><AllowedMethod>PUT</AllowedMethod></CORSRule></CORSConfiguration>";
    assert_eq!(s3.with_key(&cluster, &["--user", "bob"]).send("PUT", "/data?cors", &[], rules).status, 403);
    assert_eq!(s3.get("/data?cors").error(), (404, "NoSuchCORSConfiguration".into()));
    s3.put("/data?cors", rules);
    let preflight = |origin| {
        s3.send("OPTIONS", "/data/k", &[("origin", origin), ("access-control-request-method", "PUT")], b"")
            .status
    };
    assert_eq!([preflight("http://a"), preflight("http://b")], [200, 403]);
    let written = s3.send("PUT", "/data/k", &[("origin", "http://a")], b"x").ok();
    assert_eq!(written.header("access-control-allow-origin"), Some("http://a"));
    s3.send("DELETE", "/data?cors", &[], b"").ok();
    assert_eq!(preflight("http://a"), 403);
}

#[test]
fn a_url_of_version_2_does_what_was_signed_and_nothing_else() {
    let (_cluster, s3) = cluster();
    let signed = s3.version_2("PUT", "x-amz-acl:private\nx-amz-meta-a:b\n/data/k", 60);
    let put = |query: &str| s3.plain("PUT", &format!("/data/k?{signed}&{query}"), b"x");
    for other in
        ["x-amz-meta-a=b", "x-amz-acl=private&x-amz-meta-a=c", "x-amz-acl=private&x-amz-meta-a=b&tagging"]
    {
        assert_eq!(put(other).error(), (403, "SignatureDoesNotMatch".into()), "{other}");
    }
    assert_eq!(put("x-amz-acl=private&x-amz-meta-a=b&X-Amz-Meta-A=c").error(), (403, "AccessDenied".into()));
    put("x-amz-meta-a=b&x-amz-acl=private").ok();
    assert_eq!(s3.get("/data/k").header("x-amz-meta-a"), Some("b"));
    assert_eq!(s3.get("/data/k?acl").all("Permission"), ["FULL_CONTROL"]);

    let send = |method, target: &str, covered, seconds| {
        s3.plain(method, &format!("{target}{}", s3.version_2(method, covered, seconds)), b"")
    };
    // boto3 signs a bucket with a slash that its URL lacks.
    for bucket in ["/data", "/data/"] {
        send("HEAD", "/data?", bucket, 60).ok();
        assert_eq!(send("GET", "/data?encoding-type=url&", bucket, 60).ok().all("Key"), ["k"]);
    }
    assert_eq!(send("GET", "/data/k?", "/data/k", 60).ok().text(), "x");
    assert_eq!(send("GET", "/data/k?", "/data/k/", 60).error(), (403, "SignatureDoesNotMatch".into()));
    assert_eq!(send("GET", "/data/k?", "/data/k", -60).error(), (403, "AccessDenied".into()));
}

#[test]
fn an_acl_that_no_mode_expresses_is_refused() {
    let (_cluster, s3) = cluster();
    for (acl, code) in [
        ("public-read-write", "NotImplemented"),
        ("public-read", "NotImplemented"),
        ("any", "InvalidArgument"),
    ] {
        for (method, target) in
            [("PUT", "/new"), ("PUT", "/data?acl"), ("PUT", "/data/k"), ("POST", "/data/k?uploads")]
        {
            assert_eq!(s3.send(method, target, &[("x-amz-acl", acl)], b"").error().1, code, "{acl} {target}");
        }
    }
    assert_eq!(s3.get("/data/k").status, 404);
}
