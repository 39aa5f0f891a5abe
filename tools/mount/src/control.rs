//! The control socket of a mount's process, used by `cairn umount` and the helpers of mount(8).
//!
//! The kernel does not tell which process serves a mount, and umount(2) does not wait for a FUSE server. The
//! socket is an abstract one, so it leaves no file behind. Its name has the device number of the file system,
//! and a random part, so that no other process can take the name beforehand. The kernel gives the number to
//! another mount once this one has ended, so the name has `ending` in its place from then on. A process that is stopped or
//! slow renames its socket late, so the name also has a generation, and the highest one serves the device.
//!
//! The protocol is lines of text. The reply to `commit` is `ok`, `failed CAUSE` if changes are still to be
//! committed, or `lost CAUSE` if some never can be; that to `options` is `options LIST`, and that to `wait` is `ok`
//! or `wait TEXT`. `restart PROGRAM` ends the connection when that program replaces the process's own, or else fails.
//! At the end of the mount, the process sends `ended` or one of the latter two; the connection then lasts as long as the
//! process. `shutdown`, `adopted` and `release` tell it of a [`Phase`] of the machine's shutdown.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_fuse::Waits;
use cairn_host::mountinfo::MountRecord;
use cairn_proto::sort::SharedSort;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use super::ending::{Ending, Phase};

/// Beginning of the socket's name.
const NAME: &str = "cairn-mount";
/// The kernel's table of sockets.
const SOCKETS: &str = "/proc/net/unix";
/// Maximum number of connections; further ones are closed.
const MAX_CONNECTIONS: usize = 32;
/// Maximum number of bytes that one connection may send.
const MAX_REQUEST_BYTES: u64 = 4096;
/// Time for which the end of a mount waits until all connections have received the outcome.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after an error before the next connection is accepted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

const OK: &str = "ok";
const ENDED: &str = "ended";
const FAILED: &str = "failed ";
const LOST: &str = "lost ";
const OPTIONS: &str = "options ";
const WAIT: &str = "wait ";
const RESTART: &str = "restart ";
const SHUTDOWN: &str = "shutdown";
const ADOPTED: &str = "adopted";
const RELEASE: &str = "release";
/// The cause with which a request of a later version fails.
const UNKNOWN_REQUEST: &str = "unknown request";

/// A request to go on with another program, and the channel for the reason why not.
pub type Restart = (PathBuf, oneshot::Sender<String>);

/// The control socket of this process.
pub struct ControlSocket {
    stage: watch::Sender<Stage>,
    serving: JoinHandle<()>,
}

/// Stage of the mount that the socket belongs to.
enum Stage {
    Mounted,
    /// Unmounted; the process still commits written data.
    Unmounted,
    /// The process is about to end; all connections receive this line.
    Finished(String),
}

/// The mount that requests are about.
struct Served {
    cluster: Cluster,
    waits: Waits,
    options: String,
    restarts: mpsc::Sender<Restart>,
    ending: Arc<Ending>,
}

impl ControlSocket {
    /// Opens the socket for the mount with the numbers `device`, which serves `cluster` with `options`.
    pub fn open(
        device: Option<String>,
        cluster: Cluster,
        waits: Waits,
        options: String,
        restarts: mpsc::Sender<Restart>,
        ending: Arc<Ending>,
    ) -> io::Result<ControlSocket> {
        let device = device.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the mount is gone"))?;
        let listener = listen(&device)?;
        let (stage, watched) = watch::channel(Stage::Mounted);
        let served = Arc::new(Served { cluster, waits, options, restarts, ending });
        Ok(ControlSocket { stage, serving: cairn_host::spawn(serve(listener, served, watched)) })
    }

    /// Stops answering for the device number, because the mount has ended.
    pub fn release_device(&self) {
        self.stage.send_replace(Stage::Unmounted);
    }

    /// Sends the outcome of the mount to all connections.
    pub async fn finish(self, outcome: Result<(), String>) {
        let line = match outcome {
            Ok(()) => ENDED.to_owned(),
            Err(cause) => format!("{LOST}{}", one_line(&cause)),
        };
        self.stage.send_replace(Stage::Finished(line));
        // A client that does not read must not keep the process running.
        let _ = tokio::time::timeout(FAREWELL_TIMEOUT, self.serving).await;
    }
}

fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}

fn listen(device: &str) -> io::Result<UnixListener> {
    let table = std::fs::read(SOCKETS).unwrap_or_default();
    let latest =
        names_for(&String::from_utf8_lossy(&table), device).first().map_or(0, |name| generation(name));
    let name = format!("{NAME}/{device}/{}.{}", uuid::Uuid::new_v4().simple(), latest.saturating_add(1));
    let listener = std::os::unix::net::UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn serve(mut listener: UnixListener, served: Arc<Served>, stage: watch::Receiver<Stage>) {
    let mut connections = JoinSet::new();
    let (mut unmounted, mut finished, mut is_mounted) = (stage.clone(), stage.clone(), true);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < MAX_CONNECTIONS && is_authorized(&stream) => {
                    connections.spawn(answer(stream, served.clone(), stage.clone()));
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "accepting on the control socket");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(_) = connections.join_next() => {}
            () = end_of_mount(&mut unmounted), if is_mounted => match listen("ending") {
                Ok(renamed) => (listener, is_mounted) = (renamed, false),
                Err(_) => break,
            },
            _ = outcome(&mut finished) => break,
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Accepts the users who may unmount: root, and the user who mounted.
fn is_authorized(stream: &UnixStream) -> bool {
    let own = nix::unistd::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == 0 || peer.uid() == own)
}

async fn end_of_mount(stage: &mut watch::Receiver<Stage>) {
    // An error means that the process is about to end.
    drop(stage.wait_for(|stage| !matches!(stage, Stage::Mounted)).await);
}

/// Waits until the process is about to end and returns the line with the outcome.
async fn outcome(stage: &mut watch::Receiver<Stage>) -> String {
    let finished = stage.wait_for(|stage| matches!(stage, Stage::Finished(_))).await;
    match finished.as_deref() {
        Ok(Stage::Finished(line)) => line.clone(),
        _ => ENDED.into(),
    }
}

async fn answer(stream: UnixStream, served: Arc<Served>, mut stage: watch::Receiver<Stage>) {
    let (reading, mut writing) = stream.into_split();
    let mut requests = BufReader::new(reading.take(MAX_REQUEST_BYTES)).lines();
    let last = loop {
        let request = tokio::select! {
            request = requests.next_line() => request,
            line = outcome(&mut stage) => break line,
        };
        let Ok(Some(request)) = request else { return };
        let reply = tokio::select! {
            biased;
            reply = served.reply(&request) => reply,
            line = outcome(&mut stage) => break line,
            // A commit can wait for as long as an outage lasts, and the number of connections is limited.
            true = async { requests.get_mut().fill_buf().await.is_ok_and(<[u8]>::is_empty) } => return,
        };
        if writing.write_all(format!("{reply}\n").as_bytes()).await.is_err() {
            return;
        }
    };
    let _ = writing.write_all(format!("{last}\n").as_bytes()).await;
    // The kernel closes the connection when the process ends, which the client waits for.
    std::mem::forget((requests, writing));
}

impl Served {
    async fn reply(&self, request: &str) -> String {
        match request {
            "commit" => match self.cluster.flush().await {
                Ok(()) => OK.into(),
                Err(error) if self.cluster.is_flushed() => format!("{LOST}{}", one_line(&error.to_string())),
                Err(error) => format!("{FAILED}{}", one_line(&error.to_string())),
            },
            "options" => format!("{OPTIONS}{}", one_line(&self.options)),
            "wait" => self
                .waits
                .longest()
                .map_or(OK.into(), |wait| format!("{WAIT}{}", one_line(&wait.to_string()))),
            SHUTDOWN => self.advance(Phase::Announced),
            ADOPTED => self.advance(Phase::Adopted),
            RELEASE => self.advance(Phase::Released),
            _ => match request.strip_prefix(RESTART) {
                Some(program) => format!("{FAILED}{}", one_line(&self.restart(program).await)),
                // A newer program may send other requests.
                None => format!("{FAILED}{UNKNOWN_REQUEST}"),
            },
        }
    }

    fn advance(&self, phase: Phase) -> String {
        self.ending.advance(phase);
        OK.into()
    }

    /// Returns only why the program was not replaced.
    async fn restart(&self, program: &str) -> String {
        let (failed, cause) = oneshot::channel();
        let _ = self.restarts.send((program.into(), failed)).await;
        cause.await.unwrap_or_else(|_| "the mount is ending".into())
    }
}

/// A client of the process that serves a mount.
pub struct MountProcess {
    /// Process id, if it is visible to this process.
    pub pid: Option<i32>,
    /// The user that it runs as.
    pub uid: u32,
    stream: BufReader<UnixStream>,
    /// It has reported a good end, possibly in place of a reply.
    has_ended: bool,
}

/// Reason for a missing or negative reply.
#[derive(Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// No reply within the time limit.
    Late,
    /// The process has ended.
    Gone,
    /// The request failed, and may succeed later.
    Failed(String),
    /// Some written data is lost.
    Lost(String),
}

impl fmt::Display for NoAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoAnswer::Late => f.write_str("the cluster does not answer in time"),
            NoAnswer::Gone => f.write_str("the mount's process ended early"),
            NoAnswer::Failed(cause) | NoAnswer::Lost(cause) => f.write_str(cause),
        }
    }
}

impl MountProcess {
    /// Connects to the process behind `mount`. None: it has ended, or is in another network namespace.
    pub async fn of(mount: &MountRecord) -> Option<MountProcess> {
        let table = tokio::fs::read(SOCKETS).await.unwrap_or_default();
        for name in names_for(&String::from_utf8_lossy(&table), &mount.device) {
            // Any process can listen under such a name.
            if let Some(process) = MountProcess::at(&name).await
                && (process.uid == 0 || Some(process.uid) == mount.owner())
            {
                return Some(process);
            }
        }
        None
    }

    /// Connects to all processes in this network namespace, also those whose mount is detached, only in a container, or
    /// unmounted and not yet committed. Skips the sockets in `known`, and adds the others to it.
    pub async fn all(known: &mut BTreeSet<String>) -> Vec<MountProcess> {
        let table = tokio::fs::read(SOCKETS).await.unwrap_or_default();
        let mut found = Vec::new();
        for name in names_from(&String::from_utf8_lossy(&table), &format!("{NAME}/")) {
            if !known.contains(&name)
                && let Some(process) = MountProcess::at(&name).await
            {
                known.insert(name);
                found.push(process);
            }
        }
        found
    }

    async fn at(name: &str) -> Option<MountProcess> {
        let stream = UnixStream::connect(format!("\0{name}")).await.ok()?;
        let peer = stream.peer_cred().ok()?;
        Some(MountProcess {
            pid: peer.pid(),
            uid: peer.uid(),
            stream: BufReader::new(stream),
            has_ended: false,
        })
    }

    /// Tells the process that the machine shuts down. One that `is_adopted` ignores signals from then on.
    pub async fn announce_shutdown(&mut self, is_adopted: bool, limit: Duration) -> Result<(), NoAnswer> {
        self.request(if is_adopted { ADOPTED } else { SHUTDOWN }, limit).await.map(drop)
    }

    /// Has the process end for a shutdown. The mount stays in place.
    pub async fn release(&mut self, limit: Duration) -> Result<(), NoAnswer> {
        self.request(RELEASE, limit).await.map(drop)
    }

    /// Makes the process commit everything written and changed through the mount.
    pub async fn commit(&mut self, limit: Duration) -> Result<(), NoAnswer> {
        self.request("commit", limit).await.map(drop)
    }

    /// Returns the options of the mount, as written by [`super::options::served`].
    pub async fn options(&mut self, limit: Duration) -> Result<String, NoAnswer> {
        let answer = self.request("options", limit).await?;
        answer.strip_prefix(OPTIONS).map(str::to_owned).ok_or(NoAnswer::Failed(answer))
    }

    /// Returns for how long and why the mount has waited; `None`: it does not wait.
    pub async fn longest_wait(&mut self, limit: Duration) -> Result<Option<String>, NoAnswer> {
        Ok(self.request("wait", limit).await?.strip_prefix(WAIT).map(str::to_owned))
    }

    /// Has the process replace its program, and returns when it does.
    pub async fn restart(&mut self, program: &str, limit: Duration) -> Result<(), NoAnswer> {
        match self.request(&format!("{RESTART}{program}"), limit).await {
            Err(NoAnswer::Gone) => Ok(()),
            Err(cause) => Err(cause),
            Ok(_) => Err(NoAnswer::Failed("the mount has ended".into())),
        }
    }

    /// Waits until the mount has ended, everything is committed, and the process has ended.
    pub async fn ended(&mut self, limit: Duration) -> Result<(), NoAnswer> {
        let deadline = tokio::time::Instant::now() + limit;
        let outcome = tokio::time::timeout_at(deadline, self.line()).await.map_err(|_| NoAnswer::Late)?;
        if outcome != Err(NoAnswer::Gone) {
            // No other line follows: the connection ends with the process.
            let _ = tokio::time::timeout_at(deadline, self.line()).await;
        }
        if self.has_ended { Ok(()) } else { outcome.map(drop) }
    }

    async fn request(&mut self, request: &str, limit: Duration) -> Result<String, NoAnswer> {
        let reply = async {
            let request = format!("{request}\n");
            self.stream.get_mut().write_all(request.as_bytes()).await.map_err(|_| NoAnswer::Gone)?;
            self.line().await
        };
        tokio::time::timeout(limit, reply).await.unwrap_or(Err(NoAnswer::Late))
    }

    async fn line(&mut self) -> Result<String, NoAnswer> {
        let mut line = String::new();
        if self.stream.read_line(&mut line).await.unwrap_or(0) == 0 {
            return Err(NoAnswer::Gone);
        }
        let line = line.trim_end();
        self.has_ended |= line == ENDED;
        if let Some(cause) = line.strip_prefix(LOST) {
            return Err(NoAnswer::Lost(cause.to_owned()));
        }
        match line.strip_prefix(FAILED) {
            Some(cause) => Err(NoAnswer::Failed(cause.to_owned())),
            None => Ok(line.to_owned()),
        }
    }
}

/// Returns the names of sockets for this device, the newest first, from lines that end with `@NAME`.
fn names_for(table: &str, device: &str) -> Vec<String> {
    let mut names = names_from(table, &format!("{NAME}/{device}/"));
    names.shared_sort_by_key(|name| Reverse(generation(name)));
    names
}

/// Returns the number at the end of a name; 0 if it has none.
fn generation(name: &str) -> u64 {
    name.rsplit_once('.').and_then(|(_, number)| number.parse().ok()).unwrap_or(0)
}

fn names_from(table: &str, start: &str) -> Vec<String> {
    let names = table.lines().filter_map(|line| line.split_whitespace().nth(7)?.strip_prefix('@'));
    names.filter(|name| name.starts_with(start)).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_of_a_device_is_found() {
        let table = "Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 20733 /run/cairn-mount/0:5/a\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 20734 @cairn-mount/0:52/b\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 20735\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 20736 @cairn-mount/0:5/c\n";
        assert_eq!(names_for(table, "0:5"), ["cairn-mount/0:5/c"]);
        assert_eq!(names_for(table, "0:52"), ["cairn-mount/0:52/b"]);
        assert!(names_for(table, "0:2").is_empty());
    }

    #[tokio::test]
    async fn the_latest_mount_with_a_device_number_answers_for_it() {
        let device = format!("test:{}", uuid::Uuid::new_v4().simple());
        let mut lingering = Vec::new();
        for _ in 0..12 {
            let listener = listen(&device).unwrap().into_std().unwrap();
            let names = names_for(&String::from_utf8_lossy(&std::fs::read(SOCKETS).unwrap()), &device);
            assert_eq!(listener.local_addr().unwrap().as_abstract_name(), Some(names[0].as_bytes()));
            lingering.push(listener);
        }
    }
}
