//! `cairn notify` with real nodes and scripts. Each call is one minute of its timer.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::Value;

use crate::support::{Cluster, text};

/// Appends the message to `SCRIPT.log`.
const RECORD: &str = r#"{ echo "$CAIRN_SUBJECT"; cat; } >> "$0.log""#;

/// A watcher whose script and ping record their calls.
pub struct Watcher<'a> {
    cluster: &'a Cluster,
    script: PathBuf,
}

impl<'a> Watcher<'a> {
    pub fn of(cluster: &'a Cluster) -> Watcher<'a> {
        let watcher = Watcher { cluster, script: cluster.scratch("our script") };
        write_script(&watcher.script, RECORD);
        write_script(&watcher.file("alive"), r#"echo >> "$0.log""#);
        watcher
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.script.with_extension(extension)
    }

    /// Returns what was written to this file since the last call.
    fn take(&self, extension: &str) -> String {
        let written = fs::read_to_string(self.file(extension)).unwrap_or_default();
        fs::write(self.file(extension), "").unwrap();
        written
    }

    fn run(&self, args: &[&str]) -> Output {
        self.cluster
            .run(&[&["notify", text(&self.script), "--state", text(&self.file("state"))], args].concat())
    }

    /// Runs a check that must succeed and ping. Returns its message, if any.
    #[track_caller]
    fn check(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(self.take("alive.log"), "\n", "one ping");
        self.take("log")
    }

    /// Returns the message of the last of these checks. The others must have none.
    #[track_caller]
    pub fn message_after(&self, checks: usize, args: &[&str]) -> String {
        for number in 1..checks {
            assert_eq!(self.check(args), "", "check {number}");
        }
        self.check(args)
    }

    /// Runs a check that must fail without a ping, and returns its error.
    #[track_caller]
    fn failure(&self) -> String {
        let output = self.run(&[]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(self.take("alive.log"), "", "no ping");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }
}

pub fn write_script(path: &Path, commands: &str) {
    fs::write(path, format!("#!/bin/sh\n{commands}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

fn is_healthy(status: &Value) -> bool {
    let is_live = |node: &Value| node["liveness"] == "live";
    status["health"] == "healthy" && status["datanodes"].as_array().is_some_and(|all| all.iter().all(is_live))
}

#[test]
fn lasting_problems_are_delivered_once_and_pings_stop_while_the_script_fails() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "4", "--dead-after", "6"]);
    let watcher = Watcher::of(&cluster);
    cluster.wait_for("health", is_healthy);
    assert_has(&watcher.check(&["--test"]), &["CairnFS test from ", ": healthy\n"]);

    cluster.kill("dn2");
    cluster
        .wait_for("a dead datanode", |status| status["codes"] == Value::from(["DATANODES_DEAD"].as_slice()));
    assert_eq!(watcher.message_after(4, &[]), "");

    write_script(&watcher.script, "exit 3");
    assert_has(&watcher.failure(), &["message not sent", "exit status: 3"]);
    // The child holds the pipes of the check, which therefore ends only if the child is killed, too.
    write_script(&watcher.script, "sleep 100000 & wait");
    assert_has(&watcher.failure(), &["message not sent", "killed after 30 s"]);

    write_script(&watcher.script, RECORD);
    let alert = watcher.check(&[]);
    assert_has(
        &alert,
        &[": degraded (DATANODES_DEAD)\n", "new: DATANODES_DEAD on dn2\n", "1 datanode dead: dn2"],
    );
    assert_eq!(watcher.check(&[]), "");

    cluster.kill("nn1");
    cluster.kill("nn2");
    let outage = watcher.message_after(5, &["--timeout", "1"]);
    let known = "known: DATANODES_DEAD on dn2 (not seen now)\n";
    assert_has(&outage, &["CairnFS alert from ", ": unreachable (", "new: CLUSTER_UNREACHABLE\n", known]);

    for node in ["nn1", "nn2", "dn2"] {
        cluster.start(node);
    }
    cluster.wait_for("health", is_healthy);
    assert_eq!(watcher.message_after(29, &[]), "");
    // On a busy machine, a check may see a late heartbeat, which delays the all-clear.
    let all_clear = (0..300).map(|_| watcher.check(&[])).find(|message| !message.is_empty()).unwrap();
    assert_has(&all_clear, &["CairnFS all-clear from ", ": healthy\n"]);
    assert_eq!(watcher.check(&[]), "");
}

#[test]
fn a_broken_watcher_fails_before_a_message_is_due_and_a_broken_configuration_is_reported() {
    let cluster = Cluster::up(&["--datanodes", "1"]);
    let watcher = Watcher::of(&cluster);

    fs::set_permissions(&watcher.script, fs::Permissions::from_mode(0o644)).unwrap();
    assert_has(&watcher.failure(), &["our script: it is not an executable file"]);
    fs::remove_file(&watcher.script).unwrap();
    assert_has(&watcher.failure(), &["our script: no such file"]);
    write_script(&watcher.script, RECORD);

    fs::create_dir(watcher.file("state")).unwrap();
    assert_has(&watcher.failure(), &["cannot keep the state", "--state"]);
    fs::remove_dir(watcher.file("state")).unwrap();

    fs::write(watcher.file("state"), [0xff; 5000]).unwrap();
    fs::write(watcher.file("toml"), "[client").unwrap();
    let message = watcher.message_after(5, &["--config", text(&watcher.file("toml"))]);
    assert_has(&message, &["new: CLUSTER_UNREACHABLE\n", "our script.toml"]);

    write_script(&watcher.file("alive"), "exit 1");
    assert_has(&watcher.failure(), &["ping not sent"]);
    fs::remove_file(watcher.file("alive")).unwrap();
    assert!(watcher.run(&[]).status.success());
}
