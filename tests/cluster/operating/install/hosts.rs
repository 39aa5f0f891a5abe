//! Hosts as the package leaves them, each with its own name, network, processes and root directory.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::network::Network;
use crate::support::Killed;
use crate::support::wait::wait_for;

/// Time after which a test fails if the hosts have not reached an expected state.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Makes a host in the current directory, and lasts as long as it.
const BOOT: &str = r#"
    set -e; umask 022; PATH=$PATH:/usr/sbin:/sbin
    mount --bind . . && cd "$PWD" && chmod 755 .
    mkdir -p dev etc/cairn etc/systemd/system home/anna old opt/bin proc root run var/lib/cairn var/log disk1 disk2 mnt
    mkdir -m 1777 tmp pids
    for dir in bin lib lib64 sbin usr; do
        if [ -L /$dir ]; then cp -P /$dir .; elif [ -d /$dir ]; then mkdir $dir; mount --rbind /$dir $dir; fi
    done
    mount -t proc proc proc
    mount -t tmpfs -o mode=755 dev dev
    mknod -m 666 dev/null c 1 3; mknod -m 666 dev/urandom c 1 9; mknod -m 666 dev/fuse c 10 229
    touch opt/bin/cairn; mount --bind "$PROGRAM" opt/bin/cairn
    printf '%s\n' "$SYSTEMCTL" > opt/bin/systemctl; chmod 755 opt/bin/systemctl
    cp "$DEPLOY/cairn.toml" etc/cairn; cp "$DEPLOY"/systemd/*.service etc/systemd/system
    printf 'root:x:0:0::/root:\ncairn:x:990:990::/var/lib/cairn:\nanna:x:1500:1500::/home/anna:\n' > etc/passwd
    printf 'root:x:0:\ncairn:x:990:\nanna:x:1500:\n' > etc/group
    echo 'hosts: files' > etc/nsswitch.conf; ln -s /proc/mounts etc/mtab
    chown 990:990 var/lib/cairn mnt; chmod 750 var/lib/cairn; chown 1500:1500 home/anna
    hostname "$NAME"
    pivot_root . old; cd /; umount -l /old
    echo ready; cat; true
"#;

/// Stands in for systemctl(1): runs the command of a unit as its user.
const SYSTEMCTL: &str = r#"#!/bin/sh
    for unit; do :; done; unit=${unit%.service}; file=/etc/systemd/system/$unit.service
    runs() { [ -e /pids/$unit ] && kill -0 $(cat /pids/$unit) 2> /dev/null; }
    case $1 in
    cat) cat $file;;
    stop) echo "$*" >> /tmp/systemctl.log; runs && kill $(cat /pids/$unit); while runs; do sleep 0.05; done;;
    enable)
        [ -e /tmp/broken ] && { echo "the unit has failed" >&2; exit 1; }
        runs && exit
        setpriv --reuid cairn --regid cairn --clear-groups $(sed -n 's|^ExecStart=/usr/bin/||p' $file) >> /tmp/$unit.log 2>&1 &
        echo $! > /pids/$unit;;
    esac
"#;

/// Hosts on one network. All their processes end with them.
pub struct Hosts {
    running: Vec<(&'static str, Killed)>,
    _network: Network,
    dir: tempfile::TempDir,
}

impl Hosts {
    /// Starts hosts with these names; the first one has the address 10.77.0.1.
    pub fn new(names: &[&'static str]) -> Hosts {
        let (network, dir) = (Network::new(names.len()).unwrap(), tempfile::tempdir().unwrap());
        let boot = |(number, &name): (usize, &&'static str)| {
            let root = dir.path().join(name);
            fs::create_dir(&root).unwrap();
            let mut command = network.host(number).command("unshare");
            command.args(["--mount", "--uts", "--pid", "--kill-child", "sh", "-c", BOOT]).current_dir(&root);
            command.env("NAME", name).env("SYSTEMCTL", SYSTEMCTL).env("PROGRAM", env!("CARGO_BIN_EXE_cairn"));
            command.env("DEPLOY", Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy"));
            let mut host = Killed(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
            let said = BufReader::new(host.0.stdout.take().unwrap()).lines().next();
            assert_eq!(said.transpose().unwrap().as_deref(), Some("ready"), "{name} has not started");
            (name, host)
        };
        Hosts { running: names.iter().enumerate().map(boot).collect(), _network: network, dir }
    }

    /// Ends all processes of a host at once.
    pub fn lose(&mut self, host: &str) {
        self.running.retain(|(name, _)| *name != host);
    }

    /// Returns the content of a host's file; empty if there is none.
    pub fn read(&self, host: &str, file: &str) -> String {
        fs::read_to_string(self.path(host, file)).unwrap_or_default()
    }

    /// Copies a file from one host to another.
    pub fn copy(&self, from: &str, to: &str, file: &str) {
        fs::copy(self.path(from, file), self.path(to, file)).unwrap();
    }

    fn path(&self, host: &str, file: &str) -> PathBuf {
        self.dir.path().join(host).join(file.trim_start_matches('/'))
    }

    /// Returns the command that runs a line of the shell as `who`: `USER@HOST`.
    pub fn command(&self, who: &str, line: &str) -> Command {
        let (user, host) = who.split_once('@').expect("USER@HOST");
        let pid = self.running.iter().find(|(name, _)| *name == host).expect("a running host").1.0.id();
        let mut command = Command::new("nsenter");
        command.args([format!("--target={pid}"), format!("--pid=/proc/{pid}/ns/pid_for_children")]);
        command.args(["--mount", "--uts", "--net", "setpriv", "--clear-groups", "--reset-env"]);
        command.args(["--reuid", user, "--regid", user, "sh", "-c", &format!("PATH=/opt/bin:$PATH\n{line}")]);
        command.stdin(Stdio::null());
        command
    }

    pub fn run(&self, who: &str, line: &str) -> Output {
        self.command(who, line).output().expect("nsenter starts")
    }

    /// Runs a line that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, who: &str, line: &str) -> String {
        let output = self.run(who, line);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success(),
            "{who}: {line}: {printed}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        printed
    }

    /// Runs a line that must fail, and name this `cause`.
    #[track_caller]
    pub fn fails(&self, who: &str, line: &str, cause: &str) {
        let output = self.run(who, line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(cause), "{who}: {line}: {}: {said}", output.status);
    }

    /// As [`Hosts::ok`], and starts the nodes by the commands that the line has printed.
    #[track_caller]
    pub fn follow(&self, who: &str, line: &str) -> String {
        let printed = self.ok(who, line);
        for role in ["namenode", "datanode"] {
            if let Some(start) = printed
                .lines()
                .find(|line| line.starts_with("  ") && line.contains(&format!(" cairn {role} --config ")))
            {
                // These hosts have no PAM.
                let start = start
                    .replace("runuser -u cairn --", "setpriv --reuid cairn --regid cairn --clear-groups");
                self.ok(
                    who,
                    &format!("{start} >> /tmp/cairn-{role}.log 2>&1 & echo $! > /pids/cairn-{role}"),
                );
            }
        }
        printed
    }

    /// Waits until the status that `who` gets satisfies `wanted`.
    #[track_caller]
    pub fn wait_for(&self, who: &str, what: &str, wanted: impl FnMut(&Value) -> bool) {
        let status = || serde_json::from_slice(&self.run(who, "cairn status --json").stdout).ok();
        wait_for(what, TIMEOUT, status, wanted, String::new);
    }

    /// Waits until a condition holds.
    #[track_caller]
    pub fn until(&self, what: &str, holds: impl Fn() -> bool) {
        wait_for(what, TIMEOUT, || holds().then_some(Value::Null), |_| true, String::new);
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for (host, _) in self.running.iter().filter(|_| std::thread::panicking()) {
            for role in ["namenode", "datanode"] {
                let log = self.read(host, &format!("/tmp/cairn-{role}.log"));
                let lines = Vec::from_iter(log.lines());
                eprintln!("{role} of {host}:\n{}", lines[lines.len().saturating_sub(10)..].join("\n"));
            }
        }
    }
}
