//! The README's example of a local cluster, run as it stands. `.ci/run` runs the two commands before it, and
//! `install.rs` the commands for five machines.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::support::digest;
use crate::support::http_client::{connect, get};
use crate::support::one_mount::can_mount;
use crate::support::wait::wait_for;

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
/// The example's first line. It needs a release build, so the program under test takes its place in `PATH`.
const INSTALL: &str = "cargo install --locked --path .";
/// What `cairn cluster kill` prints instead of the node's replicas if the machine is too busy.
pub const NO_ANSWER: &str = "no leader answered within a second";
const PATIENCE: Duration = Duration::from_secs(120);

/// A user with an empty home directory, whose cluster is stopped at the end.
pub struct NewUser(pub tempfile::TempDir);

impl NewUser {
    pub fn run(&self, line: &str) -> Output {
        let installed = Path::new(env!("CARGO_BIN_EXE_cairn")).parent().unwrap();
        let path = format!("{}:{}", installed.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", line]).current_dir(self.0.path()).stdin(Stdio::null());
        shell.env_clear().env("HOME", self.0.path()).env("PATH", path).output().unwrap()
    }

    /// Runs a line that has to succeed, and returns its stdout.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into()
    }

    /// Repeats a line until it prints JSON that satisfies `wanted`, and returns that.
    #[track_caller]
    pub fn wait_for(&self, line: &str, wanted: impl FnMut(&Value) -> bool) -> Value {
        let poll = || serde_json::from_slice(&self.run(line).stdout).ok();
        wait_for(line, PATIENCE, poll, wanted, || format!("{:?}", self.run("cairn events")))
    }

    /// Waits until all datanodes have reported replicas.
    pub fn wait_for_replicas_everywhere(&self) {
        self.wait_for("cairn status --json", |status| {
            datanodes(status).iter().all(|node| node["used"].as_u64() > Some(0))
        });
    }

    /// Checks that each chunk of the file has three replicas on live datanodes. Returns the number of chunks.
    pub fn replicated_chunks(&self, path: &str) -> usize {
        let is_replicated = |chunk: &Value| {
            let replicas = chunk["replicas"].as_array().unwrap().iter();
            replicas.filter(|replica| replica["liveness"] == "live").count() == 3
        };
        let listing = self.wait_for(&format!("cairn chunks --json {path}"), |files| {
            files[0]["chunks"].as_array().is_some_and(|chunks| chunks.iter().all(is_replicated))
        });
        listing[0]["chunks"].as_array().unwrap().len()
    }
}

impl Drop for NewUser {
    fn drop(&mut self) {
        self.run("cairn cluster down");
    }
}

pub fn datanodes(status: &Value) -> &[Value] {
    status["datanodes"].as_array().expect("datanodes")
}

/// The dashboard whose address `cairn cluster up` has printed.
pub struct Dashboard {
    server: String,
    /// The secret, between slashes.
    root: String,
}

impl Dashboard {
    pub fn printed_in(output: &str) -> Dashboard {
        let url = output.lines().find_map(|line| line.strip_prefix("dashboard http://")).expect("an address");
        let (server, root) = url.split_at(url.find('/').expect("a secret"));
        Dashboard { server: server.into(), root: root.into() }
    }

    /// Checks that it serves the page, and waits until the status behind that satisfies `wanted`.
    #[track_caller]
    pub fn wait_for(&self, what: &str, mut wanted: impl FnMut(&Value) -> bool) -> Value {
        let (code, head, _) = get(&self.server, &self.root);
        assert!(code == 200 && head.contains("text/html"), "{head}");

        let poll = || {
            let (code, _, body) = get(&self.server, &format!("{}api/sample", self.root));
            (code == 200).then(|| serde_json::from_str::<Value>(&body).unwrap()["status"].take())
        };
        wait_for(what, PATIENCE, poll, &mut wanted, String::new)
    }

    /// Sends the request of the page's switch.
    pub fn turn_on_slow_motion(&self) {
        let mut stream = connect(&self.server);
        let headers = "Host: localhost\r\nX-Cairn-Action: 1\r\nContent-Length: 0";
        write!(stream, "POST {}api/slow-motion?state=on HTTP/1.1\r\n{headers}\r\n\r\n", self.root).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

/// Returns the lines of the example after the installation.
fn example() -> Vec<String> {
    let readme = fs::read_to_string(Path::new(CHECKOUT).join("README.md")).unwrap();
    let block = readme.split("```").find(|block| block.starts_with(&format!("sh\n{INSTALL}")));
    block.expect("the example").lines().skip(2).map(String::from).collect()
}

/// Returns the namenode that leads, as the status lists it.
fn leader(status: &Value) -> Option<&Value> {
    status["namenodes"].as_array()?.iter().find(|node| node["leader"] == true)
}

/// Kills the leader. Returns its address.
fn kill_the_leader(user: &NewUser) -> Value {
    let leading =
        |cluster: &Value| cluster["nodes"].as_array()?.iter().find(|node| node["leader"] == true).cloned();
    let cluster = user.wait_for("cairn cluster status --json", |cluster| leading(cluster).is_some());
    let node = leading(&cluster).unwrap();
    user.ok(&format!("cairn cluster kill {}", node["name"]));
    node["address"].clone()
}

#[test(smoke)]
fn the_local_cluster_of_the_readme_stores_files_and_repairs_itself() {
    if !can_mount() {
        return;
    }
    let [up, write, kill] = &example()[..] else { panic!("the example has other lines: {:?}", example()) };
    let user = NewUser(tempfile::tempdir().unwrap());
    let dashboard = Dashboard::printed_in(&user.ok(up));

    user.ok(write);
    let file = user.0.path().join("cairn/random");
    let written = digest(&file);
    assert!(user.replicated_chunks("/random") >= 64);
    user.wait_for_replicas_everywhere();

    dashboard.turn_on_slow_motion();
    let watched = user.ok(kill);
    assert!(watched.contains("dn2 held") || watched.contains(NO_ANSWER), "{watched}");
    for stage in ["dn2 is dead", "chunks left", "healed", "MiB copied"] {
        assert!(watched.contains(stage), "no `{stage}` in:\n{watched}");
    }
    assert!(user.replicated_chunks("/random") >= 64);
    dashboard.wait_for("that only dn2 is dead", |status| {
        let dead = datanodes(status).iter().filter(|node| node["liveness"] == "dead");
        dead.map(|node| &node["host"]).eq(["dn2"])
    });

    let killed = kill_the_leader(&user);
    dashboard
        .wait_for("another leader", |status| leader(status).is_some_and(|node| node["address"] != killed));

    // The mount could answer from the kernel's cache.
    user.ok("cairn get /random copy");
    assert_eq!(digest(&user.0.path().join("copy")), written);
}
