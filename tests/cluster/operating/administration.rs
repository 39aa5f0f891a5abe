//! Settings of a running cluster, its safe mode, its sessions, and the question whether a datanode may be stopped.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::local_dashboard::recorded_url;
use super::readme::Dashboard;
use crate::support::{Cluster, Killed, copy_program, make_file, text};

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

#[test]
fn settings_change_without_a_restart_and_outlive_the_leader() {
    let cluster = Cluster::up(&["--namenodes", "3", "--datanodes", "3", "--dead-after", "60"]);
    let file = cluster.scratch("file");
    make_file(&file, 1000, 95);
    assert!(cluster.ok(&["config", "ls"]).contains("repair_bytes_per_second"));
    assert_eq!(cluster.ok(&["config", "get", "dead_after_ms"]), "1 min\n");
    cluster.ok(&["config", "set", "default_replication", "2"]);
    cluster.ok(&["config", "set", "dead_after_ms", "3s"]);
    cluster.ok(&["put", text(&file), "/file"]);
    assert_eq!(cluster.ok(&["stat", "-c", "%r", "/file"]).trim(), "2");
    cluster.kill(&cluster.leader());
    cluster.leader();
    assert_eq!(cluster.ok(&["config", "get", "dead_after_ms"]), "3 s\n");
    cluster.kill("dn2");
    // It would be suspect for a minute.
    cluster.wait_for("a dead datanode", |status| {
        status["datanodes"]
            .as_array()
            .is_some_and(|nodes| nodes.iter().any(|node| node["liveness"] == "dead"))
    });
    assert!(cluster.ok(&["events"]).contains("dead_after_ms = 3 s, by "));
    assert!(cluster.fails(&["config", "set", "default_replication", "99"]).contains("not in 1..=16"));
    assert!(cluster.fails(&["config", "set", "nothing", "1"]).contains("`cairn config ls`"));
    cluster.ok(&["config", "unset", "dead_after_ms"]);
    assert_eq!(cluster.ok(&["config", "get", "dead_after_ms"]), "1 min\n");
}

#[test]
fn a_cluster_in_safe_mode_is_read_only() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1"]);
    let file = cluster.scratch("file");
    make_file(&file, 1000, 96);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.ok(&["config", "set", "safe_mode", "on"]);
    let rejected = |args: &[&str]| String::from_utf8_lossy(&cluster.run(args).stderr).contains("safe mode");
    cluster.wait_for("safe mode", |_| rejected(&["mkdir", "/new"]));
    assert!(rejected(&["put", text(&file), "/other"]) && rejected(&["rm", "/file"]));
    assert_eq!(cluster.run(&["cat", "/file"]).stdout, fs::read(&file).expect("a file"));
    for view in [&["status"][..], &["top", "--once", "--delay", "0.1"], &["doctor"]] {
        let shown = cluster.run(view);
        let has_it = String::from_utf8_lossy(&shown.stdout).contains("safe mode");
        assert!(has_it && !shown.status.success(), "{view:?}: {shown:?}");
    }
    cluster.ok(&["config", "set", "safe_mode", "off"]);
    cluster.wait_for("changes", |_| cluster.run(&["mkdir", "-p", "/new"]).status.success());
}

#[test]
fn a_datanode_may_be_stopped_while_others_have_its_chunks() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let file = cluster.scratch("file");
    make_file(&file, 3 << 20, 97);
    cluster.ok(&["put", text(&file), "/file"]);
    cluster.wait_healed();
    assert!(cluster.ok(&["node", "ok-to-stop", "dn1"]).starts_with("ok: "));
    assert!(cluster.ok(&["node", "ok-to-stop", "dn1", "dn2"]).contains("only one"));
    assert!(cluster.fails(&["node", "ok-to-stop", "dn1", "dn2", "dn3"]).contains("not now"));
    assert!(cluster.fails(&["node", "ok-to-stop", "127.0.0.1"]).contains("0 of 1 namenode would run"));
    cluster.ok(&["policy", "set", "ec-4+2", "/file"]);
    cluster.wait_for("an unmet policy", |status| status["codes"].to_string().contains("POLICY_UNMET"));
    cluster.ok(&["policy", "set", "3x", "/file"]);
    cluster.wait_for("a policy that is met", |status| status["health"] == "healthy");
    cluster.ok(&["setrep", "-w", "1", "/file"]);
    cluster.wait_healed();
    cluster.wait_for("the only replica", |_| {
        let refused = |node: &&str| {
            let asked = cluster.run(&["node", "ok-to-stop", node]);
            asked.status.code() == Some(1)
                && String::from_utf8_lossy(&asked.stderr).contains("no live replica")
        };
        ["dn1", "dn2", "dn3"].into_iter().filter(refused).count() == 1
    });
}

#[test]
fn a_mount_is_listed_with_its_directory() {
    if !crate::support::one_mount::can_mount() {
        return;
    }
    let point = tempfile::tempdir().expect("a mount point");
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--mount", text(point.path())]);
    let open = fs::File::create(point.path().join("file")).expect("a file");
    cluster.wait_for("the session of the mount", |_| {
        let sessions = json(&cluster.ok(&["sessions", "--json"]));
        sessions.as_array().is_some_and(|sessions| {
            let is_mount = |session: &&Value| session["program"] == "mount";
            sessions.iter().find(is_mount).is_some_and(|mount| {
                mount["place"] == text(point.path()) && mount["open_files"].as_u64() > Some(0)
            })
        })
    });
    drop(open);
    assert!(cluster.ok(&["sessions"]).contains(text(point.path())));
    drop(cluster);
}

const ALICE: u32 = 61_001;

/// An ordinary user with a home and a copy of the program, which the directories of a build may hide.
struct Alice {
    home: tempfile::TempDir,
}

impl Alice {
    /// Returns `None` where tests run as an ordinary user themselves.
    fn new() -> Option<Alice> {
        if !nix::unistd::geteuid().is_root() {
            eprintln!("skipped: only root can act as somebody else");
            return None;
        }
        let home = tempfile::tempdir().expect("a directory");
        chown(home.path(), Some(ALICE), Some(ALICE)).expect("her home");
        copy_program(&home.path().join("cairn"));
        Some(Alice { home })
    }

    fn run(&self, args: &[&str]) -> Output {
        let home = self.home.path();
        let mut command = Command::new(home.join("cairn"));
        command.args(args).uid(ALICE).gid(ALICE).current_dir(home).env("HOME", home);
        for name in
            ["CAIRN_CONFIG", "CAIRN_NAMENODES", "CAIRN_TLS", "XDG_STATE_HOME", "XDG_DATA_HOME", "RUST_LOG"]
        {
            command.env_remove(name);
        }
        command.stdin(Stdio::null()).output().expect("cairn starts")
    }

    #[track_caller]
    fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

#[test]
fn only_administrators_take_datanodes_out_and_copy_all_names() {
    if crate::support::over_tls() {
        return;
    }
    let Some(alice) = Alice::new() else { return };
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "4"]);
    let config = fs::read_to_string(cluster.dir().join("cairn.toml")).expect("a configuration");
    let namenode = config.split('"').nth(1).expect("an address").to_string();
    for args in [
        &["node", "decommission", "dn1"][..],
        &["metadata", "backup", "names"],
        &["config", "set", "safe_mode", "on"],
        &["balance"],
        &["admin", "scrub"],
    ] {
        let output = alice.run(&[&["--namenodes", namenode.as_str()], args].concat());
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && printed.contains("only root"), "{args:?}: {printed}");
    }
}

#[test]
fn an_ordinary_user_administers_a_cluster_of_their_own() {
    let Some(alice) = Alice::new() else { return };
    let dir: PathBuf = alice.home.path().join("cluster");
    let shape = ["--namenodes", "1", "--datanodes", "2", "--no-hdfs", "--no-s3"];
    let printed = alice.ok(&[&["cluster", "up", "--dir", text(&dir)], &shape[..]].concat());
    Dashboard::printed_in(&printed).turn_on_slow_motion();
    let config = text(&dir.join("cairn.toml")).to_owned();
    let on_hers = |args: &[&str]| alice.ok(&[&["--config", config.as_str()], args].concat());
    on_hers(&["trash", "keep", "1d"]);
    on_hers(&["quota", "set", "/", "--inodes", "100"]);
    assert!(on_hers(&["quota", "ls"]).contains("100"));
    on_hers(&["config", "set", "default_replication", "1"]);
    on_hers(&["node", "decommission", "--force", "dn2"]);
    assert!(on_hers(&["fsck"]).contains("Wrong records"), "she may compare all records");
    let events = on_hers(&["events"]);
    for act in ["decommissioning, by 61001", "100 inodes set on /, by 61001"] {
        assert!(events.contains(act), "{events}");
    }
    let slow_motion = events.lines().find(|line| line.contains("repair_bytes_per_second"));
    assert!(slow_motion.is_some_and(|line| line.ends_with("by 61001")), "{events}");
    alice.ok(&["cluster", "down", "--dir", text(&dir)]);
}

#[test]
fn an_ordinary_user_turns_on_slow_motion_with_tls_after_root_has_run_the_dashboard() {
    let Some(alice) = Alice::new() else { return };
    // Root's dashboard has left its log.
    let dir = alice.home.path().join(".local/share/cairn/cluster");
    alice.ok(&["cluster", "up", "--secure", "--namenodes", "1", "--datanodes", "1"]);
    alice.ok(&["cluster", "down"]);
    chown(dir.join("logs/cluster.dashboard.log"), Some(0), Some(0)).expect("a log");

    alice.ok(&["cluster", "up"]);
    Dashboard::printed_in(&format!("dashboard {}", recorded_url(&dir))).turn_on_slow_motion();
    let settings = alice.ok(&["config", "ls"]);
    alice.ok(&["cluster", "down"]);
    assert!(settings.contains("768"), "{settings}");
}

#[test]
fn the_audit_log_says_who_did_what() {
    if crate::support::over_tls() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port");
    let (config, log) = (dir.path().join("cairn.toml"), dir.path().join("log"));
    let data = dir.path().join("namenode");
    let client = format!("[client]\nnamenodes = [\"{free}\"]\n");
    let namenode = format!("[namenode]\naudit = true\nlisten = \"{free}\"\ndir = \"{}\"\n", text(&data));
    fs::write(&config, client + &namenode).expect("a configuration");
    let command = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command
            .args(args)
            .args(["--config", text(&config)])
            .env_remove("RUST_LOG")
            .env_remove("CAIRN_NAMENODES");
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    };
    let written = fs::File::create(&log).expect("a log");
    let _namenode = Killed(command(&["namenode"]).stderr(written).spawn().expect("it starts"));
    for args in [
        &["mkdir", "/a", "/gone"][..],
        &["mv", "/a", "/b\nc"],
        &["chmod", "700", "/b\nc"],
        &["config", "set", "trash_keep_ms", "1h"],
        &["quota", "set", "/gone", "--inodes", "7"],
        &["rm", "-r", "/gone"],
        &["trash", "restore", "/gone"],
        &["metadata", "backup", text(&dir.path().join("backup"))],
    ] {
        assert!(command(args).status().expect("it starts").success(), "{args:?}");
    }
    let log = fs::read_to_string(&log).expect("a log");
    let lines: Vec<&str> = log.lines().filter(|line| line.contains(" audit: ")).collect();
    let has = |parts: &[&str]| lines.iter().any(|line| parts.iter().all(|part| line.contains(part)));
    let uid = format!("uid={}", nix::unistd::geteuid());
    assert!(has(&["allowed=true", &uid, "cairn-mkdir@", "operation=\"mkdir\"", "source=\"/a\""]), "{log}");
    assert!(has(&["operation=\"rename\"", "source=\"/a\"", "target=\"/b\\nc\""]), "{log}");
    assert!(has(&["operation=\"set_attr\"", "source=\"/b\\nc\""]), "{log}");
    assert!(has(&[&uid, r#"operation="change_setting" source="trash_keep_ms" target="3600000""#]), "{log}");
    assert!(has(&[&uid, r#"operation="set_quota" source="/gone" target="inodes=7""#]), "{log}");
    assert!(has(&[r#"operation="restore_from_trash""#, r#"target="/gone""#]), "{log}");
    assert!(has(&[&uid, r#"operation="backup_metadata""#]), "{log}");
}
