//! The header `x-amz-storage-class`.

use super::client::S3;
use super::multipart::Upload;
use crate::support::Cluster;
use crate::support::isolation::become_cluster_root;

const CLASS: &str = "x-amz-storage-class";

fn bucket_on(classes: &str) -> (Cluster, S3) {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3", "--classes", classes]);
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    (cluster, s3)
}

#[test]
fn a_storage_class_selects_the_disks_and_reads_back() {
    let (cluster, s3) = bucket_on("ssd,hdd");
    cluster.ok(&["policy", "set", "2x@ssd", "/data"]);
    let infrequent = (CLASS, "STANDARD_IA");

    // Write an object in each way.
    s3.send("PUT", "/data/a", &[infrequent], b"small").ok();
    s3.send("PUT", "/data/b", &[infrequent], &vec![7; 2 << 20]).ok();
    s3.send("PUT", "/data/c", &[("x-amz-copy-source", "/data/a")], b"").ok();
    s3.put("/data/d", b"changed in place");
    s3.send("PUT", "/data/d", &[("x-amz-copy-source", "/data/d"), (CLASS, "ONEZONE_IA")], b"").ok();
    let id = s3.send("POST", "/data/e?uploads", &[infrequent], b"").ok().all("UploadId").remove(0);
    for listing in ["/data?uploads".to_owned(), format!("/data/e?uploadId={id}")] {
        assert_eq!(s3.get(&listing).all("StorageClass"), ["STANDARD_IA"], "{listing}");
    }
    let mut upload = Upload { key: "/data/e", id, parts: Vec::new() };
    upload.part(&s3, 1, b"part");
    upload.complete(&s3).ok();

    let classes = ["STANDARD_IA", "STANDARD_IA", "STANDARD", "ONEZONE_IA", "STANDARD_IA"];
    for listing in ["/data?list-type=2", "/data?versions"] {
        assert_eq!(s3.get(listing).all("StorageClass"), classes, "{listing}");
    }
    for (key, class) in ["/data/a", "/data/b", "/data/c", "/data/d", "/data/e"].into_iter().zip(classes) {
        let (header, policy) = if class == "STANDARD" { (None, "2x@ssd") } else { (Some(class), "2x@hdd") };
        assert_eq!(s3.send("HEAD", key, &[], b"").ok().header(CLASS), header, "{key}");
        assert!(cluster.ok(&["policy", "get", key]).contains(policy), "{key}");
    }
}

#[test]
fn a_storage_class_without_disks_is_refused_and_standard_works() {
    let (_cluster, s3) = bucket_on("ssd");
    s3.send("PUT", "/data/k", &[(CLASS, "STANDARD")], b"old").ok();
    for (method, target) in [("PUT", "/data/k"), ("POST", "/data/k?uploads")] {
        let refused = s3.send(method, target, &[(CLASS, "STANDARD_IA")], b"");
        assert_eq!(refused.error(), (400, "InvalidStorageClass".to_owned()));
        assert!(refused.text().contains("ssd"), "{}", refused.text());
    }
    assert_eq!(s3.get("/data/k").text(), "old");
}
