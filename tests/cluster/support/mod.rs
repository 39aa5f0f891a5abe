//! What the tests of all subjects build on, starting with [`Cluster`].

pub mod browser;
pub mod faulty_disk;
pub mod http_client;
pub mod isolation;
pub mod loop_disk;
pub mod one_mount;
pub mod prerequisites;
pub mod raw_connection;
mod status_client;
pub mod two_mounts;
pub mod wait;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use cairn_cli::connection::Connection;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::Value;

use crate::support::raw_connection::use_certificate;
use crate::support::status_client::StatusClient;
use crate::support::wait::wait_for;

/// Number of last lines of each node's log that a failed test shows.
const LOG_LINES: usize = 20;

/// Time after which a test fails if the cluster has not reached an expected state.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns whether all clusters use TLS: `CAIRN_TEST_TLS=1` runs all tests that way.
pub fn over_tls() -> bool {
    std::env::var_os("CAIRN_TEST_TLS").is_some_and(|value| !value.is_empty() && value != "0")
}

/// A local cluster for one test, with its own directory and ports. It is removed at the end, even after a panic.
pub struct Cluster {
    dir: tempfile::TempDir,
    /// Additional environment variables of the cluster's processes.
    environment: Vec<(String, String)>,
    /// The state that the last [`Cluster::wait_for`] names.
    last_wait: Mutex<String>,
}

impl Cluster {
    /// Starts a cluster; `args` go to `cairn cluster up`. It has one namenode unless they ask for more.
    pub fn up(args: &[&str]) -> Cluster {
        Cluster::up_with(&[], args)
    }

    /// Like [`Cluster::up`], with additional environment variables for all processes and commands of the
    /// cluster.
    pub fn up_with(environment: &[(&str, &str)], args: &[&str]) -> Cluster {
        Cluster::up_in(tempfile::tempdir().expect("a temporary directory"), environment, args)
    }

    /// Like [`Cluster::up`], with all files of the cluster on the file system mounted at `disk`.
    pub fn up_on(disk: &Path, args: &[&str]) -> Cluster {
        Cluster::up_in(tempfile::tempdir_in(disk).expect("a directory on that disk"), &[], args)
    }

    fn up_in(dir: tempfile::TempDir, environment: &[(&str, &str)], args: &[&str]) -> Cluster {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let environment = environment.iter().map(owned).collect();
        let cluster = Cluster { dir, environment, last_wait: Mutex::default() };
        let mut up = vec!["up"];
        up.extend(args);
        if over_tls() && !args.contains(&"--secure") {
            up.push("--secure");
        }
        if !args.contains(&"--namenodes") {
            up.extend(["--namenodes", "1"]);
        }
        // Tests of a gateway add one (`hdfs::client::Gateway`, `s3::client::Gateway`).
        up.extend(["--no-hdfs", "--no-s3"]);
        cluster.cluster_verb(&up);
        use_certificate(up.contains(&"--secure").then(|| cluster.dir().join("ca/users/client")));
        cluster
    }

    /// Starts three namenodes and four datanodes, for a test in which both kinds fail.
    pub fn for_failover() -> Cluster {
        Cluster::up(&["--namenodes", "3", "--datanodes", "4", "--dead-after", "3"])
    }

    pub fn dir(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    /// Returns a scratch path outside the cluster's own directory.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a cluster without TLS whose nodes run a `cairn` program of another version.
    pub fn up_by(program: &Path, args: &[&str]) -> Cluster {
        let cluster = Cluster {
            dir: tempfile::tempdir().expect("a temporary directory"),
            environment: Vec::new(),
            last_wait: Mutex::default(),
        };
        let dir = cluster.dir();
        let mut up = vec!["cluster", "up", "--dir", text(&dir)];
        up.extend(args);
        let output = cluster.command_of(program, &up).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        use_certificate(None);
        cluster
    }

    /// Starts the stored cluster whose directory `cluster` is in a tar archive.
    pub fn unpacked(archive: &Path, args: &[&str]) -> Cluster {
        let cluster = Cluster {
            dir: tempfile::tempdir().expect("a temporary directory"),
            environment: Vec::new(),
            last_wait: Mutex::default(),
        };
        let tar = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(cluster.dir.path()).status();
        assert!(tar.expect("tar starts").success());

        let mut up = vec!["up"];
        up.extend(args);
        cluster.cluster_verb(&up);
        use_certificate(None);
        cluster
    }

    pub fn command(&self, args: &[&str]) -> Command {
        self.command_of(Path::new(env!("CARGO_BIN_EXE_cairn")), args)
    }

    /// Like [`Cluster::command`], with a `cairn` program of another version.
    pub fn command_of(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(args);
        command.env("CAIRN_CONFIG", self.dir().join("cairn.toml"));
        command.env("XDG_STATE_HOME", self.dir.path().join("state"));
        command.env_remove("CAIRN_NAMENODES").env_remove("CAIRN_TLS").env_remove("RUST_LOG");
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        if over_tls() && matches!(args.first(), Some(&("datanode" | "namenode"))) {
            command.env("CAIRN_TLS", self.spare_certificate());
        } else if let Some(own) = self.own_certificate() {
            command.env("CAIRN_TLS", own);
        }
        command.stdin(Stdio::null());
        command
    }

    /// Returns the certificate of commands if all clusters use TLS.
    fn own_certificate(&self) -> Option<PathBuf> {
        Some(self.dir().join("ca/users/client")).filter(|own| over_tls() && own.exists())
    }

    /// Returns the directory of a certificate for a node that a test starts itself.
    pub fn spare_certificate(&self) -> PathBuf {
        let ca = self.dir().join("ca");
        let dir = ca.join("nodes/spare");
        if !dir.join("cert.pem").exists() {
            let args = ["ca", "node", "spare", "--address", "127.0.0.1,localhost", "--ca", text(&ca)];
            self.ok(&args);
        }
        dir
    }

    pub fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("cairn starts")
    }

    /// Like [`Cluster::run`], as on a machine that has only the section `[client]`.
    pub fn run_elsewhere(&self, args: &[&str]) -> Output {
        let whole = fs::read_to_string(self.dir().join("cairn.toml")).expect("the client's configuration");
        let path = self.scratch("elsewhere.toml");
        fs::write(&path, whole.split("\n[").next().unwrap_or_default()).expect("a file");
        let mut command = self.command(args);
        command.env("CAIRN_CONFIG", path).env("XDG_STATE_HOME", self.scratch("elsewhere"));
        command.output().expect("cairn starts")
    }

    /// Runs a command that must succeed and returns its standard output.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        self.ok_by(Path::new(env!("CARGO_BIN_EXE_cairn")), args)
    }

    /// Like [`Cluster::ok`], with a `cairn` program of another version.
    #[track_caller]
    pub fn ok_by(&self, program: &Path, args: &[&str]) -> String {
        let output = self.command_of(program, args).output().expect("cairn starts");
        assert!(
            output.status.success(),
            "{program:?} {args:?}: {}\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command that must fail and returns its standard error.
    #[track_caller]
    pub fn fails(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "cairn {args:?} should have failed, said {printed}");
        assert!(!printed.contains("panicked"), "cairn {args:?} panicked: {printed}");
        printed
    }

    pub fn spawn(&self, args: &[&str]) -> Child {
        self.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("cairn starts")
    }

    #[track_caller]
    pub fn cluster_verb(&self, args: &[&str]) -> String {
        let dir = self.dir();
        let mut all = vec!["cluster"];
        all.extend(args);
        all.extend(["--dir", dir.to_str().expect("a UTF-8 path")]);
        self.ok(&all)
    }

    /// Writes a client configuration with an operation timeout of `seconds`.
    pub fn config_with_timeout(&self, seconds: u32) -> PathBuf {
        let usual = fs::read_to_string(self.dir().join("cairn.toml")).expect("the client's configuration");
        let path = self.scratch("impatient.toml");
        fs::write(&path, format!("{usual}operation_timeout_seconds = {seconds}\n")).expect("a file");
        path
    }

    #[track_caller]
    pub fn kill(&self, name: &str) {
        self.cluster_verb(&["kill", name]);
    }

    #[track_caller]
    pub fn start(&self, name: &str) {
        self.cluster_verb(&["start", name]);
    }

    /// Returns the cluster's status, if it is available now.
    pub fn status(&self) -> Option<Value> {
        let output = self.run(&["status", "--json"]);
        serde_json::from_slice(&output.stdout).ok()
    }

    /// Waits until the cluster's status satisfies `wanted` and returns it.
    #[track_caller]
    pub fn wait_for(&self, what: &str, wanted: impl FnMut(&Value) -> bool) -> Value {
        what.clone_into(&mut self.last_wait.lock().unwrap_or_else(PoisonError::into_inner));
        let config = Some(self.dir().join("cairn.toml"));
        let client =
            StatusClient::new(Connection { config, tls: self.own_certificate(), ..Connection::default() });
        wait_for(what, TIMEOUT, || Some(client.status()), wanted, || self.logs())
    }

    /// Waits until every chunk has the right number of replicas.
    #[track_caller]
    pub fn wait_healed(&self) -> Value {
        self.wait_for("every chunk at its replicas", |status| {
            ["under_replicated", "missing", "surplus", "in_flight"]
                .iter()
                .all(|key| status["repair"][key].as_u64() == Some(0))
                && status["repair"]["counting"] == false
                && status["open_chunks"].as_u64() == Some(0)
        })
    }

    /// Waits for a leader and returns its name in `cairn cluster`.
    #[track_caller]
    pub fn leader(&self) -> String {
        let status = self.wait_for("a leader", |status| leader_address(status).is_some());
        let address = leader_address(&status).expect("waited for it");
        self.node_at(&address)
    }

    /// Returns the name of the datanode with the most replicas.
    #[track_caller]
    pub fn busiest_datanode(&self) -> String {
        let held = |node: &Value| node["replicas"].as_u64().is_some_and(|held| held > 0);
        // Heartbeats report new replicas with a delay.
        let status = self.wait_for("reports of replicas", |status| {
            status["datanodes"].as_array().is_some_and(|nodes| nodes.iter().any(held))
        });
        let nodes = status["datanodes"].as_array().expect("an array");
        let busiest = nodes.iter().max_by_key(|node| node["replicas"].as_u64()).expect("a datanode");
        self.node_at(busiest["address"].as_str().expect("an address"))
    }

    #[track_caller]
    fn node_at(&self, address: &str) -> String {
        let text = self.cluster_verb(&["status", "--json"]);
        let nodes: Value = serde_json::from_str(&text).expect("JSON");
        let nodes = nodes["nodes"].as_array().expect("nodes");
        let found = nodes.iter().find(|node| node["address"].as_str() == Some(address));
        found.unwrap_or_else(|| panic!("no node at {address} in {nodes:?}"))["name"]
            .as_str()
            .expect("a name")
            .into()
    }

    /// Returns the session of the mount at `point` as `cairn sessions` shows it, or null.
    #[track_caller]
    pub fn session_of(&self, point: &Path) -> Value {
        let clients: Vec<Value> = serde_json::from_str(&self.ok(&["sessions", "--json"])).expect("JSON");
        clients.into_iter().find(|it| it["place"] == text(point) && it["session"] != 0).unwrap_or_default()
    }

    /// Returns the process ID of a node.
    #[track_caller]
    pub fn pid(&self, name: &str) -> u32 {
        let shown: Value = serde_json::from_str(&self.cluster_verb(&["status", "--json"])).expect("JSON");
        let nodes = shown["nodes"].as_array().expect("nodes");
        let pid = nodes.iter().find(|node| node["name"] == name).and_then(|node| node["pid"].as_u64());
        pid.unwrap_or_else(|| panic!("no {name} in {nodes:?}")) as u32
    }

    /// Returns the peak memory of a process of the cluster, in bytes: `VmHWM` of its status.
    #[track_caller]
    pub fn peak_memory(&self, name: &str) -> u64 {
        memory_of(self.pid(name), "VmHWM:")
    }

    /// Returns the last lines of every node's log, for the output of a failed test.
    pub fn logs(&self) -> String {
        let mut all = String::new();
        let Ok(entries) = fs::read_dir(self.dir().join("logs")) else { return all };
        for entry in entries.flatten() {
            let text = fs::read_to_string(entry.path()).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(15)..];
            all += &format!("--- {}\n{}\n", entry.file_name().display(), tail.join("\n"));
        }
        all
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let dir = self.dir();
        if std::thread::panicking() {
            // The logs go with the directory.
            for log in fs::read_dir(dir.join("logs")).into_iter().flatten().flatten() {
                let text = fs::read_to_string(log.path()).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
                eprintln!("{}:\n{}", log.path().display(), last.join("\n"));
            }
            // Last, because of a long output often only the end is kept.
            let status = self.run(&["status"]);
            let last_wait = self.last_wait.lock().unwrap_or_else(PoisonError::into_inner);
            eprintln!("{}last wait: {last_wait}", String::from_utf8_lossy(&status.stdout));
        }
        let args = ["cluster", "down", "--dir", dir.to_str().expect("a UTF-8 path")];
        let output = self.run(&args);
        if !output.status.success() {
            eprintln!("cluster down: {}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

fn leader_address(status: &Value) -> Option<String> {
    let namenodes = status["namenodes"].as_array()?;
    let leader = namenodes.iter().find(|node| node["leader"] == true)?;
    Some(leader["address"].as_str()?.to_string())
}

/// Runs `check` again and again for a time. This is for what must *not* happen, where no event ends the wait.
pub fn keep_checking(time: Duration, mut check: impl FnMut()) {
    let began = Instant::now();
    while began.elapsed() < time {
        check();
        std::thread::sleep(Duration::from_millis(500));
    }
    check();
}

/// Returns a figure of `/proc/PID/status`, in bytes.
#[track_caller]
pub fn memory_of(pid: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a running process");
    let line = status.lines().find_map(|line| line.strip_prefix(field)).expect(field);
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
}

/// Copies a directory with the attributes of everything in it.
pub fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp");
    assert!(copied.success());
}

/// Writes `count` files of up to `largest` bytes in a small tree; the same seed gives the same bytes.
pub fn make_tree(root: &Path, count: usize, largest: usize, seed: u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    for number in 0..count {
        let directory = root.join(format!("d{:02}", number % 17)).join(format!("e{}", number % 5));
        fs::create_dir_all(&directory).expect("a directory");
        let length = random.random_range(0..=largest);
        make_file(&directory.join(format!("f{number:05}")), length, random.next_u64());
    }
}

/// Writes one file of `length` pseudo-random bytes.
pub fn make_file(path: &Path, length: usize, seed: u64) {
    let mut content = vec![0; length];
    // Unlike the generators of `rand`, this one is optimized in a development build.
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut content);
    fs::write(path, content).expect("a file");
}

/// Returns the BLAKE3 hash of every file below `root`, by relative path.
pub fn digests(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut todo = vec![root.to_path_buf()];
    while let Some(directory) = todo.pop() {
        for entry in fs::read_dir(&directory).expect("a directory").map(|entry| entry.expect("an entry")) {
            if entry.file_type().expect("a type").is_dir() {
                todo.push(entry.path());
            } else {
                let relative = entry.path().strip_prefix(root).expect("below the root").to_path_buf();
                found.insert(relative, digest(&entry.path()));
            }
        }
    }
    found
}

pub fn digest(path: &Path) -> String {
    let mut hasher = blake3::Hasher::new();
    std::fs::File::open(path)
        .and_then(|file| hasher.update_reader(file).map(drop))
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    hasher.finalize().to_hex().to_string()
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

/// Returns whether there are three namenodes, all of them voters and reachable.
pub fn all_reachable(status: &Value) -> bool {
    let namenodes = status["namenodes"].as_array().cloned().unwrap_or_default();
    namenodes.len() == 3
        && namenodes
            .iter()
            .all(|node| node["voter"] == true && (node["reachable"] == true || node["leader"] == true))
}

/// Returns the number of namenodes that are voters and reachable.
pub fn voters(status: &Value) -> usize {
    let namenodes = status["namenodes"].as_array().cloned().unwrap_or_default();
    namenodes.iter().filter(|node| node["voter"] == true && node["reachable"] == true).count()
}

/// A process that is killed at the end of the test, even after a panic.
pub struct Killed(pub Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Copies the `cairn` program to where another user can run it.
pub fn copy_program(to: &Path) {
    fs::copy(env!("CARGO_BIN_EXE_cairn"), to).expect("a copy of the program");
    fs::set_permissions(to, fs::Permissions::from_mode(0o755)).expect("its mode");
}
