//! Bucket policies, and the settings that have one possible value.

use serde_json::{Value, json};

use super::client::{Reply, S3};
use super::settings::{configured, start_with};
use crate::support::{Cluster, Killed};

/// A bucket `data` behind a gateway that lets owners publish.
struct Site {
    _gateway: Killed,
    cluster: Cluster,
    s3: S3,
    /// A gateway with the default settings.
    usual: S3,
}

impl Site {
    fn up() -> Site {
        let (cluster, usual) = S3::up();
        let config = configured(&cluster, "listen = \"127.0.0.1:0\"\npublic_acls = true\n");
        let (_gateway, address) = start_with(&cluster, &config, "s3.log");
        let s3 = S3 { address, ..usual.clone() };

        s3.put("/data", b"");
        for key in ["pub/a", "pub/d/b", "public", "secret/c"] {
            s3.put(&format!("/data/{key}"), b"x");
        }
        Site { _gateway, cluster, s3, usual }
    }

    fn keyless(&self, target: &str) -> Reply {
        self.s3.plain("GET", target, b"")
    }
}

fn allow(action: &str, resource: &str) -> Value {
    let resource = format!("arn:aws:s3:::{resource}");
    json!({ "Effect": "Allow", "Principal": { "AWS": ["*"] }, "Action": [action], "Resource": [resource] })
}

fn publish(s3: &S3, statements: &[Value]) -> Reply {
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    s3.send("PUT", "/data?policy", &[], policy.to_string().as_bytes())
}

fn prefix_with_listing() -> [Value; 2] {
    let mut listing = allow("s3:ListBucket", "data");
    listing["Condition"] = json!({ "StringLike": { "s3:prefix": "pub/*" } });
    [allow("s3:GetObject", "data/pub/*"), listing]
}

#[test]
fn a_policy_publishes_its_prefix_and_nothing_else() {
    let site = Site::up();
    let targets = ["/data/pub/a", "/data/pub/none", "/data?prefix=pub%2F"];
    let statuses = || targets.map(|target| site.keyless(target).status);
    assert_eq!(statuses(), [403; 3]);

    publish(&site.s3, &[allow("s3:GetObject", "data/pub/*")]).ok();
    assert_eq!(statuses(), [200, 403, 403]);
    assert!(site.s3.get("/data?policy").ok().text().contains("data/pub/*"));
    assert_eq!(site.usual.plain("GET", "/data/pub/a", b"").status, 403);

    publish(&site.s3, &prefix_with_listing()).ok();
    assert_eq!(statuses(), [200, 404, 200]);
    assert_eq!(site.keyless("/data?prefix=pub%2F").all("Key"), ["pub/a", "pub/d/b"]);
    for target in [
        "/",
        "/data",
        "/data/public",
        "/data/secret/c",
        "/data/pub/a?tagging",
        "/data?policy",
        "/data?delimiter=%2F&prefix=pub",
        "/data?prefix=pub%2F&versions",
    ] {
        assert_eq!(site.keyless(target).status, 403, "{target}");
    }
    assert_eq!(site.keyless("/data/pub/../secret/c").status, 404);
    assert!(site.keyless("/data?prefix=pub%2F..%2Fsecret%2F").ok().all("Key").is_empty());
    assert_eq!(["PUT", "DELETE"].map(|method| site.s3.plain(method, "/data/pub/a", b"").status), [403; 2]);

    site.s3.send("DELETE", "/data?policy", &[], b"").ok();
    assert_eq!(statuses(), [403; 3]);
    assert_eq!(site.s3.get("/data?policy").error(), (404, "NoSuchBucketPolicy".into()));
}

#[test]
fn a_policy_passes_no_link_snapshot_or_mode() {
    let site = Site::up();
    let cluster = &site.cluster;
    cluster.ok(&["ln", "-s", "../secret/c", "/data/pub/file"]);
    cluster.ok(&["ln", "-s", "../secret", "/data/pub/directory"]);
    cluster.ok(&["snapshot", "create", "/data/pub", "s"]);
    publish(&site.s3, &prefix_with_listing()).ok();

    for key in ["file", "directory/c", ".snapshot/s/a"] {
        let target = format!("/data/pub/{key}");
        assert_eq!((site.s3.get(&target).status, site.keyless(&target).status), (200, 403), "{key}");
    }
    for prefix in ["directory%2F", ".snapshot%2F", ".snapshot%2Fs%2F"] {
        assert_eq!(site.keyless(&format!("/data?prefix=pub%2F{prefix}")).status, 403, "{prefix}");
    }
    assert_eq!(site.keyless("/data?marker=pub%2F.snapshot-&prefix=pub%2F").all("Key"), ["pub/a", "pub/d/b"]);

    cluster.ok(&["chmod", "600", "/data/pub/a"]);
    cluster.ok(&["chmod", "700", "/data/pub/d"]);
    assert_eq!(["/data/pub/a", "/data/pub/d/b"].map(|target| site.keyless(target).status), [403; 2]);
    assert_eq!(site.keyless("/data?prefix=pub%2F").all("Key"), ["pub/a"]);
}

#[test]
fn a_policy_without_its_effect_is_not_stored() {
    let site = Site::up();
    let everything = [allow("s3:GetObject", "data/*")];
    let refusal = |reply: Reply| {
        assert_eq!(reply.status, 501, "{}", reply.text());
        reply.text()
    };

    assert!(refusal(publish(&site.usual, &everything)).contains("public_acls"));
    assert!(refusal(publish(&site.s3, &[allow("s3:PutObject", "data/*")])).contains("s3:PutObject"));
    assert_eq!(publish(&site.s3.with_key(&site.cluster, &["--user", "anna"]), &everything).status, 403);
    site.cluster.ok(&["chmod", "700", "/data"]);
    assert!(refusal(publish(&site.s3, &everything)).contains("private"));
    assert_eq!(site.s3.get("/data?policy").status, 404);
}

#[test]
fn settings_are_accepted_if_they_state_the_actual_behavior() {
    let (_cluster, s3) = S3::up();
    s3.put("/data", b"");

    for (setting, root, actual, other) in [
        ("versioning", "VersioningConfiguration", "<Status>Suspended</Status>", "<Status>Enabled</Status>"),
        ("accelerate", "AccelerateConfiguration", "<Status>Suspended</Status>", "<Status>Enabled</Status>"),
        (
            "requestPayment",
            "RequestPaymentConfiguration",
            "<Payer>BucketOwner</Payer>",
            "<Payer>Requester</Payer>",
        ),
        (
            "logging",
            "BucketLoggingStatus",
            "",
            "<LoggingEnabled><TargetBucket>data</TargetBucket><TargetPrefix>l</TargetPrefix></LoggingEnabled>",
        ),
    ] {
        let target = format!("/data?{setting}");
        let put = |inner| s3.send("PUT", &target, &[], format!("<{root}>{inner}</{root}>").as_bytes()).status;
        assert_eq!([put(actual), put(other), s3.get(&target).status], [200, 501, 200], "{setting}");
    }
    assert_eq!(s3.get("/data?versioning").all("Status"), ["Suspended"]);
    assert_eq!(s3.get("/data?requestPayment").all("Payer"), ["BucketOwner"]);
}
