//! Namenodes with slow links between them, or down. Each is reached through a relay that adds latency.

mod socket_owner;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::Value;

/// Time after which a test fails if the cluster has not reached an expected state.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A namenode, as the relays see it.
#[derive(Default)]
struct Place {
    /// One-way latency of the namenode's own link, for messages to and from other namenodes, in milliseconds.
    away_ms: AtomicU64,
    /// The process ID.
    pid: AtomicU32,
}

/// Three namenodes and no datanode.
pub struct Group {
    dir: tempfile::TempDir,
    /// For each namenode, the port it listens on and the port of its relay.
    ports: Vec<(u16, u16)>,
    places: Arc<[Place; 3]>,
    processes: [Option<Child>; 3],
    /// The program with which each one starts.
    pub programs: [PathBuf; 3],
    flags: Vec<String>,
}

impl Group {
    /// Starts the namenodes. Each has its own link with a one-way latency of `away_ms`.
    fn start(away_ms: u64, flags: &[&str]) -> Group {
        let mut group = Group::new(away_ms, Path::new(env!("CARGO_BIN_EXE_cairn")));
        group.flags.extend(flags.iter().map(ToString::to_string));
        (0..3).for_each(|at| group.run(at));
        group
    }

    /// Starts the namenodes without latency, with a program of another version and this configuration.
    pub fn start_by(program: &Path, config: &str) -> Group {
        let mut group = Group::new(0, program);
        let path = group.dir.path().join("namenode.toml");
        fs::write(&path, config).expect("a configuration");
        group.flags.extend(["--config".into(), path.display().to_string()]);
        (0..3).for_each(|at| group.run(at));
        group
    }

    fn new(away_ms: u64, program: &Path) -> Group {
        // Linux shares the CPU among sessions, and each node of a local cluster has its own. In the session of all tests,
        // the relays and namenodes would starve for longer than an election timeout.
        let _ = nix::unistd::setsid();
        prefer_session_of(std::process::id());

        // While other tests write large files, an fsync would take longer than the latencies that are the subject here.
        let dir = tempfile::tempdir().expect("a temporary directory");
        let _ = mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), None::<&str>);

        let places: Arc<[Place; 3]> = Arc::default();
        places.iter().for_each(|place| place.away_ms.store(away_ms, Ordering::Relaxed));
        let ports = (0..3).map(|at| {
            let relay = TcpListener::bind("127.0.0.1:0").expect("a port");
            let own = free_port();
            let seen = relay.local_addr().expect("an address").port();
            let places = places.clone();
            thread::spawn(move || {
                for caller in relay.incoming().flatten() {
                    let places = places.clone();
                    thread::spawn(move || pass_on(caller, own, at, &places));
                }
            });
            (own, seen)
        });
        let programs = std::array::from_fn(|_| program.to_owned());
        Group {
            dir,
            ports: ports.collect(),
            places,
            processes: [const { None }; 3],
            programs,
            flags: Vec::new(),
        }
    }

    fn log(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("{at}.log"))
    }

    pub fn log_text(&self, at: usize) -> String {
        fs::read_to_string(self.log(at)).unwrap_or_default()
    }

    pub fn logs(&self) -> String {
        (0..3).map(|at| self.log_text(at)).collect()
    }

    pub fn address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.ports[at].1)
    }

    fn addresses(&self) -> String {
        [0, 1, 2].map(|at| self.address(at)).join(",")
    }

    fn command_of(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("XDG_STATE_HOME", self.dir.path()).env("HOME", self.dir.path()).stdin(Stdio::null());
        for name in ["CAIRN_CONFIG", "CAIRN_NAMENODES", "CAIRN_TLS", "RUST_LOG"] {
            command.env_remove(name);
        }
        command
    }

    pub fn run(&mut self, at: usize) {
        let (own, seen) = self.ports[at];
        let log = File::options().create(true).append(true).open(self.log(at)).expect("a log");
        let mut command = self.command_of(&self.programs[at]);
        command.arg("namenode").arg("--dir").arg(self.dir.path().join(format!("nn{at}")));
        command.args(["--listen", &format!("127.0.0.1:{own}"), "--advertise", &format!("127.0.0.1:{seen}")]);
        command.args(["--peers", &self.addresses()]).args(&self.flags).stdout(Stdio::null()).stderr(log);
        // SAFETY: setsid and prctl are async-signal-safe and touch no memory of the parent.
        unsafe {
            command.pre_exec(|| {
                nix::unistd::setsid()?;
                Ok(nix::sys::prctl::set_pdeathsig(nix::sys::signal::SIGKILL)?)
            })
        };
        let process = command.spawn().expect("cairn starts");
        prefer_session_of(process.id());
        self.places[at].pid.store(process.id(), Ordering::Relaxed);
        self.processes[at] = Some(process);
    }

    pub fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.processes[at].take() {
            process.kill().and_then(|()| process.wait()).expect("it ends");
        }
    }

    /// Removes the data of a namenode that is down.
    pub fn wipe(&self, at: usize) {
        fs::remove_dir_all(self.dir.path().join(format!("nn{at}"))).expect("its directory");
    }

    pub fn status(&self) -> Option<Value> {
        serde_json::from_slice(&self.client(&["status", "--json"]).stdout).ok()
    }

    pub fn client(&self, args: &[&str]) -> Output {
        let mut command = self.command_of(Path::new(env!("CARGO_BIN_EXE_cairn")));
        command.args(["--namenodes", &self.addresses(), "--timeout", "20"]).args(args);
        command.output().expect("cairn starts")
    }

    #[track_caller]
    pub fn ok(&self, args: &[&str]) {
        let output = self.client(args);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cairn {args:?}: {printed}\n{}", self.logs());
    }

    #[track_caller]
    pub fn until<T>(&self, what: &str, poll: impl Fn() -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(found) = poll() {
                return found;
            }
            assert!(Instant::now() < deadline, "waited in vain for {what}\n{}", self.logs());
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits for a leader that satisfies `wanted`.
    #[track_caller]
    pub fn leader(&self, wanted: impl Fn(usize) -> bool) -> usize {
        let poll = || {
            let wanted = &wanted;
            let status = self.status()?;
            let leader = status["namenodes"].as_array()?.iter().find(|node| node["leader"] == true)?;
            let address = leader["address"].as_str()?.to_owned();
            let at = self.ports.iter().position(|(_, seen)| address.ends_with(&format!(":{seen}")))?;
            wanted(at).then_some(at)
        };
        self.until("another leader", poll)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.kill(at));
        let _ = umount2(self.dir.path(), MntFlags::MNT_DETACH);
    }
}

/// Gives the session of a process the CPU before those of other tests. Only root may.
fn prefer_session_of(pid: u32) {
    let _ = fs::write(format!("/proc/{pid}/autogroup"), "-15");
}

/// Returns a free port below those that the kernel gives to relays and connections, one of which could otherwise
/// take it before the namenode does.
fn free_port() -> u16 {
    let mut some = std::iter::repeat_with(|| 10_000 + rand::random::<u16>() % 20_000);
    some.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).expect("a port")
}

/// Relays a connection to the namenode that listens at `port`, in both directions.
fn pass_on(connection: TcpStream, port: u16, to: usize, places: &Arc<[Place; 3]>) {
    let Ok(other) = TcpStream::connect(("127.0.0.1", port)) else { return };
    // The namenode that opened the connection, or `None` for a client.
    let from =
        socket_owner::find(&connection, &places.each_ref().map(|place| place.pid.load(Ordering::Relaxed)));
    let places = places.clone();
    let away = move || {
        let link = |at: usize| places[at].away_ms.load(Ordering::Relaxed);
        Duration::from_millis(from.map_or(0, |from| link(from) + link(to)))
    };
    let (Ok(back), Ok(forth)) = (other.try_clone(), connection.try_clone()) else { return };
    let answers = away.clone();
    thread::spawn(move || pump(back, forth, answers));
    pump(connection, other, away);
}

fn pump(mut from: TcpStream, mut to: TcpStream, away: impl Fn() -> Duration) {
    let (sender, parts) = mpsc::channel::<(Instant, Vec<u8>)>();
    let writer = thread::spawn(move || {
        for (at, part) in parts {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            if to.write_all(&part).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Both));
    });
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if sender.send((Instant::now() + away(), buffer[..length].to_vec())).is_err() {
            break;
        }
    }
    drop(sender);
    drop(from.shutdown(Shutdown::Both));
    drop(writer.join());
}

#[test]
fn namenodes_far_from_each_other_serve_steadily() {
    // A round trip of 100 ms between any two namenodes, from the first message on.
    let group = Group::start(25, &[]);
    group.leader(|_| true);
    for name in 0..15 {
        group.ok(&["mkdir", &format!("/{name}")]);
        group.ok(&["ls", "/"]);
    }
}

#[test]
fn a_leader_behind_a_slow_link_serves_and_one_behind_a_useless_link_hands_over() {
    let group = Group::start(0, &[]);
    let leader = group.leader(|_| true);
    let away = &group.places[leader].away_ms;
    away.store(100, Ordering::Relaxed);
    for name in 0..15 {
        group.ok(&["mkdir", &format!("/{name}")]);
        group.ok(&["ls", "/"]);
    }
    // Responses of the followers arrive after the lease has expired, but the followers keep receiving the
    // leader's heartbeats.
    let leader = group.leader(|_| true);
    let away = &group.places[leader].away_ms;
    away.store(500, Ordering::Relaxed);
    group.leader(|at| at != leader);
    group.ok(&["mkdir", "/after"]);
    away.store(0, Ordering::Relaxed);
    group.ok(&["ls", "/after"]);
}

#[test]
fn a_namenode_that_is_down_is_reported_once_and_once_when_it_is_back() {
    let mut group = Group::start(0, &[]);
    let leader = group.leader(|_| true);
    let down = (leader + 1) % 3;
    let before = group.log_text(leader).lines().count();
    let address = format!("127.0.0.1:{}", group.ports[down].1);
    let count_lines = |group: &Group, what: &str| {
        let printed = group.log_text(leader);
        printed.lines().filter(|line| line.contains(what) && line.contains(&address)).count()
    };
    group.kill(down);
    let wait_for_line =
        |what: &str, group: &Group| group.until(what, || (count_lines(group, what) > 0).then_some(()));
    wait_for_line("not responding: ", &group);
    crate::support::keep_checking(Duration::from_secs(5), || {
        let lines = group.log_text(leader).lines().count() - before;
        assert!(lines < 5, "{lines} lines:\n{}", group.log_text(leader));
    });
    group.run(down);
    wait_for_line("responding again", &group);
    assert_eq!(count_lines(&group, "not responding: "), 1, "{}", group.log_text(leader));
}
