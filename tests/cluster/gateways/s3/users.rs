//! Access keys and permissions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::client::S3;
use crate::support::wait::wait_for;

#[test]
fn a_key_has_the_rights_of_its_user() {
    let (cluster, root) = S3::up();
    let anna = root.with_key(&cluster, &["--user", "anna"]);
    let bob = root.with_key(&cluster, &["--user", "bob"]);
    for (path, owner, mode) in [("/anna", "7000:7000", "750"), ("/shared", "0:7100", "2775")] {
        cluster.ok(&["mkdir", path]);
        cluster.ok(&["chown", owner, path]);
        cluster.ok(&["chmod", mode, path]);
    }
    anna.put("/anna/k", b"secret");
    // Commands know the same names.
    cluster.ok(&["chown", "anna", "/anna"]);
    assert_eq!(cluster.ok(&["find", "/anna", "-user", "anna"]), "/anna\n/anna/k\n");
    assert!(cluster.ok(&["ls", "-l", "/anna"]).contains(" anna "));
    assert_eq!(anna.get("/anna/k").text(), "secret");
    let denied = (403, "AccessDenied".to_owned());
    assert_eq!(bob.get("/anna/k").error(), denied);
    assert_eq!(bob.get("/anna?list-type=2").error(), denied);
    assert_eq!(bob.send("DELETE", "/anna/k", &[], b"").error(), denied);
    assert_eq!(bob.send("PUT", "/shared/k", &[], b"x").error(), denied);
    assert_eq!(bob.send("PUT", "/bob", &[], b"").error(), denied, "the root directory is not his");
    // Small and large objects belong to the group that the directory hands down.
    anna.put("/shared/small", b"x");
    anna.put("/shared/large", &vec![7; 3_000_000]);
    for name in ["small", "large"] {
        let shown = cluster.ok(&["stat", "--json", &format!("/shared/{name}")]);
        let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
        let shown = &shown[0];
        assert_eq!((&shown["uid"], &shown["gid"]), (&7000.into(), &7100.into()), "{shown}");
    }
    // The mode of the directory decides who replaces an object, not that of the file.
    root.put("/shared/of-root", b"old");
    assert_eq!(bob.send("PUT", "/shared/of-root", &[], b"x").error(), denied);
    anna.put("/shared/of-root", b"new");
    assert_eq!(root.get("/shared/of-root").text(), "new");
    assert_eq!(root.get("/shared?list-type=2").ok().all("Key"), ["large", "of-root", "small"]);
}

#[test]
fn keys_are_known_everywhere_until_they_are_removed() {
    let (cluster, first) = S3::up();
    let second = S3 { address: S3::numbered(&cluster, 2).address, ..first.clone() };
    first.put("/data", b"");
    assert_eq!(second.get("/").ok().all("Name"), ["data"]);
    assert!(cluster.ok(&["s3", "key", "ls"]).contains(&first.id));
    let exports = cluster.ok(&["s3", "key", "create"]);
    assert!(
        exports.starts_with("export AWS_ACCESS_KEY_ID=") && exports.contains(&first.address),
        "{exports}"
    );
    // On a machine without the cluster's files, the address comes from a running gateway.
    if nix::unistd::geteuid().is_root() {
        let exports = |more: &[&str]| {
            String::from_utf8(cluster.run_elsewhere(&[&["s3", "key", "create"], more].concat()).stdout)
                .unwrap()
        };
        let sessions = || cluster.ok(&["sessions", "--json"]);
        let (before, found, after) = (sessions(), exports(&[]), sessions());
        let url = found.lines().find_map(|line| line.strip_prefix("export AWS_ENDPOINT_URL=")).expect(&found);
        assert!((before + &after).contains(url.trim_matches('\'')), "{found}{after}");
        assert!(exports(&["--endpoint", "https://s3.example"]).contains("https://s3.example"));
    }
    // Nobody but root reads a secret.
    let file = format!("/.s3/keys/{}", first.id);
    assert!(
        cluster.ok(&["stat", &file]).contains("0000")
            || cluster.ok(&["ls", "-l", &file]).contains("----------")
    );
    cluster.ok(&["mkdir", "/running"]);
    let mut upload = TcpStream::connect(&second.address).unwrap();
    let head = second.head("PUT", "/running/k", &[("expect", "100-continue")], 1 << 20, "UNSIGNED-PAYLOAD");
    upload.write_all(head.as_bytes()).unwrap();
    let mut status_line = [0; 12];
    upload.read_exact(&mut status_line).unwrap();
    assert_eq!(&status_line, b"HTTP/1.1 100");
    cluster.ok(&["s3", "key", "rm", &first.id]);
    let has_ended = || Some((&upload).write_all(b"x").is_err().into());
    wait_for(
        "the end of the upload",
        Duration::from_secs(60),
        has_ended,
        |ended| *ended == true,
        || cluster.logs(),
    );
    assert!(cluster.logs().contains("transfer ended"));
    assert!(cluster.fails(&["s3", "key", "rm", &first.id]).contains("no access key"));
    let status = || Some(second.get("/").status.into());
    wait_for(
        "the gateway to reject the key",
        Duration::from_secs(60),
        status,
        |status| *status == 403_u16,
        || cluster.logs(),
    );
    assert_eq!(second.get("/").error(), (403, "InvalidAccessKeyId".into()));
}

#[test]
fn a_removed_user_loses_the_keys_that_no_other_name_shares() {
    let (cluster, root) = S3::up();
    let [anna, bob, carl] = ["anna", "bob", "carl"].map(|name| root.with_key(&cluster, &["--user", name]));
    cluster.ok(&["user", "set", "etl", "--uid", "7001", "--gid", "7001"]);
    assert!(
        cluster.fails(&["user", "set", "big", "--uid", "4294967295", "--gid", "1"]).contains("must be below")
    );
    let notes = |args: &[&str]| String::from_utf8(cluster.run(args).stderr).unwrap();
    let said = notes(&["user", "rm", "anna", "bob"]);
    assert!(said.contains(&format!("{} is still valid", bob.id)), "{said}");
    // The gateway has not cached these keys yet.
    assert_eq!([&anna, &bob, &carl].map(|key| key.get("/").status), [403, 200, 200]);
    assert_eq!(notes(&["user", "set", "carl", "--gid", "7100"]), "");
    let said = notes(&["user", "set", "carl", "--uid", "7003", "--gid", "7100"]);
    assert!(said.contains("find / -uid 7002") && said.contains(&carl.id), "{said}");
}

#[test]
fn presigned_urls_work_without_a_key_until_they_expire() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");
    s3.plain("PUT", &s3.presigned("PUT", "/data/k", 60), b"hello").ok();
    assert_eq!(s3.plain("GET", &s3.presigned("GET", "/data/k", 60), b"").text(), "hello");
    let url = s3.presigned("GET", "/data/k", 60);
    assert_eq!(
        s3.plain("GET", &url.replace("/data/k", "/data/j"), b"").error(),
        (403, "SignatureDoesNotMatch".into())
    );
    assert_eq!(s3.plain("DELETE", &url, b"").error(), (403, "SignatureDoesNotMatch".into()));
    let old = S3 { clock_offset: -120, ..s3.clone() }.presigned("GET", "/data/k", 60);
    assert_eq!(s3.plain("GET", &old, b"").error(), (403, "AccessDenied".into()));
    assert_eq!(s3.plain("GET", "/data/k", b"").error(), (403, "AccessDenied".into()));
}
