//! Listings in the order of keys, page by page.

use std::collections::BTreeSet;

use super::client::S3;
use super::multipart::Upload;
use crate::support::text;

/// Lists all keys and prefixes, in pages of `size`.
fn all(s3: &S3, query: &str, size: usize) -> Vec<String> {
    let (mut keys, mut token) = (Vec::new(), String::new());
    loop {
        // Parameters are signed in order.
        let mut parameters = vec![format!("max-keys={size}"), "list-type=2".into()];
        parameters.extend(query.split('&').filter(|pair| !pair.is_empty()).map(String::from));
        parameters.extend((!token.is_empty()).then(|| format!("continuation-token={token}")));
        parameters.sort();
        let page = s3.get(&format!("/data?{}", parameters.join("&"))).ok();
        let mut names = page.all("Key");
        let text = page.text();
        let prefixes = text.split("<CommonPrefixes><Prefix>").skip(1);
        names.extend(prefixes.filter_map(|prefix| Some(prefix.split_once('<')?.0.to_owned())));
        assert!(names.len() <= size);
        names.sort();
        keys.extend(names);
        match page.all("NextContinuationToken").pop() {
            Some(next) => token = next,
            None => return keys,
        }
    }
}

#[test]
fn pages_have_every_key_once_and_in_order() {
    let (cluster, s3) = S3::up();
    let mut keys: BTreeSet<String> =
        ["a", "a-b", "a.txt", "b-1/x", "b/c", "b/d/e", "b0"].map(String::from).into();
    keys.extend((0..1500).map(|number| format!("many/{:02}/{number:04}", number % 7)));
    let tree = cluster.scratch("data");
    for key in &keys {
        let path = tree.join(key);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "x").unwrap();
    }
    std::fs::create_dir(tree.join("empty")).unwrap();
    cluster.ok(&["put", text(&tree), "/"]);
    keys.insert("empty/".into());
    let keys: Vec<String> = keys.into_iter().collect();
    assert_eq!(all(&s3, "", 1000), keys);
    assert_eq!(all(&s3, "", 7), keys);
    assert_eq!(all(&s3, "delimiter=%2F", 2), ["a", "a-b", "a.txt", "b-1/", "b/", "b0", "empty/", "many/"]);
    assert_eq!(all(&s3, "delimiter=%2F&prefix=b%2F", 1), ["b/c", "b/d/"]);
    assert_eq!(
        all(&s3, "delimiter=-", 50),
        ["a", "a-", "a.txt", "b-", "b/c", "b/d/e", "b0", "empty/"]
            .into_iter()
            .map(String::from)
            .chain(keys.iter().filter(|key| key.starts_with("many")).cloned())
            .collect::<Vec<_>>()
    );
    assert_eq!(all(&s3, "start-after=many%2F06%2F1490", 1000), ["many/06/1497"]);
    let first = s3.get("/data?marker=b%2Fc&max-keys=1").ok();
    assert_eq!(
        (first.all("Key"), first.all("IsTruncated")),
        (vec!["b/d/e".to_owned()], vec!["true".to_owned()])
    );
    assert_eq!(s3.get("/data?continuation-token=x&list-type=2").error(), (400, "InvalidArgument".into()));
    assert_eq!(s3.get("/none?list-type=2").error(), (404, "NoSuchBucket".into()));
    let tag = &s3.get("/data?list-type=2&prefix=a.txt").ok().all("ETag")[0];
    assert_eq!(tag.trim_matches('"'), s3.get("/data/a.txt").ok().etag(), "the one that readers compare");
}

#[test]
fn many_objects_are_deleted_at_once() {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    let keys: Vec<String> = (0..50).map(|number| format!("d{}/{number}", number % 3)).collect();
    keys.iter().for_each(|key| _ = s3.put(&format!("/data/{key}"), b"x"));
    let objects: String = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    let body = format!("<Delete>{objects}<Object><Key>none</Key></Object></Delete>");
    let deleted = s3.send("POST", "/data?delete", &[], body.as_bytes()).ok();
    assert_eq!((deleted.all("Key").len(), deleted.all("Code").len()), (51, 0), "{}", deleted.text());
    assert_eq!(cluster.ok(&["ls", "/data"]), "");
}

#[test]
fn deleting_the_listed_keys_removes_a_tree() {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    let keys = ["t/", "t/a/", "t/a/implicit/f", "t/empty/"];

    // One by one, each directory before its content.
    keys.iter().for_each(|key| _ = s3.put(&format!("/data/{key}"), b""));
    for (deleted, key) in keys.iter().enumerate() {
        assert_eq!(all(&s3, "prefix=t%2F", 1), keys[deleted..]);
        s3.send("DELETE", &format!("/data/{key}"), &[], b"").ok();
    }
    assert_eq!(cluster.ok(&["ls", "/data"]), "");

    // In one request, also directories with a mode of their own.
    for key in keys {
        s3.send("PUT", &format!("/data/{key}"), &[("x-amz-acl", "private")], b"").ok();
    }
    let objects = keys.map(|key| format!("<Object><Key>{key}</Key></Object>")).concat();
    let deleted = s3.send("POST", "/data?delete", &[], format!("<Delete>{objects}</Delete>").as_bytes());
    assert_eq!(deleted.ok().all("Key"), keys);
    assert_eq!(cluster.ok(&["ls", "/data"]), "");
}

#[test]
fn an_object_has_the_same_time_in_listings_and_headers() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    s3.put("/data/k", b"x");

    let (listed, object) = (s3.get("/data").all("LastModified").remove(0), s3.get("/data/k"));
    let time_of_day = object.header("last-modified").unwrap().split(' ').nth(4).unwrap();
    assert!(listed.ends_with(&format!("T{time_of_day}.000Z")), "{listed} {time_of_day}");
}

#[test]
fn keys_with_control_characters_are_listed_and_deleted() {
    let (_cluster, s3) = S3::up();
    s3.put("/control", b"");
    let content = b"<a>\r\x01</a>";
    for key in ["Icon%0D", "a%09/b%0Ac", "del%7F"] {
        s3.send("PUT", &format!("/control/{key}"), &[("content-type", "application/xml")], content).ok();
    }
    assert_eq!(s3.get("/control/Icon%0D").ok().body, content);
    let listed = s3.get("/control?list-type=2").ok().all("Key");
    assert_eq!(listed, ["Icon&#13;", "a\t/b\nc", "del\x7f"]);
    let objects: String = listed.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    s3.send("POST", "/control?delete", &[], format!("<Delete>{objects}</Delete>").as_bytes()).ok();
    s3.put("/control/%01", b"");
    assert_eq!(s3.get("/control").ok().all("Key"), ["&#1;"]);
    // This answer cannot be asked for in another encoding, so it has to be XML 1.0.
    let deleted =
        s3.send("POST", "/control?delete", &[], b"<Delete><Object><Key>\x01</Key></Object></Delete>");
    assert_eq!(deleted.ok().all("Key"), ["\u{fffd}"]);
    assert!(s3.get("/control").ok().all("Key").is_empty());
}

#[test]
fn control_characters_pass_through_uploads_tags_and_rules() {
    let (_cluster, s3) = S3::up();
    s3.put("/control", b"");
    let begun = s3.send("POST", "/control/%01?uploads", &[("x-amz-checksum-algorithm", "CRC32")], b"").ok();
    assert_eq!(begun.all("Key"), ["\u{fffd}"]);
    assert_eq!(begun.header("x-amz-checksum-algorithm"), Some("CRC32"));

    let mut upload = Upload::begin(&s3, "/control/%02");
    upload.part(&s3, 1, b"x");
    assert_eq!(s3.get("/control?uploads").ok().all("Key"), ["&#1;", "&#2;"]);
    assert_eq!(s3.get(&format!("/control/%02?uploadId={}", upload.id)).ok().all("Key"), ["&#2;"]);
    assert_eq!(upload.complete(&s3).ok().all("Key"), ["\u{fffd}"]);
    for target in ["/control?list-type=2", "/control?versions"] {
        assert_eq!(s3.get(target).ok().all("Key"), ["&#2;"], "{target}");
    }
    assert_eq!(s3.get("/?prefix=%01").ok().all("Prefix"), ["&#1;"]);

    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>&#1;</Value></Tag></TagSet></Tagging>";
    let cors = "<CORSConfiguration><CORSRule><ID>&#1;</ID><AllowedOrigin>*</AllowedOrigin>\
        <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
    let expiry = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>&#1;</Prefix>\
        <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    for (target, document, element) in [
        ("/control/%02?tagging", tags, "Value"),
        ("/control?tagging", tags, "Value"),
        ("/control?cors", cors, "ID"),
        ("/control?lifecycle", expiry, "Prefix"),
    ] {
        s3.put(target, document.as_bytes());
        assert_eq!(s3.get(target).ok().all(element), ["\u{fffd}"], "{target}");
    }
}
