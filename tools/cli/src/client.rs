//! A command's connection to its cluster, and the user it acts as.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use bytes::Bytes;
use cairn_engine::filesystem::{Access, Location};
use cairn_engine::{Admin, Cluster, Error, ErrorCode, FileSystem, FileType, Metadata, User, fs};
use cairn_host::Env;
use cairn_host::tls::Tls;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt};

use crate::connection::Connection;
use crate::exit::{FailureLog, Usage};
use crate::path_error::{At, PathError};
use crate::paths::{ClusterPath, mounted};
use crate::version::Version;
use crate::waiting;

/// The permission to read, in the last three bits of a mode.
const READ: u32 = 4;
/// Environment variable with the machine's name, for a process in a container that has a host name of its own.
pub const HOST_VARIABLE: &str = "CAIRN_HOST";
/// Environment variable with a word that is added to the name of the session.
pub const LABEL_VARIABLE: &str = "CAIRN_SESSION_LABEL";

/// The range of all bytes of a file, whatever its size is when it is opened.
pub const WHOLE: Range<u64> = 0..u64::MAX;

/// The content of a file, in order.
pub type Pieces = BoxStream<'static, Result<Bytes, PathError>>;

/// Connection and context of all commands on files. Clones share both.
#[derive(Clone)]
pub struct Client {
    /// The cluster's files, for the user and with the umask of this process.
    pub files: FileSystem,
    /// Failures so far.
    pub report: Arc<FailureLog>,
}

impl Client {
    /// Closes the session. Lost changes are a failure of a command that has `succeeded` and has reported none so far.
    pub async fn close(&self, succeeded: bool) {
        match self.cluster().close().await {
            Err(error) if error.code == ErrorCode::Io && succeeded && self.report.failures() == 0 => {
                self.report.failed(error);
            }
            // Only the session remains, until its lease expires.
            Err(error) => tracing::debug!(%error, "closing the session"),
            Ok(()) => {}
        }
    }

    /// Connects to the cluster.
    pub async fn connect(verb: &'static str, connection: &Connection) -> Result<Client> {
        let cluster = connect(verb, connection, None).await?;
        Ok(Client::from_cluster(cluster, verb))
    }

    /// Wraps an existing connection to a cluster.
    pub fn from_cluster(cluster: Cluster, verb: &'static str) -> Client {
        let files = FileSystem::new(&cluster, &User::current()).with_umask(process_umask());
        Client { files, report: Arc::new(FailureLog::new(verb)) }
    }

    /// Returns the cluster itself, for this user.
    pub fn admin(&self) -> Admin {
        Admin::new(self.cluster(), &self.files.user())
    }

    /// Returns the connection, for calls that the library's types lack.
    pub fn cluster(&self) -> &Cluster {
        self.files.cluster()
    }

    /// Returns the user, as these calls take it.
    pub fn cred(&self) -> &fs::Cred {
        self.files.cred()
    }

    /// Returns the attributes of a path. With a trailing slash, it must be a directory; without `follow`, a symbolic link to a
    /// directory is not one.
    pub async fn stat(&self, path: &ClusterPath, follow: bool) -> Result<Metadata, PathError> {
        let found =
            if follow { self.files.metadata(path).await } else { self.files.symlink_metadata(path).await };
        match found.at(path)? {
            attr if path.must_be_directory() && !attr.is_dir() => Err(path.fails(ErrorCode::NotDirectory)),
            attr => Ok(attr),
        }
    }

    /// Returns the attributes of a path, or None if it does not exist.
    pub async fn stat_if_exists(
        &self,
        path: &ClusterPath,
        follow: bool,
    ) -> Result<Option<Metadata>, PathError> {
        match self.stat(path, follow).await {
            Err(error) if error.is(ErrorCode::NotFound) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the attributes of a path (through symbolic links), or None if a file may be created there.
    pub async fn stat_file_if_exists(&self, path: &ClusterPath) -> Result<Option<Metadata>, PathError> {
        match self.stat_if_exists(path, true).await? {
            None if path.must_be_directory() => Err(path.fails(ErrorCode::NotDirectory)),
            found => Ok(found),
        }
    }

    /// Returns the attributes of a regular file that this user may read.
    pub async fn readable(&self, path: &ClusterPath) -> Result<Metadata, PathError> {
        let attr = self.stat(path, true).await?;
        match attr.file_type {
            FileType::File => self.require_read(path, &attr).await.map(|()| attr),
            FileType::Directory => Err(path.fails(ErrorCode::IsDirectory)),
            _ => Err(path.fails(ErrorCode::Invalid.because("not a regular file"))),
        }
    }

    /// Rejects a file that this user may not read. Content is read by inode, so a command has to check before
    /// it reads any.
    pub async fn require_read(&self, path: &ClusterPath, attr: &Metadata) -> Result<(), PathError> {
        match attr.has_acl && self.cred().uid != 0 {
            true => self.files.access(attr, Access::READ).await.map(drop).at(path),
            false if mode_permits_read(self.cred(), attr) => Ok(()),
            false => Err(path.fails(ErrorCode::PermissionDenied)),
        }
    }

    /// Streams a range of one version of a file, as far as that reaches. With [`WHOLE`], that may be a file that has
    /// replaced `attr` just now.
    pub fn read(&self, path: &ClusterPath, attr: &Metadata, range: Range<u64>) -> Pieces {
        let (client, path, mut attr) = (self.clone(), path.clone(), *attr);
        let open = async move {
            loop {
                let length = range.end.min(attr.size).saturating_sub(range.start);
                match Version::open(&client, &path, &(&attr).into(), length).await {
                    Err(error) if error.is(ErrorCode::Stale) && range == WHOLE => {
                        let next = client.readable(&path).await?;
                        attr = Some(next).filter(|next| next.number != attr.number).ok_or(error)?;
                    }
                    Ok(version) if range.start == 0 && range.end > attr.size => {
                        return Ok(version.read_whole(range));
                    }
                    opened => return opened.map(|version| version.read(range)),
                }
            }
        };
        open.try_flatten_stream().boxed()
    }

    /// Returns the BLAKE3 digest of a file's content.
    pub async fn digest(&self, path: &ClusterPath, attr: &Metadata) -> Result<blake3::Hash, PathError> {
        self.require_read(path, attr).await?;
        let (mut hasher, mut pieces) = (blake3::Hasher::new(), self.read(path, attr, WHOLE));
        while let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece);
        }
        Ok(hasher.finalize())
    }

    /// Adds the next step to the failure of creating a file: `-f` for a name that is taken, unless it was given
    /// (`forced`), or the directory that is missing.
    pub async fn explained(&self, error: PathError, forced: bool) -> PathError {
        let PathError::Remote(path, Error { code, .. }) = &error else { return error };
        match code {
            ErrorCode::Exists if !forced => path.fails(code.because("use -f")),
            // Probably a local path, which gets another hint.
            ErrorCode::NotFound if mounted::mount_point_of(path.as_os_str().as_ref()).is_some() => error,
            ErrorCode::NotFound if matches!(self.stat_if_exists(&path.parent(), true).await, Ok(None)) => {
                let next =
                    match path.as_bytes().split(|&byte| byte == b'/').any(|name| name == SNAPSHOT_DIR_NAME) {
                        true => "the snapshot may have been removed",
                        false => "`cairn mkdir -p` makes it",
                    };
                path.fails(code.because(format!("{} is missing: {next}", path.parent())))
            }
            _ => error,
        }
    }

    /// Returns the file at a path, which is created with `mode` less the umask if there is none.
    pub async fn create(&self, path: &ClusterPath, mode: u32) -> Result<Metadata, PathError> {
        let request = self.files.new_file(&path.into(), mode).at(path)?;
        Ok(Metadata::from(
            &self.cluster().create(self.cred(), request).await.at(path)?.attr.unwrap_or_default(),
        ))
    }

    /// Returns all extents of a file with their chunks.
    pub async fn layout(&self, at: impl Into<Location>) -> Result<fs::Layout, Error> {
        self.cluster().layout(self.cred(), at.into().node()?, true, 0, u64::MAX).await
    }

    /// Returns what a directory holds, and its quota.
    pub async fn usage(&self, at: impl Into<Location>) -> Result<fs::TreeUsage, Error> {
        Ok(self.cluster().usage(self.cred(), at.into().node()?).await?.tree.unwrap_or_default())
    }

    /// Whether a path is a directory (through symbolic links).
    pub async fn is_directory(&self, path: &ClusterPath) -> Result<bool, PathError> {
        Ok(self.stat_if_exists(path, true).await?.is_some_and(|attr| attr.is_dir()))
    }
}

/// Connects to the cluster that flags, environment and files name.
pub async fn connect(verb: &str, connection: &Connection, timeout: Option<Duration>) -> Result<Cluster> {
    connect_with(settings(verb, connection, timeout)?).await
}

/// Returns the client configuration from flags, environment and files.
pub fn settings(
    verb: &str,
    connection: &Connection,
    timeout: Option<Duration>,
) -> Result<cairn_engine::Config> {
    let section = connection.section()?;
    let mut config = cairn_engine::Config { namenodes: section.namenodes, ..cairn_engine::Config::default() };
    config.machine = machine(section.tls.as_deref())?;
    config.host = std::env::var(HOST_VARIABLE).ok().filter(|name| !name.is_empty()).unwrap_or_else(host_name);
    let version = env!("CARGO_PKG_VERSION");
    config.name =
        format!("cairn-{}@{}:{} {version}", verb.replace(' ', "-"), config.host, std::process::id());
    if let Ok(label) = std::env::var(LABEL_VARIABLE) {
        config.name += &format!(" {label}");
    }
    let configured = section.operation_timeout_seconds.map(|seconds| Duration::from_secs(seconds.max(1)));
    config.operation_timeout =
        connection.timeout.or(timeout).or(configured).unwrap_or(config.operation_timeout);
    config.lanes = section.lanes.map_or(config.lanes, |lanes| lanes.max(1));
    config.dirty_bytes =
        bytes_of("write_buffer_mib", section.write_buffer_mib, (4, 2048))?.unwrap_or(config.dirty_bytes);
    config.read_ahead_bytes =
        bytes_of("read_ahead_mib", section.read_ahead_mib, (1, 256))?.unwrap_or(config.read_ahead_bytes);
    Ok(config)
}

/// Converts the value of a key of `[client]` from MiB.
fn bytes_of(key: &str, mib: Option<usize>, (least, most): (usize, usize)) -> Result<Option<usize>> {
    if let Some(mib) = mib.filter(|mib| !(least..=most).contains(mib)) {
        bail!(Usage(format!("[client] {key} is out of range: {mib}; use {least} to {most}")));
    }
    Ok(mib.map(|mib| mib << 20))
}

/// The environment of this machine, with the certificate in `tls`, if given.
pub fn machine(tls: Option<&Path>) -> Result<Env> {
    let tls = tls.map(Tls::load).transpose().map_err(|error| Usage(format!("TLS: {error}")))?;
    Ok(Env::secured(tls))
}

/// Connects to the cluster that `config` names. It says why that takes long, and wrong addresses end it.
pub fn connect_with(config: cairn_engine::Config) -> BoxFuture<'static, Result<Cluster>> {
    Box::pin(async move {
        let (namenodes, machine) = (config.namenodes.clone(), config.machine.clone());
        let error = match waiting::connected(Cluster::connect(config), &namenodes, &machine).await {
            Ok(Ok(cluster)) => return Ok(cluster),
            Ok(Err(error)) => error,
            Err(wrong) => bail!("the addresses of the namenodes are wrong: {}", waiting::joined(&wrong)),
        };
        let obstacles = waiting::obstacles(&namenodes, &machine).await;
        if obstacles.iter().all(|obstacle| !obstacle.is_known) {
            // The namenodes answer now, or reject this client.
            bail!("cannot reach the cluster: {error}");
        }
        bail!(
            "cannot reach the cluster: {} (`cairn doctor` checks the connection)",
            waiting::joined(&obstacles)
        );
    })
}

/// Returns this machine's host name.
pub fn host_name() -> String {
    match std::fs::read_to_string("/proc/sys/kernel/hostname") {
        Ok(name) if !name.trim().is_empty() => name.trim().to_string(),
        _ => "localhost".into(),
    }
}

/// Reads the umask from /proc: umask(2) can read it only by setting it, which would race with other threads.
pub fn process_umask() -> u32 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let digits = status.lines().find_map(|line| line.strip_prefix("Umask:")).unwrap_or_default();
    u32::from_str_radix(digits.trim(), 8).unwrap_or(0o022)
}

/// Whether the mode bits let `cred` read.
fn mode_permits_read(cred: &fs::Cred, attr: &Metadata) -> bool {
    let shift = if cred.uid == attr.uid {
        6
    } else if cred.gid == attr.gid || cred.groups.contains(&attr.gid) {
        3
    } else {
        0
    };
    cred.uid == 0 || (attr.mode >> shift) & READ != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_class_that_fits_decides() {
        let attr = Metadata::from(&fs::Attr { uid: 10, gid: 20, mode: 0o044, ..Default::default() });
        let cred = |uid, gid, groups: &[u32]| fs::Cred { uid, gid, groups: groups.to_vec() };
        assert!(mode_permits_read(&cred(0, 0, &[]), &attr));
        assert!(!mode_permits_read(&cred(10, 20, &[]), &attr));
        assert!(mode_permits_read(&cred(11, 1, &[20]), &attr));
        assert!(mode_permits_read(&cred(11, 1, &[]), &attr));
    }

    #[test]
    fn sizes_of_buffers_are_converted_or_refused() {
        let bytes = |mib| bytes_of("key", mib, (1, 256)).map_err(|error| error.to_string());
        assert_eq!([None, Some(256)].map(bytes), [Ok(None), Ok(Some(256 << 20))]);
        assert_eq!(bytes(Some(0)).unwrap_err(), "[client] key is out of range: 0; use 1 to 256");
        assert!(bytes(Some(usize::MAX)).is_err());
    }
}
