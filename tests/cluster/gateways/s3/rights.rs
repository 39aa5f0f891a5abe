//! Nobody gains a right by what others write, and nothing is done that a signature or a condition does not cover.

use std::sync::atomic::{AtomicBool, Ordering};

use cairn_engine::fs;
use cairn_host::tls::Tls;
use serde_json::Value;

use super::client::{Reply, S3};
use super::multipart::Upload;
use crate::support::{Cluster, over_tls};

const PRIVATE: (&str, &str) = ("x-amz-acl", "private");

/// A bucket of anna. Carl is in her team, the group 7100; bob is not.
struct Team {
    cluster: Cluster,
    root: S3,
    anna: S3,
    bob: S3,
    carl: S3,
}

impl Team {
    fn with_bucket(bucket: &str) -> Team {
        let (cluster, root) = S3::up();
        let [anna, bob, carl] =
            ["anna", "bob", "carl"].map(|name| root.with_key(&cluster, &["--user", name]));
        root.put(bucket, b"");
        cluster.ok(&["chown", "7000:7100", bucket]);
        Team { cluster, root, anna, bob, carl }
    }

    /// Returns owner and group of a file, and which of anna, bob and carl read it.
    fn rights(&self, key: &str) -> (String, [bool; 3]) {
        let shown: Value = serde_json::from_str(&self.cluster.ok(&["stat", "--json", key])).unwrap();
        let reads = [&self.anna, &self.bob, &self.carl].map(|user| match user.get(key).status {
            200 => true,
            403 => false,
            status => panic!("{key}: {status}"),
        });
        (format!("{}:{}", shown[0]["uid"], shown[0]["gid"]), reads)
    }
}

#[track_caller]
fn copy(s3: &S3, from: &str, to: &str) -> Reply {
    s3.send("PUT", to, &[("x-amz-copy-source", from), ("x-amz-metadata-directive", "REPLACE")], b"").ok()
}

#[track_caller]
fn copy_in_parts(s3: &S3, from: &str, to: &'static str) {
    let mut upload = Upload::begin(s3, to);
    upload.parts.push((1, copy(s3, from, &upload.target(1)).all("ETag")[0].trim_matches('"').to_owned()));
    upload.complete(s3).ok();
}

/// Gives mode 600 to whatever has a path. `cairn chmod` looks the file up first, and may change one that was just replaced.
fn close(cluster: &Cluster, path: &'static str) -> anyhow::Result<()> {
    let status: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"]))?;
    let namenode = status["nodes"].as_array().into_iter().flatten().filter(|node| node["name"] == "nn1");
    let namenodes = namenode.filter_map(|node| node["address"].as_str().map(String::from)).collect();
    let mut config = cairn_engine::Config { namenodes, ..Default::default() };
    config.machine.tls = over_tls().then(|| Tls::load(&cluster.dir().join("ca/users/client")).unwrap());
    let at = Some(fs::NodeRef { inode: 1, path: path.into() });
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = cairn_engine::Cluster::connect(config).await?;
        client
            .set_attr(&fs::Cred::root(), fs::SetAttr { at, mode: Some(0o600), ..Default::default() })
            .await?;
        Ok(client.close().await?)
    })
}

fn denied() -> (u16, String) {
    (403, "AccessDenied".into())
}

#[test]
fn an_object_keeps_its_rights_whoever_replaces_it() {
    const KEY: &str = "/replaced/k";
    let team = Team::with_bucket("/replaced");
    let Team { cluster, root, anna, bob, carl } = &team;
    cluster.ok(&["chmod", "777", "/replaced"]);
    anna.put(KEY, b"secret");
    cluster.ok(&["chown", "7000:7100", KEY]);
    cluster.ok(&["chmod", "660", KEY]);
    let kept = ("7000:7100".to_owned(), [true, false, true]);
    for writer in [anna, root, carl] {
        let mut upload = Upload::begin(writer, KEY);
        upload.part(writer, 1, b"parts");
        let ways: [&dyn Fn(); 6] = [
            &|| _ = writer.put(KEY, b"small"),
            &|| _ = writer.put(KEY, &vec![7; 1_500_000]),
            &|| _ = upload.complete(writer).ok(),
            &|| _ = copy(writer, KEY, KEY),
            &|| copy_in_parts(writer, KEY, KEY),
            &|| _ = writer.send("DELETE", "/replaced/k?tagging", &[], b"").ok(),
        ];
        for (way, replace) in ways.iter().enumerate() {
            replace();
            assert_eq!(team.rights(KEY), kept, "way {way}");
        }
    }
    // Who may remove a file, but not write it, cannot put content under its owner's name.
    bob.put(KEY, b"of bob");
    assert_eq!(team.rights(KEY), ("7001:7100".into(), [true; 3]));

    // An access control list stays, too.
    anna.put("/replaced/listed", b"secret");
    cluster.ok(&["chmod", "600", "/replaced/listed"]);
    cluster.ok(&["dfs", "-setfacl", "-m", "user:7001:r--", "/replaced/listed"]);
    anna.put("/replaced/listed", b"new");
    copy(anna, "/replaced/listed", "/replaced/copy");
    for key in ["/replaced/listed", "/replaced/copy"] {
        assert_eq!(team.rights(key).1, [true, true, false], "{key}");
    }
}

#[test]
fn a_change_of_mode_outlives_the_uploads_that_it_meets() {
    let team = Team::with_bucket("/contended");
    team.anna.put("/contended/k", b"x");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    team.anna.put("/contended/k", b"x");
                }
            });
        }
        let changed = close(&team.cluster, "contended/k");
        done.store(true, Ordering::Relaxed);
        changed.unwrap();
    });
    assert_eq!(team.rights("/contended/k").1, [true, false, false]);
}

#[test]
fn private_objects_and_their_copies_stay_private() {
    let team = Team::with_bucket("/private");
    let Team { cluster, root, anna, bob, .. } = &team;
    anna.send("PUT", "/private/k", &[PRIVATE], b"secret").ok();
    let begun = anna.send("POST", "/private/parts?uploads", &[PRIVATE], b"").ok();
    let mut upload = Upload { key: "/private/parts", id: begun.all("UploadId").remove(0), parts: Vec::new() };
    upload.part(anna, 1, b"secret");
    assert!(cluster.ok(&["ls", "-l", &format!("/.s3/uploads/{}", upload.id)]).contains("-rw-------"));
    upload.complete(anna).ok();
    // The mode of these files lets everybody read them, and that of their directory does not.
    anna.send("PUT", "/private/closed/", &[PRIVATE], b"").ok();
    anna.put("/private/closed/k", b"secret");
    cluster.ok(&["ln", "-s", "closed/k", "/private/link"]);
    anna.put("/private/was-open", b"open");
    for (from, to) in [("k", "copy"), ("k", "was-open"), ("closed/k", "out"), ("link", "through-link")] {
        copy(anna, &format!("/private/{from}"), &format!("/private/{to}"));
    }
    copy_in_parts(anna, "/private/k", "/private/copied-parts");
    for key in ["k", "parts", "copy", "was-open", "out", "through-link", "copied-parts"] {
        assert_eq!(team.rights(&format!("/private/{key}")).1, [true, false, false], "{key}");
    }
    anna.put("/private/open/k", b"open");
    copy(anna, "/private/open/k", "/private/open-copy");
    assert_eq!(team.rights("/private/open-copy").1, [true; 3]);
    assert_eq!(anna.get("/private/open-copy?acl=").all("Permission"), ["READ", "FULL_CONTROL"]);
    assert_eq!(anna.get("/private/copy?acl=").all("Permission"), ["FULL_CONTROL"]);

    root.send("PUT", "/private-bucket", &[PRIVATE], b"").ok();
    assert_eq!(bob.get("/private-bucket?list-type=2").error(), denied());
    for (key, list) in [
        ("/private/new", ("x-amz-acl", "public-read")),
        ("/private/open/", PRIVATE),
        ("/private-granted", ("x-amz-grant-write", "id=7001")),
    ] {
        assert_eq!(root.send("PUT", key, &[list], b"").error(), (501, "NotImplemented".into()), "{key}");
    }
    assert_eq!(root.get("/private/new").status, 404);
}

#[test]
fn a_user_who_may_not_write_stores_no_parts() {
    let Team { cluster, anna, bob, .. } = &Team::with_bucket("/no-parts");
    assert_eq!(bob.send("POST", "/no-parts/a/k?uploads", &[], b"").error(), denied());
    anna.put("/no-parts/source", b"x");
    let upload = Upload::begin(anna, "/no-parts/a/k");
    cluster.ok(&["chmod", "555", "/no-parts"]);
    assert_eq!(anna.send("PUT", &upload.target(1), &[], b"x").error(), denied());
    assert_eq!(
        anna.send("PUT", &upload.target(1), &[("x-amz-copy-source", "no-parts/source")], b"").error(),
        denied()
    );
    assert_eq!(cluster.ok(&["ls", &format!("/.s3/uploads/{}", upload.id)]), "");
    // An object is refused before the gateway asks for its content.
    let head = anna.head("PUT", "/no-parts/k", &[("expect", "100-continue")], 9_000_000, "UNSIGNED-PAYLOAD");
    assert_eq!(anna.exchange(head.as_bytes()).error(), denied());
    anna.send("DELETE", &format!("/no-parts/a/k?uploadId={}", upload.id), &[], b"").ok();
}

#[test]
fn a_directory_with_a_setting_outlives_its_last_object() {
    let Team { cluster, anna, .. } = &Team::with_bucket("/settings");
    let settings: [(&str, &[&str]); 6] = [
        ("default-list", &["dfs", "-setfacl", "-m", "default:user:7001:r--"]),
        ("list", &["dfs", "-setfacl", "-m", "user:7001:r-x"]),
        ("mode", &["chmod", "700"]),
        ("owner", &["chown", "7000:7100"]),
        ("policy", &["policy", "set", "2x"]),
        ("quota", &["quota", "set", "--bytes", "1K"]),
    ];
    for (name, command) in settings {
        let directory = format!("/settings/{name}");
        anna.put(&format!("{directory}/k"), b"x");
        cluster.ok(&[command, &[&directory]].concat());
        // What a directory has only inherited does not keep it.
        anna.put(&format!("{directory}/below/k"), b"x");
        for key in ["k", "below/k"] {
            anna.send("DELETE", &format!("{directory}/{key}"), &[], b"").ok();
        }
        assert_eq!(cluster.ok(&["ls", &directory]), "", "{name}");
    }
}

#[test]
fn a_presigned_url_does_only_what_was_signed() {
    let Team { root: s3, .. } = &Team::with_bucket("/signed");
    s3.send("PUT", "/signed/secret", &[PRIVATE], b"secret").ok();
    let url = s3.presigned("PUT", "/signed/k", 604_800);
    s3.plain("PUT", &url, b"photo").ok();
    let by_url = format!(
        "PUT {url} HTTP/1.1\r\nhost: {}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
        s3.address
    );
    let by_header = s3.head("PUT", "/signed/k", &[], 0, "UNSIGNED-PAYLOAD");
    for head in [by_url, by_header] {
        for added in ["x-amz-copy-source: signed/secret", "x-amz-meta-approved: yes"] {
            let request = head.replacen("\r\n", &format!("\r\n{added}\r\n"), 1);
            assert_eq!(s3.exchange(request.as_bytes()).error(), denied(), "{request}");
        }
    }
    assert_eq!(s3.get("/signed/k").text(), "photo");
    let too_long = s3.plain("GET", &s3.presigned("GET", "/signed/k", 604_801), b"");
    assert_eq!(too_long.error(), (400, "AuthorizationQueryParametersError".into()));
}

#[test]
fn a_deletion_obeys_its_conditions_or_is_refused() {
    let Team { root: s3, .. } = &Team::with_bucket("/conditions");
    s3.put("/conditions/k", b"abc");
    s3.put("/conditions/d/", b"");
    let many = |condition: &str| {
        let body = format!("<Delete><Object><Key>k</Key>{condition}</Object></Delete>");
        s3.send("POST", "/conditions?delete", &[], body.as_bytes()).ok().all("Code")
    };
    for condition in ["<Size>4</Size>", "<LastModifiedTime>Thu, 01 Jan 2015 00:00:00 GMT</LastModifiedTime>"]
    {
        assert_eq!(many(condition), ["PreconditionFailed"], "{condition}");
    }
    for (key, condition, status) in [
        ("k", ("x-amz-if-match-size", "4"), 412),
        ("k", ("if-unmodified-since", "Thu, 01 Jan 2015 00:00:00 GMT"), 501),
        ("k", ("x-amz-expected-bucket-owner", "7001"), 403),
        ("d/", ("if-match", "\"other\""), 412),
    ] {
        let key = format!("/conditions/{key}");
        assert_eq!(s3.send("DELETE", &key, &[condition], b"").status, status, "{condition:?}");
        s3.get(&key).ok();
    }
    let time = s3.get("/conditions/k").header("last-modified").unwrap().to_owned();
    assert!(many(&format!("<Size>3</Size><LastModifiedTime>{time}</LastModifiedTime>")).is_empty());
    assert_eq!(s3.get("/conditions/k").status, 404);
}

#[test]
fn a_move_through_a_link_onto_itself_is_refused_before_its_source_is_deleted() {
    let Team { cluster, anna, .. } = &Team::with_bucket("/moved");
    anna.put("/moved/v1/f", b"only");
    cluster.ok(&["ln", "-s", "v1", "/moved/current"]);
    let upload = Upload::begin(anna, "/moved/v1/f");
    for target in ["/moved/v1/f", &upload.target(1)] {
        let reply = anna.send("PUT", target, &[("x-amz-copy-source", "/moved/current/f")], b"");
        assert_eq!(reply.error(), (400, "InvalidRequest".into()), "{target}");
    }
}
