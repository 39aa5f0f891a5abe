//! Who uses the cluster: traffic by user and by client, limits, and usage by owner.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::gateways::s3::client::S3;
use crate::support::http_client::{metrics, servers};
use crate::support::{Cluster, Killed, make_file, text};

const ONE_OF_EACH: [&str; 4] = ["--namenodes", "1", "--datanodes", "1"];

#[track_caller]
fn list(cluster: &Cluster, args: &[&str]) -> Vec<Value> {
    serde_json::from_str(&cluster.ok(&[args, &["--json"]].concat())).expect("a JSON array")
}

/// Waits until the leader has counted exactly these bytes for a user, and returns the user's entry.
#[track_caller]
pub fn wait_for_bytes(cluster: &Cluster, uid: u32, read: usize, written: usize) -> Value {
    let poll = || list(cluster, &["user", "traffic"]).into_iter().find(|user| user["uid"] == uid);
    let wanted =
        |user: &Value| user["total"]["bytes_read"] == read && user["total"]["bytes_written"] == written;
    let timeout = std::time::Duration::from_secs(30);
    crate::support::wait::wait_for("the user's bytes", timeout, poll, wanted, || cluster.logs())
}

#[test]
fn a_reader_without_a_session_is_listed_and_counted() {
    let cluster = Cluster::up(&ONE_OF_EACH);
    let (file, size, own) = (cluster.scratch("file"), 3_000_000, nix::unistd::geteuid().as_raw());
    make_file(&file, size, 1);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.ok(&["get", "/file", text(&cluster.scratch("copy"))]);
    wait_for_bytes(&cluster, own, size, size);
    let series = metrics(&servers(&cluster)["nn1"]);
    assert_eq!(series[&format!("cairn_user_read_bytes_total{{uid=\"{own}\"}}")], size as f64);
    assert_eq!(series["cairn_all_users_written_bytes_total"], size as f64);

    // Nobody empties its pipe, so it stays.
    let cat = Killed(cluster.command(&["cat", "/file"]).stdout(Stdio::piped()).spawn().unwrap());
    cluster.wait_for("the reader", |_| {
        list(&cluster, &["sessions"]).iter().any(|client| {
            let is_cat = client["pid"] == cat.0.id() && client["session"] == 0;
            is_cat && client["uids"] == json!([own]) && client["total"]["bytes_read"].as_u64() > Some(0)
        })
    });
    let table = cluster.ok(&["sessions"]);
    assert!(table.contains(" cat ") && !table.contains(" sessions "), "{table}");
}

#[test]
fn the_users_of_a_gateway_are_counted_and_a_limit_only_slows_them() {
    let (cluster, root) = S3::up();
    cluster.ok(&["user", "set", "dora", "--uid", "7044", "--gid", "7044"]);
    cluster.ok(&["mkdir", "--mode", "777", "/limited"]);
    let dora = root.with_key(&cluster, &["--user", "dora"]);
    for (args, why) in [
        (&["dora", "--requests", "0"][..], "`none` ends it"),
        (&["dora", "--bytes", "1K"], "lowest limit"),
        (&["root", "--requests", "5"], "root cannot be limited"),
        (&["no such user", "--requests", "5"], "no such user"),
    ] {
        assert!(cluster.fails(&[&["user", "limit"], args].concat()).contains(why), "{args:?}");
    }
    cluster.ok(&["user", "limit", "dora", "--requests", "1"]);
    cluster.ok(&["user", "limit", "7044", "--bytes", "16M"]);
    let limit = json!({ "requests_per_second": 1, "bytes_per_second": 16 << 20 });
    assert_eq!(list(&cluster, &["user", "limit"]), [json!({ "uid": 7044, "name": "dora", "limit": limit })]);
    dora.send("HEAD", "/limited", &[], b"").ok();
    cluster.ok(&["user", "limit", "dora", "--requests", "none"]);

    let content = vec![7; 3_000_000];
    dora.put("/limited/large", &content);
    dora.put("/limited/small", b"x");
    assert!(dora.get("/limited/large").body == content);
    let counted = wait_for_bytes(&cluster, 7044, content.len(), content.len() + 1);
    assert!(counted["delayed"].as_u64() > Some(0), "{counted}");
    cluster.ok(&["user", "limit", "dora", "--bytes", "none"]);
    assert!(list(&cluster, &["user", "limit"]).is_empty());
    assert!(cluster.ok(&["events"]).contains("limit of uid 7044 ended"));
    cluster.ok(&["user", "rm", "dora"]);
}

#[test]
fn the_users_of_a_mount_are_counted_and_their_files_summed_up() {
    if !nix::unistd::geteuid().is_root() {
        return eprintln!("skipped: only root can act as somebody else");
    }
    if !crate::support::one_mount::can_mount() {
        return;
    }
    let point = tempfile::tempdir().expect("a mount point");
    let cluster = Cluster::up(&[&ONE_OF_EACH[..], &["--mount", text(point.path())]].concat());
    cluster.ok(&["mkdir", "--mode", "777", "/w"]);
    let script = "mkdir -p a/b/c d; for i in $(seq 50); do : > d/$i; done; head -c 70000 /dev/zero > a/b/f; echo 1 > a/g; \
                  ln a/g a/h; sync a/b/f a/g";
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("cd $0/w; {script}"), text(point.path())]).uid(61_044).gid(61_044);
    assert!(shell.current_dir("/").status().unwrap().success());
    let counted = wait_for_bytes(&cluster, 61_044, 0, 70_002);
    assert!(counted["total"]["requests"].as_u64() > Some(50), "delegated operations count: {counted}");

    let owners = list(&cluster, &["du", "--by-owner", "/w", "/w/a"]);
    let first = ["uid", "size", "files", "directories"].map(|key| owners[0][key].as_u64());
    assert_eq!((first, owners.len()), ([61_044, 70_002, 52, 4].map(Some), 2));
    let largest = list(&cluster, &["du", "--largest", "3", "/w"]);
    let largest: Vec<Value> = largest.iter().map(|it| json!([it["path"], it["bytes"]])).collect();
    assert_eq!(largest, [json!(["/w/a", 70_002]), json!(["/w/a/b", 70_000]), json!(["/w/d", 0])]);
    let rounds = list(&cluster, &["bench", "fairness", "--time", "0.05", "--threads", "2", "--width", "10"]);
    assert_eq!(rounds.len(), 11);
    drop(cluster);
}
