//! The control socket of a mount's process, used by `cairn umount` and the helpers of mount(8).
//!
//! The kernel does not tell which process serves a mount, and umount(2) does not wait for a FUSE server. The
//! socket is an abstract one, so it leaves no file behind. Its name has the device number of the file system,
//! and a random part, so that no other process can take the name beforehand. The kernel gives the number to
//! another mount once this one has ended, so the process accepts no connection from then on.
//!
//! The protocol is lines of text. The reply to `commit` is `ok`, `failed CAUSE` if changes are still to be
//! committed, or `lost CAUSE` if some never can be; that to `options` is `options LIST`. `restart PROGRAM`
//! ends the connection when that program replaces the process's own, or else fails. At the end of the
//! mount, the process sends `ended` or one of the latter two; the connection then lasts as long as the
//! process.

use std::fmt;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_host::mountinfo::MountRecord;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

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
const RESTART: &str = "restart ";
/// The cause with which a request of a later version fails.
pub const UNKNOWN_REQUEST: &str = "unknown request";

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
    options: String,
    restarts: mpsc::Sender<Restart>,
}

impl ControlSocket {
    /// Opens the socket for the mount with the numbers `device`, which serves `cluster` with `options`.
    pub fn open(
        device: Option<String>,
        cluster: Cluster,
        options: String,
        restarts: mpsc::Sender<Restart>,
    ) -> io::Result<ControlSocket> {
        let device = device.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the mount is gone"))?;
        let name = format!("{NAME}/{device}/{}", uuid::Uuid::new_v4().simple());
        let address = SocketAddr::from_abstract_name(name)?;
        let listener = std::os::unix::net::UnixListener::bind_addr(&address)?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let (stage, watched) = watch::channel(Stage::Mounted);
        let served = Arc::new(Served { cluster, options, restarts });
        Ok(ControlSocket { stage, serving: tokio::spawn(serve(listener, served, watched)) })
    }

    /// Stops accepting connections, because the mount has ended.
    pub fn stop_accepting(&self) {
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

async fn serve(listener: UnixListener, served: Arc<Served>, stage: watch::Receiver<Stage>) {
    let mut connections = JoinSet::new();
    let mut unmounted = stage.clone();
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
            () = end_of_mount(&mut unmounted) => break,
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
            reply = served.reply(&request) => reply,
            line = outcome(&mut stage) => break line,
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
            _ => match request.strip_prefix(RESTART) {
                Some(program) => format!("{FAILED}{}", one_line(&self.restart(program).await)),
                // A newer program may send other requests.
                None => format!("{FAILED}{UNKNOWN_REQUEST}"),
            },
        }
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
    stream: BufReader<UnixStream>,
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
    /// Connects to the process behind `mount`. None: it has ended, is too old, or in another network
    /// namespace.
    pub async fn of(mount: &MountRecord) -> Option<MountProcess> {
        let table = tokio::fs::read(SOCKETS).await.unwrap_or_default();
        for name in names_for(&String::from_utf8_lossy(&table), &mount.device) {
            let Ok(address) = SocketAddr::from_abstract_name(&name) else { continue };
            let Ok(stream) = std::os::unix::net::UnixStream::connect_addr(&address) else { continue };
            let Ok(stream) = stream.set_nonblocking(true).and_then(|()| UnixStream::from_std(stream)) else {
                continue;
            };
            // Any process can listen under such a name.
            if let Ok(peer) = stream.peer_cred()
                && (peer.uid() == 0 || Some(peer.uid()) == mount.owner())
            {
                return Some(MountProcess { pid: peer.pid(), stream: BufReader::new(stream) });
            }
        }
        None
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
        outcome.map(drop)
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
        if let Some(cause) = line.strip_prefix(LOST) {
            return Err(NoAnswer::Lost(cause.to_owned()));
        }
        match line.strip_prefix(FAILED) {
            Some(cause) => Err(NoAnswer::Failed(cause.to_owned())),
            None => Ok(line.to_owned()),
        }
    }
}

/// Returns the names of sockets for this device, from lines that end with `@NAME`.
fn names_for(table: &str, device: &str) -> Vec<String> {
    let start = format!("{NAME}/{device}/");
    let names = table.lines().filter_map(|line| line.split_whitespace().nth(7)?.strip_prefix('@'));
    names.filter(|name| name.starts_with(&start)).map(String::from).collect()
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
}
