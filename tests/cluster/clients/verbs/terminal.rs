//! Output to a terminal.

use std::fs::File;
use std::io::Read;
use std::os::fd::{FromRawFd, OwnedFd};
use std::process::Stdio;

use super::small;
use crate::support::{Cluster, text};

/// Returns the output of a command whose standard output and standard error are a terminal.
fn on_terminal(cluster: &Cluster, args: &[&str]) -> String {
    let (mut own, mut other) = (-1, -1);
    let none = std::ptr::null_mut();
    // SAFETY: both descriptors are valid places to write to, and the other arguments may be null.
    assert_eq!(unsafe { libc::openpty(&mut own, &mut other, none, none.cast(), none.cast()) }, 0);
    // SAFETY: they were opened just now, and nobody else has them.
    let (own, other) = unsafe { (OwnedFd::from_raw_fd(own), OwnedFd::from_raw_fd(other)) };
    let mut command = cluster.command(args);
    command.stdout(Stdio::from(other.try_clone().unwrap())).stderr(Stdio::from(other));
    let mut child = command.spawn().expect("cairn starts");
    drop(command);
    let mut shown = Vec::new();
    // The read ends with an error when the other side has been closed.
    let _ = File::from(own).read_to_end(&mut shown);
    child.wait().unwrap();
    String::from_utf8_lossy(&shown).into_owned()
}

#[test]
fn names_do_not_reach_a_terminal_raw() {
    let cluster = small();
    let name = "a\x1b]0;title\x07\x1b[2Jb\nc\u{9b}1m";
    let (dir, file) = (format!("/{name}"), format!("/{name}/{name}"));
    let local = cluster.scratch("local");
    std::fs::write(&local, "x").unwrap();
    cluster.ok(&["mkdir", &dir]);
    cluster.ok(&["put", text(&local), &file]);
    cluster.ok(&["put", text(&local), "/gone"]);
    cluster.ok(&["mv", "/gone", &format!("{dir}/gone")]);
    cluster.ok(&["rm", &format!("{dir}/gone")]);
    cluster.ok(&["ln", "-s", name, "/link"]);
    cluster.ok(&["snapshot", "create", &dir, "then"]);
    cluster.ok(&["quota", "set", "--inodes", "9", &dir]);
    let missing = format!("/no{name}");
    let nowhere = format!("{}/{name}/{name}", text(&cluster.scratch("nowhere")));
    for args in [
        &["ls"][..],
        &["ls", "-l"],
        &["ls", "-R"],
        &["ls", "--json"],
        &["du"],
        &["stat", &file],
        &["stat", "-c", "%n", &file],
        &["checksum", &file],
        &["chunks", &file],
        &["head", &file, &file],
        &["fsck", "--files"],
        &["trash", "ls"],
        &["snapshot", "ls"],
        &["snapshot", "diff", &dir, "then"],
        &["quota", "ls"],
        &["cat", &missing],
        &["cp", "-q", &missing, &missing],
        &["cp", "-q", &file, &dir, &missing],
        &["mv", &dir, &file],
        &["get", "-q", &file, &nowhere],
        &["snapshot", "rm", &dir, name],
        &["node", "recommission", name],
    ] {
        let shown = on_terminal(&cluster, args);
        assert!(shown.contains("title") || args[0] == "snapshot", "{args:?}: {shown:?}");
        let raw = |letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t');
        assert!(!shown.contains(raw), "{args:?}: {shown:?}");
    }
    assert!(
        on_terminal(&cluster, &["ls", "/"])
            .contains("'a'$'\\033'']0;title'$'\\a\\033''[2Jb'$'\\n''c'$'\\302\\233''1m'")
    );
    // Without a terminal, names are printed unchanged.
    assert_eq!(cluster.ok(&["ls", "/"]), format!("{name}\nlink\n"));
    assert!(cluster.ok(&["du", "/"]).contains(&dir));
    assert!(cluster.fails(&["cat", &missing]).contains(&missing));
    let listed: serde_json::Value = serde_json::from_str(&cluster.ok(&["ls", "--json", "/"])).unwrap();
    assert_eq!(listed[0]["path"], dir);
    let shown: serde_json::Value =
        serde_json::from_str(&on_terminal(&cluster, &["ls", "--json", "/"])).unwrap();
    assert_eq!(shown, listed);
}

#[test]
fn a_terminal_hears_what_a_command_waits_for() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    cluster.kill("dn1");
    let shown = on_terminal(&cluster, &["--timeout", "12", "put", "-q", "/etc/hostname", "/h"]);
    assert!(shown.contains("waiting for datanodes: none of 1 is live"), "{shown}");
    assert!(shown.contains("/h: not enough live datanodes"), "{shown}");
    cluster.start("dn1");
    cluster.kill("nn1");
    let shown = on_terminal(&cluster, &["--timeout", "9", "ls", "/"]);
    assert!(
        shown.contains("waiting for the cluster: 127.0.0.1:") && shown.contains("connection refused"),
        "{shown}"
    );
    assert!(shown.contains("cannot reach the cluster: 127.0.0.1:"), "{shown}");
    // Wrong addresses end the command long before its timeout of a minute.
    for wrong in ["hdfs://nn1:8020", "nn1"] {
        assert!(cluster.fails(&["--namenodes", wrong, "ls", "/"]).contains("HOST:PORT is expected"));
    }
    let text = cluster.cluster_verb(&["status", "--json"]);
    let nodes: serde_json::Value = serde_json::from_str(&text).unwrap();
    let datanode = nodes["nodes"][1]["http"].as_str().unwrap();
    let printed = cluster.fails(&["--namenodes", datanode, "ls", "/"]);
    assert!(printed.contains("not a namenode") && !printed.contains("no leader"), "{printed}");
}

#[test]
fn a_script_hears_on_stderr_that_a_command_waits_for_a_leader() {
    use std::io::{BufRead, BufReader, Write};
    use std::process::Stdio;

    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let start = |args: &[&str]| {
        let mut command = cluster.command(args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut connected = start(&["put", "-q", "-", "/f"]);
    // More than a pipe holds, so the command has connected and begun to read.
    connected.stdin.as_mut().unwrap().write_all(&vec![0; 2 << 20]).unwrap();

    cluster.kill("nn1");
    drop(connected.stdin.take());
    let mut commands = [connected, start(&["stat", "-c", "%n", "/"])];
    for command in &mut commands {
        let mut lines = BufReader::new(command.stderr.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("waiting for the cluster: ")));
    }

    cluster.start("nn1");
    let [put, stat] = commands.map(|command| command.wait_with_output().unwrap());
    assert!(put.status.success() && stat.status.success(), "{put:?} {stat:?}");
    assert_eq!(stat.stdout, b"/\n");
}

#[test]
fn names_that_are_no_text_are_listed_as_they_are() {
    use std::os::unix::ffi::OsStrExt;
    let cluster = small();
    let name = std::ffi::OsStr::from_bytes(b"/odd\xff");
    assert!(cluster.command(&["touch"]).arg(name).status().unwrap().success());
    assert_eq!(cluster.run(&["ls", "/"]).stdout, b"odd\xff\n");
    // JSON has the bytes beside the text, so that the name can be fed back.
    let listed: serde_json::Value = serde_json::from_str(&cluster.ok(&["ls", "--json", "/"])).unwrap();
    assert_eq!((&listed[0]["path"], &listed[0]["path_base64"]), (&"/odd\u{fffd}".into(), &"L29kZP8=".into()));
    assert_eq!(cluster.run(&["stat", "-c", "%n", "/odd*"]).stdout, b"/odd\xff\n");
    assert!(cluster.run(&["du", "/"]).stdout.ends_with(b" /odd\xff\n"));
}
