//! Uploads in parts.

use std::time::Duration;

use super::client::{Reply, S3, md5};
use super::settings::{configured, start_with};
use crate::support::isolation::become_cluster_root;
use crate::support::wait::wait_for;
use crate::support::{Cluster, make_file};

/// Size of the parts, in bytes: the smallest that S3 allows.
const PART: usize = 5 << 20;

/// An upload that is not finished.
pub struct Upload {
    pub key: &'static str,
    pub id: String,
    /// Numbers of the parts with their entity tags.
    pub parts: Vec<(usize, String)>,
}

impl Upload {
    #[track_caller]
    pub fn begin(s3: &S3, key: &'static str) -> Upload {
        let begun = s3.send("POST", &format!("{key}?uploads"), &[("content-type", "text/csv")], b"").ok();
        Upload { key, id: begun.all("UploadId").remove(0), parts: Vec::new() }
    }

    pub fn target(&self, number: usize) -> String {
        format!("{}?partNumber={number}&uploadId={}", self.key, self.id)
    }

    #[track_caller]
    pub fn part(&mut self, s3: &S3, number: usize, content: &[u8]) {
        let etag = s3.put(&self.target(number), content).etag();
        self.parts.push((number, etag));
    }

    pub fn document(&self) -> String {
        let mut parts = self.parts.clone();
        parts.sort();
        let part =
            |(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>");
        let parts: String = parts.into_iter().map(part).collect();
        format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
    }

    pub fn complete(&self, s3: &S3) -> Reply {
        s3.send("POST", &format!("{}?uploadId={}", self.key, self.id), &[], self.document().as_bytes())
    }
}

fn content(cluster: &Cluster, length: usize) -> Vec<u8> {
    let file = cluster.scratch("content");
    make_file(&file, length, 7);
    std::fs::read(&file).unwrap()
}

fn cluster() -> (Cluster, S3) {
    let (cluster, s3) = S3::up();
    s3.put("/data", b"");
    (cluster, s3)
}

#[test]
fn the_longest_idle_upload_gives_way_to_files_in_its_quota() {
    let (cluster, s3) = cluster();
    cluster.ok(&["quota", "set", "/data", "--bytes", "1000"]);
    s3.put("/data/replaced", &[0; 300]);
    let [replacing, idle, recent] = ["/data/replaced", "/data/idle", "/data/recent"].map(|key| {
        let mut upload = Upload::begin(&s3, key);
        upload.part(&s3, 1, &[1; 300]);
        upload
    });
    s3.put("/data/file", &[0; 300]);

    // A gateway begins with a round.
    let _gateway = start_with(&cluster, &configured(&cluster, "listen = \"127.0.0.1:0\""), "s3.log");
    let keys = || Some(s3.get("/data?uploads").all("Key").join(" ").into());
    wait_for("the abort", Duration::from_secs(60), keys, |keys| keys == "recent replaced", || cluster.logs());
    assert_eq!(idle.complete(&s3).error().1, "NoSuchUpload");
    for upload in [replacing, recent] {
        upload.complete(&s3).ok();
        assert_eq!(s3.get(upload.key).ok().text().as_bytes(), [1_u8; 300]);
    }
}

#[test]
fn parts_become_one_object_in_one_step() {
    let (cluster, s3) = cluster();
    let other = S3 { address: S3::numbered(&cluster, 2).address, ..s3.clone() };
    let content = content(&cluster, 2 * PART + 1000);
    let mut upload = Upload::begin(&s3, "/data/x/k");
    upload.part(&s3, 7, &content[2 * PART..]);
    upload.part(&other, 1, b"replaced later");
    upload.parts.pop();
    upload.part(&other, 1, &content[..PART]);
    upload.part(&s3, 2, &content[PART..2 * PART]);
    assert_eq!(s3.get("/data/x/k").status, 404);
    assert_eq!(s3.get("/data?uploads").ok().all("Key"), ["x/k"]);
    assert_eq!(s3.get(&format!("/data/x/k?uploadId={}", upload.id)).ok().all("PartNumber"), ["1", "2", "7"]);
    let done = upload.complete(&other).ok();
    let hashes = [&content[..PART], &content[PART..2 * PART], &content[2 * PART..]].map(|part| {
        (0..32)
            .step_by(2)
            .map(|at| u8::from_str_radix(&md5(part)[at..at + 2], 16).unwrap())
            .collect::<Vec<_>>()
    });
    assert_eq!(done.all("ETag"), [format!("\"{}-3\"", md5(&hashes.concat()))]);
    let read = s3.get("/data/x/k").ok();
    assert!(read.body == content && read.header("content-type") == Some("text/csv"), "{}", read.head);
    let part = s3.get("/data/x/k?partNumber=3");
    assert_eq!((part.status, part.body.len(), part.header("x-amz-mp-parts-count")), (206, 1000, Some("3")));
    // A client that has not got the answer asks again.
    assert_eq!(upload.complete(&s3).ok().all("ETag"), done.all("ETag"));
    assert!(s3.get("/data?uploads").ok().all("Key").is_empty());
    assert_eq!(s3.send("PUT", &upload.target(1), &[], b"x").error(), (404, "NoSuchUpload".into()));
}

#[test]
fn objects_are_written_with_the_policy_of_their_bucket() {
    let (cluster, s3) = S3::up();
    s3.put("/twice", b"");
    cluster.ok(&["policy", "set", "2x", "/twice"]);
    let content = content(&cluster, 2 << 20);
    s3.put("/twice/small", b"small");
    s3.put("/twice/new/large", &content);
    let mut upload = Upload::begin(&s3, "/twice/parts");
    upload.part(&s3, 1, &content);
    upload.complete(&s3).ok();
    s3.send("PUT", "/twice/copy", &[("x-amz-copy-source", "/twice/small")], b"").ok();
    let shown = cluster.ok(&["chunks", "--json", "/twice/small", "/twice/new/large", "/twice/parts"]);
    let files: Vec<serde_json::Value> = serde_json::from_str(&shown).unwrap();
    let chunks: Vec<_> = files.iter().flat_map(|file| file["chunks"].as_array().unwrap()).collect();
    assert!(chunks.len() >= 3 && chunks.iter().all(|chunk| chunk["replication"] == 2), "{shown}");
}

#[test]
fn parts_can_be_ranges_of_other_objects() {
    let (cluster, s3) = cluster();
    let content = content(&cluster, 2 * PART);
    s3.put("/data/source", &content);
    let mut upload = Upload::begin(&s3, "/data/k");
    for (number, range) in [(1, "bytes=100-5242979"), (2, "bytes=0-99")] {
        let headers = [("x-amz-copy-source", "data/source"), ("x-amz-copy-source-range", range)];
        let copied = s3.send("PUT", &upload.target(number), &headers, b"").ok();
        upload.parts.push((number, copied.all("ETag")[0].trim_matches('"').to_owned()));
    }
    upload.complete(&s3).ok();
    assert!(s3.get("/data/k").body == [&content[100..PART + 100], &content[..100]].concat());
}

#[test]
fn wrong_lists_of_parts_are_rejected_and_aborted_uploads_are_gone() {
    let (cluster, s3) = cluster();
    let mut upload = Upload::begin(&s3, "/data/k");
    upload.part(&s3, 1, b"small");
    upload.part(&s3, 2, b"last");
    assert_eq!(upload.complete(&s3).error(), (400, "EntityTooSmall".into()));
    let with = |parts: &[(usize, &str)]| {
        let parts = parts.iter().map(|(number, etag)| (*number, (*etag).to_owned())).collect();
        Upload { key: upload.key, id: upload.id.clone(), parts }
    };
    assert_eq!(with(&[(2, "00")]).complete(&s3).error(), (400, "InvalidPart".into()));
    assert_eq!(with(&[(3, "00")]).complete(&s3).error(), (400, "InvalidPart".into()));
    assert_eq!(with(&[]).complete(&s3).status, 400);
    let target = format!("/data/k?uploadId={}", upload.id);
    let reversed = "<CompleteMultipartUpload><Part><PartNumber>2</PartNumber></Part><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    assert_eq!(s3.send("POST", &target, &[], reversed.as_bytes()).error(), (400, "InvalidPartOrder".into()));
    assert_eq!(s3.send("PUT", &upload.target(0), &[], b"x").error(), (400, "InvalidArgument".into()));
    assert_eq!(s3.send("PUT", &upload.target(10_001), &[], b"x").error(), (400, "InvalidArgument".into()));
    assert_eq!(s3.send("DELETE", &target, &[], b"").status, 204);
    assert_eq!(s3.send("DELETE", &target, &[], b"").error(), (404, "NoSuchUpload".into()));
    assert_eq!(upload.complete(&s3).error(), (404, "NoSuchUpload".into()));
    assert_eq!(cluster.ok(&["ls", "/.s3/uploads"]), "");
}

#[test]
fn rm_frees_the_space_of_uploads_and_spares_the_keys() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    let mut upload = Upload::begin(&s3, "/data/k");
    upload.part(&s3, 1, b"x");
    let keys = cluster.ok(&["s3", "key", "ls"]);
    for path in ["/.s3", "/.s3/", "/.s3/*"] {
        assert!(cluster.fails(&["rm", "-rf", "--skip-trash", path]).contains("'/.s3/uploads/*'"), "{path}");
    }
    cluster.ok(&["rm", "-r", "--skip-trash", "/.s3/uploads/*"]);
    assert_eq!(upload.complete(&s3).error(), (404, "NoSuchUpload".into()));
    assert_eq!(cluster.ok(&["s3", "key", "ls"]), keys);
    Upload::begin(&s3, "/data/k").part(&s3, 1, b"x");
}

#[test]
fn uploads_that_nobody_goes_on_with_are_removed() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    let [mut old, mut recent] = ["/data/old", "/data/recent"].map(|key| Upload::begin(&s3, key));
    old.part(&s3, 1, b"x");
    recent.part(&s3, 1, b"x");
    cluster.ok(&["touch", "--date", "@1000000000", &format!("/.s3/uploads/{}", old.id)]);
    // As a user may have moved it here. It is looked at first.
    cluster.ok(&["mkdir", "-p", "/.s3/uploads/0/private"]);
    cluster.ok(&["touch", "--date", "@1000000000", "/.s3/uploads/0/private/f", "/.s3/uploads/0"]);
    // A gateway looks for them when it starts, and regularly.
    cluster.kill(&s3.name);
    cluster.start(&s3.name);
    let left = || Some(cluster.ok(&["ls", "/.s3/uploads"]).into());
    let expected = format!("0\n{}\n", recent.id);
    wait_for("one upload", Duration::from_secs(60), left, |left| *left == *expected, || cluster.logs());
    assert_eq!(old.complete(&s3).error(), (404, "NoSuchUpload".into()));
    recent.complete(&s3).ok();
    cluster.ok(&["cat", "/.s3/uploads/0/private/f"]);
}
