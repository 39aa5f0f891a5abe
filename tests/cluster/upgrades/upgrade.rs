//! A rolling upgrade from the last release, which `CAIRN_RELEASED` names; `tests/scripts/upgrade.sh` runs it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;
use serde_json::Value;

use crate::support::one_mount::can_mount;
use crate::support::{Cluster, all_reachable, digests, make_tree, text};
use crate::upgrades::rolling::under_load;

/// Format version of a namenode's directory after the upgrade is finalized.
pub const DIRECTORY_VERSION: u64 = 12;

const DATANODES: [&str; 4] = ["dn1", "dn2", "dn3", "dn4"];

/// Returns the different versions of all nodes in a status; `?` for those that have none there.
pub fn versions(status: &Value) -> Vec<&str> {
    let nodes = ["namenodes", "datanodes"].into_iter().filter_map(|role| status[role].as_array()).flatten();
    let versions: BTreeSet<&str> = nodes.map(|node| node["version"].as_str().unwrap_or("?")).collect();
    versions.into_iter().collect()
}

/// Returns the format version of a namenode's directory.
pub fn directory_version(cluster: &Cluster, name: &str) -> u64 {
    let identity = fs::read(cluster.dir().join(name).join("identity.json")).unwrap();
    serde_json::from_slice::<Value>(&identity).unwrap()["version"].as_u64().unwrap()
}

/// Returns the program that a variable names. Without one, the test is skipped.
pub fn program_in(variable: &str) -> Option<PathBuf> {
    let program = std::env::var_os(variable).map(PathBuf::from);
    if program.is_none() {
        eprintln!("skipped: {variable} does not name a released program");
    }
    program
}

pub fn version_of(program: &Path) -> String {
    let printed = Command::new(program).arg("--version").output().unwrap().stdout;
    String::from_utf8_lossy(&printed).split_whitespace().nth(1).expect("a version").into()
}

/// Whether all three namenodes are reachable, and all datanodes live.
pub fn is_at_work(status: &Value) -> bool {
    let datanodes = status["datanodes"].as_array().cloned().unwrap_or_default();
    all_reachable(status) && datanodes.iter().all(|node| node["liveness"] == "live")
}

/// Restarts a node with `program`, and waits until it is at work.
pub fn restart(cluster: &Cluster, node: &str, program: &Path) -> Value {
    cluster.cluster_verb(&["stop", node]);
    // Or the leader would still count the process that has ended.
    cluster.wait_for("the node gone", |status| !is_at_work(status));
    cluster.ok_by(program, &["cluster", "start", node, "--dir", text(&cluster.dir())]);
    cluster.wait_for("all nodes at work", is_at_work)
}

/// A cluster that the program `old` has formed.
struct Mixed {
    cluster: Cluster,
    old: PathBuf,
    new: PathBuf,
    /// Its feature level before the upgrade.
    level: Value,
    rounds: u64,
}

impl Mixed {
    /// Lets clients of both versions write, and clients of both versions read what they wrote.
    fn exchange(&mut self) {
        self.rounds += 1;
        let (round, programs) = (self.rounds, [&self.old, &self.new]);
        for (writer, program) in programs.into_iter().enumerate() {
            let (tree, to) =
                (self.cluster.scratch(&format!("r{round}-{writer}")), format!("/r{round}-{writer}"));
            make_tree(&tree, 20, 200_000, round);
            self.cluster.ok_by(program, &["put", text(&tree), &to]);
            for (reader, program) in programs.into_iter().enumerate() {
                let back = self.cluster.scratch(&format!("back{round}-{writer}-{reader}"));
                self.cluster.ok_by(program, &["get", &to, text(&back)]);
                assert_eq!(digests(&tree), digests(&back), "round {round}, writer {writer}, reader {reader}");
            }
        }
    }

    /// Checks that everything that was exchanged is still there.
    fn check_all(&self, program: &Path) {
        for name in (1..=self.rounds).flat_map(|round| [0, 1].map(|writer| format!("r{round}-{writer}"))) {
            let back = self.cluster.scratch(&format!("again{}-{name}", self.rounds));
            self.cluster.ok_by(program, &["get", &format!("/{name}"), text(&back)]);
            assert_eq!(digests(&self.cluster.scratch(&name)), digests(&back), "{name}");
        }
    }

    /// Restarts all nodes with `program`, one by one, the leader last. Before that one, finalizing must fail
    /// because of `old_version`.
    fn roll(&mut self, program: &Path, old_version: &str) {
        let mut namenodes = vec!["nn1", "nn2", "nn3"];
        for datanodes in DATANODES.chunks(2) {
            datanodes.iter().for_each(|node| drop(restart(&self.cluster, node, program)));
            let leader = self.cluster.leader();
            let follower = namenodes.iter().position(|node| *node != leader).unwrap();
            let status = restart(&self.cluster, namenodes.remove(follower), program);
            assert_eq!(status["feature_level"], self.level);
            self.exchange();
        }
        let printed = self.cluster.fails(&["admin", "finalize-upgrade"]);
        assert!(
            printed.contains("not finalized") && printed.contains(&format!("has version {old_version}")),
            "{printed}"
        );
        assert!(versions(&self.cluster.status().unwrap()).contains(&old_version));
        restart(&self.cluster, namenodes[0], program);
        self.exchange();
        assert_eq!(self.cluster.status().unwrap()["feature_level"], self.level, "it never rises by itself");
    }
}

#[test]
fn a_released_cluster_is_upgraded_under_load_taken_back_upgraded_again_and_finalized() {
    let Some(old) = program_in("CAIRN_RELEASED") else { return };
    assert!(can_mount(), "the load needs a mount");
    let (new, point) = (PathBuf::from(env!("CARGO_BIN_EXE_cairn")), tempfile::tempdir().unwrap().keep());
    // The mount and the gateways keep running the released program.
    let cluster = Cluster::up_by(&old, &["--namenodes", "3", "--datanodes", "4", "--mount", text(&point)]);
    let mut mixed = Mixed { cluster, old: old.clone(), new: new.clone(), level: Value::Null, rounds: 0 };
    mixed.exchange();
    mixed.level = mixed.cluster.status().unwrap()["feature_level"].clone();
    let old_version = &version_of(&old);
    under_load(&point, || {
        mixed.roll(&new, old_version);
        mixed.cluster.wait_for("finalizing due", |status| {
            versions(status) == [VERSION] && status["finalize_due"] == true
        });
        mixed.roll(&old, old_version);
        mixed.check_all(&old);
        mixed.roll(&new, old_version);
        mixed.cluster.ok(&["admin", "finalize-upgrade"]);
        mixed.exchange();
    });
    let cluster = &mixed.cluster;
    assert_eq!(cluster.status().unwrap()["feature_level"], FEATURE_LEVEL);

    // The released program opens no directory any more, and does not join with an empty one.
    let leader = cluster.leader();
    let node = ["nn1", "nn2", "nn3"].into_iter().find(|node| *node != leader).unwrap();
    let (dir, log) = (cluster.dir(), cluster.dir().join(format!("logs/{node}.log")));
    cluster.wait_for("its directory closed", |_| directory_version(cluster, node) == DIRECTORY_VERSION);
    cluster.cluster_verb(&["stop", node]);
    for refusal in
        [&format!("identity.json: version {DIRECTORY_VERSION}"), &format!("it has version {old_version}")]
    {
        // It may end before or after its start is reported.
        cluster.command_of(&old, &["cluster", "start", node, "--dir", text(&dir)]).output().unwrap();
        cluster.wait_for(refusal, |_| fs::read_to_string(&log).unwrap().contains(refusal));
        cluster.run(&["cluster", "kill", node, "--dir", text(&dir)]);
        cluster.cluster_verb(&["wipe", node]);
    }
    cluster.start(node);
    cluster.wait_for("all namenodes", |status| all_reachable(status) && versions(status) == [VERSION]);
    mixed.check_all(&new);
    // Overwritten chunks are being purged. Their replicas stay on disk a moment longer than in the metadata.
    cluster.wait_for("a sound file system", |_| cluster.run(&["fsck", "/"]).status.success());
    drop(mixed);
    fs::remove_dir(&point).expect("the mount point is free again");
}
