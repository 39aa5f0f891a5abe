//! A cluster of one namenode, with new mounts for each program.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use cairn_host::keeper::Keeper;

use crate::finding::Finding;
use crate::process::FIRST_TEAM;
use crate::program::Mount;
use crate::site::Site;
use crate::{mapping, sys};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Time in which a process has to mount, or to end.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of crashes of one mount. A keeper gives up after a few more in a short time.
const MAX_CRASHES: usize = 6;
/// The name in an ordinary user's certificate, and the number of teams whose groups it has.
const USER: &str = "explorer";
const TEAMS: u32 = 8;
/// What each process of a mount logs when it serves, and what one logs after a crash.
const READY: &str = "mount ready";
const RESUMED: &str = "mount resumed after a crash: nothing is lost";

/// Removes the mount point `$1`, whatever state its process is in.
const DETACH: &str = r#"umount -c -i -f -l "$1" || fusermount3 -u -z "$1""#;

/// Cleans up when its input ends, which it also does if the explorer is killed. The mounts are in its process group.
/// `$1` is the directory, `$2` the program, `$3` is [`DETACH`].
const JANITOR: &str = r#"
trap '' HUP
read -r _
kill -CONT 0
for point in "$1"/mounts/*; do sh -c "$3" - "$point"; done
"$2" cluster down --dir "$1/cluster"
rm -rf --one-file-system "$1"
kill -KILL 0
"#;

/// How the cluster runs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The `cairn` program.
    pub program: PathBuf,
    /// The lease of a session, in seconds. A kill costs that long, and a mount that gets no CPU for that long fails.
    pub lease_s: u64,
    /// The mounts' timeout, in seconds. A call that takes three times as long hangs.
    pub timeout_s: u64,
    /// A directory that gets the logs of the last program.
    pub logs: Option<PathBuf>,
    /// The cluster uses TLS, and the mounts have the certificate of an ordinary user.
    pub as_user: bool,
}

impl Settings {
    /// Returns the usual settings for a `cairn` program.
    pub fn new(program: impl Into<PathBuf>) -> Settings {
        Settings { program: program.into(), lease_s: 4, timeout_s: 15, logs: None, as_user: false }
    }
}

struct MountProcess {
    point: PathBuf,
    log: PathBuf,
    keeper: Keeper,
    crashes: usize,
    /// The thread that ends a pause, or waits for a successor.
    interruption: Option<JoinHandle<Result<()>>>,
    failed_restart: Option<Finding>,
    /// It was killed or fenced, so it may lose changes and say so.
    is_harmed: bool,
}

pub struct Cluster {
    settings: Settings,
    directory: PathBuf,
    janitor: Child,
    mounts: Vec<MountProcess>,
    /// The number of the current program, which is the name of the directory above its tree.
    case: u64,
    snapshots: u64,
    /// How many bytes of each node's log are checked.
    checked: BTreeMap<PathBuf, usize>,
}

/// Polls until `is_reached` returns true. Returns whether it has in time.
fn wait_until(mut is_reached: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !is_reached() {
        if began.elapsed() > PROCESS_TIMEOUT {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

/// Returns a command for the cluster in `directory`.
fn command(program: &Path, directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).env("NO_COLOR", "1");
    command.env("CAIRN_CONFIG", directory.join("cluster/cairn.toml"));
    command.env("XDG_STATE_HOME", directory.join("state"));
    command.env_remove("CAIRN_NAMENODES").env_remove("CAIRN_TLS").env_remove("CAIRN_CLUSTER_DIR");
    command
}

/// Returns the number of processes that have served the mount with this log.
fn starts(log: &Path) -> usize {
    fs::read_to_string(log).map_or(0, |text| text.matches(READY).count())
}

/// Runs a command that has to succeed, and returns its output.
fn succeed(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output()?;
    let printed = String::from_utf8_lossy(&output.stderr);
    output.status.success().then_some(output.stdout).ok_or_else(|| Error::other(printed.trim().to_owned()))
}

/// Whether the calls that are under way outlast a crash on this kernel.
fn kernel_resends() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge([6, 9])
}

/// Returns a finding for the first error or panic in a log. Its place is the first words of the event.
fn logged_error(source: &str, log: &str) -> Option<Finding> {
    let line = log.lines().find(|line| line.contains(" ERROR ") || line.contains("panicked at"))?;
    let message = line.split_once(" ERROR ").map_or("panic", |(_, message)| message);
    let is_event = |part: &&str| part.contains(' ') && !part.contains('{');
    let words = message.split(": ").find(is_event).unwrap_or(message).split(' ');
    let words: Vec<&str> = words.filter(|word| word.chars().all(char::is_alphabetic)).take(5).collect();
    Some(Finding::new("log", &words.join("-"), format!("{source}: {line}")))
}

impl MountProcess {
    fn has_ended(&mut self) -> bool {
        self.keeper.wait(Some(Duration::ZERO)).is_some()
    }

    fn signal(&self, signal: i32) {
        self.keeper.pid().into_iter().for_each(|pid| sys::signal(pid, signal));
    }

    /// Ends the process without a successor. Returns whether it has ended in time.
    fn kill(&self) -> bool {
        self.keeper.stop(libc::SIGKILL);
        let has_ended = self.keeper.wait(Some(PROCESS_TIMEOUT)).is_some();
        drop(self.keeper.take_stored());
        has_ended
    }

    /// Returns the log without the reports of the crashes that were meant.
    fn unexpected_log(&self) -> String {
        let (log, mut meant) = (fs::read(&self.log).unwrap_or_default(), 0..self.crashes);
        let is_unexpected = |line: &&str| !line.contains(RESUMED) || meant.next().is_none();
        String::from_utf8_lossy(&log).split_inclusive('\n').filter(is_unexpected).collect()
    }

    fn finish_interruption(&mut self) {
        if let Some(Ok(Err(error))) = self.interruption.take().map(JoinHandle::join) {
            self.failed_restart = Some(Finding::new("error", "restart", error.to_string()));
        }
    }

    fn detach(&self) {
        let _ = Command::new("sh").args(["-c", DETACH, "-"]).arg(&self.point).output();
    }
}

impl Cluster {
    pub fn start(mut settings: Settings, datanodes: u32) -> Result<Cluster> {
        settings.program = settings.program.canonicalize()?;
        let directory = tempfile::Builder::new().prefix("explorer-").tempdir()?.keep().canonicalize()?;
        let janitor = Command::new("sh")
            .args(["-c", JANITOR, "-"])
            .args([&directory, &settings.program, Path::new(DETACH)])
            .env("XDG_STATE_HOME", directory.join("state"))
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let (mounts, checked) = (Vec::new(), BTreeMap::new());
        let cluster = Cluster { settings, directory, janitor, mounts, case: 0, snapshots: 0, checked };
        let mut up = cluster.command(&[
            "cluster",
            "up",
            "--namenodes",
            "1",
            "--datanodes",
            &datanodes.to_string(),
            "--no-hdfs",
            "--no-s3",
        ]);
        up.args(["--session-lease", &cluster.settings.lease_s.to_string(), "--dead-after", "120"]);
        up.args(cluster.settings.as_user.then_some("--secure"));
        succeed(up.env_remove("CAIRN_CONFIG").arg("--dir").arg(cluster.directory.join("cluster")))?;
        if cluster.settings.as_user {
            cluster.issue_certificate()?;
        }
        Ok(cluster)
    }

    /// Returns the user and the group of the certificate: those of this process, except that root is replaced.
    fn user(&self) -> Result<(u32, u32)> {
        let own = self.directory.metadata()?;
        Ok((if own.uid() == 0 { 1000 } else { own.uid() }, own.gid()))
    }

    fn issue_certificate(&self) -> Result<()> {
        let (uid, gid) = self.user()?;
        let teams: Vec<String> = (0..TEAMS).map(|team| (FIRST_TEAM + team).to_string()).collect();
        let mut issue =
            self.command(&["ca", "user", USER, "--uid", &uid.to_string(), "--gid", &gid.to_string()]);
        succeed(issue.args(["--groups", &teams.join(","), "--ca"]).arg(self.directory.join("cluster/ca")))
            .map(drop)
    }

    pub fn command(&self, args: &[&str]) -> Command {
        command(&self.settings.program, &self.directory, args)
    }

    /// Runs `cairn`, and returns its output.
    pub fn output(&self, args: &[&str]) -> Result<Vec<u8>> {
        succeed(&mut self.command(args))
    }

    fn sessions_of(&self, mount: Mount) -> Result<Vec<String>> {
        let clients: Vec<serde_json::Value> = serde_json::from_slice(&self.output(&["sessions", "--json"])?)?;
        let point = self.mounts[mount.0].point.to_str();
        let own = clients.iter().filter(|client| client["place"].as_str() == point && client["session"] != 0);
        Ok(own.map(|client| client["session"].to_string()).collect())
    }

    fn spawn_mount(&self, mount: Mount, options: &str) -> Result<MountProcess> {
        let point = self.directory.join(format!("mounts/{mount}"));
        let log = self.directory.join(format!("mount-{mount}.log"));
        fs::create_dir_all(&point)?;
        let timeout = format!("timeout={}", self.settings.timeout_s);
        let mut options: Vec<&str> = [&*timeout].into_iter().chain(options.split(',')).collect();
        let certificate = format!("noallow_other,tls={}/cluster/ca/users/{USER}", self.directory.display());
        options.extend(self.settings.as_user.then_some(&*certificate));
        let (program, directory) = (self.settings.program.clone(), self.directory.clone());
        let (options, target, output) = (options.join(","), point.clone(), File::create(&log)?);
        let group = self.janitor.id() as i32;
        let start = move |_: Option<&Path>| {
            let mut command = command(&program, &directory, &["mount", "-o", &options]);
            command.arg("--kept").arg(&target).process_group(group);
            command.stdout(Stdio::null()).stderr(output.try_clone().expect("a free descriptor"));
            command
        };
        let keeper = Keeper::start(start, Default::default())?;
        Ok(MountProcess {
            point,
            log,
            keeper,
            crashes: 0,
            interruption: None,
            failed_restart: None,
            is_harmed: false,
        })
    }

    fn unmount(&self, mount: &mut MountProcess) -> Option<Finding> {
        if mount.has_ended() {
            return Some(Finding::new("died", "mount", "a mount's process has ended"));
        }
        let mut umount = self.command(&["umount", "--timeout", &self.settings.timeout_s.to_string()]);
        umount.arg(&mount.point);
        let mut result = Ok(());
        // The kernel releases the file of an asynchronous write a moment after its result.
        wait_until(|| {
            result = succeed(&mut umount).map(drop);
            !result.as_ref().is_err_and(|error| error.to_string().contains("files are open"))
        });
        result.err().map(|error| Finding::new("umount", "failed", error.to_string()))
    }

    /// Checks what the nodes have logged since the last call.
    pub fn check_node_logs(&mut self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for log in fs::read_dir(self.directory.join("cluster/logs")).into_iter().flatten().flatten() {
            let bytes = fs::read(log.path()).unwrap_or_default();
            let checked = self.checked.insert(log.path(), bytes.len()).unwrap_or(0).min(bytes.len());
            findings.extend(self.check_log(&log.path(), &bytes[checked..]));
        }
        findings
    }

    fn check_log(&self, path: &Path, bytes: &[u8]) -> Option<Finding> {
        let name = path.file_name()?;
        if let Some(kept) = &self.settings.logs {
            let _ = fs::create_dir_all(kept).and_then(|()| fs::write(kept.join(name), bytes));
        }
        logged_error(&name.to_string_lossy(), &String::from_utf8_lossy(bytes))
    }
}

impl Site for Cluster {
    // The janitor removes it, even if the explorer is killed.
    fn scratch(&self) -> PathBuf {
        self.directory.clone()
    }

    fn begin(&mut self, options: &[String]) -> Result<Vec<PathBuf>> {
        self.case += 1;
        let top = format!("{}/top", self.case);
        for (index, options) in options.iter().enumerate() {
            self.mounts.push(self.spawn_mount(Mount(index), options)?);
        }
        succeed(&mut self.command(&["mkdir", "-p", &format!("/{top}")]))?;
        if self.settings.as_user {
            let (uid, gid) = self.user()?;
            self.output(&["chown", &format!("{uid}:{gid}"), "/", &format!("/{top}")])?;
        }
        for mount in &mut self.mounts {
            let field = format!(" {} ", mount.point.display());
            let is_mounted = || fs::read_to_string("/proc/self/mounts").is_ok_and(|all| all.contains(&field));
            wait_until(|| is_mounted() || mount.has_ended());
            if !is_mounted() {
                return Err(Error::other(format!(
                    "cannot mount: {}",
                    fs::read_to_string(&mount.log)?.trim()
                )));
            }
        }
        Ok(self.mounts.iter().map(|mount| mount.point.join(&top)).collect())
    }

    fn pause(&mut self, mount: Mount, time: Duration) {
        let mount = &mut self.mounts[mount.0];
        mount.finish_interruption();
        let Some(pid) = mount.keeper.pid() else { return };
        sys::signal(pid, libc::SIGSTOP);
        mount.interruption = Some(std::thread::spawn(move || {
            sleep(time);
            sys::signal(pid, libc::SIGCONT);
            Ok(())
        }));
    }

    fn restart(&mut self, mount: Mount) {
        let mut restart = self.command(&["mount", "--restart"]);
        let mount = &mut self.mounts[mount.0];
        mount.finish_interruption();
        restart.arg(&mount.point);
        let log = mount.log.clone();
        mount.interruption = Some(std::thread::spawn(move || {
            // The kernel shows a mount before its process takes requests of commands.
            wait_until(|| starts(&log) > 0);
            succeed(&mut restart).map(drop)
        }));
    }

    fn crash(&mut self, mount: Mount, after: Duration) {
        let mount = &mut self.mounts[mount.0];
        mount.finish_interruption();
        let can_crash = kernel_resends() && mount.crashes < MAX_CRASHES;
        let Some(pid) = mount.keeper.pid().filter(|_| can_crash) else { return };
        mount.crashes += 1;
        let log = mount.log.clone();
        mount.interruption = Some(std::thread::spawn(move || {
            wait_until(|| starts(&log) > 0);
            let before = starts(&log);
            sleep(after);
            let mut suspension = None;
            let is_suspended = wait_until(|| {
                suspension = mapping::try_suspend();
                suspension.is_some()
            });
            if !is_suspended {
                return Err(Error::other("a call on a mapping does not return"));
            }
            sys::signal(pid, libc::SIGKILL);
            wait_until(|| starts(&log) > before)
                .then_some(())
                .ok_or_else(|| Error::other("no successor serves"))
        }));
    }

    fn fence(&mut self, mount: Mount) {
        let process = &mut self.mounts[mount.0];
        process.finish_interruption();
        process.is_harmed = true;
        process.signal(libc::SIGSTOP);
        sleep(Duration::from_secs(self.settings.lease_s + 1));

        // In the early releases, which lack these commands, the session has ended with its lease.
        for session in self.sessions_of(mount).unwrap_or_default() {
            let _ = self.output(&["sessions", "end", &session]);
        }
    }

    fn wake(&mut self, mount: Mount) {
        self.mounts[mount.0].signal(libc::SIGCONT);
    }

    fn accept_losses(&mut self, mount: Mount) {
        let point = &self.mounts[mount.0].point;
        // By a mutation, the mount learns whether its session has expired.
        let _ = sys::set_xattr(point, "user.woken", b"");
        wait_until(|| sys::set_xattr(point, "user.cairn.accept_loss", b"").is_ok());
    }

    fn kill(&mut self, mount: Mount) {
        let mount = &mut self.mounts[mount.0];
        mount.finish_interruption();
        mount.is_harmed = true;
        mount.kill();
    }

    fn snapshot(&mut self) -> Result<PathBuf> {
        self.snapshots += 1;
        let (case, name) = (self.case, format!("s{}", self.snapshots));
        succeed(&mut self.command(&["snapshot", "create", &format!("/{case}"), &name]))?;
        Ok(self.mounts[0].point.join(format!("{case}/.snapshot/{name}/top")))
    }

    fn set_quota(&mut self, names: u64, bytes: u64) -> Result<()> {
        let (top, names, bytes) = (format!("/{}/top", self.case), names.to_string(), bytes.to_string());
        self.output(&["quota", "set", &top, "--inodes", &names, "--bytes", &bytes]).map(drop)
    }

    fn end(&mut self) -> Vec<Finding> {
        let mut mounts = std::mem::take(&mut self.mounts);
        mounts.iter_mut().for_each(MountProcess::finish_interruption);
        let mut findings = Vec::new();
        for mut mount in mounts {
            let failure = if mount.is_harmed { None } else { self.unmount(&mut mount) };
            if !mount.kill() {
                findings.push(Finding::new("hang", "exit", "a killed mount's process does not end"));
            }
            if mount.is_harmed || failure.is_some() {
                mount.detach();
            }
            let logged = self.check_log(&mount.log, mount.unexpected_log().as_bytes());
            findings.extend(logged.filter(|error| !mount.is_harmed || error.matches(":panic")));
            findings.extend(failure.into_iter().chain(mount.failed_restart));
        }
        findings.extend(self.check_node_logs());
        findings
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.mounts.iter_mut().for_each(MountProcess::finish_interruption);
        self.mounts.iter().for_each(|mount| _ = mount.kill());
        // Waiting closes the janitor's input.
        let _ = self.janitor.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_in_a_log_is_named_after_its_event() {
        let log =
            "12:00 WARN cairn: slow\n12:01 ERROR cairn_engine::queue: a change is lost: inode 7 is gone\n";
        assert_eq!(logged_error("mount", log).unwrap().name, "log:a-change-is-lost");
        assert_eq!(logged_error("mount", "thread 'x' panicked at a.rs:1").unwrap().name, "log:panic");
        assert_eq!(logged_error("mount", "12:00 WARN cairn: slow"), None);
    }
}
