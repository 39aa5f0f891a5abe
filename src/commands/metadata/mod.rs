//! `cairn metadata`: writes backups of all metadata, and starts a new group of namenodes after a disaster.

mod new_group;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::mounted::mount_point_of;
use cairn_cli::signals;
use cairn_namenode::backup::restore::verify;
use cairn_transfer::local::{self, Replacement, replaceable};
use clap::{Args, Subcommand};

use crate::commands::schedule::BackupSchedule;
pub use new_group::{Accept, Recover, RestoreMetadata, accept, recover, restore};

/// Bytes of a backup that are written between two syncs.
const SYNC_BYTES: usize = 8 << 20;

/// Commands of `cairn metadata`.
#[derive(Subcommand)]
pub enum Metadata {
    /// Write all metadata into a file, from which a lost namenode group can be restored
    Backup(WithConnection<SnapshotMetadata>),
    /// Create a namenode directory from a backup, after the whole group was lost
    Restore(RestoreMetadata),
    /// Create a new group from a surviving namenode, after a permanent loss of the majority
    Recover(Recover),
    /// Accept a restore or a recovery: replicas that it does not know are deleted from then on
    Accept(WithConnection<Accept>),
    /// Schedule backups on every namenode, or show the schedule
    Schedule(WithConnection<BackupSchedule>),
}

/// Arguments of `cairn metadata backup`.
#[derive(Args)]
pub struct SnapshotMetadata {
    /// Output file; replaced when the backup is complete
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Writes a backup of all metadata. Its readers learn the names of all files, and the keys of the cluster.
pub async fn snapshot(client: Client, SnapshotMetadata { file: path }: SnapshotMetadata) -> Result<()> {
    let path = local::named(path.as_os_str())?;
    let (target, _) = replaceable(&path).at(&path)?;
    let directory = std::path::absolute(&target).ok().and_then(|target| target.parent()?.canonicalize().ok());
    if directory.is_some_and(|directory| mount_point_of(&directory).is_some()) {
        client.report.note("the file is on a CairnFS mount: a cluster cannot be restored from its own files; keep a copy elsewhere");
    }
    signals::or_exit(async {
        let (replacement, file) = Replacement::begin(&target, "snapshot").at(&path)?;
        let bytes = write(&client, file, replacement.path()).await?;
        replacement.publish_durably(&target).at(&path)?;
        output::print_line(format!("{} of metadata in {}, verified", output::size(bytes), path.display()))
    })
    .await
}

async fn write(client: &Client, file: File, path: &Path) -> Result<u64> {
    let mut out = BufWriter::with_capacity(1 << 20, ThrottledWriter { file, unsynced: 0 });
    let bytes = client.admin().back_up_metadata(&mut out).await?;
    out.flush().at(path)?;
    out.get_ref().file.sync_all().at(path)?;
    // Read back: a backup that cannot be read is worse than none.
    verify(File::open(path).at(path)?)?;
    Ok(bytes)
}

/// A file that is synced regularly, because it may lie on a namenode's disk: while a disk writes a gigabyte at
/// once, every sync of a log has to wait.
struct ThrottledWriter {
    file: File,
    unsynced: usize,
}

impl Write for ThrottledWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
