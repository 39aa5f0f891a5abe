//! Runs each test in a process of its own, and in its own namespaces where the user may create them.
//!
//! As threads of one process, tests would disturb each other: a child of one inherits the descriptors of all, keeps
//! their mounts busy and their locks held, and flushes their files when it closes them.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{LazyLock, RwLock};
use std::time::{Duration, Instant};

use crate::support::prerequisites::{SKIPPED, missing};
use crate::support::two_mounts::detach;

/// Set in a test's own process. Setting it by hand keeps a test in the process of a debugger.
const ISOLATED: &str = "CAIRN_TEST_ISOLATED";

/// The first process of a PID namespace. It reaps daemons, and the kernel kills what is left when it exits.
pub const INIT: &str = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && "$@"; exit $?"#;

/// Number of lines of the first panic that are repeated.
const PANIC_LINES: usize = 8;

/// Time after which a test is killed as hung, so that the others can report. A call into a mount has no timeout of its own.
const HANG_TIMEOUT: Duration = Duration::from_secs(900);

/// The test that has the machine to itself. Beside others, its ten servers can stand still for so long that they lose their
/// leader, or that its short-lived certificates expire.
const RUNS_ALONE: &str = "operating::install::a_cluster_is_installed_and_kept_up";

/// Shared by the tests that run, and taken exclusively by that one.
static MACHINE: RwLock<()> = RwLock::new(());

static HAS_NAMESPACES: LazyLock<bool> =
    LazyLock::new(|| in_namespaces("true").output().is_ok_and(|output| output.status.success()));

/// Runs the test with this module path. Every `#[test]` of this crate calls it.
pub fn run(path: &str, body: fn()) {
    if std::env::var_os(ISOLATED).is_some() {
        return body();
    }
    let (_crate, name) = path.split_once("::").expect("a module path");

    // The result holds the guard, also if an earlier failure has poisoned the lock.
    let is_alone = name.starts_with(RUNS_ALONE);
    let _turn = (is_alone.then(|| MACHINE.write()), (!is_alone).then(|| MACHINE.read()));

    // The name is short because the paths of sockets are limited. Tests act as several users.
    let temporary = tempfile::Builder::new().prefix("ct").tempdir().expect("a temporary directory");
    fs::set_permissions(&temporary, Permissions::from_mode(0o1777)).expect("its mode");
    // Not a pipe, which a leftover daemon would keep open.
    let log_path = temporary.path().join("output");
    let log = File::options().create(true).append(true).open(&log_path).expect("a file for the output");

    let mut command = this_program();
    command.args(["--exact", name, "--include-ignored", "--nocapture", "--quiet"]);
    command.env(ISOLATED, "1").env("TMPDIR", temporary.path());
    // They would direct the test's own clients to the developer's cluster.
    command.env_remove("CAIRN_NAMENODES").env_remove("CAIRN_TLS");
    command.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor")).stderr(log);
    let status = wait_or_kill(command.spawn().expect("the test's process starts"));
    // Without namespaces, the removal of the directory would wait for a mount whose cluster is gone.
    let mounts = String::from_utf8_lossy(&fs::read("/proc/self/mounts").expect("the mounts")).into_owned();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(Path::new);
    points.filter(|point| point.starts_with(&temporary)).for_each(detach);

    let output = String::from_utf8_lossy(&fs::read(&log_path).expect("the output")).into_owned();
    for line in output.lines().filter(|line| line.starts_with(SKIPPED)) {
        // The harness would hide `eprintln!` of a test that passes.
        let _ = io::stderr().write_all(format!("test {name} ... {line}\n").as_bytes());
    }
    print!("{output}");
    if !status.success() || !output.contains("running 1 test") {
        // Again after the nodes' logs, because of a long output often only the end is kept.
        let panic = output.lines().skip_while(|line| !line.contains("panicked at"));
        panic.take(PANIC_LINES).for_each(|line| println!("{line:.300}"));
        println!("the process of {name} failed: {status}");
        // Without a second message and backtrace, which would only point here.
        std::panic::resume_unwind(Box::new(()));
    }
}

/// Waits for the process of a test. There is no timeout in a run of the ignored tests, which are the stress tests.
fn wait_or_kill(mut test: Child) -> ExitStatus {
    let may_be_long = std::env::args().any(|flag| flag == "--ignored" || flag == "--include-ignored");
    let started = Instant::now();
    while may_be_long || started.elapsed() < HANG_TIMEOUT {
        if let Some(status) = test.try_wait().expect("the test's process") {
            return status;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    println!("test killed: no result after {HANG_TIMEOUT:?}; its threads were waiting here:");
    print_waits(&test.id().to_string());
    test.kill().and_then(|()| test.wait()).expect("the test's process")
}

/// Prints the kernel functions in which the threads of a process and of its descendants wait.
fn print_waits(pid: &str) {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let process = Path::new("/proc").join(pid);
    let of_threads = |name: &str| -> BTreeSet<String> {
        let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
        threads.map(|thread| read(&thread.path().join(name))).collect()
    };
    println!("{:.120}: {:?}", read(&process.join("cmdline")).replace('\0', " "), of_threads("wchan"));
    of_threads("children").iter().flat_map(|pids| pids.split_whitespace()).for_each(print_waits);
}

/// Makes the test root in the eyes of its clusters, though not of this machine. For an ordinary user, the test starts again
/// in a user namespace, or is skipped if there is none. So it must call this before it starts anything.
pub fn become_cluster_root() {
    if nix::unistd::geteuid().is_root() {
        return;
    }
    let as_root = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]);
        command
    };
    if as_root().arg("true").output().is_ok_and(|output| output.status.success()) {
        panic!("unshare: {}", as_root().args(std::env::args_os()).exec());
    }
    missing("this needs root or user namespaces");
    std::process::exit(0);
}

/// Returns whether the test runs in a network namespace of its own, whose links and routes it may change.
pub fn has_own_network() -> bool {
    *HAS_NAMESPACES && std::os::unix::process::parent_id() == 1
}

/// Returns the command for another process of this program, which is killed if the calling thread ends first.
fn this_program() -> Command {
    let program = std::env::current_exe().expect("the test program");
    let mut command = if *HAS_NAMESPACES { in_namespaces(program) } else { Command::new(program) };
    // SAFETY: prctl is async-signal-safe and touches no memory of the parent.
    unsafe { command.pre_exec(|| Ok(nix::sys::prctl::set_pdeathsig(nix::sys::signal::SIGKILL)?)) };
    command
}

/// Returns the command that runs `program` with its own mounts, ports and processes.
fn in_namespaces(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-c", INIT, "init"]);
    command.arg(program);
    command
}

#[test(smoke)]
fn a_test_has_its_own_process_and_namespaces() {
    assert!(std::env::var_os(ISOLATED).is_some());
    if *HAS_NAMESPACES {
        assert_eq!(std::os::unix::process::parent_id(), 1);
        assert_eq!(fs::read_to_string("/proc/net/tcp").unwrap().lines().count(), 1, "only the heading");
    }
}
