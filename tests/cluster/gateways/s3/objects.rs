//! Single objects: writing, reading, conditions, copies, tags.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::client::{S3, md5};
use crate::support::{make_file, text};

#[test(smoke)]
fn objects_are_files_and_files_are_objects() {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    let created = s3.put("/data/a/b%20c.txt", b"hello");
    assert_eq!(created.etag(), md5(b"hello"));
    assert_eq!(cluster.ok(&["cat", "/data/a/b c.txt"]), "hello");
    // A large object takes another way than a small one.
    let file = cluster.scratch("large");
    make_file(&file, 5_000_000, 1);
    let content = std::fs::read(&file).unwrap();
    assert_eq!(s3.put("/data/large", &content).etag(), md5(&content));
    assert!(s3.get("/data/large").ok().body == content);
    cluster.ok(&["put", text(&file), "/data/from-outside"]);
    let outside = s3.get("/data/from-outside").ok();
    assert!(outside.body == content && outside.etag().ends_with("-1"), "{}", outside.head);
    let range = s3.send("GET", "/data/large", &[("range", "bytes=1048570-1048585")], b"");
    assert_eq!((range.status, range.header("content-range")), (206, Some("bytes 1048570-1048585/5000000")));
    assert!(range.body == content[1_048_570..1_048_586]);
    let head = s3.send("HEAD", "/data/large", &[], b"").ok();
    assert_eq!((head.header("content-length"), head.body.len()), (Some("5000000"), 0));
    assert_eq!(
        s3.send("GET", "/data/large", &[("range", "bytes=5000000-")], b"").error(),
        (416, "InvalidRange".into())
    );
    // A file that was changed through the cluster is another object.
    cluster.ok(&["append", text(&file), "/data/a/b c.txt"]);
    assert_ne!(s3.get("/data/a/b%20c.txt").ok().etag(), md5(b"hello"));
    for (key, code) in [("/data/none", "NoSuchKey"), ("/none/a", "NoSuchBucket"), ("/data/a", "NoSuchKey")] {
        assert_eq!(s3.get(key).error(), (404, code.into()));
    }
}

#[test]
fn directories_come_and_go_with_their_objects() {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    cluster.ok(&["mkdir", "/data/kept"]);
    s3.put("/data/x/y/z", b"1");
    s3.put("/data/kept/z", b"1");
    s3.put("/data/marker/", b"");
    assert_eq!(s3.send("DELETE", "/data", &[], b"").error(), (409, "BucketNotEmpty".into()));
    assert_eq!(s3.send("PUT", "/data/x/y/z/below", &[], b"1").error(), (409, "KeyConflict".into()));
    assert_eq!(s3.send("PUT", "/data/x/y", &[], b"1").error(), (409, "KeyConflict".into()));
    for key in ["/data/x/y/z", "/data/kept/z", "/data/none/z", "/data/x/y"] {
        assert_eq!(s3.send("DELETE", key, &[], b"").status, 204, "{key}");
    }
    assert_eq!(cluster.ok(&["ls", "/data"]), "kept\nmarker\n");
    assert_eq!(s3.send("HEAD", "/data/marker/", &[], b"").ok().header("content-length"), Some("0"));
    s3.send("DELETE", "/data/marker/", &[], b"").ok();
    // What is left has no objects.
    cluster.ok(&["mkdir", "-p", "/data/kept/a/b"]);
    s3.send("DELETE", "/data", &[], b"").ok();
    assert_eq!(s3.get("/data").error(), (404, "NoSuchBucket".into()));
}

#[test]
fn metadata_and_tags_stay_with_the_object() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    let headers = [
        ("cache-control", "max-age=60"),
        ("content-type", "text/csv"),
        ("x-amz-checksum-crc32", "NhCmhg=="),
        ("x-amz-meta-owner", "anna"),
        ("x-amz-tagging", "a=1&b=2"),
    ];
    s3.send("PUT", "/data/k", &headers, b"hello").ok();
    let head = s3.send("HEAD", "/data/k", &[("x-amz-checksum-mode", "ENABLED")], b"").ok();
    for (name, value) in &headers[..4] {
        assert_eq!(head.header(name), Some(*value), "{}", head.head);
    }
    assert_eq!(s3.get("/data/k?tagging").ok().all("Value"), ["1", "2"]);
    let tags = b"<Tagging><TagSet><Tag><Key>c</Key><Value>3</Value></Tag></TagSet></Tagging>";
    s3.send("PUT", "/data/k?tagging", &[], tags).ok();
    let copied = s3.send("PUT", "/data/copy", &[("x-amz-copy-source", "/data/k")], b"").ok();
    assert_eq!(copied.all("ETag"), [format!("\"{}\"", md5(b"hello"))]);
    let copy = s3.get("/data/copy").ok();
    assert_eq!((copy.text().as_str(), copy.header("x-amz-meta-owner")), ("hello", Some("anna")));
    assert_eq!(copy.header("x-amz-tagging-count"), Some("1"));
    let replaced =
        [("x-amz-copy-source", "/data/k"), ("x-amz-metadata-directive", "REPLACE"), ("x-amz-meta-new", "1")];
    s3.send("PUT", "/data/k", &replaced, b"").ok();
    let head = s3.send("HEAD", "/data/k", &[], b"").ok();
    assert_eq!((head.header("x-amz-meta-owner"), head.header("x-amz-meta-new")), (None, Some("1")));
    assert_eq!(s3.send("PUT", "/data/k", &replaced[..1], b"").error(), (400, "InvalidRequest".into()));
    assert_eq!(s3.send("DELETE", "/data/k?tagging", &[], b"").status, 204);
    assert!(s3.get("/data/k?tagging").ok().all("Key").is_empty());

    // Only the size of metadata is limited, not the number of entries.
    let names: Vec<String> = (0..500).map(|number| format!("x-amz-meta-{number:03}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "1")).collect();
    s3.send("PUT", "/data/many", &many, b"x").ok();
    assert_eq!(s3.get("/data/many").ok().head.matches("x-amz-meta-").count(), names.len());
}

#[test]
fn of_several_clients_one_creates_an_object() {
    let (cluster, s3) = S3::up();
    let other = S3::numbered(&cluster, 2);
    s3.put("/data", b"");
    for round in 0..5 {
        let created = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for client in 0..8 {
                let (s3, created) = (if client % 2 == 0 { &s3 } else { &other }, &created);
                scope.spawn(move || {
                    let key = format!("/data/log/{round}.json");
                    let reply = s3.send("PUT", &key, &[("if-none-match", "*")], &[client; 10]);
                    match reply.status {
                        200 => _ = created.fetch_add(1, Ordering::Relaxed),
                        _ => assert_eq!(reply.error(), (412, "PreconditionFailed".into())),
                    }
                });
            }
        });
        assert_eq!(created.into_inner(), 1);
    }
}

#[test]
fn a_copy_replaces_an_object_only_if_its_condition_holds() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    let (first, second) = (s3.put("/data/first", b"1").etag(), s3.put("/data/second", b"2").etag());
    let copy =
        |source, condition| s3.send("PUT", "/data/log", &[("x-amz-copy-source", source), condition], b"");
    let failed = (412, "PreconditionFailed".to_owned());
    copy("/data/first", ("if-none-match", "*")).ok();
    assert_eq!(copy("/data/second", ("if-none-match", "*")).error(), failed);
    assert_eq!(copy("/data/second", ("if-match", &second)).error(), failed);
    assert_eq!(s3.get("/data/log").ok().text(), "1");
    copy("/data/second", ("if-match", &first)).ok();
    assert_eq!(s3.get("/data/log").ok().text(), "2");
}

/// Today's SDKs send these requests; they differ from writes and deletions only in their query.
#[test]
fn operations_that_the_gateway_does_not_know_change_nothing() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    s3.put("/empty", b"");
    s3.put("/data/k", b"kept");
    for (method, target) in [
        ("PUT", "/data/k?renameObject"),
        ("PUT", "/data/k?encryption"),
        ("DELETE", "/data/k?annotation&annotationName=a"),
        ("DELETE", "/empty?metadataConfiguration"),
    ] {
        assert_eq!(s3.send(method, target, &[], b"").error(), (501, "NotImplemented".into()), "{target}");
    }
    assert_eq!(s3.send("PUT", "/data/k?partNumber=1", &[], b"part").error(), (400, "InvalidArgument".into()));
    assert_eq!(s3.get("/data/k").ok().text(), "kept");
    s3.send("HEAD", "/empty", &[], b"").ok();
}

#[test]
fn no_update_with_if_match_is_lost() {
    let (cluster, first) = S3::up();
    let gateways = [first, S3::numbered(&cluster, 2)];
    gateways[0].put("/data", b"");
    gateways[0].put("/data/count", b"0");
    std::thread::scope(|scope| {
        for client in 0..6 {
            let s3 = &gateways[client % 2];
            scope.spawn(move || {
                for _ in 0..10 {
                    loop {
                        let read = s3.get("/data/count").ok();
                        let next = read.text().parse::<u32>().unwrap() + 1;
                        let tag = format!("\"{}\"", read.etag());
                        let headers = [("if-match", tag.as_str())];
                        let written = s3.send("PUT", "/data/count", &headers, next.to_string().as_bytes());
                        if written.status == 200 {
                            break;
                        }
                        assert_eq!(written.error(), (412, "PreconditionFailed".into()));
                    }
                }
            });
        }
    });
    assert_eq!(gateways[0].get("/data/count").text(), "60");
    let missing = gateways[0].send("PUT", "/data/none", &[("if-match", "*")], b"x");
    assert_eq!(missing.error(), (404, "NoSuchKey".into()));
}

#[test]
fn readers_get_one_object_while_others_replace_it() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    let content = |byte: u8| vec![byte; 3_000_000];
    s3.put("/data/k", &content(0));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (1..12).for_each(|byte| _ = s3.put("/data/k", &content(byte))));
        while !writer.is_finished() {
            let read = s3.get("/data/k").ok();
            assert!(read.body.len() == 3_000_000 && read.body.iter().all(|byte| *byte == read.body[0]));
            assert_eq!(read.etag(), md5(&read.body));
        }
    });
}

#[test]
fn conditions_on_reads_save_the_content() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    let tag = format!("\"{}\"", s3.put("/data/k", b"hello").etag());
    let read = |name, value: &str| s3.send("GET", "/data/k", &[(name, value)], b"");
    assert_eq!(read("if-match", &tag).status, 200);
    assert_eq!(read("if-match", "\"x\"").error(), (412, "PreconditionFailed".into()));
    let same = read("if-none-match", &tag);
    assert_eq!((same.status, same.body.len(), same.etag()), (304, 0, md5(b"hello")));
    assert_eq!(read("if-modified-since", "Fri, 01 Jan 2100 00:00:00 GMT").status, 304);
    assert_eq!(read("if-unmodified-since", "Thu, 01 Jan 1970 00:00:00 GMT").status, 412);
}
