//! Nodes that fail in the middle of an upload.

use std::time::{Duration, Instant};

use super::client::S3;
use super::multipart::Upload;
use crate::support::{Cluster, make_file};

const PART: usize = 5 << 20;
/// Time in which an upload has to go on.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Sends a part until a gateway acknowledges it, as SDKs do.
#[track_caller]
fn send_part(upload: &mut Upload, gateways: &[&S3], number: usize, content: &[u8]) {
    let deadline = Instant::now() + TIMEOUT;
    let mut attempt = 0;
    loop {
        let s3 = gateways[attempt % gateways.len()];
        match s3.try_send("PUT", &upload.target(number), content) {
            Some(reply) if reply.status == 200 => return upload.parts.push((number, reply.etag())),
            Some(reply) => assert!(reply.status >= 500, "{reply:?} {}", reply.text()),
            None => {}
        }
        assert!(Instant::now() < deadline, "part {number} was not accepted");
        attempt += 1;
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn an_upload_outlives_a_gateway_a_datanode_and_the_leader() {
    let cluster = Cluster::for_failover();
    let first = S3::numbered(&cluster, 1);
    let second = S3 { address: S3::numbered(&cluster, 2).address, ..first.clone() };
    first.put("/data", b"");
    let file = cluster.scratch("content");
    make_file(&file, 8 * PART, 3);
    let content = std::fs::read(&file).unwrap();
    let mut upload = Upload::begin(&first, "/data/k");
    for (number, part) in content.chunks(PART).enumerate() {
        match number {
            2 => cluster.kill(&cluster.busiest_datanode()),
            4 => cluster.kill(&cluster.leader()),
            6 => cluster.kill(&first.name),
            _ => {}
        }
        send_part(&mut upload, &[&first, &second], number + 1, part);
    }
    // The answer to the first request may be lost with the gateway; the client asks until it has one.
    let deadline = Instant::now() + TIMEOUT;
    let document = upload.document();
    let target = format!("{}?uploadId={}", upload.key, upload.id);
    let complete = || second.try_send("POST", &target, document.as_bytes()).map(|reply| reply.status);
    while complete() != Some(200) {
        assert!(Instant::now() < deadline, "the upload was not completed");
    }
    assert!(second.get("/data/k").ok().body == content);
}

#[test(smoke)]
fn an_acknowledged_object_is_there_after_its_gateway_is_killed() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    s3.put("/data/small", b"hello");
    s3.put("/data/large", &vec![7; 4_000_000]);
    cluster.kill(&s3.name);
    assert_eq!(cluster.ok(&["cat", "/data/small"]), "hello");
    assert!(cluster.ok(&["cat", "/data/large"]).bytes().all(|byte| byte == 7));
    cluster.start(&s3.name);
    assert_eq!(s3.get("/data/large").ok().body.len(), 4_000_000);
}
