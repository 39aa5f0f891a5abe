//! Processes that outlive the command that started them, and the check that a pid is still theirs.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cairn_cli::config::{self, ConfigDirs};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getsid, setsid};
use serde::{Deserialize, Serialize};

/// Number of bytes at the end of a log that are searched for its last lines.
const LAST_BYTES: u64 = 16 << 10;
/// The flag of the kernel's own threads.
const PF_KTHREAD: u32 = 0x20_0000;

/// A process: its pid, and its start time in clock ticks since the boot, because pids are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Process id.
    pub pid: u32,
    /// Field 22 of /proc/PID/stat.
    pub started: u64,
}

/// Whether the default configuration files name a cluster, so that their certificate and settings are meant for that one.
fn is_configured_for_a_cluster() -> bool {
    let names_namenodes =
        |path: PathBuf| config::File::read(&path).is_ok_and(|file| !file.client.namenodes.is_empty());
    ConfigDirs::from_environment().files().any(names_namenodes)
}

/// Returns the path of this program, also if an upgrade has replaced the file since its start.
pub fn program() -> Result<PathBuf> {
    let path = std::env::current_exe().context("cannot find this program's own file")?;
    let replaced = path.as_os_str().as_bytes().strip_suffix(b" (deleted)");
    Ok(replaced.map_or_else(|| path.clone(), |path| OsStr::from_bytes(path).into()))
}

/// Starts this program with `args`, in a new session, with its output appended to `log`.
pub fn spawn(args: &[OsString], log: &Path, umask: u32) -> Result<Identity> {
    let program = program()?;
    // People clear old logs with their directory, and a backup leaves them out.
    if let Some(parent) = log.parent() {
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    }
    let output = OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .with_context(|| format!("cannot write {}", log.display()))?;
    let mut command = Command::new(&program);
    command.args(args).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    // The arguments alone name the cluster, wherever this command was called from.
    command.env_remove("CAIRN_NAMENODES").env_remove("CAIRN_CONFIG").env_remove("CAIRN_TLS").current_dir("/");
    if is_configured_for_a_cluster() {
        command.env("CAIRN_CONFIG", "/dev/null");
    }
    command.env(cairn_mount::KEEPER_VARIABLE, "1");
    // SAFETY: umask and setsid are async-signal-safe and touch no memory of the parent.
    unsafe {
        command.pre_exec(move || {
            libc::umask(umask);
            setsid().map(drop).map_err(std::io::Error::from)
        });
    }
    let child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
    let pid = child.id();
    match stat(pid) {
        Some(Stat { started, .. }) => Ok(Identity { pid, started }),
        None => bail!("the process ended at once; see {}", log.display()),
    }
}

/// Fields of /proc/PID/stat (proc_pid_stat(5)).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    started: u64,
    /// The main thread has ended, and the parent has not reaped the process.
    zombie: bool,
    is_kernel_thread: bool,
    threads: u64,
}

impl Stat {
    /// A process has no arguments while it loads a program, which lasts beyond the return of `spawn`, and while it ends,
    /// when it keeps ports and locks until its last thread is gone.
    fn runs(&self, arguments: &[u8], marker: &OsStr) -> bool {
        if self.zombie {
            return self.threads > 1;
        }
        if arguments.is_empty() {
            return !self.is_kernel_thread;
        }

        // A datanode with storage classes names only subdirectories of its own directory.
        arguments
            .split(|&byte| byte == 0)
            .any(|argument| Path::new(OsStr::from_bytes(argument)).starts_with(marker))
    }
}

/// Returns the arguments of a process. They take one read, because a process that dies between two leaves a part.
fn command_line(pid: u32) -> Option<Vec<u8>> {
    let file = fs::File::open(format!("/proc/{pid}/cmdline")).ok()?;
    let mut arguments = vec![0; 128 << 10];
    let length = rustix::io::read(file, &mut arguments[..]).ok()?;
    arguments.truncate(length);
    Some(arguments)
}

fn stat(pid: u32) -> Option<Stat> {
    parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn parse(stat: &str) -> Option<Stat> {
    // The command's name may contain anything, but no field after its closing parenthesis contains another.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some(Stat {
        started: fields.get(19)?.parse().ok()?,
        zombie: matches!(*fields.first()?, "Z" | "X"),
        is_kernel_thread: fields.get(6)?.parse::<u32>().ok()? & PF_KTHREAD != 0,
        threads: fields.get(17)?.parse().ok()?,
    })
}

impl Identity {
    /// Returns the identity of this process.
    pub fn own() -> Result<Identity> {
        let pid = std::process::id();
        Ok(Identity { pid, started: stat(pid).context("cannot read this process's entry in /proc")?.started })
    }

    /// Whether exactly this process is running: same start time, and `marker` or a path below it as an argument.
    pub fn alive(&self, marker: &OsStr) -> bool {
        // A child of this process stays a zombie until it is reaped.
        let _ = waitpid(Pid::from_raw(self.pid as i32), Some(WaitPidFlag::WNOHANG));
        let arguments = command_line(self.pid).unwrap_or_default();
        stat(self.pid).is_some_and(|stat| stat.started == self.started && stat.runs(&arguments, marker))
    }

    /// Returns the processes that this keeper has started for the mount on `marker`. They may outlive it.
    pub fn followers(&self, marker: &OsStr) -> Vec<Identity> {
        if stat(self.pid).is_some_and(|stat| stat.started != self.started) {
            return Vec::new();
        }
        let follower = |entry: fs::DirEntry| {
            let pid = entry.file_name().to_str()?.parse().ok().filter(|&pid| pid != self.pid)?;
            getsid(Some(Pid::from_raw(pid as i32)))
                .ok()
                .filter(|session| session.as_raw() as u32 == self.pid)?;
            let arguments = command_line(pid)?;
            let has = |wanted: &[u8]| arguments.split(|&byte| byte == 0).any(|argument| argument == wanted);
            (has(b"--daemon") && has(marker.as_bytes()))
                .then_some(Identity { pid, started: stat(pid)?.started })
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(follower).collect()
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, marker: &OsStr, signal: Signal) -> Result<()> {
        if !self.alive(marker) {
            return Ok(());
        }
        match kill(Pid::from_raw(self.pid as i32), signal) {
            Ok(()) | Err(nix::errno::Errno::ESRCH) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot signal process {}", self.pid)),
        }
    }

    /// Waits until the process has ended; returns false if that takes longer than `timeout`.
    pub fn wait_gone(&self, marker: &OsStr, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while self.alive(marker) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        true
    }
}

/// Returns the last lines of a log, which show why a process ended. Each message is given once: a mount logs its
/// failure in both of its processes, and prints it.
pub fn last_lines(log: &Path, count: usize) -> String {
    let text = String::from_utf8_lossy(&end_of(log).unwrap_or_default()).into_owned();
    let mut seen = BTreeSet::new();
    let mut lines = Vec::from_iter(text.lines().rev().take(count).filter(|line| seen.insert(message(line))));
    lines.reverse();
    lines.join("\n")
}

/// Returns a line of a log without its time, level and module.
fn message(line: &str) -> &str {
    let has_time = line.starts_with(|first: char| first.is_ascii_digit());
    line.split_once(": ").filter(|_| has_time).map_or(line, |(_, message)| message)
}

/// Reads only the end of a log, which may be larger than the memory.
fn end_of(log: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LAST_BYTES)))?;
    let mut content = Vec::new();
    file.take(LAST_BYTES).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use cairn_cli::subprocess_test;

    use super::*;

    #[test]
    fn a_process_is_known_by_its_start_and_arguments() {
        // The hook forces a fork, as in `spawn`. After a vfork, the child may still show this process's arguments.
        // SAFETY: the hook does nothing.
        let mut child = unsafe { Command::new("sleep").arg("600").pre_exec(|| Ok(())).spawn() }.unwrap();
        let pid = child.id();
        let started = stat(pid).unwrap().started;
        let identity = Identity { pid, started };
        assert!(identity.alive(OsStr::new("600")), "also before the program is loaded");
        let deadline = Instant::now() + Duration::from_secs(10);
        while identity.alive(OsStr::new("601")) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(identity.alive(OsStr::new("600")));
        assert!(!identity.alive(OsStr::new("601")));
        assert!(!Identity { pid, started: started + 1 }.alive(OsStr::new("600")));
        Identity { pid, started: started + 1 }.signal(OsStr::new("600"), Signal::SIGKILL).unwrap();
        assert!(child.try_wait().unwrap().is_none());
        identity.signal(OsStr::new("600"), Signal::SIGKILL).unwrap();
        assert!(identity.wait_gone(OsStr::new("600"), Duration::from_secs(10)));
    }

    #[test]
    fn a_starting_or_exiting_process_runs_although_it_has_no_arguments() {
        let runs = |state: &str, flags: u32| {
            let stat = format!("7 (cairn) {state} 1 7 7 0 -1 {flags} 0 0 0 0 0 0 0 0 20 0 1 0 99");
            parse(&stat).unwrap().runs(b"", OsStr::new("dir"))
        };
        assert!(runs("R", 0x40_0000) && runs("R", 0x40_0004));
        assert!(!runs("S", PF_KTHREAD) && !runs("Z", 0x40_0004));
    }

    #[test]
    fn a_process_is_known_by_a_subdirectory_of_its_marker() {
        let stat = parse("7 (cairn) S 1 7 7 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 99").unwrap();
        assert!(stat.runs(b"--dir\0/c/dn1/ssd\0", OsStr::new("/c/dn1")));
        assert!(!stat.runs(b"--dir\0/c/dn10/ssd\0", OsStr::new("/c/dn1")));
    }

    #[test]
    fn the_last_lines_of_a_long_log_are_returned() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        assert_eq!(last_lines(&log, 2), "");
        fs::write(&log, format!("{}one\ntwo\nthree\n", "x\n".repeat(LAST_BYTES as usize))).unwrap();
        assert_eq!(last_lines(&log, 2), "two\nthree");
    }

    #[test]
    fn a_failure_that_is_logged_and_printed_is_shown_once() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let logged =
            |second| format!("2027-01-05T15:22:0{second}Z ERROR cairn_mount::daemon: /dev/fuse: denied\n");
        fs::write(&log, format!("starting\n{}{}/dev/fuse: denied\n", logged(1), logged(2))).unwrap();
        assert_eq!(last_lines(&log, 5), "starting\n/dev/fuse: denied");
    }

    /// Run by the next test in a process of its own.
    #[test]
    #[ignore = "another test starts and kills it"]
    fn a_first_thread_that_ends_before_another() {
        if !subprocess_test::is_subprocess() {
            return;
        }
        extern "C" fn end_thread(_: libc::c_int) {
            // SAFETY: a bare system call, which ends the thread that makes it.
            unsafe { libc::syscall(libc::SYS_exit, 0) };
        }
        let pid = std::process::id() as libc::pid_t;
        let handler = end_thread as extern "C" fn(libc::c_int) as libc::sighandler_t;
        // SAFETY: the handler does nothing that is not async-signal-safe, and the first thread of a process
        // has the number of the process.
        unsafe {
            libc::signal(libc::SIGUSR1, handler);
            libc::syscall(libc::SYS_tgkill, pid, pid, libc::SIGUSR1);
        }
        std::thread::sleep(Duration::from_secs(600));
    }

    #[test]
    fn a_process_runs_until_its_last_thread_has_ended() {
        let name = "process::tests::a_first_thread_that_ends_before_another";
        let mut child = subprocess_test::command(name).stdout(Stdio::null()).spawn().unwrap();
        let pid = child.id();
        let identity = Identity { pid, started: stat(pid).unwrap().started };
        let deadline = Instant::now() + Duration::from_secs(60);
        while !stat(pid).unwrap().zombie && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        let ending = stat(pid).unwrap();
        let alive = identity.alive(OsStr::new(name));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(ending.zombie && alive, "{ending:?}");
        assert!(!identity.alive(OsStr::new(name)));
    }
}
