//! What clients get wrong.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use super::client::{S3, hex};
use crate::support::Cluster;
use crate::support::wait::wait_for;

/// Time after which the gateway has to have cleaned up.
const TIMEOUT: Duration = Duration::from_secs(60);

fn cluster() -> (Cluster, S3) {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    (cluster, s3)
}

#[test]
fn requests_that_are_not_signed_well_are_rejected() {
    let (_cluster, s3) = cluster();
    let code = |s3: &S3| s3.get("/data/k").error();
    assert_eq!(code(&S3 { secret: "wrong".into(), ..s3.clone() }), (403, "SignatureDoesNotMatch".into()));
    assert_eq!(code(&S3 { id: "UNKNOWN".into(), ..s3.clone() }), (403, "InvalidAccessKeyId".into()));
    assert_eq!(code(&S3 { id: "..%2Fuploads".into(), ..s3.clone() }).0, 403);
    assert_eq!(code(&S3 { clock_offset: 3600, ..s3.clone() }), (403, "RequestTimeTooSkewed".into()));
    let old = format!(
        "GET /data/k HTTP/1.1\r\nhost: x\r\ndate: Thu, 01 Jan 2026 00:00:00 GMT\r\nauthorization: AWS {}:AAAA\r\nconnection: close\r\n\r\n",
        s3.id
    );
    assert!(s3.exchange(old.as_bytes()).status >= 400);
    let other = hex([7; 32]);
    let request = [s3.head("PUT", "/data/k", &[], 5, &other).as_bytes(), b"hello"].concat();
    assert_eq!(s3.exchange(&request).error(), (400, "XAmzContentSHA256Mismatch".into()));
    assert_eq!(s3.get("/data/k").status, 404);
}

#[test]
fn content_that_is_not_what_was_announced_is_rejected() {
    let (cluster, s3) = cluster();
    let large = vec![7; 3_000_000];
    let code = |headers: &[(&str, &str)], body: &[u8]| s3.send("PUT", "/data/k", headers, body).error();
    for body in [&b"hello"[..], &large] {
        assert_eq!(code(&[("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")], body), (400, "BadDigest".into()));
        assert_eq!(code(&[("x-amz-checksum-crc32c", "AAAAAA==")], body), (400, "BadDigest".into()));
    }
    assert_eq!(code(&[("x-amz-server-side-encryption", "AES256")], b"x"), (501, "NotImplemented".into()));
    for unknown in [("x-amz-checksum-xxhash64", "AAAAAAAAAAA="), ("x-amz-trailer", "x-amz-checksum-sha512")] {
        assert_eq!(code(&[unknown], b"x"), (501, "NotImplemented".into()));
    }
    assert_eq!(code(&[("x-amz-meta-a", &"x".repeat(3000))], b"x"), (400, "MetadataTooLarge".into()));
    assert_eq!(s3.get("/data/k").status, 404);
    assert_eq!(cluster.ok(&["ls", "/.s3/uploads"]), "", "nothing is left");
}

#[test]
fn a_body_in_chunks_is_stored_whole_or_not_at_all() {
    let (_cluster, s3) = cluster();
    let send = |method: &str, target: &str, length: &str, body: &str| {
        let headers = [("x-amz-decoded-content-length", length), ("x-amz-trailer", "x-amz-checksum-crc32")];
        let head = s3.head(method, target, &headers, body.len(), "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
        s3.exchange((head + body).as_bytes())
    };
    let whole = "4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n";
    for (length, body, code) in [
        ("8", whole, "IncompleteBody"),
        ("10", whole, "IncompleteBody"),
        ("9", "4\r\n1234\r\n", "IncompleteBody"),
        ("9", "9\r\n1234", "IncompleteBody"),
        ("9", "9\r\n123456789", "IncompleteBody"),
        ("9", "9\r\n123456789\r\n", "InvalidRequest"),
        ("9", &whole.replace("1234", "4321"), "BadDigest"),
    ] {
        assert_eq!(send("PUT", "/data/k", length, body).error(), (400, code.into()), "{length} {body:?}");
    }
    assert_eq!(send("POST", "/data?delete", "8", whole).error(), (400, "MaxMessageLengthExceeded".into()));
    assert_eq!(s3.get("/data/k").status, 404);
    send("PUT", "/data/k", "9", whole).ok();
    assert_eq!(s3.get("/data/k").text(), "123456789");
}

#[test]
fn keys_that_are_no_paths_are_rejected() {
    let (cluster, s3) = cluster();
    for (key, code) in [
        ("a//b", "InvalidArgument"),
        ("a/../b", "InvalidArgument"),
        ("./a", "InvalidArgument"),
        (&"x".repeat(256), "KeyTooLongError"),
        (&"x/".repeat(513), "KeyTooLongError"),
    ] {
        let target = format!("/data/{key}");
        assert_eq!(s3.send("PUT", &target, &[], b"x").error(), (400, code.into()), "{key}");
        assert!([400, 404].contains(&s3.get(&target).status), "{key}");
    }
    assert_eq!(s3.get("/.s3/keys").error(), (400, "InvalidBucketName".into()));
    assert_eq!(s3.send("PUT", "/Data_2", &[], b"").error(), (400, "InvalidBucketName".into()));
    cluster.ok(&["mkdir", "/Data_2"]);
    assert_eq!(s3.send("PUT", "/Data_2", &[], b"").error(), (409, "BucketAlreadyOwnedByYou".into()));
    s3.put("/data", b"");
    let private = s3.send("PUT", "/data", &[("x-amz-acl", "private")], b"");
    assert_eq!(private.error(), (409, "BucketAlreadyOwnedByYou".into()));
    assert_eq!(s3.send("PUT", "/data/.snapshot/k", &[], b"x").error(), (400, "InvalidArgument".into()));
}

#[test]
fn a_client_that_vanishes_leaves_nothing() {
    let (cluster, s3) = cluster();
    for length in [100, 3_000_000] {
        let mut stream = TcpStream::connect(&s3.address).unwrap();
        let head = s3.head("PUT", "/data/k", &[], 2 * length, "UNSIGNED-PAYLOAD");
        stream.write_all(&[head.as_bytes(), &vec![7; length]].concat()).unwrap();
        stream.shutdown(Shutdown::Both).unwrap();
    }
    let left = || Some(cluster.ok(&["ls", "/.s3/uploads"]).into());
    wait_for("no staged content", TIMEOUT, left, |left| left == "", || cluster.logs());
    assert_eq!(s3.get("/data/k").status, 404);
}

#[test]
fn the_gateway_survives_requests_of_any_form() {
    let (_cluster, s3) = cluster();
    let chunk = [
        s3.head(
            "PUT",
            "/data/k",
            &[("x-amz-decoded-content-length", "9")],
            40,
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        )
        .as_bytes(),
        b"ffffffff;chunk-signature=00\r\nxxxxxxxxxxxx",
    ]
    .concat();
    assert_eq!(s3.exchange(&chunk).status, 400);
    let form = "POST /data HTTP/1.1\r\nhost: x\r\ncontent-type: multipart/form-data; boundary=x\r\ncontent-length: 3\r\nconnection: close\r\n\r\nabc";
    assert_eq!(s3.exchange(form.as_bytes()).error(), (400, "MalformedPOSTRequest".into()));
    for request in [
        &b"\x00\xff\r\n\r\n"[..],
        b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n",
        b"PUT /data/k HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
    ] {
        assert!(s3.try_exchange(request).is_none_or(|reply| reply.status >= 400));
    }
    // The gateway reads a body that it has no use for, so that the client comes to read the answer.
    assert_eq!(s3.plain("PUT", "/data/k", &vec![0; 20_000_000]).error(), (403, "AccessDenied".into()));
    assert_eq!(s3.send("POST", "/data?delete", &[], b"<Delete>").status, 400);
    assert_eq!(s3.get("/data?website").error(), (404, "NoSuchWebsiteConfiguration".into()));
    assert_eq!(s3.get("/data?analytics").error().0, 501);
    s3.put("/data/k", b"still here");
}

#[test]
fn a_document_is_read_whole_or_refused() {
    let (_cluster, s3) = cluster();
    let expire = |filter: &str| {
        let rule = format!(
            "<Status>Enabled</Status><Filter>{filter}</Filter><Expiration><Days>1</Days></Expiration>"
        );
        let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        s3.send("PUT", "/data?lifecycle", &[], rules.as_bytes())
    };
    expire("<Prefix><![CDATA[tmp/]]></Prefix>").ok();
    assert_eq!(expire("tmp/").error(), (400, "MalformedXML".into()));
    assert_eq!(s3.get("/data?lifecycle").all("Prefix"), ["tmp/"]);

    s3.put("/data/k", b"kept");
    s3.put("/data/k.old", b"");
    s3.send("POST", "/data?delete", &[], b"<Delete><Object><Key>k<![CDATA[.old]]></Key></Object></Delete>")
        .ok();
    assert_eq!((s3.get("/data/k").status, s3.get("/data/k.old").status), (200, 404));
}
