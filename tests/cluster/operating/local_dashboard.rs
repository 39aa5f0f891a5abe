//! The dashboard that `cairn cluster up` starts.
//!
//! What must never happen: another user learns its secret; its process stays behind or runs twice; `up` fails because
//! of it; an earlier release cannot open the cluster.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::support::wait::wait_for;
use crate::support::{Cluster, text};

/// The address of a dashboard.
#[derive(Debug, PartialEq)]
struct Page {
    server: String,
    secret: String,
}

impl Page {
    /// Returns the address that is recorded after a verb of `cairn cluster`.
    #[track_caller]
    fn after(cluster: &Cluster, verb: &str) -> Page {
        cluster.cluster_verb(&[verb]);
        let url = recorded_url(&cluster.dir());
        let (server, secret) = url.trim_start_matches("http://").split_once('/').expect("a secret");
        Page { server: server.into(), secret: secret.trim_end_matches('/').into() }
    }

    fn succeeds(&self, method: &str, path: &str) -> bool {
        let mut stream = TcpStream::connect(&self.server).expect("the dashboard listens");
        let head = "HTTP/1.1\r\nHost: localhost\r\nX-Cairn-Action: 1\r\n\r\n";
        stream.write_all(format!("{method} /{}/{path} {head}", self.secret).as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer.starts_with("HTTP/1.1 200")
    }
}

/// Returns the address of the dashboard of the cluster in `dir`.
pub fn recorded_url(dir: &Path) -> String {
    let record: Value = serde_json::from_slice(&fs::read(dir.join("cluster.dashboard")).unwrap()).unwrap();
    record["url"].as_str().expect("an address").into()
}

fn eventually(cluster: &Cluster, what: &str, holds: impl Fn() -> bool) {
    wait_for(what, Duration::from_secs(90), || Some(holds().into()), |it| it == true, || cluster.logs());
}

/// Returns the command lines of the cluster's dashboards.
fn dashboards(cluster: &Cluster) -> Vec<String> {
    let own = format!("--for-cluster\0{}\0", text(&cluster.dir()));
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let lines = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    lines.filter(|line| line.contains(&own)).collect()
}

fn files_with(secret: &str, dir: &Path) -> Vec<PathBuf> {
    let files = [dir.to_owned(), dir.join("logs")].into_iter().flat_map(|dir| fs::read_dir(dir).unwrap());
    let has_secret = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.contains(secret));
    files.map(|file| file.unwrap().path()).filter(has_secret).collect()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn the_printed_address_is_private_survives_the_leader_and_ends_with_the_cluster() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "1", "--secure"]);
    let (page, dir) = (Page::after(&cluster, "status"), cluster.dir());
    let record = dir.join("cluster.dashboard");
    assert_eq!((files_with(&page.secret, &dir), mode(&record)), (vec![record.clone()], 0o600));
    assert!(!dashboards(&cluster)[0].contains(&page.secret));
    assert!(!cluster.cluster_verb(&["status", "--json"]).contains(&page.secret));
    for verb in ["up", "status"] {
        let output = cluster.run(&["cluster", verb, "--dir", text(&dir)]);
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(stdout.contains("\ndashboard http") && stderr.contains("no terminal"), "{output:?}");
        assert!(!stdout.contains(&page.secret) && !stderr.contains(&page.secret), "{output:?}");
    }

    // Earlier releases reject other keys and roles.
    let stored: Value = serde_json::from_slice(&fs::read(dir.join("cluster.json")).unwrap()).unwrap();
    assert_eq!((stored.as_object().unwrap().len(), stored["nodes"].as_array().unwrap().len()), (3, 4));

    let (leader, usual_mode) = (cluster.leader(), mode(&dir.join("cairn.toml")));
    assert!(page.succeeds("POST", &format!("api/kill?node={leader}")));
    eventually(&cluster, "a sample of the next leader", || page.succeeds("GET", "api/sample"));
    assert!(page.succeeds("POST", &format!("api/start?node={leader}")));
    assert_eq!(mode(&dir.join("cairn.toml")), usual_mode);

    assert_eq!(Page::after(&cluster, "up"), page);
    assert_eq!(dashboards(&cluster).len(), 1);
    cluster.cluster_verb(&["down"]);
    assert!(dashboards(&cluster).is_empty() && !record.exists());
    assert_ne!(Page::after(&cluster, "up").secret, page.secret);
    cluster.cluster_verb(&["rm", "-y"]);
    assert!(!dir.exists());
    assert!(dashboards(&cluster).is_empty());
}

#[test]
fn the_dashboard_ends_with_the_last_node_and_a_cluster_starts_without_it() {
    let cluster = Cluster::up(&["--datanodes", "1"]);
    assert_eq!(dashboards(&cluster).len(), 1);
    // As the `down` of an earlier release does.
    cluster.cluster_verb(&["stop", "dn1", "nn1"]);
    eventually(&cluster, "the end of the dashboard", || dashboards(&cluster).is_empty());

    let record = cluster.dir().join("cluster.dashboard");
    fs::remove_file(&record).and_then(|()| fs::create_dir(&record)).unwrap();
    let output = cluster.run(&["cluster", "up", "--dir", text(&cluster.dir())]);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("dashboard not started"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("\ndashboard http"), "{output:?}");
}

#[test]
fn commands_mention_slow_motion_while_it_is_on_and_it_replaces_no_other_rate() {
    let cluster = Cluster::up(&["--datanodes", "1", "--secure"]);
    let (page, dir) = (Page::after(&cluster, "status"), cluster.dir());
    let mentions = |verb: &str| {
        let output = cluster.run(&["cluster", verb, "--dir", text(&dir)]);
        String::from_utf8_lossy(&output.stderr).contains("slow motion is on")
    };
    assert!(page.succeeds("POST", "api/slow-motion?state=on"));
    assert!(mentions("status") && mentions("up"));
    assert!(page.succeeds("POST", "api/slow-motion?state=off"));
    assert!(!mentions("status"));

    cluster.ok(&["config", "set", "repair_bytes_per_second", "7M"]);
    assert!(!page.succeeds("POST", "api/slow-motion?state=on"));
    assert!(!page.succeeds("POST", "api/slow-motion?state=off"));
    assert!(cluster.ok(&["config", "ls"]).contains("7.0 MiB"));
}
