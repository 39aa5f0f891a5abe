//! Objects that a mount changes in place.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use super::client::S3;
use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::mounted;

/// More than the buffers between the gateway and its client hold.
const LENGTH: u64 = 128 << 20;

#[test]
fn downloads_and_copies_do_not_mix_versions() {
    become_cluster_root();
    let Some((cluster, point)) = mounted() else { return };
    let s3 = S3::numbered(&cluster, 1);
    s3.put("/data", b"");
    s3.put("/data/k", &[1; 8192]);
    let file = File::options().write(true).open(point.join("data/k")).unwrap();
    let statuses = || {
        let copy = s3.send("PUT", "/data/copy", &[("x-amz-copy-source", "/data/k")], b"");
        [s3.get("/data/k").status, copy.status]
    };
    file.write_all_at(&[2; 4096], 0).unwrap();
    // The read commits the write.
    fs::read(point.join("data/k")).unwrap();
    assert_eq!(statuses(), [503; 2]);
    file.sync_all().unwrap();
    assert_eq!(statuses(), [200; 2]);

    file.set_len(LENGTH).and_then(|()| file.sync_all()).unwrap();
    let is_complete_despite_write_at = |offset| {
        let mut download = TcpStream::connect(&s3.address).unwrap();
        download.write_all(s3.head("GET", "/data/k", &[], 0, "UNSIGNED-PAYLOAD").as_bytes()).unwrap();
        let mut status = [0; 12];
        download.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        file.write_all_at(&[3; 4096], offset).and_then(|()| file.sync_all()).unwrap();
        io::copy(&mut download, &mut io::sink()).is_ok_and(|bytes| bytes > LENGTH)
    };
    assert!(!is_complete_despite_write_at(0));
    assert!(is_complete_despite_write_at(LENGTH), "an append changes no byte of the version");
    a_record_does_not_pass_to_other_content(&s3, &point.join("data"));
    an_overwrite_keeps_the_list_of_samba(&s3, &point.join("data"));
}

fn a_record_does_not_pass_to_other_content(s3: &S3, bucket: &Path) {
    let etag =
        s3.send("PUT", "/data/a", &[("x-amz-meta-md5", "a"), ("x-amz-meta-key", "k")], b"A").ok().etag();
    fs::write(bucket.join("b"), "B").unwrap();
    assert!(
        Command::new("cp")
            .args(["-a", "--attributes-only", "a", "b"])
            .current_dir(bucket)
            .status()
            .unwrap()
            .success()
    );
    let found = s3.get("/data/b").ok();
    assert!(found.etag() != etag && found.header("x-amz-meta-md5").is_none());
    assert!(found.header("x-amz-meta-key").is_some(), "a move must not lose the key of encrypted content");
}

fn an_overwrite_keeps_the_list_of_samba(s3: &S3, bucket: &Path) {
    // Only root sets attributes of this namespace.
    if rustix::fs::setxattr(bucket.join("a"), "security.NTACL", b"list", rustix::fs::XattrFlags::empty())
        == Err(rustix::io::Errno::PERM)
    {
        return;
    }
    s3.put("/data/a", b"new");
    s3.put("/data/a", &vec![1; 9 << 20]);
    let (file, mut list) = (File::open(bucket.join("a")).unwrap(), [0; 4]);
    rustix::fs::fgetxattr(&file, "security.NTACL", &mut list[..]).unwrap();
    assert_eq!((file.metadata().unwrap().len(), &list), (9 << 20, b"list"));
}
