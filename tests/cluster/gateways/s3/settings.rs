//! Settings of a gateway that is not one of `cairn cluster`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::client::S3;
use crate::support::wait::wait_for;
use crate::support::{Cluster, Killed, text};

/// Writes a configuration with these settings.
pub fn configured(cluster: &Cluster, settings: &str) -> PathBuf {
    let usual = std::fs::read_to_string(cluster.dir().join("cairn.toml")).unwrap();
    let (client, _) = usual.split_once("\n\n").unwrap_or((&usual, ""));
    let config = cluster.scratch("s3.toml");
    std::fs::write(&config, format!("{client}\n\n[s3]\n{settings}")).unwrap();
    config
}

/// Starts a gateway with these settings, and returns its address.
fn start(cluster: &Cluster, settings: &str) -> (Killed, String) {
    start_with(cluster, &configured(cluster, settings), "s3.log")
}

/// As [`start`], with a configuration and the name of a log.
pub fn start_with(cluster: &Cluster, config: &Path, log: &str) -> (Killed, String) {
    let log = cluster.scratch(log);
    let file = File::create(&log).unwrap();
    let mut command = cluster.command(&["--config", text(config), "s3"]);
    command.stdout(file.try_clone().unwrap()).stderr(file);
    let gateway = Killed(command.spawn().expect("cairn starts"));
    let read = || Some(std::fs::read_to_string(&log).unwrap().into());
    let ready = |log: &Value| log.as_str().unwrap().contains("gateway ready");
    let found = wait_for("the gateway", Duration::from_secs(60), read, ready, || cluster.logs());
    let address =
        found.as_str().unwrap().split("\"http://").nth(1).unwrap().split('"').next().unwrap().to_owned();
    (gateway, address)
}

#[test]
fn buckets_that_are_open_to_everybody_are_read_without_a_key() {
    let (cluster, first) = S3::up();
    cluster.ok(&["mkdir", "/buckets"]);
    let settings = "listen = \"127.0.0.1:0\"\ndirectory = \"/buckets\"\nanonymous_buckets = [\"open\"]\ndomains = [\"s3.example\"]\n";
    let (_gateway, address) = start(&cluster, settings);
    let s3 = S3 { address, ..first };
    for bucket in ["/open", "/closed"] {
        s3.put(bucket, b"");
        s3.put(&format!("{bucket}/k"), b"hello");
    }
    assert_eq!(cluster.ok(&["cat", "/buckets/open/k"]), "hello");
    assert_eq!(s3.plain("GET", "/open/k", b"").ok().text(), "hello");
    // A client may write the bucket's name before that of the host.
    let by_host = b"GET /k HTTP/1.1\r\nhost: open.s3.example:9000\r\nconnection: close\r\n\r\n";
    assert_eq!(s3.exchange(by_host).ok().text(), "hello");
    assert_eq!(s3.plain("GET", "/open?list-type=2", b"").ok().all("Key"), ["k"]);
    assert_eq!(
        s3.plain("GET", "/open/k?response-content-type=text%2Fhtml", b"").error(),
        (400, "InvalidRequest".into())
    );
    let denied = (403, "AccessDenied".to_owned());
    assert_eq!(s3.plain("GET", "/closed/k", b"").error(), denied);
    assert_eq!(s3.plain("PUT", "/open/k", b"x").error(), denied);
    assert_eq!(s3.plain("DELETE", "/open/k", b"").error(), denied);
    assert_eq!(s3.plain("GET", "/", b"").error(), denied);
    cluster.ok(&["chmod", "600", "/buckets/open/k"]);
    assert_eq!(s3.plain("GET", "/open/k", b"").error(), denied, "permissions count all the same");
}

#[test]
fn a_shell_takes_the_settings_in_the_exports_as_text() {
    let (cluster, _) = S3::up();
    let region = "a $(echo b); echo 'c'";
    let config = configured(&cluster, &format!("region = {region:?}"));
    let exports = cluster.ok(&["--config", text(&config), "s3", "key", "create"]);
    let shell =
        Command::new("sh").args(["-c", &format!("{exports}printf %s \"$AWS_REGION\"")]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&shell.stdout), region);
}

#[test]
fn settings_that_cannot_work_are_named() {
    let (cluster, _) = S3::up();
    let fails = |settings: &str| {
        let config = configured(&cluster, settings);
        cluster.fails(&["--config", text(&config), "s3"])
    };
    assert!(fails("upload_expiry_hours = 0").contains("upload_expiry_hours"));
    assert!(fails("directory = \"data\"").contains("absolute"));
    assert!(fails("bucket = \"x\"").contains("bucket"));
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    assert!(fails(&format!("listen = \"{taken}\"")).contains(&taken));
}

#[test]
fn buckets_are_private_until_their_owners_open_them() {
    let (cluster, root) = S3::up();
    cluster.ok(&["mkdir", "/buckets"]);
    cluster.ok(&["chmod", "1777", "/buckets"]);
    let settings = "listen = \"127.0.0.1:0\"\ndirectory = \"/buckets\"\nprivate_buckets = true\npublic_acls = true\n\
        access_keys = [\"anna:anna:given:secret\", \"7001:bob:given:secret\"]";
    let (_gateway, address) = start(&cluster, settings);
    let [anna, bob] = ["anna", "bob"].map(|id| S3 {
        address: address.clone(),
        id: id.into(),
        secret: "given:secret".into(),
        ..root.clone()
    });
    anna.put("/hers", b"");
    anna.put("/hers/k", b"x");
    assert_eq!(anna.get("/hers/k?acl").all("ID"), ["7000", "7000"]);
    assert_eq!((bob.get("/hers/k").status, bob.get("/").all("Name")), (403, vec![]));
    let open = |s3: &S3, target| s3.send("PUT", target, &[("x-amz-acl", "public-read")], b"").status;
    assert_eq!(
        [open(&anna, "/hers/k?acl"), open(&bob, "/hers?acl"), open(&anna, "/hers?acl")],
        [501, 403, 200]
    );
    let keyless = || ["/hers", "/hers/k"].map(|target| anna.plain("GET", target, b"").status);
    assert_eq!(keyless(), [200, 403]);
    assert_eq!((open(&anna, "/hers/k?acl"), keyless()), (200, [200, 200]));
    anna.put("/hers/k", b"replaced");
    assert_eq!(keyless(), [200, 403]);
}
