//! The right to run the NFS server of a name, as `/.nfs/NAME` in the cluster records it.
//!
//! A running server holds the lock there. After a crash, the lock is free once the dead mount's session has lost its lease, and
//! so are the locks that clients are about to reclaim. The link `machine` names the only machine that may take the lock for a
//! server. Without it, a machine that returns after a takeover would slip in when its successor restarts.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use cairn_cli::client::host_name;
use cairn_cli::exit::print_stderr;
use cairn_cli::machine_file::read_if_exists;

use super::ganesha;
use super::server::{INTERVAL, Server};
use super::table::ShareTable;
use super::words::Name;
use crate::install::places;

/// Time to wait for the session of a crashed server: four default leases, since a new leader starts a lease again.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// The file with this machine's identity, and the link in the cluster that has it as its target.
const MACHINE: &str = "machine";

/// The name of this machine's NFS server.
pub struct ServerName {
    name: Name,
    dir: PathBuf,
    /// The host name and a number. Host names alone change, and are reused for replacements.
    machine: String,
}

impl ServerName {
    /// Returns the name without changing anything. `None`: this machine has never asked for a name.
    pub fn of(server: &Server, table: &ShareTable) -> Result<Option<ServerName>> {
        Ok(read_if_exists(&server.dir.join(MACHINE))?.map(|machine| ServerName::new(server, table, &machine)))
    }

    fn new(server: &Server, table: &ShareTable, machine: &str) -> ServerName {
        let dir = ganesha::recovery_dir(&server.dir, table);
        ServerName { name: table.server.clone(), dir, machine: machine.trim().to_owned() }
    }

    /// Makes the name's directory, and this machine's identity, if they are missing. The server's mount must be up.
    pub fn open(server: &Server, table: &ShareTable) -> Result<ServerName> {
        let dir = ganesha::recovery_dir(&server.dir, table);

        // The server deletes files there as root, and `/` of a cluster may be writable for others.
        for dir in dir.parent().into_iter().chain([dir.as_path()]) {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            let attr = made.and_then(|()| fs::symlink_metadata(dir));
            let attr = attr.with_context(|| format!("cannot make {}", dir.display()))?;
            if !attr.is_dir() || attr.uid() != 0 {
                bail!("{} is not a directory that root owns; move it away", dir.display());
            }
        }

        if let Some(name) = ServerName::of(server, table)? {
            return Ok(name);
        }
        let number = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let machine = format!("{}:{number}\n", host_name());
        places::replace(&server.dir.join(MACHINE), &machine)?;
        Ok(ServerName::new(server, table, &machine))
    }

    /// Makes this the name's machine, unless a server with the name still runs after `timeout`.
    pub fn claim(&self, timeout: Duration) -> Result<()> {
        let _lock = self.lock(timeout)?;
        self.record_machine()
    }

    /// Takes the lock for a server, if the name is this machine's or nobody's.
    pub fn acquire(&self, timeout: Duration) -> Result<File> {
        // Also before the lock, or the attempts of a replaced machine would hold up its successor.
        self.check_machine()?;
        let lock = self.lock(timeout)?;
        self.check_machine()?;

        self.record_machine()?;
        Ok(lock)
    }

    /// Fails if another machine has taken over, or the mount has ended.
    pub fn check_machine(&self) -> Result<()> {
        match self.recorded_machine()? {
            Some(machine) if machine != self.machine => bail!(
                "{} has taken over the NFS server {}; end the shares here with `cairn share rm`, or stop that server and \
                 repeat a `cairn share nfs` command here",
                host_of(&machine),
                self.name
            ),
            _ => Ok(()),
        }
    }

    fn lock(&self, timeout: Duration) -> Result<File> {
        let path = self.dir.join("lock");
        let failed = || format!("cannot lock {}", path.display());
        let file = File::options().append(true).create(true).open(&path).with_context(failed)?;

        let began = Instant::now();
        let mut has_told = false;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error).with_context(failed),
            }

            let (name, machine) = (&self.name, self.recorded_machine()?.unwrap_or_default());
            let host = host_of(&machine);
            if began.elapsed() >= timeout {
                bail!(
                    "the NFS server {name} still runs on {host}; stop it there, or give another name with --server"
                );
            }

            // A server that was just stopped releases the lock a moment later.
            if !has_told && began.elapsed() > INTERVAL {
                print_stderr(format_args!(
                    "cairn: waiting for the NFS server {name} on {host} to end; after a crash, that takes its session's lease"
                ));
                has_told = true;
            }
            std::thread::sleep(INTERVAL);
        }
    }

    fn recorded_machine(&self) -> Result<Option<String>> {
        let link = self.dir.join(MACHINE);
        match fs::read_link(&link) {
            Ok(target) => Ok(Some(target.to_string_lossy().into_owned())),
            // A link that is replaced during the call is gone, too.
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", link.display())),
        }
    }

    /// A link needs no space on datanodes, so a server also starts in a full cluster.
    fn record_machine(&self) -> Result<()> {
        if self.recorded_machine()?.as_ref() == Some(&self.machine) {
            return Ok(());
        }

        let (link, new) = (self.dir.join(MACHINE), self.dir.join("machine.new"));
        fs::remove_file(&new)
            .or_else(|error| if is_gone(&error) { Ok(()) } else { Err(error) })
            .and_then(|()| symlink(&self.machine, &new))
            .and_then(|()| fs::rename(&new, &link))
            .with_context(|| format!("cannot write {}", link.display()))
    }
}

fn host_of(machine: &str) -> &str {
    machine.rsplit_once(':').map_or("another machine", |(host, _)| host)
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle)
}
