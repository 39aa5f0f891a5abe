//! A socket with gRPC services at a path that this process shares with its predecessor and its successor.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_host::fd_passing;
use futures::stream;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::transport::Server;

/// Interval between two looks whether anybody serves the path.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for calls to end after a stop. Callers repeat those that do not.
const STOP_GRACE: Duration = Duration::from_secs(5);

pub struct Socket {
    path: PathBuf,
    listener: UnixListener,
    /// Of the socket's file. The listener keeps the number from being used again.
    inode: u64,
}

impl Socket {
    /// Listens at `path`, and replaces a socket that is there in one step.
    pub fn open(path: &Path) -> io::Result<Socket> {
        let open = || {
            if fs::symlink_metadata(path).is_ok_and(|found| !found.file_type().is_socket()) {
                return Err(io::Error::other("something else than a socket has the name"));
            }
            // A kubelet ignores names with a dot in front.
            let draft = path.with_file_name(format!(".{}", uuid::Uuid::new_v4().simple()));
            let listener = fd_passing::listen(&draft)?;
            listener.set_nonblocking(true)?;
            fs::set_permissions(&draft, Permissions::from_mode(0o660))?;
            let inode = fs::metadata(&draft)?.ino();
            fs::rename(&draft, path)?;
            Ok(Socket { path: path.into(), listener: UnixListener::from_std(listener)?, inode })
        };
        open().map_err(|error| io::Error::other(format!("cannot listen at {}: {error}", path.display())))
    }

    /// Serves until `stop` is true.
    pub async fn serve(self, routes: Routes, stop: watch::Receiver<bool>) -> io::Result<()> {
        let connections = stream::unfold(self, |mut socket| async move {
            Some((io::Result::Ok(crate::authority::mended(socket.accept().await)), socket))
        });
        let stopped = |mut stop: watch::Receiver<bool>| async move { drop(stop.wait_for(|it| *it).await) };
        let server = Server::builder().add_routes(routes);
        tokio::select! {
            served = server.serve_with_incoming_shutdown(connections, stopped(stop.clone())) => {
                served.map_err(io::Error::other)
            }
            () = async { stopped(stop).await; tokio::time::sleep(STOP_GRACE).await } => Ok(()),
        }
    }

    async fn accept(&mut self) -> UnixStream {
        loop {
            match tokio::time::timeout(CHECK_INTERVAL, self.listener.accept()).await {
                Ok(Ok((stream, _))) => return stream,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "connection not accepted");
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                // A successor has taken the path, and has ended before this process.
                Err(_) if self.is_deserted() => match Socket::open(&self.path) {
                    Ok(socket) => *self = socket,
                    Err(error) => tracing::warn!(%error, "socket not opened again; retrying"),
                },
                Err(_) => {}
            }
        }
    }

    fn has_path(&self) -> bool {
        fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode)
    }

    fn is_deserted(&self) -> bool {
        !self.has_path() && fd_passing::connect(&self.path, CHECK_INTERVAL).is_err_and(|it| is_unserved(&it))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.has_path() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Whether the error of a connect says that no process listens.
pub fn is_unserved(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}
