//! Lifecycle rules. No call can make a file older, so these clusters begin in the past.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::client::S3;
use super::multipart::Upload;
use super::settings::{configured, start_with};
use crate::support::isolation::become_cluster_root;
use crate::support::wait::wait_for;
use crate::support::{Cluster, keep_checking, text};

const AGO_SECONDS: i64 = 3 * 86_400;
/// A library that sets the time of day back for as long as its source file exists.
const CLOCK: &str = "#include <errno.h>\n#include <sys/syscall.h>\n#include <time.h>\n#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time), saved = errno;
    if (clock == CLOCK_REALTIME && access(__FILE__, F_OK) == 0) time->tv_sec -= AGO;
    errno = saved;
    return result;
}";

/// Returns a cluster with the bucket `data`, in which `prepare` ran three days ago.
fn prepared_earlier(prepare: impl FnOnce(&Cluster, &S3)) -> (tempfile::TempDir, Cluster, S3) {
    become_cluster_root();
    let dir = tempfile::tempdir().unwrap();
    let [source, library] = ["clock.c", "clock.so"].map(|name| dir.path().join(name));
    std::fs::write(&source, CLOCK).unwrap();
    let args = ["-shared", "-fPIC", &format!("-DAGO={AGO_SECONDS}"), "-o", text(&library), text(&source)];
    assert!(Command::new("cc").args(args).status().unwrap().success());
    let cluster = Cluster::up_with(&[("LD_PRELOAD", text(&library))], &["--datanodes", "1"]);
    let s3 = S3::numbered(&cluster, 1);
    let earlier = S3 { clock_offset: -AGO_SECONDS, ..s3.clone() };
    earlier.put("/data", b"");
    prepare(&cluster, &earlier);
    std::fs::remove_file(source).unwrap();
    // Gateways that start would doubt this jump for a day.
    cluster.ok(&["dfs", "-setfattr", "-x", "user.cairn.s3.clock", "/.s3"]);
    (dir, cluster, s3)
}

#[test]
fn old_objects_and_uploads_expire_and_what_has_just_arrived_stays() {
    let (_clock, cluster, s3) = prepared_earlier(|cluster, s3| {
        for key in ["kept", "moved", "tree/f", "log/back/f", "log/restored", "log/touched", "log/z/old"] {
            s3.put(&format!("/data/{key}"), b"x");
        }
        cluster.ok(&["cp", "-r", "/data/tree", "/data/log/old-copy"]);
        cluster.ok(&["snapshot", "create", "/data", "s"]);
        cluster.ok(&["rm", "/data/log/restored"]);
        Upload::begin(s3, "/data/log/old-upload");
    });
    cluster.ok(&["snapshot", "restore", "/data", "s"]);
    cluster.ok(&["cp", "-p", "/data/kept", "/data/log/copied"]);
    cluster.ok(&["mv", "/data/moved", "/data/tree", "/data/log"]);
    cluster.ok(&["touch", "-d", "@1", "/data/log/touched"]);
    cluster.ok(&["mv", "/data/log/back", "/away"]);
    cluster.ok(&["mv", "/away", "/data/log/back"]);
    s3.put("/data/log/back/new", b"x");
    s3.put("/data/log/tree/new", b"x");
    s3.put("/data/log/z/new", b"x");
    Upload::begin(&s3, "/data/log/new-upload");
    let rule = "<Rule><Status>Enabled</Status><Prefix>log/</Prefix><Expiration><Days>1</Days></Expiration>\
        <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>";
    s3.put("/data?lifecycle", format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>").as_bytes());
    // A gateway begins with a round, which comes to an old object last.
    let _gateway = start_with(&cluster, &configured(&cluster, "listen = \"127.0.0.1:0\""), "s3.log");
    let keys =
        || Some(["/data", "/data?uploads"].map(|list| s3.get(list).all("Key")).concat().join(" ").into());
    let left = "kept log/back/f log/back/new log/copied log/moved log/old-copy/ log/restored log/touched log/tree/f log/tree/new log/z/new log/new-upload";
    wait_for("the expiry", Duration::from_secs(60), keys, |keys: &Value| keys == left, || cluster.logs());
}

#[test]
fn two_gateways_expire_at_once_and_lose_no_object_that_is_replaced_meanwhile() {
    // Each directory has an object that expires, and after it one that is replaced when the expiry has got that far.
    let directories: Vec<_> = (0..30).map(|number| format!("/data/{number:02}")).collect();
    let (_clock, cluster, s3) = prepared_earlier(|_, s3| {
        for directory in &directories {
            s3.put(&format!("{directory}/expires"), b"x");
            s3.put(&format!("{directory}/replaced"), b"x");
        }
    });
    let rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>";
    s3.put("/data?lifecycle", format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>").as_bytes());
    let config = configured(&cluster, "listen = \"127.0.0.1:0\"");
    let (cluster, config, deadline): (&Cluster, _, _) =
        (&cluster, &config, Instant::now() + Duration::from_secs(90));
    std::thread::scope(|scope| {
        let starts = ["one.log", "two.log"].map(|log| scope.spawn(move || start_with(cluster, config, log)));
        for directory in &directories {
            while s3.get(&format!("{directory}/expires")).status != 404 {
                assert!(Instant::now() < deadline, "{directory} has not expired\n{}", cluster.logs());
            }
            s3.put(&format!("{directory}/replaced"), b"new");
        }
        let _gateways = starts.map(|start| start.join().unwrap());
        keep_checking(Duration::from_secs(1), || {
            for directory in &directories {
                assert_eq!(s3.get(&format!("{directory}/replaced")).ok().text(), "new");
            }
        });
    });
    assert_eq!(s3.get("/data").all("Key").len(), directories.len());
}
