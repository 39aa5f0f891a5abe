//! A small supervisor: it keeps the open files that a program stores with it, and starts the program again with them when it
//! ends. It speaks systemd's protocol ([`crate::sd_notify`]), so the program does not know which of the two keeps it.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Condvar, Mutex};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};

use crate::sd_notify::{self, Stored};

/// A program that was started so often within this time is given up. A process that was killed while it served does not count.
const START_LIMIT: (usize, Duration) = (8, Duration::from_secs(10));
/// Delay before a program is started again that ended before it was ready.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between two looks at the program, in milliseconds: if the kernel reports its end, and if it does not.
const CHECK_MS: (u64, u64) = (1000, 50);
/// Time after which a killed program counts as ended, although one of its threads still waits in the kernel.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Keeps one program running for as long as it has files stored. Dropping this leaves both as they are.
pub struct Keeper(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The process, until it is waited for.
    pid: Option<u32>,
    stored: Stored,
    is_ready: bool,
    /// What the program last said of itself, or else how it ended.
    status: String,
    /// The program that a process last said it runs: it may have replaced the one that was started.
    program: Option<PathBuf>,
    is_stopping: bool,
    /// Set when the program is not started again: whether it ended with success.
    ended: Option<bool>,
}

impl Keeper {
    /// Starts the program that `command` describes, with the files that an earlier keeper had of it. `command` gets the
    /// path that the last process has [reported](sd_notify::program).
    pub fn start(
        command: impl Fn(Option<&Path>) -> Command + Send + 'static,
        stored: Stored,
    ) -> io::Result<Keeper> {
        let (socket, name) = listen()?;
        let shared =
            Arc::new(Shared { state: Mutex::new(State { stored, ..State::default() }), ..Shared::default() });
        let kept = Arc::clone(&shared);
        let with_socket = move |program: Option<&Path>| {
            let mut command = command(program);
            command.env(sd_notify::SOCKET, format!("@{name}"));
            command
        };
        thread::Builder::new().name("cairn-keeper".into()).spawn(move || kept.keep(&socket, with_socket))?;
        Ok(Keeper(shared))
    }

    /// Waits until the program is ready. Fails with its last status if it is given up first, or `limit` has passed.
    pub fn wait_until_ready(&self, limit: Option<Duration>) -> Result<(), String> {
        let mut state = self.0.state.lock();
        let is_starting = |state: &mut State| !state.is_ready && state.ended.is_none();
        match limit {
            Some(limit) => drop(self.0.changed.wait_while_for(&mut state, is_starting, limit)),
            None => self.0.changed.wait_while(&mut state, is_starting),
        }
        match state.status.as_str() {
            _ if state.is_ready => Ok(()),
            "" => Err("it is not ready yet".into()),
            status => Err(status.into()),
        }
    }

    /// Returns the id of the program's process, while there is one.
    pub fn pid(&self) -> Option<u32> {
        self.0.state.lock().pid
    }

    /// Sends the program a signal, and does not start it again.
    pub fn stop(&self, signal: i32) {
        self.0.state.lock().is_stopping = true;
        self.signal(signal);
    }

    /// Sends the program a signal, if it runs.
    pub fn signal(&self, signal: i32) {
        let state = self.0.state.lock();
        if let Some((pid, signal)) =
            state.pid.and_then(|pid| Pid::from_raw(pid as i32)).zip(Signal::from_named_raw(signal))
        {
            // The id is the child's until it is waited for, which needs the lock.
            let _ = kill_process(pid, signal);
        }
    }

    /// Waits until the program has ended for good, at most for `limit`. Returns whether with success; `None`: it goes on.
    pub fn wait(&self, limit: Option<Duration>) -> Option<bool> {
        let mut state = self.0.state.lock();
        let is_running = |state: &mut State| state.ended.is_none();
        match limit {
            Some(limit) => drop(self.0.changed.wait_while_for(&mut state, is_running, limit)),
            None => self.0.changed.wait_while(&mut state, is_running),
        }
        state.ended
    }

    /// Takes the files that the program has left, once it has ended for good.
    pub fn take_stored(&self) -> Stored {
        let mut state = self.0.state.lock();
        if state.ended.is_some() { std::mem::take(&mut state.stored) } else { Stored::new() }
    }
}

impl Shared {
    fn keep(&self, socket: &UnixDatagram, command: impl Fn(Option<&Path>) -> Command) {
        let mut starts = VecDeque::new();
        loop {
            starts.retain(|at: &Instant| at.elapsed() < START_LIMIT.1);
            starts.push_back(Instant::now());
            let program = self.state.lock().program.clone();
            let ended = self.spawn(command(program.as_deref())).and_then(|child| self.watch(socket, child));
            let mut state = self.state.lock();
            let how = match &ended {
                Ok(Some(status)) => status.to_string(),
                Ok(None) => "killed".into(),
                Err(error) => error.to_string(),
            };
            if state.status.is_empty() {
                state.status = format!("the process ended early: {how}");
            }
            let is_killed = |status: &Option<ExitStatus>| {
                status.is_none_or(|status| status.signal() == Some(Signal::KILL.as_raw()))
            };
            if state.is_ready && ended.as_ref().is_ok_and(is_killed) {
                starts.pop_back();
            }
            let is_left = !state.stored.is_empty() && !state.is_stopping;
            if !is_left || starts.len() >= START_LIMIT.0 {
                if is_left {
                    tracing::error!(
                        cause = state.status,
                        "process given up: it ends again and again; see its log"
                    );
                }
                state.ended = Some(ended.is_ok_and(|status| status.is_some_and(|status| status.success())));
                self.changed.notify_all();
                return;
            }
            tracing::warn!(how, "process ended; starting its successor");
            let was_ready = std::mem::take(&mut state.is_ready);
            drop(state);
            if !was_ready {
                thread::sleep(RETRY_DELAY);
            }
        }
    }

    fn spawn(&self, mut command: Command) -> io::Result<Child> {
        let mut state = self.state.lock();
        if state.is_stopping {
            return Err(io::Error::other("it was stopped"));
        }
        sd_notify::pass(&mut command, &state.stored)?;
        state.status.clear();
        let child = command.spawn().map_err(|error| {
            io::Error::other(format!("cannot run {}: {error}", command.get_program().display()))
        })?;
        state.pid = Some(child.id());
        Ok(child)
    }

    /// Follows what a process reports, until it has ended. `None`: it is killed, but cannot end.
    fn watch(&self, socket: &UnixDatagram, mut child: Child) -> io::Result<Option<ExitStatus>> {
        let (pid, mut dead_since) = (child.id(), None);
        // Becomes readable when the process has ended. Kernels before 5.3 have no such descriptor.
        let end = pidfd_open(Pid::from_child(&child), PidfdFlags::empty()).ok();
        let interval = Duration::from_millis(if end.is_some() { CHECK_MS.0 } else { CHECK_MS.1 });
        let mut watched = vec![PollFd::new(socket, PollFlags::IN)];
        watched.extend(end.iter().map(|end| PollFd::new(end, PollFlags::IN)));
        loop {
            let _ = poll(&mut watched, interval.try_into().ok().as_ref());
            let mut state = self.state.lock();
            // First, so that its last reports are read.
            let ended = child.try_wait().inspect_err(|_| state.pid = None)?;
            while let Some((sender, report, file)) = receive(socket) {
                if sender == Some(pid) {
                    state.note(&report, file);
                }
            }
            self.changed.notify_all();
            // Such a thread waits for a request that only the successor can answer.
            let is_stuck = ended.is_none()
                && is_zombie(pid)
                && dead_since.get_or_insert_with(Instant::now).elapsed() >= STUCK_AFTER;
            if ended.is_some() || is_stuck {
                state.pid = None;
                if is_stuck {
                    thread::spawn(move || child.wait());
                }
                return Ok(ended);
            }
        }
    }
}

impl State {
    fn note(&mut self, report: &str, file: Option<File>) {
        let value = |key: &str| report.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        self.is_ready |= value("READY").is_some();
        if let Some(status) = value("STATUS") {
            self.status = status.into();
        }
        if let Some(program) = value("X_PROGRAM") {
            self.program = Some(program.into());
        }
        match (value("FDNAME"), file) {
            (Some(name), _) if value("FDSTOREREMOVE").is_some() => drop(self.stored.remove(name)),
            (Some(name), Some(file)) if value("FDSTORE").is_some() => {
                drop(self.stored.insert(name.into(), file))
            }
            _ => {}
        }
    }
}

/// Returns a socket for reports, and its abstract name. Anybody can send to it, so each message names its sender.
fn listen() -> io::Result<(UnixDatagram, String)> {
    static MADE: AtomicU64 = AtomicU64::new(0);
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let name = format!("cairn-keeper/{}/{time}/{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    rustix::net::sockopt::set_socket_passcred(&socket, true)?;
    Ok((socket, name))
}

/// Returns the next message that has arrived: its sender, its text, and its file.
fn receive(socket: &UnixDatagram) -> Option<(Option<u32>, String, Option<File>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1), ScmCredentials(1))];
    let (mut control, mut text) = (RecvAncillaryBuffer::new(&mut space), [0; 4096]);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    let length = recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, flags).ok()?.bytes;
    let (mut sender, mut file) = (None, None);
    for message in control.drain() {
        match message {
            RecvAncillaryMessage::ScmRights(mut files) => file = files.next().map(File::from),
            RecvAncillaryMessage::ScmCredentials(who) => sender = Some(who.pid.as_raw_nonzero().get() as u32),
            _ => {}
        }
    }
    Some((sender, String::from_utf8_lossy(&text[..length]).into_owned(), file))
}

/// Whether the first thread of a process has ended.
fn is_zombie(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status
        .lines()
        .any(|line| line.strip_prefix("State:").is_some_and(|state| state.trim_start().starts_with('Z')))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    fn shell(script: &'static str, stored: Stored) -> Keeper {
        let command = move |_: Option<&Path>| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            command
        };
        Keeper::start(command, stored).unwrap()
    }

    fn content(file: &File) -> String {
        let mut bytes = [0; 1024];
        let length = file.read_at(&mut bytes, 0).unwrap();
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[test]
    fn a_program_without_stored_files_is_not_started_again() {
        let keeper = shell("exit 3", Stored::new());
        assert!(keeper.wait_until_ready(None).unwrap_err().contains("exit status: 3"));
        assert_eq!(keeper.wait(None), Some(false));
    }

    #[test]
    fn a_killed_program_gets_its_files_again_until_it_is_stopped() {
        let (first, second) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        let stored = [("a".into(), first.try_clone().unwrap()), ("b".into(), second.try_clone().unwrap())];
        let keeper = shell(
            "export $CAIRN_PASSED_FILES; echo 2 >> /dev/fd/$a; echo a:b >> /dev/fd/$b; exec sleep 600",
            stored.into(),
        );
        for starts in 1..=2 {
            while content(&second) != "a:b\n".repeat(starts) {
                thread::sleep(Duration::from_millis(5));
            }
            assert!(keeper.take_stored().is_empty(), "the program still uses them");
            match starts {
                // SAFETY: no memory is passed.
                1 => drop(unsafe { libc::kill(keeper.pid().unwrap() as i32, libc::SIGKILL) }),
                _ => keeper.stop(libc::SIGTERM),
            }
        }
        assert_eq!(keeper.wait(None), Some(false));
        assert_eq!(content(&keeper.take_stored()["a"]), "2\n2\n");
    }

    #[test]
    fn only_a_program_that_fails_by_itself_is_given_up() {
        let file = tempfile::tempfile().unwrap();
        let script = "export $CAIRN_PASSED_FILES; echo >> /dev/fd/$a; exec sleep 600";
        let keeper = shell(script, [("a".into(), file.try_clone().unwrap())].into());
        let end = |start, signal| {
            while content(&file).len() < start {
                if keeper.wait(Some(Duration::from_millis(5))).is_some() {
                    return false;
                }
            }
            keeper.0.state.lock().is_ready = true;
            keeper.signal(signal);
            true
        };
        assert!((1..=20).all(|start| end(start, libc::SIGKILL)));
        assert!((21..=1000).any(|start| !end(start, libc::SIGUSR1)));
    }

    #[test]
    fn reports_store_and_remove_files() {
        let mut state = State::default();
        state.note("FDSTORE=1\nFDNAME=a", tempfile::tempfile().ok());
        state.note("FDSTORE=1\nFDNAME=b", tempfile::tempfile().ok());
        state.note("FDSTOREREMOVE=1\nFDNAME=a", None);
        state.note("X_PROGRAM=/new/program", None);
        state.note("STATUS=READY=1", None);
        assert_eq!(state.program, Some("/new/program".into()));
        assert_eq!((state.stored.keys().collect::<Vec<_>>(), state.is_ready), (vec![&"b".to_owned()], false));
    }
}
