//! `cairn cluster` with several clusters: which one a command means, and what `rm` deletes.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use nix::unistd::geteuid;
use serde_json::Value;

use crate::support::prerequisites::is_installed;
use crate::support::{copy_program, text};

/// A user whose home is empty. Its clusters are stopped at the end.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Home {
        Home(tempfile::tempdir().expect("a temporary directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().expect("a directory").join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cairn"));
        command.args(args).env("HOME", self.0.path()).stdin(Stdio::null());
        for name in ["CAIRN_CONFIG", "CAIRN_NAMENODES", "CAIRN_TLS", "CAIRN_CLUSTER_DIR", "RUST_LOG"] {
            command.env_remove(name);
        }
        for name in ["XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_DATA_HOME"] {
            command.env_remove(name);
        }
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("cairn starts")
    }

    /// Runs a command that must succeed; returns its stdout and its stderr.
    #[track_caller]
    fn ok(&self, args: &[&str]) -> (String, String) {
        let output = self.run(args);
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        assert!(output.status.success(), "cairn {args:?}: {out}{err}");
        (out, err)
    }

    /// Runs a command that must fail; returns its stderr.
    #[track_caller]
    fn fails(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(!output.status.success(), "cairn {args:?} should have failed");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn up(&self, more: &[&str]) -> (String, String) {
        let small = ["cluster", "up", "--namenodes", "1", "--datanodes", "1", "--no-hdfs", "--no-s3"];
        self.ok(&[&small[..], more].concat())
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let listed = self.run(&["cluster", "ls", "--json"]);
        let clusters: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        for cluster in clusters.as_array().into_iter().flatten() {
            let dir = cluster["dir"].as_str().unwrap_or_default();
            let _ = self.run(&["cluster", "down", "--dir", dir]);
        }
    }
}

#[test]
fn a_removed_cluster_is_named_and_no_other_follows_it() {
    let home = Home::new();
    let (first, second) = (home.path(".local/share/cairn/cluster"), home.path("second"));
    let local = home.path("local");
    fs::write(&local, "precious").unwrap();
    home.up(&[]);
    home.ok(&["put", text(&local), "/precious"]);
    let (_, printed) = home.up(&["--dir", text(&second)]);
    assert!(printed.contains(&format!("cairn cluster use {}", text(&first))), "{printed}");
    assert_eq!(home.ok(&["ls", "/"]).0, "", "the new cluster is selected");

    let (_, printed) = home.ok(&["cluster", "rm"]);
    assert!(printed.contains(&format!("deleted the cluster in {}", text(&second))), "{printed}");
    for args in [&["cluster", "rm"][..], &["cluster", "status"], &["ls", "/"]] {
        let printed = home.fails(args);
        assert!(
            printed.contains(text(&second)) && printed.contains("cairn cluster use"),
            "{args:?}: {printed}"
        );
    }
    home.ok(&["cluster", "use", text(&first)]);
    assert_eq!(home.ok(&["cat", "/precious"]).0, "precious");
    let listed: Value = serde_json::from_str(&home.ok(&["cluster", "ls", "--json"]).0).expect("JSON");
    assert_eq!(listed.as_array().map(Vec::len), Some(1), "{listed}");
    assert_eq!((&listed[0]["dir"], &listed[0]["selected"]), (&text(&first).into(), &true.into()));

    home.ok(&["cluster", "down"]);
    assert!(home.fails(&["ls", "/"]).contains("is stopped; `cairn cluster up` starts it"));
    assert!(String::from_utf8_lossy(&home.run(&["doctor"]).stdout).contains("is stopped"));

    assert!(!home.up(&[]).1.contains("WARNING"));
    let listed: Value = serde_json::from_str(&home.ok(&["cluster", "status", "--json"]).0).expect("JSON");
    assert!(listed["nodes"].as_array().unwrap().iter().all(|node| node["id"] == 1), "{listed}");
    fs::create_dir_all(home.path(".config/cairn")).unwrap();
    fs::write(home.path(".config/cairn/cairn.toml"), "[client]\nnamenodes = [\"127.0.0.1:1\"]\n").unwrap();
    for (_, printed) in [home.up(&[]), home.ok(&["cluster", "use", text(&first)])] {
        assert!(printed.contains("still use the configured cluster at 127.0.0.1:1;"), "{printed}");
    }
}

#[test]
fn a_local_cluster_ignores_the_certificate_of_a_configured_one() {
    let home = Home::new();
    fs::create_dir_all(home.path(".config/cairn")).unwrap();
    let configured = "[client]\nnamenodes = [\"127.0.0.1:1\"]\ntls = \"/nonexistent\"\n";
    fs::write(home.path(".config/cairn/cairn.toml"), configured).unwrap();

    home.ok(&["cluster", "up", "--namenodes", "1", "--datanodes", "1"]);

    let listed: Value = serde_json::from_str(&home.ok(&["cluster", "status", "--json"]).0).expect("JSON");
    let nodes = listed["nodes"].as_array().unwrap();
    assert!(nodes.len() == 4 && nodes.iter().all(|node| node["pid"].is_u64()), "{listed}");
}

#[test]
fn doctor_reports_a_dead_gateway_of_its_own_cluster() {
    let home = Home::new();
    let reports = |args: &[&str]| {
        String::from_utf8_lossy(&home.run(args).stdout).contains("s3-1 of the local cluster is not running")
    };
    home.up(&[]);
    home.ok(&["cluster", "add", "s3"]);
    assert!(!reports(&["doctor"]));
    home.ok(&["cluster", "kill", "s3-1"]);
    assert!(reports(&["doctor"]));
    assert!(!reports(&["doctor", "--role", "mount"]));
    home.up(&["--dir", text(&home.path("second"))]);
    assert!(!reports(&["doctor"]));
}

#[test]
fn an_inherited_home_does_not_make_a_user_the_administrator_of_keys() {
    if !geteuid().is_root() {
        return eprintln!("skipped: only root can act as another user");
    }
    let home = Home::new();
    fs::set_permissions(home.path(""), fs::Permissions::from_mode(0o755)).unwrap();
    copy_program(&home.path("cairn"));
    home.up(&[]);
    home.ok(&["cluster", "add", "s3"]);
    let mut other = Command::new(home.path("cairn"));
    other.uid(1234).gid(1234).env_clear().env("HOME", home.path(""));
    let output = other.args(["s3", "key", "create", "--user", "root"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("other users need root"), "{output:?}");
}

#[test]
fn a_node_whose_start_cannot_be_recorded_does_not_stay_behind() {
    let home = Home::new();
    let dir = home.path("cluster");
    home.up(&["--dir", text(&dir)]);
    home.ok(&["cluster", "kill", "dn1"]);
    // The file cannot be replaced, as on a full disk.
    fs::remove_file(dir.join("cairn.toml")).and_then(|()| fs::create_dir(dir.join("cairn.toml"))).unwrap();
    assert!(home.fails(&["cluster", "start", "dn1"]).contains("cannot write"));
    fs::remove_dir(dir.join("cairn.toml")).unwrap();
    let command_lines = fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter_map(|it| fs::read_to_string(it.path().join("cmdline")).ok());
    assert_eq!(command_lines.filter(|line| line.contains(text(&dir.join("dn1")))).count(), 0);
    home.ok(&["cluster", "start", "dn1"]);
}

#[test]
fn rm_asks_on_a_terminal_and_keeps_files_in_the_trash() {
    let home = Home::new();
    home.up(&[]);
    let dir = home.path(".local/share/cairn/cluster");
    assert_eq!(home.ok(&["trash", "keep"]).0, "1 d\n", "on from the beginning");
    home.ok(&["trash", "keep", "7d"]);
    home.ok(&["config", "unset", "trash_keep_ms"]);
    assert_eq!(home.ok(&["trash", "keep"]).0, "1 d\n", "as in a new cluster");
    home.ok(&["mkdir", "/d"]);
    home.ok(&["touch", "/d/a", "/d/b"]);
    home.ok(&["rm", "/d/a"]);
    home.ok(&["trash", "restore", "/d/a"]);

    let mut asked = home.command(&["rm", "-ri", "/d/a", "/d"]);
    let mut child = asked.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("cairn starts");
    child.stdin.take().unwrap().write_all(b"y\nn\n").unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains("remove directory /d with 1 file or directory"), "{printed}");
    assert_eq!(home.ok(&["ls", "/d"]).0, "b\n");

    // `script` runs the command on a terminal.
    if !is_installed("script") {
        return;
    }
    let program = env!("CARGO_BIN_EXE_cairn");
    let answered = |answer: &str| {
        let mut command = Command::new("script");
        command.args(["-qec", &format!("{program} cluster rm --dir {}", text(&dir)), "/dev/null"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script starts");
        child.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (removed, printed) = answered("n\n");
    assert!(
        !removed && printed.contains("files and directories with") && printed.contains("[y/N]"),
        "{printed}"
    );
    assert!(dir.join("cluster.json").exists());
    let (removed, printed) = answered("y\n");
    assert!(removed && !Path::new(&dir).exists(), "{printed}");
}

#[test]
fn a_shell_completes_paths_of_the_cluster_and_none_of_this_machine() {
    let home = Home::new();
    home.up(&[]);
    home.ok(&["mkdir", "/data", "/data/a b", "/data/.hidden"]);
    home.ok(&["touch", "/etc", "/data/a;b"]);
    let script = "source <(\"$CAIRN\" completions bash); cairn() { \"$CAIRN\" \"$@\"; }
        COMP_WORDS=(\"$@\"); COMP_CWORD=$(($# - 1)); _cairn; printf '%s\\n' \"${COMPREPLY[@]}\"";
    let completed = |words: &[&str]| {
        let mut bash = Command::new("bash");
        bash.args(["-c", script, "bash"]).args(words);
        let environment = home.command(&[]);
        for (name, value) in environment.get_envs() {
            match value {
                Some(value) => bash.env(name, value),
                None => bash.env_remove(name),
            };
        }
        let output = bash.env("CAIRN", env!("CARGO_BIN_EXE_cairn")).output().expect("bash starts");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert_eq!(completed(&["cairn", "rm", "-r", "/e"]), "/etc\n", "a file, and not the local directory");
    assert_eq!(completed(&["cairn", "rm", "-r", "/us"]), "\n");
    assert_eq!(completed(&["cairn", "ls", "/data/"]), "/data/a\\ b/\n/data/a\\;b\n");
    assert_eq!(completed(&["cairn", "ls", "'/data/a "]), "/data/a b/\n");
    assert_eq!(completed(&["cairn", "ls", "/data/.h"]), "/data/.hidden/\n");
    assert_eq!(completed(&["cairn", "cluster", "kill", "d"]), "dn1\n");
    assert_eq!(completed(&["cairn", "sync", "cairn", ":", "/da"]), "/data/\n");
    assert_eq!(completed(&["cairn", "dfs", "-getm"]), "-getmerge\n");
    assert_eq!(completed(&["cairn", "dfs", "-ls", "/e"]), "/etc\n");
    assert_eq!(completed(&["cairn", "node", "decom"]), "decommission\n");
    assert!(completed(&["cairn", "rm", "--skip"]).contains("--skip-trash"));
}
