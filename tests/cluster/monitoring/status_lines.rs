//! What administrators read is what happened: text from nodes and users stays in its line, unknown sections of the
//! configuration are named, and commands on the group are in the audit log.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;
use serde_json::Value;

use crate::support::wait::wait_for;
use crate::support::{Killed, over_tls, text};
use crate::upgrades::upgrade::versions;

#[test]
fn foreign_text_forges_no_line_and_an_unknown_section_stops_no_role() {
    if over_tls() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [namenode, datanode] = listeners.map(|listener| listener.local_addr().unwrap());
    let (config, log, home) = (dir.path().join("cairn.toml"), dir.path().join("log"), text(dir.path()));
    let settings = format!(
        r#"[client]
namenodes = ["{namenode}"]
[namenode]
audit = true
listen = "{namenode}"
dir = "{home}/namenode"
default_replication = 1
[datanode]
listen = "{datanode}"
dirs = ["{home}/datanode"]
host = "h\nforged\u001b[2J"
rack = "/r\r\nforged"
[mounts]
threads = 1
"#
    );
    fs::write(&config, settings).unwrap();
    let command = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command.args(args).args(["--config", text(&config)]).stdin(Stdio::null());
        command.env_remove("RUST_LOG").env_remove("CAIRN_NAMENODES").env_remove("CAIRN_TLS");
        command
    };
    let run = |args: &[&str]| -> Output { command(args).output().unwrap() };
    let stdout = |args: &[&str]| String::from_utf8(run(args).stdout).unwrap();
    let _namenode = Killed(command(&["namenode"]).stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    let _datanode = Killed(command(&["datanode"]).stderr(Stdio::null()).spawn().unwrap());
    let status = wait_for(
        "the datanode",
        Duration::from_secs(90),
        || serde_json::from_str::<Value>(&stdout(&["status", "--json"])).ok(),
        |status| status["datanodes"][0]["liveness"] == "live",
        || fs::read_to_string(&log).unwrap(),
    );
    assert_eq!(status["datanodes"][0]["host"], "h\nforged\u{1b}[2J", "JSON has the text itself");
    assert_eq!((versions(&status), &status["feature_level"]), (vec![VERSION], &FEATURE_LEVEL.into()));

    for args in [&["status"][..], &["report"], &["events"], &["top", "--once", "--delay", "0.1"]] {
        let printed = stdout(args);
        assert!(printed.contains(r"h\nforged"), "{args:?}: {printed}");
        let is_forged = |line: &str| {
            line.starts_with("forged") || line.contains(char::is_control) && !line.starts_with('\t')
        };
        assert!(!printed.split('\n').any(is_forged), "{args:?}: {printed}");
    }

    let warning =
        format!("section [mounts] is ignored: version {VERSION} does not know it; did you mean [mount]?");
    let finalized = run(&["admin", "finalize-upgrade"]);
    assert!(finalized.status.success(), "{finalized:?}");
    assert_eq!(String::from_utf8_lossy(&finalized.stderr).matches(&warning).count(), 1, "{finalized:?}");
    assert!(stdout(&["doctor", "--local", "--role", "mount"]).contains(&warning));
    assert!(!run(&["admin", "remove-namenode", "1"]).status.success(), "it is the last one");
    let log = fs::read_to_string(&log).unwrap();
    assert!(log.contains(&warning), "{log}");
    let audited = |parts: [&str; 2]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(audited(["audit: allowed=true", "operation=\"finalize_upgrade\""]), "{log}");
    assert!(
        audited(["audit: allowed=false", "operation=\"remove_namenode\" source=\"\" target=\"1\""]),
        "{log}"
    );
}
